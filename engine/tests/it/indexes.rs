//! Indexes of segments: they are right after any truncation, crash or power cut, and a start after
//! a crash reads little of the segments.
//!
//! Repeat one case with `MILLRACE_SEED=n scripts/test.sh rust engine:it indexes`.

use std::cell::RefCell;

use crate::common::{LOG, Plain, after_cut, config, key, seeds};
use millrace_engine::{
    LeaderEpoch, Offset, StorageError,
    device::Device,
    disk::sim::{Fault, SimHost, SimRng},
    format::batch::{Batch, BatchHeader},
    host::Host,
    kafka_batch::{self, NewRecord},
    log::{LogConfig, LogState},
    recovery,
    shard::{Shard, ShardConfig},
};

/// Segments of many index entries.
const WIDE: LogConfig = LogConfig {
    segment_bytes: 4 << 20,
    ..LOG
};
/// Operations between two crashes.
const OPERATIONS: usize = 150;

/// A journal for larger batches than others'.
fn wide(incarnation: u64) -> ShardConfig {
    ShardConfig {
        journal_slot_bytes: 512 << 10,
        direct_bytes_min: 100_000,
        room_ahead_min: 256 << 10,
        queue_bytes: 1 << 20,
        recent_bytes: 256 << 10,
        ..config(0, incarnation)
    }
}

async fn open(host: &SimHost, log: LogConfig) -> Result<Shard<SimHost>, StorageError> {
    let recovered = recovery::recover(host, &wide(0), 1).await?;
    let shard = Shard::open(host.clone(), wide(recovered.incarnation), Device::default()).await?;
    let s = shard.clone();
    host.spawn(async move { s.run_commits().await });
    let state = recovered.partitions.into_iter().next();
    shard.add_partition(state.unwrap_or_else(|| LogState::new(key(0))), log);
    let partition = shard.partition(&key(0)).expect("added");
    shard.set_replicated(&partition, true);
    Ok(shard)
}

#[derive(Default)]
struct Model {
    /// Timestamp, and the byte that the value is made of, of each offset.
    records: Vec<(i64, u8)>,
    /// Number of acknowledged records.
    durable: usize,
}

/// Appends a record of its own batch to the log, as a leader sends it, and waits until it is
/// durable.
async fn append(shard: &Shard<SimHost>, model: &RefCell<Model>, epoch: i32, rng: &mut SimRng) -> Result<(), String> {
    let (timestamp, byte) = (rng.below(1 << 20) as i64, rng.below(256) as u8);
    let record = NewRecord {
        key: None,
        value: Some(vec![byte; 1_000 + rng.below(60_000) as usize].into()),
        timestamp,
    };
    let payload = kafka_batch::build(&[record], (-1, -1, -1));
    let (info, _) = kafka_batch::parse(&payload).expect("built");
    let mut header = BatchHeader::for_kafka(key(0), &info, &payload);
    let base = Offset(model.borrow().records.len() as i64);
    (header.base_offset, header.last_offset, header.leader_epoch) = (base, base, LeaderEpoch(epoch));
    let permit = shard.admit(payload.len()).await;
    let appended = shard.append_replicated(key(0), vec![Batch { header, payload }], permit);
    let end = appended.map_err(|e| e.to_string())?;
    model.borrow_mut().records.push((timestamp, byte));
    let partition = shard.partition(&key(0)).expect("added");
    partition.wait_durable(end).await.map_err(|e| e.to_string())?;
    model.borrow_mut().durable = end.0 as usize;
    Ok(())
}

/// Reads one in `every` offsets.
async fn check_offsets(shard: &Shard<SimHost>, model: &RefCell<Model>, rng: &mut SimRng, every: u64, context: &str) {
    let records = model.borrow().records.clone();
    for (offset, (timestamp, byte)) in (0..).map(Offset).zip(records) {
        if rng.below(every) > 0 {
            continue;
        }
        let batches = shard.batches_from(key(0), offset, 1).await;
        let batches = match batches {
            Err(error) if !error.to_string().contains("damaged") && shard.offline_cause().is_some() => {
                panic!("{context}: {error}")
            }
            other => other.unwrap_or_else(|e| panic!("{context}: offset {offset}: {e}")),
        };
        let header = &batches[0].header;
        assert_eq!(
            (header.base_offset, header.max_timestamp),
            (offset, timestamp),
            "{context}"
        );
        assert!(batches[0].payload.ends_with(&[byte, 0]), "{context}: offset {offset}");
    }
}

/// Looks up all timestamps.
async fn check_times(shard: &Shard<SimHost>, model: &RefCell<Model>, context: &str) {
    let records = model.borrow().records.clone();
    let partition = shard.partition(&key(0)).expect("added");
    shard.advance_high_watermark(&partition, Offset(records.len() as i64));
    for (timestamp, _) in &records {
        let found = (shard.find_time(key(0), *timestamp, &Plain)).await;
        let found = found.unwrap_or_else(|e| panic!("{context}: time {timestamp}: {e}"));
        let first = records.iter().position(|(t, _)| t >= timestamp);
        assert_eq!(found.map(|f| f.offset.0 as usize), first, "{context}: time {timestamp}");
    }
}

