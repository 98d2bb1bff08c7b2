//! The consumer as a state machine. It reads no clock and does no I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use bytestring::ByteString;

use super::{
    batch::Batch,
    config::{ConsumerConfig, GroupProtocol, check_name},
    event::Event,
    fetch::Fetcher,
    group::{CommitId, ConsumerGroup, GroupMetadata, ReadOffsets, membership::Interest},
    lag::{Lag, ReadLag},
    lookups::Lookups,
    pattern::{Matches, Pattern},
    position::{Offsets, Position, Seek, TopicPartition},
    reads::Reads,
    shared::ConsumerShared,
};
use crate::{
    calls::{Calls, Outcome},
    error::Error,
    isolation::Isolation,
    network::{Lane, Machine, Network},
};

/// Time between reports of a connection failure that is not retriable, such as a wrong password.
const FATAL_PAUSE: Duration = Duration::from_secs(1);
/// Kafka's limit for the name of a topic, bytes.
const TOPIC_NAME_MAX: usize = 249;

/// Counters of a consumer, since it was created.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Stats {
    /// Responses with or without records.
    pub fetches: u64,
    /// The responses that brokers pushed.
    pub pushes: u64,
    /// Bytes of the batches in all responses.
    pub fetched_bytes: u64,
    /// Typed values that were copied because their address did not fit their alignment.
    pub copied_values: u64,
    /// Automatic commits that failed.
    pub failed_auto_commits: u64,
    /// Times that the member has lost its partitions, for whatever reason.
    pub lost_memberships: u64,
    /// Times that the member has left because the application did not poll for `max_poll_interval`.
    pub exceeded_poll_intervals: u64,
    /// Times that a position had to move, because it was out of range or the log was truncated.
    pub reset_positions: u64,
}

/// How partitions are chosen. A consumer keeps to the way that it was first used in.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Subscribed,
    Assigned,
}

/// What is behind a [`Consumer`](super::Consumer), for programs and simulations that do the I/O themselves.
///
/// Call [`Machine::step`] after every other call, after I/O, and at [`Machine::next_step`]. One step is enough
/// for many seeks, pauses and resumptions. The methods are those of the consumer, except that none of them waits.
pub struct ConsumerMachine {
    network: Network,
    config: ConsumerConfig,
    mode: Option<Mode>,
    reads: Reads,
    fetcher: Fetcher,
    lookups: Lookups,
    calls: Calls,
    /// The pattern that is subscribed to, unless the coordinator resolves it.
    pattern: Option<Pattern>,
    group: Option<ConsumerGroup>,
    fatal_reported_at: Option<Instant>,
    is_closing: bool,
}

impl ConsumerMachine {
    /// A consumer without partitions.
    ///
    /// # Errors
    /// [`Error::Config`] if a setting is invalid.
    pub fn new(mut network: Network, config: ConsumerConfig) -> Result<Self, Error> {
        config.check()?;
        network.set_record_lanes(&[Lane::Fetch]);
        let now = network.now();
        Ok(Self {
            mode: None,
            reads: Reads::new(config.clone(), now),
            fetcher: Fetcher::default(),
            lookups: Lookups::default(),
            calls: Calls::default(),
            pattern: None,
            group: config
                .group
                .clone()
                .map(|group| ConsumerGroup::new(group, config.clone(), &mut network)),
            fatal_reported_at: None,
            is_closing: false,
            network,
            config,
        })
    }

    /// See [`Consumer::subscribe`](super::Consumer::subscribe).
    ///
    /// # Errors
    /// [`Error::Config`] for an impossible name, or if partitions were assigned by hand.
    pub fn subscribe(&mut self, topics: impl IntoIterator<Item = impl Into<ByteString>>) -> Result<(), Error> {
        let topics: BTreeSet<ByteString> = topics.into_iter().map(Into::into).collect();
        self.enter(Mode::Subscribed, &topics)?;
        self.pattern = None;
        self.reads.watch(&mut self.network, &topics, self.group.is_none());
        match &mut self.group {
            Some(group) => group.subscribe(&mut self.reads, Interest::named(topics)),
            None => self.reads.remove(|key| !topics.contains(&key.topic)),
        }
        Ok(())
    }

