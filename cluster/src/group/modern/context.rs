//! The inputs and outputs of one change of a group.

use bytes::Bytes;

use super::{Job, pace::Pace};
use crate::{group::history::Event, metadata::Image};

/// Key and value of a record.
pub(crate) type Record = (Bytes, Option<Bytes>);

/// What all groups of a coordinator share.
#[derive(Clone, Default)]
pub(crate) struct Environment {
    pub(super) image: Image,
    /// Grows when topics or partitions are added or removed. Every group then looks at all its topics.
    pub(super) version: u64,
    /// Grows when a pattern may match other topics than before.
    pub(super) names_version: u64,
    pub(super) pace: Pace,
}

impl Environment {
    pub(crate) fn image(&self) -> &Image {
        &self.image
    }

    pub(crate) fn set_image(&mut self, image: &Image) {
        let has_same_acls = std::sync::Arc::ptr_eq(image.acls(), self.image.acls());
        let has_same_names = image.shares_topic_names(&self.image);
        // A topic never loses partitions, so the same sum means the same counts.
        let has_same_partitions = has_same_names && image.partition_count() == self.image.partition_count();
        self.names_version += u64::from(!(has_same_names && has_same_acls));
        self.version += u64::from(!has_same_partitions);
        self.image = image.clone();
    }
}

/// The purpose of a group's request for memory.
#[derive(Clone, Copy)]
pub(crate) enum MemoryNeed {
    NewMember,
    Growth,
    /// The list of topics with share state, which outlasts the members as offsets do.
    ShareTopics,
}

/// The context of one change of one group.
pub(crate) struct ChangeContext<'a> {
    pub(crate) environment: &'a Environment,
    pub(crate) now: i64,
    /// Whether the group may take so many more bytes.
    pub(crate) has_room: &'a dyn Fn(MemoryNeed, usize) -> bool,
    pub(crate) effects: Effects,
}

#[derive(Default)]
pub(crate) struct Effects {
    /// The records of the change, which are written as one batch.
    pub(super) records: Vec<Record>,
    /// The group's own record is due. It is written once, however often the epoch has grown.
    pub(super) has_group_record: bool,
    pub(crate) jobs: Vec<Job>,
    pub(crate) events: Vec<Event>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{MetadataRecord, NodeId, PartitionImage};

    #[test]
    fn only_other_topics_or_partitions_make_groups_look_again() {
        let topic = |id| MetadataRecord::Topic {
            id: [id; 16],
            name: "t".into(),
        };
        let partition = |id, partition, leader| MetadataRecord::Partition {
            topic: [id; 16],
            partition,
            state: PartitionImage::new(vec![NodeId(leader)]),
        };
        let mut environment = Environment::default();
        let mut versions_after = |records: &[MetadataRecord]| {
            environment.set_image(&environment.image.apply(records));
            (environment.version, environment.names_version)
        };
        assert_eq!(versions_after(&[topic(1), partition(1, 0, 1)]), (1, 1));
        assert_eq!(versions_after(&[partition(1, 0, 2)]), (1, 1));
        assert_eq!(versions_after(&[partition(1, 1, 2)]), (2, 1));
        let removal = MetadataRecord::RemoveTopic { id: [1; 16] };
        let created_again = [removal, topic(2), partition(2, 0, 1), partition(2, 1, 1)];
        assert_eq!(versions_after(&created_again), (3, 2));
    }
}
