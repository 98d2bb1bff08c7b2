//! `millrace config`: settings of topics, brokers and groups that can be changed at run time.

use std::{
    collections::BTreeMap,
    io::{IsTerminal, stdout},
};

use bytestring::ByteString;
use clap::{Subcommand, ValueEnum};
use millrace_cli_common::requests::Cluster;
use millrace_client::requests::{ClientError, Connection};
use millrace_cluster::metadata::NodeState;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        DescribeConfigsRequest, IncrementalAlterConfigsRequest,
        describe_configs::{DescribeConfigsResource, DescribeConfigsResourceResult},
        incremental_alter_configs::{AlterConfigsResource, AlterableConfig},
    },
};
use millrace_settings::{tables::find_broker_setting, units};
use serde::Serialize;

use super::group::queue_settings::NamedLetters;
use super::{At, name_and_value};
use crate::output::{Output, or_dash, show, table};

/// The word that replaces a broker id to name the defaults of all brokers.
pub(super) const DEFAULT: &str = "default";

/// `millrace config …`
#[derive(Subcommand)]
pub enum Config {
    /// Shows the settings of a topic, broker or group.
    Get {
        /// What the settings are of.
        kind: ResourceKind,
        /// Name of the topic or group, id of the broker, or `default` for all brokers.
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
        kind: ResourceKind,
        /// Name of the topic or group, id of the broker, or `default` for all brokers.
        name: String,
        /// The settings with their values. Times and sizes may have units: retention.ms=7d,
        /// segment.bytes=1GiB.
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = name_and_value)]
        settings: Vec<(String, String)>,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
    /// Shows the settings that differ between two topics, brokers or groups.
    Diff {
        /// What the settings are of.
        kind: ResourceKind,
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
        kind: ResourceKind,
        /// Name of the topic or group, id of the broker, or `default` for all brokers.
        name: String,
        /// Names of the settings.
        #[arg(required = true, value_name = "KEY")]
        settings: Vec<String>,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
        /// The cluster.
        #[command(flatten)]
        at: At,
    },
}

/// What settings are of, with its number in Kafka's protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum ResourceKind {
    /// A topic.
    Topic = 2,
    /// A broker.
    Broker = 4,
    /// A consumer group or share group, which need not exist yet.
    Group = 32,
}

impl ResourceKind {
    /// The [source](Setting::source) of values that are set on this resource.
    fn source(self) -> &'static str {
        match self {
            Self::Topic => "topic",
            Self::Broker => "dynamic",
            Self::Group => "group",
        }
    }

    /// Whether `name` stands for all brokers.
    fn is_cluster(self, name: &str) -> bool {
        self == Self::Broker && name == DEFAULT
    }

    /// The resource's name in requests.
    fn resource_name(self, name: &str) -> ByteString {
        ByteString::from(if self.is_cluster(name) { "" } else { name })
    }

    /// The resource's name in messages.
    fn subject(self, name: &str) -> &str {
        if self.is_cluster(name) { "all brokers" } else { name }
    }
}

/// A setting with its current value.
#[derive(Serialize)]
pub(super) struct Setting {
    pub(super) name: String,
    /// `None` if it is secret or has none.
    pub(super) value: Option<String>,
    /// A time or size with a unit.
    readable: Option<String>,
    /// Where the value was set: `topic`, `group`, `dynamic` for a running broker, `static` at
    /// startup, or `default`.
    source: &'static str,
    /// Whether the value is `dynamic` and was set for all brokers.
    is_cluster_default: bool,
    read_only: bool,
}

impl Setting {
    pub(super) fn is_default(&self) -> bool {
        self.source == "default"
    }

    fn row(&self) -> [String; 3] {
        let source = match self.is_cluster_default && stdout().is_terminal() {
            true => "dynamic, all brokers",
            false => self.source,
        };
        let value = with_readable(&self.name, self.value.as_deref());
        [self.name.clone(), value, source.to_owned()]
    }
}

/// A setting after it was set or unset.
#[derive(Serialize)]
pub(super) struct Changed {
    name: String,
    /// `None` if it is secret, or each broker has its own.
    value: Option<String>,
    source: Option<&'static str>,
}

