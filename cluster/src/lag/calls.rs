//! What a group's coordinator asks other nodes, in calls of the kind `Lag`. A call carries many questions, and the
//! response has an [`Answer`] for each. Times are spans, so the nodes' clocks need not agree.

use millrace_engine::PartitionKey;
use rkyv::{Archive, Deserialize, Serialize};

use crate::{position::Pace, replica::message::Key, share::partition::FirstJob};

/// Questions in one call. The longest answers then take 3/4 of its 1 MiB.
pub const QUESTIONS_MAX: usize = 1_024;
/// Workers that an answer names for one share partition.
pub const HOLDERS_MAX: usize = 4;
/// Clients that an answer names as throttled.
pub const THROTTLED_MAX: usize = 500;

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Request {
    /// At most [`QUESTIONS_MAX`].
    pub questions: Vec<Question>,
    /// What is not read from the disk in this time is unknown.
    pub patience_ms: u32,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Question {
    /// To a partition's leader.
    Log { key: Key },
    /// To a partition's leader: the first record at or after an offset.
    Record { key: Key, offset: i64 },
    /// To a share coordinator.
    ShareStart { group: String, key: Key },
    /// To a partition's leader.
    Queue { group: String, key: Key },
    /// The clients whose fetches a quota delays.
    Throttled,
    /// To a partition's leader: the first record that it has appended in the last `span_ms`.
    RecordWithin { key: Key, span_ms: i64 },
}

impl Question {
    #[must_use]
    pub fn record(key: PartitionKey, offset: i64) -> Self {
        let key = key.into();
        Self::Record { key, offset }
    }

    #[must_use]
    pub fn record_within(key: PartitionKey, span_ms: i64) -> Self {
        let key = key.into();
        Self::RecordWithin { key, span_ms }
    }

    #[must_use]
    pub fn share_start(group: &str, key: PartitionKey) -> Self {
        Self::ShareStart {
            group: group.to_owned(),
            key: key.into(),
        }
    }

    #[must_use]
    pub fn queue(group: &str, key: PartitionKey) -> Self {
        Self::Queue {
            group: group.to_owned(),
            key: key.into(),
        }
    }
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    Unknown,
    Log(LogFacts),
    /// `None` if only markers of transactions and gaps follow.
    Record(Option<AgedRecord>),
    /// The start offset, unless the group has not begun the partition, and the later records that are finished.
    ShareStart {
        offset: Option<i64>,
        finished: i64,
    },
    Queue(QueueFacts),
    Throttled(Vec<ThrottledFetcher>),
}

/// A partition as its leader has it.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LogFacts {
    pub start: i64,
    pub high_watermark: i64,
    pub last_stable_offset: i64,
    /// The producer of the oldest open transaction.
    pub open_producer: Option<i64>,
    /// The records below this offset have used up most of their retention.
    pub expiring_below: i64,
    /// Nobody has set the retention, so it deletes no unfinished job.
    pub waits_for_shares: bool,
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct AgedRecord {
    pub offset: i64,
    /// Time since its append.
    pub age_ms: i64,
}

/// A share partition that its leader has in memory.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct QueueFacts {
    /// Of its start offset.
    pub pace: Pace,
    pub first_job: FirstJob,
    pub locked: u64,
    /// Up to [`HOLDERS_MAX`] workers with locks. The holder of the first job comes first.
    pub holders: Vec<Locks>,
}

/// The jobs that one worker has locked.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Locks {
    pub member: String,
    pub jobs: u64,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ThrottledFetcher {
    pub client_id: String,
    pub host: String,
    /// The sum of its delays since it last had a minute without one.
    pub throttled_ms: u64,
}
