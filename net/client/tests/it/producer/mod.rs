//! The producer: its machine against a model of a cluster, and its handles against real brokers.

mod brokers;
mod clones;
mod model;
mod partitioners;
mod pipeline;
mod scripted;
mod scripted_transactions;
mod transactions;
mod world;

use millrace_client::{Consumer, ConsumerConfig, Producer, ProducerConfig, consumer::Isolation};

use crate::broker::{Cluster, PATIENCE};

/// The seeds of a test: `count` of them, or `MILLRACE_SEEDS`, from 0 or `MILLRACE_SEEDS_FROM`.
fn seeds(count: u64) -> std::ops::Range<u64> {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().expect("a number"));
    let from = number("MILLRACE_SEEDS_FROM", 0);
    from..from + number("MILLRACE_SEEDS", count)
}

fn producer(cluster: &Cluster, config: ProducerConfig) -> Producer {
    Producer::new(&cluster.config(), config).expect("valid settings")
}

/// The first `count` committed records of a topic, as the decimal numbers in each partition.
fn read_numbers(cluster: &Cluster, topic: &str, count: usize) -> Vec<Vec<u32>> {
    let partitions = cluster
        .admin()
        .describe_topic(topic)
        .expect("it exists")
        .partitions
        .len();
    let config = ConsumerConfig::new().isolation(Isolation::ReadCommitted);
    let mut consumer: Consumer = Consumer::new(&cluster.config(), config).expect("valid settings");
    consumer.subscribe([topic]).expect("a valid name");
    let mut numbers = vec![Vec::new(); partitions];
    for _ in 0..count {
        let record = consumer.recv_timeout(PATIENCE).expect("readable");
        let record = record.unwrap_or_else(|| panic!("only {numbers:?} have come"));
        let text = str::from_utf8(record.value().expect("a value")).expect("text");
        numbers[record.partition() as usize].push(text.parse().expect("a number"));
    }
    numbers
}
