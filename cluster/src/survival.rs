//! Which losses a cluster survives, and what stands in the way of the others.
//!
//! A cluster *survives* a loss if it keeps a majority of its voters, and every partition still has all committed
//! records and takes `acks=all`. Nodes that are down count as lost already, and so do those that cannot store records.

mod cause;
mod condition;
mod throttles;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use self::cause::Cause;
pub use self::{
    condition::{Condition, Conditions},
    throttles::Throttle,
};
use crate::{
    controller::{
        fixed_placement,
        leadership::{cap_min_insync, min_insync_of_broker, min_insync_of_topic},
        reassign,
        safe_defaults::NODES_MIN,
    },
    metadata::{Image, NodeId, NodeState, PartitionOf, TopicImage},
    planner::{
        placement::{Place, places},
        racks::Racks,
    },
    replica::ThrottledReplicas,
};

const OBSTACLES_MAX: usize = 20;

/// Commands of other versions read this, so fields are only added.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Survival {
    pub any_node: bool,
    /// `None` unless the nodes are in several racks. Beside a named rack, a node without one counts as a rack.
    pub any_rack: Option<bool>,
    /// The nodes of which any one may be lost.
    pub nodes: Vec<i32>,
    /// The racks of which any one may be lost.
    pub racks: Vec<String>,
    /// The first obstacles, beginning with those of the whole cluster.
    pub obstacles: Vec<Obstacle>,
    pub obstacle_count: usize,
    /// The limits on replicas that move or catch up.
    #[serde(default)]
    pub throttles: Vec<Throttle>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Obstacle {
    pub topic: Option<String>,
    pub problem: String,
    pub remedy: String,
}

impl Survival {
    /// By the metadata alone. `voters` are Raft's, or none if the quorum has no leader.
    /// `conditions` are what the nodes report.
    #[must_use]
    pub fn of(image: &Image, voters: &[NodeId], conditions: &Conditions) -> Self {
        let mut check = Check::new(image, conditions);
        check.voters(voters);
        image.topics().for_each(|topic| check.topic(topic));
        let all_racks = BTreeSet::from_iter(check.rack_of.values().copied());
        let racks = all_racks.difference(&check.needed_racks);
        let nodes = image
            .members()
            .map(|member| member.node)
            .filter(|node| !check.needed_nodes.contains(node));
        let any_node = check.needed_nodes.is_empty();
        Self {
            any_node,
            any_rack: (!all_racks.is_empty()).then_some(any_node && check.needed_racks.is_empty()),
            nodes: nodes.map(|node| node.0).collect(),
            racks: racks.map(ToString::to_string).collect(),
            obstacles: check.causes.iter().take(OBSTACLES_MAX).map(Cause::describe).collect(),
            obstacle_count: check.causes.len(),
            throttles: check.throttles,
        }
    }

    /// Whether the node that was asked has failed to reach a leader of the quorum.
    #[must_use]
    pub fn lacks_quorum(&self) -> bool {
        self.obstacles.contains(&Cause::NoQuorum.describe())
    }

    #[must_use]
    pub fn is_safe(&self) -> bool {
        self.any_node && self.any_rack != Some(false)
    }

