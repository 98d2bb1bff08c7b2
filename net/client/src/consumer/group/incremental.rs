//! Membership in the consumer protocol (KIP-848), in which the coordinator assigns.
//!
//! The coordinator's target waits here until the consumer has finished with the one before.
//! Heartbeats claim a partition from when it is taken until its revocation is complete, and the
//! coordinator gives it to no other member in that time.
//!
//! Invariant: the member takes no target while a heartbeat awaits its response, because the
//! coordinator may at once free the partitions that this heartbeat does not claim.

use std::{collections::BTreeSet, time::Instant};

use super::{
    heartbeats::{Assignment, HeartbeatState, Heartbeats},
    identity::GroupMetadata,
    membership::{Interest, Membership, MembershipChange},
    topic_names::TopicNames,
};
use crate::{
    consumer::{position::TopicPartition, reads::Reads},
    error::Error,
    network::{Network, RequestId, Response},
};

pub(super) struct Incremental {
    heartbeats: Heartbeats,
    names: TopicNames,
    /// What the consumer was last given; `None` before the first assignment after a join.
    taken: Option<Assignment>,
    /// Whether the target may differ from the assignment that the consumer was last given.
    is_outdated: bool,
    /// Whether the coordinator must hear that the consumer has finished with it.
    owes_acknowledgement: bool,
}

impl Incremental {
    pub(super) fn new(heartbeats: Heartbeats) -> Self {
        Self {
            heartbeats,
            names: TopicNames::default(),
            taken: None,
            is_outdated: false,
            owes_acknowledgement: false,
        }
    }

    /// The part of the target whose topics have names, and are still wanted.
    fn usable_target(&self) -> Assignment {
        let Interest { topics, pattern } = self.heartbeats.interest();
        let mut target = self.heartbeats.target().clone();
        target.retain(|id, _| (self.names.get(id)).is_some_and(|name| pattern.is_some() || topics.contains(name)));
        target
    }
}

impl Membership for Incremental {
    fn identity(&self) -> &GroupMetadata {
        &self.heartbeats.identity
    }

    fn subscribe(&mut self, interest: Interest) {
        self.is_outdated |= interest != *self.heartbeats.interest();
        self.heartbeats.subscribe(interest);
    }

    fn has_topics(&self) -> bool {
        !self.heartbeats.interest().is_empty()
    }

    fn is_stable(&self) -> bool {
        self.heartbeats.state() == HeartbeatState::Member
    }

    fn is_known(&self) -> bool {
        self.heartbeats.is_known()
    }

    fn is_leaving(&self) -> bool {
        self.heartbeats.is_leaving()
    }

    fn is_fenced(&self) -> bool {
        self.heartbeats.state() == HeartbeatState::Fenced
    }

    fn silence(&self, since: Instant) -> (Instant, Option<&Error>) {
        (
            since.max(self.heartbeats.renewed_at),
            self.heartbeats.retries.failure.as_ref(),
        )
    }

    fn take_changes(&mut self) -> Vec<MembershipChange> {
        let changes = self.heartbeats.take_changes();
        if changes.iter().any(|change| matches!(change, MembershipChange::Lost)) {
            (self.taken, self.owes_acknowledgement) = (None, false);
        }
        changes
    }

    fn deadline(&self) -> Option<Instant> {
        self.heartbeats
            .deadline()
            .into_iter()
            .chain(self.names.deadline())
            .min()
    }

    fn advance(&mut self, now: Instant, network: &mut Network, _: &Reads) {
        self.heartbeats.advance(now, network);
        if self.heartbeats.take_has_new_target() {
            self.names.want(self.heartbeats.target().keys().copied().collect());
            self.is_outdated = true;
        }
        self.names.advance(now, network, &self.heartbeats.interest().topics);
        self.is_outdated |= self.names.take_news();
    }

    fn handle(&mut self, now: Instant, network: &mut Network, id: RequestId, response: &Result<Response, Error>) {
        if !self.heartbeats.handle(now, network, id, response) {
            self.names.handle(network, id, response);
        }
    }

    /// A heartbeat tells the new epoch, or that the member is fenced.
    fn note_refused_commit(&mut self, now: Instant, _: &mut Network, _: i16) {
        self.heartbeats.hurry(now);
    }

    fn is_about_to_join(&self) -> bool {
        match self.has_topics() {
            true => self.heartbeats.state() == HeartbeatState::Out,
            false => self.is_known() && self.taken.as_ref().is_none_or(Assignment::is_empty),
        }
    }

    fn join(&mut self, now: Instant, network: &mut Network, _: &Reads) {
        self.heartbeats.join();
        self.heartbeats.advance(now, network);
    }

    fn reconcile(&mut self) -> Option<BTreeSet<TopicPartition>> {
        if self.is_outdated && self.heartbeats.is_current() && !self.names.is_settling() {
            // Even if nothing changes here, the coordinator may wait for partitions that were never
            // taken.
            (self.is_outdated, self.owes_acknowledgement) = (false, true);
            let target = self.usable_target();
            if self.taken.as_ref() != Some(&target) {
                self.heartbeats.own_also(&target);
                let named = (self.taken.insert(target).iter()).filter_map(|(id, all)| Some((self.names.get(id)?, all)));
                let keys =
                    named.flat_map(|(name, all)| all.iter().map(|index| TopicPartition::new(name.clone(), *index)));
                return Some(keys.collect());
            }
        }
        if std::mem::take(&mut self.owes_acknowledgement)
            && let Some(taken) = &self.taken
        {
            self.heartbeats.own_only(taken);
        }
        None
    }

    fn send_acknowledgement(&mut self, now: Instant, network: &mut Network) {
        self.heartbeats.advance(now, network);
    }

    fn leave(&mut self, now: Instant, _: &mut Network) {
        self.heartbeats.leave(now);
    }
}
