//! A record as clients write and read it.

use bytes::Bytes;

/// A record.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Record {
    /// Milliseconds since 1970.
    pub timestamp: i64,
    /// The key, or `None` for a null one.
    pub key: Option<Bytes>,
    /// The value, or `None` for a tombstone.
    pub value: Option<Bytes>,
    /// Names and values of the headers.
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}

impl Record {
    /// About the bytes that it takes in a batch.
    #[must_use]
    pub fn size(&self) -> usize {
        let len = |field: &Option<Bytes>| field.as_ref().map_or(0, Bytes::len);
        let headers = self.headers.iter().map(|(name, value)| name.len() + len(value) + 4);
        len(&self.key) + len(&self.value) + headers.sum::<usize>() + 16
    }
}
