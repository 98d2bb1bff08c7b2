//! The deletion of a group, which the coordinator's log refuses at first.

use millrace_broker::shard::topics::OFFSETS_TOPIC;
use millrace_engine::{Offset, host::Host};
use millrace_net::kafka::messages::DeleteGroupsRequest;

use super::{
    Scene,
    steps::{freeze, recover, to_leader, topic_on},
    writer::GROUP_LOG,
};
use crate::{
    node::{TOPIC_NAME, key},
    plan::Plan,
    requests::{self, OFFSET_COMMIT, OFFSET_FETCH},
};

#[test]
fn a_deletion_that_only_a_snapshot_records_is_not_shown_while_a_failover_would_undo_it() {
    let scene = &mut Scene::new(Plan::new(1).with(topic_on(GROUP_LOG, OFFSETS_TOPIC, &[0, 1], &[])));
    for group in ["deleted", "kept"] {
        let commit = (OFFSET_COMMIT, requests::commit(group, &[(key(0), 7, String::new())]));
        to_leader(scene, GROUP_LOG, commit, |r| r.topics[0].partitions[0].error_code).expect("a commit");
    }
    let leader = scene.cluster.leader(GROUP_LOG).expect("node 0 leads");
    let log = leader.context.engine.partition(&GROUP_LOG).expect("its replica");

    // The deletion waits behind a snapshot until the ISR is too small.
    freeze(scene, &[1]);
    (scene.host(0)).spawn(async move { leader.coordinator().groups.snapshot().await });
    scene.wait(20);
    let groups_names = vec!["deleted".into()];
    let response = scene.request(0, 2, DeleteGroupsRequest { groups_names });
    assert_ne!(response.results[0].error_code, 0);

    // Node 1 gets the next snapshot, but not the new log start offset.
    recover(scene);
    let (leader, end) = (
        scene.cluster.leader(GROUP_LOG).expect("node 0 leads"),
        log.status().log_end,
    );
    (scene.host(0)).spawn(async move { leader.coordinator().groups.snapshot().await });
    scene.until("the snapshot is committed", |_| log.status().high_watermark > end);
    scene.cluster.network.hold(0, 1, 200);
    scene.until("the log is trimmed", |_| log.status().log_start > Offset(0));
    let began = scene.now;
    let response = scene.request(0, OFFSET_FETCH, requests::fetch_offsets("deleted", &[TOPIC_NAME], 0));
    assert_eq!(
        requests::offset_of(&response, TOPIC_NAME).map(|found| found.committed_offset),
        Some(-1)
    );
    let follower = scene.cluster.replica(1, GROUP_LOG).expect("it runs");
    let followed = follower.context.engine.partition(&GROUP_LOG).expect("its replica");
    assert_eq!(
        followed.status().log_start,
        log.status().log_start,
        "{} ms later",
        scene.now - began
    );
}
