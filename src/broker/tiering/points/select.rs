//! What a restore takes from a restore point, and what from the newest backup. It does no I/O.
//!
//! Invariant: unless all records are asked for, no partition has a transaction that was open at the point or began
//! after it, and every partition has the records that a group of the point has yet to read.

use std::collections::{BTreeMap, BTreeSet};

use millrace_cluster::metadata::{
    Image, MetadataRecord,
    points::Tail,
    restore::Extent,
    rows,
    tier::{Catalog, Role},
};
use millrace_engine::{Offset, PartitionKey};

use super::{cut::tail_of, format::Point};
use crate::tiering::offsets::Groups;

/// The point with the topics, catalogs and tails that are to be restored. `newest` is the metadata of a later backup.
pub(in crate::tiering) fn select(newest: &Image, mut point: Point, is_kept: bool, extent: Extent) -> Point {
    let mut records = Vec::new();
    let mut replace = |key: &PartitionKey, (catalog, tail): (Catalog, Option<Tail>)| {
        records.extend([catalog.record(key), rows::TAIL.of(*key).set_or_remove(tail)]);
    };
    let image = match extent {
        Extent::All => newest.clone(),
        Extent::Point if is_kept => point.image.clone(),
        Extent::Point => {
            for (key, _) in point.image.catalogs().iter() {
                if let Some(now) = newest.catalogs().get(key) {
                    replace(key, at_point(&point, key, Some(now)));
                }
            }
            let deleted = (point.image.topics()).filter(|topic| newest.topic_by_id(&topic.id).is_none());
            records.extend(deleted.map(|topic| MetadataRecord::RemoveTopic {
                id: topic.id.into_bytes(),
            }));
            point.image.apply(&records)
        }
        Extent::Consistent => {
            for (key, now) in newest.catalogs().iter() {
                let is_later = point.image.partition(&key.topic, key.partition).is_none();
                // The point has other objects of a partition whose role has changed.
                if point.image.catalogs().get(key).is_none_or(|then| then.role != now.role) {
                    point.marks.remove(key);
                }
                match point.marks.get(key) {
                    Some(mark)
                        if now.transactional_end > mark.stable || mark.needed_from.is_some_and(|at| at < now.start) =>
                    {
                        replace(key, at_point(&point, key, (!is_kept).then_some(now)));
                    }
                    // A topic that was restored since the point has older records.
                    None if is_later && now.transactional_end > Offset(0) && !is_restored(newest, key) => {
                        replace(key, (now.emptied(now.role), None));
                    }
                    _ => {}
                }
            }
            newest.apply(&records)
        }
    };
    Point { image, ..point }
}

fn is_restored(image: &Image, key: &PartitionKey) -> bool {
    let origin = image.row(&rows::TOPIC_ORIGIN.of(key.topic));
    origin.is_some_and(|origin| origin.topic.partitions.len() > key.partition as usize)
}

/// A partition's catalog and tail at a point. One that is not kept has lost what the catalog of `now` has deleted.
fn at_point(point: &Point, key: &PartitionKey, now: Option<&Catalog>) -> (Catalog, Option<Tail>) {
    let mut catalog = Catalog::clone(point.image.catalogs().get(key).expect("the point has the partition"));
    let tail = point.image.row(&rows::TAIL.of(*key));
    let end = tail.as_ref().map_or(catalog.next_offset(), |tail| tail.end);
    let start = match now {
        Some(now) if now.role != catalog.role => end,
        Some(now) if now.role == Role::Tier => {
            let needed_from = point.marks.get(key).and_then(|mark| mark.needed_from);
            now.start.min(needed_from.unwrap_or(Offset::MAX)).min(end)
        }
        _ => catalog.start,
    };
    catalog.delete_below(start);
    (catalog, tail.and_then(|tail| tail_of(&tail.objects, start, end)))
}

