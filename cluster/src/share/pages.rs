//! A sorted list of runs of offsets, in pages. A change rewrites only the pages that it touches, and a search skips
//! pages by their summaries. So new jobs cost the same behind a hundred thousand that wait.

use std::{fmt::Debug, ops::Range};

/// Items of a page. Tests use few, so that short histories split and join pages.
const ITEMS_MAX: usize = if cfg!(test) { 8 } else { 256 };
/// A shorter page is rewritten with its neighbour, which bounds the number of pages.
const ITEMS_MIN: usize = ITEMS_MAX / 4;

/// Neighbouring offsets that have something in common.
pub(super) trait Item: Copy + Debug {
    /// What a page keeps about its items.
    type Summary: Debug;

    fn offsets(&self) -> Range<i64>;

    fn summarize(items: &[Self]) -> Self::Summary;
}

/// At least one item.
#[derive(Debug)]
pub(super) struct Page<T: Item> {
    pub(super) items: Box<[T]>,
    pub(super) summary: T::Summary,
}

impl<T: Item> Page<T> {
    fn new(items: Box<[T]>) -> Self {
        let summary = T::summarize(&items);
        Self { items, summary }
    }

    fn offsets(&self) -> Range<i64> {
        self.items[0].offsets().start..self.items[self.items.len() - 1].offsets().end
    }
}

/// Neighbouring pages, and the changes that concern only them.
pub(super) struct Window {
    pub(super) pages: Range<usize>,
    /// Indexes into the ranges that [`Pages::windows`] was given.
    pub(super) changes: Range<usize>,
}

/// The items that take the place of the pages of a [`Window`].
pub(super) struct Rewrite<T> {
    pub(super) pages: Range<usize>,
    pub(super) items: Vec<T>,
}

/// Ascending items that do not overlap.
#[derive(Debug)]
pub(super) struct Pages<T: Item> {
    pages: Vec<Page<T>>,
    len: usize,
}

