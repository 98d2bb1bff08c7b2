//! Idempotent producers (KIP-98): the last batches of each are remembered, so that a retry
//! gets the offset of the first attempt instead of being appended again, and a gap is
//! refused. A producer with an open transaction is *held*: it is never forgotten.
//!
//! The cleaner keeps a producer's last batch only while its own replica remembers the producer. So a
//! replica that copies a cleaned log may find an earlier batch of an expired producer and not the last
//! one. Such a producer may skip sequence numbers, as an unknown one may.
//!
//! [`eviction`] decides which producers are forgotten.

mod eviction;

use std::{
    cmp::Reverse,
    collections::{HashMap, VecDeque},
};

use rkyv::{Archive, Deserialize, Serialize};

use self::eviction::NOTED_MAX;
pub(crate) use self::eviction::PRODUCERS_MAX;
pub use super::producer_owners::User;
use super::producer_owners::{ProducerOwner, ProducerOwners};
use crate::{
    collections::slab::{Slab, Snapshot},
    error::AppendError,
    format::batch::BatchHeader,
    kafka_batch::BatchInfo,
    types::{Offset, ProducerEpoch, ProducerId},
};

/// Batches that a client may have in flight with idempotence on.
pub const IN_FLIGHT: usize = 5;
/// Batches remembered per producer: those in flight, which a truncation may remove, and as many
/// before them, whose retries may still come.
pub(crate) const WINDOW: usize = 2 * IN_FLIGHT;

/// One remembered batch.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct WrittenBatch {
    /// First sequence number.
    pub first_sequence: i32,
    /// Last sequence number.
    pub last_sequence: i32,
    /// Offset of the first record.
    pub first_offset: Offset,
    /// Offset of the last record.
    pub last_offset: Offset,
}

/// One producer's state on one partition. The layout is part of checkpoint format 1.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ProducerEntry {
    /// Latest epoch.
    pub epoch: ProducerEpoch,
    /// Its last batches, oldest first. Empty if a marker has begun the epoch.
    pub window: VecDeque<WrittenBatch>,
    /// Time of its last append, ms since 1970 by the broker's clock.
    pub last_written_ms: i64,
}

impl ProducerEntry {
    /// Last sequence number written under the current epoch, -1 if none.
    #[must_use]
    pub fn last_sequence(&self) -> i32 {
        self.window.back().map_or(-1, |b| b.last_sequence)
    }

    /// Sequence numbers begin at 0 in each epoch.
    fn set_epoch(&mut self, epoch: ProducerEpoch) {
        if epoch != self.epoch {
            self.epoch = epoch;
            self.window.clear();
        }
    }

    fn last_offset(&self) -> Offset {
        self.window.back().map_or(Offset(-1), |b| b.last_offset)
    }
}

/// A transactional producer's last marker. The layout is part of checkpoint format 2.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LastMarker {
    offset: Offset,
    coordinator_epoch: i32,
}

/// Result of [`ProducerStates::check`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SequenceCheck {
    /// The batch is to be appended.
    New,
    /// The log has the batch already.
    Duplicate {
        /// Its first offset.
        base_offset: Offset,
        /// Its last offset.
        last_offset: Offset,
    },
}

/// A producer's positions in the lists of [`ProducerStates`].
#[derive(Clone, Copy, Debug)]
struct Place {
    index: usize,
    user: Option<User>,
    /// Index of its last marker.
    marker: Option<usize>,
    is_held: bool,
    /// False once the producer has reached the front of its user's queue during an open
    /// transaction.
    is_queued: bool,
}

/// All producers of a partition.
#[derive(Clone, Default, Debug)]
pub struct ProducerStates {
    places: HashMap<ProducerId, Place>,
    entries: Slab<(ProducerId, ProducerEntry)>,
    markers: Slab<(ProducerId, LastMarker)>,
    held: usize,
    owners: ProducerOwners,
    /// Below this offset, compaction may have removed batches that were never noted here.
    unseen_below: Offset,
}

