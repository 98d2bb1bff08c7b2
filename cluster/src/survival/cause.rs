//! What can stand in the way of surviving a loss, in the order in which an operator should deal with it.

use super::{Obstacle, throttles::RATE};
use crate::metadata::NodeId;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause<'a> {
    NoQuorum,
    Offline(&'a str),
    Down(NodeId),
    /// The node has neither a replica nor a vote at stake, but the running nodes or their racks are too few.
    Missed(NodeId),
    Silent(NodeId),
    FullDisk(NodeId),
    SlowDisk(NodeId),
    Blocked(NodeId, NodeId),
    FewNodes,
    FewRacks,
    FewVoters {
        next: NodeId,
    },
    VotersInOneRack {
        next: Option<NodeId>,
    },
    FewReplicas(&'a str),
    HighMinInsync(&'a str),
    Narrow(&'a str),
    FixedNarrow(&'a str),
    Throttled(&'a str),
    NotInSync(&'a str),
}

impl Cause<'_> {
    pub(super) fn describe(&self) -> Obstacle {
        Obstacle {
            topic: self.topic().map(str::to_owned),
            problem: self.problem(),
            remedy: self.remedy(),
        }
    }

    fn topic(&self) -> Option<&str> {
        match *self {
            Self::Offline(topic)
            | Self::FewReplicas(topic)
            | Self::HighMinInsync(topic)
            | Self::Narrow(topic)
            | Self::FixedNarrow(topic)
            | Self::Throttled(topic)
            | Self::NotInSync(topic) => Some(topic),
            _ => None,
        }
    }

    fn problem(&self) -> String {
        match self {
            Self::NoQuorum => "the metadata quorum lacks a leader".into(),
            Self::Offline(topic) => format!("topic {topic} has offline partitions"),
            Self::Down(node) => format!("node {node} is not running"),
            Self::Missed(node) => format!("too few nodes or racks are left while node {node} is down"),
            Self::Silent(node) => format!("node {node} does not respond to the node that was asked"),
            Self::FullDisk(node) => format!("the disk of node {node} is full, so its replicas take no records"),
            Self::SlowDisk(node) => format!("the disk of node {node} hangs or crawls"),
            Self::Blocked(one, other) => format!("nodes {one} and {other} cannot reach each other"),
            Self::FewNodes => "fewer than three nodes take replicas".into(),
            Self::FewRacks => "fewer than three racks take replicas".into(),
            Self::FewVoters { .. } => "there are fewer than three voters".into(),
            Self::VotersInOneRack { .. } => "one rack has half of the voters or more".into(),
            Self::FewReplicas(topic) => format!("topic {topic} has fewer than three replicas"),
            Self::HighMinInsync(topic) => format!("topic {topic} needs too many of its replicas in sync"),
            Self::Narrow(topic) | Self::FixedNarrow(topic) => {
                format!("topic {topic} has too many replicas in one rack")
            }
            Self::Throttled(topic) | Self::NotInSync(topic) => format!("topic {topic} has too few replicas in sync"),
        }
    }

    fn remedy(&self) -> String {
        match self {
            Self::NoQuorum => "start more than half of the voters".into(),
            Self::Offline(_) => "start the nodes that `millrace cluster status` names for them".into(),
            Self::Down(node) => format!("start it, or run `millrace cluster drain {node}`"),
            Self::Missed(_) => "start it, or another node in its place".into(),
            Self::Silent(_) => "check that node, and the network to it".into(),
            Self::FullDisk(_) => "enlarge the disk, shorten the retention, or run `millrace cluster rebalance`".into(),
            Self::SlowDisk(_) => "check that disk".into(),
            Self::Blocked(..) => "check that the network passes UDP between their --cluster-listen ports".into(),
            Self::FewNodes => "start another node with --peers".into(),
            Self::FewRacks | Self::VotersInOneRack { next: None } => "start a node in another rack".into(),
            Self::FewVoters { next } | Self::VotersInOneRack { next: Some(next) } => {
                format!("run `millrace cluster add-node {next}`")
            }
            Self::FewReplicas(topic) => format!("run `millrace topic set-replicas {topic} --replicas 3`"),
            Self::HighMinInsync(topic) => format!("run `millrace config set topic {topic} min.insync.replicas=2`"),
            Self::Narrow(_) => "run `millrace cluster rebalance`".into(),
            Self::FixedNarrow(_) => "its placement is fixed, so move them with `millrace cluster reassign`".into(),
            Self::Throttled(_) => format!("raise or remove {RATE}, which limits how fast they catch up"),
            Self::NotInSync(_) => "`millrace cluster wait` returns once they have caught up".into(),
        }
    }
}
