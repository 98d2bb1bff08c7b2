//! `/console/state`: the counters of this node, with the metadata of its cluster.

use millrace_broker::share::partitions::Totals;
use millrace_cluster::access::acl::{CLUSTER, Operation, ResourceType};
use serde::{Deserialize, Serialize};

use super::{
    census::{Census, Layout, client_address},
    context::Console,
    http::reply::{Reply, json},
    load,
    viewer::{Viewer, Visitor},
};
use crate::{
    group_report::{Counted, GROUP_ID_MAX, GroupReport, Groups},
    metrics::{Reports, coordinator},
    page::{BUCKETS_US, counts},
    process,
    report::{CoordinatorReport, ShardReport},
};

/// Partitions that are shown, those with the most traffic.
const PARTITIONS_MAX: usize = 3_000;
/// Topics that are shown, the first ones by name.
const TOPICS_MAX: usize = 1_000;
/// Consumer groups that are shown, those with the most lag.
const GROUPS_MAX: usize = 1_000;

/// All that the page shows but records. Counters begin when the broker starts.
#[derive(Serialize)]
struct NodeSummary<'a> {
    version: &'static str,
    uptime_s: f64,
    connections: usize,
    /// Upper bounds of the buckets of latencies, µs.
    bounds_us: &'static [u64],
    /// `null` for a core that did not answer.
    cores: Vec<Option<Core>>,
    /// Requests by API.
    requests: Vec<Requests>,
    settings: Vec<(&'a str, &'a str)>,
    cluster: Option<ClusterState<'a>>,
    shares: Shares,
}

/// Records of share groups, in the partitions that this broker leads.
#[derive(Serialize, Deserialize)]
pub(super) struct Shares {
    locked: u64,
    delivered: u64,
    accepted: u64,
    released: u64,
    rejected: u64,
    renewed: u64,
    expired: u64,
    dead_letters: u64,
    /// Always 0. Consoles of older releases cannot read an answer without it.
    dead_letters_dropped: u64,
}

#[derive(Serialize)]
struct Core {
    busy_s: f64,
    journal_used: u64,
    journal_size: u64,
    writes: Vec<u64>,
    in_flight: usize,
    offline: Option<String>,
    partitions: usize,
}

#[derive(Serialize)]
struct Requests {
    api: String,
    errors: u64,
    /// Requests in each bucket of latencies.
    latencies: Vec<u64>,
}

#[derive(Serialize)]
struct ClusterState<'a> {
    id: String,
    me: i32,
    quorum_leader: Option<i32>,
    nodes: Vec<BrokerSummary>,
    topics: Vec<Layout<'a>>,
    topics_left_out: usize,
    partitions: Vec<LocalReplica>,
    partitions_left_out: usize,
    /// Partitions that no leader serves, including those of topics that are left out.
    offline: usize,
    groups: Vec<GroupSummary>,
    groups_left_out: usize,
}

#[derive(Serialize)]
struct BrokerSummary {
    id: i32,
    is_up: bool,
    rack: String,
    address: String,
    leads: usize,
    replicas: usize,
}

/// A replica on this broker.
#[derive(Serialize)]
struct LocalReplica {
    topic: String,
    partition: u32,
    core: usize,
    is_leader: bool,
    is_offline: bool,
    bytes: u64,
    appended: u64,
    read: u64,
    log_start: i64,
    high_watermark: i64,
}

#[derive(Serialize)]
struct GroupSummary {
    id: String,
    group_type: &'static str,
    state: &'static str,
    members: usize,
    /// Of the partitions with a replica on this broker, in topics that the viewer may describe.
    lag: i64,
    /// Committed offsets of other partitions.
    offsets_without_lag: usize,
}

/// The state, without the topics, groups and settings that ACLs hide. It needs no shard's response.
pub(super) async fn of_node(console: &Console, visitor: Visitor) -> Reply {
    let _turn = console.scraping.acquire(1).await;
    let monitor = &console.monitor;
    let reports = &monitor.reports().await;
    let known = coordinator(reports);
    let view = known.map(|known| known.view.clone()).unwrap_or_default();
    let viewer = Viewer::new(console, visitor, view);
    let visible = (viewer.is_restricted()).then(|| viewer.topics().map(|topic| topic.id).collect());
    let groups = monitor.groups(reports, Counted(visible)).await;
    let cores = reports.iter().map(|report| Some(core(report.as_ref()?, &viewer)));
    // Without the first shard's report the ACLs are unknown, and one of them may deny it.
    let shows_settings = (known.is_some() || !viewer.is_restricted()) && viewer.sees_node_settings();
    let settings = monitor.shared.static_settings.given().filter(|_| shows_settings);
    json(&NodeSummary {
        version: env!("CARGO_PKG_VERSION"),
        uptime_s: process::uptime().as_secs_f64(),
        connections: monitor.clients.connections.open(),
        bounds_us: &BUCKETS_US,
        cores: cores.collect(),
        requests: requests(reports),
        settings: settings.collect(),
        cluster: known.map(|known| cluster(reports, known, groups.as_ref(), &viewer)),
        shares: shares(reports.iter().flatten().map(|report| &report.shares)),
    })
}

