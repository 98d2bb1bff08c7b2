//! Moves all replicas off a node. The plan is made again before each step.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    thread,
    time::{Duration, Instant},
};

use millrace_cli_common::requests::Cluster;
use millrace_client::requests::{ClientError, Connection, tell};
use millrace_cluster::{
    metadata::NodeId,
    planner::{Move, Obstacle, PlannedPartition, RefusedMove, Window},
};

use super::{
    moves::{Moves, STALLED},
    reassignments::{self, Running},
    snapshot::{Snapshot, ids, listed, names, numbers},
    survey::{POLL, Survey},
};

/// Time for which a drain waits for an obstacle to pass, such as an election, once nothing else is left to move.
const SETTLING: Duration = Duration::from_secs(2);

/// How a drain has ended.
pub(super) enum DrainEnd {
    /// The replicas in `kept` could not move, and all others have.
    Ended { moved: usize, kept: Vec<RefusedMove> },
    /// Someone has let the node take replicas again.
    Undone,
}

/// Moves all replicas of a node that can move, and waits until that is done.
///
/// # Errors
/// [`ClientError`].
pub(super) fn move_from(brokers: &mut Cluster, node: i32) -> Result<DrainEnd, ClientError> {
    let mut progress = None;
    // When each node was up last. One that only restarts goes on with what it has copied.
    let mut seen: HashMap<i32, Instant> = HashMap::new();
    let mut worked_at = Instant::now();
    let mut told_of = BTreeSet::new();
    loop {
        let mut survey = brokers.with_any(Survey::take)?;
        if survey.places.iter().any(|place| place.node.0 == node) {
            return Ok(DrainEnd::Undone);
        }
        seen.extend(survey.cluster.nodes().map(|n| (n, Instant::now())));
        let is_down = |n: i32| seen.get(&n).is_none_or(|at| at.elapsed() > STALLED);
        let DrainStep { mut moves, kept } = plan(&mut survey, NodeId(node), is_down);
        let mut left = names(survey.cluster.held_by(node));
        let held = left.len();
        let stuck = BTreeSet::from_iter(kept.iter().map(|refusal| &refusal.partition));
        left.retain(|name| !stuck.contains(name));
        let progress = progress.get_or_insert_with(|| Moves::new(held));
        if !progress.is_done(&left) {
            worked_at = Instant::now();
        } else if kept.is_empty() || worked_at.elapsed() > SETTLING {
            let moved = progress.total.saturating_sub(held);
            return Ok(DrainEnd::Ended { moved, kept });
        }
        brokers.with_any(|client| survey.check_disks(client, |one| one.from.contains(&NodeId(node))))?;
        let mut others = survey.advancing();
        moves.iter().for_each(|one| _ = others.remove(&one.name()));
        let awaited = awaited(&survey, &others, node, is_down);
        for (down, partitions) in awaited.iter().filter(|(down, _)| !told_of.contains(*down)) {
            progress.tell(format_args!(
                "node {down} is down, and the moves of {} wait for it. Start it, or replace it with another node \
                 (`millrace cluster drain {down}`), or end this drain with `millrace cluster drain {node} --undo`",
                listed(partitions)
            ));
        }
        told_of = awaited.into_keys().collect();
        // Moves that get another target go first, because they hold places in the window.
        moves.sort_by_cached_key(|one| !survey.running.contains_key(&one.name()));
        let mut window = Window::new(&survey.usage, others.values());
        moves.retain(|one| window.admit(one));
        brokers.with_any(|client| reassignments::begin(client, &moves))?;
        thread::sleep(POLL);
    }
}

