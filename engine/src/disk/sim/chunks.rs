//! Measures what the small batches of one simulated shard hold.
//!
//! The shards of a test share a thread, and so the chunks of its pool. Here each has chunks of its own, which are
//! short, so that a history of a few megabytes fills many.

use std::{
    cell::RefCell,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use bytes::Bytes;

/// Bytes of payloads from which a chunk takes no further one.
const CHUNK_BYTES: usize = 16 << 10;

#[derive(Default)]
pub(super) struct Chunks {
    held_bytes: Arc<AtomicUsize>,
    newest: RefCell<Weak<Chunk>>,
}

struct Chunk {
    bytes: AtomicUsize,
    held_bytes: Arc<AtomicUsize>,
}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.held_bytes.fetch_sub(self.bytes.load(Relaxed), Relaxed);
    }
}

struct Packed {
    payload: Bytes,
    _chunk: Arc<Chunk>,
}

impl AsRef<[u8]> for Packed {
    fn as_ref(&self) -> &[u8] {
        &self.payload
    }
}

impl Chunks {
    pub(super) fn held_bytes(&self) -> usize {
        self.held_bytes.load(Relaxed)
    }

    /// The same payload, which counts until all of its chunk are dropped.
    pub(super) fn pack(&self, payload: Bytes) -> Bytes {
        let open = (self.newest.borrow().upgrade()).filter(|chunk| chunk.bytes.load(Relaxed) < CHUNK_BYTES);
        let chunk = open.unwrap_or_else(|| {
            Arc::new(Chunk {
                bytes: AtomicUsize::new(0),
                held_bytes: Arc::clone(&self.held_bytes),
            })
        });
        self.newest.replace(Arc::downgrade(&chunk));
        chunk.bytes.fetch_add(payload.len(), Relaxed);
        self.held_bytes.fetch_add(payload.len(), Relaxed);
        Bytes::from_owner(Packed { payload, _chunk: chunk })
    }
}
