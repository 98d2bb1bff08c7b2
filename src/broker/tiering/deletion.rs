//! The deletion of a topic while restore points are kept.
//!
//! The topic is first *closed*, and takes no more records. The next point then has all of them, and the change that
//! commits the point removes the topic.
//!
//! Invariant: a topic is removed only with a point whose surveys began after every leader had seen it closed.

use std::{collections::BTreeSet, time::Duration};

use millrace_cluster::{
    controller::topics,
    metadata::{
        Image, MetadataRecord, TopicImage, UPKEEP_LEVEL,
        points::{DeletedTopic, PointId},
        rows::{self, True},
        tier::Role,
    },
};
use millrace_engine::host::Host;
use uuid::Uuid;

use super::survey;
use crate::shard::context::Context;

/// Topics that one point removes, so that they fit into one change of the metadata.
const REMOVED_MAX: usize = 1_000;
/// Points of deletions that are exempt from thinning.
const SPARED_MAX: usize = 1_000;
const POLL: Duration = Duration::from_millis(20);

/// Whether a topic's deletion waits for a restore point.
pub(crate) fn needs_point(context: &Context<impl Host>, image: &Image, topic: &TopicImage) -> bool {
    image.feature_level >= UPKEEP_LEVEL
        && !context.added_settings().backup_retention.is_zero()
        && (image.has_row(&rows::CLAIM) || context.added_settings().remote_storage_url.is_some())
        && !image.has_row(&rows::RESTORING)
        && survey::is_covered(context, topic, context.tiering_role(topic))
}

/// The records that begin a deletion.
pub(crate) fn close(image: &Image, topic: Uuid) -> Vec<MetadataRecord> {
    Vec::from_iter((!image.closed_topics().contains(&topic)).then(|| rows::CLOSED.of(topic).set(True)))
}

/// Waits until none of these topics is closed any more, or the time is over.
pub(crate) async fn wait(context: &Context<impl Host>, topics: &BTreeSet<Uuid>, time: Duration) {
    let until = context.host.uptime() + time;
    while topics.iter().any(|topic| context.is_closed(topic))
        && context.host.uptime() < until
        && !context.is_stop_wanted()
    {
        context.sleep(POLL).await;
    }
}

/// The topics that a point completes: those that were closed `before` its surveys.
pub(super) fn completed(before: &Image, point: PointId, at_point: &Image) -> Vec<(Uuid, Option<DeletedTopic>)> {
    let describe = |id: &Uuid| {
        let topic = at_point.topic_by_id(id)?;
        let offsets = topic.enumerate().filter_map(|(_, index, _)| {
            let key = topic.key(index);
            let catalog = at_point
                .catalogs()
                .get(&key)
                .filter(|catalog| catalog.role != Role::Off)?;
            let end = at_point
                .row(&rows::TAIL.of(key))
                .map_or(catalog.next_offset(), |tail| tail.end);
            Some(end - catalog.start)
        });
        Some(DeletedTopic {
            name: topic.name.clone(),
            point,
            partitions: topic.partitions.len(),
            offsets: offsets.reduce(i64::saturating_add)?,
        })
    };
    before
        .closed_topics()
        .iter()
        .take(REMOVED_MAX)
        .map(|id| (*id, describe(id)))
        .collect()
}

/// The records that go with a point's row.
pub(super) fn finish(
    image: &Image,
    completed: &[(Uuid, Option<DeletedTopic>)],
    is_kept: bool,
    expired: &[PointId],
) -> Vec<MetadataRecord> {
    let is_over = |point: PointId| expired.contains(&point) || !image.has_row(&rows::POINT.at(point));
    let over = image
        .rows(&rows::DELETED_TOPIC)
        .into_iter()
        .filter(|(_, topic)| is_over(topic.point));
    let mut records = Vec::from_iter(
        over.take(2 * REMOVED_MAX)
            .map(|(id, _)| rows::DELETED_TOPIC.at(id).remove()),
    );
    for (id, topic) in completed {
        records.extend(topics::delete(*id));
        records.extend(
            topic
                .iter()
                .filter(|_| is_kept)
                .map(|topic| rows::DELETED_TOPIC.at(*id).set(topic)),
        );
    }
    records
}

/// The deleted topics that can be restored, oldest first.
pub(super) fn list(image: &Image) -> Vec<DeletedTopic> {
    let all = image.rows(&rows::DELETED_TOPIC).into_iter().map(|(_, topic)| topic);
    let mut all = Vec::from_iter(all.filter(|topic| image.has_row(&rows::POINT.at(topic.point))));
    all.sort_by_key(|topic| topic.point);
    all
}

/// The points that must not be thinned out.
pub(super) fn spared(image: &Image) -> BTreeSet<PointId> {
    let all = BTreeSet::from_iter(list(image).into_iter().map(|topic| topic.point));
    if all.len() > SPARED_MAX * 4 / 5 {
        tracing::warn!(
            "{} restore points have deleted topics. Only the newest {SPARED_MAX} are sure to stay",
            all.len()
        );
    }
    all.into_iter().rev().take(SPARED_MAX).collect()
}
