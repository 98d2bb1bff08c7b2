//! The batches of a quiet topic hold chunks of a real pool, beside those of a topic that loses its own early.

use millrace_cluster::controller::topics;
use millrace_engine::{
    PartitionKey,
    disk::sim::SimPool,
    kafka_batch::{self, NewRecord},
    shard::ShardConfig,
};
use uuid::Uuid;

use crate::{
    plan::{self, Plan},
    requests::{self, PRODUCE},
    scenarios::{
        Scene,
        steps::{first_partition, reassign, to_leader, topic_on, wait_for_isr},
    },
};

const RECENT_BYTES: u64 = 1 << 20;
/// The oldest chunk is held in part, the newest is filled in part, and each has an unused end.
const SLACK_BYTES: u64 = 3 * (256 << 10);
const NODES: [i32; 3] = [0, 1, 2];
const QUIET: PartitionKey = first_partition(Uuid::from_u128(30));
/// Each holds at least one chunk of 256 KiB, unless the quiet batches are dropped.
const ROUNDS: u128 = 24;

fn start() -> Scene {
    let storage = ShardConfig {
        journal_slot_bytes: 128 << 10,
        direct_bytes_min: 64 << 10,
        recent_bytes: RECENT_BYTES as usize,
        ..plan::storage(1)
    };
    let plan = Plan {
        storage,
        ..Plan::one_shard()
    };
    Scene::new(plan.with(topic_on(QUIET, "quiet", &NODES, &[])))
}

fn write(scene: &mut Scene, key: PartitionKey, value_bytes: usize) {
    let record = NewRecord {
        key: Some("key".into()),
        value: Some(vec![7; value_bytes].into()),
        timestamp: scene.wire.now(),
    };
    let request = requests::produce([(key, kafka_batch::build(&[record], (-1, -1, -1)))], 1_000);
    to_leader(scene, key, (PRODUCE, request), |response| {
        response.responses[0].partition_responses[0].error_code
    })
    .expect("it is appended");
}

/// Writes about a chunk, on all nodes together.
fn write_round(scene: &mut Scene, busy: PartitionKey) {
    (0..9).for_each(|_| write(scene, busy, 10_000));
    write(scene, QUIET, 600);
}

/// The nodes share the thread's pool.
fn check(scene: &mut Scene, pool: &SimPool) {
    scene.wait(100);
    let mut counted = 0;
    for shard in scene.cluster.nodes().flat_map(|node| scene.cluster.shards(node)) {
        let [_, recent, _] = shard.context.engine.memory();
        assert!(recent.used <= RECENT_BYTES, "{recent:?}");
        counted += recent.used;
    }
    let held = pool.held_bytes();
    assert!(
        held <= counted + SLACK_BYTES,
        "{held} bytes are held, {counted} counted"
    );
}

#[test]
fn what_is_held_stays_within_the_limit_beside_a_compacted_topic() {
    let pool = SimPool::start();
    let scene = &mut start();
    let table = first_partition(Uuid::from_u128(31));
    let configs = [("cleanup.policy", "compact"), ("segment.bytes", "65536")];
    (scene.stage.apply(0, topic_on(table, "table", &NODES, &configs))).expect("a change");
    for _ in 0..ROUNDS {
        write_round(scene, table);
        check(scene, &pool);
    }
    let leader = scene.cluster.leader(table).expect("it is led");
    let log = leader.context.engine.partition(&table).expect("a replica");
    assert!(log.cleaned_to().0 > 100, "the cleaner has run");
}

#[test]
fn what_is_held_stays_within_the_limit_beside_deleted_topics() {
    let pool = SimPool::start();
    let scene = &mut start();
    for round in 0..ROUNDS {
        let busy = first_partition(Uuid::from_u128(100 + round));
        (scene
            .stage
            .apply(0, topic_on(busy, &format!("busy-{round}"), &NODES, &[])))
        .expect("a change");
        write_round(scene, busy);
        scene.stage.apply(0, topics::delete(busy.topic)).expect("a change");
        check(scene, &pool);
    }
}

#[test]
fn a_follower_that_catches_up_with_tiny_batches_stays_within_the_limit() {
    let mut plan = Plan::one_shard().with(topic_on(QUIET, "quiet", &[0], &[]));
    plan.checks_memory = true;
    let scene = &mut Scene::new(plan);
    // All fit one frame, and take over four times their length in memory.
    (0..3_500).for_each(|_| write(scene, QUIET, 0));
    reassign(scene, QUIET, &[0, 1]);
    wait_for_isr(scene, QUIET, 2);
}
