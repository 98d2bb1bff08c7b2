//! Clients reach the first broker of a new cluster before the other founders have registered.

use std::rc::Rc;

use millrace_broker::shard::topics::OFFSETS_TOPIC;
use millrace_cluster::metadata::Image;
use millrace_net::kafka::messages::find_coordinator::FindCoordinatorRequest;

use crate::{cluster::NODES, plan::Plan, stage::Stage};

/// The metadata at the moment at which the offsets topic is created.
fn at_creation(stage: &mut Stage) -> Image {
    for node in 0..NODES {
        stage.wire.cluster.network.delay(node, 30);
        let wire = Rc::clone(&stage.wire);
        stage.wire.spawn(async move {
            let key = "group".into();
            let request = FindCoordinatorRequest {
                key,
                ..Default::default()
            };
            while !wire.is_closing.get() {
                wire.exchange(node, 2, &request).await;
                wire.sleep(1).await;
            }
        });
    }
    let created = stage.step_until("the offsets topic exists", |world| {
        world.cluster.image().topic(OFFSETS_TOPIC).is_some()
    });
    created.unwrap_or_else(|found| panic!("{found}"));
    stage.wire.cluster.image()
}

fn replicas(image: &Image) -> usize {
    let partitions = &image.topic(OFFSETS_TOPIC).expect("it exists").partitions;
    partitions.iter().map(|p| p.replicas.len()).min().expect("a partition")
}

#[test]
fn the_offsets_topic_never_has_one_replica_in_a_new_cluster_of_three() {
    for seed in 1..=8 {
        let image = at_creation(&mut Stage::new(Plan::new(seed)));
        assert!(replicas(&image) >= 2, "seed {seed}");
    }
}

#[test]
fn two_founders_serve_groups_and_the_third_gets_its_replicas_when_it_registers() {
    let stage = &mut Stage::new(Plan::new(1));
    stage.world.kill(2);
    assert_eq!(replicas(&at_creation(stage)), 2);
    stage.world.start(2);
    let grown = stage.step_until("all have replicas", |world| replicas(&world.cluster.image()) == NODES);
    grown.unwrap_or_else(|found| panic!("{found}"));
}
