//! A running `consume`: prints what the consumer returns, and commits what has been written.

mod commits;
mod idle;

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Write},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use bytestring::ByteString;
use millrace_cli_common::requests::{
    Cluster,
    cluster::PATIENCE,
    offsets::{self, Place},
};
use millrace_client::{
    Consumer, Error, ResponseError,
    consumer::{Cause, CommitId, ConsumeError, Event, Offsets, Seek, TopicPartition},
    requests::{ClientError, tell},
};
use uuid::Uuid;

use self::idle::Activity;
use super::{
    plan::Plan,
    printer::{Printer, output_failed},
    waits::{LEAVING, TICK},
};
use crate::client_errors::explained;

/// Time between commits.
const COMMIT: Duration = Duration::from_secs(1);
/// How long a member without partitions waits for others to give some up.
const SHARING: Duration = Duration::from_secs(4);
/// A member of a group writes in pieces that a pipe takes at once if it takes anything
/// (`PIPE_BUF`), bytes.
pub(super) const PIECE_BYTES: usize = 4096;

pub(super) struct Reading<'a> {
    plan: Plan,
    consumer: Consumer,
    /// Used to look up end offsets.
    cluster: &'a mut Cluster,
    printer: &'a mut Printer,
    /// Positions after the records that were written out. They outlast a rebalance, so that a member
    /// that gets a partition back prints nothing twice, even if its commit has failed.
    printed: Offsets,
    /// Whether this member has its partitions, as opposed to waiting for a rebalance.
    is_assigned: bool,
    /// Partitions for which the consumer has not yet said where it starts.
    unsettled: BTreeSet<TopicPartition>,
    committed: BTreeMap<TopicPartition, i64>,
    /// The commit in progress, and what it stores.
    commit: Option<(CommitId, Offsets)>,
    /// When a commit was last due.
    committed_at: Instant,
    /// Since when commits fail, or when the user was last told so.
    uncommitted_since: Option<Instant>,
    /// When the current partitions were assigned.
    begun: Option<Instant>,
    /// When the user was told that a topic is gone.
    missing_since: BTreeMap<ByteString, Instant>,
    /// Whether the user was told that reading fails, and no record has come since.
    is_told: bool,
    /// When the ends were last compared with the high watermarks.
    ends_checked_at: Instant,
    activity: Activity,
    stop: Arc<AtomicBool>,
}

impl<'a> Reading<'a> {
    pub(super) fn new(
        plan: Plan,
        consumer: Consumer,
        cluster: &'a mut Cluster,
        printer: &'a mut Printer,
        stop: Arc<AtomicBool>,
    ) -> Self {
        let starts = plan.starts.iter().flatten();
        Self {
            printed: starts
                .map(|(key, start)| (key.clone(), plan.position(key, *start)))
                .collect(),
            is_assigned: plan.group.is_none(),
            plan,
            consumer,
            cluster,
            printer,
            unsettled: BTreeSet::new(),
            committed: BTreeMap::new(),
            commit: None,
            committed_at: Instant::now(),
            uncommitted_since: None,
            begun: None,
            missing_since: BTreeMap::new(),
            is_told: false,
            ends_checked_at: Instant::now(),
            activity: Activity::new(0),
            stop,
        }
    }

    /// Returns whether all partitions were printed to their ends.
    pub(super) fn run(mut self) -> Result<bool, ClientError> {
        let ended = match self.begin().and_then(|()| self.read()) {
            Err(ClientError::Stream { source, .. }) if source.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            ended => ended,
        };
        let is_read = self.is_read();
        let committed = self.commit_last();
        // If it fails, the coordinator notices it by the missing heartbeats.
        _ = self.consumer.close(LEAVING);
        ended.and(committed).map(|()| is_read)
    }

    fn begin(&mut self) -> Result<(), ClientError> {
        let begun = match &self.plan.starts {
            Some(starts) if self.plan.is_one_partition || self.plan.ends.is_some() => {
                let unread = starts.iter().filter(|(key, start)| **start < self.plan.end(key));
                (self.consumer).assign(unread.map(|(key, start)| (key.clone(), Seek::Offset(*start))))
            }
            _ => {
                // The consumer looks up starts of its own, which may lie after those of the plan.
                self.unsettled = self.printed.keys().cloned().collect();
                self.consumer.subscribe(self.plan.topics.keys().cloned())
            }
        };
        begun.map_err(explained)
    }

