//! A cut: the surveys of all nodes, until the catalogs cover them. It does no I/O.
//!
//! Invariants:
//! - A catalog is taken only from metadata in which the surveyed leader still leads, so it has that leader's records.
//! - A partition's `base` ends before its first open transaction, so its objects need no abort that the log lacks.

use std::{collections::BTreeMap, sync::Arc};

use millrace_cluster::metadata::{
    Image, MetadataRecord, TopicImage,
    points::{PointId, Tail},
    rows,
    tier::{Catalog, Role},
};
use millrace_engine::{Offset, PartitionKey};

use super::format::Point;
use crate::{
    shard::topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC, is_internal},
    tiering::{
        error::CutError,
        marks::{Mark, Marks},
        offsets::Groups,
        reads::names,
        survey::Survey,
    },
};

/// The role in which a restore point has a topic; [`Role::Off`] if it does not wait for the topic.
pub(super) type RoleOf<'a> = &'a dyn Fn(&TopicImage) -> Role;

struct Surveyed {
    epoch: i32,
    role: Role,
    mark: Mark,
    end: Offset,
    /// The last catalog that ends at or below `mark.stable`.
    base: Arc<Catalog>,
    /// The first catalog that reaches `end`.
    covering: Option<Arc<Catalog>>,
}

pub(super) struct Cut {
    pub id: PointId,
    /// The metadata before the surveys. Later catalogs name only its objects and newer ones.
    pub before: Image,
    /// The metadata after the surveys, whose topics and settings the point gets.
    after: Image,
    groups: Groups,
    shares: Groups,
    partitions: BTreeMap<PartitionKey, Surveyed>,
}

fn name(topic: &TopicImage, key: &PartitionKey) -> String {
    format!("{}-{}", topic.name, key.partition)
}

/// The leader epochs that the surveys must have: of all coordinators, and of the partitions that the point waits for.
pub(super) fn required<'a>(
    image: &'a Image,
    role_of: RoleOf<'a>,
) -> impl Iterator<Item = (&'a TopicImage, PartitionKey, Option<i32>)> {
    let is_coordinators = |name: &str| [OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC].contains(&name);
    let topics = (image.topics()).filter(move |topic| is_coordinators(&topic.name) || role_of(topic) != Role::Off);
    let partitions = topics.flat_map(|topic| topic.enumerate().map(|(_, index, p)| (&**topic, topic.key(index), p)));
    // A partition that is being restored has its records in the store.
    let is_refilling = |key: &PartitionKey| {
        image.has_row(&rows::TAIL.of(*key)) || image.catalogs().get(key).is_some_and(|c| c.role == Role::Refill)
    };
    (partitions.filter(move |(_, key, _)| !is_refilling(key)))
        .map(|(topic, key, p)| (topic, key, p.leader.map(|_| p.leader_epoch.0)))
}

impl Cut {
    /// `before` is committed before the surveys began, and `after` is the latest metadata at some time after them.
    pub(super) fn new(
        time_ms: i64,
        (before, after): (Image, Image),
        surveys: Vec<Survey>,
        role_of: RoleOf<'_>,
    ) -> Result<Self, CutError> {
        let (mut groups, mut shares, mut ends, mut epochs) = (Vec::new(), Vec::new(), BTreeMap::new(), Vec::new());
        for survey in surveys {
            groups.extend(survey.groups);
            shares.extend(survey.shares);
            epochs.extend((survey.coordinated.into_iter()).map(|(key, epoch)| (PartitionKey::from(key), epoch)));
            ends.extend((survey.ends.into_iter()).map(|end| ((PartitionKey::from(end.key), end.epoch), end)));
        }
        epochs.sort_unstable();
        let mut partitions = BTreeMap::new();
        for (topic, key, epoch) in required(&after, role_of) {
            let missing = || CutError::NoLeader {
                partition: name(topic, &key),
            };
            let epoch = epoch.ok_or_else(missing)?;
            if is_internal(&topic.name) {
                // The offsets from a deposed coordinator cannot be told from its successor's.
                let first = epochs.partition_point(|(other, _)| *other < key);
                let reported = epochs[first..].iter().take_while(|(other, _)| *other == key);
                reported.eq([&(key, epoch)]).then_some(()).ok_or_else(missing)?;
                continue;
            }
            let (end, role) = (ends.get(&(key, epoch)).ok_or_else(missing)?, role_of(topic));
            let known = before.catalogs().get(&key).cloned().unwrap_or_default();
            // What is uploaded is stable, although a new leader's high watermark may not say so yet.
            let stable = end.stable.max(known.end).min(end.end);
            let surveyed = Surveyed {
                epoch,
                role,
                mark: Mark {
                    stable,
                    needed_from: None,
                },
                end: end.end,
                base: match known.role == role && known.end <= stable {
                    true => known,
                    false => Arc::new(known.emptied(role)),
                },
                covering: None,
            };
            partitions.insert(key, surveyed);
        }
        for position in groups.iter().chain(&shares).flat_map(|(_, positions)| positions) {
            let offset = Offset(position.offset);
            if let Some(p) = (partitions.get_mut(&position.key())).filter(|p| (p.base.start..=p.end).contains(&offset))
            {
                p.mark.needed_from = Some(p.mark.needed_from.map_or(offset, |other| other.min(offset)));
            }
        }
        // A job may have read its first records without having committed an offset, and deletes them once it has.
        for p in (partitions.values_mut()).filter(|p| p.role == Role::Backup && p.base.start < p.end) {
            p.mark.needed_from.get_or_insert(p.base.start);
        }
        let version = before.version;
        Ok(Self {
            id: PointId { version, time_ms },
            before,
            after,
            groups,
            shares,
            partitions,
        })
    }

