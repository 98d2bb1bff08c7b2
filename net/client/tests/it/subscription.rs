//! Pushed records: the consumer's machine against a scripted broker, and its handle against real ones.

use std::{
    io::{self, IoSlice, Write},
    ops::Range,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use bytes::{Buf, Bytes, BytesMut};
use millrace_client::{
    Config, Consumer, ConsumerConfig, ResponseError, Transport,
    consumer::{Event, Seek, TopicPartition},
    machines::ConsumerMachine,
    network::{Action, ConnectionId, Machine, Network},
};
use millrace_records::writer::BatchWriter;
use millrace_wire::kafka::{
    apis::{EXTENSIONS, SERVED, Served},
    envelope,
    messages::{api_versions::ApiVersion, fetch::*, metadata::*, *},
};
use uuid::Uuid;

use crate::broker::{Cluster, PATIENCE, binary};

const TOPIC_ID: Uuid = Uuid::from_u128(7);
const PREFETCH_BYTES: usize = 10_000;

fn key(partition: i32) -> TopicPartition {
    TopicPartition::new("t", partition)
}

/// A request that the test answers.
#[derive(Debug)]
struct Asked {
    connection: ConnectionId,
    version: i16,
    id: i32,
    body: Body,
}

impl Asked {
    /// The offsets of partitions 0 and 1 in a Subscribe request.
    fn offsets(&self) -> [Option<i64>; 2] {
        let Body::Subscribe(request) = &self.body else {
            panic!("not a Subscribe: {self:?}");
        };
        let all = || request.topics.iter().flat_map(|topic| &topic.partitions);
        [0, 1].map(|index| all().find(|p| p.partition == index).map(|p| p.fetch_offset))
    }

    fn credit(&self) -> usize {
        match &self.body {
            Body::Subscribe(request) => request.credit_bytes as usize,
            Body::GrantCredit(request) => request.credit_bytes as usize,
            other => panic!("no credit in {other:?}"),
        }
    }
}

/// A consumer of two partitions from offset 0, whose broker answers ApiVersions and Metadata by itself.
struct Script {
    machine: ConsumerMachine,
    now: Instant,
    connections: Vec<ConnectionId>,
    extensions: &'static [Served],
}

impl Script {
    fn new(config: ConsumerConfig, extensions: &'static [Served]) -> Self {
        let now = Instant::now();
        let network = Network::new(&Config::new("scripted:1").transport(Transport::Tcp), now, 1).expect("valid");
        let mut machine = ConsumerMachine::new(network, config.prefetch_bytes(PREFETCH_BYTES)).expect("valid");
        machine
            .assign([0, 1].map(|index| (key(index), Seek::Offset(0))))
            .expect("valid");
        Self {
            machine,
            now,
            connections: Vec::new(),
            extensions,
        }
    }

    /// With a subscription that is accepted.
    fn subscribed() -> (Self, Asked) {
        let mut script = Self::new(ConsumerConfig::new(), EXTENSIONS);
        let subscription = script.accept();
        (script, subscription)
    }

    fn accept(&mut self) -> Asked {
        let subscription = self.next();
        self.answer::<SubscribeRequest>(&subscription, &FetchResponse::default());
        subscription
    }

    /// The subscription of both partitions after a failure. They come back one by one, each after its
    /// own back-off.
    fn recover(&mut self) -> Asked {
        let first = self.accept();
        if !first.offsets().contains(&None) {
            return first;
        }
        let partition_index = i32::from(first.offsets()[0].is_none());
        let offsets = PartitionData {
            partition_index,
            ..Default::default()
        };
        self.push_data(&first, offsets);
        self.next()
    }

    /// The requests that are sent without time passing.
    fn requests(&mut self) -> Vec<Asked> {
        let mut requests = Vec::new();
        for _ in 0..8 {
            self.machine.step(self.now);
            while let Some(action) = self.machine.network().next_action() {
                match action {
                    Action::Connect { connection, .. } => {
                        self.machine.network().connected(connection);
                        self.connections.push(connection);
                    }
                    Action::Close { connection } => self.connections.retain(|open| *open != connection),
                    other => panic!("{other:?}"),
                }
            }
            for connection in self.connections.clone() {
                requests.extend(self.receive(connection));
            }
        }
        requests
    }

    fn receive(&mut self, connection: ConnectionId) -> Vec<Asked> {
        let (network, mut slices) = (self.machine.network(), [IoSlice::new(&[]); 8]);
        let count = network.unsent(connection, &mut slices);
        let mut bytes: Bytes = slices[..count].iter().flat_map(|slice| slice.to_vec()).collect();
        network.sent(connection, bytes.len());
        let mut requests = Vec::new();
        while bytes.has_remaining() {
            let length = bytes.get_u32() as usize;
            let request = envelope::check(bytes.split_to(length)).and_then(envelope::Checked::decode);
            let request = request.expect("a valid request");
            let asked = Asked {
                connection,
                version: request.version,
                id: request.correlation_id,
                body: request.body,
            };
            match asked.body {
                Body::ApiVersions(_) => self.answer::<ApiVersionsRequest>(&asked, &versions(self.extensions)),
                Body::Metadata(_) => self.answer::<MetadataRequest>(&asked, &metadata()),
                _ => requests.push(asked),
            }
        }
        requests
    }

    /// Lets time pass from deadline to deadline, until one request is sent.
    fn next(&mut self) -> Asked {
        for _ in 0..1_000 {
            let mut requests = self.requests();
            if let Some(request) = requests.pop() {
                assert!(requests.is_empty(), "{requests:?} before {request:?}");
                return request;
            }
            let due = self.machine.next_step().expect("a deadline");
            assert!(due > self.now, "a driver would spin");
            self.now = due;
        }
        panic!("no request");
    }

    fn answer<Q: ApiRequest>(&mut self, asked: &Asked, response: &Q::Response) {
        let frame = envelope::encode::<Q>(response, asked.version, asked.id).expect("valid");
        self.machine.network().receive(asked.connection, &frame.bytes);
    }

    /// Pushes one record of about a kilobyte. Returns the credit that it takes.
    fn push(&mut self, subscription: &Asked, partition_index: i32, offset: i64) -> usize {
        let mut writer = BatchWriter::new(0, 0);
        writer.push(0, None, Some([&[7; 1_000][..]]), &[]);
        let mut batch = BytesMut::from(writer.finish((-1, -1, -1)));
        batch[..8].copy_from_slice(&offset.to_be_bytes());
        let bytes = batch.len();
        let data = PartitionData {
            partition_index,
            high_watermark: offset + 1,
            records: Some(batch.freeze()),
            ..Default::default()
        };
        self.push_data(subscription, data);
        bytes
    }

    fn push_data(&mut self, subscription: &Asked, data: PartitionData) {
        let responses = vec![FetchableTopicResponse {
            topic_id: TOPIC_ID,
            partitions: vec![data],
            ..Default::default()
        }];
        let push = FetchResponse {
            responses,
            ..Default::default()
        };
        self.answer::<SubscribeRequest>(subscription, &push);
        self.machine.step(self.now);
    }

    /// The partition and first offset of each batch that the application gets.
    fn take(&mut self) -> Vec<(i32, i64)> {
        let events = std::iter::from_fn(|| self.machine.poll());
        let batches = events.filter_map(|event| match event.expect("no failure") {
            Event::Data(batch) => Some((batch.partition().partition, batch.end().offset - 1)),
            _ => None,
        });
        batches.collect()
    }
}

fn versions(extensions: &[Served]) -> ApiVersionsResponse {
    let range = |served: &Served| ApiVersion {
        api_key: served.api as i16,
        min_version: served.min,
        max_version: served.max,
    };
    ApiVersionsResponse {
        api_keys: SERVED.iter().map(range).collect(),
        extension_apis: extensions.iter().map(range).collect(),
        ..Default::default()
    }
}

fn metadata() -> MetadataResponse {
    let partition = |partition_index| MetadataResponsePartition {
        partition_index,
        leader_id: 1,
        leader_epoch: 0,
        ..Default::default()
    };
    MetadataResponse {
        brokers: vec![MetadataResponseBroker {
            node_id: 1,
            host: "scripted".into(),
            port: 1,
            rack: None,
        }],
        topics: vec![MetadataResponseTopic {
            name: Some("t".into()),
            topic_id: TOPIC_ID,
            partitions: vec![partition(0), partition(1)],
            ..Default::default()
        }],
        ..Default::default()
    }
}

#[test]
fn records_are_fetched_where_pushes_are_not_offered_wanted_or_allowed() {
    let config = ConsumerConfig::new;
    for (config, extensions) in [
        (config(), &[][..]),
        (config().push(false), EXTENSIONS),
        (config().fetch_min_bytes(2), EXTENSIONS),
    ] {
        assert!(matches!(Script::new(config, extensions).next().body, Body::Fetch(_)));
    }
    let mut script = Script::new(config(), EXTENSIONS);
    let refusal = FetchResponse {
        error_code: ResponseError::PolicyViolation.code(),
        ..Default::default()
    };
    let refused = script.next();
    script.answer::<SubscribeRequest>(&refused, &refusal);
    let fetch = script.next();
    assert!(matches!(fetch.body, Body::Fetch(_)));
    assert_eq!(script.take(), []);
    script.now += Duration::from_secs(30);
    script.answer::<FetchRequest>(&fetch, &FetchResponse::default());
    assert_eq!(script.next().offsets(), [Some(0); 2]);
}

#[test]
fn credit_follows_the_application_and_a_broker_must_keep_to_it() {
    let (mut script, subscription) = Script::subscribed();
    assert_eq!(subscription.credit(), PREFETCH_BYTES);
    let pushed: usize = (0..10).map(|offset| script.push(&subscription, 0, offset)).sum();
    assert!(script.requests().is_empty(), "the queue is full");
    assert_eq!(script.take().len(), 10);
    let grant = script.requests().pop().expect("a grant at once");
    assert_eq!(grant.credit(), pushed);
    script.answer::<GrantCreditRequest>(&grant, &GrantCreditResponse::default());

    (10..100).for_each(|offset| _ = script.push(&subscription, 0, offset));
    assert_eq!(script.take().len(), 10, "nothing beyond the credit is taken");
    let again = script.recover();
    assert_ne!(again.connection, subscription.connection);
    assert_eq!(again.offsets(), [Some(20), Some(0)]);
}

#[test]
fn a_seek_or_a_pause_replaces_the_subscription_and_loses_nothing_of_other_partitions() {
    let (mut script, first) = Script::subscribed();
    script.machine.seek(&key(0), Seek::Offset(50)).expect("assigned");
    assert!(script.requests().is_empty(), "each subscription gets one push");
    script.push(&first, 1, 0);
    let second = script.next();
    assert_eq!(second.offsets(), [Some(50), Some(1)]);
    // These were on their way.
    script.push(&first, 0, 0);
    script.push(&first, 1, 1);
    script.answer::<SubscribeRequest>(&second, &FetchResponse::default());
    script.push(&second, 1, 1);
    script.push(&second, 0, 50);
    assert_eq!(script.take(), [(1, 0), (1, 1), (0, 50)]);

    (0..2).for_each(|index| script.machine.pause(&key(index)).expect("assigned"));
    assert_eq!(script.accept().offsets(), [None; 2]);
    script.now += Duration::from_secs(3_600);
    assert!(script.requests().is_empty());
    script.machine.resume(&key(1)).expect("assigned");
    assert_eq!(script.next().offsets(), [None, Some(2)]);
}

#[test]
fn a_partition_that_the_broker_has_ended_is_subscribed_again() {
    let (mut script, first) = Script::subscribed();
    let fenced = PartitionData {
        error_code: ResponseError::FencedLeaderEpoch.code(),
        ..Default::default()
    };
    script.push_data(&first, fenced);
    assert!(script.requests().is_empty(), "the other partition goes on");
    script.push(&first, 1, 0);
    assert_eq!(script.next().offsets(), [Some(0), Some(1)]);
    assert_eq!(script.take(), [(1, 0)]);
}

#[test]
fn heartbeats_keep_an_idle_subscription_and_find_a_silent_broker() {
    let (mut script, first) = Script::subscribed();
    let until = script.now + Duration::from_secs(100);
    while script.now < until {
        let heartbeat = script.next();
        assert_eq!((heartbeat.connection, heartbeat.credit()), (first.connection, 0));
        script.answer::<GrantCreditRequest>(&heartbeat, &GrantCreditResponse::default());
        assert_eq!(script.take(), [], "and no stall is reported");
    }
    assert_eq!(script.next().credit(), 0);
    let again = script.recover();
    assert_ne!(again.connection, first.connection);
    assert_eq!(again.offsets(), [Some(0); 2]);
}

#[test]
fn a_connection_that_ends_in_the_middle_of_a_push_loses_nothing() {
    let (mut script, first) = Script::subscribed();
    script.push(&first, 0, 0);
    let network = script.machine.network();
    network.receive(first.connection, &[0, 0, 4, 0, 0, 0]);
    network.failed(first.connection, io::ErrorKind::UnexpectedEof.into());
    assert_eq!(script.recover().offsets(), [Some(1), Some(0)]);
    assert_eq!(script.take(), [(0, 0)]);
}

/// Writes each number to partition 0, as a line of 1,000 digits.
fn write(cluster: &Cluster, topic: &str, numbers: Range<i64>) {
    let mut command = Command::new(binary());
    command.args([
        "produce",
        topic,
        "--partition",
        "0",
        "--bootstrap",
        &cluster.bootstrap(),
    ]);
    let mut process = command.stdin(Stdio::piped()).spawn().expect("it starts");
    let mut input = process.stdin.take().expect("a pipe");
    numbers.for_each(|number| writeln!(input, "{number:01000}").expect("it reads"));
    drop(input);
    assert!(process.wait().expect("it ends").success());
}

fn read(consumer: &mut Consumer, numbers: Range<i64>) {
    for number in numbers {
        let record = consumer.recv_timeout(PATIENCE).expect("no failure").expect("a record");
        let value = std::str::from_utf8(record.value().expect("a value")).expect("digits");
        assert_eq!((record.offset(), value.parse()), (number, Ok(number)));
    }
}

#[test]
fn pushes_go_on_from_the_next_leader_when_one_is_killed() {
    let mut cluster = Cluster::start(3, &[]);
    let topic = cluster.topic(1);
    let config = ConsumerConfig::new()
        .prefetch_bytes(100_000)
        .partition_max_bytes(20_000);
    let mut consumer: Consumer = Consumer::new(&cluster.config(), config).expect("valid");
    consumer.subscribe([&*topic]).expect("valid");
    write(&cluster, &topic, 0..2_000);
    read(&mut consumer, 0..500);
    cluster.kill(cluster.leader(&topic, 0));
    read(&mut consumer, 500..2_000);
    write(&cluster, &topic, 2_000..2_010);
    read(&mut consumer, 2_000..2_010);
    let stats = consumer.stats();
    assert!(stats.pushes > 2 && stats.pushes == stats.fetches, "{stats:?}");
}
