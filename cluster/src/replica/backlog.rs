//! Bounds the bytes that a shard's leaders have taken, and that an in-sync follower has yet to store.
//!
//! A producer can fill a leader's log much faster than a link or a follower's disk takes it. The follower then lags
//! for longer than `replica.lag.time.max.ms` and leaves the ISR, and appends fail after they were stored. Neither side
//! can see a queue in the network, and appends with `acks=1` are complete before they are replicated. So the admission
//! of requests cannot prevent that.
//!
//! Here each follower has a *window*: the bytes that it has stored in about the last period, and at least
//! [`WINDOW_MIN`]. An append waits while the *backlog* of one of its followers fills that window. The window doubles
//! with each round trip until the backlog takes a period to store, whatever the bottleneck is. A bound on the age of the
//! oldest record would react too late, since a producer can append hundreds of MB in a period. A bound for each
//! partition would grow with their number.
//!
//! A follower is *congested* while its backlog of heavy partitions takes long to store. Light partitions wait behind
//! that backlog in the same stream, and the streams of several shards share a link unevenly. Neither makes a straggler.
//!
//! # Invariants
//!
//! - A follower's backlog is the sum of what the partitions have counted for it.
//! - A follower without a backlog takes any append.

use std::collections::{BTreeMap, VecDeque};

use millrace_engine::Offset;
use millrace_load::is_light;

use crate::metadata::NodeId;

/// The least window, in bytes. It is below librdkafka's largest batch, so that a slow link gets one of those at a time.
const WINDOW_MIN: u64 = 512 << 10;
/// Periods in `replica.lag.time.max.ms`. A leader can take twice a follower's true lag for its lag.
const PERIODS_IN_LAG: i64 = 10;
/// The longest period, ms.
const PERIOD_MS_MAX: i64 = 1_000;
/// The bytes of light partitions that may pass a follower's full window.
const LIGHT_BYTES_TOTAL: u64 = 256 << 10;
/// A follower is congested if it has lacked this many bytes of heavy partitions for [`CONGESTED_MS`], and needs as long
/// for them.
const CONGESTED_BYTES: u64 = 128 << 10;
/// It is below the default of `replica.straggler.time.min.ms`.
const CONGESTED_MS: i64 = 100;
/// Periods for which a follower still counts as congested. One may finish a batch that much earlier than another.
const CONGESTED_PERIODS: i64 = 5;

#[derive(Default, Debug)]
struct FollowerBacklog {
    bytes: u64,
    /// The part of `bytes` that is of light partitions.
    light_bytes: u64,
    /// The bytes that the follower had recently stored at `stored_ms`.
    stored_bytes: u64,
    stored_ms: i64,
    /// Since when the follower has lacked [`CONGESTED_BYTES`].
    loaded_ms: Option<i64>,
    /// When the follower last stored something while it was congested.
    congested_ms: Option<i64>,
    /// When a leadership last ended of which the follower lacked [`CONGESTED_BYTES`], which stay in its stream.
    abandoned_ms: Option<i64>,
}

impl FollowerBacklog {
    fn recently_stored(&self, period_ms: i64, now_ms: i64) -> u64 {
        let left_ms = (period_ms - (now_ms - self.stored_ms)).clamp(0, period_ms);
        self.stored_bytes * left_ms.unsigned_abs() / period_ms.unsigned_abs()
    }

    fn is_congested(&self, period_ms: i64, now_ms: i64) -> bool {
        let stored_in_time =
            self.recently_stored(period_ms, now_ms) * CONGESTED_MS.unsigned_abs() / period_ms.unsigned_abs();
        self.loaded_ms.is_some_and(|since_ms| now_ms - since_ms >= CONGESTED_MS) && self.bytes > stored_in_time
    }

    fn was_congested(&self, period_ms: i64, now_ms: i64) -> bool {
        is_recent(self.congested_ms, period_ms, now_ms)
    }
}

fn is_recent(at_ms: Option<i64>, period_ms: i64, now_ms: i64) -> bool {
    at_ms.is_some_and(|at_ms| now_ms - at_ms < CONGESTED_PERIODS * period_ms)
}

/// The backlogs of all followers of one shard's leaders.
#[derive(Debug)]
pub struct FollowerBacklogs {
    lag_ms: i64,
    period_ms: i64,
    followers: BTreeMap<NodeId, FollowerBacklog>,
}

impl FollowerBacklogs {
    /// `lag_ms` is `replica.lag.time.max.ms`.
    #[must_use]
    pub fn new(lag_ms: i64) -> Self {
        Self {
            lag_ms,
            period_ms: (lag_ms / PERIODS_IN_LAG).clamp(1, PERIOD_MS_MAX),
            followers: BTreeMap::new(),
        }
    }

