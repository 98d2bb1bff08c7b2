//! Compares nodes by the part of their capacity that they use, be it of bytes or of traffic.

use std::{cmp::Ordering, collections::BTreeMap};

use crate::metadata::NodeId;

/// Loads that differ by less than this part of the mean count as equal.
const TOLERANCE: f64 = 0.1;
/// Less traffic than this is ignored, bytes per second.
pub(crate) const QUIET_RATE: u64 = 100_000;

#[derive(Clone, Copy, Default)]
struct Utilization {
    used: f64,
    capacity: f64,
}

pub(super) struct Scale {
    nodes: BTreeMap<NodeId, Utilization>,
    total: Utilization,
    /// Smaller weights are not worth a move, and prevent none.
    pub(super) small: u64,
}

impl Scale {
    /// Other nodes than these are not weighed.
    pub(super) fn new(capacities: BTreeMap<NodeId, u64>, small: u64) -> Self {
        let empty = |capacity: f64| Utilization { used: 0.0, capacity };
        let nodes = BTreeMap::from_iter(
            capacities
                .into_iter()
                .map(|(node, capacity)| (node, empty(capacity.max(1) as f64))),
        );
        let total = empty(nodes.values().map(|load| load.capacity).sum());
        Self { nodes, total, small }
    }

    pub(super) fn add(&mut self, node: NodeId, weight: u64) {
        self.change(node, weight as f64);
    }

    pub(super) fn remove(&mut self, node: NodeId, weight: u64) {
        self.change(node, -(weight as f64));
    }

    fn change(&mut self, node: NodeId, weight: f64) {
        if let Some(load) = self.nodes.get_mut(&node) {
            load.used += weight;
            self.total.used += weight;
        }
    }

    /// A node's fill with so much more weight, as a multiple of the mean.
    fn fill(&self, node: NodeId, more: f64) -> Option<f64> {
        let load = self.nodes.get(&node)?;
        Some((load.used + more) / load.capacity * self.total.capacity / self.total.used.max(1.0))
    }

    /// Orders nodes by their fill with this weight, the lowest first.
    pub(super) fn rank(&self, node: NodeId, weight: u64) -> usize {
        self.fill(node, weight as f64)
            .map_or(usize::MAX, |fill| (fill * 1e6) as usize)
    }

    /// Compares two equally long lists of nodes by their fill. A difference that would cause no move counts as none.
    pub(super) fn compare(&self, these: &[NodeId], others: &[NodeId]) -> Ordering {
        let sum = |nodes: &[NodeId]| nodes.iter().filter_map(|node| self.fill(*node, 0.0)).sum::<f64>();
        let gap = sum(these) - sum(others);
        let mean_weight = self.total.used / self.nodes.len() as f64;
        if gap.abs() > TOLERANCE && (gap.abs() * mean_weight).round() >= self.small as f64 {
            gap.total_cmp(&0.0)
        } else {
            Ordering::Equal
        }
    }

    pub(super) fn is_above_mean(&self, node: NodeId) -> bool {
        self.fill(node, 0.0) > Some(1.0)
    }

    /// Whether a move for another reason does the balance no harm.
    pub(super) fn allows(&self, from: NodeId, to: NodeId, weight: u64) -> bool {
        weight < self.small || self.narrows(from, to, weight) && !self.is_above_mean(to)
    }

    pub(super) fn needs(&self, from: NodeId, to: NodeId, weight: u64) -> bool {
        let is_uneven = self.fill(from, 0.0) > Some(1.0 + TOLERANCE) || self.fill(to, 0.0) < Some(1.0 - TOLERANCE);
        is_uneven && self.narrows(from, to, weight)
    }

    /// The margin of half the weight keeps the reverse move away until the nodes have drifted by a whole weight.
    fn narrows(&self, from: NodeId, to: NodeId, weight: u64) -> bool {
        let limit = self.fill(from, -(weight as f64) / 2.0);
        self.is_above_mean(from) && self.fill(to, weight as f64).is_some_and(|fill| Some(fill) < limit)
    }
}
