//! Async clients whose application never yields, or whose runtime is gone.

use std::time::{Duration, Instant};

use millrace_client::{
    AsyncRuntime, Consumer, ConsumerConfig, Producer, ProducerConfig, Raw, admin::OffsetSpec, consumer::Event,
    producer::Record,
};

use crate::broker::{Cluster, PATIENCE, eventually, unique};

/// Each `eventually` blocks the only thread of the runtime, as a long computation does.
async fn records_are_sent_and_time_out<R: AsyncRuntime + Copy>(runtime: R) {
    let mut cluster = Cluster::start(1, &[]);
    let (topic, admin) = (cluster.topic(1), cluster.admin());
    let config = cluster.config().request_timeout(Duration::from_secs(2));
    let settings = ProducerConfig::new().delivery_timeout(Duration::from_secs(5));
    let producer = Producer::<Raw, R>::with_runtime(&config, settings, runtime).expect("it starts");
    producer.partitions(&topic).await.expect("the topic exists");
    for _ in 0..100 {
        producer.try_send(Record::new(&topic, "x")).expect("taken");
    }
    eventually("all records are in the log", || {
        admin.list_offsets(&topic, OffsetSpec::Latest).expect("offsets") == [100]
    });
    cluster.kill(1);
    let delivery = producer.try_send(Record::new(&topic, "x")).expect("taken");
    eventually("the record times out", || {
        delivery.result().is_some_and(|it| it.is_err())
    });
}

async fn a_member_keeps_its_partitions<R: AsyncRuntime + Copy>(runtime: R) {
    let cluster = Cluster::start(1, &[("group.min.session.timeout.ms", "1000")]);
    let (topic, session) = (cluster.topic(1), Duration::from_secs(3));
    let settings = ConsumerConfig::new().group(unique("busy")).session_timeout(session);
    let settings = settings.heartbeat_interval(session / 10);
    let mut consumer = Consumer::<Raw, R>::with_runtime(&cluster.config(), settings, runtime).expect("it starts");
    consumer.subscribe([&*topic]).expect("a valid name");
    while !matches!(consumer.poll(PATIENCE).await, Ok(Some(Event::Moved { .. }))) {}
    let start = Instant::now();
    eventually("a session has passed", || start.elapsed() > session * 3 / 2);
    consumer.commit().await.expect("it is still a member");
}

#[cfg(feature = "glommio")]
mod on_glommio {
    use millrace_client::Glommio;

    use crate::on_glommio::run;

    #[test]
    fn records_are_sent_and_time_out() {
        run(super::records_are_sent_and_time_out(Glommio));
    }

    #[test]
    fn a_member_keeps_its_partitions() {
        run(super::a_member_keeps_its_partitions(Glommio));
    }
}

#[cfg(feature = "tokio")]
mod on_tokio {
    use millrace_client::{Admin, Error, Tokio};
    use tokio::runtime::{Builder, Runtime};

    use super::*;

    fn runtime() -> Runtime {
        Builder::new_current_thread().enable_all().build().expect("a runtime")
    }

    #[test]
    fn records_are_sent_and_time_out() {
        runtime().block_on(super::records_are_sent_and_time_out(Tokio));
    }

    #[test]
    fn a_member_keeps_its_partitions() {
        runtime().block_on(super::a_member_keeps_its_partitions(Tokio));
    }

    #[test]
    fn other_tasks_run_between_sends_and_between_fetched_records() {
        let cluster = Cluster::shared();
        let (topic, config) = (cluster.topic(1), cluster.config());
        runtime().block_on(async {
            let settings = ProducerConfig::new().linger(PATIENCE / 2);
            let producer = Producer::<Raw, _>::with_runtime(&config, settings, Tokio).expect("it starts");
            producer.partitions(&topic).await.expect("the topic exists");
            let other = tokio::spawn(async {});
            for _ in 0..500 {
                producer.send(Record::new(&topic, "x")).await.expect("taken");
            }
            assert!(other.is_finished());
            producer.flush().await.expect("written as one batch");

            let settings = ConsumerConfig::new();
            let mut consumer = Consumer::<Raw, _>::with_runtime(&config, settings, Tokio).expect("it starts");
            consumer.subscribe([&*topic]).expect("a valid name");
            consumer.recv().await.expect("the first record");
            let other = tokio::spawn(async {});
            for _ in 1..500 {
                consumer.recv().await.expect("a record");
            }
            assert!(other.is_finished());
        });
    }

    #[test]
    fn a_runtime_that_is_gone_fails_new_work_and_loses_no_record() {
        let cluster = Cluster::shared();
        let (topic, config) = (cluster.topic(1), cluster.config());
        let (producer, mut consumer, admin) = runtime().block_on(async {
            let settings = ProducerConfig::new().linger(PATIENCE / 2);
            let producer = Producer::<Raw, _>::with_runtime(&config, settings, Tokio).expect("it starts");
            producer.send(Record::new(&topic, "taken before")).await.expect("taken");
            let consumer = Consumer::<Raw, _>::with_runtime(&config, ConsumerConfig::new(), Tokio).expect("it starts");
            (
                producer,
                consumer,
                Admin::with_runtime(&config, Tokio).expect("it starts"),
            )
        });
        let is_refusal = |error: Error| matches!(error, Error::Runtime { .. });
        runtime().block_on(async {
            assert!(producer.send(Record::new(&topic, "late")).await.is_err_and(is_refusal));
            assert!(producer.try_send(Record::new(&topic, "late")).is_err_and(is_refusal));
            assert!(consumer.recv().await.is_err_and(is_refusal));
            assert!(admin.list_topics().await.is_err_and(is_refusal));
            producer.flush_timeout(PATIENCE).await.expect("written");
        });
        let ends = cluster.admin().list_offsets(&topic, OffsetSpec::Latest);
        assert_eq!(ends.expect("offsets"), [1]);
    }
}