/// Adds the positions of `later` that the point lacks. Their groups may have begun anywhere, and their results may be
/// gone, so they get the first offset. Returns those groups, unless they had read nothing.
pub(in crate::tiering) fn add_later(groups: &mut Groups, later: Groups, image: &Image) -> BTreeSet<String> {
    let (mut all, mut rewound) = (BTreeMap::<String, Vec<_>>::new(), BTreeSet::new());
    for (id, positions) in std::mem::take(groups) {
        all.entry(id).or_default().extend(positions);
    }
    for (id, positions) in later {
        let known = all.entry(id.clone()).or_default();
        let keys = BTreeSet::from_iter(known.iter().map(|position| position.key()));
        for mut position in positions.into_iter().filter(|position| !keys.contains(&position.key())) {
            let catalog = image.catalogs().get(&position.key());
            let start = catalog.map_or(0, |catalog| catalog.start.0);
            if catalog.is_some() && position.offset > start {
                rewound.insert(id.clone());
            }
            position.offset = position.offset.min(start);
            known.push(position);
        }
    }
    *groups = all.into_iter().collect();
    rewound
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tiering::{
        offsets::Position,
        points::tests::{KEY, catalog, image, point},
    };

    /// The first and the end offset that a restore gives. The point ends at 25, and has a group at 12.
    fn restored(newest: &Image, is_kept: bool, extent: Extent) -> Option<(i64, i64)> {
        let image = select(newest, point(Role::Tier), is_kept, extent).image;
        let catalog = image.catalogs().get(&KEY)?;
        let end = (image.row(&rows::TAIL.of(KEY))).map_or(catalog.next_offset(), |tail| tail.end);
        Some((catalog.start.0, end.0))
    }

    fn newest(start: i64, transactional_end: i64) -> Image {
        let mut catalog = catalog(Role::Tier, &[10, 15, 30, 40]);
        catalog.delete_below(Offset(start));
        catalog.transactional_end = Offset(transactional_end);
        image(&catalog)
    }

    #[test]
    fn later_records_are_restored_unless_they_have_transactions_or_a_group_would_skip_some() {
        for (start, transactional_end, expected) in [(5, 15, (5, 40)), (5, 16, (5, 25)), (13, 0, (12, 25))] {
            let newest = newest(start, transactional_end);
            assert_eq!(restored(&newest, false, Extent::Consistent), Some(expected));
            assert_eq!(restored(&newest, false, Extent::All), Some((start, 40)));
        }
    }

    #[test]
    fn only_a_kept_point_has_what_was_deleted_after_it() {
        assert_eq!(restored(&newest(10, 0), true, Extent::Point), Some((0, 25)));
        assert_eq!(restored(&newest(10, 0), false, Extent::Point), Some((10, 25)));
        assert_eq!(restored(&Image::default(), true, Extent::Point), Some((0, 25)));
        assert_eq!(restored(&Image::default(), false, Extent::Point), None);
    }

    #[test]
    fn the_transactions_of_a_later_topic_are_absent() {
        let point = |transactional_end| {
            let empty = Point {
                image: Image::default(),
                marks: BTreeMap::new(),
                ..point(Role::Tier)
            };
            let image = select(&newest(0, transactional_end), empty, false, Extent::Consistent).image;
            image.catalogs().get(&KEY).map(|catalog| catalog.end.0)
        };
        assert_eq!([point(0), point(40)], [Some(40), Some(0)]);
    }

    #[test]
    fn a_group_that_is_newer_than_the_point_begins_at_the_first_offset() {
        let at = |id: &str, offset| (id.to_owned(), vec![Position::new(KEY, offset, "")]);
        let mut groups = vec![at("job", 12)];
        let rewound = add_later(&mut groups, vec![at("job", 35), at("new", 38)], &newest(5, 0));
        assert_eq!(
            (groups, rewound),
            (vec![at("job", 12), at("new", 5)], ["new".to_owned()].into())
        );
    }
}
