//! A simulated machine (disk, clock and tasks) for tests of recovery. All randomness comes from
//! seeds.
//!
//! Fault model: a power cut can come at any operation that changes the disk; from there on no
//! operation completes. Afterwards each block of a write that was not flushed is, independently,
//! written, not written, or torn (in part old, in part new). Flushed writes are there. Creations,
//! removals and renames are durable once their folder is synced; before that a power cut keeps or
//! undoes each. Operations in flight may complete in any order. Writes and flushes can be made to
//! fail with EIO or ENOSPC, the disk can be slow, hang or have caps on requests and bytes, and durable bytes can
//! be flipped, zeroed or lost with their file. The writes in flight of a killed process can land while
//! the next one runs.

mod caps;
mod chunks;
mod contents;
mod executor;
mod file;
mod host;
mod memory;
#[cfg(feature = "runtime")]
mod pool;
mod rng;

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, HashMap, HashSet, VecDeque},
    future::{Future, pending},
    io,
    path::{Path, PathBuf},
    rc::Rc,
    task::Waker,
    time::Duration,
};

#[cfg(feature = "runtime")]
pub use self::pool::SimPool;
use self::{
    caps::Caps,
    chunks::Chunks,
    contents::{Inode, Submitted},
    executor::Task,
    memory::Tmpfs,
};
pub use self::{executor::Process, rng::SimRng};
use crate::host::Host;

/// Bytes of new buffers: not zero, so that tests notice bytes that were written without being set.
pub const UNFILLED: u8 = 0xa5;

/// A fault to be injected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// A power cut at the `n`th operation from now that changes the disk (0 is the next): neither
    /// it nor any later one completes.
    CutAfter(u64),
    /// The `n`th write from now fails with EIO and writes nothing.
    WriteError(u64),
    /// The `n`th flush from now fails with EIO, and the writes that it covers are lost.
    FlushError(u64),
    /// Writes that would use more than so many bytes of disk fail with ENOSPC.
    Full(u64),
    /// Whether opening a file fails with EMFILE.
    NoDescriptors(bool),
}

struct DiskState {
    inodes: HashMap<u64, Inode>,
    next_inode: u64,
    /// Writes in flight, by number. A power cut keeps each of their blocks or not.
    submitted: BTreeMap<u64, Submitted>,
    next_write: u64,
    /// Writes of killed processes, each with the time at which it lands, ms.
    late: Vec<(i64, Submitted)>,
    /// Files by path, as the running process sees them.
    names: BTreeMap<PathBuf, u64>,
    /// Files by path after a power cut.
    durable_names: BTreeMap<PathBuf, u64>,
    /// Number of syncs begun.
    syncs: u64,
    /// The last completed sync of each folder.
    synced: HashMap<PathBuf, u64>,
    dirs: HashSet<PathBuf>,
    tmpfs: Tmpfs,
    operations: u64,
    bytes_read: u64,
    /// Bytes of the reads in flight, and the most that they have been.
    reading: (u64, u64),
    /// Number of rounds in which all woken tasks were polled.
    turn: u64,
    /// Decides how many turns operations take.
    pace: SimRng,
    /// Draws random ids.
    ids: SimRng,
    /// Time that each disk operation takes besides its turns, ms.
    latency_ms: i64,
    /// No disk operation completes before this time, ms.
    hangs_until_ms: i64,
    caps: Caps,
    cut_at: Option<u64>,
    fail_write: Option<u64>,
    fail_flush: Option<u64>,
    /// Failed flushes of the whole file system. Linux reports them once to each descriptor (errseq).
    failed_syncs: u64,
    /// Blocks that cannot be read: inode and number.
    unreadable: HashSet<(u64, u64)>,
    capacity: u64,
    lacks_descriptors: bool,
    now_ms: i64,
    /// How far the wall clock is ahead of that time.
    wall_clock_error_ms: i64,
    /// Sleeping tasks, by the time at which they wake.
    timers: BTreeMap<i64, Vec<Waker>>,
    spawned: VecDeque<Task<dyn Future<Output = ()>>>,
    /// Polls of tasks that fit into a turn; `None` if work takes no time.
    polls_max: Option<usize>,
}

