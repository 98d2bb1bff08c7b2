//! Keeps a broker with data in the list, so that no new broker founds a cluster beside it.
//!
//! As in Kafka, a broker stops if the list belongs to another cluster when it first reaches it. A broker that has been
//! listed keeps running, because the other cluster is the newer one.

use std::{
    fs,
    path::PathBuf,
    sync::{Arc, atomic::Ordering, mpsc},
    thread,
    time::{Duration, Instant},
};

use super::{
    directory::{Client, name},
    roster::{Entry, State},
};
use crate::{
    config::image_tasks::{Directory, Discovery},
    data_dir::identity,
    server::error::ServeError,
    shard::context::Shared,
};

/// Time between two checks that the list has this broker.
pub(super) const CHECK: Duration = Duration::from_secs(1);
/// That time while there seems to be no list, and the time between two log lines about another cluster.
const SELDOM: Duration = Duration::from_secs(30);
/// Time between two checks whether a new broker has its cluster.
const PAUSE: Duration = Duration::from_millis(250);

/// A broker that keeps its entry in a directory.
pub(in crate::server) struct Listing {
    pub(super) discovery: Discovery,
    pub(super) own: Entry,
    /// The file [`DISCOVERED`](crate::config::image_tasks::DISCOVERED), while the cluster may not know this broker's
    /// address.
    pub(super) outdated_mark: Option<PathBuf>,
}

impl Listing {
    /// Keeps the broker in the list, from the time at which it has a cluster. If the list belongs to another cluster,
    /// the result receives the error, and then `stop` is called.
    pub(in crate::server) fn keep(
        self,
        shared: Arc<Shared>,
        stop: impl FnOnce() + Send + 'static,
    ) -> Result<mpsc::Receiver<ServeError>, ServeError> {
        let (sender, receiver) = mpsc::channel();
        let keep = move || {
            let error = self.refresh(&shared);
            tracing::error!("{error}");
            _ = sender.send(error);
            stop();
        };
        match thread::Builder::new().name("discovery".into()).spawn(keep) {
            Ok(_) => Ok(receiver),
            Err(error) => Err(ServeError::Host(format!(
                "cannot start the thread that lists this broker: {error}"
            ))),
        }
    }

    /// Returns only if the broker must stop.
    fn refresh(mut self, shared: &Shared) -> ServeError {
        let is_ready = || shared.is_ready.load(Ordering::Acquire);
        while self.own.cluster.is_none() {
            thread::sleep(PAUSE);
            if is_ready() {
                self.own.state = State::Member;
                self.own.cluster = identity::cluster_id(&shared.data_dir);
            }
        }
        let directory = &self.discovery.directory;
        let mut client = Client::new(directory);
        let started = Instant::now();
        let mut was_listed = false;
        let mut told: Option<Instant> = None;
        loop {
            if let Some(mark) = self.outdated_mark.take_if(|_| is_ready())
                && let Err(error) = fs::write(&mark, &self.own.address)
            {
                tracing::warn!(%error, "cannot write {}", mark.display());
            }
            let expects_list = match client.enter(&self.own) {
                Ok(Some(roster)) => {
                    match roster.stranger(&self.own) {
                        None => was_listed = true,
                        Some(other) if !was_listed => return belongs_to_other(directory, other),
                        Some(_) if told.is_some_and(|told| told.elapsed() < SELDOM) => {}
                        Some(other) => {
                            told = Some(Instant::now());
                            tell_of_other(directory, other);
                        }
                    }
                    true
                }
                Ok(None) => false,
                Err(error) => {
                    tracing::debug!(%error, "cannot reach {}", name(directory));
                    // The file of a lone broker often names a ZooKeeper that does not exist.
                    was_listed || self.own.state == State::Member || started.elapsed() < self.discovery.patience
                }
            };
            let has_moved = self.outdated_mark.is_some();
            thread::sleep(if expects_list || has_moved { CHECK } else { SELDOM });
        }
    }
}

fn tell_of_other(directory: &Directory, other: &Entry) {
    tracing::error!(
        %other,
        "{} lists another cluster, which does not share this one's topics. Stop its brokers, copy the records that \
         you need, and empty their volumes and that of the list. Until then this broker cannot restart",
        name(directory)
    );
}

fn belongs_to_other(directory: &Directory, other: &Entry) -> ServeError {
    let alone = match directory {
        Directory::ZooKeeper(_) => ". To run a lone broker with its data, remove KAFKA_ZOOKEEPER_CONNECT",
        Directory::Controllers { .. } => "",
    };
    ServeError::Host(format!(
        "{} belongs to another cluster, that of {}. This broker's data is unchanged. To keep this broker's cluster, \
         stop the other, and empty the volume of the list. To make one new cluster, empty all volumes, and start \
         the brokers last{alone}",
        name(directory),
        other.peer()
    ))
}
