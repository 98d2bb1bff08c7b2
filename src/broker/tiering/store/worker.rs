//! The thread that runs all requests of a process to its store, so that TLS, hashing and blocking calls stay
//! off the shards. It limits how many run at once, and for how long.

use std::{
    io, mem,
    ops::Range,
    path::Path,
    slice,
    sync::{Arc, Mutex, Weak},
    thread,
    time::Duration,
};

use bytes::Bytes;
use futures_lite::future::BoxedLocal;
use millrace_net::backoff::Backoff;
use millrace_settings::{
    ConfigError, StaticSettings,
    object_store::{StoreLocation, URL},
};
use tokio::{
    runtime::{Builder, Handle},
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
    task::{AbortHandle, spawn_blocking},
    time::{Instant, sleep, timeout},
};

use super::{
    Listing, ObjectStore, PAGE_OBJECTS, StoreError,
    bucket::BucketStore,
    failure::{Left, StoreFailure},
    folder::Folder,
    key_file,
};
use crate::host::priority;

/// The thread's nice value above the shards': it gets a third of a core that a shard wants, too.
const NICE: i32 = 3;
/// Requests that run at once. Each kind has its own limit, so that no read waits for an upload.
const READS: usize = 32;
pub(super) const UPLOADS: usize = 32;
const LISTS_AND_DELETIONS: usize = 8;
/// Longest wait of a request for its turn.
const QUEUE_MAX: Duration = Duration::from_secs(20);
/// Time for a read or write, and the bytes that add a second to it: 42 s for an object of 16 MiB.
const TRANSFER_BASE: Duration = Duration::from_secs(10);
const TRANSFER_BYTES_PER_SECOND: u64 = 512 << 10;
/// Time for a listing, which has a page for each 1,000 objects, and for a deletion.
const BULK_MAX: Duration = Duration::from_secs(60);
const PAUSES: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(400));
/// Further attempts after the first.
const RETRIES_MAX: u32 = 2;
/// A request that has taken this long is not tried again.
const RETRY_WITHIN: Duration = Duration::from_secs(5);

/// The stores that are in use. A process has one, unless tests run several brokers in it.
static RUNNING: Mutex<Vec<Weak<Worker>>> = Mutex::new(Vec::new());

#[derive(Clone)]
enum Backend {
    Folder(Arc<Folder>),
    Bucket(Arc<BucketStore>),
}

struct Worker {
    location: StoreLocation,
    backend: Backend,
    /// About the credentials file, as it was at the start.
    warnings: Vec<String>,
    runtime: Handle,
    reads: Arc<Semaphore>,
    uploads: Arc<Semaphore>,
    others: Arc<Semaphore>,
    /// Dropping it ends the thread.
    _stop: oneshot::Sender<()>,
}

/// The store that `remote.storage.url` names. Any thread and executor can use it.
#[derive(Clone)]
pub struct Store(Arc<Worker>);

impl Store {
    /// The store of these settings, if they have one. Unless it is in use, this reads the key file and starts the
    /// thread on `cores`, or on the caller's if there are none. It sends no request.
    ///
    /// # Errors
    /// The key file is unusable, or the system gives no thread.
    pub fn open(settings: &StaticSettings, cores: &[usize]) -> Result<Option<Self>, ConfigError> {
        let Some(location) = settings.store_location()? else {
            return Ok(None);
        };
        let mut running = RUNNING.lock().expect("a panic ends the process");
        running.retain(|worker| worker.strong_count() > 0);
        if let Some(worker) = running
            .iter()
            .filter_map(Weak::upgrade)
            .find(|w| w.location == location)
        {
            return Ok(Some(Self(worker)));
        }
        let (backend, keys, warnings) = match location.clone() {
            StoreLocation::Folder(root) => (Backend::Folder(Arc::new(Folder::new(root))), None, Vec::new()),
            StoreLocation::Bucket(bucket) => {
                let loaded = key_file::load(&bucket)?;
                let store = Arc::new(BucketStore::new(bucket, loaded.clients));
                (Backend::Bucket(store), loaded.text, loaded.warnings)
            }
        };
        for warning in &warnings {
            tracing::warn!("{warning}");
        }
        let (stop, stopped) = oneshot::channel();
        let runtime = start_thread(cores.to_vec(), stopped).map_err(|error| ConfigError::Host {
            setting: URL,
            reason: format!("cannot start the thread of the object store: {error}"),
        })?;
        if let Backend::Bucket(store) = &backend {
            runtime.spawn(key_file::watch(Arc::clone(store), keys));
        }
        let [reads, uploads, others] = [READS, UPLOADS, LISTS_AND_DELETIONS].map(|n| Arc::new(Semaphore::new(n)));
        let worker = Arc::new(Worker {
            location,
            backend,
            warnings,
            runtime,
            reads,
            uploads,
            others,
            _stop: stop,
        });
        running.push(Arc::downgrade(&worker));
        Ok(Some(Self(worker)))
    }

