//! `millrace-bench volume`: bulk producers on a volume with caps on bytes and requests, and a quiet topic beside them.
//!
//! The nodes share a loop device, and each has caps of its own. Kafka's writes pass the page cache, which a short run
//! does not fill. So the rate of such a broker is what the cap allows for the bytes that reach the device.

use std::{
    fs,
    io::Write,
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use bytestring::ByteString;
use millrace_client::requests::wire;

use super::{Common, Subject, plain_clients, quota::Quota};
use crate::{
    Outcome, load,
    machine::{disk::Disk, host::Interrupt},
    payload::{self, Codec},
    target::Target,
    workload::Workload,
};

/// The image is sparse.
const IMAGE_BYTES: u64 = 32 << 30;
/// Time for queues and journals to fill before the measurement.
const RAMP: Duration = Duration::from_secs(6);
/// The offered load, as a multiple of the cap.
const OFFERED: f64 = 2.0;
const RECORD_BYTES: usize = 1_000;
const DRAINED_PARTITIONS: i32 = 24;
/// Figures of Millrace, each with the text that its brokers log.
const EVENTS: [(&str, &str); 2] = [
    ("slow disks", "the disk hangs or crawls"),
    ("ISR changes", "proposes another ISR"),
];

/// A producer with five requests in flight on each connection.
struct Bulk {
    name: &'static str,
    batch_records: usize,
    partitions: i32,
    partitions_per_connection: usize,
}

/// The default batches of Kafka's Java client and of librdkafka.
const LOADS: [Bulk; 2] = [
    Bulk {
        name: "16 KB",
        batch_records: 16,
        partitions: 8,
        partitions_per_connection: 8,
    },
    Bulk {
        name: "1 MB",
        batch_records: 990,
        partitions: 12,
        partitions_per_connection: 1,
    },
];

/// Options of `volume`.
#[derive(clap::Args)]
#[command(mut_arg("seconds", |seconds| seconds.default_value("15")))]
pub(crate) struct VolumeOptions {
    #[command(flatten)]
    common: Common,
    /// Each node's cap on written megabytes (10^6) per second.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    mb_per_s: u32,
    /// Each node's cap on write requests per second.
    #[arg(long, default_value_t = 480, value_parser = clap::value_parser!(u32).range(1..))]
    iops: u32,
    /// Instead, measure a topic's producers before and while a node is drained. It needs four nodes, and --no-kafka.
    #[arg(long)]
    drain: bool,
}

struct Volume {
    options: VolumeOptions,
    disk: Disk,
    interrupt: Interrupt,
}

pub(crate) fn run(mut options: VolumeOptions) -> Outcome<()> {
    if !rustix::process::geteuid().is_root() {
        return Err("volume needs root, because it mounts a loop device and makes cgroups".into());
    }
    let interrupt = Interrupt::register()?;
    fs::create_dir_all(&options.common.dir)?;
    let disk = Disk::new(&options.common.dir, IMAGE_BYTES)?;
    disk.omit_flushes()?;
    options.common.data_dir = Some(disk.data_dir());
    let volume = Volume {
        options,
        disk,
        interrupt,
    };
    super::run(&volume.options.common, "volume", |subject| volume.measure(subject))
}

impl Volume {
    fn measure(&self, subject: &mut Subject) -> Outcome<()> {
        let quiet = subject.create_topic(self.options.common.choice.nodes().into())?;
        if self.options.drain {
            self.fill(subject)?;
        }
        // A new broker first writes the files of its journals.
        loop {
            let written = self.disk.written_bytes()?;
            self.interrupt.sleep_until(Instant::now() + Duration::from_secs(1))?;
            if self.disk.written_bytes()? - written < 1 << 20 {
                break;
            }
        }
        let device = self.disk.device()?;
        let bytes_per_s = u64::from(self.options.mb_per_s) * 1_000_000;
        let cap = |pid: &u32| Quota::of_writes(*pid, &device, bytes_per_s, self.options.iops);
        let _quotas = subject.broker.pids.iter().map(cap).collect::<Outcome<Vec<_>>>()?;
        if self.options.drain {
            return self.measure_drain(subject);
        }
        for bulk in (0..self.options.common.rounds).flat_map(|_| &LOADS) {
            self.interrupt.check()?;
            let topic = subject.create_topic(bulk.partitions)?;
            let before = subject.count_events(&EVENTS)?;
            self.measure_load(subject, bulk, &topic, &quiet)?;
            for (index, count) in subject.count_events(&EVENTS)?.iter().enumerate() {
                subject.note(
                    &format!("{}: {}", bulk.name, EVENTS[index].0),
                    (count - before[index]) as f64,
                );
            }
            subject.delete_topic(&topic)?;
        }
        Ok(())
    }

    /// Writes a topic whose drain outlasts a measurement. Each of three nodes receives a quarter of it.
    fn fill(&self, subject: &Subject) -> Outcome<()> {
        if self.options.common.choice.nodes() != 4 {
            return Err("--drain needs --nodes 4".into());
        }
        let topic = subject.create_topic(DRAINED_PARTITIONS)?;
        let batch = payload::batch(&[0; 990], RECORD_BYTES, &[b'x'; RECORD_BYTES], Codec::None)?;
        let megabytes = 4 * u64::from(self.options.mb_per_s) * (self.options.common.time().as_secs() + 3);
        let mut response = Vec::new();
        for (leader, led) in wire::leaders(&subject.broker.address, &topic)? {
            let mut stream = wire::connect(&leader)?;
            let request = wire::produce(&topic, -1, led.iter().map(|index| (*index, batch.clone())).collect())?;
            for _ in 0..megabytes / DRAINED_PARTITIONS as u64 {
                stream.write_all(&request)?;
                wire::answer(&mut stream, &mut response)?;
            }
        }
        Ok(())
    }

    /// The producers write to a topic of their own, whose leaders stay.
    fn measure_drain(&self, subject: &mut Subject) -> Outcome<()> {
        let Target::Millrace { binary, .. } = &subject.target else {
            return Err("--drain needs --no-kafka".into());
        };
        let binary = binary.clone();
        let address = subject.broker.address.clone();
        let cluster = |arguments: &[&str]| {
            Command::new(&binary)
                .arg("cluster")
                .args(arguments)
                .args(["--bootstrap", &address])
                .stdout(Stdio::null())
                .spawn()
        };
        let topic = subject.create_topic(1)?;
        if !cluster(&["reassign", &format!("{topic}-0"), "--to", "1,2,3"])?
            .wait()?
            .success()
        {
            return Err("the producers' topic cannot be placed".into());
        }
        let workload = Workload {
            rate: 100,
            record_bytes: 20 * RECORD_BYTES,
            partitions: 1,
            ..self.options.common.workload()
        };
        let before = load::run(&subject.broker, &topic, &workload, || ())?;
        let began = Instant::now();
        let mut drain = cluster(&["drain", "4"])?;
        let during = load::run(&subject.broker, &topic, &workload, || ());
        let was_running = drain.try_wait()?.is_none();
        if !drain.wait()?.success() || !was_running {
            return Err("the drain has failed, or has ended before the measurement".into());
        }
        subject.note("drain, s", began.elapsed().as_secs_f64());
        for (when, latencies) in [("before", before), ("during", during?)] {
            for percentile in [50.0, 90.0, 99.0] {
                subject.note(
                    &format!("p{percentile} {when} the drain, ms"),
                    latencies.produce.value_at_percentile(percentile) as f64 / 1e6,
                );
            }
        }
        Ok(())
    }

    fn measure_load(&self, subject: &mut Subject, bulk: &Bulk, topic: &ByteString, quiet: &str) -> Outcome<()> {
        let common = &self.options.common;
        let cap_mb = f64::from(self.options.mb_per_s);
        let batch = payload::batch(
            &vec![0; bulk.batch_records],
            RECORD_BYTES,
            &[b'x'; RECORD_BYTES],
            Codec::None,
        )?;
        let batch_mb = batch.len() as f64 / 1e6;
        let interval = Duration::from_secs_f64(batch_mb * f64::from(bulk.partitions) / cap_mb / OFFERED);
        let leaders = wire::leaders(&subject.broker.address, topic)?;
        let neighbour = Workload {
            rate: 23,
            record_bytes: 200,
            partitions: common.choice.nodes().into(),
            warm_up: 0,
            ..common.workload()
        };
        let began = Instant::now();
        let measured = &(began + RAMP..began + RAMP + common.time());
        thread::scope(|scope| {
            let mut flooding = Vec::new();
            for (leader, led) in &leaders {
                for partitions in led.chunks(bulk.partitions_per_connection) {
                    let request = wire::produce(
                        topic,
                        -1,
                        partitions.iter().map(|index| (*index, batch.clone())).collect(),
                    )?;
                    flooding
                        .push(scope.spawn(move || plain_clients::flood(leader, &request, began, interval, measured)));
                }
            }
            let counting = scope.spawn(|| {
                self.interrupt.sleep_until(measured.start)?;
                let before = self.disk.written_bytes()?;
                self.interrupt.sleep_until(measured.end)?;
                Ok(self.disk.written_bytes()? - before)
            });
            self.interrupt.sleep_until(measured.start)?;
            let latencies = load::run(&subject.broker, quiet, &neighbour, || ());
            let produced_mb = plain_clients::join(flooding)?.iter().sum::<usize>() as f64 * batch_mb;
            let written_mb = plain_clients::join(vec![counting])?[0] as f64 / 1e6;
            let mut seconds = common.time().as_secs_f64();
            if !matches!(subject.target, Target::Millrace { .. }) {
                seconds = seconds.max(written_mb / cap_mb / f64::from(common.choice.nodes()));
            }
            let replicas = f64::from(subject.replicas);
            let mut note = |name: &str, value| subject.note(&format!("{}: {name}", bulk.name), value);
            note("MB/s", produced_mb / seconds);
            note("bytes written for a byte", written_mb / produced_mb / replicas);
            match latencies {
                Ok(latencies) => {
                    note(
                        "quiet topic's p50, ms",
                        latencies.produce.value_at_quantile(0.5) as f64 / 1e6,
                    );
                    note(
                        "quiet topic's p99, ms",
                        latencies.produce.value_at_quantile(0.99) as f64 / 1e6,
                    );
                }
                Err(error) => eprintln!("  the quiet topic's producer has failed: {error}"),
            }
            Ok(())
        })
    }
}
