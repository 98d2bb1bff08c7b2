//! The steps of a broker's start and stop that use Linux: sockets, certificates, the data folder's
//! own files and the service manager.

use std::{
    io::{self, Write},
    path::Path,
    rc::Rc,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use millrace_cluster::{
    group::GroupMemory,
    metadata::{Image, MetadataRecord, Registration},
};
use millrace_engine::{disk::linux::LinuxHost, host::Host, log::LogState};
use millrace_settings::{ImageUse, SecurityProtocol};
use sd_notify::NotifyState;

use super::{
    assemble::{Startup, Transport},
    container::{first_topics, shared_ca},
    error::ServeError,
    first_user, levels,
    signals::notify_service_manager,
};
use crate::{
    data_dir::{identity::Identity, power_loss},
    host::io_driver,
    kafka::{
        listen::{self, Bound},
        local_sockets::LocalSockets,
        service::Service,
    },
    node::{
        Node,
        join::{self, Joining},
    },
    peers::{
        Members, Peers,
        credentials::{self, NodeCredentials},
        ports::{self, Ports},
    },
    replication::{Replication, services::LinuxQuic},
    shard::context::{Context, Shared},
};

/// Time that a stop waits for connections to other nodes to close.
const CLOSE_MAX: Duration = Duration::from_millis(100);

/// Files, time and tasks of this thread's executor.
pub(super) fn new_host(data_dir: &Path) -> Result<LinuxHost, ServeError> {
    LinuxHost::new(data_dir).map_err(|e| ServeError::Executor(format!("cannot open the data folder: {e}")))
}

/// The bound ports for other nodes, and the credentials to use on them.
#[derive(Clone)]
pub(super) struct Quic {
    pub(super) members: Members,
    pub(super) ports: Ports,
    pub(super) credentials: Option<Arc<NodeCredentials>>,
}

impl Transport<LinuxQuic> for Quic {
    fn peers(&self, replication: Rc<Replication>) -> Rc<Peers> {
        Peers::new(replication, self.members.clone())
    }

    fn listen(&self, peers: &Rc<Peers>) -> Result<(), ServeError> {
        Ok(ports::open(peers, &self.ports, self.credentials.as_ref())?)
    }

    async fn close(&self, peers: &Peers) {
        if let Some(endpoint) = peers.endpoint.take() {
            futures_lite::future::or(endpoint.close(), peers.context.sleep(CLOSE_MAX)).await;
        }
    }
}

/// What only the first shard starts with.
pub(super) struct LinuxStartup {
    pub(super) shared: Arc<Shared>,
    pub(super) quic: Quic,
    pub(super) identity: Identity,
    /// The sockets for clients of all shards.
    pub(super) bound: Vec<Bound>,
    pub(super) local_sockets: LocalSockets,
    pub(super) groups_memory: GroupMemory,
    /// Makes the first user of a new cluster.
    pub(super) first_user: Vec<MetadataRecord>,
    pub(super) started: Instant,
    /// Builds the line that says that the broker is ready, from the client addresses.
    pub(super) announcement: fn(&[String]) -> String,
}

impl Startup<LinuxQuic> for LinuxStartup {
    fn note_recovery(&mut self, start: u64, dropped_write: bool) {
        // The previous release needs the note if it takes the folder back before the feature level is raised.
        power_loss::has_dropped_write(&self.shared.data_dir, dropped_write);
        self.identity.note_start(start);
    }

    async fn join(&mut self, node: &Rc<Node>, metadata: Option<LogState>) -> Result<bool, ServeError> {
        remind_of_expiry(&node.context, self.quic.credentials.clone());
        let joining = Joining {
            ports: &self.quic.ports,
            credentials: self.quic.credentials.as_ref(),
            recovered: metadata,
            identity: &mut self.identity,
            groups_memory: self.groups_memory,
            first_user: std::mem::take(&mut self.first_user),
        };
        Ok(join::join(node, joining).await?)
    }

    async fn register(&mut self, node: &Rc<Node>) -> Result<Option<Registration>, ServeError> {
        self.bound.iter().try_for_each(Bound::listen)?;
        Ok(join::register(node, &self.quic.ports, self.bound[0].endpoints.addresses()).await?)
    }

    fn check_cluster(&mut self, image: &Image) -> Result<(), ServeError> {
        self.identity.check_cluster(&image.cluster_id)?;
        first_user::check_guard(image)?;
        first_user::check(image, &self.shared.static_settings);
        Ok(())
    }

    async fn accept(&mut self, service: &Rc<Service>, replayed: u64) -> Result<(), ServeError> {
        let context = &service.context;
        levels::announce(context);
        shared_ca::end_common_ca_when_upgraded(context);
        context.host.spawn(first_topics::create(Rc::clone(service)));
        let addresses: Vec<String> = self.bound.iter().map(|b| b.address.clone()).collect();
        std::mem::take(&mut self.local_sockets).accept(service).await?;
        listen::accept(service, std::mem::take(&mut self.bound)).await?;
        tracing::info!(
            shards = self.shared.shards,
            partitions = context.view().placement.len(),
            incarnation = context.start,
            replayed,
            memory = %context.settings().memory,
            start_ms = self.started.elapsed().as_millis() as u64,
            driver = io_driver::chosen(&self.shared.static_settings).name(),
            data = %self.shared.data_dir.display(),
            "started"
        );
        self.shared.is_ready.store(true, Ordering::Release);
        notify_service_manager(&NotifyState::Ready);
        if self.shared.static_settings.image == Some(ImageUse::ForKafka) {
            // Testcontainers waits for one of these texts, so no logging level may hide them.
            let node = self.shared.node_id;
            _ = writeln!(
                io::stderr(),
                "{{\"message\":\"ready, or in Kafka's words: Transitioning from RECOVERY to RUNNING; \
                 [KafkaServer id={node}] started; Kafka Server started\"}}"
            );
        }
        // A closed standard output does not stop the broker.
        _ = writeln!(io::stdout(), "{}", (self.announcement)(&addresses));
        Ok(())
    }
}

/// Starts the tasks that warn before the certificates for nodes and for clients expire.
fn remind_of_expiry(context: &Rc<Context>, of_nodes: Option<Arc<NodeCredentials>>) {
    if let Some(credentials) = of_nodes {
        let c = Rc::clone(context);
        context
            .host
            .spawn(async move { credentials.remind(async |time| c.sleep(time).await).await });
    }
    let listeners = context.shared.static_settings.listeners();
    let keystores = (listeners.into_iter())
        .filter(|(_, s)| matches!(s.security_protocol, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl))
        .filter_map(|(_, settings)| settings.key_store().ok().flatten());
    let (c, keystores) = (Rc::clone(context), keystores.collect());
    context.host.spawn(async move {
        credentials::remind_of_certificates(keystores, async |time| c.sleep(time).await).await;
    });
}
