//! Works out which objects a lost page has listed, from the objects that its partition's folders hold. It does no I/O.
//!
//! The folders also hold uploads that were never committed, and objects that an ancestor has written after a restore.
//! Both may have other records at the same offsets. Three facts tell them apart:
//! - A page lists no object of a later era or generation than its own.
//! - An era begins with a later generation than all objects that it inherits.
//! - Only a repair uploads offsets again that a catalog has. So of two objects that overlap, the earlier one was never
//!   committed, or has the same records as the later one.
//!
//! They cannot expose an upload whose committed rival is lost. The caller leaves that out by its leader epoch.
//!
//! Invariant: a chain is contiguous, ends where the page does, and has each of its records that is not deleted.

use std::{collections::BTreeMap, ops::Range};

use millrace_cluster::metadata::tier::{ObjectId, TierPart};
use millrace_engine::Offset;
use thiserror::Error;

/// Chains from the page's first offset that are followed, complete or not. A page has up to 2,048 objects.
const PATHS_MAX: usize = 1 << 16;

/// An object in the store, as its index describes it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Candidate {
    pub(super) object: TierPart,
    /// CRC-32C of all its batches.
    pub(super) crc: u32,
    /// It is a repair that has left out deleted batches, so the page may count more bytes for it.
    pub(super) is_trimmed: bool,
}

/// An object of the new page.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Link {
    pub(super) object: TierPart,
    /// Another object has the same offsets. The lost page may have listed that one, and then the sweep may delete this.
    pub(super) has_twin: bool,
}

#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub(crate) enum NoChain {
    #[error("no object has the offsets {} to {}", .offsets.start, .offsets.end - 1)]
    Gap {
        /// The last ones that are missing.
        offsets: Range<Offset>,
        /// They may be those of one object.
        is_single: bool,
    },
    #[error("the objects in the store do not match it")]
    Mismatch,
    #[error("objects with different records match it")]
    Ambiguous,
}

/// What the objects of a chain add up to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Sum {
    end: Offset,
    count: u32,
    bytes: u64,
    max_timestamp: i64,
    is_trimmed: bool,
    /// Equal for chains whose objects have equal batches.
    digest: u64,
}

impl Sum {
    fn add(self, next: &Candidate) -> Self {
        Self {
            end: next.object.end,
            count: self.count + 1,
            bytes: self.bytes.saturating_add(next.object.bytes),
            max_timestamp: self.max_timestamp.max(next.object.max_timestamp),
            is_trimmed: self.is_trimmed || next.is_trimmed,
            // FNV's prime.
            digest: (self.digest ^ u64::from(next.crc)).wrapping_mul(0x100_0000_01b3),
        }
    }

    fn matches(&self, page: &TierPart) -> bool {
        (self.end, self.count) == (page.end, page.listed)
            && match self.is_trimmed {
                true => self.bytes <= page.bytes && self.max_timestamp <= page.max_timestamp,
                false => (self.bytes, self.max_timestamp) == (page.bytes, page.max_timestamp),
            }
    }
}

/// Whether an object is old enough to be listed in a page.
pub(super) fn may_list(page: &TierPart, id: ObjectId) -> bool {
    id.era <= page.id.era && id.generation <= page.id.generation
}

/// The objects of `page`, whose records below `start` are deleted. `uploaded` fills a [gap](NoChain::Gap) with records
/// from the leader's log.
pub(super) fn choose(
    page: &TierPart,
    start: Offset,
    found: &[Candidate],
    uploaded: Option<Candidate>,
) -> Result<Vec<Link>, NoChain> {
    let mut left = survivors(page, found);
    left.extend(uploaded);
    left.sort_by_key(|candidate| candidate.object.base);
    let mut objects = match whole(page, &left) {
        Err(NoChain::Mismatch) => undeleted(page, start, &left).ok_or_else(|| shortfall(page, start, &left))?,
        chosen => chosen?,
    };
    let mut position = page.position + page.bytes;
    for object in objects.iter_mut().rev() {
        position -= object.bytes;
        // The time of each upload was only in the page. The latest one never lets records expire too soon.
        object.appended_ms = page.appended_ms;
        object.position = if object.base == page.base {
            page.position
        } else {
            position
        };
    }
    let sum = TierPart::page(page.id, page.index_bytes, &objects);
    assert!(
        objects.windows(2).all(|pair| pair[0].end == pair[1].base)
            && (page.base..=page.base.max(start)).contains(&sum.base)
            && sum.position + sum.bytes <= page.position + page.bytes
            && sum.end == page.end
            && sum.listed <= page.listed,
        "{objects:?} are not those of {page:?}"
    );
    let mut counts = BTreeMap::<_, usize>::new();
    for Candidate { object, .. } in found {
        *counts.entry((object.base, object.end)).or_default() += 1;
    }
    let link = |object: TierPart| Link {
        object,
        has_twin: counts.get(&(object.base, object.end)) > Some(&1),
    };
    Ok(objects.into_iter().map(link).collect())
}