impl PartialEq for ProducerStates {
    fn eq(&self, other: &Self) -> bool {
        let is_same = |id, entry| other.get(id) == Some(entry) && other.last_marker(id) == self.last_marker(id);
        (self.len(), self.held) == (other.len(), other.held) && self.iter().all(|(id, entry)| is_same(id, entry))
    }
}

impl Eq for ProducerStates {}

impl FromIterator<(ProducerId, ProducerEntry)> for ProducerStates {
    fn from_iter<I: IntoIterator<Item = (ProducerId, ProducerEntry)>>(entries: I) -> Self {
        let mut states = Self::default();
        for (id, entry) in entries {
            let last_offset = entry.last_offset();
            states.add(id, entry, last_offset);
        }
        states
    }
}

/// Sequence numbers wrap from `i32::MAX` to 0.
fn add_sequence(sequence: i32, n: i32) -> i32 {
    ((i64::from(sequence) + i64::from(n)) % (i64::from(i32::MAX) + 1)) as i32
}

/// Whether `sequence` comes after `next`, by less than half of the range in which they wrap.
fn skips(next: i32, sequence: i32) -> bool {
    (1..1 << 30).contains(&(sequence.wrapping_sub(next) & i32::MAX))
}

/// Taken from the offsets, because compaction removes records and leaves the offsets.
fn last_sequence(header: &BatchHeader) -> i32 {
    add_sequence(header.base_sequence, (header.last_offset - header.base_offset) as i32)
}

fn check_epoch(entry: &ProducerEntry, header: &BatchHeader) -> Result<(), AppendError> {
    if header.producer_epoch < entry.epoch {
        return Err(AppendError::ProducerFenced {
            producer_id: header.producer_id,
            current: entry.epoch,
            got: header.producer_epoch,
        });
    }
    Ok(())
}

impl ProducerStates {
    /// Checks the sequence number of a batch. Batches without producer id are always new.
    ///
    /// # Errors
    /// [`AppendError::ProducerFenced`] for an old epoch, [`AppendError::OutOfOrderSequence`] for a
    /// gap.
    pub fn check(&self, header: &BatchHeader) -> Result<SequenceCheck, AppendError> {
        if header.producer_id < 0 {
            return Ok(SequenceCheck::New);
        }
        let Some(entry) = self.get(header.producer_id) else {
            // Unknown or expired: any first sequence is accepted (KIP-360).
            return Ok(SequenceCheck::New);
        };
        let out_of_order = |expected| AppendError::OutOfOrderSequence {
            producer_id: header.producer_id,
            expected,
            got: header.base_sequence,
        };
        check_epoch(entry, header)?;
        if header.producer_epoch > entry.epoch {
            return if header.base_sequence == 0 || !self.knows_last_batch(header.producer_id) {
                Ok(SequenceCheck::New)
            } else {
                Err(out_of_order(0))
            };
        }
        let last = last_sequence(header);
        if let Some(seen) = entry
            .window
            .iter()
            .find(|b| b.first_sequence == header.base_sequence && b.last_sequence == last)
        {
            return Ok(SequenceCheck::Duplicate {
                base_offset: seen.first_offset,
                last_offset: seen.last_offset,
            });
        }
        match add_sequence(entry.last_sequence(), 1) {
            next if next == header.base_sequence => Ok(SequenceCheck::New),
            next if skips(next, header.base_sequence) && !self.knows_last_batch(header.producer_id) => {
                Ok(SequenceCheck::New)
            }
            next => Err(out_of_order(next)),
        }
    }

    /// Fails if the batch has an older epoch than its producer.
    pub(crate) fn check_epoch(&self, header: &BatchHeader) -> Result<(), AppendError> {
        (self.get(header.producer_id)).map_or(Ok(()), |entry| check_epoch(entry, header))
    }

