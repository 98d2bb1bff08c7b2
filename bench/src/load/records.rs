//! What the loads of client libraries share. A library batches by itself, so it gets one record at a
//! time.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
    time::Duration,
};

use hdrhistogram::Histogram;

use super::{
    BEHIND_MAX, Latencies, Produced, Schedule, Share, Times, filler, histogram, partition_of, sleep_until,
    wake_punctually,
};
use crate::{Outcome, payload::now_ns, workload::Workload};

/// Pause while the client's queue is full.
const QUEUE_FULL: Duration = Duration::from_micros(200);
/// Longest wait of a consumer for the next record.
pub(super) const POLL: Duration = Duration::from_millis(100);

/// What [`send_all`] found.
pub(super) struct Sent {
    pub lag: Histogram<u64>,
    pub due: u64,
}

/// Sends a share's records until the end, or until the target is too far behind. `try_send` gets a
/// partition, a value and when it is due, and returns false while the client's queue is full.
pub(super) fn send_all(
    w: &Workload,
    share: &Share,
    times: Times,
    mut try_send: impl FnMut(i32, &[u8], u64) -> Outcome<bool>,
) -> Outcome<Sent> {
    let mut value = filler(w, share.index as u64 + 1);
    let give_up = times.end + BEHIND_MAX.as_nanos() as u64;
    // False if the target is too far behind.
    let mut send = |n: u64, due: u64| -> Outcome<bool> {
        value[..8].copy_from_slice(&due.to_be_bytes());
        while !try_send(partition_of(w, n), &value, due)? {
            if now_ns() >= give_up {
                return Ok(false);
            }
            thread::sleep(QUEUE_FULL);
        }
        Ok(true)
    };
    let mut lag = histogram()?;
    let mut due = 0;
    if w.rate == 0 {
        sleep_until(times.begin);
        while now_ns() < times.end && send(due, now_ns())? {
            due += 1;
        }
    } else {
        wake_punctually();
        let schedule = Schedule::new(w, share.index, times);
        due = schedule.total;
        for n in 0..schedule.total {
            let due_at = schedule.due_at(n);
            if due_at > now_ns() {
                sleep_until(due_at);
                if due_at >= times.measure_from {
                    lag.saturating_record(now_ns().saturating_sub(due_at).max(1_000));
                }
            }
            if !send(n, due_at)? {
                break;
            }
        }
    }
    Ok(Sent { lag, due })
}

/// The acknowledgements of one producer.
pub(super) struct Acknowledged {
    times: Times,
    /// Whether the load has a schedule.
    is_scheduled: bool,
    latencies: Latencies,
    all: u64,
}

impl Acknowledged {
    pub(super) fn new(w: &Workload, times: Times) -> Outcome<Self> {
        Ok(Self {
            times,
            is_scheduled: w.rate > 0,
            latencies: Latencies::new(w)?,
            all: 0,
        })
    }

    /// Notes that a record that was due then is acknowledged now.
    pub(super) fn note(&mut self, due: u64) {
        self.note_at(due, now_ns());
    }

    pub(super) fn note_at(&mut self, due: u64, now: u64) {
        self.all += 1;
        let counts_at = if self.is_scheduled { due } else { now };
        if counts_at >= self.times.measure_from && counts_at < self.times.end {
            self.latencies.note(due, now);
        }
    }

    /// The producer's result. What is not acknowledged counts as not sent.
    pub(super) fn produced(&self, sent: Sent, produced: &AtomicU64) -> Produced {
        produced.fetch_add(self.all, Ordering::AcqRel);
        Produced {
            latencies: self.latencies.clone(),
            lag: sent.lag,
            acknowledged: self.latencies.histogram.len(),
            due: sent.due,
            sent: self.all,
        }
    }
}

/// Receives until `done` is set and nothing more comes. `next` waits for at most [`POLL`], and returns
/// when a record was due. Returns the latency and the number of records.
pub(super) fn receive_all(
    times: Times,
    done: &AtomicBool,
    mut next: impl FnMut() -> Outcome<Option<u64>>,
) -> Outcome<(Histogram<u64>, u64)> {
    let (mut latency, mut received) = (histogram()?, 0);
    loop {
        let last = done.load(Ordering::Acquire);
        match next()? {
            Some(due) => {
                received += 1;
                if due >= times.measure_from && due < times.end {
                    latency.saturating_record(now_ns().saturating_sub(due));
                }
            }
            None if last => return Ok((latency, received)),
            None => {}
        }
    }
}
