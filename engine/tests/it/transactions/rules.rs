//! What the log accepts and refuses, and what it remembers.

use std::time::Duration;

use millrace_engine::{
    ReadError, StorageError,
    disk::sim::{Fault, SimRng},
    kafka_batch::Outcome::{Abort, Commit},
    log::{ABORTS_PER_SEGMENT, OPEN_TRANSACTIONS_MAX},
};

use super::*;
use crate::common::{Plain, open_shards, stage_all};

const NOBODY: (i64, i16, i32) = (-1, -1, -1);

fn run(test: impl AsyncFnOnce(&SimHost)) -> SimHost {
    let host = SimHost::new();
    host.run(test(&host)).expect("ends");
    host
}

/// Leaves so many bytes of the disk free, and waits until the shard has noticed that.
async fn fill_disk(host: &SimHost, log: &Log, free_bytes: u64) {
    let shard = log.shard.clone();
    host.spawn(async move { shard.run_housekeeping().await });
    host.sleep(Duration::from_secs(2)).await;
    host.inject(Fault::Full(host.used() + free_bytes));
    host.sleep(Duration::from_secs(2)).await;
}

macro_rules! assert_refused {
    ($result:expr, $($error:tt)+) => {
        let result = $result.await;
        assert!(matches!(result, Err(AppendError::$($error)+)), "{result:?}");
    };
}

#[test]
fn consumers_wait_for_the_oldest_open_transaction_and_skip_aborted_ones() {
    run(async |host| {
        let log = Log::sole(host).await;
        log.append(plain(NOBODY, 1)).await.expect("offset 0");
        log.write((1, 0, 0)).await.expect("offset 1");
        log.write((2, 0, 0)).await.expect("offset 2");
        log.end(marker(2, 0, Commit)).await.expect("offset 3");
        assert_eq!((log.stable().await, log.consume(Offset(0), 1000).await), (1, vec![0]));
        log.end(marker(1, 0, Abort)).await.expect("offset 4");
        assert_eq!(log.partition.last_stable_offset(), Offset(1), "it is not durable yet");
        log.write((1, 0, 1)).await.expect("offset 5");
        log.end(marker(1, 0, Commit)).await.expect("offset 6");
        log.end(marker(3, 0, Abort))
            .await
            .expect("a transaction without records here");
        assert_eq!(
            (log.stable().await, log.consume(Offset(0), 1).await),
            (8, vec![0, 2, 5])
        );
        let aborted = log.shard.aborted(&log.partition, Offset(0), Offset(8)).await;
        let aborted: Vec<_> = (aborted.expect("readable").iter())
            .map(|a| (a.producer_id, a.first_offset.0, a.marker.0))
            .collect();
        assert_eq!(aborted, [(1, 1, 4)]);
        // Only the markers have timestamps above 0.
        let found = log.shard.find_time(key(0), 1, &Plain).await.expect("readable");
        assert_eq!(found.map(|f| f.offset), Some(Offset(3)));
    });
}

#[test]
fn a_batch_must_belong_to_the_open_transaction() {
    run(async |host| {
        let log = Log::sole(host).await;
        log.write((1, 3, 0)).await.expect("opens it");
        assert_refused!(log.append(plain((1, 3, 1), 1)), TransactionOpen { .. });
        assert_refused!(log.write((1, 4, 0)), TransactionOpen { .. });
        assert_refused!(log.write((1, 2, 1)), ProducerFenced { .. });
        assert_refused!(log.write(NOBODY), Batch(_));
        let control = marker(1, 3, Commit).to_batch(0);
        let info = stored::parse(&control).expect("built").0;
        assert_refused!(log.append(vec![(info, control)]), Batch(_));
        assert!(log.write((1, 3, 0)).await.expect("a retry").duplicate);
        log.end(marker(1, 3, Commit)).await.expect("ends it");
        assert!(log.write((1, 3, 0)).await.expect("a late retry").duplicate);
        assert_eq!(log.partition.open_transactions(), []);
        // Under protocol version 1 sequence numbers go on, and with each new epoch they begin at 0.
        log.write((1, 3, 1)).await.expect("the next one");
        log.end(bumping(1, 4, Commit)).await.expect("ends it");
        assert_refused!(log.write((1, 3, 2)), ProducerFenced { .. });
        assert_refused!(log.write((1, 4, 2)), OutOfOrderSequence { expected: 0, .. });
        let misses = |producer| {
            let info = transactional(producer, 1)[0].0;
            log.partition.with_state(|s| s.producers.misses_before(&info))
        };
        assert_eq!([(1, 4, 0), (1, 4, 1), (1, 3, 2)].map(misses), [false, true, false]);
        log.write((1, 4, 0)).await.expect("the next one");
    });
}

