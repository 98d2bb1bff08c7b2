//! Partitions that were added to a topic, until every group that reads the topic has an offset there.
//!
//! A consumer without an offset may start at the end, and it learns of a partition later than producers do. So the
//! change that adds partitions also writes the row [`ADDED`], and each partition of `__consumer_offsets` is noted in
//! it once its groups have the offset 0. A coordinator that takes over finds in the row what is left to do.

use std::ops::Range;

use uuid::Uuid;

use crate::metadata::{Image, MetadataRecord, SAFE_DEFAULTS_LEVEL, TopicImage, rows::ADDED};

/// The record for the change that grows `topic`, where `coordinators` is the number of partitions of
/// `__consumer_offsets`. The row of an earlier change covers later partitions too.
#[must_use]
pub fn note(image: &Image, topic: &TopicImage, coordinators: usize) -> Option<MetadataRecord> {
    let row = ADDED.at(topic.id);
    let is_due = image.feature_level >= SAFE_DEFAULTS_LEVEL && coordinators > 0 && !image.has_row(&row);
    is_due.then(|| row.set(vec![topic.partition_count(); coordinators]))
}

/// The topics with such partitions. They may have been deleted since.
#[must_use]
pub fn topics(image: &Image) -> Vec<Uuid> {
    image.row_keys(&ADDED)
}

/// The partitions of `topic` in which the groups of one partition of `__consumer_offsets` may lack an offset.
#[must_use]
pub fn unstarted(image: &Image, topic: &TopicImage, coordinator: u32) -> Range<u32> {
    let count = topic.partition_count();
    let counts = image.row(&ADDED.at(topic.id)).unwrap_or_default();
    counts.get(coordinator as usize).map_or(count, |started| *started)..count
}

/// The groups of one partition of `__consumer_offsets` have their offsets in a topic's added partitions.
#[derive(Clone, Copy, Debug)]
pub struct Started {
    /// Id of the topic.
    pub topic: Uuid,
    /// The partition of `__consumer_offsets`.
    pub coordinator: u32,
    /// The number of partitions that the topic had then.
    pub count: u32,
}

/// The records that note what has been done, and remove the rows that are no longer needed.
#[must_use]
pub fn note_started(image: &Image, done: &[Started]) -> Vec<MetadataRecord> {
    let update = |(id, before): (Uuid, Vec<u32>)| {
        let row = ADDED.at(id);
        let mut counts = before.clone();
        for started in done.iter().filter(|started| started.topic == id) {
            if let Some(count) = counts.get_mut(started.coordinator as usize) {
                *count = started.count.max(*count);
            }
        }
        let wanted = image.topic_by_id(&id).map_or(0, |topic| topic.partition_count());
        if counts.iter().any(|count| *count < wanted) {
            (counts != before).then(|| row.set(counts))
        } else {
            Some(row.remove())
        }
    };
    image.rows(&ADDED).into_iter().filter_map(update).collect()
}
