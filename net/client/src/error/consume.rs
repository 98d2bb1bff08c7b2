//! What can go wrong while records are read and offsets are committed.

use std::time::Duration;

use super::{Error, RefusedRecord};

/// An error of a consumer. The consumer stays usable after all of them except [`Self::Fenced`].
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the fields are explained by the messages")]
pub enum ConsumeError {
    /// The record's fingerprint is not that of the consumer's type. The record is skipped. A
    /// `ShareConsumer` [releases it and stops](crate::ShareConsumer#records-of-another-type).
    #[error("offset {offset} of {topic}-{partition} is not a {expected}: {reason}")]
    WrongType {
        topic: String,
        partition: i32,
        offset: i64,
        expected: &'static str,
        reason: String,
    },
    /// The value fails validation, or nests too deep. The record is skipped.
    #[error("offset {offset} of {topic}-{partition} is not a valid {expected}: {reason}")]
    InvalidValue {
        topic: String,
        partition: i32,
        offset: i64,
        expected: &'static str,
        reason: String,
    },
    /// A batch with a correct checksum cannot be decompressed or parsed. The rest of it is skipped.
    #[error("offsets {offset} to {last_offset} of {topic}-{partition} cannot be read: {reason}")]
    Malformed {
        topic: String,
        partition: i32,
        offset: i64,
        last_offset: i64,
        reason: String,
    },
    /// A batch has a wrong checksum or header. It is fetched again, until a seek goes past it.
    #[error("{topic}-{partition} is damaged at offset {offset}: {reason}; seek past it if this lasts")]
    Damaged {
        topic: String,
        partition: i32,
        offset: i64,
        reason: String,
    },
    /// With `Reset::Fail`, the position is not in the log. The partition waits for a seek.
    #[error("{topic}-{partition} does not have offset {offset}: seek to another one")]
    OffsetOutOfRange { topic: String, partition: i32, offset: i64 },
    /// With `Reset::Fail`, records that were read are gone from the log. The partition waits for a seek.
    #[error("{topic}-{partition} has lost the records from offset {end} to before {offset}: seek to {end} to go on")]
    Truncated {
        topic: String,
        partition: i32,
        offset: i64,
        end: i64,
    },
    /// With `start_at(Seek::Committed)`, nothing is committed. The partition waits for a seek.
    #[error("no offset is committed for {topic}-{partition}: seek, or set start_at")]
    NoCommittedOffset { topic: String, partition: i32 },
    /// The topic has fewer partitions. The consumer waits for this one to be added.
    #[error("topic {topic} has no partition {partition}: it has {count}, from 0")]
    UnknownPartition {
        topic: String,
        partition: i32,
        count: usize,
    },
    /// No leader has responded for `stall_timeout`. The consumer keeps trying.
    #[error("{topic}-{partition} could not be read for {} s: {}", after.as_secs(), because(cause, leader.map_or("it has no leader", |_| "its leader is silent")))]
    Stalled {
        topic: String,
        partition: i32,
        leader: Option<i32>,
        after: Duration,
        cause: Option<Box<Error>>,
    },
    /// A member of a share group has had no partition for `stall_timeout`. It keeps trying.
    #[error("share group {group} has assigned no partition for {} s: the log of its coordinator says why", after.as_secs())]
    Unassigned { group: String, after: Duration },
    /// No coordinator has responded for `stall_timeout`. The consumer keeps trying.
    #[error("group {group} could not be joined for {} s: {}", after.as_secs(), because(cause, "it has no coordinator"))]
    NoCoordinator {
        group: String,
        after: Duration,
        cause: Option<Box<Error>>,
    },
    /// The call names a partition that this consumer does not have, or does not have any more.
    #[error("{topic}-{partition} is not assigned to this consumer")]
    NotAssigned { topic: String, partition: i32 },
    /// The group went on without this member, so its offsets are not committed. It joins again.
    #[error("group {group} has given this member's partitions to others, who read the uncommitted records again")]
    MembershipLost { group: String },
    /// The offsets belong to a topic that was deleted, and are not committed.
    #[error("topic {topic} was deleted after these offsets were read")]
    TopicDeleted { topic: String },
    /// Too many commits wait for the coordinator.
    #[error("{limit} commits are pending: wait for one to finish")]
    TooManyCommits { limit: usize },
    /// A verdict or renewal in a share group was not confirmed, so the records may be delivered
    /// again.
    #[error(
        "offsets {offset} to {last_offset} of {topic}-{partition} are not acknowledged, and may be delivered \
         again: {cause}"
    )]
    NotAcknowledged {
        topic: String,
        partition: i32,
        offset: i64,
        last_offset: i64,
        cause: Box<Error>,
    },
    /// Another consumer has joined with the same instance id. This one gets no more partitions.
    #[error("another member of group {group} has the instance id {instance_id}: give each consumer its own")]
    Fenced { group: String, instance_id: String },
    /// The record does not have the layout of the consumer's derived type. A `Consumer` reads and commits
    /// nothing beyond it in its partition, and repeats this error each second until `skip_record` or a
    /// seek. A `ShareConsumer` releases the record for another member, and
    /// [stops](crate::ShareConsumer#records-of-another-type) unless the record states no type.
    #[error("{0}")]
    OtherLayout(Box<RefusedRecord>),
    /// The member has left its group because the application did not ask for records. It joins again.
    #[error(
        "this member has left group {group} because it did not poll for {interval:?}, and its uncommitted records \
         are read again: raise max_poll_interval, or take less time for a record"
    )]
    PollIntervalExceeded { group: String, interval: Duration },
}

impl ConsumeError {
    /// Whether the cause may be temporary, so that the same call can succeed later.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        matches!(
            self,
            Self::Stalled { .. }
                | Self::NoCoordinator { .. }
                | Self::Unassigned { .. }
                | Self::UnknownPartition { .. }
                | Self::TooManyCommits { .. }
                | Self::NotAcknowledged { .. }
        )
    }

    /// The first offset that was skipped, if this error stands in for records. The next call returns
    /// the record after them.
    #[must_use]
    pub fn skipped_offset(&self) -> Option<i64> {
        match self {
            Self::WrongType { offset, .. } | Self::InvalidValue { offset, .. } | Self::Malformed { offset, .. } => {
                Some(*offset)
            }
            _ => None,
        }
    }
}

fn because(cause: &Option<Box<Error>>, otherwise: &str) -> String {
    cause.as_ref().map_or_else(|| otherwise.to_owned(), ToString::to_string)
}
