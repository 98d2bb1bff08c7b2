//! One case for each rule of compaction.

use std::{cell::Cell, rc::Rc, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_lite::future;
use millrace_engine::{
    Offset, ReadError, StorageError,
    compaction::{CleanError, CompactionConfig, Need, Pass},
    disk::sim::{Fault, SimHost},
    host::Host,
    kafka_batch::Outcome,
    log::{LogConfig, LogState},
    recovery::{self, salvage::Salvage},
    segment::{partition_dir, segment_path},
};

use super::{CONFIG, Log, Reversing, SMALL, Writer, files, formats::write_file, model::ModelRecord, pass};
use crate::common::{Plain, after_cut, config, key, open_shards};

impl Log {
    /// Appends a batch: `a=1` is a value, `a` a tombstone, `=1` a record without a key. A record's
    /// timestamp is its offset.
    async fn put_by(&self, records: &str, by: Writer) {
        let field = |text: &str| Bytes::copy_from_slice(text.as_bytes());
        let entry = |(timestamp, record): (i64, &str)| {
            let (key, value) = record.split_once('=').map_or((record, None), |(k, v)| (k, Some(v)));
            ModelRecord {
                key: (!key.is_empty()).then(|| field(key)),
                value: value.map(field),
                timestamp,
            }
        };
        let numbered = (self.partition.status().log_end.0..).zip(records.split(' '));
        self.write(&numbered.map(entry).collect::<Vec<_>>(), by).await;
    }

    /// Appends each of some batches.
    pub(super) async fn put(&self, batches: &[&str]) {
        for records in batches {
            self.put_by(records, Writer::default()).await;
        }
    }

    /// Appends so many values of 1,000 bytes, under so many keys.
    async fn fill(&self, count: usize, keys: usize) {
        for n in 0..count {
            self.put(&[&format!("{}={n:01000}", n % keys)]).await;
        }
    }

    /// The offsets of the records that are left after a pass.
    async fn left_after(&self, pass: Pass<'_>) -> Vec<i64> {
        self.clean(pass).await.expect("cleans");
        self.consume().await.offsets()
    }

    fn need(&self, config: CompactionConfig, removable_below: Offset) -> Need {
        self.shard.cleaning_need(&self.partition, &config, removable_below)
    }

    fn segments(&self) -> usize {
        self.partition.with_state(|state| state.segments().len())
    }
}

pub(super) fn with_log(test: impl AsyncFnOnce(&SimHost, Log)) -> SimHost {
    let host = SimHost::new();
    host.run(async { test(&host, Log::open(&host).await).await })
        .expect("ends");
    host
}

/// Moves the clock past the horizons that were set so far.
fn expire(host: &SimHost) {
    host.advance(Duration::from_millis(CONFIG.delete_retention_ms as u64));
}

fn compressed(codec: i16) -> Writer {
    Writer {
        codec,
        ..Writer::default()
    }
}

fn in_transaction(id: i64, sequence: i32) -> Writer {
    Writer {
        codec: 0,
        producer: Some((id, sequence)),
        is_transactional: true,
    }
}

#[test]
fn a_tombstone_goes_after_its_horizon_once_all_replicas_have_cleaned_it() {
    with_log(async |host, log| {
        log.put(&["a=1 b=1 =1", "a", "c=1"]).await;
        // The horizon begins with the first pass, however old the tombstone is.
        expire(host);
        let report = log.clean(pass()).await.expect("cleans");
        assert_eq!((report.removed_records, report.keyless_records, report.keys), (1, 1, 3));
        assert_eq!(log.left_after(pass()).await, [1, 2, 3, 4]);
        assert_eq!(log.consume().await.records[&3].timestamp, 3);
        assert!(!log.need(CONFIG, Offset::MAX).is_due);

        expire(host);
        let held = log.need(CONFIG, Offset(3));
        assert!(held.is_held_back && !held.is_due);
        let removable_below = Offset(3);
        assert_eq!(
            log.left_after(Pass {
                removable_below,
                ..pass()
            })
            .await,
            [1, 2, 3, 4]
        );
        assert!(log.need(CONFIG, Offset(4)).is_due);
        assert_eq!(log.left_after(pass()).await, [1, 2, 4]);
        assert!(!log.need(CONFIG, Offset::MAX).is_due);
    });
}

#[test]
fn a_tombstone_that_ends_the_log_stays_until_a_committed_batch_follows() {
    with_log(async |host, log| {
        log.put(&["a=1 b=1 c=1", "b c"]).await;
        log.shard.set_replicated(&log.partition, true);
        assert_eq!(log.left_after(pass()).await, [0, 3, 4]);
        expire(host);
        assert_eq!(log.left_after(pass()).await, [0, 4]);
        assert!(!log.need(CONFIG, Offset::MAX).is_due && !log.need(CONFIG, Offset(0)).is_held_back);

        log.put(&["d=1"]).await;
        assert_eq!(log.left_after(pass()).await, [0, 4], "the next batch may be truncated");
        log.shard.advance_high_watermark(&log.partition, Offset(6));
        assert_eq!(log.left_after(pass()).await, [0, 5]);
    });
}

#[test]
fn aborted_records_replace_nothing_and_markers_go_after_their_horizon() {
    with_log(async |host, log| {
        log.put_by("a=1", in_transaction(1, 0)).await;
        log.end_transaction(1, Outcome::Commit).await;
        log.put_by("a=2", in_transaction(1, 1)).await;
        log.end_transaction(1, Outcome::Abort).await;
        // The key of a commit marker.
        log.put(&["\0\0\0\u{1}=1", "z=1"]).await;
        assert_eq!(log.left_after(pass()).await, [0, 4, 5]);
        assert_eq!(log.consume().await.markers, [1, 3]);
        expire(host);
        assert_eq!(log.left_after(pass()).await, [0, 4, 5]);
        assert_eq!(log.consume().await.markers, [0; 0]);

        // A new replica meets no transaction that lacks its marker, and knows the producer.
        let follower = Log::add(&log.shard, LogState::new(key(1)));
        log.replicate_to(&follower, Offset(6)).await;
        assert_eq!(follower.consume().await, log.consume().await);
        let sequences = follower
            .partition
            .with_state(|s| s.producers.iter().map(|p| p.1.last_sequence()).collect::<Vec<_>>());
        assert_eq!(sequences, [1]);
    });
}

#[test]
fn a_pass_stops_before_an_open_transaction_and_the_minimum_lag() {
    with_log(async |host, log| {
        log.put(&["a=1", "a=2"]).await;
        let min_lag_ms = host.now_ms() + 1_000_000;
        let config = CompactionConfig { min_lag_ms, ..CONFIG };
        assert_eq!(log.left_after(Pass { config, ..pass() }).await, [0, 1]);
        log.put_by("a=3", in_transaction(1, 0)).await;
        assert_eq!(log.left_after(pass()).await, [1]);
        assert_eq!(log.partition.cleaned_to(), Offset(2));
    });
}

#[test]
fn a_pass_is_due_by_the_dirty_ratio_or_the_maximum_lag() {
    with_log(async |host, log| {
        log.fill(60, 60).await;
        assert!(log.need(CONFIG, Offset::MAX).is_due);
        let report = log.clean(pass()).await.expect("cleans");
        assert_eq!(report.written_bytes, 0, "a segment that loses nothing is not written");
        log.fill(20, 60).await;
        let config = CompactionConfig {
            max_lag_ms: 500_000,
            ..CONFIG
        };
        let (need, segments) = (log.need(config, Offset::MAX), log.segments());
        assert!(need.dirty_bytes > 0 && !need.is_due, "{need:?}");
        expire(host);
        let need = log.need(config, Offset::MAX);
        assert!(need.is_due && need.overdue_ms >= 500_000, "{need:?}");
        assert_eq!(log.segments(), segments + 1, "the active segment is closed");
    });
}

#[test]
fn a_batch_that_cannot_be_opened_keeps_later_tombstones_until_its_values_are_gone() {
    with_log(async |host, log| {
        log.put(&["x"]).await;
        log.put_by("a=1", compressed(2)).await;
        log.put(&["a", "z=1"]).await;
        assert_eq!(log.clean(pass()).await.expect("cleans").unopened_batches, 1);
        expire(host);
        assert_eq!(log.left_after(pass()).await, [1, 2, 3]);
        let need = log.need(CONFIG, Offset::MAX);
        assert!(need.has_unopened && !need.is_due);
        assert_eq!(log.partition.wholly_cleaned_to(), Offset(1));

        let opening = || Pass {
            codecs: Arc::new(Reversing { opens_all: true }),
            ..pass()
        };
        assert_eq!(log.left_after(opening()).await, [1, 2, 3]);
        assert_eq!(log.left_after(opening()).await, [2, 3]);
        assert_eq!(log.partition.wholly_cleaned_to(), Offset(4));
        expire(host);
        assert_eq!(log.left_after(opening()).await, [3]);
    });
}

#[test]
fn a_batch_that_would_grow_too_much_stays_as_it_is() {
    with_log(async |host, log| {
        log.put_by("a=1 b=1", compressed(3)).await;
        log.put(&["a", "z=1"]).await;
        log.clean(pass()).await.expect("cleans");
        expire(host);
        assert_eq!(log.left_after(pass()).await, [0, 1, 2, 3]);
    });
}

#[test]
fn a_map_smaller_than_a_batch_still_cleans_everything() {
    with_log(async |_, log| {
        let batch = (0..30).map(|n| format!("{n}=1")).collect::<Vec<_>>().join(" ");
        log.put(&[&batch, &batch]).await;
        let mut passes = 1;
        while log
            .clean(Pass { map_bytes: 0, ..pass() })
            .await
            .expect("cleans")
            .is_map_full
        {
            passes += 1;
        }
        assert_eq!(passes, 60_usize.div_ceil(7));
        assert_eq!(log.consume().await.offsets(), Vec::from_iter(30..60));
    });
}

#[test]
fn small_segments_are_merged_and_retention_removes_their_files() {
    with_log(async |host, log| {
        log.fill(100, 3).await;
        log.clean(pass()).await.expect("cleans");
        assert_eq!(log.left_after(pass()).await, [97, 98, 99]);
        assert_eq!((log.segments(), files(host).len()), (2, 2), "{:?}", files(host));
        let found = log.shard.find_time(key(0), 5, &Plain).await.expect("readable");
        assert_eq!(found.map(|f| f.offset), Some(Offset(97)));
        let latest = log.shard.find_max_timestamp(key(0), &Plain).await.expect("readable");
        assert_eq!(latest.map(|f| f.offset), Some(Offset(99)));
        log.shard
            .delete_records(&log.partition, Offset(100))
            .await
            .expect("deleted");
        assert_eq!(files(host), [""; 0]);
    });
}

#[test]
fn batches_larger_than_a_read_are_cleaned() {
    with_log(async |_, log| {
        log.partition.set_config(LogConfig {
            segment_bytes: 1 << 30,
            ..SMALL
        });
        let value = "v".repeat(700_000);
        let batches = [
            format!("a={value}"),
            format!("a={value} b={value} c={value}"),
            "b=1".to_owned(),
        ];
        log.put(&batches.each_ref().map(String::as_str)).await;
        assert_eq!(log.left_after(pass()).await, [1, 3, 4]);
    });
}

#[test]
fn a_follower_that_ends_in_a_gap_serves_it_and_refuses_truncation_after_a_restart() {
    let host = with_log(async |_, log| {
        let leader = Log::add(&log.shard, LogState::new(key(1)));
        leader.put(&["b=1", "a=1", "a=2", "c=1", "a=3"]).await;
        leader.replicate_to(&log, Offset(2)).await;
        leader.clean(pass()).await.expect("cleans");
        leader.replicate_to(&log, Offset(3)).await;
        assert_eq!(log.consume().await.offsets(), [0, 1]);
        let filler = log.shard.read(key(0), Offset(2), 1_000, true).await.expect("readable");
        assert_eq!((filler.bytes.len(), filler.next_offset), (61, Offset(3)));
        leader.replicate_to(&log, Offset(5)).await;
    });
    let host = host.after_kill();
    let restarted = host.run(async {
        let mut recovered = recovery::recover(&host, &config(0, 0), 1).await.expect("sound");
        let shards = open_shards(&host, recovered.incarnation, 1).await.expect("opens");
        for mut state in recovered.partitions.drain(..) {
            state.forget_high_watermark();
            let log = Log::add(&shards[0], state);
            log.shard.set_replicated(&log.partition, true);
            let refused = log.shard.truncate(&log.partition, Offset(4)).await;
            assert!(
                matches!(refused, Err(ReadError::Storage(StorageError::Offline { .. }))),
                "{refused:?}"
            );
        }
    });
    restarted.expect("ends");
}

#[test]
fn a_log_that_is_emptied_forgets_its_generations() {
    let host = with_log(async |host, log| {
        log.fill(30, 3).await;
        log.clean(pass()).await.expect("cleans");
        log.shard.restart_at(&log.partition, Offset(0)).await.expect("emptied");
        assert_eq!((files(host).len(), log.partition.cleaned_to()), (0, Offset(0)));
        log.put(&["a=1", "a=2"]).await;
    });
    let host = host.after_kill();
    let offsets = host.run(async { Log::open(&host).await.consume().await.offsets() });
    assert_eq!(offsets, Some(vec![0, 1]));
}

#[test]
fn a_failed_write_or_flush_of_a_pass_loses_nothing() {
    let (mut failed, mut stayed_healthy) = (0, 0);
    for fault in (0..12).flat_map(|n| [Fault::WriteError(n), Fault::FlushError(n)]) {
        let host = with_log(async |host, log| {
            log.fill(30, 3).await;
            log.shard.flush_all().await.expect("written");
            host.inject(fault);
            if log.clean(pass()).await.is_err() {
                failed += 1;
                stayed_healthy += usize::from(log.partition.check_healthy().is_ok());
            }
            assert!(log.consume().await.offsets().ends_with(&[27, 28, 29]), "{fault:?}");
            assert!(files(host).iter().all(|file| !file.ends_with(".cleaning")), "{fault:?}");
        });
        let (host, _) = after_cut(&host, 1, 1);
        let offsets = host.run(async { Log::open(&host).await.left_after(pass()).await });
        assert_eq!(offsets, Some(vec![27, 28, 29]), "{fault:?}");
    }
    assert!(failed >= 10 && stayed_healthy == failed, "{stayed_healthy} of {failed}");
}

#[test]
fn a_full_disk_ends_the_pass_and_not_the_partition() {
    with_log(async |host, log| {
        log.fill(40, 20).await;
        log.shard.flush_all().await.expect("written");
        host.sleep(Duration::from_millis(50)).await;
        let fills_disk = || {
            if files(host).iter().any(|file| file.ends_with(".cleaning")) {
                host.inject(Fault::Full(host.used()));
            }
            true
        };
        let full = log
            .clean(Pass {
                is_wanted: &fills_disk,
                ..pass()
            })
            .await;
        assert!(matches!(full, Err(CleanError::DiskFull)), "{full:?}");
        assert_eq!(log.consume().await.records.len(), 40);
        host.inject(Fault::Full(u64::MAX));
        assert_eq!(log.left_after(pass()).await, Vec::from_iter(20..40));
    });
}

#[test]
fn segments_behind_one_that_does_not_fit_are_cleaned_and_keep_their_tombstones_and_markers() {
    // The small map is full before the end of the first segment.
    for map_bytes in [1 << 20, 0] {
        let host = with_log(async |host, log| {
            let pass = || Pass { map_bytes, ..pass() };
            let segments_of = |segment_bytes| log.partition.set_config(LogConfig { segment_bytes, ..SMALL });
            segments_of(1 << 20);
            log.put(&["deleted=1"]).await;
            log.put_by("aborted=1", in_transaction(1, 0)).await;
            for n in 0..10 {
                log.put(&[&format!("live{n}={}", "v".repeat(40_000))]).await;
            }
            segments_of(SMALL.segment_bytes);
            log.put(&["deleted"]).await;
            log.end_transaction(1, Outcome::Abort).await;
            log.fill(30, 3).await;
            log.shard.flush_all().await.expect("written");
            host.sleep(Duration::from_millis(50)).await;
            // Write-back holds no space now, so this is all the room of the cleaner.
            host.inject(Fault::Full(host.used() + 300_000));

            let live = || (2..12).chain(41..44);
            for _ in 0..3 {
                let full = log.clean(pass()).await;
                assert!(matches!(full, Err(CleanError::DiskFull)), "{full:?}");
                let read = log.consume().await;
                assert_eq!(read.offsets(), Vec::from_iter((0..1).chain(2..13).chain(41..44)));
                assert_eq!((read.markers, log.partition.cleaned_to()), (vec![13], Offset(0)));
                expire(host);
            }

            host.inject(Fault::Full(u64::MAX));
            while log.clean(pass()).await.expect("cleans").is_map_full {}
            assert!(log.consume().await.records.contains_key(&12), "its horizon begins now");
            expire(host);
            assert_eq!(log.left_after(pass()).await, Vec::from_iter(live()));
        });
        let host = host.after_kill();
        let count = host.run(async { Log::open(&host).await.consume().await.records.len() });
        assert_eq!(count, Some(13));
    }
}

#[test]
fn a_pass_ends_at_any_step_when_it_is_not_wanted_or_the_shard_stops() {
    with_log(async |host, log| {
        log.fill(30, 3).await;
        for allowed in 0.. {
            let asked = Cell::new(0);
            let is_wanted = || asked.replace(asked.get() + 1) != allowed;
            match log
                .clean(Pass {
                    is_wanted: &is_wanted,
                    ..pass()
                })
                .await
            {
                Err(CleanError::Interrupted) => {}
                Ok(_) => break,
                Err(error) => panic!("{error}"),
            }
            assert!(files(host).len() <= 2 * log.segments(), "{:?}", files(host));
        }
        assert_eq!(log.consume().await.offsets(), [27, 28, 29]);
        log.shard.close().await.expect("closes");
        assert!(matches!(log.clean(pass()).await, Err(CleanError::Interrupted)));
    });
}

#[test]
fn a_truncation_ends_a_pass() {
    with_log(async |host, log| {
        log.fill(30, 3).await;
        log.shard.set_replicated(&log.partition, true);
        let slow = Pass {
            bytes_per_second: 1_000,
            ..pass()
        };
        let disturb = async {
            host.sleep(Duration::from_secs(10)).await;
            log.put(&["a=1"]).await;
            log.shard.truncate(&log.partition, Offset(30)).await.expect("truncated");
        };
        let (cleaned, ()) = future::zip(log.clean(slow), disturb).await;
        assert!(matches!(cleaned, Err(CleanError::Interrupted)), "{cleaned:?}");
        assert_eq!(log.left_after(pass()).await, [27, 28, 29]);
    });
}

#[test]
fn a_pass_runs_to_its_end_whenever_retention_deletes_its_segments() {
    // Without retention the pass maps keys for about 7 s, and then filters for about 15 s.
    for (began_ms, log_start) in (0..15_000).step_by(700).flat_map(|ms| [(ms, 25), (ms, 50)]) {
        with_log(async |host, log| {
            log.fill(50, 3).await;
            let slow = Pass {
                bytes_per_second: 10_000,
                ..pass()
            };
            let retain = async {
                host.sleep(Duration::from_millis(began_ms)).await;
                for to in [log_start / 2, log_start] {
                    log.shard
                        .delete_records(&log.partition, Offset(to))
                        .await
                        .expect("deleted");
                    host.sleep(Duration::from_secs(1)).await;
                }
            };
            let (cleaned, ()) = future::zip(log.clean(slow), retain).await;
            assert_eq!(cleaned.expect("cleans").cleaned_to, Offset(50), "at {began_ms} ms");
            let left = log.consume().await.offsets();
            assert_eq!(left, Vec::from_iter(log_start.max(47)..50), "at {began_ms} ms");
            assert!(files(host).len() <= 2 * log.segments(), "{:?}", files(host));
        });
    }
}

#[test]
fn readers_that_begin_at_any_moment_of_a_pass_find_the_last_values() {
    with_log(async |host, log| {
        log.fill(100, 40).await;
        // The first pass drops the batches from memory, and the second merges their segments.
        for _ in 0..2 {
            let (is_over, reading) = (Cell::new(false), Rc::new(Cell::new(0)));
            let cleaning = async {
                log.clean(pass()).await.expect("cleans");
                is_over.set(true);
            };
            let starting = async {
                while !is_over.get() || reading.get() > 0 {
                    let (log, reading) = (log.clone(), Rc::clone(&reading));
                    if !is_over.get() {
                        reading.update(|n| n + 1);
                        host.spawn(async move {
                            let found = log.shard.find_time(key(0), 70, &Plain).await.expect("readable");
                            assert_eq!(found.map(|f| f.offset), Some(Offset(70)));
                            assert!(log.consume().await.offsets().ends_with(&Vec::from_iter(60..100)));
                            reading.update(|n| n - 1);
                        });
                    }
                    for _ in 0..4 {
                        future::yield_now().await;
                    }
                }
            };
            future::zip(cleaning, starting).await;
        }
        log.partition.check_healthy().expect("no reader has met damage");
    });
}

#[test]
fn a_pass_keeps_to_its_rate() {
    with_log(async |host, log| {
        log.fill(30, 3).await;
        let (began, bytes_per_second) = (host.uptime(), 20_000);
        let report = log
            .clean(Pass {
                bytes_per_second,
                ..pass()
            })
            .await
            .expect("cleans");
        let due = Duration::from_millis((report.read_bytes + report.written_bytes) * 1_000 / bytes_per_second);
        assert!(
            host.uptime() - began >= due && due > Duration::from_secs(3),
            "{report:?}"
        );
    });
}

#[test]
fn damage_that_a_pass_finds_is_not_copied() {
    with_log(async |host, log| {
        log.fill(30, 30).await;
        log.shard.flush_all().await.expect("written");
        let path = segment_path(&config(0, 0).logs_dir(), &key(0), Offset(0));
        host.flip_bit(&path, 4_500);
        let damaged = log.clean(pass()).await;
        assert!(
            matches!(damaged, Err(CleanError::Storage(StorageError::Corrupt { .. }))),
            "{damaged:?}"
        );
        assert!(log.partition.check_healthy().is_err());
    });
}

#[test]
fn salvage_without_a_checkpoint_takes_the_latest_generation() {
    with_log(async |host, log| {
        log.fill(100, 3).await;
        log.clean(pass()).await.expect("cleans");
        // The segments before a merge stay beside the merged one, as after a crash.
        let dir = partition_dir(&config(0, 0).logs_dir(), &key(0));
        let old: Vec<_> = files(host)
            .into_iter()
            .map(|file| dir.join(file))
            .map(|p| (host.contents(&p), p))
            .collect();
        log.clean(pass()).await.expect("cleans");
        for (bytes, path) in old.iter().take(4) {
            write_file(host, path, bytes).await;
        }
        for name in host.list(&config(0, 0).checkpoint_dir()).expect("listed") {
            host.remove_file(&config(0, 0).checkpoint_dir().join(name))
                .await
                .expect("removed");
        }
        let salvage = Salvage::open(host.clone(), &config(0, 0).dir).await.expect("readable");
        let mut found = Vec::new();
        let visited = salvage.visit::<StorageError>(key(0), |batch| {
            found.push((batch.header.base_offset.0, batch.header.is_gap()));
            Ok(())
        });
        assert_eq!(visited.await.expect("readable"), []);
        assert_eq!(found, [(0, true), (97, false), (98, false), (99, false)]);
    });
}
