//! The producer's state machine: takes records, and decides when their batches are sent or given up.

use std::{
    mem,
    time::{Duration, Instant},
};

use millrace_records::kafka_batch::BATCH_HEADER_LEN;

use super::{
    active::ActivePartitions,
    batch::Identity,
    config::ProducerConfig,
    delivery::Delivery,
    failures::Failures,
    idempotence::Idempotence,
    ledger::MemoryLedger,
    partition::PartitionQueue,
    record::Record,
    requests::{Candidate, REQUEST_BYTES, Requests},
    retry::{Retry, earliest},
    topics::Topics,
    transaction::{Stage, Transactions, wrong_state},
};
use crate::{
    consumer::{GroupMetadata, Offsets},
    error::{Error, ProduceError},
    network::{Machine, Network},
    typed::Encode,
};

/// What a record takes beside its key, value and headers: lengths, deltas and a fingerprint, bytes.
const RECORD_OVERHEAD: usize = 40;
/// What the header with a derived type's layout adds, bytes.
const LAYOUT_OVERHEAD: usize = 21;
/// Records after which a sender takes the responses itself, so that no other thread needs the lock.
const RECORDS_PER_STEP: u32 = 128;

/// Counts of a producer.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Status {
    /// Records that were taken, and are neither acknowledged nor failed.
    pub pending_records: u64,
    /// The memory of their batches, which `buffer_bytes` limits.
    pub buffered_bytes: usize,
    /// Records that were acknowledged.
    pub acknowledged_records: u64,
    /// Records that were taken and then failed.
    pub failed_records: u64,
    /// Produce requests that were sent.
    pub requests: u64,
    /// Times that a partition had to send again.
    pub retries: u64,
    /// Partitions whose records wait for a leader, or for a connection to it.
    pub stranded_partitions: usize,
    /// A [`ProduceError::Delayed`] if pending records are not getting through.
    pub retrying: Option<Error>,
}

/// Stands for the records that were taken before [`ProducerMachine::start_flush`].
#[derive(Clone, Copy, Debug)]
pub struct FlushMark(u64);

#[derive(Debug)]
enum Mode {
    Plain,
    Idempotent(Idempotence),
    Transactional(Box<Transactions>),
}

/// A producer without I/O, clock or threads. Applications use [`Producer`](super::Producer).
///
/// Call [`Machine::step`] after any other method, after I/O, and at [`Machine::next_step`]. Methods
/// named `poll_` return `None` until they have a result, and are called again after a step.
pub struct ProducerMachine {
    network: Network,
    config: ProducerConfig,
    mode: Mode,
    topics: Topics,
    ledger: MemoryLedger,
    requests: Requests,
    active: ActivePartitions,
    /// Slots in which a batch was opened or filled since the last step.
    touched: Vec<usize>,
    candidates: Vec<Candidate>,
    /// Batches with a lower number do not linger.
    flush_below: u64,
    /// The active partitions must be looked at now, or at this time.
    must_scan: bool,
    scan_at: Option<Instant>,
    /// A batch could be sent, but its connection has too many requests in flight.
    awaits_room: bool,
    records_since_step: u32,
    /// [`Error::Closed`], or the fatal error.
    end: Option<Error>,
}

impl ProducerMachine {
    /// A producer on this network.
    ///
    /// # Errors
    /// [`Error::Config`] if a setting is invalid; [`Error::MissingFeature`] if it needs a feature
    /// that this build lacks.
    pub fn new(mut network: Network, config: ProducerConfig) -> Result<Self, Error> {
        config.check()?;
        network.allow_topic_creation(config.create_topics);
        Ok(Self {
            mode: match &config.transactional_id {
                Some(id) => Mode::Transactional(Box::new(Transactions::new(id, &config))),
                None if config.is_idempotent() => Mode::Idempotent(Idempotence::default()),
                None => Mode::Plain,
            },
            topics: Topics::default(),
            ledger: MemoryLedger::new(config.buffer_bytes, config.batch_bytes),
            requests: Requests::new(&config, &network),
            active: ActivePartitions::default(),
            touched: Vec::new(),
            candidates: Vec::new(),
            flush_below: 0,
            must_scan: false,
            scan_at: None,
            awaits_room: false,
            records_since_step: 0,
            end: None,
            network,
            config,
        })
    }

