//! Distributes interchangeable units, such as partitions, to members. Each member's number of units
//! is already known to within one. As many units as possible go to a member in one of their racks,
//! and within that rule a unit stays with its owner.

use std::collections::{BTreeMap, VecDeque};

use super::flow::{Network, UNLIMITED};

/// Partitions that go to one member together.
pub(super) struct Unit<'a> {
    /// The seat that owns the unit now.
    pub owner: Option<usize>,
    pub racks: &'a [usize],
}

/// A member's capacity and rack in one distribution.
pub(super) struct Seat {
    /// Number of units that the member gets in any case.
    pub base: usize,
    /// Whether the member may get one more unit. There are enough such seats for all units.
    pub takes_extra: bool,
    pub rack: Option<usize>,
}

/// The seat of each unit.
pub(super) fn deal(units: &[Unit<'_>], seats: &[Seat]) -> Vec<usize> {
    let is_in_owners_rack =
        |unit: usize, owner: usize| seats[owner].rack.is_some_and(|r| units[unit].racks.contains(&r));
    let mut deal = Deal::new(units, seats, &[], &is_in_owners_rack);
    deal.keep(&is_in_owners_rack, |_, wanted| wanted);
    deal.keep(&|_, _| true, |_, wanted| wanted);
    if let Some(last_rack) = seats.iter().filter_map(|seat| seat.rack).max() {
        let racks = deal.choose_racks(last_rack + 1);
        deal = Deal::with_racks(units, seats, &racks, last_rack + 1);
    }
    deal.hand_out(0..units.len(), 0..seats.len());
    let holders = deal.holders.into_iter();
    holders.map(|seat| seat.expect("seats have room for all")).collect()
}

/// A test of a unit and its owner.
type Test<'a> = &'a dyn Fn(usize, usize) -> bool;

struct Deal<'a> {
    units: &'a [Unit<'a>],
    seats: &'a [Seat],
    /// The seat of each unit that is dealt.
    holders: Vec<Option<usize>>,
    /// Units that each seat has still to get.
    room: Vec<usize>,
}

