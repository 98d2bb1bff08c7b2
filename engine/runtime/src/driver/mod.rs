//! Carries out an executor's operations on files and sockets, and lets its thread sleep.
//!
//! Both drivers keep the same promises. Operations complete in any order. An operation on a file goes on if its
//! future is dropped. No operation blocks the executor's thread.

mod epoll;
mod file_threads;
mod operations;
mod ring;

use std::{
    io,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Instant,
};

pub(crate) use self::operations::{Completed, Descriptor, FileCall, SocketWait};
use self::{
    epoll::Epoll,
    operations::{Id, Operations},
    ring::Ring,
};
use crate::{choice::IoDriver, remote::Remote};

pub(crate) enum Driver {
    Ring(Ring),
    Epoll(Epoll),
}

impl Driver {
    /// Makes the driver of the calling thread. The kernel's workers, or our own, run on the cores `workers`.
    pub(crate) fn new(kind: IoDriver, name: &str, remote: &Arc<Remote>, workers: &[usize]) -> io::Result<Self> {
        match kind.reactor() {
            Some(reactor) => Ring::new(reactor, remote.signal(), workers).map(Self::Ring),
            None => Epoll::new(name, remote, workers).map(Self::Epoll),
        }
    }

    fn operations(&self) -> &Operations {
        match self {
            Self::Ring(ring) => &ring.operations,
            Self::Epoll(epoll) => &epoll.operations,
        }
    }

    /// Begins a call on a file. `is_retry` says that an earlier attempt has returned EINTR or EAGAIN.
    pub(crate) fn begin_call(self: &Rc<Self>, call: FileCall, is_retry: bool) -> Completion {
        let id = match &**self {
            Self::Ring(ring) => ring.begin_call(call, is_retry),
            Self::Epoll(epoll) => epoll.begin_call(call),
        };
        Completion {
            driver: Rc::clone(self),
            id: Some(id),
            socket: None,
        }
    }

    /// Begins a wait for a socket. Its result is the events that were found.
    pub(crate) fn begin_wait(self: &Rc<Self>, wait: SocketWait) -> Completion {
        let id = match &**self {
            Self::Ring(ring) => ring.begin_wait(wait),
            Self::Epoll(epoll) => epoll.begin_wait(wait),
        };
        Completion {
            driver: Rc::clone(self),
            id: Some(id),
            socket: Some(wait),
        }
    }

    /// Whether a [`turn`](Self::turn) has work, as far as that shows without a system call.
    pub(crate) fn has_news(&self) -> bool {
        match self {
            Self::Ring(ring) => ring.has_news(),
            Self::Epoll(epoll) => epoll.has_news(),
        }
    }

    /// Whether [`has_news`](Self::has_news) misses sockets that are ready.
    pub(crate) fn hides_sockets(&self) -> bool {
        matches!(self, Self::Epoll(_))
    }

    /// Submits what was begun, and takes what has completed.
    pub(crate) fn turn(&self) {
        match self {
            Self::Ring(ring) => ring.turn(),
            Self::Epoll(epoll) => epoll.turn(),
        }
    }

    /// Submits what was begun, and sleeps until something has completed or `due` has come. It may wake sooner.
    pub(crate) fn sleep(&self, now: Instant, due: Option<Instant>) {
        match self {
            Self::Ring(ring) => ring.sleep(due.map(|due| due.saturating_duration_since(now))),
            Self::Epoll(epoll) => epoll.sleep(now, due),
        }
    }

    /// Drops the wakers of all operations, and with them the tasks that nobody else knows.
    pub(crate) fn clear(&self) {
        self.operations().drop_wakers();
    }
}

/// An operation in flight. If this is dropped, a call on a file goes on with its memory. A wait for a socket is
/// cancelled, because an io_uring would keep the socket open.
pub(crate) struct Completion {
    driver: Rc<Driver>,
    id: Option<Id>,
    socket: Option<SocketWait>,
}

impl Future for Completion {
    type Output = Completed;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Completed> {
        let id = self.id.expect("a completion is not polled after its end");
        let completed = ready!(self.driver.operations().poll(id, cx));
        self.id = None;
        Poll::Ready(completed)
    }
}

impl Drop for Completion {
    fn drop(&mut self) {
        let Some(id) = self.id else { return };
        let operations = self.driver.operations();
        let cancelled = self.socket.filter(|_| operations.is_in_flight(id));
        operations.abandon(id);
        if let Some(wait) = cancelled {
            match &*self.driver {
                Driver::Ring(ring) => ring.cancel_wait(id),
                Driver::Epoll(epoll) => epoll.cancel_wait(id, wait),
            }
        }
    }
}
