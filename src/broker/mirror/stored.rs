//! What the metadata holds of mirrors: a [`Link`] for each, and the state of each [`Copied`] topic.
//! Both are configuration entries under names that no topic can have (docs/formats.md).

use std::{cell::RefCell, collections::BTreeMap, sync::Arc};

use millrace_cluster::controller::topics;
pub use millrace_cluster::metadata::link::Spec;
pub(super) use millrace_cluster::metadata::link::{Link, Phase};
use millrace_cluster::metadata::{ConfigResource, Image, MetadataRecord, TopicImage, mirror};
use millrace_engine::PartitionKey;
use uuid::Uuid;

use super::error::MirrorError;

const MIRRORS_MAX: usize = 16;
/// Bytes of a mirror's name.
const NAME_MAX: usize = 64;
const SOURCE_ID: &str = "source.id";
const CURRENT_MS: &str = "current.ms";
const SWITCH: &str = "switch.offsets";
/// Begins the name of a failed partition's entry, which ends with its index.
const FAILED: &str = "failed/";

fn links() -> ConfigResource {
    ConfigResource::Topic("mirrors/links".into())
}

/// The resource with one entry for each ACL that a mirror has created.
pub(super) fn acls_of(name: &str) -> ConfigResource {
    ConfigResource::Topic(format!("mirrors/acls/{name}"))
}

pub(super) fn entry(resource: ConfigResource, name: impl Into<String>, value: Option<String>) -> MetadataRecord {
    let name = name.into();
    MetadataRecord::Config { resource, name, value }
}

pub(super) fn names(image: &Image) -> Vec<String> {
    image.configs(&links()).map(|(name, _)| name.to_owned()).collect()
}

pub(super) fn find(image: &Image, name: &str) -> Option<Link> {
    serde_json::from_str(image.config(&links(), name)?).ok()
}

pub(super) fn all(image: &Image) -> BTreeMap<String, Link> {
    let read = |(name, json): (&str, &str)| Some((name.to_owned(), serde_json::from_str(json).ok()?));
    image.configs(&links()).filter_map(read).collect()
}

/// A check that an image has this link under `name`.
pub(super) fn check_for(name: &str, link: &Link) -> impl Fn(&Image) -> Result<(), MirrorError> + Send + use<> {
    let (name, link, equal) = (name.to_owned(), link.clone(), RefCell::new(String::new()));
    move |image| {
        // The text is parsed once, and not for each of a change's many items.
        match image.config(&links(), &name) {
            Some(json) if json == *equal.borrow() => {}
            Some(json) if find(image, &name).as_ref() == Some(&link) => _ = equal.replace(json.into()),
            _ => return Err(MirrorError::Overtaken { name: name.clone() }),
        }
        Ok(())
    }
}

