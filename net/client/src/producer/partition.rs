//! The batches of one partition, and the rules that keep them in order and free of duplicates.
//!
//! - Batches end in order. After a failed attempt nothing is sent until all attempts in flight have
//!   ended; then the first batch alone decides what happens.
//! - Only the first five batches are sent, since a broker recognizes no more retries than that.
//! - A split can push a sent batch out of those five, and its late attempt could make the broker forget
//!   the first. So only one is in flight meanwhile: the log takes nothing behind a half that is not sent.
//! - Kafka takes any sequence number from a producer that it does not know, so a second batch
//!   could overtake a first one that is refused. Until one is acknowledged, only one is in flight.
//! - A batch gets a new stamp only if the log cannot have it, and then under a new epoch, which
//!   fences attempts that are still on their way.
//!
//! A batch that the log may have is retried with the same sequence numbers, or its records fail as
//! possibly written.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use bytes::Bytes;
use bytestring::ByteString;
use millrace_wire::kafka::errors::ResponseError;

use super::{
    batch::{Attempt, Batch, Doubt, Identity, Stamp},
    config::ProducerConfig,
    delivery::Receipt,
    ledger::MemoryLedger,
    retry::Retry,
};
use crate::{
    error::{Error, ProduceError},
    network::{Network, RequestId, Route},
};

/// Idle time after which a broker may have forgotten the producer. Far below the usual
/// `producer.id.expiration.ms`, and it costs at most one round trip.
const REMEMBERED_FOR: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct PartitionQueue {
    pub(super) topic_name: ByteString,
    /// Index of its topic in [`Topics`](super::topics::Topics).
    pub(super) topic: usize,
    pub(super) index: i32,
    pub(super) queue: VecDeque<Batch>,
    /// The route to the partition's leader.
    pub(super) route: Option<Route>,
    /// Size at which a batch is full. It shrinks if the topic refuses batches as too large.
    pub(super) batch_bytes: usize,
    /// It is in the machine's list of partitions with batches.
    pub(super) is_active: bool,
    /// Its batches wait until the coordinator has added it to the transaction.
    pub(super) awaits_enlisting: bool,
    /// A record has failed under `stop_on_failure`.
    pub(super) is_stopped: bool,
    /// The topic was created again, and its log does not know the sequence numbers.
    pub(super) has_new_log: bool,
    /// The stamp of the next batch. Without one it takes the producer's identity and sequence 0.
    next_stamp: Option<Stamp>,
    /// It has used an epoch that it must not use again.
    needs_new_epoch: bool,
    /// The number of batches in flight, and where they went.
    in_flight: (usize, Option<Route>),
    /// When the leader last showed that it knows the producer.
    confirmed: Option<Instant>,
    pub(super) retry: Retry,
}

impl PartitionQueue {
    pub(super) fn new(topic_name: ByteString, topic: usize, index: i32, batch_bytes: usize) -> Self {
        Self {
            topic_name,
            topic,
            index,
            queue: VecDeque::new(),
            route: None,
            batch_bytes,
            is_active: false,
            awaits_enlisting: false,
            is_stopped: false,
            has_new_log: false,
            next_stamp: None,
            needs_new_epoch: false,
            in_flight: (0, None),
            confirmed: None,
            retry: Retry::default(),
        }
    }

    pub(super) fn has_in_flight(&self) -> bool {
        self.in_flight.0 > 0
    }

