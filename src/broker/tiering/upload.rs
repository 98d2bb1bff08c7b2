//! Copies a leader's records to the store. Uploads go by offsets, because replicas cut their segments
//! differently.

use std::{ops::Range, rc::Rc, time::Duration};

use bytes::Bytes;
use millrace_cluster::metadata::tier::{Catalog, OBJECTS_MAX, ObjectId, Role, TierPart};
use millrace_engine::{
    Offset,
    host::Host,
    log::{LogState, epoch_cache::EpochStart},
    sync::Permit,
};
use millrace_settings::TopicTiering;

use super::{
    erasure::Erasure,
    error::TierError,
    state::bytes_from,
    upkeep::{Led, Wanted},
};
use crate::{
    error::BrokerError,
    node::services::NodePlatform,
    tiering::reads::{
        format::{self, CHUNK_BYTES, Chunk},
        names,
    },
};

/// Objects that one change of a catalog adds.
const OBJECTS_AT_ONCE: usize = 8;
/// The more of so many objects a partition has, the less a short local retention shortens the upload
/// interval. An object each second would reach [`OBJECTS_MAX`] within two weeks.
const MANY_OBJECTS: f64 = 10_000.0;

/// Intervals between two looks, within which the steward sees a catalog although it writes a backup meanwhile.
const SEEN_INTERVALS: u32 = 5;

/// An object in memory.
pub(super) struct Built {
    pub(super) part: TierPart,
    epochs: Vec<EpochStart>,
    /// The offset after its last batch of a transaction.
    transactional_end: Offset,
    pub(super) content: Vec<Bytes>,
    pub(super) memory: Permit,
}

/// Records that are due for an upload.
#[derive(Clone, Copy)]
struct Due {
    until: Offset,
    /// The last object may be small.
    is_all: bool,
}

/// The end of the records that `remote.copy.lag.*` lets go. They wait in whole segments.
fn lagged_end(log: &LogState, settings: &TopicTiering, now_ms: i64) -> Offset {
    let mut end = log.log_end();
    let mut closed_ms = log.last_append_ms().unwrap_or(now_ms);
    for segment in log.segments().iter().rev() {
        let age = Duration::from_millis(now_ms.saturating_sub(closed_ms).try_into().unwrap_or(0));
        if settings.copy_lag.is_some_and(|lag| age >= lag)
            || (settings.copy_lag_bytes).is_some_and(|lag| bytes_from(log, end) >= lag)
        {
            break;
        }
        (end, closed_ms) = (segment.base, segment.created_ms);
    }
    end
}

/// A time by which these offsets were appended. `None` if a segment of theirs lacks it.
fn appended_by(log: &LogState, offsets: Range<Offset>) -> Option<i64> {
    let segments = &log.segments()[log.segment_index(offsets.start)?..=log.segment_index(offsets.end - 1)?];
    let times = segments.iter().map(|segment| segment.appended_ms);
    times.clone().max().filter(|_| times.clone().all(|time_ms| time_ms > 0))
}

/// The end of the last segment that the cleaner has written.
fn rewritten_end(log: &LogState) -> Offset {
    let last = (log.segments().windows(2)).rfind(|pair| log.cleaning.generation_of(pair[0].base) > 0);
    last.map_or(Offset(0), |pair| pair[1].base)
}

impl<P: NodePlatform> Led<P> {
    /// Uploads the next objects of a tiered partition, if they are due.
    pub(super) async fn upload(&self, wanted: &Wanted) -> Result<(), TierError> {
        let (catalog, settings, now_ms) = (self.catalog(), &wanted.tiering, self.tiering.context.wall_ms());
        let limit = match settings.is_copy_disabled {
            true => Offset(0),
            false => self.slot.partition.with_state(|log| lagged_end(log, settings, now_ms)),
        };
        let sooner = (settings.local_retention, settings.local_retention_bytes);
        let Some(due) = self.due(&catalog, limit.min(self.slot.upload_limit()), sooner) else {
            return Ok(());
        };
        let mut next = Catalog::clone(&catalog);
        self.add_objects(&mut next, due).await?;
        self.commit_upload(next, due, now_ms).await
    }

