//! Decides what stays of each batch. Runs on a helper thread.
//!
//! | what | goes |
//! |---|---|
//! | a record with a key | when the map has a later offset for the key |
//! | a record without a key | never |
//! | a batch of an aborted transaction, or below the log start | at once |
//! | a tombstone or marker | after the horizon that the first pass over it sets, once all replicas have cleaned it |
//! | a batch that cannot be opened, or compressed again | never, and no later tombstone either |
//!
//! A batch that stays loses its transactional attribute. Replicas clean at different times, so a new
//! replica may copy a transaction's batches from one and find its marker gone from the next.
//!
//! The last batch of each producer and the last of the pass stay, without records if need be:
//! replicas learn sequence numbers from the one, and consumers their position from the other.
//!
//! The last committed record of the log stays even if it is an expired tombstone. Kafka never cleans
//! that record, and some clients fetch in a busy loop without it.
//!
//! A segment that is [skipped](Filter::skip) keeps its old values and aborted batches. So the log stays
//! dirty from there on: later markers stay as they are, and no later tombstone gets a horizon.

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;

use crate::{
    compaction::{Codecs, Reserving, key_map::KeyMap, open_batch::OpenBatch},
    error::BatchError,
    format::batch::{Batch, BatchHeader, PayloadFormat},
    kafka_batch::{self, BATCH_HEADER_LEN, BatchInfo, Outcome, rewrite},
    log::{
        Aborted, ProducerEntry,
        cleaning::{AwaitedHorizons, CleaningProgress, Horizon},
    },
    types::{Offset, ProducerEpoch, ProducerId},
};

/// A longer `delete.retention.ms` sets no horizon. Timestamps are stored as distances from it, which
/// Go's clients hold as nanoseconds in 64 bits.
const RETENTION_MAX_MS: i64 = 100 * 365 * 24 * 3_600_000;

/// What a pass knows when it begins.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    pub log_start: Offset,
    pub high_watermark: Offset,
    /// What earlier passes have done; `cleaned_to` is at least the log start.
    pub before: CleaningProgress,
    pub removable_below: Offset,
    /// The time that horizons expire by.
    pub now_ms: i64,
    /// The time that new horizons count from.
    pub wall_ms: i64,
    pub delete_retention_ms: i64,
}

/// Aborted transactions, by producer and first offset.
#[derive(Default)]
pub(crate) struct AbortedSet(Vec<Aborted>);

impl AbortedSet {
    pub(crate) fn new(mut transactions: Vec<Aborted>) -> Self {
        transactions.sort_unstable_by_key(|t| (t.producer_id, t.first_offset));
        Self(transactions)
    }

    fn has(&self, header: &BatchHeader) -> bool {
        let (id, offset) = (header.producer_id, header.base_offset);
        let begun = self
            .0
            .partition_point(|t| (t.producer_id, t.first_offset) <= (id, offset));
        header.is_transactional() && (self.0[..begun].last()).is_some_and(|t| t.producer_id == id && offset < t.marker)
    }
}

/// Counts of the records and batches that the filter has seen.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Tally {
    unopened_from: Option<Offset>,
    waiting: AwaitedHorizons,
    pub removed_records: u64,
    pub keyless_records: u64,
    pub unopened_batches: u64,
}

/// Both phases of one pass: first [`map`](Self::map) and [`end_map`](Self::end_map), then
/// [`apply`](Self::apply) for each batch from the log's first on.
pub(crate) struct Filter {
    rules: Rules,
    codecs: Arc<dyn Codecs>,
    keys: KeyMap,
    /// The epoch of each producer, and the last offset of its last batch in that epoch.
    producers: HashMap<ProducerId, (ProducerEpoch, Option<Offset>)>,
    /// The first record for the map.
    map_from: Offset,
    /// All dirty records below this offset are in the map, and none is in a skipped segment.
    mapped_to: Offset,
    has_skipped: bool,
    until: Offset,
    pub tally: Tally,
}

impl Filter {
    /// The map has at most `dirty_records` keys. `secret` is random.
    pub(crate) fn new(
        rules: Rules,
        codecs: Arc<dyn Codecs>,
        secret: [u8; 16],
        map_bytes: usize,
        dirty_records: u64,
    ) -> Self {
        Self {
            codecs,
            keys: KeyMap::new(secret, map_bytes, dirty_records),
            producers: HashMap::new(),
            map_from: rules.before.cleaned_to,
            mapped_to: rules.before.cleaned_to,
            has_skipped: false,
            until: rules.before.cleaned_to,
            tally: Tally::default(),
            rules,
        }
    }

