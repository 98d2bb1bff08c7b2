//! Which segments a pass takes, which of them it merges, and when a pass is due.

use crate::{
    compaction::CompactionConfig,
    format::layout::BLOCK,
    log::{LogConfig, LogState, SegmentMeta, retention},
    types::Offset,
};

/// How urgently a log needs compaction.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Need {
    /// Bytes of segments that are cleaned.
    pub clean_bytes: u64,
    /// Bytes of the other segments that a pass could take now.
    pub dirty_bytes: u64,
    /// Bytes of the rest: the active segment, and those above the last stable offset or within the
    /// minimum lag.
    pub uncleanable_bytes: u64,
    /// How far the oldest dirty segment is beyond the maximum lag; 0 if it is not.
    pub overdue_ms: i64,
    /// A pass is due, because of the dirty ratio, the maximum lag, or a tombstone or marker that
    /// can now be removed.
    pub is_due: bool,
    /// A tombstone or marker has expired, and stays because another replica has not cleaned so far.
    pub is_held_back: bool,
    /// A batch that cannot be opened keeps all later tombstones.
    pub has_unopened: bool,
}

impl Need {
    /// The dirty share of the bytes that a pass would take, from 0 to 1.
    #[must_use]
    pub fn dirty_ratio(&self) -> f64 {
        self.dirty_bytes as f64 / (self.clean_bytes + self.dirty_bytes).max(1) as f64
    }
}

/// A closed segment, and the base offset of the next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ClosedSegment {
    pub meta: SegmentMeta,
    pub until: Offset,
}

/// Where the dirty part of a log begins.
pub(crate) fn cleaned_to(state: &LogState) -> Offset {
    state.cleaning.progress.cleaned_to.max(state.log_start())
}

/// The segments that a pass may take: closed, below the last stable offset and older than the minimum
/// lag. None unless they include all that was cleaned before, as a pass must see every tombstone.
pub(crate) fn cleanable(state: &LogState, config: &CompactionConfig, now_ms: i64) -> Vec<ClosedSegment> {
    let cleaned_to = cleaned_to(state);
    let stable = state.last_stable_offset().min(state.stored_high_watermark());
    let is_old = |index: usize| {
        let newest = retention::newest(state, index);
        config.min_lag_ms <= 0 || newest.is_some_and(|newest| now_ms.saturating_sub(newest) >= config.min_lag_ms)
    };
    let closed = state.segments().windows(2).map(|pair| ClosedSegment {
        meta: pair[0],
        until: pair[1].base,
    });
    let cleanable =
        (closed.enumerate()).take_while(|(i, s)| s.until <= stable && (s.until <= cleaned_to || is_old(*i)));
    let mut segments: Vec<ClosedSegment> = cleanable.map(|(_, segment)| segment).collect();
    if segments.last().is_some_and(|last| last.until < cleaned_to) {
        segments.clear();
    }
    segments
}

/// Whether the active segment must be closed, so that its records are cleaned within the maximum lag.
pub(crate) fn must_roll(state: &LogState, config: &CompactionConfig, now_ms: i64) -> bool {
    let active = state.segments().last().filter(|s| s.base < state.log_end());
    active.is_some_and(|s| now_ms.saturating_sub(s.created_ms) >= config.max_lag_ms)
}

pub(crate) fn need(state: &LogState, config: &CompactionConfig, removable_below: Offset, now_ms: i64) -> Need {
    let (segments, cleaned_to) = (cleanable(state, config, now_ms), cleaned_to(state));
    let (clean, dirty) = segments.split_at(segments.partition_point(|s| s.until <= cleaned_to));
    let [clean_bytes, dirty_bytes] = [clean, dirty].map(|part| part.iter().map(|s| s.meta.end).sum());
    let age_ms = dirty.first().map(|s| now_ms.saturating_sub(s.meta.created_ms));
    let late_ms = age_ms.map(|age| age.saturating_sub(config.max_lag_ms));
    let progress = &state.cleaning.progress;
    let expired = || progress.waiting.iter().filter(|horizon| horizon.at_ms <= now_ms);
    let can_remove = expired().any(|horizon| horizon.last_offset < removable_below.min(cleaned_to));
    let need = Need {
        clean_bytes,
        dirty_bytes,
        uncleanable_bytes: state.size_bytes() - clean_bytes - dirty_bytes,
        overdue_ms: late_ms.unwrap_or(0).max(0),
        is_due: false,
        is_held_back: expired().any(|horizon| horizon.last_offset >= removable_below.max(state.log_start())),
        has_unopened: progress.unopened_from.is_some_and(|from| from >= state.log_start()),
    };
    let is_dirty = need.dirty_ratio() > config.min_dirty_ratio;
    Need {
        is_due: is_dirty || late_ms.is_some_and(|late| late >= 0) || can_remove && !segments.is_empty(),
        ..need
    }
}

/// How many of these segments, from the first on, become one. Together they fit a segment, and
/// `room_bytes`.
pub(crate) fn group_len(segments: &[ClosedSegment], log: &LogConfig, room_bytes: u64) -> usize {
    let mut bytes = BLOCK;
    let fits = |segment: &&ClosedSegment| {
        bytes += segment.meta.end - BLOCK;
        // A segment expires with its newest record, so merging it again and again would keep it for ever.
        let apart_ms = segment.meta.created_ms.saturating_sub(segments[0].meta.created_ms);
        bytes <= log.segment_bytes.min(room_bytes) && (log.retention_ms < 0 || apart_ms < log.segment_ms)
    };
    segments.iter().take_while(fits).count().max(1)
}