    /// The place in the queue of the batch that may be sent next.
    pub(super) fn next_to_send(&mut self, config: &ProducerConfig, now: Instant) -> Option<usize> {
        // A new leader could get a batch before the old one has refused the one before it.
        let is_moving = self.has_in_flight() && self.in_flight.1 != self.route;
        if !self.retry.is_due(now) || is_moving || self.awaits_enlisting {
            return None;
        }
        let is_known = self.confirmed.is_some_and(|at| now < at + REMEMBERED_FOR);
        let has_displaced = (self.queue.get(config.in_flight_max)).is_some_and(|batch| batch.stamp.is_some());
        let window = if is_known && config.is_idempotent() && !has_displaced {
            config.in_flight_max
        } else {
            1
        };
        let attempts = self.queue.iter().take(config.in_flight_max).map(|batch| &batch.attempt);
        if attempts.clone().any(|attempt| matches!(attempt, Attempt::Failed(_))) {
            return None;
        }
        attempts
            .take(window)
            .position(|attempt| matches!(attempt, Attempt::Waiting))
    }

    /// Closes a batch and gives it its stamp. `identity` is asked, with whether it must have a new
    /// epoch, if the sequence numbers begin at 0. False if there is no identity yet.
    pub(super) fn stamp(&mut self, place: usize, identity: impl FnOnce(bool) -> Option<Identity>) -> bool {
        let batch = &mut self.queue[place];
        if batch.stamp.is_none() {
            let first = |identity| Stamp {
                identity,
                sequence: if identity == Identity::NONE { -1 } else { 0 },
            };
            let Some(stamp) = self.next_stamp.or_else(|| identity(self.needs_new_epoch).map(first)) else {
                return false;
            };
            (batch.stamp, batch.is_open) = (Some(stamp), false);
            (self.next_stamp, self.needs_new_epoch) = (Some(stamp.after(batch.count)), false);
        }
        true
    }

    /// The bytes of a batch that has its stamp. If there are none, its attempt has failed.
    pub(super) fn seal(&mut self, place: usize, config: &ProducerConfig, ledger: &mut MemoryLedger) -> Option<Bytes> {
        let batch = &mut self.queue[place];
        let sealed = batch.seal(config);
        ledger.charge(batch);
        sealed
            .map_err(|error| batch.attempt = Attempt::Failed(error.into()))
            .ok()
    }

    /// A batch was handed to the network, or could not be.
    pub(super) fn sent(&mut self, place: usize, result: Result<RequestId, Error>) {
        if result.is_ok() {
            self.in_flight = (self.in_flight.0 + 1, self.route);
        }
        self.queue[place].attempt = result.map_or_else(Attempt::Failed, Attempt::InFlight);
    }

    /// Ends the attempt in a request, if that has not ended yet.
    pub(super) fn answered(&mut self, request: RequestId, result: impl FnOnce(&Self) -> Result<Receipt, Error>) {
        let is_in_request = |batch: &Batch| matches!(batch.attempt, Attempt::InFlight(id) if id == request);
        let mut stamped = self.queue.iter().take_while(|batch| batch.stamp.is_some());
        let Some(place) = stamped.position(is_in_request) else {
            return;
        };
        let (result, batch) = (result(self), &mut self.queue[place]);
        self.in_flight.0 -= 1;
        batch.attempt = match result {
            Ok(receipt) => Attempt::Written(receipt),
            Err(error) => {
                if !comes_before_the_append(&error) {
                    batch.doubt = batch.doubt.max(Doubt::UntilRetry);
                }
                Attempt::Failed(error)
            }
        };
    }

    /// Ends the batches that are acknowledged, and deals with a failure once nothing is in flight.
    pub(super) fn settle(&mut self, network: &mut Network, config: &ProducerConfig, ledger: &mut MemoryLedger) {
        while let Some(first) = self.queue.front_mut() {
            match &first.attempt {
                &Attempt::Written(receipt) => {
                    let batch = self.queue.pop_front().expect("it is the first");
                    // The next one follows a batch that the log has, so the broker's response
                    // counts.
                    if let Some(next) = self.queue.front_mut() {
                        next.doubt = next.doubt.min(Doubt::UntilRetry);
                    }
                    ledger.acknowledge(batch, receipt);
                    (self.confirmed, self.retry) = (Some(network.now()), Retry::default());
                }
                Attempt::Failed(error) if self.in_flight.0 == 0 => {
                    let error = error.clone();
                    self.recover(error, network, config, ledger);
                }
                _ => break,
            }
        }
        if self.has_new_log && !self.has_in_flight() {
            (self.has_new_log, self.confirmed) = (false, None);
            if config.transactional_id.is_none() && self.has_none_written() {
                self.start_new_epoch(ledger);
            }
        }
    }