    /// Notes a producer that the log remembers. Its batches above the high watermark may still be
    /// truncated, so its last batch below the high watermark is kept.
    pub(crate) fn note_producer(&mut self, id: ProducerId, entry: &ProducerEntry) {
        let mut offsets = entry.window.iter().map(|batch| batch.last_offset);
        let last = offsets.rfind(|offset| *offset < self.rules.high_watermark);
        self.producers.insert(id, (entry.epoch, last));
    }

    /// Has the map begin at `offset`, where the map of a filter that skipped a segment was full.
    pub(crate) fn resume_at(&mut self, offset: Offset) {
        self.map_from = self.map_from.max(offset);
        self.has_skipped = true;
    }

    /// Notes that the segment at `base` stays as it is, although the filter would change it.
    pub(crate) fn skip(&mut self, base: Offset) {
        self.mapped_to = self.mapped_to.min(base.max(self.rules.before.cleaned_to));
        self.has_skipped = true;
    }

    pub(crate) fn has_skipped(&self) -> bool {
        self.has_skipped
    }

    /// The first offset that the key map covers.
    pub(crate) fn map_from(&self) -> Offset {
        self.map_from
    }

    /// The offset at which the pass ends.
    pub(crate) fn until(&self) -> Offset {
        self.until
    }

    /// Waits for the memory to open these batches.
    pub(crate) fn reserve(&self, batches: &[Batch]) -> Reserving {
        let with_records = batches.iter().filter(|batch| has_records(&batch.header));
        let compressed = with_records.filter_map(|batch| {
            let codec = kafka_batch::header(&batch.payload).ok()?.compression();
            (codec != 0).then(|| (codec, &batch.payload[BATCH_HEADER_LEN..]))
        });
        self.codecs.reserve(&Vec::from_iter(compressed))
    }

    /// Puts the dirty records of the next batches into the map. Returns the offset of the first one
    /// for which it has no room.
    pub(crate) fn map(&mut self, batches: &[Batch], aborted: &AbortedSet) -> Option<Offset> {
        let from = self.map_from;
        let is_dirty = |h: &BatchHeader| h.last_offset >= from && has_records(h) && !aborted.has(h);
        let mut dirty = batches.iter().filter(|batch| is_dirty(&batch.header));
        dirty.find_map(|batch| {
            self.map_records(batch).unwrap_or_else(|_| {
                self.note_unopened(&batch.header);
                None
            })
        })
    }

    fn map_records(&mut self, batch: &Batch) -> Result<Option<Offset>, BatchError> {
        let mut full_at = None;
        let mapped = OpenBatch::new(batch, &self.codecs)?.for_each(|record| {
            let offset = batch.header.base_offset + i64::from(record.offset_delta);
            let is_due = full_at.is_none() && offset >= self.map_from;
            if is_due && record.key.is_some_and(|key| !self.keys.insert(key, offset)) {
                full_at = Some(offset);
            }
            Ok(())
        });
        if full_at.is_some() {
            Ok(full_at)
        } else {
            mapped.map(|()| None)
        }
    }

    /// The map has all records below `mapped_to`, and the pass takes the segments below `until`. Returns
    /// the number of keys.
    pub(crate) fn end_map(&mut self, mapped_to: Offset, until: Offset) -> u64 {
        if !self.has_skipped {
            self.mapped_to = mapped_to;
        }
        self.until = until;
        self.keys.len() as u64
    }

    /// The gap or rewritten batch that replaces a batch. `None` if the batch is unchanged.
    pub(crate) fn apply(&mut self, batch: &Batch, aborted: &AbortedSet) -> Option<Batch> {
        let header = &batch.header;
        let changed = match header.format {
            PayloadFormat::Gap | PayloadFormat::Metadata => return None,
            PayloadFormat::Marker { .. } if self.has_skipped => return None,
            PayloadFormat::Marker { .. } => self.filter_marker(batch),
            _ if header.last_offset < self.rules.log_start || aborted.has(header) => self.remove_all(batch),
            PayloadFormat::KafkaV2 => self.filter_records(batch),
        };
        let changed = changed.unwrap_or_else(|_| {
            self.tally.unopened_batches += 1;
            self.note_unopened(header);
            None
        });
        let mut changed = changed.or_else(|| without_transaction(batch))?;
        self.tally.removed_records += u64::from(header.record_count.abs_diff(changed.header.record_count));
        if changed.header.is_thinned() {
            let before = header.replaced_below().unwrap_or_default();
            changed.header.set_replaced_below(self.until.max(before));
        }
        Some(changed)
    }

