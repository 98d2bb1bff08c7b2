//! A follower's decisions: what it does with one request of a leader.
//!
//! Owns no log and no time. `src/broker/replication/following.rs` runs it against a real log,
//! `cluster/sim` against a simulated one; both carry out the [`Decision`] and answer.

use std::ops::Range;

use millrace_engine::{LeaderEpoch, Offset, log::EpochCache};

use super::message::{FollowerStatus, LogEnds, Order, Request};
use crate::metadata::NodeId;

/// What the decisions need to know of a follower's log.
#[derive(Clone, Copy, Debug)]
pub struct FollowerLog<'a> {
    /// Log start offset.
    pub log_start: Offset,
    /// Log end offset.
    pub log_end: Offset,
    /// Everything below it is durable.
    pub durable_end: Offset,
    /// First offset of each leader epoch.
    pub epochs: &'a EpochCache,
}

impl FollowerLog<'_> {
    /// Where the log ends, for an answer.
    #[must_use]
    pub fn ends(&self) -> LogEnds {
        LogEnds {
            log_end: self.log_end,
            durable_end: self.durable_end,
            last_epoch: self.epochs.latest().unwrap_or(LeaderEpoch::NONE),
        }
    }
}

/// Leader epoch and round of the follower's last answer that stated where its log ends.
///
/// A leader orders a truncation because of such an answer, in the next round. An order can lie
/// unread in a broken connection while the leader probes again and the follower appends; carried
/// out late, it would truncate the new batches. So an order counts only if it answers the latest
/// status.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LastStatus {
    last: Option<(LeaderEpoch, u32)>,
}

impl LastStatus {
    /// Notes the answer to a request. Call it for every answer.
    pub fn note(&mut self, request: &Request, status: FollowerStatus) {
        if let FollowerStatus::Log(_) = status {
            self.last = self.last.max(Some((request.epoch, request.round)));
        }
    }

    /// Whether an order of the leader follows from the latest status.
    pub(super) fn is_answered_by(self, request: &Request) -> bool {
        self.last
            .is_some_and(|(epoch, round)| (epoch, round.wrapping_add(1)) == (request.epoch, request.round))
    }
}

/// What the driver does with a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Decision {
    /// Answer this and change nothing. The leader's high watermark is ignored: this log may not be
    /// a prefix of the leader's yet.
    Answer(FollowerStatus),
    /// Take over the leader's high watermark and log start offset.
    Note,
    /// Truncate the log, then answer where it ends.
    Truncate {
        /// The new log end offset.
        to: Offset,
    },
    /// Empty the log, then answer where it ends.
    Restart {
        /// The new log start and log end offset.
        at: Offset,
    },
    /// Append the batches, take over high watermark and log start offset, and answer once the
    /// batches are durable.
    Append,
    /// The log is empty and its end lies inside the first batch: let it start at `at`, where that
    /// batch begins, append the batches, and answer where the log ends.
    RestartAndAppend {
        /// The new log start offset.
        at: Offset,
    },
}

/// Decides on a request that node `from` sent.
///
/// `first` has the base offset and the last offset of its first batch, if it carries any. `follows`
/// is the leader and the leader epoch that this node's metadata states; the leader is `None` while
/// this replica leads or the partition has no leader.
#[must_use]
pub fn decide(
    request: &Request,
    from: NodeId,
    first: Option<(Offset, Offset)>,
    follows: (Option<NodeId>, LeaderEpoch),
    last_status: LastStatus,
    log: FollowerLog<'_>,
) -> Decision {
    let (leader, epoch) = follows;
    // This node has yet to receive the metadata that elected the sender.
    if request.epoch > epoch {
        return Decision::Answer(FollowerStatus::NotYet);
    }
    // Fencing by leader epoch (KIP-101): a leader that was replaced changes nothing here.
    if request.epoch < epoch || leader != Some(from) {
        return Decision::Answer(FollowerStatus::Stale);
    }
    match request.order {
        Order::Probe => Decision::Answer(FollowerStatus::Log(log.ends())),
        Order::Note => Decision::Note,
        // Late: it was decided on an older state of this log (see `LastStatus`).
        Order::Truncate { .. } | Order::Restart { .. } if !last_status.is_answered_by(request) => {
            Decision::Answer(FollowerStatus::Log(log.ends()))
        }
        // Epoch by epoch until both logs agree (KIP-279).
        Order::Truncate { epoch, end } => match truncation_point(log, epoch, end) {
            // After an unclean election the leader may have other records where this log has
            // deleted them.
            at if at < log.log_start => Decision::Restart { at },
            // A log whose records are all deleted still has their last epoch. A truncation would keep that epoch, and
            // the leader would order the same truncation for ever.
            at if log.log_start == log.log_end => Decision::Restart { at },
            to => Decision::Truncate { to },
        },
        // The leader has deleted what would come next, as retention does.
        Order::Restart { at } => Decision::Restart { at },
        Order::Append => match first {
            Some((base, _)) if base == log.log_end => Decision::Append,
            // DeleteRecords can move the leader's log start into a batch, and this log was emptied to
            // continue there. Its start follows the leader's again later. By then the leader has
            // forgotten an earlier answer that it is there: the answer to this request says so.
            Some((base, last)) if log.log_start == log.log_end && base < log.log_end && log.log_end <= last => {
                Decision::RestartAndAppend { at: base }
            }
            // A gap or a duplicate: offsets of a log are contiguous, so the leader has to go by its
            // end.
            _ => Decision::Answer(FollowerStatus::Log(log.ends())),
        },
    }
}