/// Appends, truncates, reads and flushes, until an injected fault.
async fn live(
    host: &SimHost,
    model: &RefCell<Model>,
    rng: &mut SimRng,
    life: u64,
    context: &str,
) -> Result<(), String> {
    let shard = open(host, WIDE).await.map_err(|e| e.to_string())?;
    let partition = shard.partition(&key(0)).expect("added");
    let mut epoch = life as i32 * 100;
    for _ in 0..OPERATIONS {
        match rng.below(40) {
            0..4 => shard.flush_all().await.map_err(|e| e.to_string())?,
            4 => {
                let end = model.borrow().records.len();
                let to = end - rng.below(end as u64 / 3 + 1) as usize;
                let to = to.max(partition.status().high_watermark.0 as usize);
                epoch += 1;
                let durable = model.borrow().durable;
                model.borrow_mut().durable = durable.min(to);
                shard
                    .truncate(&partition, Offset(to as i64))
                    .await
                    .map_err(|e| e.to_string())?;
                model.borrow_mut().records.truncate(to);
            }
            5 => check_offsets(&shard, model, rng, 8, context).await,
            _ => append(&shard, model, epoch, rng).await?,
        }
    }
    if rng.below(2) == 0 {
        shard.close().await.map_err(|e| e.to_string())?;
    }
    Ok(())
}

#[test]
fn indexes_are_right_after_any_crash() {
    for seed in seeds(40) {
        let (mut rng, mut host, model) = (SimRng::new(seed), SimHost::new(), RefCell::new(Model::default()));
        for life in 0..4 {
            let fault = match rng.below(6) {
                0 | 1 => None,
                2 => Some(Fault::WriteError(rng.below(300))),
                3 => Some(Fault::FlushError(rng.below(150))),
                _ => Some(Fault::CutAfter(rng.below(900))),
            };
            let context = format!("seed {seed}, life {life}, {fault:?}");
            if let Some(fault) = fault {
                host.inject(fault);
            }
            let lived = host.run(live(&host, &model, &mut rng, life, &context));
            assert!(
                fault.is_some() || lived == Some(Ok(())),
                "{context}: {lived:?} without a cause"
            );
            host = after_cut(&host, seed, life).0;
            host.run(async {
                let shard = open(&host, WIDE).await.unwrap_or_else(|e| panic!("{context}: {e}"));
                let end = shard.partition(&key(0)).expect("added").status().log_end.0 as usize;
                let Model { records, durable } = &mut *model.borrow_mut();
                assert!(
                    (*durable..=records.len()).contains(&end),
                    "{context}: {durable}..={} and {end}",
                    records.len()
                );
                records.truncate(end);
                *durable = end;
            })
            .expect("ends");
            host = host.after_kill();
            host.run(async {
                let shard = open(&host, WIDE).await.expect("opens again");
                check_offsets(&shard, &model, &mut rng, 3, &context).await;
            })
            .expect("ends");
            host = host.after_kill();
        }
        host.run(async {
            let shard = open(&host, WIDE).await.expect("opens");
            check_times(&shard, &model, &format!("seed {seed}")).await;
        })
        .expect("ends");
    }
}

#[test]
fn a_start_after_a_crash_does_not_read_all_of_a_segment() {
    let log = LogConfig {
        segment_bytes: 16 << 20,
        ..LOG
    };
    let (host, model) = (SimHost::new(), RefCell::new(Model::default()));
    host.run(async {
        let shard = open(&host, log).await.expect("opens");
        let mut rng = SimRng::new(1);
        while model.borrow().records.len() < 240 {
            append(&shard, &model, 1, &mut rng).await.expect("appended");
        }
        let (bases, end) =
            (shard.partition(&key(0)).expect("added")).with_state(|s| (s.segments().len(), s.segments()[0].end));
        assert!(
            bases == 1 && end > 6 << 20,
            "{bases} segments, the first of {end} bytes"
        );
    })
    .expect("ends");
    let mut host = host;
    for life in 0..3 {
        host = host.after_kill();
        let read = host
            .run(async {
                let shard = open(&host, log).await.expect("opens");
                // The segment has an index in memory then, of later batches.
                if life > 0 {
                    append(&shard, &model, 1, &mut SimRng::new(life))
                        .await
                        .expect("appended");
                }
                let before = host.bytes_read();
                let batches = shard.batches_from(key(0), Offset(120), 1).await.expect("read");
                assert_eq!(batches[0].header.base_offset, Offset(120));
                host.bytes_read() - before
            })
            .expect("ends");
        println!("life {life}: {read} bytes");
        assert!(read < 3 << 20, "life {life}: {read} bytes were read for one record");
    }
}

#[test]
fn a_search_by_time_skips_no_record_while_the_high_watermark_advances() {
    for turns in 0..40 {
        let (host, model, mut rng) = (SimHost::new(), RefCell::new(Model::default()), SimRng::new(1));
        let search = async {
            let shard = open(&host, LOG).await.expect("a shard");
            for _ in 0..30 {
                append(&shard, &model, 0, &mut rng).await.expect("an append");
            }
            shard.flush_all().await.expect("a flush");
            let partition = shard.partition(&key(0)).expect("added");
            let advancing = async {
                for _ in 0..turns {
                    host.yield_now().await;
                }
                shard.advance_high_watermark(&partition, Offset(30));
            };
            futures_lite::future::zip(shard.find_time(key(0), 0, &Plain), advancing)
                .await
                .0
        };
        let found = host.run(search).expect("it ends").expect("a search");
        assert!(
            found.is_none_or(|found| found.offset == Offset(0)),
            "{found:?} after {turns} turns"
        );
    }
}
