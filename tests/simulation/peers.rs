//! How a simulated node reaches the others, and notices that their processes end.

use std::{
    io,
    path::PathBuf,
    rc::{Rc, Weak},
    sync::Arc,
    task::{Wake, Waker},
    time::Duration,
};

use futures_lite::future::BoxedLocal;
use millrace_broker::{
    node::{
        Node,
        quorum::QuorumLink,
        services::{NodePlatform, Surroundings},
        suspicion,
    },
    peers::Members,
    replication::{
        calls, following, high_watermark_checkpoints, leading,
        services::{Connector, ReceiveFrames, Stream},
    },
    server::{ServeError, assemble::Transport},
    tiering::store::ObjectStore,
};
use millrace_client::{
    Config, Error,
    network::{Machine, Network},
};
use millrace_cluster::metadata::{NodeId, Registration};
use millrace_engine::{ShardId, disk::sim::SimHost, host::Host};
use millrace_net::quic::LinkError;

use super::{
    cluster::{Cluster, Life},
    network::{Ends, Simulated},
    node::Broker,
    real_clients::sockets::Driven,
};

/// Time that a connection attempt takes.
const HANDSHAKE: Duration = Duration::from_millis(2);
/// Time in which a node notices that a liveness connection has ended or can be made.
const LOOK: Duration = Duration::from_millis(10);

/// Opens streams for one node.
#[derive(Clone)]
struct Dialer {
    cluster: Weak<Cluster>,
    from: usize,
    host: SimHost,
}

impl Dialer {
    fn cluster(&self) -> Rc<Cluster> {
        self.cluster.upgrade().expect("it outlives its processes")
    }

    /// Connects, and has the other node run `serve` with its ends of the stream.
    async fn open<F: Future<Output = ()> + 'static>(
        &self,
        (to, shard): (NodeId, ShardId),
        serve: impl FnOnce(Broker, NodeId, Ends) -> F,
    ) -> Result<Stream<Simulated>, LinkError> {
        self.host.sleep(HANDSHAKE).await;
        let (cluster, to) = (self.cluster(), to.0 as usize);
        if !cluster.look_up(self.from, to) {
            return Err(LinkError::Lost("its name is not found".into()));
        }
        let peer = cluster
            .port(to, shard)
            .ok_or_else(|| LinkError::Lost("nobody answers".into()))?;
        let (connection, (tx, rx), theirs) = cluster.network.connect(self.from, to)?;
        (peer.context.host.clone()).spawn(serve(peer, NodeId(self.from as i32), theirs));
        Ok(Stream { connection, tx, rx })
    }

    /// What can be seen of another machine from here.
    fn life(&self, of: NodeId) -> Life {
        let (cluster, of) = (self.cluster(), of.0 as usize);
        match cluster.look_up(self.from, of) && cluster.network.is_open(self.from, of) {
            true => cluster.life(of),
            false => Life::Off,
        }
    }
}

impl Connector<Simulated> for Dialer {
    fn open(&self, follower: NodeId, shard: ShardId) -> BoxedLocal<Result<Stream<Simulated>, LinkError>> {
        self.cluster().follower_dials.update(|count| count + 1);
        if shard == ShardId::FIRST {
            self.cluster().first_shard_dials.update(|count| count + 1);
        }
        if self.cluster().blocked_leader.get() == Some(self.from) {
            return Box::pin(async { Err(LinkError::Lost("the port is blocked".into())) });
        }
        let dialer = self.clone();
        let serve = |peer: Broker, from, (tx, rx): Ends| async move {
            // Why it ended is the leader's to tell.
            let _ = following::serve(&peer, from, tx, rx).await;
        };
        Box::pin(async move { dialer.open((follower, shard), serve).await })
    }

    fn open_calls(&self, node: NodeId, shard: ShardId) -> BoxedLocal<Result<Stream<Simulated>, LinkError>> {
        let (dialer, faults) = (self.clone(), Rc::clone(&self.cluster().call_faults));
        Box::pin(async move {
            let serve = |peer: Broker, _, ends| {
                let (tx, rx) = faults.watch_callee(node.0 as usize, ends);
                async move { drop(calls::serve_stream(&peer, tx, rx).await) }
            };
            let stream = dialer.open((node, shard), serve).await?;
            let (tx, rx) = faults.watch_caller((node.0 as usize, shard), (stream.tx, stream.rx));
            Ok(Stream { tx, rx, ..stream })
        })
    }
}

pub(crate) struct Peers {
    broker: Broker,
    members: Members,
    dialer: Dialer,
}

