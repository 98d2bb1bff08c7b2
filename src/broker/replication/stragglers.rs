//! Looks for stragglers among the followers of this shard's leaders.

use std::{rc::Rc, time::Duration};

use super::{Replication, services::Platform, slot::Slot};

/// A shard whose own tasks or requests wait for longer is busy. Its followers' responses may be waiting to be read,
/// and the same load delays those followers.
const DELAY_MAX: Duration = Duration::from_millis(30);
/// Time for which such a shard finds no straggler.
const EXCUSE: Duration = Duration::from_secs(1);

impl<P: Platform> Replication<P> {
    /// Notes how long a task or a request has waited for this shard.
    pub(crate) fn note_own_delay(&self, delay: Duration) {
        if delay > DELAY_MAX {
            self.excuse_followers();
        }
    }

    pub(super) fn excuse_followers(&self) {
        let until_ms = self.context.turn_ms() + EXCUSE.as_millis() as i64;
        self.stragglers.borrow_mut().excuse_until(until_ms);
    }
}

/// Begins a round of ISR proposals, and notes the stragglers of these leaderships. Returns the time until the
/// next follower may become one.
pub(super) fn find<P: Platform>(replication: &Replication<P>, slots: &[Rc<Slot>]) -> Option<Duration> {
    let (context, mut stragglers) = (&replication.context, replication.stragglers.borrow_mut());
    stragglers.begin_round();
    let (now, mut next) = (context.monotonic_ms(), None);
    for slot in slots {
        let replica = slot.replica();
        let Some((deadline, behind)) = replica.leader().and_then(|leader| leader.behind(&stragglers)) else {
            continue;
        };
        if deadline > now {
            let wait = Duration::from_millis(deadline.abs_diff(now));
            next = Some(next.map_or(wait, |next: Duration| next.min(wait)));
            continue;
        }
        for follower in behind {
            if let Some(quiet_ms) = stragglers.add(follower, now) {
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
