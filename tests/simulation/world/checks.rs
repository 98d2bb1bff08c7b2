//! The checks at the end of a history: everything makes progress again, and no record is lost.

use std::{cell::RefCell, collections::BTreeMap, path::Path, rc::Rc};

use millrace_cluster::{
    controller::slow_disks,
    metadata::{ConfigResource, NodeId},
};
use millrace_engine::{Offset, PartitionKey, ReadError, host::Host};

use super::{RECOVERY_MS, World};
use crate::{
    admin::SCRATCH,
    clients::{FILLING, plain, records},
    cluster::Member,
    groups::GROUPS,
    node::{self, PARTITIONS, SESSION_MS},
    plan::DATA,
    tiering::read_replica,
};

/// Longest time until everything is committed after connections between healthy brokers broke, ms.
/// It is below `replica.lag.time.max.ms`, so that no follower has to leave the ISR for it.
pub(super) const RECONNECTION_MS: i64 = 2_000;
/// The scrubber's pause after a repair could not write its file, ms.
pub(crate) const REPAIR_PAUSE_MS: i64 = 60_000;
/// A pause of all machines, ms. Nodes notice pauses of more than a second.
const COMMON_PAUSE_MS: i64 = 1_200;

impl World {
    /// Ends the faults, and checks what the plain clients know, if the history has them. After damage the
    /// replicas are compared once more after a restart, when no record is in memory.
    pub(crate) fn check_plain_clients(&mut self) -> Result<(), String> {
        if self.cluster.plan.plain_interval_ms == 0 {
            return Ok(());
        }
        self.recover()?;
        self.runs_plain_clients = false;
        self.check_offsets()?;
        self.wait_for_repairs()?;
        self.compare_logs(RECOVERY_MS)?;
        if self.cluster.plan.damaged_nodes().next().is_some() {
            let replaced = |world: &Self| world.cluster.plan.tally.borrow().get("metadata logs replaced");
            let before = replaced(self);
            self.cluster.nodes().for_each(|node| self.kill(node));
            self.heal();
            self.wait_for_repairs()?;
            if replaced(self) > before {
                return Err("damage in a metadata log was found only by a restart".into());
            }
            self.compare_logs(RECOVERY_MS)?;
        }
        if self.cluster.plan.has_store {
            self.check_store()?;
            self.compare_logs(RECOVERY_MS)?;
        }
        self.cluster.nodes().for_each(|node| self.count_repairs(node));
        let mut tally = self.cluster.plan.tally.borrow_mut();
        tally.add("ms", self.now as usize);
        tally.add("records acknowledged", self.clients.acknowledged.get());
        tally.add(
            "disk operations",
            self.machines.iter().map(|m| m.host.operations() as usize).sum(),
        );
        Ok(())
    }

    /// Ends the faults, and waits until the plain clients make progress.
    pub(super) fn recover(&mut self) -> Result<(), String> {
        self.heal();
        self.runs_plain_clients = true;
        self.step_until("all replicas are in sync", RECOVERY_MS, Self::is_restored)?;
        let progress = |world: &Self| {
            [&world.clients.acknowledged, &world.groups.commits, &world.groups.syncs].map(|count| count.get())
        };
        let before = progress(self);
        self.step_until("records, commits and members are acknowledged", RECOVERY_MS, |world| {
            progress(world).iter().zip(before).all(|(now, before)| *now > before) && world.is_restored()
        })
    }

    /// Waits until the scrubbers of damaged nodes have made a whole pass, and no damage is left.
    pub(crate) fn wait_for_repairs(&mut self) -> Result<(), String> {
        let (since_ms, first_ends) = (self.wire.now(), RefCell::new(BTreeMap::new()));
        // The first pass that ends may have begun before the damage. An earlier one may have ended by a wrong clock.
        let is_sound = |shard: &Member| {
            let (context, stats) = (&shard.context, shard.context.scrubber_stats.get());
            let ended = stats
                .pass_ended_ms
                .filter(|ms| (since_ms + 1..=context.wall_ms()).contains(ms) && stats.passes > 0);
            let first = |ms| {
                *first_ends
                    .borrow_mut()
                    .entry((context.shared.node_id, context.shard))
                    .or_insert(ms)
            };
            ended.is_some_and(|ms| ms > first(ms)) && context.engine.damaged_partitions().is_empty()
        };
        self.step_until(
            "all damage is found and repaired",
            RECOVERY_MS + REPAIR_PAUSE_MS,
            |world| {
                let plan = &world.cluster.plan;
                let shards = plan.damaged_nodes().flat_map(|node| world.cluster.shards(node));
                shards.filter(is_sound).count() == plan.damaged_nodes().count() * plan.shards && world.is_restored()
            },
        )
    }

