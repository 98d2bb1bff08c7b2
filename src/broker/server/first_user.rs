//! The first user of a new cluster, from the environment of the node that founds it. Without it
//! nobody could log in to add users.

use std::{env, ffi::OsStr};

use millrace_cluster::{
    access::scram::ScramMechanism,
    metadata::{Image, MetadataRecord},
};
use millrace_net::random;
use millrace_settings::{
    BrokerSettings, ConfigError, Origin, SaslMechanism, ScramUsers, StaticSettings, new_credential,
};

/// `NAME:PASSWORD`, or `NAME:PASSWORD:MECHANISM`.
const VARIABLE: &str = "MILLRACE_BOOTSTRAP_USER";
/// The user whose existence shows that a cluster requires logins. The Helm chart sets this variable in pods without
/// logins. It lacks the prefix `MILLRACE_`, because the chart also runs older images, which refuse unknown settings.
const GUARD_VARIABLE: &str = "REFUSE_IF_USER_EXISTS";

/// What makes the user of the environment; nothing if it names none.
///
/// # Errors
/// [`ConfigError::Invalid`] for a value of another form.
pub(crate) fn from_environment() -> Result<Vec<MetadataRecord>, ConfigError> {
    match env::var_os(VARIABLE) {
        None => Ok(Vec::new()),
        Some(value) => records(&value).ok_or_else(|| ConfigError::Invalid {
            origin: Origin::Environment(VARIABLE.into()),
            // Without the value, which has the password.
            reason: "expected NAME:PASSWORD, or NAME:PASSWORD:MECHANISM with SCRAM-SHA-256 or SCRAM-SHA-512".into(),
        }),
    }
}

/// Keeps a pod without logins from serving a cluster that has required them.
///
/// # Errors
/// [`ConfigError::Invalid`] if the cluster has the user that [`GUARD_VARIABLE`] names.
pub(super) fn check_guard(image: &Image) -> Result<(), ConfigError> {
    let Ok(name) = env::var(GUARD_VARIABLE) else {
        return Ok(());
    };
    if image.credentials().all(|(user, ..)| user != name) {
        return Ok(());
    }
    Err(ConfigError::Invalid {
        origin: Origin::Environment(GUARD_VARIABLE.into()),
        reason: format!(
            "this cluster has the user {name:?}, and this pod would let anyone in without a login: set secrets.tls and \
             secrets.users, or see \"Turning logins on or off\" in docs/guides/kubernetes.md"
        ),
    })
}

/// What makes the user of the environment, or only the secret for decoys if the image's variables name users.
/// Without either, it makes the user as whom Kafka's brokers would log in.
pub(super) fn all(settings: &StaticSettings) -> Result<Vec<MetadataRecord>, ConfigError> {
    let mut records = from_environment()?;
    if records.is_empty() && !settings.container_tasks.users.is_empty() {
        records.push(decoy_secret());
    }
    if records.is_empty()
        && let Some(user) = settings.container_tasks.first_user.iter().next()
    {
        records = vec![
            decoy_secret(),
            credential(&user.name, user.password.expose(), user.mechanism),
        ];
    }
    Ok(records)
}

/// Warns if nobody can log in, or if the user of the environment was not made, because the cluster
/// was there before.
pub(crate) fn check(image: &Image, settings: &StaticSettings) {
    let value = env::var_os(VARIABLE);
    let name = (value.as_ref()).and_then(|value| value.to_str()?.split_once(':').map(|(name, _)| name));
    let is_known = |name: &str| image.credentials().any(|(user, ..)| user == name);
    if let Some(name) = name.filter(|name| !is_known(name)) {
        tracing::warn!(
            user = name,
            "{VARIABLE} is for new clusters and has no effect: this cluster exists, and does not have the user; \
             `millrace user add` adds users"
        );
    }
    warn_of_overridden(image, &settings.container_tasks.users);
    let by_password = |s: &BrokerSettings| {
        let has_login = s.security_protocol.is_sasl();
        has_login && !s.sasl_enabled_mechanisms.contains(&SaslMechanism::OauthBearer)
    };
    let listeners = settings.listeners();
    let has_other_users = |index| settings.kerberos(index).is_some() || settings.has_users(index);
    if !(0..listeners.len()).any(has_other_users)
        && settings.container_tasks.users.is_empty()
        && listeners.iter().all(|(_, s)| by_password(s))
        && image.credentials().next().is_none()
    {
        tracing::warn!(
            "nobody can log in: there are no users. Start a new cluster with {VARIABLE}=NAME:PASSWORD, or add users \
             through a listener without log-in: see docs/start/security.md"
        );
    }
}

/// Warns of each password in Bitnami's variables that a stored one replaces.
fn warn_of_overridden(image: &Image, users: &ScramUsers) {
    for user in users.iter() {
        let stored = image.credential(&user.name, user.mechanism);
        if stored.is_some_and(|stored| !stored.is_of(user.mechanism, user.password.expose())) {
            tracing::warn!(
                user = user.name,
                "a stored password replaces that of the variables for {}. To use that of the variables, run `millrace \
                 user delete {:?}`",
                user.mechanism.name(),
                user.name
            );
        }
    }
}

fn records(value: &OsStr) -> Option<Vec<MetadataRecord>> {
    // The value often comes from a file, with the end of its line.
    let (user, rest) = value.to_str()?.trim_end_matches(['\r', '\n']).split_once(':')?;
    let named = |m: &ScramMechanism| rest.ends_with(&format!(":{}", m.name()));
    let mechanism = ScramMechanism::ALL.into_iter().find(named);
    let password = mechanism.map_or(rest, |m| &rest[..rest.len() - m.name().len() - 1]);
    if user.is_empty() || password.is_empty() {
        return None;
    }
    let mechanism = mechanism.unwrap_or(ScramMechanism::Sha256);
    Some(vec![decoy_secret(), credential(user, password, mechanism)])
}

fn decoy_secret() -> MetadataRecord {
    MetadataRecord::DecoySecret {
        secret: random::bytes(),
    }
}

fn credential(user: &str, password: &str, mechanism: ScramMechanism) -> MetadataRecord {
    MetadataRecord::Credential {
        user: user.to_owned(),
        mechanism,
        credential: Some(new_credential(password, mechanism)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_may_have_colons() {
        for (value, found) in [
            ("a:b", Some(("a", "b", ScramMechanism::Sha256))),
            ("a:b:c", Some(("a", "b:c", ScramMechanism::Sha256))),
            ("a:b:SCRAM-SHA-512", Some(("a", "b", ScramMechanism::Sha512))),
            ("a:b:SCRAM-SHA-512\r\n", Some(("a", "b", ScramMechanism::Sha512))),
            ("a:", None),
            (":b", None),
            ("a", None),
            ("a::SCRAM-SHA-256", None),
        ] {
            let made = records(OsStr::new(value));
            let made = made.map(|records| match records.last() {
                Some(MetadataRecord::Credential {
                    user,
                    mechanism,
                    credential: Some(credential),
                }) => (user.clone(), *mechanism, credential.clone()),
                _ => panic!("a credential comes last"),
            });
            assert_eq!(made.is_some(), found.is_some(), "{value}");
            if let (Some((user, mechanism, credential)), Some((name, password, expected))) = (made, found) {
                assert_eq!((user.as_str(), mechanism), (name, expected), "{value}");
                assert!(credential.is_of(mechanism, password), "{value}");
            }
        }
    }
}
