//! Overwrites the records that no replay needs, so that deleted ones do not stay on the disk.
//!
//! Only a free file is erased, and it is out of the ring meanwhile. So no write of zeros can meet a group that a replay
//! needs. The file that is being written becomes free after an empty group has begun another one.
//!
//! | step | after a crash |
//! |---|---|
//! | the file's header gets a new id, durably | all of its groups count for salvage, or none |
//! | the parts that have bytes are zeroed, durably | the next start takes the file for unerased |

use std::{io, rc::Rc, time::Duration};

use super::{Journal, io_error, parse_slot_name, slot_path};
use crate::{
    device::{Lane, Share},
    error::StorageError,
    format::layout::{BLOCK, Features},
    host::{Host, HostFile, OpenMode},
    late_writes,
    types::ShardId,
};

/// Pause after each write of zeros. At the disk's full speed they would lengthen the tail of appends
/// (kernel-notes.md#bursts-of-write-back).
const PAUSE: Duration = Duration::from_millis(4);

/// What a file may hold behind its header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Content {
    /// No record.
    Blank,
    /// Only records that were written since the last round began.
    Fresh,
    /// Older records. A later use of the file may have left some behind its last group.
    Due,
}

impl Content {
    pub(super) fn with_records(self) -> Self {
        match self {
            Self::Blank | Self::Fresh => Self::Fresh,
            Self::Due => Self::Due,
        }
    }
}

impl<H: Host, C> Journal<H, C> {
    /// Makes all records due that the files have now.
    pub(crate) fn begin_erasure(&self) {
        for file in self.files.borrow().values() {
            if file.content.get() == Content::Fresh {
                file.content.set(Content::Due);
            }
        }
    }

    /// Whether a file is still to be erased. After a start, those of earlier starts are.
    pub(crate) fn has_due_file(&self) -> bool {
        (self.files.borrow().values()).any(|file| file.content.get() == Content::Due)
    }

    fn is_due(&self, slot: u32) -> bool {
        self.files.borrow()[&slot].content.get() == Content::Due
    }

    /// Has the next group begin another file, if the current one is due and another is spare.
    pub(crate) fn leave_due_file(&self) {
        let ring = self.ring.borrow();
        if ring.has_spare_file() && ring.current_slot().is_some_and(|slot| self.is_due(slot)) {
            self.leaves_file.set(true);
            self.queued.wake_all();
        }
    }

    /// Whether a pass of write-back could free a file.
    pub(crate) fn has_finished_file(&self) -> bool {
        self.ring.borrow().has_finished_file()
    }

    /// Waits until a due file is free, and takes it out of the ring for [`erase`](Self::erase).
    pub(crate) async fn lend_due_file(&self) -> u32 {
        let lend = || {
            let mut ring = self.ring.borrow_mut();
            // Recovery takes a journal without a group that reaches the checkpoint's position for an older snapshot.
            let has_later_group = self.flushed.get().seq >= ring.tail().seq;
            has_later_group.then(|| ring.lend(|slot| self.is_due(slot)))?
        };
        self.ring_changed.wait(lend).await
    }

    /// Erases a [lent](Self::lend_due_file) file, and returns it to the ring.
    ///
    /// # Errors
    /// A failed write: the journal must not be used any more.
    pub(crate) async fn erase(&self, share: Share<'_>, slot: u32) -> Result<(), StorageError> {
        let file = Rc::clone(&self.files.borrow()[&slot]);
        let len = self.config.slot_bytes;
        if let Some(first) = self.next_used_piece(share, &file.file, BLOCK, len).await {
            let turn = self.flush_turn.acquire(1).await;
            self.check_sound()?;
            file.id.set(self.host.random_id());
            let features = if slot == 0 {
                self.stored.get()
            } else {
                Features::default()
            };
            self.write_header(slot, features).await?;
            drop(turn);
            let zeroed = self.zero_from(share, &file.file, first, len).await;
            zeroed.map_err(|error| io_error("erase", slot_path(&self.config.dir, self.config.shard, slot), error))?;
        }
        file.content.set(Content::Blank);
        self.ring.borrow_mut().take_back(slot);
        self.ring_changed.wake_all();
        self.queued.wake_all();
        Ok(())
    }

    /// The files that earlier starts with more files or more shards have left, by shard and slot. The first shard
    /// answers for those beyond the node's number of `shards`.
    ///
    /// # Errors
    /// The folder cannot be listed.
    pub(crate) fn disused_files(&self, shards: usize) -> Result<Vec<(ShardId, u32)>, StorageError> {
        let config = &self.config;
        let names = (self.host.list(&config.dir)).map_err(StorageError::io("list", &config.dir))?;
        let is_disused = |&(shard, slot): &(ShardId, u32)| {
            if shard == config.shard {
                slot >= config.slots
            } else {
                config.shard == ShardId::FIRST && shard.index() >= shards
            }
        };
        let files = names.iter().filter_map(|name| parse_slot_name(name));
        Ok(files.filter(is_disused).collect())
    }

    /// Erases a [disused](Self::disused_files) file. It keeps its length, because recovery expects that.
    ///
    /// # Errors
    /// Any failure of the disk. The journal is not affected.
    pub(crate) async fn erase_disused(&self, share: Share<'_>, shard: ShardId, slot: u32) -> Result<(), StorageError> {
        let path = slot_path(&self.config.dir, shard, slot);
        let erased = async {
            let file = late_writes::open(&self.host, &path, OpenMode::Durable).await?;
            let len = file.size().await? / BLOCK * BLOCK;
            self.zero_from(share, &file, BLOCK, len).await
        };
        erased.await.map_err(StorageError::io("erase", &path))
    }

    /// The start of the first piece from `at` on that has other bytes than zeros, or cannot be read.
    async fn next_used_piece(&self, share: Share<'_>, file: &H::File, mut at: u64, len: u64) -> Option<u64> {
        static ZEROS: [u8; BLOCK as usize] = [0; BLOCK as usize];
        while at < len {
            let piece = share.piece(&self.host, Lane::Read, len - at).await;
            let piece_bytes = piece.bytes;
            let read = piece.run(file.read_at(at, piece_bytes as usize)).await;
            if !read.is_ok_and(|bytes| bytes.chunks(ZEROS.len()).all(|block| block == ZEROS)) {
                return Some(at);
            }
            at += piece_bytes;
        }
        None
    }

    /// Zeroes a file from `at` on. A quiet shard has used little of it, so only those parts are written.
    async fn zero_from(&self, share: Share<'_>, file: &H::File, mut at: u64, len: u64) -> io::Result<()> {
        while let Some(used) = self.next_used_piece(share, file, at, len).await {
            let piece = share.piece(&self.host, Lane::Bulk, len - used).await;
            let mut zeros = self.host.buffer(piece.bytes as usize);
            zeros.fill(0);
            at = used + piece.bytes;
            piece.run(file.write_durable_at(zeros, used)).await?;
            self.host.sleep(PAUSE).await;
        }
        Ok(())
    }
}
