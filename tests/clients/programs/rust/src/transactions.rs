//! The steps of `test_transactional_clients.py` with rdkafka.

use std::time::Duration;

use rdkafka::{
    ClientConfig, Message, Offset, TopicPartitionList,
    consumer::{BaseConsumer, Consumer},
    producer::{BaseProducer, BaseRecord, Producer},
};

const PARTITIONS: i32 = 3;
const TIMEOUT: Duration = Duration::from_secs(40);

fn start(config: &ClientConfig, name: &str) -> BaseProducer {
    let producer: BaseProducer = config
        .clone()
        .set("transactional.id", name)
        .create()
        .expect("a producer");
    producer.init_transactions(TIMEOUT).expect("a producer id");
    producer
}

fn write(producer: &BaseProducer, topic: &str, value: &str) {
    producer.begin_transaction().expect("a transaction");
    for partition in 0..PARTITIONS {
        let record = BaseRecord::<(), str>::to(topic).partition(partition).payload(value);
        producer.send(record).unwrap_or_else(|(e, _)| panic!("{e}"));
    }
    producer.flush(TIMEOUT).expect("all acknowledged");
}

fn offsets(topic: &str, partitions: i32, offset: i64) -> TopicPartitionList {
    let mut list = TopicPartitionList::new();
    for partition in 0..partitions {
        list.add_partition_offset(topic, partition, Offset::Offset(offset))
            .expect("a valid offset");
    }
    list
}

pub(crate) fn run(bootstrap: &str, name: &str) {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap);
    let consumer: BaseConsumer = config
        .clone()
        .set("group.id", name)
        .set("isolation.level", "read_committed")
        .set("enable.auto.commit", "false")
        .create()
        .expect("a consumer");

    let zombie = start(&config, name);
    write(&zombie, name, "first");
    zombie.commit_transaction(TIMEOUT).expect("committed");
    write(&zombie, name, "aborted");
    zombie.abort_transaction(TIMEOUT).expect("aborted");
    write(&zombie, name, "zombie");
    let successor = start(&config, name);
    if let Err(error) = zombie.commit_transaction(TIMEOUT) {
        println!("fenced {error}");
    }
    write(&successor, name, "last");
    let group = consumer.group_metadata().expect("a group");
    successor
        .send_offsets_to_transaction(&offsets(name, 1, 1), &group, TIMEOUT)
        .expect("offsets are sent");
    successor.commit_transaction(TIMEOUT).expect("committed");

    consumer.assign(&offsets(name, PARTITIONS, 0)).expect("assigned");
    let mut ended = 0;
    while ended < PARTITIONS {
        let message = consumer.poll(TIMEOUT).expect("a record in time").expect("a record");
        let value = String::from_utf8_lossy(message.payload().expect("a value"));
        println!("read {} {value}", message.partition());
        ended += i32::from(value == "last");
    }
}