    /// Encodes a record into its partition's batch. `wall_ms` is its timestamp unless it has one.
    ///
    /// # Errors
    /// As [`Producer::try_send`](super::Producer::try_send).
    pub fn append<T, V: Encode<T> + ?Sized>(
        &mut self,
        record: &Record<'_, V>,
        wall_ms: i64,
    ) -> Result<Delivery, Error> {
        self.append_as(0, record, wall_ms)
    }

    /// As [`Self::append`], for the handle with this bit of [`Failures::bit_of`].
    pub(super) fn append_as<T, V: Encode<T> + ?Sized>(
        &mut self,
        sender: u64,
        record: &Record<'_, V>,
        wall_ms: i64,
    ) -> Result<Delivery, Error> {
        let timestamp = record.timestamp_ms.unwrap_or(wall_ms);
        let known_len = record.value.map_or(Some(0), Encode::encoded_len);
        let envelope_bytes = record.envelope_bytes();
        self.admit(timestamp, envelope_bytes + known_len.unwrap_or(0))?;
        let topic = self.topics.find(record.topic, &mut self.network)?;
        let chosen = (self.topics).choose(topic, record.partition, record.key, &self.config.partitioner);
        let (slot, is_sticky) = chosen.inspect_err(|_| {
            // Partitions may have been added. Only a step sends the request.
            self.network.refresh_metadata();
            self.must_scan = true;
        })?;
        let (topic, partition) = (&mut self.topics.list[topic], &mut self.topics.partitions[slot]);
        if partition.is_stopped {
            return Err(ProduceError::Stopped.into());
        }

        let mut value_len = known_len.unwrap_or(topic.value_len);
        let (expected, max) = (
            RECORD_OVERHEAD + V::DESCRIPTION.map_or(0, |_| LAYOUT_OVERHEAD) + envelope_bytes + value_len,
            self.config.record_bytes_max,
        );
        let full_at = partition.batch_bytes;
        let delivery = match partition.queue.back_mut().filter(|last| last.is_open) {
            Some(open) if open.len() + expected <= full_at => {
                let appended = open.append(record, timestamp, &mut value_len, max);
                self.ledger.charge(open);
                appended?
            }
            full => {
                // After a full batch the next one is likely to fill, too.
                let capacity = (BATCH_HEADER_LEN + expected).max(if full.is_some() { full_at } else { 0 });
                let mut batch = self.ledger.open(partition.index, timestamp, capacity);
                let delivery = batch.append(record, timestamp, &mut value_len, max)?;
                full.into_iter().for_each(|full| full.is_open = false);
                self.ledger.charge(&mut batch);
                partition.queue.push_back(batch);
                if !mem::replace(&mut partition.is_active, true) {
                    self.active.scanned.push(slot);
                }
                if let Mode::Transactional(transactions) = &mut self.mode {
                    transactions.add_partition(slot, partition);
                }
                self.touched.push(slot);
                delivery
            }
        };
        let last = partition.queue.back_mut().expect("it has the record");
        last.senders |= sender;
        if last.len() >= full_at {
            last.is_open = false;
            self.touched.push(slot);
        }
        if record.value.is_some() {
            topic.value_len = value_len;
        }
        if is_sticky {
            topic.sticky_bytes += expected;
        }
        self.ledger.pending_records += 1;
        self.records_since_step += 1;
        // Nothing lingers while senders wait for room.
        self.must_scan |= self.ledger.is_full();
        Ok(delivery)
    }

    #[inline]
    fn admit(&self, timestamp_ms: i64, bytes: usize) -> Result<(), Error> {
        self.check_running()?;
        if let Mode::Transactional(transactions) = &self.mode {
            transactions.check_open("send")?;
        }
        let max = self.config.record_bytes_max;
        match () {
            () if timestamp_ms < 0 => Err(ProduceError::NegativeTimestamp { timestamp_ms }.into()),
            () if bytes > max => Err(ProduceError::RecordTooLarge { bytes, max }.into()),
            () if self.ledger.is_full() => Err(ProduceError::Full.into()),
            () => Ok(()),
        }
    }

    #[inline]
    fn check_running(&self) -> Result<(), Error> {
        self.end.as_ref().map_or(Ok(()), |end| Err(end.clone()))
    }

