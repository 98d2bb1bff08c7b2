//! The cluster from outside: which processes run, and the latest committed metadata that any has.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    rc::{Rc, Weak},
};

use millrace_broker::{kafka::service::Service, node::Node, server::ServeError};
use millrace_cluster::metadata::{Image, NodeId, tier::Role};
use millrace_engine::{LeaderEpoch, Offset, PartitionKey, ShardId};

use super::{
    call_faults::CallFaults,
    network::{Network, Simulated},
    node::Broker,
    plan::Plan,
    real_clients::sockets::Surroundings,
    tiering::bucket::Bucket,
};

/// Replicas of a topic, and brokers of most clusters.
pub(crate) const NODES: usize = 3;

/// A shard of a running node: the first one, unless a partition is named.
pub(crate) type Member = Rc<Node<Simulated>>;

/// What others can find out about a machine.
#[derive(Clone, Default)]
pub(crate) enum Life {
    /// It does not answer.
    #[default]
    Off,
    /// It refuses connections.
    NoProcess,
    /// The node accepts other nodes.
    Joining(Member),
    /// It accepts clients, too.
    Serving(Member),
    /// The process is about to end by itself, in order or with this error.
    Exited(Option<Rc<ServeError>>),
}

/// What others can reach of a node's process.
#[derive(Clone, Default)]
struct Reachable {
    life: Life,
    /// The shards that other nodes can connect to, by number.
    ports: BTreeMap<usize, Broker>,
    /// The shards that clients can connect to.
    services: Vec<Rc<Service<Simulated>>>,
    /// The nodes whose names the process has looked up.
    addresses: BTreeSet<usize>,
}

pub(crate) struct Cluster {
    pub(crate) plan: Plan,
    pub(crate) network: Network,
    pub(crate) call_faults: Rc<CallFaults>,
    /// The node that can open no streams to followers. Its member of the quorum still reaches the others.
    pub(crate) blocked_leader: Cell<Option<usize>>,
    /// Lookups of names fail, so a process reaches only the nodes whose addresses it already has.
    pub(crate) lookups_fail: Cell<bool>,
    /// Attempts to open a stream to a follower.
    pub(crate) follower_dials: Cell<usize>,
    /// Those of them that are to a first shard.
    pub(crate) first_shard_dials: Cell<usize>,
    /// The way to the cluster that mirrors here copy from.
    pub(crate) remote: RefCell<Weak<Surroundings>>,
    /// The object store, which the nodes use if the plan says so.
    pub(crate) bucket: Rc<Bucket>,
    /// For each partition, the offset below which a client or a setting lets records be deleted.
    deletable: RefCell<BTreeMap<PartitionKey, Offset>>,
    nodes: RefCell<Vec<Reachable>>,
    /// Connections of clients so far.
    connections: Cell<usize>,
    image: RefCell<Image>,
    elections: Cell<usize>,
    /// What was seen first that must not be.
    violation: RefCell<Option<String>>,
}

impl Cluster {
    pub(crate) fn new(plan: Plan) -> Rc<Self> {
        Rc::new(Self {
            network: Network::new(plan.seed ^ 0xae),
            call_faults: CallFaults::new(plan.seed ^ 0x64),
            blocked_leader: Cell::default(),
            lookups_fail: Cell::new(false),
            follower_dials: Cell::new(0),
            first_shard_dials: Cell::new(0),
            bucket: Bucket::new(&plan),
            deletable: RefCell::default(),
            nodes: RefCell::new(vec![Reachable::default(); plan.nodes]),
            plan,
            remote: RefCell::default(),
            connections: Cell::new(0),
            image: RefCell::default(),
            elections: Cell::new(0),
            violation: RefCell::default(),
        })
    }

    pub(crate) fn nodes(&self) -> Range<usize> {
        0..self.plan.nodes
    }

    pub(crate) fn count(&self, event: &'static str) {
        self.plan.tally.borrow_mut().add(event, 1);
    }

    pub(crate) fn life(&self, node: usize) -> Life {
        self.nodes.borrow()[node].life.clone()
    }

    pub(crate) fn set_life(&self, node: usize, life: Life) {
        let reachable = &mut self.nodes.borrow_mut()[node];
        if matches!(life, Life::Off | Life::NoProcess) {
            *reachable = Reachable::default();
        }
        reachable.life = life;
    }

