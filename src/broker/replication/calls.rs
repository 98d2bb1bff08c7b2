//! Calls: requests with a response, from any shard to the shard that leads a partition. That is this
//! shard, another one of this node, or one of another node: `outgoing_calls.rs` sends to those, and
//! `incoming_calls.rs` runs the handlers.
//!
//! [`call`] makes one attempt. After an error the handler may have run, or may run later, so
//! handlers must be safe to repeat. Calls are not ordered.
//!
//! A handler runs to its end even if the caller gives up.

use std::{
    cell::{OnceCell, RefCell},
    collections::{BTreeMap, HashMap},
    rc::Rc,
    time::Duration,
};

use bytes::Bytes;
use futures_lite::future::{self, BoxedLocal};
use millrace_cluster::metadata::NodeId;
pub use millrace_cluster::replica::call::{CallKind, CallRefusal, PAYLOAD_MAX};
use millrace_engine::{
    LeaderEpoch, PartitionKey, ShardId,
    host::Host,
    sync::{Budget, WaitList},
};
use thiserror::Error;

pub use super::channel::Channel;
pub use super::incoming_calls::{handle, serve_stream};
use super::{
    Replication, incoming_calls,
    outgoing_calls::{self, Streams},
    services::Platform,
};

/// Longest wait for a response.
pub const TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes of the calls of one kind that a shard handles at once, or sends on one stream. Each kind
/// has its own, because handlers of one kind wait for calls of another.
pub(super) const KIND_BYTES: u64 = 16 << 20;
/// Least bytes charged for a call, for its task and its frames. [`KIND_BYTES`] then allows 16,384
/// calls.
const CALL_BYTES_MIN: u64 = 1 << 10;
/// Shards of a node that one call tries: the one known, the one that it names, and one more for a
/// core transfer in between.
const SHARDS_TRIED: usize = 3;

/// Why a call has no response. Only [`TooLarge`](Self::TooLarge) is certain to recur on a retry.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum CallError {
    /// The partition is not in this shard's metadata: it is deleted, or the metadata lags.
    #[error("the partition is not in this broker's metadata")]
    UnknownPartition,
    /// The partition has no leader, or its leader epoch has changed.
    #[error("the partition has no leader, or its leader has changed")]
    NotLeader,
    /// There is no connection to the leader.
    #[error("node {node} cannot be reached: {reason}")]
    Unreachable {
        /// The leader.
        node: NodeId,
        /// Why the connection failed or ended.
        reason: String,
    },
    /// The leader has no handler: it is starting or stopping.
    #[error("the partition's leader is starting or stopping")]
    NotServed,
    /// The leader is handling as many calls of this kind as it may.
    #[error("the partition's leader has too many calls in progress")]
    Busy,
    /// The request or the response is larger than [`PAYLOAD_MAX`].
    #[error("a call of {bytes} bytes exceeds the limit of {PAYLOAD_MAX}")]
    TooLarge {
        /// Its size.
        bytes: usize,
    },
    /// No response has come in [`TIMEOUT`].
    #[error("the partition's leader has not responded in {TIMEOUT:?}")]
    TimedOut,
}

/// A call, as it reaches a shard.
#[derive(Clone, Debug)]
pub struct IncomingCall {
    pub(super) channel: Channel,
    pub(super) partition: PartitionKey,
    /// The leader epoch that the caller knows.
    pub(super) epoch: LeaderEpoch,
    pub(super) payload: Bytes,
}

/// The other shards of this node.
pub trait Shards {
    /// Runs [`handle`] for a call on another shard, to completion.
    fn deliver(&self, shard: ShardId, request: IncomingCall) -> BoxedLocal<Result<Bytes, CallRefusal>>;
}

pub(super) struct Handler {
    pub(super) run: Box<dyn Fn(PartitionKey, Bytes) -> BoxedLocal<Bytes>>,
    /// Memory for calls from their arrival until their response is sent.
    pub(super) room: Rc<Budget>,
}

/// The calls that a shard makes and serves.
#[derive(Default)]
pub struct Calls {
    pub(super) handlers: RefCell<BTreeMap<Channel, Rc<Handler>>>,
    shards: OnceCell<Box<dyn Shards>>,
    pub(super) streams: Rc<Streams>,
    /// Where other nodes have redirected calls. Others go to a node's first shard.
    redirects: RefCell<HashMap<PartitionKey, (NodeId, ShardId)>>,
    /// Woken at every new view.
    pub(super) views: WaitList,
}

