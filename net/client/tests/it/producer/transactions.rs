//! Transactions against real brokers, in both versions of the protocol.

use std::time::Duration;

use millrace_client::{
    Consumer, ConsumerConfig, Error, ProduceError, Producer, ProducerConfig,
    consumer::{GroupMetadata, Isolation, Offsets, Position, Seek, TopicPartition},
    producer::{Record, Recovery},
};

use super::{producer, read_numbers};
use crate::broker::{Cluster, unique};

fn transactional(id: &str, version: i16) -> ProducerConfig {
    ProducerConfig::new()
        .transactional_id(id)
        .transaction_version_max(version)
}

/// Begins a transaction, and sends numbers to the partitions 0 and 1 by turns.
fn write(producer: &Producer, topic: &str, numbers: std::ops::Range<u32>) {
    producer.begin().expect("begun");
    for number in numbers {
        let value = number.to_string();
        producer
            .send(Record::new(topic, &value).partition(number as i32 % 2))
            .expect("taken");
    }
}

#[test]
fn records_and_offsets_count_only_if_their_transaction_is_committed() {
    let cluster = Cluster::shared();
    for version in [1, 2] {
        let (topic, group) = (cluster.topic(2), unique("group"));
        let (producer, input) = (
            producer(&cluster, transactional(&unique("id"), version)),
            TopicPartition::new(&*topic, 0),
        );
        for (round, commits) in (0..).zip([true, false, true, false]) {
            write(&producer, &topic, 4 * round..4 * round + 4);
            let offsets = Offsets::from([(input.clone(), Position::new(round.into()))]);
            producer
                .send_offsets(&GroupMetadata::new(&*group, -1, "", None), &offsets)
                .expect("open");
            match commits {
                true => producer.commit().expect("committed"),
                false => producer.flush().and_then(|()| producer.abort()).expect("aborted"),
            }
        }
        // Nothing of this one may have reached a broker.
        write(&producer, &topic, 16..18);
        producer.abort().expect("aborted");
        write(&producer, &topic, 18..20);
        producer.commit().expect("committed");
        assert_eq!(
            read_numbers(&cluster, &topic, 10),
            [[0, 2, 8, 10, 18], [1, 3, 9, 11, 19]]
        );

        let config = ConsumerConfig::new().group(&*group).isolation(Isolation::ReadCommitted);
        let mut consumer: Consumer = Consumer::new(&cluster.config(), config).expect("valid settings");
        consumer
            .assign([(input.clone(), Seek::Committed)])
            .expect("a valid name");
        assert_eq!(consumer.position(&input).expect("found"), 2);
    }
}

#[test]
fn a_successor_fences_the_producer_and_aborts_its_transaction() {
    let cluster = Cluster::shared();
    for version in [1, 2] {
        let (topic, id) = (cluster.topic(2), unique("id"));
        let old = producer(&cluster, transactional(&id, version));
        write(&old, &topic, 0..2);
        old.flush().expect("acknowledged");
        let new = producer(&cluster, transactional(&id, version));
        write(&new, &topic, 2..4);

        old.send(Record::new(&topic, "4")).expect("it does not know yet");
        let error = old.commit().expect_err("fenced");
        assert!(matches!(error, Error::Produce(ProduceError::Fenced { .. })), "{error}");
        assert_eq!(error.recovery(), Recovery::Fatal);
        new.commit().expect("committed");
        assert_eq!(read_numbers(&cluster, &topic, 2), [[2], [3]]);
    }
}

#[test]
fn a_refused_record_aborts_its_transaction_and_the_producer_goes_on() {
    let cluster = Cluster::shared();
    for version in [1, 2] {
        let topic = cluster.topic_with(2, &[("max.message.bytes", "2000")]);
        let producer = producer(&cluster, transactional(&unique("id"), version));
        write(&producer, &topic, 0..4);
        producer.send(Record::new(&topic, &[b'1'; 3000])).expect("taken");
        let error = producer.commit().expect_err("refused");
        assert!(
            error.recovery() == Recovery::Abort && error.to_string().contains("MessageTooLarge"),
            "{error}"
        );
        producer.abort().expect("aborted");
        write(&producer, &topic, 4..6);
        producer.commit().expect("committed");
        assert_eq!(read_numbers(&cluster, &topic, 2), [[4], [5]]);
    }
}

#[test]
fn a_producer_goes_on_after_its_transaction_has_timed_out() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(2);
    let config = transactional(&unique("id"), 2).transaction_timeout(Duration::from_millis(500));
    let slow = producer(&cluster, config);
    write(&slow, &topic, 0..1);
    // On a busy machine even this record may come too late.
    drop(slow.flush());
    // A reader gets past the transaction once it is aborted.
    let plain = producer(&cluster, ProducerConfig::new());
    plain.send(Record::new(&topic, "2").partition(0)).expect("taken");
    assert_eq!(read_numbers(&cluster, &topic, 1), [vec![2], vec![]]);

    let error = slow.commit().expect_err("too late");
    // Kafka may fence such a producer for good.
    if cluster.is_millrace() || !matches!(error, Error::Produce(ProduceError::Fenced { .. })) {
        assert_eq!(error.recovery(), Recovery::Abort, "{error}");
        slow.abort().expect("it gets the new epoch");
        slow.begin().expect("begun");
    }
}

#[test]
fn a_transaction_survives_a_restart_of_the_broker() {
    let mut cluster = Cluster::start(1, &[]);
    let topic = cluster.topic(2);
    let producers = [1, 2].map(|version| producer(&cluster, transactional(&unique("id"), version)));
    write(&producers[0], &topic, 0..1);
    write(&producers[1], &topic, 1..2);
    cluster.restart(1);
    for (partition, producer) in (0..).zip(&producers) {
        producer
            .send(Record::new(&topic, "9").partition(partition))
            .expect("taken");
        producer.commit().expect("committed");
    }
    assert_eq!(read_numbers(&cluster, &topic, 4), [[0, 9], [1, 9]]);
}
