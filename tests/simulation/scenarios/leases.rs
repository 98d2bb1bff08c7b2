//! Nodes that are paused, cut off or deposed.

use std::ops::RangeInclusive;

use millrace_cluster::metadata::NodeId;
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey,
    kafka_batch::{self, NewRecord},
};
use millrace_net::kafka::{
    errors::ResponseError::{self, CoordinatorLoadInProgress, NotCoordinator, NotLeaderOrFollower, UnknownMemberId},
    messages::{
        ConsumerGroupHeartbeatRequest, HeartbeatRequest, ListGroupsRequest, MetadataRequest, MetadataResponse,
        describe_producers::*, offset_commit::OffsetCommitResponse, offset_for_leader_epoch::*,
    },
};
use uuid::Uuid;

use super::{
    Scene,
    load::Load,
    member::Member,
    steps::{
        first_partition, freeze, latest_offset, leader, name_of, poll, recover, to_leader, topic_on, wait_for_isr,
    },
};
use crate::{
    cluster::NODES,
    connection::{CLIENT_IP, Connection},
    coordinator_faults::{OFFSETS, internal_topics},
    node::{GROUP_SESSION_MS, SESSION_MS, TOPIC_NAME, key},
    plan::Plan,
    requests::{self, OFFSET_COMMIT, OFFSET_FETCH, PRODUCE, result},
};

/// Node 0 leads all three, and `key(0)`.
const GROUP_LOG: PartitionKey = first_partition(OFFSETS);
const SINGLE: PartitionKey = first_partition(Uuid::from_u128(20));
/// It has two replicas, and either may be elected.
const LOOSE: PartitionKey = first_partition(Uuid::from_u128(21));
const GROUP: &str = "g";
const RECORDS: i64 = 3;
/// A lease lasts two thirds of a session.
const BEYOND_THE_LEASE_MS: i64 = SESSION_MS;
/// Which node leads the quorum depends on the seed.
const SEEDS: RangeInclusive<u64> = 1..=4;

/// `key(0)` and [`SINGLE`] have [`RECORDS`] records, and [`GROUP`] has committed that offset.
fn led_by_node_0(seed: u64) -> Scene {
    let loose = [("min.insync.replicas", "1"), ("unclean.leader.election.enable", "true")];
    let founding = [
        internal_topics(1, 1),
        topic_on(SINGLE, "single", &[0], &[]),
        topic_on(LOOSE, "loose", &[0, 1], &loose),
    ];
    let mut scene = Scene::new(Plan::new(seed).with(founding.concat()));
    for offset in 0..RECORDS {
        assert_eq!(
            [key(0), SINGLE].map(|key| scene.produce(0, key, "x")),
            [Ok(Offset(offset)); 2]
        );
    }
    let commit = requests::commit(GROUP, &[(key(0), RECORDS, String::new())]);
    let error_code = |response: &OffsetCommitResponse| response.topics[0].partitions[0].error_code;
    to_leader(&mut scene, GROUP_LOG, (OFFSET_COMMIT, commit), error_code).expect("a commit");
    assert_eq!([GROUP_LOG, LOOSE].map(|key| leader(&scene, key)), [0, 0]);
    scene
}

fn committed(scene: &mut Scene, node: usize) -> Result<i64, ResponseError> {
    let response = scene.request(node, OFFSET_FETCH, requests::fetch_offsets(GROUP, &[TOPIC_NAME], 0));
    result(response.error_code).map(|()| response.topics[0].partitions[0].committed_offset)
}

/// The result of a heartbeat of a member that the group does not have.
fn heartbeat(scene: &mut Scene) -> Result<(), ResponseError> {
    let request = HeartbeatRequest {
        group_id: GROUP.into(),
        generation_id: 1,
        member_id: "nobody".into(),
        group_instance_id: None,
    };
    result(scene.request(0, 0, request).error_code)
}

/// The high watermark that a fetch from node 0 gets. Version 4 reads from no follower.
fn fetch(scene: &mut Scene, key: PartitionKey) -> Result<i64, ResponseError> {
    let mut request = requests::fetch(key, LeaderEpoch::NONE, Offset(0), 1 << 20);
    (request.topics[0].topic, request.topics[0].topic_id) = (name_of(scene, key).into(), Uuid::nil());
    let data = requests::fetched(scene.request(0, 4, request)).expect("a partition");
    result(data.error_code).map(|()| data.high_watermark)
}

fn end_of_epoch(scene: &mut Scene) -> Result<(), ResponseError> {
    let topics = vec![OffsetForLeaderTopic {
        topic: TOPIC_NAME.into(),
        partitions: vec![OffsetForLeaderPartition::default()],
    }];
    let request = OffsetForLeaderEpochRequest {
        topics,
        ..Default::default()
    };
    result(scene.request(0, 2, request).topics[0].partitions[0].error_code)
}

