//! The state of one partition's log: assigns offsets and segment positions, and keeps the offsets
//! in order. Does no I/O.
//!
//! # Invariants
//!
//! - A record is acknowledged or visible only when it and all earlier records are as durable as the
//!   topic requires. So the high watermark and the durable end lie between log start and log end, and
//!   the high watermark passes the durable end only if a majority has the records without this replica.
//! - Offsets are contiguous. A batch gets its segment position together with its offsets, behind all
//!   earlier batches, and its header stores both. So replay is idempotent and never scans a segment.
//! - A truncation leaves no segment, epoch, transaction or producer's batch beyond the new log end.
//! - A segment is given up only if the log start has passed all of its records, or a truncation has removed them.
//! - Only closed segments with committed records are replaced.
//! - A checkpoint is written only if the next start would accept it.
//!
//! The end of a log comes from this state, never from the length of a file. Segments are
//! preallocated, and their unused part reads as zeros.

use crate::{
    format::{
        batch::{BatchHeader, PayloadFormat, RecordKind},
        layout::BLOCK,
    },
    log::{Cleaning, EpochCache, ProducerStates, SegmentMeta, Transactions, cleaning::Swap},
    types::{Offset, PartitionKey, align_up},
};

/// Settings of a topic that concern its log, by Kafka's names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogConfig {
    /// A segment is closed before it grows beyond this.
    pub segment_bytes: u64,
    /// A segment is closed this long after its first append.
    pub segment_ms: i64,
    /// Records older than this are removed; -1 for never.
    pub retention_ms: i64,
    /// The oldest segments are removed while the log is larger than this; -1 for never.
    pub retention_bytes: i64,
    /// Only segments that end at or below this offset are removed for their age.
    pub expires_below: Offset,
    /// A flush is due after so many records; 1 for one before every acknowledgement.
    pub flush_messages: i64,
    /// A flush is due so long after an unflushed append.
    pub flush_ms: i64,
    /// The log is the broker's own, and may use disk space that is kept free of clients' records.
    pub is_internal: bool,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 1 << 30,
            segment_ms: 7 * 24 * 3_600_000,
            retention_ms: 7 * 24 * 3_600_000,
            retention_bytes: -1,
            expires_below: Offset::MAX,
            flush_messages: 1,
            flush_ms: i64::MAX,
            is_internal: false,
        }
    }
}

/// A truncation of a log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Truncation {
    /// All batches from `to` on are removed.
    Truncate {
        /// The new log end, where a batch begins.
        to: Offset,
        /// The last segment as it is then; `None` if no batch stays, or if the log ends there.
        last: Option<SegmentMeta>,
    },
    /// All batches are removed, and the log continues at `at`.
    Restart {
        /// The new log start and end.
        at: Offset,
    },
}

impl Truncation {
    /// The log end after it.
    #[must_use]
    pub fn log_end(&self) -> Offset {
        match *self {
            Self::Truncate { to, .. } => to,
            Self::Restart { at } => at,
        }
    }

    /// Whether it removes the batch that begins at `offset`.
    #[must_use]
    pub(crate) fn removes(&self, offset: Offset) -> bool {
        match *self {
            Self::Truncate { to, .. } => offset >= to,
            Self::Restart { .. } => true,
        }
    }

    /// The journal's record of the truncation. `number` tells it from others
    /// ([`Truncation::number`]).
    #[must_use]
    pub fn header(&self, key: PartitionKey, number: i64) -> BatchHeader {
        let marker = |kind, offset| BatchHeader {
            producer_id: number,
            ..BatchHeader::marker(kind, key, offset)
        };
        match *self {
            Self::Restart { at } => marker(RecordKind::Restart, at),
            Self::Truncate { to, last } => {
                let mut header = marker(RecordKind::Truncate, to);
                if let Some(last) = last {
                    header.segment_base = last.base;
                    header.segment_position = last.end;
                    header.max_timestamp = last.max_timestamp;
                    header.last_offset = last.max_timestamp_offset;
                    header.base_timestamp = last.created_ms;
                }
                header
            }
        }
    }

