//! Turns the metadata of a backup, `old`, into changes of this cluster's. It does no I/O.

use std::{collections::BTreeSet, ops::Range, sync::Arc};

use millrace_cluster::{
    access::{
        acl::{Acl, ResourceType},
        quota::QuotaEntity,
        scram::ScramMechanism,
    },
    controller::{
        access,
        configs::{self, Operation},
        held_names, reassign, rules, size,
        topics::Defaults,
    },
    metadata::{
        ConfigResource, Image, MetadataRecord, PartitionImage, TopicImage,
        points::Tail,
        rows,
        rules::Rule,
        tier::{Catalog, Role},
    },
    planner::placement,
};
use millrace_engine::LeaderEpoch;
use millrace_settings::{Alterable, StaticSettings};

use super::{
    api::{self, Origin},
    error::{RestoreError, abridged},
    progress,
};
use crate::{
    node::controller::awaited_founders,
    shard::topics::is_internal,
    tiering::{backup::DELETION_SETTINGS, reads::names},
};

/// The old cluster may have gone on after its backup, and its clients ignore lower leader epochs.
const EPOCHS_SKIPPED: i32 = 100_000;
/// It may also have given out more producer ids, which its clients still have.
const PRODUCER_IDS_SKIPPED: i64 = 1 << 34;
/// Partitions of one step. A change of the metadata has at most 10,000 records.
const PARTITIONS_AT_ONCE: usize = 5_000;
/// Partitions in one row of a topic's outcome. Each takes up to 115 bytes, and a change has at most 4 MiB.
const PARTITIONS_PER_ROW: usize = 20_000;

/// The topics of users.
pub(super) fn topics(image: &Image) -> impl Iterator<Item = &Arc<TopicImage>> {
    image.topics().filter(|topic| !is_internal(&topic.name))
}

pub(super) fn check_empty(here: &Image) -> Result<(), RestoreError> {
    abridged(topics(here).map(|topic| &topic.name)).map_or(Ok(()), |topics| Err(RestoreError::NotEmpty { topics }))
}

/// Topics would get fewer replicas for good if a founder registered after the restore.
pub(super) fn check_founded(here: &Image) -> Result<(), RestoreError> {
    awaited_founders(here).next().map_or(Ok(()), |node| {
        Err(RestoreError::not_yet(format!(
            "node {node} has not registered as a broker yet: start it"
        )))
    })
}

/// Throttles name the old brokers, or were meant for a move between them.
pub(in crate::tiering) fn is_throttle(setting: &str) -> bool {
    setting.contains(".replication.throttled.")
}

pub(super) fn has_user(image: &Image, user: &str) -> bool {
    (ScramMechanism::ALL.iter()).any(|mechanism| image.credential(user, *mechanism).is_some())
}

pub(super) fn users(image: &Image) -> BTreeSet<&str> {
    image.credentials().map(|(user, ..)| user).collect()
}

pub(super) fn replication_factor(topic: &TopicImage) -> usize {
    (topic.partitions.get(0)).map_or(1, |partition| reassign::target(partition).len())
}

/// What is to be restored.
#[derive(Clone)]
pub(in crate::tiering) struct Chosen {
    /// It has the topics.
    pub image: Image,
    /// The newest backup has the users, ACLs, quotas and rules, so that an earlier point brings back none that are
    /// revoked.
    pub newest: Image,
    /// Time of the restore point, ms since 1970.
    pub point_ms: Option<i64>,
}

impl Chosen {
    pub(super) fn all_of(image: &Image) -> Self {
        Self {
            image: image.clone(),
            newest: image.clone(),
            point_ms: None,
        }
    }
}

/// The catalog that a partition begins with.
pub(in crate::tiering) fn catalog(old: &Catalog, tail: Option<&Tail>) -> Catalog {
    let mut catalog = old.clone();
    // New objects must not have the generation of those in the tail.
    catalog.generation = (catalog.generation).max(tail.map_or(0, |tail| tail.objects.generation));
    match old.role {
        Role::Tier => catalog.released = old.next_offset(),
        Role::Backup if tail.is_none() => catalog.role = Role::Refill,
        _ => {}
    }
    catalog
}

