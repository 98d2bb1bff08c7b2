//! The cluster, the topics and the features that a seed draws for its day.

use std::{cell::Cell, rc::Rc};

use millrace_broker::shard::topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use millrace_cluster::metadata::{MetadataRecord, NodeId, PartitionImage};
use millrace_engine::{PartitionKey, disk::sim::SimRng};
use uuid::Uuid;

use crate::{
    clients::PLAIN_NAME,
    cluster::NODES,
    consumer_groups::{self, ConsumerGroups},
    coordinator_faults::{OFFSETS, SHARE_STATE},
    exactly_once::{TRANSACTIONS, Transactions},
    mirrors::standby::Standby,
    node::{self, TOPIC_NAME},
    plan::{Plan, UNPROVEN_ELECTIONS, one_of},
    registry::Registries,
    scenarios::{
        producers::with_room_for_bulk,
        steps::{first_partition, topic_on},
    },
    share_groups::{self, ShareGroups},
    stage::Stage,
    teams::Teams,
    tiering::TIERED,
    workload::Workload,
};

/// A producer writes here all the time, and notes each refusal.
pub(super) const STEADY: PartitionKey = first_partition(Uuid::from_u128(30));
/// Its records are deleted while a follower is down.
pub(super) const TRIMMED: PartitionKey = first_partition(Uuid::from_u128(31));
pub(super) const TRIMMED_NAME: &str = "trimmed";
/// It has two replicas, needs only one, and allows unclean elections. A day with a bad disk lacks it.
pub(super) const FRAGILE: PartitionKey = first_partition(Uuid::from_u128(32));

/// The clients of the topic that every history has. Each kind knows all of its records.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Records {
    Unused,
    Transactions,
    ShareGroups,
}

pub(super) struct Features {
    pub(super) plan: Plan,
    /// The topics and their settings. Nodes that do not vote get no replicas from the founding records.
    pub(super) metadata: Vec<MetadataRecord>,
    records: Records,
    has_consumer_groups: bool,
    has_standby: bool,
    has_registry: bool,
    has_rules: bool,
}

/// Nodes whose sessions and elections have the default timeouts.
fn with_default_timeouts(mut plan: Plan) -> Plan {
    (plan.unset).extend(["broker.session.timeout.ms", "controller.quorum.election.timeout.ms"]);
    plan
}

fn draw_cluster(seed: u64, rng: &mut SimRng) -> Plan {
    let mut plan = with_room_for_bulk(with_default_timeouts(Plan::new(seed)));
    plan.checks_memory = true;
    plan.nodes = 3 + rng.below(5) as usize;
    let voters = one_of(rng, &[3, 3, 5, 7]).min(plan.nodes);
    plan.joiners = plan.nodes - voters;
    plan.stride = one_of(rng, &[1, 2]);
    plan.shards = one_of(rng, &[1, 2, 4]);
    plan.has_pins = plan.shards == 4;
    plan.has_slow_faults = rng.below(2) == 0;
    plan.storage.direct_bytes_min = one_of(rng, &[2_000, 6_000, 64 << 10]);
    plan.storage.open_files = one_of(rng, &[4, 64]);
    plan = plan.with_plain_clients(one_of(rng, &[16, 32]));
    for feature in [Plan::at_majority, Plan::with_acls, Plan::tiered] {
        if rng.below(3) == 0 {
            plan = feature(plan);
        }
    }
    match rng.below(6) {
        0 | 1 => plan = plan.in_memory(),
        2 => {
            plan.bad_disk = Some(rng.below(plan.nodes as u64) as usize);
            plan = plan.set(UNPROVEN_ELECTIONS, false);
        }
        _ => {}
    }
    if plan.bad_disk.is_none() {
        plan.unset.push("log.scrubber.interval.ms");
    }
    plan
}

/// Three nodes in a row. Half of the time they are the last ones, which often do not vote.
pub(super) fn any_replicas(nodes: usize, rng: &mut SimRng) -> Vec<i32> {
    let first = match rng.below(2) {
        0 => nodes - NODES,
        _ => rng.below(nodes as u64) as usize,
    };
    let mut replicas = Vec::from_iter((first..first + NODES).map(|node| (node % nodes) as i32));
    replicas.rotate_left(rng.below(NODES as u64) as usize);
    replicas
}