    /// Whether [`append`](Self::append) has left work for a step. Most records only join a batch that
    /// is waiting anyway.
    #[inline]
    #[must_use]
    pub fn needs_step(&self) -> bool {
        self.must_scan || !self.touched.is_empty() || self.records_since_step >= RECORDS_PER_STEP
    }

    /// The number of a topic's partitions, once that is known and an idempotent producer has its id.
    pub fn poll_partitions(&mut self, topic: &str) -> Option<Result<usize, Error>> {
        let found = self
            .check_running()
            .and_then(|()| self.topics.find(topic, &mut self.network));
        match (found, &self.mode) {
            (Err(Error::Produce(ProduceError::TopicPending)), _) => None,
            (Ok(_), Mode::Idempotent(Idempotence { identity: None, .. })) => None,
            (found, _) => Some(found.map(|topic| self.topics.list[topic].count)),
        }
    }

    /// Stops the records so far from lingering.
    pub fn start_flush(&mut self) -> FlushMark {
        (self.flush_below, self.must_scan) = (self.ledger.next_number, true);
        FlushMark(self.flush_below)
    }

    /// Has a result once all records before the mark are acknowledged or failed. That is
    /// [`ProduceError::Incomplete`] if any record has failed since the last such result.
    pub fn poll_flush(&mut self, mark: FlushMark) -> Option<Result<(), Error>> {
        let mut firsts = (self.active.slots()).filter_map(|slot| self.topics.partitions[slot].queue.front());
        firsts
            .all(|first| first.number >= mark.0)
            .then(|| self.ledger.failures.report())
    }

    /// As [`Producer::begin`](super::Producer::begin).
    pub fn poll_begin(&mut self) -> Option<Result<(), Error>> {
        self.poll_transactions("begin", Transactions::poll_begin)
    }

    /// As [`Producer::commit`](super::Producer::commit).
    pub fn poll_commit(&mut self) -> Option<Result<(), Error>> {
        self.poll_transactions("commit", Transactions::poll_commit)
    }

    /// As [`Producer::abort`](super::Producer::abort).
    pub fn poll_abort(&mut self) -> Option<Result<(), Error>> {
        let result = self.poll_transactions("abort", Transactions::poll_abort)?;
        // The application knows that none of its records count.
        Some(result.map(|()| self.ledger.failures.clear()))
    }

    fn poll_transactions(
        &mut self,
        call: &'static str,
        poll: fn(&mut Transactions) -> Option<Result<(), Error>>,
    ) -> Option<Result<(), Error>> {
        let transactions = match self.transactions(call) {
            Ok(transactions) => transactions,
            Err(error) => return Some(Err(error)),
        };
        let (before, result) = (transactions.stage, poll(transactions));
        if transactions.stage != before {
            self.start_flush();
        }
        result
    }

    fn transactions(&mut self, call: &'static str) -> Result<&mut Transactions, Error> {
        self.check_running()?;
        match &mut self.mode {
            Mode::Transactional(transactions) => Ok(transactions),
            _ => Err(wrong_state(call, "the producer has no transactional_id")),
        }
    }

    /// As [`Producer::send_offsets`](super::Producer::send_offsets).
    ///
    /// # Errors
    /// The same.
    pub fn send_offsets(&mut self, member: &GroupMetadata, offsets: &Offsets) -> Result<(), Error> {
        self.transactions("send_offsets")?.add_offsets(member, offsets)
    }

    /// Takes no more records, sends those that it has, and aborts an open transaction.
    ///
    /// # Errors
    /// [`ProduceError::WrongState`] if that transaction had records or offsets. It closes all the same.
    pub fn start_close(&mut self) -> Result<(), Error> {
        self.end.get_or_insert(Error::Closed);
        self.ledger.has_news = true;
        self.start_flush();
        if let Mode::Transactional(transactions) = &mut self.mode
            && transactions.stage == Stage::Open
        {
            transactions.stage = Stage::Abort;
            if transactions.is_used {
                return Err(wrong_state("close", "a transaction was open, and is aborted"));
            }
        }
        Ok(())
    }

