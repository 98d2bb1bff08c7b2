//! The bytes that each topic has in a shard's append queue, which say whether the topic is [light](is_light).

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use millrace_load::is_light;
use rustc_hash::FxHashMap;
use uuid::Uuid;

use crate::sync::Permit;

/// Time for which a topic stays heavy. One write can complete all its appends, and the first batch of the producer's
/// next request would then get a write of its own.
const HEAVY_TIME: Duration = Duration::from_secs(1);

#[derive(Default)]
struct TopicBytes {
    outstanding: Rc<Cell<u64>>,
    heavy_until: Duration,
}

/// Appends are counted only while the disk or the queue does not keep up. Times are uptimes.
#[derive(Default)]
pub(in crate::shard) struct OutstandingBytes(RefCell<FxHashMap<Uuid, TopicBytes>>);

impl OutstandingBytes {
    /// Counts an append for its topic, until its `permit` is dropped.
    pub(in crate::shard) fn count(&self, topic: Uuid, permit: &mut Permit, now: Duration) {
        let mut topics = self.0.borrow_mut();
        if topics.len() == topics.capacity() {
            topics.retain(|_, bytes| Rc::strong_count(&bytes.outstanding) > 1 || now < bytes.heavy_until);
            let in_use = topics.len();
            topics.reserve(in_use + 2);
        }
        let bytes = topics.entry(topic).or_default();
        permit.count_in(&bytes.outstanding);
        if !is_light(bytes.outstanding.get()) {
            bytes.heavy_until = now + HEAVY_TIME;
        }
    }

    /// Whether a topic is light, also with `added_bytes` that are not counted yet.
    pub(in crate::shard) fn is_light(&self, topic: &Uuid, added_bytes: u64, now: Duration) -> bool {
        match self.0.borrow().get(topic) {
            Some(bytes) => now >= bytes.heavy_until && is_light(bytes.outstanding.get() + added_bytes),
            None => is_light(added_bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use millrace_load::LIGHT_BYTES;

    use super::*;
    use crate::sync::Budget;

    #[test]
    fn a_topic_is_heavy_while_it_holds_large_permits_and_a_moment_longer() {
        let outstanding = OutstandingBytes::default();
        let queue = Budget::new(1 << 20);
        let append = |topic, bytes| {
            let mut permit = queue.nothing();
            permit.resize(bytes);
            outstanding.count(Uuid::from_u128(topic), &mut permit, Duration::ZERO);
            permit
        };
        let is_light = |added_bytes, now| outstanding.is_light(&Uuid::nil(), added_bytes, now);
        let first = append(0, LIGHT_BYTES);
        assert!(is_light(0, Duration::ZERO) && !is_light(1, Duration::ZERO));
        let _second = append(0, 20);
        (1..1_000).for_each(|topic| drop(append(topic, 5)));
        assert!(outstanding.0.borrow().len() < 20, "idle topics are forgotten");
        assert!(!is_light(0, HEAVY_TIME));
        drop(first);
        assert!(!is_light(0, HEAVY_TIME / 2) && is_light(0, HEAVY_TIME));
    }
}
