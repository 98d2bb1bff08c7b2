//! Seeded histories of one replicated partition.
//!
//! The leader, the followers, the controller's decisions and the coordinator of a consumer group
//! whose log the partition is are the code that brokers run. Logs, network, time, producers and
//! consumers are models.
//!
//! Nodes crash and lose what was not durable, are paused until they are fenced, lose connections
//! and read later what was in them, learn of metadata late, and lose their disks while other
//! replicas are eligible. Replicas are reassigned, or removed and taken on again at once; consumers
//! pause and return; idle producers are forgotten. Then the faults end, and everything has to make
//! progress. From seed [`MAJORITY_SEEDS`] on, every odd one commits at a majority most of the time.
//! With every third seed, leaders leave stragglers behind while the faults last.
//!
//! Checked after every step:
//!
//! 1. A record that was acknowledged with acks=all is at its offset in the log of every later
//!    leader, and of whoever joins the ISR later.
//! 2. Consumers never see two values at one offset, and a leader's high watermark is at most its
//!    log end. The latest leader reports no end below what consumers have seen.
//! 3. Two nodes never lead under one epoch.
//! 4. No follower is told to truncate below its high watermark.
//! 5. Every coordinator knows each acknowledged offset commit, or a later one. No member commits in
//!    another generation's name, and generations only grow. In the end all consumers are members
//!    and each partition has one consumer.
//! 6. Consumers see the records of an idempotent producer once and in order, however often it sent
//!    them. A producer is never told of a sequence gap before its oldest unacknowledged batch,
//!    because it would have to give up.
//! 7. Records whose deletion was acknowledged are deleted in the log of every later leader.
//!
//! The same seed gives the same history. A [`Bug`] can be planted, to show that the checks find it.

mod checks;
mod consumers;
mod faults;
mod groups;
mod metadata;
mod node;
mod producers;
mod replication;

use std::collections::BTreeMap;

use millrace_engine::{LeaderEpoch, Offset, PartitionKey};
use uuid::Uuid;

use self::{
    groups::Groups,
    node::{Logger, Node, Queue, Rng},
    producers::Producers,
};
use millrace_cluster::metadata::{Image, MetadataRecord, NodeId, PartitionImage, RECOVERY_LEVEL};

const TOPIC: Uuid = Uuid::from_u128(1);
const KEY: PartitionKey = PartitionKey {
    topic: TOPIC,
    partition: 0,
};
/// The first seed whose history can commit at a majority.
pub const MAJORITY_SEEDS: u64 = 1_000_001;
const MIN_INSYNC: usize = 2;
/// Time without a heartbeat after which the controller fences a node.
const SESSION_MS: i64 = 100;
/// Time without catching up after which a follower leaves the ISR.
const LAG_MS: i64 = 150;
/// Time behind the other replicas after which a follower is a straggler: a delay of two messages can be longer.
const STRAGGLER_MS: i64 = 20;
/// [`Timing::gap_grace_ms`](millrace_cluster::replica::Timing): longer than any message of a
/// producer is on its way.
const GAP_GRACE_MS: i64 = 450;

/// A bug that a history can have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bug {
    /// No bug.
    None,
    /// The high watermark follows the leader's own durable end.
    HighWatermarkEarly,
    /// A new follower truncates its log to its own high watermark, as Kafka did before KIP-101.
    TruncateToHighWatermark,
    /// A follower answers an append before it is durable.
    AckBeforeFlush,
    /// The high watermark moves although the ISR is smaller than `min.insync.replicas`, while
    /// replicas that left it stay eligible.
    IgnoreMinInsync,
    /// An offset commit is acknowledged before it is below the high watermark.
    AckCommitEarly,
    /// Offset commits of members of earlier generations are accepted.
    AcceptZombieCommits,
    /// A new leader reports a sequence gap where batches were in flight to its predecessor.
    NoGraceAfterElection,
    /// A leader reports a sequence gap where it refused a batch because too few replicas were in
    /// sync.
    NoGraceAfterRefusal,
    /// A leader that does not know a producer takes any of its batches as the first.
    AnyFirstBatch,
    /// A follower carries out late orders to truncate its log.
    ObeyLateOrders,
    /// The high watermark checkpoint holds the durable end.
    CheckpointDurableEnd,
    /// A deletion of records is acknowledged before all replicas in sync have deleted them.
    AckDeletionEarly,
}