/// The topics of the coordinators, each with two partitions.
fn internal_topics(nodes: usize, rng: &mut SimRng) -> Vec<MetadataRecord> {
    let topics = [
        (OFFSETS, OFFSETS_TOPIC),
        (TRANSACTIONS, TRANSACTIONS_TOPIC),
        (SHARE_STATE, SHARE_STATE_TOPIC),
    ];
    let topic = |(id, name)| node::topic(id, name, 2, &[("segment.bytes", "16384")]);
    let mut records = topics.map(topic).concat();
    for record in &mut records {
        if let MetadataRecord::Partition { state, .. } = record {
            *state = PartitionImage::new(any_replicas(nodes, rng).into_iter().map(NodeId).collect());
        }
    }
    records
}

/// The topics that the episodes use.
fn own_topics(plan: &Plan, rng: &mut SimRng) -> Vec<MetadataRecord> {
    let tiering = if plan.has_store { &TIERED[..] } else { &[] };
    let mut records = topic_on(STEADY, "steady", &any_replicas(plan.nodes, rng), &[]);
    records.extend(topic_on(TRIMMED, TRIMMED_NAME, &any_replicas(plan.nodes, rng), tiering));
    if plan.bad_disk.is_none() {
        let loose = [("min.insync.replicas", "1"), ("unclean.leader.election.enable", "true")];
        records.extend(topic_on(FRAGILE, "fragile", &[0, 1], &[&loose, tiering].concat()));
    }
    records
}

impl Features {
    pub(super) fn draw(seed: u64, rng: &mut SimRng) -> Self {
        let mut plan = draw_cluster(seed, rng);
        let records = one_of(rng, &[Records::Unused, Records::Transactions, Records::ShareGroups]);
        let has_consumer_groups = rng.below(3) == 0;
        if records != Records::Unused {
            plan = plan.with(node::table());
        }
        if records == Records::ShareGroups {
            plan = plan.with(share_groups::letters_and_settings());
        }
        if has_consumer_groups {
            plan = plan.with(consumer_groups::wide_topic());
        }
        let nodes = plan.nodes;
        plan = plan.with_nodes(nodes);
        let is_of_cluster = |record: &mut _| matches!(record, MetadataRecord::ProducerIds { .. });
        let mut metadata = Vec::from_iter(plan.founding.extract_if(.., |record| !is_of_cluster(record)));
        metadata.extend(internal_topics(nodes, rng));
        metadata.extend(own_topics(&plan, rng));
        Self {
            plan,
            metadata,
            records,
            has_consumer_groups,
            has_standby: rng.below(4) == 0,
            has_registry: seed % 2 == 1,
            has_rules: !seed.is_multiple_of(3),
        }
    }

    /// Starts the clients, in a cluster that has the `metadata`.
    pub(super) fn start_workloads(
        &self,
        stage: &mut Stage,
        adds_partitions: &Rc<Cell<bool>>,
    ) -> Result<Vec<Box<dyn Workload>>, String> {
        let mut workloads: Vec<Box<dyn Workload>> = Vec::new();
        if self.has_standby {
            let mut topics = vec![PLAIN_NAME];
            topics.extend((self.records == Records::Transactions).then_some(TOPIC_NAME));
            let plan = with_default_timeouts(Plan::new(!self.plan.seed));
            workloads.push(Box::new(Standby::start(stage, plan, topics)?));
        }
        if self.has_registry {
            workloads.push(Box::new(Registries::start(stage, 3_000)?));
        }
        if self.has_rules {
            workloads.push(Box::new(Teams::start(stage, 2_000, Rc::clone(adds_partitions))?));
        }
        if self.has_consumer_groups {
            workloads.push(Box::new(ConsumerGroups::start(&stage.wire)));
        }
        match self.records {
            Records::Unused => {}
            Records::Transactions => workloads.push(Box::new(Transactions::start(&stage.wire))),
            Records::ShareGroups => workloads.push(Box::new(ShareGroups::start(&stage.wire))),
        }
        Ok(workloads)
    }

    pub(super) fn describe(&self) -> String {
        let plan = &self.plan;
        format!(
            "{} nodes of {} shards, {} of which vote; records: {:?}; consumer groups: {}; standby: {}; registry: {}; \
             rules: {}; bad disk: {:?}; in memory: {}; settings: {:?}",
            plan.nodes,
            plan.shards,
            plan.founders(),
            self.records,
            self.has_consumer_groups,
            self.has_standby,
            self.has_registry,
            self.has_rules,
            plan.bad_disk,
            plan.keeps_unflushed,
            plan.overrides
        )
    }
}
