//! Asks every node for the report of its health.

use std::{collections::BTreeMap, fmt};

use millrace_broker::{
    commands::Arguments,
    kafka::common::{
        health::{HealthQuery, HealthReport, NodeNotices},
        set_aside::{Listing, SetAsideQuery},
        tier_status::{TierQuery, TierStatus},
        usage::{LimitsQuery, NearLimit},
    },
};
use millrace_client::requests::{ClientError, Connection, Target};
use millrace_cluster::metadata::NodeId;
use millrace_net::kafka::messages::metadata::MetadataResponseBroker;
use serde::{Serialize, de::DeserializeOwned};

use super::{damage::UncheckedNode, snapshot::ask_each};
use crate::admin_command::{self, refused};

/// The nodes' reports, and the details of them that the status shows.
#[derive(Default, Serialize)]
pub(super) struct NodeReports {
    #[serde(skip)]
    pub by_node: BTreeMap<NodeId, HealthReport>,
    /// A sentence about each node that has not responded.
    #[serde(skip)]
    pub silent: Vec<String>,
    /// A sentence about each other node without a report.
    #[serde(skip)]
    pub unchecked: Vec<String>,
    near_limits: Vec<NearLimit>,
    /// Nodes that are up, and gave no report.
    unchecked_limits: Vec<UncheckedNode>,
    store_problems: Vec<StoreProblem>,
    /// The nodes that have set records aside.
    set_aside: Vec<SetAside>,
}

/// The records that one node has set aside.
#[derive(Serialize)]
struct SetAside {
    node: i32,
    #[serde(flatten)]
    listing: Listing,
}

/// Why a node cannot use the object store.
#[derive(Serialize)]
struct StoreProblem {
    node: i32,
    problem: String,
}

/// Asks these brokers, all at the same time.
pub(super) fn find(target: &Target, brokers: &[MetadataResponseBroker]) -> NodeReports {
    let mut all = NodeReports::default();
    for (node, result) in ask_each(target, brokers, |_, connection| ask(connection)) {
        match result {
            Ok(report) => all.add(node, report),
            Err(error) => all.add_gap(node, &error),
        }
    }
    let tables = (all.by_node.iter()).map(|(node, report)| (node.0, &report.notices.near_limits[..]));
    all.near_limits = NearLimit::among(tables);
    all
}

fn ask(connection: &mut Connection) -> Result<HealthReport, ClientError> {
    if let Some(report) = if_known(connection, &HealthQuery {})? {
        return Ok(report);
    }
    // A node of the last release has three other commands. Apache Kafka has none, and nothing to report.
    let Some(near_limits) = if_known(connection, &LimitsQuery {})? else {
        return Ok(HealthReport::default());
    };
    let listing: Listing = if_known(connection, &SetAsideQuery {})?.unwrap_or_default();
    let store: TierStatus = if_known(connection, &TierQuery { topic: String::new() })?.unwrap_or_default();
    let notices = NodeNotices {
        near_limits,
        store_problem: store.store_problem,
        set_aside: Some(listing.count).filter(|count| *count > 0),
        set_aside_entries: listing.entries,
        ..NodeNotices::default()
    };
    Ok(HealthReport {
        notices,
        ..HealthReport::default()
    })
}

fn if_known<T: DeserializeOwned>(
    connection: &mut Connection,
    command: &impl Arguments,
) -> Result<Option<T>, ClientError> {
    match admin_command::send(connection, command)? {
        Err(failure) if failure.is_unknown() => Ok(None),
        outcome => outcome.map(Some).map_err(refused),
    }
}

impl NodeReports {
    fn add(&mut self, node: i32, report: HealthReport) {
        let notices = &report.notices;
        if let Some(count) = notices.set_aside {
            let entries = notices.set_aside_entries.clone();
            let listing = Listing { count, entries };
            self.set_aside.push(SetAside { node, listing });
        }
        if let Some(problem) = notices.store_problem.clone() {
            self.store_problems.push(StoreProblem { node, problem });
        }
        self.by_node.insert(NodeId(node), report);
    }

    fn add_gap(&mut self, node: i32, error: &ClientError) {
        let sentence = format!("the health and the limits of node {node} were not checked: {error}");
        match error {
            ClientError::Silent { .. } => self.silent.push(sentence),
            _ => self.unchecked.push(sentence),
        }
        let reason = error.to_string();
        self.unchecked_limits.push(UncheckedNode { node, reason });
    }
}

impl fmt::Display for NodeReports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for SetAside { node, listing } in &self.set_aside {
            for entry in &listing.entries {
                writeln!(f, "set aside on node {node}: {entry}")?;
            }
            if let left_out @ 1.. = listing.count.saturating_sub(listing.entries.len()) {
                writeln!(f, "set aside on node {node}: {left_out} more, in the folder set-aside")?;
            }
        }
        if !self.set_aside.is_empty() {
            writeln!(
                f,
                "the cluster went on without the records that are set aside, which may have been acknowledged. \
                 `millrace set-aside` lists, shows and dismisses them"
            )?;
        }
        Ok(())
    }
}
