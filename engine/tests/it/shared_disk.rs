//! Shards that share a disk with few IOPS, in virtual time.

use std::{cell::Cell, collections::VecDeque, rc::Rc, time::Duration};

use bytes::Bytes;
use futures_lite::future;
use millrace_engine::{
    LeaderEpoch, Offset,
    device::{Device, JournalPlace},
    disk::sim::{Fault, SimHost, SimRng},
    host::Host,
    kafka_batch,
    log::{LogConfig, LogState},
    recovery,
    shard::{Partition, Sender, Shard, ShardConfig},
    sync::concurrently,
};

use crate::common::{
    append, config, key, recover,
    timed::{MS, batch, run},
};

const SHARDS: u32 = 16;
const PARTITIONS: u32 = 64;
const IOPS: u32 = 3_000;

/// How a producer fills its connection. Responses come in the order of the requests.
#[derive(Clone, Copy, Debug)]
struct Traffic {
    partitions_per_request: u32,
    in_flight: usize,
    batch_bytes: usize,
}

/// It has as many requests in flight as a broker takes from a connection.
const LIBRDKAFKA: Traffic = Traffic {
    partitions_per_request: 1,
    in_flight: 100,
    batch_bytes: 16_000,
};
const JAVA: Traffic = Traffic {
    partitions_per_request: PARTITIONS,
    in_flight: 5,
    batch_bytes: 16_000,
};

/// The shards of a node. Partition `n` is on shard `n % shards`.
#[derive(Clone)]
struct Node {
    host: SimHost,
    shards: Vec<Shard<SimHost>>,
    /// The shard whose journal task is not polled.
    frozen: Rc<Cell<Option<u32>>>,
}

impl Node {
    /// Each request takes 1 ms once they are made. Without a `device`, each shard has a budget of its own.
    async fn open(host: &SimHost, shards: u32, device: Option<Device>, journal_bytes: u64) -> Self {
        let (mut opened, frozen) = (Vec::new(), Rc::new(Cell::new(None)));
        for number in 0..shards {
            let config = ShardConfig {
                journal_slot_bytes: journal_bytes / 8,
                journal_slots: 8,
                direct_bytes_min: 64 << 10,
                room_ahead_min: 256 << 10,
                queue_bytes: journal_bytes / 2,
                recent_bytes: journal_bytes as usize,
                open_files: 100,
                sync_all_min: 32,
                ..config(number, 1)
            };
            let shard = Shard::open(host.for_shard(), config, device.clone().unwrap_or_default()).await;
            let shard = shard.expect("opens");
            let (commits, frozen) = (shard.clone(), Rc::clone(&frozen));
            host.spawn(async move {
                let freeze = future::poll_fn(|_| match frozen.get() == Some(number) {
                    true => std::task::Poll::Ready(()),
                    false => std::task::Poll::Pending,
                });
                let mut commits = Box::pin(commits.run_commits());
                future::or(freeze, &mut commits).await;
                // The task keeps its turns.
                future::pending::<()>().await;
            });
            opened.push(shard);
        }
        let node = Self {
            host: host.clone(),
            shards: opened,
            frozen,
        };
        node.add_partitions(0..PARTITIONS);
        host.sleep(100 * MS).await;
        host.set_disk_latency(MS);
        node
    }

    /// Sixteen shards with small journals on a volume of 3,000 IOPS.
    async fn small(host: &SimHost, place: JournalPlace) -> Self {
        let node = Self::open(host, SHARDS, Some(Device::new(SHARDS as usize, place)), 2 << 20).await;
        host.limit_iops(IOPS);
        node
    }

    fn add_partitions(&self, partitions: std::ops::Range<u32>) {
        partitions.for_each(|n| self.shard(n).add_partition(LogState::new(key(n)), LogConfig::default()));
    }

    fn shard(&self, partition: u32) -> &Shard<SimHost> {
        &self.shards[partition as usize % self.shards.len()]
    }

    async fn send(&self, partition: u32, batch: &Bytes) -> (Rc<Partition>, Offset) {
        let (shard, key) = (self.shard(partition), key(partition));
        let permit = shard.admit(batch.len()).await;
        let batches = kafka_batch::split(batch.clone()).expect("built");
        let appended = shard
            .append(Sender::default(), key, LeaderEpoch(1), batches, permit)
            .expect("appended");
        (shard.partition(&key).expect("added"), appended.end_offset)
    }

