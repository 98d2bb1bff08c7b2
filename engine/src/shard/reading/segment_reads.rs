//! Reads of segment files, through the read cache, and what happens when they are damaged.
//!
//! Invariant: damage that a read finds stops appends to the partition, unless other replicas can
//! repair the segment.

use std::ops::Range;

use bytes::{Bytes, BytesMut};

use super::{pieces::Pieces, window::Window};
use crate::{
    error::{ReadError, StorageError},
    format::{batch::BatchHeader, layout::BLOCK},
    host::{Host, HostFile},
    segment::{
        Missing, SegmentFileKind, SegmentName,
        cache::{CHUNK, ChunkKey},
        cursor::{Expected, Fault, FaultKind, SegmentCursor},
    },
    shard::{
        Shard,
        partition::{Partition, SegmentSnapshot},
    },
    sync::Permit,
    types::{Offset, PartitionKey, align_up},
};

impl<H: Host> Shard<H> {
    /// The header of the cursor's next batch; `None` at the segment's end.
    pub(super) async fn next_header(
        &self,
        partition: &Partition,
        segment: &SegmentSnapshot,
        cursor: &mut SegmentCursor,
        mut window: Option<&mut Window>,
    ) -> Result<Option<BatchHeader>, ReadError> {
        let corrupt = |fault| self.corrupt(partition, segment, fault);
        while let Some(read) = cursor.next_read().map_err(corrupt)? {
            let len = (read.end - read.start) as usize;
            let bytes = (self.read_bytes(partition, segment, read.start, len, window.as_deref_mut())).await?;
            if let Some(header) = cursor.parse(&bytes).map_err(corrupt)? {
                return Ok(Some(header));
            }
        }
        Ok(None)
    }

    /// Visits the headers of a segment's batches from the one at `position`, whose first offset is
    /// `next`, to the end of the snapshot, or to offset `end`. Batches that may not be in the file
    /// yet come from memory. Fails if offsets are missing: zeroed batches look like padding, and a
    /// truncation may have cut damaged ones off.
    pub(in crate::shard) async fn visit_contiguous(
        &self,
        partition: &Partition,
        segment: &SegmentSnapshot,
        (mut position, mut next): (u64, Offset),
        end: Option<Offset>,
        mut visit: impl FnMut(&BatchHeader),
    ) -> Result<(), ReadError> {
        let (base, until) = (segment.meta.base, segment.meta.end);
        let is_complete = |next: Offset| end.is_some_and(|end| next >= end);
        // During a read, more batches may be written and evicted from memory. The next round reads
        // those.
        loop {
            let in_memory = partition
                .recent
                .borrow()
                .of_segment(base)
                .next()
                .map(|h| h.segment_position);
            let written = in_memory.map_or(until, |first| first.min(until));
            if position >= written {
                break;
            }
            let mut cursor = SegmentCursor::new(
                partition.key,
                &segment.meta.until(written),
                position,
                Expected::At(next),
            );
            while let Some(header) = self.next_header(partition, segment, &mut cursor, None).await? {
                visit(&header);
                cursor.skip(&header);
                next = header.last_offset + 1;
                if is_complete(next) {
                    return Ok(());
                }
            }
            position = written;
        }
        let mut is_contiguous = true;
        for header in partition.recent.borrow().of_segment(base) {
            if (position..until).contains(&header.segment_position) {
                is_contiguous = header.base_offset == next;
                if !is_contiguous {
                    break;
                }
                visit(header);
                (position, next) = (header.segment_end(), header.last_offset + 1);
                if is_complete(next) {
                    break;
                }
            }
        }
        if is_contiguous && end.is_none_or(|end| next >= end) {
            return Ok(());
        }
        if partition.truncations() != segment.truncations {
            return Err(StorageError::Truncated.into());
        }
        let kind = FaultKind::MissingOffset(next);
        Err(self.corrupt(partition, segment, Fault { position, kind }).into())
    }

    /// As [`read_pieces`](Self::read_pieces), in one piece. The bytes of a single chunk are not copied.
    pub(super) async fn read_bytes(
        &self,
        partition: &Partition,
        segment: &SegmentSnapshot,
        position: u64,
        len: usize,
        window: Option<&mut Window>,
    ) -> Result<Bytes, ReadError> {
        let pieces = self.read_pieces(partition, segment, position, len, window).await?;
        Ok(pieces.joined())
    }

