//! Busy is not broken: nodes whose work takes time, and that get more of it than they can do.

use std::{cell::Cell, rc::Rc};

use bytes::Bytes;
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey,
    host::Host,
    kafka_batch::{self, NewRecord},
};
use millrace_net::kafka::messages::ProduceRequest;
use uuid::Uuid;

use super::{
    Scene,
    load::Load,
    steps::{first_partition, latest_offset, leader, poll, recover},
};
use crate::{
    cluster::NODES,
    connection::{self, CLIENT_IP, Connection},
    node::{self, SESSION_MS, key},
    plan::Plan,
    requests::{self, FETCH, PRODUCE},
};

const FLOODED: Uuid = Uuid::from_u128(30);
const FLOODED_PARTITIONS: u32 = 36;
/// Polls of tasks in a millisecond.
const CPU: usize = 8;

/// Nodes with a slow CPU, the default timeouts, and room for the flood.
fn slow_cluster(seed: u64, shards: usize) -> Scene {
    let mut plan = Plan::new(seed)
        .with(node::topic(FLOODED, "flooded", FLOODED_PARTITIONS, &[]))
        .set("broker.session.timeout.ms", 3_000)
        .set("broker.failover.timeout.ms", 900);
    plan.shards = shards;
    plan.buffers.requests = 16 << 20;
    plan.storage.journal_slot_bytes = 2 << 20;
    plan.storage.queue_bytes = 4 << 20;
    plan.storage.recent_bytes = 32 << 20;
    let mut scene = Scene::new(plan);
    // The quorum is patient for so long after its start.
    scene.wait(10_000);
    scene
        .cluster
        .nodes()
        .for_each(|node| scene.host(node).limit_cpu(Some(CPU)));
    scene
}

/// A request with a record for each flooded partition that a node leads at first.
fn wide_request(scene: &Scene, node: usize, acks: i16, value_bytes: usize) -> Bytes {
    let record = NewRecord {
        value: Some(vec![0; value_bytes].into()),
        timestamp: scene.wire.now(),
        ..NewRecord::default()
    };
    let batch = kafka_batch::build(&[record], (-1, -1, -1));
    let led = (node as u32..FLOODED_PARTITIONS).step_by(NODES);
    let batches = led.map(|partition| {
        (
            PartitionKey {
                topic: FLOODED,
                partition,
            },
            batch.clone(),
        )
    });
    connection::encode(
        PRODUCE,
        &ProduceRequest {
            acks,
            ..requests::produce(batches, 30_000)
        },
    )
}

/// A fetch of each flooded partition that a node leads, which does not wait for records.
fn wide_fetch(node: usize) -> Bytes {
    let fetch = |partition| {
        let key = PartitionKey {
            topic: FLOODED,
            partition,
        };
        requests::fetch(key, LeaderEpoch::NONE, Offset(0), 1 << 10)
    };
    let led = (node as u32..FLOODED_PARTITIONS).step_by(NODES);
    let mut request = fetch(0);
    request.topics[0].partitions = led.map(|index| fetch(index).topics[0].partitions.remove(0)).collect();
    connection::encode(FETCH, &request)
}

/// Clients that each keep five requests in flight, until this is dropped.
struct Flood {
    responses: Vec<Rc<Cell<usize>>>,
}

impl Flood {
    fn start(scene: &Scene, producers_per_node: usize) -> Self {
        Self::of_values(scene, producers_per_node, 0)
    }

    fn of_values(scene: &Scene, producers_per_node: usize, value_bytes: usize) -> Self {
        Self::of_requests(scene, producers_per_node, |node| {
            wide_request(scene, node, -1, value_bytes)
        })
    }

    fn of_requests(scene: &Scene, clients_per_node: usize, request_to: impl Fn(usize) -> Bytes) -> Self {
        let start = |number| {
            let request = request_to(number % NODES);
            let connection = Connection::open(&scene.cluster, number % NODES, CLIENT_IP).expect("it runs");
            let responses = Rc::new(Cell::new(0));
            let wanted = Rc::downgrade(&responses);
            scene.wire.host.spawn(async move {
                connection.write(&request.repeat(5));
                while connection.next_frame().await.is_some()
                    && let Some(responses) = wanted.upgrade()
                {
                    responses.update(|count| count + 1);
                    connection.write(&request);
                }
            });
            responses
        };
        Self {
            responses: (0..NODES * clients_per_node).map(start).collect(),
        }
    }
}

