//! The comparison of logs that a leader makes before it serves, after an unclean stop or an election
//! with slack.
//!
//! A broker cannot tell from its own disk whether recovery found all that it had acknowledged: a
//! damaged last write looks like a torn one, and a restored snapshot like a crash. So a replica
//! that is elected in that state takes no appends and truncates no follower until it knows where
//! the other logs end. If one of them is ahead, that replica leads instead.
//!
//! The replicas in the ISR or ELR are the *holders*. At most `slack` of them lack a committed record
//! (`majority.rs`), or more if disks are bad. A holder *votes* for a log that is not behind its own,
//! and the leader votes for itself. The election is *proven*, so that the log has all committed records, if
//!
//! - more than `slack` votes are of holders that have not crashed since they were filled, or
//! - no replica at all has a log that is ahead.
//!
//! With more than `slack + 1` votes of any holders it is *presumed*: it is right unless two disks are bad, and goes
//! ahead at once. Any other election is *unproven*, and may go ahead after a [`Wait`]. The metadata marks both kinds,
//! and replicas set aside the records that the leader lacks (`controller/unproven.rs`). Until an unproven leader
//! appends, it still yields to a late replica whose log extends its own.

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
pub enum Verdict {
    /// Responses of running replicas are still expected.
    Pending,
    /// Only these replicas can tell whether this log is complete, and none of them has responded.
    WaitFor(Vec<NodeId>),
    /// This replica's log is ahead, so it must lead.
    YieldTo(NodeId),
    /// The election is proven, and the leadership begins.
    Lead,
    /// The leadership begins on the votes of recovered logs.
    Presume,
    /// The leadership begins without proof, because these replicas have not confirmed the log.
    LeadWithout(Vec<NodeId>),
}

impl Verdict {
    /// Whether the leadership begins.
    #[must_use]
    pub fn leads(&self) -> bool {
        matches!(self, Self::Lead | Self::Presume | Self::LeadWithout(_))
    }
}

/// How long a leader without proof waits for holders that are down.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Wait {
    /// The topic prefers a loss of records to a wait, or the wait is over.
    Never,
    /// For a few seconds (KIP-966), and until a majority of the replicas has been compared. It also waits for
    /// enough votes to be sure of its log unless a disk is bad, and for a holder that has stated a longer log.
    Briefly,
    /// Until the election is proven, or no holder is left to wait for.
    Always,
    /// As [`Briefly`](Self::Briefly) with any number of votes, for a topic that accepts a loss of unflushed records.
    ForMajority,
}

/// The tips that a leader has received from the other replicas.
#[derive(Clone, Debug)]
pub(super) struct Comparison {
    own: Tip,
    began_ms: i64,
    /// The tip of each replica that has responded; `None` if its log has failed.
    responses: BTreeMap<NodeId, Option<Tip>>,
    /// Replicas whose logs are longer, but damaged where the leader's ends. They count as failed.
    unreadable: BTreeSet<NodeId>,
    /// The partition's slack at the election.
    slack: usize,
    own_doubt: Doubt,
    doubts: BTreeMap<NodeId, Doubt>,
    /// The replica that has responded with more records after the leadership began without proof.
    late: Option<NodeId>,
}

impl Comparison {
    pub(super) fn new(own: Tip, own_doubt: Doubt, slack: usize, now_ms: i64) -> Self {
        Self {
            own,
            began_ms: now_ms,
            responses: BTreeMap::new(),
            unreadable: BTreeSet::new(),
            slack,
            own_doubt,
            doubts: BTreeMap::new(),
            late: None,
        }
    }

    /// A comparison that only hands over to a late replica, if its log extends `own`.
    pub(super) fn with_late(own: Tip, (node, tip): (NodeId, Tip), now_ms: i64) -> Option<Self> {
        let (late, first) = (Some(node), Self::new(own, Doubt::UncleanStop, 0, now_ms));
        first.is_extended_by(tip).then_some(Self { late, ..first })
    }

    /// The leader's tip, unless the leadership has already begun once.
    pub(super) fn first_tip(&self) -> Option<Tip> {
        self.late.is_none().then_some(self.own)
    }

    /// Whether a follower has stated its tip, and is sent nothing until the verdict.
    pub(super) fn holds_back(&self, node: NodeId) -> bool {
        matches!(self.responses.get(&node), Some(Some(_)))
    }

