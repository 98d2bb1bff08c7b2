//! What became of each record in each group, as the brokers' responses show it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use millrace_cluster::{
    metadata::{Image, NodeId},
    share::partition::{Holder, Verdict},
};
use millrace_engine::{LeaderEpoch, Offset, PartitionKey};
use millrace_net::kafka::messages::share_fetch::PartitionData;
use millrace_records::Record;

use super::{DEFAULTS, DELIVERY_LIMITS, GROUPS, producers::is_aborted};
use crate::{
    cluster::Cluster,
    logs::{self, CommittedLog},
    node::{LOCK_MS, TABLE, TABLE_NAME, key},
    tally::Tally,
};

/// What locks last for. A leader without followers begins again in the same epoch when it gets one, or moves to
/// another core.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Leadership {
    leader: NodeId,
    epoch: LeaderEpoch,
    has_followers: bool,
    core: Option<usize>,
}

impl Leadership {
    /// That of `node`, who may not be the leader.
    pub(super) fn of(node: NodeId, image: &Image, cluster: &Cluster, key: PartitionKey) -> Self {
        let partition = image.partition(&key.topic, key.partition).expect("it was founded");
        Self {
            leader: node,
            epoch: partition.leader_epoch,
            has_followers: partition.replicas.len() > 1,
            core: cluster.replica(node.0 as usize, key).map(|shard| shard.context.shard),
        }
    }

    /// Whether it is that of the latest metadata. A broker may not know that it is not.
    pub(super) fn has_lasted(self, cluster: &Cluster, key: PartitionKey) -> bool {
        self == Self::of(self.leader, &cluster.image(), cluster, key)
    }
}

/// A fetch or acknowledgement of one partition, as it is sent to a broker.
pub(super) struct Request {
    pub(super) group: usize,
    pub(super) key: PartitionKey,
    pub(super) holder: Holder,
    /// As that broker knows it.
    pub(super) leadership: Leadership,
    pub(super) event: u64,
    pub(super) at: i64,
}

pub(super) enum Answer {
    Confirmed,
    /// The worker does not hold the records.
    Refused(String),
    Unknown,
}

#[derive(Clone, Copy, Debug)]
struct Lock {
    holder: Holder,
    leadership: Leadership,
    /// It does not expire earlier.
    until: i64,
}

#[derive(Default, Debug)]
struct Fate {
    value: Option<Bytes>,
    /// The highest of its deliveries.
    delivery_count: i16,
    lock: Option<Lock>,
    /// The least backoff after the last delivery.
    backoff: Option<Lock>,
    /// Verdicts that a broker has received and not refused.
    accepts: usize,
    rejects: usize,
    /// The event at which a broker first confirmed an acceptance or rejection, and that broker.
    confirmed: Option<(u64, Leadership)>,
    /// A confirmed verdict of the worker that had the lock. That of another worker is confirmed,
    /// too, if the record is below the start offset.
    decided: Option<Verdict>,
    dead_letters: usize,
    has_letter_without_copy: bool,
    /// It was delivered while [`Ledger::predates_default_copies`] held.
    predates_default_copies: bool,
}

#[derive(Default)]
pub(super) struct Ledger {
    fates: BTreeMap<(usize, PartitionKey, Offset), Fate>,
    events: u64,
    /// Sessions that have ended. A fetch may return records that this has already released.
    parted: BTreeSet<Holder>,
    /// The log start offsets that leaders were asked for. The next leader may have the records
    /// still.
    pub(super) deleted_below: BTreeMap<PartitionKey, Offset>,
    /// All start offsets were seen at the log ends.
    pub(super) is_drained: bool,
    /// The delay and the first backoff.
    pub(super) wait_ms: i64,
    /// Some broker is below the feature level from which a group without settings gets copies in its letters.
    pub(super) predates_default_copies: bool,
    pub(super) tally: Tally,
}

impl Request {
    fn name(&self, offset: Offset) -> String {
        format!(
            "record {offset} of {} in {} at {:?}",
            self.key, GROUPS[self.group], self.leadership
        )
    }

    fn lock(&self) -> Lock {
        Lock {
            holder: self.holder,
            leadership: self.leadership,
            until: self.at + LOCK_MS,
        }
    }
}

impl Ledger {
    /// A number above all earlier ones.
    pub(super) fn event(&mut self) -> u64 {
        self.events += 1;
        self.events
    }

