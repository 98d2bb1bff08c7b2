//! Retention of a tiered partition. It goes by whole objects: `retention.*` deletes them, and
//! `local.retention.*` releases their records from the replicas' disks.

use std::cell::Cell;

use millrace_cluster::metadata::{
    rows,
    tier::{Catalog, TierPart},
};
use millrace_engine::{
    Offset,
    log::{LogConfig, LogState, retention},
    sync::concurrently,
};

use super::{
    error::TierError,
    state::bytes_from,
    upkeep::{Led, Wanted},
};
use crate::{error::BrokerError, node::services::NodePlatform, tiering::reads::names};

/// Clocks that are right differ by less than this, ms.
const FUTURE_MS: i64 = 3_600_000;
/// Objects that one change of a catalog deletes.
const DELETED_AT_ONCE: usize = 4096;
/// Objects that one change of a catalog releases: more than an upload adds, so that releases catch up.
const RELEASED_AT_ONCE: usize = 16;

/// Limits of the age and the size of a tier. `None` is no limit.
struct TierLimits {
    ms: Option<i64>,
    /// Only objects that end at or below this offset are beyond `ms`.
    expires_below: Offset,
    bytes: Option<u64>,
    /// The time up to which an object's age counts.
    now_ms: i64,
    /// The time from which an object's age counts, given the present time.
    time_of: fn(&TierPart, i64) -> i64,
    /// A page may stand for all its objects.
    takes_pages: bool,
}

/// When an object's age begins. As for a segment, that is the later of its largest timestamp and its last append.
pub(crate) fn newest_ms(object: &TierPart) -> i64 {
    object.max_timestamp.max(object.appended_ms)
}

/// The store keeps these records, so the earlier time counts. One in the future, from a producer or from a broker's
/// wrong clock, must not keep them on the disks.
fn local_ms(object: &TierPart, wall_ms: i64) -> i64 {
    let stated_ms = Some(object.max_timestamp).filter(|ms| *ms >= 0);
    match stated_ms.map_or(object.appended_ms, |ms| ms.min(object.appended_ms)) {
        ms if ms.saturating_sub(wall_ms) > FUTURE_MS => i64::MIN,
        ms => ms,
    }
}

impl<P: NodePlatform> Led<P> {
    /// The first objects from `offset` on that are beyond the limits. `next` remembers the one after them.
    async fn beyond(
        &self,
        catalog: &Catalog,
        (mut offset, next): (Offset, &Cell<Option<TierPart>>),
        limits: TierLimits,
        most: usize,
    ) -> Result<Vec<TierPart>, TierError> {
        let mut found = Vec::new();
        let wall_ms = self.tiering.context.wall_ms();
        let pending = self.slot.partition.with_state(|log| bytes_from(log, catalog.end));
        let is_beyond = |object: &TierPart| {
            let later = catalog.bytes_from(object).saturating_sub(object.bytes) + pending;
            let age_ms = limits.now_ms.saturating_sub((limits.time_of)(object, wall_ms));
            limits
                .ms
                .is_some_and(|ms| age_ms > ms && object.end <= limits.expires_below)
                || limits.bytes.is_some_and(|bytes| later >= bytes)
        };
        let stays = |object: TierPart| (object.base..object.end).contains(&offset) && !is_beyond(&object);
        if limits.ms.is_none() && limits.bytes.is_none() || next.get().is_some_and(stays) {
            return Ok(found);
        }
        while found.len() < most {
            let Some(part) = catalog.parts.iter().find(|part| part.end > offset) else {
                break;
            };
            // So retention also passes a page that is lost.
            let object = match limits.takes_pages && is_beyond(part) {
                true => Some(*part),
                false => {
                    (self.tiering.remote.object_at(self.slot.key, catalog, offset).await).map_err(
                        |cause| match cause.is_damage() {
                            true => TierError::LostPage { cause, end: part.end },
                            false => cause.into(),
                        },
                    )?
                }
            };
            next.set(object.filter(|object| !object.is_page()));
            let Some(object) = object.filter(is_beyond) else { break };
            found.push(object);
            offset = object.end;
        }
        Ok(found)
    }

    /// Applies `retention.ms` and `retention.bytes`, to the objects first.
    pub(super) async fn expire(&self, wanted: &Wanted) -> Result<(), TierError> {
        let catalog = self.catalog();
        let finished = (self.slot.finished_below.take()).filter(|(epoch, _)| *epoch == self.progress.epoch);
        let total = &LogConfig {
            expires_below: (wanted.total.expires_below).max(finished.map_or(Offset(0), |(_, offset)| offset)),
            ..wanted.total
        };
        let context = &self.tiering.context;
        let now_ms = context.engine.expiry_time_ms(total.retention_ms);
        let start = if catalog.has_records() {
            // Restored records are as old as their restore, at most.
            let restored_ms = context.view().image.row(&rows::RESTORED_MS.of(self.slot.key.topic));
            let has_passed = |ms: &i64| restored_ms.is_none_or(|restored_ms| now_ms.saturating_sub(restored_ms) > *ms);
            let limits = TierLimits {
                ms: Some(total.retention_ms).filter(|ms| *ms >= 0 && has_passed(ms)),
                expires_below: total.expires_below,
                bytes: total.retention_bytes.try_into().ok(),
                now_ms,
                time_of: |object, _| newest_ms(object),
                takes_pages: true,
            };
            let from = (catalog.start, &self.progress.next_to_expire[0]);
            (self.beyond(&catalog, from, limits, DELETED_AT_ONCE).await?.last()).map(|last| last.end)
        } else {
            // The catalog of an empty log must reach its end, or restore points would wait for it.
            let empty_at = |log: &LogState| Some(log.log_end()).filter(|end| *end == log.log_start());
            (self.slot.partition).with_state(|log| retention::new_log_start(log, total, now_ms).or(empty_at(log)))
        };
        if let Some(log_start) = start.filter(|start| *start > catalog.start) {
            tracing::info!(partition = %self.slot.key, %log_start, "retention moves the log start");
        }
        self.drop_deleted(start.unwrap_or_default()).await
    }

