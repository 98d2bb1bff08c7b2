//! Producers, the exactly-once job, and a consumer of all they write. They speak version 2 of transactions.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    ops::Range,
    rc::Rc,
};

use bytes::Bytes;
use millrace_broker::{
    coordinator::groups::partition_of,
    shard::topics::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC},
};
use millrace_cluster::metadata::TopicImage;
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey,
    kafka_batch::{self, NewRecord},
};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        ApiRequest, EndTxnRequest, FetchRequest, FindCoordinatorRequest, InitProducerIdRequest, OffsetFetchRequest,
        txn_offset_commit::*,
    },
};
use uuid::Uuid;

use super::{
    EVENTS, INPUTS, JOB, OUTPUT, Place, STATE,
    ledger::{ConsumedLog, Contents, Ledger, WrittenRecord},
    places,
};
use crate::{
    exactly_once::{ConsumedRecord, unpack},
    requests::{self, FETCH, OFFSET_FETCH},
    wire::{To, Wire},
};

/// `transaction.timeout.ms`.
const TIMEOUT_MS: u64 = 700;
/// Attempts at a request, after which its producer starts again.
const ATTEMPTS: usize = 20;
/// Pause before a retry, ms.
const BACKOFF_MS: u64 = 15;
/// Transactional producers beside the job.
const PRODUCERS: u64 = 3;

pub(super) struct Clients {
    pub(super) wire: Rc<Wire>,
    /// The clients of a restored cluster go on with the ledger of the lost one.
    pub(super) ledger: Rc<RefCell<Ledger>>,
    /// The job deletes what it has read of its last two inputs, as Kafka Streams does.
    pub(super) deletes_input: Cell<bool>,
}

impl Clients {
    pub(super) fn new(wire: &Rc<Wire>, ledger: Rc<RefCell<Ledger>>) -> Rc<Self> {
        Rc::new(Self {
            wire: Rc::clone(wire),
            ledger,
            deletes_input: Cell::new(false),
        })
    }

    pub(super) fn start_all(self: &Rc<Self>) {
        (0..PRODUCERS).for_each(|index| self.wire.spawn(Rc::clone(self).write_transactions(index)));
        self.wire.spawn(Rc::clone(self).write_events());
        self.wire.spawn(Rc::clone(self).run_job());
    }

    pub(super) fn key(&self, (topic, partition): (&str, u32)) -> Option<PartitionKey> {
        Some(self.wire.cluster.image().topic(topic)?.key(partition))
    }

    fn is_open(&self) -> bool {
        !self.wire.is_closing.get()
    }

    /// A record for each key, and their numbers in the ledger.
    fn new_records(&self, transaction: usize, place: Place, keys: &[u64]) -> (Vec<NewRecord>, Range<usize>) {
        let all = &mut self.ledger.borrow_mut().records;
        let (first, mut records) = (all.len(), Vec::new());
        for &key in keys {
            let mut value = (all.len() as u64).to_le_bytes().to_vec();
            value.resize(
                8 + self.wire.below(if place == STATE { 1_500 } else { 200 }) as usize,
                7,
            );
            all.push(WrittenRecord {
                transaction,
                place,
                key,
                offset: None,
            });
            records.push(NewRecord {
                key: Some(Bytes::copy_from_slice(&key.to_le_bytes())),
                value: Some(value.into()),
                timestamp: self.wire.now(),
            });
        }
        (records, first..all.len())
    }

    /// Sends a batch with these records of the ledger once. `None` without a response.
    async fn send(
        &self,
        (place, id): (Place, Option<&str>),
        batch: &Bytes,
        numbers: Range<usize>,
    ) -> Option<Result<(), ResponseError>> {
        let key = self.key(place)?;
        let mut produce = requests::produce([(key, batch.clone())], 400);
        (produce.topic_data[0].name, produce.topic_data[0].topic_id) = (place.0.into(), Uuid::nil());
        produce.transactional_id = id.map(Into::into);
        // Version 12 adds the partition to the transaction (KIP-890).
        let response = self.wire.request(To::Leader(key), 12, &produce).await?;
        Some(requests::produced(&response, key).map(|base| {
            let records = &mut self.ledger.borrow_mut().records[numbers];
            (records.iter_mut().zip(0..)).for_each(|(written, delta)| written.offset = Some(base + delta));
        }))
    }

