//! The clients' machine, and their requests: these may get no response, or come again much later.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use bytes::Bytes;
use futures_lite::future;
use millrace_engine::{
    PartitionKey,
    disk::sim::{SimHost, SimRng},
    host::Host,
};
use millrace_net::kafka::messages::ApiRequest;

use crate::{
    call_faults::{Stray, Strays},
    cluster::{Cluster, Member},
    connection::{self, CLIENT_IP, Connection},
};

/// Time that a client waits for a response unless it is impatient, ms.
pub(crate) const PATIENCE_MS: u64 = 300;

/// Where a request goes.
#[derive(Clone, Copy)]
pub(crate) enum To {
    /// Mostly to the leader of this partition. Now and then the client's metadata is wrong.
    Leader(PartitionKey),
    Node(usize),
}

/// How a request is sent.
#[derive(Clone)]
pub(crate) struct Route {
    to: To,
    patience_ms: u64,
    may_repeat: bool,
    /// Held while the request may still take effect.
    stray: Option<Stray>,
}

impl From<To> for Route {
    fn from(to: To) -> Self {
        Self {
            to,
            patience_ms: PATIENCE_MS,
            may_repeat: false,
            stray: None,
        }
    }
}

impl To {
    /// For a request that may come again much later.
    pub(crate) fn repeatedly(self) -> Route {
        Route {
            may_repeat: true,
            ..self.into()
        }
    }

    pub(crate) fn within(self, patience_ms: u64) -> Route {
        Route::from(self).within(patience_ms)
    }
}

impl Route {
    pub(crate) fn within(self, patience_ms: u64) -> Self {
        Self { patience_ms, ..self }
    }

    pub(crate) fn holding(self, stray: Option<Stray>) -> Self {
        Self { stray, ..self }
    }
}

pub(crate) struct Wire {
    pub(crate) host: SimHost,
    pub(crate) cluster: Rc<Cluster>,
    rng: RefCell<SimRng>,
    /// Open connections without a request in flight.
    idle: RefCell<Vec<Connection>>,
    /// Requests that will come again.
    pub(crate) repeated: RefCell<Vec<(Route, Bytes)>>,
    /// Requests of version 1 that nothing tells from those of the next transaction.
    pub(crate) strays: Strays,
    /// Clients begin nothing new.
    pub(crate) is_closing: Cell<bool>,
    /// Every client holds a clone until it ends.
    running: Rc<()>,
}

impl Wire {
    pub(crate) fn new(seed: u64, cluster: &Rc<Cluster>) -> Self {
        Self {
            host: SimHost::new(),
            cluster: Rc::clone(cluster),
            rng: RefCell::new(SimRng::new(seed)),
            idle: RefCell::default(),
            repeated: RefCell::default(),
            strays: Strays::default(),
            is_closing: Cell::new(false),
            running: Rc::new(()),
        }
    }

    /// Starts a client.
    pub(crate) fn spawn(&self, client: impl Future<Output = ()> + 'static) {
        let running = Rc::clone(&self.running);
        self.host.spawn(async move {
            client.await;
            drop(running);
        });
    }

    pub(crate) fn has_clients(&self) -> bool {
        Rc::strong_count(&self.running) > 1
    }

    pub(crate) fn below(&self, n: u64) -> u64 {
        self.rng.borrow_mut().below(n)
    }

    pub(crate) fn one_in(&self, n: u64) -> bool {
        self.below(n) == 0
    }

    /// As [`one_in`](Self::one_in) while there are faults, and false afterwards.
    pub(crate) fn strikes(&self, n: u64) -> bool {
        self.cluster.call_faults.is_on.get() && self.one_in(n)
    }

    /// The time, ms.
    pub(crate) fn now(&self) -> i64 {
        self.host.now_ms()
    }

    pub(crate) async fn sleep(&self, ms: u64) {
        self.host.sleep(Duration::from_millis(ms)).await;
    }

    /// `None` if `task` has not ended within so many ms.
    pub(crate) async fn timeout<T>(&self, ms: u64, task: impl Future<Output = T>) -> Option<T> {
        let late = async {
            self.sleep(ms).await;
            None
        };
        future::or(async { Some(task.await) }, late).await
    }

