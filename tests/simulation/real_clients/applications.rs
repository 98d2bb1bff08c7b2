//! Applications of the client's state machines: they write, read, and copy in transactions.

use std::{collections::VecDeque, rc::Rc, time::Duration};

use millrace_client::{
    ConsumerConfig, Delivery, Error, ProducerConfig, Raw,
    consumer::{Batch, Event, Isolation, Reset, Seek, TopicPartition},
    machines::{ConsumerMachine, ProducerMachine},
    producer::{Record, Recovery},
};

use super::{
    ApplicationsShared, COPIES_NAME, Mistake,
    ledger::{Id, Topic, Verdict},
    sockets::Driven,
};
use crate::node::{PARTITIONS, TOPIC_NAME};

/// The timestamp of all records, ms. The brokers' wall clocks begin there.
const WALL_MS: i64 = 1_700_000_000_000;
/// `session.timeout.ms` of the copiers' group.
const SESSION_MS: u64 = 600;

fn name_of(topic: Topic) -> &'static str {
    match topic {
        Topic::Input => TOPIC_NAME,
        Topic::Copies => COPIES_NAME,
    }
}

/// Something that runs on a machine of its own.
pub(super) trait Application {
    /// A millisecond.
    fn step(&mut self) -> Result<(), String>;

    /// Whether it has nothing in progress.
    fn is_idle(&self) -> bool;
}

/// A producer's process.
struct Process {
    shared: Rc<ApplicationsShared>,
    driven: Driven<ProducerMachine>,
    number: usize,
    /// Records of the input whose fate is not known yet.
    pending: VecDeque<(Id, Delivery)>,
}

impl Process {
    fn start(shared: &Rc<ApplicationsShared>, transactional_id: Option<&str>) -> Self {
        let around = &shared.around;
        let mut config = ProducerConfig::default()
            .linger(Duration::from_millis(around.below(3) * 5))
            .batch_bytes([1_000, 16_000][around.below(2) as usize])
            .idempotence(transactional_id.is_some() || shared.mistake != Mistake::NoIdempotence);
        if around.one_in(3) {
            // Records expire during outages, and later ones must still be written in order.
            config = config.delivery_timeout(Duration::from_millis(1_500));
        }
        if let Some(id) = transactional_id {
            config = (config.transactional_id(id))
                .transaction_timeout(Duration::from_millis(2_000))
                .transaction_version_max(shared.transaction_version);
        }
        let machine = ProducerMachine::new(around.network(), config).expect("a valid configuration");
        shared.processes.update(|n| n + 1);
        Self {
            shared: Rc::clone(shared),
            driven: Driven::new(around, machine),
            number: shared.processes.get(),
            pending: VecDeque::new(),
        }
    }

    fn step(&mut self) {
        self.driven.step();
        self.pending.retain(|(id, delivery)| {
            let result = delivery.result();
            if let Some(Ok(receipt)) = &result {
                let offset = receipt.offset.expect("all replicas acknowledge");
                self.shared.ledger.borrow_mut().acknowledge(*id, offset);
            }
            result.is_none()
        });
    }

    fn append(&mut self, topic: Topic, partition: usize, value: &[u8]) -> Result<Delivery, Error> {
        let record = Record::new(name_of(topic), value).partition(partition as i32);
        self.driven.machine.append::<Raw, _>(&record, WALL_MS)
    }

    /// Sends a new record to the input, unless the producer refuses it.
    fn write(&mut self, transaction: Option<usize>) {
        let (around, id) = (&self.shared.around, self.shared.ledger.borrow().next_id());
        let partition = around.below(u64::from(PARTITIONS)) as usize;
        let mut value = id.to_le_bytes().to_vec();
        value.resize(
            8 + around.below(if around.one_in(100) { 5_000 } else { 200 }) as usize,
            7,
        );
        if let Ok(delivery) = self.append(Topic::Input, partition, &value) {
            self.shared
                .ledger
                .borrow_mut()
                .write(self.number, transaction, partition);
            self.pending.push_back((id, delivery));
        }
    }
}

/// An idempotent producer.
pub(super) struct Writer(Process);

impl Writer {
    pub(super) fn new(shared: &Rc<ApplicationsShared>) -> Self {
        Self(Process::start(shared, None))
    }
}

