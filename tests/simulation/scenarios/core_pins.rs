//! The balancer of a node's cores, manual moves that it leaves alone, and topics with cores to themselves.

use millrace_broker::shard::topics::TRANSACTIONS_TOPIC;
use millrace_cluster::{
    cores::pins,
    metadata::{ConfigResource, MetadataRecord, NodeId},
};
use millrace_engine::PartitionKey;
use millrace_net::kafka::errors::ResponseError;
use uuid::Uuid;

use super::{
    Scene,
    load::Load,
    steps::{begin_move, core_of, fail_over, first_partition, move_to_cores, recover, topic_on},
};
use crate::{
    cluster::NODES,
    node::{self, PARTITIONS, key},
    plan::Plan,
    world::World,
};

const WIDE: Uuid = Uuid::from_u128(20);
const TICKS: PartitionKey = first_partition(Uuid::from_u128(21));
const TRANSFERRED: &str = "transferred a partition to another core";

/// The cores are checked every second.
fn plan(shards: usize, wide_partitions: u32) -> Plan {
    let plan = Plan { shards, ..Plan::new(1) };
    plan.with(node::topic(WIDE, "wide", wide_partitions, &[]))
        .set("core.imbalance.check.interval.seconds", 1)
}

fn wide(partition: u32) -> PartitionKey {
    let topic = WIDE;
    PartitionKey { topic, partition }
}

fn commit(scene: &mut Scene, records: Vec<MetadataRecord>) {
    let version = scene.cluster.version();
    scene.admin.apply(&scene.cluster.serving(0).expect("it runs"), records);
    scene.until("the change is installed", |world| {
        world.cluster.version() > version && world.admin.is_idle() && world.cluster.is_healthy()
    });
}

fn switch_balancer(scene: &mut Scene, is_on: bool) {
    let setting = node::setting(ConfigResource::Broker(None), "auto.core.rebalance.enable", is_on);
    commit(scene, vec![setting]);
}

/// The partitions of the wide topic that each core of a node leads.
fn leaders(world: &World, node: usize) -> Vec<usize> {
    let (image, mut counts) = (world.cluster.image(), vec![0; world.cluster.plan.shards]);
    for (topic, index, partition) in image.topic_by_id(&WIDE).expect("it exists").enumerate() {
        let replica = world.cluster.replica(node, topic.key(index));
        if let Some(shard) = replica.filter(|_| partition.leader == Some(NodeId(node as i32))) {
            counts[shard.context.shard] += 1;
        }
    }
    counts
}

#[test]
fn each_of_many_cores_leads_as_much_and_a_rolling_restart_moves_nothing() {
    let scene = &mut Scene::new(plan(15, 45));
    assert!((0..NODES).all(|node| leaders(scene, node) == [1; 15]));
    scene.kill(0);
    scene.until("the others have taken over", |world| {
        (1..NODES).flat_map(|node| leaders(world, node)).sum::<usize>() == 45
    });
    scene.wait(3_000);
    assert_eq!(leaders(scene, 1).into_iter().max(), Some(2));
    recover(scene);
    fail_over(scene, 1);
    scene.wait(3_000);
    assert!((0..NODES).all(|node| scene.logged(node, TRANSFERRED).is_empty()));
}

#[test]
fn manual_moves_outlast_a_restart_and_the_balancer_evens_out_what_is_released_while_it_is_on() {
    let scene = &mut Scene::new(plan(3, 18));
    let led = Vec::from_iter((0..18).step_by(NODES).map(wide));
    let load = Load::start(scene, &led);
    move_to_cores(scene, 0, &Vec::from_iter(led.iter().map(|key| (*key, 1))));
    let is_skewed = |scene: &mut Scene| {
        scene.wait(3_500);
        led.iter().all(|key| core_of(scene, 0, *key) == 1)
    };
    assert!(is_skewed(scene));
    fail_over(scene, 0);
    scene.admin.elect_preferred(&scene.cluster.serving(0).expect("it runs"));
    assert!(is_skewed(scene));

    switch_balancer(scene, false);
    let image = scene.cluster.image();
    commit(scene, led.iter().flat_map(|key| pins::release(&image, *key)).collect());
    assert!(is_skewed(scene));
    switch_balancer(scene, true);
    scene.wait(2_900);
    assert_eq!(leaders(scene, 0), [2, 2, 2]);
    load.finish(scene);
}

#[test]
fn the_balancer_moves_no_transaction_coordinator() {
    let plan = Plan {
        shards: 3,
        ..Plan::new(1)
    }
    .with(node::topic(WIDE, TRANSACTIONS_TOPIC, 18, &[]))
    .set("core.imbalance.check.interval.seconds", 1);
    let scene = &mut Scene::new(plan);
    let led = Vec::from_iter((0..18).step_by(NODES).map(wide));
    move_to_cores(scene, 0, &Vec::from_iter(led.iter().map(|key| (*key, 1))));
    let image = scene.cluster.image();
    commit(scene, led.iter().flat_map(|key| pins::release(&image, *key)).collect());
    scene.wait(3_500);
    assert_eq!(leaders(scene, 0), [0, 6, 0]);
}

/// Whether the pinned topic is on a node's last core, and no other is.
fn is_alone(world: &World, node: usize) -> bool {
    let last = world.cluster.plan.shards - 1;
    let there = |shard: &crate::cluster::Member| shard.context.engine.partitions().iter().map(|p| p.key).collect();
    world.cluster.shards(node).get(last).map(there) == Some(vec![TICKS])
}

#[test]
fn a_pinned_topic_has_its_core_to_itself_through_restarts_and_reassignments() {
    let plan = plan(3, 6).with(topic_on(TICKS, "ticks", &[0, 1], &[]));
    let scene = &mut Scene::new(plan);
    let keys = Vec::from_iter((0..PARTITIONS).map(key).chain([TICKS]));
    let load = Load::start(scene, &keys);
    move_to_cores(scene, 0, &[(TICKS, 0), (key(0), 2)]);
    switch_balancer(scene, false);
    let image = scene.cluster.image();
    let pin = pins::pin(&image, image.topic("ticks").expect("it exists"), 1, |_| 3);
    commit(scene, pin.expect("it fits"));
    // The kill interrupts the transfers.
    scene.kill(1);
    recover(scene);
    scene.until("the cores are cleared", |world| {
        is_alone(world, 0) && is_alone(world, 1)
    });
    assert_eq!(scene.cluster.shards(2)[2].context.reserved().owner(2), None);
    assert_eq!(begin_move(scene, 0, key(0), 2), Err(ResponseError::PolicyViolation));
    assert_eq!(begin_move(scene, 0, TICKS, 1), Err(ResponseError::PolicyViolation));

    scene
        .admin
        .prefer_leader(&scene.cluster.serving(0).expect("it runs"), TICKS, 2);
    commit(scene, node::topic(Uuid::from_u128(22), "later", 6, &[]));
    switch_balancer(scene, true);
    load.progress(scene);
    fail_over(scene, 0);
    scene.wait(3_500);
    assert!((0..NODES).all(|node| is_alone(scene, node)));

    let unpin = pins::unpin(&scene.cluster.image(), TICKS.topic);
    commit(scene, unpin);
    scene.until("other topics use the core again", |world| {
        (0..NODES).all(|node| world.cluster.shards(node)[2].context.engine.partitions().len() > 3)
    });
    load.finish(scene);
}
