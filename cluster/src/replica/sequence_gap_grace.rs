//! Gaps in the sequence numbers of idempotent producers (KIP-98) that close by themselves.
//!
//! After an election or a rejected batch, a leader may lack batches whose successors are still in
//! flight. OUT_OF_ORDER_SEQUENCE_NUMBER would make librdkafka renumber its batches, and so write
//! duplicates of those that were appended but not acknowledged.
//!
//! # Invariants
//!
//! - For a few seconds after either event, a sequence gap gets NOT_LEADER_OR_FOLLOWER. The producer
//!   then sends all its batches again, in order.
//! - A producer that the log does not know must resume with its first rejected batch. The log
//!   accepts any sequence number from such a producer, which would then treat its earlier batches
//!   as written.

use std::collections::BTreeMap;

use millrace_engine::{ProducerEpoch, ProducerId, kafka_batch::BatchInfo, log::ProducerStates};

/// How long producers may still send what they had in flight, ms: an answer ends the waiting at
/// once, and so does a connection that breaks.
pub const SPAN_MS: i64 = 10_000;

/// The grace of a partition's first leadership is shorter by this factor. Only batches that came
/// just before it began are missing, and those are sent again after a retry backoff of 100 ms to
/// 1 s. A producer whose topic was deleted and created again has a gap that never closes, and waits
/// for the whole grace.
const FIRST_DIVISOR: i64 = 5;

/// Producers whose first batch that was kept out is remembered, per partition. Of further ones the
/// log takes any batch as the first once the grace is over.
const UNKNOWN_MAX: usize = 1_000;

/// Until when producers may still send again what was kept out of a partition's log, from the view
/// of its leader: ms by any clock that does not jump.
#[derive(Clone, Debug)]
pub struct SequenceGapGrace {
    until: i64,
    /// Until when a producer that the log does not know is kept out at least once. A pause of the
    /// leader can use up a short grace while batches wait in their sockets.
    until_for_new: i64,
    /// Until when `unknown` counts. Their batches are kept out to the end of the grace, and those
    /// that were in flight then come again only after it.
    until_for_unknown: i64,
    /// Producers that the log did not know when their batches were kept out, with the sequence number
    /// that it takes next.
    unknown: BTreeMap<(ProducerId, ProducerEpoch), i32>,
}

impl SequenceGapGrace {
    /// Nothing was kept out.
    pub const NONE: Self = Self {
        until: i64::MIN,
        until_for_new: i64::MIN,
        until_for_unknown: i64::MIN,
        unknown: BTreeMap::new(),
    };

    /// Something is, or may have been, kept out at `now`; producers know `span` ms later.
    #[must_use]
    pub fn at(now: i64, span: i64) -> Self {
        Self {
            until: now + span,
            until_for_new: now + span,
            until_for_unknown: now + 2 * span,
            unknown: BTreeMap::new(),
        }
    }

    /// A leadership begins at `now`. Its grace is `span` ms, or a fifth of that if it is the
    /// partition's first one.
    #[must_use]
    pub(crate) fn of_leadership(is_first: bool, now: i64, span: i64) -> Self {
        let until = now + if is_first { span / FIRST_DIVISOR } else { span };
        Self {
            until,
            ..Self::at(now, span)
        }
    }

    /// Whether `batch` is not what follows, perhaps because batches that its producer sent before
    /// it were kept out.
    pub(crate) fn keeps_out(&mut self, producers: &ProducerStates, batch: &BatchInfo, now: i64) -> bool {
        if now >= self.until_for_unknown {
            self.unknown.clear();
            return false;
        }
        let is_over = now >= self.until;
        let producer = (batch.producer_id, batch.producer_epoch);
        let (base, is_known) = (batch.base_sequence, producers.knows_last_batch(batch.producer_id));
        let has_room = self.unknown.len() < UNKNOWN_MAX;
        let next = self.unknown.get_mut(&producer);
        let keeps_out = match &next {
            Some(next) if !is_known && comes_before(**next, base) => return true,
            Some(_) if is_known => producers.misses_before(batch),
            None if !is_known && has_room && now < self.until_for_new => producers.misses_before(batch),
            _ => !is_over && producers.misses_before(batch),
        };
        match next {
            Some(next) if keeps_out && !is_known => *next = base,
            Some(next) if !keeps_out => {
                // The log may forget the producer once more.
                let behind = base.wrapping_add(batch.record_count) & i32::MAX;
                if comes_before(*next, behind) {
                    *next = behind;
                }
            }
            None if keeps_out && !is_known && has_room => {
                self.unknown.insert(producer, base);
            }
            _ => {}
        }
        if keeps_out {
            assert!(
                is_known || !has_room || self.unknown.get(&producer) == Some(&base),
                "the log would take any batch of {producer:?} in place of number {base}"
            );
        } else {
            debug_assert!(is_over || !producers.misses_before(batch), "{batch:?} passes a gap");
        }
        keeps_out
    }
}

/// Compares sequence numbers of batches that were in flight together. They wrap from `i32::MAX` to
/// 0.
fn comes_before(a: i32, b: i32) -> bool {
    (1..1 << 30).contains(&(b.wrapping_sub(a) & i32::MAX))
}

impl Default for SequenceGapGrace {
    fn default() -> Self {
        Self::NONE
    }
}
