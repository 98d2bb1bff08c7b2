//! One member of the metadata quorum.
//!
//! Call order: any of [`tick`](Quorum::tick), [`receive`](Quorum::receive),
//! [`propose`](Quorum::propose); then [`begin`](Quorum::begin) until it says there is nothing: send
//! what it gives at once, persist what it wants persisted, then [`finish`](Quorum::finish), send
//! what that gives, and take note of what was applied. While the disk works, [`advance`](Quorum::advance)
//! does all that needs no disk. Time is in ms of a clock that does not jump.
//!
//! A proposal states the version of the image that it is based on. If that image is outdated when
//! the proposal is applied, the proposal has no effect on any member. So any member may propose. The
//! leader orders the proposals, so that they do not void each other (`turns.rs`).

mod comparison;
mod confirmations;
mod forks;
mod step;
mod turns;

use std::collections::BTreeMap;

use comparison::Comparison;
pub use forks::DroppedChanges;
use forks::Forks;
use prost::Message as _;
use raft::{
    Config, RawNode, SnapshotStatus, StateRole,
    eraftpb::{Entry, Message, MessageType},
};
use step::Pending;
pub use step::{Applied, Begun, DueSnapshot, Finished, Outgoing, WrittenSnapshot};
use thiserror::Error;
use turns::Turns;
pub use turns::Urgency;

use super::{
    members::{self, Known, MemberChange, node_of, raft_id},
    storage::{self, LogStorage},
};
use crate::metadata::{
    Delta, Image, Member, MetadataRecord, NodeId, Proposal, Snapshot,
    record::{self, DecodeError},
    rows,
};

/// Smallest length of the log, bytes, at which a snapshot of the image replaces it. The log may
/// grow as long as the last snapshot.
const SNAPSHOT_BYTES: usize = 8 << 20;
/// Election timeouts after which a snapshot that was sent and not answered is sent again.
const SNAPSHOT_ELECTIONS: usize = 8;
/// Election timeouts after which a member whose disk has not answered falls silent, so that others
/// lead in its place.
const STEP_ELECTIONS: usize = 10;
/// Bytes of entries in one message. A larger entry is sent in a message of its own.
const MESSAGE_BYTES_MAX: u64 = 1 << 20;

/// Largest proposal, bytes. `controller::size` keeps changes far below it; one that concerns all
/// partitions of a large cluster may come near.
pub(crate) const PROPOSAL_BYTES_MAX: usize = 32 << 20;
/// Bytes of uncommitted proposals that a leader accepts; it drops further ones.
const UNCOMMITTED_BYTES_MAX: u64 = 2 * PROPOSAL_BYTES_MAX as u64;

/// Why a member of the quorum refuses a call, or cannot go on.
#[derive(Debug, Error)]
pub enum QuorumError {
    /// An error of the `raft` crate.
    #[error("the metadata quorum: {0}")]
    Raft(#[from] raft::Error),
    /// Bytes from the disk or a peer that do not decode.
    #[error("the metadata quorum: {0}")]
    Decode(#[from] DecodeError),
    /// A malformed message, or one for another member.
    #[error("a message of the metadata quorum that cannot be: {reason}")]
    Message {
        /// What is wrong with it.
        reason: String,
    },
    /// A proposal larger than [`PROPOSAL_BYTES_MAX`].
    #[error("a change of the metadata of {bytes} bytes; at most {PROPOSAL_BYTES_MAX} are made at once")]
    TooLarge {
        /// Size of the proposal.
        bytes: usize,
    },
    /// This member's log has lost what it had: its folder was exchanged for an old copy.
    #[error(
        "the data folder is an old copy: its metadata log ends at {has}, and this node had it up to {had}. Empty the \
         folder and start again: other replicas are copied to it. Save partitions that have none before, with \
         `millrace log export`"
    )]
    OldCopy {
        /// Last index of this log.
        has: u64,
        /// Last index that the leader knows this log to have had.
        had: u64,
    },
    /// An entry that this build does not know.
    #[error(
        "the metadata log holds an entry of kind {kind} at {index}, which this build does not know; use the release \
         that wrote it"
    )]
    UnknownEntry {
        /// Entry type of the `raft` crate.
        kind: i32,
        /// Index of the entry.
        index: u64,
    },
}

