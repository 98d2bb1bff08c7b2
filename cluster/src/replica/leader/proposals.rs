//! The ISRs that a leader proposes: who lags or straggles, and who has caught up.

use millrace_engine::Offset;

use super::{Follower, FollowerProgress, IsrProposal, Leader, Proposed};
use crate::{metadata::NodeId, replica::Stragglers};

impl Leader {
    /// Notes the time of the last change of the log or the ISR. Without it the leader finds stragglers late.
    pub fn note_time(&mut self, now_ms: i64) {
        let offsets = [Some(self.log_end), self.stopwatch.sample.map(|sample| sample.end)];
        let enough = offsets.into_iter().flatten().find(|end| self.have_enough(*end));
        (self.stopwatch).update(self.high_watermark, enough.unwrap_or(Offset(-1)), self.log_end, now_ms);
    }

    /// The smallest ISR that stragglers may leave behind, and the replicas that a commit at a majority needs.
    fn enough(&self) -> usize {
        self.min_insync.max(self.followers.len().div_ceil(2) + 1)
    }

    /// Whether the log up to `end` is durable here, and on enough in-sync replicas.
    fn have_enough(&self, end: Offset) -> bool {
        let in_sync = self.isr.iter().filter_map(|node| self.followers.get(node));
        self.durable_end >= end && 1 + in_sync.filter(|f| f.durable_end >= end).count() >= self.enough()
    }

    /// The time from which the [followers that are behind](Self::followers_behind) need an excuse.
    #[must_use]
    pub fn straggler_deadline_ms(&self, stragglers: &Stragglers) -> Option<i64> {
        self.stopwatch.deadline_ms(stragglers.limits.timeout_ms)
    }

    /// The in-sync followers that lack records which enough other replicas have.
    pub fn followers_behind(&self) -> impl Iterator<Item = NodeId> {
        let sample = (self.stopwatch.sample).filter(|sample| self.have_enough(sample.end));
        let end = sample.map_or(Offset(0), |sample| sample.end);
        self.isr.iter().copied().filter(move |node| {
            let lacks_sample = |f: &Follower| (Offset(0)..end).contains(&f.durable_end);
            self.followers.get(node).is_some_and(lacks_sample)
                && !self.comparison.as_ref().is_some_and(|c| c.holds_back(*node))
        })
    }

    /// Whether a follower that was slow stays out of an ISR of `in_sync` replicas, although it has caught up.
    fn stays_out(&self, node: NodeId, in_sync: usize, stragglers: &Stragglers, now_ms: i64) -> bool {
        let needed = if stragglers.slow_disks.contains(&node) {
            self.min_insync
        } else if stragglers.is_quiet(node, now_ms) {
            self.enough()
        } else {
            return false;
        };
        // A member that stalls can leave only after another replica has joined.
        let has_overtaken = (self.stopwatch.sample.zip(self.followers.get(&node))).is_some_and(|(sample, f)| {
            now_ms - sample.began_ms > stragglers.limits.timeout_ms && f.durable_end >= sample.end
        });
        in_sync >= needed && !has_overtaken
    }

    /// The slack that an ISR of `in_sync` replicas should have. A reassignment ends only without slack.
    pub(super) fn wanted_slack(&self, in_sync: usize) -> usize {
        match self.rule.at_majority && self.adding.is_empty() && self.removing.is_empty() {
            true => in_sync.saturating_sub(self.enough()),
            false => 0,
        }
    }

    /// Whether the committed ISR needs no other slack, or is too small to get one.
    pub(super) fn has_wanted_slack(&self) -> bool {
        self.rule.slack == self.wanted_slack(self.isr.len()) && self.elr.is_empty() || self.isr.len() < self.min_insync
    }

    /// The slack to propose with `isr`, if at most so many of its members lack a record that any leader may
    /// have committed.
    fn slack_for(&self, isr: &[NodeId]) -> Option<usize> {
        let (wanted, committed) = (self.wanted_slack(isr.len()), self.high_watermark.max(self.epoch_start));
        let lacking = isr.iter().filter(|node| self.durable_end_of(**node) < committed);
        let holds = match self.rule.slack {
            0 => wanted > 0,
            _ => lacking.count() <= wanted,
        };
        (holds && isr.len() >= self.min_insync && !self.is_comparing()).then_some(wanted)
    }

    /// Whether a proposal of another slack is due.
    #[must_use]
    pub fn owes_slack(&self) -> bool {
        !self.has_wanted_slack() && self.proposed.is_none() && self.slack_for(&self.isr).is_some()
    }

    /// The slack that goes with the proposal that [`isr_proposal`](Self::isr_proposal) has returned.
    #[must_use]
    pub fn proposed_slack(&self) -> Option<usize> {
        self.proposed.as_ref()?.slack
    }

