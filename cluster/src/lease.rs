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
//! - Only the quorum renews a lease. Voters whose addresses refuse connections may be running behind a firewall.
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

    /// The lease after a renewal that ended at `now`. `confirmed` is the start of the read index that the quorum has
    /// answered, or `None` if the renewal has failed.
    #[must_use]
    pub fn after(self, confirmed: Option<Duration>, now: Duration, length: Duration) -> Self {
        match confirmed {
            Some(began) => Self::Until(began + length),
            // Requests wait for a while instead of failing, because the quorum may be electing a leader.
            None if self.holds(|| now.saturating_sub(length / 2)) => self,
            None => Self::Lost,
        }
    }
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
    fn only_the_quorum_renews_a_lease() {
        let s = Duration::from_secs;
        let held = Lease::Until(s(10));
        let renewed = Lease::Until(s(11));
        for (lease, confirmed, now, expected) in [
            (held, Some(s(9)), 9, renewed),
            (Lease::Lost, Some(s(9)), 9, renewed),
            (held, None, 9, held),
            (held, None, 10, held),
            (held, None, 11, Lease::Lost),
        ] {
            assert_eq!(
                lease.after(confirmed, s(now), s(2)),
                expected,
                "{lease:?} {confirmed:?} at {now}"
            );
        }
        // The node was paused between its question and the answer.
        assert!(!held.after(Some(s(9)), s(60), s(2)).holds(|| s(60)));
    }
}