fn producers(scene: &mut Scene) -> Result<(), ResponseError> {
    let topics = vec![TopicRequest {
        name: TOPIC_NAME.into(),
        partition_indexes: vec![0],
    }];
    result(scene.request(0, 0, DescribeProducersRequest { topics }).topics[0].partitions[0].error_code)
}

/// The first response on a new connection, which waits for an election that is due.
fn first_metadata(scene: &mut Scene, node: usize) -> MetadataResponse {
    let connection = Connection::open(&scene.cluster, node, CLIENT_IP).expect("it runs");
    let request = MetadataRequest {
        topics: None,
        ..Default::default()
    };
    let response = scene.run(async move |_| connection.exchange(12, &request).await);
    response.expect("the node responds")
}

/// Sends a record to node 0 with acks=1.
fn produce_to_leader_only(scene: &mut Scene, key: PartitionKey) -> Result<Offset, ResponseError> {
    produce_as(scene, key, (-1, -1, -1), 1)
}

/// Sends a record to node 0 with this producer id, epoch and sequence number.
fn produce_as(
    scene: &mut Scene,
    key: PartitionKey,
    producer: (i64, i16, i32),
    acks: i16,
) -> Result<Offset, ResponseError> {
    let record = NewRecord {
        key: None,
        value: Some("x".into()),
        timestamp: scene.wire.now(),
    };
    let mut request = requests::produce([(key, kafka_batch::build(&[record], producer))], 1_000);
    request.acks = acks;
    requests::produced(&scene.request(0, PRODUCE, request), key)
}

#[test]
fn a_paused_leader_is_fenced_and_refuses_records_when_it_resumes() {
    let mut scene = Scene::new(Plan::new(1));
    assert_eq!(scene.produce(0, key(0), "before"), Ok(Offset(0)));
    scene.pause(0, 4 * SESSION_MS);
    assert_eq!(scene.produce(0, key(0), "late"), Err(NotLeaderOrFollower));
    assert!((1..3).any(|node| !scene.logged(node, "fencing a broker").is_empty()));
    let values: Vec<_> = scene
        .read(key(0))
        .records
        .into_iter()
        .map(|(_, record)| record.value)
        .collect();
    assert_eq!(values, [Some("before".into())]);
}

#[test]
fn a_leader_that_may_be_deposed_reports_no_gap_in_a_sequence() {
    let scene = &mut led_by_node_0(1);
    assert_eq!(produce_as(scene, key(0), (7, 0, 0), -1), Ok(Offset(RECORDS)));
    let gap = |scene: &mut Scene| produce_as(scene, key(0), (7, 0, 5), -1);
    poll(scene, "the gap is reported", |scene| {
        gap(scene) == Err(ResponseError::OutOfOrderSequenceNumber)
    });
    freeze(scene, &[1, 2]);
    scene.wait(BEYOND_THE_LEASE_MS);
    assert_eq!(gap(scene), Err(NotLeaderOrFollower));
}

#[test]
fn a_node_that_hears_nobody_serves_only_what_no_other_can_take_over() {
    for seed in SEEDS {
        let scene = &mut led_by_node_0(seed);
        freeze(scene, &[1, 2]);
        scene.wait(BEYOND_THE_LEASE_MS);
        assert_eq!(committed(scene, 0), Err(NotCoordinator));
        assert_eq!(heartbeat(scene), Err(NotCoordinator));
        let listed = scene.request(0, 0, ListGroupsRequest::default());
        assert_eq!(result(listed.error_code), Err(CoordinatorLoadInProgress));
        assert_eq!(
            [latest_offset(scene, 0, key(0)), fetch(scene, key(0))],
            [Err(NotLeaderOrFollower); 2]
        );
        assert_eq!([end_of_epoch(scene), producers(scene)], [Err(NotLeaderOrFollower); 2]);
        assert_eq!(produce_to_leader_only(scene, key(0)), Err(NotLeaderOrFollower));
        assert_eq!(
            [latest_offset(scene, 0, SINGLE), fetch(scene, SINGLE)],
            [Ok(RECORDS); 2]
        );
        assert_eq!(produce_to_leader_only(scene, SINGLE), Ok(Offset(RECORDS)));

        scene.heal();
        poll(scene, "a node leads", |scene| {
            (0..NODES).any(|node| latest_offset(scene, node, key(0)) == Ok(RECORDS))
        });
        poll(scene, "a node coordinates", |scene| {
            (0..NODES).any(|node| committed(scene, node) == Ok(RECORDS))
        });
    }
}

#[test]
fn a_leader_that_is_alone_in_sync_acknowledges_nothing_if_any_replica_may_be_elected() {
    for seed in SEEDS {
        let scene = &mut led_by_node_0(seed);
        freeze(scene, &[1]);
        wait_for_isr(scene, LOOSE, 1);
        poll(scene, "it acknowledges alone", |scene| {
            scene.produce(0, LOOSE, "x").is_ok()
        });
        freeze(scene, &[2]);
        scene.wait(BEYOND_THE_LEASE_MS);
        assert_eq!(scene.produce(0, LOOSE, "x"), Err(NotLeaderOrFollower));
    }
}

