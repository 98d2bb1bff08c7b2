//! Kafka's `listeners` and the settings around it: for each listener the address to listen on, the one
//! that clients are told, and how connections are secured.

use std::collections::{BTreeMap, HashSet};

use super::{choices::SecurityProtocol, kafka_names::elements};

const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";
const PROTOCOLS: &str = "listener.security.protocol.map";

/// The settings as given.
#[derive(Default)]
pub(super) struct Given<'a> {
    /// `listeners`
    pub(super) listeners: Option<&'a str>,
    /// `advertised.listeners`
    pub(super) advertised: Option<&'a str>,
    /// `listener.security.protocol.map`
    pub(super) protocols: Option<&'a str>,
    /// `controller.listener.names`
    pub(super) of_controllers: Option<&'a str>,
}

/// A listener for clients. Addresses are HOST:PORT.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Addresses {
    /// To listen on.
    pub(super) listen: String,
    /// To tell clients.
    pub(super) advertise: Option<String>,
    /// How connections are secured: a value of `security.protocol`.
    pub(super) protocol: String,
    /// Name of the listener, in capitals.
    pub(super) name: String,
}

/// Which of the settings cannot be used, and why.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct ListenerError {
    pub(super) setting: &'static str,
    pub(super) reason: String,
}

fn error(setting: &'static str, reason: String) -> ListenerError {
    ListenerError { setting, reason }
}

/// One element of `listeners`.
struct Listener<'a> {
    name: String,
    /// `HOST:PORT`; the host may be empty.
    address: &'a str,
}

/// The listeners of a list that are for clients.
fn for_clients<'a>(
    setting: &'static str,
    list: &'a str,
    given: &Given<'_>,
) -> Result<Vec<Listener<'a>>, ListenerError> {
    let of_controllers: Vec<String> = elements(given.of_controllers.unwrap_or_default())
        .map(str::to_ascii_uppercase)
        .collect();
    let mut found = Vec::new();
    for element in elements(list) {
        let (name, address) = element
            .split_once("://")
            .ok_or_else(|| error(setting, format!("{element:?} is not NAME://HOST:PORT")))?;
        let name = name.to_ascii_uppercase();
        if !of_controllers.contains(&name) {
            found.push(Listener { name, address });
        }
    }
    Ok(found)
}

/// Reads the settings as Kafka does.
pub(super) fn read(given: &Given<'_>) -> Result<Vec<Addresses>, ListenerError> {
    for (setting, list) in [
        (ADVERTISED, given.advertised),
        (LISTENERS, given.listeners),
        (PROTOCOLS, given.protocols),
    ] {
        if list.is_some_and(|list| list.contains(['"', '\''])) {
            let reason = "the quotes are part of its value: remove them";
            return Err(error(setting, reason.into()));
        }
    }
    let advertised = given
        .advertised
        .map(|list| for_clients(ADVERTISED, list, given))
        .transpose()?
        .unwrap_or_default();
    // Kafka's default, which holds if advertised.listeners is given alone.
    let default = (!advertised.is_empty()).then_some("PLAINTEXT://:9092");
    let Some(list) = given.listeners.or(default) else {
        return Ok(Vec::new());
    };
    let found = for_clients(LISTENERS, list, given)?;
    if found.is_empty() {
        let reason = format!("{list} has no listener for clients. Nodes reach each other at cluster.listen");
        return Err(error(LISTENERS, reason));
    }
    for (setting, all) in [(LISTENERS, &found), (ADVERTISED, &advertised)] {
        let mut names = HashSet::new();
        if let Some(again) = all.iter().find(|l| !names.insert(&l.name)) {
            return Err(error(setting, format!("{} is there twice", again.name)));
        }
    }
    if let Some(other) = advertised.iter().find(|a| found.iter().all(|l| l.name != a.name)) {
        return Err(error(ADVERTISED, format!("{} is not in listeners", other.name)));
    }
    let one = |listener: &Listener<'_>| {
        let host_is_empty = listener.address.starts_with(':');
        let advertised = advertised.iter().find(|a| a.name == listener.name);
        Ok(Addresses {
            listen: if host_is_empty {
                format!("0.0.0.0{}", listener.address)
            } else {
                listener.address.to_owned()
            },
            advertise: advertised.map(|a| a.address.to_owned()),
            protocol: protocol(&listener.name, given)?,
            name: listener.name.clone(),
        })
    };
    found.iter().map(one).collect()
}

