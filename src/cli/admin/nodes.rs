//! Commands that add, drain, replace and remove nodes. Each returns the text to print.

use bytestring::ByteString;
use millrace_broker::{
    kafka::{common::configs::BROKER, service::endpoints::node_of},
    node::controller::DRAINING,
};
use millrace_cli_common::requests::Cluster;
use millrace_client::requests::{ClientError, Connection, Target, tell};
use millrace_cluster::{
    controller::{members::REPLACEABLE, safe_defaults::NODES_MIN},
    metadata::NodeId,
    planner::{Obstacle, placement::Place},
};
use millrace_net::kafka::messages::{
    AddRaftVoterRequest, DescribeClusterRequest, IncrementalAlterConfigsRequest, RemoveRaftVoterRequest,
    UnregisterBrokerRequest,
    incremental_alter_configs::{AlterConfigsResource, AlterableConfig},
};

use super::{
    draining::{self, DrainEnd},
    snapshot::{self, Snapshot},
    survey::Survey,
};
use crate::progress::ProgressLine;

/// Time for a new voter to catch up with the metadata log, ms.
const CATCH_UP_TIMEOUT_MS: i32 = 30_000;

/// Makes a node that has joined a voter of the metadata quorum.
///
/// # Errors
/// [`ClientError`].
pub fn add(target: &Target, node: i32) -> Result<String, ClientError> {
    let mut client = Connection::to_any(target)?;
    let _progress = ProgressLine::waiting(&format!("waiting for node {node} to catch up"));
    let request = AddRaftVoterRequest {
        cluster_id: None,
        voter_id: node,
        timeout_ms: CATCH_UP_TIMEOUT_MS,
        ..Default::default()
    };
    let answer = client.call(0, &request)?;
    ClientError::check(answer.error_code, answer.error_message.as_ref())?;
    Ok(format!("node {node} is a voter of the metadata quorum\n"))
}

/// Removes a drained, stopped node from the cluster.
///
/// # Errors
/// [`ClientError`].
pub fn remove(target: &Target, node: i32) -> Result<String, ClientError> {
    let mut client = Connection::to_any(target)?;
    let cluster = Snapshot::take(&mut client)?;
    let held = cluster.held_by(node).count();
    if held > 0 {
        return Err(ClientError::Refused(format!(
            "node {node} has replicas of {held} partitions: move them to other nodes with `millrace cluster drain \
             {node}`"
        )));
    }
    if takes_part(&mut client, &cluster, node)? {
        return Err(ClientError::Refused(format!("node {node} is up: stop it first")));
    }
    let voters = remove_voter(&mut client, &cluster, node)?;
    let answer = client.call(0, &UnregisterBrokerRequest { broker_id: node })?;
    ClientError::check(answer.error_code, answer.error_message.as_ref())?;
    Ok(format!(
        "{voters}node {node} is removed from the cluster; it can join again with an empty data folder\n"
    ))
}

/// Whether a node is not fenced. Metadata, and with it a [`Snapshot`], names a node for a moment
/// longer after it has stopped.
fn takes_part(client: &mut Connection, cluster: &Snapshot, node: i32) -> Result<bool, ClientError> {
    let answer = client.call(0, &DescribeClusterRequest::default())?;
    ClientError::check(answer.error_code, answer.error_message.as_ref())?;
    let node_of = |id: i32| node_of(id, |n| cluster.quorum.has(n.0)).0;
    Ok(answer.brokers.iter().any(|b| node_of(b.broker_id) == node))
}

/// Lets a machine with an empty data folder take over the id of a node that is down.
///
/// # Errors
/// [`ClientError`].
pub fn replace(target: &Target, node: i32) -> Result<String, ClientError> {
    let mut client = Connection::to_any(target)?;
    let cluster = Snapshot::take(&mut client)?;
    if !cluster.quorum.has(node) {
        return Err(ClientError::Refused(format!(
            "node {node} is not in this cluster: a new node joins without this command"
        )));
    }
    if cluster.is_up(node) {
        return Err(ClientError::Refused(format!("node {node} is up: stop it first")));
    }
    set(&mut client, node, REPLACEABLE, true)?;
    Ok(format!(
        "node {node} can start with an empty data folder from another machine, once; its old data folder is refused \
         from then on\n"
    ))
}

