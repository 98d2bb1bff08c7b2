//! IncrementalAlterConfigs, versions 0 to 1 (KIP-339): set, delete, append, subtract. Each resource
//! has its own result.

use std::{rc::Rc, sync::Arc};

use millrace_cluster::controller::configs::{self as controller, Operation};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
        incremental_alter_configs::{AlterConfigsResourceResponse, AlterableConfig},
    },
};
use millrace_settings::AlterableWith;

use crate::{
    kafka::{common::configs, errors::Failure, service::Service},
    node::services::NodePlatform,
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let asked = request.resources.into_iter();
    let asked = asked.map(|r| ((r.resource_type, r.resource_name), r.configs)).collect();
    let shared = Arc::clone(&service.context.shared);
    let decide = move |image: &_, resource: &_, asked: &Vec<AlterableConfig>| {
        let changes: Vec<_> = asked.iter().map(change).collect::<Result<_, _>>()?;
        let given = &shared.static_settings;
        let registry = AlterableWith { given, image };
        Ok(controller::alter_incrementally(image, &registry, resource, &changes)?)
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
    IncrementalAlterConfigsResponse {
        responses: responses.collect(),
        ..Default::default()
    }
}

fn change(asked: &AlterableConfig) -> Result<(String, Operation, Option<String>), Failure> {
    let operation = match asked.config_operation {
        0 => Operation::Set,
        1 => Operation::Delete,
        2 => Operation::Append,
        3 => Operation::Subtract,
        other => {
            return Err(Failure::new(
                ResponseError::InvalidRequest,
                format!("Unknown config operation {other}"),
            ));
        }
    };
    let value = asked.value.as_ref().map(|v| v.to_string());
    Ok((asked.name.to_string(), operation, value))
}
