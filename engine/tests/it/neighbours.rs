//! What the clients of one topic do costs those of others a bounded amount of waiting, memory and
//! remembered producers.

use std::{cell::Cell, collections::VecDeque, time::Duration};

use bytes::Bytes;
use futures_lite::future::poll_once;
use millrace_engine::{
    AppendError, LeaderEpoch, Offset, PartitionKey,
    device::Device,
    disk::sim::{Fault, SimHost, SimRng},
    format::batch::{Batch, BatchHeader},
    host::Host,
    kafka_batch::{self, NewRecord},
    log::{LogConfig, LogState, tagged_producer_id},
    segment::cache::CHUNK,
    shard::{Appended, Sender, Shard, ShardConfig},
    sync::concurrently,
};
use uuid::Uuid;

use crate::common::{Plain, config, key, seeds};

const PRODUCERS_MAX: usize = 40;
const NO_PRODUCER: (i64, i16, i32) = (-1, -1, -1);

fn topic(number: u128) -> PartitionKey {
    PartitionKey {
        topic: Uuid::from_u128(number),
        partition: 0,
    }
}

/// Runs a test on a shard with a journal of 8 MiB that keeps so many bytes of recent batches.
fn run(recent_bytes: usize, test: impl AsyncFnOnce(&SimHost, &Shard<SimHost>)) {
    let host = SimHost::new();
    let config = ShardConfig {
        journal_slot_bytes: 2 << 20,
        journal_slots: 4,
        direct_bytes_min: 64 << 10,
        queue_bytes: 1 << 20,
        recent_bytes,
        producers_max: PRODUCERS_MAX,
        ..config(0, 1)
    };
    let tested = async {
        let shard = Shard::open(host.clone(), config, Device::default())
            .await
            .expect("opens");
        let commits = shard.clone();
        host.spawn(async move { commits.run_commits().await });
        // The journal's other files are made meanwhile.
        host.sleep(Duration::from_millis(50)).await;
        test(&host, &shard).await;
    };
    host.run(tested).expect("ends");
}

fn batch(value_len: usize, timestamps: &[i64], producer: (i64, i16, i32)) -> Bytes {
    let record = |timestamp: &i64| NewRecord {
        key: None,
        value: Some(vec![1; value_len].into()),
        timestamp: *timestamp,
    };
    kafka_batch::build(&timestamps.iter().map(record).collect::<Vec<_>>(), producer)
}

/// Appends a batch as a leader does, without waiting for the disk. Counts it in `held` if it is held
/// back.
async fn produce(
    shard: &Shard<SimHost>,
    key: PartitionKey,
    user: Option<&str>,
    bytes: Bytes,
    held: &Cell<usize>,
) -> Result<Appended, AppendError> {
    let permit = shard.admit_to(&key, bytes.len(), || held.set(held.get() + 1)).await;
    let sender = Sender {
        user,
        ..Sender::default()
    };
    shard.append(sender, key, LeaderEpoch(1), kafka_batch::split(bytes)?, permit)
}

async fn send(shard: &Shard<SimHost>, key: PartitionKey, user: Option<&str>, bytes: Bytes) -> Appended {
    let appended = produce(shard, key, user, bytes, &Cell::new(0)).await;
    appended.expect("appended")
}

/// Appends a batch as a follower does.
async fn follow(shard: &Shard<SimHost>, key: PartitionKey, payload: Bytes) {
    let (info, _) = kafka_batch::parse(&payload).expect("built");
    let mut header = BatchHeader::for_kafka(key, &info, &payload);
    let end = shard.partition(&key).expect("added").status().log_end;
    (header.base_offset, header.last_offset, header.leader_epoch) = (end, end, LeaderEpoch(1));
    let permit = shard.admit(payload.len()).await;
    (shard.append_replicated(key, vec![Batch { header, payload }], permit)).expect("appended");
}

/// Segments of a partition that have no file yet.
fn unwritten_segments(host: &SimHost, shard: &Shard<SimHost>, key: PartitionKey) -> usize {
    let dir = millrace_engine::segment::partition_dir(&config(0, 1).logs_dir(), &key);
    let files = host.list(&dir).expect("listed");
    let written = files.iter().filter(|name| name.ends_with(".segment")).count();
    shard.partition(&key).expect("added").with_state(|s| s.segments().len()) - written
}

fn tiny_segments() -> [LogConfig; 2] {
    let by_size = LogConfig {
        segment_bytes: 16 << 10,
        ..LogConfig::default()
    };
    let by_time = LogConfig {
        segment_ms: 1,
        ..LogConfig::default()
    };
    [by_size, by_time]
}

