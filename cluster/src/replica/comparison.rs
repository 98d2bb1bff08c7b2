//! The comparison of logs that a leader makes before it serves, after an unclean stop or an election
//! with slack.
//!
//! A broker cannot tell from its own disk whether recovery found all that it had acknowledged: a
//! damaged last write looks like a torn one, and a restored snapshot like a crash. So a replica
//! that is elected in that state takes no appends and truncates no follower until it knows where
//! the other logs end. If one of them is ahead, that replica leads instead.
//!
//! Every replica in the ISR or ELR, here a *holder*, has all committed records unless its disk lost
//! some. So the longer of any two holders' logs is complete, provided that at most one disk is bad.
//! With slack (`majority.rs`), that many more holders must be compared.

use std::collections::{BTreeMap, BTreeSet};

use millrace_engine::{LeaderEpoch, Offset};

use super::majority::Doubt;
use crate::metadata::{NodeId, PartitionImage};

/// Longest wait for a replica whose response is useful but not required, in ms.
const OPTIONAL_WAIT_MS: i64 = 5_000;

/// The last leader epoch of a log, and its log end offset. A greater tip is further ahead.
pub(super) type Tip = (LeaderEpoch, Offset);

/// The outcome of a comparison so far.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Verdict {
    /// Responses of running replicas are still expected.
    Pending,
    /// Only these replicas can tell whether this log is complete, and none of them has responded.
    WaitFor(Vec<NodeId>),
    /// This replica's log is ahead, so it must lead.
    YieldTo(NodeId),
    /// No log is known to be ahead, and the leadership begins.
    Lead,
    /// The leadership begins although these holders have not confirmed the log.
    LeadWithout(Vec<NodeId>),
}

impl Verdict {
    /// Whether the leadership begins.
    #[must_use]
    pub fn leads(&self) -> bool {
        matches!(self, Self::Lead | Self::LeadWithout(_))
    }
}

/// How long a leader waits if all other holders are down.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Wait {
    /// The topic prefers a loss of records to a wait.
    Never,
    /// Recovery saw no damage. The last replica standing leads after a few seconds (KIP-966), once
    /// a majority of the replicas has been compared.
    Briefly,
    /// Recovery dropped a write that may have been acknowledged.
    Always,
    /// The partition has slack, and its topic accepts a loss of unflushed records. After a few seconds the
    /// longest log among a majority of the replicas leads.
    ForMajority,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Comparing,
    /// The leader serves although no holder has confirmed its log.
    Unconfirmed,
    /// A replica that responded after that has more records, and the leader has appended none.
    Reopened,
}

/// The tips that a leader has received from the other replicas.
#[derive(Clone, Debug)]
pub(super) struct Comparison {
    own: Tip,
    began_ms: i64,
    phase: Phase,
    /// The tip of each replica that has responded; `None` if its log has failed.
    responses: BTreeMap<NodeId, Option<Tip>>,
    /// Replicas whose logs are longer, but damaged where the leader's ends. They count as failed.
    unreadable: BTreeSet<NodeId>,
    /// The partition's slack at the election.
    slack: usize,
    own_doubt: Doubt,
    doubts: BTreeMap<NodeId, Doubt>,
}

impl Comparison {
    pub(super) fn new(own: Tip, own_doubt: Doubt, slack: usize, now_ms: i64) -> Self {
        Self {
            own,
            began_ms: now_ms,
            phase: Phase::Comparing,
            responses: BTreeMap::new(),
            unreadable: BTreeSet::new(),
            slack,
            own_doubt,
            doubts: BTreeMap::new(),
        }
    }

    /// Whether the leader still waits for the verdict.
    pub(super) fn is_open(&self) -> bool {
        self.phase != Phase::Unconfirmed
    }

    /// Whether the leader has yet to get its first verdict that leads.
    pub(super) fn is_first(&self) -> bool {
        self.phase == Phase::Comparing
    }

    /// Whether a follower has stated its tip, and is sent nothing until the verdict.
    pub(super) fn holds_back(&self, node: NodeId) -> bool {
        self.is_open() && matches!(self.responses.get(&node), Some(Some(_)))
    }

    /// Notes a follower's tip, or `None` for a failed log. `last_epoch` is that of the leader's log
    /// now. Returns whether the comparison is open.
    pub(super) fn handle_response(&mut self, node: NodeId, tip: Option<Tip>, last_epoch: LeaderEpoch) -> bool {
        let is_new = !matches!(self.responses.get(&node), Some(Some(_)));
        if !self.is_open() && is_new && last_epoch == self.own.0 && tip.is_some_and(|tip| self.is_extended_by(tip)) {
            self.phase = Phase::Reopened;
        }
        if self.is_open() && (is_new || tip.is_some()) {
            self.responses.insert(node, tip);
        }
        self.is_open()
    }

    /// Notes the doubt that a follower has stated with its tip.
    pub(super) fn note_doubt(&mut self, node: NodeId, doubt: Doubt) {
        self.doubts.insert(node, doubt);
    }