    /// Sends so many bytes, and waits for all acknowledgements.
    async fn produce(&self, traffic: Traffic, bytes: usize) {
        let (batch, mut rng) = (batch(traffic.batch_bytes), SimRng::new(1));
        let per_request = traffic.partitions_per_request;
        let mut requests = bytes / traffic.batch_bytes / per_request as usize;
        let mut in_flight = VecDeque::new();
        while requests > 0 || !in_flight.is_empty() {
            if requests > 0 && in_flight.len() < traffic.in_flight {
                let (first, mut request) = (rng.below(PARTITIONS.into()) as u32, Vec::new());
                for n in 0..per_request {
                    request.push(self.send((first + n) % PARTITIONS, &batch).await);
                }
                in_flight.push_back(request);
                requests -= 1;
                continue;
            }
            for (partition, end) in in_flight.pop_front().expect("one is in flight") {
                partition.wait_high_watermark(end).await.expect("durable");
            }
        }
    }

    /// Keeps the journals of these shards busy with small batches until the test ends.
    async fn saturate(&self, shards: std::ops::Range<u32>) {
        for partition in shards.flat_map(|shard| [shard, shard + SHARDS]) {
            let shard = self.shard(partition).clone();
            self.host
                .spawn(async move { while append(&shard, partition, b"x").await.is_ok() {} });
        }
        self.host.sleep(200 * MS).await;
    }

    /// The longest of so many appends, one after the other.
    async fn slowest_append(&self, partition: u32, count: usize) -> Duration {
        let mut slowest = Duration::ZERO;
        for _ in 0..count {
            let began = self.host.uptime();
            append(self.shard(partition), partition, b"x").await.expect("durable");
            slowest = slowest.max(self.host.uptime() - began);
        }
        slowest
    }

    async fn flush_all(&self) -> Vec<bool> {
        let flushes = self.shards.iter().map(async |shard| shard.flush_all().await.is_ok());
        concurrently(self.shards.len(), flushes).await
    }

    fn waited(&self) -> Duration {
        self.shards.iter().map(Shard::journal_wait).sum()
    }
}

/// A load, and the node that takes it.
#[derive(Clone, Copy, Debug)]
struct Load {
    shards: u32,
    has_budget: bool,
    iops: u32,
    journal_bytes: u64,
    traffic: Traffic,
    bytes: usize,
}

impl Load {
    /// MB per second until everything is in segments.
    fn rate(self) -> f64 {
        run(async move |host| {
            let device = self
                .has_budget
                .then(|| Device::new(self.shards as usize, JournalPlace::default()));
            let node = Node::open(&host, self.shards, device, self.journal_bytes).await;
            // Urgent journals take no turns.
            node.shards.iter().for_each(|shard| shard.set_urgent(!self.has_budget));
            // The segment files are made before the time runs.
            node.produce(JAVA, PARTITIONS as usize * JAVA.batch_bytes).await;
            node.flush_all().await;
            host.limit_iops(self.iops);
            let (began, requests) = (host.uptime(), host.requests());
            node.produce(self.traffic, self.bytes).await;
            assert!(!node.flush_all().await.contains(&false));
            let rate = self.bytes as f64 / 1e6 / (host.uptime() - began).as_secs_f64();
            let groups: u64 = node.shards.iter().map(|shard| shard.counters().groups.get()).sum();
            let requests = host.requests() - requests;
            println!("{self:?}: {rate:.1} MB/s, {groups} groups, {requests} requests");
            rate
        })
    }
}

/// Write-back begins at the same size in these journals as in those of a broker.
const SIXTEEN: Load = Load {
    shards: SHARDS,
    has_budget: true,
    iops: IOPS,
    journal_bytes: 24 << 20,
    traffic: LIBRDKAFKA,
    bytes: 256 << 20,
};
const ONE: Load = Load {
    shards: 1,
    journal_bytes: 128 << 20,
    ..SIXTEEN
};

#[test]
fn sixteen_shards_have_most_of_the_rate_of_one_at_3000_iops() {
    let five_connections = Traffic {
        in_flight: 5 * LIBRDKAFKA.in_flight,
        ..LIBRDKAFKA
    };
    // A write has the batches of one shard: a sixteenth of those in flight. Those of a single
    // connection fill less than half of a request of 256 KiB.
    for (traffic, share) in [(JAVA, 0.8), (five_connections, 0.8), (LIBRDKAFKA, 0.5)] {
        let [sixteen, one] = [SIXTEEN, ONE].map(|load| Load { traffic, ..load }.rate());
        assert!(
            sixteen >= share * one,
            "{traffic:?}: {sixteen} MB/s, and {one} with one shard"
        );
    }
}

#[test]
fn turns_double_the_rate_of_small_batches_at_3000_iops_and_cost_nothing_on_a_faster_disk() {
    for (iops, gain) in [(IOPS, 2.0), (1_000_000, 0.95)] {
        let load = Load {
            iops,
            journal_bytes: 8 << 20,
            traffic: Traffic {
                batch_bytes: 1_000,
                ..LIBRDKAFKA
            },
            // The final write-back takes about 350 requests with or without turns.
            bytes: 32 << 20,
            ..SIXTEEN
        };
        let [with, without] = [true, false].map(|has_budget| Load { has_budget, ..load }.rate());
        assert!(
            with >= gain * without,
            "{iops} IOPS: {with} MB/s with turns, {without} without"
        );
    }
}

