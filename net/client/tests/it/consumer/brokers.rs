//! The handle against real brokers.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use millrace_client::{
    Consumer, Producer, ProducerConfig,
    consumer::{Assignor, ConsumerConfig, Event, Isolation, Seek, TopicPartition},
    producer::Record,
};

use crate::broker::{Cluster, PATIENCE, eventually, unique};

const MOMENT: Duration = Duration::from_millis(10);

/// Writes each number as a value to each partition.
pub(super) fn write(producer: &Producer, topic: &str, partitions: i32, numbers: Range<i64>) {
    for (number, partition) in numbers.flat_map(|number| (0..partitions).map(move |partition| (number, partition))) {
        producer
            .send(Record::new(topic, &number.to_be_bytes()).partition(partition))
            .expect("room");
    }
    producer.flush().expect("written");
}

pub(super) fn producer(cluster: &Cluster) -> Producer {
    Producer::new(&cluster.config(), ProducerConfig::default()).expect("a producer")
}

pub(super) fn subscribed(cluster: &Cluster, topic: &str, config: ConsumerConfig) -> Consumer {
    let mut consumer = Consumer::new(&cluster.config(), config).expect("a consumer");
    consumer.subscribe([topic]).expect("a topic");
    consumer
}

pub(super) fn member(group: &str) -> ConsumerConfig {
    ConsumerConfig::new().group(group).heartbeat_interval(10 * MOMENT)
}

pub(super) fn number(value: Option<&[u8]>) -> i64 {
    i64::from_be_bytes(value.and_then(|value| value.try_into().ok()).expect("a number"))
}

pub(super) fn next(consumer: &mut Consumer) -> i64 {
    number(
        consumer
            .recv_timeout(PATIENCE)
            .expect("no failure")
            .expect("a record")
            .value(),
    )
}

#[test]
fn a_record_has_what_was_written() {
    let cluster = Cluster::shared();
    let (topic, producer) = (cluster.topic_with(1, &[("retention.ms", "-1")]), producer(&cluster));
    let headers = [("a", Some(&[7; 200][..])), ("", None), ("a", Some(&[][..]))];
    producer
        .send(
            Record::new(&topic, "value")
                .key("key")
                .timestamp_ms(1234)
                .headers(&headers),
        )
        .expect("room");
    producer
        .send(Record::nullable(&topic, None::<&str>).headers(&headers[1..2]))
        .expect("room");
    producer.flush().expect("written");
    let mut consumer = subscribed(&cluster, &topic, ConsumerConfig::new());
    let record = consumer.recv().expect("a record");
    assert_eq!(
        (record.topic(), record.partition(), record.offset(), record.timestamp()),
        (&*topic, 0, 0, 1234)
    );
    assert_eq!((record.key(), record.value()), (Some(&b"key"[..]), Some(&b"value"[..])));
    assert!(
        record
            .headers()
            .eq(headers.map(|(name, value)| (name.as_bytes(), value)))
    );
    let tombstone = consumer.recv().expect("a record");
    assert_eq!(
        (tombstone.key(), tombstone.value(), tombstone.headers().count()),
        (None, None, 1)
    );
    assert!(consumer.try_recv().expect("no failure").is_none());
}

#[test]
fn pauses_seeks_and_commits_take_effect_in_the_middle_of_a_batch() {
    let cluster = Cluster::shared();
    let (topic, group) = (cluster.topic(1), unique("group"));
    let key = TopicPartition::new(topic.as_str(), 0);
    write(&producer(&cluster), &topic, 1, 0..20);
    let mut consumer = subscribed(&cluster, &topic, member(&group));
    assert_eq!([next(&mut consumer), next(&mut consumer)], [0, 1]);
    consumer.pause(&key).expect("assigned");
    assert!(consumer.recv_timeout(MOMENT).expect("no failure").is_none());
    consumer.resume(&key).expect("assigned");
    assert_eq!(next(&mut consumer), 2);
    consumer.seek(&key, Seek::End).expect("assigned");
    assert_eq!(consumer.position(&key).expect("found"), 20);
    consumer.seek(&key, Seek::Offset(10)).expect("assigned");
    assert_eq!(next(&mut consumer), 10);
    consumer.commit().expect("a member");
    let Ok(Some(Event::Data(mut rest))) = consumer.poll_batch(PATIENCE) else {
        panic!("no batch");
    };
    let first = std::thread::spawn(move || rest.next_record().map(|record| record.expect("a record").offset()));
    assert_eq!(first.join().expect("no panic"), Some(11));
    consumer.close(PATIENCE).expect("closed");
    assert_eq!(next(&mut subscribed(&cluster, &topic, member(&group))), 11);
}