/// Fails unless there can be a new mirror of this name.
pub(super) fn check_room(image: &Image, name: &str) -> Result<(), MirrorError> {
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
pub(super) fn records(name: &str, link: Option<&Link>) -> Vec<MetadataRecord> {
    let json = link.map(|link| serde_json::to_string(link).expect("a link is JSON"));
    let guard = link.and_then(|link| link.phase.guard());
    vec![entry(links(), name, json), mirror::guard(name, guard)]
}

/// A topic of a mirror.
#[derive(Clone, Debug)]
pub(super) struct Copied {
    pub image: Arc<TopicImage>,
    /// Its id in the other cluster; nil in a frozen topic.
    pub source_id: Uuid,
    /// A time at which the copy had all of the source or was empty, ms since 1970.
    pub current_ms: i64,
    /// For each partition, the offset after the last record that came from the source.
    pub switch_offsets: Vec<i64>,
    /// The partitions that only a resync can mend, with the reasons.
    pub failed: BTreeMap<u32, String>,
}

impl Copied {
    pub(super) fn of(image: &Image, topic: &Arc<TopicImage>) -> Self {
        let mut copied = Self {
            image: Arc::clone(topic),
            source_id: Uuid::nil(),
            current_ms: 0,
            switch_offsets: Vec::new(),
            failed: BTreeMap::new(),
        };
        for (name, value) in image.configs(&mirror::of_topic(&topic.id)) {
            match name {
                SOURCE_ID => copied.source_id = value.parse().unwrap_or_default(),
                CURRENT_MS => copied.current_ms = value.parse().unwrap_or_default(),
                SWITCH => copied.switch_offsets = serde_json::from_str(value).unwrap_or_default(),
                _ => {
                    let index = name.strip_prefix(FAILED).and_then(|index| index.parse::<u32>().ok());
                    copied.failed.extend(index.map(|index| (index, value.to_owned())));
                }
            }
        }
        copied
    }

    /// The topics of a mirror, by name.
    pub(super) fn all(image: &Image, mirror: &str) -> Vec<Self> {
        let topics = image.mirrored().topics_of(mirror);
        let mut all: Vec<Self> = (topics.filter_map(|id| Some(Self::of(image, image.topic_by_id(&id)?)))).collect();
        all.sort_unstable_by(|a, b| a.name().cmp(b.name()));
        all
    }

    pub(super) fn name(&self) -> &str {
        &self.image.name
    }

    /// A topic of a mirror, by the name that a user has given.
    pub(super) fn named(image: &Image, mirror: &str, name: &str) -> Result<Self, MirrorError> {
        let topic = image
            .topic(name)
            .filter(|topic| image.mirrored().mirror_of(&topic.id) == Some(mirror));
        topic.map(|topic| Self::of(image, topic)).ok_or_else(|| {
            MirrorError::refused(format!(
                "mirror {mirror} has no topic {name}: `millrace mirror status` lists them"
            ))
        })
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = PartitionKey> {
        (0..self.image.partitions.len() as u32).map(|index| self.image.key(index))
    }

    /// The records that take a topic out of its mirror.
    pub(super) fn leave(image: &Image, topic: &Uuid) -> Vec<MetadataRecord> {
        let resource = mirror::of_topic(topic);
        let entries = image.configs(&resource);
        entries.map(|(name, _)| entry(resource.clone(), name, None)).collect()
    }

    /// The records that put a topic into a mirror, without what it had of an earlier one.
    pub(super) fn join(image: &Image, topic: &Uuid, mirror: &str, source_id: Uuid, now_ms: i64) -> Vec<MetadataRecord> {
        let mut records = Self::leave(image, topic);
        records.extend([
            mirror::membership(topic, Some(mirror)),
            entry(mirror::of_topic(topic), SOURCE_ID, Some(source_id.to_string())),
            Self::set_current(topic, now_ms),
        ]);
        records
    }

    pub(super) fn set_current(topic: &Uuid, ms: i64) -> MetadataRecord {
        entry(mirror::of_topic(topic), CURRENT_MS, Some(ms.to_string()))
    }

    pub(super) fn set_switch_offsets(topic: &Uuid, offsets: &[i64]) -> MetadataRecord {
        let json = serde_json::to_string(offsets).expect("numbers are JSON");
        entry(mirror::of_topic(topic), SWITCH, Some(json))
    }

    pub(super) fn set_failed(topic: &Uuid, partition: u32, reason: &str) -> MetadataRecord {
        entry(
            mirror::of_topic(topic),
            format!("{FAILED}{partition}"),
            Some(reason.into()),
        )
    }
}

#[cfg(test)]
mod tests {
    use millrace_cluster::metadata::mirror::WriteGuard;

    use super::*;

    /// Lines of `RESOURCE NAME VALUE`, as feature level 11 stores them. Lines may be added.
    const GOLDEN: &str = include_str!("golden/level_11.txt");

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
            records.push(entry(ConfigResource::Topic(resource.into()), name, Some(value.into())));
        }
        let image = Image::default().apply(&records);
        let phases: Vec<Phase> = all(&image).values().map(|link| link.phase).collect();
        let expected = [
            Phase::Copying,
            Phase::Paused,
            Phase::Sealed { attempt: 9 },
            Phase::FailingOver { has_offsets: true },
            Phase::Promoted,
            Phase::Frozen,
        ];
        assert_eq!(phases, expected);
        assert!(find(&image, "b").is_some_and(|link| link.may_have_frozen));
        let spec = Spec {
            brokers: "kafka:9092".into(),
            client_file: Some("/etc/source".into()),
            topics: vec!["orders".into()],
            patterns: vec!["p.*".into()],
            is_all: true,
            excluded: vec!["x".into()],
            groups: vec!["g".into()],
            skips_acls: true,
            since_ms: Some(1),
            keep_ms: Some(2),
            bytes_per_second: Some(3),
        };
        assert_eq!(find(&image, "a").map(|link| link.spec), Some(spec));
        assert_eq!(image.mirrored().guard_of(&id), Some(WriteGuard::Copy));
        let topic = &Copied::all(&image, "a")[0];
        assert_eq!((topic.source_id, topic.current_ms), (Uuid::from_u128(8), 1_000));
        assert_eq!(topic.switch_offsets, [5, 0]);
        assert_eq!(topic.failed, BTreeMap::from([(1, "a reason".to_owned())]));
    }
}
