//! A broker's process on a simulated machine. `src/broker/server/assemble.rs` starts and stops its shards, and
//! this file stands in for the sockets and for the data folder's own files.

use std::{
    cell::Cell,
    path::PathBuf,
    rc::Rc,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use millrace_broker::{
    data_dir::power_loss::PowerLoss,
    hangups::Hangups,
    kafka::{
        auth::security::{self, Security},
        limits::connection_counts::ConnectionCounts,
        service::{Clients, Service, endpoints::Endpoints, share_sessions::ShareSessions},
    },
    node::{admission, join::JoinError, member, quorum, registration::RegisterError},
    server::{
        ServeError,
        assemble::{self, Startup, Transport},
    },
    shard::{context::Shared, disk_health::DiskHealth, pools::Pools},
};
use millrace_cluster::{
    group::GroupMemory,
    metadata::{self, ClientListener, Image, NodeId, Registration},
    peer::{Hello, Introduction, StreamKind, VERSIONS},
    raft,
};
use millrace_engine::{
    ShardId, device::JournalPlace, disk::sim::SimHost, host::Host, log::LogState, shard::ShardConfig,
};
use millrace_settings::StaticSettings;
use uuid::Uuid;

use crate::{
    cluster::{Cluster, Life, Member},
    network::Simulated,
    peers::{Peers, Ports},
    plan::{self, DATA, Plan},
};

/// The host and the port that clients are told for node 0. The other nodes have the next ports.
pub(crate) const HOST: &str = "simulated";
pub(crate) const FIRST_PORT: usize = 9_000;
const LISTENER: &str = "PLAINTEXT";

/// What a real data folder has in files of its own, which no fault damages.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Folder {
    directory: Uuid,
    /// `None` until the folder belongs to the cluster.
    generation: Option<u32>,
    /// A broker has registered with this folder, and has not stopped in order.
    is_unclean: bool,
    /// The machine has lost power while the folder was unclean, and no broker has registered since.
    has_lost_power: bool,
}

impl Folder {
    /// Whether the cluster has admitted another folder of the node after this one.
    pub(crate) fn is_superseded(self, member: &metadata::Member) -> bool {
        member.directory != self.directory.into_bytes() && self.generation.is_some_and(|own| own < member.generation)
    }

    /// An empty folder. Those of the founders have the ids of their nodes.
    pub(crate) fn new(id: u128) -> Self {
        Self {
            directory: Uuid::from_u128(id),
            generation: None,
            is_unclean: false,
            has_lost_power: false,
        }
    }

    pub(crate) fn is_new(self) -> bool {
        self.generation.is_none()
    }

    pub(crate) fn after_power_cut(self) -> Self {
        Self {
            has_lost_power: self.is_unclean,
            ..self
        }
    }
}

fn endpoints(node: usize) -> Endpoints {
    Endpoints::one(LISTENER, NodeId(node as i32), HOST.into(), (FIRST_PORT + node) as u16)
}

pub(crate) fn shared(node: usize, plan: &Plan, folder: Folder) -> Shared {
    let shards = plan.shards;
    let static_settings = match plan.racks.get(node) {
        Some(rack) => plan.clone().set("broker.rack", rack).settings(),
        None => plan.settings(),
    };
    Shared {
        client_listeners: vec![ClientListener {
            name: LISTENER.into(),
            addresses: endpoints(node).addresses(),
        }],
        pools: Pools::new(shards, static_settings.broker(|_| None).memory.0),
        disk_health: DiskHealth::default(),
        static_settings,
        own_cluster_id: plan.cluster_id.into(),
        folder_is_new: folder.is_new(),
        node_id: NodeId(node as i32),
        directory_id: folder.directory,
        registered_start: AtomicU64::new(u64::MAX),
        undo_is_due: Arc::default(),
        data_dir: PathBuf::from(DATA),
        shards,
        is_ready: AtomicBool::new(false),
        stop_wanted: AtomicBool::new(false),
        stopping: AtomicBool::new(false),
        is_offline: (0..shards).map(|_| AtomicBool::new(false)).collect(),
    }
}

