//! Looks for stragglers among the followers of this shard's leaders.

use std::{rc::Rc, time::Duration};

use super::{Replication, services::Platform, slot::Slot};

/// Time by which a wake-up may be late. After a longer delay the followers' responses may be waiting to be
/// read, so no follower is blamed before this time has passed again.
pub(super) const DELAY_MAX: Duration = Duration::from_millis(30);

/// Begins a round of ISR proposals, and notes the stragglers of these leaderships. Returns the time until the
/// next follower may become one.
pub(super) fn find<P: Platform>(replication: &Replication<P>, slots: &[Rc<Slot>], is_late: bool) -> Option<Duration> {
    let (context, mut stragglers) = (&replication.context, replication.stragglers.borrow_mut());
    stragglers.begin_round();
    let (now, mut next) = (context.monotonic_ms(), None);
    for slot in slots {
        let replica = slot.replica();
        let Some((deadline, behind)) = replica.leader().and_then(|leader| leader.behind(&stragglers)) else {
            continue;
        };
        if deadline > now || is_late {
            let wait = u64::try_from(deadline - now).map_or(DELAY_MAX, Duration::from_millis);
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
