//! Waits for files and sockets of a process that was killed a moment ago. What an io_uring refers
//! to outlives its process until the kernel has destroyed the ring, and a broker that is restarted
//! at once would find it in use.

use std::{
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use millrace_engine::{format::layout, late_writes};
use millrace_runtime::writers;

/// Time after which something in use is an error.
const IN_USE_MAX: Duration = Duration::from_secs(2);
/// Pause between two attempts.
const RETRY: Duration = Duration::from_millis(50);

/// Repeats `take` for up to 2 s while its error says that something is in use.
///
/// # Errors
/// The last error.
pub(crate) fn take<T, E>(take: impl Fn() -> Result<T, E>, in_use: impl Fn(&E) -> bool) -> Result<T, E> {
    let until = Instant::now() + IN_USE_MAX;
    loop {
        match take() {
            Err(error) if in_use(&error) && Instant::now() < until => thread::sleep(RETRY),
            done => return done,
        }
    }
}

/// Binds a port.
///
/// # Errors
/// The system's.
pub(crate) fn bind<T>(bind: impl Fn() -> io::Result<T>) -> io::Result<T> {
    take(bind, |error| error.kind() == ErrorKind::AddrInUse)
}

/// Waits until no file of a data folder is open for writing, which a file is while a write to it is in
/// flight. For folders whose last broker did not [mark](writers::mark) the files that it wrote: it
/// looks at every file.
///
/// # Errors
/// The file that is still being written after [`late_writes::WAIT_MAX`].
pub(crate) fn wait_for_unmarked_writes(dir: &Path) -> Result<(), (PathBuf, io::Error)> {
    let mut folders = layout::folders(dir).to_vec();
    let mut unknown = None;
    while let Some(folder) = folders.pop() {
        // Whoever needs a folder that is missing or cannot be read reports that.
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            match entry.file_type() {
                Ok(kind) if kind.is_dir() => folders.push(entry.path()),
                Ok(kind) if kind.is_file() => {
                    let (path, began, mut wait) = (entry.path(), Instant::now(), late_writes::Wait::default());
                    while writers::is_open_for_writing(&path).map_err(|e| unknown = Some(e)) == Ok(true) {
                        wait.go_on(&path, began.elapsed()).map_err(|e| (path.clone(), e))?;
                        thread::sleep(late_writes::PAUSE);
                    }
                }
                _ => {}
            }
        }
    }
    if let Some(error) = unknown {
        tracing::info!(%error, "cannot check whether the last broker on this folder has left writes in flight");
    }
    Ok(())
}