#[test]
fn markers_are_checked_by_the_rules_of_their_protocol_version() {
    run(async |host| {
        let log = Log::sole(host).await;
        log.write((1, 3, 0)).await.expect("opens it");
        assert_refused!(log.end(marker(1, 2, Abort)), ProducerFenced { .. });
        assert_refused!(log.end(bumping(1, 3, Abort)), ProducerFenced { .. });
        log.end(bumping(1, 4, Commit)).await.expect("ends it");
        log.end(bumping(1, 4, Commit)).await.expect("a retry");
        log.write((1, 4, 0)).await.expect("the next one");
        assert_refused!(log.end(bumping(1, 4, Commit)), ProducerFenced { .. });
        let of_old_coordinator = Marker {
            coordinator_epoch: 4,
            ..bumping(1, 5, Abort)
        };
        assert_refused!(log.end(of_old_coordinator), CoordinatorFenced { current: 5, .. });
        assert_refused!(log.end(marker(-1, 0, Abort)), Batch(_));
        assert_eq!(log.stable().await, 3);
        log.write((2, i16::MAX, 0)).await.expect("opens it");
        log.end(bumping(2, i16::MAX, Abort))
            .await
            .expect("there is no later epoch");
    });
}

#[test]
fn a_coordinators_batches_have_no_sequence_numbers() {
    run(async |host| {
        let log = Log::sole(host).await;
        let own = async |epoch| {
            let permit = log.shard.admit(100).await;
            (log.shard).append_own(key(0), EPOCH, transactional((1, epoch, 0), 1), permit)
        };
        for offset in 0..2 {
            assert_eq!(own(3).await.expect("appended").base_offset, Offset(offset));
        }
        log.end(bumping(1, 4, Commit)).await.expect("ends it");
        assert_refused!(own(3), ProducerFenced { .. });
    });
}

#[test]
fn producers_with_open_transactions_are_limited_and_never_forgotten() {
    run(async |host| {
        let config = ShardConfig {
            producers_max: 4,
            producer_expiration_ms: 1_000,
            ..config(0, 0)
        };
        let log = Log::open(host, config, LOG, false).await.expect("opens");
        for id in 0..4 {
            log.write((id, 0, 0)).await.expect("within the limit");
        }
        assert_refused!(log.write((4, 0, 0)), TooManyTransactions { max: 4, .. });
        for id in 10..40 {
            host.advance(Duration::from_secs(2));
            log.append(plain((id, 0, 0), 1)).await.expect("idempotent");
        }
        assert_eq!(log.partition.producer_epoch(10), None, "others make room");
        log.end(marker(0, 0, Commit)).await.expect("ends one");
        for id in 40..60 {
            host.advance(Duration::from_secs(2));
            log.append(plain((id, 0, 0), 1)).await.expect("idempotent");
        }
        assert_eq!(log.partition.producer_epoch(0), None, "it is idle now");
        log.write((4, 0, 0)).await.expect("there is room again");
        host.sleep(Duration::from_secs(2)).await;
        log.shard.apply_retention().await;
        let known: BTreeSet<_> = (log.partition).with_state(|s| s.producers.iter().map(|(id, _)| id).collect());
        assert_eq!(known, BTreeSet::from([1, 2, 3, 4]));
    });
}

#[test]
fn a_partition_limits_its_open_transactions_and_a_segment_its_aborted_ones() {
    run(async |host| {
        let config = ShardConfig {
            producers_max: 100_000,
            journal_slot_bytes: 4 << 20,
            recent_bytes: 16 << 20,
            ..config(0, 0)
        };
        let log = Log::open(host, config, LogConfig::default(), false)
            .await
            .expect("opens");
        let max = OPEN_TRANSACTIONS_MAX as i64;
        for id in 0..max {
            log.write((id, 0, 0)).await.expect("within the limit");
        }
        assert_refused!(log.write((max, 0, 0)), TooManyTransactions { scope: "partition", .. });
        for id in 0..max {
            log.end(marker(id, 0, Abort)).await.expect("ends it");
        }
        assert_eq!(log.stable().await, 2 * max);
        let bases: Vec<_> = (log.partition).with_state(|s| s.segments().iter().map(|s| s.base.0).collect());
        assert_eq!(bases, [0, max + i64::from(ABORTS_PER_SEGMENT)]);
        let aborted = log.shard.aborted(&log.partition, Offset(0), Offset(max)).await;
        assert_eq!(aborted.expect("readable").len(), OPEN_TRANSACTIONS_MAX);
    });
}

