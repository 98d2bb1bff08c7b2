//! The catalog of each partition: which of its offsets are in which objects of the store.
//!
//! Catalogs are rows of the metadata. So every replica knows its catalog, and a new leader knows every
//! change by earlier leaders. A catalog stays small, because it names only the latest objects itself. The
//! others are listed in *pages*, which are objects too.

use std::{ops::Range, sync::Arc};

use imbl::OrdMap;
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey,
    log::{epoch_cache::EpochStart, state::LogState},
};
use rkyv::{Archive, Deserialize, Serialize};
use uuid::Uuid;

use super::{record::MetadataRecord, rows};

/// Objects that a catalog names itself, before they move to a page.
const RECENT_MAX: usize = 8;
/// Objects of one page, which then has about 160 KiB.
const PAGE_OBJECTS_MAX: u32 = 2048;
/// Objects of one partition. Its catalog then has about 50 KiB.
pub const OBJECTS_MAX: u64 = 1_000_000;
/// Leader epochs that a catalog remembers. Consumers of older ones are not checked for truncation.
const EPOCHS_MAX: usize = 32;

/// What the objects of a partition are for.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum Role {
    /// There are none.
    #[default]
    Off,
    /// They are the older part of the log.
    Tier,
    /// They are a backup of a compacted log, which clients do not read.
    Backup,
    /// They are such a backup, and the leader appends them to its log before it serves clients.
    Refill,
}

/// Identifies an object among those of its partition.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ObjectId {
    /// Which cluster wrote the object: 0 for the first, and one more after each restore.
    pub era: u32,
    /// The [generation](Catalog::generation) of the only catalog that the object can be added to.
    pub generation: u64,
    /// Tells attempts apart.
    pub random: u64,
}

impl ObjectId {
    /// The id with these fields.
    #[must_use]
    pub fn new(era: u32, generation: u64, random: u64) -> Self {
        Self {
            era,
            generation,
            random,
        }
    }
}

/// An object with batches, or a page that lists such objects. The layout is part of the format of pages.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct TierPart {
    /// The object.
    pub id: ObjectId,
    /// For a page, the number of its objects that end after `base`; 0 for an object with batches.
    pub listed: u32,
    /// First offset.
    pub base: Offset,
    /// The offset after the last one.
    pub end: Offset,
    /// Bytes of all batches that were uploaded before this part.
    pub position: u64,
    /// Bytes of the batches.
    pub bytes: u64,
    /// Bytes of the index behind the batches, or of the whole page.
    pub index_bytes: u32,
    /// Largest timestamp of a record, ms; negative if no record has one.
    pub max_timestamp: i64,
    /// A time by which its records were appended, ms since 1970. It is that of the upload in a backup, and
    /// where no earlier one is known.
    pub appended_ms: i64,
}

impl TierPart {
    /// Whether this is a page.
    #[must_use]
    pub fn is_page(&self) -> bool {
        self.listed > 0
    }

    /// The page `id`, which has `index_bytes` and lists `objects`.
    ///
    /// # Panics
    /// If there are no objects.
    #[must_use]
    pub fn page(id: ObjectId, index_bytes: u32, objects: &[Self]) -> Self {
        let (first, last) = objects.first().zip(objects.last()).expect("a page has objects");
        let largest = |time: fn(&Self) -> i64| objects.iter().map(time).fold(-1, i64::max);
        Self {
            id,
            listed: objects.len() as u32,
            base: first.base,
            end: last.end,
            position: first.position,
            bytes: last.position + last.bytes - first.position,
            index_bytes,
            max_timestamp: largest(|object| object.max_timestamp),
            appended_ms: largest(|object| object.appended_ms),
        }
    }
}

/// What a partition has in the store.
///
/// Invariants:
/// - The parts are contiguous and end at `end`. All their records are committed, and their transactions
///   are decided.
/// - While the role is [`Tier`](Role::Tier), no offset decreases and no record changes. A log that
///   contradicts the catalog gives way to it.
/// - Every change of the parts increases the generation. So an object of an earlier generation that the
///   catalog does not name will never be named.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Catalog {
    /// Number of changes so far, not counting those that only [delete records](Self::delete_below).
    pub generation: u64,
    /// What the objects are for.
    pub role: Role,
    /// Records below this offset are deleted in both tiers.
    pub start: Offset,
    /// Replicas delete their records below this offset. It is at least `start`.
    pub released: Offset,
    /// The offset after the last uploaded one.
    pub end: Offset,
    /// No uploaded batch from this offset on belongs to a transaction. Below feature level 16 it is 0.
    pub transactional_end: Offset,
    /// Compaction has removed no record from the objects for the sake of one from this offset on. Below feature
    /// level 16 it is 0.
    pub cleaned_end: Offset,
    /// The latest leader epochs of the uploaded records.
    pub epochs: Vec<EpochStart>,
    /// Pages, then objects.
    pub parts: Vec<TierPart>,
}

impl Catalog {
    /// The same generation without objects, in another role.
    #[must_use]
    pub fn emptied(&self, role: Role) -> Self {
        Self {
            generation: self.generation,
            role,
            ..Self::default()
        }
    }

