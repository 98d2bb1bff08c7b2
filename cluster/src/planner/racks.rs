//! Racks (KIP-36): a partition spans as many as it has replicas, or all if there are fewer. A
//! fenced broker's rack counts, since the broker is expected back. A broker without a rack is a rack
//! of its own.

use std::collections::{BTreeMap, BTreeSet};

use super::placement::Place;
use crate::metadata::NodeId;

/// The racks of the brokers that take replicas.
#[derive(Debug)]
pub struct Racks {
    /// Maps each broker to the first broker in its rack, which identifies the rack.
    first: BTreeMap<NodeId, NodeId>,
    count: usize,
}

impl Racks {
    /// The racks of these brokers.
    #[must_use]
    pub fn of(places: &[Place]) -> Self {
        let mut by_name = BTreeMap::new();
        let mut first_of = |p: &Place| match &p.rack {
            Some(rack) => *by_name.entry(rack.clone()).or_insert(p.node),
            None => p.node,
        };
        let first: BTreeMap<NodeId, NodeId> = places.iter().map(|p| (p.node, first_of(p))).collect();
        let count = first.iter().filter(|(node, first)| node == first).count();
        Self { first, count }
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    fn rack(&self, node: NodeId) -> NodeId {
        self.first.get(&node).copied().unwrap_or(node)
    }

    /// Whether two brokers are in one rack.
    #[must_use]
    pub fn are_together(&self, a: NodeId, b: NodeId) -> bool {
        self.rack(a) == self.rack(b)
    }

    /// How many of these brokers are in the rack of `node`.
    pub(crate) fn count_beside(&self, others: &[NodeId], node: NodeId) -> usize {
        others.iter().filter(|other| self.are_together(**other, node)).count()
    }

    /// Whether a replica on another broker is in the rack of `node`.
    #[must_use]
    pub(crate) fn is_shared(&self, replicas: &[NodeId], node: NodeId) -> bool {
        replicas
            .iter()
            .any(|other| *other != node && self.are_together(*other, node))
    }

    /// Whether a partition with these replicas spans fewer racks than it could.
    #[must_use]
    pub fn are_too_few(&self, replicas: &[NodeId]) -> bool {
        let spanned: BTreeSet<NodeId> = replicas.iter().map(|node| self.rack(*node)).collect();
        spanned.len() < replicas.len().min(self.count)
    }
}
