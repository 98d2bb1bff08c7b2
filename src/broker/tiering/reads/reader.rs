//! The readers of uploaded records, among which the cache and the requests to the store are shared out.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use tokio::sync::{Semaphore, SemaphorePermit};

use super::format::CHUNK_BYTES;

/// Downloads that run at once for a client, on all shards together: half of the node's reads from the store.
const SLOTS: usize = 16;

/// Whom a read is for. Clones are the same reader, also on other shards.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum StoreReader {
    /// The fetches of a connection, or a subscription.
    Client(Arc<ReadingClient>),
    /// A share session, by its number.
    Worker(u64),
    /// The console, searches by time and other reads that do not go on where they have stopped.
    Broker,
}

#[derive(Debug)]
pub(crate) struct ReadingClient {
    has_left: AtomicBool,
    slots: Semaphore,
}

impl PartialEq for ReadingClient {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

/// The right to run one download.
pub(super) struct Slot<'a> {
    _permit: Option<SemaphorePermit<'a>>,
}

impl StoreReader {
    pub(super) fn has_left(&self) -> bool {
        matches!(self, Self::Client(client) if client.has_left.load(Ordering::Relaxed))
    }

    /// Waits for a slot, behind the reader's earlier downloads. Only clients ask for many at once.
    pub(super) async fn slot(&self) -> Slot<'_> {
        let _permit = match self {
            Self::Client(client) => client.slots.acquire().await.ok(),
            Self::Worker(_) | Self::Broker => None,
        };
        Slot { _permit }
    }

    /// A slot that no other download waits for.
    pub(super) fn spare_slot(&self) -> Option<Slot<'_>> {
        let _permit = match self {
            Self::Client(client) => Some(client.slots.try_acquire().ok()?),
            Self::Worker(_) | Self::Broker => None,
        };
        Some(Slot { _permit })
    }
}

/// A new client, which has left when this is dropped.
pub(crate) struct Presence(Arc<ReadingClient>);

impl Default for Presence {
    fn default() -> Self {
        Self(Arc::new(ReadingClient {
            has_left: AtomicBool::new(false),
            slots: Semaphore::new(SLOTS),
        }))
    }
}

impl Presence {
    pub(crate) fn reader(&self) -> StoreReader {
        StoreReader::Client(Arc::clone(&self.0))
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        self.0.has_left.store(true, Ordering::Relaxed);
    }
}

/// A reader's pass over some partitions of a shard.
pub(crate) struct Pass<'a> {
    pub(super) reader: &'a StoreReader,
    /// Further partitions that may start a download, or wait for one.
    pub(super) downloads: usize,
}

impl<'a> Pass<'a> {
    /// A pass that downloads as many chunks as fill `room` bytes of a response, and at least one.
    pub(crate) fn new(reader: &'a StoreReader, room: usize) -> Self {
        let downloads = room.div_ceil(CHUNK_BYTES).max(1);
        Self { reader, downloads }
    }
}
