//! Calls to a node as a whole, which its first shard handles. They travel as those of
//! [`calls`] do, with the same limits, and name no partition.

use std::{ops::Range, rc::Rc};

use bytes::Bytes;
use futures_lite::future;
use millrace_cluster::{
    metadata::{NodeId, record},
    replica::repair_call::{Assembly, RepairRequest},
};
use millrace_engine::{LeaderEpoch, Offset, PartitionKey, scrub::SoundBatches};
use thiserror::Error;
use uuid::Uuid;

use super::{
    Replication,
    calls::{self, CallError, Channel, IncomingCall, PAYLOAD_MAX, TIMEOUT},
    services::Platform,
};

/// Why a call to a node has no response. Each text continues a sentence that begins with "node N".
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum NodeCallError {
    /// The node is fenced, or not registered.
    #[error("is down")]
    Down,
    /// There is no connection to the node.
    #[error("cannot be reached: {reason}")]
    Unreachable {
        /// Why the connection failed or ended.
        reason: String,
    },
    /// The node has no handler for this kind of call.
    #[error("is starting or stopping")]
    NotServed,
    /// The node is handling as many calls of this kind as it may.
    #[error("has too many requests in progress")]
    Busy,
    /// The request or the response is larger than [`PAYLOAD_MAX`].
    #[error("cannot exchange a message of {bytes} bytes: the limit is {PAYLOAD_MAX}")]
    TooLarge {
        /// Its size.
        bytes: usize,
    },
    /// No response has come in [`TIMEOUT`].
    #[error("has not responded in {} s", TIMEOUT.as_secs())]
    TimedOut,
}

impl From<CallError> for NodeCallError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Unreachable { reason, .. } => Self::Unreachable { reason },
            CallError::Busy => Self::Busy,
            CallError::TooLarge { bytes } => Self::TooLarge { bytes },
            CallError::TimedOut => Self::TimedOut,
            CallError::NotServed | CallError::NotLeader | CallError::UnknownPartition => Self::NotServed,
        }
    }
}

/// Calls the handler of `kind` on the first shard of `node`, which may be this node.
///
/// # Errors
/// The node is down, unreachable, busy or too old, or has not responded in time, or a payload is
/// too large. A call to another node ends as soon as that node is fenced.
///
/// # Panics
/// `kind` is for partitions.
pub async fn call_node<P: Platform>(
    replication: &Rc<Replication<P>>,
    kind: impl Into<Channel>,
    node: NodeId,
    request: Bytes,
) -> Result<Bytes, NodeCallError> {
    let channel = kind.into();
    assert!(channel.is_for_nodes(), "{channel:?} is for partitions");
    if request.len() > PAYLOAD_MAX {
        return Err(NodeCallError::TooLarge { bytes: request.len() });
    }
    let context = &replication.context;
    let obstacle = || match context.view().image.broker(node) {
        _ if node == context.shared.node_id => None,
        Some(broker) if !broker.fenced => None,
        _ => Some(Err(NodeCallError::Down)),
    };
    let request = IncomingCall {
        channel,
        partition: PartitionKey {
            topic: Uuid::nil(),
            partition: 0,
        },
        epoch: LeaderEpoch::NONE,
        payload: request,
    };
    let response = async { Ok(calls::reach(replication, node, request).await?) };
    let late = async {
        context.sleep(TIMEOUT).await;
        Err(NodeCallError::TimedOut)
    };
    future::or(replication.calls.views.wait(obstacle), future::or(response, late)).await
}

/// The batches at `offsets` that the replica on `node` can read without damage, or the first of them.
pub(crate) async fn sound_batches<P: Platform>(
    replication: &Rc<Replication<P>>,
    node: NodeId,
    key: PartitionKey,
    offsets: Range<Offset>,
) -> Result<SoundBatches, String> {
    let mut assembly = Assembly::default();
    loop {
        let request = record::encode(&RepairRequest::Batches {
            key: key.into(),
            from: offsets.start,
            until: offsets.end,
            skip: assembly.received(),
        });
        let response = call_node(replication, Channel::Scrub, node, request.into()).await;
        let response = response.map_err(|error| error.to_string())?;
        if let Some(sound) = assembly.add(&response).map_err(|error| error.to_string())? {
            return Ok(sound);
        }
    }
}
