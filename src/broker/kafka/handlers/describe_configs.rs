//! DescribeConfigs, versions 1 to 4, for topics, brokers and groups. A group need not exist.

use std::{collections::HashSet, rc::Rc};

use bytestring::ByteString;
use millrace_cluster::metadata::ConfigResource;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        DescribeConfigsRequest, DescribeConfigsResponse,
        describe_configs::{
            DescribeConfigsResource, DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
        },
    },
};
use millrace_settings::tables::Scope;
use uuid::Uuid;

use crate::{
    kafka::{
        common::{
            configs::{
                self, BROKER_LOGGER, CLIENT_METRICS, Effective, SETTINGS_OF_ONE, SOURCE_DEFAULT, SOURCE_DYNAMIC_BROKER,
                SOURCE_DYNAMIC_DEFAULT,
            },
            repeats,
            topics::{Lookup, look_up},
        },
        errors::Failure,
        service::Service,
    },
    node::services::NodePlatform,
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    request: &DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let mut resources: Vec<_> = request.resources.iter().collect();
    repeats::leave_out(&mut resources, |r| (r.resource_type, &r.resource_name));
    let topics = resources.iter().filter(|r| r.resource_type == configs::TOPIC);
    let lookup = look_up(service, topics.map(|r| (r.resource_name.as_str(), Uuid::nil()))).await;
    let room = service.settings_room();
    let elements = resources.len() * SETTINGS_OF_ONE;
    let describe = |resource: &DescribeConfigsResource| {
        let result = DescribeConfigsResult {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            ..Default::default()
        };
        // As in Kafka, an empty list asks for all, too.
        let keys = resource.configuration_keys.as_ref().filter(|keys| !keys.is_empty());
        let keys: Option<HashSet<&str>> = keys.map(|keys| keys.iter().map(|k| k.as_str()).collect());
        let entries = entries(service, &lookup, resource).and_then(|entries| {
            if !room.try_use_more(entries.len() as u64) {
                return Err(Failure::new(
                    ResponseError::PolicyViolation,
                    "the settings of so many resources take too much memory: ask for fewer at once",
                ));
            }
            Ok(entries)
        });
        match entries {
            Ok(entries) => DescribeConfigsResult {
                configs: entries
                    .into_iter()
                    .filter(|e| keys.as_ref().is_none_or(|keys| keys.contains(e.entry.name)))
                    .map(|e| show(e, version, request))
                    .collect(),
                ..result
            },
            Err(failure) => DescribeConfigsResult {
                error_code: failure.code(),
                error_message: failure.text(),
                ..result
            },
        }
    };
    let results = service.long_responses.build(elements, resources, describe).await;
    DescribeConfigsResponse {
        results,
        ..Default::default()
    }
}

fn entries(
    service: &Service<impl NodePlatform>,
    lookup: &Lookup,
    resource: &DescribeConfigsResource,
) -> Result<Vec<Effective>, Failure> {
    let context = &service.context;
    if resource.resource_type == CLIENT_METRICS {
        return Ok(Vec::new());
    }
    let named = configs::resource(resource.resource_type, &resource.resource_name, service)?;
    let view = context.view();
    match &named {
        ConfigResource::Topic(name) => {
            if view.image.topic(name).is_none() {
                lookup.certainty.clone()?;
                return Err(Failure::unknown_partition());
            }
            Ok(configs::topic_entries(
                &context.shared.static_settings,
                &view.image,
                &named,
                Some(context.shared.node_id),
            ))
        }
        ConfigResource::Group(id) => Ok(configs::group_entries(&context.shared, &view.image, id)),
        ConfigResource::Broker(_) if resource.resource_type == BROKER_LOGGER => Ok(Vec::new()),
        // Of the cluster-wide defaults and of other brokers only what was set dynamically is known
        // here.
        ConfigResource::Broker(id) if *id != Some(context.shared.node_id) => {
            let entries = configs::broker_entries(&context.shared.static_settings, &view.image, *id).into_iter();
            let is_dynamic = |source: i8| [SOURCE_DYNAMIC_BROKER, SOURCE_DYNAMIC_DEFAULT].contains(&source);
            let mut entries: Vec<Effective> = entries.filter(|e| is_dynamic(e.source)).collect();
            for entry in &mut entries {
                entry.synonyms.retain(|(_, _, source)| is_dynamic(*source));
            }
            Ok(entries)
        }
        ConfigResource::Broker(id) => {
            let mut entries = configs::broker_entries(&context.shared.static_settings, &view.image, *id);
            entries.extend(configs::derived_entries(service));
            Ok(entries)
        }
    }
}

fn show(e: Effective, version: i16, request: &DescribeConfigsRequest) -> DescribeConfigsResourceResult {
    let is_sensitive = e.entry.kind.is_secret();
    let mut out = DescribeConfigsResourceResult {
        name: ByteString::from_static(e.entry.name),
        value: (!is_sensitive).then(|| ByteString::from(e.value)),
        is_sensitive,
        read_only: matches!(e.entry.scope, Scope::Broker { dynamic: false }),
        config_source: if e.source == 0 { SOURCE_DEFAULT } else { e.source },
        ..Default::default()
    };
    if request.include_synonyms {
        out.synonyms = e
            .synonyms
            .into_iter()
            .map(|(name, value, source)| DescribeConfigsSynonym {
                name: ByteString::from_static(name),
                value: (!is_sensitive).then(|| ByteString::from(value)),
                source,
            })
            .collect();
    }
    if version >= 3 {
        out.config_type = e.entry.kind.code();
        out.documentation = request
            .include_documentation
            .then(|| ByteString::from_static(e.entry.doc));
    }
    out
}
