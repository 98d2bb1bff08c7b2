//! Reads a segment from the disk in small pieces, past all caches, and goes on behind damage.

use std::io::ErrorKind;

use bytes::{Bytes, BytesMut};

use crate::{
    compaction::plan::Closed,
    error::{StorageError, is_unreadable},
    format::{
        batch::{self, Batch, BatchHeader, HEADER_LEN, HeaderError},
        damage::read_around,
        layout::{BLOCK, FileHeader, FileKind},
    },
    host::{Host, HostFile, OpenMode},
    late_writes,
    scrub::patch::Hole,
    segment::{Part, SegmentName},
    shard::{Shard, partition::Partition},
    types::{Offset, align_up},
};

/// Bytes of one read. The journal's next write waits behind it, and other tasks for its checksums.
const PIECE: usize = 64 << 10;

/// The next offsets of a segment.
pub(super) enum Step {
    Batch(Batch),
    Hole(Hole),
}

/// A walk over a segment's offsets below [`Closed::until`], which must all be in its file.
pub(super) struct Walk<'a, H: Host, P> {
    shard: &'a Shard<H>,
    partition: &'a Partition,
    segment: Closed,
    pub name: SegmentName,
    truncations: u64,
    /// Told the bytes of each read. False ends the walk.
    pace: P,
    /// A handle of its own, so that no file in use is closed for it, and a deleted file is noticed.
    file: Option<H::File>,
    /// The last piece that was read, and its position.
    piece: (Bytes, u64),
    /// Byte and first offset of the next batch.
    position: u64,
    offset: Offset,
    /// The first check that failed.
    pub damage: Option<StorageError>,
    /// The file is there, and an open or read has failed. Another walk may find more.
    pub has_failed_io: bool,
}

impl<'a, H: Host, P: AsyncFn(u64) -> bool> Walk<'a, H, P> {
    /// All methods fail with [`StorageError::Truncated`] once the segment may have changed, and
    /// otherwise only for lack of memory or file descriptors. Any other failure is damage.
    pub(super) async fn begin(
        shard: &'a Shard<H>,
        partition: &'a Partition,
        segment: Closed,
        pace: P,
    ) -> Result<Self, StorageError> {
        let mut walk = Self {
            shard,
            partition,
            segment,
            name: partition.name_of(segment.meta.base),
            truncations: partition.truncations(),
            pace,
            file: None,
            piece: (Bytes::new(), 0),
            position: BLOCK,
            offset: segment.meta.base,
            damage: None,
            has_failed_io: false,
        };
        let file = late_writes::open(&shard.0.host, &walk.path(Part::Segment), OpenMode::Existing).await;
        walk.file = walk.checked("open", file)?;
        Ok(walk)
    }

    pub(super) fn path(&self, part: Part) -> std::path::PathBuf {
        self.name.path(self.shard.0.files.logs(), &self.partition.key, part)
    }

    /// Fails if the file may have been shortened, replaced or removed since the walk began.
    pub(super) fn check(&self) -> Result<(), StorageError> {
        let partition = self.partition;
        let is_same = !partition.is_removed()
            && partition.truncations() == self.truncations
            && partition.segment(self.name.base).is_some();
        is_same.then_some(()).ok_or(StorageError::Truncated)
    }

    /// The result of a file operation; `None` if its failure is damage.
    fn checked<T>(&mut self, operation: &'static str, result: std::io::Result<T>) -> Result<Option<T>, StorageError> {
        self.check()?;
        self.has_failed_io |= result.as_ref().is_err_and(|error| error.kind() != ErrorKind::NotFound);
        match result.map_err(|source| StorageError::io(operation, &self.path(Part::Segment))(source)) {
            Ok(value) => Ok(Some(value)),
            Err(error) if error.is_shortage() => Err(error),
            Err(error) => {
                self.damage.get_or_insert(error);
                Ok(None)
            }
        }
    }

    fn note_damage(&mut self, position: u64, reason: &str) {
        if self.damage.is_none() {
            self.damage = Some(StorageError::Corrupt {
                path: self.path(Part::Segment),
                position,
                reason: reason.into(),
            });
        }
    }

    /// The file's bytes from `position` to the end of a piece: at least `len`, unless the file ends.
    async fn bytes(&mut self, position: u64, len: usize) -> Result<Bytes, StorageError> {
        let (held, start) = &self.piece;
        if position < *start || position + len as u64 > start + held.len() as u64 {
            let start = position / BLOCK * BLOCK;
            let Some(file) = &self.file else {
                return Ok(Bytes::new());
            };
            let inner = &self.shard.0;
            let turn = match inner.journal.is_in_use() {
                true => Some(inner.reads.acquire(1).await),
                false => None,
            };
            let wanted = align_up(self.segment.meta.end, BLOCK).saturating_sub(start);
            let wanted = PIECE.min(wanted as usize);
            let mut read = file.read_at(start, wanted).await;
            if read.as_ref().is_err_and(is_unreadable) {
                self.has_failed_io = true;
                read = read_around(file, start, wanted).await;
            }
            drop(turn);
            let bytes = read.as_ref().map_or(0, BytesMut::len);
            if !(self.pace)(bytes as u64).await {
                return Err(StorageError::Truncated);
            }
            self.piece = (self.checked("read", read)?.unwrap_or_default().freeze(), start);
        }
        let (held, start) = &self.piece;
        Ok(held.slice(held.len().min((position - start) as usize)..))
    }

