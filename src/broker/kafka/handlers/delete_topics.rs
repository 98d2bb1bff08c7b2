//! DeleteTopics, versions 1 to 6; by id from version 6.

use std::rc::Rc;

use bytestring::ByteString;
use millrace_cluster::{
    controller::topics,
    metadata::{Image, TopicImage},
};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{DeleteTopicsRequest, DeleteTopicsResponse, delete_topics::DeletableTopicResult},
};
use uuid::Uuid;

use crate::{
    kafka::{
        common::repeats::{Named, Repeats},
        errors::Failure,
        service::{Peer, Service, quotas::TOO_MANY_CHANGES},
    },
    node::{controller::propose_each, services::NodePlatform},
};

/// Handles a request.
pub async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    peer: &Peer,
    request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let mut wanted: Vec<(Option<String>, Uuid)> = if version >= 6 {
        request
            .topics
            .into_iter()
            .map(|t| (t.name.map(|n| n.to_string()), t.topic_id))
            .collect()
    } else {
        request
            .topic_names
            .into_iter()
            .map(|n| (Some(n.to_string()), Uuid::nil()))
            .collect()
    };
    let known = service.context.view();
    let its_partitions = |(name, id): &(Option<String>, Uuid)| {
        find(&known.image, name.as_deref(), *id).map_or(0, |topic| topic.partitions.len())
    };
    let excess = (peer.quotas).take_excess(service, version >= 5, &mut wanted, its_partitions);
    let mut repeats = Repeats::among(wanted.iter().cloned());
    let asked = wanted.into_iter().map(|named| (repeats.next(&named), named));
    let asked: Vec<_> = asked.filter(|(times, _)| *times != Named::Again).collect();
    let given: Vec<_> = asked.iter().map(|(_, named)| named.clone()).collect();
    let is_enabled = service.context.settings().delete_topic_enable;
    let delete = move |_: &_, image: &Image, (times, (name, id)): &(Named, (Option<String>, Uuid))| {
        if *times != Named::Once {
            return Err(Failure::new(
                ResponseError::InvalidRequest,
                "Duplicate topic name or id.",
            ));
        }
        if !is_enabled {
            return Err(Failure::new(
                ResponseError::TopicDeletionDisabled,
                "Topic deletion is disabled: delete.topic.enable is false.",
            ));
        }
        let topic = find(image, name.as_deref(), *id)?;
        Ok((topics::delete(topic.id), (topic.name.clone(), topic.id)))
    };
    let deleted = propose_each(&service.node, asked, false, delete).await;
    let responses = given.into_iter().zip(deleted).map(|((name, id), deleted)| {
        let (name, id, failure) = match deleted {
            Ok((name, id)) => (Some(name), id, None),
            Err(failure) => (name, id, Some(failure)),
        };
        let mut response = DeletableTopicResult {
            name: name.map(ByteString::from),
            ..Default::default()
        };
        if version >= 6 {
            response.topic_id = id;
        }
        if let Some(failure) = failure {
            response.error_code = failure.code();
            if version >= 5 {
                response.error_message = failure.text();
            }
        }
        response
    });
    let throttled = excess.items.into_iter().map(|(name, id)| DeletableTopicResult {
        name: name.map(ByteString::from),
        topic_id: id,
        error_code: ResponseError::ThrottlingQuotaExceeded.code(),
        error_message: Some(ByteString::from_static(TOO_MANY_CHANGES)),
    });
    DeleteTopicsResponse {
        throttle_time_ms: excess.pause_ms,
        responses: responses.chain(throttled).collect(),
    }
}

/// Finds the topic that a request names.
fn find<'a>(image: &'a Image, name: Option<&str>, id: Uuid) -> Result<&'a TopicImage, Failure> {
    let topic = match name {
        Some(_) if !id.is_nil() => {
            return Err(Failure::new(
                ResponseError::InvalidRequest,
                "You may not specify both topic name and topic id.",
            ));
        }
        Some(name) => image.topic(name).ok_or_else(Failure::unknown_partition)?,
        None => image.topic_by_id(&id).ok_or(Failure::new(
            ResponseError::UnknownTopicId,
            "This server does not host this topic ID.",
        ))?,
    };
    Ok(topic)
}
