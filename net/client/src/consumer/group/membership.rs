//! What a group needs of its protocol, and what the protocols have in common.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use bytestring::ByteString;

use super::identity::GroupMetadata;
use crate::{
    consumer::{position::TopicPartition, reads::Reads},
    error::Error,
    network::{Network, RequestId, Response},
};

/// How long a heartbeat or a leave may take. A coordinator that is paused or cut off keeps its
/// connections.
pub(super) const PATIENCE: Duration = Duration::from_secs(5);
/// Time between attempts after an error that was reported to the application.
const REPORTED_PAUSE: Duration = Duration::from_secs(1);

/// The topics that a member wants to read.
#[derive(Clone, PartialEq, Eq, Default)]
pub(crate) struct Interest {
    pub(crate) topics: BTreeSet<ByteString>,
    /// A regular expression, which the coordinator resolves.
    pub(crate) pattern: Option<ByteString>,
}

impl Interest {
    pub(crate) fn named(topics: BTreeSet<ByteString>) -> Self {
        Self { topics, pattern: None }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.topics.is_empty() && self.pattern.is_none()
    }
}

/// What the membership tells the group.
pub(crate) enum MembershipChange {
    /// A rebalance has ended, and these are all partitions of this member.
    Assigned(BTreeSet<TopicPartition>),
    /// The member has a new epoch, and keeps its partitions in it.
    Advanced,
    /// The member is out of its generation, so others may have its partitions.
    Lost,
    /// A failure that is not retriable.
    Failed(Error),
}

/// A member in one of the protocols. It reports which partitions the group has given it, and knows
/// nothing of how they are read or given up.
pub(super) trait Membership: Send {
    fn identity(&self) -> &GroupMetadata;

    fn subscribe(&mut self, interest: Interest);

    fn has_topics(&self) -> bool;

    /// Whether it has joined, and no join is in progress.
    fn is_stable(&self) -> bool;

    /// Whether the coordinator may count it as a member.
    fn is_known(&self) -> bool;

    fn is_leaving(&self) -> bool;

    /// Whether another consumer has its instance id, which ends the membership for good.
    fn is_fenced(&self) -> bool;

    /// The time by which a healthy coordinator responds to a join that is wanted since the given
    /// time, and the last failure.
    fn silence(&self, since: Instant) -> (Instant, Option<&Error>);

    fn take_changes(&mut self) -> Vec<MembershipChange>;

    fn deadline(&self) -> Option<Instant>;

    fn advance(&mut self, now: Instant, network: &mut Network, reads: &Reads);

    /// Takes a response, if it is to one of its requests.
    fn handle(&mut self, now: Instant, network: &mut Network, id: RequestId, response: &Result<Response, Error>);

    /// Takes the code with which the coordinator has refused a commit of the current generation.
    fn note_refused_commit(&mut self, now: Instant, network: &mut Network, code: i16);

    /// Whether it joins, or leaves if it has no topics, once it has given up what it cannot keep.
    fn is_about_to_join(&self) -> bool;

    /// Whether a partition may be read while the member joins.
    fn may_keep(&self, _key: &TopicPartition) -> bool {
        true
    }

    fn join(&mut self, now: Instant, network: &mut Network, reads: &Reads);

    /// The last assignment has taken partitions away.
    fn note_revocation(&mut self) {}

    /// Says that the consumer has exactly the last assignment, and asks for the next. This is for a
    /// protocol whose assignments wait for the member, and do not come as a [`MembershipChange`].
    fn reconcile(&mut self) -> Option<BTreeSet<TopicPartition>> {
        None
    }

    /// Sends what [`Self::reconcile`] has left to tell the coordinator.
    fn send_acknowledgement(&mut self, _now: Instant, _network: &mut Network) {}

    /// Leaves the group, so that others get the partitions at once. A static member keeps its
    /// place.
    fn leave(&mut self, now: Instant, network: &mut Network);
}

/// The pause after requests that have failed in a row.
#[derive(Default)]
pub(crate) struct Retries {
    pub(crate) until: Option<Instant>,
    count: u32,
    pub(crate) failure: Option<Error>,
}

impl Retries {
    pub(crate) fn advance(&mut self, now: Instant) {
        self.until.take_if(|until| *until <= now);
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.until.is_some()
    }

    /// Starts a pause that grows with each failure, and returns its end.
    pub(crate) fn back_off(&mut self, network: &mut Network, error: Error) -> Instant {
        (self.count, self.failure) = (self.count.saturating_add(1), Some(error));
        *self.until.insert(network.now() + network.backoff(self.count))
    }

    /// As [`Self::back_off`], with a long pause after an error that the application must handle.
    pub(crate) fn fail(&mut self, network: &mut Network, error: Error) -> Instant {
        if error.is_retriable() {
            return self.back_off(network, error);
        }
        self.failure = Some(error);
        *self.until.insert(network.now() + REPORTED_PAUSE)
    }

    pub(crate) fn succeed(&mut self) {
        *self = Self::default();
    }
}
