//! A replica's log together with its catalog: the offsets that clients see, and what a new leader does
//! if its log does not continue the uploaded records.
//!
//! Invariants:
//! - The engine's log start is the *local start*. Clients get [`Slot::log_start`].
//! - A leader's log continues its catalog, so an offset has the same record in both tiers.
//! - A compacted log gets the records of its backup back under their own leader epochs, so it then
//!   continues that catalog too.
//! - The leader of a topic that was restored under a new id knows no sequence number of the old topic.

use std::{borrow::Cow, collections::hash_map::Entry, rc::Rc, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use futures_lite::future;
use millrace_cluster::metadata::{
    points::Tail,
    rows,
    tier::{Catalog, Role},
};
use millrace_engine::{
    LeaderEpoch, Offset, StorageError,
    kafka_batch::{Marker, Outcome},
    log::{Aborted, EpochCache, LogState, OpenTransaction},
    shard::FetchedBatch,
};

use super::{Replication, cuts, read_back, services::Platform, slot::Slot, uploaded_producers};
use crate::{
    error::BrokerError,
    tiering::reads::{
        RemoteError,
        format::{self, Chunk},
    },
};

/// Pause after a failed attempt to refill a log.
const REFILL_PAUSE: Duration = Duration::from_secs(1);

impl Slot {
    /// The catalog, if the partition is tiered.
    pub fn catalog(&self) -> Option<Arc<Catalog>> {
        self.catalog.borrow().clone()
    }

    /// The first offset that clients can read, in either tier.
    pub fn log_start(&self) -> Offset {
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

    /// The offset below which this replica may upload committed records.
    pub(crate) fn upload_limit(&self) -> Offset {
        self.replica()
            .leader()
            .map_or(Offset::MAX, |leader| leader.upload_limit())
    }

    /// The leader epoch of a record in either tier, if it is known.
    pub(crate) fn epoch_of(&self, offset: Offset) -> Option<LeaderEpoch> {
        let uploaded = || self.catalog.borrow().as_ref()?.epoch_of(offset);
        uploaded().or_else(|| self.partition.with_state(|log| log.epochs.epoch_of(offset)))
    }

    /// The leader epochs of both tiers, given those of the `local` log.
    pub(crate) fn epochs<'a>(&self, local: &'a EpochCache) -> Cow<'a, EpochCache> {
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

/// The transactions that a refill up to `end` has left open.
fn left_open(end: Offset, log: &LogState) -> Vec<OpenTransaction> {
    let open = log.transactions.open();
    open.filter(|open| open.first_offset < end).collect()
}

/// The tail of a restored partition, if the log lacks records of it or the aborts after it.
fn unmet_tail<P: Platform>(replication: &Replication<P>, slot: &Slot) -> Option<Tail> {
    let tail = replication.context.view().image.row(&rows::TAIL.of(slot.key))?;
    let lacks = |log: &LogState| log.log_end() < tail.end || !left_open(tail.end, log).is_empty();
    slot.partition.with_state(lacks).then_some(tail)
}

/// What a compacted log needs of its backup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Need {
    Nothing,
    /// It has the backup's first records, and no others.
    Rest,
    /// It may have records that were never committed, in place of the backup's.
    All,
}

/// `latest` is the leader epoch of the log's last record, if it has one.
fn need(catalog: &Catalog, log_end: Offset, latest: Option<LeaderEpoch>, has_left_open: bool) -> Need {
    let Some(last) = catalog.epochs.last().filter(|_| catalog.has_records()) else {
        return Need::Nothing;
    };
    match latest {
        // A later leader has appended to it, and the backup does not have those records.
        Some(latest) if latest > last.epoch => Need::Nothing,
        Some(_) if log_end <= catalog.start => Need::All,
        Some(latest) if catalog.epoch_of(log_end.min(catalog.end) - 1) != Some(latest) => Need::All,
        _ if log_end < catalog.end || has_left_open => Need::Rest,
        _ => Need::Nothing,
    }
}

fn latest_epoch(log: &LogState) -> Option<LeaderEpoch> {
    log.epochs.latest().filter(|_| log.log_start() < log.log_end())
}

fn need_of<P: Platform>(replication: &Replication<P>, slot: &Slot, catalog: &Catalog) -> Need {
    // A mirror fetches the markers of its transactions again.
    let is_copy = (replication.context.view().image.mirrored().guard_of(&slot.key.topic)).is_some();
    slot.partition.with_state(|log| {
        let has_left_open = !is_copy && !left_open(catalog.end, log).is_empty();
        need(catalog, log.log_end(), latest_epoch(log), has_left_open)
    })
}

/// Whether only the backup can have what this replica lacks. Any other replica that is in sync or eligible has
/// more. An operator who turns the backup off gives it up.
fn relies_on_backup<P: Platform>(replication: &Replication<P>, slot: &Slot) -> bool {
    let (context, view) = (&replication.context, replication.context.view());
    (view.image.find(&slot.key.topic, slot.key.partition)).is_some_and(|(topic, p)| {
        let is_alone = p.isr.iter().chain(&p.elr).all(|node| *node == view.me);
        is_alone && context.wants_backup(topic) && replication.remote.store().is_ok()
    })
}

/// The catalog, if the log must change before this replica can lead.
pub(super) fn unmet_catalog<P: Platform>(replication: &Replication<P>, slot: &Slot) -> Option<Arc<Catalog>> {
    let catalog = replication.context.view().image.catalogs().get(&slot.key).cloned()?;
    let is_unmet = match catalog.role {
        Role::Tier => slot.partition.with_state(|log| !catalog.is_continued_by(log)),
        Role::Refill => (slot.partition)
            .with_state(|log| log.log_end() < catalog.next_offset() || !left_open(catalog.end, log).is_empty()),
        Role::Backup => need_of(replication, slot, &catalog) != Need::Nothing && relies_on_backup(replication, slot),
        _ => false,
    };
    (is_unmet || unmet_tail(replication, slot).is_some()).then_some(catalog)
}

/// Changes the log of a replica that is elected for `epoch` until it meets its catalog. The caller has the
/// slot's turn. Returns early if `is_due` ends, or the log fails.
pub(super) async fn meet_catalog<P: Platform>(
    replication: &Rc<Replication<P>>,
    slot: &Rc<Slot>,
    epoch: LeaderEpoch,
    is_due: impl Fn() -> bool,
) {
    let (context, mut logged) = (&replication.context, String::new());
    // A catalog forgets old epochs, so it cannot tell the first steps of a refill from other records.
    let mut is_refilling = false;
    while let Some(catalog) = unmet_catalog(replication, slot) {
        if !is_due() || slot.partition.check_healthy().is_err() {
            break;
        }
        let is_continued =
            || catalog.role != Role::Tier || slot.partition.with_state(|log| catalog.is_continued_by(log));
        let step = match catalog.role {
            _ if let Some(tail) = unmet_tail(replication, slot).filter(|_| is_continued()) => {
                refill(replication, slot, epoch, (&tail.objects, Some(&tail))).await
            }
            Role::Backup if !is_refilling && need_of(replication, slot, &catalog) == Need::All => {
                make_room(replication, slot, epoch, &catalog).await
            }
            Role::Backup | Role::Refill => {
                if !std::mem::replace(&mut is_refilling, true) && catalog.role == Role::Backup {
                    tracing::warn!(
                        partition = %slot.key, log_end = %slot.partition.status().log_end, end = %catalog.end,
                        "the log of a new leader lacks records of its backup, and is refilled before it serves. To \
                         give the backup up, set remote.storage.backup=false"
                    );
                }
                refill(replication, slot, epoch, (&catalog, None)).await
            }
            _ => give_way(replication, slot, epoch, &catalog).await,
        };
        if let Some(error) = step.err().filter(|_| is_due()) {
            if std::mem::replace(&mut logged, error.to_string()) != logged {
                tracing::error!(partition = %slot.key, %error, "cannot continue the records in the object store yet");
            }
            future::or(context.sleep(REFILL_PAUSE), deposed(slot, epoch)).await;
        }
    }
    slot.refill_damage.take();
}

/// Forgets the sequence numbers that a restored topic has from the old one. A producer that has kept running
/// counts from 0 again, or from beyond the restore point, so its batches would pass for duplicates or gaps.
/// Followers and recovery note the numbers of all batches, so every new leader must call this.
pub(super) fn forget_restored_producers<P: Platform>(replication: &Replication<P>, slot: &Slot) {
    if !slot.partition.with_state(|log| log.producers.is_empty())
        && let Some(end) = restored_end(replication, slot)
    {
        replication.context.engine.forget_producers_below(&slot.partition, end);
    }
}

/// The offset after the records that a partition was restored with.
fn restored_end<P: Platform>(replication: &Replication<P>, slot: &Slot) -> Option<Offset> {
    let mut by_topic = replication.restored_ends.borrow_mut();
    let ends = match by_topic.entry(slot.key.topic) {
        Entry::Occupied(known) => known.into_mut(),
        Entry::Vacant(unknown) => {
            let view = replication.context.view();
            let origin = view.image.row(&rows::TOPIC_ORIGIN.of(slot.key.topic))?;
            let partitions = origin.topic.partitions.iter();
            unknown.insert(partitions.map(|restored| Offset(restored.end_offset)).collect())
        }
    };
    ends.get(slot.key.partition as usize).copied()
}

/// Waits until a replica is no longer elected for `epoch`. The next leader's requests then wait for the
/// slot's turn, and those of other partitions behind them.
async fn deposed(slot: &Slot, epoch: LeaderEpoch) {
    let is_over = || (!slot.replica().is_elected(epoch)).then_some(());
    slot.partition.waits.events.wait(is_over).await;
}

fn offline(kept: cuts::Kept) -> StorageError {
    StorageError::Offline {
        cause: kept.to_string(),
    }
}

/// Empties a log, after it has set aside the records that it has in place of the catalog's.
async fn restart<P: Platform>(
    replication: &Replication<P>,
    slot: &Slot,
    catalog: &Catalog,
    at: Offset,
) -> Result<(), BrokerError> {
    cuts::before_refill(replication, slot, catalog).await.map_err(offline)?;
    Ok(replication.context.engine.restart_at(&slot.partition, at).await?)
}

/// Empties a log that ends before the uploaded records do, or that has others in their place.
async fn give_way<P: Platform>(
    replication: &Rc<Replication<P>>,
    slot: &Slot,
    epoch: LeaderEpoch,
    catalog: &Catalog,
) -> Result<(), BrokerError> {
    let (status, at) = (slot.partition.status(), catalog.next_offset());
    let given_up = async {
        deposed(slot, epoch).await;
        None
    };
    // After a disk has lost its last writes, a clean election can choose a replica that lacks uploaded records.
    let me = replication.context.shared.node_id;
    let partition = replication
        .context
        .view()
        .image
        .partition(&slot.key.topic, slot.key.partition)
        .cloned();
    let in_sync = Vec::from_iter(partition.into_iter().flat_map(|p| p.isr).filter(|node| *node != me));
    let verify = read_back::verify(replication, slot, status.log_start..status.log_end, &in_sync);
    let verdict = future::or(given_up, verify).await.ok_or(BrokerError::NotLeader)?;
    (cuts::after_read_back(replication, slot, me, verdict).await).map_err(offline)?;
    // The first leader after a restore has an empty log too, but no producer of those records writes to it.
    let may_get_retries =
        status.log_end > Offset(0) || replication.context.view().image.last_unclean_election(&slot.key) == Some(epoch);
    let mut retriable = Vec::new();
    if may_get_retries {
        let given_up = async {
            deposed(slot, epoch).await;
            Err(BrokerError::NotLeader)
        };
        retriable = future::or(given_up, uploaded_producers::retriable(replication, slot.key, catalog)).await?;
    }
    if status.log_start < status.log_end {
        tracing::warn!(
            partition = %slot.key, log_end = %status.log_end, %at,
            "the log of a new leader lacks records that are in the object store: it is emptied, and goes on after them"
        );
    }
    restart(replication, slot, catalog, at).await?;
    Ok(replication
        .context
        .engine
        .adopt_producers(&slot.partition, &retriable)
        .await?)
}

/// Empties a compacted log that does not lead up to its backup, once all of the backup has been read back.
async fn make_room<P: Platform>(
    replication: &Replication<P>,
    slot: &Slot,
    epoch: LeaderEpoch,
    catalog: &Catalog,
) -> Result<(), BrokerError> {
    let (remote, key) = (&replication.remote, slot.key);
    let verify = async {
        for part in catalog.parts.iter().filter(|part| part.end > catalog.start) {
            let objects = remote.objects_of(key, part).await?;
            for object in objects.iter().filter(|object| object.end > catalog.start) {
                remote.verify(key, object).await?;
            }
        }
        Ok(())
    };
    let verify = async { verify.await.map_err(RemoteError::with_reason) };
    let given_up = async {
        deposed(slot, epoch).await;
        Err(BrokerError::NotLeader)
    };
    future::or(given_up, verify).await?;
    tracing::warn!(
        partition = %key, log_end = %slot.partition.status().log_end,
        "the log of a new leader does not lead up to the records of its backup: it is emptied, and refilled"
    );
    restart(replication, slot, catalog, catalog.start).await
}

/// What a step of a refill appends.
enum Next {
    Chunk(Bytes, Chunk),
    /// The operator has given up the records below this offset.
    Gap(Offset),
    Nothing,
}

/// Downloads the chunk with an offset.
async fn download<P: Platform>(
    replication: &Replication<P>,
    slot: &Slot,
    (catalog, offset): (&Catalog, Offset),
    skips_damage: bool,
) -> Result<Next, BrokerError> {
    let (remote, key) = (&replication.remote, slot.key);
    let Some(mut part) = (catalog.parts.iter().copied()).find(|part| part.end > offset && catalog.has_records()) else {
        return Ok(Next::Nothing);
    };
    let found = async {
        part = remote.object_at(key, catalog, offset).await?.unwrap_or(part);
        let Some((object, chunk)) = remote.chunk_at(key, catalog, offset).await? else {
            return Ok(Next::Nothing);
        };
        part.end = chunk.end;
        Ok::<_, RemoteError>(Next::Chunk(remote.batches(key, &object, &chunk).await?, chunk))
    };
    let found = found.await;
    let damage = found.as_ref().err().filter(|error| error.is_damage());
    if let Some(error) = damage.filter(|_| skips_damage) {
        tracing::error!(partition = %key, from = %offset, below = %part.end, "{error}; its records are given up");
        slot.refill_damage.take();
        return Ok(Next::Gap(part.end));
    }
    slot.refill_damage.replace(damage.map(ToString::to_string));
    found.map_err(RemoteError::with_reason)
}

/// Appends the next chunk of a backup, or of the objects of a tail. After the last one it ends the transactions that
/// are open. Those of a tail are aborted, and the others end as their markers beyond the backup say.
async fn refill<P: Platform>(
    replication: &Replication<P>,
    slot: &Slot,
    epoch: LeaderEpoch,
    (catalog, tail): (&Catalog, Option<&Tail>),
) -> Result<(), BrokerError> {
    let (context, key) = (&replication.context, slot.key);
    let (engine, status) = (&context.engine, slot.partition.status());
    let until = tail.map_or(catalog.end, |tail| tail.end);
    let wanted = status.log_end.max(catalog.start).min(until - 1);
    let given_up = async {
        deposed(slot, epoch).await;
        Err(BrokerError::NotLeader)
    };
    let download = download(
        replication,
        slot,
        (catalog, wanted),
        tail.is_some_and(|tail| tail.skips_damage),
    );
    let (bytes, chunk_end, aborted) = match future::or(download, given_up).await? {
        Next::Chunk(bytes, chunk) => (bytes, chunk.end, chunk.aborted),
        Next::Gap(end) => (Bytes::new(), end, Vec::new()),
        Next::Nothing => return Ok(engine.restart_at(&slot.partition, catalog.next_offset()).await?),
    };
    let (mut bytes, end) = if status.log_end < until {
        (bytes, chunk_end.min(until))
    } else {
        let open = slot.partition.with_state(|log| left_open(until, log));
        let mut markers = BytesMut::new();
        for (open, offset) in open.iter().zip(status.log_end.0..) {
            let is_aborted =
                tail.is_some() || (aborted.iter()).any(|a| a.producer_id == open.producer_id && a.marker >= until);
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
    // Other replicas may still have the records of this cluster's own backup, and compare logs by epochs.
    let keeps_epochs = catalog.role == Role::Backup && status.log_end < catalog.end;
    let mut runs: Vec<(LeaderEpoch, Vec<FetchedBatch>)> = Vec::new();
    let mut latest = slot.partition.with_state(latest_epoch);
    let [queue, ..] = engine.memory();
    let mut run_memory = 0;
    while let Some(batch) = FetchedBatch::take(&mut bytes)? {
        // An earlier leader may have replicated a part of the chunk.
        if batch.end_offset() <= status.log_end.max(catalog.start) || batch.base_offset() >= end {
            continue;
        }
        let stored = format::batches(batch.payload()).next().transpose()?;
        // Aborted records would count as committed if their marker were in an object that is skipped.
        let is_aborted = |stored: &format::Served| {
            let covers = |a: &Aborted| {
                a.producer_id == stored.info.producer_id && (a.first_offset..a.marker).contains(&stored.base)
            };
            stored.info.is_transactional() && status.log_end < until && aborted.iter().any(covers)
        };
        if catalog.role == Role::Refill && stored.as_ref().is_some_and(is_aborted) {
            continue;
        }
        latest = latest.max(stored.map(|stored| stored.epoch));
        let epoch = latest.filter(|_| keeps_epochs).unwrap_or(epoch);
        let memory = FetchedBatch::memory_for(batch.payload().len()) as u64;
        run_memory += memory;
        match (runs.last_mut()).filter(|(of_run, _)| *of_run == epoch && run_memory <= queue.limit) {
            Some((_, batches)) => batches.push(batch),
            None => {
                runs.push((epoch, vec![batch]));
                run_memory = memory;
            }
        }
    }
    let first = runs.first().map_or(end - 1, |(_, batches)| batches[0].base_offset());
    let ends: Vec<_> = (runs.iter().skip(1).map(|(_, batches)| batches[0].base_offset())).collect();
    if runs.is_empty() {
        runs.push((latest.filter(|_| keeps_epochs).unwrap_or(epoch), Vec::new()));
    }
    // Missing records become a gap. The log of a tiered partition must begin where its catalog ends, and a group
    // whose offset is before the log start would be reset.
    let start = status.log_end.max(catalog.start).min(first);
    if status.log_start == status.log_end && status.log_end != start {
        engine.restart_at(&slot.partition, start).await?;
    }
    for ((epoch, batches), end) in runs.into_iter().zip(ends.into_iter().chain([end])) {
        let permit = engine
            .admit(batches.iter().map(|batch| batch.payload().len()).sum())
            .await;
        let from = slot.partition.status().log_end;
        engine.append_mirrored(key, epoch, from..end, batches, permit)?;
    }
    Ok(slot.partition.wait_durable(end).await?)
}

#[cfg(test)]
mod tests {
    use millrace_cluster::metadata::tier::TierPart;
    use millrace_engine::log::epoch_cache::EpochStart;

    use super::*;

    #[test]
    fn a_log_is_refilled_unless_it_has_its_backup_or_later_records() {
        let (mut catalog, mut object) = (Catalog::default().emptied(Role::Backup), TierPart::default());
        (object.base, object.end) = (Offset(10), Offset(100));
        let epochs = [(2, 10), (5, 60)].map(|(epoch, start)| EpochStart {
            epoch: LeaderEpoch(epoch),
            start: Offset(start),
        });
        assert_eq!(need(&catalog, Offset(0), None, false), Need::Nothing);
        catalog.append(object, &epochs);
        for (log_end, latest, has_left_open, expected) in [
            (0, None, false, Need::Rest),
            (60, Some(2), false, Need::Rest),
            (99, Some(5), false, Need::Rest),
            (100, Some(5), true, Need::Rest),
            (8, Some(2), false, Need::All),
            (61, Some(2), false, Need::All),
            (150, Some(4), false, Need::All),
            (100, Some(5), false, Need::Nothing),
            (150, Some(5), false, Need::Nothing),
            (150, None, false, Need::Nothing),
            (20, Some(6), true, Need::Nothing),
        ] {
            let found = need(&catalog, Offset(log_end), latest.map(LeaderEpoch), has_left_open);
            assert_eq!(found, expected, "{log_end} {latest:?}");
        }
    }
}
