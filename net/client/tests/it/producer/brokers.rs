//! The producer's handles against real brokers.

use std::{
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use millrace_client::{
    Consumer, ConsumerConfig, Delivery, Error, ProduceError, Producer, ProducerConfig, ResponseError, Value,
    consumer::{Seek, TopicPartition},
    producer::{Acks, Compression, Record},
    typed::{FINGERPRINT_HEADER, Fingerprint, ValueSerializer},
};
use rkyv::rancor::{BoxedError, Source};

use super::{producer, read_numbers};
use crate::{
    allocations,
    broker::{Cluster, PATIENCE, eventually, unique},
};

#[derive(rkyv::Archive, rkyv::Serialize)]
struct Order {
    number: u64,
    note: String,
    parts: Vec<String>,
}

impl Value for Order {
    const NAME: &str = "test.Order";
    const VERSION: u32 = 1;
}

fn order(number: u64) -> Order {
    Order {
        number,
        note: "n".repeat(number as usize * 37 % 300),
        parts: vec!["a part that is not inline".to_owned(); number as usize % 3],
    }
}

fn reader(cluster: &Cluster, topic: &str) -> Consumer {
    let mut consumer = Consumer::new(&cluster.config(), ConsumerConfig::new()).expect("valid settings");
    consumer
        .assign([(TopicPartition::new(topic, 0), Seek::Start)])
        .expect("a valid name");
    consumer
}

#[test]
fn records_arrive_whole_with_every_codec_and_level_of_acknowledgement() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(1);
    let codecs = [
        (Compression::None, true),
        (Compression::Gzip, cfg!(feature = "gzip")),
        (Compression::Snappy, cfg!(feature = "snappy")),
        (Compression::Lz4, cfg!(feature = "lz4")),
        (Compression::Zstd, cfg!(feature = "zstd")),
    ];
    let (mut consumer, value) = (reader(&cluster, &topic), "value ".repeat(5000));
    let headers = [("name", Some(&b"text"[..])), ("null", None)];
    for ((codec, is_built), acks) in codecs
        .into_iter()
        .zip([Acks::None, Acks::Leader, Acks::All, Acks::All, Acks::All])
    {
        let config = ProducerConfig::new().compression(codec).acks(acks);
        let producer: Producer = match Producer::new(&cluster.config(), config) {
            Err(Error::MissingFeature { .. }) if !is_built => continue,
            created => created.expect("valid settings"),
        };
        let now_ms = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .expect("after 1970")
            .as_millis() as i64;
        let full = Record::new(&topic, &value)
            .key("key")
            .headers(&headers)
            .timestamp_ms(now_ms - 5000);
        let delivery = producer.send(full).expect("taken");
        producer.send(Record::nullable(&topic, None::<&[u8]>)).expect("taken");
        let receipt = producer.wait(&delivery).expect("acknowledged");
        producer.close(PATIENCE).expect("acknowledged");

        let record = consumer.recv_timeout(PATIENCE).expect("readable").expect("in time");
        assert_eq!(
            receipt.offset,
            (acks != Acks::None).then_some(record.offset()),
            "{codec:?}"
        );
        assert_eq!(
            (record.key(), record.value()),
            (Some(&b"key"[..]), Some(value.as_bytes()))
        );
        assert_eq!(record.timestamp(), now_ms - 5000);
        assert!(
            record
                .headers()
                .eq(headers.map(|(name, value)| (name.as_bytes(), value)))
        );
        let record = consumer.recv_timeout(PATIENCE).expect("readable").expect("in time");
        assert_eq!((record.key(), record.value()), (None, None));
        assert!(record.timestamp() >= now_ms);
    }
}

#[cfg(feature = "lz4")]
#[test]
fn a_compressed_batch_fits_where_its_records_would_not() {
    let cluster = Cluster::shared();
    let topic = cluster.topic_with(1, &[("max.message.bytes", "2000")]);
    let producer = producer(&cluster, ProducerConfig::new().compression(Compression::Lz4));
    producer.send(Record::new(&topic, &[b'x'; 50_000])).expect("taken");
    producer.close(PATIENCE).expect("acknowledged");
}

