//! Whether the machine was started anew while a broker ran on a data folder. What the broker had
//! not flushed is gone then.
//!
//! The folder has a file with the kernel's boot id from the start of a broker to its orderly stop. A
//! second line says that records were acknowledged before they were flushed, unless their topic had
//! a setting of its own.

use std::{fs, io, path::Path};

use crate::data_dir::identity;

/// The file.
const FILE: &str = "millrace.boot";
/// An empty file that exists from a recovery that dropped a write to the next orderly stop.
const DROPPED_WRITE: &str = "millrace.dropped-write";
/// Random id that the kernel draws when it starts (random(4)).
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// The second line.
const UNFLUSHED: &str = "unflushed";

/// A start of the machine while a broker ran.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PowerLoss {
    /// The broker acknowledged records before they were flushed. Its settings may have been changed
    /// since.
    pub was_unflushed: bool,
}

impl PowerLoss {
    /// The one since the last call of [`begin`].
    #[must_use]
    pub fn find(data_dir: &Path) -> Option<Self> {
        let text = fs::read_to_string(data_dir.join(FILE)).ok()?;
        let boot_id = fs::read_to_string(BOOT_ID).ok()?;
        let was_unflushed = text.lines().nth(1) == Some(UNFLUSHED);
        (text.lines().next() != boot_id.lines().next()).then_some(Self { was_unflushed })
    }
}

/// Whether the last broker on this folder ended without an orderly stop, or stopped before it had
/// compared its logs with other replicas'.
pub(crate) fn was_unclean(data_dir: &Path) -> bool {
    data_dir.join(FILE).try_exists().unwrap_or(true)
}

/// Whether a recovery since the last orderly stop has dropped a write; `is_now` says that this one has.
/// The next recovery finds no trace of that write, so a file keeps the fact.
pub(crate) fn has_dropped_write(data_dir: &Path, is_now: bool) -> bool {
    let file = data_dir.join(DROPPED_WRITE);
    if is_now && let Err(error) = identity::write_durably(data_dir, &file, "") {
        tracing::warn!(%error, "cannot note in the data folder that recovery dropped a write");
    }
    is_now || file.exists()
}

/// Notes durably that a broker runs, and whether it acknowledges records before they are flushed.
///
/// # Errors
/// The system's.
pub fn begin(data_dir: &Path, is_unflushed: bool) -> io::Result<()> {
    let boot_id = fs::read_to_string(BOOT_ID).unwrap_or_default();
    let second = if is_unflushed { UNFLUSHED } else { "" };
    let text = format!("{}\n{second}\n", boot_id.trim_end());
    identity::write_durably(data_dir, &data_dir.join(FILE), &text)
}

/// Notes that the broker has flushed everything and stops. A loss of power from before [`begin`] is
/// not forgotten.
pub fn end(data_dir: &Path) {
    if PowerLoss::find(data_dir).is_none() {
        // If it stays, the next start is only more careful.
        _ = fs::remove_file(data_dir.join(FILE));
        _ = fs::remove_file(data_dir.join(DROPPED_WRITE));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_of_the_machine_is_noticed_unless_the_broker_had_stopped() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let file = dir.path().join(FILE);
        assert_eq!(PowerLoss::find(dir.path()), None);
        for was_unflushed in [true, false] {
            begin(dir.path(), was_unflushed)?;
            assert_eq!(PowerLoss::find(dir.path()), None, "only the process has died");
            let text = fs::read_to_string(&file)?;
            let (_, second) = text.split_once('\n').expect("two lines");
            fs::write(&file, format!("another boot\n{second}"))?;
            let loss = Some(PowerLoss { was_unflushed });
            assert_eq!(PowerLoss::find(dir.path()), loss);
            end(dir.path());
            assert_eq!(
                PowerLoss::find(dir.path()),
                loss,
                "it was told to stop before it had registered"
            );
        }
        begin(dir.path(), false)?;
        end(dir.path());
        assert!(!file.exists());
        Ok(())
    }
}
