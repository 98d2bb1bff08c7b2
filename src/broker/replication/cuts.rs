//! What a replica does before it drops records for its leader, or for the object store.
//!
//! Invariant: it drops a record only with proof that the record was never committed or that the leader has it,
//! or after it has set the record aside. A topic whose settings accept a loss of records is exempt.

use std::{ops::Range, sync::Arc};

use millrace_cluster::{
    metadata::{Image, NodeId, TopicImage, tier::Catalog},
    replica::{
        Request,
        follower::{self, Decision},
        message::Order,
    },
};
use millrace_engine::{Offset, PartitionKey};

use super::{
    Replication,
    comparing::may_lose,
    read_back::Verdict,
    services::Platform,
    setting_aside::{self, SetAsideError},
    slot::Slot,
};
use crate::shard::{recovered, topics::is_internal};

/// Why records must stay in the log for now.
#[derive(Debug, thiserror::Error)]
pub(super) enum Kept {
    #[error(
        "offsets {first} to {last} may have been acknowledged, and cannot be set aside: {source}. This replica keeps \
         them and stays out of the ISR. To give them up, set unclean.leader.election.enable=true until it is in sync"
    )]
    NotSetAside {
        first: Offset,
        last: Offset,
        source: SetAsideError,
    },
    #[error("the log has committed records, and is copied again only once it has left the ISR")]
    InSync,
}

/// Prepares what a follower has decided to do for a `request` of `leader`. The caller has the slot's turn.
///
/// # Errors
/// [`Kept`]: the log must stay as it is.
pub(super) async fn before_order<P: Platform>(
    replication: &Replication<P>,
    slot: &Slot,
    (leader, request): (NodeId, &Request),
    decision: Decision,
) -> Result<(), Kept> {
    let status = slot.partition.status();
    let (whole, is_restart) = (
        status.log_start..status.log_end,
        matches!(decision, Decision::Restart { .. }),
    );
    if is_restart && is_unchecked(replication, slot) && !is_uploaded(slot) && !has_expired(replication, slot, request) {
        // The leader's log starts too late to show which of these records it has ever had.
        set_aside(replication, slot, leader, whole, false).await?;
    } else if let Some(dropped) = follower::dropped_of(decision, whole) {
        let checkpoint = replication.checkpoints.recall(slot).unwrap_or_default();
        let (committed_end, epoch) =
            (slot.partition).with_state(|log| (log.known_committed_end(), log.epochs.epoch_of(dropped.start)));
        let is_committed = dropped.start < committed_end.max(checkpoint);
        let view = replication.context.view();
        let is_unproven = view
            .image
            .last_unproven_election(&slot.key)
            .max(view.image.facts(&slot.key).presumed)
            > epoch;
        let found = view.image.find(&slot.key.topic, slot.key.partition);
        let is_counted_on =
            found.is_some_and(|(topic, p)| p.isr.contains(&view.me) && !may_lose(&replication.context, topic));
        // The leader only suspects that this log is stale. Its next order will drop nothing that it lacks.
        if is_restart && is_committed && !is_unproven && is_counted_on {
            return Err(Kept::InSync);
        }
        if is_committed || is_unproven {
            set_aside(replication, slot, leader, dropped, is_committed).await?;
        }
    }
    let is_prefix = match (decision, request.order) {
        (Decision::Answer(_), _) => false,
        // A log that lacks the leader's epoch may have to be truncated again.
        (Decision::Truncate { to }, Order::Truncate { epoch, .. }) => {
            to <= status.log_start || slot.partition.with_state(|log| log.epochs.epoch_of(to - 1)) == Some(epoch)
        }
        _ => true,
    };
    if is_prefix {
        slot.checked_in.set(request.epoch);
    }
    Ok(())
}

/// Whether a log may have records that a leader of an unproven election lacks, and that are not set aside.
pub(super) fn is_unchecked<P: Platform>(replication: &Replication<P>, slot: &Slot) -> bool {
    let checked_in = slot.checked_in.get().max(slot.partition.status().latest_epoch);
    replication.context.view().image.facts(&slot.key).doubted() > Some(checked_in)
}

/// Whether retention has moved the leader's log start past this log. Records that the leader never had are older than
/// those that it has deleted at their offsets.
fn has_expired<P: Platform>(replication: &Replication<P>, slot: &Slot, request: &Request) -> bool {
    let (view, log_end) = (replication.context.view(), slot.partition.status().log_end);
    let has_only_retention =
        |topic: &Arc<TopicImage>| !is_internal(&topic.name) && !replication.context.is_compact(topic);
    request.log_start >= log_end
        && request.log_start > view.image.facts(&slot.key).log_start
        && slot.catalog().is_none()
        && view.image.topic_by_id(&slot.key.topic).is_some_and(has_only_retention)
}

