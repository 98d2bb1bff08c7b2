//! The partitions that a consumer reads, and the queue of what it has fetched for them.
//!
//! This module sends no requests. It says what is wanted from which broker, and handles the
//! responses. Each partition has a *cursor*, where fetching continues, and a *position*, up to
//! which records were handed out. All that lies between them is in the queue, in order: batches,
//! moves and errors.
//!
//! This file has the assignment and seeks. `intake` takes responses, `delivery` hands out the queue,
//! `followers` chooses the replica to read, and `watch` follows the metadata and notices what makes no
//! progress.

mod delivery;
mod followers;
mod intake;
mod partition;
mod watch;

use std::{
    collections::{BTreeMap, VecDeque},
    num::NonZeroUsize,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Instant,
};

use bytestring::ByteString;
use uuid::Uuid;

use self::{
    delivery::{DeliveryQueue, Loan},
    partition::{Cursor, ReadPartition, Replica},
    watch::Watched,
};
pub(super) use self::{
    intake::{Question, ends_reading},
    partition::Ownership,
    watch::{CHECK, MISSING, SILENCE},
};
use super::{
    batch::Batch,
    config::ConsumerConfig,
    event::{Cause, Event},
    position::{Seek, TopicPartition},
    shared::ConsumerShared,
};
use crate::{
    error::{ConsumeError, Error},
    network::{Network, Route},
    typed::Checks,
};

/// A partition whose records are wanted from a broker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Wanted {
    pub(super) partition: TopicPartition,
    pub(super) topic_id: Uuid,
    pub(super) leader_epoch: i32,
    pub(super) offset: i64,
    /// Leader epoch of the record before the offset, or −1.
    pub(super) last_epoch: i32,
    /// Whether the leader may name a follower to read it from.
    pub(super) may_redirect: bool,
    /// To be given back with the response.
    pub(super) token: u64,
}

pub(super) struct Reads {
    config: ConsumerConfig,
    checks: Checks,
    pub(super) shared: Arc<ConsumerShared>,
    partitions: BTreeMap<TopicPartition, ReadPartition>,
    topics: BTreeMap<ByteString, Watched>,
    /// Whether every partition of the topics is read, also those that are added later.
    reads_all: bool,
    /// Whether the topics are those that the group assigns for a pattern.
    has_pattern: bool,
    queue: DeliveryQueue,
    /// Events that go ahead of the queue.
    notices: VecDeque<Event<Batch>>,
    loan: Option<Loan>,
    /// Counts changes of what is wanted, and is the source of tokens.
    revision: u64,
    plan: Plan,
    /// The metadata version that the partitions know; `None` if they must read it again.
    metadata_version: Option<u64>,
    next_check: Instant,
    next_isr_check: Instant,
    /// Whether the next poll must look for something that has made no progress.
    has_overdue: bool,
    /// Whether the application has polled or taken a record since this was last cleared.
    pub(super) was_polled: bool,
    /// Whether a waiting caller may have something to do.
    pub(super) has_news: bool,
    pub(super) fetched_bytes: u64,
    pub(super) reset_positions: u64,
    now: Instant,
}

/// A summary of all partitions, so that a step does not visit each. It is computed again when the
/// revision has changed.
#[derive(Default)]
struct Plan {
    revision: u64,
    fetchable: BTreeMap<Route, Vec<TopicPartition>>,
    sources: Vec<Route>,
    needs_lookup: bool,
    needs_committed: bool,
    /// Whether some partition is about to become fetchable.
    is_settling: bool,
    retry_at: Option<Instant>,
}

impl Reads {
    pub(super) fn new(config: ConsumerConfig, now: Instant) -> Self {
        Self {
            checks: Checks::new(NonZeroUsize::new(config.max_depth).expect("the settings were checked")),
            config,
            shared: Arc::default(),
            partitions: BTreeMap::new(),
            topics: BTreeMap::new(),
            reads_all: false,
            has_pattern: false,
            queue: DeliveryQueue::default(),
            notices: VecDeque::new(),
            loan: None,
            revision: 0,
            plan: Plan::default(),
            metadata_version: None,
            next_check: now,
            next_isr_check: now,
            has_overdue: false,
            was_polled: false,
            has_news: false,
            fetched_bytes: 0,
            reset_positions: 0,
            now,
        }
    }

    /// Takes in the time, the metadata and the handle's progress.
    pub(super) fn advance(&mut self, now: Instant, network: &mut Network) {
        self.now = now;
        self.follow_loan();
        if self.metadata_version != Some(network.metadata_version()) {
            self.follow_metadata(network);
        }
        if self.plan.retry_at.is_some_and(|at| at <= now) {
            for partition in self.partitions.values_mut() {
                partition.retry_at.take_if(|at| *at <= now);
            }
            self.revision += 1;
        }
        if self.next_check <= now {
            self.check_progress(network);
            self.check_followers(network);
        }
        self.plan();
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let check = (self.has_pattern || !self.topics.is_empty()).then_some(self.next_check);
        check.into_iter().chain(self.plan.retry_at).min()
    }

