//! Creation of topics, for CreateTopics, for automatic creation by Metadata, and for coordinators.

use std::{rc::Rc, sync::Arc};

use millrace_cluster::{
    controller::topics::{self, Defaults, NewTopic},
    metadata::Image,
};
use millrace_engine::host::Host;
use millrace_net::kafka::errors::ResponseError;
use uuid::Uuid;

use super::{
    configs::check_topic,
    repeats::{Named, Repeats},
};
use crate::{
    config::Alterable,
    kafka::{errors::Failure, service::Service},
    node::{
        controller::{create_internal, propose_each},
        services::NodePlatform,
    },
    shard::topics::InternalTopic,
};

/// Name of this module in the log and in `logging.level`.
const LOG_TARGET: &str = "millrace::kafka::create";

/// Id of a created topic, or why it was not created.
pub type Created = Result<Uuid, Failure>;

/// Creates topics, in as few changes of the metadata as possible. With `validate_only` nothing is
/// changed.
pub async fn topics(service: &Rc<Service<impl NodePlatform>>, new: Vec<NewTopic>, validate_only: bool) -> Vec<Created> {
    let mut repeats = Repeats::among(new.iter().map(|t| t.name.clone()));
    let with_id = |topic: NewTopic| (repeats.next(&topic.name), topic, service.context.host.random_id());
    let new = new.into_iter().map(with_id).collect();
    let shared = Arc::clone(&service.context.shared);
    let create = move |defaults: &Defaults, image: &Image, (times, topic, id): &(Named, NewTopic, Uuid)| {
        if *times != Named::Once {
            return Err(Failure::new(ResponseError::InvalidRequest, "Duplicate topic name."));
        }
        let records = topics::create(image, defaults, &Alterable, topic, *id)?;
        check_topic(&shared, image, &topic.name, &records)?;
        Ok((records, *id))
    };
    propose_each(&service.node, new, validate_only, create).await
}

/// Creates a coordinator's topic unless it exists.
///
/// # Errors
/// [`Failure`]: the metadata cannot be changed, or no coordinator has a topic of this name.
pub async fn internal_topic(service: &Rc<Service<impl NodePlatform>>, name: &str) -> Result<(), Failure> {
    let internal = InternalTopic::find(name).ok_or(ResponseError::UnknownTopicOrPartition)?;
    if service.context.view().image.topic(name).is_none() {
        create_internal(&service.node, internal.new_topic(&service.context.settings())).await?;
    }
    Ok(())
}

/// Creates topics with default settings because a client asked for their metadata. Returns those
/// that were refused.
pub async fn automatically(service: &Rc<Service<impl NodePlatform>>, mut names: Vec<String>) -> Vec<(String, Failure)> {
    names.sort_unstable();
    names.dedup();
    let (internal, names): (Vec<_>, Vec<_>) = names.into_iter().partition(|n| InternalTopic::find(n).is_some());
    let mut refused = Vec::new();
    for name in internal {
        if let Err(failure) = internal_topic(service, &name).await {
            refused.push((name, failure));
        }
    }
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
