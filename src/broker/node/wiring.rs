//! The calls from a lower layer to a higher one, which no import shows. A lower layer declares a
//! trait, and holds a [`Handle`] that implements it.
//!
//! | caller | trait | reaches |
//! |---|---|---|
//! | replication | [`Controller`] | the controller, to change an ISR or a leader |
//! | calls | [`Shards`] | the node's other shards |
//! | groups, share state | [`Metadata`], [`store::Metadata`] | the quorum, and new internal topics |
//! | dead letters | [`TopicCreator`] | the controller, for their topic |
//! | transactions | [`FirstShard`] | producer ids, the quorum, and the group coordinator |
//!
//! Three more are set by the higher layer as `src/broker/server/assemble.rs` builds it: `Peers` is
//! replication's `Connector`, `Service` is the dead letters' `Validator`, and each kind of call
//! gets its handler.

use std::rc::{Rc, Weak};

use bytes::Bytes;
use futures_lite::future::BoxedLocal;
use millrace_cluster::{
    controller::{brokers::IsrChange, deletions, topics::NewTopic, unproven::Report, yielding::Yield},
    metadata::NodeId,
};
use millrace_engine::{LeaderEpoch, Offset, PartitionKey, ProducerId, ShardId, kafka_batch::Marker};
use uuid::Uuid;

use super::{
    controller::{self, CaughtUp},
    leader_requests,
    services::NodePlatform,
    state::Node,
};
use crate::{
    coordinator::{
        groups::{GroupsDriver, Metadata},
        transactions::FirstShard,
    },
    error::BrokerError,
    replication::{
        calls::{self, CallRefusal, IncomingCall, Shards},
        services::Controller,
    },
    share::store::{self, TopicCreator},
};

/// Connects the layers of any shard.
pub(super) fn connect<P: NodePlatform>(node: &Rc<Node<P>>) {
    let handle = || Handle(Rc::downgrade(node));
    node.replication.controlled_by(handle());
    calls::start(&node.replication, handle());
    node.transactions.served_by(handle());
}

/// Connects the group coordinator of the first shard.
pub(super) fn connect_groups<P: NodePlatform>(node: &Rc<Node<P>>, groups: &GroupsDriver<P>) {
    groups.controlled_by(Handle(Rc::downgrade(node)));
    groups.keep_shares_in(Rc::clone(&node.share_store));
}

impl<P: NodePlatform> Controller for Rc<Node<P>> {
    fn alter_isr(&self, changes: Vec<(IsrChange, Option<usize>)>) -> BoxedLocal<Result<(), BrokerError>> {
        let node = Rc::clone(self);
        Box::pin(async move { leader_requests::alter_isr(&node, changes).await })
    }

    fn give_up(&self, partitions: Vec<(Uuid, u32)>) -> BoxedLocal<Result<(), BrokerError>> {
        let node = Rc::clone(self);
        Box::pin(async move { leader_requests::give_up(&node, partitions).await })
    }

    fn is_spare(&self, partition: PartitionKey, leader: NodeId) -> BoxedLocal<bool> {
        let node = Rc::clone(self);
        Box::pin(async move { leader_requests::is_spare(&node, partition.topic, partition.partition, leader).await })
    }

    fn yield_leaderships(&self, yields: Vec<Yield>) -> BoxedLocal<Result<(), BrokerError>> {
        let node = Rc::clone(self);
        Box::pin(async move { leader_requests::yield_leaderships(&node, yields).await })
    }

    fn report(&self, reports: Vec<(PartitionKey, LeaderEpoch, Report)>) -> BoxedLocal<Result<(), BrokerError>> {
        let node = Rc::clone(self);
        Box::pin(async move { leader_requests::report(&node, reports).await })
    }

    fn note_cleaned(&self, cleaned: Vec<(PartitionKey, Offset)>) -> BoxedLocal<Result<(), BrokerError>> {
        let node = Rc::clone(self);
        Box::pin(
            async move { leader_requests::change(&node, move |image| deletions::note_cleaned(image, &cleaned)).await },
        )
    }
}

/// A lower layer's reference to its node. It is weak, because the node owns the layers.
pub(super) struct Handle<P: NodePlatform>(pub(super) Weak<Node<P>>);

impl<P: NodePlatform> Handle<P> {
    fn node(&self) -> Rc<Node<P>> {
        self.0.upgrade().expect("a shard's node lives as long as its tasks run")
    }
}

impl<P: NodePlatform> Controller for Handle<P> {
    fn alter_isr(&self, changes: Vec<(IsrChange, Option<usize>)>) -> BoxedLocal<Result<(), BrokerError>> {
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

    fn report(&self, reports: Vec<(PartitionKey, LeaderEpoch, Report)>) -> BoxedLocal<Result<(), BrokerError>> {
        self.node().report(reports)
    }

    fn note_cleaned(&self, cleaned: Vec<(PartitionKey, Offset)>) -> BoxedLocal<Result<(), BrokerError>> {
        self.node().note_cleaned(cleaned)
    }
}

impl<P: NodePlatform> Shards for Handle<P> {
    fn deliver(&self, shard: ShardId, request: IncomingCall) -> BoxedLocal<Result<Bytes, CallRefusal>> {
        let node = self.node();
        let handle = |n: Rc<Node<P>>| async move { calls::handle(&n.replication, request).await };
        Box::pin(async move {
            let handled = node.router.call_elsewhere(shard.index(), handle).await;
            handled.unwrap_or(Err(CallRefusal::NotServed))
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
