//! Where a follower's log goes on from the leader's, and what must be removed from it first.

use std::collections::VecDeque;

use millrace_engine::{LeaderEpoch, Offset, log::EpochCache};

use super::FollowerProgress;
use crate::replica::message::{LogEnds, Order};

/// Where the log of a follower begins that has none of the leader's records, if the partition has uploaded
/// some; `None` if it needs no restart for that.
pub(super) fn start_beside_store(
    ends: LogEnds,
    is_in_sync: bool,
    log_start: Offset,
    uploaded_end: Offset,
) -> Option<Offset> {
    let is_empty = ends.last_epoch <= LeaderEpoch::NONE;
    if uploaded_end == Offset(0) {
        return None;
    }
    let at = match ends.log_end {
        end if end < log_start && is_in_sync => log_start,
        end if end < log_start || is_empty && end == Offset(0) && !is_in_sync => log_start.max(uploaded_end),
        // It stays there, or it would never begin while uploads are faster than its restarts.
        end if is_empty && end <= uploaded_end => end,
        _ => return None,
    };
    (at > Offset(0)).then_some(at)
}

/// What a follower is to be sent next, by where its log ends: it truncates its log epoch by epoch
/// until that is a prefix of the leader's (KIP-101, KIP-279).
pub(super) fn compare_logs(
    ends: LogEnds,
    is_in_sync: bool,
    epochs: &EpochCache,
    log_start: Offset,
    log_end: Offset,
) -> FollowerProgress {
    if ends.log_end < log_start {
        return FollowerProgress::Due(Order::Restart { at: log_start });
    }
    if ends.last_epoch <= LeaderEpoch::NONE {
        // An empty log is a prefix of any. One that is not in sync may have begun where another leader's
        // log did, and this log have other records before that.
        return if ends.log_end <= log_end && (is_in_sync || ends.log_end <= log_start) {
            FollowerProgress::Following {
                next: ends.log_end,
                unacked: VecDeque::new(),
            }
        } else {
            FollowerProgress::Due(Order::Restart { at: log_start })
        };
    }
    match epochs.end_offset(ends.last_epoch, log_end) {
        Some((epoch, end)) if epoch == ends.last_epoch && end >= ends.log_end => FollowerProgress::Following {
            next: ends.log_end,
            unacked: VecDeque::new(),
        },
        Some((epoch, end)) => FollowerProgress::Due(Order::Truncate { epoch, end }),
        // The leader's log holds nothing of that epoch or an earlier one.
        None => FollowerProgress::Due(Order::Restart { at: log_start }),
    }
}
