//! The parser of segment files, and the definition of their damage. Does no I/O.
//!
//! After its file header, a segment holds batches with contiguous offsets. The rest of a block
//! behind a batch may be *padding*, which is zeros. A batch is sound if:
//!
//! - its header has the right checksum, and names this partition, segment and position;
//! - it ends within the segment;
//! - it has the [expected](Expected) offsets;
//! - its payload has the checksum that its header states.
//!
//! Anything else is a [`Fault`]. A zeroed batch looks like padding, and shows as missing offsets.
//!
//! A reader that stops at the first fault sees what a consumer sees. If the reader continues, the
//! cursor searches for the next sound header, starting at the end of the last batch.

use std::ops::Range;

use crate::{
    format::{
        batch::{BATCH_ALIGN, BatchHeader, HEADER_LEN, HeaderError},
        layout::BLOCK,
    },
    log::SegmentMeta,
    types::{Offset, PartitionKey, align_up},
};

/// The offsets that the next batch must have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Expected {
    /// The batch begins at this offset.
    At(Offset),
    /// The batch begins at or before this offset. An index leads only to a batch near the wanted
    /// one, and offsets that are missing before the wanted one do not concern the reader.
    UpTo(Offset),
    /// The log's state is unknown, so offsets cannot reveal damage. Padding is then checked byte by
    /// byte, and the length of a batch is trusted only if its payload is sound.
    Any,
}

/// A check that failed, and the byte of the file at which it did.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Fault {
    pub position: u64,
    pub kind: FaultKind,
}

/// The ways in which a segment can be damaged.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum FaultKind {
    #[error("batch header checksum differs")]
    HeaderChecksum,
    #[error("payload checksum differs")]
    PayloadChecksum,
    #[error("a batch of another partition or position stands here")]
    Misplaced,
    #[error("a batch reaches beyond the end of its segment")]
    Overrun,
    #[error("offset {0} should stand here and does not")]
    MissingOffset(Offset),
    #[error("zeros where a batch header should stand")]
    ZeroedHeader,
    #[error("the file ends before the log does")]
    FileTooShort,
}

/// A position in a segment, and what must follow there.
///
/// Call order: [`next_read`](Self::next_read) names bytes of the file, and [`parse`](Self::parse)
/// takes them. After a header, call [`check_payload`](Self::check_payload) or [`skip`](Self::skip)
/// to move past its batch. Otherwise the same header comes again.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SegmentCursor {
    key: PartitionKey,
    base: Offset,
    /// Byte after the segment's last batch.
    end: u64,
    /// Offset after the segment's last batch, if the reader needs all batches.
    end_offset: Option<Offset>,
    /// Byte at which the next header is looked for.
    position: u64,
    /// Byte after the last batch. Only what looks like padding lies between it and `position`.
    batch_end: u64,
    expected: Expected,
    is_searching: bool,
}

impl SegmentCursor {
    /// A cursor at byte `position` of a segment, where a batch or padding begins.
    pub(crate) fn new(key: PartitionKey, segment: &SegmentMeta, position: u64, expected: Expected) -> Self {
        Self {
            key,
            base: segment.base,
            end: segment.end,
            end_offset: None,
            position,
            batch_end: position,
            expected,
            is_searching: false,
        }
    }

    /// A cursor over a segment that must hold all offsets from its base offset to `end_offset`.
    pub(crate) fn whole(key: PartitionKey, segment: &SegmentMeta, end_offset: Offset) -> Self {
        Self {
            end_offset: Some(end_offset),
            ..Self::new(key, segment, BLOCK, Expected::At(segment.base))
        }
    }

    /// A cursor over a file of which only the name and the length are known.
    pub(crate) fn for_salvage(key: PartitionKey, base: Offset, file_bytes: u64) -> Self {
        Self {
            key,
            base,
            // A batch is complete without the zeros that align its end.
            end: align_up(file_bytes, BATCH_ALIGN),
            end_offset: None,
            position: BLOCK,
            batch_end: BLOCK,
            expected: Expected::Any,
            is_searching: false,
        }
    }

    /// Byte at which the next header is looked for.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// Whether the cursor has passed the last offset of a [whole](Self::whole) segment.
    #[inline]
    pub(crate) fn is_complete(&self) -> bool {
        matches!((self.expected, self.end_offset), (Expected::At(next), Some(end)) if next >= end)
    }

    /// Moves to byte `position`. The expected offsets stay.
    #[inline]
    pub(crate) fn seek(&mut self, position: u64) {
        (self.position, self.batch_end, self.is_searching) = (position, position, false);
    }