impl Application for Writer {
    fn step(&mut self) -> Result<(), String> {
        if !self.0.shared.is_closing.get() && self.0.shared.around.one_in(8) {
            self.0.write(None);
        }
        self.0.step();
        Ok(())
    }

    fn is_idle(&self) -> bool {
        self.0.pending.is_empty()
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Beginning,
    Open,
    Committing,
    Aborting,
}

/// How a transaction has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Committed,
    Aborted,
    /// The process was replaced, and the next one does not know.
    Unknown,
}

/// The processes of a transactional id, one after the other.
struct Transactor {
    process: Process,
    id: String,
    phase: Phase,
}

impl Transactor {
    fn new(shared: &Rc<ApplicationsShared>, id: String) -> Self {
        Self {
            process: Process::start(shared, Some(&id)),
            id,
            phase: Phase::Beginning,
        }
    }

    /// Does what an application is told to do after each result.
    fn step(&mut self) -> Option<End> {
        self.process.step();
        let (shared, machine) = (Rc::clone(&self.process.shared), &mut self.process.driven.machine);
        let are_known = [TOPIC_NAME, COPIES_NAME].map(|topic| matches!(machine.poll_partitions(topic), Some(Ok(_))));
        let result = match self.phase {
            _ if shared.around.strikes(3_000) => Some(Err(Recovery::Fatal)),
            Phase::Beginning if are_known == [true; 2] => machine.poll_begin().map(|r| r.map_err(|e| e.recovery())),
            Phase::Beginning | Phase::Open => None,
            Phase::Committing => machine.poll_commit().map(|r| r.map_err(|e| e.recovery())),
            Phase::Aborting => machine.poll_abort().map(|r| r.map_err(|e| e.recovery())),
        };
        let end;
        (self.phase, end) = match (self.phase, result?) {
            (Phase::Beginning, Ok(())) => (Phase::Open, None),
            (Phase::Committing, Ok(())) => (Phase::Beginning, Some(End::Committed)),
            (_, Ok(())) => (Phase::Beginning, Some(End::Aborted)),
            (phase, Err(Recovery::Retry)) => (phase, None),
            (_, Err(Recovery::Abort)) => (Phase::Aborting, None),
            (_, Err(_)) => {
                self.process = Process::start(&shared, Some(&self.id));
                (Phase::Beginning, Some(End::Unknown))
            }
        };
        end
    }
}

/// Writes to the input in transactions, and aborts some.
pub(super) struct TransactionalWriter {
    transactor: Transactor,
    /// The transaction in the ledger, once it has a record.
    number: Option<usize>,
}

impl TransactionalWriter {
    pub(super) fn new(shared: &Rc<ApplicationsShared>) -> Self {
        Self {
            transactor: Transactor::new(shared, "writer".into()),
            number: None,
        }
    }
}

impl Application for TransactionalWriter {
    fn step(&mut self) -> Result<(), String> {
        let shared = Rc::clone(&self.transactor.process.shared);
        let judge = |number: usize, verdict| shared.ledger.borrow_mut().transactions[number] = verdict;
        if let Some(end) = self.transactor.step() {
            match (self.number.take(), end) {
                (Some(number), End::Committed) => judge(number, Verdict::Committed),
                (Some(number), End::Aborted) => judge(number, Verdict::NotCommitted),
                _ => {}
            }
        }
        if self.transactor.phase != Phase::Open {
            return Ok(());
        }
        match (self.number, shared.around.below(24)) {
            (_, 0..=3) if !shared.is_closing.get() => {
                let begin = || {
                    let transactions = &mut shared.ledger.borrow_mut().transactions;
                    transactions.push(Verdict::NotCommitted);
                    transactions.len() - 1
                };
                let number = *self.number.get_or_insert_with(begin);
                self.transactor.process.write(Some(number));
            }
            (Some(_), 4) if shared.around.one_in(3) => self.transactor.phase = Phase::Aborting,
            (Some(number), 4) => {
                judge(number, Verdict::Unknown);
                self.transactor.phase = Phase::Committing;
            }
            _ => {}
        }
        Ok(())
    }

    fn is_idle(&self) -> bool {
        self.number.is_none() && self.transactor.phase == Phase::Open
    }
}

