//! A group's position in one partition: how far behind it is, and how fast it moves.

use rkyv::{Archive, Deserialize, Serialize};

/// The time over which moves are averaged: a dozen commits of a client with the default interval.
const WINDOW_MS: u32 = 60_000;

/// The records from `position` to the high watermark, without those that a share group has `finished`. Clients may
/// commit any offset, and the high watermark may have been read before the commit.
#[must_use]
pub fn records(position: i64, finished: i64, high_watermark: i64) -> i64 {
    high_watermark.saturating_sub(position).saturating_sub(finished).max(0)
}

/// The last move of a position, and a decaying sum of those before it.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    moved_ms: i64,
    /// Whole numbers would lose half a record in each decay, which is much of a slow consumer's rate.
    records: f32,
    span_ms: u32,
}

/// A [`Progress`] at one moment, by no particular clock.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pace {
    /// Time since the position last moved.
    pub idle_ms: i64,
    /// The records by which it had moved in the `span_ms` before that.
    pub records: i64,
    pub span_ms: i64,
}

impl Progress {
    #[must_use]
    pub fn new(now_ms: i64) -> Self {
        Self {
            moved_ms: now_ms,
            records: 0.0,
            span_ms: 0,
        }
    }

    /// Notes a move by `records`. Clients commit an unchanged offset again and again, which is none.
    pub fn on_move(&mut self, records: i64, now_ms: i64) {
        if records < 0 {
            *self = Self::new(now_ms);
        }
        if records <= 0 {
            return;
        }
        let step_ms = now_ms.saturating_sub(self.moved_ms).clamp(0, u32::MAX.into()) as u32;
        // A step that was longer than the window has ended a pause, and says nothing about the speed after it.
        let earlier_ms = if self.span_ms > WINDOW_MS { 0 } else { self.span_ms };
        let kept_ms = earlier_ms.min(WINDOW_MS.saturating_sub(step_ms));
        if kept_ms < self.span_ms {
            self.records *= kept_ms as f32 / self.span_ms as f32;
        }
        self.records += records as f32;
        self.span_ms = kept_ms + step_ms;
        self.moved_ms = now_ms;
    }

    #[must_use]
    pub fn pace(self, now_ms: i64) -> Pace {
        Pace {
            idle_ms: now_ms.saturating_sub(self.moved_ms).max(0),
            records: self.records.round() as i64,
            span_ms: self.span_ms.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_leaves_out_finished_records_and_is_never_negative() {
        assert_eq!(records(3, 2, 10), 5);
        assert_eq!(records(i64::MAX, 2, 10), 0);
    }

    /// `records` at each second of `seconds`.
    fn read(progress: &mut Progress, records: i64, seconds: std::ops::RangeInclusive<i64>) -> Pace {
        let end_ms = seconds.end() * 1_000;
        seconds.for_each(|second| progress.on_move(records, second * 1_000));
        progress.pace(end_ms)
    }

    #[test]
    fn the_pace_is_that_of_the_last_minute_and_forgets_a_pause() {
        let mut progress = Progress::new(0);
        let pace = |idle_ms, records, span_ms| Pace {
            idle_ms,
            records,
            span_ms,
        };
        assert_eq!(read(&mut progress, 1, 1..=600), pace(0, 60, 60_000));
        assert_eq!(read(&mut progress, 0, 601..=4_000), pace(3_400_000, 60, 60_000));
        assert_eq!(read(&mut progress, 50, 4_001..=4_011), pace(0, 500, 10_000));
        assert_eq!(read(&mut progress, -5, 4_012..=4_012), pace(0, 0, 0));
    }
}
