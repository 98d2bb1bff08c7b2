//! The rules of the topic settings that belong to the registry.

use millrace_cluster::{
    controller::{
        ControllerError,
        registry_topic::{self, ID_MIN, MANAGED, TOPIC, VALIDATIONS},
    },
    metadata::{ConfigResource, Image, MetadataRecord},
};
use millrace_settings::StaticSettings;

use crate::shard::topics::REGISTRY_SETTINGS;

const POLICY: &str = "cleanup.policy";

/// Checks the records that create a topic or change its settings. `given` stands in for all brokers.
pub(crate) fn check_settings(
    given: &StaticSettings,
    image: &Image,
    topic: &str,
    records: &[MetadataRecord],
) -> Result<(), ControllerError> {
    let after = (topic == TOPIC).then(|| image.apply(records));
    for record in records {
        let MetadataRecord::Config { name, value, .. } = record else {
            continue;
        };
        let value = value.as_deref();
        let objection = match &after {
            _ if VALIDATIONS.contains(&name.as_str()) => objection_to_validation(given, name, value),
            Some(after) => objection_on_own_topic(image, after, name, value),
            None if name == ID_MIN && value.is_some_and(|id| id != "0") || name == MANAGED && value == Some("true") => {
                Some(format!("{name} is only for the topic {TOPIC}"))
            }
            None => None,
        };
        if let Some(reason) = objection {
            return Err(ControllerError::InvalidConfig { reason });
        }
    }
    Ok(())
}

fn objection_to_validation(given: &StaticSettings, name: &str, value: Option<&str>) -> Option<String> {
    (value == Some("true") && given.broker(|_| None).registry_listen.is_none()).then(|| {
        format!("{name} needs the built-in schema registry: set registry.listen on all brokers, and restart them")
    })
}

/// The topic's own settings apply again once it is taken from the registry, so they must not delete its schemas.
fn objection_on_own_topic(before: &Image, after: &Image, name: &str, value: Option<&str>) -> Option<String> {
    let is_managed = registry_topic::is_managed(after, TOPIC);
    if !is_managed && !registry_topic::is_managed(before, TOPIC) {
        return None;
    }
    let is_compacted = after.config(&ConfigResource::Topic(TOPIC.into()), POLICY) == Some("compact");
    if [MANAGED, POLICY].contains(&name) && !is_compacted {
        return Some(format!(
            "the schema registry's topic must have {POLICY}=compact, or it would lose schemas"
        ));
    }
    if name == MANAGED && is_managed && after.topic(TOPIC).is_some_and(|topic| topic.partitions.len() != 1) {
        return Some(format!(
            "the schema registry's topic must have one partition: delete {TOPIC} if it is unused"
        ));
    }
    let (_, fixed) = REGISTRY_SETTINGS
        .into_iter()
        .find(|(known, _)| is_managed && *known == name)?;
    (value? != fixed).then(|| format!("the schema registry's topic always has {name}={fixed}"))
}
