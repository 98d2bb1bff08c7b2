//! Partitions and groups on nodes that do not vote, while the quorum is away.

use millrace_broker::shard::topics::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use millrace_cluster::{
    controller::{held_names, topics},
    metadata::NodeId,
};
use millrace_engine::{
    Offset,
    kafka_batch::{self, NewRecord},
};
use millrace_net::kafka::{
    errors::ResponseError::{self, CoordinatorLoadInProgress, NotCoordinator, NotLeaderOrFollower, PolicyViolation},
    messages::{
        CreateTopicsRequest, IncrementalAlterConfigsRequest,
        create_topics::CreatableTopic,
        incremental_alter_configs::{AlterConfigsResource, AlterableConfig},
    },
};
use uuid::Uuid;

use super::{
    Scene,
    member::Member,
    retries::{expect_grace, outlast_first_grace, send_once},
    steps::{first_partition, freeze, latest_offset, poll, recover, topic_on, wait_for_isr},
    writer::{GROUP_LOG, Protocol, TRANSACTION_LOG, Writer, settled},
};
use crate::{
    cluster::NODES,
    node::{GROUP_SESSION_MS, SESSION_MS, TOPIC_NAME, key},
    plan::Plan,
    requests::{self, OFFSET_COMMIT, OFFSET_FETCH, PRODUCE},
};

const LEADER: usize = 3;
const FOLLOWERS: [usize; 2] = [4, 5];

/// Nodes 0 to 2 vote, and the others have `key(0)` and all groups.
fn six_nodes(seed: u64) -> Scene {
    let plan = Plan {
        nodes: 6,
        joiners: 3,
        founding: Vec::new(),
        ..Plan::new(seed)
    };
    let mut scene = Scene::new(plan.set("broker.session.timeout.ms", 2 * SESSION_MS));
    let topics = [
        topic_on(key(0), TOPIC_NAME, &[3, 4, 5], &[]),
        topic_on(GROUP_LOG, OFFSETS_TOPIC, &[3, 4, 5], &[]),
    ];
    scene.stage.apply(0, topics.concat()).expect("there is a quorum");
    scene.wait(200);
    scene
}

fn produce_to_leader_only(scene: &mut Scene) -> Result<Offset, ResponseError> {
    let record = NewRecord {
        timestamp: scene.wire.now(),
        ..NewRecord::default()
    };
    let mut request = requests::produce([(key(0), kafka_batch::build(&[record], (-1, -1, -1)))], 1_000);
    request.acks = 1;
    requests::produced(&scene.request(LEADER, PRODUCE, request), key(0))
}

#[test]
fn healthy_replicas_serve_reads_writes_and_groups_without_a_refusal() {
    for seed in 1..=3 {
        let scene = &mut six_nodes(seed);
        let mut member = Member::new("g", 2 * GROUP_SESSION_MS as i32);
        assert_eq!(member.join(scene, 0), Ok(()));
        assert_eq!(member.sync(scene, 0), Ok(()));
        freeze(scene, &[0, 1]);
        for offset in 0..40 {
            assert_eq!(latest_offset(scene, LEADER, key(0)), Ok(2 * offset));
            assert_eq!(produce_to_leader_only(scene), Ok(Offset(2 * offset)));
            assert_eq!(scene.produce(LEADER, key(0), "x"), Ok(Offset(2 * offset + 1)));
            assert_eq!(member.heartbeat(scene), Ok(()));
            let commit = requests::commit("other", &[(key(0), offset, String::new())]);
            assert!(requests::is_committed(
                &scene.request(LEADER, OFFSET_COMMIT, commit),
                key(0)
            ));
            scene.wait(50);
        }
        assert!(!scene.logged(LEADER, "quorum does not answer").is_empty());

        // This follower may have reached a quorum, and taken over.
        freeze(scene, &FOLLOWERS[..1]);
        scene.wait(2 * SESSION_MS);
        assert_eq!(latest_offset(scene, LEADER, key(0)), Err(NotLeaderOrFollower));
        assert_eq!(member.heartbeat(scene), Err(NotCoordinator));
    }
}

#[test]
fn a_leader_that_is_cut_off_sends_its_producers_away_within_seconds() {
    // In the second case the followers still hear the old leader, and refuse its records.
    for unreachable in [&[0, 1, 2, 4, 5][..], &[0, 1, 2]] {
        let scene = &mut six_nodes(1);
        assert_eq!(send_once(scene, LEADER, 1, 0), Ok(Offset(0)));
        for node in unreachable {
            scene.cluster.network.cut_for(LEADER, *node, 3_600_000);
        }
        scene.until("another node leads", |world| {
            world.cluster.leader_of(key(0)).is_some_and(|node| node != LEADER)
        });
        scene.wait(1_000);

        let began = scene.wire.now();
        assert_eq!(send_once(scene, LEADER, 1, 1), Err(NotLeaderOrFollower));
        assert!(scene.wire.now() - began < 3_000, "{unreachable:?}");
        let began = scene.wire.now();
        assert_eq!(send_once(scene, LEADER, 1, 1), Err(NotLeaderOrFollower));
        assert!(scene.wire.now() - began < 100, "a retry does not wait");
    }
}

