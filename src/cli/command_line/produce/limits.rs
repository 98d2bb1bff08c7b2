//! What a topic may refuse.
//!
//! Partitions are written side by side, so lines after a refused one would reach the others. A
//! record that is near a limit of its topic is therefore acknowledged before the next is sent.

use crate::{
    cli::command_line::config::{self, Kind},
    client::Cluster,
};

/// The most that a batch of one record takes beside its key, value and headers, bytes.
const BATCH_OVERHEAD: usize = 96;
/// The most that the two lengths of a header take, bytes.
const HEADER_OVERHEAD: usize = 8;
/// How far the broker's clock may differ, or move on until it sees a record.
const CLOCK_MARGIN_MS: i64 = 60_000;

/// The parts of a record that a broker checks.
pub(super) struct Shape<'a> {
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
    pub(super) headers: &'a [(&'a [u8], Option<&'a [u8]>)],
    /// How long before now its timestamp is; negative for the future.
    pub(super) age_ms: i64,
}

/// The settings of a topic by which it refuses single records.
pub(super) struct Limits {
    batch_bytes: usize,
    needs_keys: bool,
    past_ms: i64,
    future_ms: i64,
}

impl Limits {
    /// Kafka's defaults stand in if the user may not read the settings.
    pub(super) fn of(cluster: &mut Cluster, topic: &str) -> Self {
        let settings = config::describe(cluster, Kind::Topic, topic).unwrap_or_default();
        let text = |name: &str| settings.iter().find(|it| it.name == name)?.value.as_deref();
        let number = |name: &str| text(name)?.parse::<i64>().ok();
        let time_ms = |name: &str, default: i64| match text("message.timestamp.type") {
            Some("LogAppendTime") => i64::MAX,
            _ => number(name).unwrap_or(default),
        };
        let compressed = number("max.message.bytes").unwrap_or(1_048_588);
        let plain = number("max.decompressed.message.bytes").unwrap_or(i64::MAX);
        Self {
            batch_bytes: usize::try_from(compressed.min(plain)).unwrap_or(0),
            needs_keys: text("cleanup.policy").is_some_and(|policy| policy.contains("compact")),
            past_ms: time_ms("message.timestamp.before.max.ms", i64::MAX),
            future_ms: time_ms("message.timestamp.after.max.ms", 3_600_000),
        }
    }

    /// Whether the broker may refuse the record. It decides: compression can make a large one fit.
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
