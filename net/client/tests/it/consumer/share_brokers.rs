//! The share consumer against real brokers.

use std::{collections::BTreeSet, thread, time::Duration};

use millrace_client::{
    Consumer, ConsumerConfig, Error, Producer, ProducerConfig, ShareConfig, ShareConsumer, Value,
    consumer::{ConsumeError, GroupProtocol},
    producer::Record,
    share::Lease,
};

use super::brokers::{next, number, producer, write};
use crate::broker::{Cluster, PATIENCE, QUICK_GROUPS, eventually, unique};

/// A group that starts at the start of its topics.
fn group(cluster: &Cluster, settings: &[(&str, Option<&str>)]) -> String {
    let (group, admin) = (unique("group"), cluster.admin());
    let all = [&[("share.auto.offset.reset", Some("earliest"))], settings].concat();
    admin.set_group_settings(&group, &all).expect("settings");
    group
}

fn worker(cluster: &Cluster, topic: &str, config: ShareConfig) -> ShareConsumer {
    let config = config.fetch_wait(Duration::from_millis(100));
    let mut worker = ShareConsumer::new(&cluster.config(), config).expect("a consumer");
    worker.subscribe([topic]).expect("a topic");
    worker
}

fn take(worker: &mut ShareConsumer) -> (i64, Lease) {
    let (record, lease) = worker.recv_timeout(PATIENCE).expect("no failure").expect("a record");
    (number(record.value()), lease)
}

#[test]
fn a_record_comes_again_unless_it_is_accepted_or_rejected() {
    let cluster = Cluster::shared();
    let (topic, group, producer) = (cluster.topic(1), group(&cluster, &[]), producer(&cluster));
    write(&producer, &topic, 1, 0..4);
    let mut first = worker(&cluster, &topic, ShareConfig::new(&*group));
    let leases = [0, 1, 2, 3].map(|expected| {
        let (number, lease) = take(&mut first);
        assert_eq!((number, lease.delivery_count()), (expected, 1));
        lease
    });
    let [accepted, released, rejected, dropped] = leases;
    thread::spawn(move || (accepted.accept(), released.release(), rejected.reject(), drop(dropped)));
    // Nothing but the verdicts makes the consumer send them.
    eventually("they are confirmed", || {
        let stats = first.stats();
        (stats.accepted, stats.released, stats.rejected) == (1, 2, 1)
    });
    let (again, kept) = take(&mut first);
    assert_eq!((again, kept.delivery_count()), (1, 2));
    first.close(PATIENCE).expect("closed");
    assert!(kept.is_lost());

    let mut second = worker(&cluster, &topic, ShareConfig::new(&*group));
    write(&producer, &topic, 1, 4..5);
    let mut left = [(); 3]
        .map(|()| take(&mut second))
        .map(|(number, lease)| (number, lease.accept()));
    left.sort_unstable();
    assert_eq!(left.map(|(number, ())| number), [1, 3, 4]);
    second.flush().expect("confirmed");
    assert_eq!(second.stats().accepted, 3);
}

#[test]
fn workers_share_the_records_and_pass_over_markers() {
    const COUNT: i64 = 1500;
    let cluster = Cluster::shared();
    let (topic, group) = (cluster.topic(2), group(&cluster, &[]));
    let producer = Producer::new(&cluster.config(), ProducerConfig::new().transactional_id(unique("id")));
    let producer = producer.expect("a producer");
    for start in (0..COUNT).step_by(500) {
        producer.begin().expect("begun");
        write(&producer, &topic, 2, start..start + 500);
        producer.commit().expect("committed");
    }
    let mut workers = [(); 3].map(|()| worker(&cluster, &topic, ShareConfig::new(&*group).max_records(170)));
    let mut done = BTreeSet::new();
    eventually("all are done", || {
        for worker in &mut workers {
            let Some(mut batch) = worker.recv_batch(Duration::ZERO).expect("no failure") else {
                continue;
            };
            while let Some(next) = batch.next_record() {
                let (record, lease) = next.expect("a record");
                assert!(
                    done.insert((record.partition(), number(record.value()))),
                    "{record:?} twice"
                );
                lease.accept();
            }
            worker.flush().expect("confirmed");
        }
        done.len() as i64 == 2 * COUNT
    });
    assert_eq!(
        workers.iter().map(|worker| worker.stats().accepted).sum::<u64>(),
        done.len() as u64
    );
}

