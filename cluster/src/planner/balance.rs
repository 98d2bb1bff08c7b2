//! The moves that even out a cluster.

use std::collections::BTreeMap;

use super::{
    Disks, Plan, PlannedPartition, Topics,
    placement::Counts,
    racks::Racks,
    scale::{QUIET_RATE, Scale},
};
use crate::metadata::NodeId;

/// Moves by weight change the numbers, and the reverse. The two take at most so many turns.
const ROUNDS_MAX: usize = 8;

impl Plan {
    /// Spreads partitions over racks, and then evens out replicas and preferred leaders. Large replicas go by the fill
    /// of the disks, busy leaders by their traffic, and the others by their number.
    pub fn balance(&mut self) {
        let racks = Racks::of(&self.places);
        let active = self.active();
        let partitions = self.topics.iter_mut().flat_map(|(_, partitions)| partitions);
        for partition in partitions.filter(|partition| !partition.is_fixed) {
            spread_over_racks(&mut self.disks, &racks, &active, partition);
        }
        self.balance_replicas(&racks);
        self.balance_leaders();
    }

    pub(super) fn active(&self) -> Vec<NodeId> {
        self.places
            .iter()
            .filter(|place| place.active)
            .map(|place| place.node)
            .collect()
    }

    fn balance_replicas(&mut self, racks: &Racks) {
        let active = self.active();
        let large = self.largest_first(|log| log.bytes, self.disks.bytes.small);
        let disks = &mut self.disks;
        for _ in 0..ROUNDS_MAX {
            even_out_counts(&mut self.topics, usize::MAX, |partition, at, counts| {
                let from = Some(partition.planned[at]).filter(|from| active.contains(from))?;
                let suits = |to: &NodeId| {
                    counts.is_worth_a_move(from, *to)
                        && disks.bytes.allows(from, *to, partition.log.bytes)
                        && may_move(disks, racks, partition, from, *to)
                };
                let to = active
                    .iter()
                    .copied()
                    .filter(suits)
                    .min_by_key(|to| (counts.of(*to), *to))?;
                disks.transfer(partition, at, to);
                Some(from)
            });
            let mut has_moved = false;
            for &(topic, index) in &large {
                has_moved |= relieve_disk(disks, racks, &active, &mut self.topics[topic].1[index]);
            }
            if !has_moved {
                return;
            }
        }
    }

    /// Only the order of replicas changes.
    fn balance_leaders(&mut self) {
        let mut traffic = Scale::new(self.active().into_iter().map(|node| (node, 1)).collect(), QUIET_RATE);
        for partition in self.topics.iter().flat_map(|(_, partitions)| partitions) {
            partition
                .planned
                .iter()
                .take(1)
                .for_each(|leader| traffic.add(*leader, partition.log.rate));
        }
        let busy = self.largest_first(|log| log.rate, QUIET_RATE);
        for _ in 0..ROUNDS_MAX {
            even_out_counts(&mut self.topics, 1, |partition, _, counts| {
                let from = partition.planned[0];
                let suits =
                    |to: &NodeId| counts.is_worth_a_move(from, *to) && traffic.allows(from, *to, partition.log.rate);
                let to = successors(partition).filter(suits).min_by_key(|to| counts.of(*to))?;
                prefer(&mut traffic, partition, to);
                Some(from)
            });
            let mut has_moved = false;
            for &(topic, index) in &busy {
                let partition = &mut self.topics[topic].1[index];
                let needed =
                    successors(partition).filter(|to| traffic.needs(partition.planned[0], *to, partition.log.rate));
                if let Some(to) = needed.min_by_key(|to| traffic.rank(*to, 0)) {
                    prefer(&mut traffic, partition, to);
                    has_moved = true;
                }
            }
            if !has_moved {
                return;
            }
        }
    }
}

