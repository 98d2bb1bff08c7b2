//! `millrace-bench latency`: the time from a producer to a consumer on one host, for each durability
//! level and transport, beside a bare relay, NATS JetStream and librdkafka.
//!
//! Only one server runs at a time, because an idle one that polls would disturb the others. Every
//! second round takes the cases in reverse order.

mod cases;
mod jetstream;
#[cfg(feature = "rdkafka")]
mod librdkafka;
mod own;
pub(crate) mod relay;
mod results;
mod timing;

use std::{fs, path::PathBuf, thread};

use millrace_client::Transport;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use self::{
    cases::{Case, ClientPair, LEVELS, Server},
    results::Results,
    timing::{CaseLoad, Ends, Timed},
};
use crate::{
    Outcome, load,
    result::Latency,
    target::{self, Broker, Running, Target},
    workload::Workload,
};

/// The stream of NATS, and the topic of the warm-up.
const TOPIC: &str = "latency";
/// Records per second of the warm-up. Two seconds fill a broker's memory for recent batches.
const WARM_UP_RATE: u64 = 60_000;

/// Options of `latency`.
#[derive(clap::Args)]
pub(crate) struct LatencyOptions {
    /// Run only the cases with all of these words, as in memory/spinning. May be repeated.
    ///
    /// The words are flushed, written, memory, relay or nats; tcp, unix or ring; sleeping or spinning;
    /// and pushed, fetched or librdkafka.
    #[arg(long, value_name = "WORDS")]
    only: Vec<String>,
    /// Rounds. Every case runs once in each.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    #[command(flatten)]
    load: CaseLoad,
    /// Seconds of heavy load after each start of Millrace or NATS, so that its memory is in use.
    #[arg(long, default_value_t = 2)]
    warm_up: u64,
    /// The millrace binary [default: the one beside this program]
    #[arg(long)]
    millrace: Option<PathBuf>,
    /// Setting of Millrace, NAME=VALUE. May be repeated.
    #[arg(long = "set", value_name = "SETTING")]
    settings: Vec<String>,
    /// Measure NATS JetStream, too, with this `nats-server` (2.10 or later).
    #[arg(long)]
    nats: Option<PathBuf>,
    /// Folder for the results, the chart and the servers' data.
    #[arg(long, default_value = "target/latency")]
    dir: PathBuf,
}

/// Runs all rounds, and prints and stores the results.
///
/// # Errors
/// A server does not start, or a case fails. The other cases are still measured and reported.
pub(crate) fn run(options: &LatencyOptions) -> Outcome<()> {
    let mut cases = cases::select(&options.only, options.nats.is_some())?;
    let allowed = sched_getaffinity(None)?;
    let cores: Vec<usize> = (0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core)).collect();
    if cores.len() < 2 && cases.iter().any(|case| case.spins) {
        return Err("spinning cases need two cores; use --only sleeping".into());
    }
    fs::create_dir_all(&options.dir)?;
    let mut rounds = Rounds {
        options,
        cores,
        // The path of a socket has at most 107 bytes, which `--dir` may exceed.
        sockets: tempfile::tempdir()?,
        results: Results::default(),
        failures: 0,
    };
    for round in 1..=options.rounds {
        for group in cases.chunk_by(|a, b| a.shares_server(*b)) {
            if let Err(error) = rounds.run_group(group, round) {
                rounds.fail(group[0], round, &error.to_string());
            }
        }
        cases.reverse();
    }
    let CaseLoad { rate, record_bytes, .. } = options.load;
    let title = format!("From producer to consumer: {record_bytes} bytes, {rate} records/s");
    print!("\n{}", rounds.results.tables(&title));
    rounds.results.store(&title, &options.dir)?;
    match rounds.failures {
        0 => Ok(fs::remove_dir_all(rounds.folder())?),
        count => Err(format!(
            "{count} runs failed; the last server's log is in {}",
            rounds.folder().display()
        )
        .into()),
    }
}

struct Rounds<'a> {
    options: &'a LatencyOptions,
    /// A spinning server takes the first, and a spinning client the last.
    cores: Vec<usize>,
    sockets: tempfile::TempDir,
    results: Results,
    failures: u32,
}

