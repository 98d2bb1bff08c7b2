//! Where a partition's copy goes on at the source, and what a fetch's response means for it. Does no I/O.
//!
//! Invariant: a batch is appended only behind an end that is known to be the source's, too. After
//! an election or a lost connection, the leader proves that by fetching its last batch again. Each
//! fetch also names the source's leader epoch of that batch, and the source reports any divergence (KIP-595).

use std::{collections::BTreeMap, ops::Range};

use bytes::Bytes;
use millrace_engine::{
    BatchError, Offset,
    kafka_batch::{self, BatchInfo, Marker, Outcome, rewrite},
    shard::FetchedBatch,
};
use millrace_net::kafka::messages::fetch::PartitionData;
use thiserror::Error;

/// Bytes of a batch's header that have the leader epoch, and the CRC.
const EPOCH: Range<usize> = 12..16;
const CRC: Range<usize> = 17..21;

fn field(batch: &[u8], at: Range<usize>) -> i32 {
    (batch.get(at).and_then(|bytes| bytes.try_into().ok())).map_or(-1, i32::from_be_bytes)
}

/// What tells a batch from any other at its offsets.
#[derive(Clone, Copy, Debug)]
pub(in crate::mirror) struct Fingerprint {
    pub base_offset: Offset,
    info: BatchInfo,
    crc: i32,
    is_abort: bool,
    /// It is one of the [`aborts`](super::aborts) that each cluster has written itself.
    is_own_abort: bool,
}

/// How two batches compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::mirror) enum Likeness {
    Equal,
    /// They have the same offsets and producer, and compaction has changed one of them. Only their
    /// [records](super::rewritten) can tell whether they are one batch.
    Compacted,
    /// Each is its cluster's own abort marker after a failover.
    Aborts,
    Different,
}

impl Fingerprint {
    /// `None` unless the payload is a Kafka batch with records.
    pub(in crate::mirror) fn of(base_offset: Offset, payload: &[u8]) -> Option<Self> {
        let info = kafka_batch::header(payload).ok().filter(|info| info.record_count > 0)?;
        let crc = field(payload, CRC);
        let marker = Marker::from_batch(payload).ok().flatten();
        Some(Self {
            base_offset,
            info,
            crc,
            is_abort: marker.is_some_and(|marker| marker.outcome == Outcome::Abort),
            is_own_abort: false,
        })
    }

    /// The fingerprint of a batch of this cluster, whose own abort markers lie in these ranges.
    pub(in crate::mirror) fn among(self, own_aborts: &[Range<i64>]) -> Self {
        let is_own_abort = self.is_abort && own_aborts.iter().any(|range| range.contains(&self.base_offset.0));
        Self { is_own_abort, ..self }
    }

    pub(in crate::mirror) fn end_offset(&self) -> Offset {
        self.base_offset + i64::from(self.info.last_offset_delta) + 1
    }

    pub(super) fn is_marker(&self) -> bool {
        self.info.is_control()
    }

    /// Compares a batch of the copy with one of the source.
    pub(in crate::mirror) fn compare(&self, other: &Self) -> Likeness {
        let identity = |f: &Self| {
            let info = &f.info;
            (
                f.base_offset,
                f.end_offset(),
                info.producer_id,
                info.producer_epoch,
                info.base_sequence,
                f.is_abort,
            )
        };
        // Our cleaner also clears the transactional attribute of batches that keep all their records.
        let is_rewritten = is_cleaned(&self.info)
            || is_cleaned(&other.info)
            || self.info.is_transactional() != other.info.is_transactional();
        // Compaction adds no later record to a batch. That tells batches apart even if they have no producer id.
        let is_later = self.info.record_count > self.info.last_offset_delta
            && (0..other.info.max_timestamp).contains(&self.info.max_timestamp);
        match identity(self) == identity(other) {
            true if self.crc == other.crc => Likeness::Equal,
            _ if self.is_own_abort && other.is_abort && self.base_offset == other.base_offset => Likeness::Aborts,
            true if is_rewritten && !is_later => Likeness::Compacted,
            _ => Likeness::Different,
        }
    }
}

/// A batch with records.
pub(in crate::mirror) struct Batch {
    pub fingerprint: Fingerprint,
    pub payload: Bytes,
}

