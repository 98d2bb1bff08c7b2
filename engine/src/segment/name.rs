//! The names of a segment's files.
//!
//! | file | name |
//! |---|---|
//! | a segment as it was appended, and its index | `{base}.segment`, `{base}.index` |
//! | one that the cleaner has rewritten | `{base}-{generation}.segment`, `{base}-{generation}.index` |
//! | one that the cleaner is still writing | `{base}-{generation}.cleaning` |

use std::path::{Path, PathBuf};

use crate::{
    segment::partition_dir,
    types::{Offset, PartitionKey},
};

/// Identifies one of a partition's segment files.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub(crate) struct SegmentName {
    pub base: Offset,
    /// 0 unless the cleaner wrote the file.
    pub generation: u32,
}

/// What a file of a segment holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SegmentFileKind {
    Segment,
    Index,
    Unfinished,
}

impl SegmentFileKind {
    fn extension(self) -> &'static str {
        match self {
            Self::Segment => "segment",
            Self::Index => "index",
            Self::Unfinished => "cleaning",
        }
    }
}

impl SegmentName {
    /// A segment that was never rewritten.
    pub(crate) const fn first(base: Offset) -> Self {
        Self { base, generation: 0 }
    }

    pub(crate) fn path(self, logs: &Path, key: &PartitionKey, part: SegmentFileKind) -> PathBuf {
        let (base, extension) = (self.base, part.extension());
        partition_dir(logs, key).join(match self.generation {
            0 => format!("{base:020}.{extension}"),
            generation => format!("{base:020}-{generation}.{extension}"),
        })
    }

    /// Parses a file's name. `None` if the file does not belong to a segment.
    pub(crate) fn parse(file: &str) -> Option<(Self, SegmentFileKind)> {
        let (stem, extension) = file.split_once('.')?;
        let mut parts = [
            SegmentFileKind::Segment,
            SegmentFileKind::Index,
            SegmentFileKind::Unfinished,
        ]
        .into_iter();
        let part = parts.find(|part| part.extension() == extension)?;
        let (base, generation) = stem.split_once('-').unwrap_or((stem, "0"));
        let name = Self {
            base: Offset(base.parse().ok()?),
            generation: generation.parse().ok()?,
        };
        Some((name, part))
    }
}
