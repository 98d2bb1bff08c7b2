//! A leader that has found another replica's log ahead of its own hands the partition over.

use millrace_engine::{LeaderEpoch, PartitionKey};

use super::{brokers::record, leadership::PartitionChange, unproven};
use crate::metadata::{Image, MetadataRecord, NodeId};

/// A leader's request to be replaced, after a [comparison](crate::replica::Verdict) of logs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Yield {
    /// The partition that is handed over.
    pub key: PartitionKey,
    /// The leader epoch in which the logs were compared.
    pub epoch: LeaderEpoch,
    /// The replica whose log is ahead.
    pub successor: NodeId,
}

impl Yield {
    /// The request of the leader of `key` in `epoch`.
    #[must_use]
    pub fn new(key: PartitionKey, epoch: LeaderEpoch, successor: NodeId) -> Self {
        Self { key, epoch, successor }
    }
}

/// Elects the successors of those partitions that `leader` still leads in the stated epoch. The
/// previous leader stays in sync or eligible, so that its successor has a log to compare with.
#[must_use]
pub fn elect(image: &Image, leader: NodeId, yields: &[Yield]) -> Vec<MetadataRecord> {
    let mut records = Vec::new();
    for &Yield { key, epoch, successor } in yields {
        let Some((topic, partition)) = image.find(&key.topic, key.partition) else {
            continue;
        };
        let is_current = partition.leader == Some(leader) && partition.leader_epoch == epoch;
        if !is_current || !partition.replicas.contains(&successor) || !image.is_active(successor) {
            continue;
        }
        // The successor has all records of the leader. It becomes eligible in a record of its own,
        // or the election would count as unclean.
        let mut eligible = partition.clone();
        if !partition.isr.contains(&successor) && !partition.elr.contains(&successor) {
            // Only a leader without proof yields to such a replica, which compares no logs itself.
            records.extend(unproven::mark(image, key, epoch.next()));
            eligible.elr.push(successor);
            eligible.elr.sort_unstable();
            records.extend(record(topic, key.partition, partition, eligible.clone()));
            eligible.partition_epoch += 1;
        }
        let mut change = PartitionChange::of(image, (topic, key.partition, &eligible), |n| image.is_active(n));
        change.lead(successor);
        records.extend(record(topic, key.partition, &eligible, change.next));
    }
    records
}
