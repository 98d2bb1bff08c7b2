//! Many nodes go through a start, the loss of a rack and a rolling restart. `scripts/soak.sh nodes` has 100.

use millrace_cluster::metadata::{MetadataRecord, NodeId, PartitionImage};

use super::{Scene, load::Load, steps::recover};
use crate::{
    cluster::NODES,
    node::{self, TOPIC, TOPIC_NAME, key},
    plan::Plan,
};

/// Node `n` is in rack `n % RACKS`, so each rack has one voter.
const RACKS: usize = NODES;

/// A topic of which each node leads a partition, with a replica in each rack.
fn spread_topic(nodes: usize) -> Vec<MetadataRecord> {
    let mut records = node::topic(TOPIC, TOPIC_NAME, 0, &[]);
    for leader in 0..nodes {
        let replicas = (leader..leader + RACKS).map(|node| if node < nodes { node } else { node % RACKS });
        records.push(MetadataRecord::Partition {
            topic: TOPIC.into_bytes(),
            partition: leader as u32,
            state: PartitionImage::new(replicas.map(|node| NodeId(node as i32)).collect()),
        });
    }
    records
}

#[test]
fn many_nodes_start_lose_a_rack_and_restart_one_by_one() {
    let nodes = std::env::var("MILLRACE_NODES").map_or(9, |count| count.parse().expect("a number"));
    let plan = Plan {
        nodes,
        joiners: nodes - NODES,
        founding: Vec::new(),
        ..Plan::one_shard()
    };
    let plan = plan
        .set("broker.session.timeout.ms", 3_000)
        .set("broker.failover.timeout.ms", 900)
        .set("controller.quorum.election.timeout.ms", 300);
    let scene = &mut Scene::new(plan);
    scene.stage.apply(0, spread_topic(nodes)).expect("there is a quorum");
    let load = Load::start(scene, &Vec::from_iter((0..nodes as u32).step_by(4).map(key)));
    load.progress(scene);

    let lost_rack = scene.cluster.quorum_leader();
    let (lost, others): (Vec<_>, Vec<_>) = (0..nodes).partition(|node| node % RACKS == lost_rack);
    lost.iter().for_each(|node| scene.cut_power(*node));
    let waited_ms = load.longest_wait(scene, 7_000);
    assert!(waited_ms < 6_000, "producers waited {waited_ms} ms");
    assert_eq!(
        Vec::from_iter(scene.cluster.image().active().map(|node| node.0 as usize)),
        others
    );
    recover(scene);

    for node in 0..nodes {
        scene.terminate(node);
        scene.until("the node stops", |world| world.cluster.member(node).is_none());
        recover(scene);
    }
    load.finish(scene);
    for node in 0..nodes {
        assert_eq!(scene.logged(node, "this broker was fenced"), [""; 0]);
    }
}
