//! Producers: transactional ones of both protocol versions, and an idempotent one.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use bytes::Bytes;
use millrace::{error::BrokerError, shard::topics::OFFSETS_TOPIC};
use millrace_cluster::transaction::{Partitions, Producer, Request, TransactionError};
use millrace_engine::{
    PartitionKey,
    host::Host,
    kafka_batch::{self, NewRecord, Outcome},
};

use super::{
    Shared, TABLE, coordinator_partition, group_partition, identity,
    ledger::{Number, Written},
    requests::{self, Identity},
};
use crate::{
    cluster::Member,
    node::{PARTITIONS, TABLE_NAME, TOPIC_NAME, key},
    wire::{PATIENCE_MS, To},
};

/// `transaction.timeout.ms`.
const TIMEOUT_MS: u64 = 700;
/// Attempts at a write, after which its transaction is aborted.
const ATTEMPTS: usize = 6;
/// Pause before a retry, ms.
const BACKOFF_MS: u64 = 15;

/// The records of a batch, which the ledger has from here on, and the index of the first.
fn new_records(shared: &Shared, transaction: Option<Number>, partition: PartitionKey) -> (Vec<NewRecord>, usize) {
    let (wire, mut ledger) = (&shared.wire, shared.ledger.borrow_mut());
    let first = ledger.records.len();
    let records = (first..=first + wire.below(2) as usize).map(|value| {
        // Keys fall out of use, so that no later value hides a lost tombstone.
        let key = value as u64 / 40 + wire.below(6);
        let is_tombstone = partition == TABLE && wire.one_in(3);
        ledger.records.push(Written {
            transaction,
            partition,
            key,
            is_tombstone,
            offset: None,
        });
        let mut bytes = (value as u64).to_le_bytes().to_vec();
        let most = if wire.one_in(12) { 9_000 } else { 600 };
        bytes.resize(8 + wire.below(most) as usize, 7);
        NewRecord {
            key: Some(Bytes::copy_from_slice(&key.to_le_bytes())),
            value: (!is_tombstone).then(|| bytes.into()),
            timestamp: wire.host.now_ms(),
        }
    });
    (records.collect(), first)
}

/// Sends a batch with these records of the ledger once. `None` if it has to be sent again.
async fn send(
    shared: &Shared,
    who: &Identity,
    (partition, batch): (PartitionKey, &Bytes),
    values: std::ops::Range<usize>,
    patience_ms: u64,
) -> Option<bool> {
    let (cluster, who, batch) = (Rc::clone(&shared.wire.cluster), who.clone(), batch.clone());
    let produce = move |member| requests::produce(Rc::clone(&cluster), member, who.clone(), partition, batch.clone());
    match shared.wire.ask(To::Leader(partition), patience_ms, produce).await? {
        Ok(base) => {
            for (delta, value) in (0..).zip(values) {
                shared.check(|ledger| ledger.place(value, base + delta));
            }
            Some(true)
        }
        Err(BrokerError::Transaction(error)) if !error.is_retriable() => Some(false),
        Err(_) => None,
    }
}

/// Writes plain records to the compacted topic, each until it is acknowledged.
pub(super) async fn write_plainly(shared: Rc<Shared>) {
    let (wire, who, mut sequence) = (&shared.wire, identity(0), 0);
    while !wire.is_closing.get() {
        let (records, first) = new_records(&shared, None, TABLE);
        let (batch, values) = (
            kafka_batch::build(&records, (1, 0, sequence)),
            first..first + records.len(),
        );
        while send(&shared, &who, (TABLE, &batch), values.clone(), PATIENCE_MS).await != Some(true) {
            wire.sleep(BACKOFF_MS).await;
        }
        sequence += records.len() as i32;
        wire.sleep(wire.below(20)).await;
    }
}

/// One process of a transactional producer.
struct Instance {
    shared: Rc<Shared>,
    client: usize,
    who: Identity,
    /// Counts the processes of this client.
    generation: u64,
    producer: Producer,
    sequences: BTreeMap<PartitionKey, i32>,
    /// The partitions of the open transaction.
    enlisted: BTreeSet<PartitionKey>,
    has_successor: bool,
}

