//! Moves replicas between nodes: those of one partition, some to even out the load, or all of a
//! node.

pub(crate) mod in_sync;

use std::{
    collections::{BTreeMap, HashMap},
    thread,
    time::{Duration, Instant},
};

use bytestring::ByteString;
use millrace_broker::kafka::service::endpoints::node_of;
use millrace_client::requests::{ClientError, Cluster, Connection, Target, tell};
use millrace_cluster::{
    controller::{
        placement::{self, Place},
        racks::Racks,
    },
    metadata::NodeId,
};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        AlterPartitionReassignmentsRequest, ElectLeadersRequest, ListPartitionReassignmentsRequest, MetadataResponse,
        alter_partition_reassignments::{ReassignablePartition, ReassignableTopic},
        elect_leaders::TopicPartitions,
        metadata::MetadataResponsePartition,
    },
};
use serde::Serialize;

use super::{
    moves::{Moves, STALLED},
    snapshot::{Snapshot, names, nodes},
};

/// How often the replicas that are left are looked at.
const POLL: Duration = Duration::from_millis(500);
/// Partitions in one request: the controller changes no more than 10,000 at once.
const PARTITIONS_AT_ONCE: usize = 5_000;

/// The replicas that a partition is to have, the preferred leader first.
#[derive(Serialize)]
pub(super) struct Reassignment {
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
}

impl Reassignment {
    fn name(&self) -> String {
        format!("{}-{}", self.topic, self.partition)
    }
}

/// Moves a partition's replicas to these nodes, the preferred leader first, and waits until they are
/// in sync there.
///
/// # Errors
/// [`ClientError`].
pub fn reassign(target: &Target, topic: &str, partition: i32, replicas: Vec<i32>) -> Result<String, ClientError> {
    let mut cluster = Cluster::connect(target)?;
    cluster.partition(&ByteString::from(topic), partition)?;
    let wanted = Reassignment {
        topic: topic.to_owned(),
        partition,
        replicas,
    };
    carry_out(cluster.any(), std::slice::from_ref(&wanted))?;
    let snapshot = Snapshot::take(cluster.any())?;
    // With `core.endpoints`, either list may have the id of a core.
    let to_nodes = |all: &[i32]| Vec::from_iter(all.iter().map(|id| node_of(*id, |n| snapshot.quorum.has(n.0)).0));
    let now = to_nodes(&cluster.partition(&ByteString::from(topic), partition)?.replica_nodes);
    if now != to_nodes(&wanted.replicas) {
        let name = wanted.name();
        return Err(ClientError::Refused(format!(
            "{name} is on nodes {}: its reassignment was cancelled or replaced by another",
            ids(&now)
        )));
    }
    if Racks::of(&places(cluster.any(), &snapshot)?).are_too_few(&nodes(&now)) {
        tell(format_args!(
            "{} spans fewer racks than it could: `millrace cluster rebalance` would move it again",
            wanted.name()
        ));
    }
    Ok(format!("{} is on nodes {}\n", wanted.name(), ids(&now)))
}

/// Moves replicas to racks that their partitions lack, and from nodes that have more than others, of
/// a topic or in all, and waits until they are in sync. With `dry_run` it only says which.
///
/// # Errors
/// [`ClientError`].
pub fn rebalance(target: &Target, dry_run: bool) -> Result<String, ClientError> {
    Ok(Rebalanced::run(target, dry_run)?.to_text())
}

/// What [`rebalance`] has done, or would do.
#[derive(Serialize)]
pub(crate) struct Rebalanced {
    dry_run: bool,
    moves: Vec<Move>,
    /// Partitions that are led by their preferred leader again.
    elected: usize,
}

#[derive(Serialize)]
struct Move {
    #[serde(flatten)]
    wanted: Reassignment,
    old_replicas: Vec<i32>,
}

