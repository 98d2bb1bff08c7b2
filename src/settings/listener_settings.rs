//! Settings that belong to listeners, as Kafka names them: `listeners` and its like, and
//! `listener.name.LISTENER.SETTING`, which may have a mechanism before the setting.

use std::collections::BTreeMap;

use super::{
    choices::SaslMechanism,
    errors::{ConfigError, Origin},
    kafka_names::{Meaning, elements, meaning, of_listener},
    kerberos,
    listeners::{self, Addresses},
    sources::{Given, check},
    tables::find_broker_setting,
    users::ListenerUsers,
};

pub(super) const LISTENERS: &str = "listeners";
pub(super) const ADVERTISED: &str = "advertised.listeners";
pub(super) const PROTOCOLS: &str = "listener.security.protocol.map";
pub(super) const OF_CONTROLLERS: &str = "controller.listener.names";
const JAAS: &str = "sasl.jaas.config";
const REAUTH: &str = "connections.max.reauth.ms";
const REAUTH_OVERRIDES: &str = "connections.max.reauth.ms.overrides";

/// The listeners that Kafka's settings name.
pub(super) fn read_listeners(of_kafka: &BTreeMap<String, Given>) -> Result<Vec<Addresses>, ConfigError> {
    let given = |name: &str| of_kafka.get(name).filter(|g| !g.value.is_empty());
    let text = |name: &str| given(name).map(|g| g.value.as_str());
    let Some(either) = given(LISTENERS).or(given(ADVERTISED)) else {
        return Ok(Vec::new());
    };
    let read = listeners::read(&listeners::Given {
        listeners: text(LISTENERS),
        advertised: text(ADVERTISED),
        protocols: text(PROTOCOLS),
        of_controllers: text(OF_CONTROLLERS),
    });
    read.map_err(|error| ConfigError::Invalid {
        origin: given(error.setting).unwrap_or(either).origin.clone(),
        reason: format!("{}: {}", error.setting, error.reason),
    })
}

/// The mechanism and the setting in `MECHANISM.SETTING`. Environment variables have dots for the
/// dashes of SCRAM.
fn of_mechanism(name: &str) -> Option<(&'static str, &str)> {
    SaslMechanism::WORDS.iter().find_map(|mechanism| {
        let (start, rest) = name.split_at_checked(mechanism.len())?;
        let is_named = start.replace('.', "-").eq_ignore_ascii_case(mechanism);
        Some((*mechanism, rest.strip_prefix('.').filter(|_| is_named)?))
    })
}

/// The value of `listener.name.LISTENER.MECHANISM.sasl.jaas.config`.
pub(super) fn jaas_of<'a>(listener: &str, mechanism: &str, of_kafka: &'a BTreeMap<String, Given>) -> Option<&'a Given> {
    of_kafka.iter().find_map(|(name, given)| {
        let (of, setting) = of_listener(name)?;
        let (named, setting) = of_mechanism(setting)?;
        (of.eq_ignore_ascii_case(listener) && named.eq_ignore_ascii_case(mechanism) && setting == JAAS).then_some(given)
    })
}

/// Values of `listener.name.LISTENER.SETTING`, which override those of `SETTING`, and those of
/// `listener.name.LISTENER.MECHANISM.SETTING`, which override both. `broker` has the values for all
/// listeners. Names without effect are added to `ignored`.
pub(super) fn settings_of(
    listener: &str,
    broker: &BTreeMap<&'static str, String>,
    of_kafka: &BTreeMap<String, Given>,
    ignored: &mut Vec<String>,
) -> Result<BTreeMap<&'static str, String>, ConfigError> {
    let mut found = BTreeMap::new();
    let mut of_mechanisms = BTreeMap::new();
    let mut reauth = Vec::new();
    for (name, given) in of_kafka {
        let Some((_, setting)) = of_listener(name).filter(|(of, _)| of.eq_ignore_ascii_case(listener)) else {
            continue;
        };
        let (mechanism, setting) = of_mechanism(setting).map_or((None, setting), |(m, setting)| (Some(m), setting));
        let invalid = |reason| ConfigError::Invalid {
            origin: given.origin.clone(),
            reason: format!("{name}: {reason}"),
        };
        if mechanism == Some("PLAIN")
            && setting == JAAS
            && !ListenerUsers::of_setting(&given.value).map_err(invalid)?.is_empty()
        {
            continue;
        }
        let Some(entry) = find_broker_setting(setting) else {
            match meaning(setting) {
                Some(Meaning::Ignored(check)) => check(setting, &given.value).map_err(invalid)?,
                _ => return Err(invalid("there is no such setting".into())),
            }
            let in_jaas = match (mechanism, setting) {
                (Some("GSSAPI"), JAAS) => kerberos::settings_in_jaas(&given.value),
                _ => Vec::new(),
            };
            if in_jaas.is_empty() {
                ignored.push(name.clone());
            }
            of_mechanisms.extend(in_jaas);
            continue;
        };
        if !listeners::can_differ(entry.name) {
            return Err(invalid(format!(
                "{setting} is for the whole broker. A listener can have its own ssl.…, sasl.… and {REAUTH}"
            )));
        }
        let value = check(entry, given.origin.clone(), &given.value)?.value;
        match mechanism {
            None => _ = found.insert(entry.name, value),
            Some(mechanism) if setting == REAUTH => reauth.push(format!("{mechanism}:{value}")),
            Some("OAUTHBEARER") if setting.starts_with("sasl.oauthbearer.") => {
                _ = of_mechanisms.insert(entry.name, value)
            }
            Some("GSSAPI") if setting.starts_with("sasl.kerberos.") => _ = of_mechanisms.insert(entry.name, value),
            Some(mechanism) => {
                return Err(invalid(format!(
                    "{setting} cannot be set for {mechanism} alone: leave the mechanism out of the name"
                )));
            }
        }
    }
    found.append(&mut of_mechanisms);
    if !reauth.is_empty() {
        let others = found.get(REAUTH_OVERRIDES).or(broker.get(REAUTH_OVERRIDES));
        reauth.extend(others.filter(|others| !others.is_empty()).cloned());
        found.insert(REAUTH_OVERRIDES, reauth.join(","));
    }
    Ok(found)
}

/// Fails for settings of a listener that there is not: it may be misspelled, and the one that was
/// meant be open to more than it should. `names` are the listeners for clients.
pub(super) fn check_names<'a>(
    names: impl Iterator<Item = &'a str> + Clone,
    of_kafka: &'a BTreeMap<String, Given>,
) -> Result<(), ConfigError> {
    let list = |name: &str| elements(of_kafka.get(name).map_or("", |given| &given.value));
    let mapped = list(PROTOCOLS).filter_map(|element| element.split(':').next());
    let known: Vec<&str> = names.clone().chain(list(OF_CONTROLLERS)).chain(mapped).collect();
    for (name, given) in of_kafka {
        if let Some((listener, _)) = of_listener(name)
            && !known.iter().any(|known| known.eq_ignore_ascii_case(listener))
        {
            let names: Vec<&str> = names.collect();
            let mut reason = format!("{name}: there is no listener {listener}, only {}", names.join(", "));
            if matches!(given.origin, Origin::Environment(_)) && known.iter().any(|known| known.contains('_')) {
                reason += ". In a KAFKA_… variable, write two underscores for each one in a listener's name";
            }
            return Err(ConfigError::Invalid {
                origin: given.origin.clone(),
                reason,
            });
        }
    }
    Ok(())
}
