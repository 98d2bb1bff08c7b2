//! The cases that show how load is spread over the cores: `leaders`, `neighbour` and `speed`.

use std::{
    collections::BTreeMap,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use millrace_client::requests::wire;
use serde::{Deserialize, de::DeserializeOwned};

use super::{
    cases::{NODES, RATE, Trial},
    clients::{PATIENCE, RECORD_BYTES, StockClient, TOPIC},
};
use crate::{
    Outcome, compare,
    entrants::Variant,
    load,
    target::Broker,
    workload::{self, Workload},
};

/// Mean leaders of a core. With fewer, one leader more would decide the ratio.
const LEADERS_PER_CORE: usize = 10;
/// The topics of the case `neighbour`.
const QUIET: &str = "quiet";
const BULK: &str = "bulk";

/// A core in the output of `millrace core list`.
#[derive(Deserialize)]
struct Core {
    broker: i32,
    core: usize,
    partitions: Vec<Replica>,
}

#[derive(Deserialize)]
struct Replica {
    topic: String,
    partition: i32,
}

/// The output of `millrace topic describe`.
#[derive(Deserialize)]
struct DescribedTopic {
    partitions: Vec<Led>,
}

#[derive(Deserialize)]
struct Led {
    partition: i32,
    leader: Option<i32>,
}

/// One run of both topics of the case `neighbour`.
struct Neighbours {
    /// Of the quiet topic's acknowledgements.
    p99_ms: f64,
    bulk_mb_per_s: f64,
    /// CPU seconds per second. Well below 1, the disk or the generator was the limit, and not the core.
    busiest_cpu: f64,
}

impl Trial<'_> {
    /// Runs a command of the build under test, and returns its output.
    fn command(&self, broker: &Broker, args: &[&str]) -> Outcome<Vec<u8>> {
        let done = (Command::new(self.binary).args(args).args(["-b", &broker.address])).output()?;
        match done.status.success() {
            true => Ok(done.stdout),
            false => Err(format!("{}: {}", args.join(" "), String::from_utf8_lossy(&done.stderr).trim()).into()),
        }
    }

    fn json<T: DeserializeOwned>(&self, broker: &Broker, args: &[&str]) -> Outcome<T> {
        let output = self.command(broker, &[args, &["--output", "json"]].concat())?;
        Ok(serde_json::from_slice(&output)?)
    }

    pub(super) fn leaders(&mut self, broker: &Broker) -> Outcome<()> {
        let partitions = NODES * self.place.shards * LEADERS_PER_CORE;
        wire::create_topic(&broker.address, TOPIC, partitions.try_into()?, NODES as i16, &[])?;
        let topic: DescribedTopic = self.json(broker, &["topic", "describe", TOPIC])?;
        let leaders: BTreeMap<_, _> = topic.partitions.iter().map(|p| (p.partition, p.leader)).collect();
        let led = |core: &Core| {
            let replicas = core.partitions.iter().filter(|replica| replica.topic == TOPIC);
            (replicas.filter(|replica| leaders.get(&replica.partition) == Some(&Some(core.broker)))).count()
        };
        let cores: Vec<Core> = self.json(broker, &["core", "list"])?;
        let found: usize = cores.iter().map(led).sum();
        if found != partitions {
            return Err(format!("core list shows the leaders of {found} of {partitions} partitions").into());
        }
        let most = cores.iter().map(led).max().unwrap_or(0);
        let without = cores.iter().filter(|core| led(core) == 0).count();
        self.add(
            "leaders of the busiest core, to the mean",
            most as f64 / LEADERS_PER_CORE as f64,
        );
        self.add("cores without a leader", without as f64);
        Ok(())
    }

    pub(super) fn neighbour(&mut self, broker: &Broker) -> Outcome<()> {
        self.place.client = StockClient::Librdkafka.name();
        for topic in [QUIET, BULK] {
            wire::create_topic(&broker.address, topic, 1, 1, &[])?;
            // Shard 0 has the coordinators' work besides.
            self.command(broker, &["core", "move", &format!("{topic}-0"), "--to", "1"])?;
        }
        let same = self.beside_bulk(broker)?;
        let can_pin = Command::new(self.binary).args(["core", "pin", "--help"]).output()?;
        let separate: &[&str] = match can_pin.status.success() {
            true => &["core", "pin", QUIET],
            false => &["core", "move", &format!("{BULK}-0"), "--to", "0"],
        };
        self.command(broker, separate)?;
        self.note(&format!("the topics were separated by `{}`", separate.join(" ")));
        self.wait_until_separate(broker)?;
        let own = self.beside_bulk(broker)?;
        self.add("p99 on its own core, to the same core", own.p99_ms / same.p99_ms);
        self.add("same core: p99, ms", same.p99_ms);
        self.add("own core: p99, ms", own.p99_ms);
        self.add("same core: the neighbour's MB/s", same.bulk_mb_per_s);
        self.add("own core: the neighbour's MB/s", own.bulk_mb_per_s);
        self.add("same core: CPU of the busiest shard, in cores", same.busiest_cpu);
        self.add("own core: CPU of the busiest shard, in cores", own.busiest_cpu);
        Ok(())
    }

    /// A pin may move the partitions after its command has returned.
    fn wait_until_separate(&self, broker: &Broker) -> Outcome<()> {
        let began = Instant::now();
        while began.elapsed() < PATIENCE {
            let cores: Vec<Core> = self.json(broker, &["core", "list"])?;
            let core_of = |topic| cores.iter().find(|c| c.partitions.iter().any(|p| p.topic == topic));
            if core_of(QUIET).zip(core_of(BULK)).is_some_and(|(a, b)| a.core != b.core) {
                return Ok(());
            }
            thread::sleep(Duration::from_millis(100));
        }
        Err(format!("the two topics still share a core after {PATIENCE:?}").into())
    }

    fn beside_bulk(&mut self, broker: &Broker) -> Outcome<Neighbours> {
        let one_partition = Workload {
            partitions: 1,
            ..self.workload()
        };
        let quiet = Workload {
            client: workload::Client::Librdkafka,
            rate: 1000,
            ..one_partition.clone()
        };
        // A library would need more CPU time than the shard that it is to saturate.
        let bulk = Workload {
            rate: 0,
            producers: 4,
            in_flight: 16,
            ..one_partition
        };
        let meter = self.meter(broker)?;
        let window = meter.open()?;
        let (quiet, bulk) = thread::scope(|scope| {
            let bulk = scope.spawn(|| load::run(broker, BULK, &bulk, || ()));
            let quiet = load::run(broker, QUIET, &quiet, || ());
            (quiet, bulk.join().expect("a load does not panic"))
        });
        let (quiet, bulk, counts) = (quiet?, bulk?, window.close()?);
        if quiet.produce.is_empty() {
            return Err("no record of the quiet topic was acknowledged in time".into());
        } else if let Some(reason) = &quiet.invalid {
            self.note(&format!("a p99 is not reliable: {reason}"));
        }
        Ok(Neighbours {
            p99_ms: quiet.produce.value_at_quantile(0.99) as f64 / 1e6,
            bulk_mb_per_s: (bulk.records * RECORD_BYTES) as f64 / 1e6 / bulk.seconds,
            busiest_cpu: counts.shard_cpu_s.iter().copied().fold(0.0, f64::max) / counts.seconds,
        })
    }

    fn workload(&self) -> Workload {
        Workload {
            record_bytes: RECORD_BYTES as usize,
            warm_up: self.options.warm_up,
            seconds: self.options.seconds,
            ..Workload::default()
        }
    }

    /// All numbers of shards get the load that the largest needs.
    pub(super) fn speed(&mut self, broker: &Broker) -> Outcome<()> {
        let spread = Workload {
            partitions: (4 * self.shards_max).max(8).try_into()?,
            ..self.workload()
        };
        let steady = Workload {
            client: workload::Client::Librdkafka,
            consumers: 1,
            ..spread.clone()
        };
        let full = Workload {
            rate: 0,
            producers: 2 * self.shards_max,
            ..spread
        };
        let variant = Variant {
            name: self.place.build.into(),
            configs: Vec::new(),
        };
        let (full, _) = compare::one(broker, &full, &variant, 1)?;
        self.place.client = "the harness";
        self.add(RATE, full.mb_per_s);
        self.add("CPU seconds per GB", full.cpu_per_gb());
        let (steady, _) = compare::one(broker, &steady, &variant, 1)?;
        self.place.client = StockClient::Librdkafka.name();
        if let Some(reason) = &steady.invalid {
            self.note(&format!("a latency is not reliable: {reason}"));
        }
        let latency = steady.end_to_end.as_ref().ok_or("the consumer has received nothing")?;
        self.add("5,000/s: end-to-end p50, ms", latency.p50 / 1e3);
        self.add("5,000/s: end-to-end p99, ms", latency.p99 / 1e3);
        self.add("5,000/s: CPU µs per record", steady.cpu_per_million());
        Ok(())
    }
}
