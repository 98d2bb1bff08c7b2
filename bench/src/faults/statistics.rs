//! The figures of a trial. A record waits from when it is due, so a client that falls behind hides
//! nothing. A record without an acknowledgement waits until it fails or the trial ends.

use std::{ops::Range, time::Duration};

use serde::Serialize;

/// The producer is blocked if it gets no acknowledgement this long before the fault ends.
const BLOCKED: Duration = Duration::from_secs(1);
/// How much of the warm-up the curve shows.
const LEAD: Duration = Duration::from_secs(1);
/// The time that one point of the curve stands for.
const STEP: Duration = Duration::from_millis(20);

/// What became of a record.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Fate {
    Acknowledged,
    Failed,
    Pending,
}

/// A record, with times since the producer's start.
pub(super) struct Record {
    pub due: Duration,
    pub ended: Duration,
    pub fate: Fate,
}

impl Record {
    fn wait(&self) -> Duration {
        self.ended.saturating_sub(self.due)
    }
}

/// The percentiles are those of the records that were due during the fault. The other figures also
/// cover the records that were pending at its start, and the recovery.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Summary {
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub longest_wait_ms: f64,
    /// The longest time without an acknowledgement.
    pub longest_pause_ms: f64,
    /// Whether only the end of the fault ended the wait, so that a longer fault has a longer wait.
    pub blocked_to_end: bool,
    pub records: usize,
    pub failed: usize,
    pub never_acknowledged: usize,
}

fn ms(time: Duration) -> f64 {
    time.as_micros() as f64 / 1e3
}

/// `None` if no record was due during the fault.
pub(super) fn summary(records: &[Record], fault: &Range<Duration>) -> Option<Summary> {
    let mut waits: Vec<Duration> = (records.iter().filter(|r| fault.contains(&r.due)))
        .map(Record::wait)
        .collect();
    waits.sort_unstable();
    let percentile = |percent: usize| Some(ms(*waits.get((waits.len() * percent).div_ceil(100).checked_sub(1)?)?));
    let counted = || records.iter().filter(|r| r.ended >= fault.start);
    let with = |fate| counted().filter(move |r| r.fate == fate);
    // The first pause begins with the fault, and the last ends with the last record.
    let mut times: Vec<Duration> = with(Fate::Acknowledged).map(|r| r.ended).collect();
    times.extend([fault.start, counted().map(|r| r.ended).max()?]);
    times.sort_unstable();
    // Ending a fault takes a moment, in which acknowledgements may already resume.
    let before_end = |time| fault.end.saturating_sub(time);
    let last_second = before_end(BLOCKED)..before_end(BLOCKED / 4);
    Some(Summary {
        p50_ms: percentile(50)?,
        p99_ms: percentile(99)?,
        longest_wait_ms: ms(counted().map(Record::wait).max()?),
        longest_pause_ms: ms(times.windows(2).map(|pair| pair[1] - pair[0]).max()?),
        blocked_to_end: !with(Fate::Acknowledged).any(|r| last_second.contains(&r.ended)),
        records: counted().count(),
        failed: with(Fate::Failed).count(),
        never_acknowledged: with(Fate::Pending).count(),
    })
}

/// Seconds since the start of the fault, each with the longest wait in ms of the records that were
/// due in that [`STEP`]. The records must be in the order in which they were due.
pub(super) fn curve(records: &[Record], fault_start: Duration) -> Vec<(f64, f64)> {
    let from = fault_start.saturating_sub(LEAD);
    let shown = &records[records.partition_point(|r| r.due < from)..];
    let step_of = |r: &Record| ((r.due - from).as_nanos() / STEP.as_nanos()) as u32;
    let point = |step: &[Record]| {
        // A logarithmic axis has no zero.
        let longest = step
            .iter()
            .map(Record::wait)
            .fold(Duration::from_micros(1), Duration::max);
        (
            (ms(STEP * step_of(&step[0])) - ms(fault_start - from)) / 1e3,
            ms(longest),
        )
    };
    shown.chunk_by(|a, b| step_of(a) == step_of(b)).map(point).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAULT: Range<Duration> = Duration::from_secs(2)..Duration::from_secs(6);

    /// A record each ms for 8 s. `end` gives its end in ms and its fate, or `None` for 1 ms.
    fn records(end: impl Fn(u64) -> Option<(u64, Fate)>) -> Vec<Record> {
        let record = |due| {
            let (ended, fate) = end(due).unwrap_or((due + 1, Fate::Acknowledged));
            let [due, ended] = [due, ended].map(Duration::from_millis);
            Record { due, ended, fate }
        };
        (0..8000).map(record).collect()
    }

    fn held(due: Range<u64>, until: u64, fate: Fate) -> Summary {
        summary(&records(|at| due.contains(&at).then_some((until, fate))), &FAULT).expect("records were due")
    }

    #[test]
    fn a_stall_counts_for_every_record_that_was_due_in_it() {
        let expected = Summary {
            p50_ms: 1.0,
            p99_ms: 960.0,
            longest_wait_ms: 1000.0,
            longest_pause_ms: 1000.0,
            blocked_to_end: false,
            records: 6001,
            failed: 0,
            never_acknowledged: 0,
        };
        assert_eq!(held(2000..3000, 3000, Fate::Acknowledged), expected);
    }

    #[test]
    fn the_warm_up_does_not_count_and_the_recovery_only_for_the_longest_wait() {
        assert_eq!(held(0..900, 900, Fate::Acknowledged).longest_wait_ms, 1.0);
        let recovery = held(6500..7000, 7000, Fate::Acknowledged);
        assert_eq!((recovery.p99_ms, recovery.longest_wait_ms), (1.0, 500.0));
    }

    #[test]
    fn records_that_a_paused_leader_holds_are_no_pause_once_others_are_acknowledged() {
        let summary = held(2000..2100, 6000, Fate::Acknowledged);
        assert_eq!((summary.longest_wait_ms, summary.longest_pause_ms), (4000.0, 101.0));
        assert!(!summary.blocked_to_end);
    }

    #[test]
    fn a_wait_that_only_the_end_of_the_fault_ends_is_marked() {
        assert!(held(2000..5980, 5980, Fate::Acknowledged).blocked_to_end);
    }

    #[test]
    fn records_without_an_acknowledgement_are_counted_and_have_waited() {
        let pending = held(3000..8000, 18_000, Fate::Pending);
        assert_eq!((pending.never_acknowledged, pending.failed), (5000, 0));
        assert_eq!(
            (pending.longest_wait_ms, pending.longest_pause_ms),
            (15_000.0, 15_000.0)
        );
        let failed = held(3000..3300, 3300, Fate::Failed);
        assert_eq!(
            (failed.never_acknowledged, failed.failed, failed.longest_pause_ms),
            (0, 300, 301.0)
        );
        assert_eq!(summary(&[], &FAULT), None);
    }

    #[test]
    fn the_curve_keeps_a_single_slow_record() {
        let points = curve(
            &records(|due| (due == 2510).then_some((2600, Fate::Acknowledged))),
            FAULT.start,
        );
        assert_eq!((points.len(), points[0]), (350, (-1.0, 1.0)));
        assert_eq!(
            points.iter().filter(|point| point.1 > 1.0).collect::<Vec<_>>(),
            [&(0.5, 90.0)]
        );
    }
}
