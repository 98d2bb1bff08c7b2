//! Finds the versions that have a key, such as an id.

use std::{collections::BTreeSet, ops::Bound};

use super::subject::VersionName;

#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
struct IndexEntry<K> {
    key: K,
    /// `None` only in the bound of a search, where it sorts before all versions.
    version: Option<VersionName>,
}

/// One set for all keys, because most keys have one version, and a set for each would take ten times
/// the memory.
#[derive(Debug)]
pub(super) struct Index<K>(BTreeSet<IndexEntry<K>>);

impl<K> Default for Index<K> {
    fn default() -> Self {
        Self(BTreeSet::new())
    }
}

impl<K: Ord + Clone> Index<K> {
    pub(super) fn set(&mut self, key: K, version: &VersionName, is_present: bool) {
        let version = Some(version.clone());
        let entry = IndexEntry { key, version };
        if is_present {
            self.0.insert(entry);
        } else {
            self.0.remove(&entry);
        }
    }

    pub(super) fn get(&self, key: K) -> impl Iterator<Item = &VersionName> {
        let start = IndexEntry {
            key: key.clone(),
            version: None,
        };
        let entries = self.0.range((Bound::Included(start), Bound::Unbounded));
        let entries = entries.take_while(move |entry| entry.key == key);
        entries.filter_map(|entry| entry.version.as_ref())
    }
}
