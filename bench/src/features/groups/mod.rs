//! `millrace-bench groups`: consumer groups (KIP-848) and share groups (KIP-932).
//!
//! Each workload checks what it sees, and fails instead of giving a figure for a wrong result.

mod assignment;
mod backlog;
pub(super) mod coordinators;
mod crew;
mod failover;
mod library;
#[cfg(feature = "rdkafka")]
mod librdkafka;
mod member;
mod own;
mod owners;
mod restart;
mod share;

use std::time::{Duration, Instant};

use clap::{ValueEnum, value_parser};
use millrace_client::requests::wire;
use millrace_net::kafka::{apis::Api, messages::ApiVersionsRequest};

use self::library::Library;
use super::{Common, Subject};
use crate::Outcome;

/// The workloads, in the order in which they run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Workload {
    /// Time without an owner in a rolling restart.
    Restart,
    /// Records per second of many workers on one partition.
    Workers,
    /// The same behind jobs in backoff, which only Millrace has. It runs only with --only.
    Backoff,
    /// Time from asking for a record until its acknowledgement is confirmed.
    Acknowledgement,
    /// Time to assign a very large group. It needs one node.
    Assignment,
    /// Time until groups are served after `kill -9` of their coordinator. It needs three nodes or more.
    Failover,
}

/// Options of `groups`.
#[derive(clap::Args)]
pub(crate) struct GroupsOptions {
    #[command(flatten)]
    common: Common,
    /// Run only this workload. May be repeated [default: acknowledgement and failover with three nodes
    /// or more, otherwise the others]
    #[arg(long, value_enum)]
    only: Vec<Workload>,
    /// Client of restart, workers, backoff and acknowledgement. May be repeated.
    #[arg(long = "client", value_enum, default_value = "millrace")]
    clients: Vec<Library>,
    /// Seconds of load before workers and acknowledgement, so that a JVM has compiled the code that it
    /// runs.
    #[arg(long, default_value_t = 10)]
    warm_up: u64,
    /// Members in restart.
    #[arg(long, default_value_t = 200, value_parser = value_parser!(u16).range(1..=2000))]
    members: u16,
    /// Partitions in restart.
    #[arg(long, default_value_t = 1000, value_parser = value_parser!(u16).range(1..=10_000))]
    partitions: u16,
    /// Seconds for which the group is stable before its first restart. After 40, Millrace is back at its
    /// longest heartbeat interval.
    #[arg(long, default_value_t = 40, value_parser = value_parser!(u64).range(..=3600))]
    quiet: u64,
    /// Milliseconds between the stops of two members in restart.
    #[arg(long, default_value_t = 50)]
    step_ms: u32,
    /// Milliseconds from a member's stop to the start of its replacement in restart.
    #[arg(long, default_value_t = 500)]
    down_ms: u32,
    /// Workers in workers. Kafka allows 200.
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u16).range(1..=2000))]
    workers: u16,
    /// Records that a worker asks for at a time in workers. 500 is the default of Java and librdkafka.
    #[arg(long, default_value_t = 500, value_parser = value_parser!(u16).range(1..))]
    poll_records: u16,
    /// Jobs that wait in backoff.
    #[arg(long, default_value_t = 100_000, value_parser = value_parser!(u32).range(1..))]
    waiting: u32,
    /// Members in assignment, which has ten partitions for each.
    #[arg(long, default_value_t = 10_000, value_parser = value_parser!(u16).range(2..=10_000))]
    assignment_members: u16,
    /// Groups in failover.
    #[arg(long, default_value_t = 1000, value_parser = value_parser!(u16).range(1..=10_000))]
    groups: u16,
}

impl GroupsOptions {
    /// The chosen workloads.
    fn workloads(&self) -> Outcome<Vec<Workload>> {
        let nodes = self.common.choice.nodes();
        let is_possible = |workload: Workload| match workload {
            Workload::Assignment => nodes == 1,
            // Without one of two nodes there is no quorum.
            Workload::Failover => nodes >= 3,
            _ => true,
        };
        if let Some(workload) = self.only.iter().find(|w| !is_possible(**w)) {
            let name = name_of(workload);
            return Err(format!("{name} cannot run with --nodes {nodes}; --help says what it needs").into());
        }
        let is_chosen = |workload: &Workload| match self.only.is_empty() {
            true if *workload == Workload::Backoff => false,
            true => matches!(workload, Workload::Acknowledgement | Workload::Failover) == (nodes >= 3),
            false => self.only.contains(workload),
        };
        let all = Workload::value_variants().iter().copied();
        Ok(all.filter(|w| is_chosen(w) && is_possible(*w)).collect())
    }
}

/// A value's name on the command line.
fn name_of(value: &impl ValueEnum) -> String {
    let value = value.to_possible_value().expect("no value is hidden");
    value.get_name().to_owned()
}

pub(crate) fn run(options: &GroupsOptions) -> Outcome<()> {
    let workloads = options.workloads()?;
    super::run(&options.common, "groups", |subject| {
        check_apis(&subject.broker.address)?;
        let mut failures = Vec::new();
        for workload in &workloads {
            let (name, began) = (name_of(workload), Instant::now());
            match measure(subject, *workload, options) {
                Ok(()) => eprintln!("  {name} took {} s", began.elapsed().as_secs()),
                Err(error) => {
                    eprintln!("  {name} FAILED: {error}");
                    failures.push(format!("{name}: {error}"));
                }
            }
        }
        match failures.is_empty() {
            true => Ok(()),
            false => Err(failures.join("; ").into()),
        }
    })
}

/// A broker closes the connection on an API that it lacks, which clients would retry for minutes.
fn check_apis(address: &str) -> Outcome<()> {
    let served = wire::call(&mut wire::connect(address)?, 0, &ApiVersionsRequest::default())?.api_keys;
    match served
        .iter()
        .any(|api| api.api_key == Api::ConsumerGroupHeartbeat as i16)
    {
        true => Ok(()),
        false => Err("the broker does not serve ConsumerGroupHeartbeat (KIP-848)".into()),
    }
}

fn measure(subject: &mut Subject, workload: Workload, options: &GroupsOptions) -> Outcome<()> {
    let with_client: fn(&mut Subject, Library, &GroupsOptions) -> Outcome<()> = match workload {
        Workload::Restart => restart::run,
        Workload::Workers => share::workers,
        Workload::Backoff => share::backoff,
        Workload::Acknowledgement => share::acknowledgement,
        Workload::Assignment => return assignment::run(subject, options),
        Workload::Failover => return failover::run(subject, options),
    };
    (options.clients.iter()).try_for_each(|library| with_client(subject, *library, options))
}

/// How long a client's poll waits, and so how long a thread may take to see that it should stop.
const POLL: Duration = Duration::from_millis(200);