    /// Whether a node's process has the address of another node, or finds it now.
    pub(crate) fn look_up(&self, from: usize, to: usize) -> bool {
        let addresses = &mut self.nodes.borrow_mut()[from].addresses;
        if !self.lookups_fail.get() {
            addresses.insert(to);
        }
        addresses.contains(&to)
    }

    pub(crate) fn add_port(&self, broker: &Broker) {
        let node = broker.context.shared.node_id.0 as usize;
        self.nodes.borrow_mut()[node]
            .ports
            .insert(broker.context.shard, Rc::clone(broker));
    }

    /// A shard, if it accepts other nodes.
    pub(crate) fn port(&self, node: usize, shard: ShardId) -> Option<Broker> {
        self.member(node)?;
        self.nodes.borrow()[node].ports.get(&shard.index()).cloned()
    }

    pub(crate) fn add_service(&self, node: usize, service: &Rc<Service<Simulated>>) {
        self.nodes.borrow_mut()[node].services.push(Rc::clone(service));
    }

    /// Calls between the shards of a node that its clients' requests have caused.
    pub(crate) fn calls_between_shards(&self, node: usize) -> u64 {
        self.nodes.borrow()[node]
            .services
            .iter()
            .map(|service| service.router.calls())
            .sum()
    }

    /// The shard that accepts a node's next client, and a port for that client.
    pub(crate) fn accepting(&self, node: usize) -> Option<(Rc<Service<Simulated>>, u16)> {
        self.serving(node).filter(|member| !member.context.is_stopping())?;
        let (number, services) = (
            self.connections.replace(self.connections.get() + 1),
            &self.nodes.borrow()[node].services,
        );
        Some((Rc::clone(&services[number % services.len()]), number as u16))
    }

    /// All shards of a node that has accepted clients.
    pub(crate) fn shards(&self, node: usize) -> Vec<Member> {
        let services = &self.nodes.borrow()[node].services;
        services.iter().map(|service| Rc::clone(&service.node)).collect()
    }

    /// The shard that has a node's replica of a partition.
    pub(crate) fn replica(&self, node: usize, key: PartitionKey) -> Option<Member> {
        self.serving(node)?;
        let services = &self.nodes.borrow()[node].services;
        let service = services
            .iter()
            .find(|service| service.replication.slot(&key).is_some())?;
        Some(Rc::clone(&service.node))
    }

    /// The node, if it accepts other nodes.
    pub(crate) fn member(&self, node: usize) -> Option<Member> {
        match self.life(node) {
            Life::Joining(member) | Life::Serving(member) => Some(member),
            Life::Off | Life::NoProcess | Life::Exited(_) => None,
        }
    }

    /// The node, if it accepts clients.
    pub(crate) fn serving(&self, node: usize) -> Option<Member> {
        match self.life(node) {
            Life::Serving(member) => Some(member),
            _ => None,
        }
    }

    /// The leader of a partition by the latest metadata.
    pub(crate) fn leader_of(&self, key: PartitionKey) -> Option<usize> {
        Some(self.image.borrow().partition(&key.topic, key.partition)?.leader?.0 as usize)
    }

    /// The nodes with a replica of a partition by the latest metadata.
    pub(crate) fn replicas_of(&self, key: PartitionKey) -> Vec<usize> {
        let image = self.image.borrow();
        let replicas = image.partition(&key.topic, key.partition).into_iter();
        (replicas
            .flat_map(|partition| &partition.replicas)
            .map(|node| node.0 as usize))
        .collect()
    }

    /// Cuts these nodes off from all others. They still reach each other, and clients reach them.
    pub(crate) fn cut_off(&self, apart: &[usize], ms: i64) {
        for other in self.nodes().filter(|node| !apart.contains(node)) {
            apart.iter().for_each(|node| self.network.cut_for(*node, other, ms));
        }
    }

    /// The leader's replica, if it accepts clients.
    pub(crate) fn leader(&self, key: PartitionKey) -> Option<Member> {
        self.replica(self.leader_of(key)?, key)
    }

    /// The first serving node that takes itself for the quorum's leader.
    pub(crate) fn quorum_leader(&self) -> usize {
        let leads = |node: &usize| (self.serving(*node)).is_some_and(|n| n.coordinator().controller.quorum.is_leader());
        self.nodes().find(leads).expect("the quorum has a leader")
    }

