//! What a leader knows of one partition's source. Does no I/O. Times are ms since 1970, on a clock
//! that does not jump.

use std::sync::Arc;

use millrace_engine::{LeaderEpoch, Offset};
use uuid::Uuid;

use super::{continuity::LastBatch, position::Position, surplus::Reversal};
use crate::mirror::model::error::MirrorError;

/// Time from a partition's error to its next fetch.
const RETRY_MS: i64 = 250;
/// The same after a comparison that has decided nothing. Each takes several reads, and may decompress batches.
const UNDECIDED_MS: i64 = 5_000;
/// An error that may pass is shown once fetches have failed for this long.
const PASSING_MS: i64 = 2_000;
/// A copy that had everything this recently has no lag. Idle fetches take a quarter of it.
const RECENT_MS: i64 = 2_000;

pub(in crate::mirror) struct Track {
    pub topic: Arc<str>,
    pub source_id: Uuid,
    /// This node's leader epoch.
    pub epoch: LeaderEpoch,
    pub reversal: Option<Reversal>,
    /// `None` until it is read from the log.
    pub position: Option<Position>,
    /// `None` until it is read from the log, and if the log has none.
    pub last_batch: Option<LastBatch>,
    /// A source without topic ids has lacked the topic since the last batch was compared.
    pub was_missing: bool,
    /// The source's leader; `None` until its metadata is read again.
    pub leader: Option<i32>,
    /// The highest leader epoch that the source has told.
    pub source_epoch: i32,
    /// The source has said that the position is outside of its log.
    pub is_out_of_range: bool,
    /// The source has been out of sight, so the last batch must be compared again. A source that was
    /// restored from a backup repeats its leader epochs with other records.
    pub is_doubted: bool,
    /// A fetch of it is in flight, it rests in the source's session, or its response is being written.
    pub is_busy: bool,
    /// Only a resync mends it.
    pub is_failed: bool,
    /// When it last got records. A fetch lists the others first, so that each has its turn.
    pub served_ms: i64,
    /// The copy has every record that the source had then.
    pub current_ms: i64,
    /// The source's high watermark, since when it has had that value, and when it was last seen.
    seen: Option<(Offset, i64, i64)>,
    /// An earlier high watermark that the copy has not reached yet, with its time.
    goal: Option<(Offset, i64)>,
    /// The last error, with the times of the first and the last one in a row.
    trouble: Option<(MirrorError, i64, i64)>,
    /// No fetch lists it before this time.
    paused_until_ms: i64,
}

impl Track {
    pub(in crate::mirror) fn new(topic: Arc<str>, source_id: Uuid, epoch: LeaderEpoch) -> Self {
        Self {
            topic,
            source_id,
            epoch,
            reversal: None,
            position: None,
            last_batch: None,
            was_missing: false,
            leader: None,
            source_epoch: -1,
            is_out_of_range: false,
            is_doubted: false,
            is_busy: false,
            is_failed: false,
            served_ms: 0,
            current_ms: 0,
            seen: None,
            goal: None,
            trouble: None,
            paused_until_ms: i64::MIN,
        }
    }

    /// Whether the next fetch from that broker should list it.
    pub(in crate::mirror) fn is_due(&self, broker: i32, now_ms: i64) -> bool {
        let has_rested = (self.trouble.as_ref()).is_none_or(|(.., last_ms)| now_ms >= last_ms + RETRY_MS);
        self.leader == Some(broker) && !self.is_busy && !self.is_failed && has_rested && now_ms >= self.paused_until_ms
    }

    /// Whether fetches from that broker may go on without a look at the copy's log.
    pub(in crate::mirror) fn goes_on_at(&self, broker: i32) -> bool {
        self.leader == Some(broker) && !self.is_doubted && !self.is_failed
    }

    /// Delays the next comparison of a copy that could not be compared with its source.
    pub(in crate::mirror) fn note_undecided(&mut self, now_ms: i64) {
        self.paused_until_ms = now_ms + UNDECIDED_MS;
    }

    pub(in crate::mirror) fn has_failed_last(&self) -> bool {
        self.trouble.is_some()
    }

    pub(in crate::mirror) fn lose_leader(&mut self) {
        (self.leader, self.is_doubted) = (None, true);
    }

