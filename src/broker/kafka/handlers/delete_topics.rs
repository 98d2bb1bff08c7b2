//! DeleteTopics, versions 1 to 6; by id from version 6.

use std::{collections::BTreeSet, rc::Rc, time::Duration};

use bytestring::ByteString;
use millrace_cluster::metadata::{Image, TopicImage};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{DeleteTopicsRequest, DeleteTopicsResponse, delete_topics::DeletableTopicResult},
};
use uuid::Uuid;

use crate::{
    kafka::{
        common::repeats::{Named, Repeats},
        errors::Failure,
        service::{Peer, Service},
    },
    node::{controller::propose_each, services::NodePlatform},
    shard::view::{Guarded, check_unguarded},
    tiering::deletion,
};

/// Longest wait for the restore point of a deletion. Clients give a request 30 s.
const POINT_PATIENCE: Duration = Duration::from_secs(25);
const STILL_CLOSED: &str = "The topic takes no more records, and is deleted once a restore point has them all. \
    `millrace backup list` says what that waits for.";
const REOPENED: &str = "The topic is not deleted, because no restore point keeps all its records. It is still being \
    restored, or its settings have changed or differ between the nodes.";
const WAY_OUT: &str = "To give its records up, set remote.storage.backup=false, or remote.log.copy.disable=true if \
    it is tiered, and delete it again.";

/// Handles a request.
pub(crate) async fn handle(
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
    // A topic, or a retention of restore points, may be newer than this node's metadata.
    let has_store = service.context.settings().remote_storage_url.is_some();
    let is_current = !has_store || service.node.share_store.catch_up().await.is_ok();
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
    let found = given
        .iter()
        .filter_map(|(name, id)| find(&known.image, name.as_deref(), *id).ok());
    let closing = BTreeSet::from_iter(
        found
            .filter(|topic| deletion::needs_point(&service.context, &known.image, topic))
            .map(|topic| topic.id),
    );
    let awaited = closing.clone();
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
        if let Err(guarded @ Guarded::Registry) = check_unguarded(image, topic) {
            return Err(guarded.into());
        }
        if has_store && !(is_current && known.image.topic_by_id(&topic.id).is_some()) {
            return Err(Failure::new(
                ResponseError::RequestTimedOut,
                "This broker's metadata is out of date: try again.",
            ));
        }
        let records = if closing.contains(&topic.id) {
            deletion::close(image, topic.id)
        } else {
            deletion::at_once(image, topic)
        };
        Ok((records, (topic.name.clone(), topic.id)))
    };
    let deleted = propose_each(&service.node, asked, false, delete).await;
    let timeout = u64::try_from(request.timeout_ms)
        .ok()
        .filter(|ms| *ms > 0)
        .map_or(POINT_PATIENCE, Duration::from_millis);
    deletion::wait(&service.context, &awaited, timeout.min(POINT_PATIENCE)).await;
    let responses = given.into_iter().zip(deleted).map(|((name, id), deleted)| {
        let (name, id, failure) = match deleted {
            Ok((name, id)) => (Some(name), id, unfinished(&service.context.view().image, &id)),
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
        error_message: Some(excess.reason.clone()),
    });
    DeleteTopicsResponse {
        throttle_time_ms: excess.pause_ms,
        responses: responses.chain(throttled).collect(),
    }
}

/// Why a topic still exists after its deletion has begun.
fn unfinished(image: &Image, id: &Uuid) -> Option<Failure> {
    image.topic_by_id(id)?;
    Some(if image.closed_topics().contains(id) {
        Failure::new(ResponseError::RequestTimedOut, format!("{STILL_CLOSED} {WAY_OUT}"))
    } else {
        Failure::new(ResponseError::PolicyViolation, format!("{REOPENED} {WAY_OUT}"))
    })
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
