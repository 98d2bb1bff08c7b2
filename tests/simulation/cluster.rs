//! The cluster from outside: which processes run, and the latest committed metadata that any has.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
};

use millrace::coordinator::node::Node;
use millrace_cluster::metadata::{Image, MetadataRecord, NodeId};
use millrace_engine::{LeaderEpoch, PartitionKey};

use super::{
    call_faults::CallFaults,
    network::{Network, Simulated},
};

/// Brokers of the cluster.
pub(crate) const NODES: usize = 3;

/// A running node.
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
    /// The node could not start, since its disk has failed.
    GivenUp,
}

pub(crate) struct Cluster {
    pub(crate) network: Network,
    pub(crate) call_faults: Rc<CallFaults>,
    /// What the cluster is founded with, beside the topic that every history has.
    pub(crate) founding: Vec<MetadataRecord>,
    lives: RefCell<Vec<Life>>,
    image: RefCell<Image>,
    elections: Cell<usize>,
    /// What was seen first that must not be.
    violation: RefCell<Option<String>>,
}

impl Cluster {
    pub(crate) fn new(seed: u64, founding: Vec<MetadataRecord>) -> Rc<Self> {
        Rc::new(Self {
            network: Network::new(seed),
            call_faults: CallFaults::new(seed ^ 0xca),
            founding,
            lives: RefCell::new(vec![Life::Off; NODES]),
            image: RefCell::default(),
            elections: Cell::new(0),
            violation: RefCell::default(),
        })
    }

    pub(crate) fn life(&self, node: usize) -> Life {
        self.lives.borrow()[node].clone()
    }

    pub(crate) fn set_life(&self, node: usize, life: Life) {
        self.lives.borrow_mut()[node] = life;
    }

    /// The node, if it accepts other nodes.
    pub(crate) fn member(&self, node: usize) -> Option<Member> {
        match self.life(node) {
            Life::Joining(member) | Life::Serving(member) => Some(member),
            Life::Off | Life::NoProcess | Life::GivenUp => None,
        }
    }

    /// The node, if it accepts clients.
    pub(crate) fn serving(&self, node: usize) -> Option<Member> {
        match self.life(node) {
            Life::Serving(member) => Some(member),
            _ => None,
        }
    }

    /// The leader of a partition by the latest metadata, if it accepts clients.
    pub(crate) fn leader(&self, key: PartitionKey) -> Option<Member> {
        let leader = self.image.borrow().partition(&key.topic, key.partition)?.leader?;
        self.serving(leader.0 as usize)
    }

    pub(crate) fn image(&self) -> Image {
        self.image.borrow().clone()
    }

    /// Whether every broker is registered and has all metadata, and every replica is in sync.
    pub(crate) fn is_healthy(&self) -> bool {
        let image = self.image.borrow();
        let is_current = |node: usize| {
            let has_all = |member: Member| member.context.view().image.version == image.version;
            image.is_active(NodeId(node as i32)) && self.serving(node).is_some_and(has_all)
        };
        (0..NODES).all(is_current) && image.partitions().all(|(_, _, p)| p.isr.len() == p.replicas.len())
    }

    /// Changes of leader epochs so far.
    pub(crate) fn elections(&self) -> usize {
        self.elections.get()
    }

    pub(crate) fn violation(&self) -> Option<String> {
        self.violation.borrow().clone()
    }

    pub(crate) fn violate(&self, text: String) {
        self.violation.borrow_mut().get_or_insert(text);
    }

    /// Takes over newer metadata of any node. Epochs must not go back, and none has two leaders.
    pub(crate) fn observe(&self) {
        for member in (0..NODES).filter_map(|node| self.member(node)) {
            let quorum = Rc::clone(&member.coordinator().controller.quorum);
            if quorum.with(|q| q.image().version) <= self.image.borrow().version {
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
