//! Writes a cleaned segment, and puts it in the place of those that it was made from.
//!
//! | step | after a crash |
//! |---|---|
//! | `{base}-{generation}.cleaning` is written and flushed | the old segments count |
//! | it is renamed to `.segment`, and the folder is flushed | the same; salvage without a checkpoint takes the new one |
//! | the log's state names it, and a checkpoint is stored | the new segment counts |
//! | the old files go to the file reaper | |
//!
//! Recovery removes whichever files the checkpoint does not name. If the checkpoint fails, both old
//! and new files stay until then.
//!
//! Invariants:
//!
//! - Only the checkpoint says which generation of a segment is part of the log.
//! - No segment is swapped while its partition is held for a core transfer, offline or being
//!   truncated.

use std::{ops::Range, path::PathBuf};

use crate::{
    compaction::{CleanError, output::Output},
    error::StorageError,
    host::{Host, HostFile, OpenMode},
    late_writes,
    log::cleaning::{CleaningProgress, Swap},
    segment::{self, SegmentFileKind, SegmentName},
    shard::{
        state::{FREED_AT_ONCE, PAUSE},
        upkeep::rewrite::RewriteJob,
    },
    types::Offset,
};

/// The file of a segment that is being written.
pub(super) struct NewSegment<'a, H: Host> {
    job: &'a RewriteJob<'a, H>,
    file: H::File,
    path: PathBuf,
    len: u64,
}

impl<H: Host> NewSegment<'_, H> {
    /// Appends whole blocks.
    pub(super) async fn append(&mut self, blocks: &[u8]) -> Result<(), CleanError> {
        let (job, len) = (self.job, blocks.len() as u64);
        let inner = &job.shard.0;
        job.check()?;
        if len > inner.disk_space.for_cleaner() {
            inner.check_disk_space();
        }
        if len > inner.disk_space.for_cleaner() {
            return Err(CleanError::DiskFull);
        }
        inner.disk_space.take(len);
        let written = segment::write_blocks(&inner.host, &self.file, self.len, blocks, &inner.disk).await;
        job.checked(written.map_err(StorageError::io("write", &self.path)))?;
        self.len += len;
        job.note(|report| report.written_bytes += len);
        job.throttle(len).await
    }
}

