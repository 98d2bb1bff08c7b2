//! What a cluster without clients does must not grow with its size.

use super::Scene;
use crate::{cluster::NODES, plan::Plan};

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
