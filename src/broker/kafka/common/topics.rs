//! Lookups of topics, for all handlers.

use std::{rc::Rc, sync::Arc};

use millrace_cluster::metadata::TopicImage;
use uuid::Uuid;

use crate::{
    error::MetadataError,
    kafka::{errors::Failure, service::Service},
    node::{controller::CaughtUp, services::NodePlatform},
    shard::view::View,
};

/// The metadata with which to serve a request. If it lacks a topic of the request, this node first
/// catches up with the quorum, because another node may have just created the topic. After a pause
/// of the process, it also waits for the lease's renewal.
pub async fn view_for<'a>(
    service: &Rc<Service<impl NodePlatform>>,
    mut topics: impl Iterator<Item = (&'a str, Uuid)>,
) -> Arc<View> {
    service.context.wait_for_lease().await;
    let view = service.context.view();
    let is_known = |(name, id): (&str, Uuid)| match id.is_nil() {
        true => view.image.topic(name).is_some(),
        false => view.image.topic_by_id(&id).is_some(),
    };
    if topics.all(is_known) {
        return view;
    }
    catch_up(service).await;
    service.context.view()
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

/// Finds a topic by its id, or by its name.
///
/// # Errors
/// There is no such topic.
pub fn find<'a>(view: &'a View, name: &str, id: Uuid, by_id: bool) -> Result<&'a Arc<TopicImage>, Failure> {
    Ok(view.find(name, id, by_id)?)
}
