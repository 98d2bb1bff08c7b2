//! Lookups of topics, for all handlers.

use std::{rc::Rc, sync::Arc};

use millrace_cluster::metadata::TopicImage;
use millrace_net::kafka::errors::ResponseError;
use uuid::Uuid;

use crate::{
    error::MetadataError,
    kafka::{errors::Failure, service::Service},
    node::{controller::CaughtUp, services::NodePlatform},
    shard::view::View,
};

/// The metadata with which to serve a request.
pub(in crate::kafka) struct Lookup {
    pub view: Arc<View>,
    /// An error if a topic of the request is missing, and this node cannot tell whether it exists.
    pub certainty: Result<(), Failure>,
}

impl Lookup {
    /// The error code for `failure`, which is `doubt` instead of an uncertain "unknown topic".
    pub(in crate::kafka) fn code(&self, failure: &Failure, doubt: ResponseError) -> i16 {
        let is_unknown = matches!(
            failure.error,
            ResponseError::UnknownTopicOrPartition | ResponseError::UnknownTopicId
        );
        if is_unknown && self.certainty.is_err() {
            doubt.code()
        } else {
            failure.code()
        }
    }
}

/// If the metadata lacks a topic of a request, this node first catches up with the quorum, because another node may
/// have just created the topic. After a pause of the process, it also waits for the lease's renewal.
pub(in crate::kafka) async fn look_up<'a>(
    service: &Rc<Service<impl NodePlatform>>,
    mut topics: impl Iterator<Item = (&'a str, Uuid)>,
) -> Lookup {
    service.context.wait_for_lease().await;
    let view = service.context.view();
    let is_known = |(name, id): (&str, Uuid)| match id.is_nil() {
        true => view.image.topic(name).is_some(),
        false => view.image.topic_by_id(&id).is_some(),
    };
    if topics.all(is_known) {
        return Lookup {
            view,
            certainty: Ok(()),
        };
    }
    let certainty = require_latest(service).await.map_err(Failure::from);
    let view = service.context.view();
    Lookup { view, certainty }
}

/// As [`look_up`], for requests whose clients ask for metadata after "unknown topic", and do not believe it yet.
pub(crate) async fn view_for<'a>(
    service: &Rc<Service<impl NodePlatform>>,
    topics: impl Iterator<Item = (&'a str, Uuid)>,
) -> Arc<View> {
    look_up(service, topics).await.view
}

/// As [`look_up`], for a coordinator's request that fails as a whole.
///
/// # Errors
/// COORDINATOR_NOT_AVAILABLE: a topic is missing, and may exist.
pub(in crate::kafka) async fn certain_view_for<'a>(
    service: &Rc<Service<impl NodePlatform>>,
    topics: impl Iterator<Item = (&'a str, Uuid)>,
) -> Result<Arc<View>, Failure> {
    let Lookup { view, certainty } = look_up(service, topics).await;
    certainty.map_err(|failure| Failure::new(ResponseError::CoordinatorNotAvailable, failure.message))?;
    Ok(view)
}

/// Waits until this node has all metadata that was committed before the call.
pub async fn catch_up(service: &Rc<Service<impl NodePlatform>>) -> CaughtUp {
    let caught_up = (service.router).call(service, 0, |service| async move {
        service.node.coordinator().controller.catch_up(&service.node).await
    });
    // This broker is stopping.
    caught_up.await.unwrap_or(CaughtUp::NoQuorum)
}

/// As [`catch_up`], for an answer that would be false with older metadata, such as "not found".
///
/// # Errors
/// [`MetadataError::NoQuorum`]: this node cannot know whether it has all.
pub(in crate::kafka) async fn require_latest(service: &Rc<Service<impl NodePlatform>>) -> Result<(), MetadataError> {
    match catch_up(service).await {
        CaughtUp::Yes => Ok(()),
        CaughtUp::NotInTime | CaughtUp::NoQuorum => Err(MetadataError::NoQuorum),
    }
}

/// For a list that claims to be complete. With a lease, the metadata is at most as old as that lease.
///
/// # Errors
/// [`MetadataError::NoQuorum`]: this node's metadata may be of any age.
pub(in crate::kafka) async fn require_recent(service: &Rc<Service<impl NodePlatform>>) -> Result<(), MetadataError> {
    service.context.wait_for_lease().await;
    if service.context.has_lease() {
        return Ok(());
    }
    require_latest(service).await
}

/// Finds a topic by its id, or by its name.
///
/// # Errors
/// There is no such topic.
pub fn find<'a>(view: &'a View, name: &str, id: Uuid, by_id: bool) -> Result<&'a Arc<TopicImage>, Failure> {
    Ok(view.find(name, id, by_id)?)
}
