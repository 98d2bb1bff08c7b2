//! A shard's memory journal, and the topics whose batches are staged in it.

use std::{
    cell::{Cell, OnceCell, RefCell},
    rc::Rc,
};

use rustc_hash::FxHashSet;
use uuid::Uuid;

use crate::{
    memory_journal::{EntryPosition, MemoryJournal, MemoryJournalConfig},
    sync::{Budget, WaitList},
};

pub(in crate::shard) struct Staging {
    pub(in crate::shard) config: OnceCell<MemoryJournalConfig>,
    /// Path of the file, once a note names it.
    pub(in crate::shard) path: OnceCell<String>,
    pub(in crate::shard) journal: MemoryJournal,
    /// Topics that a durable note names together with the open file. Only their batches are staged.
    pub(in crate::shard) topics: RefCell<FxHashSet<Uuid>>,
    /// Some staging partition's topic may be missing from `topics`.
    pub(in crate::shard) is_wanted: Cell<bool>,
    pub(in crate::shard) wanted: WaitList,
    /// Woken for each staged batch.
    pub(in crate::shard) staged: WaitList,
    pub(in crate::shard) is_running: Cell<bool>,
    pub(in crate::shard) is_stopped: Cell<bool>,
    /// Held while the file or the note changes.
    pub(in crate::shard) turn: Rc<Budget>,
}

impl Default for Staging {
    fn default() -> Self {
        Self {
            config: OnceCell::new(),
            path: OnceCell::new(),
            journal: MemoryJournal::default(),
            topics: RefCell::default(),
            is_wanted: Cell::new(false),
            wanted: WaitList::default(),
            staged: WaitList::default(),
            is_running: Cell::new(false),
            is_stopped: Cell::new(false),
            turn: Budget::new(1),
        }
    }
}

impl Staging {
    /// The position after the last staged batch.
    pub(in crate::shard) fn head(&self) -> EntryPosition {
        self.journal.head()
    }

    /// Whether the journal has written all staged batches.
    pub(in crate::shard) fn is_empty(&self) -> bool {
        self.journal.is_empty()
    }
}
