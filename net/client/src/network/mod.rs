//! A client's connections and metadata, without I/O, clock or threads.
//!
//! A [`Machine`] owns a [`Network`] and sends its requests through it. A driver, or a simulation,
//! carries out the network's [`Action`]s and moves its bytes. This file has the methods for machines,
//! `events.rs` those for drivers, and `lookups.rs` those for metadata and coordinators.
//!
//! Invariant: the network never repeats a machine's request. Each request gets exactly one outcome,
//! in the order of its connection.

mod buffers;
mod connection;
mod events;
mod handshake;
mod local;
mod lookups;
mod metadata;
mod route;
mod single;

use std::{
    collections::VecDeque,
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use millrace_wire::{
    backoff::Backoff,
    kafka::messages::{ApiRequest, ApiVersionsResponse},
};
use uuid::Uuid;

use self::{
    connection::{BrokerConnection, Owner},
    handshake::Admission,
    lookups::Lookups,
    metadata::Metadata,
};
pub(crate) use self::{handshake::HandshakeError, metadata::request_for as metadata_request, single::Single};
pub use self::{
    local::LocalOffer,
    lookups::CoordinatorKind,
    metadata::{Broker, KnownTopic, PartitionPlace},
    route::{Action, ConnectionId, Endpoint, Expect, Lane, RequestId, Response, Route},
};
use crate::{
    config::{Config, Transport},
    error::Error,
};

/// Longest pause that a broker's throttle time can impose.
const THROTTLE_MAX: Duration = Duration::from_secs(300);

/// A producer, a consumer or an admin client as a state machine.
///
/// A driver calls [`Self::step`] after every event and at [`Self::next_step`]. After each step it
/// carries out the network's actions and writes its unsent bytes.
pub trait Machine: Send + 'static {
    /// Whether the machine takes data from the application, which is lost if the process ends before the machine.
    const TAKES_DATA: bool = false;

    /// The machine's network.
    fn network(&mut self) -> &mut Network;

    /// Takes responses and sends what can be sent. It is called often, mostly with nothing to do.
    fn advance(&mut self, now: Instant);

    /// The machine's next timer. A time in the past makes the driver spin.
    fn deadline(&self) -> Option<Instant>;

    /// Whether something that a caller may wait for has changed since the last call.
    fn take_news(&mut self) -> bool {
        true
    }

    /// Whether urgent work waits for a response. A caller that leaves then hands over to the keeper
    /// sooner.
    fn is_held_up(&self) -> bool {
        false
    }

    /// The application has dropped its last handle.
    fn abandon(&mut self, _now: Instant) {}

    /// Whether an abandoned machine still holds [data](Self::TAKES_DATA) that it will deliver.
    fn owes_delivery(&self) -> bool {
        false
    }

    /// Whether an abandoned machine has nothing left to do. It gets at most the request timeout.
    fn is_finished(&self) -> bool {
        true
    }

    /// An abandoned machine takes no further step.
    fn give_up(&mut self) {}

    /// Advances the network and the machine.
    fn step(&mut self, now: Instant) {
        self.network().advance(now);
        self.advance(now);
        self.network().send_lookups();
    }

    /// When the next step is due if no event comes first.
    fn next_step(&mut self) -> Option<Instant> {
        self.network().deadline().into_iter().chain(self.deadline()).min()
    }
}

/// A route, and what is remembered between its connections.
struct Slot {
    route: Route,
    connection: Option<BrokerConnection>,
    /// Connections that failed since the last response.
    failures: u32,
    failure: Option<Error>,
    retry_at: Option<Instant>,
}

/// The connections of one client to a cluster, and its view of that cluster.
///
/// Every request that expects a response gets exactly one outcome from [`Self::next_response`], in
/// order for each route. Requests are never repeated here: that is the machine's decision.
pub struct Network {
    config: Config,
    bootstrap: Vec<String>,
    /// Of this host, if connections may move to local sockets.
    boot_id: Option<Uuid>,
    /// The lanes that carry records, and so may use rings.
    record_lanes: &'static [Lane],
    now: Instant,
    random: fastrand::Rng,
    /// One for each route that was ever used, sorted by route.
    slots: Vec<Slot>,
    last_id: u64,
    actions: VecDeque<Action>,
    responses: VecDeque<(RequestId, Result<Response, Error>)>,
    /// No timer is due before this.
    next_timer: Option<Instant>,
    last_failure: Option<Error>,
    admission: Admission,
    metadata: Metadata,
    lookups: Lookups,
}

