//! High watermark checkpoints (Kafka's `replication-offset-checkpoint`), stored every few seconds.
//! A leader learns the high watermark from its followers. After a restart it begins with the
//! checkpoint, so that records that all replicas acknowledged before can be read even while too few
//! replicas are in sync.
//!
//! A checkpoint is a lower bound. It holds for a log only if the record below it still has the same
//! leader epoch: then all records before it are the same, too (KIP-101). Files are not flushed: if
//! one is lost, consumers wait longer, no more.

// A length or count that is stored or sent must not wrap.
#![cfg_attr(not(test), warn(clippy::cast_possible_truncation))]

use std::path::Path;

use rkyv::{Archive, Deserialize, Serialize, rancor};
use uuid::Uuid;

use crate::{
    device::Share,
    error::StorageError,
    format::{
        archive::{self, Packed},
        layout::{FileHeader, FileKind},
    },
    host::Host,
    log::EpochCache,
    types::{LeaderEpoch, Offset, PartitionKey, PartitionMap, ShardId},
};

/// A high watermark, and the epoch of the last record below it.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct HighWatermarkCheckpoint {
    // First, for the derived order: of two checkpoints the one with the later epoch is the later
    // one.
    epoch: LeaderEpoch,
    offset: Offset,
}

impl HighWatermarkCheckpoint {
    /// The checkpoint of a log's high watermark; `None` if the log has no record below it.
    #[must_use]
    pub fn of(high_watermark: Offset, epochs: &EpochCache) -> Option<Self> {
        let epoch = epochs.epoch_of(high_watermark - 1)?;
        Some(Self {
            epoch,
            offset: high_watermark,
        })
    }

    /// The high watermark that a log ending at `log_end` may begin with; `None` if the log was
    /// truncated below the checkpoint and then written under another leader.
    #[must_use]
    pub fn recall(&self, epochs: &EpochCache, log_end: Offset) -> Option<Offset> {
        // The end of the log may have been lost in a crash if it was not flushed.
        let end = self.offset.min(log_end);
        (epochs.epoch_of(end.0.checked_sub(1).map(Offset)?) == Some(self.epoch)).then_some(end)
    }

    /// The checkpoint to store next: that of the high watermark now, or the one `before` if that
    /// still holds and is higher.
    #[must_use]
    pub fn renewed(before: Option<Self>, high_watermark: Offset, epochs: &EpochCache, log_end: Offset) -> Option<Self> {
        let before = before.filter(|b| b.recall(epochs, log_end).is_some());
        Self::of(high_watermark, epochs).max(before)
    }
}

/// A checkpoint as it is stored.
#[derive(Archive, Serialize, Deserialize)]
struct StoredCheckpoint {
    topic: [u8; 16],
    partition: u32,
    checkpoint: HighWatermarkCheckpoint,
}

/// Stores a shard's checkpoints in place of its last ones, without a flush.
///
/// # Errors
/// Any failure of the disk; the last ones are still there then.
pub async fn store<H: Host>(
    host: &H,
    share: Share<'_>,
    dir: &Path,
    shard: ShardId,
    checkpoints: &PartitionMap<HighWatermarkCheckpoint>,
) -> Result<(), StorageError> {
    host.create_dir(dir).await.map_err(StorageError::io("create", dir))?;
    let stored: Vec<StoredCheckpoint> = (checkpoints.iter())
        .map(|(key, checkpoint)| StoredCheckpoint {
            topic: key.topic.into_bytes(),
            partition: key.partition,
            checkpoint: *checkpoint,
        })
        .collect();
    let header = FileHeader {
        kind: FileKind::HighWatermarks,
        id: Uuid::nil(),
        number: shard.0,
        base: 0,
    };
    let path = dir.join(format!("{shard:04}.agreed"));
    let temporary = dir.join(format!("{shard:04}.agreed.new"));
    archive::write(host, share, &temporary, header, &Packed::new(&stored)).await?;
    host.replace(&temporary, &path)
        .await
        .map_err(StorageError::io("rename", &temporary))
}

/// Reads the latest checkpoint of each partition, from the files of all shards that there ever
/// were. Damaged files are left out.
///
/// # Errors
/// The folder cannot be listed.
pub async fn load<H: Host>(host: &H, dir: &Path) -> Result<PartitionMap<HighWatermarkCheckpoint>, StorageError> {
    let mut checkpoints = PartitionMap::default();
    for name in host.list(dir).map_err(StorageError::io("list", dir))? {
        if !name.ends_with(".agreed") {
            continue;
        }
        let path = dir.join(&name);
        let stored = match read(host, &path).await {
            Ok(stored) => stored,
            Err(error) => {
                tracing::warn!(
                    file = %path.display(),
                    %error,
                    "a damaged file of high watermark checkpoints is ignored: consumers of its partitions may have \
                     to wait for replicas in sync"
                );
                continue;
            }
        };
        for StoredCheckpoint {
            topic,
            partition,
            checkpoint,
        } in stored
        {
            let key = PartitionKey {
                topic: Uuid::from_bytes(topic),
                partition,
            };
            let latest = checkpoints.entry(key).or_insert(checkpoint);
            *latest = checkpoint.max(*latest);
        }
    }
    Ok(checkpoints)
}

