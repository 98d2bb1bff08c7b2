//! `kafka-console-consumer`: prints records as they come.

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use clap::{ArgGroup, ArgMatches, CommandFactory, Parser};
use millrace_cli_common::requests::{Cluster, offsets::Place};
use millrace_cli_records::consume::{Column, Following, Formatter};
use millrace_client::{
    consumer::Isolation,
    requests::{ClientError, tell},
};

use super::{
    connect::{CHECK_WAIT, IN_ERRORS, ToolClient, WORK_WAIT},
    console::{self, LineProperties},
    flags,
    pattern::{self, Pattern, name_of},
    tool::{Tool, refused},
};
use crate::command_line::{
    config::{self, ResourceKind},
    name_and_value,
};

const USE_CONSUME: &str = "Use `millrace consume` with --format, --decode or --output json";

pub(super) const TOOL: Tool = Tool {
    name: "kafka-console-consumer",
    command: ConsumerTool::command,
    unsupported: &[
        ("--enable-systest-events", "Leave it out"),
        ("--new-consumer", "Leave it out"),
    ],
    usage_code: 1,
    run,
};

/// Prints the records of topics as they come.
#[derive(Parser)]
#[command(group = ArgGroup::new("topics").required(true).args(["topic", "include"]))]
struct ConsumerTool {
    /// Brokers of the cluster, separated by commas.
    #[arg(long, alias = IN_ERRORS, value_name = "HOST:PORT")]
    bootstrap_server: String,
    /// Name of the topic.
    #[arg(long)]
    topic: Option<String>,
    /// Regular expression for the topics. Those that are created later are not read.
    #[arg(long, visible_alias = "whitelist", value_name = "PATTERN", value_parser = Pattern::new)]
    include: Option<Pattern>,
    /// Begin with the oldest record, unless the group has an offset.
    #[arg(long)]
    from_beginning: bool,
    /// Read only this partition.
    #[arg(long, value_name = "P", conflicts_with = "include", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// With --partition: where to begin. It is earliest, latest or an offset.
    #[arg(long, requires = "partition", conflicts_with = "from_beginning", value_parser = offset)]
    offset: Option<Place>,
    /// Join this group, and commit the offsets of what is printed.
    #[arg(long)]
    group: Option<String>,
    /// End after this many records; -1 sets no limit.
    #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = clap::value_parser!(i64).range(-1..))]
    max_messages: Option<i64>,
    /// End when no record has come for this time; a negative number sets no limit.
    #[arg(long, value_name = "MS", allow_negative_numbers = true)]
    timeout_ms: Option<i64>,
    /// read_committed or read_uncommitted [default: read_committed]
    #[arg(long, value_name = "LEVEL")]
    isolation_level: Option<Isolation>,
    /// File with client properties, such as those for TLS and SASL.
    #[arg(long, visible_alias = "consumer.config", value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// A client property, which overrides the file. Can be given more than once.
    #[arg(long, visible_alias = "consumer-property", value_name = "NAME=VALUE", value_parser = name_and_value)]
    command_property: Vec<(String, String)>,
    /// How to print a record: print.timestamp, print.partition, print.offset, print.headers, print.key,
    /// print.value, key.separator, line.separator, headers.separator or null.literal. Can be given more
    /// than once.
    #[arg(long, visible_alias = "property", value_name = "NAME=VALUE", value_parser = name_and_value)]
    formatter_property: Vec<(String, String)>,
    /// File with such properties.
    #[arg(long, value_name = "FILE")]
    formatter_config: Option<PathBuf>,
    /// Only DefaultMessageFormatter.
    #[arg(long, value_name = "CLASS")]
    formatter: Option<String>,
    /// Only StringDeserializer.
    #[arg(long, value_name = "CLASS")]
    key_deserializer: Option<String>,
    /// Only StringDeserializer.
    #[arg(long, value_name = "CLASS")]
    value_deserializer: Option<String>,
    /// Changes nothing, because every record can be printed.
    #[arg(long = "skip-message-on-error")]
    _skip_message_on_error: bool,
}

fn offset(text: &str) -> Result<Place, &'static str> {
    match (text.to_ascii_lowercase().as_str(), text.parse()) {
        ("earliest", _) => Ok(Place::Beginning),
        ("latest", _) => Ok(Place::End),
        (_, Ok(offset @ 0..)) => Ok(Place::Offset(offset)),
        _ => Err("write earliest, latest or an offset"),
    }
}

fn run(matches: &ArgMatches) -> Result<String, ClientError> {
    let options: ConsumerTool = flags::options(matches);
    let client = console::client(
        TOOL.name,
        &options.bootstrap_server,
        options.command_config.as_deref(),
        &options.command_property,
        &[
            "allow.auto.create.topics",
            "auto.offset.reset",
            "enable.auto.commit",
            "group.id",
            "isolation.level",
        ],
    )?;
    let group = options.group(&client)?;
    let from = options.start(&client)?;
    let isolation = match (options.isolation_level, client.get("isolation.level")) {
        (None, Some(level)) => (level.parse()).map_err(|error| refused(format!("isolation.level={level}: {error}")))?,
        (level, _) => level.unwrap_or(Isolation::ReadCommitted),
    };
    let mut formatter = options.formatter()?;
    let idle_timeout = (options.timeout_ms).and_then(|ms| Some(Duration::from_millis(ms.try_into().ok()?)));
    let wait = client.wait_or(idle_timeout.map_or(WORK_WAIT, |timeout| timeout.max(CHECK_WAIT)))?;
    let mut topics = Vec::from_iter(options.topic.clone());
    let mut cluster = match &options.topic {
        Some(topic) => console::connect_to_topic(&client, topic, is_on(&client, "allow.auto.create.topics")?, wait)?,
        None => client.connect_when(wait, |cluster| {
            let selected = pattern::select(cluster, options.include.as_ref())?;
            let external = selected.iter().filter(|topic| !topic.is_internal);
            topics = external.map(|topic| name_of(topic).to_owned()).collect();
            Ok(topics.is_empty().then(|| refused("no topic matches --include")))
        })?,
    };
    if options.include.is_some() {
        let names = topics.join(", ");
        tell(format_args!(
            "{}: reading {names}, but no topic that is created later",
            TOOL.name
        ));
    }
    if formatter.columns.contains(&Column::Timestamp) {
        formatter.log_append_topics = log_append_topics(&mut cluster, &topics)?;
    }
    let following = Following {
        topics,
        partition: options.partition,
        group,
        from,
        isolation,
        max_messages: options.max_messages.and_then(|count| count.try_into().ok()),
        idle_timeout,
        formatter,
    };
    let count = following.run(&client.target)?;
    tell(format_args!("Processed a total of {count} messages"));
    Ok(String::new())
}

