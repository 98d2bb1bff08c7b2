//! The steps with which a driver finds stragglers by itself. [`Stragglers::look`] replaces them.

use millrace_load::{BUSY_MS, Health, Watch};

use crate::{
    metadata::NodeId,
    replica::{Leader, Stragglers},
};

impl Stragglers {
    /// Begins a round of proposals.
    pub fn begin_round(&mut self) {
        self.leaving.clear();
    }

    /// Notes that this shard's own tasks or requests wait. Its followers' responses may be waiting to be read.
    pub fn note_busy(&mut self, now_ms: i64) {
        self.busy_until_ms = now_ms + BUSY_MS;
    }

    /// Whether this shard has been busy in the last second.
    #[must_use]
    pub fn is_busy(&self, now_ms: i64) -> bool {
        now_ms < self.busy_until_ms
    }

    /// Decides whether a follower that has missed `deadline_ms` works off a backlog, and so is no straggler yet.
    pub fn excuse_backlog(&mut self, node: NodeId, deadline_ms: i64, now_ms: i64) -> bool {
        let age_ms = now_ms - deadline_ms + self.limits.timeout_ms;
        self.watch_mut(node, now_ms).look(age_ms, false, now_ms) != Health::Stopped
    }

    /// Notes a straggler. In this round it leaves every ISR that waits for it. Returns its quiet period in
    /// ms, unless it is noted already.
    pub fn add(&mut self, node: NodeId, now_ms: i64) -> Option<i64> {
        if self.leaving.contains(&node) {
            return None;
        }
        self.leaving.push(node);
        let watch = self.watch_mut(node, now_ms);
        watch.distrust(now_ms);
        Some(watch.quiet_ms())
    }
}

impl Leader {
    /// The in-sync followers that lack records which enough other replicas have, and the time from which they
    /// are stragglers.
    #[must_use]
    pub fn behind(&self, stragglers: &Stragglers) -> Option<(i64, Vec<NodeId>)> {
        let deadline_ms = self.straggler_deadline_ms(stragglers)?;
        let behind = Vec::from_iter(self.followers_behind());
        let by_leader_ms = stragglers.busy_until_ms.clamp(deadline_ms, deadline_ms + BUSY_MS);
        let watches = behind.iter().filter_map(|node| stragglers.watch(*node));
        let excused_until_ms = watches.map(Watch::report_until_ms).fold(by_leader_ms, i64::max);
        (!behind.is_empty()).then_some((excused_until_ms, behind))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_driver_of_its_own_finds_a_follower_that_stops_and_excuses_one_with_a_backlog() {
        for (bytes_per_ms, is_excused) in [(0, false), (20_000, true)] {
            let mut stragglers = Stragglers::new(150);
            let mut excuses = (150..1_000).step_by(100).map(|now_ms| {
                stragglers.note_acknowledged(NodeId(1), 100 * bytes_per_ms, now_ms);
                stragglers.excuse_backlog(NodeId(1), 150, now_ms)
            });
            assert_eq!(excuses.all(|excuse| excuse), is_excused);
            assert_eq!([0; 2].map(|_| stragglers.add(NodeId(1), 1_000)), [Some(2_000), None]);
        }
    }
}
