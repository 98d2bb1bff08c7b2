//! Committed offsets and lag, against real brokers.

use std::{collections::BTreeMap, time::Duration};

use millrace_client::{
    Consumer, Error, Producer, ProducerConfig, Raw,
    consumer::{Isolation, Lag, Offsets, Position, Seek, TopicPartition},
    producer::Record,
};

use super::brokers::{member, next, producer, subscribed, write};
use crate::broker::{Cluster, PATIENCE, eventually, unique};

/// The offset, the end and the lag of each partition, in order.
fn numbers(lags: Result<BTreeMap<TopicPartition, Lag>, Error>) -> Vec<(i64, i64, u64)> {
    let lags = lags.expect("the leaders respond").into_values();
    lags.map(|lag| (lag.offset, lag.end, lag.offsets())).collect()
}

fn offsets(offsets: Result<Offsets, Error>) -> Vec<(i32, i64)> {
    let offsets = offsets.expect("the coordinator responds").into_iter();
    offsets
        .map(|(key, position)| (key.partition, position.offset))
        .collect()
}

#[test]
fn the_lag_covers_paused_and_idle_partitions_and_the_groups_lag_follows_its_commits() {
    let cluster = Cluster::shared();
    let (topic, group, admin, producer) = (cluster.topic(3), unique("group"), cluster.admin(), producer(&cluster));
    let key = |partition| TopicPartition::new(&*topic, partition);
    assert_eq!(offsets(admin.committed_offsets(&group)), []);
    assert_eq!(numbers(admin.group_lag(&group, Isolation::ReadUncommitted)), []);
    write(&producer, &topic, 2, 0..3);
    let mut consumer: Consumer = Consumer::new(&cluster.config(), member(&group)).expect("a consumer");
    assert_eq!(numbers(consumer.lag()), []);
    let missing = TopicPartition::new(unique("missing"), 0);
    let all = [key(0), key(1), key(2), missing];
    consumer
        .assign(all.clone().map(|key| (key, Seek::Start)))
        .expect("partitions");
    consumer.pause(&key(1)).expect("assigned");
    assert_eq!(numbers(consumer.lag()), [(0, 3, 3), (0, 3, 3), (0, 0, 0)]);
    consumer
        .assign([0, 1, 2].map(|index| (key(index), Seek::Start)))
        .expect("partitions");
    assert_eq!([next(&mut consumer), next(&mut consumer)], [0, 1]);
    write(&producer, &topic, 2, 3..5);
    assert_eq!(numbers(consumer.lag()), [(2, 5, 3), (0, 5, 5), (0, 0, 0)]);

    assert_eq!(offsets(consumer.committed(all.clone())), []);
    let commit = [(key(0), Position::new(2)), (key(1), Position::new(9))];
    consumer.commit_offsets(commit.into()).expect("committed");
    assert_eq!(offsets(consumer.committed(all)), [(0, 2), (1, 9)]);
    assert_eq!(offsets(consumer.committed([key(1)])), [(1, 9)]);
    assert_eq!(offsets(consumer.committed([])), []);
    assert_eq!(offsets(admin.committed_offsets(&group)), [(0, 2), (1, 9)]);
    assert_eq!(
        numbers(admin.group_lag(&group, Isolation::ReadUncommitted)),
        [(2, 5, 3), (9, 5, 0)]
    );
}

#[test]
fn with_read_committed_an_open_transaction_is_no_lag_and_an_aborted_one_is_passed() {
    let cluster = Cluster::shared();
    let (topic, group, admin) = (cluster.topic(1), unique("group"), cluster.admin());
    write(&producer(&cluster), &topic, 1, 0..1);
    let config = ProducerConfig::new().transactional_id(unique("id"));
    let writer = Producer::<Raw>::new(&cluster.config(), config).expect("a producer");
    writer.begin().expect("begun");
    writer.send(Record::new(&topic, "aborted")).expect("room");
    writer.flush().expect("written");
    let mut consumer = subscribed(&cluster, &topic, member(&group).isolation(Isolation::ReadCommitted));
    assert_eq!(next(&mut consumer), 0);
    consumer.commit().expect("a member");
    assert_eq!(numbers(consumer.lag()), [(1, 1, 0)]);
    assert_eq!(numbers(admin.group_lag(&group, Isolation::ReadCommitted)), [(1, 1, 0)]);
    assert_eq!(
        numbers(admin.group_lag(&group, Isolation::ReadUncommitted)),
        [(1, 2, 1)]
    );
    writer.abort().expect("aborted");
    eventually("the record and its marker are passed", || {
        assert!(
            consumer
                .recv_timeout(Duration::from_millis(10))
                .expect("no failure")
                .is_none()
        );
        numbers(consumer.lag()) == [(3, 3, 0)]
    });
}

#[test]
fn the_lag_is_read_from_each_leader_and_from_the_successors_of_a_killed_one() {
    let mut cluster = Cluster::start(3, &[("offsets.topic.num.partitions", "1")]);
    let (topic, group, admin) = (cluster.topic(3), unique("group"), cluster.admin());
    write(&producer(&cluster), &topic, 3, 0..2);
    let config = cluster.config().request_timeout(PATIENCE);
    let mut consumer: Consumer = Consumer::new(&config, member(&group)).expect("a consumer");
    let keys = [0, 1, 2].map(|partition| TopicPartition::new(&*topic, partition));
    consumer
        .assign(keys.map(|key| (key, Seek::Offset(1))))
        .expect("partitions");
    consumer.commit().expect("committed");
    for victim in [None, Some(cluster.leader("__consumer_offsets", 0))] {
        victim.inspect(|node| cluster.kill(*node));
        assert_eq!(
            numbers(admin.group_lag(&group, Isolation::ReadUncommitted)),
            [(1, 2, 1); 3]
        );
        assert_eq!(numbers(consumer.lag()), [(1, 2, 1); 3]);
    }
}

#[test]
#[cfg(feature = "tokio")]
fn the_calls_can_be_spawned_and_committed_needs_a_group() {
    use millrace_client::consumer::ConsumerConfig;

    let cluster = Cluster::shared();
    let (topic, config) = (cluster.topic(1), cluster.config());
    write(&producer(&cluster), &topic, 1, 0..2);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    let task = runtime.spawn(async move {
        let consumer = Consumer::<Raw, _>::with_runtime(&config, ConsumerConfig::new(), millrace_client::Tokio);
        let mut consumer = consumer.expect("a consumer");
        consumer.subscribe([&*topic]).expect("a topic");
        assert_eq!(numbers(consumer.lag().await), [(0, 2, 2)]);
        let refused = consumer.committed(consumer.assignment()).await;
        assert!(matches!(refused, Err(Error::Config { setting: "group", .. })));
    });
    runtime.block_on(task).expect("no panic");
}