    /// See [`Consumer::subscribe_pattern`](super::Consumer::subscribe_pattern).
    ///
    /// # Errors
    /// [`Error::Config`] for an invalid pattern, or if partitions were assigned by hand.
    pub fn subscribe_pattern(&mut self, pattern: &str) -> Result<(), Error> {
        check_name("pattern", Some(pattern))?;
        if self.config.protocol != GroupProtocol::Consumer {
            let pattern = Pattern::new(pattern)?;
            // The earlier topics that match are read without a break.
            let kept = self.reads.watched().filter(|topic| pattern.is_match(topic));
            self.subscribe(kept.cloned().collect::<Vec<_>>())?;
            self.pattern = Some(pattern);
            // The first response starts the timer of `metadata_max_age`.
            self.network.refresh_metadata();
            return Ok(());
        }
        let (topics, pattern) = (BTreeSet::new(), Some(pattern.into()));
        self.enter(Mode::Subscribed, &topics)?;
        self.reads.watch_pattern(&mut self.network);
        let group = self.group.as_mut().expect("the protocol needs a group");
        group.subscribe(&mut self.reads, Interest { topics, pattern });
        Ok(())
    }

    /// Subscribes to the topics that the pattern matches now.
    fn follow_pattern(&mut self) {
        let Some(pattern) = self.pattern.as_mut().filter(|_| !self.is_closing) else {
            return;
        };
        let Some(Matches { all, added }) = pattern.advance(&mut self.network, &mut self.calls) else {
            return;
        };
        self.reads.watch(&mut self.network, &all, self.group.is_none());
        added.iter().for_each(|topic| self.reads.note_new(topic));
        match &mut self.group {
            Some(group) => group.change_topics(all),
            None => self.reads.remove(|key| !all.contains(&key.topic)),
        }
    }

    /// See [`Consumer::assign`](super::Consumer::assign).
    ///
    /// # Errors
    /// [`Error::Config`] for an impossible name or number, or if topics were subscribed to.
    pub fn assign(&mut self, partitions: impl IntoIterator<Item = (TopicPartition, Seek)>) -> Result<(), Error> {
        let partitions: BTreeMap<_, _> = partitions.into_iter().collect();
        for (key, from) in &partitions {
            check_place(key, *from)?;
        }
        let topics = partitions.keys().map(|key| key.topic.clone()).collect();
        self.enter(Mode::Assigned, &topics)?;
        if let Some(group) = &mut self.group {
            group.commit_processed(&mut self.reads);
        }
        self.reads.watch(&mut self.network, &topics, false);
        self.reads.remove(|key| !partitions.contains_key(key));
        for (key, from) in partitions {
            self.reads.add(key, from);
        }
        Ok(())
    }

    fn enter(&mut self, mode: Mode, topics: &BTreeSet<ByteString>) -> Result<(), Error> {
        if self.is_closing {
            return Err(Error::Closed);
        }
        check_topics(topics)?;
        if *self.mode.get_or_insert(mode) != mode {
            return Err(invalid(
                "partitions",
                "one consumer cannot use both subscribe and assign",
            ));
        }
        Ok(())
    }

    /// See [`Consumer::seek`](super::Consumer::seek).
    ///
    /// # Errors
    /// `NotAssigned`, or [`Error::Config`] for a negative offset.
    pub fn seek(&mut self, partition: &TopicPartition, to: Seek) -> Result<(), Error> {
        check_place(partition, to)?;
        self.reads
            .require_assigned(partition)
            .map(|()| self.reads.seek(partition, to))
    }