    /// Whether earlier batches of its producer are missing: the log neither has this batch nor ends
    /// where it follows.
    #[must_use]
    pub fn misses_before(&self, batch: &BatchInfo) -> bool {
        if batch.producer_id < 0 || batch.is_control() {
            return false;
        }
        match self.get(batch.producer_id) {
            Some(entry) if batch.producer_epoch == entry.epoch => {
                add_sequence(entry.last_sequence(), 1) != batch.base_sequence
                    && !entry.window.iter().any(|b| b.first_sequence == batch.base_sequence)
            }
            Some(entry) => batch.producer_epoch > entry.epoch && batch.base_sequence != 0,
            None => batch.base_sequence != 0,
        }
    }

    /// The index of a batch's producer, which is added if it is new.
    fn index_for(&mut self, header: &BatchHeader, now_ms: i64) -> usize {
        if let Some(place) = self.places.get(&header.producer_id) {
            return place.index;
        }
        if self.len() >= NOTED_MAX {
            self.forget_idlest(i64::MAX, true);
        }
        let entry = ProducerEntry {
            epoch: header.producer_epoch,
            window: VecDeque::new(),
            last_written_ms: now_ms,
        };
        self.add(header.producer_id, entry, header.last_offset)
    }

    /// Notes an appended batch. Noting one again, as replay does, changes nothing.
    pub fn note(&mut self, header: &BatchHeader, now_ms: i64) {
        if header.producer_id < 0 {
            return;
        }
        let index = self.index_for(header, now_ms);
        let there = |entry: &ProducerEntry| entry.window.back().is_some_and(|b| b.last_offset >= header.base_offset);
        if self.entries.get(index).is_none_or(|(_, entry)| there(entry)) {
            return;
        }
        let Some((_, entry)) = self.entries.get_mut(index) else {
            return;
        };
        entry.set_epoch(header.producer_epoch);
        if entry.window.len() == WINDOW {
            entry.window.pop_front();
        }
        entry.window.push_back(WrittenBatch {
            first_sequence: header.base_sequence,
            last_sequence: last_sequence(header),
            first_offset: header.base_offset,
            last_offset: header.last_offset,
        });
        entry.last_written_ms = now_ms;
    }

    /// Notes that compaction may have removed batches below an offset before they could be noted.
    pub(crate) fn note_unseen(&mut self, below: Offset) {
        self.unseen_below = self.unseen_below.max(below);
    }

    /// Forgets batches at or after `log_end`, and producers of which no batch or marker is left.
    pub fn truncate(&mut self, log_end: Offset) {
        self.unseen_below = self.unseen_below.min(log_end);
        let truncated = |entry: &ProducerEntry| entry.window.iter().any(|b| b.first_offset >= log_end);
        let concerned: Vec<ProducerId> = self.iter().filter(|(_, e)| truncated(e)).map(|(id, _)| id).collect();
        let mut gone = Vec::new();
        for id in concerned {
            let place = self.places[&id];
            if let Some((_, entry)) = self.entries.get_mut(place.index) {
                entry.window.retain(|b| b.first_offset < log_end);
                if entry.window.is_empty() && place.marker.is_none() && !place.is_held {
                    gone.push(id);
                }
            }
        }
        gone.into_iter().for_each(|id| self.remove(id));
    }

    /// Forgets the batches below `offset`, and the producers that have written nothing from there on.
    pub(crate) fn forget_below(&mut self, offset: Offset) {
        let begins_below = |(id, entry): &(ProducerId, &ProducerEntry)| match entry.window.front() {
            Some(batch) => batch.last_offset < offset,
            None => self.last_marker(*id).is_some_and(|marker| marker.offset < offset),
        };
        let concerned: Vec<ProducerId> = self.iter().filter(begins_below).map(|(id, _)| id).collect();
        for id in concerned {
            let place = self.places[&id];
            if let Some((_, entry)) = self.entries.get_mut(place.index) {
                entry.window.retain(|batch| batch.last_offset >= offset);
                if entry.window.is_empty() && !place.is_held {
                    self.remove(id);
                }
            }
        }
    }

