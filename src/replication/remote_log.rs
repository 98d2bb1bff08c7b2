//! A replica's log together with its catalog: the offsets that clients see, and what a new leader does
//! if its log does not continue the uploaded records.
//!
//! Invariants:
//! - The engine's log start is the *local start*. Clients get [`Slot::log_start`].
//! - A leader's log continues its catalog, so an offset has the same record in both tiers.

use std::{borrow::Cow, rc::Rc, sync::Arc, time::Duration};

use bytes::BytesMut;
use futures_lite::future;
use millrace_cluster::metadata::tier::{Catalog, Role};
use millrace_engine::{
    LeaderEpoch, Offset,
    kafka_batch::{Marker, Outcome},
    log::{EpochCache, LogState, OpenTransaction},
    shard::FetchedBatch,
};

use super::{Replication, services::Platform, slot::Slot};
use crate::error::BrokerError;

/// Pause after a failed attempt to refill a log.
const REFILL_PAUSE: Duration = Duration::from_secs(1);

impl Slot {
    /// The catalog, if the partition is tiered.
    pub(crate) fn catalog(&self) -> Option<Arc<Catalog>> {
        self.catalog.borrow().clone()
    }

    /// The first offset that clients can read, in either tier.
    pub(crate) fn log_start(&self) -> Offset {
        let local_start = self.partition.with_state(LogState::log_start);
        (self.catalog.borrow().as_ref()).map_or(local_start, |catalog| catalog.log_start(local_start))
    }

    /// The offset below which followers are to delete their records. A leader that has not copied
    /// uploaded records must not empty the disks of the others.
    pub(super) fn start_for_followers(&self, local_start: Offset) -> Offset {
        match &*self.catalog.borrow() {
            Some(catalog) if catalog.has_records() => local_start.min(catalog.released),
            _ => local_start,
        }
    }

    /// The leader epoch of a record in either tier, if it is known.
    pub(crate) fn epoch_of(&self, offset: Offset) -> Option<LeaderEpoch> {
        let uploaded = || self.catalog.borrow().as_ref()?.epoch_of(offset);
        uploaded().or_else(|| self.partition.with_state(|log| log.epochs.epoch_of(offset)))
    }

    /// The leader epochs of both tiers, given those of the `local` log.
    pub(super) fn epochs<'a>(&self, local: &'a EpochCache) -> Cow<'a, EpochCache> {
        let Some(catalog) = self.catalog() else {
            return Cow::Borrowed(local);
        };
        let mut epochs = EpochCache::default();
        for known in catalog.epochs.iter().copied().chain(local.iter()) {
            epochs.note(known.epoch, known.start);
        }
        // A catalog forgets old epochs, which a long local log may still have.
        match local.first().zip(epochs.first()) {
            Some((own, uploaded)) if own.start < uploaded.start => Cow::Borrowed(local),
            _ => Cow::Owned(epochs),
        }
    }

    /// As [`EpochCache::common_end`], for both tiers.
    pub(crate) fn common_end(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        (self.partition).with_state(|log| self.epochs(&log.epochs).common_end(epoch, log.log_end()))
    }
}

/// Gives a replica the catalog of the latest metadata.
pub(super) fn follow<P: Platform>(replication: &Replication<P>, slot: &Slot) {
    let view = replication.context.view();
    let catalog = view.image.catalogs().get(&slot.key).filter(|c| c.role == Role::Tier);
    if slot.catalog.replace(catalog.cloned()).is_some() && catalog.is_none() {
        replication.remote.forget();
    }
}

/// The transactions that a refill has left open.
fn left_open(catalog: &Catalog, log: &LogState) -> Vec<OpenTransaction> {
    let open = log.transactions.open();
    open.filter(|open| open.first_offset < catalog.end).collect()
}

/// The catalog, if the log must change before this replica can lead.
pub(super) fn unmet_catalog<P: Platform>(replication: &Replication<P>, slot: &Slot) -> Option<Arc<Catalog>> {
    let catalog = replication.context.view().image.catalogs().get(&slot.key).cloned()?;
    let is_unmet = slot.partition.with_state(|log| match catalog.role {
        Role::Tier => !catalog.is_continued_by(log),
        Role::Refill => log.log_end() < catalog.next_offset() || !left_open(&catalog, log).is_empty(),
        _ => false,
    });
    is_unmet.then_some(catalog)
}

