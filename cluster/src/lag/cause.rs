//! Why a group is behind in a topic. [`cause`] is the only judge of that.
//!
//! A partition is *late* if its oldest unread record has reached a given age. A group without a late partition is
//! healthy, unless it has no members or has lost records.

use std::{cell::LazyCell, cmp::Reverse, fmt::Display};

use serde::{Deserialize, Serialize};

use super::{
    facts::{GroupFacts, Oldest, PartitionFacts, Position, TopicFacts},
    span,
};
use crate::{position::Pace, share::partition::FirstJob};

/// The age from which a partition is late: twice the interval at which Kafka Streams commits.
pub const LATE_MS: i64 = 60_000;
/// Two rates count as equal unless one is this many times the other.
const RATE_MARGIN: f64 = 1.1;
/// A hot partition gets this many times the records of the others, on average.
const HOT_FACTOR: f64 = 3.0;
/// A member commits just before it leaves, and the two are timed by different clocks.
const LAST_COMMIT_MS: i64 = 1_000;

/// If several apply, the first one is told.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CauseKind {
    Overtaken,
    NoMembers,
    OpenTransaction,
    Rebalances,
    Quota,
    Stuck,
    HotPartition,
    SlowConsumer,
    Unassigned,
    CatchingUp,
    /// Also what a later version calls otherwise.
    #[serde(other)]
    Unknown,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Cause {
    pub kind: CauseKind,
    /// It has text that clients have chosen.
    pub sentence: String,
}

impl CauseKind {
    fn because(self, sentence: String) -> Cause {
        Cause { kind: self, sentence }
    }
}

impl Cause {
    #[must_use]
    pub fn unknown(reason: impl Display) -> Self {
        CauseKind::Unknown.because(format!("the broker does not know the cause: {reason}"))
    }

    /// The same for someone whose ACLs hide the group's members.
    #[must_use]
    pub fn without_members(self) -> Self {
        if self.kind <= CauseKind::OpenTransaction {
            return self;
        }
        let hidden = "the cause is hidden with the members: an ACL must allow you to describe all of their topics";
        CauseKind::Unknown.because(hidden.to_owned())
    }
}

/// `None` if the group is healthy in this topic.
#[must_use]
pub fn cause(group: &GroupFacts, topic: &TopicFacts, late_ms: i64) -> Option<Cause> {
    let judged = GroupInTopic { group, topic, late_ms };
    if let Some(cause) = judged.overtaken().or_else(|| judged.abandoned()) {
        return Some(cause);
    }
    let mut late = Vec::from_iter(topic.partitions.iter().filter(|partition| judged.is_late(partition)));
    late.sort_by_key(|partition| Reverse(group.age_ms(partition)));
    let usual_rate = judged.usual_rate(late.len());
    let causes = late.into_iter().map(|partition| judged.of_late(partition, usual_rate));
    causes.min_by_key(|cause| cause.kind).or_else(|| judged.unmeasured())
}

impl GroupFacts {
    /// How long the oldest unread record of a partition has waited for the group. A delayed job waits once it is due.
    #[must_use]
    pub fn age_ms(&self, partition: &PartitionFacts) -> Option<i64> {
        match partition.oldest {
            Oldest::Found(record) => Some(record.age_ms.saturating_sub(self.delay_ms)).filter(|age_ms| *age_ms >= 0),
            Oldest::Absent | Oldest::Unknown => None,
        }
    }

    /// Whether a consumer may have begun a partition at its end, so that it does not want the oldest record.
    #[must_use]
    pub fn may_have_skipped(&self, partition: &PartitionFacts) -> bool {
        !self.is_share && partition.position == Position::Unbegun
    }

