//! Start and stop of a broker.
//!
//! Start: lock the data folder → bind sockets → shard 0 recovers the logs → join the metadata
//! quorum → register as a broker → assign partitions to shards → every shard opens its storage →
//! accept clients → ready. Stop: hand over leaderships → finish requests in flight → write
//! everything to segments, with a checkpoint → exit. `assemble.rs` has the shards' part of both.

pub mod assemble;
mod container;
mod error;
pub(crate) mod first_user;
pub mod journal_folder;
mod levels;
mod linux;
mod listeners;
mod signals;
mod sizes;
mod threads;
mod volumes;

use std::{
    io,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Instant,
};

use millrace_cluster::metadata::{ClientListener, NodeId};
use millrace_runtime::memory::{NodeMemory, keep_heap_on_small_pages};
use millrace_settings::{BrokerSettings, StaticSettings};
use rustix::fs::Mode;

pub use self::error::{MonitoringError, ServeError};
use self::{
    linux::{LinuxStartup, Quic},
    listeners::Listeners,
    sizes::{Sizes, check_memory},
    threads::{Role, Threads},
};
use crate::{
    data_dir::{
        disks,
        identity::{self, Undo},
        power_loss, registrations,
    },
    hangups::Hangups,
    host::{cgroup, doctor, huge_pages, io_driver, sizing::Sizing, topology::Topology},
    kafka::{
        auth::security,
        core_ports,
        limits::connection_counts::ConnectionCounts,
        local_sockets::LocalSockets,
        service::{Clients, Service, share_sessions::ShareSessions},
    },
    peers::{Members, credentials::NodeCredentials, ports},
    router::Router,
    shard::{context::Shared, disk_health::DiskHealth, pools::Pools},
    tiering::store::Store,
};

/// Serves metrics, health checks and the console, which are a crate above the broker's.
pub trait Monitoring {
    /// Binds the address of `admin.listen`. It is called before the data folder is opened.
    ///
    /// # Errors
    /// [`MonitoringError`].
    fn bind(&mut self, given: &StaticSettings, settings: &BrokerSettings) -> Result<(), MonitoringError>;

    /// Starts to serve, on one of `cores`. It is called before the shards run.
    ///
    /// # Errors
    /// The system gives no thread.
    fn start(
        &mut self,
        services: Router<Service>,
        shared: Arc<Shared>,
        clients: Arc<Clients>,
        cores: &[usize],
    ) -> io::Result<()>;
}

