//! Reads a partition's objects back in a slow pass, and repairs those that the pass or a reader finds damaged.
//!
//! The wall clock says how far the pass is, so a new leader goes on where the last one was. This runs beside the
//! partition's uploads, and takes their turn only to change the catalog.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};

use millrace_cluster::metadata::{
    Image, rows,
    tier::{Catalog, ObjectId, Role, TierPart},
};
use millrace_engine::{Offset, PartitionKey, host::Host, sync::Budget};

use super::{
    error::TierError,
    pages,
    upkeep::{Led, retry_pauses},
};
use crate::{
    node::services::NodePlatform,
    tiering::reads::{RemoteError, names},
};

/// Damaged objects that a leader remembers of a partition, beside its pages. Further ones are only logged.
const FINDINGS_MAX: usize = 64;
/// The interval is divided by this for the time that a new leader goes back, since the partition may have had no
/// leader. Objects that are younger than that time wait for the next pass.
const MARGIN_DIVISOR: i64 = 256;

/// A place in the endless series of passes over a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Mark {
    pass: i64,
    /// The objects that end here or earlier are read.
    offset: Offset,
}

impl Mark {
    /// Where the pass is due to be at a time. Partitions begin their passes at different times.
    fn at(wall_ms: i64, interval_ms: i64, key: PartitionKey, catalog: &Catalog) -> Self {
        let seed = key.topic.as_u64_pair().1.wrapping_add(key.partition.into());
        let interval = i128::from(interval_ms);
        // Fibonacci hashing spreads consecutive partitions evenly.
        let time =
            i128::from(wall_ms) + ((i128::from(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) * interval) >> 32);
        let passed = i128::from((catalog.end - catalog.start).max(0)) * time.rem_euclid(interval) / interval;
        Self {
            pass: time.div_euclid(interval) as i64,
            offset: catalog.start + passed as i64,
        }
    }
}

/// An object or page that is damaged, or is suspected to be.
#[derive(Clone)]
struct Finding {
    part: TierPart,
    /// Why it is not repaired, once that was tried.
    problem: Option<TierError>,
    attempts: u32,
    /// The uptime of the next attempt.
    retry_at: Duration,
    /// The catalog's start at the last attempt. After a trim, a page needs fewer objects.
    start: Offset,
}

/// What a leader remembers of a partition's pass.
pub(super) struct Scrub {
    /// Held from reading the catalog to committing the next one.
    pub(super) turn: Rc<Budget>,
    is_running: Cell<bool>,
    /// The uptime before which nothing is tried, after a failure of the store.
    retry_at: Cell<Duration>,
    /// A failure that concerns only this partition was logged.
    has_failed: Cell<bool>,
    mark: Cell<Option<Mark>>,
    /// The end of the next object, if it is known. It saves downloads of its page.
    next_end: Cell<Offset>,
    /// The page that this pass has read back last.
    checked_page: Cell<Option<ObjectId>>,
    findings: RefCell<BTreeMap<ObjectId, Finding>>,
}

impl Default for Scrub {
    fn default() -> Self {
        Self {
            turn: Budget::new(1),
            is_running: Cell::default(),
            retry_at: Cell::default(),
            has_failed: Cell::default(),
            mark: Cell::default(),
            next_end: Cell::default(),
            checked_page: Cell::default(),
            findings: RefCell::default(),
        }
    }
}

impl Scrub {
    /// Has an object or page checked and repaired at once, unless it is known to be damaged.
    pub(super) fn suspect(&self, part: TierPart) {
        self.findings.borrow_mut().entry(part.id).or_insert(Finding {
            part,
            problem: None,
            attempts: 0,
            retry_at: Duration::ZERO,
            start: Offset(0),
        });
    }

    /// The damage with the lowest offsets that could not be repaired.
    pub(super) fn problem(&self) -> Option<TierError> {
        let findings = self.findings.borrow();
        let confirmed = findings.values().filter(|finding| finding.problem.is_some());
        confirmed.min_by_key(|finding| finding.part.base)?.problem.clone()
    }

