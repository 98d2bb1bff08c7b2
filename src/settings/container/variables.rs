//! `KAFKA_…` variables, and Bitnami's `KAFKA_CFG_…`.

use std::collections::BTreeMap;

use millrace_net::{settings::properties, text};

use super::{Image, PROTOCOL, refusal, volumes::has_run_alone};
use crate::{
    errors::{ConfigError, Origin},
    kafka_names::{IGNORED, elements, is_about_security, meaning},
    listener_settings::{ADVERTISED, LISTENERS, PROTOCOLS},
    sources::{Given, Sources, is_of_kubernetes_service},
    suggestions,
    tables::find_broker_setting,
};

/// The property of the JVM that names a JAAS file.
pub(super) const JAAS_FILE: &str = "java.security.auth.login.config";
/// Variables of Kafka's images that the other modules follow.
const DEFERRED: &[&str] = &[
    "advertised.host.name",
    "advertised.port",
    "certificate.password",
    "client.passwords",
    "client.users",
    "controller.password",
    "controller.user",
    "create.topics",
    "create.topics.separator",
    "inter.broker.password",
    "inter.broker.user",
    "ssl.key.credentials",
    "ssl.keystore.credentials",
    "ssl.keystore.filename",
    "ssl.truststore.credentials",
    "ssl.truststore.filename",
    "tls.truststore.file",
    "tls.type",
];
/// Files for Bitnami's image may have no other variable than one of these.
const OF_BITNAMI: [&str; 2] = ["ALLOW_PLAINTEXT_LISTENER", "KAFKA_ENABLE_KRAFT"];
/// Variables of Debezium's image, and the names that they stand for.
const OF_DEBEZIUM: [(&str, &str); 6] = [
    ("ADVERTISED_HOST_NAME", "advertised.host.name"),
    ("ADVERTISED_PORT", "advertised.port"),
    ("CREATE_TOPICS", "create.topics"),
    ("HOST_NAME", "host.name"),
    ("NODE_ROLE", "process.roles"),
    ("ZOOKEEPER_CONNECT", "zookeeper.connect"),
];
/// The name under which Debezium's `NODE_ID` or `BROKER_ID` is deferred.
const DEBEZIUMS_ID: &str = "debezium.node.id";
/// wurstmeister's image runs the commands in these variables.
const COMMANDS: [&str; 4] = ["CUSTOM_INIT_SCRIPT", "HOSTNAME_COMMAND", "PORT_COMMAND", "RACK_COMMAND"];
/// These decide as KRaft's authorizer does.
const OLD_AUTHORIZERS: [&str; 2] = [
    "kafka.security.auth.SimpleAclAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
];
const CLIENT_AUTH: &str = "ssl.client.auth";
/// Prefixes of the settings of programs that do not run here.
const OF_OTHER_PROGRAMS: &[&str] = &[
    "confluent.license.",
    "confluent.metrics.",
    "confluent.support.",
    "confluent.telemetry.",
    "jmx.",
    "log4j.",
    "rest.",
    "tools.",
    "zookeeper.",
];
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
    let name = dotted.replace("...", "-").replace("..", "_");
    // Bitnami's image needs no second underscore in the names of these two listeners.
    let of_listener = name
        .strip_prefix("listener.name.sasl.")
        .filter(|_| rest.starts_with("CFG_"));
    match of_listener.filter(|rest| (rest.starts_with("plaintext.") || rest.starts_with("ssl.")) && !is_setting(rest)) {
        Some(rest) => Some(format!("listener.name.sasl_{rest}")),
        None => Some(name),
    }
}

fn is_setting(name: &str) -> bool {
    find_broker_setting(name).is_some() || IGNORED.contains(&name)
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
        if variable.starts_with("KAFKA_CFG_") || OF_BITNAMI.contains(&variable.as_str()) {
            image.replaces_kafka = true;
            image.of_bitnami = Some(Given {
                origin: origin.clone(),
                value: value.clone(),
            });
        }
        if let Some(name) = setting_of(variable, value) {
            image.replaces_kafka |= is_known(&name) && name != PROTOCOL;
            follow_one(image, sources, &origin, &name, value)?;
        } else if ["CLUSTER_ID", "EXTRA_ARGS", "JAVA_TOOL_OPTIONS", "JMX_PORT"].contains(&variable.as_str()) {
            follow_java_options(image, sources, &origin, value)?;
        } else if variable == "BROKER_ID_COMMAND" {
            follow_one(image, sources, &origin, "broker.id.command", value)?;
        } else if COMMANDS.contains(&variable.as_str()) {
            sources.warn(format!("{variable}: no command is run"));
        }
    }
    follow_debezium(image, sources, environment)?;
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