/// The value of a client property whose default is true.
fn is_on(client: &ToolClient, name: &str) -> Result<bool, ClientError> {
    client.get(name).map_or(Ok(true), |value| console::boolean(name, value))
}

impl ConsumerTool {
    fn group(&self, client: &ToolClient) -> Result<Option<String>, ClientError> {
        let in_properties = client.get("group.id");
        let Some(group) = self.group.as_deref().or(in_properties) else {
            return Ok(None);
        };
        if let Some(other) = in_properties.filter(|other| *other != group) {
            return Err(refused(format!(
                "--group is {group}, but group.id is {other}: leave one out"
            )));
        }
        if self.partition.is_some() {
            return Err(refused(
                "a group chooses its partitions: leave out --partition or the group",
            ));
        }
        if !is_on(client, "enable.auto.commit")? {
            return Err(refused(
                "enable.auto.commit=false is not supported with a group: leave out the group to commit nothing",
            ));
        }
        Ok(Some(group.to_owned()))
    }

    fn start(&self, client: &ToolClient) -> Result<Place, ClientError> {
        let default = if self.from_beginning {
            Place::Beginning
        } else {
            Place::End
        };
        if self.partition.is_some() {
            return Ok(self.offset.unwrap_or(default));
        }
        match client.get("auto.offset.reset") {
            None => Ok(default),
            Some("earliest") => Ok(Place::Beginning),
            Some("latest") if self.from_beginning => Err(refused(
                "--from-beginning contradicts auto.offset.reset=latest: leave one out",
            )),
            Some("latest") => Ok(Place::End),
            Some(other) => Err(refused(format!(
                "auto.offset.reset={other} is not supported: write earliest or latest, or use `millrace consume --from`"
            ))),
        }
    }

    fn formatter(&self) -> Result<Formatter, ClientError> {
        let mut properties = LineProperties::read(self.formatter_config.as_deref(), &self.formatter_property)?;
        check_class("--formatter", self.formatter.as_deref(), "DefaultMessageFormatter")?;
        check_class(
            "--key-deserializer",
            self.key_deserializer.as_deref(),
            "StringDeserializer",
        )?;
        check_class(
            "--value-deserializer",
            self.value_deserializer.as_deref(),
            "StringDeserializer",
        )?;
        for name in ["key.deserializer", "value.deserializer", "headers.deserializer"] {
            check_class(name, properties.take(name).as_deref(), "StringDeserializer")?;
        }
        for name in ["print.epoch", "print.delivery"] {
            if properties.take_bool(name, false)? {
                return Err(refused(format!("{name} is not supported: leave it out")));
            }
        }
        let mut columns = Vec::new();
        for (name, column) in [
            ("print.timestamp", Column::Timestamp),
            ("print.partition", Column::Partition),
            ("print.offset", Column::Offset),
            ("print.headers", Column::Headers),
            ("print.key", Column::Key),
            ("print.value", Column::Value),
        ] {
            if properties.take_bool(name, column == Column::Value)? {
                columns.push(column);
            }
        }
        let formatter = Formatter {
            columns,
            key_separator: properties.take_or("key.separator", "\t"),
            line_separator: properties.take_or("line.separator", "\n"),
            headers_separator: properties.take_or("headers.separator", ","),
            null_literal: properties.take_or("null.literal", "null"),
            log_append_topics: BTreeSet::new(),
        };
        properties.finish(TOOL.name);
        Ok(formatter)
    }
}

/// Refuses the Java class of an `option`, unless its name without the package is `supported`.
fn check_class(option: &str, class: Option<&str>, supported: &str) -> Result<(), ClientError> {
    match class.filter(|class| class.rsplit('.').next() != Some(supported)) {
        Some(class) => Err(refused(format!(
            "{option} supports only {supported}, not {class}. {USE_CONSUME}"
        ))),
        None => Ok(()),
    }
}

/// The client does not say which kind of timestamp a record has, so the topic's setting decides.
fn log_append_topics(cluster: &mut Cluster, topics: &[String]) -> Result<BTreeSet<String>, ClientError> {
    let mut found = BTreeSet::new();
    for topic in topics {
        let settings = config::describe(cluster, ResourceKind::Topic, topic)
            .map_err(|error| refused(format!("print.timestamp needs the topic's settings: {error}")))?;
        let kind = settings.iter().find(|setting| setting.name == "message.timestamp.type");
        if kind.is_some_and(|kind| kind.value.as_deref() == Some("LogAppendTime")) {
            found.insert(topic.clone());
        }
    }
    Ok(found)
}