/// Allows new replicas on a node again, which ends a running [`drain`], and cancels the moves of that drain.
///
/// # Errors
/// [`ClientError`].
pub(crate) fn undrain(target: &Target, node: i32) -> Result<String, ClientError> {
    let mut client = Connection::to_any(target)?;
    // The right to change a setting is enough for the undo itself.
    let draining = snapshot::quorum(&mut client).and_then(|quorum| quorum.draining(&mut client));
    set_draining(&mut client, node, false)?;
    let cancelled = draining.and_then(|draining| match draining.contains(&node) {
        true => draining::cancel_moves(&mut client, node),
        false => Ok(0),
    });
    let done = format!("node {node} takes new replicas again");
    Ok(match cancelled {
        Ok(0) => format!("{done}\n"),
        Ok(count) => format!("{done}, and {count} moves off it are cancelled\n"),
        Err(error) => {
            tell(format_args!("moves that have begun continue: {error}"));
            format!("{done}\n")
        }
    })
}

/// Has a node not vote any more. Returns a text about the voters that are left, if it did.
fn remove_voter(client: &mut Connection, cluster: &Snapshot, node: i32) -> Result<String, ClientError> {
    let quorum = &cluster.quorum;
    if !quorum.has(node) {
        return Ok(String::new());
    }
    let request = RemoveRaftVoterRequest {
        cluster_id: None,
        voter_id: node,
        ..Default::default()
    };
    let answer = client.call(0, &request)?;
    ClientError::check(answer.error_code, answer.error_message.as_ref())?;
    if !quorum.voters.contains(&node) {
        // It was to vote once it had caught up, which it has not.
        return Ok(String::new());
    }
    let after = Snapshot::take(client)?;
    let voters = &after.quorum.voters;
    let left = voters.len();
    let mut text = format!("node {node} is no longer a voter\n");
    for new in voters.iter().filter(|new| !quorum.voters.contains(new)) {
        text += &format!("node {new} votes in its place\n");
    }
    if left.is_multiple_of(2) || left < 3 {
        let failures = left.div_ceil(2);
        // The removal is done, so a user who may not read settings still gets its report.
        let draining = after.quorum.draining(client).unwrap_or_default();
        let is_fit = |n: &&i32| **n != node && after.is_up(**n) && !draining.contains(n);
        let advice = match after.quorum.learners.iter().find(is_fit) {
            Some(next) => format!("run: millrace cluster add-node {next}"),
            None => "start another node, and make it one with `millrace cluster add-node`".to_owned(),
        };
        text += &format!(
            "voters left: {left}. Metadata changes stop with the loss of {failures}. To add a voter, {advice}\n"
        );
    }
    Ok(text)
}

