//! The commands that measure one feature on Millrace and Kafka in turn, each with its defaults:
//! [`transactions`], [`compaction`], [`groups`], [`overload`], [`volume`], [`backlog`] and `clients`. [`console`]
//! measures Millrace alone. They print one table, and store it as JSON. [`costs`] times many features briefly.

pub(crate) mod backlog;
mod client;
#[cfg(feature = "rdkafka")]
pub(crate) mod clients;
pub(crate) mod compaction;
pub(crate) mod console;
pub(crate) mod costs;
pub(crate) mod groups;
pub(crate) mod overload;
mod plain_clients;
mod quota;
pub(crate) mod transactions;
pub(crate) mod volume;

use std::{
    fs,
    path::PathBuf,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use bytestring::ByteString;
use millrace_client::requests::wire;

use crate::{
    Outcome, compare,
    entrants::{self, Entrant},
    load,
    protocol::Protocol,
    report,
    target::{Broker, Running, Target},
    workload::Workload,
};

/// Options of these commands.
#[derive(clap::Args)]
pub(crate) struct Common {
    /// Which brokers are measured, and with how many nodes.
    #[command(flatten)]
    choice: entrants::Choice,
    /// Folder for the results and the brokers' data.
    #[arg(long, default_value = "target/bench")]
    dir: PathBuf,
    /// Folder for the brokers' data, if that is not below `dir`.
    #[arg(skip)]
    data_dir: Option<PathBuf>,
    /// Rounds. The table has the median of each figure.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Seconds measured for each rate and latency.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
}

impl Common {
    fn time(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }

    /// Producers whose latency is compared with and without other work.
    fn workload(&self) -> Workload {
        Workload {
            warm_up: 1,
            seconds: self.seconds,
            ..Workload::default()
        }
    }
}

/// A running target, and what has been measured on it.
struct Subject {
    target: Target,
    /// Where its nodes keep their data and logs.
    folder: PathBuf,
    running: Running,
    broker: Broker,
    replicas: i16,
    /// Settings of its topics.
    configs: Vec<(String, String)>,
    /// Each figure's name, and its value in each round.
    figures: Vec<(String, Vec<f64>)>,
}

impl Subject {
    fn create_topic(&self, partitions: i32) -> Outcome<ByteString> {
        let name = unique_name();
        wire::create_topic(&self.broker.address, &name, partitions, self.replicas, &self.configs)?;
        Ok(name)
    }

    fn delete_topic(&self, topic: &str) -> Outcome<()> {
        Ok(wire::delete_topic(&self.broker.address, topic)?)
    }

    /// Runs `work` on a new topic of one partition, and deletes the topic.
    fn with_partition<T>(&self, work: impl FnOnce(&client::LedPartition) -> Outcome<T>) -> Outcome<T> {
        let topic = self.create_topic(1)?;
        let partition = client::LedPartition::all(&self.broker.address, &topic)?.pop();
        let result = work(&partition.ok_or("a new topic has no partition")?)?;
        self.delete_topic(&topic)?;
        Ok(result)
    }

    /// The p99 of producers on a topic of their own, in ms. `begin` is called when the measured time begins.
    fn produce_p99(&self, workload: &Workload, begin: impl FnOnce() -> Outcome<()>) -> Outcome<f64> {
        let topic = self.create_topic(workload.partitions)?;
        let (mut begin, mut begun) = (Some(begin), Ok(()));
        let measured = load::run(&self.broker, &topic, workload, || {
            if let Some(begin) = begin.take() {
                begun = begin();
            }
        })?;
        begun?;
        if let Some(reason) = measured.invalid {
            eprintln!("  the next producers' p99 is not reliable: {reason}");
        }
        self.delete_topic(&topic)?;
        Ok(measured.produce.value_at_quantile(0.99) as f64 / 1e6)
    }

    /// How often Millrace has logged the text of each named event. Other targets have no counts.
    fn count_events(&self, events: &[(&str, &str)]) -> Outcome<Vec<usize>> {
        let Target::Millrace { nodes, .. } = self.target else {
            return Ok(Vec::new());
        };
        let log_of = |node: usize| fs::read_to_string(self.folder.join(format!("{node}/broker.log")));
        let logs = (1..=nodes).map(log_of).collect::<Result<String, _>>()?;
        Ok(events.iter().map(|(_, text)| logs.matches(text).count()).collect())
    }

    fn note(&mut self, name: &str, value: f64) {
        eprintln!("  {name}: {value:.2}");
        match self.figures.iter_mut().find(|(known, _)| *known == name) {
            Some((_, values)) => values.push(value),
            None => self.figures.push((name.to_owned(), vec![value])),
        }
    }
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

/// A name or id that is new, also on a broker that outlives this process.
fn unique_name() -> ByteString {
    static NAMES: AtomicU64 = AtomicU64::new(0);
    let number = NAMES.fetch_add(1, Ordering::Relaxed);
    format!("bench-{}-{number}", std::process::id()).into()
}

/// A target's name and figures.
type Column = (String, Vec<(String, Vec<f64>)>);

/// Measures the brokers that speak Kafka's protocol and have their defaults.
fn run(common: &Common, feature: &str, measure: impl Fn(&mut Subject) -> Outcome<()>) -> Outcome<()> {
    let mut entrants = entrants::all(&common.choice)?;
    entrants.retain(|entrant| match &entrant.target {
        Target::Millrace { settings, .. } => settings.is_empty(),
        Target::Kafka { .. } | Target::External { .. } => true,
        Target::Floor { .. } | Target::Relay { .. } | Target::Nats { .. } | Target::Redis { .. } => false,
    });
    run_each(entrants, common, feature, measure)
}

/// Starts each target on an empty folder, measures it and stops it. If one fails, the others are
/// still measured and the table is printed before the error is returned.
fn run_each(
    entrants: Vec<Entrant>,
    common: &Common,
    feature: &str,
    measure: impl Fn(&mut Subject) -> Outcome<()>,
) -> Outcome<()> {
    let (mut columns, mut outcome): (Vec<Column>, _) = (Vec::new(), Ok(()));
    for mut entrant in entrants {
        eprintln!("{}", entrant.target.describe());
        let (variant, folder) = (
            entrant.variants.remove(0),
            common
                .data_dir
                .as_ref()
                .unwrap_or(&common.dir)
                .join("broker")
                .join(&entrant.name),
        );
        let running = entrant.target.start(&folder)?;
        let mut subject = Subject {
            broker: running.broker(Protocol::Kafka),
            running,
            target: entrant.target,
            folder: folder.clone(),
            replicas: common.choice.replicas().unwrap_or(1),
            configs: variant.configs,
            figures: Vec::new(),
        };
        let measured = measure(&mut subject);
        subject.running.stop();
        match measured {
            Ok(()) => compare::settle(&folder)?,
            Err(error) => outcome = Err(format!("{}: {error}; see {}", variant.name, folder.display()).into()),
        }
        columns.push((variant.name, subject.figures));
    }
    print!("{}", table(&columns));
    fs::write(
        common.dir.join(format!("{feature}.json")),
        serde_json::to_vec_pretty(&columns)?,
    )?;
    outcome
}

/// A Markdown table of the medians, with the ratio of the first two targets.
fn table(columns: &[Column]) -> String {
    let row = |cells: Vec<String>| format!("| {} |\n", cells.join(" | "));
    let mut head = vec![String::new()];
    head.extend(columns.iter().map(|(name, _)| name.clone()));
    if let [(first, _), (second, _), ..] = columns {
        head.push(format!("{first} / {second}"));
    }
    let mut text = row(head.clone()) + &row(vec!["---".into(); head.len()]);
    let longest = columns.iter().map(|(_, figures)| figures).max_by_key(|f| f.len());
    for (name, _) in longest.into_iter().flatten() {
        let median = |(_, figures): &Column| report::median(figures.iter().find(|(n, _)| n == name)?.1.iter().copied());
        let mut values: Vec<_> = columns.iter().map(median).collect();
        if let [first, second, ..] = values[..] {
            values.push(first.zip(second).and_then(|(a, b)| report::ratio(a, b)));
        }
        let cells = values.iter().map(|v| v.map_or("-".into(), |v| format!("{v:.2}")));
        text += &row([name.clone()].into_iter().chain(cells).collect());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_has_medians_and_their_ratio() {
        let ours = vec![("rate".into(), vec![9.0, 1.0, 6.0]), ("stall".into(), vec![4.0])];
        let text = table(&[("A".into(), ours), ("B".into(), vec![("rate".into(), vec![1.0, 3.0])])]);
        let rows: Vec<_> = text.lines().collect();
        assert_eq!(rows[0], "|  | A | B | A / B |");
        assert_eq!(rows[2..], ["| rate | 6.00 | 2.00 | 3.00 |", "| stall | 4.00 | - | - |"]);
    }
}
