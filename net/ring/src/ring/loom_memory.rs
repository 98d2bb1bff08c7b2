//! Replaces the mapping under loom, which sees only accesses to its own atomics.
//!
//! Only the first byte of each ring is stored. It is a relaxed atomic, because freeing the pages races with
//! reading them by design.

use std::{
    fs::File,
    io,
    os::fd::{BorrowedFd, OwnedFd},
    rc::Rc,
    sync::atomic::Ordering::Relaxed,
};

use loom::{
    cell::Cell,
    sync::atomic::{AtomicU8, AtomicU32, AtomicU64},
};

use crate::RING_BYTES;

#[derive(Default)]
pub(crate) struct Apart<T>(pub(crate) T);

#[derive(Default)]
pub(crate) struct Indexes {
    pub(crate) written: Apart<AtomicU64>,
    pub(crate) read: Apart<AtomicU64>,
    pub(crate) reader_sleeps: Apart<AtomicU32>,
    pub(crate) writer_sleeps: Apart<AtomicU32>,
}

#[derive(Default)]
pub(crate) struct Header {
    directions: [Indexes; 2],
    pub(crate) is_intact: Apart<AtomicU32>,
}

#[derive(Clone, Copy)]
pub(crate) enum Direction {
    ToBroker,
    ToClient,
}

#[derive(Default)]
struct Byte {
    value: AtomicU8,
    /// Makes loom fail if a copy in and a copy out are not ordered.
    race_check: Cell<()>,
}

/// Clones are the same memory. All threads of loom run on one thread of the system.
#[derive(Clone, Default)]
pub(crate) struct Memory {
    header: Rc<Header>,
    first_bytes: Rc<[Byte; 2]>,
}

impl Memory {
    pub(crate) fn create() -> io::Result<(Self, OwnedFd)> {
        Ok((Self::default(), File::open("/dev/null")?.into()))
    }

    pub(crate) fn map(_: BorrowedFd<'_>) -> io::Result<Self> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) fn header(&self) -> &Header {
        &self.header
    }

    pub(crate) fn indexes(&self, direction: Direction) -> &Indexes {
        &self.header.directions[direction as usize]
    }

    fn first_byte(&self, direction: Direction, position: u64) -> &Byte {
        assert_eq!(position % RING_BYTES as u64, 0, "only the first byte is stored");
        &self.first_bytes[direction as usize]
    }

    pub(crate) fn copy_in(&self, direction: Direction, position: u64, bytes: &[u8]) {
        let byte = self.first_byte(direction, position);
        byte.race_check.set(());
        byte.value.store(bytes[0], Relaxed);
    }

    /// # Safety
    /// `out` is valid for writes of `len` bytes.
    pub(crate) unsafe fn copy_out(&self, direction: Direction, position: u64, out: *mut u8, len: usize) {
        let byte = self.first_byte(direction, position);
        byte.race_check.get();
        // SAFETY: the caller guarantees it.
        unsafe { out.write_bytes(byte.value.load(Relaxed), len) };
    }

    /// Leaves the header alone: the worst case is that the kernel frees its page last.
    pub(crate) fn free_pages(&self) {
        self.first_bytes.iter().for_each(|byte| byte.value.store(0, Relaxed));
    }
}
