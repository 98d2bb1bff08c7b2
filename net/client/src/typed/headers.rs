//! The headers that state a value's type, encoded as in a record. Writing and comparing them as one
//! piece takes a fraction of the time that a walk over them does.

use millrace_layout::{FINGERPRINT_HEADER, HEADER, LayoutId};

use super::Fingerprint;

/// Each header is the length of its name, the name, the length of its value, and the value.
const LAYOUT_BYTES: usize = 1 + HEADER.len() + 1 + 8;
const FINGERPRINT_BYTES: usize = 1 + FINGERPRINT_HEADER.len() + 1 + 9;

/// A type's fingerprint, after its layout if it has one.
pub(crate) struct TypeHeaders {
    bytes: [u8; LAYOUT_BYTES + FINGERPRINT_BYTES],
    has_layout: bool,
}

impl TypeHeaders {
    #[inline(always)]
    pub(crate) fn new(fingerprint: Fingerprint, layout: Option<&LayoutId>) -> Self {
        let mut bytes = [0; LAYOUT_BYTES + FINGERPRINT_BYTES];
        if let Some(id) = layout {
            encode(&mut bytes[..LAYOUT_BYTES], HEADER, id.as_bytes());
        }
        encode(&mut bytes[LAYOUT_BYTES..], FINGERPRINT_HEADER, fingerprint.as_bytes());
        let has_layout = layout.is_some();
        Self { bytes, has_layout }
    }

    /// Their number and their bytes.
    #[inline(always)]
    pub(crate) fn encoded(&self) -> (usize, &[u8]) {
        match self.has_layout {
            true => (2, &self.bytes),
            false => (1, &self.bytes[LAYOUT_BYTES..]),
        }
    }
}

/// A length below 64 is one byte: twice the length, by zigzag encoding.
#[inline(always)]
fn encode(out: &mut [u8], name: &str, value: &[u8]) {
    let (first, second) = out.split_at_mut(1 + name.len());
    (first[0], second[0]) = (2 * name.len() as u8, 2 * value.len() as u8);
    first[1..].copy_from_slice(name.as_bytes());
    second[1..].copy_from_slice(value);
}
