//! Writes batches to segment files in whole blocks.
//!
//! Invariants:
//!
//! - A disk block that holds acknowledged bytes is never rewritten, so a torn write cannot damage
//!   them.
//! - Writes to a file never overlap.

use std::{cell::Cell, io, path::Path, rc::Rc};

use crate::{
    device::{Device, JournalPlace, Lane, Turn},
    error::StorageError,
    format::{
        batch::Batch,
        layout::{BLOCK, FileHeader, FileKind},
    },
    host::{Host, HostFile},
    stream,
    sync::{Budget, Permit, WaitList},
    types::align_up,
};

/// Bytes of one write.
const PIECE: u64 = 1 << 20;
/// Bytes of one write of write-back: the journal's next write waits in the disk's queue behind at
/// most a few of these.
const PACED_PIECE: u64 = 128 << 10;
/// The same while write-back is slower than appends, while the disk is short of requests, and where
/// the journal is on another disk.
const PACED_PIECE_BEHIND: u64 = 512 << 10;
/// Writes of write-back in flight: the disk has the next one before it has ended the last.
const PACED_PIECES: u64 = 2;

/// Limits the writes of write-back: a few small pieces in flight, and larger ones while it is
/// slower than appends.
pub struct Pace {
    /// Bytes in flight. Those of small pieces count more, so that there are as few of them as of
    /// large ones.
    in_flight: Rc<Budget>,
    is_behind: Cell<bool>,
    is_hurried: Cell<bool>,
    /// Bytes that may be written before the next [`Self::allow`]; `None` for any number. The last piece overdraws them.
    allowed: Cell<Option<i64>>,
    allowed_changed: WaitList,
    device: Device,
}

impl Default for Pace {
    fn default() -> Self {
        Self::on(Device::default())
    }
}

impl Pace {
    pub(crate) fn on(device: Device) -> Self {
        Self {
            in_flight: Budget::new(PACED_PIECES * PACED_PIECE_BEHIND),
            is_behind: Cell::new(false),
            is_hurried: Cell::new(false),
            allowed: Cell::new(None),
            allowed_changed: WaitList::default(),
            device,
        }
    }

    /// Says whether the journal is nearly full. Write-back then waits for no other shard.
    pub(crate) fn set_hurried(&self, is_hurried: bool) {
        self.is_hurried.set(is_hurried);
    }

    /// Waits for the turn on the disk of a write or flush; `None` if it needs no turn.
    pub(crate) async fn turn<H: Host>(pace: Option<&Self>, host: &H) -> Option<Turn<H>> {
        let pace = pace.filter(|pace| !pace.is_hurried.get())?;
        pace.device.beside_journal(host, Lane::WriteBack).await
    }

    /// Says whether write-back is slower than appends.
    pub fn set_behind(&self, is_behind: bool) {
        self.is_behind.set(is_behind);
    }

    /// Allows write-back so many bytes until the next call, or any number. Unused bytes are not saved up.
    pub(crate) fn allow(&self, bytes: Option<i64>) {
        let overdrawn = self.allowed.get().map_or(0, |left| left.min(0));
        self.allowed.set(bytes.map(|bytes| bytes + overdrawn));
        self.allowed_changed.wake_all();
    }

    async fn wait_allowed(&self, bytes: u64) {
        let may_write = || self.allowed.get().is_none_or(|left| left > 0).then_some(());
        self.allowed_changed.wait(may_write).await;
        self.allowed.update(|left| left.map(|left| left - bytes.cast_signed()));
    }

    fn piece(&self) -> u64 {
        let is_apart = self.device.journal_place() == JournalPlace::OtherDisk;
        if self.is_behind.get() || self.device.is_short() || is_apart {
            PACED_PIECE_BEHIND
        } else {
            PACED_PIECE
        }
    }

    async fn enter(&self, bytes: u64) -> Permit {
        self.in_flight
            .acquire(bytes * (PACED_PIECE_BEHIND / self.piece()))
            .await
    }
}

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
    write_pieces(host, file, path, run, pace, false).await
}

/// Whether a run is short enough for one write, together with the file's header.
pub(crate) fn is_one_write(run: &[Batch]) -> bool {
    let ends = run.first().zip(run.last());
    ends.is_some_and(|(first, last)| last.header.segment_end() - first.header.segment_position <= PIECE - BLOCK)
}

/// As [`write_run`], but each write is durable. That pays if the run [is one write](is_one_write).
///
/// # Errors
/// Any failure of the disk, which counts as a failed flush of the file.
pub(crate) async fn write_run_durably<H: Host>(
    host: &H,
    file: &H::File,
    path: &Path,
    run: &[Batch],
) -> Result<(), StorageError> {
    write_pieces(host, file, path, run, None, true).await
}

async fn write_pieces<H: Host>(
    host: &H,
    file: &H::File,
    path: &Path,
    run: &[Batch],
    pace: Option<&Pace>,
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
        let piece_end = (at + pace.map_or(PIECE, Pace::piece)).min(end);
        let _permit = match pace {
            Some(pace) => {
                pace.wait_allowed(piece_end - at).await;
                Some(pace.enter(piece_end - at).await)
            }
            None => None,
        };
        let _turn = Pace::turn(pace, host).await;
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
        match is_durable {
            true => (file.write_durable_at(buf, at).await).map_err(StorageError::io("write and flush", path))?,
            false => file.write_at(buf, at).await.map_err(StorageError::io("write", path))?,
        }
        at = piece_end;
    }
    Ok(())
}

/// Writes whole blocks at byte `at`, in small pieces that `pace` counts with those of write-back.
pub(crate) async fn write_blocks<H: Host>(
    host: &H,
    file: &H::File,
    at: u64,
    blocks: &[u8],
    pace: &Pace,
) -> io::Result<()> {
    for (piece, at) in blocks
        .chunks(PACED_PIECE as usize)
        .zip((at..).step_by(PACED_PIECE as usize))
    {
        let _permit = pace.enter(piece.len() as u64).await;
        let _turn = Pace::turn(Some(pace), host).await;
        let mut buf = host.buffer(piece.len());
        stream::copy(&mut buf, piece);
        file.write_at(buf, at).await?;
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
