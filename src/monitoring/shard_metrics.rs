//! Metrics of the shards.

use prometheus_client::registry::Unit;

use super::{
    metrics::Reports,
    page::{Labels, Page},
    report::ShardReport,
};

/// Metrics of the shards, which have the label `shard`.
pub(super) fn add(page: &mut Page, reports: &Reports) {
    health(page, reports);
    clients(page, reports);
    storage(page, reports);
    memory(page, reports);
    disk(page, reports);
}

fn label(shard: usize) -> Labels {
    vec![("shard", shard.to_string())]
}

fn answered(reports: &Reports) -> impl Iterator<Item = (Labels, &ShardReport)> {
    (reports.iter().enumerate()).filter_map(|(shard, report)| Some((label(shard), report.as_ref()?)))
}

/// One number of each report.
fn of(reports: &Reports, value: fn(&ShardReport) -> f64) -> impl Iterator<Item = (Labels, f64)> {
    answered(reports).map(move |(labels, report)| (labels, value(report)))
}

/// Several numbers of each report, told apart by the label `name`.
fn by(
    reports: &Reports,
    name: &'static str,
    values: fn(&ShardReport) -> Vec<(&'static str, f64)>,
) -> impl Iterator<Item = (Labels, f64)> {
    answered(reports).flat_map(move |(labels, report)| {
        let labelled = move |kind: &str| [labels.clone(), vec![(name, kind.to_owned())]].concat();
        values(report)
            .into_iter()
            .map(move |(kind, value)| (labelled(kind), value))
    })
}

fn health(page: &mut Page, reports: &Reports) {
    let up = reports.iter().enumerate().map(|(shard, report)| {
        let is_up = report.as_ref().is_some_and(|r| r.offline.is_none());
        (label(shard), f64::from(u8::from(is_up)))
    });
    page.gauges(
        "millrace_shard_up",
        "0 if the shard did not answer within a second, or its disk has failed.",
        None,
        up,
    );
    page.counters(
        "millrace_shard_busy",
        "Time that the shard's thread was not idle.",
        Some(Unit::Seconds),
        of(reports, |r| r.busy.as_secs_f64()),
    );
    page.gauges(
        "millrace_shard_waiting_connections",
        "Connections whose next request waits because the node or a follower is saturated.",
        None,
        of(reports, |r| r.waiting_connections as f64),
    );
    page.counters(
        "millrace_shard_admission_wait",
        "Time that requests have waited because the node or a follower was saturated.",
        Some(Unit::Seconds),
        of(reports, |r| r.admission_wait.as_secs_f64()),
    );
    page.gauges(
        "millrace_shard_partitions",
        "Replicas of this shard.",
        None,
        of(reports, |r| r.partitions.len() as f64),
    );
    page.gauges(
        "millrace_shard_failed_partitions",
        "Replicas of this shard whose log has failed or is damaged.",
        None,
        of(reports, |r| r.partitions.iter().filter(|p| p.is_offline).count() as f64),
    );
}

fn clients(page: &mut Page, reports: &Reports) {
    page.gauges(
        "millrace_shard_produce_requests_in_flight",
        "Produce requests that wait for the disk or for replicas.",
        None,
        of(reports, |r| r.produces_in_flight as f64),
    );
    page.gauges(
        "millrace_subscriptions",
        "Connections to which records are pushed.",
        None,
        of(reports, |r| r.subscriptions.open as f64),
    );
    page.counters(
        "millrace_pushes",
        "Responses pushed to subscriptions.",
        None,
        of(reports, |r| r.subscriptions.pushes as f64),
    );
    page.counters(
        "millrace_pushed",
        "Bytes of records pushed to subscriptions.",
        Some(Unit::Bytes),
        of(reports, |r| r.subscriptions.pushed_bytes as f64),
    );
    page.gauges(
        "millrace_shard_local_connections",
        "Connections of clients over the shard's Unix socket or a ring in shared memory.",
        None,
        of(reports, |r| r.local_connections as f64),
    );
}

fn storage(page: &mut Page, reports: &Reports) {
    page.counters(
        "millrace_batches_appended",
        "Batches appended.",
        None,
        of(reports, |r| r.batches as f64),
    );
    page.counters(
        "millrace_journal_groups",
        "Groups of batches that the journal wrote.",
        None,
        of(reports, |r| r.journal_groups as f64),
    );
    page.gauges(
        "millrace_journal_used",
        "Bytes of the journal that are not in segments yet.",
        Some(Unit::Bytes),
        of(reports, |r| r.journal_bytes.0 as f64),
    );
    page.gauges(
        "millrace_journal_size",
        "Size of the journal.",
        Some(Unit::Bytes),
        of(reports, |r| r.journal_bytes.1 as f64),
    );
    page.latencies(
        "millrace_journal_write_duration",
        "Time to write and flush a group of batches.",
        answered(reports).map(|(labels, report)| (labels, &report.journal_writes)),
    );
    page.counters(
        "millrace_journal_wait",
        "Time that the journal waited for other shards, on a disk that does not keep up.",
        Some(Unit::Seconds),
        of(reports, |r| r.journal_wait.as_secs_f64()),
    );
    page.counters(
        "millrace_reads",
        "Reads of batches in memory, and in segment files.",
        None,
        by(reports, "from", |r| {
            vec![("memory", r.reads.0 as f64), ("segments", r.reads.1 as f64)]
        }),
    );
}

fn memory(page: &mut Page, reports: &Reports) {
    page.gauges(
        "millrace_memory_used",
        "Memory in use: for appends that wait for the disk, records that can be read again, requests, responses.",
        Some(Unit::Bytes),
        by(reports, "of", |r| {
            r.budgets().map(|(of, usage)| (of, usage.used as f64)).collect()
        }),
    );
    page.gauges(
        "millrace_memory_limit",
        "Memory that each of these may use. Beyond it, clients wait, or records are read from the disk.",
        Some(Unit::Bytes),
        by(reports, "of", |r| {
            r.budgets().map(|(of, usage)| (of, usage.limit as f64)).collect()
        }),
    );
    page.gauges(
        "millrace_memory_pool",
        "Resident memory of the shard's pool, in reserved huge pages, transparent ones and small pages.",
        Some(Unit::Bytes),
        by(reports, "pages", |r| {
            r.pool
                .mapped_bytes()
                .map(|(kind, bytes)| (kind.name(), bytes as f64))
                .collect()
        }),
    );
    page.gauges(
        "millrace_memory_pool_used",
        "Memory of the pool that holds requests, records and buffers for the disk.",
        Some(Unit::Bytes),
        of(reports, |r| r.pool.used_bytes as f64),
    );
    page.counters(
        "millrace_memory_pool_missed",
        "Bytes of the buffers that came from the heap, because the pool had no room for them.",
        Some(Unit::Bytes),
        of(reports, |r| r.pool.missed_bytes as f64),
    );
}

fn disk(page: &mut Page, reports: &Reports) {
    page.counters(
        "millrace_disk_operations",
        "Operations on files of the data folder.",
        None,
        by(reports, "kind", |r| {
            let disk = r.disk;
            vec![
                ("write", disk.writes as f64),
                ("read", disk.reads as f64),
                ("flush", disk.flushes as f64),
            ]
        }),
    );
    page.counters(
        "millrace_disk_written",
        "Bytes written to the journal and to segments.",
        Some(Unit::Bytes),
        of(reports, |r| r.disk.written_bytes as f64),
    );
    page.counters(
        "millrace_disk_read",
        "Bytes read from segments.",
        Some(Unit::Bytes),
        of(reports, |r| r.disk.read_bytes as f64),
    );
}
