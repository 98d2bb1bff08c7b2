//! Damage of stored files: how it is reported, and reads that go on behind an unreadable block.

use std::{io, path::PathBuf};

use bytes::BytesMut;

use crate::{
    error::is_unreadable,
    format::layout::BLOCK,
    host::HostFile,
    types::{Offset, PartitionKey},
};

/// Damage that was found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Damage {
    /// Bytes of a file that are damaged.
    Bytes {
        /// The file.
        path: PathBuf,
        /// First byte that fails.
        position: u64,
        /// Which check failed.
        reason: String,
    },
    /// Something without which a broker does not start.
    Missing {
        /// The file or folder.
        path: PathBuf,
        /// What it held, and what to do.
        reason: String,
    },
    /// Offsets that are in no file.
    Offsets {
        /// The partition.
        key: PartitionKey,
        /// First missing offset.
        from: Offset,
        /// Offset after the last missing one.
        until: Offset,
    },
}

impl std::fmt::Display for Damage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Bytes { path, position, reason } => write!(f, "{} at byte {position}: {reason}", path.display()),
            Self::Missing { path, reason } => {
                write!(f, "{} is missing or not complete: {reason}", path.display())
            }
            Self::Offsets { key, from, until } => {
                write!(f, "partition {key}: offsets {from} to {} are lost", *until - 1)
            }
        }
    }
}

/// Reads a file with `0xff` in place of the blocks that the disk cannot read any more: zeros would
/// count as unused. Position and length are in whole blocks.
///
/// # Errors
/// Any other failure of the disk.
pub(crate) async fn read_around<F: HostFile>(file: &F, at: u64, len: usize) -> io::Result<BytesMut> {
    match file.read_at(at, len).await {
        Err(error) if is_unreadable(&error) => {}
        read => return read,
    }
    let mut all = BytesMut::with_capacity(len);
    for block in (at..at + len as u64).step_by(BLOCK as usize) {
        match file.read_at(block, BLOCK as usize).await {
            Err(error) if is_unreadable(&error) => all.extend_from_slice(&[0xff; BLOCK as usize]),
            read => all.extend_from_slice(&read?),
        }
    }
    Ok(all)
}
