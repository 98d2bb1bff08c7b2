//! The journal: the write-ahead log of a shard, in which batches of all its partitions become
//! durable together.
//!
//! Appends of every partition gather in a queue. Whenever fewer than [`WRITES_MAX`] writes are in
//! flight, what has gathered is written as one group to preallocated blocks and flushed (group
//! commit, no linger). Groups are completed in their order, whichever write ends first. Files form
//! a [`ring`]: once the segments hold all that a file carried, it is used again under a new
//! sequence number.
//!
//! [`format`](mod@format) describes a group on disk, [`replay`] reads groups back after a crash, and
//! [`pending_extents`] looks whether the segments have what the journal only has headers of.
//! `erasure` overwrites the records that no replay needs.
//!
//! # Invariants
//!
//! - Groups never overlap, and are finished in the order of their positions.
//! - A group counts as flushed only when all groups before it are. It never states that it is flushed itself.
//! - A file is flushed to its end before the next one is written, and the first group there states that end.
//! - A group takes the bytes that replay computes from its header.
//! - A record is written only after the features that it needs.
//! - No file is freed while it has an unfinished group, or one that a replay needs ([`ring`]).
//! - `queue_bytes` counts exactly the entries that wait.
//! - No entry passes its topic's [`backlog`].
//!
//! Damage that replay finds is an error, and fails no assertion.

mod backlog;
mod erasure;
mod features;
pub mod format;
pub(crate) mod pending_extents;
pub mod replay;
pub mod ring;
pub(crate) mod tally;
mod writes;

use std::{
    cell::{Cell, RefCell},
    collections::{HashMap, VecDeque},
    io,
    path::{Path, PathBuf},
    rc::Rc,
};

use uuid::Uuid;

use crate::{
    device::{Lane, Share},
    error::StorageError,
    format::{
        batch::Batch,
        layout::{BLOCK, Features, FileHeader, FileKind},
    },
    host::{Host, HostFile, OpenMode},
    journal::{backlog::Backlog, erasure::Content, format::GroupHeader, ring::Ring},
    late_writes,
    sync::{Budget, Permit, WaitList},
    types::ShardId,
};

pub use ring::Position;

/// Sizes of a shard's journal.
#[derive(Clone, Debug)]
pub struct JournalConfig {
    /// Folder of the journals of all shards.
    pub dir: PathBuf,
    /// Number of the shard.
    pub shard: ShardId,
    /// Number of this start of the broker. Replay ignores groups of any other.
    pub incarnation: u64,
    /// Bytes of one file.
    pub slot_bytes: u64,
    /// Files of the ring. The first is made by [`Journal::open`], the rest by [`Journal::grow`].
    pub slots: u32,
    /// Bytes of records in one group; a longer record is a group of its own.
    pub group_bytes_max: u64,
}

/// A record to be made durable.
pub struct JournalEntry<C> {
    /// Header and payload. Only [`RecordKind::Batch`](crate::format::batch::RecordKind::Batch) has its payload
    /// written.
    pub batch: Batch,
    /// Whether it is flushed before it is completed.
    pub must_flush: bool,
    /// Handed back when the record is written, and flushed if it must be.
    pub context: C,
    /// Room in the shard's queue of appends, given back with the entry.
    pub permit: Option<Rc<Permit>>,
}

/// Which entries go first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Priority {
    /// Batches of the metadata log: elections wait for them.
    Metadata,
    /// What an offline partition has in the journal, once more: files become free by that.
    CarriedForward,
    /// All others.
    Append,
}

/// Entries that are written together.
pub struct WriteGroup<C> {
    /// Entries in the order of the queue.
    pub entries: Vec<JournalEntry<C>>,
    /// Encoded length, a multiple of the block.
    bytes: u64,
    /// At least one entry asks for a flush.
    must_flush: bool,
    /// It begins another file, so that the last one can be erased. It may have no entries then.
    leaves_file: bool,
}

impl<C> WriteGroup<C> {
    /// Encoded length, a multiple of the block.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }
}

/// A group whose write has ended. To be passed to [`Journal::finish`] in the order of the groups.
#[derive(Clone, Copy, Debug)]
pub struct WrittenGroup {
    end: Position,
    slot: u32,
    flushed: bool,
}

/// How a group is written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteMode {
    /// Durable with the write itself. Other such writes may be in flight.
    Durable,
    /// Not flushed. Other such writes may be in flight.
    Unflushed,
    /// With nothing else in flight.
    Alone,
}

