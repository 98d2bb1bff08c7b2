//! What a node's shards do from start to stop, on any platform. The first shard recovers the logs
//! and joins the cluster before the others open their storage.
//!
//! Brokers run this with the [`Transport`] and [`Startup`] of `linux.rs`, and `tests/simulation`
//! with models.

use std::{
    collections::HashMap,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use millrace_cluster::metadata::{Delta, Image, Registration};
use millrace_engine::{
    PartitionKey, PartitionMap, ShardId, StorageError,
    device::{Device, JournalPlace},
    host::Host,
    log::LogState,
    recovery::{self, high_watermark_checkpoint::HighWatermarkCheckpoint},
    shard::{Shard, ShardConfig},
};

use super::error::ServeError;
use crate::{
    compaction,
    kafka::{
        common::{dead_letters, lag},
        service::{Buffers, Clients, Service, idle, probe},
    },
    logging,
    mirror::{self, Mirrors},
    node::{
        Node, brokers, clock,
        join::JoinError,
        member,
        services::{NodePlatform, Surroundings},
        slow_disk,
    },
    registry_topic,
    replication::{Replication, default_retention, high_watermark_checkpoints},
    router::{self, Job, Router},
    scrubber,
    shard::{
        context::{Context, Shared},
        topics::METADATA_KEY,
        view::View,
    },
    tiering,
};

/// Time that a stop waits for requests in flight.
const DRAIN: Duration = Duration::from_secs(10);

/// How each shard connects to other nodes.
pub trait Transport<P: NodePlatform> {
    /// The shard's connections, without a port yet.
    fn peers(&self, replication: Rc<Replication<P>>) -> Rc<P::Peers>;

    /// Lets other nodes connect to a shard other than the first, and starts its replication.
    ///
    /// # Errors
    /// The shard's port cannot be used.
    fn listen(&self, peers: &Rc<P::Peers>) -> Result<(), ServeError>;

    /// Tells other nodes that the shard stops, instead of leaving them to a timeout.
    fn close(&self, peers: &P::Peers) -> impl Future<Output = ()>;
}

/// The steps of the first shard that use sockets or the data folder's own files, in their order.
pub trait Startup<P: NodePlatform> {
    /// Notes the number of this start, and whether its recovery dropped a write.
    fn note_recovery(&mut self, start: u64, dropped_write: bool);

    /// Makes the node a member of the metadata quorum. `metadata` is the recovered metadata log.
    /// False if the node is told to stop first.
    ///
    /// # Errors
    /// The metadata log has failed, or the cluster refuses the node.
    fn join(
        &mut self,
        node: &Rc<Node<P>>,
        metadata: Option<LogState>,
    ) -> impl Future<Output = Result<bool, ServeError>>;

    /// Registers the node as a broker. `None` if the node is told to stop first.
    ///
    /// # Errors
    /// The cluster refuses the broker.
    fn register(&mut self, node: &Rc<Node<P>>) -> impl Future<Output = Result<Option<Registration>, ServeError>>;

    /// Checks the cluster's metadata, before any log is removed or opened.
    ///
    /// # Errors
    /// The data folder belongs to another cluster.
    fn check_cluster(&mut self, image: &Image) -> Result<(), ServeError>;

    /// Accepts clients on all shards. `replayed` counts the batches that recovery took from
    /// journals.
    ///
    /// # Errors
    /// A socket cannot be used, or a shard has stopped.
    fn accept(&mut self, service: &Rc<Service<P>>, replayed: u64) -> impl Future<Output = Result<(), ServeError>>;
}

/// What all shards of a node start with.
pub struct Setup<P: NodePlatform> {
    pub(super) shared: Arc<Shared>,
    pub(super) clients: Arc<Clients>,
    pub(super) nodes: Router<Node<P>>,
    pub(super) services: Router<Service<P>>,
    mirrors: Router<Mirrors<P>>,
    urgent: Router<Node<P>>,
    /// Each shard replaces `shard` and `incarnation`.
    storage: ShardConfig,
    device: Device,
    buffers: Buffers,
    /// The recovered logs may lack records, and must be compared with other replicas'.
    was_unclean: bool,
    /// A shard has stopped before that comparison.
    has_unchecked_logs: AtomicBool,
}

/// A shard that has yet to run.
pub struct NewShard<P: NodePlatform> {
    setup: Arc<Setup<P>>,
    number: usize,
    node_mailbox: flume::Receiver<Job<Node<P>>>,
    service_mailbox: flume::Receiver<Job<Service<P>>>,
    mirror_mailbox: flume::Receiver<Job<Mirrors<P>>>,
    urgent_mailbox: flume::Receiver<Job<Node<P>>>,
}

/// Shard 0, before it runs.
pub struct FirstShard<P: NodePlatform> {
    shard: NewShard<P>,
    /// Starts shard 1 and the following ones.
    handovers: Vec<flume::Sender<Handover>>,
    /// Each of them sends once when it has opened its storage.
    ready: flume::Receiver<()>,
}

/// Any other shard, before it runs.
pub struct OtherShard<P: NodePlatform> {
    shard: NewShard<P>,
    handover: flume::Receiver<Handover>,
    ready: flume::Sender<()>,
}

/// What the first shard gives another one after recovery.
struct Handover {
    start: u64,
    logs: HashMap<PartitionKey, LogState>,
    high_watermarks: PartitionMap<HighWatermarkCheckpoint>,
    view: Arc<View>,
    /// A moment, and its time in ms since 1970 by the clock that the quorum has confirmed.
    time: (Instant, i64),
}

/// Prepares the shards of a node. `was_unclean` says that the last process did not stop in order.
#[must_use]
pub fn shards<P: NodePlatform>(
    shared: Shared,
    clients: Clients,
    storage: ShardConfig,
    journal_place: JournalPlace,
    buffers: Buffers,
    was_unclean: bool,
) -> (Arc<Setup<P>>, FirstShard<P>, Vec<OtherShard<P>>) {
    let (nodes, node_mailboxes) = Router::new(shared.shards);
    let (services, service_mailboxes) = Router::new(shared.shards);
    let (mirrors, mirror_mailboxes) = Router::new(shared.shards);
    let (urgent, urgent_mailboxes) = Router::new(shared.shards);
    let setup = Arc::new(Setup {
        device: Device::new(shared.shards, journal_place),
        shared: Arc::new(shared),
        clients: Arc::new(clients),
        nodes,
        services,
        mirrors,
        urgent,
        storage,
        buffers,
        was_unclean,
        has_unchecked_logs: AtomicBool::new(false),
    });
    let mut shards = (0..setup.shared.shards).map(|number| NewShard {
        setup: Arc::clone(&setup),
        number,
        node_mailbox: node_mailboxes[number].clone(),
        service_mailbox: service_mailboxes[number].clone(),
        mirror_mailbox: mirror_mailboxes[number].clone(),
        urgent_mailbox: urgent_mailboxes[number].clone(),
    });
    let shard = shards.next().expect("a node has a shard");
    let (is_ready, ready) = flume::unbounded();
    let other = |shard| {
        let ((sender, handover), ready) = (flume::bounded(1), is_ready.clone());
        (sender, OtherShard { shard, handover, ready })
    };
    let (handovers, others) = shards.map(other).unzip();
    let first = FirstShard {
        shard,
        handovers,
        ready,
    };
    (setup, first, others)
}

impl<P: NodePlatform> Setup<P> {
    /// Whether the next start must compare its logs with other replicas, because this process did
    /// not finish the comparison. Call it after all shards have stopped.
    #[must_use]
    pub fn has_unchecked_logs(&self) -> bool {
        self.has_unchecked_logs.load(Ordering::Acquire)
    }

    fn storage(&self, shard: usize, start: u64) -> ShardConfig {
        ShardConfig {
            shard: ShardId(shard as u32),
            incarnation: start,
            ..self.storage.clone()
        }
    }
}

impl<P: NodePlatform> FirstShard<P> {
    /// Runs until the node stops.
    ///
    /// # Errors
    /// Why the node did not start, or did not stop in order.
    pub async fn run(
        self,
        host: P::Host,
        transport: &impl Transport<P>,
        startup: &mut impl Startup<P>,
    ) -> Result<(), ServeError> {
        let setup = Arc::clone(&self.shard.setup);
        if !setup.shared.folder_is_new {
            recovery::check_served(&host, &setup.storage(0, 0))?;
        }
        let explain = |error| with_remedy(error, &setup.storage(0, 0));
        recovery::check_journals(&host, &setup.storage(0, 0))
            .await
            .map_err(explain)?;
        let recovered = recovery::recover(&host, &setup.storage(0, 0), setup.shared.shards as u32)
            .await
            .map_err(explain)?;
        for (path, position) in &recovered.torn {
            tracing::warn!(
                file = %path.display(), position,
                "dropped the last write before the crash, which is incomplete or damaged. If the crash tore it, it was \
                 never acknowledged. If the disk damaged it, acknowledged records are lost unless another replica has them"
            );
        }
        let start = recovered.incarnation;
        startup.note_recovery(start, !recovered.torn.is_empty());
        let service = self.shard.open(host, transport, start).await?;
        let (context, node) = (&service.context, &service.node);
        let high_watermarks = high_watermark_checkpoints::find(&service.replication).await?;
        high_watermark_checkpoints::remember(&service.replication, high_watermarks.clone());

        let mut logs: HashMap<_, _> = recovered.partitions.into_iter().map(|log| (log.key, log)).collect();
        let metadata = logs.remove(&METADATA_KEY);
        let registration = match startup.join(node, metadata.clone()).await? {
            true => startup.register(node).await?,
            false => None,
        };
        let Some(registration) = registration else {
            return wait_and_stop(&setup, &service, transport).await;
        };
        node.coordinator().controller.remember(recovered.homes);
        let (view, _) = node.coordinator().controller.next_view(&context.shared);
        startup.check_cluster(&view.image)?;
        clock::watch_alone(node);
        node.coordinator().controller.keep_promises(node, &view.image).await;

        let storage = setup.storage(0, start);
        let mut by_shard: Vec<_> = (0..setup.shared.shards).map(|_| HashMap::new()).collect();
        let assigned = context.keep_assigned(&storage, &view, logs, metadata.as_ref(), &high_watermarks);
        for log in assigned.await? {
            by_shard[view.placement[&log.key].index()].insert(log.key, log);
        }
        let own_logs = by_shard.remove(0);
        for (sender, logs) in self.handovers.iter().zip(by_shard) {
            let handover = Handover {
                start,
                logs,
                high_watermarks: high_watermarks.clone(),
                view: Arc::clone(&view),
                time: (context.now(), context.monotonic_ms()),
            };
            sender.send_async(handover).await.map_err(|_| ServeError::Other)?;
        }
        install(&service, Arc::clone(&view), own_logs).await;
        for _ in &self.handovers {
            self.ready.recv_async().await.map_err(|_| ServeError::Other)?;
        }

        compaction::start(&service.replication);
        start_erasure(&service.context);
        default_retention::start(&service.replication);
        scrubber::start(node);
        lag::serve(&service);
        member::coordinate(node, registration, &view);
        member::balance_cores(node);
        slow_disk::start(node);
        mirror::start(service.mirrors());
        tiering::start(service.tiering());
        startup.accept(&service, recovered.replayed).await?;
        wait_and_stop(&setup, &service, transport).await
    }
}

impl<P: NodePlatform> OtherShard<P> {
    /// Waits for the first shard's recovery, and runs until the node stops.
    ///
    /// # Errors
    /// Why the shard did not start, or did not stop in order.
    pub async fn run(self, host: P::Host, transport: &impl Transport<P>) -> Result<(), ServeError> {
        let setup = Arc::clone(&self.shard.setup);
        let Ok(handover) = self.handover.recv_async().await else {
            // The first shard has failed, or was told to stop while it waited for the cluster.
            let is_told = setup.shared.stop_wanted.load(Ordering::Acquire);
            return if is_told { Ok(()) } else { Err(ServeError::Other) };
        };
        let opening = self.shard.open(host, transport, handover.start);
        let service = opening.await?;
        let expected_ms = handover.time.1 + (service.context.now() - handover.time.0).as_millis() as i64;
        clock::check_not_set(&service.node, expected_ms).map_err(|error| JoinError::Refused(error.to_string()))?;
        high_watermark_checkpoints::remember(&service.replication, handover.high_watermarks);
        transport.listen(&service.node.peers)?;
        install(&service, handover.view, handover.logs).await;
        compaction::start(&service.replication);
        start_erasure(&service.context);
        default_retention::start(&service.replication);
        scrubber::start(&service.node);
        slow_disk::start(&service.node);
        mirror::start(service.mirrors());
        tiering::start(service.tiering());
        self.ready.send_async(()).await.map_err(|_| ServeError::Other)?;
        // The first shard notices that a shard has failed when all senders are gone.
        drop(self.ready);
        wait_and_stop(&setup, &service, transport).await
    }
}

impl<P: NodePlatform> NewShard<P> {
    /// Opens the shard's storage, and builds its layers from the lowest to the highest.
    async fn open(
        self,
        host: P::Host,
        transport: &impl Transport<P>,
        start: u64,
    ) -> Result<Rc<Service<P>>, StorageError> {
        let (setup, shard) = (self.setup, self.number);
        let engine = Shard::open(host.clone(), setup.storage(shard, start), setup.device.clone()).await?;
        let context = Context::new(shard, Arc::clone(&setup.shared), engine, host.clone(), start);
        let replication = Replication::new(context);
        replication.set_logs_trusted(!setup.was_unclean);
        if shard == 0 {
            configure_logging(&replication.context);
        }
        let node = Node::new(transport.peers(replication), setup.nodes.on(shard));
        node.urgent_router.get_or_init(|| setup.urgent.on(shard));
        if let Some(store) = node.peers.object_store() {
            node.replication.remote.connect(store);
        }
        let (router, clients) = (setup.services.on(shard), Arc::clone(&setup.clients));
        let service = Service::new(Rc::clone(&node), router, clients, setup.buffers);
        dead_letters::validate_with(&service);
        registry_topic::serve_calls(&service.replication);
        let mirrors = service.connect_mirrors(setup.mirrors.on(shard));

        let s = Rc::clone(&service);
        host.spawn(async move { s.context.engine.run_commits().await });
        let s = Rc::clone(&service);
        host.spawn(async move {
            s.context.engine.wait_offline().await;
            s.context.shared.is_offline[shard].store(true, Ordering::Relaxed);
        });
        host.spawn_urgent(router::run_inline(self.urgent_mailbox, Rc::clone(&node)));
        host.spawn(router::run(host.clone(), self.node_mailbox, node));
        host.spawn(router::run(host.clone(), self.service_mailbox, Rc::clone(&service)));
        host.spawn(router::run(host.clone(), self.mirror_mailbox, mirrors));
        let s = Rc::clone(&service);
        host.spawn_background(async move { s.context.engine.run_housekeeping().await });
        let s = Rc::clone(&service);
        host.spawn_background(async move { idle::watch(&s).await });
        let s = Rc::clone(&service);
        host.spawn(async move { probe::run(&s).await });
        Ok(service)
    }
}

/// Gives the log the levels and topic names of each new view.
fn configure_logging(context: &Rc<Context<impl Host>>) {
    let weak = Rc::downgrade(context);
    context.on_new_view(move |_, view| {
        if let Some(context) = weak.upgrade() {
            logging::set_levels(&context.settings().logging_level);
            logging::name_topics(&view.image);
        }
    });
}

/// Installs a shard's first view, with its recovered logs.
async fn install(service: &Service<impl NodePlatform>, view: Arc<View>, logs: HashMap<PartitionKey, LogState>) {
    let (context, replication) = (&service.context, &service.replication);
    context.install(view, &Delta::everything(), logs, replication).await;
    // Logs that are created from now on cannot have lost records.
    replication.set_logs_trusted(true);
}

/// The journals still have what the cleaner, retention and deletions have removed from the segments.
fn start_erasure<H: Host>(context: &Rc<Context<H>>) {
    let context = Rc::clone(context);
    context.host.clone().spawn_background(async move {
        let time_max = context.settings().erasure_max;
        context.engine.run_erasure(time_max, context.shared.shards).await;
    });
}

async fn wait_and_stop<P: NodePlatform>(
    setup: &Setup<P>,
    service: &Rc<Service<P>>,
    transport: &impl Transport<P>,
) -> Result<(), ServeError> {
    let context = &service.context;
    if context.shard == 0 {
        context.stop.wait(|| context.is_stop_wanted().then_some(())).await;
        if !context.is_stopping() {
            // Without a coordinator this node is in no quorum, and leads nothing.
            if service.node.is_coordinator() {
                brokers::resign(&service.node).await;
            }
            context.shared.stopping.store(true, Ordering::Release);
            service.router.notify_all(|service| service.context.stop.wake_all());
        }
    }
    context.stop.wait(|| context.is_stopping().then_some(())).await;
    let until = context.now() + DRAIN;
    while service.in_flight.get() > 0 && context.now() < until {
        context.sleep(Duration::from_millis(5)).await;
    }
    if let Some(cause) = context.engine.offline_cause() {
        return Err(StorageError::Offline { cause }.into());
    }
    transport.close(&service.node.peers).await;
    high_watermark_checkpoints::note(&service.replication).await;
    if service.replication.has_unchecked_logs() {
        setup.has_unchecked_logs.store(true, Ordering::Release);
    }
    context.engine.close().await?;
    if service.node.is_coordinator()
        && let Some(reason) = service.node.coordinator().controller.quorum.failed()
    {
        return Err(ServeError::Quorum(reason));
    }
    tracing::info!(shard = context.shard, "stopped");
    Ok(())
}

/// Says what to do about a damaged checkpoint.
fn with_remedy(mut error: StorageError, config: &ShardConfig) -> StorageError {
    if let StorageError::Corrupt { path, reason, .. } = &mut error
        && path.parent() == Some(&config.checkpoint_dir())
    {
        *reason += ". Save the records with `millrace log export`. If other nodes have replicas of all partitions, \
                    empty the data folder and start this node again";
    }
    error
}
