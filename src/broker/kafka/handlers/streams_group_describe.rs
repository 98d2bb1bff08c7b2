//! StreamsGroupDescribe, versions 0 and 1 (KIP-1071). No description of a topology's nodes is stored, as in Kafka
//! without a plug-in. A group that is not ready has the reason in its `error_message`, without an error code.

use std::{collections::BTreeMap, rc::Rc};

use bytestring::ByteString;
use millrace_cluster::{
    group::{
        classic::Group,
        modern::{GroupType, StreamsGroup, StreamsMember},
        streams::{Layout, TaskIds, TaskOffset, Tasks, TopicSpec, Topology},
    },
    metadata::Image,
};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
        streams_group_describe::{self as message, DescribedGroup},
    },
};

use crate::{
    kafka::{
        common::{
            members,
            operations::{self, OF_GROUPS},
            repeats,
        },
        errors::Failure,
        service::Service,
    },
    node::services::NodePlatform,
};

/// Memory of the groups in one response from which no further group is described, bytes.
const GROUPS_BYTES_MAX: usize = 64 << 20;
/// The `topology_description_status` that says that none is stored.
const NOT_STORED: i8 = 1;

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    mut request: StreamsGroupDescribeRequest,
) -> StreamsGroupDescribeResponse {
    repeats::leave_out(&mut request.group_ids, Clone::clone);
    let asked = request.group_ids.clone();
    let found = service.router.call(service, 0, move |service| async move {
        let groups = &service.node.coordinator().groups;
        let mut found = Vec::with_capacity(asked.len());
        let mut bytes = 0;
        for id in asked {
            let look = |group: &Group, streams: StreamsGroup<'_>| {
                if bytes > GROUPS_BYTES_MAX {
                    let message = "the groups take more than 64 MiB: describe fewer at once";
                    return Err(Failure::new(ResponseError::PolicyViolation, message));
                }
                bytes += streams.bytes();
                Ok(describe(group, streams, &service.context.view().image))
            };
            let read = groups.read_streams(&service.replication, &id, look).await;
            found.push(read.unwrap_or_else(|error| Err(members::refusal(error, &id, GroupType::Streams))));
        }
        found
    });
    let mut found = found.await.unwrap_or_default().into_iter();
    let groups = request.group_ids.into_iter().map(|group_id| {
        let found = found
            .next()
            .unwrap_or_else(|| Err(Failure::coordinator_not_available()));
        let mut group = found.unwrap_or_else(|failure| DescribedGroup {
            error_code: failure.code(),
            error_message: failure.text(),
            ..Default::default()
        });
        group.group_id = group_id;
        if group.error_code == 0 {
            group.authorized_operations = operations::told(request.include_authorized_operations, OF_GROUPS);
            group.topology_description_status = if request.include_topology_description {
                NOT_STORED
            } else {
                0
            };
        }
        group
    });
    StreamsGroupDescribeResponse {
        groups: groups.collect(),
        ..Default::default()
    }
}

fn describe(group: &Group, streams: StreamsGroup<'_>, image: &Image) -> DescribedGroup {
    DescribedGroup {
        error_message: streams.not_ready().map(|reason| reason.to_string().into()),
        group_state: group.state_name().into(),
        group_epoch: streams.epoch(),
        assignment_epoch: streams.assignment_epoch(),
        topology: Some(topology(streams.topology(), image)),
        members: streams.members().map(member).collect(),
        assignor_name: Some(StreamsGroup::ASSIGNOR.into()),
        ..Default::default()
    }
}

fn topology(topology: &Topology, image: &Image) -> message::Topology {
    let layout = Layout::of(topology, image);
    let names = |names: &[String]| names.iter().map(|name| ByteString::from(name.as_str())).collect();
    let topic = |topic: &TopicSpec| message::TopicInfo {
        name: topic.name.as_str().into(),
        partitions: layout.partitions(topic),
        replication_factor: topic.replication_factor,
        topic_configs: pairs(&topic.configs),
    };
    let subtopologies = topology.subtopologies().iter().map(|one| message::Subtopology {
        subtopology_id: one.id.as_str().into(),
        source_topics: names(&one.sources),
        repartition_sink_topics: names(&one.repartition_sinks),
        state_changelog_topics: one.changelogs.iter().map(topic).collect(),
        repartition_source_topics: one.repartition_sources.iter().map(topic).collect(),
    });
    message::Topology {
        epoch: topology.epoch(),
        subtopologies: Some(subtopologies.collect()),
    }
}

fn member(member: StreamsMember<'_>) -> message::Member {
    let endpoint = member.process.endpoint.as_ref().map(|endpoint| message::Endpoint {
        host: endpoint.host.as_str().into(),
        port: endpoint.port,
    });
    message::Member {
        member_id: member.id.into(),
        member_epoch: member.epoch,
        instance_id: member.profile.instance_id.as_deref().map(Into::into),
        rack_id: member.profile.rack.as_deref().map(Into::into),
        client_id: member.profile.client_id.as_str().into(),
        client_host: member.profile.client_host.as_str().into(),
        topology_epoch: member.process.topology_epoch,
        process_id: (*member.process.id).into(),
        user_endpoint: endpoint,
        client_tags: pairs(&member.process.tags),
        task_offsets: member.offsets.local.iter().map(task_offset).collect(),
        task_end_offsets: member.offsets.end.iter().map(task_offset).collect(),
        assignment: assignment(member.tasks()),
        target_assignment: assignment(member.target()),
        ..Default::default()
    }
}

fn pairs(pairs: &BTreeMap<String, String>) -> Vec<message::KeyValue> {
    let listed = pairs.iter().map(|(key, value)| message::KeyValue {
        key: key.as_str().into(),
        value: value.as_str().into(),
    });
    listed.collect()
}

fn task_offset(task: &TaskOffset) -> message::TaskOffset {
    message::TaskOffset {
        subtopology_id: task.subtopology.as_str().into(),
        partition: task.partition,
        offset: task.offset,
    }
}

fn assignment(tasks: Tasks) -> message::Assignment {
    let listed = |ids: TaskIds| {
        let listed = ids.into_iter().map(|(id, partitions)| message::TaskIds {
            subtopology_id: id.into(),
            partitions,
        });
        listed.collect()
    };
    message::Assignment {
        active_tasks: listed(tasks.active),
        standby_tasks: listed(tasks.standby),
        ..Default::default()
    }
}
