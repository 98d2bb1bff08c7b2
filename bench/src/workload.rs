//! Workloads, each a table of a TOML file (`bench/workloads/`).

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::{Outcome, payload::Codec};

use serde::{Deserialize, Serialize};

/// Who produces and consumes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Client {
    /// This program, which needs little CPU.
    #[default]
    Own,
    /// librdkafka, with its defaults except for what the workload says.
    Librdkafka,
    /// The crate millrace-client, likewise. Its consumers take pushes and local sockets where offered.
    Millrace,
    /// Kafka's Java client, likewise. It only produces, at a fixed rate, and only in `compare`.
    Java,
}

/// One workload.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Workload {
    /// Short name, used for files, topics and rows of tables.
    pub name: String,
    /// Description for reports.
    pub title: String,
    /// Who produces and consumes: own, librdkafka, millrace or java.
    pub client: Client,
    /// Folder of Kafka's jars, for the Java client.
    #[serde(skip)]
    pub jars: Option<PathBuf>,
    /// Whether clients use TLS. It needs the client millrace or java, and `compare`.
    pub tls: bool,
    /// Records per second of all producers together. 0: as fast as `in_flight` allows, to measure
    /// throughput.
    pub rate: u64,
    /// Several rates: one workload for each, named after it. A run in which the target does not
    /// hold the rate is invalid.
    pub rates: Vec<u64>,
    /// Records that are due at the same time, at the same rate.
    pub burst: u64,
    /// Bytes of a record's value, at least 8: it begins with the time at which the record is due.
    pub record_bytes: usize,
    /// Largest batch, in bytes of records.
    pub batch_bytes: usize,
    /// Compression of batches: none, lz4 or zstd. With compression the values are repetitive.
    pub compression: Codec,
    /// How long a due record may wait for others, in microseconds.
    pub linger_us: u64,
    /// Partitions of the topic, which get records in turn.
    pub partitions: i32,
    /// Replicas of each partition.
    pub replicas: i16,
    /// Share of the records that go to partition 0, from 0 to 1.
    pub hot_share: f64,
    /// Connections that produce, each with a schedule of its own. Readers of a backlog need none.
    pub producers: usize,
    /// Connections that consume. Each reads all partitions with `fan_out`, otherwise its share of
    /// them.
    pub consumers: usize,
    /// Every consumer reads everything.
    pub fan_out: bool,
    /// Megabytes (10^6) that are written before the warm-up, for `backlog_readers`.
    pub backlog_mb: u64,
    /// Connections that each read the backlog from its beginning during the measured time.
    pub backlog_readers: usize,
    /// Whether the backlog stays in the operating system's page cache, from which Kafka reads.
    pub keep_page_cache: bool,
    /// Open connections that send nothing.
    pub idle_connections: usize,
    /// Acknowledgements: -1 all, 1 leader, 0 none, which needs consumers to measure a latency.
    pub acks: i16,
    /// Requests in flight per connection. Records that become due meanwhile are sent together in
    /// the next one.
    pub in_flight: usize,
    /// Whether the slowest 1 % are accounted for by cause. It needs a rate, and its threads add wake-ups.
    pub explain_tail: bool,
    /// Seconds of load before the measured time.
    pub warm_up: u64,
    /// Seconds measured.
    pub seconds: u64,
}

impl Default for Workload {
    fn default() -> Self {
        Self {
            name: "default".into(),
            title: String::new(),
            client: Client::Own,
            jars: None,
            tls: false,
            rate: 5000,
            rates: Vec::new(),
            burst: 1,
            record_bytes: 1000,
            batch_bytes: 16 << 10,
            compression: Codec::None,
            linger_us: 0,
            partitions: 8,
            replicas: 1,
            hot_share: 0.0,
            producers: 1,
            consumers: 0,
            fan_out: false,
            backlog_mb: 0,
            backlog_readers: 0,
            keep_page_cache: false,
            idle_connections: 0,
            acks: -1,
            in_flight: 5,
            explain_tail: false,
            warm_up: 2,
            seconds: 8,
        }
    }
}