    /// Whether a follower has room for an append of `bytes` to a partition.
    #[must_use]
    pub fn has_room(&self, node: NodeId, partition: &PartitionBacklog, bytes: u64, now_ms: i64) -> bool {
        let Some(follower) = self.followers.get(&node) else {
            return true;
        };
        let window = WINDOW_MIN.max(follower.recently_stored(self.period_ms, now_ms));
        let passes = || is_light(partition.counted_for(node) + bytes) && follower.light_bytes < LIGHT_BYTES_TOTAL;
        follower.bytes < window || passes()
    }

    /// Whether a follower is behind the other replicas of a partition because of the load that this shard has put on it.
    /// A follower that has stopped, or that alone is congested, still falls behind in a heavy partition.
    #[must_use]
    pub fn explains_delay(&self, node: NodeId, partition: &PartitionBacklog, now_ms: i64) -> bool {
        let period_ms = self.period_ms;
        let is_congested = |follower: &FollowerBacklog| {
            follower.is_congested(period_ms, now_ms)
                || follower.was_congested(period_ms, now_ms)
                || is_recent(follower.abandoned_ms, period_ms, now_ms)
        };
        // Only progress shows that another follower has not stopped too.
        let is_other_congested = |(other, follower): (&NodeId, &FollowerBacklog)| {
            *other != node && follower.was_congested(period_ms, now_ms)
        };
        self.followers.get(&node).is_some_and(is_congested)
            && (is_light(partition.counted_for(node)) || self.followers.iter().any(is_other_congested))
    }

    /// Replaces what a partition has counted for a follower, which has `stored` more bytes meanwhile.
    fn recount(&mut self, node: NodeId, before: u64, after: u64, stored: u64, now_ms: i64) {
        let follower = self.followers.entry(node).or_default();
        if stored > 0 && follower.is_congested(self.period_ms, now_ms) {
            follower.congested_ms = Some(now_ms);
        }
        if stored > 0 {
            follower.stored_bytes = follower.recently_stored(self.period_ms, now_ms) + stored;
            follower.stored_ms = now_ms;
        }
        let light = |bytes: u64| if is_light(bytes) { bytes } else { 0 };
        follower.bytes = (follower.bytes + after)
            .checked_sub(before)
            .expect("the partition has counted them");
        follower.light_bytes = follower.light_bytes + light(after) - light(before);
        assert!(follower.light_bytes <= follower.bytes, "{node:?} has {follower:?}");
        let is_loaded = follower.bytes - follower.light_bytes >= CONGESTED_BYTES;
        follower.loaded_ms = is_loaded.then(|| follower.loaded_ms.unwrap_or(now_ms));
    }
}

/// What one partition has added to a follower's backlog.
#[derive(Debug)]
struct CountedBytes {
    follower: NodeId,
    /// The [`PartitionBacklog::appended`] up to which no record waits for the follower.
    position: u64,
    /// The offset that `position` was found for. Most counts follow an append, which changes neither.
    offset: Offset,
    /// Since when the follower has lacked bytes of the partition, and has stored none.
    waits_since_ms: Option<i64>,
    bytes: u64,
}

/// The appends of one partition that some in-sync follower lacks.
#[derive(Default, Debug)]
pub struct PartitionBacklog {
    /// The bytes of all appends so far.
    appended: u64,
    /// The bytes of the appends that have passed the windows, and are not in the log yet.
    reserved: u64,
    /// The end offset of each append, and `appended` before it.
    appends: VecDeque<(Offset, u64)>,
    counted: Vec<CountedBytes>,
}

impl PartitionBacklog {
    /// The bytes that an in-sync follower has yet to store.
    #[must_use]
    pub fn counted_for(&self, follower: NodeId) -> u64 {
        self.counted
            .iter()
            .find(|counted| counted.follower == follower)
            .map_or(0, |counted| counted.bytes)
    }

    /// Notes an append that has passed the windows. Call [`count`](Self::count) next.
    pub fn reserve(&mut self, bytes: u64) {
        self.reserved += bytes;
    }

    /// Notes that a reserved append ends at `end`. Returns false, and changes nothing, if the log had its records.
    pub fn note_append(&mut self, bytes: u64, end: Offset) -> bool {
        let is_new = self.appends.back().is_none_or(|(last, _)| *last < end);
        if is_new {
            self.cancel(bytes);
            self.appends.push_back((end, self.appended));
            self.appended += bytes;
        }
        is_new
    }

    /// Notes that a reserved append has added nothing to the log. Call [`count`](Self::count) next.
    pub fn cancel(&mut self, bytes: u64) {
        self.reserved = self.reserved.checked_sub(bytes).expect("the append was reserved");
    }

    /// The bytes that were appended before the first append that ends after `offset`.
    fn position_of(&self, offset: Offset) -> u64 {
        let index = self.appends.partition_point(|(end, _)| *end <= offset);
        self.appends.get(index).map_or(self.appended, |(_, before)| *before)
    }

