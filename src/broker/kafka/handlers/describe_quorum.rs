//! DescribeQuorum, versions 0 to 2 (KIP-595). Any node answers. Log ends of other members are known
//! only to the leader, and -1 elsewhere.

use std::rc::Rc;

use bytestring::ByteString;
use millrace_cluster::metadata::NodeId;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        DescribeQuorumRequest, DescribeQuorumResponse,
        describe_quorum::{Listener, Node as QuorumNode, PartitionData, ReplicaState, TopicData},
    },
};
use uuid::Uuid;

use crate::{
    error::BrokerError,
    kafka::{errors::Failure, service::Service},
    node::{Node, services::NodePlatform},
    router::Stopping,
};

/// The only topic that may be described.
const METADATA_TOPIC: &str = "__cluster_metadata";

/// A member: id, data folder, log end, ms since its last message, address for other nodes.
type Member = (NodeId, Uuid, i64, Option<i64>, Option<(String, u16)>);

struct Seen {
    leader: Option<NodeId>,
    term: u64,
    committed: u64,
    voters: Vec<Member>,
    observers: Vec<Member>,
}

fn look(node: &Node<impl NodePlatform>) -> Seen {
    let coordinator = node.coordinator();
    let driver = &coordinator.controller.quorum;
    driver.with(|quorum| {
        let member = |id: NodeId| {
            let known = quorum.image().member(id);
            let address = known.and_then(|m| m.address.rsplit_once(':'));
            let silence = match id == node.context.shared.node_id {
                true => Some(0),
                false => driver.silence(id).map(|s| s.as_millis() as i64),
            };
            (
                id,
                known.map_or(Uuid::nil(), |m| Uuid::from_bytes(m.directory)),
                quorum.matched(id).map_or(-1, |index| index as i64 + 1),
                silence,
                address.and_then(|(host, port)| Some((host.to_owned(), port.parse().ok()?))),
            )
        };
        let (voters, learners) = quorum.members();
        Seen {
            leader: quorum.leader(),
            term: quorum.term(),
            committed: quorum.commit_index(),
            voters: voters.into_iter().map(member).collect(),
            observers: learners.into_iter().map(member).collect(),
        }
    })
}

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    request: DescribeQuorumRequest,
) -> DescribeQuorumResponse {
    let seen = match service
        .router
        .call(service, 0, |service| async move { look(&service.node) })
        .await
    {
        Ok(seen) => seen,
        Err(Stopping) => {
            return DescribeQuorumResponse {
                error_code: Failure::from(BrokerError::Stopping).code(),
                ..Default::default()
            };
        }
    };
    let now = service.context.wall_ms();
    let state = |(id, directory, log_end, silence, _): &Member| {
        let heard = silence.map_or(-1, |ms| now - ms);
        let mut state = ReplicaState {
            replica_id: id.0,
            log_end_offset: *log_end,
            ..Default::default()
        };
        if version >= 1 {
            state.last_fetch_timestamp = heard;
            state.last_caught_up_timestamp = heard;
        }
        if version >= 2 {
            state.replica_directory_id = *directory;
        }
        state
    };
    let topics = request.topics.into_iter().map(|topic| {
        let known = topic.topic_name.as_str() == METADATA_TOPIC;
        let partitions = topic.partitions.into_iter().map(|asked| {
            let partition = PartitionData {
                partition_index: asked.partition_index,
                ..Default::default()
            };
            if !known || asked.partition_index != 0 {
                return PartitionData {
                    error_code: ResponseError::UnknownTopicOrPartition.code(),
                    ..partition
                };
            }
            PartitionData {
                leader_id: seen.leader.map_or(-1, |n| n.0),
                leader_epoch: seen.term as i32,
                high_watermark: seen.committed as i64 + 1,
                current_voters: seen.voters.iter().map(state).collect(),
                observers: seen.observers.iter().map(state).collect(),
                ..partition
            }
        });
        TopicData {
            partitions: partitions.collect(),
            topic_name: topic.topic_name,
        }
    });
    let mut response = DescribeQuorumResponse {
        topics: topics.collect(),
        ..Default::default()
    };
    if version >= 2 {
        let all = seen.voters.iter().chain(&seen.observers);
        response.nodes = all
            .map(|(id, _, _, _, address)| {
                let listeners = address.iter().map(|(host, port)| Listener {
                    name: ByteString::from_static("CLUSTER"),
                    host: ByteString::from(host.clone()),
                    port: *port,
                });
                QuorumNode {
                    node_id: id.0,
                    listeners: listeners.collect(),
                }
            })
            .collect();
    }
    response
}
