//! A topic with one partition: its records, its leader, and its segment files on each node.

use std::{
    collections::BTreeMap,
    ops::Range,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use memchr::memmem;
use millrace_cluster::metadata::{MetadataRecord, PartitionImage};
use millrace_engine::{
    Offset, PartitionKey,
    disk::sim::SimHost,
    format::layout,
    kafka_batch::{self, NewRecord},
};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{ProduceRequest, alter_partition_reassignments::*, elect_leaders::*, list_offsets::*},
};
use serde_json::json;
use uuid::Uuid;

use super::{Scene, poll, running_node};
use crate::{
    connection::{self, CLIENT_IP, Connection},
    logs,
    plan::DATA,
    requests::{self, PRODUCE},
    scenarios::steps::{first_partition, to_leader, topic_on},
};

/// Records that most scenarios write. They fill four small segments.
pub(super) const COUNT: i64 = 60;
pub(super) const SMALL_SEGMENTS: (&str, &str) = ("segment.bytes", "16384");
pub(super) const ONE_IN_SYNC: (&str, &str) = ("min.insync.replicas", "1");
/// Timeout of requests, which no scenario reaches.
pub(super) const TIMEOUT_MS: i32 = 30_000;
const VALUE_BYTES: usize = 1_000;

/// A part of a stored batch.
#[derive(Clone, Copy)]
pub(super) enum Part {
    Header,
    Payload,
}

/// The election types of ElectLeaders.
#[derive(Clone, Copy)]
pub(super) enum Election {
    Preferred = 0,
    Unclean = 1,
}

#[derive(Clone, Copy)]
pub(super) struct Topic {
    pub(super) name: &'static str,
    pub(super) key: PartitionKey,
    pub(super) replicas: &'static [usize],
    pub(super) configs: &'static [(&'static str, &'static str)],
}

/// The files of a node in `folder` that have this extension and contain `bytes`.
pub(super) fn files_with(host: &SimHost, folder: &Path, extension: &str, bytes: &[u8]) -> Vec<PathBuf> {
    let mut files = host.files();
    files.retain(|path| path.starts_with(folder) && path.extension().is_some_and(|found| found == extension));
    files.retain(|path| memmem::find(&host.contents(path), bytes).is_some());
    files
}

pub(super) fn folder_of(key: PartitionKey) -> PathBuf {
    layout::logs_dir(Path::new(DATA)).join(format!("{}/{}", key.topic.simple(), key.partition))
}

pub(super) fn record(scene: &Scene, key: Option<&str>, value: Option<Bytes>) -> NewRecord {
    NewRecord {
        key: key.map(|key| Bytes::copy_from_slice(key.as_bytes())),
        value,
        timestamp: scene.wire.now(),
    }
}

impl Topic {
    /// A topic with small segments. The topics of a scenario need different numbers.
    pub(super) const fn new(number: u128, name: &'static str, replicas: &'static [usize]) -> Self {
        Self {
            name,
            key: first_partition(Uuid::from_u128(1_000 + number)),
            replicas,
            configs: &[SMALL_SEGMENTS],
        }
    }

    pub(super) const fn with(self, configs: &'static [(&'static str, &'static str)]) -> Self {
        Self { configs, ..self }
    }

    pub(super) fn founding(self) -> Vec<MetadataRecord> {
        let nodes = Vec::from_iter(self.replicas.iter().map(|node| *node as i32));
        topic_on(self.key, self.name, &nodes, self.configs)
    }

    /// The text that the value of record `n` begins with.
    pub(super) fn label(self, n: i64) -> String {
        format!("<{} {n}>", self.name)
    }

    pub(super) fn padded_value(self, n: i64, len: usize) -> Bytes {
        let mut value = self.label(n).into_bytes();
        value.resize(len, b'.');
        value.into()
    }

    pub(super) fn value(self, n: i64) -> Bytes {
        self.padded_value(n, VALUE_BYTES)
    }

