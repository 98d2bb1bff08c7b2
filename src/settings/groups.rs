//! The effective settings of a group: its own, within the broker's bounds, and else the broker's.

use std::{borrow::Cow, ops::RangeInclusive, sync::Arc};

use millrace_cluster::{
    group::{
        assignors::Assignor,
        settings::{
            ConsumerSettings, DeadLetterSettings, GroupSettings, IsolationLevel, MigrationPolicy, OffsetReset,
            ShareSettings, StreamsSettings,
        },
    },
    metadata::{Entries, Image, NodeId, SAFE_DEFAULTS_LEVEL},
    share::partition::Waits,
};

use super::{
    choices::{GroupAssignor, GroupMigration},
    dynamic::dynamic_value,
    group_entries::{
        DEAD_LETTER_COPY, DEAD_LETTER_SOURCES, DEAD_LETTER_TOPIC, OFFSET_RESET, STANDBYS, STANDBYS_MAX, bounds_of,
    },
    static_settings::StaticSettings,
    tables::{Scope, SettingRow, find_group_setting},
    value::{self, Value},
};

const LETTERS_PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";

/// Session timeout and heartbeat interval of each type of group.
const TIMINGS: [[&str; 2]; 3] = [
    ["consumer.session.timeout.ms", "consumer.heartbeat.interval.ms"],
    ["share.session.timeout.ms", "share.heartbeat.interval.ms"],
    ["streams.session.timeout.ms", "streams.heartbeat.interval.ms"],
];

/// All that the settings of one group depend on.
#[derive(Clone, Copy)]
pub struct GroupSources<'a> {
    /// The broker's static settings.
    pub given: &'a StaticSettings,
    /// The metadata, for the broker's dynamic settings.
    pub image: &'a Image,
    /// The broker.
    pub node: NodeId,
    /// The group's own settings, if it has any.
    pub own: Option<&'a Entries>,
}

impl<'a> GroupSources<'a> {
    /// The typed settings.
    #[must_use]
    pub fn settings(self) -> GroupSettings {
        let broker = self.given.broker(|name| self.dynamic(name));
        let [consumer, share, _] = self.timings();
        let assignors = broker.group_consumer_assignors.iter().map(|assignor| match assignor {
            GroupAssignor::Uniform => Assignor::Uniform,
            GroupAssignor::Range => Assignor::Range,
        });
        let dead_letters = self.read::<Option<String>>(DEAD_LETTER_TOPIC);
        GroupSettings {
            consumer: ConsumerSettings {
                session_timeout_ms: consumer.0,
                heartbeat_interval_ms: consumer.1,
                assignment_interval_ms: self.read("consumer.assignment.interval.ms"),
                max_size: broker.group_consumer_max_size,
                assignors: assignors.collect(),
                migration_policy: match broker.group_consumer_migration_policy {
                    GroupMigration::Bidirectional => MigrationPolicy::Bidirectional,
                    GroupMigration::Upgrade => MigrationPolicy::Upgrade,
                    GroupMigration::Downgrade => MigrationPolicy::Downgrade,
                    GroupMigration::Disabled => MigrationPolicy::Disabled,
                },
                regex_refresh_interval_ms: broker.group_consumer_regex_refresh_interval_ms,
            },
            share: ShareSettings {
                session_timeout_ms: share.0,
                heartbeat_interval_ms: share.1,
                assignment_interval_ms: self.read("share.assignment.interval.ms"),
                max_size: broker.group_share_max_size,
                record_lock_duration_ms: self.read("share.record.lock.duration.ms"),
                delivery_count_limit: self.read("share.delivery.count.limit"),
                partition_max_record_locks: self.read("share.partition.max.record.locks"),
                auto_offset_reset: OffsetReset::parse(&self.read::<String>(OFFSET_RESET)).expect("a checked value"),
                isolation_level: match self.read::<String>("share.isolation.level").as_str() {
                    "read_committed" => IsolationLevel::ReadCommitted,
                    _ => IsolationLevel::ReadUncommitted,
                },
                renew_acknowledge_enable: self.read("share.renew.acknowledge.enable"),
                dead_letters: dead_letters.map(|topic| DeadLetterSettings {
                    topic_prefix: self.letters_prefix(&topic).to_owned(),
                    topic,
                    copy_record: self.read(DEAD_LETTER_COPY),
                    auto_create_topic: broker.errors_deadletterqueue_auto_create_topics_enable,
                }),
            },
            waits: self.waits(),
            streams: Arc::new(self.streams()),
        }
    }

