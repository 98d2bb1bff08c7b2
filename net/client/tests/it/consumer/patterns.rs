//! Patterns that the consumer resolves itself: in classic groups, and without a group.

use std::{collections::BTreeSet, time::Duration};

use millrace_client::{
    Consumer, Error,
    admin::NewTopic,
    consumer::{Assignor, ConsumerConfig, Seek},
};
use millrace_wire::kafka::apis::Api;

use super::{
    brokers::{member, next, producer, write},
    script::{Log, SECOND, Script},
};
use crate::broker::{Cluster, eventually, unique};

const MOMENT: Duration = Duration::from_millis(10);

fn matching(cluster: &Cluster, pattern: &str, config: ConsumerConfig) -> Consumer {
    let client = cluster.config().metadata_max_age(20 * MOMENT);
    let mut consumer = Consumer::new(&client, config).expect("a consumer");
    consumer.subscribe_pattern(pattern).expect("a pattern");
    consumer
}

/// The topics of the assignment, after a poll that must find no record.
fn topics(consumer: &mut Consumer) -> BTreeSet<String> {
    assert!(consumer.recv_timeout(MOMENT).expect("no failure").is_none());
    consumer.assignment().iter().map(|key| key.topic.to_string()).collect()
}

#[test]
fn only_whole_names_match_and_an_invalid_pattern_changes_nothing() {
    for (pattern, is_match) in [
        ("t", true),
        ("x|t", true),
        ("(?i)T.*", true),
        ("t.", false),
        ("x?", false),
    ] {
        let mut script = Script::new(1, ConsumerConfig::new().group("g"));
        script.consumer.subscribe_pattern(pattern).expect("a pattern");
        for invalid in ["(", "x)|(y", ""] {
            let refused = script.consumer.subscribe_pattern(invalid);
            assert!(matches!(refused, Err(Error::Config { setting: "pattern", .. })));
        }
        assert_eq!(script.story().len(), if is_match { 2 } else { 0 }, "{pattern}");
    }
}

#[test]
fn a_topic_that_appears_is_read_from_its_start_and_one_that_goes_is_no_error() {
    let mut script = Script::new(0, ConsumerConfig::new().group("g").start_at(Seek::End));
    script.consumer.subscribe_pattern("t.*").expect("a pattern");
    assert!(script.poll(200 * SECOND).is_none());
    assert!(script.count(Api::Metadata) <= 3);
    script.logs.push(Log::new());
    script.logs[0].write(2);
    assert!(script.poll(99 * SECOND).is_none());
    assert_eq!(script.story(), ["assigned [0]", "t-0 at 0: Seek", "t-0 [0, 1]"]);
    script.logs.clear();
    assert_eq!(script.story(), ["revoked [0]"]);
    assert!(script.poll(60 * SECOND).is_none() && script.group.member.is_none());
}

#[test]
fn a_cluster_that_cannot_be_listed_is_reported_and_tried_again() {
    let mut script = Script::new(1, ConsumerConfig::new());
    script.is_down = true;
    script.consumer.subscribe_pattern("t").expect("a pattern");
    for _ in 0..2 {
        let error = script.next();
        assert!(error.contains("timed out: cannot connect"), "{error}");
    }
    script.is_down = false;
    assert_eq!(script.next(), "t-0 at 0: Seek");
}

#[test]
fn a_pattern_follows_the_topics_that_match_it_until_it_is_replaced() {
    let cluster = Cluster::shared();
    let (admin, producer) = (cluster.admin(), producer(&cluster));
    let grouped = |assignor| member(&unique("group")).assignors([assignor]).auto_commit(SECOND);
    for config in [
        grouped(Assignor::Range),
        grouped(Assignor::CooperativeSticky),
        ConsumerConfig::new(),
    ] {
        let prefix = unique("match");
        let name = |suffix: &str| format!("{prefix}-{suffix}");
        let create = |suffix, number| {
            let topic = NewTopic::new(&name(suffix), 1).replicas(1);
            admin.create_topic(&topic).expect("created");
            write(&producer, &name(suffix), 1, number..number + 1);
        };
        create("a", 1);
        create("ab", 2);
        // Internal topics never match.
        let mut consumer = matching(&cluster, &format!("{prefix}-.|__.*"), config);
        assert_eq!(next(&mut consumer), 1);
        create("b", 3);
        assert_eq!(next(&mut consumer), 3);
        admin.delete_topic(&name("a")).expect("deleted");
        eventually("only b is left", || topics(&mut consumer) == [name("b")].into());
        consumer.subscribe([name("ab")]).expect("a topic");
        assert_eq!(next(&mut consumer), 2);
        create("c", 4);
        assert!(consumer.recv_timeout(60 * MOMENT).expect("no failure").is_none());
        assert_eq!(topics(&mut consumer), [name("ab")].into());
    }
}