    /// Appends each list of records as a batch, with acks=all and pipelined requests.
    pub(super) fn append(self, scene: &mut Scene, batches: &[Vec<NewRecord>]) {
        self.try_append(scene, batches).expect("the batches are acknowledged");
    }

    /// As [`append`](Self::append), but returns the first error.
    pub(super) fn try_append(self, scene: &mut Scene, batches: &[Vec<NewRecord>]) -> Result<(), ResponseError> {
        self.end_offset(scene);
        let leader = self.leader(scene).expect("it has responded");
        let connection = Connection::open(&scene.cluster, leader, CLIENT_IP).expect("the leader runs");
        for records in batches {
            let request = requests::produce([(self.key, kafka_batch::build(records, (-1, -1, -1)))], TIMEOUT_MS);
            connection.write(&connection::encode(PRODUCE, &request));
        }
        let count = batches.len();
        scene.run(async move |_| {
            for _ in 0..count {
                let frame = connection.next_frame().await.expect("the leader responds");
                let response = connection::decode::<ProduceRequest>(PRODUCE, &frame);
                requests::produced(&response, self.key)?;
            }
            Ok(())
        })
    }

    /// Appends each value as a batch.
    pub(super) fn append_values(self, scene: &mut Scene, values: impl IntoIterator<Item = Bytes>) {
        let batch = |value| vec![record(scene, None, Some(value))];
        let batches: Vec<_> = values.into_iter().map(batch).collect();
        self.append(scene, &batches);
    }

    pub(super) fn write(self, scene: &mut Scene, numbers: Range<i64>) {
        self.append_values(scene, numbers.map(|n| self.value(n)));
    }