impl Rebalanced {
    pub(crate) fn run(target: &Target, dry_run: bool) -> Result<Self, ClientError> {
        let mut cluster = Cluster::connect(target)?;
        if !running(cluster.any())?.is_empty() {
            return Err(ClientError::Refused(
                "partitions are being reassigned: wait until that is done".to_owned(),
            ));
        }
        let snapshot = Snapshot::take(cluster.any())?;
        let places = places(cluster.any(), &snapshot)?;
        let (before, wanted): (Vec<&Vec<i32>>, Vec<_>) = evened_out(&snapshot.metadata, &places).into_iter().unzip();
        if !dry_run && !wanted.is_empty() {
            carry_out(cluster.any(), &wanted)?;
        }
        let moves = before.into_iter().cloned().zip(wanted);
        Ok(Self {
            dry_run,
            moves: moves
                .map(|(old_replicas, wanted)| Move { wanted, old_replicas })
                .collect(),
            elected: if dry_run { 0 } else { elect_preferred(cluster.any())? },
        })
    }

    pub(crate) fn to_text(&self) -> String {
        let line = |Move { wanted, old_replicas }: &Move| {
            format!(
                "{}: nodes {} -> {}\n",
                wanted.name(),
                ids(old_replicas),
                ids(&wanted.replicas)
            )
        };
        let moved = match self.moves.len() {
            0 => "the replicas are spread evenly: nothing is to be moved\n".to_owned(),
            _ if self.dry_run => self.moves.iter().map(line).collect(),
            moved => format!("the replicas of {moved} partitions were moved or have another preferred leader\n"),
        };
        match self.elected {
            0 => moved,
            led => format!("{moved}{led} partitions are led by their preferred leader again\n"),
        }
    }
}

/// What requests say of partitions, by the names of their topics.
fn by_topic<'a, T>(partitions: impl Iterator<Item = (&'a str, T)>) -> impl Iterator<Item = (ByteString, Vec<T>)> {
    let mut topics: BTreeMap<&str, Vec<T>> = BTreeMap::new();
    for (topic, partition) in partitions {
        topics.entry(topic).or_default().push(partition);
    }
    topics.into_iter().map(|(topic, all)| (ByteString::from(topic), all))
}

/// Has partitions led by their preferred leaders, where these are in sync. Returns how many had
/// another one.
fn elect_preferred(client: &mut Connection) -> Result<usize, ClientError> {
    let snapshot = Snapshot::take(client)?;
    let is_led_by_another = |p: &MetadataResponsePartition| {
        let preferred = p.replica_nodes.first().copied();
        preferred.is_some_and(|n| n != p.leader_id && p.isr_nodes.contains(&n) && !p.offline_replicas.contains(&n))
    };
    let others: Vec<_> = snapshot.partitions().filter(|(_, p)| is_led_by_another(p)).collect();
    for some in others.chunks(PARTITIONS_AT_ONCE) {
        let topics = by_topic(some.iter().map(|(topic, p)| (*topic, p.partition_index)));
        let of_topic = |(topic, partitions)| TopicPartitions { topic, partitions };
        let request = ElectLeadersRequest {
            topic_partitions: Some(topics.map(of_topic).collect()),
            ..Default::default()
        };
        let answer = client.call(2, &request)?;
        ClientError::check(answer.error_code, None)?;
        for topic in &answer.replica_election_results {
            for partition in &topic.partition_result {
                let name = format!("{}-{}", topic.topic, partition.partition_id);
                // Its leader has changed meanwhile.
                if partition.error_code != ResponseError::ElectionNotNeeded.code() {
                    ClientError::check_about(&name, partition.error_code, partition.error_message.as_ref())?;
                }
            }
        }
    }
    Ok(others.len())
}

