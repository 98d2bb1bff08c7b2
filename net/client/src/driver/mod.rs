//! Runs a [`Machine`] on real sockets and a real clock, for every runtime.
//!
//! A call changes the machine and writes on the caller's thread. A blocking call that waits also reads
//! for itself, so the fast path has no thread switch. Whenever no caller does so, a background keeper
//! drives the machine: a thread, or a task with a thread on standby. So acknowledgements, retries and
//! heartbeats never depend on the application.
//!
//! All sockets and timers of a driver are in one epoll set, so a runtime only has to wait for one
//! descriptor. `shared.rs` has the rounds, `sockets.rs` the I/O, and `runtime.rs` the keepers.
//! On other systems than Linux, `portable.rs` takes the place of epoll.

mod errands;
mod exit;
mod link;
#[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "no local socket is proven"))]
mod local;
mod observer;
#[cfg(not(millrace_portable))]
mod poller;
#[cfg(millrace_portable)]
mod portable;
#[cfg(not(millrace_portable))]
mod relief;
mod runtime;
mod shared;
mod sockets;
#[cfg(all(any(feature = "tokio", feature = "glommio"), not(millrace_portable)))]
mod standby;
#[cfg(feature = "tls")]
mod tls;
pub(crate) mod waiting;

use std::{
    future::poll_fn,
    marker::PhantomData,
    sync::{Arc, PoisonError, atomic::Ordering::Relaxed},
    task::{Context, Poll, Waker, ready},
    time::{Duration, Instant},
};

pub(crate) use self::observer::Observer;
#[cfg(millrace_portable)]
use self::portable as poller;
#[cfg(feature = "glommio")]
pub use self::runtime::Glommio;
#[cfg(feature = "tokio")]
pub use self::runtime::Tokio;
pub use self::runtime::{AsyncRuntime, Blocking, Runtime};
use self::{
    poller::NO_EVENTS,
    shared::{DrivenMachine, DriverShared, Waiter},
};
use crate::{
    config::{Config, Transport},
    error::Error,
    network::{Machine, Network, Route},
};

/// A call that does not wait reads at most this often, so that a busy sender spends about 1 % on it.
const READ_INTERVAL: Duration = Duration::from_micros(50);
/// How long [`Driver::soon`] gathers calls for one step.
const GATHERING: Duration = Duration::from_millis(1);

/// A running machine. Clones share it.
///
/// After the last clone is dropped, the keeper calls [`Machine::abandon`], drives the machine until it
/// is finished, closes the sockets and ends. If the machine [owes a delivery](Machine::owes_delivery),
/// the drop of a blocking driver waits for that, and for an async one the end of the process does.
///
/// The closures that the methods take run under the driver's lock: they must not use this driver.
pub struct Driver<M: Machine, R: Runtime> {
    handle: Arc<Handle<M>>,
    runtime: PhantomData<R>,
}

/// The application's share of the machine.
struct Handle<M: Machine> {
    shared: Arc<DriverShared<M>>,
    spin: Duration,
    is_blocking: bool,
}

impl<M: Machine> Drop for Handle<M> {
    fn drop(&mut self) {
        self.shared.abandon();
        if M::TAKES_DATA && self.is_blocking {
            self.shared.wait_for_delivery();
        } else if M::TAKES_DATA {
            exit::wait_for(&self.shared);
        }
    }
}

impl<M: Machine, R: Runtime> Clone for Driver<M, R> {
    fn clone(&self) -> Self {
        Self {
            handle: Arc::clone(&self.handle),
            runtime: PhantomData,
        }
    }
}

impl<M: Machine, R: Runtime> Driver<M, R> {
    /// Builds a machine and starts its keeper. It does not wait for a connection.
    ///
    /// # Errors
    /// [`Error::Config`], [`Error::Runtime`], and those of `build`.
    pub fn start(config: &Config, build: impl FnOnce(Network) -> Result<M, Error>) -> Result<Self, Error> {
        let now = Instant::now();
        let mut network = Network::new(config, now, fastrand::u64(..))?;
        network.set_boot_id(millrace_ring::greeting::boot_id());
        let machine = build(network)?;
        let spin = if R::IS_BLOCKING { config.spin } else { Duration::ZERO };
        let start = || {
            let shared = Arc::new(DriverShared::new(machine, now, R::IS_BLOCKING, !spin.is_zero())?);
            R::spawn_keeper(Arc::clone(&shared)).map(|()| shared)
        };
        let shared = start().map_err(|error| Error::Runtime {
            reason: error.to_string(),
        })?;
        Ok(Self {
            handle: Arc::new(Handle {
                shared,
                spin,
                is_blocking: R::IS_BLOCKING,
            }),
            runtime: PhantomData,
        })
    }

