//! Makes a cluster of Kafka's voters, of brokers with separate controllers, and of those that share a ZooKeeper.
//!
//! Invariant: settings for several nodes end in one cluster, or are refused.

use std::time::Duration;

use super::{Image, addresses::Listener, logins::brokers_listener, refusal, text_of, volumes::has_run_alone};
use crate::{
    container_tasks::{Directory, Discovery, Standing},
    errors::{ConfigError, Origin},
    kafka_names::{elements, is_loopback, names_other_nodes},
    listener_settings::{ADVERTISED, LISTENERS, OF_CONTROLLERS, PROTOCOLS},
    sources::{Given, Sources},
    static_settings::StaticSettings,
};

const BOOTSTRAP_SERVERS: &str = "controller.quorum.bootstrap.servers";
const VOTERS: &str = "controller.quorum.voters";
const ROLES: &str = "process.roles";
const BETWEEN_BROKERS: &str = "security.inter.broker.protocol";
const ZOOKEEPER: &str = "zookeeper.connect";
const ZOOKEEPER_TIMEOUT: &str = "zookeeper.connection.timeout.ms";
const CLUSTER_LISTEN: &str = "cluster.listen";
const REPLICATION_FACTORS: [&str; 3] = [
    "default.replication.factor",
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
];
/// The port for other nodes of a broker that has no controller's listener.
const NODES_PORT: &str = "9192";
/// Time for ZooKeeper or a controller to start.
const PATIENCE: Duration = Duration::from_secs(120);
const ALONE: &str = "zookeeper.connect joins this broker with no other: a cluster needs controller.quorum.voters";

/// How Kafka's nodes would reach each other.
pub(super) struct KafkaNodes {
    pub(super) origin: Origin,
    /// Kafka's controllers or ZooKeeper would authenticate nobody.
    pub(super) has_open_metadata: bool,
    /// The name of the listener for other brokers.
    pub(super) listener: String,
    /// The nodes' port is at no more addresses than that listener.
    pub(super) is_within_listener: bool,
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

fn has_role(sources: &Sources, role: &str) -> bool {
    let roles = text_of(sources, ROLES);
    roles.is_empty() || elements(roles).any(|other| other == role)
}

/// The address of this node among `voters`.
fn own_voter<'a>(sources: &Sources, voters: &'a str) -> Option<&'a str> {
    let mut all = elements(voters).filter_map(|voter| voter.split_once('@'));
    all.find(|(id, _)| Some(*id) == node_id(sources))
        .map(|(_, address)| address)
}

fn listener_in<'a>(sources: &'a Sources, setting: &str, name: &str) -> Option<Listener<'a>> {
    let all = Listener::all(text_of(sources, setting))?;
    all.into_iter()
        .find(|listener| listener.name.eq_ignore_ascii_case(name))
}

fn controllers_listener(sources: &Sources) -> &str {
    elements(text_of(sources, OF_CONTROLLERS)).next().unwrap_or_default()
}

/// The settings of a voter that is no broker. It stores no metadata, which the brokers keep among themselves.
pub(super) fn of_controller(sources: &Sources) -> Result<Option<StaticSettings>, ConfigError> {
    let voter = own_voter(sources, text_of(sources, VOTERS)).and_then(|address| address.rsplit_once(':'));
    let Some((_, port)) = voter.filter(|_| !has_role(sources, "broker") && text_of(sources, "peers").is_empty()) else {
        return Ok(None);
    };
    if !is_plaintext(controllers_listener(sources), text_of(sources, PROTOCOLS))
        && let Some(roles) = sources.get(ROLES)
    {
        let reason = "a node that is only a controller has neither TLS nor logins, which its listener asks for. Give \
                      all nodes KAFKA_PROCESS_ROLES=broker,controller and certificates: see \"Three nodes\" in \
                      docs/guides/containers.md";
        return Err(refusal(&roles.origin, reason));
    }
    let mut own = Sources::default();
    for name in ["data.dir", "log.dir", "log.dirs", "logging.format", "logging.level"] {
        if let Some(given) = sources.get(name) {
            own.put(given.origin.clone(), name, &given.value)?;
        }
    }
    let mut settings = own.finish()?;
    settings.container_tasks.controller_listen =
        Some(match listener_in(sources, LISTENERS, controllers_listener(sources)) {
            Some(listener) => format!("{}:{}", listener.host_or("0.0.0.0"), listener.port),
            None => format!("0.0.0.0:{port}"),
        });
    Ok(Some(settings))
}

