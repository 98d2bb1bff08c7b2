//! Renews this node's lease (`cluster::lease`) and hands it to every shard. A broker that the quorum hears, but
//! that gets no lease, fences itself.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use futures_lite::future;
use millrace_cluster::{
    controller::brokers,
    distance::Distance,
    health::{Resignation, Situation, can_resign},
    lease::{self, Lease},
    metadata::Image,
    raft::Quorum,
};
use millrace_engine::host::Host;

use super::{
    controller::{ControllerDriver, Standing},
    quorum::QuorumDriver,
    services::{NodePlatform, Surroundings},
    state::Node,
};

/// Renewals within the length of a short lease. With the default settings, 500 ms of the lease remain at each
/// renewal, which is more than most elections of the quorum's leader take.
const RENEWALS: u32 = 6;
/// Election timeouts that the failover timeout should last, so that requests outlast an election.
const ELECTIONS_MIN: u32 = 3;

/// Renews the lease until the broker stops. A node without a cluster needs none.
pub async fn run<P: NodePlatform>(node: &Rc<Node<P>>) {
    if !node.peers.members().is_cluster() {
        return;
    }
    let settings = node.context.settings();
    let failover = node.context.failover_timeout();
    if failover < settings.controller_quorum_election_timeout * ELECTIONS_MIN {
        tracing::warn!(
            "broker.failover.timeout.ms or broker.session.timeout.ms is less than {ELECTIONS_MIN} times \
             controller.quorum.election.timeout.ms: brokers may refuse requests while the metadata quorum elects a leader"
        );
    }
    let short = lease::length(failover);
    let long = lease::length(settings.broker_session_timeout);
    let controller = &node.coordinator().controller;
    let keeper = Keeper {
        node,
        controller,
        quorum: &controller.quorum,
        interval: short / RENEWALS,
        lease: Cell::new(Lease::Until(Duration::ZERO)),
        installed: Cell::new(node.context.host.time_since_boot()),
        distance: RefCell::new(Distance::new(node.context.shared.node_id, short, long)),
        asked_shards_ms: Cell::new(None),
    };
    future::or(
        keeper.keep_lease(),
        future::or(keeper.keep_metadata(), keeper.ask_shards()),
    )
    .await;
}

struct Keeper<'a, P: NodePlatform> {
    node: &'a Rc<Node<P>>,
    controller: &'a ControllerDriver,
    quorum: &'a QuorumDriver,
    /// Time between two renewals.
    interval: Duration,
    lease: Cell<Lease>,
    /// When every shard last had all metadata.
    installed: Cell<Duration>,
    distance: RefCell<Distance>,
    /// As in [`Situation`].
    asked_shards_ms: Cell<Option<i64>>,
}

