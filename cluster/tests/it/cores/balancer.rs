//! The transfers that a node plans for replicas that are placed already.

use std::{collections::BTreeSet, time::Duration};

use millrace_cluster::{
    cores::{
        PartitionLoad,
        balancer::{Balancer, Layout},
        pins::{self, Reserved},
    },
    metadata::{MetadataRecord, NodeId},
};
use millrace_engine::PartitionKey;
use proptest::{collection::vec, prelude::*};

use super::{ME, Node, excess, key};

/// The work of a core that needs relief.
const ENOUGH: u64 = 1_000;

impl Node {
    fn layout(&self) -> Layout {
        let placed = self.placement.iter().map(|(key, core)| (*key, core.index()));
        let reserved = Reserved::of(&self.image, ME, self.shards);
        Layout::new(&self.image, ME, reserved, BTreeSet::new(), placed)
    }

    /// Puts every replica on the core that `core` chooses.
    fn arrange(&mut self, core: impl Fn(PartitionKey) -> usize) {
        self.transfer(&Vec::from_iter(self.placement.keys().map(|key| (*key, core(*key)))));
    }

    /// Makes one check at this hour, and returns the number of its transfers.
    fn check(&mut self, balancer: &mut Balancer, hour: u64, work: impl Fn(PartitionKey) -> u64) -> usize {
        let loads = self.placement.iter().map(|(key, core)| PartitionLoad {
            key: *key,
            core: core.index(),
            work: work(*key),
            movable: true,
        });
        let now = Duration::from_secs(hour * 3600);
        let moves = balancer.check(&self.layout(), &Vec::from_iter(loads), ENOUGH, now);
        assert!(moves.len() <= self.shards.max(16));
        self.transfer(&moves);
        moves.len()
    }

    /// Checks without load until nothing moves, and returns the number of transfers.
    fn settle(&mut self) -> usize {
        let checks = (0..200).map(|_| self.check(&mut Balancer::default(), 0, |_| 0));
        let moves = Vec::from_iter(checks.take_while(|moves| *moves > 0));
        assert!(moves.len() < 200, "it does not come to rest");
        moves.iter().sum()
    }
}

#[test]
fn leaders_that_are_all_on_one_core_even_out_without_load_but_not_while_a_replica_is_missing() {
    let mut node = Node::new(3, 3);
    node.add(3, 36, 3);
    node.arrange(|key| key.partition as usize % 3);
    assert_eq!(node.leaders(None, None), [12, 0, 0]);
    let with_isr = |isr: &[i32]| {
        let records = node.image.partitions().map(|(topic, partition, state)| {
            let (topic, mut state) = (topic.id.into_bytes(), state.clone());
            state.isr = isr.iter().copied().map(NodeId).collect();
            MetadataRecord::Partition {
                topic,
                partition,
                state,
            }
        });
        Vec::from_iter(records)
    };
    let (restarting, back) = (with_isr(&[0, 1]), with_isr(&[0, 1, 2]));
    node.commit(&restarting);
    assert_eq!(node.settle(), 0);
    node.commit(&back);
    assert_eq!(node.check(&mut Balancer::default(), 0, |_| 0), 8);
    assert_eq!(node.leaders(None, None), [4, 4, 4]);
    assert!(node.settle() <= 16);
    assert!(
        [1, 2]
            .iter()
            .all(|failed| excess(&node.leaders(None, Some(*failed))) == 0)
    );
}

#[test]
fn a_skew_of_many_small_partitions_evens_out_in_a_few_checks_beside_one_that_fills_a_core() {
    let (mut node, mut balancer) = (Node::new(1, 16), Balancer::default());
    node.add(1, 1, 1);
    // Each core has 28 partitions, and those of one core have all the work.
    node.add(2, 28 * 14, 1);
    node.arrange(|key| {
        if key.topic.as_u128() == 1 {
            1
        } else {
            2 + key.partition as usize % 14
        }
    });
    let is_busy = |key: &PartitionKey| key.topic.as_u128() == 2 && key.partition.is_multiple_of(14);
    for (topic, index, _) in node.image.clone().partitions() {
        let key = topic.key(index);
        let core = node.placement[&key].index();
        node.commit(&pins::keep(&node.image, key, ME, (!is_busy(&key)).then_some(core)));
    }
    let work = |key: PartitionKey| match key.topic.as_u128() {
        1 => 100 * ENOUGH,
        _ => u64::from(is_busy(&key)) * ENOUGH,
    };
    (0..4).for_each(|_| _ = node.check(&mut balancer, 0, work));
    let busy = node.count(|key, _| is_busy(key));
    assert!(busy[1] == 0 && busy.iter().all(|count| *count <= 2), "{busy:?}");
}

