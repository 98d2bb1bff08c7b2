//! A cache of downloads, which counts a value's memory before its download begins. Downloads wait here for
//! room and for each other, and [`Entries`] decides.

use std::{cell::RefCell, time::Duration};

use futures_lite::future;
use millrace_engine::{
    host::Host,
    sync::{Usage, WaitList},
};

use super::{entries::Entries, reader::StoreReader};

/// How often a download that waits for room looks for holds that have ended.
const LOOK: Duration = Duration::from_millis(100);

pub(super) struct Cache<K, V> {
    entries: RefCell<Entries<K, V>>,
    changed: WaitList,
}

/// What the cache has for a key.
pub(super) enum Place<'a, K: Ord + Copy, V> {
    Value(V),
    /// The caller downloads the value.
    Room(Reservation<'a, K, V>),
}

/// The room of a download, which is freed unless it is filled.
pub(super) struct Reservation<'a, K: Ord + Copy, V> {
    cache: &'a Cache<K, V>,
    key: K,
    reader: Option<&'a StoreReader>,
}

impl<K: Ord + Copy, V: Clone> Reservation<'_, K, V> {
    pub(super) fn fill(self, value: V, now: Duration) -> V {
        let mut entries = self.cache.entries.borrow_mut();
        entries.fill(self.key, value.clone(), now);
        if let Some(reader) = self.reader {
            entries.renew(reader, now);
        }
        value
    }
}

impl<K: Ord + Copy, V> Drop for Reservation<'_, K, V> {
    fn drop(&mut self) {
        let mut entries = self.cache.entries.borrow_mut();
        if matches!(entries.get(self.key), Some(None)) {
            entries.remove(self.key);
        }
        drop(entries);
        self.cache.changed.wake_all();
    }
}

impl<K: Ord + Copy, V: Clone> Cache<K, V> {
    pub(super) fn new(capacity: u64) -> Self {
        Self {
            entries: RefCell::new(Entries::new(capacity)),
            changed: WaitList::default(),
        }
    }

    pub(super) fn usage(&self) -> Usage {
        let entries = self.entries.borrow();
        Usage {
            used: entries.bytes,
            limit: entries.capacity,
        }
    }

    /// The value of the first key from `key` on, if it is downloaded.
    pub(super) fn first_from(&self, key: K) -> Option<(K, V)> {
        let entries = self.entries.borrow();
        let (key, value) = entries.first_from(key)?;
        Some((key, value?.clone()))
    }

    /// Notes that a reader has used a value, and whether it is done with that.
    pub(super) fn note_use(&self, key: K, reader: &StoreReader, is_done: bool, now: Duration) {
        let mut entries = self.entries.borrow_mut();
        entries.renew(reader, now);
        if !is_done {
            return entries.keep(key, reader, now);
        }
        if matches!(entries.get(key), Some(Some(_))) {
            entries.release(key);
            drop(entries);
            self.changed.wake_all();
        }
    }

    /// Ends a reader's holds of downloaded values.
    pub(super) fn release_all(&self, reader: &StoreReader) {
        if self.entries.borrow_mut().release_all(reader) {
            self.changed.wake_all();
        }
    }

    /// Holds a value that a reader will need later. Returns the room for its download, if it is missing
    /// and the reader has room to spare.
    pub(super) fn reserve_ahead<'a>(
        &'a self,
        (key, bytes): (K, u64),
        reader: &'a StoreReader,
        now: Duration,
    ) -> Option<Reservation<'a, K, V>> {
        let mut entries = self.entries.borrow_mut();
        if !entries.may_read_ahead(reader, bytes, now) {
            return None;
        }
        if entries.get(key).is_some() {
            entries.keep(key, reader, now);
            return None;
        }
        let (cache, reader) = (self, Some(reader));
        (entries.reserve((key, bytes), reader, now)).then(|| Reservation { cache, key, reader })
    }

    /// The value of a key, which takes `bytes` and is not held. Callers share one download, and each has its
    /// own attempt if that fails.
    pub(super) async fn get<E>(
        &self,
        host: &impl Host,
        entry: (K, u64),
        download: impl Future<Output = Result<V, E>>,
    ) -> Result<V, E> {
        let place = self.place(host, entry, None, |_| true, || true).await;
        match place.expect("the value is wanted") {
            Place::Value(value) => Ok(value),
            Place::Room(room) => Ok(room.fill(download.await?, host.uptime())),
        }
    }

    /// Waits for the value of a key or for room, while `is_wanted`. A value that does not fit is removed.
    pub(super) async fn place<'a>(
        &'a self,
        host: &impl Host,
        (key, bytes): (K, u64),
        reader: Option<&'a StoreReader>,
        fits: impl Fn(&V) -> bool,
        is_wanted: impl Fn() -> bool,
    ) -> Option<Place<'a, K, V>> {
        // `None` while the wait goes on.
        let look = || {
            if !is_wanted() {
                return Some(None);
            }
            let (cache, mut entries, now) = (self, self.entries.borrow_mut(), host.uptime());
            if let Some(found) = entries.get(key) {
                let value = found?.clone();
                if fits(&value) {
                    entries.touch(key);
                    if let Some(reader) = reader {
                        entries.keep(key, reader, now);
                    }
                    return Some(Some(Place::Value(value)));
                }
                entries.remove(key);
            }
            (entries.reserve((key, bytes), reader, now)).then(|| Some(Place::Room(Reservation { cache, key, reader })))
        };
        loop {
            let later = async {
                host.sleep(LOOK).await;
                None
            };
            if let Some(place) = future::or(async { Some(self.changed.wait(look).await) }, later).await {
                return place;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use millrace_engine::disk::sim::SimHost;

    use super::*;

    #[test]
    fn a_value_that_does_not_fit_is_downloaded_again() {
        let (host, cache) = (SimHost::new(), Cache::<u32, u32>::new(20));
        let get = async |value: u32| {
            let place = cache.place(&host, (0, 10), None, |found| *found <= value, || true);
            match place.await.expect("it is wanted") {
                Place::Value(found) => found,
                Place::Room(room) => room.fill(value, host.uptime()),
            }
        };
        let found = host.run(async { [get(28).await, get(22).await, get(28).await] });
        assert_eq!((found, cache.usage().used), (Some([28, 22, 22]), 10));
    }

    #[test]
    fn callers_share_a_download_unless_it_fails() {
        let (host, cache) = (SimHost::new(), Cache::new(20));
        let get = |result: Result<u32, u32>| {
            let host = &host;
            cache.get(host, (1, 10), async move {
                host.sleep(LOOK).await;
                result
            })
        };
        let shared = host.run(future::zip(future::zip(get(Err(1)), get(Ok(2))), get(Ok(2))));
        assert_eq!(shared, Some(((Err(1), Ok(2)), Ok(2))));
        assert_eq!((host.run(get(Err(3))), cache.usage().used), (Some(Ok(2)), 10));
    }
}
