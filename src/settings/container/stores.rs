//! Key stores, trust stores and their passwords, in the places where Kafka's images look for them.

use std::path::Path;

use millrace_net::text;

use super::{Image, refusal, variables::put};
use crate::{
    errors::{ConfigError, Origin},
    sources::{Given, Sources},
};

/// The folder of the images of Apache and Confluent.
const SECRETS: &str = "/etc/kafka/secrets";
const BITNAMI_CERTS: &str = "/opt/bitnami/kafka/config/certs";
const KEY_STORE: &str = "ssl.keystore.location";
const TRUST_STORE: &str = "ssl.truststore.location";

/// Without a listener that has TLS, the variables stay unused, and their files may be missing.
pub(super) fn follow(image: &mut Image, sources: &mut Sources) -> Result<(), ConfigError> {
    let has_tls = sources
        .listeners()?
        .iter()
        .any(|listener| listener.protocol.ends_with("SSL"));
    for store in ["key", "keystore", "truststore"] {
        if let Some(given) = image.deferred.remove(&format!("ssl.{store}.filename")) {
            let path = image.path_of(&format!("{SECRETS}/{}", given.value.trim()));
            put(
                image,
                sources,
                &given.origin,
                &format!("ssl.{store}.location"),
                &path.to_string_lossy(),
            )?;
        }
        let Some(given) = image.deferred.remove(&format!("ssl.{store}.credentials")) else {
            continue;
        };
        match text::read(&image.path_of(&format!("{SECRETS}/{}", given.value.trim()))) {
            Ok(password) => {
                let name = format!("ssl.{store}.password");
                put(image, sources, &given.origin, &name, password.trim_end_matches('\n'))?;
            }
            // No message has the file's name, because users put the password itself there by mistake.
            Err(error) => {
                let reason = format!("it must name a readable file in {SECRETS}: {error}");
                if has_tls || sources.get(KEY_STORE).is_some() {
                    return Err(refusal(&given.origin, reason));
                }
                sources.warn(format!("{}: {reason}. No listener has TLS", given.origin));
            }
        }
    }
    if has_tls {
        follow_bitnami(image, sources)?;
    }
    Ok(())
}

fn follow_bitnami(image: &mut Image, sources: &mut Sources) -> Result<(), ConfigError> {
    if let Some(given) = image.deferred.remove("certificate.password") {
        for name in ["ssl.key.password", "ssl.keystore.password", "ssl.truststore.password"] {
            put(image, sources, &given.origin, name, &given.value)?;
        }
    }
    let kind = image.deferred.remove("tls.type");
    let extension = kind
        .as_ref()
        .map_or("jks".into(), |given| given.value.trim().to_ascii_lowercase());
    if let Some(given) = kind.filter(|_| extension != "jks" && extension != "pem") {
        return Err(refusal(&given.origin, "expected JKS or PEM"));
    }
    let key_store = image.path_of(&format!("{BITNAMI_CERTS}/kafka.keystore.{extension}"));
    if !key_store.exists() || sources.get(KEY_STORE).or(sources.get("ssl.keystore.key")).is_some() {
        return Ok(());
    }
    let origin = Origin::File {
        path: key_store.clone(),
        line: 1,
    };
    if extension == "pem" {
        let key = key_store.with_extension("key");
        sources.put(origin.clone(), "ssl.keystore.key", &read(&key)?)?;
        sources.put(origin.clone(), "ssl.keystore.certificate.chain", &read(&key_store)?)?;
    } else {
        sources.put(origin.clone(), KEY_STORE, &key_store.to_string_lossy())?;
    }
    let named = image.deferred.remove("tls.truststore.file");
    let default = format!("{BITNAMI_CERTS}/kafka.truststore.{extension}");
    let trust_store = image.path_of(named.as_ref().map_or(&default, |given: &Given| &given.value));
    if sources
        .get(TRUST_STORE)
        .or(sources.get("ssl.truststore.certificates"))
        .is_none()
    {
        sources.put(origin.clone(), TRUST_STORE, &trust_store.to_string_lossy())?;
    }
    // Unlike Kafka, Bitnami's image asks for the certificates of clients by default.
    if sources.get("ssl.client.auth").is_none() {
        sources.put(origin, "ssl.client.auth", "required")?;
    }
    Ok(())
}

fn read(path: &Path) -> Result<String, ConfigError> {
    text::read(path).map_err(|error| ConfigError::File {
        path: path.to_owned(),
        reason: error.to_string(),
    })
}
