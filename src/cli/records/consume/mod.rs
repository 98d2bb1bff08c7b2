//! `millrace consume`: prints the records of topics.
//!
//! The start is checked with single requests, so that a wrong name or a missing leader fails at once.
//! [`reading`] then runs the consumer, or [`working`] the member of a share group.

mod decoding;
mod finder;
mod formatter;
mod plan;
mod printer;
mod reading;
mod tail;
mod waits;
mod working;

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, IsTerminal},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytestring::ByteString;
use millrace_cli_common::{
    at::At,
    output::Output,
    place::{place, warn_of_future},
    requests::{
        Cluster,
        cluster::PATIENCE,
        offsets::{self, Place},
    },
};
use millrace_client::{
    Config, Consumer, ConsumerConfig, ShareConfig, ShareConsumer,
    consumer::{Isolation, Seek, TopicPartition},
    requests::{
        ClientError, Target,
        key_search::{KeyHash, KeySearch, WantedKey},
        tell,
    },
};

pub use self::formatter::{Column, Formatter};
use self::{
    decoding::Decoding,
    finder::Finder,
    plan::{Partitions, Places, Plan},
    printer::{Form, Printer},
    reading::Reading,
    working::{Working, start_new_group},
};
use super::{
    client_errors::explained,
    schema_source::{self, SchemaSource},
    signals::stop_on_signals,
    text::Format,
};

/// Time between looks for new partitions.
const REFRESH: Duration = Duration::from_secs(30);
/// Timeout for a broker's response. A broker may pause for 10 s because of a quota.
const SILENCE: Duration = Duration::from_secs(12);
/// How long a broker holds a fetch while the last records are counted, which delays the next seek.
const COUNTING: Duration = Duration::from_millis(20);
/// Bytes that are fetched at once of a partition whose first keys are examined: a batch of Java's producer.
const SAMPLE_BYTES: usize = 16 << 10;
/// How long a rebalance waits for the output to be read.
const REBALANCE: Duration = Duration::from_secs(45);
/// The maximum poll interval, so that a member stays in its group however slowly the output is
/// read.
const STAYING: Duration = Duration::from_millis(i32::MAX as u64);

/// `millrace consume`
#[derive(clap::Args)]
pub struct Consume {
    #[command(flatten)]
    options: ConsumeOptions,
    /// The cluster.
    #[command(flatten)]
    at: At,
}

/// What Kafka's console consumer reads.
pub struct Following {
    pub topics: Vec<String>,
    pub partition: Option<i32>,
    pub group: Option<String>,
    pub from: Place,
    pub isolation: Isolation,
    pub max_messages: Option<u64>,
    /// The time without records after which it ends.
    pub idle_timeout: Option<Duration>,
    pub formatter: Formatter,
}