/// The nodes that are down and hold up `running` moves of partitions on `node`, with the names of those partitions.
fn awaited(survey: &Survey, running: &Running, node: i32, is_down: impl Fn(i32) -> bool) -> BTreeMap<i32, Vec<String>> {
    let mut awaited: BTreeMap<i32, Vec<String>> = BTreeMap::new();
    for (topic, state) in survey.cluster.held_by(node) {
        let Some(one) = running.get(&format!("{topic}-{}", state.partition_index)) else {
            continue;
        };
        let is_copied = one.receivers().all(|new| state.isr_nodes.contains(&new.0));
        let needed = one.to.iter().filter(|replica| is_copied || !one.from.contains(replica));
        for down in needed.filter(|replica| is_down(replica.0)) {
            awaited.entry(down.0).or_default().push(one.name());
        }
    }
    awaited
}

/// Cancels the running moves that replace only `node`, and returns their number. Those of a node that is down
/// continue, because they restore missing copies. The replicas get their former order, and so their preferred leader.
///
/// # Errors
/// [`ClientError`].
pub(super) fn cancel_moves(client: &mut Connection, node: i32) -> Result<usize, ClientError> {
    let survey = Survey::take(client)?;
    let is_of_drain = |one: &Move| {
        let leaving = one.from.iter().filter(|replica| !one.to.contains(replica));
        survey.cluster.is_up(node) && leaving.eq([&NodeId(node)]) && one.from.len() == one.to.len()
    };
    let moves = Vec::from_iter(survey.advancing().into_values().filter(is_of_drain));
    reassignments::cancel(client, &moves)?;
    // A cancellation leaves `node` last. A drain puts the new replica where `node` was.
    let mut orders = Vec::new();
    let after = Snapshot::take(client)?;
    let still_held = BTreeSet::from_iter(names(after.held_by(node)));
    // A move that has ended meanwhile is not reversed.
    for one in moves.iter().filter(|one| still_held.contains(&one.name())) {
        let former = |replica: &NodeId| {
            if one.from.contains(replica) {
                *replica
            } else {
                NodeId(node)
            }
        };
        let order = Vec::from_iter(one.to.iter().map(former));
        if order != one.from {
            orders.push(Move::new(&one.topic, one.partition, one.from.clone(), order));
        }
    }
    if let Err(error) = reassignments::begin(client, &orders) {
        tell(format_args!(
            "the former order of the replicas is not restored: {error}"
        ));
        for one in &orders {
            let order = ids(&numbers(&one.to));
            tell(format_args!(
                "run: millrace cluster reassign {} --to {order}",
                one.name()
            ));
        }
    }
    Ok(moves.len())
}

/// What a drain can do next, and what it cannot.
pub(super) struct DrainStep {
    pub moves: Vec<Move>,
    /// The node's replicas that cannot move.
    pub kept: Vec<RefusedMove>,
}

/// The moves that replace `node` in each partition with a replica there. Running ones are left alone, unless they wait
/// for a new replica on `node` or on one that `is_down`, or keep a replica on `node` while it `is_down`: these get
/// another target.
pub(super) fn plan(survey: &mut Survey, node: NodeId, is_down: impl Fn(i32) -> bool) -> DrainStep {
    // The replicas of a node that is down are copied at once, even if its whole rack is lost.
    survey
        .places
        .retain(|place| place.node != node && (place.active || survey.cluster.is_up(node.0)));
    let is_leaving = |partition: &PlannedPartition, replica: NodeId| {
        let is_stuck = |other: &NodeId| partition.is_adding(*other) && (*other == node || is_down(other.0));
        let is_here = partition.settled.contains(&node) || partition.target.contains(&node);
        // A move does not end while a replica that it keeps is down.
        let keeps_dead = is_down(node.0) && partition.target.contains(&node);
        let may_change = partition.settled == partition.target || keeps_dead || partition.target.iter().any(is_stuck);
        is_here && may_change && (replica == node || is_stuck(&replica))
    };
    let mut plan = survey.plan();
    let mut kept = plan.replace(is_leaving);
    // A node that is down may return, and a running move counts with its whole size until it ends.
    let may_find_room = survey.advancing().values().any(|one| one.from.contains(&node));
    kept.retain(|refusal| match refusal.obstacle {
        Obstacle::Offline => false,
        Obstacle::NoRoom { .. } if may_find_room => false,
        _ => refusal.node == node,
    });
    // An offline partition keeps its replica even if a move has begun to replace it.
    kept.extend(plan.offline_on(node));
    DrainStep {
        moves: plan.moves(),
        kept,
    }
}

