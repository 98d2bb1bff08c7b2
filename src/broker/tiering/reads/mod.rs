//! One shard's access to the objects of partitions. It knows catalogs and the store, and nothing of
//! local logs.
//!
//! [`names`] says where objects are, and [`format`] what is in them. This file downloads and checks their
//! parts through a [`cache`]. [`consumers`] serves them, each as a [`reader`] with its share, and [`times`]
//! looks up timestamps.
//!
//! Invariant: every byte from the store is checked before it is used.

mod cache;
mod consumers;
mod entries;
pub(crate) mod format;
pub mod names;
pub(crate) mod rate;
pub(crate) mod reader;
mod times;

use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::BTreeMap,
    ops::Range,
    rc::Rc,
};

use bytes::Bytes;
use millrace_cluster::metadata::{
    Image,
    tier::{Catalog, ObjectId, TierPart},
};
use millrace_engine::{Offset, PartitionKey, ReadError, StorageError, host::Host, sync::Usage};
use thiserror::Error;

use self::{
    cache::Cache,
    consumers::Download,
    format::Chunk,
    rate::{RateLimit, Turn},
};
use crate::{
    error::BrokerError,
    log_rate_limiter::LogRateLimiter,
    shard::context::Context,
    tiering::store::{Listing, ObjectStore, PAGE_OBJECTS, StoreError},
};

/// Uploads and the read cache each take a node's `memory` divided by this.
pub(crate) const MEMORY_DIVISOR: u64 = 16;
/// Least bytes of a shard's read cache.
const CACHE_MIN: u64 = 4 << 20;
/// Bytes that are checksummed before the shard's other tasks get a turn.
const CHECKED_AT_ONCE: usize = 128 << 10;

/// Stands for a problem of tiered storage, whose text may name the bucket, the key file and the role.
pub const HIDDEN_PROBLEM: &str =
    "tiered storage has a problem, whose cause only a user who may describe the cluster is shown";

/// Why records cannot be read from the store.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum RemoteError {
    #[error("this broker has no object store: set remote.storage.url on all brokers")]
    NoStore,
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the object {name} is damaged: {reason}")]
    Damaged { name: String, reason: String },
    #[error("the object {name} has a newer format: upgrade this broker")]
    Newer { name: String },
    #[error("the object store has not responded in time")]
    TimedOut,
}

impl RemoteError {
    pub(crate) fn damaged(name: &str, reason: impl ToString) -> Self {
        let (name, reason) = (name.to_owned(), reason.to_string());
        Self::Damaged { name, reason }
    }

    /// Whether the store works, and an object is missing or altered.
    pub(crate) fn is_damage(&self) -> bool {
        matches!(
            self,
            Self::Damaged { .. } | Self::Store(StoreError::Missing { .. } | StoreError::Short { .. })
        )
    }

    /// The error for the broker's log, with the store's own reason.
    pub(crate) fn with_reason(self) -> BrokerError {
        read_error(std::io::Error::other(self))
    }
}

fn read_error(source: std::io::Error) -> BrokerError {
    BrokerError::Read(ReadError::Storage(StorageError::Io {
        operation: "read from",
        path: "remote.storage.url".into(),
        source,
    }))
}

/// Clients get KAFKA_STORAGE_ERROR, and try the same offset again. The store's reason is only for operators.
impl From<RemoteError> for BrokerError {
    fn from(error: RemoteError) -> Self {
        match error {
            RemoteError::Store(StoreError::Failed { .. }) => read_error(std::io::Error::other(
                "a request to the object store has failed: see the broker's log",
            )),
            error => error.with_reason(),
        }
    }
}

/// What a shard has done with the store since it started.
#[derive(Clone, Copy, Default, Debug)]
pub struct Counters {
    pub uploaded_bytes: u64,
    pub downloaded_bytes: u64,
    pub failed_requests: u64,
    /// Reads that found an object missing or altered.
    pub damaged_objects: u64,
    pub deleted_objects: u64,
}

/// A chunk with its bytes.
type Loaded = Rc<(Chunk, Bytes)>;

