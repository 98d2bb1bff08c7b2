//! What is known about one group's lag. Its coordinator has the first part, and the [answers](super::calls) of other
//! nodes complete it.

use std::collections::{BTreeMap, HashMap};

use millrace_engine::PartitionKey;
use uuid::Uuid;

use super::{
    LATE_MS,
    calls::{AgedRecord, LogFacts, QueueFacts},
    records,
};
use crate::{
    group::{
        classic::{Group, GroupState},
        history::{Client, GroupHistory},
        modern::{Assignment, GroupType, decode_assignment},
        settings::GroupSettings,
    },
    metadata::{Image, TopicImage},
    position::Pace,
};

/// A moment by both clocks of a coordinator.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// That of sessions and of the history.
    pub monotonic_ms: i64,
    /// That of commits.
    pub wall_ms: i64,
}

#[derive(Clone, Debug, Default)]
pub struct GroupFacts {
    pub id: String,
    pub is_share: bool,
    pub is_classic: bool,
    /// It has only ever had offsets: its consumers choose their partitions themselves.
    pub is_standalone: bool,
    pub members: Vec<MemberFacts>,
    pub history: GroupHistory,
    pub rebalance: Option<RunningRebalance>,
    /// A share group gets its jobs at this age.
    pub delay_ms: i64,
    /// A share group begins a partition at its first record.
    pub begins_at_start: bool,
    pub topics: Vec<TopicFacts>,
}

#[derive(Clone, Debug)]
pub struct MemberFacts {
    pub client: Client,
    /// How long a quota has delayed its fetches, if one has in the last minute.
    pub throttled_ms: u64,
}

/// A rebalance of a classic group, during which no member reads.
#[derive(Clone, Debug)]
pub struct RunningRebalance {
    pub for_ms: i64,
    /// A member that it waits for.
    pub awaited: Option<Client>,
}

#[derive(Clone, Debug, Default)]
pub struct TopicFacts {
    pub id: Uuid,
    pub name: String,
    /// Members have its partitions, or are to get some.
    pub is_assigned: bool,
    pub partitions: Vec<PartitionFacts>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Position {
    /// The committed offset, or a share group's start offset.
    At(i64),
    /// The group has no offset, and counts as standing at the log start.
    Unbegun,
    /// A share coordinator has not responded.
    #[default]
    Unknown,
}

/// The oldest record that a group has yet to read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Oldest {
    Absent,
    Found(AgedRecord),
    #[default]
    Unknown,
}

#[derive(Clone, Debug, Default)]
pub struct PartitionFacts {
    pub index: u32,
    pub position: Position,
    /// Records after the position that a share group has finished.
    pub finished: i64,
    pub pace: Option<Pace>,
    /// An index into the group's members.
    pub owner: Option<usize>,
    pub log: Option<LogFacts>,
    pub oldest: Oldest,
    /// Without an offset: the first record since the group's members last changed. It is unread even if its consumer has
    /// begun at the end.
    pub first_arrival: Option<AgedRecord>,
    /// The time in which producers have appended as many records as the pace has.
    pub arrival_ms: Option<i64>,
    /// The time since they have appended the last of those.
    pub quiet_ms: Option<i64>,
    pub queue: Option<Box<QueueFacts>>,
}

impl GroupFacts {
    /// The positions alone. Those of a share group are unknown yet.
    #[must_use]
    pub fn of_positions(group: &Group, settings: &GroupSettings, image: &Image, now: Now) -> Self {
        let mut topics = Vec::new();
        for (name, offsets) in group.offsets.topics_from("") {
            let Some(topic) = image.topic(name) else { continue };
            let partitions = offsets.iter().filter_map(|(index, entry)| {
                Some(PartitionFacts {
                    index: index.cast_unsigned(),
                    position: Position::At(entry.committed.position(Some(topic))?.0),
                    pace: Some(entry.progress.pace(now.wall_ms)),
                    ..PartitionFacts::default()
                })
            });
            topics.push(TopicFacts::new(topic, partitions.collect()));
        }
        for (id, _, count) in group
            .modern()
            .into_iter()
            .flat_map(|modern| modern.initialized_topics())
        {
            let partitions = (0..count.cast_unsigned()).map(|index| PartitionFacts {
                index,
                ..PartitionFacts::default()
            });
            topics.extend((image.topic_by_id(&id)).map(|topic| TopicFacts::new(topic, partitions.collect())));
        }
        let is_share = group.group_type() == GroupType::Share;
        Self {
            id: group.id.clone(),
            is_share,
            is_classic: group.group_type() == GroupType::Classic,
            is_standalone: group.protocol_type.is_none(),
            delay_ms: if is_share { settings.waits.delay_ms } else { 0 },
            begins_at_start: settings.share.begins_at_start(),
            topics,
            ..Self::default()
        }
    }

    pub fn partitions(&self) -> impl Iterator<Item = (PartitionKey, &PartitionFacts)> {
        (self.topics.iter()).flat_map(|topic| topic.partitions.iter().map(|facts| (facts.key(topic.id), facts)))
    }