#[test]
fn a_marker_is_flushed_and_may_use_the_disk_reserve() {
    let host = run(async |host| {
        let config = ShardConfig {
            free_bytes_min: 400 << 10,
            ..config(0, 0)
        };
        let relaxed = LogConfig {
            flush_messages: i64::MAX,
            ..LOG
        };
        let log = Log::open(host, config, relaxed, false).await.expect("opens");
        log.write((1, 0, 0)).await.expect("there is room");
        fill_disk(host, &log, 200 << 10).await;
        assert_refused!(log.write((1, 0, 1)), DiskFull { .. });
        log.end(marker(1, 0, Commit)).await.expect("the reserve");
        assert_eq!(log.stable().await, 2);
    });
    for seed in 0..8 {
        let after = host.after_power_cut(&mut SimRng::new(seed));
        assert_eq!(after.run(async { Log::sole(&after).await.stable().await }), Some(2));
    }
}

#[test]
fn markers_of_empty_transactions_leave_room_for_the_marker_of_an_open_one() {
    run(async |host| {
        let config = ShardConfig {
            free_bytes_min: 400 << 10,
            ..config(0, 0)
        };
        let log = Log::open(host, config, LOG, false).await.expect("opens");
        log.write((1, 0, 0)).await.expect("there is room");
        fill_disk(host, &log, 220 << 10).await;
        let mut aborts = 0;
        while log.end(marker(2, 0, Abort)).await.is_ok() {
            aborts += 1;
        }
        assert!(aborts > 0);
        assert_refused!(log.end(marker(2, 0, Abort)), DiskFull { .. });
        log.end(marker(1, 0, Commit)).await.expect("the rest of the reserve");
    });
}

#[test]
fn an_acknowledged_batch_of_an_open_transaction_survives_a_power_cut_at_any_durability() {
    let relaxed = LogConfig {
        flush_messages: i64::MAX,
        ..LOG
    };
    // A batch of 100 KiB may go straight to its segment.
    for (is_staging, len) in [(false, 10), (true, 10), (false, 100 << 10), (true, 100 << 10)] {
        let host = run(async |host| {
            let log = Log::open(host, config(0, 0), relaxed, false).await.expect("opens");
            if is_staging {
                stage_all(&log.shard);
                host.sleep(Duration::from_millis(100)).await;
            }
            log.append(plain(NOBODY, 1)).await.expect("offset 0");
            log.append(transactional((1, 0, 0), len)).await.expect("offset 1");
            assert_eq!(log.stable().await, 1);
        });
        for seed in 0..8 {
            let after = host.after_power_cut(&mut SimRng::new(seed));
            let read = after.run(async {
                let log = Log::sole(&after).await;
                log.end(marker(1, 0, Commit)).await.expect("appended");
                log.stable().await;
                log.consume(Offset(0), 1 << 20).await
            });
            assert_eq!(read, Some(vec![0, 1]), "{is_staging}, {len} bytes, seed {seed}");
        }
    }
}

#[test]
fn the_log_start_may_pass_an_open_transaction() {
    run(async |host| {
        let log = Log::sole(host).await;
        for sequence in 0..3 {
            log.write((1, 0, sequence)).await.expect("appended");
        }
        log.append(plain(NOBODY, 1)).await.expect("offset 3");
        assert_eq!(log.stable().await, 0);
        (log.shard.delete_records(&log.partition, Offset(2)).await).expect("deleted");
        assert_eq!(log.stable().await, 2);
        log.end(marker(1, 0, Abort)).await.expect("ends it");
        assert_eq!((log.stable().await, log.consume(Offset(2), 1).await), (5, vec![3]));
        let gone = log.shard.aborted(&log.partition, Offset(1), Offset(5)).await;
        assert!(matches!(gone, Err(ReadError::OffsetOutOfRange { .. })), "{gone:?}");
    });
}

#[test]
fn after_a_restart_a_truncation_reopens_a_transaction_unless_it_was_settled() {
    for is_checkpointed in [false, true] {
        let host = run(async |host| {
            let log = Log::replica(host).await.expect("opens");
            for epoch in 0..2 {
                log.write((1, epoch, 0)).await.expect("appended");
                log.end(bumping(1, epoch + 1, Commit)).await.expect("appended");
            }
            log.stable().await;
            log.shard.advance_high_watermark(&log.partition, Offset(3));
            if is_checkpointed {
                log.shard.flush_all().await.expect("written");
            }
        });
        // The first start puts what it has replayed into a checkpoint.
        let once = host.after_kill();
        once.run(Log::replica(&once)).flatten().expect("opens");
        let twice = once.after_kill();
        let checked = twice.run(async {
            let log = Log::replica(&twice).await.expect("opens");
            log.shard.truncate(&log.partition, Offset(3)).await.expect("truncated");
            let open = log.partition.open_transaction(1).expect("reopened");
            assert_eq!(
                (open.first_offset, log.partition.producer_epoch(1)),
                (Offset(2), Some(1))
            );
            assert!(log.write((1, 1, 0)).await.expect("a retry").duplicate);
            let further = log.shard.truncate(&log.partition, Offset(1)).await;
            let is_refused = matches!(further, Err(ReadError::Storage(StorageError::Offline { .. })));
            assert_eq!(is_refused, is_checkpointed, "{further:?}");
        });
        checked.expect("ends");
    }
}

