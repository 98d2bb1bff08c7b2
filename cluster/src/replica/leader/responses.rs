//! What a leader learns from the responses of its followers.

use millrace_engine::{LeaderEpoch, Offset, log::EpochCache};

use super::{
    FollowerProgress, Leader,
    catch_up::CatchUp,
    matching::{compare_logs, start_beside_store},
};
use crate::{
    metadata::NodeId,
    replica::{
        comparison::Comparison,
        message::{FollowerStatus, Order, Stated},
    },
};

impl Leader {
    /// The bytes of batches that followers have made durable since the last call.
    pub fn take_acknowledged_bytes(&mut self) -> usize {
        std::mem::take(&mut self.acknowledged_bytes)
    }

    /// A follower has answered a request of `round`. `epochs` and `log_start` are of the leader's
    /// log. Returns whether the answer told something about the follower's log.
    pub fn answered(
        &mut self,
        node: NodeId,
        round: u32,
        status: FollowerStatus,
        epochs: &EpochCache,
        log_start: Offset,
        now_ms: i64,
    ) -> bool {
        let log_end = self.log_end;
        let Some(follower) = self.followers.get_mut(&node).filter(|f| f.round == round) else {
            return false;
        };
        let durable_before = follower.durable_end;
        // A replica that is being added may have a stale log from an earlier assignment.
        if let (None, Some(own), FollowerStatus::Log(ends)) = (&self.comparison, self.unproven_tip, status)
            && epochs.latest().unwrap_or(LeaderEpoch::NONE) == own.0
            && !self.adding.contains(&node)
        {
            self.comparison = Comparison::with_late(own, (node, (ends.last_epoch, ends.log_end)), now_ms);
        }
        if let Some(comparison) = &mut self.comparison {
            match status {
                FollowerStatus::Log(ends) => {
                    comparison.note_doubt(node, ends.stated().doubt());
                    comparison.handle_response(node, Some((ends.last_epoch, ends.log_end)));
                    return true;
                }
                FollowerStatus::Failed => comparison.handle_response(node, None),
                _ => {}
            }
        }
        match status {
            // It has the batch already, or lacks one before it. All requests on the way would be
            // answered like this one, and have more sent again: none of their answers counts.
            FollowerStatus::Log(ends)
                if matches!(&follower.progress, FollowerProgress::Following { next, .. }
                    if *next != ends.log_end) =>
            {
                follower.probe_again();
                return false;
            }
            FollowerStatus::Log(ends) => {
                let is_in_sync = self.isr.contains(&node);
                // It may have crashed between a restart and storing the producers, or a truncation has emptied it.
                let may_lack_producers =
                    self.has_producers && !is_in_sync && ends.last_epoch <= LeaderEpoch::NONE && log_start > Offset(0);
                let start = start_beside_store(ends, is_in_sync, log_start, self.uploaded_end);
                follower.progress = match start.or(may_lack_producers.then_some(log_start)) {
                    Some(at) if at != ends.log_end || !follower.has_restarted => {
                        FollowerProgress::Due(Order::Restart { at })
                    }
                    Some(at) => compare_logs(ends, is_in_sync, epochs, at, log_end),
                    None => compare_logs(ends, is_in_sync, epochs, log_start, log_end),
                };
                let stale_below = self.removals.stale_below(self.adding.contains(&node));
                let is_stale =
                    !follower.is_checked && ends.last_epoch > LeaderEpoch::NONE && ends.log_end < stale_below;
                if is_stale && matches!(follower.progress, FollowerProgress::Following { .. }) {
                    // A follower refuses a restart below its committed records. Once it is empty,
                    // `compare_logs` sends it to the log start, unless it is in sync.
                    let at = if is_in_sync { log_start } else { stale_below };
                    follower.progress = FollowerProgress::Due(Order::Restart { at });
                }
                follower.note_quiet_time(log_end, now_ms);
                // Earlier answers do not count: it may have lost its disk since.
                follower.durable_end = Offset(-1);
                follower.log_start = Offset(0);
                // The request that told it may be lost.
                follower.told_high_watermark = Offset(-1);
                if let FollowerProgress::Following { .. } = follower.progress {
                    assert!(
                        follower.is_checked || ends.last_epoch <= LeaderEpoch::NONE || ends.log_end >= stale_below,
                        "node {node} would never get the tombstones and markers from {ends:?} up to {stale_below}"
                    );
                    follower.is_checked = true;
                    if let Stated::DurableEnd(end) = ends.stated() {
                        // At most what was compared: a faulty follower must not move the high watermark.
                        follower.moved_to(end.min(ends.log_end), log_end, now_ms);
                    }
                }
            }
            FollowerStatus::Durable(end) => {
                // At most what it was sent: a faulty follower must not move the high watermark.
                let FollowerProgress::Following { next, unacked } = &mut follower.progress else {
                    return false;
                };
                let end = end.min(*next);
                if end > follower.durable_end {
                    follower.refused_ms = None;
                }
                while let Some((_, bytes)) = unacked.pop_front_if(|(e, _)| *e <= end) {
                    self.acknowledged_bytes += bytes;
                    follower.acknowledged_bytes += bytes;
                }
                follower.moved_to(end, log_end, now_ms);
                match self.isr.contains(&node) {
                    true => follower.catch_up = CatchUp::default(),
                    false => follower.catch_up.note(log_end - end, now_ms, self.lag_ms),
                }
            }
            FollowerStatus::LogStart(at) => follower.log_start = follower.log_start.max(at),
            FollowerStatus::NotYet | FollowerStatus::Stale | FollowerStatus::Elsewhere { .. } => {
                follower.progress = FollowerProgress::Due(Order::Probe);
                return false;
            }
            FollowerStatus::Failed => {
                // It leaves the ISR at once.
                follower.progress = FollowerProgress::Due(Order::Probe);
                follower.durable_end = Offset(-1);
                follower.refused_ms = Some(now_ms);
                follower.caught_up_ms = now_ms - self.lag_ms - 1;
                return false;
            }
        }
        assert!(
            follower.durable_end <= durable_before
                || matches!(follower.progress, FollowerProgress::Following { next, .. }
                    if follower.durable_end <= next),
            "node {node} counts as durable beyond what it shares with the leader: {follower:?}"
        );
        self.update();
        self.note_time(now_ms);
        true
    }
}