    /// See [`Consumer::rewind`](super::Consumer::rewind).
    pub fn rewind(&mut self) {
        for partition in self.assignment() {
            self.reads.seek(&partition, Seek::Committed);
        }
    }

    /// See [`Consumer::pause`](super::Consumer::pause).
    ///
    /// # Errors
    /// `NotAssigned` if the consumer does not have the partition.
    pub fn pause(&mut self, partition: &TopicPartition) -> Result<(), Error> {
        self.reads
            .require_assigned(partition)
            .map(|()| self.reads.pause(partition))
    }

    /// See [`Consumer::resume`](super::Consumer::resume).
    ///
    /// # Errors
    /// `NotAssigned` if the consumer does not have the partition.
    pub fn resume(&mut self, partition: &TopicPartition) -> Result<(), Error> {
        self.reads
            .require_assigned(partition)
            .map(|()| self.reads.resume(partition))
    }

    /// The next event, if there is one. A batch counts as handed out whole, and as processed at the next
    /// call. Use [`Batch::typed`] to read its values in place.
    pub fn poll(&mut self) -> Option<Result<Event<Batch>, Error>> {
        self.exchange(None, false)
    }

    /// Takes back the rest of a batch that was handed out record by record, and returns the next event.
    pub(super) fn exchange(&mut self, rest: Option<Batch>, by_record: bool) -> Option<Result<Event<Batch>, Error>> {
        if self.is_closing {
            return Some(Err(Error::Closed));
        }
        let now = self.network.now();
        self.reads.settle(rest);
        if let Some(group) = &mut self.group {
            group.note_poll(&mut self.reads);
        }
        if let Some(event) = self.reads.next_notice() {
            if let Some(group) = &mut self.group {
                group.note_delivered(&mut self.reads, &event);
            }
            return Some(Ok(event));
        }
        let error = self
            .group
            .as_mut()
            .and_then(|group| group.next_error(now, &self.network));
        let error = error.or_else(|| self.pattern.as_mut()?.error.take());
        if let Some(error) = error.or_else(|| self.reads.next_overdue(&mut self.network)) {
            return Some(Err(error));
        }
        self.reads.next_queued(by_record).or_else(|| {
            let is_due = self.fatal_reported_at.is_none_or(|at| at + FATAL_PAUSE <= now);
            let error = self.network.fatal_error().filter(|_| is_due)?;
            self.fatal_reported_at = Some(now);
            Some(Err(error.clone()))
        })
    }

