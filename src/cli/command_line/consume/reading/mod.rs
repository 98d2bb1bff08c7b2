//! A running `consume`: prints what the consumer hands out, and commits what has been written.

mod commits;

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
use millrace_client::{
    Consumer, Error, ResponseError,
    consumer::{Cause, CommitId, ConsumeError, Event, Offsets, Position, Seek, TopicPartition},
};
use uuid::Uuid;

use super::printer::{Printer, output_failed};
use crate::{
    cli::command_line::client_errors::explained,
    client::{
        ClientError, Cluster,
        cluster::PATIENCE,
        offsets::{self, Place},
        tell,
    },
};

/// Time between commits.
const COMMIT: Duration = Duration::from_secs(1);
/// Longest wait before signals, the output and the ends are looked at.
pub(super) const TICK: Duration = Duration::from_millis(100);
/// How long a member without partitions waits for others to give some up.
const SHARING: Duration = Duration::from_secs(4);
/// Records are written out when they have so many bytes.
pub(super) const OUTPUT_BYTES: usize = 32 << 10;
/// A member of a group writes in pieces that a pipe takes at once if it takes anything
/// (`PIPE_BUF`), bytes.
pub(super) const PIECE_BYTES: usize = 4096;
/// How long the last commit is tried, and the one before a rebalance.
pub(super) const LEAVING: Duration = Duration::from_secs(5);

/// What is to be read.
pub(super) struct Plan {
    pub(super) topic: ByteString,
    /// Id of the topic that all offsets belong to; nil if the brokers say none.
    pub(super) topic_id: Uuid,
    pub(super) group: Option<ByteString>,
    pub(super) is_one_partition: bool,
    /// Where the partitions start, unless a group says so.
    pub(super) starts: Option<BTreeMap<i32, i64>>,
    /// Where they ended at the start, unless they are followed.
    pub(super) ends: Option<BTreeMap<i32, i64>>,
}

impl Plan {
    /// The offset before which a partition is printed. A partition that was added has nothing to print.
    fn end(&self, partition: i32) -> i64 {
        (self.ends.as_ref()).map_or(i64::MAX, |ends| ends.get(&partition).copied().unwrap_or(0))
    }

    fn key(&self, partition: i32) -> TopicPartition {
        TopicPartition::new(self.topic.clone(), partition)
    }

    fn has_topic_of(&self, position: &Position) -> bool {
        position.topic_id == self.topic_id || self.topic_id.is_nil()
    }

    fn position(&self, offset: i64) -> Position {
        let mut position = Position::new(offset);
        position.topic_id = self.topic_id;
        position
    }
}

pub(super) struct Reading {
    plan: Plan,
    consumer: Consumer,
    /// For the ends of partitions.
    cluster: Cluster,
    printer: Printer,
    /// Positions after the records that were written out. They outlast a rebalance, so that a member
    /// that gets a partition back prints nothing twice, even if its commit has failed.
    printed: BTreeMap<i32, Position>,
    /// Whether this member has its partitions, as opposed to waiting for a rebalance.
    is_assigned: bool,
    /// Assigned partitions whose committed offsets are not known yet.
    unsettled: BTreeSet<i32>,
    committed: BTreeMap<i32, i64>,
    /// The commit that is under way, and what it stores.
    commit: Option<(CommitId, Offsets)>,
    /// When a commit was last due.
    committed_at: Instant,
    /// Since when commits fail, or when the user was last told so.
    uncommitted_since: Option<Instant>,
    /// When the current partitions were assigned.
    begun: Option<Instant>,
    /// When the user was told that the topic is gone.
    missing_since: Option<Instant>,
    /// Whether the user was told that reading fails, and no record has come since.
    is_told: bool,
    /// When the ends were last compared with the high watermarks.
    ends_checked_at: Instant,
    stop: Arc<AtomicBool>,
}

impl Reading {
    pub(super) fn new(
        plan: Plan,
        consumer: Consumer,
        cluster: Cluster,
        printer: Printer,
        stop: Arc<AtomicBool>,
    ) -> Self {
        let starts = plan.starts.iter().flatten();
        Self {
            printed: starts
                .map(|(partition, start)| (*partition, plan.position(*start)))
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
            missing_since: None,
            is_told: false,
            ends_checked_at: Instant::now(),
            stop,
        }
    }