#[test]
fn after_a_drop_the_record_in_hand_is_read_again() {
    let cluster = Cluster::shared();
    let (topic, group) = (cluster.topic(1), unique("group"));
    write(&producer(&cluster), &topic, 1, 0..20);
    // Neither the interval nor the session ends during the test.
    let config = member(&group).auto_commit(10 * PATIENCE).session_timeout(2 * PATIENCE);
    let mut first = subscribed(&cluster, &topic, config.clone());
    assert_eq!([next(&mut first), next(&mut first), next(&mut first)], [0, 1, 2]);
    drop(first);
    let mut second = subscribed(&cluster, &topic, config.clone());
    assert_eq!(next(&mut second), 2);
    second.close(PATIENCE).expect("closed");
    assert_eq!(next(&mut subscribed(&cluster, &topic, config)), 3);
}

/// Members that each take one record at a time, so that rebalances meet them in the middle of batches.
#[derive(Default)]
pub(super) struct Members {
    pub(super) consumers: Vec<Consumer>,
    pub(super) next: BTreeMap<i32, i64>,
    pub(super) revocations: usize,
}

impl Members {
    pub(super) fn poll_until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        eventually(what, || {
            for consumer in &mut self.consumers {
                match consumer.poll(Duration::ZERO).expect("no failure") {
                    Some(Event::Data(record)) => {
                        let next = self.next.entry(record.partition()).or_default();
                        assert_eq!(number(record.value()), *next, "{record:?}");
                        *next += 1;
                    }
                    Some(Event::Revoked(partitions)) => {
                        self.revocations += partitions.len();
                        consumer.commit().expect("they are still its own");
                    }
                    Some(Event::Lost(partitions)) => panic!("{partitions:?} are lost"),
                    _ => {}
                }
            }
            let all: Vec<_> = self.consumers.iter().flat_map(Consumer::assignment).collect();
            assert_eq!(
                all.iter().collect::<BTreeSet<_>>().len(),
                all.len(),
                "a partition has two owners"
            );
            holds(self)
        });
    }

    pub(super) fn has_shares(&self, share: usize) -> bool {
        self.consumers
            .iter()
            .all(|consumer| consumer.assignment().len() == share)
    }
}

#[test]
fn members_hand_partitions_over_without_a_gap_or_a_repeat() {
    const COUNT: i64 = 2000;
    let cluster = Cluster::shared();
    let topic = cluster.topic(4);
    write(&producer(&cluster), &topic, 4, 0..COUNT);
    for (assignor, revoked) in [(Assignor::Range, 4), (Assignor::CooperativeSticky, 2)] {
        let config = member(&unique("group")).assignors([assignor]);
        let mut members = Members {
            consumers: vec![subscribed(&cluster, &topic, config.clone())],
            next: BTreeMap::new(),
            revocations: 0,
        };
        members.poll_until("a record", |members| !members.next.is_empty());
        members.consumers.push(subscribed(&cluster, &topic, config));
        members.poll_until("two partitions each", |members| members.has_shares(2));
        assert_eq!(members.revocations, revoked, "{assignor:?}");
        let mut first = members.consumers.remove(0);
        first.commit().expect("a member");
        first.close(PATIENCE).expect("closed");
        members.poll_until("all partitions", |members| members.has_shares(4));
        let last = &mut members.consumers[0];
        while members.next.values().sum::<i64>() < 4 * COUNT {
            let record = last.recv_timeout(PATIENCE).expect("no failure").expect("a record");
            let next = members.next.entry(record.partition()).or_default();
            assert_eq!(record.offset(), std::mem::replace(next, *next + 1));
        }
    }
}

