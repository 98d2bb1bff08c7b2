//! One replica of a partition: its role under the latest leader epoch, and what clients and other
//! nodes get from it in that role.
//!
//! Owns no log and no time. `src/broker/replication` runs it beside a partition's log, `cluster/sim`
//! beside a simulated one.
//!
//! # Invariants
//!
//! - A replica's role is that of the latest leader epoch, and it never follows itself.
//! - Only the leader computes the high watermark. A follower adopts it once its log is known to be
//!   a prefix of the leader's.
//! - Only the current leader, in its own epoch, can change a follower's log. It cuts the log only in
//!   answer to the follower's latest status, and appends only at its end.
//! - After an unclean stop, a replica in the ISR or ELR takes no appends and truncates no follower
//!   until it has compared its log with another replica's (`comparison.rs`), or a leader has filled
//!   it. So does any replica that is elected while its partition has slack.
//! - Consumers never get a lower bound in place of an exact offset. A new leader returns
//!   OFFSET_NOT_AVAILABLE until it knows the high watermark.

use millrace_engine::{LeaderEpoch, Offset, kafka_batch::BatchInfo, log::ProducerStates};
use thiserror::Error;

use super::{
    Leader, SequenceGapGrace,
    comparison::{Comparison, Trust, Verdict, Wait},
    follower::{self, Decision, FollowerLog, LastStatus},
    leader::Removals,
    majority::{CommitRule, Doubt},
    message::{FollowerStatus, Order, Request},
};
use crate::metadata::{Image, NodeId, PartitionImage};

/// Why a replica does not do what a client asks. The client has to try again, here or with the new
/// leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum ReplicaError {
    /// This replica does not lead under the leader epoch that the request was routed by.
    #[error("this broker does not lead the partition: ask for metadata again")]
    NotLeader,
    /// A new leader does not know the log end that consumers may see before it has heard from its
    /// followers.
    #[error("the new leader does not know yet what its followers hold")]
    EndUnknown,
    /// The batch does not follow its producer's last one, and those between may still come: see
    /// [`SequenceGapGrace`].
    #[error("batches that the producer sent before are not here yet: send them again, in order")]
    SequenceGap,
    /// The ISR is too small; nothing was appended.
    #[error("{in_sync} replicas are in sync, min.insync.replicas is {min_insync}")]
    NotEnoughReplicas {
        /// Size of the ISR.
        in_sync: usize,
        /// How large it has to be.
        min_insync: usize,
    },
    /// The ISR has become too small since the append.
    #[error("{in_sync} replicas are in sync, min.insync.replicas is {min_insync}")]
    NotEnoughReplicasAfterAppend {
        /// Size of the ISR.
        in_sync: usize,
        /// How large it has to be.
        min_insync: usize,
    },
}

/// Spans of time that a replica goes by, ms.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// Time without catching up after which a follower leaves the ISR (`replica.lag.time.max.ms`).
    pub lag_ms: i64,
    /// How long producers may still send again what a leader lacks ([`SequenceGapGrace`]).
    pub gap_grace_ms: i64,
}

/// The role that new metadata gives a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Assignment {
    /// It is the only replica: the high watermark is the durable end.
    Sole,
    /// It leads as before; ISR or followers may be others.
    Leads,
    /// It is to lead from now on, with or without followers. Once nothing else changes the log and
    /// all of it is durable, call [`begin_leading`](Replica::begin_leading).
    Elected,
    /// It follows, or the partition has no leader.
    Follows,
}

#[derive(Clone, Debug, Default)]
enum Role {
    /// Not assigned yet, or removed.
    #[default]
    None,
    Sole,
    /// Elected, and not leading yet: the latest metadata and `min.insync.replicas`.
    Elected(Box<PartitionImage>, usize),
    Leads(Box<Leader>),
    Follows {
        /// `None` while the partition has none.
        leader: Option<NodeId>,
        /// As the leader stated it, for a log that was a prefix of the leader's.
        high_watermark: Offset,
    },
}

/// A replica's state.
///
/// It decides the high watermark of a partition with several replicas. The driver hands
/// [`high_watermark`](Self::high_watermark) to the log after every change of this state and, on a
/// follower, whenever more of the log is durable.
#[derive(Clone, Debug)]
pub struct Replica {
    node: NodeId,
    timing: Timing,
    /// The latest that the metadata stated.
    epoch: LeaderEpoch,
    role: Role,
    gap_grace: SequenceGapGrace,
    last_status: LastStatus,
    trust: Trust,
    rule: CommitRule,
    /// This replica was serving as the leader, and no other has been elected since.
    leads_on: bool,
    /// See [`Removals::held_by_all`].
    held_by_all: Offset,
}