/// Starts a process of a client after a delay.
pub(super) fn start(shared: &Rc<Shared>, client: usize, generation: u64, delay_ms: u64) {
    let instance = Instance {
        shared: Rc::clone(shared),
        client,
        who: identity(client),
        generation,
        producer: Producer { id: -1, epoch: -1 },
        sequences: BTreeMap::new(),
        enlisted: BTreeSet::new(),
        has_successor: false,
    };
    shared.spawn(|shared| async move {
        shared.wire.sleep(delay_ms).await;
        instance.run().await;
    });
}

impl Instance {
    async fn run(mut self) {
        let mut is_well = self.initialize(None).await;
        if is_well {
            self.shared.initialized[self.client].set(self.generation);
        }
        while is_well && !self.shared.wire.is_closing.get() {
            let number = self.shared.ledger.borrow_mut().begin(self.client);
            let is_written = self.write(number).await;
            let wire = &self.shared.wire;
            match wire.below(60) {
                // It dies, and only the timeout ends its transaction.
                0 => return self.be_replaced(TIMEOUT_MS + 100),
                1 => wire.sleep(TIMEOUT_MS).await,
                // It goes on as a zombie.
                2..=4 => self.be_replaced(wire.below(30)),
                _ => {}
            }
            let commits = is_written && !self.shared.wire.one_in(4);
            let has_ended = self.end(number, commits).await;
            // Under version 1 only a new epoch stops a batch that is still on its way (KIP-360).
            let bumps = !self.who.is_version_2 && (!is_written || self.shared.wire.one_in(4));
            if !has_ended || bumps {
                is_well = self.initialize(Some(self.producer)).await;
            }
        }
        self.be_replaced(BACKOFF_MS);
    }

    fn be_replaced(&mut self, delay_ms: u64) {
        if !std::mem::replace(&mut self.has_successor, true) && !self.shared.wire.is_closing.get() {
            start(&self.shared, self.client, self.generation + 1, delay_ms);
        }
    }

    /// Asks the coordinator until it decides.
    async fn coordinate(&self, request: Request) -> Result<Producer, TransactionError> {
        let wire = &self.shared.wire;
        let stray =
            matches!(request, Request::End { .. }).then(|| wire.strays.add(self.producer.id, self.producer.epoch));
        let id = Rc::clone(&self.who.id);
        let handle = move |member: Member| {
            let (id, request, stray) = (Rc::clone(&id), request.clone(), stray.clone());
            async move {
                let _stray = stray;
                member.transactions.handle(&id, &request).await
            }
        };
        let to = To::Leader(coordinator_partition(&self.who.id));
        loop {
            match wire.ask(to, PATIENCE_MS, handle.clone()).await {
                Some(Ok(producer)) => return Ok(producer),
                Some(Err(error)) if !error.is_retriable() => return Err(error),
                _ => wire.sleep(BACKOFF_MS).await,
            }
        }
    }

    fn go_on_as(&mut self, producer: Producer) {
        if std::mem::replace(&mut self.producer, producer) != producer {
            self.sequences.clear();
        }
    }

    async fn initialize(&mut self, expected: Option<Producer>) -> bool {
        let request = Request::Init {
            timeout_ms: TIMEOUT_MS as i32,
            expected,
            user: "User:ANONYMOUS".into(),
        };
        self.coordinate(request).await.map(|p| self.go_on_as(p)).is_ok()
    }

    /// Adds a partition to a transaction of version 1.
    async fn enlist(&mut self, number: Number, topic: &str, partition: PartitionKey) -> bool {
        if self.who.is_version_2 || !self.enlisted.insert(partition) {
            return true;
        }
        let mut partitions = Partitions::default();
        partitions.insert(topic, partition);
        let request = Request::Enlist {
            producer: self.producer,
            partitions,
            bumps_epoch: false,
        };
        let (wire, Producer { id, epoch }) = (&self.shared.wire, self.producer);
        let had_strays = wire.strays.exist(id, epoch);
        let is_enlisted = self.coordinate(request).await.is_ok();
        // The coordinator has had a reply to each marker of the previous transaction by now.
        let is_excused = had_strays || wire.cluster.call_faults.markers.exist(id, epoch);
        if self.enlisted.len() == 1 {
            self.shared.ledger.borrow_mut().transactions[number].is_excused = is_excused;
        }
        is_enlisted
    }