    /// Whether any of these batches changes, and the bytes of those that stay, without gaps.
    pub(crate) fn measure(&mut self, batches: &[Batch], aborted: &AbortedSet) -> (bool, u64) {
        let (mut changes, mut bytes) = (false, 0);
        for batch in batches {
            let changed = self.apply(batch, aborted);
            let header = &changed.as_ref().unwrap_or(batch).header;
            changes |= changed.is_some();
            bytes += if header.is_gap() { 0 } else { header.stored_len() };
        }
        (changes, bytes)
    }

    /// The log's progress once all segments below `filtered_to` are swapped.
    pub(crate) fn progress(&self, filtered_to: Offset) -> CleaningProgress {
        let (before, tally) = (&self.rules.before, &self.tally);
        let cleaned_to = filtered_to.min(self.mapped_to).max(before.cleaned_to);
        if filtered_to < self.until || self.has_skipped {
            let mut waiting = before.waiting;
            tally.waiting.iter().for_each(|horizon| waiting.note(horizon));
            return CleaningProgress {
                cleaned_to,
                unopened_from: self.unopened_from(),
                waiting,
            };
        }
        // If a batch that was unreadable can now be opened, its keys were never mapped and its old
        // values never removed. The log is then dirty again from that batch.
        let opened = (before.unopened_from).filter(|from| tally.unopened_from.is_none_or(|now| now > *from));
        CleaningProgress {
            cleaned_to: opened.map_or(cleaned_to, |from| from.min(cleaned_to)),
            unopened_from: tally.unopened_from,
            waiting: tally.waiting,
        }
    }

    fn filter_marker(&mut self, batch: &Batch) -> Result<Option<Batch>, BatchError> {
        let header = &batch.header;
        let open = OpenBatch::new(batch, &self.codecs)?;
        let (horizon, may_go) = (self.horizon_of(header, &open.info), !self.must_stay(header));
        if may_go && self.has_expired(header, horizon) {
            return Ok(Some(gap(header)));
        }
        let waits = header.last_offset < self.mapped_to;
        let new_horizon = self.new_horizon().filter(|_| waits && horizon.is_none());
        self.wait_for(header, horizon.or(new_horizon).filter(|_| may_go));
        let stamp = |_| rewritten(header, &open, &open.info, &[true], new_horizon);
        let stamped = new_horizon.map(stamp).transpose()?;
        if Aborted::by(header).is_none() {
            return Ok(stamped);
        }
        // The transaction's batches are gone by now, so the index need not list the transaction.
        let mut marker = stamped.unwrap_or_else(|| batch.clone());
        marker.header.format = PayloadFormat::Marker {
            outcome: Outcome::Abort,
            first_offset: header.base_offset,
        };
        Ok(Some(marker))
    }

    fn filter_records(&mut self, batch: &Batch) -> Result<Option<Batch>, BatchError> {
        let header = &batch.header;
        let open = OpenBatch::new(batch, &self.codecs)?;
        let horizon = self.horizon_of(header, &open.info);
        let is_held = self.unopened_from().is_some_and(|from| from <= header.last_offset);
        let drops_tombstones = !is_held && self.has_expired(header, horizon);
        let (mut stays, mut has_tombstone) = (Vec::new(), false);
        open.for_each(|record| {
            let Some(key) = record.key else {
                self.tally.keyless_records += 1;
                stays.push(true);
                return Ok(());
            };
            let offset = header.base_offset + i64::from(record.offset_delta);
            let is_replaced = self.keys.get(key).is_some_and(|last| last > offset);
            let is_tombstone = record.value.is_none();
            let is_obsolete = is_replaced || is_tombstone && drops_tombstones;
            // An expired tombstone that ends the log does not wait, or a pass would always be due.
            has_tombstone |= is_tombstone && !is_obsolete;
            stays.push(!is_obsolete || offset + 1 == self.rules.high_watermark);
            Ok(())
        })?;
        if !stays.contains(&true) {
            return self.remove_all(batch);
        }
        let waits = has_tombstone && header.last_offset < self.mapped_to;
        let new_horizon = self.new_horizon().filter(|_| waits && horizon.is_none());
        let mut changed = None;
        if new_horizon.is_some() || stays.contains(&false) {
            let info = rewrite::without_transaction(open.info);
            changed = Some(rewritten(header, &open, &info, &stays, new_horizon)?);
        }
        self.wait_for(header, horizon.or(new_horizon).filter(|_| waits && !is_held));
        Ok(changed)
    }

