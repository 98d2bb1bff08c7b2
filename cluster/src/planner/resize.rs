//! The moves that give a topic more replicas, or fewer.

use super::{Disks, Obstacle, Plan, PlannedPartition, balance::spread_over_racks, placement::Place, racks::Racks};
use crate::metadata::NodeId;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{partition} {obstacle}")]
pub struct ResizeError {
    pub partition: String,
    pub obstacle: Obstacle,
}

impl Plan {
    /// Gives each partition of a topic `count` replicas, in as many racks as it can span.
    pub fn resize(&mut self, topic: &str, count: usize) -> Result<(), ResizeError> {
        let racks = Racks::of(&self.places);
        let active = self.active();
        let mut order = self.largest_first(|log| log.bytes, 0);
        order.retain(|(at, _)| self.topics[*at].0 == topic);
        for &(at, index) in &order {
            let partition = &mut self.topics[at].1[index];
            let error = |obstacle| ResizeError {
                partition: format!("{topic}-{index}"),
                obstacle,
            };
            shrink(&mut self.disks, &racks, partition, count).map_err(error)?;
            grow(&mut self.disks, &self.places, partition, count).map_err(error)?;
            if partition.is_placed_by_hand {
                continue;
            }
            spread_over_racks(&mut self.disks, &racks, &active, partition);
            if racks.are_too_few(&partition.planned) {
                let obstacle = self.disks.substitute(&self.places, partition, None).err();
                return Err(error(obstacle.unwrap_or(Obstacle::NoNode)));
            }
        }
        // An early choice can leave the last partitions only full nodes. Each revision lowers the sum
        // of the squares of the nodes' counts, so the loop ends.
        let mut is_revised = true;
        while std::mem::take(&mut is_revised) {
            for &(at, index) in &order {
                is_revised |= revise(&mut self.disks, &racks, &active, &mut self.topics[at].1[index]);
            }
        }
        Ok(())
    }
}

/// Replaces a small follower by a node with at least two replicas fewer, if that copies no more data.
fn revise(disks: &mut Disks, racks: &Racks, active: &[NodeId], partition: &mut PlannedPartition) -> bool {
    if partition.log.bytes >= disks.bytes.small {
        return false;
    }
    let is_in_sync = |node: &NodeId| partition.settled.contains(node) && !partition.lagging.contains(node);
    let replicas = &partition.planned;
    let revision = replicas.iter().enumerate().skip(1).find_map(|(at, from)| {
        let suits = |to: &&NodeId| {
            !replicas.contains(to)
                && (is_in_sync(to) || !partition.settled.contains(from))
                && (racks.are_together(*from, **to) || racks.count_beside(replicas, **to) == 0)
                && disks.fits(partition, **to)
                && disks.count(**to) + 1 < disks.count(*from)
        };
        active.iter().find(suits).map(|to| (at, *to))
    });
    if let Some((at, to)) = revision {
        disks.transfer(partition, at, to);
    }
    revision.is_some()
}

fn shrink(disks: &mut Disks, racks: &Racks, partition: &mut PlannedPartition, count: usize) -> Result<(), Obstacle> {
    let mut drops_one_in_sync = false;
    while partition.planned.len() > count {
        // Replicas are kept in this order: alone in a rack, in sync, the preferred leader, on the emptiest disk.
        let at = (0..partition.planned.len()).max_by_key(|at| {
            let node = partition.planned[*at];
            (
                racks.is_shared(&partition.planned, node),
                partition.lagging.contains(&node),
                *at > 0,
                disks.rank(partition, node),
            )
        });
        let node = partition.planned.remove(at.expect("there is a replica"));
        disks.remove(partition, node);
        drops_one_in_sync |= !partition.lagging.contains(&node);
    }
    match partition.planned.iter().find(|node| partition.lagging.contains(node)) {
        Some(&node) if drops_one_in_sync => Err(Obstacle::RackIsDown { node }),
        _ => Ok(()),
    }
}

fn grow(disks: &mut Disks, places: &[Place], partition: &mut PlannedPartition, count: usize) -> Result<(), Obstacle> {
    while partition.planned.len() < count {
        let node = disks.substitute(places, partition, None)?;
        disks.add(partition, node);
        partition.planned.push(node);
    }
    Ok(())
}
