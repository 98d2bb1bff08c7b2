//! Flushes records that were acknowledged before they were flushed, as `flush.messages` allows, once
//! their topic's `flush.ms` is over.

use std::{cell::Cell, time::Duration};

use futures_lite::future;

use crate::{host::Host, shard::Shard, sync::WaitList};

/// A longer `flush.ms` (30 days) is no timer.
const FLUSH_MS_MAX: u64 = 30 * 24 * 3_600_000;

/// When the next flush is due.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Next {
    /// When to flush, by [`Host::uptime`].
    due: Duration,
    /// The shortest `flush.ms` of the appends since the last flush, or, without any, of those before.
    after: Duration,
    /// There were none since the last flush.
    is_repeat: bool,
}

/// One timer for all partitions of a shard.
#[derive(Default)]
pub(in crate::shard) struct FlushTimer {
    next: Cell<Option<Next>>,
    changed: WaitList,
    is_running: Cell<bool>,
}

impl<H: Host> Shard<H> {
    /// Has an append that asked for no flush flushed after `flush_ms`, with all others.
    pub(in crate::shard) fn arm_flush_timer(&self, flush_ms: i64) {
        // Kafka's default for "never" is the largest number.
        let Some(ms) = u64::try_from(flush_ms).ok().filter(|ms| *ms <= FLUSH_MS_MAX) else {
            return;
        };
        self.flush_after(Duration::from_millis(ms), false);
    }

    fn flush_after(&self, after: Duration, is_repeat: bool) {
        let timer = &self.0.flush_timer;
        let known = timer.next.get();
        if known.is_some_and(|next| !is_repeat && !next.is_repeat && next.after <= after) {
            return;
        }
        let due = self.0.host.uptime() + after;
        let new = Next { due, after, is_repeat };
        timer.next.set(Some(known.map_or(new, |next| Next {
            due: next.due.min(due),
            // Appends that missed a flush have the next one early, and not each that follows.
            ..if is_repeat && !next.is_repeat { next } else { new }
        })));
        if timer.is_running.replace(true) {
            timer.changed.wake_all();
            return;
        }
        let shard = self.clone();
        self.0.host.spawn_background(async move {
            shard.flush_when_due().await;
            shard.0.flush_timer.is_running.set(false);
        });
    }

    async fn flush_when_due(&self) {
        let inner = &self.0;
        let timer = &inner.flush_timer;
        while let Some(next) = timer.next.get() {
            if inner.is_closing.get() || self.check_healthy().is_err() {
                return;
            }
            let left = next.due.saturating_sub(inner.host.uptime());
            if !left.is_zero() {
                let earlier = timer.changed.wait(|| (timer.next.get() != Some(next)).then_some(()));
                future::or(inner.host.sleep(left), earlier).await;
                continue;
            }
            timer.next.set(None);
            if let Err(error) = inner.flush_journal().await {
                return self.take_offline(&error);
            }
            // Not yet written, or written during the flush.
            if inner.journal.has_unflushed() {
                self.flush_after(next.after, true);
            }
        }
    }
}
