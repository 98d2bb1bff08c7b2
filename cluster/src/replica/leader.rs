//! A leader's knowledge of its followers, the ISR and the high watermark.
//!
//! Owns no log and no time: [`Replica`](super::Replica) holds it while this node leads.
//!
//! # Invariants
//!
//! - The high watermark never goes back. It is at most the durable end of each replica in the
//!   *maximal ISR*: the committed ISR and the proposed one together (KIP-497). A proposal counts
//!   until the leader knows that the controller has committed or rejected it. A partition with slack
//!   has a weaker bound (`majority.rs`).
//! - The high watermark does not move while the committed ISR is smaller than
//!   `min.insync.replicas`. So a replica that has left such an ISR still has every acknowledged
//!   record (KIP-966).
//! - The low watermark follows the same rules, for the durable log start offsets. DeleteRecords
//!   waits for it, and a follower whose log starts before the leader's cannot join the ISR. So
//!   no in-sync replica has a record whose deletion was confirmed.
//! - A follower joins the ISR only once it has reached the high watermark and the start of the
//!   leader's epoch.
//! - A straggler leaves the ISR only if enough replicas stay, and only after it has responded in this
//!   epoch. Until then it may be the previous leader, and serve reads under its lease.
//! - A follower is emptied if its log ends before tombstones or markers that compaction may have
//!   removed (`Removals`).
//! - A follower counts as durable only up to where its log was compared, or was sent batches.
//! - Until its first comparison of logs ends, a leader sends only probes.
//!
//! What the leader knows of a follower's log lasts until the leader epoch or the follower's
//! process ends. So the controller starts a new epoch before a replica discards its log.

mod catch_up;
mod matching;
mod proposals;
mod responses;
mod sending;
mod watermarks;

use std::collections::{BTreeMap, VecDeque};

use millrace_engine::{LeaderEpoch, Offset};

use self::catch_up::CatchUp;
use super::{
    comparison::{Comparison, Tip, Verdict},
    majority::CommitRule,
    message::Order,
    stopwatch::Stopwatch,
};
use crate::metadata::{NodeId, PartitionImage};

/// Time for which a follower that could not take records counts as one that cannot, unless it has
/// taken some since.
const REFUSAL_MS: i64 = 30_000;
/// Time for which a leader tries to reach running followers before it hands over to them. It is longer than the
/// pause between two attempts to connect.
const CUT_OFF_MS: i64 = 2_000;
/// Bytes of one partition that one follower may be sent before it has answered that earlier ones
/// are durable.
pub(crate) const IN_FLIGHT_BYTES: usize = 4 << 20;

/// What a follower is to be sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Next {
    /// An order without batches.
    Order {
        /// Round of the latest probe, truncation or restart.
        round: u32,
        /// The order.
        order: Order,
    },
    /// Batches from this offset on. Call [`Leader::sent`] once they are read.
    Batches {
        /// Round of the latest probe, truncation or restart.
        round: u32,
        /// First offset.
        from: Offset,
    },
}

/// An ISR that the controller is to be asked for (KIP-497).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IsrProposal {
    /// Partition epoch of the metadata that it was decided on.
    pub partition_epoch: i32,
    /// The proposed ISR: node ids, with the incarnation of each broker when it was decided on. One
    /// that has restarted since may hold less than the leader knows (KIP-903).
    pub isr: Vec<(NodeId, [u8; 16])>,
}

impl IsrProposal {
    /// The nodes of the proposed ISR.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeId> {
        self.isr.iter().map(|(node, _)| *node).collect()
    }
}

/// A proposal that the controller has been sent.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Proposed {
    proposal: IsrProposal,
    /// The slack that is proposed with it.
    slack: Option<usize>,
    /// The answer was lost, so it may still be committed: it has to be proposed again.
    is_unanswered: bool,
}

/// What a follower is being sent.
#[derive(Clone, PartialEq, Eq, Debug)]
enum FollowerProgress {
    /// This order comes next.
    Due(Order),
    /// An order was sent and is not answered.
    Ordered,
    /// Batches. Below `next` the follower's log is the leader's, as far as its answers and what is
    /// on its way say.
    Following {
        /// Base offset of the next batch to send.
        next: Offset,
        /// End offset and bytes of each request that the follower has not answered to be durable.
        unacked: VecDeque<(Offset, usize)>,
    },
}