/// One member of the metadata quorum.
#[derive(Clone, Debug)]
pub struct QuorumConfig {
    /// Node id.
    pub node: NodeId,
    /// Generation of its data folder ([`Member::generation`]).
    pub generation: u32,
    /// Time between two calls of [`Quorum::tick`], ms.
    pub tick_ms: i64,
    /// Shortest silence of the leader after which an election begins, ms. The longest is twice
    /// that.
    pub election_ms: i64,
    /// Time between two heartbeats of the leader, ms.
    pub heartbeat_ms: i64,
    /// Seed of the random part of election timeouts.
    pub seed: u64,
}

/// A member.
pub struct Quorum {
    node: NodeId,
    raft: RawNode<LogStorage>,
    storage: LogStorage,
    image: Image,
    /// Changes since [`Quorum::take_image`] was called last.
    delta: Delta,
    applied: u64,
    /// The term of the entry at `applied`.
    applied_term: u64,
    pending: Option<Pending>,
    /// When the last message of each other member came, ms.
    heard: BTreeMap<NodeId, i64>,
    /// Members that were sent a snapshot, and ticks until it is sent again.
    snapshots_sent: BTreeMap<u64, usize>,
    snapshot_bytes: usize,
    /// A snapshot was requested, or a member has joined since the last one, which does not name it.
    needs_snapshot: bool,
    seed: u64,
    election_ticks: usize,
    election_ms: i64,
    tick_ms: i64,
    heartbeat_ms: i64,
    /// Ticks since [`begin`](Self::begin) was called last.
    ticks_away: usize,
    /// See [`large_changes`](Self::large_changes).
    large_changes: u64,
    /// `None` once the log is trusted.
    comparison: Option<Comparison>,
    /// The comparison has ended without proof, and no leader has been known since.
    owes_skip: bool,
    /// See [`note_start_time`](Self::note_start_time).
    clock_term: u64,
    forks: Forks,
    /// The last term in which this member has given up its campaign for another's.
    yielded_term: u64,
    turns: Turns,
}

/// Entries by which a learner may lag behind and still become a voter.
const CAUGHT_UP: u64 = 100;

/// The first record in the metadata log of a new cluster, written by the node that founds it. It
/// begins with `others` beside its members.
#[must_use]
pub fn found(cluster_id: &str, founders: Vec<Member>, feature_level: u16, others: Vec<MetadataRecord>) -> Vec<u8> {
    let voters = founders.iter().map(|m| raft_id(m.node, m.generation)).collect();
    let mut records = vec![
        MetadataRecord::Cluster { id: cluster_id.into() },
        MetadataRecord::FeatureLevel { level: feature_level },
    ];
    records.extend(founders.into_iter().map(MetadataRecord::Member));
    records.extend(others);
    let snapshot = Snapshot { version: 1, records };
    storage::founding(voters, record::encode(&snapshot))
}

