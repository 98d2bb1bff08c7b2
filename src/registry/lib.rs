//! The built-in schema registry of a node. `millrace_schemas` makes its decisions, and this crate drives them on two
//! threads beside the shards.
//!
//! The first thread has the `http` server with its `logins`, and the mailbox of the shards. Its `front` serves lookups
//! of known ids, and queues all else for the [`keeper`]. The keeper, on the second thread, follows the [`topic`]
//! through the first shard, and makes the changes. So a long comparison or a missing leader delays no lookup.

mod batches;
mod front;
mod http;
pub mod keeper;
mod logins;
mod rights;
mod shards;
pub mod topic;

use std::{io, net::TcpListener, rc::Rc, sync::Arc, thread};

use millrace_broker::{
    address,
    config::{SecurityProtocol, StaticSettings},
    kafka::{
        auth::security::Security,
        listen::ListenError,
        schemas::mailbox::Mailbox,
        service::{Clients, Service},
    },
    router::Router,
    server::MonitoringError,
    shard::context::Shared,
};
use rustix::thread::sched_setaffinity;

use self::{front::Front, keeper::Keeper, logins::Logins, shards::Shards};

/// Questions of the shards that wait for the first thread.
const QUESTIONS_MAX: usize = 4096;
/// The parsers and comparisons recurse as deep as their limits allow, and are not optimised.
const STACK_BYTES: usize = 16 << 20;

/// The socket of `registry.listen`, which is not served yet.
pub struct BoundRegistry {
    listener: TcpListener,
    security: Security,
}

/// Binds the address of `registry.listen`, if there is one.
///
/// # Errors
/// The address cannot be bound, or cannot be protected as the settings ask.
pub fn bind(given: &StaticSettings) -> Result<Option<BoundRegistry>, MonitoringError> {
    let Some(address) = given.added(|_| None).registry_listen else {
        return Ok(None);
    };
    let refused = |reason: String| ListenError::new(&address, reason);
    address::split(&address).map_err(|error| refused(error.to_string()))?;
    let bound = TcpListener::bind(&address).and_then(|listener| {
        listener.set_nonblocking(true)?;
        Ok((listener.local_addr()?, listener))
    });
    let (local, listener) = bound.map_err(|error| refused(format!("{error}; choose another registry.listen")))?;
    let is_loopback = local.ip().to_canonical().is_loopback();
    let mut settings = given.of_registry();
    settings.sasl_plain_without_tls |= is_loopback;
    match settings.security_protocol {
        SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl if settings.sasl_enabled_mechanisms.is_empty() => {
            let reason = "the schema registry takes passwords and tokens, but no Kerberos tickets: add SCRAM-SHA-256 \
                          or OAUTHBEARER to sasl.enabled.mechanisms, or set registry.security.protocol=SSL with \
                          ssl.client.auth=required";
            return Err(refused(reason.into()).into());
        }
        SecurityProtocol::SaslPlaintext if !settings.sasl_plain_without_tls => {
            let reason = "the users of the schema registry would send their passwords without TLS: set \
                          registry.security.protocol=SASL_SSL, or sasl.plain.without.tls=true if the network is trusted";
            return Err(refused(reason.into()).into());
        }
        SecurityProtocol::Plaintext if !is_loopback => tracing::warn!(
            address,
            "the schema registry serves whoever reaches this address as User:ANONYMOUS: see docs/registry.md"
        ),
        _ => {}
    }
    let security = Security::load(&settings)?;
    Ok(Some(BoundRegistry { listener, security }))
}

impl BoundRegistry {
    /// Starts the threads, on the given cores.
    ///
    /// # Errors
    /// The system gives no thread.
    pub fn start(
        self,
        services: Router<Service>,
        shared: Arc<Shared>,
        clients: Arc<Clients>,
        cores: &[usize],
    ) -> io::Result<()> {
        let Self { listener, security } = self;
        let scheme = if security.tls.is_some() { "https" } else { "http" };
        tracing::info!("serving the schema registry at {scheme}://{}", listener.local_addr()?);
        let shards = Shards::new(services, shared, clients);
        let (keeper, handle) = Keeper::new(shards.clone());
        let (questions, asked) = flume::bounded(QUESTIONS_MAX);
        let counters = Arc::clone(&handle.counters);
        let mailbox = Mailbox { questions, counters };
        let of_keeper = shards.clone();
        spawn("registry-keeper", cores, async move || {
            of_keeper.wait_ready().await;
            keeper.run().await;
        })?;
        spawn("registry", cores, async move || {
            let front = Rc::new(Front::new(shards.clone(), handle));
            tokio::task::spawn_local(Rc::clone(&front).answer(asked));
            let logins = Logins::new(shards.clone(), security);
            tokio::task::spawn_local(async move { shards.connect(mailbox).await });
            http::serve(listener, logins, front).await;
        })
    }
}

fn spawn(name: &str, cores: &[usize], run: impl AsyncFnOnce() + Send + 'static) -> io::Result<()> {
    let allowed = millrace_runtime::set_of(cores);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let thread = thread::Builder::new().name(name.into()).stack_size(STACK_BYTES);
    thread.spawn(move || {
        // Without it the thread is where the scheduler puts it, maybe on a shard's core.
        let _ = sched_setaffinity(None, &allowed);
        tokio::task::LocalSet::new().block_on(&runtime, run());
    })?;
    Ok(())
}
