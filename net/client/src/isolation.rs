//! What a consumer sees of transactions (KIP-98).

use std::{cmp::Reverse, collections::HashSet, str::FromStr};

use millrace_records::kafka_batch::BatchInfo;
use thiserror::Error;

/// Kafka's `isolation.level`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Isolation {
    /// All records below the high watermark, also those of open and aborted transactions.
    #[default]
    ReadUncommitted,
    /// Records below the last stable offset, without those of aborted transactions.
    ReadCommitted,
}

/// A text that names no isolation level.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("write read_committed or read_uncommitted")]
pub struct IsolationError;

impl FromStr for Isolation {
    type Err = IsolationError;

    fn from_str(text: &str) -> Result<Self, IsolationError> {
        match text {
            "read_uncommitted" => Ok(Self::ReadUncommitted),
            "read_committed" => Ok(Self::ReadCommitted),
            _ => Err(IsolationError),
        }
    }
}

impl Isolation {
    /// Its number in Fetch and ListOffsets.
    #[must_use]
    pub fn level(self) -> i8 {
        match self {
            Self::ReadUncommitted => 0,
            Self::ReadCommitted => 1,
        }
    }
}

/// The aborted transactions that a fetch names for a partition. The default has none.
#[derive(Clone, Default, Debug)]
pub(crate) struct Aborted {
    /// Producer id and first offset of those that no batch has reached yet, the earliest last.
    ahead: Vec<(i64, i64)>,
    /// Producer ids of those that have begun, and whose marker has not come yet.
    begun: HashSet<i64>,
}

impl Aborted {
    /// From the producer id and the first offset of each, in any order.
    #[must_use]
    pub(crate) fn new(transactions: impl IntoIterator<Item = (i64, i64)>) -> Self {
        let mut ahead: Vec<_> = transactions.into_iter().collect();
        ahead.sort_unstable_by_key(|(_, first_offset)| Reverse(*first_offset));
        let begun = HashSet::new();
        Self { ahead, begun }
    }

    /// Whether the next batch of the fetch, which ends before `next_offset`, belongs to one of them.
    pub(crate) fn has_batch(&mut self, info: &BatchInfo, next_offset: i64) -> bool {
        while let Some((producer_id, _)) = self.ahead.pop_if(|(_, first_offset)| *first_offset < next_offset) {
            self.begun.insert(producer_id);
        }
        // Its record is not read: compaction may have removed it, and only an abort can end one of these.
        if info.is_control() {
            return self.begun.remove(&info.producer_id);
        }
        info.is_transactional() && self.begun.contains(&info.producer_id)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use millrace_records::{
        BatchError, Marker, Outcome, Record,
        fetched::take_batch,
        kafka_batch::BATCH_HEADER_LEN,
        writer::{NewRecord, build_transactional, encode},
    };

    use super::*;

    /// The header alone, as compaction leaves it, with the codec zstd.
    fn emptied(batch: &[u8]) -> Bytes {
        let mut batch = batch[..BATCH_HEADER_LEN].to_vec();
        batch[8..12].copy_from_slice(&49_i32.to_be_bytes());
        batch[22] |= 4;
        batch[57..].fill(0);
        let Err(BatchError::Crc { actual, .. }) = take_batch(&mut batch.clone().into()) else {
            panic!("the checksum is that of other bytes");
        };
        batch[17..21].copy_from_slice(&actual.to_be_bytes());
        batch.into()
    }

    #[test]
    fn only_records_of_aborted_transactions_are_left_out() {
        let record = NewRecord {
            key: None,
            value: None,
            timestamp: 1,
        };
        let written_by = |producer_id| build_transactional(std::slice::from_ref(&record), (producer_id, 0, 0));
        let marker = |producer_id, outcome| {
            let marker = Marker {
                producer_id,
                producer_epoch: 0,
                coordinator_epoch: 0,
                outcome,
                bumps_epoch: false,
            };
            marker.to_batch(1)
        };
        let plain = Record {
            timestamp: 1,
            key: None,
            value: None,
            headers: Vec::new(),
        };
        let log = [
            (10, written_by(7)),
            (11, written_by(8)),
            (12, marker(7, Outcome::Commit)),
            (13, written_by(7)),
            (14, encode(&[plain], (-1, -1), -1)),
            (15, marker(8, Outcome::Abort)),
            (16, written_by(8)),
            (20, emptied(&marker(7, Outcome::Abort))),
            (21, written_by(7)),
            (30, emptied(&written_by(7))),
        ];
        let at = |(offset, batch): &(i64, Bytes)| [&offset.to_be_bytes()[..], &batch[8..]].concat();
        let bytes = Bytes::from(log.iter().flat_map(at).collect::<Vec<u8>>());
        let read = |mut aborted: Aborted| {
            let mut rest = bytes.clone();
            let mut shown = Vec::new();
            while let Some((offset, info, _)) = take_batch(&mut rest).expect("sound") {
                if !aborted.has_batch(&info, offset + 1) && !info.is_control() && info.record_count > 0 {
                    shown.push(offset);
                }
            }
            shown
        };
        assert_eq!(read(Aborted::default()), [10, 11, 13, 14, 16, 21]);
        // The transaction of 8 began before the fetch.
        assert_eq!(read(Aborted::new([(7, 13), (8, 2)])), [10, 14, 16, 21]);
    }
}
