//! The journal's groups: taken from the queue, written, flushed.

use std::{collections::VecDeque, rc::Rc};

use millrace_records::checksum;
use uuid::Uuid;

use super::{
    Journal, JournalFile, Priority, WriteGroup, WriteMode, WrittenGroup,
    erasure::Content,
    format::{self, GroupHeader},
    io_error,
    ring::{Placement, Position},
    slot_path,
};
use crate::{
    error::StorageError,
    format::{
        batch::{BatchHeader, RecordKind},
        layout::Features,
    },
    host::{Host, HostFile},
    stream,
};

impl<H: Host, C> Journal<H, C> {
    fn has_room_for_appends(&self) -> bool {
        let group_max = GroupHeader::group_len(self.config.group_bytes_max);
        self.ring.borrow().has_room_for_appends(group_max)
    }

    /// The next topic of the backlog, if the ring has room for its entries.
    pub(crate) fn due_in_backlog(&self) -> Option<Uuid> {
        self.backlog
            .borrow()
            .next_topic()
            .filter(|_| self.has_room_for_appends())
    }

    /// The lowest priority that the next group may take; `None` if no entry triggers a write.
    pub(crate) fn due(&self) -> Option<Priority> {
        let queues = self.queues.borrow();
        let last = match self.has_room_for_appends() {
            true => Priority::Append,
            false => Priority::CarriedForward,
        };
        let queued: usize = queues[..=last as usize].iter().map(VecDeque::len).sum();
        let gathered = if last == Priority::Append {
            self.gathered.get().0
        } else {
            0
        };
        let leaves_file = self.leaves_file.get() && last == Priority::Append;
        (queued > gathered || leaves_file).then_some(last)
    }

    /// Takes the group that is [due](Self::due).
    pub(crate) fn take_group(&self, last: Priority) -> WriteGroup<C> {
        let last = last as usize;
        let mut queues = self.queues.borrow_mut();
        let mut body = 0;
        let mut entries = Vec::with_capacity(queues.iter().map(VecDeque::len).sum::<usize>().min(256));
        let leaves_file = self.leaves_file.take();
        let mut must_flush = leaves_file;
        while let Some(queue) = queues[..=last].iter_mut().find(|queue| !queue.is_empty())
            && let Some(entry) = queue.pop_front_if(|entry| {
                entries.is_empty() || body + entry.batch.header.journal_len() <= self.config.group_bytes_max
            })
        {
            body += entry.batch.header.journal_len();
            must_flush |= entry.must_flush;
            entries.push(entry);
        }
        self.queue_bytes.set(self.queue_bytes.get() - body);
        assert_eq!(
            self.queue_bytes.get() == 0,
            queues.iter().all(VecDeque::is_empty) && self.backlog.borrow().is_empty(),
            "the journal counts {} bytes of waiting entries",
            self.queue_bytes.get()
        );
        if queues[Priority::Append as usize].len() < self.gathered.get().0 {
            // The group has taken some of the gathered entries, and the rest follow at once.
            self.gathered.take();
        }
        WriteGroup {
            entries,
            bytes: GroupHeader::group_len(body),
            must_flush,
            leaves_file,
        }
    }

    /// How a group would be written now.
    #[must_use]
    pub(crate) fn write_mode(&self, group: &WriteGroup<C>) -> WriteMode {
        // In a full ring, positions must be in the order of the queue. A write that stores features may take
        // `flush_turn` twice, and a later write that queued for it in between would not be polled.
        if self.is_full.get() || !self.has_stored_features() {
            WriteMode::Alone
        } else if !group.must_flush {
            WriteMode::Unflushed
        } else if self.flushes_at_once(group) {
            WriteMode::Durable
        } else {
            WriteMode::Alone
        }
    }

    fn flushes_at_once(&self, group: &WriteGroup<C>) -> bool {
        group.must_flush && self.unflushed_slot.get().is_none()
    }

