//! `/console/overview`: the nodes, the racks, what is wrong, and the totals of the cluster.

use std::{collections::BTreeMap, rc::Rc};

use millrace_broker::{
    host::io_driver,
    kafka::{
        common::{
            set_aside::Listed,
            survival,
            usage::{self, LimitUsage, NearLimit},
        },
        service::Service,
    },
    replication::calls::Channel,
    share::partitions::jobs::TopicJobs,
};
use millrace_cluster::{
    controller::slow_disks,
    health::ClusterProblem,
    metadata::{Broker, NodeId},
    survival::{Condition, Survival},
};
use serde::{Deserialize, Serialize};

use super::{
    buckets::Latency,
    census::{Census, client_address},
    context::Console,
    http::{
        query::Query,
        reply::{Reply, json},
    },
    jobs,
    load::{self, CoreLoad},
    nodes::{Gathered, Unanswered},
    questions::Question,
    replicas::{self, Partial},
    saturation::Saturation,
    set_aside,
    viewer::Viewer,
};
use crate::process;

/// What a node says about its process.
#[derive(Serialize, Deserialize)]
pub(super) struct Process {
    version: String,
    uptime_s: f64,
    connections: usize,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    io_driver: Option<String>,
    /// How to get a faster driver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    io_driver_advice: Option<String>,
}

impl Process {
    pub(super) fn of(console: &Console) -> Self {
        let settings = &console.monitor.shared.static_settings;
        Self {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime_s: process::uptime().as_secs_f64(),
            connections: console.monitor.clients.connections.open(),
            io_driver: Some(io_driver::chosen(settings).name().to_owned()),
            io_driver_advice: io_driver::advice(settings),
        }
    }
}

/// A node's response to [`Question::Summary`].
#[derive(Serialize, Deserialize)]
pub(super) struct NodeSummary {
    process: Process,
    cores: usize,
    /// Cores whose journal has failed, with the cause.
    offline_cores: Vec<(usize, String)>,
    /// Replicas whose log has failed, or has a damaged segment.
    offline_replicas: usize,
    bytes: u64,
    load: Option<CoreLoad>,
    /// The limits that are nearly reached.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    near_limits: Vec<LimitUsage>,
    /// Why it cannot use the object store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    store_problem: Option<String>,
    /// Partitions whose uploads fail, if there are any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    upload_problems: Option<usize>,
    /// Entries in the folder `set-aside`, if there are any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    set_aside: Option<usize>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    set_aside_entries: Vec<Listed>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    saturation: Option<Saturation>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    jobs: Vec<TopicJobs>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_disk_full: bool,
}

struct ShardSummary {
    offline_cause: Option<String>,
    limits: Vec<LimitUsage>,
    store_problem: Option<String>,
    is_disk_full: bool,
}

pub(super) async fn own_summary(console: &Console, viewer: &Viewer) -> Reply {
    let baseline = console.history.baseline();
    let of_shards = console.on_shards(|service: Rc<Service>| async move {
        ShardSummary {
            offline_cause: service.context.engine.offline_cause(),
            limits: usage::of_shard(&service),
            store_problem: service.tiering().store_problem(),
            is_disk_full: service.context.engine.is_disk_full(),
        }
    });
    let of_shards = futures_lite::future::zip(
        of_shards,
        futures_lite::future::zip(jobs::of_node(console, viewer), set_aside::of_node(console, viewer)),
    );
    let ((all, saturation), (sample, (of_shards, (jobs, set_aside)))) = futures_lite::future::zip(
        futures_lite::future::zip(replicas::all(console, &viewer.view), Saturation::of(console, viewer)),
        futures_lite::future::zip(load::sample(console), of_shards),
    )
    .await;
    let all = all?;
    let is_disk_full = of_shards.iter().flatten().any(|shard| shard.is_disk_full);
    let limits = of_shards.iter().flatten().flat_map(|shard| &shard.limits);
    let near_limits = usage::fullest(limits.filter(|row| row.is_near()).cloned());
    let visible = || all.logs().filter(|(replica, _)| viewer.sees(&replica.key));
    let store_problem = of_shards
        .iter()
        .flatten()
        .find_map(|shard| shard.store_problem.as_deref());
    let store_problem = store_problem.map(|problem| viewer.store_problem(problem).to_owned());
    let failing = visible().filter_map(|(replica, _)| replica.tiering.as_ref()?.problem.as_ref());
    let upload_problems = Some(failing.count()).filter(|count| *count > 0);
    all.answer(NodeSummary {
        process: Process::of(console),
        cores: sample.len(),
        offline_cores: (of_shards
            .into_iter()
            .enumerate()
            .filter_map(|(core, found)| Some((core, found?.offline_cause?))))
        .collect(),
        offline_replicas: visible().filter(|(_, log)| log.is_offline).count(),
        bytes: visible().map(|(_, log)| log.bytes).sum(),
        load: CoreLoad::between(&baseline, &sample),
        near_limits,
        store_problem,
        upload_problems,
        set_aside: Some(set_aside.count).filter(|count| *count > 0),
        set_aside_entries: set_aside.entries,
        saturation,
        jobs,
        is_disk_full,
    })
}

