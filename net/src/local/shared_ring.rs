//! A ring in shared memory as a stream of a shard's executor.

use std::{
    cell::RefCell,
    io::{self, IoSlice},
    net::Shutdown,
    os::fd::{AsFd, BorrowedFd},
    rc::Rc,
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

use millrace_ring::Ring;
use millrace_runtime::{
    SpinWait,
    net::{Readiness, UnixStream},
    sleep,
};
use socket2::SockRef;

/// Reads in a row before other tasks have their turn. A client that writes as fast as it is read
/// would otherwise keep the thread.
const READS_MAX: u8 = 4;
/// Time that a client has to read the last responses of a connection that has ended.
const LINGER: Duration = Duration::from_secs(2);
/// Time between two checks whether it has.
const LINGER_CHECK: Duration = Duration::from_millis(5);

/// The broker's end of a ring, with the socket that wakes either side and reports the client's
/// death.
pub struct SharedRing {
    ring: RefCell<Ring>,
    socket: UnixStream,
    /// The tasks that wait, by [`Half`]. Whichever takes a wake-up from the socket passes it on.
    waiting: RefCell<[Option<Waker>; 2]>,
}

impl SharedRing {
    /// Takes a ring whose file was sent over `socket`.
    #[must_use]
    pub fn new(ring: Ring, socket: UnixStream) -> Rc<Self> {
        Rc::new(Self {
            ring: RefCell::new(ring),
            socket,
            waiting: RefCell::default(),
        })
    }

    /// Lets the client read the last responses, and frees the memory. Otherwise a client that keeps
    /// the file would keep pages that are charged to the broker.
    pub async fn reclaim(&self) {
        self.shut_down(Shutdown::Write);
        let until = Instant::now() + LINGER;
        while self.ring.borrow().has_unread_output() && Instant::now() < until {
            sleep(LINGER_CHECK).await;
            self.ring.borrow_mut().check_socket(&self.socket);
        }
        self.ring.borrow_mut().reclaim();
    }

    /// Writes what fits now. A failure ends the reading, too, as it does with a socket.
    fn write(&self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        let written = self.ring.borrow_mut().write(&self.socket, pieces);
        if written.as_ref().is_err_and(|e| e.kind() != io::ErrorKind::WouldBlock) {
            self.shut_down(Shutdown::Both);
        }
        written
    }

    fn shut_down(&self, how: Shutdown) {
        // It fails only if the client has gone already.
        let _ = SockRef::from(&self.socket).shutdown(how);
    }
}

impl AsFd for SharedRing {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

#[derive(Clone, Copy)]
enum Half {
    Reads = 0,
    Writes = 1,
}

/// The half of a [`SharedRing`] that one task reads, or that one writes.
pub(crate) struct RingHalf {
    half: Half,
    /// Declared before the socket's owner: a poll must be cancelled while its socket is open.
    wake_ups: Readiness,
    watch: SpinWait,
    shared: Rc<SharedRing>,
    /// Reads since this task last waited.
    reads: u8,
}

impl RingHalf {
    /// The half that reads, and the one that writes.
    pub(crate) fn both(shared: &Rc<SharedRing>) -> (Self, Self) {
        let new = |half, is_ready: fn(&Ring) -> bool| {
            let watched = Rc::clone(shared);
            Self {
                half,
                wake_ups: Readiness::default(),
                watch: SpinWait::new(move || is_ready(&watched.ring.borrow())),
                shared: Rc::clone(shared),
                reads: 0,
            }
        };
        (new(Half::Reads, Ring::has_input), new(Half::Writes, Ring::has_room))
    }

    pub(crate) fn poll_read(&mut self, cx: &mut Context<'_>, out: &mut [u8]) -> Poll<io::Result<usize>> {
        if self.reads == READS_MAX {
            self.reads = 0;
            cx.waker().wake_by_ref();
            // A ring that is never empty must notice its closed socket, too.
            self.listen(cx)?;
            return Poll::Pending;
        }
        let polled = self.poll(cx, |shared| shared.ring.borrow_mut().read(shared, out));
        self.reads = if polled.is_ready() { self.reads + 1 } else { 0 };
        polled
    }

    pub(crate) fn poll_write(&mut self, cx: &mut Context<'_>, pieces: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        self.poll(cx, |shared| shared.write(pieces))
    }

    /// Tells the client that nothing more will be written.
    pub(crate) fn close(&self) {
        self.shared.shut_down(Shutdown::Write);
    }

    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        mut attempt: impl FnMut(&SharedRing) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        match attempt(&self.shared) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            done => {
                self.watch.end();
                self.shared.waiting.borrow_mut()[self.half as usize] = None;
                return Poll::Ready(done);
            }
        }
        self.listen(cx)?;
        self.shared.waiting.borrow_mut()[self.half as usize] = Some(cx.waker().clone());
        let will_be_woken = self.watch.register(cx)
            || match self.half {
                Half::Reads => self.shared.ring.borrow().wake_for_input(),
                Half::Writes => self.shared.ring.borrow().wake_for_room(),
            };
        if !will_be_woken {
            // Not a loop: the client decides what the next check finds.
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// Takes what has come on the socket, and has this task woken when more comes. The poll stays in
    /// flight between calls, so this makes no system call while the socket is silent.
    fn listen(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let shared = &self.shared;
        while !shared.ring.borrow().is_closed() && self.wake_ups.poll_readable(shared.as_fd(), cx)?.is_ready() {
            shared.ring.borrow_mut().take_wake_ups(shared);
            let other = shared.waiting.borrow_mut()[1 - self.half as usize].take();
            other.into_iter().for_each(Waker::wake);
        }
        Ok(())
    }
}
