//! The rounds of a comparison. In each, every target is started on an empty folder and an idle
//! disk, warmed up, measured and stopped.
//!
//! What makes it fair: all targets have the same client, workloads, disk, cores and numbers of
//! partitions, and their own defaults. Each side is also measured with the other's durability, by
//! the topic setting `flush.messages`.

use std::{
    cell::Cell,
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use indicatif::{ProgressBar, ProgressStyle};

use crate::{
    Outcome,
    caches::Ballast,
    entrants::{self, Entrant, Variant},
    floor,
    hosts::Hosts,
    load::{self, Measured},
    process, report,
    result::{self, Circumstances, RunResult},
    target::{Broker, Product, Running, Target},
    tls,
    workload::{self, Client, Workload},
};

/// Options of `compare`.
#[derive(clap::Args)]
pub(crate) struct CompareOptions {
    /// The targets.
    #[command(flatten)]
    choice: entrants::Choice,
    #[command(flatten)]
    hosts: Hosts,
    /// Folder for results, report and the brokers' data.
    #[arg(long, default_value = "target/bench")]
    dir: PathBuf,
    /// Rounds. Every target runs once in each.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// TOML file with workloads [default: the standard ones]
    #[arg(long)]
    file: Option<PathBuf>,
    /// Run only this workload. May be repeated.
    #[arg(long = "only")]
    only: Vec<String>,
    /// Run only the variant with this name in reports, such as Millrace or Floor. May be repeated.
    #[arg(long = "variant", value_name = "NAME")]
    variants: Vec<String>,
    /// Print the report's tables of ratios at the end.
    #[arg(long)]
    ratios: bool,
    /// Client that drives each workload. May be repeated [default: as the workload says]
    #[arg(long = "client", value_enum)]
    clients: Vec<Client>,
    /// Seconds of load after each start, so that a JVM has compiled the code that it runs.
    #[arg(long, default_value_t = 15)]
    warm_up: u64,
    /// The same for Kafka, which needs about 120 to reach its full speed [default: as --warm-up]
    #[arg(long)]
    kafka_warm_up: Option<u64>,
    /// Let Kafka replicate over TLS, as it also does if a workload has `tls`.
    #[arg(long)]
    kafka_tls: bool,
    /// Measure with empty caches, instead of writing half of --memory to another topic before each run.
    #[arg(long)]
    cold: bool,
    /// Seconds measured for each workload [default: as the workload says]
    #[arg(long)]
    seconds: Option<u64>,
    /// Start all targets at once and leave them running, so that they take turns after seconds and
    /// a change of the machine's speed meets all of them. What a target leaves to be written back,
    /// as Kafka does, slows down the others.
    #[arg(long)]
    together: bool,
    /// Measure the bare disk and network for a moment only, which is too short for reliable figures.
    #[arg(long)]
    brief_floor: bool,
}

impl CompareOptions {
    /// Seconds of load after the start of `target`.
    fn warm_up_of(&self, target: &Target) -> u64 {
        match target {
            _ if !warms_up(target) => 0,
            _ if target.product() == Some(Product::Kafka) => self.kafka_warm_up.unwrap_or(self.warm_up),
            _ => self.warm_up,
        }
    }
}

/// Pause between two targets, after `sync`.
const SETTLE: Duration = Duration::from_secs(1);
/// Workloads with more partitions run last, in rounds of their own: a file system may be slow for
/// minutes after thousands of files were deleted, which the next target would suffer from
/// (bench/README.md#method).
const FEW_PARTITIONS: i32 = 1000;

static TOPICS: AtomicU64 = AtomicU64::new(0);

/// Runs one workload against a running broker.
///
/// # Errors
/// The broker refuses or fails.
pub(crate) fn one(broker: &Broker, w: &Workload, variant: &Variant, round: usize) -> Outcome<(RunResult, Measured)> {
    let topic = create_topic(broker, w, variant)?;
    let measured = on_topic(broker, &topic, w, variant, round)?;
    broker.protocol.delete_topic(&broker.address, &topic, w)?;
    Ok(measured)
}

/// Returns the name of the topic.
pub(crate) fn create_topic(broker: &Broker, w: &Workload, variant: &Variant) -> Outcome<String> {
    // A unique name, also on a broker that outlives this process.
    let topic = format!(
        "bench-{}-{}-{}",
        w.name,
        std::process::id(),
        TOPICS.fetch_add(1, Ordering::Relaxed)
    );
    (broker.protocol).create_topic(&broker.address, &topic, w, &variant.configs)?;
    Ok(topic)
}

/// As [`one`], on a topic that is there.
pub(crate) fn on_topic(
    broker: &Broker,
    topic: &str,
    w: &Workload,
    variant: &Variant,
    round: usize,
) -> Outcome<(RunResult, Measured)> {
    let mut readings = Vec::with_capacity(2);
    let measured = load::run(broker, topic, w, || {
        readings.push((process::usage_of_all(&broker.pids), process::usage(std::process::id())));
    })?;
    let used = match readings.as_slice() {
        [(broker, generator), (broker_end, generator_end)] => {
            (broker_end.since(broker), generator_end.since(generator))
        }
        _ => Default::default(),
    };
    let result = result::assemble(w, &variant.name, round, &measured, used, broker.start_ms);
    Ok((result, measured))
}

/// Processor, memory, kernel, and the file system of `dir`.
pub(crate) fn machine(dir: &Path) -> Vec<String> {
    let read = |p: &str| fs::read_to_string(p).unwrap_or_default();
    let after = |text: &str, name: &str| {
        text.lines()
            .find_map(|l| l.strip_prefix(name))
            .map(|l| l.trim_start_matches([' ', '\t', ':']).trim().to_owned())
            .unwrap_or_default()
    };
    let cpu = read("/proc/cpuinfo");
    let cores = cpu.lines().filter(|l| l.starts_with("processor")).count();
    let file_system = Command::new("stat")
        .args(["-f", "-c", "%T"])
        .arg(dir)
        .output()
        .map(|o| String::from_utf8_lossy(&o.stdout).trim().to_owned())
        .unwrap_or_default();
    vec![
        format!("{cores} cores, {}", after(&cpu, "model name")),
        format!("memory {}", after(&read("/proc/meminfo"), "MemTotal")),
        format!("kernel {}", read("/proc/sys/kernel/osrelease").trim()),
        format!("file system {file_system}"),
    ]
}

/// Runs all rounds and writes the report.
///
/// # Errors
/// A target does not start, no run has a result, or the folder cannot be written. The results so far are reported.
pub(crate) fn run(options: &CompareOptions) -> Outcome<()> {
    let mut workloads = workload::load(options.file.as_deref())?;
    if let Some(unknown) = options.only.iter().find(|o| workloads.iter().all(|w| w.name != **o)) {
        return Err(format!("no workload is called {unknown}").into());
    }
    workloads.retain(|w| options.only.is_empty() || options.only.contains(&w.name));
    if !options.clients.is_empty() {
        let with_each = |w: &Workload| options.clients.iter().map(|c| w.with_client(*c)).collect::<Vec<_>>();
        workloads = workloads.iter().flat_map(with_each).collect();
    }
    for w in &mut workloads {
        w.seconds = options.seconds.unwrap_or(w.seconds);
        w.replicas = options.choice.replicas().unwrap_or(w.replicas);
        workload::check(w)?;
        if w.client == Client::Java {
            w.jars = Some(options.choice.builds.jars()?);
        }
    }
    let mut remarks = Vec::new();
    let entrants = if options.hosts.is_empty() {
        entrants::all(&options.choice)?
    } else {
        remarks.push("the machine, disk and network are those of the load generator, not of the targets".to_owned());
        options.hosts.entrants(&options.choice)?
    };
    let entrants = entrants::select(entrants, &options.variants)?;
    let is_run = |name: &String| entrants.iter().flat_map(|e| &e.variants).any(|v| v.name == *name);
    fs::create_dir_all(&options.dir)?;
    let needs_tls = workloads.iter().any(|w| w.tls);
    let keystore = (needs_tls || options.kafka_tls)
        .then(|| tls::create_keystore(&options.dir))
        .transpose()?;
    let runs = options.dir.join("runs");
    if runs.exists() {
        fs::remove_dir_all(&runs)?;
    }
    let extent = match options.brief_floor {
        true => floor::Extent::BRIEF,
        false => floor::Extent::full(3000),
    };
    let circumstances = Circumstances {
        command: command_line(std::env::args()),
        started: std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)?
            .as_secs(),
        machine: [remarks, machine(&options.dir)].concat(),
        targets: entrants
            .iter()
            .map(|e| e.target.describe())
            .chain(
                options
                    .choice
                    .replicas()
                    .map(|n| format!("every partition has {n} replicas")),
            )
            .collect(),
        variants: entrants
            .iter()
            .flat_map(|e| &e.variants)
            .map(|v| {
                let configs: Vec<String> = v.configs.iter().map(|(k, v)| format!("{k}={v}")).collect();
                (v.name.clone(), configs.join(" "))
            })
            .collect(),
        pairs: (entrants::pairs(&options.choice).into_iter())
            .filter(|(ours, theirs, _)| is_run(ours) && is_run(theirs))
            .collect(),
        floor: floor::run(&options.dir, 1024, extent)?.lines(),
        warm_up: options.warm_up,
        kafka_warm_up: options.kafka_warm_up,
        rounds: options.rounds,
    };
    fs::write(
        options.dir.join("circumstances.json"),
        serde_json::to_vec_pretty(&circumstances)?,
    )?;

    let stop = Arc::new(AtomicBool::new(false));
    signal_hook::flag::register(signal_hook::consts::SIGINT, Arc::clone(&stop))?;
    let (few, many): (Vec<_>, Vec<_>) = workloads.into_iter().partition(|w| w.partitions <= FEW_PARTITIONS);
    let series: Vec<_> = [few, many].into_iter().filter(|w| !w.is_empty()).collect();
    let seconds: u64 = series.iter().map(|w| seconds_of_a_round(w, &entrants, options)).sum();
    let bar = ProgressBar::new(seconds * options.rounds as u64);
    bar.set_style(ProgressStyle::with_template(
        "{wide_bar} {elapsed_precise} of about {duration_precise}, {eta_precise} left  {msg}",
    )?);
    let comparison = Comparison {
        options,
        entrants: &entrants,
        runs: &runs,
        keystore: keystore.as_deref(),
        bar: &bar,
        stop: &stop,
        has_result: Cell::new(false),
    };
    let result = series.iter().try_for_each(|workloads| match options.together {
        true => comparison.run_together(workloads),
        false => comparison.run_apart(workloads),
    });
    bar.finish_and_clear();
    // An error may name a log in this folder.
    if result.is_ok() {
        let _ = fs::remove_dir_all(options.dir.join("broker"));
    }
    // Also after an error.
    let reported = report::write(&options.dir, None);
    if options.ratios && reported.is_ok() {
        print!("{}", report::ratios(&options.dir)?);
    }
    result.and(reported)?;
    if !comparison.has_result.get() && !stop.load(Ordering::Acquire) {
        return Err("no run has a result: each has failed, or no target takes these workloads".into());
    }
    Ok(())
}

