//! Metadata, versions 0 to 13. Topics may be created automatically: versions from 4 on ask for it,
//! earlier ones always do.
//!
//! The first response on a connection matters for long: if a partition has no leader in it, or one
//! that other brokers do not know, librdkafka refuses offset queries until its next refresh,
//! minutes later. So the first response, and any that was requested before the client had it, waits
//! until this node has all committed metadata, and until partitions of a dead leader have a new
//! one. Later responses do not wait, and leave out a dead leader: librdkafka would go on sending to
//! it, with growing back-offs (kernel-notes.md#metadata-during-an-election). Without a majority of
//! the quorum no response waits, so that partitions of this node can be read.
//!
//! A broker whose process seems to have died is left out, but listed again for a moment after it
//! was fenced ([`Departures`](crate::kafka::service::endpoints::Departures)).

use std::{
    collections::{BTreeSet, HashMap},
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use bytestring::ByteString;
use millrace_cluster::{
    controller::{ControllerError, topics},
    metadata::{NodeId, TopicImage},
};
use millrace_engine::PartitionKey;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        MetadataRequest, MetadataResponse,
        metadata::{MetadataRequestTopic, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic},
    },
};
use uuid::Uuid;

use crate::{
    kafka::{
        common::{
            create,
            operations::{self, OF_CLUSTERS, OF_TOPICS},
            repeats,
            topics::{catch_up, look_up},
        },
        errors::Failure,
        service::{
            Peer, Service,
            endpoints::{self, Endpoints},
        },
    },
    node::{Node, controller::CaughtUp, services::NodePlatform},
    shard::{topics::is_written_by_brokers, view::View},
};

