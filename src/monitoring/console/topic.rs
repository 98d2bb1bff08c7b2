//! `/console/topic`: a topic's partitions with their replicas, and its settings.

use std::{
    collections::{BTreeSet, HashMap},
    rc::Rc,
};

use millrace_broker::{
    kafka::common::configs::{self, Effective},
    replication::calls::Channel,
    shard::view::View,
};
use millrace_cluster::{
    access::acl::{Operation, ResourceType},
    controller::leadership::min_insync,
    health::PartitionHealth,
    metadata::{ConfigResource, NodeId, PartitionImage, PartitionOf, TopicImage},
};
use millrace_settings::units;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    context::Console,
    http::{
        list::{Key, List, Page},
        query::Query,
        reply::{Reply, RequestFailure, json},
    },
    nodes::Unanswered,
    questions::Question,
    replicas,
    topics::{self, Sums, Volume},
    viewer::Viewer,
};

const COLUMNS: &[&str] = &[
    "partition",
    "leader",
    "in_sync",
    "log_start",
    "high_watermark",
    "records",
    "bytes",
    "bytes_in",
    "records_in",
    "bytes_out",
    "remote_bytes",
    "upload_lag_ms",
];
/// The columns that the metadata has. Sorting by another takes the numbers of all partitions.
const METADATA_COLUMNS: &[&str] = COLUMNS.split_at(3).0;

/// A node's response to [`Question::Topic`].
#[derive(Serialize, Deserialize)]
pub(super) struct TopicReplicas {
    /// The sums of all partitions that the node leads.
    sums: Option<Sums>,
    replicas: Vec<ReplicaState>,
}

#[derive(Serialize, Deserialize)]
struct ReplicaState {
    partition: u32,
    core: usize,
    is_offline: bool,
    bytes: u64,
    log_end: i64,
    /// Only a leader has them.
    leader: Option<(Offsets, Sums)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tier: Option<Box<Tier>>,
}

/// What the leader of a tiered or backed-up partition says beside its sums.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Tier<Problem = String> {
    local_start: i64,
    is_backup: bool,
    upload_problem: Option<Problem>,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Offsets {
    log_start: Option<i64>,
    high_watermark: Option<i64>,
    last_stable_offset: Option<i64>,
}

/// Responds to [`Question::Topic`].
pub(super) async fn own_replicas(console: &Console, view: &View, id: u128, partitions: Option<&[u32]>) -> Reply {
    let all = replicas::of_topic(console, view, Uuid::from_u128(id)).await?;
    let is_wanted = |partition| partitions.is_none_or(|wanted| wanted.binary_search(&partition).is_ok());
    let wanted = all.logs().filter(|(replica, _)| is_wanted(replica.key.partition));
    let states = wanted.map(|(replica, log)| {
        let offsets = Offsets {
            log_start: Some(log.log_start),
            high_watermark: log.is_end_known.then_some(log.high_watermark),
            last_stable_offset: log.is_end_known.then_some(log.last_stable_offset),
        };
        ReplicaState {
            partition: replica.key.partition,
            core: replica.core,
            is_offline: log.is_offline,
            bytes: log.bytes,
            log_end: log.log_end,
            leader: Sums::of((replica, log)).map(|sums| (offsets, sums)),
            tier: replica.tiering.as_ref().map(|stats| {
                Box::new(Tier {
                    local_start: stats.local_start.0,
                    is_backup: stats.is_backup,
                    upload_problem: stats.problem.clone(),
                })
            }),
        }
    });
    all.answer(TopicReplicas {
        sums: all.logs().filter_map(Sums::of).reduce(Sums::plus),
        replicas: states.collect(),
    })
}

#[derive(Serialize)]
struct TopicPage<'a> {
    at_ms: i64,
    unanswered: Vec<Unanswered>,
    #[serde(flatten)]
    row: topics::Row<'a>,
    id: String,
    min_isr: Option<usize>,
    may_read: bool,
    #[serde(flatten)]
    page: Page<PartitionRow<'a>>,
    settings: Option<Vec<Setting>>,
    /// Why there are no `settings`.
    settings_hidden: Option<String>,
}

