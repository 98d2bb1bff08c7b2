//! Records that DeleteRecords has deleted stay deleted, whichever replica leads later.

use millrace_engine::Offset;

use super::{
    ALL, Scene, kill_all, plan, start,
    topic::{COUNT, Topic},
};
use crate::{requests, wire::To};

const TOPIC: Topic = Topic::new(0, "trimmed", ALL);
const DELETED_BELOW: i64 = 30;

fn delete(scene: &mut Scene) {
    TOPIC.end_offset(scene);
    let (leader, to) = (To::Leader(TOPIC.key), Offset(DELETED_BELOW));
    let deleted = scene.run(async move |wire| requests::delete_records(wire, leader, (TOPIC.name, 0), to).await);
    assert_eq!(deleted, Some(to));
}

fn written(seed: u64) -> Scene {
    let mut scene = Scene::new(plan(seed, &[TOPIC]));
    TOPIC.lead(&mut scene, 0);
    TOPIC.write(&mut scene, 0..COUNT);
    scene
}

#[test]
fn a_replica_that_was_down_and_has_the_longest_log_does_not_bring_them_back() {
    let scene = &mut written(1);
    scene.kill(1);
    scene.kill(2);
    assert!(scene.produce(0, TOPIC.key, TOPIC.value(COUNT)).is_err());
    scene.kill(0);
    start(scene, &[1, 2]);
    TOPIC.wait_for_isr(scene, &[1, 2]);
    delete(scene);
    let leader = TOPIC.leader(scene).expect("it has responded");
    kill_all(scene);
    start(scene, &[0, leader]);
    scene.wait(8_000);
    start(scene, ALL);
    TOPIC.wait_for_isr(scene, ALL);
    // The record that was not acknowledged may have been kept.
    let end = TOPIC.end_offset(scene);
    assert_eq!(scene.cluster.log_start(TOPIC.key), Some(Offset(DELETED_BELOW)));
    TOPIC.assert_records(scene, DELETED_BELOW..end.0.max(COUNT));
}

#[test]
fn a_leader_whose_disk_has_lost_the_deletion_does_not_bring_them_back() {
    let scene = &mut written(1);
    scene.take_snapshot(0);
    delete(scene);
    assert!(scene.restore_snapshot(0));
    kill_all(scene);
    start(scene, ALL);
    TOPIC.lead(scene, 0);
    assert_eq!(scene.cluster.log_start(TOPIC.key), Some(Offset(DELETED_BELOW)));
    TOPIC.assert_records(scene, DELETED_BELOW..COUNT);
}
