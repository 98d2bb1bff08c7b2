//! The consumer protocol (KIP-848) against real brokers.

use std::{collections::BTreeSet, time::Duration};

use millrace_client::{
    Consumer, Error, Producer, ProducerConfig, ResponseError,
    admin::NewTopic,
    consumer::{Assignor, ConsumerConfig, Event, GroupProtocol, Isolation},
    exactly_once::{Outcome, Pipeline},
    producer::Record,
};

use super::brokers::{Members, member, next, number, producer, subscribed, write};
use crate::broker::{Cluster, PATIENCE, eventually, unique};

fn incremental(group: &str) -> ConsumerConfig {
    member(group).protocol(GroupProtocol::Consumer)
}

fn refusal(consumer: &mut Consumer) -> Option<ResponseError> {
    consumer.recv_timeout(PATIENCE).expect_err("a refusal").code()
}

#[test]
fn only_the_partitions_that_move_are_revoked_also_while_the_group_migrates() {
    const COUNT: i64 = 2000;
    let cluster = Cluster::shared();
    let topic = cluster.topic(4);
    write(&producer(&cluster), &topic, 4, 0..COUNT);
    for begins_classic in [false, true] {
        let group = unique("group");
        let first = match begins_classic {
            true => member(&group).assignors([Assignor::CooperativeSticky]),
            false => incremental(&group).rack("a"),
        };
        let mut members = Members::default();
        members.consumers.push(subscribed(&cluster, &topic, first));
        members.poll_until("a record", |members| !members.next.is_empty());
        members
            .consumers
            .push(subscribed(&cluster, &topic, incremental(&group)));
        members.poll_until("two partitions each", |members| members.has_shares(2));
        assert_eq!(members.revocations, 2);
        let mut first = members.consumers.remove(0);
        first.commit().expect("a member");
        first.close(PATIENCE).expect("closed");
        while members.next.values().sum::<i64>() < 4 * COUNT {
            let record = members.consumers[0]
                .recv_timeout(PATIENCE)
                .expect("no failure")
                .expect("a record");
            let next = members.next.entry(record.partition()).or_default();
            assert_eq!(record.offset(), std::mem::replace(next, *next + 1));
        }
    }
}

#[test]
fn a_static_member_keeps_its_place_and_a_rival_is_refused() {
    let cluster = Cluster::shared();
    let config = incremental(&unique("group"))
        .instance_id("one")
        .server_assignor("range");
    let topic = cluster.topic(1);
    write(&producer(&cluster), &topic, 1, 0..2);
    let epochs = [0, 1].map(|expected| {
        let mut consumer = subscribed(&cluster, &topic, config.clone());
        assert_eq!(next(&mut consumer), expected);
        let mut rival = subscribed(&cluster, &topic, config.clone());
        assert_eq!(refusal(&mut rival), Some(ResponseError::UnreleasedInstanceId));
        rival.close(PATIENCE).expect("closed");
        consumer.commit().expect("a member");
        let epoch = consumer.group_metadata().expect("a member").generation;
        consumer.close(PATIENCE).expect("closed");
        epoch
    });
    assert_eq!(epochs[0], epochs[1]);
}

#[test]
fn a_pattern_follows_the_topics_that_match_it() {
    let cluster = Cluster::shared();
    let (prefix, admin, producer) = (unique("match"), cluster.admin(), producer(&cluster));
    let create = |name: &str, number| {
        admin
            .create_topic(&NewTopic::new(name, 1).replicas(1))
            .expect("created");
        write(&producer, name, 1, number..number + 1);
    };
    create(&format!("{prefix}-a"), 1);
    create(&format!("{prefix}-ab"), 2);
    let mut consumer = Consumer::new(&cluster.config(), incremental(&unique("group"))).expect("a consumer");
    consumer.subscribe_pattern(&format!("{prefix}-.")).expect("a pattern");
    assert_eq!(next(&mut consumer), 1);
    create(&format!("{prefix}-b"), 3);
    assert_eq!(next(&mut consumer), 3);
    admin.delete_topic(&format!("{prefix}-a")).expect("deleted");
    eventually("its partition is revoked", || {
        let event = consumer.poll(Duration::from_millis(10)).expect("no failure");
        matches!(event, Some(Event::Revoked(keys)) if keys[0].topic == format!("{prefix}-a"))
    });
    consumer.subscribe([format!("{prefix}-ab")]).expect("a topic");
    assert_eq!(next(&mut consumer), 2);
    assert_eq!(consumer.assignment().len(), 1);
}

