//! A history: time, faults, and the check of the end.

mod bad_disk;

use std::{
    cell::RefCell,
    collections::BTreeMap,
    rc::{Rc, Weak},
    time::Duration,
};

use millrace_cluster::{
    controller::reassign,
    metadata::{ConfigResource, MetadataRecord},
};
use millrace_engine::{
    Offset, PartitionKey, ReadError,
    disk::sim::{Fault, Process, SimHost, SimRng},
    host::Host,
    shard::Partition,
};

use super::{
    admin::{Admin, SCRATCH},
    clients::{self, Clients, records},
    cluster::{Cluster, Life, Member, NODES},
    groups::{GROUPS, Groups},
    node::{self, Broker, FREE_BYTES_MIN, PARTITIONS, SESSION_MS, TABLE_NAME, TOPIC_NAME, key},
};

/// Most times that woken tasks are polled in 1 ms. A disk operation takes 1 to 17 turns, so on slow
/// machines the network is the faster one.
const TURNS_MAX: u64 = 4;
/// Time between looks for brokers that have to be started again, ms.
const RESTART_MS: i64 = 500;
/// Time with faults, ms.
const FAULTS_MS: i64 = 5_000;
/// Longest time that anything may take after that, ms. A broker whose journal is full because a
/// segment cannot be written takes 10 s to give up.
pub(crate) const RECOVERY_MS: i64 = 40_000;
/// Longest time until everything is committed after connections between healthy brokers broke, ms.
/// It is below `replica.lag.time.max.ms`, so that no follower has to leave the ISR for it.
const RECONNECTION_MS: i64 = 2_000;
/// Time after which brokers with full disks have settled who leads, ms.
const FULL_MS: i64 = 5_000;
/// A pause of all machines, ms. Nodes notice pauses of more than a second.
const COMMON_PAUSE_MS: i64 = 1_200;

/// A mistake of the operator's, to show that the checks find it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Mistake {
    None,
    /// Any replica may lead, whatever it lacks.
    UncleanElections,
}

/// What happened in a history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Outcome {
    pub(crate) acknowledged: usize,
    /// Offsets that were committed, and reads of offsets that were answered.
    pub(crate) commits: usize,
    pub(crate) reads: usize,
    pub(crate) elections: usize,
    pub(crate) crashes: usize,
    /// Operations of all disks, by which two histories can be compared.
    pub(crate) operations: u64,
}

struct Machine {
    host: SimHost,
    /// `None` while it is down.
    process: Option<Process>,
    /// It has lost power since a broker last started on it.
    has_lost_power: bool,
    /// It stands still until then.
    paused_until: i64,
    /// Turns in 1 ms.
    turns: u64,
    /// The first log of each partition that was seen failed in this process.
    failed_logs: BTreeMap<PartitionKey, Weak<Partition>>,
}

impl Machine {
    /// Whether a replica has failed again after it was rebuilt. The broker then leaves it alone for
    /// longer than a history lasts. Call it at every step, because a rebuild is quick.
    fn has_failed_again(&mut self, member: &Member) -> bool {
        let logs = member.context.engine.partitions();
        logs.iter().filter(|log| log.check_healthy().is_err()).any(|log| {
            let first = self.failed_logs.entry(log.key).or_insert_with(|| Rc::downgrade(log));
            first.as_ptr() != Rc::as_ptr(log)
        })
    }
}

pub(crate) struct World {
    rng: SimRng,
    pub(crate) now: i64,
    mistake: Mistake,
    pub(crate) cluster: Rc<Cluster>,
    machines: Vec<Machine>,
    clients: Rc<Clients>,
    groups: Rc<Groups>,
    pub(crate) admin: Admin,
    has_clients: bool,
    /// No fault may take what was written and not flushed.
    keeps_unflushed: bool,
    crashes: usize,
}

impl World {
    /// Three brokers that start.
    fn new(seed: u64, mistake: Mistake, founding: Vec<MetadataRecord>) -> Self {
        let cluster = Cluster::new(seed ^ 0xae, founding);
        let mut world = Self {
            rng: SimRng::new(seed),
            now: 0,
            mistake,
            machines: (0..NODES)
                .map(|_| Machine {
                    host: SimHost::new(),
                    process: None,
                    has_lost_power: false,
                    paused_until: 0,
                    turns: 1,
                    failed_logs: BTreeMap::new(),
                })
                .collect(),
            clients: Clients::new(&cluster, PARTITIONS),
            groups: Groups::new(&cluster),
            admin: Admin::new(&cluster),
            cluster,
            has_clients: true,
            keeps_unflushed: false,
            crashes: 0,
        };
        (0..NODES).for_each(|node| world.start(node));
        world
    }

