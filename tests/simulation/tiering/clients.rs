//! The clients of `history.rs`, and what they know.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
};

use bytes::Bytes;
use millrace_engine::{
    Offset, PartitionKey,
    kafka_batch::{self, NewRecord},
};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{fetch::PartitionData, list_offsets::*},
};
use millrace_records::Record;

use super::{history::TRIMMED, objects};
use crate::{
    clients::records,
    node::TOPIC_NAME,
    requests::{self, FETCH, PRODUCE},
    wire::{To, Wire},
};

/// The timestamp with which ListOffsets asks for the log start offset.
const EARLIEST: i64 = -2;
/// Records at the end of a partition that are not deleted, so that the latest batches can be retried.
const UNTRIMMED: i64 = 10;

pub(super) fn is_out_of_range(data: &PartitionData) -> bool {
    requests::result(data.error_code) == Err(ResponseError::OffsetOutOfRange)
}

pub(super) fn number(bytes: &Bytes) -> u64 {
    u64::from_le_bytes(*bytes.first_chunk().expect("it begins with its number"))
}

/// A record whose value begins with a number.
pub(super) fn record(wire: &Wire, value: u64) -> NewRecord {
    let mut bytes = value.to_le_bytes().to_vec();
    let most = if wire.one_in(12) { 9_000 } else { 900 };
    bytes.resize(8 + wire.below(most) as usize, 7);
    NewRecord {
        key: None,
        value: Some(bytes.into()),
        timestamp: wire.now(),
    }
}

/// Sends a batch once.
pub(super) async fn send(wire: &Wire, key: PartitionKey, batch: &Bytes) -> Option<Result<Offset, ResponseError>> {
    let request = requests::produce([(key, batch.clone())], 400);
    Some(requests::produced(
        &wire.request(To::Leader(key), PRODUCE, &request).await?,
        key,
    ))
}

/// The clients of one partition.
pub(super) struct Clients {
    pub(super) wire: Rc<Wire>,
    pub(super) key: PartitionKey,
    /// Value and timestamp of the records that were acknowledged.
    pub(super) known: RefCell<BTreeMap<Offset, (u64, i64)>>,
    /// Unclean elections may take the records that are not uploaded.
    pub(super) is_fragile: Cell<bool>,
    /// Records that are written once have old timestamps.
    pub(super) is_backfilled: Cell<bool>,
}

impl Clients {
    pub(super) fn new(wire: &Rc<Wire>, key: PartitionKey) -> Rc<Self> {
        Rc::new(Self {
            wire: Rc::clone(wire),
            key,
            known: RefCell::default(),
            is_fragile: Cell::new(false),
            is_backfilled: Cell::new(false),
        })
    }

    /// The offset after the last acknowledged one.
    pub(super) fn end(&self) -> Offset {
        (self.known.borrow().last_key_value()).map_or(Offset(0), |(offset, _)| *offset + 1)
    }

    fn violate(&self, text: String) {
        self.wire.cluster.violate(format!("{}: {text}", self.key));
    }

    /// Sends a batch of an idempotent producer until it is acknowledged. It must get this offset.
    pub(super) async fn deliver(&self, batch: &Bytes, offset: Offset) {
        loop {
            match send(&self.wire, self.key, batch).await {
                Some(Ok(stored)) if stored == offset => return,
                Some(Ok(stored)) => return self.violate(format!("the batch of offset {offset} is stored at {stored}")),
                Some(Err(error @ (ResponseError::OutOfOrderSequenceNumber | ResponseError::UnknownProducerId))) => {
                    return self.violate(format!("the batch of offset {offset} is refused with {error:?}"));
                }
                _ => self.wire.sleep(15).await,
            }
        }
    }

    /// Appends the next records as an idempotent producer, when no other batch is on its way. So each record's
    /// value is its offset. Returns the batch and its offset.
    pub(super) async fn append(&self, producer: i64, sequence: &mut i32) -> (Bytes, Offset) {
        let (wire, base) = (&self.wire, self.end());
        let offsets = base.0..base.0 + 1 + wire.below(3) as i64;
        let batch = Vec::from_iter(offsets.clone().map(|offset| record(wire, offset as u64)));
        let (bytes, time) = (kafka_batch::build(&batch, (producer, 0, *sequence)), wire.now());
        self.deliver(&bytes, base).await;
        *sequence += batch.len() as i32;
        (self.known.borrow_mut()).extend(offsets.map(|offset| (Offset(offset), (offset as u64, time))));
        (bytes, base)
    }