pub(super) fn spread_over_racks(disks: &mut Disks, racks: &Racks, active: &[NodeId], partition: &mut PlannedPartition) {
    while racks.are_too_few(&partition.planned) {
        let replicas = &partition.planned;
        let rank = |node: NodeId| disks.rank(partition, node);
        // A replica that is down moves first, and the preferred leader last.
        let spare = (0..replicas.len()).filter(|at| racks.is_shared(replicas, replicas[*at]));
        let at = spare.max_by_key(|at| (!active.contains(&replicas[*at]), *at > 0, rank(replicas[*at])));
        let is_elsewhere = |node: &NodeId| racks.count_beside(replicas, *node) == 0 && disks.fits(partition, *node);
        let to = active
            .iter()
            .copied()
            .filter(is_elsewhere)
            .min_by_key(|node| rank(*node));
        let Some((at, to)) = at.zip(to) else { break };
        disks.transfer(partition, at, to);
    }
}

fn may_move(disks: &Disks, racks: &Racks, partition: &PlannedPartition, from: NodeId, to: NodeId) -> bool {
    let replicas = &partition.planned;
    !partition.is_fixed
        && !replicas.contains(&to)
        && !partition.avoided.contains(&to)
        && disks.fits(partition, to)
        && (racks.are_together(from, to) || racks.count_beside(replicas, to) < racks.count_beside(replicas, from))
}

/// Moves a replica from the fullest disk that needs it to the emptiest that can take it.
fn relieve_disk(disks: &mut Disks, racks: &Racks, active: &[NodeId], partition: &mut PlannedPartition) -> bool {
    let bytes = partition.log.bytes;
    let sources = partition
        .planned
        .iter()
        .enumerate()
        .filter(|(_, from)| disks.bytes.is_above_mean(**from));
    let moves = sources.filter_map(|(at, &from)| {
        let suits = |to: &NodeId| disks.bytes.needs(from, *to, bytes) && may_move(disks, racks, partition, from, *to);
        let to = active
            .iter()
            .copied()
            .filter(suits)
            .min_by_key(|to| disks.bytes.rank(*to, bytes))?;
        Some((at, to))
    });
    let Some((at, to)) = moves.max_by_key(|(at, _)| disks.bytes.rank(partition.planned[*at], 0)) else {
        return false;
    };
    disks.transfer(partition, at, to);
    true
}

fn successors(partition: &PlannedPartition) -> impl Iterator<Item = NodeId> {
    let followers = partition.planned.iter().skip(1).copied();
    followers.filter(|node| !partition.is_fixed && !partition.avoided.contains(node))
}

fn prefer(traffic: &mut Scale, partition: &mut PlannedPartition, leader: NodeId) {
    traffic.remove(partition.planned[0], partition.log.rate);
    traffic.add(leader, partition.log.rate);
    let at = partition.planned.iter().position(|node| *node == leader);
    partition.planned.swap(0, at.expect("a successor has a replica"));
}

/// Calls `step` for the first `counted` replicas of each partition, until it moves none any more. A step returns the
/// node that it has replaced.
fn even_out_counts(
    topics: &mut Topics,
    counted: usize,
    mut step: impl FnMut(&mut PlannedPartition, usize, &Counts) -> Option<NodeId>,
) {
    let count = |partitions: &[PlannedPartition], into: &mut BTreeMap<NodeId, usize>| {
        for node in partitions
            .iter()
            .flat_map(|partition| partition.planned.iter().take(counted))
        {
            *into.entry(*node).or_default() += 1;
        }
    };
    let mut counts = Counts::default();
    topics
        .iter()
        .for_each(|(_, partitions)| count(partitions, &mut counts.all));
    // Each move lowers the sum of the squares of a topic's counts, or keeps it and lowers that of
    // all counts: so there is an end.
    let mut is_changed = true;
    while std::mem::take(&mut is_changed) {
        for (_, partitions) in topics.iter_mut() {
            counts.here.clear();
            count(partitions, &mut counts.here);
            for partition in partitions {
                for at in 0..counted.min(partition.planned.len()) {
                    if let Some(from) = step(partition, at, &counts) {
                        counts.note_move(from, partition.planned[at]);
                        is_changed = true;
                    }
                }
            }
        }
    }
}
