//! The cleaner: drives a pass of [compaction](crate::compaction) over one partition.
//!
//! 1. It waits until replay would begin behind the journal's records of the segments that it takes.
//!    Replay writes batches to their old positions.
//! 2. It reads the dirty segments into the key map ([`scan`]).
//! 3. For each group of segments, oldest first, it writes one new segment, and
//!    [swaps](super::swap) it in. A segment in which nothing changes is not written. One that does
//!    not fit on the disk is skipped, because cleaning the later ones may free the room for it.
//!
//! Parsing, hashing and compression run on helper threads, a window at a time. After each await the
//! pass checks that the log is still the one that it began with ([`RewriteJob::check`]). If
//! retention deletes the segment that the pass is working on, the pass continues with the next one.

mod scan;

use std::{
    rc::Rc,
    sync::{Arc, Mutex},
};

use self::scan::Scan;
use crate::{
    compaction::{
        CleanError, CompactionConfig, Need, Pass, PassReport,
        filter::{AbortedSet, Filter, Rules},
        output::Output,
        plan::{self, ClosedSegment},
    },
    error::ReadError,
    format::{batch::Batch, layout::BLOCK},
    host::Host,
    log::cleaning::{CleaningProgress, Swap},
    pacer::SharedRate,
    shard::{
        Shard,
        partition::Partition,
        upkeep::{rewrite::RewriteJob, swap::NewSegment},
    },
    types::Offset,
};

impl Partition {
    /// The offset below which compaction has removed every replaced record, durably; at least the log
    /// start. It goes back when the log is emptied, or when a batch can be opened that could not before.
    /// It stays before a damaged segment, whose repair may bring back records that later tombstones delete.
    #[must_use]
    pub fn cleaned_to(&self) -> Offset {
        let damaged_from = self.damaged_from().unwrap_or(Offset::MAX);
        self.with_state(|state| plan::cleaned_to(state).min(damaged_from.max(state.log_start())))
    }

    /// As [`cleaned_to`](Self::cleaned_to), but not past a batch that could not be opened, which may
    /// hold records that later tombstones delete.
    #[must_use]
    pub fn wholly_cleaned_to(&self) -> Offset {
        self.with_state(|state| {
            let unopened = (state.cleaning.progress.unopened_from).filter(|from| *from >= state.log_start());
            self.cleaned_to().min(unopened.unwrap_or(Offset::MAX))
        })
    }
}

impl<H: Host> Shard<H> {
    /// Makes [`Pass::bytes_per_second`] a limit of all shards together that are given this `rate`.
    pub fn share_cleaner_rate(&self, rate: &SharedRate) {
        self.0.cleaner.rate.replace(rate.clone());
    }

    /// The time by which replaced records and tombstones are old enough to go.
    fn cleaning_ms(&self, config: &CompactionConfig) -> i64 {
        self.expiry_time_ms(config.min_lag_ms.max(config.delete_retention_ms))
    }

    /// How much a partition needs a pass. Closes its active segment if the maximum lag asks for that. A
    /// partition that is offline, held or damaged is never due.
    #[must_use]
    pub fn cleaning_need(&self, partition: &Rc<Partition>, config: &CompactionConfig, removable_below: Offset) -> Need {
        let now_ms = self.cleaning_ms(config);
        let may_change = partition.may_be_cleaned() && !partition.is_damaged();
        if may_change && partition.with_state(|state| plan::must_roll(state, config, now_ms)) {
            partition.state.borrow_mut().roll(self.timestamp_ms());
        }
        let need = partition.with_state(|state| plan::need(state, config, removable_below, now_ms));
        Need {
            is_due: need.is_due && may_change,
            ..need
        }
    }

