//! Restores one topic from a kept restore point into the running cluster.
//!
//! The topic gets a new id, and *borrows* the objects of the old one, so the time does not depend on its size. One
//! change of the metadata creates it with its catalogs, so an interrupted command leaves nothing or all.

use std::time::Duration;

use millrace_cluster::{
    access::letter_topics::own_topic,
    controller::{
        registry_topic, size,
        topics::{self, Defaults, NewTopic},
    },
    metadata::{
        ConfigResource, Image, MetadataRecord, SAFE_DEFAULTS_LEVEL, TopicImage,
        points::{Loan, PointId, StoredPoint},
        rows,
        tier::{Catalog, Role},
    },
};
use millrace_engine::{LeaderEpoch, PartitionKey, host::Host};
use millrace_settings::{Alterable, units::exact_time_text};
use serde_json::Value;
use uuid::Uuid;

use super::{
    api::{ChosenPoint, Extent, FoundTopic, GroupOffset, OFFSETS_MAX, Search, TopicOrigin, TopicStep},
    offsets,
};
use crate::{
    node::{Node, controller, held_names, services::NodePlatform},
    shard::topics::is_internal,
    tiering::{
        Tiering, check, deletion,
        points::{
            expiry,
            format::{self, Point},
            tail_of,
        },
        restore::{RestoreError, json, plan, refills},
    },
};

/// Time after which a search reads no further point.
const SEARCH_TIME: Duration = Duration::from_secs(5);
/// Partitions of a topic. Each has four records, and a change of the metadata at most 10,000.
const PARTITIONS_MAX: usize = 2_400;
const RETENTIONS: [&str; 2] = ["retention.ms", "retention.bytes"];
/// Deleted topics of one name that an error names.
const CHOICES_MAX: usize = 10;

/// What the command asks for.
#[derive(Clone)]
struct Wanted {
    name: String,
    new_name: String,
    point: PointId,
    keeps_records: bool,
}

pub(super) async fn run<P: NodePlatform>(
    tiering: &Tiering<P>,
    name: String,
    new_name: String,
    step: TopicStep,
) -> Result<Value, RestoreError> {
    tiering
        .node
        .share_store
        .catch_up()
        .await
        .map_err(RestoreError::not_yet)?;
    let here = tiering.context.view().image.clone();
    if let Some(topic) = [&name, &new_name].into_iter().find(|name| is_internal(name)) {
        return Err(RestoreError::Internal { topic: topic.clone() });
    }
    match step {
        TopicStep::Find { at_ms, before } => find(tiering, &here, (name, new_name), at_ms, before).await.map(json),
        TopicStep::Check { point, from } => {
            let old = read(tiering, &here, point).await?.image;
            let id = topic_in(&old, &name, point)?.id;
            Ok(json(check::run(tiering, (&old, Some(id)), from, false).await?))
        }
        TopicStep::Create {
            point,
            keeps_records,
            skips_damage,
        } => {
            if origin(&here, &name, &new_name)?.is_none() {
                let wanted = Wanted {
                    name,
                    new_name: new_name.clone(),
                    point,
                    keeps_records,
                };
                let mut old = read(tiering, &here, point).await?.image;
                old.extend(registry_topic::skip_ids(&old, tiering.context.wall_ms()).as_slice());
                propose(tiering, old, wanted, false).await?;
            } else if keeps_records
                && RETENTIONS
                    .iter()
                    .any(|name| here.config(&ConfigResource::Topic(new_name.clone()), name) != Some("-1"))
            {
                return Err(RestoreError::OtherRetention { topic: new_name });
            }
            let id = tiering.context.view().image.topic(&new_name).map(|topic| topic.id);
            if skips_damage && id.is_some() {
                refills::skip_damage(tiering, id).await?;
            }
            Ok(Value::Null)
        }
        TopicStep::Offsets { point, after } => {
            let old = read(tiering, &here, point).await?;
            let all = offsets_in(&old, topic_in(&old.image, &name, point)?.id);
            Ok(json(Vec::from_iter(all.into_iter().skip(after).take(OFFSETS_MAX))))
        }
        TopicStep::Wait => {
            let topic = here.topic(&new_name).ok_or(RestoreError::Deleted { topic: new_name })?;
            let is_led = topic.enumerate().all(|(.., partition)| partition.leader.is_some());
            let leaderless = || (!is_led).then(|| "some partitions have no leader yet".to_owned());
            Ok(json(refills::waiting(&here, Some(topic.id)).or_else(leaderless)))
        }
    }
}

