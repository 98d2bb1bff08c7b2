//! Creates the topic, and finds out which node leads its partition and which the metadata quorum.
//! The caller must be in the client's network namespace.

use std::{net::TcpStream, time::Duration};

use bytestring::ByteString;
use millrace_client::requests::wire;
use millrace_net::kafka::messages::{
    CreateTopicsRequest, DescribeQuorumRequest, MetadataRequest, MetadataResponse,
    create_topics::{CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig},
    describe_quorum::{QuorumPartition, QuorumTopic},
};

use super::{cases::Role, cluster::client_address, network::NODES};
use crate::Outcome;

pub(super) const TOPIC: &str = "faults";
/// Longest wait for a response. A signal is noticed only afterwards.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The nodes that lead.
#[derive(Clone, Copy)]
pub(super) struct Roles {
    pub leader: u8,
    pub quorum_leader: u8,
}

impl Roles {
    /// Fails unless all replicas are in sync.
    pub(super) fn read() -> Outcome<Self> {
        let topic = metadata()?
            .topics
            .into_iter()
            .find(|t| t.name.as_deref() == Some(TOPIC));
        let partition = topic
            .and_then(|mut t| t.partitions.pop())
            .ok_or("the topic has no partition")?;
        if partition.isr_nodes.len() != NODES.len() {
            return Err(format!("the ISR is {:?} without a fault", partition.isr_nodes).into());
        }
        Ok(Self {
            leader: node(partition.leader_id).ok_or("the partition has no leader")?,
            quorum_leader: quorum_leader()?,
        })
    }

    pub(super) fn node_in(self, role: Role) -> Outcome<u8> {
        let mut followers = NODES.into_iter().filter(|id| *id != self.leader);
        let found = match role {
            Role::Leader => Some(self.leader),
            Role::Follower => followers.find(|id| *id != self.quorum_leader),
            Role::QuorumLeader => followers.find(|id| *id == self.quorum_leader),
        };
        Ok(found.ok_or("the partition's leader has become the quorum's leader without a fault")?)
    }
}

fn node(id: i32) -> Option<u8> {
    NODES.into_iter().find(|node| i32::from(*node) == id)
}

fn connect() -> Outcome<TcpStream> {
    let stream = wire::connect(&client_address(NODES[0]))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

fn metadata() -> Outcome<MetadataResponse> {
    let all_topics = MetadataRequest {
        topics: None,
        ..Default::default()
    };
    Ok(wire::call(&mut connect()?, 5, &all_topics)?)
}

/// Fails unless all nodes have registered and the quorum has a leader.
pub(super) fn quorum_leader() -> Outcome<u8> {
    let count = metadata()?.brokers.len();
    if count != NODES.len() {
        return Err(format!("only {count} nodes have registered").into());
    }
    let topics = vec![QuorumTopic {
        topic_name: ByteString::from_static("__cluster_metadata"),
        partitions: vec![QuorumPartition::default()],
    }];
    let response = wire::call(&mut connect()?, 1, &DescribeQuorumRequest { topics })?;
    let partition = response
        .topics
        .iter()
        .flat_map(|t| &t.partitions)
        .find(|p| p.error_code == 0);
    Ok(partition
        .and_then(|p| node(p.leader_id))
        .ok_or("the metadata quorum has no leader")?)
}

/// Creates the topic with a leader that does not lead the quorum, so that every [`Role`] has a
/// node.
pub(super) fn create_topic(quorum_leader: u8) -> Outcome<()> {
    let mut replicas = NODES;
    replicas.sort_by_key(|id| *id == quorum_leader);
    let topic = CreatableTopic {
        name: ByteString::from_static(TOPIC),
        num_partitions: -1,
        replication_factor: -1,
        assignments: vec![CreatableReplicaAssignment {
            partition_index: 0,
            broker_ids: replicas.map(i32::from).into(),
        }],
        configs: vec![CreatableTopicConfig {
            name: ByteString::from_static("min.insync.replicas"),
            value: Some(ByteString::from_static("2")),
        }],
    };
    let request = CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: TIMEOUT.as_millis().try_into()?,
        validate_only: false,
    };
    let response = wire::call(&mut connect()?, 4, &request)?;
    match response.topics.iter().find(|t| t.error_code != 0) {
        None => Ok(()),
        Some(refused) => {
            let message = refused.error_message.as_deref().unwrap_or_default();
            Err(format!("the topic was refused with error {}: {message}", refused.error_code).into())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plain_follower_leads_nothing() {
        let nodes = |leader, quorum_leader| {
            let roles = Roles { leader, quorum_leader };
            [Role::Leader, Role::Follower, Role::QuorumLeader].map(|role| roles.node_in(role).ok())
        };
        assert_eq!(nodes(2, 1), [Some(2), Some(3), Some(1)]);
        assert_eq!(nodes(1, 3), [Some(1), Some(2), Some(3)]);
        assert_eq!(nodes(1, 1), [Some(1), Some(2), None]);
    }
}