/// The batches with records by their first offsets, and the offset after the last batch of any kind.
pub(in crate::mirror) fn batches(mut records: Bytes) -> Result<(BTreeMap<Offset, Batch>, Offset), BatchError> {
    let (mut all, mut end) = (BTreeMap::new(), Offset(-1));
    while let Some(batch) = FetchedBatch::take(&mut records)? {
        let (base, payload) = (batch.base_offset(), batch.payload().clone());
        all.extend(Fingerprint::of(base, &payload).map(|fingerprint| (base, Batch { fingerprint, payload })));
        end = end.max(batch.end_offset());
    }
    Ok((all, end))
}

fn is_cleaned(info: &BatchInfo) -> bool {
    info.record_count <= info.last_offset_delta || rewrite::delete_horizon(info).is_some()
}

/// Why a response cannot be appended.
#[derive(Debug, Error)]
pub(in crate::mirror) enum Fault {
    #[error("the source has lost records, and differs from the copy at offset {at} or before it")]
    Diverged { at: Offset },
    #[error(
        "the source's batch at offset {at} has the message format {magic}, of Kafka 0.10 or earlier: begin later \
         with `millrace mirror create --since`, and resync the topic. Leave a compacted topic out of the mirror"
    )]
    OldFormat { at: Offset, magic: i8 },
    #[error("the source's batch at offset {at} cannot be read: {error}")]
    Unreadable { at: Offset, error: BatchError },
}

/// What to append.
#[derive(Debug)]
pub(in crate::mirror) struct NextAppend {
    /// From the copy's end to its new end; empty if there is nothing to append.
    pub offsets: Range<Offset>,
    pub batches: Vec<FetchedBatch>,
    /// The source has compacted some of these offsets.
    pub is_compacted: bool,
    /// Compaction has removed or changed the batch at the copy's end, so a [`lookback`](super::lookback) comes first.
    pub needs_lookback: bool,
    /// The position after the append.
    pub next: Position,
}

#[derive(Clone, Copy, Debug)]
pub(in crate::mirror) struct Position {
    /// The copy's log end.
    pub end: Offset,
    /// The source has nothing to copy between `end` and this offset.
    from: Offset,
    /// ListOffsets has told that the source's log ends at `from`. A fetch proves no such thing: after a restart the
    /// high watermark may be the log start, which may lie inside a batch.
    is_source_end: bool,
    /// The copy's last batch, until it has been compared with the source's.
    unchecked: Option<Fingerprint>,
    /// The source's leader epoch of that batch, or -1.
    pub last_epoch: i32,
    /// The copy ends in a gap, and has yet to be compared with its source.
    is_after_gap: bool,
}

impl Position {
    /// The position of a log that ends at `end`, with the batch `last` if it has one there.
    pub(in crate::mirror) fn new(end: Offset, last: Option<Fingerprint>) -> Self {
        Self {
            end,
            from: end,
            is_source_end: false,
            unchecked: last,
            last_epoch: -1,
            is_after_gap: false,
        }
    }

    /// The position of a compacted log that has no record at its last offset.
    pub(in crate::mirror) fn after_gap(end: Offset) -> Self {
        Self {
            is_after_gap: true,
            ..Self::new(end, None)
        }
    }

    /// Keeps the source's leader epoch of an earlier position at the same end.
    pub(in crate::mirror) fn with_epoch_of(self, earlier: &Self) -> Self {
        let last_epoch = if earlier.end == self.end {
            earlier.last_epoch
        } else {
            -1
        };
        Self { last_epoch, ..self }
    }

    pub(in crate::mirror) fn is_checked(&self) -> bool {
        self.unchecked.is_none() && !self.is_after_gap
    }

    /// Whether offsets behind the copy's end are left out.
    pub(in crate::mirror) fn skips(&self) -> bool {
        self.from > self.end
    }

    pub(in crate::mirror) fn fetch_offset(&self) -> Offset {
        if self.unchecked.is_none() {
            self.from
        } else {
            self.end - 1
        }
    }

    /// The position if nothing below `start` is to be copied, or can be compared, and the source's log ends at
    /// `source_end`.
    pub(in crate::mirror) fn starting_at(self, start: Offset, source_end: Offset) -> Self {
        match start > self.fetch_offset() {
            true => Self {
                from: start,
                is_source_end: start == source_end,
                ..Self::new(self.end, None)
            },
            false => self,
        }
    }