    /// Brings the backup of a partition up to date, if that is due. A backup is replaced only by a
    /// complete one, from a log that continues it.
    pub(super) async fn back_up(&self) -> Result<(), TierError> {
        let (catalog, partition, now_ms) = (self.catalog(), &self.slot.partition, self.tiering.context.wall_ms());
        let (log_end, end) = (partition.status().log_end, catalog.end);
        if log_end < end {
            return Err(TierError::BehindBackup { log_end, end });
        }
        let is_continued = partition.with_state(|log| catalog.is_continued_by(log));
        let is_inherited = names::is_inherited_backup(&self.tiering.context.view().image, &catalog);
        if !is_continued && catalog.has_records() && !is_inherited {
            return Err(TierError::BesideBackup { end });
        }
        // A restore point must not wait for a whole new backup.
        let is_awaited = (self.slot.owed.get()).is_some_and(|(owed, _)| owed > catalog.next_offset());
        let is_bloated = catalog.bytes() > 2 * partition.size_bytes() + 2 * self.tiering.object_bytes;
        let is_void = is_inherited || is_bloated && !is_awaited || self.progress.scrub.problem().is_some();
        let erasure = match is_void || is_awaited {
            true => Erasure::Nothing,
            false => self.due_erasure(&catalog).await?,
        };
        if let Erasure::FirstObject(first) = erasure {
            self.progress.first_object.take();
            self.check_store().await?;
            return self.replace_object(&first, catalog.start, now_ms).await;
        }
        let is_void = is_void || erasure == Erasure::All;
        if self.due(&catalog, Offset::MAX, (None, None)).is_none() && !is_void {
            return Ok(());
        }
        // The cleaner may have removed a tombstone that the backup lacks, or a record whose successor it lacks.
        let replaced_below = || partition.with_state(|log| log.cleaning.replaced_below());
        let is_sound = replaced_below() <= end && is_continued;
        let mut next = match is_sound && !is_void {
            true => Catalog::clone(&catalog),
            false => catalog.emptied(Role::Backup),
        };
        let generation = (!next.has_records()).then(|| self.latest_generation());
        next.delete_below(self.backup_start(&next));
        let (mut until, is_all) = (partition.last_stable_offset().max(end), true);
        while next.next_offset() < until {
            self.add_objects(&mut next, Due { until, is_all }).await?;
            until = until.max(replaced_below());
        }
        let cleaned_end = partition.with_state(rewritten_end).max(replaced_below());
        next.cleaned_end = next.cleaned_end.max(cleaned_end);
        // The cleaner makes plain records of committed ones.
        if catalog.transactional_end.max(next.transactional_end) > Offset(0) {
            next.transactional_end = next.transactional_end.max(cleaned_end.min(next.end));
        }
        if generation.is_some() {
            self.progress.first_object.take();
        }
        self.commit_upload(next, Due { until, is_all }, now_ms).await?;
        self.progress.backed_up_generation.update(|known| generation.or(known));
        Ok(())
    }

    /// The offset below which a backup is to drop its records. It keeps deleted ones until a cut has them.
    pub(super) fn backup_start(&self, catalog: &Catalog) -> Offset {
        let (start, now) = (self.local_start(), self.tiering.context.host.uptime());
        let is_awaited =
            (self.slot.owed.get()).is_some_and(|(owed, until)| owed > catalog.next_offset() || now < until);
        match is_awaited && start <= catalog.end {
            true => catalog.start,
            false => start,
        }
    }

