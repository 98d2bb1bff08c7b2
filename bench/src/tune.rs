//! Tries settings of a broker on this machine with one workload, and proposes the best.
//!
//! First the numbers of shards are compared, each with and without `core.endpoints`, and then, with
//! the best of them, `shard.placement` and `spin.us`. Candidates are measured in turn, so that a
//! host that changes its speed changes it for all.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    thread,
    time::Duration,
};

use crate::{
    Outcome,
    compare::{one, settle},
    entrants::Variant,
    metrics::{Page, Sample},
    report::{median, ratio},
    result::RunResult,
    target::{self, Target},
    workload::{self, Workload},
};

/// Options of `tune`.
#[derive(clap::Args)]
pub(crate) struct TuneOptions {
    #[command(flatten)]
    load: workload::WorkloadOptions,
    /// Take rate, record size, busy partitions and connections from a running broker: its
    /// `admin.listen`.
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "workload")]
    like: Option<String>,
    /// Setting of the broker that all candidates have, NAME=VALUE.
    #[arg(long = "set", value_name = "NAME=VALUE")]
    set: Vec<String>,
    /// Memory of the broker.
    #[arg(long, default_value = "1GiB")]
    memory: String,
    /// The millrace binary [default: the one beside this program]
    #[arg(long)]
    millrace: Option<PathBuf>,
    /// Folder on the disk that matters. The brokers' data goes into its subfolder `broker`, which is
    /// deleted.
    #[arg(long, default_value = "target/tune")]
    dir: PathBuf,
    /// Measurements of each candidate.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
}

/// Seconds between the two readings of a running broker.
const WATCHED: u64 = 5;
/// The metric of the records that producers have appended to a topic.
const RECORDS: &str = "millrace_topic_records_total";
/// The metric of a replica's log end offset.
const LOG_END: &str = "millrace_partition_log_end_offset";
/// Topics that coordinators write, and producers do not.
const INTERNAL_TOPICS: [&str; 3] = ["__consumer_offsets", "__transaction_state", "__share_group_state"];
/// Candidates whose goal is worse than the best by no more than this factor count as equal: the one
/// that needs the least CPU is proposed.
const EQUAL: f64 = 1.1;

/// Medians of a candidate.
struct Tried {
    settings: Vec<String>,
    p50_us: f64,
    p99_us: f64,
    mb_per_s: f64,
    /// CPU seconds a second.
    cpu: f64,
}

impl Tried {
    fn of(settings: &[String], results: &[RunResult]) -> Option<Self> {
        let median = |of: fn(&RunResult) -> f64| median(results.iter().map(of));
        Some(Self {
            settings: settings.to_vec(),
            p50_us: median(|r| r.produce.as_ref().map_or(f64::NAN, |l| l.p50))?,
            p99_us: median(|r| r.produce.as_ref().map_or(f64::NAN, |l| l.p99))?,
            mb_per_s: median(|r| r.mb_per_s)?,
            cpu: median(|r| r.broker.cpu_s / r.workload.seconds as f64)?,
        })
    }

    /// What is to be small: the p99, or for a load without a schedule the time for a megabyte.
    fn goal(&self, w: &Workload) -> f64 {
        if w.rate == 0 { 1.0 / self.mb_per_s } else { self.p99_us }
    }

    fn name(&self) -> String {
        match self.settings.is_empty() {
            true => "defaults".into(),
            false => self.settings.join(" "),
        }
    }
}

/// The metrics of a running broker at one time.
struct Reading {
    broker: Page,
    partitions: Page,
}

impl Reading {
    fn take(address: &str) -> Outcome<Self> {
        Ok(Self {
            broker: Page::fetch(address, "/metrics")?,
            partitions: Page::fetch(address, "/metrics/partitions")?,
        })
    }

    /// The sum of a metric over the topics that are not internal.
    fn of_topics(&self, name: &str) -> f64 {
        let samples = self.broker.samples(name).filter(|sample| !is_internal(sample));
        samples.map(|sample| sample.value).sum()
    }