    pub(super) fn marks(&self) -> Marks {
        self.partitions.iter().map(|(key, p)| (*key, p.mark)).collect()
    }

    /// Notes the catalogs of later metadata. Fails with [`CutError::Pending`] until they have covered all partitions.
    pub(super) fn observe(&mut self, image: &Image, role_of: RoleOf<'_>) -> Result<(), CutError> {
        let (mut pending, mut left_out) = (Ok(()), Vec::new());
        for (key, p) in self.partitions.iter_mut().filter(|(_, p)| p.covering.is_none()) {
            let found = image.find(&key.topic, key.partition);
            let Some((topic, state)) = found.filter(|(topic, _)| role_of(topic) == p.role) else {
                left_out.push(*key);
                continue;
            };
            if state.leader_epoch.0 != p.epoch {
                let partition = name(topic, key);
                return Err(CutError::NoLeader { partition });
            }
            let is_own = |c: &Catalog| c.role == p.role && !names::is_inherited_backup(image, c);
            let catalog = image.catalogs().get(key).filter(|c| is_own(c));
            if let Some(catalog) = catalog.filter(|catalog| catalog.end <= p.mark.stable) {
                p.base = Arc::clone(catalog);
            }
            match catalog.filter(|catalog| catalog.next_offset() >= p.end) {
                Some(c)
                    if c.cleaned_end > p.mark.stable
                        || p.mark.needed_from.is_some_and(|from| from < c.start.min(p.end)) =>
                {
                    let partition = name(topic, key);
                    return Err(CutError::Lost { partition });
                }
                Some(catalog) => p.covering = Some(Arc::clone(catalog)),
                None if pending.is_ok() => {
                    let (partition, end) = (name(topic, key), p.end);
                    pending = Err(CutError::Pending { partition, end });
                }
                None => {}
            }
        }
        left_out.iter().for_each(|key| _ = self.partitions.remove(key));
        pending
    }

    /// The restore point. [`observe`](Self::observe) must have succeeded.
    pub(super) fn into_point(self) -> Point {
        let (mut records, mut marks) = (Vec::<MetadataRecord>::new(), Marks::new());
        for (key, p) in &self.partitions {
            let covering = p.covering.as_deref().expect("the cut is covered");
            let (catalog, tail) = split(&p.base, covering, (p.mark.stable, p.end));
            marks.insert(*key, p.mark);
            if self.after.catalogs().get(key).is_none_or(|known| **known != catalog) {
                records.push(catalog.record(key));
            }
            records.extend(tail.map(|tail| rows::TAIL.of(*key).set(tail)));
        }
        Point {
            image: self.after.apply(&records),
            marks,
            groups: self.groups,
            shares: self.shares,
        }
    }
}

/// The catalog and the tail with which a partition ends at `end`. Transactions are open there from `stable` on.
fn split(base: &Catalog, covering: &Catalog, (stable, end): (Offset, Offset)) -> (Catalog, Option<Tail>) {
    assert!(
        base.end <= stable && stable <= end && end <= covering.next_offset(),
        "{base:?} and {covering:?} are not around {stable}..{end}"
    );
    if stable == end && covering.next_offset() == end {
        return (covering.clone(), None);
    }
    // A compacted log has all its records on the disks, so all of them are its tail.
    let mut catalog = match covering.role {
        Role::Tier => base.clone(),
        role => base.emptied(role),
    };
    catalog.delete_below(covering.start.min(end));
    let tail = tail_of(covering, catalog.next_offset(), end);
    (catalog, tail)
}

/// The records of `objects` from `start` to `end`, if it has any.
pub(in crate::tiering) fn tail_of(objects: &Catalog, start: Offset, end: Offset) -> Option<Tail> {
    let mut objects = objects.clone();
    objects.delete_below(start);
    let start = objects.start;
    objects.role = Role::Refill;
    objects.parts.retain(|part| part.end > start);
    (start < end).then_some(Tail {
        end,
        skips_damage: false,
        objects,
    })
}