    /// Runs one pass over a partition, after any other of this shard. The future must not be dropped:
    /// [`Pass::is_wanted`] ends it.
    ///
    /// # Errors
    /// The log has changed or the pass is no longer wanted, a segment is damaged, or the disk is
    /// full or fails. Segments that were swapped by then stay cleaned.
    pub async fn clean(&self, partition: &Rc<Partition>, pass: Pass<'_>) -> Result<PassReport, CleanError> {
        let _turn = self.0.cleaner.turn.acquire(1).await;
        let job = RewriteJob::new(self, partition, pass.bytes_per_second, pass.is_wanted);
        job.check()?;
        let now_ms = self.cleaning_ms(&pass.config);
        let segments = partition.with_state(|state| plan::cleanable(state, &pass.config, now_ms));
        if !segments.is_empty() {
            job.clean(&pass, segments, now_ms).await?;
        }
        Ok(PassReport {
            cleaned_to: partition.cleaned_to(),
            ..job.report.get()
        })
    }
}

/// State that a pass lends to helper threads. The lock is never contended.
type Lent<T> = Arc<Mutex<T>>;

fn with<T, R>(lent: &Lent<T>, work: impl FnOnce(&mut T) -> R) -> R {
    work(&mut lent.lock().expect("a panic ends the process"))
}

