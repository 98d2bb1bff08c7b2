//! What is kept of a walk through batches: the newest records, the matches of a search, or nothing
//! up to a time.

use std::collections::VecDeque;

use memchr::memmem::Finder;

use super::{
    batches::{Item, Sink},
    merge::{Direction, Merge, PAGE_BYTES, Rank},
    messages::{Entry, Place},
    record,
};

/// Refuses the first item at or after a time, ms.
#[derive(Debug)]
pub struct Before(pub i64);

impl Sink for Before {
    fn take(&mut self, item: Item) -> bool {
        item.place.timestamp < self.0
    }
}

/// The last entries of some offsets, for a page that is read backward: a log can only be read forward.
/// It keeps one more than the page holds, so that the page finds its cutoff.
#[derive(Debug)]
pub struct Newest {
    limit: usize,
    cutoff: Option<Rank>,
    entries: VecDeque<Entry>,
    /// The items of the current walk, which follow `entries`. Most are dropped before they get a text.
    items: VecDeque<Item>,
    /// The offset after the last item that was dropped.
    floor: Option<i64>,
}

impl Newest {
    /// For a page as it is now.
    #[must_use]
    pub fn new(page: &Merge) -> Self {
        Self {
            limit: page.limit(),
            cutoff: page.cutoff(),
            entries: VecDeque::new(),
            items: VecDeque::new(),
            floor: None,
        }
    }

    /// Offers the entries to the page. If it wants nothing older of this partition, returns the
    /// offset from which on it was offered everything.
    pub fn offer_to(self, page: &mut Merge) -> Option<i64> {
        for entry in self.entries.into_iter().rev() {
            let first_offset = entry.place.first_offset;
            if !page.offer(entry.place, || entry) {
                return Some(first_offset);
            }
        }
        self.floor
    }

    fn note_dropped(&mut self, place: Place) {
        self.floor = self.floor.max(Some(place.last_offset + 1));
    }
}

impl Sink for Newest {
    fn take(&mut self, item: Item) -> bool {
        if (self.cutoff).is_some_and(|cutoff| Direction::Backward.rank(item.place) >= cutoff) {
            // What precedes it in the log ranks even higher.
            self.entries.clear();
            self.items.clear();
            self.note_dropped(item.place);
            return true;
        }
        if self.items.len() > self.limit {
            // The later items fill the page, so `finish` drops the earlier entries, too.
            let dropped = self.items.pop_front().expect("there are items");
            self.note_dropped(dropped.place);
        }
        self.items.push_back(item);
        true
    }

    fn finish(&mut self) {
        let (mut items, mut entries) = (std::mem::take(&mut self.items), std::mem::take(&mut self.entries));
        let mut bytes = 0;
        while self.entries.len() <= self.limit
            && (bytes <= PAGE_BYTES || self.entries.len() < 2)
            && let Some(entry) = items.pop_back().map(Entry::from).or_else(|| entries.pop_back())
        {
            bytes += entry.weight();
            self.entries.push_front(entry);
        }
        if let Some(place) = (items.back().map(|item| item.place)).or(entries.back().map(|entry| entry.place)) {
            self.note_dropped(place);
        }
    }
}

/// The records that contain a text, and the offsets that cannot be searched.
#[derive(Debug)]
pub struct Matches {
    finder: Finder<'static>,
    limit: usize,
    bytes: usize,
    /// In the order in which they were found.
    pub entries: Vec<Entry>,
    /// Records that were searched.
    pub records: u64,
}

impl Matches {
    /// For up to `limit` entries, at least one.
    #[must_use]
    pub fn new(text: &str, limit: usize) -> Self {
        Self {
            finder: Finder::new(text).into_owned(),
            limit: limit.max(1),
            bytes: 0,
            entries: Vec::new(),
            records: 0,
        }
    }

    /// Whether it refuses further items.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.entries.len() >= self.limit || self.bytes >= PAGE_BYTES
    }
}

impl Sink for Matches {
    fn take(&mut self, item: Item) -> bool {
        if self.is_full() {
            return false;
        }
        let mut found = None;
        if let Ok(fields) = &item.fields {
            self.records += 1;
            found = record::find(&self.finder, fields);
            if found.is_none() {
                return true;
            }
        }
        let mut entry = Entry::from(item);
        if let Ok(record) = &mut entry.content {
            record.found = found;
        }
        self.bytes += entry.weight();
        self.entries.push(entry);
        true
    }
}