#[derive(clap::Args)]
struct ConsumeOptions {
    /// Names of the topics.
    #[arg(value_name = "TOPIC", required = true, value_delimiter = ',')]
    topics: Vec<String>,
    /// Join this consumer group, share the partitions with its other members, and commit the offsets
    /// of what was printed. If members come or go while nobody reads the output for 45 s, others
    /// print the last records again.
    #[arg(long, value_name = "GROUP", conflicts_with = "partition")]
    group: Option<String>,
    /// Work in this share group: take records that no other member has, and accept each once it is
    /// written to the output. Without --follow, end when none has come for a second.
    #[arg(long, value_name = "GROUP", conflicts_with_all = ["group", "partition", "isolation"])]
    share: Option<String>,
    /// End after this many records.
    #[arg(long, value_name = "N")]
    max_messages: Option<u64>,
    /// Where to begin: beginning, end, an offset, a time such as 2026-01-31T12:00:00Z, or a
    /// duration before now such as 15m, 1h or 7d. A partition without that offset begins at the
    /// nearest one that it has. With --group it counts where nothing is committed. With --share,
    /// it is beginning or end, and counts for a new group that has no share.auto.offset.reset.
    #[arg(long, value_name = "PLACE", default_value = "beginning", value_parser = place, allow_hyphen_values = true)]
    from: Place,
    /// Where to end, written as for --from. Each partition ends before that offset, or before its
    /// first record from that time on.
    #[arg(long, value_name = "PLACE", default_value = "end", value_parser = place, allow_hyphen_values = true)]
    #[arg(conflicts_with_all = ["follow", "share"])]
    until: Place,
    /// Print only the records with this whole key. 0xff01 also stands for these bytes, and an integer
    /// for its 4 or 8 big-endian bytes. A key with a schema is also compared as JSON. Standard error
    /// says which partitions were read: all, unless --partitioner or --partition is given.
    #[arg(long, value_name = "KEY", conflicts_with_all = ["group", "share"], allow_negative_numbers = true)]
    key: Option<String>,
    /// Read only the partition into which the producers' partitioner puts --key: java (murmur2, as
    /// in `millrace produce`), rdkafka (CRC-32) or sarama (FNV-1a). If a key in that partition or at
    /// the start of another does not fit, as after partitions were added, all partitions are read.
    #[arg(long, value_name = "NAME", requires = "key", conflicts_with_all = ["partition", "follow", "group", "share"])]
    partitioner: Option<KeyHash>,
    /// Begin with the last N records of each partition. Only records that are printed count, not
    /// transaction markers or the gaps that compaction leaves.
    #[arg(long, value_name = "N", conflicts_with_all = ["from", "group", "share"])]
    last: Option<u64>,
    /// Only this partition of each topic.
    #[arg(long, value_name = "P", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Wait for new records, instead of ending where the partitions ended at the start.
    #[arg(long)]
    follow: bool,
    /// With read_committed, records of aborted transactions are left out, and a partition ends before
    /// its oldest open transaction. With read_uncommitted all records are printed.
    #[arg(long, value_name = "LEVEL", default_value = "read_committed")]
    isolation: Isolation,
    /// Form of the output. With json each line is an object.
    #[arg(long, value_enum, default_value_t)]
    output: Output,
    /// Form of a record as text: %t topic, %p partition, %o offset, %T timestamp in ms, %k key, %v
    /// value, %K and %V their types if they are decoded, %h all headers as a=1,b=2, %h{NAME} the
    /// value of one, %% a percent sign, and \n, \t and other escapes. With several topics the default
    /// begins with %t\t. A terminal gets the control characters of records as escapes, and a pipe or
    /// file every byte. [default: %v\n]
    #[arg(long, value_name = "FORMAT")]
    format: Option<Format>,
    /// Print derived rkyv values as JSON, and with a schema registry also Avro, Protobuf and JSON
    /// Schema records. What cannot be decoded is printed as bytes, with the reason on standard
    /// error. This is the default on a terminal and with --schema-registry.
    #[arg(long)]
    decode: bool,
    /// Print keys and values as they are stored, also on a terminal.
    #[arg(long, conflicts_with_all = ["decode", "schema_registry"])]
    no_decode: bool,
    /// Decode with this Confluent-compatible schema registry [default: schema.registry.url of
    /// --command-config, or else of the profile, or else the cluster's own registry]
    #[arg(long, value_name = "URL")]
    schema_registry: Option<String>,
    #[arg(skip)]
    idle_timeout: Option<Duration>,
    /// Replaces the options for the output.
    #[arg(skip)]
    formatter: Option<Formatter>,
}

impl Following {
    /// As `millrace consume --follow`. Returns the number of printed records.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn run(self, target: &Target) -> Result<u64, ClientError> {
        let options = ConsumeOptions {
            topics: self.topics,
            group: self.group,
            share: None,
            max_messages: self.max_messages,
            from: self.from,
            until: Place::End,
            key: None,
            partitioner: None,
            last: None,
            partition: self.partition,
            follow: true,
            isolation: self.isolation,
            output: Output::Text,
            format: None,
            decode: false,
            no_decode: true,
            schema_registry: None,
            idle_timeout: self.idle_timeout,
            formatter: Some(self.formatter),
        };
        options.print(target, &BTreeMap::new())
    }
}

impl Consume {
    /// Prints records until all are printed, a signal comes, or nobody reads the output any more.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn run(self) -> Result<(), ClientError> {
        let (target, properties) = self.at.target_and_properties()?;
        self.options.print(&target, &properties).map(drop)
    }
}