/// Where the topic `new_name` was restored from, if it exists. Fails if it is any other topic.
fn origin(here: &Image, name: &str, new_name: &str) -> Result<Option<TopicOrigin>, RestoreError> {
    let Some(topic) = here.topic(new_name) else {
        return Ok(None);
    };
    match here.row(&rows::TOPIC_ORIGIN.of(topic.id)) {
        Some(origin) if origin.name == name => Ok(Some(origin)),
        _ => Err(RestoreError::NameTaken { topic: new_name.into() }),
    }
}

fn kept(here: &Image, id: PointId) -> Result<StoredPoint, RestoreError> {
    let stored = here.row(&rows::POINT.at(id)).filter(StoredPoint::is_kept);
    stored.ok_or(RestoreError::PointExpired { time_ms: id.time_ms })
}

async fn read<P: NodePlatform>(tiering: &Tiering<P>, here: &Image, id: PointId) -> Result<Point, RestoreError> {
    match format::read(tiering, &here.cluster_id, id, kept(here, id)?.bytes).await {
        Err(error) if error.is_damage() => Err(RestoreError::PointDamaged {
            time_ms: id.time_ms,
            cause: error.to_string(),
        }),
        read => Ok(read?),
    }
}

fn topic_in<'a>(old: &'a Image, name: &str, point: PointId) -> Result<&'a TopicImage, RestoreError> {
    let topic = old.topic(name).ok_or_else(|| RestoreError::NotInPoint {
        topic: name.into(),
        time_ms: point.time_ms,
    });
    topic.map(|topic| &**topic)
}

async fn find<P: NodePlatform>(
    tiering: &Tiering<P>,
    here: &Image,
    (name, new_name): (String, String),
    at_ms: Option<i64>,
    before: Option<PointId>,
) -> Result<Search, RestoreError> {
    let mut all = expiry::points(here);
    all.retain(|(_, point)| point.is_kept());
    let mut points = expiry::until(&all, at_ms).filter(|(id, _)| before.is_none_or(|before| *id < before));
    if let Some(origin) = origin(here, &name, &new_name)? {
        // A time such as `2h` means a later point when an interrupted command is repeated.
        let id = here.topic(&new_name).map(|topic| topic.id);
        let is_resumed = refills::waiting(here, id).is_some() && at_ms >= Some(origin.point.id.time_ms);
        if at_ms.is_some() && !is_resumed && points.next().is_none_or(|(id, _)| id != origin.point.id) {
            return Err(RestoreError::NameTaken { topic: new_name });
        }
        let mut notes = Vec::new();
        let mut has_dead_letters = false;
        let groups = match read(tiering, here, origin.point.id).await {
            Ok(point) => {
                has_dead_letters = has_letters_of(&point, &name);
                groups_of(&point, topic_in(&point.image, &name, origin.point.id)?.id, &mut notes)
            }
            Err(error @ (RestoreError::PointExpired { .. } | RestoreError::PointDamaged { .. })) => {
                notes.push(format!("The offsets of groups are unknown: {error}."));
                Vec::new()
            }
            Err(error) => return Err(error),
        };
        return Ok(Search::Found(Box::new(FoundTopic {
            origin,
            exists: true,
            has_dead_letters,
            groups,
            notes,
        })));
    }
    let (oldest, _) = all.first().ok_or(RestoreError::NoKeptPoint)?;
    let until = tiering.context.host.uptime() + SEARCH_TIME;
    let deleted_at = if at_ms.is_none() {
        deletion_of(here, &name)?
    } else {
        None
    };
    for (id, _) in points.filter(|(id, _)| deleted_at.is_none_or(|deleted_at| *id == deleted_at)) {
        let point = read(tiering, here, id).await?;
        if at_ms.is_some() || point.image.topic(&name).is_some() {
            let wanted = Wanted {
                name,
                new_name,
                point: id,
                keeps_records: false,
            };
            return Ok(Search::Found(Box::new(describe(tiering, here, point, wanted).await?)));
        } else if tiering.context.host.uptime() >= until {
            return Ok(Search::Before(id));
        }
    }
    let oldest_ms = oldest.time_ms;
    Err(match at_ms {
        Some(_) => RestoreError::BeforeOldest { oldest_ms },
        None => RestoreError::InNoPoint { topic: name, oldest_ms },
    })
}