#[test]
fn a_stalled_leader_takes_batches_in_order_once_its_followers_are_back() {
    let scene = &mut six_nodes(1);
    outlast_first_grace(scene);
    freeze(scene, &[0, 1]);
    freeze(scene, &FOLLOWERS[..1]);
    assert_eq!(send_once(scene, LEADER, 1, 0), Err(NotLeaderOrFollower));
    assert_eq!(send_once(scene, LEADER, 2, 0), Err(NotLeaderOrFollower));

    recover(scene);
    assert_eq!(scene.cluster.leader_of(key(0)), Some(LEADER));
    poll(scene, "the first write is committed", |scene| {
        latest_offset(scene, LEADER, key(0)) == Ok(1)
    });
    expect_grace(scene, LEADER, 2);
    assert_eq!(send_once(scene, LEADER, 2, 0), Ok(Offset(1)));
    assert_eq!(send_once(scene, LEADER, 2, 1), Ok(Offset(2)));
    assert_eq!(send_once(scene, LEADER, 1, 0), Ok(Offset(0)));
}

#[test]
fn a_follower_that_finds_the_quorum_leads_only_after_its_promise_has_ended() {
    for (seed, restarts) in [(1, false), (2, false), (3, true), (4, true)] {
        let scene = &mut six_nodes(seed);
        let cut_from_voters =
            |scene: &Scene, node, ms| (0..NODES).for_each(|voter| scene.cluster.network.cut_for(node, voter, ms));
        (LEADER..6).for_each(|node| cut_from_voters(scene, node, 3_600_000));
        scene.until("all three are fenced", |world| {
            world.cluster.image().active().count() == NODES
        });
        scene.wait(1_000);
        assert_eq!(latest_offset(scene, LEADER, key(0)), Ok(0));

        for follower in FOLLOWERS {
            cut_from_voters(scene, follower, 0);
            if restarts {
                scene.kill(follower);
                scene.start(follower);
            }
        }
        scene.until("a follower knows that it leads", |world| {
            FOLLOWERS
                .iter()
                .flat_map(|node| world.cluster.shards(*node))
                .any(|shard| {
                    let view = shard.context.view();
                    view.image
                        .partition(&key(0).topic, 0)
                        .is_some_and(|partition| partition.leader == Some(view.me))
                })
        });
        assert_eq!(
            latest_offset(scene, LEADER, key(0)),
            Err(NotLeaderOrFollower),
            "seed {seed}"
        );
        scene.until("both accept clients", |world| {
            FOLLOWERS.iter().all(|node| world.cluster.serving(*node).is_some())
        });
        poll(scene, "it serves", |scene| {
            FOLLOWERS
                .iter()
                .any(|node| latest_offset(scene, *node, key(0)) == Ok(0))
        });
    }
}

#[test]
fn a_commit_waits_for_the_quorum_unless_all_replicas_of_its_partitions_confirm_the_metadata() {
    let scene = &mut six_nodes(1);
    let weak = first_partition(Uuid::from_u128(20));
    let loose = [("min.insync.replicas", "1"), ("unclean.leader.election.enable", "true")];
    let topics = [
        topic_on(weak, "weak", &[0, 1], &loose),
        topic_on(TRANSACTION_LOG, TRANSACTIONS_TOPIC, &[3, 4, 5], &[]),
    ];
    scene.stage.apply(0, topics.concat()).expect("there is a quorum");
    scene.kill(1);
    wait_for_isr(scene, weak, 1);
    let mut near = Writer::start(scene, "near", Protocol::V1, 120_000);
    let mut torn = Writer::start(scene, "torn", Protocol::V1, 120_000);
    assert_eq!(near.write(scene, key(0), "whole"), Ok(()));
    assert_eq!([key(0), weak].map(|key| torn.write(scene, key, "half")), [Ok(()); 2]);

    for node in LEADER..6 {
        (0..NODES).for_each(|voter| scene.cluster.network.cut_for(node, voter, 3_600_000));
    }
    scene.kill(0);
    scene.start(1);
    scene.until("the replica without the record leads", |world| {
        world.cluster.leader_of(weak) == Some(1)
    });
    scene.wait(2 * SESSION_MS);
    assert_eq!(near.commit_once(scene, LEADER), Ok(()));
    assert_eq!(torn.commit_once(scene, LEADER), Err(CoordinatorLoadInProgress));

    recover(scene);
    assert!(torn.end(scene, true).is_err());
    assert_eq!(settled(scene, key(0)), ["whole"]);
}

/// A topic that only the voters have.
const NEAR: &str = "near";
const NEAR_ID: Uuid = Uuid::from_u128(21);

fn with_near_topic(seed: u64) -> Scene {
    let mut scene = six_nodes(seed);
    let near = topic_on(first_partition(NEAR_ID), NEAR, &[0, 1, 2], &[]);
    scene.stage.apply(0, near).expect("there is a quorum");
    scene
}

fn delete(scene: &mut Scene, topic: Uuid) {
    scene.stage.apply(0, topics::delete(topic)).expect("there is a quorum");
}