    /// The partitions that this consumer has, in order.
    #[must_use]
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.reads.assignment().cloned().collect()
    }

    /// The offset after what was handed out of a partition; `None` while it is looked up.
    ///
    /// # Errors
    /// `NotAssigned` if the consumer does not have the partition.
    pub fn position(&mut self, partition: &TopicPartition) -> Result<Option<i64>, Error> {
        self.reads
            .require_assigned(partition)
            .map(|()| self.reads.position(partition))
    }

    /// See [`Consumer::positions`](super::Consumer::positions).
    pub fn positions(&mut self) -> Offsets {
        self.reads.positions()
    }

    /// See [`Consumer::known_position`](super::Consumer::known_position).
    pub fn known_position(&mut self, partition: &TopicPartition) -> Option<Position> {
        self.reads.known_position(partition)
    }

    /// See [`Consumer::high_watermark`](super::Consumer::high_watermark).
    #[must_use]
    pub fn high_watermark(&self, partition: &TopicPartition) -> Option<i64> {
        self.reads.high_watermark(partition)
    }

    /// See [`Consumer::group_metadata`](super::Consumer::group_metadata).
    #[must_use]
    pub fn group_metadata(&self) -> Option<GroupMetadata> {
        self.group.as_ref()?.metadata()
    }

    /// The counters.
    #[must_use]
    pub fn stats(&self) -> Stats {
        Stats {
            fetches: self.fetcher.responses + self.fetcher.subscriptions.pushes,
            pushes: self.fetcher.subscriptions.pushes,
            fetched_bytes: self.reads.fetched_bytes,
            copied_values: self.reads.shared.copied_values.load(Relaxed),
            failed_auto_commits: self.group.as_ref().map_or(0, |group| group.failed_auto_commits),
            lost_memberships: self.group.as_ref().map_or(0, |group| group.lost_memberships),
            exceeded_poll_intervals: self.group.as_ref().map_or(0, |group| group.exceeded_poll_intervals),
            reset_positions: self.reads.reset_positions,
        }
    }

    pub(super) fn metrics(&mut self) -> Vec<(&'static str, u64)> {
        let (stats, positions) = (self.stats(), self.positions());
        let lags = (positions.iter()).filter_map(|(key, at)| u64::try_from(self.high_watermark(key)? - at.offset).ok());
        vec![
            (
                "millrace_consumer_assigned_partitions",
                self.reads.assignment().count() as u64,
            ),
            ("millrace_consumer_lag_records", lags.fold(0, u64::saturating_add)),
            ("millrace_consumer_fetches_total", stats.fetches),
            ("millrace_consumer_pushes_total", stats.pushes),
            ("millrace_consumer_fetched_bytes_total", stats.fetched_bytes),
            ("millrace_consumer_copied_values_total", stats.copied_values),
            ("millrace_consumer_failed_auto_commits_total", stats.failed_auto_commits),
            ("millrace_consumer_lost_memberships_total", stats.lost_memberships),
            (
                "millrace_consumer_exceeded_poll_intervals_total",
                stats.exceeded_poll_intervals,
            ),
            ("millrace_consumer_reset_positions_total", stats.reset_positions),
        ]
    }

    /// The reason for the [`Event::Lost`] that was just handed out.
    pub(super) fn last_loss(&self) -> Error {
        let loss = self.group.as_ref().and_then(|group| group.last_loss.clone());
        loss.expect("the group has announced a loss")
    }

    /// See [`Consumer::start_commit`](super::Consumer::start_commit).
    ///
    /// # Errors
    /// As there.
    pub fn start_commit(&mut self, offsets: Offsets) -> Result<CommitId, Error> {
        if self.is_closing {
            return Err(Error::Closed);
        }
        for (key, position) in &offsets {
            check_place(key, Seek::Offset(position.offset))?;
        }
        let group = self.group.as_mut();
        let group = group.ok_or_else(|| invalid("group", "offsets can only be committed in a group"))?;
        group.commit(&self.reads, offsets)
    }

    /// See [`Consumer::commit_result`](super::Consumer::commit_result).
    pub fn commit_result(&mut self, id: CommitId) -> Option<Result<(), Error>> {
        self.group.as_mut()?.commit_result(id)
    }

    /// Starts [`Consumer::committed`](super::Consumer::committed).
    pub(super) fn read_committed_offsets(
        &mut self,
        partitions: BTreeSet<TopicPartition>,
    ) -> Result<Outcome<Offsets>, Error> {
        let group = self.config.group.as_ref();
        let group = group.ok_or_else(|| invalid("group", "only a group has committed offsets"))?;
        let operation = ReadOffsets::of(group, partitions, self.config.isolation == Isolation::ReadCommitted);
        Ok(self.calls.start(&self.network, operation))
    }

    pub(super) fn has_positions(&self) -> bool {
        !self.reads.awaits_position() && self.pattern.as_ref().is_none_or(Pattern::has_listed)
    }

    /// Starts [`Consumer::lag`](super::Consumer::lag) for the positions of this moment.
    pub(super) fn read_lag(&mut self) -> Outcome<BTreeMap<TopicPartition, Lag>> {
        let operation = ReadLag::of_offsets(self.reads.positions(), self.config.isolation);
        self.calls.start(&self.network, operation)
    }

    /// Stops fetching, makes the last automatic commit, and leaves the group. All that was handed out
    /// counts as processed.
    pub fn close(&mut self) {
        self.reads.settle(None);
        self.begin_closing();
    }

    /// The outcome of [`Self::close`], once it has finished.
    #[must_use]
    pub fn close_result(&self) -> Option<Result<(), Error>> {
        let result = self.group.as_ref().map_or(Some(Ok(())), ConsumerGroup::close_result);
        result.filter(|_| self.is_closing)
    }

    fn begin_closing(&mut self) {
        if !std::mem::replace(&mut self.is_closing, true)
            && let Some(group) = &mut self.group
        {
            group.close(&mut self.reads);
        }
    }

    pub(super) fn cut_loan_at(&mut self, offset: i64, pause: Duration) {
        self.reads.cut_loan_at(offset, pause);
    }

    pub(super) fn shared(&self) -> Arc<ConsumerShared> {
        Arc::clone(&self.reads.shared)
    }
}