    /// Adds the members, and the partitions of their topics that have no position.
    pub fn add_members(&mut self, group: &Group, history: GroupHistory, image: &Image, now: Now) {
        self.history = history;
        self.rebalance = running_rebalance(group, now);
        let mut owners = HashMap::new();
        for (client, assignment) in members(group, image) {
            for (topic, indexes) in assignment.into_iter().filter(|_| !self.is_share) {
                let keys = indexes.into_iter().map(|index| PartitionKey {
                    topic,
                    partition: index.cast_unsigned(),
                });
                owners.extend(keys.map(|key| (key, self.members.len())));
            }
            self.members.push(MemberFacts {
                client,
                throttled_ms: 0,
            });
        }
        let mut assigned = group.assigned_topics(image);
        let shared = group.modern().into_iter().flat_map(|modern| modern.members());
        assigned.extend(shared.filter(|_| self.is_share).flat_map(|member| member.topic_ids()));
        // A lone member that fails at its first record leaves neither offsets nor assignments between its attempts.
        if self.members.is_empty() && !self.is_share && self.history.churn(LATE_MS).is_some() {
            assigned.extend((self.history.last_topics.iter()).filter_map(|name| Some(image.topic(name)?.id)));
        }
        let mut topics = BTreeMap::from_iter(self.topics.drain(..).map(|topic| (topic.id, topic)));
        for topic in assigned.iter().filter_map(|id| image.topic_by_id(id)) {
            let facts = (topics.entry(topic.id)).or_insert_with(|| TopicFacts::new(topic, Vec::new()));
            facts.is_assigned = true;
            if !self.is_share {
                facts.complete(topic, &owners);
            }
        }
        self.topics = topics.into_values().collect();
    }
}

fn members(group: &Group, image: &Image) -> Vec<(Client, Assignment)> {
    if let Some(streams) = group.streams() {
        let members = streams.members();
        return Vec::from_iter(members.map(|m| (m.profile.client(m.id), m.active_partitions(image))));
    }
    if let Some(modern) = group.modern() {
        let members = modern.members();
        return Vec::from_iter(members.map(|m| (m.profile.client(&m.id), m.assignment())));
    }
    let is_consumer = group.protocol_type.as_deref() == Some(GroupType::Consumer.name());
    let assignment = |bytes| is_consumer.then(|| decode_assignment(bytes, image)).flatten();
    let members = group.members.iter();
    Vec::from_iter(members.map(|m| (Client::of_classic(m), assignment(&m.assignment).unwrap_or_default())))
}

fn running_rebalance(group: &Group, now: Now) -> Option<RunningRebalance> {
    let awaited = match group.state {
        GroupState::Empty | GroupState::Stable => return None,
        GroupState::PreparingRebalance => group.members.iter().find(|member| member.awaiting_join.is_none()),
        GroupState::CompletingRebalance => group.leader.as_ref().and_then(|leader| group.members.get(leader)),
    };
    Some(RunningRebalance {
        for_ms: now.monotonic_ms.saturating_sub(group.state_since),
        awaited: awaited.map(Client::of_classic),
    })
}

impl TopicFacts {
    fn new(topic: &TopicImage, partitions: Vec<PartitionFacts>) -> Self {
        Self {
            id: topic.id,
            name: topic.name.clone(),
            is_assigned: false,
            partitions,
        }
    }

    pub(super) fn deleted(&self) -> i64 {
        (self.partitions.iter().map(PartitionFacts::deleted)).fold(0, i64::saturating_add)
    }

    /// Gives an assigned topic all its partitions, with their owners.
    fn complete(&mut self, topic: &TopicImage, owners: &HashMap<PartitionKey, usize>) {
        let mut committed = std::mem::take(&mut self.partitions).into_iter().peekable();
        for index in 0..topic.partition_count() {
            let partition = committed.next_if(|next| next.index == index).unwrap_or(PartitionFacts {
                index,
                position: Position::Unbegun,
                ..PartitionFacts::default()
            });
            let owner = owners.get(&topic.key(index)).copied();
            self.partitions.push(PartitionFacts { owner, ..partition });
        }
    }
}

impl PartitionFacts {
    #[must_use]
    pub fn key(&self, topic: Uuid) -> PartitionKey {
        let partition = self.index;
        PartitionKey { topic, partition }
    }

    /// Where the group stands, which may be below the log start.
    fn offset(&self) -> Option<i64> {
        match self.position {
            Position::At(offset) => Some(offset),
            Position::Unbegun => Some(self.log?.start),
            Position::Unknown => None,
        }
    }

    #[must_use]
    pub fn lag(&self) -> Option<i64> {
        Some(records(self.offset()?, self.finished, self.log?.high_watermark))
    }

    /// The first offset that the group can still read, unless it has read all.
    #[must_use]
    pub fn unread_from(&self) -> Option<i64> {
        let log = self.log?;
        Some(self.offset()?.max(log.start)).filter(|offset| *offset < log.high_watermark)
    }

    /// The offsets whose ages are [`arrival_ms`](Self::arrival_ms) and [`quiet_ms`](Self::quiet_ms).
    #[must_use]
    pub fn arrival_offsets(&self) -> Option<[i64; 2]> {
        let log = self.log?;
        let pace = self.pace.filter(|pace| pace.records > 0 && pace.span_ms > 0)?;
        let first = log.high_watermark.saturating_sub(pace.records);
        (first >= log.start).then(|| [first, log.high_watermark - 1])
    }

    /// Offsets that were deleted before the group had read them.
    fn deleted(&self) -> i64 {
        match (self.position, self.log) {
            (Position::At(offset), Some(log)) => records(offset, self.finished, log.start),
            _ => 0,
        }
    }

    /// Unread offsets that retention will soon delete.
    #[must_use]
    pub fn expiring(&self, is_share: bool) -> i64 {
        match (self.position, self.log) {
            (Position::At(_), Some(log)) if is_share && log.waits_for_shares || self.oldest == Oldest::Absent => 0,
            (Position::At(offset), Some(log)) => records(offset.max(log.start), 0, log.expiring_below),
            _ => 0,
        }
    }
}