#[derive(Clone, Debug)]
struct Follower {
    round: u32,
    progress: FollowerProgress,
    /// Below this offset its log is durable and equals the leader's; -1: not known.
    durable_end: Offset,
    /// The latest time at which its durable end was the leader's log end.
    caught_up_ms: i64,
    /// A log end of the leader that the follower has yet to reach, and the time at which it was the
    /// log end.
    log_end_to_reach: (Offset, i64),
    /// Its durable log start offset is this or later.
    log_start: Offset,
    /// The high watermark in the last request to it.
    told_high_watermark: Offset,
    /// It is to be sent an [`Order::Note`].
    owes_note: bool,
    /// When it last could not take records, for lack of disk space or because its log has failed.
    refused_ms: Option<i64>,
    /// The follower's process has been sent batches in this epoch, so its log is not
    /// [stale](Removals).
    is_checked: bool,
    /// Its last order was a restart, which tells it about the producers of earlier records.
    has_restarted: bool,
    /// The bytes of batches that it has made durable in this epoch.
    acknowledged_bytes: usize,
    catch_up: CatchUp,
}

/// Where compaction may have removed tombstones and markers from the leader's log. A follower whose
/// log ends before them would never get them, and would serve deleted and aborted records. Removals
/// wait for every assigned replica, so only a log from an earlier assignment or from a restored
/// snapshot can be *stale* in this way.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Removals {
    /// Compaction has changed nothing from this offset on.
    pub(super) compacted_below: Offset,
    /// Every assigned replica once had the log up to this offset.
    pub(super) held_by_all: Offset,
}

/// The leader of a partition with followers.
///
/// A driver calls [`committed`](Self::committed) with the metadata of the leadership, then in any
/// order:
///
/// - [`local`](Self::local) when the own log has changed;
/// - [`lost`](Self::lost) when the stream to a follower ends; while it is open,
///   [`next`](Self::next) until it returns `None`, with [`sent`](Self::sent)
///   after batches, and [`answered`](Self::answered) for each answer;
/// - [`isr_proposal`](Self::isr_proposal) from time to time; a proposal that it returns ends with
///   [`proposal_settled`](Self::proposal_settled) or
///   [`proposal_unanswered`](Self::proposal_unanswered).
#[derive(Clone, Debug)]
pub struct Leader {
    me: NodeId,
    epoch: LeaderEpoch,
    partition_epoch: i32,
    isr: Vec<NodeId>,
    /// The eligible replicas while the partition has slack; else none, because no record waits for them.
    elr: Vec<NodeId>,
    pub(super) rule: CommitRule,
    min_insync: usize,
    /// Replicas that a reassignment adds.
    adding: Vec<NodeId>,
    /// Replicas that a reassignment removes.
    removing: Vec<NodeId>,
    /// A reassignment has caught up, and the next proposal ends it.
    owes_confirmation: bool,
    /// See [`hold_removal`](Self::hold_removal).
    is_removal_held: bool,
    proposed: Option<Proposed>,
    followers: BTreeMap<NodeId, Follower>,
    /// Log end offset when this leadership began. Earlier leaders wrote what is below it and may
    /// have acknowledged it, so a follower needs all of that to join the ISR.
    pub(super) epoch_start: Offset,
    log_start: Offset,
    log_end: Offset,
    durable_end: Offset,
    high_watermark: Offset,
    low_watermark: Offset,
    lag_ms: i64,
    stopwatch: Stopwatch,
    /// See [`take_acknowledged_bytes`](Self::take_acknowledged_bytes).
    acknowledged_bytes: usize,
    /// Since when no in-sync follower can be reached.
    cut_off_ms: Option<i64>,
    pub(super) removals: Removals,
    /// Records below this offset are in the object store.
    uploaded_end: Offset,
    /// See [`note_producers`](Self::note_producers).
    has_producers: bool,
    /// After an unclean stop or an election with slack, until the leadership begins.
    pub(super) comparison: Option<Comparison>,
    /// The tip with which the leadership began, if that was without proof.
    unproven_tip: Option<Tip>,
}