impl Rounds<'_> {
    fn folder(&self) -> PathBuf {
        self.options.dir.join("broker")
    }

    fn fail(&mut self, case: Case, round: u32, error: &str) {
        println!("{case} | round {round}: FAILED: {error}");
        self.failures += 1;
    }

    /// Starts a server, measures the cases that share it, and stops it.
    fn run_group(&mut self, group: &[Case], round: u32) -> Outcome<()> {
        let (running, broker) = self.start(group[0])?;
        for level in LEVELS {
            let is_used = |case: &Case| matches!(case.server, Server::Millrace { level: own, .. } if own == level);
            if group.iter().any(is_used) {
                let settings = [("durability".to_owned(), level.to_owned())];
                (broker.protocol).create_topic(&broker.address, level, &one_partition(), &settings)?;
            }
        }
        for case in group.iter().copied() {
            match self.measure(case, &broker.address) {
                Ok(timed) => self.note(case, round, &timed),
                Err(error) => self.fail(case, round, &error.to_string()),
            }
        }
        running.stop();
        Ok(())
    }

    fn start(&self, case: Case) -> Outcome<(Running, Broker)> {
        let target = match (case.server, &self.options.nats) {
            (Server::Millrace { .. }, _) => self.millrace(case.spins)?,
            (Server::Nats, Some(binary)) => Target::Nats {
                binary: binary.clone(),
                is_flushing: false,
            },
            _ => Target::Relay {
                is_unix: case.transport == Transport::UnixSocket,
                spin_on: case.spins.then(|| self.cores[0]),
            },
        };
        let running = target.start(&self.folder())?;
        let broker = running.broker(target.protocol());
        if case.server != Server::Relay {
            let warm_up = Workload {
                rate: WARM_UP_RATE,
                warm_up: 0,
                seconds: self.options.warm_up,
                ..one_partition()
            };
            broker.protocol.create_topic(&broker.address, TOPIC, &warm_up, &[])?;
            load::run(&broker, TOPIC, &warm_up, || ())?;
        }
        Ok((running, broker))
    }

    /// A broker with one shard.
    fn millrace(&self, spins: bool) -> Outcome<Target> {
        let sockets = self.sockets.path().display();
        let mut settings = vec![
            "cores=1".to_owned(),
            format!("local.socket.dir={sockets}"),
            "local.rings=true".to_owned(),
        ];
        if spins {
            // Longer than the gap between two records.
            let spin_us = 1000 + 2_000_000 / self.options.load.rate;
            settings.extend([format!("spin.us={spin_us}"), "shard.placement=pinned".to_owned()]);
        }
        settings.extend(self.options.settings.iter().cloned());
        Ok(Target::Millrace {
            binary: target::millrace(self.options.millrace.as_deref())?,
            memory: "256MiB".into(),
            settings,
            nodes: 1,
        })
    }

    /// Runs a case on a new thread, so that this one and the servers that it starts are never pinned.
    fn measure(&self, case: Case, address: &str) -> Outcome<Timed> {
        let (load, spins) = (self.options.load, case.has_spinning_client());
        let client = || {
            if spins {
                pin(self.cores[self.cores.len() - 1])?;
            }
            timing::measure(connect(case, address, load)?, load, spins)
        };
        thread::scope(|scope| scope.spawn(client).join().map_err(|_| "the client's thread panicked")?)
    }

    fn note(&mut self, case: Case, round: u32, timed: &Timed) {
        let latency = Latency::of(&timed.latency);
        let figures = latency.as_ref().map_or(String::new(), |l| {
            format!(
                "  p50 {:.1} p99 {:.1} p99.9 {:.0} max {:.0} us",
                l.p50, l.p99, l.p999, l.max
            )
        });
        let invalid = timed
            .invalid
            .as_ref()
            .map_or(String::new(), |why| format!("  INVALID: {why}"));
        println!("{case} | round {round}:{figures}{invalid}");
        if let (Some(latency), None) = (latency, &timed.invalid) {
            self.results.add(case.to_string(), round, latency);
        }
    }
}

fn one_partition() -> Workload {
    Workload {
        partitions: 1,
        ..Workload::default()
    }
}

/// Each level has a topic of its name.
fn connect(case: Case, address: &str, load: CaseLoad) -> Outcome<Ends> {
    match case.server {
        Server::Relay => relay::connect(address, load.record_bytes as usize, case.spins),
        Server::Nats => jetstream::connect(address, TOPIC),
        #[cfg(feature = "rdkafka")]
        Server::Millrace {
            level,
            client: ClientPair::Librdkafka,
        } => librdkafka::connect(address, level),
        Server::Millrace { level, client } => own::connect(address, level, case, client == ClientPair::Pushed),
    }
}

/// Keeps this thread, and those that it starts, on one core.
fn pin(core: usize) -> Outcome<()> {
    if core >= CpuSet::MAX_CPU {
        return Err(format!("there is no core {core}").into());
    }
    let mut set = CpuSet::new();
    set.set(core);
    Ok(sched_setaffinity(None, &set)?)
}
