//! Replicas that move between the cores of their node.

use std::time::Duration;

use millrace_engine::{
    PartitionKey, ShardId,
    disk::sim::Fault,
    kafka_batch::{self, NewRecord},
};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{ProduceRequest, alter_replica_log_dirs::*},
};
use uuid::Uuid;

use super::{
    Scene,
    load::Load,
    steps::{begin_move, core_of, first_partition, latest_offset, move_to_cores, recover, topic_on},
};
use crate::{
    cluster::NODES,
    connection::{self, CLIENT_IP, Connection},
    coordinator_faults::{OFFSETS, internal_topics},
    node::{PARTITIONS, TOPIC_NAME, key},
    plan::Plan,
    requests,
};

/// Moves the replicas of `node` to random cores, twice.
fn shuffle(scene: &mut Scene, load: &Load, node: usize, keys: &[PartitionKey]) {
    for _ in 0..2 {
        let targets: Vec<_> = keys.iter().map(|&key| (key, scene.wire.below(2) as usize)).collect();
        move_to_cores(scene, node, &targets);
        load.progress(scene);
    }
}

fn kill_during_moves(scene: &mut Scene, node: usize, keys: &[PartitionKey]) {
    for &key in keys {
        let other = 1 - core_of(scene, node, key);
        assert_eq!(begin_move(scene, node, key, other), Ok(()));
    }
    let ms = scene.wire.below(30) as i64;
    scene.wait(ms);
    scene.kill(node);
    recover(scene);
}

#[test]
fn the_only_replicas_of_partitions_move_under_load_and_kills() {
    let keys = [20, 21, 22].map(|id| first_partition(Uuid::from_u128(id)));
    for seed in 1..=3 {
        let topics = keys.map(|key| topic_on(key, &format!("single-{}", key.topic.as_u128()), &[0], &[]));
        let mut scene = Scene::new(Plan::new(seed).with(topics.concat()));
        let load = Load::start(&scene, &keys);
        for _ in 0..3 {
            shuffle(&mut scene, &load, 0, &keys);
            kill_during_moves(&mut scene, 0, &keys);
        }
        load.finish(&mut scene);
        assert!(!scene.logged(0, "transferred a partition to another core").is_empty());
    }
}

#[test]
fn leaders_and_followers_move_under_load_and_kills() {
    let keys: Vec<_> = (0..PARTITIONS).map(key).collect();
    for seed in 1..=2 {
        let mut scene = Scene::new(Plan::new(seed));
        let load = Load::start(&scene, &keys);
        for victim in 0..NODES {
            (0..NODES).for_each(|node| shuffle(&mut scene, &load, node, &keys));
            kill_during_moves(&mut scene, victim, &keys);
        }
        load.finish(&mut scene);
    }
}

#[test]
fn a_replica_that_fails_in_a_move_is_rebuilt_without_a_restart() {
    let mut failed_moves = 0;
    for writes in 0..8 {
        let scene = &mut Scene::new(Plan::new(1));
        assert!(scene.produce(0, key(0), "kept").is_ok());
        scene.wait(1_500);
        let other = 1 - core_of(scene, 1, key(0));
        scene.host(1).inject(Fault::WriteError(writes));
        assert_eq!(begin_move(scene, 1, key(0), other), Ok(()));
        scene.wait(300);
        if scene.logged(1, "failed half-way").is_empty() {
            continue;
        }
        failed_moves += 1;
        assert!(scene.produce(0, key(0), "later").is_ok());
        scene.until("the replica is copied again", |world| {
            world.cluster.is_healthy() && world.log_ends(1, key(0)).is_some_and(|(end, _)| end.0 == 2)
        });
        assert!(scene.logged(1, "crashed").is_empty() && !scene.logged(1, "it is emptied").is_empty());
        scene.cut_power(1);
        recover(scene);
    }
    assert!(failed_moves >= 2, "{failed_moves} moves have failed");
}

#[test]
fn what_cannot_be_moved_is_refused() {
    use ResponseError::{LogDirNotFound, PolicyViolation, UnknownTopicOrPartition};
    let mut scene = Scene::new(Plan::new(1).with(internal_topics(1, 1)));
    assert_eq!(
        begin_move(&mut scene, 0, key(PARTITIONS), 0),
        Err(UnknownTopicOrPartition)
    );
    assert_eq!(
        begin_move(&mut scene, 0, first_partition(OFFSETS), 1),
        Err(PolicyViolation)
    );
    let nowhere = AlterReplicaLogDir {
        path: "/nowhere".into(),
        topics: vec![AlterReplicaLogDirTopic {
            name: TOPIC_NAME.into(),
            partitions: vec![0],
        }],
    };
    let response = scene.request(0, 2, AlterReplicaLogDirsRequest { dirs: vec![nowhere] });
    assert_eq!(
        requests::result(response.results[0].partitions[0].error_code),
        Err(LogDirNotFound)
    );
}

/// A batch that came out of order would be refused.
fn send_with_acks_0(connection: &Connection, key: PartitionKey, sequence: i32) {
    let batch = kafka_batch::build(&[NewRecord::default()], (7, 0, sequence));
    let request = ProduceRequest {
        acks: 0,
        ..requests::produce([(key, batch)], 30_000)
    };
    connection.write(&connection::encode(requests::PRODUCE, &request));
}

#[test]
fn a_move_drops_no_record_with_acks_0() {
    let scene = &mut Scene::new(Plan::new(1));
    let connection = Connection::open(&scene.cluster, 0, CLIENT_IP).expect("it runs");
    for sequence in 0..300 {
        if sequence % 100 == 10 {
            let other = 1 - core_of(scene, 0, key(0));
            assert_eq!(begin_move(scene, 0, key(0), other), Ok(()));
        }
        send_with_acks_0(&connection, key(0), sequence);
        scene.wait(5);
    }
    scene.wait(500);
    assert_eq!(scene.logged(0, "transferred a partition to another core").len(), 3);
    assert_eq!(latest_offset(scene, 0, key(0)), Ok(300));
}

#[test]
fn a_long_move_drops_no_record_with_acks_0() {
    let key = first_partition(Uuid::from_u128(20));
    let scene = &mut Scene::new(Plan::new(1).with(topic_on(key, "single", &[0], &[])));
    let connection = Connection::open(&scene.cluster, 0, CLIENT_IP).expect("it runs");
    let core = core_of(scene, 0, key);
    let shard = scene.cluster.port(0, ShardId(core as u32)).expect("it runs");
    let log = shard.context.engine.partition(&key).expect("it is on this core");
    scene.host(0).set_disk_latency(Duration::from_millis(5));
    assert_eq!(begin_move(scene, 0, key, 1 - core), Ok(()));
    scene.until("the log is held", |_| log.is_held());
    scene.host(0).set_disk_latency(Duration::from_millis(800));
    (0..10).for_each(|sequence| send_with_acks_0(&connection, key, sequence));
    scene.wait(10_500);
    assert!(scene.logged(0, "transferred a partition to another core").is_empty());
    scene.host(0).set_disk_latency(Duration::ZERO);
    scene.wait(2_000);
    assert_eq!(core_of(scene, 0, key), 1 - core);
    assert_eq!(latest_offset(scene, 0, key), Ok(10));
}
