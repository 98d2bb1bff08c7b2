//! Driver of this node's member of the metadata quorum: writes its log, sends its messages, keeps
//! its clock, and announces new images. The state machine is `cluster::raft`.

mod changes;
mod clocks;
mod dropped_changes;
mod link;
mod log;
mod read_index;
mod steps;

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet, HashMap},
    rc::Rc,
    time::Duration,
};

use bytes::Bytes;
use millrace_cluster::{
    metadata::{Delta, Image, NodeId},
    raft::{Quorum, QuorumConfig, QuorumError},
};
use millrace_engine::{host::Host, sync::WaitList};

pub(crate) use self::changes::Decide;
pub use self::log::{clear_log, read_log};
pub use self::{link::QuorumLink, log::begin_log};
use crate::{error::MetadataError, shard::context::Context};

/// Interval of the Raft clock.
const TICK: Duration = Duration::from_millis(20);
/// Time without a message after which a member whose liveness connection was closed counts as dead.
const SUSPECTED_SILENCE: Duration = Duration::from_millis(100);
/// Time without a leader after which nobody waits for the quorum. Elections take less, unless a
/// majority is gone.
const ELECTION_PATIENCE: Duration = Duration::from_secs(2);

/// This node's member of the metadata quorum.
pub struct QuorumDriver {
    quorum: RefCell<Quorum>,
    node_id: NodeId,
    /// Time since this driver was created. All times below use this clock.
    clock: Box<dyn Fn() -> Duration>,
    /// [`Quorum::large_changes`] when the shard's pressure was last read.
    large_changes: Cell<u64>,
    /// Wakes the driver when the member has something to do.
    work: WaitList,
    has_work: Cell<bool>,
    /// Wakes at a new image, a new leader, and the end of a proposal.
    changed: WaitList,
    /// The version of the image for which `changed` has woken last.
    announced: Cell<u64>,
    /// No snapshot is made before then.
    snapshot_retry: Cell<Duration>,
    queries: RefCell<read_index::Queries>,
    /// Results of this node's proposals: whether each took effect.
    outcomes: RefCell<HashMap<u64, bool>>,
    next_id: Cell<u64>,
    links: RefCell<BTreeMap<NodeId, Rc<QuorumLink>>>,
    /// [`Self::strangers`]
    strangers: RefCell<BTreeSet<NodeId>>,
    failed: RefCell<Option<String>>,
    leads: Cell<Option<Duration>>,
    leader: Cell<Option<NodeId>>,
    /// How often there was another leader.
    elections: Cell<u64>,
    /// Time since which there has been no leader.
    leaderless: Cell<Option<Duration>>,
    /// Node that led before this one.
    led_before: Cell<Option<NodeId>>,
    /// Members whose liveness connection was closed, and when.
    suspected: RefCell<HashMap<NodeId, Duration>>,
    clocks: RefCell<Option<clocks::Compared>>,
}

impl QuorumDriver {
    /// Restores the member from the records of its log. `start` is larger than at any earlier start
    /// of the data folder. It has the clock and the randomness of `host`.
    ///
    /// # Errors
    /// The stored records cannot be decoded.
    pub fn new<H: Host>(
        host: &H,
        stored: &[Bytes],
        node_id: NodeId,
        generation: u32,
        election_ms: i64,
        start: u64,
    ) -> Result<Self, MetadataError> {
        let seed = host.random_id().as_u64_pair().0;
        let began = host.uptime();
        let host = host.clone();
        let clock = Box::new(move || host.uptime() - began);
        let tick_ms = TICK.as_millis() as i64;
        let config = QuorumConfig {
            node: node_id,
            generation,
            tick_ms,
            election_ms,
            heartbeat_ms: (election_ms / 5).max(tick_ms),
            seed: start ^ seed,
        };
        let quorum = Quorum::new(&config, stored)?;
        Ok(Self {
            quorum: RefCell::new(quorum),
            node_id,
            clock,
            large_changes: Cell::new(0),
            work: WaitList::default(),
            has_work: Cell::new(true),
            changed: WaitList::default(),
            announced: Cell::new(0),
            snapshot_retry: Cell::default(),
            queries: RefCell::default(),
            outcomes: RefCell::default(),
            // Larger than any id of an earlier start.
            next_id: Cell::new(start << 32),
            links: RefCell::default(),
            strangers: RefCell::default(),
            failed: RefCell::default(),
            leads: Cell::new(None),
            leader: Cell::new(None),
            elections: Cell::new(0),
            leaderless: Cell::new(Some(Duration::ZERO)),
            led_before: Cell::new(None),
            suspected: RefCell::default(),
            clocks: RefCell::default(),
        })
    }

