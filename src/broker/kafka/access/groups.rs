//! Rights to consumer groups and their offsets.

use bytestring::ByteString;
use millrace_cluster::{
    access::acl::{CLUSTER, Operation, ResourceType},
    group::classic::parse_subscription,
};
use millrace_net::kafka::errors::ResponseError;
use millrace_net::kafka::messages::{
    DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse, FindCoordinatorRequest,
    FindCoordinatorResponse, HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse,
    LeaveGroupRequest, LeaveGroupResponse, ListGroupsRequest, ListGroupsResponse, OffsetCommitRequest,
    OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse, OffsetFetchRequest, OffsetFetchResponse,
    SyncGroupRequest, SyncGroupResponse,
    delete_groups::DeletableGroupResult,
    describe_groups::DescribedGroup,
    find_coordinator::Coordinator,
    offset_delete::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic},
    offset_fetch::{
        OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
        OffsetFetchResponseTopic, OffsetFetchResponseTopics,
    },
};
use uuid::Uuid;

use super::{
    Ask, GROUP_DENIED, Guard, Restricted, TOPIC_DENIED, TRANSACTION_DENIED, take_denied, take_refused, topics::narrow,
};
use crate::kafka::common::{
    commits::{self, Commit},
    operations::OF_GROUPS,
};

impl Restricted for JoinGroupRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn restrict(&mut self, version: i16, ask: &Ask) -> Guard<JoinGroupResponse> {
        let error = if !ask.group(Operation::Read, &self.group_id) {
            GROUP_DENIED
        } else if !may_subscribe(self, ask) {
            TOPIC_DENIED
        } else {
            return Guard::Open;
        };
        Guard::Closed(JoinGroupResponse {
            error_code: error.code(),
            protocol_name: (version < 7).then(ByteString::default),
            member_id: self.member_id.clone(),
            ..Default::default()
        })
    }
}

/// A consumer needs Describe on its topics, because its assignment shows which of them exist. That holds in a classic
/// group too, which may become a consumer group at any time.
fn may_subscribe(request: &JoinGroupRequest, ask: &Ask) -> bool {
    if request.protocol_type != "consumer" || !ask.shard.authorizer().is_on {
        return true;
    }
    let mut subscriptions = (request.protocols.iter()).filter_map(|protocol| parse_subscription(&protocol.metadata));
    subscriptions.all(|topics| topics.iter().all(|topic| ask.topic(Operation::Describe, topic)))
}

impl Restricted for SyncGroupRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<SyncGroupResponse> {
        Guard::whole(ask.group(Operation::Read, &self.group_id), || SyncGroupResponse {
            error_code: GROUP_DENIED.code(),
            ..Default::default()
        })
    }
}

impl Restricted for HeartbeatRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<HeartbeatResponse> {
        Guard::whole(ask.group(Operation::Read, &self.group_id), || HeartbeatResponse {
            error_code: GROUP_DENIED.code(),
            ..Default::default()
        })
    }
}

impl Restricted for LeaveGroupRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<LeaveGroupResponse> {
        Guard::whole(ask.group(Operation::Read, &self.group_id), || LeaveGroupResponse {
            error_code: GROUP_DENIED.code(),
            ..Default::default()
        })
    }
}

impl Restricted for OffsetCommitRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn topic_ids(&self) -> impl Iterator<Item = Uuid> {
        self.topics.iter().map(|t| t.topic_id)
    }

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<OffsetCommitResponse> {
        let denial = (!ask.group(Operation::Read, &self.group_id)).then_some(GROUP_DENIED);
        guard_commit(self, denial, ask)
    }
}

/// Refuses all partitions of a commit with `denial`, or else those of topics that the client may
/// not read.
pub(super) fn guard_commit<Q: Commit + 'static>(
    request: &mut Q,
    denial: Option<ResponseError>,
    ask: &Ask,
) -> Guard<Q::Response> {
    if let Some(error) = denial {
        return Guard::Closed(commits::respond(request, Vec::new(), error.code()));
    }
    let refused = take_refused(ask, Operation::Read, request.topics_mut(), Q::name);
    Guard::without(refused, |response, (topic, error)| {
        Q::add_results(response, &topic, || error.code());
    })
}

impl Restricted for OffsetFetchRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn restrict(&mut self, version: i16, ask: &Ask) -> Guard<OffsetFetchResponse> {
        if version < 8 && !ask.group(Operation::Describe, &self.group_id) {
            let refused = self.topics.iter().flatten().map(|topic| {
                let partitions = topic
                    .partition_indexes
                    .iter()
                    .map(|index| OffsetFetchResponsePartition {
                        partition_index: *index,
                        committed_offset: -1,
                        error_code: GROUP_DENIED.code(),
                        ..Default::default()
                    });
                OffsetFetchResponseTopic {
                    name: topic.name.clone(),
                    partitions: partitions.collect(),
                }
            });
            return Guard::Closed(OffsetFetchResponse {
                topics: refused.collect(),
                error_code: GROUP_DENIED.code(),
                ..Default::default()
            });
        }
        let groups = take_denied(&mut self.groups, |g| ask.group(Operation::Describe, &g.group_id));
        let wants_all = self.topics.is_none();
        let each_wants_all: Vec<bool> = self.groups.iter().map(|g| g.topics.is_none()).collect();
        let ask = ask.clone();
        // Whoever asks for all offsets sees those of topics that it may describe, as if there were
        // no others. Topics that it names have an error.
        Guard::Partly(Box::new(move |response| {
            if wants_all {
                response.topics.retain(|t| ask.topic(Operation::Describe, &t.name));
            }
            for (group, wants_all) in response.groups.iter_mut().zip(each_wants_all) {
                if wants_all {
                    group.topics.retain(|t| ask.topic(Operation::Describe, &t.name));
                }
            }
            for topic in &mut response.topics {
                if !ask.topic(Operation::Describe, &topic.name) {
                    topic.partitions.iter_mut().for_each(|p| {
                        *p = OffsetFetchResponsePartition {
                            partition_index: p.partition_index,
                            committed_offset: -1,
                            error_code: TOPIC_DENIED.code(),
                            ..Default::default()
                        };
                    });
                }
            }
            for topic in response.groups.iter_mut().flat_map(|g| &mut g.topics) {
                hide(&ask, topic);
            }
            response
                .groups
                .extend(groups.into_iter().map(|group| OffsetFetchResponseGroup {
                    group_id: group.group_id,
                    error_code: GROUP_DENIED.code(),
                    ..Default::default()
                }));
        }))
    }
}

