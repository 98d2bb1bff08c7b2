//! Threads that act as members while the calling thread measures. The first failure ends all.

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use crate::{Outcome, features::client::PATIENCE};

/// What the threads of one workload share.
#[derive(Default)]
pub(super) struct Crew {
    is_over: AtomicBool,
    failure: OnceLock<String>,
}

impl Crew {
    /// Runs `work` with each number below `threads` while `lead` runs. `work` must return once
    /// [`Self::goes_on`] is false.
    pub(super) fn run(
        &self,
        threads: usize,
        work: impl Fn(usize) -> Outcome<()> + Sync,
        lead: impl FnOnce() -> Outcome<()>,
    ) -> Outcome<()> {
        let end = |outcome: Outcome<()>| {
            if let Err(error) = outcome {
                self.failure.get_or_init(|| error.to_string());
            }
            self.is_over.store(true, Ordering::Release);
        };
        thread::scope(|scope| {
            let (end, work) = (&end, &work);
            let mut spawned = (0..threads).map(|n| thread::Builder::new().spawn_scoped(scope, move || end(work(n))));
            match spawned.find_map(Result::err) {
                Some(error) => end(Err(format!("{threads} threads cannot be started: {error}").into())),
                None => end(lead()),
            }
        });
        self.check()
    }

    pub(super) fn goes_on(&self) -> bool {
        !self.is_over.load(Ordering::Acquire)
    }

    /// Returns the first failure, if there is one.
    pub(super) fn check(&self) -> Outcome<()> {
        self.failure.get().map_or(Ok(()), |text| Err(text.as_str().into()))
    }

    /// Asks at each interval until `is_done` says so, a thread has failed, or [`PATIENCE`] is over.
    pub(super) fn wait(
        &self,
        what: &str,
        interval: Duration,
        mut is_done: impl FnMut() -> Outcome<bool>,
    ) -> Outcome<()> {
        let began = Instant::now();
        while !is_done()? {
            self.check()?;
            if began.elapsed() > PATIENCE {
                return Err(format!("waited {} s in vain for {what}", PATIENCE.as_secs()).into());
            }
            thread::sleep(interval);
        }
        Ok(())
    }
}
