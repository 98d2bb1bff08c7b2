//! The `range` assignor. It cuts each topic into one range for each subscriber, the longer ones
//! first. Topics with the same subscribers and the same number of partitions are dealt together, so
//! that a member can join them by key.

use std::{collections::BTreeMap, ops::Range};

use super::{
    dealing::{Seat, Unit, deal},
    layout::Layout,
};

/// The owner of each partition.
pub(super) fn assign(layout: &Layout<'_>) -> Vec<Option<usize>> {
    let mut owners = vec![None; layout.owners.len()];
    let mut seat_of = vec![0; layout.members.len()];
    for pool in &layout.pools {
        // Static members first and by instance id, so that they get the same ranges in a new group.
        let mut members = pool.members.clone();
        members.sort_by_key(|member| {
            let member = &layout.members[*member];
            (member.instance_id.is_none(), &member.instance_id, &member.id)
        });
        members.iter().enumerate().for_each(|(seat, m)| seat_of[*m] = seat);
        let seat = |member: &usize| Seat {
            base: 0,
            takes_extra: true,
            rack: layout.member_rack(*member),
        };
        let seats: Vec<Seat> = members.iter().map(seat).collect();
        let mut starts_by_length: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for topic in &pool.topics {
            starts_by_length.entry(topic.len()).or_default().push(topic.start);
        }
        for (length, starts) in starts_by_length {
            let ranges = cut(length, members.len());
            let partitions = |range: &Range<usize>| {
                let Range { start, end } = *range;
                starts.iter().flat_map(move |first| first + start..first + end)
            };
            let racks: Vec<Vec<usize>> = ranges.iter().map(|r| common_racks(layout, partitions(r))).collect();
            let mut units: Vec<Unit<'_>> = racks.iter().map(|racks| Unit { owner: None, racks }).collect();
            let previous = |range| partitions(range).filter_map(|partition| layout.owners[partition]);
            for (member, range) in claims(ranges.iter().map(previous)) {
                units[range].owner = Some(seat_of[member]);
            }
            for (range, seat) in ranges.iter().zip(deal(&units, &seats)) {
                partitions(range).for_each(|partition| owners[partition] = Some(members[seat]));
            }
        }
    }
    owners
}

/// At most `parts` ranges that cover `0..length`. None is empty.
fn cut(length: usize, parts: usize) -> Vec<Range<usize>> {
    let start = |part: usize| part * (length / parts) + part.min(length % parts);
    (0..parts.min(length))
        .map(|part| start(part)..start(part + 1))
        .collect()
}

/// The racks that have a replica of each of these partitions.
fn common_racks(layout: &Layout<'_>, partitions: impl Iterator<Item = usize>) -> Vec<usize> {
    let mut all = partitions.map(|partition| layout.partition_racks(partition));
    let mut common = all.next().unwrap_or_default().to_vec();
    all.for_each(|racks| common.retain(|rack| racks.contains(rack)));
    common
}

/// Given the previous owners of each range's partitions: members, each with the range that it has
/// the largest part of, among those of which it has the majority.
fn claims(ranges: impl Iterator<Item = impl Iterator<Item = usize> + Clone>) -> impl Iterator<Item = (usize, usize)> {
    let mut best: BTreeMap<usize, (usize, usize)> = BTreeMap::new();
    for (range, owners) in ranges.enumerate() {
        if let Some(member) = majority(owners.clone()) {
            let count = owners.filter(|owner| *owner == member).count();
            let best = best.entry(member).or_default();
            if count > best.0 {
                *best = (count, range);
            }
        }
    }
    best.into_iter().map(|(member, (_, range))| (member, range))
}

/// The member with more than half of the votes, or else any that has one (Boyer and Moore).
fn majority(votes: impl Iterator<Item = usize>) -> Option<usize> {
    let (mut leader, mut lead) = (None, 0_usize);
    for vote in votes {
        if lead == 0 {
            leader = Some(vote);
        }
        lead = if leader == Some(vote) { lead + 1 } else { lead - 1 };
    }
    leader
}
