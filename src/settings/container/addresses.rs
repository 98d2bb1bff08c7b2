//! Completes `listeners` and `advertised.listeners` from each other, from their older spellings and from the host's
//! name.

use super::Image;
use crate::{
    entries::BrokerSettings,
    errors::ConfigError,
    kafka_names::{elements, is_loopback},
    listener_settings::{ADVERTISED, LISTENERS},
    sources::{Given, Sources},
    static_settings::StaticSettings,
};

/// `NAME://HOST:PORT`
#[derive(Clone, Copy)]
pub(super) struct Listener<'a> {
    pub(super) name: &'a str,
    pub(super) host: &'a str,
    pub(super) port: &'a str,
}

impl<'a> Listener<'a> {
    /// `None` if an element has another form, which [`Sources::finish`] reports.
    pub(super) fn all(list: &'a str) -> Option<Vec<Self>> {
        let one = |element: &'a str| {
            let (name, address) = element.split_once("://")?;
            let (host, port) = address.rsplit_once(':')?;
            Some(Self { name, host, port })
        };
        elements(list).map(one).collect()
    }

    /// Its host, or `other` if it listens on all addresses.
    pub(super) fn host_or(self, other: &'a str) -> &'a str {
        match self.host {
            "" | "0.0.0.0" | "[::]" => other,
            host => host,
        }
    }

    fn at(self, host: &str) -> String {
        format!("{}://{host}:{}", self.name, self.port)
    }
}

/// With one of these, the settings are a whole broker's, which Kafka would advertise at the host's name. Without them
/// Apache's image advertises `localhost`, for a published port.
const OF_A_BROKER: [&str; 3] = ["controller.quorum.voters", "process.roles", "zookeeper.connect"];

pub(super) fn derive(image: &mut Image, sources: &mut Sources, host: &str) -> Result<(), ConfigError> {
    let is_given = |name| image.explicit(sources, name).is_some();
    if [ADVERTISED, "advertise", "kafka.listen"].into_iter().any(is_given) {
        return complete(image, sources, host);
    }
    let Some(listeners) = sources.get(LISTENERS).cloned() else {
        return Ok(());
    };
    if !image.is_default(&listeners) {
        let all = Listener::all(&listeners.value).unwrap_or_default();
        if let Some(plain) = all
            .iter()
            .find(|listener| listener.name.eq_ignore_ascii_case("PLAINTEXT"))
        {
            advertise_by_parts(image, sources, *plain, host, None)?;
        }
        return complete(image, sources, host);
    }
    let bound_host = image.deferred.remove("host.name");
    let bound_port = image.deferred.remove("port");
    let plain = Listener {
        name: "PLAINTEXT",
        host: part(bound_host.as_ref(), "0.0.0.0"),
        port: part(bound_port.as_ref(), "9092"),
    };
    let bound = bound_host.as_ref().or(bound_port.as_ref());
    if bound.is_some() {
        // It keeps the rank of a default, below `security.protocol`.
        sources.put(listeners.origin, LISTENERS, &plain.at(plain.host))?;
    }
    let cause = bound.or_else(|| OF_A_BROKER.iter().find_map(|name| sources.get(name)));
    let cause = cause.or(image.of_bitnami.as_ref()).cloned();
    advertise_by_parts(image, sources, plain, host, cause.as_ref())
}

/// Such a broker starts, and passes the health checks in its own container.
pub(super) fn warn_if_local(settings: &mut StaticSettings) {
    let is_local =
        |it: &BrokerSettings| is_loopback(&it.kafka_listen) || it.advertise.as_deref().is_some_and(is_loopback);
    if settings.listeners().iter().all(|(_, listener)| is_local(listener)) {
        let reason = "other containers cannot use this broker, since each listener is at a loopback address or \
                      advertises one. For them, set KAFKA_ADVERTISED_LISTENERS to the service's name, as in \
                      PLAINTEXT://kafka:9092, and give KAFKA_LISTENERS no host";
        settings.cautions.push(reason.into());
    }
}

fn part<'a>(given: Option<&'a Given>, default: &'a str) -> &'a str {
    given.map_or(default, |given| given.value.trim())
}

/// Advertises a listener if there is a `cause`, or if Kafka's old settings name its host or port.
fn advertise_by_parts(
    image: &mut Image,
    sources: &mut Sources,
    listener: Listener<'_>,
    host: &str,
    cause: Option<&Given>,
) -> Result<(), ConfigError> {
    let told_host = image.deferred.remove("advertised.host.name");
    let told_port = image.deferred.remove("advertised.port");
    let Some(cause) = told_host.as_ref().or(told_port.as_ref()).or(cause) else {
        return Ok(());
    };
    if told_host.is_none() && listener.host_or("").is_empty() {
        sources.cautions.push(format!(
            "because of {}, clients are sent to the container's host name, {host}, and not to localhost. If they \
             connect through a published port, set KAFKA_ADVERTISED_HOST_NAME=localhost",
            cause.origin
        ));
    }
    let told = Listener {
        port: part(told_port.as_ref(), listener.port),
        ..listener
    };
    let told = told.at(part(told_host.as_ref(), listener.host_or(host)));
    sources.put(cause.origin.clone(), ADVERTISED, &told)
}

fn complete(image: &Image, sources: &mut Sources, host: &str) -> Result<(), ConfigError> {
    let advertised = image.explicit(sources, ADVERTISED);
    let Some(mut told) = Listener::all(advertised.as_ref().map_or("", |given| &given.value)) else {
        return Ok(());
    };
    if let Some(given) = &advertised
        && [LISTENERS, "kafka.listen"]
            .iter()
            .all(|name| image.explicit(sources, name).is_none())
    {
        let everywhere = Vec::from_iter(told.iter().map(|listener| listener.at("0.0.0.0")));
        sources.put(given.origin.clone(), LISTENERS, &everywhere.join(","))?;
    }
    let Some(listeners) = image
        .explicit(sources, LISTENERS)
        .filter(|_| sources.get("advertise").is_none())
    else {
        return Ok(());
    };
    for listener in Listener::all(&listeners.value).unwrap_or_default() {
        if !told.iter().any(|other| other.name.eq_ignore_ascii_case(listener.name)) {
            told.push(listener);
        }
    }
    let named = told.iter().map(|listener| listener.at(listener.host_or(host)));
    let origin = advertised.as_ref().unwrap_or(&listeners).origin.clone();
    sources.put(origin, ADVERTISED, &Vec::from_iter(named).join(","))
}
