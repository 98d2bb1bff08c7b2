//! Verifies segments on the disk, and gives other replicas what is sound in them.

use std::{ops::Range, path::PathBuf, rc::Rc, time::Duration};

use crate::{
    compaction::plan::ClosedSegment,
    error::{ReadError, StorageError},
    format::{
        archive,
        batch::Batch,
        layout::{BLOCK, FileKind},
    },
    host::Host,
    scrub::{RANGES_MAX, ScrubError, SoundBatches, Verified},
    segment::{SegmentFileKind, index::SegmentIndex},
    shard::{
        Shard,
        partition::Partition,
        reading::segment_walk::{Walk, WalkItem},
    },
    types::Offset,
};

/// Time for a wanted pass of write-back to begin.
const PASS_DELAY: Duration = Duration::from_millis(20);
/// Passes that a verification waits for. The first may have begun before the truncation.
const PASSES_MAX: usize = 3;

impl Partition {
    /// The segment that holds `offset`, or the log's first, up to the end that the last checkpoint
    /// records. `None` if no file holds records from `offset` on.
    fn written_segment(&self, offset: Offset) -> Option<ClosedSegment> {
        let written_end = self.unpersisted.borrow().checkpointed_end()?;
        let state = self.state.borrow();
        let at = state.segments().partition_point(|s| s.base <= offset).saturating_sub(1);
        let meta = *state.segments().get(at)?;
        let until = (state.segments().get(at + 1)).map_or(state.log_end(), |next| next.base);
        let until = until.min(written_end);
        (until > offset.max(meta.base)).then_some(ClosedSegment { meta, until })
    }
}

impl<H: Host> Shard<H> {
    /// Reads the segment that holds `offset`, or the log's first, and checks its headers, checksums and
    /// offsets. Of the active segment it reads what write-back has written. A damaged segment is
    /// [marked](Partition::damage), and a damaged index file is rewritten. `None` if no file holds
    /// records from `offset` on.
    ///
    /// `pace` is told the bytes of each read, of at most 64 KiB, and ends the work by returning false.
    ///
    /// # Errors
    /// [`ScrubError::Interrupted`]; [`ScrubError::Storage`] for lack of memory or file descriptors, or if
    /// the index cannot be written.
    pub async fn verify(
        &self,
        partition: &Partition,
        offset: Offset,
        pace: impl AsyncFn(u64) -> bool,
    ) -> Result<Option<Verified>, ScrubError> {
        self.wait_for_truncation(partition).await?;
        let Some(segment) = partition.written_segment(offset) else {
            return Ok(None);
        };
        let next = partition.segment_after(segment.meta.base);
        let is_whole = next.is_some_and(|next| next.base == segment.until);
        let mut walk = Walk::begin(self, partition, segment, pace).await?;
        walk.check_file_header().await?;
        let (mut index, mut first_hole) = (SegmentIndex::new(BLOCK), None);
        let mut offsets: Vec<Range<Offset>> = Vec::new();
        while let Some(item) = walk.next(false).await? {
            match item {
                WalkItem::Batch(batch) => index.note(&batch.header),
                WalkItem::Hole(hole) => {
                    let is_full = offsets.len() == RANGES_MAX;
                    match offsets.last_mut() {
                        Some(last) if is_full || last.end == hole.offsets.start => last.end = hole.offsets.end,
                        _ => offsets.push(hole.offsets.clone()),
                    }
                    first_hole.get_or_insert(hole);
                }
            }
        }
        let is_damaged = walk.damage.is_some();
        match &walk.damage {
            Some(error) => self.mark_damaged(partition, walk.name, error, |mark| {
                (mark.offsets, mark.lacking, mark.awaited) = (Some(offsets), first_hole, None);
            }),
            None => partition.note_sound(walk.name),
        }
        // A repair writes a new index.
        let rebuilt_index = match is_whole && !is_damaged {
            true => self.verify_index(partition, &walk, &index).await?,
            false => None,
        };
        Ok(Some(Verified {
            until: segment.until,
            is_damaged,
            rebuilt_index,
        }))
    }

