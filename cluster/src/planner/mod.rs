//! Plans new replicas and moves between nodes, by racks, bytes, load and numbers. It does no I/O.
//!
//! Invariants:
//! - Only [`Plan::resize`] changes a partition's number of replicas.
//! - [`Plan::replace`] and [`Plan::balance`] leave an offline partition alone: any replica may be the last copy.
//! - A plan's moves fit the disks in any order, because the space that they free does not count.
//! - A move for balance narrows the gap between two nodes, so the same sizes never ask for its reverse.

mod balance;
pub(crate) mod new_partitions;
pub mod placement;
pub mod racks;
mod resize;
pub(crate) mod scale;
mod usage;
mod window;

use std::{cmp::Reverse, collections::BTreeMap};

use self::{
    placement::{Place, best_place},
    scale::Scale,
};
pub use self::{
    resize::ResizeError,
    usage::{LogUsage, Usage},
    window::Window,
};
use crate::metadata::NodeId;

/// Moves leave one part in so many of a node's capacity free, for the logs to grow.
const HEADROOM: u64 = 10;
/// Replicas below this size, and below a thousandth of the smallest capacity, are spread by their number.
const SMALL_BYTES: u64 = 1 << 20;

#[derive(Clone, Default, Debug)]
pub struct PlannedPartition {
    /// The replicas without those that are being added.
    pub settled: Vec<NodeId>,
    /// The replicas that the partition is to have, the preferred leader first.
    pub target: Vec<NodeId>,
    /// Balancing leaves the partition alone.
    pub is_fixed: bool,
    /// No leader serves the partition, so there is nothing to copy from.
    pub is_offline: bool,
    /// Balancing gives these nodes neither a replica nor the leadership.
    pub avoided: Vec<NodeId>,
    /// The replicas that are offline or out of sync. A resize drops them first.
    pub lagging: Vec<NodeId>,
    /// An operator has chosen the replicas, so a resize keeps them even in too few racks.
    is_placed_by_hand: bool,
    planned: Vec<NodeId>,
    log: LogUsage,
}

impl PlannedPartition {
    #[must_use]
    pub fn on(replicas: Vec<NodeId>) -> Self {
        Self {
            settled: replicas.clone(),
            target: replicas,
            ..Self::default()
        }
    }

    /// Whether a running reassignment adds a replica on this node.
    #[must_use]
    pub fn is_adding(&self, node: NodeId) -> bool {
        self.target.contains(&node) && !self.settled.contains(&node)
    }
}

/// The partitions of each topic, by their indexes.
pub type Topics = Vec<(String, Vec<PlannedPartition>)>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Move {
    pub topic: String,
    pub partition: u32,
    pub from: Vec<NodeId>,
    pub to: Vec<NodeId>,
}

impl Move {
    #[must_use]
    pub fn new(topic: &str, partition: u32, from: Vec<NodeId>, to: Vec<NodeId>) -> Self {
        Self {
            topic: topic.to_owned(),
            partition,
            from,
            to,
        }
    }

    pub fn receivers(&self) -> impl Iterator<Item = NodeId> {
        self.to.iter().copied().filter(|node| !self.from.contains(node))
    }

    #[must_use]
    pub fn name(&self) -> String {
        format!("{}-{}", self.topic, self.partition)
    }
}

/// Why a partition cannot get a replica. The text follows the partition's name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Obstacle {
    #[error(
        "needs another node, but each node that is up has a replica of it or is being drained: add a node first, undo \
         another drain, or give the topic fewer replicas"
    )]
    NoNode,
    #[error(
        "needs a replica on node {node} to span as many racks as it can, and that node is down or slow. Try again \
         later, or choose the nodes with `millrace cluster reassign`"
    )]
    RackIsDown { node: NodeId },
    #[error(
        "needs {} MiB on node {node}, which has room for {} MiB beside the other moves. Add a node, enlarge the disk, \
         or shorten the retention", bytes.div_ceil(1 << 20), room >> 20
    )]
    NoRoom { node: NodeId, bytes: u64, room: u64 },
    #[error("is offline, so it cannot be copied: start the nodes that `millrace cluster status` names for it")]
    Offline,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{partition} {obstacle}")]
pub struct RefusedMove {
    pub partition: String,
    /// The node whose replica was to be replaced or added.
    pub node: NodeId,
    pub obstacle: Obstacle,
}