    /// The first batch has failed with `error`, and none is in flight.
    fn recover(&mut self, error: Error, network: &mut Network, config: &ProducerConfig, ledger: &mut MemoryLedger) {
        use ResponseError as E;
        self.confirmed = None;
        for batch in self.queue.iter_mut().take(config.in_flight_max) {
            if let Attempt::Failed(_) = batch.attempt {
                batch.attempt = Attempt::Waiting;
            }
        }
        let (count, doubt, len) = (self.queue[0].count, self.queue[0].doubt, self.queue[0].len());
        match error.code() {
            // Halves fit, or lead to the record that is at fault.
            Some(code @ (E::MessageTooLarge | E::RecordListTooLarge | E::InvalidRecord | E::InvalidTimestamp))
                if count > 1 =>
            {
                if matches!(code, E::MessageTooLarge | E::RecordListTooLarge) {
                    self.batch_bytes = self.batch_bytes.min(len / 2);
                }
                let whole = self.queue.pop_front().expect("it is the first");
                for half in ledger.split(whole, self.index).into_iter().rev() {
                    self.queue.push_front(half);
                }
            }
            // The log lacks earlier batches: they were given up, or it has lost them.
            Some(code @ (E::OutOfOrderSequenceNumber | E::UnknownProducerId)) => {
                // A broker that knows the producer would have recognized a retry.
                let is_absent =
                    doubt == Doubt::None || (doubt == Doubt::UntilRetry && code == E::OutOfOrderSequenceNumber);
                if is_absent && !self.has_acknowledged() && config.transactional_id.is_none() {
                    self.start_new_epoch(ledger);
                    self.back_off(error, network, ledger);
                } else {
                    self.give_up_first(error, config, ledger);
                }
            }
            // The leader is right, so the metadata is not refreshed.
            Some(E::ConcurrentTransactions) => self.back_off(error, network, ledger),
            _ if error.is_retriable() => {
                network.refresh_metadata();
                self.back_off(error, network, ledger);
            }
            _ => self.give_up_first(error, config, ledger),
        }
    }

    fn back_off(&mut self, error: Error, network: &mut Network, ledger: &mut MemoryLedger) {
        ledger.retries += 1;
        tracing::debug!(topic = %self.topic_name, partition = self.index, %error, "records are sent again");
        self.retry.back_off(network, error);
    }

    /// Fails the first batch, which must be waiting with none in flight, and continues without it.
    pub(super) fn give_up_first(&mut self, cause: Error, config: &ProducerConfig, ledger: &mut MemoryLedger) {
        let batch = self.queue.pop_front().expect("there is a first batch");
        let (was_sent, doubt) = (batch.stamp.is_some(), batch.doubt);
        let is_refused = is_refusal(&cause);
        self.fail(batch, cause, ledger);
        if config.stop_on_failure && config.transactional_id.is_none() {
            self.is_stopped = true;
            return self.give_up_all(&ProduceError::Stopped.into(), ledger);
        }
        if !was_sent || config.transactional_id.is_some() {
            return;
        }
        // The log cannot have a batch without the one before it.
        if self.has_none_written() || (doubt == Doubt::None && !self.has_acknowledged()) {
            self.start_new_epoch(ledger);
        } else if !is_refused {
            // They keep their stamps, so that the broker can recognize them.
            let doubtful = self.stamped().filter(|batch| batch.doubt != Doubt::None);
            doubtful.for_each(|batch| batch.doubt = Doubt::Lasting);
        }
    }

