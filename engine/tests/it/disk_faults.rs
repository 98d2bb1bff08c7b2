//! Failed reads, writes and flushes, and full disks, while a shard runs and at its start.

use std::{cell::RefCell, rc::Rc, time::Duration};

use crate::common::{
    LOG, append, append_one, append_some, config,
    history::{Model, verify_after_cut},
    key, open_shards, recover,
};
use bytes::Bytes;
use futures_lite::future;
use millrace_engine::{
    LeaderEpoch, Offset,
    device::Device,
    disk::sim::{Fault, SimHost, SimRng},
    format::layout::BLOCK,
    host::{Host, HostFile, OpenMode},
    kafka_batch::{self, NewRecord},
    log::{LogConfig, LogState},
    recovery,
    shard::{Partition, Shard, ShardConfig},
    sync::concurrently,
};

/// A shard in a new folder that checks the free space each second, and runs no pass by itself.
async fn open_with_housekeeping(host: &SimHost, config: ShardConfig) -> Shard<SimHost> {
    recovery::recover(host, &config, 1).await.expect("a new folder");
    let shard = Shard::open(host.clone(), config, Device::default())
        .await
        .expect("opened");
    let s = shard.clone();
    host.spawn(async move { s.run_commits().await });
    let s = shard.clone();
    host.spawn(async move { s.run_housekeeping().await });
    shard
}

#[test]
fn a_failed_journal_flush_takes_the_shard_offline_and_nothing_more_is_acknowledged() {
    let host = SimHost::new();
    host.run(async {
        let shard = append_some(&host, 3).await;
        host.inject(Fault::FlushError(0));
        append_one(&shard, 3).await.expect_err("its flush failed");
        append_one(&shard, 4).await.expect_err("the shard is offline");
        assert!(shard.offline_cause().is_some());
        shard.add_partition(LogState::new(key(1)), LOG);
        let added = shard.partition(&key(1)).expect("added");
        added.check_healthy().expect_err("others have to lead it, too");
        let records = shard.read(key(0), Offset(0), 1 << 20, true).await.expect("reads go on");
        assert_eq!(records.next_offset, Offset(3));
    })
    .expect("ends");
    let disk = host.after_kill();
    let recovered = recover(&disk, 1, "after a kill");
    assert_eq!(recovered.partitions[0].log_end(), Offset(3));
}

#[test]
fn a_full_disk_refuses_appends_until_space_is_free_again() {
    let host = SimHost::new();
    host.run(async {
        let shard = append_some(&host, 3).await;
        let s = shard.clone();
        host.spawn(async move { s.run_housekeeping().await });
        host.inject(Fault::Full(0));
        host.sleep(Duration::from_secs(2)).await;
        let refused = append_one(&shard, 3).await.expect_err("no room");
        assert!(refused.contains("disk is full"), "{refused}");
        let records = shard.read(key(0), Offset(0), 1 << 20, true).await.expect("reads go on");
        assert_eq!(records.next_offset, Offset(3));
        host.inject(Fault::Full(u64::MAX));
        host.sleep(Duration::from_secs(2)).await;
        assert_eq!(append_one(&shard, 3).await, Ok(Offset(3)));
    })
    .expect("ends");
}

#[test]
fn the_brokers_own_logs_may_use_the_space_that_is_kept_free() {
    let host = SimHost::new();
    host.run(async {
        let kept = 400 << 10;
        let config = ShardConfig {
            free_bytes_min: kept,
            ..config(0, 1)
        };
        let shard = open_with_housekeeping(&host, config).await;
        shard.add_partition(LogState::new(key(0)), LOG);
        let internal = LogConfig {
            is_internal: true,
            ..LOG
        };
        shard.add_partition(LogState::new(key(1)), internal);
        host.sleep(Duration::from_secs(2)).await;
        let free = async |bytes| {
            host.inject(Fault::Full(host.used() + bytes));
            host.sleep(Duration::from_secs(2)).await;
        };
        free(kept + (100 << 10)).await;
        append(&shard, 0, b"a client's").await.expect("room");
        free(kept / 2).await;
        append(&shard, 0, b"a client's").await.expect_err("no room");
        append(&shard, 1, b"a group's")
            .await
            .expect("that is what it is kept for");
        free(kept / 8).await;
        append(&shard, 1, b"a group's")
            .await
            .expect_err("a part is for metadata");
        free(kept / 2).await;
        append(&shard, 1, b"a group's").await.expect("room again");
    })
    .expect("ends");
}