impl Quorum {
    /// A member with the state that it has persisted. Without any it waits for a snapshot of the
    /// leader.
    ///
    /// # Errors
    /// Records that do not decode.
    pub fn new(config: &QuorumConfig, stored: &[impl AsRef<[u8]>]) -> Result<Self, QuorumError> {
        let id = raft_id(config.node, config.generation);
        let storage = LogStorage::load(stored)?;
        let mut image = Image::default();
        let mut applied = 0;
        if let Some((index, data)) = storage.snapshot_data() {
            image = restore(&data)?;
            applied = index;
        }
        let election = (config.election_ms / config.tick_ms).max(2) as usize;
        let library = Config {
            id,
            election_tick: election,
            heartbeat_tick: (config.heartbeat_ms / config.tick_ms).max(1) as usize,
            applied,
            max_size_per_msg: MESSAGE_BYTES_MAX,
            max_inflight_msgs: 256,
            max_uncommitted_size: UNCOMMITTED_BYTES_MAX,
            check_quorum: true,
            pre_vote: true,
            ..Config::default()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let mut quorum = Self {
            node: config.node,
            raft: RawNode::new(&library, storage.clone(), &logger)?,
            storage,
            image,
            delta: Delta::everything(),
            applied,
            applied_term: 0,
            pending: None,
            heard: BTreeMap::new(),
            snapshots_sent: BTreeMap::new(),
            snapshot_bytes: SNAPSHOT_BYTES,
            seed: config.seed ^ id.rotate_left(32),
            needs_snapshot: false,
            election_ticks: election,
            election_ms: config.election_ms,
            tick_ms: config.tick_ms,
            heartbeat_ms: config.heartbeat_ms,
            ticks_away: 0,
            large_changes: 0,
            comparison: None,
            owes_skip: false,
            clock_term: 0,
            forks: Forks::default(),
            yielded_term: 0,
            turns: Turns::default(),
        };
        quorum.applied_term = quorum.raft.raft.raft_log.term(applied)?;
        quorum.draw_election_timeout();
        // Alone there is nobody to wait for.
        if quorum.is_alone() {
            quorum.raft.campaign()?;
        }
        Ok(quorum)
    }

    /// Sets the smallest length of the log at which a snapshot replaces it, for tests.
    pub fn set_snapshot_bytes(&mut self, bytes: usize) {
        self.snapshot_bytes = bytes;
    }

    /// Replaces the random election timeout of the `raft` crate by one that follows from seed, node
    /// and term, so that a simulation can be repeated.
    fn draw_election_timeout(&mut self) {
        let mixed = (self.seed ^ self.term().wrapping_mul(0x9e37_79b9_7f4a_7c15)).wrapping_mul(0xff51_afd7_ed55_8ccd);
        let extra = (mixed >> 33) as usize % self.election_ticks;
        self.raft
            .raft
            .set_randomized_election_timeout(self.election_ticks + extra);
    }

    /// Node id of this member.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Whether this node is the only member. It then needs no ticks, unless [a turn is taken](Self::is_turn_taken).
    #[must_use]
    pub fn is_alone(&self) -> bool {
        let conf = self.storage.members();
        conf.voters == [self.raft.raft.id] && conf.learners.is_empty() && conf.voters_outgoing.is_empty()
    }

    /// Whether this member knows who is in the quorum. One that has just joined does not.
    #[must_use]
    pub fn knows_members(&self) -> bool {
        !self.storage.members().voters.is_empty()
    }

    /// Whether this node leads the quorum, and so is the active controller.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.raft.raft.state == StateRole::Leader
    }

