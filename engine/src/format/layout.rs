//! The data folder: its folders, the header that every file begins with, and the block that all
//! formats share.
//!
//! ```text
//! FileHeader, one block (4,096 bytes) at position 0 of every file
//! ┌────────┬────────┬──────────┬─────────┬──────────────┬────────┬───────┬──────────────┐
//! │ magic  │ version│ kind     │ incompat│ identity     │ number │ crc   │ reserved     │
//! │ 8 B    │ u16    │ u16      │ u32     │ 16 + 4 B     │ i64    │ u32   │ zeros …      │
//! └────────┴────────┴──────────┴─────────┴──────────────┴────────┴───────┴──────────────┘
//! ```
//! Each kind of file has its own versions, and all of them stay readable. A file is written in the
//! oldest version that can hold it, and has the bits of only those [`Features`] that it uses, so that
//! older builds can read it until then. A file with an unknown magic, version or feature bit is
//! refused, with an error that names it.

use std::{
    ops::BitOr,
    path::{Path, PathBuf},
};

use uuid::Uuid;

use crate::error::StorageError;
pub use crate::types::BLOCK;

/// First bytes of every file.
pub(crate) const MAGIC: [u8; 8] = *b"MILLRACE";

/// Folder of the journals in a data folder.
#[must_use]
pub fn journal_dir(data: &Path) -> PathBuf {
    data.join("journal")
}

/// Folder of the checkpoints.
#[must_use]
pub fn checkpoint_dir(data: &Path) -> PathBuf {
    data.join("checkpoint")
}

/// Folder of the high watermark checkpoints.
#[must_use]
pub fn high_watermark_dir(data: &Path) -> PathBuf {
    data.join("agreed")
}

/// Folder of the partitions.
#[must_use]
pub fn logs_dir(data: &Path) -> PathBuf {
    data.join("logs")
}

/// All folders of a data folder.
#[must_use]
pub fn folders(data: &Path) -> [PathBuf; 5] {
    [journal_dir, checkpoint_dir, high_watermark_dir, logs_dir, removed_dir].map(|folder| folder(data))
}

/// Folder of files that the file reaper has still to delete.
#[must_use]
pub(crate) fn removed_dir(data: &Path) -> PathBuf {
    data.join("removed")
}

/// The first version of every kind of file. `tests/golden` has a file of each kind and version.
pub(crate) const FORMAT_VERSION: u16 = 1;

/// Features that a build must know to open a file.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Features(u32);

impl Features {
    /// No feature.
    pub const NONE: Self = Self(0);
    /// Transactional batches and their markers.
    pub const TRANSACTIONS: Self = Self(1);
    /// Gaps, batches that lack records, and generations of segments.
    pub const COMPACTION: Self = Self(2);
    /// Acknowledged batches that may be in a memory journal alone.
    pub const MEMORY_JOURNAL: Self = Self(4);
    /// Pending extents that share a block.
    pub const RUNS: Self = Self(8);
    /// The time of each segment's last append.
    pub(crate) const APPEND_TIMES: Self = Self(16);
    /// All that this build knows.
    const KNOWN: Self =
        Self(Self::TRANSACTIONS.0 | Self::COMPACTION.0 | Self::MEMORY_JOURNAL.0 | Self::RUNS.0 | Self::APPEND_TIMES.0);

    /// Whether all of `other` are among these.
    #[must_use]
    pub fn contains(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }
}

impl BitOr for Features {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// The format of one file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Format {
    /// Version of the layout, counted for each [`FileKind`].
    pub version: u16,
    /// The features that the file uses.
    pub features: Features,
}

impl Format {
    /// The format that every build reads.
    pub const FIRST: Self = Self {
        version: FORMAT_VERSION,
        features: Features::NONE,
    };
}

/// Kind of a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u16)]
pub enum FileKind {
    /// A file of a shard's journal.
    Journal = 1,
    /// A segment.
    Segment = 2,
    /// The index of a segment.
    Index = 3,
    /// A checkpoint.
    Checkpoint = 4,
    /// High watermark checkpoints.
    HighWatermarks = 5,
    /// A shard's memory journal, on a tmpfs.
    MemoryJournal = 6,
    /// The note that names a memory journal.
    MemoryNote = 7,
}