/// Gives each partition of a topic so many replicas, and waits until they are in sync.
///
/// # Errors
/// [`ClientError`].
pub fn set_count(target: &Target, topic: &str, count: usize) -> Result<String, ClientError> {
    let mut cluster = Cluster::connect(target)?;
    cluster.topic(&ByteString::from(topic))?;
    let snapshot = Snapshot::take(cluster.any())?;
    let places = places(cluster.any(), &snapshot)?;
    let mut load = snapshot.load();
    let mut wanted = Vec::new();
    for (_, partition) in snapshot.partitions().filter(|(name, _)| *name == topic) {
        let replicas = with_count(&places, partition, count, &mut load)
            .map_err(|reason| ClientError::Refused(format!("{topic}-{}: {reason}", partition.partition_index)))?;
        let replicas: Vec<i32> = replicas.iter().map(|n| n.0).collect();
        if replicas != partition.replica_nodes {
            wanted.push(Reassignment {
                topic: topic.to_owned(),
                partition: partition.partition_index,
                replicas,
            });
        }
    }
    if !wanted.is_empty() {
        carry_out(cluster.any(), &wanted)?;
    }
    Ok(format!("each partition of topic {topic} has {count} replicas\n"))
}

/// Why a partition cannot get another replica, or lose one.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Obstacle {
    #[error("{count} replicas need {count} nodes that are up: add nodes first")]
    TooFewNodes { count: usize },
    #[error(
        "it needs a replica on node {node} to span as many racks as it can, and that node is down or not in sync. \
         Start it and try again, or choose the nodes with `millrace cluster reassign`"
    )]
    RackIsDown { node: NodeId },
}

impl Obstacle {
    /// Why a partition that is to have `count` replicas finds no substitute.
    fn of(places: &[Place], replicas: &[NodeId], leaving: Option<NodeId>, count: usize) -> Self {
        let has_other = places.iter().any(|p| p.active && !replicas.contains(&p.node));
        match placement::best_place(places, replicas, leaving, |_| 0) {
            Some(best) if has_other => Self::RackIsDown { node: best.node },
            _ => Self::TooFewNodes { count },
        }
    }
}

/// The replicas that a partition is to have if it gets `count` of them. Keeps `load` up to date.
fn with_count(
    places: &[Place],
    partition: &MetadataResponsePartition,
    count: usize,
    load: &mut BTreeMap<NodeId, usize>,
) -> Result<Vec<NodeId>, Obstacle> {
    let racks = Racks::of(places);
    let is_in_sync = |n: NodeId| partition.isr_nodes.contains(&n.0) && !partition.offline_replicas.contains(&n.0);
    let mut replicas = nodes(&partition.replica_nodes);
    let mut loses_one_in_sync = false;
    while replicas.len() > count {
        // Replicas are kept in this order: alone in a rack, in sync, the preferred leader, least
        // loaded.
        let last_to_stay = |i: &usize| {
            let node = replicas[*i];
            (
                racks.is_shared(&replicas, node),
                !is_in_sync(node),
                *i > 0,
                load.get(&node).copied(),
            )
        };
        let gone = (0..replicas.len()).max_by_key(last_to_stay);
        let gone = replicas.remove(gone.expect("it has more than count"));
        load.entry(gone).and_modify(|n| *n -= 1);
        loses_one_in_sync |= is_in_sync(gone);
    }
    if let Some(node) = replicas.iter().copied().find(|n| loses_one_in_sync && !is_in_sync(*n)) {
        return Err(Obstacle::RackIsDown { node });
    }
    while replicas.len() < count {
        let next = placement::substitute(places, &replicas, None, |n| load.get(&n).copied().unwrap_or(0));
        let next = next.ok_or_else(|| Obstacle::of(places, &replicas, None, count))?;
        *load.entry(next).or_default() += 1;
        replicas.push(next);
    }
    placement::spread_over_racks(places, &mut replicas, load);
    match racks.are_too_few(&replicas) {
        true => Err(Obstacle::of(places, &replicas, None, count)),
        false => Ok(replicas),
    }
}

/// Node ids, separated by commas.
#[must_use]
pub fn ids(all: &[i32]) -> String {
    all.iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}

