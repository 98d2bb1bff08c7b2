//! Where sequential readers left off, so that their next read need not search the index.

use std::collections::VecDeque;

use crate::types::Offset;

/// Readers remembered per partition; more of them only search the index again.
const READERS_MAX: usize = 16;

/// A batch that a reader will ask for next.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadPosition {
    pub offset: Offset,
    /// Base offset of its segment.
    pub base: Offset,
    /// Byte of that segment.
    pub position: u64,
}

#[derive(Default)]
pub(crate) struct ReadPositions(VecDeque<ReadPosition>);

impl ReadPositions {
    pub(crate) fn take(&mut self, offset: Offset) -> Option<ReadPosition> {
        let at = self.0.iter().position(|c| c.offset == offset)?;
        self.0.remove(at)
    }

    /// The oldest goes if there are too many.
    pub(crate) fn keep(&mut self, position: ReadPosition) {
        if self.0.len() == READERS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(position);
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}
