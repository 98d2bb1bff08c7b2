//! The order in which the quorum's leader lets members change the metadata.
//!
//! The leader appends a proposal at once if it is based on the latest change and nobody else has the *turn*. Otherwise
//! the proposer waits for its own turn. The leader then appends the proposal without its records and with [`NO_BASE`].
//! So the proposer learns that it must decide again just when it has applied all earlier changes, and the leader keeps
//! the log free for the result. Members of every release react to that entry in this way.
//!
//! # Invariants
//!
//! - Nobody waits unless a proposer of at least the same rank has the turn. Equals take turns in order of arrival.
//! - A member that does not use its turn holds up others for one turn, and then gets none for a while.
//! - Safety does not rest on turns: a proposal takes effect only on the image that it was decided on.

use std::{cmp::Reverse, collections::BTreeMap};

use raft::eraftpb::{EntryType, Message, MessageType};

use super::{Quorum, QuorumError, encode_proposal};
use crate::metadata::{MetadataRecord, NodeId, Proposal, record};

/// Time for which the leader waits for the proposal of a turn, ms: two round trips to a distant member.
const TURN_MS: i64 = 600;
/// Time for which a member that has missed its turn gets none, ms.
const BAR_MS: i64 = 3_000;
/// Heartbeats that a member may leave unanswered in its turn, while one of the cluster's own changes waits.
const SILENT_HEARTBEATS: i64 = 3;
/// The cluster's own changes that may go before a client's. Clients then rank with the cluster for one turn.
const OVERTAKINGS_MAX: u32 = 8;
/// Proposals that may wait. Further ones are dropped, and their proposers repeat them.
const WAITING_MAX: usize = 10_000;
/// The base of a proposal that takes effect on no image. A member that sends one gives up its turn.
const NO_BASE: u64 = u64::MAX;
/// The context of a forwarded entry with one of the cluster's own changes. Earlier releases send no context, and
/// never give up a turn, so all their changes rank as those of clients.
const FOR_CLUSTER: &[u8] = b"cluster";

/// Which changes go first. A more urgent change ends the turn of a less urgent one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Urgency {
    /// What clients ask for, and catalogs.
    Client,
    /// The cluster's own changes, such as elections and ISRs.
    Cluster,
    /// The leader fences a broker, which may have died in its turn.
    Fencing,
}

type Proposer = (Urgency, NodeId);

struct Turn {
    proposer: Proposer,
    /// The index of the entry that tells the proposer.
    index: u64,
    /// Time since that entry was committed.
    age_ms: i64,
    /// Time since the proposer's last message.
    silent_ms: i64,
}

/// The leader's state in one term.
#[derive(Default)]
pub(super) struct Turns {
    term: u64,
    /// The index of the last entry that may change the image.
    last_change: u64,
    turn: Option<Turn>,
    /// Proposers and the ids of their proposals, in order of arrival.
    waiting: Vec<(Proposer, u64)>,
    /// The changes that have gone before a client's; `None` unless a client has had to wait.
    overtakings: Option<u32>,
    /// Members that have missed a turn, and the time until they get turns again, ms.
    barred: BTreeMap<NodeId, i64>,
}

impl Turns {
    fn rank(&self, (urgency, _): Proposer) -> Urgency {
        match self.overtakings >= Some(OVERTAKINGS_MAX) {
            true => urgency.max(Urgency::Cluster),
            false => urgency,
        }
    }

    fn holder(&self) -> Option<Proposer> {
        self.turn.as_ref().map(|turn| turn.proposer)
    }

    /// Whether a proposal may be appended now. If not, it waits.
    fn admit(&mut self, proposer: Proposer, id: u64, is_current: bool) -> bool {
        let is_first = |holder| holder == proposer || self.rank(holder) < self.rank(proposer);
        let is_admitted = is_current && self.holder().is_none_or(is_first);
        if is_admitted {
            self.end_turn(proposer);
        } else if self.waiting.len() < WAITING_MAX {
            self.waiting.push((proposer, id));
            if proposer.0 == Urgency::Client {
                self.overtakings.get_or_insert(0);
            }
        }
        is_admitted
    }

    fn end_turn(&mut self, (urgency, _): Proposer) {
        self.turn = None;
        self.overtakings = (self.overtakings.filter(|_| urgency > Urgency::Client)).map(|n| n.saturating_add(1));
    }

    fn withdraw(&mut self, proposer: Proposer, id: u64) {
        if self.holder() == Some(proposer) {
            self.end_turn(proposer);
        }
        self.waiting.retain(|waiter| *waiter != (proposer, id));
    }

    /// Gives the turn to the first proposer of the highest rank. Returns the proposals that must be decided again,
    /// for the entries from `index` on.
    fn call(&mut self, index: u64) -> Vec<(Proposer, u64)> {
        let is_barred = |(_, node): &Proposer| self.barred.contains_key(node);
        let waiting = self.waiting.iter().map(|(proposer, _)| *proposer);
        let in_line = self.holder().into_iter().chain(waiting.filter(|p| !is_barred(p)));
        let first = in_line.min_by_key(|proposer| Reverse(self.rank(*proposer)));
        let is_called = |(proposer, _): &mut (Proposer, u64)| Some(*proposer) == first || is_barred(proposer);
        let called = Vec::from_iter(self.waiting.extract_if(.., is_called));
        if first != self.holder() {
            self.turn = first.map(|proposer| Turn {
                proposer,
                index,
                age_ms: 0,
                silent_ms: 0,
            });
        }
        assert!(self.waiting.is_empty() || self.turn.is_some(), "{:?}", self.waiting);
        called
    }

