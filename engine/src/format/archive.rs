//! Files that hold one rkyv archive: header block, then
//! `length u64 | crc u32 | zero u32 | archive`, in whole blocks.

use std::{io, path::Path};

use bytes::BytesMut;
use rkyv::{Serialize, api::high::HighSerializer, rancor, ser::allocator::ArenaHandle, util::AlignedVec};

use crate::{
    device::{Lane, Share},
    error::StorageError,
    format::layout::{BLOCK, FileHeader, FileKind, Format},
    host::{Host, HostFile, OpenMode, aligned},
    late_writes,
    types::align_up,
};

/// Bytes before the archive, behind the header block.
const PREFIX: usize = 16;

/// A serialized value.
pub(crate) struct Packed {
    bytes: AlignedVec,
    crc: u32,
    format: Format,
}

impl Packed {
    /// Serializes a value.
    ///
    /// # Panics
    /// If that fails: it does not for the types that are stored here.
    pub(crate) fn new(
        value: &impl for<'a> Serialize<HighSerializer<AlignedVec, ArenaHandle<'a>, rancor::Error>>,
    ) -> Self {
        let bytes = rkyv::to_bytes::<rancor::Error>(value).expect("serialising into memory does not fail");
        let crc = crc32c::crc32c(&bytes);
        let format = Format::FIRST;
        Self { bytes, crc, format }
    }

    /// States that the value is of a later format than the first.
    pub(crate) fn of_format(self, format: Format) -> Self {
        Self { format, ..self }
    }
}

/// Writes an archive's file, and flushes it.
///
/// # Errors
/// Any failure of the disk.
pub(crate) async fn store<H: Host>(
    host: &H,
    share: Share<'_>,
    path: &Path,
    header: FileHeader,
    archive: &Packed,
) -> Result<(), StorageError> {
    let file = write(host, share, path, header, archive).await?;
    let flush = share.piece(host, Lane::Bulk, 0).await;
    flush.run(file.flush()).await.map_err(StorageError::io("flush", path))
}

/// Writes an archive's file, without a flush.
///
/// # Errors
/// Any failure of the disk.
pub(crate) async fn write<H: Host>(
    host: &H,
    share: Share<'_>,
    path: &Path,
    header: FileHeader,
    archive: &Packed,
) -> Result<H::File, StorageError> {
    let file = late_writes::open(host, path, OpenMode::Create)
        .await
        .map_err(StorageError::io("create", path))?;
    let mut front = vec![0; BLOCK as usize + PREFIX];
    header.encode_as(archive.format, &mut front);
    let (len, crc) = front[BLOCK as usize..].split_at_mut(8);
    len.copy_from_slice(&(archive.bytes.len() as u64).to_le_bytes());
    crc[..4].copy_from_slice(&archive.crc.to_le_bytes());
    let end = align_up((front.len() + archive.bytes.len()) as u64, BLOCK) as usize;
    let mut at = 0;
    while at < end {
        let piece = share.piece(host, Lane::Bulk, (end - at) as u64).await;
        let len = piece.bytes as usize;
        let mut buf = host.buffer(len);
        buf.fill(0);
        overlap(&mut buf, at, &front, 0);
        overlap(&mut buf, at, &archive.bytes, front.len());
        let written = piece.run(file.write_at(buf, at as u64)).await;
        written.map_err(StorageError::io("write", path))?;
        at += len;
    }
    file.truncate(end as u64)
        .await
        .map_err(StorageError::io("truncate", path))?;
    Ok(file)
}

/// Copies the overlap of `part`, which begins at byte `start` of the file, and `piece`, which
/// begins at byte `at`.
fn overlap(piece: &mut [u8], at: usize, part: &[u8], start: usize) {
    let from = at.max(start);
    let to = (at + piece.len()).min(start + part.len());
    if from < to {
        piece[from - at..to - at].copy_from_slice(&part[from - start..to - start]);
    }
}

/// The first `len` bytes of a file; fewer if it has become shorter.
async fn read<H: Host>(host: &H, share: Share<'_>, file: &H::File, len: u64) -> io::Result<BytesMut> {
    let end = align_up(len, BLOCK);
    let mut bytes = aligned(end as usize);
    let mut at = 0;
    while at < end && bytes.len() as u64 == at {
        let piece = share.piece(host, Lane::Read, end - at).await;
        let reading = file.read_behind(bytes, at, piece.bytes as usize);
        at += piece.bytes;
        bytes = piece.run(reading).await?;
    }
    bytes.truncate(len as usize);
    Ok(bytes)
}

/// Reads an archive's file, and returns the version of its format with it; `None` if it is not there.
///
/// # Errors
/// [`StorageError::Corrupt`] if length or checksum fail, [`StorageError::Incompatible`] for another
/// format.
pub(crate) async fn load<H: Host>(
    host: &H,
    share: Share<'_>,
    path: &Path,
    kind: FileKind,
) -> Result<Option<(u16, AlignedVec)>, StorageError> {
    let file = match late_writes::open(host, path, OpenMode::Existing).await {
        Ok(file) => file,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(StorageError::io("open", path)(e)),
    };
    let len = file.size().await.map_err(StorageError::io("stat", path))?;
    let bytes = read(host, share, &file, len)
        .await
        .map_err(StorageError::io("read", path))?;
    let (_, format) = FileHeader::decode_with_format(&bytes, kind, path)?;
    let corrupt = |reason: &str| StorageError::Corrupt {
        path: path.to_owned(),
        position: BLOCK,
        reason: reason.into(),
    };
    let at = BLOCK as usize;
    let prefix = bytes.get(at..at + PREFIX).ok_or_else(|| corrupt("too short"))?;
    let (len, crc) = prefix.split_at(8);
    let len = u64::from_le_bytes(len.try_into().expect("split at 8"));
    let archive = usize::try_from(len)
        .ok()
        .and_then(|len| bytes.get(at + PREFIX..(at + PREFIX).checked_add(len)?))
        .ok_or_else(|| corrupt("stated length is beyond the file"))?;
    if crc[..4] != crc32c::crc32c(archive).to_le_bytes() {
        return Err(corrupt("checksum"));
    }
    let mut aligned = AlignedVec::new();
    aligned.extend_from_slice(archive);
    Ok(Some((format.version, aligned)))
}
