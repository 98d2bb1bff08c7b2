//! Topics with `commit.quorum=majority`: what no longer waits, and what an election must find.

use std::time::Duration;

use millrace_cluster::{
    controller::reassign::{self, Reassignment},
    metadata::{ConfigResource, NodeId},
};
use millrace_engine::{Offset, PartitionKey};
use millrace_net::kafka::errors::ResponseError::NotLeaderOrFollower;

use super::{
    Scene,
    load::Load,
    steps::{latest_offset, leader, poll, recover},
};
use crate::{
    cluster::NODES,
    node::{self, TOPIC_NAME, key},
    plan::Plan,
    requests,
    wire::To,
};

/// Node 0 leads it, and node 1 is next in line.
fn partition() -> PartitionKey {
    key(0)
}

fn at_majority(seed: u64) -> Scene {
    let plan = Plan::new(seed).at_majority().set("broker.session.timeout.ms", 3_000);
    let mut scene = Scene::new(plan.set("broker.failover.timeout.ms", 900));
    wait_for_slack(&mut scene, 1);
    scene
}

fn wait_for_slack(scene: &mut Scene, slack: usize) {
    scene.until("the partition has its slack on all nodes", |world| {
        let mut shards = (0..NODES).flat_map(|node| world.cluster.shards(node));
        shards.all(|shard| shard.context.view().image.slack(&partition()) == slack)
    });
}

fn hang(scene: &Scene, node: usize, ms: u64) {
    scene.host(node).hang_disk(Duration::from_millis(ms));
}

fn log_end(scene: &Scene, node: usize) -> Offset {
    scene.log_ends(node, partition()).expect("the node runs").0
}

