//! Three machines, their network and the clients' machine, in virtual time.
//!
//! `faults.rs` and `damage.rs` harm them, `checks.rs` has the checks at the end of a history, and
//! `histories.rs` the histories of the plain clients alone.

mod checks;
mod damage;
mod faults;
pub(crate) mod histories;

use std::{
    cell::Cell,
    collections::BTreeMap,
    rc::{Rc, Weak},
    time::Duration,
};

use millrace::server::ServeError;
use millrace_cluster::{controller::reassign, metadata::NodeId};
use millrace_engine::{
    Offset, PartitionKey, StorageError,
    disk::sim::{Process, SimHost, SimRng},
    host::Host,
    shard::Partition,
};

use super::{
    admin::Admin,
    clients::{Clients, PLAIN_NAME},
    cluster::{Cluster, Life, Member, NODES},
    groups::Groups,
    node::{TABLE_NAME, TOPIC_NAME},
    plan::Plan,
    startup::{self, Folder},
    tiering::watch::Watch,
    wire::Wire,
};

/// Most times that woken tasks are polled in 1 ms. A disk operation takes 1 to 17 turns, so on slow
/// machines the network is the faster one.
const TURNS_MAX: u64 = 4;
/// Time between looks for brokers that have to be started again, ms.
const RESTART_MS: i64 = 500;
/// Longest time that anything may take after the faults, ms. A broker whose journal is full because a
/// segment cannot be written takes 10 s to give up.
pub(crate) const RECOVERY_MS: i64 = 40_000;
/// The event of a history that ends in the stall of [`World::needs_operator`].
pub(crate) const STALLS: &str = "stalls that need an operator";

struct Machine {
    host: SimHost,
    folder: Rc<Cell<Folder>>,
    /// `None` while it is down.
    process: Option<Process>,
    /// The service manager starts its broker again once that has exited.
    is_restarting: bool,
    /// It stands still until then.
    paused_until: i64,
    /// No fault starts its broker before then.
    away_until: i64,
    /// Turns in 1 ms.
    turns: u64,
    /// The first log of each partition that was seen failed in this process.
    failed_logs: BTreeMap<PartitionKey, Weak<Partition>>,
    /// A copy of the disk that was made while this process ran.
    snapshot: Option<SimHost>,
    /// A fault has damaged the data folder, so the broker may refuse it.
    is_damaged: bool,
}

impl Machine {
    fn new(node: usize) -> Self {
        Self {
            host: SimHost::new(),
            folder: Rc::new(Cell::new(Folder::new(node as u128))),
            process: None,
            is_restarting: false,
            paused_until: 0,
            away_until: 0,
            turns: 1,
            failed_logs: BTreeMap::new(),
            snapshot: None,
            is_damaged: false,
        }
    }

    /// Whether a replica has failed in a move to another core, which only a restart ends, or again after it
    /// was rebuilt. The broker then leaves it alone for longer than a history lasts. Call it at every step,
    /// because a rebuild is quick.
    fn needs_restart(&mut self, shard: &Member) -> bool {
        let logs = shard.context.engine.partitions();
        logs.iter().filter(|log| log.check_healthy().is_err()).any(|log| {
            let first = self.failed_logs.entry(log.key).or_insert_with(|| Rc::downgrade(log));
            first.as_ptr() != Rc::as_ptr(log)
                || log.is_held()
                || log
                    .check_healthy()
                    .is_err_and(|error| error.to_string().contains("another core"))
        })
    }
}

pub(crate) struct World {
    rng: SimRng,
    pub(crate) now: i64,
    pub(crate) cluster: Rc<Cluster>,
    machines: Vec<Machine>,
    pub(crate) wire: Rc<Wire>,
    /// The tasks of the clients' machine.
    client_tasks: Process,
    pub(crate) clients: Rc<Clients>,
    groups: Rc<Groups>,
    pub(crate) runs_plain_clients: bool,
    pub(crate) admin: Admin,
    pub(crate) store_watch: Watch,
    /// Any replica may lead, whatever it lacks: a mistake that the checks must find.
    elects_uncleanly: bool,
    crashes: usize,
}