    /// Brings the followers' backlogs up to date. `awaited` has the in-sync followers, each with the offset from which
    /// records wait for it. Returns whether a backlog has shrunk.
    pub fn count(
        &mut self,
        awaited: impl Iterator<Item = (NodeId, Offset)> + Clone,
        backlogs: &mut FollowerBacklogs,
        now_ms: i64,
    ) -> bool {
        let mut has_shrunk = false;
        let mut awaited_count = 0;
        for (follower, offset) in awaited.clone() {
            awaited_count += 1;
            let known = self.counted.iter().position(|counted| counted.follower == follower);
            let position = match known.map(|index| &self.counted[index]) {
                Some(counted) if counted.offset == offset => counted.position,
                _ => self.position_of(offset),
            };
            let counted = match known {
                Some(index) => &mut self.counted[index],
                None => self.counted.push_mut(CountedBytes {
                    follower,
                    position,
                    offset,
                    waits_since_ms: None,
                    bytes: 0,
                }),
            };
            // A probe makes the leader forget what the follower has.
            let stored = position.saturating_sub(counted.position);
            counted.position += stored;
            counted.offset = offset;
            let lacked = self.appended + self.reserved - counted.position;
            let since_ms = counted.waits_since_ms.filter(|_| stored == 0).unwrap_or(now_ms);
            counted.waits_since_ms = (lacked > 0).then_some(since_ms);
            // Without the quorum, a replica that has stopped stays in the ISR. No append may wait for it for ever.
            let bytes = if now_ms - since_ms > backlogs.lag_ms { 0 } else { lacked };
            if bytes != counted.bytes || stored > 0 {
                backlogs.recount(follower, counted.bytes, bytes, stored, now_ms);
                has_shrunk |= bytes < counted.bytes;
                counted.bytes = bytes;
            }
        }
        if self.counted.len() > awaited_count {
            let has_left = |counted: &mut CountedBytes| awaited.clone().all(|(node, _)| node != counted.follower);
            for left in self.counted.extract_if(.., has_left) {
                if awaited_count == 0 && left.bytes >= CONGESTED_BYTES {
                    backlogs.followers.entry(left.follower).or_default().abandoned_ms = Some(now_ms);
                }
                backlogs.recount(left.follower, left.bytes, 0, 0, now_ms);
            }
            has_shrunk = true;
        }
        let stored_by_all = self
            .counted
            .iter()
            .map(|counted| counted.position)
            .min()
            .unwrap_or(self.appended);
        while self
            .appends
            .pop_front_if(|(_, before)| *before < stored_by_all)
            .is_some()
        {}
        has_shrunk
    }
}

#[cfg(test)]
mod tests {
    use millrace_load::LIGHT_BYTES;
    use proptest::prelude::*;

    use super::*;

    const FOLLOWER: NodeId = NodeId(1);
    const LAG_MS: i64 = 10_000;

    /// A partition whose appends have one offset each.
    #[derive(Default)]
    struct Log {
        backlog: PartitionBacklog,
        end: i64,
        stored: i64,
    }

    impl Log {
        fn count(&mut self, backlogs: &mut FollowerBacklogs, now_ms: i64) {
            self.backlog
                .count([(FOLLOWER, Offset(self.stored))].into_iter(), backlogs, now_ms);
        }

        fn try_append(&mut self, bytes: u64, backlogs: &mut FollowerBacklogs, now_ms: i64) -> bool {
            let has_room = backlogs.has_room(FOLLOWER, &self.backlog, bytes, now_ms);
            if has_room {
                self.backlog.reserve(bytes);
                self.count(backlogs, now_ms);
                self.end += 1;
                assert!(self.backlog.note_append(bytes, Offset(self.end)));
            }
            has_room
        }
    }

    #[test]
    fn a_backlog_takes_about_a_period_to_store_and_keeps_the_link_busy() {
        const BATCH: u64 = 100_000;
        for (bytes_per_ms, round_trip_ms) in [(1_000, 2), (10_000, 300), (100_000, 2)] {
            let mut backlogs = FollowerBacklogs::new(LAG_MS);
            let mut log = Log::default();
            let mut responses = VecDeque::new();
            let mut link_is_free_ms = 0;
            for now_ms in 0..20_000 {
                while responses.pop_front_if(|at_ms| *at_ms <= now_ms).is_some() {
                    log.stored += 1;
                    log.count(&mut backlogs, now_ms);
                }
                while log.try_append(BATCH, &mut backlogs, now_ms) {
                    link_is_free_ms = link_is_free_ms.max(now_ms) + (BATCH / bytes_per_ms) as i64;
                    responses.push_back(link_is_free_ms + round_trip_ms);
                }
                assert!(link_is_free_ms < now_ms + 1_200, "{bytes_per_ms} B/ms at {now_ms} ms");
            }
            let stored = log.stored.unsigned_abs() * BATCH;
            assert!(stored > bytes_per_ms * 18_000, "{stored} bytes at {bytes_per_ms} B/ms");
        }
    }

