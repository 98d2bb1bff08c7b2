//! Quotas on Unix sockets and rings. A busy machine only makes a transfer slower, so the tests assert
//! the least time that it takes.

use std::{
    process::Command,
    thread,
    time::{Duration, Instant},
};

use millrace_client::{
    Config, Consumer, ConsumerConfig, Producer, ProducerConfig, Raw, Transport,
    admin::OffsetSpec,
    network::{Lane, Route},
    producer::{Acks, Record},
};
use tempfile::TempDir;

use crate::broker::{Cluster, PATIENCE, binary, eventually};

const RATE: &str = "1000000";
/// Two seconds' worth at that rate, and more than a ring or a socket holds.
const RECORDS: usize = 40;
static VALUE: [u8; 50_000] = [7; 50_000];
/// The rest is the quota's burst of 250 ms, and the last requests, which are paid for afterwards.
const TIME_MIN: Duration = Duration::from_secs(1);

/// Checks the transport of the connections that carry records.
fn expect_transport(mut transports: Vec<(Route, Transport)>, lane: Lane, expected: Transport) {
    transports.retain(|(route, _)| route.lane == lane);
    assert_eq!(Vec::from_iter(transports.into_iter().map(|(_, used)| used)), [expected]);
}

/// How long it takes until the log has all records.
fn produce(cluster: &Cluster, config: &Config, topic: &str, acks: Acks, transport: Transport) -> Duration {
    let settings = ProducerConfig::new()
        .acks(acks)
        .batch_bytes(VALUE.len())
        .in_flight_max(1);
    let (producer, admin) = (
        Producer::<Raw>::new(config, settings).expect("valid settings"),
        cluster.admin(),
    );
    let began = Instant::now();
    for _ in 0..RECORDS {
        producer.send(Record::new(topic, &VALUE[..])).expect("it is taken");
    }
    producer.flush().expect("no record fails");
    eventually("all records in the log", || {
        admin.list_offsets(topic, OffsetSpec::Latest).expect("offsets") == [RECORDS as i64]
    });
    expect_transport(producer.transports(), Lane::Main, transport);
    began.elapsed()
}

fn consume(config: &Config, topic: &str, push: bool, transport: Transport) -> Duration {
    let bytes = 2 * VALUE.len();
    let settings = ConsumerConfig::new()
        .push(push)
        .fetch_max_bytes(bytes)
        .partition_max_bytes(bytes);
    let mut consumer = Consumer::<Raw>::new(config, settings).expect("valid settings");
    let began = Instant::now();
    consumer.subscribe([topic]).expect("a valid name");
    for offset in 0..RECORDS as i64 {
        let record = consumer.recv_timeout(PATIENCE).expect("no error").expect("a record");
        assert_eq!(record.offset(), offset);
    }
    assert_eq!(consumer.stats().pushes > 0, push);
    expect_transport(consumer.transports(), Lane::Fetch, transport);
    began.elapsed()
}

fn quotas_hold(transport: Transport) {
    // Not below $TMPDIR, which may be too long for a socket's path.
    let sockets = TempDir::new_in("/tmp").expect("a folder");
    let dir = sockets.path().to_str().expect("UTF-8");
    let cluster = &Cluster::start(1, &[("local.socket.dir", dir), ("local.rings", "true")]);
    let mut quota = Command::new(binary());
    quota.args(["quota", "set", "--client-id", "*", "--produce", RATE, "--consume", RATE]);
    let output = quota.args(["--bootstrap", &cluster.bootstrap()]).output();
    assert!(output.expect("it runs").status.success());
    // Without acknowledgements the producer is never told to pause: only the broker can slow it down.
    thread::scope(|scope| {
        for (acks, push) in [(Acks::All, true), (Acks::None, false)] {
            scope.spawn(move || {
                let topic = cluster.topic(1);
                let config = cluster
                    .config()
                    .connect_timeout(PATIENCE)
                    .transport(transport)
                    .client_id(&topic);
                let took = produce(cluster, &config, &topic, acks, transport);
                assert!(took >= TIME_MIN, "{acks:?}: {took:?}");
                let took = consume(&config, &topic, push, transport);
                assert!(took >= TIME_MIN, "push {push}: {took:?}");
            });
        }
    });
}

#[test]
fn quotas_hold_on_a_unix_socket() {
    quotas_hold(Transport::UnixSocket);
}

#[test]
fn quotas_hold_on_a_ring() {
    quotas_hold(Transport::SharedMemory);
}
