//! The waiting and failed records of share groups, for `group describe`, the console and metrics.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use millrace_cluster::{lag::calls::QueueFacts, share::partition::Holder};
use millrace_engine::{Offset, PartitionKey, sync::Usage};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    SharePartitions,
    instance::{End, Instance},
};
use crate::{commands::Arguments, replication::services::Platform};

/// Failed records are a problem of the cluster for this long, as in the alert rules.
const RECENT_MS: i64 = 15 * 60_000;
/// The part of a partition's runs, in percent, from which waiting records are a problem.
const NEARLY_FULL_PERCENT: u64 = 80;
/// Time after a crowded partition has got room in which it does not warn again.
const CROWDING_PAUSE: Duration = Duration::from_secs(60);

/// Asks a node for the [`TopicJobs`] of one group.
#[derive(Debug, Serialize, Deserialize)]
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
pub struct Jobs {
    /// Offsets that wait for their first delivery.
    pub delayed: u64,
    /// Records that wait for another delivery.
    pub in_backoff: u64,
    /// Records that have reached the delivery limit.
    pub given_up: u64,
    /// Records that workers have rejected.
    #[serde(default)]
    pub rejected: u64,
    /// Offsets that were deleted before the group had finished them.
    #[serde(default)]
    pub expired: u64,
}

/// Counts of one shard for metrics, beside those of [`Totals`](super::Totals).
#[derive(Clone, Copy, Default, Debug)]
pub struct JobTotals {
    /// Offsets that were deleted before a group had finished them, since the start.
    pub expired: u64,
    /// Records that were rejected in a group that names no dead-letter topic, since the start.
    pub discarded: u64,
    /// Share partitions whose waiting records have nearly or wholly used up their room.
    pub crowded_partitions: u64,
    /// Memory of the records that wait for a retry.
    pub waiting_bytes: u64,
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
            rejected: self.rejected.saturating_add(other.rejected),
            expired: self.expired.saturating_add(other.expired),
        }
    }
}

/// The jobs of one group in one topic.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TopicJobs {
    pub group: String,
    pub topic: String,
    #[serde(flatten)]
    pub jobs: Jobs,
    pub has_given_up_recently: bool,
    pub waits_exceed_retention: bool,
    /// Workers have rejected records, and the group names no dead-letter topic.
    #[serde(default)]
    pub has_discarded_recently: bool,
    #[serde(default)]
    pub has_expired_recently: bool,
    /// Waiting records have nearly or wholly used up the room of a partition.
    #[serde(default)]
    pub is_crowded: bool,
    /// They have used it up, so that partition delivers no new records.
    #[serde(default)]
    pub is_stopped: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overdue_letters: Option<OverdueLetters>,
}

/// Failed jobs whose dead letters cannot be stored.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OverdueLetters {
    pub count: u64,
    /// The obstacle of one partition.
    pub cause: String,
}

impl TopicJobs {
    /// Sums up the reports of several shards or nodes.
    pub fn merge(all: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut all = Vec::from_iter(all);
        all.sort_by(|a, b| a.group.cmp(&b.group).then(a.topic.cmp(&b.topic)));
        all.dedup_by(|next, sum| {
            let is_same = next.group == sum.group && next.topic == sum.topic;
            if is_same {
                sum.add(next);
            }
            is_same
        });
        all
    }

    fn add(&mut self, other: &Self) {
        self.jobs = self.jobs.plus(other.jobs);
        self.has_given_up_recently |= other.has_given_up_recently;
        self.waits_exceed_retention |= other.waits_exceed_retention;
        self.has_discarded_recently |= other.has_discarded_recently;
        self.has_expired_recently |= other.has_expired_recently;
        self.is_crowded |= other.is_crowded;
        self.is_stopped |= other.is_stopped;
        match (&mut self.overdue_letters, &other.overdue_letters) {
            (Some(sum), Some(more)) => sum.count = sum.count.saturating_add(more.count),
            (sum @ None, more) => sum.clone_from(more),
            (Some(_), None) => {}
        }
    }

