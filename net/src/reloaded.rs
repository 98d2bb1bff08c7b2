//! What files hold, loaded again when they change: certificates and keys are replaced while a broker
//! runs.

use std::{
    fmt::Display,
    fs,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant, SystemTime},
};

/// Time between two looks whether the files have changed.
const LOOK: Duration = Duration::from_secs(1);

/// The value that was loaded last.
#[derive(Debug)]
pub struct Reloaded<T> {
    /// Names it in the log, for example "certificates for clients".
    what: &'static str,
    paths: Vec<PathBuf>,
    state: Mutex<LastLoad<T>>,
}

#[derive(Debug)]
struct LastLoad<T> {
    value: Arc<T>,
    /// Times at which the files were last written.
    written: Vec<Option<SystemTime>>,
    looked: Instant,
    /// Why the last attempt to load it again has failed.
    failure: Option<String>,
}

fn written(paths: &[PathBuf]) -> Vec<Option<SystemTime>> {
    let times = paths.iter().map(|path| fs::metadata(path).and_then(|m| m.modified()));
    times.map(Result::ok).collect()
}

impl<T> Reloaded<T> {
    /// Loads the value for the first time. `what` names it in the log.
    ///
    /// # Errors
    /// Those of `load`.
    pub fn new<E>(what: &'static str, paths: Vec<PathBuf>, load: impl FnOnce() -> Result<T, E>) -> Result<Self, E> {
        // A file that changes while it is read is read again.
        let written = written(&paths);
        let state = LastLoad {
            value: Arc::new(load()?),
            written,
            looked: Instant::now(),
            failure: None,
        };
        Ok(Self {
            what,
            paths,
            state: Mutex::new(state),
        })
    }

    /// The value, which `load` makes again if a file has changed. If that fails, the old one stays. It
    /// may read files, and is for helper threads.
    pub fn current<E: Display>(&self, load: impl FnOnce() -> Result<T, E>) -> Arc<T> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.looked.elapsed() >= LOOK {
            state.looked = Instant::now();
            let written = written(&self.paths);
            if written != state.written {
                match load() {
                    Ok(value) => {
                        state.value = Arc::new(value);
                        state.written = written;
                        state.failure = None;
                        tracing::info!("loaded the {} again: their files have changed", self.what);
                    }
                    // Somebody may still have to allow this process to read them.
                    Err(error) => {
                        let error = error.to_string();
                        if state.failure.as_ref() != Some(&error) {
                            tracing::error!(error, "cannot load the changed {}; the old ones stay", self.what);
                        }
                        state.failure = Some(error);
                    }
                }
            }
        }
        Arc::clone(&state.value)
    }
}
