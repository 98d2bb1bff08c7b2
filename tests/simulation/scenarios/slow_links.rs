//! Links between nodes that are slow or blocked, under the default timeouts.

use millrace_cluster::metadata::NodeId;
use millrace_engine::Offset;
use millrace_net::kafka::errors::ResponseError;
use uuid::Uuid;

use super::{
    Scene,
    load::Load,
    producers::{BULK_BATCH_BYTES, BULK_BATCHES, bulk_acknowledged, send_bulk, with_room_for_bulk},
    slow_nodes::{default_timeouts, with_default_timeouts},
    steps::{first_partition, freeze, latest_offset, leader, poll, recover, topic_on},
};
use crate::{cluster::NODES, node::key, plan::Plan, world::World};

/// Time in which brokers adapt to their links, ms.
const SETTLING_MS: i64 = 8_000;

/// Asserts that these nodes have a lease at every moment of 5 s.
#[track_caller]
fn assert_leases(scene: &mut Scene, nodes: &[usize]) {
    for _ in 0..1_000 {
        scene.wait(5);
        let lacks_lease = |node: &&usize| !scene.cluster.serving(**node).expect("it runs").context.has_lease();
        assert_eq!(nodes.iter().find(lacks_lease), None, "at {} ms", scene.now);
    }
}

fn distant(scene: &Scene) -> Vec<usize> {
    let image = scene.cluster.image();
    (0..NODES)
        .filter(|node| image.is_distant(NodeId(*node as i32)))
        .collect()
}

#[test]
fn a_cluster_serves_and_fails_over_with_round_trips_of_300_ms() {
    for (seed, one_way_ms) in [(1, 75), (2, 150), (3, 150)] {
        let scene = &mut with_default_timeouts(seed);
        let load = Load::start(scene, &[key(0), key(1), key(2)]);
        (0..NODES).for_each(|node| scene.cluster.network.delay(node, one_way_ms));
        scene.wait(SETTLING_MS);
        assert_leases(scene, &[0, 1, 2]);
        assert!(scene.cluster.is_healthy());
        load.progress(scene);

        let victim = scene.cluster.quorum_leader();
        scene.kill(victim);
        load.progress(scene);
        scene.wait(SETTLING_MS);
        assert_leases(scene, &[(victim + 1) % NODES, (victim + 2) % NODES]);
        scene.start(victim);
        scene.until("the node is back", |world| world.cluster.is_healthy());
        load.finish(scene);
    }
}

#[test]
fn only_a_distant_broker_takes_long_leases_and_it_is_fenced_after_they_end() {
    let scene = &mut with_default_timeouts(1);
    let far = (scene.cluster.quorum_leader() + 1) % NODES;
    scene.cluster.network.delay(far, 400);
    scene.wait(SETTLING_MS);
    assert_leases(scene, &[0, 1, 2]);
    assert_eq!((distant(scene), leader(scene, key(far as u32))), (vec![far], far));
    assert_eq!(latest_offset(scene, far, key(far as u32)), Ok(0));

    freeze(scene, &[far]);
    scene.until("it is fenced", |world| {
        !world.cluster.image().is_active(NodeId(far as i32))
    });
    assert!(!scene.cluster.serving(far).expect("it runs").context.has_lease());
    scene.heal();
    scene.wait(60_000);
    poll(scene, "it is near again", |scene| distant(scene).is_empty());
}

#[test]
fn a_broker_that_is_too_far_for_any_lease_hands_over_until_it_gets_one() {
    let scene = &mut with_default_timeouts(1);
    let far = (scene.cluster.quorum_leader() + 1) % NODES;
    // Its messages still come often enough for the quorum's leader.
    for ms in (100..=1_500).step_by(100) {
        scene.cluster.network.delay(far, ms);
        scene.wait(400);
    }
    scene.wait(2 * SETTLING_MS);
    assert!(!scene.logged(far, "gets no lease").is_empty());
    let (successor, version) = (leader(scene, key(far as u32)), scene.cluster.version());
    assert!(successor != far && !scene.cluster.image().is_active(NodeId(far as i32)));
    scene.wait(SETTLING_MS);
    assert_eq!(
        (
            latest_offset(scene, successor, key(far as u32)),
            scene.cluster.version()
        ),
        (Ok(0), version)
    );
    recover(scene);
}

#[test]
fn a_broker_whose_resignation_is_lost_takes_no_lease_until_it_has_repeated_it() {
    let mut longest_ms = 0;
    for seed in 1..=4 {
        // There are no long leases.
        let scene = &mut Scene::new(default_timeouts(seed).set("broker.session.timeout.ms", 900));
        let far = (scene.cluster.quorum_leader() + 1) % NODES;
        let has_lease = |world: &World| world.cluster.serving(far).expect("it runs").context.has_lease();
        scene.cluster.network.delay(far, 400);
        scene.until("the lease ends", |world| !has_lease(world));
        poll(scene, "it resigns", |scene| {
            !scene.logged(far, "gets no lease").is_empty()
        });
        // The proposal is still on its way, and most cuts lose it. The quorum then confirms renewals again.
        scene.cluster.network.heal();
        scene.cluster.network.cut_for(far, scene.cluster.quorum_leader(), 0);
        let began = scene.now;
        scene.until("it knows that it is fenced", |world| {
            let member = world.cluster.member(far).expect("it runs");
            let is_active = (member.coordinator().controller.quorum).with(|q| q.image().is_active(NodeId(far as i32)));
            assert!(
                !is_active || !has_lease(world),
                "seed {seed}: a lease at {} ms",
                world.now
            );
            !is_active
        });
        longest_ms = longest_ms.max(scene.now - began);
        recover(scene);
    }
    assert!(longest_ms > 800, "no proposal was repeated: {longest_ms} ms");
}

