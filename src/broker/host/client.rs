//! Runs a client of another cluster on a thread of its own, so that its sockets and TLS stay off the
//! shards.

use std::{
    path::PathBuf,
    sync::Arc,
    task::{Wake, Waker},
    thread,
};

use millrace_client::{
    Blocking, Config, Error,
    driver::Driver,
    network::{Machine, Network},
};

use super::{client_file::ClientFile, priority};

/// The thread's nice value above the shards': it gets a third of a core that a shard wants, too.
const NICE: i32 = 3;

struct Running<M: Machine> {
    /// Dropping it ends the thread.
    _driver: Driver<M, Blocking>,
    step: Waker,
}

impl<M: Machine> Wake for Running<M> {
    fn wake(self: Arc<Self>) {
        self.step.wake_by_ref();
    }
}

/// Starts a client, with the security settings of `file`. The result makes the client take a step,
/// and the client runs as long as the result has a clone. This reads files, and so blocks.
pub(crate) fn start<M: Machine>(
    config: Config,
    file: Option<PathBuf>,
    build: impl FnOnce(Network) -> M + Send + 'static,
) -> Result<Waker, Error> {
    let config = match file {
        Some(file) => config.security(ClientFile::read(&file)?.security()?),
        None => config,
    };
    // The driver's thread inherits the priority of the thread that starts it.
    let start = move || {
        if let Err(error) = priority::give_way(NICE) {
            tracing::debug!(%error, "a client of another cluster keeps the priority of the shards");
        }
        let driver = Driver::start(&config, |network| Ok(build(network)))?;
        let step = driver.waker();
        Ok(Waker::from(Arc::new(Running { _driver: driver, step })))
    };
    let starting = thread::Builder::new().spawn(start).map_err(|error| Error::Runtime {
        reason: error.to_string(),
    })?;
    starting.join().expect("starting a client does not panic")
}
