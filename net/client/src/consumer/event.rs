//! What a poll returns.

use bytestring::ByteString;

use super::position::TopicPartition;

/// Records, or a change in what is read.
#[derive(Debug)]
#[non_exhaustive]
pub enum Event<D> {
    /// A record or a batch.
    Data(D),
    /// The group has added these partitions. After a rebalance that adds none, the list is empty.
    Assigned(Vec<TopicPartition>),
    /// The group wants these partitions back. They stay with this member until its next poll, so now is
    /// the time to commit their offsets.
    Revoked(Vec<TopicPartition>),
    /// Other members may have these partitions already, and their offsets cannot be committed.
    Lost(Vec<TopicPartition>),
    /// A partition's position was looked up, or had to change. Its next records follow from there.
    Moved {
        /// The partition.
        partition: TopicPartition,
        /// The next offset to read.
        offset: i64,
        /// Why.
        cause: Cause,
    },
    /// Another topic has taken this name. Its partitions are read from their start, unless the group has
    /// read them already.
    TopicRecreated(ByteString),
}

/// Why a position has moved.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Cause {
    /// A seek or `start_at` was resolved.
    Seek,
    /// The group's committed offset was found.
    Committed,
    /// The log does not have the position, and the reset policy chose another.
    OutOfRange {
        /// The previous position.
        from: i64,
    },
    /// The log was truncated below the position, so some offsets will be read again with other records.
    Truncated {
        /// The previous position.
        from: i64,
    },
}

impl<D> Event<D> {
    /// The data, or else the same event for another kind of data.
    pub(super) fn into_data<E>(self) -> Result<D, Event<E>> {
        Err(match self {
            Self::Data(data) => return Ok(data),
            Self::Assigned(partitions) => Event::Assigned(partitions),
            Self::Revoked(partitions) => Event::Revoked(partitions),
            Self::Lost(partitions) => Event::Lost(partitions),
            Self::Moved {
                partition,
                offset,
                cause,
            } => Event::Moved {
                partition,
                offset,
                cause,
            },
            Self::TopicRecreated(topic) => Event::TopicRecreated(topic),
        })
    }
}
