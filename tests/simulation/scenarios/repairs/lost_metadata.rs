//! The quorum goes on without a topic that two voters had committed: one has lost it, and the other is down.

use std::path::Path;

use millrace_broker::node::controller;
use millrace_cluster::{
    controller::topics,
    metadata::{ConfigResource, NodeId},
    raft::Quorum,
};
use millrace_engine::PartitionKey;

use super::{
    ALL, Scene, configure, has_logged, plan, poll, start, stop,
    topic::{COUNT, Topic, files_with},
    wait_for_log,
};
use crate::{
    cluster::NODES,
    node,
    plan::{DATA, Plan},
};

const OLD: Topic = Topic::new(0, "old", ALL);
const LOST: Topic = Topic::new(1, "lost", &[0, 1]);

/// Only node 1 has the topic [`LOST`] and its records, and all nodes are down. Node 1 has logged that the
/// topic's creation is committed only if another change came after it.
fn lose_a_topic(plan: Plan, has_later_change: bool) -> Scene {
    let mut scene = Scene::new(plan);
    scene.kill(2);
    OLD.wait_for_isr(&mut scene, &[0, 1]);
    scene.wait(500);
    scene.take_snapshot(0);
    scene.stage.apply(0, LOST.founding()).expect("a change");
    LOST.write(&mut scene, 0..COUNT);
    if has_later_change {
        configure(&mut scene, Some(LOST), "retention.ms", "123456789");
        scene.wait(100);
    }
    assert!(scene.restore_snapshot(0));
    scene.kill(1);
    scene
}

fn has_last_record(scene: &Scene, folder: &Path, extension: &str) -> bool {
    !files_with(scene.host(1), folder, extension, LOST.label(COUNT - 1).as_bytes()).is_empty()
}

#[track_caller]
fn assert_creation_is_set_aside(scene: &Scene) {
    assert!(has_logged(scene, 1, "without the last changes of the metadata"));
    let folder = Path::new(DATA).join("set-aside/__cluster_metadata");
    assert_eq!(
        files_with(scene.host(1), &folder, "txt", b"create topic \"lost\"").len(),
        1
    );
}

/// Makes the running voters replace their logs by snapshots.
fn compact_metadata(scene: &mut Scene) {
    let name = "x".repeat(30_000);
    for round in 0..3 {
        let setting = |n| {
            node::setting(
                ConfigResource::Topic("filling".into()),
                "x",
                format!("{name}{round}{n}"),
            )
        };
        scene.stage.apply(0, (0..100).map(setting).collect()).expect("a change");
    }
    scene.wait(2_000);
}

#[test]
fn a_snapshot_hides_no_lost_change() {
    for has_later_change in [false, true] {
        let mut plan = plan(1, &[OLD]);
        (plan.storage.journal_slot_bytes, plan.storage.queue_bytes) = (512 << 10, 16 << 20);
        let scene = &mut lose_a_topic(plan, has_later_change);
        start(scene, &[0, 2]);
        compact_metadata(scene);
        scene.start(1);
        if has_later_change {
            wait_for_log(scene, 1, "have gone on without committed metadata");
        } else {
            start(scene, &[1]);
            assert_creation_is_set_aside(scene);
        }
    }
}

#[test]
fn the_records_of_a_forgotten_election_are_set_aside() {
    const ORDERS: Topic = Topic::new(0, "orders", ALL);
    let scene = &mut Scene::new(plan(1, &[ORDERS]));
    let [bad, deposed, late] = [0, 1, 2].map(|n| (scene.cluster.quorum_leader() + n) % NODES);
    let pair = |a: usize, b: usize| [a.min(b), a.max(b)];
    ORDERS.lead(scene, deposed);
    ORDERS.write(scene, 0..10);
    scene.wait(500);
    scene.take_snapshot(bad);
    // The fencing is the last change of the metadata, so the late node does not log that it is committed. The deposed
    // leader does not crash, so it compares no logs.
    scene.pause(deposed, 3_600_000);
    [bad, late]
        .into_iter()
        .for_each(|other| scene.cluster.network.cut_for(deposed, other, 3_600_000));
    poll(scene, "another node leads", |scene| {
        ORDERS.leader(scene) != Some(deposed)
    });
    ORDERS.write(scene, 10..13);
    assert!(scene.restore_snapshot(bad));
    scene.kill(late);
    scene.cluster.network.heal();
    scene.pause(deposed, 0);
    start(scene, &[bad]);
    ORDERS.wait_for_isr(scene, &pair(bad, deposed));
    ORDERS.write(scene, 100..110);
    start(scene, &[late]);
    ORDERS.wait_for_isr(scene, ALL);
    assert!((ORDERS.set_aside(scene, late).into_iter()).eq((10..13).map(|n| (n, ORDERS.value(n)))));
    ORDERS.lead(scene, late);
    ORDERS.assert_values(scene, (0..).zip((0..10).chain(100..110).map(|n| ORDERS.value(n))));
}

