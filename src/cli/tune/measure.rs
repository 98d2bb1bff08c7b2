//! What requests cost on each core of this machine: the measurements of `millrace tune cores`.

use std::{
    fs::{self, OpenOptions},
    hint, io,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::Path,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::{Duration, Instant},
};

use millrace_broker::host::doctor::{Block, O_DIRECT};
use rustix::{
    event::{EventfdFlags, eventfd},
    thread::sched_setaffinity,
};
use serde::Serialize;

/// Makes a write return once it is durable, as the journal's do. rustix's `DSYNC` is `O_SYNC`.
const O_DSYNC: i32 = 0o10000;
/// Wake-ups that are measured, and the pause before each, in which the core falls asleep.
const WAKE_UPS: usize = 200;
const PAUSE: Duration = Duration::from_micros(500);
/// Times that a value goes to the other core and back, and how many of them are one sample.
const CROSSINGS: usize = 5_000;
const CROSSINGS_IN_SAMPLE: usize = 100;
/// Durable writes, the blocks that they go round in, and when to stop on a slow disk.
const WRITES: u64 = 200;
const BLOCKS: u64 = 64;
const WRITES_TIME_MAX: Duration = Duration::from_millis(500);

/// A median and a 99th percentile, µs.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub(super) struct Cost {
    pub(super) p50_us: f64,
    pub(super) p99_us: f64,
}

impl Cost {
    fn of(samples: impl IntoIterator<Item = Duration>) -> Option<Self> {
        let mut samples: Vec<Duration> = samples.into_iter().collect();
        samples.sort_unstable();
        let at = |percent: usize| Some(samples.get(samples.len() * percent / 100)?.as_nanos() as f64 / 1e3);
        Some(Self {
            p50_us: at(50)?,
            p99_us: at(99)?,
        })
    }
}

/// Pins this thread.
fn pin(core: usize) -> io::Result<()> {
    Ok(sched_setaffinity(None, &millrace_runtime::set_of(&[core]))?)
}

/// Runs `a` on one core and `b` on another, and returns both results.
fn on_two<A: Send, B: Send>(
    (core_a, a): (usize, impl FnOnce() -> io::Result<A> + Send),
    (core_b, b): (usize, impl FnOnce() -> io::Result<B> + Send),
) -> io::Result<(A, B)> {
    // Both are pinned before either begins, or neither does: one would wait for the other.
    thread::scope(|scope| {
        let pinned = |core| scope.spawn(move || pin(core)).join().expect("it does not panic");
        pinned(core_a).and_then(|()| pinned(core_b))?;
        let a = scope.spawn(move || pin(core_a).and_then(|()| a()));
        let b = scope.spawn(move || pin(core_b).and_then(|()| b()));
        Ok((
            a.join().expect("it does not panic")?,
            b.join().expect("it does not panic")?,
        ))
    })
}

/// Time until a thread that sleeps on `core` runs after one on `from` has woken it.
pub(super) fn wake_up(core: usize, from: usize) -> io::Result<Option<Cost>> {
    // Each read takes one of the writes, so that they can be compared in pairs.
    let signal = eventfd(0, EventfdFlags::SEMAPHORE | EventfdFlags::CLOEXEC)?;
    let wakes = || {
        let wake = |_| {
            thread::sleep(PAUSE);
            let now = Instant::now();
            rustix::io::write(&signal, &1_u64.to_ne_bytes()).map(|_| now)
        };
        Ok((0..WAKE_UPS).map(wake).collect::<Result<Vec<_>, _>>()?)
    };
    let sleeps = || {
        let sleep = |_| rustix::io::read(&signal, &mut [0; 8]).map(|_| Instant::now());
        Ok((0..WAKE_UPS).map(sleep).collect::<Result<Vec<_>, _>>()?)
    };
    let (sent, woken) = on_two((from, wakes), (core, sleeps))?;
    Ok(Cost::of(
        sent.iter().zip(&woken).map(|(sent, woken)| woken.duration_since(*sent)),
    ))
}

/// Time until a value that one core writes is seen by another that waits for it awake.
pub(super) fn crossing(core: usize, from: usize) -> io::Result<Option<Cost>> {
    let turn = AtomicUsize::new(0);
    let take = |number: usize| {
        while turn.load(Ordering::Acquire) != number {
            hint::spin_loop();
        }
        turn.store(number + 1, Ordering::Release);
    };
    // Even numbers are one core's turns, odd ones the other's.
    let measured = || {
        let sample = |first: usize| {
            let began = Instant::now();
            (first..first + CROSSINGS_IN_SAMPLE).for_each(|round| take(2 * round));
            began.elapsed() / (2 * CROSSINGS_IN_SAMPLE as u32)
        };
        let samples = (0..CROSSINGS).step_by(CROSSINGS_IN_SAMPLE).map(sample);
        Ok(samples.collect::<Vec<_>>())
    };
    let answers = || {
        (0..CROSSINGS).for_each(|round| take(2 * round + 1));
        Ok(())
    };
    let (samples, ()) = on_two((from, measured), (core, answers))?;
    Ok(Cost::of(samples))
}

/// Time of a durable write of 4 KiB from `core`, to a file in `folder` that is gone afterwards.
pub(super) fn durable_write(core: usize, folder: &Path) -> io::Result<Option<Cost>> {
    let path = folder.join(".tune");
    let file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .custom_flags(O_DIRECT | O_DSYNC)
        .open(&path)?;
    // Nothing is left behind, however this ends.
    fs::remove_file(&path)?;
    let block = Block([0; 4096]);
    for number in 0..BLOCKS {
        file.write_all_at(&block.0, number * 4096)?;
    }
    let write = |number: u64| {
        let began = Instant::now();
        file.write_all_at(&block.0, number % BLOCKS * 4096)?;
        Ok(began.elapsed())
    };
    let writes = || {
        pin(core)?;
        let began = Instant::now();
        let numbers = (0..WRITES).take_while(|_| began.elapsed() < WRITES_TIME_MAX);
        numbers.map(write).collect::<io::Result<Vec<_>>>()
    };
    let samples = thread::scope(|scope| scope.spawn(writes).join().expect("it does not panic"))?;
    Ok(Cost::of(samples))
}