#[test]
fn a_slow_pass_does_not_make_a_disk_with_room_seem_full() {
    let host = SimHost::new();
    host.run(async {
        let kept = 400 << 10;
        let config = ShardConfig {
            free_bytes_min: kept,
            journal_slot_bytes: 1 << 20,
            recent_bytes: 1 << 20,
            ..config(0, 1)
        };
        let shard = open_with_housekeeping(&host, config).await;
        shard.add_partition(LogState::new(key(0)), LOG);
        host.sleep(Duration::from_secs(2)).await;
        // The journal has 8 KiB for each batch, which leaves 80 KiB.
        host.inject(Fault::Full(host.used() + kept + (400 << 10)));
        host.sleep(Duration::from_secs(2)).await;
        for _ in 0..40 {
            append(&shard, 0, &[0; 5_000]).await.expect("room");
        }
        host.set_disk_latency(Duration::from_secs(1));
        let watching = async {
            loop {
                host.sleep(Duration::from_millis(100)).await;
                assert!(!shard.is_disk_full());
            }
        };
        future::or(shard.flush_all(), watching).await.expect("written");
    })
    .expect("ends");
}

#[test]
fn a_start_on_a_full_disk_empties_journal_files_that_are_not_needed() {
    let host = SimHost::new();
    host.run(async {
        let _shard = append_some(&host, 10).await;
        // Until the journal has all its files.
        host.sleep(Duration::from_secs(2)).await;
    })
    .expect("ends");
    let disk = host.after_kill();
    let full = disk.used();
    disk.inject(Fault::Full(full));
    disk.run(async {
        let keeps_room = ShardConfig {
            free_bytes_min: 200 << 10,
            ..config(0, 2)
        };
        let recovered = recovery::recover(&disk, &keeps_room, 1).await.expect("it starts");
        assert_eq!(
            (recovered.replayed, recovered.partitions[0].log_end()),
            (10, Offset(10))
        );
        let shard = Shard::open(disk.clone(), keeps_room, Device::default())
            .await
            .expect("opened");
        let s = shard.clone();
        disk.spawn(async move { s.run_commits().await });
        let s = shard.clone();
        disk.spawn(async move { s.run_housekeeping().await });
        for log in recovered.partitions {
            shard.add_partition(log, LOG);
        }
        disk.sleep(Duration::from_secs(5)).await;
        assert!(
            disk.used() < full,
            "the journal does not take back at once what was freed"
        );
        // More than one file of the journal has room for.
        shard.add_partition(LogState::new(key(9)), LOG);
        for _ in 0..40 {
            let appended = shard.append_metadata(key(9), LeaderEpoch(0), Bytes::from_static(b"news"));
            let end = appended.expect("there is space for metadata").end_offset;
            let log = shard.partition(&key(9)).expect("added");
            log.wait_durable(end).await.expect("durable");
        }
        append_one(&shard, 10).await.expect_err("no room");
        disk.inject(Fault::Full(u64::MAX));
        disk.sleep(Duration::from_secs(5)).await;
        assert_eq!(append_one(&shard, 10).await, Ok(Offset(10)));
        let records = shard.read(key(0), Offset(0), 1 << 20, true).await.expect("all of them");
        assert_eq!(records.next_offset, Offset(11));
        let (_, capacity) = shard.journal_usage();
        assert_eq!(capacity, 3 * (64 << 10), "it is whole again when there is room");
    })
    .expect("ends");
}

