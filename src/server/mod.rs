//! Start and stop of a broker.
//!
//! Start: lock the data folder → bind sockets → shard 0 recovers the logs → join the metadata
//! quorum → register as a broker → assign partitions to shards → every shard opens its storage →
//! accept clients → ready. Stop: hand over leaderships → finish requests in flight → write
//! everything to segments, with a checkpoint → exit.

mod error;
pub mod first_user;
mod levels;
mod shards;
mod signals;
mod sizes;

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Instant,
};

use millrace_cluster::metadata::{ClientListener, NodeId};
use millrace_runtime::{Builder, Reactor};
use rustix::fs::Mode;

pub use self::error::ServeError;
use self::{
    shards::{First, Init, Mailboxes, Setup, first_shard, other_shard},
    sizes::{Sizes, check_memory},
};
use crate::{
    config::{Runtime, SecurityProtocol, StaticSettings},
    data_dir::{identity, power_loss, registrations},
    hangups::Hangups,
    host::{container, cpus, doctor, placement::ShardThreads, sizing::Sizing},
    kafka::{
        auth::security::{self, Security},
        core_ports,
        limits::connection_counts::ConnectionCounts,
        listen::{self, Bound, ListenError},
        service::{Clients, share_sessions::ShareSessions},
    },
    monitoring::{self, Monitor},
    peers::{Members, credentials::NodeCredentials, ports},
    router::Router,
    shard::context::Shared,
};

/// Runs a broker until it is told to stop.
///
/// # Errors
/// [`ServeError`].
pub fn serve(static_settings: StaticSettings) -> Result<(), ServeError> {
    serve_announcing(static_settings, |addresses| {
        format!("millrace: ready, Kafka clients connect to {}", addresses.join(", "))
    })
}

