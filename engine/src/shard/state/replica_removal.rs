//! The queues of replicas that are being removed from a shard.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
};

use rustc_hash::FxHashSet;

use crate::{
    sync::WaitList,
    types::{PartitionKey, PartitionMap},
};

/// Replicas that are on their way out.
#[derive(Default)]
pub(in crate::shard) struct ReplicaRemoval {
    /// Partitions of deleted topics whose folders are still to be removed.
    pub(in crate::shard) deleted: RefCell<VecDeque<PartitionKey>>,
    /// Partitions being purged, in this order.
    pub(in crate::shard) purging: RefCell<VecDeque<PartitionKey>>,
    pub(in crate::shard) purging_changed: WaitList,
    /// A purge has failed since `purging` was last empty.
    pub(in crate::shard) has_failed: Cell<bool>,
    /// Partitions purged since the start, or being purged.
    pub(in crate::shard) purged: RefCell<FxHashSet<PartitionKey>>,
}

impl ReplicaRemoval {
    /// Purged partitions of which no new replica is here: checkpoints say that they are empty.
    pub(in crate::shard) fn purged_without<T>(&self, replicas: &PartitionMap<T>) -> Vec<PartitionKey> {
        let purged = self.purged.borrow();
        purged
            .iter()
            .filter(|key| !replicas.contains_key(key))
            .copied()
            .collect()
    }

    /// Another shard has the partition now, and its checkpoint says what is in it.
    pub(in crate::shard) fn released(&self, key: &PartitionKey) {
        self.purged.borrow_mut().remove(key);
    }

    /// Has all tasks that wait here look again: a record is in the journal, or the shard is
    /// offline.
    pub(in crate::shard) fn wake(&self) {
        self.purging_changed.wake_all();
    }
}
