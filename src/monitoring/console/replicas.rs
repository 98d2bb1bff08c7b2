//! The numbers of this node's replicas, which the shards copy when a page needs them, and the high
//! watermarks of the whole cluster.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    rc::Rc,
    time::{Duration, Instant},
};

use millrace_broker::{
    kafka::service::Service, replication::calls::Channel, shard::view::View, tiering::PartitionStats,
};
use millrace_engine::{
    PartitionKey, PartitionMap, ShardId,
    shard::Traffic,
    sync::{Permit, concurrently},
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    context::Console,
    http::reply::{Reply, RequestFailure, json},
    nodes::{Gathered, Unanswered},
    questions::Question,
    recent::Recent,
};

/// Replicas that a shard visits before other tasks run: each takes some 500 ns in a cold cache.
const LOOKED_AT_ONCE: usize = 64;
/// Shortest time that a rate is computed over.
const RATE_TIME_MIN: Duration = Duration::from_millis(500);
/// Longest time that a rate is computed over. After it the page counts as closed, and its counters
/// are dropped.
const RATE_TIME_MAX: Duration = Duration::from_secs(20);

/// Traffic per second.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rates {
    /// From producers.
    pub bytes_in: f64,
    pub records_in: f64,
    /// From producers, or on a follower from its leader.
    pub bytes_appended: f64,
    /// To consumers.
    pub bytes_out: f64,
}

/// A replica on this node.
#[derive(Clone, Debug)]
pub(super) struct Replica {
    pub key: PartitionKey,
    pub core: usize,
    pub is_leader: bool,
    /// None while it moves to another core.
    pub log: Option<ReplicaLog>,
    /// Of a leader that is tiered or backed up.
    pub tiering: Option<Box<PartitionStats>>,
    /// `None` at the first sample.
    pub rates: Option<Rates>,
}

/// What a shard copies of a replica.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReplicaLog {
    /// It has failed, or has a damaged segment.
    pub is_offline: bool,
    /// False on a new leader whose high watermark is only a lower bound.
    pub is_end_known: bool,
    pub bytes: u64,
    /// As clients see it: in the object store, if the partition is tiered.
    pub log_start: i64,
    pub high_watermark: i64,
    pub last_stable_offset: i64,
    pub log_end: i64,
    traffic: Traffic,
}

/// Replicas of the shards that have responded.
pub(super) struct Collected {
    by_core: Vec<Vec<Replica>>,
    silent_cores: Vec<usize>,
    _memory: Permit,
}

impl Collected {
    /// The replicas that are on their core, with their logs.
    pub(super) fn logs(&self) -> impl Iterator<Item = (&Replica, &ReplicaLog)> {
        (self.by_core.iter().flatten()).filter_map(|replica| Some((replica, replica.log.as_ref()?)))
    }

    /// Encodes a response that was computed from these replicas.
    pub(super) fn answer(&self, found: impl Serialize) -> Reply {
        let silent_cores = self.silent_cores.clone();
        json(&Partial {
            found,
            silent_cores,
            log_starts: Ends::new(),
        })
    }
}

/// A node's response, which lacks the replicas of some cores.
#[derive(Serialize, Deserialize)]
pub(super) struct Partial<T> {
    pub found: T,
    silent_cores: Vec<usize>,
    /// These come only with high watermarks. They are outside `found`, whose form older nodes rely on.
    #[serde(default, skip_serializing_if = "Ends::is_empty")]
    log_starts: Ends,
}

impl<T> Partial<T> {
    /// `shards` has `None` for each core that has not responded.
    pub(super) fn of_shards<S>(found: T, shards: &[Option<S>]) -> Self {
        Self {
            found,
            silent_cores: (0..shards.len()).filter(|core| shards[*core].is_none()).collect(),
            log_starts: Ends::default(),
        }
    }
}

impl<T> Gathered<Partial<T>> {
    /// The nodes that did not respond, and those that responded for only some of their cores.
    pub(super) fn gaps(&self) -> Vec<Unanswered> {
        let partial = self.answers.iter().filter_map(|(node, answer)| {
            let cores: Vec<String> = answer.silent_cores.iter().map(usize::to_string).collect();
            let predicate = format!("has no response from core {}", cores.join(", "));
            (!cores.is_empty()).then(|| Unanswered::new(*node, predicate))
        });
        self.unanswered.iter().cloned().chain(partial).collect()
    }
}

