//! `millrace-bench overload`: finds each target's capacity for small batches, and then offers multiples of it by
//! adding producers. A light producer and a light consumer use another topic on each node.

use std::{
    fs,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use bytestring::ByteString;
use millrace_client::requests::wire;

use super::{
    Column, Common, Subject,
    client::LedPartition,
    ms,
    plain_clients::{self as clients, Served, join},
    quota::Quota,
};
use crate::{
    Outcome, process,
    report::{
        self,
        chart::{self, Series, XAxis},
    },
    target::Target,
};

/// Producers on each node that together offer its capacity.
const PRODUCERS: u32 = 10;
/// Time for queues to fill before the rate is measured.
const RAMP: Duration = Duration::from_secs(2);
const ACCEPTED: &str = "accepted batches/s";
const CONSUMER_GAP: &str = "light consumer's longest gap, ms";
const PRODUCER_GAP: &str = "light producer's longest gap, ms";
/// Figures of Millrace, each with the text that its brokers log.
const EVENTS: [(&str, &str); 3] = [
    ("lost leases", "the metadata quorum does not answer, and"),
    ("elections", "this node leads the metadata quorum"),
    ("ISR changes", "proposes another ISR"),
];

/// Options of `overload`.
#[derive(clap::Args)]
#[command(mut_arg("seconds", |seconds| seconds.default_value("10")))]
pub(crate) struct OverloadOptions {
    #[command(flatten)]
    common: Common,
    /// Offered loads, in percent of each target's own capacity.
    #[arg(long, value_delimiter = ',', default_value = "50,120,200,1000", value_parser = clap::value_parser!(u32).range(10..=5_000))]
    loads: Vec<u32>,
    /// Limit each node to this part of one core. Needs root.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    cpu_percent: Option<u32>,
    /// Partitions that each node leads. Each request has a batch for all of them.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    partitions: u16,
    /// Seconds of load before Kafka is limited and measured.
    #[arg(long, default_value_t = 120)]
    kafka_warm_up: u64,
}

struct Topics {
    heavy: ByteString,
    light: ByteString,
}

struct Measured {
    batches_per_s: f64,
    consumers: Served,
    producers: Served,
}

pub(crate) fn run(options: &OverloadOptions) -> Outcome<()> {
    super::run(&options.common, "overload", |subject| measure(options, subject))?;
    draw(&options.common.dir, &options.loads)
}

fn measure(options: &OverloadOptions, subject: &mut Subject) -> Outcome<()> {
    let nodes = i32::from(options.common.choice.nodes());
    let partitions = nodes * i32::from(options.partitions);
    let topics = Topics {
        heavy: subject.create_topic(partitions)?,
        light: subject.create_topic(nodes)?,
    };
    let address = subject.broker.address.clone();
    let saturate = |time| offer(&address, &topics, PRODUCERS, Duration::ZERO, time);
    if matches!(subject.target, Target::Kafka { .. }) {
        saturate(Duration::from_secs(options.kafka_warm_up))?;
    }
    let limit = |pid: &u32| Some(Quota::of_cpu(*pid, options.cpu_percent?));
    let _quotas = subject
        .broker
        .pids
        .iter()
        .filter_map(limit)
        .collect::<Outcome<Vec<_>>>()?;
    let capacity = saturate(options.common.time())?.batches_per_s;
    subject.note("capacity, batches/s", capacity);
    let interval = Duration::try_from_secs_f64(f64::from(partitions) * f64::from(PRODUCERS) / capacity);
    let interval = interval.map_err(|_| "no batch was acknowledged: raise --seconds or --cpu-percent")?;

    for load in (0..options.common.rounds).flat_map(|_| &options.loads) {
        let before = subject.count_events(&EVENTS)?;
        let producers = (PRODUCERS * load).div_ceil(100);
        let interval = interval * (100 * producers) / (PRODUCERS * load);
        let measured = offer(&address, &topics, producers, interval, options.common.time())?;
        let after = subject.count_events(&EVENTS)?;
        let mut note = |name, value| subject.note(&figure(*load, name), value);
        note(ACCEPTED, measured.batches_per_s);
        note(CONSUMER_GAP, ms(measured.consumers.longest_gap));
        note(PRODUCER_GAP, ms(measured.producers.longest_gap));
        note("refused fetches", measured.consumers.refusals as f64);
        for (index, count) in after.iter().enumerate() {
            note(EVENTS[index].0, (count - before[index]) as f64);
        }
    }
    if let Some(bytes) = subject
        .broker
        .pids
        .iter()
        .map(|pid| process::usage(*pid).resident_max)
        .max()
    {
        subject.note("most resident memory of a node, MiB", (bytes >> 20) as f64);
    }
    subject.delete_topic(&topics.heavy)?;
    subject.delete_topic(&topics.light)
}

fn figure(load: u32, name: &str) -> String {
    format!("{load} %: {name}")
}

/// Runs so many `producers` for each leader, each with a request at every `interval`.
fn offer(address: &str, topics: &Topics, producers: u32, interval: Duration, time: Duration) -> Outcome<Measured> {
    let leaders = wire::leaders(address, &topics.heavy)?;
    let light = LedPartition::all(address, &topics.light)?;
    let began = Instant::now();
    let measured = &(began + RAMP..began + RAMP + time);
    thread::scope(|scope| {
        let consuming = Vec::from_iter(
            light
                .iter()
                .map(|partition| scope.spawn(|| clients::consume_lightly(partition, measured.end))),
        );
        let producing = Vec::from_iter(
            light
                .iter()
                .map(|partition| scope.spawn(|| clients::produce_lightly(partition, measured.end))),
        );
        let mut flooding = Vec::new();
        for (leader, partitions) in &leaders {
            for number in 0..producers {
                let request = clients::small_batches(&topics.heavy, partitions)?;
                let first = began + interval * number / producers;
                flooding.push(scope.spawn(move || clients::flood(leader, &request, first, interval, measured)));
            }
        }
        Ok(Measured {
            batches_per_s: join(flooding)?.iter().sum::<usize>() as f64 / time.as_secs_f64(),
            consumers: join(consuming)?.into_iter().fold(Served::default(), Served::merge),
            producers: join(producing)?.into_iter().fold(Served::default(), Served::merge),
        })
    })
}

/// Draws the stored figures against the offered load.
fn draw(dir: &Path, loads: &[u32]) -> Outcome<()> {
    let columns: Vec<Column> = serde_json::from_slice(&fs::read(dir.join("overload.json"))?)?;
    for (file, name) in [
        ("rate", ACCEPTED),
        ("consumer", CONSUMER_GAP),
        ("producer", PRODUCER_GAP),
    ] {
        let mut series = Vec::new();
        for (variant, (target, figures)) in columns.iter().enumerate() {
            let point = |load: &u32| {
                let (_, values) = figures.iter().find(|(known, _)| *known == figure(*load, name))?;
                // A logarithmic axis has no zero.
                Some((f64::from(*load), report::median(values.iter().copied())?.max(1.0)))
            };
            series.push(Series {
                name: target.clone(),
                variant: 2 * variant,
                points: loads.iter().filter_map(point).collect(),
            });
        }
        let path = dir.join(format!("overload-{file}.svg"));
        fs::write(
            &path,
            chart::lines(
                "Overload",
                "offered load, % of the capacity",
                name,
                XAxis::Number,
                &series,
            )?,
        )?;
        println!("{}", path.display());
    }
    Ok(())
}
