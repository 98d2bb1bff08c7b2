//! Moves all replicas off a node. The plan is made again before each step.

use std::{collections::HashMap, thread, time::Instant};

use millrace_client::requests::{ClientError, Connection};
use millrace_cluster::{
    metadata::NodeId,
    planner::{Move, Obstacle, Partition, Window},
};

use super::{
    moves::{Moves, STALLED},
    reassignments,
    snapshot::names,
    survey::{POLL, Survey, refused},
};

/// Moves all replicas of a node and waits until that is done. Returns their number.
///
/// # Errors
/// [`ClientError`].
pub(super) fn move_from(client: &mut Connection, node: i32) -> Result<usize, ClientError> {
    let mut progress = None;
    // When each node was up last. One that only restarts goes on with what it has copied.
    let mut seen: HashMap<i32, Instant> = HashMap::new();
    loop {
        let mut survey = Survey::take(client)?;
        seen.extend(survey.cluster.nodes().map(|n| (n, Instant::now())));
        let is_down = |n: i32| seen.get(&n).is_none_or(|at| at.elapsed() > STALLED);
        let left = names(survey.cluster.held_by(node));
        let progress = progress.get_or_insert_with(|| Moves::new(left.len()));
        if progress.is_done(&left) {
            return Ok(progress.total);
        }
        survey.cluster.check_sources(node)?;
        survey.check_disks(client, |one| one.from.contains(&NodeId(node)))?;
        let mut moves = plan(&mut survey, NodeId(node), is_down)?;
        let mut kept = survey.running.clone();
        moves.iter().for_each(|one| _ = kept.remove(&one.name()));
        // Moves that get another target go first, because they hold places in the window.
        moves.sort_by_cached_key(|one| !survey.running.contains_key(&one.name()));
        let mut window = Window::new(&survey.usage, kept.values());
        moves.retain(|one| window.admit(one));
        reassignments::begin(client, &moves)?;
        thread::sleep(POLL);
    }
}

/// The moves that replace `node` in each partition with a replica there. Running ones are left alone, unless they wait
/// for a new replica on `node` or on one that `is_down`: these get another target.
///
/// # Errors
/// [`ClientError::Refused`] if no other node can take a replica.
pub(super) fn plan(survey: &mut Survey, node: NodeId, is_down: impl Fn(i32) -> bool) -> Result<Vec<Move>, ClientError> {
    // The replicas of a node that is down are copied at once, even if its whole rack is lost.
    survey
        .places
        .retain(|place| place.node != node && (place.active || survey.cluster.is_up(node.0)));
    let is_leaving = |partition: &Partition, replica: NodeId| {
        let is_stuck = |other: &NodeId| partition.is_adding(*other) && (*other == node || is_down(other.0));
        let is_here = partition.settled.contains(&node) || partition.target.contains(&node);
        let may_change = partition.settled == partition.target || partition.target.iter().any(is_stuck);
        is_here && may_change && (replica == node || is_stuck(&replica))
    };
    let mut plan = survey.plan();
    for refusal in plan.replace(is_leaving) {
        // A node that is down may return, and a running move counts with its whole size until it ends.
        let may_pass = matches!(refusal.obstacle, Obstacle::NoRoom { .. })
            && survey.running.values().any(|one| one.from.contains(&node));
        if refusal.node == node && !may_pass {
            return Err(refused(refusal));
        }
    }
    Ok(plan.moves())
}

#[cfg(test)]
mod tests {
    use millrace_cluster::{controller::placement::Place, planner::Usage};
    use millrace_net::kafka::messages::{
        MetadataResponse,
        metadata::{MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic},
    };

    use super::*;
    use crate::admin::snapshot::{Quorum, Snapshot, nodes, numbers};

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
            let from = nodes(replicas).into_iter().filter(|node| !adding.contains(&node.0));
            ("t-0".to_owned(), Move::new("t", 0, from.collect(), nodes(target)))
        });
        let mut survey = Survey {
            running: running.into_iter().collect(),
            cluster,
            places: up.iter().map(place).collect(),
            usage: Usage::default(),
        };
        let moves = plan(&mut survey, NodeId(node), |n| !up.contains(&n));
        Some(moves.ok()?.iter().map(|one| numbers(&one.to)).collect())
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
