//! A record that a batch lends.

use std::fmt;

use millrace_records::stored::StoredRecord;

use super::{
    frames::Headers,
    position::{Position, TopicPartition},
};
use crate::typed::{Raw, Readable};

/// A record, borrowed from the buffer in which it was received or decompressed.
pub struct Record<'a, T: Readable = Raw> {
    pub(super) partition: &'a TopicPartition,
    pub(super) after: Position,
    pub(super) fields: StoredRecord<'a>,
    pub(super) value: Option<&'a T::View>,
}

impl<'a, T: Readable> Record<'a, T> {
    /// The value: `Archived<T>`, or bytes for [`Raw`]. `None` for a tombstone.
    #[must_use]
    pub fn value(&self) -> Option<&'a T::View> {
        self.value
    }

    /// The value as it is stored.
    #[must_use]
    pub fn value_bytes(&self) -> Option<&'a [u8]> {
        self.fields.value
    }

    /// The key, or `None` for a null one.
    #[must_use]
    pub fn key(&self) -> Option<&'a [u8]> {
        self.fields.key
    }

    /// The names and values of the headers, in order.
    pub fn headers(&self) -> Headers<'a> {
        Headers::of(&self.fields)
    }

    /// The timestamp, ms since 1970.
    #[must_use]
    pub fn timestamp(&self) -> i64 {
        self.fields.timestamp
    }

    /// The topic's name.
    #[must_use]
    pub fn topic(&self) -> &'a str {
        &self.partition.topic
    }

    /// The partition's index.
    #[must_use]
    pub fn partition(&self) -> i32 {
        self.partition.partition
    }

    /// The topic and the partition.
    #[must_use]
    pub fn topic_partition(&self) -> &'a TopicPartition {
        self.partition
    }

    /// The record's offset.
    #[must_use]
    pub fn offset(&self) -> i64 {
        self.after.offset - 1
    }

    /// The position after this record, to commit once it is processed.
    #[must_use]
    pub fn position(&self) -> Position {
        self.after
    }
}

impl<T: Readable> fmt::Debug for Record<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Record({} at {})", self.partition, self.offset())
    }
}
