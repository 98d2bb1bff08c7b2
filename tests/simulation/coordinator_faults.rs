//! Faults that aim at the coordinators of internal topics, beside those of `world.rs`.

use millrace_broker::shard::topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};
use millrace_cluster::metadata::{ConfigResource, MetadataRecord};
use millrace_engine::{PartitionKey, host::Host};
use uuid::Uuid;

use crate::{
    cluster::{Member, NODES},
    node::{self, MIN_INSYNC},
    stage::Stage,
    workload::Workload,
};

pub(crate) const OFFSETS: Uuid = Uuid::from_u128(9);
pub(crate) const SHARE_STATE: Uuid = Uuid::from_u128(11);
const TOPICS: [(Uuid, &str); 2] = [(OFFSETS, OFFSETS_TOPIC), (SHARE_STATE, SHARE_STATE_TOPIC)];

/// The records of both internal topics, with so many partitions.
pub(crate) fn internal_topics(of_offsets: u32, of_share_state: u32) -> Vec<MetadataRecord> {
    let topic = |(id, name), partitions| node::topic(id, name, partitions, &[("segment.bytes", "16384")]);
    [topic(TOPICS[0], of_offsets), topic(TOPICS[1], of_share_state)].concat()
}

/// Sets `min.insync.replicas` of both internal topics.
pub(crate) fn min_insync(replicas: usize) -> Vec<MetadataRecord> {
    let set = |(_, name): (_, &str)| {
        let topic = ConfigResource::Topic(name.into());
        node::setting(topic, "min.insync.replicas", replicas)
    };
    TOPICS.map(set).into()
}

/// Replaces the logs of a shard's group and share coordinators by snapshots.
pub(crate) async fn snapshot(member: Member) {
    if member.is_coordinator() {
        member.coordinator().groups.snapshot().await;
    }
    member.share_coordinator.snapshot().await;
}

/// Runs a workload for `ms` under all faults, and heals the stage.
pub(crate) fn strike(stage: &mut Stage, ms: i64, workload: &mut impl Workload) -> Result<(), String> {
    stage.heal()?;
    stage.wire.cluster.call_faults.is_on.set(true);
    for _ in 0..ms {
        // At the full rate groups would rarely get through a rebalance.
        if stage.wire.one_in(2) {
            stage.world.inject_fault();
        }
        stage.repeat_messages();
        workload.inject_fault(stage);
        stage.step()?;
    }
    stage.heal()?;
    stage.step_until("the operator's changes end", |world| world.admin.is_idle())?;
    stage.heal()
}

pub(crate) struct CoordinatorFaults {
    /// The partitions whose leaders are aimed at.
    targets: Vec<PartitionKey>,
    /// A node that is about to crash, and when.
    doomed: Option<(usize, i64)>,
    /// When the internal topics stop asking for all replicas.
    strict_until: Option<i64>,
    /// Coordinators that crashed with records that they had not committed, or had been refused.
    pub(crate) ambushes: usize,
}

impl CoordinatorFaults {
    pub(crate) fn new(targets: Vec<PartitionKey>) -> Self {
        Self {
            targets,
            doomed: None,
            strict_until: None,
            ambushes: 0,
        }
    }

    /// Call it once a millisecond.
    pub(crate) fn inject(&mut self, stage: &mut Stage) {
        let (wire, world) = (&stage.wire, &mut stage.world);
        if let Some((node, _)) = self.doomed.take_if(|(_, at)| *at <= world.now) {
            world.crash(node);
            self.ambushes += 1;
        }
        // A tenth of the time is enough, and the looks below are not free.
        if !wire.one_in(10) {
            return;
        }
        let key = self.targets[wire.below(self.targets.len() as u64) as usize];
        let Some(member) = wire.cluster.leader(key) else { return };
        let Some(slot) = member.replication.slot(&key) else {
            return;
        };
        let (node, status) = (member.context.shared.node_id.0 as usize, slot.partition.status());
        let Some(first) = wire.cluster.serving(node) else {
            return;
        };
        let image = wire.cluster.image();
        let lacks_replica = (image.partition(&key.topic, key.partition)).is_some_and(|p| p.isr.len() < NODES);
        if self.strict_until.take_if(|at| *at <= world.now).is_some() {
            world.admin.apply(&first, min_insync(MIN_INSYNC));
            if self.doomed.is_none() && wire.one_in(3) {
                self.doomed = Some((node, world.now + wire.below(40) as i64));
            }
        } else if self.strict_until.is_none() && lacks_replica && wire.one_in(25) {
            // The coordinators stay, and their appends are refused.
            world.admin.apply(&first, min_insync(NODES));
            self.strict_until = Some(world.now + 50 + wire.below(250) as i64);
        } else if self.doomed.is_none() && status.high_watermark < status.log_end && wire.one_in(120) {
            wire.cluster.cut_off(&[node], 500);
            self.doomed = Some((node, world.now + 20 + wire.below(300) as i64));
        } else if wire.one_in(20) {
            member.context.host.clone().spawn(snapshot(member));
        }
    }
}