    fn read(&mut self) -> Result<(), ClientError> {
        let total = (self.plan.ends.as_ref()).and_then(|ends| self.plan.distance(|key| ends.get(key).copied()));
        let mut meter = self.printer.meter(total.filter(|total| *total <= self.printer.left));
        let mut is_read = self.is_read();
        let mut surveyed_at = Instant::now();
        // Whether the last poll has found nothing, so that all is written out.
        let mut is_quiet = true;
        while !is_read && self.printer.left > 0 && !self.stop.load(Ordering::Relaxed) {
            let polled = self.consumer.poll(if is_quiet { TICK } else { Duration::ZERO });
            is_quiet = matches!(polled, Ok(None));
            match polled {
                Ok(Some(Event::Data(record))) => {
                    let (key, after) = (record.topic_partition(), record.position());
                    let (end, is_same_topic) = (self.plan.end(key), self.plan.has_topic_of(key, &after));
                    if self.plan.ends.is_none() || (is_same_topic && after.offset <= end) {
                        self.printer.print(&record).map_err(output_failed)?;
                    }
                    self.is_told = false;
                    if !is_same_topic {
                        // The topic was re-created before the consumer's first lookup.
                        let topic = key.topic.clone();
                        self.note_new_topic(&topic);
                        self.plan.topics.insert(topic, after.topic_id);
                    } else if after.offset > end {
                        let key = key.clone();
                        // A pause replaces the subscription, so only partitions that go on after their end get one.
                        // It fails only for a partition that is gone anyway.
                        _ = self.consumer.pause(&key);
                    } else {
                        if self.printer.is_due() {
                            self.write()?;
                            if self.printer.finder.is_some() {
                                self.pass_markers();
                            }
                            meter.update(|| self.progress());
                        }
                        continue;
                    }
                }
                Ok(Some(Event::Revoked(_))) => {
                    self.write()?;
                    self.commit_until(Instant::now() + LEAVING)?;
                    self.is_assigned = false;
                }
                Ok(Some(event)) => {
                    let change = OwnedEvent::of(event);
                    self.write()?;
                    self.note(change);
                }
                Ok(None) => {
                    if self.printer.ends.is_empty() && self.printer.is_closed().map_err(output_failed)? {
                        return Ok(());
                    }
                    self.follow_shorter_logs()?;
                }
                Err(error) => {
                    self.write()?;
                    self.bear(error)?;
                }
            }
            self.write()?;
            // Not after each event: there may be one for each partition.
            if is_quiet && self.plan.ends.is_some() || surveyed_at.elapsed() >= TICK {
                self.pass_markers();
                meter.update(|| self.progress());
                is_read = self.is_read() || self.is_idle()?;
                surveyed_at = Instant::now();
            }
        }
        self.write()?;
        self.pass_markers();
        Ok(())
    }

    /// The records that were printed, and the offsets that were passed.
    fn progress(&self) -> (u64, u64) {
        let passed = self.plan.distance(|key| Some(self.printed.get(key)?.offset));
        (self.printer.count, passed.unwrap_or(0))
    }

    /// Whether all partitions were printed to their ends.
    fn is_read(&self) -> bool {
        let is_sharing = self.printed.is_empty() && self.begun.is_some_and(|begun| begun.elapsed() < SHARING);
        self.plan.ends.is_some()
            && self.is_assigned
            && self.unsettled.is_empty()
            && !is_sharing
            && (self.printed.iter()).all(|(key, printed)| printed.offset >= self.plan.end(key))
    }

    /// Pauses a partition that was printed to its end: its later troubles do not matter. Returns whether it was.
    fn pause_if_printed(&mut self, key: &TopicPartition) -> bool {
        let is_printed = (self.printed.get(key)).is_some_and(|printed| printed.offset >= self.plan.end(key));
        is_printed && !self.unsettled.contains(key) && self.consumer.pause(key).is_ok()
    }

