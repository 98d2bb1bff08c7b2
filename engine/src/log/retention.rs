//! Decides which segments retention removes. Does no I/O.

use std::time::Duration;

use crate::{
    log::{LogConfig, LogState},
    types::Offset,
};

/// A timestamp is in the future only beyond this, ms: clocks differ.
const FUTURE_MS: i64 = 3_600_000;

/// Segments that go at once. The shard stops for some 50 µs for each.
pub(crate) const SEGMENTS_AT_ONCE: usize = 16;

/// A step of the wall clock, ms, from which on it may be an error.
const STEP_MS: i64 = 60_000;
/// Time after which such a step counts.
const STEP_PATIENCE: Duration = Duration::from_hours(1);

/// The wall clock, without the steps of the last hour that would make records expire early: records expire by
/// the earlier of the old and the new time, and get the later one as their timestamp. A clock that is wrong for a
/// while would otherwise delete records on all replicas. The time at the start is believed: the broker checks it.
#[derive(Clone, Copy, Debug)]
pub struct ExpiryClock {
    /// Wall clock less uptime, ms, when the wall clock was last believed.
    offset_ms: i64,
    /// Uptime when the wall clock was last believed.
    at: Duration,
}

impl ExpiryClock {
    /// Believes the wall clock as it is at this uptime.
    #[must_use]
    pub fn new(wall_ms: i64, uptime: Duration) -> Self {
        Self {
            offset_ms: wall_ms - uptime.as_millis() as i64,
            at: uptime,
        }
    }

    /// The time that records expire by, ms since 1970. To be asked at least once a minute.
    pub(crate) fn now_ms(&mut self, wall_ms: i64, uptime: Duration) -> i64 {
        let expected_ms = self.expected_ms(uptime);
        if (wall_ms - expected_ms).abs() < STEP_MS || uptime - self.at > STEP_PATIENCE {
            *self = Self::new(wall_ms, uptime);
            return wall_ms;
        }
        expected_ms.min(wall_ms)
    }

    /// The time for timestamps, ms since 1970. Appends call this, so `uptime` is read only after a step back, and
    /// only until the wall clock is within a minute of where it has been.
    pub(crate) fn timestamp_ms(&self, wall_ms: i64, uptime: impl FnOnce() -> Duration) -> i64 {
        match self.expected_ms(self.at) - wall_ms < STEP_MS {
            true => wall_ms,
            false => self.expected_ms(uptime()),
        }
    }

    fn expected_ms(&self, uptime: Duration) -> i64 {
        self.offset_ms + uptime.as_millis() as i64
    }
}

/// The next log start offset that retention by time and by size asks for now; `None` if it stays.
/// Whole segments go, oldest first. The active one goes too, once everything in it has expired: then this
/// is the log end.
#[must_use]
pub fn new_log_start(state: &LogState, config: &LogConfig, now_ms: i64) -> Option<Offset> {
    let count = expired_segments(state, config, now_ms).min(SEGMENTS_AT_ONCE);
    // What is not replicated everywhere yet stays; segments before that still go.
    let mut ends = (0..count).rev().map(|index| end_of(state, index));
    let log_start = ends.find(|end| state.can_start_at(*end))?;
    (log_start > state.log_start()).then_some(log_start)
}

/// The offset up to which retention would move the log start, in however many steps.
#[must_use]
pub fn expired_below(state: &LogState, config: &LogConfig, now_ms: i64) -> Offset {
    let last = expired_segments(state, config, now_ms).checked_sub(1);
    last.map_or(state.log_start(), |index| end_of(state, index))
}

fn end_of(state: &LogState, index: usize) -> Offset {
    (state.segments().get(index + 1)).map_or(state.log_end(), |next| next.base)
}

/// The number of the oldest segments that are beyond the retention.
fn expired_segments(state: &LogState, config: &LogConfig, now_ms: i64) -> usize {
    let segments = state.segments();
    let end_of = |index| end_of(state, index);
    let mut keep_from = 0;
    if config.retention_ms >= 0 {
        while keep_from < segments.len() && end_of(keep_from) <= config.expires_below {
            let segment = &segments[keep_from];
            let is_empty = segment.base >= end_of(keep_from);
            let newest = newest(state, keep_from);
            if is_empty || newest.is_none_or(|newest| now_ms.saturating_sub(newest) <= config.retention_ms) {
                break;
            }
            keep_from += 1;
        }
    }
    if config.retention_bytes >= 0 {
        let mut excess = state.size_bytes().saturating_sub(config.retention_bytes as u64);
        for (i, segment) in segments.iter().enumerate() {
            // The active segment is never removed for its size.
            if i + 1 == segments.len() || segment.end > excess {
                break;
            }
            excess -= segment.end;
            keep_from = keep_from.max(i + 1);
        }
    }
    keep_from
}

/// When a segment's age begins, ms: the later of its largest timestamp and its last append at the leader. If its
/// batches have neither, it is a time by which this replica had them all. `None` while that is unknown.
#[must_use]
pub fn newest(state: &LogState, index: usize) -> Option<i64> {
    let segments = state.segments();
    let stated = Some(segments[index].max_timestamp).filter(|time| *time >= 0);
    let appended = Some(segments[index].appended_ms).filter(|time| *time > 0);
    stated.max(appended).or_else(|| match segments.get(index + 1) {
        Some(next) => Some(next.created_ms),
        None => state.last_append_ms(),
    })
}

