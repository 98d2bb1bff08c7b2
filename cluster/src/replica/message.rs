//! Messages between a leader and its followers, which [`frames`](super::frames) puts into frames. Every value is an
//! rkyv archive, validated when it is received.

use millrace_engine::{LeaderEpoch, Offset, PartitionKey, ShardId};
use rkyv::{Archive, Deserialize, Serialize};
use uuid::Uuid;

use super::majority::Doubt;

/// A partition, as it stands in a frame.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Key {
    topic: [u8; 16],
    partition: u32,
}

impl From<PartitionKey> for Key {
    fn from(key: PartitionKey) -> Self {
        Self {
            topic: key.topic.into_bytes(),
            partition: key.partition,
        }
    }
}

impl From<Key> for PartitionKey {
    fn from(key: Key) -> Self {
        Self {
            topic: Uuid::from_bytes(key.topic),
            partition: key.partition,
        }
    }
}

/// What a leader sends to a follower.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Request {
    /// The partition.
    pub key: Key,
    /// Leader epoch of the sender.
    pub epoch: LeaderEpoch,
    /// Counter of the leader for this follower. Each probe, truncation and restart begins a new
    /// round. Answers repeat it, so that the leader ignores old ones.
    pub round: u32,
    /// The leader's high watermark.
    pub high_watermark: Offset,
    /// The leader's log start offset.
    pub log_start: Offset,
    /// What the follower has to do.
    pub order: Order,
}

/// What a follower has to do.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum Order {
    /// Say where the log ends.
    Probe,
    /// Truncate what was not written under `epoch` or an older one, and what stands at or after
    /// `end`; say where the log ends.
    Truncate {
        /// The latest epoch that both logs may have.
        epoch: LeaderEpoch,
        /// Its end offset in the leader's log.
        end: Offset,
    },
    /// Empty the log and go on at `at`; say where the log ends. For a tiered partition, the headers of
    /// earlier batches that producers may still retry follow the archive.
    Restart {
        /// The leader's log start offset.
        at: Offset,
    },
    /// Append the batches that follow the archive, and answer once they are durable.
    Append,
    /// Take over high watermark and log start offset.
    Note,
}

/// Where a follower's log ends.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogEnds {
    /// Log end offset.
    pub log_end: Offset,
    /// Everything below it is durable. It is negative if the follower doubts its log.
    pub durable_end: Offset,
    /// Leader epoch of the last batch; -1 for an empty log.
    pub last_epoch: LeaderEpoch,
}

/// The meaning of [`LogEnds::durable_end`], in which the previous release sends and expects a doubt too.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stated {
    DurableEnd(Offset),
    Doubt(Doubt),
}

impl Stated {
    pub(super) fn doubt(self) -> Doubt {
        match self {
            Self::DurableEnd(_) => Doubt::None,
            Self::Doubt(doubt) => doubt,
        }
    }
}

impl LogEnds {
    /// Whether the whole log is durable.
    #[must_use]
    pub fn is_durable(&self) -> bool {
        self.durable_end >= self.log_end
    }

    /// What the frame says in the place of the durable end. An unknown doubt counts as the strongest.
    pub(super) fn stated(&self) -> Stated {
        match self.durable_end.0 {
            0.. => Stated::DurableEnd(self.durable_end),
            -1 => Stated::Doubt(Doubt::UncleanStop),
            _ => Stated::Doubt(Doubt::DroppedWrite),
        }
    }

    /// States a doubt in the place of the durable end, which then follows in another response.
    pub(super) fn state_doubt(&mut self, doubt: Doubt) {
        self.durable_end = match doubt {
            Doubt::None => self.durable_end,
            Doubt::UncleanStop => Offset(-1),
            Doubt::DroppedWrite => Offset(-2),
        };
    }
}

/// What a follower sends back.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Answer {
    /// The partition.
    pub key: Key,
    /// Leader epoch of the request.
    pub epoch: LeaderEpoch,
    /// Round of the request.
    pub round: u32,
    /// The answer itself.
    pub status: FollowerStatus,
}

/// What a follower answers.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum FollowerStatus {
    /// Where its log ends: the answer to a probe or a truncation, or to an append that does not
    /// begin at the log end offset. If the log [is not durable](LogEnds::is_durable) yet, another
    /// answer follows once it is, because the leader ignores those to appends of earlier rounds.
    Log(LogEnds),
    /// Everything below this offset is durable.
    Durable(Offset),
    /// The follower has not heard of this leader epoch yet; ask again soon.
    NotYet,
    /// The follower knows of a later leader epoch.
    Stale,
    /// Another shard of that node has the partition.
    Elsewhere {
        /// That shard.
        shard: ShardId,
    },
    /// The log is offline or the disk is full; ask again later.
    Failed,
    /// The durable log start offset: the answer to a note of the leader's.
    LogStart(Offset),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubts_keep_the_durable_ends_of_the_releases() {
        for (doubt, in_frame, stated) in [
            (Doubt::None, 0, Stated::DurableEnd(Offset(0))),
            (Doubt::UncleanStop, -1, Stated::Doubt(Doubt::UncleanStop)),
            (Doubt::DroppedWrite, -2, Stated::Doubt(Doubt::DroppedWrite)),
        ] {
            let mut ends = LogEnds {
                log_end: Offset(0),
                durable_end: Offset(0),
                last_epoch: LeaderEpoch::NONE,
            };
            ends.state_doubt(doubt);
            assert_eq!((ends.durable_end, ends.stated()), (Offset(in_frame), stated));
            assert_eq!((stated.doubt(), ends.is_durable()), (doubt, doubt == Doubt::None));
        }
    }
}
