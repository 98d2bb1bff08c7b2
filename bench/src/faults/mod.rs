//! `millrace-bench faults`: what a producer sees while a node, a disk or the network fails.
//!
//! Each of the [`cases`] gets a new [`cluster`] of three nodes, with a [`network`] and a [`disk`]
//! for each node. The [`producer`] writes to one partition, whose [`roles`] decide which node
//! suffers. A [`trial`] applies the fault, and the [`statistics`] go into the [`results`].
//!
//! Whatever is made on the [`host`] belongs to a value that removes it when dropped. A signal only
//! makes the next wait fail, so it takes the same path as an error.

mod bulk;
mod cases;
mod cluster;
mod network;
mod producer;
mod results;
mod roles;
mod statistics;
mod trial;

use std::{
    fs,
    path::{Path, PathBuf},
};

use clap::{ValueEnum, value_parser};

use self::{
    cases::Case,
    cluster::{Broker, Variant},
    results::Results,
};
use crate::{
    Outcome,
    entrants::Builds,
    machine::host::{self, Interrupt},
    target,
};

/// Options of `faults`.
#[derive(clap::Args)]
pub(crate) struct FaultOptions {
    /// Run only this case. May be repeated.
    #[arg(long = "case", value_enum, value_name = "NAME")]
    cases: Vec<Case>,
    #[command(flatten)]
    builds: Builds,
    /// Setting of the Millrace nodes. May be repeated.
    #[arg(long = "set", value_name = "NAME=VALUE")]
    settings: Vec<String>,
    /// Run Millrace with commit.quorum=majority, too.
    #[arg(long)]
    majority: bool,
    /// Seconds that each fault lasts.
    #[arg(long, default_value_t = 6, value_parser = value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Seconds of load before each fault.
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u64).range(1..=3600))]
    warm_up: u64,
    /// The same for Kafka, which needs about 120 to reach its full speed [default: as --warm-up]
    #[arg(long, value_parser = value_parser!(u64).range(1..=3600))]
    kafka_warm_up: Option<u64>,
    /// Records per second, of 1,000 bytes each.
    #[arg(long, default_value_t = 1000, value_parser = value_parser!(u64).range(10..=100_000))]
    rate: u64,
    /// Folder for the results, the nodes' logs and, during a case, the images of their disks.
    #[arg(long, default_value = "target/bench-faults")]
    dir: PathBuf,
}

/// Runs the cases, and prints and stores the results.
///
/// # Errors
/// The host lacks something, a case fails, or a signal arrives. The results so far are stored.
pub(crate) fn run(options: &FaultOptions) -> Outcome<()> {
    host::check(!options.builds.no_kafka)?;
    let brokers = brokers(options)?;
    fs::create_dir_all(&options.dir).map_err(|e| format!("{}: {e}", options.dir.display()))?;
    let interrupt = Interrupt::register()?;
    let mut results = Results::new(options, &brokers);
    let cases = Case::value_variants().iter().copied();
    'cases: for case in cases.filter(|case| options.cases.is_empty() || options.cases.contains(case)) {
        for broker in brokers.iter().filter(|broker| broker.takes(case)) {
            let measured = trial::run(options, broker, case, &interrupt);
            results.add(case, broker, measured);
            if interrupt.check().is_err() {
                break 'cases;
            }
        }
    }
    results.store(&options.dir)?;
    print!("{}", results.table());
    interrupt.check()?;
    match results.failure_count() {
        0 => Ok(()),
        count => Err(format!(
            "failed cases: {count}; the nodes' logs are in {}",
            options.dir.display()
        )
        .into()),
    }
}

fn brokers(options: &FaultOptions) -> Outcome<Vec<Broker>> {
    if let Some(setting) = options.settings.iter().find(|setting| !setting.contains('=')) {
        return Err(format!("--set takes NAME=VALUE, not {setting:?}").into());
    }
    let binary = options.builds.binary()?;
    let mut brokers = vec![millrace(&binary, Variant::Usual)?];
    if options.majority {
        brokers.push(millrace(&binary, Variant::Majority)?);
    }
    if let Some(baseline) = &options.builds.baseline {
        brokers.push(millrace(baseline, Variant::Baseline)?);
    }
    if !options.builds.no_kafka {
        let lib = options.builds.jars()?;
        brokers.push(Broker::Kafka { lib });
    }
    Ok(brokers)
}

fn millrace(binary: &Path, variant: Variant) -> Outcome<Broker> {
    Ok(Broker::Millrace {
        binary: binary.to_owned(),
        version: target::checked_version(binary)?,
        variant,
    })
}
