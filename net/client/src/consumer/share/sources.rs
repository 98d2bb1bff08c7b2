//! The partitions that the group has assigned, their leaders, and what keeps them from being read.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use bytestring::ByteString;
use uuid::Uuid;

use crate::{
    consumer::{
        config::ConsumerConfig,
        group::{heartbeats::Assignment, membership::Retries},
        position::TopicPartition,
        reads::{MISSING, SILENCE},
    },
    error::{ConsumeError, Error},
    network::{Lane, Network, Route},
};

/// A partition as the protocol names it.
pub(super) type Key = (Uuid, i32);

/// What is to be fetched from a broker.
pub(super) struct Leader {
    /// A member has one session with a broker, so one of its cores serves all these partitions.
    pub(super) route: Route,
    /// Those that do not pause after a failure.
    pub(super) partitions: BTreeMap<Key, TopicPartition>,
}

struct SharedPartition {
    partition: TopicPartition,
    route: Option<Route>,
    retries: Retries,
    /// When the partition last got a response, or needed none.
    healthy_at: Instant,
    /// Whether the last fetch for it has succeeded, and found nothing.
    is_drained: bool,
}

#[derive(Default)]
pub(super) struct Sources {
    all: BTreeMap<Key, SharedPartition>,
    /// By broker id.
    pub(super) leaders: BTreeMap<i32, Leader>,
    /// The metadata version that this follows from; `None` if it must be worked out again.
    metadata_version: Option<u64>,
    retry_at: Option<Instant>,
    /// When to report a topic that cannot be read.
    topic_report_at: Option<Instant>,
    /// An error for the next poll. Later ones are dropped while it waits; they recur if they still
    /// hold.
    pub(super) error: Option<Error>,
}

impl Sources {
    pub(super) fn assignment(&self) -> Vec<TopicPartition> {
        let mut partitions: Vec<_> = self.all.values().map(|source| source.partition.clone()).collect();
        partitions.sort_unstable();
        partitions
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn are_drained(&self) -> bool {
        !self.all.is_empty() && self.all.values().all(|source| source.is_drained)
    }

    pub(super) fn invalidate(&mut self) {
        self.metadata_version = None;
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.retry_at
    }

    pub(super) fn advance(
        &mut self,
        now: Instant,
        network: &mut Network,
        topics: &BTreeSet<ByteString>,
        target: &Assignment,
    ) {
        if self.metadata_version == Some(network.metadata_version()) && self.retry_at.is_none_or(|at| now < at) {
            return;
        }
        let mut earlier = std::mem::take(&mut self.all);
        let mut found_topics = 0;
        for topic in topics.iter().filter_map(|name| network.topic(name)?.ok()) {
            let Some(indexes) = target.get(&topic.id) else { continue };
            found_topics += 1;
            for &index in indexes {
                let known = usize::try_from(index)
                    .ok()
                    .and_then(|index| topic.partitions.get(index));
                let route = known.and_then(|known| known.route(Lane::Fetch));
                let mut source = earlier.remove(&(topic.id, index)).unwrap_or_else(|| SharedPartition {
                    partition: TopicPartition::new(topic.name.clone(), index),
                    route,
                    retries: Retries::default(),
                    healthy_at: now,
                    is_drained: false,
                });
                if std::mem::replace(&mut source.route, route) != route {
                    source.retries.succeed();
                }
                source.retries.advance(now);
                self.all.insert((topic.id, index), source);
            }
        }
        if found_topics < target.len() || self.all.values().any(|source| source.route.is_none()) {
            network.refresh_metadata();
        }
        self.leaders.clear();
        for (key, source) in &self.all {
            let Some(route) = source.route else { continue };
            let partitions = BTreeMap::new();
            let leader = self.leaders.entry(route.broker).or_insert(Leader { route, partitions });
            if !source.retries.is_paused() {
                leader.partitions.insert(*key, source.partition.clone());
            }
        }
        self.retry_at = self.all.values().filter_map(|source| source.retries.until).min();
        self.metadata_version = Some(network.metadata_version());
    }

    pub(super) fn note_answer(&mut self, now: Instant, key: &Key, is_empty: bool) {
        if let Some(source) = self.all.get_mut(key).filter(|source| !source.retries.is_paused()) {
            (source.healthy_at, source.is_drained) = (now, is_empty);
            source.retries.succeed();
        }
    }

    /// Leaves a partition out of the fetches for a while. The broker would otherwise respond to
    /// them at once.
    pub(super) fn fail(&mut self, network: &mut Network, key: &Key, error: &Error) {
        match error.is_retriable() {
            true => network.refresh_metadata(),
            false => _ = self.error.get_or_insert_with(|| error.clone()),
        }
        if let Some(source) = self.all.get_mut(key) {
            source.retries.fail(network, error.clone());
            (source.is_drained, self.metadata_version) = (false, None);
        }
    }

    /// Looks for a partition that has made no progress for too long, while the application has
    /// waited.
    pub(super) fn check_progress(
        &mut self,
        network: &mut Network,
        config: &ConsumerConfig,
        has_waited: bool,
    ) -> Option<Error> {
        let (now, after, mut stalled) = (network.now(), config.stall_timeout, None);
        for source in self.all.values_mut() {
            let silent = match has_waited {
                true => (now - source.healthy_at).saturating_sub(config.fetch_wait),
                false => Duration::ZERO,
            };
            if silent > SILENCE {
                network.refresh_metadata();
            }
            if !has_waited || silent >= after {
                source.healthy_at = now;
            }
            // One error stands for all partitions, since an outage usually stops many.
            if silent >= after && stalled.is_none() {
                let leader = source.route.and_then(|route| self.leaders.get(&route.broker));
                let cause = leader.and_then(|leader| network.failure(leader.route));
                stalled = Some(Error::Consume(ConsumeError::Stalled {
                    topic: source.partition.topic.to_string(),
                    partition: source.partition.partition,
                    leader: source.route.map(|route| route.broker),
                    after,
                    cause: cause.or(source.retries.failure.as_ref()).cloned().map(Box::new),
                }));
            }
        }
        stalled
    }

    /// Looks for a topic that is missing or may not be read. It is reported again each
    /// `stall_timeout`.
    pub(super) fn check_topics(
        &mut self,
        network: &Network,
        config: &ConsumerConfig,
        topics: &BTreeSet<ByteString>,
    ) -> Option<Error> {
        let mut errors = topics.iter().filter_map(|name| network.topic(name)?.err());
        let Some(error) = errors.find(|error| !error.is_retriable() || matches!(error, Error::UnknownTopic { .. }))
        else {
            self.topic_report_at = None;
            return None;
        };
        let report_at = self.topic_report_at.get_or_insert(network.now() + MISSING);
        (*report_at <= network.now()).then(|| {
            *report_at = network.now() + config.stall_timeout;
            error.clone()
        })
    }
}