    /// The number of the truncation in this record, unique among the journals of an incarnation. If
    /// it is there twice it was carried forward, and the second one must not undo what was appended
    /// between them.
    #[must_use]
    pub fn number(header: &BatchHeader) -> Option<i64> {
        let is_numbered = Self::of(header).is_some() && header.producer_id >= 0;
        is_numbered.then_some(header.producer_id)
    }

    /// The truncation that a record of the journal states, if it states one.
    #[must_use]
    pub fn of(header: &BatchHeader) -> Option<Self> {
        match header.kind {
            RecordKind::Restart => Some(Self::Restart { at: header.base_offset }),
            RecordKind::Truncate => Some(Self::Truncate {
                to: header.base_offset,
                last: (header.segment_position > 0).then_some(SegmentMeta {
                    base: header.segment_base,
                    end: header.segment_position,
                    max_timestamp: header.max_timestamp,
                    max_timestamp_offset: header.last_offset,
                    created_ms: header.base_timestamp,
                    appended_ms: 0,
                }),
            }),
            RecordKind::Batch | RecordKind::Extent | RecordKind::PendingExtent | RecordKind::LogStart => None,
        }
    }
}

/// One partition's log.
///
/// Segments are ordered by base offset, and the last one takes appends. The first segment's base
/// offset is at or below the log start.
#[derive(Clone, Debug)]
pub struct LogState {
    /// The partition.
    pub key: PartitionKey,
    log_start: Offset,
    high_watermark: Offset,
    durable_end: Offset,
    log_end: Offset,
    last_append_ms: Option<i64>,
    /// Where each leader epoch began.
    pub epochs: EpochCache,
    /// Last batches of idempotent producers.
    pub producers: ProducerStates,
    /// Transactions that are open, or whose markers may still be truncated.
    pub transactions: Transactions,
    /// How far it is compacted, and the generations of its segments.
    pub cleaning: Cleaning,
    segments: Vec<SegmentMeta>,
}

impl LogState {
    /// An empty log.
    #[must_use]
    pub fn new(key: PartitionKey) -> Self {
        Self::restore(
            key,
            Offset(0),
            Offset(0),
            EpochCache::default(),
            ProducerStates::default(),
            Vec::new(),
        )
    }

    /// The log of a checkpoint. All of it is durable.
    #[must_use]
    pub fn restore(
        key: PartitionKey,
        log_start: Offset,
        log_end: Offset,
        epochs: EpochCache,
        producers: ProducerStates,
        segments: Vec<SegmentMeta>,
    ) -> Self {
        let state = Self {
            key,
            log_start,
            high_watermark: log_end,
            durable_end: log_end,
            log_end,
            last_append_ms: None,
            epochs,
            producers,
            transactions: Transactions::default(),
            cleaning: Cleaning::default(),
            segments,
        };
        state.assert_order();
        state
    }

    fn assert_order(&self) {
        assert!(
            self.log_start <= self.high_watermark.min(self.durable_end)
                && self.high_watermark.max(self.durable_end) <= self.log_end,
            "{}: log start {} ≤ high watermark {}, durable end {} ≤ log end {} does not hold",
            self.key,
            self.log_start,
            self.high_watermark,
            self.durable_end,
            self.log_end
        );
    }

    /// First offset that can be read.
    #[must_use]
    pub fn log_start(&self) -> Offset {
        self.log_start
    }

    /// Offset after the last one that is as durable here as the flush policy asks.
    #[must_use]
    pub fn durable_end(&self) -> Offset {
        self.durable_end
    }

    /// Offset after the last one that consumers may see: all below are as durable as the flush
    /// policy asks, on every replica in sync or on a majority. It is above the durable end only if
    /// that majority did not include this replica.
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Offset after the last one that is both committed and durable here. Retention, compaction and
    /// repairs stay below it.
    pub(crate) fn stored_high_watermark(&self) -> Offset {
        self.high_watermark.min(self.durable_end)
    }