    /// Records are due once their segment is closed, they fill an object, a restore point waits for them, or they
    /// have waited for the upload interval. A smaller local retention, by time or by size, makes that `sooner`.
    fn due(&self, catalog: &Catalog, limit: Offset, sooner: (Option<Duration>, Option<u64>)) -> Option<Due> {
        let (tiering, progress) = (&self.tiering, &self.progress);
        let (now_ms, interval) = (tiering.context.wall_ms(), tiering.settings.upload_interval);
        let least = interval
            .mul_f64((catalog.objects() as f64 / MANY_OBJECTS).min(1.0))
            .min(interval);
        if progress.current_ms.get().is_none() {
            progress
                .current_ms
                .set(catalog.parts.last().map(|last| last.appended_ms));
        }
        // A cut comes once an interval. An upload just before it would double the number of objects.
        let owed = self.slot.owed.get().map(|(end, _)| end);
        let longest = interval.saturating_add(owed.map_or(Duration::ZERO, |_| interval / 10));
        let due = self.slot.partition.with_state(|log| {
            let (from, until) = (
                catalog.next_offset().max(log.log_start()),
                log.last_stable_offset().min(limit),
            );
            if from >= log.high_watermark() {
                progress.current_ms.set(Some(now_ms));
            }
            // A clock that was set back must not stop uploads.
            let waited = Duration::from_millis(now_ms.abs_diff(progress.waiting_since(log, from)));
            let bytes = bytes_from(log, from).saturating_sub(bytes_from(log, until));
            let closed = log.segment_index(until).map(|index| log.segments()[index].base);
            let is_all = waited >= sooner.0.map_or(longest, |time| time.clamp(least, longest))
                || owed.is_some_and(|end| from < end)
                || sooner.1.is_some_and(|most| bytes >= most.max(CHUNK_BYTES as u64))
                || closed.is_some_and(|end| end > from);
            (from < until && (is_all || bytes >= tiering.object_bytes)).then_some(Due { until, is_all })
        });
        let since = progress.due_since.get().unwrap_or(tiering.context.host.uptime());
        progress.due_since.set(due.map(|_| since));
        due
    }

    async fn commit_upload(&self, next: Catalog, due: Due, began_ms: i64) -> Result<(), TierError> {
        let left = |log: &LogState| bytes_from(log, next.next_offset()).saturating_sub(bytes_from(log, due.until));
        let has_caught_up = self.slot.partition.with_state(left) < self.tiering.object_bytes;
        let end = next.next_offset();
        self.commit(next).await?;
        // The steward takes this catalog at one of its next looks.
        let seen_at = self.tiering.context.host.uptime() + self.tiering.settings.tiering_task_interval * SEEN_INTERVALS;
        let shorten = |(owed, until): (Offset, Duration)| (owed, if owed <= end { until.min(seen_at) } else { until });
        self.slot.owed.update(|owed| owed.map(shorten));
        if has_caught_up {
            self.progress.due_since.set(None);
            self.progress.current_ms.set(Some(began_ms));
        }
        Ok(())
    }

    /// Uploads at least one object, and adds those to `next`.
    async fn add_objects(&self, next: &mut Catalog, due: Due) -> Result<(), TierError> {
        let tiering = &self.tiering;
        if next.objects() >= OBJECTS_MAX {
            return Err(TierError::TooManyObjects);
        }
        self.check_store().await?;
        let mut puts = Vec::new();
        while puts.len() < OBJECTS_AT_ONCE {
            let from = next.next_offset().max(self.local_start());
            let is_small = self.slot.partition.with_state(|log| bytes_from(log, from)) < tiering.object_bytes;
            if !puts.is_empty() && (from >= due.until || is_small && !due.is_all) {
                break;
            }
            let base = if next.has_records() { next.end } else { from };
            if base < from {
                tracing::warn!(
                    partition = %self.slot.key, from = %base, below = %from,
                    "deleted records were never uploaded"
                );
            }
            match self.build(next, base, from..due.until, false).await {
                Ok(built) => {
                    next.append(built.part, &built.epochs);
                    next.transactional_end = next.transactional_end.max(built.transactional_end);
                    puts.push(self.put(built.part.id, built.content, built.memory).await);
                }
                // Damage further on is reported to the upload that begins there.
                Err(_) if !puts.is_empty() => break,
                Err(error) => return Err(error),
            }
        }
        for put in puts {
            put.await?;
        }
        self.write_next_page(next).await
    }

