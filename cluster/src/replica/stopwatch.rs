//! Times the followers of one leadership against each other.
//!
//! A leader times one offset at a time. *Enough* replicas have that offset once it is durable on the
//! leader, and on as many in-sync replicas as `min.insync.replicas` and a majority need. Only then does
//! the wait for the other in-sync followers begin. So replicas that are slow together are never late.

use millrace_engine::Offset;

/// A late follower is behind the others by this multiple of their own recent latency, at least.
const LATENCY_FACTOR: i64 = 3;
/// Time for which the others' highest latency counts as recent, ms.
const RECENT_MS: i64 = 2_000;

/// The offset that is being timed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) end: Offset,
    pub(super) began_ms: i64,
    /// When enough replicas had it.
    enough_ms: Option<i64>,
}

/// The timing of one leadership.
#[derive(Clone, Default, Debug)]
pub(super) struct Stopwatch {
    pub(super) sample: Option<Sample>,
    /// The longest recent time until enough replicas had an offset.
    latency_ms: i64,
    latency_noted_ms: i64,
}

impl Stopwatch {
    /// Takes the offsets below which all replicas and enough replicas have the log, and the log end.
    pub(super) fn update(&mut self, all: Offset, enough: Offset, log_end: Offset, now_ms: i64) {
        if let Some(sample) = &mut self.sample
            && sample.enough_ms.is_none()
            && enough >= sample.end
        {
            sample.enough_ms = Some(now_ms);
            let latency_ms = now_ms - sample.began_ms;
            if latency_ms >= self.latency_ms || now_ms - self.latency_noted_ms > RECENT_MS {
                self.latency_ms = latency_ms;
                self.latency_noted_ms = now_ms;
            }
        }
        if self.sample.is_none_or(|sample| sample.end <= all) {
            self.sample = (all < log_end).then_some(Sample {
                end: log_end,
                began_ms: now_ms,
                enough_ms: (enough >= log_end).then_some(now_ms),
            });
        }
    }

    /// The time from which an in-sync follower that lacks the sample's offset is late.
    pub(super) fn deadline_ms(&self, floor_ms: i64) -> Option<i64> {
        Some(self.sample?.enough_ms? + floor_ms.max(LATENCY_FACTOR * self.latency_ms))
    }
}
