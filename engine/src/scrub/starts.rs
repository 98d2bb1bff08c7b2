//! Finds where transactions begin in this log, for abort markers whose own header is lost.
//!
//! A transaction begins with its producer's first transactional batch after that producer's previous
//! marker. Too late a start has aborted records served, and too early a one hides committed records.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use crate::{
    format::batch::BatchHeader,
    log::OPEN_TRANSACTIONS_MAX,
    types::{Offset, ProducerId},
};

/// The first offsets of open transactions, from a log's headers in order.
#[derive(Clone, Default)]
pub(crate) struct Starts {
    /// The first batch of each open transaction.
    open: BTreeMap<ProducerId, Offset>,
    /// The offsets from the first to the last header that was not seen.
    unseen: Option<Range<Offset>>,
    /// Producers with a marker after the unseen headers, [`OPEN_TRANSACTIONS_MAX`] at most.
    ended: BTreeSet<ProducerId>,
}

impl Starts {
    pub(crate) fn note(&mut self, header: &BatchHeader) {
        if header.is_marker() {
            self.open.remove(&header.producer_id);
            if self.unseen.is_some() && self.ended.len() < OPEN_TRANSACTIONS_MAX {
                self.ended.insert(header.producer_id);
            }
        } else if header.is_transactional() {
            self.open.entry(header.producer_id).or_insert(header.base_offset);
        }
    }

    /// Notes offsets whose headers are lost, or were not read.
    pub(crate) fn skip(&mut self, offsets: Range<Offset>) {
        let start = self.unseen.as_ref().map_or(offsets.start, |unseen| unseen.start);
        self.unseen = Some(start..offsets.end);
        self.ended.clear();
    }

    /// Where a producer's open transaction begins, from `earliest` on and at most at `latest`. `None` if
    /// that depends on headers from `log_start` on that were not seen.
    pub(crate) fn of(
        &self,
        producer_id: ProducerId,
        earliest: Offset,
        latest: Offset,
        log_start: Offset,
    ) -> Option<Offset> {
        let matters = |unseen: &Range<Offset>| unseen.start.max(earliest).max(log_start) < unseen.end.min(latest);
        if self.unseen.as_ref().is_some_and(matters) && !self.ended.contains(&producer_id) {
            return None;
        }
        let first = self.open.get(&producer_id);
        Some(first.map_or(latest, |first| earliest.max(*first).min(latest)))
    }
}
