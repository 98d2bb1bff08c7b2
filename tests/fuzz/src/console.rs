//! What the consoles of two nodes exchange: the payloads of their calls, and the JSON in them.

use bytes::Bytes;
use millrace_monitoring::formats::{FORMATS, rewrite_payload};

pub(crate) fn run(data: &[u8]) {
    for again in rewrite_payload(&Bytes::copy_from_slice(data)).into_iter().flatten() {
        assert_eq!(again, data);
    }
    for format in FORMATS {
        if let Some(written) = (format.rewrite)(data) {
            assert!((format.rewrite)(&written).is_some(), "what was written can be read");
        }
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let messages = FORMATS.iter().flat_map(|format| format.golden.lines());
    let payloads = [vec![0; 20], vec![1; 17]];
    messages.map(|line| line.as_bytes().to_vec()).chain(payloads).collect()
}