    /// Notes a follower's tip, or `None` for a failed log.
    pub(super) fn handle_response(&mut self, node: NodeId, tip: Option<Tip>) {
        if tip.is_some() || !self.holds_back(node) {
            self.responses.insert(node, tip);
        }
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

    fn tip_of(&self, node: NodeId) -> Option<Tip> {
        (*self.responses.get(&node)?).filter(|_| !self.unreadable.contains(&node))
    }

    fn is_ahead(&self, node: NodeId) -> bool {
        self.tip_of(node) > Some(self.own)
    }

    /// Whether a holder's log is not ahead of the leader's. A log that was emptied at a later offset has no
    /// epoch to tell that by.
    fn has_vote_of(&self, node: NodeId) -> bool {
        (self.tip_of(node)).is_some_and(|tip| tip <= self.own && (tip.0 > LeaderEpoch::NONE || tip.1 <= self.own.1))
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
        let may_still_wait = now_ms - self.began_ms < OPTIONAL_WAIT_MS;
        if let Some(late) = self.late {
            return match self.is_ahead(late) && image.replicas.contains(&late) {
                true if is_active(late) => Verdict::YieldTo(late),
                true if may_still_wait => Verdict::Pending,
                _ => Verdict::LeadWithout(vec![late]),
            };
        }
        let is_holder = |n: &NodeId| image.isr.contains(n) || image.elr.contains(n);
        // A replica that is being added may have a stale log from an earlier assignment.
        let others =
            || (image.replicas.iter().copied()).filter(|n| *n != me && (is_holder(n) || !image.adding.contains(n)));
        let voters = || others().filter(|n| is_holder(n) && self.has_vote_of(*n));
        let votes = |most: Doubt| {
            let doubts = voters().filter_map(|n| self.doubts.get(&n)).chain([&self.own_doubt]);
            doubts.filter(|doubt| **doubt <= most).count()
        };
        let (all_votes, is_doubted) = (votes(Doubt::DroppedWrite), self.own_doubt != Doubt::None);
        let unconfirmed = Vec::from_iter(others().filter(|n| self.tip_of(*n).is_none_or(|tip| tip > self.own)));
        let at_once = match votes(Doubt::None) > self.slack || unconfirmed.is_empty() {
            true => Some(Verdict::Lead),
            false => (all_votes > self.slack + 1).then_some(Verdict::Presume),
        };
        // After a crash all running holders are heard, because several may have lost unflushed records.
        if let Some(verdict) = at_once.clone().filter(|_| !is_doubted) {
            return verdict;
        }

        let can_lead = |n: &NodeId| self.is_ahead(*n) && is_active(*n);
        let mut ahead = Vec::from_iter(others().filter(is_holder).filter(can_lead));
        // The shortest log that gets enough votes: the longest is that of a leader that is handing over.
        ahead.sort_by_key(|n| (self.tip_of(*n), !image.isr.contains(n)));
        let sufficient = ahead.get(self.slack.saturating_sub(all_votes));
        // A replica outside the ISR may have a hanging disk, so an in-sync successor does not wait for it.
        let is_awaited = |n: &NodeId| match is_holder(n) {
            true => image.isr.contains(n) || !sufficient.is_some_and(|n| image.isr.contains(n)),
            false => at_once.is_none() && ahead.is_empty(),
        };
        let is_silent = |n: &NodeId| !self.responses.contains_key(n);
        if may_still_wait && others().any(|n| is_silent(&n) && is_active(n) && is_awaited(&n)) {
            return Verdict::Pending;
        }
        if let Some(successor) = sufficient.filter(|_| !is_doubted).or(ahead.last()) {
            return Verdict::YieldTo(*successor);
        }
        if let Some(verdict) = at_once {
            return verdict;
        }

        // With too few votes the log may lack committed records although no disk is bad, and any replica counts.
        let has_too_few = all_votes <= self.slack;
        let is_missed = |n: &NodeId| has_too_few || is_holder(n) && (is_silent(n) || self.is_ahead(*n));
        let missed = Vec::from_iter(unconfirmed.iter().copied().filter(|n| is_missed(n) && !can_lead(n)));
        let is_majority = 2 * (1 + others().filter_map(|n| self.tip_of(n)).count()) > 1 + others().count();
        let must_wait = match wait {
            Wait::Never => false,
            Wait::ForMajority => may_still_wait || !is_majority,
            Wait::Briefly if missed.iter().any(|n| self.is_ahead(*n)) => true,
            Wait::Briefly => may_still_wait || !is_majority || votes(Doubt::UncleanStop) <= self.slack,
            Wait::Always => true,
        };
        if must_wait && !missed.is_empty() {
            return Verdict::WaitFor(missed);
        }
        // A replica that is no holder may lack committed records although its last epoch is later.
        let is_better = |n: &NodeId| has_too_few || self.tip_of(*n).is_some_and(|tip| self.is_extended_by(tip));
        let best = others()
            .filter(can_lead)
            .filter(is_better)
            .max_by_key(|n| self.tip_of(*n));
        best.map_or(Verdict::LeadWithout(unconfirmed), Verdict::YieldTo)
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