    /// Asks the coordinator of `id` in an internal topic once. A restored cluster creates that topic on demand.
    async fn ask<Q: ApiRequest>(&self, (topic, id): (&str, &str), version: i16, request: &Q) -> Option<Q::Response> {
        let key_of = |topic: &TopicImage| topic.key(partition_of(id, topic.partitions.len()));
        let key = self.wire.cluster.image().topic(topic).map(|topic| key_of(topic));
        if let Some(key) = key {
            return self.wire.request(To::Leader(key), version, request).await;
        }
        let find = FindCoordinatorRequest {
            key_type: i8::from(topic == TRANSACTIONS_TOPIC),
            coordinator_keys: vec![id.into()],
            ..Default::default()
        };
        self.wire.request(To::Node(self.wire.any_node()), 4, &find).await;
        None
    }

    /// As [`ask`](Self::ask), until the coordinator decides. `None` if it refuses, or does not decide soon.
    async fn coordinate<Q: ApiRequest>(
        &self,
        coordinator: (&str, &str),
        request: &Q,
        error_code: fn(&Q::Response) -> i16,
    ) -> Option<Q::Response> {
        for _ in 0..ATTEMPTS {
            if let Some(response) = self.ask(coordinator, 5, request).await {
                match requests::result(error_code(&response)) {
                    Ok(()) => return Some(response),
                    Err(error) if ends_transaction(error) => return None,
                    Err(_) => {}
                }
            }
            self.wire.sleep(BACKOFF_MS).await;
        }
        None
    }

    /// Writes records outside of transactions, and retries none.
    pub(super) async fn write_events(self: Rc<Self>) {
        while self.is_open() {
            let number = self.ledger.borrow_mut().begin();
            self.ledger.borrow_mut().transactions[number].may_commit = true;
            let (records, numbers) = self.new_records(number, EVENTS, &[0]);
            let batch = kafka_batch::build(&records, (-1, -1, -1));
            if self.send((EVENTS, None), &batch, numbers).await == Some(Ok(())) {
                self.ledger.borrow_mut().transactions[number].committed_ms = Some(self.wire.now());
            }
            self.wire.sleep(self.wire.below(50)).await;
        }
    }

    /// Writes transactions over several partitions, and aborts some.
    pub(super) async fn write_transactions(self: Rc<Self>, index: u64) {
        let (wire, id) = (&self.wire, format!("producer-{index}"));
        let write = async || {
            let mut producer = Producer::start(&self, &id).await?;
            while self.is_open() {
                let number = self.ledger.borrow_mut().begin();
                for _ in 0..2 + wire.below(2) {
                    let (place, keys) = (INPUTS[wire.below(3) as usize], &[0, 0][wire.below(2) as usize..]);
                    producer.produce(number, place, keys).await?;
                    wire.sleep(wire.below(30)).await;
                }
                if wire.one_in(2) {
                    producer.produce(number, STATE, &[index * 3 + wire.below(3)]).await?;
                }
                if wire.strikes(30) {
                    wire.sleep(wire.below(2 * TIMEOUT_MS)).await;
                }
                producer.end(number, !wire.one_in(4)).await?;
                wire.sleep(wire.below(40)).await;
            }
            Some(())
        };
        while self.is_open() && write().await.is_none() {}
    }

