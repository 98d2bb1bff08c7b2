//! What a shard's cleaner has done and what it has left to do, for metrics.

/// Totals since the start, and the state at the cleaner's last scan of its partitions.
#[derive(Clone, Copy, Default, PartialEq, Debug)]
pub struct CleanerStats {
    /// Passes that ran to their end.
    pub passes: u64,
    /// Passes that ended with a storage error or a full disk.
    pub failed_passes: u64,
    /// Bytes that complete passes have read.
    pub read_bytes: u64,
    /// Bytes that complete passes have written.
    pub written_bytes: u64,
    /// Records that complete passes have removed.
    pub removed_records: u64,
    /// Records without a key that were kept. Each pass counts them again.
    pub keyless_records: u64,
    /// Replicas that need a pass, and whose last passes all ended early or changed nothing.
    pub stalled_partitions: u64,
    /// What is left to do.
    pub backlog: Backlog,
}

/// What the compacted partitions of a shard need.
#[derive(Clone, Copy, Default, PartialEq, Debug)]
pub struct Backlog {
    /// Bytes that passes could clean now.
    pub dirty_bytes: u64,
    /// The largest share of such bytes in a partition, from 0 to 1.
    pub dirty_ratio_max: f64,
    /// The longest time by which a partition has exceeded `max.compaction.lag.ms`.
    pub overdue_ms_max: i64,
    /// Partitions that keep expired tombstones or markers until another replica has cleaned its
    /// log.
    pub held_back_partitions: u64,
    /// Partitions whose last pass failed, or that hold a batch that cannot be decompressed.
    pub uncleanable_partitions: u64,
}