/// The nodes that take new replicas when they are up: those that are not being drained.
fn places(client: &mut Connection, cluster: &Snapshot) -> Result<Vec<Place>, ClientError> {
    let draining = cluster.quorum.draining(client)?;
    let mut places = cluster.places(client)?;
    places.retain(|place| !draining.contains(&place.node.0));
    Ok(places)
}

/// The partitions whose replicas are to change, each with the present ones.
fn evened_out<'a>(metadata: &'a MetadataResponse, places: &[Place]) -> Vec<(&'a Vec<i32>, Reassignment)> {
    let topics = metadata.topics.iter();
    let mut replicas: Vec<Vec<Vec<NodeId>>> = topics
        .map(|t| t.partitions.iter().map(|p| nodes(&p.replica_nodes)).collect())
        .collect();
    placement::even_out(places, &mut replicas);
    let mut wanted = Vec::new();
    for (topic, replicas) in metadata.topics.iter().zip(replicas) {
        for (partition, replicas) in topic.partitions.iter().zip(replicas) {
            let replicas: Vec<i32> = replicas.iter().map(|n| n.0).collect();
            if replicas != partition.replica_nodes {
                let reassignment = Reassignment {
                    topic: topic.name.as_ref().map_or_else(String::new, ToString::to_string),
                    partition: partition.partition_index,
                    replicas,
                };
                wanted.push((&partition.replica_nodes, reassignment));
            }
        }
    }
    wanted
}

/// Begins reassignments and waits until they are done.
fn carry_out(client: &mut Connection, wanted: &[Reassignment]) -> Result<(), ClientError> {
    begin(client, wanted)?;
    let mut progress = Moves::new(wanted.len());
    loop {
        let running = running(client)?;
        let left = wanted
            .iter()
            .filter(|w| running.contains_key(&(w.topic.clone(), w.partition)));
        if progress.is_done(&left.map(Reassignment::name).collect::<Vec<_>>()) {
            return Ok(());
        }
        thread::sleep(POLL);
    }
}

/// Moves all replicas of a node and waits until that is done. Returns their number.
///
/// # Errors
/// [`ClientError`].
pub(super) fn move_from(client: &mut Connection, node: i32) -> Result<usize, ClientError> {
    let mut progress = None;
    // When each node was up last. One that only restarts goes on with what it has copied.
    let mut seen: HashMap<i32, Instant> = HashMap::new();
    loop {
        let running = running(client)?;
        let cluster = Snapshot::take(client)?;
        seen.extend(cluster.nodes().map(|n| (n, Instant::now())));
        let is_down = |n: i32| seen.get(&n).is_none_or(|at| at.elapsed() > STALLED);
        let left = names(cluster.held_by(node));
        let progress = progress.get_or_insert_with(|| Moves::new(left.len()));
        if progress.is_done(&left) {
            return Ok(progress.total);
        }
        cluster.check_sources(node)?;
        let wanted = plan_without(client, &cluster, &running, node, is_down)?;
        if !wanted.is_empty() {
            begin(client, &wanted)?;
        }
        thread::sleep(POLL);
    }
}

/// A reassignment that is running.
pub(super) struct Running {
    /// The replicas that the partition is to have, the preferred leader first.
    target: Vec<i32>,
    /// Those of them that it did not have before.
    adding: Vec<i32>,
}

/// Partitions that are being reassigned. Ask for them before the [`Snapshot`] that they are compared
/// with: in an older one, those that have ended since still have both old and new replicas.
///
/// # Errors
/// [`ClientError`].
pub(super) fn running(client: &mut Connection) -> Result<HashMap<(String, i32), Running>, ClientError> {
    let request = ListPartitionReassignmentsRequest {
        topics: None,
        ..Default::default()
    };
    let answer = client.call(0, &request)?;
    ClientError::check(answer.error_code, answer.error_message.as_ref())?;
    let mut found = HashMap::new();
    for topic in answer.topics {
        for partition in topic.partitions {
            let (mut target, mut adding) = (partition.replicas, partition.adding_replicas);
            target.retain(|n| !partition.removing_replicas.contains(n));
            adding.retain(|n| target.contains(n));
            let place = (topic.name.to_string(), partition.partition_index);
            found.insert(place, Running { target, adding });
        }
    }
    Ok(found)
}