    /// Takes the response to a fetch from this position, which has no error code. `None` if the source
    /// does not know the last epoch, so that the last batch has to be compared again.
    pub(in crate::mirror) fn take(&self, response: &PartitionData) -> Result<Option<NextAppend>, Fault> {
        match Offset(response.diverging_epoch.end_offset) {
            Offset(..0) => {}
            at if at < self.end => return Err(Fault::Diverged { at }),
            // A replica that was copied from a compacted or trimmed log lacks some epochs.
            _ => return Ok(None),
        }
        let (mut next, mut batches, mut is_compacted) = (*self, Vec::new(), false);
        let mut needs_lookback = std::mem::take(&mut next.is_after_gap);
        let mut records: Bytes = response.records.clone().unwrap_or_default();
        loop {
            let batch = match FetchedBatch::take(&mut records) {
                Ok(Some(batch)) => batch,
                Ok(None) => break,
                // The next fetch begins with it.
                Err(_) if next.end > self.end => break,
                Err(BatchError::UnsupportedMagic { magic }) => return Err(Fault::OldFormat { at: next.from, magic }),
                Err(error) => return Err(Fault::Unreadable { at: next.from, error }),
            };
            if batch.end_offset() <= next.fetch_offset() {
                continue;
            }
            let (base, end) = (batch.base_offset(), batch.end_offset());
            let fingerprint = Fingerprint::of(base, batch.payload());
            // An empty batch may stand for any run of removed ones, and have the epoch of any of them.
            let last_epoch = fingerprint.map_or(-1, |_| field(batch.payload(), EPOCH));
            let overlap = fingerprint.filter(|_| base < next.end);
            match overlap.map(|theirs| next.unchecked.map_or(Likeness::Different, |ours| ours.compare(&theirs))) {
                Some(Likeness::Different) => return Err(Fault::Diverged { at: next.end - 1 }),
                Some(Likeness::Equal | Likeness::Aborts) => {}
                Some(Likeness::Compacted) | None => needs_lookback |= next.unchecked.is_some(),
            }
            if end > next.end {
                is_compacted |= base > next.from || is_cleaned(batch.info());
                batches.push(batch);
            }
            next = Self {
                last_epoch,
                ..Self::new(end, None)
            };
        }
        // A log that retention has emptied has no batch to show where it ends.
        if next.is_source_end && next.from > next.end {
            next = Self::new(next.from, None);
        }
        Ok(Some(NextAppend {
            offsets: self.end..next.end,
            batches,
            is_compacted,
            needs_lookback,
            next,
        }))
    }
}

#[cfg(test)]
mod tests {
    use millrace_engine::kafka_batch::NewRecord;

    use super::*;

    /// A batch of two records, as a source serves it in leader epoch 5.
    fn batch(base: i64, value: &'static str) -> Vec<u8> {
        let record = || NewRecord {
            value: Some(value.into()),
            ..NewRecord::default()
        };
        placed(&kafka_batch::build(&[record(), record()], (-1, -1, -1)), base)
    }

    fn placed(batch: &[u8], base: i64) -> Vec<u8> {
        let mut bytes = batch.to_vec();
        bytes[..8].copy_from_slice(&base.to_be_bytes());
        bytes[EPOCH].copy_from_slice(&5_i32.to_be_bytes());
        bytes
    }

    fn response(batches: &[Vec<u8>]) -> PartitionData {
        PartitionData {
            records: Some(batches.concat().into()),
            high_watermark: 100,
            ..Default::default()
        }
    }

    fn after_old() -> Position {
        Position::new(Offset(12), Fingerprint::of(Offset(10), &batch(10, "old")))
    }

    fn step(position: Position, batches: &[Vec<u8>]) -> NextAppend {
        position.take(&response(batches)).expect("no fault").expect("a step")
    }

    #[test]
    fn a_new_leader_goes_on_behind_an_equal_batch() {
        assert_eq!(after_old().fetch_offset(), Offset(11));
        assert!(!step(after_old(), &[]).next.is_checked());
        let taken = step(after_old(), &[batch(10, "old"), batch(12, "new")]);
        assert_eq!((taken.offsets, taken.batches.len()), (Offset(12)..Offset(14), 1));
        assert_eq!((taken.next.last_epoch, taken.is_compacted), (5, false));
    }

    #[test]
    fn another_batch_at_the_end_is_a_divergence() {
        for other in [batch(10, "new"), batch(11, "old")] {
            let taken = after_old().take(&response(&[other]));
            assert!(matches!(taken, Err(Fault::Diverged { .. })), "{taken:?}");
        }
    }

