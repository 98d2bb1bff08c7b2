//! Settings as the admin APIs present them.

use std::{rc::Rc, sync::Arc};

use bytestring::ByteString;
use millrace_cluster::{
    controller::{ControllerError, cluster_defaults, safe_defaults},
    metadata::{ConfigResource, Image, MetadataRecord, NodeId, NodeState},
};
use millrace_net::{address, kafka::errors::ResponseError};
use millrace_settings::{
    GroupSources, StaticSettings, ValueKind, check_defaults,
    tables::{Scope, SettingRow, broker_settings, group_settings, topic_settings},
};

use super::repeats::{self, Repeats};
use crate::{
    kafka::{
        errors::Failure,
        service::{Service, endpoints::node_of},
    },
    node::{controller::propose_each, services::NodePlatform},
    registry_topic,
    shard::{context::Shared, topics::is_internal},
};

/// Resource type of topics.
pub const TOPIC: i8 = 2;
/// Resource type of brokers.
pub const BROKER: i8 = 4;
/// Resource type of broker loggers: accepted, and without settings.
pub(crate) const BROKER_LOGGER: i8 = 8;
/// Resource type of the metrics that clients send: there are none.
pub(crate) const CLIENT_METRICS: i8 = 16;
/// Resource type of groups.
pub const GROUP: i8 = 32;

/// Settings of one topic or broker, about.
pub(crate) const SETTINGS_OF_ONE: usize = 40;

/// Source in DescribeConfigs: set on the topic.
pub const SOURCE_TOPIC: i8 = 1;
/// Source: set on the broker while it runs.
pub const SOURCE_DYNAMIC_BROKER: i8 = 2;
/// Source: set on all brokers while they run.
pub const SOURCE_DYNAMIC_DEFAULT: i8 = 3;
/// Source: file, environment or command line.
pub const SOURCE_STATIC: i8 = 4;
/// Source: default.
pub(crate) const SOURCE_DEFAULT: i8 = 5;
/// Source: set on the group.
pub(crate) const SOURCE_GROUP: i8 = 8;

/// The effective value of a setting.
#[derive(Clone, Debug)]
pub struct Effective {
    /// Its entry in the registry.
    pub entry: &'static SettingRow,
    /// Effective value.
    pub value: String,
    /// One of the `SOURCE_` constants.
    pub source: i8,
    /// All values that are set, the effective one first: name, value, source.
    pub synonyms: Vec<(&'static str, String, i8)>,
}

/// The values of a broker setting that were set while the cluster runs: that of `node`, then that
/// of all brokers.
fn dynamic_values(image: &Image, node: Option<NodeId>, name: &'static str) -> Vec<(&'static str, String, i8)> {
    let scopes = node.map(|node| (Some(node), SOURCE_DYNAMIC_BROKER));
    let scopes = scopes.into_iter().chain([(None, SOURCE_DYNAMIC_DEFAULT)]);
    let value = |(broker, source)| {
        let value = image.config(&ConfigResource::Broker(broker), name)?;
        Some((name, value.to_owned(), source))
    };
    scopes.filter_map(value).collect()
}

/// All settings of a topic, with the dynamic defaults of `node` and of the whole cluster.
#[must_use]
pub fn topic_entries(
    settings: &StaticSettings,
    image: &Image,
    resource: &ConfigResource,
    node: Option<NodeId>,
) -> Vec<Effective> {
    let effective = |entry: &'static SettingRow| {
        let own = image.config(resource, entry.name);
        inherited(settings, image, node, entry, own.map(|v| (v.to_owned(), SOURCE_TOPIC)))
    };
    topic_settings().map(effective).collect()
}

/// All settings of a group.
#[must_use]
pub(crate) fn group_entries(shared: &Shared, image: &Image, group: &str) -> Vec<Effective> {
    let sources = group_sources(shared, image, group);
    let effective = |entry: &'static SettingRow| {
        let own = sources.own_value(entry).map(|value| (value, SOURCE_GROUP));
        inherited(sources.given, image, Some(sources.node), entry, own)
    };
    group_settings().map(effective).collect()
}

fn group_sources<'a>(shared: &'a Shared, image: &'a Image, group: &str) -> GroupSources<'a> {
    GroupSources {
        given: &shared.static_settings,
        image,
        node: shared.node_id,
        own: image.group_configs(group).map(|own| &**own),
    }
}

