//! What clients may change while the cluster runs, for the controller.

use millrace_cluster::{
    controller::{
        ControllerError,
        configs::{COMMIT_QUORUM, Registry},
        leadership::{MIN_INSYNC, UNCLEAN},
        safe_defaults::AUTO_VOTERS,
    },
    metadata::{ConfigResource, Image, MetadataRecord},
};

use super::{
    kafka_names::{Meaning, meaning},
    static_settings::StaticSettings,
    suggestions,
    tables::{Scope, find_broker_setting, find_group_setting, find_topic_setting},
    tiering::DEFAULT_BACKUP,
    tiering_rules,
};

/// Dynamic settings that cannot be set for one broker. Elections rely on the first two, and a
/// replica that alone is compacted lacks records when it becomes the leader. The others must
/// not change with the leader of a partition or of the quorum.
pub(super) const CLUSTER_WIDE: [&str; 9] = [
    MIN_INSYNC,
    UNCLEAN,
    "log.cleanup.policy",
    COMMIT_QUORUM,
    BACKUP_RETENTION,
    AUTO_VOTERS,
    AUTO_REBALANCE,
    REPLACEMENT_TIMEOUT,
    DEFAULT_BACKUP,
];

pub const BACKUP_RETENTION: &str = "remote.storage.backup.retention.ms";
const AUTO_REBALANCE: &str = "auto.replica.rebalance.enable";
const REPLACEMENT_TIMEOUT: &str = "broker.replacement.timeout.ms";

const COMPACTION_LAGS: [&str; 2] = ["log.cleaner.min.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms"];

/// The registry as the controller uses it.
#[derive(Clone, Copy, Debug)]
pub struct Alterable;

fn invalid(reason: String) -> ControllerError {
    ControllerError::InvalidConfig { reason }
}

/// Kafka's text for an unknown name, and a known one that is similar.
fn unknown(scope: &str, name: &str, suggestion: Option<&str>) -> ControllerError {
    let hint = suggestion.map(|known| match known == name {
        true => " (this setting of Kafka's brokers has no meaning here)".to_owned(),
        false => format!(" (did you mean {known:?}?)"),
    });
    invalid(format!(
        "Unknown {scope} config name: {name}{}",
        hint.unwrap_or_default()
    ))
}

/// The error for a name that is not a broker setting. As in Kafka, names such as
/// `log.retention.hours` are valid only at startup.
fn unknown_to_brokers(name: &str, value: &str) -> ControllerError {
    let Some(Meaning::Alias(alias)) = meaning(name) else {
        return unknown("broker", name, suggestions::for_broker(name));
    };
    let is_dynamic = |ours: &&str| find_broker_setting(ours).is_some_and(|entry| entry.is_dynamic());
    if !alias.of.iter().all(is_dynamic) {
        return needs_restart(name, value);
    }
    let value = (alias.convert)(value).ok().flatten();
    let value = value.map(|value| format!("={value}")).unwrap_or_default();
    let ours: Vec<String> = alias.of.iter().map(|ours| format!("{ours}{value}")).collect();
    invalid(format!(
        "{name} cannot be changed while the broker runs: set {} instead, which overrides it",
        ours.join(" and ")
    ))
}

fn needs_restart(name: &str, value: &str) -> ControllerError {
    invalid(format!(
        "{name} cannot be changed while the broker runs: restart it with --set {name}={value}"
    ))
}

impl Registry for Alterable {
    fn read_topic(&self, name: &str, value: &str) -> Result<String, ControllerError> {
        let entry = find_topic_setting(name).ok_or_else(|| unknown("topic", name, suggestions::for_topic(name)))?;
        entry.check(value).map_err(invalid)
    }

    fn read_broker(&self, name: &str, value: &str) -> Result<String, ControllerError> {
        let entry = find_broker_setting(name).ok_or_else(|| unknown_to_brokers(name, value))?;
        if !entry.is_dynamic() {
            return Err(needs_restart(name, entry.kind.shown(value)));
        }
        entry.check(value).map_err(invalid)
    }

    fn is_cluster_wide(&self, name: &str) -> bool {
        CLUSTER_WIDE.contains(&name)
    }

    fn read_group(&self, name: &str, value: &str) -> Result<String, ControllerError> {
        let entry = find_group_setting(name).ok_or_else(|| unknown("group", name, suggestions::for_group(name)))?;
        entry.check(value).map_err(invalid)
    }

    fn topic_list_default(&self, name: &str) -> Option<String> {
        find_topic_setting(name)
            .filter(|e| e.kind.is_list())
            .map(|e| e.default.to_owned())
    }
}

/// [`Alterable`] with the defaults in force. Appending to a list that is not set starts from those
/// defaults. Starting from the built-in `cleanup.policy` would turn on deletion where the default
/// is `compact`.
#[derive(Clone, Copy, Debug)]
pub struct AlterableWith<'a> {
    pub given: &'a StaticSettings,
    pub image: &'a Image,
}

