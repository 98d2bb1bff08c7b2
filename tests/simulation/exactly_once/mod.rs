//! Histories with transactions and a compacted topic, under the faults of `world.rs` and some of
//! their own.
//!
//! Producers of both protocol versions commit, abort, time out, die, and go on as zombies. Requests
//! and calls come again, often several transactions later. A leader is cut off and crashes with a
//! marker that only it has. A replica is away for longer than tombstones are kept, or begins empty.
//!
//! Checked all the time, by `read_committed` consumers of leaders and followers (`ledger.rs`):
//!
//! 1. No record or offset of a transaction is seen unless its producer asked for a commit before it
//!    was fenced.
//! 2. EndTxn, all records and the offset agree on whether a transaction is committed.
//! 3. A record has one offset, and all consumers skip the same records.
//! 4. A stable offset is not older than the last one that was committed.
//! 5. No transaction is still open on a partition when its producer writes there in a later epoch.
//!
//! And in the end: every last stable offset reaches its log end, every replica has all committed
//! records, and every replica of the compacted topic has the right last value of each key.
//!
//! Version 1 cannot tell a late EndTxn, marker or offset from one of the next transaction with the
//! same epoch (KIP-890). A transaction that begins while one is on its way is exempt from 1, 2 and 4.

mod consumer;
mod ledger;
mod producer;

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

use millrace_broker::{
    coordinator::groups::partition_of,
    shard::topics::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC},
};
use millrace_cluster::metadata::MetadataRecord;
use millrace_engine::{Offset, PartitionKey, host::Host};
use uuid::Uuid;

use self::ledger::Ledger;
pub(crate) use self::{consumer::unpack, ledger::ConsumedRecord};
use crate::{
    node::{self, PARTITIONS, TABLE, key},
    plan::Plan,
    stage::Stage,
    wire::Wire,
    workload::Workload,
    world::World,
};

/// Transactional ids. Those with an even index speak version 2.
const CLIENTS: usize = 6;
const OFFSETS: Uuid = Uuid::from_u128(9);
pub(crate) const TRANSACTIONS: Uuid = Uuid::from_u128(10);
/// Partitions of each internal topic.
const INTERNAL_PARTITIONS: u32 = 2;
/// Time with faults, ms.
const FAULTS_MS: i64 = 8_000;
/// Time for which a replica is away, ms: several times what a tombstone needs to go.
const AWAY_MS: i64 = 2_000;

/// A transactional id, which is also the name of its group.
#[derive(Clone)]
struct Identity {
    id: Rc<str>,
    is_version_2: bool,
}

fn identity(client: usize) -> Identity {
    Identity {
        // Both versions on both partitions.
        id: format!("client-{}{client}", client / 2).into(),
        is_version_2: client.is_multiple_of(2),
    }
}

fn internal_partition(topic: Uuid, id: &str) -> PartitionKey {
    let partition = partition_of(id, INTERNAL_PARTITIONS as usize);
    PartitionKey { topic, partition }
}

fn group_partition(group: &str) -> PartitionKey {
    internal_partition(OFFSETS, group)
}

fn coordinator_partition(id: &str) -> PartitionKey {
    internal_partition(TRANSACTIONS, id)
}

/// The partitions that consumers read.
fn consumed() -> impl Iterator<Item = PartitionKey> {
    (0..PARTITIONS).map(key).chain([TABLE])
}

pub(crate) fn founding() -> Vec<MetadataRecord> {
    let small = ("segment.bytes", "16384");
    [
        node::table(),
        node::topic(OFFSETS, OFFSETS_TOPIC, INTERNAL_PARTITIONS, &[small]),
        node::topic(TRANSACTIONS, TRANSACTIONS_TOPIC, INTERNAL_PARTITIONS, &[small]),
    ]
    .concat()
}

/// What all clients share.
struct ClientsShared {
    wire: Rc<Wire>,
    ledger: RefCell<Ledger>,
    /// For each client, its latest process that has fenced the earlier ones.
    initialized: [Cell<u64>; CLIENTS],
    /// Deleted keys that a replica had no trace of in the end.
    purged: Cell<usize>,
}

impl ClientsShared {
    fn new(wire: &Rc<Wire>) -> Rc<Self> {
        Rc::new(Self {
            wire: Rc::clone(wire),
            ledger: RefCell::default(),
            initialized: Default::default(),
            purged: Cell::new(0),
        })
    }

    fn spawn<F: Future<Output = ()> + 'static>(self: &Rc<Self>, task: impl FnOnce(Rc<Self>) -> F) {
        self.wire.spawn(task(Rc::clone(self)));
    }

    fn check(&self, check: impl FnOnce(&mut Ledger) -> Result<(), String>) {
        if let Err(violation) = check(&mut self.ledger.borrow_mut()) {
            self.wire.cluster.violate(violation);
        }
    }
}

/// What happened in a history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct HistoryCounts {
    pub(crate) committed: usize,
    pub(crate) aborted: usize,
    pub(crate) excused: usize,
    /// Requests and calls that came again.
    pub(crate) repeated: usize,
    /// Leaders that were cut off as they got a marker, and crashed.
    pub(crate) ambushes: usize,
    pub(crate) purged: usize,
}

/// The producers and consumers, in a cluster that has the topics of [`founding`].
pub(crate) struct Transactions {
    shared: Rc<ClientsShared>,
    /// A node that is about to crash, and when.
    doomed: Option<(usize, i64)>,
    ambushes: usize,
}

