//! The built-in schema registry of a node. `millrace_schemas` makes its decisions, and this crate drives them on two
//! threads beside the shards.
//!
//! The first thread serves the `http` routes, and has the mailbox of the shards. Its `front` serves lookups
//! of known ids, and queues all else for the [`keeper`]. The keeper, on the second thread, follows the [`topic`]
//! through the first shard, and makes the changes. So a long comparison or a missing leader delays no lookup.

mod about;
mod batches;
mod front;
mod http;
pub mod keeper;
mod rights;
mod shards;
pub mod topic;

use std::{io, rc::Rc, sync::Arc, thread};

use millrace_broker::{
    kafka::{
        schemas::mailbox::Mailbox,
        service::{Clients, Service},
    },
    router::Router,
    server::MonitoringError,
    shard::context::Shared,
};
use millrace_http::Port;
use millrace_settings::StaticSettings;
use rustix::thread::sched_setaffinity;

use self::{front::Front, http::Api, keeper::Keeper, shards::Shards};

/// Questions of the shards that wait for the first thread.
const QUESTIONS_MAX: usize = 4096;
/// The parsers and comparisons recurse as deep as their limits allow, and are not optimised.
const STACK_BYTES: usize = 16 << 20;

/// The socket of `registry.listen`, which is not served yet.
pub struct BoundRegistry(Port);

/// Binds the address of `registry.listen`, if there is one.
///
/// # Errors
/// The address cannot be bound, or cannot be protected as the settings ask.
pub fn bind(given: &StaticSettings) -> Result<Option<BoundRegistry>, MonitoringError> {
    Ok(Port::of_registry(given)?.map(BoundRegistry))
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
        let Self(port) = self;
        tracing::info!("serving the schema registry at {}", port.url());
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
            let first = shards.first.clone();
            tokio::task::spawn_local(async move { shards.connect(mailbox).await });
            port.serve(first, Api::new(front)).await;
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
