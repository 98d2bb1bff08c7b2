//! The member ids that a classic group has given out, and with which nobody has joined yet (KIP-394).
//!
//! Invariant: both collections have the same ids, and `bytes` is their memory.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

#[derive(Clone, Default, Debug)]
pub(super) struct OfferedIds {
    /// When each id expires, ms.
    expiries: HashMap<Arc<str>, i64>,
    by_expiry: BTreeSet<(i64, Arc<str>)>,
    bytes: usize,
}

fn bytes_of(id: &str) -> usize {
    2 * size_of::<(Arc<str>, i64)>() + id.len()
}

impl OfferedIds {
    pub(super) fn is_empty(&self) -> bool {
        self.expiries.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn first_expiry(&self) -> Option<i64> {
        self.by_expiry.first().map(|(expiry, _)| *expiry)
    }

    pub(super) fn insert(&mut self, id: &str, expiry: i64) {
        self.remove(id);
        let id = Arc::<str>::from(id);
        self.bytes += bytes_of(&id);
        self.by_expiry.insert((expiry, Arc::clone(&id)));
        self.expiries.insert(id, expiry);
    }

    /// Returns whether the id was there.
    pub(super) fn remove(&mut self, id: &str) -> bool {
        let Some((id, expiry)) = self.expiries.remove_entry(id) else {
            return false;
        };
        self.bytes -= bytes_of(&id);
        assert!(self.by_expiry.remove(&(expiry, id)), "an id has one expiry");
        true
    }

    pub(super) fn expire(&mut self, now: i64) {
        while let Some((_, id)) = self.by_expiry.first().filter(|(expiry, _)| *expiry <= now).cloned() {
            assert!(self.remove(&id), "every expiry is that of an id");
        }
    }
}
