//! The offsets that a copy never gets, as the metadata records them and as commands report them.
//!
//! Invariant: offsets are recorded before the copy passes them, so no crash or election hides a hole. Recording
//! them again changes nothing.

use std::{collections::BTreeMap, ops::Range};

use millrace_cluster::metadata::{
    Image, MetadataRecord, SAFE_DEFAULTS_LEVEL,
    link::{Holes, Missing},
    rows,
};
use millrace_engine::PartitionKey;
use uuid::Uuid;

use super::state::Mirrors;
use crate::{
    mirror::model::{
        error::{MirrorError, abridged},
        stored::{Copied, Link},
    },
    node::services::NodePlatform,
};

/// What has been found out about one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::mirror) enum Finding {
    /// The source has no offset yet.
    Empty,
    /// A new copy begins at the end of this range, and the source's log at its start.
    Begins(Range<i64>),
    Deleted(Range<i64>),
    Unreached(Range<i64>),
}

pub(in crate::mirror) fn of(image: &Image, topic: Uuid) -> Missing {
    image.row(&rows::MISSING.of(topic)).unwrap_or_default()
}

/// The record that makes the copies of new partitions due all offsets.
pub(in crate::mirror) fn due_all(image: &Image, topic: Uuid, partitions: Range<usize>) -> MetadataRecord {
    let mut missing = of(image, topic);
    missing.found_empty.extend(partitions.map(|index| index as u32));
    rows::MISSING.of(topic).set(missing)
}

/// The key of a topic of the source in [`rows::SOURCE_STARTS`].
pub(in crate::mirror) fn starts_key(name: &str, source_id: Uuid) -> String {
    format!("{name}/{source_id}")
}

/// The records that make a new copy due the offsets from its original's [`rows::SOURCE_STARTS`] on, or else from 0.
pub(in crate::mirror) fn count_from_starts(
    image: &Image,
    mirror: &str,
    key: String,
    copy: Uuid,
) -> Vec<MetadataRecord> {
    if image.feature_level < SAFE_DEFAULTS_LEVEL {
        return Vec::new();
    }
    let stored = rows::SOURCE_STARTS.of(mirror).at(key);
    let missing = Missing {
        starts: Some(image.row(&stored).unwrap_or_default()),
        ..Missing::default()
    };
    let used = image.has_row(&stored).then(|| stored.remove());
    used.into_iter().chain([rows::MISSING.of(copy).set(missing)]).collect()
}

/// The offsets that an empty copy is due.
#[derive(Clone, Copy)]
pub(in crate::mirror) enum Due {
    /// All, whatever their time.
    All,
    /// Those from this one on that are not too old.
    From(i64),
    /// Those that the source has now and that are not too old.
    Present,
}

impl Due {
    pub(in crate::mirror) fn of(missing: &Missing, partition: u32) -> Self {
        match &missing.starts {
            _ if missing.found_empty.contains(&partition) => Self::All,
            Some(starts) => Self::From(starts.get(partition as usize).copied().unwrap_or(0)),
            None => Self::Present,
        }
    }
}

/// Where a copy that ends at `end` goes on in the source's log, and what that means. `since` is the first offset that a
/// new copy needs.
pub(in crate::mirror) fn place(end: i64, due: Due, source: Range<i64>, since: Option<i64>) -> (i64, Option<Finding>) {
    if end > 0 || matches!(due, Due::All) {
        let deleted = (end < source.start).then_some(Finding::Deleted(end..source.start));
        return (source.start, deleted);
    }
    let from = since.map_or(source.start, |since| source.start.max(since));
    let first = match due {
        Due::From(first) => first.min(source.start),
        _ => source.start,
    };
    let finding = if source.end == 0 {
        Finding::Empty
    } else if first < source.start && from == source.start {
        // No record that is too old shows that the deleted ones were.
        Finding::Deleted(first..from)
    } else {
        Finding::Begins(first..from)
    };
    (from, Some(finding))
}

fn add(missing: &mut Missing, partition: u32, finding: &Finding) {
    let extend = |all: &mut BTreeMap<u32, Holes>, range: &Range<i64>| {
        if range.is_empty() {
            return;
        }
        let (offsets, from, until) = (0, range.start, range.start);
        let holes = all.entry(partition).or_insert(Holes { offsets, from, until });
        holes.offsets += (range.end - range.start.max(holes.until)).max(0);
        holes.until = holes.until.max(range.end);
    };
    match finding {
        Finding::Empty => _ = missing.found_empty.insert(partition),
        Finding::Begins(skipped) => {
            missing.skipped.remove(&partition);
            extend(&mut missing.skipped, skipped);
        }
        Finding::Deleted(range) => extend(&mut missing.deleted, range),
        Finding::Unreached(range) => extend(&mut missing.unreached, range),
    }
}

