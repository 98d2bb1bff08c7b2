//! Whether a node's wall clock agrees with those of a majority of the cluster's members.
//!
//! Retention, compaction and the expiry of offsets delete by the leader's wall clock, on all replicas. So a
//! broker whose clock is far off must not lead. Every message of the metadata quorum ends with its sender's
//! time. The quorum's leader hears all members that run, also those that do not vote, and adds the time that a
//! majority of them agrees on.
//!
//! Invariant: in a cluster of several members, one clock alone is never the agreed time.
//!
//! The times are further fields of Raft's protobuf message, which builds that do not know them skip.
//!
//! A single broker has no other clock to ask, and compares its own with a stored [`TrustedTime`].

use std::{collections::BTreeMap, fmt};

use prost::Message as _;

use crate::metadata::NodeId;

/// Age from which on another node's time no longer counts, ms.
const SAMPLE_AGE_MAX_MS: i64 = 10_000;
/// Bound of the numbers of a stored [`TrustedTime`], ms. Sums of a few of them cannot overflow.
const STORED_MAX_MS: u64 = 1 << 56;

/// The fields that follow a message. Times are in ms since 1970.
#[derive(prost::Message)]
struct Stamp {
    #[prost(int64, optional, tag = "100")]
    own_ms: Option<i64>,
    #[prost(int64, optional, tag = "101")]
    agreed_ms: Option<i64>,
}

/// One moment on both clocks of this node.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Now {
    /// A clock that does not jump, ms.
    pub monotonic_ms: i64,
    /// The wall clock, ms since 1970.
    pub wall_ms: i64,
}

impl Now {
    /// The moment at which the clocks show these times.
    #[must_use]
    pub fn new(monotonic_ms: i64, wall_ms: i64) -> Self {
        Self { monotonic_ms, wall_ms }
    }
}

/// What one member of the quorum knows of the others' clocks.
#[derive(Debug)]
pub struct Clocks {
    me: NodeId,
    skew_max_ms: i64,
    /// The members that do not vote.
    learners: Vec<NodeId>,
    /// The last stamp of each node, and the monotonic time of its arrival.
    heard: BTreeMap<NodeId, (Stamp, i64)>,
}

impl Clocks {
    /// For node `me`. Clocks agree if they differ by at most `skew_max_ms`.
    #[must_use]
    pub fn new(me: NodeId, skew_max_ms: i64) -> Self {
        Self {
            me,
            skew_max_ms,
            learners: Vec::new(),
            heard: BTreeMap::new(),
        }
    }

    /// Names the members that do not vote. Their clocks count as those of voters do.
    pub fn set_learners(&mut self, learners: Vec<NodeId>) {
        self.learners = learners;
    }

    /// The bytes to append to each message that this member sends now.
    #[must_use]
    pub fn stamp(&self, leader: Option<NodeId>, voters: &[NodeId], now: Now) -> Vec<u8> {
        let agreed_ms = (leader == Some(self.me)).then(|| self.agreed_among(voters, now));
        let stamp = Stamp {
            own_ms: Some(now.wall_ms),
            agreed_ms: agreed_ms.flatten(),
        };
        stamp.encode_to_vec()
    }

    /// Notes the times in a message of node `from`.
    pub fn handle_message(&mut self, from: NodeId, message: &[u8], now: Now) {
        if let Ok(stamp) = Stamp::decode(message) {
            self.heard.insert(from, (stamp, now.monotonic_ms));
        }
    }

    /// How far this node's clock is ahead of the agreed time, ms. `None` if no majority is known to agree.
    #[must_use]
    pub fn skew_ms(&self, leader: Option<NodeId>, voters: &[NodeId], now: Now) -> Option<i64> {
        let agreed_ms = match leader? {
            leader if leader == self.me => self.agreed_among(voters, now),
            leader => self.time_of(leader, |stamp| stamp.agreed_ms, now),
        };
        Some(now.wall_ms.saturating_sub(agreed_ms?))
    }