/// The sums of the shards' totals.
pub(super) fn shares<'a>(shards: impl Iterator<Item = &'a Totals> + Clone) -> Shares {
    let sum = |value: fn(&Totals) -> u64| shards.clone().map(value).sum();
    Shares {
        locked: sum(|t| t.locked),
        delivered: sum(|t| t.records.delivered),
        accepted: sum(|t| t.records.accepted),
        released: sum(|t| t.records.released),
        rejected: sum(|t| t.records.rejected),
        renewed: sum(|t| t.records.renewed),
        expired: sum(|t| t.records.expired),
        dead_letters: sum(|t| t.dead_letters),
        dead_letters_dropped: 0,
    }
}

fn core(report: &ShardReport, viewer: &Viewer) -> Core {
    Core {
        busy_s: report.busy.as_secs_f64(),
        journal_used: report.journal_bytes.0,
        journal_size: report.journal_bytes.1,
        writes: counts(&report.journal_writes).to_vec(),
        in_flight: report.produces_in_flight,
        offline: report.offline.clone(),
        partitions: report.partitions.iter().filter(|p| viewer.sees(&p.key)).count(),
    }
}

fn requests(reports: &Reports) -> Vec<Requests> {
    let mut all: Vec<Requests> = Vec::new();
    for report in reports.iter().flatten().flat_map(|shard| &shard.requests) {
        let api = format!("{:?}", report.api);
        let latencies = counts(&report.latencies);
        let errors = load::errors(report).map(|(_, count)| count).sum();
        match all.iter_mut().find(|known| known.api == api) {
            Some(known) => {
                known.errors += errors;
                (known.latencies.iter_mut().zip(latencies)).for_each(|(sum, more)| *sum += more);
            }
            None => all.push(Requests {
                api,
                errors,
                latencies: latencies.to_vec(),
            }),
        }
    }
    all
}

fn cluster<'a>(
    reports: &Reports,
    known: &CoordinatorReport,
    groups: Option<&Groups>,
    viewer: &'a Viewer,
) -> ClusterState<'a> {
    let image = &known.view.image;
    let visible: Vec<_> = viewer.topics().collect();
    let census = Census::of(image, visible.iter().copied());
    let nodes = image.brokers().map(|broker| {
        let at = &broker.registration;
        BrokerSummary {
            id: at.node.0,
            is_up: !broker.fenced,
            rack: at.rack.clone().unwrap_or_default(),
            address: client_address(broker),
            leads: census.leads(at.node),
            replicas: census.replicas(at.node),
        }
    });
    let topics = visible.iter().take(TOPICS_MAX).map(|topic| Layout::of(image, topic));
    let on_cores = reports.iter().enumerate();
    let here = on_cores.flat_map(|(core, shard)| {
        shard
            .iter()
            .flat_map(move |s| s.partitions.iter().map(move |p| (core, p)))
    });
    let mut here: Vec<_> = here.filter(|(_, p)| viewer.sees(&p.key)).collect();
    let partitions_left_out = here.len().saturating_sub(PARTITIONS_MAX);
    if partitions_left_out > 0 {
        here.sort_by_key(|(_, p)| std::cmp::Reverse(p.traffic.appended_bytes + p.traffic.read_bytes));
        here.truncate(PARTITIONS_MAX);
    }
    let here = here.into_iter().filter_map(|(core, p)| {
        let topic = image.topic_by_id(&p.key.topic)?;
        let leader = topic.partitions.get(p.key.partition as usize)?.leader;
        Some(LocalReplica {
            topic: topic.name.clone(),
            partition: p.key.partition,
            core,
            is_leader: leader == Some(known.view.me),
            is_offline: p.is_offline,
            bytes: p.size_bytes,
            appended: p.traffic.appended_bytes,
            read: p.traffic.read_bytes,
            log_start: p.log_start.0,
            high_watermark: p.status.high_watermark.0,
        })
    });
    // As ListGroups decides.
    let lists_all = viewer.may(Operation::Describe, ResourceType::Cluster, CLUSTER);
    let is_listed = |group: &&GroupReport| lists_all || may_describe(viewer, group);
    let listed = groups.map(|groups| groups.all.iter().filter(is_listed).collect::<Vec<_>>());
    let group_count = match &listed {
        Some(listed) => listed.len(),
        None if lists_all => known.groups.values().sum(),
        None => 0,
    };
    let groups = most_behind(&listed.unwrap_or_default(), viewer);
    ClusterState {
        id: image.cluster_id.clone(),
        me: known.view.me.0,
        quorum_leader: known.quorum_leader.map(|node| node.0),
        nodes: nodes.collect(),
        topics_left_out: visible.len().saturating_sub(TOPICS_MAX),
        topics: topics.collect(),
        partitions: here.collect(),
        partitions_left_out,
        offline: census.unhealthy.offline,
        groups_left_out: group_count - groups.len(),
        groups,
    }
}

/// An id that was shortened cannot be compared with the ACLs.
fn may_describe(viewer: &Viewer, group: &GroupReport) -> bool {
    let is_whole = group.id.len() <= GROUP_ID_MAX;
    !viewer.is_restricted() || is_whole && viewer.may(Operation::Describe, ResourceType::Group, &group.id)
}

/// Rows for the groups whose members and offsets the viewer may describe.
fn most_behind(groups: &[&GroupReport], viewer: &Viewer) -> Vec<GroupSummary> {
    let described = groups.iter().filter(|group| may_describe(viewer, group));
    let listed = described.take(GROUPS_MAX).map(|group| GroupSummary {
        id: group.id.to_string(),
        group_type: group.group_type,
        state: group.state,
        members: group.members,
        lag: group.lag,
        offsets_without_lag: group.offsets_without_lag,
    });
    listed.collect()
}