/// [`Sources::finish`] refuses the settings for several nodes that remain without `peers`.
pub(super) fn derive(image: &mut Image, sources: &mut Sources, host: &str) -> Result<Option<KafkaNodes>, ConfigError> {
    if is_unreplicated(sources) && is_own_bootstrap_server(sources, host) {
        sources.remove(BOOTSTRAP_SERVERS);
    }
    let cluster = match image.explicit(sources, VOTERS) {
        _ if !text_of(sources, "peers").is_empty() => None,
        Some(voters) => of_voters(image, sources, voters)?,
        None => of_zookeeper(image, sources, host)?,
    };
    // Voters or peers name this broker's cluster, or its folder is one.
    if standing(image, sources) == Standing::MayBeAlone
        && names_other_host(sources)
        && sources.remove(ZOOKEEPER).is_some()
    {
        image.unused.push(ZOOKEEPER.into());
        sources.warn(ALONE.into());
    }
    let is_replaced = cluster.is_some() || text_of(sources, CLUSTER_LISTEN).is_empty();
    if is_replaced && sources.remove(BETWEEN_BROKERS).is_some() {
        image.unused.push(BETWEEN_BROKERS.into());
    }
    Ok(cluster)
}

fn of_voters(image: &mut Image, sources: &mut Sources, voters: Given) -> Result<Option<KafkaNodes>, ConfigError> {
    let has_open_metadata = is_plaintext(controllers_listener(sources), text_of(sources, PROTOCOLS));
    let is_voter = own_voter(sources, &voters.value).is_some();
    if !is_voter && !has_role(sources, "controller") && node_id(sources).is_some() {
        return of_broker(image, sources, voters, has_open_metadata);
    }
    let is_only_voter = elements(&voters.value).count() == 1;
    if is_only_voter && !may_be_joined(sources, &voters.value) {
        return Ok(None);
    }
    if !is_voter {
        let reason = "it lacks this node's id: give each node its KAFKA_NODE_ID, and set KAFKA_PROCESS_ROLES=broker on \
                      those that are no voters";
        return Err(refusal(&voters.origin, reason));
    }
    let Some(listener) = listener_in(sources, LISTENERS, controllers_listener(sources)) else {
        let reason =
            format!("the nodes have no port: add CONTROLLER://:9093 to {LISTENERS}, and name it in {OF_CONTROLLERS}");
        return Err(refusal(&voters.origin, reason));
    };
    let name = brokers_listener(sources);
    let of_brokers = listener_in(sources, LISTENERS, &name);
    let is_within_listener = of_brokers.is_some_and(|other| other.host_or(listener.host) == listener.host);
    let bound = if listener.host.is_empty() {
        "0.0.0.0"
    } else {
        listener.host
    };
    let address = format!("{bound}:{}", listener.port);
    if is_only_voter {
        // Only its data folder and its protection show whether it runs alone, as with a ZooKeeper.
        image.tasks.discovery = Some(Discovery {
            listen: address,
            address: own_voter(sources, &voters.value).unwrap_or_default().to_owned(),
            directory: Directory::Controllers {
                voters: elements(&voters.value).collect(),
                first: None,
            },
            standing: Standing::MayBeAlone,
            patience: PATIENCE,
        });
    } else {
        if sources.get(CLUSTER_LISTEN).is_none() {
            sources.put(voters.origin.clone(), CLUSTER_LISTEN, &address)?;
        }
        sources.put(voters.origin.clone(), "peers", &voters.value)?;
    }
    sources.remove(VOTERS);
    Ok(Some(KafkaNodes {
        origin: voters.origin,
        has_open_metadata,
        listener: name,
        is_within_listener,
    }))
}

/// Whether further brokers could reach the only voter in Kafka. Its settings do not show whether there are any.
fn may_be_joined(sources: &Sources, voters: &str) -> bool {
    let hosts = [
        own_voter(sources, voters).and_then(|address| Some(address.rsplit_once(':')?.0)),
        listener_in(sources, LISTENERS, controllers_listener(sources)).map(|listener| listener.host_or("any")),
        listener_in(sources, LISTENERS, &brokers_listener(sources)).map(|listener| listener.host_or("any")),
        listener_in(sources, ADVERTISED, &brokers_listener(sources)).map(|listener| listener.host),
    ];
    let is_reachable = |host: &str| !matches!(host, "" | "0.0.0.0" | "[::]" | "[::1]") && !is_loopback(host);
    sources.get(CLUSTER_LISTEN).is_none() && hosts.into_iter().all(|host| host.is_some_and(is_reachable))
}

