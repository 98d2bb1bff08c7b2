//! Episodes without a fault.

use std::{cell::RefCell, rc::Rc};

use millrace_cluster::controller::topics;
use millrace_engine::{
    PartitionKey,
    kafka_batch::{self, NewRecord},
};
use uuid::Uuid;

use super::{
    Day, Episode,
    features::{STEADY, TRIMMED, any_replicas},
};
use crate::{
    clients::plain,
    node::{PARTITIONS, key},
    plan::one_of,
    requests::{self, PRODUCE},
    scenarios::{
        Scene,
        producers::{BULK_BATCHES, HastyProducer, bulk_acknowledged, send_bulk},
        steps::{elect_preferred, first_partition, leader, reassign, topic_on},
    },
    wire::Wire,
    world::World,
};

pub(super) const EPISODES: [Episode; 4] = [
    ("quiet times", stay_quiet),
    ("bulks over slow links", send_bulk_over_slow_links),
    ("planned elections", change_leaders),
    ("times of rare losses", lose_few_packets),
];

/// Time after which the links of quiet partitions rest, ms.
pub(super) const REST_MS: i64 = 35_000;
/// Longest wait of a write after a quiet time, ms.
const QUIET_WRITE_MS: i64 = 100;
/// Longest time until all batches of a bulk to a deleted topic are refused, ms. Each refusal asks the quorum first.
const DELETED_BULK_MS: i64 = 50 * BULK_BATCHES as i64;

/// Writes to the leader of [`STEADY`] with `acks=all`, and a stock producer's timeout.
pub(super) struct SteadyProducer {
    refusals: Rc<RefCell<Vec<String>>>,
}

impl SteadyProducer {
    pub(super) fn start(wire: &Rc<Wire>) -> Self {
        let refusals = Rc::new(RefCell::new(Vec::new()));
        let noted = Rc::downgrade(&refusals);
        let client = Rc::clone(wire);
        wire.spawn(async move {
            while let Some(noted) = noted.upgrade().filter(|_| !client.is_closing.get()) {
                if let Err(refusal) = write(&client).await {
                    noted.borrow_mut().push(format!("at {}: {refusal}", client.now()));
                }
                client.sleep(50).await;
            }
        });
        Self { refusals }
    }

    pub(super) fn refusals(&self) -> Vec<String> {
        self.refusals.borrow().clone()
    }
}

async fn write(wire: &Wire) -> Result<(), String> {
    let record = NewRecord {
        timestamp: wire.now(),
        ..NewRecord::default()
    };
    let request = requests::produce([(STEADY, kafka_batch::build(&[record], (-1, -1, -1)))], 30_000);
    let node = wire.cluster.leader_of(STEADY).ok_or("no leader")?;
    let response = wire.exchange(node, PRODUCE, &request).await.ok_or("no response")?;
    requests::produced(&response, STEADY)
        .map(drop)
        .map_err(|error| format!("{error:?}"))
}

/// Creates a topic for one episode.
pub(super) fn create_topic(day: &mut Day) -> PartitionKey {
    let key = first_partition(Uuid::from_u128(1_000_000 + day.scene.now as u128));
    let replicas = any_replicas(day.scene.cluster.plan.nodes, &mut day.rng);
    let topic = topic_on(key, &format!("passing-{}", day.scene.now), &replicas, &[]);
    let created = day.scene.stage.apply(0, topic);
    created.expect("there is a quorum");
    day.recover();
    day.scene.until("all replicas are open", |world| {
        (replicas.iter()).all(|node| world.log_ends(*node as usize, key).is_some())
    });
    day.scene.wait(200);
    key
}

pub(super) fn delete_topic(day: &mut Day, key: PartitionKey) {
    let deleted = day.scene.stage.apply(0, topics::delete(key.topic));
    deleted.expect("there is a quorum");
}

pub(super) fn limit_bandwidth(scene: &Scene, bytes_per_ms: usize) {
    (scene.cluster.nodes()).for_each(|node| scene.cluster.network.limit_bandwidth(node, bytes_per_ms));
}

