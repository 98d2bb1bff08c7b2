//! The `simple` assignor of share groups. In each pool, every partition has the same number of
//! members: the smallest that leaves no member without a partition. Racks do not count, since share
//! groups read from leaders.

use super::{
    Assignment,
    dealing::{Seat, Unit, deal},
    layout::Layout,
};

/// Ascending pairs of partition and member.
pub(super) fn assign(layout: &Layout<'_>, assignable: &Assignment) -> Vec<(usize, usize)> {
    let mut is_assignable = vec![false; layout.owners.len()];
    layout.numbered(assignable).for_each(|(_, p)| is_assignable[p] = true);
    let mut previous = vec![Vec::new(); layout.owners.len()];
    for (index, member) in layout.members.iter().enumerate() {
        (layout.numbered(&member.assigned)).for_each(|(_, partition)| previous[partition].push(index));
    }
    let mut pairs = Vec::new();
    let mut loads = vec![0_usize; layout.members.len()];
    for pool in &layout.pools {
        let partitions: Vec<usize> = pool.partitions().filter(|p| is_assignable[*p]).collect();
        // Members with few partitions of other pools are the first to get an extra one.
        let mut members = pool.members.clone();
        members.sort_by_key(|member| loads[*member]);
        let mut seat_of = vec![None; loads.len()];
        members.iter().enumerate().for_each(|(s, m)| seat_of[*m] = Some(s));
        let seats_of = |partition: &usize| previous[*partition].iter().filter_map(|m| seat_of[*m]).collect();
        let previous: Vec<Vec<usize>> = partitions.iter().map(seats_of).collect();
        let dealt = match partitions.len() < members.len() {
            true => share(&previous, members.len()),
            false => divide(&previous, members.len()),
        };
        for (partition, seats) in partitions.into_iter().zip(dealt) {
            for seat in seats {
                pairs.push((partition, members[seat]));
                loads[members[seat]] += 1;
            }
        }
    }
    pairs.sort_unstable();
    pairs
}

/// One seat for each partition, given its previous ones.
fn divide(previous: &[Vec<usize>], seat_count: usize) -> Vec<Vec<usize>> {
    let seat = |_| Seat {
        base: previous.len() / seat_count,
        takes_extra: true,
        rack: None,
    };
    let mut claimed = vec![0_usize; seat_count];
    let unit = |seats: &Vec<usize>| {
        let owner = seats.iter().copied().min_by_key(|seat| claimed[*seat]);
        let owner = owner.inspect(|seat| claimed[*seat] += 1);
        Unit { owner, racks: &[] }
    };
    let units: Vec<Unit<'_>> = previous.iter().map(unit).collect();
    let seats: Vec<Seat> = (0..seat_count).map(seat).collect();
    deal(&units, &seats).into_iter().map(|seat| vec![seat]).collect()
}

/// Equally many seats for each partition, given its previous ones. A seat gets one or two
/// partitions.
fn share(previous: &[Vec<usize>], seat_count: usize) -> Vec<Vec<usize>> {
    if previous.is_empty() {
        return Vec::new();
    }
    let sharing = seat_count.div_ceil(previous.len());
    let mut doubles_left = sharing * previous.len() - seat_count;
    let mut counts = vec![0_u8; seat_count];
    let mut dealt = vec![Vec::new(); previous.len()];
    let mut offer = |seats: &mut Vec<usize>, seat: usize, count: u8| {
        let is_double = count == 1;
        if counts[seat] == count && seats.len() < sharing && (!is_double || doubles_left > 0 && !seats.contains(&seat))
        {
            seats.push(seat);
            counts[seat] += 1;
            doubles_left -= usize::from(is_double);
        }
    };
    for count in [0, 1] {
        for (seats, previous) in dealt.iter_mut().zip(previous) {
            previous.iter().for_each(|seat| offer(seats, *seat, count));
        }
    }
    // While a partition has room, it has fewer seats than there are seats with a single partition.
    for count in [0, 1] {
        for seats in dealt.iter_mut().filter(|seats| seats.len() < sharing) {
            (0..seat_count).for_each(|seat| offer(seats, seat, count));
        }
    }
    dealt
}
