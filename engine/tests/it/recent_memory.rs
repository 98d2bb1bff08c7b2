//! Recent batches stay within their limit, also if some are dropped out of turn, and if some cannot be dropped.

use std::time::Duration;

use futures_lite::future;
use millrace_engine::{
    Offset,
    device::Device,
    disk::sim::{Fault, SimHost, SimPool},
    host::Host,
    log::{LogConfig, LogState},
    recovery,
    shard::{Shard, ShardConfig},
};

use crate::common::{LOG, append, config, key};

const RECENT_BYTES: u64 = 2 << 20;
/// The oldest chunk is held in part, the newest is filled in part, and each has an unused end.
const SLACK_BYTES: u64 = 3 * (256 << 10);
const QUIET: u32 = 0;
const LARGE: LogConfig = LogConfig {
    segment_bytes: 64 << 20,
    ..LOG
};

async fn open(host: &SimHost, recent_bytes: u64) -> Shard<SimHost> {
    open_with(host, recent_bytes, 512 << 10).await
}

async fn open_with(host: &SimHost, recent_bytes: u64, journal_slot_bytes: u64) -> Shard<SimHost> {
    let recovered = recovery::recover(host, &config(0, 0), 1).await.expect("a new folder");
    let config = ShardConfig {
        journal_slot_bytes,
        direct_bytes_min: 64 << 10,
        recent_bytes: recent_bytes as usize,
        ..config(0, recovered.incarnation)
    };
    let shard = Shard::open(host.clone(), config, Device::default())
        .await
        .expect("opens");
    let committer = shard.clone();
    host.spawn(async move { committer.run_commits().await });
    shard.add_partition(LogState::new(key(QUIET)), LARGE);
    shard
}

/// Fills about a chunk with batches of a partition.
async fn fill_chunk(shard: &Shard<SimHost>, partition: u32) {
    for _ in 0..25 {
        append(shard, partition, &[7; 10_000]).await.expect("healthy");
    }
}

fn counted_bytes(shard: &Shard<SimHost>) -> u64 {
    let [_, recent, _] = shard.memory();
    recent.used
}

/// Writes three times the limit to busy partitions, which lose their batches by `drop_batches`.
fn check(drop_batches: impl AsyncFn(&Shard<SimHost>, u32)) {
    let pool = SimPool::start();
    let host = SimHost::new();
    host.run(async {
        let shard = open(&host, RECENT_BYTES).await;
        for busy in 1..=24 {
            shard.add_partition(LogState::new(key(busy)), LARGE);
            fill_chunk(&shard, busy).await;
            append(&shard, QUIET, &[1; 600]).await.expect("healthy");
            drop_batches(&shard, busy).await;
            host.sleep(Duration::from_millis(20)).await;
            let held = pool.held_bytes();
            let counted = counted_bytes(&shard);
            assert!(
                held <= counted + SLACK_BYTES,
                "{held} bytes are held, {counted} counted"
            );
            assert!(counted <= RECENT_BYTES, "{counted} bytes");
        }
        assert!(pool.held_bytes() > RECENT_BYTES / 2, "the quiet batches hold chunks");
    })
    .expect("ends");
}

#[test]
fn chunks_of_deleted_topics_count_while_they_are_held() {
    check(async |shard, busy| shard.remove_partition(&key(busy), false));
}

#[test]
fn chunks_of_replicas_that_moved_away_count_while_they_are_held() {
    check(async |shard, busy| shard.remove_partition(&key(busy), true));
}

#[test]
fn chunks_of_truncated_batches_count_while_they_are_held() {
    check(async |shard, busy| {
        let partition = shard.partition(&key(busy)).expect("added");
        shard.restart_at(&partition, Offset(100)).await.expect("healthy");
    });
}

#[test]
fn chunks_that_no_batch_holds_stop_counting() {
    let host = SimHost::new();
    host.run(async {
        let shard = open(&host, 64 << 20).await;
        shard.add_partition(LogState::new(key(1)), LARGE);
        append(&shard, QUIET, &[1; 600]).await.expect("healthy");
        for _ in 0..16 {
            fill_chunk(&shard, 1).await;
        }
        assert!(counted_bytes(&shard) > 4_000_000);
        shard.remove_partition(&key(1), false);
        host.sleep(Duration::from_millis(50)).await;
        assert!(counted_bytes(&shard) < 1_100_000, "{}", counted_bytes(&shard));
        shard.remove_partition(&key(QUIET), false);
        host.sleep(Duration::from_millis(1)).await;
        assert_eq!(counted_bytes(&shard), 0);
    })
    .expect("ends");
}