    /// Reads every group's offsets until none is of a deleted topic.
    pub(super) fn check_offsets(&mut self) -> Result<(), String> {
        let reads = self.groups.reads.get();
        self.step_until("no offset of a deleted topic is left", RECOVERY_MS, |world| {
            for node in world.cluster.nodes().filter(|_| world.now % 10 == 0) {
                (0..GROUPS).for_each(|group| world.groups.start_read(node, group));
            }
            let scratch = world.cluster.image().topic(SCRATCH).map(|topic| topic.id);
            let are_current = (world.groups.of_scratch.borrow().iter()).all(|id| id.is_none() || *id == scratch);
            are_current && world.groups.reads.get() >= reads + 2 * GROUPS
        })
    }

    /// In a healthy cluster the quorum gets other leaders, and then all machines stand still at once.
    /// No partition may get another leader by that.
    pub(super) fn check_nobody_is_fenced_in_vain(&mut self) -> Result<(), String> {
        // A reassignment raises the leader epoch too, and so does a move to another core.
        self.step_until("the operator's changes end", RECOVERY_MS, |world| {
            let members = || world.cluster.nodes().filter_map(|node| world.cluster.member(node));
            let balancing = members().find(|member| member.context.settings().auto_core_rebalance_enable);
            if let Some(member) = balancing.as_ref().filter(|_| world.admin.is_idle()) {
                let off = node::setting(ConfigResource::Broker(None), "auto.core.rebalance.enable", false);
                world.admin.apply(member, vec![off]);
            }
            let is_at_rest = |member: Member| {
                let (view, reserved) = (member.context.view(), member.context.reserved());
                let mut placed = view.placement.iter();
                member.coordinator().core_transfers.is_idle()
                    && placed.all(|(key, core)| reserved.permits(&key.topic, core.index()))
            };
            balancing.is_none() && world.admin.is_idle() && members().all(is_at_rest)
        })?;
        self.step_for(SESSION_MS)?;
        self.step_until("all replicas are in sync", RECOVERY_MS, |world| {
            // A broker that counts as slow still hands its partitions over.
            let image = world.cluster.image();
            let is_relieved = |node: usize| slow_disks::hand_over(&image, NodeId(node as i32)).is_empty();
            world.cluster.is_healthy() && world.cluster.nodes().all(is_relieved)
        })?;
        let (elections, offline) = (self.cluster.elections(), self.crashes);
        for _ in 0..2 {
            let members = self.cluster.nodes().filter_map(|node| self.cluster.member(node));
            members.for_each(|member| member.coordinator().controller.quorum.hand_over());
            self.step_for(100)?;
        }
        self.cluster.nodes().for_each(|node| self.pause(node, COMMON_PAUSE_MS));
        self.step_for(COMMON_PAUSE_MS + SESSION_MS)?;
        // A disk may still fail for a fault that was arranged earlier.
        match self.cluster.elections() == elections || self.crashes > offline {
            true => Ok(()),
            false => Err(format!("a healthy broker was fenced: {}", self.state())),
        }
    }

    /// The nodes that have a replica of a partition when the faults are over.
    fn replicas(&self, key: PartitionKey) -> impl Iterator<Item = usize> + use<> {
        (self.cluster.plan.replicas(key.partition).into_iter()).map(|node| node.0 as usize)
    }

    /// Whether all replicas have all that their leaders have, and know that it is committed.
    fn are_equal(&self) -> bool {
        self.is_restored()
            && (0..PARTITIONS).all(|partition| {
                let mut ends = self
                    .replicas(plain(partition))
                    .map(|node| self.log_ends(node, plain(partition)));
                let first = ends.next().flatten();
                first.is_some_and(|(log_end, high_watermark)| log_end == high_watermark) && ends.all(|end| end == first)
            })
    }

