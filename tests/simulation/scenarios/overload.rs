//! Busy is not broken: nodes whose work takes time, and that get more of it than they can do.

use millrace_engine::host::Host;

use super::{Scene, steps::latest_offset};
use crate::{
    node::{SESSION_MS, key},
    plan::Plan,
};

/// Checks that no broker or follower has been accused, and that the metadata is still of `version`.
fn assert_calm(scene: &Scene, version: u64) {
    for text in [
        "quorum does not answer",
        "fencing a broker",
        "far behind",
        "no longer leads",
    ] {
        let lines = scene.cluster.nodes().flat_map(|node| scene.logged(node, text));
        assert_eq!(Vec::from_iter(lines), [""; 0]);
    }
    assert_eq!(scene.cluster.version(), version);
}

#[test]
fn leases_and_the_quorum_outlast_a_queue_of_tasks_that_is_longer_than_a_session() {
    let scene = &mut Scene::new(Plan {
        shards: 16,
        ..Plan::new(1)
    });
    let version = scene.cluster.version();
    for node in scene.cluster.nodes() {
        scene.host(node).limit_cpu(Some(1));
        (0..3 * SESSION_MS).for_each(|_| scene.host(node).spawn(async {}));
    }
    for _ in 0..3 * SESSION_MS {
        scene.wait(1);
        let mut shards = scene.cluster.nodes().flat_map(|node| scene.cluster.shards(node));
        assert!(shards.all(|shard| shard.context.has_lease()), "at {} ms", scene.now);
    }
    assert_eq!(latest_offset(scene, 0, key(0)), Ok(0));
    assert_calm(scene, version);
}