/// The candidates that the three facts leave.
fn survivors(page: &TierPart, found: &[Candidate]) -> Vec<Candidate> {
    let mut all = Vec::from_iter(found.iter().filter(|c| may_list(page, c.object.id)).copied());
    let mut firsts = BTreeMap::new();
    for ObjectId { era, generation, .. } in all.iter().map(|candidate| candidate.object.id) {
        let first = firsts.entry(era).or_insert(generation);
        *first = generation.min(*first);
    }
    all.retain(|c| (firsts.range(c.object.id.era + 1..)).all(|(_, first)| c.object.id.generation < *first));
    all.sort_by_key(|candidate| candidate.object.base);
    let mut is_outdated = vec![false; all.len()];
    for (at, Candidate { object, .. }) in all.iter().enumerate() {
        let later = all.iter().map(|candidate| candidate.object).enumerate().skip(at + 1);
        for (other_at, other) in later.take_while(|(_, other)| other.base < object.end) {
            is_outdated[at] |= object.id.generation < other.id.generation;
            is_outdated[other_at] |= other.id.generation < object.id.generation;
        }
    }
    let is_inside = |object: &TierPart| page.base <= object.base && object.end <= page.end;
    (all.into_iter().zip(is_outdated))
        .filter_map(|(candidate, is_outdated)| (!is_outdated && is_inside(&candidate.object)).then_some(candidate))
        .collect()
}

/// The chain that has all that the catalog says of the page. `left` is sorted by first offsets.
fn whole(page: &TierPart, left: &[Candidate]) -> Result<Vec<TierPart>, NoChain> {
    let empty = Sum {
        end: page.base,
        count: 0,
        bytes: 0,
        max_timestamp: -1,
        is_trimmed: false,
        digest: 0,
    };
    // By their end, the sums of chains, each with its last object and the sum before that.
    let mut paths = BTreeMap::from([(page.base, BTreeMap::from([(empty, None)]))]);
    let mut count = 0;
    for candidate in left {
        let before = Vec::from_iter(
            paths
                .get(&candidate.object.base)
                .into_iter()
                .flat_map(BTreeMap::keys)
                .copied(),
        );
        count += before.len();
        if count > PATHS_MAX {
            return Err(NoChain::Ambiguous);
        }
        let after = before
            .into_iter()
            .map(|sum| (sum.add(candidate), Some((candidate.object, sum))));
        paths.entry(candidate.object.end).or_default().extend(after);
    }
    let ends = paths.get(&page.end).into_iter().flat_map(BTreeMap::keys);
    let mut matching = ends.filter(|sum| sum.matches(page));
    let last = matching.next().ok_or(NoChain::Mismatch)?;
    if matching.next().is_some() {
        return Err(NoChain::Ambiguous);
    }
    let steps = std::iter::successors(paths[&last.end][last], |(_, sum)| paths[&sum.end][sum]);
    let mut objects = Vec::from_iter(steps.map(|(object, _)| object));
    objects.reverse();
    Ok(objects)
}

/// The objects from `start` on, if an object with only deleted records is missing. The catalog's sums cannot confirm
/// them, so they must be the only ones with their offsets, and from the cluster that has written the page.
fn undeleted(page: &TierPart, start: Offset, left: &[Candidate]) -> Option<Vec<TierPart>> {
    let objects = Vec::from_iter(left.iter().map(|c| c.object).filter(|object| object.end > start));
    let (first, last) = objects.first().zip(objects.last())?;
    let is_sure = (page.base + 1..=start).contains(&first.base)
        && last.end == page.end
        && objects.windows(2).all(|pair| pair[0].end == pair[1].base)
        && (objects.iter()).all(|object| object.id.era == page.id.era && object.max_timestamp <= page.max_timestamp)
        && objects.len() < page.listed as usize
        && objects.iter().map(|object| object.bytes).sum::<u64>() < page.bytes;
    is_sure.then_some(objects)
}

/// Why there is no chain.
fn shortfall(page: &TierPart, start: Offset, left: &[Candidate]) -> NoChain {
    let (mut covered, mut gaps) = (page.base, Vec::new());
    for (base, end) in (left.iter().map(|c| (c.object.base, c.object.end))).chain([(page.end, page.end)]) {
        gaps.extend((covered < base).then_some(covered..base));
        covered = covered.max(end);
    }
    let is_single = gaps.len() == 1 && left.len() + 1 >= page.listed as usize;
    let last = gaps.pop().filter(|offsets| offsets.end > start);
    last.map_or(NoChain::Mismatch, |offsets| NoChain::Gap { offsets, is_single })
}

#[cfg(test)]
mod tests {
    use fastrand::Rng;

    use super::*;