#[derive(Serialize)]
struct PartitionRow<'a> {
    #[serde(skip)]
    image: &'a PartitionImage,
    partition: u32,
    leader: Option<i32>,
    leader_epoch: i32,
    in_sync: usize,
    is_under_replicated: bool,
    /// Whether it has a leader, and refuses `acks=all`.
    is_under_min_isr: bool,
    #[serde(flatten)]
    offsets: Offsets,
    #[serde(flatten)]
    volume: Volume,
    #[serde(flatten)]
    tier: Option<Tier<&'a str>>,
    replicas: Vec<Replica>,
}

#[derive(Serialize)]
struct Replica {
    node: i32,
    is_in_sync: bool,
    reassignment: Option<&'static str>,
    core: Option<usize>,
    bytes: Option<u64>,
    log_end: Option<i64>,
    is_offline: Option<bool>,
}

/// What the nodes have said, by node and partition.
type States<'a> = HashMap<(NodeId, u32), &'a ReplicaState>;

impl<'a> PartitionRow<'a> {
    fn new(viewer: &Viewer, (topic, partition, image): PartitionOf<'a>, states: &States<'a>) -> Self {
        let state = image
            .leader
            .and_then(|leader| states.get(&(leader, partition)).copied());
        let of_leader = state.and_then(|state| state.leader);
        let health = PartitionHealth::of(&viewer.view.image, (topic, partition, image));
        Self {
            image,
            partition,
            leader: (viewer.view.image.serving_leader((topic, partition, image))).map(|node| node.0),
            leader_epoch: image.leader_epoch.0,
            in_sync: image.isr.len(),
            is_under_replicated: health.is_under_replicated(),
            is_under_min_isr: health.is_under_min_isr(min_insync(&viewer.view.image, topic, image)),
            offsets: of_leader.map(|(offsets, _)| offsets).unwrap_or_default(),
            volume: Volume::of(of_leader.map(|(_, sums)| sums)),
            tier: state.and_then(|state| state.tier.as_deref()).map(|tier| Tier {
                local_start: tier.local_start,
                is_backup: tier.is_backup,
                upload_problem: (tier.upload_problem.as_deref()).map(|problem| viewer.store_problem(problem)),
            }),
            replicas: Vec::new(),
        }
    }

    fn with_replicas(self, states: &States) -> Self {
        let replicas = self.image.replicas.iter().map(|node| {
            let state = states.get(&(*node, self.partition));
            Replica {
                node: node.0,
                is_in_sync: self.image.isr.contains(node),
                reassignment: match () {
                    () if self.image.adding.contains(node) => Some("adding"),
                    () if self.image.removing.contains(node) => Some("removing"),
                    () => None,
                },
                core: state.map(|state| state.core),
                bytes: state.map(|state| state.bytes),
                log_end: state.map(|state| state.log_end),
                is_offline: state.map(|state| state.is_offline),
            }
        });
        let replicas = replicas.collect();
        Self { replicas, ..self }
    }

    fn matches(&self, list: &List) -> bool {
        list.matches(&self.partition.to_string())
            || self.leader.is_none() && list.matches("offline")
            || self.is_under_replicated && list.matches("under-replicated")
            || self.is_under_min_isr && list.matches("refuses writes")
            || self.tier.is_some_and(|tier| tier.upload_problem.is_some()) && list.matches("problem")
    }

    fn key(&self, column: &str) -> Key<'static> {
        match column {
            "partition" => self.partition.into(),
            "leader" => self.leader.into(),
            "in_sync" => self.in_sync.into(),
            "log_start" => self.offsets.log_start.into(),
            "high_watermark" => self.offsets.high_watermark.into(),
            _ => self.volume.key(column),
        }
    }
}

fn page<'a>(viewer: &Viewer, topic: &'a TopicImage, list: &List, states: &States<'a>) -> Page<PartitionRow<'a>> {
    let rows = (topic.enumerate()).map(|partition| PartitionRow::new(viewer, partition, states));
    list.page(rows.collect(), |row| row.matches(list), |row, column| row.key(column))
}