impl Workload {
    /// The same with another client, which its name says.
    pub(crate) fn with_client(&self, client: Client) -> Self {
        let mut other = Self { client, ..self.clone() };
        let library = match client {
            Client::Own => return other,
            Client::Librdkafka => "librdkafka",
            Client::Millrace => "millrace-client",
            Client::Java => "java",
        };
        other.name = format!("{}-{library}", self.name);
        other.title = format!("{}, {library}", self.title);
        other
    }

    fn each_rate(self) -> Vec<Self> {
        if self.rates.is_empty() {
            return vec![self];
        }
        let at = |rate: &u64| Self {
            name: format!("{}-{rate}", self.name),
            title: format!("{}, {rate}/s", self.title),
            rate: *rate,
            rates: Vec::new(),
            ..self.clone()
        };
        self.rates.iter().map(at).collect()
    }
}

/// A workload on the command line. Defaults are those of [`Workload`].
#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct WorkloadOptions {
    /// Name of a standard workload, or of one in `--file`; the other options change it.
    #[arg(long)]
    workload: Option<String>,
    /// TOML file with workloads.
    #[arg(long)]
    file: Option<PathBuf>,
    /// Who produces and consumes.
    #[arg(long, value_enum)]
    client: Option<Client>,
    /// Records per second; 0 is as fast as possible.
    #[arg(long)]
    rate: Option<u64>,
    /// Records that are due at the same time.
    #[arg(long)]
    burst: Option<u64>,
    /// Bytes of a record's value.
    #[arg(long)]
    record_bytes: Option<usize>,
    /// Largest batch, in bytes.
    #[arg(long)]
    batch_bytes: Option<usize>,
    /// Microseconds that a record may wait for others.
    #[arg(long)]
    linger_us: Option<u64>,
    /// Partitions of the topic.
    #[arg(long)]
    partitions: Option<i32>,
    /// Replicas of each partition.
    #[arg(long)]
    replicas: Option<i16>,
    /// Connections that produce.
    #[arg(long)]
    producers: Option<usize>,
    /// Connections that consume.
    #[arg(long)]
    consumers: Option<usize>,
    /// Acknowledgements: -1 all, 1 leader, 0 none.
    #[arg(long, allow_negative_numbers = true)]
    acks: Option<i16>,
    /// Requests in flight per connection.
    #[arg(long)]
    in_flight: Option<usize>,
    /// Account for the slowest 1 % by cause: pauses of the host, bursts of writes, page faults.
    #[arg(long)]
    explain_tail: bool,
    /// Seconds of load before the measured time.
    #[arg(long)]
    warm_up: Option<u64>,
    /// Seconds measured.
    #[arg(long)]
    seconds: Option<u64>,
}

impl WorkloadOptions {
    /// The workload.
    ///
    /// # Errors
    /// There is none of that name, or it cannot be run.
    pub(crate) fn workload(&self) -> Outcome<Workload> {
        let mut w = match &self.workload {
            Some(name) => load(self.file.as_deref())?
                .into_iter()
                .find(|w| w.name == *name)
                .ok_or_else(|| format!("no workload is called {name}"))?,
            None => Workload::default(),
        };
        macro_rules! take {
            ($($field:ident)*) => { $(if let Some(value) = self.$field { w.$field = value; })* };
        }
        take!(client rate burst record_bytes batch_bytes linger_us partitions replicas producers consumers
            acks in_flight warm_up seconds);
        w.explain_tail |= self.explain_tail;
        check(&w)?;
        Ok(w)
    }
}

#[derive(Deserialize)]
struct File {
    workload: Vec<Workload>,
}

/// The workloads of `compare`, in order.
const STANDARD: &str = include_str!("../workloads/standard.toml");

