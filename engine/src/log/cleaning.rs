//! What compaction has done to a log: how far it is cleaned, and which generation of each segment
//! counts. Checkpoints store it. Does no I/O.

use rkyv::{Archive, Deserialize, Serialize};

use crate::{log::SegmentMeta, types::Offset};

/// A batch with tombstones, or a marker, that a later pass may remove.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Horizon {
    pub last_offset: Offset,
    /// Its delete horizon, ms since 1970.
    pub at_ms: i64,
}

/// Of all batches that wait for their delete horizon, the first in the log and the first to expire.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct AwaitedHorizons {
    first: Option<Horizon>,
    earliest: Option<Horizon>,
}

impl AwaitedHorizons {
    pub(crate) fn note(&mut self, new: Horizon) {
        self.first = self.first.filter(|h| h.last_offset < new.last_offset).or(Some(new));
        self.earliest = self.earliest.filter(|h| h.at_ms <= new.at_ms).or(Some(new));
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Horizon> + use<> {
        self.first.into_iter().chain(self.earliest)
    }
}

/// How far compaction has progressed.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct CleaningProgress {
    /// Below this offset each key has at most one record, except in batches that cannot be opened.
    pub cleaned_to: Offset,
    /// The first batch that could not be opened. It may hold old values, so no later tombstone is
    /// removed.
    pub unopened_from: Option<Offset>,
    pub waiting: AwaitedHorizons,
}

/// A rewritten segment that takes the place of one or more others.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Swap {
    pub segment: SegmentMeta,
    pub generation: u32,
    /// Base offset of the next segment.
    pub until: Offset,
    /// The records that replace the segment's removed records are all below this offset.
    pub replaced_below: Offset,
    /// The cleaner wrote the segment, and not a repair.
    pub is_cleaned: bool,
}

/// The state of a log's compaction.
///
/// Invariants: `generations` is ordered by base; each segment that it names is closed and committed. It
/// ends at or below `replaced_below`, unless a repair wrote it.
#[derive(Archive, Serialize, Deserialize, Clone, Default, PartialEq, Eq, Debug)]
pub struct Cleaning {
    /// The log's files may hold formats of compaction, and its folder leftovers of a pass.
    is_used: bool,
    /// The last number given to a file. It never goes back, so no name is used twice.
    last_generation: u32,
    replaced_below: Offset,
    pub(crate) progress: CleaningProgress,
    /// Base offset and generation of each rewritten segment.
    generations: Vec<(Offset, u32)>,
}

impl Cleaning {
    /// Whether a pass has begun on this log, or it has received batches that were cleaned elsewhere.
    #[must_use]
    pub fn is_used(&self) -> bool {
        self.is_used
    }

    /// Records were removed in favour of later ones below this offset. A truncation below it would
    /// leave their keys without a value.
    #[must_use]
    pub fn replaced_below(&self) -> Offset {
        self.replaced_below
    }

    /// The generation of the segment that begins at `base`: 0 unless it was rewritten.
    #[must_use]
    pub fn generation_of(&self, base: Offset) -> u32 {
        self.position_of(base).map_or(0, |at| self.generations[at].1)
    }

    /// The highest generation of a segment. It rises whenever one is rewritten.
    #[must_use]
    pub fn latest_generation(&self) -> u32 {
        (self.generations.iter().map(|(_, generation)| *generation).max()).unwrap_or(0)
    }

    pub(crate) fn generations(&self) -> &[(Offset, u32)] {
        &self.generations
    }

    fn position_of(&self, base: Offset) -> Option<usize> {
        self.generations.binary_search_by_key(&base, |(base, _)| *base).ok()
    }

    pub(crate) fn begin(&mut self) {
        self.is_used = true;
    }

    pub(crate) fn next_generation(&mut self) -> u32 {
        self.last_generation = self.last_generation.wrapping_add(1).max(1);
        self.last_generation
    }

    /// Notes that compaction removed records in favour of later ones, which are all below `below`.
    pub(crate) fn note_replaced(&mut self, below: Offset) {
        self.is_used = true;
        self.replaced_below = self.replaced_below.max(below);
    }

    /// Puts a rewritten segment into a log's list, in place of those that it was made from.
    pub(crate) fn swap(&mut self, segments: &mut Vec<SegmentMeta>, swap: &Swap) {
        let base = swap.segment.base;
        let [from, to] = [base, swap.until].map(|offset| segments.partition_point(|s| s.base < offset));
        assert!(
            segments.get(from).map(|s| s.base) == Some(base) && segments.get(to).map(|s| s.base) == Some(swap.until),
            "a swap replaces whole, closed segments: {swap:?}"
        );
        segments.splice(from..to, [swap.segment]);
        let [from, to] = [base, swap.until].map(|offset| self.generations.partition_point(|(b, _)| *b < offset));
        self.generations.splice(from..to, [(base, swap.generation)]);
        self.last_generation = self.last_generation.max(swap.generation);
        self.note_replaced(swap.replaced_below);
        assert!(
            !swap.is_cleaned || swap.until <= self.replaced_below,
            "a truncation could cut into {swap:?}"
        );
        debug_assert!(self.generations.is_sorted_by(|a, b| a.0 < b.0), "{self:?}");
    }

    /// Forgets the segments below `base`, which retention has removed.
    pub(crate) fn forget_below(&mut self, base: Offset) {
        let gone = self.generations.partition_point(|(b, _)| *b < base);
        self.generations.drain(..gone);
    }

    /// The log ends at `end` now.
    pub(crate) fn truncate(&mut self, end: Offset) {
        self.progress.cleaned_to = self.progress.cleaned_to.min(end);
    }

    /// The log was emptied.
    pub(crate) fn restart(&mut self) {
        *self = Self {
            is_used: self.is_used,
            last_generation: self.last_generation,
            ..Self::default()
        };
    }

    /// Whether this state is consistent with a log that ends at `log_end`. A checksum does not show
    /// that.
    pub(crate) fn is_sound(&self, log_end: Offset) -> bool {
        let is_within = |offset: Offset| (Offset(0)..=log_end).contains(&offset);
        is_within(self.progress.cleaned_to)
            && self.progress.unopened_from.is_none_or(|from| from >= Offset(0))
            && self.generations.windows(2).all(|w| w[0].0 < w[1].0)
            && self.generations.iter().all(|(base, _)| *base < log_end)
    }
}