#[test]
fn a_short_peak_moves_nothing_and_the_night_does_not_undo_what_the_day_has_moved() {
    let (mut node, mut balancer) = (Node::new(1, 2), Balancer::default());
    node.add(1, 8, 1);
    let first = node.placement.clone();
    let by_day = |key| u64::from(first[&key].index() == 0) * ENOUGH;
    assert_eq!(
        node.check(&mut balancer, 0, by_day) + node.check(&mut balancer, 0, |_| 0),
        0
    );
    let moves = (0..6 * 24).map(|hour| node.check(&mut balancer, hour, |key| by_day(key) * u64::from(hour % 24 < 12)));
    assert_eq!(moves.sum::<usize>(), 2);
    assert_eq!(node.leaders(None, None), [2, 6]);
    assert_eq!(node.check(&mut balancer, 8 * 24, |_| 0), 2, "the load has ended");
}

#[test]
fn a_replica_that_was_moved_by_hand_stays_until_it_is_released() {
    let (mut node, mut balancer) = (Node::new(1, 2), Balancer::default());
    node.add(1, 2, 1);
    node.arrange(|_| 1);
    for partition in 0..2 {
        node.commit(&pins::keep(&node.image, key(1, partition), ME, Some(1)));
    }
    assert!((0..4).all(|_| node.check(&mut balancer, 0, |_| ENOUGH) == 0) && node.settle() == 0);
    node.commit(&pins::release(&node.image, key(1, 1)));
    assert_eq!((node.settle(), node.placement[&key(1, 1)].index()), (1, 0));
}

#[test]
fn a_pin_clears_its_cores_and_neither_load_nor_number_brings_others_back() {
    let (mut node, mut balancer) = (Node::new(1, 4), Balancer::default());
    node.add(1, 2, 1);
    node.add(2, 12, 1);
    for (cores, own) in [(1, vec![3]), (2, vec![2, 3])] {
        assert_eq!(node.pin(1, cores), Ok(()));
        node.transfer(&node.layout().enforce_pins(true));
        assert_eq!(node.layout().enforce_pins(true), []);
        (0..4).for_each(|_| _ = node.check(&mut balancer, 0, |key| (key.topic.as_u128() as u64 - 1) * ENOUGH));
        assert_eq!(Vec::from_iter(node.cores_of(1)), own);
        assert_eq!(Vec::from_iter(node.cores_of(2)), Vec::from_iter(0..4 - cores));
    }
    node.commit(&pins::unpin(&node.image, key(1, 0).topic));
    node.settle();
    assert_eq!(node.leaders(Some(2), None), [3; 4]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]
    #[test]
    fn any_placement_comes_to_rest_with_the_leaders_spread(
        (nodes, shards, factor) in (1..6, 2_usize..17, 1_usize..4),
        topics in vec(1_usize..60, 1..8),
        (step, used) in (1_usize..7, 1_usize..17),
    ) {
        let mut node = Node::new(nodes, shards);
        (1..).zip(&topics).for_each(|(id, partitions)| node.add(id, *partitions, factor));
        prop_assert!(node.settle() <= 2 + node.placement.len() / 5, "a new cluster is nearly at rest");
        node.arrange(|key| (key.partition as usize * step + key.topic.as_u128() as usize) % used % shards);
        node.settle();
        // A follower stays if the better cores are full of other followers: single moves make no exchange.
        for (topic, slack) in (1..=topics.len() as u128).map(|id| (Some(id), 1)).chain([(None, 2)]) {
            prop_assert_eq!(excess(&node.leaders(topic, None)), 0);
            node.assert_even(topic, slack);
        }
    }
}
