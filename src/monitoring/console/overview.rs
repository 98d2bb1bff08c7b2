//! `/console/overview`: the nodes, the racks, what is wrong, and the totals of the cluster.
//!
//! A viewer who does not [see the nodes](Viewer::sees_nodes) gets their ids, racks and states, and otherwise only what
//! concerns the topics and groups that the viewer may describe.

use std::{collections::BTreeMap, rc::Rc};

use futures_lite::future::zip;
use millrace_broker::{
    host::io_driver,
    kafka::{
        common::{
            health::{ClusterFacts, ClusterProblem, NodeNotices, OfflineParts, ShardHealth, visible_jobs},
            set_aside::Listed,
            survival,
        },
        service::Service,
    },
    replication::calls::Channel,
    share::partitions::jobs::TopicJobs,
    tiering::reads::HIDDEN_PROBLEM,
};
use millrace_cluster::{
    controller::slow_disks,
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
        reply::{Reply, RequestFailure, json},
    },
    load::{self, CoreLoad},
    nodes::{Gathered, Unanswered},
    questions::Question,
    replicas::{self, Partial},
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
    #[serde(flatten)]
    offline: OfflineParts,
    bytes: u64,
    load: Option<CoreLoad>,
    #[serde(flatten)]
    notices: NodeNotices,
}

pub(super) async fn own_summary(console: &Console, viewer: &Viewer) -> Reply {
    let baseline = console.history.baseline();
    let shards = console.on_shards(|service: Rc<Service>| ShardHealth::of(service));
    let (all, (sample, shards)) = zip(replicas::all(console, &viewer.view), zip(load::sample(console), shards)).await;
    let all = all?;
    let visible = all.logs().filter(|(replica, _)| viewer.sees(&replica.key));
    all.answer(NodeSummary {
        process: Process::of(console),
        cores: sample.len(),
        offline: OfflineParts::of(&shards, &viewer.view.image, viewer),
        bytes: visible.map(|(_, log)| log.bytes).sum(),
        load: CoreLoad::between(&baseline, &sample),
        notices: NodeNotices::of(&shards, &viewer.view.image, viewer),
    })
}

#[derive(Serialize)]
struct SetAsideRow<'a> {
    node: i32,
    #[serde(flatten)]
    listed: &'a Listed,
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
    set_aside: Vec<SetAsideRow<'a>>,
    survives: Option<Survives>,
    /// `survives` in one sentence.
    survival_summary: Option<&'static str>,
    #[serde(flatten)]
    census: &'a Census,
    /// Of all replicas.
    bytes: u64,
    connections: Option<usize>,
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
    sees_nodes: bool,
}

