//! Passes over all replicas of a shard, at the set rate.

use std::{cell::Cell, rc::Rc, time::Duration};

use millrace_engine::{
    Offset, PartitionKey, host::Host, pacer::Pacer, scrub::ScrubError, shard::Partition, sync::WaitList,
};

use super::{
    bookmark::{BookmarkFile, Place},
    count,
};
use crate::{
    replication::after,
    shard::{context::Context, topics::METADATA_KEY},
};

/// Longest delay of the first pass after a start, when the disk is already busy.
const FIRST_WAIT: Duration = Duration::from_secs(60);
/// Time between two saves of the bookmark during a pass.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);
/// The longest sleep before the wall clock is read again.
const SLEEP_MAX: Duration = Duration::from_secs(60);
/// Least size charged for a read, so that many small files cost no more I/O than a large one.
const READ_BYTES_MIN: u64 = 64 << 10;
/// Most unused time that the pacer saves up.
const BURST: Duration = Duration::from_millis(10);
/// Attempts at a segment that keeps changing, before it is left to the next pass.
const ATTEMPTS_MAX: u32 = 3;

struct Passes<'a, H: Host> {
    context: &'a Context<H>,
    bookmark_file: &'a BookmarkFile<H>,
    /// Woken at each new view, which may bring new settings.
    views: &'a WaitList,
    pacer: Pacer,
    /// When the bookmark was last saved ([`Host::uptime`]).
    saved: Cell<Duration>,
}

pub(super) async fn run<H: Host>(context: &Context<H>, bookmark_file: &BookmarkFile<H>, views: &WaitList) {
    let started = context.host.uptime();
    let passes = Passes {
        context,
        bookmark_file,
        views,
        pacer: Pacer::new(&context.shared.pools.scrubber_rate, &context.host, BURST),
        saved: Cell::new(started),
    };
    while !context.is_stopping() {
        count(context, |stats| {
            stats.pass_ended_ms = bookmark_file.bookmark.borrow().pass_ended_ms
        });
        match passes.time_to_pass(context.host.uptime() - started) {
            Duration::ZERO => _ = passes.pass().await,
            time => _ = passes.pause(time.min(SLEEP_MAX)).await,
        }
    }
}

impl<H: Host> Passes<'_, H> {
    /// Bytes per second of all shards together; `None` while scrubbing is off or the broker is
    /// stopping.
    fn rate(&self) -> Option<u64> {
        let of_node = self.context.settings().log_scrubber_io_max_bytes_per_second.0;
        (of_node > 0 && !self.context.is_stopping()).then_some(of_node)
    }

    fn time_to_pass(&self, since_start: Duration) -> Duration {
        if self.rate().is_none() {
            return Duration::MAX;
        }
        let (bookmark, interval) = (
            self.bookmark_file.bookmark.borrow(),
            self.context.settings().log_scrubber_interval,
        );
        // If the clock has gone back since a pass began, the difference counts as the pass's age.
        let age = |began_ms: i64| Duration::from_millis(self.context.wall_ms().abs_diff(began_ms));
        let last = bookmark.pass_began_ms.filter(|_| bookmark.next.is_none());
        let left = last.map_or(Duration::ZERO, |began_ms| interval.saturating_sub(age(began_ms)));
        left.max(interval.min(FIRST_WAIT).saturating_sub(since_start))
    }

    /// Sleeps, at most until the broker's settings change. Returns whether they have.
    async fn pause(&self, time: Duration) -> bool {
        let settings = self.context.settings();
        let have_changed = || !Rc::ptr_eq(&settings, &self.context.settings());
        after(self.context, time, self.views, have_changed).await;
        have_changed()
    }

    /// Begins a pass, or resumes the one in the bookmark. `None` if it was stopped.
    async fn pass(&self) -> Option<()> {
        let context = self.context;
        let from = {
            let mut bookmark = self.bookmark_file.bookmark.borrow_mut();
            if bookmark.next.is_none() {
                bookmark.pass_began_ms = Some(context.wall_ms());
            }
            *bookmark.next.get_or_insert_default()
        };
        let all = context.engine.partitions().into_iter().map(|partition| partition.key);
        let mut keys: Vec<PartitionKey> = all.filter(|key| *key >= from.key() && *key != METADATA_KEY).collect();
        let sort = move || {
            keys.sort_unstable();
            keys
        };
        for key in context.host.spawn_blocking(sort).await {
            if let Some(partition) = context.engine.partition(&key) {
                let offset = if key == from.key() { from.offset() } else { Offset(0) };
                self.verify_log(&partition, offset).await?;
            }
            context.host.yield_now().await;
        }
        self.bookmark_file.bookmark.borrow_mut().next = None;
        self.bookmark_file.bookmark.borrow_mut().pass_ended_ms = Some(context.wall_ms());
        self.bookmark_file.save().await;
        count(context, |stats| stats.passes += 1);
        Some(())
    }

    /// Verifies a log from `offset` to its current end, because the log may grow faster than it is
    /// read.
    async fn verify_log(&self, partition: &Partition, mut offset: Offset) -> Option<()> {
        let (context, log_end) = (self.context, partition.status().log_end);
        let mut attempts = 0;
        while offset < log_end && !partition.is_removed() {
            self.note_place(Place::new(partition.key, offset)).await;
            let verified = (context
                .engine
                .verify(partition, offset, async |bytes| self.pace(bytes).await))
            .await;
            self.rate()?;
            attempts += 1;
            offset = match verified {
                Ok(Some(verified)) => {
                    if let Some(path) = verified.rebuilt_index {
                        count(context, |stats| stats.rebuilt_indexes += 1);
                        let file = path.display();
                        tracing::warn!(partition = %partition.key, %file, "a damaged index was rewritten");
                    }
                    verified.until
                }
                Ok(None) => break,
                Err(ScrubError::Interrupted) if attempts < ATTEMPTS_MAX => continue,
                Err(error) => {
                    tracing::info!(partition = %partition.key, %offset, %error, "a segment is left to the next pass");
                    let is_next = |base: &Offset| *base > offset.max(partition.status().log_start);
                    let next = partition.with_state(|log| log.segments().iter().map(|s| s.base).find(is_next));
                    next.unwrap_or(log_end)
                }
            };
            attempts = 0;
        }
        Some(())
    }

    async fn note_place(&self, place: Place) {
        self.bookmark_file.bookmark.borrow_mut().next = Some(place);
        let now = self.context.host.uptime();
        if now - self.saved.get() >= SAVE_INTERVAL {
            self.saved.set(now);
            self.bookmark_file.save().await;
        }
    }

    /// Charges `bytes` that were just read, and waits until the rate allows more. Returns false if
    /// the pass must stop.
    async fn pace(&self, bytes: u64) -> bool {
        count(self.context, |stats| stats.verified_bytes += bytes);
        let Some(rate) = self.rate() else { return false };
        let host = &self.context.host;
        self.pacer.charge(host.uptime(), bytes.max(READ_BYTES_MIN), rate);
        while let Some(rate) = self.rate() {
            match self.pacer.wait(host.uptime(), rate) {
                Some(time) => _ = self.pause(time.min(SLEEP_MAX)).await,
                None => return true,
            }
        }
        false
    }
}
