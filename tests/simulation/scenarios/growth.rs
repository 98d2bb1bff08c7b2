//! A cluster of one node grows to three, and its first node dies.

use millrace_broker::shard::topics::OFFSETS_TOPIC;
use millrace_net::kafka::{
    errors::ResponseError::{self, CoordinatorNotAvailable},
    messages::{AddRaftVoterRequest, FindCoordinatorRequest},
};

use super::{
    Scene,
    steps::{poll, topic_on},
};
use crate::{
    node::{TOPIC_NAME, key},
    plan::Plan,
    requests::{self, OFFSET_COMMIT, OFFSET_FETCH},
};

const GROUP: &str = "early";
const OFFSET: i64 = 7;

/// The group's coordinator, as a node reports it. The first request creates the offsets topic.
fn coordinator(scene: &mut Scene, node: usize) -> Result<usize, ResponseError> {
    let request = FindCoordinatorRequest {
        key: GROUP.into(),
        ..Default::default()
    };
    let response = scene.request(node, 2, request);
    requests::result(response.error_code).map(|()| response.node_id as usize)
}

fn replica_counts(scene: &Scene, topic: &str) -> Vec<usize> {
    let image = scene.cluster.image();
    let partitions = &image.topic(topic).expect("it exists").partitions;
    partitions.iter().map(|partition| partition.replicas.len()).collect()
}

/// Node 0 stores an offset while it is alone, and dies after the others have joined.
fn outlive_the_founder(replication_factor: usize) -> Scene {
    let plan = Plan {
        joiners: 2,
        founding: topic_on(key(0), TOPIC_NAME, &[0], &[]),
        ..Plan::new(1)
    };
    let plan = plan
        .set("min.insync.replicas", 1)
        .set("offsets.topic.replication.factor", replication_factor);
    let mut scene = Scene::starting(plan);
    scene.kill(1);
    scene.kill(2);
    scene.until("the founder starts", |world| world.cluster.serving(0).is_some());
    poll(&mut scene, "the offset is committed", |scene| {
        let commit = requests::commit(GROUP, &[(key(0), OFFSET, String::new())]);
        coordinator(scene, 0) == Ok(0) && requests::is_committed(&scene.request(0, OFFSET_COMMIT, commit), key(0))
    });
    assert_eq!(replica_counts(&scene, OFFSETS_TOPIC), [1; 2]);

    for node in [1, 2] {
        scene.start(node);
        scene.until("the node joins", |world| world.cluster.serving(node).is_some());
        let request = AddRaftVoterRequest {
            cluster_id: None,
            timeout_ms: 10_000,
            voter_id: node as i32,
            ..Default::default()
        };
        assert_eq!(scene.request(0, 1, request).error_code, 0);
    }
    poll(&mut scene, "all replicas are in sync", |scene| {
        scene.cluster.is_healthy() && replica_counts(scene, OFFSETS_TOPIC) == [replication_factor; 2]
    });
    // Other topics keep the replication factor that they were created with.
    scene.wait(2_000);
    assert_eq!(replica_counts(&scene, TOPIC_NAME), [1]);
    scene.kill(0);
    scene.until("the founder is fenced", |world| {
        world.cluster.leader_of(key(0)).is_none()
    });
    scene.wait(1_000);
    scene
}

#[test]
fn the_offsets_topic_gets_the_replicas_that_it_lacks() {
    let scene = &mut outlive_the_founder(3);
    let successor = coordinator(scene, 1).expect("another node has taken over");
    let response = scene.request(
        successor,
        OFFSET_FETCH,
        requests::fetch_offsets(GROUP, &[TOPIC_NAME], 0),
    );
    let found = requests::offset_of(&response, TOPIC_NAME);
    assert_eq!(found.map(|found| found.committed_offset), Some(OFFSET));
}

#[test]
fn an_offsets_topic_that_is_to_have_one_replica_gets_no_more() {
    let scene = &mut outlive_the_founder(1);
    assert_eq!(replica_counts(scene, OFFSETS_TOPIC), [1; 2]);
    assert_eq!(coordinator(scene, 1), Err(CoordinatorNotAvailable));
}