    /// Notes that a replica is damaged, and cannot read the offset at which the leader's log ends. Its disk
    /// is then the bad one, and as a leader it could not fill the others. Returns false if its log is not
    /// longer, so that the offset says nothing.
    pub(super) fn note_unreadable(&mut self, node: NodeId) -> bool {
        self.tip_of(node).is_some_and(|(_, end)| end > self.own.1) && self.unreadable.insert(node)
    }

    /// Whether a log with this tip has all records of the leader's, and more.
    fn is_extended_by(&self, (epoch, end): Tip) -> bool {
        end > self.own.1 && (epoch == self.own.0 || self.own.0 == LeaderEpoch::NONE)
    }

    fn holders(me: NodeId, image: &PartitionImage) -> impl Iterator<Item = NodeId> {
        image.isr.iter().chain(&image.elr).copied().filter(move |n| *n != me)
    }

    /// A replica that is being added may have a stale log from an earlier assignment.
    fn others(me: NodeId, image: &PartitionImage) -> impl Iterator<Item = NodeId> {
        (image.replicas.iter().copied()).filter(move |n| *n != me && !image.adding.contains(n))
    }

    fn tip_of(&self, node: NodeId) -> Option<Tip> {
        (*self.responses.get(&node)?).filter(|_| !self.unreadable.contains(&node))
    }

    /// Whether another holder has a log that is not ahead of the leader's.
    fn is_confirmed(&self, me: NodeId, image: &PartitionImage) -> bool {
        self.phase == Phase::Comparing
            && Self::holders(me, image).any(|n| self.tip_of(n).is_some_and(|tip| tip <= self.own))
    }

    /// The verdict for leader `me`.
    pub(super) fn verdict(
        &self,
        me: NodeId,
        image: &PartitionImage,
        is_active: impl Fn(NodeId) -> bool,
        wait: Wait,
        now_ms: i64,
    ) -> Verdict {
        let (holders, others) = (|| Self::holders(me, image), || Self::others(me, image));
        let may_still_wait = now_ms - self.began_ms < OPTIONAL_WAIT_MS;
        let compared = 1 + others().filter(|n| self.tip_of(*n).is_some()).count();
        let is_majority = 2 * compared > 1 + others().count();
        if self.slack > 0 && self.is_first() {
            let verdict = match holders().count() < self.slack {
                true => self.verdict_of_all(me, image, &is_active, wait),
                false => self.verdict_with_slack(me, image, &is_active, wait, now_ms),
            };
            let gives_up = wait == Wait::ForMajority && !may_still_wait && is_majority;
            return match verdict {
                Verdict::WaitFor(_) if gives_up => self.verdict_of_all(me, image, is_active, Wait::Never),
                verdict => verdict,
            };
        }
        let is_ahead = |n: &NodeId| self.tip_of(*n) > Some(self.own);
        let has_not_responded = |n: &NodeId| !self.responses.contains_key(n);
        let running_ahead = holders().filter(|n| is_ahead(n) && is_active(*n));
        if let Some(best) = running_ahead.max_by_key(|n| self.tip_of(*n)) {
            return Verdict::YieldTo(best);
        }
        let is_confirmed = self.is_confirmed(me, image);
        let mut needed = Vec::new();
        if self.phase == Phase::Comparing {
            let is_expected = |n: NodeId| has_not_responded(&n) && is_active(n);
            let expects_more = holders().any(is_expected) || !is_confirmed && others().any(is_expected);
            if expects_more && may_still_wait {
                return Verdict::Pending;
            }
            needed.extend(holders().filter(|n| is_ahead(n) || !is_confirmed && has_not_responded(n)));
            let must_wait = match wait {
                Wait::Never => false,
                Wait::Briefly | Wait::ForMajority => may_still_wait || !is_majority || needed.iter().any(is_ahead),
                Wait::Always => true,
            };
            if !needed.is_empty() && must_wait {
                return Verdict::WaitFor(needed);
            }
        }
        // A replica outside the ISR and ELR may lack committed records although its last epoch is
        // later, so only a log that extends the leader's counts.
        let extends = |n: &NodeId| is_active(*n) && self.tip_of(*n).is_some_and(|tip| self.is_extended_by(tip));
        match others().filter(extends).max_by_key(|n| self.tip_of(*n)) {
            Some(best) if !is_confirmed => Verdict::YieldTo(best),
            _ if needed.is_empty() => Verdict::Lead,
            _ => Verdict::LeadWithout(needed),
        }
    }

    /// Whether a holder's log is not ahead of the leader's. A log that was emptied at a later offset has no
    /// epoch to tell that by.
    fn has_vote_of(&self, node: NodeId) -> bool {
        (self.tip_of(node)).is_some_and(|tip| tip <= self.own && (tip.0 > LeaderEpoch::NONE || tip.1 <= self.own.1))
    }

