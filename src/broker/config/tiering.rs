//! A topic's settings of tiered storage. They are not in the typed struct, which other crates construct.

use std::time::Duration;

use millrace_cluster::metadata::{ConfigResource, Image, NodeId};

use super::{
    dynamic::dynamic_value,
    registry::{Scope, find_topic_setting},
    static_settings::StaticSettings,
    value,
};

/// The topic setting that turns tiered storage on.
pub(super) const ENABLE: &str = "remote.storage.enable";
/// The value of `local.retention.*` that stands for `retention.*`.
pub(super) const AS_TOTAL: i64 = -2;
/// The value of `remote.copy.lag.*` that stands for the local retention.
const AS_LOCAL: i64 = -1;

/// The settings of a topic. `None` is no limit.
///
/// Records are uploaded once either lag is reached. At least one of the two is set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct TopicTiering {
    pub(crate) is_copy_disabled: bool,
    pub(crate) local_retention: Option<Duration>,
    pub(crate) local_retention_bytes: Option<u64>,
    pub(crate) copy_lag: Option<Duration>,
    pub(crate) copy_lag_bytes: Option<u64>,
}

/// Whether a topic has `remote.storage.enable=true`.
pub(crate) fn is_tiered(image: &Image, topic: &str) -> bool {
    image.config(&ConfigResource::Topic(topic.into()), ENABLE) == Some("true")
}

impl StaticSettings {
    /// The settings that a topic has on `node`.
    pub(crate) fn topic_tiering(&self, image: &Image, node: NodeId, topic: &str) -> TopicTiering {
        let resource = ConfigResource::Topic(topic.into());
        let text = |name| self.topic_value(image, node, &resource, name);
        let limit = |name, alias: i64, meant: Option<u64>| match value::read::<i64>(name, text(name)) {
            number if number == alias => meant,
            number => u64::try_from(number).ok(),
        };
        let total = |name| u64::try_from(value::read::<i64>(name, text(name))).ok();
        let local_ms = limit("local.retention.ms", AS_TOTAL, total("retention.ms"));
        let local_bytes = limit("local.retention.bytes", AS_TOTAL, total("retention.bytes"));
        let lag_bytes = limit("remote.copy.lag.bytes", AS_LOCAL, local_bytes);
        // Without any limit nothing would ever be uploaded. Kafka uploads at once then.
        let lag_ms = limit("remote.copy.lag.ms", AS_LOCAL, local_ms).or(lag_bytes.is_none().then_some(0));
        TopicTiering {
            is_copy_disabled: text("remote.log.copy.disable") == "true",
            local_retention: local_ms.map(Duration::from_millis),
            local_retention_bytes: local_bytes,
            copy_lag: lag_ms.map(Duration::from_millis),
            copy_lag_bytes: lag_bytes,
        }
    }

    /// The checked text of a topic's setting on `node`. A value that this version does not know counts as not set.
    pub(super) fn topic_value<'a>(
        &'a self,
        image: &'a Image,
        node: NodeId,
        topic: &ConfigResource,
        name: &str,
    ) -> &'a str {
        let entry = find_topic_setting(name).unwrap_or_else(|| panic!("no topic setting {name}"));
        let own = image.config(topic, name).filter(|value| entry.check(value).is_ok());
        own.unwrap_or_else(|| match entry.scope {
            Scope::Topic { broker: Some(broker) } => self.in_force(broker, |name| dynamic_value(image, node, name)),
            _ => entry.default,
        })
    }
}

#[cfg(test)]
mod tests {
    use millrace_cluster::metadata::MetadataRecord;

    use super::*;
    use crate::config::Sources;

    #[test]
    fn negative_values_stand_for_other_settings_or_for_no_limit() {
        let mut sources = Sources::default();
        for (name, value) in [("log.retention.ms", "900"), ("log.local.retention.bytes", "50")] {
            sources.set("--set", name, value).expect("a setting");
        }
        let given = sources.finish().expect("valid");
        // Local retention and copy lag, each in ms and bytes.
        for (own, expected) in [
            ("", [Some(900), Some(50), Some(0), Some(50)]),
            ("retention.ms=-1", [None, Some(50), Some(0), Some(50)]),
            (
                "local.retention.ms=7 remote.copy.lag.ms=-1 remote.copy.lag.bytes=3",
                [Some(7), Some(50), Some(7), Some(3)],
            ),
            (
                "local.retention.bytes=-2 retention.bytes=80",
                [Some(900), Some(80), Some(0), Some(80)],
            ),
            (
                "local.retention.ms=-1 remote.copy.lag.ms=-1",
                [None, Some(50), None, Some(50)],
            ),
            (
                "local.retention.ms=-1 local.retention.bytes=-1 remote.copy.lag.ms=-1",
                [None, None, Some(0), None],
            ),
        ] {
            let entries = own.split(' ').filter_map(|entry| entry.split_once('='));
            let records = entries.map(|(name, value)| MetadataRecord::Config {
                resource: ConfigResource::Topic("t".into()),
                name: name.into(),
                value: Some(value.into()),
            });
            let image = Image::default().apply(&records.collect::<Vec<_>>());
            let topic = given.topic_tiering(&image, NodeId(1), "t");
            let ms = |time: Option<Duration>| time.map(|time| time.as_millis() as u64);
            let found = [
                ms(topic.local_retention),
                topic.local_retention_bytes,
                ms(topic.copy_lag),
                topic.copy_lag_bytes,
            ];
            assert_eq!(found, expected, "{own}");
        }
    }
}
