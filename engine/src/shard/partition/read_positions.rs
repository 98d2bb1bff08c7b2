//! Where sequential readers left off, so that their next read need not search the index.

use std::{collections::VecDeque, ops::Range};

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
    /// Length of the batch's payload, if the reader has seen its header.
    pub payload_len: Option<u32>,
    /// Its reader has come back at least once, unlike a lookup of a single record.
    pub is_sequential: bool,
}

#[derive(Default)]
pub(crate) struct ReadPositions {
    kept: VecDeque<ReadPosition>,
    /// For a read that is repeated, such as that of a fetch which has found room for more.
    last_taken: Option<ReadPosition>,
}

impl ReadPositions {
    pub(crate) fn take(&mut self, offset: Offset) -> Option<ReadPosition> {
        if let Some(at) = self.kept.iter().position(|kept| kept.offset == offset) {
            self.last_taken = self.kept.remove(at);
        }
        self.last_taken.filter(|taken| taken.offset == offset)
    }

    /// Whether a reader has left off within these bytes of a segment.
    pub(crate) fn has_any(&self, base: Offset, bytes: &Range<u64>) -> bool {
        self.kept
            .iter()
            .any(|kept| kept.base == base && bytes.contains(&kept.position))
    }

    /// Whether a sequential reader has left off before this position.
    pub(crate) fn has_any_behind(&self, position: ReadPosition) -> bool {
        (self.kept.iter()).any(|kept| kept.is_sequential && kept.offset < position.offset)
    }

    /// The oldest goes if there are too many.
    pub(crate) fn keep(&mut self, position: ReadPosition) {
        if self.kept.len() == READERS_MAX {
            self.kept.pop_front();
        }
        self.kept.push_back(position);
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}