/// The point at which a topic of this name was deleted. Clients that keep running create the name again, so the last
/// topic is not always the wanted one.
fn deletion_of(here: &Image, name: &str) -> Result<Option<PointId>, RestoreError> {
    let mut deleted = deletion::list(here);
    deleted.retain(|topic| topic.name == name && topic.offsets > 0);
    if deleted.len() < 2 {
        return Ok(deleted.pop().map(|topic| topic.point));
    }
    let choices = deleted.iter().rev().take(CHOICES_MAX).map(|topic| {
        format!(
            "--at {} ({} offsets)",
            exact_time_text(topic.point.time_ms),
            topic.offsets
        )
    });
    let more = (deleted.len() > CHOICES_MAX).then(|| "or an earlier time from `millrace backup list`".to_owned());
    Err(RestoreError::SeveralDeleted {
        topic: name.into(),
        choices: Vec::from_iter(choices.chain(more)).join(", "),
    })
}

fn has_letters_of(point: &Point, topic: &str) -> bool {
    let letters = point.image.topic(&own_topic(topic));
    let catalog = letters.and_then(|letters| point.image.catalogs().get(&letters.key(0)));
    catalog.is_some_and(|catalog| catalog.role != Role::Off)
}

fn offsets_in(point: &Point, topic: Uuid) -> Vec<GroupOffset> {
    let mut groups = Vec::new();
    for (is_share_group, all) in [(false, &point.groups), (true, &point.shares)] {
        for (group, positions) in all {
            let of_topic = positions.iter().filter(|at| at.key().topic == topic);
            groups.extend(of_topic.map(|at| GroupOffset {
                group: group.clone(),
                partition: at.key().partition,
                offset: at.offset,
                is_share_group,
            }));
        }
    }
    groups
}

/// The offsets for a report.
fn groups_of(point: &Point, topic: Uuid, notes: &mut Vec<String>) -> Vec<GroupOffset> {
    let mut groups = offsets_in(point, topic);
    if groups.len() > OFFSETS_MAX {
        notes.push(format!(
            "Only {OFFSETS_MAX} of {} offsets of groups are listed.",
            groups.len()
        ));
        groups.truncate(OFFSETS_MAX);
    }
    groups
}

async fn describe<P: NodePlatform>(
    tiering: &Tiering<P>,
    here: &Image,
    point: Point,
    wanted: Wanted,
) -> Result<FoundTopic, RestoreError> {
    propose(tiering, point.image.clone(), wanted.clone(), true).await?;
    let topic = topic_in(&point.image, &wanted.name, wanted.point)?;
    // End offsets do not show that retention has emptied a topic.
    let offsets = deletion::describe(&point.image, topic, wanted.point).offsets;
    let mut notes = vec![format!("The point has {offsets} offsets of the topic.")];
    let context = &tiering.context;
    let old = plan::keep_retention(&point.image, here, &context.shared.static_settings, &mut Vec::new());
    let settings = context
        .topic_defaults()
        .with_own(old.configs(&ConfigResource::Topic(topic.name.clone())));
    let aged_until_ms = (here.feature_level < SAFE_DEFAULTS_LEVEL).then(|| context.wall_ms());
    notes.extend(offsets::notes(&old, topic, &settings, aged_until_ms));
    let groups = groups_of(&point, topic.id, &mut notes);
    match here.topic(&topic.name) {
        Some(now) if now.id == topic.id => {
            notes.push("This is the topic that exists now. An earlier one of this name needs --at.".into())
        }
        Some(_) => notes.push("This is a deleted topic. `--at now` chooses the one that has its name now.".into()),
        None => {}
    }
    if !point.marks.contains_key(&topic.key(0)) {
        notes.push("The topic's uploads were off or delayed, so it has only what the store had at the point.".into());
    }
    let brokers = controller::defaults(&tiering.node, here).brokers.len();
    Ok(FoundTopic {
        origin: outcome(&point.image, here, (topic, Uuid::nil()), &wanted, brokers),
        exists: false,
        has_dead_letters: has_letters_of(&point, &wanted.name),
        groups,
        notes,
    })
}

fn outcome(
    old: &Image,
    here: &Image,
    (topic, id): (&TopicImage, Uuid),
    wanted: &Wanted,
    brokers: usize,
) -> TopicOrigin {
    let chosen = plan::Chosen {
        image: old.clone(),
        newest: here.clone(),
        point_ms: Some(wanted.point.time_ms),
    };
    let mut restored = plan::outcome(&chosen, topic, brokers);
    (restored.name, restored.id) = (wanted.new_name.clone(), id.to_string());
    TopicOrigin {
        name: wanted.name.clone(),
        point: ChosenPoint {
            id: wanted.point,
            extent: Extent::Point,
        },
        topic: restored,
    }
}