#[test]
fn a_follower_may_begin_inside_a_transaction() {
    let mut sent = Vec::new();
    run(async |host| {
        let leader = Log::sole(host).await;
        for (id, sequence) in [(1, 0), (2, 0), (2, 1)] {
            leader.write((id, 0, sequence)).await.expect("appended");
        }
        for id in [1, 2] {
            leader.end(marker(id, 0, Abort)).await.expect("appended");
        }
        sent = (leader.shard.batches_from(key(0), Offset(2), 1 << 20).await).expect("readable");
    });
    run(async |host| {
        let log = Log::replica(host).await.expect("opens");
        log.shard.restart_at(&log.partition, Offset(2)).await.expect("emptied");
        let permit = log.shard.admit(1000).await;
        log.shard.append_replicated(key(0), sent, permit).expect("appended");
        log.stable().await;
        for (high_watermark, stable) in [(4, 2), (5, 5)] {
            log.shard.advance_high_watermark(&log.partition, Offset(high_watermark));
            assert_eq!((log.stable().await, log.consume(Offset(2), 1).await), (stable, vec![]));
        }
    });
}

#[test]
fn a_core_transfer_carries_open_and_aborted_transactions() {
    run(async |host| {
        let recovered = recovery::recover(host, &config(0, 0), 2).await.expect("a new folder");
        let shards = open_shards(host, recovered.incarnation, 2).await.expect("opens");
        let on = |n: usize| Log {
            shard: shards[n].clone(),
            partition: shards[n].partition(&key(0)).expect("there"),
        };
        shards[0].add_partition(LogState::new(key(0)), LOG);
        let old = on(0);
        old.write((1, 0, 0)).await.expect("offset 0");
        old.write((2, 0, 0)).await.expect("offset 1");
        old.end(marker(1, 0, Abort)).await.expect("offset 2");
        old.shard.hold(&old.partition).expect("held");
        assert_refused!(old.end(marker(2, 0, Commit)), Storage(StorageError::InTransfer));
        let state = old.shard.persist(&old.partition).await.expect("written");
        shards[1].adopt(state, LOG).await.expect("adopted");
        old.shard.release(&key(0)).await.expect("released");
        let new = on(1);
        new.shard.resume(&new.partition);
        assert_eq!((new.stable().await, new.consume(Offset(0), 1).await), (1, vec![]));
        new.end(marker(2, 0, Commit)).await.expect("offset 3");
        new.write((3, 0, 0)).await.expect("offset 4");
        new.end(marker(3, 0, Abort)).await.expect("offset 5");
        assert_eq!((new.stable().await, new.consume(Offset(0), 1).await), (6, vec![1]));
    });
}

#[test]
fn a_replica_that_skips_batches_knows_their_retries_also_after_a_power_cut() {
    let mut retriable = Vec::new();
    run(async |host| {
        let leader = Log::sole(host).await;
        for producer in [(1, 0, 0), (2, 4, 0), (1, 0, 1), (2, 4, 1)] {
            leader.append(plain(producer, 1)).await.expect("appended");
        }
        retriable = leader.partition.retriable_below(Offset(3));
    });
    let host = run(async |host| {
        let log = Log::replica(host).await.expect("opens");
        log.shard.restart_at(&log.partition, Offset(3)).await.expect("emptied");
        (log.shard.adopt_producers(&log.partition, &retriable).await).expect("stored");
    });
    let host = host.after_power_cut(&mut SimRng::new(1));
    let retried = host.run(async {
        let (log, mut retried) = (Log::sole(&host).await, Vec::new());
        for producer in [(1, 0, 0), (1, 0, 1), (2, 4, 0), (2, 4, 1)] {
            let appended = log.append(plain(producer, 1)).await.expect("accepted");
            retried.push((appended.base_offset.0, appended.duplicate));
        }
        retried
    });
    assert_eq!(retried, Some(vec![(0, true), (2, true), (1, true), (3, false)]));
}

#[test]
fn the_batches_of_an_ended_transaction_are_not_handed_over_as_retriable() {
    run(async |host| {
        let leader = Log::sole(host).await;
        leader.write((1, 0, 0)).await.expect("offset 0");
        assert_eq!(leader.partition.retriable_below(Offset(1)).len(), 1);
        leader.end(marker(1, 0, Abort)).await.expect("offset 1");
        assert_eq!(leader.partition.retriable_below(Offset(2)).len(), 0);
    });
}
