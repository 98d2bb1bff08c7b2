//! A small shard on a simulated disk.
#![allow(dead_code, reason = "every test takes what it needs")]

pub(crate) mod history;
pub(crate) mod timed;

use std::{path::PathBuf, sync::Arc, time::Duration};

use bytes::Bytes;
use millrace_engine::{
    AppendError, BatchError, LeaderEpoch, Offset, PartitionKey, ShardId, StorageError,
    device::Device,
    disk::sim::{SimHost, SimRng},
    host::Host,
    kafka_batch::{self, BatchInfo, NewRecord},
    log::{LogConfig, LogState},
    memory_journal::MemoryJournalConfig,
    recovery::{self, Recovered},
    shard::{RecordTimes, Sender, Shard, ShardConfig},
};
use uuid::Uuid;

/// Sizes at which rolling, write-back and eviction happen soon.
pub(crate) fn config(shard: u32, incarnation: u64) -> ShardConfig {
    ShardConfig {
        dir: PathBuf::from("/data"),
        shard: ShardId(shard),
        incarnation,
        journal_slot_bytes: 64 << 10,
        journal_slots: 3,
        direct_bytes_min: 6_000,
        room_ahead_min: 6 << 10,
        queue_bytes: 64 << 10,
        recent_bytes: 48 << 10,
        read_cache_bytes: 1 << 20,
        open_files: 4,
        sync_all_min: usize::MAX,
        free_bytes_min: 0,
        retention_check: Duration::from_secs(30),
        producer_expiration_ms: i64::MAX / 2,
        producers_max: 1_000,
        unwritten: Arc::default(),
    }
}

pub(crate) const LOG: LogConfig = LogConfig {
    is_internal: false,
    expires_below: Offset::MAX,
    segment_bytes: 40 << 10,
    segment_ms: i64::MAX,
    retention_ms: -1,
    retention_bytes: -1,
    flush_messages: 1,
    flush_ms: i64::MAX,
};

pub(crate) fn key(partition: u32) -> PartitionKey {
    PartitionKey {
        topic: Uuid::from_u128(7),
        partition,
    }
}

/// For logs without compressed batches.
pub(crate) struct Plain;

impl RecordTimes for Plain {
    async fn each(&self, _: &BatchInfo, _: Bytes, _: &mut dyn FnMut(i32, i64) -> bool) -> Result<(), BatchError> {
        unreachable!("nothing is compressed")
    }
}

/// Opens shards of a recovered folder, and starts their commits.
///
/// # Errors
/// As [`Shard::open`].
pub(crate) async fn open_shards(
    host: &SimHost,
    incarnation: u64,
    shards: u32,
) -> Result<Vec<Shard<SimHost>>, StorageError> {
    let mut opened = Vec::new();
    for n in 0..shards {
        let shard = Shard::open(host.clone(), config(n, incarnation), Device::default()).await?;
        let s = shard.clone();
        host.spawn(async move { s.run_commits().await });
        opened.push(shard);
    }
    Ok(opened)
}

/// Has all partitions of a shard stage the batches that need no flush, in a ring that is soon full.
pub(crate) fn stage_all(shard: &Shard<SimHost>) {
    shard.configure_memory_journal(MemoryJournalConfig {
        dir: PathBuf::from("/shm"),
        bytes: 24 << 10,
    });
    for partition in shard.partitions() {
        shard.set_staging(&partition, true);
    }
}

/// The seed of `MILLRACE_SEED`, else `count` seeds from `MILLRACE_SEEDS_FROM` or 1 on.
pub(crate) fn seeds(count: u64) -> Vec<u64> {
    let number = |name: &str| {
        std::env::var(name)
            .ok()
            .map(|seed| seed.parse().expect("a seed is a number"))
    };
    if let Some(seed) = number("MILLRACE_SEED") {
        return vec![seed];
    }
    let from = number("MILLRACE_SEEDS_FROM").unwrap_or(1);
    (from..from + count).collect()
}

/// What the cut of a run leaves: a killed process's disk one time in five, else what a power cut
/// leaves of it.
pub(crate) fn after_cut(host: &SimHost, seed: u64, cut: u64) -> (SimHost, SimRng) {
    let mut rng = SimRng::new(seed ^ (cut << 20));
    let after = if cut.is_multiple_of(5) {
        host.after_kill()
    } else {
        host.after_power_cut(&mut rng)
    };
    (after, rng)
}

/// Appends one record and waits for its acknowledgement; returns its offset.
pub(crate) async fn append(shard: &Shard<SimHost>, partition: u32, value: &[u8]) -> Result<Offset, String> {
    let record = NewRecord {
        value: Some(value.to_vec().into()),
        ..NewRecord::default()
    };
    let bytes = kafka_batch::build(&[record], (-1, -1, -1));
    let permit = shard.admit(bytes.len()).await;
    let batches = kafka_batch::split(bytes).expect("built");
    let appended = shard
        .append(Sender::default(), key(partition), LeaderEpoch(1), batches, permit)
        .map_err(|e: AppendError| e.to_string())?;
    let done = shard.partition(&key(partition)).expect("there");
    done.wait_high_watermark(appended.end_offset)
        .await
        .map_err(|e: StorageError| e.to_string())?;
    Ok(appended.base_offset)
}

/// Recovers what is on a disk, as the start of a process with so many shards does. Fails with
/// `context` if the data folder is refused.
pub(crate) fn recover(disk: &SimHost, shards: u32, context: impl std::fmt::Display) -> Recovered {
    disk.run(recovery::recover(disk, &config(0, 0), shards))
        .unwrap_or_else(|| panic!("{context}: recovery does not end"))
        .unwrap_or_else(|e| panic!("{context}: {e}"))
}

/// Opens a shard, and appends so many records to partition 0.
pub(crate) async fn append_some(host: &SimHost, count: u64) -> Shard<SimHost> {
    let recovered = recovery::recover(host, &config(0, 0), 1).await.expect("sound");
    let mut opened = open_shards(host, recovered.incarnation, 1).await.expect("opens");
    let shard = opened.remove(0);
    shard.add_partition(LogState::new(key(0)), LOG);
    for n in 0..count {
        let _ = append_one(&shard, n).await;
    }
    // The journal's other files are allocated meanwhile: injected faults are for what follows.
    host.sleep(Duration::from_millis(50)).await;
    shard
}

/// Appends a number to partition 0.
pub(crate) async fn append_one(shard: &Shard<SimHost>, n: u64) -> Result<Offset, String> {
    append(shard, 0, n.to_string().as_bytes()).await
}