/// Reads a file of workloads, or the standard ones.
///
/// # Errors
/// The file cannot be read, or says something that cannot be run.
pub(crate) fn load(file: Option<&Path>) -> Outcome<Vec<Workload>> {
    let text = match file {
        Some(file) => fs::read_to_string(file).map_err(|e| format!("{}: {e}", file.display()))?,
        None => STANDARD.to_owned(),
    };
    let workloads: Vec<Workload> = toml::from_str::<File>(&text)?
        .workload
        .into_iter()
        .flat_map(Workload::each_rate)
        .collect();
    workloads.iter().try_for_each(check_settings)?;
    Ok(workloads)
}

/// The standard workloads, for the help.
pub(crate) fn listed() -> String {
    let all = load(None).expect("a test loads them");
    let lines = all.iter().map(|w| format!("\n  {:16} {}", w.name, w.title));
    format!("Standard workloads, for --only:{}", lines.collect::<String>())
}

/// Checks that this build can run a workload.
pub(crate) fn check(w: &Workload) -> Outcome<()> {
    if w.client == Client::Librdkafka && !cfg!(feature = "rdkafka") {
        let cause = "librdkafka is not in this program: build it with --features rdkafka";
        return Err(format!("workload {}: {cause}", w.name).into());
    }
    check_settings(w)
}

fn check_settings(w: &Workload) -> Outcome<()> {
    let refuse = |what: &str| Err(format!("workload {}: {what}", w.name).into());
    if w.client == Client::Java && (w.rate == 0 || w.consumers > 0 || w.hot_share > 0.0 || w.burst > 1) {
        return refuse("the Java client needs a rate above 0, and no consumers, hot_share or burst");
    }
    if w.explain_tail && w.rate == 0 {
        return refuse("explain_tail needs a rate above 0");
    }
    if w.tls && !matches!(w.client, Client::Millrace | Client::Java) {
        return refuse("tls needs the client millrace or java");
    }
    if w.record_bytes < 8 {
        return refuse("record_bytes must be at least 8: a record carries its time of sending");
    }
    if w.partitions < 1 || w.producers + w.backlog_readers < 1 || w.in_flight < 1 || w.seconds < 1 || w.burst < 1 {
        return refuse(
            "partitions, producers, in_flight, burst and seconds must be at least 1; only backlog_readers need no producer",
        );
    }
    if w.compression != Codec::None && w.consumers > 0 {
        return refuse("consumers cannot decompress: use compression without consumers");
    }
    if w.backlog_mb > 0 && w.consumers > 0 {
        return refuse("consumers would read the backlog, too: use backlog_readers without consumers");
    }
    if (w.backlog_mb == 0) != (w.backlog_readers == 0) {
        return refuse("backlog_mb needs backlog_readers, and the other way round");
    }
    if w.acks == 0 && w.consumers == 0 {
        return refuse("with acks = 0 only consumers can measure a latency: add some");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_standard_workloads_can_be_run() {
        let workloads = load(None).expect("they parse");
        assert!(workloads.len() > 5);
    }

    #[test]
    fn a_build_without_librdkafka_refuses_only_the_workloads_that_need_it() {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("workloads/one-node.toml");
        for w in load(Some(&file)).expect("they parse") {
            let can_run = w.client != Client::Librdkafka || cfg!(feature = "rdkafka");
            assert_eq!(check(&w).is_ok(), can_run, "{}", w.name);
        }
    }

    #[test]
    fn a_sweep_is_a_workload_for_each_rate() {
        let swept = Workload {
            name: "sweep".into(),
            rates: vec![10, 20],
            ..Workload::default()
        };
        let names: Vec<_> = swept.each_rate().into_iter().map(|w| (w.name, w.rate)).collect();
        assert_eq!(names, [("sweep-10".to_owned(), 10), ("sweep-20".to_owned(), 20)]);
    }

    #[test]
    fn unknown_words_are_refused() {
        assert!(toml::from_str::<File>("[[workload]]\nname = \"x\"\nrecord_size = 3").is_err());
    }
}
