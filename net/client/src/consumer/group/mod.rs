//! A consumer's group: which partitions it has, how it gives them up, and its commits.
//!
//! The [`membership`] says what the group has decided, in the [`classic`] protocol or the
//! [`incremental`] one. This file reconciles that with what the application was told. A partition
//! is given up in three steps: the revocation is announced, the application polls again, and the
//! commits from before that have finished. Only then does the coordinator hear of it. After a loss
//! the member does not join before the application has heard of it, so old work is never committed
//! under a new generation.

mod classic;
mod commits;
mod committed;
mod coordinator;
pub(super) mod heartbeats;
mod identity;
mod incremental;
mod leader;
pub(super) mod membership;
mod offsets;
mod topic_names;

use std::{collections::BTreeSet, time::Instant};

use bytestring::ByteString;

pub(crate) use self::offsets::ReadOffsets;
use self::{
    classic::Classic,
    commits::Commits,
    committed::Committed,
    coordinator::Coordinator,
    heartbeats::Heartbeats,
    identity::NO_GENERATION,
    incremental::Incremental,
    membership::{Interest, Membership, MembershipChange},
};
pub use self::{commits::CommitId, identity::GroupMetadata};
use super::{
    config::{ConsumerConfig, GroupProtocol},
    event::Event,
    position::{Offsets, Seek, TopicPartition},
    reads::{Ownership, Reads},
};
use crate::{
    error::{ConsumeError, Error},
    isolation::Isolation,
    network::{Network, RequestId, Response},
};

/// The progress of a revocation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RevocationStep {
    RevocationAnnounced,
    RevocationDelivered,
    /// The application has released the partitions. Waits for the commits up to this one.
    Committing(CommitId),
    LossAnnounced,
}

pub(super) struct ConsumerGroup {
    config: ConsumerConfig,
    member: Box<dyn Membership>,
    /// The identity for commits while the consumer assigns its partitions itself.
    outsider: GroupMetadata,
    /// Whether the group assigns the partitions.
    is_subscribed: bool,
    /// The member as of the last rebalance that ended, or in its latest epoch.
    assigned_as: Option<GroupMetadata>,
    /// The partitions that are being given up, in order.
    giving_up: Option<(Vec<TopicPartition>, RevocationStep)>,
    committed: Committed,
    commits: Commits,
    /// The automatic commit that is pending, and when the next is due.
    auto_commit: Option<CommitId>,
    auto_commit_at: Option<Instant>,
    pub(super) failed_auto_commits: u64,
    pub(super) lost_memberships: u64,
    pub(super) exceeded_poll_intervals: u64,
    /// Why partitions were last lost.
    pub(super) last_loss: Option<Error>,
    polled_at: Instant,
    /// Whether the member has left because the application did not poll.
    is_absent: bool,
    is_closing: bool,
    /// Since when a join has been wanted, or when its stall was last reported.
    waiting_since: Option<Instant>,
    /// An error for the next poll. Later ones are dropped while it waits; they recur if they still hold.
    error: Option<Error>,
}

impl ConsumerGroup {
    pub(super) fn new(group: ByteString, config: ConsumerConfig, network: &mut Network) -> Self {
        let (coordinator, now) = (Coordinator { group: group.clone() }, network.now());
        Self {
            member: match config.protocol {
                GroupProtocol::Classic => Box::new(Classic::new(coordinator.clone(), config.clone(), now)),
                GroupProtocol::Consumer => {
                    Box::new(Incremental::new(Heartbeats::owning(network, group.clone(), &config)))
                }
            },
            outsider: GroupMetadata::new(group, NO_GENERATION, "", None),
            is_subscribed: false,
            assigned_as: None,
            giving_up: None,
            committed: Committed::new(coordinator.clone(), config.isolation == Isolation::ReadCommitted),
            commits: Commits::new(coordinator),
            auto_commit: None,
            auto_commit_at: config.auto_commit.map(|interval| now + interval),
            failed_auto_commits: 0,
            lost_memberships: 0,
            exceeded_poll_intervals: 0,
            last_loss: None,
            polled_at: now,
            is_absent: false,
            is_closing: false,
            waiting_since: None,
            error: None,
            config,
        }
    }

