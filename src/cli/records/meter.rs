//! A line on a terminal that counts the records of a long `produce` or `consume`.

use std::{
    io::{self, IsTerminal},
    time::{Duration, Instant},
};

use indicatif::HumanCount;
use millrace_cli_common::progress::ProgressLine;

/// Work that takes less time shows nothing.
const DELAY: Duration = Duration::from_secs(1);
/// Time between two updates.
const INTERVAL: Duration = Duration::from_millis(200);

/// Shows progress on standard error if that is a terminal, and clears it when dropped.
pub(crate) struct Meter {
    progress: Option<ProgressLine>,
    total: Option<u64>,
    /// `None` if nothing is shown.
    due_at: Option<Instant>,
}

impl Meter {
    /// `total` is the amount of work if that is known, in any unit.
    pub(crate) fn new(is_wanted: bool, total: Option<u64>) -> Self {
        Self {
            progress: None,
            total: total.filter(|total| *total > 0),
            due_at: (is_wanted && io::stderr().is_terminal()).then(|| Instant::now() + DELAY),
        }
    }

    /// `measure` returns the number of records and the work that is done. It is called only a few
    /// times a second.
    pub(crate) fn update(&mut self, measure: impl FnOnce() -> (u64, u64)) {
        if self.due_at.is_none_or(|due_at| Instant::now() < due_at) {
            return;
        }
        let (records, done) = measure();
        let mut line = format!("{} records", HumanCount(records));
        if let Some(total) = self.total {
            line += &format!(", {:.0}%", 100.0 * done.min(total) as f64 / total as f64);
        }
        self.progress
            .get_or_insert_with(|| ProgressLine::waiting(""))
            .describe(&line);
        self.due_at = Some(Instant::now() + INTERVAL);
    }
}
