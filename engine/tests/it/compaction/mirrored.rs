//! Logs that a mirror fills with the batches of another cluster's compacted log.

use std::{cell::Cell, ops::Range, time::Duration};

use bytes::Bytes;
use millrace_engine::{
    AppendError, BatchError, LeaderEpoch, Offset,
    disk::sim::{Fault, SimHost},
    kafka_batch::{
        self, BATCH_HEADER_LEN, BatchInfo, BatchWriter, Marker, Outcome,
        rewrite::{self, Rewriter},
        stored,
    },
    log::LogState,
    recovery,
    shard::FetchedBatch,
};

use super::{CONFIG, Log, pass, replicas, rules::with_log, unless_cut};
use crate::common::{after_cut, config, key, open_shards};

/// A real time, which is far above any offset here.
const TIMESTAMP: i64 = 1_600_000_000_000;
const SOURCE_EPOCH: i32 = 50;
/// More offsets than two gaps can have.
const FAR: i64 = (1 << 32) + 100;

/// A batch as the source serves it.
fn served(offset: i64, batch: &[u8]) -> Bytes {
    let mut bytes = batch.to_vec();
    bytes[..8].copy_from_slice(&offset.to_be_bytes());
    bytes[12..16].copy_from_slice(&SOURCE_EPOCH.to_be_bytes());
    bytes.into()
}

/// A batch of a producer's transaction, or a plain one. `a=1` is a value, `a` a tombstone, and `-` a record
/// that the source has removed.
fn written(offset: i64, records: &str, transaction: Option<i64>) -> Bytes {
    let mut writer = BatchWriter::new(TIMESTAMP, 0);
    for record in records.split(' ') {
        let (key, value) = record.split_once('=').map_or((record, None), |(k, v)| (k, Some(v)));
        writer.push(TIMESTAMP, Some(key.as_bytes()), value.map(|v| [v.as_bytes()]), &[]);
    }
    let whole = match transaction {
        // The source has removed the batches with the sequence numbers in between.
        Some(id) => writer.transactional().finish((id, 0, (offset % 1_000) as i32 * 7)),
        None => writer.finish((-1, -1, -1)),
    };
    let info = kafka_batch::header(&whole).expect("built");
    let mut thinned = Rewriter::new(&info, None, 0);
    let all = stored::records(&whole[BATCH_HEADER_LEN..], &info).map(|record| record.expect("built"));
    all.filter(|record| record.key != Some(b"-"))
        .for_each(|record| thinned.push(&record));
    let (info, records) = thinned.finish();
    served(offset, &rewrite::assemble(&info, &records).expect("small"))
}

fn plain(offset: i64, records: &str) -> Bytes {
    written(offset, records, None)
}

fn marker(offset: i64, producer_id: i64, outcome: Outcome) -> Bytes {
    let marker = Marker {
        producer_id,
        producer_epoch: 0,
        coordinator_epoch: 9,
        outcome,
        bumps_epoch: false,
    };
    served(offset, &marker.to_batch(TIMESTAMP))
}

/// The batch with another header, and a CRC that fits.
fn changed(batch: &Bytes, change: impl FnOnce(BatchInfo) -> BatchInfo) -> Bytes {
    let info = change(kafka_batch::header(batch).expect("built"));
    let records = if info.record_count == 0 {
        &[]
    } else {
        &batch[BATCH_HEADER_LEN..]
    };
    let offset = kafka_batch::base_offset(batch).expect("built");
    served(offset.0, &rewrite::assemble(&info, records).expect("small"))
}

/// A log with all that a cleaner leaves. Consumers read the offsets of [`VISIBLE`].
fn source() -> Vec<Bytes> {
    vec![
        plain(3, "a=1 - b=1"),
        written(10, "- c=1", Some(1)),
        written(12, "a=aborted -", Some(2)),
        changed(&written(14, "x=1 x=2", Some(3)), rewrite::emptied),
        marker(20, 1, Outcome::Commit),
        plain(FAR, &format!("d={:07000} -", 1)),
        marker(FAR + 2, 2, Outcome::Abort),
        changed(&marker(FAR + 3, 3, Outcome::Commit), rewrite::emptied),
        plain(FAR + 10, "- b d=2"),
    ]
}

const VISIBLE: [i64; 6] = [3, 5, 11, FAR, FAR + 11, FAR + 12];

fn fetched(batch: &Bytes) -> FetchedBatch {
    FetchedBatch::take(&mut batch.clone()).expect("valid").expect("whole")
}

