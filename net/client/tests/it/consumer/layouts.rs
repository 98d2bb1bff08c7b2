//! Derived values: records of other layouts, several versions, and the topic of descriptions.

use std::time::Duration;

use millrace_client::{
    Consumer, ConsumerConfig, Error, Producer, ProducerConfig, Raw, Value,
    consumer::{ConsumeError, Event, RefusedRecord, Seek, TopicPartition, fetch_description},
    producer::Record,
    typed::{Encode, LayoutId, Readable, Version, layout::TOPIC},
};
use rkyv::{Archive, Serialize};

use crate::{
    allocations,
    broker::{Cluster, PATIENCE, unique},
};

#[derive(Archive, Serialize, Value)]
struct Pay {
    account: u64,
    cents: u64,
}

#[derive(Archive, Serialize, Value)]
#[value(name = "Pay")]
struct Swapped {
    cents: u64,
    account: u64,
}

#[derive(Archive, Serialize, Value)]
#[value(name = "Pay", version = 2)]
struct WithFees {
    account: u64,
    cents: u64,
    fees: Vec<u64>,
}

/// The same type as programs without the derive write it.
#[derive(Archive, Serialize)]
struct ByHand {
    account: u64,
    cents: u64,
}

impl Value for ByHand {
    const NAME: &str = "Pay";
    const VERSION: u32 = 1;
}

const JSON: &str = r#"{"account":7,"cents":1250}"#;

fn pay(cents: u64) -> Pay {
    Pay { account: 7, cents }
}

struct Topic {
    cluster: Cluster,
    name: String,
    producer: Producer,
}

impl Topic {
    fn new(settings: ProducerConfig) -> Self {
        let cluster = Cluster::shared();
        let producer = Producer::new(&cluster.config(), settings.linger(PATIENCE / 2)).expect("it starts");
        let name = cluster.topic(2);
        Self {
            cluster,
            name,
            producer,
        }
    }

    fn send<T>(&self, partition: i32, value: &(impl Encode<T> + ?Sized)) -> &Self {
        let record = Record::new(&self.name, value).key("key").partition(partition);
        drop(self.producer.for_type::<T>().send(record).expect("taken"));
        self
    }

    fn consumer<T: Readable>(&self, settings: ConsumerConfig) -> Consumer<T> {
        self.producer.flush().expect("written");
        let mut consumer = Consumer::new(&self.cluster.config(), settings).expect("it starts");
        let partitions = [0, 1].map(|index| (self.partition(index), Seek::Committed));
        consumer.assign(partitions).expect("valid");
        consumer
    }

    fn partition(&self, index: i32) -> TopicPartition {
        TopicPartition::new(&*self.name, index)
    }
}

fn refused<T>(result: Result<T, Error>) -> RefusedRecord {
    match result.map(drop) {
        Err(Error::Consume(ConsumeError::OtherLayout(record))) => *record,
        other => panic!("{other:?}"),
    }
}

fn cents(consumer: &mut Consumer<Pay>) -> Result<u64, Error> {
    let record = consumer.recv_timeout(PATIENCE)?.expect("in time");
    Ok(record.value().expect("no tombstone").cents.to_native())
}

#[test]
fn other_layouts_are_refused_with_the_difference_until_they_are_skipped() {
    let topic = Topic::new(ProducerConfig::new());
    let (account, cents_of_others) = (7, 1250);
    let with_fees = WithFees {
        account,
        cents: cents_of_others,
        fees: vec![1],
    };
    topic
        .send(
            0,
            &Swapped {
                account,
                cents: cents_of_others,
            },
        )
        .send(0, &with_fees);
    topic
        .send(
            0,
            &ByHand {
                account,
                cents: cents_of_others,
            },
        )
        .send::<Raw>(0, JSON)
        .send(0, &pay(5));
    let mut consumer = topic.consumer::<Pay>(ConsumerConfig::new());
    let unstated = "it states no layout, so its producer's type does not derive Value";
    for (offset, reason) in (0..).zip([
        "it is version 1 of Pay, and it has the field `cents` in the place of `account`",
        "it is version 2 of Pay, and it also has the field `fees`",
        unstated,
        unstated,
    ]) {
        let record = refused(cents(&mut consumer));
        assert_eq!((record.offset, &*record.reason), (offset, reason));
        assert_eq!(record.key.as_deref(), Some(&b"key"[..]));
        assert_eq!(record.value == JSON.as_bytes(), offset == 3);
        consumer.skip_record(&record).expect("assigned");
    }
    assert_eq!(cents(&mut consumer).expect("its own type"), 5);
}