#[test]
fn a_verdict_after_the_lock_has_ended_fails() {
    let cluster = Cluster::shared();
    let (topic, group) = (
        cluster.topic(1),
        group(&cluster, &[("share.record.lock.duration.ms", Some("1000"))]),
    );
    write(&producer(&cluster), &topic, 1, 0..2);
    let mut slow = worker(&cluster, &topic, ShareConfig::new(&*group).max_records(1));
    let (_, late) = take(&mut slow);
    assert_eq!(late.lock_duration(), Duration::from_secs(1));
    let mut other = worker(&cluster, &topic, ShareConfig::new(&*group));
    // The second record is held, so that the first stays within the partition's window.
    let mut held = Vec::new();
    let taken_over = loop {
        match take(&mut other) {
            (0, lease) => break lease,
            (_, lease) => held.push(lease),
        }
    };
    assert!(taken_over.delivery_count() > late.delivery_count());
    late.accept();
    let failure = slow.flush().expect_err("another member has it");
    assert!(
        matches!(
            failure,
            Error::Consume(ConsumeError::NotAcknowledged {
                offset: 0,
                last_offset: 0,
                ..
            })
        ),
        "{failure}"
    );
    slow.flush().expect("a failure is given once");
}

#[derive(rkyv::Archive, rkyv::Serialize)]
struct Job {
    payload: [u8; 100],
}

impl Value for Job {
    const NAME: &str = "test.Job";
    const VERSION: u32 = 1;
}

#[test]
fn a_typed_worker_reads_in_place_and_an_invalid_record_becomes_a_dead_letter() {
    let cluster = Cluster::shared();
    let (topic, dead) = (cluster.topic(1), unique("dlq.topic"));
    let dead_topic = millrace_client::admin::NewTopic::new(&dead, 1).replicas(1);
    (cluster
        .admin()
        .create_topic(&dead_topic.setting("errors.deadletterqueue.group.enable", "true")))
    .expect("created");
    let settings = [
        ("share.delivery.count.limit", Some("2")),
        ("errors.deadletterqueue.topic.name", Some(&*dead)),
        ("errors.deadletterqueue.copy.record.enable", Some("true")),
    ];
    let group = group(&cluster, &settings);
    write(&producer(&cluster), &topic, 1, 7..8);
    let jobs = Producer::<Job>::new(&cluster.config(), ProducerConfig::new()).expect("a producer");
    jobs.send(Record::new(&topic, &Job { payload: [9; 100] }))
        .expect("room");
    jobs.flush().expect("written");
    let mut worker = ShareConsumer::<Job>::new(&cluster.config(), ShareConfig::new(group)).expect("a consumer");
    worker.subscribe([&*topic]).expect("a topic");
    let mut seen = [(); 3].map(|()| match worker.recv_timeout(PATIENCE) {
        Ok(Some((record, lease))) => {
            let (job, bytes) = (record.value().expect("a value"), record.value_bytes().expect("a value"));
            assert_eq!((job.payload, job.payload.as_ptr()), ([9; 100], bytes.as_ptr()));
            lease.renew();
            lease.accept();
            Ok(record.offset())
        }
        Err(Error::Consume(error)) => Err(error.skipped_offset()),
        other => panic!("{other:?}"),
    });
    seen.sort_unstable();
    assert_eq!(seen, [Ok(1), Err(Some(0)), Err(Some(0))]);
    worker.close(PATIENCE).expect("closed");
    let mut letters = Consumer::new(&cluster.config(), ConsumerConfig::new()).expect("a consumer");
    letters.subscribe([dead]).expect("a topic");
    assert_eq!(next(&mut letters), 7);
}

#[derive(rkyv::Archive, rkyv::Serialize, Value)]
#[value(name = "test.Task")]
struct OldTask {
    id: u64,
}

#[derive(rkyv::Archive, rkyv::Serialize, Value)]
#[value(name = "test.Task", version = 2)]
struct NewTask {
    id: u64,
    fee: u32,
}

#[test]
fn an_old_worker_leaves_all_records_of_a_newer_type_to_a_new_one() {
    let cluster = Cluster::shared();
    let limit = [("share.delivery.count.limit", Some("2"))];
    let (topic, group) = (cluster.topic(1), group(&cluster, &limit));
    let tasks = Producer::<NewTask>::new(&cluster.config(), ProducerConfig::new()).expect("a producer");
    for id in 0..20 {
        tasks.send(Record::new(&topic, &NewTask { id, fee: 0 })).expect("room");
    }
    tasks.flush().expect("written");
    let mut old = ShareConsumer::<OldTask>::new(&cluster.config(), ShareConfig::new(&*group)).expect("a consumer");
    old.subscribe([&*topic]).expect("a topic");
    for _ in 0..3 {
        match old.recv_timeout(PATIENCE).map(|next| next.is_some()) {
            Err(Error::Consume(ConsumeError::OtherLayout(record))) => assert_eq!(record.offset, 0),
            other => panic!("{other:?}"),
        }
    }
    let mut new = ShareConsumer::<NewTask>::new(&cluster.config(), ShareConfig::new(group)).expect("a consumer");
    new.subscribe([&*topic]).expect("a topic");
    let mut ids = [(); 20].map(|()| {
        let (record, lease) = new.recv_timeout(PATIENCE).expect("no failure").expect("a record");
        lease.accept();
        record.value().expect("a value").id.to_native()
    });
    ids.sort_unstable();
    assert!(ids.into_iter().eq(0..20), "{ids:?}");
    old.close(PATIENCE).expect("closed");
}

