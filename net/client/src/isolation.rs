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
    #[cfg_attr(not(feature = "internals"), doc(hidden))]
    pub fn level(self) -> i8 {
        match self {
            Self::ReadUncommitted => 0,
            Self::ReadCommitted => 1,
        }
    }
}

/// The aborted transactions that a fetch names for a partition. The default has none.
#[derive(Clone, Default, Debug)]
pub struct Aborted {
    /// Producer id and first offset of those that no batch has reached yet, the earliest last.
    ahead: Vec<(i64, i64)>,
    /// Producer ids of those that have begun, and whose marker has not come yet.
    begun: HashSet<i64>,
}

impl Aborted {
    /// From the producer id and the first offset of each, in any order.
    #[must_use]
    pub fn new(transactions: impl IntoIterator<Item = (i64, i64)>) -> Self {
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