#[test]
fn a_start_on_a_full_disk_replays_the_journal_from_the_end_of_a_file() {
    // Some of these numbers of records fill a journal file, not the first, and are all that the
    // checkpoint has.
    for checkpointed in 25..=50 {
        let host = SimHost::new();
        host.run(async {
            let shard = append_some(&host, checkpointed).await;
            host.sleep(Duration::from_secs(2)).await;
            shard.flush_all().await.expect("written");
            for number in checkpointed..checkpointed + 5 {
                append_one(&shard, number).await.expect("acknowledged");
            }
        })
        .expect("ends");
        let disk = host.after_kill();
        disk.inject(Fault::Full(disk.used()));
        let recovered = disk.run(recovery::recover(&disk, &config(0, 2), 1)).expect("ends");
        match recovered {
            Ok(recovered) => assert_eq!(recovered.partitions[0].log_end(), Offset(checkpointed as i64 + 5)),
            // All journal files are needed.
            Err(error) if error.is_disk_full() => {}
            Err(error) => panic!("{checkpointed} records: {error}"),
        }
    }
}

#[test]
fn a_stop_on_a_full_disk_leaves_the_rest_to_the_next_start() {
    let host = SimHost::new();
    host.run(async {
        let shard = append_some(&host, 20).await;
        host.sleep(Duration::from_secs(2)).await;
        host.inject(Fault::Full(host.used()));
        shard.close().await.expect("what is acknowledged is in the journal");
    })
    .expect("ends");
    let disk = host.after_kill();
    let recovered = recover(&disk, 1, "after a kill");
    assert_eq!(recovered.partitions[0].log_end(), Offset(20));
}

/// Has a batch that fits no journal file meet a disk that another program has just filled. Three records are before
/// it. The cell gets the outcome of its append.
async fn long_batch_on_full_disk(host: &SimHost) -> (Shard<SimHost>, Rc<RefCell<Option<Result<Offset, String>>>>) {
    let shard = append_some(host, 3).await;
    host.sleep(Duration::from_secs(2)).await;
    host.inject(Fault::Full(host.used()));
    let outcome = Rc::new(RefCell::new(None));
    let told = Rc::clone(&outcome);
    let s = shard.clone();
    host.spawn(async move { drop(told.replace(Some(append(&s, 0, &vec![7; 62_000]).await))) });
    let s = shard.clone();
    host.spawn(async move { s.run_housekeeping().await });
    host.sleep(Duration::from_secs(5)).await;
    assert_eq!(*outcome.borrow(), None, "it is neither acknowledged nor given up");
    (shard, outcome)
}

#[test]
fn a_long_batch_waits_on_a_full_disk_and_its_partition_goes_on() {
    let host = SimHost::new();
    host.run(async {
        let (shard, outcome) = long_batch_on_full_disk(&host).await;
        let refused = append_one(&shard, 4).await.expect_err("no room");
        assert!(refused.contains("disk is full"), "{refused}");
        let failed = shard.flush_all().await.expect_err("no room");
        assert!(failed.is_disk_full(), "{failed}");
        host.inject(Fault::Full(u64::MAX));
        host.sleep(Duration::from_secs(4)).await;
        assert_eq!(outcome.take(), Some(Ok(Offset(3))));
        assert_eq!(append_one(&shard, 4).await, Ok(Offset(4)));
    })
    .expect("ends");
    for seed in 1..=4 {
        let recovered = recover(&host.after_power_cut(&mut SimRng::new(seed)), 1, seed);
        assert_eq!(recovered.partitions[0].log_end(), Offset(5));
    }
}