#[test]
fn producers_of_tiny_segments_wait_in_order_and_others_do_not() {
    for log in tiny_segments() {
        run(16 << 20, async |host, shard| {
            let (tiny, other) = (topic(1), topic(2));
            shard.add_partition(LogState::new(tiny), log);
            shard.add_partition(LogState::new(other), LogConfig::default());
            let (held, others_held) = (Cell::new(0), Cell::new(0));
            let one = async |sequence: i32| {
                let appended = produce(shard, tiny, None, batch(10_000, &[0], (1, 0, sequence)), &held).await;
                assert_eq!(appended.expect("in order").base_offset, Offset(sequence.into()));
                host.advance(Duration::from_millis(1));
                let unwritten = unwritten_segments(host, shard, tiny);
                assert!(unwritten <= 70, "{unwritten} segments wait for write-back");
                let beside = produce(shard, other, None, batch(10, &[0], NO_PRODUCER), &others_held).await;
                beside.expect("appended");
            };
            concurrently(20, (0..400).map(one)).await;
            assert!(held.get() > 0 && others_held.get() == 0);
            let segments = shard
                .partition(&tiny)
                .expect("added")
                .with_state(|s| s.segments().len());
            assert_eq!(segments, 400, "the settings hold");
        });
    }
}

#[test]
fn appends_that_are_held_back_are_refused_when_the_disk_is_full() {
    run(16 << 20, async |host, shard| {
        shard.add_partition(LogState::new(key(0)), tiny_segments()[0]);
        host.inject(Fault::Full(host.used() + 100_000));
        let held = Cell::new(0);
        let producing = async {
            loop {
                if let Err(error) = produce(shard, key(0), None, batch(10_000, &[0], NO_PRODUCER), &held).await {
                    break error;
                }
            }
        };
        let late = async {
            host.sleep(Duration::from_secs(10)).await;
            panic!("an append still waits");
        };
        let error = futures_lite::future::or(producing, late).await;
        assert!(
            matches!(error, AppendError::DiskFull { .. }) && held.get() > 0,
            "{error}"
        );
    });
}

#[test]
fn a_follower_lets_tiny_segments_grow_instead_of_waiting() {
    for log in tiny_segments() {
        run(16 << 20, async |host, shard| {
            shard.add_partition(LogState::new(key(0)), log);
            for _ in 0..500 {
                follow(shard, key(0), batch(10_000, &[0], NO_PRODUCER)).await;
                host.advance(Duration::from_millis(1));
                let unwritten = unwritten_segments(host, shard, key(0));
                assert!(unwritten <= 75, "{unwritten} segments wait for write-back");
            }
        });
    }
}

/// A first batch without a timestamp, so that a follower takes it for a recent one.
fn by(producer: i64) -> Bytes {
    batch(1, &[-1], (producer, 0, 0))
}

/// Whether a new producer's batch is appended, and not refused for the limit.
async fn is_admitted(shard: &Shard<SimHost>, key: PartitionKey, user: &str, producer: i64) -> bool {
    match produce(shard, key, Some(user), by(producer), &Cell::new(0)).await {
        Err(AppendError::TooManyProducers { .. }) => false,
        appended => !appended.expect("appended").duplicate,
    }
}

fn knows(shard: &Shard<SimHost>, key: PartitionKey, producer: i64) -> bool {
    (shard.partition(&key).expect("added")).with_state(|s| s.producers.knows(producer))
}

fn remembered(shard: &Shard<SimHost>) -> usize {
    (shard.partitions().iter().map(|p| p.with_state(|s| s.producers.len()))).sum()
}

#[test]
fn a_user_with_many_producers_is_refused_more_and_loses_only_idle_ones() {
    run(1 << 20, async |host, shard| {
        let (shared, own) = (topic(1), topic(2));
        shard.add_partition(LogState::new(shared), LogConfig::default());
        shard.add_partition(LogState::new(own), LogConfig::default());
        let mut admitted = Vec::new();
        for round in 0..5 {
            for key in [shared, own] {
                send(shard, key, Some("User:few"), by(round)).await;
            }
            for producer in (1_000 * (round + 1)..).take(100) {
                if is_admitted(shard, shared, "User:many", producer).await {
                    admitted.push(producer);
                }
            }
        }
        assert_eq!(admitted.len(), 2 * PRODUCERS_MAX - 1);
        for producer in admitted {
            assert!(send(shard, shared, Some("User:many"), by(producer)).await.duplicate);
        }
        host.advance(Duration::from_secs(900));
        shard.apply_retention().await;
        assert_eq!(remembered(shard), 10, "those of the other user expire early");
        assert!(is_admitted(shard, shared, "User:many", 9_000).await);
        for (producer, key) in (0..5).flat_map(|producer| [(producer, shared), (producer, own)]) {
            assert!(send(shard, key, Some("User:few"), by(producer)).await.duplicate);
        }
    });
}

