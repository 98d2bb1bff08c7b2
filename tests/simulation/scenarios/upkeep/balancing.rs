//! Clusters with `auto.replica.rebalance.enable`.

use std::collections::{BTreeMap, BTreeSet};

use millrace_cluster::{
    controller::{fixed_placement, reassign},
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
        steps::{first_partition, leader, poll, reassign, topic_on, wait_for_isr},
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
fn a_dead_node_is_replaced_after_the_timeout_and_keeps_only_what_is_offline() {
    let scene = &mut Scene::new(automatic(plan(1, "abcc", 3)));
    let keys = create(scene, "t", 4, -1);
    let load = Load::start(scene, &keys);
    scene.wait(4_000);
    let single = first_partition(Uuid::from_u128(70));
    scene
        .stage
        .apply(0, topic_on(single, "single", &[2], &[]))
        .expect("there is a quorum");
    fill(scene, &[single]);
    scene.kill(2);
    scene.wait(REPLACEMENT_MS - 100);
    assert_eq!(held(scene, 2), 3);
    poll(scene, "all else is replaced", |scene| {
        held(scene, 2) == 1 && has_logged(scene, "cannot be replaced: single-0 is offline")
    });
    scene.wait(REPLACEMENT_MS);
    assert_eq!(replicas(scene, single), [2]);
    assert_eq!(voters(scene), [0, 1, 3]);
    keys.iter().for_each(|key| wait_for_isr(scene, *key, 3));

    start(scene, 2);
    poll(scene, "the node is filled again", |scene| {
        keys.iter().any(|key| replicas(scene, *key).contains(&2)) && is_at_rest(scene)
    });
    assert_eq!(scene.read(single).records.len(), 10);
    scene
        .stage
        .apply(0, millrace_cluster::controller::topics::delete(single.topic))
        .expect("there is a quorum");
    poll(scene, "the moves end", |scene| is_at_rest(scene));
    assert!(survival::ask(scene).is_safe());
    load.finish(scene);
}

#[test]
fn the_stuck_move_of_an_offline_partition_holds_up_no_other() {
    let scene = &mut found(automatic(plan(1, "aaaaa", 3)));
    let keys = create(scene, "t", 4, -1);
    start(scene, 4);
    let single = first_partition(Uuid::from_u128(70));
    scene
        .stage
        .apply(0, topic_on(single, "single", &[4], &[]))
        .expect("there is a quorum");
    fill(scene, &[single]);
    scene.kill(4);
    scene.wait(2_000);
    reassign(scene, single, &[0]);
    poll(scene, "the node is replaced", |scene| held(scene, 4) == 1);
    start(scene, 3);
    poll(scene, "a new node is filled", |scene| held(scene, 3) == 3);
    keys.iter().for_each(|key| wait_for_isr(scene, *key, 3));
    assert_eq!(replicas(scene, single), [0, 4]);
    start(scene, 4);
    poll(scene, "the move ends", |scene| is_at_rest(scene));
    assert_eq!(scene.read(single).records.len(), 10);
}

#[test]
fn a_node_that_returns_during_its_replacement_is_filled_again() {
    let scene = &mut Scene::new(automatic(plan(1, "abcc", 3)));
    let keys = create(scene, "t", 4, -1);
    fill(scene, &keys);
    scene.wait(4_000);
    throttle(scene, "1000");
    scene.kill(3);
    poll(scene, "the replacement begins", |scene| held(scene, 2) == 4);
    start(scene, 3);
    assert!(!is_at_rest(scene));
    throttle(scene, "1000000000");
    scene.wait(8_000);
    assert_eq!(held(scene, 3), 2);
    assert!(keys.iter().all(|key| scene.read(*key).records.len() == 10));
}

#[test]
fn a_node_gets_its_share_again_after_a_replacement_and_after_a_drain() {
    let scene = &mut found(automatic(plan(1, "aaaa", 3)));
    create(scene, "t", 8, -1);
    let has = |scene: &mut Scene, node: usize, count: usize| {
        poll(scene, &format!("node {node} has {count} replicas"), |scene| {
            held(scene, node) == count && is_at_rest(scene)
        });
    };
    start(scene, 3);
    has(scene, 3, 6);
    // Balancing has just taken replicas from node 2.
    scene.kill(2);
    has(scene, 2, 0);
    start(scene, 2);
    has(scene, 2, 6);
    set_draining(scene, 1, "true");
    has(scene, 1, 0);
    poll(scene, "the empty node loses its vote", |scene| {
        voters(scene) == [0, 2, 3]
    });
    set_draining(scene, 1, "false");
    has(scene, 1, 6);
}

/// Creates a topic, fills the disk of node 3, and waits until that node is empty.
fn relieve_last_disk(scene: &mut Scene) -> Vec<PartitionKey> {
    let keys = create(scene, "t", 4, -1);
    fill(scene, &keys);
    scene.wait(2_000);
    (0..3).for_each(|node| leave_free(scene, node, 64 << 20));
    leave_free(scene, 3, FREE_BYTES_MIN / 2);
    poll(scene, "the disk is relieved", |scene| {
        held(scene, 3) == 0 && is_at_rest(scene)
    });
    keys
}

#[test]
fn a_replica_does_not_return_within_a_day_and_the_log_says_so() {
    let scene = &mut Scene::new(automatic(plan(1, "aaaa", 3)));
    relieve_last_disk(scene);
    leave_free(scene, 3, 64 << 20);
    poll(scene, "the cause is logged", |scene| {
        has_logged(scene, "node 3 has too few replicas") && is_at_rest(scene)
    });
    assert_eq!(held(scene, 3), 1, "only the partition that it never had");
}

#[test]
fn a_fixed_placement_stays_until_one_of_its_nodes_is_gone() {
    let scene = &mut Scene::new(automatic(plan(1, "aaabc", 3)));
    let keys = create(scene, "t", 4, -1);
    let fix = |scene: &mut Scene, value: &str| {
        let record = setting(ConfigResource::Topic("t".into()), fixed_placement::SETTING, value);
        scene.stage.apply(0, vec![record]).expect("there is a quorum");
    };
    fix(scene, "true");
    keys.iter().for_each(|key| reassign(scene, *key, &[0, 1, 2]));
    scene.wait(5_000);
    assert!(keys.iter().all(|key| replicas(scene, *key) == [0, 1, 2]));

    scene.kill(2);
    poll(scene, "the node is replaced", |scene| {
        held(scene, 2) == 0 && is_at_rest(scene)
    });
    assert!(has_logged(scene, "millrace cluster reassign t-3 --to 0,1,2"));
    start(scene, 2);
    scene.wait(5_000);
    assert!(keys.iter().all(|key| replicas(scene, *key)[..2] == [0, 1]));
    assert_eq!(held(scene, 2), 0);

    fix(scene, "false");
    poll(scene, "each partition is in all racks", |scene| {
        held(scene, 3) == 4 && held(scene, 4) == 4 && is_at_rest(scene)
    });
}

#[test]
fn a_filling_disk_is_relieved_and_then_takes_nothing_from_a_drain() {
    let scene = &mut Scene::new(automatic(plan(1, "aaaa", 3)));
    let keys = relieve_last_disk(scene);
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
