//! Reads: from the recent batches in memory, else from segments.

use std::{cell::Cell, rc::Rc};

use super::{pieces::FoundBatch, served::Uncopied, window::Window};
use crate::{
    error::ReadError,
    format::{
        batch::{self, Batch, BatchHeader, PayloadFormat},
        layout::BLOCK,
    },
    host::Host,
    kafka_batch::rewrite,
    log::LogState,
    segment::{
        cache::CHUNK,
        cursor::{Expected, Fault, FaultKind, SegmentCursor},
    },
    shard::{
        Shard,
        partition::{Partition, ReadPosition, SegmentSnapshot},
    },
    types::{Offset, PartitionKey},
};

/// Bytes of batches in memory that are shown before other tasks have their turn.
const TURN_BYTES: usize = 512 << 10;

/// Records of one partition, as a Fetch response has them.
#[derive(Debug, Default)]
pub struct Records {
    /// Whole batches, one after the other. The first may begin below the offset asked for.
    pub bytes: Vec<u8>,
    /// First offset of the log.
    pub log_start: Offset,
    /// Offset after the last one visible.
    pub high_watermark: Offset,
    /// Offset after the last batch given.
    pub next_offset: Offset,
}

/// The bytes of payload that a visit takes. A batch that does not fit is not read from the disk.
pub(in crate::shard) struct Room {
    max_bytes: usize,
    /// The first batch fits whatever its size.
    at_least_one: bool,
    /// The visitor keeps this up to date.
    pub taken: Cell<usize>,
}

impl Room {
    pub(in crate::shard) fn new(max_bytes: usize, at_least_one: bool) -> Self {
        Self {
            max_bytes,
            at_least_one,
            taken: Cell::new(0),
        }
    }

    pub(super) fn unlimited() -> Self {
        Self::new(usize::MAX, true)
    }

    /// Nothing tells where a visit without a limit ends, so it reads whole chunks.
    fn is_limited(&self) -> bool {
        self.max_bytes < usize::MAX
    }

    fn left(&self) -> usize {
        self.max_bytes.saturating_sub(self.taken.get())
    }

    fn fits(&self, payload_len: u32) -> bool {
        self.at_least_one && self.taken.get() == 0 || payload_len as usize <= self.left()
    }
}

impl<H: Host> Shard<H> {
    /// Reads whole batches from the one that holds `offset`, up to the high watermark and to
    /// `max_bytes`; with `at_least_one` the first batch is given even if it alone is larger
    /// (KIP-74).
    ///
    /// # Errors
    /// [`ReadError::OffsetOutOfRange`], [`ReadError::UnknownPartition`], or a failure of the disk.
    pub async fn read(
        &self,
        key: PartitionKey,
        offset: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<Records, ReadError> {
        let partition = self.partition(&key).ok_or(ReadError::UnknownPartition(key))?;
        let records = (self.read_below(
            &partition,
            offset,
            LogState::high_watermark,
            (max_bytes, at_least_one),
            None,
        ))
        .await?;
        partition.note_read(records.bytes.len());
        Ok(records)
    }

    /// As [`read`](Self::read), below the offset that `limit` gives when the call begins. It counts
    /// no traffic. Long batches go to `uncopied`, if there is one.
    pub(super) async fn read_below(
        &self,
        partition: &Partition,
        offset: Offset,
        limit: impl FnOnce(&LogState) -> Offset,
        (max_bytes, at_least_one): (usize, bool),
        mut uncopied: Option<&mut Uncopied>,
    ) -> Result<Records, ReadError> {
        let (key, limit) = (partition.key, partition.with_state(limit));
        let mut out = Records::default();
        let expected = partition.bytes_behind_below(offset, limit).readable as usize;
        let mut next = offset;
        let nothing_fits = max_bytes == 0 && !at_least_one;
        let limit = |_: &LogState| if nothing_fits { offset } else { limit };
        let room = Room::new(max_bytes, at_least_one);
        let (mut last_gap, mut has_reserved) = (None, false);
        let mut take = |batch: FoundBatch<'_>| {
            let header = batch.header();
            if header.is_gap() {
                last_gap = Some(*header);
                return true;
            }
            let len = header.payload_len as usize;
            let is_shared = (uncopied.as_deref_mut()).is_some_and(|uncopied| uncopied.take(&batch, &mut out.bytes));
            if !is_shared {
                if !std::mem::replace(&mut has_reserved, true) {
                    // Growing step by step would copy a large response several times.
                    out.bytes
                        .reserve(expected.min(max_bytes).saturating_sub(room.taken.get()));
                }
                batch.write_served(len, &mut out.bytes);
            }
            room.taken.update(|taken| taken + len);
            next = header.last_offset + 1;
            true
        };
        match self.find_below(key, offset, limit, &room, &mut take).await {
            // Damage further on is reported to the read that begins there. The batches before it
            // are sound.
            Err(ReadError::Storage(_)) if next > offset => {}
            other => other?,
        }
        if partition.is_removed() {
            return Err(ReadError::UnknownPartition(key));
        }
        // A reader must get past a gap even if no batch follows it yet, or none that fits.
        if let Some(filler) = last_gap.filter(|_| out.bytes.is_empty()).map(filler_for)
            && room.fits(filler.header.payload_len)
        {
            filler.write_served(&mut out.bytes);
            next = filler.header.last_offset + 1;
        }
        // The size of the batches in segments was estimated, and a response's memory is counted by
        // its length.
        if out.bytes.len() < out.bytes.capacity() / 2 {
            out.bytes.shrink_to_fit();
        }
        let bytes = out.bytes.len() + uncopied.map_or(0, |uncopied| uncopied.bytes());
        self.counters().read_bytes.update(|sum| sum + bytes as u64);
        let state = partition.state.borrow();
        out.log_start = state.log_start();
        out.high_watermark = state.high_watermark();
        out.next_offset = next;
        Ok(out)
    }

