//! What `millrace cluster status` shows.

use std::{collections::BTreeMap, fmt, thread};

use millrace_broker::{
    kafka::common::{
        health::{ClusterFacts, ClusterProblem},
        survival::SurvivalQuery,
    },
    share::partitions::jobs::TopicJobs,
};
use millrace_client::requests::{ClientError, Connection, Target, terminal};
use millrace_cluster::{
    controller::slow_disks::SLOW_DISK,
    health::{PartitionCounts, PartitionHealth},
    metadata::NodeId,
    survival::Survival,
};
use millrace_net::kafka::messages::metadata::MetadataResponsePartition;
use serde::Serialize;

use super::{
    damage::{self, Damage, UncheckedNode},
    narrow::{self, NarrowPartition},
    node_health::{self, NodeReports},
    reassignments,
    snapshot::{Snapshot, health, is_in_sync},
    upgrade::LevelRaise,
};
use crate::admin_command;

/// Maximum number of partitions that the text names for each kind of problem.
const NAMED_MAX: usize = 20;

/// State of a cluster.
#[derive(Serialize)]
pub struct Status {
    cluster_id: Option<String>,
    /// Whether the metadata quorum has a leader. Without one, neither topics nor leaders can change.
    has_quorum: bool,
    nodes: Vec<NodeStatus>,
    /// Number of partitions.
    partitions: usize,
    /// Number of partitions with too few replicas in sync.
    under_replicated: usize,
    /// Number of partitions that no leader serves.
    offline: usize,
    /// The partitions that are offline or under-replicated.
    degraded: Vec<DegradedPartition>,
    /// The partitions that span fewer racks than they could.
    too_few_racks: Vec<NarrowPartition>,
    #[serde(flatten)]
    damage: Damage,
    #[serde(flatten)]
    reports: NodeReports,
    /// The sentences that the console shows too.
    problems: Vec<String>,
    /// The feature level, and what waits for a higher one. `None` for Apache Kafka.
    features: Option<LevelRaise>,
    /// `None` if the broker is too old, or the user lacks the right.
    survives: Option<Survival>,
}

#[derive(Serialize)]
struct NodeStatus {
    node: i32,
    /// Address for clients; `None` if the node is down.
    address: Option<String>,
    /// Its part in the metadata quorum: `leader`, `voter` or `learner`.
    quorum: &'static str,
    /// It takes no new replicas.
    draining: bool,
    /// It is draining, and has neither a replica nor a vote left.
    drained: bool,
    /// Its disk hangs or crawls.
    slow_disk: bool,
    rack: Option<String>,
    /// Partitions that it leads.
    leaderships: usize,
    replicas: usize,
    /// Partitions of which it has the only in-sync replica.
    only_copies: usize,
}

impl NodeStatus {
    fn describe_drain(&self) -> String {
        let id = self.node;
        let undo = format!("`millrace cluster drain {id} --undo`");
        if self.drained {
            return format!("node {id} is drained and takes no new replicas: {undo} ends that");
        }
        let mut left = Vec::new();
        match self.only_copies {
            _ if self.replicas == 0 => {}
            0 => left.push(format!("{} replicas", self.replicas)),
            only => left.push(format!("{} replicas ({only} without another in sync)", self.replicas)),
        }
        if self.quorum != "learner" {
            left.push("its vote".to_owned());
        }
        format!(
            "the drain of node {id} is not finished: it still has {}. `millrace cluster drain {id}` finishes the \
             drain, and {undo} ends it",
            left.join(" and ")
        )
    }
}

#[derive(Serialize)]
struct DegradedPartition {
    topic: String,
    partition: i32,
    /// `None` if it is offline.
    leader: Option<i32>,
    /// Nodes with an in-sync replica. One of them has to start if the partition is offline.
    in_sync: Vec<i32>,
    /// Nodes with a replica that is not in sync.
    lagging: Vec<i32>,
    /// Nodes that are down, if the partition is offline because its leader waits to compare logs with them.
    #[serde(skip_serializing_if = "Option::is_none")]
    waits_for: Option<Vec<i32>>,
}

