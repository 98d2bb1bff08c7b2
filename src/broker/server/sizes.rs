//! How the memory and the open files of the process are divided.

use std::{path::Path, sync::atomic::AtomicU64};

use millrace_cluster::group::GroupMemory;
use millrace_engine::{ShardId, shard::ShardConfig};
use millrace_settings::{BrokerSettings, ByteSize, ConfigError};

use crate::{
    data_dir::journal_dir::FILES_MAX as FILES_OF_JOURNAL,
    host::{cgroup::Limit, doctor},
    kafka::service::Buffers,
};

/// Memory of one setting in a response, with its documentation and synonyms.
const SETTING_BYTES: usize = 1 << 10;

/// Memory of one idempotent producer that a partition remembers, including its part of a
/// checkpoint.
const PRODUCER_BYTES: u64 = 512;

/// A small volume makes no journal file shorter than this. On a full disk, the journal must take a batch of the
/// default `message.max.bytes` that its segment cannot.
const SMALL_JOURNAL_FILE_BYTES: u64 = 1_280 << 10;

/// The most memory that a connection takes while it waits, without its requests and responses.
const CONNECTION_BYTES: u64 = 32 << 10;

/// Open files of a process and of each of its shards, apart from segments and connections:
/// journals, io_urings, sockets, checkpoints.
const FILES_OF_PROCESS: u64 = 96;
const FILES_OF_SHARD: u64 = 32;
/// Bound of the calculation where the host sets no limit.
const FILES_MAX: u64 = 1 << 20;

/// Raises the limit of open files to what the host allows, and returns it. The default of shells
/// (1,024) is meant for programs that use select(2).
fn files_allowed() -> u64 {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let given = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: given.maximum,
        ..given
    };
    let allowed = match setrlimit(Resource::Nofile, raised) {
        Ok(()) => given.maximum,
        Err(_) => given.current,
    };
    allowed.unwrap_or(FILES_MAX).min(FILES_MAX)
}

/// Checks that this process can use the memory that the settings give it.
pub(super) fn check_memory(memory: ByteSize, limit: &Limit) -> Result<(), ConfigError> {
    let (mib, fits) = (memory.0 >> 20, limit.safe_memory() >> 20);
    if limit.is_exceeded_by(memory.0) {
        return Err(ConfigError::Host {
            setting: "memory",
            reason: format!(
                "{mib} MiB are more than the limit of {limit}, and the kernel would kill the broker: raise the limit, \
                 or set {fits}MiB"
            ),
        });
    }
    if limit.is_tight_for(memory.0) {
        tracing::warn!(
            "memory is {mib} MiB, and the limit {limit}: that leaves little for what the setting does not count, and \
             the kernel kills a process that exceeds the limit. {fits}MiB would be safe"
        );
    }
    Ok(())
}

/// Shares of the memory budget and of the open files: for one shard, unless stated otherwise.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizes {
    pub(super) journal_slot: u64,
    pub(super) journal_slots: u32,
    /// The most that the pools of all shards map: for recent batches, the read cache, requests and responses.
    pub(super) pools: usize,
    pub(super) recent: usize,
    pub(super) read_cache: usize,
    pub(super) queue: u64,
    pub(super) producers: usize,
    pub(super) buffers: Buffers,
    /// Memory of all consumer groups, on the first shard.
    pub(super) groups: GroupMemory,
    /// Memory of the share sessions of all shards.
    pub(super) share_sessions: usize,
    /// Segment files that are open at once.
    pub(super) open_files: usize,
    /// Connections of clients on all shards: the rest of the open files, so that logs always have
    /// theirs.
    pub(super) connections: usize,
}

