//! Common code of the APIs for the offsets of share groups.

use millrace_cluster::group::GroupError;
use millrace_engine::PartitionKey;
use uuid::Uuid;

use crate::{kafka::errors::Failure, shard::view::View};

/// Fails unless `group` can be the id of a share group.
///
/// # Errors
/// INVALID_GROUP_ID if the id is empty.
pub(crate) fn check(group: &str) -> Result<(), Failure> {
    match group.is_empty() {
        true => Err(GroupError::InvalidGroupId.into()),
        false => Ok(()),
    }
}

/// The id of a topic; nil if there is none.
#[must_use]
pub(crate) fn topic_id(view: &View, name: &str) -> Uuid {
    view.image.topic(name).map_or(Uuid::nil(), |topic| topic.id)
}

/// Finds a partition of any node.
///
/// # Errors
/// UNKNOWN_TOPIC_OR_PARTITION if `view` has no such partition.
pub(crate) fn partition(view: &View, topic: &str, index: i32) -> Result<PartitionKey, Failure> {
    let found = (view.image.topic(topic).zip(u32::try_from(index).ok()))
        .filter(|(topic, index)| (*index as usize) < topic.partitions.len());
    found
        .map(|(topic, index)| topic.key(index))
        .ok_or_else(Failure::unknown_partition)
}
