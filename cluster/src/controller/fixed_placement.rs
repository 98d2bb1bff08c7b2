//! Topics whose replicas stay where an operator has put them.
//!
//! Balancing changes neither their replicas nor their preferred leaders. A replica on a node that is gone or being
//! drained is still replaced, because a missing copy does more harm than a changed placement.

use crate::metadata::{ConfigResource, Image};

/// The topic setting.
pub const SETTING: &str = "replica.placement.fixed";

#[must_use]
pub fn holds(image: &Image, topic: &str) -> bool {
    image.config(&ConfigResource::Topic(topic.to_owned()), SETTING) == Some("true")
}
