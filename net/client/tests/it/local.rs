//! Brokers on the client's host: their sockets and rings, and when the client stays on TCP.

use std::{
    collections::BTreeSet,
    fs,
    io::{Read, Write},
    os::unix::{fs::symlink, net::UnixListener},
    thread,
    time::Duration,
};

use millrace_client::{
    Admin, Config, Consumer, ConsumerConfig, Producer, ProducerConfig, Raw, ShareConfig, ShareConsumer, Transport,
    admin::OffsetSpec,
    network::{Lane, Route},
    producer::Record,
};
use tempfile::TempDir;

use crate::broker::{Cluster, PATIENCE, eventually};

/// Nodes with two cores each, and the folder of their sockets.
fn start(nodes: usize, spin_us: &str) -> (Cluster, TempDir) {
    // Not below $TMPDIR, which may be too long for a socket's path.
    let sockets = TempDir::new_in("/tmp").expect("a folder");
    let dir = sockets.path().to_str().expect("UTF-8");
    let settings = [
        ("cores", "2"),
        ("local.socket.dir", dir),
        ("local.rings", "true"),
        ("spin.us", spin_us),
    ];
    (Cluster::start(nodes, &settings), sockets)
}

/// A client that does not give up on a socket because the machine is busy.
fn patient(cluster: &Cluster) -> Config {
    cluster.config().connect_timeout(PATIENCE)
}

fn producer(config: &Config) -> Producer {
    Producer::new(config, ProducerConfig::default()).expect("valid settings")
}

fn consumer(config: &Config, topic: &str) -> Consumer {
    let mut consumer = Consumer::new(config, ConsumerConfig::new()).expect("valid settings");
    consumer.subscribe([topic]).expect("a valid name");
    consumer
}

fn send(producer: &Producer, topic: &str, partition: i32, value: &[u8]) {
    let record = Record::new(topic, &value).partition(partition);
    producer.send(record).expect("it is taken");
    producer.flush().expect("it is acknowledged");
}

fn receive(consumer: &mut Consumer) -> Vec<u8> {
    let record = consumer.recv_timeout(PATIENCE).expect("no error").expect("a record");
    record.value().expect("a value").to_vec()
}

/// The brokers and cores of connections. Those on the lane for records have to use `expected`, and
/// so have the others, except that they take no ring.
fn cores(transports: Vec<(Route, Transport)>, lane: Lane, expected: Transport) -> BTreeSet<(i32, u16)> {
    let is_right = |(route, used): &(Route, Transport)| match expected {
        Transport::SharedMemory if route.lane != lane => *used == Transport::UnixSocket,
        _ => *used == expected,
    };
    let has_lane = transports.iter().any(|(route, _)| route.lane == lane);
    assert!(has_lane && transports.iter().all(is_right), "{transports:?}");
    let routes = transports.into_iter().map(|(route, _)| (route.broker, route.core));
    routes.filter(|(broker, _)| *broker >= 0).collect()
}

#[test]
fn records_of_any_size_pass_over_each_transport_and_go_to_their_core() {
    for (wanted, spin_us, expected, expected_cores) in [
        (Transport::Tcp, 100, Transport::Tcp, &[(1, 0)][..]),
        (Transport::Auto, 0, Transport::UnixSocket, &[(1, 0), (1, 1)]),
        (Transport::Auto, 100, Transport::SharedMemory, &[(1, 0), (1, 1)]),
        (Transport::SharedMemory, 0, Transport::SharedMemory, &[(1, 0), (1, 1)]),
    ] {
        // A shard has room for seven rings, and dropped clients keep theirs for a moment.
        let (cluster, _sockets) = start(1, "100");
        let config = patient(&cluster).transport(wanted).spin(Duration::from_micros(spin_us));
        let topic = cluster.topic(4);
        let (producer, mut consumer) = (producer(&config), consumer(&config, &topic));
        // The last one is longer than a ring and than a socket's buffer.
        for (partition, len) in (0..).zip([1, 1_000, 70_000, 900_000]) {
            let value: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
            send(&producer, &topic, partition, &value);
            assert!(receive(&mut consumer) == value, "{len} bytes over {expected:?}");
        }
        for (transports, lane) in [
            (producer.transports(), Lane::Main),
            (consumer.transports(), Lane::Fetch),
        ] {
            assert_eq!(Vec::from_iter(cores(transports, lane, expected)), expected_cores);
        }
    }
}

