//! Copies of the groups that this node coordinates, for the console of any node.
//!
//! The first shard only copies, a few groups at a time. Assignments are decoded and topics named
//! on the console's thread.

use std::{
    borrow::Cow,
    collections::{BTreeSet, HashMap},
    rc::Rc,
    time::Duration,
};

use bytes::Bytes;
use futures_lite::future::zip;
use millrace_broker::{
    coordinator::groups::partition_of,
    kafka::{common::lag::Survey, service::Service},
    shard::topics::OFFSETS_TOPIC,
};
use millrace_cluster::{
    group::{
        classic::{Group, GroupState},
        history::ShownEvent,
        modern::{Assignment, GroupType, StreamsGroup, decode_assignment},
        settings::ShareSettings,
    },
    lag::{LATE_MS, facts::GroupFacts, verdict::TopicVerdict},
    metadata::Image,
};
use millrace_engine::PartitionKey;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    context::Console,
    coordinators::Served,
    copier::Answer,
    http::reply::{Reply, json},
    streams_copies::{TasksCopy, TopologyCopy},
};
use crate::group_report::{SHARED_MAX, ShareState, share_states};

/// Offsets that are copied before other tasks run: some 20 µs.
const COPIED_AT_ONCE: usize = 1_024;
/// The cost of copying a group, member or topic, in offsets: each takes allocations and cache
/// misses.
const ENTRY_WEIGHT: usize = 16;
/// Timeout for the share coordinators. It leaves time for the rest of the response to arrive.
const SHARED_PATIENCE: Duration = Duration::from_millis(500);
/// Timeout for each round of the survey of ages. Another console waits 1.5 s for the whole response.
const SURVEY_PATIENCE: Duration = Duration::from_millis(350);
/// Protocol type of the classic groups whose assignments have a known format.
const CONSUMER: &str = "consumer";

/// A group as its coordinator has it. No ACL has been applied.
#[derive(Serialize, Deserialize, Debug, PartialEq)]
pub(super) struct GroupCopy {
    pub id: String,
    pub group_type: Cow<'static, str>,
    pub protocol_type: Option<String>,
    pub state: Cow<'static, str>,
    pub member_count: usize,
    /// Topics of which members have partitions or are to get some, sorted.
    pub assigned: Vec<String>,
    /// By topic.
    pub positions: Vec<(String, Vec<Position>)>,
    /// Whether a share group has to do all records of the partitions that it has not begun.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub begins_at_start: bool,
    /// The age and the cause of its lag; `None` if its coordinator could not find them. Without details, only the
    /// topics that have either are listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verdicts: Option<Vec<TopicVerdict>>,
    /// Set only if this group was requested.
    pub details: Option<Box<Details>>,
}

/// Where a group is in a partition: the index; the committed offset or a share group's start
/// offset, which is `None` if its share coordinator has not responded; and how many later records a
/// share group has finished. It is a tuple because there may be millions in one response.
#[derive(Serialize, Deserialize, Debug, PartialEq, Clone, Copy)]
pub(super) struct Position(pub u32, pub Option<i64>, pub u32);

#[derive(Serialize, Deserialize, Debug, Default, PartialEq)]
pub(super) struct Details {
    pub assignor: Option<String>,
    /// The group epoch, or the generation of a classic group.
    pub epoch: i32,
    pub members: Vec<MemberCopy>,
    /// Only a streams group has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topology: Option<TopologyCopy>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<ShownEvent>,
    /// The dead-letter topic that a share group names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub letter_topic: Option<String>,
}

#[derive(Serialize, Deserialize, Debug, PartialEq, Clone)]
pub(super) struct MemberCopy {
    pub id: String,
    pub instance_id: Option<String>,
    pub client_id: String,
    pub host: String,
    /// Sorted by topic.
    pub assignment: Vec<TopicPartitions>,
    /// Only a member of a streams group has these.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tasks: Option<TasksCopy>,
}

#[derive(Serialize, Deserialize, Debug, PartialEq, Clone)]
pub(super) struct TopicPartitions {
    pub topic: String,
    pub partitions: Vec<u32>,
}

impl GroupCopy {
    pub(super) fn is(&self, group_type: GroupType) -> bool {
        self.group_type == group_type.name()
    }

