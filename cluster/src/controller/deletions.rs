//! The quorum decides where DeleteRecords starts a log, so that no election and no disk can undo it.

use millrace_engine::{LeaderEpoch, Offset, PartitionKey};

use crate::metadata::{Facts, Image, MetadataRecord};

/// The records that delete a partition's records below `to`, for its leader in `epoch`. `None` if that epoch
/// is over: a later leader may already have served them.
#[must_use]
pub fn delete_below(image: &Image, key: PartitionKey, epoch: LeaderEpoch, to: Offset) -> Option<Vec<MetadataRecord>> {
    (image.partition(&key.topic, key.partition)).filter(|partition| partition.leader_epoch == epoch)?;
    let facts = image.facts(&key);
    let raised = (to > facts.log_start).then(|| Facts { log_start: to, ..facts }.record(key));
    Some(Vec::from_iter(raised))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::brokers::tests::{TOPIC, cluster};

    #[test]
    fn only_the_current_leader_raises_the_log_start_and_nobody_lowers_it() {
        let (image, topic, partition) = (cluster(&[1, 2, 3]), TOPIC, 0);
        let key = PartitionKey { topic, partition };
        let epoch = image.partition(&topic, partition).expect("it exists").leader_epoch;
        assert_eq!(delete_below(&image, key, epoch.next(), Offset(50)), None);
        let image = image.apply(&delete_below(&image, key, epoch, Offset(50)).expect("it leads"));
        assert_eq!(image.facts(&key).log_start, Offset(50));
        assert_eq!(delete_below(&image, key, epoch, Offset(49)), Some(Vec::new()));
    }
}
