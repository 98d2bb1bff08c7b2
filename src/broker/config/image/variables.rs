//! `KAFKA_…` variables, and Bitnami's `KAFKA_CFG_…`.

use std::collections::BTreeMap;

use millrace_net::text;

use super::{Image, PROTOCOL, refusal};
use crate::config::{
    errors::{ConfigError, Origin},
    kafka_names::{elements, meaning},
    listener_settings::{ADVERTISED, LISTENERS, PROTOCOLS},
    registry::find_broker_setting,
    sources::{Given, Sources, is_of_kubernetes_service},
    suggestions,
};

/// The folder in which the images of Apache and Confluent look for key stores and their passwords.
const SECRETS: &str = "etc/kafka/secrets";
const CLIENT_AUTH: &str = "ssl.client.auth";
/// Prefixes of the settings of programs that do not run here.
const OF_OTHER_PROGRAMS: [&str; 6] = ["confluent.metrics.", "jmx.", "log4j.", "rest.", "tools.", "zookeeper."];
/// Parts of an unknown name that may be about security or the data's place.
const SENSITIVE: [&str; 19] = [
    "acl",
    "allow",
    "auth",
    "cert",
    "credential",
    "dir",
    "encrypt",
    "jaas",
    "key",
    "listener",
    "password",
    "principal",
    "provider",
    "sasl",
    "secret",
    "secur",
    "ssl",
    "tls",
    "user",
];
/// Properties of the JVM that restrict clients.
const SENSITIVE_PROPERTIES: [&str; 5] = [
    "java.security.auth",
    "java.security.properties",
    "javax.net.ssl",
    "jdk.tls",
    "checkRevocation",
];
const USERS: &str = "The cluster keeps its users: name the first one in MILLRACE_BOOTSTRAP_USER=NAME:PASSWORD, and add \
                     others with `millrace user add`";

/// The setting that a variable spells. Two underscores stand for one, and three for a dash.
fn setting_of(variable: &str, value: &str) -> Option<String> {
    let rest = variable
        .strip_prefix("KAFKA_")
        .filter(|rest| !is_of_kubernetes_service(rest, value))?;
    let dotted = rest
        .strip_prefix("CFG_")
        .unwrap_or(rest)
        .to_ascii_lowercase()
        .replace('_', ".");
    Some(dotted.replace("...", "-").replace("..", "_"))
}

fn is_known(name: &str) -> bool {
    find_broker_setting(name).is_some() || meaning(name).is_some()
}

/// The warning for a variable that only the image would follow. Those of Kafka's clients and scripts get none.
pub(super) fn warning_outside(variable: &str, value: &str) -> Option<String> {
    let name = setting_of(variable, value).filter(|name| is_known(name))?;
    Some(format!(
        "{variable} counts only in the container image: use MILLRACE_{}, --set or --config",
        name.to_ascii_uppercase().replace('.', "_")
    ))
}

pub(super) fn follow(
    image: &mut Image,
    sources: &mut Sources,
    environment: &BTreeMap<String, String>,
) -> Result<(), ConfigError> {
    // Compose passes a variable that the host lacks as an empty one.
    for (variable, value) in environment.iter().filter(|(_, value)| !value.trim().is_empty()) {
        let origin = Origin::Environment(variable.clone());
        if let Some(name) = setting_of(variable, value) {
            image.replaces_kafka |= is_known(&name) && name != PROTOCOL;
            follow_one(image, sources, &origin, &name, value)?;
        } else if ["CLUSTER_ID", "EXTRA_ARGS", "JAVA_TOOL_OPTIONS", "JMX_PORT"].contains(&variable.as_str()) {
            check_java_options(&origin, value)?;
            image.unused.push(variable.clone());
        }
    }
    // Unlike Kafka, Bitnami's image asks for the certificates of clients by default.
    let names_tls = |given: &Given| {
        elements(&given.value.to_ascii_uppercase()).any(|element| element.split(':').any(|word| word.trim() == "SSL"))
    };
    if let Some(variable) = environment.keys().find(|variable| variable.starts_with("KAFKA_CFG_"))
        && [LISTENERS, ADVERTISED, PROTOCOLS]
            .iter()
            .filter_map(|name| sources.get(name))
            .any(names_tls)
        && sources.get(CLIENT_AUTH).is_none()
    {
        sources.put(Origin::Environment(variable.clone()), CLIENT_AUTH, "required")?;
    }
    Ok(())
}