    /// Writes a group once there is a free file for it, and flushes it if any of its entries must
    /// be. Groups have their positions in the order in which these futures are first polled.
    ///
    /// # Errors
    /// A failed write or flush: the journal must not be used any more.
    pub async fn write(&self, group: &WriteGroup<C>) -> Result<WrittenGroup, StorageError> {
        if group.leaves_file {
            self.ring.borrow_mut().leave_file();
        }
        let allocated = self.ring.borrow_mut().allocate(group.bytes);
        let Placement { slot, position } = match allocated {
            Some(placement) => placement,
            None => {
                self.is_full.set(true);
                let allocated = self.ring_changed.wait(|| self.ring.borrow_mut().allocate(group.bytes));
                let placement = allocated.await;
                self.is_full.set(false);
                placement
            }
        };
        let end = Position {
            seq: position.seq,
            offset: position.offset + group.bytes,
        };
        let before = self.allocated.replace(end);
        assert!(before <= position, "two writes of the journal never overlap");
        if before.seq != end.seq {
            // The first group of a file states where the file before it ended.
            self.written_changed
                .wait(|| (self.written.get() == before).then_some(()))
                .await;
        }
        self.store_features().await?;
        self.used_ms.set(self.host.now_ms());
        if let Some(old) = self.unflushed_slot.get()
            && old != slot
        {
            // A file is flushed before the next one begins: by that replay tells its end from
            // damage.
            self.flush_slot(old, self.written.get()).await?;
        }
        self.check_sound()?;
        let JournalFile { file, id, content } = &*Rc::clone(&self.files.borrow()[&slot]);
        if !group.entries.is_empty() {
            content.update(Content::with_records);
        }
        let mut buf = self.host.buffer(group.bytes as usize);
        let (mut at, mut body_crc) = (format::HEADER_LEN, 0);
        for entry in &group.entries {
            let header = &entry.batch.header;
            let len = header.journal_len() as usize;
            let out = &mut buf[at..at + len];
            let (head, rest) = out.split_first_chunk_mut().expect("journal_len is at least a header's");
            header.encode(head);
            body_crc = crc32c::crc32c_append(body_crc, head);
            if header.kind == RecordKind::Batch {
                let (payload, pad) = rest.split_at_mut(entry.batch.payload.len());
                stream::copy(payload, &entry.batch.payload);
                pad.fill(0);
                body_crc = checksum::append(body_crc, payload, header.payload_crc);
                body_crc = crc32c::crc32c_append(body_crc, pad);
            }
            at += len;
        }
        buf[at..].fill(0);
        debug_assert_eq!(
            body_crc,
            crc32c::crc32c(&buf[format::HEADER_LEN..at]),
            "a header states another checksum than its payload has"
        );
        self.assert_writable(group, before, position, at - format::HEADER_LEN);
        GroupHeader {
            file: id.get(),
            incarnation: self.config.incarnation,
            shard: self.config.shard,
            position,
            flushed: self.flushed.get(),
            body_len: u32::try_from(at - format::HEADER_LEN).expect("a group is bounded by the journal's slot"),
            record_count: u32::try_from(group.entries.len()).expect("each entry takes bytes of the group"),
            body_crc,
        }
        .encode(&mut buf);
        let failed = |operation, error| {
            let path = slot_path(&self.config.dir, self.config.shard, slot);
            io_error(operation, path, error)
        };
        let written = WrittenGroup {
            end,
            slot,
            flushed: group.must_flush,
        };
        if self.flushes_at_once(group) {
            file.write_durable_at(buf, position.offset)
                .await
                .map_err(|e| failed("write and flush", e))?;
            self.check_sound()?;
            return Ok(written);
        }
        self.unflushed_end.set(end);
        file.write_at(buf, position.offset)
            .await
            .map_err(|e| failed("write", e))?;
        if group.must_flush {
            // Nothing else is in flight, so that this flushes all groups. `written` moves later,
            // when this one is finished.
            self.unflushed_slot.set(Some(slot));
            self.flush_slot(slot, end).await?;
        }
        // A flush that failed meanwhile may have lost this group, or one before it.
        self.check_sound()?;
        Ok(written)
    }

