//! Replay of large batches that were written to their segments while the journal got their headers.
//! A crash may have come before a segment had all of its batch. That batch then was never
//! acknowledged, nor was anything behind it in its partition.
//!
//! The batches of a *run* are written together, and share blocks. So a log may end in the middle of a run.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    io,
    path::Path,
};

use crate::{
    error::{StorageError, is_unreadable},
    format::{
        batch::{Batch, BatchHeader, HEADER_LEN, RecordKind},
        layout::BLOCK,
    },
    host::{Host, HostFile, OpenMode},
    late_writes,
    log::Truncation,
    segment::segment_path,
    types::{Offset, PartitionKey},
};

/// Bytes read at once.
const PIECE: u64 = 1 << 20;

/// Records of a journal, of which none is a [`RecordKind::PendingExtent`] any more.
#[derive(Debug, Default)]
pub(crate) struct Resolved {
    /// Those that count.
    pub records: Vec<Batch>,
    /// Segments in which batches were found. The process before may have been killed before it flushed
    /// them, or their names.
    pub found_in: BTreeSet<(PartitionKey, Offset)>,
    /// The unfinished batch at the end of each partition that has one. It was left out, with all
    /// records of the partition behind it.
    pub unfinished: BTreeMap<PartitionKey, BatchHeader>,
}

/// Makes extents of the pending ones that are in their segments, and leaves out the others. `logs` is
/// the folder of all logs; `covered_end` says up to where a checkpoint has a partition in its segments.
///
/// # Errors
/// Any failure of the disk, except that what it cannot read counts as written: whoever reads it later
/// is told.
pub(crate) async fn resolve<H: Host>(
    host: &H,
    logs: &Path,
    records: Vec<Batch>,
    covered_end: impl Fn(&PartitionKey) -> Offset,
) -> Result<Resolved, StorageError> {
    if records.iter().all(|r| r.header.kind != RecordKind::PendingExtent) {
        return Ok(Resolved {
            records,
            ..Resolved::default()
        });
    }
    let mut overwritten = HashSet::new();
    let mut records = settle_by_later_records(records, &mut overwritten);
    let mut found_in = BTreeSet::new();
    // Offsets may have been used again since the checkpoint.
    let mut truncated = HashSet::new();
    for Batch { header, .. } in &mut records {
        if Truncation::of(header).is_some() {
            truncated.insert(header.key);
        } else if header.kind == RecordKind::PendingExtent {
            let is_covered = header.last_offset < covered_end(&header.key) && !truncated.contains(&header.key);
            if !is_covered {
                if overwritten.contains(&(header.key, header.base_offset)) || !is_written(host, logs, header).await? {
                    continue;
                }
                found_in.insert((header.key, header.segment_base));
            }
            header.kind = RecordKind::Extent;
        }
    }
    let mut unfinished: BTreeMap<PartitionKey, BatchHeader> = BTreeMap::new();
    records.retain(|Batch { header, .. }| {
        let end = unfinished.get(&header.key).map(|h| h.base_offset);
        match (Truncation::of(header), header.kind) {
            (Some(truncation), _) => {
                if end.is_some_and(|end| truncation.removes(end)) {
                    unfinished.remove(&header.key);
                }
                true
            }
            (None, RecordKind::LogStart) => true,
            (None, _) if end.is_some_and(|end| header.base_offset >= end) => false,
            (None, RecordKind::PendingExtent) => {
                unfinished.insert(header.key, *header);
                false
            }
            (None, _) => true,
        }
    });
    debug_assert!(
        records.iter().all(|r| r.header.kind != RecordKind::PendingExtent),
        "a batch would be replayed that its segment may lack"
    );
    Ok(Resolved {
        records,
        found_in,
        unfinished,
    })
}

/// What later records of a partition say of a pending extent.
struct Later {
    /// The highest log start.
    log_start: Offset,
    /// The log was truncated to this offset.
    truncated_to: Offset,
    /// Large batches below were in their segments.
    written_below: Offset,
}

