//! Metrics of transactions, over all shards.

use prometheus_client::registry::Unit;

use super::{
    metrics::{Reports, one, partitions},
    page::Page,
    report::PartitionReport,
};

/// Adds them. Every shard must have reported, or counters would go back.
pub(super) fn add(page: &mut Page, reports: &Reports) {
    let max = |value: fn(&PartitionReport) -> f64| one(partitions(reports).map(value).fold(0.0, f64::max));
    page.gauges(
        "millrace_oldest_open_transaction_age",
        "Time since the first record of the oldest transaction that is open in a replica on this broker.",
        Some(Unit::Seconds),
        max(|p| p.oldest_transaction_ms as f64 / 1000.0),
    );
    page.gauges(
        "millrace_last_stable_offset_lag",
        "Records that read_committed consumers cannot see yet, of the replica that has the most.",
        None,
        max(|p| (p.status.high_watermark.0 - p.last_stable_offset.0) as f64),
    );
}