/// Counts of what happened in a history.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HistoryCounts {
    /// Records acknowledged.
    pub acknowledged: usize,
    /// Leaderships.
    pub elections: usize,
    /// Truncations of a follower's log.
    pub truncations: usize,
    /// Proposals of an ISR without a straggler that was in sync.
    pub stragglers: usize,
    /// Acknowledged deletions of records.
    pub deletions: usize,
    /// Acknowledged offset commits.
    pub commits: usize,
    /// Times that an idempotent producer took a new producer epoch because of a sequence gap.
    pub renumberings: usize,
    /// Batches of idempotent producers that the leader had already.
    pub duplicates: usize,
    /// Hash of the history.
    pub trace: u64,
}

/// A produce request that waits for its acknowledgement.
struct UnacknowledgedProduce {
    node: usize,
    epoch: LeaderEpoch,
    offset: Offset,
    value: u64,
}

struct World {
    rng: Rng,
    bug: Bug,
    now: i64,
    nodes: Vec<Node>,
    image: Image,
    /// Number of committed metadata changes.
    version: u64,
    /// A change whose answer was lost: when it is committed, the version it was decided on, its
    /// records. It counts only if nothing else was committed before.
    late: Option<(i64, u64, Vec<MetadataRecord>)>,
    /// Time of each node's last heartbeat.
    heard: Vec<i64>,
    /// Messages on the connection from one node to another.
    links: BTreeMap<(usize, usize), Queue>,
    /// Messages of broken connections that the receiver has yet to read: from, to, messages.
    unread: Vec<(usize, usize, Queue)>,
    waiting: Vec<UnacknowledgedProduce>,
    /// Deletions that wait for their acknowledgement: leader, leader epoch, new log start offset.
    deleting: Vec<(usize, LeaderEpoch, Offset)>,
    /// The deletion of all records below it was acknowledged.
    deleted: Offset,
    next_value: u64,
    acknowledged: BTreeMap<Offset, u64>,
    /// The ISR when it was checked last, and the ELR if there was slack.
    in_sync: Vec<NodeId>,
    visible: BTreeMap<Offset, u64>,
    leaders: BTreeMap<LeaderEpoch, usize>,
    /// The last leader epoch whose log was compared with everything that was acknowledged.
    compared_epoch: Option<LeaderEpoch>,
    groups: Groups,
    producers: Producers,
    faults: bool,
    /// Whether `commit.quorum` is `majority`; `None` if it never is.
    at_majority: Option<bool>,
    finds_stragglers: bool,
    outcome: HistoryCounts,
    logger: Option<Logger>,
}

/// Runs a history.
///
/// # Errors
/// The check that failed, with the time and the state of all nodes.
pub fn run(seed: u64, bug: Bug) -> Result<HistoryCounts, String> {
    World::new(seed, bug, None).run()
}

/// Runs a history and gives every event to `log`.
///
/// # Errors
/// As [`run`].
pub fn explain(seed: u64, bug: Bug, log: impl FnMut(String) + 'static) -> Result<HistoryCounts, String> {
    World::new(seed, bug, Some(Box::new(log))).run()
}

impl World {
    /// 1.5 s with faults, then 2.5 s without, in which all nodes recover.
    fn run(mut self) -> Result<HistoryCounts, String> {
        for _ in 0..1_500 {
            self.step()?;
        }
        self.heal();
        let before = self.outcome;
        for _ in 0..1_500 {
            self.step()?;
        }
        let p = self.partition();
        for _ in 0..1_000 {
            self.step()?;
        }
        if p != self.partition() {
            return Err(self.fail("leader or ISR changes although the faults have ended".into()));
        }
        if self.outcome.acknowledged == before.acknowledged || self.outcome.commits == before.commits {
            return Err(self.fail("nothing is acknowledged although the faults have ended".into()));
        }
        if p.isr.len() != p.replicas.len() || !p.adding.is_empty() || !p.removing.is_empty() || !p.elr.is_empty() {
            return Err(self.fail("not all replicas are in sync although the faults have ended".into()));
        }
        if let Some(why) = self.producers_stuck() {
            return Err(self.fail(why));
        }
        match self.group_unsettled() {
            Some(why) => Err(self.fail(why)),
            None => Ok(self.outcome),
        }
    }

