//! The sources of broker settings: file, environment and command line. The command line has
//! precedence over the environment, the environment over the file.

use std::{cmp::Reverse, collections::BTreeMap, fmt, path::Path};

use millrace_cluster::{controller::leadership::UNCLEAN, metadata::NodeState};

use super::{
    choices::SaslMechanism,
    errors::{ConfigError, Origin},
    files, groups,
    kafka_names::{Meaning, elements, is_about_security, meaning, names_other_nodes, of_listener, tolerates_invalid},
    listener_settings::{ADVERTISED, LISTENERS, check_names, jaas_of, read_listeners, settings_of},
    listeners::Addresses,
    object_store::URL,
    retired,
    static_settings::{MECHANISMS, StaticSettings},
    suggestions,
    tables::{SettingRow, find_broker_setting},
    tiering::DEFAULT_BACKUP,
    users::ListenerUsers,
};

pub(super) const ANONYMOUS: &str = "cluster.tls.anonymous";
/// Kafka's setting that turns tiered storage on. Here `remote.storage.url` does.
const TIERING_SWITCH: &str = "remote.log.storage.system.enable";
const STORE_PLUG_IN: &str = "remote.log.storage.manager.class.name";
const NO_PLUG_INS: &str =
    "remote.storage.url names the store; Kafka's plug-ins are not loaded, and what they uploaded is not read";

/// A value with its origin.
#[derive(Clone)]
pub(super) struct Given {
    pub(super) origin: Origin,
    pub(super) value: String,
}

/// Omits the value, which may be a password.
impl fmt::Debug for Given {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.origin.fmt(f)
    }
}

/// Collects settings from all sources; [`finish`](Self::finish) decides which count.
#[derive(Default, Debug)]
pub struct Sources {
    /// Under our names, checked.
    ours: BTreeMap<&'static str, Given>,
    /// Under names that only Kafka has.
    of_kafka: BTreeMap<String, Given>,
    /// The reasons why invalid values were ignored.
    invalid: Vec<String>,
    /// See [`StaticSettings::stops_cleaner`].
    stops_cleaner: bool,
    /// Warnings about settings that do take effect.
    pub(super) cautions: Vec<String>,
    /// The users of a JAAS file or of variables, by the listener's name. A listener's JAAS setting replaces them.
    pub(super) users: BTreeMap<String, ListenerUsers>,
}

/// One of several names under which a setting was given.
struct Candidate<'a> {
    name: &'a str,
    given: Given,
    /// Of the names in one source, the one with the lowest rank counts.
    rank: u8,
}

impl Candidate<'_> {
    fn strength(&self) -> (u8, Reverse<u8>) {
        (self.given.origin.precedence(), Reverse(self.rank))
    }
}

impl Sources {
    /// Takes a setting given with an option of the command line.
    ///
    /// # Errors
    /// [`ConfigError::Unknown`], [`ConfigError::Invalid`].
    pub fn set(&mut self, option: &'static str, name: &str, value: &str) -> Result<(), ConfigError> {
        self.put(Origin::Option(option), name, value)
    }

    /// Takes the settings in a file: TOML or Java properties, whatever it is called.
    ///
    /// # Errors
    /// [`ConfigError::Unknown`], [`ConfigError::Invalid`], [`ConfigError::File`].
    pub(crate) fn load_file(&mut self, path: &Path) -> Result<(), ConfigError> {
        for line in files::read(path)? {
            let origin = Origin::File {
                path: path.to_owned(),
                line: line.number,
            };
            self.put(origin, &line.name, &line.value)?;
        }
        Ok(())
    }

    /// Takes the settings in `MILLRACE_…` variables: `MILLRACE_NUM_PARTITIONS` is `num.partitions`.
    ///
    /// # Errors
    /// [`ConfigError::Unknown`], [`ConfigError::Invalid`].
    pub(crate) fn load_environment(
        &mut self,
        variables: impl Iterator<Item = (String, String)>,
    ) -> Result<(), ConfigError> {
        for (variable, value) in variables {
            let Some(rest) = variable.strip_prefix("MILLRACE_") else {
                continue;
            };
            // The program reads this itself, or a test does.
            if rest == "CONFIG"
                || rest == "BOOTSTRAP_USER"
                || rest.starts_with("TEST_")
                || is_of_kubernetes_service(rest, &value)
            {
                continue;
            }
            let name = rest.to_ascii_lowercase().replace('_', ".");
            // Compose passes a variable that the host lacks as an empty one.
            let is_unset = value.trim().is_empty()
                && !is_about_security(&name)
                && find_broker_setting(&name).is_some_and(|entry| entry.check(&value).is_err());
            if is_unset {
                self.warn(format!("{variable} is empty"));
                continue;
            }
            self.put(Origin::Environment(variable), &name, &value)?;
        }
        Ok(())
    }

    /// The value that counts so far under exactly this name.
    pub(super) fn get(&self, name: &str) -> Option<&Given> {
        self.ours.get(name).or_else(|| self.of_kafka.get(name))
    }