impl DiskState {
    fn used(&self) -> u64 {
        self.inodes.values().map(|i| i.current.len() as u64).sum()
    }

    /// Carries out the late writes that are due, over whatever was written meanwhile.
    fn land_late_writes(&mut self) {
        for (_, write) in self.late.extract_if(.., |(at, _)| *at <= self.now_ms) {
            self.next_write += 1;
            let inode = self.inodes.get_mut(&write.inode).expect("written files have an inode");
            inode.put(self.next_write, &write.bytes, write.position);
        }
    }

    /// Ends a sync of a folder: the names that it had when the sync began are durable.
    fn names_synced(&mut self, folder: &Path, number: u64, names: &BTreeMap<PathBuf, u64>) {
        let last = self.synced.entry(folder.to_owned()).or_default();
        if *last > number {
            return;
        }
        *last = number;
        // The files of a subfolder that was moved or removed have gone with it.
        let is_gone = |below: &Path| below.parent() == Some(folder) && !self.dirs.contains(below);
        let stays = |p: &PathBuf, of: &Path| of != folder && (!is_gone(of) || self.names.contains_key(p));
        (self.durable_names).retain(|p, _| p.parent().is_none_or(|of| stays(p, of)));
        let in_it = names.iter().filter(|(p, _)| p.parent() == Some(folder));
        self.durable_names.extend(in_it.map(|(p, i)| (p.clone(), *i)));
    }
}

/// The simulated machine. Clones share it, the number of failed flushes of the file system that they have reported,
/// and the chunks of their batches.
#[derive(Clone)]
pub struct SimHost(Rc<RefCell<DiskState>>, Rc<Cell<u64>>, Rc<Chunks>);

impl Default for SimHost {
    fn default() -> Self {
        Self::new()
    }
}

impl SimHost {
    /// An empty disk.
    #[must_use]
    pub fn new() -> Self {
        let state = DiskState {
            inodes: HashMap::new(),
            next_inode: 0,
            submitted: BTreeMap::new(),
            next_write: 0,
            late: Vec::new(),
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            syncs: 0,
            synced: HashMap::new(),
            dirs: HashSet::new(),
            tmpfs: Tmpfs::default(),
            operations: 0,
            bytes_read: 0,
            reading: (0, 0),
            turn: 0,
            pace: SimRng::new(0),
            ids: SimRng::new(0),
            latency_ms: 0,
            hangs_until_ms: 0,
            caps: Caps::default(),
            cut_at: None,
            fail_write: None,
            fail_flush: None,
            failed_syncs: 0,
            unreadable: HashSet::new(),
            capacity: u64::MAX,
            lacks_descriptors: false,
            now_ms: 1_700_000_000_000,
            wall_clock_error_ms: 0,
            timers: BTreeMap::new(),
            spawned: VecDeque::new(),
            polls_max: None,
        };
        Self(Rc::new(RefCell::new(state)), Rc::default(), Rc::default())
    }

    /// The same machine for another shard, which has its own descriptor for flushes of the file system.
    #[must_use]
    pub fn for_shard(&self) -> Self {
        let failed_syncs = Rc::new(Cell::new(self.0.borrow().failed_syncs));
        Self(Rc::clone(&self.0), failed_syncs, Rc::default())
    }

    /// The memory that this shard's batches of up to 12 KiB hold, if they share chunks of 16 to 28 KiB.
    #[must_use]
    pub fn chunk_bytes(&self) -> u64 {
        self.2.held_bytes() as u64
    }

    /// Arranges a fault.
    pub fn inject(&self, fault: Fault) {
        let mut s = self.0.borrow_mut();
        match fault {
            Fault::CutAfter(n) => s.cut_at = Some(s.operations + n),
            Fault::WriteError(n) => s.fail_write = Some(n),
            Fault::FlushError(n) => s.fail_flush = Some(n),
            Fault::Full(bytes) => s.capacity = bytes,
            Fault::NoDescriptors(lacks) => s.lacks_descriptors = lacks,
        }
    }