impl Peers {
    fn new(cluster: &Rc<Cluster>, broker: &Broker) -> Rc<Self> {
        let dialer = Dialer {
            cluster: Rc::downgrade(cluster),
            from: broker.context.shared.node_id.0 as usize,
            host: broker.context.host.clone(),
        };
        broker.connect_by(dialer.clone());
        let addresses = cluster
            .nodes()
            .map(|node| (NodeId(node as i32), Self::address(node)))
            .collect();
        Rc::new(Self {
            broker: Rc::clone(broker),
            members: Members { addresses },
            dialer,
        })
    }

    pub(crate) fn cluster(&self) -> Rc<Cluster> {
        self.dialer.cluster()
    }

    pub(crate) fn address(node: usize) -> String {
        format!("node-{node}:9192")
    }
}

/// The ports of a process for other nodes.
#[derive(Clone)]
pub(crate) struct Ports(pub(crate) Rc<Cluster>);

impl Transport<Simulated> for Ports {
    fn peers(&self, broker: Broker) -> Rc<Peers> {
        Peers::new(&self.0, &broker)
    }

    fn listen(&self, peers: &Rc<Peers>) -> Result<(), ServeError> {
        let (broker, host) = (&peers.broker, &peers.dialer.host);
        self.0.add_port(broker);
        host.spawn(leading::run(Rc::clone(broker)));
        host.spawn_background(high_watermark_checkpoints::run(Rc::clone(broker)));
        Ok(())
    }

    /// Connections end with the process.
    async fn close(&self, _: &Peers) {}
}

/// Keeps a client of another cluster running. That takes a step every millisecond, so it needs no wake-up.
struct Running;

#[expect(clippy::manual_noop_waker, reason = "the client stops when its waker is dropped")]
impl Wake for Running {
    fn wake(self: Arc<Self>) {}
}

impl NodePlatform for Simulated {
    type Peers = Peers;
}

impl Surroundings<Simulated> for Peers {
    fn replication(&self) -> &Broker {
        &self.broker
    }

    fn members(&self) -> &Members {
        &self.members
    }

    fn contacts(&self) -> Vec<NodeId> {
        self.members.addresses.keys().copied().collect()
    }

    async fn open_quorum_stream(self: &Rc<Self>, to: NodeId) -> Result<Stream<Simulated>, LinkError> {
        let cluster = self.dialer.cluster.clone();
        let receive = |from, (tx, mut rx): Ends| async move {
            let _keeps_it_open = tx;
            let Some(peer) = cluster.upgrade().and_then(|cluster| cluster.member(to.0 as usize)) else {
                return;
            };
            while let Ok(Some(frame)) = rx.next().await {
                if let Err(error) = peer.coordinator().controller.quorum.receive(from, &frame)
                    && let Some(cluster) = cluster.upgrade()
                {
                    cluster.violate(format!("node {to} refuses a message of node {from}: {error}"));
                }
            }
        };
        let serve = |peer: Broker, from, ends| {
            peer.context.host.spawn_urgent(receive(from, ends));
            async {}
        };
        self.dialer.open((to, ShardId::FIRST), serve).await
    }

    /// A machine that loses power, or is cut off, closes nothing.
    async fn watch(node: Rc<Node<Simulated>>, peer: NodeId, link: Rc<QuorumLink>) {
        let mut is_connected = false;
        while !link.has_ended() {
            node.context.sleep(LOOK).await;
            match node.peers.dialer.life(peer) {
                Life::Joining(_) | Life::Serving(_) if !is_connected => {
                    is_connected = true;
                    suspicion::trust(&node, peer).await;
                }
                Life::NoProcess if is_connected => {
                    is_connected = false;
                    suspicion::suspect(&node, peer).await;
                }
                _ => {}
            }
        }
    }

    fn begin_registration(&self, _: &Registration) -> io::Result<Option<Vec<[u8; 16]>>> {
        // A simulated folder is never a copy from before its last registration.
        Ok(None)
    }

    fn object_store(&self) -> Option<Rc<dyn ObjectStore>> {
        let (cluster, Dialer { from, host, .. }) = (self.cluster(), &self.dialer);
        cluster.plan.has_store.then(|| cluster.bucket.access(*from, host))
    }

    async fn run_client<M: Machine>(
        &self,
        config: Config,
        _file: Option<PathBuf>,
        build: impl FnOnce(Network) -> M + Send + 'static,
    ) -> Result<Waker, Error> {
        let around = self
            .cluster()
            .remote
            .borrow()
            .upgrade()
            .expect("there is another cluster");
        let mut client = Driven::new(&around, build(around.network_with(config)));
        let (host, running) = (self.dialer.host.clone(), Arc::new(Running));
        let wanted = Arc::downgrade(&running);
        self.dialer.host.spawn(async move {
            while wanted.strong_count() > 0 {
                client.step();
                host.sleep(Duration::from_millis(1)).await;
            }
        });
        Ok(running.into())
    }
}