    /// Among any `slack + 1` holders one has all committed records, and among one more even if a disk is bad.
    /// So the leader needs the *votes* of so many holders, its own included.
    fn verdict_with_slack(
        &self,
        me: NodeId,
        image: &PartitionImage,
        is_active: impl Fn(NodeId) -> bool,
        wait: Wait,
        now_ms: i64,
    ) -> Verdict {
        let (voters, others): (Vec<_>, Vec<_>) = Self::holders(me, image).partition(|n| self.has_vote_of(*n));
        let doubts = voters
            .iter()
            .filter_map(|n| self.doubts.get(n))
            .chain([&self.own_doubt]);
        let votes = |most: Doubt| doubts.clone().filter(|doubt| **doubt <= most).count();
        let all_votes = 1 + voters.len();
        if votes(Doubt::None) > self.slack || all_votes > self.slack + 1 || others.is_empty() {
            return Verdict::Lead;
        }
        let is_ahead = |n: &NodeId| self.tip_of(*n) > Some(self.own);
        let mut ahead = Vec::from_iter(others.iter().copied().filter(|n| is_ahead(n) && is_active(*n)));
        // The shortest log that gets enough votes: the longest is that of a leader that is handing over.
        ahead.sort_by_key(|n| (self.tip_of(*n), !image.isr.contains(n)));
        let sufficient = ahead.get(self.slack.saturating_sub(all_votes));
        // A replica outside the ISR may have a hanging disk, so an in-sync successor does not wait for it.
        let is_awaited = |n: &NodeId| image.isr.contains(n) || !sufficient.is_some_and(|n| image.isr.contains(n));
        let is_expected = |n: &NodeId| !self.responses.contains_key(n) && is_active(*n) && is_awaited(n);
        let may_still_wait = now_ms - self.began_ms < OPTIONAL_WAIT_MS;
        if may_still_wait && others.iter().any(is_expected) {
            return Verdict::Pending;
        }
        if let Some(successor) = sufficient.or(ahead.last()) {
            return Verdict::YieldTo(*successor);
        }
        // A holder whose log has failed has the bad disk, so the dropped writes of others were torn.
        let has_failed = |n: &NodeId| self.responses.contains_key(n) && self.tip_of(*n).is_none();
        let likely_votes = match others.iter().any(has_failed) {
            true => all_votes,
            false => votes(Doubt::UncleanStop),
        };
        let must_wait = may_still_wait || likely_votes <= self.slack || others.iter().any(is_ahead);
        match must_wait && wait != Wait::Never {
            true => Verdict::WaitFor(others),
            false => Verdict::LeadWithout(others),
        }
    }

    /// So many logs have failed that all holders may lack a record, which a failed log may still have.
    fn verdict_of_all(
        &self,
        me: NodeId,
        image: &PartitionImage,
        is_active: impl Fn(NodeId) -> bool,
        wait: Wait,
    ) -> Verdict {
        let is_known = |n: &NodeId| self.tip_of(*n).is_some() && is_active(*n);
        let (known, unknown): (Vec<_>, Vec<_>) = Self::others(me, image).partition(is_known);
        let best = known.into_iter().max_by_key(|n| self.tip_of(*n));
        match best.filter(|n| self.tip_of(*n) > Some(self.own)) {
            _ if !unknown.is_empty() && wait != Wait::Never => Verdict::WaitFor(unknown),
            Some(best) => Verdict::YieldTo(best),
            None if unknown.is_empty() => Verdict::Lead,
            None => Verdict::LeadWithout(unknown),
        }
    }

    /// Ends the comparison after a verdict that [leads](Verdict::leads). The comparison is kept if
    /// no holder has confirmed the log, because a replica that starts later may still have more
    /// records.
    pub(super) fn close(mut self, me: NodeId, image: &PartitionImage) -> Option<Self> {
        let is_confirmed = self.is_confirmed(me, image);
        self.phase = Phase::Unconfirmed;
        (!is_confirmed).then_some(self)
    }
}

/// Whether a replica's log is known to have all records that the cluster relies on it for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Trust {
    Complete,
    /// The log was recovered after an unclean stop, and the replica has been a holder since.
    Unchecked {
        is_in_sync: bool,
    },
}

impl Trust {
    /// The trust of the replica on `me` under new metadata. A replica outside the ISR and ELR is
    /// not counted on, and joins the ISR only with all committed records.
    pub(super) fn under(self, me: NodeId, image: &PartitionImage) -> Self {
        let Self::Unchecked { is_in_sync: was } = self else {
            return self;
        };
        let is_in_sync = image.isr.contains(&me);
        let has_joined = is_in_sync && !was && image.leader.is_some_and(|leader| leader != me);
        let is_holder = is_in_sync || image.elr.contains(&me);
        match has_joined || !is_holder || image.replicas.len() == 1 {
            true => Self::Complete,
            false => Self::Unchecked { is_in_sync },
        }
    }
}