/// Only a JVM and Millrace's memory have to warm up.
fn warms_up(target: &Target) -> bool {
    matches!(target.product(), Some(Product::Millrace | Product::Kafka))
}

fn seconds_of_a_round(workloads: &[Workload], entrants: &[Entrant], options: &CompareOptions) -> u64 {
    let loads: u64 = workloads.iter().map(|w| w.warm_up + w.seconds + 1).sum();
    let starts = entrants
        .iter()
        .map(|e| options.warm_up_of(&e.target) + 4 + loads * e.variants.len() as u64);
    starts.sum()
}

/// The command of this program's `arguments`, quoted so that it can be pasted into a shell.
pub(crate) fn command_line(arguments: impl Iterator<Item = String>) -> String {
    let arguments: Vec<String> = arguments.skip(1).collect();
    let words = std::iter::once("millrace-bench").chain(arguments.iter().map(String::as_str));
    shlex::try_join(words).expect("an argument has no NUL byte")
}

/// Deletes the target's data and waits until the disk is idle: a target that does not flush leaves
/// gigabytes to be written back, which would slow down the next one.
pub(crate) fn settle(folder: &Path) -> Outcome<()> {
    if folder.exists() {
        fs::remove_dir_all(folder)?;
    }
    if !Command::new("sync").status()?.success() {
        return Err("sync failed".into());
    }
    std::thread::sleep(SETTLE);
    Ok(())
}

