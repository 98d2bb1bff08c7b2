//! Rewrites a damaged segment with other replicas' batches in its holes, and [swaps](super::swap) it
//! in as a cleaned one. Until then the old file stays as it is, and serves other replicas' repairs.
//!
//! Invariants:
//!
//! - A repair keeps every sound batch of its segment. So concurrent repairs on several replicas
//!   cannot remove the last copy of a batch.
//! - Only a segment whose records are all committed is repaired.

use std::rc::Rc;

use crate::{
    compaction::{output::Output, plan::ClosedSegment},
    format::batch::Batch,
    host::Host,
    log::{LogState, cleaning::Swap},
    scrub::{
        Replicas, ScrubError,
        patch::{self, Hole, Patch},
        starts::Starts,
    },
    segment::{SegmentFileKind, SegmentName, index::SegmentIndex},
    shard::{
        Shard,
        partition::Partition,
        reading::segment_walk::{Walk, WalkItem},
        upkeep::{rewrite::RewriteJob, swap::NewSegment},
    },
    types::Offset,
};

/// Bytes of the new segment that are gathered before they are written.
const WRITTEN_AT_ONCE: u64 = 128 << 10;

impl<H: Host> Shard<H> {
    /// Repairs the [marked](Partition::damage) segment that begins at `base`, and closes it first if it is
    /// the active one. Offsets below the log start need no copy. The future must not be dropped:
    /// `is_wanted` ends it.
    ///
    /// # Errors
    /// No replica has a fitting copy of a hole, the segment is not committed, the log has changed,
    /// or the disk is full or fails. The mark stays, and the repair may be tried again.
    pub async fn repair(
        &self,
        partition: &Rc<Partition>,
        base: Offset,
        replicas: &impl Replicas,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<(), ScrubError> {
        let job = RewriteJob::new(self, partition, u64::MAX, is_wanted);
        job.front.set(Some(base));
        job.check()?;
        let name = partition.name_of(base);
        let index = SegmentIndex::load_within(
            &self.0.host,
            self.0.disk.for_upkeep(),
            &job.path(name, SegmentFileKind::Index),
        )
        .await;
        job.check()?;
        let lists_all = index.is_some() && name.generation > 0;
        let aborted = index.map_or_else(Vec::new, |index| index.aborted_from(base).to_vec());
        let committed = partition.with_state(LogState::stored_high_watermark);
        let mut repair = Repair {
            job: &job,
            replicas,
            name,
            patch: Patch::new(committed, aborted, lists_all),
        };
        repair.probe().await?;
        let segment = repair.close(committed)?;
        // Filling the disk in vain would stop all appends.
        if segment.meta.end > self.0.disk_space.for_clients() {
            return Err(ScrubError::DiskFull);
        }
        job.leave_journal().await?;
        let swap = repair.rewrite(segment).await?;
        // The progress is set at once, because the swap stays in memory if its checkpoint fails.
        let progress = {
            let progress = &mut partition.state.borrow_mut().cleaning.progress;
            progress.cleaned_to = progress.cleaned_to.min(repair.patch.dirty_from);
            *progress
        };
        Ok(job.commit(Some(swap), progress).await?)
    }

    /// Takes a damaged log offline, so that it is copied whole from another replica. It can still be read.
    pub fn give_up_repair(&self, partition: &Partition, cause: &str) {
        partition.take_offline(cause);
    }
}

struct Repair<'a, H: Host, R> {
    job: &'a RewriteJob<'a, H>,
    replicas: &'a R,
    name: SegmentName,
    patch: Patch,
}

