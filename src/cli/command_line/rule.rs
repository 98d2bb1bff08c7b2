//! `millrace rule`: limits for the topics whose names have a prefix.

use std::fmt::Display;

use clap::{
    Subcommand,
    builder::{PossibleValuesParser, TypedValueParser},
};
use millrace_broker::kafka::common::rules::{Command, RuleReport};
use millrace_cli_common::requests::Cluster;
use millrace_client::requests::{ClientError, terminal::escaped};
use millrace_cluster::{
    controller::rules::Limit,
    metadata::rules::{Durability, Rule},
};
use millrace_settings::ByteSize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::At;
use crate::{
    admin_command,
    output::{Output, or_dash, report, show, table},
};

/// `millrace rule …`
#[derive(Subcommand)]
pub enum RuleCommand {
    /// Limits the topics whose names have a prefix. What is not named keeps its limit.
    Set {
        /// The topics, such as 'fraud.*', or '*' for all. Every rule that matches a topic applies to it.
        #[arg(value_name = "PREFIX*", value_parser = prefix)]
        prefix: String,
        /// The limits.
        #[command(flatten)]
        limits: Limits,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Lists the rules over the topics that you may describe, what they use, and which topics break them.
    List {
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Deletes the rule of a prefix.
    Delete {
        /// The prefix as `rule list` shows it.
        #[arg(value_name = "PREFIX*", value_parser = prefix)]
        prefix: String,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
}

/// What the topics of a prefix may have.
#[derive(clap::Args)]
#[group(required = true, multiple = true)]
pub struct Limits {
    /// Most partitions of these topics together.
    #[arg(long, value_name = "N")]
    max_partitions: Option<u32>,
    /// Fewest replicas of each partition.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    min_replicas: Option<u16>,
    /// Weakest durability of each topic.
    #[arg(long, value_name = "LEVEL", value_parser = one_of::<Durability>(&["flushed", "written", "memory"]))]
    min_durability: Option<Durability>,
    /// Most that these topics together may keep on one replica, for example 500GiB. Each partition counts with its
    /// retention.bytes plus its segment.bytes, so each topic needs retention.bytes and cleanup.policy=delete.
    #[arg(long, value_name = "SIZE", value_parser = size)]
    max_bytes: Option<ByteSize>,
    /// Removes a limit from the rule. Can be given more than once.
    #[arg(
        long,
        value_name = "LIMIT",
        value_parser = one_of::<Limit>(&["max-partitions", "min-replicas", "min-durability", "max-bytes"])
    )]
    unset: Vec<Limit>,
}

fn prefix(pattern: &str) -> Result<String, &'static str> {
    let prefix = pattern.strip_suffix('*').map(str::to_owned);
    prefix.ok_or("a rule is for a prefix of names: end it with *, in quotes, such as 'fraud.*'")
}

fn size(text: &str) -> Result<ByteSize, &'static str> {
    text.parse().map_err(|_| "write a size, such as 500GiB")
}

/// Reads a variant by the name that it has in commands.
fn one_of<T>(words: &'static [&'static str]) -> impl TypedValueParser<Value = T>
where
    T: DeserializeOwned + Clone + Send + Sync + 'static,
{
    PossibleValuesParser::new(words).try_map(|word| serde_json::from_value(word.into()))
}

impl RuleCommand {
    /// Runs the command and returns what it prints.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn run(self) -> Result<String, ClientError> {
        match self {
            Self::Set {
                prefix,
                limits,
                output,
                at,
            } => {
                let command = Command::Set {
                    prefix,
                    limits: Rule {
                        max_partitions: limits.max_partitions,
                        min_replicas: limits.min_replicas,
                        min_durability: limits.min_durability,
                        max_bytes: limits.max_bytes.map(|size| size.0),
                    },
                    lifted: limits.unset,
                };
                let set = send(&at, &command)?;
                let deleted = || ClientError::Refused("the rule was set, and another command has deleted it".into());
                Ok(report(output, set.first().ok_or_else(deleted)?, text(&set)))
            }
            Self::List { output, at } => Ok(show(output, &send(&at, &Command::List)?, |all| text(all))),
            Self::Delete { prefix, output, at } => {
                let facts = json!({ "prefix": prefix });
                send(&at, &Command::Delete { prefix })?;
                Ok(report(output, &facts, "the rule is deleted\n".into()))
            }
        }
    }
}

fn send(at: &At, command: &Command) -> Result<Vec<RuleReport>, ClientError> {
    let mut cluster = Cluster::connect(&at.target()?)?;
    admin_command::send(cluster.any(), command)?.map_err(admin_command::refused)
}

fn text(all: &[RuleReport]) -> String {
    let head = [
        "prefix",
        "topics",
        "partitions",
        "bytes",
        "min replicas",
        "min durability",
    ];
    let mut text = table(head, &Vec::from_iter(all.iter().map(row)));
    for note in all.iter().flat_map(notes) {
        text += &format!("{}\n", escaped(&note));
    }
    text
}

fn used_of(used: impl Display, max: Option<impl Display>) -> String {
    max.map_or_else(|| used.to_string(), |max| format!("{used} of {max}"))
}

fn row(report: &RuleReport) -> [String; 6] {
    let bytes = match report.unbounded_topics {
        0 => ByteSize(report.bytes).to_string(),
        _ => "unbounded".to_owned(),
    };
    [
        format!("{}*", report.prefix),
        report.topics.to_string(),
        used_of(report.partitions, report.rule.max_partitions),
        used_of(bytes, report.rule.max_bytes.map(ByteSize)),
        or_dash(report.rule.min_replicas),
        or_dash(report.rule.min_durability),
    ]
}

/// A line for each way in which the topics break a rule.
fn notes(report: &RuleReport) -> Vec<String> {
    let RuleReport { prefix, rule, .. } = report;
    let mut notes = Vec::new();
    if rule.max_partitions.is_some_and(|max| report.partitions > max as usize) {
        notes.push(format!(
            "{prefix}* has more partitions than its rule allows, and gets no more"
        ));
    }
    if rule.max_bytes.is_some_and(|max| report.bytes > max) {
        notes.push(format!(
            "{prefix}* may keep more bytes than its rule allows, and gets no more"
        ));
    }
    for breaches in &report.breaches {
        let line = |reason| format!("topic {} breaks the rule for {prefix}*: {reason}", breaches.topic);
        notes.extend(breaches.reasons.iter().map(line));
    }
    let unnamed = report.breaking_topics.saturating_sub(report.breaches.len());
    if unnamed > 0 {
        notes.push(format!(
            "topics that break the rule for {prefix}* and are not shown: {unnamed}"
        ));
    }
    notes
}