/// Lets each task of a node wait so long for its turn.
fn keep_busy(scene: &mut Scene, node: usize, delay_ms: usize) {
    for _ in 0..delay_ms * CPU {
        let host = scene.host(node).clone();
        scene.host(node).spawn(async move {
            loop {
                host.yield_now().await;
            }
        });
    }
    scene.wait(500);
}

/// Checks that no broker or follower has been accused, and that the metadata is still of `version`.
fn assert_calm(scene: &Scene, version: u64) {
    for text in [
        "quorum does not answer",
        "fencing a broker",
        "far behind",
        "no longer leads",
        "hangs or crawls",
    ] {
        let lines = scene.cluster.nodes().flat_map(|node| scene.logged(node, text));
        assert_eq!(Vec::from_iter(lines), [""; 0]);
    }
    assert_eq!(scene.cluster.version(), version);
}

#[test]
fn leases_and_the_quorum_outlast_a_queue_of_tasks_that_is_longer_than_a_session() {
    let scene = &mut Scene::new(Plan {
        shards: 16,
        ..Plan::new(1)
    });
    let version = scene.cluster.version();
    for node in scene.cluster.nodes() {
        scene.host(node).limit_cpu(Some(1));
        (0..3 * SESSION_MS).for_each(|_| scene.host(node).spawn(async {}));
    }
    for _ in 0..3 * SESSION_MS {
        scene.wait(1);
        let mut shards = scene.cluster.nodes().flat_map(|node| scene.cluster.shards(node));
        assert!(shards.all(|shard| shard.context.has_lease()), "at {} ms", scene.now);
    }
    assert_eq!(latest_offset(scene, 0, key(0)), Ok(0));
    assert_calm(scene, version);
}

#[test]
fn light_clients_are_served_while_heavy_ones_wait() {
    for shards in [1, 2] {
        let scene = &mut slow_cluster(1, shards);
        let version = scene.cluster.version();
        let light = Load::start(scene, &[key(0), key(1), key(2)]);
        let flood = Flood::start(scene, 100);
        scene.wait(500);
        let waited_ms = light.longest_wait(scene, 2_000);
        assert!(waited_ms < 1_000, "{waited_ms} ms with {shards} shards");
        assert!(flood.responses.iter().all(|count| count.get() > 0), "nobody starves");
        assert_calm(scene, version);
        drop(flood);
        light.finish(scene);
    }
}

#[test]
fn light_clients_are_served_beside_a_flood_of_fetches() {
    let scene = &mut slow_cluster(1, 1);
    let version = scene.cluster.version();
    let light = Load::start(scene, &[key(0), key(1), key(2)]);
    let flood = Flood::of_requests(scene, 300, wide_fetch);
    scene.wait(1_000);
    let waited_ms = light.longest_wait(scene, 2_000);
    assert!(waited_ms < 300, "{waited_ms} ms");
    assert!(flood.responses.iter().all(|count| count.get() > 0), "nobody starves");
    assert_calm(scene, version);
    drop(flood);
    light.finish(scene);
}

#[test]
fn a_node_that_loses_power_under_overload_is_the_only_one_that_is_fenced() {
    let scene = &mut slow_cluster(2, 1);
    let light = Load::start(scene, &[key(0), key(1), key(2)]);
    let flood = Flood::start(scene, 50);
    scene.wait(500);
    let victim = scene.cluster.quorum_leader();
    scene.cut_power(victim);
    let cut_ms = scene.now;
    scene.until("it is fenced", |world| world.cluster.image().active().count() < NODES);
    assert!(scene.now - cut_ms < 2_000, "after {} ms", scene.now - cut_ms);
    light.progress(scene);
    let fenced = Vec::from_iter((0..NODES).flat_map(|node| scene.logged(node, "fencing a broker")));
    assert!(
        fenced.iter().all(|line| line.ends_with(&format!("broker={victim}"))),
        "{fenced:?}"
    );
    drop(flood);
    recover(scene);
    light.finish(scene);
}

#[test]
fn the_requests_of_clients_that_have_given_up_are_dropped_unless_they_have_no_response() {
    const PRODUCERS: i64 = 200;
    let appended = |acks| {
        let scene = &mut slow_cluster(1, 1);
        scene.host(0).limit_cpu(Some(1));
        for _ in 0..PRODUCERS {
            let connection = Connection::open(&scene.cluster, 0, CLIENT_IP).expect("it runs");
            connection.write(&wide_request(scene, 0, acks, 0));
        }
        // The first rounds are over, and the other requests wait.
        scene.wait(PRODUCERS + 20);
        (0..1_500).for_each(|_| scene.host(0).spawn(async {}));
        scene.wait(2_000);
        scene.host(0).limit_cpu(None);
        scene.wait(500);
        latest_offset(scene, 0, first_partition(FLOODED)).expect("it leads")
    };
    assert!((1..PRODUCERS).contains(&appended(-1)));
    assert_eq!(appended(0), PRODUCERS);
}