#[test]
fn a_partition_that_is_added_again_does_not_replace_the_records_of_a_forgotten_one() {
    const NARROW: Topic = Topic::new(0, "narrow", &[1, 0]);
    let key = PartitionKey {
        partition: 1,
        ..NARROW.key
    };
    let grow = |scene: &mut Scene| {
        let (image, member) = (scene.cluster.image(), scene.cluster.serving(0).expect("it runs"));
        let replicas = [vec![NodeId(0), NodeId(1)]];
        let records = topics::grow(
            &image,
            &controller::defaults(&member, &image),
            NARROW.name,
            2,
            Some(&replicas),
        );
        scene.stage.apply(0, records.expect("it may grow")).expect("a change");
        scene.wait(100);
    };
    let scene = &mut Scene::new(plan(1, &[NARROW]));
    scene.kill(2);
    scene.wait(1_000);
    scene.take_snapshot(0);
    grow(scene);
    assert!(scene.produce(0, key, "forgotten").is_ok());
    assert!(scene.restore_snapshot(0));
    scene.kill(1);
    start(scene, &[0, 2]);
    scene.wait(1_000);
    grow(scene);
    start(scene, &[1]);
    wait_for_log(scene, 1, "offsets 0 to 0 are set aside");
}

#[test]
fn a_voter_stops_and_keeps_its_folder_if_the_quorum_has_replaced_its_committed_entries() {
    for seed in 1..=3 {
        let scene = &mut lose_a_topic(plan(seed, &[OLD]), true);
        start(scene, &[0, 2]);
        scene.start(1);
        wait_for_log(scene, 1, "have gone on without committed metadata");
        scene.wait(3_000);
        assert!(scene.cluster.serving(1).is_none());
        assert!(
            ["journal", "segment"]
                .iter()
                .any(|kind| has_last_record(scene, Path::new(DATA), kind))
        );
    }
}

#[test]
fn a_restored_voter_does_not_repeat_the_term_that_it_has_forgotten() {
    let term = |scene: &Scene| {
        let member = scene.cluster.member(0).expect("it runs");
        member.coordinator().controller.quorum.with(Quorum::term)
    };
    let scene = &mut Scene::new(plan(1, &[OLD]));
    let before = scene.host(0).after_kill();
    stop(scene, &[1]);
    scene.kill(0);
    scene.wait(1_000);
    start(scene, &[0]);
    let forgotten = term(scene);
    assert!(forgotten > 1_000, "no term was skipped");
    scene.wait(2_000);
    scene.kill(2);
    scene.restore_disk(0, before);
    start(scene, &[0, 1]);
    assert!(term(scene) > forgotten, "{} after {forgotten}", term(scene));
}

#[test]
fn a_voter_sets_aside_the_replicas_of_a_topic_that_is_missing_without_a_deletion() {
    let scene = &mut lose_a_topic(plan(1, &[OLD]), false);
    start(scene, &[0, 2]);
    start(scene, &[1]);
    assert!(scene.cluster.image().topic(LOST.name).is_none());
    assert_creation_is_set_aside(scene);
    assert!(has_logged(
        scene,
        1,
        &format!("offsets 0 to {} are set aside", COUNT - 1)
    ));
    scene.cut_power(1);
    start(scene, &[1]);
    OLD.wait_for_isr(scene, ALL);
    assert!(has_last_record(scene, &Path::new(DATA).join("set-aside"), "segment"));
}

#[test]
fn a_node_that_has_missed_the_deletion_of_a_topic_sets_nothing_aside() {
    let scene = &mut Scene::new(plan(1, &[LOST]));
    LOST.write(scene, 0..COUNT);
    scene.kill(1);
    (scene.stage.apply(0, topics::delete(LOST.key.topic))).expect("a change");
    start(scene, &[1]);
    poll(scene, "the segments are deleted", |scene| {
        !has_last_record(scene, Path::new(DATA), "segment")
    });
}

#[test]
fn a_setting_makes_two_voters_wait_for_the_third() {
    let plan = plan(1, &[OLD]).set("unproven.leader.election.enable", false);
    let scene = &mut lose_a_topic(plan, true);
    scene.start(0);
    scene.start(2);
    scene.wait(10_000);
    assert!(ALL.iter().all(|node| scene.cluster.serving(*node).is_none()));
    start(scene, ALL);
    LOST.wait_for_isr(scene, LOST.replicas);
    LOST.assert_records(scene, 0..COUNT);
    assert!(!has_logged(scene, 1, "exits"));
}
