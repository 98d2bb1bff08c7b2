//! How a leader moves the high and the low watermark.

use std::ops::Range;

use millrace_engine::Offset;

use super::{Follower, Leader};
use crate::metadata::NodeId;

impl Leader {
    pub(super) fn update(&mut self) {
        let (high_before, low_before) = (self.high_watermark, self.low_watermark);
        if let Some(durable_end) = self.min_of_isr(self.durable_end, |f| f.durable_end) {
            self.high_watermark = self.high_watermark.max(durable_end.min(self.durable_end));
        }
        if let Some(log_start) = self.min_of_isr(self.log_start, |f| f.log_start) {
            self.low_watermark = self.low_watermark.max(log_start);
        }
        self.assert_watermark(high_before..self.high_watermark, self.durable_end, |f| f.durable_end);
        self.assert_watermark(low_before..self.low_watermark, self.log_start, |f| f.log_start);
    }

    /// Checks a move of a watermark. `own` is the leader's offset that bounds it, and `of` gives a
    /// follower's.
    fn assert_watermark(&self, moved: Range<Offset>, own: Offset, of: impl Fn(&Follower) -> Offset) {
        if moved.start == moved.end {
            return;
        }
        assert!(
            moved.start < moved.end && moved.end <= own && self.isr.len() >= self.min_insync,
            "a watermark must not move {moved:?} in {self:?}"
        );
        let has_reached = |node: &NodeId| self.followers.get(node).map_or(Offset(-1), &of) >= moved.end;
        let proposed = || self.proposed.iter().flat_map(|proposed| proposed.proposal.nodes());
        debug_assert!(
            self.isr
                .iter()
                .copied()
                .chain(proposed())
                .all(|node| node == self.me || has_reached(&node)),
            "a watermark moves {moved:?}, past a replica of the maximal ISR in {self:?}"
        );
    }

    /// The least offset among the members of the maximal ISR, the leader's being `own`; `None`
    /// while too few are in sync.
    fn min_of_isr(&self, own: Offset, of: impl Fn(&Follower) -> Offset) -> Option<Offset> {
        if self.isr.len() < self.min_insync || !self.isr.contains(&self.me) {
            return None;
        }
        self.maximal_isr()
            .map(|node| match self.followers.get(node) {
                Some(follower) => of(follower),
                None if *node == self.me => own,
                // A replica that is being removed, or that the metadata does not name yet.
                None => Offset(-1),
            })
            .min()
    }
}