    #[must_use]
    pub fn summary(&self) -> &'static str {
        match self.any_rack {
            _ if !self.any_node => "the loss of one node can interrupt this cluster",
            Some(false) => "this cluster survives the loss of any node, but the loss of one rack can interrupt it",
            Some(true) => "this cluster survives the loss of any node or rack",
            None => "this cluster survives the loss of any node",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Loss {
    Node,
    Rack,
}

struct Check<'a> {
    image: &'a Image,
    /// The running nodes that are not being drained, and their racks.
    usable: Vec<Place>,
    racks: Racks,
    /// The nodes that are down and not being drained.
    absent: Vec<Place>,
    /// Empty unless there are several racks. The loss of a node without a rack is that of one node.
    rack_of: BTreeMap<NodeId, &'a str>,
    min_insync_of: BTreeMap<NodeId, Option<usize>>,
    /// The nodes that are not fenced, but cannot be counted on.
    impaired: BTreeMap<NodeId, Cause<'a>>,
    /// The pairs of nodes that cannot reach each other, in both orders.
    blocked: BTreeSet<(NodeId, NodeId)>,
    throttles: Vec<Throttle>,
    throttled_replicas: ThrottledReplicas,
    /// The nodes and the racks that must not be lost.
    needed_nodes: BTreeSet<NodeId>,
    needed_racks: BTreeSet<&'a str>,
    causes: BTreeSet<Cause<'a>>,
}

impl<'a> Check<'a> {
    fn new(image: &'a Image, conditions: &Conditions) -> Self {
        let mut staying = places(image);
        staying.retain(|place| !NodeState::Draining.holds(image, place.node));
        let (usable, absent): (Vec<_>, Vec<_>) = staying.into_iter().partition(|place| place.active);
        let brokers = || image.brokers().map(|broker| &broker.registration);
        let mut rack_of =
            BTreeMap::from_iter(brokers().filter_map(|broker| Some((broker.node, broker.rack.as_deref()?))));
        if BTreeSet::from_iter(brokers().map(|broker| &broker.rack)).len() < 2 {
            rack_of.clear();
        }
        let mut blocked = BTreeSet::new();
        for (node, condition) in conditions {
            for other in condition.iter().flat_map(|condition| &condition.unreachable) {
                blocked.insert((*node, NodeId(*other)));
                blocked.insert((NodeId(*other), *node));
            }
        }
        let impairment = |node: NodeId| match conditions.get(&node) {
            _ if NodeState::SlowDisk.holds(image, node) => Some((node, Cause::SlowDisk(node))),
            Some(None) => Some((node, Cause::Silent(node))),
            Some(Some(condition)) if condition.is_disk_full => Some((node, Cause::FullDisk(node))),
            _ => None,
        };
        Self {
            image,
            racks: Racks::of(&usable),
            usable,
            absent,
            rack_of,
            min_insync_of: brokers()
                .map(|broker| (broker.node, min_insync_of_broker(image, broker.node)))
                .collect(),
            impaired: image.active().filter_map(impairment).collect(),
            blocked,
            throttles: throttles::find(image, conditions),
            throttled_replicas: ThrottledReplicas::default(),
            needed_nodes: BTreeSet::new(),
            needed_racks: BTreeSet::new(),
            causes: BTreeSet::new(),
        }
    }

    /// Notes that `count` of these nodes must work together. Returns the smallest loss after which they do not.
    fn require(&mut self, nodes: &[NodeId], count: usize) -> Option<Loss> {
        let is_sound = |node: &&NodeId| self.image.is_active(**node) && !self.impaired.contains_key(node);
        let sound = nodes.iter().filter(is_sound);
        // Any of these nodes may lead next, and cannot count on those that it does not reach.
        let unreached = |leader: &NodeId| {
            let is_blocked = |node: &&NodeId| self.blocked.contains(&(*leader, **node));
            sound.clone().filter(is_blocked).count()
        };
        let unreached_max = sound.clone().map(unreached).max().unwrap_or(0);
        let Some(spare) = sound.clone().count().checked_sub(count + unreached_max) else {
            self.needed_nodes.extend(self.image.members().map(|member| member.node));
            self.needed_racks.extend(self.rack_of.values());
            return Some(Loss::Node);
        };
        let mut loss = None;
        let racks = sound.clone().filter_map(|node| self.rack_of.get(node));
        for rack in racks.clone() {
            if racks.clone().filter(|other| *other == rack).count() > spare {
                self.needed_racks.insert(rack);
                loss = Some(Loss::Rack);
            }
        }
        if spare == 0 {
            self.needed_nodes.extend(sound);
            loss = Some(Loss::Node);
        }
        loss
    }

