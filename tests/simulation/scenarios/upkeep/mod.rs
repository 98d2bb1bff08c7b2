//! New clusters that look after themselves.

mod balancing;
mod defaults;
mod placement;
mod survival;
mod voters;

use millrace_cluster::{
    controller::{leadership::MIN_INSYNC, safe_defaults},
    metadata::{ConfigResource, NodeId, NodeState},
};
use millrace_engine::PartitionKey;
use millrace_net::kafka::messages::{CreateTopicsRequest, RemoveRaftVoterRequest, create_topics::CreatableTopic};

use super::Scene;
use crate::{node::setting, plan::Plan};

/// A new cluster with a node for each letter, which names its rack.
fn plan(seed: u64, racks: &str, founders: usize) -> Plan {
    Plan {
        nodes: racks.len(),
        joiners: racks.len() - founders,
        shards: 1,
        racks: racks.chars().collect(),
        unset: vec![MIN_INSYNC],
        founding: vec![safe_defaults::founding(founders)],
        ..Plan::new(seed)
    }
}

/// Starts only the founders.
fn found(plan: Plan) -> Scene {
    let founders = plan.founders();
    let mut scene = Scene::starting(plan);
    scene.cluster.nodes().skip(founders).for_each(|node| scene.kill(node));
    (0..founders).for_each(|node| start(&mut scene, node));
    scene
}

fn start(scene: &mut Scene, node: usize) {
    scene.start(node);
    scene.until("the node serves", |world| world.cluster.serving(node).is_some());
}

fn create(scene: &mut Scene, name: &str, num_partitions: i32, replication_factor: i16) -> Vec<PartitionKey> {
    let topics = vec![CreatableTopic {
        name: name.into(),
        num_partitions,
        replication_factor,
        ..Default::default()
    }];
    let response = scene.request(
        0,
        5,
        CreateTopicsRequest {
            topics,
            ..Default::default()
        },
    );
    assert_eq!(response.topics[0].error_code, 0, "{response:?}");
    scene.wait(200);
    let image = scene.cluster.image();
    let topic = image.topic(name).expect("it exists");
    topic.enumerate().map(|(_, index, _)| topic.key(index)).collect()
}

fn replicas(scene: &Scene, key: PartitionKey) -> Vec<usize> {
    let image = scene.cluster.image();
    let partition = image.partition(&key.topic, key.partition).expect("it exists");
    partition.replicas.iter().map(|node| node.0 as usize).collect()
}

/// Raft's voters, as node 0 knows them.
fn voters(scene: &Scene) -> Vec<i32> {
    let member = scene.cluster.serving(0).expect("node 0 runs");
    let (mut voters, _) = member.coordinator().controller.quorum.with(|quorum| quorum.members());
    voters.sort_unstable();
    voters.iter().map(|node| node.0).collect()
}

fn set_draining(scene: &mut Scene, node: i32, value: &str) {
    let record = setting(
        ConfigResource::Broker(Some(NodeId(node))),
        NodeState::Draining.setting(),
        value,
    );
    scene.stage.apply(0, vec![record]).expect("there is a quorum");
}

fn remove_voter(scene: &mut Scene, voter_id: i32) {
    let request = RemoveRaftVoterRequest {
        cluster_id: None,
        voter_id,
        ..Default::default()
    };
    assert_eq!(scene.request(0, 0, request).error_code, 0);
}
