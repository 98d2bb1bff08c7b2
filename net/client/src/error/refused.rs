//! A record that a consumer does not read, because its layout is not that of the consumer's type.

use std::fmt;

use millrace_layout::LayoutId;

/// A record of another layout or without one, whole, so that it can go to a topic of dead letters.
/// `Display` and `Debug` leave out its contents.
#[derive(Clone)]
#[non_exhaustive]
pub struct RefusedRecord {
    /// Its topic.
    pub topic: String,
    /// Its partition.
    pub partition: i32,
    /// Its offset.
    pub offset: i64,
    /// Its timestamp, ms since 1970.
    pub timestamp: i64,
    /// Its key.
    pub key: Option<Vec<u8>>,
    /// Its value as it is stored.
    pub value: Vec<u8>,
    /// The names and values of its headers.
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// The name of the consumer's type.
    pub expected: &'static str,
    /// How it differs from that type.
    pub reason: String,
}

impl RefusedRecord {
    /// The layout that its headers state.
    #[must_use]
    pub fn layout(&self) -> Option<LayoutId> {
        LayoutId::of_record(self.headers.iter().map(|(name, value)| (&name[..], value.as_deref())))
    }
}

impl fmt::Display for RefusedRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "offset {} of {}-{} is not this program's {}: {}; add its type to the consumer, or skip the record",
            self.offset, self.topic, self.partition, self.expected, self.reason
        )
    }
}

impl fmt::Debug for RefusedRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RefusedRecord({self})")
    }
}
