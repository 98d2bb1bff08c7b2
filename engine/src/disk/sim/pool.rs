//! A real pool for the simulated machines of a test's thread, which shows what their batches hold.

use std::{thread, time::Duration};

use millrace_runtime::memory::{self, NodeMemory, PageKind, PoolThread};

/// Room for a test that holds too much to show it.
const LIMIT_BYTES: usize = 192 << 20;
/// What an idle pool with that limit maps.
const IDLE_BYTES: usize = 8 << 20;

/// Batches of all simulated machines on this thread lie in a pool for as long as this value lives.
pub struct SimPool {
    _thread: PoolThread,
}

impl SimPool {
    /// Returns once the pool has its first pages.
    ///
    /// # Panics
    /// The thread has a pool already, or the host allows no further thread.
    #[must_use]
    #[expect(clippy::disallowed_methods, reason = "a real thread maps the pages")]
    pub fn start() -> Self {
        let node = NodeMemory::new(LIMIT_BYTES, 1, PageKind::Small);
        let pool = PoolThread::start(&node, "pages".into(), Vec::new()).expect("a thread");
        while memory::usage().mapped_bytes().map(|(_, bytes)| bytes).sum::<usize>() < IDLE_BYTES {
            thread::sleep(Duration::from_millis(1));
        }
        Self { _thread: pool }
    }

    /// The bytes of all chunks that a batch holds. Batches of up to 512 bytes lie outside the pool.
    #[must_use]
    pub fn held_bytes(&self) -> u64 {
        memory::usage().used_bytes as u64
    }
}
