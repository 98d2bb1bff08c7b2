//! Histories of an ordinary day, on 3 to 7 nodes with the default timeouts. Each seed draws its features, and a series
//! of episodes.
//!
//! The first episodes have no fault: minutes of silence, bulk over slow links, and planned changes of leader. No broker
//! may be fenced in them, no ISR may change, and no record with `acks=1` may be lost. The later ones have faults: cuts
//! from the quorum, rolling restarts, and the random faults of `world/`. All the while the plain clients make their
//! checks, and a topic is deleted and created again.

use std::rc::Rc;

use millrace_engine::{PartitionKey, disk::sim::SimRng};
use uuid::Uuid;

use super::{
    Scene,
    producers::{BULK_BATCHES, HastyProducer, bulk_acknowledged, send_bulk, with_room_for_bulk},
    steps::{elect_preferred, first_partition, leader, reassign, topic_on},
};
use crate::{
    histories,
    node::{PARTITIONS, key},
    plan::{Plan, one_of},
    tally::{Tally, assert_happened},
    world::World,
};

/// Seeds of a run without `MILLRACE_SEED` or `MILLRACE_SEEDS`.
const SEEDS: u64 = 3;
/// Episodes without a fault, and as many with faults.
const EPISODES: usize = 2;
const BULK: PartitionKey = first_partition(Uuid::from_u128(30));
/// Longest wait of a write after a quiet time, ms.
const QUIET_WRITE_MS: i64 = 100;

fn plan(seed: u64, rng: &mut SimRng) -> Plan {
    let mut plan = Plan::new(seed).with_plain_clients(one_of(rng, &[16, 32]));
    plan = with_room_for_bulk(plan.with_nodes(3 + rng.below(5) as usize));
    plan.unset
        .extend(["broker.session.timeout.ms", "controller.quorum.election.timeout.ms"]);
    plan.shards = one_of(rng, &[1, 2, 4]);
    plan.has_slow_faults = rng.below(2) == 0;
    for feature in [Plan::at_majority, Plan::with_acls, Plan::in_memory] {
        if rng.below(3) == 0 {
            plan = feature(plan);
        }
    }
    let bulk_on = Vec::from_iter(plan.replicas(rng.below(7) as u32).iter().map(|node| node.0));
    plan.with(topic_on(BULK, "bulk", &bulk_on, &[]))
}

struct Day {
    scene: Scene,
    rng: SimRng,
}

impl Day {
    fn any_node(&mut self) -> usize {
        self.rng.below(self.scene.cluster.plan.nodes as u64) as usize
    }

    fn any_partition(&mut self) -> PartitionKey {
        key(self.rng.below(u64::from(PARTITIONS)) as u32)
    }

    /// The log lines of all nodes that accuse a broker or a follower.
    fn accusations(&self) -> Vec<String> {
        let of_node = |node| {
            [
                "fencing a broker",
                "proposes another ISR",
                "quorum does not answer, and",
            ]
            .map(|text| self.scene.logged(node, text))
        };
        self.scene.cluster.nodes().flat_map(of_node).flatten().collect()
    }

    fn recreate_topic(&mut self) {
        let node = self.any_node();
        if let Some(member) = self.scene.cluster.serving(node) {
            self.scene.admin.recreate_topic(&member);
        }
    }

    fn recover(&mut self) {
        self.scene.heal();
        self.scene.until("all replicas are in sync", World::is_restored);
    }

    fn stay_quiet(&mut self) {
        self.scene.runs_plain_clients = false;
        self.scene.wait(one_of(&mut self.rng, &[35_000, 35_000, 130_000]));
        let dials = self.scene.cluster.follower_dials.get();
        for key in (0..PARTITIONS).map(key) {
            let began = self.scene.now;
            let node = leader(&self.scene, key);
            self.scene
                .produce(node, key, "after a quiet time")
                .expect("it is acknowledged");
            assert!(
                self.scene.now - began < QUIET_WRITE_MS,
                "{key}: {} ms",
                self.scene.now - began
            );
        }
        assert_eq!(self.scene.cluster.follower_dials.get(), dials);
        self.scene.runs_plain_clients = true;
        self.scene.cluster.count("quiet times");
    }