/// A setting's value. On a terminal a form that is easier to read follows: `604800000 (7d)`. Scripts
/// get the number alone.
pub(super) fn with_readable(name: &str, value: Option<&str>) -> String {
    let for_people = value.filter(|_| stdout().is_terminal());
    match for_people.and_then(|value| Some((value, units::readable(name, value)?))) {
        Some((value, readable)) => format!("{value} ({readable})"),
        None => or_dash(value),
    }
}

/// Replaces times and sizes by plain numbers, which Kafka and older brokers need.
pub(super) fn without_units(settings: Vec<(String, String)>) -> Result<Vec<(String, String)>, ClientError> {
    let plain = |(name, value): (String, String)| match units::plain(&name, &value).map(String::from) {
        Ok(number) => Ok((name, number)),
        Err(error) => Err(ClientError::Refused(format!(
            "invalid value {value:?} for {name}: {error}"
        ))),
    };
    settings.into_iter().map(plain).collect()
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
pub(super) const SET: i8 = 0;
pub(super) const DELETE: i8 = 1;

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
                    if all.is_empty() && kind.is_cluster(&name) {
                        return "nothing is set for all brokers; `millrace config get broker ID` shows the settings \
                                of one\n"
                            .to_owned();
                    }
                    let rows: Vec<_> = all.iter().map(Setting::row).collect();
                    table(["setting", "value", "from"], &rows)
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
                    let row = |d: &Difference| {
                        let [value, other] = [&d.value, &d.other].map(|v| with_readable(&d.name, v.as_deref()));
                        [d.name.clone(), value, other]
                    };
                    table(["setting", &name, &other], &all.iter().map(row).collect::<Vec<_>>())
                }))
            }
            Self::Set {
                kind,
                name,
                settings,
                output,
                at,
            } => {
                let change = |(name, value): (String, String)| (name, SET, Some(value.into()));
                let changes = without_units(settings)?.into_iter().map(change).collect();
                let target = at.target()?;
                let mut cluster = Cluster::connect(&target)?;
                let letters = matches!(kind, ResourceKind::Group).then(|| NamedLetters::of(&target, &name));
                let changed = alter(&mut cluster, kind, &name, changes)?;
                if let Some(letters) = letters {
                    letters.warn_if_replaced(&target, &name);
                    let settings = Vec::from_iter(changed.iter().map(|c| (&*c.name, c.value.as_deref().unwrap_or(""))));
                    super::group::queue_settings::warn_if_useless(&target, cluster, &name, &settings);
                }
                let line = |c: &Changed| {
                    let value = with_readable(&c.name, c.value.as_deref());
                    format!("{}: {} is {value}\n", kind.subject(&name), c.name)
                };
                Ok(show(output, &changed, |all| all.iter().map(line).collect()))
            }
            Self::Unset {
                kind,
                name,
                settings,
                output,
                at,
            } => {
                let target = at.target()?;
                let mut cluster = Cluster::connect(&target)?;
                let letters = matches!(kind, ResourceKind::Group).then(|| NamedLetters::of(&target, &name));
                let changed = unset(&mut cluster, kind, &name, settings)?;
                if let Some(letters) = letters {
                    letters.warn_if_replaced(&target, &name);
                }
                let line = |c: &Changed| {
                    let state = match (&c.value, c.source) {
                        (Some(value), Some(source)) if !value.is_empty() => format!("is {value} again ({source})"),
                        _ if kind.is_cluster(&name) => "is again as in each broker's own settings".to_owned(),
                        _ => "has its default".to_owned(),
                    };
                    format!("{}: {} {state}\n", kind.subject(&name), c.name)
                };
                Ok(show(output, &changed, |all| all.iter().map(line).collect()))
            }
        }
    }
}

fn unset(
    cluster: &mut Cluster,
    kind: ResourceKind,
    name: &str,
    settings: Vec<String>,
) -> Result<Vec<Changed>, ClientError> {
    let described = describe(cluster, kind, name)?;
    // Of the cluster's defaults, only those that are set are described.
    let is_known = |setting: &str| {
        described.iter().any(|s| s.name == setting) || kind.is_cluster(name) && find_broker_setting(setting).is_some()
    };
    if let Some(unknown) = settings.iter().find(|setting| !is_known(setting)) {
        return Err(ClientError::Refused(format!(
            "{name} has no setting {unknown}: `millrace config get` lists all"
        )));
    }
    let change = |name| (name, DELETE, None);
    alter(cluster, kind, name, settings.into_iter().map(change).collect())
}

