//! Consumers' reads of uploaded records. A read never waits for the store, because the other partitions
//! of its fetch would wait too. A miss starts a download and returns nothing, and the download wakes
//! those who wait for the partition's records. A [`Pass`] starts no more downloads than its response can take.

use std::{ops::Range, rc::Rc, sync::Arc, time::Duration};

use bytes::Bytes;
use millrace_cluster::metadata::tier::{Catalog, TierPart};
use millrace_engine::{Offset, PartitionKey, host::Host, log::Aborted, shard::Partition};

use super::{
    Loaded, Remote, RemoteError,
    cache::{Place, Reservation},
    entries::HOLD,
    format::{self, Chunk},
    reader::{Pass, StoreReader},
};

/// Chunks that are downloaded ahead of a reader: enough for 100 MB/s from a store with a latency of 50 ms.
const READ_AHEAD: usize = 6;
/// Downloads that a shard's consumers may wait for. Further reads return nothing, and are repeated.
const DOWNLOADS_MAX: usize = 4096;
/// From so many on, only a reader that waits for no download may start one.
const DOWNLOADS_OF_ANY_MAX: usize = DOWNLOADS_MAX / 4;
/// Time for which reads get the error of a download, before another one begins.
const FAILURE_PAUSE: Duration = Duration::from_millis(500);

type ChunkKey = (PartitionKey, u64, Offset);

/// The state of a download that a consumer has asked for.
pub(super) enum Download {
    /// It is queued or in flight. `asked` is when its reader last missed it, by [`Host::uptime`].
    Running {
        reader: StoreReader,
        asked: Duration,
    },
    Failed(RemoteError),
}

/// Records from the store.
pub(crate) struct StoreRecords {
    /// Whole batches.
    pub(crate) bytes: Bytes,
    /// The aborted transactions that overlap them.
    pub(crate) aborted: Vec<Aborted>,
}

impl<H: Host> Remote<H> {
    /// Whether a read of an uploaded offset would return neither records nor an error.
    pub(crate) fn is_missing(&self, key: PartitionKey, offset: Offset) -> bool {
        let has_failed = matches!(self.downloads.borrow().get(&(key, offset)), Some(Download::Failed(_)));
        !has_failed && self.cached(key, offset).is_none()
    }

    /// Whether a read at `offset` would return nothing, because its download has not ended.
    pub(crate) fn is_downloading(&self, key: PartitionKey, offset: Offset) -> bool {
        let downloads = self.downloads.borrow();
        let is_running = match downloads.get(&(key, offset)) {
            Some(download) => matches!(download, Download::Running { .. }),
            None => downloads.len() >= DOWNLOADS_MAX,
        };
        is_running && self.cached(key, offset).is_none()
    }

    /// Notes that a reader waits for downloads, and can use nothing in the cache. It has moved away from the
    /// chunks that it holds, and they must not keep its downloads waiting.
    pub(crate) fn note_waiting(&self, reader: &StoreReader) {
        self.chunks.release_all(reader);
    }

    fn chunk_key(&self, key: PartitionKey, chunk: &Chunk) -> ChunkKey {
        (key, self.histories.get(), chunk.end - 1)
    }

    /// Notes that a reader has used a chunk, and whether it has reached the end.
    pub(super) fn note_use(&self, key: PartitionKey, chunk: &Chunk, reader: &StoreReader, is_done: bool) {
        let (is_done, now) = (is_done || *reader == StoreReader::Broker, self.context.host.uptime());
        self.chunks.note_use(self.chunk_key(key, chunk), reader, is_done, now);
    }

