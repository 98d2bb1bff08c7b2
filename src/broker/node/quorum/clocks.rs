//! Sends this node's time with the quorum's messages, and notes the others' (`cluster::clocks`).

use millrace_cluster::{
    clocks::{Clocks, Now},
    metadata::NodeId,
};

use super::QuorumDriver;

/// The others' clocks, and this node's wall clock in ms since 1970.
pub(super) type Compared = (Clocks, Box<dyn Fn() -> i64>);

impl QuorumDriver {
    /// Compares `wall_ms` with the other members' clocks from now on.
    pub(crate) fn compare_clocks(&self, skew_max_ms: i64, wall_ms: impl Fn() -> i64 + 'static) {
        self.clocks
            .replace(Some((Clocks::new(self.node_id, skew_max_ms), Box::new(wall_ms))));
    }

    fn with_clocks<T>(&self, work: impl FnOnce(&mut Clocks, Now) -> T) -> Option<T> {
        let mut compared = self.clocks.borrow_mut();
        let (clocks, wall_ms) = compared.as_mut()?;
        Some(work(clocks, Now::new(self.now().as_millis() as i64, wall_ms())))
    }

    /// Calls a method of [`Clocks`] with the quorum's present leader and members.
    fn among_members<T>(&self, method: fn(&Clocks, Option<NodeId>, &[NodeId], Now) -> T) -> Option<T> {
        self.with_clocks(|clocks, now| {
            let (voters, learners) = self.with(|q| q.members());
            clocks.set_learners(learners);
            method(clocks, self.with(|q| q.leader()), &voters, now)
        })
    }

    /// As [`Clocks::skew_ms`].
    pub(crate) fn skew_ms(&self) -> Option<i64> {
        self.among_members(Clocks::skew_ms)?
    }

    /// The bytes to append to a message.
    pub(super) fn stamp(&self) -> Vec<u8> {
        self.among_members(Clocks::stamp).unwrap_or_default()
    }

    pub(super) fn note_stamp(&self, from: NodeId, message: &[u8]) {
        self.with_clocks(|clocks, now| clocks.handle_message(from, message, now));
    }
}