#[test]
fn batches_are_split_until_only_the_record_that_is_too_large_fails() {
    let cluster = Cluster::shared();
    let topic = cluster.topic_with(1, &[("max.message.bytes", "2000")]);
    let producer = producer(&cluster, ProducerConfig::new().linger(PATIENCE));
    let value = |number| format!("{number:0width$}", width = if number == 70 { 3000 } else { 100 });
    let send = |number| producer.send(Record::new(&topic, &value(number))).expect("taken");
    let sent: Vec<Delivery> = (0..100).map(send).collect();
    let error = producer.flush().expect_err("one has failed");
    assert!(
        matches!(error, Error::Produce(ProduceError::Incomplete { records: 1, .. })),
        "{error}"
    );
    let Some(Err(Error::Produce(ProduceError::NotDelivered { cause, .. }))) = sent[70].result() else {
        panic!("{:?}", sent[70].result());
    };
    assert_eq!(cause.code(), Some(ResponseError::MessageTooLarge));
    assert_eq!(producer.wait(&sent[99]).expect("acknowledged").offset, Some(98));
    assert_eq!(
        read_numbers(&cluster, &topic, 99),
        [Vec::from_iter((0..70).chain(71..100))]
    );
}

#[test]
fn a_topic_is_created_unless_that_is_turned_off_and_added_partitions_are_found() {
    let (cluster, topic) = (Cluster::shared(), unique("topic"));
    let config = ProducerConfig::new().unknown_topic_timeout(Duration::ZERO);
    let refusal = producer(&cluster, config.create_topics(false)).partitions(&topic);
    assert!(matches!(refusal, Err(Error::UnknownTopic { .. })), "{refusal:?}");

    let producer = producer(&cluster, ProducerConfig::new().unknown_topic_timeout(PATIENCE));
    let count = producer.partitions(&topic).expect("it is created") as i32;
    cluster.admin().add_partitions(&topic, count + 1).expect("added");
    let record = Record::new(&topic, "0").partition(count);
    eventually("the partition is found", || producer.send(record).is_ok());
    producer.close(PATIENCE).expect("acknowledged");
}

#[test]
fn nothing_is_lost_doubled_or_reordered_when_leaders_are_killed() {
    let mut cluster = Cluster::start(3, &[]);
    let topic = cluster.topic(3);
    let producer = producer(&cluster, ProducerConfig::new().batch_bytes(1000).buffer_bytes(200_000));
    let count = 30_000;
    thread::scope(|scope| {
        let sending = scope.spawn(|| {
            for number in 0..count {
                let value = number.to_string();
                producer
                    .send(Record::new(&topic, &value).partition(number as i32 % 3))
                    .expect("taken");
            }
        });
        eventually("some are acknowledged", || producer.status().acknowledged_records > 0);
        let leader = cluster.leader(&topic, 0);
        cluster.kill(leader);
        sending.join().expect("no panic");
    });
    producer.flush().expect("acknowledged");
    let expected = [0, 1, 2].map(|partition| Vec::from_iter((partition..count).step_by(3)));
    assert_eq!(read_numbers(&cluster, &topic, count as usize), expected);
}

#[test]
fn close_gives_up_at_its_deadline_and_a_drop_waits_for_the_delivery() {
    let mut cluster = Cluster::start(1, &[]);
    let topic = cluster.topic(1);
    let dropped = producer(&cluster, ProducerConfig::new().linger(PATIENCE));
    let delivery = dropped.send(Record::new(&topic, "0")).expect("taken");
    drop(dropped);
    assert!(matches!(delivery.result(), Some(Ok(_))));

    let producer = producer(&cluster, ProducerConfig::new());
    producer.partitions(&topic).expect("it exists");
    cluster.kill(1);
    let delivery = producer.try_send(Record::new(&topic, "1")).expect("taken");
    eventually("it says why", || producer.status().retrying.is_some());
    let clone = producer.clone();
    let error = producer.close(Duration::from_millis(50)).expect_err("not acknowledged");
    assert!(
        matches!(error, Error::Produce(ProduceError::Incomplete { records: 1, .. })),
        "{error}"
    );
    assert!(matches!(delivery.result(), Some(Err(_))));
    assert!(matches!(clone.send(Record::new(&topic, "2")), Err(Error::Closed)));
}