    /// The highest age in a topic of the records that the group is known to wait for. While it rebalances again and
    /// again, it has no beginning, and all records count.
    pub(super) fn certain_age_ms(&self, topic: &TopicFacts, late_ms: i64) -> Option<i64> {
        let is_unsettled = LazyCell::new(|| self.history.churn(late_ms).is_some());
        let age_ms = |partition: &PartitionFacts| match self.may_have_skipped(partition) && !*is_unsettled {
            true => Some(partition.first_arrival?.age_ms),
            false => self.age_ms(partition),
        };
        topic.partitions.iter().filter_map(age_ms).max()
    }
}

/// Records per second.
fn rate(records: i64, span_ms: i64) -> f64 {
    records as f64 * 1_000.0 / span_ms.max(1) as f64
}

fn rate_text(rate: f64) -> String {
    let decimals = if rate < 10.0 { 2 } else { 0 };
    format!("{rate:.decimals$} records/s")
}

struct GroupInTopic<'a> {
    group: &'a GroupFacts,
    topic: &'a TopicFacts,
    late_ms: i64,
}

impl GroupInTopic<'_> {
    fn is_late(&self, partition: &PartitionFacts) -> bool {
        (self.group.age_ms(partition)).is_some_and(|age_ms| age_ms >= self.late_ms)
    }

    fn name(&self, partition: &PartitionFacts) -> String {
        format!("{}-{}", self.topic.name, partition.index)
    }

    /// The subject of a sentence about whoever reads a partition.
    fn reader(&self, partition: &PartitionFacts) -> String {
        match partition.owner {
            Some(owner) => self.group.members[owner].client.to_string(),
            None => "the group".to_owned(),
        }
    }

    fn overtaken(&self) -> Option<Cause> {
        let deleted = self.topic.deleted();
        (deleted > 0).then(|| {
            let what = super::deletion_text("the group", &self.topic.name, deleted);
            CauseKind::Overtaken.because(what)
        })
    }

    fn abandoned(&self) -> Option<Cause> {
        let group = self.group;
        let is_abandoned = |partition: &PartitionFacts| {
            // Consumers that choose their partitions themselves commit without being members.
            let idle_ms = partition.pace.map_or(i64::MAX, |pace| pace.idle_ms);
            let has_ended = !group.is_standalone && idle_ms >= group.history.settled_ms - LAST_COMMIT_MS;
            let has_stalled = idle_ms >= self.late_ms && self.is_late(partition);
            group.age_ms(partition).is_some() && (has_ended || has_stalled)
        };
        if !group.members.is_empty() || !self.topic.partitions.iter().any(is_abandoned) {
            return None;
        }
        // The only member of a group that rebalances again and again is absent for moments.
        let churn = self.churn().filter(|_| group.history.settled_ms < self.late_ms);
        churn.or_else(|| {
            let readers = if group.is_share { "workers" } else { "consumers" };
            let sentence = format!("the group has no members: start its {readers}, or delete it");
            Some(CauseKind::NoMembers.because(sentence))
        })
    }

    /// A partition may be late for all that is known.
    fn unmeasured(&self) -> Option<Cause> {
        let partition = (self.topic.partitions.iter()).find(|partition| partition.oldest == Oldest::Unknown)?;
        let name = self.name(partition);
        Some(Cause::unknown(match (partition.log, partition.position) {
            (None, _) => format!("{name} has no leader, or its leader has not responded"),
            (_, Position::Unknown) => format!("the share coordinator of {name} has not responded"),
            _ => format!("the leader of {name} could not read the oldest unread record in time"),
        }))
    }

    /// The mean rate of the partitions that are not late, if they are the most. They are read as fast as written.
    fn usual_rate(&self, late_count: usize) -> Option<f64> {
        let others = self.topic.partitions.len() - late_count;
        let timely = self
            .topic
            .partitions
            .iter()
            .filter(|partition| !self.is_late(partition));
        let paces = timely.filter_map(|partition| partition.pace);
        let rates = paces.map(|pace| rate(pace.records, pace.span_ms.saturating_add(pace.idle_ms)));
        (others >= late_count && others > 0).then(|| rates.fold(0.0, |sum, rate| sum + rate) / others as f64)
    }

    fn of_late(&self, partition: &PartitionFacts, usual_rate: Option<f64>) -> Cause {
        if let Some(cause) = self.open_transaction(partition) {
            return cause;
        }
        let own = (self.stalled(partition)).unwrap_or_else(|| self.moving(partition, usual_rate));
        if own.kind == CauseKind::CatchingUp {
            // Whatever has held the group up is over.
            return self.quota(partition).unwrap_or(own);
        }
        let outer = self.churn().or_else(|| self.long_rebalance());
        outer.or_else(|| self.quota(partition)).unwrap_or(own)
    }

    fn open_transaction(&self, partition: &PartitionFacts) -> Option<Cause> {
        let log = partition.log?;
        let Oldest::Found(oldest) = partition.oldest else {
            return None;
        };
        let stable = log.last_stable_offset;
        // A group that has passed the transaction's first record reads uncommitted ones.
        let is_held = (partition.unread_from()?..=oldest.offset).contains(&stable);
        let producer = log.open_producer.filter(|_| is_held)?;
        Some(CauseKind::OpenTransaction.because(format!(
            "a transaction of producer {producer} has been open at offset {stable} of {} for {}, and read_committed \
             consumers wait for its end: `millrace txn list` names it, if you may describe it",
            self.name(partition),
            span(oldest.age_ms)
        )))
    }

    fn churn(&self) -> Option<Cause> {
        // Nothing pauses when the workers of a share group change.
        let churn = self
            .group
            .history
            .churn(self.late_ms)
            .filter(|_| !self.group.is_share)?;
        Some(CauseKind::Rebalances.because(format!(
            "the group has rebalanced {} times in {}, and client {:?} at {} has caused {} of them. Most recently, its member {}. \
             Check whether it crashes, or exceeds max.poll.interval.ms",
            churn.rebalances,
            span(churn.span_ms),
            churn.client.client_id,
            churn.client.host,
            churn.caused,
            churn.last
        )))
    }

    fn long_rebalance(&self) -> Option<Cause> {
        let rebalance = (self.group.rebalance.as_ref()).filter(|rebalance| rebalance.for_ms >= self.late_ms)?;
        Some(CauseKind::Rebalances.because(format!(
            "a rebalance has lasted for {}, and waits for {} to poll again",
            span(rebalance.for_ms),
            rebalance.awaited.as_ref()?
        )))
    }

    fn quota(&self, partition: &PartitionFacts) -> Option<Cause> {
        let members = &self.group.members;
        let member = match partition.owner {
            Some(owner) => &members[owner],
            None if self.group.is_share => members.iter().max_by_key(|member| member.throttled_ms)?,
            None => return None,
        };
        (member.throttled_ms > 0).then(|| {
            CauseKind::Quota.because(format!(
                "a quota has delayed the fetches of {} by {} so far: raise its consumer_byte_rate, or read less",
                member.client,
                span(member.throttled_ms.try_into().unwrap_or(i64::MAX))
            ))
        })
    }

    /// The cause if the position does not move.
    fn stalled(&self, partition: &PartitionFacts) -> Option<Cause> {
        let name = self.name(partition);
        let settled_ms = self.group.history.settled_ms;
        let idle_ms = partition.pace.map_or(settled_ms, |pace| pace.idle_ms);
        // A member that has just got the partition is not to blame.
        if idle_ms.min(settled_ms) < self.late_ms {
            return None;
        }
        // The position also stands still while there is nothing to read.
        let idle = span(idle_ms.min(self.group.age_ms(partition)?));
        let offset = partition.unread_from()?;
        let reader = self.reader(partition);
        Some(
            if !self.topic.is_assigned || !self.group.is_share && partition.owner.is_none() {
                CauseKind::Unassigned.because(format!(
                    "no member reads {name}: subscribe one to the topic, or delete the group's offsets in it"
                ))
            } else if self.group.is_share {
                let obstacle = self.obstacle(partition);
                CauseKind::Stuck.because(format!(
                    "the group has been stuck at offset {offset} of {name} for {idle}: {obstacle}"
                ))
            } else if let Some(first) = partition
                .first_arrival
                .filter(|_| self.group.may_have_skipped(partition))
                && first.age_ms >= self.late_ms
            {
                CauseKind::Stuck.because(format!(
                    "{reader} has committed nothing in {name}, although it has had new records for {}: it hangs, fails \
                     at its first records, or does not commit",
                    span(first.age_ms)
                ))
            } else if partition.position == Position::Unbegun {
                Cause::unknown(format!(
                    "{reader} has committed nothing in {name} for {idle}. It is stuck, does not commit, or began at \
                     the end"
                ))
            } else {
                CauseKind::Stuck.because(format!(
                    "{reader} has been stuck at offset {offset} of {name} for {idle}: it hangs, fails at the records \
                 there, or does not commit"
                ))
            },
        )
    }

    /// What keeps a share group from finishing the job at its start offset.
    fn obstacle(&self, partition: &PartitionFacts) -> String {
        let Some(queue) = &partition.queue else {
            return "no worker fetches from that partition".to_owned();
        };
        match (queue.first_job, queue.holders.first()) {
            (FirstJob::Available, _) => "no worker takes that job".to_owned(),
            (FirstJob::InBackoff, _) => "that job has failed, and waits for a retry".to_owned(),
            (FirstJob::AwaitsLetter, _) => "that job has failed, and its dead letter cannot be stored".to_owned(),
            (FirstJob::Locked, None) => "a worker has locked that job".to_owned(),
            (FirstJob::Locked, Some(locks)) => {
                let mut clients = self.group.members.iter().map(|member| &member.client);
                let worker = clients.find(|client| client.member == locks.member);
                let worker = worker.map_or_else(|| format!("member {}", locks.member), ToString::to_string);
                format!("{worker} has locked that job, and {} in all", locks.jobs)
            }
        }
    }

    /// Compares the group's rate with that of the producers.
    fn moving(&self, partition: &PartitionFacts, usual_rate: Option<f64>) -> Cause {
        let name = self.name(partition);
        // A span that reaches back beyond a rebalance includes a time in which nobody read.
        let is_telling = |pace: &Pace| {
            let has_lasted = self.group.is_standalone || pace.span_ms <= self.group.history.settled_ms;
            has_lasted && pace.idle_ms < self.late_ms
        };
        let Some((pace, arrival_ms)) = partition.pace.filter(is_telling).zip(partition.arrival_ms) else {
            return Cause::unknown(format!(
                "it has watched {name} for too short a time since the group's members or its coordinator changed"
            ));
        };
        let read_rate = rate(pace.records, pace.span_ms);
        let written_rate = rate(pace.records, arrival_ms);
        let reader = self.reader(partition);
        let read = rate_text(read_rate);
        let written = rate_text(written_rate);
        if written_rate <= read_rate * RATE_MARGIN {
            // A burst just before the span looks like a steady rate, but for the silence since.
            let has_ebbed = partition.quiet_ms.is_some_and(|quiet_ms| quiet_ms >= pace.span_ms / 2);
            if has_ebbed || read_rate > written_rate * RATE_MARGIN {
                let sentence =
                    format!("{reader} is catching up: it reads {read} from {name}, which is more than arrive");
                return CauseKind::CatchingUp.because(sentence);
            }
            return Cause::unknown(format!(
                "{reader} reads {name} about as fast as it is written, at {read}, but does not catch up"
            ));
        }
        match usual_rate.filter(|usual| written_rate >= usual * HOT_FACTOR) {
            Some(usual) => CauseKind::HotPartition.because(format!(
                "{name} is a hot partition: it gets {written}, and the others {} each. Only {read} are read from it: \
                 spread its keys",
                rate_text(usual)
            )),
            None => CauseKind::SlowConsumer.because(format!(
                "{reader} is slower than its producers: it reads {read} from {name}, which gets {written}. Add \
                 members and partitions, or make it faster"
            )),
        }
    }
}
