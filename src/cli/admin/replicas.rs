//! Moves replicas between nodes: those of one partition or topic, or some to even out the load.

pub(crate) mod in_sync;

use std::{thread, time::Duration};

use bytestring::ByteString;
use millrace_broker::kafka::service::endpoints::node_of;
use millrace_cli_common::requests::Cluster;
use millrace_client::requests::{ClientError, Connection, Target, tell};
use millrace_cluster::planner::{Move, Obstacle, racks::Racks};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{ElectLeadersRequest, elect_leaders::TopicPartitions, metadata::MetadataResponsePartition},
};
use serde::Serialize;

pub use super::snapshot::ids;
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
    while !progress.is_done(
        cluster
            .with_any(running)?
            .get(&wanted.name())
            .map(Move::name)
            .as_slice(),
    ) {
        thread::sleep(POLL);
    }
    drop(progress);
    let snapshot = cluster.with_any(Snapshot::take)?;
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
        tell(format_args!("{} spans fewer racks than it could", wanted.name()));
    }
    Ok(format!("{} is on nodes {}\n", wanted.name(), ids(&now)))
}

/// What `millrace cluster rebalance` has done, or would do.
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
        let mut survey = Survey::first(&mut cluster)?;
        if !survey.advancing().is_empty() {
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
            carry_out(&mut cluster, &moves)?;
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
            elected: if dry_run { 0 } else { cluster.with_any(elect_preferred)? },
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
                // Its leader has changed meanwhile, or its topic was deleted.
                let harmless = [ResponseError::ElectionNotNeeded, ResponseError::UnknownTopicOrPartition];
                if harmless.iter().all(|error| partition.error_code != error.code()) {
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
pub(crate) fn set_count(target: &Target, topic: &str, count: usize) -> Result<String, ClientError> {
    let mut cluster = Cluster::connect(target)?;
    cluster.topic(&ByteString::from(topic))?;
    let mut survey = Survey::first(&mut cluster)?;
    // The plan replaces the topic's running moves, so it chooses among both their old and their new replicas.
    survey.running.retain(|_, one| one.topic != topic);
    let mut plan = survey.plan();
    plan.resize(topic, count).map_err(|error| match error.obstacle {
        Obstacle::NoNode => ClientError::Refused(format!(
            "{}: {count} replicas need {count} nodes that are up: add nodes first",
            error.partition
        )),
        _ => refused(error),
    })?;
    let wanted = plan.moves();
    if !wanted.is_empty() {
        carry_out(&mut cluster, &wanted)?;
        // Moves of a deleted topic end without an error.
        cluster.topic(&ByteString::from(topic))?;
    }
    Ok(format!("each partition of topic {topic} has {count} replicas\n"))
}
