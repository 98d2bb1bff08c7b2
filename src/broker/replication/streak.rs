//! Keeps a stream with a backlog from holding its shard. The window of a stream has room for tens of thousands of
//! small frames, and urgent tasks cannot interrupt a task.

use millrace_engine::host::Host;

/// This takes a few milliseconds. Fewer frames would let clients add work faster than followers finish it.
const FRAMES_MAX: usize = 1_024;

/// Counts the frames of a stream.
#[derive(Default)]
pub(super) struct Streak(usize);

impl Streak {
    /// Counts a frame, and lets other tasks run after [`FRAMES_MAX`].
    pub(super) async fn extend(&mut self, host: &impl Host) {
        self.0 = (self.0 + 1) % FRAMES_MAX;
        if self.0 == 0 {
            host.yield_now().await;
        }
    }
}