#[test]
fn a_refused_record_stops_its_partition_and_its_commits_but_no_other() {
    let topic = Topic::new(ProducerConfig::new());
    topic.send(0, &pay(1)).send::<Raw>(0, JSON).send(0, &pay(3));
    let settings = ConsumerConfig::new().group(unique("layouts"));
    let settings = settings.auto_commit(Duration::from_millis(10));
    let mut consumer = topic.consumer::<Pay>(settings.clone());
    assert_eq!(cents(&mut consumer).expect("its own type"), 1);
    for _ in 0..2 {
        assert_eq!(refused(cents(&mut consumer)).offset, 1);
    }
    topic.send(1, &pay(10)).producer.flush().expect("written");
    let mut others = std::iter::repeat_with(|| cents(&mut consumer)).take(60).flatten();
    assert_eq!(others.next(), Some(10));
    let record = refused(cents(&mut consumer));
    consumer.close(PATIENCE).expect("committed");

    let mut consumer = topic.consumer::<Pay>(settings);
    assert_eq!(refused(cents(&mut consumer)).offset, 1);
    // The partition has been stopped by the time of this skip.
    assert!(matches!(consumer.try_recv(), Ok(None)));
    consumer.skip_record(&record).expect("assigned");
    assert_eq!(cents(&mut consumer).expect("its own type"), 3);

    // An old error skips nothing after a seek.
    consumer.seek(&topic.partition(0), Seek::Offset(0)).expect("assigned");
    consumer.skip_record(&record).expect("assigned");
    assert_eq!(cents(&mut consumer).expect("its own type"), 1);
}

#[test]
fn a_batch_ends_before_a_refused_record() {
    let mut codecs = vec![millrace_client::producer::Compression::None];
    codecs.extend(cfg!(feature = "gzip").then_some(millrace_client::producer::Compression::Gzip));
    for codec in codecs {
        let topic = Topic::new(ProducerConfig::new().compression(codec));
        topic
            .send(0, &pay(0))
            .send(0, &pay(1))
            .send(0, &pay(2))
            .send::<Raw>(0, JSON)
            .send(0, &pay(4));
        let mut consumer = topic.consumer::<Pay>(ConsumerConfig::new());
        assert_eq!(cents(&mut consumer).expect("its own type"), 0);
        let next_batch = |consumer: &mut Consumer<Pay>| loop {
            if let Event::Data(mut batch) = consumer.poll_batch(PATIENCE)?.expect("in time") {
                let offsets = std::iter::from_fn(|| Some(batch.next_record()?.expect("its own type").offset()));
                return Ok::<_, Error>((offsets.collect::<Vec<_>>(), batch.end().offset));
            }
        };
        assert_eq!(next_batch(&mut consumer).expect("a batch"), (vec![1, 2], 3));
        assert_eq!(consumer.positions()[&topic.partition(0)].offset, 3);
        let record = refused(next_batch(&mut consumer));
        assert_eq!(consumer.positions()[&topic.partition(0)].offset, 3);
        consumer.skip_record(&record).expect("assigned");
        assert_eq!(next_batch(&mut consumer).expect("a batch"), (vec![4], 5));
    }
}

#[test]
fn one_consumer_reads_several_versions_and_no_others() {
    let topic = Topic::new(ProducerConfig::new());
    for cents in 0..8 {
        let (account, fees) = (7, vec![100, 200]);
        topic
            .send(0, &ByHand { account, cents })
            .send(0, &pay(cents))
            .send(0, &WithFees { account, cents, fees });
    }
    topic.send(0, &Swapped { account: 7, cents: 1 }).send::<Raw>(0, JSON);
    let mut consumer = topic.consumer::<(ByHand, Pay, WithFees)>(ConsumerConfig::new());
    for expected in (0..8).flat_map(|cents| [("by hand", cents), ("first", cents), ("second", 300 + cents)]) {
        let found = match consumer
            .recv()
            .expect("a known version")
            .version()
            .expect("no tombstone")
        {
            Version::First(pay) => ("by hand", pay.cents.to_native()),
            Version::Second(pay) => ("first", pay.cents.to_native()),
            Version::Third(pay) => ("second", pay.cents + pay.fees[0] + pay.fees[1]),
        };
        assert_eq!(found, expected);
    }
    assert!(consumer.stats().copied_values > 0, "no value was at an unfit address");
    // It has the fingerprint of the type that is implemented by hand.
    let record = refused(consumer.recv());
    assert!(record.reason.ends_with("`cents` in the place of `account`"), "{record}");
    consumer.skip_record(&record).expect("assigned");
    assert_eq!(refused(consumer.recv()).value, JSON.as_bytes());
}

