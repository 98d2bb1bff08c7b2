//! What a viewer sees of a group, and how far the group is behind.
//!
//! The rules are those of `kafka::access`: offsets of topics that the viewer may not describe count
//! as if they did not exist.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    iter::Sum,
};

use millrace_cluster::{
    access::acl::{Operation, ResourceType},
    group::modern::GroupType,
    lag::{self, Cause, verdict::Lateness},
    metadata::TopicImage,
};
use serde::Serialize;

use crate::console::{
    group_copies::{GroupCopy, Position},
    nodes::Unanswered,
    replicas::HighWatermarks,
    viewer::Viewer,
};

/// The lag in some partitions.
#[derive(Serialize, Clone, Copy, Default)]
pub(super) struct Lag {
    /// Records behind, in the partitions where that is known; `None` if there are none.
    pub lag: Option<i64>,
    /// Partitions whose end or share state is not known.
    pub partitions_without_lag: usize,
}

impl Lag {
    /// The lag of one position in a partition that ends at `end`.
    pub(super) fn at(Position(_, offset, finished): Position, end: Option<i64>) -> Self {
        let lag = end
            .zip(offset)
            .map(|(end, offset)| lag::records(offset, finished.into(), end));
        Self {
            lag,
            partitions_without_lag: usize::from(lag.is_none()),
        }
    }

    /// Says why this is not the whole lag, if it is not.
    pub(super) fn warning(self) -> Option<String> {
        let count = self.partitions_without_lag;
        let plural = if count == 1 { "" } else { "s" };
        (count > 0).then(|| {
            let reason = "a partition has no leader, or its leader or share coordinator has not answered";
            format!("the lag of {count} partition{plural} is unknown: {reason}")
        })
    }
}

impl Sum for Lag {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, more| Self {
            lag: match (sum.lag, more.lag) {
                (Some(one), Some(other)) => Some(one.saturating_add(other)),
                (one, other) => one.or(other),
            },
            partitions_without_lag: sum.partitions_without_lag + more.partitions_without_lag,
        })
    }
}

/// Checks one viewer's access to the topics of groups, once per topic.
pub(super) struct VisibleTopics<'a> {
    viewer: &'a Viewer,
    judged: HashMap<&'a str, Option<&'a TopicImage>>,
}

impl<'a> VisibleTopics<'a> {
    pub(super) fn new(viewer: &'a Viewer) -> Self {
        Self {
            viewer,
            judged: HashMap::new(),
        }
    }

    /// The topic, if it exists and the viewer may describe it.
    pub(super) fn get(&mut self, name: &'a str) -> Option<&'a TopicImage> {
        let viewer = self.viewer;
        *self.judged.entry(name).or_insert_with(|| {
            let topic = viewer.view.image.topic(name)?;
            (viewer.may(Operation::Describe, ResourceType::Topic, name)).then_some(&**topic)
        })
    }

    /// As Kafka's requests that describe groups, shows no member or topology if one has a hidden topic.
    pub(super) fn shows_members(&mut self, group: &'a GroupCopy) -> bool {
        let viewer = self.viewer;
        // A topic that this node does not know yet is checked by its name.
        let mut may_describe =
            |name: &'a String| self.get(name).is_some() || viewer.may(Operation::Describe, ResourceType::Topic, name);
        let topology = group.details.iter().flat_map(|details| &details.topology);
        let mut topics = group
            .assigned
            .iter()
            .chain(topology.flat_map(|topology| topology.topics()));
        group.is(GroupType::Classic) || topics.all(&mut may_describe)
    }

    /// The age and the cause of a group's lag in the visible topics, or in `only` one. It is `lag` behind there.
    pub(super) fn lateness(&mut self, group: &'a GroupCopy, only: Option<&str>, lag: Lag) -> Lateness {
        let Some(verdicts) = &group.verdicts else {
            let reason = "its coordinator has not found it in time, or `millrace cluster upgrade` is due";
            return Lateness {
                age_ms: None,
                cause: (lag.lag > Some(0)).then(|| Cause::unknown(reason)),
            };
        };
        let wanted = verdicts
            .iter()
            .filter(|verdict| only.is_none_or(|name| name == verdict.topic));
        let visible = Vec::from_iter(wanted.filter(|verdict| self.get(&verdict.topic).is_some()));
        Lateness::of(visible.into_iter(), self.shows_members(group))
    }

    /// The visible topics in which a group has offsets or assigned partitions, with its lag in each.
    pub(super) fn lags(&mut self, group: &'a GroupCopy, ends: &HighWatermarks) -> BTreeMap<&'a str, Lag> {
        let mut lags = BTreeMap::new();
        if self.shows_members(group) {
            let assigned = group.assigned.iter().filter(|name| self.get(name).is_some());
            lags.extend(assigned.map(|name| (name.as_str(), Lag::default())));
        }
        for (name, positions) in (group.positions.iter()).filter(|(_, all)| group.begins_at_start || !all.is_empty()) {
            if let Some(topic) = self.get(name) {
                let each = positions.iter().map(|at| Lag::at(*at, ends.get(&topic.key(at.0))));
                lags.insert(name.as_str(), each.sum());
            }
        }
        for (name, lag) in &mut lags {
            if let Some(topic) = self.get(name) {
                let unread = without_commit(group, topic, ends).into_iter();
                *lag = unread
                    .map(|at| Lag::at(at, ends.get(&topic.key(at.0))))
                    .chain([*lag])
                    .sum();
            }
        }
        lags
    }
}

/// The partitions of an assigned topic in which a group has no commit, or that a share group has yet to begin, each at
/// its log start.
pub(super) fn without_commit(group: &GroupCopy, topic: &TopicImage, ends: &HighWatermarks) -> Vec<Position> {
    let of_topic = group.positions.iter().filter(|(name, _)| *name == topic.name);
    let is_read = if group.is(GroupType::Share) {
        group.begins_at_start && of_topic.clone().next().is_some()
    } else {
        group.assigned.binary_search(&topic.name).is_ok()
    };
    if !is_read {
        return Vec::new();
    }
    let committed: HashSet<u32> = of_topic.flat_map(|(_, all)| all).map(|at| at.0).collect();
    (0..topic.partition_count())
        .filter(|index| !committed.contains(index))
        .map(|index| Position(index, ends.log_start(&topic.key(index)), 0))
        .collect()
}

/// The nodes that have not reported their groups or their end offsets, each once.
pub(super) fn unanswered<'a>(of_groups: &'a [Unanswered], ends: &'a HighWatermarks) -> Vec<&'a Unanswered> {
    let mut all: Vec<&Unanswered> = of_groups.iter().chain(&ends.unanswered).collect();
    all.sort_by_key(|silent| silent.node);
    all.dedup_by_key(|silent| silent.node);
    all
}