    /// A time in a node's last stamp, advanced to `now`.
    fn time_of(&self, node: NodeId, field: fn(&Stamp) -> Option<i64>, now: Now) -> Option<i64> {
        let (stamp, arrived_ms) = self.heard.get(&node)?;
        let age_ms = Some(now.monotonic_ms - arrived_ms).filter(|age_ms| *age_ms < SAMPLE_AGE_MAX_MS)?;
        Some(field(stamp)?.saturating_add(age_ms))
    }

    /// The median of the majority whose clocks are closest together, if they agree.
    fn agreed_among(&self, voters: &[NodeId], now: Now) -> Option<i64> {
        let time_of = |node: &NodeId| match *node == self.me {
            true => Some(now.wall_ms),
            false => self.time_of(*node, |stamp| stamp.own_ms, now),
        };
        let mut times = Vec::from_iter(voters.iter().chain(&self.learners).filter_map(time_of));
        times.sort_unstable();
        let spread_ms = |times: &&[i64]| times[times.len() - 1].saturating_sub(times[0]);
        // Learners that are down are not counted, because the cluster needs none of them.
        let majority = times.len().max(voters.len()) / 2 + 1;
        let clocks_min = if self.learners.is_empty() { 1 } else { 2 };
        let closest = times.windows(majority.max(clocks_min)).min_by_key(spread_ms);
        (closest.filter(|times| spread_ms(times) <= self.skew_max_ms)).map(|times| times[times.len() / 2])
    }
}

/// When a single broker believes a step of its wall clock.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct StepLimits {
    /// A step up to this size is believed at once, ms.
    pub skew_max_ms: i64,
    /// A larger one is believed once the broker has run for as long as the step, or for this time, ms.
    pub hold_ms: i64,
}

impl StepLimits {
    /// Neither limit may be negative.
    #[must_use]
    pub fn new(skew_max_ms: i64, hold_ms: i64) -> Self {
        Self { skew_max_ms, hold_ms }
    }
}

/// The time that a single broker can vouch for: the last wall time that it has believed, and its running time since.
/// It outlasts a restart as text, so the time for which the broker was stopped is a step like any other.
///
/// Invariant: each step has a wait of its own. One that comes during the wait for another is not believed with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TrustedTime {
    /// In ms since 1970.
    pub time_ms: i64,
    /// The step that is believed next; negative for a step back, and 0 if there is none.
    step_ms: i64,
    /// Running time since that step.
    waited_ms: i64,
}

impl TrustedTime {
    /// Believes the wall clock.
    #[must_use]
    pub fn new(wall_ms: i64) -> Self {
        Self {
            time_ms: wall_ms,
            step_ms: 0,
            waited_ms: 0,
        }
    }

    /// Reads what [`Display`](fmt::Display) has written.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let number = |text: &str| text.parse::<i64>().ok().filter(|ms| ms.unsigned_abs() < STORED_MAX_MS);
        let mut numbers = text.splitn(3, '_').map(number);
        Some(Self {
            time_ms: numbers.next()??,
            step_ms: numbers.next()??,
            waited_ms: numbers.next()?.filter(|ms| *ms >= 0)?,
        })
    }

    /// The broker has run for another `elapsed_ms`, and its clock shows `wall_ms`.
    pub fn handle_time(&mut self, elapsed_ms: i64, wall_ms: i64, limits: StepLimits) {
        self.time_ms += elapsed_ms;
        self.waited_ms += elapsed_ms;
        self.compare(wall_ms, limits);
        while self.wait_ms(limits) == Some(0) {
            *self = Self::new(self.time_ms + self.step_ms);
            self.compare(wall_ms, limits);
        }
        assert!(self.step_ms != 0 || self.time_ms == wall_ms, "{self:?} at {wall_ms}");
    }

    fn compare(&mut self, wall_ms: i64, limits: StepLimits) {
        let lead_ms = wall_ms - self.time_ms;
        if lead_ms.abs() <= limits.skew_max_ms {
            *self = Self::new(wall_ms);
        } else if lead_ms.signum() != self.step_ms.signum() {
            self.step_ms = lead_ms;
            self.waited_ms = 0;
        } else if lead_ms.abs() < self.step_ms.abs() {
            self.step_ms = lead_ms;
        }
    }

    /// Running time until the next step is believed; `None` if the wall clock is believed.
    #[must_use]
    pub fn wait_ms(&self, limits: StepLimits) -> Option<i64> {
        let whole_ms = self.step_ms.abs().min(limits.hold_ms);
        (self.step_ms != 0).then_some((whole_ms - self.waited_ms).max(0))
    }

    /// The latest time by which anything may be deleted; `None` unless the wall clock is ahead of it.
    #[must_use]
    pub fn expiry_limit_ms(&self) -> Option<i64> {
        (self.step_ms > 0).then_some(self.time_ms)
    }
}

