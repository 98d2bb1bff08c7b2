//! The sparse index of a segment: finds a position not far before an offset or timestamp. It also
//! lists the transactions that the segment's markers abort.
//!
//! Format 1 is an archive of [`SegmentIndex`] without that list, and its layout never changes. Format 2
//! has the list, too, and is written only if it is not empty.

// A length or count that is stored or sent must not wrap.
#![cfg_attr(not(test), warn(clippy::cast_possible_truncation))]

use std::path::Path;

use rkyv::{Archive, Deserialize, Serialize, rancor, with::Skip};

use crate::{
    device::Share,
    error::StorageError,
    format::{
        archive::{self, Packed},
        batch::BatchHeader,
        layout::{BLOCK, Features, FileHeader, FileKind, Format},
    },
    host::Host,
    log::Aborted,
    types::{Offset, PartitionKey},
};

/// Bytes of segment per entry: a look-up reads at most so many too many.
/// 128 KiB take 0.1 ms to read, and make 8,192 entries (200 KiB) for a segment of 1 GiB.
pub(crate) const INTERVAL: u64 = 128 << 10;

/// An entry: one batch.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct IndexEntry {
    /// Its first offset.
    pub offset: Offset,
    /// Its byte position in the segment.
    pub position: u64,
    /// Largest timestamp of all batches before it in the segment, ms.
    pub max_timestamp_before: i64,
}

/// The index of one segment, its entries in order.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct SegmentIndex {
    /// Batches before this position have no entries: the index was begun after a restart.
    pub complete_from: u64,
    entries: Vec<IndexEntry>,
    max_timestamp: i64,
    /// In the order of their markers.
    #[rkyv(with = Skip)]
    aborted: Vec<Aborted>,
    /// The segment position up to which a cached index was made.
    #[rkyv(with = Skip)]
    pub(crate) made_until: u64,
}

/// The content of a file of format 2.
#[derive(Archive, Serialize, Deserialize)]
struct WithAborted {
    index: SegmentIndex,
    aborted: Vec<Aborted>,
}

impl SegmentIndex {
    /// An index of a segment's batches from `complete_from` on.
    #[must_use]
    pub fn new(complete_from: u64) -> Self {
        Self {
            complete_from,
            entries: Vec::new(),
            max_timestamp: i64::MIN,
            aborted: Vec::new(),
            made_until: 0,
        }
    }

    /// Notes the next batch of the segment.
    pub fn note(&mut self, header: &BatchHeader) {
        if self
            .entries
            .last()
            .is_none_or(|e| header.segment_position >= e.position + INTERVAL)
        {
            self.entries.push(IndexEntry {
                offset: header.base_offset,
                position: header.segment_position,
                max_timestamp_before: self.max_timestamp,
            });
        }
        self.max_timestamp = self.max_timestamp.max(header.max_timestamp);
        if let Some(aborted) = Aborted::by(header) {
            self.aborted.push(aborted);
        }
    }

    /// Forgets the batches at or after `position`. Batches from the last entry's on must be noted
    /// again before later ones.
    pub(crate) fn forget_from(&mut self, position: u64) {
        self.entries
            .truncate(self.entries.partition_point(|e| e.position < position));
        self.max_timestamp = self.entries.last().map_or(i64::MIN, |e| e.max_timestamp_before);
        let noted_again = self.entries.last().map_or(Offset::MIN, |e| e.offset);
        (self.aborted).truncate(self.aborted.partition_point(|a| a.marker < noted_again));
    }

    /// The aborted transactions whose markers are at or after `offset`, in that order.
    #[must_use]
    pub fn aborted_from(&self, offset: Offset) -> &[Aborted] {
        &self.aborted[self.aborted.partition_point(|a| a.marker < offset)..]
    }

    /// The first entry, which is that of the first batch noted.
    pub(crate) fn first(&self) -> Option<&IndexEntry> {
        self.entries.first()
    }

    /// The last entry.
    #[must_use]
    pub fn last(&self) -> Option<&IndexEntry> {
        self.entries.last()
    }

    /// Puts the entries of the batches before [`complete_from`](Self::complete_from) in front.
    pub(crate) fn prepend(&mut self, before: Self) {
        let mut entries = before.entries;
        entries.extend(self.entries.iter().map(|e| IndexEntry {
            max_timestamp_before: e.max_timestamp_before.max(before.max_timestamp),
            ..*e
        }));
        self.entries = entries;
        self.aborted.splice(..0, before.aborted);
        self.complete_from = before.complete_from;
        self.max_timestamp = self.max_timestamp.max(before.max_timestamp);
    }

    /// The last entry at or before the batch that holds `offset`, if there is one.
    #[must_use]
    pub(crate) fn entry_of(&self, offset: Offset) -> Option<&IndexEntry> {
        let i = self.entries.partition_point(|e| e.offset <= offset);
        i.checked_sub(1).map(|i| &self.entries[i])
    }

    /// A position at or before the batch that holds `offset`.
    #[must_use]
    pub fn position_of(&self, offset: Offset) -> u64 {
        self.entry_of(offset).map_or(BLOCK, |e| e.position)
    }

    /// An offset at or before the first batch with a timestamp of at least `timestamp`; `None` for
    /// the segment's first.
    #[must_use]
    pub fn offset_of_time(&self, timestamp: i64) -> Option<Offset> {
        let i = self.entries.partition_point(|e| e.max_timestamp_before < timestamp);
        i.checked_sub(1).map(|i| self.entries[i].offset)
    }

    /// Number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether it has no entry.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Writes a segment's index file, without a flush: if a crash damages the file, the index is
    /// rebuilt from the segment.
    ///
    /// # Errors
    /// Any failure of the disk.
    pub async fn store<H: Host>(
        &self,
        host: &H,
        share: Share<'_>,
        path: &Path,
        key: PartitionKey,
        base: Offset,
    ) -> Result<(), StorageError> {
        let header = FileHeader {
            kind: FileKind::Index,
            id: key.topic,
            number: key.partition,
            base: base.0,
        };
        let packed = if self.aborted.is_empty() {
            Packed::new(self)
        } else {
            let mut index = self.clone();
            let aborted = std::mem::take(&mut index.aborted);
            let features = Features::TRANSACTIONS;
            Packed::new(&WithAborted { index, aborted }).of_format(Format { version: 2, features })
        };
        archive::write(host, share, path, header, &packed).await.map(drop)
    }

    /// Reads a stored index; `None` if there is none or it is damaged.
    pub async fn load<H: Host>(host: &H, path: &Path) -> Option<Self> {
        Self::load_within(host, Share::Whole, path).await
    }

    pub(crate) async fn load_within<H: Host>(host: &H, share: Share<'_>, path: &Path) -> Option<Self> {
        let (version, archive) = archive::load(host, share, path, FileKind::Index).await.ok()??;
        if version == 1 {
            return rkyv::from_bytes::<Self, rancor::Error>(&archive).ok();
        }
        let WithAborted { index, aborted } = rkyv::from_bytes::<_, rancor::Error>(&archive).ok()?;
        Some(Self { aborted, ..index })
    }
}