    /// As [`Quorum::distrust_log`]. Unless `may_give_up`, no timer ends the wait for other voters.
    pub(crate) fn distrust_log(&self, may_give_up: bool, wall_ms: i64) {
        let mut quorum = self.quorum.borrow_mut();
        quorum.distrust_log();
        quorum.note_start_time(wall_ms);
        if !may_give_up {
            quorum.wait_for_proof();
        }
    }

    fn now(&self) -> Duration {
        (self.clock)()
    }

    fn since(&self, time: Duration) -> Duration {
        self.now().saturating_sub(time)
    }

    /// Adds the link to another member. False if there is one already.
    pub(crate) fn add_link(&self, node: NodeId, link: &Rc<QuorumLink>) -> bool {
        let mut links = self.links.borrow_mut();
        let new = !links.contains_key(&node);
        links.entry(node).or_insert_with(|| Rc::clone(link));
        new
    }

    /// Ends the links to nodes that are no longer members.
    pub(crate) fn keep_links(&self, stays: impl Fn(NodeId) -> bool) {
        self.links.borrow_mut().retain(|node, link| {
            let stays = stays(*node);
            if !stays {
                link.end();
            }
            stays
        });
    }

    /// Changes Raft's voters and learners to those in the metadata, one step at a time.
    ///
    /// # Errors
    /// The Raft library's.
    pub(crate) fn reconcile_voters(&self) -> Result<(), QuorumError> {
        let settled = self.quorum.borrow_mut().reconcile_voters();
        self.wake();
        settled
    }

    /// How often this member has seen another leader since it started.
    #[must_use]
    pub fn elections(&self) -> u64 {
        self.elections.get()
    }

    /// Reads the state machine.
    pub fn with<T>(&self, look: impl FnOnce(&Quorum) -> T) -> T {
        look(&self.quorum.borrow())
    }

    /// The metadata as applied by this member.
    #[must_use]
    pub fn image(&self) -> Image {
        self.quorum.borrow().image().clone()
    }

    /// The metadata as applied here, and the delta since the last call.
    pub fn take_image(&self) -> (Image, Delta) {
        self.quorum.borrow_mut().take_image()
    }

    /// This node.
    #[must_use]
    pub(crate) fn node_id(&self) -> NodeId {
        self.node_id
    }