pub(super) fn pause_clients(scene: &mut Scene, ms: i64) {
    scene.pauses_clients = true;
    scene.wait(ms);
    scene.pauses_clients = false;
}

fn followers(scene: &Scene) -> usize {
    let image = scene.cluster.image();
    image.partitions().map(|(.., of)| of.replicas.len() - 1).sum()
}

fn stay_quiet(day: &mut Day) {
    // The leader of a new partition has to open its links.
    day.absentees.adds_partitions.set(false);
    let scene = &mut day.scene;
    pause_clients(scene, one_of(&mut day.rng, &[REST_MS, REST_MS, 130_000]));
    let dials_before = scene.cluster.follower_dials.get();
    let followers_before = followers(scene);
    for key in [TRIMMED, STEADY] {
        let began = scene.now;
        let written = scene.produce(leader(scene, key), key, "after a quiet time");
        written.expect("it is acknowledged");
        assert!(scene.now - began < QUIET_WRITE_MS, "{key}: {} ms", scene.now - began);
    }
    scene.wait(500);
    // The first failed job of a topic creates the topic of its dead letters.
    let new_followers = followers(scene).saturating_sub(followers_before);
    let dials = scene.cluster.follower_dials.get() - dials_before;
    assert!(dials <= new_followers, "a write has opened a link: {dials} dials");
    day.absentees.adds_partitions.set(true);
}

/// Now and then the topic is deleted while the producer is held back.
fn send_bulk_over_slow_links(day: &mut Day) {
    let key = create_topic(day);
    limit_bandwidth(&day.scene, one_of(&mut day.rng, &[1_000, 1_500]));
    let responses = send_bulk(&day.scene, key, one_of(&mut day.rng, &[-1, 1]));
    let has_responses = |_: &World| responses.borrow().len() == BULK_BATCHES;
    if day.rng.below(3) == 0 {
        day.scene.wait(day.rng.below(5_000) as i64);
        delete_topic(day, key);
        let ended = day
            .scene
            .step_until("the deletion ends the bulk", DELETED_BULK_MS, has_responses);
        ended.unwrap_or_else(|found| panic!("{found}"));
        // The links still carry what the leader has sent.
        day.scene.wait(5_000);
    } else {
        day.scene.until("the bulk has its responses", has_responses);
        assert_eq!(responses.take(), bulk_acknowledged(Default::default()));
        day.scene.until("the bulk is committed", |world| {
            let ends = world.cluster.leader_of(key).and_then(|node| world.log_ends(node, key));
            ends.is_some_and(|(end, committed)| end == committed)
        });
        delete_topic(day, key);
    }
    limit_bandwidth(&day.scene, usize::MAX);
}

/// Makes the next replica the preferred one.
fn rotate_replicas(day: &mut Day, key: PartitionKey) {
    let old = leader(&day.scene, key);
    let mut replicas = day.scene.cluster.replicas_of(key);
    replicas.sort_by_key(|node| *node == old);
    reassign(
        &mut day.scene,
        key,
        &Vec::from_iter(replicas.iter().map(|node| *node as i32)),
    );
}

/// A partition with a producer of `acks=1` gets another leader, and so do two of the workloads.
fn change_leaders(day: &mut Day) {
    let hasty = create_topic(day);
    let old = leader(&day.scene, hasty);
    day.scene.cluster.network.delay(old, day.rng.below(30) as i64);
    let producer = HastyProducer::start(&day.scene, hasty, 1_000);
    day.scene.wait(100 + day.rng.below(300) as i64);
    let partition = day.rng.below(u64::from(PARTITIONS)) as u32;
    for key in [hasty, key(partition), plain(partition)] {
        rotate_replicas(day, key);
        assert_eq!(elect_preferred(&mut day.scene, key), Ok(()), "{key}");
    }
    day.scene.wait(1_500);
    day.recover();
    producer.assert_nothing_is_lost(&mut day.scene);
    delete_topic(day, hasty);
}

fn lose_few_packets(day: &mut Day) {
    day.scene.cluster.network.lose_packets(1);
    day.scene.wait(5_000);
}
