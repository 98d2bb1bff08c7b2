//! One disk loses records, or keeps an outdated log, while other replicas are sound.

use std::path::Path;

use bytes::Bytes;
use millrace_broker::shard::topics::OFFSETS_TOPIC;
use millrace_cluster::metadata::ConfigResource;
use millrace_engine::{Offset, format::layout, host::Host};

use super::{
    ALL, Scene, configure, has_logged, plan, poll, start, stop,
    topic::{COUNT, ONE_IN_SYNC, SMALL_SEGMENTS, Topic, files_with, folder_of, record},
};
use crate::{
    plan::{DATA, Plan},
    requests::{self, OFFSET_COMMIT, OFFSET_FETCH},
    scenarios::{
        steps::{to_leader, topic_on},
        writer::GROUP_LOG,
    },
};

/// Records that node 0 has when its disk is copied.
pub(super) const COPIED: i64 = 20;

/// Node 0 leads and acknowledges all records, and its disk is copied in between.
pub(super) fn write_around_a_snapshot(mut plan: Plan, topic: Topic) -> Scene {
    // All records stay in memory and in one file of the journal, so that no segment has them.
    plan.storage.recent_bytes = 1 << 20;
    plan.storage.journal_slot_bytes = 512 << 10;
    plan.storage.journal_slots = 4;
    let mut scene = Scene::new(plan);
    topic.lead(&mut scene, 0);
    topic.write(&mut scene, 0..COPIED);
    scene.take_snapshot(0);
    topic.write(&mut scene, COPIED..COUNT);
    assert_eq!((topic.leader(&scene), &*topic.isr(&scene)), (Some(0), topic.replicas));
    scene
}

#[track_caller]
pub(super) fn assert_last_record_is_lost(scene: &Scene, topic: Topic) {
    for extension in ["journal", "segment"] {
        let files = files_with(
            scene.host(0),
            Path::new(DATA),
            extension,
            topic.label(COUNT - 1).as_bytes(),
        );
        assert!(files.is_empty(), "{files:?}");
    }
}

/// All nodes are killed at once, and `kill_leader` takes the newest records from node 0's disk.
fn check_return_of_lost_records(kill_leader: fn(&mut Scene, Topic)) {
    let topic = Topic::new(0, "tail", ALL).with(&[]);
    for seed in 1..=2 {
        let scene = &mut write_around_a_snapshot(plan(seed, &[topic]), topic);
        kill_leader(scene, topic);
        scene.kill(1);
        scene.kill(2);
        assert_last_record_is_lost(scene, topic);
        start(scene, &[0, 1]);
        topic.assert_records(scene, 0..COUNT);
        start(scene, &[2]);
        topic.wait_for_isr(scene, ALL);
        topic.write(scene, COUNT..COUNT + 10);
        topic.assert_records(scene, 0..COUNT + 10);
    }
}

#[test]
fn records_that_a_leader_lost_with_its_journal_return_from_a_follower() {
    check_return_of_lost_records(|scene, topic| {
        scene.kill(0);
        let (host, folder) = (scene.host(0), layout::journal_dir(Path::new(DATA)));
        let files = files_with(host, &folder, "journal", topic.label(COUNT - 1).as_bytes());
        host.zero_bytes(&files[0], layout::BLOCK as usize..usize::MAX);
    });
}

#[test]
fn records_that_a_leader_lost_to_a_restored_snapshot_return_from_a_follower() {
    check_return_of_lost_records(|scene, _| assert!(scene.restore_snapshot(0)));
}

#[test]
fn a_restored_voter_and_a_lagging_one_wait_for_the_voter_that_has_all_metadata() {
    const ELECTION_MS: i64 = 400;
    let topic = Topic::new(0, "configured", ALL);
    for seed in 1..=3 {
        let scene = &mut Scene::new(plan(seed, &[topic]).set("controller.quorum.election.timeout.ms", ELECTION_MS));
        scene.take_snapshot(0);
        scene.kill(1);
        topic.wait_for_isr(scene, &[0, 2]);
        configure(scene, Some(topic), "retention.ms", "123456789");
        assert!(scene.restore_snapshot(0));
        scene.kill(2);
        scene.start(0);
        scene.start(1);
        // Either of them would have won an election by now.
        scene.wait(5 * ELECTION_MS / 2);
        start(scene, ALL);
        topic.wait_for_isr(scene, ALL);
        for node in ALL {
            let view = scene.cluster.serving(*node).expect("it runs").context.view();
            let resource = ConfigResource::Topic(topic.name.into());
            assert_eq!(view.image.config(&resource, "retention.ms"), Some("123456789"));
        }
    }
}