impl<T: Item> Pages<T> {
    pub(super) fn new(items: Vec<T>) -> Self {
        let mut pages = Self {
            pages: Vec::new(),
            len: 0,
        };
        pages.replace(Rewrite { pages: 0..0, items });
        pages
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn pages(&self) -> &[Page<T>] {
        &self.pages
    }

    /// The pages that have offsets at or after `offset`.
    pub(super) fn pages_from(&self, offset: i64) -> &[Page<T>] {
        &self.pages[self.pages.partition_point(|page| page.offsets().end <= offset)..]
    }

    pub(super) fn first(&self) -> Option<&T> {
        self.pages.first()?.items.first()
    }

    pub(super) fn last(&self) -> Option<&T> {
        self.pages.last()?.items.last()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        items_of(&self.pages)
    }

    /// The items that have offsets at or after `offset`.
    pub(super) fn from(&self, offset: i64) -> impl Iterator<Item = &T> {
        items_of(self.pages_from(offset)).skip_while(move |item| item.offsets().end <= offset)
    }

    /// Groups changes by the pages that have or adjoin their offsets. The ranges' starts must ascend.
    pub(super) fn windows(&self, ranges: impl Iterator<Item = Range<i64>>) -> Vec<Window> {
        let mut windows: Vec<Window> = Vec::new();
        for (index, range) in ranges.enumerate() {
            let pages = self.pages_around(&range);
            match windows.last_mut() {
                Some(last) if pages.start <= last.pages.end => {
                    last.pages.end = last.pages.end.max(pages.end);
                    last.changes.end = index + 1;
                }
                _ => windows.push(Window {
                    pages,
                    changes: index..index + 1,
                }),
            }
        }
        windows
    }

    fn pages_around(&self, range: &Range<i64>) -> Range<usize> {
        let Some(last) = self.pages.len().checked_sub(1) else {
            return 0..0;
        };
        let start = (self.pages.partition_point(|page| page.offsets().end < range.start)).min(last);
        let end = (self.pages.partition_point(|page| page.offsets().start <= range.end)).max(start + 1);
        let is_short = |page: Option<&Page<T>>| page.is_some_and(|page| page.items.len() < ITEMS_MIN);
        start - usize::from(is_short(self.pages[..start].last()))..end + usize::from(is_short(self.pages.get(end)))
    }

    /// Applies ascending rewrites of windows.
    pub(super) fn apply(&mut self, rewrites: Vec<Rewrite<T>>) {
        // From the back, so that the indexes of the others stay valid.
        rewrites.into_iter().rev().for_each(|rewrite| self.replace(rewrite));
        if self.pages.capacity() > 4 * self.pages.len().max(1) {
            self.pages.shrink_to(2 * self.pages.len());
        }
    }

    fn replace(&mut self, Rewrite { pages, items }: Rewrite<T>) {
        self.len += items.len();
        self.len -= self.pages[pages.clone()]
            .iter()
            .map(|page| page.items.len())
            .sum::<usize>();
        match items.len().div_ceil(ITEMS_MAX) {
            0 => drop(self.pages.drain(pages)),
            1 => drop(self.pages.splice(pages, [Page::new(items.into())])),
            count => {
                let parts = items.chunks(items.len().div_ceil(count));
                self.pages.splice(pages, parts.map(|part| Page::new(part.into())));
            }
        }
    }
}

pub(super) fn items_of<T: Item>(pages: &[Page<T>]) -> impl Iterator<Item = &T> {
    pages.iter().flat_map(|page| &page.items)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::{collection, prelude::*};

    use super::*;

    impl Item for i64 {
        type Summary = i64;

        fn offsets(&self) -> Range<i64> {
            *self..self + 1
        }

        fn summarize(items: &[Self]) -> i64 {
            items.iter().sum()
        }
    }

    /// Adds the offsets that are missing, and removes the others.
    fn toggle(pages: &mut Pages<i64>, offsets: &[i64]) -> usize {
        let rewrite = |window: Window| {
            let before = BTreeSet::from_iter(items_of(&pages.pages()[window.pages.clone()]).copied());
            let toggled = BTreeSet::from_iter(offsets[window.changes].iter().copied());
            Rewrite {
                pages: window.pages,
                items: Vec::from_iter(&before ^ &toggled),
            }
        };
        let windows = pages.windows(offsets.iter().map(Item::offsets));
        let rewritten = windows.iter().map(|window| window.pages.len()).sum();
        let rewrites = windows.into_iter().map(rewrite).collect();
        pages.apply(rewrites);
        rewritten
    }

    proptest! {
        #[test]
        fn pages_hold_what_a_set_holds(changes in collection::vec(collection::btree_set(0..300_i64, 0..40), 1..40)) {
            let mut pages = Pages::new(Vec::new());
            let mut expected = BTreeSet::new();
            for change in changes {
                toggle(&mut pages, &Vec::from_iter(change.iter().copied()));
                expected = &expected ^ &change;
                prop_assert!(pages.iter().eq(&expected) && pages.len() == expected.len());
                prop_assert!(pages.from(150).eq(expected.range(150..)));
                let sum: i64 = pages.pages().iter().map(|page| page.summary).sum();
                prop_assert_eq!(sum, expected.iter().sum::<i64>());
            }
        }
    }

    #[test]
    fn changes_at_both_ends_leave_the_pages_between_alone() {
        let mut pages = Pages::new((0..1_000).collect());
        assert_eq!(toggle(&mut pages, &[3, 1_000]), 2);
    }

    #[test]
    fn pages_that_shrink_are_joined() {
        let mut pages = Pages::new((0..8_000).collect());
        for offset in (0..8_000).filter(|offset| offset % 8 != 4) {
            toggle(&mut pages, &[offset]);
        }
        assert_eq!(pages.len(), 1_000);
        assert!(pages.pages().len() <= 1_000 / ITEMS_MIN, "{}", pages.pages().len());
    }
}