    /// Checks what replay relies on, for a group at `position`. The group before it ends at `before`.
    fn assert_writable(&self, group: &WriteGroup<C>, before: Position, position: Position, body_len: usize) {
        let flushed = self.flushed.get();
        assert!(
            flushed <= before,
            "the group at {position:?} states that {flushed:?} is flushed"
        );
        assert!(
            before.seq == position.seq || flushed == before,
            "a file begins while the last one is flushed up to {flushed:?}, and ends at {before:?}"
        );
        assert_eq!(
            GroupHeader::group_len(body_len as u64),
            group.bytes,
            "replay would miss the group after {position:?}"
        );
        let is_covered = |header: &BatchHeader| {
            let stored = self.stored.get();
            (!header.is_transactional() || stored.contains(Features::TRANSACTIONS))
                && (!header.is_thinned() || stored.contains(Features::COMPACTION))
        };
        debug_assert!(
            group.entries.iter().all(|entry| is_covered(&entry.batch.header)),
            "the group at {position:?} needs a feature that is not stored"
        );
    }

    /// Notes that the oldest group in flight is written.
    pub fn finish(&self, written: WrittenGroup) {
        assert!(
            self.written.get() < written.end && written.end <= self.allocated.get(),
            "groups are finished in the order of their positions"
        );
        self.written.set(written.end);
        if written.flushed {
            assert!(
                (self.unflushed_end.get()..=written.end).contains(&self.flushed.get()),
                "{written:?} is flushed, but earlier groups only up to {:?}",
                self.flushed.get()
            );
            self.flushed.set(written.end);
        } else {
            self.unflushed_slot.set(Some(written.slot));
        }
        self.written_changed.wake_all();
    }

    /// Fails once a flush has failed.
    pub(super) fn check_sound(&self) -> Result<(), StorageError> {
        match &*self.failure.borrow() {
            Some(cause) => Err(StorageError::Offline { cause: cause.clone() }),
            None => Ok(()),
        }
    }

    /// Notes that a flush of the whole file system has failed, which began when the journal was
    /// flushed up to `flushed`. If that may have lost groups, the journal must not be used any more.
    ///
    /// # Errors
    /// [`StorageError::Offline`] then.
    pub(crate) fn sync_all_failed(&self, flushed: Position, error: &StorageError) -> Result<(), StorageError> {
        if self.unflushed_end.get() > flushed {
            self.failure.replace(Some(error.to_string()));
        }
        self.check_sound()
    }

    /// Flushes a file; everything before `mark` is flushed then. One flush at a time: a failed one
    /// loses the writes that it covers, and the next would succeed without them.
    async fn flush_slot(&self, slot: u32, mark: Position) -> Result<(), StorageError> {
        let _turn = self.flush_turn.acquire(1).await;
        self.check_sound()?;
        let file = Rc::clone(&self.files.borrow()[&slot]);
        if let Err(error) = file.file.flush().await {
            let error = io_error("flush", slot_path(&self.config.dir, self.config.shard, slot), error);
            self.failure.replace(Some(error.to_string()));
            return Err(error);
        }
        // A write that ended during the flush is not covered.
        if self.written.get() <= mark {
            self.unflushed_slot.set(None);
        }
        self.flushed.set(self.flushed.get().max(mark));
        Ok(())
    }

    /// Flushes groups that were written without a flush.
    ///
    /// # Errors
    /// A failed flush: the journal must not be used any more.
    pub async fn flush(&self) -> Result<(), StorageError> {
        match self.unflushed_slot.get() {
            Some(slot) => self.flush_slot(slot, self.written.get()).await,
            None => self.check_sound(),
        }
    }

    /// Whether something is not flushed yet, or not even written.
    #[must_use]
    pub(crate) fn has_unflushed(&self) -> bool {
        self.queue_bytes.get() > 0 || self.flushed.get() < self.allocated.get()
    }

    /// Everything before it is flushed.
    #[must_use]
    pub fn flushed(&self) -> Position {
        self.flushed.get()
    }

    /// End of the last finished group; everything before it has been completed.
    #[must_use]
    pub fn written(&self) -> Position {
        self.written.get()
    }
}