/// A replica's counters at an earlier sample, and its rates until then.
struct Earlier {
    at: Instant,
    core: usize,
    traffic: Traffic,
    rates: Option<Rates>,
}

/// What the console remembers of this node's replicas while a page is open.
#[derive(Default)]
pub(super) struct Replicas {
    all: Recent<(), Result<Rc<Collected>, RequestFailure>>,
    earlier: RefCell<PartitionMap<Earlier>>,
}

impl Replicas {
    /// Drops the counters that no page has needed lately.
    pub(super) fn expire(&self) {
        let mut earlier = self.earlier.borrow_mut();
        earlier.retain(|_, earlier| earlier.at.elapsed() < RATE_TIME_MAX);
        earlier.shrink_to_fit();
    }

    fn rates(&self, replica: &Replica, at: Instant) -> Option<Rates> {
        let (traffic, core) = (replica.log?.traffic, replica.core);
        let mut all = self.earlier.borrow_mut();
        let mut rates = None;
        // A replica's counters restart on another core.
        if let Some(earlier) = all.get(&replica.key).filter(|earlier| earlier.core == core) {
            let time = at.saturating_duration_since(earlier.at);
            if time < RATE_TIME_MIN {
                return earlier.rates;
            }
            let rate = |count: fn(&Traffic) -> u64| {
                (count(&traffic).saturating_sub(count(&earlier.traffic)) as f64 / time.as_secs_f64() * 100.0).round()
                    / 100.0
            };
            rates = Some(Rates {
                bytes_in: rate(|traffic| traffic.produced_bytes),
                records_in: rate(|traffic| traffic.produced_records),
                bytes_appended: rate(|traffic| traffic.appended_bytes),
                bytes_out: rate(|traffic| traffic.read_bytes),
            });
        }
        all.insert(
            replica.key,
            Earlier {
                at,
                core,
                traffic,
                rates,
            },
        );
        rates
    }
}

/// All replicas of this node, as they were within the last second.
pub(super) async fn all(console: &Console, view: &View) -> Result<Rc<Collected>, RequestFailure> {
    let placed = view.placement.iter().map(|(key, shard)| (*key, *shard));
    let collect = async || collect(console, view, placed, view.placement.len()).await.map(Rc::new);
    Result::clone(&*console.replicas.all.get((), collect).await)
}

/// This node's replicas of one topic. It has none of a topic that it does not know yet.
pub(super) async fn of_topic(console: &Console, view: &View, topic: Uuid) -> Result<Collected, RequestFailure> {
    let count = view.image.topic_by_id(&topic).map_or(0, |topic| topic.partitions.len());
    let keys = (0..count as u32).map(|partition| PartitionKey { topic, partition });
    let placed = keys.filter_map(|key| Some((key, *view.placement.get(&key)?)));
    collect(console, view, placed, count).await
}

async fn collect(
    console: &Console,
    view: &View,
    placed: impl Iterator<Item = (PartitionKey, ShardId)>,
    count_max: usize,
) -> Result<Collected, RequestFailure> {
    // Each replica's counters are kept, for the next rates.
    let bytes_each = size_of::<Replica>() + size_of::<(PartitionKey, Earlier)>();
    let memory = console.reserve((count_max * bytes_each) as u64).await?;
    // The lists are made here, so that the shards neither allocate nor touch new pages.
    let mut by_core = vec![Vec::new(); console.monitor.services.shards()];
    for (key, shard) in placed {
        if let Some(partition) = view.image.partition(&key.topic, key.partition) {
            by_core[shard.index()].push(Replica {
                key,
                core: shard.index(),
                is_leader: partition.leader == Some(view.me),
                log: None,
                tiering: None,
                rates: None,
            });
        }
    }
    let wanted = by_core.into_iter().enumerate().filter(|(_, some)| !some.is_empty());
    let copy = |(core, some)| async move {
        console
            .on_shard(core, |service| copy_logs(service, some))
            .await
            .map_err(|_| core)
    };
    let mut collected = Collected {
        by_core: Vec::new(),
        silent_cores: Vec::new(),
        _memory: memory,
    };
    for copied in concurrently(usize::MAX, wanted.map(copy)).await {
        match copied {
            Ok((at, mut some)) => {
                for replica in &mut some {
                    replica.rates = console.replicas.rates(replica, at);
                }
                collected.by_core.push(some);
            }
            Err(core) => collected.silent_cores.push(core),
        }
    }
    Ok(collected)
}

