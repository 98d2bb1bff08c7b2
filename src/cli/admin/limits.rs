//! Asks every node what needs an operator: limits that are nearly reached, records that are set aside,
//! and problems with the object store.

use std::fmt;

use millrace_broker::{
    commands::Arguments,
    kafka::common::{
        set_aside::{Listing, SetAsideQuery},
        tier_status::{TierQuery, TierStatus},
        usage::{LimitUsage, LimitsQuery, NearLimit},
    },
};
use millrace_client::requests::{ClientError, Connection, Target, terminal::escaped};
use millrace_cluster::{health::ClusterProblem, metadata::NodeId};
use millrace_net::kafka::messages::metadata::MetadataResponseBroker;
use serde::{Serialize, de::DeserializeOwned};

use super::{damage::UncheckedNode, snapshot::ask_each};
use crate::admin_command::{self, refused};

/// The limits that the nodes report.
#[derive(Serialize)]
pub(super) struct NodeLimits {
    near_limits: Vec<NearLimit>,
    /// Nodes that are up, and did not say how full their limits are.
    unchecked_limits: Vec<UncheckedNode>,
    store_problems: Vec<StoreProblem>,
    /// The nodes that have set records aside.
    pub set_aside: Vec<SetAside>,
}

/// The records that one node has set aside.
#[derive(Serialize)]
pub(super) struct SetAside {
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
pub(super) fn find(target: &Target, brokers: &[MetadataResponseBroker], may_have_store: bool) -> NodeLimits {
    let (mut tables, mut unchecked_limits, mut store_problems) = (Vec::new(), Vec::new(), Vec::new());
    let mut set_aside = Vec::new();
    for (node, result) in ask_each(target, brokers, |_, connection| ask(connection, may_have_store)) {
        match result {
            Ok((table, listing, problem)) => {
                set_aside.extend((listing.count > 0).then_some(SetAside { node, listing }));
                tables.push((node, table));
                store_problems.extend(problem.map(|problem| StoreProblem { node, problem }));
            }
            Err(error) => unchecked_limits.push(UncheckedNode {
                node,
                reason: error.to_string(),
            }),
        }
    }
    NodeLimits {
        near_limits: NearLimit::among(tables.iter().map(|(node, table)| (*node, &table[..]))),
        unchecked_limits,
        store_problems,
        set_aside,
    }
}

/// A node's table of limits, the records that it has set aside, and its problem with the store.
fn ask(
    connection: &mut Connection,
    may_have_store: bool,
) -> Result<(Vec<LimitUsage>, Listing, Option<String>), ClientError> {
    let table = or_default(connection, &LimitsQuery {})?;
    let listing = or_default(connection, &SetAsideQuery {})?;
    if !may_have_store {
        return Ok((table, listing, None));
    }
    let status: TierStatus = or_default(connection, &TierQuery { topic: String::new() })?;
    Ok((table, listing, status.store_problem))
}

/// Apache Kafka and older versions lack these commands, and have nothing to report.
fn or_default<T: DeserializeOwned + Default>(
    connection: &mut Connection,
    command: &impl Arguments,
) -> Result<T, ClientError> {
    match admin_command::send(connection, command)? {
        Err(failure) if failure.is_unknown() => Ok(T::default()),
        outcome => outcome.map_err(refused),
    }
}

impl fmt::Display for NodeLimits {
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
        for near in &self.near_limits {
            writeln!(f, "{near}")?;
        }
        for StoreProblem { node, problem } in &self.store_problems {
            let node = NodeId(*node);
            let cause = &escaped(problem);
            writeln!(f, "{}", ClusterProblem::Store { node, cause })?;
        }
        for UncheckedNode { node, reason } in &self.unchecked_limits {
            writeln!(f, "the limits of node {node} were not checked: {reason}")?;
        }
        Ok(())
    }
}
