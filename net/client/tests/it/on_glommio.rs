//! The consumer on glommio, which shares its thread with the application's tasks.

use std::{
    collections::BTreeSet,
    io::{self, Write},
    panic, thread,
    time::{Duration, Instant},
};

use futures_lite::future;
use millrace_client::{
    Config, Consumer, ConsumerConfig, Glommio, Producer, ProducerConfig, Raw, Transport,
    consumer::{Event, GroupProtocol},
    producer::Record,
};
use tempfile::TempDir;

use crate::broker::{Cluster, PATIENCE, QUICK_GROUPS, unique};

const PARTITIONS: i32 = 4;

/// Runs the work, unless this host allows no executor: the test then counts as skipped.
pub(crate) fn run(work: impl Future<Output = ()>) {
    // glommio panics where io_uring is refused, and fails where it cannot lock enough memory.
    let made = panic::catch_unwind(|| glommio::LocalExecutorBuilder::default().io_memory(1 << 20).make());
    let reason = match made {
        Ok(Ok(executor)) => return executor.run(work),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "needs io_uring".to_owned(),
    };
    let line = format!("SKIPPED {}: {reason}\n", thread::current().name().unwrap_or("a test"));
    io::stderr().write_all(line.as_bytes()).expect("it is open");
}

fn consumer(config: &Config, settings: &ConsumerConfig, topic: &str) -> Consumer<Raw, Glommio> {
    let mut consumer = Consumer::with_runtime(config, settings.clone(), Glommio).expect("valid settings");
    consumer.subscribe([topic]).expect("a valid name");
    consumer
}

async fn send(producer: &Producer<Raw, Glommio>, topic: &str, partition: i32, value: &[u8]) {
    let record = Record::new(topic, value).partition(partition);
    producer
        .send(record)
        .await
        .expect("it is taken")
        .await
        .expect("it is acknowledged");
}

#[test]
fn a_waiting_consumer_is_woken_on_each_transport_and_a_cancelled_call_loses_nothing() {
    // Not below $TMPDIR, which may be too long for a socket's path.
    let sockets = TempDir::new_in("/tmp").expect("a folder");
    let dir = sockets.path().to_str().expect("UTF-8");
    let cluster = Cluster::start(1, &[("local.socket.dir", dir), ("local.rings", "true")]);
    for (transport, push) in [
        (Transport::Tcp, false),
        (Transport::UnixSocket, true),
        (Transport::SharedMemory, true),
    ] {
        let (topic, config) = (
            cluster.topic(1),
            cluster.config().connect_timeout(PATIENCE).transport(transport),
        );
        run(async {
            let producer = Producer::with_runtime(&config, ProducerConfig::default(), Glommio).expect("valid settings");
            let mut consumer = consumer(&config, &ConsumerConfig::new().push(push), &topic);
            for (offset, len) in (0..).zip([1, 900_000, 10]) {
                assert!(future::poll_once(consumer.recv()).await.is_none());
                let nothing = consumer.recv_timeout(Duration::from_millis(20)).await;
                assert!(nothing.expect("no error").is_none());
                let value = vec![7; len];
                let (record, ()) =
                    future::zip(consumer.recv_timeout(PATIENCE), send(&producer, &topic, 0, &value)).await;
                let record = record.expect("no error").expect("a record");
                assert!(record.offset() == offset && record.value() == Some(&value[..]));
            }
            assert!(consumer.transports().iter().any(|(_, used)| *used == transport));
        });
    }
}

#[test]
fn members_on_one_thread_share_partitions_and_resume_at_their_commits() {
    let cluster = Cluster::start(1, QUICK_GROUPS);
    for protocol in [GroupProtocol::Classic, GroupProtocol::Consumer] {
        let (topic, config) = (cluster.topic(PARTITIONS), cluster.config());
        let settings = ConsumerConfig::new().group(unique("group")).protocol(protocol);
        let settings = settings.heartbeat_interval(Duration::from_millis(100));
        run(async {
            let mut members = [(); 2].map(|()| consumer(&config, &settings, &topic));
            let deadline = Instant::now() + PATIENCE;
            while members.iter().any(|member| member.assignment().len() != 2) {
                assert!(Instant::now() < deadline, "{protocol:?}: no even assignment");
                for member in &mut members {
                    let event = member.poll(Duration::from_millis(10)).await.expect("no error");
                    assert!(!matches!(event, Some(Event::Data(_) | Event::Lost(_))));
                }
            }
            let producer = Producer::with_runtime(&config, ProducerConfig::default(), Glommio).expect("valid settings");
            let read = async |member: &mut Consumer<Raw, Glommio>, count, offset| {
                let mut partitions = BTreeSet::new();
                for _ in 0..count {
                    let record = member
                        .recv_timeout(PATIENCE)
                        .await
                        .expect("no error")
                        .expect("a record");
                    assert_eq!(record.offset(), offset);
                    partitions.insert(record.partition());
                }
                member.commit().await.expect("committed");
                partitions
            };
            let fill = async || {
                for partition in 0..PARTITIONS {
                    send(&producer, &topic, partition, b"value").await;
                }
            };
            fill().await;
            let [mut staying, mut leaving] = members;
            assert!(
                read(&mut staying, 2, 0)
                    .await
                    .is_disjoint(&read(&mut leaving, 2, 0).await)
            );
            leaving.close(PATIENCE).await.expect("it leaves");
            while staying.assignment().len() != 4 {
                assert!(Instant::now() < deadline, "{protocol:?}: no takeover");
                let event = staying.poll(Duration::from_millis(10)).await.expect("no error");
                assert!(!matches!(event, Some(Event::Data(_))), "a committed record came again");
            }
            fill().await;
            assert_eq!(read(&mut staying, 4, 1).await.len(), 4);
        });
    }
}
