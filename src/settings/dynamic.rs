//! Broker settings that are stored in the metadata, and the topic settings that follow from them.
//!
//! As in Kafka, the first of these counts: the topic's own value, the dynamic value of the broker,
//! the dynamic default of the cluster, the broker's static value, and the built-in default. A new
//! cluster of three nodes replaces some built-in defaults ([`safe_defaults`]).

use std::rc::Rc;

use millrace_cluster::{
    controller::safe_defaults,
    metadata::{ConfigResource, Image, NodeId},
};

use super::{
    choices::CommitQuorum, static_settings::StaticSettings, tables::find_topic_setting, topic_entries::TopicSettings,
};

/// The value of a broker setting in the metadata: that of `node`, or else that of all brokers.
#[must_use]
pub fn dynamic_value<'a>(image: &'a Image, node: NodeId, name: &str) -> Option<&'a str> {
    let of = |broker| image.config(&ConfigResource::Broker(broker), name);
    of(Some(node)).or_else(|| of(None))
}

impl StaticSettings {
    /// The value that the metadata gives a broker setting on `node`.
    pub fn in_cluster<'a>(&self, image: &'a Image, node: NodeId, name: &str) -> Option<&'a str> {
        dynamic_value(image, node, name).or_else(|| self.safe_default(image, name))
    }

    pub fn safe_default(&self, image: &Image, name: &str) -> Option<&'static str> {
        safe_defaults::value(image, name).filter(|_| !self.is_set(name))
    }

    /// The settings that a topic without any of its own has on `node`.
    #[must_use]
    pub fn topic_defaults(&self, image: &Image, node: NodeId) -> Rc<TopicSettings> {
        let is_set = |name| self.is_set(name) || dynamic_value(image, node, name).is_some();
        let mut defaults = self.topic_with_defaults(|_| None, |name| self.in_cluster(image, node, name));
        defaults.chosen = ChosenRetentions {
            retention: is_set("log.retention.ms"),
            delete_retention: is_set("log.cleaner.delete.retention.ms"),
        };
        Rc::new(defaults)
    }

    /// The text of one of those; `None` if topics have no such setting.
    pub fn topic_default_on<'a>(&'a self, image: &'a Image, node: NodeId, name: &str) -> Option<&'a str> {
        let entry = super::tables::topic_settings().find(|entry| entry.name == name)?;
        Some(self.topic_default(entry.name, |name| self.in_cluster(image, node, name)))
    }
}

/// The retention times that someone has set, for the topic or as a default. Those wait for no group.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct ChosenRetentions {
    pub retention: bool,
    pub delete_retention: bool,
}

impl TopicSettings {
    /// These defaults with a topic's own values. The cost depends only on the number of those,
    /// because a change of a default repeats this for every topic.
    ///
    /// A name or value that this version does not know counts as not set.
    pub fn with_own<'a>(self: &Rc<Self>, own: impl Iterator<Item = (&'a str, &'a str)>) -> Rc<Self> {
        let mut shared = Rc::clone(self);
        for (name, value) in own.filter_map(checked) {
            let settings = Rc::make_mut(&mut shared);
            settings.set(name, &value);
            settings.chosen.retention |= name == "retention.ms";
            settings.chosen.delete_retention |= name == "delete.retention.ms";
        }
        // A dead letter may be all that is left of a job.
        if shared.errors_deadletterqueue_group_enable && !shared.chosen.retention {
            Rc::make_mut(&mut shared).retention = None;
        }
        shared
    }

    /// Whether the topic commits at a majority.
    pub fn commits_at_majority(&self) -> bool {
        self.commit_quorum == CommitQuorum::Majority
    }
}

fn checked<'a>((name, value): (&'a str, &str)) -> Option<(&'a str, String)> {
    Some((name, find_topic_setting(name)?.check(value).ok()?))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use millrace_cluster::metadata::MetadataRecord;

    use super::*;
    use crate::Sources;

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

    #[test]
    fn dead_letters_expire_only_by_a_retention_that_someone_has_set() {
        let given = Sources::default().finish().expect("valid");
        let defaults = given.topic_defaults(&Image::default(), NodeId(1));
        let accepts = ("errors.deadletterqueue.group.enable", "true");
        let retention = |own: &[(&str, &str)]| defaults.with_own(own.iter().copied()).retention;
        assert!(retention(&[]).is_some());
        assert_eq!(retention(&[accepts]), None);
        assert_eq!(
            retention(&[accepts, ("retention.ms", "5")]),
            Some(Duration::from_millis(5))
        );
    }

    #[test]
    fn a_topic_commits_at_a_majority_by_the_closest_value() {
        let mut sources = Sources::default();
        sources.set("--set", "commit.quorum", "majority").expect("a word");
        let given = sources.finish().expect("valid");
        for (of_cluster, own, expected) in [
            (None, None, true),
            (Some("isr"), None, false),
            (Some("isr"), Some("majority"), true),
            (None, Some("isr"), false),
        ] {
            let image = Image::default().apply(&[MetadataRecord::Config {
                resource: ConfigResource::Broker(None),
                name: "commit.quorum".into(),
                value: of_cluster.map(Into::into),
            }]);
            let entries = own.map(|value| ("commit.quorum", value)).into_iter();
            let settings = given.topic_defaults(&image, NodeId(1)).with_own(entries);
            assert_eq!(settings.commits_at_majority(), expected, "{of_cluster:?} {own:?}");
        }
    }
}