    fn add_verdicts(&mut self, facts: &GroupFacts) {
        let verdicts = self.verdicts.insert(Vec::new());
        for topic in &facts.topics {
            let mut verdict = TopicVerdict::new(facts, topic, LATE_MS);
            if self.details.is_some() {
                verdict.add_details(facts, topic);
            } else if verdict.age_ms.is_none() && verdict.cause.is_none() {
                continue;
            }
            verdicts.push(verdict);
        }
        if let Some(details) = &mut self.details {
            details.history = facts.history.shown();
        }
    }
}

/// A group as it leaves the shard.
struct Draft {
    copy: GroupCopy,
    /// The assignment of each member of a classic group of consumers.
    embedded: Vec<Bytes>,
    /// The assignment of each member of another group, if the copy has details.
    assignments: Vec<Assignment>,
    /// The assigned topics of such a group, with repetitions.
    topic_ids: Vec<Uuid>,
    /// The topics in which a share group has state, and in how many partitions.
    shared: Vec<(Uuid, i32)>,
}

/// The first group and topic that are not copied yet.
#[derive(Default)]
struct Cursor {
    group: String,
    topic: String,
}

/// Responds with all groups.
pub(super) async fn of_all(console: &Rc<Console>) -> Reply {
    let copier = &console.group_copier;
    let copy = |service| copy_all(service, None);
    (copier.share(async || encode(console, copier.on_shard(console, 0, copy).await?, None).await)).await
}

/// Responds with one group in detail: with just its partition, if this node serves that.
pub(super) async fn of_one(console: &Rc<Console>, id: String) -> Reply {
    let only = Some(id.clone());
    let drafts = console.on_shard(0, move |service| copy_all(service, only)).await?;
    Ok(encode(console, drafts, Some(id)).await?.0)
}

/// The facts of each group, by id; none if the survey fails or takes too long.
async fn survey(console: &Console, only: Option<String>) -> HashMap<String, GroupFacts> {
    let run = |service: Rc<Service>| async move { Survey::new(only, SURVEY_PATIENCE).run(&service).await };
    let groups = console.on_shard(0, run).await.into_iter().flatten().flatten();
    groups.map(|group| (group.id.clone(), group)).collect()
}

async fn encode(console: &Rc<Console>, drafts: Vec<Served<Draft>>, only: Option<String>) -> Answer {
    let bytes: usize = drafts.iter().flat_map(|served| &served.entries).map(Draft::bytes).sum();
    let mut memory = console.reserve(bytes as u64).await?;
    let view = console.view().await?;
    let finish_all = |served: Served<Draft>| Served {
        partition: served.partition,
        leader_epoch: served.leader_epoch,
        entries: served
            .entries
            .into_iter()
            .map(|draft| draft.finish(&view.image))
            .collect(),
    };
    let mut copies: Vec<Served<GroupCopy>> = drafts.into_iter().map(finish_all).collect();
    let groups = copies.iter_mut().flat_map(|served| &mut served.entries);
    let shared = groups.filter(|g| g.is(GroupType::Share)).collect();
    let ((), facts) = zip(add_share_states(console, &view.image, shared), survey(console, only)).await;
    for group in copies.iter_mut().flat_map(|served| &mut served.entries) {
        if let Some(facts) = facts.get(&group.id) {
            group.add_verdicts(facts);
        }
    }
    let answer = json(&copies)?;
    memory.resize(answer.len() as u64);
    Ok((answer, memory))
}

/// Runs on the first shard. A partition that is unloaded meanwhile is left out.
async fn copy_all(service: Rc<Service>, only: Option<String>) -> Vec<Served<Draft>> {
    let mut instances = service.node.coordinator().groups.serving();
    let view = service.context.view();
    if let (Some(id), Some(topic)) = (&only, view.image.topic(OFFSETS_TOPIC)) {
        instances.retain(|instance| instance.key().partition == partition_of(id, topic.partitions.len()));
    }
    let mut partitions = Vec::new();
    for instance in instances {
        let (mut drafts, mut next) = (Vec::new(), Some(Cursor::default()));
        while let Some(from) = next.take_if(|_| instance.check_active().is_ok()) {
            next = instance.look(|state| match &only {
                Some(id) => copy_some(state.group(id).into_iter(), &view.image, &from, true, &mut drafts),
                None => copy_some(state.groups_from(&from.group), &view.image, &from, false, &mut drafts),
            });
            millrace_runtime::yield_now().await;
        }
        for draft in drafts.iter_mut().filter(|draft| draft.copy.is(GroupType::Share)) {
            draft.add_share_settings(&service.context.group_settings(&draft.copy.id).share);
        }
        if next.is_none() {
            partitions.push(Served {
                partition: instance.key().partition,
                leader_epoch: instance.epoch().0,
                entries: drafts,
            });
        }
    }
    partitions
}

