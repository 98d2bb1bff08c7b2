//! The loop of an executor whose thread sleeps in glommio. An eventfd tells it of completed operations
//! and of tasks that other threads have woken.

use std::{
    cell::Cell,
    io,
    os::fd::IntoRawFd,
    time::{Duration, Instant},
};

use futures_lite::future;
use glommio::{LocalExecutorBuilder, Placement, io::BufferedFile, timer::sleep};

use crate::executor::{Builder, Executor};

/// Longest sleep. A signal can be lost: under heavy load, on Linux 6.18, glommio once did not wake
/// for one that was there.
const SLEEP_MAX: Duration = Duration::from_millis(100);

/// Runs tasks until there is a result.
///
/// # Errors
/// The kernel refuses glommio its io_urings.
pub(crate) fn run<T>(executor: &Executor, settings: &Builder, result: &Cell<Option<T>>) -> io::Result<T> {
    let placement = settings.core.map_or(Placement::Unbound, Placement::Fixed);
    let glommio = LocalExecutorBuilder::new(placement)
        .io_memory(1 << 20)
        .spin_before_park(settings.spin)
        .make()?;
    glommio.run(async {
        let signal = executor.remote.signal().try_clone_to_owned()?.into_raw_fd();
        // SAFETY: nobody else owns the descriptor: `into_raw_fd` gave it up. glommio reads an eventfd
        // as it reads any file, by an operation that completes when there is something to read.
        let signal: BufferedFile = unsafe { std::os::fd::FromRawFd::from_raw_fd(signal) };
        // Kept from one sleep to the next: a read that is cancelled may still take a signal.
        let mut signalled = Box::pin(signal.read_at(0, 8));
        loop {
            executor.run_tasks();
            if let Some(result) = result.take() {
                return Ok(result);
            }
            executor.driver.turn();
            executor.read_clock();
            if !executor.has_tasks() && !executor.driver.has_news() {
                executor.begin_sleep();
                if !executor.has_tasks() {
                    let timer = executor.timers.next();
                    let left = timer.map_or(SLEEP_MAX, |due| due.saturating_duration_since(Instant::now()));
                    let late = async {
                        sleep(left.min(SLEEP_MAX)).await;
                        false
                    };
                    let woken = async {
                        let _ = signalled.as_mut().await;
                        true
                    };
                    if future::or(woken, late).await {
                        signalled = Box::pin(signal.read_at(0, 8));
                    }
                }
                executor.end_sleep();
            }
            executor.fire_timers();
        }
    })
}
