//! The state of a running cluster, as the admin commands read it.

use std::{collections::BTreeMap, thread};

use bytestring::ByteString;
use millrace_broker::{
    kafka::{common::configs::BROKER, service::endpoints::node_of},
    node::controller::DRAINING,
};
use millrace_client::requests::{ClientError, Connection, Target};
use millrace_cluster::{health::PartitionHealth, metadata::NodeId, planner::placement::Place};
use millrace_net::{
    address,
    kafka::{
        errors::ResponseError,
        messages::{
            DescribeClusterRequest, DescribeConfigsRequest, DescribeQuorumRequest, MetadataRequest, MetadataResponse,
            describe_configs::DescribeConfigsResource,
            describe_quorum::{QuorumPartition, QuorumTopic, ReplicaState},
            metadata::{MetadataResponseBroker, MetadataResponsePartition},
        },
    },
};

/// Maximum number of partitions that a message names.
const NAMED_MAX: usize = 5;

/// State of the cluster at one time.
pub(super) struct Snapshot {
    pub quorum: Quorum,
    /// All topics, and the brokers that are not fenced. Broker ids are node ids: with
    /// `core.endpoints` a response lists each core of a node as a broker, which [`Snapshot::take`]
    /// undoes.
    pub metadata: MetadataResponse,
}

impl Snapshot {
    pub(super) fn take(client: &mut Connection) -> Result<Self, ClientError> {
        let quorum = quorum(client)?;
        let mut metadata = client.call(
            12,
            &MetadataRequest {
                topics: None,
                ..Default::default()
            },
        )?;
        let to_node = |id: &mut i32| *id = node_of(*id, |n| quorum.has(n.0)).0;
        metadata.brokers.iter_mut().for_each(|b| to_node(&mut b.node_id));
        metadata.brokers.sort_by_key(|b| b.node_id);
        metadata.brokers.dedup_by_key(|b| b.node_id);
        for topic in &mut metadata.topics {
            topic.partitions.sort_by_key(|partition| partition.partition_index);
        }
        for partition in metadata.topics.iter_mut().flat_map(|t| &mut t.partitions) {
            to_node(&mut partition.leader_id);
            partition.replica_nodes.iter_mut().for_each(to_node);
            partition.isr_nodes.iter_mut().for_each(to_node);
            partition.offline_replicas.iter_mut().for_each(to_node);
        }
        Ok(Self { quorum, metadata })
    }

    /// All registered nodes with their racks, also those that are down.
    ///
    /// # Errors
    /// [`ClientError`].
    pub(super) fn places(&self, client: &mut Connection) -> Result<Vec<Place>, ClientError> {
        let request = DescribeClusterRequest {
            include_fenced_brokers: true,
            ..Default::default()
        };
        let answer = match client.call(2, &request) {
            // Kafka before 4.0 does not name fenced brokers.
            Err(ClientError::Refused(_)) => client.call(1, &DescribeClusterRequest::default()),
            other => other,
        }?;
        ClientError::check(answer.error_code, answer.error_message.as_ref())?;
        let mut places = BTreeMap::new();
        for broker in &answer.brokers {
            let node = node_of(broker.broker_id, |n| self.quorum.has(n.0));
            let place = Place {
                node,
                rack: broker.rack.as_ref().map(ToString::to_string),
                // Metadata names a broker for a moment after it was fenced.
                active: self.is_up(node.0) && !broker.is_fenced,
            };
            places.insert(node, place);
        }
        Ok(places.into_values().collect())
    }

    /// The nodes that take new replicas when they are up: those that are not being drained.
    pub(super) fn staying(&self, client: &mut Connection) -> Result<Vec<Place>, ClientError> {
        let draining = self.quorum.draining(client)?;
        let mut places = self.places(client)?;
        places.retain(|place| !draining.contains(&place.node.0));
        Ok(places)
    }

    pub(super) fn is_up(&self, node: i32) -> bool {
        self.nodes().any(|n| n == node)
    }

    /// The nodes that are up.
    pub(super) fn nodes(&self) -> impl Iterator<Item = i32> {
        self.metadata.brokers.iter().map(|b| b.node_id)
    }

    /// All partitions, and the names of their topics.
    pub(super) fn partitions(&self) -> impl Iterator<Item = (&str, &MetadataResponsePartition)> {
        self.metadata.topics.iter().flat_map(|t| {
            t.partitions
                .iter()
                .map(|p| (t.name.as_ref().map_or("", |n| n.as_str()), p))
        })
    }

    /// Those with a replica on a node.
    pub(super) fn held_by(&self, node: i32) -> impl Iterator<Item = (&str, &MetadataResponsePartition)> {
        self.partitions().filter(move |(_, p)| p.replica_nodes.contains(&node))
    }
}

/// Without a quorum nobody takes a node that is down from the ISR.
pub(super) fn is_in_sync(partition: &MetadataResponsePartition, node: i32) -> bool {
    partition.isr_nodes.contains(&node) && !partition.offline_replicas.contains(&node)
}

/// The health of a partition to which a reassignment adds `adding_count` replicas.
pub(crate) fn health(partition: &MetadataResponsePartition, adding_count: usize) -> PartitionHealth {
    let is_up = |node: &&i32| is_in_sync(partition, **node);
    let up_count = partition.isr_nodes.iter().filter(is_up).count();
    let is_served = partition.leader_id >= 0 && up_count > 0;
    PartitionHealth {
        is_served,
        // The ISR of an offline partition names the nodes that it waits for.
        in_sync_count: if is_served { up_count } else { partition.isr_nodes.len() },
        replica_count: partition.replica_nodes.len(),
        adding_count,
    }
}