/// The effective setting of a topic or group. `own` is its own value and that value's source, if it
/// has one.
fn inherited(
    settings: &StaticSettings,
    image: &Image,
    node: Option<NodeId>,
    entry: &'static SettingRow,
    own: Option<(String, i8)>,
) -> Effective {
    let mut synonyms = Vec::from_iter(own.map(|(value, source)| (entry.name, value, source)));
    if let Scope::Topic { broker: Some(broker) } | Scope::Group { broker: Some(broker) } = entry.scope {
        synonyms.extend(dynamic_values(image, node, broker));
        if settings.is_set(broker) {
            synonyms.push((broker, settings.get(broker).to_owned(), SOURCE_STATIC));
        }
        let default = safe_defaults::value(image, broker).unwrap_or(entry.default);
        synonyms.push((broker, default.to_owned(), SOURCE_DEFAULT));
    }
    let (value, source) = match synonyms.first() {
        Some((_, value, source)) => (value.clone(), *source),
        None => (entry.default.to_owned(), SOURCE_DEFAULT),
    };
    Effective {
        entry,
        value,
        source,
        synonyms,
    }
}

/// Settings that Kafka's tools look for, which Millrace has under other names.
static DERIVED: [SettingRow; 5] = [
    derived(
        "advertised.listeners",
        "Addresses that clients are told to connect to, from `advertise`.",
    ),
    derived("listeners", "Addresses to listen on for clients, from `kafka.listen`."),
    derived("log.dirs", "Data folder, from `data.dir`."),
    derived("broker.id", "Id of this broker, from `node.id`."),
    derived(
        "inter.broker.protocol.version",
        "The version of Kafka whose functions tools may offer for this broker.",
    ),
];

const fn derived(name: &'static str, doc: &'static str) -> SettingRow {
    SettingRow {
        name,
        kind: ValueKind::Text,
        default: "",
        scope: Scope::Broker { dynamic: false },
        group: "",
        doc,
    }
}

/// The values of [`DERIVED`].
#[must_use]
pub(crate) fn derived_entries(service: &Service<impl NodePlatform>) -> Vec<Effective> {
    let endpoints = service.endpoints.borrow();
    let advertised = endpoints.iter().flat_map(|listener| {
        let all = listener.all().iter();
        all.map(|e| format!("{}://{}", listener.listener(), address::join(&e.host, e.port)))
    });
    let listeners = service.context.shared.static_settings.listeners();
    let listeners = listeners
        .iter()
        .map(|(name, settings)| format!("{name}://{}", settings.kafka_listen));
    let values = [
        advertised.collect::<Vec<_>>().join(","),
        listeners.collect::<Vec<_>>().join(","),
        service.context.shared.data_dir.display().to_string(),
        service.context.shared.node_id.to_string(),
        "4.0-IV3".to_owned(),
    ];
    DERIVED
        .iter()
        .zip(values)
        .map(|(entry, value)| Effective {
            entry,
            value: value.clone(),
            source: SOURCE_STATIC,
            synonyms: vec![(entry.name, value, SOURCE_STATIC)],
        })
        .collect()
}

/// All settings of this broker, with the dynamic ones of `node` and of the whole cluster.
#[must_use]
pub(crate) fn broker_entries(settings: &StaticSettings, image: &Image, node: Option<NodeId>) -> Vec<Effective> {
    broker_settings()
        .map(|entry| {
            let mut synonyms = dynamic_values(image, node, entry.name);
            if settings.is_set(entry.name) {
                synonyms.push((entry.name, settings.get(entry.name).to_owned(), SOURCE_STATIC));
            }
            if node.is_some() && NodeState::of_setting(entry.name).is_some() {
                synonyms.retain(|(_, _, source)| *source == SOURCE_DYNAMIC_BROKER);
            }
            let default = safe_defaults::value(image, entry.name).unwrap_or(settings.default_of(entry.name));
            synonyms.push((entry.name, default.to_owned(), SOURCE_DEFAULT));
            let (_, value, source) = synonyms[0].clone();
            Effective {
                entry,
                value,
                source,
                synonyms,
            }
        })
        .collect()
}

/// A resource as a request names it: type and name.
pub type Named = (i8, ByteString);

