//! Runs the handlers of the calls that reach this shard.

use std::{cell::RefCell, rc::Rc};

use bytes::Bytes;
use futures_lite::future;
use millrace_cluster::replica::call::{Call, CallRefusal, PAYLOAD_MAX, Reply};
use millrace_engine::{
    host::Host,
    sync::{Permit, WaitList},
};
use millrace_net::quic::LinkError;

use super::{
    Replication, after,
    calls::{Channel, Handler, IncomingCall, TIMEOUT, charge},
    services::{Platform, ReceiveFrames, SendFrames},
};

/// Replies that may wait for one stream. Beyond that the stream is not read.
const UNSENT_MAX: usize = 16_384;

/// A call that has its handler and its share of memory.
struct Accepted {
    request: IncomingCall,
    handler: Rc<Handler>,
    permit: Permit,
}

fn accept<P: Platform>(replication: &Replication<P>, request: IncomingCall) -> Result<Accepted, CallRefusal> {
    let handler = (replication.calls.handlers.borrow().get(&request.channel).cloned()).ok_or(CallRefusal::NotServed)?;
    let bytes = charge(&request.payload);
    if handler.room.free() < bytes {
        return Err(CallRefusal::Busy);
    }
    let mut permit = handler.room.nothing();
    permit.resize(bytes);
    Ok(Accepted {
        request,
        handler,
        permit,
    })
}

impl Accepted {
    /// The response, with the memory that it takes.
    async fn run<P: Platform>(mut self, replication: &Replication<P>) -> Result<(Bytes, Permit), CallRefusal> {
        if !self.request.channel.is_for_nodes() {
            check_leads(replication, &self.request).await?;
        }
        let response = (self.handler.run)(self.request.partition, self.request.payload).await;
        if response.len() > PAYLOAD_MAX {
            let bytes = response.len() as u64;
            return Err(CallRefusal::TooLarge { bytes });
        }
        self.permit.resize(charge(&response));
        Ok((response, self.permit))
    }
}

/// Fails unless this shard leads the partition. After an election the caller may have the metadata
/// first; waiting for it here saves the caller a pause.
async fn check_leads<P: Platform>(replication: &Replication<P>, request: &IncomingCall) -> Result<(), CallRefusal> {
    let (context, key) = (&replication.context, request.partition);
    let has_caught_up = || {
        let view = context.view();
        (view.image.partition(&key.topic, key.partition)).is_some_and(|p| p.leader_epoch >= request.epoch)
    };
    if !has_caught_up() {
        after(context, TIMEOUT, &replication.calls.views, has_caught_up).await;
    }
    let view = context.view();
    let leads = (view.image.partition(&key.topic, key.partition))
        .is_some_and(|p| p.leader == Some(view.me) && p.leader_epoch >= request.epoch);
    match view.placement.get(&key).filter(|_| leads) {
        None => Err(CallRefusal::NotLeader),
        Some(shard) if shard.index() != context.shard => Err(CallRefusal::Elsewhere { shard: *shard }),
        Some(_) => Ok(()),
    }
}

/// Handles a call of this node. The future must be run to its end.
///
/// # Errors
/// This shard does not lead the partition, has no handler or no room for the call, or the response
/// is too large.
pub async fn handle<P: Platform>(replication: &Replication<P>, request: IncomingCall) -> Result<Bytes, CallRefusal> {
    let (response, _) = accept(replication, request)?.run(replication).await?;
    Ok(response)
}

/// As [`handle`], in a task of its own: the future may be dropped.
pub(super) async fn handle_apart<P: Platform>(
    replication: &Rc<Replication<P>>,
    request: IncomingCall,
) -> Result<Bytes, CallRefusal> {
    let (shard, (tx, rx)) = (Rc::clone(replication), flume::bounded(1));
    replication.context.host.spawn(async move {
        // It fails if the caller has given up.
        let _ = tx.send(handle(&shard, request).await);
    });
    rx.into_recv_async().await.unwrap_or(Err(CallRefusal::NotServed))
}

/// Replies on their way to one shard of another node.
#[derive(Default)]
struct Outbox {
    frames: RefCell<Vec<Vec<Bytes>>>,
    /// The memory of their responses.
    permits: RefCell<Vec<Permit>>,
    /// Woken when a reply is added.
    filled: WaitList,
    /// Woken when the replies are taken.
    emptied: WaitList,
}

impl Outbox {
    fn push(&self, id: u64, result: Result<(Bytes, Permit), CallRefusal>) {
        let (refusal, response) = match result {
            Ok((response, permit)) => {
                self.permits.borrow_mut().push(permit);
                (None, response)
            }
            Err(refusal) => (Some(refusal), Bytes::new()),
        };
        self.frames.borrow_mut().push(Reply { id, refusal }.encode(response));
        self.filled.wake_all();
    }

    async fn send(&self, mut tx: impl SendFrames) -> LinkError {
        loop {
            (self.filled.wait(|| (!self.frames.borrow().is_empty()).then_some(()))).await;
            let (frames, _permits) = (self.frames.take(), self.permits.take());
            self.emptied.wake_all();
            if let Err(error) = tx.send(frames).await {
                return error;
            }
        }
    }
}

/// Serves a stream of calls from another node until it ends. Returns why it ended.
pub async fn serve_stream<P: Platform>(
    replication: &Rc<Replication<P>>,
    tx: P::Sender,
    mut rx: P::Receiver,
) -> LinkError {
    let outbox = Rc::new(Outbox::default());
    let receiving = async {
        loop {
            let has_room = || (outbox.frames.borrow().len() < UNSENT_MAX).then_some(());
            outbox.emptied.wait(has_room).await;
            match rx.next().await.map(|frame| frame.as_ref().map(Call::decode)) {
                Ok(Some(Ok((call, payload)))) => begin(replication, &outbox, call, payload),
                Ok(Some(Err(error))) => return LinkError::Garbage(error.to_string()),
                Ok(None) => return LinkError::Lost("the caller has closed it".into()),
                Err(error) => return error,
            }
        }
    };
    future::or(receiving, outbox.send(tx)).await
}

fn begin<P: Platform>(replication: &Rc<Replication<P>>, outbox: &Rc<Outbox>, call: Call, payload: Bytes) {
    let Some((channel, partition)) = Channel::read(call.kind, call.key.into()) else {
        return outbox.push(call.id, Err(CallRefusal::NotServed));
    };
    let request = IncomingCall {
        channel,
        partition,
        epoch: call.epoch,
        payload,
    };
    let accepted = match accept(replication, request) {
        Ok(accepted) => accepted,
        Err(refusal) => return outbox.push(call.id, Err(refusal)),
    };
    let (shard, outbox) = (Rc::clone(replication), Rc::downgrade(outbox));
    replication.context.host.spawn(async move {
        let result = accepted.run(&shard).await;
        if let Some(outbox) = outbox.upgrade() {
            outbox.push(call.id, result);
        }
    });
}