fn clients(static_settings: &StaticSettings) -> Clients {
    // No simulated connection has a socket for this thread to watch.
    static HANGUPS: LazyLock<Arc<Hangups>> = LazyLock::new(|| Hangups::start().expect("a thread"));
    let settings = static_settings.broker(|_| None);
    let by_ip = security::connections_by_ip(&settings).expect("valid settings");
    Clients {
        connections: ConnectionCounts::new(settings.max_connections, by_ip),
        hangups: Arc::clone(&HANGUPS),
        authorizer: security::authorizer(&settings).expect("valid settings"),
        listeners: vec![Security::load(&settings).expect("no file is needed")],
        open_at: Vec::new(),
        share_sessions: ShareSessions::new(1 << 20),
        users: Default::default(),
        throttled: Default::default(),
    }
}

fn is_on_time(host: &SimHost) -> bool {
    u128::try_from(host.now_ms()) == Ok(host.uptime().as_millis())
}

/// Runs a broker until it stops by itself or is told to. Its [`Life`] then says how it has ended.
pub(crate) async fn run(cluster: Rc<Cluster>, node: usize, host: SimHost, folder: Rc<Cell<Folder>>, plan: Plan) {
    let clock_faults = || cluster.plan.tally.borrow().get("wrong clocks");
    let (plan, had_right_clock, faults_before) = (&plan, is_on_time(&host), clock_faults());
    let storage = ShardConfig {
        unwritten: plan::storage(plan.shards).unwritten,
        ..plan.storage.clone()
    };
    let shared = shared(node, plan, folder.get());
    let clients = clients(&shared.static_settings);
    let (place, is_unclean) = (JournalPlace::SameFileSystem, folder.get().is_unclean);
    let (setup, first, others) = assemble::shards(shared, clients, storage, place, plan.buffers, is_unclean);
    let (ports, (ended, ends)) = (Ports(Rc::clone(&cluster)), flume::unbounded());
    for shard in others {
        let (on, ports, ended) = (host.for_shard(), ports.clone(), ended.clone());
        host.spawn(async move { _ = ended.send(shard.run(on, &ports).await) });
    }
    let mut steps = Steps {
        ports: ports.clone(),
        node,
        folder: Rc::clone(&folder),
    };
    let on = host.clone();
    host.spawn(async move { _ = ended.send(first.run(on, &ports, &mut steps).await) });
    let mut failure = None;
    while let Ok(end) = ends.recv_async().await {
        match end {
            // The shard that has failed first says why.
            Ok(()) | Err(ServeError::Other) => {}
            Err(error) => {
                failure = Some(error);
                break;
            }
        }
    }
    let has_right_clock = had_right_clock && is_on_time(&host) && clock_faults() == faults_before;
    match &failure {
        Some(error @ ServeError::Join(JoinError::Refused(_))) if has_right_clock => {
            cluster.violate(format!("node {node}: {error}"));
        }
        Some(error) => tracing::info!(node, %error, "exits"),
        None if setup.has_unchecked_logs() || folder.get().has_lost_power => {}
        None => folder.update(|folder| Folder {
            is_unclean: false,
            ..folder
        }),
    }
    cluster.set_life(node, Life::Exited(failure.map(Rc::new)));
}

/// Tells a broker to stop, as SIGTERM does.
pub(crate) fn terminate(member: &Member) {
    member.context.shared.stop_wanted.store(true, Ordering::Release);
    member.router.notify_all(|node| node.context.stop.wake_all());
}

struct Steps {
    ports: Ports,
    node: usize,
    folder: Rc<Cell<Folder>>,
}

