//! How the brokers of a file for Kafka find each other if it names only ZooKeeper or separate controllers. They enter
//! themselves in a [`roster`] there. The first founds the cluster, and the others join it.
//!
//! Only a new data folder depends on the list. Members know each other from their metadata, and need the list only
//! after a change of their address. [`listing`] keeps them in it.

mod connection;
mod controller;
mod directory;
mod listing;
mod roster;
mod zookeeper;

use std::{
    fs, io,
    net::ToSocketAddrs,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use signal_hook::consts::{SIGINT, SIGTERM};

use self::{
    directory::{DirectoryClient, name},
    listing::{ARRIVING, Listing},
    roster::{Entry, State, Step, Twin},
};
use super::error::ServeError;
use crate::{
    config::{
        StaticSettings,
        image_tasks::{DISCOVERED, Directory, Discovery, Standing},
    },
    data_dir::identity::{Identity, Undo},
    node::join::JoinError,
};

const PAUSE: Duration = Duration::from_millis(250);
/// Time in which ZooKeeper's name gets an address, if its container starts together with this one.
const NAMING: Duration = Duration::from_secs(3);
/// Time between two log lines about what is missing.
const TELL: Duration = Duration::from_secs(10);

/// Runs a node that is only a controller.
pub(super) fn serve_as_controller(listen: &str, dir: &Path) -> Result<(), ServeError> {
    let served = exit_at_signals().and_then(|_| controller::serve(listen, dir));
    served.map_err(|error| ServeError::Host(format!("a controller at {listen}, with {}: {error}", dir.display())))
}

/// Sets `peers` and `cluster.listen`, unless the broker runs alone or its settings name its cluster.
pub(super) fn find_peers(
    settings: &mut StaticSettings,
    identity: &Identity,
    undo: &mut Undo,
) -> Result<Option<Listing>, ServeError> {
    let Some(discovery) = settings.image_tasks.discovery.clone() else {
        return Ok(None);
    };
    let mark = Path::new(settings.get("data.dir")).join(DISCOVERED);
    let write_mark =
        |text: &str| fs::write(&mark, text).map_err(|error| ServeError::Host(format!("{}: {error}", mark.display())));
    let mut own = Entry {
        id: identity.node_id.0,
        address: discovery.address.clone(),
        state: match discovery.standing {
            _ if !identity.is_new => State::Member,
            Standing::Joins => State::Joining,
            Standing::Alone | Standing::MayBeAlone | Standing::OneOfSeveral => State::New,
        },
        cluster: (!identity.is_new).then(|| identity.cluster_id.clone()),
    };
    let is_alone = discovery.standing == Standing::Alone;
    let has_moved = !is_alone && !identity.is_new && fs::read(&mark).is_ok_and(|known| known != own.address.as_bytes());
    if has_moved {
        write_mark("")?;
    }
    let found = match identity.is_new {
        _ if is_alone => Ok(None),
        true => until_signal(|| wait_for_cluster(&discovery, &own)),
        false if has_moved => until_signal(|| Ok(Some(wait_for_addresses(&discovery, &own)))),
        false if mark.exists() => Ok(Some(Vec::new())),
        false if discovery.standing == Standing::MayBeAlone => Ok(None),
        false => Err(io::Error::other("the data folder is not from such a cluster")),
    };
    if let Some(mut peers) = found.map_err(|error| not_found(&discovery.directory, &error))? {
        if identity.is_new {
            // The folder is flushed when the broker joins its cluster.
            undo.also_remove([mark.clone()]);
            write_mark(&own.address)?;
        }
        peers.push(own.peer());
        settings.set_host_default("peers", &peers.join(","));
        settings.set_host_default("cluster.listen", &discovery.listen);
    } else {
        tracing::warn!("zookeeper.connect joins this broker with no other: it runs alone");
        own.state = State::Alone;
        own.cluster = Some(identity.cluster_id.clone());
    }
    Ok(Some(Listing {
        discovery,
        own,
        outdated_mark: has_moved.then_some(mark),
    }))
}

fn until_signal<T>(wait: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let is_waiting = exit_at_signals()?;
    let result = wait();
    is_waiting.store(false, Ordering::SeqCst);
    result
}

/// Returns the other members for `peers`, since they may have moved too. Of two members that have moved, the later one
/// finds the earlier one in the list, and calls it.
fn wait_for_addresses(discovery: &Discovery, own: &Entry) -> Vec<String> {
    let started = Instant::now();
    tracing::info!(
        "this broker has a new address, and asks {} for those of the others",
        name(&discovery.directory)
    );
    let mut client = DirectoryClient::new(&discovery.directory);
    loop {
        match client.enter(own, Twin::Keep) {
            Ok(roster) => return roster.unwrap_or_default().fellows(own),
            Err(error) if started.elapsed() > discovery.patience => {
                let directory = name(&discovery.directory);
                tracing::warn!(%error, "cannot reach {directory}: the others are sought at their last addresses");
                return Vec::new();
            }
            Err(_) => thread::sleep(PAUSE),
        }
    }
}

/// Returns the other nodes for `peers`; `None` if the broker runs alone.
fn wait_for_cluster(discovery: &Discovery, own: &Entry) -> io::Result<Option<Vec<String>>> {
    match &discovery.directory {
        Directory::ZooKeeper(setting) if discovery.standing == Standing::MayBeAlone && !has_address(setting) => {
            Ok(None)
        }
        _ => poll(discovery, own.clone()).map(Some),
    }
}

fn has_address(setting: &str) -> bool {
    let started = Instant::now();
    while !zookeeper::servers(setting).any(|server| server.to_socket_addrs().is_ok()) {
        if started.elapsed() > NAMING {
            return false;
        }
        thread::sleep(PAUSE);
    }
    true
}

fn poll(discovery: &Discovery, mut own: Entry) -> io::Result<Vec<String>> {
    let started = Instant::now();
    let mut told = started;
    let mut first_answer = None;
    let mut client = DirectoryClient::new(&discovery.directory);
    loop {
        let is_late = started.elapsed() > discovery.patience;
        let reason = match (client.enter(&own, Twin::Keep), &discovery.directory) {
            (Ok(Some(roster)), _) => {
                let has_waited = first_answer.get_or_insert_with(Instant::now).elapsed() > ARRIVING;
                match roster.step(&own, |member| connection::connect(&member.address).is_ok()) {
                    Step::Join(peers) => return Ok(peers),
                    Step::Found => return Ok(Vec::new()),
                    Step::Claim if has_waited && own.state == State::New => {
                        own.state = State::Founding;
                        continue;
                    }
                    Step::Alone(peer) => {
                        return Err(io::Error::other(format!(
                            "the broker {peer} has run alone, and admits no other. Start all brokers and ZooKeeper \
                             with empty volumes, or mirror that broker to a new cluster with its own ZooKeeper. If \
                             that broker is gone for good, empty only ZooKeeper's volume"
                        )));
                    }
                    Step::Claim => "members may still be starting".to_owned(),
                    Step::Wait(peers) => format!(
                        "start {}. If those nodes are gone for good, give ZooKeeper or the controllers empty volumes",
                        peers.join(", ")
                    ),
                    Step::NoFounder if is_late => {
                        return Err(io::Error::other("it lists no broker with the id 0 or 1"));
                    }
                    Step::NoFounder => "the broker with the id 0 or 1 founds it".to_owned(),
                    Step::Duplicate(address) => {
                        let reason = format!("the broker at {address} has this id too, and each needs its own");
                        return Err(io::Error::other(reason));
                    }
                }
            }
            (Ok(None), Directory::Controllers { voters, .. }) => return Ok(vec![voters.clone()]),
            (Ok(None), Directory::ZooKeeper(_)) => unreachable!("ZooKeeper always has the list"),
            (Err(error), _) if is_late => return Err(error),
            (Err(error), directory) => {
                // The directory may return without its list.
                first_answer = None;
                format!("{}: {error}", name(directory))
            }
        };
        if told.elapsed() > TELL {
            tracing::warn!("waiting for a cluster: {reason}");
            told = Instant::now();
        }
        thread::sleep(PAUSE);
    }
}

fn not_found(directory: &Directory, error: &io::Error) -> ServeError {
    let remedy = match directory {
        Directory::ZooKeeper(_) => "For a single broker, remove KAFKA_ZOOKEEPER_CONNECT",
        Directory::Controllers { .. } => "A single voter that is also a broker runs alone",
    };
    ServeError::Join(JoinError::MustNotFound(format!(
        "the settings are for one of several nodes, which {} does not introduce: {error}. {remedy}. Or give all nodes \
         KAFKA_PROCESS_ROLES=broker,controller and name them in KAFKA_CONTROLLER_QUORUM_VOTERS",
        name(directory)
    )))
}

/// The first process of a container ignores signals that have no handler. This one ends the process while the
/// result is true.
fn exit_at_signals() -> io::Result<Arc<AtomicBool>> {
    let is_wanted = Arc::new(AtomicBool::new(true));
    for signal in [SIGTERM, SIGINT] {
        signal_hook::flag::register_conditional_shutdown(signal, 0, Arc::clone(&is_wanted))?;
    }
    Ok(is_wanted)
}
