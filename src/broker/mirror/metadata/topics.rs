//! The source's topics with their settings, and the records that make the copies like them.

use std::collections::{BTreeMap, BTreeSet};

use millrace_cluster::{
    access::{acl::Operation as Right, letter_topics::is_own_topic},
    controller::{
        configs::{self, Operation, Registry},
        size,
        topics::{self, Defaults, NewTopic},
    },
    metadata::{ConfigResource, Image, MetadataRecord},
};
use millrace_engine::host::Host;
use millrace_net::kafka::messages::{
    DescribeConfigsRequest,
    describe_configs::{DescribeConfigsResource, DescribeConfigsResourceResult},
    metadata::MetadataResponseTopic,
};
use millrace_settings::{Alterable, BACKUP, check_mirrored, tables::find_topic_setting};
use uuid::Uuid;

use crate::{
    mirror::{
        client::source::{self, Source},
        model::{
            error::MirrorError,
            keep,
            selection::Selection,
            stored::{Copied, Link},
        },
        shared::missing,
    },
    node::controller::awaited_founders,
    shard::{context::Context, topics::is_internal},
};

/// These decide which records a topic takes and keeps, so the source's defaults are copied, too.
const ALWAYS: &[&str] = &[
    "cleanup.policy",
    "delete.retention.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];
/// Beginnings of the settings of replication, flushing, tiering and validation, which are this cluster's own.
const OWN: &[&str] = &[
    "commit.quorum",
    "confluent.",
    "durability",
    "flush.",
    "follower.replication.",
    "leader.replication.",
    "local.retention.",
    "min.insync.replicas",
    "remote.",
    "replica.placement.fixed",
    "unclean.leader.election.enable",
];
/// Those of them that make an own dead-letter topic safe, whatever a cluster's defaults are.
const OF_LETTERS: &[&str] = &[
    "flush.messages",
    "min.insync.replicas",
    "unclean.leader.election.enable",
];
/// Up to Kafka 3.5, the one limit of timestamps. Up to 3.9 it replaces each of the others that has no limit (KIP-937).
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const TIMESTAMP_LIMITS: [&str; 2] = ["message.timestamp.after.max.ms", "message.timestamp.before.max.ms"];
/// Numbers of DescribeConfigs: the resource type, and the source of a value that nobody has set.
const TOPIC: i8 = 2;
pub(in crate::mirror) const DEFAULT: i8 = 5;
/// Topics in one request for settings.
const DESCRIBED_AT_ONCE: usize = 200;

/// A topic of the source.
#[derive(Clone, Debug)]
pub(in crate::mirror) struct Original {
    pub name: String,
    pub id: Uuid,
    pub partitions: usize,
    replicas: usize,
    /// `None` for a setting that has this cluster's default.
    settings: BTreeMap<String, Option<String>>,
}

/// What the source has for a mirror.
#[derive(Default)]
pub(in crate::mirror) struct Survey {
    pub cluster_id: String,
    pub topics: Vec<Original>,
    /// Why topics that are chosen cannot be copied.
    pub errors: Vec<MirrorError>,
    /// Each setting that is not copied, as `name=value`, with a topic that has it and their number.
    left_out: BTreeMap<String, (String, usize)>,
}

fn check_usable(topic: &MetadataResponseTopic) -> Result<(), MirrorError> {
    let (name, rights) = (source::name_of(topic), topic.topic_authorized_operations);
    let reason = if topic.is_internal && !is_own_topic(name) || is_internal(name) {
        "is internal: leave it out. The offsets of groups are copied without it"
    } else if rights != i32::MIN && rights & (1 << Right::Read.code()) == 0 {
        "cannot be read: allow the mirror's user Read and DescribeConfigs on it at the source"
    } else {
        return Ok(());
    };
    Err(MirrorError::refused(format!("topic {name} {reason}")))
}

/// A topic's settings, with those of older Kafka replaced by the ones that have the same effect here.
fn under_current_names(settings: &[DescribeConfigsResourceResult]) -> Vec<DescribeConfigsResourceResult> {
    let mut settings = settings.to_vec();
    let Some(old) = settings
        .extract_if(.., |setting| setting.name == TIMESTAMP_DIFFERENCE)
        .last()
    else {
        return settings;
    };
    let limits = |value: &str| value.parse() != Ok(i64::MAX);
    for name in TIMESTAMP_LIMITS {
        settings.retain(|setting| setting.name != name || setting.value.as_deref().is_some_and(limits));
        if settings.iter().all(|setting| setting.name != name) {
            let name = name.into();
            settings.push(DescribeConfigsResourceResult { name, ..old.clone() });
        }
    }
    settings
}

impl Survey {
    /// Reads the topics that `selection` chooses, those that have `copies`, and the dead letters of both.
    pub(in crate::mirror) async fn take(
        source: &Source,
        (mirror, cluster_id): (&str, Option<&str>),
        selection: &Selection,
        copies: &[Copied],
    ) -> Result<Self, MirrorError> {
        let ids: BTreeMap<&str, Uuid> = copies.iter().map(|copy| (copy.name(), copy.source_id)).collect();
        let mut names: BTreeSet<&str> =
            (selection.named.iter().map(String::as_str).chain(ids.keys().copied())).collect();
        // Kafka has no such topics, and would log each question that the mirror's user may not ask.
        let asks_for_letters = !selection.is_open() && source.may_be_millrace().await?;
        let letters = names.iter().filter(|_| asks_for_letters);
        let letters = Vec::from_iter(letters.filter_map(|name| selection.letters_of(name)));
        let all_names = &names | &letters.iter().map(String::as_str).collect();
        let asked = (!selection.is_open()).then(|| Vec::from_iter(all_names));
        let metadata = source.metadata_with_rights(cluster_id, asked).await?;
        let found = source::by_name(&metadata.topics);
        let chosen = |(name, topic): (&&str, &&MetadataResponseTopic)| {
            !topic.is_internal && !is_internal(name) && selection.has_topic(name)
        };
        names.extend(found.iter().filter(|entry| chosen(*entry)).map(|(name, _)| *name));
        names.extend(source::letters_among(&found, selection, &names));
        let mut survey = Self {
            cluster_id: metadata.cluster_id.as_deref().unwrap_or_default().into(),
            ..Self::default()
        };
        let mut usable = Vec::new();
        for name in names {
            let topic = match ids.get(name) {
                Some(id) => source::check_same(mirror, name, *id, found.get(name).copied()),
                None => source::check_exists(name, found.get(name).copied()),
            };
            match topic.and_then(|topic| check_usable(topic).map(|()| topic)) {
                Ok(topic) => usable.push(topic),
                Err(error) => survey.errors.push(error),
            }
        }
        for some in usable.chunks(DESCRIBED_AT_ONCE) {
            survey.describe(source, some).await?;
        }
        Ok(survey)
    }

    async fn describe(&mut self, source: &Source, topics: &[&MetadataResponseTopic]) -> Result<(), MirrorError> {
        let resource = |topic: &&MetadataResponseTopic| DescribeConfigsResource {
            resource_type: TOPIC,
            resource_name: source::name_of(topic).into(),
            configuration_keys: None,
        };
        let request = DescribeConfigsRequest {
            resources: topics.iter().map(resource).collect(),
            ..Default::default()
        };
        let results = source.ask(None, 1..=4, request).await?.results;
        for topic in topics {
            let name = source::name_of(topic);
            let result = results.iter().find(|result| result.resource_name == name);
            let result =
                result.ok_or_else(|| MirrorError::not_yet(format!("the source tells no settings of {name}")))?;
            if let Err(error) = MirrorError::check(result.error_code, || name.into()) {
                self.errors.push(error);
                continue;
            }
            let settings = (under_current_names(&result.configs)
                .iter()
                .filter_map(|setting| self.take_setting(name, setting)))
            .collect();
            self.topics.push(Original {
                name: name.into(),
                id: topic.topic_id,
                partitions: topic.partitions.len(),
                replicas: topic
                    .partitions
                    .iter()
                    .map(|p| p.replica_nodes.len())
                    .min()
                    .unwrap_or(1),
                settings,
            });
        }
        Ok(())
    }

    /// What a copy gets of a setting; `None` if it keeps what it has.
    fn take_setting(
        &mut self,
        topic: &str,
        setting: &DescribeConfigsResourceResult,
    ) -> Option<(String, Option<String>)> {
        let (name, value) = (&*setting.name, setting.value.as_deref()?);
        // Operators stop the writers of a Kafka topic with this limit.
        let is_own = OWN.iter().any(|own| name.starts_with(own)) || (name, value) == ("max.message.bytes", "0");
        // Records that must stay out of the source's object store must stay out of this cluster's, too.
        let is_own = is_own && (name, value) != (BACKUP, "false");
        let is_own = is_own && !(is_own_topic(topic) && OF_LETTERS.contains(&name));
        // Kafka also reports a value as its default if it comes from a setting such as log.roll.hours.
        let is_usual = || find_topic_setting(name).is_none_or(|entry| entry.check(value) == entry.check(entry.default));
        if setting.config_source == DEFAULT && !ALWAYS.contains(&name) && (is_own || is_usual()) {
            return (!is_own).then(|| (name.into(), None));
        }
        let accepted = Alterable.read_topic(name, value).ok().filter(|_| !is_own);
        if accepted.is_none() {
            self.left_out
                .entry(format!("{name}={value}"))
                .or_insert_with(|| (topic.into(), 0))
                .1 += 1;
        }
        Some((name.into(), Some(accepted?)))
    }

    /// Adapts the settings of all topics to the mirror's `--keep`, and to what reversed topics have of their own.
    pub(in crate::mirror) fn keep<H: Host>(&mut self, context: &Context<H>, link: &Link) {
        for topic in &mut self.topics {
            keep::adjust(context, link, (&topic.name, &mut topic.settings));
        }
    }

    /// The names of the compacted topics.
    pub(in crate::mirror) fn compacted(&self) -> Vec<String> {
        let is_compacted = |topic: &&Original| {
            let policy = topic.settings.get("cleanup.policy").and_then(Option::as_ref);
            policy.is_some_and(|policy| policy.contains("compact"))
        };
        (self.topics.iter().filter(is_compacted).map(|topic| topic.name.clone())).collect()
    }

    /// A sentence for each setting that is not copied.
    pub(in crate::mirror) fn notes(&self) -> impl Iterator<Item = String> {
        self.left_out.iter().map(|(setting, (topic, count))| match count - 1 {
            0 => format!("the setting {setting} of topic {topic} is not copied"),
            others => format!("the setting {setting} of topic {topic} and {others} more is not copied"),
        })
    }
}

impl Original {
    /// The records that create its copy, with the id `id`.
    pub(in crate::mirror) fn create(
        &self,
        (defaults, image): (&Defaults, &Image),
        mirror: &str,
        (id, now_ms): (Uuid, i64),
    ) -> Result<Vec<MetadataRecord>, MirrorError> {
        let brokers = defaults.brokers.len() + awaited_founders(image).count();
        let replicas = i16::try_from(self.replicas.min(brokers)).unwrap_or(1);
        let topic = NewTopic {
            name: self.name.clone(),
            partitions: i32::try_from(self.partitions).unwrap_or(i32::MAX),
            replication_factor: replicas.max(defaults.replication_factor),
            assignments: Vec::new(),
            configs: (self.settings.clone().into_iter().filter(|(_, value)| value.is_some())).collect(),
        };
        let mut records = topics::create(image, defaults, &Alterable, &topic, id)?;
        records.extend(Copied::join(image, &id, mirror, self.id, now_ms));
        Ok(records)
    }

    /// Adds the settings that its copy has of its own, such as `min.insync.replicas`.
    pub(in crate::mirror) fn with_own_settings(&self, image: &Image) -> Self {
        let mut all = self.clone();
        for (name, value) in image.configs(&ConfigResource::Topic(self.name.clone())) {
            all.settings.entry(name.into()).or_insert_with(|| Some(value.into()));
        }
        all
    }

    /// Whether a topic of this name is here, and is not of this mirror.
    pub(super) fn is_taken(&self, image: &Image, mirror: &str) -> bool {
        (image.topic(&self.name)).is_some_and(|topic| image.mirrored().mirror_of(&topic.id) != Some(mirror))
    }

    /// The records that create its copy, or bring the copy's partitions and settings up to date.
    pub(in crate::mirror) fn follow(
        &self,
        (defaults, image): (&Defaults, &Image),
        mirror: &str,
        new: (Uuid, i64),
    ) -> Result<Vec<MetadataRecord>, MirrorError> {
        let name = &self.name;
        if self.is_taken(image, mirror) {
            let saving = if is_own_topic(name) {
                "save its failed jobs and "
            } else {
                ""
            };
            return Err(MirrorError::refused(format!(
                "topic {name} exists in this cluster: {saving}delete it here, or leave it out of the mirror"
            )));
        }
        let about = |error: MirrorError| error.about(format!("topic {name}"));
        let Some(copy) = image.topic(name) else {
            size::check_room_for_rows(image).map_err(|e| about(e.into()))?;
            let creation = self.create((defaults, image), mirror, new).map_err(about)?;
            let counting = missing::count_from_starts(image, mirror, missing::starts_key(name, self.id), new.0);
            return Ok([creation, counting].concat());
        };
        if !source::may_be_same(Copied::of(image, copy).source_id, self.id) {
            return Err(MirrorError::Overtaken { name: mirror.into() });
        }
        let resource = ConfigResource::Topic(name.clone());
        let changed = (self.settings.iter()).filter(|(name, value)| image.config(&resource, name) != value.as_deref());
        let operation = |value: &Option<String>| {
            if value.is_some() {
                Operation::Set
            } else {
                Operation::Delete
            }
        };
        let changes: Vec<_> = (changed.map(|(name, value)| (name.clone(), operation(value), value.clone()))).collect();
        let mut records = Vec::new();
        if !changes.is_empty() {
            records =
                configs::alter_incrementally(image, &Alterable, &resource, &changes).map_err(|e| about(e.into()))?;
            check_mirrored(image, name, &records).map_err(|e| about(e.into()))?;
        }
        if self.partitions > copy.partitions.len() {
            let count = i32::try_from(self.partitions).unwrap_or(i32::MAX);
            records.extend(topics::grow(image, defaults, name, count, None).map_err(|e| about(e.into()))?);
            records.push(missing::due_all(image, copy.id, copy.partitions.len()..self.partitions));
        }
        Ok(records)
    }
}

#[cfg(test)]
mod tests {
    use millrace_cluster::{
        metadata::{Member, NodeId, rows},
        planner::placement::Place,
    };

    use super::*;

    fn original_and_one_broker() -> (Original, Defaults) {
        let original = Original {
            name: "orders".into(),
            id: Uuid::from_u128(7),
            partitions: 1,
            replicas: 3,
            settings: BTreeMap::new(),
        };
        let broker = Place {
            node: NodeId(1),
            rack: None,
            active: true,
        };
        let defaults = Defaults {
            brokers: vec![broker],
            draining: Vec::new(),
            partitions: 1,
            replication_factor: 1,
        };
        (original, defaults)
    }

    #[test]
    fn the_defaults_and_names_of_older_kafka_have_the_same_effect_here() {
        let ([after, before], none) = (TIMESTAMP_LIMITS, &*i64::MAX.to_string());
        let check = |theirs: &[(&str, &str)], expected: &[(&str, &str)]| {
            let setting = |(name, value): &(&str, &str)| DescribeConfigsResourceResult {
                name: (*name).into(),
                value: Some((*value).into()),
                config_source: DEFAULT,
                ..Default::default()
            };
            let (mut survey, theirs) = (Survey::default(), Vec::from_iter(theirs.iter().map(setting)));
            let theirs = under_current_names(&theirs);
            let taken = theirs
                .iter()
                .filter_map(|setting| survey.take_setting("orders", setting));
            let taken = BTreeMap::from_iter(taken.filter_map(|(name, value)| Some((name, value?))));
            assert_eq!(
                Vec::from_iter(taken.iter().map(|(name, value)| (&**name, &**value))),
                expected
            );
            assert_eq!(survey.notes().count(), 0);
        };
        check(&[(TIMESTAMP_DIFFERENCE, none)], &[(after, none), (before, none)]);
        check(&[(TIMESTAMP_DIFFERENCE, "5")], &[(after, "5"), (before, "5")]);
        check(
            &[(after, none), (before, "7"), (TIMESTAMP_DIFFERENCE, "5")],
            &[(after, "5"), (before, "7")],
        );
        check(&[(after, "9"), (before, none)], &[(after, "9"), (before, none)]);
        check(&[("segment.ms", "3600000")], &[("segment.ms", "3600000")]);
        check(
            &[
                ("segment.ms", "604800000"),
                ("flush.messages", none),
                ("message.format.version", "2.8-IV1"),
            ],
            &[],
        );
    }

    #[test]
    fn at_the_limit_of_rows_copies_are_followed_and_none_is_added() {
        let (original, defaults) = original_and_one_broker();
        let follow = |image: &Image| original.follow((&defaults, image), "standby", (Uuid::from_u128(8), 0));
        let full = Image::default().apply(&[rows::CLAIM.set("x".repeat(size::ROWS_BYTES_MAX))]);
        let refusal = follow(&full).expect_err("the rows are at their limit");
        assert!(refusal.to_string().contains("No further topic can be tiered, mirrored"));
        let creation = follow(&Image::default()).expect("there is room");
        assert_eq!(follow(&full.apply(&creation)).ok(), Some(Vec::new()));
    }

    #[test]
    fn a_copy_gets_fewer_replicas_in_a_small_cluster_but_waits_for_the_founders_of_a_new_one() {
        let (original, defaults) = original_and_one_broker();
        let create = |image: &Image| original.create((&defaults, image), "standby", (Uuid::from_u128(8), 0));
        assert!(create(&Image::default()).is_ok());
        let founder = MetadataRecord::Member(Member {
            node: NodeId(2),
            directory: [2; 16],
            generation: 0,
            address: "two:9094".into(),
            voter: true,
        });
        let refusal = create(&Image::default().apply(&[founder])).expect_err("node 2 is missing");
        assert!(refusal.to_string().contains("only 1 broker(s) are registered"));
    }
}