/// A topic as it is restored on this number of brokers.
pub(in crate::tiering) fn outcome(old: &Chosen, topic: &TopicImage, brokers: usize) -> api::RestoredTopic {
    outcome_of(old, topic, brokers, 0..topic.partitions.len())
}

/// As [`outcome`], with only those partitions of a range that exist.
fn outcome_of(old: &Chosen, topic: &TopicImage, brokers: usize, range: Range<usize>) -> api::RestoredTopic {
    let partition = |(_, index, _)| {
        let key = topic.key(index);
        let (catalog, tail) = (old.image.catalogs().get(&key), old.image.row(&rows::TAIL.of(key)));
        let catalog = catalog.cloned().unwrap_or_default();
        let end = tail.as_ref().map_or(catalog.next_offset(), |tail| tail.end);
        let parts = (catalog.parts.iter()).chain(tail.iter().flat_map(|tail| &tail.objects.parts));
        // Producers choose timestamps, so one may be missing or lie in the future.
        let newest_ms = parts.map(|part| match part.max_timestamp {
            ..0 => part.appended_ms,
            timestamp => timestamp.min(part.appended_ms),
        });
        let cut_ms = old.point_ms.filter(|_| tail.is_some()).unwrap_or(i64::MAX);
        let uploaded = old.newest.catalogs().get(&key).filter(|now| now.has_records());
        api::RestoredPartition {
            end_offset: end.0,
            whole_until_ms: (newest_ms.max().filter(|_| catalog.start < end)).map(|ms| ms.min(cut_ms)),
            uploaded_end_offset: uploaded.map(|now| now.end.0).filter(|uploaded| *uploaded > end.0),
        }
    };
    api::RestoredTopic {
        name: topic.name.clone(),
        id: topic.id.to_string(),
        replication_factor: replication_factor(topic).min(brokers),
        partitions: topic
            .enumerate()
            .take(range.end)
            .skip(range.start)
            .map(partition)
            .collect(),
    }
}

/// Gives topics the old defaults as settings of their own where the defaults here differ, so that no record
/// is deleted sooner. `given` has this broker's static settings.
pub(in crate::tiering) fn keep_retention(
    old: &Image,
    here: &Image,
    given: &StaticSettings,
    notes: &mut Vec<String>,
) -> Image {
    let mut records = Vec::new();
    for (name, of_brokers) in DELETION_SETTINGS {
        let [restored, own] = [old, here].map(|image| image.config(&ConfigResource::Broker(None), of_brokers));
        let now = own.or(restored).unwrap_or_else(|| given.get(of_brokers));
        let of_old_broker = old.row(&rows::STATIC_DEFAULT.at(name));
        let Some(value) = restored.or(of_old_broker.as_deref()).filter(|value| *value != now) else {
            continue;
        };
        let resource = |topic: &TopicImage| ConfigResource::Topic(topic.name.clone());
        let bare: Vec<_> = topics(old)
            .filter(|topic| old.config(&resource(topic), name).is_none())
            .collect();
        records.extend(bare.iter().map(|topic| MetadataRecord::Config {
            resource: resource(topic),
            name: name.into(),
            value: Some(value.into()),
        }));
        let list = abridged(bare.iter().map(|topic| &topic.name));
        notes
            .extend(list.map(|list| format!("The default here is {now}, so these topics get {name}={value}: {list}.")));
    }
    old.apply(&records)
}

/// They decide who may go on with the restore, so they all come in its first change.
pub(super) fn cluster_acls(old: &Image) -> Vec<MetadataRecord> {
    let of_cluster = old.acls().iter().filter(|acl| acl.resource == ResourceType::Cluster);
    of_cluster.cloned().map(MetadataRecord::Acl).collect()
}