#[test]
fn an_unknown_assignor_and_an_invalid_pattern_are_reported() {
    let cluster = Cluster::shared();
    let mut consumer = subscribed(
        &cluster,
        &cluster.topic(1),
        incremental(&unique("group")).server_assignor("fair"),
    );
    assert_eq!(refusal(&mut consumer), Some(ResponseError::UnsupportedAssignor));
    let mut consumer = Consumer::new(&cluster.config(), incremental(&unique("group"))).expect("a consumer");
    consumer.subscribe_pattern("(").expect("only the coordinator reads it");
    assert_eq!(refusal(&mut consumer), Some(ResponseError::InvalidRegularExpression));
}

#[test]
fn settings_of_the_consumer_protocol_need_it() {
    let config = millrace_client::Config::new("127.0.0.1:1");
    let network = || millrace_client::network::Network::new(&config, std::time::Instant::now(), 0).expect("settings");
    let machine = |settings| millrace_client::machines::ConsumerMachine::new(network(), settings);
    let refused = [
        machine(member("g").server_assignor("range")).err(),
        machine(ConsumerConfig::new().protocol(GroupProtocol::Consumer)).err(),
    ];
    let settings = refused.map(|error| match error {
        Some(Error::Config { setting, .. }) => setting,
        other => panic!("{other:?}"),
    });
    assert_eq!(settings, ["server_assignor", "protocol"]);
}

#[test]
fn pipelines_copy_each_record_once_through_a_rebalance() {
    let cluster = Cluster::shared();
    let (input, output, group, feed) = (cluster.topic(2), cluster.topic(1), unique("group"), producer(&cluster));
    let start = || {
        let consumer = subscribed(
            &cluster,
            &input,
            incremental(&group).isolation(Isolation::ReadCommitted),
        );
        let producer = Producer::new(&cluster.config(), ProducerConfig::new().transactional_id(unique("id")));
        Pipeline::<_, millrace_client::Raw>::new(consumer, producer.expect("a producer")).expect("a pipeline")
    };
    let (mut pipelines, mut copied, mut fed) = (vec![start()], [0, 0], 0);
    eventually("both have copied records, and none is left", || {
        if copied[1] == 0 && copied[0] == 2 * fed {
            write(&feed, &input, 2, fed..fed + 1);
            fed += 1;
        }
        if copied[0] > 0 && pipelines.len() == 1 {
            pipelines.push(start());
        }
        for (pipeline, copied) in pipelines.iter_mut().zip(&mut copied) {
            let outcome = pipeline.process(Duration::from_millis(10), |records, producer| {
                while let Some(record) = records.next_record() {
                    let record = record?;
                    let copy = 2 * number(record.value()) + i64::from(record.partition());
                    producer.send(Record::new(&output, &copy.to_be_bytes()))?;
                }
                Ok(())
            });
            if let Outcome::Committed { records } = outcome.expect("no failure") {
                *copied += records as i64;
            }
        }
        copied[1] > 0 && copied[0] + copied[1] >= 2 * fed
    });
    assert_eq!(copied[0] + copied[1], 2 * fed);
    let mut reader = subscribed(
        &cluster,
        &output,
        ConsumerConfig::new().isolation(Isolation::ReadCommitted),
    );
    let copies: BTreeSet<_> = (0..2 * fed).map(|_| next(&mut reader)).collect();
    assert!(copies.into_iter().eq(0..2 * fed));
}
