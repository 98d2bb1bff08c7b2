//! When a request that has failed is sent again.

use std::time::{Duration, Instant};

use millrace_wire::{backoff::Backoff, kafka::errors::ResponseError};

use crate::{error::Error, network::Network};

/// The first pause after CONCURRENT_TRANSACTIONS. The markers that it waits for take about one flush.
const MARKER_PAUSE: Duration = Duration::from_millis(2);

/// The failures of a request since its last success.
#[derive(Debug, Default)]
pub(super) struct Retry {
    failures: u32,
    /// No attempt is made before it.
    pub(super) at: Option<Instant>,
    /// The latest failure.
    pub(super) error: Option<Error>,
}

impl Retry {
    pub(super) fn back_off(&mut self, network: &mut Network, error: Error) {
        self.failures = self.failures.saturating_add(1);
        let mut pause = network.backoff(self.failures);
        if error.code() == Some(ResponseError::ConcurrentTransactions) {
            pause = Backoff::new(MARKER_PAUSE, pause).pause(self.failures - 1);
        }
        (self.at, self.error) = (Some(network.now() + pause), Some(error));
    }

    /// Whether the pause is over. A time that has passed is forgotten, so that it wakes no driver.
    pub(super) fn is_due(&mut self, now: Instant) -> bool {
        self.at = self.at.filter(|at| *at > now);
        self.at.is_none()
    }
}

/// The earlier of two deadlines.
pub(super) fn earliest(a: Option<Instant>, b: Option<Instant>) -> Option<Instant> {
    a.into_iter().chain(b).min()
}
