//! Which topics belong to a mirror, and whether clients may write to them. `src/broker/mirror/` has the rest.

use std::sync::Arc;

use imbl::OrdMap;
use uuid::Uuid;

use super::{
    record::{ConfigResource, MetadataRecord},
    rows,
};

/// Why clients cannot write to a topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteGuard {
    /// A mirror fills the topic from another cluster.
    Copy,
    /// The topic is moving to another cluster. Open transactions can still end.
    Frozen,
}

/// The resource with a topic's state in its mirror. It is removed with the topic.
#[must_use]
pub fn of_topic(topic: &Uuid) -> ConfigResource {
    rows::MIRROR.of(*topic).resource()
}

/// The record that adds a topic to a mirror, or takes it out.
#[must_use]
pub fn membership(topic: &Uuid, mirror: Option<&str>) -> MetadataRecord {
    rows::MIRROR.of(*topic).set_or_remove(mirror.map(str::to_owned))
}

/// The record that sets or removes the guard of a mirror's topics.
#[must_use]
pub fn guard(mirror: &str, guard: Option<WriteGuard>) -> MetadataRecord {
    rows::GUARD.at(mirror).set_or_remove(guard)
}

/// An index of those rows, so that an append finds its topic's guard without an allocation.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Mirrored {
    mirrors: OrdMap<Uuid, Arc<str>>,
    guards: OrdMap<Arc<str>, WriteGuard>,
}

impl Mirrored {
    /// The name of the mirror that a topic belongs to.
    #[must_use]
    pub fn mirror_of(&self, topic: &Uuid) -> Option<&str> {
        self.mirrors.get(topic).map(|name| &**name)
    }

    /// Why clients cannot write to a topic; `None` if they can.
    #[must_use]
    pub fn guard_of(&self, topic: &Uuid) -> Option<WriteGuard> {
        self.guards.get(self.mirror_of(topic)?).copied()
    }

    /// The ids of a mirror's topics.
    pub fn topics_of<'a>(&'a self, mirror: &'a str) -> impl Iterator<Item = Uuid> + 'a {
        (self.mirrors.iter()).filter_map(move |(id, name)| (**name == *mirror).then_some(*id))
    }

    pub(super) fn set_guard(&mut self, mirror: &str, guard: Option<WriteGuard>) {
        match guard {
            Some(guard) => self.guards.insert(mirror.into(), guard),
            None => self.guards.remove(mirror),
        };
    }

    pub(super) fn set_mirror(&mut self, topic: Uuid, mirror: Option<String>) {
        match mirror {
            Some(mirror) => self.mirrors.insert(topic, mirror.into()),
            None => self.mirrors.remove(&topic),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{Delta, Image, NodeId, PartitionImage};

    const ID: Uuid = Uuid::from_u128(7);

    fn with_copy() -> Image {
        let topic = MetadataRecord::Topic {
            id: ID.into_bytes(),
            name: "orders".into(),
        };
        let partition = MetadataRecord::Partition {
            topic: ID.into_bytes(),
            partition: 0,
            state: PartitionImage::new(vec![NodeId(0)]),
        };
        let guard = guard("move", Some(WriteGuard::Copy));
        Image::default().apply(&[guard, topic, partition, membership(&ID, Some("move"))])
    }

    #[test]
    fn a_snapshot_keeps_guards() {
        let image = Image::default().apply(&with_copy().snapshot());
        assert_eq!(image.mirrored().guard_of(&ID), Some(WriteGuard::Copy));
        assert_eq!(image, with_copy());
    }

    #[test]
    fn shards_hear_of_the_partitions_whose_guard_has_changed() {
        let (mut image, mut delta) = (with_copy(), Delta::nothing_since(0));
        image.extend_noting(&[guard("move", None)], &mut delta);
        assert_eq!(image.mirrored().guard_of(&ID), None);
        assert_eq!(delta.since(0).map(|changed| changed.len()), Some(1));
    }

    #[test]
    fn a_deleted_topic_leaves_its_mirror() {
        let image = with_copy().apply(&[MetadataRecord::RemoveTopic { id: ID.into_bytes() }]);
        assert_eq!(image.mirrored().topics_of("move").count(), 0);
        assert_eq!(image.configs(&of_topic(&ID)).count(), 0);
    }
}