/// Runs the history of a seed.
///
/// # Errors
/// The check that failed.
pub(crate) fn run(plan: Plan) -> Result<HistoryCounts, String> {
    let stage = &mut Stage::new(plan.with(founding()));
    let mut transactions = Transactions::start(&stage.wire);
    stage.wire.cluster.call_faults.is_on.set(true);
    while stage.world.now < FAULTS_MS {
        stage.world.inject_fault();
        stage.repeat_messages();
        transactions.inject_fault(stage);
        stage.step()?;
    }
    stage.heal()?;
    transactions.check_progress(stage)?;
    stage.close()?;
    transactions.check_end(stage)?;
    stage.world.check_plain_clients()?;
    let ledger = transactions.shared.ledger.borrow();
    Ok(HistoryCounts {
        committed: ledger.count(true),
        aborted: ledger.count(false),
        excused: ledger.transactions.iter().filter(|t| t.is_excused).count(),
        repeated: stage.repeated,
        ambushes: transactions.ambushes,
        purged: transactions.shared.purged.get(),
    })
}

/// Starts the producers alone, in a cluster that has the topics of [`founding`]. Returns their groups, which
/// commit offsets of the first partition.
pub(crate) fn start_producers(wire: &Rc<Wire>, clients: usize) -> Vec<String> {
    let shared = ClientsShared::new(wire);
    (0..clients).for_each(|client| producer::start(&shared, client, 1, 0));
    shared.spawn(producer::write_plainly);
    (0..clients).map(|client| identity(client).id.to_string()).collect()
}

/// The end of a partition, if it is the last stable offset of every replica.
fn stable_end(world: &World, key: PartitionKey) -> Option<Offset> {
    let mut ends = world.cluster.replicas_of(key).into_iter().map(|node| {
        let slot = world.cluster.replica(node, key)?.replication.slot(&key)?;
        Some(slot.partition.last_stable_offset()).filter(|stable| *stable == slot.partition.status().log_end)
    });
    let first = ends.next()??;
    ends.all(|end| end == Some(first)).then_some(first)
}

impl Transactions {
    pub(crate) fn start(wire: &Rc<Wire>) -> Self {
        let shared = ClientsShared::new(wire);
        (0..CLIENTS).for_each(|client| producer::start(&shared, client, 1, 0));
        consumed().for_each(|key| shared.spawn(|shared| consumer::follow(shared, key)));
        shared.spawn(consumer::follow_offsets);
        shared.spawn(producer::write_plainly);
        Self {
            shared,
            doomed: None,
            ambushes: 0,
        }
    }
}

impl Workload for Transactions {
    fn inject_fault(&mut self, stage: &mut Stage) {
        let wire = &self.shared.wire;
        let world = &mut stage.world;
        if let Some((node, _)) = self.doomed.take_if(|(_, at)| *at <= world.now) {
            world.crash(node);
            self.ambushes += 1;
        }
        if let Some(node) = wire.cluster.call_faults.marked.take()
            && self.doomed.is_none()
            && wire.one_in(60)
        {
            wire.cluster.cut_off(&[node], 600);
            self.doomed = Some((node, world.now + 20 + wire.below(400) as i64));
        }
        let node = wire.any_node();
        let Some(member) = wire.cluster.serving(node) else {
            return;
        };
        let host = member.context.host.clone();
        match wire.below(6_000) {
            0 => world.pause(node, AWAY_MS),
            1 | 2 => world.replace_followers(&member, TABLE),
            3..=15 => {
                for shard in wire.cluster.shards(node) {
                    host.spawn(async move { shard.transactions.snapshot().await });
                }
            }
            16..=40 => host.spawn(async move { member.coordinator().groups.snapshot().await }),
            _ => {}
        }
    }

    fn check_progress(&mut self, stage: &mut Stage) -> Result<(), String> {
        let committed = || self.shared.ledger.borrow().count(true);
        let before = committed();
        (stage.wire.cluster.plan.tally.borrow_mut()).add("transactions committed", before);
        stage.step_until("transactions commit again", |_| committed() > before + CLIENTS)
    }

    fn check_end(&mut self, stage: &mut Stage) -> Result<(), String> {
        let offsets = (0..INTERNAL_PARTITIONS).map(|partition| PartitionKey {
            topic: OFFSETS,
            partition,
        });
        let all: Vec<_> = consumed().chain(offsets).collect();
        let is_stable = |world: &World| world.is_restored() && all.iter().all(|key| stable_end(world, *key).is_some());
        stage.world.wait_for_repairs()?;
        stage.step_until("the last stable offsets reach the log ends", is_stable)?;
        // The cleaner has time to remove what it may. Followers report once a second.
        stage.step_for(2_500)?;
        stage.step_until("the last stable offsets stay at the log ends", is_stable)?;
        let ends: Vec<_> = consumed()
            .filter_map(|key| Some((key, stable_end(&stage.world, key)?)))
            .collect();
        let shared = Rc::clone(&self.shared);
        stage.finish("all replicas and stable offsets are read", async move {
            let mut logs = Vec::new();
            for (key, end) in ends {
                for node in shared.wire.cluster.replicas_of(key) {
                    logs.push((node, key, consumer::scan(&shared, node, key, end).await));
                }
            }
            // Every transaction with a record has its verdict now.
            for (node, key, log) in logs {
                shared.check(|ledger| match key {
                    TABLE => (ledger.check_table(node, key, &log)).map(|gone| shared.purged.update(|n| n + gone)),
                    _ => ledger.check_log(node, key, &log),
                });
            }
            for client in 0..CLIENTS {
                while !consumer::check_offset(&shared, client).await {}
            }
        })
    }
}
