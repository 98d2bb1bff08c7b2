//! The entries of a [cache](super::cache), and the rules that share its room among readers. No I/O.
//!
//! A value is *held* for its reader from the start of the download until the reader is done with the
//! value, has left, or has got nothing from the cache for [`HOLD`]. So a fetch of more partitions than the
//! cache has room for gets some of them, instead of evicting each before it is read.
//!
//! Invariants:
//! - A held entry has exactly one holder, and a download is never evicted.
//! - A reader gets a second value only if it then holds at most [`SHARE`] times the room that nobody holds.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::reader::StoreReader;

/// Time for which values and queued downloads wait for a reader that has paused.
pub(super) const HOLD: Duration = Duration::from_secs(2);
/// Age from which a held value gives way to a reader that holds nothing, if the cache has no other room.
const GRACE: Duration = Duration::from_millis(250);
/// One reader holds at most 3/4 of the cache, two readers 3/7 each, and so on.
const SHARE: u64 = 3;

struct CachedValue<V> {
    /// With the time at which its download ended. `None` until then.
    value: Option<(V, Duration)>,
    bytes: u64,
    /// Its key in [`Entries::order`].
    used: u64,
    is_held: bool,
}

struct Holder<K> {
    reader: StoreReader,
    keys: BTreeSet<K>,
    bytes: u64,
    until: Duration,
    /// A download that the reader needs now has found no room.
    is_short: bool,
}

/// Times are by `Host::uptime`.
pub(super) struct Entries<K, V> {
    /// Bytes of all values. A single one may be larger.
    pub(super) capacity: u64,
    pub(super) bytes: u64,
    by_key: BTreeMap<K, CachedValue<V>>,
    /// Keys by their last use.
    order: BTreeMap<u64, K>,
    uses: u64,
    holders: Vec<Holder<K>>,
}

impl<K: Ord + Copy, V> Entries<K, V> {
    pub(super) fn new(capacity: u64) -> Self {
        Self {
            capacity,
            bytes: 0,
            by_key: BTreeMap::new(),
            order: BTreeMap::new(),
            uses: 0,
            holders: Vec::new(),
        }
    }

    /// The first entry from `key` on, and its value unless that is being downloaded.
    pub(super) fn first_from(&self, key: K) -> Option<(K, Option<&V>)> {
        let (key, entry) = self.by_key.range(key..).next()?;
        Some((*key, entry.value.as_ref().map(|(value, _)| value)))
    }

    /// As [`first_from`](Self::first_from), for exactly this key.
    pub(super) fn get(&self, key: K) -> Option<Option<&V>> {
        (self.first_from(key)).and_then(|(found, value)| (found == key).then_some(value))
    }

    /// Makes an entry the last one to be evicted.
    pub(super) fn touch(&mut self, key: K) {
        let entry = self.by_key.get_mut(&key).expect("the entry exists");
        self.order.remove(&entry.used);
        self.uses += 1;
        entry.used = self.uses;
        self.order.insert(self.uses, key);
    }

    pub(super) fn remove(&mut self, key: K) {
        self.release(key);
        let entry = self.by_key.remove(&key).expect("the entry exists");
        self.order.remove(&entry.used);
        self.bytes -= entry.bytes;
    }

    /// Ends the hold of an entry, if it has one.
    pub(super) fn release(&mut self, key: K) {
        if let Some(entry) = self.by_key.get_mut(&key).filter(|entry| entry.is_held) {
            let holder = self.holders.iter_mut().find(|holder| holder.keys.contains(&key));
            let holder = holder.expect("a held entry has a holder");
            holder.keys.remove(&key);
            holder.bytes -= entry.bytes;
            entry.is_held = false;
        }
    }

    /// Ends a reader's holds of downloaded values. Returns whether it had any.
    pub(super) fn release_all(&mut self, reader: &StoreReader) -> bool {
        self.release_where(|holder| holder.reader == *reader)
    }

    fn expire(&mut self, now: Duration) {
        self.release_where(|holder| holder.until <= now || holder.reader.has_left());
    }

    fn release_where(&mut self, has_ended: impl Fn(&Holder<K>) -> bool) -> bool {
        let mut has_released = false;
        for holder in self.holders.iter_mut().filter(|holder| has_ended(holder)) {
            holder.keys.retain(|key| {
                let entry = self.by_key.get_mut(key).expect("a held entry exists");
                if entry.value.is_some() {
                    holder.bytes -= entry.bytes;
                    (entry.is_held, has_released) = (false, true);
                }
                entry.is_held
            });
        }
        self.holders.retain(|holder| !holder.keys.is_empty());
        has_released
    }

    fn holder(&mut self, reader: &StoreReader) -> Option<&mut Holder<K>> {
        self.holders.iter_mut().find(|holder| holder.reader == *reader)
    }

    /// Whether a reader may hold `bytes` more, of the room that nobody holds.
    fn may_hold(&mut self, reader: &StoreReader, bytes: u64) -> bool {
        let held: u64 = self.holders.iter().map(|holder| holder.bytes).sum();
        let Some(left) = self.capacity.checked_sub(held + bytes) else {
            return false;
        };
        (self.holder(reader)).is_none_or(|holder| holder.bytes + bytes <= SHARE * left)
    }

