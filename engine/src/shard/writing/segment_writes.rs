//! Writes to segments: large batches on their way in, and what write-back moves from memory.
//!
//! Invariants:
//!
//! - A failed write or flush is never retried, except a write that a full disk has refused. A failed
//!   flush loses the earlier writes of every task, yet the next flush succeeds.
//! - So a failed segment takes its partition offline before any other task runs. The partition's
//!   acknowledged batches stay in the journal.

use std::{io, path::Path, rc::Rc, time::Duration};

use crate::{
    error::StorageError,
    format::{batch::Batch, layout::BLOCK},
    host::{Host, HostFile},
    journal::JournalEntry,
    segment::{self, Missing, SegmentFile, Writer, partition_dir, segment_path},
    shard::{Shard, partition::Partition, state::Completion},
    types::{Offset, align_up},
};

/// At most one part in so many of the free disk is allocated ahead of the writes to one segment.
const AHEAD_SHARE: u64 = 64;
/// Pieces written between two flushes.
const GROUP_PIECES: u64 = 4;
/// Pause before a segment is opened again for which there was no file descriptor.
const OPEN_RETRY: Duration = Duration::from_millis(500);
/// Pause before batches are written again for which the disk had no space.
const SPACE_RETRY: Duration = Duration::from_secs(1);

impl<H: Host> Shard<H> {
    /// Starts the task that writes a partition's large batches.
    pub(super) fn start_direct_writes(&self, partition: &Rc<Partition>) {
        let (shard, partition) = (self.clone(), Rc::clone(partition));
        (self.0.host).spawn_background(async move { shard.write_directly(&partition).await });
    }

    /// Writes a partition's large batches to their segments, as many as are there with one flush.
    /// Ends when none is left.
    async fn write_directly(&self, partition: &Rc<Partition>) {
        let disk = &self.0.disk;
        loop {
            let mut writer = Writer::of_appends(disk, disk.flow_of(partition.key.topic));
            let bytes = partition.direct_writes.borrow().likely_bytes();
            if let Some(bytes) = bytes {
                // More batches gather during the wait.
                writer.wait_turn(&self.0.host, bytes).await;
            }
            partition.end_run();
            let group = partition
                .direct_writes
                .borrow_mut()
                .next_group(GROUP_PIECES * writer.piece());
            if group.is_empty() {
                return;
            }
            self.0.journal.need_backlog();
            let written = self.write_to_segments(partition, &group, writer, false).await;
            match partition.check_here().and(written) {
                Ok(()) => self.written_directly(partition, &group),
                Err(error) if error.is_not_opened() => {
                    tracing::warn!(
                        partition = %partition.key,
                        %error,
                        "a segment cannot be opened for lack of file descriptors or memory; it is tried again"
                    );
                    self.0.host.sleep(OPEN_RETRY).await;
                }
                // The journal has space of its own; the segment gets the batch when the disk has
                // free space again.
                Err(error) if error.is_disk_full() && self.fits_journal(&group) => {
                    self.0.disk_space.refuse_clients();
                    self.redirect(partition, &group);
                }
                Err(error) if error.is_disk_full() => self.wait_for_space(partition, &error).await,
                Err(error) => {
                    segment_failed(partition, &error);
                    partition.direct_writes.borrow_mut().abandon();
                    self.0.journal.need_backlog();
                    partition.waits.events.wake_all();
                    return;
                }
            }
            partition.waits.events.wake_all();
        }
    }

    /// Keeps a group in memory that neither its segment nor the journal can take.
    async fn wait_for_space(&self, partition: &Partition, error: &StorageError) {
        self.0.disk_space.refuse_clients();
        if !std::mem::replace(&mut partition.direct_writes.borrow_mut().lacks_space, true) {
            tracing::error!(
                partition = %partition.key,
                %error,
                "a long batch waits for free space on the disk, and so do the later ones of its partition"
            );
        }
        partition.waits.events.wake_all();
        self.0.host.sleep(SPACE_RETRY).await;
    }

