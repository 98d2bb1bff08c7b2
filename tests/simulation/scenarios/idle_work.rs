//! What a cluster without clients does must not grow with its size.

use millrace_engine::Offset;
use uuid::Uuid;

use super::{
    Scene,
    steps::{leader, recover},
};
use crate::{
    cluster::NODES,
    node::{self, key},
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

/// Each partition has a record, and only the quorum's links are still open.
fn at_rest() -> Scene {
    let mut scene = Scene::new(Plan::new(1));
    for node in 0..NODES {
        assert_eq!(scene.produce(node, key(node as u32), "first"), Ok(Offset(0)));
    }
    scene.until("the idle links close", |world| {
        world.cluster.network.connections() <= NODES * (NODES - 1)
    });
    scene.wait(1_000);
    scene
}

#[test]
fn idle_links_close_and_open_again_without_a_change_of_the_isr() {
    let scene = &mut at_rest();
    let version = scene.cluster.version();
    let dials = scene.cluster.follower_dials.get();
    assert_eq!(scene.produce(0, key(0), "second"), Ok(Offset(1)));
    scene.wait(2_000);
    assert_eq!(scene.cluster.follower_dials.get() - dials, 2);
    assert_eq!(scene.cluster.version(), version);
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