#[test]
fn a_follower_shares_by_topic_and_as_the_next_leader_by_user() {
    run(1 << 20, async |_, shard| {
        let (flooded, quiet) = (topic(1), topic(2));
        shard.add_partition(LogState::new(flooded), LogConfig::default());
        shard.add_partition(LogState::new(quiet), LogConfig::default());
        for producer in 0..5 {
            follow(shard, quiet, by(producer)).await;
        }
        for producer in 100..400 {
            follow(shard, flooded, by(producer)).await;
        }
        follow(shard, flooded, by(5)).await;
        // It leads from here on.
        send(shard, flooded, Some("User:few"), batch(1, &[0], (5, 0, 1))).await;
        for producer in 400..700 {
            for key in [flooded, quiet] {
                assert!(!is_admitted(shard, key, "User:many", producer).await);
            }
        }
        assert!((0..5).all(|producer| knows(shard, quiet, producer)) && knows(shard, flooded, 5));
        assert!(remembered(shard) <= 4 * PRODUCERS_MAX, "{}", remembered(shard));
    });
}

#[test]
fn a_retry_is_known_after_a_failover_beside_a_user_with_many_producers() {
    run(1 << 20, async |_, shard| {
        let shared = topic(1);
        shard.add_partition(LogState::new(shared), LogConfig::default());
        let few = [0, 1, 2].map(|number| tagged_producer_id(number, "User:few"));
        let of_many = |number| by(tagged_producer_id(number, "User:many"));
        for producer in few {
            follow(shard, shared, by(producer)).await;
        }
        for number in 100..400 {
            follow(shard, shared, of_many(number)).await;
        }
        // The shard leads from here on.
        for number in 400..700 {
            assert!(!is_admitted(shard, shared, "User:many", tagged_producer_id(number, "User:many")).await);
        }
        assert!(remembered(shard) <= 4 * PRODUCERS_MAX, "{}", remembered(shard));
        for producer in few {
            assert!(send(shard, shared, Some("User:few"), by(producer)).await.duplicate);
        }
    });
}

#[test]
fn many_users_with_few_producers_stay_within_a_limit() {
    run(1 << 20, async |_, shard| {
        shard.add_partition(LogState::new(topic(1)), LogConfig::default());
        shard.add_partition(LogState::new(topic(2)), LogConfig::default());
        for producer in 0..50 {
            send(shard, topic(1), Some("User:many"), by(producer)).await;
        }
        for producer in 0..500 {
            let has_room = remembered(shard) <= 3 * PRODUCERS_MAX;
            let user = format!("User:{producer}");
            assert_eq!(is_admitted(shard, topic(2), &user, producer).await, has_room);
        }
        assert_eq!(remembered(shard), 3 * PRODUCERS_MAX + 1);
    });
}

#[test]
fn a_follower_remembers_all_that_a_leader_admits_but_not_a_long_history() {
    run(1 << 20, async |_, shard| {
        let (copied, led) = (topic(1), topic(2));
        shard.add_partition(LogState::new(copied), LogConfig::default());
        shard.add_partition(LogState::new(led), LogConfig::default());
        for producer in 0..500 {
            follow(shard, copied, batch(1, &[0], (producer, 0, 0))).await;
        }
        assert!(is_admitted(shard, led, "User:new", 1).await);
        let recent = (1_000..).take(3 * PRODUCERS_MAX + 1);
        for producer in recent.clone() {
            follow(shard, copied, by(producer)).await;
        }
        assert!(recent.into_iter().all(|producer| knows(shard, copied, producer)));
    });
}

/// Makes everything appended durable, and deletes the records below `log_start`.
async fn delete_below(shard: &Shard<SimHost>, log_start: i64) {
    let partition = shard.partition(&key(0)).expect("added");
    let end = partition.status().log_end;
    partition.wait_high_watermark(end).await.expect("durable");
    shard.flush_all().await.expect("written");
    (shard.delete_records(&partition, Offset(log_start)).await).expect("deleted");
}

#[test]
fn the_largest_timestamp_is_found_in_one_pass_when_a_larger_one_was_deleted() {
    run(0, async |_, shard| {
        shard.add_partition(LogState::new(key(0)), LogConfig::default());
        for timestamp in [1 << 40].into_iter().chain(1..=2_000) {
            send(shard, key(0), None, batch(1, &[timestamp], NO_PRODUCER)).await;
        }
        delete_below(shard, 1).await;
        let found = shard.find_max_timestamp(key(0), &Plain).await.expect("read");
        assert_eq!(found.map(|f| (f.offset, f.timestamp)), Some((Offset(2_000), 2_000)));
        // Each of these searches the index, and then up to 128 KiB of batches.
        assert_eq!(shard.counters().segment_reads.get(), 1);
    });
}

