//! Decides from the age of a journal's oldest write whether the disk is slow.
//!
//! A disk *hangs* if one write takes the timeout. It *crawls* if writes keep taking a quarter of the
//! timeout. Either makes it slow until it has had no such write for a quiet period. A write that
//! waits while the disk completes many others shows only that the disk is busy.

use millrace_load::{Watch, WatchLimits};

/// Time between two calls of [`DiskWatch::observe`], ms.
pub const INTERVAL_MS: i64 = WatchLimits::disk(0).look_ms;

/// The health of one shard's disk.
#[derive(Debug)]
pub struct DiskWatch {
    watch: Watch,
    written_bytes: u64,
}

impl DiskWatch {
    /// A healthy disk.
    #[must_use]
    pub fn new(timeout_ms: i64, now_ms: i64) -> Self {
        Self {
            watch: Watch::new(WatchLimits::disk(timeout_ms), now_ms),
            written_bytes: 0,
        }
    }

    /// As [`observe`](Self::observe), with a count of all bytes that the disk has written.
    pub fn observe_with_progress(&mut self, write_age_ms: i64, written_bytes: u64, now_ms: i64) -> bool {
        let before = std::mem::replace(&mut self.written_bytes, written_bytes);
        self.watch.note_progress(written_bytes - before, now_ms);
        self.observe(write_age_ms, now_ms)
    }

    /// Takes the age of the oldest write in flight, or 0. Returns whether the disk is slow.
    pub fn observe(&mut self, write_age_ms: i64, now_ms: i64) -> bool {
        self.watch.look(write_age_ms, false, now_ms);
        self.watch.is_distrusted(now_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_completes_much_is_slow_only_once_it_has_lost_a_write() {
        let slow_from = |bytes_per_ms: u64| {
            let mut watch = DiskWatch::new(1_000, 0);
            let mut times = (1..=600).map(|n| n * INTERVAL_MS);
            times.find(|now| watch.observe_with_progress(*now, now.unsigned_abs() * bytes_per_ms, *now))
        };
        assert_eq!(slow_from(0), Some(1_000));
        assert_eq!(slow_from(1_000), Some(2_000));
        assert_eq!(slow_from(20_000), Some(10_000));
    }

    #[test]
    fn a_pause_of_the_process_is_not_the_fault_of_the_disk() {
        let mut watch = DiskWatch::new(1_000, 0);
        assert!(!watch.observe(60_000, 60_000));
        assert!(!watch.observe(60_100, 60_100));
    }
}
