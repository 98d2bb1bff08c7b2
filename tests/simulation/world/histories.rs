//! Histories of the plain clients alone.

use std::rc::Rc;

use millrace_engine::{disk::sim::Fault, host::Host};

use super::{RECOVERY_MS, World, checks::RECONNECTION_MS};
use crate::{
    clients::plain,
    cluster::NODES,
    node::{FREE_BYTES_MIN, PARTITIONS, SESSION_MS},
    plan::Plan,
};

/// Time with faults, ms.
const FAULTS_MS: i64 = 5_000;
/// Time after which brokers with full disks have settled who leads, ms.
const FULL_MS: i64 = 5_000;

/// A mistake of the operator's, to show that the checks find it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Mistake {
    None,
    /// Any replica may lead, whatever it lacks.
    UncleanElections,
}

/// What happened in a history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct HistoryCounts {
    pub(crate) acknowledged: usize,
    /// Offsets that were committed, and reads of offsets that got a response.
    pub(crate) commits: usize,
    pub(crate) reads: usize,
    pub(crate) elections: usize,
    pub(crate) crashes: usize,
    /// Operations of all disks, by which two histories can be compared.
    pub(crate) operations: u64,
}

/// A cluster whose plain clients begin a request every few milliseconds.
pub(crate) fn busy(seed: u64) -> Plan {
    Plan::new(seed).with_plain_clients(3)
}

fn strike(world: &mut World, ms: i64) -> Result<(), String> {
    (0..ms).try_for_each(|_| {
        world.inject_fault();
        world.step()
    })
}

/// Runs the faults of a plan, and all checks.
///
/// # Errors
/// The check that failed.
pub(crate) fn run(plan: Plan, mistake: Mistake) -> Result<HistoryCounts, String> {
    let mut world = World::new(plan);
    world.elects_uncleanly = mistake == Mistake::UncleanElections;
    strike(&mut world, FAULTS_MS)?;
    world.check_plain_clients()?;
    world.check_nobody_is_fenced_in_vain()?;
    // No later append repairs what a lost connection leaves open.
    world.cluster.network.cut(0, 1);
    world.cluster.network.cut(0, 2);
    world.cluster.network.cut(1, 2);
    world.compare_logs(RECONNECTION_MS)?;
    Ok(HistoryCounts {
        acknowledged: world.clients.acknowledged.get(),
        commits: world.groups.commits.get(),
        reads: world.groups.reads.get(),
        elections: world.cluster.elections(),
        crashes: world.crashes,
        operations: world.machines.iter().map(|m| m.host.operations()).sum(),
    })
}

/// Runs a history of a topic with `durability=memory`. First brokers are killed, also all at once,
/// amid the other faults. Then one at a time loses power or its tmpfs, and is back before it is
/// fenced. Returns the number of batches that the last processes have staged.
///
/// # Errors
/// The check that failed.
pub(crate) fn in_memory(seed: u64) -> Result<u64, String> {
    let mut world = World::new(busy(seed).in_memory());
    strike(&mut world, FAULTS_MS / 2)?;
    for _ in 0..2 {
        world.recover()?;
        (0..NODES).for_each(|node| world.crash(node));
    }
    for node in 0..NODES {
        world.recover()?;
        world.step_until("the operator's changes end", RECOVERY_MS, |world| world.admin.is_idle())?;
        world.recover()?;
        world.crash(node);
        world.host(node).clear_tmpfs();
        if seed.is_multiple_of(2) {
            world.cut_power(node);
        }
    }
    world.check_plain_clients()?;
    let shards = (0..NODES).flat_map(|node| world.cluster.shards(node));
    Ok(shards
        .map(|shard| shard.context.engine.counters().staged_batches.get())
        .sum())
}

/// All brokers die at once, and each in turn restarts from a snapshot of its disk. One of the others starts
/// only after it is fenced. Returns the number of records acknowledged between snapshots and crashes.
///
/// # Errors
/// The check that failed.
pub(crate) fn with_snapshots(seed: u64) -> Result<usize, String> {
    let mut world = World::new(busy(seed));
    let mut endangered = 0;
    for bad in 0..NODES {
        world.recover()?;
        let acknowledged = world.clients.acknowledged.get();
        world.take_snapshot(bad);
        let ms = 20 + world.rng.below(200) as i64;
        world.step_for(ms)?;
        world.recover()?;
        endangered += world.clients.acknowledged.get() - acknowledged;
        assert!(world.restore_snapshot(bad), "no broker has restarted");
        (0..NODES).for_each(|node| world.crash(node));
        let early = (bad + 1 + world.rng.below(2) as usize) % NODES;
        world.start(bad);
        world.start(early);
        let ms = world.rng.below(3 * SESSION_MS as u64) as i64;
        world.step_for(ms)?;
    }
    world.check_plain_clients()?;
    Ok(endangered)
}

/// Fills the disks of all brokers, and makes room again.
///
/// # Errors
/// The check that failed.
pub(crate) fn out_of_space(seed: u64) -> Result<(), String> {
    let mut world = World::new(busy(seed));
    world.recover()?;
    for host in (0..NODES).map(|node| world.host(node)) {
        host.inject(Fault::Full(host.used() + FREE_BYTES_MIN / 2));
    }
    world.step_for(FULL_MS)?;
    world.runs_plain_clients = false;
    world.step_for(FULL_MS)?;
    let elections = world.cluster.elections();
    for key in (0..PARTITIONS).map(plain) {
        let (clients, leader) = (
            Rc::clone(&world.clients),
            world.cluster.leader_of(key).ok_or("it has a leader")?,
        );
        (world.wire.host).spawn(async move { _ = clients.delete_records(leader, key).await });
    }
    world.step_for(FULL_MS)?;
    let more = world.cluster.elections() - elections;
    if more > 0 {
        return Err(format!(
            "{more} elections among brokers without disk space: {}",
            world.state()
        ));
    }
    (0..NODES).for_each(|node| world.host(node).inject(Fault::Full(u64::MAX)));
    world.recover()
}
