//! What the shards' threads do from start to stop. The first one recovers the logs and joins the
//! cluster before the others open their storage.

use std::{
    collections::HashMap,
    io::{self, Write},
    path::Path,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use millrace_cluster::metadata::{Delta, MetadataRecord};
use millrace_engine::{
    PartitionKey, PartitionMap, ShardId, StorageError,
    disk::linux::LinuxHost,
    host::Host,
    log::LogState,
    recovery::{self, high_watermark_checkpoint::HighWatermarkCheckpoint},
    shard::{Shard, ShardConfig},
};
use sd_notify::NotifyState;

use super::{error::ServeError, levels, signals::notify_service_manager, sizes::Sizes};
use crate::{
    compaction,
    config::SecurityProtocol,
    coordinator::{
        brokers,
        join::{self, Joining},
        node::Node,
    },
    data_dir::{identity::Identity, power_loss},
    kafka::{
        common::dead_letters,
        connection::slow_requests,
        listen::{self, Bound},
        local_sockets::LocalSockets,
        service::{Clients, Service, idle},
    },
    logging,
    peers::{
        Members, Peers,
        credentials::{self, NodeCredentials},
        ports::{self, Ports},
    },
    replication::{self, Replication},
    router::{self, Job, Router},
    scrubber,
    server::first_user,
    shard::{
        context::{Context, Shared},
        topics::METADATA_KEY,
        view::View,
    },
};

/// Time that a stop waits for requests in flight.
const DRAIN: Duration = Duration::from_secs(10);
/// Time that a stop waits for connections to other nodes to close.
const FAREWELL: Duration = Duration::from_millis(100);

/// What every shard's thread starts with.
#[derive(Clone)]
pub(super) struct Setup {
    pub(super) shared: Arc<Shared>,
    pub(super) members: Members,
    pub(super) clients: Arc<Clients>,
    pub(super) nodes: Router<Node>,
    pub(super) services: Router<Service>,
    pub(super) sizes: Sizes,
    /// As in [`ShardConfig`].
    pub(super) unwritten: Arc<[AtomicU64]>,
    /// The recovered logs may lack records, and must be compared with other replicas'.
    pub(super) was_unclean: bool,
    /// A shard has stopped before that, so the next start is unclean too.
    pub(super) has_unchecked_logs: Arc<AtomicBool>,
    pub(super) ports: Ports,
    pub(super) credentials: Option<Arc<NodeCredentials>>,
    pub(super) started: Instant,
    /// The line that says that the broker is ready, made of the addresses for clients.
    pub(super) announcement: fn(&[String]) -> String,
}

/// Receiving ends of a shard's routers.
pub(super) struct Mailboxes {
    pub(super) node: flume::Receiver<Job<Node>>,
    pub(super) service: flume::Receiver<Job<Service>>,
}

/// What only the first shard starts with.
pub(super) struct First {
    /// Starts the other shards.
    pub(super) inits: Vec<flume::Sender<Init>>,
    pub(super) identity: Identity,
    pub(super) bound: Vec<Bound>,
    /// Makes the first user of a new cluster.
    pub(super) first_user: Vec<MetadataRecord>,
    /// Number of each shard that has opened its storage.
    pub(super) ready: flume::Receiver<usize>,
}

/// What the first shard gives another one after recovery.
pub(super) struct Init {
    /// See [`power_loss::has_dropped_write`].
    pub(super) has_dropped_write: bool,
    pub(super) incarnation: u64,
    pub(super) partitions: Vec<LogState>,
    pub(super) high_watermarks: PartitionMap<HighWatermarkCheckpoint>,
    pub(super) view: Arc<View>,
}

fn shard_config(setup: &Setup, shard: usize, incarnation: u64) -> ShardConfig {
    let settings = setup.shared.static_settings.broker(|_| None);
    ShardConfig {
        dir: setup.shared.data_dir.clone(),
        shard: ShardId(shard as u32),
        incarnation,
        journal_slot_bytes: setup.sizes.journal_slot,
        journal_slots: setup.sizes.journal_slots,
        direct_bytes_min: 64 << 10,
        room_ahead_min: 256 << 10,
        queue_bytes: setup.sizes.queue,
        recent_bytes: setup.sizes.recent,
        read_cache_bytes: setup.sizes.read_cache,
        open_files: setup.sizes.open_files,
        sync_all_min: match has_syncfs(&setup.shared.data_dir) {
            true => 32,
            false => usize::MAX,
        },
        free_bytes_min: settings.disk_free_bytes_min.0,
        retention_check: settings.log_retention_check_interval,
        producer_expiration_ms: settings.producer_id_expiration.as_millis() as i64,
        producers_max: setup.sizes.producers,
        unwritten: Arc::clone(&setup.unwritten),
    }
}

/// Whether `syncfs` flushes files in this folder: on FUSE the kernel does not pass it on, and reports
/// success.
fn has_syncfs(dir: &Path) -> bool {
    const FUSE_SUPER_MAGIC: u64 = 0x6573_5546;
    rustix::fs::statfs(dir).is_ok_and(|stat| stat.f_type as u64 != FUSE_SUPER_MAGIC)
}

/// Files, time and tasks of this thread's executor.
fn new_host(data_dir: &Path) -> Result<LinuxHost, ServeError> {
    LinuxHost::new(data_dir).map_err(|e| ServeError::Executor(format!("cannot open the data folder: {e}")))
}

fn new_service(
    setup: &Setup,
    shard: usize,
    engine: Shard<LinuxHost>,
    host: LinuxHost,
    mailboxes: Mailboxes,
    start: u64,
) -> Rc<Service> {
    let context = Context::new(shard, Arc::clone(&setup.shared), engine, host, start);
    if shard == 0 {
        let weak = Rc::downgrade(&context);
        context.on_new_view(move |_, view| {
            if let Some(context) = weak.upgrade() {
                logging::set_levels(&context.settings().logging_level);
                logging::name_topics(&view.image);
            }
        });
    }
    let peers = Peers::new(Replication::new(context), setup.members.clone());
    peers.replication.set_logs_trusted(!setup.was_unclean);
    let node = Node::new(peers, setup.nodes.on(shard));
    millrace_runtime::spawn(router::run(mailboxes.node, Rc::clone(&node))).detach();
    let clients = Arc::clone(&setup.clients);
    let service = Service::new(node, setup.services.on(shard), clients, setup.sizes.buffers);
    dead_letters::validate_with(&service);
    millrace_runtime::spawn(router::run(mailboxes.service, Rc::clone(&service))).detach();
    let s = Rc::clone(&service);
    service
        .context
        .host
        .spawn_background(async move { s.context.engine.run_housekeeping().await });
    let s = Rc::clone(&service);
    service
        .context
        .host
        .spawn_background(async move { idle::watch(&s).await });
    let s = Rc::clone(&service);
    millrace_runtime::spawn(async move { slow_requests::watch_pauses(&s).await }).detach();
    service
}

fn spawn_commits(engine: &Shard<LinuxHost>, shared: &Arc<Shared>, shard: usize) {
    let commits = engine.clone();
    millrace_runtime::spawn(async move { commits.run_commits().await }).detach();
    let (engine, shared) = (engine.clone(), Arc::clone(shared));
    millrace_runtime::spawn(async move {
        engine.wait_offline().await;
        shared.is_offline[shard].store(true, Ordering::Relaxed);
    })
    .detach();
}

/// The thread of shard 0.
pub(super) async fn first_shard(setup: Setup, mailboxes: Mailboxes, first: First) -> Result<(), ServeError> {
    let First {
        inits,
        mut identity,
        bound,
        first_user,
        ready,
    } = first;
    let local_sockets = LocalSockets::bind(&setup.shared)?;
    let host = new_host(&setup.shared.data_dir)?;
    let shards = setup.shared.shards;
    if !identity.is_new {
        recovery::check_served(&host, &shard_config(&setup, 0, 0))?;
    }
    let recovered = recovery::recover(&host, &shard_config(&setup, 0, 0), shards as u32).await?;
    for (path, position) in &recovered.torn {
        tracing::warn!(
            file = %path.display(), position,
            "dropped the last write before the crash, which is incomplete or damaged. If the crash tore it, it was \
             never acknowledged. If the disk damaged it, acknowledged records are lost unless another replica has them"
        );
    }
    let has_dropped_write = power_loss::has_dropped_write(&setup.shared.data_dir, !recovered.torn.is_empty());
    let incarnation = recovered.incarnation;
    identity.note_start(incarnation);
    let engine = Shard::open(host.clone(), shard_config(&setup, 0, incarnation)).await?;
    spawn_commits(&engine, &setup.shared, 0);
    let mut logs: HashMap<PartitionKey, LogState> = recovered.partitions.into_iter().map(|s| (s.key, s)).collect();
    let service = new_service(&setup, 0, engine, host.clone(), mailboxes, incarnation);
    if has_dropped_write {
        service.replication.note_dropped_write();
    }
    let high_watermarks = replication::high_watermark_checkpoints::find(&service.replication).await?;
    replication::high_watermark_checkpoints::remember(&service.replication, high_watermarks.clone());
    let metadata = logs.remove(&METADATA_KEY);
    if let Some(credentials) = setup.credentials.clone() {
        let context = Rc::clone(&service.context);
        millrace_runtime::spawn(async move { credentials.remind(async |time| context.sleep(time).await).await })
            .detach();
    }
    let listeners = setup.shared.static_settings.listeners();
    let keystores = (listeners.into_iter())
        .filter(|(_, s)| matches!(s.security_protocol, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl))
        .filter_map(|(_, settings)| settings.key_store().ok().flatten());
    let (context, keystores) = (Rc::clone(&service.context), keystores.collect());
    millrace_runtime::spawn(async move {
        credentials::remind_of_certificates(keystores, async |time| context.sleep(time).await).await;
    })
    .detach();
    let to_join = Joining {
        ports: &setup.ports,
        credentials: setup.credentials.as_ref(),
        recovered: metadata.clone(),
        identity: &mut identity,
        groups_memory: setup.sizes.groups,
        first_user,
    };
    if !join::join(&service.node, to_join).await? {
        return wait_and_stop(&setup, &service).await;
    }
    bound.iter().try_for_each(Bound::listen)?;
    let registered = join::register(&service.node, &setup.ports, bound[0].endpoints.addresses()).await?;
    let Some(registration) = registered else {
        // It was told to stop before there was a quorum.
        return wait_and_stop(&setup, &service).await;
    };
    service.node.coordinator().controller.remember(recovered.homes);
    let (view, _) = service.node.coordinator().controller.next_view(&service.context.shared);
    identity.check_cluster(&view.image.cluster_id)?;
    first_user::check(&view.image, &setup.shared.static_settings);
    let config = shard_config(&setup, 0, incarnation);
    let stay = service
        .context
        .keep_assigned(&config, &view, logs, metadata.as_ref())
        .await?;
    let mut parts: Vec<Vec<LogState>> = (0..shards).map(|_| Vec::new()).collect();
    for log in stay {
        parts[view.placement[&log.key].index()].push(log);
    }
    let mut parts = parts.into_iter();
    let mine = parts.next().unwrap_or_default();
    for (tx, partitions) in inits.iter().skip(1).zip(parts) {
        let init = Init {
            has_dropped_write,
            incarnation,
            partitions,
            high_watermarks: high_watermarks.clone(),
            view: Arc::clone(&view),
        };
        tx.send_async(init).await.map_err(|_| ServeError::Other)?;
    }
    let partitions = view.placement.len();
    let mine = mine.into_iter().map(|s| (s.key, s)).collect();
    service
        .context
        .install(Arc::clone(&view), &Delta::everything(), mine, &service.replication)
        .await;
    service.replication.set_logs_trusted(true);
    for _ in 1..shards {
        ready.recv_async().await.map_err(|_| ServeError::Other)?;
    }
    compaction::start(&service.replication);
    scrubber::start(&service.node);
    levels::announce(&service.context);
    join::coordinate(&service.node, registration, &view);
    let addresses: Vec<String> = bound.iter().map(|b| b.address.clone()).collect();
    local_sockets.accept(&service).await?;
    listen::accept(&service, bound).await?;
    tracing::info!(
        shards,
        partitions,
        incarnation,
        replayed = recovered.replayed,
        memory = %service.context.settings().memory,
        start_ms = setup.started.elapsed().as_millis() as u64,
        data = %setup.shared.data_dir.display(),
        "started"
    );
    service.context.shared.is_ready.store(true, Ordering::Release);
    notify_service_manager(&NotifyState::Ready);
    // A closed standard output does not stop the broker.
    _ = writeln!(io::stdout(), "{}", (setup.announcement)(&addresses));
    wait_and_stop(&setup, &service).await
}

/// The thread of another shard, which waits for what the first one gives it.
pub(super) async fn other_shard(
    setup: Setup,
    shard: usize,
    mailboxes: Mailboxes,
    init: flume::Receiver<Init>,
    ready: flume::Sender<usize>,
) -> Result<(), ServeError> {
    let Ok(init) = init.recv_async().await else {
        // The first shard has failed, or was told to stop while it waited for the cluster.
        let is_told = setup.shared.stop_wanted.load(Ordering::Acquire);
        return if is_told { Ok(()) } else { Err(ServeError::Other) };
    };
    let host = new_host(&setup.shared.data_dir)?;
    let engine = Shard::open(host.clone(), shard_config(&setup, shard, init.incarnation)).await?;
    spawn_commits(&engine, &setup.shared, shard);
    let service = new_service(&setup, shard, engine, host, mailboxes, init.incarnation);
    if init.has_dropped_write {
        service.replication.note_dropped_write();
    }
    replication::high_watermark_checkpoints::remember(&service.replication, init.high_watermarks);
    ports::open(&service.node.peers, &setup.ports, setup.credentials.as_ref())?;
    let mine = init.partitions.into_iter().map(|s| (s.key, s)).collect();
    service
        .context
        .install(init.view, &Delta::everything(), mine, &service.replication)
        .await;
    service.replication.set_logs_trusted(true);
    compaction::start(&service.replication);
    scrubber::start(&service.node);
    ready.send_async(shard).await.map_err(|_| ServeError::Other)?;
    drop(ready);
    wait_and_stop(&setup, &service).await
}

async fn wait_and_stop(setup: &Setup, service: &Rc<Service>) -> Result<(), ServeError> {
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
    let until = Instant::now() + DRAIN;
    while service.in_flight.get() > 0 && Instant::now() < until {
        context.host.sleep(Duration::from_millis(5)).await;
    }
    if let Some(cause) = context.engine.offline_cause() {
        return Err(StorageError::Offline { cause }.into());
    }
    let endpoint = service.node.peers.endpoint.take();
    if let Some(endpoint) = endpoint {
        // Tells the other nodes, instead of leaving them to a timeout.
        futures_lite::future::or(endpoint.close(), context.host.sleep(FAREWELL)).await;
    }
    replication::high_watermark_checkpoints::note(&service.replication).await;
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
