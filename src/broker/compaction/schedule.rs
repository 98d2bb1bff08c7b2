//! Which partitions a shard cleans, in which order, and within which limits. This file does no I/O.

use std::time::Duration;

use millrace_engine::{
    PartitionKey,
    compaction::{CompactionConfig, Need},
    pool::{Allowance, Pool},
};
use millrace_settings::{BrokerSettings, TopicSettings};

use super::horizon::Horizon;
use crate::shard::cleaner_stats::Backlog;

/// Smallest map of keys, bytes: with less, a pass might not get past one batch.
const MAP_BYTES_MIN: u64 = 1 << 20;
/// Most bytes that a key takes in the map: 21 for its slot, in a table that is 7/16 full after it has
/// doubled and holds its old slots meanwhile.
const KEY_BYTES_MAX: u64 = 72;
/// Bounds of the pause between two rounds. The lower one keeps an idle shard from spinning.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(86_400));

/// What the cleaners of all shards may use together.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct CleanerLimits {
    map_bytes: u64,
    pub(super) bytes_per_second: u64,
}

impl CleanerLimits {
    /// `None` if the cleaner is turned off.
    pub(super) fn of(settings: &BrokerSettings) -> Option<Self> {
        let map_bytes = settings.log_cleaner_dedupe_buffer_size.0.min(settings.memory.0 / 8);
        let rate = settings.log_cleaner_io_max_bytes_per_second.get();
        (settings.log_cleaner_enable && settings.log_cleaner_threads > 0).then(|| Self {
            map_bytes,
            // The cast saturates, and the largest value means no limit.
            bytes_per_second: (rate as u64).max(1),
        })
    }

    /// Reserves the memory of the key map for a pass over at most `dirty_records`. The other shards
    /// cannot use that memory until the allowance is dropped.
    pub(super) fn take_map(&self, pool: &Pool, dirty_records: u64) -> (usize, Allowance) {
        let allowance = pool.allowance(self.map_bytes);
        let bytes = allowance.use_up_to(dirty_records.saturating_mul(KEY_BYTES_MAX));
        (bytes.max(MAP_BYTES_MIN) as usize, allowance)
    }
}

/// The pause after a round that has cleaned nothing.
pub(super) fn backoff(settings: &BrokerSettings) -> Duration {
    settings.log_cleaner_backoff.clamp(BACKOFF.0, BACKOFF.1)
}

/// The engine's settings for a replica of a topic.
pub(super) fn config(topic: &TopicSettings, horizon: Horizon) -> CompactionConfig {
    let ms = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
    // The tombstone that another replica has kept for `delete.retention.ms` may be in the active
    // segment here, which nothing else closes on a quiet partition.
    let max_lag = match horizon.is_awaited {
        true => (topic.max_compaction_lag).min(topic.delete_retention.max(topic.min_compaction_lag)),
        false => topic.max_compaction_lag,
    };
    CompactionConfig {
        min_dirty_ratio: topic.min_cleanable_dirty_ratio.get(),
        min_lag_ms: ms(topic.min_compaction_lag),
        max_lag_ms: ms(max_lag).max(1),
        delete_retention_ms: ms(topic.delete_retention),
    }
}

/// Whether a replica needs a pass: by Kafka's rules, or because another replica waits for it.
pub(super) fn is_due(need: &Need, horizon: Horizon) -> bool {
    need.is_due || horizon.is_awaited && need.dirty_bytes > 0
}

/// One scan of all compacted partitions of a shard.
#[derive(Default)]
pub(super) struct Round {
    due: Vec<(f64, PartitionKey)>,
    backlog: Backlog,
}