#[test]
fn nobody_waits_on_an_idle_disk() {
    run(async |host| {
        let node = Node::small(&host, JournalPlace::default()).await;
        for partition in 0..SHARDS {
            assert!(node.slowest_append(partition, 20).await <= MS);
        }
        // Nor does a request for all shards after a long pause.
        host.sleep(5_000 * MS).await;
        node.produce(
            Traffic {
                batch_bytes: 100,
                ..JAVA
            },
            6_400,
        )
        .await;
        assert_eq!(node.waited(), Duration::ZERO);
    });
}

#[test]
fn no_shard_starves_and_urgent_shards_and_metadata_never_wait() {
    run(async |host| {
        let node = Node::small(&host, JournalPlace::default()).await;
        node.saturate(1..SHARDS).await;
        let shard = node.shard(0);
        let in_turn = node.slowest_append(0, 50).await;
        let waited = shard.journal_wait();
        assert!(waited > 50 * MS && in_turn <= 15 * MS, "{waited:?}, {in_turn:?}");

        for _ in 0..50 {
            let appended = shard.append_metadata(key(SHARDS), LeaderEpoch(1), Bytes::from_static(b"vote"));
            let partition = shard.partition(&key(SHARDS)).expect("added");
            let end = appended.expect("appended").end_offset;
            partition.wait_high_watermark(end).await.expect("durable");
        }
        shard.set_urgent(true);
        let urgent = node.slowest_append(0, 50).await;
        assert!(
            shard.journal_wait() == waited && urgent <= in_turn / 2,
            "{urgent:?}, {in_turn:?}"
        );
    });
}

#[test]
fn a_batch_that_need_not_wait_is_not_acknowledged_before_the_backlog_of_its_topic() {
    let (disk, acknowledged) = run(async |host| {
        recovery::recover(&host, &config(0, 0), 1).await.expect("a new folder");
        let node = Node::open(&host, 1, Some(Device::new(1, JournalPlace::default())), 24 << 20).await;
        host.limit_bytes(20_000_000, 0);
        // The shard finds out that the disk is slow.
        node.produce(LIBRDKAFKA, 4 << 20).await;
        let bulk = batch(LIBRDKAFKA.batch_bytes);
        for _ in 0..200 {
            node.send(0, &bulk).await;
        }
        node.shard(0).set_urgent(true);
        let last = append(node.shard(0), 0, b"x").await.expect("durable");
        (host.after_power_cut(&mut SimRng::new(1)), last + 1)
    });
    let recovered = recover(&disk, 1, "a power cut after the last acknowledgement");
    assert_eq!(recovered.partitions[0].log_end(), acknowledged);
}

#[test]
fn shards_that_stand_still_or_fail_block_no_other() {
    run(async |host| {
        let node = Node::small(&host, JournalPlace::default()).await;
        node.saturate(1..SHARDS).await;
        for shard in 1..SHARDS {
            match shard % 4 {
                0 => host.inject(Fault::WriteError(0)),
                _ => node.frozen.set(Some(shard)),
            }
            let slowest = node.slowest_append(0, 5).await;
            assert!(slowest <= 30 * MS, "{slowest:?}");
        }
    });
}

#[test]
fn a_failed_journal_does_not_look_like_a_hanging_disk() {
    run(async |host| {
        let node = Node::small(&host, JournalPlace::default()).await;
        for _ in 0..3 {
            node.saturate(0..SHARDS).await;
        }
        for _ in 0..4 * SHARDS {
            host.inject(Fault::WriteError(0));
            host.sleep(7 * MS).await;
        }
        for shard in &node.shards {
            assert!(shard.offline_cause().is_some());
            assert_eq!(shard.oldest_write_age(), Duration::ZERO);
        }
    });
}

#[test]
fn every_busy_shard_sees_a_hanging_disk() {
    run(async |host| {
        let node = Node::small(&host, JournalPlace::default()).await;
        node.saturate(0..SHARDS).await;
        assert!(node.waited() > Duration::ZERO);
        host.hang_disk(1_000 * MS);
        host.sleep(500 * MS).await;
        let ages = Vec::from_iter(node.shards.iter().map(Shard::oldest_write_age));
        assert!(ages.iter().all(|age| *age >= 380 * MS), "{ages:?}");
    });
}

