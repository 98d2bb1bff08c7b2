//! `millrace-bench console`: the time of the console's pages in a large cluster, and what an open
//! console, a search and the scrubber cost producers.

use std::{
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use bytestring::ByteString;
use serde_json::Value;

use super::{
    Common, Subject,
    client::{BROKER, LedPartition, PATIENCE, Producer, RECORD, TOPIC, create_topics, set, unset},
    groups::coordinators::Coordinators,
    ms,
};
use crate::{
    Outcome, entrants, load, metrics,
    workload::{self, Client, Workload},
};

/// The setting of the scrubber's rate.
const SCRUB_RATE: &str = "log.scrubber.io.max.bytes.per.second";
/// The counter of the bytes that it has verified.
const SCRUBBED: &str = "millrace_log_scrubber_verified_bytes_total";
const SETTINGS: [&str; 2] = ["admin.listen=127.0.0.1:0", "log.scrubber.interval.ms=100"];

/// Each page, with the requests that it needs.
const PAGES: [(&str, &[&str]); 6] = [
    (
        "overview",
        &["overview", "history", "groups?sort=lag&order=desc&limit=5"],
    ),
    ("cores", &["cores"]),
    ("topics", &["topics?sort=bytes&order=desc"]),
    ("topic", &["topic?name=topic-0", "groups?topic=topic-0"]),
    ("groups", &["groups?sort=lag&order=desc"]),
    ("group", &["group?id=group-0"]),
];

/// Options of `console`.
#[derive(clap::Args)]
pub(crate) struct ConsoleOptions {
    #[command(flatten)]
    common: Common,
    /// Topics, with one partition and one consumer group each.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    topics: u32,
    /// Megabytes that are searched and scrubbed.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(10..=1_000_000))]
    stored_mb: u32,
    /// Times that each page is loaded. `--rounds` are those of the producers.
    #[arg(long, default_value_t = 3)]
    page_rounds: u32,
    /// Records per second of the producers.
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u64).range(1..))]
    rate: u64,
    /// The producers' client.
    #[arg(long, value_enum, default_value_t)]
    client: Client,
    /// Durability of the producers' topic. With `memory`, the disk's noise does not hide small effects.
    #[arg(long, default_value = "flushed")]
    durability: String,
    /// Time between two refreshes of a page. With less than the default, a page may be timed with
    /// data that was collected for an earlier one.
    #[arg(long, default_value_t = 2_100)]
    refresh_ms: u64,
}

pub(crate) fn run(options: &ConsoleOptions) -> Outcome<()> {
    let entrant = entrants::millrace(&options.common.choice, &SETTINGS)?;
    let workload = Workload {
        rate: options.rate,
        client: options.client,
        ..options.common.workload()
    };
    workload::check(&workload)?;
    let refresh = Duration::from_millis(options.refresh_ms);
    super::run_each(vec![entrant], &options.common, "console", |subject| {
        let console = Console::of(subject)?;
        let address = subject.broker.address.clone();
        set(&address, BROKER, "", SCRUB_RATE, "0")?;
        let stored = fill(subject, options.stored_mb)?;
        populate(subject, options.topics)?;
        console.wait_for_all(options.topics)?;
        Command::new("sync").status()?;
        for _ in 0..options.page_rounds {
            for (name, routes) in PAGES {
                thread::sleep(refresh);
                subject.note(&format!("page of {name}, ms"), ms(console.load(routes)?));
            }
        }
        let topic = subject.create_topic(workload.partitions)?;
        set(&address, TOPIC, &topic, "durability", &options.durability)?;
        let works: [Work; 5] = [
            ("alone", &|_| Ok(0)),
            // The control, which shows how far equal conditions differ.
            ("beside nothing", &|_| Ok(0)),
            ("beside an open console", &|stop| console.view(refresh, stop)),
            ("beside a search", &|stop| console.search(&stored, stop)),
            ("beside the scrubber", &|stop| console.scrub(&address, stop)),
        ];
        compare(subject, (&topic, &workload), options.common.rounds, &works)
    })
}

