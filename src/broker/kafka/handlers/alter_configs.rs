//! AlterConfigs, versions 0 to 2: replaces all settings of a resource. Deprecated by Kafka, but
//! still in use. Each resource has its own result.

use std::rc::Rc;

use millrace_cluster::controller::configs as controller;
use millrace_net::kafka::messages::{
    AlterConfigsRequest, AlterConfigsResponse,
    alter_configs::{AlterConfigsResourceResponse, AlterableConfig},
};
use millrace_settings::Alterable;

use crate::{
    kafka::{common::configs, service::Service},
    node::services::NodePlatform,
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let asked = request.resources.into_iter();
    let asked = asked.map(|r| ((r.resource_type, r.resource_name), r.configs)).collect();
    let decide = |image: &_, resource: &_, asked: &Vec<AlterableConfig>| {
        let entries: Vec<(String, Option<String>)> = asked
            .iter()
            .map(|c| (c.name.to_string(), c.value.as_ref().map(|v| v.to_string())))
            .collect();
        Ok(controller::replace(image, &Alterable, resource, &entries)?)
    };
    let changed = configs::alter(service, asked, request.validate_only, decide).await;
    let responses = changed.into_iter().map(|((kind, name), changed)| {
        let response = AlterConfigsResourceResponse {
            resource_type: kind,
            resource_name: name,
            ..Default::default()
        };
        match changed {
            Ok(()) => AlterConfigsResourceResponse {
                error_message: None,
                ..response
            },
            Err(failure) => AlterConfigsResourceResponse {
                error_code: failure.code(),
                error_message: failure.text(),
                ..response
            },
        }
    });
    AlterConfigsResponse {
        responses: responses.collect(),
        ..Default::default()
    }
}
