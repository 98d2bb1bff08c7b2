//! What clients may change while the cluster runs, for the controller.

use millrace_cluster::controller::{ControllerError, configs::Registry};

use super::{
    registry::{find_broker_setting, find_group_setting, find_topic_setting},
    suggestions,
};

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

impl Registry for Alterable {
    fn read_topic(&self, name: &str, value: &str) -> Result<String, ControllerError> {
        let entry = find_topic_setting(name).ok_or_else(|| unknown("topic", name, suggestions::for_topic(name)))?;
        entry.check(value).map_err(invalid)
    }

    fn read_broker(&self, name: &str, value: &str) -> Result<String, ControllerError> {
        let entry = find_broker_setting(name).ok_or_else(|| unknown("broker", name, suggestions::for_broker(name)))?;
        if !entry.is_dynamic() {
            let value = entry.kind.shown(value);
            return Err(invalid(format!(
                "{name} cannot be changed while the broker runs: restart it with --set {name}={value}"
            )));
        }
        entry.check(value).map_err(invalid)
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
            ("remote.storage.enable", "true", None),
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
    fn what_would_change_retention_if_it_were_ignored_is_refused() {
        let refused = Alterable.read_topic("remote.storage.enable", "true");
        let refused = refused.expect_err("it would move records away").to_string();
        assert!(refused.contains("not supported yet"), "{refused}");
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
    fn brokers_take_dynamic_settings_only() {
        assert!(Alterable.read_broker("leader.replication.throttled.rate", "5").is_ok());
        let refused = Alterable
            .read_broker("num.partitions", "5")
            .expect_err("static")
            .to_string();
        assert!(refused.contains("restart it with --set num.partitions=5"), "{refused}");
    }
}
