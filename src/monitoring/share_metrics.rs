//! Metrics of the share partitions that this broker leads, over all shards.

use millrace_broker::share::partitions::{Totals, jobs::JobTotals};
use prometheus_client::registry::Unit;

use super::{
    metrics::{Reports, one},
    page::Page,
};

/// Name, description, and the value of one shard.
type Metric = (&'static str, &'static str, fn(&Totals) -> u64);

const GAUGES: [Metric; 3] = [
    (
        "millrace_share_partitions",
        "Partitions of share groups that are in memory.",
        |t| t.partitions,
    ),
    (
        "millrace_share_locked_records",
        "Records that members of share groups hold.",
        |t| t.locked,
    ),
    (
        "millrace_share_waiting_fetches",
        "Fetches that wait for records, counted at each of their partitions.",
        |t| t.waiting,
    ),
];

const MEMORY: [Metric; 2] = [
    (
        "millrace_share_memory",
        "Memory of the partitions of share groups.",
        |t| t.memory_bytes,
    ),
    (
        "millrace_share_memory_limit",
        "Memory that the partitions of share groups may take.",
        |t| t.memory_limit_bytes,
    ),
];

const COUNTERS: [Metric; 7] = [
    (
        "millrace_share_deliveries",
        "Deliveries of records to share groups, including repeated ones.",
        |t| t.records.delivered,
    ),
    (
        "millrace_share_redeliveries",
        "Deliveries of records after their first.",
        |t| t.records.redelivered,
    ),
    (
        "millrace_share_expired_locks",
        "Records that were not acknowledged in time.",
        |t| t.records.expired,
    ),
    (
        "millrace_share_exhausted_records",
        "Records that have reached the delivery limit.",
        |t| t.records.exhausted,
    ),
    ("millrace_share_dead_letters", "Dead letters that were written.", |t| {
        t.dead_letters
    }),
    (
        "millrace_share_state_writes",
        "Writes of the state of share partitions.",
        |t| t.writes,
    ),
    (
        "millrace_share_failed_state_writes",
        "Such writes that failed, and were repeated.",
        |t| t.failed_writes,
    ),
];

/// Adds the share groups' metrics. Every shard must have reported, or counters would decrease.
pub(super) fn add(page: &mut Page, reports: &Reports) {
    let sum = |value: fn(&Totals) -> u64| reports.iter().flatten().map(|r| value(&r.shares)).sum::<u64>() as f64;
    for (name, help, value) in GAUGES {
        page.gauges(name, help, None, one(sum(value)));
    }
    for (name, help, value) in MEMORY {
        page.gauges(name, help, Some(Unit::Bytes), one(sum(value)));
    }
    for (name, help, value) in COUNTERS {
        page.counters(name, help, None, one(sum(value)));
    }
    let by_type = [
        ("accept", sum(|t| t.records.accepted)),
        ("release", sum(|t| t.records.released)),
        ("reject", sum(|t| t.records.rejected)),
        ("renew", sum(|t| t.records.renewed)),
    ];
    page.counters(
        "millrace_share_acknowledgements",
        "Records that were acknowledged. The end of a session releases those that it holds.",
        None,
        by_type.map(|(name, count)| (vec![("type", name.to_owned())], count)),
    );
    let jobs = || reports.iter().flatten().map(|report| report.jobs);
    let by_reason = [
        ("backoff", jobs().map(|jobs| jobs.in_backoff).sum::<u64>()),
        ("delay", jobs().map(|jobs| jobs.delayed).sum()),
    ];
    page.gauges(
        "millrace_share_waiting_records",
        "Records that wait for their group's backoff or delay.",
        None,
        by_reason.map(|(reason, count)| (vec![("reason", reason.to_owned())], count as f64)),
    );
    let of_jobs =
        |value: fn(&JobTotals) -> u64| one(reports.iter().flatten().map(|r| value(&r.job_totals)).sum::<u64>() as f64);
    page.counters(
        "millrace_share_deleted_records",
        "Offsets that were deleted before a share group had finished them.",
        None,
        of_jobs(|totals| totals.expired),
    );
    page.counters(
        "millrace_share_discarded_records",
        "Records that were rejected in a group that names no dead-letter topic.",
        None,
        of_jobs(|totals| totals.discarded),
    );
    page.gauges(
        "millrace_share_crowded_partitions",
        "Partitions of share groups whose records in backoff have nearly or wholly used up their room.",
        None,
        of_jobs(|totals| totals.crowded_partitions),
    );
    page.gauges(
        "millrace_share_waiting_memory",
        "Memory of the records that wait for a retry.",
        Some(Unit::Bytes),
        of_jobs(|totals| totals.waiting_bytes),
    );
    // Every shard reports the count of the whole node.
    let sessions = reports.iter().flatten().next().map_or(0, |r| r.share_sessions);
    page.gauges(
        "millrace_share_sessions",
        "Open share sessions.",
        None,
        one(sessions as f64),
    );
}