/// Moves all replicas of a node to others, waits until that is done, and removes the node from the
/// voters. Returns the number of replicas that were moved, and what to print.
///
/// # Errors
/// [`ClientError`]. Replicas that have moved stay where they are. If some replicas cannot move, the
/// others do, and [`ClientError::Refused`] names the rest. Its text says whether the node is still
/// being drained.
pub(crate) fn drain(target: &Target, node: i32) -> Result<(usize, String), ClientError> {
    let mut brokers = Cluster::connect(target)?;
    let mut survey = Survey::first(&mut brokers)?;
    let cluster = &survey.cluster;
    if !cluster.quorum.has(node) {
        return Err(ClientError::Refused(format!(
            "node {node} is not in this cluster: `millrace cluster status` lists its nodes"
        )));
    }
    if cluster.quorum.voters == [node] {
        return Err(ClientError::Refused(format!(
            "node {node} is the only voter of the metadata quorum: make another node a voter first, with `millrace \
             cluster add-node`"
        )));
    }
    let is_up = cluster.is_up(node);
    let up = Vec::from_iter(cluster.nodes());
    // The controller has the last word on whether a learner takes the vote over.
    let is_successor = |place: &Place| place.active && cluster.quorum.learners.contains(&place.node.0);
    let has_successor = survey.places.iter().any(is_successor);
    let has_spare_vote = has_successor || cluster.quorum.voters.len() > NODES_MIN;
    let moves_dead_vote = !is_up && has_spare_vote && cluster.quorum.voters.contains(&node);
    let held = cluster.held_by(node).count();
    let kept = draining::plan(&mut survey, NodeId(node), |n| !up.contains(&n)).kept;
    // While the node runs no copy is missing, so there is time to add a node or space first.
    let can_wait = is_up && kept.iter().any(|refusal| refusal.obstacle != Obstacle::Offline);
    if can_wait || !kept.is_empty() && kept.len() == held && !moves_dead_vote {
        return Err(ClientError::Refused(draining::explain(&kept)));
    }
    set_draining(brokers.any(), node, true)?;
    let (moved, kept) = match draining::move_from(&mut brokers, node) {
        Ok(DrainEnd::Ended { moved, kept }) => (moved, kept),
        Ok(DrainEnd::Undone) => {
            // This command may have begun further moves during the undo.
            brokers.with_any(|client| draining::cancel_moves(client, node))?;
            return Err(ClientError::Refused(format!(
                "the drain of node {node} was undone. Replicas that have moved stay where they are"
            )));
        }
        Err(ClientError::Refused(reason)) => {
            brokers.with_any(|client| set_draining(client, node, false))?;
            return Err(ClientError::Refused(format!(
                "{reason}. Node {node} takes new replicas again; reassignments that have begun continue"
            )));
        }
        Err(other) => {
            tell(format_args!(
                "node {node} still takes no new replicas: run the command again, or undo it with --undo"
            ));
            return Err(other);
        }
    };
    let mut cluster = brokers.with_any(Snapshot::take)?;
    // The cluster itself may have moved the vote of the empty node a moment ago.
    if survey.cluster.quorum.voters.contains(&node) && !cluster.quorum.voters.contains(&node) {
        cluster.quorum = survey.cluster.quorum;
    }
    if !kept.is_empty() {
        if moves_dead_vote && !cluster.is_up(node) {
            match remove_voter(brokers.any(), &cluster, node) {
                Ok(voters) => voters.lines().for_each(tell),
                Err(error) => tell(error),
            }
        }
        return Err(ClientError::Refused(format!(
            "node {node} still has {} replicas ({moved} moved). {}. The node takes no new replicas: run the command \
             again later, or undo it with --undo",
            kept.len(),
            draining::explain(&kept)
        )));
    }
    let removal = brokers.with_any(|client| remove_voter(client, &cluster, node));
    let voters = removal.map_err(|error| match error {
        ClientError::Refused(reason) | ClientError::NoController(reason) => ClientError::Refused(format!(
            "{reason}. Node {node} has no replicas left ({moved} moved), and takes no new ones: run the command again \
             later, or undo it with --undo"
        )),
        other => other,
    })?;
    let text = format!(
        "{voters}node {node} has no replicas left ({moved} moved). Stop it, then run: millrace cluster remove-node \
         {node}\n"
    );
    Ok((moved, text))
}

fn set_draining(client: &mut Connection, node: i32, draining: bool) -> Result<(), ClientError> {
    set(client, node, DRAINING, draining)
}

/// Sets a dynamic setting of a broker.
fn set(client: &mut Connection, node: i32, name: &'static str, value: bool) -> Result<(), ClientError> {
    let config = AlterableConfig {
        name: ByteString::from_static(name),
        value: Some(ByteString::from_static(if value { "true" } else { "false" })),
        ..Default::default()
    };
    let resource = AlterConfigsResource {
        resource_type: BROKER,
        resource_name: ByteString::from(node.to_string()),
        configs: vec![config],
    };
    let answer = client.call(
        1,
        &IncrementalAlterConfigsRequest {
            resources: vec![resource],
            ..Default::default()
        },
    )?;
    for response in &answer.responses {
        ClientError::check(response.error_code, response.error_message.as_ref())?;
    }
    Ok(())
}
