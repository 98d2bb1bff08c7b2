//! `/console/group`: one group with its members, and its lag by partition.

use std::{collections::BTreeMap, rc::Rc};

use futures_lite::future::zip;
use millrace_broker::{
    coordinator::groups::partition_of, kafka::common::health::job_problems, shard::topics::OFFSETS_TOPIC,
    share::partitions::jobs::Jobs,
};
use millrace_cluster::{
    access::{
        acl::{Operation, ResourceType},
        letter_topics,
    },
    group::{history::ShownEvent, modern::GroupType},
    lag::verdict::Lateness,
    metadata::NodeId,
};
use serde::Serialize;

use super::lag::{self, Lag, VisibleTopics};
use crate::console::{
    context::Console,
    coordinators::{Coordinated, Question, why_unserved},
    group_copies::{GroupCopy, MemberCopy},
    http::{
        list::{Key, List, Page},
        query::Query,
        reply::{Reply, RequestFailure, json},
    },
    nodes::Unanswered,
    overview,
    replicas::{self, HighWatermarks},
    streams_copies::TopologyCopy,
    viewer::Viewer,
};

const COLUMNS: &[&str] = &["topic", "partition", "committed", "end", "lag", "age_ms", "member"];
/// Members in a response, by default and at most.
const MEMBERS_DEFAULT: usize = 100;
const MEMBERS_MAX: usize = 1_000;

#[derive(Serialize)]
struct GroupPage<'a> {
    at_ms: i64,
    unanswered: Vec<&'a Unanswered>,
    warnings: Vec<String>,
    id: &'a str,
    #[serde(rename = "type")]
    group_type: &'a str,
    protocol_type: Option<&'a str>,
    state: &'a str,
    coordinator: i32,
    assignor: Option<&'a str>,
    epoch: Option<i32>,
    #[serde(flatten)]
    lag: Lag,
    #[serde(flatten)]
    lateness: Lateness,
    /// ACLs hide it with the members.
    history: &'a [ShownEvent],
    /// Only a share group has these.
    #[serde(skip_serializing_if = "Option::is_none")]
    jobs: Option<Jobs>,
    #[serde(skip_serializing_if = "Option::is_none")]
    queue: Option<Queue<'a>>,
    /// Only a streams group has one, and ACLs hide it with the members.
    #[serde(skip_serializing_if = "Option::is_none")]
    topology: Option<&'a TopologyCopy>,
    topics: Vec<TopicLag<'a>>,
    /// `None` if ACLs hide the members.
    members_total: Option<usize>,
    members: Vec<MemberCopy>,
    #[serde(flatten)]
    page: Page<Row<'a>>,
}

/// What else is known of a share group's jobs.
#[derive(Serialize, Default)]
struct Queue<'a> {
    locked: u64,
    /// Those of the workers with the oldest locks, by member id. ACLs hide them with the members.
    locked_by: BTreeMap<&'a str, u64>,
    /// The topics that have its dead letters.
    letter_topics: Vec<String>,
}

#[derive(Serialize)]
struct TopicLag<'a> {
    topic: &'a str,
    #[serde(flatten)]
    lag: Lag,
}

/// A partition in which the group has an offset, or which a member has.
#[derive(Serialize, Default)]
struct Row<'a> {
    topic: &'a str,
    partition: u32,
    committed: Option<i64>,
    end: Option<i64>,
    lag: Option<i64>,
    age_ms: Option<i64>,
    member: Option<&'a str>,
    client_id: Option<&'a str>,
}

pub(in crate::console) async fn describe(console: &Rc<Console>, viewer: &Viewer, mut query: Query) -> Reply {
    let id = query.required("id")?;
    let list = List::read(&mut query, COLUMNS)?;
    let members_offset = query.parsed("members_offset")?.unwrap_or(0);
    let members_limit = query.parsed("members_limit")?.unwrap_or(MEMBERS_DEFAULT);
    query.finish()?;
    if members_limit > MEMBERS_MAX {
        return Err(RequestFailure::bad_request(format!(
            "members_limit is at most {MEMBERS_MAX}"
        )));
    }
    viewer.require_login()?;
    viewer.require(Operation::Describe, ResourceType::Group, &id)?;
    let (partition, coordinator) = coordinator(viewer, &id)?;
    let question = Question::Group { id: id.clone() };
    let ask = async || Coordinated::ask_one(console, coordinator, OFFSETS_TOPIC, question).await;
    let answer = console.group.get((coordinator, id.clone()), ask);
    let (answer, ends) = zip(answer, replicas::high_watermarks(console, &viewer.view)).await;
    if !answer.has(partition) {
        let reason = match answer.unanswered() {
            [silent, ..] => silent.reason.clone(),
            [] => why_unserved(OFFSETS_TOPIC, &[partition], Some(coordinator), true),
        };
        return Err(without_coordinator(&reason));
    }
    let (_, group) = answer.entries().next().ok_or_else(|| unknown(&id))?;

    let is_shared = group.is(GroupType::Share);
    let jobs = if is_shared {
        overview::jobs_of(console, viewer, &id).await
    } else {
        Vec::new()
    };
    let mut visible = VisibleTopics::new(viewer);
    let details = group.details.as_deref().filter(|_| visible.shows_members(group));
    let members = details.map_or(&[][..], |details| &details.members);
    let lags = visible.lags(group, &ends);
    let lag: Lag = lags.values().copied().sum();
    let hidden = "the members are hidden: an ACL must allow you to describe all of their topics";
    let shown = members.iter().skip(members_offset).take(members_limit).map(|member| {
        let mut member = member.clone();
        (member.assignment).retain(|assigned| lags.contains_key(assigned.topic.as_str()));
        member
    });
    let keep = |row: &Row| {
        [Some(row.topic), row.member, row.client_id]
            .iter()
            .flatten()
            .any(|text| list.matches(text))
    };
    json(&GroupPage {
        at_ms: answer.at_ms(),
        unanswered: lag::unanswered(&[], &ends),
        warnings: (details.is_none().then(|| hidden.to_owned()).into_iter())
            .chain(lag.warning())
            .chain(job_problems(&jobs))
            .collect(),
        id: &group.id,
        group_type: &group.group_type,
        protocol_type: group.protocol_type.as_deref(),
        state: &group.state,
        coordinator: coordinator.0,
        assignor: details.and_then(|details| details.assignor.as_deref()),
        epoch: details.map(|details| details.epoch),
        lag,
        lateness: visible.lateness(group, None, lag),
        history: details.map_or(&[][..], |details| &details.history),
        jobs: is_shared.then(|| Jobs::sum(&jobs)),
        queue: is_shared.then(|| queue(viewer, group, &lags, details.is_some())),
        topology: details.and_then(|details| details.topology.as_ref()),
        topics: lags.iter().map(|(&topic, &lag)| TopicLag { topic, lag }).collect(),
        members_total: details.map(|details| details.members.len()),
        members: shown.collect(),
        page: list.page(rows(group, members, &lags, &mut visible, &ends), keep, key),
    })
}

