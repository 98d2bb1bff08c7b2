//! Reads objects back before a log is emptied that still has their records.
//!
//! The leader reads an object back when local retention releases its records. A log that is emptied before that may
//! have their last sound copy, because new replicas skip uploaded records.

use std::{ops::Range, rc::Rc, sync::Arc, time::Duration};

use millrace_cluster::metadata::{NodeId, tier::Catalog};
use millrace_engine::{LeaderEpoch, Offset, host::Host};

use super::{Replication, comparing::may_lose, node_calls, services::Platform, slot::Slot};
use crate::tiering::reads::{RemoteError, names};

/// Pause before an object is requested again.
pub(super) const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The result of reading objects back.
pub(super) enum Verdict {
    Sound,
    /// The store lacks the record at `from`, and perhaps later ones.
    Damaged {
        from: Offset,
        cause: RemoteError,
    },
}

/// A verdict holds only in this leader epoch, and for the records below this offset.
type Scope = (LeaderEpoch, Offset);

/// How far a follower is with the objects of its log.
#[derive(Default)]
pub(super) enum ReadBack {
    #[default]
    Idle,
    Running,
    Ended(Scope, Verdict),
    /// Damage at this offset was reported. If the log is still there, the object is read again: it may be back.
    Stopped(Scope, Offset),
}

/// The catalog, and the first of `offsets` that is uploaded and not released. `None` if there is no such offset, or
/// the topic's settings accept a loss.
pub(super) fn unreleased<P: Platform>(
    replication: &Replication<P>,
    slot: &Slot,
    offsets: Range<Offset>,
) -> Option<(Arc<Catalog>, Offset)> {
    let catalog = slot.catalog().filter(|catalog| catalog.has_records())?;
    let (context, from) = (
        &replication.context,
        offsets.start.max(catalog.start).max(catalog.released),
    );
    let is_exempt = (context.view().image.topic_by_id(&slot.key.topic)).is_none_or(|topic| may_lose(context, topic));
    (from < offsets.end.min(catalog.end) && !is_exempt).then_some((catalog, from))
}

/// Reads back the object with the record at `offset`, and returns its end. A leader repairs or reports a damaged one.
pub(super) async fn verify_object<P: Platform>(
    replication: &Replication<P>,
    slot: &Slot,
    catalog: &Catalog,
    offset: Offset,
) -> Result<Offset, RemoteError> {
    let _turn = replication.read_back_turn.acquire(1).await;
    let Some(object) = replication.remote.object_at(slot.key, catalog, offset).await? else {
        return Ok(catalog.end);
    };
    let verified = replication.remote.verify(slot.key, &object).await;
    if verified.as_ref().is_err_and(RemoteError::is_damage) {
        slot.damaged_object.set(Some(object));
    }
    verified.map(|()| object.end)
}

/// The first of `offsets` at which the replica on `node` has a sound record. `None` if there is none, or
/// the node does not respond.
pub(super) async fn first_on<P: Platform>(
    replication: &Rc<Replication<P>>,
    slot: &Slot,
    node: NodeId,
    offsets: Range<Offset>,
) -> Option<Offset> {
    let sound = node_calls::sound_batches(replication, node, slot.key, offsets.clone()).await;
    Some(sound.ok()?.batches.first()?.header.base_offset.max(offsets.start))
}

/// Reads back the unreleased objects with records at `offsets`, up to the first record from which one of the `others`
/// has them all. Waits while the store fails. `None` if the replica leaves this shard first, or the broker stops.
pub(super) async fn verify<P: Platform>(
    replication: &Rc<Replication<P>>,
    slot: &Slot,
    mut offsets: Range<Offset>,
    others: &[NodeId],
) -> Option<Verdict> {
    let (context, key, mut is_logged) = (&replication.context, slot.key, false);
    while let Some((catalog, from)) = unreleased(replication, slot, offsets.clone()) {
        if slot.partition.is_removed() || context.is_stopping() {
            return None;
        }
        for &node in others {
            let has = async |offset: Offset| first_on(replication, slot, node, offset..offset + 1).await.is_some();
            if has(from).await && has(offsets.end.min(catalog.end) - 1).await {
                return Some(Verdict::Sound);
            }
        }
        let cause = match verify_object(replication, slot, &catalog, from).await {
            Ok(end) => {
                offsets.start = end;
                continue;
            }
            Err(cause) => cause,
        };
        let view = context.view();
        let shares_store = names::shares_store(&view.image, view.me);
        let part_at = |catalog: &Catalog| catalog.parts.iter().find(|part| part.end > from).copied();
        // A repair or retention may have removed the object meanwhile.
        let is_named = slot.catalog().is_some_and(|now| part_at(&now) == part_at(&catalog));
        if cause.is_damage() && is_named && shares_store {
            return Some(Verdict::Damaged { from, cause });
        }
        if !std::mem::replace(&mut is_logged, true) {
            tracing::warn!(
                partition = %key, %from, error = %cause, shares_store,
                "cannot read an object back, so the log that has its records is not emptied yet; trying again"
            );
        }
        drop(view);
        context.sleep(RETRY_PAUSE).await;
    }
    Some(Verdict::Sound)
}

/// The verdict on a follower's records below `until` that `leader` lacks. `None` while a task reads them back: the
/// leader's requests for other partitions must not wait for that.
pub(super) fn poll<P: Platform>(
    replication: &Rc<Replication<P>>,
    slot: &Rc<Slot>,
    leader: NodeId,
    until: Offset,
) -> Option<Verdict> {
    let status = slot.partition.status();
    let mut offsets = status.log_start..status.log_end.min(until);
    if unreleased(replication, slot, offsets.clone()).is_none() {
        return Some(Verdict::Sound);
    }
    let scope = (slot.replica().epoch(), offsets.end);
    match slot.read_back.replace(ReadBack::Running) {
        ReadBack::Running => return None,
        ReadBack::Ended(of, verdict) if of == scope => {
            slot.read_back.replace(match verdict {
                Verdict::Sound => ReadBack::Ended(of, Verdict::Sound),
                Verdict::Damaged { from, .. } => ReadBack::Stopped(of, from),
            });
            return Some(verdict);
        }
        ReadBack::Stopped(of, from) if of == scope => offsets.start = from,
        _ => {
            tracing::info!(partition = %slot.key, below = %offsets.end, "checking the store before the log is emptied")
        }
    }
    let (host, replication, slot) = (&replication.context.host, Rc::clone(replication), Rc::clone(slot));
    host.spawn(async move {
        let verdict = verify(&replication, &slot, offsets, &[leader]).await;
        (slot.read_back).replace(verdict.map_or(ReadBack::Idle, |verdict| ReadBack::Ended(scope, verdict)));
    });
    None
}