#[test]
fn seven_rings_serve_a_producer_and_six_members_of_groups_beside_an_admin() {
    let (cluster, _sockets) = start(1, "0");
    let (topic, config) = (cluster.topic(1), patient(&cluster).transport(Transport::SharedMemory));
    let admin = Admin::new(&config).expect("valid settings");
    let from_start = [("share.auto.offset.reset", Some("earliest"))];
    admin.set_group_settings("workers", &from_start).expect("set");
    admin.list_offsets(&topic, OffsetSpec::Latest).expect("listed");
    let producer = producer(&config);
    send(&producer, &topic, 0, b"value");
    let mut worker = ShareConsumer::<Raw>::new(&config, ShareConfig::new("workers")).expect("valid settings");
    worker.subscribe([&*topic]).expect("a valid name");
    assert!(worker.recv_timeout(PATIENCE).expect("no error").is_some());
    let mut members = ["a", "b", "c", "d", "e"].map(|group| {
        let mut member = Consumer::new(&config, ConsumerConfig::new().group(group)).expect("valid settings");
        member.subscribe([&*topic]).expect("a valid name");
        member
    });
    for member in &mut members {
        assert_eq!(receive(member), b"value");
        cores(member.transports(), Lane::Fetch, Transport::SharedMemory);
    }
}

#[test]
fn each_local_leader_is_asked_for_its_cores_and_a_killed_one_is_found_again() {
    let (mut cluster, _sockets) = start(3, "0");
    let topic = cluster.topic(12);
    let config = patient(&cluster).transport(Transport::SharedMemory);
    let (producer, mut consumer) = (producer(&config), consumer(&config, &topic));
    let mut sent = 0_u32;
    let mut pass_one = || {
        sent += 1;
        send(&producer, &topic, (sent % 12) as i32, &sent.to_be_bytes());
        assert_eq!(receive(&mut consumer), sent.to_be_bytes());
    };
    eventually("the producer uses both cores of each node", || {
        pass_one();
        cores(producer.transports(), Lane::Main, Transport::SharedMemory).len() == 6
    });
    // Its socket files stay, and are stale until it is back.
    cluster.restart(2);
    (0..24).for_each(|_| pass_one());
    cores(consumer.transports(), Lane::Fetch, Transport::SharedMemory);
}

#[test]
fn a_socket_that_is_not_the_brokers_gets_only_the_ticket_and_the_client_stays_on_tcp() {
    let (cluster, sockets) = start(1, "0");
    let (_other_cluster, others) = start(1, "0");
    let (topic, name) = (cluster.topic(1), "millrace-1-0.sock");
    let path = sockets.path().join(name);
    let config = cluster.config().connect_timeout(Duration::from_secs(4));
    let stays_on_tcp = || {
        let producer = producer(&config);
        send(&producer, &topic, 0, b"secret");
        cores(producer.transports(), Lane::Main, Transport::Tcp);
    };
    fs::remove_file(&path).expect("it is there");
    stays_on_tcp();
    symlink(others.path().join(name), &path).expect("a link");
    stays_on_tcp();
    // A wrong proof, and no answer.
    for answer in [&[0; 17][..], &[]] {
        fs::remove_file(&path).expect("it is there");
        let impostor = UnixListener::bind(&path).expect("bound");
        let received = thread::spawn(move || {
            let (mut client, _) = impostor.accept().expect("the client tries it");
            // The client's further connections find a stale file.
            drop(impostor);
            client.write_all(answer).expect("sent");
            let mut received = Vec::new();
            client.read_to_end(&mut received).expect("the client closes it");
            received
        });
        stays_on_tcp();
        assert_eq!(
            received.join().expect("no panic").len(),
            millrace_ring::greeting::HELLO_BYTES
        );
    }
}

#[cfg(feature = "tokio")]
#[test]
fn an_async_client_is_woken_through_its_ring() {
    use millrace_client::Tokio;

    let (cluster, _sockets) = start(1, "0");
    let (topic, config) = (cluster.topic(1), patient(&cluster).transport(Transport::SharedMemory));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let producer = Producer::<Raw, _>::with_runtime(&config, ProducerConfig::default(), Tokio).expect("valid");
        for (offset, len) in (0..).zip([10, 900_000, 10]) {
            let delivery = producer
                .send(Record::new(&topic, &vec![7_u8; len]))
                .await
                .expect("it is taken");
            assert_eq!(delivery.await.expect("it is acknowledged").offset, Some(offset));
        }
        cores(producer.transports(), Lane::Main, Transport::SharedMemory);
    });
}