    /// Fails the records that are left, with `cause`, and reports failures as a flush does.
    ///
    /// # Errors
    /// [`ProduceError::Incomplete`], or else the failure of the producer or its last transaction.
    pub fn finish_close(&mut self, cause: &Error) -> Result<(), Error> {
        self.active.scan_all();
        for slot in self.active.scanned.drain(..) {
            let partition = &mut self.topics.partitions[slot];
            partition.give_up_all(cause, &mut self.ledger);
            partition.is_active = false;
        }
        // Otherwise a commit that has waited for these records would continue without them.
        self.fail_transaction();
        self.ledger.failures.report()?;
        self.fatal().cloned().or_else(|| self.abort_cause()).map_or(Ok(()), Err)
    }

    #[inline]
    pub(super) fn failures(&mut self) -> &mut Failures {
        &mut self.ledger.failures
    }

    pub(super) fn is_transactional(&self) -> bool {
        self.mode.stage().is_some()
    }

    pub(super) fn abort_cause(&self) -> Option<Error> {
        match &self.mode {
            Mode::Transactional(transactions) => transactions.must_abort(),
            _ => None,
        }
    }

    /// Its counts.
    #[must_use]
    pub fn status(&self) -> Status {
        let mut active = self.active.slots().map(|slot| &self.topics.partitions[slot]);
        let retrying = active.find_map(|partition| {
            Some(Error::from(ProduceError::Delayed {
                cause: Box::new(self.mode.obstacle(partition, &self.network)?),
                topic: partition.topic_name.to_string(),
                partition: partition.index,
            }))
        });
        Status {
            pending_records: self.ledger.pending_records,
            buffered_bytes: self.ledger.used_bytes,
            acknowledged_records: self.ledger.acknowledged_records,
            failed_records: self.ledger.failed_records,
            requests: self.ledger.requests,
            retries: self.ledger.retries,
            stranded_partitions: self.active.stranded_count(),
            retrying,
        }
    }

    /// The error for a call that has waited too long, with the likely reason.
    pub(super) fn timed_out(&self, operation: &'static str) -> Error {
        let coordinator = || self.mode.retry()?.error.clone();
        let cause = (self.status().retrying.or_else(coordinator)).or_else(|| self.network.last_failure().cloned());
        let cause = cause.map(Box::new);
        Error::TimedOut { operation, cause }
    }

    fn fatal(&self) -> Option<&Error> {
        self.end.as_ref().filter(|end| !matches!(end, Error::Closed))
    }

    /// Runs a part of the mode, whose error is fatal.
    fn with_mode(&mut self, run: impl FnOnce(&mut Mode, &mut Network, &mut [PartitionQueue]) -> Result<(), Error>) {
        if self.fatal().is_some() {
            return;
        }
        let before = self.mode.stage();
        let result = run(&mut self.mode, &mut self.network, &mut self.topics.partitions);
        if result.is_err() || self.mode.stage() != before {
            (self.must_scan, self.ledger.has_news) = (true, true);
            self.end = result.err().or(self.end.take());
        }
    }

    /// Gives new batches their time. A scan is put off if it could not send them.
    fn note_touched(&mut self, now: Instant) {
        for slot in self.touched.drain(..) {
            let partition = &mut self.topics.partitions[slot];
            let new = partition
                .queue
                .iter_mut()
                .rev()
                .take_while(|batch| batch.created.is_none());
            new.for_each(|batch| batch.created = Some(now));
            let lingers = !self.config.linger.is_zero();
            let is_ready = !lingers || partition.queue.len() > 1 || partition.queue.iter().any(|it| !it.is_open);
            // Without room, a response will cause the scan.
            let has_room = || (partition.route).is_none_or(|it| self.requests.has_room(it, &self.config));
            if is_ready && has_room() {
                self.must_scan = true;
            } else {
                self.awaits_room |= is_ready;
            }
            let wait = if lingers {
                self.config.linger
            } else {
                self.config.delivery_timeout
            };
            self.scan_at = earliest(self.scan_at, Some(now + wait));
        }
    }

