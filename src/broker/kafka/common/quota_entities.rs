//! Entities of quotas, as requests and responses name them.

use std::net::IpAddr;

use millrace_cluster::access::{
    acl::canonical_host,
    quota::{QuotaEntity, QuotaName},
};
use millrace_net::kafka::errors::ResponseError;

use crate::kafka::errors::Failure;

/// Type of users.
pub const USER: &str = "user";
/// Type of client ids.
pub const CLIENT_ID: &str = "client-id";
/// Type of addresses.
pub const IP: &str = "ip";

/// The parts of an entity, with their types.
pub(crate) fn parts(entity: &QuotaEntity) -> impl Iterator<Item = (&'static str, &QuotaName)> {
    let user = entity.user.iter().map(|name| (USER, name));
    let client_id = entity.client_id.iter().map(|name| (CLIENT_ID, name));
    user.chain(client_id).chain(entity.ip.iter().map(|name| (IP, name)))
}

/// Reads an entity from types and names; without a name it is the default.
///
/// # Errors
/// INVALID_REQUEST.
pub fn read<'a>(parts: impl Iterator<Item = (&'a str, Option<&'a str>)>) -> Result<QuotaEntity, Failure> {
    let invalid = |reason: String| Err(Failure::new(ResponseError::InvalidRequest, reason));
    let mut entity = QuotaEntity::default();
    for (kind, name) in parts {
        let part = match kind {
            USER => &mut entity.user,
            CLIENT_ID => &mut entity.client_id,
            IP if name.is_some_and(|ip| ip.parse::<IpAddr>().is_err()) => {
                return invalid(format!("{} is not an IP address", name.unwrap_or_default()));
            }
            IP => &mut entity.ip,
            other => return invalid(format!("Unhandled client quota entity type: {other}")),
        };
        if part.is_some() {
            return invalid(format!("Duplicate entity type: {kind}"));
        }
        // Connections are counted by the canonical form of their address.
        let own = |name: &str| {
            if kind == IP {
                canonical_host(name)
            } else {
                name.to_owned()
            }
        };
        *part = Some(name.map_or(QuotaName::Default, |name| QuotaName::Is(own(name))));
    }
    if entity == QuotaEntity::default() {
        return invalid("Invalid empty client quota entity".into());
    }
    if entity.ip.is_some() && (entity.user.is_some() || entity.client_id.is_some()) {
        return invalid("Invalid quota entity combination: an address has quotas of its own".into());
    }
    Ok(entity)
}
