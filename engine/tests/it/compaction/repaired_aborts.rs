//! A repaired abort marker covers all of its transaction, whatever the other replica had of it.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::Duration,
};

use bytes::Bytes;
use millrace_engine::{
    Offset,
    disk::sim::SimHost,
    format::batch::{BatchHeader, PayloadFormat},
    host::Host,
    kafka_batch::Outcome,
    log::Aborted,
    scrub::SoundBatches,
};

use super::{
    Writer,
    replicas::{Others, entry, files, filled, open, others, repair, scrub, table},
};

/// A replica that copied its leader during a pass of the cleaner may never have had the first batches
/// of an aborted transaction.
#[test]
fn a_repaired_abort_marker_covers_all_that_the_index_lists_for_it() {
    let mut expected = BTreeMap::new();
    let host = filled(1, 2, async |logs| expected = table(&logs[0]).await);
    let first_abort = |path: PathBuf| {
        let bytes = host.contents(&path);
        let mut headers = (0..bytes.len()).filter_map(|at| BatchHeader::decode(bytes[at..].first_chunk()?).ok());
        Some((headers.find(|header| Aborted::by(header).is_some())?, path))
    };
    let (marker, path) = (files(&host, 0, "segment").into_iter().find_map(first_abort)).expect("an abort");
    host.flip_bit(&path, marker.segment_position + 20);
    let run = host.run(async {
        let logs = open(&host, 2).await;
        assert_eq!(scrub(&logs[0]).await, BTreeSet::from([marker.base_offset.0]));
        let begun_later = Others {
            forge: |copy| {
                if let PayloadFormat::Marker { first_offset, .. } = &mut copy.batches[0].header.format {
                    *first_offset += 1;
                }
            },
            ..others(&logs[0], &logs)
        };
        assert!(repair(&logs[0], &begun_later).await.is_empty());
        assert!(table(&logs[0]).await == expected);
    });
    run.expect("ends");
}

/// Two replicas in which producer 7 commits a transaction, and aborts one whose two batches have so
/// many others between them. Producer 8 aborts one around both. The first replica has no index files,
/// and has lost the header of producer 7's abort marker. Also returns the last value of each key.
fn with_lost_abort_marker(between: u64) -> (SimHost, BTreeMap<Option<Bytes>, Option<Bytes>>) {
    let host = SimHost::new();
    let run = host.run(async {
        let logs = open(&host, 2).await;
        let log = &logs[0];
        let write = async |key, value: &str, producer| {
            let by = Writer {
                producer: Some(producer),
                is_transactional: true,
                ..Writer::default()
            };
            log.write(&[entry(key, Some(value.into()))], by).await;
        };
        write(0, "aborted", (8, 0)).await;
        write(1, "committed", (7, 0)).await;
        log.end_transaction(7, Outcome::Commit).await;
        write(2, "aborted", (7, 1)).await;
        for n in 0..between {
            (log.write(&[entry(10 + n, Some("x".repeat(5_000)))], Writer::default())).await;
        }
        write(3, "aborted", (7, 2)).await;
        log.end_transaction(7, Outcome::Abort).await;
        log.end_transaction(8, Outcome::Abort).await;
        log.replicate_to(&logs[1], log.partition.status().log_end).await;
        let expected = table(log).await;
        log.shard.close().await.expect("closes");
        for path in files(&host, 0, "index") {
            host.remove_file(&path).await.expect("removed");
        }
        expected
    });
    let expected = run.expect("ends");
    let host = host.after_kill();
    flip_batch(&host, 5 + between as i64, 20);
    (host, expected)
}

/// Flips a bit of the first replica, so many bytes into the batch at `offset`.
fn flip_batch(host: &SimHost, offset: i64, byte: u64) {
    let find = |path: PathBuf| {
        let bytes = host.contents(&path);
        let mut headers = (0..bytes.len()).filter_map(|at| BatchHeader::decode(bytes[at..].first_chunk()?).ok());
        Some((headers.find(|header| header.base_offset.0 == offset)?, path))
    };
    let (header, path) = (files(host, 0, "segment").into_iter().find_map(find)).expect("a batch");
    host.flip_bit(&path, header.segment_position + byte);
}

