//! `millrace-bench`: an open-loop load generator for brokers that speak the Kafka protocol.
//!
//! `compare` runs Millrace, Apache Kafka and the floor in turn and writes a report. `run` drives
//! one running broker, `report` writes the report of existing results again, and `floor` measures
//! disk and network without a broker. `transactions`, `compaction`, `groups` and `console` measure
//! these features. `latency` measures the paths from a producer to a consumer on one host, and
//! `clients` compares `millrace-client` with rdkafka. `faults` measures producers while a node, a
//! disk or the network fails. `scale` counts what more shards cost, and `overload` offers too much load.
//! `volume` caps the disk, and `backlog` has a consumer with a slow handler. `costs` times a table of
//! features beside their peers.

mod caches;
mod catch_up;
mod compare;
mod entrants;
#[cfg(feature = "rdkafka")]
mod faults;
mod features;
mod floor;
mod floor_calls;
mod floor_ring;
mod floor_server;
mod hosts;
mod latency;
mod load;
mod machine;
mod memory;
mod metrics;
mod payload;
mod process;
mod protocol;
mod report;
mod result;
#[cfg(feature = "rdkafka")]
mod scale;
mod target;
mod tls;
mod tune;
mod workload;

use std::{error::Error, path::PathBuf, process::ExitCode};

use clap::{Parser, Subcommand};

use crate::{entrants::Variant, protocol::Protocol, target::Broker};

/// Every error ends the program with its text.
type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

#[derive(Parser)]
#[command(name = "millrace-bench", version, about)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Runs Millrace and Apache Kafka in turn on this machine and writes a report.
    #[command(after_help = workload::listed())]
    Compare(compare::CompareOptions),
    /// Runs one workload against a running broker.
    Run(Run),
    /// Times features beside Apache Kafka or the tool that a user would pick, each with a small input and one of ten
    /// times the size.
    Costs(features::costs::Options),
    /// Measures transactions on Millrace and Apache Kafka in turn. With three nodes or more, it ends
    /// by killing the coordinator's node.
    Transactions(features::transactions::TransactionsOptions),
    /// Measures the log cleaners of Millrace and Apache Kafka in turn.
    Compaction(features::compaction::CompactionOptions),
    /// Measures consumer groups and share groups on Millrace and Apache Kafka in turn.
    Groups(features::groups::GroupsOptions),
    /// Measures the console's pages, and producers beside the console, a search and the scrubber.
    Console(features::console::ConsoleOptions),
    /// Offers Millrace and Apache Kafka more small batches than they can take, and draws the accepted
    /// rate and the latency of light clients.
    Overload(features::overload::OverloadOptions),
    /// Measures bulk producers and a quiet topic on a volume with caps on bytes and requests, on Millrace and Apache
    /// Kafka in turn. Needs root.
    Volume(features::volume::VolumeOptions),
    /// Measures how fast a consumer with a slow handler catches up, on Millrace and Apache Kafka in turn.
    Backlog(features::backlog::BacklogOptions),
    /// Measures the time from a producer to a consumer on this host for each durability level and
    /// transport, beside a bare relay, NATS and librdkafka, and draws a chart.
    Latency(latency::LatencyOptions),
    /// Measures the CPU time and throughput of millrace-client and rdkafka with the same rkyv archives,
    /// on Millrace and Apache Kafka in turn.
    #[cfg(feature = "rdkafka")]
    Clients(features::clients::ClientsOptions),
    /// Measures a producer's latency while a node, a disk or the network of a cluster fails, on
    /// Millrace and Apache Kafka in turn. Needs root.
    #[cfg(feature = "rdkafka")]
    Faults(faults::FaultOptions),
    /// Counts wake-ups, system calls, flushes and disk bytes for several numbers of shards, and
    /// draws rate and latency by cores.
    #[cfg(feature = "rdkafka")]
    Scale(scale::ScaleOptions),
    /// Tries settings of a broker on this machine with one workload, and proposes the best.
    Tune(tune::TuneOptions),
    /// Writes the report of existing results again.
    Report {
        /// Folder that `compare` has written.
        dir: PathBuf,
        /// Folder of an earlier comparison: the report also says what has changed since.
        #[arg(long, value_name = "DIR")]
        before: Option<PathBuf>,
    },
    /// Measures the disk and the network of this machine without a broker.
    Floor {
        /// Folder on the disk to measure.
        #[arg(long, default_value = ".")]
        dir: PathBuf,
        /// Bytes of a message and of a write, which is rounded up to blocks of 4,096.
        #[arg(long, default_value_t = 1024)]
        size: usize,
        /// Number of writes and of messages.
        #[arg(long, default_value_t = 5000)]
        count: usize,
    },
    /// Serves as the floor in `compare`: writes, flushes and answers, and does nothing else.
    FloorServer(floor_server::FloorServerOptions),
    /// Serves as the floor in `latency`: copies bytes from one connection to another.
    RelayServer(latency::relay::RelayOptions),
}

