//! Records that an old source has beyond its switch offset. The other cluster has other records at those offsets.
//!
//! `reverse` finds the surplus of the leader's log. A replica that is down may have more, and can lead again until the
//! first record is copied. Comparing last batches misses that surplus if the source has compacted its own batch. So a
//! new leader checks the leader epochs of its log: no copied record has an epoch from before the reversal.

use std::ops::Range;

use millrace_cluster::metadata::{Image, MetadataRecord, TopicImage, rows};
use millrace_engine::{LeaderEpoch, log::EpochCache};

/// Why a partition with offsets beyond its switch offset is no copy.
pub(in crate::mirror) fn reason(offsets: &Range<i64>) -> String {
    format!(
        "only this cluster has its offsets from {} to {}",
        offsets.start,
        offsets.end - 1
    )
}

/// Where `reverse` has made a partition a copy.
#[derive(Clone, Copy, Debug)]
pub(in crate::mirror) struct Reversal {
    /// The partition's leader epoch at that time.
    epoch: LeaderEpoch,
    /// `reverse` has accounted for the offsets below this one: they are shared, or it has reported their surplus.
    checked_end: i64,
}

impl Reversal {
    /// The record of a topic's reversal, given the checked end of each partition.
    pub(in crate::mirror) fn record(topic: &TopicImage, checked_ends: impl Iterator<Item = i64>) -> MetadataRecord {
        let epochs = topic.partitions.iter().map(|partition| partition.leader_epoch.0);
        rows::REVERSED_ENDS
            .of(topic.id)
            .set(Vec::from_iter(epochs.zip(checked_ends)))
    }

    /// One for each partition that the topic had when it was reversed. A reversal below feature level 17 has none.
    pub(in crate::mirror) fn all(image: &Image, topic: &TopicImage) -> Vec<Self> {
        let stored = image.row(&rows::REVERSED_ENDS.of(topic.id)).unwrap_or_default();
        let reversal = |(epoch, checked_end)| Self {
            epoch: LeaderEpoch(epoch),
            checked_end,
        };
        stored.into_iter().map(reversal).collect()
    }

    /// The offsets of the surplus in a log with these epochs, if it has any.
    ///
    /// `unmet_aborts` are the offsets of the last failover's [`aborts`](super::aborts), if the log has an open
    /// transaction. Those markers end all transactions, so a log whose own records end among them has other records
    /// there, or only some of the markers. An unclean election can bring such a log back.
    pub(in crate::mirror) fn surplus(
        self,
        epochs: &EpochCache,
        log_end: i64,
        unmet_aborts: Option<&Range<i64>>,
    ) -> Option<Range<i64>> {
        let first_copied = epochs.iter().find(|entry| entry.epoch >= self.epoch);
        let own_end = first_copied.map_or(log_end, |entry| entry.start.0);
        let accepted = unmet_aborts.filter(|aborts| aborts.end == self.checked_end && own_end == log_end);
        let shared_end = accepted.map_or(self.checked_end, |aborts| aborts.start);
        Some(shared_end.max(epochs.first()?.start.0)..own_end).filter(|offsets| !offsets.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use millrace_engine::Offset;

    use super::*;

    /// The surplus after a reversal in epoch 5 at offset 10, in a log whose epochs begin at these offsets.
    fn surplus(starts: &[(i32, i64)], log_end: i64, unmet_aborts: Option<Range<i64>>) -> Option<Range<i64>> {
        let reversal = Reversal {
            epoch: LeaderEpoch(5),
            checked_end: 10,
        };
        let mut epochs = EpochCache::default();
        for &(epoch, start) in starts {
            epochs.note(LeaderEpoch(epoch), Offset(start));
        }
        reversal.surplus(&epochs, log_end, unmet_aborts.as_ref())
    }

    #[test]
    fn own_records_that_leave_a_transaction_open_are_not_the_accepted_aborts() {
        assert_eq!(surplus(&[(4, 0)], 10, Some(8..10)), Some(8..10));
        assert_eq!(surplus(&[(4, 0)], 9, Some(8..10)), Some(8..9));
        assert_eq!(surplus(&[(4, 0)], 8, Some(8..10)), None);
        assert_eq!(surplus(&[(4, 0), (5, 10)], 11, Some(8..10)), None);
        assert_eq!(surplus(&[(4, 0)], 9, Some(2..4)), None);
    }

    #[test]
    fn only_records_of_earlier_epochs_beyond_the_switch_are_a_surplus() {
        for (starts, log_end, expected) in [
            (&[(4, 0)][..], 10, None),
            (&[(4, 0), (5, 10)], 20, None),
            (&[(4, 0), (6, 8)], 20, None),
            (&[(6, 15)], 20, None),
            (&[], 20, None),
            (&[(4, 0)], 12, Some(10..12)),
            (&[(3, 0), (4, 11), (6, 12)], 13, Some(10..12)),
        ] {
            assert_eq!(surplus(starts, log_end, None), expected, "{starts:?}");
        }
    }
}
