//! The kernel objects that a driver sleeps on: an epoll set, timers, and a bell for other threads.

use std::{
    io,
    mem::MaybeUninit,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    sync::Arc,
    task::Wake,
    time::Duration,
};

pub(super) use rustix::event::epoll::{Event, EventFlags};
use rustix::{
    event::{
        EventfdFlags,
        epoll::{self, CreateFlags, EventData},
        eventfd,
    },
    io::Errno,
    time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime},
};

/// Room for the events of one call. Further ones are reported by the next.
pub(super) type Events = [MaybeUninit<Event>; 32];
pub(super) const NO_EVENTS: Events = [MaybeUninit::uninit(); 32];

pub(super) fn token_and_flags(event: &Event) -> (u64, EventFlags) {
    let Event { flags, data, .. } = *event;
    (data.u64(), flags)
}

/// A level-triggered epoll set. Its own descriptor is readable while it has an event.
pub(super) struct Poller(OwnedFd);

impl Poller {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self(epoll::create(CreateFlags::CLOEXEC)?))
    }

    pub(super) fn add(&self, source: impl AsFd, token: u64, flags: EventFlags) -> io::Result<()> {
        Ok(epoll::add(&self.0, source, EventData::new_u64(token), flags)?)
    }

    pub(super) fn modify(&self, source: impl AsFd, token: u64, flags: EventFlags) -> io::Result<()> {
        Ok(epoll::modify(&self.0, source, EventData::new_u64(token), flags)?)
    }

    /// Closing a descriptor is not enough: a child process may hold a copy until it calls `exec`.
    pub(super) fn remove(&self, source: impl AsFd) {
        _ = epoll::delete(&self.0, source);
    }

    /// The current events. With `sleeps`, it waits for one or for a signal.
    pub(super) fn events<'a>(&self, room: &'a mut Events, sleeps: bool) -> &'a [Event] {
        let at_once = Timespec::default();
        match epoll::wait(&self.0, room, (!sleeps).then_some(&at_once)) {
            Err(Errno::INTR) => &[],
            result => result.expect("the set and the buffer are valid").0,
        }
    }
}

impl AsFd for Poller {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// A timer that is readable from its expiry until it is set again. Unlike the timeouts of epoll and
/// Tokio, it is not rounded to milliseconds, and it costs nothing for each sleep.
pub(super) struct Timer(OwnedFd);

impl Timer {
    /// A timer that is off, and whose events in `poller` have this token.
    pub(super) fn within(poller: &Poller, token: u64) -> io::Result<Self> {
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?;
        poller.add(&timer, token, EventFlags::IN)?;
        Ok(Self(timer))
    }

    /// `None` turns it off.
    pub(super) fn set(&self, after: Option<Duration>) {
        // Zero would turn it off, and the upper bound fits every `time_t`.
        let bounded = |after: Duration| after.clamp(Duration::from_nanos(1), Duration::from_secs(1 << 30));
        let value = Itimerspec {
            it_interval: Timespec::default(),
            it_value: Timespec::try_from(after.map_or(Duration::ZERO, bounded)).expect("it is bounded"),
        };
        timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &value).expect("the timer and the time are valid");
    }
}

/// An eventfd that is readable from when the bell is rung until it is silenced.
pub(super) struct Bell(OwnedFd);

impl Bell {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?))
    }

    pub(super) fn ring(&self) {
        // The write fails only if the counter is full, and then the eventfd is readable already.
        _ = rustix::io::write(&self.0, &1_u64.to_ne_bytes());
    }

    pub(super) fn silence(&self) {
        _ = rustix::io::read(&self.0, &mut [0; 8]);
    }
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.ring();
    }
}

impl AsFd for Bell {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
