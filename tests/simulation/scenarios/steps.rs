//! What many scenarios do: requests that follow a partition's leader, and faults that are waited for.

use millrace_cluster::metadata::{MetadataRecord, NodeId, PartitionImage};
use millrace_engine::PartitionKey;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{ApiRequest, alter_partition_reassignments::*, elect_leaders::*, list_offsets::*},
};
use uuid::Uuid;

use super::Scene;
use crate::{admin, cluster::NODES, node, requests};

/// Longer than any scenario, ms.
const FOR_EVER_MS: i64 = 3_600_000;

pub(super) const fn first_partition(topic: Uuid) -> PartitionKey {
    PartitionKey { topic, partition: 0 }
}

/// The records of a topic with one partition on these nodes. The first node leads it.
pub(super) fn topic_on(key: PartitionKey, name: &str, nodes: &[i32], configs: &[(&str, &str)]) -> Vec<MetadataRecord> {
    let mut records = node::topic(key.topic, name, 0, configs);
    records.push(MetadataRecord::Partition {
        topic: key.topic.into_bytes(),
        partition: 0,
        state: PartitionImage::new(nodes.iter().copied().map(NodeId).collect()),
    });
    records
}

pub(super) fn name_of(scene: &Scene, key: PartitionKey) -> String {
    let image = scene.cluster.image();
    image.topic_by_id(&key.topic).expect("it exists").name.clone()
}

pub(super) fn leader(scene: &Scene, key: PartitionKey) -> usize {
    scene.cluster.leader_of(key).expect("a leader")
}

/// Sends a request to the leader of a partition, and retries the errors that a client retries.
pub(super) fn to_leader<Q: ApiRequest<Response: 'static> + 'static>(
    scene: &mut Scene,
    key: PartitionKey,
    (version, request): (i16, Q),
    error_code: fn(&Q::Response) -> i16,
) -> Result<Q::Response, ResponseError> {
    use ResponseError::{
        ConcurrentTransactions, CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator, NotEnoughReplicas,
        NotLeaderOrFollower, OffsetNotAvailable,
    };
    scene.run(async move |wire| {
        loop {
            if let Some(node) = wire.cluster.leader_of(key)
                && let Some(response) = wire.exchange(node, version, &request).await
            {
                match requests::result(error_code(&response)) {
                    Err(NotLeaderOrFollower | OffsetNotAvailable | NotEnoughReplicas | ConcurrentTransactions) => {}
                    Err(NotCoordinator | CoordinatorLoadInProgress | CoordinatorNotAvailable) => {}
                    result => return result.map(|()| response),
                }
            }
            wire.sleep(10).await;
        }
    })
}

/// The end of a partition, as one node reports it.
pub(super) fn latest_offset(scene: &mut Scene, node: usize, key: PartitionKey) -> Result<i64, ResponseError> {
    let partitions = vec![ListOffsetsPartition {
        timestamp: -1,
        ..Default::default()
    }];
    let name = name_of(scene, key).into();
    let request = ListOffsetsRequest {
        replica_id: -1,
        topics: vec![ListOffsetsTopic { name, partitions }],
        ..Default::default()
    };
    let partition = &scene.request(node, 1, request).topics[0].partitions[0];
    requests::result(partition.error_code).map(|()| partition.offset)
}

/// Repeats requests until `is_reached` holds. It fails after 40 s.
pub(super) fn poll(scene: &mut Scene, what: &str, mut is_reached: impl FnMut(&mut Scene) -> bool) {
    let until = scene.now + crate::world::RECOVERY_MS;
    while !is_reached(scene) {
        assert!(
            scene.now < until,
            "it does not come about that {what}: {}",
            scene.state()
        );
        scene.wait(50);
    }
}

/// Pauses nodes until [`recover`].
pub(super) fn freeze(scene: &mut Scene, nodes: &[usize]) {
    for node in nodes {
        scene.pause(*node, FOR_EVER_MS);
    }
}

/// Resumes and starts all nodes, and waits until all replicas are in sync.
pub(super) fn recover(scene: &mut Scene) {
    scene.heal();
    scene.until("all replicas are in sync", |world| world.cluster.is_healthy());
}

pub(super) fn wait_for_isr(scene: &mut Scene, key: PartitionKey, replicas: usize) {
    scene.until("the ISR has its size", |world| {
        let image = world.cluster.image();
        let partition = image.partition(&key.topic, key.partition);
        partition.is_some_and(|partition| partition.isr.len() == replicas)
    });
}

/// Kills a node, and starts it again after the others have taken over.
pub(super) fn fail_over(scene: &mut Scene, node: usize) {
    scene.kill(node);
    scene.until("the node leads nothing", |world| {
        let (image, dead) = (world.cluster.image(), Some(NodeId(node as i32)));
        image.partitions().all(|(_, _, partition)| partition.leader != dead)
    });
    recover(scene);
}

/// Asks node 1 to give a partition these replicas.
pub(super) fn reassign(scene: &mut Scene, key: PartitionKey, replicas: &[i32]) {
    let partitions = vec![ReassignablePartition {
        partition_index: key.partition as i32,
        replicas: Some(replicas.to_vec()),
    }];
    let name = name_of(scene, key).into();
    let request = AlterPartitionReassignmentsRequest {
        topics: vec![ReassignableTopic { name, partitions }],
        ..Default::default()
    };
    assert_eq!(scene.request(1, 0, request).responses[0].partitions[0].error_code, 0);
}

/// Asks node 1 to elect a partition's preferred leader.
pub(super) fn elect_preferred(scene: &mut Scene, key: PartitionKey) -> Result<(), ResponseError> {
    let topic = name_of(scene, key).into();
    let partitions = vec![key.partition as i32];
    let request = ElectLeadersRequest {
        topic_partitions: Some(vec![TopicPartitions { topic, partitions }]),
        ..Default::default()
    };
    requests::result(scene.request(1, 2, request).replica_election_results[0].partition_result[0].error_code)
}

pub(super) fn core_of(scene: &Scene, node: usize, key: PartitionKey) -> usize {
    scene.cluster.replica(node, key).expect("a replica").context.shard
}

/// Asks a node to move its replica to a core.
pub(super) fn begin_move(scene: &mut Scene, node: usize, key: PartitionKey, core: usize) -> Result<(), ResponseError> {
    let result = scene.run(async move |wire| admin::move_to_core(wire, node, key, core).await);
    result.expect("the node responds")
}

/// Moves a node's replicas, each to its core, and waits until all are there.
pub(super) fn move_to_cores(scene: &mut Scene, node: usize, targets: &[(PartitionKey, usize)]) {
    for &(key, core) in targets {
        assert_eq!(begin_move(scene, node, key, core), Ok(()));
    }
    scene.until("the replicas have moved", |world| {
        let core_of = |key| Some(world.cluster.replica(node, key)?.context.shard);
        targets.iter().all(|&(key, core)| core_of(key) == Some(core))
    });
}

/// Moves every replica of these partitions to the other core of its node.
pub(super) fn swap_cores(scene: &mut Scene, keys: &[PartitionKey]) {
    for node in 0..NODES {
        let targets: Vec<_> = keys.iter().map(|&key| (key, 1 - core_of(scene, node, key))).collect();
        move_to_cores(scene, node, &targets);
    }
}