    #[test]
    fn only_the_abort_marker_of_a_failover_is_like_another_abort_marker() {
        let marker = |producer_id, outcome| {
            let marker = Marker {
                producer_id,
                producer_epoch: 0,
                coordinator_epoch: 0,
                outcome,
                bumps_epoch: false,
            };
            Fingerprint::of(Offset(10), &marker.to_batch(1)).expect("it has a record")
        };
        let (abort, commit, own) = (marker(1, Outcome::Abort), marker(1, Outcome::Commit), [3..4, 10..12]);
        assert_eq!(abort.among(&own).compare(&marker(2, Outcome::Abort)), Likeness::Aborts);
        assert_eq!(abort.among(&own).compare(&commit), Likeness::Different);
        assert_eq!(commit.among(&own).compare(&abort), Likeness::Different);
        let elsewhere = abort.among(&own[..1]);
        assert_eq!(elsewhere.compare(&marker(2, Outcome::Abort)), Likeness::Different);
    }

    #[test]
    fn only_an_epoch_that_ends_before_the_copy_is_a_divergence() {
        let diverging = |end_offset| {
            let mut response = response(&[]);
            response.diverging_epoch.end_offset = end_offset;
            Position::new(Offset(12), None).take(&response)
        };
        assert!(matches!(diverging(11), Err(Fault::Diverged { at: Offset(11) })));
        assert!(matches!(diverging(12), Ok(None)));
    }

    #[test]
    fn holes_and_empty_batches_are_passed() {
        let taken = step(after_old(), &[placed(&rewrite::filler(19), 0)]);
        assert_eq!((taken.offsets, taken.next.last_epoch), (Offset(12)..Offset(20), -1));
        assert!(taken.is_compacted && step(after_old(), &[batch(40, "new")]).is_compacted);
    }

    #[test]
    fn an_end_without_a_batch_on_both_sides_needs_one_lookback() {
        let (later, gap) = ([batch(40, "new")], Position::after_gap(Offset(12)));
        assert!(!gap.is_checked());
        let filler = [placed(&rewrite::filler(19), 0)];
        for taken in [step(after_old(), &later), step(after_old(), &filler), step(gap, &[])] {
            assert!(taken.needs_lookback && taken.next.is_checked());
            assert!(!step(taken.next, &[batch(50, "new")]).needs_lookback);
        }
        assert!(!step(after_old(), &[batch(10, "old"), batch(40, "new")]).needs_lookback);
    }

    #[test]
    fn a_cleaned_batch_with_a_later_record_is_another_batch() {
        let with = |record_count, max_timestamp| {
            let mut batch = Fingerprint::of(Offset(10), &batch(10, "old")).expect("it has records");
            (batch.info.record_count, batch.info.max_timestamp, batch.crc) =
                (record_count, max_timestamp, record_count);
            batch
        };
        assert_eq!(with(2, 50).compare(&with(1, 51)), Likeness::Different);
        for (ours, theirs) in [
            (with(2, 50), with(1, 50)),
            (with(1, 50), with(2, 51)),
            (with(2, -1), with(1, 51)),
        ] {
            assert_eq!(ours.compare(&theirs), Likeness::Compacted);
        }
    }

    #[test]
    fn a_log_start_inside_a_batch_or_at_the_end_is_reached() {
        let empty = Position::new(Offset(0), None);
        let from = |start| empty.starting_at(Offset(start), Offset(100));
        let taken = step(from(51), &[batch(50, "new")]);
        assert_eq!((taken.offsets, taken.is_compacted), (Offset(0)..Offset(52), false));
        assert!(step(from(51), &[]).offsets.is_empty());
        assert_eq!(step(from(100), &[]).offsets, Offset(0)..Offset(100));
    }

    #[test]
    fn a_high_watermark_that_has_fallen_back_to_the_log_start_is_not_the_end() {
        let waiting = step(
            Position::new(Offset(0), None).starting_at(Offset(100), Offset(101)),
            &[],
        );
        assert!(waiting.offsets.is_empty());
        assert_eq!(step(waiting.next, &[batch(99, "new")]).offsets, Offset(0)..Offset(101));
    }

    #[test]
    fn an_old_format_or_damage_stops_the_copy_at_its_offset() {
        let (mut old, mut damaged) = (batch(2, "old"), batch(2, "old"));
        (old[16], damaged[70]) = (1, 99);
        let next = step(Position::new(Offset(0), None), &[batch(0, "new"), old.clone()]).next;
        let at = Offset(2);
        assert!(matches!(next.take(&response(&[old])), Err(Fault::OldFormat { at: o, magic: 1 }) if o == at));
        assert!(matches!(next.take(&response(&[damaged])), Err(Fault::Unreadable { at: o, .. }) if o == at));
    }
}