    /// The problem that a partition's leader reports with its objects.
    pub(crate) fn tiering_problem(&self, key: PartitionKey) -> Option<String> {
        let (leader, nodes) = (self.leader_of(key)?, self.nodes.borrow());
        let mut services = nodes[leader].services.iter();
        services
            .find_map(|service| service.tiering().partition_stats(&key))?
            .problem
    }

    pub(crate) fn image(&self) -> Image {
        self.image.borrow().clone()
    }

    pub(crate) fn feature_level(&self) -> u16 {
        self.image.borrow().feature_level
    }

    /// The version of the latest metadata.
    pub(crate) fn version(&self) -> u64 {
        self.image.borrow().version
    }

    /// The first offset on the disk of a replica.
    pub(crate) fn local_start(&self, node: usize, key: PartitionKey) -> Option<Offset> {
        Some(
            self.replica(node, key)?
                .replication
                .slot(&key)?
                .partition
                .status()
                .log_start,
        )
    }

    /// The log start offset that the leader's clients see.
    pub(crate) fn log_start(&self, key: PartitionKey) -> Option<Offset> {
        let local = self.local_start(self.leader_of(key)?, key)?;
        Some(self.start_of_both_tiers(key, local))
    }

    /// The log start offset that clients see at a replica whose disk starts at `local`.
    pub(crate) fn start_of_both_tiers(&self, key: PartitionKey, local: Offset) -> Offset {
        let image = self.image.borrow();
        let catalog = image.catalogs().get(&key).filter(|catalog| catalog.role == Role::Tier);
        catalog.map_or(local, |catalog| catalog.log_start(local))
    }

    /// Counts a read of these offsets if the node has the first of them only in the store.
    pub(crate) fn note_read(&self, node: usize, key: PartitionKey, offsets: Range<Offset>) {
        if self.plan.has_store && !offsets.is_empty() && self.local_start(node, key) > Some(offsets.start) {
            self.count("remote reads");
        }
    }

    pub(crate) fn deletable(&self, key: PartitionKey) -> Offset {
        self.deletable.borrow().get(&key).copied().unwrap_or_default()
    }

    pub(crate) fn set_deletable(&self, key: PartitionKey, below: Offset) {
        self.deletable.borrow_mut().insert(key, below);
    }

    pub(crate) fn allow_deletion(&self, key: PartitionKey, below: Offset) {
        self.set_deletable(key, below.max(self.deletable(key)));
    }

    /// Whether every broker is registered and has all metadata, and every replica is in sync.
    pub(crate) fn is_healthy(&self) -> bool {
        let image = self.image.borrow();
        let is_current = |node: usize| {
            let has_all = |member: &Member| member.context.view().image.version == image.version;
            let is_up = self
                .serving(node)
                .is_some_and(|member| !member.context.is_stop_wanted());
            image.is_active(NodeId(node as i32)) && is_up && self.shards(node).iter().all(has_all)
        };
        self.nodes().all(is_current) && image.partitions().all(|(_, _, p)| p.isr.len() == p.replicas.len())
    }

    /// Changes of leader epochs so far.
    pub(crate) fn elections(&self) -> usize {
        self.elections.get()
    }

    pub(crate) fn violation(&self) -> Option<String> {
        self.violation.borrow().clone()
    }

    pub(crate) fn forget_violation(&self) {
        self.violation.take();
    }

    pub(crate) fn violate(&self, text: String) {
        self.violation.borrow_mut().get_or_insert(text);
    }

    /// Takes over newer metadata of any node. Epochs must not go back, and none has two leaders.
    pub(crate) fn observe(&self) {
        for member in self.nodes().filter_map(|node| self.member(node)) {
            let quorum = Rc::clone(&member.coordinator().controller.quorum);
            let version = quorum.with(|q| q.image().version);
            if version <= self.image.borrow().version {
                continue;
            }
            let before = leaders(&self.image.replace(quorum.image()));
            for (key, now) in leaders(&self.image.borrow()) {
                match before.get(&key) {
                    Some(before) if before.0 < now.0 => self.elections.set(self.elections.get() + 1),
                    Some(before) if *before != now => self.violate(format!("{key} goes from {before:?} to {now:?}")),
                    _ => {}
                }
            }
        }
    }
}

fn leaders(image: &Image) -> BTreeMap<PartitionKey, (LeaderEpoch, Option<NodeId>)> {
    let partitions = image.partitions();
    (partitions.map(|(topic, index, p)| (topic.key(index), (p.leader_epoch, p.leader)))).collect()
}
