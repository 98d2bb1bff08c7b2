//! `millrace topic`: topics and their partitions.

mod delete;
mod tiering;
mod trim;

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;
use clap::Subcommand;
use millrace_broker::shard::durability::Level;
use millrace_cli_common::requests::{
    Cluster,
    attempts::Attempts,
    offsets::{self, EARLIEST, LATEST, Place},
};
use millrace_client::requests::{ClientError, terminal::escaped};
use millrace_cluster::controller::configs::DURABILITY;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        CreatePartitionsRequest, CreateTopicsRequest,
        create_partitions::CreatePartitionsTopic,
        create_topics::{CreatableTopic, CreatableTopicConfig},
    },
};
use millrace_settings::{BACKUP, StaticSettings};
use serde::Serialize;
use serde_json::json;

pub(super) use self::delete::delete;
use self::{tiering::Tiering, trim::Mode};
use super::{
    At,
    config::{self, ResourceKind},
    name_and_value,
    partitions::tell_of_missing_offsets,
    place::place,
    question,
    topic_restore::TopicRestore,
};
use crate::{
    admin::replicas::{self, ids},
    output::{Output, or_dash, report, show, table},
};

/// How long the controller may take, ms.
const TIMEOUT_MS: i32 = 30_000;

/// `millrace topic …`
#[derive(Subcommand)]
pub enum TopicCommands {
    /// Creates a topic.
    Create {
        /// Name of the topic.
        name: String,
        /// Number of partitions [default: num.partitions of the broker]
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
        partitions: Option<i32>,
        /// Replicas of each partition [default: default.replication.factor of the broker]
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
        replicas: Option<i16>,
        /// Setting of the topic, such as retention.ms=7d. Can be given more than once.
        #[arg(long = "config", value_name = "KEY=VALUE", value_parser = name_and_value)]
        configs: Vec<(String, String)>,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
        /// Succeed if the topic exists, and leave it as it is.
        #[arg(long)]
        if_not_exists: bool,
    },
    /// Lists all topics.
    List {
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Shows the partitions of a topic, its settings that differ from the default, and its durability.
    Describe {
        /// Name of the topic.
        name: String,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Deletes a topic with all its records. On a terminal, it asks before it deletes an internal one.
    Delete {
        /// Name of the topic.
        name: String,
        /// Do not ask.
        #[arg(long, short)]
        yes: bool,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Adds partitions to a topic. Keys may then belong to other partitions than before.
    AddPartitions {
        /// Name of the topic.
        name: String,
        /// Number of partitions that the topic has afterwards.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
        partitions: i32,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Changes how many replicas each partition has, and waits until they are in sync.
    SetReplicas {
        /// Name of the topic.
        name: String,
        /// Replicas of each partition.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
        replicas: u16,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Deletes the records of one partition before an offset. It is for programs: the command line
    /// gives [`Self::TrimPartitions`].
    #[command(skip)]
    Trim {
        /// Name of the topic.
        name: String,
        /// Number of the partition.
        partition: i32,
        /// The first offset that stays.
        before: i64,
        /// The cluster.
        at: At,
    },
    /// Deletes the records before an offset or a time. On a terminal, it asks first unless
    /// --partition is given.
    #[command(name = "trim")]
    TrimPartitions {
        /// Name of the topic.
        name: String,
        /// Numbers of the partitions [default: all of them]
        #[arg(long, value_name = "P,…", value_delimiter = ',', value_parser = clap::value_parser!(i32).range(0..))]
        partition: Vec<i32>,
        /// The first record that stays: an offset, a time such as 2026-01-31T12:00:00Z, or an age such
        /// as 7d. end deletes all records.
        #[arg(long, value_name = "PLACE", value_parser = place, allow_hyphen_values = true)]
        before: Place,
        /// Only print what would change.
        #[arg(long)]
        dry_run: bool,
        /// Do not ask.
        #[arg(long, short)]
        yes: bool,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Brings a topic back from a restore point, such as one that was deleted. It needs
    /// remote.storage.backup.retention.ms, overwrites nothing, and can be repeated after an interruption.
    Restore(TopicRestore),
}

/// A line of `topic list`.
#[derive(Serialize)]
struct Listed {
    name: String,
    partitions: usize,
    replicas: usize,
    /// Partitions without a leader.
    offline: usize,
}

/// What `topic describe` shows.
#[derive(Serialize)]
struct Described {
    name: String,
    partitions: Vec<ShownPartition>,
    /// Settings that differ from the default.
    settings: Option<BTreeMap<String, Option<String>>>,
    /// Why the broker has refused the settings, and with them all that follows.
    #[serde(skip_serializing_if = "Option::is_none")]
    settings_hidden: Option<String>,
    /// `None` if the broker has no such setting.
    durability: Option<Promise>,
    /// Only for a tiered topic of Millrace.
    #[serde(skip_serializing_if = "Option::is_none")]
    tiering: Option<Tiering>,
    /// Only for a topic that is backed up instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    backup: Option<Tiering>,
}

/// What an acknowledgement means for a topic.
#[derive(Serialize)]
struct Promise {
    level: &'static str,
    promise: &'static str,
}

impl Promise {
    fn of(topic: &str, settings: &[config::Setting]) -> Option<Self> {
        let value = |name: &str| settings.iter().find(|s| s.name == name)?.value.as_deref();
        value(DURABILITY)?;
        let level = Level::of(topic, &StaticSettings::default().topic(value));
        Some(Self {
            level: level.name(),
            promise: level.promise(),
        })
    }
}

#[derive(Serialize)]
struct ShownPartition {
    partition: i32,
    /// `None` if it is offline; then there are no offsets, either.
    leader: Option<i32>,
    replicas: Vec<i32>,
    isr: Vec<i32>,
    start_offset: Option<i64>,
    end_offset: Option<i64>,
}

impl TopicCommands {
    /// Runs the command and returns what it prints.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn run(self) -> Result<String, ClientError> {
        match self {
            Self::Restore(restore) => restore.run(),
            Self::Create {
                name,
                partitions,
                replicas,
                configs,
                output,
                at,
                if_not_exists,
            } => {
                let topic = CreatableTopic {
                    name: ByteString::from(name.as_str()),
                    num_partitions: partitions.unwrap_or(-1),
                    replication_factor: replicas.unwrap_or(-1),
                    configs: creatable_configs(configs)?,
                    ..Default::default()
                };
                let Some(created) = create(&mut Cluster::connect(&at.target()?)?, topic, if_not_exists)? else {
                    let facts = json!({ "name": name, "partitions": null, "replicas": null, "existed": true });
                    return Ok(report(
                        output,
                        &facts,
                        format!("topic {name} exists, and is unchanged\n"),
                    ));
                };
                Ok(show(output, &created, Created::to_text))
            }
            Self::List { output, at } => {
                let topics = list(&mut Cluster::connect(&at.target()?)?)?;
                Ok(show(output, &topics, |topics| {
                    let row = |t: &Listed| {
                        let numbers = [t.partitions, t.replicas, t.offline].map(|n| n.to_string());
                        let [partitions, replicas, offline] = numbers;
                        [t.name.clone(), partitions, replicas, offline]
                    };
                    let rows: Vec<_> = topics.iter().map(row).collect();
                    table(["topic", "partitions", "replicas", "offline"], &rows)
                }))
            }
            Self::Describe { name, output, at } => {
                let topic = describe(&mut Cluster::connect(&at.target()?)?, &name)?;
                Ok(show(output, &topic, Described::to_text))
            }
            Self::Delete { name, yes, output, at } => {
                delete(&at.target()?, &name, yes)?;
                Ok(report(
                    output,
                    &json!({ "name": name }),
                    format!("topic {name} is deleted\n"),
                ))
            }
            Self::AddPartitions {
                name,
                partitions,
                output,
                at,
            } => {
                let topic = CreatePartitionsTopic {
                    name: ByteString::from(name.as_str()),
                    count: partitions,
                    assignments: None,
                };
                let mut cluster = Cluster::connect(&at.target()?)?;
                cluster.topic(&ByteString::from(name.as_str()))?;
                add_partitions(&mut cluster, topic)?;
                let facts = json!({ "name": name, "partitions": partitions });
                Ok(report(
                    output,
                    &facts,
                    format!("topic {name} has {partitions} partitions\n"),
                ))
            }
            Self::SetReplicas {
                name,
                replicas,
                output,
                at,
            } => {
                let text = replicas::set_count(&at.target()?, &name, replicas.into())?;
                Ok(report(output, &json!({ "name": name, "replicas": replicas }), text))
            }
            Self::Trim {
                name,
                partition,
                before,
                at,
            } => {
                // DeleteRecords takes -1 for the end.
                let before = if before == LATEST {
                    Place::End
                } else {
                    Place::Offset(before)
                };
                Ok(trim::trim(&at.target()?, &name.into(), &[partition], before, Mode::Delete)?.to_text())
            }
            Self::TrimPartitions {
                name,
                partition,
                before,
                dry_run,
                yes,
                output,
                at,
            } => {
                let mode = if dry_run {
                    Mode::DryRun
                } else if partition.is_empty() && !yes && question::can_ask() {
                    Mode::Ask
                } else {
                    Mode::Delete
                };
                let trimmed = trim::trim(&at.target()?, &name.into(), &partition, before, mode)?;
                Ok(show(output, &trimmed, trim::Trimmed::to_text))
            }
        }
    }
}

/// What `topic create` shows. Old brokers do not report the numbers.
#[derive(Serialize)]
pub(super) struct Created {
    name: String,
    partitions: Option<i32>,
    replicas: Option<i16>,
}

impl Created {
    fn to_text(&self) -> String {
        let shape = self.partitions.zip(self.replicas);
        let shape =
            shape.map(|(partitions, replicas)| format!(": partitions {partitions}, replicas of each {replicas}"));
        format!("topic {} is created{}\n", self.name, shape.unwrap_or_default())
    }
}

pub(super) fn creatable_configs(settings: Vec<(String, String)>) -> Result<Vec<CreatableTopicConfig>, ClientError> {
    let config = |(name, value): (String, String)| CreatableTopicConfig {
        name: name.into(),
        value: Some(value.into()),
    };
    Ok(config::without_units(settings)?.into_iter().map(config).collect())
}

pub(super) fn add_partitions(cluster: &mut Cluster, topic: CreatePartitionsTopic) -> Result<(), ClientError> {
    let subject = format!("topic {}", topic.name);
    let request = CreatePartitionsRequest {
        topics: vec![topic],
        timeout_ms: TIMEOUT_MS,
        ..Default::default()
    };
    for result in cluster.any().call(3, &request)?.results {
        ClientError::check_about(&subject, result.error_code, result.error_message.as_ref())?;
    }
    Ok(())
}

/// `None` if the topic exists and `may_exist` allows that.
pub(super) fn create(
    cluster: &mut Cluster,
    topic: CreatableTopic,
    may_exist: bool,
) -> Result<Option<Created>, ClientError> {
    let request = CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: TIMEOUT_MS,
        ..Default::default()
    };
    let topic = cluster.any().call(7, &request)?.topics.pop();
    let topic = topic.ok_or_else(|| ClientError::Response("it does not have the topic".to_owned()))?;
    if may_exist && topic.error_code == ResponseError::TopicAlreadyExists.code() {
        return Ok(None);
    }
    let name = topic.name.to_string();
    ClientError::check_about(&format!("topic {name}"), topic.error_code, topic.error_message.as_ref())?;
    let is_known = topic.num_partitions > 0;
    Ok(Some(Created {
        name,
        partitions: is_known.then_some(topic.num_partitions),
        replicas: is_known.then_some(topic.replication_factor),
    }))
}

fn list(cluster: &mut Cluster) -> Result<Vec<Listed>, ClientError> {
    let mut topics: Vec<Listed> = (cluster.metadata(None)?.topics.iter())
        .map(|t| Listed {
            name: t.name.as_ref().map(ToString::to_string).unwrap_or_default(),
            partitions: t.partitions.len(),
            replicas: t.partitions.iter().map(|p| p.replica_nodes.len()).max().unwrap_or(0),
            offline: t.partitions.iter().filter(|p| p.leader_id < 0).count(),
        })
        .collect();
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(topics)
}

fn describe(cluster: &mut Cluster, name: &str) -> Result<Described, ClientError> {
    let topic = ByteString::from(name);
    let partitions = cluster.topic(&topic)?.partitions;
    let numbers: BTreeSet<i32> = partitions.iter().map(|p| p.partition_index).collect();
    let mut attempts = Attempts::new(offsets::ELECTION);
    let starts = offsets::list(cluster, &topic, &numbers, EARLIEST, &mut attempts)?;
    let ends = offsets::list(cluster, &topic, &numbers, LATEST, &mut attempts)?;
    let (settings, settings_hidden) = match config::describe(cluster, ResourceKind::Topic, name) {
        // Whoever may read a topic may see its partitions, but its settings need a right of their own.
        Err(ClientError::Refused(reason)) => (Vec::new(), Some(reason)),
        settings => (settings?, None),
    };
    // The table shows which partitions have no leader at all.
    let led = partitions.iter().filter(|p| p.leader_id >= 0);
    tell_of_missing_offsets(led.filter(|p| !ends.contains_key(&p.partition_index)).count());
    let durability = Promise::of(name, &settings);
    let value = |name: &str| settings.iter().find(|s| s.name == name)?.value.as_deref();
    let mut uploads = || {
        let responsive = (partitions.iter()).filter(|p| p.leader_id >= 0 && ends.contains_key(&p.partition_index));
        Tiering::of(cluster, name, responsive.map(|p| p.leader_id).collect())
    };
    // Kafka has no durability, and would not understand the question.
    let tiering = (durability.is_some() && value("remote.storage.enable") == Some("true")).then(&mut uploads);
    // Only the leaders know whether the cluster has a store, and the feature level.
    let may_have_backup = value(BACKUP).is_some_and(|backup| backup != "false");
    let backup = (tiering.is_none() && may_have_backup)
        .then(uploads)
        .filter(Tiering::has_uploads);
    let partition = partitions.into_iter().map(|p| ShownPartition {
        partition: p.partition_index,
        leader: (p.leader_id >= 0).then_some(p.leader_id),
        replicas: p.replica_nodes,
        isr: p.isr_nodes,
        start_offset: starts.get(&p.partition_index).copied(),
        end_offset: ends.get(&p.partition_index).copied(),
    });
    let changed = settings.into_iter().filter(|s| !s.is_default());
    Ok(Described {
        name: name.to_owned(),
        partitions: partition.collect(),
        durability,
        tiering,
        backup,
        settings: (settings_hidden.is_none()).then(|| changed.map(|s| (s.name, s.value)).collect()),
        settings_hidden,
    })
}

impl Described {
    fn to_text(&self) -> String {
        let row = |p: &ShownPartition| {
            [
                p.partition.to_string(),
                or_dash(p.leader),
                ids(&p.replicas),
                ids(&p.isr),
                or_dash(p.start_offset),
                or_dash(p.end_offset),
            ]
        };
        let rows: Vec<_> = self.partitions.iter().map(row).collect();
        let head = [
            "partition",
            "leader",
            "replicas",
            "in sync",
            "start offset",
            "end offset",
        ];
        let setting = |(name, value): (&String, &Option<String>)| {
            let value = config::with_readable(name, value.as_deref());
            format!("{}={}\n", escaped(name), escaped(&value))
        };
        let promise = (self.durability.iter()).map(|d| format!("durability {}: {}\n", d.level, d.promise));
        let tiering = self.tiering.iter().map(|tiering| format!("\n{}", tiering.to_text()));
        let backup = (self.backup.iter()).map(|backup| format!("\nbackup:\n{}", backup.to_text()));
        let hidden = (self.settings_hidden.iter()).map(|reason| format!("the settings are not shown: {reason}\n"));
        table(head, &rows)
            + &(self.settings.iter().flatten().map(setting))
                .chain(hidden)
                .chain(promise)
                .chain(tiering)
                .chain(backup)
                .collect::<String>()
    }
}
