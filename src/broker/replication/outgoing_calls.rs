//! Streams of calls to shards of other nodes. One is opened for the first call and stays open, so that a quiet
//! producer's transaction waits for no handshake. When it ends its calls fail, and the next call opens another.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::{Rc, Weak},
    time::Duration,
};

use bytes::Bytes;
use futures_lite::future;
use millrace_cluster::{
    metadata::NodeId,
    replica::call::{Call, CallRefusal, Reply},
};
use millrace_engine::{
    ShardId,
    host::Host,
    sync::{Budget, WaitList},
};
use millrace_net::quic::LinkError;

use super::{
    Replication,
    calls::{CallError, Channel, IncomingCall, KIND_BYTES, charge},
    services::{Platform, ReceiveFrames, SendFrames},
};

/// Least time between two failed attempts to connect, however fast callers retry.
const RETRY: Duration = Duration::from_millis(20);

type Destination = (NodeId, ShardId);

/// The streams of a shard.
#[derive(Default)]
pub(super) struct Streams {
    all: RefCell<BTreeMap<Destination, Rc<CallStream>>>,
    /// The streams that [`open_streams`] has not taken yet.
    new: RefCell<Vec<(Destination, Rc<CallStream>)>>,
    added: WaitList,
}

#[derive(Default)]
struct CallStream {
    next_id: Cell<u64>,
    /// Memory for the calls that wait for a reply. Further calls wait for their turn.
    room: RefCell<BTreeMap<Channel, Rc<Budget>>>,
    /// Frames by the ids of their calls.
    unsent: RefCell<BTreeMap<u64, Vec<Bytes>>>,
    waiting: RefCell<BTreeMap<u64, Rc<Awaited>>>,
    /// Why the stream has ended.
    end: RefCell<Option<String>>,
    /// Woken when there is something to send, and at the end.
    wake: WaitList,
}

/// The slot that receives one call's reply.
#[derive(Default)]
struct Awaited {
    reply: Cell<Option<Result<Bytes, CallRefusal>>>,
    wake: WaitList,
}

/// Takes a call out of its stream when the caller has the reply or gives up.
struct Entered<'a> {
    stream: &'a CallStream,
    id: u64,
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        self.stream.unsent.borrow_mut().remove(&self.id);
        self.stream.waiting.borrow_mut().remove(&self.id);
    }
}

impl Streams {
    /// Sends a call, and waits for its reply.
    pub(super) async fn send(
        &self,
        to: Destination,
        request: IncomingCall,
    ) -> Result<Result<Bytes, CallRefusal>, CallError> {
        let stream = Rc::clone(self.all.borrow_mut().entry(to).or_insert_with(|| {
            let stream = Rc::new(CallStream::default());
            self.new.borrow_mut().push((to, Rc::clone(&stream)));
            self.added.wake_all();
            stream
        }));
        let reply = stream.exchange(request).await;
        reply.map_err(|reason| CallError::Unreachable { node: to.0, reason })
    }

    pub(super) fn disconnect(&self, node: NodeId) {
        self.all.borrow_mut().retain(|(to, _), stream| {
            if *to == node {
                stream.finish("its process has ended".into());
            }
            *to != node
        });
    }
}

/// Runs each new stream in a task of its own, with this task's priority.
pub(super) async fn open_streams<P: Platform>(replication: Weak<Replication<P>>, streams: Rc<Streams>) {
    loop {
        let (to, stream) = streams.added.wait(|| streams.new.borrow_mut().pop()).await;
        let Some(replication) = replication.upgrade() else {
            return;
        };
        replication.context.host.clone().spawn(async move {
            let disconnected = stream.wake.wait(|| stream.end.borrow().is_some().then_some(None));
            let failed = async { Some(stream.run(&replication, to).await) };
            if let Some(error) = future::or(disconnected, failed).await {
                tracing::debug!(node = %to.0, shard = %to.1, %error, "a stream of calls has ended");
                replication.calls.streams.all.borrow_mut().remove(&to);
                stream.finish(error.to_string());
            }
        });
    }
}

impl CallStream {
    /// The reply, or why the stream has ended.
    async fn exchange(&self, request: IncomingCall) -> Result<Result<Bytes, CallRefusal>, String> {
        let room =
            Rc::clone((self.room.borrow_mut().entry(request.channel)).or_insert_with(|| Budget::new(KIND_BYTES)));
        let _permit = room.acquire(charge(&request.payload)).await;
        let (kind, key) = request.channel.write(request.partition);
        let call = Call {
            id: self.next_id.replace(self.next_id.get() + 1),
            kind,
            key: key.into(),
            epoch: request.epoch,
        };
        let awaited = Rc::new(Awaited::default());
        self.waiting.borrow_mut().insert(call.id, Rc::clone(&awaited));
        self.unsent.borrow_mut().insert(call.id, call.encode(request.payload));
        let _entered = Entered {
            stream: self,
            id: call.id,
        };
        self.wake.wake_all();
        let outcome = || (awaited.reply.take().map(Ok)).or_else(|| self.end.borrow().clone().map(Err));
        awaited.wake.wait(outcome).await
    }

    fn finish(&self, reason: String) {
        self.end.replace(Some(reason));
        self.wake.wake_all();
        for awaited in self.waiting.take().into_values() {
            awaited.wake.wake_all();
        }
    }

    /// Connects, and carries calls until that fails. The connection ends with the future.
    async fn run<P: Platform>(&self, replication: &Replication<P>, (node, shard): Destination) -> LinkError {
        match replication.connector().open_calls(node, shard).await {
            Ok(stream) => {
                let error = future::or(self.receive(stream.rx), self.send(stream.tx)).await;
                P::close(&stream.connection, "the stream of calls has ended");
                error
            }
            Err(error) => {
                replication.context.sleep(RETRY).await;
                error
            }
        }
    }

    /// The calls that other tasks have made since this one ran last go out in one write.
    async fn send(&self, mut tx: impl SendFrames) -> LinkError {
        loop {
            (self.wake.wait(|| (!self.unsent.borrow().is_empty()).then_some(()))).await;
            if let Err(error) = tx.send(self.unsent.take().into_values().collect()).await {
                return error;
            }
        }
    }

    async fn receive(&self, mut rx: impl ReceiveFrames) -> LinkError {
        loop {
            let (reply, response) = match rx.next().await.map(|frame| frame.as_ref().map(Reply::decode)) {
                Ok(Some(Ok(decoded))) => decoded,
                Ok(Some(Err(error))) => return LinkError::Garbage(error.to_string()),
                Ok(None) => return LinkError::Lost("the other node has closed it".into()),
                Err(error) => return error,
            };
            // The caller may have given up.
            let awaited = self.waiting.borrow_mut().remove(&reply.id);
            if let Some(awaited) = awaited {
                awaited.reply.set(Some(reply.refusal.map_or(Ok(response), Err)));
                awaited.wake.wake_all();
            }
        }
    }
}