    /// Offset after the last one that `read_committed` consumers may see: every transaction below it
    /// has its marker below the high watermark. It is never below the log start, and it moves only
    /// when the high watermark or the log start does.
    #[must_use]
    pub fn last_stable_offset(&self) -> Offset {
        let undecided = self.transactions.first_undecided();
        undecided.map_or(self.high_watermark, |first| {
            first.clamp(self.log_start, self.high_watermark)
        })
    }

    /// Next offset to be assigned.
    #[must_use]
    pub fn log_end(&self) -> Offset {
        self.log_end
    }

    /// A time by which the last record was appended, ms by the broker's clock; `None` if unknown.
    #[must_use]
    pub fn last_append_ms(&self) -> Option<i64> {
        self.last_append_ms
    }

    /// Notes that the last record was appended by `now_ms` at the latest, if no time is known.
    pub(crate) fn wrote_by(&mut self, now_ms: i64) {
        self.last_append_ms.get_or_insert(now_ms);
    }

    /// Gives the segments, oldest first, the [`SegmentMeta::appended_ms`] of a checkpoint.
    pub(crate) fn restore_append_times(&mut self, times_ms: &[i64]) {
        for (segment, time_ms) in self.segments.iter_mut().zip(times_ms) {
            segment.appended_ms = *time_ms;
        }
    }

    /// Whether nothing was ever appended.
    #[must_use]
    pub(crate) fn is_new(&self) -> bool {
        self.log_end == Offset(0) && self.segments.is_empty()
    }

    /// All segments, oldest first.
    #[must_use]
    pub fn segments(&self) -> &[SegmentMeta] {
        &self.segments
    }

    /// The offset below which the log is known to be committed. After a restart, settled
    /// transactions and compaction can show more than the high watermark does.
    #[must_use]
    pub fn known_committed_end(&self) -> Offset {
        let passed = self.transactions.settled_end().max(self.cleaning.replaced_below());
        self.high_watermark.max(passed.min(self.log_end))
    }

    /// The end of the last segment that was cleaned or repaired. No truncation may go below it.
    pub(crate) fn rewritten_end(&self) -> Offset {
        let last = self.cleaning.generations().last();
        let next = last.and_then(|(base, _)| self.segments.get(self.segments.partition_point(|s| s.base <= *base)));
        next.map_or(Offset(0), |next| next.base)
    }

