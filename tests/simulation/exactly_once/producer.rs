//! Producers: transactional ones of both protocol versions, and an idempotent one.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use bytes::Bytes;
use millrace_cluster::transaction::Producer;
use millrace_engine::{
    PartitionKey,
    host::Host,
    kafka_batch::{self, NewRecord},
};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        AddOffsetsToTxnRequest, ApiRequest, EndTxnRequest, InitProducerIdRequest, add_partitions_to_txn::*,
        txn_offset_commit::*,
    },
};
use uuid::Uuid;

use super::{
    ClientsShared, Identity, OFFSETS, TABLE, coordinator_partition, group_partition, identity,
    ledger::{Number, WrittenRecord},
};
use crate::{
    node::{PARTITIONS, TABLE_NAME, TOPIC_NAME, key},
    requests,
    wire::{PATIENCE_MS, To},
};

/// `transaction.timeout.ms`.
const TIMEOUT_MS: u64 = 700;
/// Attempts at a write, after which its transaction is aborted.
const ATTEMPTS: usize = 6;
/// Pause before a retry, ms.
const BACKOFF_MS: u64 = 15;
/// Part of the message for a batch that meets an earlier transaction of its producer.
const STILL_OPEN: &str = "commit or abort the transaction first";

fn topic_name(partition: PartitionKey) -> &'static str {
    if partition == TABLE { TABLE_NAME } else { TOPIC_NAME }
}