/// Whether a setting of ours can differ between listeners: it is about TLS or log-in.
pub(super) fn can_differ(setting: &str) -> bool {
    setting.starts_with("ssl.") || setting.starts_with("sasl.") || setting.starts_with("connections.max.reauth.ms")
}

/// How connections to a listener are secured.
fn protocol(name: &str, given: &Given<'_>) -> Result<String, ListenerError> {
    let mut protocols: BTreeMap<String, String> = BTreeMap::new();
    for element in elements(given.protocols.unwrap_or_default()) {
        let (name, protocol) = element
            .split_once(':')
            .ok_or_else(|| error(PROTOCOLS, format!("{element:?} is not NAME:PROTOCOL")))?;
        protocols.insert(name.trim().to_ascii_uppercase(), protocol.trim().to_ascii_uppercase());
    }
    match protocols.get(name).map_or(name, String::as_str) {
        known if SecurityProtocol::WORDS.contains(&known) => Ok(known.to_owned()),
        _ if name == "CONTROLLER" => Err(error(
            LISTENERS,
            format!("{name} is taken for a listener of clients: set controller.listener.names={name}"),
        )),
        _ => Err(error(
            LISTENERS,
            format!("the protocol of {name} is unknown: add {name}:SASL_SSL to {PROTOCOLS}, or another protocol"),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAP: &str = "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,client:plaintext";

    fn read(listeners: &str, advertised: &str) -> Result<(String, String), ListenerError> {
        let some = |list| Some(list).filter(|l: &&str| !l.is_empty());
        let given = Given {
            listeners: some(listeners),
            advertised: some(advertised),
            protocols: Some(MAP),
            of_controllers: Some("CONTROLLER"),
        };
        let first = super::read(&given)?.into_iter().next();
        Ok(first.map_or_else(Default::default, |l| (l.listen, l.advertise.unwrap_or_default())))
    }

    #[test]
    fn addresses_are_those_of_the_listener_for_clients() {
        for (listeners, advertised, listen, advertise) in [
            ("", "", "", ""),
            (
                "PLAINTEXT://:9092,CONTROLLER://:9093",
                "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093",
                "0.0.0.0:9092",
                "localhost:9092",
            ),
            ("plaintext://10.0.0.1:9094", "", "10.0.0.1:9094", ""),
            (
                "CLIENT://[::1]:1",
                "CLIENT://[2001:db8::1]:2",
                "[::1]:1",
                "[2001:db8::1]:2",
            ),
            ("", "PLAINTEXT://broker-1:19092", "0.0.0.0:9092", "broker-1:19092"),
        ] {
            let expected = (listen.to_owned(), advertise.to_owned());
            assert_eq!(read(listeners, advertised), Ok(expected), "{listeners} {advertised}");
        }
    }

    #[test]
    fn each_listener_has_its_protocol_and_address() {
        let given = Given {
            listeners: Some("SASL_SSL://:9093,client://127.0.0.1:9092,CONTROLLER://:9094"),
            advertised: Some("SASL_SSL://broker-1:19093"),
            protocols: Some(MAP),
            of_controllers: Some("CONTROLLER"),
        };
        let all = super::read(&given).expect("valid");
        let shown = all
            .iter()
            .map(|l| (&l.name[..], &l.protocol[..], &l.listen[..], l.advertise.as_deref()));
        let expected = [
            ("SASL_SSL", "SASL_SSL", "0.0.0.0:9093", Some("broker-1:19093")),
            ("CLIENT", "PLAINTEXT", "127.0.0.1:9092", None),
        ];
        assert_eq!(shown.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn what_is_not_supported_is_refused() {
        for (listeners, advertised, why) in [
            ("PLAINTEXT://:9092,PLAINTEXT://:9093", "", "PLAINTEXT is there twice"),
            ("CONTROLLER://:9093", "", "no listener for clients"),
            ("OTHER://:9092", "", "add OTHER:SASL_SSL"),
            ("PLAINTEXT://:9092", "OTHER://x:9092", "OTHER is not in listeners"),
            ("PLAINTEXT://:9092", "PLAINTEXT://x:1,PLAINTEXT://x:2", "twice"),
            ("\"PLAINTEXT://:9092\"", "", "the quotes are part of its value"),
            (
                "PLAINTEXT://:9092",
                "'PLAINTEXT://x:1'",
                "the quotes are part of its value",
            ),
            (":9092", "", "NAME://HOST:PORT"),
        ] {
            let refused = read(listeners, advertised).expect_err(listeners);
            assert!(refused.reason.contains(why), "{listeners}: {refused:?}");
        }
    }
}