impl DegradedPartition {
    fn of(topic: &str, p: &MetadataResponsePartition, health: PartitionHealth) -> Option<Self> {
        let leader = health.is_served.then_some(p.leader_id);
        let is_listed = |node: i32| is_in_sync(p, node) || health.is_offline() && p.isr_nodes.contains(&node);
        let (in_sync, lagging): (Vec<i32>, _) = p.replica_nodes.iter().partition(|node| is_listed(**node));
        let is_elected = health.is_offline() && in_sync.iter().any(|node| is_in_sync(p, *node));
        (health.is_offline() || health.is_under_replicated()).then(|| Self {
            topic: topic.to_owned(),
            partition: p.partition_index,
            leader,
            in_sync,
            lagging,
            waits_for: is_elected.then(|| p.offline_replicas.clone()),
        })
    }

    /// What is wrong with it, and what it waits for.
    fn describe(&self, has_quorum: bool) -> String {
        let nodes = |ids: &[i32]| ids.iter().map(i32::to_string).collect::<Vec<_>>().join(", ");
        let name = format!("{}-{}", self.topic, self.partition);
        match self.leader {
            None if !has_quorum => format!("offline: {name}, until the metadata quorum has a leader"),
            None if let Some(down) = &self.waits_for => format!(
                "offline: {name}, until another replica confirms its leader's log: {}. An unclean election goes on \
                 without that",
                match down.is_empty() {
                    true => "that broker logs whom it waits for".to_owned(),
                    false => format!("start node {}", nodes(down)),
                }
            ),
            None => format!(
                "offline: {name}, until one of these nodes starts: {}",
                nodes(&self.in_sync)
            ),
            Some(_) => format!("under-replicated: {name}, not in sync on node {}", nodes(&self.lagging)),
        }
    }
}

