//! How the brokers of a file for Kafka find each other if it names only ZooKeeper or separate controllers. They enter
//! themselves in a [`roster`] there. The first founds the cluster, and the others join it.
//!
//! Only a new data folder depends on the list. Members know each other from their metadata.

mod connection;
mod controller;
mod roster;
mod zookeeper;

use std::{
    fs::File,
    io,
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

use self::roster::{Entry, Roster, State, Step};
use super::error::ServeError;
use crate::{
    config::{
        StaticSettings,
        image_tasks::{Directory, Discovery, Standing},
    },
    data_dir::identity::{Identity, Undo},
    shard::context::Shared,
};

/// An empty file in the data folder of a broker that has found its cluster in this way.
const MARK: &str = "discovered";
const PAUSE: Duration = Duration::from_millis(250);
/// Time in which ZooKeeper's name gets an address, if its container starts together with this one.
const NAMING: Duration = Duration::from_secs(3);
/// Time in which members that start together with a new broker enter themselves in a list that was lost.
const ARRIVING: Duration = Duration::from_secs(2);
/// Time between two entries of a member, which restore a list that was lost.
const REFRESH: Duration = Duration::from_secs(30);
/// Time between two log lines about what is missing.
const TELL: Duration = Duration::from_secs(10);

/// A broker that is, or becomes, a member of a cluster in a directory.
pub(super) struct Listing {
    directory: Directory,
    own: Entry,
}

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
    let mark = Path::new(settings.get("data.dir")).join(MARK);
    let own = Entry {
        id: identity.node_id.0,
        address: discovery.address.clone(),
        state: match discovery.standing {
            _ if !identity.is_new => State::Member,
            Standing::Joins => State::Joining,
            Standing::MayBeAlone | Standing::OneOfSeveral => State::New,
        },
    };
    let found = match identity.is_new {
        true => wait_for_cluster(&discovery, &own),
        false if mark.exists() => Ok(Some(Vec::new())),
        false if discovery.standing == Standing::MayBeAlone => Ok(None),
        false => Err(io::Error::other("the data folder is not from such a cluster")),
    };
    let Some(mut peers) = found.map_err(|error| not_found(&discovery.directory, &error))? else {
        tracing::warn!("zookeeper.connect joins this broker with no other: it runs alone");
        return Ok(None);
    };
    if identity.is_new {
        // The folder is flushed when the broker joins its cluster.
        undo.also_remove([mark.clone()]);
        File::create(&mark).map_err(|error| ServeError::Host(format!("{}: {error}", mark.display())))?;
    }
    peers.push(own.peer());
    settings.set_host_default("peers", &peers.join(","));
    settings.set_host_default("cluster.listen", &discovery.listen);
    Ok(Some(Listing {
        directory: discovery.directory,
        own,
    }))
}

/// Returns the other nodes for `peers`; `None` if the broker runs alone.
fn wait_for_cluster(discovery: &Discovery, own: &Entry) -> io::Result<Option<Vec<String>>> {
    let is_waiting = exit_at_signals()?;
    let found = match &discovery.directory {
        Directory::ZooKeeper(setting) if discovery.standing == Standing::MayBeAlone && !has_address(setting) => {
            Ok(None)
        }
        _ => poll(discovery, own).map(Some),
    };
    is_waiting.store(false, Ordering::SeqCst);
    found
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

fn poll(discovery: &Discovery, own: &Entry) -> io::Result<Vec<String>> {
    let started = Instant::now();
    let mut told = started;
    let mut first_answer = None;
    loop {
        let is_late = started.elapsed() > discovery.patience;
        let reason = match (enter(&discovery.directory, own), &discovery.directory) {
            (Ok(Some(roster)), _) => {
                let has_waited = first_answer.get_or_insert_with(Instant::now).elapsed() > ARRIVING;
                match roster.step(own, |member| connection::connect(&member.address).is_ok()) {
                    Step::Join(peers) => return Ok(peers),
                    Step::Found if has_waited => return Ok(Vec::new()),
                    Step::Found => "members may still be starting".to_owned(),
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
            (Err(error), directory) => format!("{}: {error}", name(directory)),
        };
        if told.elapsed() > TELL {
            tracing::warn!("waiting for a cluster: {reason}");
            told = Instant::now();
        }
        thread::sleep(PAUSE);
    }
}

/// `None` if the voters are whole nodes, which need no list.
fn enter(directory: &Directory, entry: &Entry) -> io::Result<Option<Roster>> {
    match directory {
        Directory::ZooKeeper(setting) => zookeeper::enter(setting, entry).map(Some),
        Directory::Controllers { first: Some(first), .. } => controller::enter(first, entry),
        Directory::Controllers { first: None, .. } => Ok(None),
    }
}

fn name(directory: &Directory) -> String {
    match directory {
        Directory::ZooKeeper(setting) => format!("ZooKeeper at {setting}"),
        Directory::Controllers { voters, first } => format!("the controller at {}", first.as_ref().unwrap_or(voters)),
    }
}

fn not_found(directory: &Directory, error: &io::Error) -> ServeError {
    let remedy = match directory {
        Directory::ZooKeeper(_) => "For a single broker, remove KAFKA_ZOOKEEPER_CONNECT",
        Directory::Controllers { .. } => "A single voter that is also a broker runs alone",
    };
    ServeError::Host(format!(
        "the settings are for one of several nodes, which {} does not introduce: {error}. {remedy}. Or give all nodes \
         KAFKA_PROCESS_ROLES=broker,controller and name them in KAFKA_CONTROLLER_QUORUM_VOTERS",
        name(directory)
    ))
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

impl Listing {
    /// Keeps the broker in the list as a member, from the time at which it is one.
    pub(super) fn keep(mut self, shared: Arc<Shared>) -> Result<(), ServeError> {
        let refresh = move || {
            while self.own.state != State::Member && !shared.is_ready.load(Ordering::Acquire) {
                thread::sleep(PAUSE);
            }
            self.own.state = State::Member;
            let started = Instant::now();
            loop {
                match enter(&self.directory, &self.own) {
                    Ok(_) => thread::sleep(REFRESH),
                    Err(error) => {
                        tracing::debug!(%error, "cannot reach {}", name(&self.directory));
                        thread::sleep(if started.elapsed() < REFRESH { PAUSE } else { REFRESH });
                    }
                }
            }
        };
        let started = thread::Builder::new().name("discovery".into()).spawn(refresh);
        let failed = |error| ServeError::Host(format!("cannot start the thread that lists this broker: {error}"));
        started.map(drop).map_err(failed)
    }
}
