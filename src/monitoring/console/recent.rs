//! Lets viewers share what was collected a moment ago, so that the shards' work does not grow with
//! the number of open pages.

use std::{cell::RefCell, collections::HashMap, hash::Hash, rc::Rc, time::Duration};

use tokio::sync::OnceCell;

/// Time from the start of a collection until it is dropped, or a multiple if it takes longer.
const SHARED_FOR: Duration = Duration::from_secs(1);

type Entry<V> = Rc<OnceCell<Rc<V>>>;

/// Values that are being collected, or just were.
pub(super) struct Recent<K, V>(Rc<RefCell<HashMap<K, Entry<V>>>>);

impl<K, V> Default for Recent<K, V> {
    fn default() -> Self {
        Self(Rc::default())
    }
}

impl<K: Clone + Eq + Hash + 'static, V: 'static> Recent<K, V> {
    /// The recent value for `key`, or else the result of `collect`.
    pub(super) async fn get(&self, key: K, collect: impl AsyncFnOnce() -> V) -> Rc<V> {
        let known = self.0.borrow().get(&key).cloned();
        let entry = known.unwrap_or_else(|| self.insert(key));
        Rc::clone(entry.get_or_init(|| async { Rc::new(collect().await) }).await)
    }

    fn insert(&self, key: K) -> Entry<V> {
        let (entries, entry) = (Rc::clone(&self.0), Entry::default());
        entries.borrow_mut().insert(key.clone(), Rc::clone(&entry));
        let watched = Rc::downgrade(&entry);
        tokio::task::spawn_local(async move {
            tokio::time::sleep(SHARED_FOR).await;
            // Besides the map, only requests that wait for the value hold the entry.
            while watched.strong_count() > 1 {
                tokio::time::sleep(SHARED_FOR).await;
            }
            entries.borrow_mut().remove(&key);
        });
        entry
    }
}