/// Reassignments that replace `node` in each partition with a replica there. Those that are running
/// are left alone, unless they wait for a new replica on `node` or on one that `is_down`: these get
/// another aim.
///
/// # Errors
/// [`ClientError::Refused`] if there is no other node for a replica.
pub(super) fn plan_without(
    client: &mut Connection,
    cluster: &Snapshot,
    running: &HashMap<(String, i32), Running>,
    node: i32,
    is_down: impl Fn(i32) -> bool,
) -> Result<Vec<Reassignment>, ClientError> {
    plan(places(client, cluster)?, cluster, running, node, is_down)
}

/// As [`plan_without`], with the nodes that take new replicas.
fn plan(
    mut places: Vec<Place>,
    cluster: &Snapshot,
    running: &HashMap<(String, i32), Running>,
    node: i32,
    is_down: impl Fn(i32) -> bool,
) -> Result<Vec<Reassignment>, ClientError> {
    // The replicas of a node that is down are copied at once, even if its whole rack is lost.
    places.retain(|p| p.node.0 != node && (p.active || cluster.is_up(node)));
    let mut load = cluster.load();
    let mut wanted = Vec::new();
    for (topic, partition) in cluster.held_by(node) {
        let (topic, index) = (topic.to_owned(), partition.partition_index);
        let running = running.get(&(topic.clone(), index));
        let is_stuck = |n: i32| running.is_some_and(|r| r.adding.contains(&n)) && (n == node || is_down(n));
        let aim = running.map_or(&partition.replica_nodes, |r| &r.target);
        if running.is_some() && !aim.iter().any(|n| is_stuck(*n)) {
            continue;
        }
        let mut replicas = nodes(aim);
        for place in 0..replicas.len() {
            let leaving = replicas[place];
            if leaving.0 != node && !is_stuck(leaving.0) {
                continue;
            }
            let found = placement::substitute(&places, &replicas, Some(leaving), |n| {
                load.get(&n).copied().unwrap_or(0)
            });
            match found {
                Some(instead) => {
                    *load.entry(instead).or_default() += 1;
                    replicas[place] = instead;
                }
                None if leaving.0 == node => {
                    return Err(ClientError::Refused(
                        match Obstacle::of(&places, &replicas, Some(leaving), replicas.len()) {
                            Obstacle::TooFewNodes { .. } => format!(
                                "{topic}-{index} has a replica on every node that is up: add a node first, or give the \
                             topic fewer replicas"
                            ),
                            obstacle @ Obstacle::RackIsDown { .. } => format!("{topic}-{index}: {obstacle}"),
                        },
                    ));
                }
                // The node that is down may return.
                None => {}
            }
        }
        let replicas: Vec<i32> = replicas.iter().map(|n| n.0).collect();
        if replicas != *aim {
            wanted.push(Reassignment {
                topic,
                partition: index,
                replicas,
            });
        }
    }
    Ok(wanted)
}

fn begin(client: &mut Connection, wanted: &[Reassignment]) -> Result<(), ClientError> {
    for some in wanted.chunks(PARTITIONS_AT_ONCE) {
        begin_some(client, some)?;
    }
    Ok(())
}

