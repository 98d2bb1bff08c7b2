//! Which partitions of a share group have state at the share coordinator.
//!
//! # Invariants
//!
//! - A share group assigns only partitions whose state is initialized.
//! - The group records an initialization or deletion before the driver makes the call, and again
//!   when the call is done. Calls are safe to repeat, so the next coordinator repeats the
//!   unfinished ones.

use std::collections::BTreeMap;

use millrace_engine::PartitionKey;
use uuid::Uuid;

use super::{ChangeContext, MemoryNeed, ModernGroup, target::partition_count};
use crate::{
    group::GroupError,
    metadata::{Image, TopicImage},
};

/// Pause before calls that have failed are made again, ms.
const RETRY_MS: i64 = 100;
/// Memory of a topic without its name, bytes. The nodes of a map may be half empty.
const TOPIC_BYTES: usize = 2 * size_of::<(Uuid, ShareTopic)>();

/// Invariant: `initialized` ≤ `wanted`.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct ShareTopic {
    pub(super) name: String,
    /// The partitions below this index have state.
    pub(super) initialized: i32,
    /// The partitions from `initialized` up to this index are being initialized.
    pub(super) wanted: i32,
    /// The topic's earlier state must be deleted first.
    pub(super) is_deleting: bool,
}

impl ShareTopic {
    fn is_pending(&self) -> bool {
        self.is_deleting || self.initialized < self.wanted
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
enum Activity {
    #[default]
    Idle,
    /// Calls have failed, and are retried at this time, ms.
    Pausing(i64),
    Working,
    /// For an operator's request. No member may join meanwhile.
    Changing,
}

#[derive(Clone, Default, Debug)]
pub(super) struct ShareTopics {
    by_id: BTreeMap<Uuid, ShareTopic>,
    activity: Activity,
    /// These two follow from `by_id`.
    is_pending: bool,
    bytes: usize,
}

impl ShareTopics {
    pub(super) fn by_id(&self) -> &BTreeMap<Uuid, ShareTopic> {
        &self.by_id
    }

    pub(super) fn set(&mut self, by_id: BTreeMap<Uuid, ShareTopic>) {
        debug_assert!(
            by_id.values().all(|topic| topic.initialized <= topic.wanted),
            "more partitions are initialized than wanted in {by_id:?}"
        );
        self.is_pending = by_id.values().any(ShareTopic::is_pending);
        self.bytes = bytes_of(&by_id);
        self.by_id = by_id;
    }

    pub(super) fn initialized(&self, topic: &Uuid) -> i32 {
        self.by_id.get(topic).map_or(0, |topic| topic.initialized)
    }

    pub(super) fn is_pending(&self) -> bool {
        self.is_pending
    }

    pub(super) fn is_changing(&self) -> bool {
        self.activity == Activity::Changing
    }

    pub(super) fn wants_work(&self) -> bool {
        self.is_pending && self.activity == Activity::Idle
    }

    pub(super) fn retry_ms(&self) -> i64 {
        match self.activity {
            Activity::Pausing(until) => until,
            _ => i64::MAX,
        }
    }

    pub(super) fn tick(&mut self, now: i64) {
        if self.retry_ms() <= now {
            self.activity = Activity::Idle;
        }
    }

    /// A copy without deleted topics, whose state the share coordinator removes by itself.
    fn existing(&self, image: &Image) -> BTreeMap<Uuid, ShareTopic> {
        let mut topics = self.by_id.clone();
        topics.retain(|id, _| image.topic_by_id(id).is_some());
        topics
    }
}

fn bytes_of(topics: &BTreeMap<Uuid, ShareTopic>) -> usize {
    topics.values().map(|topic| TOPIC_BYTES + topic.name.len()).sum()
}

fn want(topics: &mut BTreeMap<Uuid, ShareTopic>, topic: &TopicImage) {
    let entry = topics.entry(topic.id).or_default();
    entry.name.clone_from(&topic.name);
    entry.wanted = entry.wanted.max(partition_count(topic));
}

/// A change that an operator makes to the state of a share group without members.
#[derive(Clone, Debug)]
pub enum ShareChange {
    /// Gives all partitions of these topics state, so that their start offsets can be set.
    Alter(Vec<Uuid>),
    /// Deletes the state of these topics.
    Delete(Vec<Uuid>),
    /// Deletes all state, after which the group can be deleted.
    DeleteAll,
}

/// Calls of the share coordinator for one group. The deletions come first.
#[derive(Clone, Debug)]
pub struct ShareWork {
    /// Group id.
    pub group: String,
    /// Partitions that need state, with its start offset. Without one `share.auto.offset.reset`
    /// applies.
    pub initialize: Vec<(PartitionKey, Option<i64>)>,
    /// Partitions whose state has to go.
    pub delete: Vec<PartitionKey>,
    incarnation: u64,
    /// The topics, and how many of their partitions have state afterwards.
    outcomes: Vec<(Uuid, i32)>,
}

impl ShareWork {
    /// Ids of the topics that it concerns.
    #[must_use]
    pub fn topics(&self) -> Vec<Uuid> {
        self.outcomes.iter().map(|(topic, _)| *topic).collect()
    }
}

impl ModernGroup {
    /// Id and name of each topic of a share group, and how many of its partitions, from 0, have
    /// state. A topic may have been deleted since.
    pub fn initialized_topics(&self) -> impl Iterator<Item = (Uuid, &str, i32)> {
        let initialized = self.share.by_id.iter().filter(|(_, topic)| topic.initialized > 0);
        initialized.map(|(id, topic)| (*id, topic.name.as_str(), topic.initialized))
    }

    /// Memory of the list of topics with share state, bytes; 0 if there are none.
    pub(crate) fn share_bytes(&self) -> usize {
        self.share.bytes
    }

    pub(crate) fn wants_share_work(&self) -> bool {
        self.share.wants_work()
    }

    /// Replaces the topics with share state. Returns false if there is no memory for them.
    fn set_share_topics(&mut self, context: &mut ChangeContext<'_>, topics: BTreeMap<Uuid, ShareTopic>) -> bool {
        if !(context.has_room)(
            MemoryNeed::ShareTopics,
            bytes_of(&topics).saturating_sub(self.share.bytes),
        ) {
            return false;
        }
        if topics != self.share.by_id {
            context.effects.records.push(self.keys.share_topics(&topics));
            self.share.set(topics);
        }
        true
    }

    /// Notes the partitions of subscribed topics that lack state.
    pub(super) fn want_share_state(&mut self, context: &mut ChangeContext<'_>) {
        let image = &context.environment.image;
        let mut topics = self.share.existing(image);
        let names = self.roster.subscriptions.topic_names();
        for topic in names.into_iter().filter_map(|name| image.topic(name)) {
            want(&mut topics, topic);
        }
        if !self.set_share_topics(context, topics) {
            self.warn_of_no_room(context.now, "the share state of further topics");
        }
    }

    /// The calls that are due, if any.
    pub(crate) fn begin_share_work(&mut self, image: &Image) -> Option<ShareWork> {
        self.share.wants_work().then(|| self.work(image, Activity::Working))
    }

    fn work(&mut self, image: &Image, activity: Activity) -> ShareWork {
        self.share.activity = activity;
        let mut work = ShareWork {
            group: self.keys.group().to_owned(),
            initialize: Vec::new(),
            delete: Vec::new(),
            incarnation: self.incarnation,
            outcomes: Vec::new(),
        };
        for (id, state) in self.share.by_id.iter().filter(|(_, state)| state.is_pending()) {
            work.outcomes.push((*id, state.wanted));
            let Some(topic) = image.topic_by_id(id) else { continue };
            let keys = |from: i32, to: i32| (from..to).map(|index| topic.key(index.unsigned_abs()));
            if state.is_deleting {
                work.delete.extend(keys(0, partition_count(topic)));
            }
            // Records that reach a new partition before the group hears of it must not be skipped.
            let start = (state.initialized > 0).then_some(0);
            work.initialize
                .extend(keys(state.initialized, state.wanted).map(|key| (key, start)));
        }
        work
    }

    pub(crate) fn begin_share_change(
        &mut self,
        context: &mut ChangeContext<'_>,
        change: &ShareChange,
    ) -> Result<ShareWork, GroupError> {
        if !self.is_empty() {
            return Err(GroupError::NonEmptyGroup);
        }
        if matches!(self.share.activity, Activity::Working | Activity::Changing) || !self.can_write(context.now) {
            return Err(GroupError::Loading);
        }
        let image = &context.environment.image;
        let mut topics = self.share.existing(image);
        let delete = |topic: &mut ShareTopic| (topic.initialized, topic.wanted, topic.is_deleting) = (0, 0, true);
        match change {
            ShareChange::Alter(ids) => {
                (ids.iter().filter_map(|id| image.topic_by_id(id))).for_each(|topic| want(&mut topics, topic));
            }
            ShareChange::Delete(ids) => ids
                .iter()
                .for_each(|id| topics.get_mut(id).into_iter().for_each(delete)),
            ShareChange::DeleteAll => topics.values_mut().for_each(delete),
        }
        if !self.set_share_topics(context, topics) {
            return Err(GroupError::NoRoomForOffsets);
        }
        Ok(self.work(image, Activity::Changing))
    }

    pub(crate) fn share_work_done(&mut self, context: &mut ChangeContext<'_>, work: &ShareWork, failed: &[Uuid]) {
        if work.incarnation != self.incarnation {
            return;
        }
        let mut topics = self.share.existing(&context.environment.image);
        for (id, initialized) in work.outcomes.iter().filter(|(id, _)| !failed.contains(id)) {
            if let Some(topic) = topics.get_mut(id) {
                (topic.initialized, topic.is_deleting) = (topic.wanted.min(*initialized), false);
            }
        }
        topics.retain(|_, topic| topic.is_deleting || topic.wanted > 0);
        self.set_share_topics(context, topics);
        self.share.activity = match failed {
            [] => Activity::Idle,
            _ => Activity::Pausing(context.now + RETRY_MS),
        };
        self.planning.seen = None;
        self.catch_up(context);
    }
}
