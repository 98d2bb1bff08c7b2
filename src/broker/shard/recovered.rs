//! Removes the recovered logs that the metadata no longer assigns to this node.
//!
//! Invariant: a log is deleted only if the metadata proves that its topic was deleted, or that every leader since
//! its last record had all committed records, or all of this log. Any other log is set aside, and so is one that
//! has missed an election and ends with uncommitted records with `acks=1`.

use std::collections::HashMap;

use millrace_cluster::{
    controller::{history, leadership},
    metadata::Image,
    replica::cuts::{has_missed_election, shared_end},
};
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey, PartitionMap, StorageError,
    format::layout,
    host::Host,
    log::LogState,
    recovery::{self, acked_alone, high_watermark_checkpoint::HighWatermarkCheckpoint},
    segment::{partition_dir, topic_dir},
    shard::ShardConfig,
};

use super::{
    context::Context,
    set_aside::{self, Form, SetAsideRecords},
    view::View,
};

/// The offset below which the metadata proves that a log's records were deleted, or committed again.
fn settled_end(image: &Image, log: &LogState) -> Offset {
    let known = [
        history::purged(image, log.key),
        history::confirmed(image, log.key).unwrap_or_default(),
    ]
    .concat();
    log.log_start().max(shared_end(&known, &log.epochs, log.log_end()))
}

/// Whether a log that the metadata does not assign to this node may have the only copy of committed records.
pub(crate) fn may_be_last_copy(image: &Image, log: &LogState) -> bool {
    settled_end(image, log) < log.log_end()
        && match image.find(&log.key.topic, log.key.partition) {
            Some((topic, _)) => {
                image.facts(&log.key).doubted() > log.epochs.latest() && !leadership::unclean_allowed(image, topic)
            }
            None => !image.is_deleted(&log.key.topic),
        }
}

impl<H: Host> Context<H> {
    /// Returns the `logs` that `view` places on this node, and deletes or sets aside the others.
    /// `config` is that of the first shard, and `metadata` the recovered metadata log.
    ///
    /// # Errors
    /// The checkpoint that drops the other logs cannot be written, or a log cannot be set aside.
    pub(crate) async fn keep_assigned(
        &self,
        config: &ShardConfig,
        view: &View,
        logs: HashMap<PartitionKey, LogState>,
        metadata: Option<&LogState>,
        high_watermarks: &PartitionMap<HighWatermarkCheckpoint>,
    ) -> Result<Vec<LogState>, StorageError> {
        let mut logs: Vec<LogState> = logs.into_values().collect();
        logs.sort_unstable_by_key(|log| log.key);
        let (stay, gone): (Vec<_>, Vec<_>) = logs.into_iter().partition(|log| view.placement.contains_key(&log.key));
        for log in &gone {
            let checkpoint = high_watermarks.get(&log.key);
            if may_be_last_copy(&view.image, log) || self.may_have_unreplicated(&view.image, log, checkpoint).await? {
                self.set_replica_aside(&view.image, log).await?;
            }
        }
        if gone.iter().any(|log| view.image.topic_by_id(&log.key.topic).is_some()) {
            // They may be assigned to this node again; no checkpoint may say then that their old
            // logs are still here.
            let shards = self.shared.shards as u32;
            recovery::store_base(&self.host, config, self.start, shards, stay.iter().chain(metadata)).await?;
        }
        for log in gone {
            if let Err(error) = self.engine.remove_files(&log.key) {
                tracing::warn!(
                    partition = %log.key, %error,
                    "cannot remove the files of a partition that is no longer assigned to this node"
                );
            }
        }
        Ok(stay)
    }

    /// Whether a replica that has moved away may have records that were acknowledged with `acks=1`, and that a later
    /// leader lacked.
    async fn may_have_unreplicated(
        &self,
        image: &Image,
        log: &LogState,
        checkpoint: Option<&HighWatermarkCheckpoint>,
    ) -> Result<bool, StorageError> {
        let Some((topic, partition)) = image.find(&log.key.topic, log.key.partition) else {
            return Ok(false);
        };
        let known = log.epochs.latest().unwrap_or(LeaderEpoch::NONE);
        if !has_missed_election(known, partition.leader_epoch) || leadership::unclean_allowed(image, topic) {
            return Ok(false);
        }
        let committed_end = checkpoint.and_then(|checkpoint| checkpoint.recall(&log.epochs, log.log_end()));
        let from = settled_end(image, log).max(committed_end.unwrap_or_default());
        let logs = layout::logs_dir(&self.shared.data_dir);
        let found = acked_alone::is_any_from(&self.host, &logs, log, from).await;
        found.map_err(|source| StorageError::Io {
            operation: "read",
            path: partition_dir(&logs, &log.key),
            source,
        })
    }

    /// Moves the folder of a recovered log, unless its segments are gone: checkpoints go on naming deleted logs.
    async fn set_replica_aside(&self, image: &Image, log: &LogState) -> Result<(), StorageError> {
        let (host, data_dir, key) = (&self.host, &self.shared.data_dir, log.key);
        let from = partition_dir(&layout::logs_dir(data_dir), &key);
        let failed = |source| StorageError::Io {
            operation: "set aside",
            path: from.clone(),
            source,
        };
        if !(host.list(&from).map_err(failed)?.iter()).any(|name| name.ends_with(".segment")) {
            return Ok(());
        }
        let entry = SetAsideRecords {
            topic: (image.topic_by_id(&key.topic)).map_or_else(|| key.topic.simple().to_string(), |t| t.name.clone()),
            key,
            offsets: log.log_start()..log.log_end(),
            epoch: log.epochs.latest().unwrap_or(LeaderEpoch::NONE),
            bytes: log.size_bytes(),
            form: Form::Replica,
        };
        let logs = layout::logs_dir(&data_dir.join(entry.path()));
        let to = partition_dir(&logs, &key);
        host.create_dir(&topic_dir(&logs, &key)).await.map_err(failed)?;
        host.rename(&from, &to).map_err(failed)?;
        host.sync_dir(&to).await.map_err(failed)?;
        set_aside::sync_path(host, data_dir, &to).await.map_err(failed)?;
        set_aside::sync_path(host, data_dir, &from).await.map_err(failed)?;
        tracing::error!(
            partition = %key, folder = %entry.path().display(),
            "offsets {} to {} are set aside: the metadata has no such replica on this node, and no proof that these \
             records were deleted or copied. `millrace set-aside` saves and dismisses them",
            entry.offsets.start, entry.offsets.end - 1
        );
        Ok(())
    }
}
