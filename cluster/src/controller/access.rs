//! Users, access control lists and quotas.

use super::ControllerError;
use crate::{
    access::{
        acl::{Acl, AclFilter, CLUSTER, PatternType, ResourceType},
        quota::{QuotaEntity, QuotaKey, QuotaName},
        scram::{ITERATIONS, ScramCredential, ScramMechanism},
    },
    metadata::{Image, MetadataRecord},
};

/// Entries of a cluster.
pub const ACLS_MAX: usize = 100_000;
/// Credentials of a cluster.
pub const CREDENTIALS_MAX: usize = 100_000;
/// Entities with quotas in a cluster.
pub const QUOTAS_MAX: usize = 100_000;
/// Bytes of a name.
const NAME_MAX: usize = 1_000;

fn invalid<T>(reason: impl Into<String>) -> Result<T, ControllerError> {
    Err(ControllerError::InvalidRequest { reason: reason.into() })
}

/// Adds an entry. One that is there already changes nothing.
///
/// # Errors
/// [`ControllerError`].
pub fn create_acl(image: &Image, acl: &Acl) -> Result<Vec<MetadataRecord>, ControllerError> {
    if !acl.principal.contains(':') {
        return invalid("Invalid principal: write it as User:NAME");
    }
    if acl.name.is_empty() || acl.name.len() > NAME_MAX || acl.principal.len() > NAME_MAX || acl.host.len() > NAME_MAX {
        return invalid(format!("Names must have from 1 to {NAME_MAX} bytes"));
    }
    let is_cluster = acl.name == CLUSTER && acl.pattern == PatternType::Literal;
    if acl.resource == ResourceType::Cluster && !is_cluster {
        return invalid(format!("The only valid name for the CLUSTER resource is {CLUSTER}"));
    }
    if image.acls().contains(acl) {
        return Ok(Vec::new());
    }
    if image.acls().len() >= ACLS_MAX {
        return Err(ControllerError::PolicyViolation {
            reason: format!("there are {ACLS_MAX} ACLs, the most that a cluster takes: delete some"),
        });
    }
    Ok(vec![MetadataRecord::Acl(acl.clone())])
}

/// Removes all entries that a filter selects. Returns them, too.
#[must_use]
pub fn delete_acls(image: &Image, filter: &AclFilter) -> (Vec<MetadataRecord>, Vec<Acl>) {
    let selected: Vec<Acl> = image.acls().iter().filter(|a| filter.selects(a)).cloned().collect();
    let removed = selected.iter().cloned().map(MetadataRecord::RemoveAcl);
    (removed.collect(), selected)
}

/// Sets a user's password for one mechanism. `secret` is random; the first one stays the cluster's.
///
/// # Errors
/// [`ControllerError`].
pub fn set_credential(
    image: &Image,
    user: &str,
    mechanism: ScramMechanism,
    credential: ScramCredential,
    secret: [u8; 32],
) -> Result<Vec<MetadataRecord>, ControllerError> {
    let refused = |reason: String| Err(ControllerError::UnacceptableCredential { reason });
    if user.is_empty() || user.len() > NAME_MAX {
        return refused(format!("Username must have from 1 to {NAME_MAX} bytes"));
    }
    if credential.iterations < *ITERATIONS.start() {
        return refused("Too few iterations".into());
    }
    if credential.iterations > *ITERATIONS.end() {
        return refused("Too many iterations".into());
    }
    if credential.salt.is_empty() || credential.salt.len() > NAME_MAX {
        return refused(format!("The salt must have from 1 to {NAME_MAX} bytes"));
    }
    let is_new = image.credential(user, mechanism).is_none();
    if is_new && image.credential_count() >= CREDENTIALS_MAX {
        return Err(ControllerError::PolicyViolation {
            reason: format!("there are {CREDENTIALS_MAX} credentials, the most that a cluster takes: delete some"),
        });
    }
    let mut records = Vec::new();
    if image.decoy_secret().is_none() {
        records.push(MetadataRecord::DecoySecret { secret });
    }
    records.push(MetadataRecord::Credential {
        user: user.to_owned(),
        mechanism,
        credential: Some(credential),
    });
    Ok(records)
}

/// Removes a user's password for one mechanism.
///
/// # Errors
/// [`ControllerError::UnknownCredential`].
pub fn delete_credential(
    image: &Image,
    user: &str,
    mechanism: ScramMechanism,
) -> Result<Vec<MetadataRecord>, ControllerError> {
    if image.credential(user, mechanism).is_none() {
        return Err(ControllerError::UnknownCredential);
    }
    Ok(vec![MetadataRecord::Credential {
        user: user.to_owned(),
        mechanism,
        credential: None,
    }])
}