    pub(super) fn remove(&mut self, name: &str) -> Option<Given> {
        self.ours.remove(name).or_else(|| self.of_kafka.remove(name))
    }

    /// The listeners for clients that the values so far describe.
    pub(super) fn listeners(&self) -> Result<Vec<Addresses>, ConfigError> {
        let mut all = read_listeners(&self.of_kafka)?;
        let protocol = self.get("security.protocol").map(|given| given.value.clone());
        match (all.first_mut(), protocol) {
            (Some(first), Some(protocol)) => first.protocol = protocol,
            (None, Some(protocol)) => all.push(Addresses {
                listen: String::new(),
                advertise: None,
                name: protocol.clone(),
                protocol,
            }),
            (_, None) => {}
        }
        Ok(all)
    }

    /// The JAAS setting of a listener for a mechanism.
    pub(super) fn jaas(&self, listener: &str, mechanism: &str) -> Option<&Given> {
        jaas_of(listener, mechanism, &self.of_kafka)
    }

    /// Notes why a value is ignored.
    pub(super) fn warn(&mut self, reason: String) {
        self.invalid.push(reason);
    }

    /// As [`warn`](Self::warn), for a value that was meant for a setting with one of these `names`.
    pub(super) fn ignore<'a>(&mut self, names: impl IntoIterator<Item = &'a str>, reason: String) {
        self.stops_cleaner |= names.into_iter().any(|name| name.starts_with("log.cleaner."));
        self.warn(reason);
    }

    pub(super) fn put(&mut self, origin: Origin, name: &str, value: &str) -> Result<(), ConfigError> {
        // The controller cannot know each node's static value, so `restrictions.rs` judges it.
        if let Some(entry) = find_broker_setting(name).filter(|_| name != UNCLEAN) {
            let given = match check(entry, origin, value) {
                Err(error) if tolerates_invalid(name) => {
                    self.ignore([name], error.to_string());
                    return Ok(());
                }
                checked => checked?,
            };
            let counts = (self.ours.get(entry.name)).is_none_or(|g| g.origin.precedence() <= given.origin.precedence());
            if counts {
                self.ours.insert(entry.name, given);
            }
        } else if let Some(reason) = retired::reason(name) {
            self.warn(format!("{origin}: {name} is no longer a setting, because {reason}"));
        } else if meaning(name).is_some() {
            let value = value.trim().to_owned();
            self.of_kafka.insert(name.into(), Given { origin, value });
        } else {
            return Err(unknown(origin, name, value));
        }
        Ok(())
    }

    /// Decides which values count, and gives Kafka's names their meaning.
    ///
    /// # Errors
    /// [`ConfigError::Invalid`], for example for a value under one of Kafka's names that would be
    /// dangerous to ignore.
    pub fn finish(mut self) -> Result<StaticSettings, ConfigError> {
        // A leader without the value would delete the backups of its partitions.
        if let Some(given) = self.ours.get(DEFAULT_BACKUP).filter(|given| given.value != "true") {
            return Err(ConfigError::Invalid {
                origin: given.origin.clone(),
                reason: format!(
                    "{DEFAULT_BACKUP} must be the same on all nodes: set it with `millrace config set broker default`"
                ),
            });
        }
        let is_certificate = |name: &&&str| name.starts_with("cluster.tls.") && **name != ANONYMOUS;
        if let Some(given) = self.ours.get(ANONYMOUS).filter(|given| given.value == "true")
            && let Some(other) = self.ours.keys().find(is_certificate)
        {
            return Err(ConfigError::Invalid {
                origin: given.origin.clone(),
                reason: format!("{ANONYMOUS} contradicts {other}: leave one of them"),
            });
        }
        let of_kafka = std::mem::take(&mut self.of_kafka);
        let mut candidates: BTreeMap<&'static str, Vec<Candidate<'_>>> = BTreeMap::new();
        let mut ignored = Vec::new();
        for (name, given) in &of_kafka {
            let value = given.value.as_str();
            let refused = |reason: String| not_supported(name, given, &reason);
            match meaning(name) {
                Some(Meaning::Alias(alias)) => {
                    let Some(value) = (alias.convert)(value).map_err(refused)? else {
                        continue;
                    };
                    for ours in alias.of {
                        let given = Given {
                            origin: given.origin.clone(),
                            value: value.clone(),
                        };
                        let rank = alias.rank;
                        candidates
                            .entry(ours)
                            .or_default()
                            .push(Candidate { name, given, rank });
                    }
                }
                Some(Meaning::Ignored(_)) if name == TIERING_SWITCH && !value.eq_ignore_ascii_case("false") => {
                    if self.ours.get(URL).is_none_or(|url| url.value.is_empty()) {
                        return Err(ConfigError::Invalid {
                            origin: given.origin.clone(),
                            reason: format!("{name}={value} needs a store: {NO_PLUG_INS}"),
                        });
                    }
                }
                Some(Meaning::Ignored(_)) if name == STORE_PLUG_IN => ignored.push(format!("{name} ({NO_PLUG_INS})")),
                Some(Meaning::Ignored(check)) => {
                    check(name, value).map_err(refused)?;
                    ignored.push(name.clone());
                }
                Some(Meaning::Listener | Meaning::OfListener) | None => {}
            }
        }
        let named = read_listeners(&of_kafka)?;
        for (ours, candidate) in self.listener_settings(named.first(), &of_kafka) {
            candidates.entry(ours).or_default().push(candidate);
        }
        for (name, candidates) in candidates {
            self.decide(name, candidates)?;
        }
        let mechanisms = self.ours.get(MECHANISMS).cloned();
        let set: BTreeMap<&'static str, String> = (self.ours.into_iter())
            .map(|(name, given)| (name, given.value))
            .collect();
        let mut listeners = Vec::new();
        for (index, listener) in named.into_iter().enumerate() {
            let mut own = settings_of(&listener.name, &set, &of_kafka, &mut ignored)?;
            let overridden = set.get("security.protocol").filter(|_| index == 0);
            if overridden.unwrap_or(&listener.protocol) == "SASL_SSL" {
                // As in Kafka, where the setting of the broker is for SSL listeners.
                own.entry("ssl.client.auth").or_insert_with(|| "none".to_owned());
                if set.contains_key("ssl.client.auth") {
                    ignored.push(format!("ssl.client.auth for {}", listener.name));
                }
            }
            // The first one's address and protocol are the broker's: other sources may set them.
            if index > 0 {
                own.extend([
                    ("kafka.listen", listener.listen),
                    ("advertise", listener.advertise.unwrap_or_default()),
                    ("security.protocol", listener.protocol),
                ]);
            }
            listeners.push((listener.name, own));
        }
        if listeners.is_empty() {
            let name = set.get("security.protocol").map_or("PLAINTEXT", String::as_str);
            listeners.push((name.to_owned(), settings_of(name, &set, &of_kafka, &mut ignored)?));
        }
        check_names(listeners.iter().map(|(name, _)| name.as_str()), &of_kafka)?;
        let is_served = |listener: &str| listeners.iter().any(|(name, _)| name.eq_ignore_ascii_case(listener));
        let of_others = |name: &&String| of_listener(name).is_some_and(|(listener, _)| !is_served(listener));
        ignored.extend(of_kafka.keys().filter(of_others).cloned());
        let mut settings = StaticSettings::new(set, ignored, listeners);
        settings.cautions = self.cautions;
        keep_users(&mut settings, self.users, &of_kafka)?;
        settings.read_kerberos().map_err(|(listener, reason)| {
            let name = format!("listener.name.{listener}.{MECHANISMS}");
            let own = of_kafka.iter().find(|(given, _)| given.eq_ignore_ascii_case(&name));
            let given = own.map(|(_, given)| given).or(mechanisms.as_ref());
            let origin = given.expect("GSSAPI is no default").origin.clone();
            ConfigError::Invalid { origin, reason }
        })?;
        self.invalid.extend(groups::invalid_defaults(&settings));
        let states = NodeState::ALL
            .iter()
            .filter(|state| settings.get(state.setting()) == "true");
        self.invalid.extend(states.map(|state| state.explanation()));
        let mut settings = settings.with_invalid(self.invalid, self.stops_cleaner);
        check_other_nodes(&settings, &of_kafka)?;
        let zookeeper = of_kafka.get("zookeeper.connect").map(|given| given.value.clone());
        settings.local_zookeeper = zookeeper.filter(|value| !value.is_empty() && settings.get("peers").is_empty());
        settings.store_location()?;
        Ok(settings)
    }

    /// Values for settings of ours that follow from the first listener.
    fn listener_settings(
        &self,
        first: Option<&Addresses>,
        of_kafka: &BTreeMap<String, Given>,
    ) -> Vec<(&'static str, Candidate<'static>)> {
        let Some(first) = first else { return Vec::new() };
        let given = |name: &'static str| Some((name, of_kafka.get(name).filter(|g| !g.value.is_empty())?));
        let listeners = given(LISTENERS);
        // advertised.listeners alone implies an address to listen on, but none of higher precedence
        // than kafka.listen.
        let implied = given(ADVERTISED).filter(|_| !self.ours.contains_key("kafka.listen"));
        let found = [
            ("kafka.listen", listeners.or(implied), Some(&first.listen)),
            ("advertise", given(ADVERTISED), first.advertise.as_ref()),
            ("security.protocol", listeners, Some(&first.protocol)),
        ];
        let candidates = found.into_iter().filter_map(|(ours, from, value)| {
            let (name, from) = from?;
            let given = Given {
                origin: from.origin.clone(),
                value: value?.clone(),
            };
            Some((ours, Candidate { name, given, rank: 0 }))
        });
        candidates.collect()
    }

    /// Lets the strongest candidate for a setting count.
    fn decide(&mut self, name: &'static str, mut candidates: Vec<Candidate<'_>>) -> Result<(), ConfigError> {
        let entry = find_broker_setting(name).unwrap_or_else(|| panic!("aliases of {name}, which is no setting"));
        for candidate in &mut candidates {
            candidate.given = check(entry, candidate.given.origin.clone(), &candidate.given.value)?;
        }
        let ours = self.ours.remove(name).map(|given| Candidate { name, given, rank: 0 });
        candidates.extend(ours);
        candidates.sort_by_key(Candidate::strength);
        let Some(strongest) = candidates.pop() else {
            return Ok(());
        };
        if let Some(other) = candidates.pop()
            && other.strength() == strongest.strength()
            && other.given.value != strongest.given.value
        {
            return Err(ConfigError::Invalid {
                reason: format!(
                    "{} ({}) contradicts {} ({}, {}), which means the same: leave one of them",
                    other.name, other.given.value, strongest.name, strongest.given.value, strongest.given.origin
                ),
                origin: other.given.origin,
            });
        }
        self.ours.insert(name, strongest.given);
        Ok(())
    }
}

