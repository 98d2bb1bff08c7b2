//! The rules of the topic settings that belong to the registry.

use millrace_cluster::{
    controller::{
        ControllerError,
        registry_topic::{MANAGED, TOPIC, VALIDATIONS},
    },
    metadata::{Image, MetadataRecord},
};

use crate::config::StaticSettings;

/// Checks the records that create a topic or change its settings. `given` stands in for all brokers.
pub(crate) fn check_settings(
    given: &StaticSettings,
    image: &Image,
    topic: &str,
    records: &[MetadataRecord],
) -> Result<(), ControllerError> {
    let partitions = || {
        image
            .apply(records)
            .topic(topic)
            .map_or(0, |topic| topic.partitions.len())
    };
    for record in records {
        let MetadataRecord::Config { name, value, .. } = record else {
            continue;
        };
        let reason = match name.as_str() {
            _ if value.as_deref() != Some("true") => continue,
            MANAGED if topic != TOPIC || partitions() != 1 => {
                format!("{MANAGED} is only for the topic {TOPIC}, which must have one partition")
            }
            name if VALIDATIONS.contains(&name) && given.added(|_| None).registry_listen.is_none() => {
                format!(
                    "{name} needs the built-in schema registry: set registry.listen on all brokers, and restart them"
                )
            }
            _ => continue,
        };
        return Err(ControllerError::InvalidConfig { reason });
    }
    Ok(())
}
