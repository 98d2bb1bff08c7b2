//! Removes the recovered logs that the metadata no longer assigns to this node.

use std::collections::HashMap;

use millrace_engine::{PartitionKey, StorageError, host::Host, log::LogState, recovery, shard::ShardConfig};

use super::{context::Context, view::View};

impl<H: Host> Context<H> {
    /// Returns the `logs` that `view` places on this node, and deletes the files of the others.
    /// `config` is that of the first shard, and `metadata` the recovered metadata log.
    ///
    /// # Errors
    /// The checkpoint that drops the other logs cannot be written.
    pub async fn keep_assigned(
        &self,
        config: &ShardConfig,
        view: &View,
        logs: HashMap<PartitionKey, LogState>,
        metadata: Option<&LogState>,
    ) -> Result<Vec<LogState>, StorageError> {
        let mut logs: Vec<LogState> = logs.into_values().collect();
        logs.sort_unstable_by_key(|log| log.key);
        let (stay, gone): (Vec<_>, Vec<_>) = logs.into_iter().partition(|log| view.placement.contains_key(&log.key));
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
}