/// Gives each listener its own users: those of its JAAS setting, or else those in `others`.
fn keep_users(
    settings: &mut StaticSettings,
    mut others: BTreeMap<String, ListenerUsers>,
    of_kafka: &BTreeMap<String, Given>,
) -> Result<(), ConfigError> {
    let listeners = settings.listeners();
    let names_users = |name: &str| {
        let users = jaas_of(name, "PLAIN", of_kafka).and_then(|given| ListenerUsers::of_setting(&given.value).ok());
        users.is_some_and(|users| !users.is_empty())
    };
    // Version 0.4 runs with settings that name no user at all, and admits the stored users there.
    let has_own_users = !others.is_empty() || listeners.iter().any(|(name, _)| names_users(name));
    for (index, (name, listener)) in listeners.into_iter().enumerate() {
        let has_login = listener.security_protocol.is_sasl();
        let offers_plain = has_login && listener.sasl_enabled_mechanisms.contains(&SaslMechanism::Plain);
        let keep = |settings: &mut StaticSettings, users: ListenerUsers| {
            if users.is_empty() && offers_plain {
                settings.cautions.push(format!(
                    "nobody can log in with PLAIN at the listener {name}, since JAAS and the variables give it no \
                     user: add user_NAME=\"PASSWORD\" to its PlainLoginModule"
                ));
            }
            settings.set_users(index, users);
        };
        let Some(given) = jaas_of(&name, "PLAIN", of_kafka) else {
            if let Some(users) = others.remove(&name) {
                keep(settings, users);
            }
            continue;
        };
        let invalid = |reason| ConfigError::Invalid {
            origin: given.origin.clone(),
            reason,
        };
        let users = ListenerUsers::of_setting(&given.value).map_err(invalid)?;
        if !users.is_empty() && !has_login {
            return Err(invalid(format!(
                "it names users, but the listener {name} asks nobody to log in: give it the protocol SASL_SSL or \
                 SASL_PLAINTEXT, or remove the users"
            )));
        }
        if has_own_users {
            keep(settings, users);
        } else if offers_plain {
            settings.cautions.push(format!(
                "{}: it names no user, so the cluster's stored users can log in with PLAIN at the listener {name}, \
                 where Kafka would admit nobody. To keep them out, remove PLAIN from {MECHANISMS}",
                given.origin
            ));
        }
    }
    Ok(())
}

