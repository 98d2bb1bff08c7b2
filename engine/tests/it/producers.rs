//! Idempotent producers that a shard remembers: over a restart, and within its limit.

use std::time::Duration;

use crate::common::{LOG, config, key, open_shards};
use millrace_engine::{
    AppendError, LeaderEpoch,
    device::Device,
    disk::sim::SimHost,
    host::Host,
    kafka_batch::{self, NewRecord},
    log::LogState,
    pool::Pool,
    recovery,
    shard::{Appended, Sender, Shard, ShardConfig},
};

const PARTITIONS: u32 = 3;
const PRODUCERS_MAX: usize = 40;

/// Appends a batch of one record, as `producer` numbers it, and waits until it is durable.
async fn send(shard: &Shard<SimHost>, partition: u32, producer: i64, sequence: i32) -> Result<Appended, AppendError> {
    let record = NewRecord {
        value: Some(b"value".as_slice().into()),
        ..NewRecord::default()
    };
    let bytes = kafka_batch::build(&[record], (producer, 0, sequence));
    let permit = shard.admit(bytes.len()).await;
    let appended = shard.append(
        Sender::default(),
        key(partition),
        LeaderEpoch(1),
        kafka_batch::split(bytes)?,
        permit,
    )?;
    let there = shard.partition(&key(partition)).expect("added");
    there.wait_high_watermark(appended.end_offset).await?;
    Ok(appended)
}

fn remembered(shard: &Shard<SimHost>) -> usize {
    let of = |p| {
        shard
            .partition(&key(p))
            .expect("added")
            .with_state(|s| s.producers.len())
    };
    (0..PARTITIONS).map(of).sum()
}

#[test]
fn a_retry_is_known_after_a_restart_however_many_producers_there_are() {
    let host = SimHost::new();
    let h = host.clone();
    host.run(async move {
        let new = recovery::recover(&h, &config(0, 0), 1).await.expect("sound");
        let shard = open_shards(&h, new.incarnation, 1).await.expect("opens").remove(0);
        shard.add_partition(LogState::new(key(0)), LOG);
        let mut offsets = Vec::new();
        for producer in 0..300 {
            offsets.push(send(&shard, 0, producer, 7).await.expect("appended").base_offset);
            if producer % 100 == 50 {
                shard.flush_all().await.expect("flushed");
            }
        }
        // The last ones are in the journal only, the others in a checkpoint.
        let recovered = recovery::recover(&h, &config(0, 0), 1).await.expect("sound");
        let shard = open_shards(&h, recovered.incarnation, 1)
            .await
            .expect("opens")
            .remove(0);
        for state in recovered.partitions {
            shard.add_partition(state, LOG);
        }
        for (producer, offset) in (0..).zip(offsets) {
            let again = send(&shard, 0, producer, 7).await.expect("answered");
            assert_eq!(
                (again.duplicate, again.base_offset),
                (true, offset),
                "producer {producer}"
            );
        }
    })
    .expect("ends");
}

#[test]
fn a_shard_remembers_the_producers_that_other_shards_have_no_use_for() {
    let host = SimHost::new();
    let h = host.clone();
    host.run(async move {
        let config = ShardConfig {
            producers_max: 10,
            ..config(0, 1)
        };
        let shard = Shard::open(h.clone(), config, Device::default()).await.expect("opens");
        let (producers, s) = (Pool::new(4), shard.clone());
        shard.share_producer_limits(&producers, &Pool::new(4));
        h.spawn(async move { s.run_commits().await });
        (0..PARTITIONS).for_each(|p| shard.add_partition(LogState::new(key(p)), LOG));
        let other_shard = producers.allowance(40);
        other_shard.set_used(5);
        for producer in 0..50 {
            h.advance(Duration::from_secs(300));
            send(&shard, 0, producer, 0).await.expect("appended");
        }
        assert_eq!((remembered(&shard), other_shard.limit()), (35, 10));
    })
    .expect("ends");
}

#[test]
fn a_shard_forgets_idle_producers() {
    let host = SimHost::new();
    let h = host.clone();
    host.run(async move {
        let config = ShardConfig {
            producers_max: PRODUCERS_MAX,
            ..config(0, 1)
        };
        let shard = Shard::open(h.clone(), config, Device::default()).await.expect("opens");
        let s = shard.clone();
        h.spawn(async move { s.run_commits().await });
        for p in 0..=PARTITIONS {
            shard.add_partition(LogState::new(key(p)), LOG);
        }
        let last = 3 * PRODUCERS_MAX as i64;
        for producer in 1..=last {
            h.advance(Duration::from_secs(300));
            for p in 0..PARTITIONS {
                send(&shard, p, producer, 0).await.expect("appended");
                assert!(remembered(&shard) <= PRODUCERS_MAX, "{}", remembered(&shard));
            }
            // This one writes all the time.
            send(&shard, 0, 0, producer as i32).await.expect("appended");
        }
        assert!(send(&shard, 0, 0, last as i32).await.expect("answered").duplicate);
        for p in 0..PARTITIONS {
            assert!(send(&shard, p, last, 0).await.expect("answered").duplicate);
            assert!(
                !send(&shard, p, 1, 0).await.expect("appended").duplicate,
                "forgotten long ago"
            );
        }
        // Two that write by turns to a new partition do not make it forget each other.
        for sequence in 0..20 {
            for producer in [last + 10, last + 11] {
                send(&shard, PARTITIONS, producer, sequence).await.expect("appended");
            }
            let again = send(&shard, PARTITIONS, last + 10, sequence).await.expect("answered");
            assert!(again.duplicate, "{sequence}");
        }
        // The producers of a partition that is released are not counted any more.
        shard.release(&key(2)).await.expect("stored");
        let there = |p| {
            shard
                .partition(&key(p))
                .expect("added")
                .with_state(|s| s.producers.len())
        };
        let before = there(0) + there(1);
        send(&shard, 1, last + 1, 0).await.expect("appended");
        assert_eq!(there(0) + there(1), before + 1);
    })
    .expect("ends");
}

#[test]
fn a_retry_is_known_after_a_stop_that_is_longer_than_the_expiration() {
    let host = SimHost::new();
    let h = host.clone();
    host.run(async move {
        let day = Duration::from_hours(24);
        let start = async || {
            let recovered = recovery::recover(&h, &config(0, 0), 1).await.expect("sound");
            let config = ShardConfig {
                producer_expiration_ms: 86_400_000,
                ..config(0, recovered.incarnation)
            };
            let shard = Shard::open(h.clone(), config, Device::default()).await.expect("opens");
            let commits = shard.clone();
            h.spawn(async move { commits.run_commits().await });
            let log = recovered.partitions.into_iter().next();
            shard.add_partition(log.unwrap_or_else(|| LogState::new(key(0))), LOG);
            shard
        };
        let shard = start().await;
        for producer in [1, 2] {
            send(&shard, 0, producer, 0).await.expect("appended");
        }
        shard.flush_all().await.expect("flushed");
        h.advance(2 * day);
        let shard = start().await;
        shard.apply_retention().await;
        assert!(send(&shard, 0, 1, 0).await.expect("answered").duplicate);
        h.advance(2 * day);
        shard.apply_retention().await;
        assert!(!send(&shard, 0, 2, 0).await.expect("appended").duplicate);
    })
    .expect("ends");
}