/// A broker that is no voter.
fn of_broker(
    image: &mut Image,
    sources: &mut Sources,
    voters: Given,
    has_open_metadata: bool,
) -> Result<Option<KafkaNodes>, ConfigError> {
    let all = elements(&voters.value).map(|voter| {
        let (id, address) = voter.split_once('@')?;
        Some((id.parse::<i32>().ok()?, address.to_owned()))
    });
    let Some((_, first)) = all.collect::<Option<Vec<_>>>().and_then(|all| all.into_iter().min()) else {
        return Err(refusal(&voters.origin, "expected ID@HOST:PORT for each voter"));
    };
    let directory = Directory::Controllers {
        voters: voters.value,
        first: has_open_metadata.then_some(first),
    };
    let Some(discovery) = discovery(sources, directory, Standing::OneOfSeveral) else {
        return Ok(None);
    };
    sources.remove(VOTERS);
    sources.remove(ROLES);
    Ok(Some(discovered(
        image,
        sources,
        discovery,
        voters.origin,
        has_open_metadata,
    )))
}

fn names_other_host(sources: &Sources) -> bool {
    names_other_nodes(ZOOKEEPER, text_of(sources, ZOOKEEPER), "", &[])
}

/// A ZooKeeper at a loopback address stays among the settings: it needs no list to keep a second broker out.
fn of_zookeeper(image: &mut Image, sources: &mut Sources, host: &str) -> Result<Option<KafkaNodes>, ConfigError> {
    let Some(given) = image.explicit(sources, ZOOKEEPER).filter(|_| names_other_host(sources)) else {
        return Ok(None);
    };
    let protection = ["zookeeper.set.acl", "zookeeper.ssl.client.enable", "zookeeper.protocol"]
        .iter()
        .filter_map(|name| sources.get(name))
        .find(|given| !matches!(given.value.to_ascii_lowercase().as_str(), "" | "false" | "plaintext"));
    if protection.is_some() && has_run_alone(image, sources) {
        return Ok(None);
    } else if let Some(protection) = protection {
        let reason = "this may be one of several nodes, which cannot find each other in a ZooKeeper with TLS or ACLs. \
                      For a single broker, remove KAFKA_ZOOKEEPER_CONNECT. For several, see \"Three nodes\" in \
                      docs/guides/containers.md";
        return Err(refusal(&protection.origin, reason));
    }
    let standing = standing(image, sources);
    let directory = Directory::ZooKeeper(given.value.clone());
    let has_own_cluster = standing == Standing::MayBeAlone && !text_of(sources, CLUSTER_LISTEN).is_empty();
    let reachable = discovery(sources, directory.clone(), standing)
        .filter(|discovery| !is_loopback(&discovery.address) && !has_own_cluster);
    let nodes = match reachable {
        Some(discovery) => Some(discovered(image, sources, discovery, given.origin, true)),
        None if standing == Standing::MayBeAlone => {
            image.tasks.discovery = Some(Discovery {
                directory,
                listen: String::new(),
                address: format!("{host}:{NODES_PORT}"),
                standing: Standing::Alone,
                patience: patience(sources),
            });
            None
        }
        None => return Ok(None),
    };
    sources.remove(ZOOKEEPER);
    sources.remove(ZOOKEEPER_TIMEOUT);
    image.unused.push(format!("{ZOOKEEPER} (except to find other brokers)"));
    Ok(nodes)
}

fn patience(sources: &Sources) -> Duration {
    let given = text_of(sources, ZOOKEEPER_TIMEOUT).parse();
    given.map_or(PATIENCE, Duration::from_millis)
}

/// `None` if the brokers have no listener for each other.
fn discovery(sources: &Sources, directory: Directory, standing: Standing) -> Option<Discovery> {
    let name = brokers_listener(sources);
    let bound = listener_in(sources, LISTENERS, &name)?;
    let told = listener_in(sources, ADVERTISED, &name)?;
    let listen = match text_of(sources, CLUSTER_LISTEN) {
        "" => format!("{}:{NODES_PORT}", bound.host_or("0.0.0.0")),
        given => given.to_owned(),
    };
    let address = format!("{}:{}", told.host, listen.rsplit_once(':')?.1);
    Some(Discovery {
        directory,
        listen,
        address,
        standing,
        patience: patience(sources),
    })
}

fn discovered(
    image: &mut Image,
    sources: &Sources,
    discovery: Discovery,
    origin: Origin,
    has_open_metadata: bool,
) -> KafkaNodes {
    image.tasks.discovery = Some(discovery);
    KafkaNodes {
        origin,
        has_open_metadata,
        listener: brokers_listener(sources),
        is_within_listener: true,
    }
}

fn standing(image: &Image, sources: &Sources) -> Standing {
    match node_id(sources) {
        // Release 0.4 ignores Debezium's `ZOOKEEPER_CONNECT`, and runs alone with any id, replication factor and
        // listener.
        _ if text_of(sources, "peers").is_empty() && has_run_alone(image, sources) => Standing::MayBeAlone,
        _ if !is_unreplicated(sources) => Standing::OneOfSeveral,
        None | Some("-1" | "0" | "1") => Standing::MayBeAlone,
        Some(_) => Standing::Joins,
    }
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
