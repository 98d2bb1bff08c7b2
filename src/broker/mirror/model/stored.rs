//! What the metadata holds of mirrors: a [`Link`] for each, and the state of each [`Copied`] topic.
//! Both are [`rows`].

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use millrace_cluster::controller::topics;
pub use millrace_cluster::metadata::link::Spec;
pub(in crate::mirror) use millrace_cluster::metadata::link::{Link, Moved, Phase};
use millrace_cluster::metadata::{Image, MetadataRecord, TopicImage, mirror, rows};
use millrace_engine::PartitionKey;
use uuid::Uuid;

use super::error::MirrorError;

const MIRRORS_MAX: usize = 16;
/// Bytes of a mirror's name.
const NAME_MAX: usize = 64;

/// The names of some topics of a mirror; `None` for all.
pub(in crate::mirror) type Part<'a> = Option<&'a BTreeSet<String>>;

/// The names of the topics that have left a mirror in stages. It never copies them again.
pub(in crate::mirror) fn moved_names(image: &Image, mirror: &str) -> BTreeSet<String> {
    BTreeSet::from_iter(image.row_keys(&rows::MOVED.of(mirror)))
}

pub(in crate::mirror) fn names(image: &Image) -> Vec<String> {
    image.row_keys(&rows::LINK)
}

/// A check that an image has this link under `name`.
pub(in crate::mirror) fn check_for(
    name: &str,
    link: &Link,
) -> impl Fn(&Image) -> Result<(), MirrorError> + Send + use<> {
    let (name, link, equal) = (name.to_owned(), link.clone(), RefCell::new(String::new()));
    let row = rows::LINK.at(&name);
    move |image| {
        // The text is parsed once, and not for each of a change's many items.
        match image.row_text(&row) {
            Some(text) if text == *equal.borrow() => {}
            Some(text) if image.row(&row).as_ref() == Some(&link) => _ = equal.replace(text.into()),
            _ => return Err(MirrorError::Overtaken { name: name.clone() }),
        }
        Ok(())
    }
}

/// Fails unless there can be a new mirror of this name.
pub(in crate::mirror) fn check_room(image: &Image, name: &str) -> Result<(), MirrorError> {
    if name.len() > NAME_MAX || topics::check_name(name).is_err() {
        return Err(MirrorError::refused(format!(
            "a mirror's name has from 1 to {NAME_MAX} ASCII letters, digits, '.', '_' and '-'"
        )));
    }
    match names(image).len() < MIRRORS_MAX {
        true => Ok(()),
        false => Err(MirrorError::refused(format!(
            "there are {MIRRORS_MAX} mirrors, the most that a cluster takes: delete one, or add the topics to one"
        ))),
    }
}

/// The records that store a mirror, or remove it. They belong into one change.
pub(in crate::mirror) fn records(name: &str, link: Option<&Link>) -> Vec<MetadataRecord> {
    let guard = link.and_then(|link| link.phase.guard());
    vec![rows::LINK.at(name).set_or_remove(link), mirror::guard(name, guard)]
}

/// A topic of a mirror.
#[derive(Clone, Debug)]
pub(in crate::mirror) struct Copied {
    pub image: Arc<TopicImage>,
    /// Its id in the other cluster; nil in a frozen topic, and if that cluster has no ids.
    pub source_id: Uuid,
    /// A time at which the copy had all of the source or was empty, ms since 1970.
    pub current_ms: i64,
    /// For each partition, the offset after the last record that came from the source.
    pub switch_offsets: Vec<i64>,
    /// The partitions that only a resync can mend, with the reasons.
    pub failed: BTreeMap<u32, String>,
}

impl Copied {
    pub(in crate::mirror) fn of(image: &Image, topic: &Arc<TopicImage>) -> Self {
        Self {
            image: Arc::clone(topic),
            source_id: image.row(&rows::SOURCE_ID.of(topic.id)).unwrap_or_default(),
            current_ms: image.row(&rows::CURRENT_MS.of(topic.id)).unwrap_or_default(),
            switch_offsets: image.row(&rows::SWITCH_OFFSETS.of(topic.id)).unwrap_or_default(),
            failed: BTreeMap::from_iter(image.rows(&rows::FAILED.of(topic.id))),
        }
    }

    /// The topics of a mirror, by name.
    pub(in crate::mirror) fn all(image: &Image, mirror: &str) -> Vec<Self> {
        let topics = image.mirrored().topics_of(mirror);
        let mut all: Vec<Self> = (topics.filter_map(|id| Some(Self::of(image, image.topic_by_id(&id)?)))).collect();
        all.sort_unstable_by(|a, b| a.name().cmp(b.name()));
        all
    }

    /// Those of them that are in `part`.
    pub(in crate::mirror) fn of_part(image: &Image, mirror: &str, part: Part<'_>) -> Vec<Self> {
        let mut all = Self::all(image, mirror);
        all.retain(|topic| part.is_none_or(|names| names.contains(topic.name())));
        all
    }

    /// The topics that have left a mirror in stages, unless they were deleted or have joined a mirror since.
    pub(in crate::mirror) fn moved(image: &Image, mirror: &str) -> Vec<Self> {
        let still_here = |(_, moved): (String, Moved)| {
            let topic = image.topic_by_id(&Uuid::from_u128(moved.id))?;
            image.mirrored().mirror_of(&topic.id).is_none().then(|| Self {
                source_id: Uuid::from_u128(moved.source_id),
                switch_offsets: moved.switch_offsets,
                current_ms: moved.moved_ms,
                ..Self::of(image, topic)
            })
        };
        (image.rows(&rows::MOVED.of(mirror)).into_iter().filter_map(still_here)).collect()
    }