/// The error for a name that no setting has. A line of a file that does not look like a setting may
/// be the rest of a password or key, and is not quoted.
fn unknown(origin: Origin, name: &str, value: &str) -> ConfigError {
    let suggestion = suggestions::for_broker(name).map(Into::into);
    let is_name = name.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b));
    // Base64 may end with `=`.
    let looks_like_setting = is_name && name.contains('.') && !value.trim_matches('=').is_empty();
    if matches!(origin, Origin::File { .. }) && suggestion.is_none() && !looks_like_setting {
        let reason = "unknown setting; `millrace settings` lists all. If this line continues the one before, end \
                      that one with a backslash";
        let reason = reason.into();
        return ConfigError::Invalid { origin, reason };
    }
    let name = name.into();
    ConfigError::Unknown {
        origin,
        name,
        suggestion,
    }
}

/// The error for a setting of Kafka with a value that would be dangerous to ignore.
fn not_supported(name: &str, given: &Given, reason: &str) -> ConfigError {
    let may_be_secret = ["jaas", "key", "password", "secret"]
        .iter()
        .any(|word| name.contains(word));
    let shown = match may_be_secret {
        true => name.to_owned(),
        false => format!("{name}={}", given.value),
    };
    ConfigError::Invalid {
        origin: given.origin.clone(),
        reason: format!("{shown} is not supported: {reason}"),
    }
}