    /// `has_lasted` says that the leadership is still that of the request.
    pub(super) fn deliver(
        &mut self,
        request: &Request,
        has_lasted: bool,
        delivery: &PartitionData,
        now: i64,
    ) -> Result<(), String> {
        let records: BTreeMap<Offset, Record> = logs::records(delivery.records.clone()).into_iter().collect();
        let is_current = has_lasted && !self.parted.contains(&request.holder);
        for run in &delivery.acquired_records {
            for offset in (run.first_offset..=run.last_offset).map(Offset) {
                let fate = self.fates.entry((request.group, request.key, offset)).or_default();
                fate.predates_default_copies |= self.predates_default_copies;
                let record = records.get(&offset);
                let is_after = |(event, by)| event < request.event || is_current && by == request.leadership;
                let is_locked = |lock: Lock| is_current && lock.leadership == request.leadership && now < lock.until;
                let wrong = match record {
                    _ if fate.confirmed.is_some_and(is_after) => Some("after a confirmed acknowledgement"),
                    _ if self.is_drained => Some("below the stored start offset"),
                    _ if fate.lock.is_some_and(is_locked) => Some("while a worker has its lock"),
                    _ if fate.backoff.is_some_and(is_locked) => Some("within its backoff"),
                    Some(record) if now < record.timestamp + self.wait_ms => Some("before its delay"),
                    _ if !(1..=DELIVERY_LIMITS[request.group]).contains(&run.delivery_count) => {
                        Some("beyond the delivery limit")
                    }
                    None if request.key != TABLE => Some("as a marker or without its bytes"),
                    Some(record) if request.group == DEFAULTS && is_aborted(record) => Some("although it is aborted"),
                    _ => None,
                };
                if let Some(wrong) = wrong {
                    return Err(format!(
                        "{} is delivered {wrong} at {now}: {run:?}, {fate:?}",
                        request.name(offset)
                    ));
                }
                self.tally.add("deliveries", 1);
                match is_current.then(|| fate.lock.replace(request.lock())).flatten() {
                    Some(lock) if lock.leadership == request.leadership => self.tally.add("expired locks", 1),
                    Some(_) => self.tally.add("locks dropped by new leaders", 1),
                    None => {}
                }
                fate.backoff = is_current.then_some(Lock {
                    until: request.at + (self.wait_ms << (run.delivery_count - 1)),
                    ..request.lock()
                });
                fate.delivery_count = fate.delivery_count.max(run.delivery_count);
                fate.value = record.and_then(|record| record.value.clone()).or(fate.value.take());
            }
        }
        Ok(())
    }

    /// A session has ended.
    pub(super) fn part(&mut self, holder: Holder) {
        self.parted.insert(holder);
        for fate in self.fates.values_mut() {
            if fate.lock.take_if(|lock| lock.holder == holder).is_some() {
                self.tally.add("records released by hang-ups", 1);
            }
        }
    }

    /// Returns until when the worker has all these locks for certain.
    pub(super) fn begin_acknowledgement(&mut self, request: &Request, verdicts: &[(Offset, Verdict)]) -> i64 {
        let mut until = i64::MAX;
        for &(offset, verdict) in verdicts {
            let fate = self.fates.entry((request.group, request.key, offset)).or_default();
            fate.accepts += usize::from(verdict == Verdict::Accept);
            fate.rejects += usize::from(verdict == Verdict::Reject);
            let is_own = |lock: &Lock| lock.holder == request.holder && lock.leadership == request.leadership;
            until = until.min(fate.lock.filter(is_own).map_or(0, |lock| lock.until));
            fate.lock.take_if(|lock| is_own(lock) && verdict != Verdict::Renew);
        }
        until
    }