    /// Bytes of a segment, `len` of them. Fails with [`StorageError::Truncated`] if the snapshot is out of date: the
    /// bytes may be another generation's. Without a `window`, whole chunks are read into the cache.
    pub(super) async fn read_pieces(
        &self,
        partition: &Partition,
        segment: &SegmentSnapshot,
        position: u64,
        len: usize,
        mut window: Option<&mut Window>,
    ) -> Result<Pieces, ReadError> {
        let mut pieces = Pieces::default();
        let end = position + len as u64;
        let _memory = match position % CHUNK + len as u64 > CHUNK {
            true => {
                if let Some(window) = window
                    .as_deref_mut()
                    .filter(|_| !self.0.read_memory.has_room_for_batch(len))
                {
                    window.clear();
                }
                Some(self.0.read_memory.for_batch(len).await)
            }
            false => None,
        };
        let mut at = position;
        while at < end {
            let index = at / CHUNK;
            let chunk_start = index * CHUNK;
            let until = (end.min(chunk_start + CHUNK) - chunk_start) as usize;
            let key = ChunkKey {
                key: partition.key,
                base: segment.meta.base,
                index,
            };
            let uncached = match window.as_deref_mut() {
                Some(window) => (self.read_window(window, (segment, key), at..chunk_start + until as u64)).await,
                None => None,
            };
            let piece = match uncached {
                Some(piece) => Ok(piece),
                None => (self.read_cached(partition, segment, key, (at - chunk_start) as usize..until)).await,
            };
            if partition.truncations() != segment.truncations {
                return Err(StorageError::Truncated.into());
            }
            let piece = piece.inspect_err(|error| {
                if !error.is_shortage() {
                    self.damaged(partition, segment, error);
                }
            })?;
            at += piece.len() as u64;
            pieces.push(piece);
        }
        Ok(pieces)
    }

    /// Bytes of a chunk, through the cache.
    async fn read_cached(
        &self,
        partition: &Partition,
        segment: &SegmentSnapshot,
        key: ChunkKey,
        bytes: Range<usize>,
    ) -> Result<Bytes, StorageError> {
        match self.load_chunk(key, bytes.end, None).await {
            Ok(chunk) if chunk.len() < bytes.end => {
                let (position, kind) = (key.index * CHUNK + chunk.len() as u64, FaultKind::FileTooShort);
                Err(self.corrupt(partition, segment, Fault { position, kind }))
            }
            Ok(chunk) => Ok(chunk.slice(bytes)),
            // What was asked for may not be in the block that cannot be read.
            Err(error) if error.is_unreadable() => {
                self.damaged(partition, segment, &error);
                self.read_blocks(key, bytes.start, bytes.end).await
            }
            Err(error) => Err(error),
        }
    }

    /// A chunk with at least its first `until` bytes, unless the file ends before. Waits for memory
    /// if it has to be read and the caller has none.
    pub(super) async fn load_chunk(
        &self,
        key: ChunkKey,
        until: usize,
        memory: Option<Permit>,
    ) -> Result<Bytes, StorageError> {
        let read = async move {
            let _memory = match memory {
                Some(memory) => memory,
                None => self.0.read_memory.for_load().await,
            };
            match self.read_chunk(key, until).await {
                Err(error) if error.is_unreadable() => self.read_sound_start(key, until, error).await,
                read => read,
            }
        };
        self.0.read_cache.load(key, until, read).await
    }

    /// The blocks of a chunk before the first that cannot be read; fails with `error` if they are
    /// fewer than `until` bytes.
    async fn read_sound_start(&self, key: ChunkKey, until: usize, error: StorageError) -> Result<Bytes, StorageError> {
        let file = (self.0.files.get_named(key.key, self.name_of(key), Missing::Refuse)).await?;
        let mut sound = BytesMut::new();
        while sound.len() < CHUNK as usize {
            let turn = self
                .0
                .read_turn(self.0.disk.flow_of(key.key.topic), BLOCK as usize)
                .await;
            let position = key.index * CHUNK + sound.len() as u64;
            match turn.run(BLOCK, file.read_at(position, BLOCK as usize)).await {
                Ok(block) if !block.is_empty() => sound.extend_from_slice(&block),
                _ => break,
            }
        }
        if sound.len() < until {
            Err(error)
        } else {
            Ok(sound.freeze())
        }
    }

    /// The file that a chunk belongs to now. A swap of segments drops all chunks, also those being
    /// read.
    pub(super) fn name_of(&self, chunk: ChunkKey) -> SegmentName {
        let partition = self.partition(&chunk.key);
        partition.map_or(SegmentName::first(chunk.base), |p| p.name_of(chunk.base))
    }

