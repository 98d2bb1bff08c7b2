//! Background work that makes no progress. At intervals the shards count theirs, and the lags of
//! followers that are out of sync are compared with those of the interval before.
//!
//! Only stalled followers are logged here. The other kinds of work log their own failures.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::atomic::Ordering,
    time::Duration,
};

use millrace_broker::kafka::service::Service;
use millrace_cluster::metadata::NodeId;
use millrace_engine::{PartitionKey, host::Host, log::retention, sync::concurrently};

use super::{monitor::Monitor, page::Page};

/// The interval between two checks, as a multiple of `replica.lag.time.max.ms`.
const INTERVAL_LAG_TIMES: u32 = 3;
const INTERVAL_MAX: Duration = Duration::from_secs(60);
/// Partitions that a shard checks before other tasks run.
const CHECKED_AT_ONCE: usize = 128;
/// The values of the metric's label.
const KINDS: [&str; 4] = ["catch_up", "compaction", "file_removal", "retention"];

/// A partition, and the node of one of its followers.
type Follower = (PartitionKey, NodeId);

/// The number of stalled tasks of each kind, as of the last check.
#[derive(Default)]
pub(super) struct Stalls(Cell<[u64; KINDS.len()]>);

impl Stalls {
    /// Starts the checks on this thread.
    pub(super) fn start(monitor: Monitor) -> Rc<Self> {
        let stalls = Rc::new(Self::default());
        tokio::task::spawn_local(Rc::clone(&stalls).run(monitor));
        stalls
    }

    pub(super) fn add_to(&self, page: &mut Page) {
        let samples = KINDS.into_iter().zip(self.0.get());
        page.gauges(
            "millrace_stalled_tasks",
            "Background work that makes no progress: followers that do not catch up, replicas that are not compacted, \
             files that cannot be removed, and replicas whose retention waits for a timestamp in the future.",
            None,
            samples.map(|(kind, count)| (vec![("kind", kind.to_owned())], count as f64)),
        );
    }

    async fn run(self: Rc<Self>, monitor: Monitor) {
        let lag_time = monitor.shared.static_settings.broker(|_| None).replica_lag_time_max;
        let interval = (lag_time * INTERVAL_LAG_TIMES).min(INTERVAL_MAX);
        let mut followers = Followers::default();
        loop {
            tokio::time::sleep(interval).await;
            let Some(shards) = ask_shards(&monitor).await else {
                continue;
            };
            let lags = shards.iter().flat_map(|shard| shard.lags.iter().copied());
            if let Some(((key, follower), lag)) = followers.update(lags.collect()) {
                tracing::warn!(
                    partition = %key, %follower, lag, followers = followers.stalled.len(),
                    "a follower that is out of sync has come no closer to its leader in {} s: raise or remove \
                     leader.replication.throttled.rate if it is set, and check the follower's log, disk and network",
                    interval.as_secs_f32()
                );
            }
            let sum = |count: fn(&ShardStalls) -> u64| shards.iter().map(count).sum::<u64>();
            self.0.set([
                followers.stalled.len() as u64,
                sum(|shard| shard.compaction),
                sum(|shard| shard.file_removal),
                sum(|shard| shard.retention),
            ]);
        }
    }
}

/// `None` unless the broker serves clients and all shards respond.
async fn ask_shards(monitor: &Monitor) -> Option<Vec<ShardStalls>> {
    if !monitor.shared.is_ready.load(Ordering::Acquire) {
        return None;
    }
    let shards = monitor.services.shards();
    let ask = |shard| async move {
        let response = monitor.services.call_elsewhere(shard, ShardStalls::of);
        tokio::time::timeout(INTERVAL_MAX, response).await.ok()?.ok()
    };
    concurrently(shards, (0..shards).map(ask)).await.into_iter().collect()
}

/// What one shard reports.
struct ShardStalls {
    /// The lag, in records, of each follower that is out of sync although its broker is not fenced.
    lags: Vec<(Follower, u64)>,
    compaction: u64,
    file_removal: u64,
    retention: u64,
}

impl ShardStalls {
    async fn of(service: Rc<Service>) -> Self {
        let context = &service.context;
        let mut stalls = Self {
            lags: Vec::new(),
            compaction: context.cleaner_stats.get().stalled_partitions,
            file_removal: context.engine.stalled_removals() as u64,
            retention: 0,
        };
        for some in context.engine.partitions().chunks(CHECKED_AT_ONCE) {
            let (view, now_ms) = (context.view(), context.wall_ms());
            for partition in some {
                let (key, config) = (partition.key, partition.config());
                let future = partition.with_state(|log| retention::future_timestamp(log, &config, now_ms));
                stalls.retention += u64::from(future.is_some());
                let image = view.image.partition(&key.topic, key.partition);
                let image = image.filter(|image| image.isr.len() < image.replicas.len());
                let Some((image, slot)) = image.zip(service.replication.slot(&key)) else {
                    continue;
                };
                for (node, lag) in slot.follower_lags() {
                    if !image.isr.contains(&node) && view.image.is_active(node) {
                        stalls.lags.push(((key, node), lag));
                    }
                }
            }
            context.host.yield_now().await;
        }
        stalls
    }
}

/// The followers that were out of sync at the last check.
#[derive(Default)]
struct Followers {
    lags: BTreeMap<Follower, u64>,
    /// Those whose lag was no smaller than at the check before.
    stalled: BTreeSet<Follower>,
}

impl Followers {
    /// Takes the lags of the next check. Returns one follower that has newly stalled, with its lag.
    fn update(&mut self, lags: BTreeMap<Follower, u64>) -> Option<(Follower, u64)> {
        let has_stalled = |follower: &Follower| self.lags.get(follower).is_some_and(|lag| lags[follower] >= *lag);
        let stalled: BTreeSet<Follower> = lags.keys().copied().filter(has_stalled).collect();
        let new = stalled.difference(&self.stalled).next().map(|new| (*new, lags[new]));
        *self = Self { lags, stalled };
        new
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_follower_is_stalled_while_its_lag_does_not_shrink_and_is_reported_once() {
        let key = PartitionKey {
            topic: Uuid::nil(),
            partition: 0,
        };
        let mut followers = Followers::default();
        for (lag, reported, stalled) in [
            (Some(50), None, 0),
            (Some(40), None, 0),
            (Some(40), Some(40), 1),
            (Some(90), None, 1),
            (Some(80), None, 0),
            (Some(85), Some(85), 1),
            (None, None, 0),
            (Some(99), None, 0),
        ] {
            let new = followers.update(lag.map(|lag| ((key, NodeId(2)), lag)).into_iter().collect());
            let actual = (new.map(|(_, lag)| lag), followers.stalled.len());
            assert_eq!(actual, (reported, stalled), "{lag:?}");
        }
    }
}