#[test]
fn the_largest_timestamp_is_that_of_the_first_such_record_that_is_left() {
    for seed in seeds(10) {
        let mut rng = SimRng::new(seed);
        run((seed as usize % 2) << 20, async |_, shard| {
            shard.add_partition(LogState::new(key(0)), tiny_segments()[0]);
            let mut all = Vec::new();
            for _ in 0..15 {
                let timestamps: Vec<i64> = (0..=rng.below(3)).map(|_| rng.below(20) as i64).collect();
                send(shard, key(0), None, batch(1_500, &timestamps, NO_PRODUCER)).await;
                all.extend(timestamps);
            }
            for log_start in 0..=all.len() {
                delete_below(shard, log_start as i64).await;
                let left = (0..).zip(&all).skip(log_start).map(|(n, time)| (Offset(n), *time));
                let expected = left.min_by_key(|(_, time)| -time);
                let found = shard.find_max_timestamp(key(0), &Plain).await.expect("read");
                assert_eq!(
                    found.map(|f| (f.offset, f.timestamp)),
                    expected,
                    "seed {seed}, from {log_start}"
                );
            }
        });
    }
}

#[test]
fn readers_of_old_records_share_a_limited_memory() {
    const READERS: u32 = 24;
    run(0, async |host, shard| {
        for partition in 0..READERS {
            shard.add_partition(LogState::new(key(partition)), LogConfig::default());
            // The second batch lies in two chunks.
            for value_len in [100, 600_000] {
                send(shard, key(partition), None, batch(value_len, &[0], NO_PRODUCER)).await;
            }
        }
        shard.flush_all().await.expect("written");
        let large = batch(600_000, &[0], NO_PRODUCER);
        let reader = async |partition| {
            let first = shard
                .read(key(partition), Offset(0), 500_000, true)
                .await
                .expect("read");
            assert_eq!(first.next_offset, Offset(1));
            assert!(
                first.bytes.capacity() <= 2 * first.bytes.len(),
                "{}",
                first.bytes.capacity()
            );
            let second = shard
                .read(key(partition), Offset(1), 500_000, true)
                .await
                .expect("read");
            assert_eq!(second.bytes.len(), large.len());
        };
        // Reads are limited anyway while the journal is in use.
        host.sleep(Duration::from_secs(1)).await;
        concurrently(READERS as usize, (0..READERS).map(reader)).await;
        assert!(
            (CHUNK..=4 * CHUNK).contains(&host.bytes_read_at_once()),
            "{}",
            host.bytes_read_at_once()
        );
    });
}

#[test]
fn quiet_topics_pass_an_append_that_needs_the_whole_queue_but_not_for_ever() {
    run(1 << 20, async |_, shard| {
        let quiet = || poll_once(shard.admit_for(topic(1).topic, 1 << 10));
        let mut held = quiet().await;
        let mut large = std::pin::pin!(shard.admit_for(topic(2).topic, 1 << 20));
        let mut passed = 0;
        while held.is_some() && passed < 1_000 {
            assert!(poll_once(&mut large).await.is_none());
            held = quiet().await;
            passed += usize::from(held.is_some());
        }
        assert_eq!(passed, 128);
        assert!(poll_once(large).await.is_some());
    });
}

#[test]
fn a_full_queue_admits_the_appends_of_each_topic_in_order() {
    run(1 << 20, async |_, shard| {
        let mut rng = SimRng::new(1);
        let mut held = VecDeque::new();
        let mut waiting = Vec::new();
        let mut last_admitted = [0; 4];
        for number in 1..20_000 {
            if number < 10_000 && waiting.len() < 20 {
                let id = rng.below(4) as usize;
                let admitting = shard.admit_for(Uuid::from_u128(id as u128), (1 << rng.below(22)) - 1);
                waiting.push(Box::pin(async move { (id, number, admitting.await) }));
            }
            // The latest append has the first chance.
            for at in (0..waiting.len()).rev() {
                if let Some((id, number, permit)) = poll_once(&mut waiting[at]).await {
                    assert!(std::mem::replace(&mut last_admitted[id], number) < number);
                    held.push_back(permit);
                    drop(waiting.remove(at));
                } else if number < 10_000 && rng.below(200) == 0 {
                    drop(waiting.remove(at));
                }
            }
            assert!(held.iter().map(|permit| permit.bytes()).sum::<u64>() <= 9 << 17);
            held.drain(..held.len().min(rng.below(3) as usize));
        }
        assert!(waiting.is_empty());
    });
}