    /// Copies the inputs to the output. Each transaction has copies, a value of the state, and an offset.
    pub(super) async fn run_job(self: Rc<Self>) {
        let wire = &self.wire;
        let copy = async || {
            let (mut producer, mut positions) = (Producer::start(&self, JOB).await?, BTreeMap::new());
            for place in INPUTS {
                let earliest = || wire.cluster.log_start(self.key(place)?);
                positions.insert(place, self.offset(place).await?.or_else(earliest)?);
            }
            for (index, place) in INPUTS.into_iter().enumerate().cycle().take_while(|_| self.is_open()) {
                wire.sleep(1 + wire.below(10)).await;
                let (key, from) = (self.key(place)?, positions[&place]);
                let Some((found, next)) = self.fetch(key, from).await.filter(|(_, next)| *next > from) else {
                    continue;
                };
                let visible = found.iter().filter(|found| !found.is_aborted);
                let inputs = Vec::from_iter(visible.filter_map(|found| Some(found.value? as u64)));
                let (number, commits) = (self.ledger.borrow_mut().begin(), !wire.one_in(8));
                if !inputs.is_empty() {
                    producer.produce(number, OUTPUT, &inputs).await?;
                    producer.produce(number, STATE, &[100 + index as u64]).await?;
                }
                producer.commit_offset(place, next).await?;
                producer.end(number, commits).await?;
                if !commits {
                    continue;
                }
                positions.insert(place, next);
                if self.deletes_input.get() && index >= 2 && wire.one_in(3) {
                    let own = Rc::clone(wire);
                    wire.spawn(async move {
                        if requests::delete_records(&own, To::Leader(key), place, next)
                            .await
                            .is_some()
                        {
                            own.cluster.count("deletions of records");
                        }
                    });
                }
            }
            Some(())
        };
        while self.is_open() && copy().await.is_none() {
            wire.sleep(BACKOFF_MS).await;
        }
    }

    /// The job's stable offset, if it has one. `None` unless the coordinator tells.
    pub(super) async fn offset(&self, (topic, partition): Place) -> Option<Option<Offset>> {
        let fetch = OffsetFetchRequest {
            require_stable: true,
            ..requests::fetch_offsets(JOB, &[topic], partition)
        };
        let response = self.ask((OFFSETS_TOPIC, JOB), OFFSET_FETCH, &fetch).await?;
        let offset = requests::offset_of(&response, topic)?.committed_offset;
        Some((offset >= 0).then_some(Offset(offset)))
    }

    /// Fetches once from the leader with `read_committed`. Returns the records and the next offset.
    async fn fetch(&self, key: PartitionKey, from: Offset) -> Option<(Vec<ConsumedRecord>, Offset)> {
        let fetch = FetchRequest {
            isolation_level: 1,
            ..requests::fetch(key, LeaderEpoch::NONE, from, 30_000)
        };
        let to = To::Node(self.wire.cluster.leader_of(key)?);
        let data = requests::fetched(self.wire.request(to, FETCH, &fetch).await?)?;
        (data.error_code == 0).then(|| unpack(&data, from))
    }

    /// The offsets that the leader of a partition has, once it serves.
    pub(super) async fn range(&self, key: PartitionKey) -> Range<Offset> {
        let cluster = &self.wire.cluster;
        let known = || {
            let slot = cluster.leader(key)?.replication.slot(&key)?;
            Some(cluster.log_start(key)?..slot.partition.status().log_end)
        };
        loop {
            if let Some(start) = cluster.log_start(key)
                && self.fetch(key, start).await.is_some()
                && let Some(range) = known()
            {
                return range;
            }
            self.wire.sleep(BACKOFF_MS).await;
        }
    }

    /// Reads all partitions to their ends, so it waits for open transactions. The topics' names end in `suffix`.
    pub(super) async fn read_logs(&self, suffix: &str) -> BTreeMap<Place, ConsumedLog> {
        let mut logs = BTreeMap::new();
        for place in places() {
            let key = self
                .key((&format!("{}{suffix}", place.0), place.1))
                .expect("the topic exists");
            let Range { start, end } = self.range(key).await;
            let (mut records, mut position) = (Vec::new(), start);
            while position < end {
                if let Some((found, next)) = self.fetch(key, position).await {
                    records.extend(found);
                    position = next;
                }
                self.wire.sleep(1).await;
            }
            logs.insert(place, ConsumedLog { start, end, records });
        }
        logs
    }