    /// Notes that the catalog names none of its former objects.
    pub(super) fn forget(&self) {
        self.findings.take();
    }
}

/// What is to be done next.
enum ScrubStep {
    Repair(TierPart),
    CopyPage(TierPart),
    /// Reads the object after the first mark, unless it ends after the second.
    Read(Mark, Mark),
}

impl<P: NodePlatform> Led<P> {
    /// Starts the partition's task, if it has work and does not run.
    pub(super) fn scrub_if_due(self, image: &Image) {
        let (host, scrub) = (self.tiering.context.host.clone(), &self.progress.scrub);
        if !scrub.is_running.get() && host.uptime() >= scrub.retry_at.get() && self.next_step(image).is_some() {
            scrub.is_running.set(true);
            // Not in the background, because uploads may wait for its turn and its memory.
            host.spawn(self.scrub());
        }
    }

    async fn scrub(self) {
        let (tiering, scrub) = (&self.tiering, &self.progress.scrub);
        while !tiering.context.is_stopping() && self.slot.check_leads(self.progress.epoch).is_ok() {
            let step = self.next_step(&tiering.context.view().image);
            let result = match step {
                Some(ScrubStep::Repair(part)) => self.attend(part).await,
                Some(ScrubStep::CopyPage(page)) => self.copy_page(page).await,
                Some(ScrubStep::Read(mark, due)) => self.read_next(mark, due).await,
                None => break,
            };
            if let Err(error) = result {
                let is_expected = matches!(error, TierError::Superseded | TierError::Starting);
                if !is_expected && !self.note_store_failure(&error) && !scrub.has_failed.replace(true) {
                    tracing::error!(partition = %self.slot.key, "old objects cannot be checked: {error}");
                }
                let pause = retry_pauses(tiering.settings.tiering_task_interval).pause(0);
                scrub.retry_at.set(tiering.context.host.uptime() + pause);
                break;
            }
            tiering.context.host.yield_now().await;
        }
        scrub.is_running.set(false);
    }

    fn interval_ms(&self) -> i64 {
        (self.tiering.settings.scrub_interval.as_millis().try_into()).unwrap_or(i64::MAX)
    }

    fn next_step(&self, image: &Image) -> Option<ScrubStep> {
        let (context, scrub, key) = (&self.tiering.context, &self.progress.scrub, self.slot.key);
        let catalog =
            (image.catalogs().get(&key)).filter(|catalog| matches!(catalog.role, Role::Tier | Role::Backup))?;
        // With a new last page, such a backup would pass for this cluster's own, and never be replaced.
        if names::is_inherited_backup(image, catalog) {
            return None;
        }
        let mut findings = scrub.findings.borrow_mut();
        findings.retain(|_, Finding { part, .. }| {
            part.end > catalog.start && (!part.is_page() || catalog.parts.iter().any(|named| named.id == part.id))
        });
        let is_due = |finding: &&Finding| {
            context.host.uptime() >= finding.retry_at || finding.part.is_page() && finding.start != catalog.start
        };
        let step = (findings
            .values()
            .find(is_due)
            .map(|finding| ScrubStep::Repair(finding.part)))
        .or_else(|| {
            (pages::inherited(image, catalog).filter(|p| !findings.contains_key(&p.id))).map(ScrubStep::CopyPage)
        })
        .or_else(|| self.next_read(catalog))?;
        (!image.has_row(&rows::TAIL.of(key))).then_some(step)
    }

    fn next_read(&self, catalog: &Catalog) -> Option<ScrubStep> {
        let (scrub, now_ms) = (&self.progress.scrub, self.tiering.context.wall_ms());
        let interval_ms = Some(self.interval_ms()).filter(|ms| *ms > 0 && catalog.has_records())?;
        let at = |wall_ms| Mark::at(wall_ms, interval_ms, self.slot.key, catalog);
        let mark = (scrub.mark.get()).unwrap_or_else(|| at(now_ms.saturating_sub(interval_ms / MARGIN_DIVISOR)));
        scrub.mark.set(Some(mark));
        let due = at(now_ms);
        let is_behind = due.pass != mark.pass || due.offset > mark.offset && due.offset >= scrub.next_end.get();
        // Uploads go first.
        (is_behind && !self.tiering.memory.is_waited_for()).then_some(ScrubStep::Read(mark, due))
    }

