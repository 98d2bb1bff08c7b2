//! Random numbers, nodes and messages.

use std::collections::VecDeque;

use millrace_engine::{
    LeaderEpoch, Offset,
    log::{EpochCache, ProducerStates},
    recovery::high_watermark_checkpoint::HighWatermarkCheckpoint,
};

use super::{GAP_GRACE_MS, LAG_MS, STRAGGLER_MS, groups::Coordinating};
use millrace_cluster::{
    metadata::{NodeId, PartitionImage},
    replica::{Answer, CommitRule, Replica, Request, Stragglers, Timing, follower::FollowerLog},
};

/// xorshift64*.
pub(super) struct Rng(pub u64);

impl Rng {
    pub(super) fn below(&mut self, n: u64) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        (self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 33) % n
    }

    pub(super) fn chance(&mut self, one_in: u64) -> bool {
        self.below(one_in) == 0
    }
}

/// Receives the events of a history.
pub(super) type Logger = Box<dyn FnMut(String)>;
/// A record: its leader epoch and its value.
pub(super) type Entry = (LeaderEpoch, u64);

pub(super) struct Node {
    pub id: NodeId,
    pub up: bool,
    pub paused_until: i64,
    pub log: Vec<Entry>,
    pub epochs: EpochCache,
    pub producers: ProducerStates,
    pub durable: usize,
    pub high_watermark: Offset,
    /// Durable log start offset. The model keeps the records below it.
    pub log_start: Offset,
    /// A log start offset that is not durable yet, and the leader and its request to answer then.
    pub starting: Option<(Offset, usize, Request)>,
    /// Survives a crash.
    pub checkpoint: Option<HighWatermarkCheckpoint>,
    /// Below this offset the log was compared with what consumers saw.
    pub checked: Offset,
    /// The state machine that brokers run.
    pub replica: Replica,
    pub stragglers: Stragglers,
    /// Committed metadata on its way to the node, and when it arrives.
    pub metadata: VecDeque<(i64, PartitionImage, CommitRule)>,
    /// The metadata that has arrived last.
    pub image: PartitionImage,
    pub started: u64,
    /// Id of its data folder: a new one after each loss of the disk.
    pub directory: u8,
    /// It has lost its disk, and has not registered since.
    pub emptied: bool,
    /// Appends to answer once they are durable: log end, leader, request.
    pub appends: VecDeque<(Offset, usize, Request)>,
    /// Its group coordinator, while it leads.
    pub coordinating: Option<Coordinating>,
}

impl Node {
    pub(super) fn new(id: NodeId) -> Self {
        Self {
            id,
            up: true,
            paused_until: 0,
            log: Vec::new(),
            epochs: EpochCache::default(),
            producers: ProducerStates::default(),
            durable: 0,
            high_watermark: Offset(0),
            log_start: Offset(0),
            starting: None,
            checkpoint: None,
            checked: Offset(0),
            replica: replica(id),
            stragglers: Stragglers::new(STRAGGLER_MS),
            metadata: VecDeque::new(),
            image: PartitionImage::default(),
            started: 0,
            directory: 0,
            emptied: false,
            appends: VecDeque::new(),
            coordinating: None,
        }
    }

    pub(super) fn leads(&self) -> bool {
        self.replica.leader().is_some() && !self.replica.is_comparing()
    }

    pub(super) fn epoch(&self) -> LeaderEpoch {
        self.replica.epoch()
    }

    /// Hands the replica's high watermark to the log; a follower's as far as that is durable.
    pub(super) fn publish(&mut self) {
        if let Some(high_watermark) = self.replica.high_watermark() {
            let bound = if self.leads() {
                self.log_end()
            } else {
                self.durable_end()
            };
            self.high_watermark = self.high_watermark.max(high_watermark.min(bound));
        }
    }

    /// Removes the replica with its log.
    pub(super) fn lose_log(&mut self) {
        self.log.clear();
        self.epochs = EpochCache::default();
        self.producers = ProducerStates::default();
        self.durable = 0;
        self.high_watermark = Offset(0);
        self.log_start = Offset(0);
        self.starting = None;
        self.checked = Offset(0);
        self.replica = replica(self.id);
        self.appends.clear();
        self.coordinating = None;
    }

    /// The process ends: everything in memory is lost.
    pub(super) fn forget(&mut self) {
        self.up = false;
        self.high_watermark = self.log_start;
        self.replica = replica(self.id);
        self.stragglers = Stragglers::new(STRAGGLER_MS);
        self.metadata.clear();
        self.appends.clear();
        self.starting = None;
        self.coordinating = None;
    }

    pub(super) fn store_checkpoint(&mut self, high_watermark: Offset) {
        self.checkpoint =
            HighWatermarkCheckpoint::renewed(self.checkpoint, high_watermark, &self.epochs, self.log_end());
    }

    /// The high watermark, as far as the node knows it or has a checkpoint of it.
    pub(super) fn known_high_watermark(&self) -> Offset {
        let checkpoint = self.checkpoint.and_then(|c| c.recall(&self.epochs, self.log_end()));
        self.high_watermark.max(checkpoint.unwrap_or_default())
    }

    pub(super) fn append(&mut self, entry: Entry) {
        self.epochs.note(entry.0, self.log_end());
        self.log.push(entry);
    }

    pub(super) fn look(&self) -> FollowerLog<'_> {
        FollowerLog {
            log_start: Offset(0),
            log_end: self.log_end(),
            durable_end: self.durable_end(),
            epochs: &self.epochs,
        }
    }

    /// Has the replica decide something by its log.
    pub(super) fn decide<T>(&mut self, decide: impl FnOnce(&mut Replica, FollowerLog<'_>) -> T) -> T {
        let log = FollowerLog {
            log_start: Offset(0),
            log_end: self.log_end(),
            durable_end: self.durable_end(),
            epochs: &self.epochs,
        };
        decide(&mut self.replica, log)
    }

    pub(super) fn log_end(&self) -> Offset {
        Offset(self.log.len() as i64)
    }

    pub(super) fn durable_end(&self) -> Offset {
        Offset(self.durable as i64)
    }

    pub(super) fn truncate(&mut self, to: Offset) {
        self.log.truncate(to.0 as usize);
        self.epochs.trim_end(to);
        self.producers.truncate(to);
        self.checked = self.checked.min(to);
        self.durable = self.durable.min(self.log.len());
        self.high_watermark = self.high_watermark.min(to);
        self.log_start = self.log_start.min(to);
    }
}

fn replica(node: NodeId) -> Replica {
    let timing = Timing {
        lag_ms: LAG_MS,
        gap_grace_ms: GAP_GRACE_MS,
    };
    Replica::new(node, timing)
}

pub(super) enum Message {
    /// With the offset of its first entry and the entries.
    Request(Request, Option<Offset>, Vec<Entry>),
    Answer(Answer),
}

/// Messages in order, each with the time at which it arrives.
pub(super) type Queue = VecDeque<(i64, Message)>;
