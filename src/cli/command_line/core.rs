//! `millrace core`: which core of a broker has which partitions, and moving one to another core.
//! Brokers show each of their cores as a log directory.

use std::{
    collections::{BTreeMap, BTreeSet},
    thread,
    time::{Duration, Instant},
};

use bytestring::ByteString;
use clap::Subcommand;
use millrace_broker::kafka::common::core_dirs::DAMAGED_DIR_SUFFIX;
use millrace_client::requests::{ClientError, Cluster, Connection, tell};
use millrace_net::kafka::messages::{
    AlterReplicaLogDirsRequest, DescribeLogDirsRequest, DescribeLogDirsResponse,
    alter_replica_log_dirs::{AlterReplicaLogDir, AlterReplicaLogDirTopic},
    describe_log_dirs::{DescribableLogDirTopic, DescribeLogDirsResult},
};
use serde::Serialize;
use serde_json::json;

use super::{
    At,
    brokers::{ask_all, complete},
    text::topic_and_partition,
};
use crate::{
    admin::replicas::ids,
    output::{Output, report, show, table},
    progress::Progress,
};

/// How often a move is looked at, and for how long.
const POLL: Duration = Duration::from_millis(100);
const PATIENCE: Duration = Duration::from_secs(300);
/// What stands before the number of a core in the name of its log directory.
const CORE: &str = "#core-";

/// `millrace core …`
#[derive(Subcommand)]
pub enum Core {
    /// Shows the cores of all brokers with their partitions.
    List {
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Moves a partition to another core of its broker, and waits until it is there. Clients go on
    /// after some milliseconds.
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
}

/// A core of a broker.
#[derive(Serialize)]
struct CoreOfBroker {
    broker: i32,
    core: usize,
    bytes: i64,
    partitions: Vec<Placed>,
}

/// A partition on a core.
#[derive(Serialize)]
struct Placed {
    topic: String,
    partition: i32,
    bytes: i64,
}

impl Core {
    /// Runs the command and returns what it prints.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn run(self) -> Result<String, ClientError> {
        match self {
            Self::List { output, at } => {
                let (cores, missing) = list(&mut Cluster::connect(&at.target()?)?)?;
                let text = show(output, &cores, |all| {
                    let row = |c: &CoreOfBroker| {
                        [c.broker as i64, c.core as i64, c.partitions.len() as i64, c.bytes].map(|n| n.to_string())
                    };
                    table(
                        ["broker", "core", "partitions", "bytes"],
                        &all.iter().map(row).collect::<Vec<_>>(),
                    )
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
    ClientError::check_about(&format!("broker {broker}"), answer.error_code, None)?;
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
    let answers = ask_all(cluster, |broker, connection| log_dirs(connection, broker, None))?;
    let mut cores = Vec::new();
    for (broker, response) in answers.by_broker {
        for dir in response.results {
            let partitions = dir.topics.iter().flat_map(|topic| {
                let here = topic.partitions.iter().filter(|p| !p.is_future_key);
                here.map(|p| Placed {
                    topic: topic.name.to_string(),
                    partition: p.partition_index,
                    bytes: p.partition_size,
                })
            });
            let partitions: Vec<Placed> = partitions.collect();
            cores.push(CoreOfBroker {
                broker,
                core: core_of(&dir.log_dir),
                bytes: partitions.iter().map(|p| p.bytes).sum(),
                partitions,
            });
        }
    }
    Ok((cores, answers.silent))
}

/// Moves a replica, and waits for it. Returns its broker.
fn transfer(
    cluster: &mut Cluster,
    topic: &ByteString,
    partition: i32,
    to: usize,
    broker: Option<i32>,
) -> Result<i32, ClientError> {
    let leader = cluster.partition(topic, partition)?.leader_id;
    let broker = broker.unwrap_or(leader);
    let only = || {
        Some(vec![DescribableLogDirTopic {
            topic: topic.clone(),
            partitions: vec![partition],
        }])
    };
    let dirs: BTreeMap<usize, ByteString> = (log_dirs(cluster.broker(broker)?, broker, only())?.results.into_iter())
        .map(|dir| (core_of(&dir.log_dir), dir.log_dir))
        .collect();
    let path = dirs.get(&to).cloned().ok_or_else(|| {
        let cores = dirs.len();
        ClientError::Refused(format!(
            "broker {broker} has {cores} cores, from 0 on: there is no core {to}"
        ))
    })?;
    let wanted = AlterReplicaLogDir {
        path,
        topics: vec![AlterReplicaLogDirTopic {
            name: topic.clone(),
            partitions: vec![partition],
        }],
    };
    let name = format!("{topic}-{partition}");
    let request = AlterReplicaLogDirsRequest { dirs: vec![wanted] };
    let answer = cluster.broker(broker)?.call(2, &request)?;
    for result in answer.results.iter().flat_map(|t| &t.partitions) {
        ClientError::check_about(&format!("{name} on broker {broker}"), result.error_code, None)?;
    }
    let _progress = Progress::waiting(&format!("moving {name} to core {to}"));
    let until = Instant::now() + PATIENCE;
    loop {
        let dirs = log_dirs(cluster.broker(broker)?, broker, only())?.results;
        let has_it = |dir: &&DescribeLogDirsResult| {
            let mut found = dir.topics.iter().flat_map(|t| &t.partitions);
            found.any(|p| !p.is_future_key)
        };
        if dirs.iter().find(has_it).is_some_and(|dir| core_of(&dir.log_dir) == to) {
            return Ok(broker);
        }
        if Instant::now() > until {
            return Err(ClientError::Refused(format!(
                "{name} is still being moved to core {to} after {} s: the log of broker {broker} says what holds it up",
                PATIENCE.as_secs()
            )));
        }
        thread::sleep(POLL);
    }
}
