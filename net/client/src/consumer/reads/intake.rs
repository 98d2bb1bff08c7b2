//! Handles the brokers' responses for a partition: records, offsets and errors.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use millrace_wire::kafka::{errors::ResponseError, messages::fetch::PartitionData};

use super::{
    Reads,
    delivery::Item,
    partition::{Cursor, Replica},
};
use crate::{
    consumer::{
        batch::{Batch, Contents},
        config::Reset,
        event::Cause,
        frames::{self, Sound},
        position::{NO_EPOCH, Seek, TopicPartition},
    },
    error::{ConsumeError, Error},
    isolation::{Aborted, Isolation},
    network::{Network, Route},
};

/// Time between attempts after an error that was reported to the application.
const REPORTED_PAUSE: Duration = Duration::from_secs(1);
/// Attempts to find a leader that knows the epoch of the records that were read.
const OLDER_LEADER_ATTEMPTS: u32 = 6;

/// What ListOffsets takes for the start and for the end of a log.
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

/// One partition's lookup in a ListOffsets request.
pub(crate) struct Question {
    pub(crate) partition: TopicPartition,
    pub(crate) token: u64,
    pub(crate) route: Route,
    pub(crate) leader_epoch: i32,
    pub(crate) isolation: Isolation,
    pub(crate) timestamp: i64,
}

impl Reads {
    /// Takes one partition of a fetch response. Several responses may follow each other with one token.
    pub(crate) fn accept(&mut self, network: &mut Network, key: &TopicPartition, token: u64, data: PartitionData) {
        let Some(partition) = self.partitions.get_mut(key).filter(|p| p.token == token) else {
            return;
        };
        let Cursor::At(offset) = partition.cursor else { return };
        if partition.reads_follower() && ends_reading(&data) {
            return match data.error_code {
                0 => self.fall_back(key, "the follower has another log, or leads"),
                code => self.fall_back(key, refusal(key, code)),
            };
        }
        if data.error_code == ResponseError::OffsetOutOfRange.code() {
            return self.out_of_range(network, key, offset);
        }
        if data.error_code != 0 {
            return self.fail(network, key, token, &refusal(key, data.error_code));
        }
        if data.diverging_epoch.end_offset >= 0 {
            let diverging = data.diverging_epoch;
            return self.diverge(network, key, offset, (diverging.epoch, diverging.end_offset));
        }
        if data.preferred_read_replica >= 0 {
            // A custom selector may name a follower although it was told no rack. Without a pause, a
            // failing follower and its leader would be asked by turns at full speed.
            if matches!(partition.replica, Replica::OnlyLeader { .. }) {
                self.retry(network, key, refusal(key, ResponseError::ReplicaNotAvailable.code()));
            }
            return self.redirect(network, key, data.preferred_read_replica);
        }
        partition.high_watermark = Some(data.high_watermark);
        let Some(records) = data.records.filter(|records| !records.is_empty()) else {
            return partition.note_success(self.now);
        };
        let aborted = data.aborted_transactions.iter().flatten();
        let aborted = Aborted::new(aborted.map(|aborted| (aborted.producer_id, aborted.first_offset)));
        self.take_records(network, key, records, aborted);
    }

    /// Notes that a partition's leader still serves it, though it has nothing new.
    pub(crate) fn note_alive(&mut self, key: &TopicPartition, token: u64) {
        if let Some(partition) = self.partitions.get_mut(key).filter(|p| p.token == token) {
            partition.note_success(self.now);
        }
    }

    /// As [`Self::note_alive`], with the high watermark that a fetch session implies.
    pub(crate) fn note_served(&mut self, key: &TopicPartition, token: u64, high_watermark: i64) {
        if let Some(partition) = self.partitions.get_mut(key).filter(|p| p.token == token) {
            partition.high_watermark = Some(high_watermark);
            partition.note_success(self.now);
        }
    }

