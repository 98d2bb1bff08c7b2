//! The waiting and given-up records of share groups, for `group describe`, the console and metrics.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{SharePartitions, instance::Instance};
use crate::{commands::Arguments, replication::services::Platform};

/// Given-up records are a problem of the cluster for this long, as in the alert rule.
const RECENT_MS: i64 = 15 * 60_000;

/// Asks a node for the [`TopicJobs`] of one group.
#[derive(Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobsQuery {
    pub group: String,
}

impl JobsQuery {
    #[must_use]
    pub fn of(group: &str) -> Self {
        Self { group: group.into() }
    }
}

impl Arguments for JobsQuery {
    const NAME: &'static str = "jobs";
}

/// Numbers of records. Programs of other versions read this, so fields are only added.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Jobs {
    /// Offsets that wait for their first delivery.
    pub delayed: u64,
    /// Records that wait for another delivery.
    pub in_backoff: u64,
    /// Records that have reached the delivery limit.
    pub given_up: u64,
}

impl Jobs {
    pub fn sum<'a>(all: impl IntoIterator<Item = &'a TopicJobs>) -> Self {
        all.into_iter().fold(Self::default(), |sum, topic| sum.plus(topic.jobs))
    }

    fn plus(self, other: Self) -> Self {
        Self {
            delayed: self.delayed.saturating_add(other.delayed),
            in_backoff: self.in_backoff.saturating_add(other.in_backoff),
            given_up: self.given_up.saturating_add(other.given_up),
        }
    }
}

/// The jobs of one group in one topic.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TopicJobs {
    pub group: String,
    pub topic: String,
    #[serde(flatten)]
    pub jobs: Jobs,
    pub has_given_up_recently: bool,
    pub waits_exceed_retention: bool,
}

impl TopicJobs {
    /// Sums up the reports of several shards or nodes.
    pub fn merge(all: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut all = Vec::from_iter(all);
        all.sort_by(|a, b| a.group.cmp(&b.group).then(a.topic.cmp(&b.topic)));
        all.dedup_by(|next, sum| {
            let is_same = next.group == sum.group && next.topic == sum.topic;
            if is_same {
                sum.jobs = sum.jobs.plus(next.jobs);
                sum.has_given_up_recently |= next.has_given_up_recently;
                sum.waits_exceed_retention |= next.waits_exceed_retention;
            }
            is_same
        });
        all
    }

    /// Sentences for an operator.
    pub fn problems(&self) -> impl Iterator<Item = String> {
        let Self { group, topic, .. } = self;
        let given_up = self.has_given_up_recently.then(|| {
            format!(
                "share group {group} has given up {} of the jobs in {topic}: check its workers",
                self.jobs.given_up
            )
        });
        let expiring = self.waits_exceed_retention.then(|| expiry_warning(group, topic));
        given_up.into_iter().chain(expiring)
    }
}

fn expiry_warning(group: &str, topic: &str) -> String {
    format!(
        "the jobs in {topic} may expire before share group {group} gets them: shorten its delay or backoff, or \
         raise the topic's retention.ms"
    )
}

impl<P: Platform> SharePartitions<P> {
    /// The topics of this shard in which a group has anything to report.
    #[doc(hidden)]
    pub fn jobs(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<TopicJobs> {
        let context = &self.replication.context;
        let now_ms = context.monotonic_ms();
        let mut found = BTreeMap::<(Arc<str>, Uuid), TopicJobs>::new();
        let by_group = self.by_group.borrow();
        let groups = by_group.iter().filter(|(group, _)| is_wanted(group));
        for instance in groups.flat_map(|(_, instances)| instances.values()) {
            let jobs = waiting(instance);
            let waits_exceed_retention = self.waits_exceed_retention(instance);
            if jobs != Jobs::default() || waits_exceed_retention {
                let sum = found
                    .entry((Arc::clone(&instance.group), instance.slot.key.topic))
                    .or_default();
                sum.jobs = sum.jobs.plus(jobs);
                sum.waits_exceed_retention = waits_exceed_retention;
            }
        }
        self.given_up.for_each(now_ms, |group, key, count| {
            if !is_wanted(group) {
                return;
            }
            let sum = found.entry((Arc::clone(group), key.topic)).or_default();
            sum.jobs.given_up += count.records;
            sum.has_given_up_recently |= now_ms - count.last_ms < RECENT_MS;
        });
        let view = context.view();
        let named = found.into_iter().filter_map(|((group, topic), sum)| {
            Some(TopicJobs {
                group: group.to_string(),
                topic: view.image.topic_by_id(&topic)?.name.clone(),
                ..sum
            })
        });
        named.collect()
    }

    fn waits_exceed_retention(&self, instance: &Instance<P>) -> bool {
        let context = &self.replication.context;
        let settings = context.all_group_settings(&instance.group);
        let total_ms = settings.waits.total_ms(settings.released.share.delivery_count_limit);
        let view = context.view();
        let topic = view.image.topic_by_id(&instance.slot.key.topic);
        total_ms > 0
            && topic.is_some_and(|topic| (0..=total_ms).contains(&context.untiered_log_config(topic).retention_ms))
    }

    pub(super) fn warn_of_expiring_jobs(&self, instance: &Instance<P>) {
        if self.waits_exceed_retention(instance)
            && let Some(before) = self.expiring_jobs.note()
        {
            let group = format!("{:?}", instance.group);
            tracing::warn!(before, "{}", expiry_warning(&group, &instance.slot.key.to_string()));
        }
    }
}

fn waiting<P: Platform>(instance: &Instance<P>) -> Jobs {
    let jobs = instance.with_state(|state| Jobs {
        delayed: state
            .delayed_from()
            .map_or(0, |first| (instance.visible_end() - first).max(0).cast_unsigned()),
        in_backoff: state.in_backoff() as u64,
        given_up: 0,
    });
    jobs.unwrap_or_default()
}