/// A run against a running broker.
#[derive(clap::Args)]
struct Run {
    /// Address of the broker, HOST:PORT.
    #[arg(long, default_value = "127.0.0.1:9092")]
    target: String,
    #[command(flatten)]
    load: workload::WorkloadOptions,
    /// Setting of the topic, NAME=VALUE.
    #[arg(long = "topic-config")]
    topic_config: Vec<String>,
    /// Process id of the broker, to report its CPU time and memory. Repeat it for each node of a
    /// cluster.
    #[arg(long)]
    pid: Vec<u32>,
    /// Folder for the result (JSON) and the histograms.
    #[arg(long)]
    out: Option<PathBuf>,
}

fn run(options: &Run) -> Outcome<()> {
    let w = options.load.workload()?;
    let configs = options
        .topic_config
        .iter()
        .map(|c| {
            let (name, value) = c.split_once('=').ok_or("--topic-config takes NAME=VALUE")?;
            Ok((name.to_owned(), value.to_owned()))
        })
        .collect::<Outcome<Vec<_>>>()?;
    let broker = Broker {
        address: options.target.clone(),
        encrypted: None,
        protocol: Protocol::Kafka,
        pids: options.pid.clone(),
        start_ms: 0.0,
    };
    let variant = Variant {
        name: "target".into(),
        configs,
    };
    let (result, measured) = compare::one(&broker, &w, &variant, 1)?;
    println!("{}", report::line(&result));
    if let Some(dir) = &options.out {
        result::store(dir, &result, &measured)?;
    }
    match result.invalid {
        Some(reason) => Err(format!("the run is invalid: {reason}").into()),
        None => Ok(()),
    }
}

fn main() -> ExitCode {
    let result = match Cli::parse().command {
        Command::Compare(options) => compare::run(&options),
        Command::Run(options) => run(&options),
        Command::Costs(options) => features::costs::run(&options),
        Command::Transactions(options) => features::transactions::run(&options),
        Command::Compaction(options) => features::compaction::run(&options),
        Command::Groups(options) => features::groups::run(&options),
        Command::Console(options) => features::console::run(&options),
        Command::Overload(options) => features::overload::run(&options),
        Command::Volume(options) => features::volume::run(options),
        Command::Backlog(options) => features::backlog::run(&options),
        Command::Latency(options) => latency::run(&options),
        #[cfg(feature = "rdkafka")]
        Command::Clients(options) => features::clients::run(&options),
        #[cfg(feature = "rdkafka")]
        Command::Faults(options) => faults::run(&options),
        #[cfg(feature = "rdkafka")]
        Command::Scale(options) => scale::run(&options),
        Command::RelayServer(options) => latency::relay::serve(&options),
        Command::Tune(options) => tune::run(&options),
        Command::Report { dir, before } => report::write(&dir, before.as_deref()),
        Command::FloorServer(options) => floor_server::run(&options),
        Command::Floor { dir, size, count } => {
            floor::run(&dir, size, floor::Extent::full(count)).map(|floor| println!("{}", floor.lines().join("\n")))
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("millrace-bench: {error}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_sound() {
        super::Cli::command().debug_assert();
    }
}
