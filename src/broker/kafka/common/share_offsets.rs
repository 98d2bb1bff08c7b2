//! Common code of the APIs for the offsets of share groups.

use std::rc::Rc;

use millrace_cluster::group::GroupError;
use millrace_engine::PartitionKey;
use uuid::Uuid;

use super::topics::catch_up;
use crate::{
    kafka::{errors::Failure, service::Service},
    node::services::NodePlatform,
    shard::view::View,
    share::store::check_enabled,
};

/// Fails unless the cluster has share groups, and `group` can be the id of one.
///
/// # Errors
/// UNSUPPORTED_VERSION if the feature level is too low, or INVALID_GROUP_ID if the id is empty.
pub fn check(view: &View, group: &str) -> Result<(), Failure> {
    check_enabled(&view.image)?;
    match group.is_empty() {
        true => Err(GroupError::InvalidGroupId.into()),
        false => Ok(()),
    }
}

/// Catches up with the quorum if this node's metadata has share groups disabled, because another
/// node may have just raised the feature level.
pub async fn learn_level(service: &Rc<Service<impl NodePlatform>>) {
    if check_enabled(&service.context.view().image).is_err() {
        catch_up(service).await;
    }
}

/// The id of a topic; nil if there is none.
#[must_use]
pub fn topic_id(view: &View, name: &str) -> Uuid {
    view.image.topic(name).map_or(Uuid::nil(), |topic| topic.id)
}

/// Finds a partition of any node.
///
/// # Errors
/// UNKNOWN_TOPIC_OR_PARTITION if `view` has no such partition.
pub fn partition(view: &View, topic: &str, index: i32) -> Result<PartitionKey, Failure> {
    let found = (view.image.topic(topic).zip(u32::try_from(index).ok()))
        .filter(|(topic, index)| (*index as usize) < topic.partitions.len());
    found
        .map(|(topic, index)| topic.key(index))
        .ok_or_else(Failure::unknown_partition)
}
