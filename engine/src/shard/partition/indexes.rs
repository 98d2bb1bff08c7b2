//! Indexes of a partition's segments that have no index file yet, or one that lags behind.

use crate::{
    format::{batch::BatchHeader, layout::BLOCK},
    segment::index::SegmentIndex,
    types::Offset,
};

#[derive(Default)]
pub(crate) struct UnstoredIndexes {
    /// Of the segment appended to.
    active: Option<(Offset, SegmentIndex)>,
    /// Up to which position of that segment its index file goes; where appends began if there may
    /// be none.
    stored_end: u64,
    /// Of segments that were closed since.
    closed: Vec<(Offset, SegmentIndex)>,
}

impl UnstoredIndexes {
    /// Notes a batch that was just appended. Where the segment is older than its index, that begins
    /// at `segment_end`.
    pub(crate) fn note(&mut self, header: &BatchHeader, segment_end: Option<u64>) {
        match &mut self.active {
            Some((base, index)) if *base == header.segment_base => index.note(header),
            _ => {
                let mut index = SegmentIndex::new(segment_end.unwrap_or(BLOCK));
                self.stored_end = index.complete_from;
                index.note(header);
                self.closed.extend(self.active.replace((header.segment_base, index)));
            }
        }
    }

    pub(crate) fn get_mut(&mut self, base: Offset) -> Option<&mut SegmentIndex> {
        let mut all = self.active.iter_mut().chain(&mut self.closed);
        all.find(|(b, _)| *b == base).map(|(_, index)| index)
    }

    /// Base offset and index of the segment appended to.
    pub(crate) fn active(&self) -> Option<&(Offset, SegmentIndex)> {
        self.active.as_ref()
    }

    pub(crate) fn stored_end(&self) -> u64 {
        self.stored_end
    }

    /// The active segment's index is about to be stored as far as `end`.
    pub(crate) fn set_stored_end(&mut self, end: u64) {
        self.stored_end = end;
    }

    /// Takes the indexes of closed segments below `base`. One that lacks the front of its segment
    /// stays: the first to ask it has the front looked through.
    pub(crate) fn take_closed_below(&mut self, base: Offset) -> Vec<(Offset, SegmentIndex)> {
        (self.closed)
            .extract_if(.., |(b, index)| *b < base && index.complete_from <= BLOCK)
            .collect()
    }

    /// Forgets a closed segment that was removed.
    pub(crate) fn forget(&mut self, base: Offset) {
        self.closed.retain(|(b, _)| *b != base);
    }

    /// Forgets the segments that a truncation has changed.
    pub(crate) fn retain(&mut self, is_unchanged: impl Fn(Offset) -> bool) {
        self.closed.retain(|(base, _)| is_unchanged(*base));
        self.active.take_if(|(base, _)| !is_unchanged(*base));
    }
}