    /// Calls `f` and nothing else: no clock, no step and no I/O.
    pub fn access<T>(&self, f: impl FnOnce(&mut M) -> T) -> T {
        f(&mut self.handle.shared.lock().machine)
    }

    /// Calls `f`, steps the machine, and writes what can be written.
    pub fn with<T>(&self, f: impl FnOnce(&mut M, Instant) -> T) -> T {
        let shared = &*self.handle.shared;
        let state = &mut *shared.lock();
        let now = Instant::now();
        state.machine.network().set_time(now);
        let result = f(&mut state.machine, now);
        state.has_event = true;
        shared.turn(state, now);
        self.leave(state, now);
        result
    }

    /// Calls `f`, and leaves the step to the next other call, or to the keeper a millisecond later. So a loop of
    /// changes whose step is costly pays for few steps.
    pub fn soon<T>(&self, f: impl FnOnce(&mut M) -> T) -> T {
        let shared = &*self.handle.shared;
        let state = &mut *shared.lock();
        let now = Instant::now();
        state.machine.network().set_time(now);
        let result = f(&mut state.machine);
        state.next_step = state.next_step.into_iter().chain([now + GATHERING]).min();
        shared.settle(state, now);
        result
    }

    /// Calls `f`. If that returns `None`, reads what has arrived and calls it again. Never waits.
    pub fn try_now<T>(&self, mut f: impl FnMut(&mut M, Instant) -> Option<T>) -> Option<T> {
        let shared = &*self.handle.shared;
        let mut guard = shared.lock();
        let state = &mut *guard;
        let now = Instant::now();
        state.machine.network().set_time(now);
        let mut found = f(&mut state.machine, now);
        let is_waiting = found.is_none();
        let has_read = is_waiting && shared.read(state, now);
        state.has_event = true;
        if (shared.turn(state, now) || has_read) && is_waiting {
            found = shared.check(state, now, &mut f);
        }
        if is_waiting {
            shared.relieve_keeper(state, now, state.machine.is_held_up());
        }
        self.leave(state, now);
        drop(guard);
        // The caller probably polls in a loop, which would keep a broker on the same core from running.
        if found.is_none() && !self.handle.spin.is_zero() {
            local::pause(now);
        }
        found
    }

    /// Ends a call.
    fn leave(&self, state: &mut DrivenMachine<M>, now: Instant) {
        let shared = &*self.handle.shared;
        // A caller that neither spins nor waits may stay away for long, so the keeper keeps watching.
        let is_held_up = state.machine.is_held_up();
        if !self.handle.spin.is_zero() || is_held_up && state.relieved_until.is_some() {
            shared.relieve_keeper(state, now, is_held_up);
        }
        // While the keeper is relieved, even a caller that never has to wait must take the responses.
        if state.relieved_until.is_some() && now >= state.last_read + READ_INTERVAL && shared.read(state, now) {
            shared.turn(state, now);
        }
        shared.settle(state, now);
    }

    /// Makes the machine take a step, from any thread and without its lock.
    #[must_use]
    pub fn waker(&self) -> Waker {
        Waker::from(Arc::clone(&self.handle.shared.bell))
    }

    pub(crate) fn observer(&self) -> Observer<M> {
        Observer(Arc::downgrade(&self.handle.shared))
    }

    /// Refuses new work once the async runtime is gone.
    #[inline]
    pub(crate) fn check_runtime(&self) -> Result<(), Error> {
        if !R::IS_BLOCKING && self.handle.shared.is_task_gone.load(Relaxed) {
            let reason = "the async runtime in which it was created has shut down: create it in one that outlives it";
            return Err(Error::Runtime { reason: reason.into() });
        }
        Ok(())
    }

    /// The error of a call whose time has run out.
    pub(crate) fn timed_out(&self, operation: &'static str) -> Error {
        let cause = self.access(|machine| machine.network().last_failure().cloned());
        let cause = cause.map(Box::new);
        Error::TimedOut { operation, cause }
    }

    /// The connected routes with their transports.
    #[must_use]
    pub fn transports(&self) -> Vec<(Route, Transport)> {
        self.access(|machine| machine.network().transports())
    }
}

impl<M: Machine> Driver<M, Blocking> {
    /// Begins a call that starts new work. A blocking client has nothing to check.
    #[inline]
    pub(crate) fn enter(&self) -> Result<(), Error> {
        Ok(())
    }

