//! The last offset of each key in the dirty part of a log, in bounded memory.
//!
//! Keys are known by their 128-bit SipHash. Its secret is new for each pass, so no producer can make
//! two keys collide and have another's record removed.

use rustc_hash::FxHashMap;
use siphasher::sip128::SipHasher13;

use crate::types::Offset;

type Hash = [u32; 4];

/// Bytes of a table's slot: hash, offset and a control byte.
const SLOT_BYTES: usize = size_of::<(Hash, u32)>() + 1;
/// A table's number of slots is a power of two. With between this many tables and twice as many,
/// they can fill 8/9 of any budget.
const TABLES_MIN: usize = 8;
/// Slots of the smallest table.
const SLOTS_MIN: usize = 8;

pub(super) struct KeyMap {
    hasher: SipHasher13,
    /// The first offset that was inserted. Offsets are stored relative to it.
    base: Option<Offset>,
    /// The tables grow with the number of keys. A log has far fewer keys than records, and a dense
    /// table stays in the CPU's cache.
    tables: Vec<FxHashMap<Hash, u32>>,
    /// Keys at which a table is full.
    table_keys_max: usize,
}

impl KeyMap {
    /// A map of at most `bytes`, and a sixteenth more while a table grows. It has room for a few keys
    /// at least, and for `keys_max` if they fit.
    pub(super) fn new(secret: [u8; 16], bytes: usize, keys_max: u64) -> Self {
        let slots = (bytes / SLOT_BYTES).max(SLOTS_MIN);
        let needed = usize::try_from(keys_max.saturating_mul(8).div_ceil(7)).ok();
        let (count, each) = match needed.and_then(usize::checked_next_power_of_two) {
            // A table that doubles holds its old slots meanwhile.
            Some(needed) if needed <= slots / 3 * 2 => (1, needed.max(SLOTS_MIN)),
            _ => {
                let each = 1 << (slots / TABLES_MIN).max(SLOTS_MIN).ilog2();
                (slots / each, each)
            }
        };
        Self {
            hasher: SipHasher13::new_with_key(&secret),
            base: None,
            tables: vec![FxHashMap::default(); count],
            // The standard library fills seven eighths of a table's slots.
            table_keys_max: each / 8 * 7,
        }
    }

    /// A key's table and hash.
    fn locate(&self, key: &[u8]) -> (usize, Hash) {
        let bits = self.hasher.hash(key).as_u128();
        let hash = [0, 32, 64, 96].map(|shift| (bits >> shift) as u32);
        (((u64::from(hash[0]) * self.tables.len() as u64) >> 32) as usize, hash)
    }

    /// Notes a record; offsets must rise from call to call. Returns false if there is no room for it.
    pub(super) fn insert(&mut self, key: &[u8], offset: Offset) -> bool {
        let Ok(distance) = u32::try_from(offset - *self.base.get_or_insert(offset)) else {
            return false;
        };
        let (table, hash) = self.locate(key);
        let table = &mut self.tables[table];
        if table.len() < self.table_keys_max {
            table.insert(hash, distance);
            return true;
        }
        // `insert` would grow a full table even for a key that it has.
        table.get_mut(&hash).map(|known| *known = distance).is_some()
    }

    /// The offset of the last record with this key.
    pub(super) fn get(&self, key: &[u8]) -> Option<Offset> {
        let base = self.base?;
        let (table, hash) = self.locate(key);
        self.tables[table]
            .get(&hash)
            .map(|distance| base + i64::from(*distance))
    }

    pub(super) fn len(&self) -> usize {
        self.tables.iter().map(FxHashMap::len).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_map_keeps_to_its_bytes_and_uses_most_of_them() {
        for bytes in [700_000, 1 << 20, 1_500_000] {
            let mut map = KeyMap::new([3; 16], bytes, u64::MAX);
            let count = (0_i64..)
                .take_while(|n| map.insert(&n.to_le_bytes(), Offset(*n)))
                .count();
            let slots: usize = map.tables.iter().map(|table| table.capacity() / 7 * 8).sum();
            assert!(slots * SLOT_BYTES <= bytes, "{slots} slots in {bytes} bytes");
            assert!(count >= bytes / 30, "{count} keys in {bytes} bytes");
            assert!(map.insert(&0_i64.to_le_bytes(), Offset(1 << 20)), "a known key fits");
            assert_eq!(map.get(&0_i64.to_le_bytes()), Some(Offset(1 << 20)));
            assert_eq!((map.len(), map.get(b"other")), (count, None));
        }
    }

    #[test]
    fn a_map_with_enough_bytes_holds_all_keys_that_were_announced() {
        for keys in 0..130_i64 {
            let mut map = KeyMap::new([3; 16], 1 << 20, keys as u64);
            assert!((0..keys).all(|n| map.insert(&n.to_le_bytes(), Offset(n))), "{keys}");
        }
    }

    #[test]
    fn a_map_takes_memory_for_its_keys_and_not_for_their_records() {
        let mut map = KeyMap::new([3; 16], 1 << 30, 100_000);
        assert!((0..100_000_i64).all(|n| map.insert(&(n % 100).to_le_bytes(), Offset(n))));
        assert_eq!(map.tables.iter().map(FxHashMap::capacity).sum::<usize>(), 112);
    }

    #[test]
    fn a_map_is_full_when_its_offsets_are_too_far_apart() {
        let mut map = KeyMap::new([3; 16], 0, 10);
        assert!(map.insert(b"", Offset(1 << 40)));
        assert!(map.insert(b"a", Offset((1 << 40) + i64::from(u32::MAX))));
        assert!(!map.insert(b"", Offset((1 << 40) + (1 << 32))));
        assert_eq!(map.get(b""), Some(Offset(1 << 40)));
    }
}