#[test]
fn a_long_batch_on_a_full_disk_holds_up_neither_a_core_transfer_nor_a_stop() {
    let host = SimHost::new();
    host.run(async {
        let (shard, _) = long_batch_on_full_disk(&host).await;
        let partition = shard.partition(&key(0)).expect("added");
        shard.hold(&partition).expect("it is healthy");
        assert!(shard.persist(&partition).await.is_err_and(|error| error.is_disk_full()));
        shard.resume(&partition);
        shard.close().await.expect("what is acknowledged is in the journal");
    })
    .expect("ends");
    let disk = host.after_kill();
    disk.inject(Fault::Full(u64::MAX));
    assert_eq!(recover(&disk, 1, "after a stop").partitions[0].log_end(), Offset(3));
}

#[test]
fn the_deletion_of_its_topic_ends_the_wait_of_a_long_batch_on_a_full_disk() {
    let host = SimHost::new();
    host.run(async {
        let (shard, outcome) = long_batch_on_full_disk(&host).await;
        shard.remove_partition(&key(0), false);
        host.sleep(Duration::from_secs(2)).await;
        assert!(outcome.take().is_some_and(|outcome| outcome.is_err()));
        host.inject(Fault::Full(u64::MAX));
        shard.flush_all().await.expect("nothing waits any more");
    })
    .expect("ends");
}

#[test]
fn a_full_disk_during_write_back_loses_nothing() {
    let host = SimHost::new();
    host.run(async {
        let shard = append_some(&host, 20).await;
        let used = host.used();
        host.inject(Fault::Full(used));
        shard.flush_all().await.expect_err("no room for the segment");
        let records = shard.read(key(0), Offset(0), 1 << 20, true).await.expect("from memory");
        assert_eq!(records.next_offset, Offset(20));
        host.inject(Fault::Full(u64::MAX));
        shard.flush_all().await.expect("room again");
    })
    .expect("ends");
    let disk = host.after_kill();
    let recovered = recover(&disk, 1, "after a kill");
    assert_eq!((recovered.replayed, recovered.partitions[0].log_end()), (0, Offset(20)));
}

#[test]
fn a_segment_that_cannot_be_written_takes_only_its_partition_offline() {
    let host = SimHost::new();
    host.run(async {
        let shard = append_some(&host, 5).await;
        shard.add_partition(LogState::new(key(1)), LOG);
        // The next write is to the segment of partition 0.
        host.inject(Fault::WriteError(0));
        shard.flush_all().await.expect("the pass goes on without it");
        append_one(&shard, 5).await.expect_err("offline");
        let records = shard.read(key(0), Offset(0), 1 << 20, true).await.expect("reads go on");
        assert_eq!(records.next_offset, Offset(5));
        assert!(shard.offline_cause().is_none());
    })
    .expect("ends");
    let disk = host.after_kill();
    let recovered = recover(&disk, 1, "after a kill");
    assert_eq!(
        recovered.partitions[0].log_end(),
        Offset(5),
        "what was acknowledged is still in the journal"
    );
}

#[test]
fn what_an_offline_partition_has_in_the_journal_survives_a_full_disk() {
    let host = SimHost::new();
    host.run(async {
        let shard = append_some(&host, 0).await;
        shard.add_partition(LogState::new(key(1)), LOG);
        for n in 0..8 {
            append(&shard, 0, &[n; 3_000]).await.expect("acknowledged");
        }
        host.inject(Fault::WriteError(0));
        shard.flush_all().await.expect("the pass goes on without it");
        append(&shard, 1, b"other").await.expect("acknowledged");
        host.inject(Fault::Full(host.used()));
        for _ in 0..12 {
            shard.flush_all().await.expect_err("no room for the other's segment");
        }
        host.inject(Fault::Full(u64::MAX));
        shard.flush_all().await.expect("room again");
        assert_eq!(shard.offline_cause(), None);
    })
    .expect("ends");
    let disk = host.after_kill();
    let recovered = recover(&disk, 1, "after a kill");
    let ends: Vec<Offset> = recovered.partitions.iter().map(LogState::log_end).collect();
    assert_eq!(ends, [Offset(8), Offset(1)]);
}

