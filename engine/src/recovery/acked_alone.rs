//! Searches a recovered log that is not opened for batches that a leader has acknowledged alone (`acks=1`).

use std::{io, path::Path};

use bytes::BytesMut;

use crate::{
    format::{damage::read_around, layout::BLOCK},
    host::{Host, OpenMode},
    late_writes,
    log::{LogState, SegmentMeta},
    segment::{
        SegmentFileKind, SegmentName,
        cursor::{Expected, SegmentCursor},
        index::SegmentIndex,
    },
    types::Offset,
};

/// Bytes of one read.
const PIECE_BYTES: usize = 256 << 10;

/// Whether the log in the folder `logs` has such a batch at offset `from` or later. Damaged batches and missing files
/// do not count: nothing can be saved of them.
///
/// # Errors
/// A file cannot be opened or read for another reason.
pub async fn is_any_from(host: &impl Host, logs: &Path, log: &LogState, from: Offset) -> io::Result<bool> {
    let from = from.max(log.log_start());
    if from >= log.log_end() {
        return Ok(false);
    }
    for segment in log.segments().iter().skip(log.segment_index(from).unwrap_or(0)) {
        if is_any_in(host, logs, log, segment, from).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn is_any_in(
    host: &impl Host,
    logs: &Path,
    log: &LogState,
    segment: &SegmentMeta,
    from: Offset,
) -> io::Result<bool> {
    let name = SegmentName {
        base: segment.base,
        generation: log.cleaning.generation_of(segment.base),
    };
    let file = match late_writes::open(
        host,
        &name.path(logs, &log.key, SegmentFileKind::Segment),
        OpenMode::Existing,
    )
    .await
    {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        opened => opened?,
    };
    let index = SegmentIndex::load(host, &name.path(logs, &log.key, SegmentFileKind::Index)).await;
    let position = index.map_or(BLOCK, |index| index.position_of(from));
    let mut cursor = SegmentCursor::new(log.key, segment, position, Expected::UpTo(from.max(segment.base)));
    let mut piece = BytesMut::new();
    let mut piece_start = 0;
    while let Ok(Some(wanted)) = cursor.next_read() {
        if wanted.start < piece_start || wanted.end > piece_start + piece.len() as u64 {
            piece_start = wanted.start / BLOCK * BLOCK;
            piece = read_around(&file, piece_start, PIECE_BYTES).await?;
        }
        let bytes = piece.get((wanted.start - piece_start) as usize..).unwrap_or_default();
        if let Ok(Some(header)) = cursor.parse(bytes) {
            if header.is_acked_alone && header.last_offset >= from {
                return Ok(true);
            }
            cursor.skip(&header);
        }
    }
    Ok(false)
}
