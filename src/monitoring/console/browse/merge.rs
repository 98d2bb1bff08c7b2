//! Merges partitions by time into one page.
//!
//! Timestamps need not grow with offsets, but a page must hold an unbroken run of each partition,
//! or its cursor would lose records. So an entry is ranked by the furthest timestamp in its run so
//! far. That gives the order of a k-way merge, yet partitions can be read one after another.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use super::{
    batches::{Item, Sink},
    decoding::{DecodedAt, DecodedEntry, Decoding},
    messages::{Place, RecordOrGap, Span},
};

/// Most bytes of the entries of a page, unless it has only one.
pub(crate) const PAGE_BYTES: usize = 1 << 20;

/// The direction in which a page is read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    /// The oldest entries are kept.
    Forward,
    /// The newest are kept.
    Backward,
}

/// Time, partition and offset, in an order in which lower ranks are kept.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Rank(i64, u32, i64);

impl Direction {
    /// The rank of an entry at the start of a run. Later in a run it can only be higher.
    pub(super) fn rank(self, place: Place) -> Rank {
        match self {
            Self::Forward => Rank(place.timestamp, place.partition, place.first_offset),
            Self::Backward => Rank(!place.timestamp, !place.partition, !place.first_offset),
        }
    }
}

/// A page that is being filled.
#[derive(Debug)]
pub struct Merge {
    direction: Direction,
    limit: usize,
    entries: BTreeMap<Rank, DecodedEntry>,
    bytes: usize,
    /// The lowest rank that was left out. All entries are below it.
    cutoff: Option<Rank>,
    runs: HashMap<u32, Run>,
    /// Decodes the items that the page accepts.
    pub(super) decoding: Option<Arc<Decoding>>,
}

/// What was offered of one partition.
#[derive(Debug)]
struct Run {
    /// The time in the rank of its latest entry.
    time: i64,
    /// The offset at which the partition's omitted entries begin.
    resume: Option<i64>,
}

impl Merge {
    /// An empty page for up to `limit` entries, at least one.
    #[must_use]
    pub fn new(direction: Direction, limit: usize) -> Self {
        Self {
            direction,
            limit: limit.max(1),
            entries: BTreeMap::new(),
            bytes: 0,
            cutoff: None,
            runs: HashMap::new(),
            decoding: None,
        }
    }

    pub(crate) fn with_decoding(self, decoding: Option<Arc<Decoding>>) -> Self {
        Self { decoding, ..self }
    }

    /// Most entries.
    #[must_use]
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// The lowest rank for which there was no room.
    #[must_use]
    pub(crate) fn cutoff(&self) -> Option<Rank> {
        self.cutoff
    }

    /// Whether a page that is read backward may still want a record of a partition whose timestamps
    /// are at most `max_timestamp`.
    #[must_use]
    pub(crate) fn may_want(&self, partition: u32, max_timestamp: i64) -> bool {
        let best = Rank(!max_timestamp, !partition, i64::MIN);
        self.cutoff.is_none_or(|cutoff| best < cutoff)
    }

    /// Offers the next entry of a partition in the page's direction. `entry` is called only if the
    /// page wants it. Returns false if it wants no more of the partition.
    pub fn offer(&mut self, place: Place, entry: impl FnOnce() -> RecordOrGap) -> bool {
        self.offer_decoded(place, || DecodedEntry {
            entry: entry(),
            decoded: None,
        })
    }

    pub(super) fn offer_decoded(&mut self, place: Place, entry: impl FnOnce() -> DecodedEntry) -> bool {
        let mut rank = self.direction.rank(place);
        let run = self.runs.entry(place.partition).or_insert(Run {
            time: rank.0,
            resume: None,
        });
        run.time = run.time.max(rank.0);
        rank.0 = run.time;
        if self.cutoff.is_some_and(|cutoff| rank >= cutoff) {
            self.leave_out(place);
            return false;
        }
        let entry = entry();
        self.bytes += entry.weight();
        self.entries.insert(rank, entry);
        while self.entries.len() > self.limit || self.bytes > PAGE_BYTES && self.entries.len() > 1 {
            let (last, _) = self.entries.last_key_value().expect("there are entries");
            self.cut_at(*last);
        }
        self.cutoff.is_none_or(|cutoff| rank < cutoff)
    }

    /// Leaves out everything from a rank on, such as the cutoff of another node's page.
    pub(crate) fn cut_at(&mut self, rank: Rank) {
        self.cutoff = Some(self.cutoff.map_or(rank, |cutoff| cutoff.min(rank)));
        for entry in self.entries.split_off(&rank).into_values() {
            self.bytes -= entry.weight();
            self.leave_out(entry.entry.place);
        }
    }

    fn leave_out(&mut self, place: Place) {
        let edge = match self.direction {
            Direction::Forward => place.first_offset,
            Direction::Backward => place.last_offset.saturating_add(1),
        };
        let resume = self.resume(place.partition, edge);
        (self.runs.entry(place.partition)).and_modify(|run| run.resume = Some(resume));
    }

