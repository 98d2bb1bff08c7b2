//! Keeps the [`Usage`] of each rule in an image up to date.

use std::sync::Arc;

use uuid::Uuid;

use super::{
    Image, TopicImage,
    record::ConfigResource,
    rules::{self, Rule, Rules, SizeDefaults, SizeSettings, Usage},
};

impl Image {
    /// The rules for prefixes of topic names.
    #[must_use]
    pub fn rules(&self) -> &Rules {
        &self.rules
    }

    /// The topics to which a rule for this prefix applies, by name.
    pub fn ruled_topics(&self, prefix: &str) -> impl Iterator<Item = &Arc<TopicImage>> {
        let later = self.names.range(Arc::<str>::from(prefix)..);
        let with_prefix = later.take_while(move |(name, _)| name.starts_with(prefix));
        (with_prefix.filter(|(name, _)| !rules::is_exempt(name))).map(|(_, id)| &self.by_id[id])
    }

    /// What one partition of a topic may keep; `None` if that has no bound.
    #[must_use]
    pub fn partition_bytes(&self, topic: &str, defaults: SizeDefaults) -> Option<u128> {
        self.size_settings(topic).partition_bytes(defaults)
    }

    fn size_settings(&self, topic: &str) -> SizeSettings {
        let own = self.configs.entries(&ConfigResource::Topic(topic.into()));
        SizeSettings::of(own.map(|own| &**own))
    }

    pub(super) fn set_rule(&mut self, prefix: &str, rule: Rule) {
        let mut usage = Usage::default();
        for topic in self.ruled_topics(prefix) {
            usage.add(self.size_settings(&topic.name), topic.partitions.len());
        }
        let counted = self.rules.get(prefix).map(|ruled| &ruled.usage);
        debug_assert!(
            counted.is_none_or(|counted| *counted == usage),
            "{counted:?} is not the sum {usage:?}"
        );
        self.rules.insert(prefix, rule, usage);
    }

    /// Adds partitions of a topic to the usage of its rules, or subtracts them, with the settings that it has now.
    pub(super) fn count_for_rules(
        &mut self,
        topic: &Uuid,
        partitions: usize,
        count: fn(&mut Usage, SizeSettings, usize),
    ) {
        if let Some(topic) = self.by_id.get(topic).filter(|_| !self.rules.is_empty()) {
            let settings = self.size_settings(&topic.name);
            self.rules
                .count(&topic.name, |usage| count(usage, settings, partitions));
        }
    }
}
