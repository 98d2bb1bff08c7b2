//! What a topic may refuse, or delete at once.
//!
//! Partitions are written in parallel, so lines after a refused one would reach the others. A
//! record that is near a limit of its topic is therefore acknowledged before the next is sent.

use std::ops::Range;

use millrace_cli_common::requests::Cluster;
use millrace_net::kafka::messages::{DescribeConfigsRequest, describe_configs::DescribeConfigsResource};

/// Kafka's resource type for the settings of a topic.
const TOPIC_RESOURCE: i8 = 2;

/// Maximum overhead of a batch with one record, beside its key, value and headers, in bytes.
const BATCH_OVERHEAD: usize = 96;
/// Maximum size of a header's two length fields, in bytes.
const HEADER_OVERHEAD: usize = 8;
/// How far the broker's clock may differ, or move on until it sees a record.
const CLOCK_MARGIN_MS: i64 = 60_000;

/// The years 2001 to 2286 in seconds since 1970. In milliseconds, these are days of 1970.
const SECONDS: Range<i64> = 1_000_000_000..10_000_000_000;
/// The year 2001 in microseconds since 1970.
const MICROSECONDS_MIN: i64 = SECONDS.start * 1_000_000;

/// The parts of a record that a broker checks.
pub(super) struct Shape<'a> {
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
    pub(super) headers: &'a [(&'a [u8], Option<&'a [u8]>)],
    /// How long before now its timestamp is; negative for the future.
    pub(super) age_ms: i64,
}

/// The settings of a topic by which it refuses single records.
pub(super) struct RecordLimits {
    batch_bytes: usize,
    needs_keys: bool,
    past_ms: i64,
    future_ms: i64,
    /// False if the broker replaces the timestamps of records.
    keeps_timestamps: bool,
}

impl RecordLimits {
    /// Kafka's defaults stand in if the user may not read the settings.
    pub(super) fn of(cluster: &mut Cluster, topic: &str) -> Self {
        let request = DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type: TOPIC_RESOURCE,
                resource_name: topic.into(),
                configuration_keys: None,
            }],
            ..Default::default()
        };
        let response = cluster.any().call(4, &request).unwrap_or_default();
        let settings = response.results.iter().flat_map(|result| &result.configs);
        let text = |name: &str| settings.clone().find(|it| &*it.name == name)?.value.as_deref();
        let number = |name: &str| text(name)?.parse::<i64>().ok();
        let keeps_timestamps = text("message.timestamp.type") != Some("LogAppendTime");
        let time_ms = |name: &str, default: i64| match keeps_timestamps {
            true => number(name).unwrap_or(default),
            false => i64::MAX,
        };
        let compressed = number("max.message.bytes").unwrap_or(1_048_588);
        let plain = number("max.decompressed.message.bytes").unwrap_or(i64::MAX);
        Self {
            batch_bytes: usize::try_from(compressed.min(plain)).unwrap_or(0),
            needs_keys: text("cleanup.policy").is_some_and(|policy| policy.contains("compact")),
            past_ms: time_ms("message.timestamp.before.max.ms", i64::MAX),
            future_ms: time_ms("message.timestamp.after.max.ms", 3_600_000),
            keeps_timestamps,
        }
    }

    /// What is probably wrong with a timestamp.
    pub(super) fn timestamp_warning(&self, timestamp_ms: i64) -> Option<&'static str> {
        if !self.keeps_timestamps {
            None
        } else if SECONDS.contains(&timestamp_ms) {
            Some("looks like seconds: in milliseconds it is a time in 1970")
        } else if timestamp_ms >= MICROSECONDS_MIN {
            Some("looks like microseconds or nanoseconds: in milliseconds it is so late that the record never expires")
        } else {
            None
        }
    }

    /// Whether the broker may refuse the record. Only the broker can tell, because compression can
    /// make a large record fit.
    pub(super) fn may_refuse(&self, record: &Shape<'_>) -> bool {
        let len = |field: Option<&[u8]>| field.map_or(0, <[u8]>::len);
        let headers = (record.headers.iter()).map(|(name, value)| HEADER_OVERHEAD + name.len() + len(*value));
        let bytes = BATCH_OVERHEAD + len(record.key) + len(record.value) + headers.sum::<usize>();
        let is_near = |distance_ms: i64, limit_ms: i64| distance_ms > limit_ms - CLOCK_MARGIN_MS.min(limit_ms / 2);
        bytes > self.batch_bytes
            || (self.needs_keys && record.key.is_none())
            || is_near(record.age_ms, self.past_ms)
            || is_near(record.age_ms.saturating_neg(), self.future_ms)
    }
}
