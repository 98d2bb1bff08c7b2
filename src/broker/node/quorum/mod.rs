//! Driver of this node's member of the metadata quorum: writes its log, sends its messages, keeps
//! its clock, and announces new images. The state machine is `cluster::raft`.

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
    time::{Duration, Instant},
};

use bytes::Bytes;
use millrace_cluster::{
    controller::size,
    metadata::{Delta, Image, MetadataRecord, NodeId},
    raft::{Quorum, QuorumConfig, QuorumError, quorum::Urgency},
};
use millrace_engine::{StorageError, host::Host, sync::WaitList};

#[doc(hidden)]
pub use self::log::{clear_log, read_log};
pub use self::{
    link::QuorumLink,
    log::{begin_log, open_log},
};
use crate::{error::MetadataError, shard::context::Context};

/// Name of this module in the log and in `logging.level`.
const LOG_TARGET: &str = "millrace::coordinator::quorum";

/// Interval of the Raft clock.
const TICK: Duration = Duration::from_millis(20);
/// Time without a message after which a member whose liveness connection was closed counts as dead.
const SUSPECTED_SILENCE: Duration = Duration::from_millis(100);
/// Time for a change while the quorum has a leader, after which the caller gets an error. Shorter
/// than the request timeout of clients (30 s).
const CHANGE_TIMEOUT: Duration = Duration::from_secs(20);
/// Time without a leader after which a change fails. Callers that try again at once rely on this
/// wait.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// Time without a leader after which nobody waits for the quorum. Elections take less, unless a
/// majority is gone.
const ELECTION_PATIENCE: Duration = Duration::from_secs(2);
/// Time after which a proposal without a result is repeated, as it may be lost. If both are there,
/// only the first takes effect. Doubled with each repetition: a large proposal may take longer on a
/// busy machine, and copies of it would slow the quorum down further.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(1);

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

/// Computes a change and its result. As a trait object, it spares each caller a copy of the code that proposes.
pub(crate) type Decide<'a, T> = &'a dyn Fn(&Image) -> (Vec<MetadataRecord>, T);

/// The proposals of a change that have the turn or wait for it. They are withdrawn however the change ends, or the
/// leader would hold up other changes for a turn that nobody uses.
struct Place<'a> {
    driver: &'a QuorumDriver,
    urgency: Urgency,
    ids: Vec<u64>,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        for id in &self.ids {
            self.driver.quorum.borrow_mut().withdraw(self.urgency, *id);
            self.driver.wake();
        }
    }
}

impl QuorumDriver {
    /// Restores the member from the records of its log. `start` is larger than at any earlier start
    /// of the data folder.
    ///
    /// # Errors
    /// [`MetadataError`].
    pub fn new(
        stored: &[Bytes],
        node_id: NodeId,
        generation: u32,
        election_ms: i64,
        start: u64,
    ) -> Result<Self, MetadataError> {
        let began = Instant::now(); // Linux only: brokers call `on_host`.
        let (clock, seed) = (Box::new(move || began.elapsed()), u64::from(std::process::id()));
        Self::restore(stored, (node_id, generation), election_ms, start, (clock, seed))
    }

    /// As [`new`](Self::new), with the clock and the randomness of a host.
    ///
    /// # Errors
    /// The stored records cannot be decoded.
    pub fn on_host<H: Host>(
        host: &H,
        stored: &[Bytes],
        member: (NodeId, u32),
        election_ms: i64,
        start: u64,
    ) -> Result<Self, MetadataError> {
        let (seed, began, host) = (host.random_id().as_u64_pair().0, host.uptime(), host.clone());
        Self::restore(
            stored,
            member,
            election_ms,
            start,
            (Box::new(move || host.uptime() - began), seed),
        )
    }