    /// Advances past offsets that have no records to print. All consumed records must have been
    /// written.
    fn pass_markers(&mut self) {
        for (key, position) in self.consumer.positions() {
            let end = self.plan.end(&key);
            if let Some(printed) = self.printed.get_mut(&key)
                && !self.unsettled.contains(&key)
                && self.plan.has_topic_of(&key, &position)
                && printed.offset < position.offset.min(end)
            {
                *printed = if position.offset <= end {
                    position
                } else {
                    self.plan.position(&key, end)
                };
            }
        }
    }

    fn note(&mut self, change: OwnedEvent) {
        match change {
            OwnedEvent::Assigned(share) => {
                // Others commit the offsets of the other partitions.
                self.printed.retain(|partition, _| share.contains(partition));
                self.committed.clear();
                // A refusal of that commit would concern the previous assignment.
                self.commit = None;
                (self.is_assigned, self.unsettled, self.begun) = (true, share, Some(Instant::now()));
            }
            OwnedEvent::Unassigned => self.is_assigned = false,
            OwnedEvent::Moved(partition, offset, cause) => self.note_move(partition, offset, cause),
            OwnedEvent::NewTopic(topic) => self.note_new_topic(&topic),
            OwnedEvent::Other => {}
        }
    }

    fn note_move(&mut self, key: TopicPartition, offset: i64, cause: Cause) {
        if matches!(cause, Cause::OutOfRange { .. } | Cause::Truncated { .. }) && self.pause_if_printed(&key) {
            return;
        }
        self.unsettled.remove(&key);
        if cause == Cause::Committed {
            self.committed.insert(key.clone(), offset);
        }
        match (cause, self.printed.get(&key)) {
            (Cause::OutOfRange { from } | Cause::Truncated { from }, _) => tell(format_args!(
                "millrace: {} does not have offset {from} any more and is read from {offset} on",
                self.plan.name(&key)
            )),
            // The last commit may have failed, or the place to start at may have moved on.
            (_, Some(printed)) if printed.offset > offset || (cause == Cause::Seek && printed.offset != offset) => {
                _ = self.consumer.seek(&key, Seek::Offset(printed.offset));
                return;
            }
            _ => {}
        }
        let position = self.consumer.known_position(&key);
        let position = position.filter(|position| position.offset == offset);
        if let Some(position) = position.filter(|_| self.plan.topic_id(&key).is_nil()) {
            self.plan.topics.insert(key.topic.clone(), position.topic_id);
        }
        let position = position.unwrap_or(self.plan.position(&key, offset));
        self.printed.insert(key, position);
    }

    /// Handles a re-created topic: its earlier records are gone, and all its other records are new.
    fn note_new_topic(&mut self, topic: &ByteString) {
        tell(format_args!("millrace: topic {topic} was deleted and made again"));
        self.printed.retain(|key, _| key.topic != *topic);
        self.committed.retain(|key, _| key.topic != *topic);
        self.plan.topics.insert(topic.clone(), Uuid::nil());
        self.missing_since.remove(topic);
        self.commit = None;
        if let Some(ends) = &mut self.plan.ends {
            ends.retain(|key, _| key.topic != *topic);
            if ends.is_empty() {
                // Nothing is left to share.
                self.begun = None;
            }
        }
    }

    /// Reads a partition only to its end if it has become shorter, as after an unclean election: the
    /// records that are waited for may never come.
    fn follow_shorter_logs(&mut self) -> Result<(), ClientError> {
        if self.ends_checked_at.elapsed() < 5 * TICK {
            return Ok(());
        }
        let mut shorter = Vec::new();
        for (key, until) in self.plan.ends.iter().flatten() {
            let high_watermark = self.consumer.high_watermark(key);
            let is_unread = self.printed.get(key).is_some_and(|printed| printed.offset < *until);
            if !is_unread || high_watermark.is_none_or(|high_watermark| high_watermark >= *until) {
                continue;
            }
            // A new leader's high watermark may be behind; ListOffsets waits for it (KIP-207).
            let end = match offsets::resolve(self.cluster, &key.topic, &[key.partition].into(), Place::End) {
                Err(error) if error.passes() || matches!(error, ClientError::UnknownTopic(_)) => continue,
                found => found?[&key.partition],
            };
            if end < *until {
                tell(format_args!(
                    "millrace: {} has lost records: it ends at offset {end} instead of {until}",
                    self.plan.name(key)
                ));
                shorter.push((key.clone(), end));
            }
        }
        if let Some(ends) = &mut self.plan.ends {
            ends.extend(shorter);
        }
        self.ends_checked_at = Instant::now();
        Ok(())
    }