    /// Shows whole batches from the one that holds `offset`, below the high watermark, until
    /// `visit` returns false.
    ///
    /// # Errors
    /// As [`read`](Self::read).
    pub async fn visit(
        &self,
        key: PartitionKey,
        offset: Offset,
        mut visit: impl FnMut(&Batch) -> bool,
    ) -> Result<(), ReadError> {
        let mut visit = |batch: &Batch| batch.header.is_gap() || visit(batch);
        self.visit_below(key, offset, LogState::high_watermark, &Room::unlimited(), &mut visit)
            .await
    }

    /// The header of the first batch with records, from the one that holds `offset` up to `until`. Markers and
    /// gaps are passed.
    ///
    /// # Errors
    /// As [`read`](Self::read).
    pub async fn first_header(
        &self,
        key: PartitionKey,
        offset: Offset,
        until: Offset,
    ) -> Result<Option<BatchHeader>, ReadError> {
        let mut found = None;
        let mut look = |batch: FoundBatch<'_>| {
            let header = batch.header();
            // Compaction keeps a producer's last batch, even without records.
            found = (header.format == PayloadFormat::KafkaV2 && header.record_count > 0).then_some(*header);
            found.is_none()
        };
        self.find_below(key, offset, |_| until, &Room::unlimited(), &mut look)
            .await?;
        Ok(found)
    }

    /// As [`visit`](Self::visit), below the offset that `limit` gives when the call begins, and up
    /// to the first batch that does not fit in `room`. It shows gaps, too.
    pub(in crate::shard) async fn visit_below(
        &self,
        key: PartitionKey,
        offset: Offset,
        limit: impl FnOnce(&LogState) -> Offset,
        room: &Room,
        visit: &mut impl FnMut(&Batch) -> bool,
    ) -> Result<(), ReadError> {
        let mut visit = |batch: FoundBatch<'_>| visit(&batch.joined());
        self.find_below(key, offset, limit, room, &mut visit).await
    }

    /// As [`visit_below`](Self::visit_below), without a copy of any payload.
    async fn find_below(
        &self,
        key: PartitionKey,
        offset: Offset,
        limit: impl FnOnce(&LogState) -> Offset,
        room: &Room,
        visit: &mut impl FnMut(FoundBatch<'_>) -> bool,
    ) -> Result<(), ReadError> {
        let partition = self.partition(&key).ok_or(ReadError::UnknownPartition(key))?;
        let limit = {
            let state = partition.state.borrow();
            if offset < state.log_start() || offset > state.log_end() {
                return Err(out_of_range(&state, offset));
            }
            limit(&state)
        };
        // Behind the last batch shown: no batch is shown twice if this has to start over.
        let next = Cell::new(offset);
        let mut visit = |batch: FoundBatch<'_>| {
            next.set(batch.header().last_offset + 1);
            visit(batch)
        };
        let mut truncations = partition.truncations();
        let counters = self.counters();
        loop {
            // A truncation may have moved the log end back.
            let limit = limit.min(partition.state.borrow().log_end());
            if next.get() >= limit {
                return Ok(());
            }
            if partition.is_in_memory(next.get()) {
                counters.memory_reads.set(counters.memory_reads.get() + 1);
                let mut bytes = 0;
                for batch in partition.recent.borrow().batches_from(next.get()) {
                    if batch.header.last_offset >= limit
                        || !room.fits(batch.header.payload_len)
                        || !visit(FoundBatch::Recent(batch))
                    {
                        return Ok(());
                    }
                    bytes += batch.payload.len();
                    if bytes >= TURN_BYTES {
                        break;
                    }
                }
                if bytes < TURN_BYTES {
                    return Ok(());
                }
                self.0.host.yield_now().await;
                continue;
            }
            counters.segment_reads.set(counters.segment_reads.get() + 1);
            let in_memory = partition.recent.borrow().start();
            let until = in_memory.map_or(limit, |start| start.min(limit));
            // In a box, so that a read from memory does not copy the large future of a read from the disk.
            match Box::pin(self.visit_segments(&partition, next.get(), until, room, &mut visit)).await {
                Ok(true) => {}
                Ok(false) => return Ok(()),
                Err(error) => {
                    // The segment may have been removed or cleaned, or the log truncated, while it was read.
                    if partition.is_removed() {
                        return Err(ReadError::UnknownPartition(key));
                    }
                    let state = partition.state.borrow();
                    if next.get() < state.log_start() || next.get() > state.log_end() {
                        return Err(out_of_range(&state, next.get()));
                    }
                    if truncations == partition.truncations() {
                        return Err(error);
                    }
                    truncations = partition.truncations();
                }
            }
        }
    }

    /// Shows the batches of `[offset, until)` from segments. Returns false if `visit` or `room`
    /// ended it.
    async fn visit_segments(
        &self,
        partition: &Rc<Partition>,
        offset: Offset,
        until: Offset,
        room: &Room,
        visit: &mut impl FnMut(FoundBatch<'_>) -> bool,
    ) -> Result<bool, ReadError> {
        let truncations = partition.truncations();
        let known = (partition.take_read_position(offset)).filter(|at| partition.segment(at.base).is_some());
        let began = match known {
            Some(at) if at.payload_len.is_some_and(|len| !room.fits(len)) => {
                partition.keep_read_position(at, truncations);
                return Ok(false);
            }
            Some(at) => at,
            None => self.locate(partition, offset, truncations).await?,
        };
        let (mut next, mut reached) = (offset, began);
        let (mut cursor, mut window) = (None, Window::default());
        if let Some(payload_len) = began.payload_len {
            window.expect_batches(began.position, payload_len, room.left());
        }
        let mut wants_more = true;
        while next < until && wants_more {
            let Some(meta) = partition.segment(reached.base) else {
                // Retention removed it meanwhile, or the cleaner merged it.
                return Err(out_of_range(&partition.state.borrow(), offset));
            };
            let segment = SegmentSnapshot { meta, truncations };
            let begin = || SegmentCursor::new(partition.key, &meta, reached.position, Expected::UpTo(next));
            let in_segment = cursor.get_or_insert_with(begin);
            let through = room.is_limited().then_some(&mut window);
            let Some(header) = self.next_header(partition, &segment, in_segment, through).await? else {
                let Some(following) = partition.segment_after(meta.base) else {
                    let (position, kind) = (reached.position, FaultKind::MissingOffset(next));
                    return Err(self.corrupt(partition, &segment, Fault { position, kind }).into());
                };
                reached = ReadPosition {
                    offset: following.base,
                    base: following.base,
                    position: BLOCK,
                    payload_len: None,
                    ..reached
                };
                (cursor, window) = (None, Window::default());
                continue;
            };
            window.expect_batches(header.segment_position, header.payload_len, room.left());
            if header.last_offset < next {
                in_segment.skip(&header);
                reached.position = header.segment_end();
                continue;
            }
            if !room.fits(header.payload_len) {
                (reached.offset, reached.position) = (next, header.segment_position);
                (reached.payload_len, wants_more) = (Some(header.payload_len), false);
                break;
            }
            let (payload_at, len) = (
                header.segment_position + batch::HEADER_LEN as u64,
                header.payload_len as usize,
            );
            // A share group takes a batch a few records at a time, and would read it from the disk for each.
            let after = header.segment_end()..header.segment_end() + CHUNK;
            let is_read_again = header.base_offset < next && partition.has_read_position(meta.base, &after);
            let through = (room.is_limited() && !is_read_again).then_some(&mut window);
            let payload = self.read_pieces(partition, &segment, payload_at, len, through).await?;
            let checked = in_segment.check_payload_crc(&header, len, payload.crc());
            checked.map_err(|fault| self.corrupt(partition, &segment, fault))?;
            next = header.last_offset + 1;
            (reached.offset, reached.position, reached.payload_len) = (next, header.segment_end(), None);
            wants_more = visit(FoundBatch::Stored {
                header: &header,
                payload,
            });
            // The batches that came with this one need no lookup and no wait. Whatever is unusual is left to the
            // next round: damage, the end of the bytes, a batch that does not fit.
            let Some((bytes, start)) = self.bytes_at_hand(&window, partition.key, meta.base, reached.position) else {
                continue;
            };
            if next >= until || !wants_more {
                break;
            }
            // The position and the length of the last batch, and the room before it.
            let mut last = None;
            let fits = |header: &BatchHeader| room.fits(header.payload_len);
            in_segment.take_whole(&bytes, start, fits, |header, payload| {
                next = header.last_offset + 1;
                (reached.offset, reached.position) = (next, header.segment_end());
                last = Some((header.segment_position, header.payload_len, room.left()));
                let within = &bytes;
                wants_more = visit(FoundBatch::AtHand {
                    header,
                    payload,
                    within,
                });
                next < until && wants_more
            });
            if let Some((position, payload_len, left)) = last {
                window.expect_batches(position, payload_len, left);
            }
        }
        reached.is_sequential = known.is_some();
        let is_kept = partition.keep_read_position(reached, truncations);
        if next >= until {
            self.end_read_ahead(partition, began, reached);
        } else if is_kept && reached.is_sequential && next > offset {
            // Only a reader that has returned once is likely to return again.
            self.read_ahead(partition, began, reached);
        }
        Ok(wants_more)
    }

    /// Where the batch that holds `offset` stands, or a batch not far before it.
    async fn locate(
        &self,
        partition: &Rc<Partition>,
        offset: Offset,
        truncations: u64,
    ) -> Result<ReadPosition, ReadError> {
        let meta = {
            let state = partition.state.borrow();
            let index = (state.segment_index(offset)).ok_or_else(|| out_of_range(&state, offset))?;
            state.segments()[index]
        };
        let position = match offset == meta.base {
            true => BLOCK,
            false => {
                let segment = SegmentSnapshot { meta, truncations };
                self.with_index(partition, &segment, |index| index.position_of(offset))
                    .await?
            }
        };
        Ok(ReadPosition {
            offset,
            base: meta.base,
            position,
            payload_len: None,
            is_sequential: false,
        })
    }
}

/// An empty Kafka batch with the offsets of a gap.
fn filler_for(gap: BatchHeader) -> Batch {
    let payload = rewrite::filler(i32::try_from(gap.last_offset - gap.base_offset).unwrap_or(i32::MAX));
    let header = BatchHeader {
        format: PayloadFormat::KafkaV2,
        payload_len: payload.len() as u32,
        ..gap
    };
    Batch { header, payload }
}

pub(super) fn out_of_range(state: &LogState, offset: Offset) -> ReadError {
    ReadError::OffsetOutOfRange {
        offset,
        log_start: state.log_start(),
        log_end: state.log_end(),
    }
}
