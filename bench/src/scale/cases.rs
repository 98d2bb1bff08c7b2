//! The cases of `scale`. Each starts its own broker on an empty folder. Those that count a client's
//! work are here, and those that show how load is spread over the cores are in [`super::cores`].

use std::{
    path::{Path, PathBuf},
    thread,
};

use clap::ValueEnum;
use millrace_client::requests::wire;
use serde::Serialize;

use super::{
    ScaleOptions,
    clients::{Job, PATIENCE, PAUSE, RECORD_BYTES, StockClient, TOPIC, Work},
    counters::{Counts, Meter},
    results::{Place, Results},
};
use crate::{
    Outcome,
    protocol::Protocol,
    target::{Broker, Running, Target},
};

/// Partitions in the cases `lone` and `produce`.
const PARTITIONS: i32 = 64;
/// Partitions of the backlog.
const BACKLOG_PARTITIONS: i32 = 200;
/// Nodes, and replicas of each partition, in the case `leaders`.
pub(super) const NODES: usize = 3;
/// Name of the figure by which shards are compared with one.
pub(super) const RATE: &str = "MB/s";

/// A load with its figures, as `--case` names it.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Case {
    /// One record at a time, while a consumer waits on all of 64 partitions
    Lone,
    /// One record at a time, while its consumer also has idle partitions, and without them
    Idle,
    /// Batches of 16 KB to 64 partitions, as fast as possible
    Produce,
    /// One consumer reads 200 partitions after a restart
    Backlog,
    /// The leaders of a new topic with three replicas, on the cores of three nodes
    Leaders,
    /// 1,000 records/s beside a topic at full speed, on the same core and on a core of their own
    Neighbour,
    /// Rate and latency, for those numbers of shards that leave a core free
    Speed,
}

impl Case {
    pub(super) fn name(self) -> String {
        self.to_possible_value().expect("no case is hidden").get_name().into()
    }

    pub(super) fn description(self) -> String {
        let value = self.to_possible_value().expect("no case is hidden");
        value.get_help().expect("each case has a comment").to_string()
    }

    /// Settings that the case depends on. They come after the user's.
    pub(super) fn settings(self) -> &'static [&'static str] {
        match self {
            // Metadata must name nodes, and not cores. Three nodes may overload the host for seconds.
            Self::Leaders => &["core.endpoints=false", "broker.session.timeout.ms=9000"],
            Self::Neighbour => &["auto.core.rebalance.enable=false"],
            Self::Backlog => &["log.scrubber.io.max.bytes.per.second=0"],
            Self::Lone | Self::Idle | Self::Produce | Self::Speed => &[],
        }
    }

    pub(super) fn nodes(self) -> usize {
        if self == Self::Leaders { NODES } else { 1 }
    }
}

/// One case, with one build and number of shards, in one round.
pub(super) struct Trial<'a> {
    pub options: &'a ScaleOptions,
    pub clients: &'a [StockClient],
    pub results: &'a mut Results,
    pub place: Place,
    /// The most shards that this case is run with.
    pub shards_max: usize,
    pub binary: &'a Path,
    pub target: Target,
    pub folder: PathBuf,
}