impl<'a> Deal<'a> {
    /// Decides which seats get an extra unit. First each rack gets room for its number in
    /// `in_rack`. The other extra units go to seats that can then keep a unit, preferably one for
    /// which `is_local` holds.
    fn new(units: &'a [Unit<'a>], seats: &'a [Seat], in_rack: &[usize], is_local: Test<'_>) -> Self {
        let mut deal = Self {
            units,
            seats,
            holders: vec![None; units.len()],
            room: seats.iter().map(|seat| seat.base).collect(),
        };
        let (local, owned) = (deal.count_owned(is_local), deal.count_owned(&|_, _| true));
        let mut takers: Vec<usize> = (0..seats.len()).filter(|seat| seats[*seat].takes_extra).collect();
        takers.sort_by_key(|&seat| (local[seat] <= seats[seat].base, owned[seat] <= seats[seat].base));
        let mut lacking = in_rack.to_vec();
        for seat in seats {
            if let Some(lacking) = seat.rack.and_then(|rack| lacking.get_mut(rack)) {
                *lacking = lacking.saturating_sub(seat.base);
            }
        }
        let (needed, others): (Vec<usize>, Vec<usize>) = takers.into_iter().partition(|seat| {
            let lacking = seats[*seat].rack.and_then(|rack| lacking.get_mut(rack));
            lacking.is_some_and(take_one)
        });
        let extras = units.len() - deal.room.iter().sum::<usize>();
        for seat in needed.into_iter().chain(others).take(extras) {
            deal.room[seat] += 1;
        }
        deal
    }

    /// Deals the units for which a rack was chosen, and lets owners keep the others where that
    /// leaves enough room.
    fn with_racks(units: &'a [Unit<'a>], seats: &'a [Seat], racks: &[Option<usize>], rack_count: usize) -> Self {
        let rack_of_seats: Vec<Option<usize>> = seats.iter().map(|seat| seat.rack).collect();
        let (units_in, seats_in) = (by_rack(racks, rack_count), by_rack(&rack_of_seats, rack_count));
        let in_rack: Vec<usize> = units_in.iter().map(Vec::len).collect();
        let stays = |unit: usize, owner: usize| racks[unit].is_some() && racks[unit] == seats[owner].rack;
        let mut deal = Self::new(units, seats, &in_rack, &stays);
        let room_in = |rack: usize| seats_in[rack].iter().map(|seat| deal.room[*seat]).sum::<usize>();
        let mut spare: Vec<usize> = (0..rack_count).map(|rack| room_in(rack) - in_rack[rack]).collect();
        deal.keep(&stays, |_, wanted| wanted);
        deal.keep(&|unit, _| racks[unit].is_none(), |seat, wanted| {
            seats[seat].rack.map_or(wanted, |rack| {
                let granted = wanted.min(spare[rack]);
                spare[rack] -= granted;
                granted
            })
        });
        for (units, seats) in units_in.into_iter().zip(seats_in) {
            deal.hand_out(units.into_iter(), seats.into_iter());
        }
        deal
    }

    /// The units that are not dealt yet and pass the test, with their owners.
    fn owned(&self, test: Test<'_>) -> Vec<(usize, usize)> {
        let open = (0..self.units.len()).filter(|unit| self.holders[*unit].is_none());
        let owned = open.filter_map(|unit| Some((unit, self.units[unit].owner?)));
        owned.filter(|(unit, owner)| test(*unit, *owner)).collect()
    }

    fn count_owned(&self, test: Test<'_>) -> Vec<usize> {
        let mut counts = vec![0; self.seats.len()];
        self.owned(test).into_iter().for_each(|(_, owner)| counts[owner] += 1);
        counts
    }

    /// Lets each owner keep units that pass the test: as many as it has room for, and `grant`
    /// allows.
    fn keep(&mut self, test: Test<'_>, mut grant: impl FnMut(usize, usize) -> usize) {
        let owned = self.count_owned(test);
        let kept: Vec<usize> = (0..owned.len()).map(|s| grant(s, owned[s].min(self.room[s]))).collect();
        let mut seen = vec![0; owned.len()];
        for (unit, owner) in self.owned(test) {
            // At even steps, so that an owner gives up a part of each topic and not whole topics.
            if seen[owner] * kept[owner] % owned[owner] < kept[owner] {
                self.holders[unit] = Some(owner);
                self.room[owner] -= 1;
            }
            seen[owner] += 1;
        }
    }

    /// Gives the units that are not dealt yet to the seats with room, in turn.
    fn hand_out(&mut self, units: impl Iterator<Item = usize>, seats: impl Iterator<Item = usize>) {
        let mut turns: VecDeque<usize> = seats.filter(|seat| self.room[*seat] > 0).collect();
        for unit in units {
            if self.holders[unit].is_none()
                && let Some(seat) = turns.pop_front()
            {
                self.holders[unit] = Some(seat);
                self.room[seat] -= 1;
                turns.extend((self.room[seat] > 0).then_some(seat));
            }
        }
    }

    /// Chooses one of its racks for as many units as possible, beginning with what owners have
    /// kept.
    ///
    /// Units with the same racks are one node of the network, a *kind*. They flow to their racks. A
    /// rack takes the base of its seats, and passes more on to a node that takes all extra units.
    fn choose_racks(&self, rack_count: usize) -> Vec<Option<usize>> {
        let mut kinds: BTreeMap<&[usize], RackClass> = BTreeMap::new();
        let mut chosen = vec![None; self.units.len()];
        for (index, unit) in self.units.iter().enumerate() {
            let kind = kinds.entry(unit.racks).or_default();
            match self.holders[index].map(|seat| self.seats[seat].rack) {
                Some(Some(rack)) if unit.racks.contains(&rack) => {
                    chosen[index] = Some(rack);
                    kind.local.push(index);
                }
                Some(_) => kind.remote.push(index),
                None => kind.moving.push(index),
            }
        }
        let (extra_node, first_kind) = (rack_count, rack_count + 1);
        let nodes: Vec<usize> = (0..first_kind + kinds.len()).collect();
        let mut network = Network::new(nodes.len());
        let mut edges: Vec<Vec<(usize, usize)>> = Vec::new();
        for ((racks, kind), node) in kinds.iter().zip(first_kind..) {
            let connect = |&rack: &usize| {
                let kept = kind.local.iter().filter(|unit| chosen[**unit] == Some(rack)).count();
                network.surplus[rack] += kept as i64;
                (rack, network.connect(node, rack, UNLIMITED, kept))
            };
            edges.push(racks.iter().filter(|rack| **rack < rack_count).map(connect).collect());
        }
        self.connect_racks(&mut network, extra_node);
        // Units that move anyway get the free room first.
        for supply in [
            |kind: &RackClass| kind.moving.len(),
            |kind: &RackClass| kind.remote.len(),
        ] {
            for (kind, node) in kinds.values().zip(first_kind..) {
                network.surplus[node] += supply(kind) as i64;
            }
            network.settle(&nodes, &nodes);
        }
        for (kind, edges) in kinds.values().zip(edges) {
            let flows = edges.into_iter().map(|(rack, edge)| (rack, network.flow(edge)));
            kind.follow(flows.collect(), &mut chosen);
        }
        chosen
    }

    /// Takes the seats' base from each rack's surplus, and passes what is left to `extra_node`.
    fn connect_racks(&self, network: &mut Network, extra_node: usize) {
        let mut takers = vec![0; extra_node];
        network.surplus[extra_node] = -(self.units.len() as i64);
        for seat in self.seats {
            network.surplus[extra_node] += seat.base as i64;
            if let Some(rack) = seat.rack {
                network.surplus[rack] -= seat.base as i64;
                takers[rack] += usize::from(seat.takes_extra);
            }
        }
        for (rack, takers) in takers.into_iter().enumerate() {
            let extras = network.surplus[rack].max(0);
            network.connect(rack, extra_node, takers, extras as usize);
            network.surplus[rack] -= extras;
            network.surplus[extra_node] += extras;
        }
    }
}

