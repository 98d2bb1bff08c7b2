//! Batches for a response that refer to recent batches and to chunks of segments, instead of copying them.

use bytes::Bytes;

use super::pieces::FoundBatch;
use crate::{host::COPIED_PAYLOAD_BYTES_MAX, segment::cache::CHUNK, types::Offset};

/// Shortest batch that is not copied. A shorter one takes less time to copy than to name to the kernel.
const SHARED_MIN: usize = 4 << 10;
/// The start of a Kafka batch, up to the leader epoch. A response has other values there than the stored batch.
const HEAD_BYTES: usize = 16;
/// A shorter read from segments is copied. Its first and its last batch each keep a whole chunk, which the read cache may
/// have dropped, and the memory of a response is counted by its length.
const STORED_SHARED_MIN: usize = CHUNK as usize / 2;

/// The parts of batches that a read has not copied, each with its position among the copied bytes.
pub(super) struct Uncopied {
    /// Shorter batches are copied.
    shared_min: usize,
    parts: Vec<(usize, Bytes)>,
    bytes: usize,
    has_stored: bool,
}

impl Uncopied {
    /// For a response, which is soon sent.
    pub(super) fn for_response() -> Self {
        Self::sharing_from(SHARED_MIN)
    }

    /// For a reader that holds the batches for long. It copies the recent ones that have no buffer of their own.
    pub(super) fn for_keeping() -> Self {
        Self::sharing_from(COPIED_PAYLOAD_BYTES_MAX + 1)
    }

    fn sharing_from(shared_min: usize) -> Self {
        Self {
            shared_min,
            parts: Vec::new(),
            bytes: 0,
            has_stored: false,
        }
    }

    pub(super) fn clear(&mut self) {
        *self = Self::sharing_from(self.shared_min);
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Copies only the head of a long batch to `out`. Returns false for any other batch.
    #[inline]
    pub(super) fn take(&mut self, batch: &FoundBatch<'_>, out: &mut Vec<u8>) -> bool {
        let len = batch.header().payload_len as usize;
        if len < self.shared_min {
            return false;
        }
        batch.write_served(HEAD_BYTES, out);
        let mut copied = HEAD_BYTES;
        for (piece, within) in batch.pieces() {
            if copied < piece.len() {
                self.parts.push((out.len(), within.slice_ref(&piece[copied..])));
            }
            copied = copied.saturating_sub(piece.len());
        }
        self.bytes += len - HEAD_BYTES;
        self.has_stored |= !matches!(batch, FoundBatch::Recent(_));
        true
    }

    /// All batches of a read that ends at `next_offset`.
    pub(super) fn with_copied(self, copied: Vec<u8>, next_offset: Offset) -> Served {
        let mut copied = Bytes::from(copied);
        let Some(&(mut at, _)) = self.parts.first() else {
            let next_offset = (!copied.is_empty()).then_some(next_offset);
            return Served {
                next_offset,
                ..copied.into()
            };
        };
        let (len, first) = (copied.len() + self.bytes, copied.split_to(at));
        let mut rest = Vec::with_capacity(2 * self.parts.len());
        for (position, part) in self.parts {
            rest.extend((position > at).then(|| copied.split_to(position - at)));
            rest.push(part);
            at = position;
        }
        rest.extend((!copied.is_empty()).then_some(copied));
        let next_offset = Some(next_offset);
        let served = Served {
            first,
            rest,
            len,
            next_offset,
        };
        if self.has_stored && len < STORED_SHARED_MIN {
            return Served {
                next_offset,
                ..Bytes::from(served).into()
            };
        }
        served
    }
}

/// Whole batches of one partition, in pieces. A piece may keep 64 times its size of the cache's memory, so whoever
/// holds pieces for long must copy them.
#[derive(Debug, Default)]
pub struct Served {
    first: Bytes,
    rest: Vec<Bytes>,
    len: usize,
    /// `None` if only the batches tell. They are all in `first` then.
    next_offset: Option<Offset>,
}

impl From<Bytes> for Served {
    fn from(first: Bytes) -> Self {
        Self {
            len: first.len(),
            first,
            ..Self::default()
        }
    }
}

impl From<Served> for Bytes {
    fn from(served: Served) -> Self {
        if served.rest.is_empty() {
            return served.first;
        }
        let mut whole = Vec::with_capacity(served.len);
        ([served.first].iter().chain(&served.rest)).for_each(|piece| whole.extend_from_slice(piece));
        whole.into()
    }
}

impl Served {
    /// Bytes of all pieces.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there is no batch.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The offset after the last batch, if there is one.
    #[must_use]
    pub fn next_offset(&self) -> Option<Offset> {
        (self.next_offset).or_else(|| millrace_records::fetched::next_offset(&self.first).map(Offset))
    }

    /// The first piece, which is empty only if all are, and the others.
    #[must_use]
    pub fn into_pieces(self) -> (Bytes, Vec<Bytes>) {
        (self.first, self.rest)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{
        format::batch::{Batch, BatchHeader, PayloadFormat, RecordKind},
        shard::reading::pieces::Pieces,
        types::{LeaderEpoch, PartitionKey},
    };

    proptest! {
        #[test]
        fn pieces_make_up_the_copied_batches(
            lens in prop::collection::vec(prop_oneof![61..2 * SHARED_MIN, Just(STORED_SHARED_MIN / 3)], 0..8),
            cut in prop::option::of(1..2 * HEAD_BYTES),
        ) {
            let key = PartitionKey { topic: uuid::Uuid::from_u128(3), partition: 0 };
            let (mut expected, mut copied, mut uncopied) = (Vec::new(), Vec::new(), Uncopied::for_response());
            for (number, len) in (1..).zip(&lens) {
                let mut header = BatchHeader::marker(RecordKind::Batch, key, Offset(number.into()));
                (header.format, header.leader_epoch) = (PayloadFormat::KafkaV2, LeaderEpoch(number));
                header.payload_len = *len as u32;
                let batch = Batch { header, payload: (0..*len).map(|i| (i + len) as u8).collect() };
                batch.write_served(&mut expected);
                let found = cut.map_or(FoundBatch::Recent(&batch), |cut| {
                    let mut payload = Pieces::default();
                    payload.push(batch.payload.slice(..cut));
                    payload.push(batch.payload.slice(cut..));
                    FoundBatch::Stored { header: &header, payload }
                });
                if !uncopied.take(&found, &mut copied) {
                    found.write_served(*len, &mut copied);
                }
            }
            let copied_len: usize = lens.iter().map(|len| if *len < SHARED_MIN { *len } else { HEAD_BYTES }).sum();
            prop_assert_eq!(copied.len(), copied_len);
            let served = uncopied.with_copied(copied, Offset(9));
            prop_assert_eq!(served.len(), expected.len());
            let may_share = cut.is_none() || expected.len() >= STORED_SHARED_MIN;
            prop_assert_eq!(!served.rest.is_empty(), may_share && copied_len < expected.len());
            prop_assert_eq!(Bytes::from(served), expected);
        }
    }
}