fn consumer(shared: &ApplicationsShared, topic: Topic, config: ConsumerConfig) -> Driven<ConsumerMachine> {
    let around = &shared.around;
    let size = [600, 100_000][around.below(2) as usize];
    let config = config
        .isolation(match shared.mistake {
            Mistake::ReadUncommitted if topic == Topic::Input => Isolation::ReadUncommitted,
            _ => Isolation::ReadCommitted,
        })
        .reset(Reset::Fail)
        .fetch_wait(Duration::from_millis(100))
        .partition_max_bytes(size)
        .prefetch_bytes(4 * size)
        .push(around.one_in(2));
    let machine = ConsumerMachine::new(around.network(), config);
    Driven::new(around, machine.expect("a valid configuration"))
}

/// The next event. Only errors that ask for patience may occur.
fn next_event(consumer: &mut Driven<ConsumerMachine>) -> Result<Option<Event<Batch>>, String> {
    match consumer.machine.poll() {
        Some(Err(error)) if !error.is_retriable() => Err(format!("a consumer fails: {error}")),
        polled => Ok(polled.and_then(Result::ok)),
    }
}

/// The offset, id and value of each record.
fn records(mut batch: Batch) -> Result<Vec<(i64, Id, Vec<u8>)>, String> {
    let mut all = Vec::new();
    while let Some(record) = batch.next_record() {
        let record = record.map_err(|error| format!("a record cannot be read: {error}"))?;
        let value = record.value_bytes().unwrap_or_default();
        let id = value.first_chunk().ok_or("a record that nobody wrote")?;
        all.push((record.offset(), Id::from_le_bytes(*id), value.to_vec()));
    }
    Ok(all)
}

/// Reads all partitions of a topic without a group. It goes back, pauses partitions, and is slow.
pub(super) struct TopicReader {
    shared: Rc<ApplicationsShared>,
    consumer: Driven<ConsumerMachine>,
    topic: Topic,
    /// Where the next record is expected.
    positions: [i64; PARTITIONS as usize],
    paused: Option<usize>,
    /// It takes no records for so many ms.
    busy_ms: u64,
}

impl TopicReader {
    pub(super) fn new(shared: &Rc<ApplicationsShared>, topic: Topic) -> Self {
        let mut consumer = consumer(shared, topic, ConsumerConfig::new());
        let all = (0..PARTITIONS as i32).map(|index| (TopicPartition::new(name_of(topic), index), Seek::Start));
        consumer.machine.assign(all).expect("it has no group");
        Self {
            shared: Rc::clone(shared),
            consumer,
            topic,
            positions: [0; PARTITIONS as usize],
            paused: None,
            busy_ms: 0,
        }
    }

    fn disturb(&mut self) -> Result<(), Error> {
        let (around, machine) = (&self.shared.around, &mut self.consumer.machine);
        let index = around.below(u64::from(PARTITIONS)) as usize;
        let named = |index: usize| TopicPartition::new(name_of(self.topic), index as i32);
        if let Some(paused) = self.paused.take_if(|_| around.one_in(100)) {
            machine.resume(&named(paused))?;
        } else if self.paused.is_none() && around.strikes(500) {
            machine.pause(&named(index))?;
            self.paused = Some(index);
        } else if around.strikes(400) {
            self.positions[index] = (self.positions[index] - around.below(60) as i64).max(0);
            machine.seek(&named(index), Seek::Offset(self.positions[index]))?;
        } else if around.strikes(1_000) {
            self.busy_ms = around.below(700);
        }
        Ok(())
    }

    pub(super) fn positions(&self) -> [i64; PARTITIONS as usize] {
        self.positions
    }

    /// Whether it has passed the last stable offsets.
    pub(super) fn has_reached(&mut self, ends: &[i64]) -> bool {
        let positions = self.consumer.machine.positions();
        positions.len() == ends.len() && positions.values().zip(ends).all(|(at, end)| at.offset >= *end)
    }
}