    async fn read_next(&self, mark: Mark, due: Mark) -> Result<(), TierError> {
        let (tiering, scrub, key) = (&self.tiering, &self.progress.scrub, self.slot.key);
        let _reading = tiering.scrubbing.acquire(1).await;
        let catalog = self.catalog();
        let from = mark.offset.max(catalog.start);
        let go_on = |pass, offset| {
            scrub.mark.set(Some(Mark { pass, offset }));
            scrub.next_end.take();
        };
        let Some(part) = catalog.parts.iter().find(|part| part.end > from) else {
            scrub.checked_page.take();
            go_on(due.pass, if due.pass == mark.pass { due.offset } else { Offset(0) });
            return Ok(());
        };
        let object = match tiering.remote.object_at(key, &catalog, from).await {
            Err(cause) if cause.is_damage() => {
                // Once the page is rebuilt, the pass goes on with its objects.
                if (scrub.findings.borrow().get(&part.id)).is_some_and(|finding| finding.problem.is_some()) {
                    go_on(mark.pass, part.end);
                }
                scrub.suspect(*part);
                return Ok(());
            }
            object => object?.ok_or(TierError::Superseded)?,
        };
        if due.pass == mark.pass && object.end > due.offset {
            scrub.next_end.set(object.end);
            return Ok(());
        }
        let age_ms = tiering.context.wall_ms().abs_diff(object.appended_ms);
        if age_ms >= (self.interval_ms() / MARGIN_DIVISOR).unsigned_abs() {
            let page = Some(part).filter(|part| part.is_page() && scrub.checked_page.get() != Some(part.id));
            for part in page.into_iter().chain([&object]) {
                match self.damage_of(part).await? {
                    Some(_) if part.is_page() || scrub.findings.borrow().len() < FINDINGS_MAX => scrub.suspect(*part),
                    Some(cause) => tracing::error!(partition = %key, "{cause}; {FINDINGS_MAX} others are damaged too"),
                    None => {}
                }
            }
            scrub.checked_page.set(Some(part.id));
        }
        go_on(mark.pass, object.end);
        Ok(())
    }

    /// Reads an object or page back, past the cache.
    async fn damage_of(&self, part: &TierPart) -> Result<Option<RemoteError>, TierError> {
        let (tiering, key) = (&self.tiering, self.slot.key);
        // An object's batches take at most half of the memory, which leaves room for an upload.
        let bytes = if part.is_page() {
            part.index_bytes.into()
        } else {
            part.bytes
        };
        let _memory = tiering.memory.acquire(bytes).await;
        let result = match part.is_page() {
            true => tiering.remote.verify_page(key, part).await,
            false => tiering.remote.verify(key, part).await,
        };
        match result {
            Err(cause) if cause.is_damage() => Ok(Some(cause)),
            result => Ok(result.map(|()| None)?),
        }
    }

    async fn copy_page(&self, page: TierPart) -> Result<(), TierError> {
        self.tiering.check_store().await?;
        match self.tiering.remote.objects_of(self.slot.key, &page).await {
            Err(cause) if cause.is_damage() => self.progress.scrub.suspect(page),
            objects => {
                let contents = pages::Contents::Listed(objects?);
                let _turn = self.progress.scrub.turn.acquire(1).await;
                self.replace_page(&page, contents).await?;
            }
        }
        Ok(())
    }

