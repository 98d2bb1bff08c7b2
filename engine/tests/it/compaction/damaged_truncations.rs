//! A follower truncates a segment that is damaged before the new log end.

use std::{path::Path, time::Duration};

use millrace_engine::{Offset, disk::sim::SimHost, format::batch::HEADER_LEN, host::Host, kafka_batch::Outcome};

use super::{
    Log, Writer,
    model::ModelRecord,
    replicas::{batches, entry, files, open, others, repair, unsure},
};

/// The new log end.
const TO: Offset = Offset(4);

/// Runs a test on two replicas, with the segment file of the first and the positions of its headers.
/// That one has two batches, a transaction's batch, its abort marker, and a batch at [`TO`] that the
/// second lacks. It has none of them in memory.
fn with_diverged(test: impl AsyncFnOnce(&SimHost, &[Log], &Path, &[u64])) {
    let host = SimHost::new();
    let run = host.run(async {
        let mut logs = open(&host, 2).await;
        let log = &logs[0];
        log.shard.set_replicated(&log.partition, true);
        let in_transaction = Writer {
            producer: Some((7, 0)),
            is_transactional: true,
            ..Writer::default()
        };
        for (n, writer) in (0..).zip([Writer::default(), Writer::default(), in_transaction]) {
            let entry = ModelRecord {
                timestamp: 1 + n as i64,
                ..entry(n, Some("value".into()))
            };
            log.write(&[entry], writer).await;
        }
        log.end_transaction(7, Outcome::Abort).await;
        log.write(&[entry(4, None)], Writer::default()).await;
        log.replicate_to(&logs[1], TO).await;
        log.shard.flush_all().await.expect("flushed");
        logs[0] = unsure(log).await;
        let path = &files(&host, 0, "segment")[0];
        let bytes = host.contents(path);
        let headers = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(b"MRB1"));
        test(&host, &logs, path, &headers.map(|at| at as u64).collect::<Vec<_>>()).await;
    });
    run.expect("ends");
}

async fn truncate(log: &Log) {
    log.shard.truncate(&log.partition, TO).await.expect("truncated");
    log.shard.advance_high_watermark(&log.partition, TO);
    log.shard.flush_all().await.expect("flushed");
}

async fn assert_is_repaired(logs: &[Log]) {
    assert!(repair(&logs[0], &others(&logs[0], logs)).await.is_empty());
    assert!(logs[0].consume().await == logs[1].consume().await);
}

#[test]
fn aborted_records_are_not_served_as_committed_when_their_marker_is_cut_off() {
    with_diverged(async |host, logs, path, headers| {
        let log = &logs[0];
        host.flip_bit(path, headers[3] + 20);
        truncate(log).await;
        let read = log.shard.read_committed(log.partition.key, Offset(0), 10_000, true);
        read.await.expect_err("the abort is unknown");
        assert_is_repaired(logs).await;
    });
}

#[test]
fn aborted_records_are_not_served_as_committed_when_the_end_of_the_active_segment_is_zeroed() {
    // An append begins an index that lacks the front of the segment.
    for appends in [false, true] {
        with_diverged(async |host, logs, path, headers| {
            let log = &logs[0];
            host.zero_bytes(path, headers[3] as usize..headers[4] as usize + HEADER_LEN);
            if appends {
                log.write(&[entry(5, None)], Writer::default()).await;
            }
            log.shard.advance_high_watermark(&log.partition, Offset::MAX);
            let read = log.shard.read_committed(log.partition.key, Offset(0), 10_000, true);
            read.await.expect_err("the abort is unknown");
            assert!(log.partition.is_damaged(), "{appends}");
        });
    }
}

#[test]
fn a_segment_that_loses_its_newest_batch_keeps_its_largest_timestamp() {
    with_diverged(async |host, logs, path, headers| {
        let first = || logs[0].partition.with_state(|state| state.segments()[0]);
        let before = first();
        host.flip_bit(path, headers[3] + 20);
        truncate(&logs[0]).await;
        assert_eq!((first().max_timestamp, first().end), (before.max_timestamp, headers[3]));
    });
}

#[test]
fn a_passing_read_error_cuts_nothing_off() {
    with_diverged(async |host, logs, path, headers| {
        let log = &logs[0];
        // Failures that are far apart do not add up to a lasting one.
        for _ in 0..2 {
            host.spoil_block(path, headers[3]);
            log.shard.truncate(&log.partition, TO).await.expect_err("unreadable");
            log.partition.check_healthy().expect("online");
            host.advance(Duration::from_secs(600));
        }
        host.mend_blocks();
        truncate(log).await;
        assert_eq!(batches(log).await.len(), 4);
    });
}

#[test]
fn a_lasting_read_error_takes_the_replica_offline_after_a_minute_and_cuts_nothing_off() {
    with_diverged(async |host, logs, path, headers| {
        let log = &logs[0];
        host.spoil_block(path, headers[3]);
        for _ in 0..4 {
            log.partition.check_healthy().expect("online");
            log.shard.truncate(&log.partition, TO).await.expect_err("unreadable");
            host.sleep(Duration::from_secs(25)).await;
        }
        log.partition.check_healthy().expect_err("offline");
        // The error passes after all, and the leader's repair gets the batches.
        host.mend_blocks();
        let sound = log.shard.sound_batches(&log.partition, Offset(0)..TO, u64::MAX).await;
        assert_eq!(sound.batches.len(), 4);
    });
}

#[test]
fn sound_batches_behind_a_zeroed_header_survive_a_truncation() {
    for zeroed in 0..4 {
        with_diverged(async |host, logs, path, headers| {
            let at = headers[zeroed] as usize;
            host.zero_bytes(path, at..at + HEADER_LEN);
            truncate(&logs[0]).await;
            assert!(logs[0].partition.is_damaged(), "{zeroed}");
            assert_eq!(batches(&logs[0]).await.len(), 3, "{zeroed}");
            assert_is_repaired(logs).await;
        });
    }
}
