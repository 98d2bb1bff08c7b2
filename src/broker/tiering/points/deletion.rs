//! The deletion of a topic while restore points are kept.
//!
//! The topic is first *closed*, and takes no more records. The next point then has all of them, and the change that
//! commits the point removes the topic. If the settings have changed so that the point lacks them, it opens again.
//! Its own dead-letter topic is closed, removed and opened with it.
//!
//! Invariant: a topic is removed only with a point whose surveys began after every leader had seen it closed, and
//! after its last transaction had ended.

use std::{collections::BTreeSet, time::Duration};

use millrace_cluster::{
    access::letter_topics,
    controller::topics,
    metadata::{
        Image, MetadataRecord, TopicImage,
        points::{DeletedTopic, PointId},
        rows::{self, True},
        tier::Role,
    },
};
use millrace_engine::host::Host;
use uuid::Uuid;

use super::{expiry, format::Point};
use crate::shard::context::Context;

/// Topics that one point removes, so that they fit into one change of the metadata.
const REMOVED_MAX: usize = 1_000;
/// Points of deletions that are exempt from thinning.
const SPARED_MAX: usize = 1_000;
const POLL: Duration = Duration::from_millis(20);

/// Whether a topic's deletion waits for a restore point.
pub(crate) fn needs_point(context: &Context<impl Host>, image: &Image, topic: &TopicImage) -> bool {
    !context.settings().backup_retention.is_zero()
        && (image.has_row(&rows::CLAIM) || context.settings().remote_storage_url.is_some())
        && !image.has_row(&rows::RESTORING)
        && match context.tiering_role(topic) {
            Role::Tier => !context.topic_tiering(topic).is_copy_disabled,
            role => role == Role::Backup,
        }
}

/// The records that begin a deletion.
pub(crate) fn close(image: &Image, topic: Uuid) -> Vec<MetadataRecord> {
    let open = with_letters(image, topic).filter(|topic| !image.closed_topics().contains(topic));
    open.map(|topic| rows::CLOSED.of(topic).set(True)).collect()
}

/// A topic, and its own dead-letter topic if it has one.
fn with_letters(image: &Image, topic: Uuid) -> impl Iterator<Item = Uuid> {
    [topic].into_iter().chain(letters_of(image, &topic))
}

fn letters_of(image: &Image, source: &Uuid) -> Option<Uuid> {
    let name = letter_topics::own_topic(&image.topic_by_id(source)?.name);
    image.topic(&name).map(|letters| letters.id)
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

/// The records of a deletion that waits for no point. An earlier point may still have a part of the topic.
pub(crate) fn at_once(image: &Image, topic: &TopicImage) -> Vec<MetadataRecord> {
    let mut records = topics::delete(topic.id);
    records.extend(consequences(image, topic));
    if image
        .catalogs()
        .get(&topic.key(0))
        .is_some_and(|catalog| catalog.role != Role::Off)
        && let Some((point, _)) = expiry::points(image).pop().filter(|(_, point)| point.is_kept())
    {
        records.push(rows::DELETED_TOPIC.at(topic.id).set(describe(image, topic, point)));
    }
    records
}

/// The records that keep what is left of a deleted topic from the readers of the next one of its name: the offsets
/// that consumers still commit, and the copies in its own dead-letter topic.
fn consequences(image: &Image, source: &TopicImage) -> Vec<MetadataRecord> {
    let letters = image.topic(&letter_topics::own_topic(&source.name));
    let mut records = letters.map_or_else(Vec::new, |letters| at_once(image, letters));
    records.extend(topics::note_used_name(image, &source.name));
    records
}

pub(in crate::tiering) fn describe(image: &Image, topic: &TopicImage, point: PointId) -> DeletedTopic {
    let offsets = topic.enumerate().filter_map(|(_, index, _)| {
        let key = topic.key(index);
        let catalog = image.catalogs().get(&key)?;
        let end = image
            .row(&rows::TAIL.of(key))
            .map_or(catalog.next_offset(), |tail| tail.end);
        Some(end - catalog.start)
    });
    DeletedTopic {
        name: topic.name.clone(),
        point,
        partitions: topic.partitions.len(),
        offsets: offsets.fold(0, i64::saturating_add),
    }
}

/// A restore would abort such a transaction, although it may commit. So its topic waits for the next point.
fn has_open_transaction(point: &Point, topic: &Uuid) -> bool {
    let is_open = |key| {
        let tail = point.image.row(&rows::TAIL.of(key));
        tail.is_some_and(|tail| point.marks.get(&key).is_some_and(|mark| mark.stable < tail.end))
    };
    let topic = point.image.topic_by_id(topic);
    topic.is_some_and(|topic| topic.enumerate().any(|(_, index, _)| is_open(topic.key(index))))
}

/// A topic that was closed before a point's surveys.
pub(super) struct ClosedTopic {
    id: Uuid,
    /// Its row, if the point has all its records.
    row: Option<DeletedTopic>,
    /// The same for its own dead-letter topic.
    letters: Option<(Uuid, DeletedTopic)>,
}

/// The topics that were closed `before` a point's surveys, apart from the dead letters of such topics.
pub(super) fn completed(before: &Image, id: PointId, point: &Point) -> Vec<ClosedTopic> {
    let row = |topic: &Uuid| {
        let topic = point.image.topic_by_id(topic)?;
        let is_whole = topic
            .enumerate()
            .all(|(_, index, _)| point.marks.contains_key(&topic.key(index)));
        is_whole.then(|| describe(&point.image, topic, id))
    };
    let closed = before.closed_topics();
    let all_letters = BTreeSet::from_iter(closed.iter().filter_map(|topic| letters_of(before, topic)));
    let complete = |topic: &Uuid| ClosedTopic {
        id: *topic,
        row: row(topic),
        letters: letters_of(before, topic).and_then(|letters| Some((letters, row(&letters)?))),
    };
    (closed.iter())
        .filter(|topic| !all_letters.contains(topic) && !has_open_transaction(point, topic))
        .take(REMOVED_MAX)
        .map(complete)
        .collect()
}

/// The records that go with a point's row.
pub(super) fn finish(
    image: &Image,
    completed: &[ClosedTopic],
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
    for closed in completed
        .iter()
        .filter(|topic| image.closed_topics().contains(&topic.id))
    {
        let Some(row) = closed.row.as_ref().filter(|_| is_kept) else {
            records.extend(with_letters(image, closed.id).map(|topic| rows::CLOSED.of(topic).remove()));
            continue;
        };
        records.extend(topics::delete(closed.id));
        let topic = image.topic_by_id(&closed.id);
        records.extend(topic.into_iter().flat_map(|source| consequences(image, source)));
        records.push(rows::DELETED_TOPIC.at(closed.id).set(row));
        // It replaces the row of `at_once`, which names an earlier point.
        records.extend((closed.letters.iter()).map(|(letters, row)| rows::DELETED_TOPIC.at(*letters).set(row)));
    }
    records
}

/// The deleted topics that can be restored, oldest first.
pub(in crate::tiering) fn list(image: &Image) -> Vec<DeletedTopic> {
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