async fn propose<P: NodePlatform>(
    tiering: &Tiering<P>,
    old: Image,
    wanted: Wanted,
    is_dry_run: bool,
) -> Result<(), RestoreError> {
    held_names::release_for(&tiering.node, [&wanted.new_name]).await;
    let decide = move |node: &Node<P>, here: &Image| {
        // A repeated request finds the topic of the first.
        if origin(here, &wanted.name, &wanted.new_name)?.is_some() {
            return Ok(Vec::new());
        }
        let (given, id) = (&node.context.shared.static_settings, node.context.host.random_id());
        let old = plan::keep_retention(&old, here, given, &mut Vec::new());
        let mut records = create(&controller::defaults(node, here), (here, &old), &wanted, id)?;
        if here.feature_level >= SAFE_DEFAULTS_LEVEL {
            records.push(rows::RESTORED_MS.of(id).set(node.context.wall_ms()));
        }
        millrace_settings::check_topic(
            given,
            node.context.shared.node_id,
            here,
            &wanted.new_name,
            false,
            &records,
        )?;
        Ok(records)
    };
    controller::propose(&tiering.node, is_dry_run, decide).await
}

/// The records that create the topic. It does no I/O.
fn create(
    defaults: &Defaults,
    (here, old): (&Image, &Image),
    wanted: &Wanted,
    id: Uuid,
) -> Result<Vec<MetadataRecord>, RestoreError> {
    // The sweep keeps the objects while the point has its row, and afterwards because of the loans.
    kept(here, wanted.point)?;
    let topic = topic_in(old, &wanted.name, wanted.point)?;
    let (name, partitions) = (wanted.name.clone(), topic.partitions.len());
    if partitions > PARTITIONS_MAX {
        let limit = PARTITIONS_MAX;
        return Err(RestoreError::TooWide {
            topic: name,
            partitions,
            limit,
        });
    }
    if old
        .catalogs()
        .get(&topic.key(0))
        .is_none_or(|catalog| catalog.role == Role::Off)
    {
        return Err(RestoreError::NotInStore { topic: name });
    }
    let origin = outcome(old, here, (topic, id), wanted, defaults.brokers.len());
    let unlimited = RETENTIONS.into_iter().filter(|_| wanted.keeps_records);
    let resource = ConfigResource::Topic(name);
    let own = (old.configs(&resource))
        .filter(|(name, _)| !plan::is_throttle(name) && !unlimited.clone().any(|other| other == *name));
    let configs = own.chain(unlimited.clone().map(|name| (name, "-1")));
    let new = NewTopic {
        name: wanted.new_name.clone(),
        partitions: partitions as i32,
        replication_factor: origin.topic.replication_factor as i16,
        assignments: Vec::new(),
        configs: configs.map(|(name, value)| (name.into(), Some(value.into()))).collect(),
    };
    let mut records = topics::create(here, defaults, &Alterable, &new, id)?;
    size::check_room_for_rows(here)?;
    for record in &mut records {
        if let MetadataRecord::Partition { partition, state, .. } = record
            && let Some(before) = topic.partitions.get(*partition as usize)
        {
            // The log must continue the leader epochs of the borrowed records.
            state.leader_epoch = state
                .leader_epoch
                .max(LeaderEpoch(before.leader_epoch.0.saturating_add(1)));
        }
    }
    for (_, index, _) in topic.enumerate() {
        let (source, key) = (
            topic.key(index),
            PartitionKey {
                topic: id,
                partition: index,
            },
        );
        let Some(then) = old.catalogs().get(&source) else {
            continue;
        };
        let (mut catalog, mut tail) = (Catalog::clone(then), old.row(&rows::TAIL.of(source)));
        // The new topic makes a backup of its own, so that the loan can end.
        if catalog.role != Role::Tier && tail.is_none() {
            tail = tail_of(then, then.start, then.next_offset());
            catalog = then.emptied(Role::Backup);
            catalog.delete_below(then.start);
        }
        let catalog = plan::catalog(&catalog, tail.as_ref());
        let mut loans = old.row(&rows::LOANS.at(source)).unwrap_or_default();
        loans.push(Loan {
            lender: topic.id,
            generation: catalog.generation,
        });
        records.extend([catalog.record(&key), rows::LOANS.at(key).set(loans)]);
        records.extend(tail.map(|tail| rows::TAIL.of(key).set(tail)));
    }
    records.push(rows::TOPIC_ORIGIN.of(id).set(origin));
    Ok(records)
}