/// Runs a broker until it is told to stop. Once the broker is ready, it prints the line that
/// `announcement` makes of the addresses for clients.
///
/// # Errors
/// The broker cannot start, or does not stop in order.
// With a type parameter for `monitoring`, the caller's crate would compile all generic layers.
pub fn run(
    mut static_settings: StaticSettings,
    announcement: fn(&[String]) -> String,
    monitoring: &mut dyn Monitoring,
) -> Result<(), ServeError> {
    let started = Instant::now();
    log_settings(&static_settings);
    if let Some(listen) = &static_settings.container_tasks.controller_listen {
        return container::discovery::serve_as_controller(listen, Path::new(static_settings.get("data.dir")));
    }
    let local_zookeeper = static_settings.local_zookeeper.as_deref();
    let _claims_while_it_runs = local_zookeeper.map(container::discovery::claim_zookeeper).transpose()?;
    let memory_limit = cgroup::memory(Path::new("/"));
    let topology = Topology::read(Path::new("/"));
    let sizing = Sizing::on(&topology, &static_settings, memory_limit.as_ref());
    if !static_settings.is_set("memory") {
        static_settings.set_host_default("memory", &format!("{}MiB", sizing.memory >> 20));
    }
    volumes::fit_reserve(&mut static_settings);
    core_ports::check(&static_settings, sizing.shards)?;
    let settings = static_settings.broker(|_| None);
    let listeners = Listeners::resolve(&static_settings)?;
    let authorizer = security::authorizer(&settings)?;
    let first_user = first_user::all(&static_settings)?;
    monitoring.bind(&static_settings, &settings)?;
    let dir = settings.data_dir.clone();
    // Users outside the broker's group cannot read the files of records, whatever umask the shell
    // has.
    let umask = rustix::process::umask(Mode::RWXO);
    rustix::process::umask(umask | Mode::RWXO);
    keep_heap_on_small_pages();
    check_host(&dir, &static_settings)?;
    let node_id = static_settings.is_set("node.id").then_some(NodeId(settings.node_id));
    // `undo` is declared last, so that it is dropped after everything that uses the folder.
    let (mut identity, mut undo) = identity::open(&dir, node_id)?;
    identity
        .watch()
        .map_err(|e| ServeError::Host(format!("cannot start the thread that watches the data folder: {e}")))?;
    let listing = container::discovery::find_peers(&mut static_settings, &identity, &mut undo)?;
    // With the peers that were found.
    let settings = static_settings.broker(|_| None);
    let threads = Threads::plan(topology, &sizing, &static_settings, identity.node_id)?;
    let shards = threads.shard_cpus.len();
    if let Some(limit) = &memory_limit {
        check_memory(settings.memory, limit)?;
    }
    let journal_bytes_max = volumes::journal_bytes_max(&static_settings, &dir, shards);
    let sizes = Sizes::new(&settings, shards, journal_bytes_max);
    if sizes.connections == 0 && settings.max_connections > 0 {
        let reason = "the limit of open files leaves none for clients: raise it with `ulimit -Hn 65536`, or \
                      LimitNOFILE=65536 in the unit file; or run fewer shards, with --cores";
        return Err(ServeError::Host(reason.into()));
    }
    let connections = sizes.connections_within(settings.memory, static_settings.is_set("max.connections"));
    let connections_by_ip = security::connections_by_ip(&settings)?;
    let dir = dir.canonicalize().unwrap_or(dir);
    let members = Members::parse(&settings, identity.node_id)?;
    let credentials = node_credentials(&static_settings, &members, identity.node_id, &mut undo)?;
    let ports = ports::bind(&settings, &members, identity.node_id, shards)?;
    let hangups = Hangups::start()
        .map_err(|e| ServeError::Host(format!("cannot watch connections for clients that hang up: {e}")))?;
    let bound = listeners.bind(identity.node_id, shards)?;
    let all = bound.iter().map(|b| ClientListener {
        name: b.endpoints.listener().to_owned(),
        addresses: b.endpoints.addresses(),
    });
    let client_listeners = all.collect();
    // Before the shards, which share it: a bad key file is an error here, and its thread stays off their cores.
    let _store = Store::open(&static_settings, &threads.helper_cpus)?;
    let _journal = journal_folder::open((&mut identity, &mut undo), &static_settings, &sizes, shards)?;
    let journal_place = disks::journal_place(&dir);
    let was_unclean = power_loss::was_unclean(&dir);
    let storage = sizes.storage(&settings, &dir, shards);
    let memory = NodeMemory::new(sizes.pools, shards, huge_pages::allowed(&static_settings));
    let shared = Shared {
        client_listeners,
        pools: Pools::new(shards, settings.memory.0),
        disk_health: DiskHealth::default(),
        static_settings,
        own_cluster_id: identity.cluster_id.clone(),
        folder_is_new: identity.is_new,
        node_id: identity.node_id,
        directory_id: identity.directory_id,
        registered_start: AtomicU64::new(registrations::last_start(&dir).unwrap_or(u64::MAX)),
        undo_is_due: Arc::clone(&identity.undo_is_due),
        data_dir: dir,
        shards,
        is_ready: AtomicBool::new(false),
        stop_wanted: AtomicBool::new(false),
        stopping: AtomicBool::new(false),
        is_offline: (0..shards).map(|_| AtomicBool::new(false)).collect(),
    };
    let clients = Clients {
        connections: ConnectionCounts::new(connections, connections_by_ip),
        hangups,
        authorizer,
        listeners: listeners.security,
        open_at: listeners.open_at,
        share_sessions: ShareSessions::new(sizes.share_sessions),
        users: Default::default(),
        throttled: Default::default(),
    };
    let (setup, first, others) = assemble::shards(shared, clients, storage, journal_place, sizes.buffers, was_unclean);
    signals::watch(Arc::clone(&setup.shared), setup.nodes.clone()).map_err(|e| ServeError::Executor(e.to_string()))?;
    let to_stop = Arc::clone(&setup);
    let stop = move || {
        to_stop.shared.stop_wanted.store(true, Ordering::Release);
        signals::wake_all(&to_stop.nodes);
    };
    let unlisted = listing
        .map(|listing| listing.keep(Arc::clone(&setup.shared), stop))
        .transpose()?;
    let (shared, clients) = (Arc::clone(&setup.shared), Arc::clone(&setup.clients));
    monitoring
        .start(setup.services.clone(), shared, clients, &threads.helper_cpus)
        .map_err(|e| ServeError::Executor(e.to_string()))?;

    let quic = Quic {
        members,
        ports,
        credentials,
    };
    let startup = LinuxStartup {
        shared: Arc::clone(&setup.shared),
        quic: quic.clone(),
        identity,
        bound,
        local_sockets: LocalSockets::bind(&setup.shared)?,
        groups_memory: sizes.groups,
        first_user,
        started,
        announcement,
    };
    let roles = std::iter::once(Role::First(first, Box::new(startup))).chain(others.into_iter().map(Role::Other));
    let result = threads.run(roles, &setup, &quic, &memory);
    if result.is_ok() && !setup.has_unchecked_logs() {
        power_loss::end(&setup.shared.data_dir);
    }
    match unlisted.and_then(|errors| errors.try_recv().ok()) {
        Some(error) => Err(error),
        None => result,
    }
}

