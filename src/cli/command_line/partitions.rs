//! The partitions that an option names, and those whose leaders do not respond.

use std::collections::BTreeSet;

use bytestring::ByteString;
use millrace_cli_common::requests::Cluster;
use millrace_client::requests::{ClientError, tell};

/// The `named` partitions of a topic, or all if none is named. Fails if the topic lacks one.
pub(super) fn select(cluster: &mut Cluster, topic: &ByteString, named: &[i32]) -> Result<BTreeSet<i32>, ClientError> {
    let partitions = cluster.topic(topic)?.partitions;
    let all: BTreeSet<i32> = partitions.iter().map(|p| p.partition_index).collect();
    match named.iter().find(|partition| !all.contains(partition)) {
        Some(partition) => Err(ClientError::UnknownPartition {
            topic: topic.clone(),
            partition: *partition,
            count: all.len(),
        }),
        None if named.is_empty() => Ok(all),
        None => Ok(named.iter().copied().collect()),
    }
}

/// Says why a table has gaps, if it lacks the offsets of `count` partitions.
pub(super) fn tell_of_missing_offsets(count: usize) {
    if count > 0 {
        tell(format_args!(
            "millrace: the offsets of {count} partitions are missing, because no leader answers for them: `millrace \
             cluster status` shows which nodes are down"
        ));
    }
}