    /// Waits until no large batch below `end` is on its way to its segment.
    ///
    /// # Errors
    /// One of them waits for free space. That may take for ever, and must not keep the shard from stopping.
    pub(in crate::shard) async fn wait_written_unless_full(
        &self,
        partition: &Partition,
        end: Offset,
    ) -> Result<(), StorageError> {
        let is_written = || {
            let writes = partition.direct_writes.borrow();
            if writes.is_writing_below(end) {
                writes.lacks_space.then_some(false)
            } else {
                Some(true)
            }
        };
        if partition.waits.events.wait(is_written).await {
            return Ok(());
        }
        let dir = partition_dir(self.0.files.logs(), &partition.key);
        Err(StorageError::io("write", &dir)(io::ErrorKind::StorageFull.into()))
    }

    fn written_directly(&self, partition: &Partition, group: &[Batch]) {
        self.mark_written(partition, group);
        let headers = group.iter().map(|b| b.header);
        partition.unpersisted.borrow_mut().add_extents(headers);
        let batches = &self.0.counters.direct_batches;
        batches.set(batches.get() + group.len() as u64);
        let bytes = group.iter().map(|b| b.header.stored_len()).sum();
        self.0.write_back.add_large(bytes);
        let end = partition.direct_writes.borrow_mut().written(group);
        partition.advance_durable_end(end);
        partition.announce_durable_end();
    }

    /// Has the journal take whole batches of which it has the headers.
    fn redirect(&self, partition: &Rc<Partition>, group: &[Batch]) {
        for batch in group {
            let entry = JournalEntry {
                context: Completion::Redirected {
                    partition: Rc::clone(partition),
                    end_offset: batch.header.last_offset + 1,
                },
                batch: batch.clone(),
                must_flush: true,
                permit: partition.direct_writes.borrow_mut().redirect(batch),
            };
            self.enter(partition, entry);
        }
    }

    fn fits_journal(&self, batches: &[Batch]) -> bool {
        let max = self.0.journal.record_bytes_max();
        batches.iter().all(|b| b.header.stored_len() <= max)
    }

