//! The [`Surroundings`] of a broker: QUIC and TCP to other nodes, and files in its data folder.

use std::{io, rc::Rc, sync::atomic::Ordering};

use futures_lite::future::BoxedLocal;
use millrace_cluster::{
    metadata::{Image, NodeId, Registration},
    peer::{Hello, Introduction, StreamKind},
    raft::QuorumError,
};
use millrace_engine::ShardId;
use millrace_net::quic::LinkError;

use super::{
    admission, liveness,
    quorum::QuorumLink,
    services::{NodePlatform, Surroundings},
    state::Node,
};
use crate::{
    data_dir::registrations,
    peers::{Members, Peers, QuorumMember, dial},
    replication::{
        Replication,
        services::{LinuxQuic, Stream},
    },
};

/// Priority of the quorum's streams: above those with records.
const PRIORITY: i32 = 10;

impl NodePlatform for LinuxQuic {
    type Peers = Peers;
}

impl Surroundings<LinuxQuic> for Peers {
    fn replication(&self) -> &Rc<Replication> {
        &self.replication
    }

    fn members(&self) -> &Members {
        &self.members
    }

    fn contacts(&self) -> Vec<NodeId> {
        self.contacts.borrow().nodes().collect()
    }

    async fn open_quorum_stream(self: &Rc<Self>, to: NodeId) -> Result<Stream, LinkError> {
        let stream = dial::open(self, to, ShardId::FIRST, StreamKind::Quorum).await?;
        stream.tx.set_priority(PRIORITY);
        Ok(stream)
    }

    async fn watch(node: Rc<Node>, peer: NodeId, link: Rc<QuorumLink>) {
        liveness::watch(node, peer, link).await;
    }

    fn begin_registration(&self, registration: &Registration) -> io::Result<Option<Vec<[u8; 16]>>> {
        let context = &self.replication.context;
        let earlier = registrations::begin(&context.shared.data_dir, context.start, registration.incarnation)?;
        context.shared.registered_start.store(context.start, Ordering::Relaxed);
        let stored = self.stored_registrations.borrow();
        let logged = stored.get(&registration.node).map(|own| own.incarnation);
        Ok(earlier.map(|ids| ids.into_iter().chain(logged).collect()))
    }
}

impl QuorumMember for Rc<Node> {
    fn image(&self) -> Image {
        self.coordinator().controller.quorum.image()
    }

    fn catch_up(&self) -> BoxedLocal<bool> {
        let node = Rc::clone(self);
        Box::pin(async move {
            let quorum = Rc::clone(&node.coordinator().controller.quorum);
            quorum.with(|q| q.leader().is_some()) && quorum.catch_up(&node.context.host).await.is_some()
        })
    }

    fn receive(&self, from: NodeId, message: &[u8]) -> Result<(), QuorumError> {
        self.coordinator().controller.quorum.receive(from, message)
    }

    fn admit(&self, hello: Hello) -> BoxedLocal<Introduction> {
        let node = Rc::clone(self);
        Box::pin(async move { admission::admit(&node, &hello).await })
    }
}
