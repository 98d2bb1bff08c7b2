//! `millrace core`: which core of a broker has which partitions, and moving one to another core.
//! Brokers show each of their cores as a log directory.

use std::{
    collections::BTreeSet,
    thread,
    time::{Duration, Instant},
};

use bytestring::ByteString;
use clap::Subcommand;
use indicatif::HumanBytes;
use millrace_broker::kafka::{
    common::{
        core_dirs::DAMAGED_DIR_SUFFIX,
        cores::{CoresQuery, NodeCores, NodePin},
    },
    service::endpoints::ID_STEP,
};
use millrace_cli_common::requests::Cluster;
use millrace_cli_common::requests::rights::{Operation, check_right};
use millrace_client::requests::{ClientError, Connection, tell};
use millrace_net::kafka::messages::{
    AlterReplicaLogDirsRequest, DescribeLogDirsRequest, DescribeLogDirsResponse,
    alter_replica_log_dirs::{AlterReplicaLogDir, AlterReplicaLogDirTopic},
    describe_log_dirs::{DescribableLogDirTopic, DescribeLogDirsResult},
};
use serde::Serialize;
use serde_json::json;

use super::{
    At,
    arguments::topic_and_partition,
    brokers::{ask_all, complete},
    core_pins::Pins,
};
use crate::{
    admin::replicas::ids,
    admin_command,
    output::{Output, or_dash, report, show, table},
    progress::ProgressLine,
};

/// How often a move is looked at, and for how long.
pub(super) const POLL: Duration = Duration::from_millis(100);
pub(super) const PATIENCE: Duration = Duration::from_secs(300);
/// What stands before the number of a core in the name of its log directory.
const CORE: &str = "#core-";

