//! How the brokers of a file for Kafka find each other if it names only ZooKeeper or separate controllers. They enter
//! themselves in a [`roster`] there. The first founds the cluster, and the others join it.
//!
//! Only a new data folder depends on the list. Members know each other from their metadata, and read the list only
//! after a change of their address.

mod connection;
mod controller;
mod roster;
mod zookeeper;

use std::{
    fs, io,
    net::ToSocketAddrs,
    path::{Path, PathBuf},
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
        image_tasks::{DISCOVERED, Directory, Discovery, Standing},
    },
    data_dir::identity::{self, Identity, Undo},
    shard::context::Shared,
};

const PAUSE: Duration = Duration::from_millis(250);
/// Time in which ZooKeeper's name gets an address, if its container starts together with this one.
const NAMING: Duration = Duration::from_secs(3);
/// Time in which members that start together with a new broker enter themselves in a list that was lost.
const ARRIVING: Duration = Duration::from_secs(2);
/// Time between two entries of a member, which restore a list that was lost.
const REFRESH: Duration = Duration::from_secs(30);
/// Time between two attempts of a broker with data to enter itself. It is shorter than [`ARRIVING`].
const RETRY: Duration = Duration::from_secs(1);
/// Time between two log lines about what is missing.
const TELL: Duration = Duration::from_secs(10);

/// A broker that keeps its entry in a directory.
pub(super) struct Listing {
    discovery: Discovery,
    own: Entry,
    /// The file [`DISCOVERED`], while the cluster may not know this broker's address.
    outdated_mark: Option<PathBuf>,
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
    let mark = Path::new(settings.get("data.dir")).join(DISCOVERED);
    let write_mark =
        |text: &str| fs::write(&mark, text).map_err(|error| ServeError::Host(format!("{}: {error}", mark.display())));
    let mut own = Entry {
        id: identity.node_id.0,
        address: discovery.address.clone(),
        state: match discovery.standing {
            _ if !identity.is_new => State::Member,
            Standing::Joins => State::Joining,
            Standing::MayBeAlone | Standing::OneOfSeveral => State::New,
        },
        cluster: (!identity.is_new).then(|| identity.cluster_id.clone()),
    };
    let has_moved = !identity.is_new && fs::read(&mark).is_ok_and(|known| known != own.address.as_bytes());
    if has_moved {
        write_mark("")?;
    }
    let found = match identity.is_new {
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
    loop {
        match enter(&discovery.directory, own) {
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
    loop {
        let is_late = started.elapsed() > discovery.patience;
        let reason = match (enter(&discovery.directory, &own), &discovery.directory) {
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
    /// Keeps the broker in the list, from the time at which it has a cluster.
    pub(super) fn keep(self, shared: Arc<Shared>) -> Result<(), ServeError> {
        let started = thread::Builder::new()
            .name("discovery".into())
            .spawn(move || self.refresh(&shared));
        let failed = |error| ServeError::Host(format!("cannot start the thread that lists this broker: {error}"));
        started.map(drop).map_err(failed)
    }

    fn refresh(mut self, shared: &Shared) {
        let is_ready = || shared.is_ready.load(Ordering::Acquire);
        while self.own.cluster.is_none() {
            thread::sleep(PAUSE);
            if is_ready() {
                self.own.state = State::Member;
                self.own.cluster = identity::cluster_id(&shared.data_dir);
            }
        }
        let directory = &self.discovery.directory;
        let mut answered = Instant::now();
        loop {
            if let Some(mark) = self.outdated_mark.take_if(|_| is_ready())
                && let Err(error) = fs::write(&mark, &self.own.address)
            {
                tracing::warn!(%error, "cannot write {}", mark.display());
            }
            let is_urgent = match enter(directory, &self.own) {
                Ok(roster) => {
                    answered = Instant::now();
                    let roster = roster.unwrap_or_default();
                    if let Some(other) = roster.stranger(&self.own) {
                        tracing::error!(
                            own = %self.own, %other,
                            "{} lists two clusters, which do not share their topics. Stop the brokers of one, and \
                             copy the records that you need. With empty volumes they can join the other, unless that \
                             is a lone broker",
                            name(directory)
                        );
                    }
                    false
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot reach {}", name(directory));
                    answered.elapsed() < REFRESH + self.discovery.patience
                }
            };
            let has_moved = self.outdated_mark.is_some();
            thread::sleep(if is_urgent || has_moved { RETRY } else { REFRESH });
        }
    }
}
