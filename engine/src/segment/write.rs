//! Writes batches to segment files in whole blocks.
//!
//! Invariants:
//!
//! - A disk block that holds acknowledged bytes is never rewritten, so a torn write cannot damage
//!   them.
//! - Writes to a file never overlap.

use std::{io, path::Path};

use super::pace::{Pace, Writer};
use crate::{
    device::{DeviceUser, Flow, Lane, PIECE_MIN},
    error::StorageError,
    format::{
        batch::Batch,
        layout::{BLOCK, FileHeader, FileKind},
    },
    host::{Host, HostFile},
    stream,
    types::align_up,
};

/// Writes a [run](runs) of batches in whole blocks. The first begins on a block, and no other batch
/// is in the last block. `pace` limits the writes.
///
/// # Errors
/// Any failure of the disk; it is unknown then what was written.
pub async fn write_run<H: Host>(
    host: &H,
    file: &H::File,
    path: &Path,
    run: &[Batch],
    pace: Option<&Pace>,
) -> Result<(), StorageError> {
    let mut writer = pace.map_or_else(Writer::unlimited, Writer::of_write_back);
    write_pieces(host, file, path, run, &mut writer, false).await
}

/// Whether a run fits one write of `piece` bytes, together with the file's header.
pub(crate) fn is_one_write(run: &[Batch], piece: u64) -> bool {
    let ends = run.first().zip(run.last());
    ends.is_some_and(|(first, last)| last.header.segment_end() - first.header.segment_position <= piece - BLOCK)
}

/// As [`write_run`]. If the write `is_durable`, the run is written as one piece.
///
/// # Errors
/// Any failure of the disk. That of a durable write counts as a failed flush of the file.
pub(crate) async fn write_pieces<'a, H: Host>(
    host: &'a H,
    file: &H::File,
    path: &Path,
    run: &[Batch],
    writer: &mut Writer<'a, H>,
    is_durable: bool,
) -> Result<(), StorageError> {
    let (Some(first), Some(last)) = (run.first(), run.last()) else {
        return Ok(());
    };
    let start = first.header.segment_position;
    assert_eq!(start % BLOCK, 0, "{}: a run begins on a block", path.display());
    let end = align_up(last.header.segment_end(), BLOCK);
    // The file's header is written with the first batch.
    let mut at = if start == BLOCK { 0 } else { start };
    let mut next = 0;
    while at < end {
        writer.wait_turn(host, end - at).await;
        let piece_end = if is_durable { end } else { end.min(at + writer.piece()) };
        let mut buf = host.buffer((piece_end - at) as usize);
        if at == 0 {
            FileHeader {
                kind: FileKind::Segment,
                id: first.header.key.topic,
                number: first.header.key.partition,
                base: first.header.segment_base.0,
            }
            .encode(&mut buf);
        }
        let mut filled = if at == 0 { BLOCK as usize } else { 0 };
        while let Some(batch) = run.get(next) {
            let (from, to) = (batch.header.segment_position, batch.header.segment_end());
            if from >= piece_end {
                break;
            }
            let (low, high) = (from.max(at), to.min(piece_end));
            let of_piece = (low - at) as usize..(high - at) as usize;
            let gap = buf.get_mut(filled..of_piece.start);
            gap.unwrap_or_else(|| panic!("{}: batches overlap", path.display()))
                .fill(0);
            filled = of_piece.end;
            batch.encode_part((low - from) as usize, &mut buf[of_piece]);
            if to > piece_end {
                break;
            }
            next += 1;
        }
        buf[filled..].fill(0);
        let write = async {
            if is_durable {
                (file.write_durable_at(buf, at).await).map_err(StorageError::io("write and flush", path))
            } else {
                file.write_at(buf, at).await.map_err(StorageError::io("write", path))
            }
        };
        writer.run(piece_end - at, write).await?;
        at = piece_end;
    }
    Ok(())
}

/// Writes whole blocks at byte `at`, in small pieces.
pub(crate) async fn write_blocks<H: Host>(
    host: &H,
    file: &H::File,
    at: u64,
    blocks: &[u8],
    disk: &DeviceUser,
) -> io::Result<()> {
    for (piece, at) in blocks
        .chunks(PIECE_MIN as usize)
        .zip((at..).step_by(PIECE_MIN as usize))
    {
        let turn = disk.turn(host, Lane::Bulk, Flow::Other, piece.len() as u64).await;
        let mut buf = host.buffer(piece.len());
        stream::copy(&mut buf, piece);
        turn.run(piece.len() as u64, file.write_at(buf, at)).await?;
    }
    Ok(())
}

/// Splits batches of one partition into runs that are adjacent in one segment, but for the rest of a
/// block here and there.
pub fn runs(batches: &[Batch]) -> impl Iterator<Item = &[Batch]> {
    batches.chunk_by(|a, b| {
        let (end, next) = (a.header.segment_end(), b.header.segment_position);
        a.header.segment_base == b.header.segment_base && (end == next || align_up(end, BLOCK) == next)
    })
}