#[derive(Serialize)]
struct Survives {
    #[serde(flatten)]
    survival: Survival,
    /// Obstacles that are left out because they name a topic which the viewer may not describe.
    hidden_obstacles: usize,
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
    address: Option<String>,
    state: &'static str,
    is_voter: Option<bool>,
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
    let id = broker.registration.node;
    let sees_nodes = viewer.sees_nodes();
    let details = summary.filter(|_| sees_nodes);
    let load = details.and_then(|summary| summary.load.as_ref());
    NodeRow {
        id: id.0,
        rack: broker.registration.rack.as_deref(),
        // The viewer's clients may be told those of another listener.
        address: sees_nodes.then(|| client_address(broker)),
        state: match summary {
            _ if broker.fenced => "down",
            Some(_) => "up",
            None => "unanswered",
        },
        is_voter: sees_nodes.then(|| viewer.view.image.member(id).is_some_and(|member| member.voter)),
        leads: census.leads(id),
        replicas: census.replicas(id),
        version: details.map(|summary| summary.process.version.as_str()),
        uptime_s: details.map(|summary| summary.process.uptime_s),
        cores: details.map(|summary| summary.cores),
        busy: load.map(CoreLoad::busy),
        connections: details.map(|summary| summary.process.connections),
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
    let reports = gathered
        .answers
        .iter()
        .flat_map(|(_, answer)| &answer.found.notices.jobs);
    visible_jobs(reports.filter(|jobs| jobs.group == group), viewer)
}

/// Whether a problem is also for a viewer who does not see the nodes. One that is not listed here is not.
fn concerns_users(problem: &ClusterProblem) -> bool {
    use ClusterProblem as P;
    match problem {
        P::Down { .. } | P::Silent { .. } | P::Fenced { .. } | P::NoQuorum => true,
        // These are only of the viewer's topics and groups.
        P::DamagedReplicas { .. } | P::FailingUploads { .. } | P::Jobs { .. } => true,
        P::Retention { .. } | P::MoreRetention { .. } => true,
        P::Offline { .. } | P::UnderMinIsr { .. } | P::UnderReplicated { .. } => true,
        P::Store { cause, .. } => *cause == HIDDEN_PROBLEM,
        _ => false,
    }
}

async fn survives(
    console: &Console,
    viewer: &Viewer,
    summaries: &BTreeMap<NodeId, &NodeSummary>,
) -> Result<Option<Survives>, RequestFailure> {
    if !viewer.sees_nodes() {
        return Ok(None);
    }
    let voters = console
        .monitor
        .ask(|service| async move { survival::voters(&service.node) });
    let condition = |(node, summary): (&NodeId, &&NodeSummary)| {
        let condition = Condition {
            is_disk_full: summary.notices.is_disk_full,
            ..Condition::default()
        };
        (*node, Some(condition))
    };
    let conditions = summaries.iter().map(condition).collect();
    let mut survival = Survival::of(&viewer.view.image, &voters.await?, &conditions);
    let listed = survival.obstacles.len();
    survival::hide_topics(&mut survival, viewer);
    Ok(Some(Survives {
        hidden_obstacles: listed - survival.obstacles.len(),
        survival,
    }))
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
    let sees_nodes = viewer.sees_nodes();
    let load = CoreLoad::sum(summaries.values().filter_map(|summary| summary.load.as_ref())).filter(|_| sees_nodes);
    let unanswered = gathered.gaps();
    let fenced = view.image.brokers().filter(|broker| broker.fenced);
    let fenced = Vec::from_iter(fenced.map(|broker| broker.registration.node));
    let silent = unanswered.iter().filter(|gap| !fenced.contains(&NodeId(gap.node)));
    let silent = Vec::from_iter(silent.map(|gap| if sees_nodes { gap.in_full() } else { gap.reason.clone() }));
    let facts = ClusterFacts {
        has_quorum: quorum_leader.is_some(),
        silent: silent.iter().map(String::as_str).collect(),
        unchecked: Vec::new(),
        fenced,
        slow_disks: slow_disks::brokers(&view.image).into_iter().collect(),
        partitions: census.unhealthy,
        nodes: (summaries
            .iter()
            .map(|(node, summary)| (*node, (&summary.offline, &summary.notices))))
        .collect(),
        jobs: visible_jobs(summaries.values().flat_map(|summary| &summary.notices.jobs), viewer),
    };
    let mut problems = facts.problems();
    problems.retain(|problem| sees_nodes || concerns_users(problem));
    let survives = survives(console, viewer, &summaries).await?;
    let connections = nodes.iter().filter_map(|node| node.connections);
    let set_aside = summaries.iter().flat_map(|(node, summary)| {
        let entries = summary.notices.set_aside_entries.iter();
        let visible = entries.filter(|entry| entry.is_visible(viewer));
        visible.map(|listed| SetAsideRow { node: node.0, listed })
    });
    let principal = viewer.principal();
    json(&Overview {
        at_ms: gathered.at_ms,
        unanswered: &unanswered,
        cluster_id: &view.image.cluster_id,
        me: view.me.0,
        version: env!("CARGO_PKG_VERSION"),
        feature_level: view.image.feature_level,
        quorum_leader: quorum_leader.filter(|_| sees_nodes).map(|node| node.0),
        viewer: Identity {
            principal: &principal,
            is_restricted: viewer.is_restricted(),
            sees_nodes,
        },
        problems: problems.iter().map(ToString::to_string).collect(),
        set_aside: set_aside.collect(),
        survival_summary: survives.as_ref().map(|survives| survives.survival.summary()),
        survives,
        census: &census,
        bytes: nodes.iter().filter_map(|node| node.bytes).fold(0, u64::saturating_add),
        connections: sees_nodes.then(|| connections.fold(0, usize::saturating_add)),
        traffic: Traffic::of(load.as_ref()),
        produce: load.as_ref().and_then(|load| load.produce.latency()),
        fetch: load.as_ref().and_then(|load| load.fetch.latency()),
        racks: racks(&nodes),
        nodes,
    })
}