/// Debezium's variables have no prefix, so they count only where they cannot be another program's.
fn follow_debezium(
    image: &mut Image,
    sources: &mut Sources,
    environment: &BTreeMap<String, String>,
) -> Result<(), ConfigError> {
    let value = |variable: &str| {
        environment
            .get(variable)
            .map(|value| value.trim())
            .filter(|value| !value.is_empty())
    };
    let has_voters = sources.get("controller.quorum.voters").is_some();
    let is_meant =
        value("ZOOKEEPER_CONNECT").is_some() || has_voters && value("NODE_ROLE").or(value("NODE_ID")).is_some();
    if !is_meant {
        return Ok(());
    }
    image.replaces_kafka = true;
    for (variable, name) in OF_DEBEZIUM {
        let value = value(variable).map(|value| {
            if value == "combined" {
                "broker,controller"
            } else {
                value
            }
        });
        if let Some(value) = value.filter(|_| sources.get(name).or(image.deferred.get(name)).is_none()) {
            follow_one(image, sources, &Origin::Environment(variable.into()), name, value)?;
        }
    }
    if let Some((variable, id)) = ["NODE_ID", "BROKER_ID"]
        .into_iter()
        .find_map(|variable| Some((variable, value(variable)?)))
    {
        image.defer(&Origin::Environment(variable.into()), DEBEZIUMS_ID, id);
    }
    Ok(())
}

/// Call it once the data folder is chosen.
pub(super) fn follow_debeziums_id(image: &mut Image, sources: &mut Sources) -> Result<(), ConfigError> {
    // Version 0.4 ignores these variables, so its folder has the id 0 whatever they say.
    let keeps_id = sources.get("controller.quorum.voters").is_none() && has_run_alone(image, sources);
    if keeps_id || sources.get("node.id").or(sources.get("broker.id")).is_some() {
        return Ok(());
    }
    match image.deferred.remove(DEBEZIUMS_ID) {
        Some(given) => sources.put(given.origin, "node.id", &given.value),
        None => Ok(()),
    }
}

