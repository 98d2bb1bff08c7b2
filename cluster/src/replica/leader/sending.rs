//! What a leader sends each follower next, and how much it lets a follower have in flight.

use std::{collections::VecDeque, ops::Range};

use millrace_engine::Offset;

use super::{FollowerProgress, IN_FLIGHT_BYTES, Leader, Next};
use crate::{
    metadata::NodeId,
    replica::{comparison::Comparison, message::Order},
};

/// [`IN_FLIGHT_BYTES`] at first for a replica that a reassignment adds. A disk's budget needs about a second of load to find a
/// cap. Until then the copy queues in the disk, in front of the writes of producers.
const FIRST_IN_FLIGHT_BYTES: usize = 256 << 10;
/// That limit grows by one byte for this number of bytes that the new replica has made durable.
const GROWTH_DIVISOR: usize = 16;

impl Leader {
    /// What to send to a follower now, if anything. Call it until it returns `None`.
    pub fn next(&mut self, node: NodeId) -> Option<Next> {
        let in_flight_max = self.in_flight_max(node);
        let follower = self.followers.get_mut(&node)?;
        match &follower.progress {
            FollowerProgress::Due(order) => {
                let order = *order;
                assert!(
                    order == Order::Probe || self.comparison.as_ref().and_then(Comparison::first_tip).is_none(),
                    "node {node:?} is sent {order:?} during {:?}",
                    self.comparison
                );
                follower.round += 1;
                follower.progress = FollowerProgress::Ordered;
                follower.has_restarted = matches!(order, Order::Restart { .. });
                Some(Next::Order {
                    round: follower.round,
                    order,
                })
            }
            FollowerProgress::Ordered => None,
            FollowerProgress::Following { next, unacked } => {
                let has_note = follower.owes_note && takes_note(*next, self.isr.contains(&node), self.epoch_start);
                // A new log start offset goes first: there are always more batches for a busy
                // follower.
                let has_new_log_start = has_note && follower.lacks_log_start(self.log_start);
                if !has_new_log_start && *next < self.log_end && in_flight(unacked) < in_flight_max {
                    return Some(Next::Batches {
                        round: follower.round,
                        from: *next,
                    });
                }
                if !has_note {
                    return None;
                }
                follower.owes_note = false;
                follower.told_high_watermark = self.high_watermark;
                Some(Next::Order {
                    round: follower.round,
                    order: Order::Note,
                })
            }
        }
    }

    /// Whether a follower holds the whole log, and no request to it or response from it is outstanding.
    #[must_use]
    pub fn is_at_rest(&self, node: NodeId) -> bool {
        self.followers.get(&node).is_none_or(|follower| {
            matches!(follower.progress, FollowerProgress::Following { .. })
                && follower.durable_end >= self.log_end
                && !follower.lacks_log_start(self.log_start)
        })
    }

    /// Whether [`next`](Self::next) has something for a follower.
    #[must_use]
    pub fn has_next(&self, node: NodeId) -> bool {
        self.followers
            .get(&node)
            .is_some_and(|follower| match &follower.progress {
                FollowerProgress::Due(_) => true,
                FollowerProgress::Ordered => false,
                FollowerProgress::Following { next, unacked } => {
                    follower.owes_note && takes_note(*next, self.isr.contains(&node), self.epoch_start)
                        || *next < self.log_end && in_flight(unacked) < self.in_flight_max(node)
                }
            })
    }

    /// A follower is sent batches while it has fewer bytes in flight.
    fn in_flight_max(&self, node: NodeId) -> usize {
        if self.adding.contains(&node)
            && !self.isr.contains(&node)
            && let Some(follower) = self.followers.get(&node)
        {
            IN_FLIGHT_BYTES.min(FIRST_IN_FLIGHT_BYTES + follower.acknowledged_bytes / GROWTH_DIVISOR)
        } else {
            IN_FLIGHT_BYTES
        }
    }

    /// Has [`next`](Self::next) give an [`Order::Note`] if an idle follower was not told the high
    /// watermark, or has yet to answer that its log starts where the leader's does. Returns whether
    /// it will. Call it every 100 ms or so: batches carry the high watermark too, and make most
    /// notes unnecessary.
    pub fn schedule_note(&mut self, node: NodeId) -> bool {
        let high_watermark = self.high_watermark;
        let log_start = self.log_start;
        let Some(follower) = self.followers.get_mut(&node) else {
            return false;
        };
        let is_idle = match &follower.progress {
            FollowerProgress::Following { next, unacked } => *next == self.log_end && unacked.is_empty(),
            _ => false,
        };
        follower.owes_note =
            is_idle && follower.told_high_watermark < high_watermark || follower.lacks_log_start(log_start);
        follower.owes_note
    }

    /// Has [`next`](Self::next) give a note at once to the in-sync followers that lack the high watermark, unless
    /// batches are about to carry it. Returns whether there are any.
    pub fn schedule_high_watermark(&mut self) -> bool {
        let mut has_scheduled = false;
        for (node, follower) in &mut self.followers {
            let has_all = matches!(follower.progress, FollowerProgress::Following { next, .. } if next == self.log_end);
            if has_all && follower.told_high_watermark < self.high_watermark && self.isr.contains(node) {
                follower.owes_note = true;
                has_scheduled = true;
            }
        }
        has_scheduled
    }

    /// Batches with these offsets, of `bytes`, are on their way to a follower.
    pub fn sent(&mut self, node: NodeId, round: u32, offsets: Range<Offset>, bytes: usize) {
        let high_watermark = self.high_watermark;
        if let Some(follower) = self.followers.get_mut(&node).filter(|f| f.round == round)
            && let FollowerProgress::Following { next, unacked } = &mut follower.progress
        {
            // An empty log that is to begin inside the first batch begins with that batch, and the
            // follower answers where it ends then. What was sent meanwhile would be sent again.
            let bytes = if offsets.start < *next { IN_FLIGHT_BYTES } else { bytes };
            *next = offsets.end;
            unacked.push_back((offsets.end, bytes));
            follower.told_high_watermark = high_watermark;
        }
    }
}

/// The bytes of the batches in these requests.
fn in_flight(unacked: &VecDeque<(Offset, usize)>) -> usize {
    unacked.iter().map(|(_, bytes)| bytes).sum()
}

/// Whether a follower that has been sent the log up to `next` may get a note. An in-sync follower
/// takes a note as proof that it lacks no record which an earlier leader may have committed.
fn takes_note(next: Offset, is_in_sync: bool, epoch_start: Offset) -> bool {
    !is_in_sync || next >= epoch_start
}
