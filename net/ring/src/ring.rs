//! A byte stream in each direction through shared memory.

#[cfg(not(all(test, millrace_loom)))]
use std::sync::atomic::{AtomicU32, fence};
use std::{
    io::{self, IoSlice},
    mem::MaybeUninit,
    os::fd::{AsFd, OwnedFd},
    sync::atomic::Ordering::{Acquire, Relaxed, Release, SeqCst},
};

#[cfg(all(test, millrace_loom))]
use loom::sync::atomic::{AtomicU32, fence};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
    net::{RecvFlags, SendFlags, recv, send},
};

use crate::{
    LocalError, RING_BYTES,
    memory::{Direction, Memory},
};

/// One end of a connection through shared memory. It never blocks, and makes no system call unless
/// the other side sleeps.
///
/// The connection's Unix socket stays open, and its closing ends the stream. A side that wants to
/// sleep calls [`wake_for_input`](Self::wake_for_input) or [`wake_for_room`](Self::wake_for_room),
/// waits until the socket is readable, and calls [`take_wake_ups`](Self::take_wake_ups).
///
/// Nothing in the memory is trusted. Each side keeps its own positions in private, checks the
/// other's against them, and hands out only copies.
pub struct Ring {
    memory: Memory,
    incoming: Direction,
    outgoing: Direction,
    /// Bytes read since the start.
    read: u64,
    /// Bytes written since the start.
    written: u64,
    /// Free space at the last check, less what was written since. A new check costs a cache miss.
    room: usize,
    /// Once the socket is closed: the bytes left to read. What is written later does not count.
    left: Option<usize>,
}

/// The bytes between two positions of a stream.
fn unread(written: u64, read: u64) -> Result<usize, LocalError> {
    let bytes = usize::try_from(written.wrapping_sub(read)).ok();
    (bytes.filter(|bytes| *bytes <= RING_BYTES)).ok_or(LocalError::Index { written, read })
}

/// Wakes the other side if it has asked for that. A SeqCst fence separates this from the change that
/// it is woken for, as one separates its request from its last look: so one of the two sees the other.
fn wake(sleeps: &AtomicU32, socket: impl AsFd) {
    if sleeps.load(Relaxed) != 0 && sleeps.swap(0, Relaxed) != 0 {
        // A full socket is readable already, and a closed one is noticed by reading it.
        let _ = send(socket, &[1], SendFlags::DONTWAIT | SendFlags::NOSIGNAL);
    }
}

impl Ring {
    fn new(memory: Memory, incoming: Direction, outgoing: Direction) -> Self {
        Self {
            memory,
            incoming,
            outgoing,
            read: 0,
            written: 0,
            room: RING_BYTES,
            left: None,
        }
    }

    /// Makes the broker's end, and the file to pass to the client.
    ///
    /// # Errors
    /// The system's, for example that no more files can be opened.
    pub fn create() -> io::Result<(Self, OwnedFd)> {
        let (memory, file) = Memory::create()?;
        memory.header().is_intact.0.store(1, Release);
        Ok((Self::new(memory, Direction::ToBroker, Direction::ToClient), file))
    }

    /// Makes the client's end.
    ///
    /// # Errors
    /// [`LocalError::UnfitMemory`] if the file cannot hold a ring safely, or the error of a system
    /// call.
    pub fn attach(file: impl AsFd) -> io::Result<Self> {
        let memory = Memory::map(file.as_fd())?;
        Ok(Self::new(memory, Direction::ToClient, Direction::ToBroker))
    }

    fn input(&self) -> Result<usize, LocalError> {
        unread(self.memory.indexes(self.incoming).written.0.load(Acquire), self.read)
    }

    fn unread_output(&self) -> Result<usize, LocalError> {
        unread(self.written, self.memory.indexes(self.outgoing).read.0.load(Acquire))
    }

    /// Whether a read would give bytes, the end or an error.
    #[must_use]
    pub fn has_input(&self) -> bool {
        self.is_closed() || self.input() != Ok(0)
    }