impl Replica {
    /// The replica on `node`, without a role.
    #[must_use]
    pub fn new(node: NodeId, timing: Timing) -> Self {
        Self {
            node,
            timing,
            epoch: LeaderEpoch::NONE,
            role: Role::None,
            gap_grace: SequenceGapGrace::new(timing.gap_grace_ms),
            last_status: LastStatus::default(),
            trust: Trust::Complete,
            rule: CommitRule::default(),
            leads_on: false,
            held_by_all: Offset(0),
        }
    }

    /// Notes that the log was recovered after an unclean stop, and may lack committed records. Until
    /// a leader has filled it, a leadership begins with a [comparison](Self::compare). Call it before
    /// the first [`assign`](Self::assign).
    pub fn distrust_log(&mut self) {
        self.trust = Trust::Unchecked { is_in_sync: true };
    }

    fn doubt(&self) -> Doubt {
        match self.trust {
            Trust::Complete => Doubt::None,
            Trust::Unchecked { .. } => Doubt::UncleanStop,
        }
    }

    /// Whether this replica's log is known to have all that it has acknowledged.
    #[must_use]
    pub fn is_log_trusted(&self) -> bool {
        self.trust == Trust::Complete
    }

    /// Whether this replica is elected, and takes no appends until [`compare`](Self::compare) lets it.
    #[must_use]
    pub fn is_comparing(&self) -> bool {
        self.leader().is_some_and(Leader::is_comparing)
    }

    /// The verdict of the comparison of logs, under the partition's metadata `image`. Nothing changes.
    #[must_use]
    pub fn verdict(
        &self,
        image: &PartitionImage,
        is_active: impl Fn(NodeId) -> bool,
        wait: Wait,
        now_ms: i64,
    ) -> Verdict {
        let Some(leader) = self.leader().filter(|leader| leader.epoch() == image.leader_epoch) else {
            return Verdict::Pending;
        };
        (leader.comparison.as_ref()).map_or(Verdict::Lead, |c| c.verdict(self.node, image, is_active, wait, now_ms))
    }

    /// Returns the [`verdict`](Self::verdict), and begins the leadership if it [leads](Verdict::leads).
    pub fn compare(
        &mut self,
        image: &PartitionImage,
        is_active: impl Fn(NodeId) -> bool,
        wait: Wait,
        now_ms: i64,
    ) -> Verdict {
        let verdict = self.verdict(image, is_active, wait, now_ms);
        if let Some(leader) = self.leader_mut().filter(|_| verdict.leads()) {
            leader.end_comparison(&verdict, now_ms);
            self.trust = Trust::Complete;
            // Producers could not send their batches again during the comparison.
            self.expect_gaps_of_predecessor(image, now_ms);
            self.assert_role();
        }
        verdict
    }

    /// Notes that the successor of a [verdict](Verdict::YieldTo) in `epoch` is damaged, and cannot read the
    /// offset at which this log ends. Returns whether that withdraws the verdict.
    pub fn note_unreadable(&mut self, epoch: LeaderEpoch, successor: NodeId) -> bool {
        let leader = self.leader_mut().filter(|leader| leader.epoch() == epoch);
        let comparison = leader.and_then(|leader| leader.comparison.as_mut());
        comparison.is_some_and(|comparison| comparison.note_unreadable(successor))
    }

    /// Notes that every assigned replica has cleaned its log up to `offset`.
    pub fn note_cleaned_by_all(&mut self, offset: Offset) {
        self.held_by_all = self.held_by_all.max(offset);
    }

    /// Tells a leader that compaction has changed its log below `offset`. Call it before the leader
    /// learns where a follower's log ends.
    pub fn note_compacted(&mut self, offset: Offset) {
        if let Role::Leads(leader) = &mut self.role {
            leader.removals = Removals {
                compacted_below: offset,
                held_by_all: self.held_by_all,
            };
        }
    }

    /// Takes in committed metadata. `min_insync` is how many replicas must be in sync for the high
    /// watermark to move. `rule` says whether the partition commits at a majority.
    pub fn assign(&mut self, image: &PartitionImage, min_insync: usize, rule: CommitRule, now_ms: i64) -> Assignment {
        let assignment = self.take_role(image, min_insync, rule, now_ms);
        self.assert_role();
        assignment
    }