impl Machine for ConsumerMachine {
    fn network(&mut self) -> &mut Network {
        &mut self.network
    }

    fn advance(&mut self, now: Instant) {
        let (network, reads) = (&mut self.network, &mut self.reads);
        reads.advance(now, network);
        while let Some((id, response)) = network.next_response() {
            if (self.fetcher.subscriptions).handle(network, reads, id, &response, &self.config)
                || self.fetcher.handle(network, reads, id, &response)
                || self.lookups.handle(network, reads, id, &response)
                || self.calls.handle(network, id, &response)
            {
                continue;
            }
            if let Some(group) = &mut self.group {
                group.handle(now, network, reads, id, &response);
                reads.has_news = true;
            }
        }
        self.calls.advance(network, now);
        self.follow_pattern();
        let (network, reads) = (&mut self.network, &mut self.reads);
        reads.has_news |= self.calls.take_news();
        if let Some(group) = &mut self.group {
            group.advance(now, network, reads);
        }
        // The group may have added partitions, whose leaders are not known yet.
        reads.advance(now, network);
        if self.is_closing {
            self.fetcher.close(network);
            reads.has_news = true;
            return;
        }
        self.lookups.advance(network, reads);
        self.fetcher.advance(network, reads, &self.config);
        reads.plan();
    }

    fn deadline(&self) -> Option<Instant> {
        let group = self.group.as_ref().and_then(ConsumerGroup::deadline);
        let heartbeat = self.fetcher.subscriptions.deadline().filter(|_| !self.is_closing);
        [group, heartbeat, self.calls.deadline(), self.reads.deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.reads.has_news)
    }

    /// The application may have failed on its last record or batch, so that one is not committed.
    fn abandon(&mut self, _: Instant) {
        self.begin_closing();
    }

    /// Fetch sessions are closed behind the fetches that wait, so `close` does not wait for that.
    fn is_finished(&self) -> bool {
        self.close_result().is_some() && self.fetcher.is_closed()
    }
}

fn invalid(setting: &'static str, reason: impl Into<String>) -> Error {
    let reason = reason.into();
    Error::Config { setting, reason }
}

pub(super) fn check_topics(topics: &BTreeSet<ByteString>) -> Result<(), Error> {
    if let Some(name) = topics.iter().find(|name| !(1..=TOPIC_NAME_MAX).contains(&name.len())) {
        return Err(invalid(
            "topic",
            format!("a name has 1 to {TOPIC_NAME_MAX} bytes, not {}", name.len()),
        ));
    }
    Ok(())
}

fn check_place(key: &TopicPartition, place: Seek) -> Result<(), Error> {
    match place {
        _ if key.partition < 0 => Err(invalid("partition", format!("{key} has a negative index"))),
        Seek::Offset(offset @ ..0) => Err(invalid("offset", format!("{offset} for {key} is negative"))),
        _ => Ok(()),
    }
}