impl Leader {
    /// The leadership of node `me` under `epoch`, on a log that ends at `log_end`. A follower that
    /// has not caught up for `lag_ms` leaves the ISR.
    #[must_use]
    pub fn new(me: NodeId, epoch: LeaderEpoch, log_end: Offset, high_watermark: Offset, lag_ms: i64) -> Self {
        Self {
            me,
            epoch,
            partition_epoch: -1,
            isr: Vec::new(),
            elr: Vec::new(),
            rule: CommitRule::default(),
            min_insync: usize::MAX,
            adding: Vec::new(),
            removing: Vec::new(),
            owes_confirmation: false,
            is_removal_held: false,
            proposed: None,
            followers: BTreeMap::new(),
            epoch_start: log_end,
            log_start: Offset(0),
            log_end,
            durable_end: high_watermark,
            high_watermark,
            low_watermark: Offset(0),
            lag_ms,
            stopwatch: Stopwatch::default(),
            acknowledged_bytes: 0,
            cut_off_ms: None,
            removals: Removals::default(),
            uploaded_end: Offset(0),
            has_producers: false,
            comparison: None,
            unproven_tip: None,
        }
    }

    /// Takes in committed metadata of this leadership. `min_insync` is how many replicas must be in
    /// sync for the high watermark to move.
    pub fn committed(&mut self, image: &PartitionImage, min_insync: usize, now_ms: i64) {
        if image.partition_epoch < self.partition_epoch {
            return;
        }
        self.min_insync = min_insync;
        if image.partition_epoch > self.partition_epoch {
            self.proposed = None;
        }
        self.partition_epoch = image.partition_epoch;
        if self.isr != image.isr {
            // A follower that joins gets the whole time, and a wait for another ISR is no latency.
            self.stopwatch.sample = None;
        }
        self.isr.clone_from(&image.isr);
        self.elr.clear();
        self.elr.extend(image.elr.iter().filter(|_| self.rule.slack > 0));
        self.adding.clone_from(&image.adding);
        self.removing.clone_from(&image.removing);
        self.owes_confirmation = image.is_reassignment_caught_up(min_insync);
        let replicas = &image.replicas;
        self.followers.retain(|node, _| replicas.contains(node));
        for node in replicas.iter().filter(|n| **n != self.me) {
            self.followers.entry(*node).or_insert_with(|| Follower {
                round: 0,
                progress: FollowerProgress::Due(Order::Probe),
                durable_end: Offset(-1),
                caught_up_ms: now_ms,
                log_end_to_reach: (self.log_end, now_ms),
                log_start: Offset(0),
                told_high_watermark: Offset(-1),
                owes_note: false,
                refused_ms: None,
                is_checked: false,
                has_restarted: false,
                acknowledged_bytes: 0,
                catch_up: CatchUp::default(),
            });
        }
        self.update();
    }

    /// The leader epoch.
    #[must_use]
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Whether the leader waits for the verdict of a comparison of logs.
    pub(super) fn is_comparing(&self) -> bool {
        self.comparison.is_some()
    }

    /// Ends the comparison of logs, and has the followers probed again.
    pub(super) fn end_comparison(&mut self, verdict: &Verdict, now_ms: i64) {
        let Some(comparison) = self.comparison.take() else {
            return;
        };
        self.unproven_tip = comparison
            .first_tip()
            .filter(|_| matches!(verdict, Verdict::LeadWithout(_)));
        for (_, follower) in (self.followers.iter_mut()).filter(|(node, _)| comparison.holds_back(**node)) {
            follower.probe_again();
            follower.caught_up_ms = now_ms;
        }
    }

    /// Whether a follower outside the ISR takes records, but no faster than they are appended.
    #[must_use]
    pub fn is_starved(&self, node: NodeId) -> bool {
        self.followers
            .get(&node)
            .is_some_and(|follower| follower.catch_up.is_starved)
    }

    /// The committed ISR.
    #[must_use]
    pub fn isr(&self) -> &[NodeId] {
        &self.isr
    }

    /// Whether another replica is in the committed ISR, or may be by a proposal.
    #[must_use]
    pub fn has_others_in_sync(&self) -> bool {
        self.maximal_isr().any(|node| *node != self.me)
    }