    /// The topics of a mirror, and those that have [moved](Self::moved), by name.
    pub(in crate::mirror) fn with_moved(image: &Image, mirror: &str) -> Vec<Self> {
        let mut all = Self::all(image, mirror);
        all.extend(Self::moved(image, mirror));
        all.sort_unstable_by(|a, b| a.name().cmp(b.name()));
        all
    }

    pub(in crate::mirror) fn name(&self) -> &str {
        &self.image.name
    }

    /// A topic of a mirror, by the name that a user has given.
    pub(in crate::mirror) fn named(image: &Image, mirror: &str, name: &str) -> Result<Self, MirrorError> {
        let topic = image
            .topic(name)
            .filter(|topic| image.mirrored().mirror_of(&topic.id) == Some(mirror));
        topic.map(|topic| Self::of(image, topic)).ok_or_else(|| {
            MirrorError::refused(format!(
                "mirror {mirror} has no topic {name}: `millrace mirror status` lists them"
            ))
        })
    }

    pub(in crate::mirror) fn keys(&self) -> impl Iterator<Item = PartitionKey> {
        (0..self.image.partition_count()).map(|index| self.image.key(index))
    }

    /// The records that take a topic out of its mirror.
    pub(in crate::mirror) fn leave(image: &Image, topic: &Uuid) -> Vec<MetadataRecord> {
        [
            image.removals(&rows::CURRENT_MS.of(*topic)),
            image.removals(&rows::FAILED.of(*topic)),
            image.removals(&rows::MIRROR.of(*topic)),
            image.removals(&rows::REVERSED_ENDS.of(*topic)),
            image.removals(&rows::REVERSED_MS.of(*topic)),
            image.removals(&rows::SOURCE_ID.of(*topic)),
            image.removals(&rows::SWITCH_OFFSETS.of(*topic)),
        ]
        .concat()
    }

    /// The records that put a topic into a mirror, without what it had of an earlier one.
    pub(in crate::mirror) fn join(
        image: &Image,
        topic: &Uuid,
        mirror: &str,
        source_id: Uuid,
        now_ms: i64,
    ) -> Vec<MetadataRecord> {
        let mut records = Self::leave(image, topic);
        records.extend(image.removals(&rows::MISSING.of(*topic)));
        records.extend([
            mirror::membership(topic, Some(mirror)),
            rows::SOURCE_ID.of(*topic).set(source_id),
            rows::CURRENT_MS.of(*topic).set(now_ms),
        ]);
        records
    }
}

#[cfg(test)]
mod tests {
    use millrace_cluster::metadata::{ConfigResource, mirror::WriteGuard};

    use super::*;

    /// Lines of `RESOURCE NAME VALUE`, as feature level 11 stores them. Lines may be added.
    const GOLDEN: &str = include_str!("../golden/level_11.txt");

    #[test]
    fn the_entries_of_level_11_are_read() {
        let id = Uuid::from_u128(7);
        let mut records = vec![MetadataRecord::Topic {
            id: id.into_bytes(),
            name: "orders".into(),
        }];
        for line in GOLDEN.lines() {
            let [resource, name, value] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else {
                panic!("{line}");
            };
            let (resource, name, value) = (ConfigResource::Topic(resource.into()), name.into(), Some(value.into()));
            records.push(MetadataRecord::Config { resource, name, value });
        }
        let image = Image::default().apply(&records);
        let phases: Vec<Phase> = image.rows(&rows::LINK).iter().map(|(_, link)| link.phase).collect();
        let expected = [
            Phase::Copying,
            Phase::Paused,
            Phase::Sealed { attempt: 9 },
            Phase::FailingOver { has_offsets: true },
            Phase::Promoted,
            Phase::Frozen,
        ];
        assert_eq!(phases, expected);
        assert!(image.row(&rows::LINK.at("b")).is_some_and(|link| link.may_have_frozen));
        let spec = Spec {
            brokers: "kafka:9092".into(),
            client_file: Some("/etc/source".into()),
            topics: vec!["orders".into()],
            patterns: vec!["p.*".into()],
            is_all: true,
            excluded: vec!["x".into()],
            groups: vec!["g".into()],
            excluded_groups: Vec::new(),
            skips_acls: true,
            since_ms: Some(1),
            keep_ms: Some(2),
            bytes_per_second: Some(3),
        };
        assert_eq!(image.row(&rows::LINK.at("a")).map(|link| link.spec), Some(spec));
        assert_eq!(image.mirrored().guard_of(&id), Some(WriteGuard::Copy));
        let topic = &Copied::all(&image, "a")[0];
        assert_eq!((topic.source_id, topic.current_ms), (Uuid::from_u128(8), 1_000));
        assert_eq!(topic.switch_offsets, [5, 0]);
        assert_eq!(topic.failed, BTreeMap::from([(1, "a reason".to_owned())]));
        let left = image.apply(&Copied::leave(&image, &id));
        assert_eq!(left.configs(&mirror::of_topic(&id)).count(), 0);
    }
}