    /// Reads all records, and the job's offsets.
    pub(super) async fn read(&self) -> Contents {
        let (logs, mut offsets) = (self.read_logs("").await, BTreeMap::new());
        for place in INPUTS {
            let offset = loop {
                match self.offset(place).await {
                    Some(offset) => break offset,
                    None => self.wire.sleep(BACKOFF_MS).await,
                }
            };
            offsets.extend(offset.map(|offset| (place, offset)));
        }
        Contents { logs, offsets }
    }
}

fn ends_transaction(error: ResponseError) -> bool {
    use ResponseError::*;
    matches!(
        error,
        InvalidProducerEpoch | InvalidProducerIdMapping | InvalidTxnState | ProducerFenced | TransactionAbortable
    )
}

/// One process of a transactional producer. After any `None` a new one has to fence it.
struct Producer<'a> {
    clients: &'a Clients,
    id: &'a str,
    producer_id: i64,
    epoch: i16,
    sequences: BTreeMap<Place, i32>,
}

impl<'a> Producer<'a> {
    async fn start(clients: &'a Clients, id: &'a str) -> Option<Self> {
        let request = InitProducerIdRequest {
            transactional_id: Some(id.into()),
            transaction_timeout_ms: TIMEOUT_MS as i32,
            producer_id: -1,
            producer_epoch: -1,
        };
        let response = (clients.coordinate((TRANSACTIONS_TOPIC, id), &request, |r| r.error_code)).await?;
        Some(Self {
            clients,
            id,
            producer_id: response.producer_id,
            epoch: response.producer_epoch,
            sequences: BTreeMap::new(),
        })
    }

    async fn produce(&mut self, transaction: usize, place: Place, keys: &[u64]) -> Option<()> {
        let (records, numbers) = self.clients.new_records(transaction, place, keys);
        let sequence = self.sequences.entry(place).or_default();
        let batch = kafka_batch::build_transactional(&records, (self.producer_id, self.epoch, *sequence));
        *sequence += records.len() as i32;
        for _ in 0..ATTEMPTS {
            match self.clients.send((place, Some(self.id)), &batch, numbers.clone()).await {
                Some(Ok(())) => return Some(()),
                Some(Err(error)) if ends_transaction(error) => break,
                _ => self.clients.wire.sleep(BACKOFF_MS).await,
            }
        }
        None
    }

    async fn commit_offset(&self, (topic, partition): Place, offset: Offset) -> Option<()> {
        let partitions = vec![TxnOffsetCommitRequestPartition {
            partition_index: partition as i32,
            committed_offset: offset.0,
            ..Default::default()
        }];
        let commit = TxnOffsetCommitRequest {
            transactional_id: self.id.into(),
            group_id: self.id.into(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            generation_id_or_member_epoch: -1,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: topic.into(),
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        };
        let error_code = |response: &TxnOffsetCommitResponse| response.topics[0].partitions[0].error_code;
        (self
            .clients
            .coordinate((OFFSETS_TOPIC, self.id), &commit, error_code)
            .await)
            .map(drop)
    }

    async fn end(&mut self, transaction: usize, commits: bool) -> Option<()> {
        let clients = self.clients;
        clients.ledger.borrow_mut().transactions[transaction].may_commit = commits;
        let request = EndTxnRequest {
            transactional_id: self.id.into(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            committed: commits,
        };
        let response = (clients.coordinate((TRANSACTIONS_TOPIC, self.id), &request, |r| r.error_code)).await?;
        clients.ledger.borrow_mut().transactions[transaction].committed_ms = commits.then(|| clients.wire.now());
        (self.producer_id, self.epoch) = (response.producer_id, response.producer_epoch);
        self.sequences.clear();
        Some(())
    }
}