    /// The bytes of the file that [`parse`](Self::parse) needs next; `None` at the segment's end.
    ///
    /// # Errors
    /// A [whole](Self::whole) segment ends before its last offset.
    pub(crate) fn next_read(&mut self) -> Result<Option<Range<u64>>, Fault> {
        if self.is_complete() {
            return Ok(None);
        }
        let header_end = self.position + HEADER_LEN as u64;
        match self.expected {
            Expected::Any if header_end <= self.end => Ok(Some(self.position..header_end.max(self.block_end()))),
            _ if header_end <= self.end => Ok(Some(self.position..header_end)),
            Expected::At(next) if self.end_offset.is_some() && !self.is_searching => {
                Err(self.fail(FaultKind::MissingOffset(next)))
            }
            _ => Ok(None),
        }
    }

    /// Takes the bytes that [`next_read`](Self::next_read) named: fewer only if the file ends, and
    /// any number more. Returns the next batch's header, or `None` if the cursor has moved on
    /// without one.
    ///
    /// # Errors
    /// The bytes are neither padding nor the header of the expected batch.
    pub(crate) fn parse(&mut self, bytes: &[u8]) -> Result<Option<BatchHeader>, Fault> {
        if self.is_searching {
            return Ok(self.search(bytes));
        }
        let kind = match bytes.first_chunk().map(BatchHeader::decode) {
            Some(Ok(header)) => match self.check_place(&header).and(self.check_offsets(&header)) {
                Ok(()) => return Ok(Some(header)),
                Err(kind) => kind,
            },
            Some(Err(HeaderError::Blank)) => {
                let mut padding = bytes.iter().take((self.block_end() - self.position) as usize);
                if self.expected != Expected::Any || padding.all(|byte| *byte == 0) {
                    self.position = self.block_end();
                    return Ok(None);
                }
                FaultKind::ZeroedHeader
            }
            Some(Err(HeaderError::Damaged)) => FaultKind::HeaderChecksum,
            None => FaultKind::FileTooShort,
        };
        Err(self.fail(kind))
    }

    /// Moves past the batch whose header [`parse`](Self::parse) returned, without checking its
    /// payload.
    #[inline]
    pub(crate) fn skip(&mut self, header: &BatchHeader) {
        self.seek(header.segment_end());
        self.expected = match self.expected {
            Expected::Any => Expected::Any,
            Expected::UpTo(wanted) if header.last_offset < wanted => Expected::UpTo(wanted),
            Expected::At(_) | Expected::UpTo(_) => Expected::At(header.last_offset + 1),
        };
    }

    /// Moves past the batch whose header [`parse`](Self::parse) returned, also if it is damaged.
    ///
    /// # Errors
    /// The payload is incomplete, or has another checksum than its header states.
    pub(crate) fn check_payload(&mut self, header: &BatchHeader, payload: &[u8]) -> Result<(), Fault> {
        self.check_payload_crc(header, payload.len(), crc32c::crc32c(payload))
    }

    /// As [`check_payload`](Self::check_payload), for a payload of `len` bytes that was read in
    /// pieces.
    ///
    /// # Errors
    /// The length or the checksum differs from the header's.
    pub(crate) fn check_payload_crc(&mut self, header: &BatchHeader, len: usize, crc: u32) -> Result<(), Fault> {
        self.skip(header);
        if (len, crc) == (header.payload_len as usize, header.payload_crc) {
            return Ok(());
        }
        let (position, kind) = (header.segment_position, FaultKind::PayloadChecksum);
        if self.expected == Expected::Any {
            // The header may be left from a torn write, with later batches in place of its payload.
            self.seek(position + BATCH_ALIGN);
            self.is_searching = true;
        }
        Err(Fault { position, kind })
    }

    /// Shows the next batches with their payloads, and moves past them, while they are wanted, lie whole in `bytes` and
    /// are sound, and until `take` returns false. `bytes` begin at byte `start` of the file. [`parse`](Self::parse) will
    /// tell what is behind them.
    ///
    /// It does what `parse` and [`check_payload`](Self::check_payload) do, without moving each header through their
    /// results, which would take a fifth of the time of a backlog of small batches.
    pub(crate) fn take_whole<'a>(
        &mut self,
        bytes: &'a [u8],
        start: u64,
        is_wanted: impl Fn(&BatchHeader) -> bool,
        mut take: impl FnMut(&BatchHeader, &'a [u8]) -> bool,
    ) {
        if self.is_searching || self.expected == Expected::Any {
            return;
        }
        while !self.is_complete()
            && self.position + HEADER_LEN as u64 <= self.end
            && let Some(at) = self.position.checked_sub(start).and_then(|at| usize::try_from(at).ok())
            && let Some((head, rest)) = bytes.get(at..).and_then(<[u8]>::split_first_chunk)
        {
            match &BatchHeader::decode(head) {
                Err(HeaderError::Blank) => self.position = self.block_end(),
                Ok(header)
                    if self.check_place(header).and(self.check_offsets(header)).is_ok()
                        && is_wanted(header)
                        && let Some(payload) = rest.get(..header.payload_len as usize)
                        && crc32c::crc32c(payload) == header.payload_crc =>
                {
                    self.skip(header);
                    if !take(header, payload) {
                        return;
                    }
                }
                _ => return,
            }
        }
    }

