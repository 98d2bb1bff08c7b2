//! How a leader moves the high and the low watermark.

use std::ops::Range;

use millrace_engine::Offset;

use super::{Follower, Leader, Proposed};
use crate::{metadata::NodeId, replica::majority::reached_by_all_but};

impl Leader {
    pub(super) fn update(&mut self) {
        let (high_before, low_before) = (self.high_watermark, self.low_watermark);
        if let Some(durable_end) = self.min_of_isr(self.durable_end, |f| f.durable_end) {
            self.high_watermark = self.high_watermark.max(durable_end).max(self.end_at_majority());
        }
        if let Some(log_start) = self.min_of_isr(self.log_start, |f| f.log_start) {
            self.low_watermark = self.low_watermark.max(log_start);
        }
        let (high, low) = (high_before..self.high_watermark, low_before..self.low_watermark);
        self.assert_watermark(high, self.rule.slack, self.durable_end, |f| f.durable_end);
        self.assert_watermark(low, 0, self.log_start, |f| f.log_start);
    }

    /// The offset below which committed records may be uploaded. A replica that is elected without an uploaded record
    /// empties its log and forgets its producers, so uploads wait for the replicas that a commit at a majority skips.
    #[must_use]
    pub fn upload_limit(&self) -> Offset {
        if self.rule.slack == 0 {
            return Offset::MAX;
        }
        let electable = self.maximal_isr().chain(&self.elr);
        let ends = electable.map(|node| self.durable_end_of(*node));
        ends.fold(self.durable_end, Offset::min).max(Offset(0))
    }

    /// The in-sync followers, each with the offset from which records wait for it.
    pub fn awaited_offsets(&self) -> impl Iterator<Item = (NodeId, Offset)> + Clone {
        let followers = self.isr.iter().filter(|node| **node != self.me);
        followers.map(|node| (*node, self.durable_end_of(*node).max(self.high_watermark)))
    }

    /// The durable end of any replica; -1 if it is not known.
    pub(super) fn durable_end_of(&self, node: NodeId) -> Offset {
        match self.followers.get(&node) {
            Some(follower) => follower.durable_end,
            None if node == self.me => self.durable_end,
            None => Offset(-1),
        }
    }

    /// The end of the records that are committed without the slowest replicas; -1 if there are none.
    fn end_at_majority(&self) -> Offset {
        // An in-sync replica that has not responded may be the previous leader, and serve reads.
        if self.rule.slack == 0 || !self.is_followed() {
            return Offset(-1);
        }
        let of = |node: &NodeId| self.durable_end_of(*node);
        let of_holders = reached_by_all_but(self.rule.slack, self.isr.iter().chain(&self.elr).map(of));
        let of_isr = reached_by_all_but(self.wanted_slack(self.isr.len()), self.isr.iter().map(of));
        let mut end = of_holders.min(of_isr);
        // The invariant must hold whether the controller refuses a proposal, commits it, or commits only its ISR.
        if let Some(Proposed { proposal, slack, .. }) = &self.proposed {
            let proposed = proposal.isr.iter().map(|(node, _)| node);
            let joining = proposed.clone().filter(|node| !self.isr.contains(node));
            end = end.min(reached_by_all_but(0, joining.map(of)));
            end = slack.map_or(end, |slack| end.min(reached_by_all_but(slack, proposed.map(of))));
        }
        // A holder that lacks an earlier epoch's record could still win an election with a later epoch's.
        if end > self.epoch_start { end } else { Offset(-1) }
    }

    /// Checks a move of a watermark, which may pass `slack` replicas. `own` is the leader's offset that
    /// bounds it, and `of` gives a follower's.
    fn assert_watermark(&self, moved: Range<Offset>, slack: usize, own: Offset, of: impl Fn(&Follower) -> Offset) {
        if moved.start == moved.end {
            return;
        }
        assert!(
            moved.start < moved.end && moved.end <= self.log_end && self.isr.len() >= self.min_insync,
            "a watermark must not move {moved:?} in {self:?}"
        );
        let counts = |node: &NodeId| self.maximal_isr().chain(&self.elr).any(|other| other == node);
        let passed = (self.followers.iter()).filter(|(node, follower)| of(follower) < moved.end && counts(node));
        assert!(
            passed.count() + usize::from(own < moved.end) <= slack,
            "a watermark moves {moved:?}, past too many replicas in {self:?}"
        );
    }

    /// The least offset in the maximal ISR and [`elr`](Self::elr), the leader's being `own`; `None`
    /// while too few are in sync.
    fn min_of_isr(&self, own: Offset, of: impl Fn(&Follower) -> Offset) -> Option<Offset> {
        if self.isr.len() < self.min_insync || !self.isr.contains(&self.me) {
            return None;
        }
        (self.maximal_isr().chain(&self.elr))
            .map(|node| match self.followers.get(node) {
                Some(follower) => of(follower),
                None if *node == self.me => own,
                // A replica that is being removed, or that the metadata does not name yet.
                None => Offset(-1),
            })
            .min()
    }
}