async fn read<H: Host>(host: &H, path: &Path) -> Result<Vec<StoredCheckpoint>, StorageError> {
    let Some((_, archive)) = archive::load(host, Share::Whole, path, FileKind::HighWatermarks).await? else {
        return Ok(Vec::new());
    };
    rkyv::from_bytes::<Vec<StoredCheckpoint>, rancor::Error>(&archive).map_err(|e| StorageError::Corrupt {
        path: path.to_owned(),
        position: 0,
        reason: e.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::sim::SimHost;

    fn epochs(starts: &[(i32, i64)]) -> EpochCache {
        let mut cache = EpochCache::default();
        starts
            .iter()
            .for_each(|(epoch, start)| cache.note(LeaderEpoch(*epoch), Offset(*start)));
        cache
    }

    #[test]
    fn a_checkpoint_holds_for_the_same_log_only() {
        let log = epochs(&[(1, 0), (3, 10)]);
        assert_eq!(HighWatermarkCheckpoint::of(Offset(0), &log), None);
        let checkpoint = HighWatermarkCheckpoint::of(Offset(15), &log).expect("there are records below");
        let recall = |log: &EpochCache, log_end| checkpoint.recall(log, Offset(log_end)).map(|end| end.0);
        assert_eq!(recall(&log, 15), Some(15));
        assert_eq!(recall(&epochs(&[(1, 0), (3, 10), (4, 20)]), 30), Some(15));
        assert_eq!(recall(&log, 12), Some(12), "the log has lost its end");
        assert_eq!(
            recall(&epochs(&[(1, 0)]), 8),
            None,
            "the log has lost the record below the checkpoint and its epoch"
        );
        assert_eq!(
            recall(&epochs(&[(1, 0), (4, 10)]), 30),
            None,
            "the log was truncated and written under another leader"
        );
        assert_eq!(recall(&epochs(&[]), 0), None);
    }

    #[test]
    fn the_higher_checkpoint_of_a_log_stays() {
        let log = epochs(&[(1, 0), (3, 10)]);
        let of = |high_watermark| HighWatermarkCheckpoint::of(Offset(high_watermark), &log);
        let renewed = |before, high_watermark, log: &EpochCache| {
            HighWatermarkCheckpoint::renewed(before, Offset(high_watermark), log, Offset(20))
        };
        let (early, late) = (of(5), of(12));
        assert_eq!(renewed(late, 5, &log), late);
        assert_eq!(renewed(early, 12, &log), late);
        assert_eq!(renewed(early, 0, &log), early);
        // After an unclean election the records below the checkpoint are gone.
        let other = epochs(&[(1, 0), (4, 7)]);
        assert_eq!(renewed(late, 5, &other), early);
    }

    #[test]
    fn the_latest_checkpoint_counts_whichever_shard_stored_it() {
        let key = |partition| PartitionKey {
            topic: Uuid::from_u128(7),
            partition,
        };
        let checkpoint = |offset, epoch| HighWatermarkCheckpoint {
            epoch: LeaderEpoch(epoch),
            offset: Offset(offset),
        };
        let dir = Path::new("/data/agreed");
        let host = SimHost::new();
        let stored = host.run(async {
            let first = [(key(0), checkpoint(100, 2)), (key(1), checkpoint(5, 1))]
                .into_iter()
                .collect();
            store(&host, Share::Whole, dir, ShardId::FIRST, &first).await?;
            let second = [(key(0), checkpoint(60, 3)), (key(2), checkpoint(9, 9))]
                .into_iter()
                .collect();
            store(&host, Share::Whole, dir, ShardId(1), &second).await?;
            store(&host, Share::Whole, dir, ShardId(2), &PartitionMap::default()).await?;
            load(&host, dir).await
        });
        let stored = stored.expect("nothing cuts the run").expect("a disk without faults");
        let all = [
            (key(0), checkpoint(60, 3)),
            (key(1), checkpoint(5, 1)),
            (key(2), checkpoint(9, 9)),
        ];
        assert_eq!(stored, all.into_iter().collect());
    }
}
