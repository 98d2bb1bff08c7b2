//! The free memory of a pool. A buffer takes the shortest span that fits, so that long spans stay whole.
//!
//! Invariant: no free span is empty, or continues another.

use std::collections::{BTreeMap, BTreeSet};

use super::{PAGE_BYTES, raw::ByteSpan};

/// A span from this length on is *spare*: it fits a batch of the default `message.max.bytes`.
pub(super) const SPARE_BYTES_MIN: usize = (1 << 20) + (64 << 10);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SpanKey {
    len: usize,
    address: usize,
}

impl SpanKey {
    fn of(span: &ByteSpan) -> Self {
        Self {
            len: span.len(),
            address: span.address(),
        }
    }

    fn spare_bytes(self) -> usize {
        if self.len >= SPARE_BYTES_MIN { self.len } else { 0 }
    }

    /// The offset of the last whole page.
    fn last_page(self) -> Option<usize> {
        let end = (self.address + self.len) / PAGE_BYTES * PAGE_BYTES;
        end.checked_sub(self.address + PAGE_BYTES)
    }
}

#[derive(Default)]
pub(super) struct FreeSpans {
    by_address: BTreeMap<usize, ByteSpan>,
    by_len: BTreeSet<SpanKey>,
    spare_bytes: usize,
}

impl FreeSpans {
    /// The bytes of all spare spans.
    pub(super) fn spare_bytes(&self) -> usize {
        self.spare_bytes
    }

    pub(super) fn take(&mut self, len: usize) -> Option<ByteSpan> {
        let shortest = self.at_least(len).next()?;
        let mut rest = self.remove(shortest);
        let taken = rest.split_to(len);
        self.insert(rest);
        Some(taken)
    }

    /// Takes a page of which no byte is in use.
    pub(super) fn take_page(&mut self) -> Option<ByteSpan> {
        let key = self.at_least(PAGE_BYTES).rfind(|key| key.last_page().is_some())?;
        let offset = key.last_page()?;
        let mut rest = self.remove(key);
        self.insert(rest.split_to(offset));
        let page = rest.split_to(PAGE_BYTES);
        self.insert(rest);
        Some(page)
    }

    pub(super) fn put(&mut self, mut span: ByteSpan) {
        if let Some(before) = self.before(&span) {
            span = self.remove(before).join(span);
        }
        if let Some(after) = self.after(&span) {
            span = span.join(self.remove(after));
        }
        self.insert(span);
    }

    /// The free span that `span` continues.
    fn before(&self, span: &ByteSpan) -> Option<SpanKey> {
        let (_, before) = self.by_address.range(..span.address()).next_back()?;
        before.precedes(span).then(|| SpanKey::of(before))
    }

    /// The free span that continues `span`.
    fn after(&self, span: &ByteSpan) -> Option<SpanKey> {
        let after = self.by_address.get(&(span.address() + span.len()))?;
        span.precedes(after).then(|| SpanKey::of(after))
    }

    fn at_least(&self, len: usize) -> impl DoubleEndedIterator<Item = SpanKey> {
        self.by_len.range(SpanKey { len, address: 0 }..).copied()
    }

    fn insert(&mut self, span: ByteSpan) {
        let key = SpanKey::of(&span);
        if key.len > 0 {
            debug_assert!(
                self.before(&span).or(self.after(&span)).is_none(),
                "free spans are joined"
            );
            self.spare_bytes += key.spare_bytes();
            self.by_len.insert(key);
            self.by_address.insert(key.address, span);
        }
    }

    fn remove(&mut self, key: SpanKey) -> ByteSpan {
        self.spare_bytes -= key.spare_bytes();
        self.by_len.remove(&key);
        (self.by_address.remove(&key.address)).expect("both indexes have each span")
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, sample::Index};

    use super::*;
    use crate::memory::{BLOCK_BYTES, raw::resident_pages};

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn spans_never_overlap_and_all_come_together_again(steps in vec((0..9, 1..300_usize, any::<Index>()), 0..200)) {
            let mut free = FreeSpans::default();
            resident_pages(3).for_each(|page| free.put(page));
            let mut held: Vec<ByteSpan> = Vec::new();
            for (step, blocks, index) in steps {
                let len = blocks * BLOCK_BYTES;
                if step == 0 {
                    held.extend(free.take_page().inspect(|page| assert_eq!(page.address() % PAGE_BYTES, 0)));
                } else if step < 5 {
                    let fits = free.by_address.values().any(|span| span.len() >= len);
                    let taken = free.take(len);
                    prop_assert_eq!(taken.as_deref().map(<[u8]>::len), fits.then_some(len));
                    held.extend(taken);
                } else if !held.is_empty() {
                    free.put(held.swap_remove(index.index(held.len())));
                }
                let mut all: Vec<&ByteSpan> = held.iter().chain(free.by_address.values()).collect();
                all.sort_by_key(|span| span.address());
                prop_assert!(all.windows(2).all(|pair| pair[0].precedes(pair[1])));
            }
            held.into_iter().for_each(|span| free.put(span));
            prop_assert_eq!(free.spare_bytes(), 3 * PAGE_BYTES);
            prop_assert!(free.take(3 * PAGE_BYTES).is_some());
        }
    }
}
