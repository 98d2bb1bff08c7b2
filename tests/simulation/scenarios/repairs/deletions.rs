//! Records that DeleteRecords or a tombstone has deleted stay deleted, whichever replica leads later.

use millrace_engine::Offset;

use super::{
    ALL, Scene, kill_all, plan, poll, start, stop,
    topic::{COUNT, SMALL_SEGMENTS, Topic, record},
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

#[test]
fn a_disk_from_before_a_removed_tombstone_does_not_bring_its_key_back() {
    let topic = TOPIC.with(&[
        SMALL_SEGMENTS,
        ("cleanup.policy", "compact"),
        ("delete.retention.ms", "0"),
        ("max.compaction.lag.ms", "200"),
        ("min.cleanable.dirty.ratio", "0"),
    ]);
    let scene = &mut Scene::new(plan(1, &[topic]));
    let write = |scene: &mut Scene, key, value| topic.append(scene, &[vec![record(scene, Some(key), value)]]);
    let keys = |scene: &mut Scene| Vec::from_iter(scene.read(topic.key).records.into_iter().filter_map(|r| r.1.key));
    topic.lead(scene, 0);
    write(scene, "deleted", Some(topic.value(0)));
    scene.take_snapshot(2);
    write(scene, "deleted", None);
    write(scene, "kept", Some(topic.value(2)));
    poll(scene, "the tombstone is removed", |scene| keys(scene) == ["kept"]);
    // The followers remove theirs.
    scene.wait(5_000);
    assert!(scene.restore_snapshot(2));
    scene.kill(2);
    // The next leader has heard no report of node 2.
    stop(scene, &[0, 1]);
    start(scene, ALL);
    topic.lead(scene, 2);
    assert_eq!(keys(scene), ["kept"]);
}
