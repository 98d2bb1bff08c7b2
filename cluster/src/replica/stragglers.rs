//! Finds followers that are far behind the other replicas, and keeps them out of the ISR for a while.
//!
//! Each leadership's [stopwatch](super::stopwatch) says which followers it waits for. Each follower has one [`Watch`]
//! for all partitions of the shard, and is a *straggler* when that finds it stopped.

use std::collections::BTreeMap;

use millrace_load::{Excuse, Health, Watch, WatchLimits};

use crate::metadata::NodeId;

#[derive(Debug)]
struct WatchedFollower {
    watch: Watch,
    /// The earliest deadline that a leadership has noted since the last look.
    deadline_ms: Option<i64>,
}

/// What one look has found.
#[derive(Default, Debug)]
pub struct Findings {
    /// The stragglers, each with its quiet period in ms.
    pub stragglers: BTreeMap<NodeId, i64>,
    /// A follower works off a backlog, so the node should take fewer appends.
    pub has_backlog: bool,
    /// The time until the next follower may become a straggler.
    pub next_look_ms: Option<i64>,
}

/// What one shard's leaders know of slow nodes. The default finds no straggler.
#[derive(Debug)]
pub struct Stragglers {
    pub(crate) limits: WatchLimits,
    followers: BTreeMap<NodeId, WatchedFollower>,
    /// The stragglers of this round of proposals.
    pub(crate) leaving: Vec<NodeId>,
    /// The brokers that have reported a slow disk.
    pub(super) slow_disks: Vec<NodeId>,
}

impl Default for Stragglers {
    fn default() -> Self {
        Self::new(i64::MAX / 2)
    }
}

impl Stragglers {
    /// A straggler is behind the others by `floor_ms` at least.
    #[must_use]
    pub fn new(floor_ms: i64) -> Self {
        Self {
            limits: WatchLimits::follower(floor_ms),
            followers: BTreeMap::new(),
            leaving: Vec::new(),
            slow_disks: Vec::new(),
        }
    }

    fn follower(&mut self, node: NodeId, now_ms: i64) -> &mut WatchedFollower {
        self.followers.entry(node).or_insert_with(|| WatchedFollower {
            watch: Watch::new(self.limits, now_ms),
            deadline_ms: None,
        })
    }

    pub(crate) fn watch(&self, node: NodeId) -> Option<&Watch> {
        self.followers.get(&node).map(|follower| &follower.watch)
    }

    pub(crate) fn watch_mut(&mut self, node: NodeId, now_ms: i64) -> &mut Watch {
        &mut self.follower(node, now_ms).watch
    }

    /// Notes that a follower says that it is busy.
    pub fn excuse(&mut self, node: NodeId, now_ms: i64) {
        self.watch_mut(node, now_ms).note_report(now_ms);
    }

    /// Notes that a follower has made `bytes` of batches durable.
    pub fn note_acknowledged(&mut self, node: NodeId, bytes: usize, now_ms: i64) {
        self.watch_mut(node, now_ms).note_progress(bytes as u64, now_ms);
    }

    /// Notes for the next [`look`](Self::look) that a leadership waits for a follower, which is late at `deadline_ms`.
    pub fn note_awaited(&mut self, node: NodeId, deadline_ms: i64, now_ms: i64) {
        let earliest = &mut self.follower(node, now_ms).deadline_ms;
        *earliest = Some(earliest.map_or(deadline_ms, |known_ms| known_ms.min(deadline_ms)));
    }

    /// Judges all followers, and begins a round of proposals. In it, the stragglers leave every ISR that waits for them.
    pub fn look(&mut self, is_shard_busy: bool, now_ms: i64) -> Findings {
        let mut findings = Findings::default();
        for (node, WatchedFollower { watch, deadline_ms }) in &mut self.followers {
            let deadline_ms = deadline_ms.take();
            let age_ms = deadline_ms.map_or(0, |deadline_ms| now_ms - deadline_ms + self.limits.timeout_ms);
            match watch.look(age_ms, is_shard_busy, now_ms) {
                Health::Stopped => _ = findings.stragglers.insert(*node, watch.quiet_ms()),
                Health::Busy(Excuse::Backlog) => findings.has_backlog = true,
                Health::Healthy if deadline_ms.is_some() => {
                    let times = [findings.next_look_ms, watch.time_left_ms(now_ms)];
                    findings.next_look_ms = times.into_iter().flatten().min();
                }
                _ => {}
            }
        }
        self.leaving.clear();
        self.leaving.extend(findings.stragglers.keys());
        findings
    }

    /// Notes which brokers have a slow disk.
    pub fn set_slow_disks(&mut self, slow_disks: Vec<NodeId>) {
        self.slow_disks = slow_disks;
    }

    /// Forgets the past of a node that has restarted.
    pub fn forget(&mut self, node: NodeId) {
        self.followers.remove(&node);
    }

    /// Whether a node may have to stay out of the ISRs although it has caught up. The next regular round
    /// decides that.
    #[must_use]
    pub fn is_suspect(&self, node: NodeId, now_ms: i64) -> bool {
        self.slow_disks.contains(&node) || self.is_quiet(node, now_ms)
    }

    pub(super) fn is_quiet(&self, node: NodeId, now_ms: i64) -> bool {
        self.watch(node).is_some_and(|watch| watch.is_distrusted(now_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_is_a_straggler_at_its_earliest_deadline_and_the_driver_looks_just_then() {
        let mut stragglers = Stragglers::new(150);
        stragglers.note_acknowledged(NodeId(1), 0, 0);
        stragglers.note_acknowledged(NodeId(2), 0, 0);
        let mut now_ms = 100;
        let found = loop {
            stragglers.note_awaited(NodeId(1), 400, now_ms);
            stragglers.note_awaited(NodeId(1), 230, now_ms);
            let findings = stragglers.look(false, now_ms);
            let Some(next_look_ms) = findings.next_look_ms else {
                break findings.stragglers;
            };
            now_ms += next_look_ms.min(100);
        };
        assert_eq!(now_ms, 230);
        assert_eq!(found, BTreeMap::from([(NodeId(1), 2_000)]));
        assert_eq!(stragglers.leaving, [NodeId(1)]);

        assert!(stragglers.look(false, 330).stragglers.is_empty() && stragglers.leaving.is_empty());
        assert!(stragglers.is_suspect(NodeId(1), 330) && !stragglers.is_suspect(NodeId(2), 330));
        stragglers.forget(NodeId(1));
        assert!(!stragglers.is_suspect(NodeId(1), 330));
    }
}
