//! Confirms all waiting queries for the commit index in one round among the voters.
//!
//! The library sends every member a heartbeat for each query, so its traffic grows with the square of the nodes. But
//! the responses of learners do not count, and those to the latest query confirm all earlier ones. So queries wait
//! for the round that is in flight, and share the next one. The regular heartbeats make up for a round that is lost.
//!
//! Invariant: this only drops and repeats heartbeats, as a network may. The library still decides what is confirmed.

use raft::eraftpb::{Message, MessageType};

use super::Quorum;

impl Quorum {
    /// Runs `step`, which may add or confirm queries but sends no regular heartbeats.
    pub(super) fn share_rounds<T>(&mut self, step: impl FnOnce(&mut Self) -> T) -> T {
        let waited = self.raft.raft.pending_read_count();
        let earlier = self.raft.raft.msgs.len();
        let result = step(self);
        let raft = &mut self.raft.raft;
        let waiting = raft.pending_read_count();
        if waiting == waited || waiting == 0 {
            return result;
        }
        let has_round_ended = waiting < waited;
        if has_round_ended {
            raft.bcast_heartbeat();
        }
        let begins_round = has_round_ended || waited == 0;
        let mut messages = raft.msgs.split_off(earlier);
        let is_needed = |heartbeat: &Message| begins_round && raft.prs().conf().voters().contains(heartbeat.to);
        messages.retain(|message| message.get_msg_type() != MessageType::MsgHeartbeat || is_needed(message));
        raft.msgs.append(&mut messages);
        result
    }
}