/// `millrace core …`
#[derive(Subcommand)]
pub enum Core {
    /// Shows the cores of all brokers with their partitions, leaders, load and pins.
    List {
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Moves a partition to another core of its broker, and waits until it is there. Clients go on
    /// after some milliseconds. The balancer leaves it there until `core release`.
    Move {
        /// The partition, such as orders-3.
        #[arg(value_name = "TOPIC-PARTITION", value_parser = topic_and_partition)]
        partition: (String, i32),
        /// Number of the core, from 0 on.
        #[arg(long, value_name = "CORE")]
        to: usize,
        /// Broker whose replica moves, by its id; by default the leader.
        #[arg(long, value_name = "ID")]
        broker: Option<i32>,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    #[command(flatten)]
    Pins(Pins),
}

/// A core of a broker.
#[derive(Serialize)]
struct CoreOfBroker {
    broker: i32,
    core: usize,
    bytes: i64,
    partitions: Vec<Placed>,
    /// It differs from `broker` with `core.endpoints`.
    node: i32,
    /// An older broker tells none of the following.
    leaders: Option<usize>,
    busy: Option<f64>,
    bytes_in: Option<f64>,
    bytes_out: Option<f64>,
    pinned: Option<String>,
}

impl CoreOfBroker {
    const HEAD: [&str; 10] = [
        "broker",
        "core",
        "partitions",
        "bytes",
        "leaders",
        "busy",
        "in/s",
        "out/s",
        "kept",
        "pinned",
    ];

    fn row(&self) -> [String; 10] {
        let rate =
            |bytes: Option<f64>| or_dash(bytes.map(|bytes| HumanBytes(bytes as u64).to_string().replace(' ', "")));
        [
            self.broker.to_string(),
            self.core.to_string(),
            self.partitions.len().to_string(),
            self.bytes.to_string(),
            or_dash(self.leaders),
            or_dash(self.busy.map(|busy| format!("{:.0}%", busy * 100.0))),
            rate(self.bytes_in),
            rate(self.bytes_out),
            self.partitions.iter().filter(|p| p.kept).count().to_string(),
            or_dash(self.pinned.as_ref()),
        ]
    }
}

/// A partition on a core.
#[derive(Serialize)]
struct Placed {
    topic: String,
    partition: i32,
    bytes: i64,
    /// It was moved here by hand.
    kept: bool,
}

impl Core {
    /// Runs the command and returns what it prints.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn run(self) -> Result<String, ClientError> {
        match self {
            Self::Pins(pins) => pins.run(),
            Self::List { output, at } => {
                let (cores, missing) = list(&mut Cluster::connect(&at.target()?)?)?;
                let text = show(output, &cores, |all| {
                    table(CoreOfBroker::HEAD, &Vec::from_iter(all.iter().map(CoreOfBroker::row)))
                });
                complete(text, "cores", &missing)
            }
            Self::Move {
                partition: (topic, partition),
                to,
                broker,
                output,
                at,
            } => {
                let cluster = &mut Cluster::connect(&at.target()?)?;
                let broker = transfer(cluster, &topic.as_str().into(), partition, to, broker)?;
                let facts = json!({ "topic": topic, "partition": partition, "broker": broker, "core": to });
                Ok(report(
                    output,
                    &facts,
                    format!("{topic}-{partition} is on core {to} of broker {broker}\n"),
                ))
            }
        }
    }
}

/// Number of the core that a log directory stands for. A broker with one core has no such names.
fn core_of(dir: &str) -> usize {
    let number = dir.rsplit_once(CORE).and_then(|(_, number)| number.parse().ok());
    number.unwrap_or(0)
}

fn log_dirs(
    connection: &mut Connection,
    broker: i32,
    topics: Option<Vec<DescribableLogDirTopic>>,
) -> Result<DescribeLogDirsResponse, ClientError> {
    let mut answer = connection.call(4, &DescribeLogDirsRequest { topics })?;
    check_right(&format!("broker {broker}"), answer.error_code, Operation::Describe)?;
    // Damaged replicas are listed again, in directories that are not cores.
    (answer.results).retain(|dir| dir.error_code == 0 || !dir.log_dir.contains(DAMAGED_DIR_SUFFIX));
    Ok(answer)
}

/// The cores of the brokers that respond, and why others are missing.
fn list(cluster: &mut Cluster) -> Result<(Vec<CoreOfBroker>, Vec<String>), ClientError> {
    let topics = cluster.metadata(None)?.topics;
    let up = cluster.brokers();
    let replicas = topics
        .iter()
        .flat_map(|t| &t.partitions)
        .flat_map(|p| &p.offline_replicas);
    let down: BTreeSet<i32> = replicas.copied().filter(|broker| !up.contains(broker)).collect();
    if !down.is_empty() {
        tell(format_args!(
            "millrace: brokers that are down are not listed: {}",
            ids(&Vec::from_iter(down))
        ));
    }
    let answers = ask_all(cluster, |broker, connection| {
        let dirs = log_dirs(connection, broker, None)?.results;
        // With `core.endpoints` each core is a broker, and the first one reports for all.
        let report = match node_of(broker, &dirs) == broker {
            true => report_of(connection, true)?,
            false => None,
        };
        Ok((dirs, report))
    })?;
    let mut cores = Vec::new();
    for (&broker, (dirs, own_report)) in &answers.by_broker {
        for pin in own_report.iter().flat_map(|report| &report.pins) {
            shortfall(broker, pin).inspect(|reason| tell(format_args!("millrace: {reason}")));
        }
        let node = node_of(broker, dirs);
        let report = answers.by_broker.get(&node).and_then(|(_, report)| report.as_ref());
        cores.extend(dirs.iter().map(|dir| describe((broker, node), dir, report)));
    }
    cores.sort_by_key(|core| (core.node, core.core));
    Ok((cores, answers.silent))
}

fn describe((broker, node): (i32, i32), dir: &DescribeLogDirsResult, report: Option<&NodeCores>) -> CoreOfBroker {
    let core = core_of(&dir.log_dir);
    let state = report.and_then(|report| report.cores.get(core));
    let kept = state.iter().flat_map(|state| &state.kept);
    let kept = BTreeSet::from_iter(kept.map(|(topic, partition)| (topic.as_str(), *partition as i32)));
    let partitions = dir.topics.iter().flat_map(|topic| {
        let here = topic.partitions.iter().filter(|p| !p.is_future_key);
        here.map(|p| Placed {
            topic: topic.name.to_string(),
            partition: p.partition_index,
            bytes: p.partition_size,
            kept: kept.contains(&(&*topic.name, p.partition_index)),
        })
    });
    let partitions: Vec<Placed> = partitions.collect();
    let load = state.and_then(|state| state.load);
    CoreOfBroker {
        broker,
        core,
        bytes: partitions.iter().map(|p| p.bytes).sum(),
        partitions,
        node,
        leaders: state.map(|state| state.leaders),
        busy: load.map(|load| load.busy),
        bytes_in: load.map(|load| load.bytes_in),
        bytes_out: load.map(|load| load.bytes_out),
        pinned: report.and_then(|report| owner(report, core)).map(str::to_owned),
    }
}

/// The node of a broker with these log directories. With `core.endpoints`, a broker has only that of its core.
fn node_of(broker: i32, dirs: &[DescribeLogDirsResult]) -> i32 {
    match dirs {
        [own] => broker - ID_STEP * core_of(&own.log_dir) as i32,
        _ => broker,
    }
}

/// The topic that has a core to itself.
fn owner(report: &NodeCores, core: usize) -> Option<&str> {
    let pin = report.pins.iter().find(|pin| pin.cores.contains(&core));
    pin.map(|pin| pin.topic.as_str())
}

/// What a node says of its cores; `None` if it is too old for that.
pub(super) fn report_of(connection: &mut Connection, has_load: bool) -> Result<Option<NodeCores>, ClientError> {
    match admin_command::send(connection, &CoresQuery { has_load })? {
        Ok(report) => Ok(Some(report)),
        Err(failure) if failure.is_unknown() => Ok(None),
        Err(failure) => Err(admin_command::refused(failure)),
    }
}

/// Why a topic has fewer cores on a node than its pin asks for, if it has.
pub(super) fn shortfall(node: i32, NodePin { topic, wanted, cores }: &NodePin) -> Option<String> {
    (cores.len() < *wanted).then(|| {
        format!(
            "node {node} has too few cores, and reserves {} of {wanted} for topic {topic}: raise `cores` on that node, \
             or change the pins",
            cores.len()
        )
    })
}

/// Fails if a pin forbids that a topic is on a core.
fn check_pins(report: &NodeCores, node: i32, topic: &str, to: usize) -> Result<(), ClientError> {
    let own = (report.pins.iter()).find(|pin| pin.topic == topic && !pin.cores.is_empty());
    let (pinned, cores) = match (owner(report, to), own) {
        (Some(other), _) if other != topic => (other, vec![to]),
        (None, Some(own)) => (topic, own.cores.clone()),
        _ => return Ok(()),
    };
    Err(ClientError::Refused(format!(
        "topic {pinned} is pinned to core {} of broker {node}: choose another core, or run `millrace core unpin \
         {pinned}`",
        ids(&Vec::from_iter(cores.into_iter().map(|core| core as i32)))
    )))
}

/// Moves a replica, and waits for it. Returns its node.
fn transfer(
    cluster: &mut Cluster,
    topic: &ByteString,
    partition: i32,
    to: usize,
    broker: Option<i32>,
) -> Result<i32, ClientError> {
    let leader = cluster.partition(topic, partition)?.leader_id;
    let dirs_of = |cluster: &mut Cluster, broker| {
        let (topic, partitions) = (topic.clone(), vec![partition]);
        let only = Some(vec![DescribableLogDirTopic { topic, partitions }]);
        log_dirs(cluster.broker(broker)?, broker, only).map(|response| response.results)
    };
    let named = broker.unwrap_or(leader);
    let dirs = dirs_of(cluster, named)?;
    let node = node_of(named, &dirs);
    // The broker that has the directory of each core.
    let brokers: Vec<i32> = match &dirs[..] {
        [own] if own.log_dir.contains(CORE) => {
            Vec::from_iter(cluster.brokers().into_iter().filter(|id| id % ID_STEP == node))
        }
        all => vec![node; all.len()],
    };
    let no_core = || {
        let cores = brokers.len();
        ClientError::Refused(format!(
            "broker {node} has {cores} cores, from 0 on: there is no core {to}"
        ))
    };
    let broker = *brokers.get(to).ok_or_else(no_core)?;
    let dir_of_core = |cluster: &mut Cluster| {
        let dir = dirs_of(cluster, broker)?
            .into_iter()
            .find(|dir| core_of(&dir.log_dir) == to);
        dir.ok_or_else(no_core)
    };
    if let Some(report) = report_of(cluster.broker(broker)?, false)? {
        check_pins(&report, node, topic, to)?;
    }
    let wanted = AlterReplicaLogDir {
        path: dir_of_core(cluster)?.log_dir,
        topics: vec![AlterReplicaLogDirTopic {
            name: topic.clone(),
            partitions: vec![partition],
        }],
    };
    let name = format!("{topic}-{partition}");
    let request = AlterReplicaLogDirsRequest { dirs: vec![wanted] };
    let answer = cluster.broker(broker)?.call(2, &request)?;
    for result in answer.results.iter().flat_map(|t| &t.partitions) {
        check_right(&format!("{name} on broker {node}"), result.error_code, Operation::Alter)?;
    }
    let progress = ProgressLine::waiting(&format!("moving {name} to core {to}"));
    let (until, kept) = (Instant::now() + PATIENCE, (topic.to_string(), partition as u32));
    loop {
        let dir = dir_of_core(cluster)?;
        if dir.topics.iter().flat_map(|t| &t.partitions).any(|p| !p.is_future_key) {
            let report = report_of(cluster.broker(broker)?, false)?.filter(|report| report.cores.len() > 1);
            let Some(report) = report else { return Ok(node) };
            if report.cores.get(to).is_some_and(|core| core.kept.contains(&kept)) {
                if !report.stores_moves {
                    progress.tell(
                        "the balancer may move it after a restart: run `millrace cluster upgrade`, and repeat the move",
                    );
                }
                return Ok(node);
            }
        }
        if Instant::now() > until {
            return Err(ClientError::Refused(format!(
                "{name} is still being moved to core {to} after {} s: the log of broker {node} says what holds it up",
                PATIENCE.as_secs()
            )));
        }
        thread::sleep(POLL);
    }
}