    fn assert_role(&self) {
        let holds = match &self.role {
            Role::None => true,
            Role::Sole => self.is_log_trusted(),
            Role::Elected(image, _) => image.leader == Some(self.node) && image.leader_epoch == self.epoch,
            Role::Leads(leader) => leader.epoch() == self.epoch && (self.is_log_trusted() || leader.is_comparing()),
            Role::Follows { leader, .. } => *leader != Some(self.node),
        };
        assert!(
            holds,
            "the role is of another epoch, or leads with a log that was not compared: {self:?}"
        );
    }

    fn take_role(&mut self, image: &PartitionImage, min_insync: usize, rule: CommitRule, now_ms: i64) -> Assignment {
        self.trust = self.trust.under(self.node, image);
        self.rule = rule;
        self.leads_on = image.leader_epoch <= self.epoch.next()
            && match &self.role {
                Role::Leads(leader) => !leader.is_comparing(),
                Role::Elected(..) => self.leads_on,
                Role::None | Role::Sole | Role::Follows { .. } => false,
            };
        let same_epoch = std::mem::replace(&mut self.epoch, image.leader_epoch) == image.leader_epoch;
        if image.leader != Some(self.node) {
            if !matches!(self.role, Role::Follows { leader, .. } if same_epoch && leader == image.leader) {
                self.role = Role::Follows {
                    leader: image.leader,
                    high_watermark: Offset(0),
                };
            }
            return Assignment::Follows;
        }
        if let (Role::Leads(leader), true) = (&mut self.role, same_epoch) {
            leader.rule = rule;
            leader.committed(image, min_insync, now_ms);
            return Assignment::Leads;
        }
        // The log of a former follower may be being truncated; one without a role yet is at rest.
        if image.replicas.len() == 1 && matches!(self.role, Role::None | Role::Sole) {
            if !matches!(self.role, Role::Sole) || !same_epoch {
                self.expect_gaps_of_predecessor(image, now_ms);
            }
            self.role = Role::Sole;
            return Assignment::Sole;
        }
        self.role = Role::Elected(Box::new(image.clone()), min_insync);
        Assignment::Elected
    }

    /// Begins the leadership under `epoch` on a log that is durable to its end, or as far as it will
    /// ever be. `high_watermark` is what this node knows of it: as a follower, or from a checkpoint.
    /// Returns false if the leadership has begun already or is over.
    pub fn begin_leading(
        &mut self,
        epoch: LeaderEpoch,
        log: FollowerLog<'_>,
        high_watermark: Offset,
        now_ms: i64,
    ) -> bool {
        if !self.is_elected(epoch) {
            return false;
        }
        let Role::Elected(image, min_insync) = std::mem::take(&mut self.role) else {
            return false;
        };
        self.role = if image.replicas.len() == 1 {
            Role::Sole
        } else {
            let mut leader = Leader::new(self.node, epoch, log.log_end, high_watermark, self.timing.lag_ms);
            leader.local(log.log_start, log.log_end, log.durable_end);
            leader.rule = self.rule;
            leader.committed(&image, min_insync, now_ms);
            let (tip, slack) = ((log.ends().last_epoch, log.log_end), self.rule.slack);
            let may_lack = !self.is_log_trusted() || slack > 0 && !self.leads_on;
            leader.comparison = may_lack.then(|| Comparison::new(tip, self.doubt(), slack, now_ms));
            Role::Leads(Box::new(leader))
        };
        self.assert_role();
        self.expect_gaps_of_predecessor(&image, now_ms);
        true
    }

    fn expect_gaps_of_predecessor(&mut self, image: &PartitionImage, now_ms: i64) {
        // The metadata counts the changes of a partition since its creation.
        match image.partition_epoch {
            0 => self.gap_grace.begin_first(now_ms),
            _ => self.gap_grace.begin(now_ms),
        }
    }

    /// The replica leaves this node: it has no role any more.
    pub fn remove(&mut self) {
        self.role = Role::None;
    }

    /// The latest leader epoch that the metadata stated.
    #[must_use]
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// The state of the leadership over followers, if there is one.
    #[must_use]
    pub fn leader(&self) -> Option<&Leader> {
        match &self.role {
            Role::Leads(leader) => Some(leader),
            _ => None,
        }
    }

    /// As [`leader`](Self::leader), to change it.
    pub fn leader_mut(&mut self) -> Option<&mut Leader> {
        match &mut self.role {
            Role::Leads(leader) => Some(leader),
            _ => None,
        }
    }

    /// The node that this replica follows: `None` for a leader, and while the partition has
    /// no leader.
    #[must_use]
    pub fn following(&self) -> Option<NodeId> {
        match self.role {
            Role::Follows { leader, .. } => leader,
            _ => None,
        }
    }

