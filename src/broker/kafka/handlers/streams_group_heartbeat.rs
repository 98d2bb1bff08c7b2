//! StreamsGroupHeartbeat, versions 0 and 1 (KIP-1071). As in Kafka 4.4, there are no warm-up tasks,
//! no sources that are patterns, and no updates of a topology.

use std::{collections::BTreeMap, rc::Rc, sync::Arc};

use bytestring::ByteString;
use millrace_cluster::{
    access::acl::Operation,
    controller::topics::NewTopic,
    group::{
        modern::{EndpointPartitions, Heartbeat, MemberStatus, StreamsHeartbeat, StreamsResponse},
        streams::{CopartitionGroup, Endpoint, Subtopology, TaskIds, TaskOffset, Tasks, TopicSpec, Topology},
    },
};
use millrace_engine::host::Host;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, streams_group_heartbeat as message},
};

use crate::{
    kafka::{
        access::Ask,
        common::create,
        errors::{Failure, of_streams},
        service::{Peer, Service},
    },
    node::services::NodePlatform,
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    client_id: Option<ByteString>,
    peer: &Peer,
    request: StreamsGroupHeartbeatRequest,
) -> StreamsGroupHeartbeatResponse {
    let group = request.group_id.to_string();
    let member_id = request.member_id.clone();
    let mut response = match ask_coordinator(service, client_id, peer, request).await {
        Ok(response) => response,
        Err(failure) => {
            return StreamsGroupHeartbeatResponse {
                error_code: failure.code(),
                error_message: failure.text(),
                ..Default::default()
            };
        }
    };
    let settings = Arc::clone(&service.context.group_settings(&group).streams);
    if !response.to_create.is_empty() {
        create_topics(service, peer, group, std::mem::take(&mut response.to_create));
    }
    // Clients of version 0 fail at a status that they do not know.
    let is_known = |status: &&MemberStatus| version > 0 || !matches!(status, MemberStatus::MissingTags { .. });
    let statuses = response.statuses.iter().filter(is_known).map(|status| message::Status {
        status_code: status.code(),
        status_detail: status.to_string().into(),
    });
    let legacy_lag = i32::try_from(settings.acceptable_recovery_lag).unwrap_or(i32::MAX);
    StreamsGroupHeartbeatResponse {
        member_id,
        member_epoch: response.member_epoch,
        heartbeat_interval_ms: response.interval_ms,
        acceptable_recovery_lag_legacy: if version == 0 { legacy_lag } else { 0 },
        task_offset_interval_ms: settings.task_offset_interval_ms,
        acceptable_recovery_lag: settings.acceptable_recovery_lag,
        status: Some(statuses.collect()),
        active_tasks: response.tasks.as_ref().map(|tasks| listed_tasks(&tasks.active)),
        standby_tasks: response.tasks.as_ref().map(|tasks| listed_tasks(&tasks.standby)),
        warmup_tasks: response.tasks.as_ref().map(|_| Vec::new()),
        endpoint_information_epoch: response.endpoints_epoch,
        partitions_by_user_endpoint: (response.endpoints).map(|all| all.iter().map(listed_endpoint).collect()),
        ..Default::default()
    }
}

async fn ask_coordinator(
    service: &Rc<Service<impl NodePlatform>>,
    client_id: Option<ByteString>,
    peer: &Peer,
    request: StreamsGroupHeartbeatRequest,
) -> Result<StreamsResponse, Failure> {
    let mut heartbeat = heartbeat(request)?;
    heartbeat.member.client_id = client_id.map(String::from).unwrap_or_default();
    heartbeat.member.client_host = format!("/{}", peer.address.ip());
    let user = peer.access.principal();
    let hangup = Arc::clone(&peer.hangup);
    let result = service.router.call(service, 0, move |service| async move {
        let groups = &service.node.coordinator().groups;
        (groups.streams_heartbeat(&service.replication, &user, heartbeat, &hangup)).await
    });
    result.await.map_err(Failure::coordinator_stopping)?.map_err(of_streams)
}

/// Creates a group's internal topics with the rights and the quota of `peer`. The heartbeat does not wait
/// for that, so that a slow quorum ends no session.
fn create_topics(service: &Rc<Service<impl NodePlatform>>, peer: &Peer, group: String, mut topics: Vec<NewTopic>) {
    let ask = Ask::new(service, peer);
    let denied = (topics.iter()).find(|topic| !ask.topic_or_cluster(Operation::Create, &topic.name));
    let mut failure = denied.map(|topic| {
        let user = peer.access.principal();
        format!(
            "{user} needs an ACL that allows Create on the topic {}, or on the cluster",
            topic.name
        )
    });
    if failure.is_some() {
        topics.clear();
    }
    let partitions = |topic: &NewTopic| topic.partitions.unsigned_abs() as usize;
    let excess = peer.quotas.take_excess(service, true, &mut topics, partitions);
    if !excess.items.is_empty() {
        failure = Some(excess.reason.to_string());
    }
    let own = Rc::clone(service);
    service.context.host.spawn(async move {
        let names = Vec::from_iter(topics.iter().map(|topic| topic.name.clone()));
        for (topic, created) in names.iter().zip(create::topics(&own, topics, false).await) {
            match created {
                Ok(_) => tracing::info!(group, topic, "created an internal topic of a streams group"),
                // An earlier attempt has created it in the meantime.
                Err(refusal) if refusal.error == ResponseError::TopicAlreadyExists => {}
                Err(refusal) => _ = failure.get_or_insert(format!("{topic}: {}", refusal.message)),
            }
        }
        let Some(reason) = failure else { return };
        if let Some(before) = own.refused_creations.note() {
            tracing::warn!(
                group,
                reason,
                before,
                "cannot create the internal topics of a streams group"
            );
        }
        // If the group has moved, its next coordinator has the topics tried again.
        let noted = own.router.call(&own, 0, move |service| async move {
            let groups = &service.node.coordinator().groups;
            let note = groups.with(&service.replication, &group, |state, _| {
                state.streams_creation_failed(&group, &reason);
                Ok(())
            });
            _ = note.await;
        });
        _ = noted.await;
    });
}

