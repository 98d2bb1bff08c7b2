//! `millrace core pin`, `unpin` and `release`: which topics have cores to themselves, and which replicas the balancer
//! may move.

use std::{collections::BTreeMap, thread, time::Instant};

use clap::Subcommand;
use millrace_broker::kafka::common::cores::{Action, Changed, CoresChange, NodeCores};
use millrace_cli_common::requests::Cluster;
use millrace_client::requests::{ClientError, Connection, tell};
use serde_json::json;

use super::{
    At,
    core::{PATIENCE, POLL, report_of, shortfall},
};
use crate::{
    admin::replicas::ids,
    admin_command,
    output::{Output, report},
    progress::ProgressLine,
};

/// `millrace core …`
#[derive(Subcommand)]
pub enum Pins {
    /// Reserves cores for a topic on every node with a replica of it, and waits until other
    /// partitions have left them.
    Pin {
        /// Name of the topic.
        topic: String,
        /// Number of cores on each node.
        #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
        cores: u16,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Frees the cores that are reserved for a topic.
    Unpin {
        /// Name of the topic.
        topic: String,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Lets the balancer move the replicas of a topic again that were moved by hand.
    Release {
        /// Name of the topic.
        topic: String,
        /// Only those of this partition.
        #[arg(long, value_name = "N")]
        partition: Option<u32>,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
}

impl Pins {
    /// Runs the command and returns what it prints.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn run(self) -> Result<String, ClientError> {
        let connect = |at: At, topic: &str| {
            let mut cluster = Cluster::connect(&at.target()?)?;
            cluster.topic(&topic.into()).map(|_| cluster)
        };
        match self {
            Self::Pin {
                topic,
                cores,
                output,
                at,
            } => {
                let reserved = pin(&mut connect(at, &topic)?, &topic, cores.into())?;
                let line = |(node, cores): (&i32, &Vec<i32>)| {
                    format!("node {node} reserves core {} for topic {topic}\n", ids(cores))
                };
                let nodes = Vec::from_iter(
                    reserved
                        .iter()
                        .map(|(node, cores)| json!({ "node": node, "cores": cores })),
                );
                let facts = json!({ "topic": topic, "cores": cores, "nodes": nodes });
                Ok(report(output, &facts, reserved.iter().map(line).collect()))
            }
            Self::Unpin { topic, output, at } => {
                change(connect(at, &topic)?.any(), &topic, Action::Unpin)?;
                let text = format!("topic {topic} is not pinned\n");
                Ok(report(output, &json!({ "topic": topic }), text))
            }
            Self::Release {
                topic,
                partition,
                output,
                at,
            } => {
                let (cluster, action) = (&mut connect(at, &topic)?, Action::Release { partition });
                let (changed, up) = (change(cluster.any(), &topic, action)?, cluster.brokers());
                // Below the feature level of pins, each node has its manual moves only in memory.
                for node in changed.nodes.into_iter().filter(|node| up.contains(node)) {
                    change(cluster.broker(node)?, &topic, action)?;
                }
                let name = partition.map_or_else(|| format!("topic {topic}"), |index| format!("{topic}-{index}"));
                let text = format!("the balancer may move the replicas of {name}\n");
                Ok(report(output, &json!({ "topic": topic, "partition": partition }), text))
            }
        }
    }
}

fn change(connection: &mut Connection, topic: &str, action: Action) -> Result<Changed, ClientError> {
    let topic = topic.to_owned();
    admin_command::send(connection, &CoresChange { topic, action })?.map_err(admin_command::refused)
}

/// Pins a topic, and returns the cores of each node once they are cleared.
fn pin(cluster: &mut Cluster, topic: &str, cores: usize) -> Result<BTreeMap<i32, Vec<i32>>, ClientError> {
    let changed = change(cluster.any(), topic, Action::Pin { cores })?;
    let (mut reserved, mut problems, mut has_endpoints) = (BTreeMap::new(), Vec::new(), true);
    for &node in &changed.nodes {
        let report = match wait_until_cleared(cluster, node, changed.version) {
            Ok(report) => report,
            Err(error) => {
                problems.push(format!("node {node} has not confirmed its cores: {error}"));
                continue;
            }
        };
        has_endpoints &= report.has_endpoints;
        match report.pins.iter().find(|pin| pin.topic == topic) {
            Some(pin) => {
                problems.extend(shortfall(node, pin));
                reserved.insert(node, pin.cores.iter().map(|core| *core as i32).collect());
            }
            None => problems.push(format!("the pin or the replicas of node {node} have changed meanwhile")),
        }
    }
    if !problems.is_empty() {
        return Err(ClientError::Refused(format!(
            "topic {topic} is pinned, and each node reserves its cores when it can. But {}. Run the command again to \
             check",
            problems.join("; ")
        )));
    }
    if !has_endpoints {
        tell(format_args!(
            "requests for topic {topic} still pass through the cores of other topics: start the brokers with \
             core.endpoints=true, or use local sockets"
        ));
    }
    Ok(reserved)
}

/// Waits until a node has this version of the metadata, and every replica is on a core that the pins permit.
fn wait_until_cleared(cluster: &Cluster, node: i32, version: u64) -> Result<NodeCores, ClientError> {
    let progress = ProgressLine::waiting(&format!("waiting for node {node}"));
    let (mut least, mut since) = (usize::MAX, Instant::now());
    loop {
        // The node closes the connections that were on a core before it was reserved.
        let ask = || report_of(&mut cluster.open(node)?, false);
        let report = ask().or_else(|error| if error.passes() { ask() } else { Err(error) })?;
        let report = report.ok_or_else(|| ClientError::Refused("it is too old for pins".into()))?;
        let strays: usize = report.cores.iter().map(|core| core.strays).sum();
        if report.version >= version {
            if strays == 0 {
                return Ok(report);
            }
            progress.describe(&format!("node {node} has {strays} replicas left to move"));
            if strays < least {
                (least, since) = (strays, Instant::now());
            }
        }
        if since.elapsed() > PATIENCE {
            let seconds = PATIENCE.as_secs();
            let reason = format!("no replica has moved for {seconds} s, and its log says why");
            return Err(ClientError::Refused(reason));
        }
        thread::sleep(POLL);
    }
}
