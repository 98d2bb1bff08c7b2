//! The calls of a partition's leader for a state that may be larger than one call.

use millrace_engine::sync::Usage;
use rkyv::{Archive, Deserialize, Serialize};

use super::{BATCHES_MAX, StateError, StoredState, Update};
use crate::replica::message::Key;

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct LargeRequest {
    pub group: String,
    /// The partition that the group consumes.
    pub key: Key,
    pub operation: LargeOperation,
}

impl LargeRequest {
    #[must_use]
    pub fn new(group: &str, key: Key, operation: LargeOperation) -> Self {
        let group = group.to_owned();
        Self { group, key, operation }
    }
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum LargeOperation {
    /// Continues a [read](super::calls::Operation::Read) with the batches that have offsets from `offset` on.
    ReadFrom { leader_epoch: i32, offset: i64 },
    /// As [`Operation::Write`](super::calls::Operation::Write).
    Write(Update),
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum LargeAnswer {
    /// For [`LargeOperation::ReadFrom`].
    Part(StoredState),
    /// The write is committed.
    Written {
        /// The coordinator's memory in use, of half its limit. Leaders stop large states from growing before 100.
        memory_percent: u8,
    },
}

pub type LargeResponse = Result<LargeAnswer, StateError>;

/// As [`LargeAnswer::Written`] reports it.
#[must_use]
pub fn used_percent(usage: Usage) -> u8 {
    u8::try_from(usage.used.saturating_mul(100) / usage.limit.max(1)).unwrap_or(u8::MAX)
}

impl StoredState {
    /// The offset from which to read on, if this part of a state has filled its call.
    #[must_use]
    pub fn continued_at(&self) -> Option<i64> {
        let last = self.batches.last().filter(|_| self.batches.len() >= BATCHES_MAX)?;
        last.last_offset.checked_add(1)
    }

    /// Adds the part that was read from `offset` on. Writes between the reads do no harm, because they only advance
    /// records and the start offset.
    ///
    /// # Errors
    /// The state was reset between the reads, or is larger than any coordinator keeps.
    pub fn extend(&mut self, offset: i64, mut part: Self) -> Result<(), StateError> {
        if part.state_epoch != self.state_epoch {
            return Err(StateError::FencedStateEpoch);
        }
        // Each part is of its own moment, so together they may have more batches than the state ever had.
        if self.batches.len() + part.batches.len() > 2 * super::LARGE_BATCHES_MAX {
            return Err(StateError::invalid("the parts of the state have too many batches"));
        }
        if let Some(first) = part.batches.first_mut() {
            first.first_offset = first.first_offset.max(offset);
        }
        self.start_offset = self.start_offset.max(part.start_offset);
        self.batches.append(&mut part.batches);
        Ok(())
    }
}

impl Update {
    /// Updates that each fit a call. Writes commute, so any of them may be stored without the others.
    #[must_use]
    pub fn into_parts(self) -> Vec<Self> {
        if self.batches.len() <= BATCHES_MAX {
            return vec![self];
        }
        let part = |batches: &[_]| Self {
            batches: batches.to_vec(),
            ..self
        };
        self.batches.chunks(BATCHES_MAX).map(part).collect()
    }
}