    /// Whether the store has a record that is not deleted.
    #[must_use]
    pub fn has_records(&self) -> bool {
        !self.parts.is_empty() && self.start < self.end
    }

    /// The first offset that is neither uploaded nor deleted.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        self.end.max(self.start)
    }

    /// The log start offset that clients see, on a replica whose own log starts at `local_start`.
    #[must_use]
    pub fn log_start(&self, local_start: Offset) -> Offset {
        match self.has_records() {
            true => self.start,
            false => self.start.max(local_start),
        }
    }

    /// Bytes of the batches in the store.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.bytes).sum()
    }

    /// Bytes of the batches in `part` and in all later parts.
    #[must_use]
    pub fn bytes_from(&self, part: &TierPart) -> u64 {
        self.end_position().saturating_sub(part.position)
    }

    fn end_position(&self) -> u64 {
        self.parts.last().map_or(0, |last| last.position + last.bytes)
    }

    /// Number of objects with batches.
    #[must_use]
    pub fn objects(&self) -> u64 {
        self.parts.iter().map(|part| u64::from(part.listed.max(1))).sum()
    }

    /// The leader epoch of an uploaded offset, if the catalog remembers it.
    #[must_use]
    pub fn epoch_of(&self, offset: Offset) -> Option<LeaderEpoch> {
        let found = self.epochs.iter().rfind(|epoch| epoch.start <= offset)?;
        (offset < self.end).then_some(found.epoch)
    }

    /// Whether a log continues the uploaded records. A log that was elected uncleanly, or that has lost
    /// records, may end before them or have others in their place.
    #[must_use]
    pub fn is_continued_by(&self, log: &LogState) -> bool {
        let (start, end) = (log.log_start(), log.log_end());
        let Some(last) = self.epochs.last().filter(|_| start < end) else {
            return end >= self.next_offset();
        };
        end >= self.next_offset()
            && match start < self.end {
                true => log.epochs.epoch_of(self.end - 1) == Some(last.epoch),
                false => log.epochs.epoch_of(start) >= Some(last.epoch),
            }
    }

    /// Adds an uploaded object, in which these leader epochs occur, and sets its position.
    ///
    /// # Panics
    /// If it does not begin where the records in the store end.
    pub fn append(&mut self, object: TierPart, epochs: &[EpochStart]) {
        if !self.has_records() {
            self.parts.clear();
            self.delete_below(object.base);
            self.end = object.base;
        }
        assert!(
            object.base == self.end && object.end > self.end && !object.is_page(),
            "{object:?} does not continue {self:?}"
        );
        let position = self.end_position();
        self.parts.push(TierPart { position, ..object });
        self.end = object.end;
        for epoch in epochs {
            if self.epochs.last().is_none_or(|last| last.epoch < epoch.epoch) {
                self.epochs.push(*epoch);
            }
        }
        self.epochs.drain(..self.epochs.len().saturating_sub(EPOCHS_MAX));
    }

    /// Deletes the records below an offset. Their objects stay in the parts.
    pub fn delete_below(&mut self, offset: Offset) {
        self.start = self.start.max(offset);
        self.released = self.released.max(offset);
    }

    /// The positions of the parts that are due to become one page.
    #[must_use]
    pub fn next_page(&self) -> Option<Range<usize>> {
        let pages = self.parts.partition_point(TierPart::is_page);
        let recent = self.parts.len() - pages;
        let has_room = |page: &usize| self.parts[*page].listed as usize + recent <= PAGE_OBJECTS_MAX as usize;
        let first = pages.checked_sub(1).filter(has_room).unwrap_or(pages);
        (recent > RECENT_MAX).then_some(first..self.parts.len())
    }

    /// The record that makes this the catalog of a partition.
    #[must_use]
    pub fn record(&self, key: &PartitionKey) -> MetadataRecord {
        let is_contiguous = self.parts.windows(2).all(|pair| pair[0].end == pair[1].base);
        let has_end = self.parts.last().is_none_or(|last| last.end == self.end);
        assert!(is_contiguous && has_end && self.start <= self.released, "{self:?}");
        rows::CATALOG.of(*key).set(self)
    }
}

/// The catalogs of all partitions that have one.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Catalogs(OrdMap<PartitionKey, Arc<Catalog>>);

impl Catalogs {
    /// The catalog of a partition.
    #[must_use]
    pub fn get(&self, key: &PartitionKey) -> Option<&Arc<Catalog>> {
        self.0.get(key)
    }

    /// All catalogs, by topic id and partition.
    pub fn iter(&self) -> impl Iterator<Item = (&PartitionKey, &Arc<Catalog>)> {
        self.0.iter()
    }

    pub(super) fn set(&mut self, key: PartitionKey, catalog: Option<Catalog>) {
        match catalog {
            Some(catalog) => self.0.insert(key, Arc::new(catalog)),
            None => self.0.remove(&key),
        };
    }

    pub(super) fn remove_topic(&mut self, topic: Uuid) {
        let key = |partition| PartitionKey { topic, partition };
        let keys: Vec<_> = self.0.range(key(0)..=key(u32::MAX)).map(|(key, _)| *key).collect();
        keys.iter().for_each(|key| _ = self.0.remove(key));
    }
}