impl Sizes {
    pub(super) fn new(settings: &BrokerSettings, shards: usize, journal_bytes_max: Option<u64>) -> Self {
        // A quarter stays for connections, idempotent producers, and the allocator.
        let whole = settings.memory.0 / shards as u64;
        let part = whole / 4 * 3;
        // Batches that are in no segment yet are held in memory, so the journal must not be larger
        // than the memory for recent batches.
        let journal = settings.journal_bytes.0.min(part / 3);
        let slots = if journal >= 32 << 20 {
            FILES_OF_JOURNAL.into()
        } else {
            4_u64
        };
        // A small volume first makes the files shorter, because no file of an earlier start is removed.
        let room = journal.min(journal_bytes_max.unwrap_or(u64::MAX));
        let slot_bytes = (room / slots).max(SMALL_JOURNAL_FILE_BYTES).min(journal / slots);
        let slots = (room / slot_bytes).clamp(2, slots);
        let (files, shards) = (files_allowed(), shards as u64);
        let left = files.saturating_sub(FILES_OF_PROCESS + FILES_OF_SHARD * shards);
        let open_files = (left / 2 / shards).clamp(16, 100_000);
        let connections = left
            .saturating_sub(open_files * shards)
            .min(settings.max_connections as u64);
        Self {
            open_files: open_files as usize,
            connections: connections as usize,
            journal_slot: slot_bytes & !((1 << 12) - 1),
            journal_slots: slots as u32,
            pools: (part * shards) as usize,
            recent: (part / 2) as usize,
            read_cache: (part / 4) as usize,
            queue: part / 8,
            groups: GroupMemory {
                members: (settings.memory.0 / 8) as usize,
                offsets: (settings.memory.0 / 8) as usize,
            },
            share_sessions: (settings.memory.0 / 64) as usize,
            producers: (whole / 16 / PRODUCER_BYTES) as usize,
            buffers: Buffers {
                requests: part / 8,
                answers: part / 8,
                unread: (whole / 32) as usize,
                sessions: (whole / 32) as usize,
                settings_told: (whole / 2) as usize / SETTING_BYTES,
            },
        }
    }

    /// The most connections of clients. Unless the user has set `max.connections`, they must also fit into `memory`.
    pub(super) fn connections_within(&self, memory: ByteSize, is_limit_set: bool) -> usize {
        let fitting = (memory.0 / CONNECTION_BYTES) as usize;
        if !is_limit_set {
            return self.connections.min(fitting);
        }
        if self.connections > fitting {
            tracing::warn!(
                "max.connections allows {} connections, but only {fitting} fit into memory: the broker may take up to \
                 {} MiB for them. Raise memory, or leave that room",
                self.connections,
                (self.connections as u64 * CONNECTION_BYTES) >> 20
            );
        }
        self.connections
    }

    /// The settings of the first shard's storage, before the number of the start is known.
    pub(super) fn storage(&self, settings: &BrokerSettings, data_dir: &Path, shards: usize) -> ShardConfig {
        ShardConfig {
            dir: data_dir.to_owned(),
            shard: ShardId::FIRST,
            incarnation: 0,
            journal_slot_bytes: self.journal_slot,
            journal_slots: self.journal_slots,
            direct_bytes_min: 64 << 10,
            room_ahead_min: 256 << 10,
            queue_bytes: self.queue,
            recent_bytes: self.recent,
            read_cache_bytes: self.read_cache,
            open_files: self.open_files,
            sync_all_min: match has_syncfs(data_dir) {
                true => 32,
                false => usize::MAX,
            },
            free_bytes_min: settings.disk_free_bytes_min.0,
            retention_check: settings.log_retention_check_interval,
            producer_expiration_ms: settings.producer_id_expiration.as_millis() as i64,
            producers_max: self.producers,
            unwritten: (0..shards).map(|_| AtomicU64::new(0)).collect(),
        }
    }
}

/// Whether `syncfs` flushes files in this folder: on FUSE the kernel does not pass it on, and
/// reports success. Before Linux 5.8 it reports no failed write. Without direct I/O, only a file's own flush
/// remembers a failure.
fn has_syncfs(dir: &Path) -> bool {
    const FUSE_SUPER_MAGIC: u64 = 0x6573_5546;
    let (_, version) = doctor::kernel_version();
    version >= [5, 8]
        && matches!(doctor::has_direct_io(dir), Ok(true))
        && rustix::fs::statfs(dir).is_ok_and(|stat| stat.f_type as u64 != FUSE_SUPER_MAGIC)
}

#[cfg(test)]
mod tests {
    use millrace_settings::StaticSettings;

    use super::*;

    #[test]
    fn a_small_volume_makes_journal_files_shorter_and_then_fewer() {
        let settings = StaticSettings::default().broker(|_| None);
        for (room_mib, files, file_kib) in [(1_000, 8, 16_384), (32, 8, 4_096), (8, 6, 1_280), (0, 2, 1_280)] {
            let sizes = Sizes::new(&settings, 1, Some(room_mib << 20));
            assert_eq!(sizes.journal_slots, files);
            assert_eq!(sizes.journal_slot, file_kib << 10);
        }
    }
}
