//! The memory that two processes share: its layout, and all raw access to it.
//!
//! The other process may write anything here at any time. So no reference to the data is ever made:
//! bytes are copied in and out, and the header consists of atomics, for which every value is valid.

use std::{
    io,
    os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd},
    ptr::{self, NonNull},
    sync::atomic::{AtomicU32, AtomicU64},
};

use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, fcntl_get_seals, fstat, ftruncate, memfd_create};

use crate::{HEADER_BYTES, LocalError, MEMORY_BYTES, RING_BYTES};

/// Keeps a value apart from those that the other side writes. CPUs fetch cache lines in pairs.
#[repr(C, align(128))]
pub(crate) struct Apart<T>(pub(crate) T);

/// The state of one direction.
#[repr(C)]
pub(crate) struct Indexes {
    /// Bytes written since the start.
    pub(crate) written: Apart<AtomicU64>,
    /// Bytes read since the start.
    pub(crate) read: Apart<AtomicU64>,
    /// Not 0 while the reader wants to be woken for bytes.
    pub(crate) reader_sleeps: Apart<AtomicU32>,
    /// Not 0 while the writer wants to be woken for room.
    pub(crate) writer_sleeps: Apart<AtomicU32>,
}

/// The start of the memory. A change of the layout needs a new version of the greeting.
#[repr(C)]
pub(crate) struct Header {
    pub(crate) directions: [Indexes; 2],
    /// 0 from just before the broker takes the pages back, after which they all read as zeros.
    pub(crate) is_intact: Apart<AtomicU32>,
}

const _: () = assert!(size_of::<Header>() <= HEADER_BYTES);

/// Which way bytes go.
#[derive(Clone, Copy)]
pub(crate) enum Direction {
    ToBroker = 0,
    ToClient = 1,
}

/// A mapping of [`MEMORY_BYTES`] of a file that cannot shrink, so that no access raises SIGBUS.
pub(crate) struct Memory(NonNull<u8>);

// SAFETY: a mapping belongs to the process, and not to a thread.
unsafe impl Send for Memory {}

impl Memory {
    /// Makes memory of zeros, and the file by which another process maps it.
    pub(crate) fn create() -> io::Result<(Self, OwnedFd)> {
        let file = memfd_create("millrace-ring", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?;
        ftruncate(&file, MEMORY_BYTES as u64)?;
        fcntl_add_seals(&file, SealFlags::SHRINK | SealFlags::GROW | SealFlags::SEAL)?;
        Ok((Self::map(file.as_fd())?, file))
    }

    /// Maps a file that [`create`](Self::create) made.
    pub(crate) fn map(file: BorrowedFd<'_>) -> io::Result<Self> {
        let is_sealed = fcntl_get_seals(file).is_ok_and(|seals| seals.contains(SealFlags::SHRINK));
        if !is_sealed || usize::try_from(fstat(file)?.st_size) != Ok(MEMORY_BYTES) {
            return Err(LocalError::UnfitMemory.into());
        }
        // Populated, so that no request waits for a page fault.
        let (access, flags) = (
            libc::PROT_READ | libc::PROT_WRITE,
            libc::MAP_SHARED | libc::MAP_POPULATE,
        );
        // SAFETY: the kernel chooses the address, so nothing that is in use is replaced.
        let start = unsafe { libc::mmap(ptr::null_mut(), MEMORY_BYTES, access, flags, file.as_raw_fd(), 0) };
        if start == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        Ok(Self(NonNull::new(start.cast()).expect("the kernel maps nothing at 0")))
    }

    pub(crate) fn header(&self) -> &Header {
        // SAFETY: the mapping starts at a page, is longer than the header, and lives as long as
        // `self`. The header has only atomics and padding.
        unsafe { self.0.cast().as_ref() }
    }

    pub(crate) fn indexes(&self, direction: Direction) -> &Indexes {
        &self.header().directions[direction as usize]
    }

    /// Where `len` bytes from `position` of a stream lie: up to the ring's end, and from its start.
    fn spans(&self, direction: Direction, position: u64, len: usize) -> [(*mut u8, usize); 2] {
        assert!(len <= RING_BYTES, "{len} bytes are more than a ring holds");
        let ring = self
            .0
            .as_ptr()
            .wrapping_add(HEADER_BYTES + direction as usize * RING_BYTES);
        let at = usize::try_from(position % RING_BYTES as u64).expect("it is below RING_BYTES");
        let first = len.min(RING_BYTES - at);
        [(ring.wrapping_add(at), first), (ring, len - first)]
    }

    pub(crate) fn copy_in(&self, direction: Direction, position: u64, bytes: &[u8]) {
        let [(first, first_len), (second, second_len)] = self.spans(direction, position, bytes.len());
        // SAFETY: both spans are inside the mapping and together as long as `bytes`, which is not in it.
        unsafe {
            ptr::copy_nonoverlapping(bytes.as_ptr(), first, first_len);
            ptr::copy_nonoverlapping(bytes.as_ptr().add(first_len), second, second_len);
        }
    }

    /// Copies `len` bytes to `out`. A fence must follow before they are used, so that the compiler
    /// cannot read the shared memory again in place of the copy.
    ///
    /// # Safety
    /// `out` is valid for writes of `len` bytes.
    pub(crate) unsafe fn copy_out(&self, direction: Direction, position: u64, out: *mut u8, len: usize) {
        let [(first, first_len), (second, second_len)] = self.spans(direction, position, len);
        // SAFETY: both spans are inside the mapping and together `len` long. If the other process
        // writes meanwhile, the copy holds some mix of its bytes, as it could have sent anyway.
        unsafe {
            ptr::copy_nonoverlapping(first, out, first_len);
            ptr::copy_nonoverlapping(second, out.add(first_len), second_len);
        }
    }

    /// Frees the pages in all processes that have the file.
    pub(crate) fn free_pages(&self) {
        // SAFETY: the range is this mapping, which stays valid and reads as zeros afterwards. If the
        // call fails, the pages are freed when the last process lets go of them.
        unsafe { libc::madvise(self.0.as_ptr().cast(), MEMORY_BYTES, libc::MADV_REMOVE) };
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        // SAFETY: it is this mapping, and no reference into it outlives `self`.
        unsafe { libc::munmap(self.0.as_ptr().cast(), MEMORY_BYTES) };
    }
}
