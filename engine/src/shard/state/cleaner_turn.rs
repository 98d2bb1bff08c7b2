//! Lets one pass of the cleaner run at a time, until the shard stops.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

use crate::{pacer::SharedRate, sync::Budget};

/// What the passes of a shard share.
pub(in crate::shard) struct CleanerTurn {
    /// Held by a pass, so that there is one key map at a time.
    pub(in crate::shard) turn: Rc<Budget>,
    pub(in crate::shard) rate: RefCell<SharedRate>,
    pub(in crate::shard) is_stopped: Cell<bool>,
}

impl Default for CleanerTurn {
    fn default() -> Self {
        Self {
            turn: Budget::new(1),
            rate: RefCell::default(),
            is_stopped: Cell::new(false),
        }
    }
}

impl CleanerTurn {
    /// Ends the pass that is running at its next step, and all later ones at once.
    pub(in crate::shard) fn stop(&self) {
        self.is_stopped.set(true);
    }
}
