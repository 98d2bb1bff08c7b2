//! Progress of long work: one line on standard error, and only if that is a terminal.

use std::{fmt::Display, time::Duration};

use indicatif::{ProgressBar, ProgressStyle};
use millrace_client::requests::{tell, terminal::escaped};

/// How often the line is drawn while the work blocks.
const TICK: Duration = Duration::from_millis(200);

/// A line that shows progress. It is cleared when this is dropped, also after an error.
pub struct ProgressLine(ProgressBar);

impl ProgressLine {
    /// For work of unknown length.
    pub fn waiting(what: &str) -> Self {
        Self::new(ProgressBar::no_length(), "{spinner} {elapsed} {wide_msg}", what)
    }

    /// For `total` steps, such as "partitions moved".
    pub fn counting(total: usize, what: &str) -> Self {
        let template = "{bar:20} {elapsed} {pos} of {len} {wide_msg}";
        Self::new(ProgressBar::new(total as u64), template, what)
    }

    fn new(bar: ProgressBar, template: &str, what: &str) -> Self {
        bar.set_style(ProgressStyle::with_template(template).expect("the template is valid"));
        if !bar.is_hidden() {
            bar.enable_steady_tick(TICK);
        }
        let progress = Self(bar);
        progress.describe(what);
        progress
    }

    /// Replaces the words of the line.
    pub fn describe(&self, what: &str) {
        self.0.set_message(escaped(what).into_owned());
    }

    /// Notes how many steps are done.
    pub fn reach(&self, done: usize) {
        self.0.set_position(done as u64);
    }

    /// The time that the other steps will take, judged by those that are done.
    pub fn time_left(&self) -> Duration {
        self.0.eta()
    }

    /// Prints a message above the line.
    pub fn tell(&self, what: impl Display) {
        self.0.suspend(|| tell(what));
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}