impl<H: Host> RewriteJob<'_, H> {
    pub(super) fn path(&self, name: SegmentName, part: SegmentFileKind) -> PathBuf {
        name.path(self.shard.0.files.logs(), &self.partition.key, part)
    }

    /// Makes a durable file for the segments with these offsets. `copy` writes its batches, and also
    /// returns [`Swap::replaced_below`]. After a failure no file is left.
    pub(super) async fn rewrite<E: From<CleanError>>(
        &self,
        offsets: Range<Offset>,
        copy: impl AsyncFnOnce(&mut NewSegment<'_, H>) -> Result<(Output, Offset), E>,
    ) -> Result<Swap, E> {
        self.check()?;
        let name = SegmentName {
            base: offsets.start,
            generation: self.partition.state.borrow_mut().cleaning.next_generation(),
        };
        let written = self.write(name, offsets.end, copy).await;
        written.inspect_err(|_| self.discard(name))
    }

    async fn write<E: From<CleanError>>(
        &self,
        name: SegmentName,
        until: Offset,
        copy: impl AsyncFnOnce(&mut NewSegment<'_, H>) -> Result<(Output, Offset), E>,
    ) -> Result<Swap, E> {
        let (host, key, path) = (
            self.host(),
            self.partition.key,
            self.path(name, SegmentFileKind::Unfinished),
        );
        let file = late_writes::open(host, &path, OpenMode::Create).await;
        let mut new = NewSegment {
            job: self,
            file: self.checked(file.map_err(StorageError::io("create", &path)))?,
            path,
            len: 0,
        };
        let (output, replaced_below) = copy(&mut new).await?;
        let disk = &self.shard.0.disk;
        let flushed = disk.for_upkeep().flush(host, new.file.flush()).await;
        self.checked(flushed.map_err(StorageError::io("flush", &new.path)))?;
        let index = self.path(name, SegmentFileKind::Index);
        self.checked(
            output
                .index
                .store(host, disk.for_upkeep(), &index, key, name.base)
                .await,
        )?;
        let renamed = host
            .replace(&new.path, &self.path(name, SegmentFileKind::Segment))
            .await;
        self.checked(renamed.map_err(StorageError::io("rename", &new.path)))?;
        let dir = segment::partition_dir(self.shard.0.files.logs(), &key);
        let synced = disk.for_upkeep().sync_dir(host, &dir).await;
        self.checked(synced.map_err(StorageError::io("sync", &dir)))?;
        Ok(Swap {
            segment: output.meta,
            generation: name.generation,
            until,
            replaced_below,
            is_cleaned: false,
        })
    }

    /// Removes the files of a new segment that no checkpoint names.
    fn discard(&self, name: SegmentName) {
        for part in [
            SegmentFileKind::Unfinished,
            SegmentFileKind::Segment,
            SegmentFileKind::Index,
        ] {
            self.shard.0.reaper.remove_file(&self.path(name, part));
        }
    }

    /// Durably installs the new segment, if there is one, and the progress of compaction.
    pub(super) async fn commit(&self, swap: Option<Swap>, progress: CleaningProgress) -> Result<(), CleanError> {
        if let Some(swap) = &swap {
            self.evict_below(swap.until).await;
        }
        // A pass of write-back would store the log as it was when that pass began.
        self.shard.0.write_back.alone(self.commit_alone(swap, progress)).await
    }

    /// Drops recent batches a few at a time, so that the swap finds none: readers would get them in place
    /// of the cleaned ones.
    async fn evict_below(&self, until: Offset) {
        while self.check().is_ok() && self.shard.evict_recent(self.partition, until, FREED_AT_ONCE) >= FREED_AT_ONCE {
            self.host().sleep(PAUSE).await;
        }
    }

    async fn commit_alone(&self, swap: Option<Swap>, progress: CleaningProgress) -> Result<(), CleanError> {
        let (inner, partition) = (&self.shard.0, self.partition);
        if let Err(error) = self.check() {
            if let Some(Swap {
                segment, generation, ..
            }) = swap
            {
                let base = segment.base;
                self.discard(SegmentName { base, generation });
            }
            return Err(error);
        }
        let replaced = swap.map_or_else(Vec::new, |swap| self.swap_in_memory(&swap));
        (partition.unpersisted.borrow_mut()).cleaned(swap.as_ref(), progress);
        self.shard.store_checkpoint(inner.write_back.replay_from()).await?;
        // Other replicas remove tombstones when they hear of this, so it must survive a crash.
        if partition.truncations() == self.truncations.get() {
            partition.state.borrow_mut().cleaning.progress = progress;
        }
        // The names may be those of the next replica's files by now.
        partition.check_here()?;
        for name in replaced {
            self.shard.remove_segment_files(partition.key, name);
        }
        Ok(())
    }

    /// Switches readers to the new segment. Returns the segments that it replaces.
    fn swap_in_memory(&self, swap: &Swap) -> Vec<SegmentName> {
        let (inner, partition) = (&self.shard.0, self.partition);
        let range = swap.segment.base..swap.until;
        let replaced: Vec<SegmentName> = partition.with_state(|state| {
            let from = state.segments().partition_point(|s| s.base < range.start);
            let bases = state.segments()[from..].iter().map(|s| s.base);
            let bases = bases.take_while(|base| range.contains(base));
            bases.map(|base| partition.name_of(base)).collect()
        });
        self.shard.evict_recent(partition, swap.until, usize::MAX);
        partition.state.borrow_mut().swap(swap);
        partition.note_truncation();
        self.truncations.set(partition.truncations());
        partition.indexes.borrow_mut().retain(|base| !range.contains(&base));
        for name in &replaced {
            inner.index_cache.forget(partition.key, name.base);
        }
        inner.read_cache.forget(partition.key);
        replaced
    }
}
