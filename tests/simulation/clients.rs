//! Producers and consumers, and what they know of the records.

use std::{cell::RefCell, collections::BTreeMap, ops::Range, rc::Rc, time::Duration};

use bytes::Bytes;
use millrace::{
    error::BrokerError,
    replication::partition_operations::{self, Append, Lookup, Read, Wait},
};
use millrace_engine::{
    BatchError, LeaderEpoch, Offset, PartitionKey, ReadError,
    disk::sim::SimRng,
    host::Host,
    kafka_batch::{self, BatchInfo, NewRecord},
    shard::RecordTimes,
};

use super::{
    admin::SCRATCH,
    cluster::Cluster,
    node::{Broker, MIN_INSYNC, key},
};

/// Time that a producer waits for an acknowledgement.
const PATIENCE: Duration = Duration::from_millis(400);

/// The records of a partition, as clients know them.
#[derive(Default)]
pub(crate) struct Known {
    /// Values by offset, of records that were acknowledged.
    pub(crate) acknowledged: BTreeMap<Offset, u64>,
    /// Values by offset, of records that were read.
    read: BTreeMap<Offset, u64>,
    /// Where the consumer reads next.
    position: Offset,
    /// Latest leader epoch that the consumer has heard of.
    epoch: LeaderEpoch,
}

/// All clients of the cluster.
pub(crate) struct Clients {
    pub(crate) partitions: RefCell<Vec<Known>>,
    cluster: Rc<Cluster>,
    next_value: RefCell<u64>,
}

/// The records of whole batches: offset and value.
pub(crate) fn records(mut batches: &[u8]) -> Vec<(Offset, u64)> {
    let mut found = Vec::new();
    while !batches.is_empty() {
        let base = kafka_batch::base_offset(batches).expect("whole batches");
        let (info, len) = kafka_batch::parse(batches).expect("whole batches");
        kafka_batch::for_each_record(&batches[kafka_batch::BATCH_HEADER_LEN..len], &info, |record| {
            let value = record.value.expect("all have one");
            let number = u64::from_le_bytes(*value.first_chunk().expect("it begins with its number"));
            found.push((base + i64::from(record.offset_delta), number));
            true
        })
        .expect("valid records");
        batches = &batches[len..];
    }
    found
}

/// No batch is compressed.
pub(crate) struct NoTimes;

impl RecordTimes for NoTimes {
    async fn each(&self, _: &BatchInfo, _: Bytes, _: &mut dyn FnMut(i32, i64) -> bool) -> Result<(), BatchError> {
        unreachable!("nothing is looked up by time")
    }
}

/// A batch of a produce request.
struct Produced {
    partition: u32,
    /// One for each record.
    values: Range<u64>,
    bytes: Bytes,
}

impl Clients {
    pub(crate) fn new(cluster: &Rc<Cluster>, partitions: u32) -> Rc<Self> {
        Rc::new(Self {
            partitions: RefCell::new((0..partitions).map(|_| Known::default()).collect()),
            cluster: Rc::clone(cluster),
            next_value: RefCell::default(),
        })
    }

    pub(crate) fn acknowledged(&self) -> usize {
        self.partitions.borrow().iter().map(|p| p.acknowledged.len()).sum()
    }

    fn violate(&self, text: String) {
        self.cluster.violate(text);
    }

    /// Sends a request to a broker, which may lead the partition or not. Some have a batch for another
    /// partition, too.
    pub(crate) fn produce(self: &Rc<Self>, broker: &Broker, partition: u32, rng: &mut SimRng) {
        let mut batches = vec![self.batch(broker, partition, rng)];
        let other = rng.below(self.partitions.borrow().len() as u64) as u32;
        if other != partition && rng.below(3) == 0 {
            batches.push(self.batch(broker, other, rng));
        }
        let (clients, broker) = (Rc::clone(self), Rc::clone(broker));
        broker.context.host.clone().spawn(async move {
            let appends = batches.iter().map(|batch| Append {
                key: key(batch.partition),
                epoch: leader_epoch(&broker, batch.partition),
                batches: kafka_batch::split(batch.bytes.clone()).expect("built here"),
                min_insync: MIN_INSYNC,
            });
            let answers = partition_operations::append(&broker, appends.collect(), Wait::InSync(PATIENCE), || ()).await;
            for (batch, answer) in batches.iter().zip(answers) {
                let Ok(acked) = answer else { continue };
                for (delta, value) in batch.values.clone().enumerate() {
                    clients.note_acknowledged(batch.partition, acked.base_offset + delta as i64, value);
                }
            }
        });
    }

    fn batch(&self, broker: &Broker, partition: u32, rng: &mut SimRng) -> Produced {
        let first = *self.next_value.borrow();
        let count = 1 + rng.below(3);
        *self.next_value.borrow_mut() += count;
        let records: Vec<NewRecord> = (first..first + count)
            .map(|value| {
                let mut bytes = value.to_le_bytes().to_vec();
                let most = if rng.below(10) == 0 { 9_000 } else { 300 };
                bytes.resize(8 + rng.below(most) as usize, 7);
                NewRecord {
                    key: None,
                    value: Some(bytes.into()),
                    timestamp: broker.context.host.now_ms(),
                }
            })
            .collect();
        Produced {
            partition,
            values: first..first + count,
            bytes: kafka_batch::build(&records, (-1, -1, -1)),
        }
    }

    fn note_acknowledged(&self, partition: u32, offset: Offset, value: u64) {
        let mut partitions = self.partitions.borrow_mut();
        let known = &mut partitions[partition as usize];
        if let Some(other) = known.acknowledged.insert(offset, value) {
            self.violate(format!(
                "offset {offset} of partition {partition} was acknowledged as {other} and as {value}"
            ));
        }
        check_same(self, partition, offset, value, known.read.get(&offset));
    }