    /// An ISR to propose to the controller, if it or its slack should change or a reassignment can
    /// end. `incarnation` gives that of a node's broker if the controller would let it join. The
    /// proposal is given once, and the same one again after
    /// [`proposal_unanswered`](Self::proposal_unanswered). It leaves out the stragglers that the
    /// ISR does not need.
    pub fn isr_proposal(
        &mut self,
        stragglers: &Stragglers,
        now_ms: i64,
        incarnation: impl Fn(NodeId) -> Option<[u8; 16]>,
    ) -> Option<IsrProposal> {
        self.note_time(now_ms);
        match &mut self.proposed {
            Some(proposed) if proposed.is_unanswered => {
                proposed.is_unanswered = false;
                return Some(proposed.proposal.clone());
            }
            Some(_) => return None,
            None if !self.isr.contains(&self.me) => return None,
            None => {}
        }
        for follower in self.followers.values_mut() {
            follower.note_quiet_time(self.log_end, now_ms);
        }
        let stays = |node: &NodeId| {
            *node == self.me
                || self.comparison.as_ref().is_some_and(|c| c.holds_back(*node))
                || self.followers.get(node).is_some_and(|f| {
                    f.durable_end >= self.log_end || now_ms.saturating_sub(f.caught_up_ms) <= self.lag_ms
                })
        };
        // A proposal can end a reassignment. An in-sync replica that it removes may be the previous
        // leader, which serves reads until it learns of this epoch.
        let is_unaware = |node: &NodeId| self.followers.get(node).is_some_and(|f| f.durable_end < Offset(0));
        let may_remove = !self
            .removing
            .iter()
            .any(|node| self.isr.contains(node) && is_unaware(node));
        let joins = |node: &NodeId, f: &Follower| {
            may_remove
                && self.may_join(*node)
                && matches!(f.progress, FollowerProgress::Following { .. })
                // As a leader it would bring deleted records back, unless a catalog has the log start.
                && (!f.lacks_log_start(self.log_start) || self.uploaded_end > Offset(0))
                && incarnation(*node).is_some()
        };
        let mut isr: Vec<NodeId> = self.isr.iter().copied().filter(stays).collect();
        if !stragglers.leaving.is_empty() {
            let behind = Vec::from_iter(self.followers_behind());
            let is_left_behind = |node: &NodeId| behind.contains(node) && stragglers.leaving.contains(node);
            if isr.iter().filter(|node| !is_left_behind(node)).count() >= self.enough() {
                let has_responded = |node: &NodeId| *node != self.me && self.durable_end_of(*node) >= Offset(0);
                assert!(
                    isr.iter().filter(|node| is_left_behind(node)).all(has_responded),
                    "a straggler of {behind:?} may still take itself for the leader: {self:?}"
                );
                isr.retain(|node| !is_left_behind(node));
                assert!(
                    isr.len() >= self.min_insync,
                    "stragglers leave only {isr:?} in {self:?}"
                );
            }
        }
        let joining: Vec<NodeId> = (self.followers.iter())
            .filter(|(node, follower)| joins(node, follower) && !self.stays_out(**node, isr.len(), stragglers, now_ms))
            .map(|(node, _)| *node)
            .collect();
        for node in joining {
            if let Some(follower) = self.followers.get_mut(&node) {
                assert!(
                    follower.durable_end >= self.high_watermark.max(self.epoch_start),
                    "{follower:?} joins the ISR below the high watermark {} or the epoch's start {}",
                    self.high_watermark,
                    self.epoch_start
                );
                // From now on it has the whole lag time to reach the log end.
                follower.caught_up_ms = now_ms;
            }
            isr.push(node);
        }
        let confirms = self.owes_confirmation && may_remove && !self.is_removal_held;
        if isr == self.isr && !confirms && !self.owes_slack() {
            return None;
        }
        assert!(isr.contains(&self.me), "the ISR {isr:?} lacks the leader {self:?}");
        let slack = self.slack_for(&isr);
        let proposal = IsrProposal {
            partition_epoch: self.partition_epoch,
            // Of those that stay the controller does not ask for it.
            isr: (isr.into_iter())
                .map(|node| (node, incarnation(node).unwrap_or_default()))
                .collect(),
        };
        self.proposed = Some(Proposed {
            proposal: proposal.clone(),
            slack,
            is_unanswered: false,
        });
        Some(proposal)
    }

    /// The controller's answer to the proposal was lost, so it may still be committed. It binds the
    /// high watermark until that is known, and [`isr_proposal`](Self::isr_proposal) gives it again.
    pub fn proposal_unanswered(&mut self) {
        if let Some(proposed) = &mut self.proposed {
            proposed.is_unanswered = true;
        }
    }

    /// The controller refused the proposal, or has committed it and [`committed`](Self::committed)
    /// was called: it does not bind any more.
    pub fn proposal_settled(&mut self) {
        self.proposed = None;
        self.update();
    }
}
