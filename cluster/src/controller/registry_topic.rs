//! The topic of the built-in schema registry, and the topic settings that belong to the registry.

use crate::metadata::{ConfigResource, Image};

/// The name that Confluent's registry, Karapace and Redpanda use too.
pub const TOPIC: &str = "_schemas";
/// The topic setting that leaves [`TOPIC`] to the built-in registry.
pub const MANAGED: &str = "registry.managed";
/// The topic settings that require schema ids in keys and in values.
pub const VALIDATIONS: [&str; 2] = ["confluent.key.schema.validation", "confluent.value.schema.validation"];

/// Whether only the built-in registry may write to a topic.
#[must_use]
pub fn is_managed(image: &Image, topic: &str) -> bool {
    topic == TOPIC && image.config(&ConfigResource::Topic(TOPIC.into()), MANAGED) == Some("true")
}

/// Whether a topic setting needs [`REGISTRY_LEVEL`](crate::metadata::REGISTRY_LEVEL).
pub(super) fn needs_level(name: &str, value: &str) -> bool {
    value == "true" && (name == MANAGED || VALIDATIONS.contains(&name))
}