    fn restore(
        stored: &[Bytes],
        (node_id, generation): (NodeId, u32),
        election_ms: i64,
        start: u64,
        (clock, seed): (Box<dyn Fn() -> Duration>, u64),
    ) -> Result<Self, MetadataError> {
        let tick_ms = TICK.as_millis() as i64;
        let config = QuorumConfig {
            node: node_id,
            generation,
            tick_ms,
            election_ms,
            heartbeat_ms: (election_ms / 5).max(tick_ms),
            seed: start ^ seed,
        };
        let mut quorum = Quorum::new(&config, stored)?;
        quorum.order_changes();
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
    pub fn add_link(&self, node: NodeId, link: &Rc<QuorumLink>) -> bool {
        let mut links = self.links.borrow_mut();
        let new = !links.contains_key(&node);
        links.entry(node).or_insert_with(|| Rc::clone(link));
        new
    }

    /// Ends the links to nodes that are no longer members.
    pub fn keep_links(&self, stays: impl Fn(NodeId) -> bool) {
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
    pub fn reconcile_voters(&self) -> Result<(), QuorumError> {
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
    pub fn node_id(&self) -> NodeId {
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
    pub fn is_lost(&self) -> bool {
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
    pub fn led_for(&self) -> Option<Duration> {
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
    pub async fn suspect<H: Host>(&self, host: &H, node: NodeId) {
        self.suspected.borrow_mut().insert(node, self.now());
        host.sleep(SUSPECTED_SILENCE).await;
        if !self.is_suspected(node) || self.quorum.borrow().leader() != Some(node) {
            return;
        }
        tracing::warn!(
            target: LOG_TARGET,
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
            tracing::warn!(target: LOG_TARGET, %error, "cannot start an election");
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
    pub fn is_suspected(&self, node: NodeId) -> bool {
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
        tracing::error!(target: LOG_TARGET, error, "this node's member of the metadata quorum has failed");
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
    pub fn strangers(&self) -> BTreeSet<NodeId> {
        let mut strangers = self.strangers.borrow_mut();
        strangers.retain(|node| self.with(|q| q.image().member(*node).is_none()));
        strangers.clone()
    }

    /// Connects again to a member whose process seems to have died.
    pub fn reconnect(&self, node: NodeId) {
        if let Some(link) = self.links.borrow().get(&node) {
            link.restart();
        }
    }

    /// Notes that another member cannot be reached.
    pub fn unreachable(&self, node: NodeId) {
        self.quorum.borrow_mut().unreachable(node);
    }

    /// Transfers the leadership of the quorum to another voter, if this node has it.
    pub fn hand_over(&self) {
        self.quorum.borrow_mut().hand_over();
        self.wake();
    }

    /// Decides a change on the latest image and proposes it. `decide` returns records and a result;
    /// it is called again if the change must wait for its turn. Returns the result, and the
    /// version of the image that contains it.
    ///
    /// # Errors
    /// [`MetadataError`]; the change may still be committed later.
    pub async fn change<H: Host, T>(
        &self,
        host: &H,
        decide: impl Fn(&Image) -> (Vec<MetadataRecord>, T),
    ) -> Result<(T, u64), MetadataError> {
        self.change_as(host, Urgency::Cluster, &decide).await
    }

    pub(crate) async fn change_as<H: Host, T>(
        &self,
        host: &H,
        urgency: Urgency,
        decide: Decide<'_, T>,
    ) -> Result<(T, u64), MetadataError> {
        let mut place = Place {
            driver: self,
            urgency,
            ids: Vec::new(),
        };
        let begun = self.now();
        // Proposals without a known result, with their answers: each may still take effect.
        let mut proposed = Vec::new();
        let mut patience = PROPOSAL_TIMEOUT;
        loop {
            if let Some(answer) = self.take_results(&mut proposed) {
                place.ids = Vec::from_iter(proposed.iter().map(|(id, _)| *id));
                return Ok((answer, self.quorum.borrow().image().version));
            }
            let waited = self.since(begun);
            if waited >= CHANGE_TIMEOUT || waited.min(self.leaderless_for()) >= LEADER_TIMEOUT {
                return Err(MetadataError::NoQuorum);
            }
            self.check()?;
            let image = self.image();
            let (records, answer) = decide(&image);
            if records.is_empty() {
                return Ok((answer, image.version));
            }
            let id = self.next_id.replace(self.next_id.get() + 1);
            let is_proposed = (self.quorum.borrow_mut()).propose_in_turn(urgency, (id, image.version), records);
            match is_proposed {
                Ok(()) => self.wake(),
                // There is no leader now, but there may be one soon.
                Err(QuorumError::Raft(_)) => {
                    host.sleep(TICK).await;
                    continue;
                }
                Err(error) => return Err(error.into()),
            }
            proposed.push((id, answer));
            place.ids = Vec::from_iter(proposed.iter().map(|(id, _)| *id));
            let term = self.with(Quorum::term);
            let ended = self.changed.wait(|| {
                let outcomes = self.outcomes.borrow();
                let is_known = proposed.iter().any(|(id, _)| outcomes.contains_key(id));
                // A new leader may not have received the proposal.
                let is_over = is_known || self.with(Quorum::term) != term || self.failed.borrow().is_some();
                is_over.then_some(())
            });
            futures_lite::future::or(ended, host.sleep(patience)).await;
            patience = (patience * 2).min(LEADER_TIMEOUT);
        }
    }

    /// Removes the proposals whose result is known; the answer of the one that took effect.
    fn take_results<T>(&self, proposed: &mut Vec<(u64, T)>) -> Option<T> {
        let mut outcomes = self.outcomes.borrow_mut();
        let mut effective = None;
        for (id, answer) in std::mem::take(proposed) {
            match outcomes.remove(&id) {
                Some(true) => effective = Some(answer),
                Some(false) => {}
                None => proposed.push((id, answer)),
            }
        }
        effective
    }

    /// Makes a change in as many parts as needed: `decide` is called again until nothing is left.
    ///
    /// # Errors
    /// [`MetadataError`]; some parts may be committed.
    pub async fn change_in_parts<H: Host>(
        &self,
        host: &H,
        decide: impl Fn(&Image) -> Vec<MetadataRecord>,
    ) -> Result<u64, MetadataError> {
        self.change_in_parts_as(host, Urgency::Cluster, decide).await
    }

    pub(super) async fn change_in_parts_as<H: Host>(
        &self,
        host: &H,
        urgency: Urgency,
        decide: impl Fn(&Image) -> Vec<MetadataRecord>,
    ) -> Result<u64, MetadataError> {
        let part = |image: &Image| {
            let mut records = decide(image);
            let is_part = size::take_part(&mut records);
            (records, is_part)
        };
        loop {
            let (is_part, version) = self.change_as(host, urgency, &part).await?;
            if !is_part {
                return Ok(version);
            }
        }
    }

    fn check(&self) -> Result<(), MetadataError> {
        match &*self.failed.borrow() {
            Some(cause) => Err(StorageError::Offline { cause: cause.clone() }.into()),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use millrace_cluster::{metadata::Member, raft};
    use millrace_engine::disk::linux::LinuxHost;

    use super::*;

    /// Decides as CreateTopics does: creates the topic, unless there is one.
    fn create(image: &Image) -> (Vec<MetadataRecord>, &'static str) {
        if image.topic_count() > 0 {
            return (Vec::new(), "it exists already");
        }
        let topic = MetadataRecord::Topic {
            id: [1; 16],
            name: "t".into(),
        };
        (vec![topic], "created")
    }

    #[test]
    fn a_change_on_a_slow_disk_is_made_once() {
        let founder = Member {
            node: NodeId(1),
            directory: [1; 16],
            generation: 0,
            address: String::new(),
            voter: true,
        };
        let log = [Bytes::from(raft::found("c", vec![founder], 1, Vec::new()))];
        let driver = QuorumDriver::new(&log, NodeId(1), 0, 1_000, 1).expect("a sound log");
        let test = async move {
            let host = LinuxHost::new(std::path::Path::new(".")).expect("a folder");
            let step = || {
                while driver.quorum.borrow_mut().begin().is_some() {
                    driver.finish().expect("sound entries");
                }
            };
            step();
            let slow_disk = async {
                host.sleep(PROPOSAL_TIMEOUT * 5 / 4).await;
                step();
            };
            let (changed, ()) = futures_lite::future::zip(driver.change(&host, create), slow_disk).await;
            assert_eq!(changed.expect("there is a quorum").0, "created");
        };
        millrace_runtime::block_on(test).expect("an io_uring");
    }
}
