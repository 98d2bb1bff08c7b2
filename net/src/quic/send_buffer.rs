//! Sizes the buffer of a connection whose sender orders its own work.
//!
//! A stream delivers in order, so whatever waits in quinn's buffer delays all that is written later. With a short
//! buffer the queue stays at the sender, where a small batch can pass large ones. `TCP_NOTSENT_LOWAT` does that for TCP.

use std::time::Duration;

/// The buffer lasts this long, so that the path stays busy while the sender's task waits for its turn.
const TIME: Duration = Duration::from_millis(20);
/// The least buffer, bytes.
const BYTES_MIN: u64 = 32 << 10;

/// The unsent bytes that keep a path busy for [`TIME`].
pub(super) fn bytes(congestion_window: u64, rtt: Duration) -> u64 {
    let carried = u128::from(congestion_window) * TIME.as_micros() / rtt.as_micros().max(1);
    u64::try_from(carried).unwrap_or(u64::MAX).max(BYTES_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_buffer_follows_the_rate_of_the_path() {
        for (congestion_window, rtt_us, expected) in [
            (100_000, 200, 10_000_000),
            (500_000, 50_000, 200_000),
            (50_000, 50_000, BYTES_MIN),
            (u64::MAX, 0, u64::MAX),
        ] {
            assert_eq!(bytes(congestion_window, Duration::from_micros(rtt_us)), expected);
        }
    }
}
