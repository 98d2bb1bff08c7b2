//! Histories with transactions and a compacted topic, under the faults of `world.rs` and some of
//! their own. The transaction coordinator, calls, markers, offsets in transactions and the cleaner
//! are the code that brokers run.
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
mod requests;
mod wire;

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use millrace::{
    coordinator::groups::partition_of,
    replication::{
        calls,
        services::{ReceiveFrames, SendFrames},
    },
    shard::topics::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC},
};
use millrace_cluster::metadata::MetadataRecord;
use millrace_engine::{Offset, PartitionKey, disk::sim::Process, host::Host};
use uuid::Uuid;

use self::{ledger::Ledger, requests::Identity, wire::Wire};
use crate::{
    call_faults::Repeated,
    cluster::NODES,
    node::{self, PARTITIONS, TABLE_NAME, key},
    world::{RECOVERY_MS, World},
};

/// Transactional ids. Those with an even index speak version 2.
const CLIENTS: usize = 6;
/// The compacted partition.
const TABLE: PartitionKey = PartitionKey {
    topic: Uuid::from_u128(8),
    partition: 0,
};
const OFFSETS: Uuid = Uuid::from_u128(9);
const TRANSACTIONS: Uuid = Uuid::from_u128(10);
/// Partitions of each internal topic.
const INTERNAL_PARTITIONS: u32 = 2;
/// Time with faults, ms.
const FAULTS_MS: i64 = 8_000;
/// Time for which a replica is away, ms: several times what a tombstone needs to go.
const AWAY_MS: i64 = 2_000;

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

/// What the cluster is founded with. Producer ids would begin at random otherwise.
fn founding() -> Vec<MetadataRecord> {
    let small = ("segment.bytes", "16384");
    let compacted = [
        small,
        ("cleanup.policy", "compact"),
        ("delete.retention.ms", "100"),
        ("max.compaction.lag.ms", "200"),
        ("min.cleanable.dirty.ratio", "0.1"),
    ];
    [
        vec![MetadataRecord::ProducerIds { next: 1_000 }],
        node::topic(TABLE.topic, TABLE_NAME, 1, &compacted),
        node::topic(OFFSETS, OFFSETS_TOPIC, INTERNAL_PARTITIONS, &[small]),
        node::topic(TRANSACTIONS, TRANSACTIONS_TOPIC, INTERNAL_PARTITIONS, &[small]),
    ]
    .concat()
}

/// What all clients share.
struct Shared {
    wire: Wire,
    ledger: RefCell<Ledger>,
    /// For each client, its latest process that has fenced the earlier ones.
    initialized: [Cell<u64>; CLIENTS],
    /// Tasks that have not ended.
    running: Cell<usize>,
    /// Deleted keys that a replica had no trace of in the end.
    purged: Cell<usize>,
}

impl Shared {
    fn spawn<F: Future<Output = ()> + 'static>(self: &Rc<Self>, task: impl FnOnce(Rc<Self>) -> F) {
        let (task, shared) = (task(Rc::clone(self)), Rc::clone(self));
        self.running.update(|running| running + 1);
        self.wire.host.spawn(async move {
            task.await;
            shared.running.update(|running| running - 1);
        });
    }

    fn check(&self, check: impl FnOnce(&mut Ledger) -> Result<(), String>) {
        if let Err(violation) = check(&mut self.ledger.borrow_mut()) {
            self.wire.cluster.violate(violation);
        }
    }
}

/// What happened in a history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Outcome {
    pub(crate) committed: usize,
    pub(crate) aborted: usize,
    pub(crate) excused: usize,
    /// Requests and calls that came again.
    pub(crate) repeated: usize,
    /// Leaders that were cut off as they got a marker, and crashed.
    pub(crate) ambushes: usize,
    pub(crate) purged: usize,
}

struct History {
    world: World,
    shared: Rc<Shared>,
    clients: Process,
    /// A node that is about to crash, and when.
    doomed: Option<(usize, i64)>,
    repeated: usize,
    ambushes: usize,
}

/// Runs the history of a seed.
///
/// # Errors
/// The check that failed.
pub(crate) fn run(seed: u64) -> Result<Outcome, String> {
    let mut history = History::new(seed);
    let shared = Rc::clone(&history.shared);
    shared.wire.cluster.call_faults.is_on.set(true);
    while history.world.now < FAULTS_MS {
        history.world.inject_fault();
        history.inject_fault();
        history.step()?;
    }
    shared.wire.cluster.call_faults.is_on.set(false);
    history.world.heal();
    history.step_until("all replicas are in sync", |h| h.world.is_restored())?;
    let committed = || shared.ledger.borrow().count(true);
    let before = committed();
    history.step_until("transactions commit again", |_| committed() > before + CLIENTS)?;
    shared.wire.is_closing.set(true);
    history.step_until("the clients end", |_| shared.running.get() == 0)?;
    history.check_end()?;
    let ledger = shared.ledger.borrow();
    Ok(Outcome {
        committed: ledger.count(true),
        aborted: ledger.count(false),
        excused: ledger.transactions.iter().filter(|t| t.is_excused).count(),
        repeated: history.repeated,
        ambushes: history.ambushes,
        purged: shared.purged.get(),
    })
}

