//! The inputs and outputs of one change of a group.

use bytes::Bytes;

use super::{Job, pace::Pace};
use crate::metadata::Image;

/// Key and value of a record.
pub(crate) type Record = (Bytes, Option<Bytes>);

/// What all groups of a coordinator share.
#[derive(Clone, Default)]
pub(crate) struct Environment {
    pub(super) image: Image,
    /// Grows with every image.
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
        // A creation that leaves the count as it is comes with a deletion, which is reported.
        if image.topic_count() != self.image.topic_count() || !has_same_acls {
            self.names_changed();
        }
        self.image = image.clone();
        self.version += 1;
    }

    pub(crate) fn names_changed(&mut self) {
        self.names_version += 1;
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
}