    /// Deletes the records below `start`, and takes objects without records out of the catalog.
    pub(super) async fn drop_deleted(&self, start: Offset) -> Result<(), TierError> {
        let catalog = self.catalog();
        let mut next = Catalog::clone(&catalog);
        next.delete_below(start);
        let start = next.start;
        next.parts.retain(|part| part.end > start);
        // The start may be inside a page's first object for long, and a download is needed only once.
        let first_object = self.progress.next_to_expire[0].get();
        let is_known = |page: &TierPart| first_object.is_some_and(|first| first.base == page.base && first.end > start);
        if let Some(page) = (next.parts.first_mut()).filter(|p| p.is_page() && p.base < start && !is_known(p)) {
            let mut objects = self.tiering.remote.objects_of(self.slot.key, page).await?;
            objects.retain(|object| object.end > start);
            self.progress.next_to_expire[0].set(objects.first().copied());
            *page = TierPart::page(page.id, page.index_bytes, &objects);
        }
        match next == *catalog {
            true => Ok(()),
            false => self.commit(next).await,
        }
    }

    /// Applies `local.retention.*`: reads the oldest objects back, and has the replicas delete their records.
    pub(super) async fn release(&self, wanted: &Wanted) -> Result<(), TierError> {
        let committed = self.commit_release(wanted).await;
        let (partition, released) = (&self.slot.partition, self.catalog().released);
        if partition.status().log_start < released && self.slot.check_leads(self.progress.epoch).is_ok() {
            let deleted = self.tiering.context.engine.delete_records(partition, released);
            deleted.await.map_err(BrokerError::from)?;
        }
        committed
    }

    async fn commit_release(&self, Wanted { tiering: settings, .. }: &Wanted) -> Result<(), TierError> {
        let (catalog, tiering, key) = (self.catalog(), &self.tiering, self.slot.key);
        let limits = TierLimits {
            ms: (settings.local_retention).map(|time| time.as_millis().try_into().unwrap_or(i64::MAX)),
            expires_below: Offset::MAX,
            bytes: settings.local_retention_bytes,
            // The store keeps these records, so a doubted clock need not fill the disks.
            now_ms: tiering.context.engine.settled_ms(),
            time_of: local_ms,
            takes_pages: false,
        };
        let from = (catalog.released, &self.progress.next_to_expire[1]);
        let latest = (tiering.context.view().image.version, catalog.end);
        let mut objects = self.beyond(&catalog, from, limits, RELEASED_AT_ONCE).await?;
        if !objects.is_empty() {
            tiering.check_store().await?;
        }
        // A restore, or a copy of the data folders, knows only the objects that a backup names.
        let backed_up_end = self.progress.backed_up_end(tiering.backed_up_version.get(), latest);
        objects.retain(|object| object.end <= backed_up_end);
        if objects.is_empty() {
            return Ok(());
        }
        let view = tiering.context.view();
        let mut in_sync = view
            .image
            .partition(&key.topic, key.partition)
            .into_iter()
            .flat_map(|p| &p.isr);
        if let Some(node) = in_sync.find(|node| **node != view.me && !names::shares_store(&view.image, **node)) {
            return Err(TierError::NotShared { node: *node });
        }
        let verify = async |object: &TierPart| {
            let _memory = tiering.memory.acquire(object.bytes).await;
            tiering.remote.verify(key, object).await
        };
        let results = concurrently(RELEASED_AT_ONCE, objects.iter().map(verify)).await;
        let sound = results.iter().take_while(|result| result.is_ok()).count();
        if let Some(last) = objects[..sound].last() {
            let mut next = Catalog::clone(&catalog);
            next.released = last.end;
            return self.commit(next).await;
        }
        let (lost, cause) = (&objects[0], results[0].clone().expect_err("no object is sound"));
        if !cause.is_damage() {
            return Err(cause.into());
        }
        // The whole store may be gone.
        tiering.doubt_store();
        tiering.check_store().await?;
        if self.local_start() > lost.base.max(self.catalog().start) {
            return Err(TierError::Unrepairable { cause, end: lost.end });
        }
        // The next attempt waits for a backup, so this one takes all that it has found.
        self.progress.forget_backups();
        for (lost, result) in objects.iter().zip(&results) {
            if let Some(cause) = result.as_ref().err().filter(|cause| cause.is_damage()) {
                tracing::error!(partition = %key, "{cause}; its records are uploaded again");
                self.repair(lost).await?;
            }
        }
        // As after any failure there is a pause, because a store may lose every object.
        Err(cause.into())
    }
}