    /// Moves the latest objects of a catalog to a page, if that is due.
    async fn write_next_page(&self, next: &mut Catalog) -> Result<(), TierError> {
        let Some(mut parts) = next.next_page() else {
            return Ok(());
        };
        let mut objects = match self
            .tiering
            .remote
            .objects_of(self.slot.key, &next.parts[parts.start])
            .await
        {
            // A lost page must not stop uploads. The scrub rebuilds it.
            Err(error) if error.is_damage() => {
                parts.start += 1;
                vec![next.parts[parts.start]]
            }
            first => first?,
        };
        objects.extend(&next.parts[parts.start + 1..]);
        let page = self.write_page(next, objects).await?;
        next.parts.splice(parts, [page]);
        Ok(())
    }

    pub(super) async fn write_page(&self, next: &Catalog, objects: Vec<TierPart>) -> Result<TierPart, TierError> {
        let id = self.new_id(next);
        let content = format::encode_page(self.slot.key, id, objects.clone());
        let page = TierPart::page(id, content.len() as u32, &objects);
        self.put(id, vec![content], self.tiering.memory.nothing()).await.await?;
        // The page replaces the only list of objects whose records have left the disks, so it is read back.
        self.tiering.remote.objects_of(self.slot.key, &page).await?;
        Ok(page)
    }

    /// Uploads the records of a missing or altered object again, and commits that.
    pub(super) async fn repair(&self, lost: &TierPart) -> Result<(), TierError> {
        self.replace_object(lost, lost.base, lost.appended_ms).await
    }

    /// Replaces an object by one that begins at `base` and lacks the deleted records, and commits that.
    async fn replace_object(&self, old: &TierPart, base: Offset, appended_ms: i64) -> Result<(), TierError> {
        let mut next = Catalog::clone(&self.catalog());
        let offsets = old.base.max(next.start)..old.end;
        // A client may have deleted the records since the object was verified.
        if offsets.is_empty() {
            return Ok(());
        }
        let at = next.parts.partition_point(|part| part.end < old.end);
        let part = *next.parts.get(at).ok_or(TierError::Superseded)?;
        let mut objects = self.tiering.remote.objects_of(self.slot.key, &part).await?;
        let object = (objects.iter_mut().find(|object| object.id == old.id)).ok_or(TierError::Superseded)?;
        let mut built = self.build(&next, base, offsets, true).await?;
        (built.part.position, built.part.appended_ms) = (old.position, appended_ms);
        *object = built.part;
        self.put(built.part.id, built.content, built.memory).await.await?;
        next.parts[at] = match part.is_page() {
            true => self.write_page(&next, objects).await?,
            false => built.part,
        };
        self.commit(next).await
    }

    pub(super) fn new_id(&self, next: &Catalog) -> ObjectId {
        let context = &self.tiering.context;
        let (high, low) = context.host.random_id().as_u64_pair();
        ObjectId::new(names::own_era(&context.view().image), next.generation, high ^ low)
    }

