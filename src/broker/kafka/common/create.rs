//! Creation of topics, for CreateTopics, for automatic creation by Metadata, and for coordinators.

use std::{rc::Rc, sync::Arc};

use millrace_cluster::{
    controller::{
        held_names::is_held,
        registry_topic,
        topics::{self, Defaults, NewTopic},
    },
    metadata::{Image, MetadataRecord},
};
use millrace_engine::host::Host;
use millrace_net::kafka::errors::ResponseError;
use millrace_settings::Alterable;
use uuid::Uuid;

use super::{
    configs::check_topic,
    repeats::{Named, Repeats},
};
use crate::{
    kafka::{errors::Failure, service::Service},
    node::{
        controller::{create_internal, propose_each},
        held_names,
        services::NodePlatform,
    },
    shard::{
        context::Shared,
        topics::{InternalTopic, is_written_by_brokers, new_letters_topic},
    },
};

/// Id of a created topic, or why it was not created.
pub type Created = Result<Uuid, Failure>;

/// Creates topics, in as few changes of the metadata as possible. With `validate_only` nothing is
/// changed. A topic with a deleted topic's name waits until the brokers have confirmed that deletion.
pub async fn topics(service: &Rc<Service<impl NodePlatform>>, new: Vec<NewTopic>, validate_only: bool) -> Vec<Created> {
    let mut repeats = Repeats::among(new.iter().map(|t| t.name.clone()));
    let with_id = |topic: NewTopic| Creation {
        times: repeats.next(&topic.name),
        topic,
        id: service.context.host.random_id(),
    };
    let new = new.into_iter().map(with_id).collect();
    let shared = Arc::clone(&service.context.shared);
    let unless_held = move |defaults: &Defaults, image: &Image, creation: &Creation| {
        if is_held(image, &creation.topic.name) {
            return Ok((Vec::new(), Attempt::Held(creation.clone())));
        }
        Ok((
            creation.records(&shared, defaults, image)?,
            Attempt::Created(creation.id),
        ))
    };
    let attempts = propose_each(&service.node, new, validate_only, unless_held).await;
    let held = Vec::from_iter(attempts.iter().filter_map(|attempt| match attempt {
        Ok(Attempt::Held(creation)) => Some(creation.clone()),
        Ok(Attempt::Created(_)) | Err(_) => None,
    }));
    let mut later = Vec::new().into_iter();
    if !held.is_empty() {
        held_names::release(&service.node).await;
        let shared = Arc::clone(&service.context.shared);
        let create = move |defaults: &Defaults, image: &Image, creation: &Creation| {
            Ok((creation.records(&shared, defaults, image)?, creation.id))
        };
        later = propose_each(&service.node, held, validate_only, create)
            .await
            .into_iter();
    }
    let result = |attempt: Result<Attempt, Failure>| match attempt? {
        Attempt::Created(id) => Ok(id),
        Attempt::Held(_) => later.next().expect("each item has a result"),
    };
    attempts.into_iter().map(result).collect()
}

/// One topic of a request.
#[derive(Clone)]
struct Creation {
    times: Named,
    topic: NewTopic,
    id: Uuid,
}

/// The outcome of the first attempt at a topic.
enum Attempt {
    Created(Uuid),
    /// A deleted topic holds the name.
    Held(Creation),
}

impl Creation {
    fn records(&self, shared: &Shared, defaults: &Defaults, image: &Image) -> Result<Vec<MetadataRecord>, Failure> {
        if self.times != Named::Once {
            return Err(Failure::new(ResponseError::InvalidRequest, "Duplicate topic name."));
        }
        let mut records = topics::create(image, defaults, &Alterable, &self.topic, self.id)?;
        check_topic(shared, image, &self.topic.name, &records)?;
        records.extend(topics::note_first_epoch(image, &self.topic.name, self.id));
        Ok(records)
    }
}

/// Creates a topic that only brokers write to, unless it exists.
///
/// # Errors
/// [`Failure`]: the metadata cannot be changed, or brokers have no topic of this name.
pub(crate) async fn internal_topic(service: &Rc<Service<impl NodePlatform>>, name: &str) -> Result<(), Failure> {
    if !is_written_by_brokers(name) {
        return Err(ResponseError::UnknownTopicOrPartition.into());
    }
    if service.context.view().image.topic(name).is_none() {
        let settings = service.context.settings();
        let topic = match InternalTopic::find(name) {
            Some(internal) => internal.new_topic(&settings),
            None => new_letters_topic(name, &settings),
        };
        create_internal(&service.node, topic).await?;
    }
    Ok(())
}

/// Creates topics with default settings because a client asked for their metadata. Returns those
/// that were refused.
pub async fn automatically(service: &Rc<Service<impl NodePlatform>>, mut names: Vec<String>) -> Vec<(String, Failure)> {
    names.sort_unstable();
    names.dedup();
    let mut refused = Vec::new();
    // The registry creates its topic with its first change. It would take an ordinary one for another registry's.
    if service.context.settings().registry_listen.is_some()
        && let Some(index) = names.iter().position(|name| name == registry_topic::TOPIC)
    {
        refused.push((
            names.remove(index),
            Failure::from(ResponseError::UnknownTopicOrPartition),
        ));
    }
    let (internal, names): (Vec<_>, Vec<_>) = names.into_iter().partition(|name| is_written_by_brokers(name));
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
            Ok(_) => tracing::info!(topic = name, "created a topic automatically"),
            // Another request has created it in the meantime.
            Err(f) if f.error == ResponseError::TopicAlreadyExists => {}
            Err(failure) => {
                if let Some(before) = service.refused_creations.note() {
                    tracing::warn!(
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