/// Alters the settings of resources. Each has a result of its own; a resource that is named more
/// than once is refused. `decide` makes the records for what is asked of one resource.
pub async fn alter<C, F>(
    service: &Rc<Service<impl NodePlatform>>,
    asked: Vec<(Named, C)>,
    validate_only: bool,
    decide: F,
) -> Vec<(Named, Result<(), Failure>)>
where
    C: Send + Sync + 'static,
    F: Fn(&Image, &ConfigResource, &C) -> Result<Vec<MetadataRecord>, Failure> + Send + Sync + 'static,
{
    let (names, changes): (Vec<Named>, Vec<C>) = asked.into_iter().unzip();
    let mut repeats = Repeats::among(names.iter().cloned());
    let resources = names.iter().map(|name| match repeats.next(name) {
        _ if name.0 == BROKER_LOGGER => Err(Failure::new(
            ResponseError::InvalidRequest,
            "Levels of the broker's messages are set with its setting logging.level.",
        )),
        repeats::Named::Once => resource(name.0, &name.1, service),
        _ => Err(Failure::new(
            ResponseError::InvalidRequest,
            "Each resource must appear at most once.",
        )),
    });
    let items: Vec<_> = resources.zip(changes).collect();
    let shared = Arc::clone(&service.context.shared);
    let decide = move |image: &Image, index: usize| {
        let (resource, change) = &items[index];
        let resource = resource.as_ref().map_err(Failure::clone)?;
        let mut records = decide(image, resource, change)?;
        match resource {
            ConfigResource::Group(group) => check_group(&shared, image, group, &records)?,
            ConfigResource::Broker(_) => check_defaults(&shared.static_settings, image, &records)?,
            ConfigResource::Topic(topic) => check_topic(&shared, image, topic, &records)?,
        }
        let is_part = *resource == ConfigResource::Broker(None) && cluster_defaults::take_part(&mut records);
        Ok::<_, Failure>((records, is_part))
    };
    let decide = Arc::new(decide);
    let mut results = vec![Ok(()); names.len()];
    // A change of the cluster's defaults may take several proposals, so repeat until all are made.
    let mut open: Vec<usize> = (0..names.len()).collect();
    while !open.is_empty() {
        let decide = Arc::clone(&decide);
        let decide = move |_: &_, image: &_, index: &usize| decide(image, *index);
        let changed = propose_each(&service.node, open.clone(), validate_only, decide).await;
        for (index, changed) in std::mem::take(&mut open).into_iter().zip(changed) {
            match changed {
                Ok(true) if !validate_only => open.push(index),
                changed => results[index] = changed.map(drop),
            }
        }
    }
    names.into_iter().zip(results).collect()
}

/// Checks the settings that a topic has after these records against each other.
pub(super) fn check_topic(
    shared: &Shared,
    image: &Image,
    topic: &str,
    records: &[MetadataRecord],
) -> Result<(), ControllerError> {
    let given = &shared.static_settings;
    registry_topic::check_settings(given, image, topic, records)?;
    millrace_settings::check_topic(given, shared.node_id, image, topic, is_internal(topic), records)
}

/// Checks the settings that a group has after these records against the broker's bounds.
fn check_group(shared: &Shared, image: &Image, group: &str, records: &[MetadataRecord]) -> Result<(), ControllerError> {
    let changed = records.iter().filter_map(|record| match record {
        MetadataRecord::Config { name, .. } => Some(name.as_str()),
        _ => None,
    });
    let checked = group_sources(shared, &image.apply(records), group).check(&changed.collect::<Vec<_>>());
    checked.map_err(|reason| ControllerError::InvalidConfig { reason })
}