    /// Queues the sound batches at the start of `bytes`, and an error for the first that is not.
    fn take_records(&mut self, network: &mut Network, key: &TopicPartition, mut bytes: Bytes, aborted: Aborted) {
        let partition = self.partitions.get_mut(key).expect("it is assigned");
        let (Cursor::At(start), Some(high_watermark)) = (partition.cursor, partition.high_watermark) else {
            return;
        };
        let note_epoch = |epoch, offset| partition.epochs.note(epoch, offset);
        let Sound { len, end, error } = frames::scan(key, &bytes, start, self.config.check_crcs, note_epoch);
        if end > start {
            bytes.truncate(len);
            self.fetched_bytes += len as u64;
            partition.cursor = Cursor::At(end);
            partition.note_success(self.now);
            let contents = Contents {
                partition: key.clone(),
                bytes,
                aborted,
                start,
                end: partition.position_at(end),
                high_watermark,
                decompressed_max_bytes: self.config.decompressed_max_bytes,
            };
            self.enqueue(
                key,
                Item::Batch(Batch::new(contents, self.checks, Arc::clone(&self.shared))),
            );
        }
        let reads_follower = self.partitions[key].reads_follower();
        match error {
            // The leader's copy may be sound.
            Some(error) if reads_follower => {
                tracing::warn!(%error, "a follower has sent a damaged batch");
                self.fall_back(key, error);
            }
            None if reads_follower && end == start => self.fall_back(key, "the follower has sent no whole batch"),
            Some(error) => self.report(key, error),
            // Without a pause, the same bytes would be fetched again at once and forever.
            None if end == start => self.retry(network, key, refusal(key, ResponseError::CorruptMessage.code())),
            None => {}
        }
    }

    fn out_of_range(&mut self, network: &mut Network, key: &TopicPartition, offset: i64) {
        let partition = self.partitions.get_mut(key).expect("it is assigned");
        let last_epoch = partition.epochs.before(offset);
        // A leader that was replaced without knowing it lacks the newest records.
        if last_epoch > partition.leader_epoch && partition.failures < OLDER_LEADER_ATTEMPTS {
            return self.retry(network, key, refusal(key, ResponseError::OffsetOutOfRange.code()));
        }
        // Kafka gives the same error for an epoch that it does not know, so ask once without.
        if last_epoch != NO_EPOCH {
            return self.renew(key).epochs.clear();
        }
        let goal = match self.config.reset {
            Reset::Nearest => Seek::Nearest(offset),
            Reset::Start => Seek::Start,
            Reset::End => Seek::End,
            Reset::Fail => {
                let error = ConsumeError::OffsetOutOfRange {
                    topic: key.topic.to_string(),
                    partition: key.partition,
                    offset,
                };
                return self.stop(key, error);
            }
        };
        self.look_up(key, goal, Cause::OutOfRange { from: offset });
    }

    /// KIP-320: the leader's log agrees with what was read only up to the end of `epoch`.
    fn diverge(&mut self, network: &mut Network, key: &TopicPartition, offset: i64, (epoch, end): (i32, i64)) {
        let epochs = &mut self.partitions.get_mut(key).expect("it is assigned").epochs;
        let end = epochs.end_of(epoch).map_or(end, |own| own.min(end));
        if end >= offset {
            epochs.clear();
            return self.retry(network, key, refusal(key, ResponseError::UnknownLeaderEpoch.code()));
        }
        if self.config.reset == Reset::Fail {
            let error = ConsumeError::Truncated {
                topic: key.topic.to_string(),
                partition: key.partition,
                offset,
                end,
            };
            return self.stop(key, error);
        }
        epochs.truncate(end);
        self.move_to(key, end, Cause::Truncated { from: offset });
    }

    /// Takes the failure of a request for a partition. It is tried again in any case.
    pub(crate) fn fail(&mut self, network: &mut Network, key: &TopicPartition, token: u64, error: &Error) {
        if !self.is_current(key, token) {
            return;
        }
        if self.partitions[key].reads_follower() {
            self.fall_back(key, error);
        } else if error.is_retriable() {
            self.retry(network, key, error.clone());
        } else {
            self.report(key, error.clone());
        }
    }

    /// As [`Self::fail`], for all partitions of a request, given with their tokens.
    pub(crate) fn fail_all(&mut self, network: &mut Network, asked: &BTreeMap<TopicPartition, u64>, error: &Error) {
        for (key, token) in asked {
            self.fail(network, key, *token, error);
        }
    }

    fn is_current(&self, key: &TopicPartition, token: u64) -> bool {
        self.partitions
            .get(key)
            .is_some_and(|partition| partition.token == token)
    }

    fn retry(&mut self, network: &mut Network, key: &TopicPartition, error: Error) {
        network.refresh_metadata();
        let now = self.now;
        let partition = self.renew(key);
        partition.failures = partition.failures.saturating_add(1);
        partition.retry_at = Some(now + network.backoff(partition.failures));
        partition.failure = Some(error);
    }

    fn report(&mut self, key: &TopicPartition, error: Error) {
        let retry_at = self.now + REPORTED_PAUSE;
        let partition = self.renew(key);
        (partition.has_queued_error, partition.retry_at) = (true, Some(retry_at));
        self.enqueue(key, Item::Error(error));
    }