/// Fails if the response about a topic, broker or group has an error code.
fn check(kind: ResourceKind, name: &str, code: i16, message: Option<&ByteString>) -> Result<(), ClientError> {
    if kind == ResourceKind::Topic && code == ResponseError::UnknownTopicOrPartition.code() {
        return Err(ClientError::UnknownTopic(ByteString::from(name)));
    }
    ClientError::check_about(kind.subject(name), code, message)
}

/// The broker that knows the settings: each knows its own, and all know those of topics and groups.
fn connection<'a>(cluster: &'a mut Cluster, kind: ResourceKind, name: &str) -> Result<&'a mut Connection, ClientError> {
    if kind != ResourceKind::Broker || kind.is_cluster(name) {
        return Ok(cluster.any());
    }
    let id = name.parse();
    let id =
        id.map_err(|_| ClientError::Refused(format!("{name:?} is no broker: write its id, or {DEFAULT} for all")))?;
    cluster.metadata(Some(&[]))?;
    cluster.broker(id)
}

/// What a broker reports of the settings of a topic, broker or group, in the order of their names.
pub(super) fn entries(
    cluster: &mut Cluster,
    kind: ResourceKind,
    name: &str,
) -> Result<Vec<DescribeConfigsResourceResult>, ClientError> {
    let resource = DescribeConfigsResource {
        resource_type: kind as i8,
        resource_name: kind.resource_name(name),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest {
        resources: vec![resource],
        include_synonyms: true,
        ..Default::default()
    };
    let answer = connection(cluster, kind, name)?.call(4, &request)?;
    let mut entries = Vec::new();
    for resource in answer.results {
        check(kind, name, resource.error_code, resource.error_message.as_ref())?;
        entries.extend(resource.configs);
    }
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(entries)
}

/// All settings of a topic, broker or group.
pub(super) fn describe(cluster: &mut Cluster, kind: ResourceKind, name: &str) -> Result<Vec<Setting>, ClientError> {
    let setting = |config: DescribeConfigsResourceResult| Setting {
        name: config.name.to_string(),
        readable: (config.value.as_ref()).and_then(|value| units::readable(&config.name, value)),
        value: config.value.map(|v| v.to_string()),
        // Numbers of Kafka's `ConfigSource`.
        source: match config.config_source {
            1 => "topic",
            2 | 3 => "dynamic",
            4 => "static",
            8 => "group",
            _ => "default",
        },
        is_cluster_default: config.config_source == 3,
        read_only: config.read_only,
    };
    Ok(entries(cluster, kind, name)?.into_iter().map(setting).collect())
}

pub(super) fn alter(
    cluster: &mut Cluster,
    kind: ResourceKind,
    name: &str,
    changes: Vec<(String, i8, Option<ByteString>)>,
) -> Result<Vec<Changed>, ClientError> {
    let change = |(name, config_operation, value): &(String, i8, Option<ByteString>)| AlterableConfig {
        name: ByteString::from(name.as_str()),
        config_operation: *config_operation,
        value: value.clone(),
    };
    let resource = AlterConfigsResource {
        resource_type: kind as i8,
        resource_name: kind.resource_name(name),
        configs: changes.iter().map(change).collect(),
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![resource],
        ..Default::default()
    };
    // Only a broker that is down can be declared stopped, so another one takes that request.
    let is_stopped = |(setting, ..): &(String, _, _)| NodeState::of_setting(setting) == Some(NodeState::Stopped);
    let connection = if changes.iter().all(is_stopped) {
        cluster.any()
    } else {
        connection(cluster, kind, name)?
    };
    let answer = connection.call(1, &request)?;
    for resource in &answer.responses {
        check(kind, name, resource.error_code, resource.error_message.as_ref())?;
    }
    // What was removed may still have the value with which the broker was started.
    let now = match changes.iter().all(|(_, _, value)| value.is_some()) {
        true => Vec::new(),
        false => describe(cluster, kind, name)?,
    };
    let changed = changes.into_iter().map(|(setting, _, value)| {
        let left = now.iter().find(|s| s.name == setting);
        let (value, source) = match value {
            Some(value) => (Some(value.to_string()), Some(kind.source())),
            None => (left.and_then(|s| s.value.clone()), left.map(|s| s.source)),
        };
        Changed {
            name: setting,
            value,
            source,
        }
    });
    Ok(changed.collect())
}
