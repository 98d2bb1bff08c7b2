//! `millrace-bench compaction`: one partition is filled with ten versions of each key, 1 KB each, and
//! then switched to `cleanup.policy=compact`. The pass is watched from outside, by fetches.

use std::{
    net::TcpStream,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use millrace_client::requests::wire;
use millrace_records::fetched;

use super::{
    Common, Subject,
    client::{BROKER, LedPartition, PATIENCE, Producer, RECORD, TOPIC, set},
};
use crate::{Outcome, process};

/// Records of each key.
const VERSIONS: u32 = 10;
/// Records of a batch.
const BATCH: u32 = 128;

/// Options of `compaction`.
#[derive(clap::Args)]
pub(crate) struct CompactionOptions {
    #[command(flatten)]
    common: Common,
    /// Keys; the partition takes 10 KB for each. A tenth as many are cleaned, too.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(10..=100_000_000))]
    keys: u32,
}

pub(crate) fn run(options: &CompactionOptions) -> Outcome<()> {
    let workload = options.common.workload();
    super::run(&options.common, "compaction", |subject| {
        set(&subject.broker.address, BROKER, "", "log.cleaner.backoff.ms", "20")?;
        // Also waits for the end of the cleaner's present pause.
        clean(subject, options.keys / 2)?;
        for _ in 0..options.common.rounds {
            let (few, many) = (clean(subject, options.keys / 10)?, clean(subject, options.keys)?);
            let megabytes = f64::from(options.keys * VERSIONS) * RECORD as f64 / 1e6;
            subject.note("one pass, s", many.time.as_secs_f64());
            subject.note("time for ten times the keys", many.time.div_duration_f64(few.time));
            if !subject.broker.pids.is_empty() {
                subject.note("MB cleaned per CPU second", megabytes / many.cpu_s);
                subject.note("growth of resident memory, MiB", many.grown as f64 / f64::from(1 << 20));
            }
            let (alone, beside) = subject.with_partition(|partition| {
                let filled = Filled::new(partition, options.keys)?;
                let alone = subject.produce_p99(&workload, || Ok(()))?;
                let beside = subject.produce_p99(&workload, || filled.start_cleaner())?;
                filled.wait_cleaned(|| ())?;
                Ok((alone, beside))
            })?;
            subject.note("producers' p99 at 5,000/s, ms", alone);
            subject.note("producers' p99 from the start of a pass, ms", beside);
            subject.note("producers' p99 with / without a pass", beside / alone);
        }
        Ok(())
    })
}

/// A partition whose records are all in closed segments, but for one.
struct Filled<'a> {
    partition: &'a LedPartition,
    keys: u32,
}

impl<'a> Filled<'a> {
    fn new(partition: &'a LedPartition, keys: u32) -> Outcome<Self> {
        let mut producer = Producer::new(partition, None, BATCH)?;
        // Each range begins a batch. The first of the last two is the last record that the pass removes.
        for range in (0..VERSIONS).map(|_| 0..keys).chain([keys..keys + 1, keys..keys + 1]) {
            producer.send(range)?;
            producer.flush()?;
        }
        set(&partition.leader, TOPIC, &partition.topic, "segment.ms", "100")?;
        // What a target has left to be written back is not the cleaner's work.
        Command::new("sync").status()?;
        thread::sleep(Duration::from_millis(500));
        producer.send(keys + 1..keys + 2)?;
        producer.flush()?;
        Ok(Self { partition, keys })
    }

    fn start_cleaner(&self) -> Outcome<()> {
        let LedPartition { leader, topic, .. } = self.partition;
        set(leader, TOPIC, topic, "cleanup.policy", "compact")
    }

    /// Whether no record is left from `from` to `until`, where batches begin.
    fn is_empty(&self, stream: &mut TcpStream, mut from: i64, until: i64) -> Outcome<bool> {
        while from < until {
            let mut bytes = match self.partition.fetch(stream, from, 1, false) {
                // Kafka closes the connection if the cleaner deletes a segment that it is sending.
                Err(error) if matches!(error.downcast_ref(), Some(wire::WireError::Io(_))) => {
                    *stream = wire::connect(&self.partition.leader)?;
                    return Ok(false);
                }
                data => data?.records.unwrap_or_default(),
            };
            match fetched::take_batch(&mut bytes)? {
                Some((base, info, _)) if base >= until || info.record_count == 0 => {
                    from = base + i64::from(info.last_offset_delta) + 1;
                }
                _ => return Ok(false),
            }
        }
        Ok(true)
    }

    /// Waits until only the last version of each key is left, and calls `look` every 20 ms.
    fn wait_cleaned(&self, mut look: impl FnMut()) -> Outcome<()> {
        let (mut stream, began) = (wire::connect(&self.partition.leader)?, Instant::now());
        let end = i64::from(self.keys * VERSIONS);
        let last_versions = end - i64::from(self.keys);
        while !(self.is_empty(&mut stream, end, end + 1)? && self.is_empty(&mut stream, 0, last_versions)?) {
            // A slow disk gets a second more for each 10 MB.
            if began.elapsed() > PATIENCE + Duration::from_millis(self.keys.into()) {
                return Err(format!("the partition was not cleaned within {} s", began.elapsed().as_secs()).into());
            }
            look();
            thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }
}

/// What a pass took, on all nodes together.
struct Pass {
    time: Duration,
    cpu_s: f64,
    /// Most resident bytes, less those before the pass.
    grown: u64,
}

fn clean(subject: &Subject, keys: u32) -> Outcome<Pass> {
    subject.with_partition(|partition| {
        let filled = Filled::new(partition, keys)?;
        let usage = || process::usage_of_all(&subject.broker.pids);
        let (before, began) = (usage(), Instant::now());
        let mut resident = before.resident;
        filled.start_cleaner()?;
        filled.wait_cleaned(|| resident = resident.max(usage().resident))?;
        Ok(Pass {
            time: began.elapsed(),
            cpu_s: usage().since(&before).cpu_s,
            grown: resident - before.resident,
        })
    })
}
