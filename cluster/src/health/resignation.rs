//! Decides when a broker fences itself.
//!
//! The quorum's leader fences only brokers that are silent. A broker that it hears may still get no lease, because one
//! of its cores hangs or its link is too long. Such a broker would keep its partitions and refuse their requests.
//!
//! # Invariants
//!
//! - A broker resigns only while it has no lease, and the quorum has a leader.
//! - A majority of the brokers stays ([`can_resign`]).

use std::time::Duration;

use millrace_load::{Health, Watch, WatchLimits};

use crate::metadata::{Image, NodeId};

/// Whether the cluster can go on without broker `me`. A majority of the brokers stays, because appends need no lease.
#[must_use]
pub fn can_resign(image: &Image, me: NodeId) -> bool {
    image.is_active(me) && 2 * (image.active().count() - 1) > image.brokers().count()
}

/// What a broker knows of itself at one look.
#[derive(Clone, Copy, Default, Debug)]
pub struct Situation {
    /// The broker's lease holds.
    pub has_lease: bool,
    /// The quorum has a leader, and [`can_resign`] holds.
    pub is_replaceable: bool,
    /// As [`millrace_load::Pressure::is_overloaded`].
    pub is_overloaded: bool,
    /// When an urgent message went to all shards, of which one has not responded yet.
    pub asked_shards_ms: Option<i64>,
}

/// The watches of one broker over its lease and its shards.
#[derive(Debug)]
pub struct Resignation {
    lease: Watch,
    shards: Watch,
    /// Since when the broker has been replaceable and without a lease.
    lapsed_ms: Option<i64>,
    has_failed_to_mark: bool,
}

impl Resignation {
    /// The driver looks every `interval`, and `session` is `broker.session.timeout.ms`.
    #[must_use]
    pub fn new(interval: Duration, session: Duration, now_ms: i64) -> Self {
        let look_ms = interval.as_millis() as i64;
        let session_ms = session.as_millis() as i64;
        Self {
            lease: Watch::new(WatchLimits::own_lease(look_ms, session_ms), now_ms),
            shards: Watch::new(WatchLimits::shard(look_ms, session_ms), now_ms),
            lapsed_ms: None,
            has_failed_to_mark: false,
        }
    }

    /// Notes the end of an attempt to commit the broker's [distance](crate::distance). After a commit its leases get
    /// a new chance. A broker that cannot even commit that is too far for any lease.
    pub fn note_mark(&mut self, is_committed: bool) {
        self.has_failed_to_mark = !is_committed;
        if is_committed {
            self.lapsed_ms = None;
        }
    }

    /// Returns whether the broker should fence itself now.
    pub fn look(&mut self, situation: Situation, now_ms: i64) -> bool {
        let has_lapsed = !situation.has_lease && situation.is_replaceable;
        self.lapsed_ms = has_lapsed.then(|| self.lapsed_ms.unwrap_or(now_ms));
        let age_ms = |since_ms: Option<i64>| since_ms.filter(|_| has_lapsed).map_or(0, |since_ms| now_ms - since_ms);
        let lease = self.lease.look(age_ms(self.lapsed_ms), situation.is_overloaded, now_ms);
        let shards = self
            .shards
            .look(age_ms(situation.asked_shards_ms), situation.is_overloaded, now_ms);
        let is_too_far = std::mem::take(&mut self.has_failed_to_mark) && has_lapsed && !situation.is_overloaded;
        let resigns = lease == Health::Stopped || shards == Health::Stopped || is_too_far;
        assert!(!resigns || has_lapsed, "{self:?} resigns in {situation:?}");
        resigns
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn resignation() -> Resignation {
        Resignation::new(Duration::from_millis(100), Duration::from_secs(3), 0)
    }

    #[test]
    fn a_broker_without_a_lease_resigns_unless_load_explains_that() {
        let lapsed = Situation {
            is_replaceable: true,
            ..Situation::default()
        };
        let overloaded = Situation {
            is_overloaded: true,
            ..lapsed
        };
        let hanging = Situation {
            asked_shards_ms: Some(500),
            ..overloaded
        };
        // The attempt to commit a mark ends at 1,000 ms.
        for (situation, is_mark_committed, expected_ms) in [
            (lapsed, None, Some(3_000)),
            (lapsed, Some(true), Some(4_000)),
            (lapsed, Some(false), Some(1_000)),
            (overloaded, Some(false), None),
            (hanging, None, Some(3_500)),
        ] {
            let mut resignation = resignation();
            let resigned_ms = (0..60_000).step_by(100).find(|&now_ms| {
                if let Some(is_committed) = is_mark_committed.filter(|_| now_ms == 1_000) {
                    resignation.note_mark(is_committed);
                }
                resignation.look(situation, now_ms)
            });
            assert_eq!(resigned_ms, expected_ms, "{situation:?} {is_mark_committed:?}");
        }
    }

    proptest! {
        #[test]
        fn a_broker_resigns_only_after_a_whole_session_of_looks_without_a_lease(
            looks in prop::collection::vec((prop::bool::weighted(0.02), prop::bool::weighted(0.98), 0..5_000_i64), 0..300),
        ) {
            let mut resignation = resignation();
            let mut now_ms = 0;
            let mut lapsed_looks = 0;
            for (has_lease, is_replaceable, gap_ms) in looks {
                now_ms += gap_ms;
                lapsed_looks = if !has_lease && is_replaceable { lapsed_looks + 1 } else { 0 };
                let situation = Situation { has_lease, is_replaceable, is_overloaded: false, asked_shards_ms: Some(0) };
                prop_assert!(!resignation.look(situation, now_ms) || lapsed_looks * 130 >= 3_000);
            }
        }
    }
}