    /// The number of partitions that producers have written to on this broker since an earlier reading.
    fn busy_partitions(&self, before: &Self) -> usize {
        fn by_partition<'a>(page: &'a Page, name: &'a str) -> BTreeMap<(&'a str, &'a str), f64> {
            let samples = page.samples(name);
            (samples.map(|s| ((s.label("topic"), s.label("partition")), s.value))).collect()
        }
        let (old_records, old_ends) = (
            by_partition(&before.broker, RECORDS),
            by_partition(&before.partitions, LOG_END),
        );
        let written: BTreeSet<&str> = (self.broker.samples(RECORDS))
            .filter(|s| !is_internal(s) && s.value > *old_records.get(&(s.label("topic"), "")).unwrap_or(&0.0))
            .map(|s| s.label("topic"))
            .collect();
        // A follower's log grows too, but only a leader reports followers. A written topic without
        // such a report is not replicated.
        let with_followers = by_partition(&self.partitions, "millrace_partition_follower_lag");
        let replicated: BTreeSet<&str> = with_followers.keys().map(|(topic, _)| *topic).collect();
        (by_partition(&self.partitions, LOG_END).iter())
            .filter(|(key, end)| written.contains(key.0) && **end > *old_ends.get(*key).unwrap_or(&0.0))
            .filter(|(key, _)| with_followers.contains_key(*key) || !replicated.contains(key.0))
            .count()
    }
}

fn is_internal(sample: &Sample<'_>) -> bool {
    INTERNAL_TOPICS.contains(&sample.label("topic"))
}

/// The workload of a running broker.
fn of_running(address: &str, mut w: Workload) -> Outcome<Workload> {
    println!("reading the load of the broker at {address} for {WATCHED} s");
    let before = Reading::take(address)?;
    thread::sleep(Duration::from_secs(WATCHED));
    let now = Reading::take(address)?;
    let grown = |name: &str| now.of_topics(name) - before.of_topics(name);
    let (records, bytes) = (grown(RECORDS), grown("millrace_topic_appended_bytes_total"));
    if records < 1.0 {
        return Err(format!("the broker at {address} takes in no records now").into());
    }
    let topics = now.broker.sum("millrace_topics_without_metrics");
    let replicas = now.partitions.sum("millrace_partitions_without_metrics");
    if topics + replicas > 0.0 {
        eprintln!("the load is incomplete: the broker's metrics leave out {topics} topics and {replicas} replicas");
    }
    w.rate = (records / WATCHED as f64).ceil() as u64;
    w.record_bytes = (bytes / records).max(8.0) as usize;
    w.partitions = now.busy_partitions(&before).max(1) as i32;
    w.idle_connections = now.broker.sum("millrace_connections") as usize;
    println!(
        "{} records/s of {} bytes, {} partitions, {} connections",
        w.rate, w.record_bytes, w.partitions, w.idle_connections
    );
    Ok(w)
}

/// Numbers of shards with and without endpoints of their own.
fn shards(cores: usize) -> Vec<Vec<String>> {
    let mut counts = vec![1, cores / 2, cores.saturating_sub(1), cores];
    counts.retain(|n| *n > 0);
    counts.dedup();
    let count = |n: &usize| {
        let cores = format!("cores={n}");
        let with_endpoints = (*n > 1).then(|| vec![cores.clone(), "core.endpoints=true".into()]);
        [Some(vec![cores]), with_endpoints]
    };
    counts.iter().flat_map(count).flatten().collect()
}

/// What can be changed without another number of shards.
fn details() -> [Vec<String>; 4] {
    [
        "shard.placement=pinned",
        "shard.placement=floating",
        "spin.us=50",
        "spin.us=500",
    ]
    .map(|s| vec![s.into()])
}

/// Measures candidates in turn and prints their medians. The first one is the one to beat.
fn measure(options: &TuneOptions, w: &Workload, candidates: &[Vec<String>]) -> Outcome<Vec<Tried>> {
    let binary = target::millrace(options.millrace.as_deref())?;
    let mut results: Vec<Vec<RunResult>> = vec![Vec::new(); candidates.len()];
    let variant = Variant {
        name: "tried".into(),
        configs: Vec::new(),
    };
    let folder = options.dir.join("broker");
    for round in 1..=options.rounds {
        for (settings, results) in candidates.iter().zip(&mut results) {
            let target = Target::Millrace {
                binary: binary.clone(),
                memory: options.memory.clone(),
                settings: [&options.set[..], settings].concat(),
                nodes: 1,
            };
            let running = target.start(&folder)?;
            let (result, _) = one(&running.broker(target.protocol()), w, &variant, round)?;
            running.stop();
            settle(&folder)?;
            results.push(result);
        }
    }
    let tried = candidates.iter().zip(&results);
    let tried: Vec<Tried> = tried
        .filter_map(|(settings, results)| Tried::of(settings, results))
        .collect();
    for one in &tried {
        let Tried {
            p50_us,
            p99_us,
            mb_per_s,
            cpu,
            ..
        } = one;
        println!("{p50_us:8.0} {p99_us:8.0} {mb_per_s:7.1} {cpu:5.2}  {}", one.name());
    }
    Ok(tried)
}