fn log_settings(static_settings: &StaticSettings) {
    let given: Vec<String> = (static_settings.given())
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        settings = given.join(" "),
        "starting; `millrace config get broker ID` shows all settings"
    );
    for reason in static_settings.invalid() {
        tracing::warn!("{reason}. This value is ignored");
    }
    for caution in &static_settings.cautions {
        tracing::warn!("{caution}");
    }
    if static_settings.stops_cleaner() {
        tracing::warn!("no log is compacted until the log.cleaner.* settings are valid");
    }
    if !static_settings.ignored().is_empty() {
        tracing::info!(
            settings = static_settings.ignored().join(", "),
            "these settings of Kafka have no effect"
        );
    }
}

/// What this node proves itself with to the others. A single node has none.
fn node_credentials(
    static_settings: &StaticSettings,
    members: &Members,
    node: NodeId,
    undo: &mut Undo,
) -> Result<Option<Arc<NodeCredentials>>, ServeError> {
    if !members.is_cluster() {
        return Ok(None);
    }
    let settings = static_settings.broker(|_| None);
    let credentials = if settings.cluster_tls_anonymous {
        NodeCredentials::anonymous(&settings, members, node)?
    } else if let Some(secret) = &static_settings.container_tasks.shared_secret {
        let settings = container::shared_ca::issue(secret, &settings, members, node, undo)?;
        NodeCredentials::new(&settings, members, node)?
    } else {
        NodeCredentials::new(&settings, members, node)?
    };
    Ok(Some(Arc::new(credentials)))
}

/// Fails if the host lacks what a broker needs, and logs what makes its I/O slower.
fn check_host(data_dir: &Path, settings: &StaticSettings) -> Result<(), ServeError> {
    if data_dir.join("meta.properties").exists() && identity::node_id(data_dir).is_none() {
        return Err(ServeError::Host(format!(
            "{} has Kafka's data, which Millrace cannot read and has left unchanged: use an empty folder or volume, \
             and copy the topics from a running Kafka with `millrace mirror create`",
            data_dir.display()
        )));
    }
    let findings = doctor::examine_for_start(data_dir, settings);
    if let Some(fatal) = findings.iter().find(|found| found.level == doctor::Level::Fatal) {
        return Err(ServeError::Host(format!("{}: {}", fatal.what, fatal.text)));
    }
    for found in findings {
        if found.what == doctor::DIRECT_IO && found.level == doctor::Level::Warning {
            tracing::warn!("{}", found.text);
        }
    }
    if let Some(advice) = io_driver::advice(settings).filter(|_| settings.io_driver().is_none()) {
        tracing::warn!("{advice}");
    }
    Ok(())
}