/// Asks node 0 for a topic. The error is the message of a refusal.
fn create(scene: &mut Scene, name: &'static str) -> Result<(), String> {
    let topics = vec![CreatableTopic {
        name: name.into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    }];
    let request = CreateTopicsRequest {
        topics,
        ..Default::default()
    };
    let result = scene.request(0, 5, request).topics.remove(0);
    requests::result(result.error_code).map_err(|error| {
        assert_eq!(error, PolicyViolation, "{result:?}");
        result.error_message.expect("a message").to_string()
    })
}

fn declare_stopped(scene: &mut Scene, node: usize) -> Result<(), ResponseError> {
    let configs = vec![AlterableConfig {
        name: "broker.stopped".into(),
        value: Some("true".into()),
        ..Default::default()
    }];
    let resources = vec![AlterConfigsResource {
        resource_type: 4,
        resource_name: node.to_string().into(),
        configs,
    }];
    let request = IncrementalAlterConfigsRequest {
        resources,
        ..Default::default()
    };
    requests::result(scene.request(0, 1, request).responses[0].error_code)
}

#[test]
fn a_name_is_not_reused_while_nodes_that_are_cut_off_serve_its_deleted_topic_or_offsets() {
    // Without a pause the nodes still have their leases, and are not fenced.
    for (seed, pause_ms) in [(1, 0), (2, 0), (3, 4 * SESSION_MS)] {
        let scene = &mut with_near_topic(seed);
        let commit = requests::commit("g", &[(first_partition(NEAR_ID), 100, String::new())]);
        poll(scene, "the offset is committed", |scene| {
            let response = scene.request(LEADER, OFFSET_COMMIT, commit.clone());
            requests::is_committed(&response, first_partition(NEAR_ID))
        });
        scene.cluster.cut_off(&[3, 4, 5], 3_600_000);
        scene.wait(pause_ms);
        delete(scene, key(0).topic);
        delete(scene, NEAR_ID);
        assert_eq!(scene.cluster.image().is_active(NodeId(3)), pause_ms == 0);
        for name in [TOPIC_NAME, NEAR] {
            let refusal = create(scene, name).expect_err("the old topic is still served");
            assert!(refusal.contains("fenced brokers may still serve"), "{refusal}");
        }
        assert_eq!(create(scene, "unrelated"), Ok(()));
        let committed = |scene: &mut Scene, node| {
            let response = scene.request(node, OFFSET_FETCH, requests::fetch_offsets("g", &[NEAR], 0));
            let found = requests::offset_of(&response, NEAR).filter(|_| response.error_code == 0);
            found.map(|found| found.committed_offset)
        };
        poll(scene, "the old leader serves", |scene| {
            produce_to_leader_only(scene).is_ok()
        });
        assert_eq!(committed(scene, LEADER), Some(100));

        recover(scene);
        assert_eq!([TOPIC_NAME, NEAR].map(|name| create(scene, name)), [Ok(()), Ok(())]);
        assert!((LEADER..6).all(|node| committed(scene, node) != Some(100)));
    }
}

#[test]
fn a_name_is_reused_at_once_in_a_healthy_cluster_and_after_the_lease_of_a_single_silent_node() {
    let scene = &mut with_near_topic(1);
    let began = scene.now;
    assert_eq!(create(scene, "unrelated"), Ok(()));
    let usual_ms = scene.now - began;
    delete(scene, NEAR_ID);
    let began = scene.now;
    assert_eq!(create(scene, NEAR), Ok(()));
    // A call to each broker, and one more change of the metadata.
    assert!(
        scene.now - began <= 3 * usual_ms,
        "{} ms, and usually {usual_ms}",
        scene.now - began
    );

    scene.cluster.cut_off(&[LEADER], 3_600_000);
    delete(scene, key(0).topic);
    assert_eq!(create(scene, TOPIC_NAME), Ok(()));
    assert_eq!(produce_to_leader_only(scene), Err(NotLeaderOrFollower));
}

#[test]
fn dead_nodes_hold_a_name_until_they_are_declared_stopped_and_nodes_that_stop_in_order_hold_none() {
    let scene = &mut with_near_topic(1);
    delete(scene, NEAR_ID);
    scene.until("the name is free", |world| {
        !held_names::is_any_held(&world.cluster.image())
    });
    assert!(declare_stopped(scene, LEADER).is_err());
    (LEADER..6).for_each(|node| scene.kill(node));
    delete(scene, key(0).topic);
    assert!(create(scene, TOPIC_NAME).is_err());
    assert_eq!(create(scene, NEAR), Ok(()), "they knew of that deletion");
    (LEADER..6).for_each(|node| assert_eq!(declare_stopped(scene, node), Ok(())));
    assert_eq!(create(scene, TOPIC_NAME), Ok(()));

    let scene = &mut six_nodes(2);
    (LEADER..6).for_each(|node| scene.terminate(node));
    scene.until("all three have stopped", |world| {
        world.cluster.image().active().count() == NODES
    });
    delete(scene, key(0).topic);
    assert_eq!(create(scene, TOPIC_NAME), Ok(()));
}
