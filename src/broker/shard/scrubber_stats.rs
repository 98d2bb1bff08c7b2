//! What a shard's scrubber has done, for metrics and for other nodes.

/// Totals since the start.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct ScrubberStats {
    /// Bytes that passes have read.
    pub verified_bytes: u64,
    /// Passes that ran to their end.
    pub passes: u64,
    /// When the last complete pass ended, even before this start, in ms since the epoch. Before the
    /// first one, when the scrubber first ran on this data folder.
    pub pass_ended_ms: Option<i64>,
    /// Damaged segments that were rewritten.
    pub repaired_segments: u64,
    /// Damaged index files that were rewritten.
    pub rebuilt_indexes: u64,
    /// The segments that were damaged before this start are marked again, and saved in this shard's
    /// bookmark.
    pub has_recalled_damage: bool,
}
