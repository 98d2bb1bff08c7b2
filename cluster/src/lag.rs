//! How far a group is behind in a partition. `group describe`, the console, the metrics and the responses about share
//! groups all ask here.
//!
//! A group stands at its [position](crate::group::offsets::Committed::position), and a share group at its start
//! offset. Without a position in a partition of an [assigned topic](crate::group::classic::Group::assigned_topics), it
//! stands at the log start offset. A new group that is stuck would otherwise seem to have no lag.

/// The records from `position` to the high watermark, without those that a share group has `finished`. Clients may
/// commit any offset, and the high watermark may have been read before the commit.
#[must_use]
pub fn records(position: i64, finished: i64, high_watermark: i64) -> i64 {
    high_watermark.saturating_sub(position).saturating_sub(finished).max(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_leaves_out_finished_records_and_is_never_negative() {
        assert_eq!(records(3, 2, 10), 5);
        assert_eq!(records(i64::MAX, 2, 10), 0);
    }
}