    /// Returns a consumer error, unless the topic is followed and the cause may be temporary.
    fn bear(&mut self, error: Error) -> Result<(), ClientError> {
        if let Error::Consume(ConsumeError::Stalled { topic, partition, .. }) = &error
            && self.pause_if_printed(&TopicPartition::new(topic.as_str(), *partition))
        {
            return Ok(());
        }
        let is_endless = self.plan.ends.is_none() && self.plan.idle_timeout.is_none();
        let is_patient = is_endless && (self.plan.group.is_none() || self.begun.is_some());
        // The consumer reports a missing topic again each `PATIENCE`.
        let is_still_missing =
            |topic: &str| (self.missing_since.get(topic)).is_some_and(|since| since.elapsed() < PATIENCE + LEAVING);
        match &error {
            Error::UnknownTopic { topic } if is_patient && !is_still_missing(topic) => {
                self.missing_since.insert(topic.as_str().into(), Instant::now());
                tell(format_args!(
                    "millrace: topic {topic} was deleted; waiting {} s for it to be created again",
                    PATIENCE.as_secs()
                ));
                return Ok(());
            }
            Error::UnknownTopic { .. } | Error::Consume(ConsumeError::UnknownPartition { .. }) => {}
            Error::Consume(ConsumeError::Stalled { cause: Some(cause), .. })
                if cause.code() == Some(ResponseError::UnstableOffsetCommit) && !is_patient =>
            {
                return Err(ClientError::UnstableOffsets(
                    self.plan.group.clone().unwrap_or_default(),
                ));
            }
            _ if is_patient && error.is_retriable() => {
                if !std::mem::replace(&mut self.is_told, true) {
                    tell(format_args!(
                        "millrace: {}; trying again until it succeeds",
                        explained(error)
                    ));
                }
                return Ok(());
            }
            _ => {}
        }
        Err(explained(error))
    }

    /// Writes out what was printed. However slowly a pipe is read, a member commits what it has written.
    fn write(&mut self) -> Result<(), ClientError> {
        let mut out = std::mem::take(&mut self.printer.out);
        let is_member = self.plan.group.is_some();
        for piece in out.chunks(if is_member { PIECE_BYTES } else { usize::MAX }) {
            let since = Instant::now();
            while is_member && !self.printer.is_ready(COMMIT).map_err(output_failed)? {
                if self.stop.load(Ordering::Relaxed) && since.elapsed() > COMMIT {
                    // Nobody reads the rest.
                    return Err(output_failed(io::ErrorKind::BrokenPipe.into()));
                }
                self.commit_if_due()?;
            }
            self.printer.stdout.write_all(piece).map_err(output_failed)?;
        }
        out.clear();
        self.printer.out = out;
        // `append` would rebuild the whole map.
        self.printed.extend(std::mem::take(&mut self.printer.ends));
        self.commit_if_due()
    }
}

/// An event without its borrow of the consumer.
enum OwnedEvent {
    /// The assignors are eager, so these are all partitions of this member.
    Assigned(BTreeSet<TopicPartition>),
    Unassigned,
    Moved(TopicPartition, i64, Cause),
    NewTopic(ByteString),
    Other,
}

impl OwnedEvent {
    fn of<D>(event: Event<D>) -> Self {
        match event {
            Event::Assigned(partitions) => Self::Assigned(partitions.into_iter().collect()),
            Event::Revoked(_) | Event::Lost(_) => Self::Unassigned,
            Event::Moved {
                partition,
                offset,
                cause,
            } => Self::Moved(partition, offset, cause),
            Event::TopicRecreated(topic) => Self::NewTopic(topic),
            _ => Self::Other,
        }
    }
}
