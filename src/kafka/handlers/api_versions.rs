//! ApiVersions, versions 0 to 4. Later versions get error 35 in version 0, from which clients learn
//! the supported ones (KIP-511).

use std::rc::Rc;

use bytestring::ByteString;
use millrace_cluster::metadata::FEATURE_LEVELS;
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        ApiVersionsRequest, ApiVersionsResponse,
        api_versions::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey},
    },
    versions::SERVED,
};

use crate::kafka::{common::features::LEVEL, service::Service};

fn ranges() -> Vec<ApiVersion> {
    SERVED
        .iter()
        .map(|s| ApiVersion {
            api_key: s.api as i16,
            min_version: s.offered_from,
            max_version: s.max,
        })
        .collect()
}

/// Handles a request.
#[must_use]
pub fn handle(service: &Rc<Service>, version: i16, request: &ApiVersionsRequest) -> ApiVersionsResponse {
    let allowed = |s: &str| {
        let edge = |c: char| c.is_ascii_alphanumeric();
        s.chars().all(|c| edge(c) || c == '-' || c == '.') && s.starts_with(edge) && s.ends_with(edge)
    };
    if version >= 3 && !(allowed(&request.client_software_name) && allowed(&request.client_software_version)) {
        return ApiVersionsResponse {
            error_code: ResponseError::InvalidRequest.code(),
            ..Default::default()
        };
    }
    let response = ApiVersionsResponse {
        api_keys: ranges(),
        ..Default::default()
    };
    if version < 3 {
        return response;
    }
    let view = service.context.view();
    let (name, level) = (ByteString::from_static(LEVEL), view.image.feature_level as i16);
    let supported = SupportedFeatureKey {
        name: name.clone(),
        min_version: FEATURE_LEVELS.0 as i16,
        max_version: FEATURE_LEVELS.1 as i16,
    };
    let finalized = FinalizedFeatureKey {
        name,
        min_version_level: level,
        max_version_level: level,
    };
    ApiVersionsResponse {
        supported_features: vec![supported],
        finalized_features_epoch: view.image.version as i64,
        finalized_features: vec![finalized],
        ..response
    }
}

/// Response to an unsupported version.
#[must_use]
pub fn unsupported() -> ApiVersionsResponse {
    ApiVersionsResponse {
        error_code: ResponseError::UnsupportedVersion.code(),
        api_keys: ranges(),
        ..Default::default()
    }
}
