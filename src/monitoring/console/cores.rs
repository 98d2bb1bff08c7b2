//! `/console/cores`: the cores of every node, with their replicas and requests.

use std::{collections::BTreeMap, rc::Rc};

use futures_lite::future::zip;
use millrace_broker::{kafka::service::Service, replication::calls::Channel};
use millrace_cluster::metadata::NodeId;
use millrace_net::kafka::errors::ResponseError;
use serde::{Deserialize, Serialize};

use super::{
    buckets::{Buckets, Latency},
    context::Console,
    http::{
        query::Query,
        reply::{Reply, RequestFailure, json},
    },
    load::{self, Interval, Sample},
    nodes::Unanswered,
    overview::Process,
    questions::Question,
    replicas::{self, Replica, ReplicaLog},
    state::{Shares, shares},
    viewer::Viewer,
};

/// Replicas that are shown of one node.
const REPLICAS_MAX: usize = 3_000;
/// Replicas that are shown of each node, beside those of the others.
const REPLICAS_MAX_EACH: usize = 1_000;

/// A node's response to [`Question::Cores`].
#[derive(Serialize, Deserialize)]
pub(super) struct NodeCores {
    node: i32,
    #[serde(flatten)]
    process: Process,
    /// None for a core that has not responded.
    cores: Vec<Option<Core>>,
    partitions: Vec<CoreReplica>,
    partitions_left_out: usize,
    requests: Vec<Requests>,
    shares: Shares,
    /// The static settings, if the viewer may describe them.
    settings: Option<Vec<(String, String)>>,
}

#[derive(Default, Serialize, Deserialize)]
struct Core {
    offline: Option<String>,
    in_flight: usize,
    journal_used: u64,
    journal_size: u64,
    replicas: usize,
    busy: Option<f64>,
    flush: Option<Latency>,
    /// Includes the bytes that its followers get from their leaders.
    bytes_in: Option<f64>,
    bytes_out: Option<f64>,
    /// Builds before feature level 15 do not count them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    leaders: Option<usize>,
    /// The topic that has the core to itself, if the viewer may describe it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pinned: Option<String>,
}

/// A replica on the node.
#[derive(Serialize, Deserialize)]
struct CoreReplica {
    topic: String,
    partition: u32,
    core: usize,
    is_leader: bool,
    is_offline: bool,
    bytes: u64,
    bytes_in: Option<f64>,
    bytes_out: Option<f64>,
}

/// The requests of one API. Counts begin when the node starts.
#[derive(Default, Serialize, Deserialize)]
struct Requests {
    api: String,
    rate: Option<f64>,
    latency: Option<Latency>,
    count: u64,
    errors: u64,
    error_names: Vec<(String, u64)>,
}

fn requests(earlier: &Sample, later: &Sample) -> Vec<Requests> {
    let mut by_api = BTreeMap::<_, (Requests, Buckets, BTreeMap<i16, u64>)>::new();
    for (shard, counters) in later.iter().enumerate() {
        for counted in counters.iter().flat_map(|counters| &counters.requests) {
            let (row, latencies, errors) = by_api.entry(format!("{:?}", counted.api)).or_default();
            row.count += counted.latencies.count() as u64;
            (counted.errors.iter()).for_each(|(code, count)| *errors.entry(*code).or_default() += count);
            if let Some(interval) = Interval::of(earlier, later, shard) {
                let recent = interval.latencies(counted.api);
                *row.rate.get_or_insert(0.0) += interval.per_second(recent.count());
                latencies.add(&recent);
            }
        }
    }
    let name =
        |code: i16| ResponseError::from_code(code).map_or_else(|| code.to_string(), |error| format!("{error:?}"));
    let rows = by_api.into_iter().map(|(api, (row, latencies, errors))| Requests {
        api,
        latency: latencies.latency(),
        errors: errors.values().sum(),
        error_names: errors.into_iter().map(|(code, count)| (name(code), count)).collect(),
        ..row
    });
    rows.collect()
}