/// Waits until a leader reports the end, and checks the records below it.
#[track_caller]
fn assert_records(scene: &mut Scene, expected: &[&'static str]) {
    poll(scene, "a leader reports the end", |scene| {
        let running = (scene.cluster.leader_of(partition())).filter(|node| scene.cluster.serving(*node).is_some());
        running.is_some_and(|node| latest_offset(scene, node, partition()).is_ok())
    });
    let found = Vec::from_iter(
        scene
            .read(partition())
            .records
            .into_iter()
            .map(|(_, record)| record.value),
    );
    assert_eq!(
        found,
        Vec::from_iter(expected.iter().map(|value| Some((*value).into())))
    );
}

#[test]
fn the_stalls_of_one_disk_do_not_show_and_move_nothing() {
    for stuttering in 0..NODES {
        let scene = &mut at_majority(1);
        let load = Load::start(scene, &[partition()]);
        load.progress(scene);
        let (usual, before) = (load.longest_wait(scene, 1_000), scene.cluster.image().version);
        for _ in 0..4 {
            hang(scene, stuttering, 200);
            let wait = load.longest_wait(scene, 1_000);
            assert!(2 * wait <= 3 * usual, "node {stuttering}: {wait} ms, else {usual} ms");
        }
        assert_eq!(scene.cluster.image().version, before);
        load.finish(scene);
    }
}

#[test]
fn a_record_that_the_leaders_disk_lacks_is_visible_and_survives_its_power_failure() {
    for is_back_at_once in [false, true] {
        let scene = &mut at_majority(1);
        hang(scene, 0, 900);
        assert_eq!(scene.produce(0, partition(), "x"), Ok(Offset(0)));
        assert_records(scene, &["x"]);
        let shard = scene.cluster.replica(0, partition()).expect("it runs");
        let log = shard.context.engine.partition(&partition()).expect("a log");
        assert_eq!(log.status().durable_end, Offset(0));
        drop((log, shard));
        scene.cut_power(0);
        if is_back_at_once {
            scene.start(0);
        }
        assert_records(scene, &["x"]);
    }
}

#[test]
fn records_that_the_leaders_disk_lacks_are_deleted_once_it_has_them() {
    let scene = &mut at_majority(1);
    hang(scene, 0, 100);
    assert_eq!(scene.produce(0, partition(), "x"), Ok(Offset(0)));
    let deleted = scene.run(async |wire| requests::delete_records(wire, To::Node(0), (TOPIC_NAME, 0), Offset(1)).await);
    assert_eq!(deleted, Some(Offset(1)));
}

#[test]
fn an_election_ends_at_the_replica_that_has_all_records() {
    for lagging in [1, 2] {
        let scene = &mut at_majority(1);
        assert!(scene.produce(0, partition(), "x").is_ok());
        scene.cluster.network.hold(0, lagging, 5_000);
        assert!(scene.produce(0, partition(), "y").is_ok());
        assert_eq!(log_end(scene, lagging), Offset(1));
        scene.kill(0);
        // Nothing is appended, so the end is known only once the dead leader is no longer eligible.
        assert_records(scene, &["x", "y"]);
        assert_eq!(leader(scene, partition()), 3 - lagging);
    }
}

#[test]
fn a_restored_snapshot_does_not_outvote_the_only_replica_with_a_record() {
    for (restored, lagging, all_crash) in [(0, 1, true), (2, 1, true), (0, 2, true), (2, 1, false), (1, 2, false)] {
        let scene = &mut at_majority(1);
        assert!(scene.produce(0, partition(), "x").is_ok());
        scene.wait(100);
        scene.take_snapshot(restored);
        scene.cluster.network.hold(0, lagging, 500);
        assert!(scene.produce(0, partition(), "y").is_ok());
        assert!(scene.restore_snapshot(restored));
        (0..NODES)
            .filter(|node| all_crash || *node != lagging)
            .for_each(|node| scene.kill(node));
        [restored, lagging].iter().for_each(|node| scene.start(*node));
        scene.wait(3_000);
        recover(scene);
        assert_records(scene, &["x", "y"]);
    }
}

#[test]
fn a_successor_commits_nothing_while_the_previous_leader_may_serve_reads() {
    let scene = &mut at_majority(1);
    let member = scene.cluster.serving(1).expect("it runs");
    assert!(scene.produce(0, partition(), "x").is_ok());
    scene.wait(100);
    scene
        .cluster
        .member(0)
        .expect("it runs")
        .coordinator()
        .controller
        .quorum
        .hand_over();
    scene.wait(500);
    (0..NODES).for_each(|other| scene.cluster.network.hold(other, 0, 5_000));
    scene.admin.prefer_leader(&member, partition(), 1);
    poll(scene, "node 1 acknowledges", |scene| {
        scene.produce(1, partition(), "y").is_ok()
    });
    assert_eq!(latest_offset(scene, 0, partition()), Err(NotLeaderOrFollower));
}

#[test]
fn the_slack_ends_before_the_setting_or_a_reassignment_takes_effect() {
    let scene = &mut at_majority(1);
    let set = |quorum| {
        vec![node::setting(
            ConfigResource::Topic(TOPIC_NAME.into()),
            "commit.quorum",
            quorum,
        )]
    };
    scene.stage.apply(0, set("isr")).expect("a change");
    wait_for_slack(scene, 0);
    scene.stage.apply(0, set("majority")).expect("a change");
    wait_for_slack(scene, 1);

    scene.cluster.network.hold(0, 1, 400);
    assert!(scene.produce(0, partition(), "x").is_ok());
    let only_the_lagging = Reassignment {
        topic: partition().topic,
        partition: 0,
        replicas: Some(vec![NodeId(1)]),
    };
    let record = reassign::alter(&scene.cluster.image(), &only_the_lagging).expect("a valid assignment");
    assert_eq!(log_end(scene, 1), Offset(0));
    scene.stage.apply(2, Vec::from_iter(record)).expect("a change");
    scene.until("node 1 has the only replica", |world| {
        let image = world.cluster.image();
        (image.partition(&partition().topic, 0)).is_some_and(|p| p.replicas == [NodeId(1)])
    });
    assert_records(scene, &["x"]);
}
