//! Decides when a pool grows and shrinks. This module does no I/O.
//!
//! A pool keeps spare memory ahead of its use, in proportion to how fast that grows. Buffers that only replace others,
//! as in a full cache, need none. The pool returns what has been spare beyond that for a whole period.

use super::{
    PAGE_BYTES,
    free_spans::{FreeSpans, SPARE_BYTES_MIN},
    raw::ByteSpan,
};

/// An empty pool that is asked for fewer bytes in a period is idle. The heap has such amounts resident.
const ACTIVE_BYTES_MIN: usize = 256 << 10;

/// Bounds for the spare bytes that a pool keeps.
#[derive(Clone, Copy, Debug)]
pub(super) struct Headroom {
    pub(super) idle_bytes: usize,
    pub(super) bytes_max: usize,
}

pub(super) struct Stock {
    free: FreeSpans,
    headroom: Headroom,
    used_bytes: usize,
    /// The bytes that buffers have asked for in this period.
    asked_bytes: usize,
    /// The least bytes in use in this period.
    used_bytes_min: usize,
    /// The most that the bytes in use have risen in this period.
    grown_bytes: usize,
    /// The least spare bytes in this period.
    spare_bytes_min: usize,
    /// A buffer has found no span since the last page was added.
    has_missed: bool,
}

impl Stock {
    pub(super) fn new(headroom: Headroom) -> Self {
        Self {
            free: FreeSpans::default(),
            headroom,
            used_bytes: 0,
            asked_bytes: 0,
            used_bytes_min: 0,
            grown_bytes: 0,
            spare_bytes_min: 0,
            has_missed: false,
        }
    }

    pub(super) fn used_bytes(&self) -> usize {
        self.used_bytes
    }

    pub(super) fn lend(&mut self, len: usize) -> Option<ByteSpan> {
        let span = self.free.take(len);
        self.asked_bytes += len;
        self.spare_bytes_min = self.spare_bytes_min.min(self.free.spare_bytes());
        match span {
            Some(_) => self.used_bytes += len,
            None => self.has_missed = true,
        }
        self.grown_bytes = self.grown_bytes.max(self.used_bytes - self.used_bytes_min);
        span
    }

    pub(super) fn take_back(&mut self, span: ByteSpan) {
        self.used_bytes -= span.len();
        self.used_bytes_min = self.used_bytes_min.min(self.used_bytes);
        self.free.put(span);
    }

    pub(super) fn wants_page(&self) -> bool {
        self.free.spare_bytes() < self.wanted_spare_bytes() || self.has_missed && !self.is_idle()
    }

    pub(super) fn add_page(&mut self, page: ByteSpan) {
        self.has_missed = false;
        self.free.put(page);
    }

    /// Takes a page that this period has not needed.
    pub(super) fn take_surplus_page(&mut self) -> Option<ByteSpan> {
        let left = self.spare_bytes_min.checked_sub(PAGE_BYTES)?;
        if left < self.wanted_spare_bytes() {
            return None;
        }
        let page = self.free.take_page()?;
        // What lies beside the page may be too short to be spare.
        if self.wants_page() {
            self.free.put(page);
            return None;
        }
        self.spare_bytes_min = left;
        Some(page)
    }

    pub(super) fn begin_period(&mut self) {
        self.asked_bytes = 0;
        self.used_bytes_min = self.used_bytes;
        self.grown_bytes = 0;
        self.has_missed = false;
        self.spare_bytes_min = self.free.spare_bytes();
    }

    fn is_idle(&self) -> bool {
        self.used_bytes == 0 && self.asked_bytes < ACTIVE_BYTES_MIN
    }

    fn wanted_spare_bytes(&self) -> usize {
        if self.is_idle() {
            return self.headroom.idle_bytes;
        }
        let ahead = self.used_bytes.min(self.grown_bytes).min(self.headroom.bytes_max);
        ahead.max(self.headroom.idle_bytes).max(SPARE_BYTES_MIN)
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::VecDeque, iter};

    use super::*;
    use crate::memory::{BLOCK_BYTES, raw::resident_pages};

    fn stock(idle_pages: usize) -> Stock {
        Stock::new(Headroom {
            idle_bytes: idle_pages * PAGE_BYTES,
            bytes_max: 3 * PAGE_BYTES,
        })
    }

    fn grow(stock: &mut Stock, pages: &mut impl Iterator<Item = ByteSpan>) {
        while stock.wants_page() {
            stock.add_page(pages.next().expect("the stock wants few pages"));
        }
    }

    /// Returns the number of pages that the stock gives up.
    fn end_period(stock: &mut Stock) -> usize {
        let count = iter::from_fn(|| stock.take_surplus_page()).count();
        stock.begin_period();
        count
    }

    #[test]
    fn a_stock_grows_ahead_of_its_use_and_shrinks_after_an_idle_period() {
        let mut pages = resident_pages(9);
        let mut stock = stock(1);
        let mut held = Vec::new();
        for _ in 0..12 {
            grow(&mut stock, &mut pages);
            held.push(
                stock
                    .lend(PAGE_BYTES / 2)
                    .expect("the memory is there before it is needed"),
            );
        }
        assert_eq!(stock.free.spare_bytes(), 3 * PAGE_BYTES);
        held.into_iter().for_each(|span| stock.take_back(span));
        assert_eq!(end_period(&mut stock), 0, "this period has needed the pages");
        assert_eq!(end_period(&mut stock), 8);
        assert!(!stock.wants_page());
    }

    #[test]
    fn a_load_that_comes_and_goes_within_each_period_keeps_its_pages() {
        let mut stock = stock(0);
        resident_pages(4).for_each(|page| stock.add_page(page));
        for _ in 0..3 {
            let held: Vec<ByteSpan> = (0..3).map(|_| stock.lend(PAGE_BYTES).expect("a page")).collect();
            held.into_iter().for_each(|span| stock.take_back(span));
            assert_eq!(end_period(&mut stock), 0);
        }
    }

    #[test]
    fn buffers_that_replace_others_need_no_new_pages() {
        let mut stock = stock(1);
        resident_pages(5).for_each(|page| stock.add_page(page));
        let mut held = VecDeque::from_iter((0..8).map(|_| stock.lend(PAGE_BYTES / 2).expect("a span")));
        end_period(&mut stock);
        for _ in 0..100 {
            stock.take_back(held.pop_front().expect("some are held"));
            held.push_back(stock.lend(PAGE_BYTES / 2).expect("a span"));
            assert!(!stock.wants_page());
        }
    }

    #[test]
    fn a_quiet_shard_of_many_maps_nothing() {
        let mut stock = stock(0);
        for _ in 0..100 {
            assert!(stock.lend(BLOCK_BYTES).is_none());
            assert!(!stock.wants_page());
            end_period(&mut stock);
        }
        assert!(stock.lend(ACTIVE_BYTES_MIN).is_none());
        assert!(stock.wants_page());
    }

    #[test]
    fn short_gaps_are_no_headroom() {
        let mut stock = stock(0);
        resident_pages(4).for_each(|page| stock.add_page(page));
        let held: Vec<ByteSpan> = (0..16).map(|_| stock.lend(PAGE_BYTES / 4).expect("a span")).collect();
        held.into_iter().step_by(2).for_each(|span| stock.take_back(span));
        stock.begin_period();
        assert!(stock.wants_page());
        assert_eq!(end_period(&mut stock), 0);
    }
}