#[test]
fn the_batches_of_removed_partitions_count_until_they_are_freed() {
    let pool = SimPool::start();
    let host = SimHost::new();
    host.run(async {
        let shard = open(&host, 64 << 20).await;
        for (partition, chunks) in [(1, 24), (2, 32)] {
            shard.add_partition(LogState::new(key(partition)), LARGE);
            for _ in 0..chunks {
                fill_chunk(&shard, partition).await;
            }
        }
        shard.flush_all().await.expect("healthy");
        // The second is freed first, and is more than half of all.
        shard.remove_partition(&key(2), false);
        host.sleep(Duration::from_millis(5)).await;
        shard.remove_partition(&key(1), false);
        for _ in 0..20 {
            let held = pool.held_bytes();
            let counted = counted_bytes(&shard);
            assert!(
                held <= counted + SLACK_BYTES,
                "{held} bytes are held, {counted} counted"
            );
            host.sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(counted_bytes(&shard), 0);
    })
    .expect("ends");
}

/// Fails a write of a pass over a quiet and a busy partition. Returns what is held in the end, if that write was the
/// quiet one's.
fn held_after_failure(failing_write: u64) -> Option<u64> {
    let pool = SimPool::start();
    let host = SimHost::new();
    host.run(async {
        let shard = open_with(&host, RECENT_BYTES, 4 << 20).await;
        shard.add_partition(LogState::new(key(1)), LARGE);
        for _ in 0..7 {
            append(&shard, QUIET, &[1; 600]).await.expect("healthy");
            fill_chunk(&shard, 1).await;
        }
        host.sleep(Duration::from_secs(1)).await;
        host.inject(Fault::WriteError(failing_write));
        shard.flush_all().await.ok()?;
        append(&shard, QUIET, &[1]).await.err()?;
        for _ in 0..12 {
            fill_chunk(&shard, 1).await;
        }
        shard.flush_all().await.expect("the pass goes on without it");
        Some(pool.held_bytes())
    })
    .expect("ends")
}

#[test]
fn the_batches_of_an_offline_partition_hold_no_chunks() {
    let held = (0..8).find_map(held_after_failure).expect("the quiet partition writes");
    assert!(held <= RECENT_BYTES + SLACK_BYTES, "{held} bytes");
}

/// Appends large batches behind a small one that write-back cannot write. Once they wait, `resolve` changes the disk.
/// Returns how they end.
fn overflow(resolve: impl FnOnce(&SimHost)) -> Result<(), String> {
    // It is too long for the journal.
    let large = vec![7; 600 << 10];
    let host = SimHost::new();
    host.run(async {
        let shard = open(&host, RECENT_BYTES).await;
        shard.add_partition(LogState::new(key(1)), LARGE);
        append(&shard, 1, &large).await.expect("healthy");
        host.sleep(Duration::from_millis(50)).await;
        host.inject(Fault::NoDescriptors(true));
        append(&shard, QUIET, &[1; 600]).await.expect("healthy");
        let appending = async {
            for _ in 0..20 {
                append(&shard, 1, &large).await?;
            }
            Ok(())
        };
        let watching = async {
            host.sleep(Duration::from_secs(5)).await;
            let counted = counted_bytes(&shard);
            let one_more = RECENT_BYTES..RECENT_BYTES + (610 << 10);
            assert!(one_more.contains(&counted), "{counted} bytes");
            host.inject(Fault::NoDescriptors(false));
            resolve(&host);
        };
        future::zip(appending, watching).await.0
    })
    .expect("ends")
}

#[test]
fn large_batches_wait_for_the_write_back_of_an_older_one_once_memory_is_full() {
    assert_eq!(overflow(|_| ()), Ok(()));
}

#[test]
fn appends_that_wait_for_memory_are_refused_once_the_disk_is_full() {
    let error = overflow(|host| host.inject(Fault::Full(0))).expect_err("refused");
    assert!(error.contains("cannot grow"), "{error}");
}
