//! A replica is removed from this node, and another replica of the same partition may come later.
//!
//! The journal still holds the last records of the old replica then, and the last checkpoint names
//! its files. Replay must not take either for the new replica's. So an old replica is *purged*
//! before a new one begins:
//!
//! 1. It is forgotten, and writes nothing more to the journal or its files. A crash now leaves the
//!    old replica; or, if a checkpoint was stored since, an empty log, and records that follow
//!    nothing, which recovery leaves out.
//! 2. A record in the journal, behind all of its own, says that the log is empty. A crash now leaves
//!    an empty log; recovery removes what is left of the files.
//! 3. Its folder is removed, durably.
//! 4. The new replica may begin.
//!
//! Until the next start every checkpoint says that a purged partition is empty, since that of the
//! start may say otherwise. A partition whose topic was deleted does not come back: recovery leaves
//! its records out, and its files are removed when there is time.
//!
//! Invariant: a removed replica may return to the node only after its old journal records are
//! invalid and its files are gone. It must return to the same shard, whose journal holds those
//! records. The cluster crate's `Homes` ensures that.

use std::{cell::Cell, collections::BTreeSet, rc::Rc, time::Duration};

use bytes::Bytes;

use crate::{
    error::StorageError,
    format::batch::Batch,
    host::Host,
    journal::JournalEntry,
    log::Truncation,
    segment::{partition_dir, topic_dir},
    shard::{
        Shard,
        state::{Completion, PAUSE, ReplicaRemoval},
    },
    types::{Offset, PartitionKey},
};

/// Folders removed before other tasks have their turn: each rename takes 10-30 us.
const REMOVED_AT_ONCE: usize = 16;
/// Pause before a purge that failed is tried again.
const RETRY: Duration = Duration::from_secs(1);
/// How long a clean stop waits for purges. The next start completes them if need be.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

impl<H: Host> Shard<H> {
    /// Forgets a partition and removes its files, in the background. If `may_come_back`, it is
    /// purged; else its deletion must be durable in the metadata before.
    pub fn remove_partition(&self, key: &PartitionKey, may_come_back: bool) {
        if !may_come_back {
            // Recovery leaves deleted topics out: checkpoints need not say that it is empty.
            self.0.replica_removal.purged.borrow_mut().remove(key);
        }
        if self.detach(key).is_none() {
            return;
        }
        if may_come_back {
            return self.purge(*key);
        }
        let mut deleted = self.0.replica_removal.deleted.borrow_mut();
        if deleted.is_empty() {
            let shard = self.clone();
            self.0
                .host
                .spawn_background(async move { shard.remove_deleted().await });
        }
        deleted.push_back(*key);
    }

    /// Makes void all that an earlier replica of a partition may have left on this node, in the
    /// background. To be called before a replica begins of which recovery found nothing, unless it
    /// is the partition's first anywhere. It may begin after [`wait_purged`](Self::wait_purged).
    pub fn purge(&self, key: PartitionKey) {
        let removal = &self.0.replica_removal;
        removal.purged.borrow_mut().insert(key);
        let mut purging = removal.purging.borrow_mut();
        purging.push_back(key);
        if purging.len() == 1 {
            let shard = self.clone();
            self.0.host.spawn_background(async move { shard.purge_all().await });
        }
    }

    /// Whether an earlier replica of a partition is still being purged: appends are refused until
    /// then.
    #[must_use]
    pub fn is_purging(&self, key: &PartitionKey) -> bool {
        self.0.replica_removal.purging.borrow().contains(key)
    }

    /// The number of files and folders whose removal has failed and is being retried.
    #[must_use]
    pub fn stalled_removals(&self) -> usize {
        let ReplicaRemoval {
            purging, has_failed, ..
        } = &self.0.replica_removal;
        let purges = if has_failed.get() { purging.borrow().len() } else { 0 };
        purges + self.0.reaper.failed_count()
    }

    /// Waits until no earlier replica of a partition is being purged.
    ///
    /// # Errors
    /// [`StorageError::Offline`] if the journal has failed.
    pub async fn wait_purged(&self, key: &PartitionKey) -> Result<(), StorageError> {
        self.wait_removal(|| !self.is_purging(key)).await
    }