    /// Reads on from a broker, which may lead or follow. One that knows only an earlier leader than
    /// the consumer refuses (KIP-320).
    pub(crate) fn consume(self: &Rc<Self>, broker: &Broker, partition: u32) {
        let epoch = leader_epoch(broker, partition);
        let known = &mut self.partitions.borrow_mut()[partition as usize];
        if epoch < known.epoch {
            return;
        }
        known.epoch = epoch;
        let from = known.position;
        let (clients, broker) = (Rc::clone(self), Rc::clone(broker));
        broker.context.host.clone().spawn(async move {
            let read = Read {
                key: key(partition),
                epoch,
                followers: true,
                rack: None,
                offset: from,
                max_bytes: 20_000,
                last_fetched_epoch: LeaderEpoch::NONE,
            };
            let mut given = partition_operations::read(&broker, &[read], 20_000, true).await;
            match given.pop() {
                Some(Ok(given)) => clients.note_read(partition, from, &given.bytes),
                Some(Err(BrokerError::Read(ReadError::OffsetOutOfRange { log_start, .. }))) if from < log_start => {
                    let known = &mut clients.partitions.borrow_mut()[partition as usize];
                    known.position = known.position.max(log_start);
                }
                Some(Err(BrokerError::Read(ReadError::OffsetOutOfRange { log_end, .. }))) => clients.violate(format!(
                    "partition {partition} ends at {log_end} in epoch {epoch}, and a consumer has read up to {from}"
                )),
                _ => {}
            }
        });
    }

    /// Asks a broker for the end of a partition, without naming an epoch. No acknowledged record may
    /// lie beyond the answer.
    pub(crate) fn look_up_end(self: &Rc<Self>, broker: &Broker, partition: u32) {
        let last = self.partitions.borrow()[partition as usize]
            .acknowledged
            .keys()
            .next_back()
            .copied();
        let (clients, broker) = (Rc::clone(self), Rc::clone(broker));
        broker.context.host.clone().spawn(async move {
            let epoch = leader_epoch(&broker, partition);
            let end = partition_operations::lookup(&broker, key(partition), epoch, Lookup::Latest, &NoTimes).await;
            if let (Ok(end), Some(last)) = (end, last)
                && end.offset <= last
            {
                clients.violate(format!(
                    "partition {partition} ends at {}, and {last} was acknowledged",
                    end.offset
                ));
            }
        });
    }

    /// Writes the id of the topic [`SCRATCH`] to it, and reads it from its start: it must have nothing
    /// of an earlier topic of that name.
    pub(crate) fn use_scratch(self: &Rc<Self>, broker: &Broker) {
        let view = broker.context.view();
        let Some(topic) = view.image.topic(SCRATCH) else { return };
        let (key, epoch, mark) = (topic.key(0), topic.partitions[0].leader_epoch, topic.id.as_u64_pair().1);
        let (clients, broker) = (Rc::clone(self), Rc::clone(broker));
        broker.context.host.clone().spawn(async move {
            let record = NewRecord {
                key: None,
                value: Some(mark.to_le_bytes().repeat(200).into()),
                timestamp: broker.context.host.now_ms(),
            };
            let append = Append {
                key,
                epoch,
                batches: kafka_batch::split(kafka_batch::build(&[record], (-1, -1, -1))).expect("built here"),
                min_insync: MIN_INSYNC,
            };
            partition_operations::append(&broker, vec![append], Wait::InSync(PATIENCE), || ()).await;
            if let Ok(read) = broker.context.engine.read(key, Offset(0), 4_000, true).await
                && let Some((offset, other)) = records(&read.bytes).into_iter().find(|(_, value)| *value != mark)
            {
                clients.violate(format!("topic {mark} has a record of topic {other} at {offset}"));
            }
        });
    }

    fn note_read(&self, partition: u32, from: Offset, bytes: &Bytes) {
        let mut partitions = self.partitions.borrow_mut();
        let known = &mut partitions[partition as usize];
        for (offset, value) in records(bytes) {
            if offset < from {
                continue;
            }
            check_same(self, partition, offset, value, known.acknowledged.get(&offset));
            let before = known.read.insert(offset, value);
            check_same(self, partition, offset, value, before.as_ref());
            known.position = known.position.max(offset + 1);
        }
    }
}

/// Deletes the first records of a partition if the broker leads it: often up to the middle of a
/// batch. Returns the log start offset that it asks for.
pub(crate) fn delete_records(broker: &Broker, partition: u32, rng: &mut SimRng) -> Option<Offset> {
    let epoch = leader_epoch(broker, partition);
    let slot = (broker.slot(&key(partition))).filter(|slot| slot.check_leads(epoch).is_ok())?;
    let to = slot.partition.status().log_start + 1 + rng.below(5) as i64;
    let broker = Rc::clone(broker);
    broker.context.host.clone().spawn(async move {
        // A log that has failed keeps them.
        _ = broker.context.engine.delete_records(&slot.partition, to).await;
    });
    Some(to)
}

fn check_same(clients: &Clients, partition: u32, offset: Offset, value: u64, other: Option<&u64>) {
    if let Some(other) = other.filter(|other| **other != value) {
        clients.violate(format!(
            "record {offset} of partition {partition} was {other}, and now it is {value}"
        ));
    }
}

/// The leader epoch that a broker knows: clients that it has told send it back.
fn leader_epoch(broker: &Broker, partition: u32) -> LeaderEpoch {
    let PartitionKey { topic, partition } = key(partition);
    let view = broker.context.view();
    view.image
        .partition(&topic, partition)
        .map_or(LeaderEpoch::NONE, |p| p.leader_epoch)
}
