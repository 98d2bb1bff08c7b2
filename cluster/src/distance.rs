//! A broker that is too far from the quorum for a short [lease](crate::lease) takes long ones.
//!
//! A renewal takes two round trips, and two renewals must fit into one lease. A *distant* broker says so in the
//! metadata. Its lease then follows from `broker.session.timeout.ms`, and so does the time until it is fenced.
//!
//! Invariant: a long lease begins only after this process has committed the mark, and ends before the mark is removed.

use std::time::Duration;

use crate::metadata::{Image, MetadataRecord, NodeId, rows};

/// A response is slow if it takes more than this part of a short lease, and quick if it takes less than half of that.
const SLOW_DIVISOR: u32 = 3;
/// Slow responses in a row that make a broker distant. A few may have waited for a pause or an election.
const SLOW_RESPONSES: u32 = 8;
/// Time with only quick responses after which a broker is near again.
const QUICK_TIME: Duration = Duration::from_secs(60);

/// Which leases one broker takes. Times are of the lease's clock.
#[derive(Debug)]
pub struct Distance {
    me: NodeId,
    short: Duration,
    long: Duration,
    slow_responses: u32,
    /// While the broker is distant: the last time at which a response was not quick.
    slow_at: Option<Duration>,
    /// The broker has committed its mark since it became distant.
    is_marked: bool,
    /// No long lease lasts beyond this time.
    long_until: Duration,
}

impl Distance {
    /// For node `me`, whose leases have one of these lengths.
    #[must_use]
    pub fn new(me: NodeId, short: Duration, long: Duration) -> Self {
        Self {
            me,
            short,
            long,
            slow_responses: 0,
            slow_at: None,
            is_marked: false,
            long_until: Duration::ZERO,
        }
    }

    /// Notes the time that the quorum took to respond. Call it once in each interval between renewals that has a response.
    pub fn observe(&mut self, took: Duration, now: Duration) {
        let slow = self.short / SLOW_DIVISOR;
        self.slow_responses = if took > slow {
            self.slow_responses.saturating_add(1)
        } else {
            0
        };
        self.slow_at = match self.slow_at {
            None => (self.slow_responses >= SLOW_RESPONSES && self.long > self.short).then_some(now),
            Some(_) if took > slow / 2 => Some(now),
            Some(at) => Some(at).filter(|at| now < *at + QUICK_TIME),
        };
        self.is_marked &= self.slow_at.is_some();
    }

    /// The length of a lease that begins at `now` or earlier.
    pub fn next_length(&mut self, now: Duration) -> Duration {
        if !self.is_marked {
            return self.short;
        }
        self.long_until = now + self.long;
        self.long
    }

    /// The mark that the broker has to commit, and its record. It commits the record even if the image has that
    /// mark, because a commit voids all earlier proposals.
    #[must_use]
    pub fn due(&self, image: &Image, now: Duration) -> Option<(bool, MetadataRecord)> {
        let is_distant = self.slow_at.is_some();
        let is_due = match is_distant {
            true => !self.is_marked,
            false => image.is_distant(self.me) && now >= self.long_until,
        };
        is_due.then(|| (is_distant, rows::DISTANT.at(self.me).set(is_distant)))
    }

    /// Notes that a mark from [`due`](Self::due) is committed.
    pub fn committed(&mut self, is_distant: bool) {
        self.is_marked = is_distant && self.slow_at.is_some();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT: Duration = Duration::from_millis(600);
    const LONG: Duration = Duration::from_secs(2);
    const SLOW: Duration = Duration::from_millis(201);
    const QUICK: Duration = Duration::from_millis(100);

    #[test]
    fn long_leases_last_only_while_the_mark_is_committed() {
        let (mut distance, s) = (Distance::new(NodeId(1), SHORT, LONG), Duration::from_secs);
        let image = Image::default();
        for took in [&[SLOW; 7][..], &[QUICK], &[SLOW; 8]].concat() {
            assert_eq!(distance.due(&image, s(1)), None);
            distance.observe(took, s(1));
        }
        let (is_distant, record) = distance.due(&image, s(1)).expect("eight responses were slow");
        let image = image.apply(&[record]);
        assert_eq!((is_distant, distance.next_length(s(1))), (true, SHORT));
        distance.committed(true);
        distance.observe(QUICK, s(60));
        assert_eq!((distance.due(&image, s(60)), distance.next_length(s(60))), (None, LONG));

        distance.observe(QUICK, s(61));
        assert_eq!(
            (distance.due(&image, s(61)), distance.next_length(s(61))),
            (None, SHORT)
        );
        let (_, record) = distance.due(&image, s(62)).expect("the last long lease has ended");
        assert!(!image.apply(&[record]).is_distant(NodeId(1)));
    }
}