/// The resource that a request names.
///
/// # Errors
/// INVALID_REQUEST for an unknown type or broker, or an empty group id.
pub(crate) fn resource(
    kind: i8,
    name: &ByteString,
    service: &Service<impl NodePlatform>,
) -> Result<ConfigResource, Failure> {
    let invalid = |reason: String| Failure::new(ResponseError::InvalidRequest, reason);
    let is_known = |id: NodeId| service.context.view().image.broker(id).is_some();
    match kind {
        TOPIC if name.is_empty() => Err(invalid("Default topic resources are not allowed.".into())),
        TOPIC => {
            millrace_cluster::controller::topics::check_name(name)?;
            Ok(ConfigResource::Topic(name.to_string()))
        }
        GROUP if name.is_empty() => Err(invalid("Default group resources are not allowed.".into())),
        GROUP => Ok(ConfigResource::Group(name.to_string())),
        BROKER if name.is_empty() => Ok(ConfigResource::Broker(None)),
        BROKER | BROKER_LOGGER => match name.parse::<i32>() {
            // The broker id of a core stands for its node, which has the settings.
            Ok(id) if service.endpoints().is_ours(id) => {
                Ok(ConfigResource::Broker(Some(service.context.shared.node_id)))
            }
            Ok(id) if is_known(node_of(id, is_known)) => Ok(ConfigResource::Broker(Some(node_of(id, is_known)))),
            Ok(id) => Err(invalid(format!(
                "Unexpected broker id, expected {} but received {id}",
                service.context.shared.node_id
            ))),
            Err(_) => Err(invalid(format!("Broker id must be an integer, but it is: {name}"))),
        },
        CLIENT_METRICS => Err(invalid(
            "Millrace does not collect metrics from clients (KIP-714), so it has no subscriptions to them. \
             `millrace client list` shows each client's rates, errors and latency."
                .into(),
        )),
        other => Err(invalid(format!("Unsupported resource type {other}"))),
    }
}

#[cfg(test)]
mod tests {
    use millrace_cluster::metadata::MetadataRecord;
    use millrace_settings::Sources;

    use super::*;

    #[test]
    fn a_brokers_own_setting_counts_before_that_of_all() {
        let of = |broker: Option<i32>, value: &str| MetadataRecord::Config {
            resource: ConfigResource::Broker(broker.map(NodeId)),
            name: "logging.level".into(),
            value: Some(value.into()),
        };
        let image = Image::default().apply(&[of(None, "warn"), of(Some(1), "debug")]);
        for (node, wanted) in [
            (None, ("warn", SOURCE_DYNAMIC_DEFAULT)),
            (Some(1), ("debug", SOURCE_DYNAMIC_BROKER)),
            (Some(2), ("warn", SOURCE_DYNAMIC_DEFAULT)),
        ] {
            let all = broker_entries(&StaticSettings::default(), &image, node.map(NodeId));
            let found = all.iter().find(|e| e.entry.name == "logging.level").expect("a setting");
            assert_eq!((found.value.as_str(), found.source), wanted);
        }
    }

    #[test]
    fn no_node_inherits_a_state_that_an_earlier_release_has_stored_as_a_default() {
        let name = NodeState::Draining.setting();
        let image = Image::default().apply(&[MetadataRecord::Config {
            resource: ConfigResource::Broker(None),
            name: name.into(),
            value: Some("true".into()),
        }]);
        for (node, wanted) in [(None, "true"), (Some(NodeId(1)), "false")] {
            let all = broker_entries(&StaticSettings::default(), &image, node);
            assert_eq!(
                all.iter().find(|e| e.entry.name == name).expect("a setting").value,
                wanted
            );
        }
    }

    #[test]
    fn a_topic_setting_has_the_value_set_closest_to_the_topic() {
        let topic = ConfigResource::Topic("t".into());
        let settings = StaticSettings::default();
        let retention = |settings: &StaticSettings, image: &Image| {
            let all = topic_entries(settings, image, &topic, None);
            let found = all.into_iter().find(|e| e.entry.name == "retention.ms");
            let found = found.expect("a topic setting");
            (found.value, found.source, found.synonyms.len())
        };
        let (_, source, synonyms) = retention(&settings, &Image::default());
        assert_eq!((source, synonyms), (SOURCE_DEFAULT, 1));
        let mut sources = Sources::default();
        sources.set("--set", "log.retention.ms", "5").expect("a number");
        let settings = sources.finish().expect("valid");
        let broker = retention(&settings, &Image::default());
        assert_eq!(broker, ("5".to_owned(), SOURCE_STATIC, 2));
        let image = Image::default().apply(&[MetadataRecord::Config {
            resource: topic.clone(),
            name: "retention.ms".into(),
            value: Some("6".into()),
        }]);
        assert_eq!(retention(&settings, &image), ("6".to_owned(), SOURCE_TOPIC, 3));
    }
}