/// The first change of a restore; none if it has begun.
pub(super) fn begin(here: &Image, old: &Image, origin: &Origin) -> Result<Vec<MetadataRecord>, RestoreError> {
    if let Some(begun) = progress::origin(here) {
        progress::check_source(&begun, Some(&origin.cluster_id))?;
        // Another command has begun at the same time.
        return match begun.point == origin.point {
            true => Ok(Vec::new()),
            false => Err(RestoreError::not_yet("another command has begun the restore")),
        };
    }
    check_empty(here)?;
    let mut records = vec![
        rows::ORIGIN.set(origin),
        rows::RESTORING.set(rows::True),
        rows::ANCESTORS.set(names::lineage(old)),
    ];
    if old.next_producer_id > 0 {
        let next = (old.next_producer_id.max(here.next_producer_id)).saturating_add(PRODUCER_IDS_SKIPPED);
        records.push(MetadataRecord::ProducerIds { next });
    }
    let secret = old.decoy_secret().filter(|_| here.decoy_secret().is_none());
    records.extend(secret.map(|secret| MetadataRecord::DecoySecret { secret: *secret }));
    records.extend(cluster_acls(old));
    // The points of the empty cluster would take every restored record for a later one.
    records.extend((here.row_keys(&rows::POINT).into_iter()).map(|id| rows::POINT.at(id).remove()));
    Ok(records)
}

/// Tries out the steps before the topics, so that a setting, ACL or topic that this cluster refuses stops a restore
/// before its first change.
pub(super) fn rehearse(defaults: &Defaults, here: &Image, old: &Chosen, origin: &Origin) -> Result<(), RestoreError> {
    let mut image = here.apply(&begin(here, &old.newest, origin)?);
    for step in RestoreStep::before_topics(&old.newest) {
        let records = step.records(defaults, &image, old)?;
        size::check(&records)?;
        image.extend(&records);
    }
    for topic in topics(&old.image).filter(|topic| !progress::has_topic(here, &topic.name)) {
        held_names::check(here, &topic.name)?;
    }
    Ok(())
}

/// The first partition of each further row of a topic's outcome.
fn further_rows(topic: &TopicImage) -> impl Iterator<Item = usize> {
    (PARTITIONS_PER_ROW..topic.partitions.len()).step_by(PARTITIONS_PER_ROW)
}

/// A part of the backup that is committed as a whole, unless this cluster has it.
pub(super) enum RestoreStep {
    Acl(Acl),
    /// The records of all its quotas.
    Quotas(QuotaEntity, Vec<MetadataRecord>),
    /// The rule for a prefix.
    Rule(Arc<str>, Rule),
    User(String),
    /// The settings of a group, or the defaults of brokers.
    Settings(ConfigResource),
    /// A record that the partition of this index must not begin without.
    Before(Arc<TopicImage>, u32, MetadataRecord),
    /// A further row of a wide topic's outcome, from this partition on.
    Outcome(Arc<TopicImage>, usize),
    /// Partitions. The first one comes with its topic.
    Partitions(Arc<TopicImage>, Range<usize>),
}

impl RestoreStep {
    /// Users come after the ACLs, quotas and rules that limit them.
    pub(super) fn before_topics(old: &Image) -> Vec<Self> {
        let mut steps: Vec<_> = old.acls().iter().cloned().map(Self::Acl).collect();
        for (entity, limits) in old.quotas().iter() {
            let records = limits.iter().map(|(key, limit)| MetadataRecord::Quota {
                entity: entity.clone(),
                key: *key,
                limit: Some(*limit),
            });
            steps.push(Self::Quotas(entity.clone(), records.collect()));
        }
        steps.extend((old.rules().iter()).map(|ruled| Self::Rule(Arc::clone(&ruled.prefix), ruled.rule)));
        steps.extend(users(old).into_iter().map(|user| Self::User(user.into())));
        steps.push(Self::Settings(ConfigResource::Broker(None)));
        steps.extend((old.configured_groups()).map(|group| Self::Settings(ConfigResource::Group(group.into()))));
        steps
    }

