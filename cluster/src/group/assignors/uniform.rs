//! The `uniform` assignor. It first decides how many partitions each member gets of each pool, so
//! that no chain of handovers leads from a member to one with two partitions fewer. Then it deals
//! each pool.

use super::{
    dealing::{Seat, Unit, deal},
    flow::{Network, UNLIMITED},
    layout::Layout,
};

/// The owner of each partition.
pub(super) fn assign(layout: &Layout<'_>) -> Vec<Option<usize>> {
    let mut shares = Shares::previous(layout);
    shares.balance();
    let Shares { network, mut loads } = shares;
    let mut owners = vec![None; layout.owners.len()];
    let mut seat_of = vec![0; loads.len()];
    let mut edges = 0..;
    for pool in &layout.pools {
        pool.members.iter().enumerate().for_each(|(seat, m)| seat_of[*m] = seat);
        // Any subscriber with the lowest load can take the last partition of one with a higher
        // load, and the balance stays the same.
        let lowest = pool.members.iter().map(|m| loads[*m]).min().unwrap_or(0);
        let seat = |(&member, edge): (&usize, usize)| {
            let share = network.flow(edge);
            let extra = usize::from(share > 0 && loads[member] > lowest);
            let takes_extra = loads[member] - extra == lowest;
            loads[member] -= share;
            Seat {
                base: share - extra,
                takes_extra,
                rack: layout.member_rack(member),
            }
        };
        let seats: Vec<Seat> = pool.members.iter().zip(&mut edges).map(seat).collect();
        let unit = |partition: usize| Unit {
            owner: layout.owners[partition].map(|member| seat_of[member]),
            racks: layout.partition_racks(partition),
        };
        let units: Vec<Unit<'_>> = pool.partitions().map(unit).collect();
        for (partition, seat) in pool.partitions().zip(deal(&units, &seats)) {
            owners[partition] = Some(pool.members[seat]);
            loads[pool.members[seat]] += 1;
        }
    }
    owners
}

/// The nodes of the network are the members, and then the pools. An edge from each pool to each of
/// its members carries that member's share. A pool's surplus is its partitions without an owner.
struct Shares {
    network: Network,
    /// Partitions of each member.
    loads: Vec<usize>,
}

impl Shares {
    fn previous(layout: &Layout<'_>) -> Self {
        let mut loads = vec![0; layout.members.len()];
        let mut network = Network::new(loads.len() + layout.pools.len());
        let mut shares = vec![0; loads.len()];
        for (pool, node) in layout.pools.iter().zip(loads.len()..) {
            for partition in pool.partitions() {
                match layout.owners[partition] {
                    Some(owner) => shares[owner] += 1,
                    None => network.surplus[node] += 1,
                }
            }
            for &member in &pool.members {
                let share = std::mem::take(&mut shares[member]);
                network.connect(node, member, UNLIMITED, share);
                loads[member] += share;
            }
        }
        Self { network, loads }
    }

    /// Brings all members to the mean load. Where subscriptions prevent that, the flow divides the
    /// nodes into a heavier and a lighter part that cannot help each other, each with its own mean.
    fn balance(&mut self) {
        let mut parts: Vec<Vec<usize>> = vec![(0..self.network.surplus.len()).collect()];
        while let Some(nodes) = parts.pop() {
            let (members, pools) = nodes.split_at(nodes.partition_point(|node| *node < self.loads.len()));
            let unowned: i64 = pools.iter().map(|pool| self.network.surplus[*pool]).sum();
            let total = unowned as usize + members.iter().map(|m| self.loads[*m]).sum::<usize>();
            let Some(mean) = total.checked_div(members.len()) else {
                continue;
            };
            // A member with one above the mean gives last: it may have to give nothing.
            self.level(&nodes, mean + 1, mean);
            let mut sides = self.level(&nodes, mean, mean);
            if members.iter().all(|member| self.loads[*member] >= mean) {
                sides = self.level(&nodes, mean + 1, mean + 1);
            }
            if !sides.0.is_empty() {
                parts.extend([sides.0, sides.1]);
            }
        }
    }

    /// Moves partitions without an owner, and then those of members with more than `keep`, to
    /// members with fewer than `fill`. Returns the nodes that the remaining ones could go to, and
    /// the others.
    fn level(&mut self, nodes: &[usize], keep: usize, fill: usize) -> (Vec<usize>, Vec<usize>) {
        let (members, pools) = nodes.split_at(nodes.partition_point(|node| *node < self.loads.len()));
        for &member in members {
            let load = self.loads[member];
            self.loads[member] = load.clamp(fill, keep);
            self.network.surplus[member] = load as i64 - self.loads[member] as i64;
        }
        self.network.settle(pools, nodes);
        let sides = self.network.settle(nodes, nodes);
        for &member in members {
            self.loads[member] = (self.loads[member] as i64 + self.network.surplus[member]) as usize;
        }
        sides
    }
}
