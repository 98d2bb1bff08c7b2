//! Plans for clusters of random sizes.

use std::collections::BTreeSet;

use millrace_cluster::{
    metadata::NodeId,
    planner::{
        LogUsage, Move, Obstacle, Plan, PlannedPartition, Usage, Window,
        placement::{Place, spread},
        racks::Racks,
    },
};
use proptest::{collection::vec, prelude::*};

const GIB: u64 = 1 << 30;

/// One topic, in GiB.
struct Cluster {
    places: Vec<Place>,
    capacities: Vec<u64>,
    replicas: Vec<Vec<NodeId>>,
    sizes: Vec<u64>,
}

impl Cluster {
    /// The first `used` nodes have the replicas.
    fn new(capacities: &[u64], racks: i32, used: usize, factor: usize, sizes: &[u64]) -> Self {
        let place = |node: i32| Place {
            node: NodeId(node),
            rack: Some((node % racks).to_string()),
            active: true,
        };
        let places = Vec::from_iter((0..capacities.len() as i32).map(place));
        Self {
            replicas: spread(&places[..used], 0, sizes.len(), factor),
            places,
            capacities: capacities.to_vec(),
            sizes: sizes.to_vec(),
        }
    }

    fn used(&self) -> Vec<u64> {
        let mut used = vec![0; self.capacities.len()];
        for (replicas, size) in self.replicas.iter().zip(&self.sizes) {
            replicas.iter().for_each(|node| used[node.0 as usize] += size);
        }
        used
    }

    fn usage(&self) -> Usage {
        let mut usage = Usage::default();
        let free = self
            .capacities
            .iter()
            .zip(self.used())
            .map(|(capacity, used)| capacity.saturating_sub(used) * GIB);
        usage.free_bytes = (0..).zip(free).collect();
        let mut logs = vec![LogUsage::default(); self.sizes.len()];
        logs.iter_mut()
            .zip(&self.sizes)
            .for_each(|(log, size)| log.bytes = size * GIB);
        usage.topics.insert("t".into(), logs);
        usage
    }

    fn plan(&self, usage: &Usage) -> Plan {
        let partitions = self.replicas.iter().cloned().map(PlannedPartition::on).collect();
        Plan::new(self.places.clone(), vec![("t".into(), partitions)], usage)
    }

    fn apply(&mut self, plan: &Plan) -> Vec<Move> {
        let moves = plan.moves();
        moves
            .iter()
            .for_each(|one| self.replicas[one.partition as usize].clone_from(&one.to));
        moves
    }

    fn balance(&mut self) -> Vec<Move> {
        let mut plan = self.plan(&self.usage());
        plan.balance();
        self.apply(&plan)
    }
}

#[test]
fn equal_numbers_of_replicas_are_balanced_by_their_bytes() {
    let mut cluster = Cluster::new(&[100; 3], 3, 3, 1, &[20, 0, 0].repeat(3));
    assert_eq!(cluster.used(), [60, 0, 0]);
    cluster.balance();
    assert_eq!(cluster.used(), [20; 3]);
    assert_eq!(cluster.balance(), []);
}

#[test]
fn a_larger_disk_gets_more() {
    let mut cluster = Cluster::new(&[100, 300], 1, 2, 1, &[10; 16]);
    cluster.balance();
    assert_eq!(cluster.used(), [40, 120]);
}

#[test]
fn a_drain_goes_where_there_is_room_or_is_refused() {
    for (capacities, expected, refused) in [([500, 20, 500], [0, 0, 100], 0), ([500, 30, 60], [25, 25, 50], 1)] {
        let mut cluster = Cluster::new(&capacities, 1, 1, 1, &[25; 4]);
        let mut plan = cluster.plan(&cluster.usage());
        let refusals = plan.replace(|_, node| node == NodeId(0));
        cluster.apply(&plan);
        assert_eq!(cluster.used(), expected);
        assert_eq!(refusals.len(), refused);
        assert!(
            refusals
                .iter()
                .all(|refusal| matches!(refusal.obstacle, Obstacle::NoRoom { .. }))
        );
    }
}

#[test]
fn only_a_dead_node_is_replaced_in_another_rack_if_its_own_is_full() {
    for is_dead in [false, true] {
        let cluster = Cluster::new(&[100, 100, 5, 100], 2, 2, 2, &[10]);
        let mut usage = cluster.usage();
        usage.free_bytes.retain(|node, _| *node != 0 || !is_dead);
        let mut plan = cluster.plan(&usage);
        assert_eq!(plan.replace(|_, node| node == NodeId(0)).is_empty(), is_dead);
    }
}

#[test]
fn busy_partitions_get_different_leaders() {
    let mut cluster = Cluster::new(&[100; 3], 3, 3, 3, &[1; 9]);
    let mut usage = cluster.usage();
    usage.at_ms = 1_000;
    usage
        .topics
        .values_mut()
        .flatten()
        .step_by(3)
        .for_each(|log| log.traffic = 10 << 20);
    usage.compare_with(&cluster.usage());
    let mut plan = cluster.plan(&usage);
    plan.balance();
    cluster.apply(&plan);
    assert_eq!(
        BTreeSet::from_iter(cluster.replicas.iter().step_by(3).map(|replicas| replicas[0])).len(),
        3
    );
}