/// The candidate with the best goal, or one that is as good and needs less CPU.
fn best<'a>(tried: &'a [Tried], w: &Workload) -> Option<&'a Tried> {
    let goal = tried.iter().map(|t| t.goal(w)).min_by(f64::total_cmp)?;
    let equal = tried.iter().filter(|t| t.goal(w) <= goal * EQUAL);
    equal.min_by(|a, b| a.cpu.total_cmp(&b.cpu))
}

/// Runs the search.
///
/// # Errors
/// A broker does not start or fails, or a setting is not valid.
pub(crate) fn run(options: &TuneOptions) -> Outcome<()> {
    let mut w = options.load.workload()?;
    if let Some(address) = &options.like {
        w = of_running(address, w)?;
        workload::check(&w)?;
    }
    let cores = thread::available_parallelism().map_or(1, usize::from);
    println!("  p50 µs   p99 µs    MB/s   CPU  settings");
    let mut candidates = vec![Vec::new()];
    candidates.extend(shards(cores));
    let first = measure(options, &w, &candidates)?;
    let chosen = best(&first, &w).ok_or("nothing was measured")?.settings.clone();
    let mut candidates = vec![chosen.clone()];
    candidates.extend(details().map(|detail| [&chosen[..], &detail].concat()));
    let second = measure(options, &w, &candidates)?;
    let found = best(&second, &w).ok_or("nothing was measured")?;
    let defaults = &first[0];
    let set: Vec<String> = options
        .set
        .iter()
        .chain(&found.settings)
        .map(|s| format!(" --set {s}"))
        .collect();
    println!("\nmillrace serve{}", set.concat());
    let share = |found, default| ratio(found, default).map_or("–".to_owned(), |share| format!("{share:.2}"));
    println!(
        "p99 {}, CPU {} and MB/s {} of the defaults.",
        share(found.p99_us, defaults.p99_us),
        share(found.cpu, defaults.cpu),
        share(found.mb_per_s, defaults.mb_per_s)
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tried(p99_us: f64, cpu: f64) -> Tried {
        Tried {
            settings: Vec::new(),
            p50_us: 0.0,
            p99_us,
            mb_per_s: 1.0,
            cpu,
        }
    }

    #[test]
    fn each_number_of_shards_is_tried_once() {
        assert_eq!(shards(1), [["cores=1"]]);
        assert_eq!(shards(2).len(), 3);
        let eight = shards(8).into_iter().map(|s| s.join(" ")).collect::<Vec<_>>();
        assert_eq!(eight.len(), 7);
        assert_eq!(eight[6], "cores=8 core.endpoints=true");
    }

    #[test]
    fn of_equal_candidates_the_one_with_the_least_cpu_is_best() {
        let all = [tried(100.0, 0.9), tried(105.0, 0.5), tried(150.0, 0.1)];
        assert_eq!(best(&all, &Workload::default()).map(|t| t.cpu), Some(0.5));
    }

    #[test]
    fn the_partitions_of_followers_are_no_part_of_the_load() {
        let reading = |end: u32| Reading {
            broker: Page(
                ["single", "shared"]
                    .map(|t| format!("{RECORDS}{{topic=\"{t}\"}} {end}\n"))
                    .concat(),
            ),
            partitions: Page(
                [("single", 0), ("shared", 0), ("shared", 1), ("followed", 0)]
                    .map(|(t, p)| format!("{LOG_END}{{topic=\"{t}\",partition=\"{p}\"}} {end}\n"))
                    .concat()
                    + "millrace_partition_follower_lag{topic=\"shared\",partition=\"1\",node=\"2\"} 0\n",
            ),
        };
        assert_eq!(reading(9).busy_partitions(&reading(5)), 2);
        assert_eq!(reading(9).busy_partitions(&reading(9)), 0);
    }
}
