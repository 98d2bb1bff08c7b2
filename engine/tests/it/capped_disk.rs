//! Topics that share a volume of 20 MB/s and 480 IOPS, in virtual time.

use std::{cell::Cell, rc::Rc, time::Duration};

use bytes::Bytes;
use millrace_engine::{
    LeaderEpoch, PartitionKey,
    device::{Device, JournalPlace, Runs},
    disk::sim::SimHost,
    host::{Host, OpenMode},
    kafka_batch,
    log::{LogConfig, LogState},
    shard::{Sender, Shard, ShardConfig},
    sync::concurrently,
};
use uuid::Uuid;

use crate::common::{
    config,
    timed::{MS, batch, run},
};

const CAP: f64 = 20e6;
const PARTITIONS: u32 = 8;
const QUIET: u128 = 1;
const BULK: u128 = 2;
const OTHER: u128 = 3;

#[derive(Clone, Copy, Debug)]
enum Volume {
    Even,
    /// The cap applies after a burst.
    Credits,
    /// As in a cgroup.
    Sliced,
}

const VOLUMES: [Volume; 3] = [Volume::Even, Volume::Credits, Volume::Sliced];

/// Each request has a batch for each partition.
#[derive(Clone, Copy, Debug)]
struct Producer {
    batch_bytes: usize,
    in_flight: usize,
}

const JAVA: Producer = Producer {
    batch_bytes: 16_300,
    in_flight: 5,
};
/// These two fill the queue of appends.
const MANY_JAVA: Producer = Producer { in_flight: 100, ..JAVA };
const LARGE: Producer = Producer {
    batch_bytes: 400_000,
    in_flight: 4,
};

#[derive(Clone)]
struct Node {
    host: SimHost,
    shards: Vec<Shard<SimHost>>,
}

fn key(topic: u128, partition: u32) -> PartitionKey {
    let topic = Uuid::from_u128(topic);
    PartitionKey { topic, partition }
}

impl Node {
    async fn open(host: &SimHost, count: u32, volume: Volume) -> Self {
        let device = Device::new(count as usize, JournalPlace::default());
        let journal_bytes = if count == 1 { 32 << 20 } else { 4 << 20 };
        let mut shards = Vec::new();
        for number in 0..count {
            let config = ShardConfig {
                journal_slot_bytes: journal_bytes / 8,
                journal_slots: 8,
                direct_bytes_min: 64 << 10,
                room_ahead_min: 256 << 10,
                queue_bytes: journal_bytes / 4,
                recent_bytes: journal_bytes as usize,
                open_files: 100,
                ..config(number, 1)
            };
            let shard = Shard::open(host.for_shard(), config, device.clone())
                .await
                .expect("opens");
            for partition in (0..PARTITIONS).filter(|partition| partition % count == number) {
                for topic in [QUIET, BULK, OTHER] {
                    shard.add_partition(LogState::new(key(topic, partition)), LogConfig::default());
                }
            }
            shard.set_runs(Runs::UnderPressure);
            shards.push(shard.clone());
            host.spawn(async move { shard.run_commits().await });
        }
        host.sleep(100 * MS).await;
        host.set_disk_latency(MS);
        host.limit_iops(480);
        host.limit_bytes(CAP as u64, if let Volume::Credits = volume { 50 << 20 } else { 0 });
        if let Volume::Sliced = volume {
            host.limit_in_slices(100 * MS);
        }
        let host = host.clone();
        Self { host, shards }
    }

    async fn append(&self, key: PartitionKey, batch: &Bytes) {
        let shard = &self.shards[key.partition as usize % self.shards.len()];
        let permit = shard.admit_to(&key, batch.len(), || ()).await;
        let batches = kafka_batch::split(batch.clone()).expect("built");
        let appended = shard
            .append(Sender::default(), key, LeaderEpoch(1), batches, permit)
            .expect("appended");
        let partition = shard.partition(&key).expect("added");
        partition
            .wait_high_watermark(appended.end_offset)
            .await
            .expect("durable");
    }

    /// Produces until the test ends. Returns a count of the acknowledged bytes.
    fn start(&self, topic: u128, producer: Producer) -> Rc<Cell<usize>> {
        let acknowledged = Rc::new(Cell::new(0));
        for _ in 0..producer.in_flight {
            let node = self.clone();
            let batch = batch(producer.batch_bytes);
            let acknowledged = Rc::clone(&acknowledged);
            self.host.spawn(async move {
                let append = async |partition| {
                    node.append(key(topic, partition), &batch).await;
                    acknowledged.update(|bytes| bytes + batch.len());
                };
                loop {
                    concurrently(usize::MAX, (0..PARTITIONS).map(&append)).await;
                }
            });
        }
        acknowledged
    }