/// Fails if a setting of Kafka is for one of several nodes and `peers` does not name them: each
/// would found a cluster of its own, and clients' records would be scattered.
fn check_other_nodes(settings: &StaticSettings, of_kafka: &BTreeMap<String, Given>) -> Result<(), ConfigError> {
    if !settings.get("peers").is_empty() {
        return Ok(());
    }
    let lists = [LISTENERS, ADVERTISED]
        .into_iter()
        .filter_map(|name| of_kafka.get(name));
    let listeners: Vec<&str> = lists.flat_map(|given| elements(&given.value)).collect();
    for (name, given) in of_kafka {
        if names_other_nodes(name, &given.value, settings.get("node.id"), &listeners) {
            let is_only_voter = name == "controller.quorum.voters" && elements(&given.value).count() == 1;
            if is_only_voter && !settings.is_set("node.id") {
                return Err(not_supported(
                    name,
                    given,
                    "this node has no id: set node.id to its voter's",
                ));
            }
            let reason = format!(
                "it is for one of several nodes, each of which would found a cluster of its own: set peers to these \
                 nodes, as ID@HOST:PORT with their cluster.listen, or remove {name} if there is only this one"
            );
            return Err(not_supported(name, given, &reason));
        }
    }
    Ok(())
}

/// Checks a value by the entry of its setting.
pub(super) fn check(entry: &SettingRow, origin: Origin, value: &str) -> Result<Given, ConfigError> {
    match entry.check(value) {
        Ok(value) => Ok(Given { origin, value }),
        Err(reason) => Err(ConfigError::Invalid { origin, reason }),
    }
}