struct JournalFile<F> {
    file: F,
    /// As in its header.
    id: Cell<Uuid>,
    content: Cell<Content>,
}

/// The journal of one shard.
pub struct Journal<H: Host, C> {
    host: H,
    config: JournalConfig,
    ring: RefCell<Ring>,
    files: RefCell<HashMap<u32, Rc<JournalFile<H::File>>>>,
    /// Entries by [`Priority`].
    queues: RefCell<[VecDeque<JournalEntry<C>>; 3]>,
    backlog: RefCell<Backlog<C>>,
    /// The bytes of `queues` and of `backlog`.
    queue_bytes: Cell<u64>,
    /// Number and bytes of the last entries of [`Priority::Append`], which do not trigger a write
    /// yet.
    gathered: Cell<(usize, u64)>,
    /// What offline partitions take in it.
    carried_bytes: Cell<u64>,
    queued: WaitList,
    ring_changed: WaitList,
    /// Everything before it is flushed.
    flushed: Cell<Position>,
    /// End of the last finished group: everything before it is written.
    written: Cell<Position>,
    written_changed: WaitList,
    /// End of the last group that has a position.
    allocated: Cell<Position>,
    /// A group waits for a free file.
    is_full: Cell<bool>,
    /// The next group is to begin another file.
    leaves_file: Cell<bool>,
    /// File written to last, if it holds unflushed groups.
    unflushed_slot: Cell<Option<u32>>,
    /// End of the last group that was not durable with its write.
    unflushed_end: Cell<Position>,
    /// Held by a flush.
    flush_turn: Rc<Budget>,
    /// The flush that failed, with its error.
    failure: RefCell<Option<String>>,
    /// When a group was last written, ms.
    used_ms: Cell<i64>,
    /// Features that records need, and those that the first file's header durably states.
    required: Cell<Features>,
    stored: Cell<Features>,
}

/// Groups in flight: an append that comes during one write need not wait for its end.
pub(crate) const WRITES_MAX: usize = 2;

/// Bytes in the journal at which write-back begins, unless half of the ring is less.
const WRITE_BACK_BYTES: u64 = 12 << 20;

/// The same per partition that has something to write.
const PARTITION_BYTES: u64 = 32 << 10;

/// Result of [`Journal::grow`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Grown {
    /// All files are there.
    Complete,
    /// One more file is there, and more are missing.
    Partly,
    /// The disk has no room for another file.
    DiskFull,
}

/// Bytes of records in one group, for journal files of this length.
pub(crate) fn group_bytes_max(slot_bytes: u64) -> u64 {
    (1 << 20).min(slot_bytes / 4)
}

/// Path of a journal file.
#[must_use]
pub fn slot_path(dir: &Path, shard: ShardId, slot: u32) -> PathBuf {
    dir.join(format!("{shard:04}-{slot:04}.journal"))
}

/// Shard and slot of a journal file, by its name.
fn parse_slot_name(name: &str) -> Option<(ShardId, u32)> {
    let (shard, slot) = name.strip_suffix(".journal")?.split_once('-')?;
    Some((ShardId(shard.parse().ok()?), slot.parse().ok()?))
}

fn io_error(operation: &'static str, path: PathBuf, source: io::Error) -> StorageError {
    StorageError::Io {
        operation,
        path,
        source,
    }
}

impl<H: Host, C> Journal<H, C> {
    /// Opens a journal with one file. What its files hold is overwritten, and must have been
    /// replayed.
    ///
    /// # Errors
    /// Any failure of the disk.
    pub async fn open(host: H, config: JournalConfig) -> Result<Self, StorageError> {
        host.create_dir(&config.dir)
            .await
            .map_err(|e| io_error("create", config.dir.clone(), e))?;
        let journal = Self {
            ring: RefCell::new(Ring::new(config.slot_bytes)),
            host,
            config,
            files: RefCell::default(),
            queues: RefCell::default(),
            backlog: RefCell::default(),
            queue_bytes: Cell::new(0),
            gathered: Cell::default(),
            carried_bytes: Cell::new(0),
            queued: WaitList::default(),
            ring_changed: WaitList::default(),
            flushed: Cell::new(Position::START),
            written: Cell::new(Position::START),
            written_changed: WaitList::default(),
            allocated: Cell::new(Position::START),
            is_full: Cell::new(false),
            leaves_file: Cell::new(false),
            unflushed_slot: Cell::new(None),
            unflushed_end: Cell::new(Position::START),
            flush_turn: Budget::new(1),
            failure: RefCell::default(),
            used_ms: Cell::new(i64::MIN),
            required: Cell::default(),
            stored: Cell::default(),
        };
        journal.add_slot(Share::Whole, 0, u64::MAX).await?;
        Ok(journal)
    }