/// A name, and what runs until its flag is set and returns the bytes that it has gone through.
type Work<'a> = (&'a str, &'a (dyn Fn(&AtomicBool) -> Outcome<u64> + Sync));

/// Measures producers beside each work in turn, and compares them with the first. Each round begins
/// with another work, so that none always comes at the same point of a round.
///
/// A few stalls of the disk or the host decide the p99 of all rounds together. The median of the
/// rounds' ratios leaves those out, but also what a work does in only a few rounds. So both are noted.
fn compare(subject: &mut Subject, (topic, workload): (&str, &Workload), rounds: u32, works: &[Work]) -> Outcome<()> {
    let mut pooled = vec![load::histogram()?; works.len()];
    for round in 0..rounds as usize {
        let mut p99s = vec![0.0; works.len()];
        for index in (0..works.len()).map(|turn| (round + turn) % works.len()) {
            let (name, work) = works[index];
            let (stop, began) = (AtomicBool::new(false), Instant::now());
            let (measured, bytes) = thread::scope(|scope| {
                let working = scope.spawn(|| work(&stop));
                let measured = load::run(&subject.broker, topic, workload, || ());
                stop.store(true, Ordering::Relaxed);
                (measured, working.join().expect("the work does not panic"))
            });
            let (measured, rate) = (measured?, bytes? as f64 / 1e6 / began.elapsed().as_secs_f64());
            p99s[index] = measured.produce.value_at_quantile(0.99) as f64 / 1e6;
            subject.note(&format!("{name}: its MB/s"), rate);
            subject.note(&format!("{name}: p99 of a round, ms"), p99s[index]);
            let lateness = measured.lag_p99 as f64 / 1e6;
            subject.note(&format!("{name}: p99 of the generator's lateness, ms"), lateness);
            pooled[index].add(measured.produce)?;
        }
        for ((name, _), p99) in works.iter().zip(&p99s).skip(1) {
            subject.note(&format!("{name}: p99 of a round / alone"), p99 / p99s[0]);
        }
    }
    for (percentile, quantile) in [("p50", 0.5), ("p99", 0.99)] {
        let without = pooled[0].value_at_quantile(quantile) as f64;
        subject.note(&format!("producers' {percentile} alone, ms"), without / 1e6);
        for ((name, _), latencies) in works.iter().zip(&pooled).skip(1) {
            let ratio = latencies.value_at_quantile(quantile) as f64 / without;
            subject.note(&format!("producers' {percentile} {name} / alone"), ratio);
        }
    }
    Ok(())
}

/// Makes a topic with so many megabytes in ten segments.
fn fill(subject: &Subject, megabytes: u32) -> Outcome<ByteString> {
    let (address, topic) = (&subject.broker.address, subject.create_topic(1)?);
    let segment_bytes = (u64::from(megabytes) * 100_000).clamp(1 << 20, 1 << 30);
    set(address, TOPIC, &topic, "segment.bytes", &segment_bytes.to_string())?;
    for partition in LedPartition::all(address, &topic)? {
        let mut producer = Producer::new(&partition, None, 128)?;
        producer.send(0..megabytes * (1_000_000 / RECORD as u32))?;
        producer.flush()?;
    }
    Ok(topic)
}

/// Creates `topic-N`, and `group-N` with an offset in it.
fn populate(subject: &Subject, count: u32) -> Outcome<()> {
    let names: Vec<ByteString> = (0..count).map(|n| format!("topic-{n}").into()).collect();
    create_topics(&subject.broker.address, &names, subject.replicas)?;
    let mut coordinators = Coordinators::new(&subject.broker.address)?;
    (names.iter().enumerate())
        .try_for_each(|(n, topic)| coordinators.commit(&format!("group-{n}").into(), ("", -1), topic, 0))
}

fn wait_while(holds: impl Fn() -> bool) {
    while holds() {
        thread::sleep(Duration::from_millis(50));
    }
}

