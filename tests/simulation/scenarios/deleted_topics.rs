//! A new topic inherits nothing from a deleted one with its name.

use millrace_broker::shard::topics::OFFSETS_TOPIC;
use millrace_cluster::{controller::topics, metadata::MetadataRecord};
use uuid::Uuid;

use super::{
    Scene,
    steps::{first_partition, to_leader, topic_on},
    writer::GROUP_LOG,
};
use crate::{
    plan::Plan,
    requests::{self, OFFSET_COMMIT, OFFSET_FETCH},
};

const NAME: &str = "twice";

/// The coordinator on node 0 has an offset of a deleted topic, so its load waits for the quorum, which pauses
/// for `pause_ms`. The records of `later` follow the deletion, while node 0 is down.
pub(super) fn loading_without_quorum(later: Vec<MetadataRecord>, pause_ms: i64) -> Scene {
    let deleted = first_partition(Uuid::from_u128(30));
    let founding = [
        topic_on(GROUP_LOG, OFFSETS_TOPIC, &[0], &[]),
        topic_on(deleted, NAME, &[1], &[]),
    ];
    let plan = Plan::new(1).with(founding.concat());
    let mut scene = Scene::new(plan.set("broker.session.timeout.ms", 5_000));
    let commit = (
        OFFSET_COMMIT,
        requests::commit("offsets", &[(deleted, 7, String::new())]),
    );
    to_leader(&mut scene, GROUP_LOG, commit, |r| r.topics[0].partitions[0].error_code).expect("a commit");
    scene.kill(0);
    scene.stage.apply(1, topics::delete(deleted.topic)).expect("a change");
    if !later.is_empty() {
        scene.stage.apply(1, later).expect("a change");
    }
    scene.start(0);
    scene.until("the coordinator loads", |world| world.cluster.serving(0).is_some());
    scene.pause(1, pause_ms);
    scene.pause(2, pause_ms);
    scene
}

#[test]
fn a_coordinator_that_loads_without_the_quorum_serves_no_offset_of_a_deleted_topic() {
    let namesake = topic_on(first_partition(Uuid::from_u128(31)), NAME, &[1], &[]);
    let scene = &mut loading_without_quorum(namesake, 1_500);
    scene.wait(2_000);
    let fetch = (OFFSET_FETCH, requests::fetch_offsets("offsets", &[NAME], 0));
    let response = to_leader(scene, GROUP_LOG, fetch, |r| r.error_code).expect("a response");
    assert_eq!(
        requests::offset_of(&response, NAME).map(|found| found.committed_offset),
        Some(-1)
    );
}