impl Network {
    /// A network without connections. `seed` decides the jitter of backoffs.
    ///
    /// # Errors
    /// [`Error::Config`] if a setting is invalid.
    pub fn new(config: &Config, now: Instant, seed: u64) -> Result<Self, Error> {
        Ok(Self {
            bootstrap: config.check()?,
            boot_id: None,
            record_lanes: &[Lane::Main, Lane::Fetch],
            config: config.clone(),
            now,
            random: fastrand::Rng::with_seed(seed),
            slots: Vec::new(),
            last_id: 0,
            actions: VecDeque::new(),
            responses: VecDeque::new(),
            next_timer: None,
            last_failure: None,
            admission: Admission::Unknown,
            metadata: Metadata::default(),
            lookups: Lookups::default(),
        })
    }

    /// Names the lanes that carry records, for a machine that sends no records on [`Lane::Main`].
    pub(crate) fn set_record_lanes(&mut self, lanes: &'static [Lane]) {
        self.record_lanes = lanes;
    }

    /// Its settings.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// The time of the last [`Self::advance`].
    #[must_use]
    pub fn now(&self) -> Instant {
        self.now
    }

    /// A number that follows from the seed. Not for secrets.
    pub fn random(&mut self) -> u64 {
        self.random.u64(..)
    }

    /// The pause after this many failures in a row.
    pub fn backoff(&mut self, failures: u32) -> Duration {
        let pauses = Backoff::new(self.config.backoff_min, self.config.backoff_max);
        (pauses.pause(failures.saturating_sub(1))).mul_f64(0.8 + 0.4 * self.random.f64())
    }

    /// Whether a request can be sent now. If the route has no connection, this starts one as soon
    /// as the backoff allows. A step follows whenever the result may have changed.
    pub fn ready(&mut self, route: Route) -> bool {
        let index = self.find(route).unwrap_or_else(|index| {
            let slot = Slot {
                route,
                connection: None,
                failures: 0,
                failure: None,
                retry_at: None,
            };
            self.slots.insert(index, slot);
            index
        });
        let slot = &self.slots[index];
        if let Some(connection) = &slot.connection {
            return connection.is_authenticated() && connection.throttled_until.is_none();
        }
        if slot.retry_at.is_none() {
            self.connect(index);
        }
        false
    }

    fn connect(&mut self, index: usize) {
        let route = self.slots[index].route;
        let address = match usize::try_from(!route.broker) {
            Ok(position) => self.bootstrap.get(position),
            Err(_) => self.metadata.brokers.get(&route.broker).map(|broker| &broker.address),
        };
        let Some(address) = address.cloned() else {
            self.slots[index].failure = Some(Error::NotConnected { broker: route.broker });
            return self.refresh_metadata();
        };
        self.last_id += 1;
        let (connection, deadline) = (ConnectionId(self.last_id), self.now + self.config.connect_timeout);
        self.slots[index].connection = Some(BrokerConnection::new(connection, route, &address, deadline));
        self.wake_at(deadline);
        let endpoint = Endpoint::Tcp(address);
        self.actions.push_back(Action::Connect { connection, endpoint });
    }

    /// The number of requests on a route that await their outcome.
    #[must_use]
    pub fn in_flight(&self, route: Route) -> usize {
        self.connection(route).map_or(0, BrokerConnection::in_flight)
    }

    /// Bytes of a route's requests that the socket has not taken yet.
    #[must_use]
    pub fn unsent_bytes(&self, route: Route) -> usize {
        self.connection(route).map_or(0, |connection| connection.outbox.len())
    }

    /// The highest version of `Q`, up to `highest`, that both sides know.
    ///
    /// # Errors
    /// [`Error::NotConnected`] if the route has no connection; [`Error::UnsupportedVersion`] or
    /// [`Error::UnsupportedVersion`] if there is no common version.
    pub fn version<Q: ApiRequest>(&self, route: Route, highest: i16) -> Result<i16, Error> {
        match self.established(route) {
            Some(connection) => connection.version(Q::KEY, highest),
            None => Err(Error::NotConnected { broker: route.broker }),
        }
    }

    /// What the broker said of itself when the route connected.
    #[must_use]
    pub fn api_versions(&self, route: Route) -> Option<&ApiVersionsResponse> {
        self.established(route).map(|connection| &connection.versions)
    }

    /// The finalized level of a feature, such as `transaction.version`, when the route connected.
    /// It is 0 if the broker did not name it.
    #[must_use]
    pub fn feature_level(&self, route: Route, name: &str) -> i16 {
        let mut features = self.api_versions(route).into_iter().flat_map(|v| &v.finalized_features);
        (features.find(|feature| feature.name == name)).map_or(0, |feature| feature.max_version_level)
    }

    /// The transport of a connected route.
    #[must_use]
    pub fn transport(&self, route: Route) -> Option<Transport> {
        self.established(route).map(|connection| connection.transport)
    }

    /// All connected routes with their transports.
    #[must_use]
    pub fn transports(&self) -> Vec<(Route, Transport)> {
        let routes = self.slots.iter().map(|slot| slot.route);
        routes
            .filter_map(|route| Some((route, self.transport(route)?)))
            .collect()
    }

