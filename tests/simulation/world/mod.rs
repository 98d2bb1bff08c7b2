//! The brokers' machines, their network and the clients' machine, in virtual time.
//!
//! `faults.rs` and `damage.rs` harm them, `operator.rs` attends to them, `checks.rs` has the checks at the end of a
//! history, and `histories.rs` the histories of the plain clients alone. `memory.rs` checks the mixed ones' memory.

mod checks;
mod damage;
mod faults;
pub(crate) mod histories;
mod memory;
mod operator;

use std::{cell::Cell, rc::Rc, time::Duration};

use millrace_cluster::{controller::reassign, metadata::NodeId};
use millrace_engine::{
    Offset, PartitionKey,
    disk::sim::{Process, SimHost, SimRng},
    host::Host,
};

use self::operator::Operator;
pub(crate) use self::{checks::REPAIR_PAUSE_MS, operator::STALLS};
use super::{
    admin::Admin,
    clients::{Clients, PLAIN_NAME},
    cluster::{Cluster, Life, Member},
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
            snapshot: None,
            is_damaged: false,
        }
    }
}

/// A millisecond of a cluster. It returns the check that failed.
type Step = dyn FnMut() -> Result<(), String>;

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
    /// The clients' machine stands still, so the brokers get no request.
    pub(crate) pauses_clients: bool,
    /// Takes a step of another cluster after each step of this one.
    pub(crate) step_neighbour: Option<Box<Step>>,
    pub(crate) admin: Admin,
    pub(crate) store_watch: Watch,
    /// Any replica may lead, whatever it lacks: a mistake that the checks must find.
    elects_uncleanly: bool,
    crashes: usize,
    operator: Operator,
}

impl World {
    /// Brokers that start.
    pub(crate) fn new(plan: Plan) -> Self {
        // The broker takes the order of a fetch's shards from this thread's generator.
        fastrand::seed(plan.seed);
        let (seed, runs_plain_clients) = (plan.seed, plan.plain_interval_ms > 0);
        let cluster = Cluster::new(plan);
        let wire = Rc::new(Wire::new(seed ^ 0x7a, &cluster));
        let mut world = Self {
            rng: SimRng::new(seed),
            now: 0,
            machines: cluster.nodes().map(Machine::new).collect(),
            client_tasks: Process::new(&wire.host),
            clients: Clients::new(&wire),
            groups: Groups::new(&wire),
            runs_plain_clients,
            pauses_clients: false,
            step_neighbour: None,
            admin: Admin::new(&cluster),
            store_watch: Watch::default(),
            wire,
            cluster,
            elects_uncleanly: false,
            crashes: 0,
            operator: Operator::default(),
        };
        world.cluster.nodes().for_each(|node| world.start(node));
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
        self.attend();
        if self.runs_plain_clients && !self.pauses_clients && self.rng.below(self.cluster.plan.plain_interval_ms) == 0 {
            self.clients.act();
            self.groups.act();
        }
        for machine in &self.machines {
            machine.host.advance(Duration::from_millis(1));
        }
        self.wire.host.advance(Duration::from_millis(1));
        self.turn_clients();
        for turn in 0..TURNS_MAX {
            let is_due = |m: &&mut Machine| m.paused_until <= self.now && turn < m.turns;
            for (node, machine) in self
                .machines
                .iter_mut()
                .enumerate()
                .filter(|(_, machine)| is_due(machine))
            {
                if let Some(process) = &mut machine.process {
                    crate::log_prefix::set(Some((self.cluster.plan.cluster_id, self.now, node)));
                    process.turn();
                }
            }
        }
        crate::log_prefix::set(None);
        // A client sees a response in the millisecond in which it was sent.
        self.turn_clients();
        if let Some(step) = &mut self.step_neighbour {
            step()?;
        }
        self.check_memory();
        match self.cluster.violation() {
            Some(violation) => Err(format!("at {} ms: {violation}; {}", self.now, self.state())),
            None => Ok(()),
        }
    }

    fn turn_clients(&mut self) {
        if !self.pauses_clients {
            self.client_tasks.turn();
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
                return Err(format!("it does not come about that {what}: {}", self.state()));
            }
        }
        Ok(())
    }

    /// The disk and the clock of a machine. A crash replaces them by copies.
    pub(crate) fn host(&self, node: usize) -> &SimHost {
        &self.machines[node].host
    }

    /// Starts a node's broker, unless it runs.
    pub(crate) fn start(&mut self, node: usize) {
        self.start_with(node, self.operator.settings(&self.cluster.plan));
    }

    /// As [`start`](Self::start), but this process takes its settings from `plan`.
    pub(crate) fn start_with(&mut self, node: usize, plan: Plan) {
        let machine = &mut self.machines[node];
        if machine.process.is_some() {
            return;
        }
        self.cluster.set_life(node, Life::NoProcess);
        machine.is_restarting = false;
        machine.host.reseed(&mut self.rng);
        machine.process = Some(Process::new(&machine.host));
        let (cluster, folder) = (Rc::clone(&self.cluster), Rc::clone(&machine.folder));
        machine
            .host
            .spawn(startup::run(cluster, node, machine.host.clone(), folder, plan));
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

    /// Whether every partition has all its replicas, in sync. Asks for those that are missing.
    pub(crate) fn is_restored(&self) -> bool {
        let image = self.cluster.image();
        let short: Vec<PartitionKey> = (image.partitions())
            .filter(|(topic, _, p)| {
                [TOPIC_NAME, TABLE_NAME, PLAIN_NAME].contains(&&*topic.name)
                    && reassign::target(p).len() < self.cluster.plan.replicas(0).len()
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
            let ends = self.cluster.nodes().map(|node| {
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
        let brokers = self.cluster.nodes().map(|node| {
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