    /// Bytes of all segments.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.segments.iter().map(|s| s.end).sum()
    }

    /// Gives a batch its offsets and its segment position, in a new segment if one is due. Batches
    /// that are written straight to their segment (`direct`) begin on a block of their own and
    /// leave the rest of their last one unused.
    pub fn assign(&mut self, header: &mut BatchHeader, config: &LogConfig, now_ms: i64, direct: bool) {
        header.last_offset += self.log_end - header.base_offset;
        header.base_offset = self.log_end;
        if let PayloadFormat::Marker { first_offset, .. } = &mut header.format {
            // Either the leader or this replica may have the earlier first batch of the
            // transaction.
            let open = self.transactions.open_of(header.producer_id);
            *first_offset = open.map_or(self.log_end, |t| t.first_offset).min(*first_offset);
        }
        let need = header.stored_len();
        // One that was begun while the clock was ahead is as old as the clock has gone back.
        let age = |segment: &SegmentMeta| now_ms.abs_diff(segment.created_ms);
        let is_due = self.segments.last().is_none_or(|s| {
            s.end > BLOCK
                && (s.end + need > config.segment_bytes.max(2 * BLOCK)
                    || age(s) >= config.segment_ms.unsigned_abs()
                    || self.transactions.fills_segment(s.base))
        });
        if is_due {
            self.segments.push(SegmentMeta::new(header.base_offset, now_ms));
        }
        let segment = self.segments.last_mut().expect("a segment was just ensured");
        header.segment_base = segment.base;
        header.segment_position = if direct {
            align_up(segment.end, BLOCK)
        } else {
            segment.end
        };
        assert!(
            header.segment_position >= segment.end && (!direct || header.segment_position.is_multiple_of(BLOCK)),
            "{header:?} would overwrite a block of {segment:?}"
        );
        self.apply(header, now_ms);
        if direct {
            self.close_block();
        }
    }

    /// Takes in a batch that has its offsets and segment position: a new one, or one from replay.
    pub fn apply(&mut self, header: &BatchHeader, now_ms: i64) {
        assert_eq!(header.base_offset, self.log_end, "{}: offsets are contiguous", self.key);
        if self.segments.last().is_none_or(|s| s.base != header.segment_base) {
            self.segments.push(SegmentMeta {
                max_timestamp_offset: header.base_offset,
                ..SegmentMeta::new(header.segment_base, now_ms)
            });
        }
        let segment = self.segments.last_mut().expect("a segment was just ensured");
        segment.note(header);
        if let Some(offset) = header.replaced_below() {
            self.cleaning.note_replaced(offset);
        }
        if header.is_gap() {
            self.producers.note_unseen(header.last_offset + 1);
        }
        self.epochs.note(header.leader_epoch, header.base_offset);
        if header.is_transactional() {
            self.transactions.note(header, &mut self.producers, now_ms);
        } else {
            self.producers.note(header, now_ms);
        }
        self.log_end = header.last_offset + 1;
        self.last_append_ms = Some(now_ms);
        self.assert_order();
    }

    /// Closes the last segment: the next append begins a new one.
    pub fn roll(&mut self, now_ms: i64) {
        if self.segments.last().is_some_and(|s| s.base < self.log_end) {
            self.segments.push(SegmentMeta::new(self.log_end, now_ms));
        }
    }

    /// Leaves the rest of the last block unused, so that the block is not written again.
    pub(crate) fn close_block(&mut self) {
        if let Some(segment) = self.segments.last_mut() {
            segment.end = align_up(segment.end, BLOCK);
        }
    }

    /// Moves the durable end; only a truncation moves it back.
    pub fn advance_durable_end(&mut self, to: Offset) {
        // Batches may have been truncated while they were being written.
        self.durable_end = to.min(self.log_end).max(self.durable_end);
        self.assert_order();
    }

    /// Sets the high watermark back to the log start: after a restart a replica learns it from the
    /// leader, and a leader from its followers.
    pub fn forget_high_watermark(&mut self) {
        self.high_watermark = self.log_start;
    }

    /// Truncates the log, and returns the segments that hold nothing any more. The next batch
    /// begins a new segment.
    pub(crate) fn truncate(&mut self, truncation: &Truncation, now_ms: i64) -> Vec<SegmentMeta> {
        let end = truncation.log_end();
        let keep = match truncation {
            Truncation::Truncate { to, .. } => self.segments.partition_point(|s| s.base < *to),
            Truncation::Restart { .. } => 0,
        };
        let keeps_offsets = self.log_start == end && self.log_end == end;
        let gone = self.segments.split_off(keep);
        self.log_end = end;
        self.durable_end = self.durable_end.min(end);
        self.high_watermark = self.high_watermark.min(end);
        self.log_start = self.log_start.min(end);
        match truncation {
            Truncation::Truncate { to, last } => {
                if let (Some(mine), Some(last)) = (self.segments.last_mut(), last)
                    && mine.base == last.base
                {
                    // The journal's record of a truncation lacks this time.
                    let appended_ms = mine.appended_ms;
                    *mine = SegmentMeta { appended_ms, ..*last };
                }
                self.epochs.trim_end(*to);
                self.cleaning.truncate(*to);
                self.transactions.truncate(*to, &mut self.producers);
                self.producers.truncate(*to);
                self.assert_truncated(&gone);
                self.roll(now_ms);
            }
            Truncation::Restart { at } => {
                self.epochs = EpochCache::default();
                // Each new leader restarts the followers whose records are all in the object store. Such a follower
                // stays in sync, and may be elected before it has stored that leader's producers.
                if !keeps_offsets || self.producers.held() > 0 {
                    self.producers = ProducerStates::default();
                }
                self.transactions = Transactions::default();
                self.cleaning.restart();
                (self.log_start, self.high_watermark, self.durable_end) = (*at, *at, *at);
            }
        }
        self.assert_order();
        gone
    }

    /// Checks that a truncation has removed all from the log end on, and that the `gone` segments had nothing else.
    fn assert_truncated(&self, gone: &[SegmentMeta]) {
        let key = self.key;
        let end = self.log_end;
        assert!(
            self.segments.last().is_none_or(|s| s.base < end) && gone.first().is_none_or(|s| s.base >= end),
            "{key}: a truncation to {end} keeps {:?}, and gives up {:?}",
            self.segments.last(),
            gone.first()
        );
        debug_assert!(
            self.epochs.iter().all(|epoch| epoch.start < end),
            "{key}: {:?} outlasts a truncation to {end}",
            self.epochs
        );
        debug_assert!(
            self.transactions.stored().is_none_or(|stored| stored.fits(end)),
            "{key}: {:?} outlasts a truncation to {end}",
            self.transactions
        );
        debug_assert!(
            (self.producers.iter()).all(|(_, entry)| entry.window.iter().all(|batch| batch.first_offset < end)),
            "{key}: a producer's batch outlasts a truncation to {end}"
        );
    }

    /// Moves the high watermark; it never goes back.
    pub fn advance_high_watermark(&mut self, to: Offset) -> bool {
        let bound = self.durable_end.max(self.high_watermark);
        assert!(to <= bound, "{}: the high watermark {to} passes {bound}", self.key);
        self.commit_up_to(to)
    }

    /// As [`advance_high_watermark`](Self::advance_high_watermark), also past the durable end.
    pub(crate) fn commit_up_to(&mut self, to: Offset) -> bool {
        if to <= self.high_watermark {
            return false;
        }
        self.high_watermark = to;
        self.assert_order();
        true
    }

    /// Lets the last stable offset pass the transactions whose markers are below the high watermark.
    /// Replay must not call it: there the high watermark is only the log end.
    pub fn settle_transactions(&mut self) {
        self.transactions.settle(self.high_watermark);
    }

    /// Whether the log start may move to `to`.
    #[must_use]
    pub(crate) fn can_start_at(&self, to: Offset) -> bool {
        to <= self.stored_high_watermark()
    }

    /// Moves the log start (never back) and returns the segments that hold nothing any more.
    pub(crate) fn advance_log_start(&mut self, to: Offset) -> Vec<SegmentMeta> {
        if to > self.log_start {
            self.log_start = to;
            self.assert_order();
            self.epochs.trim_start(to);
            self.transactions.trim_start(to);
        }
        // A segment ends where the next begins; the last one stays for appends.
        let kept_from = self.segments.partition_point(|s| s.base <= self.log_start);
        let gone = Vec::from_iter(self.segments.drain(..kept_from.saturating_sub(1)));
        assert!(
            gone.is_empty() || self.segments.first().is_some_and(|s| s.base <= self.log_start),
            "{}: {gone:?} have records from the log start {} on",
            self.key,
            self.log_start
        );
        gone
    }

    /// Puts a cleaned or repaired segment in the place of those that it was made from.
    pub(crate) fn swap(&mut self, swap: &Swap) {
        assert!(
            swap.until <= self.stored_high_watermark(),
            "{}: {swap:?} replaces records that may still be truncated",
            self.key
        );
        self.cleaning.swap(&mut self.segments, swap);
        // A pass begins at the log start, and leaves nothing of an aborted transaction but its marker.
        if swap.is_cleaned {
            self.transactions.trim_start(swap.until);
        }
    }

    /// Forgets the generations of segments that the log start has passed, once their files are removed.
    pub(crate) fn forget_removed_generations(&mut self) {
        let first = self.segments.first().map_or(Offset::MAX, |s| s.base);
        self.cleaning.forget_below(first);
    }

    /// Index of the segment that holds `offset`.
    #[must_use]
    pub fn segment_index(&self, offset: Offset) -> Option<usize> {
        self.segments.partition_point(|s| s.base <= offset).checked_sub(1)
    }
}
