//! `kafka-configs` for topics, brokers and groups.

use std::collections::BTreeSet;

use millrace_cli_common::requests::Cluster;
use millrace_client::requests::ClientError;
use millrace_net::kafka::messages::{
    ListConfigResourcesRequest, ListGroupsRequest, describe_configs::DescribeConfigsResourceResult,
};

use super::{
    changes::Changes,
    entities::{Entity, Name},
};
use crate::command_line::{
    brokers,
    config::{self, DEFAULT, DELETE, ResourceKind, SET},
    kafka_tools::pattern::{self, name_of},
};

/// Kafka's `ConfigSource`, by number.
const SOURCES: [&str; 9] = [
    "UNKNOWN",
    "DYNAMIC_TOPIC_CONFIG",
    "DYNAMIC_BROKER_CONFIG",
    "DYNAMIC_DEFAULT_BROKER_CONFIG",
    "STATIC_BROKER_CONFIG",
    "DEFAULT_CONFIG",
    "DYNAMIC_BROKER_LOGGER_CONFIG",
    "DYNAMIC_CLIENT_METRICS_CONFIG",
    "DYNAMIC_GROUP_CONFIG",
];

pub(super) fn alter(
    cluster: &mut Cluster,
    kind: ResourceKind,
    name: &Name,
    changes: Changes,
) -> Result<(), ClientError> {
    let added = config::without_units(changes.added.into_iter().collect())?;
    let set = added.into_iter().map(|(name, value)| (name, SET, Some(value.into())));
    let unset = changes.deleted.into_iter().map(|name| (name, DELETE, None));
    config::alter(
        cluster,
        kind,
        name.exact().unwrap_or(DEFAULT),
        unset.chain(set).collect(),
    )
    .map(drop)
}

/// The lines for an entity, or for all of its type. Without `shows_all` they have only its own values.
pub(super) fn describe(
    cluster: &mut Cluster,
    kind: ResourceKind,
    entity: &Entity,
    shows_all: bool,
) -> Result<Vec<String>, ClientError> {
    let singular = entity.kind.singular();
    let names = match &entity.name {
        Name::Exact(name) if !shows_all && !existing(cluster, kind)?.contains(name) => {
            return Ok(vec![format!(
                "The {singular} '{name}' doesn't exist and doesn't have dynamic config."
            )]);
        }
        Name::Any => (existing(cluster, kind)?.into_iter().map(Name::Exact))
            .chain((kind == ResourceKind::Broker).then_some(Name::Default))
            .collect(),
        name => vec![name.clone()],
    };
    let mut lines = Vec::new();
    for name in &names {
        lines.push(match name.exact() {
            Some(name) if shows_all => format!("All configs for {singular} {name} are:"),
            Some(name) => format!("Dynamic configs for {singular} {name} are:"),
            None => "Default configs for brokers in the cluster are:".to_owned(),
        });
        let own_source = match kind {
            ResourceKind::Topic => "DYNAMIC_TOPIC_CONFIG",
            ResourceKind::Broker if *name == Name::Default => "DYNAMIC_DEFAULT_BROKER_CONFIG",
            ResourceKind::Broker => "DYNAMIC_BROKER_CONFIG",
            ResourceKind::Group => "DYNAMIC_GROUP_CONFIG",
        };
        let entries = config::entries(cluster, kind, name.exact().unwrap_or(DEFAULT))?;
        let shown = (entries.iter()).filter(|entry| shows_all || source(entry.config_source) == own_source);
        lines.extend(shown.map(line));
    }
    Ok(lines)
}

fn source(number: i8) -> &'static str {
    let known = usize::try_from(number).ok().and_then(|index| SOURCES.get(index));
    known.unwrap_or(&SOURCES[0])
}

fn line(entry: &DescribeConfigsResourceResult) -> String {
    let synonyms: Vec<_> = (entry.synonyms.iter())
        .map(|it| {
            format!(
                "{}:{}={}",
                source(it.source),
                it.name,
                it.value.as_deref().unwrap_or("null")
            )
        })
        .collect();
    format!(
        "  {}={} sensitive={} synonyms={{{}}}",
        entry.name,
        entry.value.as_deref().unwrap_or("null"),
        entry.is_sensitive,
        synonyms.join(", ")
    )
}

fn existing(cluster: &mut Cluster, kind: ResourceKind) -> Result<BTreeSet<String>, ClientError> {
    match kind {
        ResourceKind::Topic => Ok((pattern::select(cluster, None)?.iter())
            .map(|topic| name_of(topic).to_owned())
            .collect()),
        ResourceKind::Broker => Ok(cluster.brokers().iter().map(i32::to_string).collect()),
        ResourceKind::Group => groups(cluster),
    }
}

/// The groups that exist or have settings.
fn groups(cluster: &mut Cluster) -> Result<BTreeSet<String>, ClientError> {
    let request = ListConfigResourcesRequest {
        resource_types: vec![ResourceKind::Group as i8],
    };
    let configured = cluster.any().call(1, &request)?;
    ClientError::check(configured.error_code, None)?;
    let mut names: BTreeSet<_> = (configured.config_resources.iter())
        .map(|resource| resource.resource_name.to_string())
        .collect();
    for listed in brokers::ask_each(cluster, |_, broker| broker.call(5, &ListGroupsRequest::default())).into_values() {
        let listed = listed?;
        ClientError::check(listed.error_code, None)?;
        names.extend(listed.groups.iter().map(|group| group.group_id.to_string()));
    }
    Ok(names)
}