    /// Whether the copy's last batch is known to be the source's.
    pub(in crate::mirror) fn is_checked(&self) -> bool {
        !self.is_doubted && self.position.is_some_and(|position| position.is_checked())
    }

    /// Notes the source's high watermark, from a fetch that began at `asked_ms`.
    pub(in crate::mirror) fn saw(&mut self, source_end: Offset, asked_ms: i64, now_ms: i64) {
        let unchanged = self.seen.filter(|(end, ..)| *end == source_end);
        self.seen = Some((
            source_end,
            unchanged.map_or(now_ms, |(_, since_ms, _)| since_ms),
            now_ms,
        ));
        self.goal.get_or_insert((source_end, asked_ms));
    }

    /// Notes that the response of that fetch is appended, up to `position`.
    pub(in crate::mirror) fn reached(&mut self, position: Position, asked_ms: i64) {
        let latest = self.source_end().map(|end| (end, asked_ms));
        for (_, ms) in [self.goal, latest]
            .into_iter()
            .flatten()
            .filter(|(end, _)| position.end >= *end)
        {
            (self.current_ms, self.goal) = (self.current_ms.max(ms), None);
        }
        (self.position, self.trouble) = (Some(position), None);
    }

    pub(in crate::mirror) fn note_error(&mut self, error: MirrorError, now_ms: i64) {
        let first_ms = self.trouble.as_ref().map_or(now_ms, |(_, first_ms, _)| *first_ms);
        self.trouble = Some((error, first_ms, now_ms));
    }

    /// Why it is not being copied.
    pub(in crate::mirror) fn problem(&self) -> Option<&MirrorError> {
        let (error, first_ms, last_ms) = self.trouble.as_ref()?;
        (!error.is_passing() || last_ms - first_ms >= PASSING_MS).then_some(error)
    }

    pub(in crate::mirror) fn source_end(&self) -> Option<Offset> {
        self.seen.map(|(end, ..)| end)
    }

    /// For how long the source has been seen not to grow.
    pub(in crate::mirror) fn still_ms(&self) -> u64 {
        self.seen.map_or(0, |(_, since_ms, last_ms)| last_ms.abs_diff(since_ms))
    }

    pub(in crate::mirror) fn lag_ms(&self, now_ms: i64) -> u64 {
        let behind_ms = (now_ms - self.current_ms).max(0);
        let has_all = self.seen.is_some() && self.goal.is_none() && behind_ms < RECENT_MS;
        if has_all { 0 } else { behind_ms.unsigned_abs() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fetch(track: &mut Track, ms: i64, source_end: i64, end: i64) {
        track.saw(Offset(source_end), ms, ms);
        track.reached(Position::new(Offset(end), None), ms);
    }

    fn track() -> Track {
        Track::new("orders".into(), Uuid::nil(), LeaderEpoch(0))
    }

    #[test]
    fn a_copy_that_never_has_everything_lags_by_the_age_of_what_it_has() {
        let mut track = track();
        fetch(&mut track, 10_000, 100, 50);
        fetch(&mut track, 11_000, 200, 150);
        assert_eq!(track.lag_ms(15_000), 5_000);
        fetch(&mut track, 16_000, 200, 200);
        assert_eq!((track.lag_ms(16_500), track.still_ms()), (0, 5_000));
        // The source has not been heard since.
        assert_eq!((track.lag_ms(26_000), track.still_ms()), (10_000, 5_000));
    }

    #[test]
    fn an_undecided_comparison_is_repeated_later_than_a_failed_fetch() {
        let mut track = track();
        track.leader = Some(1);
        track.note_error(MirrorError::not_yet("no common batch"), 0);
        assert!(track.is_due(1, RETRY_MS));
        track.note_undecided(0);
        assert!(!track.is_due(1, UNDECIDED_MS - 1) && track.is_due(1, UNDECIDED_MS));
    }

    #[test]
    fn an_error_that_may_pass_is_shown_only_if_it_lasts() {
        let mut track = track();
        track.note_error(MirrorError::not_yet("no leader"), 0);
        assert!(track.problem().is_none());
        track.note_error(MirrorError::not_yet("no leader"), PASSING_MS);
        assert!(track.problem().is_some());
        fetch(&mut track, 3_000, 0, 0);
        assert!(track.problem().is_none());
    }
}