#[test]
fn a_failed_flush_loses_nothing_acknowledged_whichever_task_wrote_it() {
    let bytes = |len| {
        let record = NewRecord {
            value: Some(vec![7_u8; len].into()),
            ..NewRecord::default()
        };
        kafka_batch::build(&[record], (-1, -1, -1))
    };
    for (delay, nth) in (0..16_u64).flat_map(|delay| (0..24).map(move |nth| (delay, nth))) {
        let (host, model) = (SimHost::new(), Rc::new(RefCell::new(Model::default())));
        host.run(async {
            let recovered = recovery::recover(&host, &config(0, 0), 1).await.expect("a new folder");
            let config = ShardConfig {
                sync_all_min: if delay.is_multiple_of(2) { 1 } else { usize::MAX },
                ..config(0, recovered.incarnation)
            };
            let shard = Shard::open(host.clone(), config, Device::default())
                .await
                .expect("opened");
            let s = shard.clone();
            host.spawn(async move { s.run_commits().await });
            for p in 0..4 {
                shard.add_partition(LogState::new(key(p)), LOG);
                for _ in 0..3 {
                    let acknowledged = Model::append(&model, &shard, p, bytes(500)).await.expect("healthy");
                    acknowledged.await;
                }
            }
            // The journal's other files are allocated meanwhile.
            host.sleep(Duration::from_millis(50)).await;
            host.inject(Fault::FlushError(nth));
            let s = shard.clone();
            host.spawn(async move {
                let _ = s.flush_all().await;
            });
            for _ in 0..delay {
                host.yield_now().await;
            }
            // These go straight to the segment that write-back writes to.
            for _ in 0..6 {
                let Ok(acknowledged) = Model::append(&model, &shard, 0, bytes(20_000)).await else {
                    break;
                };
                host.spawn(acknowledged);
                host.yield_now().await;
            }
            host.sleep(Duration::from_secs(1)).await;
        });
        verify_after_cut(&host, &model.borrow(), delay, nth);
    }
}

#[test]
fn a_failed_flush_of_the_file_system_leaves_no_hole_in_the_journal() {
    let relaxed = LogConfig {
        flush_messages: i64::MAX,
        ..LOG
    };
    for (delay, nth) in (0..20_u64).flat_map(|delay| (0..8).map(move |nth| (delay, nth))) {
        let host = SimHost::new();
        let acknowledged = host.run(async {
            let recovered = recovery::recover(&host, &config(0, 0), 1).await.expect("a new folder");
            let config = ShardConfig {
                sync_all_min: 1,
                ..config(0, recovered.incarnation)
            };
            let shard = Shard::open(host.clone(), config, Device::default())
                .await
                .expect("opened");
            let s = shard.clone();
            host.spawn(async move { s.run_commits().await });
            let mut acknowledged = [0_i64; 2];
            for (p, log) in [(0, LOG), (1, LOG), (2, relaxed)] {
                shard.add_partition(LogState::new(key(p)), log);
                append(&shard, p, b"before").await.expect("healthy");
            }
            host.sleep(Duration::from_millis(50)).await;
            host.inject(Fault::FlushError(nth));
            let unflushed = async {
                for _ in 0..delay {
                    host.yield_now().await;
                }
                let _ = append(&shard, 2, b"meanwhile").await;
            };
            let _ = future::zip(shard.flush_all(), unflushed).await;
            for (p, acknowledged) in acknowledged.iter_mut().enumerate() {
                *acknowledged = 1 + i64::from(append(&shard, p as u32, b"after").await.is_ok());
            }
            acknowledged
        });
        let acknowledged = acknowledged.expect("ends").map(Offset);
        let disk = host.after_kill();
        let recovered = recover(&disk, 1, format_args!("delay {delay}, flush {nth}"));
        for (log, acknowledged) in recovered.partitions.iter().zip(acknowledged) {
            assert!(log.log_end() >= acknowledged, "delay {delay}, flush {nth}: {}", log.key);
        }
    }
}

