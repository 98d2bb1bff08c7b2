//! Applies one shard's journal to the logs in memory, by the table in the [parent module](super), and says what must
//! change on the disk. This module does no I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use crate::{
    error::StorageError,
    format::batch::{Batch, BatchHeader, RecordKind},
    journal::pending_extents::Resolved,
    log::{LogState, Truncation},
    segment::segment_path,
    types::{Offset, PartitionKey},
};

/// What makes the files agree with the replayed logs.
#[derive(Default)]
pub(super) struct FileChanges {
    pub(super) to_write: BTreeMap<PartitionKey, Vec<Batch>>,
    /// Segments that a log has given up, by their base offsets. Their files may be gone.
    pub(super) removed: Vec<(PartitionKey, Offset)>,
    /// Logs that were truncated, or whose replica was removed.
    pub(super) truncated: BTreeSet<PartitionKey>,
    /// Logs that may have segment files which begin behind the log end.
    pub(super) torn: BTreeSet<PartitionKey>,
    /// The number of batches that were applied.
    pub(super) replayed: u64,
}

/// Call order: [`run`](Self::run); [`end_segment`](Self::end_segment) for each of the
/// [`last_extents`](Self::last_extents) that has more of its run behind it; [`finish`](Self::finish).
pub(super) struct LogReplay<'a> {
    logs: &'a mut BTreeMap<PartitionKey, LogState>,
    logs_dir: &'a Path,
    /// Whether a partition had left the shard.
    has_left: &'a dyn Fn(&PartitionKey) -> bool,
    now_ms: i64,
    /// Batches that were carried forward are in the journal twice, the second time behind later ones. Those wait here.
    early: BTreeMap<PartitionKey, BTreeMap<Offset, Batch>>,
    /// The last log start of each partition, which may lie beyond the log end at its place in the journal.
    starts: BTreeMap<PartitionKey, Offset>,
    last_batches: BTreeMap<PartitionKey, BatchHeader>,
    changes: FileChanges,
}

impl<'a> LogReplay<'a> {
    pub(super) fn new(
        logs: &'a mut BTreeMap<PartitionKey, LogState>,
        logs_dir: &'a Path,
        has_left: &'a dyn Fn(&PartitionKey) -> bool,
        now_ms: i64,
    ) -> Self {
        Self {
            logs,
            logs_dir,
            has_left,
            now_ms,
            early: BTreeMap::new(),
            starts: BTreeMap::new(),
            last_batches: BTreeMap::new(),
            changes: FileChanges::default(),
        }
    }

    /// Applies the journal, and then the `staged` batches of the memory journal as far as they continue their logs.
    ///
    /// # Errors
    /// [`StorageError::Corrupt`] if acknowledged records are missing.
    pub(super) fn run(&mut self, journal: Resolved, staged: Vec<Batch>) -> Result<(), StorageError> {
        let last_truncations: BTreeMap<PartitionKey, usize> = (journal.records.iter().enumerate())
            .filter(|(_, record)| Truncation::of(&record.header).is_some())
            .map(|(index, record)| (record.header.key, index))
            .collect();
        self.changes.truncated.extend(last_truncations.keys());
        for key in journal.unfinished.into_keys() {
            self.changes.torn.insert(key);
            log_of(self.logs, key);
        }
        for (index, record) in journal.records.into_iter().enumerate() {
            let is_truncated_later = last_truncations
                .get(&record.header.key)
                .is_some_and(|last| index < *last);
            self.apply(record, is_truncated_later)?;
        }
        for record in staged {
            if record.header.base_offset == self.logs.get(&record.header.key).map_or(Offset(0), LogState::log_end) {
                self.apply(record, false)?;
            }
        }
        self.check_no_batch_waits()
    }

    fn apply(&mut self, record: Batch, is_truncated_later: bool) -> Result<(), StorageError> {
        let key = record.header.key;
        if record.header.kind == RecordKind::LogStart {
            self.starts.insert(key, record.header.base_offset);
            self.advance_log_start(key, record.header.base_offset);
        } else if let Some(truncation) = Truncation::of(&record.header) {
            self.truncate(key, &truncation);
        } else {
            return self.append(record, is_truncated_later);
        }
        Ok(())
    }

    fn advance_log_start(&mut self, key: PartitionKey, start: Offset) {
        let log = log_of(self.logs, key);
        let gone = log.advance_log_start(start.min(log.log_end()));
        (self.changes.removed).extend(gone.into_iter().map(|segment| (key, segment.base)));
    }

