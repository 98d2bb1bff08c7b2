//! A line on a terminal that counts the records of a long `produce` or `consume`.

use std::{
    io::{self, IsTerminal},
    time::{Duration, Instant},
};

use indicatif::{HumanCount, ProgressBar, ProgressFinish, ProgressStyle};

/// Work that takes less time shows nothing.
const DELAY: Duration = Duration::from_secs(1);
/// Time between two updates.
const INTERVAL: Duration = Duration::from_millis(200);

/// Shows progress on standard error if that is a terminal, and clears it when dropped.
pub(super) struct Meter {
    bar: Option<ProgressBar>,
    due_at: Instant,
}

impl Meter {
    /// `total` is the amount of work if that is known, in any unit.
    pub(super) fn new(is_wanted: bool, total: Option<u64>) -> Self {
        let bar = || {
            let (bar, template) = match total {
                Some(total) => (ProgressBar::new(total), "{bar:30} {percent}%, {msg}, {eta} left"),
                None => (ProgressBar::no_length(), "{msg} in {elapsed}"),
            };
            bar.with_style(ProgressStyle::with_template(template).expect("the template is valid"))
                .with_finish(ProgressFinish::AndClear)
        };
        Self {
            bar: (is_wanted && io::stderr().is_terminal()).then(bar),
            due_at: Instant::now() + DELAY,
        }
    }

    /// `measure` returns the number of records and the work that is done. It is called only a few
    /// times a second.
    pub(super) fn update(&mut self, measure: impl FnOnce() -> (u64, u64)) {
        let Some(bar) = self.bar.as_ref().filter(|_| Instant::now() >= self.due_at) else {
            return;
        };
        let (records, done) = measure();
        bar.set_message(format!("{} records", HumanCount(records)));
        bar.set_position(done);
        self.due_at = Instant::now() + INTERVAL;
    }
}
