//! Accounts for the slowest 1 % of the acknowledgements by what happened during their wait.
//!
//! A bare thread on each core sleeps for 1 ms at a time. It preempts the target if it may use
//! `SCHED_FIFO`, so when it wakes late, the host has stopped that core. Another thread samples the
//! target's disk writes and page faults.

use std::{
    fs,
    ops::Range,
    thread::{self, JoinHandle},
    time::Duration,
};

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use serde::{Deserialize, Serialize};

use super::{Times, sleep_until, wake_punctually};
use crate::{Outcome, payload::now_ns, process};

/// Sleep of a bare thread, ns.
const TICK_NS: u64 = 1_000_000;
/// A bare thread that wakes so much too late was paused, ns.
const PAUSE_NS: u64 = 500_000;
/// Time between two samples of the target.
const SAMPLE: Duration = Duration::from_millis(2);
/// Bytes written, and page faults, between two samples from which on they are a burst.
const BURST: (u64, u64) = (256 << 10, 32);

/// A time on the clock of [`now_ns`], such as from when a record was due to its acknowledgement.
pub(super) type Span = Range<u64>;

/// The slowest 1 % of a run's acknowledgements. Each counts for the first cause that overlaps its wait.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Tail {
    /// Percentage of the time in which the host had stopped a core.
    pub paused: f64,
    /// Percentage of the slowest that met such a pause.
    pub in_pauses: f64,
    /// The same for a burst of the target's writes.
    pub in_writes: f64,
    /// The same for a burst of its page faults.
    pub in_faults: f64,
    /// The p99 of all acknowledgements that met no pause, µs.
    pub unpaused_p99: f64,
}

/// Spans in order, of which none overlap.
#[derive(Default)]
struct Periods(Vec<Span>);

impl Periods {
    fn of(mut spans: Vec<Span>) -> Self {
        spans.sort_unstable_by_key(|span| span.start);
        let mut merged: Vec<Span> = Vec::new();
        for span in spans {
            match merged.last_mut() {
                Some(last) if span.start <= last.end => last.end = last.end.max(span.end),
                _ => merged.push(span),
            }
        }
        Self(merged)
    }

    fn overlap(&self, span: &Span) -> bool {
        let next = self.0.partition_point(|period| period.end <= span.start);
        self.0.get(next).is_some_and(|period| period.start < span.end)
    }
}

/// The threads that watch during the measured time.
pub(super) struct Watch {
    times: Times,
    pauses: Vec<JoinHandle<Vec<Span>>>,
    bursts: JoinHandle<[Vec<Span>; 2]>,
}

impl Watch {
    pub(super) fn start(pids: &[u32], times: Times) -> Outcome<Self> {
        let (allowed, pids) = (sched_getaffinity(None)?, pids.to_vec());
        let cores = (0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core));
        Ok(Self {
            times,
            pauses: cores
                .map(|core| thread::spawn(move || watch_core(core, times)))
                .collect(),
            bursts: thread::spawn(move || watch_target(&pids, times)),
        })
    }

    /// `None` if nothing was acknowledged outside the pauses.
    pub(super) fn explain(self, waits: Vec<Span>) -> Option<Tail> {
        const SOUND: &str = "a watching thread does not panic";
        let pauses = self.pauses.into_iter().flat_map(|core| core.join().expect(SOUND));
        let [writes, faults] = self.bursts.join().expect(SOUND);
        let causes = [pauses.collect(), writes, faults].map(Periods::of);
        account(waits, &causes, self.times.end - self.times.measure_from)
    }
}

fn watch_core(core: usize, times: Times) -> Vec<Span> {
    let mut only = CpuSet::new();
    only.set(core);
    // Without these rights a busy core looks like a paused one.
    let _ = sched_setaffinity(None, &only);
    // SAFETY: the parameters outlive the call, and 0 is this thread.
    unsafe { libc::sched_setscheduler(0, libc::SCHED_FIFO, &libc::sched_param { sched_priority: 1 }) };
    wake_punctually();
    let (mut due, mut pauses) = (times.measure_from, Vec::new());
    while due < times.end {
        sleep_until(due);
        let now = now_ns();
        if now > due + PAUSE_NS {
            pauses.push(due..now);
        }
        due = now + TICK_NS;
    }
    pauses
}

/// The bursts of writes, and those of page faults.
fn watch_target(pids: &[u32], times: Times) -> [Vec<Span>; 2] {
    let sample = || {
        let read = |pid: &u32, name: &str| fs::read_to_string(format!("/proc/{pid}/{name}")).unwrap_or_default();
        let written = pids
            .iter()
            .map(|pid| process::number_after(&read(pid, "io"), "write_bytes:"));
        let faults = pids.iter().map(|pid| process::page_faults(&read(pid, "stat")));
        (now_ns(), written.sum::<u64>(), faults.sum::<u64>())
    };
    sleep_until(times.measure_from);
    let (mut last, mut writes, mut faults) = (sample(), Vec::new(), Vec::new());
    while last.0 < times.end {
        thread::sleep(SAMPLE);
        let next = sample();
        writes.extend((next.1.saturating_sub(last.1) >= BURST.0).then_some(last.0..next.0));
        faults.extend((next.2.saturating_sub(last.2) >= BURST.1).then_some(last.0..next.0));
        last = next;
    }
    [writes, faults]
}

/// `causes` are the pauses, the bursts of writes, and those of page faults.
fn account(mut waits: Vec<Span>, causes: &[Periods; 3], measured_ns: u64) -> Option<Tail> {
    let length = |span: &Span| span.end - span.start;
    waits.sort_unstable_by_key(length);
    let unpaused: Vec<&Span> = waits.iter().filter(|wait| !causes[0].overlap(wait)).collect();
    let unpaused_p99 = length(unpaused.get(unpaused.len() * 99 / 100)?) as f64 / 1e3;
    let slowest = &waits[waits.len() * 99 / 100..];
    let percent = |cause: usize| {
        let is_first = |wait: &&Span| causes.iter().position(|periods| periods.overlap(wait)) == Some(cause);
        100.0 * slowest.iter().filter(is_first).count() as f64 / slowest.len() as f64
    };
    Some(Tail {
        paused: 100.0 * causes[0].0.iter().map(length).sum::<u64>() as f64 / measured_ns as f64,
        in_pauses: percent(0),
        in_writes: percent(1),
        in_faults: percent(2),
        unpaused_p99,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_wait_counts_for_its_first_cause() {
        // A wait begins every 100 µs. Four of the 400 take 50 µs or more, and the others 10 µs.
        let took = |n: u64| match n {
            10 | 20 => 90_000,
            30 | 40 => 50_000,
            _ => 10_000,
        };
        let waits = (0..400).map(|n| n * 100_000..n * 100_000 + took(n)).collect();
        // Two cores see the first pause. The bursts of page faults only touch the ends of a slow wait.
        let pauses = vec![2_000_000..2_020_000, 1_010_000..1_030_000, 1_000_000..1_020_000];
        let writes = vec![1_000_000..1_100_000, 3_040_000..3_060_000];
        let faults = vec![3_950_000..4_000_000, 4_050_000..4_060_000];
        let expected = Tail {
            paused: 0.125,
            in_pauses: 50.0,
            in_writes: 25.0,
            in_faults: 0.0,
            unpaused_p99: 10.0,
        };
        let causes = [pauses, writes, faults].map(Periods::of);
        assert_eq!(account(waits, &causes, 40_000_000), Some(expected));
    }
}