    pub(super) fn of_topics(old: &Image) -> Vec<Self> {
        let mut steps = Vec::new();
        for topic in topics(old) {
            let resource = ConfigResource::Topic(topic.name.clone());
            for (name, value) in old.configs(&resource).filter(|(name, _)| !is_throttle(name)) {
                let (resource, name, value) = (resource.clone(), name.into(), Some(value.into()));
                let record = MetadataRecord::Config { resource, name, value };
                steps.push(Self::Before(Arc::clone(topic), 0, record));
            }
            for key in topic.enumerate().map(|(_, index, _)| topic.key(index)) {
                let (tail, loans) = (old.row(&rows::TAIL.of(key)), rows::LOANS.at(key));
                let records = [
                    (old.catalogs().get(&key)).map(|old| catalog(old, tail.as_ref()).record(&key)),
                    tail.map(|tail| rows::TAIL.of(key).set(tail)),
                    old.row(&loans).map(|lent| loans.set(lent)),
                ];
                let before = |record| Self::Before(Arc::clone(topic), key.partition, record);
                steps.extend(records.into_iter().flatten().map(before));
            }
            let origin = rows::TOPIC_ORIGIN.of(topic.id);
            steps.extend((old.row(&origin)).map(|known| Self::Before(Arc::clone(topic), 0, origin.set(known))));
            let time = rows::RESTORED_MS.of(topic.id);
            steps.extend((old.row(&time)).map(|ms| Self::Before(Arc::clone(topic), 0, time.set(ms))));
            let count = topic.partitions.len();
            steps.extend(further_rows(topic).map(|first| Self::Outcome(Arc::clone(topic), first)));
            for first in (0..count).step_by(PARTITIONS_AT_ONCE) {
                let range = first..count.min(first + PARTITIONS_AT_ONCE);
                steps.push(Self::Partitions(Arc::clone(topic), range));
            }
        }
        steps
    }

    /// What the step changes in `here`.
    pub(super) fn records(
        &self,
        defaults: &Defaults,
        here: &Image,
        chosen: &Chosen,
    ) -> Result<Vec<MetadataRecord>, RestoreError> {
        let old = &chosen.newest;
        Ok(match self {
            _ if !progress::is_running(here) => Vec::new(),
            Self::Acl(acl) => access::create_acl(here, acl)?,
            Self::Quotas(entity, records) if !here.quotas().has(entity) => {
                let row = rows::REQUEST_TIME.at(entity.clone());
                let exact_us = old.row(&row);
                records
                    .iter()
                    .cloned()
                    .chain(exact_us.map(|time_us| row.set(time_us)))
                    .collect()
            }
            Self::Rule(prefix, rule) if here.rules().get(prefix).is_none() => {
                vec![rules::set(here, prefix, *rule, &[])?]
            }
            Self::User(user) if !has_user(here, user) => {
                let record = |mechanism| {
                    Some(MetadataRecord::Credential {
                        user: user.clone(),
                        mechanism,
                        credential: Some(old.credential(user, mechanism)?.clone()),
                    })
                };
                ScramMechanism::ALL.into_iter().filter_map(record).collect()
            }
            Self::Settings(resource) => {
                let is_due = |(name, _): &(&str, &str)| !is_throttle(name) && here.config(resource, name).is_none();
                let set = |(name, value): (&str, &str)| (name.into(), Operation::Set, Some(value.into()));
                let changes: Vec<_> = old.configs(resource).filter(is_due).map(set).collect();
                configs::alter_incrementally(here, &Alterable, resource, &changes)?
            }
            Self::Before(topic, index, record) if next_partition(here, topic)?.is_some_and(|next| next <= *index) => {
                vec![record.clone()]
            }
            Self::Outcome(topic, first) if next_partition(here, topic)?.is_some() => {
                let part = outcome_of(
                    chosen,
                    topic,
                    defaults.brokers.len(),
                    *first..first + PARTITIONS_PER_ROW,
                );
                vec![progress::further_row(&part, *first)]
            }
            Self::Partitions(topic, range) => match next_partition(here, topic)?.map(|next| next as usize) {
                Some(next) if range.contains(&next) => partitions(defaults, (here, chosen), topic, next..range.end)?,
                _ => Vec::new(),
            },
            Self::Quotas(..) | Self::Rule(..) | Self::User(_) | Self::Before(..) | Self::Outcome(..) => Vec::new(),
        })
    }
}

