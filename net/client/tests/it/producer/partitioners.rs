//! Which partition a record goes to.

use std::{
    collections::BTreeSet,
    panic::{RefUnwindSafe, UnwindSafe},
};

use millrace_client::{
    Error, ProducerConfig,
    producer::{Partitioner, Record},
};

use super::{
    model::{Model, TOPIC},
    producer,
    world::World,
};
use crate::broker::Cluster;

/// Where librdkafka 2.16.0 with its defaults wrote `key-0` to `key-31` in a topic with 7 partitions.
const OF_LIBRDKAFKA: [i32; 32] = [
    6, 0, 3, 5, 1, 4, 3, 0, 3, 3, 5, 3, 3, 5, 2, 5, 3, 5, 2, 0, 1, 3, 4, 2, 3, 3, 2, 6, 2, 5, 1, 2,
];

fn world(partitioner: Partitioner) -> World {
    World::new(ProducerConfig::new().partitioner(partitioner), Model::new(3), 1)
}

/// Sends a record in a batch of its own, and returns its partition.
fn partition(world: &mut World, named: Option<i32>, key: Option<&[u8]>) -> Result<i32, Error> {
    let delivery = world.send_with(0, 4, named, key)?;
    world.flush()?;
    Ok(delivery.result().expect("it is flushed")?.partition)
}

/// The number of partitions that six records with this key go to.
fn spread(world: &mut World, key: Option<&[u8]>) -> usize {
    let partitions = (0..6).map(|_| partition(world, None, key).expect("acknowledged"));
    partitions.collect::<BTreeSet<_>>().len()
}

#[test]
fn keys_go_where_librdkafka_puts_them() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(7);
    let producer = producer(&cluster, ProducerConfig::new().partitioner(Partitioner::rdkafka()));
    let send = |number| producer.send(Record::new(&topic, "").key(&format!("key-{number}")));
    let deliveries: Vec<_> = (0..32).map(|number| send(number).expect("it is taken")).collect();
    producer.flush().expect("acknowledged");
    let receipts = deliveries
        .iter()
        .map(|it| it.result().expect("flushed").expect("written"));
    assert_eq!(Vec::from_iter(receipts.map(|it| it.partition)), OF_LIBRDKAFKA);
}

#[test]
fn an_empty_key_is_a_key_for_java_and_none_for_rdkafka() {
    for (partitioner, of_empty_key) in [(Partitioner::default(), 1), (Partitioner::rdkafka(), 3)] {
        let world = &mut world(partitioner);
        assert_eq!((spread(world, None), spread(world, Some(b""))), (3, of_empty_key));
    }
}

#[test]
fn a_custom_partitioner_chooses_unless_the_record_does_and_must_stay_in_range() {
    let world = &mut world(Partitioner::custom(|topic, key, count| {
        assert_eq!((topic, count), (TOPIC, 3));
        key.map_or(Some(1), |key| key.first().map(|first| usize::from(*first)))
    }));
    assert_eq!(partition(world, None, Some(&[2])).expect("in range"), 2);
    assert_eq!(partition(world, None, None).expect("in range"), 1);
    assert_eq!(partition(world, Some(0), Some(&[9])).expect("in range"), 0);
    assert_eq!(spread(world, Some(b"")), 3);
    let error = partition(world, None, Some(&[3])).expect_err("out of range");
    assert!(error.to_string().contains("it chose partition 3"), "{error}");
    assert!(!error.is_retriable() && world.producer.status().pending_records == 0);
}

const _: () = {
    const fn is_unwind_safe<T: UnwindSafe + RefUnwindSafe + Send + Sync>() {}
    is_unwind_safe::<ProducerConfig>();
};