    /// Two idempotent producers take turns. One writes rarely, and retries its last batch long after that is
    /// uploaded.
    pub(super) async fn write_once_each(self: Rc<Self>) {
        let (wire, mut sequences, mut old) = (&self.wire, [0; 2], None::<(Bytes, Offset)>);
        while !wire.is_closing.get() {
            if old.is_none() || wire.one_in(150) {
                old = Some(self.append(2, &mut sequences[1]).await);
            }
            self.append(1, &mut sequences[0]).await;
            // A replica may forget a producer whose records are all deleted.
            if let Some((batch, offset)) = old.as_ref().filter(|_| wire.one_in(4))
                && self.key != TRIMMED
            {
                self.deliver(batch, *offset).await;
                let leader = wire.cluster.leader_of(self.key);
                if leader.and_then(|node| wire.cluster.local_start(node, self.key)) > Some(*offset) {
                    wire.cluster.count("retries of remote batches");
                }
            }
            wire.sleep(wire.below(40)).await;
        }
    }

    /// Writes a record once, with a value that no other has.
    pub(super) async fn write(&self) -> Option<Offset> {
        let value = self.wire.below(1 << 60);
        let time = self.wire.now();
        let mut batch = [record(&self.wire, value)];
        // Retention must count from `time` all the same.
        if self.is_backfilled.get() {
            batch[0].timestamp -= 86_400_000;
        }
        let offset = send(&self.wire, self.key, &kafka_batch::build(&batch, (-1, -1, -1)))
            .await?
            .ok()?;
        if self.known.borrow_mut().insert(offset, (value, time)).is_some() && !self.is_fragile.get() {
            self.violate(format!("offset {offset} is acknowledged twice"));
        }
        Some(offset)
    }

    pub(super) async fn keep_writing(self: Rc<Self>) {
        while !self.wire.is_closing.get() {
            self.write().await;
            self.wire.sleep(self.wire.below(40)).await;
        }
    }

    /// Writes values and tombstones. Keys fall out of use, so that no later value hides a lost tombstone.
    pub(super) async fn write_table(self: Rc<Self>) {
        let wire = &self.wire;
        for value in (0..).take_while(|_| !wire.is_closing.get()) {
            let mut record = record(wire, value);
            record.key = Some(Bytes::copy_from_slice(&(value / 10 + wire.below(6)).to_le_bytes()));
            record.value.take_if(|_| wire.one_in(3));
            send(wire, self.key, &kafka_batch::build(&[record], (-1, -1, -1))).await;
            wire.sleep(wire.below(30)).await;
        }
    }

    /// Deletes a few records, or nearly all, now and then.
    pub(super) async fn trim(self: Rc<Self>) {
        let wire = &self.wire;
        while !wire.is_closing.get() {
            let from = wire.cluster.deletable(self.key);
            let most = (self.end().0 - from.0 - UNTRIMMED).max(0) as u64;
            let to = from + (1 + wire.below(most.max(1))).min(most) as i64;
            let partition = (TOPIC_NAME, self.key.partition);
            if to > from
                && requests::delete_records(wire, To::Leader(self.key), partition, to)
                    .await
                    .is_some()
            {
                wire.cluster.count("deletions of records");
                let start = self.look_up(EARLIEST).await;
                if start.is_some_and(|start| start != to) {
                    self.violate(format!("it starts at {start:?} after a deletion below {to}"));
                }
            }
            wire.sleep(wire.below(1_200)).await;
        }
    }

