//! Histories in which the state machines of `millrace-client` are the clients, under the faults of
//! `world.rs`.
//!
//! An idempotent and a transactional producer write the input. Two members of a group copy it to a
//! second topic in transactions. Consumers of both topics fetch or subscribe, go back, pause and are
//! slow. Connections are cut in the middle of frames, and applications die or stand still.
//!
//! Checked all the time (`ledger.rs`):
//!
//! 1. All consumers read the same records at the same offsets, and skip none.
//! 2. No record is there twice, and those of a producer are in its order.
//! 3. No record of a transaction is read unless its producer asked for a commit.
//! 4. The copies are the input, each once and in order.
//!
//! And in the end: every acknowledged record is read at its offset, every transaction is read whole
//! or not at all and as its producer was told, and all input is copied.

mod applications;
mod ledger;
pub(crate) mod sockets;

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use millrace_broker::shard::topics::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use millrace_client::consumer::Assignor;
use millrace_cluster::metadata::MetadataRecord;
use millrace_engine::PartitionKey;
use uuid::Uuid;

use self::{
    applications::{Application, Copier, TopicReader, TransactionalWriter, Writer},
    ledger::{Ledger, Topic, Verdict},
    sockets::Surroundings,
};
use crate::{
    node::{self, PARTITIONS},
    plan::Plan,
    world::{RECOVERY_MS, World},
};

const COPIES_NAME: &str = "copies";
/// Partitions of each internal topic.
const INTERNAL_PARTITIONS: u32 = 2;
/// Time with faults, ms.
const FAULTS_MS: i64 = 6_000;

/// A mistake of the applications, to show that the checks find it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Mistake {
    None,
    /// The plain producer retries without sequence numbers.
    NoIdempotence,
    /// Consumers of the input read aborted transactions.
    ReadUncommitted,
    /// A copier does not read again what an aborted transaction had read.
    NoRewind,
}

/// What happened in a history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct HistoryCounts {
    pub(crate) acknowledged: usize,
    pub(crate) committed: usize,
    pub(crate) aborted: usize,
    pub(crate) copied: usize,
    /// Connections of clients that were cut.
    pub(crate) cuts: usize,
    pub(crate) elections: usize,
}

/// What all applications share.
struct ApplicationsShared {
    around: Rc<Surroundings>,
    ledger: RefCell<Ledger>,
    mistake: Mistake,
    transaction_version: i16,
    assignor: Assignor,
    /// Producers that were started.
    processes: Cell<usize>,
    /// Nothing new is written to the input.
    is_closing: Cell<bool>,
}

struct History {
    world: World,
    shared: Rc<ApplicationsShared>,
    /// Reads the input.
    reader: TopicReader,
    others: Vec<Box<dyn Application>>,
}

fn founding() -> Vec<MetadataRecord> {
    let topic =
        |id, name, partitions| node::topic(Uuid::from_u128(id), name, partitions, &[("segment.bytes", "40960")]);
    [
        topic(8, COPIES_NAME, PARTITIONS),
        topic(9, OFFSETS_TOPIC, INTERNAL_PARTITIONS),
        topic(10, TRANSACTIONS_TOPIC, INTERNAL_PARTITIONS),
    ]
    .concat()
}

/// Runs the history of a seed.
///
/// # Errors
/// The check that failed.
pub(crate) fn run(plan: Plan, mistake: Mistake) -> Result<HistoryCounts, String> {
    // Version 1 cannot tell a late marker from one of the next transaction (KIP-890), so its histories
    // have only the faults of clients.
    let transaction_version = if plan.seed.is_multiple_of(4) { 1 } else { 2 };
    let mut history = History::new(plan, mistake, transaction_version);
    let shared = Rc::clone(&history.shared);
    while history.world.now < FAULTS_MS {
        if transaction_version == 2 {
            history.world.inject_fault();
        }
        history.step()?;
    }
    shared.around.has_faults.set(false);
    history.world.heal();
    history.step_until("all replicas are in sync", |h| h.world.is_restored())?;
    let committed = || shared.ledger.borrow().count(Verdict::Committed);
    let before = committed();
    history.step_until("transactions commit again", |_| committed() > before)?;
    shared.is_closing.set(true);
    history.step_until("all input is read and copied", History::is_done)?;
    history.world.check_plain_clients()?;
    let ledger = shared.ledger.borrow();
    ledger.check_end()?;
    Ok(HistoryCounts {
        acknowledged: ledger.acknowledged(),
        committed: ledger.count(Verdict::Committed),
        aborted: ledger.count(Verdict::NotCommitted),
        copied: ledger.copies(),
        cuts: shared.around.cuts.get(),
        elections: history.world.cluster.elections(),
    })
}

impl History {
    fn new(plan: Plan, mistake: Mistake, transaction_version: i16) -> Self {
        let (seed, world) = (plan.seed, World::new(plan.with(founding())));
        let around = Surroundings::new(seed ^ 0xc1, &world.cluster);
        let shared = Rc::new(ApplicationsShared {
            assignor: [Assignor::Range, Assignor::CooperativeSticky][around.below(2) as usize],
            around,
            ledger: RefCell::default(),
            mistake,
            transaction_version,
            processes: Cell::new(0),
            is_closing: Cell::new(false),
        });
        Self {
            reader: TopicReader::new(&shared, Topic::Input),
            others: vec![
                Box::new(Writer::new(&shared)),
                Box::new(TransactionalWriter::new(&shared)),
                Box::new(Copier::new(&shared, "copier-0".into())),
                Box::new(Copier::new(&shared, "copier-1".into())),
                Box::new(TopicReader::new(&shared, Topic::Copies)),
            ],
            world,
            shared,
        }
    }

    fn step(&mut self) -> Result<(), String> {
        self.shared.around.now.update(|now| now + Duration::from_millis(1));
        let stepped = (self.reader.step()).and_then(|()| self.others.iter_mut().try_for_each(|other| other.step()));
        if let Err(violation) = stepped {
            self.world.cluster.violate(violation);
        }
        self.world.step()
    }

    fn step_until(&mut self, what: &str, is_reached: impl Fn(&mut Self) -> bool) -> Result<(), String> {
        let until = self.world.now + RECOVERY_MS;
        while !is_reached(self) {
            self.step()?;
            if self.world.now > until {
                let idle: Vec<bool> = self.others.iter().map(|other| other.is_idle()).collect();
                return Err(format!(
                    "it does not come about that {what}: idle {idle:?}, copied {}, the reader is at {:?}; {}",
                    self.shared.ledger.borrow().is_copied(),
                    self.reader.positions(),
                    self.world.state()
                ));
            }
        }
        Ok(())
    }

    /// The log end offsets of the input's leaders.
    fn input_ends(&self) -> Option<Vec<i64>> {
        let cluster = &self.world.cluster;
        let end = |key: PartitionKey| {
            let slot = cluster.leader(key)?.replication.slot(&key)?;
            Some(slot.partition.status().log_end.0)
        };
        (0..PARTITIONS).map(node::key).map(end).collect()
    }

    fn is_done(&mut self) -> bool {
        self.others.iter().all(|other| other.is_idle())
            && self.shared.ledger.borrow().is_copied()
            && self.input_ends().is_some_and(|ends| self.reader.has_reached(&ends))
    }
}
