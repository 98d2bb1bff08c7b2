//! OffsetFetch, versions 1 to 10; several groups from version 8 (KIP-709). Null topics mean all.
//! From version 9 a member of a consumer group states its epoch (KIP-848). From version 10 topics
//! are named by id.
//!
//! With `require_stable` (version 7, KIP-447) a partition that has an offset in an open transaction
//! gets UNSTABLE_OFFSET_COMMIT. The request first waits a moment for that transaction's marker.
//!
//! Unlike in Kafka, a group that reads a topic has the offset 0 in partitions that are added to it, and in a new
//! topic of its name.

use std::{rc::Rc, time::Duration};

use bytestring::ByteString;
use millrace_cluster::{
    controller::topics,
    group::{GroupError, classic::Group, offsets::Committed},
    metadata::Image,
};
use millrace_engine::host::Host;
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
    coordinator::groups::unstored_starts,
    kafka::{common::topics::view_for, errors::Failure, service::Service},
    node::services::NodePlatform,
    router::Stopping,
    shard::context::Context,
};

/// Longest wait of a request for markers. They follow EndTxn within milliseconds, while a client
/// that is refused backs off for 100 ms or more. Heartbeats on the same connection wait, too.
const MARKER_WAIT: Duration = Duration::from_millis(250);

/// Topics and partitions; `None` for all.
type Wanted = Option<Vec<(String, Vec<i32>)>>;
/// For each topic: partitions and their committed offsets.
type Found = Vec<(String, Vec<(i32, StoredOffset)>)>;

/// Member id and member epoch of a request.
type Member = (Option<String>, i32);

/// The member of a request that names none.
const NO_MEMBER: Member = (None, -1);

/// What a group has for a partition.
enum StoredOffset {
    Nothing,
    Committed(Committed),
    Unstable,
}

impl StoredOffset {
    fn of(group: Option<&Group>, topic: &str, partition: i32, requires_stable: bool) -> Self {
        if requires_stable && group.is_some_and(|g| g.pending_offsets.contains(topic, partition)) {
            return Self::Unstable;
        }
        let committed = group.and_then(|g| g.offsets.get(topic, partition));
        committed.cloned().map_or(Self::Nothing, Self::Committed)
    }