#[test]
fn a_failed_flush_by_the_timer_stops_the_journal() {
    let relaxed = LogConfig {
        flush_messages: i64::MAX,
        flush_ms: 50,
        ..LOG
    };
    let record = || kafka_batch::build(&[NewRecord::default()], (-1, -1, -1));
    for (unflushed, delay) in (1..=8_u64).flat_map(|unflushed| (0..4).map(move |delay| (unflushed, delay))) {
        let (host, model) = (SimHost::new(), Rc::new(RefCell::new(Model::default())));
        host.run(async {
            let shard = append_some(&host, 0).await;
            shard.add_partition(LogState::new(key(1)), relaxed);
            for p in std::iter::once(0).chain((0..unflushed).map(|_| 1)) {
                let acknowledged = Model::append(&model, &shard, p, record()).await.expect("healthy");
                acknowledged.await;
            }
            host.sleep(Duration::from_millis(50)).await;
            host.inject(Fault::FlushError(0));
            for _ in 0..delay {
                host.yield_now().await;
            }
            // These are written and flushed while the timer's flush is under way.
            for _ in 0..6 {
                let Ok(acknowledged) = Model::append(&model, &shard, 0, record()).await else {
                    break;
                };
                host.spawn(acknowledged);
                host.yield_now().await;
            }
            host.sleep(Duration::from_secs(1)).await;
            assert!(shard.offline_cause().is_some());
        })
        .expect("ends");
        // The failed flush has lost what was acknowledged without one.
        model.borrow_mut().acked_end.remove(&1);
        for cut in [0, 1] {
            verify_after_cut(&host, &model.borrow(), unflushed * 4 + delay, cut);
        }
    }
}

#[test]
fn what_an_offline_partition_keeps_in_memory_does_not_keep_that_of_others() {
    let host = SimHost::new();
    host.run(async {
        let shard = append_some(&host, 0).await;
        shard.add_partition(LogState::new(key(1)), LOG);
        append_one(&shard, 0).await.expect("appended");
        host.inject(Fault::WriteError(0));
        shard.flush_all().await.expect("the pass goes on without it");
        append_one(&shard, 1).await.expect_err("offline");
        // One after the other, then as many as the queue takes.
        for at_once in [1, 40] {
            let appends = (0..3_000).map(|_| append(&shard, 1, &[7; 3_000]));
            let appended = concurrently(at_once, appends).await;
            assert!(
                appended.iter().all(Result::is_ok),
                "others go on: {:?}",
                appended.last()
            );
        }
        let [_, recent, _] = shard.memory();
        assert!(recent.used < 2 * recent.limit, "{recent:?}");
    })
    .expect("ends");
}

#[test]
fn partitions_that_fail_one_after_the_other_do_not_take_a_full_journal_offline() {
    let mut failed = [0; 2];
    for (first_fails, nth) in [true, false]
        .into_iter()
        .flat_map(|first| (0..60).map(move |nth| (first, nth)))
    {
        let host = SimHost::new();
        host.run(async {
            let shard = append_some(&host, 0).await;
            for n in 0..2 {
                append(&shard, 0, &[n; 3_000]).await.expect("acknowledged");
            }
            if first_fails {
                host.inject(Fault::WriteError(0));
            }
            shard.flush_all().await.expect("the pass goes on without it");
            // Each has a small part of what fills the journal, so that there is room for it once more.
            (1..9).for_each(|p| shard.add_partition(LogState::new(key(p)), LOG));
            host.inject(Fault::WriteError(nth));
            let appends = (0..2_000).map(|n| append(&shard, 1 + n % 8, &[7; 1_000]));
            concurrently(40, appends).await;
            host.sleep(Duration::from_secs(30)).await;
            let cause = shard.offline_cause();
            assert!(
                cause.as_ref().is_none_or(|c| !c.contains("no room")),
                "write {nth}: {cause:?}"
            );
            let is_offline = |p: &Rc<_>| Partition::check_healthy(p).is_err();
            let offline = shard.partitions().iter().filter(|p| is_offline(p)).count();
            let expected = 1 + usize::from(first_fails);
            failed[usize::from(first_fails)] += usize::from(cause.is_none() && offline == expected);
        })
        .expect("ends");
    }
    assert!(
        failed.iter().all(|times| *times > 5),
        "a partition failed {failed:?} times"
    );
}

