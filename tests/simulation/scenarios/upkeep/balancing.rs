//! Clusters with `auto.replica.rebalance.enable`.

use std::collections::{BTreeMap, BTreeSet};

use millrace_cluster::{
    controller::reassign,
    metadata::{ConfigResource, NodeId},
};
use millrace_engine::{PartitionKey, disk::sim::Fault};
use millrace_net::kafka::messages::UnregisterBrokerRequest;
use uuid::Uuid;

use super::{Scene, create, found, plan, remove_voter, replicas, set_draining, start, survival, voters};
use crate::{
    node::{FREE_BYTES_MIN, setting},
    plan::Plan,
    scenarios::{
        load::Load,
        steps::{first_partition, leader, poll, topic_on},
    },
};

const REPLACEMENT_MS: i64 = 6_000;
const THROTTLE: &str = "leader.replication.throttled.rate";

fn automatic(plan: Plan) -> Plan {
    plan.set("auto.replica.rebalance.enable", true)
        .set("broker.replacement.timeout.ms", REPLACEMENT_MS)
        .set("replica.imbalance.check.interval.ms", 1_000)
        .set("disk.free.bytes.min", FREE_BYTES_MIN)
        .set("log.scrubber.interval.ms", 3_600_000)
}

fn held(scene: &Scene, node: usize) -> usize {
    let image = scene.cluster.image();
    image
        .partitions()
        .filter(|(.., state)| state.replicas.contains(&NodeId(node as i32)))
        .count()
}

fn is_at_rest(scene: &Scene) -> bool {
    scene.cluster.image().partitions().all(|(.., state)| {
        state.adding.is_empty() && state.removing.is_empty() && state.isr.len() == state.replicas.len()
    })
}

fn has_logged(scene: &Scene, text: &str) -> bool {
    scene.cluster.nodes().any(|node| !scene.logged(node, text).is_empty())
}

fn fill(scene: &mut Scene, keys: &[PartitionKey]) {
    for key in keys.repeat(10) {
        poll(scene, "a record is stored", |scene| {
            scene.produce(leader(scene, key), key, vec![7; 10_000]).is_ok()
        });
    }
}

fn throttle(scene: &mut Scene, rate: &str) {
    let record = setting(ConfigResource::Broker(None), THROTTLE, rate);
    scene.stage.apply(0, vec![record]).expect("there is a quorum");
}

fn leave_free(scene: &Scene, node: usize, bytes: u64) {
    scene.host(node).inject(Fault::Full(scene.host(node).used() + bytes));
}

#[test]
fn a_dead_node_is_replaced_after_the_timeout_and_not_while_a_partition_is_offline() {
    let scene = &mut Scene::new(automatic(plan(1, "abcc", 3)));
    let keys = create(scene, "t", 4, -1);
    let load = Load::start(scene, &keys);
    scene.wait(4_000);
    let single = first_partition(Uuid::from_u128(70));
    scene
        .stage
        .apply(0, topic_on(single, "single", &[2], &[]))
        .expect("there is a quorum");
    scene.kill(2);
    scene.wait(2 * REPLACEMENT_MS);
    assert_eq!(held(scene, 2), 3);
    assert!(has_logged(scene, "while single-0 is offline"));
    assert_eq!(voters(scene), [0, 1, 3]);

    start(scene, 2);
    scene
        .stage
        .apply(0, millrace_cluster::controller::topics::delete(single.topic))
        .expect("there is a quorum");
    scene.wait(2_000);
    scene.kill(2);
    scene.wait(REPLACEMENT_MS - 100);
    assert_eq!(held(scene, 2), 2);
    poll(scene, "the node is replaced", |scene| {
        held(scene, 2) == 0 && is_at_rest(scene)
    });
    assert!(survival::ask(scene).is_safe());
    load.finish(scene);
}

#[test]
fn a_node_that_returns_during_its_replacement_gets_none_of_those_replicas_back() {
    let scene = &mut Scene::new(automatic(plan(1, "abcc", 3)));
    let keys = create(scene, "t", 4, -1);
    fill(scene, &keys);
    scene.wait(4_000);
    let taken = Vec::from_iter(keys.iter().copied().filter(|key| replicas(scene, *key).contains(&3)));
    throttle(scene, "1000");
    scene.kill(3);
    poll(scene, "the replacement begins", |scene| held(scene, 2) == 4);
    start(scene, 3);
    assert!(!is_at_rest(scene));
    throttle(scene, "1000000000");
    scene.wait(8_000);
    assert_eq!(held(scene, 3), 2);
    for key in keys {
        assert_ne!(replicas(scene, key).contains(&3), taken.contains(&key));
        assert_eq!(scene.read(key).records.len(), 10);
    }
}