/// Copies the request's text, so that a member does not keep its whole request in memory.
fn heartbeat(request: StreamsGroupHeartbeatRequest) -> Result<StreamsHeartbeat, Failure> {
    let owned = match (request.active_tasks, request.standby_tasks, request.warmup_tasks) {
        (None, None, None) => None,
        (Some(active), Some(standby), Some(warmup)) => Some(Tasks {
            active: task_ids(active),
            standby: task_ids(standby.into_iter().chain(warmup)),
        }),
        _ => return Err(invalid("a member must send all three lists of tasks, or none")),
    };
    Ok(StreamsHeartbeat {
        member: Heartbeat {
            group: request.group_id.into(),
            member_id: request.member_id.into(),
            member_epoch: request.member_epoch,
            instance_id: request.instance_id.map(String::from),
            rack: request.rack_id.map(String::from),
            rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms != -1),
            ..Heartbeat::default()
        },
        topology: request.topology.map(topology).transpose()?,
        owned,
        process_id: request.process_id.as_deref().map(Arc::from),
        endpoint: request.user_endpoint.map(|endpoint| Endpoint {
            host: endpoint.host.into(),
            port: endpoint.port,
        }),
        tags: request.client_tags.map(pairs),
        offsets: request.task_offsets.map(task_offsets),
        end_offsets: request.task_end_offsets.map(task_offsets),
        endpoints_epoch: request.endpoint_information_epoch,
        shuts_down: request.shutdown_application,
        ..Default::default()
    })
}

fn invalid(reason: &str) -> Failure {
    Failure::new(ResponseError::InvalidRequest, reason)
}

fn topology(sent: message::Topology) -> Result<Arc<Topology>, Failure> {
    let subtopologies = sent.subtopologies.into_iter().map(subtopology);
    let topology = Topology::new(sent.epoch, subtopologies.collect::<Result<_, _>>()?);
    topology.map(Arc::new).map_err(|error| of_streams(error.into()))
}

fn subtopology(sent: message::Subtopology) -> Result<Subtopology, Failure> {
    let groups = sent.copartition_groups;
    if !sent.source_topic_regex.is_empty() || groups.iter().any(|group| !group.source_topic_regex.is_empty()) {
        return Err(invalid(
            "a streams group cannot read topics by a regular expression: name them, or set group.protocol=classic",
        ));
    }
    let groups = groups.into_iter().map(|group| CopartitionGroup {
        sources: group.source_topics,
        repartition_sources: group.repartition_source_topics,
    });
    Ok(Subtopology {
        id: sent.subtopology_id.into(),
        sources: sent.source_topics.into_iter().map(String::from).collect(),
        changelogs: sent.state_changelog_topics.into_iter().map(topic_spec).collect(),
        repartition_sinks: sent.repartition_sink_topics.into_iter().map(String::from).collect(),
        repartition_sources: sent.repartition_source_topics.into_iter().map(topic_spec).collect(),
        copartition_groups: groups.collect(),
    })
}

fn topic_spec(sent: message::TopicInfo) -> TopicSpec {
    TopicSpec {
        name: sent.name.into(),
        partitions: sent.partitions,
        replication_factor: sent.replication_factor,
        configs: pairs(sent.topic_configs),
    }
}

fn pairs(sent: Vec<message::KeyValue>) -> BTreeMap<String, String> {
    (sent.into_iter().map(|pair| (pair.key.into(), pair.value.into()))).collect()
}

fn task_ids(sent: impl IntoIterator<Item = message::TaskIds>) -> TaskIds {
    let mut ids = TaskIds::new();
    for one in sent {
        ids.entry(one.subtopology_id.into()).or_default().extend(one.partitions);
    }
    ids
}

fn task_offsets(sent: Vec<message::TaskOffset>) -> Arc<[TaskOffset]> {
    let copied = sent.into_iter().map(|task| TaskOffset {
        subtopology: task.subtopology_id.into(),
        partition: task.partition,
        offset: task.offset,
    });
    copied.collect()
}

fn listed_tasks(ids: &TaskIds) -> Vec<message::TaskIds> {
    let listed = ids.iter().map(|(id, partitions)| message::TaskIds {
        subtopology_id: id.as_str().into(),
        partitions: partitions.clone(),
    });
    listed.collect()
}

fn listed_endpoint(entry: &EndpointPartitions) -> message::EndpointToPartitions {
    let of_topic = |(topic, partitions): (&String, &Vec<i32>)| message::TopicPartition {
        topic: topic.as_str().into(),
        partitions: partitions.clone(),
    };
    message::EndpointToPartitions {
        user_endpoint: message::Endpoint {
            host: entry.endpoint.host.as_str().into(),
            port: entry.endpoint.port,
        },
        active_partitions: entry.active.iter().map(of_topic).collect(),
        standby_partitions: entry.standby.iter().map(of_topic).collect(),
    }
}