/// Units with the same racks.
#[derive(Default)]
struct RackClass {
    /// Kept by an owner in one of these racks.
    local: Vec<usize>,
    /// Kept by an owner elsewhere.
    remote: Vec<usize>,
    /// Not kept.
    moving: Vec<usize>,
}

impl RackClass {
    /// Changes the racks of these units, so that each rack has the number in `flows`.
    fn follow(&self, mut flows: VecDeque<(usize, usize)>, chosen: &mut [Option<usize>]) {
        let mut displaced = Vec::new();
        for &unit in &self.local {
            let own = flows.iter_mut().find(|(rack, _)| chosen[unit] == Some(*rack));
            if !own.is_some_and(|(_, left)| take_one(left)) {
                displaced.push(unit);
            }
        }
        flows.retain(|(_, left)| *left > 0);
        for &unit in displaced.iter().chain(&self.moving).chain(&self.remote) {
            let next = flows.pop_front();
            chosen[unit] = next.map(|(rack, _)| rack);
            flows.extend(next.filter(|(_, left)| *left > 1).map(|(rack, left)| (rack, left - 1)));
        }
    }
}

/// Counts down; false at 0.
fn take_one(left: &mut usize) -> bool {
    left.checked_sub(1).map(|fewer| *left = fewer).is_some()
}

/// The indexes at which each rack occurs.
fn by_rack(racks: &[Option<usize>], rack_count: usize) -> Vec<Vec<usize>> {
    let mut indexes = vec![Vec::new(); rack_count];
    for (index, rack) in racks.iter().enumerate() {
        if let Some(rack) = rack {
            indexes[*rack].push(index);
        }
    }
    indexes
}