    #[test]
    fn a_full_window_lets_light_partitions_pass_up_to_their_total_and_opens_if_its_partition_is_stuck() {
        let mut backlogs = FollowerBacklogs::new(LAG_MS);
        let mut heavy = Log::default();
        assert!(heavy.try_append(1 << 20, &mut backlogs, 0));
        assert!(!heavy.try_append(1, &mut backlogs, 0));
        let passed = (0..100).filter(|_| Log::default().try_append(LIGHT_BYTES, &mut backlogs, 0));
        assert_eq!(passed.count() as u64, LIGHT_BYTES_TOTAL.div_ceil(LIGHT_BYTES));
        for (now_ms, is_open) in [(LAG_MS, false), (LAG_MS + 1, true)] {
            // The follower still stores the records of another partition.
            backlogs.recount(FOLLOWER, LIGHT_BYTES, 0, LIGHT_BYTES, now_ms);
            heavy.count(&mut backlogs, now_ms);
            assert_eq!(Log::default().try_append(1 << 20, &mut backlogs, now_ms), is_open);
        }
    }

    #[test]
    fn bulk_explains_the_delay_of_a_light_partition_and_that_of_a_heavy_one_only_if_another_follower_is_congested_too()
    {
        const OTHER: NodeId = NodeId(2);
        for (other_takes_ms, is_heavy_explained) in [(10, false), (1_000, true)] {
            let mut backlogs = FollowerBacklogs::new(LAG_MS);
            let light = PartitionBacklog::default();
            let mut heavy = PartitionBacklog::default();
            let awaited = |of_other| [(FOLLOWER, Offset(0)), (OTHER, Offset(of_other))].into_iter();
            heavy.reserve(1 << 20);
            heavy.count(awaited(0), &mut backlogs, 0);
            assert!(heavy.note_append(1 << 20, Offset(1)));
            assert!(!backlogs.explains_delay(FOLLOWER, &light, CONGESTED_MS - 1));
            assert!(!backlogs.explains_delay(FOLLOWER, &heavy, 500), "both may have stopped");
            heavy.count(awaited(1), &mut backlogs, other_takes_ms);
            assert!(backlogs.explains_delay(FOLLOWER, &light, 4_000));
            assert_eq!(backlogs.explains_delay(FOLLOWER, &heavy, 4_000), is_heavy_explained);
            assert!(!backlogs.explains_delay(FOLLOWER, &heavy, 6_000));
        }
    }

    #[test]
    fn the_bulk_of_a_deleted_partition_still_explains_the_delay_of_a_light_one() {
        for (bytes, is_explained) in [(CONGESTED_BYTES, true), (LIGHT_BYTES, false)] {
            let mut backlogs = FollowerBacklogs::new(LAG_MS);
            let light = PartitionBacklog::default();
            let mut deleted = PartitionBacklog::default();
            deleted.reserve(bytes);
            deleted.count([(FOLLOWER, Offset(0))].into_iter(), &mut backlogs, 0);
            deleted.count([].into_iter(), &mut backlogs, 10);
            assert_eq!(backlogs.explains_delay(FOLLOWER, &light, 500), is_explained);
            assert!(!backlogs.explains_delay(FOLLOWER, &light, 6_000));
        }
    }

    proptest! {
        #[test]
        fn a_backlog_is_what_the_follower_lacks_while_it_is_in_sync(
            steps in prop::collection::vec((0..3_usize, 0..4, 1..100_000_u64), 0..200),
        ) {
            let mut backlogs = FollowerBacklogs::new(LAG_MS);
            let mut logs: [(Log, Vec<u64>); 3] = Default::default();
            for (index, action, bytes) in steps {
                let (log, sizes) = &mut logs[index];
                match action {
                    0 => log.stored = log.end.min(log.stored + 2),
                    // The follower leaves the ISR, and joins again once it has everything.
                    1 => {
                        log.backlog.count(std::iter::empty(), &mut backlogs, 0);
                        prop_assert!(log.backlog.appends.is_empty());
                        log.stored = log.end;
                    }
                    _ => sizes.extend(log.try_append(bytes, &mut backlogs, 0).then_some(bytes)),
                }
                log.count(&mut backlogs, 0);
                let lacked = logs.iter().flat_map(|(log, sizes)| &sizes[log.stored as usize..]);
                prop_assert_eq!(backlogs.followers.get(&FOLLOWER).map_or(0, |f| f.bytes), lacked.sum::<u64>());
            }
        }
    }
}
