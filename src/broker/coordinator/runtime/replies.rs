//! Requests that wait for a response of the state machine.

use std::{
    cell::{Cell, RefCell},
    collections::HashMap,
    future::poll_fn,
    task::{Poll, Waker},
};

use super::ReplyId;
use crate::hangups::Hangup;

/// A response, or the request that waits for it.
enum Pending<R> {
    Waits(Option<Waker>),
    Answered(R),
}

pub(super) struct Replies<R> {
    pending: RefCell<HashMap<ReplyId, Pending<R>>>,
    next: Cell<ReplyId>,
}

impl<R> Default for Replies<R> {
    fn default() -> Self {
        Self {
            pending: RefCell::default(),
            next: Cell::new(0),
        }
    }
}

impl<R> Replies<R> {
    /// An id for a new request.
    pub(super) fn expect(&self) -> Awaited<'_, R> {
        let id = self.next.replace(self.next.get() + 1);
        self.pending.borrow_mut().insert(id, Pending::Waits(None));
        Awaited { replies: self, id }
    }

    /// Passes a response to its request, unless that has stopped waiting.
    pub(super) fn respond(&self, id: ReplyId, response: R) {
        if let Some(pending) = self.pending.borrow_mut().get_mut(&id)
            && let Pending::Waits(Some(waker)) = std::mem::replace(pending, Pending::Answered(response))
        {
            waker.wake();
        }
    }
}

/// A request that waits.
pub(super) struct Awaited<'a, R> {
    replies: &'a Replies<R>,
    pub(super) id: ReplyId,
}

impl<R> Awaited<'_, R> {
    /// The response; `None` if the client hangs up first.
    pub(super) async fn response(&self, hangup: &Hangup) -> Option<R> {
        poll_fn(|cx| {
            let waits = Pending::Waits(Some(cx.waker().clone()));
            match self.replies.pending.borrow_mut().insert(self.id, waits) {
                Some(Pending::Answered(response)) => Poll::Ready(Some(response)),
                _ => hangup.poll(cx).map(|()| None),
            }
        })
        .await
    }
}

impl<R> Drop for Awaited<'_, R> {
    fn drop(&mut self) {
        self.replies.pending.borrow_mut().remove(&self.id);
    }
}