    /// Writes a transaction. False if something was not acknowledged.
    async fn write(&mut self, number: Number) -> bool {
        let shared = Rc::clone(&self.shared);
        let wire = &shared.wire;
        self.enlisted.clear();
        for _ in 0..=wire.below(3) {
            let partition = key(wire.below(u64::from(PARTITIONS)) as u32);
            if !self.produce(number, TOPIC_NAME, partition).await {
                return false;
            }
        }
        // The last values of an excused transaction would be anybody's guess.
        let is_excused = shared.ledger.borrow().transactions[number].is_excused;
        if !is_excused && wire.one_in(2) && !self.produce(number, TABLE_NAME, TABLE).await {
            return false;
        }
        wire.one_in(2) || self.commit_offset(number).await
    }

    async fn produce(&mut self, number: Number, topic: &str, partition: PartitionKey) -> bool {
        if !self.enlist(number, topic, partition).await {
            return false;
        }
        let (shared, wire) = (&self.shared, &self.shared.wire);
        let (records, first) = new_records(shared, Some(number), partition);
        let sequence = self.sequences.entry(partition).or_default();
        let batch = kafka_batch::build_transactional(&records, (self.producer.id, self.producer.epoch, *sequence));
        *sequence += records.len() as i32;
        // An impatient producer aborts while its batch is still being verified.
        let (attempts, patience_ms) = if wire.one_in(5) {
            (1, 40)
        } else {
            (ATTEMPTS, PATIENCE_MS)
        };
        for _ in 0..attempts {
            match send(
                shared,
                &self.who,
                (partition, &batch),
                first..first + records.len(),
                patience_ms,
            )
            .await
            {
                Some(is_acknowledged) => return is_acknowledged,
                None => wire.sleep(BACKOFF_MS).await,
            }
        }
        false
    }

    async fn commit_offset(&mut self, number: Number) -> bool {
        let partition = group_partition(&self.who.id);
        if !self.enlist(number, OFFSETS_TOPIC, partition).await {
            return false;
        }
        self.shared.ledger.borrow_mut().transactions[number].has_offset = true;
        let (wire, who, producer) = (&self.shared.wire, self.who.clone(), self.producer);
        let stray = wire.strays.add(producer.id, producer.epoch);
        let commit = move |member| {
            let (commit, stray) = (
                requests::commit_offset(member, who.clone(), producer, number),
                stray.clone(),
            );
            async move {
                let _stray = stray;
                commit.await
            }
        };
        for _ in 0..ATTEMPTS {
            if let Some(Ok(())) = wire.ask(To::Leader(partition), PATIENCE_MS, commit.clone()).await {
                return true;
            }
            wire.sleep(BACKOFF_MS).await;
        }
        false
    }

    /// Commits or aborts. False if that is refused.
    async fn end(&mut self, number: Number, commits: bool) -> bool {
        let shared = Rc::clone(&self.shared);
        let is_fenced = shared.initialized[self.client].get() > self.generation;
        shared.ledger.borrow_mut().transactions[number].may_commit = commits && !is_fenced;
        let request = Request::End {
            producer: self.producer,
            outcome: if commits { Outcome::Commit } else { Outcome::Abort },
            bumps_epoch: self.who.is_version_2,
        };
        match self.coordinate(request).await {
            Ok(producer) => {
                shared.check(|ledger| ledger.judge(number, commits, || "the response to EndTxn".into()));
                self.go_on_as(producer);
                true
            }
            Err(TransactionError::InvalidState) if self.who.is_version_2 => {
                shared.check(|ledger| ledger.judge(number, false, || "INVALID_TXN_STATE".into()));
                false
            }
            Err(_) => false,
        }
    }
}
