//! Descriptions of rkyv layouts and the archives that are shown by them. An input is a description's
//! text, a line feed, and an archive.

use millrace_layout::{Description, LayoutId};

const TEXT: &[u8] = include_bytes!("../../../net/client/layout/tests/everything.description.json");
const ARCHIVE: &[u8] = include_bytes!("../../../net/client/layout/tests/everything.rkyv");
/// A list of itself.
const RECURSIVE: &str = concat!(
    r#"{"name":"R","version":1,"format":{"pointer_bytes":2,"big_endian":true,"aligned":false},"#,
    r#""root":0,"types":[{"size":4,"kind":{"list":0}}]}"#
);
const JSON_BYTES_MAX: usize = 64 << 10;

fn parse(text: &[u8]) -> Option<Description> {
    Description::parse(LayoutId::of_text(text), text).ok()
}

pub(crate) fn run(data: &[u8]) {
    let (text, archive) = data.split_at(data.iter().position(|byte| *byte == b'\n').unwrap_or(0));
    let sound = parse(TEXT).expect("a golden file");
    let written = parse(text).inspect(|written| _ = sound.difference(written));
    for description in written.iter().chain([&sound]) {
        let mut json = Vec::new();
        let result = description.write_json(archive.get(1..).unwrap_or_default(), &mut json, JSON_BYTES_MAX);
        assert!(json.len() <= JSON_BYTES_MAX && json.is_empty() == result.is_err());
        assert!(str::from_utf8(&json).is_ok_and(|json| !json.contains('\n')));
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let pairs = [(TEXT, ARCHIVE), (b"", ARCHIVE), (RECURSIVE.as_bytes(), &[0, 0, 0, 1])];
    pairs.map(|(text, archive)| [text, b"\n", archive].concat()).into()
}
