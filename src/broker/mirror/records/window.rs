//! How much a lane asks for in one fetch. Does no I/O.
//!
//! A lane writes one response while it waits for the next. The size grows until the write takes as long as that
//! wait, so a distant source gets large fetches, and a near one takes little memory. It also grows until it fills
//! one commit, because a disk is slow with one small write at a time.

use std::time::Duration;

/// Bounds of a lane's limit. Kafka's responses end at 55 MiB by default. A larger batch comes alone.
pub(super) const LIMIT_BYTES: (u64, u64) = (64 << 10, 32 << 20);
/// The first size, and the least that the limit allows.
const FIRST_BYTES: u64 = 1 << 20;
/// The size grows only after a shorter wait, and shrinks after twice that, so that no response times out on a
/// slow link.
const SLOW: Duration = Duration::from_secs(1);

pub(super) struct Window {
    bytes: u64,
}

impl Default for Window {
    fn default() -> Self {
        Self { bytes: FIRST_BYTES }
    }
}

impl Window {
    pub(super) fn bytes(&self, limit: u64) -> u64 {
        self.bytes.min(limit)
    }

    /// Notes a response with `got` bytes of records, which the lane has `waited` for while it has `written`
    /// the one before, with a commit for each `piece_bytes`.
    pub(super) fn note(&mut self, got: u64, waited: Duration, (written, piece_bytes): (Duration, u64)) {
        if waited > 2 * SLOW || written > 4 * waited && self.bytes > piece_bytes {
            self.bytes = (self.bytes / 2).max(FIRST_BYTES);
        } else if got > self.bytes / 2 && (written < waited || self.bytes < piece_bytes) && waited < SLOW {
            self.bytes = (2 * self.bytes).min(LIMIT_BYTES.1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The MiB that a lane settles at in a catch-up, with this round trip and these rates in MiB/s.
    fn settled(round_trip_ms: u64, link_rate: u64, disk_rate: u64, piece_mib: u64) -> u64 {
        let (mut window, mut before) = (Window::default(), 0);
        for _ in 0..20 {
            let got = window.bytes(u64::MAX);
            let time = |bytes: u64, rate: u64| Duration::from_micros((bytes >> 20) * 1_000_000 / rate);
            let waited = Duration::from_millis(round_trip_ms) + time(got, link_rate);
            window.note(got, waited, (time(before, disk_rate), piece_mib << 20));
            before = got;
        }
        before >> 20
    }

    #[test]
    fn the_size_fits_the_distance() {
        assert_eq!(settled(0, 2_000, 200, 1), 1);
        assert_eq!(settled(70, 2_000, 100, 1), 16);
        assert_eq!(settled(70, 2_000, 1_000, 1), 32);
        assert_eq!(settled(70, 2, 1_000, 1), 2);
    }

    #[test]
    fn the_size_fills_a_commit_unless_the_link_is_slow() {
        assert_eq!(settled(0, 2_000, 200, 8), 8);
        assert_eq!(settled(70, 2, 1_000, 8), 2);
    }
}
