//! Notices clients that hang up while one of their requests waits, when nothing is read from the
//! connection. Their place among `max.connections` and their request's memory are then free sooner.
//!
//! A thread of its own receives `EPOLLRDHUP` from the kernel, which comes even if unread data
//! precedes the hang-up, and sets the connection's [`Hangup`]. That ends a wait of the request,
//! nothing else: the request is still answered, since the client may have closed only its sending
//! direction. Only a saturated shard drops requests and logins that have yet to begin.

use std::{
    io,
    os::fd::{BorrowedFd, OwnedFd},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    thread,
};

use atomic_waker::AtomicWaker;
use rustix::{
    buffer::spare_capacity,
    event::epoll::{self, CreateFlags, EventData, EventFlags},
};
use sharded_slab::Slab;

/// Events taken from the kernel at once.
const EVENTS_MAX: usize = 64;

/// Set once the client has hung up; shared between threads. One task at a time may wait for it.
#[derive(Default, Debug)]
pub struct Hangup {
    happened: AtomicBool,
    waiting: AtomicWaker,
}

// A panic cannot leave the flag half set. The released `Login` holds a hangup, and must stay unwind safe.
impl std::panic::RefUnwindSafe for Hangup {}

impl Hangup {
    pub(crate) fn set(&self) {
        self.happened.store(true, Ordering::Release);
        self.waiting.wake();
    }

    pub(crate) fn has_happened(&self) -> bool {
        self.happened.load(Ordering::Acquire)
    }

    /// Ready once the client has hung up.
    pub fn poll(&self, cx: &Context<'_>) -> Poll<()> {
        self.waiting.register(cx.waker());
        if self.has_happened() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    /// Waits until the client hangs up.
    pub async fn wait(&self) {
        std::future::poll_fn(|cx| self.poll(cx)).await;
    }
}

/// The watched connections of all shards.
#[derive(Debug)]
pub struct Hangups {
    epoll: OwnedFd,
    watched: Slab<Arc<Hangup>>,
}

/// Watches a connection until it is dropped.
pub struct HangupGuard {
    all: Arc<Hangups>,
    key: Option<usize>,
    /// Set when the client hangs up.
    pub hangup: Arc<Hangup>,
}

impl Drop for HangupGuard {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.all.watched.remove(key);
        }
    }
}

impl Hangups {
    /// Starts the thread, which runs as long as the process.
    ///
    /// # Errors
    /// The system's, if there can be no thread.
    pub fn start() -> io::Result<Arc<Self>> {
        let all = Arc::new(Self {
            epoll: epoll::create(CreateFlags::CLOEXEC)?,
            watched: Slab::new(),
        });
        let listening = Arc::clone(&all);
        thread::Builder::new().name("hang-ups".into()).spawn(move || {
            let mut events = Vec::with_capacity(EVENTS_MAX);
            loop {
                match epoll::wait(&listening.epoll, spare_capacity(&mut events), None) {
                    Ok(_) => {}
                    Err(rustix::io::Errno::INTR) => continue,
                    Err(error) => {
                        tracing::error!(
                            %error,
                            "clients that hang up are no longer noticed: their waiting requests end by timeout"
                        );
                        return;
                    }
                }
                for event in events.drain(..) {
                    // The connection may have been closed in the meantime.
                    if let Some(hangup) = listening.watched.get(event.data.u64() as usize) {
                        hangup.set();
                    }
                }
            }
        })?;
        Ok(all)
    }

    /// Watches a connection. The kernel stops by itself when the socket is closed.
    pub fn watch(self: &Arc<Self>, socket: BorrowedFd<'_>) -> HangupGuard {
        let hangup = Arc::new(Hangup::default());
        let key = self.watched.insert(Arc::clone(&hangup));
        let watch = HangupGuard {
            all: Arc::clone(self),
            key,
            hangup,
        };
        if let Some(key) = key {
            let data = EventData::new_u64(key as u64);
            let once = EventFlags::RDHUP | EventFlags::ET | EventFlags::ONESHOT;
            if let Err(error) = epoll::add(&self.epoll, socket, data, once) {
                tracing::debug!(
                    %error,
                    "a connection cannot be watched for a hang-up: its waiting requests end by timeout"
                );
            }
        }
        watch
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::Write,
        net::{Shutdown, TcpListener, TcpStream},
        os::fd::AsFd,
        time::Duration,
    };

    use super::*;

    fn connected() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bound");
        let client = TcpStream::connect(listener.local_addr().expect("bound")).expect("connected");
        (client, listener.accept().expect("accepted").0)
    }

    fn has_happened(hangup: &Hangup) -> bool {
        (0..200).any(|_| {
            thread::sleep(Duration::from_millis(5));
            hangup.happened.load(Ordering::Acquire)
        })
    }

    #[test]
    fn a_peer_that_hangs_up_is_noticed_whatever_it_has_sent_before() {
        let all = Hangups::start().expect("a thread");
        let (mut gone, server) = connected();
        let (half, half_server) = connected();
        let (stays, stays_server) = connected();
        let watched = [&server, &half_server, &stays_server].map(|s| all.watch(s.as_fd()));
        gone.write_all(&[1; 100_000]).expect("sent");
        assert!(!has_happened(&watched[0].hangup));
        drop(gone);
        half.shutdown(Shutdown::Write).expect("open");
        assert!(has_happened(&watched[0].hangup) && has_happened(&watched[1].hangup));
        futures_lite::future::block_on(watched[0].hangup.wait());
        assert!(!watched[2].hangup.happened.load(Ordering::Acquire));
        drop(stays);
        assert!(has_happened(&watched[2].hangup));
    }
}
