//! The topic of the built-in schema registry, and the topic settings that belong to the registry.

use crate::metadata::{ConfigResource, Image, MetadataRecord};

/// The name that Confluent's registry, Karapace and Redpanda use too.
pub const TOPIC: &str = "_schemas";
/// The topic setting that leaves [`TOPIC`] to the built-in registry.
pub const MANAGED: &str = "registry.managed";
/// The topic setting that has the lowest id of a new schema.
pub const ID_MIN: &str = "registry.id.min";
/// The topic settings that require schema ids in keys and in values.
pub const VALIDATIONS: [&str; 2] = ["confluent.key.schema.validation", "confluent.value.schema.validation"];

/// Ids that [`skip_ids`] skips at least.
const IDS_SKIPPED_MIN: i64 = 1_000_000;
/// The start of 2026, in seconds since 1970. The seconds since then are valid ids until 2094.
const CLOCK_ORIGIN_S: i64 = 1_767_225_600;

/// Whether only the built-in registry may write to a topic.
#[must_use]
pub fn is_managed(image: &Image, topic: &str) -> bool {
    topic == TOPIC && image.config(&ConfigResource::Topic(TOPIC.into()), MANAGED) == Some("true")
}

/// The value of [`ID_MIN`], or zero.
#[must_use]
pub fn id_min(image: &Image) -> i32 {
    let value = image.config(&ConfigResource::Topic(TOPIC.into()), ID_MIN);
    value.and_then(|value| value.parse().ok()).unwrap_or(0)
}

/// The record that raises [`ID_MIN`] above the ids of records that the topic may have lost. The result follows the
/// clock, so that two restores of one backup do not give out the same ids.
#[must_use]
pub fn skip_ids(image: &Image, now_ms: i64) -> Option<MetadataRecord> {
    let raised = (i64::from(id_min(image)) + IDS_SKIPPED_MIN).max(now_ms / 1_000 - CLOCK_ORIGIN_S);
    is_managed(image, TOPIC).then(|| MetadataRecord::Config {
        resource: ConfigResource::Topic(TOPIC.into()),
        name: ID_MIN.into(),
        value: Some(raised.min(i32::MAX.into()).to_string()),
    })
}

/// What a report says of [`skip_ids`].
pub const SKIPPED_NOTE: &str =
    "_schemas may lack its last schemas, so new ones get much higher ids: see its setting registry.id.min";