#[derive(Serialize)]
struct Overview<'a> {
    at_ms: i64,
    unanswered: &'a [Unanswered],
    cluster_id: &'a str,
    me: i32,
    version: &'static str,
    feature_level: u16,
    quorum_leader: Option<i32>,
    viewer: Identity<'a>,
    /// Sentences; none if the cluster is healthy.
    problems: Vec<String>,
    set_aside: Vec<set_aside::SetAsideRow<'a>>,
    survives: Survival,
    /// `survives` in one sentence.
    survival_summary: &'static str,
    #[serde(flatten)]
    census: &'a Census,
    /// Of all replicas.
    bytes: u64,
    connections: usize,
    #[serde(flatten)]
    traffic: Traffic,
    produce: Option<Latency>,
    fetch: Option<Latency>,
    racks: Vec<Rack<'a>>,
    nodes: Vec<NodeRow<'a>>,
}

#[derive(Serialize)]
struct Identity<'a> {
    principal: &'a str,
    is_restricted: bool,
}

#[derive(Serialize)]
struct Traffic {
    bytes_in: Option<f64>,
    records_in: Option<f64>,
    bytes_out: Option<f64>,
}

impl Traffic {
    fn of(load: Option<&CoreLoad>) -> Self {
        Self {
            bytes_in: load.map(|load| load.bytes_in),
            records_in: load.map(|load| load.records_in),
            bytes_out: load.map(|load| load.bytes_out),
        }
    }
}

#[derive(Serialize)]
struct Rack<'a> {
    name: &'a str,
    nodes: Vec<i32>,
}

#[derive(Serialize)]
struct NodeRow<'a> {
    id: i32,
    rack: Option<&'a str>,
    address: String,
    state: &'static str,
    is_voter: bool,
    leads: usize,
    replicas: usize,
    version: Option<&'a str>,
    uptime_s: Option<f64>,
    cores: Option<usize>,
    busy: Option<f64>,
    connections: Option<usize>,
    bytes: Option<u64>,
    #[serde(flatten)]
    traffic: Traffic,
}

fn node<'a>(viewer: &Viewer, broker: &'a Broker, census: &Census, summary: Option<&'a NodeSummary>) -> NodeRow<'a> {
    let (id, load) = (
        broker.registration.node,
        summary.and_then(|summary| summary.load.as_ref()),
    );
    NodeRow {
        id: id.0,
        rack: broker.registration.rack.as_deref(),
        address: client_address(broker),
        state: match summary {
            _ if broker.fenced => "down",
            Some(_) => "up",
            None => "unanswered",
        },
        is_voter: viewer.view.image.member(id).is_some_and(|member| member.voter),
        leads: census.leads(id),
        replicas: census.replicas(id),
        version: summary.map(|summary| summary.process.version.as_str()),
        uptime_s: summary.map(|summary| summary.process.uptime_s),
        cores: summary.map(|summary| summary.cores),
        busy: load.map(CoreLoad::busy),
        connections: summary.map(|summary| summary.process.connections),
        bytes: summary.map(|summary| summary.bytes),
        traffic: Traffic::of(load),
    }
}

fn racks<'a>(nodes: &[NodeRow<'a>]) -> Vec<Rack<'a>> {
    let mut racks = BTreeMap::<_, Vec<_>>::new();
    for (rack, node) in nodes.iter().filter_map(|node| Some((node.rack?, node.id))) {
        racks.entry(rack).or_default().push(node);
    }
    racks.into_iter().map(|(name, nodes)| Rack { name, nodes }).collect()
}

/// "1 partition is …" or "2 partitions are …", unless there is none.
fn counted(count: usize, noun: &str, state: &str) -> Option<String> {
    match count {
        0 => None,
        1 => Some(format!("1 {noun} is {state}")),
        _ => Some(format!("{count} {noun}s are {state}")),
    }
}

fn storage_problems(census: &Census, summaries: &BTreeMap<NodeId, &NodeSummary>) -> Vec<String> {
    let mut problems = Vec::new();
    for (&node, summary) in summaries {
        let cores = summary.offline_cores.iter();
        problems.extend(cores.map(|(core, cause)| format!("core {core} of node {node} is offline: {cause}")));
        problems.extend(counted(
            summary.offline_replicas,
            "replica",
            &format!("damaged or offline on node {node}"),
        ));
        problems.extend(counted(
            summary.set_aside.unwrap_or(0),
            "offset range",
            &format!("set aside on node {node}: see `millrace cluster status`"),
        ));
        problems.extend(match &summary.store_problem {
            Some(cause) => Some(ClusterProblem::Store { node, cause }.to_string()),
            None => counted(
                summary.upload_problems.unwrap_or(0),
                "partition",
                &format!("failing to upload on node {node}"),
            ),
        });
    }
    problems.extend(counted(census.offline, "partition", "offline"));
    problems.extend(counted(census.under_min_isr, "partition", "below min.insync.replicas"));
    problems.extend(counted(census.under_replicated, "partition", "under-replicated"));
    problems
}

