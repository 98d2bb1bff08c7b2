//! `millrace-bench costs`: the CPU time and wall time of features beside their peers, with a small input and one of
//! ten times the size (bench/README.md#the-cost-of-each-feature).
//!
//! A row of [`ROWS`] is a function. It gets a [`Site`] and a size, prepares its input, lets the site time the work, and
//! fails unless all of the work was done. The same function runs for this build, the baseline and the peer.

mod clients;
mod cluster;
mod connections;
mod copies;
mod groups;
mod logins;
mod members;
mod records;
mod registry;
mod requests;
mod results;
mod rows;
mod rules;
mod site;
mod streams;

use std::{
    fs,
    path::{Path, PathBuf},
};

use clap::{
    builder::{PossibleValue, PossibleValuesParser},
    value_parser,
};

use self::{
    results::Results,
    rows::{Peer, ROWS, Row, S3_ROW},
    site::{Side, Site},
};
use crate::{Outcome, compare, entrants::Builds, target};

/// The size of the large input, to that of the small one.
const GROWTH: u32 = 10;

/// Options of `costs`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Run only this row. May be repeated.
    #[arg(long = "row", value_name = "NAME", value_delimiter = ',')]
    #[arg(value_parser = PossibleValuesParser::new(ROWS.iter().map(|row| PossibleValue::new(row.name).help(row.work))))]
    rows: Vec<String>,
    #[command(flatten)]
    builds: Builds,
    /// Setting of all Millrace brokers, such as cores=4. May be repeated.
    #[arg(long = "set", value_name = "NAME=VALUE")]
    settings: Vec<String>,
    /// Size of all inputs, in percent of the usual one.
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u32).range(1..=10_000))]
    percent: u32,
    /// Rounds. The tables have the median and the range of each figure.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u16).range(1..))]
    rounds: u16,
    /// Rounds before those, which do not count, so that a JVM has compiled the code that it runs.
    #[arg(long, default_value_t = 1)]
    warm_up_rounds: u16,
    /// Seconds without writes before `idle` and `quiet-write`. Links have heartbeats for 30 s after their last write.
    #[arg(long, default_value_t = 45)]
    quiet_seconds: u64,
    /// A running schema registry, as the peer of the registry's rows. It keeps their subjects.
    #[arg(long, value_name = "HOST:PORT")]
    peer_registry: Option<String>,
    /// A process of that registry, to report its CPU time. May be repeated.
    #[arg(long, value_name = "PID", requires = "peer_registry")]
    peer_registry_pid: Vec<u32>,
    /// A bucket of an S3 server, as http://HOST:PORT/BUCKET, for `tier-s3`. It keeps that row's objects.
    #[arg(long, value_name = "URL", requires = "s3_credentials")]
    s3: Option<String>,
    /// A file that sets AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY for that bucket.
    #[arg(long, value_name = "FILE", requires = "s3")]
    s3_credentials: Option<PathBuf>,
    /// Folder with the jars of Kafka Streams and the tests' class `Counts`, for `streams-failover`.
    #[arg(long, value_name = "DIR", default_value = "target/test-tools/java/streams")]
    streams: PathBuf,
    /// Folder for the results and the brokers' data, on the disk to measure.
    #[arg(long, default_value = "target/bench-costs")]
    dir: PathBuf,
}

impl Options {
    fn sides(&self, row: &Row) -> Vec<Side> {
        let has_peer = match row.peer {
            Peer::None => false,
            Peer::Kafka => !self.builds.no_kafka,
            Peer::Tool(_) => true,
            Peer::Registry => self.peer_registry.is_some(),
        };
        let mut sides = vec![Side::Ours];
        sides.extend(self.builds.baseline.is_some().then_some(Side::Baseline));
        sides.extend(has_peer.then_some(Side::Peer));
        sides
    }
}

/// Runs the rows, and prints and stores the results.
///
/// # Errors
/// A binary does not run, or a row fails. The other rows are still measured.
pub(crate) fn run(options: &Options) -> Outcome<()> {
    fs::create_dir_all(&options.dir).map_err(|e| format!("{}: {e}", options.dir.display()))?;
    let mut results = Results::default();
    (results.circumstances).push(format!("`{}`", compare::command_line(std::env::args())));
    results.circumstances.push(compare::machine(&options.dir).join("; "));
    for binary in [&options.builds.binary()?].into_iter().chain(&options.builds.baseline) {
        let version = target::checked_version(binary)?;
        results.circumstances.push(format!("{}: {version}", binary.display()));
    }
    let is_chosen = |row: &&Row| match options.rows.is_empty() {
        true => row.name != S3_ROW || options.s3.is_some(),
        false => options.rows.iter().any(|name| name == row.name),
    };
    for row in ROWS.iter().filter(is_chosen) {
        let folder = options.dir.canonicalize()?.join("brokers").join(row.name);
        match measure(options, row, &folder, &mut results) {
            Ok(()) => compare::settle(&folder)?,
            Err(error) => {
                let failure = format!("{}: {error}; see {}", row.name, folder.display());
                eprintln!("{failure}");
                results.failures.push(failure);
            }
        }
        fs::write(options.dir.join("costs.json"), serde_json::to_vec_pretty(&results)?)?;
        fs::write(options.dir.join("costs.md"), results.to_string())?;
    }
    print!("{results}");
    match results.failures.len() {
        0 => Ok(()),
        count => Err(format!("failed rows: {count}").into()),
    }
}

/// The sides take turns, and keep their brokers from one turn to the next.
fn measure(options: &Options, row: &Row, folder: &Path, results: &mut Results) -> Outcome<()> {
    let sides = options.sides(row).into_iter();
    let mut sites: Vec<Site> =
        (sides.map(|side| Site::new(options, side, row.peer, folder))).collect::<Outcome<_>>()?;
    let small = (row.size * options.percent).div_ceil(100);
    let warm_up_rounds = usize::from(options.warm_up_rounds);
    for round in 1..=warm_up_rounds + usize::from(options.rounds) {
        for size in [small, GROWTH * small] {
            for index in compare::order(sites.len(), round) {
                let site = &mut sites[index];
                let side = site.side;
                let figures = site
                    .trial(row, size)
                    .map_err(|e| format!("{side:?}, size {size}: {e}"))?;
                eprintln!("{}, round {round}, size {size}, {side:?}: {figures:.2?}", row.name);
                if round > warm_up_rounds {
                    results.add(row, size, side, figures);
                }
            }
        }
    }
    Ok(())
}
