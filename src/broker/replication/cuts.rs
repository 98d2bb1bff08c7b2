//! What a replica does before it drops records for its leader, or for the object store.
//! `cluster/src/replica/cuts.rs` decides.

use std::ops::Range;

use millrace_cluster::{
    controller::history,
    metadata::{Image, NodeId, tier::Catalog},
    replica::{
        Request,
        cuts::{self, Action, Cut, Evidence},
        follower::Decision,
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
pub(crate) enum Kept {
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
    match decision {
        Decision::Truncate { to } => prepare(replication, slot, leader, Cut::Truncate(to)).await?,
        Decision::Restart { at } => {
            let leader_start = request.log_start;
            prepare(replication, slot, leader, Cut::Restart { at, leader_start }).await?;
        }
        _ => {}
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

/// Prepares that a reassignment in `next` deletes a replica that has not been compared since an election.
///
/// # Errors
/// [`Kept`]: the log must stay as it is.
pub(crate) async fn before_removal<P: Platform>(
    replication: &Replication<P>,
    key: PartitionKey,
    next: &Image,
) -> Result<(), Kept> {
    let (Some(slot), Some(partition)) = (replication.slot(&key), next.partition(&key.topic, key.partition)) else {
        return Ok(());
    };
    let known = slot.checked_in.get().max(slot.partition.status().latest_epoch);
    if slot.has_followers() || cuts::has_missed_election(known, partition.leader_epoch) {
        let leader = partition.leader.unwrap_or(replication.context.shared.node_id);
        prepare(replication, &slot, leader, Cut::Remove).await?;
    }
    Ok(())
}

/// Prepares that a failed log is emptied. A failed log is not compared with its leader's, so an
/// [unchecked](is_unchecked) one is set aside, as far as no leader has confirmed it. After any other election, so are
/// its uncommitted records with `acks=1`.
///
/// # Errors
/// [`Kept`]: the log must stay as it is.
pub(super) async fn before_rebuild<P: Platform>(
    replication: &Replication<P>,
    slot: &Slot,
    leader: NodeId,
) -> Result<(), Kept> {
    let epoch = slot.replica().epoch();
    let is_unchecked = is_unchecked(replication, slot);
    if is_unchecked || slot.prepared_rebuild_in.get() < epoch {
        prepare(replication, slot, leader, Cut::Rebuild).await?;
        slot.prepared_rebuild_in.set(epoch);
    }
    // The election of this epoch may still get a mark.
    if is_unchecked {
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
    prepare(
        replication,
        slot,
        replication.context.shared.node_id,
        Cut::Refill(catalog),
    )
    .await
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
    prepare(replication, slot, leader, Cut::Release(from)).await?;
    tracing::error!(partition = %slot.key, %from, "{cause}, so the records that are set aside may be the only copy");
    Ok(())
}

fn decide<P: Platform>(replication: &Replication<P>, slot: &Slot, cut: Cut<'_>) -> Option<(String, Action)> {
    let context = &replication.context;
    let view = context.view();
    let topic = view.image.topic_by_id(&slot.key.topic)?;
    let partition = view.image.partition(&slot.key.topic, slot.key.partition);
    let checkpoint = replication.checkpoints.recall(slot).unwrap_or_default();
    let catalog = slot.catalog();
    let action = slot.partition.with_state(|log| {
        let evidence = Evidence {
            offsets: log.log_start()..log.log_end(),
            epochs: &log.epochs,
            committed_end: log.known_committed_end().max(checkpoint),
            checked_in: slot.checked_in.get(),
            leader_epoch: slot.replica().epoch(),
            facts: view.image.facts(&slot.key),
            purged: history::purged(&view.image, slot.key),
            confirmed: history::confirmed(&view.image, slot.key).unwrap_or_default(),
            unproven: view.image.last_unproven_election(&slot.key),
            catalog: catalog.as_deref(),
            is_in_sync: partition.is_some_and(|partition| partition.isr.contains(&view.me)),
            has_only_retention: !is_internal(&topic.name) && !context.is_compact(topic),
            may_lose: may_lose(context, topic),
        };
        cuts::decide(cut, &evidence)
    });
    Some((topic.name.clone(), action))
}

async fn prepare<P: Platform>(
    replication: &Replication<P>,
    slot: &Slot,
    leader: NodeId,
    cut: Cut<'_>,
) -> Result<(), Kept> {
    let Some((topic, action)) = decide(replication, slot, cut) else {
        return Ok(());
    };
    match action {
        Action::Drop => Ok(()),
        Action::Refuse => Err(Kept::InSync),
        Action::Lose(offsets) => {
            tracing::error!(
                partition = %slot.key, from = %offsets.start, last = %(offsets.end - 1), %leader,
                "committed records are lost: the leader lacks them, after an unclean election or a loss of unflushed records"
            );
            Ok(())
        }
        Action::SetAside { offsets, is_committed } => {
            let reason = match is_committed {
                true => "the leader cannot prove that it has these records, some of which were committed",
                false => {
                    "the leader cannot prove that it has these records, which may or may not have been acknowledged"
                }
            };
            set_aside(replication, slot, &topic, leader, offsets, reason).await
        }
        Action::SetAsideIfAcked(offsets) => {
            let found = setting_aside::first_acked_alone(&replication.context, slot, offsets.clone()).await;
            let Some(first) = found.map_err(not_set_aside(&offsets))? else {
                return Ok(());
            };
            let reason = "an earlier leader may have acknowledged these records with acks=1 before it replicated them";
            set_aside(replication, slot, &topic, leader, first..offsets.end, reason).await
        }
    }
}

fn not_set_aside(offsets: &Range<Offset>) -> impl FnOnce(SetAsideError) -> Kept + use<> {
    let first = offsets.start;
    let last = offsets.end - 1;
    move |source| Kept::NotSetAside { first, last, source }
}

async fn set_aside<P: Platform>(
    replication: &Replication<P>,
    slot: &Slot,
    topic: &str,
    leader: NodeId,
    offsets: Range<Offset>,
    reason: &str,
) -> Result<(), Kept> {
    let first = offsets.start;
    let last = offsets.end - 1;
    let copied = setting_aside::copy(replication, slot, topic, offsets.clone()).await;
    if let Some(entry) = copied.map_err(not_set_aside(&offsets))? {
        tracing::error!(
            partition = %slot.key, %leader, file = %entry.path().display(),
            "offsets {first} to {last} are set aside: {reason}. `millrace set-aside` shows and dismisses them"
        );
    }
    Ok(())
}
