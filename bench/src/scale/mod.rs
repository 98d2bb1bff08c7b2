//! `millrace-bench scale`: what more shards cost and gain (bench/README.md#more-cores).
//!
//! Each of the [`cases`] runs for each number of shards and each build. Stock [`clients`] do a known
//! amount of work, the [`counters`] tell what the broker did for it, and the [`results`] set the
//! figures side by side. Counts mean the same where shards share cores; times do not.

mod cases;
mod clients;
mod cores;
mod counters;
mod results;

use std::{collections::BTreeSet, fs, path::PathBuf, thread};

use clap::{ValueEnum, builder::RangedU64ValueParser, value_parser};

use self::{
    cases::{Case, Trial},
    clients::StockClient,
    results::{Place, Results},
};
use crate::{
    Outcome, compare,
    memory::Memory,
    target::{self, Target},
};

/// The least memory for which the broker starts a shard by default.
const SHARD_BYTES: u64 = 64 << 20;
/// The broker's default memory for few shards.
const MEMORY_BYTES_MIN: u64 = 1 << 30;

/// Options of `scale`.
#[derive(clap::Args)]
pub(crate) struct ScaleOptions {
    /// Run only this case. May be repeated.
    #[arg(long = "case", value_enum, value_name = "NAME", value_delimiter = ',')]
    cases: Vec<Case>,
    /// Numbers of shards, up to 100. The case `neighbour` always has two.
    #[arg(long, default_value = "1,4,16,63", value_delimiter = ',')]
    #[arg(value_parser = RangedU64ValueParser::<usize>::new().range(1..=u64::from(target::PORTS_OF_NODE)))]
    shards: Vec<usize>,
    /// The millrace binary [default: the one beside this program]
    #[arg(long, value_name = "BINARY")]
    millrace: Option<PathBuf>,
    /// Another millrace binary to compare with, such as the last release.
    #[arg(long, value_name = "BINARY")]
    baseline: Option<PathBuf>,
    /// Measure with Kafka's Java client, too: the folder with its jars. Needs a JDK.
    #[arg(long, value_name = "DIR")]
    java: Option<PathBuf>,
    /// Setting of all brokers. May be repeated.
    #[arg(long = "set", value_name = "NAME=VALUE")]
    settings: Vec<String>,
    /// Memory of each broker [default: 64MiB for each shard, and at least 1GiB]
    #[arg(long)]
    memory: Option<Memory>,
    /// Folder for the results and the brokers' data, on the disk to measure.
    #[arg(long, default_value = "target/bench-scale")]
    dir: PathBuf,
    /// Rounds. The tables have the median and the range of each figure.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    /// Records of the cases `lone` and `idle`.
    #[arg(long, default_value_t = 200, value_parser = value_parser!(u32).range(1..))]
    records: u32,
    /// Idle partitions of the case `idle`.
    #[arg(long, default_value_t = 2000, value_parser = value_parser!(i32).range(1..=100_000))]
    idle_partitions: i32,
    /// Megabytes of the cases `produce` and `backlog`.
    #[arg(long, default_value_t = 400, value_parser = value_parser!(u32).range(1..))]
    megabytes: u32,
    /// Seconds measured for each load of the cases `neighbour` and `speed`.
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Seconds of such a load before the measured time.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u64).range(0..=3600))]
    warm_up: u64,
}

impl ScaleOptions {
    /// The numbers of shards of a case, in ascending order. Notes what the host's cores do not allow.
    fn shards_of(&self, case: Case, notes: &mut BTreeSet<String>) -> Vec<usize> {
        let wanted = match case {
            Case::Neighbour => BTreeSet::from([2]),
            _ => self.shards.iter().copied().collect(),
        };
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let (fitting, crowded): (Vec<usize>, Vec<usize>) = wanted.iter().partition(|shards| **shards < cores);
        let effect = match case {
            Case::Speed => Some("rate and latency are left out"),
            Case::Produce | Case::Neighbour => Some("rates and latencies may show the lack of cores"),
            Case::Lone | Case::Idle | Case::Backlog | Case::Leaders => None,
        };
        if let Some(effect) = effect.filter(|_| !crowded.is_empty()) {
            let counts = Vec::from_iter(crowded.iter().map(usize::to_string)).join(", ");
            notes.insert(format!(
                "{}: with {counts} shards, {effect}: on {cores} cores, \
                 shards share cores with each other or the clients",
                case.name()
            ));
        }
        if case == Case::Speed {
            fitting
        } else {
            Vec::from_iter(wanted)
        }
    }