    /// Adds a file to the ring, with all its blocks written once; returns false if that takes more
    /// than `room` bytes. A file that is there with the right length and header is used as it is.
    /// It is flushed in any case: the process that wrote it may have been killed before it did.
    async fn add_slot(&self, share: Share<'_>, slot: u32, room: u64) -> Result<bool, StorageError> {
        let path = slot_path(&self.config.dir, self.config.shard, slot);
        let fail = |operation| {
            let path = path.clone();
            move |e| io_error(operation, path, e)
        };
        let file = late_writes::open(&self.host, &path, OpenMode::Durable)
            .await
            .map_err(fail("open"))?;
        let mut header = FileHeader {
            kind: FileKind::Journal,
            id: self.host.random_id(),
            number: self.config.shard.0,
            base: i64::from(slot),
        };
        let mut is_made = file.size().await.map_err(fail("stat"))? == self.config.slot_bytes;
        if is_made {
            let first = file.read_at(0, BLOCK as usize).await.map_err(fail("read"))?;
            let found = FileHeader::decode(&first, FileKind::Journal, &path);
            // A file of an older build has no id.
            let found = found.ok().filter(|found| !found.id.is_nil());
            is_made = found.is_some_and(|found| (found.number, found.base) == (header.number, header.base));
            header = found.filter(|_| is_made).unwrap_or(header);
        }
        if !is_made {
            file.truncate(0).await.map_err(fail("truncate"))?;
            if room < self.config.slot_bytes {
                return Ok(false);
            }
            if let Err(error) = self.prewrite(share, &file, header).await {
                // Half a file is of no use, and takes disk space.
                let _ = file.truncate(0).await;
                return Err(fail("prewrite")(error));
            }
        }
        let flushed = share.flush(&self.host, file.flush()).await;
        flushed.map_err(fail("flush"))?;
        let synced = share.sync_dir(&self.host, &self.config.dir).await;
        synced.map_err(fail("sync folder of"))?;
        let counting = tally::store(&self.host, &self.config, slot + 1);
        match share.flush(&self.host, counting).await.map_err(fail("count")) {
            // A broker without a journal cannot delete topics either.
            Err(error) if error.is_disk_full() => {}
            counted => counted?,
        }
        let file = JournalFile {
            file,
            id: Cell::new(header.id),
            content: Cell::new(if is_made { Content::Due } else { Content::Blank }),
        };
        self.files.borrow_mut().insert(slot, Rc::new(file));
        self.ring.borrow_mut().add_slot(slot);
        self.ring_changed.wake_all();
        self.queued.wake_all();
        Ok(true)
    }

    async fn prewrite(&self, share: Share<'_>, file: &H::File, header: FileHeader) -> io::Result<()> {
        let mut at = 0;
        while at < self.config.slot_bytes {
            let left = self.config.slot_bytes - at;
            let piece = share.piece(&self.host, Lane::Bulk, left).await;
            let len = piece.bytes;
            let mut buf = self.host.buffer(len as usize);
            buf.fill(0);
            if at == 0 {
                header.encode(&mut buf);
            }
            piece.run(file.write_at(buf, at)).await?;
            at += len;
        }
        Ok(())
    }

    /// Number of files so far.
    #[must_use]
    pub(crate) fn files(&self) -> usize {
        self.files.borrow().len()
    }

    /// Adds the next missing file, if it takes no more than `room` bytes. To be called in the
    /// background after [`open`](Self::open), until all are there. It stays within the budget of a
    /// disk.
    ///
    /// # Errors
    /// Any failure of the disk. The journal continues with the files it has; with only one it stops
    /// when that is full.
    pub(crate) async fn grow(&self, share: Share<'_>, room: u64) -> Result<Grown, StorageError> {
        let slot = self.files.borrow().len() as u32;
        if slot < self.config.slots && !self.add_slot(share, slot, room).await? {
            return Ok(Grown::DiskFull);
        }
        Ok(match slot + 1 < self.config.slots {
            true => Grown::Partly,
            false => Grown::Complete,
        })
    }