    fn hold(&mut self, key: K, reader: &StoreReader, now: Duration) {
        let entry = self.by_key.get_mut(&key).expect("the entry exists");
        assert!(!std::mem::replace(&mut entry.is_held, true), "an entry has one holder");
        let bytes = entry.bytes;
        match self.holder(reader) {
            Some(holder) => {
                holder.keys.insert(key);
                holder.bytes += bytes;
            }
            None => self.holders.push(Holder {
                reader: reader.clone(),
                keys: BTreeSet::from([key]),
                bytes,
                until: now + HOLD,
                is_short: false,
            }),
        }
    }

    /// Notes that a reader has got something from the cache, so its holds last.
    pub(super) fn renew(&mut self, reader: &StoreReader, now: Duration) {
        if let Some(holder) = self.holder(reader) {
            holder.until = now + HOLD;
        }
    }

    /// Holds an entry that a reader will need, if nobody holds it and the reader's share has room.
    pub(super) fn keep(&mut self, key: K, reader: &StoreReader, now: Duration) {
        if let Some(bytes) = self.by_key.get(&key).filter(|e| !e.is_held).map(|entry| entry.bytes) {
            self.expire(now);
            if self.may_hold(reader, bytes) {
                self.hold(key, reader, now);
            }
        }
    }

    /// Whether a reader has room for a value that it does not need yet. Those that it needs go first.
    pub(super) fn may_read_ahead(&mut self, reader: &StoreReader, bytes: u64, now: Duration) -> bool {
        self.expire(now);
        self.may_hold(reader, bytes) && self.holder(reader).is_none_or(|holder| !holder.is_short)
    }

    /// Adds an entry for a download, if there is room. Without a reader it is not held.
    pub(super) fn reserve(&mut self, (key, bytes): (K, u64), reader: Option<&StoreReader>, now: Duration) -> bool {
        self.expire(now);
        let may_hold = reader.is_some_and(|reader| self.may_hold(reader, bytes));
        if let Some(holder) = reader.and_then(|reader| self.holder(reader)) {
            holder.is_short = !may_hold;
            if !may_hold {
                return false;
            }
        }
        while self.bytes > 0 && self.bytes + bytes > self.capacity {
            let Some(victim) = self.victim(now) else {
                return false;
            };
            self.remove(victim);
        }
        let entry = CachedValue {
            value: None,
            bytes,
            used: 0,
            is_held: false,
        };
        assert!(self.by_key.insert(key, entry).is_none(), "a key has one download");
        self.bytes += bytes;
        self.touch(key);
        if let Some(reader) = reader {
            self.hold(key, reader, now);
        }
        true
    }

    /// Only a reader without values gets to the held ones: for any other, the values that nobody holds are enough.
    fn victim(&self, now: Duration) -> Option<K> {
        let oldest = |may_go: &dyn Fn(&CachedValue<V>, Duration) -> bool| {
            self.order.values().copied().find(|key| {
                let entry = &self.by_key[key];
                entry.value.as_ref().is_some_and(|(_, since)| may_go(entry, *since))
            })
        };
        oldest(&|entry, _| !entry.is_held).or_else(|| oldest(&|_, since| since + GRACE <= now))
    }

    /// Ends the download of an entry.
    pub(super) fn fill(&mut self, key: K, value: V, now: Duration) {
        self.by_key.get_mut(&key).expect("a download is never evicted").value = Some((value, now));
        self.touch(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tiering::reads::reader::Presence;

    const START: Duration = Duration::ZERO;

    /// Downloads values of 10 bytes, and returns for how many there was room.
    fn download(
        entries: &mut Entries<u32, ()>,
        keys: std::ops::Range<u32>,
        reader: &StoreReader,
        now: Duration,
    ) -> usize {
        let one = |key: &u32| {
            let has_room = entries.reserve((*key, 10), Some(reader), now);
            if has_room {
                entries.fill(*key, (), now);
            }
            has_room
        };
        keys.filter(one).count()
    }

    #[test]
    fn each_reader_leaves_room_for_the_next() {
        let mut entries = Entries::new(160);
        let each = [1_u32, 2, 3].map(|n| {
            download(
                &mut entries,
                100 * n..100 * n + 16,
                &StoreReader::Worker(n.into()),
                START,
            )
        });
        assert_eq!((each, entries.bytes), ([12, 3, 1], 160));
    }

    #[test]
    fn a_reader_without_values_takes_one_that_has_had_its_time() {
        let mut entries = Entries::new(10);
        assert_eq!(download(&mut entries, 0..1, &StoreReader::Worker(1), START), 1);
        assert_eq!(download(&mut entries, 1..2, &StoreReader::Worker(2), GRACE / 2), 0);
        assert_eq!(download(&mut entries, 1..3, &StoreReader::Worker(2), GRACE), 1);
    }

    #[test]
    fn holds_end_when_their_reader_pauses_or_leaves() {
        let (mut entries, presence) = (Entries::new(40), Presence::default());
        let (client, worker) = (presence.reader(), StoreReader::Worker(1));
        assert_eq!(download(&mut entries, 0..4, &worker, START), 3);
        entries.renew(&worker, HOLD / 2);
        assert_eq!(download(&mut entries, 10..14, &client, HOLD), 1);
        assert_eq!(download(&mut entries, 11..14, &client, HOLD + HOLD / 2), 2);
        drop(presence);
        assert_eq!(download(&mut entries, 20..24, &worker, HOLD + HOLD / 2), 3);
    }
}