    /// Ends the batches that are acknowledged or have failed for good.
    fn settle(&mut self, now: Instant) {
        let halt = match self.mode.stage() {
            Some(Stage::Abort) if self.fatal().is_none() => Some(ProduceError::Aborted.into()),
            _ => self.fatal().cloned(),
        };
        if halt.is_some() {
            self.active.scan_all();
        }
        let (network, config, ledger) = (&mut self.network, &self.config, &mut self.ledger);
        self.active.scanned.retain(|slot| {
            let partition = &mut self.topics.partitions[*slot];
            partition.settle(network, config, ledger);
            while let Some(created) = partition.queue.front().map(|first| first.created.unwrap_or(now))
                && !partition.has_in_flight()
            {
                let count = self.topics.list[partition.topic].count;
                let cause = if let Some(cause) = &halt {
                    partition.give_up_all(cause, ledger);
                    break;
                } else if partition.index as usize >= count {
                    Error::from(ProduceError::UnknownPartition {
                        topic: partition.topic_name.to_string(),
                        partition: partition.index,
                        count,
                    })
                } else if let Some(error) = partition.lasting_obstacle(network) {
                    error
                } else if now >= created + config.delivery_timeout {
                    let cause = self.mode.obstacle(partition, network).map(Box::new);
                    let operation = "delivery";
                    Error::TimedOut { operation, cause }
                } else {
                    break;
                };
                partition.give_up_first(cause, config, ledger);
                partition.settle(network, config, ledger);
            }
            partition.is_active = !partition.queue.is_empty();
            partition.is_active
        });
    }

    /// Finds each partition's next batch that need not wait, and the time at which others need not.
    fn find_candidates(&mut self, now: Instant) {
        self.candidates.clear();
        self.scan_at = None;
        let is_halted = self.fatal().is_some() || self.mode.stage() == Some(Stage::Abort);
        let linger = if self.ledger.is_full() {
            Duration::ZERO
        } else {
            self.config.linger
        };
        for &slot in &self.active.scanned {
            let partition = &mut self.topics.partitions[slot];
            let after = |place: usize, wait| partition.queue[place].created.map(|created| created + wait);
            if !partition.has_in_flight() {
                self.scan_at = earliest(self.scan_at, after(0, self.config.delivery_timeout));
            }
            let next = partition.next_to_send(&self.config, now);
            self.scan_at = earliest(self.scan_at, partition.retry.at);
            let (Some(place), Some(route), false) = (next, partition.route, is_halted) else {
                continue;
            };
            let (batch, number) = (&partition.queue[place], partition.queue[place].number);
            let lingers_until = batch
                .created
                .map(|created| created + linger)
                .filter(|until| *until > now);
            if batch.is_open && number >= self.flush_below && lingers_until.is_some() {
                self.scan_at = earliest(self.scan_at, lingers_until);
            } else {
                self.candidates.push(Candidate {
                    route,
                    number,
                    slot,
                    place,
                });
            }
        }
    }

    /// Sends one request on each connection that has room. True if it has tried any.
    fn send_candidates(&mut self) -> bool {
        let mut has_tried = false;
        self.awaits_room = false;
        self.candidates.sort_unstable();
        for group in self.candidates.chunk_by_mut(|a, b| a.route == b.route) {
            let route = group[0].route;
            if !self.requests.has_room(route, &self.config) {
                self.awaits_room = true;
                continue;
            }
            if !self.network.ready(route) {
                self.active.await_route(route, &mut self.network);
                continue;
            }
            let (mut count, mut bytes) = (0, 0);
            for next in 0..group.len() {
                let Candidate { slot, place, .. } = group[next];
                let partition = &mut self.topics.partitions[slot];
                if bytes < REQUEST_BYTES && partition.stamp(place, |is_new| self.mode.identity(is_new)) {
                    group.swap(count, next);
                    (count, bytes) = (count + 1, bytes + partition.queue[place].len());
                }
            }
            if count > 0 {
                let (to, context) = ((route, self.mode.produce_version()), (&mut self.network, &self.config));
                let is_sent =
                    (self.requests).send(to, &mut group[..count], context, &mut self.topics, &mut self.ledger);
                self.must_scan |= !is_sent;
                has_tried = true;
            }
        }
        has_tried
    }

    /// Aborts the transaction if a record has failed since the last call, and says whether one has.
    fn fail_transaction(&mut self) -> bool {
        let (Some(failure), Mode::Transactional(transactions)) = (self.ledger.new_failure.take(), &mut self.mode)
        else {
            return false;
        };
        transactions.fail(failure);
        true
    }

    fn scan(&mut self, now: Instant) {
        self.settle(now);
        if self.fail_transaction() {
            self.settle(now);
        }
        (self.active).strand(&self.topics.partitions, &mut self.network, self.config.delivery_timeout);
        self.find_candidates(now);
        while self.send_candidates() {
            self.find_candidates(now);
        }
    }
}

