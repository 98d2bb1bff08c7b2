//! The row of Kafka Streams. Two instances of the tests' `Counts.java` count words exactly once, with one standby.

use std::{
    collections::BTreeMap,
    fs::File,
    ops::Range,
    process::{Command, Stdio},
};

use bytestring::ByteString;
use millrace_client::{
    Config, Consumer, ConsumerConfig, Producer, ProducerConfig, Transport,
    consumer::{Seek, TopicPartition},
    producer::Record,
    requests::wire,
};
use millrace_net::kafka::messages::StreamsGroupDescribeRequest;

use super::{
    cluster::start_three,
    requests::{check, eventually, metadata},
    site::Site,
};
use crate::{
    Outcome,
    features::{client::PATIENCE, groups::coordinators::Coordinators, unique_name},
    process::KillOnDrop,
};

/// The names that `Counts.java` uses.
const GROUP: ByteString = ByteString::from_static("counting");
const WORDS: &str = "words";
const COUNTS: &str = "counts";
const PARTITIONS: u32 = 4;
const DISTINCT_WORDS: u32 = 23;

fn start_instance(site: &Site, bootstrap: &str, name: &str) -> Outcome<KillOnDrop> {
    let jars = site.options.streams.display();
    let log = File::create(site.file(&format!("{name}.log"))?)?;
    let mut command = Command::new("java");
    command.args(["-Xmx256m", "-cp", &format!("{jars}/*:{jars}"), "Counts"]);
    command.arg(format!("bootstrap.servers={bootstrap}"));
    command.arg(format!("state.dir={}", site.file(&unique_name())?.display()));
    command.args([
        "group.protocol=streams",
        "processing.guarantee=exactly_once_v2",
        "default.dsl.store=in_memory",
        "commit.interval.ms=100",
        "producer.transaction.timeout.ms=10000",
    ]);
    // It ends with its input.
    command.stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log);
    Ok(KillOnDrop(command.spawn().map_err(|e| format!("java: {e}"))?))
}

/// Waits until both instances have standbys, and returns the id of the group's coordinator.
fn wait_for_standbys(address: &str) -> Outcome<i32> {
    let mut coordinators = Coordinators::new(address)?;
    let request = StreamsGroupDescribeRequest {
        group_ids: vec![GROUP],
        ..Default::default()
    };
    eventually(|| {
        let response = coordinators.call(&GROUP, 0, &request, |r| r.groups.first().map_or(-1, |g| g.error_code))?;
        let stable = response.groups.iter().filter(|group| group.group_state == "Stable");
        let members = stable.flat_map(|group| &group.members);
        let ready = members.filter(|member| !member.assignment.standby_tasks.is_empty());
        check("instances with standbys", ready.count(), 2)
    })?;
    Ok(coordinators.node_of(&GROUP).ok_or("the group has no coordinator")?)
}

/// Writes words, and reads their committed counts.
struct WordCounter {
    producer: Producer,
    consumer: Consumer,
    counts: BTreeMap<Vec<u8>, u32>,
}

impl WordCounter {
    fn new(bootstrap: &str) -> Outcome<Self> {
        let config = Config::new(bootstrap).transport(Transport::Tcp);
        let mut consumer = Consumer::new(&config, ConsumerConfig::new())?;
        consumer.assign([(TopicPartition::new(COUNTS, 0), Seek::Offset(0))])?;
        Ok(Self {
            producer: Producer::new(&config, ProducerConfig::default())?,
            consumer,
            counts: BTreeMap::new(),
        })
    }

    /// Writes the words with these numbers, and waits until they and all earlier ones are counted.
    fn count(&mut self, numbers: Range<u32>) -> Outcome<()> {
        for number in numbers.clone() {
            let word = format!("w{}", number % DISTINCT_WORDS);
            (self.producer).send(Record::new(WORDS, word.as_bytes()).partition((number % PARTITIONS).cast_signed()))?;
        }
        self.producer.flush()?;
        while self.counts.values().sum::<u32>() < numbers.end {
            let record = self.consumer.recv_timeout(PATIENCE)?.ok_or("words are not counted")?;
            let count = str::from_utf8(record.value().unwrap_or_default())?.parse()?;
            self.counts.insert(record.key().unwrap_or_default().to_vec(), count);
        }
        check("counted words", self.counts.values().sum(), numbers.end)
    }
}

pub(super) fn failover(site: &mut Site, words: u32) -> Outcome<()> {
    if !site.options.streams.join("Counts.class").exists() {
        return Err("--streams has no Counts.class; `scripts/test-tools.sh target/test-tools clients` makes it".into());
    }
    let settings = [
        "group.streams.num.standby.replicas=1",
        "offsets.topic.num.partitions=3",
        "transaction.state.log.num.partitions=3",
        "default.replication.factor=3",
    ];
    start_three(site, &settings)?;
    wire::create_topic(&site.address, WORDS, PARTITIONS.cast_signed(), 3, &[])?;
    wire::create_topic(&site.address, COUNTS, 1, 3, &[])?;
    let nodes = metadata(&site.address, &[])?.brokers;
    let addresses: Vec<String> = nodes
        .iter()
        .map(|node| format!("{}:{}", node.host, node.port))
        .collect();
    let bootstrap = addresses.join(",");
    let instances = [
        start_instance(site, &bootstrap, "first")?,
        start_instance(site, &bootstrap, "second")?,
    ];
    let coordinator = wait_for_standbys(&site.address)?;
    let mut counter = WordCounter::new(&bootstrap)?;
    counter.count(0..words)?;
    site.time(|site| {
        site.brokers()?.kill(coordinator)?;
        counter.count(words..2 * words)
    })?;
    drop((counter, instances));
    site.discard_brokers();
    Ok(())
}