/// A cluster, with the moves that are planned so far.
pub struct Plan {
    /// The nodes that take replicas when they are up.
    places: Vec<Place>,
    topics: Topics,
    disks: Disks,
}

impl Plan {
    /// With an empty `usage`, the plan goes by racks and numbers alone.
    #[must_use]
    pub fn new(places: Vec<Place>, mut topics: Topics, usage: &Usage) -> Self {
        for (name, partitions) in &mut topics {
            for (partition, index) in partitions.iter_mut().zip(0..) {
                partition.log = usage.log(name, index);
                // A copy would stop at the damage.
                partition.is_fixed |= partition.log.is_damaged;
                partition.is_placed_by_hand = usage.fixed_topics.contains(name);
                partition.is_fixed |= partition.is_offline || partition.is_placed_by_hand;
                partition.planned.clone_from(&partition.target);
            }
        }
        let disks = Disks::new(&places, &topics, usage);
        Self { places, topics, disks }
    }

    /// Finds other nodes for the replicas that are leaving, largest first. Returns those that must stay.
    pub fn replace(&mut self, is_leaving: impl Fn(&PlannedPartition, NodeId) -> bool) -> Vec<RefusedMove> {
        let mut refusals = Vec::new();
        for (topic, index) in self.largest_first(|log| log.bytes, 0) {
            let (name, partitions) = &mut self.topics[topic];
            let partition = &mut partitions[index];
            for at in 0..partition.planned.len() {
                let node = partition.planned[at];
                if !is_leaving(partition, node) {
                    continue;
                }
                match self.disks.substitute(&self.places, partition, Some(node)) {
                    Ok(to) => self.disks.transfer(partition, at, to),
                    Err(obstacle) => refusals.push(RefusedMove {
                        partition: format!("{name}-{index}"),
                        node,
                        obstacle,
                    }),
                }
            }
        }
        refusals
    }

    /// The offline partitions with a replica on a node, whether or not a running move replaces that replica.
    #[must_use]
    pub fn offline_on(&self, node: NodeId) -> Vec<RefusedMove> {
        let mut refusals = Vec::new();
        for (name, partitions) in &self.topics {
            for (index, partition) in partitions.iter().enumerate() {
                if partition.is_offline && (partition.settled.contains(&node) || partition.target.contains(&node)) {
                    refusals.push(RefusedMove {
                        partition: format!("{name}-{index}"),
                        node,
                        obstacle: Obstacle::Offline,
                    });
                }
            }
        }
        refusals
    }

    /// Takes the room for a move that was chosen elsewhere.
    pub fn reserve(&mut self, one: &Move, usage: &Usage) -> Result<(), RefusedMove> {
        let bytes = usage.log(&one.topic, one.partition).bytes;
        for node in one.receivers() {
            let refusal = |obstacle| RefusedMove {
                partition: one.name(),
                node,
                obstacle,
            };
            self.disks.check_room(node, bytes).map_err(refusal)?;
            self.disks.take_room(node, bytes);
        }
        Ok(())
    }

    #[must_use]
    pub fn moves(&self) -> Vec<Move> {
        let mut moves = Vec::new();
        for (name, partitions) in &self.topics {
            let changed = partitions.iter().zip(0..).filter(|(p, _)| p.planned != p.target);
            moves.extend(changed.map(|(p, index)| Move::new(name, index, p.settled.clone(), p.planned.clone())));
        }
        moves
    }

    /// The indexes of topic and partition, for all that weigh at least `min`.
    fn largest_first(&self, weight: fn(&LogUsage) -> u64, min: u64) -> Vec<(usize, usize)> {
        let mut all = Vec::new();
        for (topic, (_, partitions)) in self.topics.iter().enumerate() {
            let large = (0..partitions.len()).filter(|index| weight(&partitions[*index].log) >= min);
            all.extend(large.map(|index| (topic, index)));
        }
        all.sort_by_cached_key(|&(topic, index)| Reverse(weight(&self.topics[topic].1[index].log)));
        all
    }
}

/// What the nodes have after the planned moves. A node's *capacity* is the bytes of its replicas plus its free space.
struct Disks {
    bytes: Scale,
    running: Vec<NodeId>,
    replica_counts: BTreeMap<NodeId, usize>,
    /// The bytes that each node may still receive, where that is known.
    room: BTreeMap<NodeId, u64>,
}