    /// Whether the broker's prefix for dead-letter topics may follow a dot. A team's rights end at its own prefix, so
    /// it could not use `dlq.` otherwise. A prefix that an operator has chosen holds to the letter.
    fn nests_letters_prefix(self) -> bool {
        self.image.feature_level >= SAFE_DEFAULTS_LEVEL && !self.given.is_set(LETTERS_PREFIX)
    }

    /// What a dead-letter topic of this name must begin with.
    fn letters_prefix<'t>(self, topic: &'t str) -> &'t str
    where
        'a: 't,
    {
        let prefix = self.of_broker(LETTERS_PREFIX);
        match topic.find(&format!(".{prefix}")) {
            Some(dot) if self.nests_letters_prefix() => &topic[..dot + 1 + prefix.len()],
            _ => prefix,
        }
    }

    fn timings(self) -> [(i32, i32); 3] {
        TIMINGS.map(|[session, heartbeat]| {
            let (session, heartbeat): (i32, i32) = (self.read(session), self.read(heartbeat));
            // Other brokers can have different defaults from the broker that validated the group's
            // settings.
            (session, if heartbeat < session { heartbeat } else { session / 3 })
        })
    }

    pub fn streams(self) -> StreamsSettings {
        let [_, _, (session_timeout_ms, heartbeat_interval_ms)] = self.timings();
        StreamsSettings {
            session_timeout_ms,
            heartbeat_interval_ms,
            assignment_interval_ms: self.read("streams.assignment.interval.ms"),
            initial_delay_ms: self.read("streams.initial.rebalance.delay.ms"),
            max_size: self.broker_value("group.streams.max.size"),
            standbys: self.read::<usize>(STANDBYS).min(self.broker_value(STANDBYS_MAX)),
            required_tags: self.read("streams.rack.aware.assignment.tags"),
            task_offset_interval_ms: self.read("streams.task.offset.interval.ms"),
            acceptable_recovery_lag: self.read("streams.acceptable.recovery.lag"),
        }
    }

    pub fn waits(self) -> Waits {
        Waits {
            delay_ms: self.read("share.delivery.delay.ms"),
            backoff_ms: self.read("share.retry.backoff.ms"),
            backoff_max_ms: self.read("share.retry.backoff.max.ms"),
        }
    }

    /// The group's own value, brought within this broker's bounds. A value that this version does not
    /// know, as another version on another node may have taken it, counts as not set.
    #[must_use]
    pub fn own_value(self, entry: &SettingRow) -> Option<String> {
        let value = entry.check(self.own?.get(entry.name)?).ok()?;
        Some(match (self.bounds(entry), value.parse::<i32>()) {
            (Some(bounds), Ok(number)) => number.max(*bounds.start()).min(*bounds.end()).to_string(),
            _ => value,
        })
    }

    /// Checks the group's settings of these names against the broker's and each other.
    ///
    /// # Errors
    /// What is wrong, for users.
    pub fn check(self, changed: &[&str]) -> Result<(), String> {
        for entry in changed.iter().filter_map(|name| find_group_setting(name)) {
            let Some(value) = self.own.and_then(|own| own.get(entry.name)) else {
                continue;
            };
            if let (Some(bounds), Some([min, max])) = (self.bounds(entry), bounds_of(entry))
                && !value.parse().is_ok_and(|number: i32| bounds.contains(&number))
            {
                let (name, (least, most)) = (entry.name, bounds.into_inner());
                return Err(format!("{name} must be between {least} ({min}) and {most} ({max})"));
            }
            let standbys_max: usize = self.broker_value(STANDBYS_MAX);
            if entry.name == STANDBYS && !value.parse().is_ok_and(|count: usize| count <= standbys_max) {
                return Err(format!("{STANDBYS} must be at most {standbys_max} ({STANDBYS_MAX})"));
            }
            let prefix = self.letters_prefix(value);
            if entry.name == DEAD_LETTER_TOPIC && !value.is_empty() && !value.starts_with(prefix) {
                let nested =
                    (self.nests_letters_prefix()).then(|| format!(", or have that after a dot: team.{prefix}jobs"));
                return Err(format!(
                    "{DEAD_LETTER_TOPIC} must begin with {prefix:?} ({LETTERS_PREFIX} of the broker){}",
                    nested.unwrap_or_default()
                ));
            }
            if entry.name == DEAD_LETTER_SOURCES && self.image.feature_level < SAFE_DEFAULTS_LEVEL {
                return Err(format!(
                    "{DEAD_LETTER_SOURCES} needs feature level {SAFE_DEFAULTS_LEVEL}: upgrade all nodes, and run \
                     `millrace cluster upgrade`"
                ));
            }
        }
        let is_changed = |names: &[&str; 2]| names.iter().any(|name| changed.contains(name));
        match self.late_heartbeats().find(is_changed) {
            Some([session, heartbeat]) => Err(format!("{heartbeat} must be less than {session}")),
            None => Ok(()),
        }
    }

    /// The names of each pair of session timeout and heartbeat interval with which every member
    /// would expire.
    fn late_heartbeats(self) -> impl Iterator<Item = [&'static str; 2]> {
        (TIMINGS.into_iter()).filter(move |[session, heartbeat]| self.read::<i32>(heartbeat) >= self.read(session))
    }

    fn read<V: Value>(self, name: &str) -> V {
        let entry = find_group_setting(name).unwrap_or_else(|| panic!("no group setting {name}"));
        let default = || match entry.scope {
            Scope::Group { broker: Some(broker) } => self.of_broker(broker).into(),
            _ => entry.default.into(),
        };
        value::read(name, &self.own_value(entry).map_or_else(default, Cow::Owned))
    }

    fn bounds(self, entry: &SettingRow) -> Option<RangeInclusive<i32>> {
        let [min, max] = bounds_of(entry)?.map(|name| self.broker_value(&name));
        Some(min..=max)
    }

    fn broker_value<V: Value>(self, name: &str) -> V {
        value::read(name, self.of_broker(name))
    }

    fn of_broker(self, name: &str) -> &'a str {
        self.given.in_force(name, |name| self.dynamic(name))
    }

    fn dynamic(self, name: &str) -> Option<&'a str> {
        dynamic_value(self.image, self.node, name)
    }
}

