//! Sinks, which select what a walk through batches keeps: the newest records, the matches of a
//! search, a description, or nothing up to a time.

use std::{collections::VecDeque, sync::Arc};

use memchr::memmem::Finder;
use millrace_layout::{DESCRIPTION_BYTES_MAX, LayoutId};

use super::{
    batches::{Item, Sink},
    decoding::{DecodedAt, DecodedEntry, Decoding, Searched, Undecoded},
    merge::{Direction, Merge, PAGE_BYTES, Rank},
    messages::{Place, RecordOrGap},
    record::{self, Match},
};

/// Refuses the first item at or after a time, ms.
#[derive(Debug)]
pub struct Before(pub i64);

impl Sink for Before {
    fn take(&mut self, item: Item) -> bool {
        item.place.timestamp < self.0
    }
}

/// Keeps the first description whose hash matches its key, and then refuses further items. Any
/// client that may write to the topic can add others under that key.
#[derive(Debug)]
pub(crate) struct Described {
    pub(crate) key: String,
    pub(crate) text: Option<String>,
}

impl Sink for Described {
    fn take(&mut self, item: Item) -> bool {
        if let Ok(fields) = &item.fields
            && let (Some(key), Some(text), _) = record::split(fields)
            && key == self.key.as_bytes()
            && text.len() <= DESCRIPTION_BYTES_MAX
            && LayoutId::of_text(text).to_string() == self.key
        {
            self.text = String::from_utf8(text.to_vec()).ok();
        }
        self.text.is_none()
    }
}

/// The last entries of some offsets, for a page that is read backward: a log can only be read
/// forward. It keeps one more than the page holds, so that the page finds its cutoff.
#[derive(Debug)]
pub struct Newest {
    limit: usize,
    cutoff: Option<Rank>,
    entries: VecDeque<DecodedEntry>,
    /// The items of the current walk, which follow `entries`. Most are dropped before they get a
    /// text.
    items: VecDeque<Item>,
    /// The offset after the last item that was dropped.
    floor: Option<i64>,
    decoding: Option<Arc<Decoding>>,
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
            decoding: page.decoding.clone(),
        }
    }

    /// Offers the entries to the page. If the page wants nothing older from this partition, returns
    /// the offset from which it was offered all entries.
    pub fn offer_to(self, page: &mut Merge) -> Option<i64> {
        for entry in self.entries.into_iter().rev() {
            let place = entry.entry.place;
            if !page.offer_decoded(place, || entry) {
                return Some(place.first_offset);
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
            // Earlier entries of the log rank even higher.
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
        let decoded = |item| DecodedEntry::of(item, self.decoding.as_deref());
        while self.entries.len() <= self.limit
            && (bytes <= PAGE_BYTES || self.entries.len() < 2)
            && let Some(entry) = items.pop_back().map(decoded).or_else(|| entries.pop_back())
        {
            bytes += entry.weight();
            self.entries.push_front(entry);
        }
        if let Some(place) = (items.back().map(|item| item.place)).or(entries.back().map(|last| last.entry.place)) {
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
    pub entries: Vec<RecordOrGap>,
    /// Records that were searched.
    pub records: u64,
    decoding: Option<Arc<Decoding>>,
    /// The buffer for the JSON of a key or value.
    json: Vec<u8>,
    /// Whether it has refused a record that it cannot decode now.
    is_stopped: bool,
    pub(crate) decoded: Vec<DecodedAt>,
    pub(crate) undecoded: Option<Undecoded>,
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
            decoding: None,
            json: Vec::new(),
            is_stopped: false,
            decoded: Vec::new(),
            undecoded: None,
        }
    }

    pub(crate) fn with_decoding(self, decoding: Option<Arc<Decoding>>) -> Self {
        Self { decoding, ..self }
    }

    /// Whether it refuses further items.
    #[must_use]
    pub(crate) fn is_full(&self) -> bool {
        self.entries.len() >= self.limit || self.bytes >= PAGE_BYTES || self.is_stopped
    }

    /// Searches the JSON of a record. The search stops before a record whose type is not loaded
    /// yet, or once the deadline has passed, so that the next step misses nothing.
    fn find_decoded(&mut self, fields: &[u8]) -> Option<Match> {
        let decoding = self.decoding.as_deref()?;
        let mut parts = decoding.framed(fields).peekable();
        parts.peek()?;
        // Each step searches at least one record.
        let is_late = self.records > 0 && decoding.is_late();
        let searched = (!is_late).then(|| decoding.search(parts, &self.finder, &mut self.json));
        let Some(Searched::Done { found, failure }) = searched else {
            self.is_stopped = true;
            return None;
        };
        if let Some(reason) = failure {
            self.undecoded.get_or_insert(Undecoded { records: 0, reason }).records += 1;
        }
        found
    }
}

impl Sink for Matches {
    fn take(&mut self, item: Item) -> bool {
        if self.is_full() {
            return false;
        }
        let (mut found, mut decoded) = (None, None);
        if let Ok(fields) = &item.fields {
            let in_json = self.find_decoded(fields);
            if self.is_stopped {
                return false;
            }
            self.records += 1;
            let is_in_json = in_json.is_some();
            found = in_json.or_else(|| record::find(&self.finder, fields));
            if found.is_none() {
                return true;
            }
            decoded = (self.decoding.as_deref()).and_then(|decoding| decoding.of_match(fields, is_in_json));
        }
        let mut entry = RecordOrGap::from(item);
        if let Ok(record) = &mut entry.content {
            record.found = found;
        }
        let entry = DecodedEntry { entry, decoded };
        self.bytes += entry.weight();
        self.entries.push(entry.split(&mut self.decoded));
        true
    }
}