fn follow_one(
    image: &mut Image,
    sources: &mut Sources,
    origin: &Origin,
    name: &str,
    value: &str,
) -> Result<(), ConfigError> {
    let secret = image.root.join(SECRETS).join(value.trim().trim_start_matches('/'));
    match name {
        "ssl.keystore.filename" | "ssl.truststore.filename" => {
            return put(
                sources,
                origin,
                &name.replace("filename", "location"),
                &secret.to_string_lossy(),
            );
        }
        "ssl.key.credentials" | "ssl.keystore.credentials" | "ssl.truststore.credentials" => {
            // The error lacks the file's name, because users put the password itself there by mistake.
            let bytes = text::read_file(&secret)
                .map_err(|error| refusal(origin, format!("it must name a readable file in /{SECRETS}: {error}")))?;
            let password = text::decode(&bytes);
            return put(
                sources,
                origin,
                &name.replace("credentials", "password"),
                password.trim_end_matches(['\r', '\n']),
            );
        }
        "tls.client.auth" => return put(sources, origin, CLIENT_AUTH, value),
        // Each is ID@HOST:PORT:DIRECTORY_ID.
        "initial.controllers" => {
            let voters = elements(value).map(|voter| voter.rsplit_once(':').map_or(voter, |(voter, _)| voter));
            return put(
                sources,
                origin,
                "controller.quorum.voters",
                &Vec::from_iter(voters).join(","),
            );
        }
        // ZooKeeper's authorizer decides as KRaft's does.
        "authorizer.class.name" if value.trim() == "kafka.security.authorizer.AclAuthorizer" => {
            return put(
                sources,
                origin,
                name,
                "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            );
        }
        // For Kafka this is a setting of clients, which must not open a listener.
        PROTOCOL if value.trim().eq_ignore_ascii_case("PLAINTEXT") => {}
        PROTOCOL => {
            return Err(refusal(
                origin,
                "it is for clients: remove it, and name protocols in KAFKA_LISTENERS",
            ));
        }
        "broker.id.command" | "node.id.command" => return Err(refusal(origin, "no command is run: set KAFKA_NODE_ID")),
        "allow.auto.create.topics" | "allow.plaintext.listener" | "client.listener.name" => {}
        _ if is_known(name) => return put(sources, origin, name, value),
        _ if OF_OTHER_PROGRAMS.iter().any(|prefix| name.starts_with(prefix)) => {}
        _ if name.ends_with("opts") => check_java_options(origin, value)?,
        _ if name.ends_with(".file") || SENSITIVE.iter().any(|part| name.contains(part)) => {
            return Err(unknown(origin, name));
        }
        _ => {}
    }
    image.unused.push(origin.to_string());
    Ok(())
}

/// Fails if another variable gives the setting another value.
fn put(sources: &mut Sources, origin: &Origin, name: &str, value: &str) -> Result<(), ConfigError> {
    let before = sources
        .get(name)
        .filter(|given| matches!(given.origin, Origin::Environment(_)))
        .cloned();
    sources.put(origin.clone(), name, value)?;
    match before.filter(|before| sources.get(name).is_some_and(|now| now.value != before.value)) {
        Some(before) => Err(refusal(
            origin,
            format!("{} gives {name} another value: leave one of them", before.origin),
        )),
        None => Ok(()),
    }
}

fn check_java_options(origin: &Origin, options: &str) -> Result<(), ConfigError> {
    match SENSITIVE_PROPERTIES.iter().find(|property| options.contains(*property)) {
        Some(property) => Err(refusal(
            origin,
            format!(
                "there is no JVM, so its option with {property} would not be enforced: remove it. {USERS}. For \
                 Kerberos, set sasl.kerberos.keytab and sasl.kerberos.principal"
            ),
        )),
        None => Ok(()),
    }
}

fn unknown(origin: &Origin, name: &str) -> ConfigError {
    let advice = match suggestions::for_broker(name) {
        _ if name.starts_with("client.users") || name.starts_with("client.passwords") => USERS.to_owned(),
        Some(similar) => format!("Did you mean {similar}?"),
        None => "docs/containers.md has the replacements".to_owned(),
    };
    refusal(
        origin,
        format!("it may be about security or the data's place, and cannot be followed: remove it. {advice}"),
    )
}
