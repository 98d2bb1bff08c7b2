//! What a node tells commands of its object store, and of the tiered partitions that it leads.

use std::rc::Rc;

use millrace_engine::PartitionKey;
use serde::{Deserialize, Serialize};

use crate::{
    commands::{Arguments, CommandError},
    kafka::service::Service,
    node::services::NodePlatform,
    tiering::PartitionStats,
};

/// Asks a node for its [`TierStatus`].
#[derive(Debug, Serialize, Deserialize)]
pub struct TierQuery {
    /// Empty to ask about the store alone.
    pub topic: String,
}

impl Arguments for TierQuery {
    const NAME: &'static str = "tier_status";
}

/// Commands of other versions read it, so fields are only added.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct TierStatus {
    /// Why the node cannot use the store.
    pub store_problem: Option<String>,
    pub partitions: Vec<TieredPartition>,
}

/// `millrace topic describe --output json` prints it, so its keys are frozen.
#[derive(Debug, Serialize, Deserialize)]
pub struct TieredPartition {
    pub partition: u32,
    pub local_start_offset: i64,
    pub uploaded_end_offset: i64,
    pub local_bytes: u64,
    pub remote_bytes: u64,
    pub objects: u64,
    pub pending_bytes: u64,
    /// Age of the oldest record that is not uploaded.
    pub upload_lag_ms: u64,
    pub problem: Option<String>,
}

fn shown(stats: PartitionStats) -> TieredPartition {
    TieredPartition {
        partition: stats.key.partition,
        local_start_offset: stats.local_start.0,
        uploaded_end_offset: stats.uploaded_end.0,
        local_bytes: stats.local_bytes,
        remote_bytes: stats.remote_bytes,
        objects: stats.objects,
        pending_bytes: stats.pending_bytes,
        upload_lag_ms: stats.lag.as_millis() as u64,
        problem: stats.problem,
    }
}

impl TierStatus {
    /// Asks all shards of this node.
    pub(crate) async fn of_node(service: &Rc<Service<impl NodePlatform>>, topic: &str) -> Result<Self, CommandError> {
        let view = service.context.view();
        let mut keys: Vec<PartitionKey> = Vec::new();
        if !topic.is_empty() {
            let topic = view.image.topic(topic).ok_or(CommandError::UnknownTopic)?;
            keys.extend((0..topic.partition_count()).map(|index| topic.key(index)));
        }
        let mut status = Self::default();
        for shard in 0..service.router.shards() {
            let is_there = |key: &PartitionKey| view.placement.get(key).is_some_and(|place| place.index() == shard);
            let keys: Vec<_> = keys.iter().copied().filter(is_there).collect();
            let look = |service: Rc<Service<_>>| async move {
                let tiering = service.tiering();
                let led = keys.iter().filter_map(|key| tiering.partition_stats(key));
                (tiering.store_problem(), led.map(shown).collect::<Vec<_>>())
            };
            let (problem, partitions) = service.router.call(service, shard, look).await?;
            status.store_problem = status.store_problem.or(problem);
            status.partitions.extend(partitions);
        }
        Ok(status)
    }
}