    fn remove_all(&self, batch: &Batch) -> Result<Option<Batch>, BatchError> {
        let header = &batch.header;
        if !self.must_stay(header) {
            return Ok(Some(gap(header)));
        }
        let info = rewrite::without_transaction(rewrite::emptied(kafka_batch::header(&batch.payload)?));
        has_records(header).then(|| in_place_of(header, &info, &[])).transpose()
    }

    /// Whether a batch is the last of the pass or of its producer. A producer without batches in
    /// its epoch got that epoch from a marker.
    fn must_stay(&self, header: &BatchHeader) -> bool {
        let is_last = |(epoch, last): &(ProducerEpoch, Option<Offset>)| match last {
            Some(last) => *last == header.last_offset,
            None => header.is_marker() && header.producer_epoch == *epoch,
        };
        header.last_offset + 1 == self.until || self.producers.get(&header.producer_id).is_some_and(is_last)
    }

    /// The horizon of a dirty batch does not count: a client or another replica has set it.
    fn horizon_of(&self, header: &BatchHeader, info: &BatchInfo) -> Option<i64> {
        rewrite::delete_horizon(info).filter(|_| header.last_offset < self.rules.before.cleaned_to)
    }

    fn new_horizon(&self) -> Option<i64> {
        let retention_ms = self.rules.delete_retention_ms;
        (retention_ms <= RETENTION_MAX_MS).then(|| self.rules.wall_ms.saturating_add(retention_ms))
    }

    fn has_expired(&self, header: &BatchHeader, horizon: Option<i64>) -> bool {
        let rules = &self.rules;
        rules.delete_retention_ms <= RETENTION_MAX_MS
            && horizon.is_some_and(|at_ms| at_ms <= rules.now_ms)
            && header.last_offset < rules.removable_below
    }

    fn wait_for(&mut self, header: &BatchHeader, horizon: Option<i64>) {
        if let Some(at_ms) = horizon.filter(|_| self.new_horizon().is_some()) {
            let last_offset = header.last_offset;
            self.tally.waiting.note(Horizon { last_offset, at_ms });
        }
    }

    fn unopened_from(&self) -> Option<Offset> {
        let both = [self.rules.before.unopened_from, self.tally.unopened_from];
        both.into_iter().flatten().min()
    }

    fn note_unopened(&mut self, header: &BatchHeader) {
        let first = self.tally.unopened_from.get_or_insert(header.base_offset);
        *first = header.base_offset.min(*first);
    }
}

/// The batch with the header `info`, and with those of its records that stay.
fn rewritten(
    original: &BatchHeader,
    open: &OpenBatch,
    info: &BatchInfo,
    stays: &[bool],
    horizon: Option<i64>,
) -> Result<Batch, BatchError> {
    let (info, packed) = open.rewrite(info, stays, horizon)?;
    in_place_of(original, &info, &packed)
}

fn has_records(header: &BatchHeader) -> bool {
    header.format == PayloadFormat::KafkaV2 && header.record_count > 0
}

fn gap(removed: &BatchHeader) -> Batch {
    Batch {
        header: removed.gap(),
        payload: Bytes::new(),
    }
}

/// Clears the transactional attribute of a committed batch, without decompressing its records.
fn without_transaction(batch: &Batch) -> Option<Batch> {
    let info = kafka_batch::header(&batch.payload).ok();
    let info = rewrite::without_transaction(info.filter(|info| info.is_transactional() && !info.is_control())?);
    in_place_of(&batch.header, &info, &batch.payload[BATCH_HEADER_LEN..]).ok()
}

fn in_place_of(original: &BatchHeader, info: &BatchInfo, records: &[u8]) -> Result<Batch, BatchError> {
    let payload = rewrite::assemble(info, records)?;
    let new = BatchHeader::for_kafka(original.key, info, &payload);
    let header = BatchHeader {
        record_count: new.record_count,
        attributes: new.attributes,
        max_timestamp: new.max_timestamp,
        payload_len: new.payload_len,
        payload_crc: new.payload_crc,
        ..*original
    };
    Ok(Batch { header, payload })
}