    /// Brings [`Self::sources`] and the other summaries up to date.
    pub(super) fn plan(&mut self) {
        if self.plan.revision == self.revision {
            return;
        }
        let mut plan = Plan {
            revision: self.revision,
            ..Plan::default()
        };
        for (key, partition) in &self.partitions {
            if let Some(route) = partition.source().filter(|_| partition.is_fetchable()) {
                plan.fetchable.entry(route).or_default().push(key.clone());
            }
            let needs_lookup = partition.is_active() && matches!(partition.cursor, Cursor::Lookup { .. });
            let needs_committed = partition.is_active() && partition.cursor == Cursor::Committed;
            plan.needs_lookup |= needs_lookup;
            plan.needs_committed |= needs_committed;
            plan.is_settling |= needs_committed || (needs_lookup && partition.route.is_some());
            plan.retry_at = plan.retry_at.into_iter().chain(partition.retry_at).min();
        }
        plan.is_settling |= plan.retry_at.is_some();
        plan.sources = plan.fetchable.keys().copied().collect();
        self.plan = plan;
    }

    /// Changes whenever [`Self::wanted`] does, except for the offsets that records have moved.
    pub(super) fn revision(&self) -> u64 {
        self.plan.revision
    }

    /// The brokers from which records are wanted, in order.
    pub(super) fn sources(&self) -> &[Route] {
        &self.plan.sources
    }

    /// What is wanted from a broker, ordered by topic and partition.
    pub(super) fn wanted(&self, route: Route) -> impl Iterator<Item = Wanted> {
        self.plan.fetchable.get(&route).into_iter().flatten().filter_map(|key| {
            let partition = self.partitions.get(key).filter(|partition| partition.is_fetchable())?;
            let Cursor::At(offset) = partition.cursor else {
                return None;
            };
            Some(Wanted {
                partition: key.clone(),
                topic_id: partition.topic_id,
                leader_epoch: partition.leader_epoch,
                offset,
                last_epoch: partition.epochs.before(offset),
                may_redirect: !matches!(partition.replica, Replica::OnlyLeader { .. }),
                token: partition.token,
            })
        })
    }

    /// Whether more partitions will be wanted in a moment, so that a fetch should not wait long.
    pub(super) fn is_settling(&self) -> bool {
        self.plan.is_settling
    }

    /// Whether a partition is not known or has no position yet, and will get one without a call by the application.
    pub(super) fn awaits_position(&self) -> bool {
        let is_unknown = self.reads_all && self.topics.values().any(Watched::is_unknown);
        is_unknown
            || self.partitions.iter().any(|(key, partition)| {
                let is_looked_up = matches!(partition.cursor, Cursor::Committed | Cursor::Lookup { .. });
                let is_missing = self
                    .topics
                    .get(&key.topic)
                    .is_some_and(|topic| topic.lacks(key.partition));

                partition.position.is_none() && is_looked_up && !is_missing && partition.ownership == Ownership::Owned
            })
    }

    /// Bytes that may still be fetched ahead.
    pub(super) fn room(&self) -> usize {
        self.config.prefetch_bytes.saturating_sub(self.queue.bytes())
    }

    pub(super) fn high_watermark(&self, key: &TopicPartition) -> Option<i64> {
        self.partitions.get(key)?.high_watermark
    }

    /// The partitions that the application counts as its own.
    pub(super) fn assignment(&self) -> impl Iterator<Item = &TopicPartition> {
        let held = self
            .partitions
            .iter()
            .filter(|(_, p)| p.ownership != Ownership::Released);
        held.map(|(key, _)| key)
    }

    pub(super) fn require_assigned(&self, key: &TopicPartition) -> Result<(), Error> {
        match self.partitions.get(key) {
            Some(partition) if partition.ownership != Ownership::Released => Ok(()),
            _ => Err(Error::Consume(ConsumeError::NotAssigned {
                topic: key.topic.to_string(),
                partition: key.partition,
            })),
        }
    }

    /// Starts to read a partition, or seeks in one that is read already.
    pub(super) fn add(&mut self, key: TopicPartition, from: Seek) {
        self.partitions
            .entry(key.clone())
            .or_insert_with(|| ReadPartition::new(self.now));
        self.metadata_version = None;
        self.seek(&key, from);
    }

