//! Keeps a follower from dropping records that it knows to be committed, and logs every loss of such
//! records.
//!
//! Invariant: a follower drops such records only after an unclean election, which the metadata
//! records, or if the topic's settings accept the loss.

use millrace_cluster::{
    metadata::{NodeId, RECOVERY_LEVEL},
    replica::follower::{self, Decision},
};
use millrace_engine::{LeaderEpoch, Offset};

use super::{Replication, comparing::may_lose, services::Platform, slot::Slot};

/// A leader's order that would drop committed records.
#[derive(Debug, thiserror::Error)]
#[error(
    "the leader lacks offsets {from} to {last}, which are committed, and no unclean election explains that: its disk \
     has lost records. This replica keeps them and stays out of the ISR. To save them, stop this node and run \
     `millrace log export`. To give them up, set unclean.leader.election.enable=true until this replica is in sync"
)]
pub(super) struct Refused {
    from: Offset,
    last: Offset,
}

/// Checks what a follower is about to do on the order of `leader`.
///
/// # Errors
/// [`Refused`]: the log must stay as it is.
pub(super) fn check<P: Platform>(
    replication: &Replication<P>,
    slot: &Slot,
    leader: NodeId,
    decision: Decision,
) -> Result<(), Refused> {
    if !matches!(decision, Decision::Truncate { .. } | Decision::Restart { .. }) {
        return Ok(());
    }
    let checkpoint = replication.checkpoints.recall(slot).unwrap_or_default();
    let dropped = slot.partition.with_state(|log| {
        let committed = log.log_start()..log.known_committed_end().max(checkpoint);
        let offsets = follower::dropped_of(decision, committed)?;
        let last = offsets.end - 1;
        Some((
            offsets.start,
            last,
            log.epochs.epoch_of(last).unwrap_or(LeaderEpoch::NONE),
        ))
    });
    let view = replication.context.view();
    let (Some((from, last, epoch)), Some(topic)) = (dropped, view.image.topic_by_id(&slot.key.topic)) else {
        return Ok(());
    };
    let is_accepted = view.image.last_unclean_election(&slot.key) > Some(epoch)
        || may_lose(&replication.context, topic)
        // Below this level an unclean election leaves no trace.
        || view.image.feature_level < RECOVERY_LEVEL;
    if !is_accepted {
        return Err(Refused { from, last });
    }
    tracing::error!(
        partition = %slot.key, %from, %last, %leader,
        "committed records are lost: the leader lacks them, after an unclean election or a loss of unflushed records"
    );
    Ok(())
}
