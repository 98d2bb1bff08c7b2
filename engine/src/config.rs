//! Sizes and limits of a shard.

use std::{
    path::PathBuf,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use crate::{format::layout, types::ShardId};

/// Sizes of a shard. All are limits: what happens at each is said here.
#[derive(Clone, Debug)]
pub struct ShardConfig {
    /// Data folder.
    pub dir: PathBuf,
    /// Number of this shard.
    pub shard: ShardId,
    /// Number of this start of the broker; greater than any before.
    pub incarnation: u64,
    /// Bytes of one journal file.
    pub journal_slot_bytes: u64,
    /// Journal files; when all are in use appends wait for write-back.
    pub journal_slots: u32,
    /// Batches at least this long are written straight to their segment unless the journal has
    /// plenty of room.
    pub direct_bytes_min: usize,
    /// Segments at least this long are lengthened ahead of the next writes; shorter ones by each
    /// write.
    pub room_ahead_min: u64,
    /// Bytes of appends that wait for the disk; above it [`Shard::admit`](crate::shard::Shard::admit)
    /// waits.
    pub queue_bytes: u64,
    /// Bytes of recent batches kept in memory; above it the oldest that are in segments are
    /// dropped.
    pub recent_bytes: usize,
    /// Bytes of the read cache, indexes included.
    pub read_cache_bytes: usize,
    /// Open segment files; the least recently used is closed for the next.
    pub open_files: usize,
    /// From so many partitions per pass on, write-back flushes the whole file system once
    /// ([`Host::sync_all`](crate::host::Host::sync_all)) instead of each file.
    pub sync_all_min: usize,
    /// Free bytes on the disk below which clients' appends are refused. The broker's own logs may
    /// use three quarters of them.
    pub free_bytes_min: u64,
    /// Time between two checks of retention, rounded up to whole seconds.
    pub retention_check: Duration,
    /// An idempotent producer that has not written for so long is forgotten.
    pub producer_expiration_ms: i64,
    /// Most idempotent producers that the shard remembers, over all partitions. Above this limit, a
    /// partition that adds a producer evicts the idlest one of a user or topic that has many on the
    /// shard.
    pub producers_max: usize,
    /// For each shard the bytes in its journal that have yet to go to segments: all of them need disk
    /// space. Empty if there is no other shard.
    pub unwritten: Arc<[AtomicU64]>,
}

impl ShardConfig {
    /// Folder of the journals.
    #[must_use]
    pub fn journal_dir(&self) -> PathBuf {
        layout::journal_dir(&self.dir)
    }

    /// Folder of the checkpoints.
    #[must_use]
    pub fn checkpoint_dir(&self) -> PathBuf {
        layout::checkpoint_dir(&self.dir)
    }

    /// Folder of the partitions.
    #[must_use]
    pub fn logs_dir(&self) -> PathBuf {
        layout::logs_dir(&self.dir)
    }
}