impl<P: NodePlatform> Keeper<'_, P> {
    fn now(&self) -> Duration {
        self.node.context.host.time_since_boot()
    }

    fn holds(&self) -> bool {
        self.lease.get().holds(|| self.now())
    }

    fn next_length(&self) -> Duration {
        self.distance.borrow_mut().next_length(self.now())
    }

    async fn keep_lease(&self) {
        let standing = &self.controller.standing;
        hand_out(self.node, self.lease.get()).await;
        while !self.node.context.is_stopping() {
            let (began, length, before) = (self.now(), self.next_length(), standing.get());
            let confirmed = self.renew(length).await;
            let counts = before == standing.get() && before != Standing::Resigning;
            // A long lease needs the mark in the metadata for the whole renewal.
            let (lease, length) = (self.lease.get(), length.min(self.next_length()));
            let renewed = lease.after(confirmed.filter(|_| counts), self.now(), length);
            if renewed != lease {
                assert!(
                    !renewed.holds(|| confirmed.unwrap_or_default() + length)
                        && (renewed == Lease::Lost || standing.get() != Standing::Resigning),
                    "{renewed:?} for {length:?} from {confirmed:?}, while {:?}",
                    standing.get()
                );
                report(lease, renewed);
                self.lease.set(renewed);
                hand_out(self.node, renewed).await;
            }
            if self.holds() {
                standing.set(Standing::Usual);
            }
            let pause = (began + self.interval).saturating_sub(self.now());
            self.node.context.sleep(pause).await;
        }
    }

    /// The time from which a renewal counts; `None` if it has failed.
    async fn renew(&self, length: Duration) -> Option<Duration> {
        let (context, host) = (&self.node.context, &self.node.context.host);
        if self.quorum.with(Quorum::is_alone) {
            return Some(self.now());
        }
        if self.quorum.is_lost() {
            return None;
        }
        let mut confirmed = self.quorum.confirm(host).await?;
        let has_lapsed = !self.holds();
        if has_lapsed {
            // The quorum's leader may have proposed to fence this node before it heard from it again. It proposes
            // nothing of the kind for the length of a lease after that.
            let until = confirmed.asked + length;
            self.quorum.apply_log(host).await.then_some(())?;
            confirmed = self.quorum.confirm(host).await.filter(|_| self.now() < until)?;
        }
        let installing = async { self.controller.wait_installed(context, confirmed.version).await.is_ok() };
        let late = async {
            match has_lapsed {
                true => future::pending().await,
                false => context.sleep(2 * self.interval).await,
            }
            false
        };
        if future::or(installing, late).await {
            self.installed.set(confirmed.asked);
            return Some(confirmed.asked);
        }
        // The shards may be installing a large change. A successor waits for this node's replicas until they leave
        // the ISR for their lag.
        let is_recent = confirmed.asked < self.installed.get() + context.settings().replica_lag_time_max / 2;
        let is_registered = self.quorum.with(|q| q.image().is_active(q.node()));
        (!has_lapsed && is_recent && is_registered).then_some(confirmed.asked)
    }

    /// Tells the quorum how long this node's leases are, or that it gets none.
    async fn keep_metadata(&self) {
        let (context, quorum) = (&self.node.context, self.quorum);
        let session = context.settings().broker_session_timeout;
        let mut resignation = Resignation::new(self.interval, session, context.monotonic_ms());
        while !context.is_stopping() {
            context.sleep(self.interval).await;
            if let Some(took) = self.quorum.take_response_time() {
                self.distance.borrow_mut().observe(took, self.now());
            }
            let due = quorum.with(|q| self.distance.borrow().due(q.image(), self.now()));
            if resignation.look(self.situation(), context.monotonic_ms()) {
                self.resign().await;
            }
            // With a hanging core it could not fence others.
            if self.controller.standing.get() != Standing::Usual {
                quorum.hand_over();
            }
            let Some((is_distant, record)) = due else { continue };
            let is_committed = (quorum.change(&context.host, |_| (vec![record.clone()], ())).await).is_ok();
            resignation.note_mark(is_committed);
            if is_committed {
                self.distance.borrow_mut().committed(is_distant);
                report_distance(is_distant);
            }
        }
    }

    fn situation(&self) -> Situation {
        Situation {
            has_lease: self.holds(),
            is_replaceable: (self.quorum).with(|q| q.leader().is_some() && can_resign(q.image(), q.node())),
            is_overloaded: self.quorum.is_overloaded(&self.node.context),
            asked_shards_ms: self.asked_shards_ms.get(),
        }
    }

    /// While the node has no lease, finds out whether all its shards run urgent tasks.
    async fn ask_shards(&self) {
        let context = &self.node.context;
        while !context.is_stopping() {
            context.sleep(self.interval).await;
            if !self.holds() {
                self.asked_shards_ms.set(Some(context.monotonic_ms()));
                self.node.tell_shards(|_| {}).await;
                self.asked_shards_ms.set(None);
            }
        }
    }

    /// Fences this broker. It waits for no other shard, because one may hang.
    async fn resign(&self) {
        let (context, quorum, me) = (&self.node.context, self.quorum, self.quorum.node_id());
        tracing::error!(
            "this broker gets no lease, and hands over its partitions: one of its cores hangs, or the metadata quorum is \
             too far away for broker.session.timeout.ms"
        );
        self.controller.standing.set(Standing::Resigning);
        let decide = |image: &Image| match can_resign(image, me) {
            true => brokers::fence(image, me),
            false => Vec::new(),
        };
        let fencing = async {
            while !context.is_stopping() && quorum.change_in_parts(&context.host, decide).await.is_err() {
                context.sleep(self.interval).await;
            }
        };
        // The quorum's leader may fence it first, while its own proposal is lost.
        let fenced = (quorum.changes()).wait(|| quorum.with(|q| !q.image().is_active(me)).then_some(()));
        future::or(fencing, fenced).await;
        self.controller.standing.set(Standing::Resigned);
    }
}

fn report_distance(is_distant: bool) {
    match is_distant {
        true => tracing::warn!(
            "the metadata quorum responds too slowly for broker.failover.timeout.ms: if this broker falls silent, it is \
             fenced only after broker.session.timeout.ms"
        ),
        false => tracing::info!("broker.failover.timeout.ms applies to this broker again"),
    }
}

fn report(before: Lease, now: Lease) {
    if now == Lease::Lost {
        tracing::warn!(
            "the metadata quorum does not answer, and other nodes may have taken over: until it reaches the quorum, \
             this broker serves only the partitions and groups whose other replicas all confirm it"
        );
    } else if before == Lease::Lost {
        tracing::info!("the metadata quorum answers again");
    }
}

async fn hand_out<P: NodePlatform>(node: &Rc<Node<P>>, lease: Lease) {
    // A shard that hangs holds up the next renewal, and one that is busy does not.
    node.tell_shards(move |context| context.set_lease(lease)).await;
}