impl<H: Host> RewriteJob<'_, H> {
    /// Runs a step that begins with `segment`. Returns `None` if retention has deleted the segment.
    /// Starting the pass over instead would never end on a log that is at its retention limit.
    async fn unless_deleted<T>(
        &self,
        segment: &ClosedSegment,
        step: impl Future<Output = Result<T, CleanError>>,
    ) -> Result<Option<T>, CleanError> {
        self.front.set(Some(segment.meta.base));
        let result = match self.check() {
            Ok(()) => step.await,
            Err(error) => Err(error),
        };
        self.front.set(None);
        match result {
            Err(CleanError::Interrupted) if self.partition.segment(segment.meta.base).is_none() => {
                self.check().map(|()| None)
            }
            result => result.map(Some),
        }
    }

    /// Has the filter work on batches, once there is memory to decompress them.
    async fn on_helper<R: Send + 'static>(
        &self,
        filter: &Lent<Filter>,
        batches: Vec<Batch>,
        work: impl FnOnce(&mut Filter, &[Batch]) -> R + Send + 'static,
    ) -> R {
        let _memory = with(filter, |filter| filter.reserve(&batches)).await;
        let filter = Arc::clone(filter);
        let work = move || with(&filter, |filter| work(filter, &batches));
        self.host().spawn_blocking(work).await
    }

    async fn clean(&self, pass: &Pass<'_>, mut segments: Vec<ClosedSegment>, now_ms: i64) -> Result<(), CleanError> {
        self.leave_journal().await?;
        let mut resume_at = None;
        while let Some(until) = segments.last().map(|last| last.until) {
            let filter = self.new_filter(pass, &segments, now_ms).await;
            if let Some(offset) = resume_at {
                with(&filter, |filter| filter.resume_at(offset));
            }
            let cleaned = self.map_and_filter(&filter, &segments).await;
            let has_skipped = with(&filter, |filter| filter.has_skipped());
            // Unmapping a large map takes milliseconds.
            self.host().spawn_blocking(move || drop(filter)).await;
            match cleaned? {
                _ if !has_skipped => return Ok(()),
                None => break,
                // The next pass would map the same keys again, and never reach the later segments.
                full_at => resume_at = full_at,
            }
            segments = (self.partition).with_state(|state| plan::cleanable(state, &pass.config, now_ms));
            segments.retain(|segment| segment.until <= until);
        }
        Err(CleanError::DiskFull)
    }

    async fn new_filter(&self, pass: &Pass<'_>, segments: &[ClosedSegment], now_ms: i64) -> Lent<Filter> {
        let (rules, producers) = self.partition.with_state(|state| {
            let rules = Rules {
                log_start: state.log_start(),
                high_watermark: state.high_watermark(),
                before: CleaningProgress {
                    cleaned_to: plan::cleaned_to(state),
                    ..state.cleaning.progress
                },
                removable_below: pass.removable_below,
                now_ms,
                wall_ms: self.shard.timestamp_ms(),
                delete_retention_ms: pass.config.delete_retention_ms,
            };
            (rules, state.producers.snapshot())
        });
        let dirty_offsets = segments.last().map_or(0, |last| last.until - rules.before.cleaned_to);
        let (codecs, map_bytes) = (Arc::clone(&pass.codecs), pass.map_bytes);
        let secret = self.host().random_id().into_bytes();
        let make = move || {
            let mut filter = Filter::new(rules, codecs, secret, map_bytes, dirty_offsets.max(0).cast_unsigned());
            (producers.iter()).for_each(|(id, entry)| filter.note_producer(*id, entry));
            Arc::new(Mutex::new(filter))
        };
        self.host().spawn_blocking(make).await
    }

    /// Returns the offset of the first record for which the map had no room.
    async fn map_and_filter(
        &self,
        filter: &Lent<Filter>,
        segments: &[ClosedSegment],
    ) -> Result<Option<Offset>, CleanError> {
        let (mut left, full_at) = self.build_map(filter, segments).await?;
        while let Some(first) = left.first() {
            let before = with(filter, |filter| filter.tally);
            let count = self.unless_deleted(first, self.filter_group(filter, left)).await?;
            if count.is_none() {
                with(filter, |filter| filter.tally = before);
            }
            left = &left[count.unwrap_or(1)..];
        }
        Ok(full_at)
    }

    /// Cleans the first group of the segments that are left. Returns its number of segments.
    async fn filter_group(&self, filter: &Lent<Filter>, left: &[ClosedSegment]) -> Result<usize, CleanError> {
        let room_bytes = self.shard.0.disk_space.for_cleaner();
        let (group, rest) = left.split_at(plan::group_len(left, &self.partition.config(), room_bytes));
        let (first, until) = (&group[0], group[group.len() - 1].until);
        let before = with(filter, |filter| filter.tally);
        let swap = match self.rewrite_group(filter, group).await {
            Err(CleanError::DiskFull) => {
                with(filter, |filter| {
                    filter.tally = before;
                    filter.skip(first.meta.base);
                });
                return Ok(group.len());
            }
            swap => swap?,
        };
        let (progress, tally) = with(filter, |f| (f.progress(until), f.tally));
        if swap.is_some() || rest.is_empty() {
            self.commit(swap, progress).await?;
        }
        self.note(|report| {
            report.bytes_before += group.iter().map(|s| s.meta.end).sum::<u64>();
            report.bytes_after += swap.map_or(first.meta.end, |swap| swap.segment.end);
            report.removed_records = tally.removed_records;
            report.keyless_records = tally.keyless_records;
            report.unopened_batches = tally.unopened_batches;
        });
        Ok(group.len())
    }

    /// Writes the segment that replaces a group. Returns `None` if nothing changes.
    async fn rewrite_group(&self, filter: &Lent<Filter>, group: &[ClosedSegment]) -> Result<Option<Swap>, CleanError> {
        if group.len() == 1 && !self.would_change(filter, &group[0]).await? {
            return Ok(None);
        }
        let copy = async |new: &mut NewSegment<'_, H>| self.copy(filter, group, new).await;
        let swap = (self.rewrite(group[0].meta.base..group[group.len() - 1].until, copy)).await?;
        Ok(Some(Swap {
            // A skipped segment may hold batches of aborted transactions, which the log must still list.
            is_cleaned: !with(filter, |filter| filter.has_skipped()),
            ..swap
        }))
    }

    /// Maps the dirty segments until the map is full. Returns the segments up to there, and the offset
    /// of the first record for which the map had no room.
    async fn build_map<'s>(
        &self,
        filter: &Lent<Filter>,
        segments: &'s [ClosedSegment],
    ) -> Result<(&'s [ClosedSegment], Option<Offset>), CleanError> {
        let map_from = with(filter, |filter| filter.map_from());
        let (mut taken, mut full_at) = (segments, None);
        for (at, segment) in segments.iter().enumerate().filter(|(_, s)| s.until > map_from) {
            let mapped = self.unless_deleted(segment, self.map_segment(filter, segment)).await?;
            full_at = mapped.flatten();
            if full_at.is_some() {
                taken = &segments[..=at];
                break;
            }
        }
        let until = taken[taken.len() - 1].until;
        let keys = with(filter, |filter| filter.end_map(full_at.unwrap_or(until), until));
        self.note(|report| (report.keys, report.is_map_full) = (keys, full_at.is_some()));
        Ok((taken, full_at))
    }

    /// Returns the offset of the first record for which the map has no room.
    async fn map_segment(&self, filter: &Lent<Filter>, segment: &ClosedSegment) -> Result<Option<Offset>, CleanError> {
        let (mut scan, mut full_at) = (Scan::new(self, segment), None);
        while full_at.is_none()
            && let Some((batches, aborted)) = self.next_batches(&mut scan).await?
        {
            full_at = self.on_helper(filter, batches, move |f, b| f.map(b, &aborted)).await;
        }
        Ok(full_at)
    }

    /// The next batches of a segment, and the aborted transactions that any of them may belong to.
    async fn next_batches(&self, scan: &mut Scan<'_, H>) -> Result<Option<(Vec<Batch>, AbortedSet)>, CleanError> {
        let Some(batches) = scan.next().await? else {
            return Ok(None);
        };
        let mut headers = batches.iter().map(|b| &b.header).filter(|h| h.is_transactional());
        let Some(first) = headers.next() else {
            return Ok(Some((batches, AbortedSet::default())));
        };
        let until = headers.next_back().unwrap_or(first).last_offset + 1;
        let aborted = loop {
            let from = first.base_offset.max(self.partition.status().log_start);
            match self.shard.aborted(self.partition, from, until).await {
                // The log start has moved meanwhile.
                Err(ReadError::OffsetOutOfRange { .. }) if self.partition.status().log_start > from => self.check()?,
                aborted => break self.checked(aborted.map_err(read_failed))?,
            }
        };
        Ok(Some((batches, AbortedSet::new(aborted))))
    }

    /// Filters a segment up to its first change. If there is one, the filter forgets that it has seen
    /// the segment.
    ///
    /// A segment that is larger than the free space is filtered further, and fails with
    /// [`CleanError::DiskFull`] if what stays is too. Filling the disk in vain would stop all appends.
    async fn would_change(&self, filter: &Lent<Filter>, segment: &ClosedSegment) -> Result<bool, CleanError> {
        let inner = &self.shard.0;
        if segment.meta.end > inner.disk_space.for_cleaner() {
            inner.check_disk_space();
        }
        let (before, room_bytes) = (with(filter, |filter| filter.tally), inner.disk_space.for_cleaner());
        let (mut scan, mut changes, mut bytes) = (Scan::new(self, segment), false, BLOCK);
        while let Some((batches, aborted)) = self.next_batches(&mut scan).await? {
            let window = self
                .on_helper(filter, batches, move |f, b| f.measure(b, &aborted))
                .await;
            (changes, bytes) = (changes || window.0, bytes + window.1);
            if changes && segment.meta.end <= room_bytes {
                break;
            }
            if changes && bytes > room_bytes {
                return Err(CleanError::DiskFull);
            }
        }
        if changes {
            with(filter, |filter| filter.tally = before);
        }
        Ok(changes)
    }

    /// Writes what stays of a group of segments into `new`.
    async fn copy(
        &self,
        filter: &Lent<Filter>,
        group: &[ClosedSegment],
        new: &mut NewSegment<'_, H>,
    ) -> Result<(Output, Offset), CleanError> {
        let mut output = Output::new(self.partition.key, &group[0].meta);
        for segment in group {
            let mut scan = Scan::new(self, segment);
            while let Some((batches, aborted)) = self.next_batches(&mut scan).await? {
                let work = move |filter: &mut Filter, batches: &[Batch]| {
                    for batch in batches {
                        output.push(filter.apply(batch, &aborted).as_ref().unwrap_or(batch));
                    }
                    output
                };
                output = self.on_helper(filter, batches, work).await;
                new.append(&output.take_blocks()).await?;
            }
        }
        output.finish();
        new.append(&output.take_blocks()).await?;
        Ok((output, with(filter, |filter| filter.until())))
    }
}

fn read_failed(error: ReadError) -> CleanError {
    match error {
        ReadError::Storage(error) => error.into(),
        // The log has changed; headers alone are read, so no batch is malformed.
        ReadError::UnknownPartition(_) | ReadError::OffsetOutOfRange { .. } | ReadError::Batch(_) => {
            CleanError::Interrupted
        }
    }
}