    /// Whether every other replica in sync has answered in this epoch. None of them then still takes
    /// itself for the leader.
    #[must_use]
    pub fn is_followed(&self) -> bool {
        let mut others = self.isr.iter().filter_map(|node| self.followers.get(node));
        others.all(|follower| follower.durable_end >= Offset(0))
    }

    /// Whether every follower's log, in sync or not, has been found to be a prefix of the leader's in this epoch.
    #[must_use]
    pub fn has_matched_all(&self) -> bool {
        self.followers
            .values()
            .all(|follower| follower.durable_end >= Offset(0))
    }

    fn maximal_isr(&self) -> impl Iterator<Item = &NodeId> + Clone {
        let proposed = self.proposed.iter().flat_map(|p| &p.proposal.isr);
        self.isr.iter().chain(proposed.map(|(node, _)| node))
    }

    /// Whether the high watermark would still move if this leader left the ISR: enough others are in
    /// sync, and can take records as far as is known. One without disk space may have joined the ISR
    /// only to delete records.
    #[must_use]
    pub fn others_are_enough(&self, now_ms: i64) -> bool {
        let has_refused = |f: &Follower| f.refused_ms.is_some_and(|at| now_ms - at < REFUSAL_MS);
        let in_sync = self.isr.iter().filter_map(|node| self.followers.get(node));
        in_sync.filter(|follower| !has_refused(follower)).count() >= self.min_insync
    }

    /// Whether this leader should hand over, because it is the one that is cut off: for a while it has reached none of
    /// its in-sync followers, which can go on without it. `unreachable` are those whose brokers run.
    pub fn is_cut_off(&mut self, unreachable: &[NodeId], now_ms: i64) -> bool {
        let mut others = self.isr.iter().filter(|node| **node != self.me);
        // With one follower, either side may be at fault.
        let is_alone = others.clone().count() >= self.min_insync.max(2) && others.all(|n| unreachable.contains(n));
        self.cut_off_ms = is_alone.then(|| self.cut_off_ms.unwrap_or(now_ms));
        self.cut_off_ms.is_some_and(|since| now_ms - since >= CUT_OFF_MS)
    }

    /// Whether a follower outside the ISR may hold enough to join it.
    #[must_use]
    pub fn may_join(&self, node: NodeId) -> bool {
        let needed = self.high_watermark.max(self.epoch_start);
        !self.isr.contains(&node) && self.followers.get(&node).is_some_and(|f| f.durable_end >= needed)
    }

    /// The nodes of all other replicas.
    pub fn followers(&self) -> impl Iterator<Item = NodeId> {
        self.followers.keys().copied()
    }

    /// Whether consumers can go on at `offset` on a follower, as far as this leader knows: the
    /// offset is in both logs, or where the follower's durable log ends.
    #[must_use]
    pub fn is_readable_on(&self, node: NodeId, offset: Offset) -> bool {
        let follower = self.followers.get(&node);
        offset >= self.log_start && follower.is_some_and(|f| (f.log_start..=f.durable_end).contains(&offset))
    }

    /// How many records each follower lacks, or has not made durable: all, if its log is not known.
    pub fn lags(&self) -> impl Iterator<Item = (NodeId, u64)> {
        let behind = |f: &Follower| self.log_end - f.durable_end.max(self.log_start);
        (self.followers.iter()).map(move |(node, f)| (*node, behind(f).max(0).unsigned_abs()))
    }

    /// The offset below which all records are committed.
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Records below it are deleted durably on all replicas in sync, so that no later leader has
    /// them.
    #[must_use]
    pub fn low_watermark(&self) -> Offset {
        self.low_watermark
    }

    /// Whether the high watermark has reached the log end offset with which this leadership began.
    /// Before that it may be lower than the one that consumers saw under the previous leader.
    #[must_use]
    pub(crate) fn knows_the_end(&self) -> bool {
        self.high_watermark >= self.epoch_start
    }

    /// The leader's own log has moved. Offsets: log start, log end, durable end.
    pub fn local(&mut self, log_start: Offset, log_end: Offset, durable_end: Offset) {
        if log_start > self.log_start {
            self.log_start = log_start;
            for follower in self.followers.values_mut() {
                follower.owes_note |= follower.lacks_log_start(log_start);
            }
        }
        self.log_end = log_end;
        self.durable_end = durable_end;
        self.update();
    }