    /// The folder of a `file://` store.
    #[must_use]
    pub fn folder(&self) -> Option<&Path> {
        match &self.0.location {
            StoreLocation::Folder(root) => Some(root),
            StoreLocation::Bucket(_) => None,
        }
    }

    /// What the credentials file has that is not used.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.0.warnings
    }

    /// Runs a request on the thread, for at most `limit` after its turn in `lane` has come. Dropping the result
    /// cancels the request.
    fn run<T, F, R>(&self, lane: &Arc<Semaphore>, limit: Duration, request: R) -> BoxedLocal<Result<T, StoreFailure>>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, StoreFailure>> + Send,
        R: FnOnce(Backend, OwnedSemaphorePermit) -> F + Send + 'static,
    {
        let (worker, lane) = (Arc::clone(&self.0), Arc::clone(lane));
        let late = |what: &str, time: Duration| {
            StoreFailure::Lasting(format!(
                "{what} within {} s: check the store and the network",
                time.as_secs()
            ))
        };
        Box::pin(async move {
            let backend = worker.backend.clone();
            let task = worker.runtime.spawn(async move {
                let turn = timeout(QUEUE_MAX, lane.acquire_owned()).await;
                let turn = turn.map_err(|_| late("earlier requests have not ended", QUEUE_MAX))?;
                let result = timeout(limit, request(backend, turn.expect("no lane is closed"))).await;
                result.map_err(|_| late("it has not responded", limit))?
            });
            let _cancel = AbortOnDrop(task.abort_handle());
            task.await.expect("the thread runs as long as its worker exists")
        })
    }
}

struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

fn start_thread(cores: Vec<usize>, stopped: oneshot::Receiver<()>) -> io::Result<Handle> {
    let runtime = Builder::new_current_thread()
        .enable_all()
        .thread_name("store-io")
        .build()?;
    let handle = runtime.handle().clone();
    // The threads for blocking calls inherit its cores and priority.
    thread::Builder::new().name("store".into()).spawn(move || {
        if !cores.is_empty() {
            _ = rustix::thread::sched_setaffinity(None, &millrace_runtime::set_of(&cores));
        }
        if let Err(error) = priority::give_way(NICE) {
            tracing::debug!(%error, "the thread of the object store keeps its priority");
        }
        _ = runtime.block_on(stopped);
    })?;
    Ok(handle)
}

/// Runs a call on another thread. It keeps its turn even after a timeout, which bounds the threads that a hanging
/// file system takes.
async fn blocking<T: Send + 'static>(turn: OwnedSemaphorePermit, call: impl FnOnce() -> T + Send + 'static) -> T {
    let call = spawn_blocking(move || (call(), turn));
    call.await.expect("a panic ends the process").0
}

/// All requests are idempotent.
async fn retrying<T, F: Future<Output = Result<T, StoreFailure>>>(attempt: impl Fn() -> F) -> Result<T, StoreFailure> {
    let start = Instant::now();
    let mut pauses = (0..RETRIES_MAX).map(|earlier_failures| PAUSES.pause(earlier_failures));
    loop {
        let pause = match (attempt().await, pauses.next()) {
            (Err(StoreFailure::Passing(_)), Some(pause)) if start.elapsed() < RETRY_WITHIN => pause,
            (result, _) => return result,
        };
        // So that the requests that failed together do not come back together.
        sleep(pause.mul_f64(0.5 + fastrand::f64())).await;
    }
}

/// Each attempt deletes what the previous one has left.
async fn delete_retrying(bucket: &BucketStore, names: Vec<String>) -> Left {
    let names = Mutex::new(names);
    let names_left = || names.lock().expect("a panic ends the process");
    let attempt = || async {
        let tried = mem::take(&mut *names_left());
        let left = bucket.delete(&tried).await;
        *names_left() = left.names;
        left.failure.map_or(Ok(()), Err)
    };
    let failure = retrying(attempt).await.err();
    let names = mem::take(&mut *names_left());
    Left { names, failure }
}

fn transfer_limit(bytes: u64) -> Duration {
    TRANSFER_BASE + Duration::from_secs(bytes / TRANSFER_BYTES_PER_SECOND)
}