/// Checks the broker's defaults for groups against each other, and returns the problems.
pub(super) fn invalid_defaults(given: &StaticSettings) -> Vec<String> {
    let defaults = GroupSources {
        given,
        image: &Image::default(),
        node: NodeId::default(),
        own: None,
    };
    let late = defaults.late_heartbeats().map(|[session, heartbeat]| {
        format!("group.{heartbeat} must be less than group.{session}, so a third of that is used")
    });
    late.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Sources, tables::group_settings};

    type Pairs<'a> = &'a [(&'a str, &'a str)];

    fn with<T>(broker: Pairs<'_>, own: Pairs<'_>, look: impl FnOnce(GroupSources<'_>) -> T) -> T {
        let mut sources = Sources::default();
        for (name, value) in broker {
            sources.set("--set", name, value).expect("tolerated");
        }
        let own = own.iter().map(|(name, value)| (name.to_string(), value.to_string()));
        look(GroupSources {
            given: &sources.finish().expect("valid"),
            image: &Image::default(),
            node: NodeId(1),
            own: Some(&own.collect()),
        })
    }

    #[test]
    fn all_tables_have_the_same_defaults() {
        let mut expected = GroupSettings::default();
        expected.waits.backoff_max_ms = 300_000;
        let defaults: Vec<_> = group_settings().map(|entry| (entry.name, entry.default)).collect();
        for own in [&[][..], &defaults] {
            assert_eq!(with(&[], own, |group| group.settings()), expected);
        }
    }

    #[test]
    fn a_group_has_its_own_settings_within_the_brokers_bounds() {
        let broker = [
            ("group.consumer.session.timeout.ms", "3000"),
            ("group.consumer.migration.policy", "UPGRADE"),
            ("group.consumer.assignors", "range"),
            ("group.share.max.delivery.count.limit", "7"),
            ("errors.deadletterqueue.auto.create.topics.enable", "true"),
        ];
        let own = [
            ("share.delivery.count.limit", "100000"),
            ("share.record.lock.duration.ms", "20000"),
            ("share.isolation.level", "read_uncommitted"),
            ("share.auto.offset.reset", "of a later version"),
            (DEAD_LETTER_TOPIC, "dlq.a"),
        ];
        let expected = GroupSettings {
            consumer: ConsumerSettings {
                session_timeout_ms: 3_000,
                heartbeat_interval_ms: 1_000,
                migration_policy: MigrationPolicy::Upgrade,
                assignors: vec![Assignor::Range],
                ..ConsumerSettings::default()
            },
            share: ShareSettings {
                delivery_count_limit: 7,
                record_lock_duration_ms: 20_000,
                isolation_level: IsolationLevel::ReadUncommitted,
                dead_letters: Some(DeadLetterSettings {
                    topic: "dlq.a".into(),
                    copy_record: false,
                    auto_create_topic: true,
                    topic_prefix: "dlq.".into(),
                }),
                ..ShareSettings::default()
            },
            ..with(&[], &[], |group| group.settings())
        };
        assert_eq!(with(&broker, &own, |group| group.settings()), expected);
    }

    #[test]
    fn only_changed_settings_are_checked() {
        let broker = [("group.share.min.session.timeout.ms", "1000")];
        for (name, value, why) in [
            ("share.delivery.count.limit", "11", "and 10 (group.share.max.delivery"),
            (
                "consumer.session.timeout.ms",
                "44999",
                "45000 (group.consumer.min.session",
            ),
            ("share.session.timeout.ms", "5000", "must be less than share.session"),
            (STANDBYS, "3", "at most 2 (group.streams.max.standby"),
            ("streams.heartbeat.interval.ms", "1", "5000 (group.streams.min"),
            (DEAD_LETTER_TOPIC, "orders", "must begin with \"dlq.\""),
        ] {
            with(&broker, &[(name, value)], |group| {
                let refused = group.check(&[name]).expect_err(name);
                assert!(refused.contains(why), "{refused}");
                assert_eq!(group.check(&["share.isolation.level"]), Ok(()));
            });
        }
    }

    #[test]
    fn broker_settings_that_cannot_apply_are_reported_and_never_stop_a_start() {
        let broker = [
            ("group.consumer.assignors", ""),
            ("group.share.max.size", "1001"),
            ("group.share.heartbeat.interval.ms", "45000"),
        ];
        let (invalid, settings) = with(&broker, &[], |g| (g.given.invalid().to_vec(), g.settings()));
        assert_eq!(invalid.len(), broker.len(), "{invalid:?}");
        assert!(invalid.iter().zip(broker).all(|(why, (name, _))| why.contains(name)));
        assert_eq!(settings.consumer, ConsumerSettings::default());
        assert_eq!(
            (settings.share.max_size, settings.share.heartbeat_interval_ms),
            (200, 15_000)
        );
    }
}
