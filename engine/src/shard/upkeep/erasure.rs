//! Takes old records out of the journal and the memory journal, where a quiet shard would keep them for ever.
//!
//! Nothing notes which records were deleted. Instead each *round* erases all that was written before it began, and
//! rounds are half of the stated time apart. A shard that has written nothing since the last round touches no file.

use std::time::Duration;

use futures_lite::future;

use crate::{
    device::{Flow, Share},
    error::StorageError,
    host::Host,
    shard::Shard,
    types::ShardId,
};

/// The latest first round after a restart, since the age of what earlier starts have left is unknown. Until then the
/// disk is left to replicas that catch up.
const AFTER_RESTART: Duration = Duration::from_secs(60);
/// The setting may be longer than any timer.
const PERIOD_MAX: Duration = Duration::from_secs(365 * 24 * 3_600);
/// Time between two requests for what frees a file.
const RETRY: Duration = Duration::from_millis(250);

impl<H: Host> Shard<H> {
    /// Erases each record from the journals within `time_max` after it was written, until the shard closes or is
    /// offline. `shards` is the number of the node's shards: the journals of any others are erased too.
    pub async fn run_erasure(&self, time_max: Duration, shards: usize) {
        let inner = &self.0;
        let period = (time_max / 2).min(PERIOD_MAX);
        let mut began = inner.host.uptime();
        let is_restart = inner.config.incarnation > 1;
        let mut pause = if is_restart { period.min(AFTER_RESTART) } else { period };
        let mut disused = None;
        loop {
            inner
                .host
                .sleep(pause.saturating_sub(inner.host.uptime() - began))
                .await;
            if !self.may_erase() {
                return;
            }
            began = inner.host.uptime();
            pause = period;
            inner.staging.journal.erase_released();
            if let Err(error) = self.erase_journal(period).await {
                return self.take_offline(&error);
            }
            if let Err(error) = self.erase_disused_files(&mut disused, shards).await {
                tracing::warn!(
                    shard = %inner.config.shard,
                    %error,
                    "a journal file of an earlier start may still have deleted records: repair the disk; it is tried again"
                );
            }
        }
    }

    fn may_erase(&self) -> bool {
        !self.0.is_closing.get() && self.check_healthy().is_ok()
    }

    fn erasure_share(&self) -> Share<'_> {
        // The ring lacks a file meanwhile, as if write-back lagged.
        Share::Journals(&self.0.disk, Flow::WriteBack)
    }

    /// Erases all that the journal has now. It warns once if that takes more than `time_max`.
    async fn erase_journal(&self, time_max: Duration) -> Result<(), StorageError> {
        let inner = &self.0;
        let journal = &inner.journal;
        let began = inner.host.uptime();
        let mut is_logged = false;
        journal.begin_erasure();
        while journal.has_due_file() && self.may_erase() {
            let lent = async { Some(journal.lend_due_file().await) };
            let waited = async {
                // The rest of the current file would be lost to appends for as long as no pass succeeds.
                if !inner.disk_space.is_blocked() {
                    journal.leave_due_file();
                }
                if journal.has_finished_file() {
                    inner.write_back.want();
                }
                inner.host.sleep(RETRY).await;
                None
            };
            match future::or(lent, waited).await {
                Some(slot) => journal.erase(self.erasure_share(), slot).await?,
                None => inner.flush_journal().await?,
            }
            let is_late = journal.has_due_file() && inner.host.uptime() - began > time_max;
            if is_late && !std::mem::replace(&mut is_logged, true) {
                tracing::warn!(
                    shard = %inner.config.shard,
                    "deleted records may stay in the journal for longer than log.erasure.max.ms, because the disk is \
                     full or too slow for that time: free some space, or raise the setting"
                );
            }
        }
        Ok(())
    }

    /// Erases the journal files that this start does not use. `left` has those that an earlier call did not get to.
    async fn erase_disused_files(
        &self,
        left: &mut Option<Vec<(ShardId, u32)>>,
        shards: usize,
    ) -> Result<(), StorageError> {
        let journal = &self.0.journal;
        let files = left.take().map_or_else(|| journal.disused_files(shards), Ok)?;
        let left = left.insert(Vec::new());
        let mut result = Ok(());
        for (shard, slot) in files.into_iter().take_while(|_| self.may_erase()) {
            if let Err(error) = journal.erase_disused(self.erasure_share(), shard, slot).await {
                left.push((shard, slot));
                result = Err(error);
            }
        }
        result
    }
}