    /// Holds the chunk of an offset for a reader that has not used all records that it has read.
    pub(crate) fn hold(&self, key: PartitionKey, offset: Offset, reader: &StoreReader) {
        if let Some(loaded) = self.cached(key, offset) {
            self.note_use(key, &loaded.0, reader, false);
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
        pass: &mut Pass<'_>,
    ) -> Result<Option<StoreRecords>, RemoteError> {
        let key = partition.key;
        let Some(loaded) = self.cached(key, offsets.start) else {
            return self
                .start_download(partition, catalog, offsets.start, pass)
                .map(|()| None);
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
        self.note_use(key, chunk, pass.reader, next >= chunk.end.min(offsets.end));
        let taken = taken.unwrap_or_default();
        // Once for each chunk, and not for a reader that only samples it.
        if (taken.start + 1..=taken.end).contains(&bytes.len().div_ceil(2)) {
            self.read_ahead(key, Arc::clone(catalog), chunk.end..offsets.end, pass.reader.clone());
        }
        let overlaps = |aborted: &&Aborted| aborted.marker >= offsets.start && aborted.first_offset < next;
        Ok(Some(StoreRecords {
            aborted: chunk.aborted.iter().filter(overlaps).copied().collect(),
            // A response's memory is counted by its length, and a slice keeps the whole chunk.
            bytes: match taken.len() < bytes.len() / 2 {
                true => Bytes::copy_from_slice(&bytes[taken]),
                false => bytes.slice(taken),
            },
        }))
    }

    /// The batches of a chunk, through the cache. `None` if they are no longer wanted before their turn.
    pub(super) async fn load(
        &self,
        (key, object, chunk): (PartitionKey, &TierPart, &Chunk),
        reader: &StoreReader,
        is_wanted: impl Fn() -> bool,
    ) -> Result<Option<Loaded>, RemoteError> {
        let entry = (self.chunk_key(key, chunk), chunk.bytes);
        // Records that were uploaded again are cut into other chunks, and one of those may end at the same offset.
        let fits = |loaded: &Loaded| loaded.0.base <= chunk.base;
        match (self
            .chunks
            .place(&self.context.host, entry, Some(reader), fits, is_wanted))
        .await
        {
            Some(Place::Room(room)) => self.fill(room, (key, object, chunk), reader).await,
            Some(Place::Value(loaded)) => Ok(Some(loaded)),
            None => Ok(None),
        }
    }

    /// Downloads a chunk, unless its reader leaves while it waits for the rate limit. A request that has begun is
    /// finished, since its client may come back on another connection.
    async fn fill(
        &self,
        room: Reservation<'_, ChunkKey, Loaded>,
        (key, object, chunk): (PartitionKey, &TierPart, &Chunk),
        reader: &StoreReader,
    ) -> Result<Option<Loaded>, RemoteError> {
        let turn = self.rate_limit.turn().await;
        if reader.has_left() {
            return Ok(None);
        }
        let loaded = Rc::new((chunk.clone(), self.batches_in_turn(turn, key, object, chunk).await?));
        Ok(Some(room.fill(loaded, self.context.host.uptime())))
    }

    /// Starts a download if the pass has one left. Fails if the last download for this offset has just failed.
    fn start_download(
        self: &Rc<Self>,
        partition: &Rc<Partition>,
        catalog: &Arc<Catalog>,
        offset: Offset,
        pass: &mut Pass<'_>,
    ) -> Result<(), RemoteError> {
        let (key, now, mut downloads) = (partition.key, self.context.host.uptime(), self.downloads.borrow_mut());
        match downloads.get_mut(&(key, offset)) {
            Some(Download::Failed(error)) => return Err(error.clone()),
            Some(Download::Running { asked, .. }) => {
                (*asked, pass.downloads) = (now, pass.downloads.saturating_sub(1));
                return Ok(());
            }
            None if pass.downloads == 0 => return Ok(()),
            None => pass.downloads -= 1,
        }
        let is_own = |other: &Download| matches!(other, Download::Running { reader, .. } if reader == pass.reader);
        if downloads.len() >= DOWNLOADS_MAX || downloads.len() >= DOWNLOADS_OF_ANY_MAX && downloads.values().any(is_own)
        {
            return Ok(());
        }
        let (reader, asked) = (pass.reader.clone(), now);
        downloads.insert((key, offset), Download::Running { reader, asked });
        drop(downloads);
        let (this, partition, catalog) = (Rc::clone(self), Rc::clone(partition), Arc::clone(catalog));
        let reader = pass.reader.clone();
        self.context.host.spawn(async move {
            if let Err(error) = this.download_for(&reader, key, &catalog, offset).await {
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

    /// Loads the chunk of an offset, or gives up in a queue once the reader has left or paused. Whoever still
    /// waits for the offset then asks again.
    async fn download_for(
        &self,
        reader: &StoreReader,
        key: PartitionKey,
        catalog: &Catalog,
        offset: Offset,
    ) -> Result<(), RemoteError> {
        let is_wanted = || match self.downloads.borrow().get(&(key, offset)) {
            Some(Download::Running { asked, .. }) => self.context.host.uptime() < *asked + HOLD && !reader.has_left(),
            _ => false,
        };
        let _slot = reader.slot().await;
        if is_wanted() {
            let found = self.chunk_at(key, catalog, offset).await?;
            let (object, chunk) = found.expect("the catalog has the offset");
            self.load((key, &object, &chunk), reader, is_wanted).await?;
        }
        Ok(())
    }

    /// Downloads the first chunks of these offsets, as far as the reader has room and slots to spare. The reader
    /// that needs a chunk gets its errors.
    fn read_ahead(
        self: &Rc<Self>,
        key: PartitionKey,
        catalog: Arc<Catalog>,
        mut offsets: Range<Offset>,
        reader: StoreReader,
    ) {
        let this = Rc::clone(self);
        self.context.host.spawn(async move {
            for _ in 0..READ_AHEAD {
                let Some(slot) = reader
                    .spare_slot()
                    .filter(|_| !offsets.is_empty() && !reader.has_left())
                else {
                    return;
                };
                let Ok(Some((object, chunk))) = this.chunk_at(key, &catalog, offsets.start).await else {
                    return;
                };
                drop(slot);
                offsets.start = chunk.end;
                // The first poll reserves the room, before the next chunk is looked at.
                let mut load = Box::pin(Rc::clone(&this).load_ahead(key, object, chunk, reader.clone()));
                if futures_lite::future::poll_once(&mut load).await.is_none() {
                    this.context.host.spawn(load);
                }
            }
        });
    }

    async fn load_ahead(self: Rc<Self>, key: PartitionKey, object: TierPart, chunk: Chunk, reader: StoreReader) {
        let (entry, now) = ((self.chunk_key(key, &chunk), chunk.bytes), self.context.host.uptime());
        if let Some(_slot) = reader.spare_slot()
            && let Some(room) = self.chunks.reserve_ahead(entry, &reader, now)
        {
            _ = self.fill(room, (key, &object, &chunk), &reader).await;
        }
    }
}
