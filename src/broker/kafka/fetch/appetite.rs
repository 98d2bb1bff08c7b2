//! Tells how fast a consumer takes its responses.
//!
//! kafkajs and sarama handle the partitions of one response side by side, and only then fetch again. With a slow
//! handler they need records of many partitions in each response. A quick consumer is served best by long pieces of few
//! partitions, which take fewer disk requests and wake fewer shards.

use std::time::{Duration, Instant};

/// A consumer is slow if its next fetch comes this much later than [`QUICK_BYTES_PER_S`] explains.
const PAUSE: Duration = Duration::from_millis(100);
const QUICK_BYTES_PER_S: f64 = 50e6;
/// A consumer is quick once it has taken so many bytes without a pause.
const QUICK_BYTES: u64 = 8 << 20;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Speed {
    Unknown,
    Quick,
    Slow,
}

#[derive(Default)]
pub(crate) struct Appetite {
    /// The time by which a quick consumer fetches again.
    due: Option<Instant>,
    is_slow: bool,
    bytes_since_pause: u64,
}

impl Appetite {
    pub(crate) fn note_fetch(&mut self, now: Instant) {
        self.is_slow = self.due.take().is_some_and(|due| now > due);
        if self.is_slow {
            self.bytes_since_pause = 0;
        }
    }

    pub(crate) fn note_response(&mut self, bytes: u64, now: Instant) {
        self.due = Some(now + PAUSE + Duration::from_secs_f64(bytes as f64 / QUICK_BYTES_PER_S));
        self.bytes_since_pause += bytes;
    }

    pub(super) fn speed(&self) -> Speed {
        if self.is_slow {
            Speed::Slow
        } else if self.bytes_since_pause >= QUICK_BYTES {
            Speed::Quick
        } else {
            Speed::Unknown
        }
    }
}