    /// Drives the machine until `f` returns a value, or returns `None` at the deadline.
    pub fn wait<T>(&self, deadline: Option<Instant>, mut f: impl FnMut(&mut M, Instant) -> Option<T>) -> Option<T> {
        let shared = &*self.handle.shared;
        let mut state = shared.lock();
        let mut now = Instant::now();
        let mut spin_until = now + self.handle.spin;
        let mut has_waited = false;
        state.has_event = true;
        loop {
            let found = shared.check(&mut state, now, &mut f);
            let is_late = deadline.is_some_and(|deadline| deadline <= now);
            // Even a call without time gets one read.
            if found.is_some() || is_late && has_waited {
                self.leave(&mut state, now);
                // One of the waiting callers must sleep on the sockets now.
                if state.follower_count > 0 && !state.has_sleeper {
                    shared.followers.notify_one();
                }
                return found;
            }
            shared.relieve_keeper(&mut state, now, false);
            shared.settle(&mut state, now);
            has_waited = true;
            if state.has_sleeper {
                let left = deadline.map_or(Duration::MAX, |deadline| deadline.saturating_duration_since(now));
                state.follower_count += 1;
                state = (shared.followers.wait_timeout(state, left))
                    .unwrap_or_else(PoisonError::into_inner)
                    .0;
                state.follower_count -= 1;
                now = Instant::now();
            } else if is_late || now < spin_until || !shared.prepare_to_sleep(&mut state, now, deadline) {
                drop(state);
                if !local::pause(now) {
                    spin_until = now;
                }
                state = shared.lock();
                now = Instant::now();
                if shared.read(&mut state, now) {
                    shared.turn(&mut state, now);
                }
            } else {
                state.has_sleeper = true;
                drop(state);
                let mut room = NO_EVENTS;
                let events = shared.poller.events(&mut room, true);
                state = shared.lock();
                now = Instant::now();
                state.has_sleeper = false;
                shared.relieve_keeper(&mut state, now, false);
                shared.handle(&mut state, now, events);
                shared.turn(&mut state, now);
            }
        }
    }
}

impl<M: Machine, R: AsyncRuntime> Driver<M, R> {
    /// Begins a call that starts new work: lets other tasks run if it is their turn, and checks the runtime.
    #[inline]
    pub(crate) fn enter(&self) -> impl Future<Output = Result<(), Error>> {
        poll_fn(|context| self.poll_enter(context))
    }

    #[inline]
    pub(crate) fn poll_enter(&self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        ready!(R::poll_budget(context));
        Poll::Ready(self.check_runtime())
    }

    /// Waits until `f` returns a value, or returns `None` at the deadline. Cancelling it loses nothing,
    /// because the future completes in the same poll in which `f` returns the value.
    pub async fn wait<T>(
        &self,
        deadline: Option<Instant>,
        mut f: impl FnMut(&mut M, Instant) -> Option<T>,
    ) -> Option<T> {
        let shared = &*self.handle.shared;
        let mut registration = Registration { shared, key: None };
        poll_fn(|context| self.poll_wait(context, &mut registration.key, deadline, &mut f)).await
    }

    /// One poll of a wait. `key` names the waker that an earlier poll has left, which the next news wakes.
    pub(crate) fn poll_wait<T>(
        &self,
        context: &Context<'_>,
        key: &mut Option<u64>,
        deadline: Option<Instant>,
        f: &mut impl FnMut(&mut M, Instant) -> Option<T>,
    ) -> Poll<Option<T>> {
        let shared = &*self.handle.shared;
        let state = &mut *shared.lock();
        let now = Instant::now();
        match key.take() {
            Some(key) => state.waiters.retain(|waiter| waiter.key != key),
            None => state.has_event = true,
        }
        let found = shared.check(state, now, f);
        shared.settle(state, now);
        if found.is_some() || deadline.is_some_and(|deadline| deadline <= now) {
            return Poll::Ready(found);
        }
        state.last_waiter_key += 1;
        let (key, waker) = (*key.insert(state.last_waiter_key), context.waker().clone());
        state.waiters.push(Waiter { key, waker, deadline });
        // This only sets the timer for the new deadline: the news has been passed on.
        shared.settle(state, now);
        Poll::Pending
    }
}

/// Removes the waker of a future that is dropped while it waits.
struct Registration<'a, M: Machine> {
    shared: &'a DriverShared<M>,
    key: Option<u64>,
}

impl<M: Machine> Drop for Registration<'_, M> {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.shared.lock().waiters.retain(|waiter| waiter.key != key);
        }
    }
}