/// The records of a batch, which the ledger has from here on, and the index of the first.
fn new_records(
    shared: &ClientsShared,
    transaction: Option<Number>,
    partition: PartitionKey,
) -> (Vec<NewRecord>, usize) {
    let (wire, mut ledger) = (&shared.wire, shared.ledger.borrow_mut());
    let first = ledger.records.len();
    let records = (first..=first + wire.below(2) as usize).map(|value| {
        // Keys fall out of use, so that no later value hides a lost tombstone.
        let key = value as u64 / 40 + wire.below(6);
        let is_tombstone = partition == TABLE && wire.one_in(3);
        ledger.records.push(WrittenRecord {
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
    shared: &ClientsShared,
    who: &Identity,
    (partition, batch): (PartitionKey, &Bytes),
    values: std::ops::Range<usize>,
    patience_ms: u64,
) -> Option<bool> {
    let cluster = &shared.wire.cluster;
    let mut produce = requests::produce([(partition, batch.clone())], 400);
    (produce.topic_data[0].name, produce.topic_data[0].topic_id) = (topic_name(partition).into(), Uuid::nil());
    let is_transactional = shared.ledger.borrow().records[values.start].transaction.is_some();
    produce.transactional_id = is_transactional.then(|| (*who.id).into());
    let leadership =
        || (cluster.image().partition(&partition.topic, partition.partition)).map(|p| (p.leader, p.leader_epoch));
    let (before, route) = (leadership(), To::Leader(partition).repeatedly().within(patience_ms));
    // Version 12 adds the partition to the transaction (KIP-890).
    let version = if who.is_version_2 { 12 } else { 11 };
    let (node, response) = shared.wire.request_at(route, version, &produce).await?;
    // The coordinator admits an epoch only when the markers of earlier ones are committed, and only a
    // deposed leader can lack those.
    if let Some(message) = &response.responses[0].partition_responses[0].error_message
        && message.contains(STILL_OPEN)
        && cluster.leader_of(partition) == Some(node)
        && leadership() == before
    {
        cluster.violate(format!("hanging transaction of {} on {partition}: {message}", who.id));
    }
    use ResponseError::{InvalidProducerEpoch, InvalidProducerIdMapping, InvalidTxnState, TransactionAbortable};
    match requests::produced(&response, partition) {
        Ok(base) => {
            for (delta, value) in (0..).zip(values) {
                shared.check(|ledger| ledger.place(value, base + delta));
            }
            Some(true)
        }
        Err(InvalidProducerEpoch | InvalidProducerIdMapping | InvalidTxnState | TransactionAbortable) => Some(false),
        Err(_) => None,
    }
}

/// Writes plain records to the compacted topic, each until it is acknowledged.
pub(super) async fn write_plainly(shared: Rc<ClientsShared>) {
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
    shared: Rc<ClientsShared>,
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
pub(super) fn start(shared: &Rc<ClientsShared>, client: usize, generation: u64, delay_ms: u64) {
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

    /// The version of EndTxn and TxnOffsetCommit that belongs to the producer's protocol.
    fn version(&self) -> i16 {
        if self.who.is_version_2 { 5 } else { 4 }
    }

    fn be_replaced(&mut self, delay_ms: u64) {
        if !std::mem::replace(&mut self.has_successor, true) && !self.shared.wire.is_closing.get() {
            start(&self.shared, self.client, self.generation + 1, delay_ms);
        }
    }

    /// Asks the coordinator until it decides.
    async fn coordinate<Q: ApiRequest>(
        &self,
        (request, version): (Q, i16),
        error_code: fn(&Q::Response) -> i16,
    ) -> Result<Q::Response, ResponseError> {
        use ResponseError::{ConcurrentTransactions, CoordinatorLoadInProgress, NotCoordinator};
        let wire = &self.shared.wire;
        let stray = (Q::KEY == EndTxnRequest::KEY).then(|| wire.strays.add(self.producer.id, self.producer.epoch));
        let route = To::Leader(coordinator_partition(&self.who.id))
            .repeatedly()
            .holding(stray);
        loop {
            if let Some(response) = wire.request(route.clone(), version, &request).await {
                match requests::result(error_code(&response)) {
                    Err(NotCoordinator | CoordinatorLoadInProgress | ConcurrentTransactions) => {}
                    result => return result.map(|()| response),
                }
            }
            wire.sleep(BACKOFF_MS).await;
        }
    }

    fn go_on_as(&mut self, producer: Producer) {
        if std::mem::replace(&mut self.producer, producer) != producer {
            self.sequences.clear();
        }
    }

    async fn initialize(&mut self, expected: Option<Producer>) -> bool {
        let expected = expected.unwrap_or(Producer { id: -1, epoch: -1 });
        let request = InitProducerIdRequest {
            transactional_id: Some((*self.who.id).into()),
            transaction_timeout_ms: TIMEOUT_MS as i32,
            producer_id: expected.id,
            producer_epoch: expected.epoch,
        };
        let Ok(response) = self.coordinate((request, 5), |response| response.error_code).await else {
            return false;
        };
        self.go_on_as(Producer {
            id: response.producer_id,
            epoch: response.producer_epoch,
        });
        true
    }

    /// Adds a partition to a transaction of version 1.
    async fn enlist(&mut self, number: Number, partition: PartitionKey) -> bool {
        if self.who.is_version_2 || !self.enlisted.insert(partition) {
            return true;
        }
        let (wire, Producer { id, epoch }) = (&self.shared.wire, self.producer);
        let had_strays = wire.strays.exist(id, epoch);
        let is_enlisted = if partition.topic == OFFSETS {
            let request = AddOffsetsToTxnRequest {
                transactional_id: (*self.who.id).into(),
                producer_id: id,
                producer_epoch: epoch,
                group_id: (*self.who.id).into(),
            };
            self.coordinate((request, 3), |response| response.error_code)
                .await
                .is_ok()
        } else {
            let request = AddPartitionsToTxnRequest {
                transactional_id: (*self.who.id).into(),
                producer_id: id,
                producer_epoch: epoch,
                topics: vec![AddPartitionsToTxnTopic {
                    name: topic_name(partition).into(),
                    partitions: vec![partition.partition as i32],
                }],
            };
            let error_code = |response: &AddPartitionsToTxnResponse| {
                response.results[0].results_by_partition[0].partition_error_code
            };
            self.coordinate((request, 3), error_code).await.is_ok()
        };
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
            if !self.produce(number, partition).await {
                return false;
            }
        }
        // The last values of an excused transaction would be anybody's guess.
        let is_excused = shared.ledger.borrow().transactions[number].is_excused;
        if !is_excused && wire.one_in(2) && !self.produce(number, TABLE).await {
            return false;
        }
        wire.one_in(2) || self.commit_offset(number).await
    }

    async fn produce(&mut self, number: Number, partition: PartitionKey) -> bool {
        if !self.enlist(number, partition).await {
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
        if !self.enlist(number, partition).await {
            return false;
        }
        self.shared.ledger.borrow_mut().transactions[number].has_offset = true;
        let (wire, producer) = (&self.shared.wire, self.producer);
        let partitions = vec![TxnOffsetCommitRequestPartition {
            committed_offset: number as i64,
            ..Default::default()
        }];
        let commit = TxnOffsetCommitRequest {
            transactional_id: (*self.who.id).into(),
            group_id: (*self.who.id).into(),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            generation_id_or_member_epoch: -1,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: TOPIC_NAME.into(),
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        };
        let route = To::Leader(partition)
            .repeatedly()
            .holding(Some(wire.strays.add(producer.id, producer.epoch)));
        for _ in 0..ATTEMPTS {
            let response = wire.request(route.clone(), self.version(), &commit).await;
            if response.is_some_and(|response| response.topics[0].partitions[0].error_code == 0) {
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
        let request = EndTxnRequest {
            transactional_id: (*self.who.id).into(),
            producer_id: self.producer.id,
            producer_epoch: self.producer.epoch,
            committed: commits,
        };
        match self
            .coordinate((request, self.version()), |response| response.error_code)
            .await
        {
            Ok(response) => {
                shared.check(|ledger| ledger.judge(number, commits, || "the response to EndTxn".into()));
                if self.who.is_version_2 {
                    self.go_on_as(Producer {
                        id: response.producer_id,
                        epoch: response.producer_epoch,
                    });
                }
                true
            }
            Err(ResponseError::InvalidTxnState) if self.who.is_version_2 => {
                shared.check(|ledger| ledger.judge(number, false, || "INVALID_TXN_STATE".into()));
                false
            }
            Err(_) => false,
        }
    }
}