impl Application for TopicReader {
    fn step(&mut self) -> Result<(), String> {
        self.disturb()
            .map_err(|error| format!("a consumer refuses a call: {error}"))?;
        self.consumer.step();
        self.busy_ms = self.busy_ms.saturating_sub(1);
        while self.busy_ms == 0
            && let Some(event) = next_event(&mut self.consumer)?
        {
            let Event::Data(batch) = event else { continue };
            let index = batch.partition().partition as usize;
            if self.paused == Some(index) {
                return Err(format!("{} is handed out while it is paused", batch.partition()));
            }
            for (offset, id, _) in records(batch)? {
                let from = std::mem::replace(&mut self.positions[index], offset + 1);
                self.shared
                    .ledger
                    .borrow_mut()
                    .read(self.topic, index, from, offset, id)?;
            }
        }
        Ok(())
    }

    fn is_idle(&self) -> bool {
        let ledger = self.shared.ledger.borrow();
        (0..)
            .zip(self.positions)
            .all(|(index, at)| at >= ledger.end(self.topic, index))
    }
}

/// A member of a group that copies the input exactly once. It dies, and stands still until the group
/// has gone on without it.
pub(super) struct Copier {
    shared: Rc<ApplicationsShared>,
    consumer: Driven<ConsumerMachine>,
    transactor: Transactor,
    /// The open transaction has input.
    has_read: bool,
    frozen_ms: u64,
}

impl Copier {
    pub(super) fn new(shared: &Rc<ApplicationsShared>, id: String) -> Self {
        let config = ConsumerConfig::new()
            .group("copiers")
            .assignors([shared.assignor])
            .session_timeout(Duration::from_millis(SESSION_MS))
            .heartbeat_interval(Duration::from_millis(SESSION_MS / 6))
            .rebalance_timeout(Duration::from_millis(3 * SESSION_MS));
        let mut consumer = consumer(shared, Topic::Input, config);
        consumer.machine.subscribe([TOPIC_NAME]).expect("a valid name");
        Self {
            shared: Rc::clone(shared),
            consumer,
            transactor: Transactor::new(shared, id),
            has_read: false,
            frozen_ms: 0,
        }
    }

    fn commit(&mut self) {
        let (consumer, producer) = (&mut self.consumer.machine, &mut self.transactor.process.driven.machine);
        let group = consumer.group_metadata();
        let is_sent = group.is_some_and(|group| producer.send_offsets(&group, &consumer.positions()).is_ok());
        self.transactor.phase = if is_sent { Phase::Committing } else { Phase::Aborting };
    }

    fn copy(&mut self, batch: Batch) -> Result<(), String> {
        let index = batch.partition().partition as usize;
        self.has_read = true;
        for (offset, id, value) in records(batch)? {
            // Whether it began at the right place shows in the copies.
            self.shared
                .ledger
                .borrow_mut()
                .read(Topic::Input, index, offset, offset, id)?;
            if self.transactor.process.append(Topic::Copies, index, &value).is_err() {
                self.transactor.phase = Phase::Aborting;
            }
        }
        Ok(())
    }
}

impl Application for Copier {
    fn step(&mut self) -> Result<(), String> {
        let shared = Rc::clone(&self.shared);
        if shared.around.strikes(6_000) {
            *self = Self::new(&shared, self.transactor.id.clone());
        } else if shared.around.strikes(5_000) {
            self.frozen_ms = shared.around.below(3 * SESSION_MS);
        }
        self.frozen_ms = self.frozen_ms.saturating_sub(1);
        if self.frozen_ms > 0 {
            return Ok(());
        }
        self.consumer.step();
        if let Some(end) = self.transactor.step() {
            self.has_read = false;
            if end != End::Committed && shared.mistake != Mistake::NoRewind {
                self.consumer.machine.rewind();
            }
        }
        while self.transactor.phase == Phase::Open {
            match next_event(&mut self.consumer)? {
                Some(Event::Data(batch)) => self.copy(batch)?,
                Some(Event::Revoked(_)) if self.has_read => self.commit(),
                Some(Event::Lost(_)) if self.has_read => self.transactor.phase = Phase::Aborting,
                Some(_) => {}
                None if self.has_read && shared.around.strikes(300) => self.transactor.phase = Phase::Aborting,
                None if self.has_read && shared.around.one_in(20) => self.commit(),
                None => break,
            }
        }
        Ok(())
    }

    fn is_idle(&self) -> bool {
        !self.has_read
    }
}
