//! What consumers get when a partition's leader changes or returns.

use std::{cell::Cell, ops::Range, rc::Rc};

use millrace_engine::{LeaderEpoch, Offset, PartitionKey, host::Host};
use millrace_net::kafka::errors::ResponseError::NotLeaderOrFollower;
use uuid::Uuid;

use super::{
    Scene,
    steps::{fail_over, first_partition, leader, poll, recover, topic_on, wait_for_isr},
};
use crate::{
    logs,
    node::{TOPIC_NAME, key},
    plan::Plan,
    requests,
    wire::To,
};

/// It is on nodes 0 and 1.
const PAIR: PartitionKey = first_partition(Uuid::from_u128(20));
const PAIR_NAME: &str = "pair";

fn with_pair(min_insync: &str) -> Scene {
    let configs = [("min.insync.replicas", min_insync)];
    Scene::new(Plan::new(1).with(topic_on(PAIR, PAIR_NAME, &[0, 1], &configs)))
}

fn produce(scene: &mut Scene, node: usize, offsets: Range<i64>, text: &str) {
    for offset in offsets {
        assert_eq!(
            scene.produce(node, PAIR, format!("{text} {offset}")),
            Ok(Offset(offset))
        );
    }
}

fn wait_for_leader(scene: &mut Scene, key: PartitionKey, node: Option<usize>) {
    scene.until("the leader changes", |world| world.cluster.leader_of(key) == node);
}

/// Fetches from node 0 until it has `offsets`, which must have the values that [`produce`] gave them.
fn assert_served(scene: &mut Scene, offsets: Range<i64>, text: &str) {
    let mut found = Vec::new();
    poll(scene, "the records are served", |scene| {
        let fetch = requests::fetch(PAIR, LeaderEpoch::NONE, Offset(offsets.start), 1 << 20);
        let data = requests::fetched(scene.request(0, requests::FETCH, fetch)).expect("a partition");
        found = logs::records(data.records.unwrap_or_default());
        data.high_watermark >= offsets.end
    });
    let values: Vec<_> = found.into_iter().map(|(_, record)| record.value).collect();
    assert_eq!(
        values,
        Vec::from_iter(offsets.map(|offset| Some(format!("{text} {offset}").into())))
    );
}

#[test]
fn a_fetch_that_waits_is_refused_when_another_node_leads() {
    let scene = &mut Scene::new(Plan::new(1));
    fail_over(scene, 0);
    let (node, wire, result) = (leader(scene, key(0)), Rc::clone(&scene.wire), Rc::new(Cell::new(None)));
    // Version 4 reads from no follower.
    let mut fetch = requests::fetch(key(0), LeaderEpoch::NONE, Offset(0), 1 << 20);
    (fetch.topics[0].topic, fetch.topics[0].topic_id) = (TOPIC_NAME.into(), Uuid::nil());
    (fetch.min_bytes, fetch.max_wait_ms) = (1, 9_000);
    let fetched = Rc::clone(&result);
    scene.wire.spawn(async move {
        let data = wire.exchange(node, 4, &fetch).await.and_then(requests::fetched);
        fetched.set(data.map(|data| requests::result(data.error_code)));
    });
    scene.wait(500);
    assert_eq!(result.get(), None);
    scene.admin.elect_preferred(&scene.cluster.serving(0).expect("it runs"));
    wait_for_leader(scene, key(0), Some(0));
    scene.wait(100);
    assert_eq!(result.get(), Some(Err(NotLeaderOrFollower)));
}

#[test]
fn what_was_acknowledged_is_read_from_the_one_replica_that_is_back() {
    let scene = &mut with_pair("2");
    produce(scene, 0, 0..10, "both");
    // High watermark checkpoints are written every 5 s.
    scene.wait(7_000);
    scene.kill(1);
    wait_for_isr(scene, PAIR, 1);
    scene.kill(0);
    scene.start(0);
    scene.until("it serves again", |world| world.cluster.leader(PAIR).is_some());
    assert_served(scene, 0..10, "both");
}

/// Node 0 deletes the records below offset 12, and node 1, whose log ends at 8, is elected uncleanly.
fn elect_behind_a_deletion(delete: fn(&mut Scene)) -> Scene {
    let mut scene = with_pair("1");
    produce(&mut scene, 0, 0..8, "both");
    scene.kill(1);
    wait_for_isr(&mut scene, PAIR, 1);
    scene.wait(100);
    produce(&mut scene, 0, 8..16, "first");
    delete(&mut scene);
    scene.kill(0);
    scene.start(1);
    wait_for_leader(&mut scene, PAIR, None);
    scene.until("node 1 is back", |world| world.cluster.serving(1).is_some());
    scene
        .admin
        .elect_unclean(&scene.cluster.serving(1).expect("it runs"), None);
    wait_for_leader(&mut scene, PAIR, Some(1));
    scene.wait(100);
    scene
}

fn return_to_node_0(scene: &mut Scene) {
    recover(scene);
    scene.admin.elect_preferred(&scene.cluster.serving(0).expect("it runs"));
    wait_for_leader(scene, PAIR, Some(0));
}

#[test]
fn a_replica_gets_what_an_unclean_leader_wrote_where_its_retention_had_deleted_records() {
    let scene = &mut elect_behind_a_deletion(|scene| {
        let engine = scene.cluster.leader(PAIR).expect("it runs").context.engine.clone();
        let log = engine.partition(&PAIR).expect("its replica");
        (scene.host(0)).spawn(async move { _ = engine.delete_records(&log, Offset(12)).await });
        scene.until("the log starts later", |world| {
            world.cluster.log_start(PAIR) == Some(Offset(12))
        });
    });
    produce(scene, 1, 8..16, "second");
    return_to_node_0(scene);
    assert_served(scene, 8..16, "second");
}

#[test]
fn an_unclean_leader_neither_serves_nor_reuses_the_offsets_of_delete_records() {
    let scene = &mut elect_behind_a_deletion(|scene| {
        let deleting = async |wire: &_| requests::delete_records(wire, To::Node(0), (PAIR_NAME, 0), Offset(12)).await;
        assert_eq!(scene.run(deleting), Some(Offset(12)));
    });
    assert_eq!(scene.cluster.log_start(PAIR), Some(Offset(12)));
    produce(scene, 1, 12..16, "second");
    return_to_node_0(scene);
    assert_served(scene, 12..16, "second");
}