/// Leaves out pending extents that were truncated, or whose batches are in the journal once more: whole
/// because the disk was full, or carried forward. Makes extents of those that were in their segments
/// according to a later record. A segment may have lost them since, to retention or by damage, which a
/// read reports.
///
/// A crash may come while the journal takes the batches of a run whole. Replay then writes the last of these with
/// zeros behind it, so the next batch is `overwritten`. That batch was not acknowledged without a copy of its own.
fn settle_by_later_records(records: Vec<Batch>, overwritten: &mut HashSet<(PartitionKey, Offset)>) -> Vec<Batch> {
    let mut whole_ends: HashSet<(PartitionKey, Offset)> = HashSet::new();
    let mut later: HashMap<PartitionKey, Later> = HashMap::new();
    let mut copies: HashSet<(PartitionKey, Offset)> = HashSet::new();
    let mut counting = Vec::with_capacity(records.len());
    for mut record in records.into_iter().rev() {
        let header = &mut record.header;
        let later = later.entry(header.key).or_insert(Later {
            log_start: Offset::MIN,
            truncated_to: Offset::MAX,
            written_below: Offset::MIN,
        });
        match (Truncation::of(header), header.kind) {
            (Some(truncation), _) => {
                let to = match truncation {
                    Truncation::Truncate { to, .. } => to,
                    Truncation::Restart { .. } => Offset::MIN,
                };
                later.truncated_to = to.min(later.truncated_to);
                later.written_below = to.min(later.written_below);
            }
            (None, RecordKind::LogStart) => later.log_start = header.base_offset.max(later.log_start),
            (None, kind) => {
                if kind == RecordKind::PendingExtent {
                    let offset = header.base_offset;
                    if offset >= later.truncated_to || copies.contains(&(header.key, offset)) {
                        continue;
                    }
                    if offset < later.written_below || header.last_offset < later.log_start {
                        header.kind = RecordKind::Extent;
                    } else if !header.segment_position.is_multiple_of(BLOCK)
                        && whole_ends.contains(&(header.key, offset))
                    {
                        overwritten.insert((header.key, offset));
                    }
                } else {
                    if kind == RecordKind::Batch {
                        whole_ends.insert((header.key, header.last_offset + 1));
                    }
                    copies.insert((header.key, header.base_offset));
                }
                later.written_below = header.written_below.max(later.written_below);
            }
        }
        counting.push(record);
    }
    counting.reverse();
    counting
}

async fn open_segment<H: Host>(host: &H, path: &Path) -> Result<Option<H::File>, StorageError> {
    match late_writes::open(host, path, OpenMode::Existing).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some).map_err(StorageError::io("open", path)),
    }
}

/// Whether the block in which an extent ends may have the beginning of another batch.
pub(crate) async fn is_followed<H: Host>(host: &H, logs: &Path, header: &BatchHeader) -> Result<bool, StorageError> {
    let end = header.segment_end();
    let used = end % BLOCK;
    let path = segment_path(logs, &header.key, header.segment_base);
    let Some(segment) = open_segment(host, &path).await?.filter(|_| used > 0) else {
        return Ok(false);
    };
    match segment.read_at(end - used, BLOCK as usize).await {
        Ok(block) => Ok(block.iter().skip(used as usize).any(|byte| *byte != 0)),
        Err(error) if is_unreadable(&error) => Ok(true),
        Err(error) => Err(StorageError::io("read", &path)(error)),
    }
}

/// Whether a batch stands in its segment.
async fn is_written<H: Host>(host: &H, logs: &Path, header: &BatchHeader) -> Result<bool, StorageError> {
    let path = segment_path(logs, &header.key, header.segment_base);
    let Some(segment) = open_segment(host, &path).await? else {
        return Ok(false);
    };
    let start = header.segment_position;
    let end = start.checked_add(HEADER_LEN as u64 + u64::from(header.payload_len));
    let Some(end) = end else {
        return Ok(false);
    };
    let stored = BatchHeader {
        kind: RecordKind::Batch,
        ..*header
    };
    let mut at = start / BLOCK * BLOCK;
    let mut crc = 0;
    while at < end {
        let len = PIECE.min(end - at) as usize;
        let bytes = match segment.read_at(at, len).await {
            Err(error) if is_unreadable(&error) => return Ok(true),
            read => read.map_err(StorageError::io("read", &path))?,
        };
        if bytes.len() < len {
            return Ok(false);
        }
        let bytes = &bytes[start.saturating_sub(at) as usize..];
        let payload = match bytes.split_first_chunk::<HEADER_LEN>() {
            Some((head, payload)) if at <= start => {
                if BatchHeader::decode(head) != Ok(stored) {
                    return Ok(false);
                }
                payload
            }
            _ => bytes,
        };
        crc = crc32c::crc32c_append(crc, payload);
        at += len as u64;
    }
    Ok(crc == header.payload_crc)
}
