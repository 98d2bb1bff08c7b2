//! The offsets of deleted topics, and the start of their groups in a new topic of the same name.
//!
//! A consumer without an offset may start at the end, and so skip what the new topic got while it was stopped. So a
//! *mark* replaces a group's offsets in a deleted topic. With it the group stands at 0 in a
//! [re-created](crate::controller::topics::is_recreated) topic wherever it has no offset. The mark goes when those
//! zeros are stored.

use std::collections::{BTreeSet, HashSet};

use super::{
    super::{
        classic::Group,
        error::GroupError,
        offsets::{Committed, MARK, TopicIds},
        records,
    },
    Coordinator, Output,
    offsets::forget,
};
use crate::metadata::Image;

/// How long a mark waits for its topic, ms. Most deleted topics never return, and a mark keeps its group alive.
pub(super) const MARK_RETENTION_MS: i64 = 7 * 86_400_000;

impl Coordinator {
    /// The topics that the groups have committed or pending offsets of.
    #[must_use]
    pub fn committed_topics(&self) -> TopicIds {
        let mut topics = TopicIds::new();
        for (topic, _, committed) in self.groups.values().flat_map(all_offsets) {
            match topics.get_mut(topic) {
                Some(ids) => _ = ids.insert(committed.topic_id),
                None => _ = topics.insert(topic.to_owned(), HashSet::from([committed.topic_id])),
            }
        }
        topics
    }

    /// Replaces the offsets that the groups have in deleted topics with marks. `wall_ms` is the present time.
    pub fn topics_deleted(&mut self, topics: &TopicIds, wall_ms: i64) {
        if topics.is_empty() {
            return;
        }
        let mut changed = Vec::new();
        let groups = self.groups.values_mut();
        for group in groups.filter(|group| group.offsets.are_of_any(topics) || !group.pending_offsets.is_empty()) {
            let gone: BTreeSet<_> = all_offsets(group)
                .filter(|(topic, _, offset)| topics.get(*topic).is_some_and(|ids| ids.contains(&offset.topic_id)))
                .map(|(topic, partition, _)| (topic.to_owned(), partition))
                .collect();
            if !gone.is_empty() {
                // The marks come first, so a log that ends in between has not forgotten the topics.
                let names = gone.iter().map(|(topic, _)| topic.as_str()).collect();
                self.outputs.push_back(mark(group, names, wall_ms));
                self.outputs.extend(forget(group, gone));
                changed.push(group.id.clone());
            }
        }
        for id in changed {
            self.offsets_changed(&id);
        }
    }

    /// The groups among `ids` that have the mark of a re-created topic.
    #[must_use]
    pub fn returning(&self, ids: &[String], image: &Image) -> Vec<String> {
        let is_due = |group: &Group| group.offsets.recreated(image).next().is_some();
        let ids = ids.iter().filter(|id| self.groups.get(*id).is_some_and(is_due));
        ids.cloned().collect()
    }

    /// Replaces a group's marks of re-created topics with the offset 0 where it has none. No commit may be in flight.
    ///
    /// # Errors
    /// [`GroupError::NoRoomForOffsets`]; the remaining marks stay then.
    pub fn start_recreated(&mut self, id: &str, image: &Image, commit_ms: i64) -> Result<(), GroupError> {
        let topics = Vec::from_iter(
            self.groups
                .get(id)
                .into_iter()
                .flat_map(|group| group.offsets.recreated(image)),
        );
        for topic in topics {
            self.start_partitions(id, topic, 0..topic.partition_count(), commit_ms)?;
            let group = self.groups.get_mut(id).expect("it has a mark");
            self.outputs.extend(forget(group, [(topic.name.clone(), MARK)].into()));
            self.offsets_changed(id);
        }
        Ok(())
    }
}

/// The committed and the pending offsets of a group.
fn all_offsets(group: &Group) -> impl Iterator<Item = (&str, i32, &Committed)> {
    group.offsets.iter().chain(group.pending_offsets.iter())
}

/// Gives a group the marks of these topics. Returns their records.
fn mark(group: &mut Group, topics: BTreeSet<&str>, wall_ms: i64) -> Output {
    let mark = Committed::mark(wall_ms);
    let store = |topic| {
        group.offsets.put(topic, MARK, mark.clone());
        (
            records::offset_key(&group.id, topic, MARK),
            Some(records::offset_value(&mark)),
        )
    };
    let records = topics.into_iter().map(store).collect();
    Output::Persist {
        group: group.id.clone(),
        records,
        has_new_static_id: false,
    }
}