impl ConsumeOptions {
    /// Returns the number of printed records.
    fn print(mut self, target: &Target, properties: &BTreeMap<String, String>) -> Result<u64, ClientError> {
        let stop = stop_on_signals().map_err(|source| ClientError::Stream {
            stream: "waiting for signals",
            source,
        })?;
        let config = Config::from(target).request_timeout(SILENCE).metadata_max_age(REFRESH);
        let decoding = self.decoding(target, &config, properties)?;
        let mut printer = self.printer(decoding)?;
        let mut cluster = Cluster::connect(target)?;
        let (mut topics, mut partitions) = (BTreeMap::new(), Partitions::new());
        let mut searches = BTreeMap::new();
        for topic in self.topics.iter().map(|topic| ByteString::from(topic.as_str())) {
            // This precedes the lookup of the end offsets, so that they are not mistaken for those
            // of a re-created topic.
            let found = cluster.topic(&topic)?;
            let indexes = match self.partition {
                Some(partition) => [cluster.partition(&topic, partition)?.partition_index].into(),
                None => found.partitions.iter().map(|p| p.partition_index).collect(),
            };
            if let Some(key) = &self.key {
                let search = KeySearch::new(WantedKey::new(key), self.partitioner, found.partitions.len() as u32);
                searches.insert(topic.clone(), search);
            }
            topics.insert(topic.clone(), found.topic_id);
            partitions.insert(topic, indexes);
        }
        if let Some(group) = &self.share {
            let consumer = self.join_share_group(&mut cluster, &config, group)?;
            let (count, follows) = (partitions.values().map(BTreeSet::len).sum(), self.follow);
            return Working::new(consumer, printer, count, follows, stop).run();
        }
        self.check_places(&mut cluster, &partitions)?;
        let ends = (!self.follow || self.last.is_some()).then(|| self.ends(&mut cluster, &partitions));
        let ends = ends.transpose()?;
        let starts = (self.group.is_none()).then(|| self.resolve(&mut cluster, &partitions, self.from));
        let plan = Plan {
            topics,
            group: self.group.as_deref().map(ByteString::from),
            is_one_partition: self.partition.is_some(),
            starts: starts.transpose()?,
            ends,
            idle_timeout: self.idle_timeout,
            isolation: self.isolation,
        };
        if self.key.is_some() {
            let decoding = (!self.no_decode).then(|| self.new_decoding(target, &config, properties));
            printer.finder = Some(Finder::new(searches, decoding.transpose()?));
        }
        let is_read = match self.partitioner {
            Some(_) => self.read_covered(plan, &config, &mut cluster, &mut printer, &stop)?,
            None => self.read(plan, &config, &mut cluster, &mut printer, &stop)?,
        };
        if let Some(finder) = &printer.finder {
            self.tell_of_search(finder, printer.count, is_read);
        }
        Ok(printer.count)
    }

    /// Prints the partitions of a plan. Returns whether it has reached their ends.
    fn read(
        &self,
        mut plan: Plan,
        config: &Config,
        cluster: &mut Cluster,
        printer: &mut Printer,
        stop: &Arc<AtomicBool>,
    ) -> Result<bool, ClientError> {
        if let (Some(count), Some(starts), Some(ends)) = (self.last, &mut plan.starts, &plan.ends) {
            let logs = starts.iter().map(|(key, start)| (key.clone(), *start..ends[key]));
            let consumer = Consumer::new(config, self.settings().fetch_wait(COUNTING)).map_err(explained)?;
            *starts = tail::starts(consumer, logs, count, printer, stop)?;
            if stop.load(Ordering::Relaxed) {
                return Ok(false);
            }
        }
        plan.ends.take_if(|_| self.follow);
        let consumer = Consumer::new(config, self.settings()).map_err(explained)?;
        Reading::new(plan, consumer, cluster, printer, Arc::clone(stop)).run()
    }