/// The indices of `count` targets or variants in the order of a round, counted from 1. Each round
/// starts with the next index. Every second round runs backwards, so that no target always follows
/// the same one.
pub(crate) fn order(count: usize, round: usize) -> impl Iterator<Item = usize> {
    let step = if round.is_multiple_of(2) {
        count.saturating_sub(1)
    } else {
        1
    };
    (0..count).map(move |n| (round - 1 + n * step) % count)
}

/// The rounds of a series of workloads.
struct Comparison<'a> {
    options: &'a CompareOptions,
    entrants: &'a [Entrant],
    /// Folder of the results.
    runs: &'a Path,
    /// Key and certificate of the targets, if a workload uses TLS.
    keystore: Option<&'a Path>,
    bar: &'a ProgressBar,
    /// The user has had enough.
    stop: &'a AtomicBool,
    has_result: Cell<bool>,
}

impl Comparison<'_> {
    /// The rounds, until the user has had enough.
    fn rounds(&self) -> impl Iterator<Item = usize> {
        (1..=self.options.rounds).take_while(|_| !self.stop.load(Ordering::Acquire))
    }

    /// Starts a target on an empty folder, and warms it up.
    fn start(&self, entrant: &Entrant, round: usize) -> Outcome<Running> {
        self.bar.set_message(format!("round {round}: {} starts", entrant.name));
        let running = entrant.target.start_with(&self.folder(entrant), self.keystore)?;
        let seconds = self.options.warm_up_of(&entrant.target);
        if seconds > 0 {
            let warm = Workload {
                name: "warm-up".into(),
                rate: 10_000,
                warm_up: 0,
                seconds,
                // Warms up replication as well.
                replicas: self.options.choice.replicas().unwrap_or(1),
                ..Workload::default()
            };
            one(
                &running.broker(entrant.target.protocol()),
                &warm,
                &entrant.variants[0],
                round,
            )?;
            self.bar.inc(seconds + 4);
        }
        Ok(running)
    }

    fn folder(&self, entrant: &Entrant) -> PathBuf {
        self.options.dir.join("broker").join(&entrant.name)
    }

    /// Each target runs alone, and on an idle disk.
    fn run_apart(&self, workloads: &[Workload]) -> Outcome<()> {
        for round in self.rounds() {
            for entrant in order(self.entrants.len(), round).map(|n| &self.entrants[n]) {
                if self.stop.load(Ordering::Acquire) {
                    return Ok(());
                }
                let running = self.start(entrant, round)?;
                for w in workloads {
                    self.measure(&running, entrant, w, round)?;
                }
                running.stop();
                settle(&self.folder(entrant))?;
            }
        }
        Ok(())
    }

    /// All targets run, and one at a time has work.
    fn run_together(&self, workloads: &[Workload]) -> Outcome<()> {
        let running: Vec<Running> = (self.entrants.iter())
            .map(|entrant| self.start(entrant, 1))
            .collect::<Outcome<_>>()?;
        for round in self.rounds() {
            for w in workloads {
                for n in order(self.entrants.len(), round) {
                    self.measure(&running[n], &self.entrants[n], w, round)?;
                }
            }
        }
        running.into_iter().for_each(Running::stop);
        Ok(())
    }

    /// As [`one`], with full caches. The first filling of a round is stored as the workload `cold`.
    fn one_warm(
        &self,
        broker: &Broker,
        entrant: &Entrant,
        w: &Workload,
        variant: &Variant,
        round: usize,
    ) -> Outcome<(RunResult, Measured)> {
        if self.options.cold || !warms_up(&entrant.target) {
            return one(broker, w, variant, round);
        }
        let choice = &self.options.choice;
        let size = (choice.cached_bytes(), choice.replicas().unwrap_or(1));
        let (ballast, (cold, of_cold)) = Ballast::write(broker, &entrant.variants[0], size, round)?;
        if !result::is_stored(self.runs, &cold) {
            self.bar.suspend(|| println!("{}", report::line(&cold)));
            result::store(self.runs, &cold, &of_cold)?;
        }
        let measured = one(broker, w, variant, round);
        let deleted = ballast.delete(broker);
        measured.and_then(|measured| deleted.map(|()| measured))
    }

    /// Runs a workload against each variant of a target.
    fn measure(&self, running: &Running, entrant: &Entrant, w: &Workload, round: usize) -> Outcome<()> {
        if !entrant.target.takes(w) {
            return Ok(());
        }
        let (broker, bar) = (running.broker(entrant.target.protocol()), self.bar);
        for variant in order(entrant.variants.len(), round).map(|n| &entrant.variants[n]) {
            if self.stop.load(Ordering::Acquire) {
                return Ok(());
            }
            bar.set_message(format!("round {round}: {}, {}", variant.name, w.name));
            match self.one_warm(&broker, entrant, w, variant, round) {
                Ok((result, measured)) => {
                    // Printed also where no progress bar can be shown.
                    bar.suspend(|| println!("{}", report::line(&result)));
                    result::store(self.runs, &result, &measured)?;
                    self.has_result.set(true);
                }
                // A target that fails under load is a result; the others continue.
                Err(error) => {
                    let text = format!("{} | {} | round {round}: FAILED: {error}", w.name, variant.name);
                    bar.suspend(|| println!("{text}"));
                    result::store_failure(self.runs, &w.name, &variant.name, round, &text)?;
                }
            }
            bar.inc(w.warm_up + w.seconds + 1);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rounds(count: usize) -> Vec<Vec<usize>> {
        (1..=count).map(|round| order(count, round).collect()).collect()
    }

    #[test]
    fn every_target_starts_one_round_and_runs_once_in_each() {
        for count in 1..=7 {
            let all: Vec<usize> = (0..count).collect();
            assert_eq!(rounds(count).iter().map(|round| round[0]).collect::<Vec<_>>(), all);
            for mut round in rounds(count) {
                round.sort_unstable();
                assert_eq!(round, all);
            }
        }
    }

    #[test]
    fn the_command_of_a_report_can_be_pasted() {
        let arguments = ["/usr/bin/millrace-bench", "compare", "--variant", "Millrace, memory"];
        assert_eq!(
            command_line(arguments.map(String::from).into_iter()),
            "millrace-bench compare --variant 'Millrace, memory'"
        );
    }

    #[test]
    fn kafka_can_have_a_warm_up_of_its_own() {
        #[derive(clap::Parser)]
        struct Line {
            #[command(flatten)]
            options: CompareOptions,
        }
        let millrace = Target::Millrace {
            binary: PathBuf::new(),
            memory: String::new(),
            settings: Vec::new(),
            nodes: 1,
        };
        let kafka = Target::Kafka {
            lib: PathBuf::new(),
            version: String::new(),
            heap: String::new(),
            settings: Vec::new(),
            nodes: 1,
        };
        let seconds = |line: &str| {
            let Line { options } = clap::Parser::parse_from(line.split(' '));
            [&millrace, &kafka, &Target::Floor { nodes: 1 }].map(|target| options.warm_up_of(target))
        };
        assert_eq!(seconds("compare --warm-up 7"), [7, 7, 0]);
        assert_eq!(seconds("compare --warm-up 7 --kafka-warm-up 120"), [7, 120, 0]);
    }

    #[test]
    fn no_target_always_follows_the_same_one() {
        assert_eq!(rounds(4), [[0, 1, 2, 3], [1, 0, 3, 2], [2, 3, 0, 1], [3, 2, 1, 0]]);
    }
}
