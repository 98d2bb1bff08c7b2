//! The entries of the folder `set-aside`, as the overview lists them.

use std::rc::Rc;

use millrace_broker::kafka::{
    common::set_aside::{Listed, Listing},
    service::Service,
};
use millrace_cluster::access::acl::{Operation, ResourceType};
use serde::Serialize;

use super::{context::Console, viewer::Viewer};

#[derive(Serialize)]
pub(super) struct SetAsideRow<'a> {
    pub node: i32,
    #[serde(flatten)]
    pub listed: &'a Listed,
}

/// The viewer needs the right of `millrace set-aside list`, and must be allowed to see the topic's name.
pub(super) fn is_visible(viewer: &Viewer, entry: &Listed) -> bool {
    viewer.sees_node_settings() && viewer.may(Operation::Describe, ResourceType::Topic, &entry.topic)
}

/// The number of all entries of this node, and those that the viewer may see.
pub(super) async fn of_node(console: &Console, viewer: &Viewer) -> Listing {
    let list = |service: Rc<Service>| async move { Listing::of_node(&service.context).ok() };
    let mut listing = console.on_shard(0, list).await.ok().flatten().unwrap_or_default();
    listing.entries.retain(|entry| is_visible(viewer, entry));
    listing
}