    /// Three brokers that start with this metadata, for a history with clients of its own.
    pub(crate) fn without_clients(seed: u64, founding: Vec<MetadataRecord>) -> Self {
        Self {
            has_clients: false,
            ..Self::new(seed, Mistake::None, founding)
        }
    }

    /// Runs the history of a seed.
    ///
    /// # Errors
    /// The check that failed.
    pub(crate) fn run(seed: u64, mistake: Mistake) -> Result<Outcome, String> {
        let mut world = Self::new(seed, mistake, Vec::new());
        while world.now < FAULTS_MS {
            world.inject_fault();
            world.step()?;
        }
        world.heal();
        world.recover()?;
        world.has_clients = false;
        world.check_offsets()?;
        world.check_nobody_is_fenced_in_vain()?;
        // No later append repairs what a lost connection leaves open.
        world.cluster.network.cut(0, 1);
        world.cluster.network.cut(0, 2);
        world.cluster.network.cut(1, 2);
        world.step_until("all replicas are equal", RECONNECTION_MS, Self::are_equal)?;
        world.compare_logs()?;
        Ok(Outcome {
            acknowledged: world.clients.acknowledged(),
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
    pub(crate) fn run_in_memory(seed: u64) -> Result<u64, String> {
        let durability = node::setting(ConfigResource::Topic(TOPIC_NAME.into()), "durability", "memory");
        let mut world = Self::new(seed, Mistake::None, vec![durability]);
        world.keeps_unflushed = true;
        while world.now < FAULTS_MS / 2 {
            world.inject_fault();
            world.step()?;
        }
        for _ in 0..2 {
            world.heal();
            world.recover()?;
            (0..NODES).for_each(|node| world.crash(node));
        }
        for round in 0..NODES {
            world.heal();
            world.recover()?;
            world.step_until("the operator's changes end", RECOVERY_MS, |world| world.admin.is_idle())?;
            world.recover()?;
            world.lose_memory(round, seed.is_multiple_of(2));
        }
        world.heal();
        world.recover()?;
        world.has_clients = false;
        world.step_until("all replicas are equal", RECOVERY_MS, Self::are_equal)?;
        world.compare_logs()?;
        let brokers = (0..NODES).filter_map(|node| world.broker(node));
        Ok(brokers.map(|b| b.context.engine.counters().staged_batches.get()).sum())
    }

    /// A broker dies, and its memory journal is lost with the power or with the tmpfs.
    fn lose_memory(&mut self, node: usize, is_power_cut: bool) {
        self.crash(node);
        let machine = &mut self.machines[node];
        machine.host.clear_tmpfs();
        if is_power_cut {
            machine.host = machine.host.after_power_cut(&mut self.rng);
            machine.has_lost_power = true;
        }
    }

    /// Fills the disks of all brokers, and makes room again.
    ///
    /// # Errors
    /// The check that failed.
    pub(crate) fn run_out_of_space(seed: u64) -> Result<(), String> {
        let mut world = Self::new(seed, Mistake::None, Vec::new());
        world.heal();
        world.recover()?;
        for Machine { host, .. } in &world.machines {
            host.inject(Fault::Full(host.used() + FREE_BYTES_MIN / 2));
        }
        world.step_for(FULL_MS)?;
        world.has_clients = false;
        world.step_for(FULL_MS)?;
        let elections = world.cluster.elections();
        for node in 0..NODES {
            let Some(broker) = world.broker(node) else { continue };
            for partition in 0..PARTITIONS {
                clients::delete_records(&broker, partition, &mut world.rng);
            }
        }
        world.step_for(FULL_MS)?;
        let more = world.cluster.elections() - elections;
        if more > 0 {
            return Err(format!(
                "{more} elections among brokers without disk space: {}",
                world.state()
            ));
        }
        for Machine { host, .. } in &world.machines {
            host.inject(Fault::Full(u64::MAX));
        }
        world.has_clients = true;
        world.recover()
    }

    /// Whether every partition has all its replicas, in sync. Asks for those that are missing.
    pub(crate) fn is_restored(&self) -> bool {
        let image = self.cluster.image();
        let short: Vec<PartitionKey> = (image.partitions())
            .filter(|(topic, _, p)| {
                [TOPIC_NAME, TABLE_NAME].contains(&&*topic.name) && reassign::target(p).len() < NODES
            })
            .map(|(topic, index, _)| topic.key(index))
            .collect();
        if let (Some(member), 0) = (self.cluster.serving(0), self.now % RESTART_MS) {
            short.iter().for_each(|key| self.admin.restore_followers(&member, *key));
        }
        short.is_empty() && self.cluster.is_healthy()
    }

    /// Waits until everything is well again.
    fn recover(&mut self) -> Result<(), String> {
        self.step_until("all replicas are in sync", RECOVERY_MS, Self::is_restored)?;
        let progress = |world: &Self| {
            [
                world.clients.acknowledged(),
                world.groups.commits.get(),
                world.groups.syncs.get(),
            ]
        };
        let before = progress(self);
        self.step_until("records, commits and members are acknowledged", RECOVERY_MS, |world| {
            progress(world).iter().zip(before).all(|(now, before)| *now > before) && world.are_in_sync()
        })
    }

    /// Reads every group's offsets until none is of a deleted topic.
    fn check_offsets(&mut self) -> Result<(), String> {
        let reads = self.groups.reads.get();
        self.step_until("no offset of a deleted topic is left", RECONNECTION_MS, |world| {
            for member in (0..NODES).filter_map(|node| world.cluster.serving(node)) {
                (0..GROUPS).for_each(|group| world.groups.read(&member, group));
            }
            let scratch = world.cluster.image().topic(SCRATCH).map(|topic| topic.id);
            let are_current = world
                .groups
                .of_scratch
                .borrow()
                .iter()
                .all(|id| id.is_none() || *id == scratch);
            are_current && world.groups.reads.get() >= reads + 2 * GROUPS
        })
    }

    /// In a healthy cluster the quorum gets other leaders, and then all machines stand still at once.
    /// No partition may get another leader by that.
    fn check_nobody_is_fenced_in_vain(&mut self) -> Result<(), String> {
        // A reassignment raises the leader epoch too.
        self.step_until("the operator's changes end", RECOVERY_MS, |world| world.admin.is_idle())?;
        self.step_for(SESSION_MS)?;
        self.step_until("all replicas are in sync", RECOVERY_MS, Self::are_in_sync)?;
        let (elections, offline) = (self.cluster.elections(), self.crashes);
        for _ in 0..2 {
            let members = (0..NODES).filter_map(|node| self.cluster.member(node));
            members.for_each(|member| member.coordinator().controller.quorum.hand_over());
            self.step_for(100)?;
        }
        (self.machines.iter_mut()).for_each(|machine| machine.paused_until = self.now + COMMON_PAUSE_MS);
        self.step_for(COMMON_PAUSE_MS + SESSION_MS)?;
        // A disk may still fail for a fault that was arranged earlier.
        match self.cluster.elections() == elections || self.crashes > offline {
            true => Ok(()),
            false => Err(format!("a healthy broker was fenced: {}", self.state())),
        }
    }

    fn step_for(&mut self, ms: i64) -> Result<(), String> {
        (0..ms).try_for_each(|_| self.step())
    }

    /// A millisecond.
    pub(crate) fn step(&mut self) -> Result<(), String> {
        self.now += 1;
        self.cluster.network.advance(self.now);
        self.cluster.observe();
        self.restart_failed();
        if self.has_clients {
            self.run_clients();
        }
        for machine in &self.machines {
            machine.host.advance(Duration::from_millis(1));
        }
        for turn in 0..TURNS_MAX {
            let is_due = |m: &&mut Machine| m.paused_until <= self.now && turn < m.turns;
            for machine in self.machines.iter_mut().filter(is_due) {
                if let Some(process) = &mut machine.process {
                    process.turn();
                }
            }
        }
        match self.cluster.violation() {
            Some(violation) => Err(format!("at {} ms: {violation}; {}", self.now, self.state())),
            None => Ok(()),
        }
    }

    fn broker(&self, node: usize) -> Option<Broker> {
        Some(Rc::clone(&self.cluster.serving(node)?.replication))
    }

    /// A node that serves clients, or none.
    fn any_node(&mut self) -> Option<Member> {
        self.cluster.serving(self.rng.below(NODES as u64) as usize)
    }

    fn run_clients(&mut self) {
        for partition in 0..PARTITIONS {
            let Some(member) = self.any_node() else { continue };
            let broker = &member.replication;
            match self.rng.below(4) {
                0 => self.clients.consume(broker, partition),
                1 | 2 => self.clients.produce(broker, partition, &mut self.rng),
                _ => match self.rng.below(100) {
                    0 => _ = clients::delete_records(broker, partition, &mut self.rng),
                    1..=5 => self.clients.use_scratch(broker),
                    6..=30 => self.clients.look_up_end(broker, partition),
                    _ => {}
                },
            }
        }
        let Some(member) = self.any_node() else { return };
        let group = self.rng.below(GROUPS as u64) as usize;
        match self.rng.below(100) {
            0..=11 => self.groups.commit(&member, group),
            12..=49 => self.groups.read(&member, group),
            50 => self.groups.delete(&member, group),
            51 | 52 => self.groups.join(&member),
            53 => (member.context.host.clone()).spawn(async move { member.coordinator().groups.snapshot().await }),
            _ => {}
        }
    }

    fn start(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        let (cluster, has_lost_power) = (Rc::clone(&self.cluster), std::mem::take(&mut machine.has_lost_power));
        cluster.set_life(node, Life::NoProcess);
        machine.failed_logs.clear();
        let process = Process::new(&machine.host);
        machine
            .host
            .spawn(node::run(cluster, node, machine.host.clone(), has_lost_power));
        machine.process = Some(process);
    }

    /// The process of a broker ends: it is killed, or its machine loses power.
    pub(crate) fn crash(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        let Some(process) = machine.process.take() else { return };
        // Its writes are still in flight.
        let (host, life) = match self.rng.below(if self.keeps_unflushed { 3 } else { 6 }) {
            0 | 1 => (machine.host.after_kill(), Life::NoProcess),
            2 => (
                machine
                    .host
                    .after_kill_with_late_writes(Duration::from_millis(self.rng.below(500))),
                Life::NoProcess,
            ),
            _ => (machine.host.after_power_cut(&mut self.rng), Life::Off),
        };
        machine.has_lost_power |= matches!(life, Life::Off);
        self.cluster.set_life(node, life);
        drop(process);
        machine.host = host;
        self.crashes += 1;
        tracing::info!(node, at = self.now, "crashed");
    }

    /// A machine stands still for so long.
    pub(crate) fn pause(&mut self, node: usize, ms: i64) {
        self.machines[node].paused_until = self.now + ms;
    }

    pub(crate) fn inject_fault(&mut self) {
        let node = self.rng.below(NODES as u64) as usize;
        match self.rng.below(1_500) {
            0 => self.crash(node),
            // Power is lost everywhere.
            1 if self.rng.below(4) == 0 => (0..NODES).for_each(|node| self.crash(node)),
            2..=21 if self.machines[node].process.is_none() => self.start(node),
            22 => self.machines[node].paused_until = self.now + self.rng.below(3 * SESSION_MS as u64) as i64,
            23 | 24 => self.machines[node].turns = 1 + self.rng.below(TURNS_MAX),
            // The next process finds what was durable before.
            25 if self.rng.below(2) == 0 => {
                let operations = self.rng.below(30);
                let fault = match self.rng.below(2) {
                    _ if self.keeps_unflushed => Fault::WriteError(operations),
                    0 => Fault::WriteError(operations),
                    _ => Fault::FlushError(operations),
                };
                self.machines[node].host.inject(fault);
            }
            26..=29 => self.cluster.network.cut(node, self.rng.below(NODES as u64) as usize),
            // It is cut off from all others, and clients still reach it.
            30 => {
                let ms = self.rng.below(3 * SESSION_MS as u64) as i64;
                (0..NODES).for_each(|other| self.cluster.network.cut_for(node, other, ms));
            }
            operation => {
                if let Some(member) = self.cluster.serving(node) {
                    self.operate(operation, &member);
                }
            }
        }
    }

    fn operate(&mut self, operation: u64, member: &Member) {
        match operation {
            31..=33 => {
                let (partition, followers) = (self.rng.below(u64::from(PARTITIONS)) as u32, self.rng.below(1 << NODES));
                self.admin.replace_followers(member, key(partition), followers);
            }
            34..=37 => self.admin.recreate_topic(member),
            38..=41 => self.admin.elect_preferred(member),
            42..=141 if self.mistake == Mistake::UncleanElections => self.admin.elect_unclean(member),
            _ => {}
        }
    }

    pub(crate) fn heal(&mut self) {
        self.cluster.network.heal();
        for node in 0..NODES {
            self.machines[node].paused_until = 0;
            if self.machines[node].process.is_none() {
                self.start(node);
            }
        }
    }

    /// Restarts brokers whose disk has failed, as a service manager or an operator does.
    fn restart_failed(&mut self) {
        for node in 0..NODES {
            let has_failed = |member: Member| {
                self.machines[node].has_failed_again(&member)
                    || member.context.engine.offline_cause().is_some()
                    || member.coordinator().controller.quorum.failed().is_some()
            };
            let is_broken =
                matches!(self.cluster.life(node), Life::GivenUp) || self.cluster.member(node).is_some_and(has_failed);
            if is_broken && self.now % RESTART_MS == 0 {
                self.crash(node);
                self.start(node);
            }
        }
    }

    fn step_until(&mut self, what: &str, within_ms: i64, is_reached: impl Fn(&Self) -> bool) -> Result<(), String> {
        let until = self.now + within_ms;
        while !is_reached(self) {
            self.step()?;
            if self.now > until {
                return Err(format!("it does not come about that {what}: {}", self.state()));
            }
        }
        Ok(())
    }

    fn are_in_sync(&self) -> bool {
        self.cluster.is_healthy()
    }

    /// Whether all replicas have all that their leaders have, and know that it is committed.
    fn are_equal(&self) -> bool {
        self.are_in_sync()
            && (0..PARTITIONS).all(|partition| {
                let mut ends = (0..NODES).map(|node| self.log_ends(node, key(partition)));
                let first = ends.next().flatten();
                first.is_some_and(|(log_end, high_watermark)| log_end == high_watermark) && ends.all(|end| end == first)
            })
    }

    /// Log end offset and high watermark of a replica.
    fn log_ends(&self, node: usize, key: PartitionKey) -> Option<(Offset, Offset)> {
        let status = self.broker(node)?.slot(&key)?.partition.status();
        Some((status.log_end, status.high_watermark))
    }

    /// Compares the logs of all replicas with each other, and with what was acknowledged.
    fn compare_logs(&mut self) -> Result<(), String> {
        for partition in 0..PARTITIONS {
            let logs = (0..NODES).map(|node| self.read_log(node, partition));
            let mut logs = logs.collect::<Result<Vec<_>, _>>()?;
            // Some may have yet to delete what others have deleted.
            let starts = logs.iter().filter_map(|log| log.first());
            let start = starts.map(|(offset, _)| *offset).max().unwrap_or_default();
            (logs.iter_mut()).for_each(|log| log.retain(|(offset, _)| *offset >= start));
            if logs.iter().any(|log| *log != logs[0]) {
                return Err(format!("the replicas of partition {partition} differ"));
            }
            let log: BTreeMap<Offset, u64> = logs[0].iter().copied().collect();
            let known = &self.clients.partitions.borrow()[partition as usize];
            for (offset, value) in known.acknowledged.range(start..) {
                if log.get(offset) != Some(value) {
                    return Err(format!(
                        "record {offset} of partition {partition} was acknowledged as {value}, and is {:?}",
                        log.get(offset)
                    ));
                }
            }
        }
        Ok(())
    }

    /// All records of a replica.
    fn read_log(&mut self, node: usize, partition: u32) -> Result<Vec<(Offset, u64)>, String> {
        let broker = self.broker(node).ok_or("it is up")?;
        let read = Rc::new(RefCell::new(None));
        let result = Rc::clone(&read);
        broker.context.host.clone().spawn(async move {
            let (mut all, mut next) = (Vec::new(), Offset(0));
            let outcome = loop {
                match broker.context.engine.read(key(partition), next, 100_000, true).await {
                    Ok(some) if some.bytes.is_empty() => break Ok(all),
                    Ok(some) => {
                        all.extend(records(&some.bytes));
                        next = all.last().map_or(next, |(offset, _)| *offset + 1);
                    }
                    // What is before it was deleted.
                    Err(ReadError::OffsetOutOfRange { log_start, .. }) if next < log_start => next = log_start,
                    Err(error) => break Err(format!("partition {partition} of node {node}: {error}")),
                }
            };
            result.replace(Some(outcome));
        });
        loop {
            self.step()?;
            if let Some(outcome) = read.take() {
                return outcome;
            }
        }
    }

    pub(crate) fn state(&self) -> String {
        let image = self.cluster.image();
        let partitions: Vec<String> = (image.partitions())
            .map(|(topic, index, p)| {
                let ends: Vec<_> = (0..NODES).map(|node| self.log_ends(node, topic.key(index))).collect();
                format!("{}-{index} {p:?}, log ends {ends:?}", topic.name)
            })
            .collect();
        let brokers = (0..NODES).map(|node| match self.broker(node) {
            Some(broker) => format!("node {node}: journal {:?}", broker.context.engine.journal_usage()),
            None => format!("node {node} is down"),
        });
        partitions.into_iter().chain(brokers).collect::<Vec<_>>().join("; ")
    }
}