impl<H: Host, R: Replicas> Repair<'_, H, R> {
    /// Requests the hole that the last attempt could not fill, so that a segment is not rewritten
    /// again and again in vain.
    async fn probe(&mut self) -> Result<(), ScrubError> {
        let partition = self.job.partition;
        let mark = partition.marks.borrow().get(&self.name).cloned();
        let (lacking, awaited) = mark.map_or((None, None), |mark| (mark.lacking, mark.awaited));
        if let Some((_, marker)) = awaited.filter(|(base, _)| partition.damaged_segment(*base).is_some()) {
            return Err(ScrubError::UnknownStart { marker });
        }
        let next = partition.segment_after(self.name.base);
        let until = next.map_or(partition.status().log_end, |next| next.base);
        // A truncation may have removed the hole.
        match lacking.filter(|hole| hole.offsets.end <= until) {
            Some(hole) if hole.offsets.end > partition.status().high_watermark => Err(ScrubError::Uncommitted),
            Some(hole) => self.fetch(&hole).await.map(drop),
            None => Ok(()),
        }
    }

    /// Closes the segment, which must end at or below `committed`.
    fn close(&self, committed: Offset) -> Result<ClosedSegment, ScrubError> {
        let (partition, base) = (self.job.partition, self.name.base);
        self.job.check()?;
        if partition.segment_after(base).is_none() {
            partition.state.borrow_mut().roll(self.job.shard.timestamp_ms());
        }
        match partition.segment(base).zip(partition.segment_after(base)) {
            Some((meta, next)) if next.base <= committed => Ok(ClosedSegment { meta, until: next.base }),
            Some(_) => Err(ScrubError::Uncommitted),
            None => {
                // A truncation has left it empty.
                partition.marks.borrow_mut().remove(&self.name);
                Err(ScrubError::Interrupted)
            }
        }
    }

    /// Writes the new segment. Earlier ones are read only if an abort marker turns out to need them.
    async fn rewrite(&mut self, segment: ClosedSegment) -> Result<Swap, ScrubError> {
        let (partition, base) = (self.job.partition, self.name.base);
        let earliest = partition.with_state(|log| log.transactions.earliest_aborted(base, segment.until));
        let from = earliest.unwrap_or(base).max(partition.status().log_start);
        let mut unread = Starts::default();
        unread.skip(from.min(base)..base);
        match self.rewrite_after(unread, segment).await {
            Err(ScrubError::UnknownStart { .. }) => {}
            written => return written,
        }
        let (starts, damaged) = self.read_starts(from).await?;
        let written = self.rewrite_after(starts, segment).await;
        if let Err(ScrubError::UnknownStart { marker }) = written
            && let Some(mark) = partition.marks.borrow_mut().get_mut(&self.name)
        {
            mark.awaited = damaged.map(|base| (base, marker));
        }
        written
    }

    /// `starts` has what is known of the headers before the segment.
    async fn rewrite_after(&mut self, starts: Starts, segment: ClosedSegment) -> Result<Swap, ScrubError> {
        self.patch.starts = starts;
        let job = self.job;
        let copy = async |new: &mut NewSegment<'_, H>| self.copy(segment, new).await;
        job.rewrite(segment.meta.base..segment.until, copy).await
    }

    /// Reads the headers from offset `from` up to the segment, and marks the damage that it meets. Also
    /// returns the first offset of the last segment that has lost any of them.
    async fn read_starts(&self, from: Offset) -> Result<(Starts, Option<Offset>), ScrubError> {
        let (job, partition) = (self.job, self.job.partition);
        let earlier: Vec<ClosedSegment> = partition.with_state(|log| {
            let all = log.segments().windows(2).map(|pair| ClosedSegment {
                meta: pair[0],
                until: pair[1].base,
            });
            all.filter(|s| s.until > from && s.until <= self.name.base).collect()
        });
        let (mut starts, mut damaged) = (Starts::default(), None);
        for segment in earlier {
            job.check()?;
            let mut walk = Walk::begin(job.shard, partition, segment, async |_| job.check().is_ok()).await?;
            while let Some(item) = walk.next(false).await? {
                match item {
                    WalkItem::Batch(Batch { header, .. })
                    | WalkItem::Hole(Hole {
                        header: Some(header), ..
                    }) => {
                        starts.note(&header);
                    }
                    WalkItem::Hole(hole) => {
                        starts.skip(hole.offsets);
                        damaged = Some(segment.meta.base);
                    }
                }
            }
            if let Some(error) = &walk.damage {
                job.shard.mark_damaged(partition, walk.name, error, |_| ());
            }
        }
        Ok((starts, damaged))
    }

    /// Writes all of the segment's batches into `new`.
    async fn copy(
        &mut self,
        segment: ClosedSegment,
        new: &mut NewSegment<'_, H>,
    ) -> Result<(Output, Offset), ScrubError> {
        let job = self.job;
        let mut output = Output::new(job.partition.key, &segment.meta);
        let mut written = 0;
        let mut walk = Walk::begin(job.shard, job.partition, segment, async |_| job.check().is_ok()).await?;
        let mut rest: Option<Hole> = None;
        loop {
            let item = match rest.take() {
                Some(hole) => Some(WalkItem::Hole(hole)),
                None => walk.next(true).await?,
            };
            match item {
                Some(WalkItem::Batch(batch)) => {
                    self.patch.starts.note(&batch.header);
                    output.push(&batch);
                }
                Some(WalkItem::Hole(mut hole)) => {
                    for batch in self.fetch(&hole).await? {
                        output.push(&batch);
                        hole.offsets.start = batch.header.last_offset + 1;
                    }
                    rest = Some(hole).filter(|hole| !hole.offsets.is_empty());
                }
                None => break,
            }
            if output.meta.end >= written + WRITTEN_AT_ONCE {
                written = output.meta.end;
                new.append(&output.take_blocks()).await?;
            }
        }
        output.finish();
        new.append(&output.take_blocks()).await?;
        Ok((output, self.patch.replaced_below))
    }

    /// The first batches of a hole, at least one, from the first replica that has any.
    async fn fetch(&mut self, hole: &Hole) -> Result<Vec<Batch>, ScrubError> {
        let partition = self.job.partition;
        let offset = hole.offsets.start.max(partition.status().log_start);
        if offset >= hole.offsets.end {
            return Ok(vec![patch::deleted(partition.key, hole.offsets.clone())]);
        }
        let mut error = ScrubError::NoSoundCopy { offset };
        self.patch.in_doubt = None;
        for replica in 0..self.replicas.count() {
            let copy = self.replicas.read(replica, offset..hole.offsets.end).await;
            self.job.check()?;
            if !copy.batches.is_empty() {
                error = ScrubError::NoFittingCopy { offset };
            }
            let is_in_sync = self.replicas.is_in_sync(replica);
            let batches = partition.with_state(|log| self.patch.take(log, hole, copy, is_in_sync));
            if !batches.is_empty() {
                return Ok(batches);
            }
        }
        if let Some(mark) = partition.marks.borrow_mut().get_mut(&self.name) {
            mark.lacking = Some(hole.clone());
        }
        Err((self.patch.in_doubt).map_or(error, |marker| ScrubError::UnknownStart { marker }))
    }
}