impl World {
    /// Three brokers that start.
    pub(crate) fn new(plan: Plan) -> Self {
        // The broker takes the order of a fetch's shards from this thread's generator.
        fastrand::seed(plan.seed);
        let (seed, runs_plain_clients) = (plan.seed, plan.plain_interval_ms > 0);
        let cluster = Cluster::new(plan);
        let wire = Rc::new(Wire::new(seed ^ 0x7a, &cluster));
        let mut world = Self {
            rng: SimRng::new(seed),
            now: 0,
            machines: (0..NODES).map(Machine::new).collect(),
            client_tasks: Process::new(&wire.host),
            clients: Clients::new(&wire),
            groups: Groups::new(&wire),
            runs_plain_clients,
            admin: Admin::new(&cluster),
            store_watch: Watch::default(),
            wire,
            cluster,
            elects_uncleanly: false,
            crashes: 0,
        };
        (0..NODES).for_each(|node| world.start(node));
        world
    }

    /// A millisecond.
    pub(crate) fn step(&mut self) -> Result<(), String> {
        self.now += 1;
        self.cluster.network.advance(self.now);
        self.cluster.observe();
        if self.cluster.plan.has_store {
            self.step_store();
        }
        (0..NODES).for_each(|node| self.supervise(node));
        if self.runs_plain_clients && self.rng.below(self.cluster.plan.plain_interval_ms) == 0 {
            self.clients.act();
            self.groups.act();
        }
        for machine in &self.machines {
            machine.host.advance(Duration::from_millis(1));
        }
        self.wire.host.advance(Duration::from_millis(1));
        self.client_tasks.turn();
        for turn in 0..TURNS_MAX {
            let is_due = |m: &&mut Machine| m.paused_until <= self.now && turn < m.turns;
            for (node, machine) in self
                .machines
                .iter_mut()
                .enumerate()
                .filter(|(_, machine)| is_due(machine))
            {
                if let Some(process) = &mut machine.process {
                    tracing::error_span!("", at = self.now, node).in_scope(|| process.turn());
                }
            }
        }
        // A client sees a response in the millisecond in which it was sent.
        self.client_tasks.turn();
        match self.cluster.violation() {
            Some(violation) => Err(format!("at {} ms: {violation}; {}", self.now, self.state())),
            None => Ok(()),
        }
    }

    pub(crate) fn step_for(&mut self, ms: i64) -> Result<(), String> {
        (0..ms).try_for_each(|_| self.step())
    }

    pub(crate) fn step_until(
        &mut self,
        what: &str,
        within_ms: i64,
        is_reached: impl Fn(&Self) -> bool,
    ) -> Result<(), String> {
        let until = self.now + within_ms;
        while !is_reached(self) {
            self.step()?;
            if self.now > until {
                self.note_timeout();
                return Err(format!("it does not come about that {what}: {}", self.state()));
            }
        }
        Ok(())
    }

    /// Counts a wait that has failed because the cluster [needs an operator](Self::needs_operator).
    pub(crate) fn note_timeout(&self) {
        if self.needs_operator() {
            self.cluster.count(STALLS);
        }
    }

    /// The disk and the clock of a machine. A crash replaces them by copies.
    pub(crate) fn host(&self, node: usize) -> &SimHost {
        &self.machines[node].host
    }

    /// Starts a node's broker, unless it runs.
    pub(crate) fn start(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        if machine.process.is_some() {
            return;
        }
        self.cluster.set_life(node, Life::NoProcess);
        machine.is_restarting = false;
        machine.failed_logs.clear();
        machine.host.reseed(&mut self.rng);
        machine.process = Some(Process::new(&machine.host));
        let (cluster, folder) = (Rc::clone(&self.cluster), Rc::clone(&machine.folder));
        machine
            .host
            .spawn(startup::run(cluster, node, machine.host.clone(), folder));
    }

    /// Ends a node's process, and leaves the machine as `after` makes it.
    fn end_process(&mut self, node: usize, life: Life, after: impl FnOnce(&SimHost, &mut SimRng) -> SimHost) {
        self.count_repairs(node);
        let machine = &mut self.machines[node];
        // Its writes are still in flight.
        let host = after(&machine.host, &mut self.rng);
        self.cluster.set_life(node, life);
        (machine.process, machine.snapshot) = (None, None);
        machine.host = host;
    }

