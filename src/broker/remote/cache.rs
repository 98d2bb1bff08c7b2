//! A cache of downloads, which counts a value's memory before its download begins.
//!
//! A new value is *held* for a while, or until its reader is done. So a fetch of more partitions than
//! the cache has room for gets some of them, instead of evicting each before it is read.

use std::{cell::RefCell, collections::BTreeMap, time::Duration};

use futures_lite::future;
use millrace_engine::{
    host::Host,
    sync::{Usage, WaitList},
};

/// How often a download that waits for room looks for holds that have expired.
const LOOK: Duration = Duration::from_millis(100);

struct Entry<V> {
    /// `None` during the download.
    value: Option<V>,
    bytes: u64,
    /// Its key in [`Entries::order`].
    used: u64,
    /// By [`Host::uptime`].
    held_until: Duration,
}

struct Entries<K, V> {
    by_key: BTreeMap<K, Entry<V>>,
    /// Keys by their last use.
    order: BTreeMap<u64, K>,
    uses: u64,
    bytes: u64,
}

impl<K: Ord + Copy, V> Entries<K, V> {
    fn insert(&mut self, key: K, entry: Entry<V>) {
        self.uses += 1;
        self.bytes += entry.bytes;
        self.order.insert(self.uses, key);
        let used = self.uses;
        self.by_key.insert(key, Entry { used, ..entry });
    }

    fn remove(&mut self, key: &K) -> Option<Entry<V>> {
        let entry = self.by_key.remove(key)?;
        self.order.remove(&entry.used);
        self.bytes -= entry.bytes;
        Some(entry)
    }
}

pub(super) struct Cache<K, V> {
    /// Bytes of all values. A single one may be larger.
    capacity: u64,
    hold: Duration,
    entries: RefCell<Entries<K, V>>,
    changed: WaitList,
}

/// Frees the room of a download that has failed or was dropped.
struct Reservation<'a, K: Ord + Copy, V>(&'a Cache<K, V>, K);

impl<K: Ord + Copy, V> Drop for Reservation<'_, K, V> {
    fn drop(&mut self) {
        let mut entries = self.0.entries.borrow_mut();
        if entries.by_key.get(&self.1).is_some_and(|entry| entry.value.is_none()) {
            entries.remove(&self.1);
        }
        self.0.changed.wake_all();
    }
}

impl<K: Ord + Copy, V: Clone> Cache<K, V> {
    pub(super) fn new(capacity: u64, hold: Duration) -> Self {
        let entries = Entries {
            by_key: BTreeMap::new(),
            order: BTreeMap::new(),
            uses: 0,
            bytes: 0,
        };
        Self {
            capacity,
            hold,
            entries: RefCell::new(entries),
            changed: WaitList::default(),
        }
    }

    pub(super) fn usage(&self) -> Usage {
        Usage {
            used: self.entries.borrow().bytes,
            limit: self.capacity,
        }
    }

    /// The value of the first key from `key` on, if it is downloaded.
    pub(super) fn first_from(&self, key: K) -> Option<(K, V)> {
        let entries = self.entries.borrow();
        let (key, entry) = entries.by_key.range(key..).next()?;
        Some((*key, entry.value.clone()?))
    }

    /// Ends the hold of a value.
    pub(super) fn release(&self, key: &K) {
        if let Some(entry) = self
            .entries
            .borrow_mut()
            .by_key
            .get_mut(key)
            .filter(|e| e.value.is_some())
        {
            entry.held_until = Duration::ZERO;
            self.changed.wake_all();
        }
    }

    /// Whether a value is missing, and downloading it ahead of its reader leaves a quarter of the cache
    /// to values that are needed now.
    pub(super) fn may_read_ahead(&self, key: &K, bytes: u64, now: Duration) -> bool {
        let entries = self.entries.borrow();
        let held = entries.by_key.values().filter(|entry| entry.held_until > now);
        let held: u64 = held.map(|entry| entry.bytes).sum();
        !entries.by_key.contains_key(key) && held + bytes <= self.capacity / 4 * 3
    }

