//! A record that has its own copy of its bytes.

use std::{fmt, marker::PhantomData, num::NonZeroUsize, ops::Range, ptr};

use super::{
    frames::Headers,
    position::{Position, TopicPartition},
    record::Record,
};
use crate::typed::{AlignedBuffer, Checks, Raw, Readable, RecordHeaders, Versions};

/// A record that borrows nothing, so it can be kept or sent to another task. Its methods are those of
/// [`Record`].
///
/// An automatic commit does not wait for it. If other tasks process records, commit the
/// [`position`](Self::position) of each once it and all before it are done.
pub struct OwnedRecord<T = Raw> {
    partition: TopicPartition,
    after: Position,
    timestamp: i64,
    lag: i64,
    /// Padding, and then the encoded key, value and headers. The padding gives the value the
    /// alignment with which it was validated.
    buffer: AlignedBuffer,
    headers_start: usize,
    key: Option<Range<usize>>,
    value: Option<Range<usize>>,
    values: PhantomData<fn() -> T>,
}

impl<T: Readable> Record<'_, T> {
    /// A copy that does not borrow the consumer.
    #[must_use]
    pub fn to_owned(&self) -> OwnedRecord<T> {
        let fields = self.fields.fields;
        let start_of = |part: &[u8]| part.as_ptr().addr() - fields.as_ptr().addr();
        let padding = self.value.zip(self.fields.value).map_or(0, |(view, stored)| {
            let start = stored.as_ptr().addr();
            // A value that is not lent in place is lent from the start of an aligned buffer.
            let is_in_place = (start..=start + stored.len()).contains(&ptr::from_ref(view).addr());
            let lent_at = if is_in_place { start } else { 0 };
            lent_at.wrapping_sub(start_of(stored)) % AlignedBuffer::ALIGNMENT
        });
        let mut buffer = AlignedBuffer::with_capacity(padding + fields.len());
        buffer.resize(padding, 0);
        buffer.extend_from_slice(fields);
        let place = |part: &[u8]| padding + start_of(part)..padding + start_of(part) + part.len();
        OwnedRecord {
            partition: self.partition.clone(),
            after: self.after,
            timestamp: self.timestamp(),
            lag: self.lag(),
            headers_start: buffer.len() - self.headers().encoded().len(),
            buffer,
            key: self.fields.key.map(place),
            value: self.fields.value.map(place),
            values: PhantomData,
        }
    }
}

impl<T: Readable> OwnedRecord<T> {
    /// The value: `Archived<T>`, or bytes for [`Raw`]. `None` for a tombstone. Each call validates a
    /// typed value, so keep the reference.
    #[must_use]
    pub fn value(&self) -> Option<&T::View> {
        let checks = Checks::new(NonZeroUsize::MAX);
        let lent = T::lend(self.value_bytes()?, self.headers(), checks, |_| {
            panic!("a value that was valid is not valid in a copy with the same alignment")
        });
        Some(lent.expect("the record's headers were accepted before"))
    }
}

impl<T: Versions> OwnedRecord<T> {
    /// As [`Record::version`].
    #[must_use]
    pub fn version(&self) -> Option<T::Version<'_>> {
        // SAFETY: the value is what `T::lend` has just returned for these headers.
        self.value().map(|lent| unsafe { T::version(lent, self.headers()) })
    }
}

impl<T> OwnedRecord<T> {
    /// The value as it is stored.
    #[must_use]
    pub fn value_bytes(&self) -> Option<&[u8]> {
        Some(&self.buffer[self.value.clone()?])
    }

    /// The key, or `None` for a null one.
    #[must_use]
    pub fn key(&self) -> Option<&[u8]> {
        Some(&self.buffer[self.key.clone()?])
    }

    /// The names and values of the headers, in order.
    pub fn headers(&self) -> Headers<'_> {
        Headers::of_encoded(&self.buffer[self.headers_start..])
    }

    /// The timestamp, ms since 1970.
    #[must_use]
    pub fn timestamp(&self) -> i64 {
        self.timestamp
    }

    /// The topic's name.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.partition.topic
    }

    /// The partition's index.
    #[must_use]
    pub fn partition(&self) -> i32 {
        self.partition.partition
    }

    /// The topic and the partition.
    #[must_use]
    pub fn topic_partition(&self) -> &TopicPartition {
        &self.partition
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
        self.lag
    }
}

impl<T> Clone for OwnedRecord<T> {
    fn clone(&self) -> Self {
        Self {
            partition: self.partition.clone(),
            buffer: self.buffer.clone(),
            key: self.key.clone(),
            value: self.value.clone(),
            ..*self
        }
    }
}

impl<T> fmt::Debug for OwnedRecord<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OwnedRecord({} at {})", self.partition, self.offset())
    }
}
