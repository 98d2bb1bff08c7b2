//! What a node's drivers need beyond a shard: other nodes and the data folder. Brokers have them in
//! `linux.rs`, and `tests/simulation` has models.

use std::{io, path::PathBuf, rc::Rc, task::Waker};

use millrace_client::{
    Config, Error,
    network::{Machine, Network},
};
use millrace_cluster::metadata::{NodeId, Registration};
use millrace_engine::host::Host;
use millrace_net::quic::LinkError;

use super::{quorum::QuorumLink, state::Node};
use crate::{
    host::{client, client_file::ClientFile},
    peers::Members,
    replication::{
        Replication,
        services::{Platform, Stream},
    },
    tiering::store::{ObjectStore, Store},
};

/// A platform on which a whole node runs.
pub trait NodePlatform: Platform {
    /// A shard's access to other nodes.
    type Peers: Surroundings<Self>;
}

/// A shard's access to other nodes, and to the cluster's state in the data folder.
pub trait Surroundings<P: NodePlatform>: 'static {
    /// The replicas of the shard.
    fn replication(&self) -> &Rc<Replication<P>>;

    /// The nodes that the cluster begins with.
    fn members(&self) -> &Members;

    /// The nodes whose addresses are known.
    fn contacts(&self) -> Vec<NodeId>;

    /// Opens a stream for messages of the quorum.
    ///
    /// # Errors
    /// The node cannot be reached, or refuses this one.
    fn open_quorum_stream(self: &Rc<Self>, to: NodeId) -> impl Future<Output = Result<Stream<P>, LinkError>>;

    /// Reports to [`suspicion`](super::suspicion) when a member's process dies or is found alive,
    /// until its link ends.
    fn watch(node: Rc<Node<P>>, peer: NodeId, link: Rc<QuorumLink>) -> impl Future<Output = ()>;

    /// Records this registration in the data folder. Returns the ids of the folder's earlier
    /// registrations, if they are known.
    ///
    /// # Errors
    /// The folder cannot be written.
    fn begin_registration(&self, registration: &Registration) -> io::Result<Option<Vec<[u8; 16]>>>;

    /// Runs a client of another cluster, with the security settings of `file`. The result makes the
    /// client take a step, and the client runs as long as the result has a clone. The default uses
    /// real sockets.
    ///
    /// # Errors
    /// The file cannot be read, or a setting is invalid.
    fn run_client<M: Machine>(
        &self,
        config: Config,
        file: Option<PathBuf>,
        build: impl FnOnce(Network) -> M + Send + 'static,
    ) -> impl Future<Output = Result<Waker, Error>> {
        (self.replication().context.host).spawn_blocking(move || client::start(config, file, build))
    }

    /// The lines of such a `file` that may not do what they should, each as a sentence.
    fn client_file_warnings(&self, file: PathBuf) -> impl Future<Output = Vec<String>> {
        let read = move || ClientFile::read(&file).map_or(Vec::new(), |file| file.warnings());
        (self.replication().context.host).spawn_blocking(read)
    }

    /// The object store, if the node has one. The default is the one that `remote.storage.url` names.
    fn object_store(&self) -> Option<Rc<dyn ObjectStore>> {
        let store = Store::open(&self.replication().context.shared.static_settings, &[]);
        Some(Rc::new(store.expect("the server keeps it open")?))
    }
}
