//! Metrics of tiered storage. A partition is counted by its leader alone, so sums over brokers are right.

use std::collections::BTreeMap;

use millrace_broker::tiering::{PartitionStats, Stats, reads::Counters};
use millrace_cluster::metadata::Image;
use prometheus_client::registry::Unit;

use super::{
    metrics::{PARTITIONS_MAX, Reports, TOPICS_MAX, one},
    page::Page,
};

/// Empty on a broker that neither has a store nor needs one.
fn of_shards(reports: &Reports) -> impl Iterator<Item = &Stats> + Clone {
    reports.iter().flatten().filter_map(|report| report.tiering.as_ref())
}

/// The partitions with the names of their topics.
fn named<'a>(reports: &'a Reports, image: &'a Image) -> impl Iterator<Item = (&'a str, &'a PartitionStats)> {
    let partitions = of_shards(reports).flat_map(|shard| &shard.partitions);
    partitions.filter_map(|partition| Some((image.topic_by_id(&partition.key.topic)?.name.as_str(), partition)))
}

fn longest(seconds: impl Iterator<Item = f64>) -> f64 {
    seconds.fold(0.0, f64::max)
}

/// Adds the metrics of `/metrics`. Every shard must have reported, or counters would decrease.
pub(super) fn add(page: &mut Page, reports: &Reports, image: &Image, now_ms: i64) {
    if of_shards(reports).next().is_some() {
        of_store(page, reports, now_ms);
        of_topics(page, reports, image);
    }
}

fn of_store(page: &mut Page, reports: &Reports, now_ms: i64) {
    let shards = || of_shards(reports);
    let partitions = || shards().flat_map(|shard| &shard.partitions);
    page.gauges(
        "millrace_tiering_store_up",
        "0 while this broker cannot use the object store. `millrace cluster status` says why.",
        None,
        one(f64::from(shards().all(|shard| shard.store_problem.is_none()))),
    );
    let backups = shards().filter_map(|shard| shard.last_backup_ms).max();
    page.gauges(
        "millrace_tiering_last_backup_age",
        "Time since the last backup of the metadata. Only the leader of the metadata quorum reports it.",
        Some(Unit::Seconds),
        backups.map(|ms| (Vec::new(), now_ms.saturating_sub(ms).max(0) as f64 / 1000.0)),
    );
    page.gauges(
        "millrace_tiering_upload_overdue",
        "Time for which an upload has been due and not done, of the partition where that is longest.",
        Some(Unit::Seconds),
        one(longest(partitions().map(|p| p.overdue.as_secs_f64()))),
    );
    page.gauges(
        "millrace_tiering_problems",
        "Partitions whose uploads or deletions fail, or that have a damaged object. The console names the cause.",
        None,
        one(partitions().filter(|p| p.problem.is_some()).count() as f64),
    );
    let sum = |value: fn(&Counters) -> u64| one(shards().map(|shard| value(&shard.counters) as f64).sum());
    page.counters(
        "millrace_tiering_uploaded",
        "Bytes written to the store.",
        Some(Unit::Bytes),
        sum(|c| c.uploaded_bytes),
    );
    page.counters(
        "millrace_tiering_downloaded",
        "Bytes read from the store, including the check of each object before its local copy is deleted.",
        Some(Unit::Bytes),
        sum(|c| c.downloaded_bytes),
    );
    page.counters(
        "millrace_tiering_failed_requests",
        "Requests to the store that have failed.",
        None,
        sum(|c| c.failed_requests),
    );
    page.counters(
        "millrace_tiering_damaged_objects",
        "Times that an object was found missing or altered.",
        None,
        sum(|c| c.damaged_objects),
    );
    page.counters(
        "millrace_tiering_deleted_objects",
        "Objects deleted from the store.",
        None,
        sum(|c| c.deleted_objects),
    );
}

fn of_topics(page: &mut Page, reports: &Reports, image: &Image) {
    let mut topics = BTreeMap::<&str, Vec<&PartitionStats>>::new();
    for (topic, partition) in named(reports, image) {
        topics.entry(topic).or_default().push(partition);
    }
    let labelled = || (topics.iter().take(TOPICS_MAX)).map(|(name, all)| (vec![("topic", (*name).to_owned())], all));
    let sum = |value: fn(&PartitionStats) -> u64| {
        labelled().map(move |(labels, all)| (labels, all.iter().map(|p| value(p) as f64).sum()))
    };
    page.gauges(
        "millrace_tiering_local",
        "Bytes on this broker's disk, of the tiered or backed-up partitions that it leads.",
        Some(Unit::Bytes),
        sum(|p| p.local_bytes),
    );
    page.gauges(
        "millrace_tiering_remote",
        "Bytes of those partitions in the store.",
        Some(Unit::Bytes),
        sum(|p| p.remote_bytes),
    );
    page.gauges(
        "millrace_tiering_objects",
        "Objects that hold those bytes.",
        None,
        sum(|p| p.objects),
    );
    page.gauges(
        "millrace_tiering_pending",
        "Bytes of those partitions that are not uploaded yet.",
        Some(Unit::Bytes),
        sum(|p| p.pending_bytes),
    );
    page.gauges(
        "millrace_tiering_upload_lag",
        "Age of their oldest record that is not uploaded yet, or 0.",
        Some(Unit::Seconds),
        labelled().map(|(labels, all)| (labels, longest(all.iter().map(|p| p.lag.as_secs_f64())))),
    );
}

/// Adds the metrics of `/metrics/partitions`.
pub(super) fn add_partitions(page: &mut Page, reports: &Reports, image: &Image) {
    let of = |value: fn(&PartitionStats) -> f64| {
        named(reports, image).take(PARTITIONS_MAX).map(move |(topic, p)| {
            let partition = p.key.partition.to_string();
            (vec![("topic", topic.to_owned()), ("partition", partition)], value(p))
        })
    };
    page.gauges(
        "millrace_partition_local_start_offset",
        "First offset on this broker's disk, of a tiered or backed-up partition that it leads.",
        None,
        of(|p| p.local_start.0 as f64),
    );
    page.gauges(
        "millrace_partition_uploaded_end_offset",
        "Offset after its last uploaded record.",
        None,
        of(|p| p.uploaded_end.0 as f64),
    );
}