pub(super) fn is_offline(partition: &MetadataResponsePartition) -> bool {
    health(partition, 0).is_offline()
}

pub(super) fn connect(target: &Target, broker: &MetadataResponseBroker) -> Result<Connection, ClientError> {
    let address = address::join(&broker.host, u16::try_from(broker.port).unwrap_or_default());
    Connection::open(&address, &target.security)
}

/// Asks all these brokers at the same time. Returns each result with its node id, which `ask` gets too.
pub(super) fn ask_each<T: Send>(
    target: &Target,
    brokers: &[MetadataResponseBroker],
    ask: impl Fn(i32, &mut Connection) -> Result<T, ClientError> + Sync,
) -> Vec<(i32, Result<T, ClientError>)> {
    let ask_one = |broker: &MetadataResponseBroker| {
        let node = broker.node_id;
        (
            node,
            connect(target, broker).and_then(|mut client| ask(node, &mut client)),
        )
    };
    thread::scope(|scope| {
        let threads = Vec::from_iter(brokers.iter().map(|broker| scope.spawn(|| ask_one(broker))));
        let results = threads
            .into_iter()
            .map(|thread| thread.join().expect("asking does not panic"));
        results.collect()
    })
}

/// Node ids as the protocol has them.
pub(super) fn nodes(ids: &[i32]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

pub(super) fn numbers(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().map(|node| node.0).collect()
}

/// The names of partitions, such as orders-3.
pub(super) fn names<'a>(partitions: impl Iterator<Item = (&'a str, &'a MetadataResponsePartition)>) -> Vec<String> {
    let name = |(topic, p): (&str, &MetadataResponsePartition)| format!("{topic}-{}", p.partition_index);
    partitions.map(name).collect()
}

/// Node ids, separated by commas.
#[must_use]
pub fn ids(all: &[i32]) -> String {
    all.iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}

/// The first [`NAMED_MAX`] names of a list, and how many more there are.
pub(super) fn listed(names: &[String]) -> String {
    let more = names.len().saturating_sub(NAMED_MAX);
    let first = names[..names.len() - more].join(", ");
    if more > 0 {
        format!("{first} and {more} more")
    } else {
        first
    }
}

/// Members of the metadata quorum, by node id.
pub(super) struct Quorum {
    pub leader: i32,
    pub voters: Vec<i32>,
    pub learners: Vec<i32>,
}

impl Quorum {
    pub(super) fn has(&self, node: i32) -> bool {
        self.voters.contains(&node) || self.learners.contains(&node)
    }

    /// The nodes that are being drained, and take no new replicas.
    ///
    /// # Errors
    /// [`ClientError`].
    pub(super) fn draining(&self, client: &mut Connection) -> Result<Vec<i32>, ClientError> {
        self.marked(client, DRAINING)
    }

    /// The nodes for which a broker setting is `true`.
    ///
    /// # Errors
    /// [`ClientError`].
    pub(super) fn marked(&self, client: &mut Connection, setting: &'static str) -> Result<Vec<i32>, ClientError> {
        let nodes = Vec::from_iter(self.voters.iter().chain(&self.learners).copied());
        with_setting(client, BROKER, nodes, setting)
    }
}

/// Those brokers or topics for which a setting is `true`.
///
/// # Errors
/// [`ClientError`].
pub(super) fn with_setting<T: ToString>(
    client: &mut Connection,
    resource_type: i8,
    names: Vec<T>,
    setting: &'static str,
) -> Result<Vec<T>, ClientError> {
    let resources = names.iter().map(|name| DescribeConfigsResource {
        resource_type,
        resource_name: ByteString::from(name.to_string()),
        configuration_keys: Some(vec![ByteString::from_static(setting)]),
    });
    let request = DescribeConfigsRequest {
        resources: resources.collect(),
        ..Default::default()
    };
    let answer = client.call(4, &request)?;
    let mut marked = Vec::new();
    for (name, result) in names.into_iter().zip(&answer.results) {
        // A broker of Apache Kafka, which has no such setting, answers only for itself.
        if result.error_code != ResponseError::InvalidRequest.code() {
            ClientError::check(result.error_code, result.error_message.as_ref())?;
        }
        let mut values = result.configs.iter().filter_map(|c| c.value.as_ref());
        if values.any(|v| v == "true") {
            marked.push(name);
        }
    }
    Ok(marked)
}

/// All nodes, also those that are down.
pub(crate) fn members(client: &mut Connection) -> Result<Vec<i32>, ClientError> {
    let quorum = quorum(client)?;
    Ok([quorum.voters, quorum.learners].concat())
}

pub(super) fn quorum(client: &mut Connection) -> Result<Quorum, ClientError> {
    let topic = QuorumTopic {
        topic_name: ByteString::from_static("__cluster_metadata"),
        partitions: vec![QuorumPartition::default()],
    };
    let mut answer = client.call(2, &DescribeQuorumRequest { topics: vec![topic] })?;
    let denied = millrace_broker::commands::denial(answer.error_code, millrace_broker::commands::Operation::Describe);
    ClientError::check(answer.error_code, denied.or(answer.error_message).as_ref())?;
    let partition = (answer.topics.pop())
        .and_then(|mut t| t.partitions.pop())
        .ok_or_else(|| ClientError::Response("it does not describe the quorum".into()))?;
    let ids = |all: Vec<ReplicaState>| all.into_iter().map(|r| r.replica_id).collect();
    Ok(Quorum {
        leader: partition.leader_id,
        voters: ids(partition.current_voters),
        learners: ids(partition.observers),
    })
}