pub(crate) struct Remote<H: Host> {
    context: Rc<Context<H>>,
    store: OnceCell<Rc<dyn ObjectStore>>,
    pages: Cache<(PartitionKey, ObjectId), Rc<[TierPart]>>,
    /// The last page of each partition that was found missing or altered.
    damaged_pages: RefCell<BTreeMap<PartitionKey, TierPart>>,
    indexes: Cache<(PartitionKey, ObjectId), Rc<[Chunk]>>,
    /// By partition, the number of calls of [`forget`](Self::forget), and last offset.
    chunks: Cache<(PartitionKey, u64, Offset), Loaded>,
    histories: Cell<u64>,
    /// The downloads that consumers wait for, by the offset that they asked for.
    downloads: RefCell<BTreeMap<(PartitionKey, Offset), Download>>,
    rate_limit: RateLimit,
    counters: Cell<Counters>,
    failures: LogRateLimiter,
}

impl<H: Host> Remote<H> {
    pub(crate) fn new(context: &Rc<Context<H>>) -> Rc<Self> {
        let bytes = (context.settings().memory.0 / MEMORY_DIVISOR / context.shared.shards as u64).max(CACHE_MIN);
        Rc::new(Self {
            context: Rc::clone(context),
            store: OnceCell::new(),
            damaged_pages: RefCell::default(),
            pages: Cache::new(bytes / 8),
            indexes: Cache::new(bytes / 16),
            chunks: Cache::new(bytes - bytes / 8 - bytes / 16),
            histories: Cell::new(0),
            downloads: RefCell::default(),
            rate_limit: RateLimit::new(&context.shared.pools.download_rate, &context.host),
            counters: Cell::default(),
            failures: LogRateLimiter::default(),
        })
    }

    /// Sets the store. Call it once, before partitions take their roles.
    pub(crate) fn connect(&self, store: Rc<dyn ObjectStore>) {
        assert!(self.store.set(store).is_ok(), "there is one store");
    }

    pub(crate) fn store(&self) -> Result<Rc<dyn ObjectStore>, RemoteError> {
        self.store.get().cloned().ok_or(RemoteError::NoStore)
    }

    /// Makes all cached chunks unreachable. When a catalog is emptied, its offsets may get other records.
    pub(crate) fn forget(&self) {
        self.histories.update(|count| count + 1);
    }

    pub(crate) fn counters(&self) -> Counters {
        self.counters.get()
    }

    pub(crate) fn count(&self, change: impl FnOnce(&mut Counters)) {
        let mut counters = self.counters.get();
        change(&mut counters);
        self.counters.set(counters);
    }

    /// Counts the failure in a result.
    pub(crate) fn counted<T>(&self, result: Result<T, impl Into<RemoteError>>) -> Result<T, RemoteError> {
        result.map_err(Into::into).inspect_err(|error| match error.is_damage() {
            true => self.count(|counters| counters.damaged_objects += 1),
            false => self.count(|counters| counters.failed_requests += 1),
        })
    }

    pub(crate) async fn list(&self, folder: String) -> Result<Listing, RemoteError> {
        self.counted(self.store()?.list(folder).await)
    }

    /// See [`ObjectStore::list_after`].
    pub(crate) async fn list_after(&self, folder: String, after: String) -> Result<Vec<(String, u64)>, RemoteError> {
        self.counted(self.store()?.list_after(folder, after).await)
    }

    pub(crate) async fn put(&self, name: String, content: Vec<Bytes>) -> Result<(), RemoteError> {
        let bytes: u64 = content.iter().map(|piece| piece.len() as u64).sum();
        self.counted(self.store()?.put(name, content).await)?;
        self.count(|counters| counters.uploaded_bytes += bytes);
        Ok(())
    }

    /// Deletes objects, and goes on after one that the store refuses. Returns those that may be left, with the first
    /// error.
    pub(crate) async fn delete_each(&self, names: Vec<String>) -> Result<(), (Vec<String>, RemoteError)> {
        let (mut left, mut first) = (Vec::new(), None);
        for names in names.chunks(PAGE_OBJECTS) {
            let deleted = match self.store() {
                Ok(store) => (store.delete_each(names.to_vec()).await).map_err(|(left, error)| (left, error.into())),
                Err(error) => Err((names.to_vec(), error)),
            };
            let refused = deleted.as_ref().err().map_or(0, |(left, _)| left.len());
            self.count(|counters| counters.deleted_objects += names.len().saturating_sub(refused) as u64);
            if let Err((names, error)) = deleted {
                self.count(|counters| counters.failed_requests += 1);
                left.extend(names);
                first.get_or_insert(error);
            }
        }
        first.map_or(Ok(()), |error| Err((left, error)))
    }