    fn target(&self, binary: PathBuf, place: Place) -> Target {
        let by_shards = Memory((place.shards as u64 * SHARD_BYTES).max(MEMORY_BYTES_MIN));
        let mut settings = self.settings.clone();
        settings.extend([format!("cores={}", place.shards), "admin.listen=127.0.0.1:0".into()]);
        settings.extend(place.case.settings().iter().map(|setting| (*setting).to_owned()));
        Target::Millrace {
            binary,
            memory: self.memory.unwrap_or(by_shards).to_string(),
            settings,
            nodes: place.case.nodes(),
        }
    }
}

/// Runs the cases, and prints and stores the results.
///
/// # Errors
/// A binary or the Java client is missing, or a case fails. The other cases are still measured.
pub(crate) fn run(options: &ScaleOptions) -> Outcome<()> {
    fs::create_dir_all(&options.dir).map_err(|e| format!("{}: {e}", options.dir.display()))?;
    let mut builds = vec![("Millrace", target::millrace(options.millrace.as_deref())?)];
    builds.extend(options.baseline.clone().map(|binary| ("baseline", binary)));
    let mut results = Results::default();
    (results.circumstances).push(format!("`{}`", compare::command_line(std::env::args())));
    results.circumstances.push(compare::machine(&options.dir).join("; "));
    for (name, binary) in &builds {
        let version = target::checked_version(binary)?;
        let binary = binary.display();
        results.circumstances.push(format!("{name}: {version}, {binary}"));
    }
    let mut clients = vec![StockClient::Librdkafka];
    match &options.java {
        Some(jars) => clients.push(StockClient::java(jars, options.dir.join("java"))?),
        None => drop((results.notes).insert("The Java client is left out; --java names its jars".into())),
    }
    let cases = Case::value_variants().iter().copied();
    let cases = cases.filter(|case| options.cases.is_empty() || options.cases.contains(case));
    let plan: Vec<_> = (cases.map(|case| (case, options.shards_of(case, &mut results.notes)))).collect();
    store(options, &results)?;
    for round in 1..=options.rounds {
        for (case, counts) in &plan {
            for (shards, (build, binary)) in counts.iter().flat_map(|n| builds.iter().map(move |b| (*n, b))) {
                let place = Place {
                    case: *case,
                    client: "",
                    build,
                    shards,
                };
                eprintln!("round {round}: {place}");
                let name = format!("{}-{build}-{shards}-{round}", case.name());
                let mut trial = Trial {
                    options,
                    clients: &clients,
                    results: &mut results,
                    place,
                    shards_max: counts.last().copied().unwrap_or(shards),
                    binary,
                    target: options.target(binary.clone(), place),
                    folder: options.dir.join("broker").join(name),
                };
                match trial.run() {
                    Ok(()) => fs::remove_dir_all(&trial.folder)?,
                    Err(error) => {
                        let failure = format!("{}: {error}; see {}", trial.place, trial.folder.display());
                        eprintln!("{failure}");
                        results.failures.push(failure);
                    }
                }
                store(options, &results)?;
            }
        }
        // So that neither build always runs on the disk that the other has just used.
        builds.reverse();
    }
    print!("{results}");
    match results.failures.len() {
        0 => Ok(()),
        count => Err(format!("failed cases: {count}").into()),
    }
}

/// Writes the results so far, so that an interrupted run leaves them.
fn store(options: &ScaleOptions, results: &Results) -> Outcome<()> {
    fs::write(options.dir.join("scale.json"), serde_json::to_vec_pretty(results)?)?;
    Ok(fs::write(options.dir.join("scale.md"), results.to_string())?)
}
