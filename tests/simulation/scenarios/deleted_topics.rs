//! A new topic inherits nothing from a deleted one with its name.

use millrace::shard::topics::OFFSETS_TOPIC;
use millrace_cluster::controller::topics;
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

#[test]
fn a_coordinator_that_loads_without_the_quorum_serves_no_offset_of_a_deleted_topic() {
    const NAME: &str = "twice";
    let [old, new] = [30, 31].map(|id| first_partition(Uuid::from_u128(id)));
    let founding = [
        topic_on(GROUP_LOG, OFFSETS_TOPIC, &[0], &[]),
        topic_on(old, NAME, &[1], &[]),
    ];
    let scene = &mut Scene::new(
        Plan::new(1)
            .with(founding.concat())
            .set("broker.session.timeout.ms", 5_000),
    );
    let commit = (OFFSET_COMMIT, requests::commit("group", &[(old, 7, String::new())]));
    to_leader(scene, GROUP_LOG, commit, |r| r.topics[0].partitions[0].error_code).expect("a commit");
    scene.kill(0);
    for records in [topics::delete(old.topic), topic_on(new, NAME, &[1], &[])] {
        scene.stage.apply(1, records).expect("a change");
    }
    scene.start(0);
    scene.until("the coordinator loads", |world| world.cluster.serving(0).is_some());
    scene.pause(1, 1_500);
    scene.pause(2, 1_500);
    scene.wait(2_000);
    let fetch = (OFFSET_FETCH, requests::fetch_offsets("group", &[NAME], 0));
    let response = to_leader(scene, GROUP_LOG, fetch, |r| r.error_code).expect("a response");
    assert_eq!(
        requests::offset_of(&response, NAME).map(|found| found.committed_offset),
        Some(-1)
    );
}