    /// A sentence for an operator, if dead letters cannot be stored.
    #[must_use]
    pub fn letters_problem(&self) -> Option<String> {
        let Self { group, topic, .. } = self;
        let OverdueLetters { count, cause } = self.overdue_letters.as_ref()?;
        Some(format!(
            "share group {group} cannot store the dead letters of {count} of the jobs in {topic}, and will get no \
             new jobs if more fail: {cause}"
        ))
    }

    /// Sentences for an operator.
    pub fn problems(&self) -> impl Iterator<Item = String> {
        let Self { group, topic, .. } = self;
        let given_up = self.has_given_up_recently.then(|| {
            format!(
                "share group {group} has given up {} of the jobs in {topic}: check its workers, and then run \
                 `millrace group resend`",
                self.jobs.given_up
            )
        });
        let expiring = self.waits_exceed_retention.then(|| expiry_warning(group, topic));
        let discarded = self.has_discarded_recently.then(|| {
            format!(
                "the workers of share group {group} have rejected {} of the jobs in {topic}: have them release the \
                 jobs that deserve a retry. `millrace group resend` sends the rejected ones again",
                self.jobs.rejected
            )
        });
        let expired = self.has_expired_recently.then(|| {
            format!(
                "{} of the jobs in {topic} were deleted before share group {group} had finished them: raise the \
                 topic's retention, or add workers",
                self.jobs.expired
            )
        });
        let crowded = self
            .is_crowded
            .then(|| crowding_warning(group, &format!("a partition of {topic}"), self.is_stopped));
        [self.letters_problem(), crowded, given_up, discarded, expired, expiring]
            .into_iter()
            .flatten()
    }
}

fn expiry_warning(group: &str, topic: &str) -> String {
    format!(
        "the jobs in {topic} may expire before share group {group} gets them: shorten its delay or backoff, or \
         raise the topic's retention.ms"
    )
}

fn crowding_warning(group: &str, place: &str, is_stopped: bool) -> String {
    let effect = if is_stopped { "gets no" } else { "will soon get no" };
    format!(
        "share group {group} {effect} new jobs from {place}, because too many wait for a retry. All groups of a node \
         share the memory for those: find the groups with most jobs in backoff, and fix their workers and lower their \
         backoff. Or add partitions or memory, or run `millrace cluster upgrade` if that is due"
    )
}

impl<P: Platform> SharePartitions<P> {
    #[must_use]
    pub fn job_totals(&self) -> JobTotals {
        let by_group = self.by_group.borrow();
        let instances = by_group.values().flat_map(BTreeMap::values);
        JobTotals {
            waiting_bytes: self.memory.waiting.used(),
            expired: self.failed_jobs.expired_total(),
            discarded: self.failed_jobs.discarded_total(),
            crowded_partitions: instances.filter(|instance| waiting(instance).is_crowded).count() as u64,
        }
    }

    /// The facts of a share partition that is in memory, and its first holders, whom the caller has to name.
    pub(crate) fn queue_facts(
        &self,
        group: &str,
        key: PartitionKey,
        holders_max: usize,
    ) -> Option<(QueueFacts, Vec<(Holder, u64)>)> {
        let instance = self.find(group, key)?;
        instance.with_state(|state| {
            let facts = QueueFacts {
                pace: instance.progress.get().pace(self.replication.context.monotonic_ms()),
                first_job: state.first_job(),
                locked: state.locked() as u64,
                holders: Vec::new(),
            };
            (facts, state.first_holders(holders_max))
        })
    }

    /// The most records of one share partition whose dead letters cannot be stored, and the number that stops it.
    pub(crate) fn overdue_letter_usage(&self) -> Option<Usage> {
        let by_group = self.by_group.borrow();
        let instances = by_group.values().flat_map(BTreeMap::values);
        let worst = instances.max_by_key(|instance| instance.overdue_letters())?;
        let settings = self.replication.context.group_settings(&worst.group);
        let usage = Usage {
            used: worst.overdue_letters(),
            limit: settings.share.partition_max_record_locks as u64,
        };
        (usage.used > 0).then_some(usage)
    }