    /// The high watermark, as soon as a leader reports one. Before that, a fetch may end early.
    pub(super) fn end_offset(self, scene: &mut Scene) -> Offset {
        const LATEST: i64 = -1;
        let partitions = vec![ListOffsetsPartition {
            partition_index: 0,
            current_leader_epoch: -1,
            timestamp: LATEST,
        }];
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics: vec![ListOffsetsTopic {
                name: self.name.into(),
                partitions,
            }],
            ..Default::default()
        };
        let response = to_leader(scene, self.key, (7, request), |response| {
            response.topics[0].partitions[0].error_code
        });
        Offset(response.expect("the partition exists").topics[0].partitions[0].offset)
    }

    /// Asserts that a consumer reads exactly these offsets and values.
    #[track_caller]
    pub(super) fn assert_values(self, scene: &mut Scene, expected: impl IntoIterator<Item = (i64, Bytes)>) {
        self.end_offset(scene);
        let (found, expected) = (scene.read(self.key).records, Vec::from_iter(expected));
        let offsets = Vec::from_iter(found.iter().map(|(offset, _)| offset.0));
        assert_eq!(offsets, Vec::from_iter(expected.iter().map(|(offset, _)| *offset)));
        for ((offset, record), (_, value)) in found.into_iter().zip(expected) {
            assert!(
                record.value == Some(value),
                "{} has a wrong value at {offset}",
                self.name
            );
        }
    }

    #[track_caller]
    pub(super) fn assert_records(self, scene: &mut Scene, offsets: Range<i64>) {
        self.assert_values(scene, offsets.map(|n| (n, self.value(n))));
    }

    /// The values that a node has set aside, by offset.
    pub(super) fn set_aside(self, scene: &Scene, node: usize) -> BTreeMap<i64, Bytes> {
        let (host, folder) = (scene.host(node), Path::new(DATA).join("set-aside").join(self.name));
        let files = files_with(host, &folder, "log", b"").into_iter();
        let records = files.flat_map(|path| logs::records(host.contents(&path).into()));
        (records.map(|(offset, record)| (offset.0, record.value.expect("all have one")))).collect()
    }

    pub(super) fn partition(self, scene: &Scene) -> PartitionImage {
        let image = scene.cluster.image();
        image.partition(&self.key.topic, 0).expect("it exists").clone()
    }

    pub(super) fn leader(self, scene: &Scene) -> Option<usize> {
        scene.cluster.leader_of(self.key)
    }

    /// The ISR, in ascending order.
    pub(super) fn isr(self, scene: &Scene) -> Vec<usize> {
        let mut isr = Vec::from_iter(self.partition(scene).isr.iter().map(|node| node.0 as usize));
        isr.sort_unstable();
        isr
    }

    #[track_caller]
    pub(super) fn wait_for_isr(self, scene: &mut Scene, isr: &[usize]) {
        let what = format!("the ISR of {} is {isr:?}", self.name);
        poll(scene, &what, |scene| self.isr(scene) == isr);
    }

    pub(super) fn reassign(self, scene: &mut Scene, replicas: &[usize]) {
        let partitions = vec![ReassignablePartition {
            partition_index: 0,
            replicas: Some(replicas.iter().map(|node| *node as i32).collect()),
        }];
        let request = AlterPartitionReassignmentsRequest {
            topics: vec![ReassignableTopic {
                name: self.name.into(),
                partitions,
            }],
            ..Default::default()
        };
        let response = scene.request(running_node(scene), 0, request);
        assert_eq!(response.responses[0].partitions[0].error_code, 0, "{response:?}");
    }

    /// Requests elections until `node` leads.
    pub(super) fn elect(self, scene: &mut Scene, election: Election, node: usize) {
        let request = ElectLeadersRequest {
            election_type: election as i8,
            topic_partitions: Some(vec![TopicPartitions {
                topic: self.name.into(),
                partitions: vec![0],
            }]),
            timeout_ms: TIMEOUT_MS,
        };
        poll(scene, &format!("node {node} leads {}", self.name), |scene| {
            scene.request(running_node(scene), 2, request.clone());
            self.leader(scene) == Some(node)
        });
    }

    /// Makes `node` the preferred leader and has it elected, once all replicas are in sync.
    pub(super) fn lead(self, scene: &mut Scene, node: usize) {
        self.wait_for_isr(scene, self.replicas);
        let mut order = self.replicas.to_vec();
        order.sort_by_key(|replica| *replica != node);
        self.reassign(scene, &order);
        self.elect(scene, Election::Preferred, node);
        self.end_offset(scene);
    }

    /// The segment files of a node that have record `n`.
    pub(super) fn segments_with(self, scene: &Scene, node: usize, n: i64) -> Vec<PathBuf> {
        let label = self.label(n);
        files_with(scene.host(node), &folder_of(self.key), "segment", label.as_bytes())
    }

    #[track_caller]
    pub(super) fn segment_with(self, scene: &Scene, node: usize, n: i64) -> PathBuf {
        let [segment] = self.segments_with(scene, node, n).try_into().expect("one segment");
        segment
    }

    /// Flips a bit in the batch of record `n`, and returns its segment. A second call undoes that.
    pub(super) fn damage(self, scene: &Scene, node: usize, n: i64, part: Part) -> PathBuf {
        let segment = self.segment_with(scene, node, n);
        let content = scene.host(node).contents(&segment);
        let value = memmem::find(&content, self.label(n).as_bytes()).expect("the segment has the record");
        let position = match part {
            Part::Header => memmem::rfind(&content[..value], b"MRB1").expect("a batch header") + 40,
            Part::Payload => value + VALUE_BYTES / 2,
        };
        scene.host(node).flip_bit(&segment, position as u64);
        segment
    }

    /// A segment as the scrubber's bookmark lists it.
    pub(super) fn place_of(self, segment: &Path) -> serde_json::Value {
        let base = segment.file_stem().and_then(|stem| stem.to_str()?.parse::<i64>().ok());
        json!({"topic": self.key.topic.as_bytes(), "partition": 0, "offset": base.expect("it was never rewritten")})
    }
}