#[test]
fn a_filling_disk_is_relieved_and_then_takes_nothing_from_a_drain() {
    let scene = &mut Scene::new(automatic(plan(1, "aaaa", 3)));
    let keys = create(scene, "t", 4, -1);
    fill(scene, &keys);
    scene.wait(2_000);
    (0..3).for_each(|node| leave_free(scene, node, 64 << 20));
    leave_free(scene, 3, FREE_BYTES_MIN / 2);
    poll(scene, "the disk is relieved", |scene| {
        held(scene, 3) == 0 && is_at_rest(scene)
    });
    set_draining(scene, 2, "true");
    poll(scene, "the cause is logged", |scene| {
        has_logged(scene, "on node 3, which has room for 0 MiB")
    });
    assert_eq!([held(scene, 2), held(scene, 3)], [4, 0]);
    assert!(keys.iter().all(|key| scene.read(*key).records.len() == 10));
}

#[test]
fn moves_to_a_disk_that_fills_up_are_cancelled() {
    let scene = &mut found(automatic(plan(1, "aaaa", 3)));
    let keys = create(scene, "t", 4, -1);
    fill(scene, &keys);
    throttle(scene, "1000");
    start(scene, 3);
    poll(scene, "moves begin", |scene| held(scene, 3) > 0);
    leave_free(scene, 3, FREE_BYTES_MIN / 2);
    poll(scene, "they are cancelled", |scene| {
        has_logged(scene, "node 3 has filled up") && is_at_rest(scene)
    });
    assert!(keys.iter().all(|key| replicas(scene, *key).len() == 3));
}

/// One of these nodes crashes, pauses or is cut off, at some time within a round of the balancer.
fn strike(scene: &mut Scene, nodes: &[usize]) {
    scene.wait(scene.wire.below(1_500) as i64);
    let victim = nodes[scene.wire.below(nodes.len() as u64) as usize];
    let ms = scene.wire.below(1_500) as i64;
    match scene.wire.below(3) {
        0 => scene.crash(victim),
        1 => scene.pause(victim, ms),
        _ => nodes
            .iter()
            .for_each(|other| scene.cluster.network.cut_for(victim, *other, ms)),
    }
    scene.wait(ms);
    start(scene, victim);
}

fn settle(scene: &mut Scene, is_done: impl Fn(&Scene) -> bool) {
    poll(scene, "the cluster is balanced and safe", |scene| {
        for (.., state) in scene.cluster.image().partitions() {
            let racks = BTreeSet::from_iter(reassign::target(state).iter().map(|node| node.0 % 3));
            assert_eq!(racks.len(), 3, "{state:?}");
        }
        is_done(scene) && is_at_rest(scene) && voters(scene).len() == 3 && survival::ask(scene).is_safe()
    });
}

fn grow_and_shrink(seed: u64) -> Result<(), String> {
    let scene = &mut found(automatic(plan(seed, "abcabcabc", 1)));
    start(scene, 1);
    start(scene, 2);
    let keys = create(scene, "t", 6, -1);
    let load = Load::start(scene, &keys[..3]);
    fill(scene, &keys[3..]);
    for node in 3..9 {
        start(scene, node);
        strike(scene, &Vec::from_iter(0..=node));
        settle(scene, |scene| held(scene, node) > 0);
    }
    scene.wait(3_000);
    let layout = |scene: &Scene| BTreeMap::from_iter(keys.iter().map(|key| (*key, replicas(scene, *key))));
    let before = layout(scene);
    scene.wait(3_000);
    assert_eq!(layout(scene), before, "the moves come to an end");
    assert_eq!(Vec::from_iter((0..9).map(|node| held(scene, node))), [2; 9]);
    let mut members = Vec::from_iter(0..9);
    // Nodes 1 and 2 are voters.
    for node in [8, 1, 6, 2, 7, 3] {
        set_draining(scene, node as i32, "true");
        strike(scene, &members);
        members.retain(|member| *member != node);
        settle(scene, |scene| held(scene, node) == 0);
        remove_voter(scene, node as i32);
        scene.kill(node);
        let broker_id = node as i32;
        poll(scene, "the node is removed", |scene| {
            scene.request(0, 0, UnregisterBrokerRequest { broker_id }).error_code == 0
        });
    }
    load.finish(scene);
    let counts = Vec::from_iter(keys[3..].iter().map(|key| scene.read(*key).records.len()));
    (counts == [10; 3])
        .then_some(())
        .ok_or(format!("the idle partitions have {counts:?} records"))
}

#[test]
fn one_node_grows_to_nine_and_shrinks_under_faults() {
    crate::histories(2, grow_and_shrink);
}