#[test]
fn a_busy_follower_stays_in_the_isr_of_an_idle_leader() {
    let scene = &mut slow_cluster(1, 1);
    let version = scene.cluster.version();
    keep_busy(scene, 1, 40);
    let light = Load::start(scene, &[key(0)]);
    assert!(light.longest_wait(scene, 2_000) > 200, "a straggler is less late");
    assert_calm(scene, version);
}

#[test]
fn a_leader_takes_no_more_than_a_busy_follower_can_follow() {
    let scene = &mut slow_cluster(1, 1);
    scene.host(0).limit_cpu(None);
    keep_busy(scene, 1, 100);
    let _flood = Flood::start(scene, 150);
    scene.wait(4_000);
    let (end, committed) = scene.log_ends(0, first_partition(FLOODED)).expect("it leads");
    assert!(
        committed.0 > 100 && end - committed < 150,
        "{committed} of {end} are committed"
    );
}

#[test]
fn a_follower_behind_a_full_link_stays_in_the_isr_unless_the_link_crawls() {
    for (bytes_per_ms, is_straggler) in [(2_000, false), (200, true)] {
        let scene = &mut slow_cluster(1, 1);
        scene.cluster.nodes().for_each(|node| scene.host(node).limit_cpu(None));
        scene.cluster.network.limit_bandwidth(1, bytes_per_ms);
        let connection = Connection::open(&scene.cluster, 0, CLIENT_IP).expect("it runs");
        connection.write(&wide_request(scene, 0, -1, 30_000).repeat(5));
        scene.wait(2_000);
        assert_eq!(latest_offset(scene, 0, first_partition(FLOODED)), Ok(5));
        assert_eq!(!scene.logged(0, "far behind").is_empty(), is_straggler);
    }
}

/// Nodes with a fast CPU, whose disks take 5 MB a second.
fn capped_cluster(shards: usize) -> Scene {
    let scene = slow_cluster(1, shards);
    for node in scene.cluster.nodes() {
        scene.host(node).limit_cpu(None);
        scene.host(node).limit_bytes(5_000_000, 0);
    }
    scene
}

#[test]
fn saturated_disks_are_not_accused_and_serve_a_quiet_topic() {
    for shards in [1, 4] {
        let scene = &mut capped_cluster(shards);
        let version = scene.cluster.version();
        let _flood = Flood::of_values(scene, 1, 60_000);
        scene.wait(4_000);
        let connection = Rc::new(Connection::open(&scene.cluster, 0, CLIENT_IP).expect("it runs"));
        let batch = kafka_batch::build(&[NewRecord::default()], (-1, -1, -1));
        let request = connection::encode(PRODUCE, &requests::produce([(key(0), batch)], 30_000));
        for _ in 0..20 {
            let began = scene.now;
            connection.write(&request.repeat(3));
            for _ in 0..3 {
                let connection = Rc::clone(&connection);
                scene.run(async move |_| connection.next_frame().await);
            }
            assert!(scene.now - began < 300, "{} ms with {shards} shards", scene.now - began);
            scene.wait(70);
        }
        assert_eq!(latest_offset(scene, 0, key(0)), Ok(60));
        assert_calm(scene, version);
    }
}

#[test]
fn committed_runs_survive_a_power_cut_of_all_replicas() {
    let scene = &mut capped_cluster(2);
    let _flood = Flood::of_values(scene, 2, 3_000);
    scene.wait(2_000);
    let keys = (0..FLOODED_PARTITIONS).map(|partition| PartitionKey {
        topic: FLOODED,
        partition,
    });
    let committed = Vec::from_iter(
        keys.clone()
            .map(|key| scene.log_ends(leader(scene, key), key).expect("it leads").1),
    );
    for node in 0..NODES {
        for shard in scene.cluster.shards(node) {
            assert!(shard.context.engine.counters().direct_batches.get() > 100);
        }
        scene.cut_power(node);
    }
    recover(scene);
    for (key, committed) in keys.zip(committed) {
        poll(scene, "the partition has a leader", |scene| {
            let node = leader(scene, key);
            scene
                .produce(node, key, "next")
                .inspect(|offset| assert!(*offset >= committed))
                .is_ok()
        });
        scene.read(key);
    }
}