/// As [`serve`]. Once the broker is ready, it prints the line that `announcement` makes of the
/// addresses for clients.
///
/// # Errors
/// [`ServeError`].
pub fn serve_announcing(
    mut static_settings: StaticSettings,
    announcement: fn(&[String]) -> String,
) -> Result<(), ServeError> {
    let started = Instant::now();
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
    if static_settings.stops_cleaner() {
        tracing::warn!("no log is compacted until the log.cleaner.* settings are valid");
    }
    if !static_settings.ignored().is_empty() {
        tracing::info!(
            settings = static_settings.ignored().join(", "),
            "these settings of Kafka have no effect"
        );
    }
    let memory_limit = container::memory(Path::new("/"));
    let sizing = Sizing::of(&static_settings, memory_limit.as_ref());
    if !static_settings.is_set("memory") {
        static_settings.set_host_default("memory", &format!("{}MiB", sizing.memory >> 20));
    }
    core_ports::check(&static_settings, sizing.shards)?;
    let settings = static_settings.broker(|_| None);
    let listeners = static_settings.listeners();
    let mut addresses = Vec::with_capacity(listeners.len());
    let mut security = Vec::with_capacity(listeners.len());
    let mut open_at = Vec::new();
    for (name, settings) in &listeners {
        let address = listen::resolve(settings)?;
        if settings.security_protocol == SecurityProtocol::Plaintext {
            open_at.push(address.ip().to_canonical());
            if !address.ip().is_loopback() {
                tracing::warn!(
                    listener = name, %address,
                    "whoever reaches this address can read, change and delete all topics: see docs/security.md"
                );
            }
        }
        addresses.push(address);
        security.push(Security::load(settings)?);
    }
    let authorizer = security::authorizer(&settings)?;
    let first_user = first_user::from_environment()?;
    let monitoring = monitoring::bind(&static_settings, &settings)?;
    let dir = settings.data_dir.clone();
    // Users outside the broker's group cannot read the files of records, whatever umask the shell
    // has.
    let umask = rustix::process::umask(Mode::RWXO);
    rustix::process::umask(umask | Mode::RWXO);
    // The first access to a huge page clears 2 MiB at once, which stops the shard for milliseconds
    // (kernel-notes.md#page-faults). An old kernel that cannot disable them is only slower.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    if let Some(fatal) = doctor::examine(&dir)
        .into_iter()
        .find(|f| f.level == doctor::Level::Fatal)
    {
        return Err(ServeError::Host(format!("{}: {}", fatal.what, fatal.text)));
    }
    let node_id = static_settings.is_set("node.id").then_some(NodeId(settings.node_id));
    // `_undo` is declared last, so that it is dropped after everything that uses the folder.
    let (identity, _undo) = identity::open(&dir, node_id)?;
    identity
        .watch()
        .map_err(|e| ServeError::Host(format!("cannot start the thread that watches the data folder: {e}")))?;
    let allowed = cpus::allowed();
    let usable = cpus::usable();
    let shards = sizing.shards;
    if let Some(warning) = sizing.warning() {
        tracing::warn!("{warning}");
    }
    if usable < allowed.len() && shards > usable {
        tracing::warn!(
            shards,
            cores = usable,
            "a CPU quota gives this process less time than its shards need: the kernel will pause them. Raise the \
             quota, or set `cores`"
        );
    }
    let cpus = cpus::of_shards(&allowed, shards, identity.node_id);
    if let Some(limit) = &memory_limit {
        check_memory(settings.memory, limit)?;
    }
    let sizes = Sizes::new(&settings, cpus.len());
    if sizes.connections == 0 && settings.max_connections > 0 {
        let reason = "the limit of open files leaves none for clients: raise it with `ulimit -Hn 65536`, or \
                      LimitNOFILE=65536 in the unit file; or run fewer shards, with --cores";
        return Err(ServeError::Host(reason.into()));
    }
    let connections_by_ip = security::connections_by_ip(&settings)?;
    let dir = dir.canonicalize().unwrap_or(dir);
    let members = Members::parse(&settings, identity.node_id)?;
    let credentials = if members.is_cluster() {
        Some(Arc::new(NodeCredentials::new(&settings, &members, identity.node_id)?))
    } else {
        None
    };
    let ports = ports::bind(&settings, &members, identity.node_id, cpus.len())?;
    let hangups = Hangups::start()
        .map_err(|e| ServeError::Host(format!("cannot watch connections for clients that hang up: {e}")))?;
    let bound: Result<Vec<Bound>, ListenError> = (listeners.iter().zip(addresses))
        .map(|((name, settings), address)| listen::bind_all(name, settings, identity.node_id, cpus.len(), address))
        .collect();
    let bound = bound?;
    let all = bound.iter().map(|b| ClientListener {
        name: b.endpoints.listener().to_owned(),
        addresses: b.endpoints.addresses(),
    });
    let client_listeners = all.collect();
    let (nodes, of_nodes) = Router::new(cpus.len());
    let (services, of_services) = Router::new(cpus.len());
    let mailboxes = (of_nodes.into_iter().zip(of_services)).map(|(node, service)| Mailboxes { node, service });
    let helper_cores = cpus::of_helpers(&allowed, &cpus);
    let was_unclean = power_loss::was_unclean(&dir);
    let setup = Setup {
        shared: Arc::new(Shared {
            client_listeners,
            static_settings,
            own_cluster_id: identity.cluster_id.clone(),
            folder_is_new: identity.is_new,
            node_id: identity.node_id,
            directory_id: identity.directory_id,
            registered_start: AtomicU64::new(registrations::last_start(&dir).unwrap_or(u64::MAX)),
            undo_is_due: Arc::clone(&identity.undo_is_due),
            data_dir: dir,
            shards: cpus.len(),
            is_ready: AtomicBool::new(false),
            stop_wanted: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            is_offline: cpus.iter().map(|_| AtomicBool::new(false)).collect(),
        }),
        members,
        clients: Arc::new(Clients {
            connections: ConnectionCounts::new(sizes.connections, connections_by_ip),
            hangups,
            authorizer,
            listeners: security,
            open_at,
            share_sessions: ShareSessions::new(sizes.share_sessions),
        }),
        nodes,
        services,
        sizes,
        unwritten: cpus.iter().map(|_| AtomicU64::new(0)).collect(),
        was_unclean,
        has_unchecked_logs: Arc::default(),
        ports,
        credentials,
        started,
        announcement,
    };
    signals::watch(Arc::clone(&setup.shared), setup.nodes.clone()).map_err(|e| ServeError::Executor(e.to_string()))?;
    let monitor = Monitor {
        services: setup.services.clone(),
        shared: Arc::clone(&setup.shared),
        clients: Arc::clone(&setup.clients),
    };
    monitoring::start(monitoring, monitor, &helper_cores).map_err(|e| ServeError::Executor(e.to_string()))?;

    let (ready_tx, ready_rx) = flume::unbounded::<usize>();
    let (init_tx, init_rx): (Vec<_>, Vec<_>) = (0..cpus.len()).map(|_| flume::bounded::<Init>(1)).unzip();
    // Only the first shard needs the identity, to store which cluster the folder joins, and all
    // sockets until clients are accepted.
    let mut first = Some(First {
        inits: init_tx,
        identity,
        bound,
        first_user,
        ready: ready_rx,
    });
    let shard_threads = ShardThreads::start(settings.shard_placement, allowed)
        .map_err(|e| ServeError::Host(format!("cannot start the thread that watches the shards' cores: {e}")))?;
    let reactor = reactor(settings.runtime);
    let mut threads = Vec::new();
    for (shard, ((cpu, mailboxes), init)) in cpus.into_iter().zip(mailboxes).zip(init_rx).enumerate() {
        let (setup, ready_tx, shard_threads) = (setup.clone(), ready_tx.clone(), Arc::clone(&shard_threads));
        let first = if shard == 0 { first.take() } else { None };
        let executor = Builder {
            name: format!("shard-{shard}"),
            reactor,
            core: Some(cpu),
            helper_cores: cpus::of_own_helpers(&helper_cores, cpu),
            spin: settings.spin,
        };
        let thread = executor
            .spawn(move || async move {
                shard_threads.add_shard(cpu);
                let (failed, nodes) = (setup.shared.clone(), setup.nodes.clone());
                let result = match first {
                    Some(first) => {
                        // It waits until all others are ready or have failed.
                        drop(ready_tx);
                        first_shard(setup, mailboxes, first).await
                    }
                    None => other_shard(setup, shard, mailboxes, init, ready_tx).await,
                };
                if let Err(error) = &result {
                    tracing::error!(shard, %error, "a shard failed; the broker stops");
                    failed.stopping.store(true, Ordering::Release);
                    signals::wake_all(&nodes);
                }
                result
            })
            .map_err(|e| ServeError::Executor(e.to_string()))?;
        threads.push(thread);
    }
    drop(ready_tx);
    let mut result = Ok(());
    for thread in threads {
        let one = thread
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            .unwrap_or_else(|e| Err(ServeError::Executor(doctor::why_no_executor(&e))));
        if let (Ok(()) | Err(ServeError::Other), Err(error)) = (&result, one) {
            result = Err(error);
        }
    }
    if result.is_ok() && !setup.has_unchecked_logs.load(Ordering::Acquire) {
        power_loss::end(&setup.shared.data_dir);
    }
    result
}

/// What the shards' threads sleep on.
fn reactor(wanted: Runtime) -> Reactor {
    match wanted {
        Runtime::Ring => Reactor::Ring,
        Runtime::Glommio => Reactor::Glommio,
        Runtime::Auto => {
            let best = Reactor::best();
            if best == Reactor::Glommio {
                tracing::info!("shards run on glommio, which takes more CPU: this kernel is older than Linux 6.1");
            }
            best
        }
    }
}