    pub(crate) fn any_node(&self) -> usize {
        self.below(self.cluster.plan.nodes as u64) as usize
    }

    /// The node that a request goes to now.
    pub(crate) fn node_of(&self, to: To) -> Option<usize> {
        match to {
            To::Node(node) => Some(node),
            To::Leader(_) if self.one_in(30) => Some(self.any_node()),
            To::Leader(key) => self.cluster.leader_of(key),
        }
    }

    fn connect(&self, node: usize) -> Option<Connection> {
        let mut idle = self.idle.borrow_mut();
        idle.retain(|connection| !connection.is_closed());
        match idle.iter().position(|connection| connection.node == node) {
            Some(index) => Some(idle.remove(index)),
            None => Connection::open(&self.cluster, node, CLIENT_IP),
        }
    }

    /// Sends a request, and waits without a limit. After `None` the broker has closed the connection or died.
    pub(crate) async fn exchange<Q: ApiRequest>(&self, node: usize, version: i16, request: &Q) -> Option<Q::Response> {
        let connection = self.connect(node)?;
        let response = connection.exchange(version, request).await?;
        self.idle.borrow_mut().push(connection);
        Some(response)
    }

    /// Sends a request. `None` if no response has come in time; the broker may still act.
    pub(crate) async fn request<Q: ApiRequest>(
        &self,
        route: impl Into<Route>,
        version: i16,
        request: &Q,
    ) -> Option<Q::Response> {
        Some(self.request_at(route, version, request).await?.1)
    }

    /// As [`request`](Self::request), with the node that has responded.
    pub(crate) async fn request_at<Q: ApiRequest>(
        &self,
        route: impl Into<Route>,
        version: i16,
        request: &Q,
    ) -> Option<(usize, Q::Response)> {
        let (node, frame) = self.send(route.into(), connection::encode(version, request)).await?;
        Some((node, connection::decode::<Q>(version, &frame)))
    }

    async fn send(&self, route: Route, frame: Bytes) -> Option<(usize, Bytes)> {
        let has_faults = self.cluster.call_faults.is_on.get();
        if route.may_repeat && has_faults && self.one_in(15) {
            self.repeated.borrow_mut().push((route.clone(), frame.clone()));
        }
        let mut response = None;
        if let Some(connection) = self.node_of(route.to).and_then(|node| self.connect(node)) {
            connection.write(&frame);
            match self.timeout(route.patience_ms, connection.next_frame()).await {
                Some(frame) => {
                    response = frame.map(|frame| (connection.node, frame));
                    self.idle.borrow_mut().push(connection);
                }
                None => self.abandon(connection, route.stray),
            }
        }
        self.sleep(1).await;
        response.filter(|_| !(has_faults && self.one_in(40)))
    }

    /// Sends a request again, for which nobody waits.
    pub(crate) fn repeat(&self, (route, frame): (Route, Bytes)) {
        if let Some(connection) = self.node_of(route.to).and_then(|node| self.connect(node)) {
            connection.write(&frame);
            self.abandon(connection, route.stray);
        }
    }

    /// Hangs up, and holds `stray` until the broker is done with the connection's request.
    fn abandon(&self, connection: Connection, stray: Option<Stray>) {
        connection.shut_down();
        self.host.spawn(async move {
            connection.next_frame().await;
            drop(stray);
        });
    }

    /// Runs `task` inside a broker, for checks and faults that no request offers: on the partition's shard
    /// of a leader, or else on shard 0. `None` if it has not ended in time.
    pub(crate) async fn inside<T: 'static, F: Future<Output = T> + 'static>(
        &self,
        to: To,
        patience_ms: u64,
        task: impl FnOnce(Member) -> F,
    ) -> Option<T> {
        let (tx, rx) = flume::bounded(1);
        let member = match to {
            To::Node(node) => self.cluster.serving(node),
            To::Leader(key) => self.cluster.leader(key),
        };
        match member {
            Some(member) => {
                let (host, task) = (member.context.host.clone(), task(member));
                // The send fails if the client has given up.
                host.spawn(async move { _ = tx.send(task.await) });
            }
            None => drop(tx),
        }
        let result = self.timeout(patience_ms, rx.into_recv_async()).await;
        self.sleep(1).await;
        result?.ok()
    }
}
