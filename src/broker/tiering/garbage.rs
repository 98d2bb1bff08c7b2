//! Decides which objects nothing needs any more. It does no I/O.
//!
//! A catalog never names an object again that it has dropped, and adds only objects of its own generation. So a
//! catalog *holds* the objects that it names and all of its generation or later, and the oldest catalog that can be
//! restored holds all that any later one needs. The exception is a page that is lost together with one of its objects.
//! The rebuilt page can name a replaced or uncommitted object with those offsets, so the sweep checks the current
//! catalog before it deletes such an object.

use std::{collections::BTreeMap, rc::Rc};

use millrace_cluster::metadata::{
    Image,
    points::Loan,
    rows,
    tier::{Catalog, Role, TierPart},
};
use millrace_engine::{Offset, PartitionKey};
use uuid::Uuid;

use super::marks::Marks;
use crate::tiering::reads::names;

/// A restore point, or a cut that may become one.
pub(super) struct Holder {
    pub image: Image,
    pub marks: Marks,
    /// It also holds the topics and records that were deleted after it.
    pub is_kept: bool,
    /// It is a point, whose catalogs are final.
    pub is_complete: bool,
}

impl Holder {
    /// Whether it holds only the objects that it names. A kept point also stands for the later ones.
    fn is_alone(&self) -> bool {
        self.is_complete && !self.is_kept
    }

    /// The generation below which all objects that it names for a partition were written.
    fn generation(&self, key: PartitionKey, catalog: &Catalog) -> u64 {
        let tail = self.image.row(&rows::TAIL.of(key));
        catalog.generation.max(tail.map_or(0, |tail| tail.objects.generation))
    }
}

/// All that can still be restored.
pub(super) struct Horizon {
    /// The metadata of the oldest backup.
    backup: Image,
    /// Committed metadata after the newest backup.
    latest: Image,
    /// The oldest kept point, and all that are not kept.
    points: Vec<Rc<Holder>>,
    /// The generation below which a partition's objects are lent.
    lent: BTreeMap<PartitionKey, u64>,
}

/// The objects that the holders of a partition need.
#[derive(Default, Debug)]
pub(super) struct Needed {
    /// Those of this generation and later, if they are this cluster's own.
    pub from_generation: u64,
    /// Those below this generation, which are lent.
    pub below_generation: u64,
    /// These pages and objects, and those that the pages list.
    pub parts: Vec<TierPart>,
}

/// What differs between two catalogs of a partition.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct CatalogDifference {
    /// The parts that the later catalog lacks, or has without their first objects.
    pub gone: Vec<TierPart>,
    /// The pages that it has in their place.
    pub pages: Vec<TierPart>,
    /// Objects that neither catalog names may have been written between them.
    pub may_hide: bool,
}

pub(super) fn change(before: &Catalog, after: &Catalog) -> CatalogDifference {
    let lacks = |parts: &[TierPart], part: &TierPart| !parts.iter().any(|other| other == part);
    let gone = Vec::from_iter(before.parts.iter().filter(|part| lacks(&after.parts, part)).copied());
    let is_new_page = |part: &&TierPart| !gone.is_empty() && part.is_page() && lacks(&before.parts, part);
    let steps = after.generation.saturating_sub(before.generation);
    // A leader raises the generation after a failed upload, so that its objects can go.
    let has_failed =
        steps > 0 && (&before.parts, before.released, before.role) == (&after.parts, after.released, after.role);
    // It cannot do that once the topic's settings ask for another role.
    let has_ended_role = before.role != Role::Off && before.role != after.role;
    // A change of the role empties a catalog, and a tier then begins again at the log's start.
    let continues_tier = |first: &TierPart| {
        (before.role, after.role) == (Role::Tier, Role::Tier)
            && (first.base == before.end || first.is_page() && first.base < before.end)
    };
    let is_joined = (after.parts.first()).is_some_and(|first| continues_tier(first) || !lacks(&before.parts, first));
    CatalogDifference {
        pages: after.parts.iter().filter(is_new_page).copied().collect(),
        may_hide: has_failed || has_ended_role || steps > 1 && !is_joined,
        gone,
    }
}

