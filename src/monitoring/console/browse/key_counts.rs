//! Counts the keys of a sample of records, and keeps those with the most records or bytes.

use std::{
    cmp::Reverse,
    collections::HashMap,
    hash::{BuildHasher, RandomState},
};

use serde::{Deserialize, Serialize};

use super::{
    batches::{Item, Sink},
    record::{self, Format},
};

/// Offsets in a sample. No partition gives more records.
pub(crate) const SAMPLE_OFFSETS: u64 = 10_000;
/// Keys that are kept for their records, and for their bytes.
const TOP_KEYS: usize = 10;
/// Characters of a key that are kept.
const KEY_CHARACTERS: usize = 100;
/// Most memory of a [`KeyCounter`]: up to 4 bytes a character, in a table that may be half empty.
pub(crate) const COUNTER_BYTES: u64 = SAMPLE_OFFSETS * (4 * KEY_CHARACTERS + 3 * size_of::<KeyCount>()) as u64;

/// One key in one partition.
#[derive(Serialize, Deserialize, Debug)]
struct KeyCount {
    partition: u32,
    key: String,
    key_bytes: usize,
    key_format: Format,
    key_cut: bool,
    records: u64,
    /// Of the keys, values and headers, after decompression.
    bytes: u64,
    /// All records that were counted in its partition.
    partition_records: u64,
}

/// The counts of some partitions.
#[derive(Serialize, Deserialize, Debug, Default)]
pub(crate) struct KeyCounts {
    /// Those with the most records first.
    keys: Vec<KeyCount>,
    records: u64,
    bytes: u64,
    records_without_key: u64,
    unreadable_batches: u64,
    /// The earliest timestamp.
    oldest_ms: Option<i64>,
    /// Whether a partition had more bytes than its share, so that its latest records were left out.
    is_cut: bool,
}

impl KeyCounts {
    /// Adds those of other partitions.
    pub(crate) fn add(&mut self, other: Self) {
        self.records = self.records.saturating_add(other.records);
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.records_without_key = self.records_without_key.saturating_add(other.records_without_key);
        self.unreadable_batches = self.unreadable_batches.saturating_add(other.unreadable_batches);
        self.oldest_ms = self.oldest_ms.into_iter().chain(other.oldest_ms).min();
        self.is_cut |= other.is_cut;
        let mut keys = other.keys;
        keys.append(&mut self.keys);
        keys.sort_unstable_by_key(|key| Reverse(key.bytes));
        let least_bytes = keys.get(TOP_KEYS).map_or(0, |key| key.bytes);
        keys.sort_unstable_by_key(|key| (Reverse((key.records, key.bytes)), key.partition));
        let is_top = |(rank, key): &(usize, KeyCount)| *rank < TOP_KEYS || key.bytes > least_bytes;
        (self.keys).extend(keys.into_iter().enumerate().filter(is_top).map(|(_, key)| key));
    }
}

/// Counts the records of one partition.
#[derive(Debug)]
pub(crate) struct KeyCounter {
    /// By a random hash of 64 bits, since keys may be long.
    keys: HashMap<u64, KeyCount>,
    hasher: RandomState,
    counts: KeyCounts,
    bytes_max: u64,
}

impl KeyCounter {
    /// It refuses records once it has counted `bytes_max`, but takes at least one.
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self {
            keys: HashMap::new(),
            hasher: RandomState::new(),
            counts: KeyCounts::default(),
            bytes_max,
        }
    }

    pub(crate) fn into_counts(mut self) -> KeyCounts {
        let partition_records = self.counts.records;
        let complete = |key| KeyCount {
            partition_records,
            ..key
        };
        self.counts.keys = self.keys.into_values().map(complete).collect();
        self.counts
    }
}

impl Sink for KeyCounter {
    fn take(&mut self, item: Item) -> bool {
        let counts = &mut self.counts;
        if counts.bytes > self.bytes_max || counts.records >= SAMPLE_OFFSETS {
            counts.is_cut = true;
            return false;
        }
        let Ok(fields) = &item.fields else {
            counts.unreadable_batches += 1;
            return true;
        };
        let timestamp = item.place.timestamp;
        counts.oldest_ms = Some(counts.oldest_ms.map_or(timestamp, |oldest| oldest.min(timestamp)));
        counts.records += 1;
        counts.bytes += fields.len() as u64;
        let (Some(key), ..) = record::split(fields) else {
            counts.records_without_key += 1;
            return true;
        };
        let count = self.keys.entry(self.hasher.hash_one(key)).or_insert_with(|| {
            let shown = record::Text::within(key, KEY_CHARACTERS);
            KeyCount {
                partition: item.place.partition,
                key: shown.text.unwrap_or_default(),
                key_bytes: shown.bytes,
                key_format: shown.format,
                key_cut: shown.is_cut,
                records: 0,
                bytes: 0,
                partition_records: 0,
            }
        });
        count.records += 1;
        count.bytes += fields.len() as u64;
        true
    }
}
