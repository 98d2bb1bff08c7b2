//! Metrics of the scrubber and of damaged replicas, over all shards.

use std::ops::Range;

use millrace_broker::shard::{context::Context, scrubber_stats::ScrubberStats, view::View};
use millrace_engine::{Offset, PartitionKey};
use prometheus_client::registry::Unit;

use super::{metrics::one, page::Page};

/// Damaged replicas of a shard that get a series of their own. All are counted.
const NAMED_MAX: usize = 100;

/// What one shard knows.
#[derive(Default, Debug)]
pub(super) struct ScrubberReport {
    stats: ScrubberStats,
    pass_age_ms: i64,
    damaged_replicas: usize,
    named: Vec<DamagedReplica>,
}

#[derive(Debug)]
struct DamagedReplica {
    key: PartitionKey,
    segments: usize,
    offsets: Vec<Range<Offset>>,
}

impl ScrubberReport {
    pub(super) fn of(context: &Context) -> Self {
        let (stats, damaged) = (context.scrubber_stats.get(), context.engine.damaged_partitions());
        let named = damaged.iter().take(NAMED_MAX).map(|partition| DamagedReplica {
            key: partition.key,
            segments: partition.damage().len(),
            offsets: partition.damaged_offsets(),
        });
        Self {
            stats,
            pass_age_ms: (stats.pass_ended_ms).map_or(0, |ended_ms| context.wall_ms().saturating_sub(ended_ms).max(0)),
            damaged_replicas: damaged.len(),
            named: named.collect(),
        }
    }
}

/// Adds the scrubber's metrics. Every shard must have reported, or counters would decrease.
pub(super) fn add<'a>(page: &mut Page, all: impl Iterator<Item = &'a ScrubberReport> + Clone, view: Option<&View>) {
    let sum = |value: fn(&ScrubberStats) -> u64| all.clone().map(|r| value(&r.stats)).sum::<u64>() as f64;
    let counters = [
        (
            "millrace_log_scrubber_verified",
            "Bytes of segments that the scrubber has read and checked.",
            Some(Unit::Bytes),
            sum(|s| s.verified_bytes),
        ),
        (
            "millrace_log_scrubber_passes",
            "Passes of the scrubber that all shards have run to their end.",
            None,
            all.clone().map(|r| r.stats.passes).min().unwrap_or(0) as f64,
        ),
        (
            "millrace_log_scrubber_repaired_segments",
            "Damaged segments that were rewritten.",
            None,
            sum(|s| s.repaired_segments),
        ),
        (
            "millrace_log_scrubber_rebuilt_indexes",
            "Damaged index files that were rewritten.",
            None,
            sum(|s| s.rebuilt_indexes),
        ),
    ];
    for (name, help, unit, value) in counters {
        page.counters(name, help, unit, one(value));
    }
    page.gauges(
        "millrace_log_scrubber_last_pass_age",
        "Time since the scrubber ended its last whole pass, on the shard where that is longest.",
        Some(Unit::Seconds),
        one(all.clone().map(|r| r.pass_age_ms).max().unwrap_or(0) as f64 / 1000.0),
    );
    page.gauges(
        "millrace_damaged_replicas",
        "Replicas with a damaged segment that is not repaired yet.",
        None,
        one(all.clone().map(|r| r.damaged_replicas).sum::<usize>() as f64),
    );
    let series = all.flat_map(|r| &r.named).filter_map(|replica| {
        let topic = view?.image.topic_by_id(&replica.key.topic)?;
        let ends = replica.offsets.first().zip(replica.offsets.last());
        let offsets = ends.map_or_else(String::new, |(first, last)| format!("{}-{}", first.start, last.end - 1));
        let labels = vec![
            ("topic", topic.name.to_string()),
            ("partition", replica.key.partition.to_string()),
            ("offsets", offsets),
        ];
        Some((labels, replica.segments as f64))
    });
    let mut series: Vec<_> = series.collect();
    // A rule on a metric without series cannot be distinguished from one with a wrong name.
    if series.is_empty() {
        series.push((Vec::new(), 0.0));
    }
    page.gauges(
        "millrace_partition_damaged_segments",
        "Damaged segments of a replica that has any, with its first and last damaged offset. 0 if there is none.",
        None,
        series,
    );
}
