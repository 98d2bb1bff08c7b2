//! `millrace config`: settings of topics, brokers and groups that can be changed while they serve.

use std::collections::BTreeMap;

use bytestring::ByteString;
use clap::{Subcommand, ValueEnum};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        DescribeConfigsRequest, IncrementalAlterConfigsRequest,
        describe_configs::DescribeConfigsResource,
        incremental_alter_configs::{AlterConfigsResource, AlterableConfig},
    },
};
use serde::Serialize;

use super::{At, name_and_value};
use crate::{
    cli::output::{Output, or_dash, show, table},
    client::{ClientError, Cluster, Connection},
};

/// `millrace config …`
#[derive(Subcommand)]
pub enum Config {
    /// Shows the settings of a topic, broker or group.
    Get {
        /// What the settings are of.
        kind: Kind,
        /// Name of the topic or group, or id of the broker.
        name: String,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Changes settings of a topic, broker or group, all or none of them.
    Set {
        /// What the settings are of.
        kind: Kind,
        /// Name of the topic or group, or id of the broker.
        name: String,
        /// The settings with their values.
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = name_and_value)]
        settings: Vec<(String, String)>,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Shows the settings that differ between two topics, brokers or groups.
    Diff {
        /// What the settings are of.
        kind: Kind,
        /// Name of a topic or group, or id of a broker.
        name: String,
        /// Name of the other topic or group, or id of the other broker.
        other: String,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Returns settings of a topic, broker or group to their defaults.
    Unset {
        /// What the settings are of.
        kind: Kind,
        /// Name of the topic or group, or id of the broker.
        name: String,
        /// Names of the settings.
        #[arg(required = true, value_name = "KEY")]
        settings: Vec<String>,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
}

/// What settings are of, with its number in Kafka's protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Kind {
    /// A topic.
    Topic = 2,
    /// A broker.
    Broker = 4,
    /// A consumer group or share group, which need not exist yet.
    Group = 32,
}

/// A setting with its current value.
#[derive(Serialize)]
pub(super) struct Setting {
    pub(super) name: String,
    /// `None` if it is secret or has none.
    pub(super) value: Option<String>,
    /// Where it was set: `topic`, `group`, `dynamic` for brokers that serve, `static` at their
    /// start, or `default`.
    source: &'static str,
    read_only: bool,
}

impl Setting {
    pub(super) fn is_default(&self) -> bool {
        self.source == "default"
    }
}

/// A setting with two values.
#[derive(Serialize)]
struct Difference {
    name: String,
    value: Option<String>,
    other: Option<String>,
}

fn differences(one: Vec<Setting>, two: Vec<Setting>) -> Vec<Difference> {
    let mut others: BTreeMap<String, Option<String>> = two.into_iter().map(|s| (s.name, s.value)).collect();
    let pair = |s: Setting| {
        let other = others.remove(&s.name).flatten();
        (s.value != other).then_some(Difference {
            name: s.name,
            value: s.value,
            other,
        })
    };
    let mut found: Vec<Difference> = one.into_iter().filter_map(pair).collect();
    found.extend(others.into_iter().map(|(name, other)| Difference {
        name,
        value: None,
        other,
    }));
    found
}

/// Numbers of what can be done to a setting.
const SET: i8 = 0;
const DELETE: i8 = 1;

impl Config {
    /// Runs the command and returns what it prints.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn run(self) -> Result<String, ClientError> {
        match self {
            Self::Get { kind, name, output, at } => {
                let settings = describe(&mut Cluster::connect(&at.target()?)?, kind, &name)?;
                Ok(show(output, &settings, |all| {
                    let row = |s: &Setting| [s.name.clone(), or_dash(s.value.as_ref()), s.source.to_owned()];
                    table(["setting", "value", "from"], &all.iter().map(row).collect::<Vec<_>>())
                }))
            }
            Self::Diff {
                kind,
                name,
                other,
                output,
                at,
            } => {
                let mut cluster = Cluster::connect(&at.target()?)?;
                let (one, two) = (
                    describe(&mut cluster, kind, &name)?,
                    describe(&mut cluster, kind, &other)?,
                );
                Ok(show(output, &differences(one, two), |all| {
                    let row = |d: &Difference| [d.name.clone(), or_dash(d.value.as_ref()), or_dash(d.other.as_ref())];
                    table(["setting", &name, &other], &all.iter().map(row).collect::<Vec<_>>())
                }))
            }
            Self::Set {
                kind,
                name,
                settings,
                at,
            } => {
                let change = |(name, value): (String, String)| (name, SET, Some(value.into()));
                let mut cluster = Cluster::connect(&at.target()?)?;
                alter(&mut cluster, kind, &name, settings.into_iter().map(change).collect())
            }
            Self::Unset {
                kind,
                name,
                settings,
                at,
            } => {
                let mut cluster = Cluster::connect(&at.target()?)?;
                let known = describe(&mut cluster, kind, &name)?;
                if let Some(unknown) = settings.iter().find(|s| known.iter().all(|k| k.name != **s)) {
                    return Err(ClientError::Refused(format!(
                        "{name} has no setting {unknown}: `millrace config get` lists all"
                    )));
                }
                let change = |name| (name, DELETE, None);
                alter(&mut cluster, kind, &name, settings.into_iter().map(change).collect())
            }
        }
    }
}