    fn block_end(&self) -> u64 {
        align_up(self.position + 1, BLOCK)
    }

    /// Checks that a header belongs at the cursor's position, and that its batch fits the segment.
    #[inline]
    fn check_place(&self, header: &BatchHeader) -> Result<(), FaultKind> {
        if (header.key, header.segment_base, header.segment_position) != (self.key, self.base, self.position) {
            return Err(FaultKind::Misplaced);
        }
        let offsets = header.base_offset..self.end_offset.unwrap_or(Offset::MAX);
        match header.segment_end() <= self.end && offsets.contains(&header.last_offset) {
            true => Ok(()),
            false => Err(FaultKind::Overrun),
        }
    }

    #[inline]
    fn check_offsets(&self, header: &BatchHeader) -> Result<(), FaultKind> {
        match self.expected {
            Expected::At(next) if header.base_offset != next => Err(FaultKind::MissingOffset(next)),
            Expected::UpTo(wanted) if header.base_offset > wanted => Err(FaultKind::MissingOffset(wanted)),
            _ => Ok(()),
        }
    }

    /// Begins a search at the end of the last batch, because what looked like padding may hold
    /// batches.
    fn fail(&mut self, kind: FaultKind) -> Fault {
        let position = match kind {
            FaultKind::MissingOffset(_) => self.batch_end,
            _ => self.position,
        };
        (self.position, self.is_searching) = (self.batch_end, true);
        Fault { position, kind }
    }

