//! The state of a shard that serves Kafka clients, and what connections and handlers exchange: the
//! client ([`Peer`]) and the response ([`Reply`]).
//!
//! Its parts are [`endpoints`] (addresses that clients see), [`sessions`] (of fetches),
//! [`share_sessions`], [`quotas`] (how fast clients may be), [`idle`] (closes connections without
//! traffic), `certificates` (ends connections with invalid ones), [`api_stats`], [`activity`] (what
//! each client does) and [`meter`] (counts that for one connection).

pub mod activity;
pub mod admission;
pub mod api_stats;
mod certificates;
pub mod endpoints;
pub mod idle;
pub(crate) mod lasting;
pub(crate) mod local;
pub mod meter;
mod owner;
mod peer;
pub(crate) mod probe;
pub mod quotas;
mod reply;
pub(crate) mod sessions;
pub mod share_sessions;
pub mod subscriptions;
mod unappended;

use std::{
    cell::{Cell, OnceCell, RefCell},
    net::IpAddr,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use millrace_engine::{
    delays::Delays,
    host::Host,
    pool::Allowance,
    sync::{Budget, Permit},
};

use self::{
    activity::{ClientActivity, ClientSample, throttled::Throttled, users::UserTotals},
    admission::Admission,
    api_stats::ApiStats,
    certificates::Certificates,
    endpoints::{Departures, Endpoints},
    idle::Connections,
    sessions::Sessions,
    share_sessions::ShareSessions,
    subscriptions::Subscriptions,
};
pub use self::{local::Local, owner::Owner, peer::Peer, reply::Reply, unappended::Unappended};
use super::{
    auth::{authorizer::Authorizer, password::VerifiedPasswords, security::Security},
    limits::{
        buckets::Buckets, connection_counts::ConnectionCounts, long_responses::LongResponses,
        request_memory::RequestMemory, response_memory::UnreadResponses, unpacking_memory::UnpackingMemory,
    },
    schemas::validation::Schemas,
};
use crate::{
    hangups::{Hangup, Hangups},
    log_rate_limiter::LogRateLimiter,
    node::{Node, services::NodePlatform},
    replication::{Replication, services::LinuxQuic},
    router::Router,
    shard::context::Context,
};
use crate::{
    mirror::{AccessControl, Mirrors},
    tiering::Tiering,
};

/// TLS handshakes and checks of passwords of one shard that compute at the same time, on helper
/// threads that others need, too.
const HANDSHAKES_MAX: u64 = 2;

/// Time between two checks for fetch sessions whose slots or memory other shards could use.
const SESSION_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The clients of all shards.
#[derive(Debug)]
pub struct Clients {
    /// Open connections.
    pub connections: ConnectionCounts,
    /// Notices clients that hang up.
    pub hangups: Arc<Hangups>,
    /// What clients may do.
    pub authorizer: Authorizer,
    /// How clients of each listener show who they are.
    pub listeners: Vec<Security>,
    /// Addresses of the listeners whose clients need not say who they are.
    pub open_at: Vec<IpAddr>,
    /// Sessions of the members of share groups.
    pub share_sessions: ShareSessions,
    pub users: UserTotals,
    pub throttled: Throttled,
}

impl Clients {
    /// Whether somebody who has reached this host at the address `local` can also reach a listener
    /// whose clients need not say who they are.
    #[must_use]
    pub fn serve_strangers_at(&self, local: IpAddr) -> bool {
        let is_there = |ip: &IpAddr| ip.is_unspecified() || *ip == local;
        self.open_at.iter().any(|ip| local.is_loopback() || is_there(ip))
    }
}

/// One shard's own part of the memory for clients, bytes. It may borrow the other shards' parts.
#[derive(Clone, Copy, Debug)]
pub struct Buffers {
    /// Requests that are received or handled.
    pub requests: u64,
    /// Responses to fetches.
    pub answers: u64,
    /// Other responses that clients do not read.
    pub unread: usize,
    /// Settings of topics and brokers in one response; a count.
    pub settings_told: usize,
    /// Fetch sessions.
    pub sessions: usize,
}

/// One shard, serving clients.
pub struct Service<P: NodePlatform = LinuxQuic> {
    /// Storage, clock, settings and view.
    pub context: Rc<Context<P::Host>>,
    /// The replicas of this shard.
    pub replication: Rc<Replication<P>>,
    /// This shard's layers below the Kafka protocol.
    pub node: Rc<Node<P>>,
    /// Runs work on other shards.
    pub router: Router<Self>,
    /// The clients of all shards.
    pub clients: Arc<Clients>,
    /// Addresses that clients of each listener are told.
    pub endpoints: RefCell<Vec<Arc<Endpoints>>>,
    /// Connections of this shard.
    pub connections: Connections,
    /// Requests that wait because this shard is saturated.
    pub admission: Admission,
    /// Sockets and rings for clients on this host.
    pub local: Local,
    /// TLS handshakes and checks of passwords that compute at the same time.
    pub handshakes: Rc<Budget>,
    pub(crate) passwords: VerifiedPasswords,
    /// Rates of clients that have quotas, on the first shard.
    pub buckets: Buckets,
    /// Fetch sessions of this shard's connections.
    pub sessions: RefCell<Sessions>,
    /// Memory for what connections keep between their fetches.
    pub(crate) watches: Rc<Budget>,
    /// Subscriptions of this shard's connections.
    pub subscriptions: Rc<Subscriptions>,
    /// Memory for requests.
    pub requests: RequestMemory,
    /// Memory for responses to fetches.
    pub answers: Rc<Budget>,
    /// Memory that waiting share fetches may add to the response memory when they get records. It
    /// is half as large.
    pub(crate) share_promises: Rc<Budget>,
    /// Memory for other responses, until clients have read them.
    pub unread: Rc<UnreadResponses>,
    /// Number of settings of topics and brokers that one response may hold without borrowing from
    /// other shards.
    pub settings_told_max: usize,
    /// Builds long responses one at a time.
    pub long_responses: LongResponses,
    /// Produce requests that are being handled.
    pub in_flight: Cell<usize>,
    /// Requests that were answered.
    pub stats: ApiStats,
    pub(crate) activity: ClientActivity,
    /// Decompressors, and memory for them.
    pub unpacking: UnpackingMemory,
    /// Held by whoever recompresses a large batch: another helper thread is left for others.
    pub repacking: Rc<Budget>,
    /// Held while transactional ids or clients are listed, so that the shard has at most one copy of them.
    pub listing: Rc<Budget>,
    /// Held while all delegation tokens are read, which takes one of the shard's helper threads.
    pub(crate) reading_tokens: Rc<Budget>,
    /// The last times that this shard's thread did not run its tasks.
    pub pauses: Delays,
    /// Recently fenced brokers that clients still see.
    pub departures: Rc<RefCell<Departures>>,
    /// Limits log lines about refused connections.
    pub refusals: LogRateLimiter,
    /// Limits log lines about connections that were closed because of what they sent.
    pub bad_connections: LogRateLimiter,
    /// Limits log lines about topics that could not be created automatically.
    pub refused_creations: LogRateLimiter,
    /// Limits log lines about refused requests for delegation tokens.
    pub(crate) refused_tokens: LogRateLimiter,
    /// Limits log lines about slow requests.
    pub slow_requests: LogRateLimiter,
    /// The way to the built-in schema registry.
    pub schemas: Schemas,
    certificates: Certificates,
    mirrors: OnceCell<Rc<Mirrors<P>>>,
    tiering: Rc<Tiering<P>>,
}

impl<P: NodePlatform> Service<P> {
    /// Waits until a handshake or a login may compute. Returns `None` if its client hangs up first.
    pub(crate) async fn handshake_turn(&self, hangup: &Hangup) -> Option<Permit> {
        let gone = async {
            hangup.wait().await;
            None
        };
        futures_lite::future::or(async { Some(self.handshakes.acquire(1).await) }, gone).await
    }

    /// A shard without connections.
    #[must_use]
    pub fn new(node: Rc<Node<P>>, router: Router<Self>, clients: Arc<Clients>, buffers: Buffers) -> Rc<Self> {
        let context = Rc::clone(&node.context);
        let pools = &context.shared.pools;
        let shards = context.shared.shards as u64;
        let slots = context.settings().max_incremental_fetch_session_cache_slots;
        let sessions = Sessions::of(
            pools.fetch_session_slots.allowance(slots as u64),
            pools.fetch_session_bytes.allowance(buffers.sessions as u64 * shards),
        );
        let response_bytes = buffers.answers * shards;
        let departures = Rc::new(RefCell::new(Departures::default()));
        let noting = Rc::clone(&departures);
        let unread = UnreadResponses::of(pools.other_responses.coarse_allowance(buffers.unread as u64 * shards));
        let host = context.host.clone();
        context.on_new_view(move |before, after| noting.borrow_mut().note(&before.image, &after.image, host.now()));
        let service = Rc::new(Self {
            tiering: Tiering::new(&node),
            context: Rc::clone(&node.context),
            replication: Rc::clone(&node.replication),
            local: Local::new(&node.context),
            node,
            router,
            clients,
            endpoints: RefCell::default(),
            connections: Connections::default(),
            admission: Admission::default(),
            handshakes: Budget::new(HANDSHAKES_MAX),
            passwords: VerifiedPasswords::default(),
            buckets: Buckets::default(),
            sessions: RefCell::new(sessions),
            watches: Budget::of(pools.watches.coarse_allowance(buffers.sessions as u64 * shards)),
            subscriptions: Subscriptions::new(&pools.subscriptions, response_bytes),
            requests: RequestMemory::shared(&pools.requests, buffers.requests * shards),
            answers: Budget::of(pools.fetch_responses.coarse_allowance(response_bytes)),
            share_promises: Budget::of(pools.share_promises.coarse_allowance(response_bytes / 2)),
            unread: Rc::clone(&unread),
            settings_told_max: buffers.settings_told,
            long_responses: LongResponses::new(unread),
            in_flight: Cell::new(0),
            stats: ApiStats::default(),
            activity: ClientActivity::new(context.now()),
            unpacking: UnpackingMemory::new(&context),
            repacking: Budget::new(1),
            listing: Budget::new(1),
            reading_tokens: Budget::new(1),
            pauses: Delays::default(),
            departures,
            refusals: LogRateLimiter::default(),
            bad_connections: LogRateLimiter::default(),
            refused_creations: LogRateLimiter::default(),
            refused_tokens: LogRateLimiter::default(),
            slow_requests: LogRateLimiter::default(),
            schemas: Schemas::default(),
            certificates: Certificates::default(),
            mirrors: OnceCell::new(),
        });
        if shards > 1 {
            context.host.spawn_background(Rc::clone(&service).release_sessions());
        }
        service
    }

    /// Gives the shard its mirrors, which reach those of other shards by `router`. Call it once.
    pub(crate) fn connect_mirrors(&self, router: Router<Mirrors<P>>) -> Rc<Mirrors<P>> {
        let access = AccessControl {
            is_on: self.clients.authorizer.is_on,
            allows_without_acl: self.clients.authorizer.allows_without_acl,
        };
        Rc::clone(self.mirrors.get_or_init(|| Mirrors::new(&self.node, router, access)))
    }

    pub fn tiering(&self) -> &Rc<Tiering<P>> {
        &self.tiering
    }

    pub fn mirrors(&self) -> &Rc<Mirrors<P>> {
        self.mirrors
            .get()
            .expect("a shard has its mirrors before its first request")
    }

    /// All clients of this shard as they are now. No ACL has been applied.
    pub async fn sample_clients(self: Rc<Self>) -> Vec<ClientSample> {
        self.activity.sample(&self.context.host).await
    }

    /// Returns unused fetch sessions to the node's pool while the broker runs.
    async fn release_sessions(self: Rc<Self>) {
        while !self.context.is_stopping() {
            self.context.sleep(SESSION_CHECK_INTERVAL).await;
            self.sessions.borrow_mut().release_unused(self.context.now());
        }
    }

    /// The allowance for the settings of topics and brokers in one response. Keep it until the
    /// response is built.
    pub(crate) fn settings_room(&self) -> Allowance {
        let pool = &self.context.shared.pools.settings;
        pool.allowance(self.settings_told_max as u64 * pool.shards())
    }

    /// Addresses that clients of the first listener are told.
    #[must_use]
    pub(crate) fn endpoints(&self) -> Arc<Endpoints> {
        self.endpoints_of(0)
    }

    /// Addresses that clients of a listener are told.
    #[must_use]
    pub(crate) fn endpoints_of(&self, listener: usize) -> Arc<Endpoints> {
        self.endpoints.borrow().get(listener).cloned().unwrap_or_default()
    }
}
