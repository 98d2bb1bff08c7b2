//! How the brokers of a file for Kafka find each other if it names only ZooKeeper or separate controllers. They enter
//! themselves in a [`roster`] there. The first founds the cluster, and the others join it.
//!
//! Only a new data folder depends on the list. Members know each other from their metadata, and need the list only
//! after a change of their address. [`listing`] keeps them in it.

mod connection;
mod controller;
mod directory;
mod listing;
mod local;
mod roster;
mod zookeeper;

use std::{
    fs, io,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use millrace_settings::{
    StaticSettings,
    container_tasks::{DISCOVERED, Directory, Discovery, Standing},
};
use signal_hook::consts::{SIGINT, SIGTERM};

pub(in crate::server) use self::local::claim_zookeeper;
use self::{
    directory::{DirectoryClient, name},
    listing::{ARRIVING, ListCheck, Listing},
    roster::{JoinState, JoinStep, RosterLine, Twin},
};
use crate::{
    data_dir::identity::{Identity, Undo},
    node::join::JoinError,
    server::error::ServeError,
};

const PAUSE: Duration = Duration::from_millis(250);
/// Time between two log lines about what is missing.
const TELL: Duration = Duration::from_secs(10);

/// Runs a node that is only a controller.
pub(in crate::server) fn serve_as_controller(listen: &str, dir: &Path) -> Result<(), ServeError> {
    let served = exit_at_signals().and_then(|_| controller::serve(listen, dir));
    served.map_err(|error| ServeError::Host(format!("a controller at {listen}, with {}: {error}", dir.display())))
}

/// Sets `peers` and `cluster.listen`, unless the broker runs alone or its settings name its cluster.
pub(in crate::server) fn find_peers(
    settings: &mut StaticSettings,
    identity: &Identity,
    undo: &mut Undo,
) -> Result<Option<Listing>, ServeError> {
    let Some(discovery) = settings.container_tasks.discovery.clone() else {
        return Ok(None);
    };
    let mark = Path::new(settings.get("data.dir")).join(DISCOVERED);
    let write_mark =
        |text: &str| fs::write(&mark, text).map_err(|error| ServeError::Host(format!("{}: {error}", mark.display())));
    let mut own = RosterLine {
        id: identity.node_id.0,
        address: discovery.address.clone(),
        state: match discovery.standing {
            _ if !identity.is_new => JoinState::Member,
            Standing::Joins => JoinState::Joining,
            Standing::Alone | Standing::MayBeAlone | Standing::OneOfSeveral => JoinState::New,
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
        true => until_signal(|| poll(&discovery, own.clone()).map(Some)),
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
        // The only voter has found itself.
        peers.dedup();
        settings.set_host_default("peers", &peers.join(","));
        settings.set_host_default("cluster.listen", &discovery.listen);
    } else {
        let cause = match is_alone {
            true => "the nodes would need certificates, or addresses other than loopback",
            false => "its data folder has run alone",
        };
        tracing::warn!(
            "no other broker can join this one, because {cause}: it runs alone. For a cluster, see \"Three nodes\" in \
             docs/guides/containers.md"
        );
        own.state = JoinState::Alone;
        own.cluster = Some(identity.cluster_id.clone());
    }
    let listing = Listing {
        discovery,
        own,
        outdated_mark: has_moved.then_some(mark),
    };
    if is_alone && identity.is_new {
        enter_alone(&listing)?;
    }
    Ok(Some(listing))
}

fn until_signal<T>(wait: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let is_waiting = exit_at_signals()?;
    let result = wait();
    is_waiting.store(false, Ordering::SeqCst);
    result
}

/// Returns the other members for `peers`, since they may have moved too. Of two members that have moved, the later one
/// finds the earlier one in the list, and calls it.
fn wait_for_addresses(discovery: &Discovery, own: &RosterLine) -> Vec<String> {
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

/// Enters a broker that runs alone with a new folder. It must not serve before it knows that there is no other cluster.
fn enter_alone(listing: &Listing) -> Result<(), ServeError> {
    let directory = &listing.discovery.directory;
    let mut waiting = DirectoryWait::new(&listing.discovery);
    let mut client = DirectoryClient::new(directory);
    let checked = until_signal(|| {
        loop {
            match listing.check(&mut client, Twin::Replace) {
                Err(error) if !waiting.is_late() => waiting.pause(&no_answer(directory, &error)),
                checked => return checked,
            }
        }
    });
    match checked.map_err(|error| not_found(directory, &error))? {
        ListCheck::Stranger(other) => Err(listing.refusal(&other)),
        ListCheck::Listed | ListCheck::NoList => Ok(()),
    }
}

/// A new broker's wait for its directory.
struct DirectoryWait {
    started: Instant,
    patience: Duration,
    told: Instant,
}

impl DirectoryWait {
    fn new(discovery: &Discovery) -> Self {
        let now = Instant::now();
        Self {
            started: now,
            patience: discovery.patience,
            told: now,
        }
    }

    fn is_late(&self) -> bool {
        self.started.elapsed() > self.patience
    }

    fn pause(&mut self, reason: &str) {
        if self.told.elapsed() > TELL {
            tracing::warn!("waiting for a cluster: {reason}");
            self.told = Instant::now();
        }
        thread::sleep(PAUSE);
    }
}

/// Returns the other nodes for `peers`.
fn poll(discovery: &Discovery, mut own: RosterLine) -> io::Result<Vec<String>> {
    let mut waiting = DirectoryWait::new(discovery);
    let mut first_answer = None;
    let mut client = DirectoryClient::new(&discovery.directory);
    loop {
        let is_late = waiting.is_late();
        let reason = match (client.enter(&own, Twin::Keep), &discovery.directory) {
            (Ok(Some(roster)), _) => {
                let has_waited = first_answer.get_or_insert_with(Instant::now).elapsed() > ARRIVING;
                match roster.step(&own, |member| connection::connect(&member.address).is_ok()) {
                    JoinStep::Join(peers) => return Ok(peers),
                    JoinStep::Found => {
                        tracing::warn!(
                            "{} lists no broker with data, so this broker founds an empty cluster. If a cluster \
                             exists, that list was lost: stop this broker, empty its volume and that of the list, and \
                             start the brokers with data first",
                            name(&discovery.directory)
                        );
                        return Ok(Vec::new());
                    }
                    JoinStep::Claim if has_waited && own.state == JoinState::New => {
                        own.state = JoinState::Founding;
                        continue;
                    }
                    JoinStep::Alone(peer) => {
                        return Err(io::Error::other(format!(
                            "the broker {peer} has run alone, and admits no other. Start all brokers and ZooKeeper \
                             with empty volumes, or mirror that broker to a new cluster with its own ZooKeeper. If \
                             that broker is gone for good, empty only ZooKeeper's volume"
                        )));
                    }
                    JoinStep::Claim => "members may still be starting".to_owned(),
                    JoinStep::Wait(peers) => format!(
                        "start {}. If those nodes are gone for good, give ZooKeeper or the controllers empty volumes",
                        peers.join(", ")
                    ),
                    JoinStep::NoFounder if is_late => {
                        return Err(io::Error::other("it lists no broker with the id 0 or 1"));
                    }
                    JoinStep::NoFounder => "the broker with the id 0 or 1 founds it".to_owned(),
                    JoinStep::Duplicate(address) => {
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
                no_answer(directory, &error)
            }
        };
        waiting.pause(&reason);
    }
}

fn way_to_run_alone(directory: &Directory) -> &'static str {
    match directory {
        Directory::ZooKeeper(_) => "For a single broker, remove KAFKA_ZOOKEEPER_CONNECT",
        Directory::Controllers { .. } => {
            "A single voter that is also a broker admits no other if its volume has run alone, if it has loopback \
             addresses, or if the nodes need certificates"
        }
    }
}

fn no_answer(directory: &Directory, error: &io::Error) -> String {
    format!("{}: {error}. {}", name(directory), way_to_run_alone(directory))
}

fn not_found(directory: &Directory, error: &io::Error) -> ServeError {
    let remedy = way_to_run_alone(directory);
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