impl Machine for ProducerMachine {
    const TAKES_DATA: bool = true;

    fn network(&mut self) -> &mut Network {
        &mut self.network
    }

    fn advance(&mut self, now: Instant) {
        self.records_since_step = 0;
        while let Some((id, response)) = self.network.next_response() {
            self.must_scan = true;
            if let Some(other) = self
                .requests
                .answered(id, response, &mut self.network, &mut self.topics)
            {
                self.ledger.has_news = true;
                self.with_mode(|mode, network, partitions| match mode {
                    Mode::Plain => unreachable!("a plain producer sends only Produce"),
                    Mode::Idempotent(idempotence) => idempotence.answered(other, network),
                    Mode::Transactional(transactions) => transactions.answered(other, network, partitions),
                });
            }
        }
        let has_new_metadata = self.topics.advance(&mut self.network, &self.config);
        self.ledger.has_news |= has_new_metadata;
        if has_new_metadata || self.active.has_news(&mut self.network, now) {
            self.active.scan_all();
            self.must_scan = true;
        }
        self.note_touched(now);
        self.must_scan |= self.scan_at.is_some_and(|at| at <= now);
        loop {
            if mem::take(&mut self.must_scan) {
                self.scan(now);
            }
            let is_drained = self.active.is_empty();
            self.with_mode(|mode, network, partitions| match mode {
                Mode::Plain => Ok(()),
                Mode::Idempotent(idempotence) => idempotence.advance(network),
                Mode::Transactional(transactions) => transactions.advance(network, partitions, is_drained),
            });
            if !self.must_scan {
                break;
            }
        }
    }

    fn deadline(&self) -> Option<Instant> {
        let retry = self.mode.retry().filter(|_| self.fatal().is_none());
        let retry_at = retry.and_then(|it| it.at);
        let times = [self.scan_at, self.active.deadline, self.topics.deadline, retry_at];
        times.into_iter().flatten().min()
    }

    fn take_news(&mut self) -> bool {
        mem::take(&mut self.ledger.has_news)
    }

    fn is_held_up(&self) -> bool {
        // An application that lets records linger prefers less CPU time.
        self.awaits_room && self.config.linger.is_zero()
    }

    fn abandon(&mut self, _now: Instant) {
        // Nobody is left to tell that an open transaction is aborted.
        drop(self.start_close());
    }

    /// An open transaction is aborted anyway.
    fn owes_delivery(&self) -> bool {
        !self.is_transactional() && self.ledger.pending_records > 0
    }

    fn give_up(&mut self) {
        // The ledger logs the records that fail.
        drop(self.finish_close(&Error::Closed));
    }

    fn is_finished(&self) -> bool {
        let is_ending = matches!(self.mode.stage(), Some(Stage::Commit | Stage::Abort));
        self.active.is_empty() && (!is_ending || self.fatal().is_some())
    }
}

impl Drop for ProducerMachine {
    /// Deliveries outlive the producer, and learn that it has gone.
    fn drop(&mut self) {
        self.give_up();
    }
}

impl Mode {
    fn stage(&self) -> Option<Stage> {
        match self {
            Self::Transactional(transactions) => Some(transactions.stage),
            _ => None,
        }
    }

    fn retry(&self) -> Option<&Retry> {
        match self {
            Self::Plain => None,
            Self::Idempotent(idempotence) => Some(&idempotence.retry),
            Self::Transactional(transactions) => Some(&transactions.retry),
        }
    }

    fn identity(&mut self, needs_new_epoch: bool) -> Option<Identity> {
        match self {
            Self::Plain => Some(Identity::NONE),
            Self::Idempotent(idempotence) => idempotence.take(needs_new_epoch),
            Self::Transactional(transactions) => Some(transactions.identity),
        }
    }

    /// The highest version of Produce. From 12 on it adds partitions to a transaction (KIP-890).
    fn produce_version(&self) -> i16 {
        match self {
            Self::Transactional(transactions) if !transactions.is_version_2 => 11,
            _ => 13,
        }
    }

    fn obstacle(&self, partition: &PartitionQueue, network: &Network) -> Option<Error> {
        partition.obstacle(network).or_else(|| self.retry()?.error.clone())
    }
}