    pub(super) fn note_heard(&mut self, node: NodeId) {
        if let Some(turn) = self.turn.as_mut().filter(|turn| turn.proposer.1 == node) {
            turn.silent_ms = 0;
        }
    }

    /// Lets `ms` pass. Returns a member that has missed its turn.
    fn tick(&mut self, ms: i64, committed: u64, silent_ms_max: i64) -> Option<NodeId> {
        self.barred.values_mut().for_each(|left_ms| *left_ms -= ms);
        self.barred.retain(|_, left_ms| *left_ms > 0);
        let turn = self.turn.as_mut()?;
        turn.age_ms += if committed >= turn.index { ms } else { 0 };
        turn.silent_ms += ms;
        let is_urgent = self.waiting.iter().any(|((urgency, _), _)| *urgency > Urgency::Client);
        let (proposer, is_silent) = (turn.proposer, is_urgent && turn.silent_ms > silent_ms_max);
        (turn.age_ms > TURN_MS || is_silent).then(|| {
            self.end_turn(proposer);
            proposer.1
        })
    }
}

impl Quorum {
    /// Proposes records that were decided on the image of version `base`.
    /// [`Finished::applied`](super::Finished::applied) says whether they took effect. When the leader changes, a
    /// proposal may be lost without an answer.
    ///
    /// The leader orders the proposal among those of all members. If it has no effect, this member has the turn: it
    /// decides again, and proposes the result or [withdraws](Self::withdraw).
    ///
    /// # Errors
    /// There is no leader now, or it takes no more; [`QuorumError::TooLarge`].
    pub fn propose(
        &mut self,
        urgency: Urgency,
        id: u64,
        base: u64,
        records: Vec<MetadataRecord>,
    ) -> Result<(), QuorumError> {
        let by = self.node;
        let proposal = Proposal { base, by, id, records };
        let encoded = encode_proposal(&proposal)?;
        if self.is_leader() {
            return Ok(self.order(urgency, &proposal, encoded)?);
        }
        let context = if urgency > Urgency::Client { FOR_CLUSTER } else { &[] };
        Ok(self.raft.propose(context.into(), encoded)?)
    }

    /// Gives up the turn that a proposal has got or waits for.
    pub fn withdraw(&mut self, urgency: Urgency, id: u64) {
        // Without a leader nobody has a turn.
        _ = self.propose(urgency, id, NO_BASE, Vec::new());
    }

    /// Whether this member leads and has given a turn away, which ends only by [ticks](Self::tick) if it is not used.
    #[must_use]
    pub fn is_turn_taken(&self) -> bool {
        self.is_leader() && self.turns.turn.is_some()
    }

