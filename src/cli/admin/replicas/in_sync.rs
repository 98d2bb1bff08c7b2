//! Whether a cluster is in sync, so that a node can be stopped.

use millrace_client::requests::{ClientError, Connection, Target};
use millrace_cluster::planner::placement::Place;
use thiserror::Error;

use super::ids;
use crate::admin::{
    snapshot::{Snapshot, connect, is_in_sync, is_offline, listed, names},
    upgrade::is_millrace,
};

/// Why a cluster is not known to be in sync.
#[derive(Debug, Error)]
pub(crate) enum NotInSync {
    #[error(transparent)]
    Connect(ClientError),
    #[error(transparent)]
    Request(#[from] ClientError),
    #[error("node {node} cannot be asked: {source}")]
    Node { node: i32, source: ClientError },
    #[error("the metadata quorum has no leader")]
    NoQuorum,
    #[error("these nodes are down: {}", ids(.0))]
    Down(Vec<i32>),
    #[error("these partitions are offline or under-replicated: {}", listed(.0))]
    Partitions(Vec<String>),
}

impl NotInSync {
    /// Whether waiting cannot help, because an address or the login is wrong.
    pub(crate) fn is_permanent(&self) -> bool {
        matches!(
            self,
            Self::Connect(ClientError::Address { .. } | ClientError::Refused(_))
        )
    }
}

/// Succeeds if every node reports that the quorum has a leader, all nodes are up, and all replicas
/// are in sync. One node is not enough: its metadata may be from before another node stopped.
pub(crate) fn check(target: &Target) -> Result<(), NotInSync> {
    let snapshot = check_view(&mut Connection::to_any(target).map_err(NotInSync::Connect)?)?;
    for broker in &snapshot.metadata.brokers {
        let node = broker.node_id;
        let connection = connect(target, broker);
        check_view(&mut connection.map_err(|source| NotInSync::Node { node, source })?)?;
    }
    Ok(())
}

/// Checks the cluster as one node sees it.
fn check_view(client: &mut Connection) -> Result<Snapshot, NotInSync> {
    let snapshot = Snapshot::take(client)?;
    if snapshot.quorum.leader < 0 {
        return Err(NotInSync::NoQuorum);
    }
    let places = snapshot.places(client)?;
    // Kafka's controllers never register as brokers.
    let members = match is_millrace(client)? {
        true => [&snapshot.quorum.voters[..], &snapshot.quorum.learners].concat(),
        false => Vec::new(),
    };
    let down = down_nodes(&places, members);
    if !down.is_empty() {
        return Err(NotInSync::Down(down));
    }
    // A replica that a reassignment adds must be in sync too.
    let behind = snapshot
        .partitions()
        .filter(|(_, p)| is_offline(p) || !p.replica_nodes.iter().all(|node| is_in_sync(p, *node)));
    let behind = names(behind);
    match behind.is_empty() {
        true => Ok(snapshot),
        false => Err(NotInSync::Partitions(behind)),
    }
}

/// The registered nodes that are down, and the `members` that have yet to register, as in a new cluster.
fn down_nodes(registered: &[Place], members: Vec<i32>) -> Vec<i32> {
    let mut down = members;
    down.retain(|member| registered.iter().all(|place| place.node.0 != *member));
    down.extend(
        registered
            .iter()
            .filter(|place| !place.active)
            .map(|place| place.node.0),
    );
    down.sort_unstable();
    down
}

#[cfg(test)]
mod tests {
    use millrace_cluster::metadata::NodeId;

    use super::*;

    #[test]
    fn a_member_that_has_not_registered_is_down() {
        let place = |node, active| Place {
            node: NodeId(node),
            rack: None,
            active,
        };
        assert_eq!(down_nodes(&[place(1, true), place(2, false)], vec![1, 2, 3]), [2, 3]);
    }
}