    fn new(seed: u64, bug: Bug, logger: Option<Logger>) -> Self {
        let mut rng = Rng(seed.wrapping_mul(2).wrapping_add(1));
        let count = if rng.chance(3) { 5 } else { 3 };
        let nodes: Vec<NodeId> = (0..count).map(NodeId).collect();
        let mut records: Vec<MetadataRecord> = (nodes.iter())
            .map(|n| MetadataRecord::Broker(metadata::registration(*n, 0, 0)))
            .collect();
        records.push(MetadataRecord::Topic {
            id: TOPIC.into_bytes(),
            name: "t".into(),
        });
        let replicas = nodes.iter().copied().take(if rng.chance(2) { 3 } else { 5 }).collect();
        records.push(MetadataRecord::Partition {
            topic: TOPIC.into_bytes(),
            partition: 0,
            state: PartitionImage::new(replicas),
        });
        let at_majority = (seed >= MAJORITY_SEEDS && seed % 2 == 1).then_some(true);
        records.extend(at_majority.map(|_| MetadataRecord::FeatureLevel { level: RECOVERY_LEVEL }));
        let image = Image::default().apply(&records);
        let mut world = Self {
            rng,
            bug,
            now: 0,
            nodes: nodes.iter().map(|id| Node::new(*id)).collect(),
            heard: vec![0; nodes.len()],
            image: Image::default(),
            version: 0,
            late: None,
            links: BTreeMap::new(),
            unread: Vec::new(),
            waiting: Vec::new(),
            deleting: Vec::new(),
            deleted: Offset(0),
            next_value: 1,
            acknowledged: BTreeMap::new(),
            in_sync: Vec::new(),
            visible: BTreeMap::new(),
            leaders: BTreeMap::new(),
            compared_epoch: None,
            groups: Groups::new(3),
            producers: Producers::new(2),
            faults: true,
            at_majority,
            finds_stragglers: seed.is_multiple_of(3),
            outcome: HistoryCounts::default(),
            logger,
        };
        world.commit(image);
        world
    }

    fn partition(&self) -> PartitionImage {
        self.image.partition(&TOPIC, 0).expect("it is never deleted").clone()
    }

    fn fail(&self, what: String) -> String {
        let nodes: Vec<String> = (self.nodes.iter())
            .map(|n| {
                let role = match n.replica.following() {
                    Some(leader) => format!("follows {leader}"),
                    None if n.leads() => "leads".into(),
                    None => "no role".into(),
                };
                format!(
                    "{role} epoch {} log end {} durable {} high watermark {}",
                    n.epoch(),
                    n.log.len(),
                    n.durable,
                    n.high_watermark
                )
            })
            .collect();
        format!(
            "at {} ms: {what}; {:?}; {}",
            self.now,
            self.partition(),
            nodes.join(" | ")
        )
    }

    /// The text is built only if there is a logger.
    fn log(&mut self, what: impl FnOnce(&Self) -> String) {
        if let Some(mut logger) = self.logger.take() {
            logger(format!("{:5} {}", self.now, what(self)));
            self.logger = Some(logger);
        }
    }

    fn trace(&mut self, what: u64) {
        self.outcome.trace = (self.outcome.trace ^ what)
            .wrapping_mul(0x0100_0000_01b3)
            .rotate_left(5);
    }

    fn step(&mut self) -> Result<(), String> {
        self.now += 1;
        if self.faults {
            self.inject_fault();
        }
        for node in 0..self.nodes.len() {
            if self.active(node) {
                self.heard[node] = self.now;
                self.apply_metadata(node)?;
                self.flush(node);
                self.compare(node);
                self.tick(node)?;
                self.store_checkpoint(node);
            }
        }
        self.deliver()?;
        for node in 0..self.nodes.len() {
            if self.active(node) {
                self.push(node);
            }
        }
        self.produce();
        self.acknowledge()?;
        self.delete();
        self.acknowledge_deletions();
        self.produce_in_sequence()?;
        self.coordinate()?;
        self.commit_late();
        self.fence();
        self.check()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_gives_the_same_history_twice() {
        for seed in 0..20 {
            assert_eq!(run(seed, Bug::None), run(seed, Bug::None));
        }
    }
}