/// Copies about [`COPIED_AT_ONCE`] offsets, and returns where to continue. The members of a group
/// are copied in one piece, so that no partition appears with two of them.
fn copy_some<'a>(
    groups: impl Iterator<Item = &'a Group>,
    image: &Image,
    from: &Cursor,
    has_details: bool,
    drafts: &mut Vec<Draft>,
) -> Option<Cursor> {
    let mut copied = 0;
    for group in groups {
        let cursor = |topic: &str| Cursor {
            group: group.id.clone(),
            topic: topic.to_owned(),
        };
        let is_begun = drafts.last().is_some_and(|draft| draft.copy.id == group.id);
        if !is_begun {
            if copied >= COPIED_AT_ONCE {
                return Some(cursor(""));
            }
            let draft = Draft::without_offsets(group, has_details);
            copied += ENTRY_WEIGHT * (1 + group.member_count()) + draft.topic_ids.len() + draft.shared.len();
            copied += ENTRY_WEIGHT * draft.copy.assigned.len();
            drafts.push(draft);
        }
        let positions = &mut drafts.last_mut().expect("this group's draft").copy.positions;
        for (topic, offsets) in group.offsets.topics_from(if is_begun { &from.topic } else { "" }) {
            if copied >= COPIED_AT_ONCE {
                return Some(cursor(topic));
            }
            copied += ENTRY_WEIGHT + offsets.len();
            let mut of_topic = Vec::with_capacity(offsets.len());
            let known = image.topic(topic).map(|known| &**known);
            of_topic.extend(offsets.iter().filter_map(|(index, entry)| {
                let offset = entry.committed.position(known)?;
                Some(Position(index.cast_unsigned(), Some(offset.0), 0))
            }));
            positions.push((topic.to_owned(), of_topic));
        }
    }
    None
}

impl Draft {
    fn without_offsets(group: &Group, has_details: bool) -> Self {
        let mut draft = Self {
            copy: GroupCopy {
                id: group.id.clone(),
                group_type: group.group_type().name().into(),
                protocol_type: group.protocol_type.clone(),
                state: group.state_name().into(),
                member_count: group.member_count(),
                assigned: Vec::new(),
                positions: Vec::new(),
                begins_at_start: false,
                verdicts: None,
                details: has_details.then(|| Box::new(details(group))),
            },
            embedded: Vec::new(),
            assignments: Vec::new(),
            topic_ids: Vec::new(),
            shared: Vec::new(),
        };
        if let Some(modern) = group.modern() {
            draft.topic_ids.extend(modern.members().flat_map(|m| m.topic_ids()));
            if has_details {
                draft.assignments.extend(modern.members().map(|m| m.assignment()));
            }
            (draft.shared).extend(modern.initialized_topics().map(|(id, _, count)| (id, count)));
        } else if let Some(streams) = group.streams() {
            draft.copy.assigned = streams.assigned_topics().map(str::to_owned).collect();
        } else if group.protocol_type.as_deref() == Some(CONSUMER) {
            draft
                .embedded
                .extend(group.members.iter().map(|m| m.assignment.clone()));
        }
        draft
    }

    fn add_share_settings(&mut self, settings: &ShareSettings) {
        self.copy.begins_at_start = settings.begins_at_start();
        if let Some(details) = &mut self.copy.details {
            details.letter_topic = settings.dead_letters.as_ref().map(|letters| letters.topic.clone());
        }
    }

