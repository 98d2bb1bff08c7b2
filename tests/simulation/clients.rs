//! Producers and consumers of the plain topic, and what they know of its records. They send many requests
//! at once, also to nodes that do not lead.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    net::Ipv4Addr,
    ops::Range,
    rc::Rc,
};

use bytes::Bytes;
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey,
    host::Host,
    kafka_batch::{self, NewRecord},
};
use millrace_net::kafka::{errors::ResponseError, messages::list_offsets::*};
use uuid::Uuid;

use crate::{
    admin::SCRATCH,
    connection::Connection,
    logs,
    node::PARTITIONS,
    requests::{self, FETCH, PRODUCE},
    wire::{To, Wire},
};

pub(crate) const PLAIN: Uuid = Uuid::from_u128(6);
pub(crate) const PLAIN_NAME: &str = "plain";
/// The address of a client that ACLs deny the plain topic.
pub(crate) const INTRUDER_IP: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 66);
/// Each batch takes its values from a block of so many numbers.
pub(crate) const VALUES_PER_BATCH: u64 = 3;
/// What follows the number in a record's value, at least eight times.
pub(crate) const FILLING: u8 = 7;
/// Time that a broker has for an acknowledgement, ms.
const TIMEOUT_MS: i32 = 400;

pub(crate) fn plain(partition: u32) -> PartitionKey {
    PartitionKey {
        topic: PLAIN,
        partition,
    }
}

/// The records of a partition, as clients know them.
#[derive(Default)]
pub(crate) struct Known {
    /// Values by offset, of records that were acknowledged or read.
    pub(crate) values: BTreeMap<Offset, u64>,
    /// Records that were acknowledged with `acks=1`. Several may have had one offset.
    pub(crate) acked_alone: Vec<(Offset, u64)>,
    /// The highest log start offset that a client has asked for.
    pub(crate) deleted_below: Offset,
    /// The highest log start offset that a broker has confirmed.
    pub(crate) confirmed_start: Offset,
    /// Where the consumer reads next.
    position: Offset,
    /// Latest leader epoch that the consumer has heard of.
    epoch: LeaderEpoch,
}

pub(crate) struct Clients {
    pub(crate) partitions: Vec<RefCell<Known>>,
    /// Records that were acknowledged.
    pub(crate) acknowledged: Cell<usize>,
    wire: Rc<Wire>,
    next_value: Cell<u64>,
}

/// The records of whole batches: offset and value.
pub(crate) fn records(batches: Bytes) -> Vec<(Offset, u64)> {
    let number = |value: Bytes| u64::from_le_bytes(*value.first_chunk().expect("it begins with its number"));
    let records = logs::records(batches).into_iter();
    (records.map(|(offset, record)| (offset, number(record.value.expect("all have one"))))).collect()
}

impl Clients {
    pub(crate) fn new(wire: &Rc<Wire>) -> Rc<Self> {
        Rc::new(Self {
            partitions: (0..PARTITIONS).map(|_| RefCell::default()).collect(),
            acknowledged: Cell::new(0),
            wire: Rc::clone(wire),
            next_value: Cell::new(0),
        })
    }

    /// Begins one request.
    pub(crate) fn act(self: &Rc<Self>) {
        let (wire, clients) = (&self.wire, Rc::clone(self));
        let key = plain(wire.below(u64::from(PARTITIONS)) as u32);
        let leader = wire.cluster.leader_of(key).filter(|_| wire.one_in(2));
        let node = leader.unwrap_or_else(|| wire.any_node());
        match wire.below(100) {
            0..=49 => wire.host.spawn(async move { clients.produce(node, key).await }),
            50..=84 => wire.host.spawn(async move { _ = clients.consume(node, key).await }),
            85..=94 => wire
                .host
                .spawn(async move { _ = clients.look_up_ends(node, key).await }),
            95 if wire.one_in(2) => wire
                .host
                .spawn(async move { _ = clients.delete_records(node, key).await }),
            96 if wire.cluster.plan.has_acls => wire.host.spawn(async move { _ = clients.intrude(node, key).await }),
            _ => wire.host.spawn(async move { _ = clients.use_scratch(node).await }),
        }
    }

