//! Cache of the indexes of closed segments, for all partitions of a shard.

use std::{cell::RefCell, rc::Rc};

use crate::{
    collections::lru::Lru,
    segment::index::{IndexEntry, SegmentIndex},
    types::{Offset, PartitionKey},
};

/// Bytes that an index takes beside its entries.
const OVERHEAD: usize = 200;

/// The cache of a shard.
pub(crate) struct IndexCache(RefCell<Lru<(PartitionKey, Offset), Rc<SegmentIndex>>>);

impl IndexCache {
    /// An empty cache of at most `limit` bytes.
    #[must_use]
    pub(crate) fn new(limit: usize) -> Self {
        Self(RefCell::new(Lru::new(limit)))
    }

    /// The index of a segment, if it is cached.
    #[must_use]
    pub(crate) fn get(&self, key: PartitionKey, base: Offset) -> Option<Rc<SegmentIndex>> {
        self.0.borrow_mut().get(&(key, base)).cloned()
    }

    /// Adds the index of a segment.
    pub(crate) fn insert(&self, key: PartitionKey, base: Offset, index: Rc<SegmentIndex>) {
        let bytes = OVERHEAD + index.len() * size_of::<IndexEntry>() + size_of_val(index.aborted_from(Offset::MIN));
        self.0.borrow_mut().insert((key, base), index, bytes);
    }

    /// Drops the index of a segment.
    pub(crate) fn forget(&self, key: PartitionKey, base: Offset) {
        self.0.borrow_mut().remove(&(key, base));
    }

    /// Drops all indexes of a partition.
    pub(crate) fn forget_all(&self, key: PartitionKey) {
        self.0
            .borrow_mut()
            .remove_range((key, Offset::MIN)..=(key, Offset::MAX));
    }
}
