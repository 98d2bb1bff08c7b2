//! ApiVersions, versions 0 to 5. Later versions get error 35 in version 0, from which clients learn
//! the supported ones (KIP-511). In version 5 a client may name the broker that it expects, and is
//! sent back to its bootstrap servers if it has reached another one (KIP-1242). Millrace's own APIs
//! are in a tagged field, which only clients that ask for it get.

use std::rc::Rc;

use bytestring::ByteString;
use millrace_cluster::metadata::FEATURE_LEVELS;
use millrace_net::kafka::{
    apis::{EXTENSIONS, SERVED, Served},
    errors::ResponseError,
    messages::{
        ApiVersionsRequest, ApiVersionsResponse,
        api_versions::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey},
    },
};

use crate::{
    kafka::{
        common::features::{DERIVED, LEVEL},
        service::{Service, endpoints},
    },
    node::services::NodePlatform,
};

fn ranges(apis: &[Served]) -> Vec<ApiVersion> {
    apis.iter()
        .map(|s| ApiVersion {
            api_key: s.api as i16,
            min_version: s.offered_from,
            max_version: s.max,
        })
        .collect()
}

fn check(
    service: &Service<impl NodePlatform>,
    version: i16,
    request: &ApiVersionsRequest,
) -> Result<(), ResponseError> {
    let allowed = |s: &str| {
        let edge = |c: char| c.is_ascii_alphanumeric();
        s.chars().all(|c| edge(c) || c == '-' || c == '.') && s.starts_with(edge) && s.ends_with(edge)
    };
    if version >= 3 && !(allowed(&request.client_software_name) && allowed(&request.client_software_version)) {
        return Err(ResponseError::InvalidRequest);
    }
    let me = service.context.shared.node_id;
    // With `core.endpoints` each core has a broker id of its own.
    let is_me = |id| endpoints::node_of(id, |node| node == me) == me;
    match (request.cluster_id.as_deref(), request.node_id) {
        (None, -1) => Ok(()),
        (None, _) | (_, -1) => Err(ResponseError::InvalidRequest),
        (Some(cluster), id) if *cluster == service.context.view().image.cluster_id && is_me(id) => Ok(()),
        _ => Err(ResponseError::RebootstrapRequired),
    }
}

/// Handles a request.
#[must_use]
pub(crate) fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    version: i16,
    request: &ApiVersionsRequest,
) -> ApiVersionsResponse {
    if let Err(error) = check(service, version, request) {
        return ApiVersionsResponse {
            error_code: error.code(),
            ..Default::default()
        };
    }
    let response = ApiVersionsResponse {
        api_keys: ranges(SERVED),
        ..Default::default()
    };
    if version < 3 {
        return response;
    }
    let view = service.context.view();
    let level = view.image.feature_level;
    let supported = std::iter::once((LEVEL, FEATURE_LEVELS.0 as i16, FEATURE_LEVELS.1 as i16))
        // Java clients that use version 3 fail on a range that begins at 0 (KAFKA-17011).
        .chain(DERIVED.iter().filter(|_| version >= 4).map(|d| (d.name, 0, d.version)))
        .map(|(name, min_version, max_version)| SupportedFeatureKey {
            name: ByteString::from_static(name),
            min_version,
            max_version,
        });
    let finalized = std::iter::once((LEVEL, level as i16))
        .chain(DERIVED.iter().map(|d| (d.name, d.version)))
        .map(|(name, version)| FinalizedFeatureKey {
            name: ByteString::from_static(name),
            min_version_level: version,
            max_version_level: version,
        });
    ApiVersionsResponse {
        supported_features: supported.collect(),
        finalized_features_epoch: view.image.version as i64,
        finalized_features: finalized.collect(),
        extension_apis: ranges(if request.wants_extensions { EXTENSIONS } else { &[] }),
        ..response
    }
}

/// Response to an unsupported version.
#[must_use]
pub(crate) fn unsupported() -> ApiVersionsResponse {
    ApiVersionsResponse {
        error_code: ResponseError::UnsupportedVersion.code(),
        api_keys: ranges(SERVED),
        ..Default::default()
    }
}
