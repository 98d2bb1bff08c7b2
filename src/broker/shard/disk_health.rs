//! What the shards of a node tell each other of its disk. `node::slow_disk` keeps it up to date.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

#[derive(Default, Debug)]
pub struct DiskHealth {
    slow_shards: AtomicUsize,
    is_handing_over: AtomicBool,
}

impl DiskHealth {
    /// Notes that the disk has become slow for one shard, or healthy again.
    pub(crate) fn note_shard(&self, is_slow: bool) {
        match is_slow {
            true => self.slow_shards.fetch_add(1, SeqCst),
            false => self.slow_shards.fetch_sub(1, SeqCst),
        };
    }

    /// Whether the disk is slow for any shard.
    pub fn is_slow(&self) -> bool {
        self.slow_shards.load(SeqCst) > 0
    }

    pub(crate) fn set_handing_over(&self, is_handing_over: bool) {
        self.is_handing_over.store(is_handing_over, SeqCst);
    }

    /// Whether the node has asked for other leaders, and some shard may not know the result.
    pub(crate) fn is_handing_over(&self) -> bool {
        self.is_handing_over.load(SeqCst)
    }
}