    /// Its approximate memory, in bytes.
    fn bytes(&self) -> usize {
        let of_topic = |(topic, all): &(String, Vec<Position>)| {
            size_of::<(String, Vec<Position>)>() + topic.len() + size_of_val(all.as_slice())
        };
        let of_member = |member: &MemberCopy| size_of::<MemberCopy>() + member.id.len() + member.client_id.len();
        let members = self.copy.details.iter().flat_map(|details| &details.members);
        size_of::<Self>()
            + self.copy.id.len()
            + self.copy.positions.iter().map(of_topic).sum::<usize>()
            + members.map(of_member).sum::<usize>()
            + self.embedded.iter().map(Bytes::len).sum::<usize>()
            + size_of_val(self.topic_ids.as_slice())
            + self.shared.iter().map(|(_, count)| *count as usize).sum::<usize>() * size_of::<Position>()
    }

    /// Decodes the assignments and names the topics, leaving out deleted ones. A share group gets a
    /// position without an offset for each partition that has state.
    fn finish(mut self, image: &Image) -> GroupCopy {
        let name = |id: &Uuid| image.topic_by_id(id).map(|topic| &topic.name);
        for (id, count) in &self.shared {
            let unknown = (0..count.cast_unsigned()).map(|index| Position(index, None, 0));
            (self.copy.positions).extend(name(id).map(|name| (name.clone(), unknown.collect())));
        }
        for embedded in &self.embedded {
            // The coordinator does not check what a group's leader assigns.
            let assignment = decode_assignment(embedded, image).unwrap_or_default();
            self.topic_ids.extend(assignment.keys());
            self.assignments.push(assignment);
        }
        let assigned: BTreeSet<&String> = self.topic_ids.iter().filter_map(name).collect();
        self.copy.assigned.extend(assigned.into_iter().cloned());
        if let Some(details) = &self.copy.details
            && let Some(topology) = &details.topology
        {
            let tasks = details.members.iter().flat_map(|member| &member.tasks);
            (self.assignments).extend(tasks.map(|tasks| topology.partitions(&tasks.active, image)));
        }
        let members = self.copy.details.iter_mut().flat_map(|details| &mut details.members);
        for (member, assignment) in members.zip(self.assignments) {
            let named = |(id, indexes): (Uuid, Vec<i32>)| {
                Some(TopicPartitions {
                    topic: name(&id)?.clone(),
                    partitions: indexes.into_iter().map(i32::cast_unsigned).collect(),
                })
            };
            member.assignment = assignment.into_iter().filter_map(named).collect();
            member.assignment.sort_unstable_by(|a, b| a.topic.cmp(&b.topic));
        }
        self.copy
    }
}

/// The members have no assignments yet.
fn details(group: &Group) -> Details {
    let member = |id: &str, instance_id: &Option<String>, client_id: &str, host: &str| MemberCopy {
        id: id.to_owned(),
        instance_id: instance_id.clone(),
        client_id: client_id.to_owned(),
        // The coordinator stores it as Java prints an address.
        host: host.trim_start_matches('/').to_owned(),
        assignment: Vec::new(),
        tasks: None,
    };
    if let Some(streams) = group.streams() {
        let members = streams.members().map(|m| {
            let tasks = m.tasks();
            MemberCopy {
                tasks: Some(TasksCopy {
                    process_id: m.process.id.to_string(),
                    active: tasks.active,
                    standby: tasks.standby,
                }),
                ..member(
                    m.id,
                    &m.profile.instance_id,
                    &m.profile.client_id,
                    &m.profile.client_host,
                )
            }
        });
        return Details {
            assignor: Some(StreamsGroup::ASSIGNOR.to_owned()),
            epoch: streams.epoch(),
            members: members.collect(),
            topology: Some(TopologyCopy::of(streams)),
            ..Details::default()
        };
    }
    match group.modern() {
        Some(modern) => Details {
            assignor: Some(modern.assignor_name().to_owned()),
            epoch: modern.epoch(),
            members: (modern.members().map(|m| (&m.id, &m.profile)))
                .map(|(id, profile)| member(id, &profile.instance_id, &profile.client_id, &profile.client_host))
                .collect(),
            ..Details::default()
        },
        None => Details {
            assignor: group.protocol.clone().filter(|_| group.state == GroupState::Stable),
            epoch: group.generation,
            members: (group.members.iter())
                .map(|m| member(&m.id, &m.instance_id, &m.client_id, &m.client_host))
                .collect(),
            ..Details::default()
        },
    }
}