    /// Waits until write-back has stored a truncation, because no segment can be verified before. A quiet
    /// shard would make no pass by itself.
    async fn wait_for_truncation(&self, partition: &Partition) -> Result<(), ScrubError> {
        let is_stored = || partition.unpersisted.borrow().checkpointed_end().is_some();
        for _ in 0..PASSES_MAX {
            if is_stored() || partition.check_healthy().is_err() {
                break;
            }
            self.0.write_back.want();
            self.0.host.sleep(PASS_DELAY).await;
            self.0.write_back.wait_pass().await;
        }
        is_stored().then_some(()).ok_or(ScrubError::Interrupted)
    }

    /// Replaces a closed segment's index file with `index` if it is damaged; returns its path then. A
    /// missing file is no damage: the index is made when it is needed.
    async fn verify_index(
        &self,
        partition: &Partition,
        walk: &Walk<'_, H, impl AsyncFn(u64) -> bool>,
        index: &SegmentIndex,
    ) -> Result<Option<PathBuf>, StorageError> {
        let (inner, path) = (&self.0, walk.path(SegmentFileKind::Index));
        let share = inner.disk.for_upkeep();
        let is_damaged = async || {
            let loaded = archive::load(&inner.host, share, &path, FileKind::Index).await;
            walk.check().map(|()| loaded.is_err_and(|error| !error.is_shortage()))
        };
        let rebuild = async {
            // Write-back may have been writing the index during the first check.
            if !is_damaged().await? {
                return Ok(None);
            }
            inner.reaper.remove_file(&path);
            let stored = index
                .store(&inner.host, share, &path, partition.key, walk.name.base)
                .await;
            let stored = walk.check().and(stored);
            stored.inspect_err(|_| inner.reaper.remove_file(&path))?;
            Ok(Some(path.clone()))
        };
        match is_damaged().await? {
            true => inner.write_back.alone(rebuild).await,
            false => Ok(None),
        }
    }

    /// Sound batches for the repair of another replica: from the one that holds the first of `offsets`,
    /// up to their end, to damage, or to `max_bytes` as they are stored. The first may be larger.
    pub async fn sound_batches(
        &self,
        partition: &Rc<Partition>,
        offsets: Range<Offset>,
        max_bytes: u64,
    ) -> SoundBatches {
        // The other log may start earlier than this one, in the same batch.
        let from = offsets.start.max(partition.status().log_start);
        let read = self.batches_from(partition.key, from, max_bytes as usize);
        let mut batches = match partition.read_untracked(read).await {
            Ok(batches) => batches,
            // A reader fails on a damaged header shortly before its own batch, too.
            Err(ReadError::Storage(_)) => {
                let found = self.batches_behind_damage(partition, from, max_bytes).await;
                found.unwrap_or_default()
            }
            Err(_) => Vec::new(),
        };
        let mut bytes = 0;
        batches.retain(|batch| {
            let is_first = bytes == 0;
            bytes += batch.header.stored_len();
            batch.header.base_offset < offsets.end && (is_first || bytes <= max_bytes)
        });
        SoundBatches {
            batches,
            is_compacted: partition.with_state(|state| state.cleaning.replaced_below() > Offset(0)),
        }
    }

    async fn batches_behind_damage(&self, partition: &Partition, offset: Offset, max_bytes: u64) -> Option<Vec<Batch>> {
        let segment = partition.written_segment(offset)?;
        let mut walk = Walk::begin(self, partition, segment, async |_| true).await.ok()?;
        if let Some(index) = SegmentIndex::load_within(
            &self.0.host,
            self.0.disk.for_upkeep(),
            &walk.path(SegmentFileKind::Index),
        )
        .await
        {
            walk.skip_to(index.position_of(offset));
        }
        let (mut batches, mut bytes) = (Vec::new(), 0);
        while bytes < max_bytes {
            match walk.next(true).await.ok()? {
                Some(WalkItem::Batch(batch)) if batch.header.last_offset >= offset => {
                    bytes += batch.header.stored_len();
                    batches.push(batch);
                }
                Some(WalkItem::Hole(hole)) if hole.offsets.end > offset => break,
                Some(_) => {}
                None => break,
            }
        }
        Some(batches)
    }
}
