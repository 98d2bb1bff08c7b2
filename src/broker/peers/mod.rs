//! Connections between nodes. [`ports`] binds a port for each shard, [`dial`] opens streams,
//! [`serve`] accepts them, [`credentials`] and [`ca`] have the certificates, [`contacts`] the
//! addresses, [`introduce`] is how a new node finds its cluster. What streams carry belongs to
//! [`replication`](crate::replication) and the [`coordinator`](crate::coordinator).

pub mod ca;
pub(crate) mod contacts;
pub mod credentials;
pub(crate) mod dial;
pub(crate) mod introduce;
mod names;
pub(crate) mod ports;
pub(crate) mod rejoin;
pub mod serve;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    net::{IpAddr, ToSocketAddrs},
    rc::Rc,
};

use futures_lite::future::BoxedLocal;
use millrace_cluster::{
    metadata::{Image, NodeId, Registration},
    peer::{Hello, Introduction, StreamKind},
    raft::QuorumError,
};
use millrace_net::{address, quic::Endpoint};
use millrace_settings::BrokerSettings;
use thiserror::Error;

use self::contacts::Contacts;
use crate::{log_rate_limiter::LogRateLimiter, replication::Replication, shard::context::Context};

/// Largest frame, bytes: a snapshot of the metadata.
pub(crate) const FRAME_MAX: usize = 256 << 20;

/// Whether the connection of a stream is nearly silent while it carries nothing. Any two shards may have such streams,
/// so frequent keep-alives would grow with the square of the shards.
fn is_lasting(kind: StreamKind) -> bool {
    matches!(kind, StreamKind::Replica | StreamKind::Calls)
}

/// Settings of the cluster that contradict each other.
#[derive(Debug, Error)]
#[error("{setting}: {reason}")]
pub struct ClusterConfigError {
    /// Name of the setting.
    pub setting: &'static str,
    /// What is wrong, and what to do.
    pub reason: String,
}

/// The nodes that a cluster begins with, and their addresses.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Members {
    /// Node id → `HOST:PORT` of its first shard, this node included. The other shards have the next
    /// ports. Empty for a node without a cluster.
    pub addresses: BTreeMap<NodeId, String>,
}

impl Members {
    /// Parses `peers` and `cluster.listen`.
    ///
    /// # Errors
    /// [`ClusterConfigError`].
    pub fn parse(settings: &BrokerSettings, node_id: NodeId) -> Result<Self, ClusterConfigError> {
        let (listen, peers) = (settings.cluster_listen.as_deref(), &settings.peers);
        let wrong = |setting: &'static str, reason: String| ClusterConfigError { setting, reason };
        let Some(listen) = listen else {
            return match peers.is_empty() {
                true => Ok(Self::default()),
                false => Err(wrong(
                    "cluster.listen",
                    "--peers needs --cluster-listen HOST:PORT, the address at which other nodes reach this one".into(),
                )),
            };
        };
        let (host, _) = address::split_told(listen).map_err(|e| wrong("cluster.listen", format!("{listen:?}: {e}")))?;
        let mut addresses = BTreeMap::new();
        for peer in peers.iter().filter(|p| !p.is_empty()) {
            let parsed = peer.split_once('@').and_then(|(id, address)| {
                let id: i32 = id.trim().parse().ok().filter(|id| *id >= 0)?;
                Some((NodeId(id), address.trim().to_owned()))
            });
            let Some((id, address)) = parsed else {
                return Err(wrong(
                    "peers",
                    format!("{peer:?} is not ID@HOST:PORT; write for example 1@10.0.0.1:9192,2@10.0.0.2:9192"),
                ));
            };
            address::split_told(&address).map_err(|e| wrong("peers", format!("{peer:?}: {e}")))?;
            if addresses.insert(id, address).is_some() {
                return Err(wrong("peers", format!("node {id} is listed twice")));
            }
        }
        if addresses.is_empty() {
            if host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified()) {
                return Err(wrong(
                    "cluster.listen",
                    format!(
                        "other nodes cannot connect to {listen}: add --peers {node_id}@HOST:PORT with the address at \
                         which they reach this one"
                    ),
                ));
            }
            addresses.insert(node_id, listen.to_owned());
        }
        if !addresses.contains_key(&node_id) {
            return Err(wrong(
                "peers",
                format!("this node, {node_id}, is missing; add it, or set --node-id"),
            ));
        }
        Ok(Self { addresses })
    }

    /// Whether there are, or may be, other nodes.
    #[must_use]
    pub(crate) fn is_cluster(&self) -> bool {
        !self.addresses.is_empty()
    }

    /// Address at which other nodes reach this one; empty without a cluster.
    #[must_use]
    pub(crate) fn own_address(&self, node_id: NodeId) -> String {
        self.addresses.get(&node_id).cloned().unwrap_or_default()
    }

    /// Whether every address is a loopback address. A development CA is enough then.
    #[must_use]
    pub(crate) fn all_loopback(&self) -> bool {
        self.addresses.values().all(|address| {
            address
                .to_socket_addrs()
                .is_ok_and(|mut all| all.all(|a| a.ip().is_loopback()))
        })
    }
}