#[test]
fn a_drop_gives_up_after_the_request_timeout() {
    let mut cluster = Cluster::start(1, &[]);
    let topic = cluster.topic(1);
    let config = cluster.config().request_timeout(Duration::from_secs(1));
    let producer: Producer = Producer::new(&config, ProducerConfig::new()).expect("valid settings");
    producer.partitions(&topic).expect("it exists");
    cluster.kill(1);
    let delivery = producer.try_send(Record::new(&topic, "0")).expect("taken");
    drop(producer);
    assert!(matches!(delivery.result(), Some(Err(_))));
}

/// The test runs itself as the process that ends.
#[cfg(feature = "tokio")]
#[test]
fn the_end_of_the_process_waits_for_a_dropped_async_producer() {
    use std::{env, process};

    use millrace_client::{Config, Tokio, typed::Raw};

    const TARGET: &str = "MILLRACE_TEST_DROPPED_AT";
    if let Ok(target) = env::var(TARGET) {
        let (bootstrap, topic) = target.split_once(' ').expect("an address and a topic");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build();
        runtime.expect("a runtime").block_on(async {
            let lingering = ProducerConfig::new().linger(PATIENCE);
            let producer =
                Producer::<Raw, _>::with_runtime(&Config::new(bootstrap), lingering, Tokio).expect("valid settings");
            producer.send(Record::new(topic, "7")).await.expect("taken");
        });
        process::exit(0);
    }
    let cluster = Cluster::shared();
    let topic = cluster.topic(1);
    let name = thread::current().name().expect("the test's name").to_owned();
    let mut child = process::Command::new(env::current_exe().expect("the test's path"));
    child.args(["--exact", &name]);
    child.env(TARGET, format!("{} {topic}", cluster.bootstrap()));
    assert!(child.output().expect("it runs").status.success());
    assert_eq!(read_numbers(&cluster, &topic, 1), [[7]]);
}

#[test]
fn a_typed_value_is_its_plain_archive_with_a_fingerprint() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(1);
    let producer = producer(&cluster, ProducerConfig::new().linger(PATIENCE)).for_type::<Order>();
    for number in 0..50 {
        producer.send(Record::new(&topic, &order(number))).expect("taken");
    }
    producer.close(PATIENCE).expect("acknowledged");
    let (mut consumer, fingerprint) = (reader(&cluster, &topic), Fingerprint::of::<Order>());
    for number in 0..50 {
        let record = consumer.recv_timeout(PATIENCE).expect("readable").expect("in time");
        let archive = rkyv::to_bytes::<BoxedError>(&order(number)).expect("serializable");
        assert_eq!(record.value(), Some(&archive[..]));
        assert!(
            record
                .headers()
                .eq([(FINGERPRINT_HEADER.as_bytes(), Some(&fingerprint.as_bytes()[..]))])
        );
    }
}

/// Writes some bytes, and then fails or panics.
#[derive(rkyv::Archive)]
struct Broken {
    panics: bool,
}

impl Value for Broken {
    const NAME: &str = "test.Broken";
    const VERSION: u32 = 1;
}

impl<'w, 'a> rkyv::Serialize<ValueSerializer<'w, 'a>> for Broken {
    fn serialize(&self, serializer: &mut ValueSerializer<'w, 'a>) -> Result<Self::Resolver, BoxedError> {
        rkyv::ser::Writer::<BoxedError>::write(serializer, b"half a value")?;
        assert!(!self.panics, "this panic is expected");
        Err(BoxedError::new(std::fmt::Error))
    }
}