    fn add(&mut self, id: ProducerId, entry: ProducerEntry, last_offset: Offset) -> usize {
        let index = self.entries.insert((id, entry));
        let place = Place {
            index,
            user: None,
            marker: None,
            is_held: false,
            is_queued: true,
        };
        self.places.insert(id, place);
        self.owners.enter(ProducerOwner::of(id, None), id, last_offset);
        index
    }

    fn remove(&mut self, id: ProducerId) {
        if let Some(place) = self.places.remove(&id) {
            assert!(!place.is_held, "producer {id} is forgotten during its transaction");
            self.entries.remove(place.index);
            place.marker.and_then(|index| self.markers.remove(index));
            self.leave(ProducerOwner::of(id, place.user));
        }
    }

    fn leave(&mut self, owner: ProducerOwner) {
        let owner_of = |id| self.places.get(&id).map(|place| ProducerOwner::of(id, place.user));
        self.owners.leave(owner, |id| owner_of(id) == Some(owner));
    }

    fn get(&self, id: ProducerId) -> Option<&ProducerEntry> {
        let place = self.places.get(&id)?;
        self.entries.get(place.index).map(|(_, entry)| entry)
    }

    /// Whether batches of this producer are remembered.
    #[must_use]
    pub fn knows(&self, id: ProducerId) -> bool {
        self.places.contains_key(&id)
    }

    /// Whether this producer is remembered, and compaction cannot have hidden a later batch of it.
    #[must_use]
    pub fn knows_last_batch(&self, id: ProducerId) -> bool {
        self.places.get(&id).is_some_and(|place| {
            let last_noted = || {
                let batch = self.get(id)?.window.back().map(|batch| batch.last_offset);
                batch.or_else(|| Some(self.last_marker(id)?.offset))
            };
            place.is_held || last_noted().unwrap_or_default() >= self.unseen_below
        })
    }

    /// Number of producers.
    #[must_use]
    pub fn len(&self) -> usize {
        self.places.len()
    }

    /// Whether there is no producer.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// Producers, in no order.
    pub fn iter(&self) -> impl Iterator<Item = (ProducerId, &ProducerEntry)> {
        self.entries.iter().map(|(id, entry)| (*id, entry))
    }

    /// All producers as they are now. Costs microseconds, however many there are.
    #[must_use]
    pub(crate) fn snapshot(&self) -> Snapshot<(ProducerId, ProducerEntry)> {
        self.entries.snapshot()
    }
}

/// Transactional producers.
impl ProducerStates {
    /// The epoch of a producer's last batch or marker.
    #[must_use]
    pub fn epoch_of(&self, id: ProducerId) -> Option<ProducerEpoch> {
        self.get(id).map(|entry| entry.epoch)
    }

    /// The coordinator epoch of a producer's last marker.
    #[must_use]
    pub fn coordinator_epoch_of(&self, id: ProducerId) -> Option<i32> {
        self.last_marker(id).map(|marker| marker.coordinator_epoch)
    }

    /// Whether a marker has ended the transaction of a producer's batch.
    pub(crate) fn has_ended(&self, id: ProducerId, batch: &WrittenBatch) -> bool {
        self.last_marker(id)
            .is_some_and(|marker| batch.last_offset < marker.offset)
    }

    /// Fails if a batch begins with the same sequence number as one before its producer's last marker.
    ///
    /// When librdkafka aborts, it drops the batches that wait for a retry and reuses their numbers,
    /// although the log may have them. Taken for a retry, the new batch would be acknowledged and lost.
    ///
    /// # Errors
    /// [`AppendError::OutOfOrderSequence`].
    pub fn check_not_reused(&self, batch: &BatchInfo) -> Result<(), AppendError> {
        let producer_id = batch.producer_id;
        let sequence = batch.base_sequence;
        if batch.is_transactional()
            && let Some(entry) = self.get(producer_id)
            && entry.epoch == batch.producer_epoch
            && (entry.window.iter()).any(|b| b.first_sequence == sequence && self.has_ended(producer_id, b))
        {
            return Err(AppendError::OutOfOrderSequence {
                producer_id,
                expected: add_sequence(entry.last_sequence(), 1),
                got: sequence,
            });
        }
        Ok(())
    }