impl Log {
    fn end(&self) -> i64 {
        self.partition.status().log_end.0
    }

    fn open_transactions(&self) -> Vec<(i64, i64)> {
        let open = |log: &LogState| Vec::from_iter(log.transactions.open().map(|t| (t.producer_id, t.first_offset.0)));
        self.partition.with_state(open)
    }

    /// Appends, and waits until that is durable.
    async fn try_mirror(&self, offsets: Range<i64>, batches: &[Bytes]) -> Result<(), AppendError> {
        let permit = self.shard.admit(batches.iter().map(Bytes::len).sum()).await;
        let (range, batches) = (Offset(offsets.start)..Offset(offsets.end), batches.iter().map(fetched));
        let appended =
            (self.shard).append_mirrored(self.partition.key, self.epoch, range, batches.collect(), permit)?;
        assert_eq!(appended.base_offset.0..appended.end_offset.0, offsets);
        Ok(self.partition.wait_durable(appended.end_offset).await?)
    }

    /// Extends the log to the end of the last batch.
    async fn mirror(&self, batches: &[Bytes]) {
        let end = fetched(batches.last().expect("some")).end_offset().0;
        self.try_mirror(self.end()..end, batches).await.expect("appended");
    }

    /// Mirrors the batches of [`source`] that the log lacks, one at a time.
    async fn catch_up(&self, acknowledged: &Cell<i64>) {
        for batch in source() {
            if fetched(&batch).end_offset().0 > self.end() {
                self.mirror(&[batch]).await;
                acknowledged.set(self.end());
            }
        }
    }

    /// A follower of this log that has all of it.
    async fn follower(&self) -> Self {
        let follower = Self::add(&self.shard, LogState::new(key(1)));
        self.replicate_to(&follower, Offset(self.end())).await;
        follower
    }
}

#[test]
fn a_response_is_taken_apart_up_to_its_cut_batch() {
    let (first, second) = (plain(7, "a=1 - -"), plain(12, "b=1"));
    for cut in 0..second.len() {
        let mut records = Bytes::from([&first[..], &second[..cut]].concat());
        let batch = FetchedBatch::take(&mut records).expect("valid").expect("whole");
        assert_eq!((batch.base_offset(), batch.end_offset()), (Offset(7), Offset(10)));
        assert_eq!((batch.payload(), batch.info().record_count), (&first, 1));
        assert!(FetchedBatch::take(&mut records).expect("only cut").is_none(), "{cut}");
        assert_eq!(records, second[..cut]);
    }
}

#[test]
fn a_batch_that_is_damaged_or_contradicts_itself_is_refused() {
    let (data, commit) = (written(5, "a=1", Some(1)), marker(5, 1, Outcome::Commit));
    let with_byte = |at: usize, byte: u8| Bytes::from([&data[..at], &[byte], &data[at + 1..]].concat());
    let control = kafka_batch::header(&commit).expect("built").attributes;
    let cases = [
        (with_byte(16, 1), "UnsupportedMagic"),
        (with_byte(data.len() - 2, b'2'), "Crc"),
        (served(-1, &data), "impossible offset"),
        (served(i64::MAX, &data), "impossible offset"),
        (changed(&data, |i| BatchInfo { record_count: 2, ..i }), "more records"),
        (changed(&data, |i| BatchInfo { producer_id: -1, ..i }), "no producer"),
        (
            changed(&commit, |i| BatchInfo {
                producer_epoch: -1,
                ..i
            }),
            "no producer",
        ),
        (
            changed(&data, |i| BatchInfo {
                attributes: control,
                ..i
            }),
            "neither a commit",
        ),
        (changed(&commit, rewrite::without_transaction), "not one transaction's"),
        (
            changed(&commit, |i| BatchInfo {
                last_offset_delta: 1,
                ..i
            }),
            "not one transaction's",
        ),
    ];
    for (batch, expected) in cases {
        let mut records = batch.clone();
        let error = FetchedBatch::take(&mut records).expect_err(expected);
        assert!(format!("{error:?}").contains(expected), "{error:?} is not {expected}");
        assert_eq!(records, batch);
    }
}

