//! What a log knows of one of its segments.

use rkyv::{Archive, Deserialize, Serialize};

use crate::{
    format::{batch::BatchHeader, layout::BLOCK},
    types::Offset,
};

/// A segment as the log knows it. The layout is part of checkpoint format 1.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct SegmentMeta {
    /// Offset of its first batch. Names the file.
    pub base: Offset,
    /// Byte after its last batch, where the next one begins in the active segment.
    pub end: u64,
    /// Largest timestamp in it, ms; negative while no record in it has one.
    pub max_timestamp: i64,
    /// Last offset of the batch that has it.
    pub max_timestamp_offset: Offset,
    /// When its first batch was appended, ms by the broker's clock.
    pub created_ms: i64,
    /// When the leader appended its last batch, ms since 1970; 0 if that is unknown. Checkpoints store it apart.
    #[rkyv(with = rkyv::with::Skip)]
    pub appended_ms: i64,
}

impl SegmentMeta {
    /// A segment without batches.
    pub(super) fn new(base: Offset, created_ms: i64) -> Self {
        Self {
            base,
            end: BLOCK,
            max_timestamp: i64::MIN,
            max_timestamp_offset: base,
            created_ms,
            appended_ms: 0,
        }
    }

    /// The same segment up to a position.
    #[must_use]
    pub fn until(self, end: u64) -> Self {
        Self { end, ..self }
    }

    /// The same segment without batches.
    pub(crate) fn emptied(self) -> Self {
        Self {
            end: BLOCK,
            max_timestamp: i64::MIN,
            max_timestamp_offset: self.base,
            ..self
        }
    }

    /// Extends the segment by its next batch.
    pub(crate) fn note(&mut self, header: &BatchHeader) {
        self.end = header.segment_end();
        self.appended_ms = self.appended_ms.max(header.appended_ms);
        if header.max_timestamp > self.max_timestamp {
            (self.max_timestamp, self.max_timestamp_offset) = (header.max_timestamp, header.last_offset);
        }
    }
}