/// The first partition of a topic that is still to be restored; `None` if the topic is done.
fn next_partition(here: &Image, topic: &TopicImage) -> Result<Option<u32>, RestoreError> {
    match here.topic_folded(&topic.name) {
        _ if progress::has_topic(here, &topic.name) => Ok(None),
        None => Ok(Some(0)),
        Some(own) if own.id == topic.id => Ok(Some(own.partition_count())),
        Some(other) => Err(RestoreError::TopicExists {
            topic: other.name.clone(),
        }),
    }
}

/// Places these partitions on this cluster's brokers.
fn partitions(
    defaults: &Defaults,
    (here, old): (&Image, &Chosen),
    topic: &TopicImage,
    range: Range<usize>,
) -> Result<Vec<MetadataRecord>, RestoreError> {
    let (id, brokers, mut records) = (topic.id.into_bytes(), &defaults.brokers, Vec::new());
    if !brokers.iter().any(|broker| broker.active) {
        return Err(RestoreError::not_yet("no broker takes replicas"));
    }
    if range.start == 0 {
        held_names::check(here, &topic.name)?;
        let name = topic.name.clone();
        records.push(MetadataRecord::Topic { id, name });
    }
    let first = usize::from(id[15]) + range.start;
    let replicas = replication_factor(topic).min(brokers.len());
    let placed = placement::spread(brokers, first, range.len(), replicas);
    for ((_, partition, before), replicas) in topic.enumerate().skip(range.start).zip(placed) {
        let state = PartitionImage {
            leader_epoch: LeaderEpoch(before.leader_epoch.0.saturating_add(EPOCHS_SKIPPED)),
            ..PartitionImage::new_among(replicas, |node| here.is_active(node))
        };
        records.push(MetadataRecord::Partition {
            topic: id,
            partition,
            state,
        });
    }
    if range.end == topic.partitions.len() {
        // The rows decide, because the feature level may have risen since their steps.
        let is_split = further_rows(topic).all(|first| progress::has_further_row(here, &topic.name, first));
        let end = if is_split { PARTITIONS_PER_ROW } else { range.end };
        let outcome = outcome_of(old, topic, brokers.len(), 0..end);
        records.push(rows::RESTORED.at(&topic.name).set(outcome));
    }
    Ok(records)
}

#[cfg(test)]
pub(super) mod tests {
    use millrace_cluster::{
        metadata::{HELD_NAMES_LEVEL, Member, NodeId, Registration},
        planner::placement::Place,
    };
    use millrace_engine::{Offset, PartitionKey};
    use uuid::Uuid;

    use super::{super::notes::origin, *};

    pub(in crate::tiering::restore) const ID: [u8; 16] = [7; 16];
    /// Enough for two steps.
    const PARTITIONS: u32 = PARTITIONS_AT_ONCE as u32 + 1;

    pub(in crate::tiering::restore) fn cluster(id: &str) -> Image {
        Image::default().apply(&[MetadataRecord::Cluster { id: id.into() }])
    }

    fn key(partition: u32) -> PartitionKey {
        let topic = Uuid::from_bytes(ID);
        PartitionKey { topic, partition }
    }

    pub(in crate::tiering::restore) fn topic(id: [u8; 16]) -> MetadataRecord {
        let name = "orders".into();
        MetadataRecord::Topic { id, name }
    }