impl Horizon {
    /// `None` while a restore or a take-over changes which objects are this cluster's.
    pub(super) fn new(backup: Image, latest: Image, points: Vec<Rc<Holder>>) -> Option<Self> {
        assert!(backup.version <= latest.version, "a backup is of committed metadata");
        let ownership = |image: &Image| (names::lineage(image), image.has_row(&rows::OWNS_ANCESTORS));
        let is_restoring = [&backup, &latest].iter().any(|image| image.has_row(&rows::RESTORING));
        let mut lent = BTreeMap::new();
        for (key, loans) in latest.rows(&rows::LOANS) {
            for Loan { lender, generation } in loans {
                let highest = lent.entry(PartitionKey { topic: lender, ..key }).or_default();
                *highest = generation.max(*highest);
            }
        }
        (ownership(&backup) == ownership(&latest) && !is_restoring).then_some(Self {
            backup,
            latest,
            points,
            lent,
        })
    }

    pub(super) fn latest(&self) -> &Image {
        &self.latest
    }

    pub(super) fn has_kept_point(&self) -> bool {
        self.points.iter().any(|point| point.is_kept)
    }

    /// The points that hold objects of a partition, with their catalogs of it. One that is not kept holds nothing of
    /// a partition that is newer. A cut may begin before the partition has its catalog.
    fn holders(&self, key: PartitionKey) -> impl Iterator<Item = (&Holder, Option<&Catalog>)> {
        let with_catalog = (self.points.iter()).map(move |p| (&**p, p.image.catalogs().get(&key).map(|c| &**c)));
        with_catalog
            .filter(move |(point, catalog)| point.is_kept || catalog.is_some() || point.marks.contains_key(&key))
    }

    /// Whether the backups and points have this generation of a partition's catalog, or a later one.
    pub(super) fn has_reached(&self, key: PartitionKey, generation: u64) -> bool {
        let mut catalogs = self.holders(key).map(|(_, catalog)| catalog);
        let has_it = |catalog: Option<&Catalog>| catalog.is_some_and(|catalog| catalog.generation >= generation);
        has_it(self.backup.catalogs().get(&key).map(|catalog| &**catalog)) && catalogs.all(has_it)
    }

    /// Whether a part may be deleted that the catalog of generation `dropped_in` no longer names.
    pub(super) fn is_free(&self, key: PartitionKey, part: &TierPart, dropped_in: u64) -> bool {
        let Some(backup) = (self.backup.catalogs().get(&key)).filter(|c| c.generation >= dropped_in) else {
            return false;
        };
        // A point that is not kept gives up the records that have expired, unless a group has yet to read them.
        let has_expired = |point: &Holder| {
            let needed_from = point.marks.get(&key).and_then(|mark| mark.needed_from);
            let floor = backup.start.min(needed_from.unwrap_or(Offset::MAX));
            !point.is_kept && backup.role == Role::Tier && !part.is_page() && part.end <= floor
        };
        let is_lent = self.lent.get(&key).is_some_and(|lent| part.id.generation < *lent);
        let is_apart = |point: &Holder, catalog: &Catalog| {
            catalog.generation >= dropped_in || point.is_alone() && part.id.generation >= point.generation(key, catalog)
        };
        let mut holders = self.holders(key);
        !is_lent && holders.all(|(point, catalog)| catalog.is_some_and(|c| is_apart(point, c)) || has_expired(point))
    }

