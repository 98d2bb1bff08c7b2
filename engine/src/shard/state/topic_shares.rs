//! Tells quiet topics from those that write in bulk.

use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

use rustc_hash::FxHashMap;
use uuid::Uuid;

/// Appended bytes count half after this time.
const HALF_LIFE: Duration = Duration::from_millis(200);
/// A topic is quiet up to so many recent bytes on a shard, which is about 200 KB a second.
const QUIET_BYTES: u64 = 64 << 10;

#[derive(Default)]
pub(in crate::shard) struct TopicShares {
    /// Counted only while the disk does not keep up.
    recent_bytes: RefCell<FxHashMap<Uuid, u64>>,
    halved_at: Cell<Duration>,
}

impl TopicShares {
    /// Counts an append, and returns whether its topic writes in bulk.
    pub(in crate::shard) fn count(&self, topic: Uuid, bytes: u64, now: Duration) -> bool {
        let mut all = self.recent_bytes.borrow_mut();
        let halvings = now.saturating_sub(self.halved_at.get()).as_millis() / HALF_LIFE.as_millis();
        if halvings > 0 {
            self.halved_at.set(now);
            all.retain(|_, bytes| {
                *bytes >>= halvings.min(63);
                *bytes > 0
            });
        }
        let recent = all.entry(topic).or_default();
        *recent += bytes;
        *recent > QUIET_BYTES
    }
}