    /// `had_locks` says that the worker's locks cannot have expired before the answer.
    pub(super) fn end_acknowledgement(
        &mut self,
        request: &Request,
        verdicts: &[(Offset, Verdict)],
        had_locks: bool,
        answer: Answer,
    ) -> Result<(), String> {
        let event = self.event();
        for &(offset, verdict) in verdicts {
            let fate = self.fates.entry((request.group, request.key, offset)).or_default();
            match (&answer, verdict) {
                (Answer::Refused(error), _) if had_locks => {
                    return Err(format!("the holder of {} is refused: {error}", request.name(offset)));
                }
                (Answer::Refused(_), _) => {
                    fate.accepts -= usize::from(verdict == Verdict::Accept);
                    fate.rejects -= usize::from(verdict == Verdict::Reject);
                    self.tally.add("refused acknowledgements", 1);
                }
                (Answer::Confirmed, Verdict::Accept | Verdict::Reject) => {
                    fate.confirmed.get_or_insert((event, request.leadership));
                    fate.decided = fate.decided.or(had_locks.then_some(verdict));
                    self.tally.add("confirmed acknowledgements", 1);
                }
                (Answer::Confirmed, Verdict::Renew) if had_locks => {
                    fate.lock = fate.lock.map(|_| request.lock());
                    self.tally.add("renewals", 1);
                }
                (Answer::Confirmed, _) => {}
                (Answer::Unknown, _) => self.tally.add("unconfirmed acknowledgements", 1),
            }
        }
        Ok(())
    }

    /// Notes a record of a dead-letter topic of `group`. A new leader may write it again.
    pub(super) fn dead_letter(&mut self, group: usize, letter: &Record) -> Result<(), String> {
        let header = |name: &str| {
            let (_, value) = (letter.headers.iter()).find(|(key, _)| *key == format!("__dlq.errors.{name}"))?;
            String::from_utf8(value.as_ref()?.to_vec()).ok()
        };
        let origin = || {
            let partition = header("partition")?.parse().ok()?;
            let key = if header("topic")? == TABLE_NAME {
                TABLE
            } else {
                key(partition)
            };
            let group = GROUPS
                .iter()
                .position(|group| header("group").as_deref() == Some(group))?;
            Some((group, key, Offset(header("offset")?.parse().ok()?)))
        };
        let origin = origin().filter(|(named, ..)| *named == group);
        let fate = origin.and_then(|origin| self.fates.get_mut(&origin));
        let fate = fate.ok_or_else(|| format!("a dead letter is of no record that was delivered: {letter:?}"))?;
        fate.dead_letters += 1;
        let is_copy_due = group != DEFAULTS || !fate.predates_default_copies;
        fate.has_letter_without_copy |= is_copy_due && letter.value.is_none();
        let is_due = fate.rejects > 0 || fate.delivery_count == DELIVERY_LIMITS[group];
        // The letter of a record that is gone has only headers.
        let is_copy = letter.value.is_none() || letter.value == fate.value;
        if !is_due || !is_copy || fate.decided == Some(Verdict::Accept) {
            return Err(format!("a dead letter is wrong: {letter:?}, {fate:?}"));
        }
        self.tally
            .add("dead letters with a copy", usize::from(letter.value.is_some()));
        self.tally.add(
            if fate.rejects > 0 {
                "dead letters of rejections"
            } else {
                "dead letters at the limit"
            },
            1,
        );
        Ok(())
    }

    /// Checks the records that a partition has kept, once the dead letters are noted.
    pub(super) fn check_end(&mut self, key: PartitionKey, log: &CommittedLog) -> Result<(), String> {
        let start = self.deleted_below.get(&key).copied().unwrap_or_default();
        let mut kept: BTreeMap<Offset, &Record> = log.records.iter().map(|(at, record)| (*at, record)).collect();
        self.tally.add("records deleted", log.start.0 as usize);
        kept.retain(|offset, _| *offset >= start);
        if key == TABLE {
            self.tally.add("records compacted", log.end.0 as usize - kept.len());
            // Another replica may have removed all but the last record of each key.
            let last: BTreeMap<_, _> = kept.iter().map(|(offset, record)| (&record.key, *offset)).collect();
            kept.retain(|offset, record| last[&record.key] == *offset);
        }
        for (&offset, record) in &kept {
            for (group, name) in GROUPS.iter().enumerate() {
                if group == DEFAULTS && is_aborted(record) {
                    self.tally.add("aborted records skipped", 1);
                    continue;
                }
                let fate = self.fates.entry((group, key, offset)).or_default();
                let is_given_up = fate.dead_letters > 0;
                let wrong = match fate.decided {
                    _ if fate.value != record.value => "was not delivered",
                    _ if fate.has_letter_without_copy => "has a dead letter without its value",
                    Some(Verdict::Reject) if !is_given_up => "was rejected, and has no dead letter",
                    _ if fate.accepts == 0 && !is_given_up => "was not accepted, and has no dead letter",
                    _ => continue,
                };
                return Err(format!("record {offset} of {key} in {name} {wrong}: {fate:?}"));
            }
        }
        Ok(())
    }
}