    async fn wait_removal(&self, is_reached: impl Fn() -> bool) -> Result<(), StorageError> {
        let reached = || is_reached().then_some(Ok(()));
        let failed = || self.check_healthy().err().map(Err);
        let changed = &self.0.replica_removal.purging_changed;
        changed.wait(|| reached().or_else(failed)).await
    }

    async fn purge_all(&self) {
        let ReplicaRemoval {
            purging, has_failed, ..
        } = &self.0.replica_removal;
        loop {
            // After a failure each purge runs alone, so that one folder does not block the others.
            let count = if has_failed.get() { 1 } else { REMOVED_AT_ONCE };
            let some: Vec<PartitionKey> = purging.borrow().iter().take(count).copied().collect();
            if some.is_empty() {
                has_failed.set(false);
                return;
            }
            let result = self.purge_some(&some).await;
            if self.check_healthy().is_err() {
                return;
            }
            if let Err(error) = result {
                if !has_failed.replace(true) {
                    tracing::error!(
                        %error,
                        "files of removed replicas cannot be removed: new replicas of these partitions wait; it is \
                         tried again every second"
                    );
                }
                self.0.host.sleep(RETRY).await;
                purging.borrow_mut().rotate_left(some.len());
                continue;
            }
            purging.borrow_mut().drain(..some.len());
            self.0.replica_removal.wake();
        }
    }

    async fn purge_some(&self, some: &[PartitionKey]) -> Result<(), StorageError> {
        let durable: Rc<Cell<usize>> = Rc::default();
        for key in some {
            self.push_to_journal(JournalEntry {
                batch: Batch {
                    header: Truncation::Restart { at: Offset(0) }.header(*key, self.number_truncation()),
                    payload: Bytes::new(),
                },
                must_flush: true,
                context: Completion::Purged(Rc::clone(&durable), self.0.staging.head()),
                permit: None,
            });
        }
        self.wait_removal(|| durable.get() == some.len()).await?;
        for key in some {
            self.0.files.wait_created(*key).await;
            self.remove_files(key)?;
            // Tasks of the removed replica may have opened and cached some of it again.
            self.forget_files(*key);
        }
        // A power cut must not bring the folders back under the next replicas.
        let logs = self.0.files.logs();
        for dir in some.iter().map(|key| topic_dir(logs, key)).collect::<BTreeSet<_>>() {
            let host = &self.0.host;
            match self.0.disk.for_upkeep().sync_dir(host, &dir).await {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    return Err(StorageError::io("sync", &dir)(error));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Waits for purges at a clean stop, for 5 s at most.
    pub(in crate::shard) async fn wait_all_purged(&self) {
        let done = async {
            // After a failure of the journal there is nothing to wait for.
            let _ = self
                .wait_removal(|| self.0.replica_removal.purging.borrow().is_empty())
                .await;
        };
        futures_lite::future::or(done, self.0.host.sleep(STOP_TIMEOUT)).await;
    }

    /// Removes the files of deleted topics' partitions, some at a time: thousands may be deleted at
    /// once.
    pub(in crate::shard) async fn remove_deleted(&self) {
        let deleted = &self.0.replica_removal.deleted;
        loop {
            for _ in 0..REMOVED_AT_ONCE {
                let Some(key) = deleted.borrow().front().copied() else {
                    return;
                };
                // The partition stays in the queue meanwhile, so that a stop waits for it, too.
                self.0.files.wait_created(key).await;
                deleted.borrow_mut().pop_front_if(|front| *front == key);
                if let Err(error) = self.remove_files(&key) {
                    tracing::warn!(
                        partition = %key, %error,
                        "a deleted partition's files stay until the next start"
                    );
                }
            }
            self.0.host.sleep(PAUSE).await;
        }
    }

    /// Removes the files of a partition that is not on this shard. No checkpoint may name them, or
    /// the deletion must be durable in the metadata.
    ///
    /// # Errors
    /// The folder could not be renamed; the next start removes it.
    pub fn remove_files(&self, key: &PartitionKey) -> Result<(), StorageError> {
        let dir = partition_dir(self.0.files.logs(), key);
        (self.0.reaper.remove_dir(&dir)).map_err(StorageError::io("remove", &dir))
    }
}
