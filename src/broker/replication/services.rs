//! What replication needs of others: the platform it runs on, connections to other nodes, and the
//! controller.

use bytes::Bytes;
use futures_lite::future::BoxedLocal;
use millrace_cluster::{
    controller::{brokers::IsrChange, unproven::Report, yielding::Yield},
    metadata::NodeId,
};
use millrace_engine::{LeaderEpoch, Offset, PartitionKey, ShardId, disk::linux::LinuxHost, host::Host};
use millrace_net::quic::{Connection, FrameReceiver, FrameSender, LinkError, PathStats};
use uuid::Uuid;

use crate::error::BrokerError;

/// Host and transport of the nodes: [`LinuxQuic`] in brokers, models in the simulation
/// (`tests/simulation`).
pub trait Platform: Sized + 'static {
    /// Files, clock and tasks.
    type Host: Host;
    /// A connection to another node. Streams end with it.
    type Connection: 'static;
    /// Frames to another node.
    type Sender: SendFrames;
    /// Frames from another node.
    type Receiver: ReceiveFrames;

    /// Closes a connection; the other node is told the reason.
    fn close(connection: &Self::Connection, reason: &str);

    /// The state of a connection's network path.
    fn path(connection: &Self::Connection) -> PathStats;

    /// Makes a sender wait once the connection has more unsent bytes than its path now carries in about 20 ms. Returns
    /// that number of bytes. The default sets no limit.
    fn fit_send_buffer(_connection: &Self::Connection) -> usize {
        usize::MAX
    }
}

/// Sends frames in order.
pub trait SendFrames: 'static {
    /// Sends frames that consist of parts. Waits for room in the stream.
    ///
    /// # Errors
    /// The stream has ended.
    fn send(&mut self, frames: Vec<Vec<Bytes>>) -> impl Future<Output = Result<(), LinkError>>;
}

/// Receives frames in order.
pub trait ReceiveFrames: 'static {
    /// The next frame; `None` once the other node has closed the stream.
    ///
    /// # Errors
    /// The connection is lost, or the frame is invalid.
    fn next(&mut self) -> impl Future<Output = Result<Option<Bytes>, LinkError>>;
}

/// The platform of brokers.
pub enum LinuxQuic {}

impl Platform for LinuxQuic {
    type Host = LinuxHost;
    type Connection = Connection;
    type Sender = FrameSender;
    type Receiver = FrameReceiver;

    fn close(connection: &Connection, reason: &str) {
        connection.close(reason);
    }

    fn path(connection: &Connection) -> PathStats {
        connection.path()
    }

    fn fit_send_buffer(connection: &Connection) -> usize {
        connection.fit_send_buffer()
    }
}

impl SendFrames for FrameSender {
    async fn send(&mut self, frames: Vec<Vec<Bytes>>) -> Result<(), LinkError> {
        Self::send(self, frames).await
    }
}

impl ReceiveFrames for FrameReceiver {
    async fn next(&mut self) -> Result<Option<Bytes>, LinkError> {
        Self::next(self).await
    }
}

/// An open stream to a shard of another node.
pub struct Stream<P: Platform = LinuxQuic> {
    /// Keeps the connection open.
    pub connection: P::Connection,
    /// Frames to the other node.
    pub tx: P::Sender,
    /// Frames from it.
    pub rx: P::Receiver,
}

/// Connects to other nodes.
pub trait Connector<P: Platform = LinuxQuic> {
    /// Opens a stream of replication to a shard of another node.
    fn open(&self, follower: NodeId, shard: ShardId) -> BoxedLocal<Result<Stream<P>, LinkError>>;

    /// Opens a stream of [calls](super::calls) to a shard of another node. The default refuses, for
    /// connectors that only replicate.
    fn open_calls(&self, node: NodeId, shard: ShardId) -> BoxedLocal<Result<Stream<P>, LinkError>> {
        let reason = format!("this connector opens no stream of calls to shard {shard} of node {node}");
        Box::pin(async { Err(LinkError::Lost(reason)) })
    }
}

/// The controller, as it is reached from any shard.
pub trait Controller {
    /// Proposes other ISRs for partitions that this node leads, each with the slack that it is to
    /// have.
    fn alter_isr(&self, changes: Vec<(IsrChange, Option<usize>)>) -> BoxedLocal<Result<(), BrokerError>>;

    /// Reports partitions, by topic id and index, whose replica here has failed: others are to lead
    /// them.
    fn give_up(&self, partitions: Vec<(Uuid, u32)>) -> BoxedLocal<Result<(), BrokerError>>;

    /// Makes sure that `leader` leads the partition, that the replica here is neither in sync nor
    /// eligible, and that no ISR proposed before takes it in. False if that is not so or not known.
    fn is_spare(&self, partition: PartitionKey, leader: NodeId) -> BoxedLocal<bool>;

    /// Has replicas with more records lead partitions that this node leads. The default refuses, for
    /// nodes that [trust their logs](super::Replication::set_logs_trusted).
    fn yield_leaderships(&self, _yields: Vec<Yield>) -> BoxedLocal<Result<(), BrokerError>> {
        Box::pin(async { Err(BrokerError::NotLeader) })
    }

    /// Stores what leaders on this node report of their comparisons of logs. The default refuses too.
    fn report(&self, _reports: Vec<(PartitionKey, LeaderEpoch, Report)>) -> BoxedLocal<Result<(), BrokerError>> {
        Box::pin(async { Err(BrokerError::NotLeader) })
    }

    /// Stores how far all replicas of these partitions have cleaned their logs. The default refuses too.
    fn note_cleaned(&self, _cleaned: Vec<(PartitionKey, Offset)>) -> BoxedLocal<Result<(), BrokerError>> {
        Box::pin(async { Err(BrokerError::NotLeader) })
    }
}
