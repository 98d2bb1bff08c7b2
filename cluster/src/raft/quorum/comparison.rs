//! The comparison of logs that a voter makes after an unclean stop, before it takes part in an election.
//!
//! Raft trusts a voter to keep what it has acknowledged. If its disk has lost an entry, its vote and that
//! of a lagging voter elect a leader without the entry. So such a voter first learns where the other logs
//! end, from their vote requests, and supports only a log that is behind none of them.
//!
//! The wait is limited, because a quorum must also start without a voter that is gone. If that voter had the only
//! copy of committed entries, it finds that out when it returns (`forks.rs`).

use std::collections::BTreeMap;

use raft::eraftpb::{Message, MessageType};

use super::Quorum;
use crate::metadata::skip::{self, Tip};

/// Longest wait for the other voters, in election timeouts from the first message of any member. A voter
/// whose log is ahead gets as long again to win.
const WAIT_ELECTIONS: usize = 3;

/// A voter that has given up the wait skips terms: its disk may have forgotten some, and Raft tells entries apart only
/// by their terms. It skips at least to the number of seconds since this time, s since 1970. A restored disk then
/// neither repeats an earlier skip nor falls below it.
const TERMS_BEGIN_S: i64 = 1_600_000_000;
/// DescribeQuorum has 31 bits for a term.
const CLOCK_TERM_MAX: i64 = 1 << 30;

#[derive(Default)]
pub(super) struct Comparison {
    /// By member id.
    tips: BTreeMap<u64, Tip>,
    ticks: usize,
    waited_ticks: usize,
    /// No timer ends the wait.
    needs_proof: bool,
}

impl Comparison {
    /// Whether a log has every committed entry, provided that only the disk of voter `me` is bad.
    fn is_complete(&self, tip: Tip, me: u64, voters: &[u64]) -> bool {
        let others = || voters.iter().filter(|id| **id != me);
        let known = || others().filter_map(|id| self.tips.get(id));
        // A committed entry is missing on a minority at most, so one voter more than that has it.
        let needed = others().count().min((voters.len().saturating_sub(1)) / 2 + 1);
        known().count() >= needed && known().all(|other| *other <= tip)
    }
}

impl Quorum {
    /// Notes that the log was recovered after an unclean stop, and may lack committed entries. Call it
    /// before the first message.
    pub fn distrust_log(&mut self) {
        self.comparison = (!self.is_alone()).then(Comparison::default);
    }

    /// Notes the wall clock at the start, ms since 1970, for the terms that a [distrusted](Self::distrust_log) log skips.
    pub fn note_start_time(&mut self, wall_ms: i64) {
        self.clock_term = (wall_ms / 1_000 - TERMS_BEGIN_S)
            .clamp(0, CLOCK_TERM_MAX)
            .unsigned_abs();
    }

    /// Skips terms before the first election after an unproven wait. A message that another voter also lacks a leader
    /// begins that election, so a member that has merely not reached the leader yet deposes nobody.
    pub(super) fn skip_terms_before(&mut self, message: &Message) {
        let begins_election = match message.get_msg_type() {
            MessageType::MsgRequestPreVote | MessageType::MsgRequestVote => true,
            MessageType::MsgRequestPreVoteResponse => !message.reject,
            _ => false,
        };
        if self.owes_skip && begins_election {
            let (term, raft) = ((self.term() + skip::TERMS).max(self.clock_term), &mut self.raft.raft);
            raft.become_follower(term, raft::INVALID_ID);
            // The member campaigns at its next tick.
            raft.election_elapsed = 2 * self.election_ticks;
            self.owes_skip = false;
        }
    }

    /// Makes a [distrusted](Self::distrust_log) log wait for the other voters without a time limit.
    pub fn wait_for_proof(&mut self) {
        if let Some(comparison) = &mut self.comparison {
            comparison.needs_proof = true;
        }
    }

    /// Whether this member supports no election until it has heard from more voters, however long that takes.
    #[must_use]
    pub fn waits_for_proof(&self) -> bool {
        self.comparison
            .as_ref()
            .is_some_and(|comparison| comparison.needs_proof)
    }

    pub(super) fn tip(&self) -> Tip {
        let log = &self.raft.raft.raft_log;
        (log.last_term(), log.last_index())
    }

    /// Whether a message must be dropped, because it could elect a log that lacks committed entries.
    pub(super) fn is_held_back(&mut self, message: &Message) -> bool {
        let own = self.tip();
        let Some(comparison) = &mut self.comparison else {
            return false;
        };
        let candidate = match message.get_msg_type() {
            MessageType::MsgRequestPreVote | MessageType::MsgRequestVote => {
                let tip = (message.log_term, message.index);
                if comparison.tips.insert(message.from, tip).is_none() && tip > own {
                    comparison.waited_ticks = 0;
                }
                tip
            }
            MessageType::MsgRequestPreVoteResponse if !message.reject => own,
            _ => return false,
        };
        !comparison.is_complete(candidate, self.raft.raft.id, &self.storage.members().voters)
    }

    /// Advances the comparison by one tick. It ends when a leader has filled the log, or the wait is over.
    pub(super) fn tick_comparison(&mut self) {
        let (has_leader, (log_term, index)) = (self.leader().is_some(), self.tip());
        let (Some(comparison), raft) = (&mut self.comparison, &mut self.raft.raft) else {
            return;
        };
        comparison.ticks += 1;
        comparison.waited_ticks += usize::from(!self.heard.is_empty());
        let is_filled = has_leader && raft.commit_to_current_term();
        if is_filled || !comparison.needs_proof && comparison.waited_ticks > WAIT_ELECTIONS * self.election_ticks {
            self.comparison = None;
            self.owes_skip = !has_leader;
            return;
        }
        if has_leader || !raft.promotable() || comparison.ticks % raft.heartbeat_timeout() != 0 {
            return;
        }
        // A pre-vote request changes no state. It gives the others this log's tip before the first election.
        let (from, term) = (raft.id, raft.term + 1);
        for to in self.storage.members().voters.into_iter().filter(|id| *id != from) {
            raft.msgs.push(Message {
                msg_type: MessageType::MsgRequestPreVote.into(),
                from,
                to,
                term,
                log_term,
                index,
                ..Message::default()
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_complete(voters: u64, tips: &[(u64, Tip)], tip: Tip) -> bool {
        let comparison = Comparison {
            tips: tips.iter().copied().collect(),
            ..Comparison::default()
        };
        comparison.is_complete(tip, 1, &Vec::from_iter(1..=voters))
    }

    #[test]
    fn a_log_is_complete_if_it_is_behind_none_of_enough_voters() {
        assert!(is_complete(1, &[], (1, 1)));
        for (voters, needed) in [(2, 1), (3, 2), (4, 2), (5, 3)] {
            let tips = Vec::from_iter((2..2 + needed).map(|id| (id, (2, 7))));
            assert!(is_complete(voters, &tips, (2, 7)) && is_complete(voters, &tips, (3, 5)));
            assert!(!is_complete(voters, &tips, (2, 6)) && !is_complete(voters, &tips, (1, 9)));
            assert!(!is_complete(voters, &tips[1..], (2, 7)), "{voters} voters");
        }
        assert!(!is_complete(3, &[(2, (2, 7)), (9, (2, 7))], (2, 7)), "9 is no voter");
    }
}
