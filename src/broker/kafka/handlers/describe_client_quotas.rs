//! DescribeClientQuotas, versions 0 to 1 (KIP-546).

use std::rc::Rc;

use bytestring::ByteString;
use millrace_cluster::access::quota::{QuotaEntity, QuotaName};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        DescribeClientQuotasRequest, DescribeClientQuotasResponse,
        describe_client_quotas::{ComponentData, EntityData, EntryData, ValueData},
    },
};

use crate::{
    kafka::{
        common::quota_entities::{CLIENT_ID, IP, USER, parts},
        errors::Failure,
        service::Service,
    },
    node::services::NodePlatform,
};

/// How a component of the filter selects.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const ANY: i8 = 2;

/// Handles a request.
#[must_use]
pub(crate) fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    request: &DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    if let Err(failure) = check(&request.components) {
        return DescribeClientQuotasResponse {
            error_code: failure.code(),
            error_message: failure.text(),
            entries: None,
            ..Default::default()
        };
    }
    let view = service.context.view();
    let selected = view
        .image
        .quotas()
        .iter()
        .filter(|(entity, _)| selects(request, entity));
    let entries = selected.map(|(entity, limits)| EntryData {
        entity: (parts(entity))
            .map(|(kind, name)| EntityData {
                entity_type: ByteString::from_static(kind),
                entity_name: match name {
                    QuotaName::Default => None,
                    QuotaName::Is(name) => Some(ByteString::from(name.as_str())),
                },
            })
            .collect(),
        values: (limits.iter())
            .map(|(key, limit)| ValueData {
                key: ByteString::from_static(key.name()),
                value: view.image.exact_quota(entity, *key, *limit),
            })
            .collect(),
    });
    DescribeClientQuotasResponse {
        error_message: None,
        entries: Some(entries.collect()),
        ..Default::default()
    }
}

fn check(components: &[ComponentData]) -> Result<(), Failure> {
    let invalid = |reason: String| Err(Failure::new(ResponseError::InvalidRequest, reason));
    for (at, component) in components.iter().enumerate() {
        let kind = component.entity_type.as_str();
        if ![USER, CLIENT_ID, IP].contains(&kind) {
            return invalid(format!("Unknown entity type {kind}"));
        }
        if components[..at].iter().any(|c| c.entity_type.as_str() == kind) {
            return invalid(format!("Duplicate filter component entity type: {kind}"));
        }
        let has_name = component.r#match.is_some();
        match component.match_type {
            EXACT if !has_name => return invalid("Request specified MATCH_TYPE_EXACT, but had no match".into()),
            DEFAULT | ANY if has_name => {
                return invalid("Request has a match that its match type does not take".into());
            }
            EXACT | DEFAULT | ANY => {}
            other => return invalid(format!("Unknown match type {other}")),
        }
    }
    Ok(())
}

fn selects(request: &DescribeClientQuotasRequest, entity: &QuotaEntity) -> bool {
    let is_met = |component: &ComponentData| {
        let part = parts(entity).find(|(kind, _)| *kind == component.entity_type.as_str());
        part.is_some_and(|(_, name)| match (component.match_type, name) {
            (ANY, _) | (DEFAULT, QuotaName::Default) => true,
            (EXACT, QuotaName::Is(name)) => component.r#match.as_ref().is_some_and(|m| m.as_str() == name),
            _ => false,
        })
    };
    let is_all = parts(entity).count() == request.components.len();
    request.components.iter().all(is_met) && (!request.strict || is_all)
}
