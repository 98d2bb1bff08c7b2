//! CreateTopics, versions 2 to 7. Responses include the topic id and the effective settings
//! (KIP-525).

use std::rc::Rc;

use bytestring::ByteString;
use millrace_cluster::{
    controller::{configs::Registry as _, topics::NewTopic},
    metadata::{ConfigResource, Image, MetadataRecord},
};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        CreateTopicsRequest, CreateTopicsResponse,
        create_topics::{CreatableTopic, CreatableTopicConfigs, CreatableTopicResult},
    },
};
use millrace_settings::Alterable;
use uuid::Uuid;

use crate::{
    kafka::{
        common::{
            configs::{self, SETTINGS_OF_ONE},
            create::{self, Created},
            repeats::{Named, Repeats},
        },
        errors::Failure,
        service::{Peer, Service, endpoints::nodes_of},
    },
    node::{controller, services::NodePlatform},
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    peer: &Peer,
    mut request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let known = service.context.view();
    let new_partitions = |topic: &CreatableTopic| match (topic.num_partitions, topic.assignments.len()) {
        _ if request.validate_only => 0,
        (-1, 0) => controller::defaults(&service.node, &known.image).partitions.max(1) as usize,
        (count, 0) => count.max(0) as usize,
        (_, assigned) => assigned,
    };
    // A slip such as 1,000 partitions, which a rule refuses, must not lock the client out for as many seconds.
    let charged = |topic: &CreatableTopic| match new_partitions(topic) {
        count if known.image.rules().forbid(&topic.name, count) => 1,
        count => count,
    };
    let excess = (peer.quotas).take_excess(service, version >= 6, &mut request.topics, charged);
    let new: Vec<NewTopic> = request
        .topics
        .iter()
        .map(|t| NewTopic {
            name: t.name.to_string(),
            partitions: t.num_partitions,
            replication_factor: t.replication_factor,
            assignments: t
                .assignments
                .iter()
                .map(|a| (a.partition_index, nodes_of(&known.image, &a.broker_ids)))
                .collect(),
            configs: t
                .configs
                .iter()
                .map(|c| (c.name.to_string(), c.value.as_ref().map(|v| v.to_string())))
                .collect(),
        })
        .collect();
    let results = create::topics(service, new.clone(), request.validate_only).await;
    let view = service.context.view();
    let mut repeats = Repeats::among(new.iter().map(|t| &t.name));
    let defaults = controller::defaults(&service.node, &view.image);
    let image = match request.validate_only {
        true => with_settings(&view.image, new.iter().zip(&results)),
        false => view.image.clone(),
    };
    let room = service.settings_room();
    let made = (request.topics.into_iter())
        .zip(new.iter().zip(results))
        .filter(|(_, (new, _))| repeats.next(&&new.name) != Named::Again);
    let answer = |(asked, (new, result)): (CreatableTopic, (&NewTopic, Result<Uuid, Failure>))| {
        let mut topic = CreatableTopicResult {
            name: asked.name,
            ..Default::default()
        };
        match result {
            Ok(id) => {
                topic.error_message = None;
                if version >= 7 && !request.validate_only {
                    topic.topic_id = id;
                }
                if version >= 5 {
                    topic.num_partitions = match image.topic(&new.name) {
                        Some(created) => created.partitions.len() as i32,
                        None if new.assignments.is_empty() && new.partitions == -1 => defaults.partitions,
                        None => new.partitions.max(new.assignments.len() as i32),
                    };
                    topic.replication_factor = if new.replication_factor == -1 {
                        new.assignments
                            .first()
                            .map_or(defaults.replication_factor, |(_, r)| r.len() as i16)
                    } else {
                        new.replication_factor
                    };
                    let (shared, resource) = (&service.context.shared, ConfigResource::Topic(new.name.clone()));
                    let entries =
                        configs::topic_entries(&shared.static_settings, &image, &resource, Some(shared.node_id));
                    if !room.try_use_more(entries.len() as u64) {
                        topic.configs = None;
                        topic.topic_config_error_code = ResponseError::PolicyViolation.code();
                        return topic;
                    }
                    topic.configs = Some(
                        entries
                            .into_iter()
                            .map(|e| CreatableTopicConfigs {
                                name: ByteString::from_static(e.entry.name),
                                value: Some(ByteString::from(e.value)),
                                config_source: e.source,
                                ..Default::default()
                            })
                            .collect(),
                    );
                }
            }
            Err(Failure { error, message }) => {
                topic.error_code = error.code();
                topic.error_message = Some(ByteString::from(message));
                if version >= 5 {
                    topic.num_partitions = -1;
                    topic.replication_factor = -1;
                    topic.configs = None;
                }
            }
        }
        topic
    };
    let mut topics = service
        .long_responses
        .build(new.len() * SETTINGS_OF_ONE, made, answer)
        .await;
    topics.extend(excess.items.into_iter().map(|topic| CreatableTopicResult {
        name: topic.name,
        error_code: ResponseError::ThrottlingQuotaExceeded.code(),
        error_message: Some(excess.reason.clone()),
        configs: None,
        ..Default::default()
    }));
    CreateTopicsResponse {
        throttle_time_ms: excess.pause_ms,
        topics,
    }
}

/// The metadata with the settings of topics that were only validated, and found valid.
fn with_settings<'a>(image: &Image, topics: impl Iterator<Item = (&'a NewTopic, &'a Created)>) -> Image {
    let valid = topics.filter_map(|(topic, result)| result.as_ref().ok().map(|_| topic));
    let settings = valid.flat_map(|topic| {
        topic.configs.iter().filter_map(|(name, value)| {
            Some(MetadataRecord::Config {
                resource: ConfigResource::Topic(topic.name.clone()),
                name: name.clone(),
                value: Some(Alterable.read_topic(name, value.as_ref()?).ok()?),
            })
        })
    });
    image.apply(&settings.collect::<Vec<_>>())
}
