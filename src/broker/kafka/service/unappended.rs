//! Counts the batches of a request or a connection that wait to be appended.

use std::{
    future::poll_fn,
    sync::atomic::{AtomicUsize, Ordering},
    task::Poll,
};

use atomic_waker::AtomicWaker;

/// A count of batches that are not in their logs yet, on all shards. One task at a time may wait
/// for it.
#[derive(Default, Debug)]
pub struct Unappended {
    count: AtomicUsize,
    waker: AtomicWaker,
}

impl Unappended {
    pub(in crate::kafka) fn add(&self, count: usize) {
        self.count.fetch_add(count, Ordering::AcqRel);
    }

    pub(in crate::kafka) fn note_appended(&self, count: usize) {
        if self.count.fetch_sub(count, Ordering::AcqRel) == count {
            self.waker.wake();
        }
    }

    pub(in crate::kafka) async fn wait_none(&self) {
        if self.count.load(Ordering::Acquire) == 0 {
            return;
        }
        poll_fn(|cx| {
            self.waker.register(cx.waker());
            match self.count.load(Ordering::Acquire) {
                0 => Poll::Ready(()),
                _ => Poll::Pending,
            }
        })
        .await;
    }
}
