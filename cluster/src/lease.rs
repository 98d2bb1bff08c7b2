//! How long a node may trust its metadata about what it leads.
//!
//! A node that is paused or cut off is fenced without being told, and others take over its
//! partitions and groups. So it answers as a leader only while it holds a *lease*, which ends before
//! the quorum's leader may fence it. Times are of a clock that also counts pauses and suspends.
//!
//! # Invariants
//!
//! - A node acts as leader or coordinator only while it holds a lease. A lease lasts two thirds of
//!   `broker.failover.timeout.ms` from the start of the Raft read index that renewed it.
//! - A lease that has not expired is also renewed while so many voters refuse connections that the
//!   other voters cannot form a majority, but only for `broker.lease.without.quorum.max.ms` after the
//!   quorum's last renewal. Only the quorum renews an expired lease.
//! - A partition needs no lease if no other replica could be elected, or while all others have promised to keep
//!   its leader (`promises.rs`).

use std::time::Duration;

use crate::{
    controller::leadership,
    metadata::{Image, NodeId, PartitionImage, TopicImage},
};

/// Length of a lease. The rest of the timeout allows for clocks and settings that
/// differ between nodes.
#[must_use]
pub fn length(session_timeout: Duration) -> Duration {
    session_timeout * 2 / 3
}

/// What a node knows of its leaderships.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Lease {
    /// There is no other node.
    #[default]
    Unlimited,
    /// No other node takes over before this time. Afterwards a renewal may still be in progress.
    Until(Duration),
    /// It has ended, and the last renewal failed.
    Lost,
}

/// The result of an attempt to renew a lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Renewal {
    /// The quorum answered, and has not fenced the node without its knowledge.
    Confirmed,
    /// The other voters [cannot change the metadata](is_indispensable). That says nothing about what
    /// they did while the node had no lease.
    Indispensable,
    /// Neither.
    Failed,
}

impl Lease {
    /// Whether it holds. The clock is read only in a cluster.
    #[must_use]
    pub fn holds(self, now: impl FnOnce() -> Duration) -> bool {
        match self {
            Self::Unlimited => true,
            Self::Until(end) => now() < end,
            Self::Lost => false,
        }
    }

    /// The lease after a renewal that began at `began` and ended at `now`.
    #[must_use]
    pub fn after(self, renewal: Renewal, began: Duration, now: Duration, length: Duration) -> Self {
        let holds = self.holds(|| now);
        match renewal {
            Renewal::Confirmed => Self::Until(began + length),
            Renewal::Indispensable if holds => Self::Until(began + length),
            // Requests wait for a while instead of failing, because the quorum may be electing a leader.
            Renewal::Failed if self.holds(|| now.saturating_sub(length / 2)) => self,
            Renewal::Indispensable | Renewal::Failed => Self::Lost,
        }
    }
}

/// Whether the voters other than `me` and the `dead` ones are too few for a majority.
#[must_use]
pub fn is_indispensable(me: NodeId, voters: &[NodeId], dead: &[NodeId]) -> bool {
    let others = voters.iter().filter(|node| **node != me && !dead.contains(node));
    others.count() <= voters.len() / 2
}

/// Whether the controller could elect another replica in place of `leader`. Without one, the leader
/// needs no lease.
#[must_use]
pub fn has_successor(image: &Image, topic: &TopicImage, partition: &PartitionImage, leader: NodeId) -> bool {
    let has_other = |nodes: &[NodeId]| nodes.iter().any(|node| *node != leader);
    has_other(&partition.isr)
        || has_other(&partition.elr)
        || has_other(&partition.replicas) && leadership::unclean_allowed(image, topic)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_quorum_renews_a_lease_that_has_ended() {
        let s = Duration::from_secs;
        let after = |lease: Lease, renewal, now| lease.after(renewal, s(9), s(now), s(2));
        let (held, renewed) = (Lease::Until(s(10)), Lease::Until(s(11)));
        for (lease, renewal, now, expected) in [
            (held, Renewal::Confirmed, 9, renewed),
            (Lease::Lost, Renewal::Confirmed, 9, renewed),
            (held, Renewal::Indispensable, 9, renewed),
            (held, Renewal::Indispensable, 10, Lease::Lost),
            (Lease::Lost, Renewal::Indispensable, 9, Lease::Lost),
            (held, Renewal::Failed, 9, held),
            (held, Renewal::Failed, 10, held),
            (held, Renewal::Failed, 11, Lease::Lost),
        ] {
            assert_eq!(after(lease, renewal, now), expected, "{lease:?} {renewal:?} at {now}");
        }
        // The node was paused between its question and the answer.
        assert!(!after(held, Renewal::Confirmed, 60).holds(|| s(60)));
    }

    #[test]
    fn a_node_is_indispensable_if_the_others_are_no_majority() {
        let check = |me, voters: &[i32], dead: &[i32]| {
            let nodes = |ids: &[i32]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
            is_indispensable(NodeId(me), &nodes(voters), &nodes(dead))
        };
        assert!(check(1, &[1], &[]) && check(1, &[1, 2], &[]));
        assert!(!check(1, &[1, 2, 3], &[]) && check(1, &[1, 2, 3], &[3]));
        assert!(!check(1, &[1, 2, 3, 4, 5], &[2]) && check(1, &[1, 2, 3, 4, 5], &[2, 3]));
        // A learner.
        assert!(!check(4, &[1, 2, 3], &[3]) && check(4, &[1, 2, 3], &[2, 3]));
        assert!(!check(2, &[1], &[]));
    }
}