impl Disks {
    fn new(places: &[Place], topics: &Topics, usage: &Usage) -> Self {
        let partitions = || topics.iter().flat_map(|(_, partitions)| partitions);
        let mut capacities = BTreeMap::from_iter(
            places
                .iter()
                .filter(|place| place.active)
                .filter_map(|place| Some((place.node, usage.free(place.node)?))),
        );
        let mut room = capacities.clone();
        for partition in partitions() {
            for node in &partition.settled {
                capacities
                    .entry(*node)
                    .and_modify(|bytes| *bytes = bytes.saturating_add(partition.log.bytes));
            }
        }
        for (node, room) in &mut room {
            *room = room.saturating_sub(capacities[node] / HEADROOM);
        }
        let small = capacities
            .values()
            .filter(|bytes| **bytes > 0)
            .fold(SMALL_BYTES, |small, bytes| small.min(bytes.div_ceil(1_000)));
        let mut disks = Self {
            bytes: Scale::new(capacities, small),
            running: usage.free_bytes.keys().copied().map(NodeId).collect(),
            replica_counts: BTreeMap::new(),
            room,
        };
        for partition in partitions() {
            partition.planned.iter().for_each(|node| disks.add(partition, *node));
        }
        disks
    }

    fn check_room(&self, node: NodeId, bytes: u64) -> Result<(), Obstacle> {
        match self.room.get(&node) {
            Some(&room) if room <= bytes => Err(Obstacle::NoRoom { node, bytes, room }),
            _ => Ok(()),
        }
    }

    fn take_room(&mut self, node: NodeId, bytes: u64) {
        self.room
            .entry(node)
            .and_modify(|room| *room = room.saturating_sub(bytes));
    }

    fn fits(&self, partition: &PlannedPartition, node: NodeId) -> bool {
        partition.settled.contains(&node) || self.check_room(node, partition.log.bytes).is_ok()
    }

    fn count(&self, node: NodeId) -> usize {
        self.replica_counts.get(&node).copied().unwrap_or(0)
    }

    /// Orders nodes by how well they suit another replica of a partition, the best first.
    fn rank(&self, partition: &PlannedPartition, node: NodeId) -> usize {
        if !self.fits(partition, node) {
            usize::MAX
        } else if partition.log.bytes < self.bytes.small {
            self.count(node)
        } else {
            self.bytes.rank(node, partition.log.bytes)
        }
    }

    fn substitute(
        &self,
        places: &[Place],
        partition: &PlannedPartition,
        leaving: Option<NodeId>,
    ) -> Result<NodeId, Obstacle> {
        if partition.is_offline && leaving.is_some() {
            return Err(Obstacle::Offline);
        }
        let has_other = places
            .iter()
            .any(|place| place.active && !partition.planned.contains(&place.node));
        let best = best_place(places, &partition.planned, leaving, |node| self.rank(partition, node));
        let best = best.filter(|_| has_other).ok_or(Obstacle::NoNode)?;
        // A lost copy is better replaced in any rack than not at all.
        if leaving.is_some_and(|node| !self.running.contains(&node)) && !self.fits(partition, best.node) {
            let others = places.iter().filter(|place| place.active).map(|place| place.node);
            let fitting = others.filter(|node| !partition.planned.contains(node) && self.fits(partition, *node));
            if let Some(node) = fitting.min_by_key(|node| self.rank(partition, *node)) {
                return Ok(node);
            }
        }
        if !best.active {
            return Err(Obstacle::RackIsDown { node: best.node });
        }
        if !partition.settled.contains(&best.node) {
            self.check_room(best.node, partition.log.bytes)?;
        }
        Ok(best.node)
    }

    fn add(&mut self, partition: &PlannedPartition, node: NodeId) {
        self.bytes.add(node, partition.log.bytes);
        *self.replica_counts.entry(node).or_default() += 1;
        if !partition.settled.contains(&node) {
            self.take_room(node, partition.log.bytes);
        }
    }

    fn remove(&mut self, partition: &PlannedPartition, node: NodeId) {
        self.bytes.remove(node, partition.log.bytes);
        self.replica_counts.entry(node).and_modify(|count| *count -= 1);
    }

    fn transfer(&mut self, partition: &mut PlannedPartition, at: usize, to: NodeId) {
        assert!(
            !partition.planned.contains(&to) && self.fits(partition, to),
            "node {to} cannot take {partition:?}"
        );
        let from = std::mem::replace(&mut partition.planned[at], to);
        self.remove(partition, from);
        self.add(partition, to);
    }
}
