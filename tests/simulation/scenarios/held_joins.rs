//! A process dies while a loading coordinator holds its join.

use millrace_cluster::group::modern::Heartbeat;
use millrace_net::kafka::messages::{DescribeGroupsRequest, JoinGroupRequest, join_group::JoinGroupRequestProtocol};

use super::{Scene, deleted_topics::loading_without_quorum, steps::to_leader, writer::GROUP_LOG};
use crate::{heartbeats, wire::To};

/// Time for which the load waits, ms. A request is held for longer.
const LOAD_MS: i64 = 500;
/// Time after which the process dies, ms.
const LIFE_MS: u64 = 100;

fn loading() -> Scene {
    loading_without_quorum(Vec::new(), LOAD_MS)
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
