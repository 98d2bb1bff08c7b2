//! Removes each node and rack, and compares the outcome with what the cluster has said.

use millrace_broker::{
    commands::{self, Arguments},
    kafka::common::survival::SurvivalQuery,
};
use millrace_cluster::{controller::safe_defaults::AUTO_VOTERS, metadata::NodeId, survival::Survival};
use uuid::Uuid;

use super::{Scene, plan};
use crate::scenarios::steps::{first_partition, poll, topic_on};

pub(super) fn ask(scene: &mut Scene) -> Survival {
    let response = scene.run(async |wire| wire.exchange(0, 0, &SurvivalQuery {}.request()).await);
    let response = response.expect("node 0 responds");
    commands::result(commands::outcome(response)).expect("a result")
}

fn check(racks: &str, voters: usize, replicas: &[i32], configs: &[(&str, &str)], remedies: &[&str]) {
    let key = first_partition(Uuid::from_u128(70));
    let scene = &mut Scene::new(plan(1, racks, voters).set(AUTO_VOTERS, false));
    scene
        .stage
        .apply(0, topic_on(key, "t", replicas, configs))
        .expect("there is a quorum");
    scene.wait(1_000);
    let said = ask(scene);
    assert_eq!(said.is_safe(), remedies.is_empty(), "{said:?}");
    assert_eq!(said.obstacles.len(), remedies.len(), "{said:?}");
    for (obstacle, remedy) in said.obstacles.iter().zip(remedies) {
        assert!(obstacle.remedy.contains(remedy), "{said:?}");
    }
    let nodes = scene
        .cluster
        .nodes()
        .map(|node| (vec![node], said.nodes.contains(&(node as i32))));
    let of_rack = |rack: &str| {
        (
            racks.match_indices(rack).map(|(node, _)| node).collect(),
            said.racks.contains(&rack.to_owned()),
        )
    };
    let mut losses = Vec::from_iter(
        nodes.chain(
            ["a", "b", "c"]
                .into_iter()
                .filter(|rack| racks.contains(rack))
                .map(of_rack),
        ),
    );
    losses.sort();
    losses.dedup();
    let mut acknowledged = Vec::new();
    for (lost, is_safe) in losses {
        lost.iter().for_each(|node| scene.cut_power(*node));
        scene.wait(2_500);
        let has_quorum = lost
            .iter()
            .all(|node| !scene.cluster.image().is_active(NodeId(*node as i32)));
        let leader = scene
            .cluster
            .leader_of(key)
            .filter(|leader| has_quorum && !lost.contains(leader));
        let value = format!("without {lost:?}");
        let offset = leader.and_then(|leader| scene.produce(leader, key, value.clone()).ok());
        assert_eq!(offset.is_some(), is_safe, "{value}: {said:?}");
        if let Some(offset) = offset {
            acknowledged.push((offset, Some(value.into())));
            let records = scene.read(key).records.into_iter();
            assert_eq!(
                Vec::from_iter(records.map(|(offset, record)| (offset, record.value))),
                acknowledged
            );
        }
        lost.iter().for_each(|node| scene.start(*node));
        scene.until("all are back", |world| world.cluster.is_healthy());
        poll(scene, "the cluster says the same again", |scene| ask(scene) == said);
    }
}

#[test]
fn a_cluster_that_calls_itself_safe_survives_every_node_and_rack() {
    check("abcab", 3, &[3, 1, 2], &[], &[]);
    check("abcab", 5, &[0, 1, 2, 3, 4], &[("commit.quorum", "majority")], &[]);
    check("abc", 3, &[0, 1], &[("min.insync.replicas", "1")], &[]);
}

#[test]
fn too_few_voters_or_racks_stand_in_the_way() {
    check("abc", 1, &[0, 1, 2], &[], &["add-node 1"]);
    check("aabc", 3, &[0, 2, 3], &[], &["add-node 3"]);
    check("aab", 3, &[0, 1, 2], &[], &["another rack"]);
}

#[test]
fn a_topic_stands_in_the_way() {
    check("abc", 3, &[1, 2], &[], &["set-replicas t --replicas 3"]);
    check(
        "abc",
        3,
        &[0, 1, 2],
        &[("min.insync.replicas", "3")],
        &["min.insync.replicas=2"],
    );
    check("abca", 3, &[0, 1, 3], &[], &["cluster rebalance"]);
}
