//! Decides which brokers the quorum's leader fences.
//!
//! A fenced broker's partitions get other leaders, so its lease must have ended by then. A watch may count less time
//! than has passed, but never more. It knows nothing of elections, though: the previous leader may have renewed a
//! lease that this node has not seen.
//!
//! # Invariants
//!
//! - Only the quorum's leader fences.
//! - Unless a broker's process has died, it is fenced only after its longest lease has ended, counted both from its last
//!   message and from this leader's election.

use std::{collections::BTreeMap, time::Duration};

use millrace_load::{Health, Watch, WatchLimits};

use crate::{lease, metadata::NodeId};

/// What this node knows of another broker.
#[derive(Clone, Copy, Default, Debug)]
pub struct Contact {
    /// The real time since the broker's last message, if it owes one.
    pub silence: Duration,
    /// The broker's own kernel has closed its liveness connection, and refuses a new one.
    pub has_died: bool,
    /// The broker's leases follow from `broker.session.timeout.ms`.
    pub has_long_lease: bool,
}

/// The watches of one member of the quorum. A follower watches only the leader, so that it can fence that broker soon
/// after replacing it.
#[derive(Debug)]
pub struct Fencing {
    failover: Duration,
    session: Duration,
    watches: BTreeMap<NodeId, Watch>,
}

impl Fencing {
    /// The parameters are `broker.failover.timeout.ms` and `broker.session.timeout.ms`.
    #[must_use]
    pub fn new(failover: Duration, session: Duration) -> Self {
        assert!(failover <= session, "the failover timeout is the shorter one");
        Self {
            failover,
            session,
            watches: BTreeMap::new(),
        }
    }

    /// Looks at a broker, and returns whether to fence it. `led_for` is `None` unless this node leads the quorum.
    pub fn look(
        &mut self,
        broker: NodeId,
        contact: Contact,
        led_for: Option<Duration>,
        is_overloaded: bool,
        now_ms: i64,
    ) -> bool {
        let limits = WatchLimits::broker(self.failover.as_millis() as i64, self.session.as_millis() as i64);
        let watch = self.watches.entry(broker).or_insert_with(|| Watch::new(limits, now_ms));
        let is_patient = is_overloaded || contact.has_long_lease;
        let health = watch.look(contact.silence.as_millis() as i64, is_patient, now_ms);
        let Some(led_for) = led_for else { return false };
        let timeout = if is_patient { self.session } else { self.failover };
        let is_silent = health == Health::Stopped && led_for > lease::length(timeout);

        let longest_lease = lease::length(if contact.has_long_lease {
            self.session
        } else {
            self.failover
        });
        assert!(
            !is_silent || contact.silence.min(led_for) >= longest_lease,
            "{broker:?} may hold a lease: {contact:?}, led for {led_for:?}"
        );
        is_silent || contact.has_died
    }

    /// Forgets the brokers for which `is_watched` is false.
    pub fn retain(&mut self, is_watched: impl Fn(NodeId) -> bool) {
        self.watches.retain(|broker, _| is_watched(*broker));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const BROKER: NodeId = NodeId(1);

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    fn fencing() -> Fencing {
        Fencing::new(ms(900), ms(3_000))
    }

    #[test]
    fn a_silent_broker_is_fenced_after_its_timeout_and_a_lease_after_the_election() {
        let silent = Contact::default();
        let dead = Contact {
            has_died: true,
            ..silent
        };
        let distant = Contact {
            has_long_lease: true,
            ..silent
        };
        for (contact, elected_ms, is_overloaded, expected_ms) in [
            (silent, 0, false, Some(900)),
            (silent, 0, true, Some(3_000)),
            (distant, 0, false, Some(3_000)),
            (silent, 500, false, Some(1_120)),
            (silent, 2_000, true, Some(4_020)),
            (distant, 2_000, false, Some(4_020)),
            (dead, 500, true, Some(500)),
            (dead, u64::MAX, false, None),
        ] {
            let mut fencing = fencing();
            let fenced_ms = (0..10_000).step_by(20).find(|&now_ms: &u64| {
                let silence = ms(now_ms);
                let led_for = now_ms.checked_sub(elected_ms).map(ms);
                fencing.look(
                    BROKER,
                    Contact { silence, ..contact },
                    led_for,
                    is_overloaded,
                    now_ms as i64,
                )
            });
            assert_eq!(fenced_ms, expected_ms, "{contact:?}, elected at {elected_ms} ms");
        }
    }

    proptest! {
        #[test]
        fn no_pause_of_the_leader_fences_a_broker_that_responds_to_its_heartbeats(
            gaps_ms in prop::collection::vec(prop_oneof![Just(20), 0..60_000_u64], 1..200),
        ) {
            let mut fencing = fencing();
            let mut now_ms = 0;
            let mut heard_ms = 0;
            for (look, gap_ms) in gaps_ms.into_iter().enumerate() {
                if look % 5 == 0 {
                    heard_ms = now_ms;
                    prop_assert!(!fencing.look(BROKER, Contact::default(), Some(ms(now_ms)), false, now_ms as i64));
                }
                now_ms += gap_ms;
                let contact = Contact { silence: ms(now_ms - heard_ms), ..Contact::default() };
                prop_assert!(!fencing.look(BROKER, contact, Some(ms(now_ms)), false, now_ms as i64));
            }
        }
    }
}
