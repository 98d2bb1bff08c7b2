//! Which topics belong to a mirror, and whether clients may write to them. `src/broker/mirror/` has the rest.
//!
//! Like the slack of partitions, this is kept among the configuration entries, under names that no
//! topic can have. A guard is one entry for all topics of a mirror, so they become writable at once.

use std::sync::Arc;

use imbl::OrdMap;
use uuid::Uuid;

use super::record::{ConfigResource, MetadataRecord};

/// The resource whose entries map the names of mirrors to their guards.
const GUARDS: &str = "mirrors/guards";
/// Begins the name of a topic's resource, which ends with the topic's id.
const OF_TOPIC: &str = "mirrored/";
/// The entry of a topic's resource that names its mirror.
const MIRROR: &str = "mirror";

/// Why clients cannot write to a topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum WriteGuard {
    /// A mirror fills the topic from another cluster.
    Copy,
    /// The topic is moving to another cluster. Open transactions can still end.
    Frozen,
}

impl WriteGuard {
    fn name(self) -> &'static str {
        match self {
            Self::Copy => "copy",
            Self::Frozen => "frozen",
        }
    }
}

/// The resource with a topic's state in its mirror. It is removed with the topic.
#[must_use]
pub fn of_topic(topic: &Uuid) -> ConfigResource {
    ConfigResource::Topic(format!("{OF_TOPIC}{topic}"))
}

/// The record that adds a topic to a mirror, or takes it out.
#[must_use]
pub fn membership(topic: &Uuid, mirror: Option<&str>) -> MetadataRecord {
    MetadataRecord::Config {
        resource: of_topic(topic),
        name: MIRROR.into(),
        value: mirror.map(str::to_owned),
    }
}

/// The record that sets or removes the guard of a mirror's topics.
#[must_use]
pub fn guard(mirror: &str, guard: Option<WriteGuard>) -> MetadataRecord {
    MetadataRecord::Config {
        resource: ConfigResource::Topic(GUARDS.into()),
        name: mirror.into(),
        value: guard.map(|guard| guard.name().into()),
    }
}

/// An index of those entries, so that an append finds its topic's guard without an allocation.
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

    /// Takes in a configuration entry. Returns the topics whose guard it may change.
    pub(super) fn note(&mut self, resource: &ConfigResource, name: &str, value: Option<&str>) -> Vec<Uuid> {
        let ConfigResource::Topic(resource) = resource else {
            return Vec::new();
        };
        if resource == GUARDS {
            match value {
                Some(value) if value == WriteGuard::Frozen.name() => {
                    self.guards.insert(name.into(), WriteGuard::Frozen)
                }
                Some(_) => self.guards.insert(name.into(), WriteGuard::Copy),
                None => self.guards.remove(name),
            };
            return self.topics_of(name).collect();
        }
        let id = resource.strip_prefix(OF_TOPIC).filter(|_| name == MIRROR);
        let Some(id) = id.and_then(|id| Uuid::try_parse(id).ok()) else {
            return Vec::new();
        };
        match value {
            Some(mirror) => self.mirrors.insert(id, mirror.into()),
            None => self.mirrors.remove(&id),
        };
        vec![id]
    }

    pub(super) fn remove_topic(&mut self, id: &Uuid) {
        self.mirrors.remove(id);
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