/// The largest timestamp of the oldest segment if that is in the future: until then retention
/// removes neither this segment nor those after it.
#[must_use]
pub fn future_timestamp(state: &LogState, config: &LogConfig, now_ms: i64) -> Option<i64> {
    let oldest = state.segments().first()?.max_timestamp;
    (config.retention_ms >= 0 && oldest.saturating_sub(now_ms) > FUTURE_MS).then_some(oldest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        format::batch::{BatchHeader, RecordKind},
        log::{EpochCache, ProducerStates, SegmentMeta},
        types::PartitionKey,
    };

    fn log(segments: &[(i64, u64, i64)], log_end: i64) -> LogState {
        LogState::restore(
            PartitionKey {
                topic: uuid::Uuid::nil(),
                partition: 0,
            },
            Offset(0),
            Offset(log_end),
            EpochCache::default(),
            ProducerStates::default(),
            segments
                .iter()
                .map(|&(base, end, max_timestamp)| SegmentMeta {
                    base: Offset(base),
                    end,
                    max_timestamp,
                    max_timestamp_offset: Offset(base),
                    created_ms: 0,
                    appended_ms: 0,
                })
                .collect(),
        )
    }

    #[test]
    fn a_segment_without_times_ages_by_when_it_was_written() {
        let config = LogConfig {
            retention_ms: 100,
            ..LogConfig::default()
        };
        for unknown in [i64::MIN, -2, -1] {
            let mut state = log(&[(0, 100, unknown), (50, 100, unknown)], 90);
            state.roll(1_000);
            // The last segment is empty, and was created after the last record of the one before.
            assert_eq!(new_log_start(&state, &config, 1_100), Some(Offset(50)));
            assert_eq!(new_log_start(&state, &config, 1_101), Some(Offset(90)));
        }
        // Recovery does not know when the last record of the active segment was appended.
        let mut state = log(&[(0, 100, -1)], 90);
        assert_eq!(new_log_start(&state, &config, i64::MAX), None);
        state.wrote_by(500);
        assert_eq!(new_log_start(&state, &config, 600), None);
        assert_eq!(new_log_start(&state, &config, 601), Some(Offset(90)));
        state.wrote_by(400);
        assert_eq!(state.last_append_ms(), Some(500), "what is known stays");
    }

    #[test]
    fn timestamps_in_the_future_are_found() {
        let config = LogConfig::default();
        let state = log(&[(0, 100, i64::MAX), (50, 100, 20)], 90);
        assert_eq!(future_timestamp(&state, &config, 1_000), Some(i64::MAX));
        assert_eq!(new_log_start(&state, &config, i64::MAX), None);
        let state = log(&[(0, 100, 1_000 + FUTURE_MS)], 90);
        assert_eq!(future_timestamp(&state, &config, 1_000), None);
    }

    #[test]
    fn appends_in_flight_keep_only_the_active_segment() {
        let config = LogConfig {
            retention_ms: 5,
            ..LogConfig::default()
        };
        let mut state = log(&[(0, 100, 10), (50, 100, 20), (80, 40, 30)], 90);
        let mut header = BatchHeader::marker(RecordKind::Batch, state.key, Offset(0));
        state.assign(&mut header, &config, 40, false);
        assert_eq!(new_log_start(&state, &config, 1_000), Some(Offset(80)));
        state.advance_log_start(Offset(80));
        assert_eq!(new_log_start(&state, &config, 1_000), None);
    }

    #[test]
    fn whole_segments_go_oldest_first() {
        let state = log(&[(0, 100, 10), (50, 100, 20), (80, 40, 30)], 90);
        for (retention_ms, retention_bytes, now, expected) in [
            (-1, -1, 1_000, None),
            (5, -1, 14, None),
            (5, -1, 17, Some(50)),
            (5, -1, 30, Some(80)),
            (5, -1, 40, Some(90)),
            (-1, 240, 0, None),
            (-1, 140, 0, Some(50)),
            (-1, 0, 0, Some(80)),
        ] {
            let config = LogConfig {
                retention_ms,
                retention_bytes,
                ..LogConfig::default()
            };
            assert_eq!(
                new_log_start(&state, &config, now),
                expected.map(Offset),
                "retention {retention_ms} ms, {retention_bytes} B at {now}"
            );
        }
    }

    #[test]
    fn a_clock_that_steps_forward_is_believed_after_an_hour() {
        let minutes = |n: u64| Duration::from_mins(n);
        let right = |uptime: Duration| 1_700_000_000_000 + uptime.as_millis() as i64;
        let mut clock = ExpiryClock::new(right(minutes(0)), minutes(0));
        assert_eq!(clock.now_ms(right(minutes(1)), minutes(1)), right(minutes(1)));
        let day_ms = 86_400_000;
        for n in 2..=61 {
            assert_eq!(clock.now_ms(right(minutes(n)) + day_ms, minutes(n)), right(minutes(n)));
        }
        assert_eq!(
            clock.now_ms(right(minutes(62)) + day_ms, minutes(62)),
            right(minutes(62)) + day_ms
        );
        // Set back, it deletes nothing that it should not.
        assert_eq!(clock.now_ms(right(minutes(63)), minutes(63)), right(minutes(63)));
    }

    #[test]
    fn timestamps_follow_a_step_back_after_an_hour() {
        let (start_ms, day_ms) = (1_700_000_000_000, 86_400_000);
        let mut clock = ExpiryClock::new(start_ms, Duration::ZERO);
        for minute in 1..=61 {
            let uptime = Duration::from_mins(minute);
            let right_ms = start_ms + uptime.as_millis() as i64;
            let wall_ms = right_ms - day_ms;
            assert_eq!(clock.now_ms(wall_ms, uptime), wall_ms);
            let expected_ms = if minute <= 60 { right_ms } else { wall_ms };
            assert_eq!(clock.timestamp_ms(wall_ms, || uptime), expected_ms, "minute {minute}");
        }
    }
}