    /// Whether [`begin_leading`](Self::begin_leading) is due under `epoch`.
    #[must_use]
    pub fn is_elected(&self, epoch: LeaderEpoch) -> bool {
        matches!(self.role, Role::Elected(..)) && self.epoch == epoch
    }

    /// Whether this is the partition's only replica.
    #[must_use]
    pub fn is_sole(&self) -> bool {
        matches!(self.role, Role::Sole)
    }

    /// Where the log's high watermark belongs, as far as the log is durable there. `None` if this
    /// state does not decide it: the replica is the only one or does not lead yet.
    #[must_use]
    pub fn high_watermark(&self) -> Option<Offset> {
        match &self.role {
            Role::Leads(leader) => Some(leader.high_watermark()),
            Role::Follows { high_watermark, .. } => Some(*high_watermark),
            Role::None | Role::Sole | Role::Elected(..) => None,
        }
    }

    /// Fails unless this replica leads under `epoch`.
    ///
    /// # Errors
    /// [`ReplicaError::NotLeader`].
    pub fn check_leads(&self, epoch: LeaderEpoch) -> Result<(), ReplicaError> {
        match self.role {
            Role::Sole | Role::Leads(_) if self.epoch == epoch && !self.is_comparing() => Ok(()),
            _ => Err(ReplicaError::NotLeader),
        }
    }

    /// Fails unless consumers may read from this replica under `epoch`: it leads or, if `followers`
    /// may be read, it follows (KIP-392). A leader that is comparing logs is read as a follower is: it
    /// serves what it knows to be committed, and does not say that the log ends there.
    ///
    /// # Errors
    /// [`ReplicaError::NotLeader`].
    pub fn check_readable(&self, epoch: LeaderEpoch, followers: bool) -> Result<(), ReplicaError> {
        match self.role {
            Role::Follows { leader, .. } if followers && leader.is_some() && self.epoch == epoch => Ok(()),
            Role::Leads(_) if self.epoch == epoch => Ok(()),
            _ => self.check_leads(epoch),
        }
    }

    /// Fails while a new leader does not know the log end that consumers may see.
    ///
    /// # Errors
    /// [`ReplicaError::EndUnknown`].
    pub fn check_end_known(&self) -> Result<(), ReplicaError> {
        match &self.role {
            Role::Leads(leader) if leader.is_comparing() || !leader.knows_the_end() => Err(ReplicaError::EndUnknown),
            _ => {
                assert!(
                    self.leader()
                        .is_none_or(|leader| leader.high_watermark() >= leader.epoch_start),
                    "consumers may have seen more than the high watermark of {self:?}"
                );
                Ok(())
            }
        }
    }

