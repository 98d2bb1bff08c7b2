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
    compaction::{output::Output, plan::Closed},
    format::batch::Batch,
    host::Host,
    log::cleaning::Swap,
    scrub::{
        Replicas, ScrubError,
        patch::{self, Hole, Patch},
        starts::Starts,
    },
    segment::{Part, SegmentName, index::SegmentIndex},
    shard::{
        Shard,
        partition::Partition,
        reading::segment_walk::{Step, Walk},
        upkeep::{rewrite::Run, swap::NewSegment},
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
    /// [`ScrubError`]. The mark stays, and the repair may be tried again.
    pub async fn repair(
        &self,
        partition: &Rc<Partition>,
        base: Offset,
        replicas: &impl Replicas,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<(), ScrubError> {
        let run = Run::new(self, partition, u64::MAX, is_wanted);
        run.front.set(Some(base));
        run.check()?;
        let name = partition.name_of(base);
        let index = SegmentIndex::load(&self.0.host, &run.path(name, Part::Index)).await;
        run.check()?;
        let lists_all = index.is_some() && name.generation > 0;
        let aborted = index.map_or_else(Vec::new, |index| index.aborted_from(base).to_vec());
        let committed = partition.status().high_watermark;
        let mut repair = Repair {
            run: &run,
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
        run.leave_journal().await?;
        let swap = repair.rewrite(segment).await?;
        // At once, because the swap stays in memory if its checkpoint fails.
        let progress = {
            let progress = &mut partition.state.borrow_mut().cleaning.progress;
            progress.cleaned_to = progress.cleaned_to.min(repair.patch.dirty_from);
            *progress
        };
        Ok(run.commit(Some(swap), progress).await?)
    }
}

struct Repair<'a, H: Host, R> {
    run: &'a Run<'a, H>,
    replicas: &'a R,
    name: SegmentName,
    patch: Patch,
}

impl<H: Host, R: Replicas> Repair<'_, H, R> {
    /// Asks for what the last attempt lacked, so that no segment is written again and again in vain.
    async fn probe(&mut self) -> Result<(), ScrubError> {
        let partition = self.run.partition;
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
    fn close(&self, committed: Offset) -> Result<Closed, ScrubError> {
        let (partition, base) = (self.run.partition, self.name.base);
        self.run.check()?;
        if partition.segment_after(base).is_none() {
            partition.state.borrow_mut().roll(self.run.host().now_ms());
        }
        match partition.segment(base).zip(partition.segment_after(base)) {
            Some((meta, next)) if next.base <= committed => Ok(Closed { meta, until: next.base }),
            Some(_) => Err(ScrubError::Uncommitted),
            None => {
                // A truncation has left it empty.
                partition.marks.borrow_mut().remove(&self.name);
                Err(ScrubError::Interrupted)
            }
        }
    }

    /// Writes the new segment. Earlier ones are read only if an abort marker turns out to need them.
    async fn rewrite(&mut self, segment: Closed) -> Result<Swap, ScrubError> {
        let (partition, base) = (self.run.partition, self.name.base);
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
    async fn rewrite_after(&mut self, starts: Starts, segment: Closed) -> Result<Swap, ScrubError> {
        self.patch.starts = starts;
        let run = self.run;
        let copy = async |new: &mut NewSegment<'_, H>| self.copy(segment, new).await;
        run.rewrite(segment.meta.base..segment.until, copy).await
    }

    /// Reads the headers from offset `from` up to the segment, and marks the damage that it meets. Also
    /// returns the first offset of the last segment that has lost any of them.
    async fn read_starts(&self, from: Offset) -> Result<(Starts, Option<Offset>), ScrubError> {
        let (run, partition) = (self.run, self.run.partition);
        let earlier: Vec<Closed> = partition.with_state(|log| {
            let all = log.segments().windows(2).map(|pair| Closed {
                meta: pair[0],
                until: pair[1].base,
            });
            all.filter(|s| s.until > from && s.until <= self.name.base).collect()
        });
        let (mut starts, mut damaged) = (Starts::default(), None);
        for segment in earlier {
            run.check()?;
            let mut walk = Walk::begin(run.shard, partition, segment, async |_| run.check().is_ok()).await?;
            while let Some(step) = walk.next(false).await? {
                match step {
                    Step::Batch(Batch { header, .. })
                    | Step::Hole(Hole {
                        header: Some(header), ..
                    }) => {
                        starts.note(&header);
                    }
                    Step::Hole(hole) => {
                        starts.skip(hole.offsets);
                        damaged = Some(segment.meta.base);
                    }
                }
            }
            if let Some(error) = &walk.damage {
                run.shard.mark_damaged(partition, walk.name, error, |_| ());
            }
        }
        Ok((starts, damaged))
    }

    /// Writes all of the segment's batches into `new`.
    async fn copy(&mut self, segment: Closed, new: &mut NewSegment<'_, H>) -> Result<(Output, Offset), ScrubError> {
        let run = self.run;
        let mut output = Output::new(run.partition.key, &segment.meta);
        let mut written = 0;
        let mut walk = Walk::begin(run.shard, run.partition, segment, async |_| run.check().is_ok()).await?;
        let mut rest: Option<Hole> = None;
        loop {
            let step = match rest.take() {
                Some(hole) => Some(Step::Hole(hole)),
                None => walk.next(true).await?,
            };
            match step {
                Some(Step::Batch(batch)) => {
                    self.patch.starts.note(&batch.header);
                    output.push(&batch);
                }
                Some(Step::Hole(mut hole)) => {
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
        let partition = self.run.partition;
        let offset = hole.offsets.start.max(partition.status().log_start);
        if offset >= hole.offsets.end {
            return Ok(vec![patch::deleted(partition.key, hole.offsets.clone())]);
        }
        let mut error = ScrubError::NoSoundCopy { offset };
        self.patch.in_doubt = None;
        for replica in 0..self.replicas.count() {
            let copy = self.replicas.read(replica, offset..hole.offsets.end).await;
            self.run.check()?;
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
