//! Keeps partitions with small segments from holding up the others.
//!
//! Each segment costs write-back a new file and two flushes, however little it holds, and the
//! journal is free again only when a whole pass has ended. So the small segments that wait for a
//! pass are limited. At the limit, appends to the partitions that make them wait for the pass; a
//! follower, which would hold up its leader's other partitions, lets its segment grow instead.

use std::cell::Cell;

use crate::{
    host::Host,
    log::LogConfig,
    shard::{Shard, partition::Partition},
    sync::{Budget, Permit, WaitList},
    types::PartitionKey,
};

/// A segment that is closed with fewer bytes is small: half of the least `segment.bytes` of Kafka 4.
const SMALL_BYTES: u64 = 512 << 10;
/// Small segments that may wait for write-back, apart from the first of each partition: that one costs
/// about as much as any partition with something to write. At half as many a pass begins.
const UNWRITTEN_MAX: usize = 64;

/// The small segments of a shard.
#[derive(Default)]
pub(in crate::shard) struct SmallSegments {
    /// Small segments that write-back has not written yet.
    unwritten: Cell<usize>,
    /// Write-back passes that have succeeded.
    passes: Cell<u64>,
    pass_ended: WaitList,
}

impl SmallSegments {
    fn closed_by(&self, partition: &Partition) -> usize {
        let (passes, closed) = partition.rolls.closed.get();
        if passes == self.passes.get() { closed } else { 0 }
    }

    fn has_too_many(&self, partition: &Partition) -> bool {
        self.unwritten.get() >= UNWRITTEN_MAX && self.closed_by(partition) > 1
    }

    /// Counts a segment that was closed at a size of `bytes`.
    pub(in crate::shard) fn note_closed(&self, partition: &Partition, bytes: u64) {
        if bytes < SMALL_BYTES {
            let before = self.closed_by(partition);
            partition.rolls.closed.set((self.passes.get(), before + 1));
            self.unwritten.set(self.unwritten.get() + usize::from(before > 0));
        }
    }

    pub(in crate::shard) fn wants_pass(&self) -> bool {
        self.unwritten.get() >= UNWRITTEN_MAX / 2
    }

    /// Runs a pass of write-back, and then lets the appends go on that wait for it.
    pub(in crate::shard) async fn after<T, E>(&self, pass: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let taken = self.unwritten.get();
        let result = pass.await;
        if result.is_ok() {
            self.unwritten.set(self.unwritten.get() - taken);
            self.passes.set(self.passes.get() + 1);
        }
        self.wake();
        result
    }

    /// Wakes the appends that are held back, so that they check again whether they would be
    /// refused.
    pub(in crate::shard) fn wake(&self) {
        self.pass_ended.wake_all();
    }

    /// The settings by which a follower begins its next segment.
    pub(in crate::shard) fn for_follower(&self, partition: &Partition, config: LogConfig) -> LogConfig {
        if !self.has_too_many(partition) {
            return config;
        }
        LogConfig {
            segment_bytes: config.segment_bytes.max(2 * SMALL_BYTES),
            segment_ms: i64::MAX,
            ..config
        }
    }
}

impl<H: Host> Shard<H> {
    /// As [`admit`](Self::admit), but an append to a partition with too many small segments first
    /// waits for write-back, behind the earlier ones to that partition. If it does, `held_back` is
    /// called, and what that returns is dropped when the wait ends.
    pub async fn admit_to<G>(&self, key: &PartitionKey, bytes: usize, held_back: impl FnOnce() -> G) -> Permit {
        let small = &self.0.small_segments;
        let has_queue = |p: &Partition| p.rolls.turn.get().is_some_and(|t| t.used() > 0 || t.is_waited_for());
        let Some(partition) = self.partition(key).filter(|p| small.has_too_many(p) || has_queue(p)) else {
            return self.admit_for(key.topic, bytes).await;
        };
        let _held_back = held_back();
        let _turn = partition.rolls.turn.get_or_init(|| Budget::new(1)).acquire(1).await;
        let is_refused =
            || self.0.is_closing.get() || partition.check_writable().is_err() || self.lacks_room(&partition);
        (small.pass_ended)
            .wait(|| (!small.has_too_many(&partition) || is_refused()).then_some(()))
            .await;
        self.admit_for(key.topic, bytes).await
    }
}
