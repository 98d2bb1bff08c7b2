//! Spreads the writes of a pass over time, while nothing waits for the pass. Written at the disk's full
//! speed, they lengthen the tail of appends (kernel-notes.md#bursts-of-write-back).

use std::time::Duration;

use futures_lite::future;

use crate::{host::Host, shard::Shard};

/// Time between two allowances of bytes. Whoever begins to wait for the pass waits so much longer.
const STEP: Duration = Duration::from_millis(4);
/// Write-back is so many times as fast as the appends since the last pass. The journal then grows by a
/// third during the pass, and keeps its slack.
const SPEED_UP: f64 = 3.0;
/// Lowest rate, bytes per second.
const RATE_MIN: f64 = (16 << 20) as f64;

impl<H: Host> Shard<H> {
    /// Runs a pass that begins so long after the last one began.
    pub(super) async fn spread<T>(&self, pass: impl Future<Output = T>, since_last: Duration) -> T {
        let inner = &self.0;
        let appended = inner.journal.needed_bytes() as f64 / since_last.max(STEP).as_secs_f64();
        let rate = (SPEED_UP * appended).max(RATE_MIN);
        let allowing = async {
            let mut step = STEP;
            while self.has_time() {
                inner.pace.allow(Some((rate * step.as_secs_f64()) as i64));
                let began = inner.host.uptime();
                inner.host.sleep(STEP).await;
                // A busy shard wakes late.
                step = inner.host.uptime() - began;
            }
            inner.pace.allow(None);
            future::pending().await
        };
        let done = future::or(pass, allowing).await;
        inner.pace.allow(None);
        done
    }

    /// Whether no task waits for the pass, and no append is about to.
    fn has_time(&self) -> bool {
        let inner = &self.0;
        inner.journal.has_slack()
            && inner.recent.bytes() <= inner.config.recent_bytes
            && !inner.disk_space.is_blocked()
            && !inner.small_segments.wants_pass()
            && !inner.write_back.is_waited_for()
    }
}