/// Fills in the logs, and returns the time. This runs on a shard.
async fn copy_logs(service: Rc<Service>, mut replicas: Vec<Replica>) -> (Instant, Vec<Replica>) {
    for some in replicas.chunks_mut(LOOKED_AT_ONCE) {
        for replica in some {
            replica.tiering = service.tiering().partition_stats(&replica.key).map(Box::new);
            replica.log = service.context.engine.partition(&replica.key).map(|partition| {
                let (status, slot) = (partition.status(), service.replication.slot(&replica.key));
                ReplicaLog {
                    is_offline: partition.check_healthy().is_err() || partition.is_damaged(),
                    is_end_known: slot.as_ref().is_some_and(|slot| slot.check_end_known().is_ok()),
                    bytes: partition.size_bytes(),
                    log_start: slot.map_or(status.log_start, |slot| slot.log_start()).0,
                    high_watermark: status.high_watermark.0,
                    last_stable_offset: partition.last_stable_offset().0,
                    log_end: status.log_end.0,
                    traffic: partition.traffic(),
                }
            });
        }
        millrace_runtime::yield_now().await;
    }
    (Instant::now(), replicas)
}

/// Partitions with an offset each, by topic id.
pub(super) type Ends = BTreeMap<u128, Vec<(u32, i64)>>;

/// The high watermarks of the partitions whose leaders have responded.
pub(super) struct HighWatermarks {
    known: PartitionMap<i64>,
    log_starts: PartitionMap<i64>,
    pub unanswered: Vec<Unanswered>,
    _memory: Vec<Permit>,
}

impl HighWatermarks {
    pub(super) fn get(&self, key: &PartitionKey) -> Option<i64> {
        self.known.get(key).copied()
    }

    /// `None` also if the leader has an older build, which does not report it.
    pub(super) fn log_start(&self, key: &PartitionKey) -> Option<i64> {
        self.log_starts.get(key).copied()
    }
}

/// The highest offset of each partition, because during an election two nodes may respond for it.
fn highest_offsets<'a>(answers: impl Iterator<Item = &'a Ends>) -> PartitionMap<i64> {
    let mut known = PartitionMap::default();
    for (topic, offsets) in answers.flatten() {
        let topic = Uuid::from_u128(*topic);
        for &(partition, offset) in offsets {
            let highest = known.entry(PartitionKey { topic, partition }).or_insert(offset);
            *highest = offset.max(*highest);
        }
    }
    known
}

/// Asks all leaders for their high watermarks.
pub(super) async fn high_watermarks(console: &Rc<Console>, view: &View) -> Rc<HighWatermarks> {
    let collect = async || {
        let gathered: Gathered<Partial<Ends>> = console
            .ask_all(view, Channel::ConsoleState, &Question::HighWatermarks)
            .await;
        HighWatermarks {
            known: highest_offsets(gathered.answers.iter().map(|(_, answer)| &answer.found)),
            log_starts: highest_offsets(gathered.answers.iter().map(|(_, answer)| &answer.log_starts)),
            unanswered: gathered.gaps(),
            _memory: gathered.memory,
        }
    };
    console.high_watermarks.get((), collect).await
}

/// Responds to [`Question::HighWatermarks`].
pub(super) async fn own_high_watermarks(console: &Console, view: &View) -> Reply {
    let all = all(console, view).await?;
    let mut ends = Ends::new();
    let mut log_starts = Ends::new();
    for (Replica { key, .. }, log) in all
        .logs()
        .filter(|(replica, log)| replica.is_leader && log.is_end_known)
    {
        (ends.entry(key.topic.as_u128()).or_default()).push((key.partition, log.high_watermark));
        (log_starts.entry(key.topic.as_u128()).or_default()).push((key.partition, log.log_start));
    }
    json(&Partial {
        found: ends,
        silent_cores: all.silent_cores.clone(),
        log_starts,
    })
}