    /// Queues an entry. Those of one priority become durable in the order of these calls.
    pub fn push(&self, entry: JournalEntry<C>, priority: Priority) {
        if priority == Priority::Append && self.has_backlog(&entry.batch.header.key.topic) {
            return self.defer(entry);
        }
        self.enqueue(entry, priority);
        match priority {
            Priority::Append => self.end_gathering(),
            Priority::Metadata | Priority::CarriedForward => self.queued.wake_all(),
        }
    }

    /// Queues an entry of [`Priority::Append`] in the [`backlog`], where entries of other topics may pass it.
    pub(crate) fn defer(&self, entry: JournalEntry<C>) {
        self.queue_bytes
            .update(|bytes| bytes + entry.batch.header.journal_len());
        self.backlog.borrow_mut().push(entry);
        self.queued.wake_all();
    }

    pub(crate) fn has_backlog(&self, topic: &Uuid) -> bool {
        self.backlog.borrow().has(topic)
    }

    /// Whether a write of the backlog would complete no append, because all of them still wait for their segments.
    pub(crate) fn is_backlog_early(&self) -> bool {
        self.backlog.borrow().is_early
    }

    /// Says that an append may be waiting for the backlog from now on.
    pub(crate) fn need_backlog(&self) {
        if std::mem::take(&mut self.backlog.borrow_mut().is_early) {
            self.queued.wake_all();
        }
    }

    /// Makes entries of the backlog due, for a group of about `group_bytes`. Those of topic `paid` go first.
    pub(crate) fn release_backlog(&self, paid: Option<Uuid>, group_bytes: u64) {
        let mut backlog = self.backlog.borrow_mut();
        if backlog.next_topic().is_some() {
            let bytes = (group_bytes - format::HEADER_LEN as u64).min(self.config.group_bytes_max);
            backlog.release(paid, bytes, &mut self.queues.borrow_mut()[Priority::Append as usize]);
            self.gathered.take();
        }
    }

    pub(crate) fn has_metadata(&self) -> bool {
        !self.queues.borrow()[Priority::Metadata as usize].is_empty()
    }

    pub(crate) fn queue_bytes(&self) -> u64 {
        self.queue_bytes.get()
    }

    /// Waits until a condition on the queued entries holds.
    pub(crate) async fn wait_queued(&self, holds: impl Fn() -> bool) {
        self.queued.wait(|| holds().then_some(())).await;
    }

    /// Queues an entry of [`Priority::Append`] without triggering a write. The entry is written
    /// with the next group, or after [`end_gathering`](Self::end_gathering).
    pub(crate) fn gather(&self, entry: JournalEntry<C>) {
        let key = entry.batch.header.key;
        assert!(
            !self.has_backlog(&key.topic),
            "{key}: an entry would pass its topic's backlog"
        );
        let (count, bytes) = self.gathered.get();
        self.gathered.set((count + 1, bytes + entry.batch.header.journal_len()));
        self.enqueue(entry, Priority::Append);
    }

    /// Bytes of the queued entries that do not trigger a write yet.
    pub(crate) fn gathered_bytes(&self) -> u64 {
        self.gathered.get().1
    }

    /// Triggers a write of all queued entries.
    pub(crate) fn end_gathering(&self) {
        self.gathered.take();
        self.queued.wake_all();
    }

    fn enqueue(&self, entry: JournalEntry<C>, priority: Priority) {
        let bytes = entry.batch.header.journal_len();
        self.queue_bytes.set(self.queue_bytes.get() + bytes);
        self.queues.borrow_mut()[priority as usize].push_back(entry);
    }

    /// Gives up the queued entries of which `is_void` says that nobody waits for them any more.
    pub(crate) fn give_up(&self, is_void: impl Fn(&C) -> bool) {
        let mut void = Vec::new();
        for queue in &mut *self.queues.borrow_mut() {
            let (some, rest): (Vec<_>, Vec<_>) = queue.drain(..).partition(|entry| is_void(&entry.context));
            queue.extend(rest);
            void.extend(some);
        }
        let mut deferred = VecDeque::new();
        self.backlog.borrow_mut().release(None, u64::MAX, &mut deferred);
        for entry in deferred {
            if is_void(&entry.context) {
                void.push(entry);
            } else {
                self.backlog.borrow_mut().push(entry);
            }
        }
        let bytes: u64 = void.iter().map(|entry| entry.batch.header.journal_len()).sum();
        self.queue_bytes.set(self.queue_bytes.get() - bytes);
        self.need_backlog();
        self.end_gathering();
    }