    /// Offset, leader epoch, metadata and error code of a response.
    fn into_fields(self) -> (i64, i32, Option<ByteString>, i16) {
        let without = |code| (-1, -1, Some(ByteString::new()), code);
        match self {
            Self::Nothing => without(0),
            // Mirrors mark the offsets that they copy with an epoch below -1.
            Self::Committed(c) => (c.offset.0, c.leader_epoch.0.max(-1), Some(c.metadata.into()), 0),
            Self::Unstable => without(ResponseError::UnstableOffsetCommit.code()),
        }
    }
}

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    let host = &service.context.host;
    let stable_by = request.require_stable.then(|| host.uptime() + MARKER_WAIT);
    let marker_wait = || stable_by.map(|until| until.saturating_sub(host.uptime()));
    if version >= 8 {
        let by_id = version >= 10;
        if by_id {
            let topics = request.groups.iter().flat_map(|group| group.topics.iter().flatten());
            view_for(service, topics.map(|t| (t.name.as_str(), t.topic_id))).await;
        }
        let mut groups = Vec::with_capacity(request.groups.len());
        for asked in request.groups {
            let (wanted, unknown) = wanted(&service.context, asked.topics, by_id);
            let member = (asked.member_id.map(String::from), asked.member_epoch);
            let found = fetch(service, asked.group_id.to_string(), member, wanted, marker_wait()).await;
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
    match fetch(service, request.group_id.to_string(), NO_MEMBER, wanted, marker_wait()).await {
        Ok(found) => OffsetFetchResponse {
            topics: old_topics(found, 0),
            ..Default::default()
        },
        // Version 1 has an error code only for partitions.
        Err(failure) => {
            let none = asked
                .into_iter()
                .map(|(t, ps)| (t, ps.into_iter().map(|p| (p, StoredOffset::Nothing)).collect()))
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
    context: &Context<impl Host>,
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
fn add_ids(context: &Context<impl Host>, topics: &mut Vec<OffsetFetchResponseTopics>) {
    let view = context.view();
    topics.retain_mut(|topic| match view.image.topic(&topic.name) {
        Some(image) => {
            topic.topic_id = image.id;
            true
        }
        None => false,
    });
}

/// `marker_wait` is `None` unless stable offsets are required.
async fn fetch(
    service: &Rc<Service<impl NodePlatform>>,
    id: String,
    (member_id, member_epoch): Member,
    wanted: Wanted,
    marker_wait: Option<Duration>,
) -> Result<Found, Failure> {
    service
        .router
        .call(service, 0, move |service| async move {
            let (groups, replication) = (&service.node.coordinator().groups, &service.replication);
            if let Some(topics) = &wanted {
                groups.learn_partitions(&service.context, topics).await?;
            }
            let look = |group: Option<&Group>| {
                match group.map(|group| group.check_fetch(member_id.as_deref(), member_epoch)) {
                    // A share group has no committed offsets.
                    None | Some(Ok(()) | Err(GroupError::GroupNotFound)) => {
                        let mut found = find(group, &wanted, marker_wait.is_some());
                        if let Some(group) = group {
                            let view = service.context.view();
                            if wanted.is_none() {
                                add_recreated(&mut found, &view.image, group);
                            }
                            add_starts(&mut found, &view.image, group);
                        }
                        Ok(found)
                    }
                    Some(Err(error)) => Err(error),
                }
            };
            match marker_wait {
                Some(wait) => {
                    groups
                        .read_stable(replication, &id, wait, |group| is_stable(group, &wanted), look)
                        .await
                }
                None => groups.read(replication, &id, look).await,
            }
        })
        .await
        // Java's consumers know this code, and not that the coordinator is not available.
        .map_err(|Stopping| Failure::from(ResponseError::NotCoordinator))?
        .flatten()
        .map_err(Failure::from)
}

fn is_stable(group: &Group, wanted: &Wanted) -> bool {
    let pending = &group.pending_offsets;
    let are_stable = |(topic, partitions): &(String, Vec<i32>)| !partitions.iter().any(|p| pending.contains(topic, *p));
    pending.is_empty() || wanted.as_ref().is_some_and(|topics| topics.iter().all(are_stable))
}

/// As in Kafka, a request for all partitions gets those that have a committed offset.
fn find(group: Option<&Group>, wanted: &Wanted, requires_stable: bool) -> Found {
    let stored = |topic: &str, partition| (partition, StoredOffset::of(group, topic, partition, requires_stable));
    if let Some(topics) = wanted {
        let of_topic = |(topic, partitions): &(String, Vec<i32>)| {
            (topic.clone(), partitions.iter().map(|p| stored(topic, *p)).collect())
        };
        return topics.iter().map(of_topic).collect();
    }
    let mut all: Found = Vec::new();
    for (topic, partition, _) in group.iter().flat_map(|g| g.offsets.iter()) {
        match all.last_mut() {
            Some((last, list)) if last == topic => list.push(stored(topic, partition)),
            _ => all.push((topic.to_owned(), vec![stored(topic, partition)])),
        }
    }
    all
}

/// Adds all partitions of the re-created topics whose offsets the coordinator has yet to store.
fn add_recreated(all: &mut Found, image: &Image, group: &Group) {
    for topic in group.offsets.recreated(image) {
        let at = all.partition_point(|(name, _)| *name < topic.name);
        if all.get(at).is_none_or(|(name, _)| *name != topic.name) {
            all.insert(at, (topic.name.clone(), Vec::new()));
        }
        let partitions = &mut all[at].1;
        let indexes = topic.enumerate().map(|(_, index, _)| index.cast_signed());
        let lacking = indexes.filter(|index| group.offsets.get(&topic.name, *index).is_none());
        partitions.extend(lacking.map(|index| (index, StoredOffset::Nothing)));
        partitions.sort_by_key(|(index, _)| *index);
    }
}

/// Adds the offsets of added partitions and re-created topics that the coordinator has yet to store.
fn add_starts(found: &mut Found, image: &Image, group: &Group) {
    for (name, partitions) in found {
        let Some(topic) = image.topic(name) else { continue };
        let added = unstored_starts(image, group, topic);
        for (partition, stored) in partitions {
            let starts_at_0 = match stored {
                StoredOffset::Nothing => added.contains(&partition.cast_unsigned()),
                // The offsets of a deleted topic stay for a moment.
                StoredOffset::Committed(committed) => {
                    committed.topic_id.is_some_and(|id| id != topic.id) && topics::is_recreated(image, topic)
                }
                StoredOffset::Unstable => false,
            };
            if starts_at_0 {
                *stored = StoredOffset::Committed(Committed::at_start(topic.id, 0));
            }
        }
    }
}

fn old_topics(found: Found, code: i16) -> Vec<OffsetFetchResponseTopic> {
    found
        .into_iter()
        .map(|(topic, partitions)| OffsetFetchResponseTopic {
            name: ByteString::from(topic),
            partitions: partitions
                .into_iter()
                .map(|(partition_index, stored)| {
                    let (committed_offset, committed_leader_epoch, metadata, error_code) = stored.into_fields();
                    OffsetFetchResponsePartition {
                        partition_index,
                        committed_offset,
                        committed_leader_epoch,
                        metadata,
                        error_code: if code == 0 { error_code } else { code },
                    }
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
                    .map(|(partition_index, stored)| {
                        let (committed_offset, committed_leader_epoch, metadata, error_code) = stored.into_fields();
                        OffsetFetchResponsePartitions {
                            partition_index,
                            committed_offset,
                            committed_leader_epoch,
                            metadata,
                            error_code,
                        }
                    })
                    .collect(),
                ..Default::default()
            })
            .collect(),
        ..group
    }
}
