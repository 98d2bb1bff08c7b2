//! Decides which batches of another replica may fill a hole.
//!
//! A batch must have its checksum, the next offsets, and the leader epoch that this log has for them:
//! epoch and offset identify a batch on all replicas. Replicas compact at different times, though:
//!
//! - The payload that a sound header here names is always taken, under that header.
//! - Otherwise a compacted replica outside the ISR gives no batch that its cleaner may have changed: its
//!   log may have diverged.
//! - A gap or thinned batch is taken if the records that replace the removed ones are committed here.
//! - Other records may have been cleaned away here, so the log is dirty again from there.
//! - A transaction's batch is refused where this log is cleaned: the marker here may not list its
//!   abort any more.
//! - Another replica may have cleaned an aborted transaction's first batches away, or never had them.
//!   So its marker gets the start that this log has, if that is earlier: from its own header, from the
//!   index file, or from the [headers before it](super::starts).

use std::ops::Range;

use bytes::Bytes;

use crate::{
    format::batch::{Batch, BatchHeader, PayloadFormat, RecordKind},
    kafka_batch::Outcome,
    log::{Aborted, LogState},
    scrub::{SoundBatches, starts::Starts},
    types::{Offset, PartitionKey, ProducerId},
};

/// Offsets whose batches cannot be read.
#[derive(Clone, Debug)]
pub(crate) struct Hole {
    pub offsets: Range<Offset>,
    /// The header of its only batch, if just the payload is damaged.
    pub header: Option<BatchHeader>,
}

/// What one repair knows, and what it has taken so far.
pub(crate) struct Patch {
    /// All records below this offset are committed, and are in this log's segments before the
    /// repair takes effect.
    committed: Offset,
    /// The aborted transactions that the segment's index file lists.
    aborted: Vec<Aborted>,
    /// The index file was written with the segment, so it lists all aborted transactions.
    lists_all: bool,
    /// The starts of transactions, from the headers up to the next hole.
    pub starts: Starts,
    /// An abort marker that was refused because its start is in doubt.
    pub in_doubt: Option<Offset>,
    /// The first offset of records that may have been cleaned away here.
    pub dirty_from: Offset,
    /// The records that replace those removed from the copied batches are all below this offset.
    pub replaced_below: Offset,
}

impl Patch {
    pub(crate) fn new(committed: Offset, aborted: Vec<Aborted>, lists_all: bool) -> Self {
        Self {
            committed,
            aborted,
            lists_all,
            starts: Starts::default(),
            in_doubt: None,
            dirty_from: Offset::MAX,
            replaced_below: Offset(0),
        }
    }

    /// The batches that fill a hole from its start on, up to the first that does not fit.
    pub(crate) fn take(&mut self, log: &LogState, hole: &Hole, copy: SoundBatches, is_in_sync: bool) -> Vec<Batch> {
        let (mut taken, mut next) = (Vec::new(), hole.offsets.start);
        for Batch { mut header, payload } in copy.batches {
            if header.is_gap() {
                header.base_offset = header.base_offset.max(next);
                header.last_offset = header.last_offset.min(hole.offsets.end - 1);
            }
            let is_next = header.base_offset == next || (next..=log.log_start()).contains(&header.base_offset);
            let is_sound = header.key == log.key
                && header.kind == RecordKind::Batch
                && (header.base_offset..hole.offsets.end).contains(&header.last_offset)
                && log.epochs.epoch_of(header.last_offset) == Some(header.leader_epoch)
                && header.payload_len as usize == payload.len()
                && header.payload_crc == crc32c::crc32c(&payload);
            let fitting = (is_next && is_sound).then(|| self.fit(log, hole, header, copy.is_compacted, is_in_sync));
            let Some(header) = fitting.flatten() else { break };
            if header.base_offset > next {
                taken.push(deleted(log.key, next..header.base_offset));
            }
            next = header.last_offset + 1;
            self.starts.note(&header);
            taken.push(Batch { header, payload });
        }
        taken
    }

    /// The header under which a sound batch of another replica is stored here. `None` if the batch
    /// does not fit.
    fn fit(
        &mut self,
        log: &LogState,
        hole: &Hole,
        mut header: BatchHeader,
        is_compacted: bool,
        is_in_sync: bool,
    ) -> Option<BatchHeader> {
        let identity = |h: &BatchHeader| (h.base_offset, h.last_offset, h.payload_len, h.payload_crc);
        if let Some(own) = hole.header.filter(|own| identity(own) == identity(&header)) {
            return Some(own);
        }
        if is_compacted && !is_in_sync && may_be_cleaned(log, &header) {
            return None;
        }
        let offset = header.base_offset;
        if header.is_transactional() && !header.is_marker() && offset < log.cleaning.replaced_below() {
            return None;
        }
        if let PayloadFormat::Marker {
            outcome: Outcome::Abort,
            first_offset,
        } = &mut header.format
        {
            let own = self.own_start(log, hole, (offset, header.producer_id), *first_offset);
            self.in_doubt = own.is_none().then_some(offset);
            *first_offset = own?.min(*first_offset);
        }
        let replaced_below = header.replaced_below().unwrap_or_default();
        if replaced_below > self.committed {
            return None;
        }
        self.replaced_below = self.replaced_below.max(replaced_below);
        if !header.is_gap() {
            self.dirty_from = self.dirty_from.min(offset);
        }
        Some(header)
    }

    /// Where the transaction that an abort marker ends begins in this log, or else `theirs`. `None` if
    /// that is in doubt.
    fn own_start(&self, log: &LogState, hole: &Hole, marker: (Offset, ProducerId), theirs: Offset) -> Option<Offset> {
        let (offset, producer_id) = marker;
        if let Some(PayloadFormat::Marker { first_offset, .. }) = hole.header.map(|own| own.format) {
            return Some(first_offset);
        }
        if let Some(listed) = self.aborted.iter().find(|a| (a.marker, a.producer_id) == marker) {
            return Some(listed.first_offset);
        }
        match log.transactions.earliest_aborted(offset, offset + 1) {
            Some(earliest) if !self.lists_all => self.starts.of(producer_id, earliest, theirs, log.log_start()),
            _ => Some(theirs),
        }
    }
}

/// Whether another replica's cleaner may have changed a batch in a way that this log does not
/// confirm.
fn may_be_cleaned(log: &LogState, header: &BatchHeader) -> bool {
    let offset = header.base_offset;
    // The cleaner makes a committed batch a plain one.
    let may_be_aborted =
        offset >= log.last_stable_offset() || log.transactions.next_abort(offset, offset + 1).is_some();
    let is_plain = header.producer_id >= 0 && !header.is_transactional();
    header.is_gap() || header.is_thinned() || header.is_marker() || is_plain && may_be_aborted
}

/// A gap for offsets below the log start, which nobody reads and no replica need have.
pub(crate) fn deleted(key: PartitionKey, offsets: Range<Offset>) -> Batch {
    let header = BatchHeader {
        last_offset: offsets.end - 1,
        ..BatchHeader::marker(RecordKind::Batch, key, offsets.start)
    };
    Batch {
        header: header.gap(),
        payload: Bytes::new(),
    }
}
