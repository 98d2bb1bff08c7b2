//! Writes that a killed process has left in flight. They may reach a file seconds after that process
//! is gone, over whatever the next one has written there. So the engine opens all files through
//! [`open`], which waits for them (kernel-notes.md#writes-of-a-killed-process).
//!
//! Invariant: a file is opened only after all writes of a killed process to that file have
//! finished.

use std::{io, path::Path, time::Duration};

use thiserror::Error;

use crate::host::{Host, HostFile, OpenMode};

/// Longest wait for the writes to one file: twice the time after which Linux retries a command that
/// a SCSI or NVMe disk has not completed.
pub const WAIT_MAX: Duration = Duration::from_secs(60);
/// Pause between two checks.
pub const PAUSE: Duration = Duration::from_millis(5);
/// A wait is logged once it has lasted this long. Most end sooner, when the kernel closes the
/// killed process's io_uring.
const LOGGED_AFTER: Duration = Duration::from_millis(500);

/// The writes of another process to a file have not ended in time.
#[derive(Debug, Error)]
#[error(
    "writes of an earlier process have not ended after {} s, and could overwrite new records: check the disk \
     (`dmesg`) and that no other program writes to the file, then start again",
    waited.as_secs()
)]
pub struct StillWritten {
    /// How long they were waited for.
    pub waited: Duration,
}

/// The wait for one file. Does no I/O.
#[derive(Default, Debug)]
pub struct Wait {
    is_logged: bool,
}

impl Wait {
    /// Notes that a file is still being written after `waited`; it is to be checked again after
    /// [`PAUSE`].
    ///
    /// # Errors
    /// [`io::ErrorKind::TimedOut`] with [`StillWritten`], from [`WAIT_MAX`] on.
    pub fn go_on(&mut self, path: &Path, waited: Duration) -> io::Result<()> {
        if waited >= WAIT_MAX {
            return Err(io::Error::new(io::ErrorKind::TimedOut, StillWritten { waited }));
        }
        if waited >= LOGGED_AFTER && !std::mem::replace(&mut self.is_logged, true) {
            tracing::warn!(
                file = %path.display(),
                seconds_max = WAIT_MAX.as_secs(),
                "waiting for the disk to finish the writes of an earlier process"
            );
        }
        Ok(())
    }
}

/// Opens a file, and waits until no write of an earlier process can reach it any more.
///
/// # Errors
/// Those of [`Host::open`] and of [`Wait::go_on`].
pub async fn open<H: Host>(host: &H, path: &Path, mode: OpenMode) -> io::Result<H::File> {
    let file = host.open(path, mode).await?;
    let (began, mut wait) = (host.uptime(), Wait::default());
    while file.has_late_writes() {
        wait.go_on(path, host.uptime() - began)?;
        host.sleep(PAUSE).await;
    }
    Ok(file)
}
