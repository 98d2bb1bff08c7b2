//! Begins each log line with the virtual time and the node that writes it. A `tracing` span for each turn of each
//! node would take a third of the simulation's CPU time.

use std::{cell::Cell, fmt};

use tracing_subscriber::fmt::{format::Writer, time::FormatTime};

thread_local! {
    /// The cluster, the time in ms, and the node whose process has its turn.
    static RUNNING: Cell<Option<(&'static str, i64, usize)>> = const { Cell::new(None) };
}

/// Takes the place of a subscriber's timer.
pub(crate) struct LogPrefix;

impl FormatTime for LogPrefix {
    fn format_time(&self, line: &mut Writer<'_>) -> fmt::Result {
        match RUNNING.get() {
            Some((site, at, node)) => write!(line, "{{site={site} at={at} node={node}}}"),
            None => Ok(()),
        }
    }
}

/// The level that `MILLRACE_LOGGING_LEVEL` asks for, or `info`.
pub(crate) fn level() -> tracing::Level {
    let level = std::env::var("MILLRACE_LOGGING_LEVEL").unwrap_or_else(|_| "info".into());
    level.parse().expect("MILLRACE_LOGGING_LEVEL is a level")
}

/// Names the process that runs from now on, or none.
pub(crate) fn set(running: Option<(&'static str, i64, usize)>) {
    RUNNING.set(running);
}
