//! Transactions that were open at a failover, and that both clusters have aborted.
//!
//! The failover appends an abort marker for each, and so does the old source when it returns. If that is all that the
//! old source has beyond the switch offset, both logs mean the same, though the bytes and the order of those markers
//! differ. Each cluster records their offsets, and only there does one abort marker count as any other.

use std::ops::Range;

use millrace_cluster::metadata::{Image, MetadataRecord, rows};
use millrace_engine::PartitionKey;

/// Failovers of a partition whose markers are remembered. `verify` reports those of earlier ones as a difference.
const RANGES_MAX: usize = 16;

/// The offsets of the markers that each failover has appended to a partition, oldest first.
pub(in crate::mirror) fn ranges(image: &Image, key: PartitionKey) -> Vec<Range<i64>> {
    let stored = image.row(&rows::OWN_ABORTS.of(key.topic).at(key.partition));
    (stored
        .into_iter()
        .flatten()
        .map(|(from, until)| from.cast_signed()..until.cast_signed()))
    .collect()
}

/// The end of the markers that follow a switch offset, if there are any.
pub(in crate::mirror) fn end_after(image: &Image, key: PartitionKey, switch: i64) -> Option<i64> {
    let last = ranges(image, key).pop()?;
    (last.start == switch).then_some(last.end)
}

/// The record that adds a range, if the topic exists.
pub(in crate::mirror) fn add(image: &Image, key: PartitionKey, range: Range<i64>) -> Option<MetadataRecord> {
    image.topic_by_id(&key.topic)?;
    let mut all = ranges(image, key);
    all.retain(|earlier| earlier.end <= range.start);
    all.push(range);
    let latest = all[all.len().saturating_sub(RANGES_MAX)..].iter();
    let stored = Vec::from_iter(latest.map(|range| (range.start.cast_unsigned(), range.end.cast_unsigned())));
    Some(rows::OWN_ABORTS.of(key.topic).at(key.partition).set(stored))
}
