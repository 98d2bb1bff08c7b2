//! A shard as the coordinator's drivers know it, and what the layers below need of them.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    rc::{Rc, Weak},
};

use bytes::Bytes;
use futures_lite::future::BoxedLocal;
use millrace_cluster::{
    controller::{brokers::IsrChange, topics::NewTopic, yielding::Yield},
    metadata::NodeId,
};
use millrace_engine::sync::WaitList;
use millrace_engine::{PartitionKey, ProducerId, ShardId, kafka_batch::Marker};
use uuid::Uuid;

use super::{
    brokers,
    controller::{self, CaughtUp, ControllerDriver},
    core_transfer::CoreTransfers,
    groups::{GroupsDriver, Metadata},
    producer_ids::ProducerIds,
    services::{NodePlatform, Surroundings},
    share::ShareCoordinator,
    transactions::{FirstShard, Transactions},
};
use crate::{
    error::BrokerError,
    peers::Peers,
    replication::{
        Replication,
        calls::{self, Refusal, Request, Shards},
        services::{Controller, LinuxQuic},
    },
    router::Router,
    shard::{context::Context, view::registered_anew},
    share::{
        dead_letters::DeadLetters,
        partitions::SharePartitions,
        store::{self, Store, TopicCreator},
    },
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
    /// The way to all share coordinators.
    pub share_store: Rc<Store<P>>,
    /// Writes and takes dead letters.
    pub dead_letters: Rc<DeadLetters<P>>,
    /// The share partitions of the partitions that this shard leads.
    pub shares: Rc<SharePartitions<P>>,
    /// Runs work on other shards.
    pub router: Router<Self>,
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

impl Node {
    /// A shard without a coordinator.
    #[must_use]
    pub fn new(peers: Rc<Peers>, router: Router<Self>) -> Rc<Self> {
        Self::on_platform(peers, router)
    }
}

impl<P: NodePlatform> Node<P> {
    /// As [`new`](Node::new), on any platform.
    #[must_use]
    pub fn on_platform(peers: Rc<P::Peers>, router: Router<Self>) -> Rc<Self> {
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
                coordinator: RefCell::default(),
                suspects: RefCell::default(),
                registrations: WaitList::default(),
            }
        });
        node.replication.controlled_by(Handle(Rc::downgrade(&node)));
        calls::start(&node.replication, Handle(Rc::downgrade(&node)));
        node.transactions.served_by(Handle(Rc::downgrade(&node)));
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
        coordinator.groups.controlled_by(Handle(Rc::downgrade(self)));
        coordinator.groups.keep_shares_in(Rc::clone(&self.share_store));
        self.coordinator.replace(Some(Rc::new(coordinator)));
    }

    /// A producer id that nobody has used; `None` if the controller cannot assign one now.
    pub async fn unused_producer_id(self: &Rc<Self>) -> Option<ProducerId> {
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

impl<P: NodePlatform> Controller for Rc<Node<P>> {
    fn alter_isr(&self, changes: Vec<IsrChange>) -> BoxedLocal<Result<(), BrokerError>> {
        let node = Rc::clone(self);
        Box::pin(async move { brokers::alter_isr(&node, changes).await })
    }

    fn give_up(&self, partitions: Vec<(Uuid, u32)>) -> BoxedLocal<Result<(), BrokerError>> {
        let node = Rc::clone(self);
        Box::pin(async move { brokers::give_up(&node, partitions).await })
    }

    fn is_spare(&self, partition: PartitionKey, leader: NodeId) -> BoxedLocal<bool> {
        let node = Rc::clone(self);
        Box::pin(async move { brokers::is_spare(&node, partition.topic, partition.partition, leader).await })
    }

    fn yield_leaderships(&self, yields: Vec<Yield>) -> BoxedLocal<Result<(), BrokerError>> {
        let node = Rc::clone(self);
        Box::pin(async move { brokers::yield_leaderships(&node, yields).await })
    }
}

/// A node as the layers below hold it, which it owns.
struct Handle<P: NodePlatform>(Weak<Node<P>>);

impl<P: NodePlatform> Handle<P> {
    fn node(&self) -> Rc<Node<P>> {
        self.0.upgrade().expect("a shard's node lives as long as its tasks run")
    }
}

impl<P: NodePlatform> Controller for Handle<P> {
    fn alter_isr(&self, changes: Vec<IsrChange>) -> BoxedLocal<Result<(), BrokerError>> {
        self.node().alter_isr(changes)
    }

    fn give_up(&self, partitions: Vec<(Uuid, u32)>) -> BoxedLocal<Result<(), BrokerError>> {
        self.node().give_up(partitions)
    }

    fn is_spare(&self, partition: PartitionKey, leader: NodeId) -> BoxedLocal<bool> {
        self.node().is_spare(partition, leader)
    }

    fn yield_leaderships(&self, yields: Vec<Yield>) -> BoxedLocal<Result<(), BrokerError>> {
        self.node().yield_leaderships(yields)
    }
}

impl<P: NodePlatform> Shards for Handle<P> {
    fn deliver(&self, shard: ShardId, request: Request) -> BoxedLocal<Result<Bytes, Refusal>> {
        let node = self.node();
        let handle = |n: Rc<Node<P>>| async move { calls::handle(&n.replication, request).await };
        Box::pin(async move {
            let handled = node.router.call_elsewhere(shard.index(), handle).await;
            handled.unwrap_or(Err(Refusal::NotServed))
        })
    }
}

impl<P: NodePlatform> Metadata for Handle<P> {
    fn catch_up(&self) -> BoxedLocal<bool> {
        let node = self.node();
        let catch_up = |n: Rc<Node<P>>| async move { n.coordinator().controller.catch_up(&n).await };
        Box::pin(async move { node.router.call(&node, 0, catch_up).await == Ok(CaughtUp::Yes) })
    }

    fn create_internal(&self, topic: NewTopic) -> BoxedLocal<Result<(), BrokerError>> {
        let node = self.node();
        Box::pin(async move { controller::create_internal(&node, topic).await })
    }
}

impl<P: NodePlatform> TopicCreator for Handle<P> {
    fn create(&self, topic: NewTopic) -> BoxedLocal<Result<(), BrokerError>> {
        self.create_internal(topic)
    }
}

impl<P: NodePlatform> store::Metadata for Handle<P> {
    fn catch_up(&self) -> BoxedLocal<bool> {
        Metadata::catch_up(self)
    }
}

impl<P: NodePlatform> FirstShard for Handle<P> {
    fn unused_producer_id(&self) -> BoxedLocal<Option<ProducerId>> {
        let node = self.node();
        Box::pin(async move { node.unused_producer_id().await })
    }

    fn catch_up(&self) -> BoxedLocal<bool> {
        Metadata::catch_up(self)
    }

    fn write_offsets_marker(&self, partition: u32, marker: Marker) -> BoxedLocal<Result<(), BrokerError>> {
        let node = self.node();
        Box::pin(async move {
            // `__consumer_offsets` is led on the first shard only.
            if !node.is_coordinator() {
                return Err(BrokerError::NotLeader);
            }
            (node.coordinator().groups)
                .write_marker(&node.replication, partition, marker)
                .await
        })
    }
}