impl Status {
    /// Asks a cluster.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn of(target: &Target) -> Result<Self, ClientError> {
        let mut client = Connection::to_any(target)?;
        let snapshot = Snapshot::take(&mut client)?;
        // Who may not see settings sees the rest.
        let draining = snapshot.quorum.draining(&mut client).unwrap_or_default();
        let slow_disks = snapshot.quorum.marked(&mut client, SLOW_DISK).unwrap_or_default();
        let places = snapshot.places(&mut client)?;
        let features = LevelRaise::of(&mut client, &snapshot, None)?;
        let staying = places.iter().filter(|place| !draining.contains(&place.node.0));
        let too_few_racks = narrow::find(&mut client, &snapshot, &Vec::from_iter(staying.cloned()));
        // Without a quorum the broker would wait for one, and then refuse.
        let has_quorum = snapshot.quorum.leader >= 0;
        let moves = has_quorum.then(|| reassignments::running(&mut client).ok());
        let moves = moves.flatten().unwrap_or_default();
        let mut only_copies: BTreeMap<i32, usize> = BTreeMap::new();
        let mut counts: BTreeMap<i32, (usize, usize)> = BTreeMap::new();
        let mut partitions = 0;
        let mut under_replicated = 0;
        let mut degraded = Vec::new();
        for (topic, partition) in snapshot.partitions() {
            partitions += 1;
            let running = moves.get(&format!("{topic}-{}", partition.partition_index));
            let adding_count = running.map_or(0, |one| one.receivers().count());
            let health = health(partition, adding_count);
            under_replicated += usize::from(health.is_under_replicated());
            degraded.extend(DegradedPartition::of(topic, partition, health));
            if let [node] = partition.isr_nodes[..] {
                *only_copies.entry(node).or_default() += 1;
            }
            counts.entry(partition.leader_id).or_default().0 += 1;
            for replica in &partition.replica_nodes {
                counts.entry(*replica).or_default().1 += 1;
            }
        }
        let Snapshot { quorum, mut metadata } = snapshot;
        (metadata.brokers).retain(|broker| places.iter().any(|p| p.active && p.node.0 == broker.node_id));
        // A node that does not respond costs its timeout only once.
        let (damage, mut reports, survives) = thread::scope(|scope| {
            let survives = scope.spawn(|| admin_command::send(&mut client, &SurvivalQuery {}));
            let reports = scope.spawn(|| node_health::find(target, &metadata.brokers));
            let damage = damage::find(target, &metadata.brokers);
            let reports = reports.join().expect("asking does not panic");
            (damage, reports, survives.join().expect("asking does not panic"))
        });
        // Damage is found with other rights, and also on nodes that give no report.
        for replicas in damage.damaged.chunk_by(|one, next| one.node == next.node) {
            let report = reports.by_node.entry(NodeId(replicas[0].node)).or_default();
            report.offline.offline_replicas = report.offline.offline_replicas.max(replicas.len());
        }
        let survives: Option<Survival> = survives?.ok();
        // A node names a leader that has just died, until it needs a response from it.
        let has_quorum = has_quorum && !survives.as_ref().is_some_and(Survival::lacks_quorum);
        let mut nodes: Vec<i32> = quorum.voters.iter().chain(&quorum.learners).copied().collect();
        nodes.sort_unstable();
        let status_of = |node: i32| {
            let broker = metadata.brokers.iter().find(|b| b.node_id == node);
            let (leaderships, replicas) = counts.get(&node).copied().unwrap_or_default();
            NodeStatus {
                node,
                address: broker.map(|b| format!("{}:{}", b.host, b.port)),
                quorum: match node {
                    n if n == quorum.leader && has_quorum => "leader",
                    n if quorum.voters.contains(&n) => "voter",
                    _ => "learner",
                },
                draining: draining.contains(&node),
                drained: draining.contains(&node) && replicas == 0 && !quorum.voters.contains(&node),
                slow_disk: slow_disks.contains(&node),
                rack: places.iter().find(|p| p.node.0 == node).and_then(|p| p.rack.clone()),
                leaderships,
                replicas,
                only_copies: only_copies.get(&node).copied().unwrap_or(0),
            }
        };
        let mut status = Self {
            has_quorum,
            cluster_id: metadata.cluster_id.as_ref().map(ToString::to_string),
            nodes: nodes.into_iter().map(status_of).collect(),
            partitions,
            under_replicated,
            offline: degraded.iter().filter(|p| p.leader.is_none()).count(),
            degraded,
            too_few_racks,
            damage,
            reports,
            problems: Vec::new(),
            features,
            survives,
        };
        status.problems = status.facts().problems().iter().map(ToString::to_string).collect();
        Ok(status)
    }

    fn facts(&self) -> ClusterFacts<'_> {
        let nodes_where = |holds: fn(&NodeStatus) -> bool| {
            let nodes = self.nodes.iter().filter(|status| holds(status));
            nodes.map(|status| NodeId(status.node)).collect()
        };
        let reports = &self.reports.by_node;
        ClusterFacts {
            has_quorum: self.has_quorum,
            fenced: nodes_where(|status| status.address.is_none()),
            silent: self.reports.silent.iter().map(String::as_str).collect(),
            unchecked: self.reports.unchecked.iter().map(String::as_str).collect(),
            slow_disks: nodes_where(|status| status.slow_disk),
            partitions: PartitionCounts {
                offline: self.offline,
                under_replicated: self.under_replicated,
                under_min_isr: reports.values().map(|report| report.under_min_isr).max().unwrap_or(0),
            },
            nodes: (reports
                .iter()
                .map(|(node, report)| (*node, (&report.offline, &report.notices))))
            .collect(),
            jobs: TopicJobs::merge(reports.values().flat_map(|report| &report.notices.jobs).cloned()),
        }
    }

    /// Whether no drain is unfinished, and the cluster survives the loss of any node and any rack. `None` if the
    /// cluster has not said.
    pub(crate) fn is_safe(&self) -> Option<bool> {
        let is_draining = self.nodes.iter().any(|n| n.draining && !n.drained);
        Some(self.survives.as_ref()?.is_safe() && !is_draining)
    }

    #[must_use]
    pub(crate) fn is_degraded(&self) -> bool {
        self.facts().problems().iter().any(ClusterProblem::degrades)
    }
}

