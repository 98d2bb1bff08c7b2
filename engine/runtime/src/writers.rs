//! Who can still write to a file.
//!
//! A process can be gone while the disk has yet to carry out its direct writes. Each of them keeps
//! its open file description alive, and with it the locks of that description
//! (kernel-notes.md#writes-of-a-killed-process).

use std::{
    fs::File,
    hash::{BuildHasher, RandomState},
    io,
    ops::Range,
    os::fd::{AsRawFd, BorrowedFd},
    path::Path,
    sync::LazyLock,
};

use libc::{c_int, c_short, off_t};

/// Each process locks one of these bytes, which lie far behind the end of any file.
const MARKS: Range<off_t> = off_t::MAX / 2..off_t::MAX;

/// The byte of this process, neither the first nor the last. Process ids repeat in containers.
static OWN_MARK: LazyLock<off_t> = LazyLock::new(|| {
    let random = RandomState::new().hash_one(()) % (MARKS.end - MARKS.start - 2) as u64;
    MARKS.start + 1 + random as off_t
});

/// `F_SETSIG` of fcntl(2).
const F_SETSIG: c_int = 10;

/// File systems that refuse a read lease only while the file is open for writing, by their number in
/// statfs(2): ext4, XFS, Btrfs, F2FS, ZFS. Those on a network also refuse it for reasons of their own.
const WITH_LOCAL_LEASES: [u32; 5] = [0xef53, 0x5846_5342, 0x9123_683e, 0xf2f5_2010, 0x2fc1_2fc1];

/// Sets or tests a lock that belongs to the open file description. Returns the lock as the kernel
/// reports it.
fn lock(file: BorrowedFd<'_>, command: c_int, kind: c_int, bytes: Range<off_t>) -> io::Result<libc::flock> {
    // SAFETY: the structure consists of numbers.
    let mut lock: libc::flock = unsafe { std::mem::zeroed() };
    lock.l_type = kind as c_short;
    lock.l_whence = libc::SEEK_SET as c_short;
    (lock.l_start, lock.l_len) = (bytes.start, bytes.end - bytes.start);
    // SAFETY: the descriptor is open, and both commands take a pointer to this structure.
    match unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut lock) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(lock),
    }
}

/// Marks a file as written by this process, until the file is closed and its last write has ended.
///
/// # Errors
/// The file system has no such locks, or another program has locked the whole file.
pub fn mark(file: BorrowedFd<'_>) -> io::Result<()> {
    lock(file, libc::F_OFD_SETLK, libc::F_RDLCK, *OWN_MARK..*OWN_MARK + 1).map(drop)
}

/// Whether a file has the [`mark`] of another process. Where the file system has no locks, none has.
#[must_use]
pub fn is_marked_by_another(file: BorrowedFd<'_>) -> bool {
    // A backup program may lock the whole file.
    let is_mark = |found: libc::flock| found.l_type != libc::F_UNLCK as c_short && found.l_len == 1;
    [MARKS.start..*OWN_MARK, *OWN_MARK + 1..MARKS.end]
        .into_iter()
        .any(|others| lock(file, libc::F_OFD_GETLK, libc::F_WRLCK, others).is_ok_and(is_mark))
}

/// Whether any process, this one or one that is gone, has a file open for writing. For files that
/// get no [`mark`].
///
/// # Errors
/// The kernel does not tell: the file is another user's, or its file system is not a known local one.
pub fn is_open_for_writing(path: &Path) -> io::Result<bool> {
    let file = File::open(path)?;
    if !WITH_LOCAL_LEASES.contains(&(rustix::fs::fstatfs(&file)?.f_type as u32)) {
        return Err(io::ErrorKind::Unsupported.into());
    }
    // SAFETY: the descriptor is open, and both commands take a number.
    let set = |command, value: c_int| unsafe { libc::fcntl(file.as_raw_fd(), command, value) } != -1;
    // The lease ends with `file`. If the file is opened for writing before that, the kernel sends a
    // signal: SIGURG is ignored, while the default one would end the process.
    if set(F_SETSIG, libc::SIGURG) && set(libc::F_SETLEASE, libc::F_RDLCK) {
        return Ok(false);
    }
    match io::Error::last_os_error() {
        error if error.kind() == io::ErrorKind::WouldBlock => Ok(true),
        error => Err(error),
    }
}
