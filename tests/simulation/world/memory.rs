//! Checks all through a mixed history that each shard's recent batches stay within their limit, and that their chunks
//! hold no more than counts.

use super::World;
use crate::cluster::Member;

/// Time between two checks, ms.
const EVERY_MS: i64 = 16;
/// For the last append, those of the metadata, the oldest chunk, and dropped batches that a frame or a write still has.
const SLACK_BYTES: u64 = 256 << 10;

impl World {
    pub(super) fn check_memory(&self) {
        if !self.cluster.plan.checks_memory || self.now % EVERY_MS != 0 {
            return;
        }
        for node in self.cluster.nodes() {
            for excess in self.cluster.shards(node).iter().filter_map(excess_of) {
                self.cluster.violate(format!("on a shard of node {node}, {excess}"));
            }
        }
    }
}

fn excess_of(shard: &Member) -> Option<String> {
    let engine = &shard.context.engine;
    let [queue, recent, _] = engine.memory();
    let counted = recent.used;
    let held = shard.context.host.chunk_bytes();
    if held > counted + SLACK_BYTES {
        return Some(format!("recent batches hold {held} bytes, and {counted} count"));
    }
    let (_, journal_bytes) = engine.journal_usage();
    // Light topics overdraw the queue by an eighth.
    let limit = recent.limit.max(journal_bytes + queue.limit) + queue.limit / 8 * 9;
    // What an offline partition has acknowledged stays, and makes no other append wait.
    let is_healthy = || engine.partitions().iter().all(|log| log.check_healthy().is_ok());
    (counted > limit + SLACK_BYTES && is_healthy()).then(|| format!("recent batches have {counted} of {limit} bytes"))
}