/// Longest wait of a first response.
const PATIENCE: Duration = Duration::from_secs(2);
/// Time between two checks for a new leader.
const LOOK: Duration = Duration::from_millis(5);
/// About the bytes of a partition in a response.
const PARTITION_BYTES: usize = 32;

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    peer: &Peer,
    request: MetadataRequest,
) -> MetadataResponse {
    let context = &service.context;
    // Version 0 requests all topics with an empty list, later versions with null.
    let all = match &request.topics {
        None => true,
        Some(topics) => version == 0 && topics.is_empty(),
    };
    let may_create = (version < 4 || request.allow_auto_topic_creation) && context.settings().auto_create_topics_enable;
    let mut wanted = request.topics.unwrap_or_default();
    repeats::leave_out(&mut wanted, |t| (t.name.clone(), t.topic_id));
    let named = wanted
        .iter()
        .map(|t| (t.name.as_ref().map_or("", |n| n.as_str()), t.topic_id));
    let until = service.context.now() + PATIENCE;
    let may_wait = peer.is_first_contact && hear_all(service, until).await;
    let (mut view, is_latest) = if peer.is_first_contact {
        (context.view(), may_wait)
    } else {
        let lookup = look_up(service, named).await;
        (lookup.view, lookup.certainty.is_ok())
    };
    let mut refused = HashMap::new();
    if may_create && !all {
        let missing: Vec<String> = wanted
            .iter()
            .filter(|t| t.topic_id.is_nil())
            .filter_map(|t| t.name.as_ref().map(|n| n.to_string()))
            .filter(|name| view.image.topic(name).is_none() && topics::check_name(name).is_ok())
            .collect();
        if !missing.is_empty() {
            refused = create::automatically(service, missing).await.into_iter().collect();
            view = context.view();
        }
    }
    while may_wait
        && service.context.now() < until
        && !context.is_stopping()
        && awaits_election(&service.node, &view, &wanted, all)
    {
        context.sleep(LOOK).await;
        view = context.view();
    }
    let endpoints = service.endpoints_of(peer.listener);
    let suspects = service.node.suspects.borrow().clone();
    let down = endpoints::down(&view.image, &suspects);
    let (of_topics, of_cluster) = (
        request.include_topic_authorized_operations,
        request.include_cluster_authorized_operations,
    );
    let mut topics: Vec<MetadataResponseTopic> = if all {
        let elements = view.image.topics().map(|t| elements_of(t)).sum();
        let describe = |t: &Arc<TopicImage>| describe(&view, &endpoints, &down, t, version);
        service
            .long_responses
            .build(elements, view.image.topics(), describe)
            .await
    } else {
        let known = wanted.iter().filter_map(|t| find(&view, t));
        let elements = known.map(|t| elements_of(t)).sum::<usize>().max(wanted.len());
        let one = |topic| one(&view, &endpoints, &down, topic, version, may_create, &refused);
        service.long_responses.build(elements, wanted, one).await
    };
    if !is_latest {
        // Another node may have created these. Clients ask again after either code.
        let unknown = [ResponseError::UnknownTopicOrPartition, ResponseError::UnknownTopicId].map(|error| error.code());
        let is_denied = |topic: &MetadataResponseTopic| {
            let is_refused = topic
                .name
                .as_ref()
                .is_some_and(|name| refused.contains_key(name.as_str()));
            unknown.contains(&topic.error_code) && !is_refused
        };
        for topic in topics.iter_mut().filter(|topic| is_denied(topic)) {
            topic.error_code = ResponseError::LeaderNotAvailable.code();
        }
    }
    for topic in topics.iter_mut().filter(|_| version >= 8) {
        topic.topic_authorized_operations = operations::told(of_topics, OF_TOPICS);
    }
    if peer.is_local && version >= 9 {
        topics.iter_mut().for_each(|topic| name_cores(service, &view, topic));
    }
    let departures = service.departures.borrow();
    let now = service.context.now();
    let told = endpoints.of_cluster(&view.image, |broker| departures.tell_of(broker, &suspects, now));
    let brokers = told.into_iter().map(|(e, rack)| {
        let mut broker = MetadataResponseBroker {
            node_id: e.id,
            host: ByteString::from(e.host),
            port: i32::from(e.port),
            ..Default::default()
        };
        if version >= 1 {
            broker.rack = rack.map(ByteString::from);
        }
        broker
    });
    let mut response = MetadataResponse {
        brokers: brokers.collect(),
        controller_id: endpoints.coordinator().id,
        topics,
        ..Default::default()
    };
    if version >= 2 {
        response.cluster_id = Some(ByteString::from(view.image.cluster_id.clone()));
    }
    if (8..=10).contains(&version) {
        response.cluster_authorized_operations = operations::told(of_cluster, OF_CLUSTERS);
    }
    response
}

/// The length of a topic in a response, in partitions.
fn elements_of(topic: &TopicImage) -> usize {
    topic.partitions.len() + topic.name.len() / PARTITION_BYTES
}

/// Says which core owns each partition that this node leads, so that a local client can use that
/// core's socket.
fn name_cores(service: &Service<impl NodePlatform>, view: &View, topic: &mut MetadataResponseTopic) {
    let Some(image) = topic.name.as_ref().and_then(|name| view.image.topic(name)) else {
        return;
    };
    for (told, partition) in topic.partitions.iter_mut().zip(image.partitions.iter()) {
        let key = PartitionKey {
            topic: image.id,
            partition: told.partition_index as u32,
        };
        if partition.leader == Some(service.context.shared.node_id)
            && let Some(shard) = view.placement.get(&key)
        {
            told.leader_core = shard.index() as i32;
        }
    }
}

/// Waits until this node has all metadata that was committed before the call. False if it is late,
/// or if there is no quorum.
async fn hear_all(service: &Rc<Service<impl NodePlatform>>, until: Instant) -> bool {
    let heard = async {
        loop {
            match catch_up(service).await {
                CaughtUp::Yes => return true,
                CaughtUp::NoQuorum => return false,
                CaughtUp::NotInTime => {}
            }
        }
    };
    let patience = async {
        service.context.sleep_until(until).await;
        false
    };
    futures_lite::future::or(heard, patience).await
}