    pub(super) fn run(mut self) -> Result<(), ClientError> {
        let ended = match self.begin().and_then(|()| self.read()) {
            Err(ClientError::Stream { source, .. }) if source.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            ended => ended,
        };
        let committed = self.commit_last();
        // If it fails, the coordinator notices it by the missing heartbeats.
        _ = self.consumer.close(LEAVING);
        ended.and(committed)
    }

    fn begin(&mut self) -> Result<(), ClientError> {
        let begun = match &self.plan.starts {
            Some(starts) if self.plan.is_one_partition || self.plan.ends.is_some() => {
                let unread = starts
                    .iter()
                    .filter(|(partition, start)| **start < self.plan.end(**partition));
                (self.consumer)
                    .assign(unread.map(|(partition, start)| (self.plan.key(*partition), Seek::Offset(*start))))
            }
            _ => self.consumer.subscribe([self.plan.topic.clone()]),
        };
        begun.map_err(explained)
    }

    fn read(&mut self) -> Result<(), ClientError> {
        let mut is_read = self.is_read();
        while !is_read && self.printer.left > 0 && !self.stop.load(Ordering::Relaxed) {
            let wait = if self.printer.ends.is_empty() {
                TICK
            } else {
                Duration::ZERO
            };
            match self.consumer.poll(wait) {
                Ok(Some(Event::Data(record))) => {
                    let (partition, after) = (record.partition(), record.position());
                    let (end, is_same_topic) = (self.plan.end(partition), self.plan.has_topic_of(&after));
                    if self.plan.ends.is_none() || (is_same_topic && after.offset <= end) {
                        self.printer.print(&record).map_err(output_failed)?;
                    }
                    self.is_told = false;
                    if !is_same_topic {
                        // It was replaced before the consumer first looked.
                        self.note_new_topic();
                        self.plan.topic_id = after.topic_id;
                    } else if after.offset >= end {
                        // This fails only for a partition that is gone anyway.
                        _ = self.consumer.pause(&self.plan.key(partition));
                    } else {
                        if self.printer.out.len() >= OUTPUT_BYTES {
                            self.write()?;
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
                    let change = Change::of(event);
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
            self.pass_markers();
            is_read = self.is_read();
        }
        self.write()
    }

    /// Whether all partitions were printed to their ends.
    fn is_read(&self) -> bool {
        let is_sharing = self.printed.is_empty() && self.begun.is_some_and(|begun| begun.elapsed() < SHARING);
        self.plan.ends.is_some()
            && self.is_assigned
            && self.unsettled.is_empty()
            && !is_sharing
            && (self.printed.iter()).all(|(partition, printed)| printed.offset >= self.plan.end(*partition))
    }

    /// Moves on over offsets without records to print. All that was handed out must have been written.
    fn pass_markers(&mut self) {
        for (key, position) in self.consumer.positions() {
            let end = self.plan.end(key.partition);
            if let Some(printed) = self.printed.get_mut(&key.partition)
                && !self.unsettled.contains(&key.partition)
                && self.plan.has_topic_of(&position)
                && printed.offset < position.offset.min(end)
            {
                *printed = if position.offset <= end {
                    position
                } else {
                    self.plan.position(end)
                };
            }
        }
    }

    fn note(&mut self, change: Change) {
        match change {
            Change::Assigned(share) => {
                // Others commit the offsets of the other partitions.
                self.printed.retain(|partition, _| share.contains(partition));
                self.committed.clear();
                // Its refusal would be about the earlier share.
                self.commit = None;
                (self.is_assigned, self.unsettled, self.begun) = (true, share, Some(Instant::now()));
            }
            Change::Unassigned => self.is_assigned = false,
            Change::Moved(partition, offset, cause) => self.note_move(partition, offset, cause),
            Change::NewTopic => self.note_new_topic(),
            Change::Other => {}
        }
    }

    fn note_move(&mut self, partition: i32, offset: i64, cause: Cause) {
        self.unsettled.remove(&partition);
        if cause == Cause::Committed {
            self.committed.insert(partition, offset);
        }
        match (cause, self.printed.get(&partition)) {
            (Cause::OutOfRange { from } | Cause::Truncated { from }, _) => tell(format_args!(
                "millrace: partition {partition} does not have offset {from} any more and is read from {offset} on"
            )),
            // The last commit may have failed, or the place to start at may have moved on.
            (_, Some(printed)) if printed.offset > offset || (cause == Cause::Seek && printed.offset != offset) => {
                _ = self
                    .consumer
                    .seek(&self.plan.key(partition), Seek::Offset(printed.offset));
                return;
            }
            _ => {}
        }
        let position = self.consumer.positions().remove(&self.plan.key(partition));
        let position = position.filter(|position| position.offset == offset);
        if self.plan.topic_id.is_nil() {
            self.plan.topic_id = position.map_or(Uuid::nil(), |position| position.topic_id);
        }
        self.printed
            .insert(partition, position.unwrap_or(self.plan.position(offset)));
    }

    /// What was there at the start is gone, and all other records are new.
    fn note_new_topic(&mut self) {
        tell(format_args!(
            "millrace: topic {} was deleted and made again",
            self.plan.topic
        ));
        self.printed.clear();
        self.committed.clear();
        self.plan.ends.iter_mut().for_each(BTreeMap::clear);
        (self.plan.topic_id, self.missing_since, self.commit) = (Uuid::nil(), None, None);
        if self.plan.ends.is_some() {
            // Nothing is left to share.
            self.begun = None;
        }
    }

    /// Reads a partition only to its end if it has become shorter, as after an unclean election: the
    /// records that are waited for may never come.
    fn follow_shorter_logs(&mut self) -> Result<(), ClientError> {
        let Some(ends) = self
            .plan
            .ends
            .as_mut()
            .filter(|_| self.ends_checked_at.elapsed() >= 5 * TICK)
        else {
            return Ok(());
        };
        for (partition, until) in ends {
            let high_watermark =
                (self.consumer).high_watermark(&TopicPartition::new(self.plan.topic.clone(), *partition));
            let is_unread = self
                .printed
                .get(partition)
                .is_some_and(|printed| printed.offset < *until);
            if !is_unread || high_watermark.is_none_or(|high_watermark| high_watermark >= *until) {
                continue;
            }
            // A new leader's high watermark may be behind; ListOffsets waits for it (KIP-207).
            let end = match offsets::resolve(&mut self.cluster, &self.plan.topic, &[*partition].into(), Place::End) {
                Err(error) if error.passes() || matches!(error, ClientError::UnknownTopic(_)) => continue,
                found => found?[partition],
            };
            if end < *until {
                tell(format_args!(
                    "millrace: partition {partition} has lost records: it ends at offset {end} instead of {until}"
                ));
                *until = end;
            }
        }
        self.ends_checked_at = Instant::now();
        Ok(())
    }

    /// Fails with an error of the consumer, unless the topic is followed and the cause may pass.
    fn bear(&mut self, error: Error) -> Result<(), ClientError> {
        let is_patient = self.plan.ends.is_none() && (self.plan.group.is_none() || self.begun.is_some());
        // The consumer reports a missing topic again each `PATIENCE`.
        let is_still_missing = (self.missing_since).is_some_and(|since| since.elapsed() < PATIENCE + LEAVING);
        match &error {
            Error::UnknownTopic { .. } if is_patient && !is_still_missing => {
                self.missing_since = Some(Instant::now());
                tell(format_args!(
                    "millrace: topic {} was deleted; waiting {} s for it to be created again",
                    self.plan.topic,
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
        self.printed.append(&mut self.printer.ends);
        self.commit_if_due()
    }
}

/// An event without its borrow of the consumer.
enum Change {
    /// The assignors are eager, so these are all partitions of this member.
    Assigned(BTreeSet<i32>),
    Unassigned,
    Moved(i32, i64, Cause),
    NewTopic,
    Other,
}

impl Change {
    fn of<D>(event: Event<D>) -> Self {
        match event {
            Event::Assigned(partitions) => Self::Assigned(partitions.iter().map(|key| key.partition).collect()),
            Event::Revoked(_) | Event::Lost(_) => Self::Unassigned,
            Event::Moved {
                partition,
                offset,
                cause,
            } => Self::Moved(partition.partition, offset, cause),
            Event::TopicRecreated(_) => Self::NewTopic,
            _ => Self::Other,
        }
    }
}
