//! Waits that all ways of reading share.

use std::time::Duration;

/// Longest wait between checks of signals, the output and the end offsets.
pub(super) const TICK: Duration = Duration::from_millis(100);
/// How long the last commit is tried, and the one before a rebalance.
pub(super) const LEAVING: Duration = Duration::from_secs(5);