/// Names the partitions whose replicas cannot move, with the remedies.
pub(super) fn explain(kept: &[RefusedMove]) -> String {
    let (offline, others): (Vec<_>, Vec<_>) = kept.iter().partition(|one| one.obstacle == Obstacle::Offline);
    let named = |some: &[&RefusedMove]| listed(&Vec::from_iter(some.iter().map(|one| one.partition.clone())));
    let mut sentences = Vec::new();
    if let Some((first, more)) = others.split_first() {
        sentences.push(first.to_string());
        if !more.is_empty() {
            sentences.push(format!("No node can take the replicas of {} either", named(more)));
        }
    }
    if !offline.is_empty() {
        sentences.push(format!(
            "{} of its partitions are offline, so they cannot be copied: {}. Start the nodes that hold them, or delete \
             the topics; to accept the loss of records, elect another replica with kafka-leader-election.sh \
             --election-type UNCLEAN",
            offline.len(),
            named(&offline)
        ));
    }
    sentences.join(". ")
}

#[cfg(test)]
mod tests {
    use millrace_cluster::planner::{Usage, placement::Place};
    use millrace_net::kafka::messages::{
        MetadataResponse,
        metadata::{MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic},
    };

    use super::*;
    use crate::admin::snapshot::{Quorum, nodes};

    /// What a drain of `node` plans for a partition with these replicas. `running` has the replicas
    /// that it is to have, and those of them that are new.
    fn planned(up: &[i32], replicas: &[i32], running: Option<(&[i32], &[i32])>, node: i32) -> Option<Vec<Vec<i32>>> {
        let broker = |n: &i32| MetadataResponseBroker {
            node_id: *n,
            ..Default::default()
        };
        let partition = MetadataResponsePartition {
            replica_nodes: replicas.to_vec(),
            isr_nodes: replicas.to_vec(),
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
            let from = nodes(replicas).into_iter().filter(|node| !adding.contains(&node.0));
            ("t-0".to_owned(), Move::new("t", 0, from.collect(), nodes(target)))
        });
        let mut survey = Survey {
            running: running.into_iter().collect(),
            cluster,
            places: up.iter().map(place).collect(),
            usage: Usage::default(),
        };
        let step = plan(&mut survey, NodeId(node), |n| !up.contains(&n));
        let targets = step.moves.iter().map(|one| numbers(&one.to));
        step.kept.is_empty().then(|| targets.collect())
    }

    #[test]
    fn a_drain_does_not_wait_for_new_replicas_on_nodes_that_are_down() {
        let nothing = Some(Vec::new());
        assert_eq!(planned(&[1, 2, 3, 4], &[1, 2, 3], None, 1), Some(vec![vec![4, 2, 3]]));
        assert_eq!(planned(&[1, 2, 3], &[1, 2, 3], None, 1), None, "no other node");
        // It is moving from 1 to 4.
        let all = [4, 2, 3, 1];
        let running = Some((&[4, 2, 3][..], &[4][..]));
        assert_eq!(planned(&[1, 2, 3, 4, 5], &all, running, 1), nothing, "4 is up");
        assert_eq!(planned(&[1, 2, 3, 5], &all, running, 1), Some(vec![vec![5, 2, 3]]));
        assert_eq!(planned(&[1, 2, 3], &all, running, 1), nothing, "4 may return");
        assert_eq!(planned(&[1, 2, 3], &all, running, 4), Some(vec![vec![1, 2, 3]]));
        assert_eq!(planned(&[1, 2, 3, 4, 5], &all, running, 2), nothing, "2 comes next");
    }
}
