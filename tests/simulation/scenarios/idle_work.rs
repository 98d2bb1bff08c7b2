//! What a cluster without clients does must not grow with its size.

use millrace_cluster::controller::topics;
use millrace_engine::Offset;
use uuid::Uuid;

use super::{
    Scene,
    steps::{core_of, leader, move_to_cores, recover, wait_for_isr},
};
use crate::{
    cluster::NODES,
    node::{self, TOPIC, key},
    plan::Plan,
};

#[test]
fn the_idle_traffic_of_a_node_does_not_grow_with_the_cluster() {
    let [small, large] = [6, 24].map(|nodes| {
        let scene = &mut Scene::new(Plan {
            nodes,
            joiners: nodes - NODES,
            ..Plan::one_shard()
        });
        let before = scene.cluster.network.frames();
        scene.wait(1_000);
        (scene.cluster.network.frames() - before) / nodes as u64
    });
    assert!(
        10 * large <= 12 * small,
        "{small} frames with 6 nodes, and {large} with 24"
    );
}

/// Time after which the links of quiet partitions rest, ms.
const QUIET_MS: i64 = 35_000;

/// Each partition has a record, and has been quiet since.
fn at_rest() -> Scene {
    let mut scene = Scene::new(Plan::new(1));
    for node in 0..NODES {
        assert_eq!(scene.produce(node, key(node as u32), "first"), Ok(Offset(0)));
    }
    scene.wait(QUIET_MS);
    scene
}

/// Asserts that a write to `key(0)` needs no new stream and no probe, and changes no ISR.
#[track_caller]
fn assert_written_at_once(scene: &mut Scene) {
    let version = scene.cluster.version();
    let dials = scene.cluster.follower_dials.get();
    scene
        .produce(leader(scene, key(0)), key(0), "next")
        .expect("it is acknowledged");
    scene.wait(2_000);
    assert_eq!(scene.cluster.follower_dials.get(), dials);
    assert_eq!(scene.cluster.version(), version);
}

#[test]
fn a_write_after_a_quiet_time_finds_its_links_open() {
    let scene = &mut at_rest();
    assert_written_at_once(scene);

    // The follower returns by the stream of those that catch up.
    scene.kill(2);
    wait_for_isr(scene, key(0), 2);
    scene.produce(0, key(0), "missed").expect("two replicas are in sync");
    recover(scene);
    scene.wait(QUIET_MS);
    assert_written_at_once(scene);
}

#[test]
fn a_quiet_follower_that_moves_to_another_core_has_a_link_before_the_next_write() {
    let scene = &mut at_rest();
    let follower = (leader(scene, key(0)) + 1) % NODES;
    for _ in 0..2 {
        let other_core = 1 - core_of(scene, follower, key(0));
        move_to_cores(scene, follower, &[(key(0), other_core)]);
        scene.wait(2 * QUIET_MS);
        assert_written_at_once(scene);
    }
}

#[test]
fn the_links_of_quiet_partitions_send_nothing_and_close_with_their_topic() {
    let scene = &mut at_rest();
    let frames_in_5_s = |scene: &mut Scene| {
        let before = scene.cluster.network.frames();
        scene.wait(5_000);
        scene.cluster.network.frames() - before
    };
    let with_links = frames_in_5_s(scene);
    assert!(scene.cluster.network.connections() >= 2 * NODES * (NODES - 1));
    scene.stage.apply(0, topics::delete(TOPIC)).expect("there is a quorum");
    // The quorum's leader calls the other nodes to confirm the deletion, and streams of calls stay open.
    let streams_of_calls = NODES - 1;
    scene.until("only the quorum's links and those streams are open", |world| {
        world.cluster.network.connections() == NODES * (NODES - 1) + streams_of_calls
    });
    let without = frames_in_5_s(scene);
    // Heartbeats would be 30 frames.
    assert!(
        with_links < without + 20,
        "{with_links} frames, and {without} without links"
    );
}

#[test]
fn a_dead_broker_is_not_dialled_until_it_registers() {
    let scene = &mut at_rest();
    scene.cut_power(2);
    scene.wait(2_000);
    assert_eq!(scene.produce(leader(scene, key(0)), key(0), "second"), Ok(Offset(1)));
    let dials = scene.cluster.follower_dials.get();
    scene.wait(35_000);
    assert_eq!(scene.cluster.follower_dials.get(), dials);

    let started = scene.now;
    recover(scene);
    assert!(scene.now - started < 3_000, "in sync after {} ms", scene.now - started);
    assert_eq!(scene.log_ends(2, key(0)).map(|(end, _)| end), Some(Offset(2)));
}

#[test]
fn a_new_leader_does_not_dial_the_first_shard_of_each_follower() {
    const SHARDS: usize = 8;
    let scene = &mut Scene::new(Plan {
        shards: SHARDS,
        ..Plan::new(1)
    });
    scene.cluster.follower_dials.set(0);
    scene.cluster.first_shard_dials.set(0);
    let topic = node::topic(Uuid::from_u128(30), "wide", 48, &[]);
    scene.stage.apply(0, topic).expect("there is a quorum");
    scene.wait(1_000);
    let all = scene.cluster.follower_dials.get();
    let to_first = scene.cluster.first_shard_dials.get();
    assert!(to_first < 2 * all / SHARDS, "{to_first} of {all}");
}