    /// Queues a request that has one response.
    ///
    /// # Errors
    /// As [`Self::send_as`].
    pub fn send<Q: ApiRequest>(&mut self, route: Route, version: i16, request: &Q) -> Result<RequestId, Error> {
        self.send_as(route, version, request, Expect::Response)
    }

    /// Queues a request on a route that is [ready](Self::ready). Large byte fields are not copied.
    ///
    /// # Errors
    /// [`Error::NotConnected`] if the route has no connection; [`Error::Encode`] or
    /// [`Error::Encode`] if the request does not fit the protocol. Nothing is sent then.
    pub fn send_as<Q: ApiRequest>(
        &mut self,
        route: Route,
        version: i16,
        request: &Q,
        expect: Expect,
    ) -> Result<RequestId, Error> {
        self.submit(route, version, request, expect, Owner::Machine)
    }

    fn submit<Q: ApiRequest>(
        &mut self,
        route: Route,
        version: i16,
        request: &Q,
        expect: Expect,
        owner: fn(RequestId) -> Owner,
    ) -> Result<RequestId, Error> {
        let connection = self.find(route).ok().and_then(|i| self.slots[i].connection.as_mut());
        let Some(connection) = connection.filter(|connection| connection.is_authenticated()) else {
            return Err(Error::NotConnected { broker: route.broker });
        };
        self.last_id += 1;
        let id = RequestId(self.last_id);
        connection.send(&self.config, self.now, owner(id), version, request, expect)?;
        if let Some(deadline) = connection.deadline() {
            self.wake_at(deadline);
        }
        Ok(id)
    }

    /// The next outcome of a request. A lost connection fails all its requests.
    pub fn next_response(&mut self) -> Option<(RequestId, Result<Response, Error>)> {
        self.responses.pop_front()
    }

    /// Ends an [`Expect::Stream`] after its last frame. A further one is a protocol error.
    pub(crate) fn end_stream(&mut self, id: RequestId) {
        for connection in self.slots.iter_mut().filter_map(|slot| slot.connection.as_mut()) {
            connection.end_stream(id);
        }
    }

    /// Pauses a route for a response's throttle time (KIP-219).
    pub fn throttle(&mut self, route: Route, throttle_time_ms: i32) {
        let Ok(ms @ 1..) = u64::try_from(throttle_time_ms) else {
            return;
        };
        let until = self.now + Duration::from_millis(ms).min(THROTTLE_MAX);
        if let Some(connection) = self.find(route).ok().and_then(|i| self.slots[i].connection.as_mut()) {
            connection.throttle(until);
            self.wake_at(until);
        }
    }

    /// Closes a route's connection, without backoff. Its open requests fail.
    pub fn disconnect(&mut self, route: Route) {
        if let (Ok(index), Some(connection)) = (self.find(route), self.connection(route)) {
            let error = Error::Disconnected {
                address: connection.address.to_string(),
                source: Arc::new(io::Error::new(io::ErrorKind::ConnectionAborted, "the client closed it")),
            };
            self.close(index, &error);
            // The machine may already have taken this step's responses.
            self.wake_at(self.now);
        }
    }

    /// Closes a slot's connection and fails its requests.
    fn close(&mut self, index: usize, error: &Error) {
        let Some(connection) = self.slots[index].connection.take() else {
            return;
        };
        let id = connection.id;
        self.actions.push_back(Action::Close { connection: id });
        for owner in connection.into_owners() {
            match owner {
                Owner::Handshake => {}
                Owner::Lookup(id) => self.looked_up(id, Err(error.clone())),
                Owner::Machine(id) => self.responses.push_back((id, Err(error.clone()))),
            }
        }
    }

    /// Why a route's last connection failed, until another one succeeds.
    #[must_use]
    pub fn failure(&self, route: Route) -> Option<&Error> {
        self.slots[self.find(route).ok()?].failure.as_ref()
    }

    /// The latest failure of any connection or lookup, until a connection succeeds.
    #[must_use]
    pub fn last_failure(&self) -> Option<&Error> {
        self.last_failure.as_ref()
    }

    /// [`Self::last_failure`] if it is not retriable, such as a wrong password. Calls that wait for
    /// the cluster should fail with it.
    #[must_use]
    pub fn fatal_error(&self) -> Option<&Error> {
        self.last_failure().filter(|error| !error.is_retriable())
    }

    fn find(&self, route: Route) -> Result<usize, usize> {
        self.slots.binary_search_by_key(&route, |slot| slot.route)
    }

    fn connection(&self, route: Route) -> Option<&BrokerConnection> {
        self.slots[self.find(route).ok()?].connection.as_ref()
    }

    fn established(&self, route: Route) -> Option<&BrokerConnection> {
        self.connection(route).filter(|connection| connection.is_established)
    }

    fn wake_at(&mut self, time: Instant) {
        self.next_timer = Some(self.next_timer.map_or(time, |next| next.min(time)));
    }
}
