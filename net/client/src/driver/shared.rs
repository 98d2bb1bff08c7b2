//! The machine and its sockets behind one lock, and the rounds that callers and the keeper run on them.

use std::{
    io,
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    task::Waker,
    time::{Duration, Instant},
};

#[cfg(not(millrace_portable))]
use super::relief::Relief;
use super::{
    poller::{Bell, Event, EventFlags, NO_EVENTS, Poller, Timer, token_and_flags},
    sockets::Sockets,
};
use crate::network::{ConnectionId, Machine};

/// Tokens in the epoll set. Connections use their ids.
const TIMER: u64 = u64::MAX;
const BELL: u64 = u64::MAX - 1;
/// A caller that polls asks epoll at least this often, for errands and for idle connections that
/// were closed.
const SWEEP_INTERVAL: Duration = Duration::from_millis(1);
/// How often a caller's condition is checked before a sleep, if each step reports news.
const CHECKS_MAX: usize = 3;

/// What the handles and the keeper share.
pub(super) struct DriverShared<M> {
    state: Mutex<DrivenMachine<M>>,
    /// Blocking callers wait here while another one sleeps on the sockets.
    pub(super) followers: Condvar,
    /// The sockets, the timer and the bell.
    pub(super) poller: Arc<Poller>,
    timer: Timer,
    pub(super) bell: Arc<Bell>,
    /// Only the blocking runtime has one.
    #[cfg(not(millrace_portable))]
    pub(super) relief: Option<Relief>,
    is_abandoned: AtomicBool,
    /// The keeper's task has taken a round since the standby last looked.
    #[cfg(all(any(feature = "tokio", feature = "glommio"), not(millrace_portable)))]
    pub(super) has_task_run: AtomicBool,
    /// The runtime has dropped the keeper's task.
    pub(super) is_task_gone: AtomicBool,
}

/// A task that waits for news.
pub(super) struct Waiter {
    pub(super) key: u64,
    pub(super) waker: Waker,
    pub(super) deadline: Option<Instant>,
}

pub(super) struct DrivenMachine<M> {
    pub(super) machine: M,
    sockets: Sockets,
    /// The machine's next timer, as of the last step, or the time of a step that was put off.
    pub(super) next_step: Option<Instant>,
    timer_expiry: Option<Instant>,
    pub(super) last_read: Instant,
    last_sweep: Instant,
    /// Something other than a caller's repeated check has happened since waiters were last woken.
    /// Without this condition, two waiters could wake each other forever.
    pub(super) has_event: bool,
    pub(super) has_news: bool,
    /// Until when callers do the I/O; `None` while the keeper watches the sockets.
    pub(super) relieved_until: Option<Instant>,
    /// A blocking caller sleeps on the sockets. Nobody else reads them or takes their events then.
    /// With the portable backend the keeper is that sleeper, for good.
    pub(super) has_sleeper: bool,
    pub(super) follower_count: usize,
    pub(super) waiters: Vec<Waiter>,
    pub(super) last_waiter_key: u64,
    /// When an abandoned machine is dropped, finished or not.
    closing_until: Option<Instant>,
    is_finished: bool,
}

impl<M: Machine> DriverShared<M> {
    #[cfg_attr(millrace_portable, expect(unused_variables))]
    pub(super) fn new(machine: M, now: Instant, is_blocking: bool, is_spinning: bool) -> io::Result<Self> {
        let (poller, bell) = (Arc::new(Poller::new()?), Arc::new(Bell::new()?));
        let timer = Timer::within(&poller, TIMER)?;
        poller.add(&*bell, BELL, EventFlags::IN)?;
        // The keeper takes the first step.
        bell.ring();
        let state = DrivenMachine {
            machine,
            sockets: Sockets::new(Arc::clone(&poller), Arc::clone(&bell)),
            next_step: None,
            timer_expiry: None,
            last_read: now,
            last_sweep: now,
            has_event: false,
            has_news: false,
            relieved_until: None,
            has_sleeper: cfg!(millrace_portable),
            follower_count: 0,
            waiters: Vec::new(),
            last_waiter_key: 0,
            closing_until: None,
            is_finished: false,
        };
        Ok(Self {
            state: Mutex::new(state),
            followers: Condvar::new(),
            #[cfg(not(millrace_portable))]
            relief: is_blocking.then(|| Relief::new(&poller, is_spinning)).transpose()?,
            poller,
            timer,
            bell,
            is_abandoned: AtomicBool::new(false),
            #[cfg(all(any(feature = "tokio", feature = "glommio"), not(millrace_portable)))]
            has_task_run: AtomicBool::new(false),
            is_task_gone: AtomicBool::new(false),
        })
    }

