//! Histories of what only tiered topics meet, under all faults of `world/` and of the store.
//!
//! Beside the checks of `watch.rs`, consumers of leaders and followers get every acknowledged record at its
//! offset, skip none, and find each by its time. A retry is never stored twice, whichever replica leads. After
//! unclean elections the uploaded records are still served. In the end the backup of the compacted topic has
//! the log's last values, and when all topics are deleted the store has nothing of them.

use std::{collections::BTreeMap, rc::Rc, time::Duration};

use bytes::Bytes;
use millrace_cluster::{
    controller::topics,
    metadata::{MetadataRecord, NodeId, PartitionImage},
};
use millrace_engine::{Offset, PartitionKey};
use millrace_records::Record;
use uuid::Uuid;

use super::{TIERED, clients::Clients, objects, settings};
use crate::{
    cluster::NODES,
    logs,
    node::{self, SESSION_MS, TABLE, TOPIC, key},
    plan::Plan,
    stage::Stage,
    tally::Tally,
    world::RECOVERY_MS,
};

/// Time with faults, ms.
const FAULTS_MS: i64 = 8_000;
/// Mean time for which the nodes have faults, or have none, ms. An upload needs a leader and a quorum.
const WAVE_MS: u64 = 1_000;
/// `retention.ms` of [`AGING`].
const RETENTION_MS: i64 = 1_200;

pub(super) const fn first_partition(topic: u128) -> PartitionKey {
    let topic = Uuid::from_u128(topic);
    PartitionKey { topic, partition: 0 }
}

/// Partitions with idempotent producers, whose replicas are replaced. Clients delete records of the second.
pub(super) const KEPT: PartitionKey = first_partition(TOPIC.as_u128());
pub(super) const TRIMMED: PartitionKey = PartitionKey { partition: 1, ..KEPT };
/// It is on the nodes 0 and 1, and needs only one of them.
pub(super) const FRAGILE: PartitionKey = first_partition(20);
/// Retention deletes its records.
const AGING: PartitionKey = first_partition(21);
/// Its tiering is turned off and on.
const TOGGLED: PartitionKey = first_partition(22);
const TOGGLED_NAME: &str = "toggled";

pub(super) fn tiered_topic(
    key: PartitionKey,
    name: &str,
    nodes: &[i32],
    configs: &[(&str, &str)],
) -> Vec<MetadataRecord> {
    let configs = [&TIERED[..], &[("segment.bytes", "16384")], configs].concat();
    let mut records = node::topic(key.topic, name, 0, &configs);
    records.push(MetadataRecord::Partition {
        topic: key.topic.into_bytes(),
        partition: 0,
        state: PartitionImage::new(nodes.iter().copied().map(NodeId).collect()),
    });
    records
}

pub(super) fn fragile() -> Vec<MetadataRecord> {
    tiered_topic(FRAGILE, "fragile", &[0, 1], &[("min.insync.replicas", "1")])
}

/// The sizes and settings of a mixed history, without its clients and its damage.
fn plan(seed: u64) -> Plan {
    let plan = Plan {
        founding: Plan::new(seed).founding,
        plain_interval_ms: 0,
        keeps_unflushed: false,
        bad_disk: None,
        has_bit_rot: false,
        ..Plan::mixed(seed)
    };
    let aging = [("retention.ms", &*RETENTION_MS.to_string())];
    let toggled = [("remote.log.delete.on.disable", "true")];
    (plan.tiered().scrubbed(3_000).with(fragile()).with(node::table()))
        .with(tiered_topic(AGING, "aging", &[1, 2, 0], &aging))
        .with(tiered_topic(TOGGLED, TOGGLED_NAME, &[2, 0, 1], &toggled))
}

/// Runs the history of a seed.
///
/// # Errors
/// The check that failed.
pub(crate) fn run(seed: u64) -> Result<Tally, String> {
    let plan = plan(seed);
    let tally = Rc::clone(&plan.tally);
    History::new(plan).run()?;
    Ok(tally.take())
}

struct History {
    stage: Stage,
    clients: BTreeMap<PartitionKey, Rc<Clients>>,
    has_faults: bool,
    /// The faults of `world/` pause.
    is_spared: bool,
    /// The only node whose disk is replaced, so that the quorum keeps a majority that forgets nothing.
    replaced: usize,
    is_replacement_due: bool,
    fragile_leader: Option<usize>,
}