#[test]
fn refused_connections_renew_no_lease() {
    // The others may have started again behind a firewall, and taken over.
    for seed in SEEDS {
        let scene = &mut led_by_node_0(seed);
        scene.kill(1);
        scene.kill(2);
        scene.wait(BEYOND_THE_LEASE_MS);
        assert_eq!(committed(scene, 0), Err(NotCoordinator));
        assert_eq!(latest_offset(scene, 0, key(0)), Err(NotLeaderOrFollower));
        assert_eq!(latest_offset(scene, 0, SINGLE), Ok(RECORDS));
    }
}

#[test]
fn the_death_of_those_that_took_over_does_not_bring_a_leadership_back() {
    for seed in SEEDS {
        let scene = &mut led_by_node_0(seed);
        freeze(scene, &[0]);
        scene.until("another node leads", |world| {
            world.cluster.leader_of(key(0)).is_some_and(|node| node != 0)
        });
        let successor = leader(scene, key(0));
        poll(scene, "it acknowledges", |scene| {
            scene.produce(successor, key(0), "x").is_ok()
        });
        scene.kill(1);
        scene.kill(2);
        scene.pause(0, 0);
        scene.wait(BEYOND_THE_LEASE_MS);
        assert_eq!(latest_offset(scene, 0, key(0)), Err(NotLeaderOrFollower));
    }
}

#[test]
fn each_node_is_paused_and_fenced_under_load_and_comes_back() {
    let scene = &mut Scene::new(Plan::new(1));
    let load = Load::start(scene, &[key(0), key(1), key(2)]);
    for node in 0..NODES {
        load.progress(scene);
        freeze(scene, &[node]);
        scene.until("it is fenced", |world| {
            !world.cluster.image().is_active(NodeId(node as i32))
        });
        load.progress(scene);
        recover(scene);
    }
    load.finish(scene);
}

#[test]
fn a_pause_of_all_nodes_fences_nobody() {
    for seed in SEEDS {
        let scene = &mut Scene::new(Plan::new(seed));
        // A node notices its own pause from 1 s on, which is a third of the default session.
        let pause_ms = 5_000;
        (0..NODES).for_each(|node| scene.pause(node, pause_ms));
        scene.wait(pause_ms + 3 * SESSION_MS);
        assert_eq!(
            Vec::from_iter((0..NODES).flat_map(|node| scene.logged(node, "fencing a broker"))),
            [""; 0]
        );
    }
}

#[test]
fn after_a_kill_a_new_client_is_told_only_of_leaders_that_are_listed() {
    let scene = &mut Scene::new(Plan::new(1));
    for _ in 0..4 {
        let victim = leader(scene, key(0));
        scene.kill(victim);
        let mut unaware: Vec<_> = (0..NODES).filter(|node| *node != victim).collect();
        let until = scene.now + 1_000;
        while !unaware.is_empty() {
            assert!(scene.now < until, "nodes {unaware:?} still name the dead leader");
            unaware.retain(|&node| {
                let response = first_metadata(scene, node);
                let leaders = || {
                    response.topics[0]
                        .partitions
                        .iter()
                        .map(|partition| partition.leader_id)
                };
                let is_listed = |id| response.brokers.iter().any(|broker| broker.node_id == id);
                assert!(leaders().all(is_listed), "{response:?}");
                leaders().any(|id| id == victim as i32)
            });
        }
        recover(scene);
    }
}

#[test]
fn sessions_do_not_run_while_their_heartbeats_are_refused() {
    let scene = &mut led_by_node_0(1);
    let mut classic = Member::new("classic", GROUP_SESSION_MS as i32);
    assert_eq!(classic.join(scene, 0), Ok(()));
    assert_eq!(classic.sync(scene, 0), Ok(()));
    let mut modern = ConsumerGroupHeartbeatRequest {
        group_id: "modern".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec![TOPIC_NAME.into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    modern.member_epoch = scene.request(0, 1, modern.clone()).member_epoch;
    let heartbeats = |scene: &mut Scene| {
        [
            classic.heartbeat(scene),
            result(scene.request(0, 1, modern.clone()).error_code),
        ]
    };
    assert_eq!(heartbeats(scene), [Ok(()); 2]);

    freeze(scene, &[1, 2]);
    for _ in 0..4 {
        scene.wait(BEYOND_THE_LEASE_MS);
        assert_eq!(heartbeats(scene), [Err(NotCoordinator); 2]);
    }
    scene.heal();
    poll(scene, "the lease is back", |scene| {
        heartbeat(scene) == Err(UnknownMemberId)
    });
    assert_eq!(heartbeats(scene), [Ok(()); 2]);

    scene.wait(GROUP_SESSION_MS + 50);
    assert_eq!(
        heartbeats(scene),
        [Err(UnknownMemberId); 2],
        "silent members still expire"
    );
}