    /// Fails if batches that a producer sent before one of these may still have to come again: they
    /// were in flight to the previous leader, or were refused here a moment ago, or the log does not
    /// know the producer and has not asked for a retry yet.
    ///
    /// # Errors
    /// [`ReplicaError::SequenceGap`].
    pub fn check_sequence<'a>(
        &mut self,
        producers: &ProducerStates,
        batches: impl IntoIterator<Item = &'a BatchInfo>,
        now_ms: i64,
    ) -> Result<(), ReplicaError> {
        let mut batches = batches.into_iter();
        match batches.any(|batch| self.gap_grace.keeps_out(producers, batch, now_ms)) {
            true => Err(ReplicaError::SequenceGap),
            false => Ok(()),
        }
    }

    /// Notes that a batch was refused that its producer will send again: later batches of that
    /// producer are no gap for a while.
    pub fn refused(&mut self, now_ms: i64) {
        self.gap_grace.begin(now_ms);
    }

    /// Fails if too few replicas are in sync for a batch that is to be acknowledged by all of them,
    /// which then counts as [refused](Self::refused).
    ///
    /// # Errors
    /// [`ReplicaError::NotEnoughReplicas`].
    pub fn check_in_sync(&mut self, min_insync: usize, now_ms: i64) -> Result<(), ReplicaError> {
        let in_sync = self.leader().map_or(1, |leader| leader.isr().len());
        if in_sync >= min_insync {
            return Ok(());
        }
        self.refused(now_ms);
        Err(ReplicaError::NotEnoughReplicas { in_sync, min_insync })
    }

    /// Whether everything below `end`, appended under `epoch`, is acknowledged by all replicas in
    /// sync. `high_watermark` is the log's. `None`: wait until high watermark, ISR or role change.
    ///
    /// The high watermark stands still while the ISR is smaller than `min.insync.replicas`, so a
    /// producer is told at once.
    #[must_use]
    pub fn acknowledged(
        &self,
        epoch: LeaderEpoch,
        end: Offset,
        min_insync: usize,
        high_watermark: Offset,
    ) -> Option<Result<(), ReplicaError>> {
        if let Err(error) = self.check_leads(epoch) {
            return Some(Err(error));
        }
        let in_sync = self.leader().map(|leader| leader.isr().len());
        if let Some(in_sync) = in_sync.filter(|n| *n < min_insync) {
            return Some(Err(ReplicaError::NotEnoughReplicasAfterAppend { in_sync, min_insync }));
        }
        (high_watermark >= end).then_some(Ok(()))
    }

    /// Whether the records below `to` are deleted on all replicas in sync, so that no later leader
    /// brings them back. `None`: wait until low watermark or role change.
    #[must_use]
    pub fn deleted(&self, epoch: LeaderEpoch, to: Offset) -> Option<Result<(), ReplicaError>> {
        match (self.check_leads(epoch), self.leader()) {
            (Ok(()), Some(leader)) if leader.low_watermark() < to => None,
            (result, _) => Some(result),
        }
    }

    /// Whether this replica leads under `epoch` and knows the log end that consumers may see.
    /// `None`: wait, the leadership has yet to begin or followers to answer.
    #[must_use]
    pub fn end_known(&self, epoch: LeaderEpoch) -> Option<Result<(), ReplicaError>> {
        if self.epoch > epoch {
            return Some(Err(ReplicaError::NotLeader));
        }
        let known = self.check_leads(epoch).and_then(|()| self.check_end_known());
        known.is_ok().then_some(known)
    }

    /// A replica in sync in the consumer's rack that can be read at `offset`, if this one leads and
    /// is in another rack (KIP-392).
    #[must_use]
    pub fn preferred_read_replica(&self, image: &Image, rack: &str, offset: Offset) -> Option<NodeId> {
        let is_there = |node: NodeId| {
            let broker = image.broker(node).filter(|b| !b.fenced);
            broker.is_some_and(|b| b.registration.rack.as_deref() == Some(rack))
        };
        let leader = self.leader().filter(|_| !is_there(self.node))?;
        let can_serve = |node: &NodeId| is_there(*node) && leader.is_readable_on(*node, offset);
        leader.isr().iter().copied().find(can_serve)
    }

    /// Decides on a request that node `from` sent to this replica as a follower; `first` has the base
    /// offset and the last offset of its first batch, if it carries any. Every answer is noted with
    /// [`answered`](Self::answered).
    pub fn follow(
        &mut self,
        request: &Request,
        from: NodeId,
        first: Option<(Offset, Offset)>,
        log: FollowerLog<'_>,
    ) -> Decision {
        let follows = (self.following(), self.epoch);
        let mut decision = follower::decide(request, from, first, follows, self.last_status, log);
        if let Decision::Answer(FollowerStatus::Log(ends)) = &mut decision {
            ends.state_doubt(self.doubt());
        }
        assert!(
            matches!(decision, Decision::Answer(_)) || follows == (Some(from), request.epoch),
            "{decision:?} for {request:?} of node {from:?}, which does not lead {self:?}"
        );
        let fits_log = match decision {
            Decision::Answer(_) | Decision::Note => true,
            Decision::Truncate { to } => to >= log.log_start && self.last_status.is_answered_by(request),
            Decision::Restart { .. } => self.last_status.is_answered_by(request),
            Decision::Append => first.is_some_and(|(base, _)| base == log.log_end),
            Decision::RestartAndAppend { .. } => log.log_start == log.log_end,
        };
        assert!(
            fits_log,
            "{decision:?} for {request:?} does not fit {log:?} of {self:?}"
        );
        let is_prefix = matches!(
            decision,
            Decision::Note | Decision::Append | Decision::RestartAndAppend { .. }
        );
        if let Role::Follows { high_watermark, .. } = &mut self.role
            && is_prefix
        {
            assert!(
                matches!(request.order, Order::Append | Order::Note),
                "the high watermark of {request:?} may not be that of this log"
            );
            *high_watermark = request.high_watermark.max(*high_watermark);
        }
        if let Trust::Unchecked { is_in_sync } = self.trust {
            // A new leader's high watermark may be below what earlier leaders have committed.
            let has_earlier_epochs =
                log.epochs.latest() == Some(request.epoch) || is_in_sync && decision == Decision::Note;
            if is_prefix && has_earlier_epochs && log.log_end >= request.high_watermark {
                self.trust = Trust::Complete;
            }
        }
        decision
    }

    /// This replica, as a follower, has answered a request.
    pub fn answered(&mut self, request: &Request, status: FollowerStatus) {
        self.last_status.note(request, status);
    }
}