    /// The topics of this shard in which a group has anything to report.
    pub fn jobs(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<TopicJobs> {
        let context = &self.replication.context;
        let now_ms = context.monotonic_ms();
        let mut found = BTreeMap::<(Arc<str>, Uuid), TopicJobs>::new();
        let by_group = self.by_group.borrow();
        let groups = by_group.iter().filter(|(group, _)| is_wanted(group));
        for instance in groups.flat_map(|(_, instances)| instances.values()) {
            let report = TopicJobs {
                waits_exceed_retention: self.waits_exceed_retention(instance),
                overdue_letters: (instance.letters_obstacle.borrow().as_ref()).map(|obstacle| OverdueLetters {
                    count: instance.overdue_letters(),
                    cause: obstacle.to_string(),
                }),
                ..waiting(instance)
            };
            if report != TopicJobs::default() {
                let id = (Arc::clone(&instance.group), instance.slot.key.topic);
                found.entry(id).or_default().add(&report);
            }
        }
        self.failed_jobs.for_each(now_ms, |group, key, failures| {
            if !is_wanted(group) {
                return;
            }
            let names_letter_topic = context.group_settings(group).share.dead_letters.is_some();
            let report = TopicJobs {
                jobs: Jobs {
                    given_up: failures.given_up.records,
                    rejected: failures.rejected.records,
                    expired: failures.expired.records,
                    ..Jobs::default()
                },
                has_given_up_recently: failures.given_up.has_grown_within(RECENT_MS, now_ms),
                has_discarded_recently: !names_letter_topic && failures.rejected.has_grown_within(RECENT_MS, now_ms),
                has_expired_recently: failures.expired.has_grown_within(RECENT_MS, now_ms),
                ..TopicJobs::default()
            };
            found.entry((Arc::clone(group), key.topic)).or_default().add(&report);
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
        let settings = context.group_settings(&instance.group);
        let total_ms = settings.waits.total_ms(settings.share.delivery_count_limit);
        let view = context.view();
        let topic = view.image.topic_by_id(&instance.slot.key.topic);
        let config = topic.map(|topic| context.untiered_log_config(topic));
        // A retention that nobody has set waits for the jobs.
        let chosen = config.filter(|config| config.expires_below == Offset::MAX);
        total_ms > 0 && chosen.is_some_and(|config| (0..=total_ms).contains(&config.retention_ms))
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

/// Logs when waiting jobs have nearly filled a partition's room, and when they stop the partition.
pub(super) async fn warn_of_crowding<P: Platform>(shares: &SharePartitions<P>, instance: &Instance<P>) -> End {
    let wait_for = async |is_wanted: fn(&TopicJobs) -> bool| {
        let look = || Some(waiting(instance)).filter(is_wanted);
        instance.upkeep.wait(look).await
    };
    let warn = |is_stopped| {
        let group = format!("{:?}", instance.group);
        tracing::warn!(
            "{}",
            crowding_warning(&group, &instance.slot.key.to_string(), is_stopped)
        );
    };
    loop {
        if !wait_for(|report| report.is_crowded).await.is_stopped {
            warn(false);
        }
        if wait_for(|report| report.is_stopped || !report.is_crowded)
            .await
            .is_stopped
        {
            warn(true);
        }
        wait_for(|report| !report.is_crowded).await;
        shares.replication.context.sleep(CROWDING_PAUSE).await;
    }
}

/// The report of one share partition, without names.
fn waiting<P: Platform>(instance: &Instance<P>) -> TopicJobs {
    let report = instance.with_state(|state| {
        let delayed = state
            .delayed_from()
            .map_or(0, |first| (instance.visible_end() - first).max(0));
        let in_backoff = state.in_backoff() as u64;
        let runs = state.run_usage();
        TopicJobs {
            jobs: Jobs {
                delayed: delayed.cast_unsigned(),
                in_backoff,
                ..Jobs::default()
            },
            is_crowded: in_backoff > 0 && runs.used >= runs.limit * NEARLY_FULL_PERCENT / 100
                || instance.room.borrow().is_nearly_scarce(),
            is_stopped: in_backoff > 0 && runs.used >= runs.limit,
            ..TopicJobs::default()
        }
    });
    report.unwrap_or_default()
}