    /// Number of producers with an open transaction.
    #[must_use]
    pub fn held(&self) -> usize {
        self.held
    }

    pub(super) fn hold(&mut self, id: ProducerId) {
        if let Some(place) = self.places.get_mut(&id) {
            self.held += usize::from(!std::mem::replace(&mut place.is_held, true));
        }
    }

    pub(super) fn release(&mut self, id: ProducerId) {
        let Some(place) = self.places.get_mut(&id) else { return };
        self.held -= usize::from(std::mem::take(&mut place.is_held));
        if !std::mem::replace(&mut place.is_queued, true)
            && let Some(queue) = self.owners.queue(ProducerOwner::of(id, place.user))
        {
            // The producer gets its real position when it reaches the front of the queue.
            queue.push(Reverse((Offset(-1), id)));
        }
    }

    pub(super) fn note_marker(&mut self, header: &BatchHeader, now_ms: i64) {
        let index = self.index_for(header, now_ms);
        if let Some((_, entry)) = self.entries.get_mut(index) {
            entry.set_epoch(header.producer_epoch);
            entry.last_written_ms = now_ms;
        }
        let marker = header.coordinator_epoch().map(|coordinator_epoch| LastMarker {
            offset: header.base_offset,
            coordinator_epoch,
        });
        self.set_last_marker(header.producer_id, marker);
    }

    /// A producer's state, for [`restore`](Self::restore).
    pub(super) fn saved(&self, id: ProducerId) -> Option<(ProducerEntry, Option<LastMarker>)> {
        Some((self.get(id)?.clone(), self.last_marker(id)))
    }

    /// Puts a producer back into an earlier state, also if it was forgotten since.
    pub(super) fn restore(&mut self, id: ProducerId, saved: Option<(ProducerEntry, Option<LastMarker>)>) {
        self.remove(id);
        if let Some((entry, marker)) = saved {
            let last_offset = entry.last_offset();
            self.add(id, entry, last_offset);
            self.set_last_marker(id, marker);
        }
    }

    fn last_marker(&self, id: ProducerId) -> Option<LastMarker> {
        let index = self.places.get(&id)?.marker?;
        self.markers.get(index).map(|(_, marker)| *marker)
    }

    pub(crate) fn set_last_marker(&mut self, id: ProducerId, marker: Option<LastMarker>) {
        if let Some(place) = self.places.get_mut(&id) {
            place.marker.and_then(|index| self.markers.remove(index));
            place.marker = marker.map(|marker| self.markers.insert((id, marker)));
        }
    }

    /// As [`snapshot`](Self::snapshot), of the producers' last markers.
    pub(crate) fn last_markers(&self) -> Snapshot<(ProducerId, LastMarker)> {
        self.markers.snapshot()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        format::batch::{PayloadFormat, RecordKind},
        types::{LeaderEpoch, PartitionKey},
    };

    pub(super) fn header(epoch: i16, sequence: i32, count: i32, offset: i64) -> BatchHeader {
        BatchHeader {
            kind: RecordKind::Batch,
            format: PayloadFormat::KafkaV2,
            key: PartitionKey {
                topic: uuid::Uuid::nil(),
                partition: 0,
            },
            base_offset: Offset(offset),
            last_offset: Offset(offset + i64::from(count) - 1),
            leader_epoch: LeaderEpoch(0),
            record_count: count,
            attributes: 0,
            base_timestamp: 0,
            max_timestamp: 0,
            producer_id: 7,
            producer_epoch: epoch,
            base_sequence: sequence,
            payload_len: 0,
            payload_crc: 0,
            segment_base: Offset(0),
            segment_position: 0,
            written_below: Offset(0),
            appended_ms: 0,
            is_acked_alone: false,
        }
    }

