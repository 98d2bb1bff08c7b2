//! Retries of an idempotent producer at a leader that has refused the first attempt, or whose log has restarted since.

use millrace_cluster::{
    metadata::rows::{CLOSED, True},
    replica::sequence_gap_grace::SPAN_MS,
};
use millrace_engine::{
    Offset, PartitionKey,
    host::Host,
    kafka_batch::{self, NewRecord},
};
use millrace_net::kafka::errors::ResponseError::{self, NotLeaderOrFollower};

use super::{
    Scene,
    steps::{recover, to_leader, wait_for_isr},
};
use crate::{
    node::{TOPIC_NAME, key},
    plan::Plan,
    requests::{self, PRODUCE},
    wire::To,
};

/// Sends the first batch of a producer, which has two records, and returns its offset.
pub(super) fn send_first_batch(scene: &mut Scene, key: PartitionKey, producer_id: i64) -> i64 {
    let record = || NewRecord {
        timestamp: scene.wire.now(),
        ..NewRecord::default()
    };
    let request = requests::produce(
        [(key, kafka_batch::build(&[record(), record()], (producer_id, 0, 0)))],
        1_000,
    );
    let response = to_leader(scene, key, (PRODUCE, request), |r| {
        r.responses[0].partition_responses[0].error_code
    });
    response.expect("it is acknowledged").responses[0].partition_responses[0].base_offset
}

/// Sends a batch of one record to `key(0)` once, with the timeout of stock clients.
pub(super) fn send_once(
    scene: &mut Scene,
    node: usize,
    producer_id: i64,
    sequence: i32,
) -> Result<Offset, ResponseError> {
    let record = NewRecord {
        timestamp: scene.wire.now(),
        ..NewRecord::default()
    };
    let batch = kafka_batch::build(&[record], (producer_id, 0, sequence));
    let request = requests::produce([(key(0), batch)], 30_000);
    requests::produced(&scene.request(node, PRODUCE, request), key(0))
}

/// Waits until a leader's first grace for sequence gaps is over, which would hide that a refusal begins none.
pub(super) fn outlast_first_grace(scene: &mut Scene) {
    scene.wait(SPAN_MS);
}

/// The second batch of an unknown producer is kept out. Without a grace, its retry would get in.
pub(super) fn expect_grace(scene: &mut Scene, node: usize, producer_id: i64) {
    for _ in 0..2 {
        assert_eq!(send_once(scene, node, producer_id, 1), Err(NotLeaderOrFollower));
    }
}

#[test]
fn a_batch_that_a_closed_topic_refused_is_not_overtaken_once_the_topic_opens_again() {
    let scene = &mut Scene::new(Plan::new(1));
    outlast_first_grace(scene);
    let closed = || CLOSED.of(key(0).topic);
    scene
        .stage
        .apply(0, vec![closed().set(True)])
        .expect("there is a quorum");
    scene.wait(100);
    assert_eq!(send_once(scene, 0, 1, 0), Err(NotLeaderOrFollower));

    scene
        .stage
        .apply(0, vec![closed().remove()])
        .expect("there is a quorum");
    scene.wait(100);
    expect_grace(scene, 0, 1);
    assert_eq!(send_once(scene, 0, 1, 0), Ok(Offset(0)));
    assert_eq!(send_once(scene, 0, 1, 1), Ok(Offset(1)));
}

#[test]
fn an_unknown_producer_begins_with_0_or_a_retry_long_after_any_grace() {
    let scene = &mut Scene::new(Plan::new(1));
    scene.wait(3 * SPAN_MS);
    // The first producer has an earlier batch, and the second was forgotten.
    assert_eq!(send_once(scene, 0, 1, 1), Err(NotLeaderOrFollower));
    assert_eq!(send_once(scene, 0, 2, 9), Err(NotLeaderOrFollower));
    assert_eq!(send_once(scene, 0, 2, 9), Ok(Offset(0)), "it need not back off");
    assert_eq!(send_once(scene, 0, 1, 0), Ok(Offset(1)));
    assert_eq!(send_once(scene, 0, 1, 1), Ok(Offset(2)));
}

#[test]
fn a_follower_that_missed_deleted_records_stores_no_retry_of_them_twice() {
    // The log starts between two batches, or inside the second. A crash may leave the follower's log emptied.
    for (log_start, has_crashed_when_emptied) in [(2, false), (3, false), (2, true)] {
        let scene = &mut Scene::new(Plan::new(1));
        if has_crashed_when_emptied {
            let follower = scene.cluster.replica(2, key(0)).expect("a replica");
            let engine = follower.context.engine.clone();
            let partition = engine.partition(&key(0)).expect("a replica");
            (follower.context.host)
                .spawn(async move { engine.restart_at(&partition, Offset(2)).await.expect("emptied") });
            drop(follower);
            scene.wait(200);
        }
        scene.kill(2);
        wait_for_isr(scene, key(0), 2);
        assert_eq!(
            [1, 2].map(|producer_id| send_first_batch(scene, key(0), producer_id)),
            [0, 2]
        );
        let delete =
            async move |wire: &_| requests::delete_records(wire, To::Node(0), (TOPIC_NAME, 0), Offset(log_start)).await;
        assert_eq!(scene.run(delete), Some(Offset(log_start)));
        recover(scene);

        let member = scene.cluster.serving(0).expect("it runs");
        scene.admin.prefer_leader(&member, key(0), 2);
        scene.until("the follower leads", |world| world.cluster.leader_of(key(0)) == Some(2));
        assert_eq!(
            [1, 2].map(|producer_id| send_first_batch(scene, key(0), producer_id)),
            [0, 2],
            "from {log_start}, {has_crashed_when_emptied}"
        );
    }
}