/// `lags` has the visible topics.
fn queue<'a>(viewer: &Viewer, group: &'a GroupCopy, lags: &BTreeMap<&str, Lag>, shows_members: bool) -> Queue<'a> {
    let mut queue = Queue::default();
    for verdict in group
        .verdicts
        .iter()
        .flatten()
        .filter(|verdict| lags.contains_key(verdict.topic.as_str()))
    {
        queue.locked = queue.locked.saturating_add(verdict.locked);
        for (member, jobs) in verdict.locked_by.iter().filter(|_| shows_members) {
            let sum = queue.locked_by.entry(member).or_default();
            *sum = sum.saturating_add(*jobs);
        }
    }
    let named = group.details.iter().filter_map(|details| details.letter_topic.clone());
    let named = named.filter(|_| viewer.may(Operation::DescribeConfigs, ResourceType::Group, &group.id));
    let all = named.chain(lags.keys().map(|topic| letter_topics::own_topic(topic)));
    let is_visible = |name: &String| {
        viewer.view.image.topic(name).is_some() && viewer.may(Operation::Describe, ResourceType::Topic, name)
    };
    queue.letter_topics = all.filter(is_visible).collect();
    queue
}

/// The partition of `__consumer_offsets` that has a group, and its leader.
fn coordinator(viewer: &Viewer, id: &str) -> Result<(u32, NodeId), RequestFailure> {
    let image = &viewer.view.image;
    let topic = image.topic(OFFSETS_TOPIC).ok_or_else(|| unknown(id))?;
    let partition = partition_of(id, topic.partitions.len());
    match image.partition(&topic.id, partition).and_then(|found| found.leader) {
        Some(leader) => Ok((partition, leader)),
        None => Err(without_coordinator(&why_unserved(
            OFFSETS_TOPIC,
            &[partition],
            None,
            false,
        ))),
    }
}

fn unknown(id: &str) -> RequestFailure {
    RequestFailure::not_found(format!("there is no group {id:?}"))
}

fn without_coordinator(reason: &str) -> RequestFailure {
    RequestFailure::unavailable(format!("the group's coordinator is not available: {reason}"))
}

/// Sorted by topic and partition.
fn rows<'a>(
    group: &'a GroupCopy,
    members: &'a [MemberCopy],
    lags: &BTreeMap<&'a str, Lag>,
    visible: &mut VisibleTopics<'a>,
    ends: &HighWatermarks,
) -> Vec<Row<'a>> {
    let topics: Vec<_> = lags.keys().filter_map(|name| visible.get(name)).collect();
    let mut rows = BTreeMap::new();
    let mut update = |name: &'a str, partition: u32, update: &dyn Fn(&mut Row<'a>)| {
        if let Some(topic) = visible.get(name) {
            update(rows.entry((name, partition)).or_insert_with(|| Row {
                topic: name,
                partition,
                end: ends.get(&topic.key(partition)),
                ..Row::default()
            }));
        }
    };
    for (topic, positions) in &group.positions {
        for position in positions {
            update(topic, position.0, &|row| {
                (row.committed, row.lag) = (position.1, Lag::at(*position, row.end).lag);
            });
        }
    }
    for topic in topics {
        for position in lag::without_commit(group, topic, ends) {
            update(&topic.name, position.0, &|row| row.lag = Lag::at(position, row.end).lag);
        }
    }
    for verdict in group.verdicts.iter().flatten() {
        for partition in verdict.partitions.iter().filter(|partition| partition.age_ms.is_some()) {
            update(&verdict.topic, partition.partition, &|row| {
                row.age_ms = partition.age_ms
            });
        }
    }
    for member in members {
        // A partition of a share group belongs to no single member.
        let owner = (!group.is(GroupType::Share)).then_some(member);
        for assigned in &member.assignment {
            for partition in &assigned.partitions {
                update(&assigned.topic, *partition, &|row| {
                    (row.member, row.client_id) = owner.map(|m| (m.id.as_str(), m.client_id.as_str())).unzip();
                });
            }
        }
    }
    rows.into_values().collect()
}

fn key<'a>(row: &'a Row<'_>, column: &'static str) -> Key<'a> {
    match column {
        "partition" => Key::Integer(row.partition.into()),
        "committed" => row.committed.into(),
        "end" => row.end.into(),
        "lag" => row.lag.into(),
        "age_ms" => row.age_ms.into(),
        "member" => row.member.map_or(Key::Unknown, Key::Text),
        _ => Key::Text(row.topic),
    }
}