    /// Keeps room free for so many bytes of entries that are [`Priority::CarriedForward`].
    pub fn reserve(&self, bytes: u64) {
        let of_slot = self.config.slot_bytes - BLOCK - GroupHeader::group_len(self.config.group_bytes_max);
        self.carried_bytes.set(bytes);
        self.ring.borrow_mut().reserve(bytes.div_ceil(of_slot));
        self.queued.wake_all();
    }

    /// Whether a pass of write-back for so many `partitions` is due: half of the ring is in use, or
    /// there is enough for a write of good size to each. Small and frequent passes disturb appends
    /// less than large and rare ones, but every partition costs a flush
    /// (kernel-notes.md#flushing-many-segments).
    #[must_use]
    pub(crate) fn wants_write_back(&self, partitions: usize) -> bool {
        let ring = self.ring.borrow();
        let enough = WRITE_BACK_BYTES.max(partitions as u64 * PARTITION_BYTES);
        let is_half_full = ring.needed_bytes() > 0 && ring.used_bytes() > ring.capacity_for_appends() / 2;
        // Offline partitions have the rest in the journal after each pass.
        ring.needed_bytes() > enough + self.carried_bytes.get() || is_half_full
    }

    /// Whether write-back is slower than appends: twice as much waits for it as makes it begin, or
    /// half of the ring is in use.
    #[must_use]
    pub(crate) fn is_behind(&self) -> bool {
        self.needed_bytes() > self.behind_bytes()
    }

    /// Whether write-back may take its time: a quarter is left before it [is behind](Self::is_behind).
    pub(crate) fn has_slack(&self) -> bool {
        self.needed_bytes() <= self.behind_bytes() / 4 * 3
    }

    fn behind_bytes(&self) -> u64 {
        (2 * WRITE_BACK_BYTES).min(self.ring.borrow().capacity_bytes() / 2)
    }

    /// When a group was last written, ms.
    pub(crate) fn used_ms(&self) -> i64 {
        self.used_ms.get()
    }

    /// Whether less than a quarter of what appends may use of the ring is left: they may soon have to
    /// wait.
    #[must_use]
    pub(crate) fn is_tight(&self) -> bool {
        let ring = self.ring.borrow();
        ring.used_bytes() > ring.capacity_for_appends() / 4 * 3
    }

    /// Waits until half of the ring is in use and an eighth of it was written since the call, or
    /// until it [is tight](Self::is_tight).
    pub(crate) async fn wait_half_full(&self) {
        let before = self.ring.borrow().needed_bytes();
        let is_due = || {
            let ring = self.ring.borrow();
            let size = ring.capacity_bytes();
            let has_more = ring.needed_bytes() >= before + size / 8;
            ring.used_bytes() > size / 2 && (has_more || self.is_tight())
        };
        self.written_changed.wait(|| is_due().then_some(())).await;
    }

    /// Whether a record of so many bytes shares its group with others.
    #[must_use]
    pub(crate) fn fits_group(&self, bytes: u64) -> bool {
        bytes <= self.config.group_bytes_max
    }

    /// Whether at most half of the ring would be in use after a record of so many bytes.
    #[must_use]
    pub(crate) fn has_plenty_of_room(&self, bytes: u64) -> bool {
        let ring = self.ring.borrow();
        ring.used_bytes() + self.queue_bytes.get() + bytes <= ring.capacity_bytes() / 2
    }

    /// Where the next group after `position` is or will be.
    #[must_use]
    pub(crate) fn group_after(&self, position: Position) -> Position {
        self.ring.borrow().group_after(position)
    }

    /// Frees the files before that of `replay_from`.
    pub fn release(&self, replay_from: Position) {
        assert!(
            replay_from <= self.group_after(self.written.get()),
            "a replay from {replay_from:?} would skip unfinished groups"
        );
        self.ring.borrow_mut().release(replay_from);
        self.ring_changed.wake_all();
        self.queued.wake_all();
    }

    /// Bytes that a replay would read now.
    #[must_use]
    pub(crate) fn needed_bytes(&self) -> u64 {
        self.ring.borrow().needed_bytes()
    }

    /// Bytes of the ring in use, and its size.
    #[must_use]
    pub fn usage(&self) -> (u64, u64) {
        let ring = self.ring.borrow();
        (ring.used_bytes(), ring.capacity_bytes())
    }

    /// Largest record that fits; a larger one can only be written straight to its segment.
    #[must_use]
    pub fn record_bytes_max(&self) -> u64 {
        self.config.slot_bytes - 2 * BLOCK
    }
}