    /// Whether no backup or point has a topic that existed in an era, before `version` of the metadata.
    pub(super) fn is_gone(&self, (era, topic): (u32, &Uuid), version: u64) -> bool {
        let was_restored = || (self.latest.rows(&rows::RESTORED).iter()).any(|(_, t)| t.id == topic.to_string());
        // A topic that the oldest point lacks may have come and gone after it. An ancestor's topic may never have
        // been here.
        let is_before = |point: &Rc<Holder>| {
            let is_foreign = || era < names::own_era(&self.latest) && !was_restored();
            point.image.topic_by_id(topic).is_none() && (point.image.is_deleted(topic) || is_foreign())
        };
        self.backup.version >= version
            && [&self.backup, &self.latest]
                .iter()
                .all(|image| image.topic_by_id(topic).is_none())
            && self.points.iter().filter(|point| point.is_kept).all(is_before)
    }

    /// What is needed in the folder of a partition; `None` if all may be. `is_gone` is a result of
    /// [`is_gone`](Self::is_gone) for its topic.
    pub(super) fn needed(&self, key: PartitionKey, is_gone: bool) -> Option<Needed> {
        let mut needed = Needed {
            from_generation: u64::MAX,
            below_generation: self.lent.get(&key).copied().unwrap_or(0),
            parts: Vec::new(),
        };
        if is_gone {
            return Some(needed);
        }
        let holders = self.holders(key).map(|(point, _)| (&point.image, point.is_alone()));
        for (image, is_alone) in holders.chain([(&self.backup, false)]) {
            let (catalog, tail) = (image.catalogs().get(&key)?, image.row(&rows::TAIL.of(key)));
            if !is_alone {
                needed.from_generation = needed.from_generation.min(catalog.generation);
            }
            for catalog in [&**catalog].into_iter().chain(tail.as_ref().map(|tail| &tail.objects)) {
                let new = catalog.parts.iter().filter(|part| !needed.parts.contains(part));
                needed.parts.extend(Vec::from_iter(new.copied()));
            }
        }
        Some(needed)
    }

    /// The partitions that no longer need what they have borrowed, in any backup or point.
    pub(super) fn ended_loans(&self) -> Vec<PartitionKey> {
        let has_ended = |key: &PartitionKey| {
            let origin = self.latest.row(&rows::TOPIC_ORIGIN.of(key.topic));
            let end = origin.and_then(|origin| Some(origin.topic.partitions.get(key.partition as usize)?.end_offset));
            let is_past = |image: &Image| {
                let is_own = |c: &Catalog| c.role != Role::Tier || end.is_some_and(|end| c.start >= Offset(end));
                image.catalogs().get(key).is_some_and(|c| is_own(c)) && !image.has_row(&rows::TAIL.of(*key))
            };
            let mut images = (self.points.iter().map(|point| &point.image)).chain([&self.backup, &self.latest]);
            // A topic is created with its loans, so the backup has the topic if it has them.
            let was_created = self.backup.has_row(&rows::LOANS.at(*key));
            was_created && (self.is_gone((names::own_era(&self.latest), &key.topic), 0) || images.all(is_past))
        };
        (self.latest.row_keys(&rows::LOANS).into_iter().filter(has_ended)).collect()
    }
}

#[cfg(test)]
mod tests {
    use millrace_cluster::metadata::{MetadataRecord, PROOF_LEVEL};

    use super::*;
    use crate::tiering::{
        marks::Mark,
        points::tests::{KEY, catalog, image},
    };

    fn holder(image: &Image, is_kept: bool, needed_from: Option<i64>) -> Rc<Holder> {
        let (stable, needed_from) = (Offset(0), needed_from.map(Offset));
        Rc::new(Holder {
            image: image.clone(),
            marks: [(KEY, Mark { stable, needed_from })].into(),
            is_kept,
            is_complete: true,
        })
    }

    fn horizon(backup: &Image, points: &[Rc<Holder>]) -> Horizon {
        Horizon::new(backup.clone(), backup.clone(), points.to_vec()).expect("no restore runs")
    }

    /// A catalog of three objects, and the next one, without the first.
    fn expiring() -> (Catalog, Catalog) {
        let before = catalog(Role::Tier, &[10, 20, 30]);
        let mut after = before.clone();
        after.delete_below(Offset(10));
        after.parts.remove(0);
        after.generation += 1;
        (before, after)
    }