    fn known(&self, key: PartitionKey) -> std::cell::RefMut<'_, Known> {
        self.partitions[key.partition as usize].borrow_mut()
    }

    fn violate(&self, text: String) {
        self.wire.cluster.violate(text);
    }

    /// Notes a record that was acknowledged or read. An offset has one value for ever.
    fn note(&self, key: PartitionKey, offset: Offset, value: u64) {
        if let Some(other) = self
            .known(key)
            .values
            .insert(offset, value)
            .filter(|other| *other != value)
        {
            self.violate(format!("record {offset} of {key} was {other}, and now it is {value}"));
        }
    }

    /// Some requests have a batch for another partition, too.
    async fn produce(&self, node: usize, key: PartitionKey) {
        let other = plain(self.wire.below(u64::from(PARTITIONS)) as u32);
        let keys = [key]
            .into_iter()
            .chain((other != key && self.wire.one_in(3)).then_some(other));
        let batches: Vec<_> = keys.map(|key| (key, self.batch())).collect();
        let mut request = requests::produce(
            batches.iter().map(|(key, (_, bytes))| (*key, bytes.clone())),
            TIMEOUT_MS,
        );
        if self.wire.cluster.plan.has_acks_one && self.wire.one_in(4) {
            request.acks = 1;
        }
        let Some(response) = self.wire.exchange(node, PRODUCE, &request).await else {
            return;
        };
        for (key, (values, _)) in batches {
            let Ok(base) = requests::produced(&response, key) else {
                continue;
            };
            for (delta, value) in (0..).zip(values) {
                self.acknowledged.update(|count| count + 1);
                if request.acks == 1 {
                    self.known(key).acked_alone.push((base + delta, value));
                } else {
                    self.note(key, base + delta, value);
                }
            }
        }
    }

    /// A batch, and the values of its records.
    fn batch(&self) -> (Range<u64>, Bytes) {
        let (wire, first) = (&self.wire, self.next_value.get());
        self.next_value.set(first + VALUES_PER_BATCH);
        let record = |value: u64| {
            let mut bytes = value.to_le_bytes().to_vec();
            let most = if wire.one_in(10) { 9_000 } else { 300 };
            bytes.resize(16 + wire.below(most) as usize, FILLING);
            NewRecord {
                key: None,
                value: Some(bytes.into()),
                timestamp: wire.now(),
            }
        };
        let values = first..first + 1 + wire.below(VALUES_PER_BATCH);
        let records: Vec<NewRecord> = values.clone().map(record).collect();
        (values, kafka_batch::build(&records, (-1, -1, -1)))
    }

    /// Reads on from a leader or a follower, and now and then from an earlier offset. A node that knows only
    /// an earlier leader than the consumer refuses (KIP-320).
    async fn consume(&self, node: usize, key: PartitionKey) -> Option<()> {
        let member = self.wire.cluster.serving(node)?;
        let (epoch, from) = {
            let mut known = self.known(key);
            known.epoch = known.epoch.max(logs::leader_epoch(&member, key));
            // Only earlier offsets are read from the store.
            let odds = if self.wire.cluster.plan.has_store { 3 } else { 8 };
            let earlier = self
                .wire
                .one_in(odds)
                .then(|| self.wire.below(known.position.0 as u64) as i64);
            (known.epoch, earlier.map_or(known.position, Offset))
        };
        let request = requests::fetch(key, epoch, from, 20_000);
        let data = requests::fetched(self.wire.exchange(node, FETCH, &request).await?)?;
        let mut position = from;
        match requests::result(data.error_code) {
            Ok(()) => {
                for (offset, value) in records(data.records?).into_iter().filter(|(offset, _)| *offset >= from) {
                    if offset != position {
                        self.violate(format!(
                            "node {node} skips the records of {key} from {position} to {offset}"
                        ));
                    }
                    self.note(key, offset, value);
                    position = offset + 1;
                }
                self.wire.cluster.note_read(node, key, from..position);
            }
            Err(ResponseError::OffsetOutOfRange) if from < self.known(key).deleted_below => {
                position = self.known(key).deleted_below;
            }
            Err(ResponseError::OffsetOutOfRange) => self.violate(format!(
                "offset {from} of {key} is out of range on node {node} in epoch {epoch}: {data:?}"
            )),
            Err(_) => {}
        }
        let mut known = self.known(key);
        known.position = known.position.max(position);
        Some(())
    }

    /// Asks for the start and the end of a partition. No deleted record may lie after the start, and no known
    /// record beyond the end.
    async fn look_up_ends(&self, node: usize, key: PartitionKey) -> Option<()> {
        const LATEST: i64 = -1;
        const EARLIEST: i64 = -2;
        let (last, confirmed) = {
            let known = self.known(key);
            (*known.values.last_key_value()?.0, known.confirmed_start)
        };
        if let Some(end) = self.look_up(node, key, LATEST).await.filter(|end| *end <= last) {
            self.violate(format!("{key} ends at {end} on node {node}, and {last} is committed"));
        }
        let start = self
            .look_up(node, key, EARLIEST)
            .await
            .filter(|start| *start < confirmed)?;
        self.violate(format!(
            "{key} starts at {start} on node {node}, after a deletion below {confirmed}"
        ));
        Some(())
    }

    /// Sends ListOffsets, without naming an epoch.
    async fn look_up(&self, node: usize, key: PartitionKey, timestamp: i64) -> Option<Offset> {
        let partitions = vec![ListOffsetsPartition {
            partition_index: key.partition as i32,
            current_leader_epoch: -1,
            timestamp,
        }];
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics: vec![ListOffsetsTopic {
                name: PLAIN_NAME.into(),
                partitions,
            }],
            ..Default::default()
        };
        let found = (self.wire.exchange(node, 7, &request).await?.topics.pop()?.partitions).pop()?;
        (found.error_code == 0).then_some(Offset(found.offset))
    }

    /// Deletes the first few records, often up to the middle of a batch.
    pub(crate) async fn delete_records(&self, node: usize, key: PartitionKey) -> Option<Offset> {
        let to = {
            let mut known = self.known(key);
            let to = known.deleted_below + 1 + self.wire.below(5) as i64;
            known.values.range(to..).next()?;
            known.deleted_below = to;
            to
        };
        let start = requests::delete_records(&self.wire, To::Node(node), (PLAIN_NAME, key.partition), to).await?;
        let mut known = self.known(key);
        known.confirmed_start = known.confirmed_start.max(to);
        Some(start)
    }

    /// Tries to read and to write from an address that ACLs deny.
    async fn intrude(&self, node: usize, key: PartitionKey) -> Option<()> {
        let connection = Connection::open(&self.wire.cluster, node, INTRUDER_IP)?;
        let fetch = requests::fetch(key, LeaderEpoch::NONE, self.known(key).deleted_below, 20_000);
        let read = requests::result(requests::fetched(connection.exchange(FETCH, &fetch).await?)?.error_code);
        let produce = requests::produce([(key, self.batch().1)], TIMEOUT_MS);
        let written = requests::produced(&connection.exchange(PRODUCE, &produce).await?, key);
        match (read, written) {
            (Err(ResponseError::TopicAuthorizationFailed), Err(ResponseError::TopicAuthorizationFailed)) => {
                self.wire.cluster.count("intruders denied");
            }
            results => self.violate(format!("node {node} tells the intruder {results:?}")),
        }
        Some(())
    }

    /// Writes the id of the topic [`SCRATCH`] to it, and reads it from its start: it must have nothing
    /// of an earlier topic of that name.
    async fn use_scratch(&self, node: usize) -> Option<()> {
        let key = self
            .wire
            .cluster
            .serving(node)?
            .context
            .view()
            .image
            .topic(SCRATCH)?
            .key(0);
        let mark = key.topic.as_u64_pair().1;
        let record = NewRecord {
            key: None,
            value: Some(mark.to_le_bytes().repeat(200).into()),
            timestamp: self.wire.now(),
        };
        let produce = requests::produce([(key, kafka_batch::build(&[record], (-1, -1, -1)))], TIMEOUT_MS);
        self.wire.exchange(node, PRODUCE, &produce).await?;
        let fetch = requests::fetch(key, LeaderEpoch::NONE, Offset(0), 4_000);
        let read = requests::fetched(self.wire.exchange(node, FETCH, &fetch).await?)?.records?;
        let (offset, other) = records(read).into_iter().find(|(_, value)| *value != mark)?;
        self.violate(format!("topic {mark} has a record of topic {other} at {offset}"));
        Some(())
    }
}