async fn gather(console: &Rc<Console>, viewer: &Viewer) -> Rc<Gathered<Partial<NodeSummary>>> {
    let question = Question::Summary {
        visitor: viewer.visitor(),
    };
    let ask = async || console.ask_all(&viewer.view, Channel::ConsoleState, &question).await;
    console.summaries.get(question.clone(), ask).await
}

/// The jobs of a share group on all nodes that respond.
pub(super) async fn jobs_of(console: &Rc<Console>, viewer: &Viewer, group: &str) -> Vec<TopicJobs> {
    let gathered = gather(console, viewer).await;
    let reports = gathered.answers.iter().flat_map(|(_, answer)| &answer.found.jobs);
    jobs::visible(viewer, reports.filter(|jobs| jobs.group == group).cloned())
}

pub(super) async fn of_cluster(console: &Rc<Console>, viewer: &Viewer, query: Query) -> Reply {
    query.finish()?;
    let view = &viewer.view;
    let gathered = gather(console, viewer).await;
    let quorum_leader = console
        .monitor
        .ask(|service| async move { (service.node.coordinator().controller.quorum).with(|quorum| quorum.leader()) });
    let quorum_leader = quorum_leader.await?;
    let summaries: BTreeMap<_, _> = gathered
        .answers
        .iter()
        .map(|(node, answer)| (*node, &answer.found))
        .collect();
    let census = Census::of(&view.image, viewer.topics());
    let row = |broker| {
        node(
            viewer,
            broker,
            &census,
            summaries.get(&broker.registration.node).copied(),
        )
    };
    let nodes: Vec<NodeRow> = view.image.brokers().map(row).collect();
    let load = CoreLoad::sum(summaries.values().filter_map(|summary| summary.load.as_ref()));
    let unanswered = gathered.gaps();
    let mut problems: Vec<String> = unanswered.iter().map(|gap| gap.reason.clone()).collect();
    // A node may respond although the cluster has fenced it: this one, or one that was up a second
    // ago.
    let fenced = nodes
        .iter()
        .filter(|node| node.state == "down" && node.version.is_some());
    problems.extend(fenced.map(|node| format!("node {} is fenced", node.id)));
    problems.extend(
        quorum_leader
            .is_none()
            .then(|| format!("{}, so this page may be out of date", ClusterProblem::NoQuorum)),
    );
    let slow = slow_disks::brokers(&view.image).into_iter();
    problems.extend(slow.map(|node| ClusterProblem::SlowDisk { node }.to_string()));
    problems.extend(storage_problems(&census, &summaries));
    for (node, summary) in &summaries {
        problems.extend(summary.saturation.as_ref().map(|saturation| saturation.problem(*node)));
    }
    let jobs = jobs::visible(viewer, summaries.values().flat_map(|summary| &summary.jobs).cloned());
    problems.extend(jobs::problems(&jobs));
    let tables = summaries
        .iter()
        .map(|(node, summary)| (node.0, &summary.near_limits[..]));
    problems.extend(NearLimit::among(tables).iter().map(ToString::to_string));
    let voters = console
        .monitor
        .ask(|service| async move { survival::voters(&service.node) });
    let condition = |(node, summary): (&NodeId, &&NodeSummary)| {
        let condition = Condition {
            is_disk_full: summary.is_disk_full,
            ..Condition::default()
        };
        (*node, Some(condition))
    };
    let conditions = summaries.iter().map(condition).collect();
    let mut survives = Survival::of(&view.image, &voters.await?, &conditions);
    let is_visible = |name: &String| viewer.topics().any(|topic| topic.name == *name);
    survives
        .obstacles
        .retain(|obstacle| obstacle.topic.as_ref().is_none_or(is_visible));
    let set_aside = summaries.iter().flat_map(|(node, summary)| {
        let visible = summary
            .set_aside_entries
            .iter()
            .filter(|entry| set_aside::is_visible(viewer, entry));
        visible.map(|listed| set_aside::SetAsideRow { node: node.0, listed })
    });
    let principal = viewer.principal();
    json(&Overview {
        at_ms: gathered.at_ms,
        unanswered: &unanswered,
        cluster_id: &view.image.cluster_id,
        me: view.me.0,
        version: env!("CARGO_PKG_VERSION"),
        feature_level: view.image.feature_level,
        quorum_leader: quorum_leader.map(|node| node.0),
        viewer: Identity {
            principal: &principal,
            is_restricted: viewer.is_restricted(),
        },
        problems,
        set_aside: set_aside.collect(),
        survival_summary: survives.summary(),
        survives,
        census: &census,
        bytes: nodes.iter().filter_map(|node| node.bytes).fold(0, u64::saturating_add),
        connections: nodes
            .iter()
            .filter_map(|node| node.connections)
            .fold(0, usize::saturating_add),
        traffic: Traffic::of(load.as_ref()),
        produce: load.as_ref().and_then(|load| load.produce.latency()),
        fetch: load.as_ref().and_then(|load| load.fetch.latency()),
        racks: racks(&nodes),
        nodes,
    })
}
