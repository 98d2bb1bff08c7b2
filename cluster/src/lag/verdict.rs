//! A group's lag in each topic, as commands, consoles and metrics get it. Other versions read it as JSON, so fields are
//! only added. It is by topic because ACLs hide topics.

use std::{cmp::Reverse, collections::BTreeMap};

use serde::{Deserialize, Serialize};

use super::{
    cause::{Cause, cause},
    facts::{GroupFacts, PartitionFacts, TopicFacts},
};
use crate::group::history::shortened;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicVerdict {
    pub topic: String,
    pub lag: i64,
    /// Partitions that `lag` lacks.
    pub unknown_partitions: usize,
    /// Offsets that were deleted before the group had read them.
    pub deleted: i64,
    /// The highest age in its partitions. Where a consumer has no offset, only records count that came after it: it may
    /// have begun at the end.
    pub age_ms: Option<i64>,
    pub cause: Option<Cause>,
    /// Only with the details.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub partitions: Vec<PartitionVerdict>,
    /// Only with the details: the locked jobs of a share group.
    pub locked: u64,
    /// Those of some of its workers, by member id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub locked_by: BTreeMap<String, u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PartitionVerdict {
    pub partition: u32,
    pub lag: Option<i64>,
    pub age_ms: Option<i64>,
}

impl TopicVerdict {
    #[must_use]
    pub fn new(group: &GroupFacts, topic: &TopicFacts, late_ms: i64) -> Self {
        let partitions = || topic.partitions.iter();
        Self {
            topic: topic.name.clone(),
            lag: partitions()
                .filter_map(PartitionFacts::lag)
                .fold(0, i64::saturating_add),
            unknown_partitions: partitions().filter(|partition| partition.lag().is_none()).count(),
            deleted: topic.deleted(),
            age_ms: group.certain_age_ms(topic, late_ms),
            cause: cause(group, topic, late_ms),
            ..Self::default()
        }
    }

    /// Adds what only the view of a single group shows.
    pub fn add_details(&mut self, group: &GroupFacts, topic: &TopicFacts) {
        for partition in &topic.partitions {
            self.partitions.push(PartitionVerdict {
                partition: partition.index,
                lag: partition.lag(),
                age_ms: group.age_ms(partition),
            });
            let Some(queue) = &partition.queue else { continue };
            self.locked = self.locked.saturating_add(queue.locked);
            for locks in &queue.holders {
                let jobs = self.locked_by.entry(locks.member.clone()).or_default();
                *jobs = jobs.saturating_add(locks.jobs);
            }
        }
    }
}

/// The age and the cause of a group's lag in several topics.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Lateness {
    pub age_ms: Option<i64>,
    pub cause: Option<Cause>,
}

impl Lateness {
    /// `shows_members` is false for someone whose ACLs hide the group's members.
    pub fn of<'a>(topics: impl Iterator<Item = &'a TopicVerdict> + Clone, shows_members: bool) -> Self {
        let causes = (topics.clone()).filter_map(|topic| Some((topic.cause.as_ref()?, topic.age_ms)));
        let first = causes.min_by_key(|(cause, age_ms)| (cause.kind, Reverse(*age_ms)));
        let cause = first.map(|(cause, _)| cause.clone());
        Self {
            age_ms: topics.filter_map(|topic| topic.age_ms).max(),
            cause: if shows_members {
                cause
            } else {
                cause.map(Cause::without_members)
            },
        }
    }
}

/// The unread records of one group in one topic that retention has deleted, or will soon delete.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RetentionRisk {
    pub group: String,
    pub topic: String,
    pub deleted: i64,
    pub expiring: i64,
}

impl RetentionRisk {
    /// `None` if retention is no risk.
    #[must_use]
    pub fn of(group: &GroupFacts, topic: &TopicFacts) -> Option<Self> {
        let deleted = topic.deleted();
        let expiring = topic
            .partitions
            .iter()
            .map(|partition| partition.expiring(group.is_share));
        let expiring = expiring.fold(0, i64::saturating_add);
        (deleted > 0 || expiring > 0).then(|| Self {
            group: group.id.clone(),
            topic: topic.name.clone(),
            deleted,
            expiring,
        })
    }

    #[must_use]
    pub fn sentence(&self) -> String {
        let group = format!("group {:?}", shortened(&self.group));
        if self.deleted > 0 {
            return super::deletion_text(&group, &self.topic, self.deleted);
        }
        format!(
            "retention will soon delete {} of the offsets in {} that {group} has not read: `millrace group describe` \
             says why it is behind. Raise the topic's retention, or delete the group if it is unused",
            self.expiring, self.topic
        )
    }
}
