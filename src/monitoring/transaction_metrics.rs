//! Metrics of transactions, over all shards.

use millrace_cluster::transaction::{Totals, TransactionState};
use prometheus_client::registry::Unit;

use super::{
    metrics::{Reports, one, partitions},
    page::Page,
    report::PartitionReport,
};

/// Adds the transactions' metrics. Every shard must have reported, or counters would decrease.
pub(super) fn add(page: &mut Page, reports: &Reports) {
    let all = || reports.iter().flatten().map(|report| &report.transactions);
    let sum = |value: fn(&Totals) -> u64| one(all().map(value).sum::<u64>() as f64);
    let by_state = TransactionState::ALL.iter().enumerate().map(|(place, state)| {
        let count: usize = all().map(|totals| totals.by_state[place]).sum();
        (vec![("state", state.name().to_owned())], count as f64)
    });
    page.gauges(
        "millrace_transactions",
        "Transactional ids that this broker coordinates.",
        None,
        by_state,
    );
    page.gauges(
        "millrace_transactions_memory",
        "Memory of these ids.",
        Some(Unit::Bytes),
        sum(|t| t.bytes as u64),
    );
    page.counters(
        "millrace_transaction_commits",
        "Transactions that this broker has committed.",
        None,
        sum(|t| t.commits),
    );
    page.counters(
        "millrace_transaction_aborts",
        "Transactions that this broker has aborted, for any reason.",
        None,
        sum(|t| t.aborts),
    );
    page.counters(
        "millrace_transaction_timeouts",
        "Transactions that this broker has aborted because of their timeout.",
        None,
        sum(|t| t.timeouts),
    );
    page.counters(
        "millrace_transactional_id_evictions",
        "Finished transactional ids that this broker has removed early, to make room for new ones.",
        None,
        one(reports.iter().flatten().map(|report| report.evicted_ids).sum::<u64>() as f64),
    );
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