impl Calls {
    /// Registers this shard's handler for a kind. It gets the calls for the partitions that the
    /// shard leads by its metadata; their replicas may not be ready yet. Each call runs in a task of
    /// its own and to its end, even if the caller gives up, so the handler must bound its waits.
    ///
    /// # Panics
    /// The kind has a handler.
    pub fn serve<F>(&self, kind: impl Into<Channel>, handler: impl Fn(PartitionKey, Bytes) -> F + 'static)
    where
        F: Future<Output = Bytes> + 'static,
    {
        let handler = Handler {
            run: Box::new(move |partition, request| Box::pin(handler(partition, request))),
            room: Budget::new(KIND_BYTES),
        };
        let channel = kind.into();
        let before = self.handlers.borrow_mut().insert(channel, Rc::new(handler));
        assert!(before.is_none(), "{channel:?} has one handler");
    }

    /// As [`serve`](Self::serve), for a kind of call to nodes. Only the first shard gets those.
    ///
    /// # Panics
    /// The kind has a handler.
    pub fn serve_node<F>(&self, kind: impl Into<Channel>, handler: impl Fn(Bytes) -> F + 'static)
    where
        F: Future<Output = Bytes> + 'static,
    {
        self.serve(kind, move |_, request| handler(request));
    }

    pub(super) fn view_changed(&self) {
        self.views.wake_all();
    }

    /// Fails the calls to a node whose process has died or started again.
    pub(super) fn disconnect(&self, node: NodeId) {
        self.streams.disconnect(node);
    }
}

/// Lets a shard make calls. Call it once, from a task of ordinary priority: streams inherit that,
/// whoever needs them first.
///
/// # Panics
/// At the second time.
pub fn start<P: Platform>(replication: &Rc<Replication<P>>, shards: impl Shards + 'static) {
    let first = replication.calls.shards.set(Box::new(shards));
    assert!(first.is_ok(), "calls are started once");
    let streams = Rc::clone(&replication.calls.streams);
    (replication.context.host).spawn(outgoing_calls::open_streams(Rc::downgrade(replication), streams));
}

/// Bytes of [`KIND_BYTES`] that a call with this payload is charged.
pub(super) fn charge(payload: &Bytes) -> u64 {
    CALL_BYTES_MIN.max(payload.len() as u64)
}

/// Calls the handler of `kind` on the shard that leads `partition`. Builds that lack the kind refuse
/// the call or the stream, so call only at the feature level that introduces it.
///
/// # Errors
/// The leader is unknown, unreachable or busy, or has not responded in time, or a payload is too
/// large. An error may come without any wait: [`pause`] before the next attempt.
pub async fn call<P: Platform>(
    replication: &Rc<Replication<P>>,
    kind: impl Into<Channel>,
    partition: PartitionKey,
    request: Bytes,
) -> Result<Bytes, CallError> {
    if request.len() > PAYLOAD_MAX {
        return Err(CallError::TooLarge { bytes: request.len() });
    }
    let context = &replication.context;
    let leadership = || {
        let view = context.view();
        let image = view.image.partition(&partition.topic, partition.partition);
        image.map(|image| (image.leader, image.leader_epoch))
    };
    let (leader, epoch) = leadership().ok_or(CallError::UnknownPartition)?;
    let node = leader.ok_or(CallError::NotLeader)?;
    let request = IncomingCall {
        channel: kind.into(),
        partition,
        epoch,
        payload: request,
    };
    let superseded = replication.calls.views.wait(|| match leadership() {
        None => Some(Err(CallError::UnknownPartition)),
        Some(now) => (now != (leader, epoch)).then_some(Err(CallError::NotLeader)),
    });
    let late = async {
        context.sleep(TIMEOUT).await;
        Err(CallError::TimedOut)
    };
    future::or(reach(replication, node, request), future::or(superseded, late)).await
}

/// Finds the shard of `node` that has the partition, and calls it.
pub(super) async fn reach<P: Platform>(
    replication: &Rc<Replication<P>>,
    node: NodeId,
    request: IncomingCall,
) -> Result<Bytes, CallError> {
    let (calls, context) = (&replication.calls, &replication.context);
    let is_here = node == context.shared.node_id;
    let known = match is_here {
        true => context.view().placement.get(&request.partition).copied(),
        false => (calls.redirects.borrow().get(&request.partition))
            .filter(|(to, _)| *to == node)
            .map(|(_, shard)| *shard),
    };
    let mut shard = known.unwrap_or(ShardId::FIRST);
    for _ in 0..SHARDS_TRIED {
        let reply = match is_here {
            false => {
                let sent = calls.streams.send((node, shard), request.clone()).await;
                // The node may have come back with fewer shards.
                sent.inspect_err(|_| _ = calls.redirects.borrow_mut().remove(&request.partition))?
            }
            true if shard.index() == context.shard => incoming_calls::handle_apart(replication, request.clone()).await,
            true => {
                let shards = calls.shards.get().ok_or(CallError::NotServed)?;
                shards.deliver(shard, request.clone()).await
            }
        };
        shard = match reply {
            Ok(response) => return Ok(response),
            Err(CallRefusal::Elsewhere { shard }) => shard,
            Err(CallRefusal::NotLeader) => break,
            Err(CallRefusal::NotServed) => return Err(CallError::NotServed),
            Err(CallRefusal::Busy) => return Err(CallError::Busy),
            Err(CallRefusal::TooLarge { bytes }) => return Err(CallError::TooLarge { bytes: bytes as usize }),
        };
        if !is_here {
            note_redirect(replication, request.partition, (node, shard));
        }
    }
    Err(CallError::NotLeader)
}

fn note_redirect<P: Platform>(replication: &Replication<P>, partition: PartitionKey, to: (NodeId, ShardId)) {
    let view = replication.context.view();
    let mut redirects = replication.calls.redirects.borrow_mut();
    redirects.insert(partition, to);
    // Deleted partitions are dropped once they are at least half of the entries.
    if redirects.len() > 2 * view.image.partition_count() {
        redirects.retain(|key, _| view.image.partition(&key.topic, key.partition).is_some());
    }
}

/// Waits between two attempts: until the metadata changes, and for `longest` at most.
pub async fn pause<P: Platform>(replication: &Replication<P>, longest: Duration) {
    let context = &replication.context;
    let version = context.view().image.version;
    let has_changed = || context.view().image.version != version;
    super::after(context, longest, &replication.calls.views, has_changed).await;
}
