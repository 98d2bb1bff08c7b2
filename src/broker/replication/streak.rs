//! Keeps a stream with a backlog from holding its shard. The window of a stream has room for tens of thousands of
//! small requests, and urgent tasks cannot interrupt a task.

use std::{future::poll_fn, pin::pin, time::Instant};

use millrace_engine::host::Host;

use super::{Replication, services::Platform};

/// This takes a few milliseconds. Fewer messages would let clients add work faster than followers finish it.
const MESSAGES_MAX: usize = 1_024;

/// The frames of a stream since it was last empty.
#[derive(Default)]
pub(super) struct Streak {
    /// Requests or responses since other tasks last ran.
    messages: usize,
    first_yield: Option<Instant>,
}

impl Streak {
    /// Counts the messages of the last frame, which has counted as one so far.
    pub(super) fn count(&mut self, messages: usize) {
        self.messages += messages.saturating_sub(1);
    }

    /// Waits for the next `frame`. Other tasks run after every [`MESSAGES_MAX`], and a lasting backlog counts as load.
    pub(super) async fn next<P: Platform, T>(
        &mut self,
        replication: &Replication<P>,
        frame: impl Future<Output = T>,
    ) -> T {
        self.messages += 1;
        if self.messages >= MESSAGES_MAX {
            self.messages = 0;
            let host = &replication.context.host;
            let began = *self.first_yield.get_or_insert_with(|| host.now());
            host.yield_now().await;
            replication.context.note_unread_frames(host.now() - began);
        }
        let mut frame = pin!(frame);
        poll_fn(|cx| {
            let polled = frame.as_mut().poll(cx);
            if polled.is_pending() {
                *self = Self::default();
            }
            polled
        })
        .await
    }
}