/// This node's member of the metadata quorum, as other nodes reach it on the first shard. The
/// coordinator implements it.
pub trait QuorumMember {
    /// The metadata as applied here.
    fn image(&self) -> Image;

    /// Waits until this member has applied everything that was committed before the call. False if
    /// the quorum has no leader, or does not answer in time.
    fn catch_up(&self) -> BoxedLocal<bool>;

    /// Takes a message of another member.
    ///
    /// # Errors
    /// The message is invalid; the connection to its sender should be closed.
    fn receive(&self, from: NodeId, message: &[u8]) -> Result<(), QuorumError>;

    /// Answers a node with a new data folder, and admits it to the cluster unless there is a reason
    /// against it.
    fn admit(&self, hello: Hello) -> BoxedLocal<Introduction>;
}

/// Connections of a shard to other nodes, and what it knows of them.
pub struct Peers {
    /// Storage, clock, settings and view.
    pub context: Rc<Context>,
    /// Replicas of this shard.
    pub replication: Rc<Replication>,
    /// The nodes that the cluster begins with.
    pub members: Members,
    /// This shard's port for other nodes; `None` for a node alone.
    pub endpoint: RefCell<Option<Rc<Endpoint>>>,
    /// Addresses of other nodes.
    pub contacts: RefCell<Contacts>,
    /// Last registration of each broker that this node's metadata log had at its start: the
    /// metadata lacks the last records until there is a quorum.
    pub stored_registrations: RefCell<BTreeMap<NodeId, Registration>>,
    /// This node has no cluster yet, and is looking for one.
    arriving: Cell<bool>,
    /// A node of a cluster that has called this one meanwhile, with the id of that cluster.
    called_by: RefCell<Option<(NodeId, String)>>,
    /// Limits log lines about handshakes without a valid certificate.
    refused_handshakes: LogRateLimiter,
    /// On the first shard, once it is a member.
    quorum: RefCell<Option<Rc<dyn QuorumMember>>>,
}

impl Peers {
    /// A shard without connections.
    #[must_use]
    pub fn new(replication: Rc<Replication>, members: Members) -> Rc<Self> {
        let peers = Rc::new(Self {
            context: Rc::clone(&replication.context),
            replication,
            contacts: RefCell::new(Contacts::new(members.addresses.clone())),
            members,
            endpoint: RefCell::default(),
            stored_registrations: RefCell::default(),
            arriving: Cell::new(false),
            called_by: RefCell::default(),
            refused_handshakes: LogRateLimiter::default(),
            quorum: RefCell::default(),
        });
        peers.replication.connect_by(Rc::clone(&peers));
        peers
    }

    /// Notes that this node has become a member of the metadata quorum.
    pub fn joined(&self, member: Rc<dyn QuorumMember>) {
        self.quorum.replace(Some(member));
    }

    fn quorum(&self) -> Option<Rc<dyn QuorumMember>> {
        self.quorum.borrow().clone()
    }

    /// The latest metadata that this shard can know: on the first shard the quorum's, which other
    /// shards get later.
    #[must_use]
    pub(crate) fn known_image(&self) -> Image {
        match self.quorum() {
            Some(quorum) => quorum.image(),
            None => self.context.view().image.clone(),
        }
    }

    /// The cluster's id: from the metadata, else from the data folder; empty for a new folder.
    #[must_use]
    pub(crate) fn cluster_id(&self) -> String {
        let agreed = self.known_image().cluster_id;
        if !agreed.is_empty() {
            return agreed;
        }
        if self.context.shared.folder_is_new {
            return String::new();
        }
        self.context.shared.own_cluster_id.clone()
    }
}

#[cfg(test)]
mod tests {
    use millrace_settings::Sources;

    use super::*;

    fn parse(listen: &str, peers: &str) -> Result<Members, ClusterConfigError> {
        let mut sources = Sources::default();
        sources.set("--set", "cluster.listen", listen).expect("any text");
        sources.set("--set", "peers", peers).expect("any text");
        Members::parse(&sources.finish().expect("valid").broker(|_| None), NodeId(2))
    }

    #[test]
    fn members_are_named_with_their_addresses() {
        assert!(!parse("", "").expect("a node alone").is_cluster());
        let members = parse("127.0.0.1:2", "1@127.0.0.1:1, 2@localhost:2").expect("sound");
        assert_eq!(members.addresses.len(), 2);
        assert!(members.all_loopback());
        assert!(!parse("0.0.0.0:2", "2@10.1.2.3:2").expect("sound").all_loopback());
        for (listen, peers) in [
            ("", "2@h:1"),
            ("h:1", "h:1"),
            ("h:1", "2@h"),
            ("h:1", "2@h:x"),
            ("h:1", "2@h:0"),
            ("h:1", "2@:1"),
            ("h:1", "2@::1:1"),
            (":1", "2@h:1"),
            ("h:0", "2@h:1"),
            ("::1:1", "2@h:1"),
            ("h:1", "-2@h:1"),
            ("h:1", "1@h:1"),
            ("h:1", "2@h:1,2@h:2"),
        ] {
            assert!(parse(listen, peers).is_err(), "{listen} {peers}");
        }
    }
}