    /// A panic in the application's code under the lock, such as a serializer's, fails only that call.
    pub(super) fn lock(&self) -> MutexGuard<'_, DrivenMachine<M>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tells the keeper that the last handle is gone, without taking the lock.
    pub(super) fn abandon(&self) {
        self.is_abandoned.store(true, Ordering::Release);
        self.bell.ring();
    }

    /// Waits while an abandoned machine owes a delivery. Its keeper gives up after the request timeout.
    pub(super) fn wait_for_delivery(&self) {
        let mut state = self.lock();
        // The limit matters only without a keeper: after its panic, or in the child of a fork.
        let limit = state.machine.network().config().request_timeout.saturating_mul(2);
        state.follower_count += 1;
        let is_owed = |state: &mut DrivenMachine<M>| !state.is_finished && state.machine.owes_delivery();
        drop(self.followers.wait_timeout_while(state, limit, is_owed));
    }

    /// Steps the machine and writes until neither has an effect on the other. Returns whether the
    /// machine reported news.
    pub(super) fn turn(&self, state: &mut DrivenMachine<M>, now: Instant) -> bool {
        state.has_event |= state.next_step.is_some_and(|due| due <= now);
        let mut has_news = false;
        loop {
            state.machine.step(now);
            has_news |= state.machine.take_news();
            if !state.sockets.flush(state.machine.network()) {
                break;
            }
            state.has_event = true;
        }
        state.next_step = state.machine.next_step();
        state.has_news |= has_news;
        has_news
    }

    /// Checks a caller's condition, which may also start work, and takes a turn.
    pub(super) fn check<T>(
        &self,
        state: &mut DrivenMachine<M>,
        now: Instant,
        condition: &mut impl FnMut(&mut M, Instant) -> Option<T>,
    ) -> Option<T> {
        for _ in 0..CHECKS_MAX {
            state.machine.network().set_time(now);
            let found = condition(&mut state.machine, now);
            state.has_event |= found.is_some();
            if !self.turn(state, now) || found.is_some() {
                return found;
            }
        }
        None
    }

    /// Reads what has arrived, without sleeping. Returns whether there was anything.
    pub(super) fn read(&self, state: &mut DrivenMachine<M>, now: Instant) -> bool {
        if state.has_sleeper {
            return false;
        }
        let network = state.machine.network();
        if now >= state.last_sweep + SWEEP_INTERVAL || !state.sockets.can_read_blindly(network) {
            let mut room = NO_EVENTS;
            return self.handle(state, now, self.poller.events(&mut room, false));
        }
        network.set_time(now);
        let has_read = state.sockets.read_expected(network, true);
        state.last_read = now;
        state.has_event |= has_read;
        has_read
    }

    /// Handles epoll's events, and reads the links in memory. Returns whether there was anything.
    pub(super) fn handle(&self, state: &mut DrivenMachine<M>, now: Instant, events: &[Event]) -> bool {
        let network = state.machine.network();
        network.set_time(now);
        let mut is_told = false;
        for (token, flags) in events.iter().map(token_and_flags) {
            match token {
                TIMER => {
                    self.timer.set(None);
                    state.timer_expiry = None;
                }
                BELL => {
                    self.bell.silence();
                    is_told |= state.sockets.collect_errands(network);
                }
                id => is_told |= state.sockets.handle(network, ConnectionId(id), flags),
            }
        }
        is_told |= state.sockets.read_expected(network, false);
        (state.last_read, state.last_sweep) = (now, now);
        state.has_event |= is_told;
        is_told || !events.is_empty()
    }