impl History {
    fn new(plan: Plan) -> Self {
        let stage = Stage::new(plan);
        let wire = &stage.wire;
        let clients = [KEPT, TRIMMED, FRAGILE, AGING, TOGGLED, TABLE].map(|key| (key, Clients::new(wire, key)));
        let clients = BTreeMap::from(clients);
        let of = |key| Rc::clone(&clients[&key]);
        of(FRAGILE).is_fragile.set(true);
        of(AGING).is_backfilled.set(!wire.one_in(4));
        for key in [KEPT, TRIMMED] {
            wire.spawn(of(key).write_once_each());
            wire.spawn(of(key).search());
        }
        for key in [FRAGILE, AGING, TOGGLED] {
            wire.spawn(of(key).keep_writing());
        }
        for key in [KEPT, TRIMMED, FRAGILE, AGING, TOGGLED] {
            wire.spawn(of(key).browse());
        }
        wire.spawn(of(TRIMMED).trim());
        wire.spawn(of(TABLE).write_table());
        Self {
            replaced: wire.any_node(),
            is_replacement_due: wire.one_in(2),
            stage,
            clients,
            has_faults: false,
            is_spared: false,
            fragile_leader: None,
        }
    }

    fn run(mut self) -> Result<(), String> {
        self.step_for(self.stage.wire.below(1_500) as i64)?;
        self.has_faults = true;
        self.stage.wire.cluster.call_faults.is_on.set(true);
        while self.stage.world.now < FAULTS_MS {
            if self.stage.wire.one_in(1_500) {
                self.lose_tail()?;
            }
            self.step()?;
        }
        self.has_faults = false;
        self.stage.wire.cluster.call_faults.is_on.set(false);
        self.stage.world.heal();
        self.step_until("the operator's changes end", |stage| stage.world.admin.is_idle())?;
        self.step_until("all replicas are in sync", |stage| stage.world.is_restored())?;
        // Other faults stop most uploads during `lose_tail`, and then no uploaded record is missing from a log.
        if self.stage.wire.one_in(2) {
            self.lose_tail()?;
            self.step_until("all replicas are in sync again", |stage| stage.world.is_restored())?;
        }
        self.step_for(300)?;
        self.stage.wire.is_closing.set(true);
        self.step_until("the clients end", |stage| !stage.wire.has_clients())?;
        self.check_end()
    }

    fn step(&mut self) -> Result<(), String> {
        if self.has_faults {
            self.inject_fault();
        }
        let (world, cluster) = (&self.stage.world, &self.stage.wire.cluster);
        if world.now % 10 == 0 {
            let expired = self.stage.wire.now() + 20 - RETENTION_MS;
            let known = self.clients[&AGING].known.borrow();
            let young = known.iter().find(|(_, (_, time))| *time > expired);
            cluster.set_deletable(AGING, young.map_or(Offset(i64::MAX), |(offset, _)| *offset));
        }
        let leader = cluster.leader_of(FRAGILE);
        if let (None, Some(member), 0) = (leader, cluster.serving(2), world.now % 100) {
            world.admin.elect_unclean(&member, Some(FRAGILE.topic));
        }
        if let Some(node) = leader.filter(|_| leader != self.fragile_leader)
            && let Some((end, _)) = world.log_ends(node, FRAGILE)
        {
            self.fragile_leader = leader;
            if (cluster.image().catalogs().get(&FRAGILE)).is_some_and(|catalog| end < catalog.end) {
                cluster.count("unclean elections over uploaded offsets");
            }
        }
        self.stage.step()
    }

    fn step_for(&mut self, ms: i64) -> Result<(), String> {
        (0..ms).try_for_each(|_| self.step())
    }

    fn step_until(&mut self, what: &str, is_reached: impl Fn(&Stage) -> bool) -> Result<(), String> {
        let until = self.stage.world.now + RECOVERY_MS;
        while !is_reached(&self.stage) {
            self.step()?;
            if self.stage.world.now > until {
                return Err(format!(
                    "it does not come about that {what}: {}",
                    self.stage.world.state()
                ));
            }
        }
        Ok(())
    }