/// Whether Kubernetes sets a variable of this name, after the prefix, for a Service called
/// `millrace` or `millrace-…`: `SERVICE_HOST`, `SERVICE_PORT`, `SERVICE_PORT_NAME`, `PORT` with an
/// address, `PORT_9092_TCP`, `PORT_9092_TCP_ADDR`, `EXTERNAL_SERVICE_HOST` (kubernetes.io,
/// "Environment variables" of Services).
pub(super) fn is_of_kubernetes_service(rest: &str, value: &str) -> bool {
    let words: Vec<&str> = rest.split('_').collect();
    (0..words.len()).any(|end_of_name| match &words[end_of_name..] {
        ["SERVICE", "HOST"] | ["SERVICE", "PORT", ..] => true,
        ["PORT"] => value.contains("://"),
        ["PORT", port, "TCP" | "UDP" | "SCTP"] | ["PORT", port, "TCP" | "UDP" | "SCTP", "PROTO" | "PORT" | "ADDR"] => {
            port.parse::<u16>().is_ok()
        }
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{choices::SslClientAuth, tables::broker_settings};

    /// Settings given in a file, in the environment and on the command line.
    type Layers<'a> = [&'a [(&'a str, &'a str)]; 3];

    fn finish(layers: Layers<'_>) -> Result<StaticSettings, ConfigError> {
        let mut sources = Sources::default();
        let file = |line| Origin::File {
            path: "server.properties".into(),
            line,
        };
        for (index, (name, value)) in layers[0].iter().enumerate() {
            sources.put(file(index + 1), name, value)?;
        }
        let variable = |name: &str| format!("MILLRACE_{}", name.replace('.', "_").to_uppercase());
        sources.load_environment(layers[1].iter().map(|(name, value)| (variable(name), (*value).into())))?;
        for (name, value) in layers[2] {
            sources.set("--set", name, value)?;
        }
        sources.finish()
    }

    #[test]
    fn the_command_line_counts_before_the_environment_and_that_before_the_file() {
        for (layers, name, value) in [
            ([&[], &[], &[]] as Layers<'_>, "num.partitions", "1"),
            ([&[("num.partitions", "3")], &[], &[]], "num.partitions", "3"),
            (
                [&[("num.partitions", "3")], &[("num.partitions", "4")], &[]],
                "num.partitions",
                "4",
            ),
            (
                [
                    &[("num.partitions", "3")],
                    &[("num.partitions", "4")],
                    &[("num.partitions", "5")],
                ],
                "num.partitions",
                "5",
            ),
            (
                [&[("log.retention.ms", "7")], &[("log.retention.hours", "1")], &[]],
                "log.retention.ms",
                "3600000",
            ),
            (
                [&[("log.dirs", "/a")], &[("log.dir", "/b")], &[("data.dir", "/c")]],
                "data.dir",
                "/c",
            ),
            (
                [&[("listeners", "PLAINTEXT://:1")], &[], &[("kafka.listen", "h:2")]],
                "kafka.listen",
                "h:2",
            ),
            (
                [
                    &[("kafka.listen", "h:2")],
                    &[("advertised.listeners", "PLAINTEXT://b:9")],
                    &[],
                ],
                "kafka.listen",
                "h:2",
            ),
        ] {
            let settings = finish(layers).unwrap_or_else(|e| panic!("{layers:?}: {e}"));
            assert_eq!(settings.get(name), value, "{layers:?}");
            assert_eq!(settings.is_set(name), layers != [&[], &[], &[]], "{layers:?}");
        }
    }

    #[test]
    fn the_precedence_does_not_depend_on_the_order_of_loading() {
        let mut sources = Sources::default();
        sources.set("--set", "num.partitions", "5").expect("valid");
        let variable = ("MILLRACE_NUM_PARTITIONS".to_owned(), "4".to_owned());
        sources.load_environment([variable].into_iter()).expect("valid");
        assert_eq!(sources.finish().expect("valid").get("num.partitions"), "5");
    }

    #[test]
    fn names_of_kafka_count_as_in_kafka() {
        for (file, name, value) in [
            // Finer units first, in any order.
            (
                &[("log.retention.hours", "2")] as &[(&str, &str)],
                "log.retention.ms",
                "7200000",
            ),
            (
                &[("log.retention.minutes", "5"), ("log.retention.hours", "2")],
                "log.retention.ms",
                "300000",
            ),
            (
                &[("log.retention.ms", "7"), ("log.retention.hours", "2")],
                "log.retention.ms",
                "7",
            ),
            (&[("log.retention.hours", "-1")], "log.retention.ms", "-1"),
            (&[("log.roll.hours", "1")], "log.roll.ms", "3600000"),
            (&[("log.retention.hours", "2d")], "log.retention.ms", "172800000"),
            (&[("log.dirs", "/a"), ("log.dir", "/b")], "data.dir", "/a"),
            (&[("log.dir", "/b")], "data.dir", "/b"),
            (&[("broker.id", "3"), ("node.id", "3")], "node.id", "3"),
            (&[("broker.id", "-1")], "node.id", "0"),
            (
                &[("log.message.timestamp.difference.max.ms", "9")],
                "log.message.timestamp.after.max.ms",
                "9",
            ),
            (
                &[("advertised.listeners", "PLAINTEXT://b:9")],
                "kafka.listen",
                "0.0.0.0:9092",
            ),
            (
                &[("advertised.listeners", "PLAINTEXT://b:9"), ("kafka.listen", "h:9")],
                "kafka.listen",
                "h:9",
            ),
            (
                &[("advertised.listeners", "PLAINTEXT://b:9"), ("kafka.listen", "h:9")],
                "advertise",
                "b:9",
            ),
        ] {
            let settings = finish([file, &[], &[]]).unwrap_or_else(|e| panic!("{file:?}: {e}"));
            assert_eq!(settings.get(name), value, "{file:?}");
        }
    }

    #[test]
    fn what_is_not_supported_is_refused_with_its_place_and_a_reason() {
        for (file, why) in [
            (
                &[("num.partitions", "1"), ("num.partitoins", "1")] as &[(&str, &str)],
                r#"server.properties:2: unknown setting "num.partitoins" (did you mean "num.partitions"?)"#,
            ),
            (&[("some.thing", "1")], "`millrace settings` lists all"),
            (
                &[("num.partitions", "0")],
                "server.properties:1: Invalid value 0 for configuration num.partitions: it must be between 1",
            ),
            (
                &[("broker.id", "1"), ("node.id", "2")],
                "server.properties:1: broker.id (1) contradicts node.id (2, server.properties:2)",
            ),
            (&[("log.dirs", "/a"), ("data.dir", "/b")], "leave one"),
            (&[("listeners", "PLAINTEXT://:1"), ("kafka.listen", "h:2")], "leave one"),
            (&[("log.dirs", "/a,/b")], "one folder"),
            (&[("log.retention.hours", "0")], "log.retention.hours=0"),
            (&[("security.inter.broker.protocol", "SSL")], "cluster.tls"),
            (
                &[("broker.id", "1"), ("listeners", "SSL://:9093,SSL://:9094")],
                "server.properties:2: listeners: SSL is there twice",
            ),
            (
                &[("listener.name.plaintext.ssl.client.auth", "perhaps")],
                "server.properties:1: Invalid value perhaps",
            ),
            (
                &[("plain.sasl.jaas.config", "PlainLoginModule required user_alice=\"a\";")],
                "millrace user add",
            ),
            (
                &[("listener.name.outsid.ssl.client.auth", "required")],
                "there is no listener outsid",
            ),
            (&[("ssl.client.auht", "required")], "unknown"),
            (
                &[("share.delivery.delay.ms", "15m")],
                "config set group GROUP share.delivery.delay.ms=",
            ),
            (&[("group.share.isolation.level", "read_committed")], "config set group"),
            (&[("errors.deadletterqueue.topic.name", "dead")], "config set group"),
            (
                &[("share.delivery.count.limit", "3")],
                "or group.share.delivery.count.limit for all",
            ),
            (&[("group.share.delivery.cuont.limit", "3")], "did you mean"),
            (&[("leader.replication.throttled.rate", "400Mb")], "Mb means bits"),
            (&[("process.roles", "controller")], "every node is a broker"),
            (&[("authorizer.class.name", "x.Authorizer")], "StandardAuthorizer"),
            (&[("unclean.leader.election.enable", "true")], "on the topics"),
            (
                &[("remote.log.storage.system.enable", "true")],
                "remote.storage.url names the store",
            ),
            (&[("controller.quorum.voters", "1@a:1,2@b:1")], "set peers"),
            (
                &[("node.id", "2"), ("controller.quorum.voters", "1@a:1")],
                "remove controller.quorum.voters if there is only this one",
            ),
            (&[("controller.quorum.bootstrap.servers", "a:9093")], "set peers"),
            (&[("process.roles", "broker")], "set peers"),
            (&[("zookeeper.connect", "zk1:2181")], "set peers"),
            (&[("zookeeper.connect", "localhost:2181,zk2:2181/kafka")], "set peers"),
            (
                &[("listener.name.plaintext.max.connections", "50")],
                "max.connections is for the whole broker",
            ),
        ] {
            let refused = finish([file, &[], &[]]).expect_err(why).to_string();
            assert!(refused.contains(why), "{file:?}: {refused}");
        }
    }

    #[test]
    fn settings_of_transactions_and_the_cleaner_never_stop_a_start() {
        let file = [
            ("log.cleaner.backoff.ms", "soon"),
            ("transactional.id.expiration.ms", "0"),
            ("log.cleaner.io.buffer.size", "any"),
            ("transaction.max.timeout.ms", "7"),
        ];
        let settings = finish([&file, &[], &[]]).expect("tolerated");
        assert_eq!(settings.get("log.cleaner.backoff.ms"), "15000");
        assert_eq!(settings.get("transaction.max.timeout.ms"), "7");
        assert_eq!(settings.ignored(), ["log.cleaner.io.buffer.size"]);
        let [first, second] = settings.invalid() else {
            panic!("two are invalid: {:?}", settings.invalid());
        };
        assert!(first.starts_with("server.properties:1: Invalid value soon"), "{first}");
        assert!(second.contains("transactional.id.expiration.ms"), "{second}");
    }

    #[test]
    fn an_empty_variable_is_unset_unless_it_means_something_or_protects_the_broker() {
        let settings = finish([&[], &[("memory", ""), ("admin.listen", "")], &[]]).expect("valid");
        assert!(!settings.is_set("memory") && settings.is_set("admin.listen"));
        assert_eq!(settings.invalid(), ["MILLRACE_MEMORY is empty"]);
        finish([&[], &[("security.protocol", "")], &[]]).expect_err("the default has no login");
    }

    #[test]
    fn a_single_node_of_kafka_needs_no_peers() {
        for file in [
            // Kafka's config/server.properties.
            &[
                ("process.roles", "broker,controller"),
                ("node.id", "1"),
                ("controller.quorum.bootstrap.servers", "localhost:9093"),
                ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
                (
                    "advertised.listeners",
                    "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093",
                ),
                ("controller.listener.names", "CONTROLLER"),
            ] as &[(&str, &str)],
            &[
                ("controller.quorum.bootstrap.servers", "a:9093"),
                ("listeners", "PLAINTEXT://a:9092,CONTROLLER://a:9093"),
                ("controller.listener.names", "CONTROLLER"),
            ],
            &[("broker.id", "1"), ("controller.quorum.voters", "1@a:9093")],
            &[("zookeeper.connect", "127.0.0.1:2181,[::1]:2181,localhost/kafka")],
            &[("zookeeper.connect", "zk1:2181"), ("peers", "1@a:9192,2@b:9192")],
        ] {
            finish([file, &[], &[]]).unwrap_or_else(|e| panic!("{file:?}: {e}"));
        }
    }

    #[test]
    fn secrets_are_not_printed() {
        let file = [(
            "sasl.jaas.config",
            "PlainLoginModule required user_alice=\"wonderland\";",
        )];
        let refused = finish([&file, &[], &[]]).expect_err("users").to_string();
        assert!(
            refused.contains("sasl.jaas.config") && !refused.contains("wonderland"),
            "{refused}"
        );
    }

    #[test]
    fn a_setting_of_the_listener_counts_before_the_one_for_all() {
        let file: &[(&str, &str)] = &[
            ("listeners", "OUTSIDE://:9093"),
            ("listener.security.protocol.map", "OUTSIDE:SASL_SSL"),
            ("ssl.client.auth", "none"),
            ("listener.name.outside.ssl.client.auth", "required"),
            ("controller.listener.names", "CONTROLLER"),
            ("listener.name.controller.ssl.client.auth", "requested"),
        ];
        let settings = finish([file, &[], &[]]).expect("valid");
        assert_eq!(settings.get("security.protocol"), "SASL_SSL");
        assert_eq!(settings.get("ssl.client.auth"), "none");
        assert_eq!(settings.listeners()[0].1.ssl_client_auth, SslClientAuth::Required);
        let file: &[(&str, &str)] = &[
            ("listeners", "PLAINTEXT://127.0.0.1:9092,SSL://:9093"),
            ("ssl.keystore.location", "a"),
            ("listener.name.ssl.ssl.client.auth", "required"),
            ("listener.name.plaintext.connections.max.reauth.ms", "60000"),
        ];
        let settings = finish([file, &[], &[]]).expect("valid");
        let [(one, first), (two, second)] = &settings.listeners()[..] else {
            panic!("there are two listeners");
        };
        assert_eq!((one.as_str(), two.as_str()), ("PLAINTEXT", "SSL"));
        assert_eq!(
            (first.ssl_client_auth, second.ssl_client_auth),
            (SslClientAuth::None, SslClientAuth::Required)
        );
        assert_eq!(
            (first.connections_max_reauth, second.connections_max_reauth),
            (Duration::from_secs(60), Duration::ZERO)
        );
        assert_eq!(second.kafka_listen, "0.0.0.0:9093");
        assert_eq!(first.ssl_keystore_location, second.ssl_keystore_location);
    }

    #[test]
    fn a_setting_of_a_mechanism_counts_before_that_of_the_listener() {
        let file: &[(&str, &str)] = &[
            ("listeners", "SASL_SSL://:9093"),
            ("connections.max.reauth.ms.overrides", "PLAIN:1,OAUTHBEARER:2"),
            ("listener.name.sasl_ssl.oauthbearer.connections.max.reauth.ms", "3"),
            ("listener.name.sasl_ssl.scram-sha-256.connections.max.reauth.ms", "4"),
            (
                "listener.name.sasl_ssl.oauthbearer.sasl.oauthbearer.expected.audience",
                "a",
            ),
            ("listener.name.sasl_ssl.sasl.oauthbearer.expected.audience", "b"),
        ];
        let (_, own) = finish([file, &[], &[]]).expect("valid").listeners().remove(0);
        assert_eq!(own.sasl_oauthbearer_expected_audience, ["a"]);
        let reauth = ["OAUTHBEARER:3", "SCRAM-SHA-256:4", "PLAIN:1", "OAUTHBEARER:2"];
        assert_eq!(own.connections_max_reauth_overrides, reauth);
        for (setting, why) in [
            ("plain.ssl.client.auth", "cannot be set for PLAIN alone"),
            ("plain.sasl.server.callback.handler.class", "Java classes"),
            ("plane.connections.max.reauth.ms", "no such setting"),
        ] {
            let name = format!("listener.name.plaintext.{setting}");
            let refused = finish([&[(&name, "required")], &[], &[]]).expect_err(why).to_string();
            assert!(refused.contains(why), "{refused}");
        }
    }

    #[test]
    fn passwords_are_in_no_debug_output() {
        let mut sources = Sources::default();
        for name in ["ssl.key.password", "listener.name.plaintext.ssl.keystore.key"] {
            sources.set("--set", name, "wonderland").expect("valid");
        }
        let before = format!("{sources:?}");
        let settings = sources.finish().expect("valid");
        assert!(!format!("{before} {settings:?} {:?}", settings.listeners()).contains("wonderland"));
        assert_eq!(settings.broker(|_| None).ssl_key_password, Some("wonderland".into()));
    }

    #[test]
    fn errors_name_the_variable_or_the_option() {
        let wrong: &[(&str, &str)] = &[("num.partitoins", "1")];
        let of_variable = finish([&[], wrong, &[]]).expect_err("misspelled").to_string();
        assert!(
            of_variable.starts_with("MILLRACE_NUM_PARTITOINS: unknown"),
            "{of_variable}"
        );
        let of_option = finish([&[], &[], wrong]).expect_err("misspelled").to_string();
        assert!(of_option.starts_with("--set: unknown"), "{of_option}");
    }

    #[test]
    fn variables_of_a_kubernetes_service_are_no_settings() {
        let load = |name: &str| {
            let variable = (name.to_owned(), "tcp://10.0.0.1:9092".to_owned());
            Sources::default().load_environment([variable].into_iter())
        };
        for name in [
            "MILLRACE_SERVICE_HOST",
            "MILLRACE_SERVICE_PORT",
            "MILLRACE_SERVICE_PORT_KAFKA",
            "MILLRACE_PORT",
            "MILLRACE_PORT_9092_TCP",
            "MILLRACE_PORT_9192_UDP_PROTO",
            "MILLRACE_PORT_9092_TCP_PORT",
            "MILLRACE_PORT_9092_TCP_ADDR",
            "MILLRACE_EXTERNAL_SERVICE_HOST",
            "MILLRACE_EXTERNAL_SERVICE_PORT_KAFKA",
            "MILLRACE_EXTERNAL_PORT",
            "MILLRACE_0_EXTERNAL_PORT_9092_TCP_ADDR",
        ] {
            load(name).unwrap_or_else(|e| panic!("{name}: {e}"));
        }
        for name in [
            "MILLRACE_PORTS",
            "MILLRACE_PORT_X_TCP",
            "MILLRACE_PORT_9092_TCP_ADR",
            "MILLRACE_SERVICE",
        ] {
            assert!(matches!(load(name), Err(ConfigError::Unknown { .. })), "{name}");
        }
        for setting in broker_settings() {
            let rest = setting.name.replace('.', "_").to_uppercase();
            assert!(!is_of_kubernetes_service(&rest, "tcp://10.0.0.1:9092"), "{rest}");
        }
    }
}