/// Whether the text names each node, partition or range that has this problem, and so needs no summary of it.
fn is_itemized(problem: &ClusterProblem) -> bool {
    matches!(
        problem,
        ClusterProblem::Down { .. }
            | ClusterProblem::SetAside { .. }
            | ClusterProblem::Offline { .. }
            | ClusterProblem::UnderReplicated { .. }
    )
}

/// A table for people.
impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "cluster {}", self.cluster_id.as_deref().unwrap_or("unknown"))?;
        writeln!(
            f,
            "{:>6}  {:24} {:9} {:8} {:>7} {:>9}",
            "node", "client address", "quorum", "rack", "leader", "replicas"
        )?;
        for n in &self.nodes {
            let (address, rack) = (
                n.address.as_deref().unwrap_or("down"),
                terminal::escaped(n.rack.as_deref().unwrap_or("-")),
            );
            writeln!(
                f,
                "{:>6}  {address:24} {:9} {rack:8} {:>7} {:>9}",
                n.node, n.quorum, n.leaderships, n.replicas
            )?;
        }
        for problem in self.facts().problems().iter().filter(|problem| !is_itemized(problem)) {
            writeln!(f, "{}", terminal::escaped(&problem.to_string()))?;
        }
        for n in self.nodes.iter().filter(|n| n.draining) {
            writeln!(f, "{}", n.describe_drain())?;
        }
        if self.nodes.iter().any(|n| n.rack.is_some()) {
            for n in self.nodes.iter().filter(|n| n.rack.is_none() && n.address.is_some()) {
                let id = n.node;
                writeln!(f, "node {id} has no broker.rack, so it counts as a rack of its own")?;
            }
        }
        writeln!(
            f,
            "{} partitions, {} under-replicated, {} offline",
            self.partitions, self.under_replicated, self.offline
        )?;
        // The internal topics have enough partitions to fill all lines.
        let mut degraded = Vec::from_iter(&self.degraded);
        degraded.sort_by_key(|partition| partition.topic.starts_with("__"));
        let (offline, lagging): (Vec<_>, Vec<_>) = degraded.into_iter().partition(|p| p.leader.is_none());
        let damaged = self.damage.damaged.iter().map(|replica| self.damage.describe(replica));
        let narrow = self.too_few_racks.iter().map(ToString::to_string);
        let describe = |p: &&DegradedPartition| p.describe(self.has_quorum);
        let left_out = first_lines(f, offline.iter().map(describe))?
            + first_lines(f, damaged)?
            + first_lines(f, lagging.iter().map(describe))?
            + first_lines(f, narrow)?;
        if left_out > 0 {
            writeln!(f, "and {left_out} more: --output json lists all")?;
        }
        if let Some(advice) = self.damage.advice() {
            writeln!(f, "{advice}")?;
        }
        for UncheckedNode { node, reason } in &self.damage.unchecked {
            writeln!(f, "node {node} was not checked for damaged replicas: {reason}")?;
        }
        write!(f, "{}", self.reports)?;
        self.survives
            .iter()
            .try_for_each(|survival| write_survival(f, survival))?;
        self.features.as_ref().map_or(Ok(()), |step| step.write_waiting(f))
    }
}

fn write_survival(f: &mut fmt::Formatter<'_>, survival: &Survival) -> fmt::Result {
    for throttle in &survival.throttles {
        writeln!(f, "{}", terminal::escaped(&throttle.to_string()))?;
    }
    writeln!(f, "{}", survival.summary())?;
    for obstacle in &survival.obstacles {
        writeln!(
            f,
            "- {}: {}",
            terminal::escaped(&obstacle.problem),
            terminal::escaped(&obstacle.remedy)
        )?;
    }
    match survival.obstacle_count.saturating_sub(survival.obstacles.len()) {
        0 => Ok(()),
        more => writeln!(f, "- and {more} more"),
    }
}

/// Writes the first [`NAMED_MAX`] lines. Returns how many more there are.
fn first_lines(f: &mut fmt::Formatter<'_>, lines: impl ExactSizeIterator<Item = String>) -> Result<usize, fmt::Error> {
    let left_out = lines.len().saturating_sub(NAMED_MAX);
    lines.take(NAMED_MAX).try_for_each(|line| writeln!(f, "{line}"))?;
    Ok(left_out)
}