    /// Whether a write would take bytes or give an error.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.is_closed() || self.unread_output() != Ok(RING_BYTES)
    }

    /// Whether the other side may still read something of what was written.
    #[must_use]
    pub fn has_unread_output(&self) -> bool {
        !self.is_closed() && self.unread_output().is_ok_and(|bytes| bytes > 0)
    }

    /// Whether the socket was seen to be closed.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.left.is_some()
    }

    /// Copies bytes out of the ring, and says how many: 0 at the end of the stream.
    ///
    /// # Errors
    /// [`WouldBlock`](io::ErrorKind::WouldBlock) if there are none; [`LocalError::Index`];
    /// [`ConnectionReset`](io::ErrorKind::ConnectionReset) after [`reclaim`](Self::reclaim).
    pub fn read(&mut self, socket: impl AsFd, out: &mut [u8]) -> io::Result<usize> {
        // SAFETY: the layouts are the same, and `read_uninit` writes only initialised bytes.
        self.read_uninit(socket, unsafe { &mut *(&raw mut *out as *mut [MaybeUninit<u8>]) })
    }

    /// As [`read`](Self::read). It initialises as many bytes as it returns.
    ///
    /// # Errors
    /// As for [`read`](Self::read).
    pub fn read_uninit(&mut self, socket: impl AsFd, out: &mut [MaybeUninit<u8>]) -> io::Result<usize> {
        let input = self.left.map_or_else(|| self.input(), Ok);
        let len = input.unwrap_or(0).min(out.len());
        match input {
            Ok(0) if self.is_closed() => return Ok(0),
            Ok(0) => return Err(io::ErrorKind::WouldBlock.into()),
            // SAFETY: `out` has at least `len` bytes.
            _ => unsafe { (self.memory).copy_out(self.incoming, self.read, out.as_mut_ptr().cast(), len) },
        }
        // Checked after the copy: pages that were taken back meanwhile would pass for zeros.
        fence(Acquire);
        if self.memory.header().is_intact.0.load(Relaxed) == 0 {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        input?;
        self.read += len as u64;
        self.left = self.left.map(|left| left - len);
        let indexes = self.memory.indexes(self.incoming);
        indexes.read.0.store(self.read, Release);
        fence(SeqCst);
        wake(&indexes.writer_sleeps.0, socket);
        Ok(len)
    }

    /// Copies as many bytes into the ring as fit, and says how many.
    ///
    /// # Errors
    /// [`WouldBlock`](io::ErrorKind::WouldBlock) if it is full; [`LocalError::Index`];
    /// [`BrokenPipe`](io::ErrorKind::BrokenPipe) once the socket was seen to be closed.
    pub fn write(&mut self, socket: impl AsFd, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        if self.is_closed() {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        if self.room < pieces.iter().map(|piece| piece.len()).sum() {
            self.room = RING_BYTES - self.unread_output()?;
            if self.room == 0 {
                return Err(io::ErrorKind::WouldBlock.into());
            }
        }
        let room_before = self.room;
        for piece in pieces {
            let len = piece.len().min(self.room);
            self.memory.copy_in(self.outgoing, self.written, &piece[..len]);
            self.written += len as u64;
            self.room -= len;
        }
        let indexes = self.memory.indexes(self.outgoing);
        indexes.written.0.store(self.written, Release);
        fence(SeqCst);
        wake(&indexes.reader_sleeps.0, socket);
        Ok(room_before - self.room)
    }

    /// Asks to be woken once, when there is input. False if there is some already: do not sleep.
    #[must_use]
    pub fn wake_for_input(&self) -> bool {
        self.ask(&self.memory.indexes(self.incoming).reader_sleeps.0, Self::has_input)
    }

    /// Asks to be woken once, when there is room. False if there is some already: do not sleep.
    #[must_use]
    pub fn wake_for_room(&self) -> bool {
        self.ask(&self.memory.indexes(self.outgoing).writer_sleeps.0, Self::has_room)
    }

    fn ask(&self, sleeps: &AtomicU32, is_ready: fn(&Self) -> bool) -> bool {
        if is_ready(self) {
            return false;
        }
        sleeps.store(1, Relaxed);
        fence(SeqCst);
        !is_ready(self)
    }

    /// Reads the wake-ups from the socket, and notices if it is closed.
    pub fn take_wake_ups(&mut self, socket: impl AsFd) {
        match recv(&socket, &mut [0; 256], RecvFlags::DONTWAIT) {
            Ok((1.., _)) | Err(Errno::WOULDBLOCK | Errno::INTR) => {}
            Ok((0, _)) | Err(_) => self.note_closed(),
        }
    }

    /// Notices if the socket is closed, and leaves the wake-ups to whoever sleeps on it.
    pub fn check_socket(&mut self, socket: impl AsFd) {
        let mut polled = [PollFd::new(&socket, PollFlags::RDHUP)];
        if poll(&mut polled, Some(&Timespec::default())) == Ok(1) {
            self.note_closed();
        }
    }

    fn note_closed(&mut self) {
        self.left = self.left.or_else(|| Some(self.input().unwrap_or(0)));
    }

    /// Frees the memory, also if the other side keeps its mapping or the file. What that side has
    /// not read yet is lost, and it gets an error.
    pub fn reclaim(&mut self) {
        self.left = Some(0);
        self.memory.header().is_intact.0.store(0, Relaxed);
        fence(SeqCst);
        self.memory.free_pages();
    }
}

#[cfg(all(test, millrace_loom))]
mod orderings;

#[cfg(all(test, not(millrace_loom)))]
mod tests {
    use std::{
        io::ErrorKind::{BrokenPipe, ConnectionReset, InvalidData, WouldBlock},
        os::unix::net::UnixStream,
        thread,
    };

    use rustix::fs::{MemfdFlags, fstat, ftruncate, memfd_create};

    use super::*;
    use crate::MEMORY_BYTES;

    struct End {
        ring: Ring,
        socket: UnixStream,
    }

    impl End {
        fn write(&mut self, bytes: &[u8]) -> Result<usize, io::ErrorKind> {
            let (first, second) = bytes.split_at(bytes.len() / 3);
            let written = self
                .ring
                .write(&self.socket, &[IoSlice::new(first), IoSlice::new(second)]);
            written.map_err(|error| error.kind())
        }

        fn read(&mut self, max: usize) -> Result<Vec<u8>, io::ErrorKind> {
            let mut out = vec![0; max];
            let len = self.ring.read(&self.socket, &mut out).map_err(|error| error.kind())?;
            Ok(out[..len].to_vec())
        }

        fn is_woken(&mut self, within_s: i64) -> bool {
            let time = Timespec {
                tv_sec: within_s,
                tv_nsec: 0,
            };
            let is_woken = poll(&mut [PollFd::new(&self.socket, PollFlags::IN)], Some(&time)) == Ok(1);
            self.ring.take_wake_ups(&self.socket);
            is_woken
        }
    }

    /// The broker's end, the client's, and their file.
    fn connected() -> (End, End, OwnedFd) {
        let (one, other) = UnixStream::pair().expect("sockets");
        let (ring, file) = Ring::create().expect("memory");
        let client = End {
            ring: Ring::attach(&file).expect("it fits"),
            socket: other,
        };
        (End { ring, socket: one }, client, file)
    }

    #[test]
    fn bytes_arrive_in_order_between_threads_that_sleep_and_no_wake_up_is_lost() {
        let (mut broker, mut client, _) = connected();
        let sent: Vec<u8> = (0..5 * RING_BYTES + 17).map(|at| (at % 251) as u8).collect();
        let mut received = Vec::new();
        thread::scope(|scope| {
            scope.spawn(|| {
                let mut rest = &sent[..];
                for len in [1, 700, RING_BYTES + 1, 13, 70_000].into_iter().cycle() {
                    match client.write(&rest[..len.min(rest.len())]) {
                        Ok(written) if written == rest.len() => break,
                        Ok(written) => rest = &rest[written..],
                        Err(WouldBlock) => assert!(!client.ring.wake_for_room() || client.is_woken(60)),
                        Err(other) => panic!("{other}"),
                    }
                }
                drop(client);
            });
            for len in [3, 4_096, 100_000].into_iter().cycle() {
                match broker.read(len) {
                    Ok(bytes) if bytes.is_empty() => break,
                    Ok(bytes) => received.extend(bytes),
                    Err(WouldBlock) => assert!(!broker.ring.wake_for_input() || broker.is_woken(60)),
                    Err(other) => panic!("{other}"),
                }
            }
        });
        assert!(received == sent);
    }

    #[test]
    fn only_a_side_that_has_asked_is_woken_and_only_once() {
        let (mut broker, mut client, _) = connected();
        assert_eq!(client.write(b"a"), Ok(1));
        assert!(!broker.is_woken(0) && !broker.ring.wake_for_input());
        assert_eq!(broker.read(9), Ok(b"a".to_vec()));
        assert!(broker.ring.wake_for_input());
        assert_eq!(client.write(b"b"), Ok(1));
        assert!(broker.is_woken(0));
        assert_eq!(client.write(&[0; RING_BYTES]), Ok(RING_BYTES - 1));
        assert!(!broker.is_woken(0));
        assert_eq!(client.write(b"c"), Err(WouldBlock));
        assert!(client.ring.wake_for_room());
        assert_eq!(broker.read(1), Ok(b"b".to_vec()));
        assert!(client.is_woken(0));
    }

    #[test]
    fn impossible_indexes_are_errors() {
        for written in [2, RING_BYTES as u64 + 4, 1 << 32, u64::MAX] {
            let (mut broker, mut client, _) = connected();
            assert_eq!((client.write(b"abc"), broker.read(3)), (Ok(3), Ok(b"abc".to_vec())));
            let indexes = client.ring.memory.indexes(Direction::ToBroker);
            indexes.written.0.store(written, SeqCst);
            assert!(broker.ring.has_input());
            assert_eq!(broker.read(MEMORY_BYTES), Err(InvalidData), "{written}");
        }
        for read in [4, 1 << 32, u64::MAX - RING_BYTES as u64] {
            let (mut broker, client, _) = connected();
            assert_eq!(broker.write(b"abc"), Ok(3));
            let indexes = client.ring.memory.indexes(Direction::ToClient);
            indexes.read.0.store(read, SeqCst);
            assert_eq!(broker.write(&[0; RING_BYTES]), Err(InvalidData), "{read}");
        }
    }

    #[test]
    fn a_closed_socket_ends_the_stream_after_what_was_written_until_then() {
        let (mut broker, mut client, _) = connected();
        assert_eq!(client.write(b"last"), Ok(4));
        broker.ring.check_socket(&broker.socket);
        assert!(!broker.ring.is_closed());
        client.socket.shutdown(std::net::Shutdown::Both).expect("open");
        broker.ring.check_socket(&broker.socket);
        assert_eq!(client.write(b"late"), Ok(4));
        assert_eq!((broker.read(99), broker.read(99)), (Ok(b"last".to_vec()), Ok(vec![])));
        assert_eq!(broker.write(b"x"), Err(BrokenPipe));
    }

    #[test]
    fn reclaimed_memory_is_free_and_is_not_read_as_zeros() {
        let (mut broker, mut client, file) = connected();
        let held = || fstat(&file).expect("open").st_blocks as usize * 512;
        assert_eq!(broker.write(b"unread"), Ok(6));
        drop(broker.socket);
        client.ring.check_socket(&client.socket);
        assert!(held() >= MEMORY_BYTES);
        broker.ring.reclaim();
        assert!(held() < MEMORY_BYTES / 4);
        assert_eq!(client.read(6), Err(ConnectionReset));
    }

    #[test]
    fn the_memory_cannot_be_resized_and_other_files_are_refused() {
        let (_, _, file) = connected();
        for len in [0, 2 * MEMORY_BYTES as u64] {
            assert_eq!(ftruncate(&file, len), Err(Errno::PERM));
        }
        let unsealed = memfd_create("test", MemfdFlags::CLOEXEC).expect("a file");
        ftruncate(&unsealed, MEMORY_BYTES as u64).expect("resized");
        assert_eq!(Ring::attach(&unsealed).err().map(|e| e.kind()), Some(InvalidData));
    }
}