/// The first node's HTTP port.
struct Console {
    url: String,
}

impl Console {
    fn of(subject: &Subject) -> Outcome<Self> {
        Ok(Self {
            url: format!("http://{}", metrics::address_of_first_node(&subject.folder)?),
        })
    }

    fn get(&self, path: &str) -> Outcome<String> {
        let response = ureq::get(format!("{}/{path}", self.url)).call();
        let mut response = response.map_err(|error| format!("/{path}: {error}"))?;
        Ok(response.body_mut().read_to_string()?)
    }

    /// A response that lacks a node's part is an error: it may have come sooner than a whole one.
    fn whole(&self, route: &str) -> Outcome<(Value, u64)> {
        let text = self.get(&format!("console/{route}"))?;
        let response: Value = serde_json::from_str(&text)?;
        match ["unanswered", "warnings"].iter().find_map(|key| response[key].get(0)) {
            Some(missing) => Err(format!("/console/{route} is incomplete: {missing}").into()),
            None => Ok((response, text.len() as u64)),
        }
    }

    /// Waits until the cluster has settled and the console lists all groups.
    fn wait_for_all(&self, groups: u32) -> Outcome<()> {
        let began = Instant::now();
        loop {
            let seen = (self.whole("overview")).and_then(|(overview, _)| Ok((overview, self.whole("groups")?.0)));
            match seen {
                Ok((overview, listed)) if overview["under_replicated"] == 0 && listed["total"] == groups => {
                    return Ok(());
                }
                _ if began.elapsed() < PATIENCE => thread::sleep(Duration::from_millis(500)),
                seen => return Err(format!("the cluster has not settled: {}", seen?.0["problems"]).into()),
            }
        }
    }

    /// The time for a page's requests, one after the other.
    fn load(&self, routes: &[&str]) -> Outcome<Duration> {
        let began = Instant::now();
        routes.iter().try_for_each(|route| self.whole(route).map(drop))?;
        Ok(began.elapsed())
    }

    /// Refreshes the overview, the page that costs most.
    fn view(&self, refresh: Duration, stop: &AtomicBool) -> Outcome<u64> {
        let mut bytes = 0;
        while !stop.load(Ordering::Relaxed) {
            for route in PAGES[0].1 {
                bytes += self.whole(route)?.1;
            }
            let until = Instant::now() + refresh;
            wait_while(|| !stop.load(Ordering::Relaxed) && Instant::now() < until);
        }
        Ok(bytes)
    }

    /// Searches for a text that no record has, and begins again at the end.
    fn search(&self, topic: &str, stop: &AtomicBool) -> Outcome<u64> {
        let (mut earlier, mut bytes, mut from) = (0, 0, String::new());
        while !stop.load(Ordering::Relaxed) {
            let (step, _) = self.whole(&format!("search?topic={topic}&text=absent{from}"))?;
            bytes = (step["progress"]["bytes"].as_u64()).ok_or("a search tells no progress")?;
            from = match step["cursor"].as_str() {
                Some(cursor) if step["state"] == "running" => format!("&cursor={cursor}"),
                _ => {
                    earlier += std::mem::take(&mut bytes);
                    String::new()
                }
            };
        }
        Ok(earlier + bytes)
    }

    /// Lets the scrubber run at its default rate. The bytes are those of the first node.
    fn scrub(&self, address: &str, stop: &AtomicBool) -> Outcome<u64> {
        let before = self.scrubbed()?;
        unset(address, BROKER, "", SCRUB_RATE)?;
        wait_while(|| !stop.load(Ordering::Relaxed));
        set(address, BROKER, "", SCRUB_RATE, "0")?;
        Ok(self.scrubbed()? - before)
    }

    fn scrubbed(&self) -> Outcome<u64> {
        let metrics = self.get("metrics")?;
        let samples = metrics.lines().filter(|line| line.starts_with(SCRUBBED));
        let values = samples.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
        Ok(values.sum::<f64>() as u64)
    }
}
