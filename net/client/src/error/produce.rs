//! Errors of the producer, and what to do after them.

use thiserror::Error;

use super::Error;

/// Why a producer did not take or deliver a record, or did not end a transaction.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum ProduceError {
    /// `try_send` did not take the record, because unacknowledged records fill `buffer_bytes`.
    #[error("the producer's buffer is full: try again, or use `send`, which waits for room")]
    Full,
    /// `try_send` did not take the record, because the topic's partitions are not known yet.
    #[error("the topic's partitions are not known yet: try again, or use `send`, which waits for them")]
    TopicPending,
    /// The producer has written to as many topics as it can keep track of.
    #[error("a producer writes to {max} topics at most: use another one for further topics")]
    TooManyTopics {
        /// The limit.
        max: usize,
    },
    /// The topic has fewer partitions.
    #[error("topic {topic} has no partition {partition}: it has {count}, from 0")]
    UnknownPartition {
        /// The topic.
        topic: String,
        /// As given.
        partition: i32,
        /// Number of partitions.
        count: usize,
    },
    /// No broker leads the partition.
    #[error("the partition has no leader")]
    NoLeader,
    /// The record was not taken because of its size.
    #[error("a record of {bytes} bytes is larger than record_bytes_max, which is {max}")]
    RecordTooLarge {
        /// Its size with key and headers, before compression.
        bytes: usize,
        /// The setting.
        max: usize,
    },
    /// The record was not taken because of its timestamp.
    #[error("the timestamp {timestamp_ms} is before 1970")]
    NegativeTimestamp {
        /// As given.
        timestamp_ms: i64,
    },
    /// The value's `Serialize` failed, and the record was not taken.
    #[error("the value cannot be serialized: {reason}")]
    Serialize {
        /// rkyv's message.
        reason: String,
    },
    /// The codec failed.
    #[error("a batch cannot be compressed: {reason}")]
    Compress {
        /// The codec's message.
        reason: String,
    },
    /// Why records are not getting through, in `Producer::status`. They are still being retried.
    #[error("partition {partition} of topic {topic}: {cause}")]
    Delayed {
        /// The topic.
        topic: String,
        /// The partition.
        partition: i32,
        /// The latest failure.
        cause: Box<Error>,
    },
    /// A record was taken, and will never be acknowledged.
    #[error(
        "partition {partition} of topic {topic} {}: {cause}",
        if *may_be_written { "may or may not have a record" } else { "did not get a record" }
    )]
    NotDelivered {
        /// The topic.
        topic: String,
        /// The partition.
        partition: i32,
        /// An attempt may have reached the log, so sending the record again could duplicate it.
        may_be_written: bool,
        /// Why the producer gave up.
        cause: Box<Error>,
    },
    /// The result of `flush` and `close` if records have failed since the last of these calls.
    #[error("{records} records were not acknowledged, the first one because {first}")]
    Incomplete {
        /// How many.
        records: u64,
        /// The first [`NotDelivered`](Self::NotDelivered).
        first: Box<Error>,
    },
    /// With `stop_on_failure`, an earlier record of the partition has failed.
    #[error("an earlier record of the partition has failed, and stop_on_failure is set")]
    Stopped,
    /// The record's transaction was aborted before the record was acknowledged.
    #[error("its transaction was aborted")]
    Aborted,
    /// The transaction cannot be committed. After `abort` the producer can begin another one.
    #[error("the transaction must be aborted: {cause}")]
    MustAbort {
        /// What failed in it.
        cause: Box<Error>,
    },
    /// A newer producer has the same transactional id. Kafka, and any broker in version 1 of the
    /// protocol, may also say so after a transaction has timed out. If this is the result of `commit`,
    /// the transaction may have been committed before.
    #[error(
        "another producer has taken over the transactional id {transactional_id}, or a transaction has timed out: stop \
         this producer"
    )]
    Fenced {
        /// The id.
        transactional_id: String,
    },
    /// The producer cannot continue. If this is the result of `commit`, the transaction may or may
    /// not have been committed.
    #[error("the producer cannot go on: {cause}")]
    Fatal {
        /// Why not.
        cause: Box<Error>,
    },
    /// The calls for transactions came in the wrong order. Nothing was changed.
    #[error("`{call}` is not possible: {reason}")]
    WrongState {
        /// The method.
        call: &'static str,
        /// The state that the producer is in.
        reason: &'static str,
    },
}

impl ProduceError {
    /// Whether the same call may succeed later, without writing a record twice.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Full | Self::TopicPending | Self::UnknownPartition { .. } | Self::NoLeader => true,
            Self::NotDelivered {
                may_be_written, cause, ..
            } => !may_be_written && cause.is_retriable(),
            _ => false,
        }
    }
}

/// What a transactional producer does after an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovery {
    /// Makes the same call again.
    Retry,
    /// Calls `abort`, and may then begin another transaction.
    Abort,
    /// Drops the producer.
    Fatal,
}

impl Error {
    /// What to do after a call of a transactional producer has returned this error.
    #[must_use]
    pub fn recovery(&self) -> Recovery {
        use ProduceError as P;
        match self {
            Self::Produce(P::Fenced { .. } | P::Fatal { .. } | P::WrongState { .. }) => Recovery::Fatal,
            Self::Closed | Self::Runtime { .. } => Recovery::Fatal,
            Self::Produce(P::NotDelivered { .. }) => Recovery::Abort,
            _ if self.is_retriable() => Recovery::Retry,
            _ => Recovery::Abort,
        }
    }
}