    /// Restarts a broker that has exited or whose disk has failed, as a service manager or an operator does.
    fn supervise(&mut self, node: usize) {
        if let Life::Exited(failure) = self.cluster.life(node) {
            self.end_process(node, Life::NoProcess, |host, _| host.after_kill());
            self.machines[node].is_restarting |= failure.is_some();
            self.crashes += usize::from(failure.is_some());
            if let Some(ServeError::Storage(error)) = failure.as_deref() {
                self.handle_refusal(node, error);
            }
        }
        // The request of an earlier, emptied folder can be committed late. The handshake between nodes then
        // refuses this folder, and says to empty it.
        let folder = self.machines[node].folder.get();
        if self.now % RESTART_MS == 0
            && self
                .cluster
                .image()
                .member(NodeId(node as i32))
                .is_some_and(|member| folder.is_superseded(member))
        {
            self.kill(node);
            self.replace_folder(node);
            self.start(node);
        }
        let machine = &mut self.machines[node];
        let has_failed =
            |shard: &Member| machine.needs_restart(shard) || shard.context.engine.offline_cause().is_some();
        let mut shards = self.cluster.shards(node);
        if shards.is_empty() {
            shards.extend(self.cluster.member(node));
        }
        let is_broken = shards.iter().any(has_failed);
        if self.now % RESTART_MS == 0 && (is_broken || machine.is_restarting && machine.process.is_none()) {
            self.crash(node);
            self.start(node);
        }
    }

    /// The operator empties a data folder that the broker refuses, which only damage may cause.
    fn handle_refusal(&mut self, node: usize, error: &StorageError) {
        use StorageError::{Corrupt, Incompatible, Missing};
        let is_refusal = matches!(error, Corrupt { .. } | Incompatible { .. } | Missing { .. });
        match self.machines[node].is_damaged {
            false if is_refusal => (self.cluster).violate(format!("node {node} refuses a sound folder: {error}")),
            true if is_refusal || self.rng.below(4) == 0 => self.replace_folder(node),
            _ => {}
        }
    }

    /// Whether every partition has all its replicas, in sync. Asks for those that are missing.
    pub(crate) fn is_restored(&self) -> bool {
        let image = self.cluster.image();
        let short: Vec<PartitionKey> = (image.partitions())
            .filter(|(topic, _, p)| {
                [TOPIC_NAME, TABLE_NAME, PLAIN_NAME].contains(&&*topic.name) && reassign::target(p).len() < NODES
            })
            .map(|(topic, index, _)| topic.key(index))
            .collect();
        if let (Some(member), 0) = (self.cluster.serving(0), self.now % RESTART_MS) {
            short.iter().for_each(|key| self.admin.restore_followers(&member, *key));
        }
        short.is_empty() && self.cluster.is_healthy()
    }

    /// Log end offset and high watermark of a replica.
    pub(crate) fn log_ends(&self, node: usize, key: PartitionKey) -> Option<(Offset, Offset)> {
        let status = self
            .cluster
            .replica(node, key)?
            .replication
            .slot(&key)?
            .partition
            .status();
        Some((status.log_end, status.high_watermark))
    }

    pub(crate) fn state(&self) -> String {
        let image = self.cluster.image();
        let partitions = image.partitions().map(|(topic, index, p)| {
            let ends = (0..NODES).map(|node| {
                self.log_ends(node, topic.key(index))
                    .map(|(end, committed)| (end.0, committed.0))
            });
            let log = self.cluster.leader(topic.key(index)).and_then(|leader| leader.context.engine.partition(&topic.key(index)));
            let open = log.map(|log| log.with_state(|state| state.transactions.open().collect::<Vec<_>>()));
            let ids =
                |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect::<Vec<_>>();
            format!(
                "\n{}-{index}: leader {:?} in epoch {}, replicas {:?}, ISR {:?}, ELR {:?}, log ends and high watermarks {:?}, open {open:?}",
                topic.name,
                p.leader.map(|node| node.0),
                p.leader_epoch,
                ids(&p.replicas),
                ids(&p.isr),
                ids(&p.elr),
                ends.collect::<Vec<_>>()
            )
        });
        let brokers = (0..NODES).map(|node| {
            let describe = |shard: &Member| {
                let engine = &shard.context.engine;
                let damaged: Vec<_> = engine
                    .damaged_partitions()
                    .iter()
                    .map(|log| (log.key, log.damage()))
                    .collect();
                let memory = engine.memory().map(|usage| (usage.used, usage.limit));
                format!(
                    "journal {:?}, memory {memory:?}, damaged {damaged:?}",
                    engine.journal_usage()
                )
            };
            format!(
                "\nnode {node}: term, leader, commit index and muteness {:?}, {:?}",
                self.cluster
                    .member(node)
                    .map(|member| member.coordinator().controller.quorum.with(|q| (
                        q.term(),
                        q.leader(),
                        q.commit_index(),
                        q.is_mute()
                    ))),
                self.cluster.shards(node).iter().map(describe).collect::<Vec<_>>()
            )
        });
        partitions.chain(brokers).collect()
    }
}