    /// As [`Self::read`], for the partitions that the search for a key covers. Their keys may refute the
    /// partitioner, and then the others follow.
    fn read_covered(
        &self,
        mut plan: Plan,
        config: &Config,
        cluster: &mut Cluster,
        printer: &mut Printer,
        stop: &Arc<AtomicBool>,
    ) -> Result<bool, ClientError> {
        if let (Some(finder), Some(starts), Some(ends)) = (&mut printer.finder, &plan.starts, &plan.ends) {
            let settings = (self.settings().fetch_wait(COUNTING).push(false)).partition_max_bytes(SAMPLE_BYTES);
            finder.sample(Consumer::new(config, settings).map_err(explained)?, starts, ends, stop)?;
        }
        while let Some(part) = plan.split_off(|key| printer.finder.as_ref().is_none_or(|finder| finder.covers(key))) {
            if !self.read(part, config, cluster, printer, stop)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Says what a search for a key has found, and what it has not read.
    fn tell_of_search(&self, finder: &Finder, count: u64, is_read: bool) {
        let records = if count == 1 { "record" } else { "records" };
        let ending = match is_read || self.follow {
            true => "",
            false => ", and stopped before the end, so there may be more",
        };
        tell(format_args!("millrace: found {count} {records} with this key{ending}"));
        match self.partition {
            Some(partition) => tell(format_args!("millrace: the search covers only partition {partition}")),
            // The number of partitions may have changed since the start.
            None if self.follow => {}
            None => finder.tell_coverage(is_read && self.last.is_none()),
        }
    }

    /// Refuses a start or an end that is a slip, and warns of those that may be.
    fn check_places(&self, cluster: &mut Cluster, partitions: &Partitions) -> Result<(), ClientError> {
        if let (Place::Offset(from), Place::Offset(until)) | (Place::Time(from), Place::Time(until)) =
            (self.from, self.until)
            && until <= from
        {
            return Err(ClientError::Refused(
                "--until is not after --from, so nothing would be printed: the record at --until is left out".into(),
            ));
        }
        for (topic, indexes) in partitions {
            offsets::refuse_time_as_offset(cluster, topic, indexes, self.from)?;
            offsets::refuse_time_as_offset(cluster, topic, indexes, self.until)?;
        }
        warn_of_future("--from", self.from, "the records that exist now are skipped");
        warn_of_future("--until", self.until, "the output ends with the records that exist now");
        if !self.follow {
            self.tell_of_open_transactions(cluster, partitions)?;
        }
        Ok(())
    }

    /// The offsets before which the partitions are printed.
    fn ends(&self, cluster: &mut Cluster, partitions: &Partitions) -> Result<Places, ClientError> {
        let mut ends = self.resolve(cluster, partitions, Place::End)?;
        if self.until != Place::End {
            // An offset or a time may lie in an open transaction, whose end is not waited for.
            for (key, until) in self.resolve(cluster, partitions, self.until)? {
                ends.entry(key).and_modify(|end| *end = until.min(*end));
            }
        }
        Ok(ends)
    }

    fn resolve(&self, cluster: &mut Cluster, partitions: &Partitions, place: Place) -> Result<Places, ClientError> {
        let mut places = Places::new();
        for (topic, indexes) in partitions {
            let found = offsets::resolve_isolated(cluster, topic, indexes, place, self.isolation)?;
            let key = |partition| TopicPartition::new(topic.clone(), partition);
            places.extend(found.into_iter().map(|(partition, offset)| (key(partition), offset)));
        }
        Ok(places)
    }

    /// Names the partitions whose output ends early, at an open transaction.
    fn tell_of_open_transactions(&self, cluster: &mut Cluster, partitions: &Partitions) -> Result<(), ClientError> {
        if self.isolation == Isolation::ReadUncommitted {
            return Ok(());
        }
        for (topic, indexes) in partitions {
            // In this order, records that arrive meanwhile are not taken for held ones.
            let ends = offsets::resolve(cluster, topic, indexes, self.until)?;
            let stable_ends = offsets::resolve_isolated(cluster, topic, indexes, Place::End, self.isolation)?;
            let is_held =
                |(partition, stable_end): &(i32, i64)| ends.get(partition).is_some_and(|end| stable_end < end);
            let mut held = stable_ends.into_iter().filter(is_held);
            if let Some((partition, offset)) = held.next() {
                let others = match held.count() {
                    0 => String::new(),
                    count => format!(", as in {count} other partitions"),
                };
                tell(format_args!(
                    "millrace: {topic}-{partition} has an open transaction at offset {offset}, so later records are \
                     left out{others}. To print them too, add --isolation read_uncommitted"
                ));
            }
        }
        Ok(())
    }

    /// A pipe or file gets the stored bytes unless a flag asks for JSON, whatever the profile says.
    fn decoding(
        &self,
        target: &Target,
        config: &Config,
        properties: &BTreeMap<String, String>,
    ) -> Result<Option<Decoding>, ClientError> {
        let is_wanted = !self.no_decode && (self.asks_for_json() || io::stdout().is_terminal());
        (is_wanted.then(|| self.new_decoding(target, config, properties))).transpose()
    }

    fn asks_for_json(&self) -> bool {
        self.decode || self.schema_registry.is_some()
    }

    fn new_decoding(
        &self,
        target: &Target,
        config: &Config,
        properties: &BTreeMap<String, String>,
    ) -> Result<Decoding, ClientError> {
        let registry = match schema_source::registry(self.schema_registry.as_deref(), properties) {
            // A file that is shared with other clients may name a registry that cannot be used here.
            Err(error) if !self.asks_for_json() => {
                tell(format_args!("millrace: no schemas are looked up: {error}"));
                None
            }
            registry => Some(SchemaSource::of(registry?, target)),
        };
        Ok(Decoding::new(config.clone(), registry))
    }

    fn printer(&mut self, decoding: Option<Decoding>) -> Result<Printer, ClientError> {
        let left = self.max_messages.unwrap_or(u64::MAX);
        if let Some(formatter) = self.formatter.take() {
            return Printer::new(Form::Kafka(formatter), decoding, left);
        }
        if self.format.is_some() && self.output == Output::Json {
            tell("millrace: --format has no effect with --output json");
        }
        let topic = if self.topics.len() > 1 { r"%t\t" } else { "" };
        let default = |rest| format!("{topic}{rest}").parse().expect("the default is valid");
        let form = match (self.output, self.format.take()) {
            (Output::Json, _) => Form::Json,
            (Output::Text, Some(format)) => Form::Text(format),
            (Output::Text, None) if io::stdout().is_terminal() => Form::Labelled {
                plain: default(r"%v\n"),
                decoded: default(r"%V %v\n"),
            },
            (Output::Text, None) => Form::Text(default(r"%v\n")),
        };
        Printer::new(form, decoding, left)
    }

    fn join_share_group(
        &self,
        cluster: &mut Cluster,
        config: &Config,
        group: &str,
    ) -> Result<ShareConsumer, ClientError> {
        let mut consumer =
            ShareConsumer::new(config, ShareConfig::new(group).stall_timeout(PATIENCE)).map_err(explained)?;
        match self.from {
            Place::Beginning | Place::End => start_new_group(cluster, config, group, self.from)?,
            Place::Offset(_) | Place::Time(_) => {
                return Err(ClientError::Refused(
                    "with --share, --from is beginning or end: move the group with `millrace group seek`".to_owned(),
                ));
            }
        }
        consumer
            .subscribe(self.topics.iter().map(String::as_str))
            .map_err(explained)?;
        Ok(consumer)
    }

    fn settings(&self) -> ConsumerConfig {
        let start = match self.from {
            // The plan has the real starts, and little is fetched before they take effect.
            _ if self.last.is_some() => Seek::End,
            Place::Beginning => Seek::Start,
            Place::End => Seek::End,
            Place::Offset(offset) => Seek::Nearest(offset),
            Place::Time(time) => Seek::Time(time),
        };
        let settings = ConsumerConfig::new()
            .isolation(self.isolation)
            .start_at(start)
            .stall_timeout(PATIENCE)
            .max_poll_interval(STAYING)
            .rebalance_timeout(REBALANCE)
            // One response ahead keeps the output busy, and little is fetched that is never printed.
            .prefetch_bytes(1 << 20);
        match &self.group {
            Some(group) => settings.group(group.as_str()),
            None => settings,
        }
    }
}
