//! UpdateFeatures, versions 0 to 2 (KIP-584): raises the cluster's feature level, once every broker
//! supports it. A feature of Kafka raises it to the level that enables the feature.

use std::rc::Rc;

use millrace_cluster::controller::members;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{UpdateFeaturesRequest, UpdateFeaturesResponse, update_features::UpdatableFeatureResult},
};

use crate::{
    kafka::{common::features, errors::Failure, service::Service},
    node::{controller::propose, services::NodePlatform},
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    request: UpdateFeaturesRequest,
) -> UpdateFeaturesResponse {
    let mut response = UpdateFeaturesResponse::default();
    for update in request.feature_updates {
        let (feature, wanted) = (update.feature.clone(), update.max_version_level);
        let raised = propose(&service.node, request.validate_only, move |_, image| {
            let level = features::level_for(&feature, wanted, image.feature_level)
                .map_err(|reason| Failure::new(ResponseError::InvalidUpdateVersion, reason))?;
            members::raise_level(image, level).map_err(Failure::from)
        });
        let done = raised.await;
        if let (Err(failure), true) = (&done, version >= 2 || response.error_code == 0) {
            response.error_code = failure.code();
            response.error_message = failure.text();
        }
        if version <= 1 {
            let mut result = UpdatableFeatureResult {
                feature: update.feature,
                ..Default::default()
            };
            if let Err(failure) = &done {
                result.error_code = failure.code();
                result.error_message = failure.text();
            }
            response.results.push(result);
        }
    }
    if version <= 1 {
        response.error_code = 0;
        response.error_message = None;
    }
    response
}