    #[test]
    fn a_change_names_what_is_gone_and_says_when_it_cannot() {
        let (before, after) = expiring();
        let found = change(&before, &after);
        assert_eq!((found.gone, found.may_hide), (vec![before.parts[0]], false));
        assert!(!change(&catalog(Role::Tier, &[10]), &before).may_hide);
        // The second object has come and gone.
        let mut later = after.clone();
        later.parts.remove(0);
        assert!(change(&catalog(Role::Tier, &[10]), &later).may_hide);
        let mut failed = before.clone();
        failed.generation += 1;
        assert!(change(&before, &failed).may_hide);
    }

    #[test]
    fn a_catalog_that_was_emptied_in_between_may_hide_objects() {
        for role in [Role::Backup, Role::Tier] {
            let before = catalog(role, &[10]);
            // An object was added, the role has changed, and the whole log was uploaded again.
            let mut after = catalog(Role::Tier, &[20]);
            after.generation = before.generation + 4;
            after.parts[0].id.generation = after.generation - 1;
            assert!(change(&before, &after).may_hide, "{role:?}");
        }
    }

    #[test]
    fn the_end_of_a_role_may_hide_an_upload_that_was_refused() {
        let may_hide = |before: &Catalog, role| {
            let mut after = before.emptied(role);
            after.generation += 1;
            change(before, &after).may_hide
        };
        assert!(may_hide(&catalog(Role::Backup, &[10]), Role::Tier));
        assert!(may_hide(&catalog(Role::Tier, &[10]), Role::Off));
        assert!(!may_hide(&Catalog::default(), Role::Backup));
    }

    #[test]
    fn an_expired_object_stays_for_backups_kept_points_groups_and_loans() {
        let (before, after) = expiring();
        let (old, new) = (image(&before), image(&after));
        let is_free = |backup: &Image, points: &[_]| horizon(backup, points).is_free(KEY, &before.parts[0], 4);
        assert!(is_free(
            &new,
            &[holder(&old, false, Some(10)), holder(&new, true, None)]
        ));
        assert!(!is_free(&old, &[]));
        let earlier = image(&catalog(Role::Tier, &[]));
        assert!(is_free(&new, &[holder(&earlier, false, Some(0))]) && !is_free(&new, &[holder(&earlier, true, None)]));
        assert!(!is_free(&new, &[holder(&old, true, None)]));
        assert!(!is_free(&new, &[holder(&old, false, Some(9))]));
        let (lender, topic) = (KEY.topic, Uuid::from_u128(8));
        let loan = rows::LOANS.at(PartitionKey { topic, ..KEY });
        let lent = new.apply(&[loan.set(vec![Loan { lender, generation: 1 }])]);
        assert!(!is_free(&lent, &[]));
    }

    #[test]
    fn a_deleted_topic_stays_while_a_kept_point_may_have_it() {
        let level = MetadataRecord::FeatureLevel { level: PROOF_LEVEL };
        let (empty, with) = (Image::default(), image(&expiring().0).apply(&[level]));
        let id = KEY.topic.into_bytes();
        let deleted = with.apply(&[MetadataRecord::RemoveTopic { id }]);
        for (point, is_kept, is_gone) in [
            (&with, false, true),
            (&with, true, false),
            (&empty, true, false),
            (&deleted, true, true),
        ] {
            let horizon = horizon(&deleted, &[holder(point, is_kept, None)]);
            assert_eq!(horizon.is_gone((0, &KEY.topic), 0), is_gone);
            assert!(horizon.needed(KEY, false).is_none());
        }
        // It may have been created after the backup.
        assert!(!horizon(&empty, &[]).is_gone((0, &KEY.topic), 1));
    }

    #[test]
    fn a_listing_spares_what_any_holder_names_or_may_add() {
        let (before, after) = expiring();
        let needed = horizon(&image(&after), &[holder(&image(&before), true, None)]).needed(KEY, false);
        let needed = needed.expect("all holders have the topic");
        assert_eq!((needed.from_generation, needed.parts), (3, before.parts));
    }
}
