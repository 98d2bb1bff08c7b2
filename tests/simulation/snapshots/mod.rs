//! A crash at every batch of a snapshot, for consumer groups, share groups and share state.
//!
//! A crash leaves the old log with the first batches of the snapshot behind it. The coordinators
//! write both here, and each such log is then given to the real runtime to load. Cuts are made at
//! every record, since a batch may end at any.

mod groups;
mod share_state;

use std::rc::Rc;

use millrace_cluster::metadata::{MetadataRecord, PartitionImage};
use millrace_engine::{
    LeaderEpoch, PartitionKey,
    kafka_batch::{self, NewRecord},
};

use crate::{
    cluster::Member,
    coordinator_faults::{self, internal_topics},
    logs,
    plan::Plan,
    stage::Stage,
    wire::{To, Wire},
};

/// The logs that a crash may leave: the old one with each part of the snapshot, and the snapshot
/// alone.
fn remains(old: &[NewRecord], snapshot: &[NewRecord]) -> Vec<Vec<NewRecord>> {
    let cuts = (0..=snapshot.len()).map(|cut| [old, &snapshot[..cut]].concat());
    cuts.chain([snapshot.to_vec()]).collect()
}

/// Three brokers, of which the first coordinates.
struct Bench(Stage);

impl Bench {
    fn new(settings: Vec<MetadataRecord>) -> Self {
        let mut bench = Self(Stage::new(Plan::one_shard().with(internal_topics(1, 1)).with(settings)));
        bench.0.heal().expect("the brokers start");
        bench.0.step_for(100).expect("the coordinators load");
        bench
    }

    fn as_client<T: 'static>(&mut self, task: impl AsyncFnOnce(&Wire) -> T + 'static) -> T {
        let wire = Rc::clone(&self.0.wire);
        (self.0.finish("a client ends", async move { task(&wire).await })).expect("it ends")
    }

    fn at_coordinator<T: 'static, F: Future<Output = T> + 'static>(
        &mut self,
        task: impl Fn(Member) -> F + 'static,
    ) -> T {
        self.as_client(async move |wire| wire.inside(To::Node(0), 10_000, task).await.expect("it responds"))
    }

    fn apply(&mut self, records: Vec<MetadataRecord>) {
        self.0.apply(0, records).expect("the quorum is up");
    }

    fn records(&mut self, log: PartitionKey) -> Vec<NewRecord> {
        let records = self.as_client(async move |wire| logs::read(wire, log).await).records;
        let again = |(_, record): (_, millrace_records::Record)| NewRecord {
            key: record.key,
            value: record.value,
            timestamp: record.timestamp,
        };
        records.into_iter().map(again).collect()
    }

    fn snapshot(&mut self, log: PartitionKey) -> Vec<NewRecord> {
        self.at_coordinator(coordinator_faults::snapshot);
        self.records(log)
    }

    /// Replaces a coordinator's log by these records, and has it loaded in a new leader epoch.
    fn load(&mut self, log: PartitionKey, records: &[NewRecord]) {
        let batch = kafka_batch::build(records, (-1, -1, -1));
        self.at_coordinator(move |member| {
            let batch = batch.clone();
            async move {
                let start = logs::append(Rc::clone(&member), log, batch).await.expect("it leads");
                let partition = member.context.engine.partition(&log).expect("it leads");
                (member.context.engine.delete_records(&partition, start).await).expect("they are committed");
            }
        });
        let image = self.0.world.cluster.image();
        let before = image.partition(&log.topic, log.partition).expect("it was founded");
        self.apply(vec![MetadataRecord::Partition {
            topic: log.topic.into_bytes(),
            partition: log.partition,
            state: PartitionImage {
                leader_epoch: LeaderEpoch(before.leader_epoch.0 + 1),
                partition_epoch: before.partition_epoch + 1,
                ..before.clone()
            },
        }]);
    }
}