fn follow_one(
    image: &mut Image,
    sources: &mut Sources,
    origin: &Origin,
    name: &str,
    value: &str,
) -> Result<(), ConfigError> {
    match name {
        _ if value.contains("_COMMAND}") => {
            return Err(refusal(
                origin,
                "no command is run: write its result in place of _{…_COMMAND}",
            ));
        }
        "host.name" | "port" => {
            image.defer(origin, name, value);
            return Ok(());
        }
        _ if DEFERRED.contains(&name) => {
            image.replaces_kafka = true;
            image.defer(origin, name, value);
            return Ok(());
        }
        // Bitnami's image reads a variable's value from such a file.
        _ if DEFERRED.contains(&name.trim_end_matches(".file")) => {
            let name = name.trim_end_matches(".file");
            let content = text::read(&image.path_of(value.trim()))
                .map_err(|error| refusal(origin, format!("it must name a readable file: {error}")))?;
            return follow_one(image, sources, origin, name, content.trim_end_matches('\n'));
        }
        "tls.client.auth" => return put(image, sources, origin, CLIENT_AUTH, value),
        // Each is ID@HOST:PORT:DIRECTORY_ID.
        "initial.controllers" => {
            let voters = elements(value).map(|voter| voter.rsplit_once(':').map_or(voter, |(voter, _)| voter));
            return put(
                image,
                sources,
                origin,
                "controller.quorum.voters",
                &Vec::from_iter(voters).join(","),
            );
        }
        "authorizer.class.name" if OLD_AUTHORIZERS.contains(&value.trim()) => {
            return put(
                image,
                sources,
                origin,
                name,
                "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            );
        }
        // For Kafka this is a setting of clients, which must not open a listener.
        PROTOCOL if value.trim().eq_ignore_ascii_case("PLAINTEXT") => {}
        PROTOCOL => {
            image.replaces_kafka = true;
            image.defer(origin, name, value);
            return Ok(());
        }
        "broker.id.command" | "node.id.command" => return Err(refusal(origin, "no command is run: set KAFKA_NODE_ID")),
        _ if name.ends_with(".command") => {
            let variable = name.trim_end_matches(".command").to_ascii_uppercase().replace('.', "_");
            return Err(refusal(origin, format!("no command is run: set KAFKA_{variable}")));
        }
        "enable.kraft" | "home" | "kraft.cluster.id" | "kraft.enabled" | "version" => {}
        "allow.auto.create.topics" | "allow.plaintext.listener" | "client.listener.name" => {}
        // A setting of clients. The broker's own says which logins it offers.
        "sasl.mechanism" => {}
        // Confluent's image overwrites these with the places of the files that `…_CREDENTIALS` name.
        _ if name.starts_with("ssl.") && name.ends_with(".credentials.location") => {}
        _ if is_known(name) => return put(image, sources, origin, name, value),
        _ if OF_OTHER_PROGRAMS.iter().any(|prefix| name.starts_with(prefix)) => {}
        _ if name.ends_with("opts") => return follow_java_options(image, sources, origin, value),
        _ if name.ends_with(".file") || SENSITIVE.iter().any(|part| name.contains(part)) => {
            return Err(unknown(origin, name));
        }
        _ => {
            let similar = suggestions::for_broker(name);
            let hint = similar.map_or_else(String::new, |similar| format!(" (did you mean {similar}?)"));
            sources.ignore(
                [name].into_iter().chain(similar),
                format!("{origin}: a broker has no setting {name}{hint}"),
            );
        }
    }
    image.unused.push(origin.to_string());
    Ok(())
}

/// Sets a value that Kafka's images would copy into their settings.
///
/// Fails if another variable gives the setting another value, or if Bitnami's image would protect the broker otherwise.
pub(super) fn put(
    image: &Image,
    sources: &mut Sources,
    origin: &Origin,
    name: &str,
    value: &str,
) -> Result<(), ConfigError> {
    let before = sources.get(name).filter(|given| !image.is_default(given)).cloned();
    let names_protocols = name == ADVERTISED && image.explicit(sources, LISTENERS).is_none();
    let value = as_property(sources, origin, value)?;
    sources.put(origin.clone(), name, &value)?;
    if before.as_ref().map(|given| &given.value) == sources.get(name).map(|given| &given.value) {
        return Ok(());
    }
    if let Some(before) = before.filter(|given| matches!(given.origin, Origin::Environment(_))) {
        let reason = format!("{} gives {name} another value: leave one of them", before.origin);
        return Err(refusal(origin, reason));
    }
    match &image.bitnami_file {
        Some(file) if is_about_security(name) || names_protocols => {
            let reason = format!(
                "it changes {name}, but Bitnami's image follows only {}: remove the variable, or put its value there",
                file.display()
            );
            Err(refusal(origin, reason))
        }
        _ => Ok(()),
    }
}

/// Kafka's images copy a value into a file of properties, where a backslash continues a line or begins an escape. A line
/// that ends without one would end the value there, and is kept here.
fn as_property(sources: &mut Sources, origin: &Origin, value: &str) -> Result<String, ConfigError> {
    if !value.contains('\\') {
        return Ok(value.to_owned());
    }
    let mut text = String::from("value=");
    for line in value.lines() {
        let backslashes = line.len() - line.trim_end_matches('\\').len();
        text += line;
        text += if backslashes % 2 == 1 { "\n" } else { "\\n" };
    }
    // A password or a pattern may have been meant as it stands.
    if value
        .split('\\')
        .skip(1)
        .any(|after| !after.starts_with(char::is_whitespace))
    {
        let reason = "as in Kafka's images, a backslash begins an escape: double each one that belongs to the value";
        sources.cautions.push(format!("{origin}: {reason}"));
    }
    let lines = properties::read(&text).map_err(|error| refusal(origin, error.to_string()))?;
    Ok(lines.iter().map(|line| line.value.trim()).collect())
}

/// Kafka's brokers ignore `security.protocol`. Whoever has set it may believe that it protects them.
pub(super) fn check_protocol(image: &Image, sources: &Sources) -> Result<(), ConfigError> {
    let Some(given) = image.deferred.get(PROTOCOL) else {
        return Ok(());
    };
    let listeners = sources.listeners()?;
    if listeners
        .iter()
        .any(|listener| listener.protocol.eq_ignore_ascii_case(given.value.trim()))
    {
        return Ok(());
    }
    let reason =
        "it is for clients, and no listener has this protocol: remove it, and name protocols in KAFKA_LISTENERS";
    Err(refusal(&given.origin, reason))
}

fn follow_java_options(
    image: &mut Image,
    sources: &mut Sources,
    origin: &Origin,
    options: &str,
) -> Result<(), ConfigError> {
    let mut has_file = false;
    for option in options
        .split_whitespace()
        .map(|option| option.trim_matches(['"', '\'']))
    {
        let (property, value) = option.trim_start_matches("-D").split_once('=').unwrap_or((option, ""));
        if property == JAAS_FILE {
            // Java also takes `==PATH`, and a URL.
            let path = value.trim_start_matches(['=', '"', '\'']).trim_start_matches("file:");
            if let Some(other) = image.deferred.get(JAAS_FILE).filter(|other| other.value != path) {
                let reason = format!("{} names another JAAS file: leave one of them", other.origin);
                return Err(refusal(origin, reason));
            }
            has_file = true;
            image.defer(origin, JAAS_FILE, path);
        } else if property == "java.security.krb5.conf" && value != "/etc/krb5.conf" {
            sources.warn(format!("{origin}: name the file of {property} in KRB5_CONFIG"));
        } else if let Some(property) = SENSITIVE_PROPERTIES.iter().find(|property| option.contains(*property)) {
            let reason = format!("there is no JVM, so its option with {property} would not be enforced: remove it");
            return Err(refusal(origin, reason));
        }
    }
    image.replaces_kafka |= has_file;
    if !has_file {
        image.unused.push(origin.to_string());
    }
    Ok(())
}

fn unknown(origin: &Origin, name: &str) -> ConfigError {
    let advice = match suggestions::for_broker(name) {
        Some(similar) => format!("Did you mean {similar}?"),
        None => "docs/guides/containers.md has the replacements".to_owned(),
    };
    refusal(
        origin,
        format!("it may be about security or the data's place, and cannot be followed: remove it. {advice}"),
    )
}