    fn send_bulk_over_slow_links(&mut self) {
        let scene = &mut self.scene;
        let limit = |scene: &Scene, bytes_per_ms| {
            scene
                .cluster
                .nodes()
                .for_each(|node| scene.cluster.network.limit_bandwidth(node, bytes_per_ms))
        };
        limit(scene, one_of(&mut self.rng, &[1_000, 1_500]));
        let ends = |world: &World| world.log_ends(world.cluster.leader_of(BULK)?, BULK);
        let (first, _) = ends(scene).expect("it has a leader");
        let responses = send_bulk(scene, BULK, one_of(&mut self.rng, &[-1, 1]));
        scene.until("the bulk has its responses", |_| {
            responses.borrow().len() == BULK_BATCHES
        });
        assert_eq!(responses.take(), bulk_acknowledged(first));
        scene.until("the bulk is committed", |world| {
            ends(world).is_some_and(|(end, committed)| end == committed)
        });
        limit(scene, usize::MAX);
        scene.cluster.count("bulks over slow links");
    }

    fn change_leader(&mut self) {
        let key = self.any_partition();
        let scene = &mut self.scene;
        let old = leader(scene, key);
        let mut replicas = Vec::from_iter(scene.cluster.plan.replicas(key.partition).iter().map(|node| node.0));
        replicas.sort_by_key(|node| *node == old as i32);
        scene.cluster.network.delay(old, self.rng.below(30) as i64);
        let producer = HastyProducer::start(scene, key, 1_000);
        scene.wait(100 + self.rng.below(300) as i64);
        reassign(scene, key, &replicas);
        assert_eq!(elect_preferred(scene, key), Ok(()));
        scene.wait(1_500);
        self.recover();
        producer.assert_nothing_is_lost(&mut self.scene);
        self.scene.cluster.count("planned elections");
    }

    /// The replicas of a partition, or some of them, reach each other and no other node.
    fn cut_from_quorum(&mut self) {
        let partition = self.any_partition().partition;
        let cluster = Rc::clone(&self.scene.cluster);
        let mut apart = Vec::from_iter(cluster.plan.replicas(partition).iter().map(|node| node.0 as usize));
        apart.truncate(((cluster.plan.nodes - 1) / 2).max(1));
        let ms = 2_000 + self.rng.below(4_000) as i64;
        for other in cluster.nodes().filter(|node| !apart.contains(node)) {
            apart.iter().for_each(|node| cluster.network.cut_for(*node, other, ms));
        }
        self.scene.wait(ms / 2);
        self.recreate_topic();
        self.scene.wait(ms / 2);
        cluster.count("cuts from the quorum");
    }

    fn restart_each_node(&mut self) {
        for node in self.scene.cluster.nodes() {
            self.scene.terminate(node);
            self.scene
                .until("the broker stops", |world| world.cluster.member(node).is_none());
            self.scene.wait(1 + self.rng.below(500) as i64);
            self.recover();
        }
        self.scene.cluster.count("rolling restarts");
    }

    fn suffer_random_faults(&mut self) {
        for _ in 0..4_000 {
            self.scene.inject_fault();
            self.scene.wait(1);
        }
        self.scene.cluster.count("times of random faults");
    }
}

fn run(seed: u64) -> Result<Tally, String> {
    let mut rng = SimRng::new(seed ^ 0xda7);
    let mut day = Day {
        scene: Scene::new(plan(seed, &mut rng)),
        rng,
    };
    // The broker creates the topic of the groups.
    day.scene.wait(2_000);
    day.recover();
    let accusations = day.accusations();
    for _ in 0..EPISODES {
        day.recreate_topic();
        one_of(
            &mut day.rng,
            &[Day::stay_quiet, Day::send_bulk_over_slow_links, Day::change_leader],
        )(&mut day);
        assert_eq!(day.accusations(), accusations, "there has been no fault");
    }
    for _ in 0..EPISODES {
        day.recreate_topic();
        one_of(
            &mut day.rng,
            &[Day::cut_from_quorum, Day::restart_each_node, Day::suffer_random_faults],
        )(&mut day);
        day.recover();
    }
    day.scene.check_plain_clients()?;
    Ok(day.scene.cluster.plan.tally.take())
}

#[test]
fn an_ordinary_day_accuses_nobody_without_a_fault_and_loses_nothing() {
    if let Some(tallies) = histories(SEEDS, run) {
        let in_ten_histories = [
            ("records acknowledged", 1_000),
            ("quiet times", 2),
            ("bulks over slow links", 2),
            ("planned elections", 2),
            ("cuts from the quorum", 2),
            ("rolling restarts", 2),
            ("times of random faults", 2),
        ];
        assert_happened(&tallies, &in_ten_histories);
    }
}
