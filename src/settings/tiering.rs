//! What a topic's settings of tiered storage amount to.

use std::time::Duration;

use millrace_cluster::metadata::{ConfigResource, Image, SAFE_DEFAULTS_LEVEL};

use super::topic_entries::TopicSettings;

/// The topic setting that turns tiered storage on.
pub(super) const ENABLE: &str = "remote.storage.enable";
/// The topic setting that says whether a topic that is not tiered is backed up.
pub const BACKUP: &str = "remote.storage.backup";
pub(super) const DEFAULT_BACKUP: &str = "log.remote.storage.backup";
/// The value of `local.retention.*` that stands for `retention.*`.
pub(super) const AS_TOTAL: i64 = -2;
/// The value of `remote.copy.lag.*` that stands for the local retention.
const AS_LOCAL: i64 = -1;

/// The settings of a topic. `None` is no limit.
///
/// Records are uploaded once either lag is reached. At least one of the two is set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TopicTiering {
    pub is_copy_disabled: bool,
    pub local_retention: Option<Duration>,
    pub local_retention_bytes: Option<u64>,
    pub copy_lag: Option<Duration>,
    pub copy_lag_bytes: Option<u64>,
}

/// Whether a topic has `remote.storage.enable=true` in an image that need not be the shard's. It has no default.
pub fn is_tiered(image: &Image, topic: &str) -> bool {
    image.config(&ConfigResource::Topic(topic.into()), ENABLE) == Some("true")
}

/// Whether a topic has records that one task of Kafka Streams has sent to another. A job that is restored without
/// them skips them. The names are those of `StreamsResetter.matchesInternalTopicFormat`, except for changelogs.
fn is_in_transit(topic: &str) -> bool {
    let is_subscription = |kind: &str| {
        let Some(name) = topic.strip_suffix("-topic") else {
            return false;
        };
        // A foreign-key join without a name has a number.
        let numbered = name.trim_end_matches(|c: char| c.is_ascii_digit());
        name.ends_with(&format!("-subscription-{kind}"))
            || numbered.ends_with(&format!("-KTABLE-FK-JOIN-SUBSCRIPTION-{}-", kind.to_uppercase()))
    };
    topic.ends_with("-repartition") || is_subscription("registration") || is_subscription("response")
}

/// Whether a topic that is neither tiered nor internal is backed up, in a cluster with a store.
pub fn backs_up(image: &Image, topic: &str, is_compacted: bool) -> bool {
    let own = image.config(&ConfigResource::Topic(topic.into()), BACKUP);
    match own.or(image.config(&ConfigResource::Broker(None), DEFAULT_BACKUP)) {
        Some("true") => true,
        Some("false") => false,
        _ if image.feature_level >= SAFE_DEFAULTS_LEVEL => true,
        // A leader of an older build would delete the backup of any other topic.
        _ => is_compacted || is_in_transit(topic),
    }
}

impl TopicSettings {
    /// `retention.ms` and `retention.bytes`; -1 is no limit.
    pub(super) fn total_retention(&self) -> [i64; 2] {
        let ms = self.retention.map(|time| time.as_millis() as i64);
        let bytes = self.retention_bytes.map(|size| size.0 as i64);
        [ms.unwrap_or(-1), bytes.unwrap_or(-1)]
    }

    pub fn tiering(&self) -> TopicTiering {
        let limit = |number: i64, alias: i64, meant: Option<u64>| match number == alias {
            true => meant,
            false => u64::try_from(number).ok(),
        };
        let [total_ms, total_bytes] = self.total_retention().map(|number| u64::try_from(number).ok());
        let local_ms = limit(self.local_retention_ms, AS_TOTAL, total_ms);
        let local_bytes = limit(self.local_retention_bytes, AS_TOTAL, total_bytes);
        let lag_bytes = limit(self.remote_copy_lag_bytes, AS_LOCAL, local_bytes);
        // Without any limit nothing would ever be uploaded. Kafka uploads at once then.
        let lag_ms = limit(self.remote_copy_lag_ms, AS_LOCAL, local_ms).or(lag_bytes.is_none().then_some(0));
        TopicTiering {
            is_copy_disabled: self.remote_log_copy_disable,
            local_retention: local_ms.map(Duration::from_millis),
            local_retention_bytes: local_bytes,
            copy_lag: lag_ms.map(Duration::from_millis),
            copy_lag_bytes: lag_bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use millrace_cluster::metadata::{MetadataRecord, NodeId};

    use super::*;
    use crate::Sources;

    fn image(level: u16, own: Option<&str>, default: Option<&str>) -> Image {
        let config = |resource, name: &str, value: Option<&str>| MetadataRecord::Config {
            resource,
            name: name.into(),
            value: value.map(Into::into),
        };
        let mut image = Image::default().apply(&[
            config(ConfigResource::Topic("t".into()), BACKUP, own),
            config(ConfigResource::Broker(None), DEFAULT_BACKUP, default),
        ]);
        image.feature_level = level;
        image
    }

    #[test]
    fn only_false_keeps_a_topic_out_of_the_store() {
        for (own, default, expected) in [
            (None, None, true),
            (None, Some("auto"), true),
            (None, Some("false"), false),
            (Some("auto"), Some("false"), true),
            (Some("true"), Some("false"), true),
            (Some("false"), None, false),
        ] {
            let image = image(SAFE_DEFAULTS_LEVEL, own, default);
            assert_eq!(backs_up(&image, "t", false), expected, "{own:?}, {default:?}");
        }
    }

    #[test]
    fn beside_older_builds_the_default_covers_compacted_topics_and_the_records_in_transit_of_streams() {
        let image = image(SAFE_DEFAULTS_LEVEL - 1, None, None);
        for (topic, is_in_transit) in [
            ("app-counts-repartition", true),
            ("app-join-subscription-registration-topic", true),
            ("app-join-subscription-response-topic", true),
            ("app-KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION-0000000006-topic", true),
            ("app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-0000000014-topic", true),
            ("app-subscription-response", false),
            ("orders-topic", false),
            ("repartition", false),
        ] {
            assert_eq!(backs_up(&image, topic, false), is_in_transit, "{topic}");
            assert!(backs_up(&image, topic, true));
        }
    }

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
            let defaults = given.topic_defaults(&Image::default(), NodeId(1));
            let topic = defaults.with_own(entries).tiering();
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
