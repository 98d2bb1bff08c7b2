//! Old records are read from the disk once, however many partitions and readers share the read cache.

use std::time::Duration;

use millrace_engine::{
    LeaderEpoch, Offset,
    device::Device,
    disk::sim::{SimHost, SimRng},
    host::Host,
    kafka_batch::{self, NewRecord},
    log::{LogConfig, LogState},
    segment::cache::CHUNK,
    shard::{Sender, Shard, ShardConfig},
};

use crate::common::{append, config, key};

/// A cache of 14 chunks, which reads ahead for three or four readers.
const CACHE_BYTES: usize = 8 << 20;
const PARTITION_BYTES: usize = 2 << 20;

/// Runs a test on partitions whose records are only on the disk. `size` gives the size of each batch.
fn with_backlog(partitions: u32, mut size: impl FnMut() -> usize, test: impl AsyncFnOnce(&SimHost, &Shard<SimHost>)) {
    let host = SimHost::new();
    let config = ShardConfig {
        journal_slot_bytes: 2 << 20,
        journal_slots: 4,
        direct_bytes_min: 64 << 10,
        queue_bytes: 2 << 20,
        recent_bytes: 0,
        read_cache_bytes: CACHE_BYTES,
        open_files: 64,
        ..config(0, 1)
    };
    let tested = async {
        let shard = Shard::open(host.clone(), config, Device::default())
            .await
            .expect("opens");
        let commits = shard.clone();
        host.spawn(async move { commits.run_commits().await });
        for partition in 0..partitions {
            shard.add_partition(LogState::new(key(partition)), LogConfig::default());
            let mut bytes = 0;
            while bytes < PARTITION_BYTES {
                let value = vec![partition as u8; size()];
                append(&shard, partition, &value).await.expect("appended");
                bytes += value.len();
            }
            shard.flush_all().await.expect("written");
        }
        test(&host, &shard).await;
    };
    host.run(tested).expect("ends");
}

/// Lets readers of these partitions read in random turns to their ends. Returns the bytes that the disk has
/// read for each byte delivered.
async fn amplification(host: &SimHost, shard: &Shard<SimHost>, partitions: &[u32], max_bytes: usize) -> f64 {
    let mut readers: Vec<_> = partitions.iter().map(|index| (key(*index), Offset(0))).collect();
    let (before, mut delivered, mut rng) = (host.bytes_read(), 0, SimRng::new(1));
    while !readers.is_empty() {
        let turn = rng.below(readers.len() as u64) as usize;
        let (key, offset) = readers[turn];
        let records = shard.read(key, offset, max_bytes, true).await.expect("read");
        delivered += records.bytes.len();
        readers[turn].1 = records.next_offset;
        if records.next_offset == records.high_watermark {
            readers.swap_remove(turn);
        }
    }
    (host.bytes_read() - before) as f64 / delivered as f64
}

#[test]
fn a_backlog_of_more_partitions_than_the_cache_holds_is_read_once() {
    let (partitions, mut rng) = (Vec::from_iter(0..20), SimRng::new(2));
    // Batches have a random size between the bounds.
    for (least, most) in [(16_000, 16_000), (1_000, 60_000), (1_000, 1_000_000)] {
        let size = || least + rng.below(most - least as u64 + 1) as usize;
        with_backlog(20, size, async |host, shard| {
            for max_bytes in [1 << 20, 64 << 10] {
                let ratio = amplification(host, shard, &partitions, max_bytes).await;
                println!("batches of {least} to {most}, reads of {max_bytes}: {ratio:.2}");
                assert!(
                    ratio <= 1.2,
                    "batches of {least} to {most}, reads of {max_bytes}: {ratio}"
                );
            }
        });
    }
}

#[test]
fn readers_of_the_same_records_share_them() {
    with_backlog(
        1,
        || 16_000,
        async |host, shard| {
            let ratio = amplification(host, shard, &[0; 10], 64 << 10).await;
            // Each reader reads the first quarter itself, and the rest is read ahead once: 0.25 + 0.75 / 10.
            assert!(ratio <= 0.35, "{ratio}");
        },
    );
}

#[test]
fn passed_records_stay_in_the_cache_only_for_a_reader_that_follows() {
    with_backlog(
        6,
        || 16_000,
        async |host, shard| {
            let read_on = async |offset| {
                let records = shard.read(key(0), offset, 64 << 10, true).await.expect("read");
                Some(records.next_offset).filter(|next| *next < records.high_watermark)
            };
            let mut follower = Some(Offset(0));
            for _ in 0..2 {
                follower = read_on(follower.expect("there is more")).await;
            }
            for partition in 0..6 {
                amplification(host, shard, &[partition], 64 << 10).await;
            }
            let before = host.bytes_read();
            while let Some(offset) = follower {
                follower = read_on(offset).await;
            }
            // The first chunk is never read ahead. Had the lone readers kept theirs, they would have displaced the others.
            let again = host.bytes_read() - before;
            assert!(again <= CHUNK, "{again} bytes were read again");
        },
    );
}

#[test]
fn a_reader_that_returns_is_read_ahead_for_once_others_have_given_up() {
    with_backlog(
        7,
        || 16_000,
        async |host, shard| {
            // The bytes that are read in the background after each of two reads.
            let begin = async |partition| {
                let (mut offset, mut ahead) = (Offset(0), Vec::new());
                for _ in 0..2 {
                    let records = shard.read(key(partition), offset, 64 << 10, true).await;
                    offset = records.expect("read").next_offset;
                    let before = host.bytes_read();
                    host.sleep(Duration::from_millis(500)).await;
                    ahead.push((host.bytes_read() - before) / CHUNK);
                }
                ahead
            };
            for partition in 0..5 {
                assert_eq!(begin(partition).await, [0, 2]);
            }
            assert_eq!(begin(5).await, [0, 0], "the unread chunks of others fill the cache");
            host.sleep(Duration::from_secs(30)).await;
            assert_eq!(begin(6).await, [0, 2]);
        },
    );
}

#[test]
fn a_batch_that_is_taken_record_by_record_is_not_read_for_each() {
    with_backlog(
        0,
        || 0,
        async |host, shard| {
            shard.add_partition(LogState::new(key(0)), LogConfig::default());
            let record = NewRecord {
                value: Some(vec![1; 1_000].into()),
                ..NewRecord::default()
            };
            let batch = kafka_batch::build(&vec![record; 100], (-1, -1, -1));
            let (permit, batches) = (
                shard.admit(batch.len()).await,
                kafka_batch::split(batch.clone()).expect("built"),
            );
            (shard.append(Sender::default(), key(0), LeaderEpoch(1), batches, permit)).expect("appended");
            append(shard, 0, b"last").await.expect("appended");
            shard.flush_all().await.expect("written");
            let before = host.bytes_read();
            for offset in 0..100 {
                let records = shard.read(key(0), Offset(offset), 1, true).await.expect("read");
                assert_eq!(records.bytes.len(), batch.len());
            }
            let times = (host.bytes_read() - before) as f64 / batch.len() as f64;
            assert!((1.0..3.0).contains(&times), "{times}");
        },
    );
}
