//! The first offset of each leader epoch (KIP-101, KIP-279, KIP-320).

use rkyv::{Archive, Deserialize, Serialize};

use crate::types::{LeaderEpoch, Offset};

/// First offset of a leader epoch.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct EpochStart {
    /// Leader epoch.
    pub epoch: LeaderEpoch,
    /// Offset of the first batch appended under it.
    pub start: Offset,
}

/// Leader epochs in order; epochs grow strictly, and offsets never fall.
#[derive(Archive, Serialize, Deserialize, Clone, Default, PartialEq, Eq, Debug)]
pub struct EpochCache {
    entries: Vec<EpochStart>,
}

impl EpochCache {
    /// Notes that a batch at `offset` was appended under `epoch`.
    pub fn note(&mut self, epoch: LeaderEpoch, offset: Offset) {
        match self.entries.last() {
            Some(last) if last.epoch >= epoch => {}
            _ => self.entries.push(EpochStart { epoch, start: offset }),
        }
    }

    /// The latest epoch with a batch in the log.
    #[must_use]
    pub fn latest(&self) -> Option<LeaderEpoch> {
        self.entries.last().map(|e| e.epoch)
    }

    /// All epochs, in order.
    pub fn iter(&self) -> impl Iterator<Item = EpochStart> {
        self.entries.iter().copied()
    }

    /// The earliest epoch with a batch in the log.
    #[must_use]
    pub fn first(&self) -> Option<EpochStart> {
        self.entries.first().copied()
    }

    /// The largest epoch not above `epoch`, and its end offset: up to there the log of a consumer
    /// or follower whose last epoch is `epoch` may be the same. `None` if there is no such epoch.
    #[must_use]
    pub fn end_offset(&self, epoch: LeaderEpoch, log_end: Offset) -> Option<(LeaderEpoch, Offset)> {
        let index = self.entries.partition_point(|e| e.epoch <= epoch).checked_sub(1)?;
        let end = self.entries.get(index + 1).map_or(log_end, |next| next.start);
        Some((self.entries[index].epoch, end))
    }

    /// As [`end_offset`](Self::end_offset), also if the log has only later epochs or none. Then `epoch`
    /// itself ends where the log begins, as in Kafka's `LeaderEpochFileCache.endOffsetFor`.
    #[must_use]
    pub fn common_end(&self, epoch: LeaderEpoch, log_end: Offset) -> (LeaderEpoch, Offset) {
        let first_start = self.first().map_or(log_end, |first| first.start);
        self.end_offset(epoch, log_end).unwrap_or((epoch, first_start))
    }

    /// The epoch that `offset` was written under.
    #[must_use]
    pub fn epoch_of(&self, offset: Offset) -> Option<LeaderEpoch> {
        let index = self.entries.partition_point(|e| e.start <= offset).checked_sub(1)?;
        Some(self.entries[index].epoch)
    }

    /// Forgets epochs that ended at or before `log_start`; the one that holds it begins there now.
    pub(crate) fn trim_start(&mut self, log_start: Offset) {
        let keep_from = self.entries.partition_point(|e| e.start <= log_start).saturating_sub(1);
        self.entries.drain(..keep_from);
        if let Some(first) = self.entries.first_mut() {
            first.start = first.start.max(log_start);
        }
    }

    /// Forgets epochs that began at or after `log_end`.
    pub fn trim_end(&mut self, log_end: Offset) {
        self.entries.retain(|e| e.start < log_end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cache(entries: &[(i32, i64)]) -> EpochCache {
        let mut c = EpochCache::default();
        for (epoch, start) in entries {
            c.note(LeaderEpoch(*epoch), Offset(*start));
        }
        c
    }

    #[test]
    fn an_epoch_ends_where_the_next_began() {
        let c = cache(&[(0, 0), (2, 10), (5, 30)]);
        for (asked, expected) in [
            (-1, None),
            (0, Some((0, 10))),
            (1, Some((0, 10))),
            (2, Some((2, 30))),
            (5, Some((5, 42))),
            (9, Some((5, 42))),
        ] {
            let expected = expected.map(|(epoch, end)| (LeaderEpoch(epoch), Offset(end)));
            assert_eq!(c.end_offset(LeaderEpoch(asked), Offset(42)), expected, "epoch {asked}");
        }
    }

    #[test]
    fn trimming_keeps_the_epoch_that_the_log_starts_in() {
        let mut c = cache(&[(0, 0), (2, 10), (5, 30)]);
        c.trim_start(Offset(15));
        assert_eq!(
            c.end_offset(LeaderEpoch(2), Offset(42)),
            Some((LeaderEpoch(2), Offset(30)))
        );
        assert_eq!(c.end_offset(LeaderEpoch(0), Offset(42)), None);
        assert_eq!(c.epoch_of(Offset(15)), Some(LeaderEpoch(2)));
        c.trim_end(Offset(30));
        assert_eq!(c.latest(), Some(LeaderEpoch(2)));
    }
}