/// The new log start offset of a follower whose leader's log starts at `leader_log_start`. `None`
/// if the log stays as it is: it starts there or later, or the high watermark has yet to get there.
#[must_use]
pub fn new_log_start(leader_log_start: Offset, log_start: Offset, high_watermark: Offset) -> Option<Offset> {
    (leader_log_start > log_start && leader_log_start <= high_watermark).then_some(leader_log_start)
}

/// The part of the `committed` offsets that a decision drops because the leader has other records
/// there, or none. Offsets below a restart do not count: the leader has deleted or compacted them.
#[must_use]
pub fn dropped_of(decision: Decision, committed: Range<Offset>) -> Option<Range<Offset>> {
    let (Decision::Truncate { to } | Decision::Restart { at: to }) = decision else {
        return None;
    };
    Some(to.max(committed.start)..committed.end).filter(|dropped| !dropped.is_empty())
}

/// Where to truncate when the leader's `epoch` ends at `end`. Neither batches of that epoch that
/// the leader lacks nor batches of later epochs stay (KIP-279).
fn truncation_point(log: FollowerLog<'_>, epoch: LeaderEpoch, end: Offset) -> Offset {
    match log.epochs.end_offset(epoch, log.log_end) {
        Some((_, own_end)) => end.min(own_end),
        // All batches here are of later epochs.
        None => end.min(log.log_start),
    }
}

#[cfg(test)]
mod tests {
    use millrace_engine::PartitionKey;
    use uuid::Uuid;

    use super::*;

    fn an_append() -> Request {
        let key = PartitionKey {
            topic: Uuid::nil(),
            partition: 0,
        };
        Request {
            key: key.into(),
            epoch: LeaderEpoch(1),
            round: 2,
            high_watermark: Offset(200),
            log_start: Offset(150),
            order: Order::Append,
        }
    }

    #[test]
    fn a_log_that_differs_from_its_leaders_before_its_start_begins_anew() {
        let mut epochs = EpochCache::default();
        epochs.note(LeaderEpoch(1), Offset(90));
        let decided = |log_end, epoch, end| {
            let request = Request {
                order: Order::Truncate {
                    epoch: LeaderEpoch(epoch),
                    end: Offset(end),
                },
                ..an_append()
            };
            let log = FollowerLog {
                log_start: Offset(90),
                log_end: Offset(log_end),
                durable_end: Offset(log_end),
                epochs: &epochs,
            };
            let mut last_status = LastStatus::default();
            let before = Request {
                round: 1,
                ..an_append()
            };
            last_status.note(&before, FollowerStatus::Log(log.ends()));
            let follows = (Some(NodeId(0)), LeaderEpoch(1));
            decide(&request, NodeId(0), None, follows, last_status, log)
        };
        assert_eq!(decided(100, 1, 95), Decision::Truncate { to: Offset(95) });
        assert_eq!(decided(100, 1, 80), Decision::Restart { at: Offset(80) });
        assert_eq!(decided(100, 0, 80), Decision::Restart { at: Offset(80) });
        assert_eq!(decided(100, 0, 95), Decision::Truncate { to: Offset(90) });
        assert_eq!(decided(90, 1, 80), Decision::Restart { at: Offset(80) }, "an empty log");
        for end in [90, 95] {
            let decision = decided(90, 0, end);
            assert_eq!(decision, Decision::Restart { at: Offset(90) }, "only its epoch differs");
        }
    }

    #[test]
    fn an_emptied_log_begins_with_the_batch_that_its_end_lies_in() {
        let epochs = EpochCache::default();
        let log = |log_start, log_end| FollowerLog {
            log_start: Offset(log_start),
            log_end: Offset(log_end),
            durable_end: Offset(log_end),
            epochs: &epochs,
        };
        let request = an_append();
        let decided = |base, last, log| {
            let follows = (Some(NodeId(0)), LeaderEpoch(1));
            let first = Some((Offset(base), Offset(last)));
            decide(&request, NodeId(0), first, follows, LastStatus::default(), log)
        };
        let emptied = log(150, 150);
        assert_eq!(
            decided(100, 199, emptied),
            Decision::RestartAndAppend { at: Offset(100) }
        );
        assert_eq!(decided(150, 199, emptied), Decision::Append);
        let answers = |log: FollowerLog<'_>| Decision::Answer(FollowerStatus::Log(log.ends()));
        assert_eq!(
            decided(100, 149, emptied),
            answers(emptied),
            "sent before the log was emptied"
        );
        assert_eq!(decided(151, 199, emptied), answers(emptied), "a gap");
        let filled = log(100, 150);
        assert_eq!(decided(100, 199, filled), answers(filled), "it holds records");
    }
}
