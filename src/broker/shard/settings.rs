//! Typed settings of the broker, of topics and of groups, as the latest metadata has them.

use millrace_cluster::metadata::mirror::WriteGuard;
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use bytestring::ByteString;
use millrace_cluster::{
    controller::{registry_topic, safe_defaults},
    group::settings::GroupSettings,
    metadata::{ConfigResource, Entries, Image, TopicImage, tier::Role},
};
use millrace_engine::{Offset, PartitionKey, host::Host, log::LogConfig};
use millrace_settings::{BrokerSettings, CleanupPolicy, GroupSources, TopicSettings, TopicTiering, backs_up};

use super::{
    context::Context,
    durability,
    topics::{InternalTopic, REGISTRY_SETTINGS, is_internal},
};

/// What a shard keeps of a topic that is in use.
pub(super) struct KnownTopic {
    settings: Rc<TopicSettings>,
    name: ByteString,
}

/// Typed settings of groups. Only groups with settings in the metadata have an entry, so the
/// metadata's limit also bounds this map.
#[derive(Default)]
pub(super) struct KnownGroups {
    defaults: Option<Arc<GroupSettings>>,
    /// By group id, each with what it was read from.
    configured: BTreeMap<String, (Arc<Entries>, Arc<GroupSettings>)>,
}

impl<H: Host> Context<H> {
    /// Settings of this broker. Read them when they are used: dynamic ones change.
    #[must_use]
    pub fn settings(&self) -> Rc<BrokerSettings> {
        Rc::clone(&self.settings.borrow())
    }

    /// Silence after which a broker of a cluster that is not busy is fenced.
    pub(crate) fn failover_timeout(&self) -> Duration {
        let (given, session) = (&self.shared.static_settings, self.settings().broker_session_timeout);
        match given.is_set("broker.session.timeout.ms") && !given.is_set("broker.failover.timeout.ms") {
            true => session,
            false => self.settings().broker_failover_timeout.min(session),
        }
    }

    /// Settings of a topic.
    #[must_use]
    pub(crate) fn topic_settings(&self, topic: &TopicImage) -> Rc<TopicSettings> {
        if let Some(known) = self.topic_settings.borrow().get(&topic.id) {
            return Rc::clone(&known.settings);
        }
        // The caller's view may be older than the latest one.
        let view = self.view.borrow();
        let resource = ConfigResource::Topic(topic.name.clone());
        let mut settings = self.topic_defaults.borrow().with_own(view.image.configs(&resource));
        if registry_topic::is_managed(&view.image, &topic.name) {
            settings = settings.with_own(REGISTRY_SETTINGS.into_iter());
        }
        if view.image.topic_by_id(&topic.id).is_some() {
            let known = KnownTopic {
                settings: Rc::clone(&settings),
                name: topic.name.as_str().into(),
            };
            self.topic_settings.borrow_mut().insert(topic.id, known);
        }
        settings
    }

    /// A topic's name for a response. This does not allocate while the topic's settings are known.
    pub(crate) fn topic_name(&self, topic: &TopicImage) -> ByteString {
        let known = self.topic_settings.borrow();
        (known.get(&topic.id)).map_or_else(|| topic.name.as_str().into(), |known| known.name.clone())
    }

    /// Settings of a topic that has none of its own.
    #[must_use]
    pub(crate) fn topic_defaults(&self) -> Rc<TopicSettings> {
        Rc::clone(&self.topic_defaults.borrow())
    }

    /// Settings of a group, which need not exist. As long as they do not change this is the same
    /// `Arc`.
    #[must_use]
    pub fn group_settings(&self, group: &str) -> Arc<GroupSettings> {
        let (view, mut known) = (self.view.borrow(), self.group_settings.borrow_mut());
        let read = |own| {
            let sources = GroupSources {
                given: &self.shared.static_settings,
                image: &view.image,
                node: self.shared.node_id,
                own,
            };
            Arc::new(sources.settings())
        };
        let Some(own) = view.image.group_configs(group) else {
            return known.defaults.get_or_insert_with(|| read(None)).clone();
        };
        if let Some((_, settings)) = known.configured.get(group) {
            return settings.clone();
        }
        let settings = read(Some(own));
        (known.configured).insert(group.to_owned(), (Arc::clone(own), settings.clone()));
        settings
    }

