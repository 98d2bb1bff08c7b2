//! A record that a batch lends.

use std::fmt;

use millrace_records::stored::StoredRecord;

use super::{
    frames::Headers,
    position::{Position, TopicPartition},
};
use crate::typed::{Raw, Readable, Versions};

/// A record, borrowed from the buffer in which it was received or decompressed.
pub struct Record<'a, T: Readable = Raw> {
    pub(super) partition: &'a TopicPartition,
    pub(super) after: Position,
    pub(super) high_watermark: i64,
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

    /// The offsets after this one that the partition had when the record was fetched.
    #[must_use]
    pub fn lag(&self) -> i64 {
        (self.high_watermark - self.after.offset).max(0)
    }
}

impl<'a, T: Versions> Record<'a, T> {
    /// The value, by the place of its type in the consumer's tuple. `None` for a tombstone.
    ///
    /// ```no_run
    /// use millrace_client::{Config, Consumer, ConsumerConfig, Value, typed::Version};
    ///
    /// #[derive(rkyv::Archive, Value)]
    /// #[value(name = "Pay", version = 1)]
    /// struct OldPay { cents: u64 }
    ///
    /// #[derive(rkyv::Archive, Value)]
    /// #[value(name = "Pay", version = 2)]
    /// struct Pay { cents: u64, fee: u64 }
    ///
    /// let mut consumer = Consumer::<(OldPay, Pay)>::new(&Config::new("localhost:9092"), ConsumerConfig::new())?;
    /// consumer.subscribe(["payments"])?;
    /// let total = match consumer.recv()?.version() {
    ///     Some(Version::First(old)) => old.cents.to_native(),
    ///     Some(Version::Second(pay)) => pay.cents + pay.fee,
    ///     None => 0,
    /// };
    /// # Ok::<(), millrace_client::Error>(())
    /// ```
    #[must_use]
    pub fn version(&self) -> Option<T::Version<'a>> {
        // SAFETY: a record's value is what `T::lend` has returned for the record's headers.
        self.value.map(|lent| unsafe { T::version(lent, self.headers()) })
    }
}

impl<T: Readable> fmt::Debug for Record<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Record({} at {})", self.partition, self.offset())
    }
}