#[test]
fn a_serializer_that_fails_or_panics_leaves_the_batch_whole() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(1);
    let producer = producer(&cluster, ProducerConfig::new().linger(PATIENCE));
    let send_broken = |panics| {
        producer
            .for_type::<Broken>()
            .send(Record::new(&topic, &Broken { panics }))
    };
    for number in ["0", "1"] {
        assert!(matches!(
            send_broken(false),
            Err(Error::Produce(ProduceError::Serialize { .. }))
        ));
        producer.send(Record::new(&topic, number)).expect("taken");
        assert!(thread::scope(|scope| scope.spawn(|| send_broken(true)).join().is_err()));
    }
    producer.flush().expect("acknowledged");
    assert_eq!(read_numbers(&cluster, &topic, 2), [[0, 1]]);
}

#[test]
fn typed_records_allocate_nothing_alone_or_in_batches() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(1);
    // A caller that spins does the I/O itself, so this thread's count has the responses, too.
    let config = cluster.config().spin(Duration::from_micros(50));
    let orders = [order(1), order(2), order(5)];
    // A request with a batch of 16 KiB or more allocates the list of its pieces, and spares the copy.
    for (records, linger, expected) in [(1, Duration::ZERO, 0), (30, PATIENCE, 0), (1000, PATIENCE, 1)] {
        let producer = Producer::<Order>::new(&config, ProducerConfig::new().linger(linger)).expect("valid settings");
        let round = |_| {
            let before = allocations::count();
            for order in orders.iter().cycle().take(records) {
                producer.send(Record::new(&topic, order)).expect("taken");
            }
            producer.flush().expect("acknowledged");
            allocations::count() - before
        };
        // The first rounds connect, and grow the buffers.
        let mut counts: Vec<usize> = (0..15).map(round).collect();
        counts.sort_unstable();
        assert!(
            counts[7] <= expected,
            "allocations in rounds of {records} records: {counts:?}"
        );
    }
}

/// Each future is dropped after its first poll, and the call is made again if it had no result.
#[cfg(any(feature = "tokio", feature = "glommio"))]
async fn send_with_cancelled_calls<R: millrace_client::AsyncRuntime>(
    config: millrace_client::Config,
    topic: String,
    runtime: R,
) {
    use futures_lite::future::poll_once;

    let settings = ProducerConfig::new().buffer_bytes(2000).batch_bytes(200);
    let producer: Producer<_, R> =
        Producer::<millrace_client::Raw, R>::with_runtime(&config, settings, runtime).expect("valid settings");
    let (mut cancelled, mut last) = (0, None);
    for number in 0..200 {
        let value = number.to_string();
        let record = Record::new(&topic, &value);
        let taken = match poll_once(producer.send(record)).await {
            Some(taken) => taken,
            None => {
                cancelled += 1;
                poll_once(producer.flush()).await.transpose().expect("none has failed");
                producer.send(record).await
            }
        };
        last = Some(taken.expect("taken"));
    }
    assert!(cancelled > 1);
    assert_eq!(last.expect("sent").await.expect("acknowledged").offset, Some(199));
    producer.close(PATIENCE).await.expect("acknowledged");
}

#[cfg(feature = "tokio")]
#[test]
fn cancelled_calls_lose_and_double_nothing_on_tokio() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(1);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    let sending = runtime.spawn(send_with_cancelled_calls(
        cluster.config(),
        topic.clone(),
        millrace_client::Tokio,
    ));
    runtime.block_on(sending).expect("no panic");
    assert_eq!(read_numbers(&cluster, &topic, 200), [Vec::from_iter(0..200)]);
}

#[cfg(feature = "glommio")]
#[test]
fn cancelled_calls_lose_and_double_nothing_on_glommio() {
    let cluster = Cluster::shared();
    let topic = cluster.topic(1);
    let sending = send_with_cancelled_calls(cluster.config(), topic.clone(), millrace_client::Glommio);
    crate::on_glommio::run(async {
        sending.await;
        assert_eq!(read_numbers(&cluster, &topic, 200), [Vec::from_iter(0..200)]);
    });
}
