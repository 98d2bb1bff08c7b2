//! A follower's responses on their way to a leader.

use std::{
    cell::{Cell, RefCell},
    rc::{Rc, Weak},
};

use bytes::Bytes;
use millrace_cluster::replica::{Answer, Request, frames, message::FollowerStatus};
use millrace_engine::{Offset, sync::WaitList};
use millrace_net::quic::LinkError;

use super::{
    Replication,
    services::{Platform, SendFrames},
    slot::Slot,
};

/// Shortest time between two notices that this shard is busy, ms.
const BUSY_NOTICE_MS: i64 = 200;
/// Most responses that one task waits for. It checks all of them whenever one is due.
const OWED_PER_TASK: usize = 64;

/// A response that is due once everything below `end` is durable.
pub(super) struct Owed {
    pub(super) slot: Rc<Slot>,
    pub(super) request: Request,
    pub(super) end: Offset,
}

/// A follower's way to its leader between two requests.
#[derive(Default)]
pub(super) struct LastRequest(RefCell<Option<(Weak<Outbox>, Request)>>);

impl LastRequest {
    pub(super) fn note(&self, outbox: &Rc<Outbox>, request: &Request) {
        self.0.replace(Some((Rc::downgrade(outbox), request.clone())));
    }

    /// Makes the leader probe the follower again. Otherwise the leader of a quiet partition would learn of a move to
    /// another core only from its next append, which would then wait for a new stream.
    pub(super) fn ask_for_probe(&self) {
        if let Some((outbox, request)) = self.0.take()
            && let Some(outbox) = outbox.upgrade()
        {
            outbox.push(&request, FollowerStatus::NotYet);
        }
    }
}

#[derive(Default)]
pub(super) struct Outbox {
    /// The leader is not told before this time that the shard is busy.
    next_notice_ms: Cell<i64>,
    has_notice: Cell<bool>,
    /// The responses whose tasks have not begun yet.
    owed: RefCell<Vec<Owed>>,
    responses: RefCell<Vec<Answer>>,
    wake: WaitList,
}

impl Outbox {
    pub(super) fn push(&self, request: &Request, status: FollowerStatus) {
        self.responses.borrow_mut().push(Answer {
            key: request.key,
            epoch: request.epoch,
            round: request.round,
            status,
        });
        self.wake.wake_all();
    }

    /// Returns whether the caller must start a task that calls [`take_owed`](Self::take_owed).
    #[must_use]
    pub(super) fn owe(&self, response: Owed) -> bool {
        let mut owed = self.owed.borrow_mut();
        owed.push(response);
        owed.len() % OWED_PER_TASK == 1
    }

    pub(super) fn take_owed(&self) -> Vec<Owed> {
        let mut owed = self.owed.borrow_mut();
        let count = owed.len().min(OWED_PER_TASK);
        owed.drain(..count).collect()
    }

    /// Tells the leader if load delays the responses, so that it does not take this follower for a straggler.
    pub(super) fn tell_if_busy<P: Platform>(&self, replication: &Replication<P>) {
        let now_ms = replication.context.turn_ms();
        if now_ms >= self.next_notice_ms.get() && replication.context.is_busy() {
            self.next_notice_ms.set(now_ms + BUSY_NOTICE_MS);
            self.has_notice.set(true);
            self.wake.wake_all();
        }
    }

    pub(super) async fn send(&self, mut tx: impl SendFrames) -> LinkError {
        loop {
            let is_due = || self.has_notice.get() || !self.responses.borrow().is_empty();
            self.wake.wait(|| is_due().then_some(())).await;
            let mut frames = frames::encode_responses(&self.responses.borrow());
            self.responses.borrow_mut().clear();
            if self.has_notice.take() {
                frames.insert(0, vec![Bytes::new()]);
            }
            if let Err(error) = tx.send(frames).await {
                return error;
            }
        }
    }
}