impl Steps {
    fn cluster_id(&self) -> &'static str {
        self.ports.0.plan.cluster_id
    }

    fn set_generation(&self, generation: u32) {
        let generation = Some(generation);
        self.folder.update(|folder| Folder { generation, ..folder });
    }

    /// The first record of every founder's metadata log.
    fn founding(&self) -> Vec<u8> {
        let member = |node: usize| metadata::Member {
            node: NodeId(node as i32),
            directory: Uuid::from_u128(node as u128).into_bytes(),
            generation: 0,
            address: Peers::address(node),
            voter: true,
        };
        let records = self.ports.0.plan.founding.clone();
        raft::found(
            self.cluster_id(),
            (0..self.ports.0.plan.founders()).map(member).collect(),
            self.ports.0.plan.level,
            records,
        )
    }

    /// Asks the other nodes to make this one a new member of the quorum, and returns its generation. A node
    /// that keeps its data folder names its cluster.
    async fn ask_for_admission(&self, member: &Member, cluster_id: &str) -> u32 {
        let (cluster, folder) = (&self.ports.0, self.folder.get());
        for other in cluster.nodes().filter(|other| *other != self.node).cycle() {
            member.context.sleep(Duration::from_millis(50)).await;
            let Some(peer) = cluster
                .member(other)
                .filter(|_| cluster.network.is_open(self.node, other))
            else {
                continue;
            };
            let hello = Hello {
                versions: VERSIONS,
                kind: StreamKind::Introduce,
                cluster_id: cluster_id.into(),
                node: NodeId(self.node as i32),
                directory: folder.directory.into_bytes(),
                start: member.context.start,
                address: Peers::address(self.node),
                to_node: NodeId(other as i32),
                to_shard: ShardId::FIRST,
            };
            let (respond, response) = flume::bounded(1);
            // The new process has the old one's address, so the old one is gone.
            let host = peer.context.host.clone();
            host.spawn(async move { _ = respond.send(admission::admit_on(&peer, &hello, async |_| true).await) });
            if let Ok(Introduction::Member { generation, .. }) = response.recv_async().await
                && Some(generation) > folder.generation
            {
                return generation;
            }
        }
        unreachable!("the nodes are asked in a cycle")
    }
}

impl Startup<Simulated> for Steps {
    fn note_recovery(&mut self, _start: u64, _dropped_write: bool) {}

    async fn join(&mut self, node: &Member, metadata: Option<LogState>) -> Result<bool, ServeError> {
        let (engine, folder) = (&node.context.engine, self.folder.get());
        let (mut stored, damage) = quorum::read_log(engine, metadata).await.map_err(JoinError::from)?;
        self.ports.listen(&node.peers)?;
        let is_founder = folder.directory.as_u128() < self.ports.0.plan.founders() as u128;
        match folder.generation {
            Some(_) if damage.is_some() => {
                self.set_generation(self.ask_for_admission(node, self.cluster_id()).await);
                quorum::clear_log(engine).await.map_err(JoinError::from)?;
                self.ports.0.count("metadata logs replaced");
                stored.clear();
            }
            Some(_) => {}
            None if is_founder => {
                if stored.is_empty() {
                    stored = quorum::begin_log(engine, self.founding())
                        .await
                        .map_err(JoinError::from)?;
                }
                self.set_generation(0);
            }
            None => self.set_generation(self.ask_for_admission(node, "").await),
        }
        let groups_memory = GroupMemory {
            members: 1 << 20,
            offsets: 1 << 20,
        };
        let generation = self.folder.get().generation.expect("the folder has joined");
        member::start(node, &stored, generation, groups_memory).map_err(JoinError::from)?;
        self.ports.0.set_life(self.node, Life::Joining(Rc::clone(node)));
        Ok(true)
    }

    async fn register(&mut self, node: &Member) -> Result<Option<Registration>, ServeError> {
        let folder = self.folder.get();
        let power_loss = folder.has_lost_power.then_some(PowerLoss { was_unflushed: false });
        let clients = endpoints(self.node).addresses();
        // The simulated network needs no addresses, but their number is that of the shards.
        let peers = vec![clients[0].clone(); node.context.shared.shards];
        let registered = match member::register(node, clients, peers, power_loss).await {
            Ok(registered) => registered,
            Err(RegisterError::Metadata(error)) => return Err(JoinError::from(error).into()),
            Err(refused) => return Err(JoinError::Refused(refused.to_string()).into()),
        };
        if registered.is_some() {
            self.folder.set(Folder {
                is_unclean: true,
                has_lost_power: false,
                ..folder
            });
        }
        Ok(registered)
    }

    fn check_cluster(&mut self, image: &Image) -> Result<(), ServeError> {
        assert_eq!(image.cluster_id, self.cluster_id());
        Ok(())
    }

    async fn accept(&mut self, service: &Rc<Service<Simulated>>, _replayed: u64) -> Result<(), ServeError> {
        let node = self.node;
        let accept = move |service: Rc<Service<Simulated>>| async move {
            service.endpoints.replace(vec![Arc::new(endpoints(node))]);
            service.node.peers.cluster().add_service(node, &service);
        };
        let accepting = service.router.broadcast(service, accept);
        accepting.await.map_err(|_| ServeError::Other)?;
        self.ports.0.set_life(node, Life::Serving(Rc::clone(&service.node)));
        Ok(())
    }
}
