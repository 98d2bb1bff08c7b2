//! Tells an operator which offsets a restore brings back, and how many of them retention may delete at once.

use millrace_cluster::metadata::{Image, TopicImage, rows, tier::TierPart};
use millrace_settings::{CleanupPolicy, TopicSettings};

use crate::tiering::retention::newest_ms;

/// Partitions whose start offset a report names.
const STARTS_MAX: usize = 20;

/// `settings` are those that the restored topic gets. `now_ms` is `None` if its records age from the restore.
pub(super) fn notes(point: &Image, topic: &TopicImage, settings: &TopicSettings, now_ms: Option<i64>) -> Vec<String> {
    let mut starts = Vec::new();
    let mut expired = 0;
    for (_, index, _) in topic.enumerate() {
        let key = topic.key(index);
        let Some(catalog) = point.catalogs().get(&key) else {
            continue;
        };
        let tail = point.row(&rows::TAIL.of(key));
        let end = tail.as_ref().map_or(catalog.next_offset(), |tail| tail.end);
        let parts = Vec::from_iter(
            catalog
                .parts
                .iter()
                .chain(tail.iter().flat_map(|tail| &tail.objects.parts)),
        );
        if let Some(last) = last_expired(&parts, settings, now_ms) {
            expired += (last.end.min(end) - catalog.start).max(0);
        }
        if catalog.start.0 > 0 {
            starts.push(format!("{} in partition {index}", catalog.start));
        }
    }
    if starts.len() > STARTS_MAX {
        let more = starts.drain(STARTS_MAX..).count();
        starts.push(format!("and above 0 in {more} more"));
    }
    let starts = (!starts.is_empty()).then(|| format!("The start offset is {}.", starts.join(", ")));
    let expired = (expired > 0).then(|| format!("At least {expired} offsets are beyond the topic's own retention."));
    starts.into_iter().chain(expired).collect()
}

/// A page counts only if all its objects have expired.
fn last_expired<'a>(parts: &[&'a TierPart], settings: &TopicSettings, now_ms: Option<i64>) -> Option<&'a TierPart> {
    if !settings.cleanup_policy.contains(&CleanupPolicy::Delete) {
        return None;
    }
    let end_of = |part: &TierPart| part.position + part.bytes;
    let end = end_of(parts.last()?);
    let has_expired = |part: &&TierPart| {
        let age_ms = now_ms.map_or(0, |now_ms| now_ms.saturating_sub(newest_ms(part)));
        let age_ms = u128::try_from(age_ms).unwrap_or(0);
        settings.retention.is_some_and(|time| age_ms > time.as_millis())
            || settings
                .retention_bytes
                .is_some_and(|size| end.saturating_sub(end_of(part)) >= size.0)
    };
    parts.iter().copied().take_while(has_expired).last()
}