    /// Asks the leader for the first offset with this timestamp or a later one.
    async fn look_up(&self, timestamp: i64) -> Option<Offset> {
        let (image, key) = (self.wire.cluster.image(), self.key);
        let partitions = vec![ListOffsetsPartition {
            partition_index: key.partition as i32,
            current_leader_epoch: image.partition(&key.topic, key.partition)?.leader_epoch.0,
            timestamp,
        }];
        let name = image.topic_by_id(&key.topic)?.name.as_str().into();
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics: vec![ListOffsetsTopic { name, partitions }],
            ..Default::default()
        };
        let mut response = self.wire.request(To::Leader(key).within(1_000), 7, &request).await?;
        let found = response.topics.pop()?.partitions.pop()?;
        (found.error_code == 0).then_some(Offset(found.offset))
    }

    /// Looks up the times of old records, in a partition all of whose records are known.
    pub(super) async fn search(self: Rc<Self>) {
        let wire = &self.wire;
        while !wire.is_closing.get() {
            wire.sleep(wire.below(200)).await;
            let chosen = Offset(wire.below(self.end().0 as u64 + 1) as i64);
            let Some((_, time)) = self.known.borrow().get(&chosen).copied() else {
                continue;
            };
            let first = (self.known.borrow().iter()).find_map(|(offset, (_, at))| (*at >= time).then_some(*offset));
            let first = first.expect("the chosen one has that time");
            match self.look_up(time).await {
                Some(found) if found < first || found > first.max(wire.cluster.deletable(self.key)) => {
                    self.violate(format!("the time of offset {first} is found at {found}"));
                }
                Some(_) => wire.cluster.count("searches by time"),
                None => {}
            }
        }
    }

    /// Fetches once from a node, and checks the response. Returns the next offset, unless there is an error.
    pub(super) async fn read(&self, node: usize, from: Offset) -> Option<Offset> {
        let (wire, cluster, key) = (&self.wire, &self.wire.cluster, self.key);
        let epoch = cluster.image().partition(&key.topic, key.partition)?.leader_epoch;
        let leads = cluster.leader_of(key) == Some(node);
        // What is sure before the request: of a fragile partition, only what is uploaded.
        let uploaded = (self.is_fragile.get()).then(|| objects::uploaded(cluster, key, from..from + 100));
        let exists = (uploaded.as_ref()).map_or(from < self.end(), |uploaded| uploaded.contains_key(&from));
        let mut fetch = requests::fetch(key, epoch, from, 1 + wire.below(30_000) as i32);
        (fetch.min_bytes, fetch.max_wait_ms) = (1, wire.below(2) as i32 * 200);
        fetch.isolation_level = wire.below(2) as i8;
        let data = requests::fetched(wire.request(To::Node(node), FETCH, &fetch).await?)?;
        if exists && is_out_of_range(&data) && from >= cluster.deletable(key) {
            self.violate(format!("offset {from} is out of range on node {node}: {data:?}"));
        }
        requests::result(data.error_code).ok()?;
        // A follower may not know the catalog yet. Clients seek by the start that the leader tells.
        if leads && Offset(data.log_start_offset) > cluster.deletable(key) {
            self.violate(format!("node {node} says that it starts at {}", data.log_start_offset));
        }
        let value_of = |record: &Record| number(record.value.as_ref().expect("all have one"));
        let mut next = from;
        for (offset, value) in records(data.records?).into_iter().filter(|(offset, _)| *offset >= from) {
            let expected = match &uploaded {
                Some(uploaded) => uploaded.get(&offset).map(value_of),
                None => self.known.borrow().get(&offset).map(|(value, _)| *value),
            };
            if offset != next {
                self.violate(format!("node {node} skips from {next} to {offset}"));
            } else if expected.is_some_and(|expected| expected != value) {
                self.violate(format!(
                    "record {offset} was {expected:?}, and is {value} on node {node}"
                ));
            }
            next = offset + 1;
        }
        cluster.note_read(node, key, from..next);
        Some(next)
    }

    /// Reads on from any offset, on any replica. Only the leader of a fragile partition has no stale records.
    pub(super) async fn browse(self: Rc<Self>) {
        let (wire, mut position) = (&self.wire, Offset(0));
        while !wire.is_closing.get() {
            let leader = wire
                .cluster
                .leader_of(self.key)
                .filter(|_| self.is_fragile.get() || wire.one_in(2));
            if let Some(node) = leader.or_else(|| (!self.is_fragile.get()).then(|| wire.any_node())) {
                position = self.read(node, position).await.unwrap_or(position);
            }
            if wire.one_in(3) {
                position = Offset(wire.below(self.end().0 as u64 + 1) as i64);
            }
            wire.sleep(1 + wire.below(60)).await;
        }
    }

    /// Reads all records below `end` that may not be deleted from one node.
    pub(super) async fn scan(&self, node: usize, end: Offset) {
        let mut position = Offset(0);
        loop {
            position = position.max(self.wire.cluster.deletable(self.key));
            if position >= end {
                return;
            }
            position = self.read(node, position).await.unwrap_or(position);
            self.wire.sleep(1).await;
        }
    }
}