    /// Ends all batches. The responses to those in flight will be ignored.
    pub(super) fn give_up_all(&mut self, cause: &Error, ledger: &mut MemoryLedger) {
        (self.in_flight.0, self.retry) = (0, Retry::default());
        while let Some(batch) = self.queue.pop_front() {
            match batch.attempt {
                Attempt::Written(receipt) => ledger.acknowledge(batch, receipt),
                _ => self.fail(batch, cause.clone(), ledger),
            }
        }
    }

    fn fail(&self, batch: Batch, cause: Error, ledger: &mut MemoryLedger) {
        let error = ProduceError::NotDelivered {
            topic: self.topic_name.to_string(),
            partition: self.index,
            may_be_written: batch.doubt != Doubt::None || matches!(batch.attempt, Attempt::InFlight(_)),
            cause: Box::new(cause),
        };
        ledger.fail(batch, error.into());
    }

    /// Numbers all batches again from 0. The log must have none of them.
    fn start_new_epoch(&mut self, ledger: &mut MemoryLedger) {
        self.needs_new_epoch |= self.next_stamp.take().is_some();
        self.confirmed = None;
        for batch in self.stamped() {
            batch.remove_stamp();
            ledger.charge(batch);
        }
    }

    /// The producer has a new epoch, and no batches.
    pub(super) fn forget_sequence(&mut self) {
        self.next_stamp = None;
    }

    fn stamped(&mut self) -> impl Iterator<Item = &mut Batch> {
        self.queue.iter_mut().take_while(|batch| batch.stamp.is_some())
    }

    fn has_acknowledged(&mut self) -> bool {
        self.stamped().any(|batch| matches!(batch.attempt, Attempt::Written(_)))
    }

    fn has_none_written(&mut self) -> bool {
        !self.has_acknowledged() && self.stamped().all(|batch| batch.doubt == Doubt::None)
    }

    /// A permanent cause that blocks the partition's batches, such as a wrong password or a missing
    /// ACL.
    pub(super) fn lasting_obstacle(&self, network: &mut Network) -> Option<Error> {
        let error = match self.route {
            // Asking makes the network try again, for later batches.
            Some(route) if network.ready(route) => return None,
            Some(route) => network.failure(route)?,
            None => network.topic(&self.topic_name)?.err()?,
        };
        (!error.is_retriable()).then(|| error.clone())
    }

    /// Why its batches are not getting through, if they are not.
    pub(super) fn obstacle(&self, network: &Network) -> Option<Error> {
        match (self.route, network.topic(&self.topic_name)) {
            (None, Some(Err(error))) => Some(error.clone()),
            (None, _) => Some(ProduceError::NoLeader.into()),
            (Some(route), _) => network.failure(route).or(self.retry.error.as_ref()).cloned(),
        }
    }
}

/// Whether the broker would give the same response to every attempt with these records.
fn is_refusal(error: &Error) -> bool {
    use ResponseError as E;
    matches!(
        error.code(),
        Some(
            E::MessageTooLarge
                | E::RecordListTooLarge
                | E::InvalidRecord
                | E::InvalidTimestamp
                | E::InvalidTopicException
                | E::UnsupportedCompressionType
                | E::UnsupportedForMessageFormat
        )
    )
}

/// Whether an attempt that ends with this error has written nothing. Others, NOT_LEADER_OR_FOLLOWER
/// among them, can come while the leader waits for its followers.
fn comes_before_the_append(error: &Error) -> bool {
    use ResponseError as E;
    is_refusal(error)
        || matches!(
            error.code(),
            Some(
                E::OutOfOrderSequenceNumber
                    | E::UnknownProducerId
                    | E::InvalidProducerEpoch
                    | E::NotEnoughReplicas
                    | E::PolicyViolation
                    | E::CorruptMessage
                    | E::TopicAuthorizationFailed
                    | E::TransactionalIdAuthorizationFailed
                    | E::ConcurrentTransactions
                    | E::InvalidTxnState
                    | E::TransactionAbortable
                    | E::UnknownTopicId
            )
        )
}
