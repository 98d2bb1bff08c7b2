//! Moves replicas between nodes: those of one partition or topic, or some to even out the load.

pub(crate) mod in_sync;

use std::{collections::BTreeMap, thread, time::Duration};

use bytestring::ByteString;
use millrace_broker::kafka::service::endpoints::node_of;
use millrace_client::requests::{ClientError, Cluster, Connection, Target, tell};
use millrace_cluster::{
    controller::{
        placement::{self, Place},
        racks::Racks,
    },
    metadata::NodeId,
    planner::Move,
};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{ElectLeadersRequest, elect_leaders::TopicPartitions, metadata::MetadataResponsePartition},
};
use serde::Serialize;

use super::{
    moves::Moves,
    reassignments::{begin, by_topic, running},
    snapshot::{Snapshot, nodes, numbers},
    survey::{self, POLL, Survey, carry_out, refused},
};

/// Time for which a rebalance measures the traffic of partitions.
const SAMPLE: Duration = Duration::from_secs(1);
/// Partitions in one request: the controller changes no more than 10,000 at once.
const PARTITIONS_AT_ONCE: usize = 5_000;

/// Moves a partition's replicas to these nodes, the preferred leader first, and waits until they are
/// in sync there.
///
/// # Errors
/// [`ClientError`].
pub fn reassign(target: &Target, topic: &str, partition: i32, replicas: Vec<i32>) -> Result<String, ClientError> {
    let mut cluster = Cluster::connect(target)?;
    cluster.partition(&ByteString::from(topic), partition)?;
    let wanted = Move::new(topic, partition.cast_unsigned(), Vec::new(), nodes(&replicas));
    begin(cluster.any(), std::slice::from_ref(&wanted))?;
    let mut progress = Moves::new(1);
    while !progress.is_done(running(cluster.any())?.get(&wanted.name()).map(Move::name).as_slice()) {
        thread::sleep(POLL);
    }
    drop(progress);
    let snapshot = Snapshot::take(cluster.any())?;
    // With `core.endpoints`, either list may have the id of a core.
    let to_nodes = |all: &[i32]| Vec::from_iter(all.iter().map(|id| node_of(*id, |n| snapshot.quorum.has(n.0)).0));
    let now = to_nodes(&cluster.partition(&ByteString::from(topic), partition)?.replica_nodes);
    if now != to_nodes(&replicas) {
        let name = wanted.name();
        return Err(ClientError::Refused(format!(
            "{name} is on nodes {}: its reassignment was cancelled or replaced by another",
            ids(&now)
        )));
    }
    if Racks::of(&snapshot.staying(cluster.any())?).are_too_few(&nodes(&now)) {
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
    moves: Vec<ListedMove>,
    /// Partitions that are led by their preferred leader again.
    elected: usize,
}

#[derive(Serialize)]
struct ListedMove {
    topic: String,
    partition: u32,
    replicas: Vec<i32>,
    old_replicas: Vec<i32>,
    /// What the new replicas copy.
    bytes: u64,
}

impl Rebalanced {
    pub(crate) fn run(target: &Target, dry_run: bool) -> Result<Self, ClientError> {
        let mut cluster = Cluster::connect(target)?;
        let mut survey = Survey::first(cluster.any())?;
        if !survey.running.is_empty() {
            return Err(ClientError::Refused(
                "partitions are being reassigned: wait until that is done".to_owned(),
            ));
        }
        thread::sleep(SAMPLE);
        let earlier = std::mem::replace(&mut survey.usage, survey::usage(cluster.any())?);
        survey.usage.compare_with(&earlier);
        let mut plan = survey.plan();
        plan.balance();
        let moves = plan.moves();
        if !dry_run && !moves.is_empty() {
            carry_out(cluster.any(), &moves)?;
        }
        let list = |one: &Move| ListedMove {
            topic: one.topic.clone(),
            partition: one.partition,
            replicas: numbers(&one.to),
            old_replicas: numbers(&one.from),
            bytes: survey.usage.log(&one.topic, one.partition).bytes * one.receivers().count() as u64,
        };
        Ok(Self {
            dry_run,
            moves: moves.iter().map(list).collect(),
            elected: if dry_run { 0 } else { elect_preferred(cluster.any())? },
        })
    }

    pub(crate) fn to_text(&self) -> String {
        let line = |one: &ListedMove| {
            format!(
                "{}-{}: nodes {} -> {}\n",
                one.topic,
                one.partition,
                ids(&one.old_replicas),
                ids(&one.replicas)
            )
        };
        let moved = match self.moves.len() {
            0 => "the replicas are as even as sizes, racks and room allow: nothing is to be moved\n".to_owned(),
            _ if self.dry_run => self.moves.iter().map(line).collect(),
            moved => format!("the replicas of {moved} partitions were moved or have another preferred leader\n"),
        };
        match self.elected {
            0 => moved,
            led => format!("{moved}{led} partitions are led by their preferred leader again\n"),
        }
    }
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
    let survey = Survey::first(cluster.any())?;
    let mut plan = survey.plan();
    let mut load = survey.cluster.load();
    let mut wanted = Vec::new();
    for (_, partition) in survey.cluster.partitions().filter(|(name, _)| *name == topic) {
        let replicas = with_count(&survey.places, partition, count, &mut load)
            .map_err(|reason| ClientError::Refused(format!("{topic}-{}: {reason}", partition.partition_index)))?;
        let one = Move::new(
            topic,
            partition.partition_index.cast_unsigned(),
            nodes(&partition.replica_nodes),
            replicas,
        );
        if one.to != one.from {
            plan.reserve(&one, &survey.usage).map_err(refused)?;
            wanted.push(one);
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
    fn of(places: &[Place], replicas: &[NodeId], count: usize) -> Self {
        let has_other = places.iter().any(|p| p.active && !replicas.contains(&p.node));
        match placement::best_place(places, replicas, None, |_| 0) {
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
        let next = next.ok_or_else(|| Obstacle::of(places, &replicas, count))?;
        *load.entry(next).or_default() += 1;
        replicas.push(next);
    }
    placement::spread_over_racks(places, &mut replicas, load);
    match racks.are_too_few(&replicas) {
        true => Err(Obstacle::of(places, &replicas, count)),
        false => Ok(replicas),
    }
}

/// Node ids, separated by commas.
#[must_use]
pub fn ids(all: &[i32]) -> String {
    all.iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
