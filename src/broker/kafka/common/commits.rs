//! Common code of OffsetCommit and TxnOffsetCommit: their topics, and the results of their
//! partitions.

use std::rc::Rc;

use millrace_cluster::group::{coordinator::Caller, offsets::Committed};
use millrace_net::kafka::errors::ResponseError;
use millrace_net::kafka::messages::{
    ApiRequest, OffsetCommitRequest, TxnOffsetCommitRequest,
    offset_commit::{OffsetCommitRequestTopic, OffsetCommitResponsePartition, OffsetCommitResponseTopic},
    txn_offset_commit::{TxnOffsetCommitRequestTopic, TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic},
};
use uuid::Uuid;

use super::topics::look_up;
use crate::{coordinator::groups::RequestedOffset, kafka::service::Service, node::services::NodePlatform};

/// A request that commits offsets.
pub(in crate::kafka) trait Commit: ApiRequest<Response: Default> {
    /// A topic with its offsets.
    type Topic: 'static;

    fn caller(&self) -> Caller<'_>;

    fn topics(&self) -> &[Self::Topic];

    fn topics_mut(&mut self) -> &mut Vec<Self::Topic>;

    /// Name and id of a topic. A version has one of them.
    fn name(topic: &Self::Topic) -> (&str, Uuid);

    fn offsets(topic: &Self::Topic, version: i16) -> impl Iterator<Item = RequestedOffset<'_>>;

    /// Adds a topic to a response, with the next error code for each of its partitions.
    fn add_results(response: &mut Self::Response, topic: &Self::Topic, next_code: impl FnMut() -> i16);
}

/// The messages of both APIs have fields of the same names.
macro_rules! commit {
    ($request:ty, $topic:ty, $topic_result:ident, $partition_result:ident, ids from $by_id:literal) => {
        impl Commit for $request {
            type Topic = $topic;

            fn caller(&self) -> Caller<'_> {
                Caller {
                    member_id: &self.member_id,
                    instance_id: self.group_instance_id.as_deref(),
                    generation: self.generation_id_or_member_epoch,
                }
            }

            fn topics(&self) -> &[$topic] {
                &self.topics
            }

            fn topics_mut(&mut self) -> &mut Vec<$topic> {
                &mut self.topics
            }

            fn name(topic: &$topic) -> (&str, Uuid) {
                (&topic.name, topic.topic_id)
            }

            fn offsets(topic: &$topic, version: i16) -> impl Iterator<Item = RequestedOffset<'_>> {
                topic.partitions.iter().map(move |p| RequestedOffset {
                    topic: &topic.name,
                    topic_id: (version >= $by_id).then_some(topic.topic_id),
                    partition: p.partition_index,
                    offset: p.committed_offset,
                    leader_epoch: p.committed_leader_epoch,
                    metadata: p.committed_metadata.as_deref(),
                })
            }

            fn add_results(response: &mut Self::Response, topic: &$topic, mut next_code: impl FnMut() -> i16) {
                let partitions = topic.partitions.iter().map(|p| $partition_result {
                    partition_index: p.partition_index,
                    error_code: next_code(),
                });
                response.topics.push($topic_result {
                    name: topic.name.clone(),
                    topic_id: topic.topic_id,
                    partitions: partitions.collect(),
                });
            }
        }
    };
}

commit!(
    OffsetCommitRequest, OffsetCommitRequestTopic, OffsetCommitResponseTopic, OffsetCommitResponsePartition,
    ids from 10
);
commit!(
    TxnOffsetCommitRequest, TxnOffsetCommitRequestTopic, TxnOffsetCommitResponseTopic,
    TxnOffsetCommitResponsePartition, ids from 6
);

/// Checks each offset, on the first shard. Returns the error codes of all partitions in the order
/// of the request, and the offsets of those without an error.
pub(in crate::kafka) async fn accept<Q: Commit>(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    request: &Q,
) -> (Vec<i16>, Vec<(String, i32, Committed)>) {
    let lookup = look_up(service, request.topics().iter().map(Q::name)).await;
    let (groups, now) = (&service.node.coordinator().groups, service.context.wall_ms());
    let (mut codes, mut offsets) = (Vec::new(), Vec::new());
    for requested in request.topics().iter().flat_map(|topic| Q::offsets(topic, version)) {
        match groups.accept(&lookup.view.image, &requested, now) {
            Ok(offset) => {
                offsets.push(offset);
                codes.push(0);
            }
            Err(error) => codes.push(lookup.code(&error.into(), ResponseError::CoordinatorNotAvailable)),
        }
    }
    (codes, offsets)
}

/// A response in which each partition has its `own` error code, or else the `shared` one.
pub(in crate::kafka) fn respond<Q: Commit>(request: &Q, own: Vec<i16>, shared: i16) -> Q::Response {
    let (mut response, mut own) = (Q::Response::default(), own.into_iter());
    for topic in request.topics() {
        Q::add_results(&mut response, topic, || {
            own.next().filter(|code| *code != 0).unwrap_or(shared)
        });
    }
    response
}