    /// The lookups that are not in flight yet, ordered by topic and partition.
    pub(crate) fn questions(&self) -> impl Iterator<Item = Question> {
        let partitions = self.plan.needs_lookup.then_some(&self.partitions).into_iter().flatten();
        partitions.filter_map(|(key, partition)| {
            let Cursor::Lookup { goal, end, .. } = partition.cursor else {
                return None;
            };
            // An offset or a time beyond the last stable offset keeps its meaning, or earlier records
            // would be read, too. The end is asked for first: what is written later is found by its
            // time, or lies beyond that end.
            let (timestamp, isolation) = match (goal, end) {
                (Seek::End, _) => (LATEST, self.config.isolation),
                (Seek::Nearest(_) | Seek::Time(_), None) => (LATEST, Isolation::ReadUncommitted),
                (Seek::Time(time), Some(_)) => (time.max(0), Isolation::ReadUncommitted),
                _ => (EARLIEST, Isolation::ReadUncommitted),
            };
            let route = partition
                .route
                .filter(|_| partition.is_active() && !partition.is_asked)?;
            Some(Question {
                partition: key.clone(),
                token: partition.token,
                route,
                leader_epoch: partition.leader_epoch,
                isolation,
                timestamp,
            })
        })
    }

    /// The partitions whose committed offsets are needed and not asked for yet, in order.
    pub(crate) fn without_committed(&self) -> impl Iterator<Item = (TopicPartition, u64)> {
        let partitions = self
            .plan
            .needs_committed
            .then_some(&self.partitions)
            .into_iter()
            .flatten();
        partitions
            .filter(|(_, p)| p.cursor == Cursor::Committed && p.is_active() && !p.is_asked)
            .map(|(key, partition)| (key.clone(), partition.token))
    }

    pub(crate) fn note_asked(&mut self, key: &TopicPartition) {
        self.partitions.get_mut(key).expect("it is assigned").is_asked = true;
    }

    /// Takes the result of a [`Question`]; −1 if there is no such offset.
    pub(crate) fn answer(&mut self, network: &mut Network, key: &TopicPartition, token: u64, found: i64) {
        let Some(partition) = self.partitions.get_mut(key).filter(|p| p.token == token) else {
            return;
        };
        let Cursor::Lookup { goal, end, cause } = partition.cursor else {
            return;
        };
        let offset = match (goal, end) {
            (Seek::Time(_), Some(end)) if found < 0 => end,
            _ if found < 0 => return self.retry(network, key, refusal(key, ResponseError::OffsetNotAvailable.code())),
            (Seek::Nearest(_) | Seek::Time(_), None) => {
                let end = Some(found);
                self.renew(key).cursor = Cursor::Lookup { goal, end, cause };
                return;
            }
            (Seek::Nearest(offset), Some(end)) => offset.min(end).max(found),
            _ => found,
        };
        if cause == (Cause::OutOfRange { from: offset }) {
            // The log has the offset after all, or the broker contradicts itself.
            partition.cursor = Cursor::At(offset);
            return self.retry(network, key, refusal(key, ResponseError::OffsetOutOfRange.code()));
        }
        partition.note_success(self.now);
        partition.epochs.clear();
        self.move_to(key, offset, cause);
    }

    /// Takes a partition's committed offset and leader epoch; −1 if it has none.
    pub(crate) fn answer_committed(&mut self, key: &TopicPartition, token: u64, offset: i64, epoch: i32) {
        let Some(partition) = self.partitions.get_mut(key).filter(|p| p.token == token) else {
            return;
        };
        partition.note_success(self.now);
        partition.committed = (offset >= 0).then_some(offset);
        if offset < 0 {
            return self.start_uncommitted(key);
        }
        if epoch >= 0 && offset > 0 {
            partition.epochs.note(epoch, offset - 1);
        }
        self.move_to(key, offset, Cause::Committed);
    }

    /// Takes an error code for a partition.
    pub(crate) fn refuse(&mut self, network: &mut Network, key: &TopicPartition, token: u64, code: i16) {
        self.fail(network, key, token, &refusal(key, code));
    }
}

/// Whether the broker serves the partition no further at the offset that was asked for.
pub(crate) fn ends_reading(data: &PartitionData) -> bool {
    data.error_code != 0 || data.diverging_epoch.end_offset >= 0 || data.preferred_read_replica >= 0
}

fn refusal(key: &TopicPartition, code: i16) -> Error {
    Error::broker(
        code,
        format!("partition {} of topic {}", key.partition, key.topic),
        None,
    )
}
