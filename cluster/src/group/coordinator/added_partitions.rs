//! Gives the groups that read a topic the offset 0 in its
//! [added partitions](crate::controller::added_partitions).

use std::ops::Range;

use super::{
    super::{classic::Group, error::GroupError, offsets::Committed, records},
    Coordinator, Output,
};
use crate::metadata::{Image, TopicImage};

/// Those of these partitions in which a group has no committed offset.
fn lacking(group: &Group, topic: &TopicImage, added: Range<u32>) -> impl Iterator<Item = i32> {
    let partitions = added.map(u32::cast_signed);
    partitions.filter(move |partition| group.offsets.get(&topic.name, *partition).is_none())
}

impl Coordinator {
    /// The groups among `ids` that read `topic`, and lack an offset in one of these partitions.
    #[must_use]
    pub fn unstarted(&self, ids: &[String], image: &Image, topic: &TopicImage, added: &Range<u32>) -> Vec<String> {
        let is_due = |group: &Group| group.reads(image, topic) && lacking(group, topic, added.clone()).next().is_some();
        let ids = ids.iter().filter(|id| self.groups.get(*id).is_some_and(is_due));
        ids.cloned().collect()
    }

    /// Stores the offset 0 in those of these partitions in which a group has none. No commit may be in flight.
    ///
    /// # Errors
    /// [`GroupError::NoRoomForOffsets`]; nothing is stored then.
    pub fn start_partitions(
        &mut self,
        id: &str,
        topic: &TopicImage,
        added: Range<u32>,
        commit_ms: i64,
    ) -> Result<(), GroupError> {
        let start = Committed::at_start(topic.id, commit_ms);
        let group = self.groups.get(id);
        let partitions = group.map_or_else(Vec::new, |group| lacking(group, topic, added).collect());
        self.check_room_for(self.accounts.user_of(id), id, partitions.len() * start.bytes())?;
        let Some(group) = self.groups.get_mut(id).filter(|_| !partitions.is_empty()) else {
            return Ok(());
        };
        let mut stored = Vec::with_capacity(partitions.len());
        for partition in partitions {
            // The record of a commit would replace the offset of an open transaction.
            let value = if group.pending_offsets.contains(&topic.name, partition) {
                records::repeated_offset_value(&start)
            } else {
                records::offset_value(&start)
            };
            stored.push((records::offset_key(id, &topic.name, partition), Some(value)));
            group.offsets.put(&topic.name, partition, start.clone());
        }
        self.outputs.push_back(Output::Persist {
            group: id.to_owned(),
            records: stored,
            has_new_static_id: false,
        });
        self.offsets_changed(id);
        Ok(())
    }
}