#[test]
fn reads_give_way_to_the_journals_of_other_shards_unless_those_are_on_another_disk() {
    let read_at_once = |place| {
        run(async move |host| {
            let node = Node::small(&host, place).await;
            // More than the memory of the shards that will read.
            let large = batch(60_000);
            for _ in 0..50 {
                for partition in 8..SHARDS {
                    let (partition, end) = node.send(partition, &large).await;
                    partition.wait_high_watermark(end).await.expect("durable");
                }
            }
            node.flush_all().await;
            // The window of these writes is forgotten.
            host.sleep(1_000 * MS).await;
            node.saturate(0..8).await;
            // A visit has no limit of bytes, so it reads a whole chunk.
            let read = async |n| node.shard(n).visit(key(n), Offset(0), |_| false).await.expect("read");
            concurrently(8, (8..SHARDS).map(read)).await;
            host.bytes_read_at_once()
        })
    };
    let beside = read_at_once(JournalPlace::SameFileSystem);
    assert!((1..=10 * (128 << 10)).contains(&beside), "{beside}");
    assert!(read_at_once(JournalPlace::OtherDisk) >= 8 * (512 << 10));
}

#[test]
fn a_trickle_of_writes_leaves_readers_the_rate_of_a_volume_with_latency() {
    const READERS: u32 = 8;
    let rate_and_slowest_append = |appends: usize| {
        run(async move |host| {
            let device = Device::new(1, JournalPlace::SameFileSystem);
            let node = Node::open(&host, 1, Some(device), 8 << 20).await;
            for partition in (0..READERS).cycle().take(128) {
                let (partition, end) = node.send(partition, &batch(500_000)).await;
                partition.wait_high_watermark(end).await.expect("durable");
            }
            node.flush_all().await;
            host.set_disk_latency(3 * MS);
            host.limit_bytes(250_000_000, 0);
            host.sleep(2_000 * MS).await;
            node.slowest_append(READERS, appends).await;
            let began = host.uptime();
            let read_before = host.bytes_read();
            let slowest = Cell::new(Duration::ZERO);
            let trickle = async {
                loop {
                    slowest.set(slowest.get().max(node.slowest_append(READERS, appends.min(1)).await));
                    host.sleep(20 * MS).await;
                }
            };
            let read = async |n| node.shard(n).visit(key(n), Offset(0), |_| true).await.expect("read");
            future::or(concurrently(READERS as usize, (0..READERS).map(read)), trickle).await;
            let rate = (host.bytes_read() - read_before) as f64 / 1e6 / (host.uptime() - began).as_secs_f64();
            (rate, slowest.get())
        })
    };
    let (alone, _) = rate_and_slowest_append(0);
    let (beside, slowest) = rate_and_slowest_append(20);
    println!("{alone:.0} MB/s alone, {beside:.0} MB/s beside appends of up to {slowest:?}");
    assert!(
        alone > 150.0 && beside > 0.8 * alone,
        "{beside} MB/s, and {alone} alone"
    );
    assert!(slowest <= 20 * MS, "{slowest:?}");
}

/// Appends to enough partitions that each shard's next pass flushes the whole file system.
async fn with_many_partitions(host: &SimHost, has_budget: bool) -> Node {
    let device = has_budget.then(|| Device::new(SHARDS as usize, JournalPlace::default()));
    let node = Node::open(host, SHARDS, device, 2 << 20).await;
    node.add_partitions(PARTITIONS..32 * SHARDS);
    let appends = (0..32 * SHARDS).map(|n| append(node.shard(n), n, b"x"));
    assert!(concurrently(usize::MAX, appends).await.iter().all(Result::is_ok));
    node
}

#[test]
fn one_flush_of_the_file_system_serves_many_shards() {
    let [shared, alone] = [true, false].map(|has_budget| {
        run(async move |host| {
            let node = with_many_partitions(&host, has_budget).await;
            host.sleep(100 * MS).await;
            let before = host.requests();
            assert!(!node.flush_all().await.contains(&false));
            host.requests() - before
        })
    });
    assert!(shared + 13 <= alone, "{shared} requests instead of {alone}");
}

#[test]
fn every_shard_learns_of_a_failed_flush_of_the_file_system() {
    run(async |host| {
        let node = with_many_partitions(&host, true).await;
        // The first shard's call fails, and its next one succeeds while the other shards wait for it.
        host.inject(Fault::FlushError(0));
        assert!(node.shard(0).flush_all().await.is_ok());
        let more = (32..64).map(|n| n * SHARDS);
        for partition in more {
            node.add_partitions(partition..partition + 1);
            append(node.shard(0), partition, b"x").await.expect("durable");
        }
        node.flush_all().await;
        for partition in 0..SHARDS {
            let refused = append(node.shard(partition), partition, b"x").await;
            assert!(refused.is_err(), "shard {partition} trusts its segments");
        }
    });
}
