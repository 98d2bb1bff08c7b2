//! Reads a segment from the disk in small pieces, past all caches, and goes on behind damage.

use std::io::ErrorKind;

use bytes::{Bytes, BytesMut};

use crate::{
    compaction::plan::ClosedSegment,
    device::Flow,
    error::{StorageError, is_unreadable},
    format::{
        batch::{Batch, BatchHeader, HEADER_LEN},
        damage::read_around,
        layout::{BLOCK, FileHeader, FileKind},
    },
    host::{Host, HostFile, OpenMode},
    late_writes,
    scrub::patch::Hole,
    segment::{
        SegmentFileKind, SegmentName,
        cursor::{Fault, FaultKind, SegmentCursor},
    },
    shard::{Shard, partition::Partition},
    types::{Offset, align_up},
};

/// Bytes of one read. The journal's next write waits behind the read, and other tasks wait for its
/// checksums.
const PIECE: usize = 64 << 10;

/// What a walk finds at the next offsets of a segment.
pub(in crate::shard) enum WalkItem {
    Batch(Batch),
    Hole(Hole),
}

/// A walk over a segment's offsets below [`ClosedSegment::until`], which must all be in its file.
pub(in crate::shard) struct Walk<'a, H: Host, P> {
    shard: &'a Shard<H>,
    partition: &'a Partition,
    segment: ClosedSegment,
    pub name: SegmentName,
    truncations: u64,
    /// Called with the bytes of each read. Returning false ends the walk.
    pace: P,
    /// A handle of its own, so that no file in use is closed for it, and a deleted file is noticed.
    file: Option<H::File>,
    /// The last piece that was read, and its position.
    piece: (Bytes, u64),
    cursor: SegmentCursor,
    /// First offset of the next batch or hole.
    offset: Offset,
    /// The first check that failed.
    pub damage: Option<StorageError>,
    /// The file is there, and an open or read has failed. Another walk may find more.
    pub has_failed_io: bool,
}

impl<'a, H: Host, P: AsyncFn(u64) -> bool> Walk<'a, H, P> {
    /// All methods fail with [`StorageError::Truncated`] once the segment may have changed, and
    /// otherwise only for lack of memory or file descriptors. Any other failure is damage.
    pub(in crate::shard) async fn begin(
        shard: &'a Shard<H>,
        partition: &'a Partition,
        segment: ClosedSegment,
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
            cursor: SegmentCursor::whole(partition.key, &segment.meta, segment.until),
            offset: segment.meta.base,
            damage: None,
            has_failed_io: false,
        };
        let file = late_writes::open(&shard.0.host, &walk.path(SegmentFileKind::Segment), OpenMode::Existing).await;
        walk.file = walk.checked("open", file)?;
        Ok(walk)
    }

    pub(in crate::shard) fn path(&self, part: SegmentFileKind) -> std::path::PathBuf {
        self.name.path(self.shard.0.files.logs(), &self.partition.key, part)
    }

    /// Fails if the file may have been shortened, replaced or removed since the walk began.
    pub(in crate::shard) fn check(&self) -> Result<(), StorageError> {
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
        match result.map_err(|source| StorageError::io(operation, &self.path(SegmentFileKind::Segment))(source)) {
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
                path: self.path(SegmentFileKind::Segment),
                position,
                reason: reason.into(),
            });
        }
    }

    fn note_fault(&mut self, Fault { position, kind }: Fault) {
        match kind {
            // `read_around` fills an unreadable block with bytes that fail this check.
            FaultKind::HeaderChecksum => self.note_damage(position, &format!("{kind}, or its block cannot be read")),
            _ => self.note_damage(position, &kind.to_string()),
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
            let wanted = align_up(self.segment.meta.end, BLOCK).saturating_sub(start);
            let wanted = PIECE.min(wanted as usize);
            let turn = self.shard.0.read_turn(Flow::Other, wanted).await;
            let mut read = turn.run(wanted as u64, file.read_at(start, wanted)).await;
            if read.as_ref().is_err_and(is_unreadable) {
                self.has_failed_io = true;
                // Without bytes, the time of these reads does not count as a queue in the disk.
                let turn = self.shard.0.read_turn(Flow::Other, 0).await;
                read = turn.run(0, read_around(file, start, wanted)).await;
            }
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
    pub(in crate::shard) async fn check_file_header(&mut self) -> Result<(), StorageError> {
        let key = self.partition.key;
        let expected = FileHeader {
            kind: FileKind::Segment,
            id: key.topic,
            number: key.partition,
            base: self.name.base.0,
        };
        let bytes = self.bytes(0, BLOCK as usize).await?;
        if FileHeader::decode(&bytes, FileKind::Segment, &self.path(SegmentFileKind::Segment)).ok() != Some(expected) {
            self.note_damage(0, "the file header is damaged");
        }
        Ok(())
    }

    /// Leaves out the batches before a position. Their offsets come as a hole.
    pub(in crate::shard) fn skip_to(&mut self, position: u64) {
        self.cursor.seek(position);
    }

    /// The next batch or hole; `None` at the end. Without `keeps_payload` a batch's payload is checked
    /// and left out, so that the walk holds one piece however large the batch is.
    pub(in crate::shard) async fn next(&mut self, keeps_payload: bool) -> Result<Option<WalkItem>, StorageError> {
        if self.offset >= self.segment.until {
            return Ok(None);
        }
        let (from, found) = (self.offset, self.next_header().await?);
        let Some(header) = found.filter(|header| header.base_offset == from) else {
            self.offset = found.map_or(self.segment.until, |header| header.base_offset);
            let offsets = from..self.offset;
            return Ok(Some(WalkItem::Hole(Hole { offsets, header: None })));
        };
        self.offset = header.last_offset + 1;
        Ok(Some(match self.payload(&header, keeps_payload).await? {
            Ok(payload) => WalkItem::Batch(Batch { header, payload }),
            Err(fault) => {
                self.note_fault(fault);
                let (offsets, header) = (from..self.offset, Some(header));
                WalkItem::Hole(Hole { offsets, header })
            }
        }))
    }

    /// The next sound header, also behind damage.
    async fn next_header(&mut self) -> Result<Option<BatchHeader>, StorageError> {
        loop {
            let parsed = match self.cursor.next_read() {
                Ok(Some(read)) => {
                    let bytes = self.bytes(read.start, (read.end - read.start) as usize).await?;
                    self.cursor.parse(&bytes)
                }
                Ok(None) => return Ok(None),
                Err(fault) => Err(fault),
            };
            match parsed {
                Ok(Some(header)) => return Ok(Some(header)),
                Ok(None) => {}
                Err(fault) => self.note_fault(fault),
            }
        }
    }

    /// Reads and checks a batch's payload. The result is empty unless it `is_kept`.
    async fn payload(&mut self, header: &BatchHeader, is_kept: bool) -> Result<Result<Bytes, Fault>, StorageError> {
        let (start, len) = (header.segment_position + HEADER_LEN as u64, header.payload_len as usize);
        let (mut read, mut crc, mut kept) = (0, 0, BytesMut::new());
        while read < len {
            let mut part = self.bytes(start + read as u64, 1).await?;
            part.truncate(len - read);
            if part.is_empty() {
                break;
            }
            if is_kept {
                kept.reserve(len - read);
                kept.extend_from_slice(&part);
            }
            crc = crc32c::crc32c_append(crc, &part);
            read += part.len();
        }
        Ok(self.cursor.check_payload_crc(header, read, crc).map(|()| kept.freeze()))
    }
}