    fn inject_fault(&mut self) {
        self.stage.repeat_messages();
        let (wire, world) = (&self.stage.wire, &mut self.stage.world);
        self.is_spared ^= wire.one_in(WAVE_MS);
        if self.is_spared {
            world.inject_store_fault();
            (0..NODES)
                .filter(|_| wire.one_in(100))
                .for_each(|node| world.start(node));
        } else {
            world.inject_fault();
        }
        let (node, cluster) = (wire.any_node(), &wire.cluster);
        // Then the others have all that it has.
        if self.is_replacement_due && cluster.is_healthy() && world.admin.is_idle() {
            self.is_replacement_due = false;
            world.kill(self.replaced);
            world.replace_folder(self.replaced);
            world.start(self.replaced);
        }
        let Some(member) = cluster.serving(node) else { return };
        match wire.below(4_000) {
            0..=1 => {
                let is_on = if wire.one_in(2) { "true" } else { "false" };
                (world.admin).apply(&member, settings(TOGGLED_NAME, &[("remote.storage.enable", is_on)]));
            }
            2 => {
                let time = Duration::from_millis(wire.below(300));
                (world.admin).remove_replica(&member, key(wire.below(2) as u32), wire.any_node(), time);
            }
            3..=6 => world
                .admin
                .prefer_leader(&member, key(wire.below(2) as u32), wire.any_node()),
            7 => self.is_replacement_due = true,
            _ => {}
        }
    }

    /// The follower of the fragile partition is cut off while its leader uploads, and then the leader is.
    fn lose_tail(&mut self) -> Result<(), String> {
        let cluster = Rc::clone(&self.stage.wire.cluster);
        let Some(leader) = cluster.leader_of(FRAGILE) else {
            return Ok(());
        };
        // Uploads and elections need the other two nodes.
        self.stage.world.heal();
        for (node, ms) in [(1 - leader, 5 * SESSION_MS / 2), (leader, 3 * SESSION_MS)] {
            (0..NODES).for_each(|other| cluster.network.cut_for(node, other, ms));
            for _ in 0..ms {
                self.is_spared = true;
                self.step()?;
            }
        }
        Ok(())
    }

    fn check_end(&mut self) -> Result<(), String> {
        let (stage, cluster) = (&mut self.stage, Rc::clone(&self.clients[&KEPT].wire.cluster));
        cluster.set_deletable(AGING, Offset(i64::MAX));
        stage.world.check_store()?;
        for clients in [KEPT, TRIMMED, FRAGILE, TOGGLED].map(|key| &self.clients[&key]) {
            let uploaded = cluster.image().catalogs().get(&clients.key).map(|catalog| catalog.end);
            let (end, replicas) = match clients.key {
                FRAGILE => (uploaded.unwrap_or_default(), 2),
                _ => (clients.end(), NODES),
            };
            for node in 0..replicas {
                let (clients, what) = (Rc::clone(clients), format!("node {node} serves all of {}", clients.key));
                stage.finish(&what, async move { clients.scan(node, end).await })?;
            }
        }
        stage.step_until("retention reaches the store", |_| {
            objects::named(&cluster, AGING).is_empty()
        })?;
        let wire = Rc::clone(&stage.wire);
        let log = stage.finish("the table is read", async move { logs::read(&wire, TABLE).await })?;
        let expected = last_values(log.records);
        let backup = || last_values(objects::uploaded(&cluster, TABLE, Offset(0)..log.end));
        let is_backed_up = |now| now % 100 == 0 && backup() == expected;
        let backed_up = stage.step_until("the table is backed up", |world| is_backed_up(world.now));
        backed_up.map_err(|found| format!("the backup has {:?}, and the log {expected:?}: {found}", backup()))?;
        let ids = Vec::from_iter(
            cluster
                .image()
                .partitions()
                .filter(|p| p.1 == 0)
                .map(|(topic, ..)| topic.id),
        );
        while cluster.image().partitions().next().is_some() {
            stage.step_until("a node serves", |_| cluster.serving(0).is_some())?;
            let existing = ids.iter().filter(|id| cluster.image().topic_by_id(id).is_some());
            stage.apply(0, existing.flat_map(|id| topics::delete(*id)).collect())?;
            stage.step()?;
        }
        stage.world.check_store()?;
        let mut tally = cluster.plan.tally.borrow_mut();
        tally.add("ms", stage.world.now as usize);
        tally.add("keys backed up", expected.len());
        Ok(())
    }
}

/// The number of each key's last value, unless that is a tombstone.
pub(super) fn last_values(records: impl IntoIterator<Item = (Offset, Record)>) -> BTreeMap<u64, u64> {
    let number = |bytes: Bytes| super::clients::number(&bytes);
    let pairs = (records.into_iter()).map(|(_, record)| (record.key.map_or(0, number), record.value.map(number)));
    let last = BTreeMap::from_iter(pairs);
    (last.into_iter().filter_map(|(key, value)| Some((key, value?)))).collect()
}
