//! The clients' machine, and their requests: these may get no response, or come again much later.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use futures_lite::future;
use millrace_engine::{
    PartitionKey,
    disk::sim::{SimHost, SimRng},
    host::Host,
};

use crate::{
    call_faults::Strays,
    cluster::{Cluster, Member, NODES},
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

/// Sends a request again.
type Resend = Box<dyn FnOnce(&Wire)>;

pub(crate) struct Wire {
    pub(crate) host: SimHost,
    pub(crate) cluster: Rc<Cluster>,
    rng: RefCell<SimRng>,
    pub(crate) repeated: RefCell<Vec<Resend>>,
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

    pub(crate) fn any_node(&self) -> usize {
        self.below(NODES as u64) as usize
    }

    fn find(&self, to: To) -> Option<Member> {
        match to {
            To::Node(node) => self.cluster.serving(node),
            To::Leader(_) if self.one_in(30) => self.cluster.serving(self.any_node()),
            To::Leader(key) => self.cluster.leader(key),
        }
    }

    /// Has a node run `handle`. `None` if no response has come in time; the node may still act.
    pub(crate) async fn ask<T: 'static, F: Future<Output = T> + 'static>(
        &self,
        to: To,
        patience_ms: u64,
        handle: impl Fn(Member) -> F + 'static,
    ) -> Option<T> {
        self.exchange(to, patience_ms, true, handle).await
    }

    /// As [`ask`](Self::ask), for a request that never comes again.
    pub(crate) async fn ask_once<T: 'static, F: Future<Output = T> + 'static>(
        &self,
        to: To,
        patience_ms: u64,
        handle: impl Fn(Member) -> F + 'static,
    ) -> Option<T> {
        self.exchange(to, patience_ms, false, handle).await
    }

    async fn exchange<T: 'static, F: Future<Output = T> + 'static>(
        &self,
        to: To,
        patience_ms: u64,
        may_repeat: bool,
        handle: impl Fn(Member) -> F + 'static,
    ) -> Option<T> {
        let (tx, rx) = flume::bounded(1);
        let send = move |wire: &Self, tx: Option<flume::Sender<T>>| {
            let Some(member) = wire.find(to) else { return };
            let handling = handle(Rc::clone(&member));
            member.context.host.spawn(async move {
                let response = handling.await;
                // It fails if the client has given up.
                let _ = tx.map(|tx| tx.send(response));
            });
        };
        send(self, Some(tx));
        let has_faults = self.cluster.call_faults.is_on.get();
        match may_repeat && has_faults && self.one_in(15) {
            true => (self.repeated.borrow_mut()).push(Box::new(move |wire| send(wire, None))),
            false => drop(send),
        }
        let late = async {
            self.sleep(patience_ms).await;
            None
        };
        let response = future::or(async { rx.into_recv_async().await.ok() }, late).await;
        self.sleep(1).await;
        response.filter(|_| !(has_faults && self.one_in(40)))
    }
}