    /// Its first and last partitions have catalogs.
    fn old() -> Image {
        let setting = |name: &str| MetadataRecord::Config {
            resource: ConfigResource::Topic("orders".into()),
            name: name.into(),
            value: Some("*".into()),
        };
        let mut records = vec![
            topic(ID),
            setting("kept"),
            setting("leader.replication.throttled.replicas"),
        ];
        records.extend((0..PARTITIONS).map(|partition| MetadataRecord::Partition {
            topic: ID,
            partition,
            state: PartitionImage::new(vec![NodeId(5), NodeId(6)]),
        }));
        for (partition, role) in [(0, Role::Tier), (PARTITIONS - 1, Role::Backup)] {
            let mut catalog = Catalog::default().emptied(role);
            catalog.end = Offset(9);
            records.push(catalog.record(&key(partition)));
        }
        cluster("old").apply(&records)
    }

    fn begun(old: &Image) -> Image {
        let here = cluster("new");
        here.apply(
            &begin(
                &here,
                old,
                &origin((&Chosen::all_of(old), 0), (&here, 1), 0, Vec::new()),
            )
            .expect("nothing is in the way"),
        )
    }

    fn one_broker() -> Defaults {
        let broker = Place {
            node: NodeId(1),
            rack: None,
            active: true,
        };
        Defaults {
            brokers: vec![broker],
            draining: Vec::new(),
            partitions: 1,
            replication_factor: 1,
        }
    }

    fn rehearse_on(here: &Image, old: &Image) -> Result<(), RestoreError> {
        let old = Chosen::all_of(old);
        rehearse(&one_broker(), here, &old, &origin((&old, 0), (here, 1), 0, Vec::new()))
    }

    fn take(here: &Image, old: &Image, steps: &[RestoreStep]) -> Result<Image, RestoreError> {
        let defaults = one_broker();
        (steps.iter()).try_fold(here.clone(), |here, step| {
            let records = step.records(&defaults, &here, &Chosen::all_of(old))?;
            size::check(&records)?;
            Ok(here.apply(&records))
        })
    }

    #[test]
    fn a_restore_waits_for_a_founder_that_has_not_registered() {
        let with_member = |voter| {
            cluster("new").apply(&[MetadataRecord::Member(Member {
                node: NodeId(3),
                directory: [3; 16],
                generation: 0,
                address: "three:9094".into(),
                voter,
            })])
        };
        let refusal = check_founded(&with_member(true)).expect_err("node 3 is missing");
        assert!(refusal.is_passing() && refusal.to_string().contains("node 3"));
        assert_eq!(check_founded(&with_member(false)), Ok(()));
    }

    #[test]
    fn a_restore_that_stops_after_any_step_is_safe_and_can_be_repeated() {
        let old = old();
        let (here, steps) = (begun(&old), RestoreStep::of_topics(&old));
        let whole = take(&here, &old, &steps).expect("nothing is in the way");
        for stop in 0..=steps.len() {
            let part = take(&here, &old, &steps[..stop]).expect("nothing is in the way");
            for key in part.partitions().map(|(_, index, _)| key(index)) {
                assert_eq!(part.catalogs().get(&key), whole.catalogs().get(&key), "after {stop}");
            }
            assert!(
                take(&part, &old, &steps).expect("nothing is in the way") == whole,
                "after {stop}"
            );
        }
        let catalogs: Vec<_> = whole.catalogs().iter().map(|(_, c)| (c.role, c.released.0)).collect();
        assert_eq!(catalogs, [(Role::Tier, 9), (Role::Refill, 0)]);
        let resource = ConfigResource::Topic("orders".into());
        assert_eq!(whole.configs(&resource).collect::<Vec<_>>(), [("kept", "*")]);
        let last = whole
            .partition(&key(0).topic, PARTITIONS - 1)
            .expect("all partitions exist");
        assert_eq!(
            (&last.replicas[..], last.leader_epoch.0),
            (&[NodeId(1)][..], EPOCHS_SKIPPED)
        );
    }