    /// Writes batches of one partition where they belong and flushes every file touched, or leaves
    /// that to the caller.
    ///
    /// # Errors
    /// The disk is full, or there were no file descriptors: to be tried again. After any other
    /// failure the partition is offline.
    pub(super) async fn write_to_segments<'a>(
        &'a self,
        partition: &Partition,
        batches: &[Batch],
        writer: Writer<'a, H>,
        flush_later: bool,
    ) -> Result<(), StorageError> {
        let written = self.write_runs(partition, batches, writer, flush_later).await;
        if let Err(error) = &written
            && !error.is_disk_full()
            && !error.is_not_opened()
        {
            segment_failed(partition, error);
        }
        // Another task's failed flush of the same segment may have lost these batches, too.
        partition.check_healthy()?;
        written
    }

    async fn write_runs<'a>(
        &'a self,
        partition: &Partition,
        batches: &[Batch],
        mut writer: Writer<'a, H>,
        flush_later: bool,
    ) -> Result<(), StorageError> {
        let inner = &self.0;
        let missing = match flush_later {
            true => Missing::MakeUnsynced,
            false => Missing::Make,
        };
        inner.journal.store_features().await?;
        let mut flush_last = None;
        for run in segment::runs(batches) {
            let base = run[0].header.segment_base;
            // The file, if there is one, may be that of the next replica.
            partition.check_lasting()?;
            // Retention or a truncation has removed the segment: its batches need not be written.
            if partition.segment(base).is_none() {
                continue;
            }
            let file = inner.files.get(partition.key, base, missing).await;
            partition.check_lasting()?;
            let path = segment_path(inner.files.logs(), &partition.key, base);
            if partition.segment(base).is_none() {
                // Removed meanwhile: a file that was made after the reaper has looked for it would
                // stay.
                inner.files.forget(partition.key, Some(base));
                inner.reaper.remove_file(&path);
                continue;
            }
            let file = file?;
            if run[0].header.segment_position == BLOCK {
                self.shorten_previous(partition, base).await;
            }
            let end = run[run.len() - 1].header.segment_end();
            let closed_end = partition.closed_end(base);
            if closed_end.is_none() && end >= inner.config.room_ahead_min {
                file.make_room(end, inner.disk_space.for_clients() / AHEAD_SHARE).await;
            }
            // One durable write spares the kernel's worker thread that a flush needs
            // (kernel-notes.md#large-batches). Its error does not say whether the write or the flush
            // has failed, so it is used only where a full disk cannot refuse the write.
            let is_alone = writer.is_for_appends() && run.len() == batches.len();
            let is_durable = is_alone && segment::is_one_write(run, writer.piece()) && file.has_room_for(end);
            let written = segment::write_pieces(&inner.host, &file, &path, run, &mut writer, is_durable).await;
            if is_durable && let Err(error) = &written {
                segment_failed(partition, error);
            }
            written?;
            inner
                .read_cache
                .invalidate(partition.key, base, run[0].header.segment_position, end);
            if let Some(closed_end) = closed_end {
                self.give_back_room(&file, &path, closed_end).await;
            }
            if !is_durable
                && let Some((b, old, old_path)) = flush_last.replace((base, file, path))
                && b != base
                && !flush_later
            {
                writer.flush(&inner.host, flush(partition, &**old, &old_path)).await?;
            }
        }
        if let Some((_, file, path)) = flush_last.filter(|_| !flush_later) {
            writer.flush(&inner.host, flush(partition, &**file, &path)).await?;
        }
        Ok(())
    }

    /// Takes off the segment before `base`, which is closed now, what was allocated ahead.
    async fn shorten_previous(&self, partition: &Partition, base: Offset) {
        let files = &self.0.files;
        if let Some(closed) = partition.segment_before(base)
            && let Some(file) = files.opened(partition.key, closed.base)
            && file.has_room_beyond(closed.end)
        {
            let path = segment_path(files.logs(), &partition.key, closed.base);
            self.give_back_room(&file, &path, closed.end).await;
        }
    }

    /// Takes off a closed segment what was allocated ahead. If that fails the file is longer than
    /// it need be, no more.
    pub(super) async fn give_back_room(&self, file: &SegmentFile<H::File>, path: &Path, end: u64) {
        if let Err(error) = file.shorten(align_up(end, BLOCK)).await {
            tracing::warn!(
                file = %path.display(), %error,
                "a segment stays longer than its batches"
            );
        }
    }

    /// Notes that batches are in their segments, so that memory may let them go.
    pub(super) fn mark_written(&self, partition: &Partition, batches: &[Batch]) {
        partition.recent.borrow_mut().mark_written(batches);
        self.trim_recent();
    }
}

async fn flush<F: HostFile>(partition: &Partition, file: &F, path: &Path) -> Result<(), StorageError> {
    let flushed = file.flush().await.map_err(StorageError::io("flush", path));
    // On a full disk, too: what it covers is lost.
    flushed.inspect_err(|error| segment_failed(partition, error))
}

/// Takes a partition offline whose segment could not be written or flushed. To be called before
/// other tasks have their turn: a failed flush loses all writes that it covers, and the next one,
/// by which another task would take its own for durable, succeeds.
pub(super) fn segment_failed(partition: &Partition, error: &StorageError) {
    if partition.check_lasting().is_err() {
        return;
    }
    tracing::error!(
        partition = %partition.key,
        %error,
        "the partition is offline: its segment cannot be written; what is acknowledged stays in the journal"
    );
    partition.take_offline(&error.to_string());
}
