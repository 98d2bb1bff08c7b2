//! The order in which the quorum's leader lets members change the metadata.
//!
//! The leader appends a proposal at once if it is based on the latest change and nobody else has the *turn*. Otherwise
//! the proposer waits for its own turn. The leader then appends the proposal without its records and with [`NO_BASE`].
//! So the proposer learns that it must decide again just when it has applied all earlier changes, and the leader keeps
//! the log free for the result. Members of every release react to that entry in this way.
//!
//! # Invariants
//!
//! - Nobody waits unless a proposer of at least the same urgency has the turn. Equals take turns in order of arrival.
//! - Safety does not rest on turns: a proposal takes effect only on the image that it was decided on.

use std::cmp::Reverse;

use raft::eraftpb::{EntryType, Message, MessageType};

use super::{Quorum, QuorumError, encode_proposal};
use crate::metadata::{MetadataRecord, NodeId, Proposal, record};

/// Time for which the leader waits for the proposal of a turn, ms: two round trips to a distant member.
pub(super) const TURN_MS: i64 = 600;
/// Proposals that may wait. Further ones are dropped, and their proposers repeat them.
const WAITING_MAX: usize = 10_000;
/// The base of a proposal that takes effect on no image. A member that sends one gives up its turn.
const NO_BASE: u64 = u64::MAX;
/// The context of a forwarded entry with a client's change. Members of earlier releases send no context.
const FOR_CLIENT: &[u8] = b"c";

/// Which changes go first. A more urgent change ends the turn of a less urgent one.
#[doc(hidden)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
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
    /// The index of the entry that tells the proposer. The turn's time begins once that entry is applied.
    index: u64,
    ticks: usize,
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
}

impl Turns {
    /// Whether a proposal may be appended now. If not, it waits.
    fn admit(&mut self, proposer: Proposer, id: u64, is_current: bool) -> bool {
        self.turn.take_if(|turn| turn.proposer.0 < proposer.0);
        let is_admitted = is_current && self.turn.as_ref().is_none_or(|turn| turn.proposer == proposer);
        if is_admitted {
            self.turn = None;
        } else if self.waiting.len() < WAITING_MAX {
            self.waiting.push((proposer, id));
        }
        is_admitted
    }

    fn withdraw(&mut self, proposer: Proposer, id: u64) {
        self.turn.take_if(|turn| turn.proposer == proposer);
        self.waiting.retain(|waiter| *waiter != (proposer, id));
    }

    /// Gives a free turn away. Returns the waiting proposals of whoever has the turn, for the entries from `index` on.
    fn call(&mut self, index: u64) -> Vec<(Proposer, u64)> {
        if self.turn.is_none() {
            let next = self.waiting.iter().min_by_key(|((urgency, _), _)| Reverse(*urgency));
            self.turn = next.map(|&(proposer, _)| Turn {
                proposer,
                index,
                ticks: 0,
            });
        }
        let holder = self.turn.as_ref().map(|turn| turn.proposer);
        let is_behind = |((urgency, _), _): &(Proposer, u64)| holder.is_some_and(|(first, _)| *urgency <= first);
        assert!(self.waiting.iter().all(is_behind), "{holder:?} has the turn");
        Vec::from_iter(self.waiting.extract_if(.., |(proposer, _)| Some(*proposer) == holder))
    }

    fn tick(&mut self, applied: u64, ticks_max: usize) {
        self.turn.take_if(|turn| {
            turn.ticks += usize::from(applied >= turn.index);
            turn.ticks > ticks_max
        });
    }
}

impl Quorum {
    /// As [`propose`](Self::propose), but the leader orders the proposal among those of all members. If it has no
    /// effect, this member has the turn: it decides again, and proposes the result or [withdraws](Self::withdraw).
    ///
    /// # Errors
    /// As [`propose`](Self::propose).
    #[doc(hidden)]
    pub fn propose_in_turn(
        &mut self,
        urgency: Urgency,
        (id, base): (u64, u64),
        records: Vec<MetadataRecord>,
    ) -> Result<(), QuorumError> {
        let by = self.node;
        let proposal = Proposal { base, by, id, records };
        let encoded = encode_proposal(&proposal)?;
        if self.is_leader() {
            return Ok(self.order(urgency, &proposal, encoded)?);
        }
        let context = if urgency == Urgency::Client { FOR_CLIENT } else { &[] };
        Ok(self.raft.propose(context.into(), encoded)?)
    }

    /// Gives up the turn that a proposal has got or waits for.
    #[doc(hidden)]
    pub fn withdraw(&mut self, urgency: Urgency, id: u64) {
        // Without a leader nobody has a turn.
        _ = self.propose_in_turn(urgency, (id, NO_BASE), Vec::new());
    }

    /// Whether this member leads and has given a turn away, which ends only by [ticks](Self::tick) if it is not used.
    #[doc(hidden)]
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
        let urgency = match entry.context == FOR_CLIENT {
            true => Urgency::Client,
            false => Urgency::Cluster,
        };
        match self.order(urgency, &record::decode(&entry.data)?, entry.data) {
            Ok(()) | Err(raft::Error::ProposalDropped) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    pub(super) fn tick_turns(&mut self) {
        if self.is_leader() && self.turns.term == self.term() {
            self.turns.tick(self.applied, self.turn_ticks);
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
        let is_current = self.applied >= self.turns.last_change && proposal.base == self.image.version;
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
        for ((_, by), id) in self.turns.call(self.tip().1 + 1) {
            let (base, records) = (NO_BASE, Vec::new());
            let entry = record::encode(&Proposal { base, by, id, records });
            // A leader that hands over drops the entry. The proposer tries again in the next term, or after a while.
            if self.raft.propose(Vec::new(), entry).is_err() {
                self.turns.turn.iter_mut().for_each(|turn| turn.index = 0);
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
    fn a_turn_that_is_not_used_ends_in_time_after_its_entry_is_applied() {
        let turns = &mut Turns::default();
        assert_eq!(outdated(turns, (Cluster, B), 1), [1]);
        assert!(outdated(turns, (Client, A), 2).is_empty());
        for applied in [9, 9, 9, 10, 10] {
            turns.tick(applied, 2);
            assert_eq!(
                outdated(turns, (Cluster, B), 3),
                [3],
                "outdated proposals do not prolong it"
            );
        }
        turns.tick(10, 2);
        assert_eq!(called(turns), [2]);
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