impl fmt::Display for TrustedTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_{}_{}", self.time_ms, self.step_ms, self.waited_ms)
    }
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::Message;

    use super::*;

    const VOTERS: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];
    const LEADER: Option<NodeId> = Some(NodeId(0));

    /// The skew of each node that runs, after one exchange of messages with the leader.
    fn skews(wall_ms: &[i64]) -> Vec<Option<i64>> {
        let now = |node: NodeId| Now::new(0, wall_ms[node.0 as usize]);
        let mut leader = Clocks::new(NodeId(0), 100);
        let followers = VOTERS[1..wall_ms.len()].iter().map(|node| Clocks::new(*node, 100));
        let mut followers = Vec::from_iter(followers);
        for clocks in &followers {
            leader.handle_message(
                clocks.me,
                &clocks.stamp(LEADER, &VOTERS, now(clocks.me)),
                now(leader.me),
            );
        }
        for clocks in &mut followers {
            clocks.handle_message(
                leader.me,
                &leader.stamp(LEADER, &VOTERS, now(leader.me)),
                now(clocks.me),
            );
        }
        let all = std::iter::once(&leader).chain(&followers);
        all.map(|clocks| clocks.skew_ms(LEADER, &VOTERS, now(clocks.me)))
            .collect()
    }

    #[test]
    fn only_the_clock_that_differs_from_a_majority_is_skewed() {
        assert_eq!(skews(&[9_000, 500, 500]), [8_500, 0, 0].map(Some));
        assert_eq!(skews(&[500, 510, i64::MIN]), [-10, 0, i64::MIN].map(Some));
        assert_eq!(skews(&[500, 500]), [Some(0); 2]);
        assert_eq!(skews(&[500, 9_000]), [None; 2]);
        assert_eq!(skews(&[500, 5_000, 9_000]), [None; 3]);
    }

    #[test]
    fn the_clocks_of_learners_count_and_the_only_voter_needs_one_of_them() {
        for (of_learners, expected) in [
            (&[][..], None),
            (&[500], None),
            (&[9_000], Some(0)),
            (&[500, 9_000], Some(0)),
            (&[500, 500], Some(8_500)),
            (&[500, 500, 9_000], None),
        ] {
            let mut voter = Clocks::new(NodeId(0), 100);
            voter.set_learners((1..10).map(NodeId).collect());
            let now = Now::new(0, 9_000);
            for (learner, wall_ms) in (1..).map(NodeId).zip(of_learners) {
                let stamp = Clocks::new(learner, 100).stamp(LEADER, &VOTERS[..1], Now::new(0, *wall_ms));
                voter.handle_message(learner, &stamp, now);
            }
            assert_eq!(voter.skew_ms(LEADER, &VOTERS[..1], now), expected, "{of_learners:?}");
        }
    }

    /// Takes steps of running time and wall time from the time 1,000 on, with a restart before each.
    #[track_caller]
    fn check_expiry_limit(hold_ms: i64, steps: &[(i64, i64)], expected: Option<i64>) {
        let mut trusted = TrustedTime::new(1_000);
        for (elapsed_ms, wall_ms) in steps {
            trusted = TrustedTime::parse(&trusted.to_string()).expect("it is read as it was written");
            trusted.handle_time(*elapsed_ms, *wall_ms, StepLimits::new(10, hold_ms));
        }
        assert_eq!(trusted.expiry_limit_ms(), expected);
    }

    #[test]
    fn a_step_is_believed_after_its_own_length_or_the_hold() {
        check_expiry_limit(100, &[(5, 1_015)], None);
        check_expiry_limit(100, &[(0, 1_050), (49, 1_099)], Some(1_049));
        check_expiry_limit(100, &[(0, 1_050), (50, 1_100)], None);
        check_expiry_limit(100, &[(0, 9_000), (60, 9_060), (39, 9_099)], Some(1_099));
        check_expiry_limit(100, &[(0, 9_000), (60, 9_060), (40, 9_100)], None);
        check_expiry_limit(0, &[(0, 9_000)], None);
    }

    #[test]
    fn a_clock_that_is_set_right_is_believed_as_if_it_had_never_been_wrong() {
        check_expiry_limit(100, &[(0, 9_000), (20, 1_025)], None);
        check_expiry_limit(100, &[(0, 9_000), (20, 1_070), (29, 1_099)], Some(1_049));
        check_expiry_limit(100, &[(0, 9_000), (20, 1_070), (30, 1_100)], None);
        check_expiry_limit(100, &[(0, 0), (20, 1_025)], None);
    }

    #[test]
    fn each_step_has_a_wait_of_its_own() {
        check_expiry_limit(100, &[(0, 2_000), (99, 9_000), (1, 9_001), (99, 9_100)], Some(2_199));
        check_expiry_limit(100, &[(0, 2_000), (99, 9_000), (1, 9_001), (100, 9_101)], None);
        check_expiry_limit(100, &[(0, 0), (99, 9_000), (99, 9_099)], Some(1_198));
        check_expiry_limit(100, &[(0, 0), (100, 100), (0, 1_100)], Some(100));
    }

    #[test]
    fn a_trusted_time_keeps_its_text() {
        let expected = TrustedTime {
            time_ms: 1_700_000_000_000,
            step_ms: -5,
            waited_ms: 3,
        };
        assert_eq!(TrustedTime::parse("1700000000000_-5_3"), Some(expected));
        for other in ["", "1_2", "1_2_3_4", "1_2_-3", "9223372036854775807_0_0"] {
            assert_eq!(TrustedTime::parse(other), None, "{other}");
        }
    }

    #[test]
    fn an_old_time_does_not_count() {
        let mut follower = Clocks::new(NodeId(1), 100);
        let stamp = Clocks::new(NodeId(0), 100).stamp(LEADER, &VOTERS[..1], Now::new(0, 500));
        follower.handle_message(NodeId(0), &stamp, Now::new(0, 0));
        let skew_after = |ms| follower.skew_ms(LEADER, &VOTERS, Now::new(ms, 500 + ms));
        assert_eq!(
            [SAMPLE_AGE_MAX_MS - 1, SAMPLE_AGE_MAX_MS].map(skew_after),
            [Some(0), None]
        );
    }

    #[test]
    fn a_stamp_keeps_its_bytes_and_leaves_the_message_as_it_is() {
        let stamp = Clocks::new(NodeId(0), 100).stamp(LEADER, &VOTERS[..1], Now::new(0, 5));
        assert_eq!(stamp, [0xa0, 0x06, 5, 0xa8, 0x06, 5]);
        let message = Message {
            term: 7,
            ..Message::default()
        };
        let stamped = [message.encode_to_vec(), stamp].concat();
        assert_eq!(Message::decode(&stamped[..]), Ok(message));
    }
}
