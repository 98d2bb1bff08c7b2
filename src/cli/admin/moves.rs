//! The progress of replicas that move between nodes.

use std::{
    fmt::Display,
    time::{Duration, Instant},
};

use indicatif::HumanDuration;

use super::snapshot::listed;
use crate::progress::ProgressLine;

/// Time without progress after which it is printed what is waited for.
pub(super) const STALLED: Duration = Duration::from_secs(10);

/// Shows how many partitions are left.
pub(super) struct Moves {
    progress: ProgressLine,
    pub(super) total: usize,
    least: usize,
    since: Instant,
}

impl Moves {
    pub(super) fn new(total: usize) -> Self {
        Self {
            progress: ProgressLine::counting(total, "partitions moved"),
            total,
            least: usize::MAX,
            since: Instant::now(),
        }
    }

    /// Prints a line above the progress bar.
    pub(super) fn tell(&self, what: impl Display) {
        self.progress.tell(what);
    }

    /// Notes the partitions that are left. Returns whether there is none.
    pub(super) fn is_done(&mut self, left: &[String]) -> bool {
        self.progress.reach(self.total.saturating_sub(left.len()));
        if left.len() < self.total {
            let time = HumanDuration(self.progress.time_left());
            self.progress.describe(&format!("partitions moved, {time:#} left"));
        }
        if left.len() < self.least {
            (self.least, self.since) = (left.len(), Instant::now());
        } else if self.since.elapsed() > STALLED {
            self.since = Instant::now();
            self.progress.tell(format_args!(
                "waiting for the new replicas of {} partitions to be in sync: {}",
                left.len(),
                listed(left)
            ));
        }
        left.is_empty()
    }
}