/// Fills in the start offsets of share groups. Those beyond [`SHARED_MAX`] stay unknown.
async fn add_share_states(console: &Rc<Console>, image: &Image, groups: Vec<&mut GroupCopy>) {
    let (mut wanted, mut left) = (Vec::new(), SHARED_MAX);
    for group in &groups {
        let topics = (group.positions.iter()).filter_map(|(topic, all)| Some((image.topic(topic)?, all)));
        let keys = topics.flat_map(|(topic, all)| all.iter().map(|position| topic.key(position.0)));
        let mut keys: Vec<PartitionKey> = keys.take(left).collect();
        keys.sort_unstable();
        left -= keys.len();
        wanted.extend((!keys.is_empty()).then(|| (group.id.clone(), keys)));
    }
    if wanted.is_empty() {
        return;
    }
    let ask = move |service: Rc<Service>| async move { share_states(&service, wanted, SHARED_PATIENCE).await };
    let states = console.on_shard(0, ask).await.unwrap_or_default();
    for group in groups {
        let states = states.get(&group.id).map_or(&[][..], Vec::as_slice);
        for (topic, positions) in &mut group.positions {
            if let Some(topic) = image.topic(topic) {
                positions.retain_mut(|position| fill_in(position, topic.key(position.0), states));
            }
        }
    }
}

/// False if the group has not begun to read the partition. `states` are sorted by partition.
fn fill_in(position: &mut Position, key: PartitionKey, states: &[ShareState]) -> bool {
    let found = states.binary_search_by_key(&key, |(key, _)| *key);
    match found.map(|index| &states[index].1) {
        Ok(Ok(Some(summary))) => {
            let finished = u32::try_from(summary.delivery_complete_count).unwrap_or(0);
            *position = Position(position.0, summary.start_offset, finished);
            summary.start_offset.is_some()
        }
        Ok(Ok(None)) => false,
        Ok(Err(_)) | Err(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use millrace_cluster::group::offsets::Committed;
    use millrace_engine::{LeaderEpoch, Offset};

    use super::*;

    fn group(id: &str, topics: usize) -> Group {
        let mut group = Group::new(id.to_owned(), 0);
        for topic in 0..topics {
            let committed = Committed {
                offset: Offset(7),
                leader_epoch: LeaderEpoch::NONE,
                metadata: String::new(),
                commit_ms: 0,
                topic_id: None,
            };
            group.offsets.put(&format!("topic-{topic:04}"), 0, committed);
        }
        group
    }

    #[test]
    fn slices_are_short_and_copy_every_offset_once() {
        let sizes = |n: usize| if n.is_multiple_of(100) { 1_000 } else { n % 3 };
        let groups: Vec<Group> = (0..300).map(|n| group(&format!("{n:03}"), sizes(n))).collect();
        let entries = |drafts: &[Draft]| drafts.iter().map(|d| 1 + d.copy.positions.len()).sum::<usize>();
        let (mut drafts, mut next) = (Vec::new(), Some(Cursor::default()));
        while let Some(from) = next {
            let before = entries(&drafts);
            next = copy_some(
                groups.iter().filter(|g| g.id >= from.group),
                &Image::default(),
                &from,
                false,
                &mut drafts,
            );
            assert!(entries(&drafts) - before <= COPIED_AT_ONCE / ENTRY_WEIGHT);
        }
        assert_eq!(drafts.len(), groups.len());
        for (draft, group) in drafts.iter().zip(&groups) {
            let copied = draft.copy.positions.iter().map(|(topic, _)| topic.as_str());
            assert!(copied.eq(group.offsets.iter().map(|(topic, ..)| topic)), "{}", group.id);
        }
    }

    #[test]
    fn an_answer_of_feature_level_8_is_read() {
        let golden = r#"{"partition":3,"leader_epoch":2,"entries":[{"id":"g","group_type":"share",
            "protocol_type":"share","state":"Stable","member_count":1,"assigned":["t"],
            "positions":[["t",[[0,5,1],[1,null,0]]]],"details":{"assignor":"simple","epoch":4,"members":[
            {"id":"m","instance_id":null,"client_id":"c","host":"::1","assignment":[{"topic":"t","partitions":[0]}]}
            ]}}]}"#;
        let read: Served<GroupCopy> = serde_json::from_str(golden).expect("valid");
        let written = serde_json::to_string(&read).expect("text and numbers");
        assert_eq!(written, golden.split_whitespace().collect::<String>());
    }
}
