//! A process dies while a loading coordinator holds its join.

use millrace::shard::topics::OFFSETS_TOPIC;
use millrace_cluster::{controller::topics, group::modern::Heartbeat};
use millrace_net::kafka::messages::{DescribeGroupsRequest, JoinGroupRequest, join_group::JoinGroupRequestProtocol};
use uuid::Uuid;

use super::{
    Scene,
    steps::{first_partition, to_leader, topic_on},
    writer::GROUP_LOG,
};
use crate::{
    heartbeats,
    plan::Plan,
    requests::{self, OFFSET_COMMIT},
    wire::To,
};

/// Time for which the load waits, ms. A request is held for longer.
const LOAD_MS: i64 = 500;
/// Time after which the process dies, ms.
const LIFE_MS: u64 = 100;

/// The coordinator on node 0 has offsets of a deleted topic, so its load waits for the paused quorum.
fn loading() -> Scene {
    let deleted = first_partition(Uuid::from_u128(30));
    let founding = [
        topic_on(GROUP_LOG, OFFSETS_TOPIC, &[0], &[]),
        topic_on(deleted, "deleted", &[1], &[]),
    ];
    let plan = Plan::new(1).with(founding.concat());
    let mut scene = Scene::new(plan.set("broker.session.timeout.ms", 5_000));
    let commit = (OFFSET_COMMIT, requests::commit("other", &[(deleted, 7, String::new())]));
    to_leader(&mut scene, GROUP_LOG, commit, |r| r.topics[0].partitions[0].error_code).expect("a commit");
    scene.kill(0);
    scene.stage.apply(1, topics::delete(deleted.topic)).expect("a change");
    scene.start(0);
    scene.until("the coordinator loads", |world| world.cluster.serving(0).is_some());
    scene.pause(1, LOAD_MS);
    scene.pause(2, LOAD_MS);
    scene
}

#[test]
fn the_held_join_of_a_dead_consumer_does_not_take_its_instance_id() {
    let join = |member_id: &str| Heartbeat {
        group: "group".into(),
        member_id: member_id.into(),
        instance_id: Some("static".into()),
        rebalance_timeout_ms: Some(1_000),
        topics: Some(vec!["records".into()]),
        owned: Some(Default::default()),
        ..Heartbeat::default()
    };
    let (scene, dead, next) = (&mut loading(), join("dead"), join("next"));
    let held = scene.run(async move |wire| heartbeats::send(wire, To::Node(0).within(LIFE_MS), dead).await);
    assert!(held.is_none());
    let joined = scene.run(async move |wire| heartbeats::send(wire, To::Node(0).within(2_000), next).await);
    assert_eq!(joined.map(|result| result.map(drop)), Some(Ok(())));
}

#[test]
fn the_held_join_of_a_dead_classic_member_is_dropped() {
    let join = JoinGroupRequest {
        group_id: "group".into(),
        group_instance_id: Some("static".into()),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".into(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let scene = &mut loading();
    let held = scene.run(async move |wire| wire.request(To::Node(0).within(LIFE_MS), 9, &join).await);
    assert!(held.is_none());
    scene.wait(2 * LOAD_MS);
    let describe = DescribeGroupsRequest {
        groups: vec!["group".into()],
        ..Default::default()
    };
    let described = to_leader(scene, GROUP_LOG, (5, describe), |r| r.groups[0].error_code).expect("a response");
    assert_eq!(described.groups[0].members.len(), 0);
}
