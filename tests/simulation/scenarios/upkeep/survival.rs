//! Removes each node and rack, and compares the outcome with what the cluster has said.

use millrace_broker::{
    commands::{self, Arguments},
    kafka::common::survival::SurvivalQuery,
};
use millrace_cluster::{
    controller::{fixed_placement, safe_defaults::AUTO_VOTERS},
    metadata::{ConfigResource, MetadataRecord, NodeId},
    survival::{Conditions, Survival},
};
use millrace_engine::{PartitionKey, disk::sim::Fault};
use uuid::Uuid;

use super::{Scene, create, plan, replicas};
use crate::{
    node::{FREE_BYTES_MIN, setting},
    plan::Plan,
    scenarios::steps::{first_partition, poll, reassign, topic_on, wait_for_isr},
};

const KEY: PartitionKey = first_partition(Uuid::from_u128(70));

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
    let fixed = [(fixed_placement::SETTING, "true")];
    check("abca", 3, &[0, 1, 3], &fixed, &["cluster reassign"]);
}

/// A safe cluster whose node 0 leads a quiet partition.
fn with_quiet_partition(plan: Plan) -> Scene {
    let mut scene = Scene::new(plan);
    let topic = topic_on(KEY, "t", &[0, 1, 2], &[]);
    scene.stage.apply(0, topic).expect("there is a quorum");
    poll(&mut scene, "the cluster is safe", |scene| ask(scene).is_safe());
    scene
}

/// The one obstacle of a cluster that is not safe.
fn obstacle(scene: &mut Scene) -> String {
    let said = ask(scene);
    assert!(!said.is_safe() && said.obstacle_count == 1, "{said:?}");
    format!("{}: {}", said.obstacles[0].problem, said.obstacles[0].remedy)
}

#[test]
fn a_follower_with_a_full_disk_is_no_spare_copy() {
    let scene = &mut with_quiet_partition(plan(1, "abc", 3).set("disk.free.bytes.min", FREE_BYTES_MIN));
    let host = scene.host(2);
    host.inject(Fault::Full(host.used() + FREE_BYTES_MIN / 2));
    scene.wait(2_000);
    wait_for_isr(scene, KEY, 3);
    assert!(obstacle(scene).starts_with("the disk of node 2 is full"));
    assert_eq!(ask(scene).nodes, [2]);
    scene.host(2).inject(Fault::Full(1 << 40));
    poll(scene, "the cluster is safe again", |scene| ask(scene).is_safe());
}

#[test]
fn followers_that_cannot_reach_each_other_cannot_replace_their_leader() {
    let scene = &mut Scene::new(plan(1, "abcbc", 3).set(AUTO_VOTERS, false));
    let topic = topic_on(KEY, "t", &[0, 3, 4], &[]);
    scene.stage.apply(0, topic).expect("there is a quorum");
    poll(scene, "the cluster is safe", |scene| ask(scene).is_safe());
    scene.cluster.network.cut_for(3, 4, 600_000);
    scene.wait(1_000);
    assert!(obstacle(scene).starts_with("nodes 3 and 4 cannot reach each other"));
    wait_for_isr(scene, KEY, 3);
    assert!(!ask(scene).nodes.contains(&0));
    scene.cluster.network.heal();
    poll(scene, "the cluster is safe again", |scene| ask(scene).is_safe());
}

#[test]
fn a_node_without_a_rack_counts_as_one() {
    let scene = &mut Scene::new(plan(1, "aaa", 3));
    let image = scene.cluster.image();
    let voters = [0, 1, 2].map(NodeId);
    assert_eq!(Survival::of(&image, &voters, &Conditions::new()).any_rack, None);
    let mut registration = image.broker(NodeId(2)).expect("it is registered").registration.clone();
    registration.rack = None;
    let said = Survival::of(
        &image.apply(&[MetadataRecord::Broker(registration)]),
        &voters,
        &Conditions::new(),
    );
    assert!(said.any_node && said.any_rack == Some(false), "{said:?}");
    assert_eq!(said.obstacles[0].remedy, "start a node in another rack");
}

#[test]
fn no_remedy_needs_a_rack_that_is_down() {
    let plan = plan(1, "abcab", 3)
        .set("auto.replica.rebalance.enable", true)
        .set("broker.replacement.timeout.ms", 1_000)
        .set("replica.imbalance.check.interval.ms", 1_000);
    let scene = &mut Scene::new(plan);
    let keys = create(scene, "t", 2, -1);
    scene.kill(2);
    poll(scene, "the node is replaced", |scene| {
        keys.iter().all(|key| !replicas(scene, *key).contains(&2)) && !super::voters(scene).contains(&2)
    });
    assert_eq!(
        obstacle(scene),
        "too few nodes or racks are left while node 2 is down: start it, or another node in its place"
    );
}

#[test]
fn a_throttle_is_named_with_its_source_and_as_the_cause_of_a_slow_repair() {
    let rate = "leader.replication.throttled.rate";
    let scene = &mut with_quiet_partition(plan(1, "abc", 3).set(rate, 1_000));
    assert_eq!(ask(scene).throttles[1].remedy, format!("restart node 1 without {rate}"));
    let of_all = setting(ConfigResource::Broker(None), rate, "2000");
    let of_one = setting(ConfigResource::Broker(Some(NodeId(1))), rate, "3000");
    scene.stage.apply(0, vec![of_all, of_one]).expect("there is a quorum");
    let throttles = ask(scene).throttles;
    assert_eq!(Vec::from_iter(throttles.iter().map(|one| one.rate)), [3_000, 2_000]);
    assert!(throttles[0].remedy.contains("unset broker 1 "), "{throttles:?}");
    assert!(throttles[1].remedy.contains("unset broker default ") && throttles[1].nodes == [0, 2]);

    reassign(scene, KEY, &[0, 1]);
    poll(scene, "a replica is dropped", |scene| replicas(scene, KEY).len() == 2);
    (0..40).for_each(|_| _ = scene.produce(0, KEY, vec![7; 10_000]).expect("two are in sync"));
    reassign(scene, KEY, &[0, 1, 2]);
    scene.wait(1_000);
    assert!(obstacle(scene).contains(&format!("raise or remove {rate}")));
}
