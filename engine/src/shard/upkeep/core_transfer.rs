//! A partition goes to another shard of the same node.
//!
//! | step | source | destination | on the disk after it |
//! |---|---|---|---|
//! | [`hold`](Shard::hold) | does not change the log any more | | |
//! | [`persist`](Shard::persist) | has written all of it to segments | | source's checkpoint |
//! | [`adopt`](Shard::adopt) | | has the log, still held | both checkpoints: the same log |
//! | [`release`](Shard::release) | has forgotten it | | destination's checkpoint alone |
//! | [`resume`](Shard::resume) | | appends | destination's journal |
//!
//! From `persist` on replay begins after the partition's records in the source's journal.
//!
//! So after a crash at any time all checkpoints that name the partition say the same, and only the
//! journal of the shard that has it holds records of it that replay would read.
//!
//! Up to `persist` a transfer can be given up ([`resume`](Shard::resume) on the source). After a
//! failure further on it is unknown which checkpoints are on the disk: the log must not change,
//! and goes offline ([`fail_transfer`](Shard::fail_transfer)). Once the other shard has stored a checkpoint without it
//! ([`repeat_checkpoint`](Shard::repeat_checkpoint)), the transfer is [settled](Shard::settle_transfer), and the
//! replica can be rebuilt.
//!
//! Invariant: at most one journal holds live records of a partition.

use std::{cell::Cell, rc::Rc};

use crate::{
    error::StorageError,
    format::batch::{BatchHeader, RecordKind},
    host::Host,
    log::{LogConfig, LogState, ProducerStates},
    shard::{Shard, partition::Partition, state::Completion},
    types::PartitionKey,
};

impl<H: Host> Shard<H> {
    /// From here on the log takes no appends, truncations or new log starts. What was appended
    /// before is still acknowledged.
    ///
    /// # Errors
    /// [`StorageError::InTransfer`] if it is held already; [`StorageError::Offline`], also
    /// while a segment is damaged, because its mark would be lost; [`StorageError::Removed`].
    pub fn hold(&self, partition: &Partition) -> Result<(), StorageError> {
        if let Some(damaged) = partition.damage().pop() {
            return Err(StorageError::Offline { cause: damaged.reason });
        }
        partition.hold()
    }

    /// The log may change again, unless it is offline.
    pub fn resume(&self, partition: &Partition) {
        partition.resume();
    }

    /// Writes all of a held partition to its segments, and stores a checkpoint behind its journal
    /// records; returns the log.
    ///
    /// # Errors
    /// Any failure of the disk, and [`StorageError::InTransfer`] if the partition is not held or was
    /// deleted meanwhile.
    pub async fn persist(&self, partition: &Rc<Partition>) -> Result<LogState, StorageError> {
        if !partition.is_held() {
            return Err(StorageError::InTransfer);
        }
        self.wait_written_unless_full(partition, partition.status().log_end)
            .await?;
        // Records of one partition are completed in order: this one, which changes nothing, comes
        // behind all others.
        let is_through = Rc::new(Cell::new(false));
        let header = BatchHeader::marker(RecordKind::LogStart, partition.key, partition.status().log_start);
        let barrier = Completion::Barrier {
            partition: Rc::clone(partition),
            is_through: Rc::clone(&is_through),
        };
        self.append_journal_record(partition, header, barrier, || is_through.get().then_some(()))
            .await?;
        self.0.write_back.add(partition);
        // After a pass that failed, the next checkpoint may have replay begin earlier.
        let end = self.0.journal.written();
        while self.0.write_back.replay_from() < end {
            self.flush_all().await?;
        }
        partition.check_healthy()?;
        let state = partition.state.borrow().clone();
        if partition.is_removed() || partition.unpersisted.borrow().written_end() != state.log_end() {
            return Err(StorageError::InTransfer);
        }
        Ok(state)
    }

    /// Takes over the log that another shard has persisted; it is held until
    /// [`resume`](Self::resume).
    ///
    /// # Errors
    /// Any failure of the disk; the partition is not on this shard then.
    pub async fn adopt(&self, state: LogState, config: LogConfig) -> Result<(), StorageError> {
        let key = state.key;
        let partition = Partition::new(state, config);
        partition.hold()?;
        // Readers that were under way when it last left may have opened and cached some of it
        // again.
        self.forget_files(key);
        self.limit_producers(&partition, None);
        self.0.partitions.borrow_mut().insert(key, Rc::new(partition));
        let stored = self.checkpoint_again().await;
        if stored.is_err() {
            self.detach(&key);
        }
        stored
    }

    /// Forgets a partition that another shard has adopted.
    ///
    /// # Errors
    /// Any failure of the disk; the partition is not on this shard any more, but a checkpoint may
    /// still name it.
    pub async fn release(&self, key: &PartitionKey) -> Result<(), StorageError> {
        self.detach(key);
        self.0.replica_removal.released(key);
        self.checkpoint_again().await
    }

    /// Takes a log offline whose transfer has failed half-way.
    pub fn fail_transfer(&self, partition: &Partition, reason: &str) {
        tracing::error!(
            partition = %partition.key,
            error = reason,
            "the partition is offline: its transfer to another core failed half-way; nothing is lost. It is copied \
             again if it has other replicas; otherwise restart the broker after the disk is repaired"
        );
        partition.take_offline(&format!("its transfer to another core: {reason}"));
    }

    /// Notes that no other shard's checkpoint names a log that went offline while it was held.
    pub fn settle_transfer(&self, partition: &Partition) {
        partition.settle_transfer();
    }

    /// Stores a checkpoint again, after [`adopt`](Self::adopt) or [`release`](Self::release) has failed to.
    ///
    /// # Errors
    /// Any failure of the disk.
    pub async fn repeat_checkpoint(&self) -> Result<(), StorageError> {
        self.checkpoint_again().await
    }

    /// Closes the files of a partition, and drops what was cached of them.
    pub(super) fn forget_files(&self, key: PartitionKey) {
        self.0.files.forget(key, None);
        self.0.read_cache.forget(key);
        self.0.index_cache.forget_all(key);
    }

    /// Removes a partition from memory; its files stay.
    pub(super) fn detach(&self, key: &PartitionKey) -> Option<Rc<Partition>> {
        let partition = self.0.partitions.borrow_mut().remove(key)?;
        self.free_recent(&partition);
        partition.set_removed();
        self.forget_files(*key);
        (self.0.producers.borrow_mut()).count(&partition, &ProducerStates::default());
        Some(partition)
    }
}
