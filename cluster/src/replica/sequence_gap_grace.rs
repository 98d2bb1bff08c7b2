//! Gaps in the sequence numbers of idempotent producers (KIP-98) that close by themselves.
//!
//! After an election or a rejected batch, a leader may lack batches whose successors are still in
//! flight. OUT_OF_ORDER_SEQUENCE_NUMBER would make librdkafka renumber its batches, and so write
//! duplicates of those that were appended but not acknowledged.
//!
//! The log accepts any sequence number from a producer that it does not know. If earlier batches of
//! that producer were rejected, an acknowledgement would make it treat them as written. No time is
//! long enough to rule that out, so the leader has it send its batches again, from the oldest.
//! That holds only if a second rejection of the earlier batches begins a grace, so each retriable
//! cause that can come and go must.
//!
//! # Invariants
//!
//! - For a few seconds after either event, a sequence gap gets NOT_LEADER_OR_FOLLOWER. The producer
//!   then sends all its batches again, in order.
//! - At any time, a producer that the log does not know begins with 0, or with the retry of a batch
//!   that was kept out.

use std::{collections::BTreeMap, time::Duration};

use millrace_engine::{ProducerEpoch, ProducerId, kafka_batch::BatchInfo, log::ProducerStates};

/// How long producers may still send what they had in flight, ms: an answer ends the waiting at
/// once, and so does a connection that breaks.
pub const SPAN_MS: i64 = 10_000;

/// The grace of a partition's first leadership is shorter by this factor. Only batches that came
/// just before it began are missing, and those are sent again after a retry backoff of 100 ms to
/// 1 s. A producer whose topic was deleted and created again has a gap that never closes, and waits
/// for the whole grace.
const FIRST_DIVISOR: i64 = 5;

/// A batch that comes again within this part of a span is no retry, but a copy from a connection
/// that its producer has given up.
const RETRY_DIVISOR: i64 = 200;

/// How long the response to a batch that was kept out must wait, so that its retry counts as one.
/// Some clients retry only three times, and at once.
pub const RESPONSE_DELAY: Duration = Duration::from_millis((SPAN_MS / RETRY_DIVISOR) as u64);

/// Spans for which a retry is expected. A producer that backs off for longer never gets in.
const EXPECTED_SPANS: i64 = 30;

/// Retries that are expected at a time, per partition. Further unknown producers wait for a place.
const EXPECTED_MAX: usize = 1_000;

/// What a producer sends next that the log did not know when its batch was kept out.
#[derive(Clone, Copy, Debug)]
struct ExpectedBatch {
    sequence: i32,
    kept_out_at: i64,
}

/// Until when producers may still send again what was kept out of a partition's log, from the view
/// of its leader: ms by any clock that does not jump.
#[derive(Clone, Debug)]
pub struct SequenceGapGrace {
    /// See [`SPAN_MS`].
    span: i64,
    until: i64,
    expected: BTreeMap<(ProducerId, ProducerEpoch), ExpectedBatch>,
    expected_until: i64,
}

impl SequenceGapGrace {
    /// Nothing was kept out. Producers know of a rejection `span` ms after it.
    pub(crate) fn new(span: i64) -> Self {
        Self {
            span,
            until: i64::MIN,
            expected: BTreeMap::new(),
            expected_until: i64::MIN,
        }
    }

    /// Something is, or may have been, kept out at `now`. That may be an expected retry.
    pub(crate) fn begin(&mut self, now: i64) {
        self.until = now + self.span;
        self.expected.clear();
    }

    /// A partition's first leadership begins at `now`.
    pub(crate) fn begin_first(&mut self, now: i64) {
        self.begin(now);
        self.until = now + self.span / FIRST_DIVISOR;
    }

    /// Whether `batch` is not what follows, perhaps because batches that its producer sent before
    /// it were kept out.
    pub(crate) fn keeps_out(&mut self, producers: &ProducerStates, batch: &BatchInfo, now: i64) -> bool {
        if now >= self.expected_until && !self.expected.is_empty() {
            self.expected.clear();
        }
        let producer = (batch.producer_id, batch.producer_epoch);
        let expected = self.expected.get(&producer).copied();
        let has_gap = producers.misses_before(batch);
        if !has_gap && expected.is_none() {
            return false;
        }
        let sequence = batch.base_sequence;
        let is_known = producers.knows_last_batch(batch.producer_id);
        let is_recent = expected.is_some_and(|expected| expected.is_recent(self.span, now));
        let keeps_out = match expected {
            _ if is_known => has_gap && (now < self.until || is_recent),
            Some(expected) if is_recent && comes_before(expected.sequence, sequence) => true,
            _ if !has_gap => false,
            Some(expected) if expected.sequence == sequence => {
                now < self.until.max(expected.kept_out_at + self.span / RETRY_DIVISOR)
            }
            _ => {
                self.expect(producers, batch, now);
                true
            }
        };
        if keeps_out {
            return true;
        }
        let is_retry = expected.is_some_and(|expected| expected.sequence == sequence);
        assert!(
            !has_gap || now >= self.until && (is_known || is_retry),
            "{batch:?} passes a gap"
        );
        // The log may forget the producer once more.
        let behind = sequence.wrapping_add(batch.record_count) & i32::MAX;
        if let Some(expected) = self.expected.get_mut(&producer)
            && comes_before(expected.sequence, behind)
        {
            expected.sequence = behind;
        }
        false
    }

    /// Notes that `batch` is kept out, if there is room.
    fn expect(&mut self, producers: &ProducerStates, batch: &BatchInfo, now: i64) {
        let producer = (batch.producer_id, batch.producer_epoch);
        self.expected.remove(&producer);
        if self.expected.len() >= EXPECTED_MAX {
            (self.expected).retain(|(id, _), one| one.is_recent(self.span, now) && !producers.knows_last_batch(*id));
        }
        if self.expected.len() < EXPECTED_MAX {
            let expected = ExpectedBatch {
                sequence: batch.base_sequence,
                kept_out_at: now,
            };
            self.expected.insert(producer, expected);
            self.expected_until = now + EXPECTED_SPANS * self.span;
        }
    }
}

impl ExpectedBatch {
    /// Whether batches that were in flight behind the expected one may still come. The grace keeps a retry out for up
    /// to a span, and they take up to another.
    fn is_recent(self, span: i64, now: i64) -> bool {
        now < self.kept_out_at + 2 * span
    }
}

/// Compares sequence numbers of batches that were in flight together. They wrap from `i32::MAX` to
/// 0.
fn comes_before(a: i32, b: i32) -> bool {
    (1..1 << 30).contains(&(b.wrapping_sub(a) & i32::MAX))
}
