//! Creation of topics, for CreateTopics and for automatic creation by Metadata.

use std::rc::Rc;

use millrace_cluster::{
    controller::topics::{self, Defaults, NewTopic},
    metadata::Image,
};
use millrace_net::kafka::errors::ResponseError;
use uuid::Uuid;

use super::repeats::{Named, Repeats};
use crate::{
    config::Alterable,
    coordinator::controller::propose_each,
    kafka::{errors::Failure, service::Service},
    shard::topics::OFFSETS_TOPIC,
};

/// Name of this module in the log and in `logging.level`.
const LOG_TARGET: &str = "millrace::kafka::create";

/// Id of a created topic, or why it was not created.
pub type Created = Result<Uuid, Failure>;

/// Creates topics, in as few changes of the metadata as possible. With `validate_only` nothing is
/// changed.
pub async fn topics(service: &Rc<Service>, new: Vec<NewTopic>, validate_only: bool) -> Vec<Created> {
    let mut repeats = Repeats::among(new.iter().map(|t| t.name.clone()));
    let new = new.into_iter().map(|t| (repeats.next(&t.name), t)).collect();
    let create = |defaults: &Defaults, image: &Image, (times, topic): &(Named, NewTopic)| {
        if *times != Named::Once {
            return Err(Failure::new(ResponseError::InvalidRequest, "Duplicate topic name."));
        }
        let id = Uuid::new_v4();
        let records = topics::create(image, defaults, &Alterable, topic, id)?;
        Ok((records, id))
    };
    propose_each(&service.node, new, validate_only, create).await
}

/// Creates topics with default settings because a client asked for their metadata. Returns those
/// that were refused.
pub async fn automatically(service: &Rc<Service>, names: Vec<String>) -> Vec<(String, Failure)> {
    let wants_offsets = names.iter().any(|n| n == OFFSETS_TOPIC);
    let mut refused = Vec::new();
    if wants_offsets {
        let made = service
            .router
            .call(service, 0, |service| async move {
                service
                    .node
                    .coordinator()
                    .groups
                    .create_topic(&service.replication)
                    .await
            })
            .await;
        if let Err(failure) = (made.map_err(Failure::controller_stopping)).and_then(|r| r.map_err(Failure::from)) {
            refused.push((OFFSETS_TOPIC.to_owned(), failure));
        }
    }
    let mut names: Vec<String> = names.into_iter().filter(|n| n != OFFSETS_TOPIC).collect();
    names.sort_unstable();
    names.dedup();
    let new = names
        .iter()
        .map(|name| NewTopic {
            name: name.clone(),
            partitions: -1,
            replication_factor: -1,
            assignments: Vec::new(),
            configs: Vec::new(),
        })
        .collect();
    let results = topics(service, new, false).await;
    for (name, result) in names.into_iter().zip(results) {
        match result {
            Ok(_) => tracing::info!(target: LOG_TARGET, topic = name, "created a topic automatically"),
            // Another request has created it in the meantime.
            Err(f) if f.error == ResponseError::TopicAlreadyExists => {}
            Err(failure) => {
                if let Some(before) = service.refused_creations.note() {
                    tracing::warn!(
                        target: LOG_TARGET,
                        topic = name,
                        reason = failure.message,
                        before,
                        "cannot create a topic automatically"
                    );
                }
                refused.push((name, failure));
            }
        }
    }
    refused
}
