//! Keeps three voters, in as many racks as there are.
//!
//! Invariant: it never lowers the number of voters, and moves no vote that an operator has given or taken.

use std::{cmp::Reverse, collections::BTreeSet};

use super::{ControllerError, safe_defaults::NODES_MIN};
use crate::{
    metadata::{Image, Member, MetadataRecord, NodeId, NodeState, rows::CHOSEN_VOTE},
    planner::{placement::places, racks::Racks},
};

/// The record of an operator's choice. A vote that a drain takes may return when the drain is undone.
#[must_use]
pub fn choice(image: &Image, node: NodeId, votes: bool) -> Option<MetadataRecord> {
    let row = CHOSEN_VOTE.at(node);
    let choice = (votes || !NodeState::Draining.holds(image, node)).then_some(votes);
    (image.row(&row) != choice).then(|| row.set_or_remove(choice))
}

/// The records that give the cluster three voters. There are none if it can have only two, which fail more often than
/// one.
#[must_use]
pub fn fill(image: &Image) -> Vec<MetadataRecord> {
    let mut voters = of(image);
    let mut records = Vec::new();
    while voters.len() < NODES_MIN {
        let Some(next) = candidate(image, &voters) else {
            return Vec::new();
        };
        voters.push(next);
        records.extend(vote(image, next, true));
    }
    records
}

/// Checks that `node` can lose its vote now. `after` has that change, and the successor if there is one.
///
/// # Errors
/// [`ControllerError::InvalidRequest`] if Raft would put the removal off, or if a partial drain would leave too few
/// voters.
pub fn check_removal(before: &Image, after: &Image, node: NodeId) -> Result<(), ControllerError> {
    if !of(before).contains(&node) {
        return Ok(());
    }
    let refused = |reason: String| Err(ControllerError::InvalidRequest { reason });
    let left = of(after);
    let is_down = |voter: &&NodeId| after.broker(**voter).is_some_and(|broker| broker.fenced);
    let down = Vec::from_iter(left.iter().filter(is_down).map(ToString::to_string));
    if down.len() * 2 >= left.len() {
        return refused(format!(
            "node {node} keeps its vote, because the other voters have no majority while node {} is down. Start what \
             is down, or add a voter with `millrace cluster add-node`",
            down.join(",")
        ));
    }
    if left.len() < NODES_MIN && NodeState::Draining.holds(after, node) && !is_drained(after, node) {
        return refused(format!(
            "node {node} keeps its vote until its drain is finished or undone, because fewer than {NODES_MIN} voters \
             would be left. Add a voter with `millrace cluster add-node`"
        ));
    }
    Ok(())
}

/// Whether Raft's voters, `in_effect`, are those of the metadata.
#[must_use]
pub fn are_in_effect(image: &Image, in_effect: &[NodeId]) -> bool {
    BTreeSet::from_iter(&of(image)) == BTreeSet::from_iter(in_effect)
}

/// The next change of the voters. `in_effect` are Raft's voters, and `gone` the nodes that are to be replaced.
#[must_use]
pub fn next_change(image: &Image, in_effect: &[NodeId], gone: &BTreeSet<NodeId>) -> Vec<MetadataRecord> {
    let voters = of(image);
    if voters.len() < NODES_MIN {
        return fill(image);
    }
    // An exchange needs majorities of both the old and the new voters.
    let is_settled = in_effect.iter().all(|node| voters.contains(node))
        && voters
            .iter()
            .all(|node| gone.contains(node) || in_effect.contains(node) && image.is_active(*node));
    if !is_settled || candidate(image, &voters).is_none() {
        return Vec::new();
    }
    let racks = Racks::of(&places(image));
    let mut movable = voters.clone();
    movable.retain(|node| !image.has_row(&CHOSEN_VOTE.at(*node)));
    let is_leaving = |node: NodeId| gone.contains(&node) || is_drained(image, node);
    movable.sort_by_cached_key(|node| (!is_leaving(*node), Reverse(*node)));
    for old in movable {
        let others = Vec::from_iter(voters.iter().copied().filter(|node| *node != old));
        let is_better =
            |new: &NodeId| is_leaving(old) || racks.count_beside(&others, *new) < racks.count_beside(&others, old);
        if let Some(new) = candidate(image, &others).filter(is_better) {
            return vote(image, new, true)
                .into_iter()
                .chain(vote(image, old, false))
                .collect();
        }
    }
    Vec::new()
}

/// A node keeps its vote until it is empty, so that a drain that is undone has not moved the vote.
fn is_drained(image: &Image, node: NodeId) -> bool {
    NodeState::Draining.holds(image, node) && !image.partitions().any(|(.., state)| state.replicas.contains(&node))
}

fn of(image: &Image) -> Vec<NodeId> {
    image
        .members()
        .filter(|member| member.voter)
        .map(|member| member.node)
        .collect()
}

/// The learner whose rack has the fewest of these voters.
fn candidate(image: &Image, voters: &[NodeId]) -> Option<NodeId> {
    let racks = Racks::of(&places(image));
    let is_fit = |node: &NodeId| {
        image.is_active(*node)
            && !voters.contains(node)
            && !NodeState::Draining.holds(image, *node)
            && !NodeState::SlowDisk.holds(image, *node)
            && !image.has_row(&CHOSEN_VOTE.at(*node))
    };
    let learners = image.members().filter(|member| !member.voter).map(|member| member.node);
    learners
        .filter(is_fit)
        .min_by_key(|node| (racks.count_beside(voters, *node), image.is_distant(*node)))
}

fn vote(image: &Image, node: NodeId, voter: bool) -> Option<MetadataRecord> {
    let member = image.member(node)?.clone();
    Some(MetadataRecord::Member(Member { voter, ..member }))
}
