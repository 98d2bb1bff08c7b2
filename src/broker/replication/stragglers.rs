//! Looks for stragglers among the followers of this shard's leaders.

use std::{rc::Rc, sync::atomic::Ordering::Relaxed, time::Duration};

use millrace_cluster::metadata::NodeId;

use super::{Replication, backpressure, services::Platform, slot::Slot};

/// A shard whose own tasks wait for longer is busy.
const DELAY_MAX: Duration = Duration::from_millis(30);
/// Time for which a busy shard or follower bounds the appends of the node, ms.
const BUSY_MS: i64 = 1_000;

impl<P: Platform> Replication<P> {
    /// Notes how long a task has waited for this shard. A saturated disk makes the shard busy, too.
    pub(crate) fn note_own_delay(&self, delay: Duration) {
        if delay > DELAY_MAX || self.context.engine.is_disk_saturated() {
            self.stragglers.borrow_mut().note_busy(self.context.turn_ms());
            self.note_load();
        }
    }

    /// Tells all shards that this one, or a follower of it, is busy.
    pub(super) fn note_load(&self) {
        self.context.pools.busy_ms.store(self.context.turn_ms(), Relaxed);
    }

    pub(crate) fn is_node_or_follower_busy(&self) -> bool {
        // The clocks of two shards differ if the wall clock was set between their starts.
        (self.context.turn_ms() - self.context.pools.busy_ms.load(Relaxed)).abs() < BUSY_MS
    }

    pub(super) fn excuse(&self, follower: NodeId) {
        self.stragglers.borrow_mut().excuse(follower, self.context.turn_ms());
    }
}

/// Begins a round of ISR proposals, and notes the stragglers of these leaderships. Returns the time until the
/// next follower may become one. `delay` is how late the round begins.
pub(super) fn find<P: Platform>(replication: &Replication<P>, slots: &[Rc<Slot>], delay: Duration) -> Option<Duration> {
    replication.note_own_delay(delay);
    let (context, mut stragglers) = (&replication.context, replication.stragglers.borrow_mut());
    stragglers.begin_round();
    let (now, mut next) = (context.monotonic_ms(), None);
    for slot in slots {
        let replica = slot.replica();
        let Some((deadline, behind)) = replica.leader().and_then(|leader| leader.behind(&stragglers)) else {
            continue;
        };
        // After a pause the followers' responses may be waiting to be read.
        if deadline > now || delay > DELAY_MAX {
            let wait = u64::try_from(deadline - now).map_or(DELAY_MAX, Duration::from_millis);
            next = Some(next.map_or(wait, |next: Duration| next.min(wait)));
            continue;
        }
        for follower in behind {
            if stragglers.excuse_backlog(follower, deadline, now) {
                replication.note_load();
            } else if !backpressure::explains_delay(replication, slot, follower)
                && let Some(quiet_ms) = stragglers.add(follower, now)
            {
                tracing::warn!(
                    %follower, partition = %slot.key, quiet_ms,
                    "a follower is far behind the other replicas: it leaves the ISRs that wait for it, and joins again \
                     after a quiet period. If this repeats, check its disk, network and CPU"
                );
            }
        }
    }
    next
}
