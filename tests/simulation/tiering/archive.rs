//! A topic on node 0 with chunks of full size, and a consumer of it, for the scripts of `readers.rs` and `rates.rs`.

use std::{collections::BTreeMap, ops::Range, rc::Rc};

use millrace_cluster::metadata::{ConfigResource, MetadataRecord, NodeId, PartitionImage};
use millrace_engine::{
    Offset, PartitionKey,
    kafka_batch::{self, NewRecord},
};
use millrace_net::kafka::messages::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use uuid::Uuid;

use super::{TIERED, settings};
use crate::{
    clients::records,
    connection::{CLIENT_IP, Connection},
    coordinator_faults::internal_topics,
    node,
    plan::Plan,
    requests::{self, FETCH, PRODUCE},
    stage::Stage,
};

pub(super) type Outcome<T = ()> = Result<T, String>;

const ID: Uuid = Uuid::from_u128(30);
pub(super) const NAME: &str = "archive";
pub(super) const GROUP: &str = "workers";
/// Bytes of a record, which is a batch of its own.
pub(super) const RECORD_BYTES: usize = 40_000;
/// Records that fill a chunk.
pub(super) const CHUNK: i64 = 26;
pub(super) const MIB: i32 = 1 << 20;

pub(super) fn key(partition: u32) -> PartitionKey {
    PartitionKey { topic: ID, partition }
}

pub(super) struct Archive {
    pub(super) stage: Stage,
    /// Records of each partition. The value of each begins with its offset.
    pub(super) records: i64,
}

impl Archive {
    /// The records are on the disk, and the topic is not tiered yet. A shard's cache has room for three chunks.
    pub(super) fn new(shards: usize, partitions: u32, records: i64) -> Outcome<Self> {
        let mut stage = Self::stage(shards, partitions);
        stage.heal()?;
        Self::filled(stage, partitions, records)
    }

    /// A cluster with the empty topic, which has not taken a step yet.
    pub(super) fn stage(shards: usize, partitions: u32) -> Stage {
        // Its tests count the uploads and downloads of the tier.
        let configs = [("min.insync.replicas", "1"), ("remote.storage.backup", "false")];
        let mut topic = node::topic(ID, NAME, 0, &configs);
        topic.extend((0..partitions).map(|partition| MetadataRecord::Partition {
            topic: ID.into_bytes(),
            partition,
            state: PartitionImage::new(vec![NodeId(0)]),
        }));
        topic.extend(internal_topics(1, 1));
        let group = ConfigResource::Group(GROUP.into());
        topic.push(node::setting(group, "share.auto.offset.reset", "earliest"));
        let mut plan = Plan::new(1)
            .tiered()
            .with(topic)
            .set("log.scrubber.io.max.bytes.per.second", 0);
        (plan.shards, plan.buffers.answers) = (shards, 256 << 20);
        Stage::new(plan)
    }

    pub(super) fn filled(mut stage: Stage, partitions: u32, records: i64) -> Outcome<Self> {
        let wire = Rc::clone(&stage.wire);
        // Every request then takes the same time.
        wire.cluster.bucket.latency_ms.set(1);
        stage.finish("records are acknowledged", async move {
            for (offset, partition) in (0..records).flat_map(|offset| (0..partitions).map(move |p| (offset, p))) {
                let mut value = vec![7; RECORD_BYTES];
                value[..8].copy_from_slice(&offset.to_le_bytes());
                let record = NewRecord {
                    key: None,
                    value: Some(value.into()),
                    timestamp: wire.now(),
                };
                let batch = kafka_batch::build(&[record], (-1, -1, -1));
                let request = requests::produce([(key(partition), batch)], 10_000);
                let response = wire.exchange(0, PRODUCE, &request).await.expect("the node serves");
                assert_eq!(requests::produced(&response, key(partition)), Ok(Offset(offset)));
            }
        })?;
        Ok(Self { stage, records })
    }

    /// As [`new`](Self::new), with the records only in the store.
    pub(super) fn uploaded(shards: usize, partitions: u32, records: i64) -> Outcome<Self> {
        let mut archive = Self::new(shards, partitions, records)?;
        archive.tier()?;
        archive.stage.world.check_store()?;
        Ok(archive)
    }

    pub(super) fn tier(&mut self) -> Outcome {
        self.stage.apply(0, settings(NAME, &TIERED))
    }

    pub(super) fn empty_caches(&mut self) -> Outcome {
        self.stage.world.kill(0);
        self.stage.heal()?;
        self.stage.step_for(300)?;
        self.stage.wire.cluster.bucket.latency_ms.set(1);
        Ok(())
    }

    pub(super) fn count(&self, event: &str) -> usize {
        self.stage.wire.cluster.plan.tally.borrow().get(event)
    }

    pub(super) fn downloaded(&self) -> usize {
        self.count("bytes read of objects")
    }

    pub(super) fn connect(&self) -> Connection {
        Connection::open(&self.stage.wire.cluster, 0, CLIENT_IP).expect("the node serves")
    }

    /// A consumer of these partitions from their start. `limits` are those of a response and of a partition in it.
    pub(super) fn consumer(&self, partitions: Range<u32>, limits: (i32, i32)) -> Consumer {
        Consumer {
            connection: self.connect(),
            positions: partitions.map(|partition| (partition, 0)).collect(),
            limits,
        }
    }

    /// Runs a client's task. Returns its result, and the ms that it took.
    pub(super) fn timed<T: 'static>(&mut self, task: impl Future<Output = T> + 'static) -> Outcome<(T, i64)> {
        let began = self.stage.world.now;
        let result = self.stage.finish("the records are read", task)?;
        Ok((result, self.stage.world.now - began))
    }
}

/// A consumer without a fetch session, which checks that it gets each record once and in order.
pub(super) struct Consumer {
    pub(super) connection: Connection,
    pub(super) positions: BTreeMap<u32, i64>,
    limits: (i32, i32),
}

impl Consumer {
    pub(super) fn request(&self, max_wait_ms: i32) -> FetchRequest {
        let partition = |(partition, offset): (&u32, &i64)| FetchPartition {
            partition: *partition as i32,
            current_leader_epoch: -1,
            fetch_offset: *offset,
            partition_max_bytes: self.limits.1,
            ..Default::default()
        };
        FetchRequest {
            max_wait_ms,
            min_bytes: 1,
            max_bytes: self.limits.0,
            topics: vec![FetchTopic {
                topic_id: ID,
                partitions: self.positions.iter().map(partition).collect(),
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    /// Returns the number of records.
    pub(super) fn take(&mut self, response: FetchResponse) -> usize {
        let mut count = 0;
        for data in response.responses.into_iter().flat_map(|topic| topic.partitions) {
            assert_eq!(data.error_code, 0);
            let position = self.positions.get_mut(&(data.partition_index as u32));
            let position = position.expect("it was asked for");
            for found in records(data.records.unwrap_or_default()) {
                assert_eq!(found, (Offset(*position), *position as u64));
                (*position, count) = (*position + 1, count + 1);
            }
        }
        count
    }

    pub(super) async fn fetch(&mut self, max_wait_ms: i32) -> usize {
        let response = self.connection.exchange(FETCH, &self.request(max_wait_ms)).await;
        self.take(response.expect("the node serves"))
    }

    pub(super) fn is_at(&self, end: i64) -> bool {
        self.positions.values().all(|position| *position >= end)
    }

    pub(super) async fn read_to(mut self, end: i64) {
        while !self.is_at(end) {
            self.fetch(500).await;
        }
    }
}