    #[test]
    fn sequences_are_checked_like_kafka_does() {
        let mut states = ProducerStates::default();
        let mut offset = 0;
        for (epoch, sequence, expected) in [
            (0, 5, "new"),
            (0, 5, "duplicate"),
            (0, 7, "new"),
            (0, 10, "gap"),
            (0, 3, "gap"),
            (1, 4, "gap"),
            (1, 0, "new"),
            (0, 9, "fenced"),
            (1, 2, "new"),
        ] {
            let h = header(epoch, sequence, 2, offset);
            let got = match states.check(&h) {
                Ok(SequenceCheck::New) => {
                    states.note(&h, 0);
                    offset += 2;
                    "new"
                }
                Ok(SequenceCheck::Duplicate { .. }) => "duplicate",
                Err(AppendError::OutOfOrderSequence { .. }) => "gap",
                Err(AppendError::ProducerFenced { .. }) => "fenced",
                Err(other) => panic!("{other}"),
            };
            assert_eq!(got, expected, "epoch {epoch} sequence {sequence}");
        }
    }

    #[test]
    fn the_window_is_ten_batches_and_wraps() {
        let mut states = ProducerStates::default();
        let mut sequence = i32::MAX - 3;
        let mut seen = Vec::new();
        for i in 0..13 {
            let h = header(0, sequence, 1, i);
            assert_eq!(states.check(&h).expect("in order"), SequenceCheck::New);
            states.note(&h, 0);
            seen.push(h);
            sequence = add_sequence(sequence, 1);
        }
        assert_eq!(sequence, 9);
        for h in &seen[3..] {
            assert!(matches!(
                states.check(h),
                Ok(SequenceCheck::Duplicate { base_offset, .. }) if base_offset == h.base_offset
            ));
        }
        assert!(matches!(
            states.check(&seen[2]),
            Err(AppendError::OutOfOrderSequence { .. })
        ));
    }

    #[test]
    fn after_a_truncation_retries_of_all_batches_in_flight_are_known() {
        let mut states = ProducerStates::default();
        for i in 0..20 {
            states.note(&header(0, i, 1, i64::from(i)), 0);
        }
        states.truncate(Offset(15));
        assert!(matches!(
            states.check(&header(0, 14, 1, 0)),
            Ok(SequenceCheck::Duplicate {
                base_offset: Offset(14),
                ..
            })
        ));
        assert!(matches!(states.check(&header(0, 15, 1, 0)), Ok(SequenceCheck::New)));
        assert!(matches!(
            states.check(&header(0, 16, 1, 0)),
            Err(AppendError::OutOfOrderSequence { expected: 15, .. })
        ));
    }

    #[test]
    fn missing_batches_are_noticed() {
        let mut states = ProducerStates::default();
        for i in 0..4 {
            states.note(&header(1, i, 1, i64::from(i)), 0);
        }
        let misses = |producer_id, producer_epoch, base_sequence| {
            let batch = BatchInfo {
                attributes: 0,
                last_offset_delta: 0,
                base_timestamp: 0,
                min_timestamp: 0,
                max_timestamp: 0,
                producer_id,
                producer_epoch,
                base_sequence,
                record_count: 1,
            };
            states.misses_before(&batch)
        };
        assert!(misses(7, 1, 6));
        assert!(!misses(7, 1, 4), "it follows the last one");
        assert!(!misses(7, 1, 2), "the log has it");
        // A new epoch, and an unknown producer.
        assert!(misses(7, 2, 1) && misses(8, 0, 1));
        assert!(!misses(7, 2, 0) && !misses(8, 0, 0) && !misses(-1, -1, -1));
        assert!(!misses(7, 0, 3), "it is fenced");
    }

    #[test]
    fn noting_twice_changes_nothing() {
        let mut states = ProducerStates::default();
        for i in 0..4 {
            states.note(&header(0, i, 1, i64::from(i)), 0);
        }
        let before = states.clone();
        states.note(&header(0, 2, 1, 2), 9);
        assert_eq!(states, before);
    }
}