    /// A segment's `len` bytes from `start` on, or fewer if the file ends. The first blocks are `known` already.
    pub(in crate::shard) async fn read_paced(
        &self,
        key: PartitionKey,
        name: SegmentName,
        known: &[u8],
        start: u64,
        len: usize,
    ) -> Result<Bytes, StorageError> {
        let inner = &self.0;
        let file = inner.files.get_named(key, name, Missing::Refuse).await?;
        if known.len() >= len {
            return Ok(Bytes::copy_from_slice(known));
        }
        let mut buffer = inner.host.buffer(len);
        let mut filled = known.len();
        buffer[..filled].copy_from_slice(known);
        while filled < len {
            let turn = inner.read_turn(inner.disk.flow_of(key.topic), len - filled).await;
            let piece = (turn.piece() as usize).min(len - filled);
            let reading = file.read_into(buffer, filled..filled + piece, start + filled as u64);
            let read;
            (buffer, read) = turn
                .run(piece as u64, reading)
                .await
                .map_err(|source| StorageError::Io {
                    operation: "read",
                    path: name.path(inner.files.logs(), &key, SegmentFileKind::Segment),
                    source,
                })?;
            filled += read;
            if read < piece {
                // The rest of the buffer has old bytes, and the cache counts only the length of a chunk.
                return Ok(Bytes::copy_from_slice(&buffer[..filled]));
            }
        }
        Ok(H::File::freeze(buffer))
    }

    /// At least the first `until` bytes of a chunk, but not the room that is allocated behind its segment's end.
    async fn read_chunk(&self, key: ChunkKey, until: usize) -> Result<Bytes, StorageError> {
        let start = key.index * CHUNK;
        let segment = self
            .partition(&key.key)
            .and_then(|partition| partition.segment(key.base));
        let used = segment.map_or(CHUNK, |segment| segment.end.saturating_sub(start));
        let len = align_up(used.clamp(until as u64, CHUNK), BLOCK) as usize;
        self.read_paced(key.key, self.name_of(key), &[], start, len).await
    }

    /// Bytes `[from, until)` of a chunk, from no more blocks than they are in.
    async fn read_blocks(&self, key: ChunkKey, from: usize, until: usize) -> Result<Bytes, StorageError> {
        let (files, name) = (&self.0.files, self.name_of(key));
        let file = files.get_named(key.key, name, Missing::Refuse).await?;
        let first = from / BLOCK as usize * BLOCK as usize;
        let len = align_up(until as u64, BLOCK) as usize - first;
        let path = name.path(files.logs(), &key.key, SegmentFileKind::Segment);
        let turn = self.0.read_turn(self.0.disk.flow_of(key.key.topic), len).await;
        let bytes = turn
            .run(len as u64, file.read_at(key.index * CHUNK + first as u64, len))
            .await;
        let bytes = bytes.map_err(StorageError::io("read", &path))?;
        let found = bytes
            .get(from - first..until - first)
            .ok_or_else(|| StorageError::Corrupt {
                path,
                position: key.index * CHUNK + (first + bytes.len()) as u64,
                reason: FaultKind::FileTooShort.to_string(),
            })?;
        Ok(Bytes::copy_from_slice(found))
    }

    /// Marks the segment that has a fault as [damaged](Self::damaged), and returns the error for
    /// the reader.
    pub(in crate::shard) fn corrupt(
        &self,
        partition: &Partition,
        segment: &SegmentSnapshot,
        fault: Fault,
    ) -> StorageError {
        // A reader goes on to the next segment if the end of the previous one reads as zeros.
        let is_earlier = matches!(fault.kind, FaultKind::MissingOffset(offset) if offset < segment.meta.base);
        let (meta, position) = match partition.segment_before(segment.meta.base) {
            Some(previous) if is_earlier => (previous, previous.end),
            _ => (segment.meta, fault.position),
        };
        let name = partition.name_of(meta.base);
        let error = StorageError::Corrupt {
            path: name.path(self.0.files.logs(), &partition.key, SegmentFileKind::Segment),
            position,
            reason: fault.kind.to_string(),
        };
        self.damaged(partition, &SegmentSnapshot { meta, ..*segment }, &error);
        error
    }

    /// Marks a segment that cannot be read, or is not what was written. Unless a repair will follow, the
    /// partition goes offline: other replicas may be sound, and can lead.
    pub(in crate::shard) fn damaged(&self, partition: &Partition, segment: &SegmentSnapshot, error: &StorageError) {
        // The file of a segment that was removed or truncated changes while it is still being read.
        if partition.is_removed()
            || partition.truncations() != segment.truncations
            || partition.segment(segment.meta.base).is_none()
        {
            return;
        }
        let name = partition.name_of(segment.meta.base);
        self.mark_damaged(partition, name, error, |mark| mark.has_failed_reads = true);
        partition.read_failed_at.set(Some(self.0.host.uptime()));
        if self.0.damage.are_repaired.get() && partition.is_replicated() {
            return;
        }
        if partition.check_healthy().is_ok() {
            tracing::error!(
                partition = %partition.key,
                %error,
                "stored records are damaged: the partition is offline for appends, sound records can still be read; \
                 `millrace log export` saves them from the stopped broker's folder"
            );
        }
        partition.take_offline(&error.to_string());
    }
}
