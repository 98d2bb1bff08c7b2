//! Consumers' reads of uploaded records. A read never waits for the store, because the other partitions
//! of its fetch would wait too. A miss starts a download and returns nothing, and the download wakes
//! those who wait for the partition's records.

use std::{ops::Range, rc::Rc, sync::Arc, time::Duration};

use bytes::Bytes;
use millrace_cluster::metadata::tier::{Catalog, Part};
use millrace_engine::{Offset, PartitionKey, host::Host, log::Aborted, shard::Partition};

use super::{
    Loaded, Remote, RemoteError,
    format::{self, Chunk},
};

/// Chunks that are downloaded ahead of a reader: enough for 100 MB/s from a store with a latency of 50 ms.
const READ_AHEAD: usize = 6;
/// Downloads that a shard's consumers may wait for. Further reads return nothing, and are repeated.
const DOWNLOADS_MAX: usize = 4096;
/// Time for which reads get the error of a download, before another one begins.
const FAILURE_PAUSE: Duration = Duration::from_millis(500);

/// The state of a download that a consumer has asked for.
pub(super) enum Download {
    Running,
    Failed(RemoteError),
}

/// Records from the store.
pub(crate) struct Found {
    /// Whole batches.
    pub(crate) bytes: Bytes,
    /// The aborted transactions that overlap them.
    pub(crate) aborted: Vec<Aborted>,
}

impl<H: Host> Remote<H> {
    /// Whether a read at `offset` would return nothing, because its download has not ended.
    pub(crate) fn is_downloading(&self, key: PartitionKey, offset: Offset) -> bool {
        let downloads = self.downloads.borrow();
        match downloads.get(&(key, offset)) {
            Some(download) => matches!(download, Download::Running),
            None => downloads.len() >= DOWNLOADS_MAX && self.cached(key, offset).is_none(),
        }
    }

    fn cached(&self, key: PartitionKey, offset: Offset) -> Option<Loaded> {
        let history = self.histories.get();
        let ((of, from, _), loaded) = self.chunks.first_from((key, history, offset))?;
        ((of, from) == (key, history) && loaded.0.base <= offset).then_some(loaded)
    }

    /// The batches that begin with the one at `offsets.start`, which the catalog must have. Later ones
    /// begin below `offsets.end`. `None` until the download has ended.
    pub(crate) fn read(
        self: &Rc<Self>,
        (partition, catalog): (&Rc<Partition>, &Arc<Catalog>),
        offsets: Range<Offset>,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<Option<Found>, RemoteError> {
        let key = partition.key;
        let Some(loaded) = self.cached(key, offsets.start) else {
            return self.start_download(partition, catalog, offsets.start).map(|()| None);
        };
        let (chunk, bytes) = &*loaded;
        let (mut taken, mut next) = (None::<Range<usize>>, offsets.start);
        for batch in format::batches(bytes) {
            let batch = batch.map_err(|error| RemoteError::damaged(&format!("of {key} at {next}"), error))?;
            if batch.end <= offsets.start {
                continue;
            }
            let first = taken.as_ref().map_or(batch.bytes.start, |taken| taken.start);
            let fits = batch.bytes.end - first <= max_bytes || at_least_one && taken.is_none();
            if !fits || next >= offsets.end {
                break;
            }
            (taken, next) = (Some(first..batch.bytes.end), batch.end);
        }
        if next >= chunk.end.min(offsets.end) {
            self.chunks.release(&(key, self.histories.get(), chunk.end - 1));
        }
        let taken = taken.unwrap_or_default();
        // Once for each chunk, and not for a reader that only samples it.
        if (taken.start + 1..=taken.end).contains(&bytes.len().div_ceil(2)) {
            self.read_ahead(key, Arc::clone(catalog), chunk.end..offsets.end);
        }
        let overlaps = |aborted: &&Aborted| aborted.marker >= offsets.start && aborted.first_offset < next;
        Ok(Some(Found {
            aborted: chunk.aborted.iter().filter(overlaps).copied().collect(),
            // A response's memory is counted by its length, and a slice keeps the whole chunk.
            bytes: match taken.len() < bytes.len() / 2 {
                true => Bytes::copy_from_slice(&bytes[taken]),
                false => bytes.slice(taken),
            },
        }))
    }

    /// The batches of a chunk, through the cache.
    pub(super) async fn load(&self, key: PartitionKey, object: &Part, chunk: &Chunk) -> Result<Loaded, RemoteError> {
        let download = async { Ok(Rc::new((chunk.clone(), self.batches(key, object, chunk).await?))) };
        let entry = ((key, self.histories.get(), chunk.end - 1), chunk.bytes);
        // Records that were uploaded again are cut into other chunks, and one of those may end at the same offset.
        let fits = |loaded: &Loaded| loaded.0.base <= chunk.base;
        (self.chunks.get_fitting(&self.context.host, entry, fits, download)).await
    }

    /// Fails if the last download for this offset has just failed.
    fn start_download(
        self: &Rc<Self>,
        partition: &Rc<Partition>,
        catalog: &Arc<Catalog>,
        offset: Offset,
    ) -> Result<(), RemoteError> {
        let (key, mut downloads) = (partition.key, self.downloads.borrow_mut());
        match downloads.get(&(key, offset)) {
            Some(Download::Failed(error)) => return Err(error.clone()),
            None if downloads.len() < DOWNLOADS_MAX => _ = downloads.insert((key, offset), Download::Running),
            _ => return Ok(()),
        }
        drop(downloads);
        let (this, partition, catalog) = (Rc::clone(self), Rc::clone(partition), Arc::clone(catalog));
        self.context.host.spawn(async move {
            let download = async {
                let found = this.chunk_at(key, &catalog, offset).await?;
                let (object, chunk) = found.expect("the catalog has the offset");
                this.load(key, &object, &chunk).await
            };
            if let Err(error) = download.await {
                if let Some(before) = this.failures.note() {
                    tracing::error!(partition = %key, %offset, before, "a consumer cannot read old records: {error}");
                }
                (this.downloads.borrow_mut()).insert((key, offset), Download::Failed(error));
                partition.waits.readable_bytes.wake_all();
                this.context.sleep(FAILURE_PAUSE).await;
            }
            this.downloads.borrow_mut().remove(&(key, offset));
            partition.waits.readable_bytes.wake_all();
        });
        Ok(())
    }

    /// Downloads the first chunks of these offsets, as far as the cache has room. The reader that needs a
    /// chunk gets its errors.
    fn read_ahead(self: &Rc<Self>, key: PartitionKey, catalog: Arc<Catalog>, mut offsets: Range<Offset>) {
        let this = Rc::clone(self);
        self.context.host.spawn(async move {
            let host = &this.context.host;
            for _ in 0..READ_AHEAD {
                if offsets.is_empty() {
                    return;
                }
                let Ok(Some((object, chunk))) = this.chunk_at(key, &catalog, offsets.start).await else {
                    return;
                };
                offsets.start = chunk.end;
                let entry = (key, this.histories.get(), chunk.end - 1);
                if this.chunks.may_read_ahead(&entry, chunk.bytes, host.uptime()) {
                    let this = Rc::clone(&this);
                    // The first poll reserves the room, before the next chunk is looked at.
                    let mut load = Box::pin(async move { _ = this.load(key, &object, &chunk).await });
                    if futures_lite::future::poll_once(&mut load).await.is_none() {
                        host.spawn(load);
                    }
                }
            }
        });
    }
}