#[test]
fn a_node_receives_two_large_replicas_at_once_and_many_empty_ones() {
    for (size, expected) in [(1, 4), (0, 20)] {
        let mut cluster = Cluster::new(&[100; 3], 1, 1, 1, &[size; 30]);
        let usage = cluster.usage();
        let mut window = Window::new(&usage, []);
        assert_eq!(
            cluster.balance().iter().filter(|one| window.admit(one)).count(),
            expected
        );
    }
}

proptest! {
    #[test]
    fn plans_fit_keep_racks_and_come_to_rest(
        capacities in vec(200..3_000_u64, 4..10),
        racks in 1..5,
        factor in 1..=3_usize,
        sizes in vec(0..20_u64, 1..80),
    ) {
        let mut cluster = Cluster::new(&capacities, racks, 4, factor, &sizes);
        let racks = Racks::of(&cluster.places);
        for _ in 0..8 {
            let mut used = cluster.used();
            for one in cluster.balance() {
                prop_assert_eq!(BTreeSet::from_iter(&one.to).len(), factor);
                prop_assert!(!racks.are_too_few(&one.to));
                for node in one.receivers().map(|node| node.0 as usize) {
                    used[node] += sizes[one.partition as usize];
                    prop_assert!(10 * used[node] <= 9 * capacities[node]);
                }
            }
        }
        prop_assert_eq!(cluster.balance(), []);
    }
}

#[test]
fn a_resize_adds_replicas_where_they_fit_and_drops_them_from_the_fullest_disk() {
    let mut cluster = Cluster::new(&[100, 5, 50, 1_000], 4, 1, 1, &[10, 10]);
    for (count, used) in [(3, [20, 0, 20, 20]), (2, [20, 0, 0, 20])] {
        let mut plan = cluster.plan(&cluster.usage());
        plan.resize("t", count).expect("there is room");
        cluster.apply(&plan);
        assert_eq!(cluster.used(), used);
    }
    let error = cluster
        .plan(&cluster.usage())
        .resize("t", 4)
        .expect_err("node 1 is too small");
    assert!(
        matches!(error.obstacle, Obstacle::NoRoom { node: NodeId(1), .. }),
        "{error}"
    );
}

#[test]
fn no_replica_in_sync_is_dropped_for_one_that_is_down() {
    // Nodes 0 and 3 share a rack.
    let places = Cluster::new(&[1; 4], 3, 4, 4, &[]).places;
    let mut partition = PlannedPartition::on((0..4).map(NodeId).collect());
    partition.lagging = vec![NodeId(1), NodeId(2)];
    let mut plan = Plan::new(places, vec![("t".into(), vec![partition])], &Usage::default());
    let error = plan.resize("t", 2).expect_err("one sound copy would be left");
    assert_eq!(error.obstacle, Obstacle::RackIsDown { node: NodeId(1) });
}

#[test]
fn a_resize_leaves_equal_numbers_of_small_replicas_in_any_order_of_their_sizes() {
    for (from, to) in [(3, 2), (1, 2)] {
        for order in 0..6_u64.pow(6) / 7 {
            let mut cluster = Cluster::new(&[100; 3], 3, 3, from, &[1; 6]);
            let mut usage = cluster.usage();
            for (log, digit) in usage.topics.get_mut("t").expect("it exists").iter_mut().zip(0..) {
                log.bytes = order * 7 / 6_u64.pow(digit) % 6;
            }
            let leaders = Vec::from_iter(cluster.replicas.iter().map(|replicas| replicas[0]));
            let mut plan = cluster.plan(&usage);
            plan.resize("t", to).expect("there is room");
            cluster.apply(&plan);
            assert_eq!(cluster.used(), [4, 4, 4], "from {from}, with {:?}", usage.topics);
            assert!(cluster.replicas.iter().map(|replicas| replicas[0]).eq(leaders));
        }
    }
}

#[test]
fn more_replicas_leave_a_fixed_placement_in_its_one_rack() {
    for (is_fixed, kept) in [(true, 2), (false, 1)] {
        let mut cluster = Cluster::new(&[100; 6], 3, 6, 2, &[1]);
        let chosen = vec![NodeId(0), NodeId(3)];
        cluster.replicas = vec![chosen.clone()];
        let mut usage = cluster.usage();
        usage.fixed_topics.extend(is_fixed.then(|| "t".to_owned()));
        let mut plan = cluster.plan(&usage);
        plan.resize("t", 3).expect("there are enough nodes");
        cluster.apply(&plan);
        assert_eq!(
            cluster.replicas[0].iter().filter(|node| chosen.contains(node)).count(),
            kept
        );
    }
}