    /// Seeds the random ids and the order in which disk operations complete.
    pub fn reseed(&self, rng: &mut SimRng) {
        let mut s = self.0.borrow_mut();
        (s.ids, s.pace) = (SimRng::new(rng.next_u64()), SimRng::new(rng.next_u64()));
    }

    /// Makes each disk operation that begins from now on take `latency`.
    pub fn set_disk_latency(&self, latency: Duration) {
        self.0.borrow_mut().latency_ms = latency.as_millis() as i64;
    }

    /// Limits the disk to so many requests a second, which it serves in order. Each operation is one
    /// request for every 256 KiB.
    pub fn limit_iops(&self, iops: u32) {
        self.0.borrow_mut().caps.request_us = 1_000_000 / i64::from(iops.max(1));
    }

    /// Limits reads and writes together to so many bytes a second, once they have used up `credit_bytes`.
    pub fn limit_bytes(&self, bytes_per_s: u64, credit_bytes: u64) {
        let caps = &mut self.0.borrow_mut().caps;
        caps.bytes_per_s = Some(bytes_per_s.max(1));
        caps.credit_bytes = credit_bytes;
    }

    /// Applies the limits as a cgroup does: the disk is fast until a slice's allowance is used up, and then stalls.
    pub fn limit_in_slices(&self, slice: Duration) {
        self.0.borrow_mut().caps.slice = Some(slice);
    }

    /// Bytes of all reads and writes that have begun.
    #[must_use]
    pub fn bytes_requested(&self) -> u64 {
        self.0.borrow().caps.bytes
    }

    /// Lets work take time: a turn polls only so many tasks beside the urgent ones, and the others queue.
    pub fn limit_cpu(&self, polls_max: Option<usize>) {
        self.0.borrow_mut().polls_max = polls_max;
    }

