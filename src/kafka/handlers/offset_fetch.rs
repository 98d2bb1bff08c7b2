//! OffsetFetch, versions 1 to 10; several groups from version 8 (KIP-709). Null topics mean all.
//! From version 10 topics are named by id.

use std::rc::Rc;

use bytestring::ByteString;
use millrace_cluster::group::offsets::Committed;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        OffsetFetchRequest, OffsetFetchResponse,
        offset_fetch::{
            OffsetFetchRequestTopics, OffsetFetchResponseGroup, OffsetFetchResponsePartition,
            OffsetFetchResponsePartitions, OffsetFetchResponseTopic, OffsetFetchResponseTopics,
        },
    },
};

use crate::{
    kafka::{common::topics::view_for, errors::Failure, service::Service},
    router::Stopping,
    shard::context::Context,
};

/// Topics and partitions; `None` for all.
type Wanted = Option<Vec<(String, Vec<i32>)>>;
/// For each topic: partitions and their committed offsets.
type Found = Vec<(String, Vec<(i32, Option<Committed>)>)>;

/// Handles a request.
pub async fn handle(service: &Rc<Service>, version: i16, request: OffsetFetchRequest) -> OffsetFetchResponse {
    if version >= 8 {
        let by_id = version >= 10;
        if by_id {
            let topics = request.groups.iter().flat_map(|group| group.topics.iter().flatten());
            view_for(service, topics.map(|t| (t.name.as_str(), t.topic_id))).await;
        }
        let mut groups = Vec::with_capacity(request.groups.len());
        for asked in request.groups {
            let (wanted, unknown) = wanted(&service.context, asked.topics, by_id);
            let found = fetch(service, asked.group_id.to_string(), wanted).await;
            let mut group = answer_group(asked.group_id, found);
            if by_id {
                add_ids(&service.context, &mut group.topics);
            }
            if group.error_code == 0 {
                group.topics.extend(unknown);
            }
            groups.push(group);
        }
        return OffsetFetchResponse {
            groups,
            ..Default::default()
        };
    }
    let wanted: Wanted = request.topics.map(|topics| {
        topics
            .into_iter()
            .map(|t| (t.name.to_string(), t.partition_indexes))
            .collect()
    });
    let asked = wanted.clone().unwrap_or_default();
    match fetch(service, request.group_id.to_string(), wanted).await {
        Ok(found) => OffsetFetchResponse {
            topics: old_topics(found, 0),
            ..Default::default()
        },
        // Version 1 has an error code only for partitions.
        Err(failure) => {
            let none = asked
                .into_iter()
                .map(|(t, ps)| (t, ps.into_iter().map(|p| (p, None)).collect()))
                .collect();
            let response = OffsetFetchResponse {
                topics: old_topics(none, failure.code()),
                ..Default::default()
            };
            if version >= 2 {
                OffsetFetchResponse {
                    error_code: failure.code(),
                    ..response
                }
            } else {
                response
            }
        }
    }
}

/// The topics asked for by their names, and the results of unknown ids.
fn wanted(
    context: &Context,
    topics: Option<Vec<OffsetFetchRequestTopics>>,
    by_id: bool,
) -> (Wanted, Vec<OffsetFetchResponseTopics>) {
    let view = context.view();
    let mut unknown = Vec::new();
    let named = |t: OffsetFetchRequestTopics| {
        if !by_id {
            return Some((t.name.to_string(), t.partition_indexes));
        }
        if let Some(image) = view.image.topic_by_id(&t.topic_id) {
            return Some((image.name.clone(), t.partition_indexes));
        }
        let answers = t.partition_indexes.iter().map(|p| OffsetFetchResponsePartitions {
            partition_index: *p,
            committed_offset: -1,
            error_code: ResponseError::UnknownTopicId.code(),
            ..Default::default()
        });
        unknown.push(OffsetFetchResponseTopics {
            topic_id: t.topic_id,
            partitions: answers.collect(),
            ..Default::default()
        });
        None
    };
    let wanted = topics.map(|topics| topics.into_iter().filter_map(named).collect());
    (wanted, unknown)
}

/// Adds the ids of topics, and drops deleted topics.
fn add_ids(context: &Context, topics: &mut Vec<OffsetFetchResponseTopics>) {
    let view = context.view();
    topics.retain_mut(|topic| match view.image.topic(&topic.name) {
        Some(image) => {
            topic.topic_id = image.id;
            true
        }
        None => false,
    });
}

async fn fetch(service: &Rc<Service>, group: String, wanted: Wanted) -> Result<Found, Failure> {
    service
        .router
        .call(service, 0, move |service| async move {
            service
                .node
                .coordinator()
                .groups
                .read(&service.replication, &group, |group| match wanted {
                    Some(topics) => topics
                        .into_iter()
                        .map(|(topic, partitions)| {
                            let found = partitions
                                .into_iter()
                                .map(|p| (p, group.and_then(|g| g.offsets.get(&topic, p)).cloned()))
                                .collect();
                            (topic, found)
                        })
                        .collect(),
                    None => {
                        let mut all: Found = Vec::new();
                        for (topic, p, committed) in group.iter().flat_map(|g| g.offsets.iter()) {
                            match all.last_mut() {
                                Some((last, list)) if last == topic => list.push((p, Some(committed.clone()))),
                                _ => all.push((topic.to_owned(), vec![(p, Some(committed.clone()))])),
                            }
                        }
                        all
                    }
                })
                .await
        })
        .await
        // Java's consumers know this code, and not that the coordinator is not available.
        .map_err(|Stopping| Failure::from(ResponseError::NotCoordinator))?
        .map_err(Failure::from)
}

fn old_topics(found: Found, code: i16) -> Vec<OffsetFetchResponseTopic> {
    found
        .into_iter()
        .map(|(topic, partitions)| OffsetFetchResponseTopic {
            name: ByteString::from(topic),
            partitions: partitions
                .into_iter()
                .map(|(index, committed)| OffsetFetchResponsePartition {
                    partition_index: index,
                    committed_offset: committed.as_ref().map_or(-1, |c| c.offset.0),
                    committed_leader_epoch: committed.as_ref().map_or(-1, |c| c.leader_epoch.0),
                    metadata: Some(ByteString::from(committed.map_or_else(String::new, |c| c.metadata))),
                    error_code: code,
                })
                .collect(),
        })
        .collect()
}

fn answer_group(id: ByteString, found: Result<Found, Failure>) -> OffsetFetchResponseGroup {
    let group = OffsetFetchResponseGroup {
        group_id: id,
        ..Default::default()
    };
    let found = match found {
        Ok(found) => found,
        Err(failure) => {
            return OffsetFetchResponseGroup {
                error_code: failure.code(),
                ..group
            };
        }
    };
    OffsetFetchResponseGroup {
        topics: found
            .into_iter()
            .map(|(topic, partitions)| OffsetFetchResponseTopics {
                name: ByteString::from(topic),
                partitions: partitions
                    .into_iter()
                    .map(|(index, committed)| OffsetFetchResponsePartitions {
                        partition_index: index,
                        committed_offset: committed.as_ref().map_or(-1, |c| c.offset.0),
                        committed_leader_epoch: committed.as_ref().map_or(-1, |c| c.leader_epoch.0),
                        metadata: Some(ByteString::from(committed.map_or_else(String::new, |c| c.metadata))),
                        ..Default::default()
                    })
                    .collect(),
                ..Default::default()
            })
            .collect(),
        ..group
    }
}
