//! What a connection keeps from one fetch to the next, within the node's memory for that.

use std::rc::Rc;

use millrace_engine::sync::{Budget, Permit};

use crate::kafka::{fetch::watch::FetchWatch, share::watch::ShareWatch};

#[derive(Default)]
pub(super) struct Watches {
    pub fetch: FetchWatch,
    pub share: ShareWatch,
    memory: Option<Permit>,
}

impl Watches {
    /// Counts the memory after a request. Without room for it everything is dropped, and the next fetch visits
    /// all its partitions.
    pub(super) fn keep_within(&mut self, budget: &Rc<Budget>) {
        let bytes = (self.fetch.bytes() + self.share.bytes()) as u64;
        let memory = self.memory.get_or_insert_with(|| budget.nothing());
        match bytes <= memory.bytes() + budget.free() {
            true => memory.resize(bytes),
            false => *self = Self::default(),
        }
    }
}