/// Takes one of the messages that wait to come again, each after 150 ms on average.
fn take_due<T>(wire: &Wire, waiting: &RefCell<Vec<T>>) -> Option<T> {
    let (index, mut waiting) = (wire.below(150) as usize, waiting.borrow_mut());
    (index < waiting.len()).then(|| waiting.swap_remove(index))
}

impl History {
    fn new(seed: u64) -> Self {
        let world = World::without_clients(seed, founding());
        let shared = Rc::new(Shared {
            wire: Wire::new(seed ^ 0x7a, &world.cluster),
            ledger: RefCell::default(),
            initialized: Default::default(),
            running: Cell::new(0),
            purged: Cell::new(0),
        });
        (0..CLIENTS).for_each(|client| producer::start(&shared, client, 1, 0));
        consumed().for_each(|key| shared.spawn(|shared| consumer::follow(shared, key)));
        shared.spawn(consumer::follow_offsets);
        shared.spawn(producer::write_plainly);
        Self {
            world,
            clients: Process::new(&shared.wire.host),
            shared,
            doomed: None,
            repeated: 0,
            ambushes: 0,
        }
    }

    fn step(&mut self) -> Result<(), String> {
        self.shared.wire.host.advance(Duration::from_millis(1));
        self.clients.turn();
        self.world.step()
    }

    fn step_until(&mut self, what: &str, is_reached: impl Fn(&Self) -> bool) -> Result<(), String> {
        let until = self.world.now + RECOVERY_MS;
        while !is_reached(self) {
            self.step()?;
            if self.world.now > until {
                return Err(format!("it does not come about that {what}: {}", self.world.state()));
            }
        }
        Ok(())
    }

    fn inject_fault(&mut self) {
        self.repeat_messages();
        let (wire, world) = (&self.shared.wire, &mut self.world);
        if let Some((node, _)) = self.doomed.take_if(|(_, at)| *at <= world.now) {
            world.crash(node);
            self.ambushes += 1;
        }
        if let Some(node) = wire.cluster.call_faults.marked.take()
            && self.doomed.is_none()
            && wire.one_in(60)
        {
            (0..NODES).for_each(|other| wire.cluster.network.cut_for(node, other, 600));
            self.doomed = Some((node, world.now + 20 + wire.below(400) as i64));
        }
        let node = wire.any_node();
        let Some(member) = wire.cluster.serving(node) else {
            return;
        };
        let host = member.context.host.clone();
        match wire.below(6_000) {
            0 => world.pause(node, AWAY_MS),
            1 | 2 => world.admin.replace_followers(&member, TABLE, wire.below(1 << NODES)),
            3..=15 => host.spawn(async move { member.transactions.snapshot().await }),
            16..=40 => host.spawn(async move { member.coordinator().groups.snapshot().await }),
            _ => {}
        }
    }

    fn repeat_messages(&mut self) {
        let (wire, cluster) = (&self.shared.wire, &self.shared.wire.cluster);
        if let Some(send) = take_due(wire, &wire.repeated) {
            send(wire);
            self.repeated += 1;
        }
        if let Some(Repeated { to, frame, stray }) = take_due(wire, &cluster.call_faults.repeated)
            && let Some(member) = cluster.member(to)
            && let Ok((_, (mut tx, mut rx), theirs)) = cluster.network.connect(to, to)
        {
            let host = member.context.host.clone();
            host.spawn(async move { drop(calls::serve_stream(&member.replication, theirs.0, theirs.1).await) });
            host.spawn(async move {
                let is_answered = tx.send(vec![vec![frame]]).await.is_ok() && rx.next().await.is_ok();
                if !is_answered {
                    // The handler may still run.
                    std::future::pending::<()>().await;
                }
                drop(stray);
            });
            self.repeated += 1;
        }
    }

    /// The end of a partition, if it is the last stable offset of every replica.
    fn stable_end(&self, key: PartitionKey) -> Option<Offset> {
        let mut ends = (0..NODES).map(|node| {
            let slot = self.world.cluster.serving(node)?.replication.slot(&key)?;
            Some(slot.partition.last_stable_offset()).filter(|stable| *stable == slot.partition.status().log_end)
        });
        let first = ends.next()??;
        ends.all(|end| end == Some(first)).then_some(first)
    }

    fn check_end(&mut self) -> Result<(), String> {
        let offsets = (0..INTERNAL_PARTITIONS).map(|partition| PartitionKey {
            topic: OFFSETS,
            partition,
        });
        let all: Vec<_> = consumed().chain(offsets).collect();
        let is_stable = |h: &Self| h.world.is_restored() && all.iter().all(|key| h.stable_end(*key).is_some());
        self.step_until("the last stable offsets reach the log ends", is_stable)?;
        // The cleaner has time to remove what it may. Followers report once a second.
        (0..2_500).try_for_each(|_| self.step())?;
        self.step_until("the last stable offsets stay at the log ends", is_stable)?;
        let ends: Vec<_> = consumed()
            .filter_map(|key| Some((key, self.stable_end(key)?)))
            .collect();
        self.shared.spawn(|shared| async move {
            let mut logs = Vec::new();
            for (key, end) in ends {
                for node in 0..NODES {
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
        });
        self.step_until("all replicas and stable offsets are read", |h| {
            h.shared.running.get() == 0
        })
    }
}
