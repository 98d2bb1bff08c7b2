//! A map that drops its least recently used values above a limit: for the caches of segment files,
//! chunks and indexes.

use std::{collections::BTreeMap, ops::RangeBounds};

struct WeightedValue<V> {
    value: V,
    weight: usize,
    used: u64,
}

/// Values by key, with a limit on the sum of their weights.
///
/// No operation visits all values: there may be hundreds of thousands, and the shard would stand
/// still for a millisecond. The values of one partition are removed by a range of keys.
pub(crate) struct Lru<K, V> {
    entries: BTreeMap<K, WeightedValue<V>>,
    /// Keys by the time of their last use.
    order: BTreeMap<u64, K>,
    held: usize,
    limit: usize,
    clock: u64,
}

impl<K: Ord + Copy, V> Lru<K, V> {
    /// An empty map for values of `limit` together.
    #[must_use]
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            entries: BTreeMap::new(),
            order: BTreeMap::new(),
            held: 0,
            limit,
            clock: 0,
        }
    }

    /// A value, and notes its use.
    pub(crate) fn get(&mut self, key: &K) -> Option<&V> {
        let entry = self.entries.get_mut(key)?;
        self.order.remove(&entry.used);
        self.clock += 1;
        entry.used = self.clock;
        self.order.insert(self.clock, *key);
        Some(&entry.value)
    }

    /// A value, without noting a use.
    #[must_use]
    pub(crate) fn peek(&self, key: &K) -> Option<&V> {
        self.entries.get(key).map(|entry| &entry.value)
    }

    /// Adds a value, in place of the one that the key had. One that alone is heavier than the limit
    /// is not kept.
    pub(crate) fn insert(&mut self, key: K, value: V, weight: usize) {
        self.insert_sparing(key, value, weight, |_| false);
    }

    /// As [`insert`](Self::insert), but spared values are dropped only after all others. An eviction
    /// visits the spared values that are older than the one that it drops.
    pub(crate) fn insert_sparing(&mut self, key: K, value: V, weight: usize, is_spared: impl Fn(&K) -> bool) {
        self.remove(&key);
        if weight > self.limit {
            return;
        }
        self.clock += 1;
        let used = self.clock;
        self.held += weight;
        self.order.insert(used, key);
        self.entries.insert(key, WeightedValue { value, weight, used });
        while self.held > self.limit {
            let by_age = || self.order.values().copied();
            let oldest = by_age().find(|key| !is_spared(key)).or_else(|| by_age().next());
            self.remove(&oldest.expect("what is held has a key"));
        }
    }

    /// Removes a value.
    pub(crate) fn remove(&mut self, key: &K) {
        if let Some(entry) = self.entries.remove(key) {
            self.held -= entry.weight;
            self.order.remove(&entry.used);
        }
    }

    /// Removes all values with keys in a range.
    pub(crate) fn remove_range(&mut self, range: impl RangeBounds<K>) {
        let gone: Vec<K> = self.entries.range(range).map(|(key, _)| *key).collect();
        for key in gone {
            self.remove(&key);
        }
    }

    /// Sum of the weights.
    #[must_use]
    pub(crate) fn held(&self) -> usize {
        self.held
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[derive(Clone, Debug)]
    enum CacheAction {
        Get(u8),
        Peek(u8),
        Insert(u8, usize),
        Remove(u8),
        RemoveRange(u8, u8),
    }

    fn steps() -> impl Strategy<Value = Vec<CacheAction>> {
        let step = prop_oneof![
            4 => (0..16_u8).prop_map(CacheAction::Get),
            1 => (0..16_u8).prop_map(CacheAction::Peek),
            4 => (0..16_u8, 0..5_usize).prop_map(|(k, w)| CacheAction::Insert(k, w)),
            1 => (0..16_u8).prop_map(CacheAction::Remove),
            1 => (0..16_u8, 0..16_u8).prop_map(|(a, b)| CacheAction::RemoveRange(a.min(b), a.max(b))),
        ];
        prop::collection::vec(step, 1..200)
    }

    proptest! {
        /// Compared with a list in the order of use.
        #[test]
        fn those_used_last_stay(steps in steps(), limit in 0_usize..20) {
            let mut lru = Lru::new(limit);
            // Key, value, weight; the one used last is the last.
            let mut model: Vec<(u8, usize, usize)> = Vec::new();
            for (n, step) in steps.into_iter().enumerate() {
                let at = |model: &[(u8, usize, usize)], key| model.iter().position(|m| m.0 == key);
                match step {
                    CacheAction::Get(key) => {
                        let known = at(&model, key);
                        prop_assert_eq!(lru.get(&key).copied(), known.map(|i| model[i].1));
                        if let Some(i) = known {
                            let used = model.remove(i);
                            model.push(used);
                        }
                    }
                    CacheAction::Peek(key) => {
                        prop_assert_eq!(lru.peek(&key).copied(), at(&model, key).map(|i| model[i].1));
                    }
                    CacheAction::Insert(key, weight) => {
                        lru.insert(key, n, weight);
                        model.retain(|m| m.0 != key);
                        if weight <= limit {
                            model.push((key, n, weight));
                        }
                        while model.iter().map(|m| m.2).sum::<usize>() > limit {
                            model.remove(0);
                        }
                    }
                    CacheAction::Remove(key) => {
                        lru.remove(&key);
                        model.retain(|m| m.0 != key);
                    }
                    CacheAction::RemoveRange(from, to) => {
                        lru.remove_range(from..to);
                        model.retain(|m| !(from..to).contains(&m.0));
                    }
                }
                prop_assert_eq!(lru.held(), model.iter().map(|m| m.2).sum::<usize>());
            }
        }
    }
}