    fn truncate(&mut self, key: PartitionKey, truncation: &Truncation) {
        let log = log_of(self.logs, key);
        let is_restart = matches!(truncation, Truncation::Restart { .. });
        self.early.remove(&key);
        if is_restart {
            self.starts.remove(&key);
        }
        // The checkpoint may be older than the truncation.
        if truncation.log_end() <= log.log_end() || is_restart {
            log.truncate(truncation, self.now_ms);
            if let Some(batches) = self.changes.to_write.get_mut(&key) {
                batches.retain(|batch| batch.header.base_offset < truncation.log_end() && !is_restart);
            }
        }
    }

    fn append(&mut self, record: Batch, is_truncated_later: bool) -> Result<(), StorageError> {
        let key = record.header.key;
        let log = log_of(self.logs, key);
        if record.header.last_offset < log.log_end() {
            return Ok(());
        }
        if record.header.base_offset < log.log_end() {
            // The checkpoint may be younger than a truncation that removes this batch further on.
            if is_truncated_later || (self.has_left)(&key) {
                return Ok(());
            }
            return Err(gap(self.logs_dir, log, &record.header));
        }
        if record.header.last_offset < record.header.base_offset {
            return Err(gap(self.logs_dir, log, &record.header));
        }
        // The same, where the batch begins at the log end: the truncation began a new segment.
        if (log.segments().last()).is_some_and(|last| record.header.segment_base < last.base) {
            return Ok(());
        }
        let waiting = self.early.entry(key).or_default();
        waiting.insert(record.header.base_offset, record);
        while let Some(record) = waiting.remove(&log.log_end()) {
            log.apply(&record.header, self.now_ms);
            log.advance_durable_end(record.header.last_offset + 1);
            log.advance_high_watermark(record.header.last_offset + 1);
            self.changes.replayed += 1;
            self.last_batches.insert(key, record.header);
            if record.header.kind == RecordKind::Batch {
                self.changes.to_write.entry(key).or_default().push(record);
            }
        }
        Ok(())
    }

    /// A batch that still waits for the ones before it shows a gap, unless its replica was removed.
    fn check_no_batch_waits(&mut self) -> Result<(), StorageError> {
        for (key, waiting) in std::mem::take(&mut self.early) {
            let log = &self.logs[&key];
            let Some(record) = (waiting.into_values()).find(|record| record.header.base_offset >= log.log_end()) else {
                continue;
            };
            if !(self.has_left)(&key) {
                return Err(gap(self.logs_dir, log, &record.header));
            }
            tracing::debug!(
                partition = %key,
                offset = %record.header.base_offset,
                "records of a removed replica are left out"
            );
            self.changes.truncated.insert(key);
        }
        Ok(())
    }

    /// The extents that end a log, in a segment that is still open.
    pub(super) fn last_extents(&self) -> Vec<BatchHeader> {
        let ends_log = |last: &BatchHeader| {
            let open = self.logs[&last.key].segments().last();
            last.kind == RecordKind::Extent && open.is_some_and(|segment| segment.base == last.segment_base)
        };
        self.last_batches.values().copied().filter(ends_log).collect()
    }

    /// Ends a segment whose last block has more of a run than the log. Readers would take that rest for the next batch,
    /// and a block with acknowledged bytes is never rewritten. As after a truncation, the segment's end voids the rest.
    pub(super) fn end_segment(&mut self, key: PartitionKey) {
        log_of(self.logs, key).roll(self.now_ms);
        self.changes.torn.insert(key);
    }

    pub(super) fn finish(mut self) -> FileChanges {
        for (key, start) in std::mem::take(&mut self.starts) {
            self.advance_log_start(key, start);
        }
        let has_segment = |key: &PartitionKey, base| self.logs[key].segments().iter().any(|s| s.base == base);
        // Since a later restart, a removed segment's file may belong to a new one with the same base.
        self.changes.removed.retain(|(key, base)| !has_segment(key, *base));
        for (key, batches) in &mut self.changes.to_write {
            batches.retain(|batch| has_segment(key, batch.header.segment_base));
        }
        self.changes
    }
}

fn log_of(logs: &mut BTreeMap<PartitionKey, LogState>, key: PartitionKey) -> &mut LogState {
    logs.entry(key).or_insert_with(|| LogState::new(key))
}

fn gap(logs_dir: &Path, log: &LogState, header: &BatchHeader) -> StorageError {
    StorageError::Corrupt {
        path: segment_path(logs_dir, &log.key, header.segment_base),
        position: header.segment_position,
        reason: format!(
            "the journal continues at offset {} but the log ends at {}: acknowledged records are missing",
            header.base_offset,
            log.log_end()
        ),
    }
}
