//! The memory journal: a ring in a tmpfs file, with a copy of each batch that is acknowledged before
//! the journal has written it. Such a batch is *staged*. The file outlives the process, so the next
//! start replays what the journal lacks.
//!
//! [`format`](mod@format) describes the file. A note in the data folder names it, and so tells the
//! next start what is missing if the file is gone.
//!
//! Entries are written with a system call and not through a mapping: a full tmpfs or a shortened
//! file is then an error, and never a signal.

pub mod format;
pub(crate) mod note;
pub(crate) mod replay;

use std::{
    cell::{Cell, RefCell},
    io,
    ops::Range,
    path::{Path, PathBuf},
};

use uuid::Uuid;

use self::format::{Identity, MutableHeader, Staged};
pub use self::note::Lost;
use crate::{
    format::{batch::Batch, layout::BLOCK},
    host::MemoryFile,
};

/// Bytes that are zeroed with one call.
const ERASED_AT_ONCE: u64 = 64 << 10;

/// Where a shard keeps its memory journal.
#[derive(Clone, Debug)]
pub struct MemoryJournalConfig {
    /// A folder on a tmpfs, as an absolute path.
    pub dir: PathBuf,
    /// Bytes of the ring, a multiple of 8. A batch that finds no room waits for the journal.
    pub bytes: u64,
}

/// A position between two entries. Both fields only grow.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct EntryPosition {
    /// Number of the next entry.
    number: u64,
    /// Bytes since the ring's first use.
    position: u64,
}

/// A file that is in use.
pub(crate) struct Open {
    pub(crate) file: Box<dyn MemoryFile>,
    pub(crate) path: PathBuf,
    pub(crate) identity: Identity,
    /// Bytes of the ring.
    pub(crate) capacity: u64,
}

/// The writer of a shard's memory journal. Entries are released in the order in which they were put.
#[derive(Default)]
pub(crate) struct MemoryJournal {
    open: RefCell<Option<Open>>,
    head: Cell<EntryPosition>,
    tail: Cell<EntryPosition>,
    /// Bytes of the ring that the last complete lap has used.
    lap_bytes: Cell<u64>,
    /// The entries with lower numbers are overwritten.
    erased: Cell<u64>,
    /// A write has failed, or the file was removed: it takes no more entries.
    is_broken: Cell<bool>,
}

impl MemoryJournal {
    /// Begins to use a new file. The ring must be empty.
    pub(crate) fn begin(&self, open: Open) -> io::Result<()> {
        assert!(self.is_empty(), "a new file would hide that staged batches are missing");
        let state = MutableHeader {
            released: self.tail.get().number,
            has_journal_failed: false,
        };
        open.file.write_at([&format::header(open.identity, state), &[]], 0)?;
        self.is_broken.set(false);
        self.open.replace(Some(open));
        Ok(())
    }

    /// Closes the file.
    pub(crate) fn end(&self) {
        self.open.take();
    }

    /// Path and secret id of the file.
    pub(crate) fn file(&self) -> Option<(PathBuf, Uuid)> {
        (self.open.borrow().as_ref()).map(|open| (open.path.clone(), open.identity.id))
    }

    /// Whether there is a file that takes no more entries. Asks the system whether it was removed.
    pub(crate) fn find_broken(&self) -> bool {
        let open = self.open.borrow();
        let is_broken = open
            .as_ref()
            .is_some_and(|o| self.is_broken.get() || !o.file.is_intact());
        self.is_broken.set(is_broken);
        is_broken
    }

    /// The position after the last entry.
    pub(crate) fn head(&self) -> EntryPosition {
        self.head.get()
    }

    /// Whether all entries are released.
    pub(crate) fn is_empty(&self) -> bool {
        self.head.get().number == self.tail.get().number
    }

    /// Copies a batch into the memory journal, and returns the position after it. `None` if there
    /// is no room or no usable file. `truncations` is the number of the shard's next truncation.
    pub(crate) fn put(&self, batch: &Batch, truncations: i64) -> Option<EntryPosition> {
        let open = self.open.borrow();
        let open = open.as_ref().filter(|_| !self.is_broken.get())?;
        let (head, len) = (self.head.get(), Staged::len_of(&batch.header));
        let next_lap = head.position.next_multiple_of(open.capacity);
        // An empty ring begins at its start again, whose memory is likely to be in the CPU's cache.
        let start = match self.is_empty() || head.position % open.capacity + len > open.capacity {
            true => next_lap,
            false => head.position,
        };
        if self.is_empty() {
            self.tail.set(EntryPosition {
                position: start,
                ..head
            });
        }
        if start + len - self.tail.get().position > open.capacity {
            return None;
        }
        if start == next_lap {
            self.lap_bytes.set(open.capacity - (next_lap - head.position));
        }
        let front = format::entry_front(open.identity.id, head.number, truncations, &batch.header);
        if (open
            .file
            .write_at([&front, &batch.payload], BLOCK + start % open.capacity))
        .is_err()
        {
            self.is_broken.set(true);
            return None;
        }
        self.head.set(EntryPosition {
            number: head.number + 1,
            position: start + len,
        });
        Some(self.head.get())
    }

    /// Frees the entries before `position`, which the next start then ignores. If that cannot be
    /// written to the file, `remove` is called with its path, because a later replay of these
    /// entries could undo a truncation.
    pub(crate) fn release(&self, position: EntryPosition, remove: impl FnOnce(&Path)) {
        if position.number > self.tail.get().number {
            self.tail.set(position);
            self.store_state(false, remove);
        }
    }

    /// Overwrites all of the ring with zeros, apart from the entries that are not released.
    pub(crate) fn erase_released(&self) {
        let released = self.tail.get().number;
        let open = self.open.borrow();
        let Some(open) = open.as_ref().filter(|_| self.erased.replace(released) != released) else {
            return;
        };
        let zeros = vec![0; ERASED_AT_ONCE as usize];
        for Range { start, end } in self.unused(open.capacity) {
            for at in (start..end).step_by(zeros.len()) {
                let len = (end - at).min(ERASED_AT_ONCE) as usize;
                if open.file.write_at([&zeros[..len], &[]], BLOCK + at).is_err() {
                    // A broken file is removed.
                    self.is_broken.set(true);
                    return;
                }
            }
        }
    }

    /// The parts of the ring without an entry that counts.
    fn unused(&self, capacity: u64) -> [Range<u64>; 2] {
        if self.is_empty() {
            return [0..capacity, 0..0];
        }
        let tail = self.tail.get().position;
        let head = self.head.get().position;
        let lap_start = (head - 1) / capacity * capacity;
        match tail.checked_sub(lap_start) {
            Some(first) => [0..first, head - lap_start..capacity],
            None => [head - lap_start..tail % capacity, self.lap_bytes.get()..capacity],
        }
    }

    /// Tells the next start that the journal has failed, and may have lost released entries.
    pub(crate) fn note_journal_failure(&self, remove: impl FnOnce(&Path)) {
        self.store_state(true, remove);
        // Nothing may be released or staged from now on.
        self.open.take();
    }

    fn store_state(&self, has_journal_failed: bool, remove: impl FnOnce(&Path)) {
        let state = MutableHeader {
            released: self.tail.get().number,
            has_journal_failed,
        };
        if let Some(open) = &*self.open.borrow()
            && open
                .file
                .write_at([&state.encode(), &[]], MutableHeader::POSITION)
                .is_err()
        {
            self.is_broken.set(true);
            remove(&open.path);
        }
    }
}