    /// Evicts values that are not held, until `bytes` fit. Returns whether they do.
    fn make_room(&self, entries: &mut Entries<K, V>, bytes: u64, now: Duration) -> bool {
        while entries.bytes > 0 && entries.bytes + bytes > self.capacity {
            let is_free = |key: &K| entries.by_key[key].held_until <= now;
            let Some(oldest) = entries.order.values().copied().find(is_free) else {
                return false;
            };
            entries.remove(&oldest);
        }
        true
    }

    /// The value of a key, which takes `bytes`. Callers share one download, and each has its own
    /// attempt if that fails.
    pub(super) async fn get<E>(
        &self,
        host: &impl Host,
        entry: (K, u64),
        download: impl Future<Output = Result<V, E>>,
    ) -> Result<V, E> {
        self.get_fitting(host, entry, |_| true, download).await
    }

    /// As [`get`](Self::get), but a value that does not fit is replaced.
    pub(super) async fn get_fitting<E>(
        &self,
        host: &impl Host,
        (key, bytes): (K, u64),
        fits: impl Fn(&V) -> bool,
        download: impl Future<Output = Result<V, E>>,
    ) -> Result<V, E> {
        let entry = |value, held_until| Entry {
            value,
            bytes,
            used: 0,
            held_until,
        };
        // `Some(None)` once the room is reserved.
        let look = || {
            let mut entries = self.entries.borrow_mut();
            if let Some(found) = entries.by_key.get(&key) {
                let value = found.value.clone()?;
                let found = entries.remove(&key).filter(|_| fits(&value));
                if let Some(found) = found {
                    entries.insert(key, found);
                    return Some(Some(value));
                }
            }
            self.make_room(&mut entries, bytes, host.uptime()).then(|| {
                entries.insert(key, entry(None, Duration::MAX));
                None
            })
        };
        loop {
            let later = async {
                host.sleep(LOOK).await;
                None
            };
            match future::or(async { Some(self.changed.wait(look).await) }, later).await {
                Some(Some(value)) => return Ok(value),
                Some(None) => break,
                None => {}
            }
        }
        let _reservation = Reservation(self, key);
        let value = download.await?;
        let mut entries = self.entries.borrow_mut();
        entries.remove(&key);
        entries.insert(key, entry(Some(value.clone()), host.uptime() + self.hold));
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use millrace_engine::disk::sim::SimHost;

    use super::*;

    const HOLD: Duration = Duration::from_secs(2);

    #[test]
    fn a_value_that_does_not_fit_is_downloaded_again() {
        let (host, cache) = (SimHost::new(), Cache::new(20, HOLD));
        let get = |value: u32| {
            cache.get_fitting(&host, (0, 10), move |found| *found <= value, async move {
                Ok::<_, ()>(value)
            })
        };
        let found = host.run(async { [get(28).await, get(22).await, get(28).await] });
        assert_eq!((found, cache.usage().used), (Some([Ok(28), Ok(22), Ok(22)]), 10));
    }

    #[test]
    fn a_value_stays_until_it_is_read_or_its_hold_ends() {
        let (host, cache) = (SimHost::new(), Cache::new(20, HOLD));
        let get = async |key: u32| {
            let began = host.uptime();
            assert_eq!(cache.get(&host, (key, 10), async { Ok::<_, ()>(key) }).await, Ok(key));
            host.uptime() - began > HOLD / 2
        };
        let waits = host.run(async {
            let first = [get(1).await, get(2).await];
            cache.release(&2);
            let third = get(3).await;
            assert_eq!([1, 2].map(|key| cache.first_from(key)), [Some((1, 1)), Some((3, 3))]);
            (first, third, get(4).await)
        });
        assert_eq!((waits, cache.usage().used), (Some(([false; 2], false, true)), 20));
    }

    #[test]
    fn callers_share_a_download_unless_it_fails() {
        let (host, cache) = (SimHost::new(), Cache::new(20, HOLD));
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