    /// Tries to repair a finding, and notes the outcome. Fails if the store or the metadata does.
    async fn attend(&self, part: TierPart) -> Result<(), TierError> {
        let (tiering, scrub, key) = (&self.tiering, &self.progress.scrub, self.slot.key);
        let start = self.catalog().start;
        let problem = match self.mend(part).await {
            Ok(()) => {
                if (scrub.findings.borrow_mut().remove(&part.id)).is_some_and(|finding| finding.problem.is_some()) {
                    tracing::info!(partition = %key, from = %part.base, below = %part.end, "objects are sound again");
                }
                return Ok(());
            }
            Err(error @ (TierError::Superseded | TierError::Starting)) => return Err(error),
            Err(error) if self.note_store_failure(&error) => return Err(error),
            Err(error) => error,
        };
        if let Some(finding) = scrub.findings.borrow_mut().get_mut(&part.id) {
            if finding.problem.as_ref() != Some(&problem) {
                tracing::error!(partition = %key, "{problem}");
            }
            let pause = retry_pauses(tiering.settings.tiering_task_interval).pause(finding.attempts);
            finding.retry_at = tiering.context.host.uptime() + pause;
            (finding.problem, finding.start) = (Some(problem), start);
            finding.attempts = finding.attempts.saturating_add(1);
        }
        Ok(())
    }

    /// The part as the catalog names it now, if it does.
    async fn current(&self, part: &TierPart) -> Result<Option<TierPart>, TierError> {
        let catalog = self.catalog();
        let named = match part.is_page() {
            true => catalog.parts.iter().find(|named| named.id == part.id).copied(),
            false => (self.tiering.remote.object_at(self.slot.key, &catalog, part.end - 1)).await?,
        };
        Ok(named.filter(|named| named.id == part.id && named.end > catalog.start))
    }

    /// Succeeds if the part is sound, replaced, or no longer needed.
    async fn mend(&self, part: TierPart) -> Result<(), TierError> {
        let (tiering, key) = (&self.tiering, self.slot.key);
        let reading = tiering.scrubbing.acquire(1).await;
        let Some(part) = self.current(&part).await? else {
            return Ok(());
        };
        let Some(cause) = self.damage_of(&part).await? else {
            return Ok(());
        };
        // The whole store may be gone.
        tiering.doubt_store();
        tiering.check_store().await?;
        let contents = match part.is_page() {
            true => Some(self.contents_of(&part).await?),
            false => None,
        };
        drop(reading);
        let _turn = self.progress.scrub.turn.acquire(1).await;
        if self.current(&part).await?.is_none() {
            return Ok(());
        }
        let (catalog, end) = (self.catalog(), part.end);
        match contents {
            Some(contents) => {
                self.replace_page(&part, contents).await?;
                tracing::error!(partition = %key, "{cause}; that page is rebuilt");
            }
            None if self.can_upload_again(part.base.max(catalog.start)) => {
                self.repair(&part).await?;
                tracing::error!(partition = %key, "{cause}; its records are uploaded again");
            }
            None if catalog.role != Role::Tier => return Err(TierError::DamagedBackup { cause }),
            None if part.base >= catalog.released => return Err(TierError::Unrepairable { cause, end }),
            None => return Err(TierError::Lost { cause, end }),
        }
        self.progress.forget_backups();
        Ok(())
    }

    /// Whether the log has the uploaded batches from `offset` on. Compaction may have changed those of a backup.
    pub(super) fn can_upload_again(&self, offset: Offset) -> bool {
        self.catalog().role == Role::Tier && self.local_start() <= offset
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn the_clock_moves_a_pass_evenly_over_the_offsets() {
        let mut catalog = Catalog::default();
        (catalog.start, catalog.end) = (Offset(500), Offset(600));
        let at = |wall_ms, interval_ms, partition| {
            let topic = Uuid::from_u128(7);
            Mark::at(wall_ms, interval_ms, PartitionKey { topic, partition }, &catalog)
        };
        for wall_ms in (-1_000..3_000).step_by(10) {
            let [now, next] = [wall_ms, wall_ms + 10].map(|ms| at(ms, 1_000, 0));
            assert_eq!((next.pass - now.pass) * 100 + (next.offset - now.offset), 1);
            assert!((catalog.start..catalog.end).contains(&now.offset));
        }
        assert_ne!(at(0, 1_000, 0).offset, at(0, 1_000, 1).offset);
        assert!(at(i64::MAX, i64::MAX, 3).offset < catalog.end);
    }
}