    /// Whether a topic is compacted.
    #[must_use]
    pub(crate) fn is_compact(&self, topic: &TopicImage) -> bool {
        let settings = self.topic_settings(topic);
        !is_internal(&topic.name)
            && settings.cleanup_policy.contains(&CleanupPolicy::Compact)
            // One broker may have been started with `compact` as its default.
            && !settings.remote_storage_enable
    }

    /// Whether `remote.storage.backup` asks for a backup of a topic. A tiered topic needs none.
    pub(crate) fn wants_backup(&self, topic: &TopicImage) -> bool {
        !is_internal(&topic.name)
            && !self.topic_settings(topic).remote_storage_enable
            && backs_up(&self.view().image, &topic.name, self.is_compact(topic))
    }

    /// A topic's settings for its uploads. Those of a deleted topic are not delayed.
    pub(crate) fn topic_tiering(&self, topic: &TopicImage) -> TopicTiering {
        let mut tiering = self.topic_settings(topic).tiering();
        if self.is_closed(&topic.id) {
            tiering.copy_lag = Some(Duration::ZERO);
        }
        tiering
    }

    /// What a topic's settings ask of the object store.
    pub(crate) fn tiering_role(&self, topic: &TopicImage) -> Role {
        if self.topic_settings(topic).remote_storage_enable {
            Role::Tier
        } else if self.wants_backup(topic) {
            Role::Backup
        } else {
            Role::Off
        }
    }

    /// Settings of the logs of a topic's partitions.
    pub(super) fn log_config(&self, topic: &TopicImage) -> LogConfig {
        let mut config = self.untiered_log_config(topic);
        // Tiering applies the retention, because records must not go before their upload.
        if self.topic_settings(topic).remote_storage_enable {
            (config.retention_ms, config.retention_bytes) = (-1, -1);
        }
        config
    }

    /// The same, with the retention of both tiers together.
    pub(crate) fn untiered_log_config(&self, topic: &TopicImage) -> LogConfig {
        let settings = self.topic_settings(topic);
        let is_internal = InternalTopic::find(&topic.name).is_some();
        // A copy follows the log start of its source.
        let is_copy = self.write_guard(&topic.id) == Some(WriteGuard::Copy);
        // An empty policy keeps everything, as since Kafka 4.2.
        let has_retention = !is_internal && !is_copy && settings.cleanup_policy.contains(&CleanupPolicy::Delete);
        let ms = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
        LogConfig {
            segment_bytes: settings.segment_bytes.0,
            segment_ms: ms(settings.segment),
            retention_ms: settings.retention.filter(|_| has_retention).map_or(-1, ms),
            retention_bytes: settings
                .retention_bytes
                .filter(|_| has_retention)
                .map_or(-1, |size| size.0 as i64),
            // `replication/default_retention.rs` goes as far as share groups have finished.
            expires_below: if has_retention && !settings.chosen.retention {
                Offset(0)
            } else {
                Offset::MAX
            },
            flush_messages: if is_internal {
                1
            } else {
                durability::flush_messages(&settings)
            },
            flush_ms: ms(settings.flush),
            is_internal,
        }
    }

    /// Drops settings that new metadata may have changed: those of topics with `changed`
    /// partitions, of all topics for `None`. Returns whether a default of topics has changed.
    pub(super) fn update_settings(&self, old: &Image, new: &Image, changed: Option<&BTreeSet<PartitionKey>>) -> bool {
        let mut known = self.topic_settings.borrow_mut();
        match changed {
            Some(changed) => changed.iter().for_each(|key| drop(known.remove(&key.topic))),
            None => known.clear(),
        }
        if !old.shares_group_configs(new) {
            let groups = &mut self.group_settings.borrow_mut().configured;
            groups.retain(|id, (own, _)| new.group_configs(id).is_some_and(|now| Arc::ptr_eq(now, own)));
        }
        let resources = [
            ConfigResource::Broker(Some(self.shared.node_id)),
            ConfigResource::Broker(None),
        ];
        let has_same_defaults = safe_defaults::are_in_force(old) == safe_defaults::are_in_force(new);
        if has_same_defaults && resources.iter().all(|r| old.configs(r).eq(new.configs(r))) {
            return false;
        }
        let (given, node) = (&self.shared.static_settings, self.shared.node_id);
        *self.settings.borrow_mut() = Rc::new(given.broker(|name| given.in_cluster(new, node, name)));
        self.group_settings.take();
        let defaults = given.topic_defaults(new, node);
        let has_changed = defaults != *self.topic_defaults.borrow();
        if has_changed {
            *self.topic_defaults.borrow_mut() = defaults;
            known.clear();
        }
        has_changed
    }
}