#[test]
fn batches_keep_their_offsets_and_bytes_and_get_the_epoch_of_this_log() {
    with_log(async |_, mut log| {
        log.epoch = LeaderEpoch(4);
        log.mirror(&source()).await;
        assert_eq!(log.consume().await.offsets(), VISIBLE);
        for batch in source().iter().filter(|batch| fetched(batch).info().record_count > 0) {
            let read = log.shard.read(key(0), fetched(batch).base_offset(), 1, true).await;
            let expected = [&batch[..12], &4_i32.to_be_bytes(), &batch[16..]].concat();
            assert_eq!(read.expect("readable").bytes, expected);
        }
        assert_eq!(log.follower().await.consume().await, log.consume().await);
    });
}

#[test]
fn a_hole_of_any_size_can_be_read_from_anywhere_and_replicated() {
    for hole in [1, (1 << 31) - 1, 1 << 31, (1 << 31) + 1, FAR, 1 << 40] {
        with_log(async |_, log| {
            log.try_mirror(0..hole, &[]).await.expect("appended");
            assert!(log.consume().await.records.is_empty());
            log.try_mirror(hole..2 * hole + 1, &[plain(hole, "a=1")])
                .await
                .expect("appended");
            for from in [0, hole / 2, hole - 1] {
                let read = log
                    .shard
                    .read(key(0), Offset(from), 1 << 20, true)
                    .await
                    .expect("readable");
                assert_eq!(
                    kafka_batch::base_offset(&read.bytes).ok(),
                    Some(Offset(hole)),
                    "from {from}"
                );
            }
            assert_eq!(log.follower().await.consume().await.offsets(), [hole]);
        });
    }
}

#[test]
fn batches_without_records_open_no_transaction_and_end_none() {
    with_log(async |_, log| {
        let emptied = |batch| changed(&batch, rewrite::emptied);
        log.mirror(&[
            emptied(written(0, "a=1 b=1", Some(1))),
            emptied(marker(2, 2, Outcome::Abort)),
        ])
        .await;
        assert_eq!(
            (log.open_transactions(), log.partition.last_stable_offset()),
            (vec![], Offset(3))
        );
        log.mirror(&[written(3, "a=1", Some(1)), emptied(marker(4, 1, Outcome::Commit))])
            .await;
        assert_eq!((log.open_transactions(), log.end()), (vec![(1, 3)], 5));
    });
}

#[test]
fn markers_move_the_last_stable_offset_and_list_aborted_transactions() {
    with_log(async |_, log| {
        let mut stable = Vec::new();
        for batch in source() {
            log.mirror(&[batch]).await;
            stable.push(log.partition.last_stable_offset().0);
        }
        assert_eq!(stable, [6, 10, 10, 10, 12, 12, FAR + 3, FAR + 4, FAR + 13]);
        let (_, aborted) = (log.shard.read_committed(key(0), Offset(0), 1 << 20, true).await).expect("readable");
        let aborted = aborted.iter().map(|t| (t.producer_id, t.first_offset.0, t.marker.0));
        assert_eq!(Vec::from_iter(aborted), [(2, 12, FAR + 2)]);
    });
}

#[test]
fn an_append_that_does_not_fit_the_log_changes_nothing() {
    with_log(async |_, log| {
        log.mirror(&[plain(0, "a=1 b=1")]).await;
        let cases = [
            (1..3, vec![plain(2, "c=1")]),
            (3..4, vec![plain(3, "c=1")]),
            (2..2, vec![]),
            (2..1 << 48, vec![]),
            (2..4, vec![plain(1, "c=1 d=1")]),
            (2..4, vec![plain(2, "c=1"), plain(3, "d=1 e=1")]),
            (2..9, vec![plain(5, "c=1"), plain(3, "d=1")]),
            (2..9, vec![plain(2, "c=1 -"), plain(3, "d=1")]),
        ];
        for (offsets, batches) in cases {
            let result = log.try_mirror(offsets.clone(), &batches).await;
            let is_invalid = matches!(result, Err(AppendError::Batch(BatchError::Invalid { .. })));
            assert!(is_invalid && log.end() == 2, "{offsets:?}: {result:?}");
        }
    });
}

#[test]
fn a_crash_at_any_write_keeps_what_was_durable_and_the_copy_goes_on() {
    let copy = async |host: &SimHost, acknowledged: &Cell<i64>| {
        let log = Log::open(host).await;
        assert!(log.end() >= acknowledged.get(), "{} is lost", acknowledged.get());
        log.catch_up(acknowledged).await;
        unless_cut(host, log.shard.flush_all().await).await;
        (log.consume().await.offsets(), log.open_transactions())
    };
    let uncut = SimHost::new();
    uncut.run(copy(&uncut, &Cell::new(0))).expect("ends");
    for cut in 0..=uncut.operations() {
        let (host, acknowledged) = (SimHost::new(), Cell::new(0));
        host.inject(Fault::CutAfter(cut));
        host.run(copy(&host, &acknowledged));
        let (after, _) = after_cut(&host, 1, cut);
        let found = after.run(copy(&after, &acknowledged));
        assert_eq!(found, Some((VISIBLE.to_vec(), vec![])), "cut {cut}");
    }
}