    pub(crate) fn cache_memory(&self) -> Usage {
        let all = [self.pages.usage(), self.indexes.usage(), self.chunks.usage()];
        Usage {
            used: all.iter().map(|usage| usage.used).sum(),
            limit: all.iter().map(|usage| usage.limit).sum(),
        }
    }

    /// Downloads bytes of an object, and has `check` make a value of them.
    async fn download<T>(
        &self,
        name: String,
        range: Range<u64>,
        check: impl FnOnce(&str, Bytes) -> Result<T, RemoteError>,
    ) -> Result<T, RemoteError> {
        let bytes = self.counted(self.store()?.get(name.clone(), range).await)?;
        self.count(|counters| counters.downloaded_bytes += bytes.len() as u64);
        self.counted(check(&name, bytes))
    }

    /// The objects that a part stands for, in order.
    pub(crate) async fn objects_of(&self, key: PartitionKey, part: &TierPart) -> Result<Vec<TierPart>, RemoteError> {
        self.objects_in(&self.context.view().image, key, part).await
    }

    /// As [`objects_of`](Self::objects_of), for a partition of `image`, which may be another cluster's.
    pub(crate) async fn objects_in(
        &self,
        image: &Image,
        key: PartitionKey,
        part: &TierPart,
    ) -> Result<Vec<TierPart>, RemoteError> {
        if !part.is_page() {
            return Ok(vec![*part]);
        }
        let page = self.page(image, key, part).await?;
        Ok(page.iter().filter(|object| object.end > part.base).copied().collect())
    }

    async fn page(&self, image: &Image, key: PartitionKey, page: &TierPart) -> Result<Rc<[TierPart]>, RemoteError> {
        let (entry, download) = (
            ((key, page.id), page.index_bytes.into()),
            self.download_page(image, key, page),
        );
        let result = self.pages.get(&self.context.host, entry, download).await;
        if result.as_ref().is_err_and(RemoteError::is_damage) {
            self.damaged_pages.borrow_mut().insert(key, *page);
        }
        result
    }

    async fn download_page(
        &self,
        image: &Image,
        key: PartitionKey,
        page: &TierPart,
    ) -> Result<Rc<[TierPart]>, RemoteError> {
        let (bytes, holder) = (u64::from(page.index_bytes), names::holder(image, &key, page.id));
        let decode = |name: &str, sealed| Ok(format::decode_page(holder, page, name, &sealed)?.into());
        self.download(names::object(image, &key, page.id), 0..bytes, decode)
            .await
    }

    /// Reads a page from the store, past the cache, and checks it.
    pub(crate) async fn verify_page(&self, key: PartitionKey, page: &TierPart) -> Result<(), RemoteError> {
        (self.download_page(&self.context.view().image, key, page).await).map(drop)
    }

    /// The pages that readers have found damaged since the last call, for their partitions' leaders.
    pub(crate) fn take_damaged_pages(&self) -> BTreeMap<PartitionKey, TierPart> {
        self.damaged_pages.take()
    }

    /// Downloads the last bytes of an object that no page names. See [`format::find_index`].
    pub(crate) async fn find_index(
        &self,
        key: PartitionKey,
        id: ObjectId,
        tail: Range<u64>,
    ) -> Result<Option<(TierPart, Vec<Chunk>)>, RemoteError> {
        // Stores refuse an empty range.
        if tail.is_empty() {
            return Ok(None);
        }
        let (view, position) = (self.context.view(), tail.start);
        let holder = names::holder(&view.image, &key, id);
        let find = |_: &str, bytes| Ok(format::find_index(holder, id, position, &bytes));
        self.download(names::object(&view.image, &key, id), tail, find).await
    }

