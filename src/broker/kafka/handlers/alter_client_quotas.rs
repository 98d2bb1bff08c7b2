//! AlterClientQuotas, versions 0 to 1 (KIP-546). Each entity has its own result.

use std::rc::Rc;

use millrace_cluster::{
    access::quota::{QuotaEntity, QuotaKey},
    controller::access,
    metadata::{Image, MetadataRecord},
};
use millrace_net::kafka::{
    errors::ResponseError,
    messages::{
        AlterClientQuotasRequest, AlterClientQuotasResponse,
        alter_client_quotas::{AlteredEntity, AlteredEntry, EntryData},
    },
};

use crate::{
    kafka::{common::quota_entities::read, errors::Failure, service::Service},
    node::{controller::propose_each, services::NodePlatform},
};

/// Handles a request.
pub(crate) async fn handle(
    service: &Rc<Service<impl NodePlatform>>,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let entities: Vec<Vec<AlteredEntity>> = (request.entries.iter())
        .map(|entry| {
            let same = entry.entity.iter().map(|e| AlteredEntity {
                entity_type: e.entity_type.clone(),
                entity_name: e.entity_name.clone(),
            });
            same.collect()
        })
        .collect();
    let decide = |_: &_, image: &Image, entry: &EntryData| Ok::<_, Failure>((decide(image, entry)?, ()));
    let altered = propose_each(&service.node, request.entries, request.validate_only, decide).await;
    let entries = entities
        .into_iter()
        .zip(altered)
        .map(|(entity, altered)| match altered {
            Ok(()) => AlteredEntry {
                error_message: None,
                entity,
                ..Default::default()
            },
            Err(failure) => AlteredEntry {
                error_code: failure.code(),
                error_message: failure.text(),
                entity,
            },
        });
    AlterClientQuotasResponse {
        entries: entries.collect(),
        ..Default::default()
    }
}

fn decide(image: &Image, entry: &EntryData) -> Result<Vec<MetadataRecord>, Failure> {
    let named = entry
        .entity
        .iter()
        .map(|e| (e.entity_type.as_str(), e.entity_name.as_deref()));
    let entity: QuotaEntity = read(named)?;
    let mut records = Vec::new();
    for op in &entry.ops {
        let key = QuotaKey::ALL.into_iter().find(|k| k.name() == op.key.as_str());
        let key = key.ok_or_else(|| {
            let known = QuotaKey::ALL.map(QuotaKey::name).join(", ");
            let reason = format!("Invalid configuration key {}: there are {known}", op.key);
            Failure::new(ResponseError::InvalidRequest, reason)
        })?;
        let limit = (!op.remove).then_some(op.value);
        records.extend(access::set_quota(image, &entity, key, limit)?);
    }
    Ok(records)
}