impl Registry for AlterableWith<'_> {
    fn read_topic(&self, name: &str, value: &str) -> Result<String, ControllerError> {
        Alterable.read_topic(name, value)
    }

    fn read_broker(&self, name: &str, value: &str) -> Result<String, ControllerError> {
        Alterable.read_broker(name, value)
    }

    fn is_cluster_wide(&self, name: &str) -> bool {
        Alterable.is_cluster_wide(name)
    }

    fn read_group(&self, name: &str, value: &str) -> Result<String, ControllerError> {
        Alterable.read_group(name, value)
    }

    fn topic_list_default(&self, name: &str) -> Option<String> {
        let of_broker = match find_topic_setting(name).map(|entry| entry.scope) {
            Some(Scope::Topic { broker: Some(broker) }) => broker,
            Some(_) => return Alterable.topic_list_default(name),
            None => name,
        };
        let entry = find_broker_setting(of_broker).filter(|entry| entry.kind.is_list())?;
        let of_cluster = |name: &str| self.image.config(&ConfigResource::Broker(None), name);
        Some(self.given.in_force(entry.name, of_cluster).to_owned())
    }
}

/// Checks the defaults of topics that brokers have after these records against each other. `given`
/// stands in for the static settings of all brokers.
///
/// # Errors
/// [`ControllerError::InvalidConfig`] if the defaults conflict.
pub fn check_defaults(
    given: &StaticSettings,
    image: &Image,
    records: &[MetadataRecord],
) -> Result<(), ControllerError> {
    tiering_rules::check_default_policy(given, image, records)?;
    tiering_rules::check_default_backup(given, image, records)?;
    let changed = records.iter().find_map(|record| match record {
        MetadataRecord::Config { resource, name, .. } if COMPACTION_LAGS.contains(&&**name) => Some(resource),
        _ => None,
    });
    let Some(ConfigResource::Broker(changed)) = changed else {
        return Ok(());
    };
    let after = image.apply(records);
    let nodes = after.brokers().map(|broker| broker.registration.node);
    for node in nodes.filter(|node| changed.is_none_or(|changed| changed == *node)) {
        let defaults = given.topic_defaults(&after, node);
        let [least, most] = [defaults.min_compaction_lag, defaults.max_compaction_lag].map(|lag| lag.as_millis());
        if least > most {
            let [min, max] = COMPACTION_LAGS;
            return Err(invalid(format!(
                "{min} ({least}) would be greater than {max} ({most}) on broker {node}: change both together"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_checked_and_kept_as_kafka_does() {
        // Answers of Kafka 4.4.0 to CreateTopics; the third column is what its DescribeConfigs
        // reports afterwards.
        for (name, value, kept) in [
            ("unclean.leader.election.enable", "True", Some("true")),
            ("preallocate", " FALSE ", Some("false")),
            ("preallocate", "yes", None),
            ("retention.ms", " 5 ", Some("5")),
            ("retention.ms", "+5", Some("5")),
            ("retention.ms", "-2", None),
            ("retention.ms", "", None),
            ("retention.bytes", "-7", Some("-7")),
            ("compression.type", " zstd ", Some("zstd")),
            ("compression.type", "Zstd", None),
            ("message.timestamp.type", "createtime", None),
            ("min.cleanable.dirty.ratio", "1e-1", Some("1e-1")),
            ("cleanup.policy", "", Some("")),
            ("cleanup.policy", "delete, delete", Some("delete")),
            ("cleanup.policy", "DELETE", None),
            ("cleanup.policy", "delete,", None),
            ("cleanup.policy", ",", None),
            ("compression.gzip.level", "-1", Some("-1")),
            ("compression.gzip.level", "0", None),
            ("compression.gzip.level", "10", None),
            ("compression.lz4.level", "17", Some("17")),
            ("compression.lz4.level", "18", None),
            ("compression.zstd.level", "-131072", Some("-131072")),
            ("compression.zstd.level", "23", None),
            ("remote.storage.enable", "False", Some("false")),
            ("remote.storage.enable", "TRUE", Some("true")),
            ("remote.log.copy.disable", "true", Some("true")),
            ("local.retention.ms", "-2", Some("-2")),
            ("local.retention.ms", "5", Some("5")),
            ("local.retention.bytes", "-3", None),
            ("leader.replication.throttled.replicas", "", Some("")),
            ("leader.replication.throttled.replicas", " * ", Some("*")),
            ("leader.replication.throttled.replicas", "*,*", None),
            ("leader.replication.throttled.replicas", "*,1:2", None),
            ("leader.replication.throttled.replicas", "1:2, 3:4,", Some("1:2,3:4")),
            ("follower.replication.throttled.replicas", "1:2,1:2", Some("1:2,1:2")),
            ("follower.replication.throttled.replicas", "none", None),
            ("follower.replication.throttled.replicas", "1:-2", None),
        ] {
            assert_eq!(
                Alterable.read_topic(name, value).ok().as_deref(),
                kept,
                "{name}={value:?}"
            );
        }
    }

    #[test]
    fn unknown_names_bring_a_similar_one() {
        let refused = Alterable
            .read_topic("retention.sm", "1")
            .expect_err("misspelled")
            .to_string();
        assert!(
            refused.contains(r#"retention.sm (did you mean "retention.ms"?)"#),
            "{refused}"
        );
    }

    #[test]
    fn the_rates_of_the_store_change_at_run_time() {
        for way in ["copy", "fetch"] {
            let name = format!("remote.log.manager.{way}.max.bytes.per.second");
            assert!(Alterable.read_broker(&name, "5").is_ok());
        }
    }

    #[test]
    fn brokers_take_dynamic_settings_only() {
        assert!(Alterable.read_broker("leader.replication.throttled.rate", "5").is_ok());
        let refused = Alterable
            .read_broker("num.partitions", "5")
            .expect_err("static")
            .to_string();
        assert!(refused.contains("restart it with --set num.partitions=5"), "{refused}");
    }
}