    /// The first object that ends after `offset`.
    pub(crate) async fn object_at(
        &self,
        key: PartitionKey,
        catalog: &Catalog,
        offset: Offset,
    ) -> Result<Option<TierPart>, RemoteError> {
        let first = |parts: &[TierPart]| parts.get(parts.partition_point(|part| part.end <= offset)).copied();
        match first(&catalog.parts) {
            Some(page) if page.is_page() => Ok(first(&self.page(&self.context.view().image, key, &page).await?)),
            object => Ok(object),
        }
    }

    /// The chunks of an object.
    pub(crate) async fn index(&self, key: PartitionKey, object: &TierPart) -> Result<Rc<[Chunk]>, RemoteError> {
        let (bytes, view) = (u64::from(object.index_bytes), self.context.view());
        let holder = names::holder(&view.image, &key, object.id);
        let decode = |name: &str, sealed| Ok(format::decode_index(holder, object, name, &sealed)?.into());
        let name = names::object(&view.image, &key, object.id);
        let download = self.download(name, object.bytes..object.bytes + bytes, decode);
        (self
            .indexes
            .get(&self.context.host, ((key, object.id), bytes), download))
        .await
    }

    /// The chunk that has `offset`, and its object.
    pub(crate) async fn chunk_at(
        &self,
        key: PartitionKey,
        catalog: &Catalog,
        offset: Offset,
    ) -> Result<Option<(TierPart, Chunk)>, RemoteError> {
        let Some(object) = self.object_at(key, catalog, offset).await? else {
            return Ok(None);
        };
        let index = self.index(key, &object).await?;
        Ok((index.iter().find(|chunk| chunk.end > offset)).map(|chunk| (object, chunk.clone())))
    }

    /// Downloads the batches of a chunk, past the cache.
    pub(crate) async fn batches(
        &self,
        key: PartitionKey,
        object: &TierPart,
        chunk: &Chunk,
    ) -> Result<Bytes, RemoteError> {
        self.batches_in_turn(self.rate_limit.turn().await, key, object, chunk)
            .await
    }

    async fn batches_in_turn(
        &self,
        turn: Turn<'_>,
        key: PartitionKey,
        object: &TierPart,
        chunk: &Chunk,
    ) -> Result<Bytes, RemoteError> {
        let (host, rate) = (&self.context.host, || self.context.settings().download_rate);
        turn.pay(host, chunk.bytes, rate).await;
        let range = chunk.position..chunk.position + chunk.bytes;
        let name = names::object(&self.context.view().image, &key, object.id);
        let bytes = self.download(name.clone(), range, |_, bytes| Ok(bytes)).await?;
        let mut crc = 0;
        for (number, piece) in bytes.chunks(CHECKED_AT_ONCE).enumerate() {
            if number > 0 {
                host.yield_now().await;
            }
            crc = crc32c::crc32c_append(crc, piece);
        }
        if (bytes.len() as u64, crc) != (chunk.bytes, chunk.crc) {
            // The same check once more, for its error.
            self.counted(chunk.check(&name, &bytes))?;
        }
        Ok(bytes)
    }

    /// Reads a whole object from the store, and checks it.
    pub(crate) async fn verify(&self, key: PartitionKey, object: &TierPart) -> Result<(), RemoteError> {
        self.verify_in(&self.context.view().image, key, object).await
    }

    /// As [`verify`](Self::verify), for a partition of `image`, which may be another cluster's.
    pub(crate) async fn verify_in(
        &self,
        image: &Image,
        key: PartitionKey,
        object: &TierPart,
    ) -> Result<(), RemoteError> {
        let (name, holder) = (
            names::object(image, &key, object.id),
            names::holder(image, &key, object.id),
        );
        let all = object.bytes + u64::from(object.index_bytes);
        let split = |name: &str, bytes: Bytes| {
            let chunks = format::decode_index(holder, object, name, &bytes.slice(object.bytes as usize..))?;
            Ok((chunks, bytes))
        };
        let (chunks, bytes) = self.download(name.clone(), 0..all, split).await?;
        for chunk in chunks {
            self.counted(chunk.check(&name, &bytes[chunk.position as usize..][..chunk.bytes as usize]))?;
            self.context.host.yield_now().await;
        }
        Ok(())
    }
}