#[cfg(test)]
pub(in crate::tiering) mod tests {
    use millrace_cluster::metadata::{
        PartitionImage,
        tier::{ObjectId, TierPart},
    };
    use millrace_engine::LeaderEpoch;
    use uuid::Uuid;

    use super::*;
    use crate::tiering::{offsets::Position, survey::End};

    pub(in crate::tiering) const KEY: PartitionKey = PartitionKey {
        topic: Uuid::from_u128(7),
        partition: 0,
    };

    /// A catalog with one object up to each of these offsets.
    pub(in crate::tiering) fn catalog(role: Role, ends: &[i64]) -> Catalog {
        let mut catalog = Catalog::default().emptied(role);
        for end in ends {
            let mut part = TierPart::default();
            (part.id, part.base, part.end) = (ObjectId::new(0, catalog.generation, 1), catalog.end, Offset(*end));
            catalog.append(part, &[]);
            catalog.generation += 1;
        }
        catalog
    }

    /// The topic `orders` with this catalog.
    pub(in crate::tiering) fn image(catalog: &Catalog) -> Image {
        let (id, name) = (KEY.topic.into_bytes(), "orders".into());
        Image::default().apply(&[MetadataRecord::Topic { id, name }, led_in(0), catalog.record(&KEY)])
    }

    fn led_in(epoch: i32) -> MetadataRecord {
        MetadataRecord::Partition {
            topic: KEY.topic.into_bytes(),
            partition: 0,
            state: PartitionImage {
                leader_epoch: LeaderEpoch(epoch),
                ..PartitionImage::new(vec![millrace_cluster::metadata::NodeId(1)])
            },
        }
    }

    /// The log ends at 25, a transaction is open from 15 on, and a group is at 12.
    fn cut(role: Role) -> Result<Cut, CutError> {
        let (stable, end, known) = (Offset(15), Offset(25), image(&catalog(role, &[10])));
        let survey = Survey {
            ends: vec![End {
                key: KEY.into(),
                epoch: 0,
                stable,
                end,
            }],
            groups: vec![("job".into(), vec![Position::new(KEY, 12, "")])],
            ..Survey::default()
        };
        Cut::new(5, (known.clone(), known), vec![survey], &|_| role)
    }

    pub(in crate::tiering) fn point(role: Role) -> Point {
        let mut cut = cut(role).expect("it has a leader");
        let pending = cut.observe(&image(&catalog(role, &[10, 15])), &|_| role);
        assert!(matches!(pending, Err(CutError::Pending { end: Offset(25), .. })));
        assert_eq!(cut.observe(&image(&catalog(role, &[10, 15, 30])), &|_| role), Ok(()));
        cut.into_point()
    }

    #[test]
    fn the_records_from_the_first_open_transaction_on_are_a_tail() {
        for (role, tail_start) in [(Role::Tier, 15), (Role::Backup, 0)] {
            let point = point(role);
            let tail = point.image.row(&rows::TAIL.of(KEY)).expect("a transaction is open");
            let catalog = point.image.catalogs().get(&KEY).expect("it has one");
            let offsets = [catalog.next_offset(), tail.objects.start, tail.end];
            assert_eq!(offsets, [tail_start, tail_start, 25].map(Offset));
            assert_eq!(point.marks[&KEY].needed_from, Some(Offset(12)));
        }
    }

    #[test]
    fn a_catalog_that_lacks_needed_records_or_has_another_leader_makes_no_point() {
        let whole = catalog(Role::Backup, &[10, 30]);
        let (mut trimmed, mut cleaned) = (whole.clone(), whole.clone());
        trimmed.delete_below(Offset(13));
        // The open transaction is committed later, and must not replace the values at the cut.
        cleaned.cleaned_end = Offset(16);
        let observe = |image: Image| cut(Role::Backup)?.observe(&image, &|_| Role::Backup);
        assert_eq!(observe(image(&whole)), Ok(()));
        assert!(matches!(observe(image(&trimmed)), Err(CutError::Lost { .. })));
        assert!(matches!(observe(image(&cleaned)), Err(CutError::Lost { .. })));
        let elected = image(&whole).apply(&[led_in(1)]);
        assert!(matches!(observe(elected), Err(CutError::NoLeader { .. })));
    }

    #[test]
    fn every_coordinator_must_have_reported_once_in_its_epoch() {
        let (id, name) = (KEY.topic.into_bytes(), TRANSACTIONS_TOPIC.into());
        let image = Image::default().apply(&[MetadataRecord::Topic { id, name }, led_in(4)]);
        for (epochs, is_cut) in [(&[4][..], true), (&[], false), (&[3], false), (&[3, 4], false)] {
            let survey = Survey {
                coordinated: epochs.iter().map(|epoch| (KEY.into(), *epoch)).collect(),
                ..Survey::default()
            };
            let cut = Cut::new(5, (image.clone(), image.clone()), vec![survey], &|_| Role::Off);
            assert_eq!(cut.is_ok(), is_cut, "{epochs:?}");
        }
    }
}