fn begin_some(client: &mut Connection, wanted: &[Reassignment]) -> Result<(), ClientError> {
    let topics = by_topic(wanted.iter().map(|one| {
        let partition = ReassignablePartition {
            partition_index: one.partition,
            replicas: Some(one.replicas.clone()),
        };
        (one.topic.as_str(), partition)
    }));
    let of_topic = |(name, partitions)| ReassignableTopic { name, partitions };
    let request = AlterPartitionReassignmentsRequest {
        topics: topics.map(of_topic).collect(),
        ..Default::default()
    };
    let answer = client.call(0, &request)?;
    ClientError::check(answer.error_code, answer.error_message.as_ref())?;
    for topic in &answer.responses {
        for partition in &topic.partitions {
            let name = format!("{}-{}", topic.name, partition.partition_index);
            ClientError::check_about(&name, partition.error_code, partition.error_message.as_ref())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use millrace_net::kafka::messages::metadata::{MetadataResponseBroker, MetadataResponseTopic};

    use super::*;
    use crate::admin::snapshot::Quorum;

    /// What a drain of `node` plans for a partition with these replicas. `running` has the replicas
    /// that it is to have, and those of them that are new.
    fn planned(up: &[i32], replicas: &[i32], running: Option<(&[i32], &[i32])>, node: i32) -> Option<Vec<Vec<i32>>> {
        let broker = |n: &i32| MetadataResponseBroker {
            node_id: *n,
            ..Default::default()
        };
        let partition = MetadataResponsePartition {
            replica_nodes: replicas.to_vec(),
            ..Default::default()
        };
        let topic = MetadataResponseTopic {
            name: Some("t".into()),
            partitions: vec![partition],
            ..Default::default()
        };
        let cluster = Snapshot {
            quorum: Quorum {
                leader: 1,
                voters: vec![1],
                learners: Vec::new(),
            },
            metadata: MetadataResponse {
                brokers: up.iter().map(broker).collect(),
                topics: vec![topic],
                ..Default::default()
            },
        };
        let place = |n: &i32| Place {
            node: NodeId(*n),
            rack: None,
            active: true,
        };
        let running = running.map(|(target, adding)| {
            let running = Running {
                target: target.to_vec(),
                adding: adding.to_vec(),
            };
            (("t".to_owned(), 0), running)
        });
        let (places, running) = (up.iter().map(place).collect(), running.into_iter().collect());
        let wanted = plan(places, &cluster, &running, node, |n| !cluster.is_up(n));
        Some(wanted.ok()?.into_iter().map(|w| w.replicas).collect())
    }

    #[test]
    fn no_replica_in_sync_is_dropped_for_one_that_is_down() {
        let place = |(node, rack): (i32, &str)| Place {
            node: NodeId(node),
            rack: Some(rack.to_owned()),
            active: rack == "a",
        };
        let places: Vec<Place> = (1..).zip(["a", "a", "b", "c"]).map(place).collect();
        let partition = MetadataResponsePartition {
            replica_nodes: vec![1, 2, 3, 4],
            isr_nodes: vec![1, 2],
            ..Default::default()
        };
        let planned = with_count(&places, &partition, 2, &mut BTreeMap::new());
        assert_eq!(planned, Err(Obstacle::RackIsDown { node: NodeId(3) }));
    }

    #[test]
    fn a_drain_does_not_wait_for_new_replicas_on_nodes_that_are_down() {
        let nothing = Some(Vec::new());
        assert_eq!(planned(&[1, 2, 3, 4], &[1, 2, 3], None, 1), Some(vec![vec![4, 2, 3]]));
        assert_eq!(planned(&[1, 2, 3], &[1, 2, 3], None, 1), None, "no other node");
        // It is moving from 1 to 4.
        let (all, running) = ([4, 2, 3, 1], Some((&[4, 2, 3][..], &[4][..])));
        assert_eq!(planned(&[1, 2, 3, 4, 5], &all, running, 1), nothing, "4 is up");
        assert_eq!(planned(&[1, 2, 3, 5], &all, running, 1), Some(vec![vec![5, 2, 3]]));
        assert_eq!(planned(&[1, 2, 3], &all, running, 1), nothing, "4 may return");
        assert_eq!(planned(&[1, 2, 3], &all, running, 4), Some(vec![vec![1, 2, 3]]));
        assert_eq!(planned(&[1, 2, 3, 4, 5], &all, running, 2), nothing, "2 comes next");
    }
}
