//! Tells [`Stragglers`](millrace_cluster::replica::Stragglers) which followers this shard's leaders wait for.

use std::{rc::Rc, time::Duration};

use millrace_cluster::metadata::NodeId;

use super::{Replication, backpressure, services::Platform, slot::Slot};

/// Notes that a follower says that it is busy.
pub(super) fn note_report<P: Platform>(replication: &Replication<P>, follower: NodeId) {
    let context = &replication.context;
    replication.stragglers.borrow_mut().excuse(follower, context.turn_ms());
    context.slow_down_node();
}

/// Begins a round of ISR proposals, and notes the stragglers of these leaderships. Returns the time until the
/// next follower may become one.
pub(super) fn find<P: Platform>(replication: &Replication<P>, slots: &[Rc<Slot>]) -> Option<Duration> {
    let context = &replication.context;
    let now_ms = context.monotonic_ms();
    let mut stragglers = replication.stragglers.borrow_mut();
    // The log names one partition that waits for each straggler.
    let mut awaited = Vec::new();
    for slot in slots {
        let replica = slot.replica();
        let Some(leader) = replica.leader() else { continue };
        let Some(deadline_ms) = leader.straggler_deadline_ms(&stragglers) else {
            continue;
        };
        for follower in leader.followers_behind() {
            if !backpressure::explains_delay(replication, slot, follower) {
                stragglers.note_awaited(follower, deadline_ms, now_ms);
                awaited.extend((deadline_ms <= now_ms).then_some((follower, slot.key)));
            }
        }
    }
    let mut findings = stragglers.look(context.is_busy(), now_ms);
    if findings.has_backlog {
        context.slow_down_node();
    }
    for (follower, partition) in awaited {
        if let Some(quiet_ms) = findings.stragglers.remove(&follower) {
            tracing::warn!(
                %follower, %partition, quiet_ms,
                "a follower is far behind the other replicas: it leaves the ISRs that wait for it, and joins again \
                 after a quiet period. If this repeats, check its disk, network and CPU"
            );
        }
    }
    findings.next_look_ms.map(|ms| Duration::from_millis(ms.unsigned_abs()))
}