#[derive(Serialize)]
struct Setting {
    name: &'static str,
    /// None for a secret.
    value: Option<String>,
    /// The value with a unit, if it has one.
    readable: Option<String>,
    is_secret: bool,
    source: &'static str,
    doc: &'static str,
}

impl From<Effective> for Setting {
    fn from(effective: Effective) -> Self {
        let (name, is_secret) = (effective.entry.name, effective.entry.kind.is_secret());
        let value = (!is_secret).then_some(effective.value);
        Self {
            name,
            readable: value.as_deref().and_then(|value| units::readable(name, value)),
            value,
            is_secret,
            source: match effective.source {
                configs::SOURCE_TOPIC => "topic",
                configs::SOURCE_DYNAMIC_BROKER => "broker",
                configs::SOURCE_DYNAMIC_DEFAULT => "cluster",
                configs::SOURCE_STATIC => "static",
                _ => "default",
            },
            doc: effective.entry.doc,
        }
    }
}

/// The settings as DescribeConfigs gives them on this node.
fn settings(console: &Console, viewer: &Viewer, name: &str) -> Result<Vec<Setting>, RequestFailure> {
    viewer.require_login()?;
    // An open page would otherwise add a denial to the audit log every few seconds.
    if !viewer.may(Operation::DescribeConfigs, ResourceType::Topic, name) {
        return Err(viewer.denial(Operation::DescribeConfigs, ResourceType::Topic, name));
    }
    let (given, topic) = (
        &console.monitor.shared.static_settings,
        ConfigResource::Topic(name.to_owned()),
    );
    let entries = configs::topic_entries(given, &viewer.view.image, &topic, Some(console.me));
    Ok(entries.into_iter().map(Setting::from).collect())
}

pub(super) async fn describe(console: &Rc<Console>, viewer: &Viewer, mut query: Query) -> Reply {
    let name = query.required("name")?;
    let list = List::read(&mut query, COLUMNS)?;
    query.finish()?;
    viewer.require(Operation::Describe, ResourceType::Topic, &name)?;
    let image = &viewer.view.image;
    let topic = (image.topic(&name)).ok_or_else(|| RequestFailure::not_found(format!("there is no topic {name:?}")))?;
    // Sorting takes the rows' memory once more.
    let reserve_rows = || console.reserve((2 * size_of::<PartitionRow>() * topic.partitions.len()) as u64);
    let mut partitions = None;
    if METADATA_COLUMNS.contains(&list.sort) {
        let _memory = reserve_rows().await?;
        let shown = partitions.insert(page(viewer, topic, &list, &States::new()).map(|row| row.partition).rows);
        shown.sort_unstable();
    }
    let id = topic.id.as_u128();
    let question = Question::Topic { id, partitions };
    let ask = async || {
        let nodes: BTreeSet<NodeId> = topic
            .partitions
            .iter()
            .flat_map(|image| image.replicas.iter().copied())
            .collect();
        (console.ask_each(Channel::ConsoleState, nodes.into_iter().map(|node| (node, &question)))).await
    };
    let gathered = console.topic.get(question.clone(), ask).await;
    let _memory = reserve_rows().await?;
    let states = (gathered.answers.iter()).flat_map(|(node, answer)| {
        answer
            .found
            .replicas
            .iter()
            .map(|state| ((*node, state.partition), state))
    });
    let states: States = states.collect();
    let settings = settings(console, viewer, &name);
    json(&TopicPage {
        at_ms: gathered.at_ms,
        unanswered: gathered.gaps(),
        row: topics::Row::of(
            viewer,
            topic,
            gathered.answers.iter().filter_map(|(_, answer)| answer.found.sums),
        ),
        id: topic.id.to_string(),
        min_isr: topic
            .partitions
            .iter()
            .map(|partition| min_insync(image, topic, partition))
            .max(),
        may_read: viewer.require_login().is_ok() && viewer.may(Operation::Read, ResourceType::Topic, &name),
        page: page(viewer, topic, &list, &states).map(|row| row.with_replicas(&states)),
        settings_hidden: settings.as_ref().err().map(RequestFailure::to_string),
        settings: settings.ok(),
    })
}
