//! The quorum decides where DeleteRecords starts a log, and which tombstones may go, so that no election and no
//! disk can undo a deletion.

use millrace_engine::{LeaderEpoch, Offset, PartitionKey};

use super::size::RECORDS_MAX;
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

/// The offset from which on a partition's replicas must keep their tombstones and markers.
#[must_use]
pub fn keep_tombstones_from(image: &Image, key: &PartitionKey) -> Offset {
    let is_sole = (image.partition(&key.topic, key.partition)).is_none_or(|partition| partition.replicas.len() == 1);
    match is_sole {
        true => Offset::MAX,
        false => image.facts(key).cleaned,
    }
}

/// The next records that note how far all replicas of these partitions have cleaned their logs.
#[must_use]
pub fn note_cleaned(image: &Image, cleaned: &[(PartitionKey, Offset)]) -> Vec<MetadataRecord> {
    let raised = cleaned
        .iter()
        .filter(|(key, to)| *to > keep_tombstones_from(image, key));
    let records = raised.map(|&(key, cleaned)| {
        Facts {
            cleaned,
            ..image.facts(&key)
        }
        .record(key)
    });
    // The change is made in parts, and each part is decided again.
    records.take(RECORDS_MAX + 1).collect()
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