    /// The cause, if it is one that must be fixed before any other remedy works.
    fn first_cause(&self, nodes: &[NodeId], loss: Loss) -> Option<Cause<'a>> {
        let is_among = |pair: &&(NodeId, NodeId)| nodes.contains(&pair.0) && nodes.contains(&pair.1);
        if let Some(node) = nodes.iter().find(|node| !self.image.is_active(**node)) {
            Some(Cause::Down(*node))
        } else if let Some(cause) = nodes.iter().find_map(|node| self.impaired.get(node)) {
            Some(*cause)
        } else if let Some((one, other)) = self.blocked.iter().find(is_among) {
            Some(Cause::Blocked(*one, *other))
        } else if self.usable.len() < NODES_MIN {
            Some(
                self.absent
                    .first()
                    .map_or(Cause::FewNodes, |place| Cause::Missed(place.node)),
            )
        } else if loss == Loss::Rack && self.racks.count() < NODES_MIN {
            let is_rack_lost =
                |absent: &&Place| absent.rack.is_none() || self.usable.iter().all(|place| place.rack != absent.rack);
            let missed = self.absent.iter().find(is_rack_lost);
            Some(missed.map_or(Cause::FewRacks, |place| Cause::Missed(place.node)))
        } else {
            None
        }
    }

    fn voters(&mut self, voters: &[NodeId]) {
        let Some(loss) = self.require(voters, voters.len() / 2 + 1) else {
            return;
        };
        let beside = |node: NodeId| self.racks.count_beside(voters, node);
        let learners = self.usable.iter().filter(|place| !voters.contains(&place.node));
        let next = learners.map(|place| place.node).min_by_key(|node| beside(*node));
        let cause = match self.first_cause(voters, loss) {
            _ if voters.is_empty() => Cause::NoQuorum,
            Some(cause) => cause,
            None if loss == Loss::Node => next.map_or(Cause::FewNodes, |next| Cause::FewVoters { next }),
            None => Cause::VotersInOneRack {
                next: next.filter(|next| 2 * beside(*next) < voters.len()),
            },
        };
        self.causes.insert(cause);
    }

    fn topic(&mut self, topic: &'a TopicImage) {
        let given = min_insync_of_topic(self.image, topic);
        for (_, index, partition) in topic.enumerate() {
            // Any in-sync replica may lead next, with its own setting.
            let of_brokers = || {
                partition
                    .isr
                    .iter()
                    .filter_map(|node| *self.min_insync_of.get(node)?)
                    .max()
            };
            let min_insync = cap_min_insync(given.or_else(of_brokers).unwrap_or(1), partition);
            let count = min_insync.max(self.image.slack(&topic.key(index)) + 1);
            let is_served = self.image.serving_leader((topic, index, partition)).is_some();
            let Some(loss) = self.require(if is_served { &partition.isr } else { &[] }, count) else {
                continue;
            };
            let cause = match self.first_cause(&partition.replicas, loss) {
                _ if !is_served => Cause::Offline(&topic.name),
                Some(cause) => cause,
                None => self.cause_in((topic, index, partition), min_insync, loss),
            };
            self.causes.insert(cause);
        }
    }

    fn cause_in(&mut self, of: PartitionOf<'a>, min_insync: usize, loss: Loss) -> Cause<'a> {
        let (topic, _, partition) = of;
        let replicas = reassign::target(partition);
        let is_in_sync = replicas.iter().all(|node| partition.isr.contains(node));
        if replicas.len() < NODES_MIN && replicas.len() <= min_insync {
            Cause::FewReplicas(&topic.name)
        } else if is_in_sync && min_insync > 2 && (loss == Loss::Node || !self.racks.are_too_few(&replicas)) {
            Cause::HighMinInsync(&topic.name)
        } else if is_in_sync && loss == Loss::Rack && fixed_placement::holds(self.image, &topic.name) {
            Cause::FixedNarrow(&topic.name)
        } else if is_in_sync && loss == Loss::Rack {
            Cause::Narrow(&topic.name)
        } else if self.is_throttled(of) {
            Cause::Throttled(&topic.name)
        } else {
            Cause::NotInSync(&topic.name)
        }
    }

    /// Whether a throttle applies to a replica that is not in sync.
    fn is_throttled(&mut self, (topic, index, partition): PartitionOf<'_>) -> bool {
        let has_throttle = |leader: &NodeId| self.throttles.iter().any(|one| one.nodes.contains(&leader.0));
        let Some(leader) = partition.leader.filter(has_throttle) else {
            return false;
        };
        let key = topic.key(index);
        let mut lagging = partition.replicas.iter().filter(|node| !partition.isr.contains(node));
        lagging.any(|node| self.throttled_replicas.includes(self.image, key, leader, *node))
    }
}
