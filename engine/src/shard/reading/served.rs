//! Batches for a response that refer to the recent batches in memory, instead of copying them.

use bytes::Bytes;

use crate::{format::batch::Batch, types::Offset};

/// Shortest batch that is not copied. A shorter one takes less time to copy than to name to the kernel.
const SHARED_MIN: usize = 4 << 10;
/// The start of a Kafka batch, up to the leader epoch. A response has other values there than the stored batch.
const HEAD_BYTES: usize = 16;

/// The parts of batches that a read has not copied, each with its position among the copied bytes.
#[derive(Default)]
pub(super) struct Uncopied {
    parts: Vec<(usize, Bytes)>,
    bytes: usize,
}

impl Uncopied {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Copies only the head of a long batch to `out`. Returns false for any other batch.
    pub(super) fn take(&mut self, batch: &Batch, out: &mut Vec<u8>) -> bool {
        let is_long = batch.payload.len() >= SHARED_MIN;
        if is_long {
            batch.write_served_part(HEAD_BYTES, out);
            self.parts.push((out.len(), batch.payload.slice(HEAD_BYTES..)));
            self.bytes += batch.payload.len() - HEAD_BYTES;
        }
        is_long
    }

    /// All batches of a read that ends at `next_offset`.
    pub(super) fn with_copied(self, copied: Vec<u8>, next_offset: Offset) -> Served {
        let mut copied = Bytes::from(copied);
        let Some(&(mut at, _)) = self.parts.first() else {
            return copied.into();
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
        Served {
            first,
            rest,
            len,
            next_offset,
        }
    }
}

/// Whole batches of one partition, in pieces. A piece may keep 64 times its size of the cache's memory, so whoever
/// holds pieces for long must copy them.
#[derive(Debug, Default)]
pub struct Served {
    first: Bytes,
    rest: Vec<Bytes>,
    len: usize,
    /// `None` if `first` has all batches.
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
        format::batch::{BatchHeader, PayloadFormat, RecordKind},
        types::{LeaderEpoch, PartitionKey},
    };

    proptest! {
        #[test]
        fn pieces_make_up_the_copied_batches(lens in prop::collection::vec(61..2 * SHARED_MIN, 0..8)) {
            let key = PartitionKey { topic: uuid::Uuid::from_u128(3), partition: 0 };
            let (mut expected, mut copied, mut uncopied) = (Vec::new(), Vec::new(), Uncopied::default());
            for (number, len) in (1..).zip(&lens) {
                let mut header = BatchHeader::marker(RecordKind::Batch, key, Offset(number.into()));
                (header.format, header.leader_epoch) = (PayloadFormat::KafkaV2, LeaderEpoch(number));
                let batch = Batch { header, payload: (0..*len).map(|i| (i + len) as u8).collect() };
                batch.write_served(&mut expected);
                if !uncopied.take(&batch, &mut copied) {
                    batch.write_served(&mut copied);
                }
            }
            let copied_len: usize = lens.iter().map(|len| if *len < SHARED_MIN { *len } else { HEAD_BYTES }).sum();
            prop_assert_eq!(copied.len(), copied_len);
            let served = uncopied.with_copied(copied, Offset(9));
            prop_assert_eq!(served.len(), expected.len());
            prop_assert_eq!(Bytes::from(served), expected);
        }
    }
}