    /// Ends a round, before the lock is released: wakes the callers that wait, and makes sure that
    /// whoever sleeps on the sockets wakes for the next timer.
    pub(super) fn settle(&self, state: &mut DrivenMachine<M>, now: Instant) {
        let has_news = state.has_news && state.has_event;
        (state.has_news, state.has_event) = (false, false);
        if has_news && state.follower_count > 0 {
            self.followers.notify_all();
        }
        if has_news && state.has_sleeper {
            self.bell.ring();
        }
        let is_due = |waiter: &mut Waiter| has_news || waiter.deadline.is_some_and(|deadline| deadline <= now);
        (state.waiters.extract_if(.., is_due)).for_each(|waiter| waiter.waker.wake());
        if state.has_sleeper || state.relieved_until.is_none() {
            let waiters = state.waiters.iter().filter_map(|waiter| waiter.deadline);
            let deadline = waiters.chain(state.closing_until).min();
            if !self.prepare_to_sleep(state, now, deadline) {
                self.bell.ring();
            }
        }
    }

    /// Sets the timer for `deadline` or the next step. False means that a link has work.
    pub(super) fn prepare_to_sleep(
        &self,
        state: &mut DrivenMachine<M>,
        now: Instant,
        deadline: Option<Instant>,
    ) -> bool {
        // A timer that is too early stays: one idle wake-up is cheaper than a system call per request.
        let wanted = deadline.into_iter().chain(state.next_step).min();
        if let Some(wanted) = wanted.filter(|wanted| state.timer_expiry.is_none_or(|expiry| *wanted < expiry)) {
            self.timer.set(Some(wanted.saturating_duration_since(now)));
            state.timer_expiry = Some(wanted);
        }
        state.sockets.prepare_to_sleep(state.machine.network())
    }

    /// Notes that a blocking caller does the I/O, so that the keeper stays out of its way.
    #[cfg_attr(millrace_portable, expect(unused_variables))]
    pub(super) fn relieve_keeper(&self, state: &mut DrivenMachine<M>, now: Instant, is_held_up: bool) {
        #[cfg(not(millrace_portable))]
        if let Some(relief) = &self.relief {
            relief.extend(&self.poller, &mut state.relieved_until, now, is_held_up);
        }
    }

    /// One round of the keeper.
    pub(super) fn keep(&self) -> Kept {
        let state = &mut *self.lock();
        if state.is_finished {
            return Kept::Finished;
        }
        let now = Instant::now();
        #[cfg(not(millrace_portable))]
        if let Some(relief) = &self.relief
            && !relief.try_end(&self.poller, &mut state.relieved_until, state.has_sleeper, now)
        {
            return Kept::Idle;
        }
        let mut room = NO_EVENTS;
        let has_worked = self.handle(state, now, self.poller.events(&mut room, false));
        if state.closing_until.is_none() && self.is_abandoned.load(Ordering::Acquire) {
            state.closing_until = Some(now + state.machine.network().config().request_timeout);
            state.machine.abandon(now);
        }
        self.turn(state, now);
        if let Some(end) = state.closing_until
            && (end <= now || state.machine.is_finished() && state.sockets.is_flushed(state.machine.network()))
        {
            // The bell keeps ringing, so that both a task and its standby come here and end.
            state.is_finished = true;
            state.machine.give_up();
            self.followers.notify_all();
            self.bell.ring();
            return Kept::Finished;
        }
        self.settle(state, now);
        if has_worked { Kept::Busy } else { Kept::Idle }
    }
}

/// The outcome of a keeper's round.
pub(super) enum Kept {
    /// There were events, and there may be more.
    Busy,
    /// There was no event.
    Idle,
    /// The keeper must end, which drops the machine and closes the sockets.
    Finished,
}
