//! ListConfigResources, versions 0 to 1 (KIP-1142). Version 0 lists client metrics, and there are
//! none. Groups are listed if they have settings, whether they exist or not.

use std::rc::Rc;

use bytestring::ByteString;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{ListConfigResourcesRequest, ListConfigResourcesResponse, list_config_resources::ConfigResource},
};

use crate::{
    kafka::{
        common::configs::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC},
        service::Service,
    },
    node::services::NodePlatform,
};

/// Handles a request.
#[must_use]
pub(crate) fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    request: &ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    let is_known = |kind: &i8| [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP].contains(kind);
    if !request.resource_types.iter().all(is_known) {
        return ListConfigResourcesResponse {
            error_code: ResponseError::UnsupportedVersion.code(),
            ..Default::default()
        };
    }
    let view = service.context.view();
    let wanted = |kind: i8| request.resource_types.is_empty() || request.resource_types.contains(&kind);
    let mut resources = Vec::new();
    if version >= 1 {
        let mut add = |kind: i8, name: String| {
            resources.push(ConfigResource {
                resource_type: kind,
                resource_name: ByteString::from(name),
            });
        };
        if wanted(TOPIC) {
            view.image.topics().for_each(|t| add(TOPIC, t.name.clone()));
        }
        if wanted(GROUP) {
            view.image.configured_groups().for_each(|id| add(GROUP, id.to_owned()));
        }
        for kind in [BROKER, BROKER_LOGGER] {
            if wanted(kind) {
                let brokers = view.image.brokers();
                brokers.for_each(|broker| add(kind, broker.registration.node.to_string()));
            }
        }
    }
    ListConfigResourcesResponse {
        config_resources: resources,
        ..Default::default()
    }
}
