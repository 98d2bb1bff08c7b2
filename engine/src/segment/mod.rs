//! Segment files: their names, the cache of open ones, writes of whole blocks, their parser
//! ([`cursor`]), their [`index`], and the caches of what was read ([`cache`], [`index_cache`]).

pub mod cache;
pub(crate) mod cursor;
mod file_cache;
pub mod index;
pub(crate) mod index_cache;
mod name;
mod pace;
mod write;

use std::path::{Path, PathBuf};

pub use self::{
    file_cache::{FileCache, Missing, SegmentFile, SharedSegment},
    pace::Pace,
    write::{runs, write_run},
};
pub(crate) use self::{
    name::{SegmentFileKind, SegmentName},
    pace::Writer,
    write::{is_one_write, write_blocks, write_pieces},
};
use crate::types::{Offset, PartitionKey};

/// Folder of a topic's partitions.
#[must_use]
pub fn topic_dir(logs: &Path, key: &PartitionKey) -> PathBuf {
    logs.join(key.topic.simple().to_string())
}

/// Folder of one partition.
#[must_use]
pub fn partition_dir(logs: &Path, key: &PartitionKey) -> PathBuf {
    topic_dir(logs, key).join(key.partition.to_string())
}

/// Path of a segment's file, as it was appended.
#[must_use]
pub fn segment_path(logs: &Path, key: &PartitionKey, base: Offset) -> PathBuf {
    SegmentName::first(base).path(logs, key, SegmentFileKind::Segment)
}

/// Path of that file's index.
#[must_use]
pub fn index_path(logs: &Path, key: &PartitionKey, base: Offset) -> PathBuf {
    SegmentName::first(base).path(logs, key, SegmentFileKind::Index)
}
