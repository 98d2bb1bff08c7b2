//! Numbers, strings and bytes with lengths of fixed width, as in the records of classic groups.

// A length or count that is stored or sent must not wrap.
#![cfg_attr(not(test), warn(clippy::cast_possible_truncation))]

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// Requests are held to the length that this format can express when they are decoded.
pub(super) fn put_string(out: &mut BytesMut, s: &str) {
    out.put_i16(i16::try_from(s.len()).expect("a string of a request has at most 32,767 bytes"));
    out.put_slice(s.as_bytes());
}

pub(super) fn put_nullable(out: &mut BytesMut, s: Option<&str>) {
    match s {
        Some(s) => put_string(out, s),
        None => out.put_i16(-1),
    }
}

pub(super) fn put_bytes(out: &mut BytesMut, b: &[u8]) {
    out.put_i32(i32::try_from(b.len()).expect("bytes of a request are within a frame"));
    out.put_slice(b);
}

pub(super) struct FieldReader<'a>(pub(super) &'a [u8]);

impl FieldReader<'_> {
    fn need(&self, n: usize) -> Option<()> {
        (self.0.len() >= n).then_some(())
    }

    pub(super) fn i16(&mut self) -> Option<i16> {
        self.need(2)?;
        Some(self.0.get_i16())
    }

    pub(super) fn i32(&mut self) -> Option<i32> {
        self.need(4)?;
        Some(self.0.get_i32())
    }

    pub(super) fn i64(&mut self) -> Option<i64> {
        self.need(8)?;
        Some(self.0.get_i64())
    }

    pub(super) fn take(&mut self, len: usize) -> Option<Bytes> {
        self.need(len)?;
        Some(self.0.copy_to_bytes(len))
    }

    pub(super) fn nullable(&mut self) -> Option<Option<String>> {
        match self.i16()? {
            -1 => Some(None),
            len => {
                let bytes = self.take(usize::try_from(len).ok()?)?;
                Some(Some(String::from_utf8(bytes.to_vec()).ok()?))
            }
        }
    }

    pub(super) fn string(&mut self) -> Option<String> {
        self.nullable()?
    }

    pub(super) fn bytes(&mut self) -> Option<Bytes> {
        let len = self.i32()?;
        self.take(usize::try_from(len).ok()?)
    }
}