/// The replicas with the most traffic, by name.
fn busiest(viewer: &Viewer, mut replicas: Vec<(&Replica, &ReplicaLog)>, count: usize) -> Vec<CoreReplica> {
    if replicas.len() > count {
        // Without rates, the size decides.
        let traffic = |(replica, log): &(&Replica, &ReplicaLog)| {
            let rate = replica
                .rates
                .map_or(0.0, |rates| rates.bytes_appended + rates.bytes_out);
            std::cmp::Reverse((rate as u64, log.bytes, replica.key))
        };
        replicas.select_nth_unstable_by_key(count, traffic);
        replicas.truncate(count);
    }
    let rows = replicas.into_iter().filter_map(|(replica, log)| {
        Some(CoreReplica {
            topic: viewer.view.image.topic_by_id(&replica.key.topic)?.name.clone(),
            partition: replica.key.partition,
            core: replica.core,
            is_leader: replica.is_leader,
            is_offline: log.is_offline,
            bytes: log.bytes,
            bytes_in: replica.rates.map(|rates| rates.bytes_appended),
            bytes_out: replica.rates.map(|rates| rates.bytes_out),
        })
    });
    let mut rows: Vec<_> = rows.collect();
    rows.sort_unstable_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    rows
}

/// Responds to [`Question::Cores`].
pub(super) async fn own(console: &Console, viewer: &Viewer, replicas_max: usize) -> Reply {
    let baseline = console.history.baseline();
    let gauges = console.on_shards(|service: Rc<Service>| async move {
        let (journal_used, journal_size) = service.context.engine.journal_usage();
        let core = Core {
            offline: service.context.engine.offline_cause(),
            in_flight: service.in_flight.get(),
            journal_used,
            journal_size,
            ..Core::default()
        };
        let owner = service.context.reserved().owner(service.context.shard);
        ((core, owner), service.node.shares.totals())
    });
    let (all, (sample, gauges)) = zip(replicas::all(console, &viewer.view), zip(load::sample(console), gauges)).await;
    let all = all?;
    let visible: Vec<_> = all.logs().filter(|(replica, _)| viewer.sees(&replica.key)).collect();
    let shares = shares(gauges.iter().flatten().map(|(_, totals)| totals));
    let cores = gauges.into_iter().enumerate().map(|(shard, gauges)| {
        let interval = Interval::of(&baseline, &sample, shard);
        let ((gauges, owner), _) = gauges?;
        let here = || visible.iter().filter(|(replica, _)| replica.core == shard);
        let owner = owner.and_then(|topic| viewer.view.image.topic_by_id(&topic));
        Some(Core {
            replicas: here().count(),
            leaders: Some(here().filter(|(replica, _)| replica.is_leader).count()),
            pinned: owner
                .filter(|topic| viewer.sees(&topic.key(0)))
                .map(|topic| topic.name.clone()),
            busy: interval.map(|interval| interval.busy()),
            flush: interval.and_then(|interval| interval.flushes().latency()),
            bytes_in: interval.map(|interval| interval.bytes_appended()),
            bytes_out: interval.map(|interval| interval.bytes_out()),
            ..gauges
        })
    });
    let (cores, count) = (cores.collect(), replicas_max.min(REPLICAS_MAX));
    let given = console.monitor.shared.static_settings.given();
    let shows_settings = viewer.sees_node_settings();
    json(&NodeCores {
        node: console.me.0,
        process: Process::of(console),
        cores,
        partitions_left_out: visible.len().saturating_sub(count),
        partitions: busiest(viewer, visible, count),
        requests: requests(&baseline, &sample),
        shares,
        settings: shows_settings.then(|| given.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()),
    })
}

#[derive(Serialize)]
struct ClusterCores<'a> {
    at_ms: i64,
    unanswered: &'a [Unanswered],
    me: i32,
    nodes: Vec<&'a NodeCores>,
}

pub(super) async fn of_cluster(console: &Rc<Console>, viewer: &Viewer, mut query: Query) -> Reply {
    let chosen = query.parsed("node")?.map(NodeId);
    query.finish()?;
    viewer.require_nodes()?;
    if let Some(NodeId(unknown)) = chosen.filter(|node| viewer.view.image.broker(*node).is_none()) {
        return Err(RequestFailure::not_found(format!("the cluster has no node {unknown}")));
    }
    let question = Question::Cores {
        visitor: viewer.visitor(),
        node: console.me.0,
        replicas: if chosen.is_some() {
            REPLICAS_MAX
        } else {
            REPLICAS_MAX_EACH
        },
    };
    let ask = async || match chosen {
        Some(node) => console.ask_each(Channel::ConsoleState, [(node, &question)]).await,
        None => console.ask_all(&viewer.view, Channel::ConsoleState, &question).await,
    };
    let gathered = console.cores.get((question.clone(), chosen), ask).await;
    json(&ClusterCores {
        at_ms: gathered.at_ms,
        unanswered: &gathered.unanswered,
        me: console.me.0,
        nodes: gathered.answers.iter().map(|(_, cores)| cores).collect(),
    })
}
