//! Who votes, as nodes join and leave.

use millrace_cluster::{
    controller::{safe_defaults::AUTO_VOTERS, voters::next_change},
    metadata::NodeId,
};
use millrace_net::kafka::messages::AddRaftVoterRequest;

use super::{Scene, create, found, plan, remove_voter, set_draining, start, voters};
use crate::scenarios::load::Load;

fn settled(scene: &mut Scene) -> Vec<i32> {
    scene.wait(3_000);
    voters(scene)
}

#[test]
fn a_growing_cluster_spreads_three_voters_over_its_racks() {
    let scene = &mut found(plan(1, "aaabbc", 1));
    for (node, expected) in (1..).zip([&[0][..], &[0, 1, 2], &[0, 1, 3], &[0, 1, 3], &[0, 3, 5]]) {
        start(scene, node);
        assert_eq!(settled(scene), expected, "with node {node}");
    }
    set_draining(scene, 5, "true");
    remove_voter(scene, 5);
    assert_eq!(voters(scene), [0, 1, 3]);
    set_draining(scene, 5, "false");
    assert_eq!(settled(scene), [0, 3, 5]);
    remove_voter(scene, 5);
    assert_eq!(settled(scene), [0, 1, 3], "the operator's choice stays");
}

#[test]
fn a_chosen_voter_stays_and_no_vote_moves_while_a_voter_is_down() {
    let scene = &mut found(plan(1, "aaab", 3));
    let request = AddRaftVoterRequest {
        cluster_id: None,
        voter_id: 2,
        ..Default::default()
    };
    assert_eq!(scene.request(0, 1, request).error_code, 0);
    scene.kill(2);
    scene.wait(2_000);
    start(scene, 3);
    assert_eq!(settled(scene), [0, 1, 2]);
    start(scene, 2);
    assert_eq!(settled(scene), [0, 2, 3]);
}

#[test]
fn an_older_cluster_keeps_its_voters_unless_it_is_told_otherwise() {
    for (is_new, given, count) in [(false, None, 1), (false, Some(true), 3), (true, Some(false), 1)] {
        let mut plan = plan(1, "abc", 1);
        plan.founding.retain(|_| is_new);
        plan.overrides
            .extend(given.map(|given| (AUTO_VOTERS, given.to_string())));
        assert_eq!(settled(&mut Scene::new(plan)).len(), count);
    }
}

#[test]
fn a_voter_keeps_its_vote_while_its_successor_is_down() {
    let scene = &mut Scene::new(plan(1, "aaab", 3).set(AUTO_VOTERS, false));
    let exchange = next_change(&scene.cluster.image(), &[0, 1, 2].map(NodeId), &Default::default());
    scene.kill(3);
    scene.wait(1_000);
    scene.stage.apply(0, exchange).expect("there is a quorum");
    assert_eq!(settled(scene), [0, 1, 2]);
    start(scene, 3);
    assert_eq!(settled(scene), [0, 1, 3]);
}

/// The leader of a busy quorum loses its vote to a learner.
fn drain_the_leader(seed: u64) -> Result<(), String> {
    let scene = &mut Scene::new(plan(seed, "aaaa", 3));
    let keys = create(scene, "t", 4, -1);
    let load = Load::start(scene, &keys);
    scene.wait(1_000 + scene.wire.below(1_000) as i64);
    let member = scene.cluster.serving(0).expect("node 0 runs");
    let quorum = &member.coordinator().controller.quorum;
    let leader = quorum.with(|quorum| quorum.leader()).expect("there is one").0;
    let before = quorum.with(|quorum| quorum.term());
    set_draining(scene, leader, "true");
    remove_voter(scene, leader);
    assert!(!settled(scene).contains(&leader));
    let elections = quorum.with(|quorum| quorum.term()) - before;
    load.finish(scene);
    (elections == 1).then_some(()).ok_or(format!("{elections} elections"))
}

#[test]
fn a_drain_of_the_quorums_leader_takes_one_election() {
    crate::histories(2, drain_the_leader);
}