    /// Checks the file's first block, which no reader needs.
    pub(super) async fn check_file_header(&mut self) -> Result<(), StorageError> {
        let key = self.partition.key;
        let expected = FileHeader {
            kind: FileKind::Segment,
            id: key.topic,
            number: key.partition,
            base: self.name.base.0,
        };
        let bytes = self.bytes(0, BLOCK as usize).await?;
        if FileHeader::decode(&bytes, FileKind::Segment, &self.path(Part::Segment)).ok() != Some(expected) {
            self.note_damage(0, "the file header is damaged");
        }
        Ok(())
    }

    /// Leaves out the batches before a position. Their offsets come as a hole.
    pub(super) fn skip_to(&mut self, position: u64) {
        self.position = position;
    }

    /// The next batch or hole; `None` at the end. Without `keeps_payload` a batch's payload is checked
    /// and left out, so that the walk holds one piece however large the batch is.
    pub(super) async fn next(&mut self, keeps_payload: bool) -> Result<Option<Step>, StorageError> {
        if self.offset >= self.segment.until {
            return Ok(None);
        }
        let found = match self.next_header().await? {
            Ok(header) => Some(header),
            Err((position, reason)) => {
                self.note_damage(position, reason);
                self.search_header().await?
            }
        };
        let from = self.offset;
        let Some(header) = found.filter(|header| header.base_offset == from) else {
            self.offset = found.map_or(self.segment.until, |header| header.base_offset);
            self.position = found.map_or(self.position, |header| header.segment_position);
            let offsets = from..self.offset;
            return Ok(Some(Step::Hole(Hole { offsets, header: None })));
        };
        (self.position, self.offset) = (header.segment_end(), header.last_offset + 1);
        Ok(Some(match self.payload(&header, keeps_payload).await? {
            Some(payload) => Step::Batch(Batch { header, payload }),
            None => {
                self.note_damage(header.segment_position, "payload checksum differs");
                let (offsets, header) = (from..self.offset, Some(header));
                Step::Hole(Hole { offsets, header })
            }
        }))
    }

    /// The header that a reader would find next, or the byte and the check at which it would fail.
    async fn next_header(&mut self) -> Result<Result<BatchHeader, (u64, &'static str)>, StorageError> {
        let mut position = self.position;
        while position + HEADER_LEN as u64 <= self.segment.meta.end {
            let bytes = self.bytes(position, HEADER_LEN).await?;
            let reason = match bytes.first_chunk().map(BatchHeader::decode) {
                Some(Ok(header)) if self.belongs(&header, position) && header.base_offset == self.offset => {
                    return Ok(Ok(header));
                }
                Some(Err(HeaderError::Blank)) => {
                    position = align_up(position + 1, BLOCK);
                    continue;
                }
                Some(Ok(_)) => "a batch of another partition, position or offset stands here",
                Some(Err(HeaderError::Damaged)) => "batch header checksum differs, or its block cannot be read",
                None => "the file ends before the log does",
            };
            return Ok(Err((position, reason)));
        }
        Ok(Err((self.position, "the segment ends before its last offset")))
    }

    /// The first sound header behind the last batch. A header names its own partition and position.
    async fn search_header(&mut self) -> Result<Option<BatchHeader>, StorageError> {
        let mut position = self.position;
        while position + HEADER_LEN as u64 <= self.segment.meta.end {
            let bytes = self.bytes(position, HEADER_LEN).await?;
            if bytes.len() < HEADER_LEN {
                break;
            }
            for head in bytes.windows(HEADER_LEN).step_by(batch::BATCH_ALIGN as usize) {
                let head = head.first_chunk().filter(|head| BatchHeader::has_magic(head));
                let header = head.and_then(|head| BatchHeader::decode(head).ok());
                if let Some(header) = header.filter(|header| self.belongs(header, position)) {
                    return Ok(Some(header));
                }
                position += batch::BATCH_ALIGN;
            }
        }
        Ok(None)
    }

    /// Whether a header at `position` is that of one of the batches that are still to come.
    fn belongs(&self, header: &BatchHeader, position: u64) -> bool {
        let Closed { meta, until } = self.segment;
        (header.key, header.segment_base, header.segment_position) == (self.partition.key, meta.base, position)
            && header.base_offset >= self.offset
            && (header.base_offset..until).contains(&header.last_offset)
            && header.segment_end() <= meta.end
    }

    /// `None` if the payload is damaged.
    async fn payload(&mut self, header: &BatchHeader, is_kept: bool) -> Result<Option<Bytes>, StorageError> {
        let mut position = header.segment_position + HEADER_LEN as u64;
        let end = position + u64::from(header.payload_len);
        let (mut crc, mut kept) = (0, BytesMut::new());
        while position < end {
            let mut part = self.bytes(position, 1).await?;
            part.truncate((end - position) as usize);
            if part.is_empty() {
                return Ok(None);
            }
            crc = crc32c::crc32c_append(crc, &part);
            position += part.len() as u64;
            if is_kept {
                kept.reserve((end - position) as usize + part.len());
                kept.extend_from_slice(&part);
            }
        }
        Ok((crc == header.payload_crc).then(|| kept.freeze()))
    }
}
