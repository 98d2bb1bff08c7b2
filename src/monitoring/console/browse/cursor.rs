//! Cursors: all the state that the next request needs, so that no node keeps any for a viewer.
//!
//! ```text
//! base64url( version │ start │ progress │ offset + 1 of each partition, or 0 │ CRC-32C, 4 B )
//! ```
//!
//! Numbers are varints. The checksum also covers the topic's id and the first partition. It catches
//! mistakes, not forgeries: a cursor grants no access, and any offset may be asked for.

use std::ops::Range;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use integer_encoding::VarInt;
use thiserror::Error;
use uuid::Uuid;

use super::{Start, messages::PARTITIONS_MAX};

const VERSION: u64 = 1;

/// A text that is no cursor for these partitions.
#[derive(Debug, Error, PartialEq, Eq)]
#[error("the cursor is damaged, or belongs to other partitions or to a deleted topic: start again without it")]
pub struct InvalidCursor;

/// What a search has done so far.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SearchProgress {
    /// Bytes that were searched, counted after decompression.
    pub bytes: u64,
    /// Records that were searched.
    pub records: u64,
    /// Records that contain the text.
    pub matches: u64,
    /// Batches that could not be searched.
    pub unreadable_batches: u64,
    /// Offsets that were passed, with or without a record.
    pub offsets: u64,
    /// Offsets that were deleted before the search reached them.
    pub deleted_offsets: u64,
    /// Bytes since the search began, or last reached its bound.
    pub spent_bytes: u64,
    /// Time of the steps since then.
    pub spent_ms: u64,
}

impl SearchProgress {
    fn numbers(&mut self) -> [&mut u64; 8] {
        [
            &mut self.bytes,
            &mut self.records,
            &mut self.matches,
            &mut self.unreadable_batches,
            &mut self.offsets,
            &mut self.deleted_offsets,
            &mut self.spent_bytes,
            &mut self.spent_ms,
        ]
    }

    /// Adds a step.
    pub fn add(&mut self, mut step: Self) {
        for (total, more) in self.numbers().into_iter().zip(step.numbers()) {
            *total = total.saturating_add(*more);
        }
    }
}

/// A position in each of some consecutive partitions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Cursor {
    topic: Uuid,
    first: u32,
    /// The start of the partitions that have no offset, because their leaders have not responded
    /// yet.
    start: Start,
    offsets: Vec<Option<i64>>,
    /// All zeros unless the cursor belongs to a search.
    pub progress: SearchProgress,
}

impl Cursor {
    /// The same start in `count` partitions from `first` on.
    #[must_use]
    pub fn new(topic: Uuid, first: u32, count: usize, start: Start) -> Self {
        Self {
            topic,
            first,
            start,
            offsets: vec![None; count],
            progress: SearchProgress::default(),
        }
    }

