//! Where new replicas go.

use proptest::{collection::vec, prelude::*, sample::select};

use super::{Node, excess};

#[test]
fn three_nodes_lead_evenly_with_any_number_of_shards_and_after_any_failover() {
    for shards in [2, 3, 4, 15, 16, 63] {
        for partitions in [12, 36, 48, 64, 200, 1_000] {
            let mut node = Node::new(3, shards);
            node.add(1, partitions, 3);
            for failed in [None, Some(1), Some(2)] {
                let leaders = node.leaders(None, failed);
                assert_eq!(
                    excess(&leaders),
                    0,
                    "{partitions} partitions without {failed:?}: {leaders:?}"
                );
            }
        }
    }
}

#[test]
fn the_first_core_gets_less() {
    for (shards, partitions, first, others) in [(16, 15, 0, 1), (16, 312, 12, 20), (3, 86, 26, 30), (2, 46, 21, 25)] {
        let mut node = Node::new(1, shards);
        node.add(1, partitions, 1);
        let leaders = node.leaders(None, None);
        let is_near = |count: &usize, wanted: usize| count.abs_diff(wanted) <= usize::from(wanted > 1);
        assert!(is_near(&leaders[0], first), "{leaders:?}");
        assert!(leaders[1..].iter().all(|count| is_near(count, others)), "{leaders:?}");
    }
}

fn nodes() -> impl Strategy<Value = (i32, usize, usize)> {
    (1..10, select(vec![1_usize, 2, 3, 4, 6, 7, 8, 15, 16, 63]), 1_usize..5)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]
    #[test]
    fn one_topic_is_spread((nodes, shards, factor) in nodes(), partitions in 1_usize..600, id in 1_u128..100) {
        let mut node = Node::new(nodes, shards);
        node.add(id, partitions, factor);
        node.assert_even(None, 0);
        prop_assert_eq!(excess(&node.count(|_, _| true)), 0);
    }

    #[test]
    fn topics_are_spread_each_and_together(
        (nodes, shards, factor) in nodes(),
        topics in vec(prop_oneof![3 => Just(1), 1 => 1_usize..80], 1..60),
    ) {
        let mut node = Node::new(nodes, shards);
        for (id, partitions) in (1..).zip(topics) {
            node.add(id * 7, partitions, factor);
            node.assert_even(Some(id * 7), 0);
            prop_assert_eq!(excess(&node.leaders(None, None)), 0);
        }
        // A later topic's leaders cannot know where the earlier followers are needed.
        node.assert_even(None, 1);
    }

    #[test]
    fn added_partitions_fill_the_gaps_of_their_topic(
        (nodes, shards, factor) in nodes(),
        steps in vec((1_u128..4, 1_usize..20), 1..20),
    ) {
        let mut node = Node::new(nodes, shards);
        for (id, partitions) in steps {
            node.add(id, partitions, factor);
            prop_assert_eq!(excess(&node.leaders(Some(id), None)), 0);
            node.assert_even(Some(id), 1);
        }
    }
}
