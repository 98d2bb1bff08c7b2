//! Tools see each core of a broker as a log directory. On disk there is one data folder.

use std::path::Path;

/// Name of a core's log directory; with one core the data folder itself.
#[must_use]
pub fn core_dir(data: &Path, core: usize, cores: usize) -> String {
    match cores {
        1 => data.display().to_string(),
        _ => format!("{}#core-{core}", data.display()),
    }
}

/// End of the name of the log directory that has a broker's damaged replicas. It is listed only
/// while there are any, with KAFKA_STORAGE_ERROR.
pub const DAMAGED_DIR_SUFFIX: &str = "#damaged";
