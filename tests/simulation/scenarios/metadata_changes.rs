//! The cluster's own changes of the metadata, while clients flood it or a disk is full.

use std::rc::Rc;

use millrace_cluster::metadata::{ConfigResource, NodeId};
use millrace_engine::disk::sim::Fault;
use millrace_net::kafka::messages::incremental_alter_configs::*;

use super::{Scene, load::Load, slow_nodes::quorum_leader, steps::recover};
use crate::{
    cluster::NODES,
    node::{self, PARTITIONS, TOPIC_NAME, key},
    plan::Plan,
    wire::Wire,
};

/// Clients that change a setting without a pause.
const FLOODERS: usize = 100;

async fn flood(wire: Rc<Wire>, node: usize) {
    const TOPIC: i8 = 2;
    while !wire.is_closing.get() {
        let resources = vec![AlterConfigsResource {
            resource_type: TOPIC,
            resource_name: TOPIC_NAME.into(),
            configs: vec![AlterableConfig {
                name: "retention.ms".into(),
                config_operation: 0,
                value: Some((1_000_000_000 + wire.below(1_000_000)).to_string().into()),
            }],
        }];
        let request = IncrementalAlterConfigsRequest {
            resources,
            validate_only: false,
        };
        wire.exchange(node, 1, &request).await;
        wire.sleep(1).await;
    }
}

/// The time until a killed follower of the quorum is fenced, and from its start until it is in sync, ms.
fn failover_ms(flooders: usize) -> [i64; 2] {
    let scene = &mut Scene::new(Plan::new(1));
    let (leader, load) = (
        quorum_leader(scene),
        Load::start(scene, &Vec::from_iter((0..PARTITIONS).map(key))),
    );
    (0..flooders).for_each(|_| scene.wire.spawn(flood(Rc::clone(&scene.wire), leader)));
    scene.wait(500);
    let (victim, killed, version) = ((leader + 1) % NODES, scene.now, scene.cluster.version());
    scene.kill(victim);
    scene.until("it is fenced", |world| {
        !world.cluster.image().is_active(NodeId(victim as i32))
    });
    let fenced = scene.now;
    scene.start(victim);
    scene.until("it is in sync", |world| {
        world.cluster.image().partitions().all(|(_, _, p)| p.isr.len() == NODES)
    });
    assert!(
        flooders == 0 || scene.cluster.version() > version + 15,
        "the flood has stood still"
    );
    let times = [fenced - killed, scene.now - fenced];
    load.finish(scene);
    times
}

#[test]
fn a_flood_of_changes_delays_neither_a_failover_nor_a_return() {
    let (calm, flooded) = (failover_ms(0), failover_ms(FLOODERS));
    assert!(
        flooded[0] <= calm[0] + 50 && flooded[1] <= calm[1] + 500,
        "{flooded:?} ms, and {calm:?} without the flood"
    );
}

#[test]
fn a_voter_with_a_full_disk_outlasts_a_change_of_the_members() {
    // A snapshot this large is written straight to its segment.
    let filling = node::setting(ConfigResource::Topic("filling".into()), "x", "x".repeat(30_000));
    let scene = &mut Scene::new(Plan::new(1).with(vec![filling]));
    let full = (quorum_leader(scene) + 1) % NODES;
    let replaced = (full + 1) % NODES;
    scene.host(full).inject(Fault::Full(scene.host(full).used()));
    scene.wait(1_500);
    scene.kill(replaced);
    scene.replace_folder(replaced);
    scene.start(replaced);
    scene.until("the new member serves", |world| {
        world.cluster.serving(replaced).is_some()
    });
    scene.wait(2_000);
    assert!(scene.cluster.serving(full).is_some() && scene.logged(full, "has failed").is_empty());
    scene.host(full).inject(Fault::Full(u64::MAX));
    recover(scene);
}