impl Round {
    /// Adds a partition. `has_failed` says that its last pass failed.
    pub(super) fn add(&mut self, key: PartitionKey, need: &Need, horizon: Horizon, has_failed: bool) {
        let backlog = &mut self.backlog;
        backlog.dirty_bytes += need.dirty_bytes;
        backlog.dirty_ratio_max = backlog.dirty_ratio_max.max(need.dirty_ratio());
        backlog.held_back_partitions += u64::from(need.is_held_back);
        backlog.uncleanable_partitions += u64::from(has_failed || need.has_unopened);
        // An awaited replica's need is measured against a lower lag than the topic's.
        if !horizon.is_awaited {
            backlog.overdue_ms_max = backlog.overdue_ms_max.max(need.overdue_ms);
        }
        if is_due(need, horizon) {
            self.due.push((need.dirty_ratio(), key));
        }
    }

    /// The partitions to clean, the dirtiest first. Each gets one pass, so that none starves.
    pub(super) fn finish(mut self) -> (Vec<PartitionKey>, Backlog) {
        self.due.sort_by(|a, b| b.0.total_cmp(&a.0).then(a.1.cmp(&b.1)));
        (self.due.into_iter().map(|(_, key)| key).collect(), self.backlog)
    }
}

#[cfg(test)]
mod tests {
    use millrace_settings::StaticSettings;
    use uuid::Uuid;

    use super::*;

    fn horizon(is_awaited: bool) -> Horizon {
        Horizon {
            is_awaited,
            ..Horizon::default()
        }
    }

    #[test]
    fn partitions_that_are_due_or_awaited_are_cleaned_dirtiest_first() {
        let mut round = Round::default();
        let partitions = [
            (60, true, false),
            (90, true, false),
            (40, false, false),
            (5, false, true),
            (0, false, true),
        ];
        for (partition, (dirty_bytes, is_due, is_awaited)) in (0..).zip(partitions) {
            let need = Need {
                clean_bytes: 100 - dirty_bytes,
                dirty_bytes,
                is_due,
                ..Need::default()
            };
            let topic = Uuid::nil();
            round.add(
                PartitionKey { topic, partition },
                &need,
                horizon(is_awaited),
                partition == 2,
            );
        }
        let (due, backlog) = round.finish();
        assert_eq!(due.iter().map(|key| key.partition).collect::<Vec<_>>(), [1, 0, 3]);
        assert_eq!((backlog.dirty_bytes, backlog.uncleanable_partitions), (195, 1));
    }

    #[test]
    fn an_awaited_replica_cleans_what_is_older_than_tombstones_are_kept() {
        let topic = StaticSettings::default().topic(|_| None);
        let max_lag = |is_awaited| config(&topic, horizon(is_awaited)).max_lag_ms;
        assert_eq!((max_lag(false), max_lag(true)), (i64::MAX, 86_400_000));
    }

    #[test]
    fn a_lone_pass_has_the_brokers_limits() {
        let given = StaticSettings::default();
        let limits = |name: &'static str, value: &'static str| {
            let limits = CleanerLimits::of(&given.broker(|asked| (asked == name).then_some(value)))?;
            let (map_bytes, _) = limits.take_map(&Pool::new(63), u64::MAX);
            Some((map_bytes >> 20, limits.bytes_per_second))
        };
        assert_eq!(
            limits("log.cleaner.dedupe.buffer.size", "9999999999"),
            Some((128, u64::MAX))
        );
        assert_eq!(limits("log.cleaner.dedupe.buffer.size", "1"), Some((1, u64::MAX)));
        assert_eq!(limits("log.cleaner.io.max.bytes.per.second", "4e3"), Some((128, 4000)));
        assert_eq!(limits("log.cleaner.enable", "false"), None);
        assert_eq!(limits("log.cleaner.threads", "0"), None);
    }

    #[test]
    fn a_pass_takes_what_its_records_need_of_what_other_passes_leave() {
        let limits = CleanerLimits::of(&StaticSettings::default().broker(|_| None)).expect("it is on");
        let pool = Pool::new(4);
        let running = [1 << 18, u64::MAX, u64::MAX].map(|records| limits.take_map(&pool, records));
        assert_eq!(running.each_ref().map(|(bytes, _)| bytes >> 20), [18, 110, 32]);
        drop(running);
        assert_eq!(limits.take_map(&pool, u64::MAX).0 >> 20, 128);
    }
}
