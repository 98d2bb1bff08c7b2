//! Operations without io_uring: epoll for sockets, and threads for files (kernel-notes.md#without-io_uring).
//!
//! A socket is registered level-triggered and for one event, like a poll on a ring. All waits for one descriptor
//! share its registration. Nothing is deregistered, because the socket may be closed before its wait is dropped.
//! Instead each registration has a new token, and an event with an old token is ignored.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    io,
    mem::MaybeUninit,
    ops::RangeInclusive,
    os::fd::{AsRawFd, OwnedFd, RawFd},
    sync::Arc,
    time::Instant,
};

use rustix::{
    event::epoll::{self, CreateFlags, EventData, EventFlags},
    io::Errno,
    time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime},
};

use super::{
    file_threads::FileThreads,
    operations::{FileCall, Id, Operations, SocketWait},
};
use crate::remote::Remote;

/// Events that one turn takes. The kernel keeps further ones for the next turn.
const EVENTS_MAX: usize = 256;
/// Token of the eventfd that wakes the thread. The upper half of a socket's token is its descriptor, never -1.
const SIGNAL: u64 = u64::MAX;
/// Token of the timer.
const TIMER: u64 = u64::MAX - 1;

struct AwaitedEvents {
    events: EventFlags,
    /// Of the descriptor's latest registration.
    token: u64,
}

pub(crate) struct Epoll {
    epoll: OwnedFd,
    /// A timerfd, because the timeout of epoll_wait(2) counts whole milliseconds.
    timer: OwnedFd,
    /// When the timer fires; `None` once it has fired.
    timer_due: Cell<Option<Instant>>,
    waits: RefCell<BTreeMap<(RawFd, Id), AwaitedEvents>>,
    registrations: Cell<u32>,
    threads: FileThreads,
    pub(super) operations: Operations,
}

/// The keys of all waits for a descriptor.
fn waits_for(fd: RawFd) -> RangeInclusive<(RawFd, Id)> {
    (fd, Id(0))..=(fd, Id(u64::MAX))
}

impl Epoll {
    pub(super) fn new(name: &str, remote: &Arc<Remote>, workers: &[usize]) -> io::Result<Self> {
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?;
        // Edge-triggered, so that neither descriptor has to be read.
        let edges = EventFlags::IN | EventFlags::ET;
        epoll::add(&epoll, remote.signal(), EventData::new_u64(SIGNAL), edges)?;
        epoll::add(&epoll, &timer, EventData::new_u64(TIMER), edges)?;
        Ok(Self {
            epoll,
            timer,
            timer_due: Cell::new(None),
            waits: RefCell::default(),
            registrations: Cell::new(0),
            threads: FileThreads::start(name, remote, workers)?,
            operations: Operations::default(),
        })
    }

    pub(super) fn begin_call(&self, call: FileCall) -> Id {
        let id = self.operations.insert(None);
        self.threads.submit(id, call);
        id
    }

    pub(super) fn begin_wait(&self, wait: SocketWait) -> Id {
        let id = self.operations.insert(None);
        // epoll has the bits of poll(2), and reports errors and hang-ups unasked.
        let events = EventFlags::from_bits_retain(wait.events) | EventFlags::ERR | EventFlags::HUP;
        self.waits
            .borrow_mut()
            .insert((wait.fd, id), AwaitedEvents { events, token: 0 });
        self.register(wait.fd);
        id
    }

    pub(super) fn cancel_wait(&self, id: Id, wait: SocketWait) {
        self.waits.borrow_mut().remove(&(wait.fd, id));
        self.operations.complete(id, Err(Errno::CANCELED.into()));
    }

    /// Asks for the next event that any wait for a descriptor wants. If the kernel refuses, the waits fail.
    fn register(&self, fd: RawFd) {
        self.registrations.update(|count| count.wrapping_add(1));
        let token = u64::from(fd.cast_unsigned()) << 32 | u64::from(self.registrations.get());
        let mut events = EventFlags::empty();
        for (_, waiting) in self.waits.borrow_mut().range_mut(waits_for(fd)) {
            waiting.token = token;
            events |= waiting.events;
        }
        if events.is_empty() {
            return;
        }
        let mut event = libc::epoll_event {
            events: (events | EventFlags::ONESHOT).bits(),
            u64: token,
        };
        // SAFETY: the kernel only reads `event`. If `fd` has been closed, the call fails.
        let mut control = |change| unsafe { libc::epoll_ctl(self.epoll.as_raw_fd(), change, fd, &raw mut event) } == 0;
        if !control(libc::EPOLL_CTL_MOD) && !control(libc::EPOLL_CTL_ADD) {
            let error = Errno::from_io_error(&io::Error::last_os_error()).expect("the call has set errno");
            self.end_waits(fd, Err(error), |_| true);
        }
    }

    fn end_waits(&self, fd: RawFd, result: Result<usize, Errno>, is_over: impl Fn(&AwaitedEvents) -> bool) {
        loop {
            let next = self
                .waits
                .borrow_mut()
                .extract_if(waits_for(fd), |_, waiting| is_over(waiting))
                .next();
            let Some(((_, id), _)) = next else { return };
            self.operations.complete(id, result.map_err(Into::into));
        }
    }

    pub(super) fn has_news(&self) -> bool {
        self.threads.has_finished()
    }

    pub(super) fn turn(&self) {
        self.take_events(Some(&Timespec::default()));
    }

    pub(super) fn sleep(&self, now: Instant, due: Option<Instant>) {
        // A call that finished before the executor announced its sleep has sent no signal.
        if self.has_news() || due.is_some_and(|due| due <= now) {
            return self.turn();
        }
        // Most timers are dropped before they are due. One early wake-up costs less than a call for each of them.
        if let Some(due) = due
            && self.timer_due.get().is_none_or(|set| due < set)
        {
            let once = Itimerspec {
                it_interval: Timespec::default(),
                it_value: Timespec::try_from(due - now).expect("an `Instant` is a timespec"),
            };
            timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &once).expect("the time is valid");
            self.timer_due.set(Some(due));
        }
        self.take_events(None);
    }

    fn take_events(&self, timeout: Option<&Timespec>) {
        let mut events = [MaybeUninit::uninit(); EVENTS_MAX];
        let events = match epoll::wait(&self.epoll, &mut events, timeout) {
            Err(Errno::INTR) => &mut [],
            found => found.expect("the descriptor and the buffer are valid").0,
        };
        for &mut epoll::Event { flags, data, .. } in events {
            match data.u64() {
                SIGNAL => {}
                TIMER => self.timer_due.set(None),
                token => {
                    let fd = RawFd::try_from(token >> 32).expect("`register` has made the token");
                    let is_ready = |waiting: &AwaitedEvents| waiting.token == token && waiting.events.intersects(flags);
                    self.end_waits(fd, Ok(flags.bits() as usize), is_ready);
                    self.register(fd);
                }
            }
        }
        while let Some(finished) = self.threads.next_finished() {
            self.operations
                .update_call(finished.id, |call| *call = Some(finished.call));
            self.operations.complete(finished.id, finished.result);
        }
    }
}