#[test]
fn a_group_of_another_type_and_a_missing_topic_are_reported() {
    let cluster = Cluster::shared();
    let (topic, group) = (cluster.topic(1), unique("group"));
    write(&producer(&cluster), &topic, 1, 0..1);
    let config = ConsumerConfig::new().group(&*group).protocol(GroupProtocol::Consumer);
    let mut owner = super::brokers::subscribed(&cluster, &topic, config);
    next(&mut owner);
    let refusal = worker(&cluster, &topic, ShareConfig::new(group))
        .recv_timeout(PATIENCE)
        .expect_err("refused");
    assert_eq!(
        refusal.code(),
        Some(millrace_client::ResponseError::GroupIdNotFound),
        "{refusal}"
    );
    let mut lost = worker(&cluster, &unique("missing"), ShareConfig::new(unique("group")));
    assert!(matches!(lost.recv_timeout(PATIENCE), Err(Error::UnknownTopic { .. })));
}

#[test]
fn no_confirmed_record_comes_again_and_none_is_lost_when_the_leader_is_killed() {
    let mut cluster = Cluster::start(
        3,
        &[QUICK_GROUPS, &[("share.coordinator.state.topic.num.partitions", "3")]].concat(),
    );
    let (topic, group, producer) = (cluster.topic(1), group(&cluster, &[]), producer(&cluster));
    write(&producer, &topic, 1, 0..100);
    let mut worker = worker(&cluster, &topic, ShareConfig::new(group).stall_timeout(2 * PATIENCE));
    for expected in 0..50 {
        let (number, lease) = take(&mut worker);
        assert_eq!(number, expected);
        lease.accept();
    }
    worker.flush().expect("confirmed");
    let (_, held) = take(&mut worker);
    cluster.kill(cluster.leader(&topic, 0));
    eventually("the lease is lost", || held.is_lost());
    held.accept();
    worker.flush().expect_err("its lock is gone");
    for expected in 50..100 {
        let (number, lease) = take(&mut worker);
        assert_eq!(number, expected);
        lease.accept();
    }
    worker.close(PATIENCE).expect("closed");
}

/// Takes ten records, with calls that are cancelled unless they are ready at once.
#[cfg(any(feature = "tokio", feature = "glommio"))]
async fn work<R: millrace_client::AsyncRuntime>(runtime: R) {
    let cluster = Cluster::shared();
    let (topic, config) = (cluster.topic(1), ShareConfig::new(group(&cluster, &[])).max_records(3));
    write(&producer(&cluster), &topic, 1, 0..10);
    let mut worker =
        ShareConsumer::<millrace_client::Raw, R>::with_runtime(&cluster.config(), config, runtime).expect("a consumer");
    worker.subscribe([topic]).expect("a topic");
    for expected in 0..10 {
        let (number, lease) = match futures_lite::future::poll_once(worker.recv()).await {
            Some(taken) => taken
                .map(|(record, lease)| (number(record.value()), lease))
                .expect("a record"),
            None => {
                let (record, lease) = worker
                    .recv_timeout(PATIENCE)
                    .await
                    .expect("no failure")
                    .expect("a record");
                (number(record.value()), lease)
            }
        };
        assert_eq!((number, lease.delivery_count()), (expected, 1));
        lease.accept();
    }
    worker.flush().await.expect("confirmed");
    assert_eq!(worker.stats().accepted, 10);
    worker.close(PATIENCE).await.expect("closed");
}

#[test]
#[cfg(feature = "tokio")]
fn a_worker_runs_on_tokio() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    let working = runtime.spawn(async {
        // Its futures can move between threads.
        let cluster = Cluster::shared();
        let config = ShareConfig::new("unused");
        let mut idle =
            ShareConsumer::<millrace_client::Raw, _>::with_runtime(&cluster.config(), config, millrace_client::Tokio);
        let idle = idle.as_mut().expect("a consumer");
        assert!(idle.recv_timeout(Duration::ZERO).await.expect("no failure").is_none());
        idle.flush().await.expect("nothing to confirm");
    });
    runtime.block_on(work(millrace_client::Tokio));
    runtime.block_on(working).expect("no panic");
}

#[test]
#[cfg(feature = "glommio")]
fn a_worker_runs_on_glommio() {
    crate::on_glommio::run(work(millrace_client::Glommio));
}