    /// Node id of the leader, if it is known.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        let id = self.raft.raft.leader_id;
        (id != raft::INVALID_ID).then(|| node_of(id))
    }

    /// The current term.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.raft.raft.term
    }

    /// The metadata up to the last applied entry.
    #[must_use]
    pub fn image(&self) -> &Image {
        &self.image
    }

    /// The metadata up to the last applied entry, and what has changed since the last call.
    pub fn take_image(&mut self) -> (Image, Delta) {
        let changed = std::mem::replace(&mut self.delta, Delta::nothing_since(self.image.version));
        (self.image.clone(), changed)
    }

    /// Index of the last entry applied here.
    #[must_use]
    pub fn applied_index(&self) -> u64 {
        self.applied
    }

    /// Index of the last entry known to be committed.
    #[must_use]
    pub fn commit_index(&self) -> u64 {
        self.raft.raft.raft_log.committed
    }

    /// Voters and learners as node ids.
    #[must_use]
    pub fn members(&self) -> (Vec<NodeId>, Vec<NodeId>) {
        let conf = self.storage.members();
        let nodes = |ids: &[u64]| ids.iter().map(|id| node_of(*id)).collect();
        (nodes(&conf.voters), nodes(&conf.learners))
    }

    /// Last index that a member is known to have; known on the leader only.
    #[must_use]
    pub fn matched(&self, node: NodeId) -> Option<u64> {
        if node == self.node {
            return Some(self.raft.raft.raft_log.last_index());
        }
        let id = self.id_of(node)?;
        let progress = self.raft.raft.prs().get(id)?;
        self.is_leader().then_some(progress.matched)
    }

    /// Member id of a node, if it is a member.
    fn id_of(&self, node: NodeId) -> Option<u64> {
        let conf = self.storage.members();
        (conf.voters.iter().chain(&conf.learners))
            .copied()
            .find(|id| node_of(*id) == node)
    }

    /// When the last message of another member came, ms; `None` if none did.
    #[must_use]
    pub fn heard(&self, node: NodeId) -> Option<i64> {
        self.heard.get(&node).copied()
    }

    /// Advances the clock by [`QuorumConfig::tick_ms`]. It stands still while a snapshot of another
    /// member is being persisted, because no election may begin then.
    ///
    /// Returns heartbeats and answers to them, to send at once, also between the halves of a step: a
    /// disk that is slow for a moment is no reason for an election. There are none once a step has
    /// taken [`STEP_ELECTIONS`] election timeouts.
    pub fn tick(&mut self) -> Vec<Outgoing> {
        if self.is_persisting_snapshot() {
            return Vec::new();
        }
        self.raft.tick();
        // The library has only voters notice that a leader is silent.
        if !self.raft.raft.promotable() && self.raft.raft.election_elapsed > 2 * self.election_ticks {
            self.forget_leader();
        }
        self.draw_election_timeout();
        let due: Vec<u64> = (self.snapshots_sent.iter_mut())
            .filter_map(|(to, ticks)| {
                *ticks -= 1;
                (*ticks == 0).then_some(*to)
            })
            .collect();
        for to in due {
            self.snapshots_sent.remove(&to);
            // A member that has it has said so by now, and then this means nothing.
            self.raft.report_snapshot(to, SnapshotStatus::Failure);
        }
        self.ticks_away += 1;
        if self.is_mute() {
            return Vec::new();
        }
        self.tick_comparison();
        self.tick_turns();
        let is_urgent = |m: &Message| {
            let kind = m.get_msg_type();
            matches!(kind, MessageType::MsgHeartbeat | MessageType::MsgHeartbeatResponse)
        };
        let messages = std::mem::take(&mut self.raft.raft.msgs);
        let (urgent, others) = messages.into_iter().partition(is_urgent);
        self.raft.raft.msgs = others;
        step::outgoing(urgent)
    }

    /// Whether this member holds back its heartbeats, because its disk has not answered for long:
    /// another one is to lead.
    #[must_use]
    pub fn is_mute(&self) -> bool {
        self.ticks_away > STEP_ELECTIONS * self.election_ticks
    }

    /// Keeps this member from becoming [mute](Self::is_mute) for now: its node deals with the slow disk.
    pub fn excuse_disk(&mut self) {
        self.ticks_away = 0;
    }

    /// Counts the applied changes that may keep brokers busy for a while, or change their timeouts.
    #[must_use]
    pub fn large_changes(&self) -> u64 {
        self.large_changes
    }

    /// Handles a message of another member.
    ///
    /// # Errors
    /// [`QuorumError::Message`] or [`QuorumError::Decode`] if it is none; nothing has changed then.
    pub fn receive(&mut self, from: NodeId, bytes: &[u8], now_ms: i64) -> Result<(), QuorumError> {
        let wrong = |reason: String| QuorumError::Message { reason };
        let message = Message::decode(bytes).map_err(|e| wrong(e.to_string()))?;
        // Proposals and questions for the commit index that are passed on keep the name of whoever
        // made them.
        let passed_on = matches!(
            message.get_msg_type(),
            MessageType::MsgPropose | MessageType::MsgReadIndex
        );
        if node_of(message.from) != from && !passed_on || node_of(message.to) != self.node {
            return Err(wrong(format!(
                "node {from} sends one from {} to {}",
                message.from, message.to
            )));
        }
        if message.to != self.raft.raft.id {
            // Meant for what this node was before its folder was emptied.
            return Ok(());
        }
        if raft::raw_node::is_local_msg(message.get_msg_type()) {
            return Err(wrong(format!("node {from} sends one that never travels")));
        }
        // The library would panic.
        if message.get_msg_type() == MessageType::MsgPropose && message.entries.is_empty() {
            return Err(wrong(format!("node {from} proposes no entry")));
        }
        if self.guards_entries_from(&message) {
            return Ok(());
        }
        let has = self.raft.raft.raft_log.last_index();
        // A leader tells of commits only as far as it was told that this log goes; the library
        // would panic.
        if message.get_msg_type() == MessageType::MsgHeartbeat && message.term >= self.term() && message.commit > has {
            return Err(QuorumError::OldCopy {
                has,
                had: message.commit,
            });
        }
        // A data folder that the node had before does not show that the member is alive.
        let is_former = |m: &Member| node_of(message.from) == from && message.from < raft_id(m.node, m.generation);
        if !self.image.member(from).is_some_and(is_former) {
            self.heard.insert(from, now_ms);
            self.turns.note_heard(from);
        }
        if self.is_persisting_snapshot() && message.get_msg_type() == MessageType::MsgTimeoutNow {
            return Ok(());
        }
        let too_large = |e: &Entry| e.data.len() > PROPOSAL_BYTES_MAX;
        if passed_on && message.entries.iter().any(too_large) {
            // Whoever made it hears nothing of it, and gives it up.
            return Ok(());
        }
        if self.is_held_back(&message) {
            return Ok(());
        }
        let Some(message) = self.order_forwarded(message)? else {
            return Ok(());
        };
        self.skip_terms_before(&message);
        self.break_tie(&message);
        let led = self.is_leader();
        let stepped = self.share_rounds(|quorum| quorum.raft.step(message));
        if self.is_leader() && !led {
            self.count_voters_as_active(now_ms);
        }
        self.owes_skip &= self.leader().is_none();
        self.draw_election_timeout();
        match stepped {
            // Of a member that was removed, or of a term gone by: dropped, as Raft wants it.
            Ok(()) | Err(raft::Error::StepPeerNotFound | raft::Error::ProposalDropped) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Ends this member's campaign if one with a lower id has begun its own at the same time. Each would otherwise vote
    /// for itself, and the election would take another timeout. The other may be unable to win, so once is enough.
    fn break_tie(&mut self, message: &Message) {
        let (term, raft) = (self.term(), &self.raft.raft);
        let is_rival = message.get_msg_type() == MessageType::MsgRequestPreVote && message.term == term + 1;
        let is_better = message.from < raft.id && (message.log_term, message.index) >= self.tip();
        if raft.state == StateRole::PreCandidate && is_rival && is_better && self.yielded_term < term {
            self.yielded_term = term;
            self.raft.raft.become_follower(term, raft::INVALID_ID);
        }
    }

    /// Lets the votes count as signs of life. A new leader steps down unless a majority responds within one
    /// election timeout, which a long round trip would not allow.
    fn count_voters_as_active(&mut self, now_ms: i64) {
        for (id, progress) in self.raft.raft.mut_prs().iter_mut() {
            let heard = self.heard.get(&node_of(*id));
            progress.recent_active |= heard.is_some_and(|at| now_ms - at < self.election_ms);
        }
    }

    /// Notes that the leader is dead: this member no longer waits for it, and votes for others at
    /// once.
    pub fn forget_leader(&mut self) {
        if self.raft.raft.state == StateRole::Follower && self.leader().is_some() {
            let term = self.term();
            self.raft.raft.become_follower(term, raft::INVALID_ID);
            self.draw_election_timeout();
        }
    }

    /// Begins an election now, if there is no leader.
    ///
    /// # Errors
    /// The library's.
    pub fn campaign(&mut self) -> Result<(), QuorumError> {
        if self.leader().is_none() && self.raft.raft.promotable() && !self.is_persisting_snapshot() {
            self.raft.campaign()?;
            self.draw_election_timeout();
        }
        Ok(())
    }

    /// Notes that another member cannot be reached.
    pub fn unreachable(&mut self, node: NodeId) {
        if let Some(id) = self.id_of(node) {
            self.raft.report_unreachable(id);
        }
    }

    /// Asks the leader for the commit index. [`Finished::indexes`] has the answer; when the leader
    /// changes, none may come.
    pub fn ask_index(&mut self, id: u64) {
        let context = [self.raft.raft.id.to_le_bytes(), id.to_le_bytes()].concat();
        self.share_rounds(|quorum| quorum.raft.read_index(context));
    }

    /// Asks another voter to become the leader.
    pub fn hand_over(&mut self) {
        let best = (self.members().0.into_iter())
            .filter(|n| *n != self.node)
            .max_by_key(|n| (self.matched(*n), self.heard(*n)));
        if let (true, Some(id)) = (self.is_leader(), best.and_then(|n| self.id_of(n))) {
            self.raft.transfer_leader(id);
        }
    }

    /// Brings Raft's voters and learners one step closer to the members in the metadata, if this
    /// node leads. Call it from time to time.
    ///
    /// # Errors
    /// The library's.
    pub fn reconcile_voters(&mut self) -> Result<(), QuorumError> {
        let raft = &self.raft.raft;
        if !self.is_leader() || raft.has_pending_conf() {
            return Ok(());
        }
        let last = raft.raft_log.last_index();
        let known = |id| {
            let progress = raft.prs().get(id);
            Known {
                alive: progress.is_some_and(|p| p.recent_active),
                caught_up: progress.is_some_and(|p| p.matched > 0 && p.matched + CAUGHT_UP >= last),
            }
        };
        match members::next_step(&self.image, &self.storage.members(), raft.id, known) {
            MemberChange::Nothing => {}
            MemberChange::HandOver => self.hand_over(),
            MemberChange::Change(change) => match self.raft.propose_conf_change(Vec::new(), change) {
                // It does not lead any more, or cannot now: whoever leads next sees to it.
                Ok(()) | Err(raft::Error::ProposalDropped) => {}
                Err(error) => return Err(error.into()),
            },
        }
        Ok(())
    }
}

fn encode_proposal(proposal: &Proposal) -> Result<Vec<u8>, QuorumError> {
    let encoded = record::encode(proposal);
    match encoded.len() {
        ..=PROPOSAL_BYTES_MAX => Ok(encoded),
        bytes => Err(QuorumError::TooLarge { bytes }),
    }
}

fn restore(data: &[u8]) -> Result<Image, QuorumError> {
    let snapshot: Snapshot = record::decode(data)?;
    rows::check(&snapshot.records)?;
    let mut image = Image::default().apply(&snapshot.records);
    image.version = snapshot.version;
    Ok(image)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::ConfigResource;

    fn alone() -> Quorum {
        let config = QuorumConfig {
            node: NodeId(1),
            generation: 0,
            tick_ms: 10,
            election_ms: 100,
            heartbeat_ms: 20,
            seed: 1,
        };
        let member = Member {
            node: NodeId(1),
            directory: [1; 16],
            generation: 0,
            address: String::new(),
            voter: true,
        };
        let mut quorum = Quorum::new(&config, &[found("c", vec![member], 1, Vec::new())]).expect("sound");
        advance(&mut quorum);
        assert!(quorum.is_leader());
        quorum
    }

    fn advance(quorum: &mut Quorum) {
        while quorum.begin().is_some() {
            quorum.finish().expect("sound");
        }
    }

    fn change(bytes: usize) -> Vec<MetadataRecord> {
        vec![MetadataRecord::Config {
            resource: ConfigResource::Broker(None),
            name: "x".into(),
            value: Some("v".repeat(bytes)),
        }]
    }

    #[test]
    fn a_proposal_that_is_too_large_comes_into_no_log() {
        let mut quorum = alone();
        let version = quorum.image().version;
        let refused = quorum.propose(Urgency::Client, 1, version, change(PROPOSAL_BYTES_MAX));
        assert!(matches!(refused, Err(QuorumError::TooLarge { .. })), "{refused:?}");

        // One that another member passes on.
        let id = quorum.raft.raft.id;
        let mut receive = |bytes: usize| {
            let before = quorum.raft.raft.raft_log.last_index();
            let proposal = Proposal {
                base: version,
                by: NodeId(2),
                id: 1,
                records: change(bytes),
            };
            let entry = Entry {
                data: record::encode(&proposal),
                ..Entry::default()
            };
            let mut message = Message {
                from: raft_id(NodeId(2), 0),
                to: id,
                entries: vec![entry],
                ..Message::default()
            };
            message.set_msg_type(MessageType::MsgPropose);
            quorum
                .receive(NodeId(2), &message.encode_to_vec(), 0)
                .expect("no reason to hang up");
            quorum.raft.raft.raft_log.last_index() - before
        };
        assert_eq!(receive(PROPOSAL_BYTES_MAX), 0);
        assert_eq!(receive(10), 1);
    }

    #[test]
    fn a_proposal_without_an_entry_is_refused() {
        let mut quorum = alone();
        let mut message = Message {
            from: raft_id(NodeId(2), 0),
            to: quorum.raft.raft.id,
            ..Message::default()
        };
        message.set_msg_type(MessageType::MsgPropose);
        let refused = quorum.receive(NodeId(2), &message.encode_to_vec(), 0);
        assert!(matches!(refused, Err(QuorumError::Message { .. })), "{refused:?}");
    }
}