#[test]
fn a_segment_that_cannot_be_read_takes_its_partition_offline_for_appends_only() {
    let host = SimHost::new();
    host.run(async {
        let shard = append_some(&host, 0).await;
        for n in 0..30 {
            append(&shard, 0, &[n; 3_000]).await.expect("appended");
        }
        shard.close().await.expect("closed");
    })
    .expect("ends");
    let host = host.after_kill();
    let segments: Vec<_> = (host.files().into_iter())
        .filter(|p| p.extension().is_some_and(|e| e == "segment"))
        .collect();
    assert!(segments.len() > 1);
    host.run(async {
        host.remove_file(&segments[0]).await.expect("removed");
        let recovered = recovery::recover(&host, &config(0, 0), 1)
            .await
            .expect("it is not read");
        let shard = open_shards(&host, recovered.incarnation, 1)
            .await
            .expect("opens")
            .remove(0);
        for state in recovered.partitions {
            shard.add_partition(state, LOG);
        }
        shard.add_partition(LogState::new(key(1)), LOG);
        append_one(&shard, 30).await.expect("nothing is known of it yet");
        shard.read(key(0), Offset(0), 1_000, true).await.expect_err("gone");
        append_one(&shard, 31).await.expect_err("offline");
        let sound = shard
            .read(key(0), Offset(29), 1 << 20, true)
            .await
            .expect("the rest can be read");
        assert_eq!(sound.next_offset, Offset(31));
        append(&shard, 1, b"other").await.expect("others go on");
    })
    .expect("ends");
}

#[test]
fn records_before_a_block_that_cannot_be_read_can_be_read() {
    let host = SimHost::new();
    host.run(async {
        let shard = append_some(&host, 0).await;
        for n in 0..8 {
            append(&shard, 0, &[n; 3_000]).await.expect("appended");
        }
        shard.close().await.expect("closed");
    })
    .expect("ends");
    let host = host.after_kill();
    let files = host.files();
    let segment = files.iter().find(|p| p.extension().is_some_and(|e| e == "segment"));
    host.spoil_block(segment.expect("there"), 4 * BLOCK);
    host.run(async {
        let recovered = recovery::recover(&host, &config(0, 0), 1).await.expect("sound");
        let shard = (open_shards(&host, recovered.incarnation, 1).await.expect("opens")).remove(0);
        for state in recovered.partitions {
            shard.add_partition(state, LOG);
        }
        let before = shard.read(key(0), Offset(0), 1 << 20, true).await.expect("sound");
        assert!(before.next_offset > Offset(1), "{:?}", before.next_offset);
        shard
            .read(key(0), before.next_offset, 1 << 20, true)
            .await
            .expect_err("unreadable");
    })
    .expect("ends");
}

#[test]
fn a_failed_flush_of_the_file_system_is_reported_to_every_shard_and_to_each_file_that_it_has_lost() {
    let host = SimHost::new();
    let other = host.for_shard();
    let flushes = async {
        let file = other.open("/file".as_ref(), OpenMode::Create).await.expect("a file");
        file.write_at(other.buffer(4_096), 0).await.expect("a write");
        host.inject(Fault::FlushError(0));
        let mut failed = Vec::new();
        for _ in 0..2 {
            failed.push([host.sync_all().await, other.sync_all().await, file.flush().await].map(|r| r.is_err()));
        }
        failed
    };
    assert_eq!(host.run(flushes).expect("it ends"), [[true; 3], [false; 3]]);
}
