//! One shard's layers below the Kafka protocol, and what only the first shard runs.

use std::{
    cell::{OnceCell, RefCell},
    collections::BTreeSet,
    rc::{Rc, Weak},
};

use millrace_cluster::metadata::NodeId;
use millrace_engine::ProducerId;
use millrace_engine::sync::{WaitList, concurrently};

use super::{
    controller::ControllerDriver,
    core_transfer::CoreTransfers,
    producer_ids::ProducerIds,
    services::{NodePlatform, Surroundings},
    wiring::{self, Handle},
};
use crate::{
    coordinator::{groups::GroupsDriver, share::ShareCoordinator, transactions::Transactions},
    replication::{Replication, services::LinuxQuic},
    router::Router,
    shard::{context::Context, view::registered_anew},
    share::{dead_letters::DeadLetters, partitions::SharePartitions, store::Store},
};

/// One shard of this node. The coordinator runs on the first one, and the others reach it through
/// the router.
pub struct Node<P: NodePlatform = LinuxQuic> {
    /// Storage, clock, settings and view.
    pub context: Rc<Context<P::Host>>,
    /// The replicas of this shard.
    pub replication: Rc<Replication<P>>,
    /// Connections to other nodes.
    pub peers: Rc<P::Peers>,
    /// Transactions on this shard.
    pub transactions: Rc<Transactions<P>>,
    /// The share coordinator of this shard.
    pub share_coordinator: Rc<ShareCoordinator<P>>,
    /// The client of all share coordinators.
    pub share_store: Rc<Store<P>>,
    /// Sends and receives dead letters.
    pub dead_letters: Rc<DeadLetters<P>>,
    /// The share partitions of the partitions that this shard leads.
    pub shares: Rc<SharePartitions<P>>,
    /// Runs work on other shards.
    pub router: Router<Self>,
    /// As `router`, for short work that must not queue behind clients.
    pub(crate) urgent_router: OnceCell<Router<Self>>,
    /// On the first shard, once it is a member of the metadata quorum.
    coordinator: RefCell<Option<Rc<Coordinator<P>>>>,
    /// Brokers whose process seems to have died: clients are not sent to them until others have
    /// taken over.
    pub suspects: RefCell<BTreeSet<NodeId>>,
    /// Wakes when a broker has started and registered.
    pub(super) registrations: WaitList,
}

/// What runs on the first shard only.
pub struct Coordinator<P: NodePlatform = LinuxQuic> {
    /// Changes of the metadata.
    pub controller: ControllerDriver,
    /// Consumer groups.
    pub groups: GroupsDriver<P>,
    /// Ids for idempotent producers.
    pub producer_ids: ProducerIds,
    /// Transfers of partitions between this node's cores.
    pub core_transfers: CoreTransfers,
}

impl<P: NodePlatform> Node<P> {
    /// A shard without a coordinator.
    #[must_use]
    pub fn new(peers: Rc<P::Peers>, router: Router<Self>) -> Rc<Self> {
        let replication = Rc::clone(peers.replication());
        let node = Rc::new_cyclic(|node| {
            let handle = || Handle(Weak::clone(node));
            let share_store = Store::new(&replication, handle());
            let dead_letters = DeadLetters::new(&replication, handle());
            Self {
                context: Rc::clone(&replication.context),
                transactions: Transactions::new(&replication),
                share_coordinator: ShareCoordinator::new(&replication, handle()),
                shares: SharePartitions::new(&replication, &share_store, &dead_letters),
                share_store,
                dead_letters,
                replication,
                peers,
                router,
                urgent_router: OnceCell::new(),
                coordinator: RefCell::default(),
                suspects: RefCell::default(),
                registrations: WaitList::default(),
            }
        });
        wiring::connect(&node);
        let suspecting = Rc::downgrade(&node);
        node.context.on_new_view(move |before, view| {
            // Its port for liveness may not be reachable any more.
            let Some(node) = suspecting.upgrade() else { return };
            for started in registered_anew(&before.image, &view.image) {
                node.suspects.borrow_mut().remove(&started);
                node.registrations.wake_all();
            }
        });
        node
    }

    /// This shard runs the coordinator from here on.
    pub(super) fn coordinate(self: &Rc<Self>, coordinator: Coordinator<P>) {
        wiring::connect_groups(self, &coordinator.groups);
        self.coordinator.replace(Some(Rc::new(coordinator)));
    }

    /// Has all shards run `work` at the same time, before their work for clients.
    pub(super) async fn tell_shards(self: &Rc<Self>, work: impl Fn(&Context<P::Host>) + Clone + Send + 'static) {
        let router = self.urgent_router.get().unwrap_or(&self.router);
        let tell = |shard| {
            let work = work.clone();
            router.call(self, shard, move |node| async move { work(&node.context) })
        };
        // A call fails only when this broker stops.
        concurrently(router.shards(), (0..router.shards()).map(tell)).await;
    }

    /// A producer id that nobody has used; `None` if the controller cannot assign one now.
    pub(crate) async fn unused_producer_id(self: &Rc<Self>) -> Option<ProducerId> {
        let next = |n: Rc<Self>| async move { n.coordinator().producer_ids.next(&n).await };
        self.router.call(self, 0, next).await.ok()?.ok()
    }

    /// Whether this shard runs the coordinator.
    #[must_use]
    pub fn is_coordinator(&self) -> bool {
        self.coordinator.borrow().is_some()
    }

    /// The coordinator of this node.
    ///
    /// # Panics
    /// On another shard than the first.
    #[must_use]
    pub fn coordinator(&self) -> Rc<Coordinator<P>> {
        Rc::clone(
            self.coordinator
                .borrow()
                .as_ref()
                .expect("the coordinator runs on shard 0"),
        )
    }
}
