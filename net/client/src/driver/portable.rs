//! What `poller.rs` has on Linux, made of poll(2) and socket pairs for other systems.
//!
//! Such a set has no descriptor of its own, so neither a runtime nor a second thread can wait for it.
//! Only the keeper sleeps on the set, on a thread of its own, and callers wait for the keeper.

use std::{
    collections::BTreeMap,
    io::{self, Read, Write},
    os::{
        fd::{AsFd, AsRawFd, BorrowedFd, RawFd},
        unix::net::UnixStream,
    },
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::Wake,
    thread,
    time::{Duration, Instant},
};

pub(super) use rustix::event::PollFlags as EventFlags;
use rustix::{
    event::{PollFd, Timespec, poll},
    io::Errno,
};

/// Longest sleep. It fits the milliseconds that poll(2) takes.
const SLEEP_MAX: Duration = Duration::from_secs(24 * 3600);
/// The pause after poll(2) has failed, which means that the system is short of memory.
const RETRY_PAUSE: Duration = Duration::from_millis(1);

pub(super) struct Event {
    token: u64,
    flags: EventFlags,
}

pub(super) fn token_and_flags(event: &Event) -> (u64, EventFlags) {
    (event.token, event.flags)
}

/// Room for the events of one call.
pub(super) type Events = Vec<Event>;
pub(super) const NO_EVENTS: Events = Vec::new();

#[derive(Default)]
struct Set {
    /// The token of each descriptor, and what it is watched for.
    sources: BTreeMap<RawFd, (u64, EventFlags)>,
    /// The expiry of each timer that is set, by token.
    timers: BTreeMap<u64, Instant>,
}

/// A level-triggered set. A descriptor must be removed before it is closed.
///
/// All calls but the keeper's sleep are made under the driver's lock, which the keeper takes between
/// two sleeps. So a caller that has woken the keeper gets the set before the next sleep.
pub(super) struct Poller {
    /// It is locked during the sleep, so that no descriptor is closed while poll(2) has it.
    set: Mutex<Set>,
    /// Ends the sleep for a caller that needs the set.
    wanted: Bell,
}

impl Poller {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            set: Mutex::default(),
            wanted: Bell::new()?,
        })
    }

    fn lock(&self) -> MutexGuard<'_, Set> {
        self.set.try_lock().unwrap_or_else(|_| {
            self.wanted.ring();
            let set = self.set.lock().unwrap_or_else(PoisonError::into_inner);
            self.wanted.silence();
            set
        })
    }

    pub(super) fn add(&self, source: impl AsFd, token: u64, flags: EventFlags) -> io::Result<()> {
        self.lock().sources.insert(source.as_fd().as_raw_fd(), (token, flags));
        Ok(())
    }

    pub(super) fn modify(&self, source: impl AsFd, token: u64, flags: EventFlags) -> io::Result<()> {
        self.add(source, token, flags)
    }

    pub(super) fn remove(&self, source: impl AsFd) {
        self.lock().sources.remove(&source.as_fd().as_raw_fd());
    }

    /// The current events. With `sleeps`, it waits for one, for a change of the set or for a signal.
    pub(super) fn events<'a>(&self, room: &'a mut Events, sleeps: bool) -> &'a [Event] {
        // The sleeper must not clear a wake-up that is meant for it, so it does not call `lock`.
        let set = match sleeps {
            true => self.set.lock().unwrap_or_else(PoisonError::into_inner),
            false => self.lock(),
        };
        let watch = |(fd, (_, flags)): (&RawFd, &(u64, EventFlags))| {
            // SAFETY: a descriptor stays open until it is removed, and `remove` waits for the lock.
            PollFd::from_borrowed_fd(unsafe { BorrowedFd::borrow_raw(*fd) }, *flags)
        };
        let mut polled: Vec<_> = set.sources.iter().map(watch).collect();
        polled.push(PollFd::new(&self.wanted, EventFlags::IN));
        let now = Instant::now();
        let left = set.timers.values().map(|expiry| expiry.saturating_duration_since(now));
        let timeout = left.fold(if sleeps { SLEEP_MAX } else { Duration::ZERO }, Duration::min);
        match poll(&mut polled, Some(&Timespec::try_from(timeout).expect("it is bounded"))) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(_) => thread::sleep(RETRY_PAUSE),
        }
        let ready = (set.sources.values().zip(&polled)).map(|((token, _), fd)| (*token, fd.revents()));
        let expired = set.timers.iter().filter(|(_, expiry)| **expiry <= now);
        let events = ready.chain(expired.map(|(token, _)| (*token, EventFlags::IN)));
        room.extend(events.filter_map(|(token, flags)| (!flags.is_empty()).then_some(Event { token, flags })));
        room
    }
}

/// A timer that has an event from its expiry until it is set again. poll(2) rounds it up to
/// milliseconds.
pub(super) struct Timer {
    poller: Arc<Poller>,
    token: u64,
}

impl Timer {
    pub(super) fn within(poller: &Arc<Poller>, token: u64) -> io::Result<Self> {
        let poller = Arc::clone(poller);
        Ok(Self { poller, token })
    }

    /// `None` turns it off.
    pub(super) fn set(&self, after: Option<Duration>) {
        let timers = &mut self.poller.lock().timers;
        match after {
            Some(after) => timers.insert(self.token, Instant::now() + after.min(SLEEP_MAX)),
            None => timers.remove(&self.token),
        };
    }
}

/// A socket pair that is readable from when the bell is rung until it is silenced. Both ends close
/// together, so a wake-up cannot raise SIGPIPE.
pub(super) struct Bell {
    ringing: UnixStream,
    listening: UnixStream,
}

impl Bell {
    pub(super) fn new() -> io::Result<Self> {
        let (ringing, listening) = UnixStream::pair()?;
        ringing.set_nonblocking(true)?;
        listening.set_nonblocking(true)?;
        Ok(Self { ringing, listening })
    }

    pub(super) fn ring(&self) {
        // The write fails only if the socket is full, and then the socket is readable already.
        _ = (&self.ringing).write(&[1]);
    }

    /// Wake-ups beyond the buffer's size only cause another round.
    pub(super) fn silence(&self) {
        _ = (&self.listening).read(&mut [0; 1024]);
    }
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.ring();
    }
}

impl AsFd for Bell {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.listening.as_fd()
    }
}
