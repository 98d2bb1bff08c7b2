//! Lays out a cleaned segment: the batches that stay at new positions, and gaps for the others.

use crate::{
    format::{
        batch::{Batch, BatchHeader, HEADER_LEN},
        layout::{BLOCK, Features, FileHeader, FileKind, Format},
    },
    log::SegmentMeta,
    segment::index::SegmentIndex,
    types::{PartitionKey, align_up},
};

/// A segment that is being made.
pub(crate) struct Output {
    pub meta: SegmentMeta,
    pub index: SegmentIndex,
    /// The end of the file, as far as it was not [taken](Self::take_blocks) yet.
    bytes: Vec<u8>,
    /// A gap that the next removed batch may extend.
    gap: Option<BatchHeader>,
}

impl Output {
    /// Begins a segment that takes the place of `first`, and of any that are merged with it.
    pub(crate) fn new(key: PartitionKey, first: &SegmentMeta) -> Self {
        let mut bytes = vec![0; BLOCK as usize];
        let header = FileHeader {
            kind: FileKind::Segment,
            id: key.topic,
            number: key.partition,
            base: first.base.0,
        };
        let features = Features::COMPACTION;
        header.encode_as(
            Format {
                features,
                ..Format::FIRST
            },
            &mut bytes,
        );
        Self {
            meta: SegmentMeta {
                end: BLOCK,
                max_timestamp: i64::MIN,
                max_timestamp_offset: first.base,
                ..*first
            },
            index: SegmentIndex::new(BLOCK),
            bytes,
            gap: None,
        }
    }

    /// Adds the next batch or gap.
    pub(crate) fn push(&mut self, batch: &Batch) {
        let header = &batch.header;
        if !header.is_gap() {
            self.end_gap();
            return self.place(*header, &batch.payload);
        }
        // Followers learn leader epochs from headers, and refuse one that spans more than a batch can.
        let joins = |gap: &&mut BatchHeader| {
            gap.leader_epoch == header.leader_epoch && header.last_offset - gap.base_offset <= i64::from(i32::MAX)
        };
        if let Some(gap) = self.gap.as_mut().filter(joins) {
            gap.last_offset = header.last_offset;
            gap.set_replaced_below(gap.replaced_below().max(header.replaced_below()).unwrap_or_default());
        } else {
            self.end_gap();
            self.gap = Some(*header);
        }
    }

    fn end_gap(&mut self) {
        if let Some(gap) = self.gap.take() {
            self.place(gap, &[]);
        }
    }

    fn place(&mut self, mut header: BatchHeader, payload: &[u8]) {
        (header.segment_base, header.segment_position) = (self.meta.base, self.meta.end);
        self.meta.note(&header);
        self.index.note(&header);
        let end = self.bytes.len() + header.stored_len() as usize;
        let mut head = [0; HEADER_LEN];
        header.encode(&mut head);
        self.bytes.extend_from_slice(&head);
        self.bytes.extend_from_slice(payload);
        self.bytes.resize(end, 0);
    }

    /// Ends the segment, and fills its last block.
    pub(crate) fn finish(&mut self) {
        self.end_gap();
        self.bytes.resize(align_up(self.bytes.len() as u64, BLOCK) as usize, 0);
    }

    /// Takes the whole blocks that follow those taken before.
    pub(crate) fn take_blocks(&mut self) -> Vec<u8> {
        let rest = self.bytes.split_off(self.bytes.len() / BLOCK as usize * BLOCK as usize);
        std::mem::replace(&mut self.bytes, rest)
    }
}