    /// Reads batches with these offsets into an object that begins at `base`. One that `is_whole` has exactly
    /// these offsets. Any other ends with a batch, which may be a later one if compaction has left a gap.
    pub(super) async fn build(
        &self,
        next: &Catalog,
        base: Offset,
        offsets: Range<Offset>,
        is_whole: bool,
    ) -> Result<Built, TierError> {
        let (tiering, key) = (&self.tiering, self.slot.key);
        let mut memory = tiering.memory.acquire(tiering.object_bytes).await;
        let (bytes_max, end_max) = match is_whole {
            true => (u64::MAX, offsets.end),
            false => (tiering.object_bytes, Offset::MAX),
        };
        let mut part = TierPart::default();
        (part.id, part.base, part.end, part.max_timestamp) = (self.new_id(next), base, base, -1);
        let (mut chunks, mut content, mut epochs) = (Vec::new(), Vec::new(), Vec::<EpochStart>::new());
        let mut transactional_end = Offset(0);
        while part.end < offsets.end && (chunks.is_empty() || part.bytes + CHUNK_BYTES as u64 <= bytes_max) {
            // One read gives the batches and their aborted transactions, so that the two belong together.
            let read = (tiering.context.engine).inspect_in_pieces(key, part.end.max(offsets.start), CHUNK_BYTES);
            let (mut pieces, aborted) = read.await.map_err(BrokerError::from)?;
            let (mut end, mut len, mut max_timestamp) = (part.end, 0, -1);
            for batch in format::batches_in(&pieces) {
                let batch = batch.map_err(BrokerError::from)?;
                if end >= offsets.end {
                    break;
                }
                if epochs.last().is_none_or(|last| last.epoch < batch.epoch) {
                    let (epoch, start) = (batch.epoch, batch.base.max(end));
                    epochs.push(EpochStart { epoch, start });
                }
                (end, len) = (batch.end.min(end_max), batch.bytes.end);
                max_timestamp = batch.info.max_timestamp.max(max_timestamp);
                if batch.info.is_transactional() {
                    transactional_end = end;
                }
            }
            if len == 0 {
                // The last stable offset is lower than it was, so the log has another leader.
                return Err(TierError::Superseded);
            }
            truncate(&mut pieces, len);
            chunks.push(Chunk {
                base: part.end,
                end,
                position: part.bytes,
                bytes: len as u64,
                crc: pieces.iter().fold(0, |crc, piece| crc32c::crc32c_append(crc, piece)),
                max_timestamp,
                aborted,
            });
            content.append(&mut pieces);
            (part.end, part.bytes) = (end, part.bytes + len as u64);
            part.max_timestamp = part.max_timestamp.max(max_timestamp);
            tiering.context.host.yield_now().await;
        }
        if chunks.is_empty() {
            return Err(TierError::Superseded);
        }
        let index = format::encode_index(key, part.id, chunks);
        part.index_bytes = index.len() as u32;
        // A late upload must not make records younger. A backup has no retention of its own.
        let appended_ms = self
            .slot
            .partition
            .with_state(|log| appended_by(log, offsets.start..part.end));
        part.appended_ms = appended_ms
            .filter(|_| next.role == Role::Tier)
            .unwrap_or(tiering.context.wall_ms());
        content.push(index);
        // Even a small object takes a request, and the budget bounds their number.
        memory.resize(part.bytes.max(256 << 10));
        Ok(Built {
            part,
            epochs,
            transactional_end,
            content,
            memory,
        })
    }

    /// Begins the upload of an object, when the rate allows it. The result tells how it has ended.
    pub(super) async fn put(
        &self,
        id: ObjectId,
        content: Vec<Bytes>,
        memory: Permit,
    ) -> impl Future<Output = Result<(), TierError>> + use<P> {
        let (tiering, (sender, result)) = (Rc::clone(&self.tiering), flume::bounded(1));
        let context = &self.tiering.context;
        let bytes: u64 = content.iter().map(|piece| piece.len() as u64).sum();
        let rate = || context.settings().upload_rate;
        tiering.rate_limit.turn().await.pay(&context.host, bytes, rate).await;
        self.progress.has_strays.set(true);
        let name = names::object(&context.view().image, &self.slot.key, id);
        context.host.spawn(async move {
            _ = sender.send(tiering.remote.put(name, content).await.map_err(TierError::from));
            drop(memory);
        });
        async { result.into_recv_async().await.unwrap_or(Err(TierError::Superseded)) }
    }
}

/// Keeps the first `len` bytes.
fn truncate(pieces: &mut Vec<Bytes>, mut len: usize) {
    pieces.retain_mut(|piece| {
        piece.truncate(len);
        len -= piece.len();
        !piece.is_empty()
    });
}