    /// Number of requests so far, as a limit of IOPS counts them.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.0.borrow().caps.requests
    }

    /// Holds the disk operations that begin within `time` until that time has passed.
    pub fn hang_disk(&self, time: Duration) {
        let mut s = self.0.borrow_mut();
        s.hangs_until_ms = s.now_ms + time.as_millis() as i64;
    }

    /// Number of operations so far that changed the disk.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.0.borrow().operations
    }

    /// Bytes read from files so far.
    #[must_use]
    pub fn bytes_read(&self) -> u64 {
        self.0.borrow().bytes_read
    }

    /// Most bytes that reads in flight have asked for at one time.
    #[must_use]
    pub fn bytes_read_at_once(&self) -> u64 {
        self.0.borrow().reading.1
    }

    /// Whether an injected power cut has happened.
    #[must_use]
    pub fn is_cut(&self) -> bool {
        let s = self.0.borrow();
        s.cut_at.is_some_and(|at| s.operations > at)
    }

    /// Bytes of all files.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.0.borrow().used()
    }

    /// A machine with an empty disk, for the next process, 1 ms later.
    fn restarted(&self) -> Self {
        let (old, host) = (self.0.borrow(), Self::new());
        {
            let mut new = host.0.borrow_mut();
            new.now_ms = old.now_ms + 1;
            new.wall_clock_error_ms = old.wall_clock_error_ms;
            new.next_inode = old.next_inode;
            new.ids = old.ids.clone();
            new.dirs = old.dirs.clone();
        }
        host
    }

    /// The machine after a power cut: unflushed blocks are written, not written or torn.
    #[must_use]
    pub fn after_power_cut(&self, rng: &mut SimRng) -> Self {
        let (old, host) = (self.0.borrow(), self.restarted());
        {
            let mut new = host.0.borrow_mut();
            let mut names = old.durable_names.clone();
            for (path, inode) in &old.names {
                if names.get(path) != Some(inode) && rng.below(2) == 0 {
                    names.insert(path.clone(), *inode);
                }
            }
            for path in old.durable_names.keys() {
                if !old.names.contains_key(path) && rng.below(2) == 0 {
                    names.remove(path);
                }
            }
            let mut ids: Vec<u64> = names.values().copied().collect();
            ids.sort_unstable();
            ids.dedup();
            for id in ids {
                let submitted =
                    (old.submitted.values().chain(old.late.iter().map(|(_, w)| w))).filter(|w| w.inode == id);
                new.inodes.insert(id, old.inodes[&id].after_power_cut(submitted, rng));
            }
            // A file whose deletion is undone comes back with its folders.
            let folders = names.keys().flat_map(|path| path.ancestors().skip(1));
            new.dirs.extend(folders.map(Path::to_owned));
            new.durable_names = names.clone();
            new.names = names;
        }
        host
    }

    /// The machine after the process was killed. Its completed writes are there, durable or not.
    #[must_use]
    pub fn after_kill(&self) -> Self {
        let (old, host) = (self.0.borrow(), self.killed());
        {
            let mut new = host.0.borrow_mut();
            // The kernel may still carry out writes in flight: here every other one.
            for (number, write) in old.submitted.iter().filter(|(number, _)| *number % 2 == 0) {
                if let Some(inode) = new.inodes.get_mut(&write.inode) {
                    inode.put(*number, &write.bytes, write.position);
                }
            }
        }
        host
    }

    /// The machine after the process was killed, on a disk that carries out the writes in flight only
    /// after `delay`.
    #[must_use]
    pub fn after_kill_with_late_writes(&self, delay: Duration) -> Self {
        let (old, host) = (self.0.borrow(), self.killed());
        {
            let mut new = host.0.borrow_mut();
            let at = new.now_ms + delay.as_millis() as i64;
            new.late.extend(old.submitted.values().map(|write| (at, write.clone())));
        }
        host
    }

    /// The machine after the process was killed, without its writes in flight.
    fn killed(&self) -> Self {
        let (old, host) = (self.0.borrow(), self.restarted());
        {
            let mut new = host.0.borrow_mut();
            new.names = old.names.clone();
            new.durable_names = old.durable_names.clone();
            new.inodes = old.inodes.clone();
            // The kernel forgets such an error when it evicts the inode.
            (new.inodes.values_mut()).for_each(|inode| inode.has_unreported_loss = false);
            new.next_write = old.next_write;
            new.late = old.late.clone();
            new.tmpfs = old.tmpfs.after_kill();
        }
        host
    }

    /// Number of writes of killed processes that have yet to land.
    #[must_use]
    pub fn late_writes(&self) -> usize {
        self.0.borrow().late.len()
    }

    /// Paths of all files.
    #[must_use]
    pub fn files(&self) -> Vec<PathBuf> {
        self.0.borrow().names.keys().cloned().collect()
    }

    /// A file's bytes.
    #[must_use]
    pub fn contents(&self, path: &Path) -> Vec<u8> {
        let s = self.0.borrow();
        s.names
            .get(path)
            .and_then(|id| s.inodes.get(id))
            .map(|i| i.current.clone())
            .unwrap_or_default()
    }

    /// Flips one bit of a file, durably (bit rot).
    pub fn flip_bit(&self, path: &Path, byte: u64) {
        let mut s = self.0.borrow_mut();
        let id = s.names[path];
        let inode = s.inodes.get_mut(&id).expect("named files have an inode");
        inode.current[byte as usize] ^= 1;
        if let Some(b) = inode.durable.get_mut(byte as usize) {
            *b ^= 1;
        }
    }

    /// Overwrites bytes of a file with zeros, durably.
    pub fn zero_bytes(&self, path: &Path, bytes: std::ops::Range<usize>) {
        let mut s = self.0.borrow_mut();
        let id = s.names[path];
        let inode = s.inodes.get_mut(&id).expect("named files have an inode");
        for content in [&mut inode.current, &mut inode.durable] {
            content
                .iter_mut()
                .take(bytes.end)
                .skip(bytes.start)
                .for_each(|b| *b = 0);
        }
    }

    /// Removes a file durably, as a repair of the file system may.
    pub fn lose_file(&self, path: &Path) {
        let mut s = self.0.borrow_mut();
        s.names.remove(path);
        s.durable_names.remove(path);
    }

    /// Has reads of one block of a file fail from now on, as a disk with a bad sector does.
    pub fn spoil_block(&self, path: &Path, position: u64) {
        let mut s = self.0.borrow_mut();
        let id = s.names[path];
        s.unreadable.insert((id, position / crate::format::layout::BLOCK));
    }

    /// Makes all [spoiled](Self::spoil_block) blocks readable again, as after a passing fault.
    pub fn mend_blocks(&self) {
        self.0.borrow_mut().unreadable.clear();
    }

    /// Sets the wall clock so far ahead of the true time, or behind it. Timers and the uptime do not change.
    pub fn set_wall_clock_error(&self, ms: i64) {
        self.0.borrow_mut().wall_clock_error_ms = ms;
    }

    /// Moves the clock forward.
    pub fn advance(&self, by: Duration) {
        let due: Vec<Waker> = {
            let mut s = self.0.borrow_mut();
            s.now_ms += by.as_millis() as i64;
            s.land_late_writes();
            let now = s.now_ms;
            let due = s.timers.extract_if(..=now, |_, _| true);
            due.flat_map(|(_, wakers)| wakers).collect()
        };
        for waker in due {
            waker.wake();
        }
    }

    /// Counts an operation that changes the disk; returns false if the power is cut before it.
    fn count_operation(&self) -> bool {
        let mut s = self.0.borrow_mut();
        s.operations += 1;
        s.cut_at.is_none_or(|at| s.operations <= at)
    }

    /// Lets other tasks run between a call and its effect, as with a real disk: mostly for a few
    /// turns, now and then for so many that later operations complete first.
    async fn turns(&self, bytes: usize) {
        let delay_ms = {
            let mut s = self.0.borrow_mut();
            let now_ms = s.now_ms;
            (s.caps.admit(bytes, now_ms) + s.latency_ms).max(s.hangs_until_ms - now_ms)
        };
        if delay_ms > 0 {
            self.sleep(Duration::from_millis(delay_ms.unsigned_abs())).await;
        }
        let until = {
            let mut s = self.0.borrow_mut();
            let more = if s.pace.below(8) == 0 { 16 } else { 3 };
            s.turn + 1 + s.pace.below(more)
        };
        self.wait_turn(until).await;
    }

    /// Begins a sync: its number, and the names that it covers.
    fn begin_sync(&self, covers: impl Fn(&Path) -> bool) -> (u64, BTreeMap<PathBuf, u64>) {
        let mut s = self.0.borrow_mut();
        s.syncs += 1;
        let names = s.names.iter().filter(|(name, _)| covers(name));
        (s.syncs, names.map(|(name, inode)| (name.clone(), *inode)).collect())
    }

    /// Carries out an operation that changes the disk: returns when it takes effect, or never after
    /// a power cut.
    async fn change(&self) {
        self.change_bytes(0).await;
    }

    /// The same for a write of so many bytes.
    async fn change_bytes(&self, bytes: usize) {
        self.turns(bytes).await;
        if !self.count_operation() {
            pending::<()>().await;
        }
    }
}

fn eio() -> io::Error {
    io::Error::from_raw_os_error(5)
}

fn emfile() -> io::Error {
    io::Error::from_raw_os_error(24)
}

fn enospc() -> io::Error {
    io::ErrorKind::StorageFull.into()
}

fn count_down(counter: &mut Option<u64>) -> bool {
    match counter {
        Some(0) => {
            *counter = None;
            true
        }
        Some(n) => {
            *n -= 1;
            false
        }
        None => false,
    }
}