/// Has abort markers say that their transactions began so many offsets before them.
fn begin_before<const OFFSETS: i64>(copy: &mut SoundBatches) {
    copy.is_compacted = true;
    for header in copy.batches.iter_mut().map(|batch| &mut batch.header) {
        if let PayloadFormat::Marker { first_offset, .. } = &mut header.format {
            *first_offset = header.base_offset - OFFSETS;
        }
    }
}

#[test]
fn an_abort_marker_that_no_index_lists_gets_its_start_from_the_log() {
    // The other replica lacks the first batch, or is cleaned.
    for forge in [begin_before::<1>, begin_before::<0>] {
        // The first batch is in the marker's segment or in an earlier one, and may be lost, too.
        for (between, is_lost) in [(0, false), (7, false), (0, true), (7, true)] {
            let (host, expected) = with_lost_abort_marker(between);
            if is_lost {
                flip_batch(&host, 3, 20);
            }
            let run = host.run(async {
                let logs = open(&host, 2).await;
                assert_eq!(scrub(&logs[0]).await.len(), 1 + usize::from(is_lost));
                let from = Others {
                    forge,
                    ..others(&logs[0], &logs)
                };
                let errors = repair(&logs[0], &from).await;
                assert!(errors.is_empty(), "{between} {is_lost}: {errors:?}");
                assert!(table(&logs[0]).await == expected, "{between} {is_lost}");
            });
            run.expect("ends");
        }
    }
}

/// The log start may be within a batch, and consumers may compare the start with its first offset.
#[test]
fn a_repaired_abort_marker_keeps_a_start_below_the_log_start() {
    let (host, _) = with_lost_abort_marker(0);
    let run = host.run(async {
        let logs = open(&host, 2).await;
        let log = &logs[0];
        (log.shard.delete_records(&log.partition, Offset(4)).await).expect("deleted");
        scrub(log).await;
        let from = Others {
            forge: begin_before::<1>,
            ..others(log, &logs)
        };
        assert!(repair(log, &from).await.is_empty());
        let aborted = (log.shard.aborted(&log.partition, Offset(4), Offset(5)).await).expect("listed");
        assert_eq!((aborted[0].producer_id, aborted[0].first_offset), (7, Offset(3)));
    });
    run.expect("ends");
}

#[test]
fn an_abort_marker_waits_only_for_lost_headers_that_may_hide_its_start() {
    // A header before the producer's previous marker, that marker, the first batch, and its payload.
    for (offset, byte, waits) in [(1, 20, false), (2, 20, true), (3, 20, true), (3, 130, false)] {
        let (host, expected) = with_lost_abort_marker(7);
        flip_batch(&host, offset, byte);
        let run = host.run(async {
            let logs = open(&host, 2).await;
            let (log, base) = (
                &logs[0],
                logs[0]
                    .partition
                    .with_state(|s| s.segments().last().expect("some").base),
            );
            log.shard
                .verify(&log.partition, base, async |_| true)
                .await
                .expect("verified");
            let from = Others {
                forge: begin_before::<1>,
                ..others(log, &logs)
            };
            let repaired = log.shard.repair(&log.partition, base, &from, &|| true).await;
            assert_eq!(repaired.is_err(), waits, "{offset} {byte}: {repaired:?}");
            if waits {
                host.sleep(Duration::from_millis(50)).await;
                let operations = host.operations();
                (log.shard.repair(&log.partition, base, &from, &|| true).await).expect_err("it still waits");
                assert_eq!(host.operations(), operations, "it was written again in vain");
            }
            // The repair has marked the earlier segment.
            assert!(repair(log, &from).await.is_empty() && scrub(log).await.is_empty());
            assert!(table(log).await == expected, "{offset} {byte}");
        });
        run.expect("ends");
    }
}