    /// Looks for the header of a batch that is still to come, and gives up the offsets before it.
    fn search(&mut self, bytes: &[u8]) -> Option<BatchHeader> {
        if bytes.len() < HEADER_LEN {
            self.position = self.end;
        }
        for head in bytes.windows(HEADER_LEN).step_by(BATCH_ALIGN as usize) {
            if let Some(head) = head.first_chunk().filter(|head| BatchHeader::has_magic(head))
                && let Ok(header) = BatchHeader::decode(head)
                && self.check_place(&header).is_ok()
                && !matches!(self.expected, Expected::At(next) if header.base_offset < next)
            {
                self.seek(self.position);
                if self.expected != Expected::Any {
                    self.expected = Expected::At(header.base_offset);
                }
                return Some(header);
            }
            self.position += BATCH_ALIGN;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};
    use uuid::Uuid;

    use super::*;
    use crate::format::batch::{Batch, RecordKind};

    const KEY: PartitionKey = PartitionKey {
        topic: Uuid::from_u128(7),
        partition: 3,
    };
    const BASE: Offset = Offset(100);

    struct Segment {
        file: Vec<u8>,
        headers: Vec<BatchHeader>,
        meta: SegmentMeta,
        end_offset: Offset,
    }

    impl Segment {
        /// Each batch is given by its payload's length, its records, and whether it begins a block.
        fn new(batches: &[(usize, i64, bool)]) -> Self {
            let (mut file, mut headers, mut next) = (vec![0; BLOCK as usize], Vec::new(), BASE);
            for &(len, records, begins_block) in batches {
                let position = align_up(file.len() as u64, if begins_block { BLOCK } else { BATCH_ALIGN });
                let payload: bytes::Bytes = (0..len).map(|i| (i % 251) as u8).collect();
                let header = BatchHeader {
                    last_offset: next + (records - 1),
                    payload_len: len as u32,
                    payload_crc: crc32c::crc32c(&payload),
                    segment_base: BASE,
                    segment_position: position,
                    ..BatchHeader::marker(RecordKind::Batch, KEY, next)
                };
                file.resize(header.segment_end() as usize, 0);
                Batch { header, payload }.encode_part(0, &mut file[position as usize..]);
                headers.push(header);
                next += records;
            }
            let meta = SegmentMeta {
                base: BASE,
                end: file.len() as u64,
                max_timestamp: 0,
                max_timestamp_offset: BASE,
                created_ms: 0,
                appended_ms: 0,
            };
            file.resize(align_up(meta.end, BLOCK) as usize, 0);
            Self {
                file,
                headers,
                meta,
                end_offset: next,
            }
        }

        fn cursor(&self) -> SegmentCursor {
            SegmentCursor::whole(KEY, &self.meta, self.end_offset)
        }

        /// The batches whose bytes are unchanged in `damaged`.
        fn intact_in(&self, damaged: &[u8]) -> Vec<BatchHeader> {
            let is_intact = |header: &BatchHeader| {
                let start = header.segment_position as usize;
                let bytes = start..start + HEADER_LEN + header.payload_len as usize;
                damaged.get(bytes.clone()) == self.file.get(bytes)
            };
            self.headers.iter().copied().filter(is_intact).collect()
        }
    }

    /// Reads to the end, `extra` bytes more at a time than the cursor asks for.
    fn read_all(mut cursor: SegmentCursor, file: &[u8], extra: u64) -> Vec<Result<BatchHeader, Fault>> {
        let bytes = |start: u64, end: u64| &file[file.len().min(start as usize)..file.len().min(end as usize)];
        let mut found = Vec::new();
        while let Some(read) = cursor.next_read().transpose() {
            let parsed = read.and_then(|read| cursor.parse(bytes(read.start, read.end + extra)));
            found.extend(parsed.transpose().map(|header| {
                let header = header?;
                let start = header.segment_position + HEADER_LEN as u64;
                cursor.check_payload(&header, bytes(start, start + u64::from(header.payload_len)))?;
                Ok(header)
            }));
            assert!(found.len() < 1_000, "the cursor makes no progress");
        }
        found
    }

    fn sound(found: &[Result<BatchHeader, Fault>]) -> Vec<BatchHeader> {
        found.iter().flatten().copied().collect()
    }

    fn batches() -> impl Strategy<Value = Vec<(usize, i64, bool)>> {
        let len = prop_oneof![0_usize..300, 3_800_usize..4_200, 0_usize..9_000];
        prop::collection::vec((len, 1_i64..4, prop::bool::weighted(0.3)), 1..12)
    }

    /// Applies damage of a kind at the start of a batch, or some bytes behind it.
    fn damage(segment: &Segment, file: &mut Vec<u8>, (kind, batch, behind, len): (u8, usize, usize, usize)) {
        let at = segment.headers[batch % segment.headers.len()].segment_position as usize + behind;
        let (at, end) = (at.min(file.len()), (at + len).min(file.len()));
        match kind {
            0 => file[at..end]
                .iter_mut()
                .take(1)
                .for_each(|byte| *byte ^= 1 << (len % 8)),
            1 => file[at..end].fill(0),
            2 => file[at..end].fill(0xff),
            // A misdirected write puts sound batches at the wrong position.
            3 => file[at..end]
                .iter_mut()
                .zip(&segment.file[BLOCK as usize..])
                .for_each(|(byte, other)| *byte = *other),
            _ => file.truncate(at),
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 1_000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn whole_batches_are_those_that_parsing_finds_before_a_fault_or_the_end_of_the_bytes(
            batches in batches(),
            damages in prop::collection::vec((0_u8..5, 0_usize..12, 0_usize..5_000, 1_usize..9_000), 0..2),
            len in 0_usize..60_000,
            wanted_len in 0_u32..12_000,
        ) {
            let segment = Segment::new(&batches);
            let mut file = segment.file.clone();
            damages.into_iter().for_each(|it| damage(&segment, &mut file, it));
            let at_hand = &file[BLOCK as usize..file.len().min(BLOCK as usize + len)];
            let parsed = read_all(segment.cursor(), &file, 0);
            let is_wanted = |header: &BatchHeader| header.payload_len <= wanted_len;
            let end = |it: &BatchHeader| it.segment_position as usize + HEADER_LEN + it.payload_len as usize;
            let is_taken = |header: &BatchHeader| is_wanted(header) && end(header) <= BLOCK as usize + at_hand.len();
            let expected = Vec::from_iter(parsed.iter().map_while(|found| found.ok().filter(is_taken)));

            let mut cursor = segment.cursor();
            let mut taken = Vec::new();
            cursor.take_whole(at_hand, BLOCK, is_wanted, |header, payload| {
                assert_eq!(crc32c::crc32c(payload), header.payload_crc);
                taken.push(*header);
                true
            });
            prop_assert_eq!(&taken, &expected);
            prop_assert_eq!(&read_all(cursor, &file, 0)[..], &parsed[taken.len()..], "the cursor has stayed");
        }

        #[test]
        fn every_reader_finds_exactly_the_intact_batches(
            batches in batches(),
            damages in prop::collection::vec(
                (0_u8..5, 0_usize..12, prop_oneof![Just(0), 0_usize..5_000], prop_oneof![1_usize..200, 1_usize..9_000]),
                0..4,
            ),
            extra in prop_oneof![Just(0), 0_u64..10_000],
            wanted in 0_i64..36,
        ) {
            let segment = Segment::new(&batches);
            let mut file = segment.file.clone();
            damages.into_iter().for_each(|one| damage(&segment, &mut file, one));
            let intact = segment.intact_in(&file);

            let scrubbed = read_all(segment.cursor(), &file, extra);
            let salvaged = read_all(SegmentCursor::for_salvage(KEY, BASE, file.len() as u64), &file, extra);
            prop_assert_eq!(sound(&scrubbed), &intact[..]);
            prop_assert_eq!(sound(&salvaged), &intact[..]);
            prop_assert!(intact == segment.headers || scrubbed.iter().any(Result::is_err));

            // A fetch stops at the first fault. Until then it gets every batch from the wanted one
            // on.
            let wanted = BASE + wanted % (segment.end_offset - BASE);
            let fetched = read_all(SegmentCursor::new(KEY, &segment.meta, BLOCK, Expected::UpTo(wanted)), &file, extra);
            let is_wanted = |header: &BatchHeader| header.last_offset >= wanted;
            let served: Vec<_> = fetched.iter().map_while(|found| found.ok()).filter(is_wanted).collect();
            let all: Vec<_> = segment.headers.iter().copied().filter(is_wanted).collect();
            prop_assert!(all.starts_with(&served) && served.iter().all(|header| intact.contains(header)));

            if file == segment.file {
                prop_assert_eq!(served, all);
                prop_assert!(scrubbed.iter().chain(&salvaged).chain(&fetched).all(Result::is_ok));
            }
        }
    }

    #[test]
    fn a_header_with_a_valid_checksum_must_also_belong_where_it_is() {
        let segment = Segment::new(&[(10, 2, false); 3]);
        let (second, position) = (segment.headers[1], segment.headers[1].segment_position);
        let check = |change: fn(&mut BatchHeader), kind| {
            let (mut header, mut file) = (second, segment.file.clone());
            change(&mut header);
            header.encode(file[position as usize..].first_chunk_mut().expect("a header"));
            let found = read_all(segment.cursor(), &file, 0);
            assert_eq!(found[1], Err(Fault { position, kind }));
            assert_eq!(sound(&found), [segment.headers[0], segment.headers[2]]);
        };
        check(|header| header.key.partition += 1, FaultKind::Misplaced);
        check(|header| header.segment_base = Offset(0), FaultKind::Misplaced);
        check(|header| header.segment_position += 8, FaultKind::Misplaced);
        check(|header| header.payload_len = u32::MAX, FaultKind::Overrun);
        check(|header| header.last_offset = Offset::MAX, FaultKind::Overrun);
        check(|header| header.base_offset = BASE, FaultKind::MissingOffset(BASE + 2));
    }

    #[test]
    fn a_fetch_is_not_stopped_by_zeroed_batches_before_its_offset() {
        let mut segment = Segment::new(&[(10, 1, true); 3]);
        segment.file[2 * BLOCK as usize..3 * BLOCK as usize].fill(0);
        let fetch = |offset| {
            let cursor = SegmentCursor::new(KEY, &segment.meta, BLOCK, Expected::UpTo(offset));
            read_all(cursor, &segment.file, 0)[1].map_err(|fault| fault.kind)
        };
        assert_eq!(fetch(BASE + 2), Ok(segment.headers[2]));
        assert_eq!(fetch(BASE + 1), Err(FaultKind::MissingOffset(BASE + 1)));
    }

    #[test]
    fn salvage_finds_a_batch_in_place_of_the_payload_of_a_torn_write() {
        let (torn, later) = (Segment::new(&[(9_000, 1, true)]), Segment::new(&[(10, 1, true); 2]));
        let (mut file, block) = (torn.file, 2 * BLOCK as usize..3 * BLOCK as usize);
        file[block.clone()].copy_from_slice(&later.file[block]);
        let found = read_all(SegmentCursor::for_salvage(KEY, BASE, file.len() as u64), &file, 0);
        assert_eq!(sound(&found), [later.headers[1]]);
    }
}
