//! The cluster's own changes of the metadata, while clients flood it or a disk is full.

use std::{cell::Cell, rc::Rc};

use millrace_cluster::metadata::{ConfigResource, Image, NodeId};
use millrace_engine::{disk::sim::Fault, host::Host};
use millrace_net::kafka::messages::incremental_alter_configs::*;

use super::{Scene, load::Load, slow_nodes::with_default_timeouts, steps::recover};
use crate::{
    cluster::NODES,
    node::{self, PARTITIONS, TOPIC_NAME, key},
    plan::Plan,
    wire::Wire,
};

/// Clients that change a setting without a pause.
const FLOODERS: usize = 100;

/// Changes a setting through a node, and returns whether that has succeeded.
async fn change(wire: &Wire, node: usize) -> bool {
    const TOPIC: i8 = 2;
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
    let response = wire.exchange(node, 1, &request).await;
    response.is_some_and(|response| response.responses[0].error_code == 0)
}

/// Starts the flooders of a node, and returns the count of their changes.
fn flood(scene: &Scene, node: usize) -> Rc<Cell<u64>> {
    let changes = Rc::new(Cell::new(0));
    for _ in 0..FLOODERS {
        let (wire, changes) = (Rc::clone(&scene.wire), Rc::clone(&changes));
        scene.wire.spawn(async move {
            while !wire.is_closing.get() {
                let is_changed = change(&wire, node).await;
                changes.update(|count| count + u64::from(is_changed));
                wire.sleep(1).await;
            }
        });
    }
    changes
}

/// The time until a killed node is fenced, and from its start until it is in sync, ms. Nodes are counted from the
/// quorum's leader.
fn failover_ms(victim: usize, flooded: &[usize]) -> [i64; 2] {
    let scene = &mut Scene::new(Plan::new(1));
    let (leader, load) = (
        scene.cluster.quorum_leader(),
        Load::start(scene, &Vec::from_iter((0..PARTITIONS).map(key))),
    );
    (flooded.iter()).for_each(|node| _ = flood(scene, (leader + node) % NODES));
    scene.wait(500);
    let (victim, killed, version) = ((leader + victim) % NODES, scene.now, scene.cluster.version());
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
        flooded.is_empty() || scene.cluster.version() > version + 15,
        "the flood has stood still"
    );
    let times = [fenced - killed, scene.now - fenced];
    load.finish(scene);
    times
}

#[test]
fn a_flood_of_changes_delays_neither_a_failover_nor_a_return() {
    for (victim, nodes) in [(1, &[0][..]), (1, &[0, 1, 2]), (0, &[0, 1, 2])] {
        let (calm, flooded) = (failover_ms(victim, &[]), failover_ms(victim, nodes));
        println!("victim {victim}, floods on {nodes:?}: {flooded:?} ms, and {calm:?} without the flood");
        assert!(flooded[0] <= calm[0] + 50 && flooded[1] <= calm[1] + 500);
    }
}

#[test]
fn nodes_that_flood_the_metadata_take_turns_however_far_they_are() {
    let scene = &mut with_default_timeouts(1);
    let leader = scene.cluster.quorum_leader();
    let [near, far] = [1, 2].map(|node| (leader + node) % NODES);
    scene.cluster.network.delay(far, 150);
    let counts = [leader, near, far].map(|node| flood(scene, node));
    scene.wait(4_000);
    let counts = counts.map(|count| count.get());
    // A change of the far node takes two round trips of 150 ms.
    assert!(counts.iter().all(|count| *count >= 8), "{counts:?}");
    assert!(counts[0] <= 2 * counts[1], "{counts:?}");
}

#[test]
fn a_change_that_has_become_needless_holds_up_no_other() {
    let scene = &mut Scene::new(Plan::new(1));
    let began = scene.now;
    for round in 0..5 {
        // Only the first node has something left to propose in its turn.
        let record = node::setting(
            ConfigResource::Topic(TOPIC_NAME.into()),
            "retention.ms",
            1_000_000 + round,
        );
        let done = Rc::new(Cell::new(0));
        for node in 0..NODES {
            let member = scene.cluster.serving(node).expect("it runs");
            let (record, done, version) = (record.clone(), Rc::clone(&done), scene.cluster.version());
            member.context.host.clone().spawn(async move {
                let decide = |image: &Image| Vec::from_iter((image.version <= version).then(|| record.clone()));
                let changed = member.coordinator().controller.change_in_parts(&member, decide).await;
                done.update(|count| count + usize::from(changed.is_ok()));
            });
        }
        scene.until("all changes end", |_| done.get() == NODES);
        scene.wait(20);
    }
    assert!(scene.now - began < 600, "{} ms", scene.now - began);
}

#[test]
fn a_voter_with_a_full_disk_outlasts_a_change_of_the_members() {
    // A snapshot this large is written straight to its segment.
    let filling = node::setting(ConfigResource::Topic("filling".into()), "x", "x".repeat(30_000));
    let scene = &mut Scene::new(Plan::new(1).with(vec![filling]));
    let full = (scene.cluster.quorum_leader() + 1) % NODES;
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
