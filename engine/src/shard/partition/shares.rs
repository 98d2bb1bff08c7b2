//! What a partition has of the things that its shard limits: producers and small segments.

use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::BTreeMap,
    rc::Rc,
};

use crate::{log::User, sync::Budget};

/// The producers of a partition that its shard has counted, by user.
pub(in crate::shard) type Counted = RefCell<BTreeMap<Option<User>, usize>>;

/// The small segments of a partition.
#[derive(Default)]
pub(in crate::shard) struct Rolls {
    /// A write-back pass, and the small segments closed since.
    pub(in crate::shard) closed: Cell<(u64, usize)>,
    /// Held by the first append that is held back, so that none overtakes another.
    pub(in crate::shard) turn: OnceCell<Rc<Budget>>,
}
