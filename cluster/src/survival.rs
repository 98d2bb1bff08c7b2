//! Which losses a cluster survives, and what stands in the way of the others.
//!
//! A cluster *survives* a loss if it keeps a majority of its voters, and every partition still has all committed
//! records and takes `acks=all`. Nodes that are down count as lost already.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    controller::{
        leadership::{cap_min_insync, min_insync_of_broker, min_insync_of_topic},
        placement::{Place, places},
        racks::Racks,
        reassign,
        safe_defaults::NODES_MIN,
    },
    metadata::{Image, NodeId, NodeState, PartitionImage, TopicImage},
};

const OBSTACLES_MAX: usize = 20;

/// Commands of other versions read this, so fields are only added.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Survival {
    pub any_node: bool,
    /// `None` unless the nodes name several racks.
    pub any_rack: Option<bool>,
    /// The nodes of which any one may be lost.
    pub nodes: Vec<i32>,
    /// The racks of which any one may be lost.
    pub racks: Vec<String>,
    /// The first obstacles, beginning with those of the whole cluster.
    pub obstacles: Vec<Obstacle>,
    pub obstacle_count: usize,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Obstacle {
    pub topic: Option<String>,
    pub problem: String,
    pub remedy: String,
}

impl Survival {
    /// `voters` are Raft's, or none if the quorum has no leader.
    #[must_use]
    pub fn of(image: &Image, voters: &[NodeId]) -> Self {
        let mut check = Check::new(image);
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
        }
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

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Cause<'a> {
    NoQuorum,
    Down(NodeId),
    FewNodes,
    FewRacks,
    FewVoters { next: NodeId },
    VotersInOneRack { next: Option<NodeId> },
    FewReplicas(&'a str),
    HighMinInsync(&'a str),
    Narrow(&'a str),
    NotInSync(&'a str),
}

impl Cause<'_> {
    fn describe(&self) -> Obstacle {
        let topic = match *self {
            Self::FewReplicas(topic) | Self::HighMinInsync(topic) | Self::Narrow(topic) | Self::NotInSync(topic) => {
                Some(topic.to_owned())
            }
            _ => None,
        };
        let problem = match self {
            Self::NoQuorum => "the metadata quorum lacks a leader".into(),
            Self::Down(node) => format!("node {node} is not running"),
            Self::FewNodes => "fewer than three nodes take replicas".into(),
            Self::FewRacks => "fewer than three racks take replicas".into(),
            Self::FewVoters { .. } => "there are fewer than three voters".into(),
            Self::VotersInOneRack { .. } => "one rack has half of the voters or more".into(),
            Self::FewReplicas(topic) => format!("topic {topic} has fewer than three replicas"),
            Self::HighMinInsync(topic) => format!("topic {topic} needs too many of its replicas in sync"),
            Self::Narrow(topic) => format!("topic {topic} has too many replicas in one rack"),
            Self::NotInSync(topic) => format!("topic {topic} has too few replicas in sync"),
        };
        let remedy = match self {
            Self::NoQuorum => "start more than half of the voters".into(),
            Self::Down(node) => format!("start it, or run `millrace cluster drain {node}`"),
            Self::FewNodes => "start another node with --peers".into(),
            Self::FewRacks | Self::VotersInOneRack { next: None } => "start a node in another rack".into(),
            Self::FewVoters { next } | Self::VotersInOneRack { next: Some(next) } => {
                format!("run `millrace cluster add-node {next}`")
            }
            Self::FewReplicas(topic) => format!("run `millrace topic set-replicas {topic} --replicas 3`"),
            Self::HighMinInsync(topic) => format!("run `millrace config set topic {topic} min.insync.replicas=2`"),
            Self::Narrow(_) => "run `millrace cluster rebalance`".into(),
            Self::NotInSync(_) => "`millrace cluster wait` returns once they have caught up".into(),
        };
        Obstacle { topic, problem, remedy }
    }
}

struct Check<'a> {
    image: &'a Image,
    /// The nodes that are not being drained, and their racks.
    staying: Vec<Place>,
    racks: Racks,
    /// Empty unless there are several racks.
    rack_of: BTreeMap<NodeId, &'a str>,
    min_insync_of: BTreeMap<NodeId, Option<usize>>,
    /// The nodes and the racks that must not be lost.
    needed_nodes: BTreeSet<NodeId>,
    needed_racks: BTreeSet<&'a str>,
    causes: BTreeSet<Cause<'a>>,
}

impl<'a> Check<'a> {
    fn new(image: &'a Image) -> Self {
        let mut staying = places(image);
        staying.retain(|place| !NodeState::Draining.holds(image, place.node));
        let brokers = || image.brokers().map(|broker| &broker.registration);
        let mut rack_of =
            BTreeMap::from_iter(brokers().filter_map(|broker| Some((broker.node, broker.rack.as_deref()?))));
        if BTreeSet::from_iter(rack_of.values()).len() < 2 {
            rack_of.clear();
        }
        Self {
            image,
            racks: Racks::of(&staying),
            staying,
            rack_of,
            min_insync_of: brokers()
                .map(|broker| (broker.node, min_insync_of_broker(image, broker.node)))
                .collect(),
            needed_nodes: BTreeSet::new(),
            needed_racks: BTreeSet::new(),
            causes: BTreeSet::new(),
        }
    }

    /// Notes that `count` of these nodes must run. Returns the smallest loss after which they do not.
    fn require(&mut self, nodes: &[NodeId], count: usize) -> Option<Loss> {
        let running = nodes.iter().filter(|node| self.image.is_active(**node));
        let Some(spare) = running.clone().count().checked_sub(count) else {
            self.needed_nodes.extend(self.image.members().map(|member| member.node));
            self.needed_racks.extend(self.rack_of.values());
            return Some(Loss::Node);
        };
        let mut loss = None;
        let racks = running.clone().filter_map(|node| self.rack_of.get(node));
        for rack in racks.clone() {
            if racks.clone().filter(|other| *other == rack).count() > spare {
                self.needed_racks.insert(rack);
                loss = Some(Loss::Rack);
            }
        }
        if spare == 0 {
            self.needed_nodes.extend(running);
            loss = Some(Loss::Node);
        }
        loss
    }

    /// The cause, if it is one that must be fixed before any other remedy works.
    fn first_cause(&self, nodes: &[NodeId], loss: Loss) -> Option<Cause<'a>> {
        if let Some(node) = nodes.iter().find(|node| !self.image.is_active(**node)) {
            Some(Cause::Down(*node))
        } else if self.staying.len() < NODES_MIN {
            Some(Cause::FewNodes)
        } else {
            (loss == Loss::Rack && self.racks.count() < NODES_MIN).then_some(Cause::FewRacks)
        }
    }

    fn voters(&mut self, voters: &[NodeId]) {
        let Some(loss) = self.require(voters, voters.len() / 2 + 1) else {
            return;
        };
        let beside = |node: NodeId| self.racks.count_beside(voters, node);
        let learners = self.staying.iter().filter(|place| !voters.contains(&place.node));
        let next = learners
            .min_by_key(|place| (beside(place.node), !place.active))
            .map(|place| place.node);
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
            if let Some(loss) = self.require(if is_served { &partition.isr } else { &[] }, count) {
                let cause = self.first_cause(&partition.replicas, loss);
                self.causes
                    .insert(cause.unwrap_or_else(|| self.cause_in(&topic.name, partition, min_insync, loss)));
            }
        }
    }

    fn cause_in(&self, topic: &'a str, partition: &PartitionImage, min_insync: usize, loss: Loss) -> Cause<'a> {
        let replicas = reassign::target(partition);
        let is_in_sync = replicas.iter().all(|node| partition.isr.contains(node));
        if replicas.len() < NODES_MIN && replicas.len() <= min_insync {
            Cause::FewReplicas(topic)
        } else if is_in_sync && min_insync > 2 && (loss == Loss::Node || !self.racks.are_too_few(&replicas)) {
            Cause::HighMinInsync(topic)
        } else if is_in_sync && loss == Loss::Rack {
            Cause::Narrow(topic)
        } else {
            Cause::NotInSync(topic)
        }
    }
}