#[test]
fn a_majority_goes_on_taking_records_if_no_follower_of_the_quorum_gets_a_lease() {
    let scene = &mut with_default_timeouts(1);
    for ms in (50..=400).step_by(50) {
        (0..NODES).for_each(|node| scene.cluster.network.delay(node, ms));
        scene.wait(2_000);
    }
    scene.wait(2 * SETTLING_MS);
    assert_eq!(scene.cluster.image().active().count(), 2);
    poll(scene, "a record is acknowledged", |scene| {
        let node = leader(scene, key(0));
        scene.produce(node, key(0), "x").is_ok()
    });
}

#[test]
fn a_leader_that_reaches_none_of_its_running_followers_hands_over() {
    let scene = &mut with_default_timeouts(1);
    let load = Load::start(scene, &[key(0)]);
    load.progress(scene);
    scene.cluster.blocked_leader.set(Some(0));
    (1..NODES).for_each(|other| scene.cluster.network.cut_for(0, other, 0));
    let waited = load.longest_wait(scene, SETTLING_MS);
    assert!((2_000..3_500).contains(&waited), "{waited} ms");
    assert!(leader(scene, key(0)) != 0 && scene.cluster.image().is_active(NodeId(0)));
    scene.cluster.blocked_leader.set(None);
    load.finish(scene);
}

/// 1 MB/s.
const BYTES_PER_MS: usize = 1_000;

/// Three nodes with room for large batches, whose links to nodes 1 and 2 are slow.
fn with_slow_links() -> Scene {
    let scene = Scene::new(with_room_for_bulk(default_timeouts(1)));
    (1..NODES).for_each(|node| scene.cluster.network.limit_bandwidth(node, BYTES_PER_MS));
    scene
}

#[test]
fn slow_links_slow_the_producer_and_keep_the_isr() {
    for acks in [-1, 1] {
        let scene = &mut with_slow_links();
        let version = scene.cluster.version();
        let began = scene.now;
        let responses = send_bulk(scene, key(0), acks);
        scene.until("all batches are committed", |world| {
            let (end, committed) = world.log_ends(0, key(0)).expect("it leads");
            assert!(end - committed <= 8, "acks={acks}: {committed} of {end} are committed");
            committed.0 == BULK_BATCHES as i64 && responses.borrow().len() == BULK_BATCHES
        });
        assert_eq!(responses.take(), bulk_acknowledged(Offset(0)));
        assert_eq!(scene.cluster.version(), version, "acks={acks}");
        let transfer_ms = (BULK_BATCHES * BULK_BATCH_BYTES / BYTES_PER_MS) as i64;
        assert!(
            scene.now - began < transfer_ms * 11 / 10,
            "acks={acks}: {} ms",
            scene.now - began
        );
    }
}

#[test]
fn a_light_partition_waits_for_one_batch_of_bulk_on_a_slow_link_and_makes_no_straggler() {
    let pair = first_partition(Uuid::from_u128(20));
    let plan = with_room_for_bulk(default_timeouts(1)).with(topic_on(pair, "pair", &[0, 1], &[]));
    let scene = &mut Scene::new(Plan { shards: 1, ..plan });
    scene.cluster.network.limit_bandwidth(1, BYTES_PER_MS);
    let version = scene.cluster.version();
    let light = Load::start(scene, &[key(0)]);
    light.progress(scene);
    let _bulk = send_bulk(scene, pair, -1);
    // The follower's window of bulk takes a second. A straggler is late by 150 ms.
    scene.wait(1_000);
    let waited_ms = light.longest_wait(scene, 5_000);
    let batch_ms = (BULK_BATCH_BYTES / BYTES_PER_MS) as i64;
    assert!((batch_ms..2 * batch_ms).contains(&waited_ms), "{waited_ms} ms");
    assert_eq!(scene.cluster.version(), version);
}

#[test]
fn an_append_that_times_out_while_it_waits_for_followers_is_never_stored() {
    let scene = &mut with_slow_links();
    let responses = send_bulk(scene, key(0), -1);
    scene.wait(100);
    assert_eq!(scene.produce(0, key(0), "late"), Err(ResponseError::RequestTimedOut));
    scene.until("the bulk has its responses", |_| {
        responses.borrow().len() == BULK_BATCHES
    });
    assert_eq!(responses.take(), bulk_acknowledged(Offset(0)));
    assert_eq!(latest_offset(scene, 0, key(0)), Ok(BULK_BATCHES as i64));
}

#[test]
fn appends_that_wait_for_a_follower_go_on_once_it_has_left_the_isr() {
    let scene = &mut with_slow_links();
    scene.cluster.network.limit_bandwidth(2, usize::MAX);
    let responses = send_bulk(scene, key(0), 1);
    scene.wait(100);
    assert!(responses.borrow().len() < 8, "{responses:?}");
    scene.kill(1);
    scene.wait(2_000);
    assert_eq!(responses.take(), bulk_acknowledged(Offset(0)));
}

#[test]
fn appends_stop_waiting_for_dead_followers_that_no_quorum_can_remove() {
    let scene = &mut with_slow_links();
    let responses = send_bulk(scene, key(0), 1);
    scene.wait(100);
    (1..NODES).for_each(|node| scene.kill(node));
    scene.wait(9_000);
    assert!(responses.borrow().len() < 8, "{responses:?}");
    scene.wait(4_000);
    assert_eq!(responses.borrow().len(), BULK_BATCHES);
}