    /// Notes that the records below `end` are in the object store, so that a follower which begins with an
    /// empty log need not copy them (KIP-1023). Call it before the leader learns where a follower's log ends.
    pub fn note_uploaded(&mut self, end: Offset) {
        self.uploaded_end = end.min(self.log_end);
    }

    /// Notes whether the log knows idempotent producers. An order to restart hands them over, so a follower with an
    /// empty log then gets one. Call it before the leader learns where a follower's log ends.
    pub fn note_producers(&mut self, has_producers: bool) {
        self.has_producers = has_producers;
    }

    /// Notes whether the replicas that a reassignment removes may have the last copy of uploaded records. While they
    /// may, the leader withholds the [confirmation](crate::controller::leadership) that ends the reassignment.
    pub fn hold_removal(&mut self, is_held: bool) {
        self.is_removal_held = is_held;
    }

    /// Whether time alone changes nothing: until something else happens,
    /// [`isr_proposal`](Self::isr_proposal) and [`schedule_note`](Self::schedule_note) have
    /// nothing to do and need not be called.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        let holds_all =
            |node: &NodeId| *node == self.me || self.followers.get(node).is_some_and(|f| f.durable_end >= self.log_end);
        // A follower that is being probed needs nothing until it responds.
        let needs_nothing = |(node, follower): (&NodeId, &Follower)| {
            !matches!(follower.progress, FollowerProgress::Following { .. })
                || self.isr.contains(node)
                    && follower.told_high_watermark >= self.high_watermark
                    && !follower.lacks_log_start(self.log_start)
        };
        self.proposed.is_none()
            && !self.owes_confirmation
            && self.has_wanted_slack()
            && !self.is_comparing()
            && self.isr.iter().all(holds_all)
            && self.followers.iter().all(needs_nothing)
    }

    /// Requests to a follower may be lost, its broker runs in a new process, or batches for it
    /// cannot be read: it is probed again, and does not join the ISR before it has answered.
    pub fn lost(&mut self, node: NodeId) {
        if let Some(follower) = self.followers.get_mut(&node) {
            follower.probe_again();
        }
    }

    /// As [`lost`](Self::lost), for a follower that runs in a new process: it may have another log.
    pub fn restarted(&mut self, node: NodeId) {
        if let Some(follower) = self.followers.get_mut(&node) {
            follower.probe_again();
            follower.is_checked = false;
        }
    }
}

impl Removals {
    /// A log that ends below this offset may be stale.
    fn stale_below(self, is_being_added: bool) -> Offset {
        match is_being_added {
            true => self.compacted_below,
            false => self.compacted_below.min(self.held_by_all),
        }
    }
}

impl Follower {
    /// Whether it is being sent batches and has yet to answer that its log starts at `log_start` or
    /// later.
    fn lacks_log_start(&self, log_start: Offset) -> bool {
        self.log_start < log_start && matches!(self.progress, FollowerProgress::Following { .. })
    }

    fn probe_again(&mut self) {
        self.progress = FollowerProgress::Due(Order::Probe);
        // Late answers to earlier requests are ignored.
        self.round += 1;
        self.catch_up.interrupt();
    }

    /// If the follower held everything at its last response, its lag begins now at the earliest: it
    /// may have had nothing to answer for hours.
    fn note_quiet_time(&mut self, log_end: Offset, now_ms: i64) {
        if self.durable_end >= self.log_end_to_reach.0 {
            self.caught_up_ms = self.caught_up_ms.max(now_ms);
            self.log_end_to_reach = (log_end, now_ms);
        }
    }

    fn moved_to(&mut self, durable_end: Offset, log_end: Offset, now_ms: i64) {
        // A response can arrive before any tick has seen the new records.
        self.note_quiet_time(log_end, now_ms);
        self.durable_end = self.durable_end.max(durable_end);
        if self.durable_end >= log_end {
            self.caught_up_ms = now_ms;
        }
        // A follower of a busy leader never has everything. So it is compared with a log end of
        // some time ago.
        if self.durable_end >= self.log_end_to_reach.0 {
            self.caught_up_ms = self.caught_up_ms.max(self.log_end_to_reach.1);
            self.log_end_to_reach = (log_end, now_ms);
        }
    }
}