    pub(super) fn subscribe(&mut self, reads: &mut Reads, interest: Interest) {
        (self.is_subscribed, reads.was_polled) = (true, true);
        self.member.subscribe(interest);
    }

    /// Takes the topics that a pattern matches now. This does not count as a poll by the
    /// application.
    pub(super) fn change_topics(&mut self, topics: BTreeSet<ByteString>) {
        self.member.subscribe(Interest::named(topics));
    }

    pub(super) fn metadata(&self) -> Option<GroupMetadata> {
        if self.is_subscribed {
            self.assigned_as.clone()
        } else {
            Some(self.outsider.clone())
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let auto_commit = self.auto_commit_at.filter(|_| !self.is_closing);
        let deadlines = [
            self.member.deadline(),
            self.commits.deadline(),
            auto_commit,
            self.poll_deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }

    fn poll_deadline(&self) -> Option<Instant> {
        let applies = self.member.has_topics() && !self.is_absent && !self.is_closing;
        applies.then(|| self.polled_at + self.config.max_poll_interval)
    }

    pub(super) fn handle(
        &mut self,
        now: Instant,
        network: &mut Network,
        reads: &mut Reads,
        id: RequestId,
        response: &Result<Response, Error>,
    ) {
        self.member.handle(now, network, id, response);
        self.committed.handle(network, reads, id, response);
        // During a rebalance the refusal may only mean that the next generation has begun.
        if let Some((generation, code)) = self.commits.handle(network, reads, id, response)
            && self.member.is_stable()
            && generation == self.member.identity().generation
        {
            self.member.note_refused_commit(now, network, code);
        }
        self.follow_member(network, reads);
    }

    pub(super) fn advance(&mut self, now: Instant, network: &mut Network, reads: &mut Reads) {
        if std::mem::take(&mut reads.was_polled) {
            (self.polled_at, self.is_absent) = (now, false);
        }
        if self.poll_deadline().is_some_and(|deadline| deadline <= now) {
            self.is_absent = true;
            self.exceeded_poll_intervals += 1;
            tracing::warn!("{}", self.poll_interval_exceeded());
            self.member.leave(now, network);
        }
        self.member.advance(now, network, reads);
        self.follow_member(network, reads);
        self.advance_commits(now, network, reads);
        if let Some((partitions, _)) = (self.giving_up)
            .take_if(|(_, step)| matches!(step, RevocationStep::Committing(last) if self.commits.has_finished(*last)))
        {
            reads.remove(|key| partitions.binary_search(key).is_ok());
            reads.watch_assigned(network);
        }
        self.rebalance(now, network, reads);
        self.follow_member(network, reads);
        reads.plan();
        if !self.is_closing {
            self.committed.advance(network, reads);
        }
    }

    fn advance_commits(&mut self, now: Instant, network: &mut Network, reads: &mut Reads) {
        if let Some(interval) = self.config.auto_commit
            && self.auto_commit_at.is_some_and(|at| at <= now)
        {
            self.auto_commit_at = Some(now + interval);
            if !self.is_closing && self.commits.has_finished(self.commits.last_id()) {
                self.commit_processed(reads);
            }
        }
        let identity = if self.is_subscribed {
            self.member.identity()
        } else {
            &self.outsider
        };
        self.commits.advance(now, network, reads, identity);
        if let Some(result) = self.auto_commit.and_then(|id| self.commits.take_result(id)) {
            self.auto_commit = None;
            let Err(error) = result else { return };
            self.note_failed_auto_commit(&error);
            // The next commit makes up for a timeout, and events report losses and deleted topics.
            if self.is_closing || !(error.is_retriable() || matches!(error, Error::Consume(_))) {
                self.error.get_or_insert(error);
            }
        }
    }

    /// Takes the next assignment or the next step towards a join, or leaves if there is nothing to
    /// join for.
    fn rebalance(&mut self, now: Instant, network: &mut Network, reads: &mut Reads) {
        let is_joining = self.member.has_topics() && !self.member.is_stable();
        if is_joining && self.giving_up.is_none() && !self.is_absent {
            self.waiting_since.get_or_insert(now);
        } else {
            self.waiting_since = None;
        }
        if self.is_closing {
            if self.commits.has_finished(self.commits.last_id()) && self.member.is_known() {
                self.member.leave(now, network);
                self.member.advance(now, network, reads);
            }
            return;
        }
        while self.giving_up.is_none()
            && let Some(partitions) = self.member.reconcile()
        {
            self.take_assignment(network, reads, partitions);
        }
        if !self.member.is_about_to_join() || self.giving_up.is_some() || self.is_absent {
            return self.member.send_acknowledgement(now, network);
        }
        let revoked: Vec<_> = reads
            .assignment()
            .filter(|key| !self.member.may_keep(key))
            .cloned()
            .collect();
        if !revoked.is_empty() {
            self.revoke(reads, revoked);
        } else if self.member.has_topics() {
            self.member.join(now, network, reads);
        } else if self.member.is_known() {
            self.member.leave(now, network);
            self.member.advance(now, network, reads);
        }
    }

    fn follow_member(&mut self, network: &mut Network, reads: &mut Reads) {
        for change in self.member.take_changes() {
            reads.has_news = true;
            match change {
                MembershipChange::Assigned(_) if self.is_closing => {}
                MembershipChange::Assigned(partitions) => self.take_assignment(network, reads, partitions),
                MembershipChange::Advanced => self.assigned_as = Some(self.member.identity().clone()),
                MembershipChange::Lost => self.lose(reads),
                MembershipChange::Failed(error) => _ = self.error.get_or_insert(error),
            }
        }
    }

    fn take_assignment(&mut self, network: &mut Network, reads: &mut Reads, mut partitions: BTreeSet<TopicPartition>) {
        self.assigned_as = Some(self.member.identity().clone());
        let revoked: Vec<_> = reads
            .assignment()
            .filter(|key| !partitions.remove(*key))
            .cloned()
            .collect();
        if !revoked.is_empty() {
            self.member.note_revocation();
            self.revoke(reads, revoked);
        }
        for key in &partitions {
            reads.add(key.clone(), Seek::Committed);
        }
        if !partitions.is_empty() {
            tracing::info!(group = %self.outsider.group_id, count = partitions.len(), "partitions are assigned");
        }
        reads.watch_assigned(network);
        reads.announce_assigned(partitions.into_iter().collect());
    }

    fn revoke(&mut self, reads: &mut Reads, partitions: Vec<TopicPartition>) {
        tracing::info!(group = %self.outsider.group_id, count = partitions.len(), "partitions are revoked");
        reads.set_ownership(&partitions, Ownership::Revoked);
        reads.announce(Event::Revoked(partitions.clone()));
        self.giving_up = Some((partitions, RevocationStep::RevocationAnnounced));
    }

    fn lose(&mut self, reads: &mut Reads) {
        self.commits.fail_all(reads, &self.membership_lost());
        match self.giving_up.take() {
            Some(announced @ (_, RevocationStep::LossAnnounced)) => return self.giving_up = Some(announced),
            Some((released, RevocationStep::Committing(_))) => reads.remove(|key| released.binary_search(key).is_ok()),
            _ => reads.withdraw_revocation(),
        }
        let partitions: Vec<_> = reads.assignment().cloned().collect();
        if !partitions.is_empty() {
            reads.set_ownership(&partitions, Ownership::Revoked);
            reads.announce(Event::Lost(partitions.clone()));
            self.giving_up = Some((partitions, RevocationStep::LossAnnounced));
            self.note_loss();
        }
    }

    fn note_loss(&mut self) {
        // A member that closes gives up its partitions on purpose.
        self.lost_memberships += u64::from(!self.is_closing);
        if !self.is_closing && !self.is_absent {
            tracing::warn!("{}", self.membership_lost());
        }
        self.last_loss = Some(match self.is_absent {
            true => self.poll_interval_exceeded(),
            false => self.membership_lost(),
        });
    }

    fn note_failed_auto_commit(&mut self, error: &Error) {
        self.failed_auto_commits += 1;
        tracing::warn!(group = %self.outsider.group_id, %error, "an automatic commit has failed");
    }

    fn poll_interval_exceeded(&self) -> Error {
        let (group, interval) = (self.outsider.group_id.to_string(), self.config.max_poll_interval);
        Error::Consume(ConsumeError::PollIntervalExceeded { group, interval })
    }

    fn membership_lost(&self) -> Error {
        let group = self.outsider.group_id.to_string();
        Error::Consume(ConsumeError::MembershipLost { group })
    }

    /// The application polls again, so it has dealt with a revocation that it was handed.
    pub(super) fn note_poll(&mut self, reads: &mut Reads) {
        if let Some((partitions, _)) = self
            .giving_up
            .take_if(|(_, step)| *step == RevocationStep::RevocationDelivered)
        {
            self.commit_processed(reads);
            reads.set_ownership(&partitions, Ownership::Released);
            self.giving_up = Some((partitions, RevocationStep::Committing(self.commits.last_id())));
        }
    }

    /// The application is handed this event.
    pub(super) fn note_delivered<D>(&mut self, reads: &mut Reads, event: &Event<D>) {
        match (event, &mut self.giving_up) {
            (Event::Revoked(_), Some((_, step))) => *step = RevocationStep::RevocationDelivered,
            (Event::Lost(_), _) => {
                reads.remove(|_| true);
                self.giving_up = None;
            }
            _ => {}
        }
    }

    /// An error for the application.
    pub(super) fn next_error(&mut self, now: Instant, network: &Network) -> Option<Error> {
        if self.member.is_fenced() {
            let GroupMetadata {
                group_id, instance_id, ..
            } = self.member.identity();
            return Some(Error::Consume(ConsumeError::Fenced {
                group: group_id.to_string(),
                instance_id: instance_id.as_deref().unwrap_or_default().to_owned(),
            }));
        }
        if let Some(error) = self.error.take() {
            return Some(error);
        }
        let after = self.config.stall_timeout;
        let since = self.waiting_since.as_mut()?;
        let (silent_since, failure) = self.member.silence(*since);
        if now < silent_since + after {
            return None;
        }
        *since = now;
        Some(Error::Consume(ConsumeError::NoCoordinator {
            group: self.outsider.group_id.to_string(),
            after,
            cause: failure.or(network.last_failure()).cloned().map(Box::new),
        }))
    }

    pub(super) fn commit(&mut self, reads: &Reads, mut offsets: Offsets) -> Result<CommitId, Error> {
        if !offsets.is_empty() && matches!(self.giving_up, Some((_, RevocationStep::LossAnnounced))) {
            return Err(self.membership_lost());
        }
        for (key, position) in &mut offsets {
            if self.is_subscribed {
                reads.require_assigned(key)?;
            }
            if position.topic_id.is_nil() {
                position.topic_id = reads.topic_id(&key.topic);
            }
        }
        self.commits.start(offsets)
    }

    pub(super) fn commit_result(&mut self, id: CommitId) -> Option<Result<(), Error>> {
        self.commits.take_result(id)
    }

    /// With automatic commits, commits what the application is done with.
    pub(super) fn commit_processed(&mut self, reads: &mut Reads) {
        let Some(offsets) = self
            .config
            .auto_commit
            .map(|_| reads.uncommitted())
            .filter(|o| !o.is_empty())
        else {
            return;
        };
        match self.commit(reads, offsets) {
            Ok(id) => self.auto_commit = Some(id),
            Err(error) => {
                self.note_failed_auto_commit(&error);
                if self.is_closing {
                    self.error = Some(error);
                }
            }
        }
    }

    /// Commits for the last time, and then leaves.
    pub(super) fn close(&mut self, reads: &mut Reads) {
        (self.is_closing, self.error) = (true, None);
        self.commit_processed(reads);
    }

    /// The outcome of the last commit, once the member has left.
    pub(super) fn close_result(&self) -> Option<Result<(), Error>> {
        let has_left = !self.member.is_known() && !self.member.is_leaving();
        let has_committed = self.commits.has_finished(self.commits.last_id()) && self.auto_commit.is_none();
        (has_left && has_committed).then(|| self.error.clone().map_or(Ok(()), Err))
    }
}
