//! The caps of a simulated volume on requests and bytes. Operations pass them in order.

use std::time::Duration;

/// A longer read or write counts as several requests, as on a cloud volume.
const REQUEST_BYTES: usize = 256 << 10;
/// Unused time is saved up for at most so long, µs.
const BURST_US: i64 = 10_000;

#[derive(Default)]
pub(super) struct Caps {
    /// Time that each request uses of its cap, µs; 0 without a cap.
    pub(super) request_us: i64,
    pub(super) bytes_per_s: Option<u64>,
    /// Bytes that pass before the cap on bytes applies.
    pub(super) credit_bytes: u64,
    /// The allowance of each such slice of time is available at its beginning, as in a cgroup.
    pub(super) slice: Option<Duration>,
    /// The caps are used up until these times, µs.
    requests_until_us: i64,
    bytes_until_us: i64,
    pub(super) requests: u64,
    pub(super) bytes: u64,
}

impl Caps {
    /// Queues an operation of so many bytes, and returns its wait, ms.
    pub(super) fn admit(&mut self, bytes: usize, now_ms: i64) -> i64 {
        let requests = bytes.div_ceil(REQUEST_BYTES).max(1);
        self.requests += requests as u64;
        self.bytes += bytes as u64;
        let credited = self.credit_bytes.min(bytes as u64);
        self.credit_bytes -= credited;
        let bytes_us = (self.bytes_per_s).map_or(0, |rate| (bytes as u64 - credited) * 1_000_000 / rate);
        let slice_ms = self.slice.map_or(1, |slice| slice.as_millis() as i64);
        let earliest_us = match self.slice {
            Some(_) => now_ms / slice_ms * slice_ms * 1_000,
            None => now_ms * 1_000 - BURST_US,
        };
        self.requests_until_us = self.requests_until_us.max(earliest_us) + requests as i64 * self.request_us;
        self.bytes_until_us = self.bytes_until_us.max(earliest_us) + bytes_us.cast_signed();
        let until_ms = self.requests_until_us.max(self.bytes_until_us) / 1_000;
        (until_ms / slice_ms * slice_ms - now_ms).max(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The waits of operations that arrive together, and take 40 ms each.
    fn waits(caps: Caps) -> [i64; 5] {
        let mut caps = Caps {
            bytes_per_s: Some(1_000_000),
            ..caps
        };
        [(); 5].map(|()| caps.admit(40_000, 1_000))
    }

    #[test]
    fn bytes_pass_evenly_or_in_slices_once_the_credits_are_used_up() {
        assert_eq!(waits(Caps::default()), [30, 70, 110, 150, 190]);
        let credited = Caps {
            credit_bytes: 100_000,
            ..Caps::default()
        };
        assert_eq!(waits(credited), [0, 0, 10, 50, 90]);
        let sliced = Caps {
            slice: Some(Duration::from_millis(100)),
            ..Caps::default()
        };
        assert_eq!(waits(sliced), [0, 0, 100, 100, 200]);
    }
}