/// Whether the object store has the log's last record, and so all earlier ones.
fn is_uploaded(slot: &Slot) -> bool {
    let status = slot.partition.status();
    (slot.catalog()).is_some_and(|catalog| catalog.epoch_of(status.log_end - 1) == Some(status.latest_epoch))
}

/// Whether a replica that `next` removes from this shard may have the only copy of acknowledged records.
pub(crate) fn may_be_last_copy<P: Platform>(replication: &Replication<P>, key: PartitionKey, next: &Image) -> bool {
    let (view, mark) = (replication.context.view(), next.facts(&key).doubted());
    let (Some(slot), Some((topic, partition))) = (replication.slot(&key), view.image.find(&key.topic, key.partition))
    else {
        return false;
    };
    // A reassignment removes an in-sync replica only after its leader has compared it.
    let is_checked = mark <= Some(slot.checked_in.get())
        || partition.isr.contains(&view.me) && view.image.facts(&key).doubted() == mark;
    !is_checked
        && !may_lose(&replication.context, topic)
        && slot.partition.with_state(|log| recovered::may_be_last_copy(next, log))
}

/// Prepares that a failed log is emptied. A failed log is not compared with its leader's, so an
/// [unchecked](is_unchecked) one is set aside whole.
///
/// # Errors
/// [`Kept`]: the log must stay as it is.
pub(super) async fn before_rebuild<P: Platform>(
    replication: &Replication<P>,
    slot: &Slot,
    leader: NodeId,
) -> Result<(), Kept> {
    let (status, epoch) = (slot.partition.status(), slot.replica().epoch());
    if is_unchecked(replication, slot) {
        set_aside(replication, slot, leader, status.log_start..status.log_end, false).await?;
        slot.checked_in.set(epoch);
    }
    Ok(())
}

/// Prepares that an elected replica's log is emptied for the records of a catalog. The log is set aside whole if it has
/// other records at their offsets.
///
/// # Errors
/// [`Kept`]: the log must stay as it is.
pub(super) async fn before_refill<P: Platform>(
    replication: &Replication<P>,
    slot: &Slot,
    catalog: &Catalog,
) -> Result<(), Kept> {
    let (status, me) = (slot.partition.status(), replication.context.shared.node_id);
    let last_shared = status.log_end.min(catalog.end) - 1;
    let own =
        (slot.partition.with_state(|log| log.epochs.epoch_of(last_shared))).filter(|_| last_shared >= status.log_start);
    match own
        .zip(catalog.epoch_of(last_shared))
        .is_some_and(|(own, stored)| own != stored)
    {
        true => set_aside(replication, slot, me, status.log_start..status.log_end, false).await,
        false => Ok(()),
    }
}

/// Prepares that a log is emptied whose objects were read back. `leader` lacks their records.
///
/// # Errors
/// [`Kept`]: the log must stay as it is.
pub(super) async fn after_read_back<P: Platform>(
    replication: &Replication<P>,
    slot: &Slot,
    leader: NodeId,
    verdict: Verdict,
) -> Result<(), Kept> {
    let Verdict::Damaged { from, cause } = verdict else {
        return Ok(());
    };
    set_aside(replication, slot, leader, from..slot.partition.status().log_end, true).await?;
    tracing::error!(partition = %slot.key, %from, "{cause}, so the records that are set aside may be the only copy");
    Ok(())
}

async fn set_aside<P: Platform>(
    replication: &Replication<P>,
    slot: &Slot,
    leader: NodeId,
    offsets: Range<Offset>,
    is_committed: bool,
) -> Result<(), Kept> {
    let (view, first, last) = (replication.context.view(), offsets.start, offsets.end - 1);
    let Some(topic) = view.image.topic_by_id(&slot.key.topic).filter(|_| first <= last) else {
        return Ok(());
    };
    if may_lose(&replication.context, topic) {
        if is_committed {
            tracing::error!(
                partition = %slot.key, from = %first, %last, %leader,
                "committed records are lost: the leader lacks them, after an unclean election or a loss of unflushed records"
            );
        }
        return Ok(());
    }
    let copied = setting_aside::copy(replication, slot, &topic.name, offsets).await;
    if let Some(entry) = copied.map_err(|source| Kept::NotSetAside { first, last, source })? {
        let what = match is_committed {
            true => "some of which were committed",
            false => "which may or may not have been acknowledged",
        };
        tracing::error!(
            partition = %slot.key, %leader, file = %entry.path().display(),
            "offsets {first} to {last} are set aside: the leader cannot prove that it has these records, {what}. \
             `millrace log export` reads them; delete the file to dismiss them"
        );
    }
    Ok(())
}
