//! Which cores a node reserves, and which pins are refused.

use std::collections::BTreeSet;

use millrace_cluster::{
    cores::{
        Homes,
        pins::{self, PinError, Reserved},
    },
    metadata::{Delta, MetadataRecord, NodeId, PartitionImage},
};
use millrace_engine::ShardId;
use proptest::{collection::vec, prelude::*};
use uuid::Uuid;

use super::{ME, Node, key};

impl Node {
    pub(super) fn pin(&mut self, topic: u128, cores: usize) -> Result<(), PinError> {
        let topic = self.image.topic_by_id(&Uuid::from_u128(topic)).expect("it exists");
        let records = pins::pin(&self.image, topic, cores, |_| self.shards)?;
        self.commit(&records);
        Ok(())
    }

    /// The topic of each core, if the node had so many; 0 for none.
    fn owners(&self, shards: usize) -> Vec<u128> {
        let reserved = Reserved::of(&self.image, ME, shards);
        Vec::from_iter((0..shards).map(|core| reserved.owner(core).map_or(0, |id| id.as_u128())))
    }
}

fn with_topics(shards: usize) -> Node {
    let mut node = Node::new(1, shards);
    (1..=3).for_each(|topic| node.add(topic, 4, 1));
    node
}

#[test]
fn a_topic_keeps_its_cores_while_other_pins_change() {
    let mut node = with_topics(6);
    assert_eq!((node.pin(2, 2), node.pin(1, 1)), (Ok(()), Ok(())));
    assert_eq!(node.owners(6), [0, 0, 0, 1, 2, 2]);
    assert_eq!(node.pin(2, 3), Ok(()));
    assert_eq!(node.owners(6), [0, 0, 2, 1, 2, 2]);
    node.commit(&pins::unpin(&node.image, Uuid::from_u128(2)));
    assert_eq!(node.owners(6), [0, 0, 0, 1, 0, 0]);
}

#[test]
fn a_pin_that_cannot_be_met_is_refused_with_the_cause() {
    let mut node = with_topics(4);
    assert_eq!(node.pin(1, 2), Ok(()));
    for cores in [0, 5, usize::MAX] {
        assert_eq!(node.pin(2, cores), Err(PinError::Count { partitions: 4 }));
    }
    let refused = node.pin(2, 2).expect_err("too many").to_string();
    let cause = "node 0 would have no free core: it has 4, of which the first cannot be reserved, and topic t1 has 2.";
    assert!(refused.starts_with(cause), "{refused}");
    assert_eq!((node.pin(2, 1), node.pin(1, 2)), (Ok(()), Ok(())));

    let mut node = Node::new(3, 4);
    node.add(1, 3, 3);
    let topic = node.image.topic("t1").expect("it exists");
    let refused = pins::pin(&node.image, topic, 1, |node| if node == NodeId(2) { 1 } else { 4 });
    assert!(matches!(refused, Err(PinError::NoFreeCore { node: NodeId(2), .. })));
}

#[test]
fn a_small_node_gives_each_topic_a_core_before_any_gets_two() {
    let mut node = with_topics(8);
    assert_eq!((node.pin(1, 3), node.pin(2, 2)), (Ok(()), Ok(())));
    assert_eq!(node.owners(4), [0, 2, 1, 1]);
    assert_eq!(node.owners(3), [0, 2, 1]);
    assert_eq!(node.owners(2), [0, 1]);
    assert_eq!(node.owners(1), [0]);
}

#[test]
fn cores_are_reserved_only_while_the_node_has_replicas_for_them() {
    let mut node = with_topics(4);
    assert_eq!(node.pin(1, 2), Ok(()));
    let assign = |partition, to| MetadataRecord::Partition {
        topic: key(1, 0).topic.into_bytes(),
        partition,
        state: PartitionImage::new(vec![NodeId(to)]),
    };
    node.commit(&[assign(0, 1), assign(1, 1), assign(2, 1)]);
    assert_eq!(node.owners(4), [0, 0, 0, 1]);
    node.commit(&[assign(3, 1)]);
    node.add(4, 8, 1);
    assert_eq!(node.cores_of(4).len(), 4);
    // This topic gets the same slot, and then the two meet.
    assert_eq!(node.pin(2, 1), Ok(()));
    node.commit(&[assign(3, 0)]);
    assert_eq!(node.owners(4), [0, 0, 1, 2]);
}

#[test]
fn a_manual_move_outlasts_a_change_of_the_number_of_cores() {
    let mut node = with_topics(8);
    for (partition, core) in [(0, 0), (1, 0), (2, 0), (3, 7)] {
        node.commit(&pins::keep(&node.image, key(1, partition), ME, Some(core)));
    }
    let placed = Homes::new(ME, 4, "offsets").place(&node.image, &Delta::everything(), |_| false);
    assert_eq!([0, 1, 2].map(|partition| placed[&key(1, partition)]), [ShardId(0); 3]);
    assert!(placed[&key(1, 3)].index() < 4);
}

proptest! {
    #[test]
    fn a_start_with_any_number_of_cores_places_every_partition(pins in vec(1_usize..4, 3), shards in 1_usize..12) {
        let mut node = with_topics(10);
        node.add(4, 30, 1);
        for (topic, cores) in (1..).zip(&pins) {
            prop_assert_eq!(node.pin(topic, *cores), Ok(()));
        }
        (node.shards, node.homes) = (shards, Homes::new(ME, shards, "offsets"));
        node.commit(&[]);
        let owners = node.owners(shards);
        prop_assert_eq!((node.placement.len(), owners[0]), (42, 0));
        prop_assert_eq!(owners.iter().filter(|o| **o > 0).count(), pins.iter().sum::<usize>().min(shards - 1));
        let cores = |owner| BTreeSet::from_iter((0..shards).filter(|core| owners[*core] == owner));
        for topic in 1..=4 {
            match cores(topic) {
                own if own.is_empty() => prop_assert!(node.cores_of(topic).is_subset(&cores(0))),
                own => prop_assert_eq!(node.cores_of(topic), own),
            }
        }
    }
}