    /// Where the next page resumes in a partition that was read as far as `reached`.
    fn resume(&self, partition: u32, reached: i64) -> i64 {
        match (self.runs.get(&partition).and_then(|run| run.resume), self.direction) {
            (None, _) => reached,
            (Some(resume), Direction::Forward) => resume.min(reached),
            (Some(resume), Direction::Backward) => resume.max(reached),
        }
    }

    /// Rewinds each span to the offset at which its omitted entries begin.
    pub fn rewind(&self, spans: &mut [Span]) {
        for span in spans {
            if let Some(walk) = &mut span.walk {
                walk.reached = self.resume(span.partition, walk.reached);
            }
        }
    }

    /// The entries, in the page's direction.
    #[must_use]
    pub fn into_entries(self) -> Vec<RecordOrGap> {
        self.into_entries_and(&mut Vec::new())
    }

    /// As [`into_entries`](Self::into_entries), and adds their decoded parts to `decoded`.
    pub(crate) fn into_entries_and(self, decoded: &mut Vec<DecodedAt>) -> Vec<RecordOrGap> {
        self.entries.into_values().map(|entry| entry.split(decoded)).collect()
    }
}

impl Sink for Merge {
    fn take(&mut self, item: Item) -> bool {
        let decoding = self.decoding.clone();
        self.offer_decoded(item.place, || DecodedEntry::of(item, decoding.as_deref()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Timestamps and sizes of each partition's entries.
    type Logs = Vec<Vec<(i64, usize)>>;

    /// Reads a page with one node for each of two halves of the partitions, and moves `positions`.
    fn page(logs: &Logs, positions: &mut [i64], direction: Direction, limit: usize) -> Vec<Place> {
        let mut merged = Merge::new(direction, limit);
        for node in 0..2 {
            let mut own = Merge::new(direction, limit);
            let led = (node..logs.len()).step_by(2);
            for partition in led.clone() {
                let (log, position) = (&logs[partition], positions[partition]);
                let (offsets, end): (Vec<_>, _) = match direction {
                    Direction::Forward => ((position..log.len() as i64).collect(), log.len() as i64),
                    Direction::Backward => ((0..position).rev().collect(), 0),
                };
                positions[partition] = end;
                _ = offsets.into_iter().all(|offset| {
                    let (timestamp, size) = log[offset as usize];
                    let place = Place {
                        partition: partition as u32,
                        first_offset: offset,
                        last_offset: offset,
                        timestamp,
                    };
                    let content = Err(" ".repeat(size));
                    own.offer(place, || RecordOrGap { place, content })
                });
            }
            led.for_each(|partition| positions[partition] = own.resume(partition as u32, positions[partition]));
            own.cutoff().into_iter().for_each(|cutoff| merged.cut_at(cutoff));
            for entry in own.into_entries() {
                merged.offer(entry.place, || entry);
            }
        }
        for (partition, position) in (0..).zip(positions) {
            *position = merged.resume(partition, *position);
        }
        merged.into_entries().iter().map(|entry| entry.place).collect()
    }

    /// A k-way merge that always takes the best of the partitions' next entries.
    fn model(logs: &Logs, direction: Direction) -> Vec<(u32, i64)> {
        let mut rest: Vec<_> = logs.iter().map(|log| 0..log.len()).collect();
        let mut order = Vec::new();
        loop {
            let heads = rest.iter().enumerate().filter(|(_, offsets)| !offsets.is_empty());
            let best = match direction {
                Direction::Forward => heads.map(|(p, offsets)| (logs[p][offsets.start].0, p)).min(),
                Direction::Backward => heads.map(|(p, offsets)| (logs[p][offsets.end - 1].0, p)).max(),
            };
            let Some((_, partition)) = best else { return order };
            let offset = match direction {
                Direction::Forward => rest[partition].next(),
                Direction::Backward => rest[partition].next_back(),
            };
            order.push((partition as u32, offset.expect("it is not empty") as i64));
        }
    }

    #[test]
    fn pages_add_up_to_a_merge_of_all_partitions() {
        for seed in 0..300 {
            let mut random = fastrand::Rng::with_seed(seed);
            let mut log = |_| {
                let len = random.usize(0..12);
                let entry = |_| {
                    (
                        random.i64(-1..10),
                        [1, 1, 1, PAGE_BYTES / 3, PAGE_BYTES][random.usize(0..5)],
                    )
                };
                (0..len).map(entry).collect()
            };
            let logs: Logs = (0..5).map(&mut log).collect();
            for direction in [Direction::Forward, Direction::Backward] {
                let start = |log: &Vec<_>| {
                    if direction == Direction::Forward {
                        0
                    } else {
                        log.len() as i64
                    }
                };
                let (mut positions, limit) = (logs.iter().map(start).collect::<Vec<_>>(), random.usize(1..8));
                let pages = std::iter::repeat_with(|| page(&logs, &mut positions, direction, limit));
                let pages = pages.take_while(|page| !page.is_empty()).take(100);
                let seen = pages.inspect(|page| assert!(page.len() <= limit)).flatten();
                let seen: Vec<_> = seen.map(|place| (place.partition, place.first_offset)).collect();
                assert_eq!(seen, model(&logs, direction), "seed {seed}, {direction:?}");
            }
        }
    }
}