    /// Reads a cursor for `count` partitions from `first` on. Those that the topic has gained since
    /// it was written start at their beginning.
    ///
    /// # Errors
    /// The text is malformed, or is a cursor for other partitions.
    pub fn decode(text: &str, topic: Uuid, first: u32, count: usize) -> Result<Self, InvalidCursor> {
        let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| InvalidCursor)?;
        let (body, stated) = bytes.split_last_chunk().ok_or(InvalidCursor)?;
        if checksum(topic, first, body) != *stated {
            return Err(InvalidCursor);
        }
        Self::from_body(body, topic, first, count).ok_or(InvalidCursor)
    }

    /// As [`decode`](Self::decode), for the bytes that the checksum covers.
    #[must_use]
    pub fn from_body(mut body: &[u8], topic: Uuid, first: u32, count: usize) -> Option<Self> {
        number(&mut body).filter(|version| *version == VERSION)?;
        let start = match (number(&mut body)?, number(&mut body)?.cast_signed()) {
            (0, offset) => Start::Offset(offset),
            (1, time) => Start::Time(time),
            (2, last) => Start::Last(last),
            _ => return None,
        };
        let mut cursor = Self::new(topic, first, 0, start);
        for total in cursor.progress.numbers() {
            *total = number(&mut body)?;
        }
        while !body.is_empty() && cursor.offsets.len() < count.min(PARTITIONS_MAX) {
            let offset = number(&mut body)?.checked_sub(1).map(i64::try_from);
            cursor.offsets.push(offset.transpose().ok()?);
        }
        cursor.offsets.resize(count, Some(0));
        body.is_empty().then_some(cursor)
    }

    /// Its text, which needs no escapes in a URL.
    #[must_use]
    pub fn encode(&self) -> String {
        let (kind, value) = match self.start {
            Start::Offset(offset) => (0, offset),
            Start::Time(time) => (1, time),
            Start::Last(last) => (2, last),
        };
        let mut progress = self.progress;
        let offsets = (self.offsets.iter()).map(|offset| offset.map_or(0, |offset| offset.cast_unsigned() + 1));
        let head = [VERSION, kind, value.cast_unsigned()].into_iter();
        let numbers = head.chain(progress.numbers().map(|total| *total)).chain(offsets);
        let mut bytes: Vec<u8> = numbers.flat_map(u64::encode_var_vec).collect();
        bytes.extend(checksum(self.topic, self.first, &bytes));
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// The partitions, and where to start in each.
    pub fn starts(&self) -> impl Iterator<Item = (u32, Start)> {
        let starts = self.offsets.iter().map(|at| at.map_or(self.start, Start::Offset));
        starts.zip(self.first..).map(|(start, partition)| (partition, start))
    }

    /// Whether a partition has been given a position.
    pub(crate) fn is_set(&self, partition: u32) -> bool {
        self.offset(partition).is_some()
    }

    fn offset(&self, partition: u32) -> Option<i64> {
        *self.offsets.get(partition.checked_sub(self.first)? as usize)?
    }

    /// The deleted offsets between the cursor's position in a partition and `start`, where reading
    /// had to begin.
    #[must_use]
    pub fn deleted(&self, partition: u32, start: i64) -> Option<Range<i64>> {
        let offset = self.offset(partition)?;
        (offset < start).then_some(offset..start)
    }

    /// Sets the position in one of the cursor's partitions.
    pub fn set(&mut self, partition: u32, offset: i64) {
        let index = partition.checked_sub(self.first);
        if let Some(place) = index.and_then(|index| self.offsets.get_mut(index as usize)) {
            *place = Some(offset.max(0));
        }
    }
}

fn number(from: &mut &[u8]) -> Option<u64> {
    let (number, len) = u64::decode_var(from)?;
    *from = from.get(len..)?;
    Some(number)
}

fn checksum(topic: Uuid, first: u32, body: &[u8]) -> [u8; 4] {
    let parts = [&topic.as_bytes()[..], &first.to_le_bytes(), body];
    parts.into_iter().fold(0, crc32c::crc32c_append).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPIC: Uuid = Uuid::from_u128(7);

    #[test]
    fn a_cursor_is_read_only_for_its_own_partitions() {
        let mut cursor = Cursor::new(TOPIC, 4, 2, Start::Time(-5));
        cursor.set(5, 0);
        cursor.progress.matches = 3;
        let text = cursor.encode();
        assert_eq!(Cursor::decode(&text, TOPIC, 4, 2), Ok(cursor));
        let grown: Vec<_> = Cursor::decode(&text, TOPIC, 4, 3).expect("valid").starts().collect();
        let expected = [(4, Start::Time(-5)), (5, Start::Offset(0)), (6, Start::Offset(0))];
        assert_eq!(grown, expected);
        for (topic, first, count) in [(Uuid::from_u128(8), 4, 2), (TOPIC, 3, 2), (TOPIC, 4, 1)] {
            assert_eq!(Cursor::decode(&text, topic, first, count), Err(InvalidCursor));
        }
        assert!((0..text.len()).all(|len| Cursor::decode(&text[..len], TOPIC, 4, 2).is_err()));
    }

    /// During an upgrade a browser may bring one build's cursor to another.
    #[test]
    fn a_cursor_of_version_1_has_a_fixed_text() {
        let mut cursor = Cursor::new(TOPIC, 4, 2, Start::Time(9));
        cursor.set(5, 300);
        for (total, number) in cursor.progress.numbers().into_iter().zip(1..) {
            *total = number;
        }
        let golden = "AQEJAQIDBAUGBwgArQLxGqh9";
        assert_eq!(cursor.encode(), golden);
        assert_eq!(Cursor::decode(golden, TOPIC, 4, 2), Ok(cursor));
    }

    #[test]
    fn the_longest_cursor_fits_into_a_url() {
        let mut cursor = Cursor::new(TOPIC, 0, PARTITIONS_MAX, Start::Last(-1));
        (0..PARTITIONS_MAX as u32).for_each(|partition| cursor.set(partition, i64::MAX - 1));
        cursor
            .progress
            .numbers()
            .into_iter()
            .for_each(|total| *total = u64::MAX);
        // Beside it, a URL of 65,534 bytes has room for a topic and 1,000 escaped bytes of text.
        assert!(cursor.encode().len() < 61_000);
    }
}
