//! What a driver needs for the shortest path on one host.

/// The pause between two polls of a spinning caller.
#[derive(Default)]
pub(super) struct Spinner {
    polls: u32,
}

impl Spinner {
    /// Yields now and then, in case the broker shares this core.
    pub(super) fn pause(&mut self) {
        self.polls = self.polls.wrapping_add(1);
        match self.polls % 64 {
            0 => std::thread::yield_now(),
            _ => std::hint::spin_loop(),
        }
    }
}