#[test]
fn a_static_member_comes_back_without_a_rebalance() {
    let cluster = Cluster::shared();
    let (topic, config) = (cluster.topic(1), member(&unique("group")).instance_id("one"));
    write(&producer(&cluster), &topic, 1, 0..2);
    let generations = [0, 1].map(|expected| {
        let mut consumer = subscribed(&cluster, &topic, config.clone());
        assert_eq!(next(&mut consumer), expected);
        consumer.commit().expect("a member");
        let generation = consumer.group_metadata().expect("a member").generation;
        consumer.close(PATIENCE).expect("closed");
        generation
    });
    assert_eq!(generations[0], generations[1]);
}

#[test]
fn aborted_and_open_transactions_are_not_read() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(1);
    let config = ProducerConfig::default().transactional_id(unique("id"));
    let producer = Producer::new(&cluster.config(), config).expect("a producer");
    let mut consumer = subscribed(
        &cluster,
        &topic,
        ConsumerConfig::new().isolation(Isolation::ReadCommitted),
    );
    for (numbers, commits) in [(0..3, false), (3..4, true), (4..6, false), (6..7, true)] {
        producer.begin().expect("begun");
        write(&producer, &topic, 1, numbers.clone());
        assert!(consumer.recv_timeout(MOMENT).expect("no failure").is_none());
        if commits {
            producer.commit().expect("committed");
            assert_eq!(next(&mut consumer), numbers.start);
        } else {
            producer.abort().expect("aborted");
        }
    }
}

#[test]
fn a_member_reads_everything_once_while_each_broker_is_killed() {
    let mut cluster = Cluster::start(3, &[]);
    let (topic, producer) = (cluster.topic(3), producer(&cluster));
    let config = member("group")
        .session_timeout(2 * PATIENCE)
        .stall_timeout(2 * PATIENCE);
    let mut consumer = subscribed(&cluster, &topic, config);
    let mut read = [0; 3];
    for round in 0..4 {
        // One of the brokers is the coordinator.
        let victim = (round > 0).then_some(round as i32);
        victim.inspect(|node| cluster.kill(*node));
        write(&producer, &topic, 3, 100 * round..100 * (round + 1));
        for _ in 0..300 {
            let record = consumer.recv_timeout(PATIENCE).expect("no failure").expect("a record");
            let next = &mut read[record.partition() as usize];
            assert_eq!(number(record.value()), std::mem::replace(next, *next + 1));
        }
        consumer.commit().expect("a member");
        if let Some(node) = victim.filter(|node| *node < 3) {
            cluster.restart(node);
            let admin = cluster.admin();
            eventually("all replicas are in sync", || {
                [&topic[..], "__consumer_offsets"].iter().all(|name| {
                    let found = admin.describe_topic(name);
                    found.is_ok_and(|found| found.partitions.iter().all(|p| p.in_sync_replicas.len() == 3))
                })
            });
        }
    }
}

#[test]
#[cfg(feature = "tokio")]
fn a_cancelled_recv_loses_nothing() {
    use futures_lite::future;
    let cluster = Cluster::shared();
    let (topic, producer) = (cluster.topic(1), producer(&cluster));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    let config = (cluster.config(), member(&unique("group")));
    let reading = runtime.spawn(async move {
        let mut consumer =
            Consumer::<millrace_client::Raw, _>::with_runtime(&config.0, config.1, millrace_client::Tokio)
                .expect("a consumer");
        consumer.subscribe([topic.as_str()]).expect("a topic");
        for expected in 0..50 {
            producer
                .send(Record::new(&topic, &i64::to_be_bytes(expected)))
                .expect("room");
            let read = loop {
                if let Some(record) = future::poll_once(consumer.recv()).await {
                    break number(record.expect("a record").value());
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            };
            assert_eq!(read, expected);
        }
        consumer.commit().await.expect("a member");
        consumer.close(PATIENCE).await.expect("closed");
    });
    runtime
        .block_on(async { tokio::time::timeout(PATIENCE, reading).await })
        .expect("in time")
        .expect("no panic");
}
