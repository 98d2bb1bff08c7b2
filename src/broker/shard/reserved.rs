//! The cores that pinned topics have to themselves, as one shard knows them.

use std::{collections::BTreeSet, rc::Rc};

use millrace_cluster::cores::pins::Reserved;
use millrace_engine::{PartitionKey, host::Host};

use super::{context::Context, view::View};

impl<H: Host> Context<H> {
    /// The reserved cores of this node, by the latest metadata.
    #[must_use]
    pub fn reserved(&self) -> Rc<Reserved> {
        Rc::clone(&self.reserved.borrow())
    }

    /// Whether a topic has this shard to itself.
    pub(crate) fn is_reserved(&self) -> bool {
        self.reserved.borrow().owner(self.shard).is_some()
    }

    /// Follows a new view, in which these partitions have changed; `None` for all.
    pub(super) fn update_reserved(&self, view: &View, changed: Option<&BTreeSet<PartitionKey>>) {
        let Some(reserved) = self.reserved().after(&view.image, view.me, changed) else {
            return;
        };
        self.reserved.replace(Rc::new(reserved));
        self.engine.set_urgent(self.is_reserved());
        self.reserved_changed.wake_all();
    }
}