#[test]
fn uncommitted_batches_and_gaps_can_be_truncated_after_a_restart() {
    for (to, open) in [
        (3, vec![]),
        (12, vec![(1, 10)]),
        (FAR, vec![(2, 12)]),
        (FAR + 10, vec![]),
    ] {
        let host = with_log(async |_, log| {
            log.shard.set_replicated(&log.partition, true);
            log.mirror(&source()).await;
        });
        let host = host.after_kill();
        let truncate = async {
            let recovered = recovery::recover(&host, &config(0, 0), 1).await.expect("recovers");
            let shards = open_shards(&host, recovered.incarnation, 1).await.expect("opens");
            let mut state = recovered.partitions.into_iter().next().expect("it is there");
            state.forget_high_watermark();
            let log = Log::add(&shards[0], state);
            log.shard.set_replicated(&log.partition, true);
            log.shard.truncate(&log.partition, Offset(to)).await.expect("truncates");
            assert_eq!((log.end(), log.open_transactions()), (to, open));
            log.catch_up(&Cell::new(0)).await;
            log.shard.set_replicated(&log.partition, false);
            assert_eq!(log.consume().await.offsets(), VISIBLE);
        };
        host.run(truncate).expect("ends");
    }
}

#[test]
fn the_cleaner_keeps_the_last_values_of_a_copy() {
    let host = with_log(async |host, log| {
        log.mirror(&source()).await;
        log.mirror(&[plain(FAR + 20, "e=1")]).await;
        // The map of a pass spans at most 2³² offsets.
        for _ in 0..2 {
            log.clean(pass()).await.expect("cleans");
        }
        assert_eq!(log.consume().await.offsets(), [3, 11, FAR + 11, FAR + 12, FAR + 20]);
        host.advance(Duration::from_millis(CONFIG.delete_retention_ms as u64));
        log.clean(pass()).await.expect("cleans");
        log.mirror(&[plain(2 * FAR, "- a=2")]).await;
        log.clean(pass()).await.expect("cleans");
        assert!(replicas::scrub(&log).await.is_empty());
    });
    let host = host.after_kill();
    let check = async {
        let log = Log::open(&host).await;
        assert_eq!(log.consume().await.offsets(), [11, FAR + 12, FAR + 20, 2 * FAR + 1]);
        assert_eq!(log.follower().await.consume().await, log.consume().await);
    };
    host.run(check).expect("ends");
}

#[test]
fn any_damaged_batch_or_gap_of_a_copy_is_repaired() {
    let filled = SimHost::new();
    let fill = async {
        let logs = replicas::open(&filled, 2).await;
        logs[0].mirror(&source()).await;
        // Only closed segments are repaired.
        for n in 0..3 {
            logs[0].mirror(&[plain(FAR + 20 + n, &format!("e={n:09000}"))]).await;
        }
        logs[0].replicate_to(&logs[1], Offset(logs[0].end())).await;
        logs[0].shard.flush_all().await.expect("flushed");
    };
    filled.run(fill).expect("ends");
    let segment = &replicas::files(&filled, 0, "segment")[0];
    let bytes = filled.contents(segment);
    let headers = Vec::from_iter((0..bytes.len()).filter(|at| bytes[*at..].starts_with(b"MRB1")));
    assert!(headers.len() > source().len());
    for at in headers {
        let host = filled.after_kill();
        let repair = async {
            let logs = replicas::open(&host, 2).await;
            logs[0].shard.flush_all().await.expect("flushed");
            host.flip_bit(segment, at as u64 + 40);
            let (log, others) = (&logs[0], replicas::others(&logs[0], &logs));
            log.shard
                .verify(&log.partition, Offset(0), async |_| true)
                .await
                .expect("verified");
            assert!(!log.partition.damage().is_empty(), "byte {at}");
            let errors = replicas::repair(log, &others).await;
            assert!(
                errors.is_empty() && log.partition.damage().is_empty(),
                "byte {at}: {errors:?}"
            );
            assert_eq!(log.consume().await, logs[1].consume().await);
        };
        host.run(repair).expect("ends");
    }
}