/// Names come from metadata and backups. None may lead out of the store, or be that of a temporary file.
fn check_name(name: &str) -> Result<(), StoreFailure> {
    match name.split('/').any(|part| part.is_empty() || part.starts_with('.')) {
        true => Err(StoreFailure::Lasting("no object can have this name".into())),
        false => Ok(()),
    }
}

fn shown_folder(name: &str) -> String {
    if name.is_empty() { "its top folder" } else { name }.into()
}

/// The result of a request about one name, which is not sent if the name is invalid.
fn about<T: 'static>(
    operation: &'static str,
    name: String,
    request: BoxedLocal<Result<T, StoreFailure>>,
) -> BoxedLocal<Result<T, StoreError>> {
    Box::pin(async move {
        let result = async { check_name(&name).map(|()| request)?.await }.await;
        result.map_err(|failure| failure.of_request(operation, name))
    })
}

impl ObjectStore for Store {
    fn put(&self, name: String, content: Vec<Bytes>) -> BoxedLocal<Result<(), StoreError>> {
        let (object, limit) = (
            name.clone(),
            transfer_limit(content.iter().map(|piece| piece.len() as u64).sum()),
        );
        let request = self.run(&self.0.uploads, limit, |backend, turn| async move {
            match backend {
                Backend::Folder(folder) => blocking(turn, move || folder.put(&name, &content)).await,
                Backend::Bucket(bucket) => retrying(|| bucket.put(&name, &content)).await,
            }
        });
        about("write", object, request)
    }

    fn get(&self, name: String, range: Range<u64>) -> BoxedLocal<Result<Bytes, StoreError>> {
        let (object, limit) = (name.clone(), transfer_limit(range.end.saturating_sub(range.start)));
        let request = self.run(&self.0.reads, limit, |backend, turn| async move {
            match backend {
                Backend::Folder(folder) => blocking(turn, move || folder.get(&name, range)).await,
                Backend::Bucket(bucket) => retrying(|| bucket.get(&name, range.clone())).await,
            }
        });
        about("read", object, request)
    }

    fn list(&self, name: String) -> BoxedLocal<Result<Listing, StoreError>> {
        let shown = shown_folder(&name);
        let request = self.run(&self.0.others, BULK_MAX, |backend, turn| async move {
            match backend {
                Backend::Folder(folder) => blocking(turn, move || folder.list(&name)).await,
                Backend::Bucket(bucket) => retrying(|| bucket.list(&name)).await,
            }
        });
        about("list", shown, request)
    }

    fn list_after(&self, name: String, after: String) -> BoxedLocal<Result<Vec<(String, u64)>, StoreError>> {
        let shown = shown_folder(&name);
        let request = self.run(&self.0.others, BULK_MAX, |backend, turn| async move {
            match backend {
                Backend::Folder(folder) => blocking(turn, move || folder.list_after(&name, &after)).await,
                Backend::Bucket(bucket) => retrying(|| bucket.list_after(&name, &after)).await,
            }
        });
        about("list", shown, request)
    }

    fn delete(&self, names: Vec<String>) -> BoxedLocal<Result<(), StoreError>> {
        let store = self.clone();
        Box::pin(async move {
            let mut result = Ok(());
            for part in names.chunks(PAGE_OBJECTS) {
                match store.delete_each(part.to_vec()).await {
                    // The store may be down, and each further part would wait for its time limit.
                    Err((left, error)) if left.len() == part.len() => return result.and(Err(error)),
                    deleted => result = result.and(deleted.map_err(|(_, error)| error)),
                }
            }
            result
        })
    }

    fn delete_each(&self, mut names: Vec<String>) -> BoxedLocal<Result<(), (Vec<String>, StoreError)>> {
        let mut left = Left::default();
        names.retain(|name| {
            let checked = check_name(name);
            (checked.map_err(|failure| left.add(slice::from_ref(name), || failure))).is_ok()
        });
        let all = names.clone();
        let request = self.run(&self.0.others, BULK_MAX, |backend, turn| async move {
            match backend {
                Backend::Folder(folder) => blocking(turn, move || folder.delete(&names)).await,
                Backend::Bucket(bucket) => Ok(delete_retrying(&bucket, names).await),
            }
        });
        Box::pin(async move {
            if !all.is_empty() {
                match request.await {
                    Ok(Left { failure: None, .. }) => {}
                    Ok(Left {
                        names,
                        failure: Some(failure),
                    }) => left.add(&names, || failure),
                    Err(failure) => left.add(&all, || failure),
                }
            }
            let Some(failure) = left.failure else { return Ok(()) };
            let others = if left.names.len() > 1 { " and other objects" } else { "" };
            let error = failure.of_request("delete", format!("{}{others}", left.names[0]));
            Err((left.names, error))
        })
    }
}