/// Sets a limit in bytes a second, or removes it. One that is not there may be removed.
///
/// # Errors
/// [`ControllerError`].
pub fn set_quota(
    image: &Image,
    entity: &QuotaEntity,
    key: QuotaKey,
    limit: Option<f64>,
) -> Result<Vec<MetadataRecord>, ControllerError> {
    let names = [&entity.user, &entity.client_id, &entity.ip].into_iter().flatten();
    if names
        .into_iter()
        .any(|n| matches!(n, QuotaName::Is(name) if name.len() > NAME_MAX))
    {
        return invalid(format!("Names must have at most {NAME_MAX} bytes"));
    }
    if key.is_of_address() != entity.ip.is_some() {
        let whose = if entity.ip.is_some() {
            "an address"
        } else {
            "a user or client id"
        };
        return invalid(format!("{} is not a quota of {whose}", key.name()));
    }
    let exact = (key == QuotaKey::RequestPercentage).then(|| Image::request_time_record(entity, limit));
    let limit = match limit {
        None => None,
        Some(percent) if exact.is_some() && percent > 0.0 && percent < u64::MAX as f64 => Some(percent.ceil() as u64),
        Some(percent) if exact.is_some() => {
            return invalid(format!(
                "Quota request_percentage must be above 0 and below 2^64, and not {percent}"
            ));
        }
        Some(limit) if limit >= 1.0 && limit < u64::MAX as f64 => Some(limit as u64),
        Some(limit) => return invalid(format!("Quota {} must be at least 1, and not {limit}", key.name())),
    };
    let is_new = limit.is_some() && !image.quotas().has(entity);
    if is_new && image.quotas().len() >= QUOTAS_MAX {
        return Err(ControllerError::PolicyViolation {
            reason: format!(
                "there are quotas for {QUOTAS_MAX} users, client ids and addresses, the most that a cluster takes"
            ),
        });
    }
    let whole = MetadataRecord::Quota {
        entity: entity.clone(),
        key,
        limit,
    };
    Ok(exact.into_iter().chain([whole]).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::acl::{Operation, Permission};

    fn image() -> Image {
        Image::default()
    }

    fn acl(resource: ResourceType, name: &str) -> Acl {
        Acl {
            resource,
            pattern: PatternType::Literal,
            name: name.into(),
            principal: "User:a".into(),
            host: "*".into(),
            operation: Operation::Read,
            permission: Permission::Allow,
        }
    }

    #[test]
    fn acls_come_and_go() {
        let image = image();
        let topic = acl(ResourceType::Topic, "t");
        let with = image.apply(&create_acl(&image, &topic).expect("valid"));
        assert_eq!(with.acls().len(), 1);
        assert_eq!(create_acl(&with, &topic), Ok(Vec::new()), "it is there");
        let again = Image::default().apply(&with.snapshot());
        assert_eq!(again.acls(), with.acls());
        let (records, removed) = delete_acls(&with, &AclFilter::default());
        assert_eq!(removed, [topic]);
        assert!(with.apply(&records).acls().is_empty());
    }

    #[test]
    fn what_no_entry_can_be_about_is_refused() {
        assert!(create_acl(&image(), &acl(ResourceType::Cluster, CLUSTER)).is_ok());
        assert!(create_acl(&image(), &acl(ResourceType::Cluster, "other")).is_err());
        assert!(create_acl(&image(), &acl(ResourceType::Topic, "")).is_err());
    }

    #[test]
    fn the_first_user_brings_the_secret_of_the_cluster() {
        let mechanism = ScramMechanism::Sha256;
        let credential = || ScramCredential::new(mechanism, vec![1], 4096, b"salted");
        let image = image();
        let set = |image: &Image, user: &str, secret| {
            image.apply(&set_credential(image, user, mechanism, credential(), [secret; 32]).expect("valid"))
        };
        let one = set(&image, "a", 1);
        let two = set(&one, "b", 2);
        assert_eq!(two.decoy_secret(), Some(&[1; 32]));
        assert_eq!(two.credentials().count(), 2);
        assert_eq!(two.credential_count(), 2);
        assert_eq!(Image::default().apply(&two.snapshot()).snapshot(), two.snapshot());
        let gone = two.apply(&delete_credential(&two, "a", mechanism).expect("it is there"));
        assert!(gone.credential("a", mechanism).is_none() && gone.credential("b", mechanism).is_some());
        assert_eq!(
            delete_credential(&gone, "a", mechanism),
            Err(ControllerError::UnknownCredential)
        );
    }

    #[test]
    fn a_percentage_keeps_its_fraction() {
        let key = QuotaKey::RequestPercentage;
        let entity = QuotaEntity {
            user: Some(QuotaName::Default),
            ..QuotaEntity::default()
        };
        let mut image = image();
        for (percent, time_us) in [(0.5, 5_000), (1.0, 10_000), (1e-9, 1)] {
            image = image.apply(&set_quota(&image, &entity, key, Some(percent)).expect("valid"));
            assert_eq!(
                image.request_time_us(&["alice"], "").map(|found| found.1),
                Some(time_us)
            );
            assert_eq!(image.quotas().find(key, &["alice"], "").map(|found| found.1), Some(1));
        }
        for percent in [0.0, -0.5, f64::NAN, f64::INFINITY] {
            assert!(set_quota(&image, &entity, key, Some(percent)).is_err());
        }
    }
}
