//! Carries messages of the metadata quorum to one other member. Raft tolerates lost messages, so
//! they are dropped when they cannot be sent soon.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    time::Duration,
};

use bytes::Bytes;
use millrace_cluster::metadata::NodeId;
use millrace_engine::{host::Host, sync::WaitList};
use millrace_net::{backoff::Backoff, quic::LinkError};

use super::QuorumDriver;
use crate::{
    replication::services::{Platform, ReceiveFrames, SendFrames, Stream},
    shard::context::Context,
};

/// Name of this module in the log and in `logging.level`.
const LOG_TARGET: &str = "millrace::coordinator::quorum::link";

/// Messages that may wait; the oldest is dropped for the next.
const QUEUE: usize = 1_024;
/// Pause after the first failed connection attempt. It doubles up to [`RETRY_MAX`].
const RETRY_MIN: Duration = Duration::from_millis(50);
/// Longest pause.
const RETRY_MAX: Duration = Duration::from_millis(500);

/// Link to one member.
#[derive(Default)]
pub struct QuorumLink {
    queue: RefCell<VecDeque<Bytes>>,
    wake: WaitList,
    connected: Cell<bool>,
    ended: Cell<bool>,
    restarts: Cell<u64>,
}

impl QuorumLink {
    /// Queues a message.
    pub fn send(&self, message: Bytes) {
        let mut queue = self.queue.borrow_mut();
        // Old messages are useless once a member returns.
        let room = if self.connected.get() { QUEUE } else { 8 };
        while queue.len() >= room {
            queue.pop_front();
        }
        queue.push_back(message);
        drop(queue);
        self.wake.wake_all();
    }

    /// The member's process seems to have died: connects again.
    pub(crate) fn restart(&self) {
        self.restarts.set(self.restarts.get() + 1);
        self.wake.wake_all();
    }

    /// The member has left the quorum.
    pub fn end(&self) {
        self.ended.set(true);
        self.wake.wake_all();
    }

    /// Whether the member has left the quorum.
    pub fn has_ended(&self) -> bool {
        self.ended.get()
    }

    fn has_work(&self) -> bool {
        self.has_ended() || !self.queue.borrow().is_empty()
    }

    /// Keeps the link connected while the broker runs and the other node is a member. `open` opens
    /// a stream to it.
    pub(crate) async fn keep_connected<P: Platform>(
        &self,
        context: &Context<P::Host>,
        quorum: &QuorumDriver,
        to: NodeId,
        open: impl AsyncFn() -> Result<Stream<P>, LinkError>,
    ) {
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        let mut told = String::new();
        loop {
            // Connects only when there is something to send.
            self.wake.wait(|| self.has_work().then_some(())).await;
            if context.is_stopping() || self.has_ended() {
                return;
            }
            let error = match open().await {
                Ok(stream) => {
                    tracing::info!(target: LOG_TARGET, peer = %to, "connected to a member of the metadata quorum");
                    backoff.reset();
                    told.clear();
                    self.connected.set(true);
                    let ended = self.carry(stream).await;
                    self.connected.set(false);
                    ended
                }
                Err(error) => error,
            };
            quorum.unreachable(to);
            let error = error.to_string();
            // The same reason is logged once.
            if told != error && !context.is_stopping() {
                tracing::warn!(target: LOG_TARGET, peer = %to, error, "cannot reach a member of the metadata quorum");
                told = error;
            }
            context.host.sleep(backoff.next_pause()).await;
        }
    }

    async fn carry<P: Platform>(&self, stream: Stream<P>) -> LinkError {
        let Stream {
            connection,
            mut tx,
            mut rx,
        } = stream;
        let restarts = self.restarts.get();
        let sending = async {
            loop {
                let restarted = || self.restarts.get() != restarts;
                self.wake.wait(|| (self.has_work() || restarted()).then_some(())).await;
                if self.has_ended() {
                    return LinkError::Lost("it is no longer a member".into());
                }
                if restarted() {
                    return LinkError::Lost("its process has died".into());
                }
                let messages: Vec<Vec<Bytes>> = self.queue.borrow_mut().drain(..).map(|m| vec![m]).collect();
                if let Err(error) = tx.send(messages).await {
                    return error;
                }
            }
        };
        // The other side sends nothing on this stream.
        let ended = async {
            match rx.next().await {
                Ok(None) => LinkError::Lost("the peer has closed it".into()),
                Ok(Some(_)) => LinkError::Garbage("an unexpected frame".into()),
                Err(error) => error,
            }
        };
        let error = futures_lite::future::or(sending, ended).await;
        P::close(&connection, "the link has ended");
        error
    }
}
