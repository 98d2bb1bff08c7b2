//! ListPartitionReassignments, version 0 (KIP-455).

use std::{collections::HashSet, rc::Rc};

use bytestring::ByteString;
use millrace_cluster::metadata::NodeId;
use millrace_net::kafka::messages::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    list_partition_reassignments::{OngoingPartitionReassignment, OngoingTopicReassignment},
};

use crate::{kafka::service::Service, node::services::NodePlatform};

/// Handles a request.
#[must_use]
pub(crate) fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    request: &ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let view = service.context.view();
    let named: HashSet<(&str, i32)> = (request.topics.iter().flatten())
        .flat_map(|t| t.partition_indexes.iter().map(|p| (t.name.as_str(), *p)))
        .collect();
    let asked = |topic: &str, partition: usize| request.topics.is_none() || named.contains(&(topic, partition as i32));
    let ids = |nodes: &[NodeId]| nodes.iter().map(|n| n.0).collect();
    let topics = view.image.topics().filter_map(|topic| {
        let running = (topic.partitions.iter().enumerate())
            .filter(|(i, p)| !(p.adding.is_empty() && p.removing.is_empty()) && asked(&topic.name, *i));
        let partitions: Vec<_> = running
            .map(|(i, p)| OngoingPartitionReassignment {
                partition_index: i as i32,
                replicas: ids(&p.replicas),
                adding_replicas: ids(&p.adding),
                removing_replicas: ids(&p.removing),
            })
            .collect();
        (!partitions.is_empty()).then(|| OngoingTopicReassignment {
            name: ByteString::from(topic.name.clone()),
            partitions,
        })
    });
    ListPartitionReassignmentsResponse {
        topics: topics.collect(),
        ..Default::default()
    }
}
