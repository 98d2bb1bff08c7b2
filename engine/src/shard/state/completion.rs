//! What each entry of the journal carries, so that the group commit can complete it.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

use crate::{
    log::{SegmentMeta, Truncation},
    memory_journal::EntryPosition,
    shard::partition::Partition,
    types::Offset,
};

/// What happens once an entry of the journal is durable.
pub(in crate::shard) enum Completion {
    /// The durable end moves to `end_offset`, or to the first large batch that its segment lacks.
    Batch {
        partition: Rc<Partition>,
        end_offset: Offset,
        /// The position after the batch in the memory journal, if the batch is staged.
        staged: Option<EntryPosition>,
    },
    /// So does a large batch for which its segment had no room.
    Redirected {
        partition: Rc<Partition>,
        end_offset: Offset,
    },
    /// The log start moves.
    LogStart { partition: Rc<Partition>, to: Offset },
    /// The log is truncated.
    Truncation {
        partition: Rc<Partition>,
        truncation: Truncation,
        /// Then the segments that hold nothing any more.
        removed: Rc<RefCell<Option<Vec<SegmentMeta>>>>,
    },
    /// All earlier entries of the partition are completed.
    Barrier {
        partition: Rc<Partition>,
        is_through: Rc<Cell<bool>>,
    },
    /// All earlier entries of an offline partition are completed: its batches go to the journal
    /// again.
    CarryForward(Rc<Partition>),
    /// A batch of an offline partition is in the journal again.
    Carried,
    /// Replay ignores older records of a removed replica. The memory journal's entries before the
    /// position are released, since some may be batches of that replica that the journal gave up.
    Purged(Rc<Cell<usize>>, EntryPosition),
}

impl Completion {
    /// Whether it means nothing any more once `failed` is offline: whoever waits for it is told that.
    pub(in crate::shard) fn is_void_offline(&self, failed: &Rc<Partition>) -> bool {
        match self {
            // A staged batch may be acknowledged already, and the memory journal holds it until it is written.
            Self::Batch {
                partition, end_offset, ..
            } => Rc::ptr_eq(partition, failed) && *end_offset > partition.status().durable_end,
            Self::Redirected { partition, .. }
            | Self::LogStart { partition, .. }
            | Self::Truncation { partition, .. }
            | Self::Barrier { partition, .. } => Rc::ptr_eq(partition, failed),
            Self::CarryForward(_) | Self::Carried | Self::Purged(..) => false,
        }
    }
}