impl FileKind {
    /// The latest version of this kind that this build reads.
    #[must_use]
    pub(crate) fn latest_version(self) -> u16 {
        match self {
            Self::Journal | Self::Segment | Self::HighWatermarks | Self::MemoryJournal | Self::MemoryNote => 1,
            Self::Index | Self::Checkpoint => 2,
        }
    }
}

/// The header block at position 0 of every file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FileHeader {
    /// Kind of the file.
    pub kind: FileKind,
    /// Topic id (segment, index), random id of the file (journals), or nil.
    pub id: Uuid,
    /// Partition (segment, index) or shard (all others).
    pub number: u32,
    /// Base offset (segment, index), number of the file (journal), incarnation (checkpoint,
    /// memory journal).
    pub base: i64,
}

impl FileHeader {
    /// Bytes that are used; the rest of the block is zero.
    const LEN: usize = 48;

    /// Writes the whole block at the start of `out`, which is at least [`BLOCK`] long.
    pub fn encode(&self, out: &mut [u8]) {
        self.encode_as(Format::FIRST, out);
    }

    /// As [`encode`](Self::encode), for a file of any format.
    pub fn encode_as(&self, format: Format, out: &mut [u8]) {
        out[Self::LEN..BLOCK as usize].fill(0);
        out[0..8].copy_from_slice(&MAGIC);
        out[8..10].copy_from_slice(&format.version.to_le_bytes());
        out[10..12].copy_from_slice(&(self.kind as u16).to_le_bytes());
        out[12..16].copy_from_slice(&format.features.0.to_le_bytes());
        out[16..32].copy_from_slice(self.id.as_bytes());
        out[32..36].copy_from_slice(&self.number.to_le_bytes());
        out[36..44].copy_from_slice(&self.base.to_le_bytes());
        let crc = crc32c::crc32c(&out[0..44]);
        out[44..Self::LEN].copy_from_slice(&crc.to_le_bytes());
    }

    /// Decodes the block and checks that the file is of this kind.
    ///
    /// # Errors
    /// [`StorageError::Incompatible`] names the magic, version, feature or kind that differs;
    /// [`StorageError::Corrupt`] if the checksum fails.
    pub fn decode(bytes: &[u8], kind: FileKind, path: &Path) -> Result<Self, StorageError> {
        Self::decode_with_format(bytes, kind, path).map(|(header, _)| header)
    }

    /// As [`decode`](Self::decode), and returns the file's format, too.
    ///
    /// # Errors
    /// As [`decode`](Self::decode).
    pub fn decode_with_format(bytes: &[u8], kind: FileKind, path: &Path) -> Result<(Self, Format), StorageError> {
        let incompatible = |reason: String| StorageError::Incompatible {
            path: path.to_owned(),
            reason,
        };
        let head: &[u8; Self::LEN] = bytes
            .first_chunk()
            .ok_or_else(|| incompatible(format!("{} bytes are too few for a file header", bytes.len())))?;
        if head[0..8] != MAGIC {
            return Err(incompatible("not a Millrace file (magic differs)".into()));
        }
        let version = u16::from_le_bytes([head[8], head[9]]);
        let latest = kind.latest_version();
        if !(FORMAT_VERSION..=latest).contains(&version) {
            return Err(incompatible(format!(
                "format version {version}, this build reads up to {latest}; use the release that wrote it"
            )));
        }
        let features = u32::from_le_bytes([head[12], head[13], head[14], head[15]]);
        if features & !Features::KNOWN.0 != 0 {
            return Err(incompatible(format!(
                "feature bits {:#x} are unknown to this build; use the release that wrote it",
                features & !Features::KNOWN.0
            )));
        }
        let crc = u32::from_le_bytes([head[44], head[45], head[46], head[47]]);
        if crc != crc32c::crc32c(&head[0..44]) {
            return Err(StorageError::Corrupt {
                path: path.to_owned(),
                position: 44,
                reason: "file header checksum".into(),
            });
        }
        if u16::from_le_bytes([head[10], head[11]]) != kind as u16 {
            return Err(incompatible(format!("not a {kind:?} file")));
        }
        let mut id = [0; 16];
        id.copy_from_slice(&head[16..32]);
        let mut base = [0; 8];
        base.copy_from_slice(&head[36..44]);
        let header = Self {
            kind,
            id: Uuid::from_bytes(id),
            number: u32::from_le_bytes([head[32], head[33], head[34], head[35]]),
            base: i64::from_le_bytes(base),
        };
        let features = Features(features);
        Ok((header, Format { version, features }))
    }
}