    /// Whether this node leads the quorum.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.quorum.borrow().is_leader()
    }

    /// Whether it is useless to wait for the quorum: it has had no leader for longer than an
    /// election takes, or this member has failed.
    #[must_use]
    pub(crate) fn is_lost(&self) -> bool {
        self.failed.borrow().is_some() || self.leaderless_for() >= ELECTION_PATIENCE
    }

    /// How long the quorum has had no leader; zero if it has one, or needs none.
    fn leaderless_for(&self) -> Duration {
        let is_led = self.with(|q| q.is_alone() || q.leader().is_some());
        let since = self.leaderless.get().filter(|_| !is_led);
        since.map_or(Duration::ZERO, |since| self.since(since))
    }

    /// Wakes at a new image, a new leader, and the end of a proposal.
    #[must_use]
    pub fn changes(&self) -> &WaitList {
        &self.changed
    }

    /// How long this node has led the quorum; `None` unless it does.
    #[must_use]
    pub(crate) fn led_for(&self) -> Option<Duration> {
        self.leads.get().map(|since| self.since(since))
    }

    /// Time since the last message of another node; `None` unless this node leads.
    #[must_use]
    pub fn silence(&self, node: NodeId) -> Option<Duration> {
        let since = self.leads.get()?;
        let heard = self.quorum.borrow().heard(node);
        let heard = heard.map(|ms| Duration::from_millis(ms as u64));
        // Before its election this node received messages only from the leader.
        let last = match heard {
            Some(heard) if self.led_before.get() == Some(node) => heard,
            Some(heard) => heard.max(since),
            None => since,
        };
        Some(self.since(last))
    }

    /// The other node that has led the quorum last, and the time since its last message.
    pub(super) fn silence_of_leader(&self) -> Option<(NodeId, Duration)> {
        let leader = self.leader.get().filter(|leader| *leader != self.node_id)?;
        let heard_ms = self.quorum.borrow().heard(leader)?;
        Some((leader, self.since(Duration::from_millis(heard_ms as u64))))
    }

    /// Whether the shard is overloaded, or all brokers are installing a large change.
    pub(super) fn is_overloaded(&self, context: &Context<impl Host>) -> bool {
        let mut pressure = context.pressure.borrow_mut();
        let large_changes = self.with(Quorum::large_changes);
        if self.large_changes.replace(large_changes) != large_changes {
            pressure.expect_delays(context.turn_ms());
        }
        pressure.is_overloaded(context.turn_ms())
    }

    /// As [`Quorum::excuse_disk`].
    pub(crate) fn excuse_disk(&self) {
        self.quorum.borrow_mut().excuse_disk();
    }

    /// Notes that another member's process seems to have died. If it stays silent and is the
    /// leader, starts an election.
    pub(crate) async fn suspect<H: Host>(&self, host: &H, node: NodeId) {
        self.suspected.borrow_mut().insert(node, self.now());
        host.sleep(SUSPECTED_SILENCE).await;
        if !self.is_suspected(node) || self.quorum.borrow().leader() != Some(node) {
            return;
        }
        tracing::warn!(
            leader = %node,
            "the leader of the metadata quorum has died; starting an election"
        );
        self.quorum.borrow_mut().forget_leader();
        // Members start the election one after the other, so that the first one wins.
        let rank = {
            let (voters, _) = self.quorum.borrow().members();
            voters.iter().filter(|n| **n != node && **n < self.node_id).count()
        };
        host.sleep(TICK + TICK * 2 * rank as u32).await;
        let begun = self.quorum.borrow_mut().campaign();
        if let Err(error) = begun {
            tracing::warn!(%error, "cannot start an election");
        }
        self.wake();
    }

    /// Notes that another member's process is there. Without this a follower, to which it sends no
    /// messages, would fence it as soon as it leads the quorum.
    pub fn trust(&self, node: NodeId) {
        self.suspected.borrow_mut().remove(&node);
    }

    /// Whether a member's process seems to have died, with no message from it since.
    #[must_use]
    pub(crate) fn is_suspected(&self, node: NodeId) -> bool {
        let Some(since) = self.suspected.borrow().get(&node).copied() else {
            return false;
        };
        let heard = self.quorum.borrow().heard(node);
        let alive = heard.is_some_and(|ms| Duration::from_millis(ms as u64) > since);
        if alive {
            self.suspected.borrow_mut().remove(&node);
        }
        !alive && self.since(since) >= SUSPECTED_SILENCE
    }

    /// Why this member has failed, if it has.
    #[must_use]
    pub fn failed(&self) -> Option<String> {
        self.failed.borrow().clone()
    }

    /// Ends this member, and with it the broker, for a reason that it cannot see itself.
    pub fn end(&self, reason: String) {
        self.fail(reason);
        self.wake();
    }

    fn fail(&self, error: String) {
        tracing::error!(error, "this node's member of the metadata quorum has failed");
        *self.failed.borrow_mut() = Some(error);
        self.changed.wake_all();
    }

    fn wake(&self) {
        self.has_work.set(true);
        self.work.wake_all();
    }

    /// Takes a message of another member.
    ///
    /// # Errors
    /// The message is invalid; the connection to its sender should be closed.
    pub fn receive(&self, from: NodeId, bytes: &[u8]) -> Result<(), QuorumError> {
        let now = self.now().as_millis() as i64;
        let received = self.quorum.borrow_mut().receive(from, bytes, now);
        self.note_stamp(from, bytes);
        if let Err(error @ QuorumError::OldCopy { .. }) = &received {
            self.fail(error.to_string());
        }
        if self.with(|q| q.dropped_changes().is_some()) {
            self.changed.wake_all();
        }
        if let Some(index) = self.with(Quorum::fork).filter(|_| self.failed.borrow().is_none()) {
            self.fail(format!(
                "the other voters have gone on without committed metadata that only this node has, from index {index} \
                 on: a disk has lost it. This data folder may have the only copy of topics and records. Save them with \
                 `millrace log export`, then empty the folder and start again"
            ));
        }
        if received.is_ok() && !self.links.borrow().contains_key(&from) && self.strangers.borrow_mut().insert(from) {
            self.changed.wake_all();
        }
        self.wake();
        received
    }

    /// Nodes that have sent messages without being members in this node's metadata. They joined
    /// while it was down, and may lead the quorum or want its vote: they must be answered.
    #[must_use]
    pub(crate) fn strangers(&self) -> BTreeSet<NodeId> {
        let mut strangers = self.strangers.borrow_mut();
        strangers.retain(|node| self.with(|q| q.image().member(*node).is_none()));
        strangers.clone()
    }

    /// Connects again to a member whose process seems to have died.
    pub(crate) fn reconnect(&self, node: NodeId) {
        if let Some(link) = self.links.borrow().get(&node) {
            link.restart();
        }
    }

    /// Notes that another member cannot be reached.
    pub(crate) fn unreachable(&self, node: NodeId) {
        self.quorum.borrow_mut().unreachable(node);
    }

    /// Transfers the leadership of the quorum to another voter, if this node has it.
    pub fn hand_over(&self) {
        self.quorum.borrow_mut().hand_over();
        self.wake();
    }
}
