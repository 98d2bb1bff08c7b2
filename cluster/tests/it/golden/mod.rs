//! Golden bytes of what nodes store and exchange: later builds must read them, and write the same. A
//! new format adds files to `tests/golden` and never changes these.
//!
//! A file has a line for each sample: its name, a space, its bytes in hexadecimal.
//! `MILLRACE_TEST_WRITE_GOLDEN=1` writes the files that are missing.

mod call_errors;
mod clocks;
mod facts;
mod frames;
mod groups;
mod metadata;
mod modern_groups;
mod node_calls;
mod own_batches;
mod quorum;
mod repair_calls;
mod share_state;
mod transactions;

use std::{fmt::Debug, fs, path::Path};

use millrace_cluster::metadata::record::DecodeError;

/// Byte strings with their names.
pub(crate) type Samples = Vec<(String, Vec<u8>)>;

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The samples of a file. `make` is called only to write a missing one.
#[expect(clippy::disallowed_methods, reason = "a test writes its golden files")]
pub(crate) fn stored(file: &str, make: impl FnOnce() -> Samples) -> Samples {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(file);
    if !path.exists() && std::env::var_os("MILLRACE_TEST_WRITE_GOLDEN").is_some() {
        let line = |(name, bytes): (String, Vec<u8>)| format!("{name} {}\n", hex(&bytes));
        fs::write(&path, make().into_iter().map(line).collect::<String>()).expect("written");
    }
    let text = fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    let sample = |line: &str| {
        let (name, digits) = line.rsplit_once(' ').expect("a name and bytes");
        let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).expect("hexadecimal");
        (name.to_owned(), (0..digits.len()).step_by(2).map(byte).collect())
    };
    text.lines().map(sample).collect()
}

/// Checks that the file has these values: each is written as its bytes, and read from them.
pub(crate) fn check<T: PartialEq + Debug>(
    file: &str,
    values: &[(impl AsRef<str>, T)],
    encode: impl Fn(&T) -> Vec<u8>,
    decode: impl Fn(&[u8]) -> Result<T, DecodeError>,
) {
    let written = || (values.iter()).map(|(name, value)| (name.as_ref().to_owned(), encode(value)));
    let samples = stored(file, || written().collect());
    assert_eq!(samples.len(), values.len(), "{file}: number of samples");
    for ((name, bytes), (expected_name, value)) in samples.iter().zip(values) {
        assert_eq!(name, expected_name.as_ref(), "{file}");
        assert_eq!(hex(&encode(value)), hex(bytes), "{file}: {name} is written differently");
        let read = decode(bytes).unwrap_or_else(|e| panic!("{file}: {name}: {e}"));
        assert_eq!(&read, value, "{file}: {name} is read differently");
    }
}