    /// Runs a producer, and appends small records to another topic beside it.
    async fn measure(&self, producer: Producer) -> Measured {
        let acknowledged = self.start(BULK, producer);
        // The end of the credits looks like a loss by runs, which then pause.
        self.host.sleep(7_000 * MS).await;
        acknowledged.set(0);
        let began = self.host.uptime();
        let written = self.host.bytes_requested();
        let mut latencies = Vec::new();
        for _ in 0..100 {
            let sent = self.host.uptime();
            self.append(key(QUIET, 0), &batch(200)).await;
            latencies.push(self.host.uptime() - sent);
            self.host.sleep(37 * MS).await;
        }
        latencies.sort();
        let allowed = CAP * (self.host.uptime() - began).as_secs_f64();
        Measured {
            quiet_p99: latencies[98],
            produced: acknowledged.get() as f64 / allowed,
            written: (self.host.bytes_requested() - written) as f64 / allowed,
        }
    }
}

#[derive(Debug)]
struct Measured {
    quiet_p99: Duration,
    /// Parts of the cap.
    produced: f64,
    written: f64,
}

#[test]
fn a_quiet_topic_stays_quick_while_bulk_uses_the_whole_cap() {
    let mut failed = Vec::new();
    for shards in [1, 16] {
        for (volume, producer) in VOLUMES
            .into_iter()
            .flat_map(|volume| [(volume, MANY_JAVA), (volume, LARGE)])
        {
            let got = run(async move |host| Node::open(&host, shards, volume).await.measure(producer).await);
            let case = format!("{shards} shards, {volume:?}, {producer:?}: {got:.2?}");
            println!("{case}");
            if got.quiet_p99 > 80 * MS || got.written < 0.9 || got.produced < 0.85 {
                failed.push(case);
            }
        }
    }
    assert!(failed.is_empty(), "{failed:#?}");
}

#[test]
fn topics_get_similar_shares_however_much_each_has_in_flight() {
    for shards in [1, 16] {
        for batch_bytes in [16_300, 100_000] {
            let ratio = run(async move |host| {
                let node = Node::open(&host, shards, Volume::Even).await;
                let with = |bytes: usize| Producer {
                    batch_bytes,
                    in_flight: bytes / batch_bytes,
                };
                let greedy = node.start(BULK, with(700_000));
                let modest = node.start(OTHER, with(300_000));
                host.sleep(3_000 * MS).await;
                greedy.set(0);
                modest.set(0);
                host.sleep(4_000 * MS).await;
                modest.get() as f64 / greedy.get() as f64
            });
            println!("{shards} shards, batches of {batch_bytes}: {ratio:.2}");
            assert!((0.75..1.33).contains(&ratio));
        }
    }
}

#[test]
fn small_batches_get_their_share_while_large_ones_fill_the_queue_of_appends() {
    for shards in [1, 16] {
        let ratio = run(async move |host| {
            let node = Node::open(&host, shards, Volume::Even).await;
            let large = node.start(BULK, Producer { in_flight: 8, ..LARGE });
            let small = node.start(OTHER, Producer { in_flight: 40, ..JAVA });
            host.sleep(4_000 * MS).await;
            large.set(0);
            small.set(0);
            host.sleep(6_000 * MS).await;
            small.get() as f64 / large.get() as f64
        });
        println!("{shards} shards: {ratio:.2}");
        assert!((0.75..1.33).contains(&ratio));
    }
}

#[test]
fn small_batches_that_wait_together_are_written_once() {
    for shards in [1, 16] {
        for volume in VOLUMES {
            let got = run(async move |host| Node::open(&host, shards, volume).await.measure(JAVA).await);
            println!("{shards} shards, {volume:?}: {got:.2?}");
            assert!(got.produced >= 0.8 && got.written <= 1.25 * got.produced);
        }
    }
}

#[test]
fn large_checkpoints_leave_a_quiet_topic_quick() {
    let got = run(async |host| {
        let node = Node::open(&host, 16, Volume::Even).await;
        for (shard, topic) in node.shards.iter().cloned().zip(100..) {
            for partition in 0..12_000 {
                shard.add_partition(LogState::new(key(topic, partition)), LogConfig::default());
            }
            let host = host.clone();
            node.host.spawn(async move {
                loop {
                    host.sleep(100 * MS).await;
                    shard.flush_all().await.expect("written");
                }
            });
        }
        node.measure(JAVA).await
    });
    assert!(got.quiet_p99 <= 80 * MS, "{got:.2?}");
}

#[test]
fn a_large_file_of_the_broker_leaves_a_quiet_topic_quick() {
    let got = run(async |host| {
        let node = Node::open(&host, 1, Volume::Even).await;
        let shard = node.shards[0].clone();
        let file = host.open("/copy".as_ref(), OpenMode::Create).await.expect("created");
        node.host.spawn(async move {
            let bytes = vec![7; 8 << 20];
            loop {
                shard.write_file(&file, 0, &bytes).await.expect("written");
            }
        });
        node.measure(JAVA).await
    });
    assert!(got.quiet_p99 <= 80 * MS, "{got:.2?}");
}
