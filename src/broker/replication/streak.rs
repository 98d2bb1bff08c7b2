//! Keeps a stream with a backlog from holding its shard. The window of a stream has room for tens of thousands of
//! small frames, and urgent tasks cannot interrupt a task.

use std::{future::poll_fn, pin::pin, time::Instant};

use millrace_engine::host::Host;

use super::{Replication, services::Platform};

/// This takes a few milliseconds. Fewer frames would let clients add work faster than followers finish it.
const FRAMES_MAX: usize = 1_024;

/// The frames of a stream since it was last empty.
#[derive(Default)]
pub(super) struct Streak {
    frames: usize,
    first_yield: Option<Instant>,
}

impl Streak {
    /// Waits for the next `frame`. Other tasks run after every [`FRAMES_MAX`], and a backlog that lasts counts as load.
    pub(super) async fn next<P: Platform, T>(
        &mut self,
        replication: &Replication<P>,
        frame: impl Future<Output = T>,
    ) -> T {
        self.frames += 1;
        if self.frames.is_multiple_of(FRAMES_MAX) {
            let host = &replication.context.host;
            let began = *self.first_yield.get_or_insert_with(|| host.now());
            host.yield_now().await;
            replication.note_own_delay(host.now() - began);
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