impl Trial<'_> {
    /// Measures, and adds the figures to the results.
    pub(super) fn run(&mut self) -> Outcome<()> {
        let running = self.target.start(&self.folder)?;
        let broker = running.broker(Protocol::Kafka);
        match self.place.case {
            Case::Lone => self.lone(&broker),
            Case::Idle => self.idle(&broker),
            Case::Produce => self.produce(&broker),
            Case::Backlog => self.backlog(running),
            Case::Leaders => self.leaders(&broker),
            Case::Neighbour => self.neighbour(&broker),
            Case::Speed => self.speed(&broker),
        }
    }

    pub(super) fn add(&mut self, name: &'static str, value: f64) {
        self.results.add(self.place, name, value);
    }

    pub(super) fn note(&mut self, text: &str) {
        self.results.notes.insert(format!("{}: {text}", self.place));
    }

    pub(super) fn meter(&self, broker: &Broker) -> Outcome<Meter> {
        let counts_system_calls = matches!(self.place.case, Case::Lone | Case::Produce);
        Meter::new(broker.pids[0], &self.folder, counts_system_calls)
    }

    /// Has a client do a job, whose figures come next. Returns the counts and the number of records.
    fn job(&mut self, client: &StockClient, job: Job, broker: &Broker, size: (i32, u64)) -> Outcome<(Counts, f64)> {
        self.place.client = client.name();
        let work = Work {
            address: &broker.address,
            meter: &self.meter(broker)?,
            partitions: size.0,
            records: size.1,
        };
        let (counts, records) = client.run(job, work)?;
        let appended = counts.grown_with("millrace_topic_records_total", "topic", TOPIC);
        if !matches!(job, Job::Read) && appended < records as f64 {
            return Err(format!("the broker has appended {appended} of {records} records").into());
        }
        Ok((counts, records as f64))
    }

    /// What the broker does without clients, in about the time of the lone records.
    fn background(&self, broker: &Broker) -> Outcome<Counts> {
        let meter = self.meter(broker)?;
        let window = meter.open()?;
        thread::sleep(PAUSE * self.options.records);
        window.close()
    }

    fn wake_ups(&mut self, counts: &Counts) -> f64 {
        if counts.has_other_writes {
            self.note("the wake-ups include other write calls of shards, such as lines of the log");
        }
        counts.wake_ups
    }

    fn system_calls(&mut self, counts: &Counts) -> f64 {
        counts.system_calls.clone().unwrap_or_else(|reason| {
            self.results
                .notes
                .insert(format!("System calls are not counted: {reason}"));
            f64::NAN
        })
    }

    /// A file system without a block device reports no bytes, which must not pass for a result.
    fn disk_bytes(&mut self, bytes: f64) -> f64 {
        if bytes > 0.0 {
            return bytes;
        }
        let note = "Disk bytes are not counted: the kernel reports none for the file system of --dir";
        self.results.notes.insert(note.into());
        f64::NAN
    }

    fn add_cpu_shares(&mut self, counts: &Counts) {
        let percents = counts.shard_cpu_s.iter().map(|cpu_s| percent(*cpu_s, counts.cpu_s));
        self.results.add_cpu_shares(self.place, percents.collect());
    }

    fn lone(&mut self, broker: &Broker) -> Outcome<()> {
        wire::create_topic(&broker.address, TOPIC, PARTITIONS, 1, &[])?;
        let size = (PARTITIONS, self.options.records.into());
        for client in self.clients {
            let (counts, records) = self.job(client, Job::Lone, broker, size)?;
            let idle = self.background(broker)?;
            let wake_ups = [&counts, &idle].map(|counts| self.wake_ups(counts));
            let calls = [&counts, &idle].map(|counts| self.system_calls(counts));
            let net = |[all, background]: [f64; 2]| (all - background / idle.seconds * counts.seconds) / records;
            self.add("wake-ups between shards per record", net(wake_ups));
            self.add("system calls per record", net(calls));
            self.add("journal writes per record", journal_writes(&counts) / records);
            self.add("subtracted: wake-ups per idle second", wake_ups[1] / idle.seconds);
            self.add("subtracted: system calls per idle second", calls[1] / idle.seconds);
            self.add_cpu_shares(&counts);
        }
        Ok(())
    }

    fn idle(&mut self, broker: &Broker) -> Outcome<()> {
        let (all, records) = (self.options.idle_partitions + 1, self.options.records.into());
        wire::create_topic(&broker.address, TOPIC, all, 1, &[])?;
        for client in self.clients {
            // The wide consumer goes first, because its warm-up outlasts the creation of the partitions.
            let (with, _) = self.job(client, Job::Lone, broker, (all, records))?;
            let (without, records) = self.job(client, Job::Lone, broker, (1, records))?;
            let idle = self.background(broker)?;
            let idle_cpu = idle.cpu_s / idle.seconds;
            let [with, without] = [with, without].map(|c| 1e6 * (c.cpu_s - idle_cpu * c.seconds) / records);
            self.add("CPU with idle partitions, to none", with / without);
            self.add("CPU µs per record with idle partitions", with);
            self.add("CPU µs per record without", without);
            self.add("subtracted: CPU µs per idle second", 1e6 * idle_cpu);
        }
        Ok(())
    }

    fn produce(&mut self, broker: &Broker) -> Outcome<()> {
        wire::create_topic(&broker.address, TOPIC, PARTITIONS, 1, &[])?;
        for client in self.clients {
            let (counts, records) = self.job(client, Job::Produce, broker, (PARTITIONS, self.bulk_records()))?;
            let requests = counts.grown_with("millrace_request_duration_seconds_count", "api", "Produce");
            let operations = |kind| counts.grown_with("millrace_disk_operations_total", "kind", kind);
            if counts.device_requests.is_nan() {
                let note = "Requests of the device are not counted: --dir is on no single block device";
                self.results.notes.insert(note.into());
            }
            for (name, count) in [
                ("journal writes per request", journal_writes(&counts)),
                ("flushes of all files per request", operations("flush")),
                (
                    "reads and writes of all files per request",
                    operations("read") + operations("write"),
                ),
                ("requests of the whole device per request", counts.device_requests),
                ("wake-ups between shards per request", self.wake_ups(&counts)),
                ("system calls per request", self.system_calls(&counts)),
                ("records per request", records),
            ] {
                self.add(name, count / requests);
            }
            let bytes = records * RECORD_BYTES as f64;
            let written = self.disk_bytes(counts.written_bytes);
            self.add("disk bytes written per byte", written / bytes);
            let rate = bytes / 1e6 / counts.seconds;
            self.add(RATE, rate);
            if let Some(one) = self.results.latest(
                Place {
                    shards: 1,
                    ..self.place
                },
                RATE,
            ) {
                self.add("MB/s, to one shard's", rate / one);
            }
            self.add_cpu_shares(&counts);
        }
        Ok(())
    }

    fn bulk_records(&self) -> u64 {
        u64::from(self.options.megabytes) * 1_000_000 / RECORD_BYTES
    }

    fn backlog(&mut self, mut running: Running) -> Outcome<()> {
        let (broker, measured) = (running.broker(Protocol::Kafka), self.bulk_records());
        wire::create_topic(&broker.address, TOPIC, BACKLOG_PARTITIONS, 1, &[])?;
        self.job(
            &StockClient::Librdkafka,
            Job::Produce,
            &broker,
            (BACKLOG_PARTITIONS, measured),
        )?;
        // The records of the warm-up are in the backlog, too.
        let stored = measured + measured / 10;
        for client in self.clients {
            // The restart empties the broker's caches, and direct I/O passes the kernel's by.
            running.stop();
            running = self.target.start_again(&self.folder)?;
            let broker = running.broker(Protocol::Kafka);
            let (counts, records) = self.job(client, Job::Read, &broker, (BACKLOG_PARTITIONS, stored))?;
            if records == 0.0 {
                return Err("no record of the backlog has arrived".into());
            } else if records < stored as f64 {
                self.note(&format!("stopped after {PATIENCE:?}, at {records} of {stored} records"));
            }
            let (bytes, read) = (records * RECORD_BYTES as f64, self.disk_bytes(counts.read_bytes));
            let reads = counts.grown_with("millrace_disk_operations_total", "kind", "read");
            self.add("disk bytes read per byte", read / bytes);
            self.add("reads per MB", reads / (bytes / 1e6));
            self.add_cpu_shares(&counts);
        }
        Ok(())
    }
}

/// Writes of the journals, each of which is also a flush.
fn journal_writes(counts: &Counts) -> f64 {
    counts.grown("millrace_journal_groups_total")
}

/// Rounds down to a binary fraction, so that the parts of a whole never add up to more than 100.
fn percent(part: f64, whole: f64) -> f64 {
    const STEP: f64 = 1.0 / 65_536.0;
    (100.0 * part / whole / STEP).floor() * STEP
}

#[cfg(test)]
mod tests {
    use super::percent;

    #[test]
    fn the_parts_of_a_whole_add_up_to_at_most_100_percent() {
        for seconds in (1..1_000).map(|ms| f64::from(ms) / 1e3) {
            for parts in [&[seconds][..], &[seconds, 0.3, 0.07]] {
                let whole = parts.iter().sum();
                let sum: f64 = parts.iter().map(|part| percent(*part, whole)).sum();
                assert!((99.999..=100.0).contains(&sum), "{parts:?}: {sum}");
            }
        }
    }
}
