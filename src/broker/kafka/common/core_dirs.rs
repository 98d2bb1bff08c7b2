//! Tools see each core of a broker as a log directory. On disk there is one data folder.

use std::{ops::RangeInclusive, path::Path};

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

/// Name of an additional failed log directory, which lists the replicas in which `offsets` are
/// damaged.
#[must_use]
pub(crate) fn damaged_offsets_dir(data: &Path, offsets: &RangeInclusive<i64>) -> String {
    format!(
        "{}{DAMAGED_DIR_SUFFIX}-{}-{}",
        data.display(),
        offsets.start(),
        offsets.end()
    )
}

/// The offsets in a name that [`damaged_offsets_dir`] has made.
#[must_use]
pub fn damaged_offsets_of(dir: &str) -> Option<RangeInclusive<i64>> {
    let (_, offsets) = dir.rsplit_once(DAMAGED_DIR_SUFFIX)?;
    let (first, last) = offsets.strip_prefix('-')?.split_once('-')?;
    Some(first.parse().ok()?..=last.parse().ok()?)
}
