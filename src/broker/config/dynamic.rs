//! Broker settings that are stored in the metadata, and the topic settings that follow from them.
//!
//! As in Kafka, the first of these counts: the topic's own value, the dynamic value of the broker,
//! the dynamic default of the cluster, the broker's static value, and the built-in default.

use millrace_cluster::{
    controller::configs::COMMIT_QUORUM,
    metadata::{ConfigResource, Image, MAJORITY_LEVEL, NodeId},
};

use super::{registry::find_topic_setting, static_settings::StaticSettings, topic_entries::TopicSettings};

/// The value of a broker setting in the metadata: that of `node`, or else that of all brokers.
#[must_use]
pub(crate) fn dynamic_value<'a>(image: &'a Image, node: NodeId, name: &str) -> Option<&'a str> {
    let of = |broker| image.config(&ConfigResource::Broker(broker), name);
    of(Some(node)).or_else(|| of(None))
}

impl StaticSettings {
    /// The settings that a topic without any of its own has on `node`.
    #[must_use]
    pub fn topic_defaults(&self, image: &Image, node: NodeId) -> TopicSettings {
        self.topic_with_defaults(|_| None, |name| dynamic_value(image, node, name))
    }

    /// Whether a topic commits at a majority; without a name, whether topics do by default. The setting is
    /// not in [`TopicSettings`], which other crates construct.
    pub(crate) fn commits_at_majority(&self, image: &Image, topic: Option<&str>) -> bool {
        let own = topic.and_then(|name| image.config(&ConfigResource::Topic(name.into()), COMMIT_QUORUM));
        let of_cluster = || image.config(&ConfigResource::Broker(None), COMMIT_QUORUM);
        let value = (own.or_else(of_cluster)).or_else(|| self.is_set(COMMIT_QUORUM).then(|| self.get(COMMIT_QUORUM)));
        image.feature_level >= MAJORITY_LEVEL && value == Some("majority")
    }
}

impl TopicSettings {
    /// These defaults with a topic's own values. The cost depends only on the number of those,
    /// because a change of a default repeats this for every topic.
    ///
    /// A name or value that this version does not know counts as not set.
    #[must_use]
    pub fn with_own<'a>(&self, own: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        let mut settings = self.clone();
        for (name, value) in own {
            if let Some(value) = find_topic_setting(name).and_then(|entry| entry.check(value).ok()) {
                settings.set(name, &value);
            }
        }
        settings
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use millrace_cluster::metadata::MetadataRecord;

    use super::*;
    use crate::config::Sources;

    #[test]
    fn the_value_set_closest_to_the_topic_counts() {
        let mut sources = Sources::default();
        sources.set("--set", "log.retention.hours", "4").expect("a number");
        let given = sources.finish().expect("valid");
        let of = |broker: Option<i32>, ms: &str| MetadataRecord::Config {
            resource: ConfigResource::Broker(broker.map(NodeId)),
            name: "log.retention.ms".into(),
            value: Some(ms.into()),
        };
        let changed = Image::default().apply(&[of(None, "3"), of(Some(1), "2")]);
        for (image, node, own, ms) in [
            (&Image::default(), 1, None, 4 * 3_600_000),
            (&changed, 2, None, 3),
            (&changed, 1, None, 2),
            (&changed, 1, Some("1"), 1),
            (&changed, 1, Some("of a newer version"), 2),
        ] {
            let own = own.map(|value| ("retention.ms", value)).into_iter();
            let settings = given.topic_defaults(image, NodeId(node)).with_own(own);
            assert_eq!(settings.retention, Some(Duration::from_millis(ms)));
        }
    }
}
