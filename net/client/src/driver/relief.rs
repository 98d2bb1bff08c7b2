//! Keeps the keeper's thread asleep while callers do the I/O themselves.
//!
//! A thread that sleeps on a socket is woken by every response, even if a caller reads it first. That
//! costs the broker a wake-up and a spinning caller its core. So the keeper sleeps on an epoll set of
//! its own, which has a timer and the driver's set. An active caller takes the driver's set out and
//! keeps pushing the timer ahead. Neither wakes the keeper.

use std::{
    io,
    time::{Duration, Instant},
};

use super::poller::{EventFlags, NO_EVENTS, Poller, Timer};

/// The keeper takes over at most this long after the last call. The timer is set about twice in that
/// time, which a spinning caller should notice less often than its 99th percentile.
const GRACE: Duration = Duration::from_millis(2);
const GRACE_SPINNING: Duration = Duration::from_millis(10);
/// The same while the machine is held up: records would otherwise wait for a response that has come.
const GRACE_HELD_UP: Duration = Duration::from_micros(100);

pub(super) struct Relief {
    poller: Poller,
    timer: Timer,
    grace: Duration,
}

impl Relief {
    pub(super) fn new(sockets: &Poller, is_spinning: bool) -> io::Result<Self> {
        let poller = Poller::new()?;
        let timer = Timer::within(&poller, 0)?;
        poller.add(sockets, 0, EventFlags::IN)?;
        let grace = if is_spinning { GRACE_SPINNING } else { GRACE };
        Ok(Self { poller, timer, grace })
    }

    /// The keeper's sleep.
    pub(super) fn sleep(&self) {
        let mut room = NO_EVENTS;
        self.poller.events(&mut room, true);
    }

    /// Starts or prolongs the relief, or shortens it for a machine that is held up.
    pub(super) fn extend(&self, sockets: &Poller, until: &mut Option<Instant>, now: Instant, is_held_up: bool) {
        let grace = if is_held_up { GRACE_HELD_UP } else { self.grace };
        match *until {
            Some(until) if until > now + grace / 2 && until <= now + grace => return,
            Some(_) => {}
            None => self.poller.remove(sockets),
        }
        self.timer.set(Some(grace));
        *until = Some(now + grace);
    }

    /// Ends the relief if its time is over. Returns whether the keeper watches the sockets.
    pub(super) fn try_end(
        &self,
        sockets: &Poller,
        until: &mut Option<Instant>,
        has_sleeper: bool,
        now: Instant,
    ) -> bool {
        match *until {
            None => return true,
            Some(until) if until > now => return false,
            Some(_) => self.timer.set(None),
        }
        // The sleeper sets the timer again when it wakes.
        if has_sleeper {
            return false;
        }
        match self.poller.add(sockets, 0, EventFlags::IN) {
            Ok(()) => *until = None,
            // The kernel is short of memory or of watches. The keeper polls until that is over.
            Err(_) => self.timer.set(Some(self.grace)),
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keeper_returns_soon_to_a_machine_that_is_held_up() -> io::Result<()> {
        let sockets = Poller::new()?;
        let (relief, mut until, now) = (Relief::new(&sockets, true)?, None, Instant::now());
        let soon = now + GRACE_HELD_UP;
        relief.extend(&sockets, &mut until, now, false);
        assert!(!relief.try_end(&sockets, &mut until, false, soon));
        relief.extend(&sockets, &mut until, now, true);
        assert!(relief.try_end(&sockets, &mut until, false, soon));
        Ok(())
    }
}
