//! The leaders that a response names for partitions that this broker does not lead (KIP-951).

use std::collections::BTreeMap;

use bytestring::ByteString;
use millrace_engine::PartitionKey;
use millrace_net::kafka::errors::ResponseError;

use crate::{
    kafka::{
        errors::Failure,
        service::{Peer, Service},
    },
    node::services::NodePlatform,
    replication::services::LinuxQuic,
};

/// Where clients reach a leader.
pub(crate) struct Address {
    /// Host name or address.
    pub host: ByteString,
    /// Port.
    pub port: i32,
    /// Its rack.
    pub rack: Option<ByteString>,
}

/// The leaders of one response.
pub(crate) struct Leaders<'a, P: NodePlatform = LinuxQuic> {
    service: &'a Service<P>,
    listener: usize,
    /// Those named so far, by broker id.
    pub named: BTreeMap<i32, Address>,
}

impl<'a, P: NodePlatform> Leaders<'a, P> {
    /// For a response to this client.
    #[must_use]
    pub(crate) fn new(service: &'a Service<P>, peer: &Peer) -> Self {
        Self {
            service,
            listener: peer.listener,
            named: BTreeMap::new(),
        }
    }

    /// The leader's id and epoch if one of the failures is NOT_LEADER_OR_FOLLOWER and the leader is
    /// known. Otherwise -1 for both, after which clients back off and refresh their metadata.
    pub(crate) fn name<'f>(
        &mut self,
        key: PartitionKey,
        failures: impl IntoIterator<Item = &'f Failure>,
    ) -> (i32, i32) {
        let is_elsewhere = (failures.into_iter()).any(|failure| failure.error == ResponseError::NotLeaderOrFollower);
        is_elsewhere.then(|| self.find(key)).flatten().unwrap_or((-1, -1))
    }

    fn find(&mut self, key: PartitionKey) -> Option<(i32, i32)> {
        let view = self.service.context.view();
        let partition = view.image.partition(&key.topic, key.partition)?;
        let leader = partition.leader.filter(|leader| *leader != view.me)?;
        let endpoint = self.service.endpoints_of(self.listener).of_node(&view.image, leader)?;
        let rack = view.image.broker(leader)?.registration.rack.as_deref();
        self.named.entry(endpoint.id).or_insert_with(|| Address {
            host: endpoint.host.into(),
            port: endpoint.port.into(),
            rack: rack.map(ByteString::from),
        });
        Some((endpoint.id, partition.leader_epoch.0))
    }
}
