//! Keeps a broker with data in the list, so that no new broker founds a cluster beside it.
//!
//! As in Kafka, a broker stops if the list belongs to another cluster when it arrives. A broker that has been listed
//! for a while keeps running, because the other cluster is the newer one.

use std::{
    fs, io,
    path::PathBuf,
    sync::{Arc, atomic::Ordering, mpsc},
    thread,
    time::{Duration, Instant},
};

use millrace_settings::container_tasks::{Directory, Discovery, Standing};

use super::{
    connection,
    directory::{DirectoryClient, name},
    roster::{JoinState, RosterLine, Twin},
};
use crate::{data_dir::identity, node::join::JoinError, server::error::ServeError, shard::context::Shared};

/// Time between two checks that the list has this broker.
const CHECK: Duration = Duration::from_secs(1);
/// Time in which a running broker restores its entry: an attempt that has just missed a new directory times out, and
/// the next one succeeds.
pub(super) const ARRIVING: Duration = connection::TIMEOUT.saturating_add(CHECK.saturating_mul(2));
/// Time between two checks while there seems to be no list, and between two log lines about another cluster.
const SELDOM: Duration = Duration::from_secs(30);
/// Time between two checks whether a new broker has its cluster.
const PAUSE: Duration = Duration::from_millis(250);

/// A broker that keeps its entry in a directory.
pub(in crate::server) struct Listing {
    pub(super) discovery: Discovery,
    pub(super) own: RosterLine,
    /// The file [`DISCOVERED`](millrace_settings::container_tasks::DISCOVERED), while the cluster may not know this
    /// broker's address.
    pub(super) outdated_mark: Option<PathBuf>,
}

/// The result of one check.
pub(super) enum ListCheck {
    Listed,
    /// The voters are whole nodes.
    NoList,
    /// This broker has another cluster.
    Stranger(RosterLine),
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
                self.own.state = JoinState::Member;
                self.own.cluster = identity::cluster_id(&shared.data_dir);
            }
        }
        let directory = &self.discovery.directory;
        let mut client = DirectoryClient::new(directory);
        let started = Instant::now();
        let mut first_listed: Option<Instant> = None;
        let mut told: Option<Instant> = None;
        let mut is_missed = false;
        loop {
            if let Some(mark) = self.outdated_mark.take_if(|_| is_ready())
                && let Err(error) = fs::write(&mark, &self.own.address)
            {
                tracing::warn!(%error, "cannot write {}", mark.display());
            }
            let is_settled = first_listed.is_some_and(|listed| listed.elapsed() > ARRIVING);
            // An entry with this id is taken for this broker's earlier life. If it returns, its broker runs.
            let twin = if first_listed.is_none() {
                Twin::Replace
            } else {
                Twin::Keep
            };
            let expects_list = match self.check(&mut client, twin) {
                Ok(ListCheck::Listed) => {
                    first_listed.get_or_insert_with(Instant::now);
                    is_missed = false;
                    true
                }
                Ok(ListCheck::Stranger(other)) if !is_settled => return self.refusal(&other),
                Ok(ListCheck::Stranger(other)) => {
                    if told.is_none_or(|told| told.elapsed() > SELDOM) {
                        told = Some(Instant::now());
                        tell_of_other(directory, &other);
                    }
                    // After a failure the next check tries again.
                    _ = self.check(&mut client, Twin::Replace);
                    true
                }
                Ok(ListCheck::NoList) => false,
                Err(error) => {
                    tracing::debug!(%error, "cannot reach {}", name(directory));
                    let is_expected = first_listed.is_some() || self.own.state == JoinState::Member;
                    if is_expected && !std::mem::replace(&mut is_missed, true) {
                        tracing::warn!(
                            %error,
                            "cannot reach {}. Start no broker with an empty volume meanwhile: if the list is lost, \
                             that broker founds a second cluster",
                            name(directory)
                        );
                    }
                    // The file of a lone broker often names a ZooKeeper that does not exist.
                    is_expected || started.elapsed() < self.discovery.patience
                }
            };
            let has_moved = self.outdated_mark.is_some();
            thread::sleep(if expects_list || has_moved { CHECK } else { SELDOM });
        }
    }

    pub(super) fn check(&self, client: &mut DirectoryClient, twin: Twin) -> io::Result<ListCheck> {
        let Some(roster) = client.enter(&self.own, twin)? else {
            return Ok(ListCheck::NoList);
        };
        let stranger = roster.stranger(&self.own);
        Ok(stranger.cloned().map_or(ListCheck::Listed, ListCheck::Stranger))
    }

    pub(super) fn refusal(&self, other: &RosterLine) -> ServeError {
        let remedy = if other.id == self.own.id {
            "That broker runs: give each broker its own id"
        } else if self.discovery.standing == Standing::Alone {
            "To form one cluster the nodes need addresses other than loopback, and with TLS, SASL or ACLs certificates: \
             see \"Three nodes\" in docs/guides/containers.md"
        } else if other.state == JoinState::Alone {
            "That broker runs alone, and admits no other: see \"ZooKeeper and separate controllers\" in \
             docs/guides/containers.md"
        } else {
            "To join it, empty this broker's volume, which deletes its records. To keep this broker's cluster instead, \
             stop the other, and empty its volumes and that of the list"
        };
        let reading = match self.own.state {
            JoinState::Alone => ". To serve this broker's records apart, remove KAFKA_ZOOKEEPER_CONNECT",
            _ => "",
        };
        let directory = name(&self.discovery.directory);
        let peer = other.peer();
        let reason = format!("{directory} belongs to another cluster, that of {peer}. {remedy}{reading}");
        JoinError::MustNotFound(reason).into()
    }
}

fn tell_of_other(directory: &Directory, other: &RosterLine) {
    tracing::error!(
        %other,
        "{} lists another cluster, which does not share this one's topics. If its brokers keep running, copy the \
         records that you need, stop them, and empty their volumes and that of the list. Until then this broker \
         cannot restart",
        name(directory)
    );
}