#[test]
fn a_type_that_is_implemented_by_hand_reads_its_derived_twin() {
    let topic = Topic::new(ProducerConfig::new());
    let mut consumer = topic.send(0, &pay(5)).consumer::<ByHand>(ConsumerConfig::new());
    assert_eq!(consumer.recv().expect("a record").value().expect("a value").cents, 5);
}

#[test]
fn derived_values_are_sent_and_read_without_allocating() {
    let topic = Topic::new(ProducerConfig::new());
    let (producer, value) = (topic.producer.for_type::<Pay>(), pay(1));
    let send = || {
        drop(
            producer
                .send(Record::new(&topic.name, &value).partition(0))
                .expect("taken"),
        )
    };
    // The second round finds the buffer of the first.
    let sends = [(); 2].map(|()| {
        send();
        let before = allocations::count();
        (0..100).for_each(|_| send());
        let count = allocations::count() - before;
        producer.flush().expect("written");
        count
    });
    let mut consumer = topic.consumer::<Pay>(ConsumerConfig::new());
    (0..10).for_each(|_| drop(cents(&mut consumer)));
    let before = allocations::count();
    (0..90).for_each(|_| assert_eq!(cents(&mut consumer).ok(), Some(1)));
    assert_eq!((sends[1], allocations::count() - before), (0, 0));
}

#[test]
fn a_description_is_published_once_outside_the_transaction_and_a_false_one_is_ignored() {
    let cluster = Cluster::start(1, &[]);
    let (config, topic) = (cluster.config(), cluster.topic(1));
    let settings = ProducerConfig::new().transactional_id("aborted");
    let producer = Producer::<Pay>::new(&config, settings).expect("it starts");
    producer.begin().expect("begun");
    for _ in 0..3 {
        drop(producer.clone().send(Record::new(&topic, &pay(1))).expect("taken"));
    }
    producer.abort().and(producer.close(PATIENCE)).expect("closed");
    let admin = cluster.admin();
    assert_eq!(
        admin.topic_settings(TOPIC).expect("it exists")["cleanup.policy"]
            .value
            .as_deref(),
        Some("compact")
    );
    let ends = admin.list_offsets(TOPIC, millrace_client::admin::OffsetSpec::Latest);
    assert_eq!(ends.expect("offsets"), [1]);

    let own = <Pay as Value>::LAYOUT.expect("it is derived")();
    let (other, forger): (_, Producer) = (
        LayoutId::of_text(b"other"),
        Producer::new(&config, ProducerConfig::new()).expect("it starts"),
    );
    drop(
        forger
            .send(Record::new(TOPIC, own.text()).key(&other.to_string()))
            .expect("taken"),
    );
    forger.flush().expect("written");
    assert_eq!(
        fetch_description(&config, *own.id(), PATIENCE).expect("found").text(),
        own.text()
    );
    let missing = fetch_description(&config, other, Duration::from_millis(500)).expect_err("its hash is wrong");
    assert!(missing.to_string().contains(TOPIC), "{missing}");
}

#[test]
fn a_record_is_refused_also_if_its_description_is_missing() {
    #[derive(Archive, Serialize, Value)]
    struct Unpublished(u64, u64);

    let topic = Topic::new(ProducerConfig::new().publish_descriptions(false));
    let mut consumer = topic.send(0, &Unpublished(1, 2)).consumer::<Pay>(ConsumerConfig::new());
    let record = refused(cents(&mut consumer));
    let id = record.layout().expect("it states one");
    let expected = format!("it has the layout {id}, and the search for its description in topic {TOPIC} timed out");
    assert!(record.reason.starts_with(&expected), "{record}");
}