    /// Forgets the partitions for which `is_gone` holds.
    pub(super) fn remove(&mut self, is_gone: impl Fn(&TopicPartition) -> bool) {
        self.partitions.retain(|key, _| !is_gone(key));
        self.queue.remove(|key, _| is_gone(key));
        self.end_loan(is_gone);
        self.revision += 1;
    }

    /// Stops handing out these partitions, which must be sorted. Their positions stay.
    pub(super) fn set_ownership(&mut self, keys: &[TopicPartition], ownership: Ownership) {
        let is_named = |key: &TopicPartition| keys.binary_search(key).is_ok();
        for key in keys {
            self.renew(key).ownership = ownership;
        }
        self.queue.remove(|key, _| is_named(key));
        self.cut_loan(is_named);
    }

    pub(super) fn seek(&mut self, key: &TopicPartition, to: Seek) {
        self.queue.remove_partition(key, |_| true);
        self.end_loan(|lent| lent == key);
        let now = self.now;
        let partition = self.renew(key);
        partition.epochs.clear();
        partition.note_success(now);
        (partition.position, partition.retry_at, partition.has_queued_error) = (None, None, false);
        match to {
            Seek::Committed if self.config.group.is_some() => self.renew(key).cursor = Cursor::Committed,
            Seek::Committed => self.start_uncommitted(key),
            Seek::Offset(offset) => {
                let partition = self.renew(key);
                (partition.cursor, partition.position) = (Cursor::At(offset), Some(offset));
                partition.started_at.get_or_insert(offset);
            }
            goal => self.look_up(key, goal, Cause::Seek),
        }
    }

    /// Stops fetching a partition. What was fetched ahead is dropped, since it would hold memory that the
    /// other partitions need.
    pub(super) fn pause(&mut self, key: &TopicPartition) {
        if self.partitions[key].is_paused {
            return;
        }
        self.cut_loan(|lent| lent == key);
        let partition = self.partitions.get_mut(key).expect("it is assigned");
        partition.is_paused = true;
        self.revision += 1;
        if let Some(position) = partition.position {
            (partition.cursor, partition.has_queued_error) = (Cursor::At(position), false);
            partition.epochs.truncate(position);
            self.renew(key);
            self.queue.remove_partition(key, |item| !item.is_news_only());
        }
    }

    pub(super) fn resume(&mut self, key: &TopicPartition) {
        let partition = self.partitions.get_mut(key).expect("it is assigned");
        if std::mem::take(&mut partition.is_paused) {
            partition.healthy_at = self.now;
            self.revision += 1;
        }
    }

    /// Puts an event ahead of the queue, and of the rest of a batch that is being handed out.
    pub(super) fn announce(&mut self, event: Event<Batch>) {
        self.notices.push_back(event);
        self.shared.is_recalled.store(true, Relaxed);
        self.has_news = true;
    }

    /// Announces added partitions. Rebalances that add none share one event, so events cannot pile up.
    pub(super) fn announce_assigned(&mut self, partitions: Vec<TopicPartition>) {
        if !partitions.is_empty() || !matches!(self.notices.back(), Some(Event::Assigned(_))) {
            self.announce(Event::Assigned(partitions));
        }
    }

    /// Takes back a revocation that was announced but not handed out.
    pub(super) fn withdraw_revocation(&mut self) {
        self.notices.retain(|event| !matches!(event, Event::Revoked(_)));
    }

    /// Gives a partition a new token, so that the responses that are in progress for it are
    /// ignored.
    fn renew(&mut self, key: &TopicPartition) -> &mut ReadPartition {
        self.revision += 1;
        let partition = self.partitions.get_mut(key).expect("it is assigned");
        (partition.token, partition.is_asked) = (self.revision, false);
        partition
    }

    fn look_up(&mut self, key: &TopicPartition, goal: Seek, cause: Cause) {
        self.renew(key).cursor = Cursor::Lookup { goal, end: None, cause };
    }

    /// Chooses where a partition without a committed offset starts.
    fn start_uncommitted(&mut self, key: &TopicPartition) {
        let is_new = (self.topics.get(&key.topic)).is_some_and(|topic| topic.is_new(key.partition));
        match (self.partitions[key].started_at, self.config.start_at) {
            (Some(offset), _) => self.move_to(key, offset, Cause::Seek),
            (None, Seek::Committed) => self.stop(
                key,
                ConsumeError::NoCommittedOffset {
                    topic: key.topic.to_string(),
                    partition: key.partition,
                },
            ),
            (None, _) if is_new => self.look_up(key, Seek::Start, Cause::Seek),
            (None, Seek::Offset(offset)) => self.move_to(key, offset, Cause::Seek),
            (None, goal) => self.look_up(key, goal, Cause::Seek),
        }
    }
}
