//! A member that loses its partitions says so: with an error, a log line and a counter.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    sync::LazyLock,
    time::Duration,
};

use millrace_client::{
    Consumer, ConsumerConfig, Error, Handling, Producer, ProducerConfig,
    consumer::{ConsumeError, GroupProtocol},
    producer::Record,
};
use tempfile::TempPath;

use crate::broker::{Cluster, PATIENCE, QUICK_GROUPS, eventually, unique};

/// The warnings of all tests in this process, since background threads know only the global subscriber.
static LOG: LazyLock<TempPath> = LazyLock::new(|| {
    let file = tempfile::NamedTempFile::new_in(env!("CARGO_TARGET_TMPDIR"));
    let (file, path): (File, _) = file.expect("a file").into_parts();
    let subscriber = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN);
    subscriber.with_writer(file).init();
    path
});

fn is_logged(error: &Error) -> bool {
    fs::read_to_string(&*LOG).expect("the log").contains(&error.to_string())
}

fn member(cluster: &Cluster, settings: ConsumerConfig) -> Consumer {
    LazyLock::force(&LOG);
    let topic = cluster.topic(1);
    let producer: Producer = Producer::new(&cluster.config(), ProducerConfig::new()).expect("it starts");
    (0..3).for_each(|_| drop(producer.send(Record::new(&topic, "x")).expect("taken")));
    producer.close(PATIENCE).expect("written");
    let mut consumer = Consumer::new(&cluster.config(), settings.group(unique("losses"))).expect("it starts");
    consumer.subscribe([&topic]).expect("a valid name");
    assert_eq!(consumer.recv().expect("a record").offset(), 0);
    consumer
}

#[test]
fn an_exceeded_poll_interval_is_reported() {
    let cluster = Cluster::start(1, QUICK_GROUPS);
    for protocol in [GroupProtocol::Classic, GroupProtocol::Consumer] {
        let settings = ConsumerConfig::new().protocol(protocol);
        let mut consumer = member(&cluster, settings.max_poll_interval(Duration::from_secs(3)));
        let metrics = consumer.metrics();
        let read = |name: &str| BTreeMap::from_iter(metrics.read())[&*format!("millrace_consumer_{name}")];
        assert_eq!(read("assigned_partitions"), 1);
        eventually("the rest is fetched", || read("lag_records") == 2);
        eventually("the member has left", || read("exceeded_poll_intervals_total") == 1);
        let error = consumer.recv().expect_err("the partition is lost");
        assert!(
            matches!(error, Error::Consume(ConsumeError::PollIntervalExceeded { .. })),
            "{error}"
        );
        assert!(is_logged(&error) && error.handling() == Handling::GoOn);
        assert_eq!(consumer.recv().expect("it has joined again").offset(), 0);
        assert_eq!(read("lost_memberships_total"), 1);
        consumer.close(PATIENCE).expect("closed");
        eventually("the client has ended", || metrics.read().is_empty());
    }
}

#[test]
fn a_session_that_has_ended_is_reported() {
    let mut cluster = Cluster::start(1, &[("group.min.session.timeout.ms", "1000")]);
    let settings = ConsumerConfig::new().session_timeout(Duration::from_secs(3));
    let mut consumer = member(&cluster, settings.heartbeat_interval(Duration::from_millis(200)));
    cluster.kill(1);
    eventually("the session has ended", || consumer.stats().lost_memberships == 1);
    let error = consumer.try_recv().expect_err("the partition is lost");
    assert!(
        matches!(error, Error::Consume(ConsumeError::MembershipLost { .. })),
        "{error}"
    );
    assert!(is_logged(&error) && error.handling() == Handling::GoOn);
    assert_eq!(consumer.stats().exceeded_poll_intervals, 0);
}