fn hide(ask: &Ask, topic: &mut OffsetFetchResponseTopics) {
    // The handler has found no name for an unknown id.
    let is_unknown = !topic.topic_id.is_nil() && topic.name.is_empty();
    if is_unknown || ask.topic(Operation::Describe, &topic.name) {
        return;
    }
    for partition in &mut topic.partitions {
        *partition = OffsetFetchResponsePartitions {
            partition_index: partition.partition_index,
            committed_offset: -1,
            error_code: TOPIC_DENIED.code(),
            ..Default::default()
        };
    }
}

impl Restricted for FindCoordinatorRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn restrict(&mut self, version: i16, ask: &Ask) -> Guard<FindCoordinatorResponse> {
        let (resource, error) = match self.key_type {
            0 => (ResourceType::Group, GROUP_DENIED),
            1 => (ResourceType::TransactionalId, TRANSACTION_DENIED),
            2 if version >= 6 => (ResourceType::Cluster, super::CLUSTER_DENIED),
            // The handler refuses these.
            _ => return Guard::Open,
        };
        let may = |key: &ByteString| match resource {
            ResourceType::Cluster => ask.cluster(Operation::ClusterAction),
            _ => ask.may(Operation::Describe, resource, key),
        };
        if version < 4 {
            return Guard::whole(may(&self.key), || FindCoordinatorResponse {
                node_id: -1,
                port: -1,
                error_code: error.code(),
                ..Default::default()
            });
        }
        let denied = take_denied(&mut self.coordinator_keys, may);
        Guard::without(denied, move |response: &mut FindCoordinatorResponse, key| {
            response.coordinators.push(Coordinator {
                key,
                node_id: -1,
                port: -1,
                error_code: error.code(),
                ..Default::default()
            });
        })
    }
}

impl Restricted for DescribeGroupsRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<DescribeGroupsResponse> {
        let denied = take_denied(&mut self.groups, |group| ask.group(Operation::Describe, group));
        let ask = ask.clone();
        Guard::Partly(Box::new(move |response| {
            for group in &mut response.groups {
                let id = group.group_id.to_string();
                narrow(
                    &ask,
                    &mut group.authorized_operations,
                    ResourceType::Group,
                    &id,
                    OF_GROUPS,
                );
            }
            response
                .groups
                .extend(denied.into_iter().map(|group_id| DescribedGroup {
                    group_id,
                    error_code: GROUP_DENIED.code(),
                    ..Default::default()
                }));
        }))
    }
}

impl Restricted for ListGroupsRequest {
    const IS_ADMINISTRATIVE: bool = false;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<ListGroupsResponse> {
        if ask.may_without_audit(Operation::Describe, ResourceType::Cluster, CLUSTER) {
            return Guard::Open;
        }
        let ask = ask.clone();
        Guard::Partly(Box::new(move |response| {
            response.groups.retain(|g| ask.group(Operation::Describe, &g.group_id));
        }))
    }
}

impl Restricted for DeleteGroupsRequest {
    const IS_ADMINISTRATIVE: bool = true;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<DeleteGroupsResponse> {
        let denied = take_denied(&mut self.groups_names, |group| ask.group(Operation::Delete, group));
        Guard::without(denied, |response: &mut DeleteGroupsResponse, group_id| {
            response.results.push(DeletableGroupResult {
                group_id,
                error_code: GROUP_DENIED.code(),
                error_message: None,
            });
        })
    }
}

impl Restricted for OffsetDeleteRequest {
    const IS_ADMINISTRATIVE: bool = true;

    fn restrict(&mut self, _: i16, ask: &Ask) -> Guard<OffsetDeleteResponse> {
        if !ask.group(Operation::Delete, &self.group_id) {
            return Guard::Closed(OffsetDeleteResponse {
                error_code: GROUP_DENIED.code(),
                ..Default::default()
            });
        }
        let denied = take_denied(&mut self.topics, |t| ask.topic(Operation::Read, &t.name));
        Guard::without(denied, |response: &mut OffsetDeleteResponse, topic| {
            let partitions = topic.partitions.iter().map(|p| OffsetDeleteResponsePartition {
                partition_index: p.partition_index,
                error_code: TOPIC_DENIED.code(),
            });
            response.topics.push(OffsetDeleteResponseTopic {
                partitions: partitions.collect(),
                name: topic.name,
            });
        })
    }
}
