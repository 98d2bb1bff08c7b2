//! Metrics of compaction, over all shards.

use millrace_broker::shard::cleaner_stats::CleanerStats;
use prometheus_client::registry::Unit;

use super::{
    metrics::{Reports, one},
    page::Page,
};

/// Adds the cleaner's metrics. Every shard must have reported, or counters would decrease.
pub(super) fn add(page: &mut Page, reports: &Reports) {
    let all = || reports.iter().flatten().map(|report| &report.cleaner);
    let sum = |value: fn(&CleanerStats) -> u64| all().map(value).sum::<u64>() as f64;
    let max = |value: fn(&CleanerStats) -> f64| all().map(value).fold(0.0, f64::max);
    let counters = [
        (
            "millrace_log_cleaner_passes",
            "Passes of the cleaner that ran to their end.",
            None,
            sum(|s| s.passes),
        ),
        (
            "millrace_log_cleaner_failed_passes",
            "Passes that ended with a storage error or a full disk.",
            None,
            sum(|s| s.failed_passes),
        ),
        (
            "millrace_log_cleaner_read",
            "Bytes that complete passes have read.",
            Some(Unit::Bytes),
            sum(|s| s.read_bytes),
        ),
        (
            "millrace_log_cleaner_written",
            "Bytes that complete passes have written.",
            Some(Unit::Bytes),
            sum(|s| s.written_bytes),
        ),
        (
            "millrace_log_cleaner_removed_records",
            "Records that the cleaner has removed.",
            None,
            sum(|s| s.removed_records),
        ),
        (
            "millrace_log_cleaner_keyless_records",
            "Records without a key that the cleaner has kept, counted in each pass.",
            None,
            sum(|s| s.keyless_records),
        ),
    ];
    for (name, help, unit, value) in counters {
        page.counters(name, help, unit, one(value));
    }
    let gauges = [
        (
            "millrace_log_cleaner_dirty",
            "Bytes that the cleaner could clean now.",
            Some(Unit::Bytes),
            sum(|s| s.backlog.dirty_bytes),
        ),
        (
            "millrace_log_cleaner_max_dirty_ratio",
            "The largest share of such bytes in a partition.",
            None,
            max(|s| s.backlog.dirty_ratio_max),
        ),
        (
            "millrace_log_cleaner_max_overdue",
            "The longest time by which a partition has exceeded max.compaction.lag.ms.",
            Some(Unit::Seconds),
            max(|s| s.backlog.overdue_ms_max as f64 / 1000.0),
        ),
        (
            "millrace_log_cleaner_held_back_partitions",
            "Replicas that keep expired tombstones or markers until another replica has cleaned its log.",
            None,
            sum(|s| s.backlog.held_back_partitions),
        ),
        (
            "millrace_log_cleaner_uncleanable_partitions",
            "Replicas whose last pass failed, or that hold a batch that cannot be decompressed.",
            None,
            sum(|s| s.backlog.uncleanable_partitions),
        ),
    ];
    for (name, help, unit, value) in gauges {
        page.gauges(name, help, unit, one(value));
    }
}
