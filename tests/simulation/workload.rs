//! The clients of one feature with their checks, in a form that can run beside those of other features.

use crate::stage::Stage;

/// Each method returns the check that failed.
pub(crate) trait Workload {
    /// Aims faults at the feature. Call it once a millisecond while a history has random faults.
    fn inject_fault(&mut self, stage: &mut Stage);

    /// After the faults, waits until the clients make progress again.
    fn check_progress(&mut self, stage: &mut Stage) -> Result<(), String>;

    /// After all clients have ended, compares the logs with what the clients know.
    fn check_end(&mut self, stage: &mut Stage) -> Result<(), String>;
}