    /// An object with records of 10 bytes. Those of one `history` are equal, and its CRC tells the history.
    fn object((era, generation): (u32, u64), offsets: Range<i64>, history: u32, rng: &mut Rng) -> Candidate {
        let mut object = TierPart {
            id: ObjectId::new(era, generation, rng.u64(..)),
            ..TierPart::default()
        };
        (object.base, object.end) = (Offset(offsets.start), Offset(offsets.end));
        (object.position, object.bytes) = (10 * offsets.start as u64, 10 * (offsets.end - offsets.start) as u64);
        Candidate {
            object,
            crc: offsets.end as u32 * 2 + history,
            is_trimmed: false,
        }
    }

    fn page_of(id: (u32, u64), listed: &[Candidate]) -> TierPart {
        let objects = Vec::from_iter(listed.iter().map(|candidate| candidate.object));
        TierPart::page(ObjectId::new(id.0, id.1, 0), 100, &objects)
    }

    /// The objects of a page, the other objects in its folders, and whether one of those has other records in the
    /// same generation as a listed one.
    fn history(rng: &mut Rng) -> (TierPart, Vec<Candidate>, Vec<Candidate>, bool) {
        let (mut listed, mut others, mut has_tie) = (Vec::<Candidate>::new(), Vec::new(), false);
        let (mut era, mut generation, mut end) = (0, 0, 5);
        for _ in 0..rng.usize(1..30) {
            let next = end + rng.i64(1..4);
            match rng.u8(..10) {
                // The ancestor goes on after a restore.
                0 => {
                    for (ahead, base) in (0..rng.u64(..9)).zip((end..).step_by(2)) {
                        others.push(object((era, generation + ahead), base..base + 2, 1, rng));
                    }
                    era += 1;
                }
                // An upload fails, and an unclean election may take its records back.
                1..=3 => {
                    let (history, is_tie) = (rng.u32(..2), rng.u8(..4) == 0);
                    others.push(object((era, generation), end..end + rng.i64(1..6), history, rng));
                    has_tie |= is_tie;
                    generation += u64::from(!is_tie);
                }
                // A repair, which may fail.
                4 if !listed.is_empty() => {
                    let at = rng.usize(..listed.len());
                    let offsets = listed[at].object.base.0..listed[at].object.end.0;
                    let mut twin = object((era, generation), offsets, 0, rng);
                    if rng.bool() {
                        std::mem::swap(&mut twin, &mut listed[at]);
                    }
                    others.push(twin);
                    generation += 1;
                }
                _ => {}
            }
            listed.push(object((era, generation), end..next, 0, rng));
            (generation, end) = (generation + 1, next);
        }
        others.push(object((era, generation), end..end + 3, 0, rng));
        (page_of((era, generation - 1), &listed), listed, others, has_tie)
    }

    #[test]
    fn a_chain_has_the_records_of_the_lost_page() {
        let mut rebuilt = 0;
        for seed in 0..3_000 {
            let rng = &mut Rng::with_seed(seed);
            let (page, listed, others, has_tie) = history(rng);
            let mut found = [listed.clone(), others].concat();
            rng.shuffle(&mut found);
            let Ok(links) = choose(&page, Offset(0), &found, None) else {
                assert!(has_tie, "seed {seed}");
                continue;
            };
            rebuilt += 1;
            assert_eq!(links.len(), listed.len(), "seed {seed}");
            for (link, Candidate { object, crc, .. }) in links.iter().zip(&listed) {
                let chosen = found
                    .iter()
                    .find(|c| c.object.id == link.object.id)
                    .expect("a candidate");
                assert_eq!(
                    (chosen.crc, link.object.position),
                    (*crc, object.position),
                    "seed {seed}"
                );
                assert!(link.object.id == object.id || link.has_twin, "seed {seed}");
            }
        }
        assert!(rebuilt > 2_000, "{rebuilt}");
    }

    #[test]
    fn a_missing_object_is_filled_in_from_the_log_or_trimmed_away() {
        let rng = &mut Rng::with_seed(1);
        let listed = [0, 1, 2, 3].map(|at| object((1, at + 5), 2 * at as i64..2 * at as i64 + 2, 0, rng));
        let (page, offsets) = (page_of((1, 9), &listed), Offset(2)..Offset(4));
        // The ancestor has written other records of that size since the restore.
        let found = [listed[0], listed[2], listed[3], object((0, 6), 2..4, 1, rng)];
        let bases = |start, uploaded| -> Result<Vec<i64>, NoChain> {
            let links = choose(&page, Offset(start), &found, uploaded)?;
            Ok(Vec::from_iter(links.iter().map(|link| link.object.base.0)))
        };
        let is_single = true;
        assert_eq!(bases(3, None), Err(NoChain::Gap { offsets, is_single }));
        assert_eq!(bases(4, None), Ok(vec![4, 6]));
        let mut uploaded = object((1, 20), 2..4, 0, rng);
        assert_eq!(bases(0, Some(uploaded)), Ok(vec![0, 2, 4, 6]));
        uploaded.object.bytes -= 1;
        assert_eq!(bases(0, Some(uploaded)), Err(NoChain::Mismatch));
        uploaded.is_trimmed = true;
        assert_eq!(bases(3, Some(uploaded)), Ok(vec![0, 2, 4, 6]));
    }
}