/// Fails if the answer about a topic, broker or group has an error code.
fn check(kind: Kind, name: &str, code: i16, message: Option<&ByteString>) -> Result<(), ClientError> {
    if kind == Kind::Topic && code == ResponseError::UnknownTopicOrPartition.code() {
        return Err(ClientError::UnknownTopic(ByteString::from(name)));
    }
    ClientError::check_about(name, code, message)
}

/// The broker that knows the settings: each knows its own, and all know those of topics and groups.
fn connection<'a>(cluster: &'a mut Cluster, kind: Kind, name: &str) -> Result<&'a mut Connection, ClientError> {
    if kind != Kind::Broker {
        return Ok(cluster.any());
    }
    let id = name.parse();
    let id = id.map_err(|_| ClientError::Refused(format!("{name:?} is no broker: write its id, a number")))?;
    cluster.metadata(Some(&[]))?;
    cluster.broker(id)
}

/// All settings of a topic, broker or group.
pub(super) fn describe(cluster: &mut Cluster, kind: Kind, name: &str) -> Result<Vec<Setting>, ClientError> {
    let resource = DescribeConfigsResource {
        resource_type: kind as i8,
        resource_name: ByteString::from(name),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest {
        resources: vec![resource],
        ..Default::default()
    };
    let answer = connection(cluster, kind, name)?.call(4, &request)?;
    let mut settings = Vec::new();
    for resource in answer.results {
        check(kind, name, resource.error_code, resource.error_message.as_ref())?;
        settings.extend(resource.configs.into_iter().map(|config| Setting {
            name: config.name.to_string(),
            value: config.value.map(|v| v.to_string()),
            // Numbers of Kafka's `ConfigSource`.
            source: match config.config_source {
                1 => "topic",
                2 | 3 => "dynamic",
                4 => "static",
                8 => "group",
                _ => "default",
            },
            read_only: config.read_only,
        }));
    }
    settings.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(settings)
}

fn alter(
    cluster: &mut Cluster,
    kind: Kind,
    name: &str,
    changes: Vec<(String, i8, Option<ByteString>)>,
) -> Result<String, ClientError> {
    let change = |(name, config_operation, value): &(String, i8, Option<ByteString>)| AlterableConfig {
        name: ByteString::from(name.as_str()),
        config_operation: *config_operation,
        value: value.clone(),
    };
    let resource = AlterConfigsResource {
        resource_type: kind as i8,
        resource_name: ByteString::from(name),
        configs: changes.iter().map(change).collect(),
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![resource],
        ..Default::default()
    };
    let answer = connection(cluster, kind, name)?.call(1, &request)?;
    for resource in &answer.responses {
        check(kind, name, resource.error_code, resource.error_message.as_ref())?;
    }
    // What was removed may still have the value with which the broker was started.
    let now = match changes.iter().all(|(_, _, value)| value.is_some()) {
        true => Vec::new(),
        false => describe(cluster, kind, name)?,
    };
    let lines = changes.iter().map(|(setting, _, value)| {
        let left = now.iter().find(|s| s.name == *setting);
        match (value, left.and_then(|s| Some((s.value.as_ref()?, s.source)))) {
            (Some(value), _) => format!("{name}: {setting} is {value}\n"),
            (None, Some((value, source))) => format!("{name}: {setting} is {value} again ({source})\n"),
            (None, None) => format!("{name}: {setting} has its default\n"),
        }
    });
    Ok(lines.collect())
}