    fn wide(partitions: u32) -> Image {
        let mut records = vec![topic(ID)];
        records.extend((0..partitions).map(|partition| MetadataRecord::Partition {
            topic: ID,
            partition,
            state: PartitionImage::new(vec![NodeId(5)]),
        }));
        for partition in (0..partitions).step_by(9_999) {
            let mut catalog = Catalog::default().emptied(Role::Tier);
            catalog.end = Offset(partition.into());
            records.push(catalog.record(&key(partition)));
        }
        cluster("old").apply(&records)
    }

    #[test]
    fn a_restore_that_began_with_one_row_for_each_outcome_ends_with_one() {
        let old = wide(PARTITIONS_PER_ROW as u32 + 1);
        let mut steps = RestoreStep::of_topics(&old);
        steps.retain(|step| !matches!(step, RestoreStep::Outcome(..)));
        let whole = take(&begun(&old), &old, &steps).expect("each step fits a change");
        assert_eq!(whole.row_keys(&rows::RESTORED), ["orders"]);
        assert_eq!(progress::topics(&whole)[0].partitions.len(), PARTITIONS_PER_ROW + 1);
    }

    #[test]
    fn a_topic_whose_outcome_exceeds_one_change_is_restored_and_reported_whole() {
        const WIDE: u32 = 110_000;
        let old = wide(WIDE);
        assert_eq!(rehearse_on(&cluster("new"), &old), Ok(()));
        let steps = RestoreStep::of_topics(&old);
        let (last, others) = steps.split_last().expect("there are steps");
        let here = begun(&cluster("old"));
        let part = take(&here, &old, others).expect("each step fits a change");
        assert!(progress::topics(&part).is_empty());
        let whole = take(&part, &old, std::slice::from_ref(last)).expect("the last step fits a change");
        assert_eq!(whole.partitions().count(), WIDE as usize);
        let planned = outcome(&Chosen::all_of(&old), old.topic("orders").expect("it exists"), 1);
        assert!(progress::topics(&whole) == [planned]);
    }

    #[test]
    fn a_name_that_is_held_stops_a_restore_before_its_first_change_and_before_its_topic() {
        let broker = |node| {
            MetadataRecord::Broker(Registration {
                node: NodeId(node),
                incarnation: [0; 16],
                directory: [0; 16],
                clients: Vec::new(),
                peers: Vec::new(),
                rack: None,
                min_insync: 1,
                start: 1,
                levels: (1, HELD_NAMES_LEVEL),
            })
        };
        let deletion = [
            MetadataRecord::FeatureLevel {
                level: HELD_NAMES_LEVEL,
            },
            broker(1),
            broker(2),
            topic([8; 16]),
            MetadataRecord::RemoveTopic { id: [8; 16] },
        ];
        let old = old();
        let rehearsed = rehearse_on(&cluster("new").apply(&deletion), &old);
        let taken = take(&begun(&old).apply(&deletion), &old, &RestoreStep::of_topics(&old));
        for refusal in [rehearsed.err(), taken.err()] {
            assert!(refusal.is_some_and(|error| error.to_string().contains("'orders' has just been deleted")));
        }
    }

    #[test]
    fn a_topic_that_was_deleted_or_created_meanwhile_is_left_alone() {
        let old = old();
        let (here, steps) = (begun(&old), RestoreStep::of_topics(&old));
        let deleted = take(&here, &old, &steps)
            .expect("nothing is in the way")
            .apply(&[MetadataRecord::RemoveTopic { id: ID }]);
        assert!(take(&deleted, &old, &steps).expect("nothing is in the way") == deleted);
        let refused = take(&here.apply(&[topic([8; 16])]), &old, &steps[..1]);
        assert_eq!(
            refused.err(),
            Some(RestoreError::TopicExists { topic: "orders".into() })
        );
    }
}
