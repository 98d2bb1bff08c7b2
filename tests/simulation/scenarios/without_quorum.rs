//! Partitions and groups on nodes that do not vote, while the quorum is away.

use millrace_broker::shard::topics::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use millrace_engine::{
    Offset,
    kafka_batch::{self, NewRecord},
};
use millrace_net::kafka::errors::ResponseError::{
    self, CoordinatorLoadInProgress, NotCoordinator, NotLeaderOrFollower,
};
use uuid::Uuid;

use super::{
    Scene,
    member::Member,
    steps::{first_partition, freeze, latest_offset, poll, recover, topic_on, wait_for_isr},
    writer::{GROUP_LOG, Protocol, TRANSACTION_LOG, Writer, settled},
};
use crate::{
    cluster::NODES,
    node::{GROUP_SESSION_MS, SESSION_MS, TOPIC_NAME, key},
    plan::Plan,
    requests::{self, OFFSET_COMMIT, PRODUCE},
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