    /// Waits until the replicas of the plain topic are equally long. Then compares their records with each
    /// other, and with what was acknowledged or read.
    pub(super) fn compare_logs(&mut self, within_ms: i64) -> Result<(), String> {
        self.step_until("all replicas are equal", within_ms, Self::are_equal)?;
        for key in (0..PARTITIONS).map(plain) {
            let mut logs = self.read_replicas(key)?;
            let known = self.clients.partitions[key.partition as usize].borrow();
            // Some may have yet to delete what others have deleted.
            (logs.iter_mut()).for_each(|log| log.retain(|offset, _| *offset >= known.deleted_below));
            for (node, log) in self.replicas(key).zip(&logs) {
                let mut due = known.values.range(known.deleted_below..);
                if let Some((offset, value)) = due.find(|(offset, value)| log.get(offset) != Some(value)) {
                    let found = log.get(offset);
                    return Err(format!(
                        "record {offset} of {key} was {value}, and is {found:?} on node {node}"
                    ));
                }
                if *log != logs[0] {
                    return Err(format!("the replica of {key} on node {node} differs from the first"));
                }
            }
            let is_missing =
                |(offset, value): &&(Offset, u64)| *offset >= known.deleted_below && logs[0].get(offset) != Some(value);
            for (offset, value) in known.acked_alone.iter().filter(is_missing) {
                if !self.is_set_aside(&[value.to_le_bytes(), [FILLING; 8]].concat()) {
                    return Err(format!(
                        "record {value} was acknowledged at offset {offset} of {key}, and is neither there nor set aside"
                    ));
                }
                self.cluster.count("records with acks=1 set aside");
            }
        }
        Ok(())
    }

    /// Whether some node has these bytes in its folder `set-aside`.
    pub(crate) fn is_set_aside(&self, bytes: &[u8]) -> bool {
        let folder = Path::new(DATA).join("set-aside");
        self.cluster.nodes().map(|node| self.host(node)).any(|host| {
            let is_entry = |path: &Path| path.starts_with(&folder) && path.extension().is_some_and(|end| end != "new");
            let mut entries = host.files().into_iter().filter(|path| is_entry(path));
            entries.any(|path| memchr::memmem::find(&host.contents(&path), bytes).is_some())
        })
    }

    /// The records of all replicas at one moment. A request that was still on its way makes it read again.
    fn read_replicas(&mut self, key: PartitionKey) -> Result<Vec<BTreeMap<Offset, u64>>, String> {
        let ends = |world: &Self| Vec::from_iter(world.replicas(key).map(|node| world.log_ends(node, key)));
        loop {
            self.step_until("all replicas stay equal", RECOVERY_MS, Self::are_equal)?;
            let before = ends(self);
            let logs = self
                .replicas(key)
                .map(|node| match self.cluster.plan.has_store {
                    true => self.read_tiers(node, key),
                    false => self.read_log(node, key),
                })
                .collect::<Result<_, _>>();
            // No shard has a replica while it moves between cores. One that does not return fails the wait above.
            let is_moving = ends(self).contains(&None);
            if !is_moving && (logs.is_err() || ends(self) == before) {
                return logs;
            }
        }
    }

    /// The records that a replica serves from its disk and from the store, except those that may be deleted.
    fn read_tiers(&mut self, node: usize, key: PartitionKey) -> Result<BTreeMap<Offset, u64>, String> {
        let (end, _) = self.log_ends(node, key).ok_or("the node has the replica")?;
        let (wire, read) = (Rc::clone(&self.wire), Rc::new(RefCell::new(None)));
        let (offsets, result) = (self.cluster.deletable(key)..end, Rc::clone(&read));
        (self.wire.host)
            .spawn(async move { drop(result.replace(Some(read_replica(&wire, (node, key), offsets).await))) });
        self.step_until("a replica is read", RECOVERY_MS, |_| read.borrow().is_some())?;
        read.take().expect("the read has ended")
    }

    /// All records of a replica.
    fn read_log(&mut self, node: usize, key: PartitionKey) -> Result<BTreeMap<Offset, u64>, String> {
        let core = self.cluster.replica(node, key).ok_or("the node has the replica")?;
        let read = Rc::new(RefCell::new(None));
        let (shard, result) = (Rc::clone(&core), Rc::clone(&read));
        shard.context.host.clone().spawn(async move {
            let (mut all, mut next) = (BTreeMap::new(), Offset(0));
            let outcome = loop {
                match shard.context.engine.read(key, next, 100_000, true).await {
                    Ok(some) if some.bytes.is_empty() => break Ok(all),
                    Ok(some) => {
                        all.extend(records(some.bytes.into()));
                        next = all.last_key_value().map_or(next, |(offset, _)| *offset + 1);
                    }
                    // What is before it was deleted.
                    Err(ReadError::OffsetOutOfRange { log_start, .. }) if next < log_start => next = log_start,
                    Err(error) => break Err(format!("{key} on node {node}: {error}")),
                }
            };
            result.replace(Some(outcome));
        });
        self.step_until("a replica is read", RECOVERY_MS, |world| {
            read.borrow().is_some() && world.cluster.replica(node, key).is_some()
        })?;
        // A move to another core may outlast the faults.
        match self
            .cluster
            .replica(node, key)
            .is_some_and(|now| Rc::ptr_eq(&now, &core))
        {
            true => read.take().expect("the read has ended"),
            false => self.read_log(node, key),
        }
    }
}
