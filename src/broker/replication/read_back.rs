//! Reads objects back before a log is emptied that still has their records.
//!
//! The leader reads an object back when local retention releases its records. A log that is emptied before that may
//! have their last sound copy, because new replicas skip uploaded records.

use std::{ops::Range, rc::Rc, sync::Arc, time::Duration};

use millrace_cluster::metadata::tier::Catalog;
use millrace_engine::{LeaderEpoch, Offset, host::Host};

use super::{Replication, comparing::may_lose, services::Platform, slot::Slot};
use crate::remote::RemoteError;

/// Pause before an object is requested again.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The result of reading objects back.
#[derive(Clone, Debug)]
pub(crate) enum Verdict {
    Sound,
    /// The store lacks the record at `from`, and perhaps later ones.
    Damaged {
        from: Offset,
        cause: RemoteError,
    },
}

/// How far a follower is with the objects of its log.
#[derive(Default)]
pub(super) enum ReadBack {
    #[default]
    Idle,
    Running,
    /// The verdict holds only in this leader epoch, and for these offsets.
    Ended(LeaderEpoch, Range<Offset>, Verdict),
}

/// The catalog, and the first of `offsets` that is uploaded and not released. `None` if there is no such offset, or
/// the topic's settings accept a loss.
fn unreleased<P: Platform>(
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

/// Reads back the unreleased objects with records at `offsets`, and waits while the store fails. `None` if the
/// replica leaves this shard first, or the broker stops.
pub(crate) async fn verify<P: Platform>(
    replication: &Replication<P>,
    slot: &Slot,
    mut offsets: Range<Offset>,
) -> Option<Verdict> {
    let (context, remote, key) = (&replication.context, &replication.remote, slot.key);
    let mut is_logged = false;
    while let Some((catalog, from)) = unreleased(replication, slot, offsets.clone()) {
        if slot.partition.is_removed() || context.is_stopping() {
            return None;
        }
        let read = async {
            let _turn = replication.read_back_turn.acquire(1).await;
            match remote.object_at(key, &catalog, from).await? {
                Some(object) => remote.verify(key, &object).await.map(|()| object.end),
                None => Ok(catalog.end),
            }
        };
        let part_at = |catalog: &Catalog| catalog.parts.iter().find(|part| part.end > from).copied();
        match read.await {
            Ok(end) => offsets.start = end,
            // A repair or retention may have removed the object meanwhile.
            Err(cause) if cause.is_damage() && slot.catalog().is_none_or(|now| part_at(&now) != part_at(&catalog)) => {}
            Err(cause) if cause.is_damage() => return Some(Verdict::Damaged { from, cause }),
            Err(error) => {
                if !std::mem::replace(&mut is_logged, true) {
                    tracing::warn!(
                        partition = %key, %from, %error,
                        "cannot read an object back, and a log that has its records is not emptied before; trying again"
                    );
                }
                context.sleep(RETRY_PAUSE).await;
            }
        }
    }
    Some(Verdict::Sound)
}

/// The verdict on the records below `until` of a follower in `epoch`. `None` while a task reads them back: the
/// leader's requests for other partitions must not wait for that.
pub(super) fn poll<P: Platform>(
    replication: &Rc<Replication<P>>,
    slot: &Rc<Slot>,
    epoch: LeaderEpoch,
    until: Offset,
) -> Option<Verdict> {
    let status = slot.partition.status();
    let offsets = status.log_start..status.log_end.min(until);
    if unreleased(replication, slot, offsets.clone()).is_none() {
        return Some(Verdict::Sound);
    }
    match &*slot.read_back.borrow() {
        ReadBack::Running => return None,
        ReadBack::Ended(of, read, verdict) if (*of, read) == (epoch, &offsets) => return Some(verdict.clone()),
        _ => {}
    }
    tracing::info!(partition = %slot.key, below = %offsets.end, "reading objects back before the log is emptied");
    slot.read_back.replace(ReadBack::Running);
    let (host, replication, slot) = (&replication.context.host, Rc::clone(replication), Rc::clone(slot));
    host.spawn(async move {
        let verdict = verify(&replication, &slot, offsets.clone()).await;
        (slot.read_back).replace(verdict.map_or(ReadBack::Idle, |verdict| ReadBack::Ended(epoch, offsets, verdict)));
    });
    None
}