#[test]
fn a_coordinator_hands_over_if_its_damaged_records_are_in_a_snapshot_on_the_other_replica() {
    let founding = topic_on(GROUP_LOG, OFFSETS_TOPIC, &[0, 1], &[ONE_IN_SYNC]);
    let topic = Topic::new(0, "read", ALL);
    let scene = &mut Scene::new(plan(1, &[topic]).with(founding));
    let commit = (
        OFFSET_COMMIT,
        requests::commit("group", &[(topic.key, 7, "<commit>".into())]),
    );
    to_leader(scene, GROUP_LOG, commit, |r| r.topics[0].partitions[0].error_code).expect("a commit");
    stop(scene, &[1]);
    start(scene, &[1]);
    scene.until("node 1 is in sync", |world| world.cluster.is_healthy());
    let segments = files_with(scene.host(1), &folder_of(GROUP_LOG), "segment", b"<commit>");
    scene.host(1).zero_bytes(&segments[0], 0..usize::MAX);

    // Node 1 gets the snapshot, but not the new log start offset.
    let leader = scene.cluster.leader(GROUP_LOG).expect("node 0 leads");
    let log = leader.context.engine.partition(&GROUP_LOG).expect("its replica");
    (scene.host(0)).spawn(async move { leader.coordinator().groups.snapshot().await });
    let end = log.status().log_end;
    scene.until("the snapshot is committed", |_| log.status().high_watermark > end);
    scene.cluster.network.cut_for(0, 1, 300);
    scene.until("its log is trimmed", |_| log.status().log_start > Offset(0));
    scene.wait(50);
    scene.kill(0);
    scene.until("node 1 leads", |world| world.cluster.leader_of(GROUP_LOG) == Some(1));
    start(scene, &[0]);

    let fetch = (OFFSET_FETCH, requests::fetch_offsets("group", &[topic.name], 0));
    let response = to_leader(scene, GROUP_LOG, fetch, |r| r.error_code).expect("a response");
    assert_eq!(
        requests::offset_of(&response, topic.name).map(|found| found.committed_offset),
        Some(7)
    );
    assert!(has_logged(scene, 1, "it asks for another leader"));
    scene.until("node 1 is in sync", |world| world.cluster.is_healthy());
}

#[test]
fn a_replica_that_is_added_again_does_not_keep_a_deleted_key() {
    let topic = Topic::new(0, "keys", &[0, 2]).with(&[
        SMALL_SEGMENTS,
        ONE_IN_SYNC,
        ("cleanup.policy", "compact"),
        ("delete.retention.ms", "0"),
        ("max.compaction.lag.ms", "200"),
        ("min.cleanable.dirty.ratio", "0"),
    ]);
    let scene = &mut Scene::new(plan(1, &[topic]));
    let write = |scene: &mut Scene, records: [(&str, Option<Bytes>); 2]| {
        let batch = records.map(|(key, value)| record(scene, Some(key), value));
        topic.append(scene, &[batch.into()]);
    };
    write(
        scene,
        [("deleted", Some(topic.value(0))), ("kept", Some(topic.value(1)))],
    );
    stop(scene, &[2]);
    topic.reassign(scene, &[0]);
    write(scene, [("deleted", None), ("last", Some(topic.value(3)))]);
    poll(scene, "the key and its tombstone are gone", |scene| {
        scene.read(topic.key).records.len() == 2
    });
    // Nothing in the metadata that node 2 receives then shows that the log is compacted.
    configure(scene, Some(topic), "cleanup.policy", "delete");
    topic.reassign(scene, &[2]);
    assert_eq!(topic.segments_with(scene, 2, 0).len(), 1);
    start(scene, &[2]);
    topic.wait_for_isr(scene, &[2]);
    assert_eq!(topic.leader(scene), Some(2));
    topic.assert_values(scene, [1, 3].map(|n| (n, topic.value(n))));
}