/// Whether the leader of a requested partition seems to have died.
fn awaits_election(
    node: &Node<impl NodePlatform>,
    view: &Arc<View>,
    wanted: &[MetadataRequestTopic],
    all: bool,
) -> bool {
    let suspects = node.suspects.borrow();
    if suspects.is_empty() {
        return false;
    }
    let awaits = |t: &TopicImage| {
        t.partitions
            .iter()
            .any(|p| p.leader.is_some_and(|n| suspects.contains(&n)))
    };
    if all {
        return view.image.topics().any(|t| awaits(t));
    }
    wanted.iter().filter_map(|t| find(view, t)).any(|t| awaits(t))
}

fn find<'a>(view: &'a View, topic: &MetadataRequestTopic) -> Option<&'a Arc<TopicImage>> {
    match &topic.name {
        Some(name) if topic.topic_id.is_nil() => view.image.topic(name),
        _ => view.image.topic_by_id(&topic.topic_id),
    }
}

fn one(
    view: &View,
    endpoints: &Endpoints,
    down: &BTreeSet<NodeId>,
    topic: MetadataRequestTopic,
    version: i16,
    may_create: bool,
    refused: &HashMap<String, Failure>,
) -> MetadataResponseTopic {
    let failed = |code: i16, name: Option<ByteString>, id: Uuid| {
        let mut t = MetadataResponseTopic {
            error_code: code,
            name,
            ..Default::default()
        };
        if version >= 10 {
            t.topic_id = id;
        }
        t
    };
    if !topic.topic_id.is_nil() {
        return match view.image.topic_by_id(&topic.topic_id) {
            Some(image) => describe(view, endpoints, down, image, version),
            None => {
                // Up to version 11 the name cannot be null.
                let name = (version < 12).then(ByteString::default);
                failed(ResponseError::UnknownTopicId.code(), name, topic.topic_id)
            }
        };
    }
    let name = topic.name.unwrap_or_default();
    if let Some(image) = view.image.topic(&name) {
        return describe(view, endpoints, down, image, version);
    }
    let code = match refused.get(name.as_str()) {
        Some(failure) if failure.error == ResponseError::InvalidTopicException => failure.code(),
        // The controller cannot create it now. Java's consumers ask again soon only after this
        // code.
        Some(_) => ResponseError::UnknownTopicOrPartition.code(),
        None => match topics::check_name(&name) {
            Err(ControllerError::InvalidTopic { .. }) => ResponseError::InvalidTopicException.code(),
            _ if may_create => ResponseError::LeaderNotAvailable.code(),
            _ => ResponseError::UnknownTopicOrPartition.code(),
        },
    };
    failed(code, Some(name), Uuid::nil())
}

fn describe(
    view: &View,
    endpoints: &Endpoints,
    down: &BTreeSet<NodeId>,
    image: &TopicImage,
    version: i16,
) -> MetadataResponseTopic {
    let partitions = image
        .partitions
        .iter()
        .enumerate()
        .map(|(index, p)| {
            let broker = endpoints.naming(view, image.id, index as u32, p.leader);
            // Without a leader clients soon ask again.
            let leader = (view.image.serving_leader((image, index as u32, p))).filter(|n| !down.contains(n));
            let mut partition = MetadataResponsePartition {
                partition_index: index as i32,
                leader_id: leader.as_ref().map_or(-1, &broker),
                replica_nodes: p.replicas.iter().map(&broker).collect(),
                isr_nodes: p.isr.iter().map(&broker).collect(),
                ..Default::default()
            };
            if leader.is_none() {
                partition.error_code = ResponseError::LeaderNotAvailable.code();
            }
            if version >= 5 {
                partition.offline_replicas = endpoints::offline(&p.replicas, down, &broker);
            }
            if version >= 7 {
                partition.leader_epoch = p.leader_epoch.0;
            }
            partition
        })
        .collect();
    let mut topic = MetadataResponseTopic {
        name: Some(ByteString::from(image.name.clone())),
        is_internal: is_written_by_brokers(&image.name),
        partitions,
        ..Default::default()
    };
    if version >= 10 {
        topic.topic_id = image.id;
    }
    topic
}