/// Changes the log of a replica that is elected for `epoch` until it meets its catalog. The caller has the
/// slot's turn. Returns early if `is_due` ends, or the log fails.
pub(super) async fn meet_catalog<P: Platform>(
    replication: &Replication<P>,
    slot: &Rc<Slot>,
    epoch: LeaderEpoch,
    is_due: impl Fn() -> bool,
) {
    let (context, mut logged) = (&replication.context, String::new());
    while let Some(catalog) = unmet_catalog(replication, slot) {
        if !is_due() || slot.partition.check_healthy().is_err() {
            return;
        }
        let step = match catalog.role {
            Role::Refill => refill(replication, slot, epoch, &catalog).await,
            _ => give_way(replication, slot, &catalog).await,
        };
        if let Some(error) = step.err().filter(|_| is_due()) {
            if std::mem::replace(&mut logged, error.to_string()) != logged {
                tracing::error!(partition = %slot.key, %error, "cannot continue the records in the object store yet");
            }
            future::or(context.sleep(REFILL_PAUSE), deposed(slot, epoch)).await;
        }
    }
}

/// Waits until a replica is no longer elected for `epoch`. The next leader's requests then wait for the
/// slot's turn, and those of other partitions behind them.
async fn deposed(slot: &Slot, epoch: LeaderEpoch) {
    let is_over = || (!slot.replica().is_elected(epoch)).then_some(());
    slot.partition.waits.events.wait(is_over).await;
}

/// Empties a log that ends before the uploaded records do, or that has others in their place. Uploaded
/// records are committed, so it has nothing that they lack.
async fn give_way<P: Platform>(
    replication: &Replication<P>,
    slot: &Slot,
    catalog: &Catalog,
) -> Result<(), BrokerError> {
    let (status, at) = (slot.partition.status(), catalog.next_offset());
    if status.log_start < status.log_end {
        tracing::warn!(
            partition = %slot.key, log_end = %status.log_end, %at,
            "the log of a new leader lacks records that are in the object store: it is emptied, and goes on after them"
        );
    }
    Ok(replication.context.engine.restart_at(&slot.partition, at).await?)
}

/// Appends the next chunk of a backup. After the last one, ends the transactions whose markers are
/// beyond the backup.
async fn refill<P: Platform>(
    replication: &Replication<P>,
    slot: &Slot,
    epoch: LeaderEpoch,
    catalog: &Catalog,
) -> Result<(), BrokerError> {
    let (context, remote, key) = (&replication.context, &replication.remote, slot.key);
    let (engine, status) = (&context.engine, slot.partition.status());
    let wanted = status.log_end.max(catalog.start).min(catalog.end - 1);
    let download = async {
        let Some((object, chunk)) = remote
            .chunk_at(key, catalog, wanted)
            .await?
            .filter(|_| catalog.has_records())
        else {
            return Ok(None);
        };
        Ok(Some((remote.batches(key, &object, &chunk).await?, chunk)))
    };
    let given_up = async {
        deposed(slot, epoch).await;
        Err(BrokerError::NotLeader)
    };
    let Some((bytes, chunk)) = future::or(download, given_up).await? else {
        return Ok(engine.restart_at(&slot.partition, catalog.next_offset()).await?);
    };
    let (mut bytes, end) = if status.log_end < catalog.end {
        (bytes, chunk.end)
    } else {
        let open = slot.partition.with_state(|log| left_open(catalog, log));
        let mut markers = BytesMut::new();
        for (open, offset) in open.iter().zip(status.log_end.0..) {
            let is_aborted =
                (chunk.aborted.iter()).any(|a| a.producer_id == open.producer_id && a.marker >= catalog.end);
            let marker = Marker {
                producer_id: open.producer_id,
                producer_epoch: open.producer_epoch,
                coordinator_epoch: 0,
                outcome: if is_aborted { Outcome::Abort } else { Outcome::Commit },
                bumps_epoch: false,
            };
            markers.extend_from_slice(&offset.to_be_bytes());
            markers.extend_from_slice(&marker.to_batch(context.wall_ms())[size_of::<Offset>()..]);
        }
        (markers.freeze(), status.log_end + open.len() as i64)
    };
    let permit = engine.admit(bytes.len()).await;
    let mut batches = Vec::new();
    while let Some(batch) = FetchedBatch::take(&mut bytes)? {
        // An earlier leader may have replicated a part of the chunk.
        if batch.end_offset() > status.log_end.max(catalog.start) {
            batches.push(batch);
        }
    }
    let first = batches.first().map_or(end - 1, FetchedBatch::base_offset);
    if status.log_start == status.log_end && status.log_end != first {
        engine.restart_at(&slot.partition, first).await?;
    }
    let from = slot.partition.status().log_end;
    engine.append_mirrored(key, epoch, from..end, batches, permit)?;
    Ok(slot.partition.wait_durable(end).await?)
}