    /// Orders the proposal in another member's message. Returns any other message.
    pub(super) fn order_forwarded(&mut self, mut message: Message) -> Result<Option<Message>, QuorumError> {
        let is_proposal = message.get_msg_type() == MessageType::MsgPropose && self.is_leader();
        let entry = match &mut message.entries[..] {
            [entry] if is_proposal && entry.get_entry_type() == EntryType::EntryNormal => std::mem::take(entry),
            _ => return Ok(Some(message)),
        };
        let urgency = match entry.context == FOR_CLUSTER {
            true => Urgency::Cluster,
            false => Urgency::Client,
        };
        match self.order(urgency, &record::decode(&entry.data)?, entry.data) {
            Ok(()) | Err(raft::Error::ProposalDropped) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    pub(super) fn tick_turns(&mut self) {
        if self.is_leader() && self.turns.term == self.term() {
            self.turns.note_heard(self.node);
            let silent_ms_max = SILENT_HEARTBEATS * self.heartbeat_ms;
            let missed = self.turns.tick(self.tick_ms, self.commit_index(), silent_ms_max);
            // The leader's fencing must always get a turn.
            (self.turns.barred).extend(missed.filter(|node| *node != self.node).map(|node| (node, BAR_MS)));
            self.call_next();
        }
    }

    fn order(&mut self, urgency: Urgency, proposal: &Proposal, encoded: Vec<u8>) -> raft::Result<()> {
        if self.turns.term != self.term() {
            self.turns = Turns {
                term: self.term(),
                // The last entry is the empty one of this term, or a change of the voters.
                last_change: self.tip().1.saturating_sub(1),
                ..Turns::default()
            };
        }
        // While this member's disk hangs, others may have applied more.
        let is_current = match self.applied >= self.turns.last_change {
            true => proposal.base == self.image.version,
            false => proposal.base == self.turns.last_change,
        };
        let (proposer, mut appended) = ((urgency, proposal.by), Ok(()));
        if proposal.base == NO_BASE {
            self.turns.withdraw(proposer, proposal.id);
        } else if self.turns.admit(proposer, proposal.id, is_current) {
            appended = self.raft.propose(Vec::new(), encoded);
            self.turns.last_change = self.tip().1;
        }
        self.call_next();
        appended
    }

    fn call_next(&mut self) {
        // A leader that hands over appends nothing. If that fails, the next tick calls.
        if self.raft.raft.lead_transferee.is_some() {
            return;
        }
        for ((_, by), id) in self.turns.call(self.tip().1 + 1) {
            let (base, records) = (NO_BASE, Vec::new());
            let entry = record::encode(&Proposal { base, by, id, records });
            if self.raft.propose(Vec::new(), entry).is_err() {
                // The proposer tries again after a while.
                self.turns.turn = None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Urgency::*, *};

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    const C: NodeId = NodeId(3);

    /// A proposal that is based on an old image arrives. Returns the ids that are told to decide again.
    fn outdated(turns: &mut Turns, proposer: Proposer, id: u64) -> Vec<u64> {
        assert!(!turns.admit(proposer, id, false));
        called(turns)
    }

    fn called(turns: &mut Turns) -> Vec<u64> {
        turns.call(10).into_iter().map(|(_, id)| id).collect()
    }

    #[test]
    fn equals_take_turns_in_order_of_arrival() {
        let turns = &mut Turns::default();
        assert!(turns.admit((Client, A), 1, true));
        assert_eq!(outdated(turns, (Client, C), 2), [2]);
        assert!(outdated(turns, (Client, B), 3).is_empty());
        assert!(!turns.admit((Client, A), 4, true), "it would void the next proposal");
        assert!(turns.admit((Client, C), 5, true));
        assert_eq!(called(turns), [3]);
        turns.withdraw((Client, B), 3);
        assert_eq!(called(turns), [4]);
    }

    #[test]
    fn a_more_urgent_change_ends_a_turn_and_goes_before_those_that_wait() {
        let turns = &mut Turns::default();
        assert_eq!(outdated(turns, (Client, B), 1), [1]);
        assert!(outdated(turns, (Client, C), 2).is_empty());
        assert_eq!(outdated(turns, (Cluster, B), 3), [3]);
        assert!(outdated(turns, (Cluster, C), 4).is_empty());
        assert!(turns.admit((Fencing, A), 5, true));
        assert_eq!(called(turns), [4]);
    }

    #[test]
    fn a_turn_that_is_not_used_ends_in_time_after_its_entry_is_committed() {
        let turns = &mut Turns::default();
        assert_eq!(outdated(turns, (Cluster, B), 1), [1]);
        assert!(outdated(turns, (Client, A), 2).is_empty());
        for committed in [9, 9, 9, 10, 10] {
            assert_eq!(turns.tick(TURN_MS / 2, committed, 0), None);
            assert_eq!(outdated(turns, (Cluster, B), 3), [3]);
        }
        assert_eq!(turns.tick(1, 10, 0), Some(B));
        assert_eq!(called(turns), [2]);
    }

    #[test]
    fn a_silent_member_loses_its_turn_to_the_clusters_changes() {
        let turns = &mut Turns::default();
        assert_eq!(outdated(turns, (Cluster, B), 1), [1]);
        assert!(outdated(turns, (Cluster, C), 2).is_empty());
        for _ in 0..3 {
            turns.note_heard(B);
            assert_eq!(turns.tick(100, 10, 100), None);
        }
        turns.note_heard(C);
        assert_eq!(turns.tick(1, 10, 100), Some(B));
        assert_eq!(called(turns), [2]);
    }

    #[test]
    fn a_barred_member_decides_again_at_once_and_holds_up_nobody() {
        let turns = &mut Turns::default();
        turns.barred.insert(B, BAR_MS);
        assert_eq!(outdated(turns, (Cluster, B), 1), [1]);
        assert!(turns.admit((Client, A), 2, true));
        turns.tick(BAR_MS, 10, 0);
        assert_eq!(outdated(turns, (Cluster, B), 3), [3]);
        assert!(!turns.admit((Client, A), 4, true));
    }

    #[test]
    fn the_clusters_changes_do_not_starve_a_client() {
        let turns = &mut Turns::default();
        assert_eq!(outdated(turns, (Client, C), 1), [1]);
        for _ in 0..OVERTAKINGS_MAX {
            assert!(turns.admit((Cluster, A), 2, true));
            assert_eq!(outdated(turns, (Client, C), 3), [3]);
        }
        assert!(!turns.admit((Cluster, A), 4, true));
        assert!(turns.admit((Client, C), 5, true));
        assert_eq!(outdated(turns, (Client, C), 6), [4], "the cluster is first again");
    }

    #[test]
    fn a_proposal_that_is_withdrawn_gets_no_turn() {
        let turns = &mut Turns::default();
        assert_eq!(outdated(turns, (Client, A), 1), [1]);
        assert!(outdated(turns, (Client, B), 2).is_empty());
        turns.withdraw((Client, B), 2);
        assert!(turns.admit((Client, A), 3, true));
        assert!(called(turns).is_empty() && turns.turn.is_none());
    }
}
