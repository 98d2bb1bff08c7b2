//! Makes a cluster of Kafka's controller quorum, and a single broker of one that has a ZooKeeper to itself.

use super::{Image, addresses::Listener, refusal, text_of};
use crate::config::{
    choices::SecurityProtocol,
    errors::{ConfigError, Origin},
    kafka_names::elements,
    listener_settings::{ADVERTISED, LISTENERS, OF_CONTROLLERS, PROTOCOLS},
    sources::{ANONYMOUS, Sources},
    static_settings::StaticSettings,
};

const BOOTSTRAP_SERVERS: &str = "controller.quorum.bootstrap.servers";
const VOTERS: &str = "controller.quorum.voters";
const BETWEEN_BROKERS: &str = "security.inter.broker.protocol";
const ZOOKEEPER: &str = "zookeeper.connect";
const REPLICATION_FACTORS: [&str; 3] = [
    "default.replication.factor",
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
];

/// A cluster whose `peers` are Kafka's voters.
pub(super) struct Quorum {
    origin: Origin,
    /// Kafka's controllers would authenticate nobody.
    is_plaintext: bool,
}

/// The images of Debezium and Confluent know the listener CONTROLLER by its name.
pub(super) fn name_controllers(sources: &mut Sources) -> Result<(), ConfigError> {
    let listeners = Listener::all(text_of(sources, LISTENERS)).unwrap_or_default();
    if listeners
        .iter()
        .any(|listener| listener.name.eq_ignore_ascii_case("CONTROLLER"))
        && text_of(sources, OF_CONTROLLERS).is_empty()
        && let Some(voters) = sources.get(VOTERS)
    {
        sources.put(voters.origin.clone(), OF_CONTROLLERS, "CONTROLLER")?;
    }
    Ok(())
}

fn node_id(sources: &Sources) -> Option<&str> {
    ["node.id", "broker.id"]
        .map(|name| text_of(sources, name))
        .into_iter()
        .find(|id| !id.is_empty())
}

/// [`Sources::finish`] refuses the settings for several nodes that remain without `peers`.
pub(super) fn derive(image: &mut Image, sources: &mut Sources, host: &str) -> Result<Option<Quorum>, ConfigError> {
    if is_unreplicated(sources) {
        // Only ZooKeeper would know of other brokers, but a higher id gives most clusters away.
        if matches!(node_id(sources), None | Some("-1" | "0" | "1")) && sources.remove(ZOOKEEPER).is_some() {
            image.unused.push(ZOOKEEPER.into());
            sources.warn(format!(
                "{ZOOKEEPER} joins this broker with no other: a cluster needs {VOTERS}"
            ));
        }
        if is_own_bootstrap_server(sources, host) {
            sources.remove(BOOTSTRAP_SERVERS);
        }
    }
    let voters = image.explicit(sources, VOTERS);
    let Some(voters) =
        voters.filter(|voters| elements(&voters.value).count() > 1 && text_of(sources, "peers").is_empty())
    else {
        if text_of(sources, "cluster.listen").is_empty() && sources.remove(BETWEEN_BROKERS).is_some() {
            image.unused.push(BETWEEN_BROKERS.into());
        }
        return Ok(None);
    };
    if elements(&voters.value).all(|voter| voter.split('@').next() != node_id(sources)) {
        let reason = "it lacks this node's id. Every node is a broker and a controller: name all of them here, and \
                      give each its KAFKA_NODE_ID";
        return Err(refusal(&voters.origin, reason));
    }
    let name = elements(text_of(sources, OF_CONTROLLERS)).next().unwrap_or_default();
    let listeners = Listener::all(text_of(sources, LISTENERS)).unwrap_or_default();
    let Some(listener) = listeners
        .iter()
        .find(|listener| listener.name.eq_ignore_ascii_case(name))
    else {
        let reason =
            format!("the nodes have no port: add CONTROLLER://:9093 to {LISTENERS}, and name it in {OF_CONTROLLERS}");
        return Err(refusal(&voters.origin, reason));
    };
    let is_plaintext = is_plaintext(name, text_of(sources, PROTOCOLS));
    let bound = if listener.host.is_empty() {
        "0.0.0.0"
    } else {
        listener.host
    };
    let address = format!("{bound}:{}", listener.port);
    if sources.get("cluster.listen").is_none() {
        sources.put(voters.origin.clone(), "cluster.listen", &address)?;
    }
    sources.put(voters.origin.clone(), "peers", &voters.value)?;
    sources.remove(VOTERS);
    Ok(Some(Quorum {
        origin: voters.origin,
        is_plaintext,
    }))
}

fn is_unreplicated(sources: &Sources) -> bool {
    REPLICATION_FACTORS
        .iter()
        .all(|name| matches!(text_of(sources, name), "" | "1"))
}

fn is_own_bootstrap_server(sources: &Sources, host: &str) -> bool {
    let own = Listener::all(text_of(sources, ADVERTISED)).unwrap_or_default();
    text_of(sources, BOOTSTRAP_SERVERS)
        .rsplit_once(':')
        .is_some_and(|(server, port)| {
            (server == host || own.iter().any(|listener| listener.host == server))
                && own.iter().any(|listener| listener.port == port)
        })
}

/// As in Kafka, a controller's listener that the map lacks is PLAINTEXT, unless its name is another protocol.
fn is_plaintext(listener: &str, protocols: &str) -> bool {
    let mut mapped = elements(protocols).filter_map(|element| element.split_once(':'));
    let protocol = mapped.find(|(name, _)| name.trim().eq_ignore_ascii_case(listener));
    match protocol {
        Some((_, protocol)) => protocol.trim().eq_ignore_ascii_case("PLAINTEXT"),
        None => !["SSL", "SASL_PLAINTEXT", "SASL_SSL"]
            .iter()
            .any(|name| name.eq_ignore_ascii_case(listener)),
    }
}

impl Quorum {
    /// Nodes go without certificates only where the settings let everyone do everything in any case.
    pub(super) fn choose_authentication(self, settings: &mut StaticSettings) -> Result<(), ConfigError> {
        if settings.given().any(|(name, _)| name.starts_with("cluster.tls.")) {
            return Ok(());
        }
        let mut protocols = settings
            .listeners()
            .into_iter()
            .map(|(_, listener)| listener.security_protocol);
        let is_open = self.is_plaintext
            && settings.get("authorizer.class.name").is_empty()
            && protocols.all(|protocol| protocol == SecurityProtocol::Plaintext);
        if !is_open {
            let reason = "with TLS, SASL or ACLs the nodes need certificates, or anyone could join them: see \"Three \
                          nodes\" in docs/containers.md. If only the nodes reach their port, set \
                          MILLRACE_CLUSTER_TLS_ANONYMOUS=true";
            return Err(refusal(&self.origin, reason));
        }
        settings.set_host_default(ANONYMOUS, "true");
        Ok(())
    }
}
