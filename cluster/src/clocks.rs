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

use std::{collections::BTreeMap, ops::Range};

use millrace_engine::log::ClockSteps;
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

/// The last wall time that a single broker has seen, and the steps by which its clock got there. It outlasts a restart
/// as the names of empty files, so the time for which the broker was stopped is a step like any other.
///
/// Invariant: no step ends after that time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrustedTime {
    /// In ms since 1970.
    pub time_ms: i64,
    /// They add nothing to any age.
    pub steps: ClockSteps,
}

impl TrustedTime {
    /// Believes the wall clock.
    #[must_use]
    pub fn new(wall_ms: i64) -> Self {
        Self {
            time_ms: wall_ms,
            steps: ClockSteps::default(),
        }
    }

    /// Reads what [`time_name`](Self::time_name) and [`step_names`](Self::step_names) have written, also if a crash has
    /// left old names beside new ones. `None` if there are no such names.
    #[must_use]
    pub fn parse(names: &[String]) -> Option<Self> {
        let mut steps = ClockSteps::default();
        for step in names.iter().filter_map(|name| Self::step_in(name)) {
            steps.add(step);
        }
        let times = names.iter().filter_map(|name| Self::time_in(name));
        let time_ms = times.chain(steps.all().last().map(|step| step.end)).max()?;
        Some(Self { time_ms, steps })
    }

    /// The name that stores the time. Older builds have the state of a step in the last two numbers.
    #[must_use]
    pub fn time_name(&self) -> String {
        format!("{}_0_0", self.time_ms)
    }

    /// The names that store the steps.
    pub fn step_names(&self) -> impl Iterator<Item = String> {
        (self.steps.all().iter()).map(|step| format!("step_{}_{}", step.start, step.end))
    }

    /// The time, if this is the name of one.
    #[must_use]
    pub fn time_in(name: &str) -> Option<i64> {
        stored_numbers::<3>(name).map(|[time_ms, _, _]| time_ms)
    }

    /// The step, if this is the name of one.
    #[must_use]
    pub fn step_in(name: &str) -> Option<Range<i64>> {
        stored_numbers::<2>(name.strip_prefix("step_")?).map(|[start, end]| start..end)
    }

    /// The broker has run for another `elapsed_ms`, and its clock shows `wall_ms`. Returns the time that the clock
    /// should show, if it differs by more than `skew_max_ms`.
    pub fn handle_time(&mut self, elapsed_ms: i64, wall_ms: i64, skew_max_ms: i64) -> Option<i64> {
        let expected_ms = self.time_ms + elapsed_ms;
        let lead_ms = wall_ms - expected_ms;
        self.time_ms = wall_ms;
        if lead_ms > skew_max_ms {
            self.steps.add(expected_ms..wall_ms);
        } else if lead_ms < -skew_max_ms || self.has_future_step() {
            self.steps.take_back(-lead_ms);
        }
        assert!(!self.has_future_step(), "{self:?}");
        (lead_ms.abs() > skew_max_ms).then_some(expected_ms)
    }

    fn has_future_step(&self) -> bool {
        self.steps.all().last().is_some_and(|step| step.end > self.time_ms)
    }
}

fn stored_numbers<const COUNT: usize>(text: &str) -> Option<[i64; COUNT]> {
    let number = |text: &str| text.parse::<i64>().ok().filter(|ms| ms.unsigned_abs() < STORED_MAX_MS);
    let numbers: Vec<i64> = text.split('_').map(number).collect::<Option<_>>()?;
    numbers.try_into().ok()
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
