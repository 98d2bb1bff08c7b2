//! Sinks, which select what a walk through batches keeps: the newest records, the matches of a
//! search, a description, or nothing up to a time.

use std::{collections::VecDeque, sync::Arc};

use millrace_client::requests::key_search::KeySearch;
use millrace_layout::{DESCRIPTION_BYTES_MAX, LayoutId};
use millrace_values::{Framed, KeyOrValue};

use super::{
    batches::{Item, Sink},
    decoding::{DecodedAt, DecodedEntry, Decoding, Searched, Undecoded},
    merge::{Direction, Merge, PAGE_BYTES, Rank},
    messages::{Place, RecordOrGap},
    needle::Needle,
    record::{self, Match, RecordField},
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

/// What a search looks for.
#[derive(Debug)]
pub(crate) enum Sought {
    Text(Box<Needle>),
    Key(KeySearch),
}

/// The records that a search finds, and the offsets that cannot be searched.
#[derive(Debug)]
pub struct Matches {
    pub(crate) sought: Sought,
    limit: usize,
    bytes: usize,
    /// In the order in which they were found.
    pub entries: Vec<RecordOrGap>,
    /// Records that were searched.
    pub records: u64,
    /// Searched records after which it refuses further ones.
    pub(crate) records_max: u64,
    decoder: SearchDecoder,
    pub(crate) decoded: Vec<DecodedAt>,
}

/// Decodes records for a search. It stops before a record whose type is not loaded yet, or once the deadline
/// has passed, so that the next step misses nothing.
#[derive(Debug, Default)]
struct SearchDecoder {
    decoding: Option<Arc<Decoding>>,
    /// The buffer for the JSON of a key or value.
    json: Vec<u8>,
    /// Each step searches at least one record, however late it is.
    has_begun: bool,
    /// Whether it has met a record that it cannot decode now.
    is_stopped: bool,
    undecoded: Option<Undecoded>,
}

impl SearchDecoder {
    /// Searches the JSON of a record.
    fn find(&mut self, needle: &Needle, fields: &[u8]) -> Option<Match> {
        let decoding = self.decoding.as_deref()?;
        let mut parts = decoding.framed(fields).peekable();
        parts.peek()?;
        let is_late = self.has_begun && decoding.is_late();
        let searched = (!is_late).then(|| decoding.search(parts, needle, &mut self.json));
        let Some(Searched::Done { found, failure }) = searched else {
            self.is_stopped = true;
            return None;
        };
        if let Some(reason) = failure {
            self.undecoded.get_or_insert(Undecoded { records: 0, reason }).records += 1;
        }
        found
    }

    /// Whether a record has the key of a search.
    fn has_key(&mut self, search: &mut KeySearch, place: Place, fields: &[u8]) -> bool {
        let (Some(key), _, headers) = record::split(fields) else {
            return false;
        };
        let mut is_decoded = false;
        if let Some(decoding) = self.decoding.as_deref().filter(|_| search.wants_json())
            && let Some(framed) = Framed::of(KeyOrValue::Key, key, headers)
        {
            let is_late = self.has_begun && decoding.is_late();
            let written = (!is_late).then(|| decoding.write_json(RecordField::Key, &framed, &mut self.json));
            match written.flatten() {
                Some(Ok(())) => is_decoded = true,
                Some(Err(reason)) => self.undecoded.get_or_insert(Undecoded { records: 0, reason }).records += 1,
                None => {
                    self.is_stopped = true;
                    return false;
                }
            }
        }
        search.examine(
            place.partition,
            place.first_offset,
            key,
            is_decoded.then_some(&self.json[..]),
        )
    }
}

impl Matches {
    /// For up to `limit` entries, at least one, that the page shows with a text.
    #[must_use]
    pub fn new(text: &str, limit: usize) -> Self {
        Self::of(Sought::Text(Box::new(Needle::as_shown(text))), limit, None)
    }

    pub(crate) fn of(sought: Sought, limit: usize, decoding: Option<Arc<Decoding>>) -> Self {
        Self {
            sought,
            limit: limit.max(1),
            bytes: 0,
            entries: Vec::new(),
            records: 0,
            records_max: u64::MAX,
            decoder: SearchDecoder {
                decoding,
                ..SearchDecoder::default()
            },
            decoded: Vec::new(),
        }
    }

    /// Whether it refuses further items, of any partition.
    #[must_use]
    pub(crate) fn is_full(&self) -> bool {
        self.entries.len() >= self.limit || self.bytes >= PAGE_BYTES || self.decoder.is_stopped
    }

    pub(crate) fn take_undecoded(&mut self) -> Option<Undecoded> {
        self.decoder.undecoded.take()
    }
}

impl Sink for Matches {
    fn take(&mut self, item: Item) -> bool {
        if self.is_full() || self.records >= self.records_max {
            return false;
        }
        let (mut found, mut decoded) = (None, None);
        if let Ok(fields) = &item.fields {
            let mut is_in_json = false;
            let is_match = match &mut self.sought {
                Sought::Text(needle) => {
                    let in_json = self.decoder.find(needle, fields);
                    is_in_json = in_json.is_some();
                    found = in_json.or_else(|| record::find(needle, fields));
                    found.is_some()
                }
                Sought::Key(search) => self.decoder.has_key(search, item.place, fields),
            };
            if self.decoder.is_stopped {
                return false;
            }
            self.decoder.has_begun = true;
            self.records += 1;
            if !is_match {
                return true;
            }
            decoded = (self.decoder.decoding.as_deref()).and_then(|decoding| decoding.of_match(fields, is_in_json));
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