/// A topic's row with these findings; `None` if it has them already.
fn updated(image: &Image, topic: Uuid, findings: &[(u32, Finding)]) -> Option<Missing> {
    let before = of(image, image.topic_by_id(&topic)?.id);
    let mut after = before.clone();
    for (partition, finding) in findings {
        add(&mut after, *partition, finding);
    }
    (after != before).then_some(after)
}

/// Stores findings.
pub(in crate::mirror) async fn record<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (name, link): (&str, &Link),
    findings: Vec<(PartitionKey, Finding)>,
) -> Result<(), MirrorError> {
    let (view, mut by_topic) = (mirrors.context.view(), BTreeMap::<Uuid, Vec<_>>::new());
    for (key, finding) in findings {
        by_topic.entry(key.topic).or_default().push((key.partition, finding));
    }
    by_topic.retain(|topic, findings| updated(&view.image, *topic, findings).is_some());
    if by_topic.is_empty() {
        return Ok(());
    }
    let stored = mirrors.change_each(name, link, Vec::from_iter(by_topic), |_, image, (topic, findings)| {
        let missing = updated(image, *topic, findings);
        Ok(Vec::from_iter(missing.map(|row| rows::MISSING.of(*topic).set(row))))
    });
    MirrorError::all(&stored.await)
}

fn sentence(topic: &str, all: &BTreeMap<u32, Holes>, cause: &str) -> Option<String> {
    let (partition, first) = all.first_key_value()?;
    let offsets = all.values().map(|holes| holes.offsets).fold(0, i64::saturating_add);
    let others = match all.len() - 1 {
        0 => String::new(),
        others => format!(", and in {others} more of its partitions"),
    };
    Some(format!(
        "{topic} lacks {offsets} offsets that {cause}: in partition {partition} between {} and {}{others}",
        first.from,
        first.until - 1
    ))
}

/// What these topics never got. Losses come before what the operator has asked for.
pub(in crate::mirror) fn sentences(image: &Image, link: &Link, topics: &[Copied]) -> Vec<String> {
    let (mut losses, mut skips) = (Vec::new(), Vec::new());
    for topic in topics {
        let (name, missing) = (topic.name(), of(image, topic.image.id));
        losses.extend(sentence(
            name,
            &missing.deleted,
            "the source deleted before they were copied",
        ));
        losses.extend(sentence(
            name,
            &missing.unreached,
            "were not copied before the failover",
        ));
        // Until then a failed partition is a problem, which a resync ends.
        let failed = topic.failed.iter().filter(|_| !link.phase.has_copies());
        losses.extend(failed.map(|(index, reason)| format!("{name}-{index} had failed: {reason}")));
        skips.extend(sentence(name, &missing.skipped, "--since left out"));
    }
    [abridged(losses), abridged(skips)].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_loses_only_offsets_that_it_is_due() {
        assert_eq!(place(0, Due::Present, 5..9, None), (5, Some(Finding::Begins(5..5))));
        assert_eq!(place(0, Due::Present, 5..9, Some(7)), (7, Some(Finding::Begins(5..7))));
        assert_eq!(place(0, Due::Present, 0..0, Some(0)), (0, Some(Finding::Empty)));
        assert_eq!(place(0, Due::All, 5..9, Some(7)), (5, Some(Finding::Deleted(0..5))));
        assert_eq!(place(3, Due::Present, 5..9, Some(7)), (5, Some(Finding::Deleted(3..5))));
        assert_eq!(place(5, Due::Present, 5..9, None), (5, None));
        assert_eq!(place(0, Due::From(5), 5..9, None), (5, Some(Finding::Begins(5..5))));
        assert_eq!(place(0, Due::From(2), 5..9, None), (5, Some(Finding::Deleted(2..5))));
        assert_eq!(place(0, Due::From(0), 5..9, Some(5)), (5, Some(Finding::Deleted(0..5))));
        assert_eq!(place(0, Due::From(2), 5..9, Some(7)), (7, Some(Finding::Begins(2..7))));
    }

    #[test]
    fn offsets_that_are_found_twice_count_once() {
        let mut missing = Missing::default();
        for range in [3..5, 3..5, 3..8, 20..22, 3..8] {
            add(&mut missing, 1, &Finding::Deleted(range));
        }
        let (offsets, from, until) = (7, 3, 22);
        assert_eq!(missing.deleted, BTreeMap::from([(1, Holes { offsets, from, until })]));
    }
}
